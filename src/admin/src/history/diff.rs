//! `cairn snapshot diff`: prints the keys that differ between two moments, a page at a time.

use anyhow::Result;
use bytesize::ByteSize;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::json::text;
use cairn_gateway_protocol::auth::sign::uri_encode;
use http::Method;
use serde::Deserialize;
use serde_json::Value;

use super::api::Bucket;
use super::moment::Moment;
use super::output::{Output, count};
use super::target::Target;

#[derive(Deserialize)]
struct Page {
    changes: Vec<Value>,
    next: Option<String>,
}

pub async fn run(endpoint: &Endpoint, target: &Target, from: &Moment, to: &Moment) -> Result<()> {
    let bucket = Bucket { endpoint, name: &target.bucket };
    let (from, to) = (bucket.resolve(from).await?.encoded(), bucket.resolve(to).await?.encoded());
    let query = format!("from={from}&prefix={}&to={to}", uri_encode(&target.prefix));
    let (mut output, mut after, mut total) = (Output::new(endpoint), String::new(), 0);
    loop {
        let page: Page = bucket.step(Method::GET, &format!("/diff?{after}{query}"), &Value::Null).await?;
        total += page.changes.len() as u64;
        output.each(&page.changes, describe, Value::clone)?;
        match page.next {
            Some(next) if !output.is_closed() => after = format!("after={}&", uri_encode(&next)),
            _ => break,
        }
        output.progress(format!("Comparing: {} so far", count(total, "difference")));
    }
    if total == 0 && !endpoint.json {
        output.note("No differences.");
    }
    Ok(())
}

fn describe(change: &Value) -> String {
    let size = ["to", "from"].iter().find_map(|side| change[side]["size"].as_u64()).unwrap_or(0);
    format!("{:<9}{:>10}  {}", text(change, "change"), ByteSize(size).to_string(), text(change, "key"))
}
