//! Removes metadata that is no longer needed, such as the manifests of deleted objects, from each Raft group and
//! exports the group's statistics. Runs on the group's leader; a duplicate run is harmless.
//!
//! Under placement by ranges, disks learn of the removed references from hints. These are sent before the removal, so
//! that a crash of the leader does not lose them: a disk keeps a hinted piece listed while only deleted objects
//! reference it. They are sent again afterwards, for pieces that were stored or checked in between.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::commands::StepProgress;
use cairn_storage_api::meta::{Command, Rejection, commands, queries};
use cairn_storage_base::types::{GcGrace, GroupId, now_ms};

use crate::group_gauges::GroupGauges;
use crate::hints::GarbageHintSender;
use crate::pressure::cached_gc_grace;
use crate::step_size::GcBatchSize;
use crate::{MaintenanceNode, early};

/// Pause between two garbage collection commands.
const COMMAND_DELAY: Duration = Duration::from_millis(20);
/// The longest pause while a disk is nearly full. Released history becomes garbage only in the next pass.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of commands before moving on to the next Raft group or deleted bucket.
const MAX_STEPS: usize = 300;
/// Hints also cover the manifests that become due within this many milliseconds, while the command is on its way.
const HINT_AHEAD_MS: u64 = 5_000;

type CollectResult = Result<Result<StepProgress, Rejection>, ServiceError>;

pub async fn run_garbage_collection(node: Arc<dyn MaintenanceNode>) {
    let hints = GarbageHintSender::default();
    tokio::join!(
        collect_garbage_in_led_groups(node.clone(), &hints),
        early::lead_early_collection(&*node, &hints),
        hints.retry_pending_forever(&*node)
    );
}

async fn collect_garbage_in_led_groups(node: Arc<dyn MaintenanceNode>, hints: &GarbageHintSender) {
    let mut gauges = GroupGauges::default();
    let mut is_behind = false;
    loop {
        let delay = match is_behind {
            true => COMMAND_DELAY,
            false if early::is_any_disk_nearly_full(&*node) => {
                cached_gc_grace(&*node).collect_interval().min(FULL_DISK_INTERVAL)
            }
            false => cached_gc_grace(&*node).collect_interval(),
        };
        tokio::time::sleep(delay).await;
        is_behind = false;
        let map = node.client().map();
        for group in map.metadata_groups() {
            if !node.leads(group) {
                gauges.remove(group);
                continue;
            }
            match collect_garbage_in_group(&*node, hints, group, cached_gc_grace(&*node)).await {
                Ok(has_more) => is_behind |= has_more,
                Err(error) => tracing::debug!(%group, %error, "garbage collection failed; will retry"),
            }
            if let Err(error) = gauges.refresh(&node, group).await {
                tracing::debug!(%group, %error, "failed to read a metadata group's statistics");
            }
        }
    }
}

/// Runs one round of garbage collection in a Raft group. Returns whether more garbage can be collected right away.
async fn collect_garbage_in_group(
    node: &dyn MaintenanceNode,
    hints: &GarbageHintSender,
    group: GroupId,
    grace: GcGrace,
) -> Result<bool, ServiceError> {
    let grace_ms = grace.chunk_grace_ms();
    // The node that changed the grace time may have failed to update this group.
    let (_, current_ms) = node.client().read(group, queries::Clock {}).await?;
    if current_ms != grace_ms {
        tracing::info!(%group, grace_ms, "changing a metadata group's garbage collection grace time");
        drop(node.client().submit(group, Command::SetGrace { grace_ms }).await?);
    }
    let mut has_more = repeat_up_to_step_limit(group, |limit| {
        collect_garbage_step_with_hints(node, hints, group, grace.manifest_grace_ms(), limit)
    })
    .await?;
    for bucket in node.client().read(group, queries::SealedBuckets {}).await? {
        has_more |= repeat_up_to_step_limit(group, |limit| {
            node.client().submit(group, commands::PurgeBucket { bucket, limit })
        })
        .await?;
    }
    Ok(has_more)
}

/// Sends one garbage collection command, and the hints for the chunks whose references it removes.
pub(crate) async fn collect_garbage_step_with_hints(
    node: &dyn MaintenanceNode,
    hints: &GarbageHintSender,
    group: GroupId,
    grace_ms: u64,
    limit: u32,
) -> CollectResult {
    let client = node.client();
    if !client.map().layout.uses_ranges() {
        return client.submit(group, commands::CollectGarbage { limit, grace_ms }).await;
    }
    while hints.is_congested(node) {
        tokio::time::sleep(COMMAND_DELAY).await;
    }
    let _collecting = hints.collection_lock.lock().await;
    let started = Instant::now();
    let query = queries::DueGarbage { now_ms: now_ms(), grace_ms: grace_ms - HINT_AHEAD_MS.min(grace_ms / 2), limit };
    let (hashes, limit) = client.read(group, query).await?;
    hints.send_or_queue_hints(node, group, &hashes).await;
    // Leave the manifests that became due after the query to the next command.
    let grace_ms = grace_ms.saturating_add(started.elapsed().as_millis() as u64);
    let response = client.submit(group, commands::CollectGarbage { limit, grace_ms }).await;
    if !matches!(response, Ok(Ok(StepProgress { taken: 0, .. }))) {
        hints.send_or_queue_hints(node, group, &hashes).await;
    }
    response
}

/// Repeats a command until it reports no more work, at most [`MAX_STEPS`] times. Returns whether work remains.
async fn repeat_up_to_step_limit<F: Future<Output = CollectResult>>(
    group: GroupId,
    command: impl Fn(u32) -> F,
) -> Result<bool, ServiceError> {
    let mut size = GcBatchSize::default();
    for _ in 0..MAX_STEPS {
        let started = tokio::time::Instant::now();
        match command(size.0).await? {
            Ok(StepProgress { taken, more: has_more }) => {
                metrics::counter!("cairn_garbage_collected_total", "group" => group.to_string())
                    .increment(u64::from(taken));
                if !has_more {
                    return Ok(false);
                }
            }

            Err(rejection) => {
                tracing::debug!(%group, %rejection, "a metadata group rejected the command to collect deleted objects; will retry");
                return Ok(false);
            }
        }
        size = size.adjusted_for(started.elapsed());
        tokio::time::sleep(COMMAND_DELAY).await;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commands_stay_small_while_each_record_costs_a_seek() {
        for (micros_per_record, expected) in [(8_000, 128), (10, 1000)] {
            let largest = &Cell::new(0);
            let command = |limit: u32| async move {
                largest.set(largest.get().max(limit));
                tokio::time::sleep(Duration::from_micros(micros_per_record) * limit).await;
                Ok(Ok(StepProgress { taken: limit, more: true }))
            };
            assert!(repeat_up_to_step_limit(GroupId(1), command).await.unwrap());
            assert_eq!(largest.get(), expected);
        }
    }
}
