//! Begins the rounds of the groups that this node leads, and collects their deleted manifests, oldest first.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::garbage::{self, ROUND_TIME};
use cairn_storage_base::timer;
use cairn_storage_base::types::{GroupId, Level, UnixMillis};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, needs_space};
use crate::World;
use crate::hints::Hints;
use crate::step_size::StepSize;

/// The pause between two steps while any group has work.
const PAUSE: Duration = Duration::from_millis(100);

/// What this node remembers about a group while it leads it.
#[derive(Default)]
struct Leader {
    /// The current round, and when this node first saw it.
    round: Option<(u64, Instant)>,
    /// The round and the time limit for which all manifests have been collected.
    collected: Option<(u64, UnixMillis)>,
    size: StepSize,
}

/// Runs until cancelled.
pub async fn lead(world: &dyn World, hints: &Hints) {
    let (client, mut leaders, mut has_work) = (world.client(), BTreeMap::<GroupId, Leader>::new(), false);
    loop {
        sleep(if has_work { PAUSE } else { timer::until_next(POLL_INTERVAL) }).await;
        if client.level() < Level::V6 {
            continue;
        }
        let map = client.map();
        let led = map.metadata_groups().filter(|group| world.leads(*group));
        leaders = led.map(|group| (group, leaders.remove(&group).unwrap_or_default())).collect();
        let needs_space = !leaders.is_empty() && needs_space(world);
        let steps = leaders.iter_mut().map(|(group, leader)| async move {
            leader.step(world, hints, *group, needs_space).await.unwrap_or_else(|error| {
                tracing::debug!(%group, %error, "early garbage collection failed; will retry");
                false
            })
        });
        has_work = join_all(steps).await.contains(&true);
    }
}

impl Leader {
    /// Sends the commands that are due, and returns whether more will be soon.
    async fn step(
        &mut self,
        world: &dyn World,
        hints: &Hints,
        group: GroupId,
        needs_space: bool,
    ) -> Result<bool, ServiceError> {
        let client = world.client();
        let state = client.read(group, garbage::State { manifests: Vec::new() }).await?;
        let (rounds, current) = (&state.rounds, state.rounds.current);
        self.round.take_if(|(round, _)| *round != current);
        let (_, began) = *self.round.get_or_insert_with(|| (current, Instant::now()));
        let requested_ms = rounds.requested_ms.filter(|_| !state.is_held_for_backup);
        let wanted_ms = if needs_space && state.may_free_space() { Some(UnixMillis::MAX) } else { requested_ms };
        if !rounds.is_active() {
            return Ok(wanted_ms.is_some() && client.submit(group, garbage::RequestRounds {}).await?.is_ok());
        }
        let mut has_work = world.survives_recovery(group, rounds.log_index);
        if !has_work {
            world.request_recovery_floors(group, rounds.log_index);
        }
        if has_work
            && began.elapsed() >= ROUND_TIME
            && let Ok(next) = client.submit(group, garbage::NextRound { current }).await?
        {
            metrics::counter!("cairn_gc_rounds_total").increment(1);
            self.round = Some((next, Instant::now()));
        }
        if let Some(before_ms) = wanted_ms.map(|time| time.min(rounds.horizon_ms()))
            && self.collected != Some((current, before_ms))
        {
            if hints.is_congested(world) {
                return Ok(true);
            }
            // After a failure, and after the last manifest, the next command is small again.
            let (size, begun) = (std::mem::take(&mut self.size), Instant::now());
            let more = collect(world, hints, group, before_ms, size.0).await?;
            if more {
                self.size = size.after(begun.elapsed());
            }
            self.collected = (!more).then_some((current, before_ms));
            has_work |= more;
        }
        Ok(has_work)
    }
}

/// Sends one command, with hints before and after it as in `collect`. Returns whether more manifests are due.
async fn collect(
    world: &dyn World,
    hints: &Hints,
    group: GroupId,
    before_ms: UnixMillis,
    limit: u32,
) -> Result<bool, ServiceError> {
    let (client, _collecting) = (world.client(), hints.collecting.lock().await);
    let (hashes, limit) = client.read(group, garbage::Due { before_ms, limit }).await?;
    hints.send(world, group, &hashes).await;
    let response = client.submit(group, garbage::Collect { before_ms, limit }).await;
    hints.send(world, group, &hashes).await;
    let Ok(progress) = response? else { return Ok(false) };
    metrics::counter!("cairn_gc_early_references_total").increment(progress.taken.into());
    Ok(progress.more)
}
