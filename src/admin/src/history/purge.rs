//! `cairn history purge`: removes a key's past states for good.

use anyhow::Result;
use cairn_cli_common::endpoint::Endpoint;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::api::Bucket;
use super::arguments::Consent;
use super::output::{Output, confirm, count, must_ask};
use super::target::Target;

#[derive(Deserialize)]
struct Step {
    removed: u64,
    done: bool,
}

pub async fn run(endpoint: &Endpoint, object: &Target, consent: Consent) -> Result<()> {
    if must_ask(consent) {
        confirm(&format!("This removes the past states of {object} from all snapshots, and cannot be undone."))?;
    }
    let bucket = Bucket { endpoint, name: &object.bucket };
    let (mut output, mut removed) = (Output::new(endpoint), 0_u64);
    loop {
        let step: Step = bucket.step(Method::POST, "/purge", &json!({ "key": object.prefix })).await?;
        removed = removed.saturating_add(step.removed);
        if step.done {
            break;
        }
        output.progress(format!("Purging: {} removed", count(removed, "past state")));
    }
    output.end_progress();
    let line = format!("Purged {} of {object}.", count(removed, "past state"));
    output.result(&[line], &json!({ "bucket": object.bucket, "key": object.prefix, "removed": removed }))
}
