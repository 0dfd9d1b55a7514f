//! Begins the rounds of the groups that this node leads, and collects their deleted manifests, oldest first.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::garbage::{self, MIN_ROUND_DURATION};
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterLevel, GroupId, UnixMillis};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, is_any_disk_nearly_full};
use crate::MaintenanceNode;
use crate::hints::GarbageHintSender;
use crate::step_size::GcBatchSize;

/// The pause between two steps while any group has work.
const STEP_DELAY: Duration = Duration::from_millis(100);

/// What this node remembers about a group while it leads it.
#[derive(Default)]
struct EarlyGcLeader {
    /// The current round, and when this node first saw it.
    round: Option<(u64, Instant)>,
    /// The round and the time limit for which all manifests have been collected.
    collected_up_to: Option<(u64, UnixMillis)>,
    batch_size: GcBatchSize,
}

/// Runs until cancelled.
pub async fn lead_early_collection(node: &dyn MaintenanceNode, hints: &GarbageHintSender) {
    let client = node.client();
    let mut leaders = BTreeMap::<GroupId, EarlyGcLeader>::new();
    let mut has_work = false;
    loop {
        sleep(if has_work { STEP_DELAY } else { timer::until_next_tick(POLL_INTERVAL) }).await;
        if client.level() < ClusterLevel::V6 {
            continue;
        }
        let map = client.map();
        let led_groups = map.metadata_groups().filter(|group| node.leads(*group));
        leaders = led_groups.map(|group| (group, leaders.remove(&group).unwrap_or_default())).collect();
        let needs_space = !leaders.is_empty() && is_any_disk_nearly_full(node);
        let steps = leaders.iter_mut().map(|(group, leader)| async move {
            leader.send_due_commands(node, hints, *group, needs_space).await.unwrap_or_else(|error| {
                tracing::debug!(%group, %error, "early garbage collection failed; will retry");
                false
            })
        });
        has_work = join_all(steps).await.contains(&true);
    }
}

impl EarlyGcLeader {
    /// Sends the commands that are due, and returns whether more will be soon.
    async fn send_due_commands(
        &mut self,
        node: &dyn MaintenanceNode,
        hints: &GarbageHintSender,
        group: GroupId,
        needs_space: bool,
    ) -> Result<bool, ServiceError> {
        let client = node.client();
        let state = client.read(group, garbage::State { manifests: Vec::new() }).await?;
        let rounds = &state.rounds;
        let current = state.rounds.current;
        self.round.take_if(|(round, _)| *round != current);
        let (_, round_seen_at) = *self.round.get_or_insert_with(|| (current, Instant::now()));
        let requested_ms = rounds.requested_ms.filter(|_| !state.is_held_for_backup);
        let collect_before_ms =
            if needs_space && state.more_rounds_may_free_space() { Some(UnixMillis::MAX) } else { requested_ms };
        if !rounds.is_active() {
            return Ok(collect_before_ms.is_some() && client.submit(group, garbage::RequestRounds {}).await?.is_ok());
        }
        let mut has_work = node.survives_recovery(group, rounds.log_index);
        if !has_work {
            node.request_recovery_floors(group, rounds.log_index);
        }
        if has_work
            && round_seen_at.elapsed() >= MIN_ROUND_DURATION
            && let Ok(next) = client.submit(group, garbage::NextRound { current }).await?
        {
            metrics::counter!("cairn_gc_rounds_total").increment(1);
            self.round = Some((next, Instant::now()));
        }
        if let Some(before_ms) = collect_before_ms.map(|time| time.min(rounds.horizon_ms()))
            && self.collected_up_to != Some((current, before_ms))
        {
            if hints.is_congested(node) {
                return Ok(true);
            }
            // After a failure, and after the last manifest, the next command is small again.
            let size = std::mem::take(&mut self.batch_size);
            let started = Instant::now();
            let has_more = collect_due_garbage_with_hints(node, hints, group, before_ms, size.0).await?;
            if has_more {
                self.batch_size = size.adjusted_for(started.elapsed());
            }
            self.collected_up_to = (!has_more).then_some((current, before_ms));
            has_work |= has_more;
        }
        Ok(has_work)
    }
}

/// Sends one command, with hints before and after it as in `collect_batch`. Returns whether more manifests are due.
async fn collect_due_garbage_with_hints(
    node: &dyn MaintenanceNode,
    hints: &GarbageHintSender,
    group: GroupId,
    before_ms: UnixMillis,
    limit: u32,
) -> Result<bool, ServiceError> {
    let client = node.client();
    let _collecting = hints.collection_lock.lock().await;
    let (hashes, limit) = client.read(group, garbage::Due { before_ms, limit }).await?;
    hints.send_or_queue_hints(node, group, &hashes).await;
    let response = client.submit(group, garbage::Collect { before_ms, limit }).await;
    hints.send_or_queue_hints(node, group, &hashes).await;
    let Ok(progress) = response? else { return Ok(false) };
    metrics::counter!("cairn_gc_early_references_total").increment(progress.taken.into());
    Ok(progress.more)
}
