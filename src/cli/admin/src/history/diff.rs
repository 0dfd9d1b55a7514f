//! `cairn snapshot diff`: prints the keys that differ between two moments, a page at a time.

use anyhow::Result;
use bytesize::ByteSize;
use cairn_cli_common::confirm::count;
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::Difference;
use cairn_gateway_admin_types::routes;
use serde_json::json;

use super::api::Bucket;
use super::moment::Moment;
use super::output::Output;
use super::target::Target;

pub async fn run(endpoint: &Endpoint, target: &Target, from: &Moment, to: &Moment) -> Result<()> {
    let bucket = Bucket { endpoint, name: &target.bucket };
    let start = bucket.resolve(from).await?;
    let (from, to) = (start.encoded(), bucket.resolve(to).await?.encoded());
    let call = || routes::diff(bucket.name).with("from", &from).with("to", &to).with("prefix", &target.prefix);
    let (mut output, mut after, mut total) = (Output::new(endpoint), None, 0);
    loop {
        let page = bucket.step(call().with_some("after", after)).await?;
        total += page.changes.len() as u64;
        output.each(&page.changes, describe, |change| json!(change))?;
        match page.next {
            Some(next) if !output.is_closed() => after = Some(next),
            _ => break,
        }
        output.progress(format!("Comparing: {} so far", count(total, "difference")));
    }
    if total == 0 && bucket.matches_nothing(&start, &target.prefix, false).await {
        output.note(&format!("Nothing matches {target} at either moment, so nothing was compared."));
    } else if total == 0 && !endpoint.json {
        output.note("No differences.");
    }
    Ok(())
}

fn describe(change: &Difference) -> String {
    let size = change.to.as_ref().or(change.from.as_ref()).map_or(0, |object| object.size);
    format!("{:<9}{:>10}  {}", change.change, ByteSize(size).to_string(), change.key)
}
