//! Empties and deletes an unfinished fork.

use cairn_gateway_admin_types::history::AbortStep;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{Access, history};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{S3Error, unexpected_rejection};
use cairn_storage_api::meta::command::{DeleteTarget, WriteCondition};
use cairn_storage_api::meta::record::{Setting, VersionSelector};
use cairn_storage_api::meta::{Command, commands};

use super::keys::keys_after;
use super::state::State;
use crate::snapshots;
use crate::step::{Deadline, rejected};

pub async fn abort(gateway: &Gateway, request: Request) -> Result<AbortStep, S3Error> {
    let access = history::admit_to_abort_fork(gateway, &request).await?;
    let found = access.found();
    // Without an epoch, an interrupted step has already sealed the bucket.
    if found.epoch.is_some() {
        // The new settings epoch also stops the copies of a step that is still running.
        let aborted = |found: &Bucket| State { is_aborted: true, ..State::of(found)? }.encode().map(Some);
        Box::pin(access.change(Setting::Fork, aborted)).await?;
        let state = State::of(&found)?;
        snapshots::unpin(gateway, access.pass(), (found.entry.group, state.source), &state.pin).await;
        if !Box::pin(empty(&access)).await? {
            return Ok(AbortStep { done: false });
        }
        let sealed = Box::pin(access.submit(|bucket| Command::SealBucket { bucket })).await?.1;
        sealed.map_err(rejected)?;
    }
    gateway.free_bucket_name(access.pass(), &found.entry).await?;
    Ok(AbortStep { done: true })
}

/// Deletes objects until the step is over. Returns whether the bucket is empty.
async fn empty(access: &Access) -> Result<bool, S3Error> {
    let (deadline, mut after) = (Deadline::start(), None);
    while !deadline.has_passed() {
        let keys = keys_after(access, after.as_deref()).await?;
        let Some(last) = keys.last() else { return Ok(true) };
        after = Some(last.clone());
        let target = |key: &String| {
            let target =
                DeleteTarget { key: key.clone(), condition: WriteCondition::Always, modified_ms: None, size: None };
            (target, VersionSelector::Current)
        };
        let delete = |bucket| {
            let targets = keys.iter().map(target).collect();
            commands::DeleteVersions { bucket, owner: access.owner(), targets, bypass: false }
        };
        let results = access.submit(delete).await?.1.map_err(rejected)?;
        results.into_iter().try_for_each(|result| result.map(drop)).map_err(unexpected_rejection)?;
    }
    Ok(false)
}
