//! Empties and deletes an unfinished fork.

use cairn_gateway_admin_types::history::AbortForkStep;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{BucketAccess, history};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{S3Error, log_unexpected_rejection};
use cairn_storage_api::meta::command::{DeleteTarget, WriteCondition};
use cairn_storage_api::meta::record::{BucketSetting, VersionSelector};
use cairn_storage_api::meta::{Command, commands};

use super::keys::fetch_key_page_after;
use super::state::ForkState;
use crate::snapshots;
use crate::step::{StepDeadline, history_rejection_to_s3};

pub async fn run_abort_fork_step(gateway: &Gateway, request: GatewayRequest) -> Result<AbortForkStep, S3Error> {
    let access = history::authorize_abort_fork(gateway, &request).await?;
    let fork_bucket = access.loaded_bucket();
    // Without an epoch, an interrupted step has already begun to delete the bucket.
    if fork_bucket.epoch.is_some() {
        // The new settings epoch also stops the copies of a step that is still running.
        let mark_aborted = |fork_bucket: &Bucket| {
            ForkState { is_aborted: true, ..ForkState::from_bucket(fork_bucket)? }.encode().map(Some)
        };
        Box::pin(access.update_bucket_setting(BucketSetting::Fork, mark_aborted)).await?;
        let state = ForkState::from_bucket(&fork_bucket)?;
        snapshots::delete_pin_best_effort(
            gateway,
            access.authorized_pass(),
            fork_bucket.entry.group,
            state.source,
            &state.pin,
        )
        .await;
        if !Box::pin(try_empty_fork_within_step(&access)).await? {
            return Ok(AbortForkStep { done: false });
        }
        let deletion = Box::pin(access.submit_command(|bucket| Command::SealBucket { bucket })).await?.1;
        deletion.map_err(history_rejection_to_s3)?;
    }
    gateway.free_bucket_name(access.authorized_pass(), &fork_bucket.entry).await?;
    Ok(AbortForkStep { done: true })
}

/// Deletes objects until the step is over. Returns whether the bucket is empty.
async fn try_empty_fork_within_step(access: &BucketAccess) -> Result<bool, S3Error> {
    let deadline = StepDeadline::start();
    let mut after = None;
    while !deadline.has_passed() {
        let keys = fetch_key_page_after(access, after.as_deref()).await?;
        let Some(last) = keys.last() else { return Ok(true) };
        after = Some(last.clone());
        let target = |key: &String| {
            let target =
                DeleteTarget { key: key.clone(), condition: WriteCondition::Always, modified_ms: None, size: None };
            (target, VersionSelector::Current)
        };
        let delete = |bucket| {
            let targets = keys.iter().map(target).collect();
            commands::DeleteVersions { bucket, owner: access.bucket_owner(), targets, bypass: false }
        };
        let results = access.submit_command(delete).await?.1.map_err(history_rejection_to_s3)?;
        results.into_iter().try_for_each(|result| result.map(drop)).map_err(log_unexpected_rejection)?;
    }
    Ok(false)
}
