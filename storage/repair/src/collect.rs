//! Removes metadata that is no longer needed, such as the manifests of deleted objects, from each Raft group and
//! exports the group's statistics. Runs on the group's leader; a duplicate run is harmless.
//!
//! Under placement by ranges, disks learn of the removed references from hints. These are sent before the removal, so
//! that a crash of the leader does not lose them: a disk keeps a hinted piece listed while only deleted objects
//! reference it. They are sent again afterwards, for pieces that were stored or checked in between.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::commands::Progress;
use cairn_storage_api::meta::{Command, Rejection, commands, queries};
use cairn_storage_base::types::{Grace, GroupId, now_ms};

use crate::group_gauges::GroupGauges;
use crate::hints::Hints;
use crate::pressure::grace;
use crate::step_size::StepSize;
use crate::{World, early};

/// Pause between two garbage collection commands.
const PAUSE: Duration = Duration::from_millis(20);
/// The longest pause while a disk is nearly full. Released history becomes garbage only in the next pass.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of commands before moving on to the next Raft group or deleted bucket.
const MAX_STEPS: usize = 300;
/// Hints also cover the manifests that become due within this many milliseconds, while the command is on its way.
const HINT_AHEAD_MS: u64 = 5_000;

type Response = Result<Result<Progress, Rejection>, ServiceError>;

pub async fn run(world: Arc<dyn World>) {
    let hints = Hints::default();
    tokio::join!(collect_groups(world.clone(), &hints), early::lead(&*world, &hints), hints.retry(&*world));
}

async fn collect_groups(world: Arc<dyn World>, hints: &Hints) {
    let mut gauges = GroupGauges::default();
    let mut is_behind = false;
    loop {
        let rest = match is_behind {
            true => PAUSE,
            false if early::needs_space(&*world) => grace(&*world).collect_every().min(FULL_DISK_INTERVAL),
            false => grace(&*world).collect_every(),
        };
        tokio::time::sleep(rest).await;
        is_behind = false;
        let map = world.client().map();
        for group in map.metadata_groups() {
            if !world.leads(group) {
                gauges.remove(group);
                continue;
            }
            match collect(&*world, hints, group, grace(&*world)).await {
                Ok(more) => is_behind |= more,
                Err(error) => tracing::debug!(%group, %error, "garbage collection failed; will retry"),
            }
            if let Err(error) = gauges.refresh(&world, group).await {
                tracing::debug!(%group, %error, "failed to read a metadata group's statistics");
            }
        }
    }
}

/// Runs one round of garbage collection in a Raft group. Returns whether more garbage can be collected right away.
async fn collect(world: &dyn World, hints: &Hints, group: GroupId, grace: Grace) -> Result<bool, ServiceError> {
    let grace_ms = grace.chunks_ms();
    // The node that changed the grace time may have failed to update this group.
    let (_, known) = world.client().read(group, queries::Clock {}).await?;
    if known != grace_ms {
        tracing::info!(%group, grace_ms, "changing a metadata group's garbage collection grace time");
        drop(world.client().submit(group, Command::SetGrace { grace_ms }).await?);
    }
    let mut more =
        repeat_until_done(group, |limit| collect_step(world, hints, group, grace.manifests_ms(), limit)).await?;
    for bucket in world.client().read(group, queries::SealedBuckets {}).await? {
        more |= repeat_until_done(group, |limit| world.client().submit(group, commands::PurgeBucket { bucket, limit }))
            .await?;
    }
    Ok(more)
}

/// Sends one garbage collection command, and the hints for the chunks whose references it removes.
pub(crate) async fn collect_step(
    world: &dyn World,
    hints: &Hints,
    group: GroupId,
    grace_ms: u64,
    limit: u32,
) -> Response {
    let client = world.client();
    if !client.map().layout.uses_ranges() {
        return client.submit(group, commands::CollectGarbage { limit, grace_ms }).await;
    }
    while hints.is_congested(world) {
        tokio::time::sleep(PAUSE).await;
    }
    let _collecting = hints.collecting.lock().await;
    let begun = Instant::now();
    let query = queries::DueGarbage { now_ms: now_ms(), grace_ms: grace_ms - HINT_AHEAD_MS.min(grace_ms / 2), limit };
    let (hashes, limit) = client.read(group, query).await?;
    hints.send(world, group, &hashes).await;
    // Leave the manifests that became due after the query to the next command.
    let grace_ms = grace_ms.saturating_add(begun.elapsed().as_millis() as u64);
    let response = client.submit(group, commands::CollectGarbage { limit, grace_ms }).await;
    if !matches!(response, Ok(Ok(Progress { taken: 0, .. }))) {
        hints.send(world, group, &hashes).await;
    }
    response
}

/// Repeats a command until it reports no more work, at most [`MAX_STEPS`] times. Returns whether work remains.
async fn repeat_until_done<F: Future<Output = Response>>(
    group: GroupId,
    command: impl Fn(u32) -> F,
) -> Result<bool, ServiceError> {
    let mut size = StepSize::default();
    for _ in 0..MAX_STEPS {
        let begun = tokio::time::Instant::now();
        match command(size.0).await? {
            Ok(Progress { taken, more }) => {
                metrics::counter!("cairn_garbage_collected_total", "group" => group.to_string())
                    .increment(u64::from(taken));
                if !more {
                    return Ok(false);
                }
            }

            Err(rejection) => {
                tracing::debug!(%group, %rejection, "a metadata group rejected the command to collect deleted objects; will retry");
                return Ok(false);
            }
        }
        size = size.after(begun.elapsed());
        tokio::time::sleep(PAUSE).await;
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
                Ok(Ok(Progress { taken: limit, more: true }))
            };
            assert!(repeat_until_done(GroupId(1), command).await.unwrap());
            assert_eq!(largest.get(), expected);
        }
    }
}
