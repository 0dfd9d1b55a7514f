//! Lets a write that found the disks full wait while garbage collection is freeing space.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::garbage::{ExpectSweep, GarbageRounds};
use cairn_storage_base::types::{ClusterLevel, GroupId};
use futures::future::{BoxFuture, join_all};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::rounds::GcRoundCache;

/// Longer than a collection takes, and shorter than the AWS CLI's read timeout of a minute.
const SPACE_WAIT_TIMEOUT: Duration = Duration::from_secs(50);
/// The pause before a write is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the groups' responses are used, and waited for.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// A group whose round lasts this long while writes wait is blocked, as by a voter that is down.
const ROUND_STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an abandoned upload is remembered. The disks announce older chunks themselves.
const ABANDONED_UPLOAD_TTL: Duration = Duration::from_secs(60);
/// How long it takes the uploads that were queued behind a refused write to reach the disks.
const QUEUE_DRAIN_TIME: Duration = Duration::from_secs(5);

pub(crate) struct FreeSpaceWaiter {
    client: Client,
    rounds: Arc<GcRoundCache>,
    last_check: Mutex<Option<GcProgressCheck>>,
    /// When an upload last left chunks in each group, unless the group has been told.
    abandoned: parking_lot::Mutex<HashMap<GroupId, Instant>>,
    /// The latest wait that reached [`SPACE_WAIT_TIMEOUT`].
    last_expired_wait: parking_lot::Mutex<Option<Range<Instant>>>,
}

struct GcProgressCheck {
    checked_at: Instant,
    /// For each group that has garbage, its round and when that was first seen.
    collecting: HashMap<GroupId, (u64, Instant)>,
}

impl FreeSpaceWaiter {
    pub(crate) fn new(client: Client, rounds: Arc<GcRoundCache>) -> Self {
        let (last_check, abandoned, last_expired_wait) = Default::default();
        Self { client, rounds, last_check, abandoned, last_expired_wait }
    }

    /// Records that an upload has left chunks behind, so that writes to full disks wait for their sweep.
    pub(crate) fn record_abandoned_upload(&self, group: GroupId) {
        self.abandoned.lock().insert(group, Instant::now());
    }

    /// Returns since when an upload that `upload_started` has been waiting, if a write that held memory ahead of it has
    /// just been refused. Otherwise, the waits of queued uploads would add up.
    pub(crate) fn inherited_wait_start(&self, upload_started: Instant) -> Option<Instant> {
        let last_expired_wait = self.last_expired_wait.lock().clone()?;
        (upload_started < last_expired_wait.end && last_expired_wait.end.elapsed() < QUEUE_DRAIN_TIME)
            .then(|| upload_started.max(last_expired_wait.start))
    }

    /// Implements `DataPath::pause_if_gc_may_free_space`.
    #[inline(never)]
    pub(crate) fn pause_if_gc_may_free_space<'a>(
        &'a self,
        waiting_since: &'a mut Option<Instant>,
    ) -> BoxFuture<'a, Result<(), S3Error>> {
        Box::pin(async move {
            if !self.request_sweeps_and_check_progress().await {
                return Err(Code::StorageFull.into());
            }
            metrics::counter!("cairn_space_waits_total").increment(waiting_since.is_none().into());
            let waiting_since = *waiting_since.get_or_insert_with(Instant::now);
            if waiting_since.elapsed() >= SPACE_WAIT_TIMEOUT {
                *self.last_expired_wait.lock() = Some(waiting_since..Instant::now());
                // Rounds also pass in vain, while downloads hold all deleted objects.
                let is_sweeping = |rounds: GarbageRounds| rounds.current < rounds.swept_by;
                if !self.client.map().metadata_groups().any(|group| is_sweeping(self.rounds.cached_rounds(group))) {
                    return Err(Code::StorageFull.into());
                }
                let message = "The disks are full, and garbage collection has not freed enough yet. Please try again. If \
                               this continues, `cairn status` shows what holds the space, and how to free it.";
                return Err(S3Error::with_message(Code::SlowDown, message));
            }
            sleep(RETRY_DELAY).await;
            Ok(())
        })
    }

    async fn request_sweep_if_abandoned(&self, group: GroupId) {
        let abandoned = self.abandoned.lock().remove(&group);
        if abandoned.is_some_and(|at| at.elapsed() < ABANDONED_UPLOAD_TTL) && self.client.level() >= ClusterLevel::V6 {
            // If this fails, writes are refused until the sweep, instead of waiting for it.
            let _ = self.client.submit(group, ExpectSweep {}).await;
        }
    }

    async fn request_sweeps_and_check_progress(&self) -> bool {
        let mut last = self.last_check.lock().await;
        if last.as_ref().is_none_or(|check| check.checked_at.elapsed() >= CHECK_INTERVAL) {
            // Rounds also rest while no disk needs space, so only recent checks can show a stall.
            let recent = last.as_ref().filter(|check| check.checked_at.elapsed() < ROUND_STALL_TIMEOUT / 2);
            let groups: Vec<GroupId> = self.client.map().metadata_groups().collect();
            let collecting = join_all(groups.into_iter().map(|group| async move {
                let previous_round = recent.and_then(|check| check.collecting.get(&group).copied());
                let state = async {
                    self.request_sweep_if_abandoned(group).await;
                    self.rounds.fetch_and_cache_state(group, Vec::new()).await
                };
                let Ok(Ok(state)) = timeout(CHECK_TIMEOUT, state).await else {
                    return Some((group, previous_round?));
                };
                let unchanged = previous_round.filter(|(round, _)| *round == state.rounds.current);
                state
                    .more_rounds_may_free_space()
                    .then(|| (group, unchanged.unwrap_or((state.rounds.current, Instant::now()))))
            }));
            let collecting = collecting.await.into_iter().flatten().collect();
            *last = Some(GcProgressCheck { checked_at: Instant::now(), collecting });
        }
        last.iter()
            .flat_map(|check| check.collecting.values())
            .any(|(_, first_seen)| first_seen.elapsed() < ROUND_STALL_TIMEOUT)
    }
}
