//! `cairn snapshot diff`: prints the keys that differ between two moments, a page at a time.

use anyhow::Result;
use bytesize::ByteSize;
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::history::KeyDifference;
use cairn_gateway_admin_types::routes;
use serde_json::json;

use super::api::BucketHistoryClient;
use super::moment::MomentArgument;
use super::output::HistoryOutput;
use super::target::HistoryTarget;

pub async fn run(
    endpoint: &AdminEndpoint,
    target: &HistoryTarget,
    from: &MomentArgument,
    to: &MomentArgument,
) -> Result<()> {
    let bucket = BucketHistoryClient { endpoint, name: &target.bucket };
    let start = bucket.resolve_moment(from).await?;
    let from = start.to_api_string();
    let to = bucket.resolve_moment(to).await?.to_api_string();
    let call = || {
        routes::diff(bucket.name).with_query("from", &from).with_query("to", &to).with_query("prefix", &target.prefix)
    };
    let mut output = HistoryOutput::new(endpoint);
    let mut after = None;
    let mut total = 0;
    loop {
        let page = bucket.call_with_retries(call().with_optional_query("after", after)).await?;
        total += page.changes.len() as u64;
        output.print_each(&page.changes, describe_difference, |change| json!(change))?;
        match page.next {
            Some(next) if !output.is_closed() => after = Some(next),
            _ => break,
        }
        output.set_progress(format!("Comparing: {} so far", format_count(total, "difference")));
    }
    if total == 0 && bucket.query_matches_nothing(&start, &target.prefix, false).await {
        output.print_to_stderr(&format!("Nothing matches {target} at either moment, so nothing was compared."));
    } else if total == 0 && !endpoint.json {
        output.print_to_stderr("No differences.");
    }
    Ok(())
}

fn describe_difference(change: &KeyDifference) -> String {
    let size = change.to.as_ref().or(change.from.as_ref()).map_or(0, |object| object.size);
    format!("{:<9}{:>10}  {}", change.change, ByteSize(size).to_string(), change.key)
}
