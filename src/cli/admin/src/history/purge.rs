//! `cairn history purge`: removes a key's past states for good.

use anyhow::Result;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::history::PurgeKeyRequest;
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::list::BucketLister;
use serde_json::json;

use super::api::BucketHistoryClient;
use super::arguments::ConsentArgs;
use super::output::HistoryOutput;
use super::target::HistoryTarget;

pub async fn run(endpoint: &AdminEndpoint, object: &HistoryTarget, consent: ConsentArgs) -> Result<()> {
    let bucket = BucketHistoryClient { endpoint, name: &object.bucket };
    if needs_confirmation(consent.yes) {
        let snapshots = match bucket.fetch_overview_if_allowed().await? {
            Some(overview) => format_count(overview.snapshots.len() as u64, "snapshot"),
            None => "all snapshots".to_owned(),
        };
        require_typed_yes(&format!(
            "This removes 1 key, {object}, from {snapshots} and the window, and cannot be undone."
        ))?;
    }
    let mut output = HistoryOutput::new(endpoint);
    let mut removed = 0_u64;
    loop {
        let step = bucket
            .call_with_retries(routes::purge(bucket.name, &PurgeKeyRequest { key: object.prefix.clone() }))
            .await?;
        removed = removed.saturating_add(step.removed);
        if step.done {
            break;
        }
        output.set_progress(format!("Purging: {} removed", format_count(removed, "past state")));
    }
    output.end_progress();
    // A purge needs no right to list versions, so this check may fail.
    if query_has_live_version(endpoint, object).await.unwrap_or(false) {
        output.print_to_stderr(&format!(
            "{object} still has a version, which a purge keeps. To erase it, remove all its versions, and purge again."
        ));
    } else if removed == 0 {
        output.print_to_stderr(&format!(
            "Nothing matches {object} in history. A purge takes one exact key, not a folder or a glob."
        ));
    }
    let line = format!("Purged {} of {object}.", format_count(removed, "past state"));
    output.print_text_or_json(&[line], &json!({ "bucket": object.bucket, "key": object.prefix, "removed": removed }))
}

/// Returns whether the key has a current or noncurrent version that is not a delete marker.
async fn query_has_live_version(endpoint: &AdminEndpoint, object: &HistoryTarget) -> Result<bool> {
    let store = endpoint.create_client()?;
    let mut lister = BucketLister::for_prefix(&store, &object.bucket, object.prefix.clone());
    while let Some((_, version)) = lister.next_version(Some(&object.prefix)).await? {
        if !version.is_marker {
            return Ok(true);
        }
    }
    Ok(false)
}
