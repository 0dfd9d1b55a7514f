//! `cairn history purge`: removes a key's past states for good.

use anyhow::Result;
use cairn_cli_common::confirm::{confirm, count, must_ask};
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::Purge;
use cairn_gateway_admin_types::routes;
use cairn_gateway_remote::list::Lister;
use serde_json::json;

use super::api::Bucket;
use super::arguments::Consent;
use super::output::Output;
use super::target::Target;

pub async fn run(endpoint: &Endpoint, object: &Target, consent: Consent) -> Result<()> {
    let bucket = Bucket { endpoint, name: &object.bucket };
    if must_ask(consent.yes) {
        let snapshots = match bucket.overview_if_allowed().await? {
            Some(overview) => count(overview.snapshots.len() as u64, "snapshot"),
            None => "all snapshots".to_owned(),
        };
        confirm(&format!("This removes 1 key, {object}, from {snapshots} and the window, and cannot be undone."))?;
    }
    let (mut output, mut removed) = (Output::new(endpoint), 0_u64);
    loop {
        let step = bucket.step(routes::purge(bucket.name, &Purge { key: object.prefix.clone() })).await?;
        removed = removed.saturating_add(step.removed);
        if step.done {
            break;
        }
        output.progress(format!("Purging: {} removed", count(removed, "past state")));
    }
    output.end_progress();
    // A purge needs no right to list versions, so this check may fail.
    if has_version(endpoint, object).await.unwrap_or(false) {
        output.note(&format!(
            "{object} still has a version, which a purge keeps. To erase it, remove all its versions, and purge again."
        ));
    } else if removed == 0 {
        output.note(&format!(
            "Nothing matches {object} in history. A purge takes one exact key, not a folder or a glob."
        ));
    }
    let line = format!("Purged {} of {object}.", count(removed, "past state"));
    output.result(&[line], &json!({ "bucket": object.bucket, "key": object.prefix, "removed": removed }))
}

/// Returns whether the key has a current or noncurrent version that is not a delete marker.
async fn has_version(endpoint: &Endpoint, object: &Target) -> Result<bool> {
    let store = endpoint.connect()?;
    let mut lister = Lister::below(&store, &object.bucket, object.prefix.clone());
    while let Some((_, version)) = lister.take(Some(&object.prefix)).await? {
        if !version.is_marker {
            return Ok(true);
        }
    }
    Ok(false)
}
