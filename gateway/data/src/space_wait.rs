//! Lets a write that found the disks full wait while garbage collection is freeing space.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::garbage::{ExpectSweep, Rounds};
use cairn_storage_base::types::{GroupId, Level};
use futures::future::{BoxFuture, join_all};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::rounds::KnownRounds;

/// Longer than a collection takes, and shorter than the AWS CLI's read timeout of a minute.
const MAX_WAIT: Duration = Duration::from_secs(50);
/// The pause before a write is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How long the groups' responses are used, and waited for.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// A group whose round lasts this long while writes wait is blocked, as by a voter that is down.
const STALL_TIME: Duration = Duration::from_secs(15);
/// How long an abandoned upload is remembered. The disks announce older chunks themselves.
const ABANDONED_TIME: Duration = Duration::from_secs(60);
/// How long it takes the uploads that were queued behind a refused write to reach the disks.
const QUEUE_TIME: Duration = Duration::from_secs(5);

pub(crate) struct SpaceWait {
    client: Client,
    rounds: Arc<KnownRounds>,
    last_check: Mutex<Option<Check>>,
    /// When an upload last left chunks in each group, unless the group has been told.
    abandoned: parking_lot::Mutex<HashMap<GroupId, Instant>>,
    /// The latest wait that reached [`MAX_WAIT`].
    expired: parking_lot::Mutex<Option<Range<Instant>>>,
}

struct Check {
    at: Instant,
    /// For each group that has garbage, its round and when that was first seen.
    collecting: HashMap<GroupId, (u64, Instant)>,
}

impl SpaceWait {
    pub(crate) fn new(client: Client, rounds: Arc<KnownRounds>) -> Self {
        let (last_check, abandoned, expired) = Default::default();
        Self { client, rounds, last_check, abandoned, expired }
    }

    /// Records that an upload has left chunks behind, so that writes to full disks wait for their sweep.
    pub(crate) fn note_abandoned(&self, group: GroupId) {
        self.abandoned.lock().insert(group, Instant::now());
    }

    /// Returns since when an upload that `began` has been waiting, if a write that held memory ahead of it has just been
    /// refused. Otherwise, the waits of queued uploads would add up.
    pub(crate) fn queued_since(&self, began: Instant) -> Option<Instant> {
        let expired = self.expired.lock().clone()?;
        (began < expired.end && expired.end.elapsed() < QUEUE_TIME).then(|| began.max(expired.start))
    }

    /// Implements `DataPath::wait_for_space`.
    #[inline(never)]
    pub(crate) fn wait<'a>(&'a self, since: &'a mut Option<Instant>) -> BoxFuture<'a, Result<(), S3Error>> {
        Box::pin(async move {
            if !self.is_space_coming().await {
                return Err(Code::StorageFull.into());
            }
            metrics::counter!("cairn_space_waits_total").increment(since.is_none().into());
            let since = *since.get_or_insert_with(Instant::now);
            if since.elapsed() >= MAX_WAIT {
                *self.expired.lock() = Some(since..Instant::now());
                // Rounds also pass in vain, while downloads hold all deleted objects.
                let is_sweeping = |rounds: Rounds| rounds.current < rounds.swept_by;
                if !self.client.map().metadata_groups().any(|group| is_sweeping(self.rounds.of(group))) {
                    return Err(Code::StorageFull.into());
                }
                let message = "The disks are full, and garbage collection has not freed enough yet. Please try again. If \
                               this continues, `cairn status` shows what holds the space, and how to free it.";
                return Err(S3Error::with(Code::SlowDown, message));
            }
            sleep(RETRY_PAUSE).await;
            Ok(())
        })
    }

    async fn announce_abandoned(&self, group: GroupId) {
        let abandoned = self.abandoned.lock().remove(&group);
        if abandoned.is_some_and(|at| at.elapsed() < ABANDONED_TIME) && self.client.level() >= Level::V6 {
            // If this fails, writes are refused until the sweep, instead of waiting for it.
            let _ = self.client.submit(group, ExpectSweep {}).await;
        }
    }

    async fn is_space_coming(&self) -> bool {
        let mut last = self.last_check.lock().await;
        if last.as_ref().is_none_or(|check| check.at.elapsed() >= CHECK_INTERVAL) {
            // Rounds also rest while no disk needs space, so only recent checks can show a stall.
            let recent = last.as_ref().filter(|check| check.at.elapsed() < STALL_TIME / 2);
            let groups: Vec<GroupId> = self.client.map().metadata_groups().collect();
            let collecting = join_all(groups.into_iter().map(|group| async move {
                let before = recent.and_then(|check| check.collecting.get(&group).copied());
                let state = async {
                    self.announce_abandoned(group).await;
                    self.rounds.fetch(group, Vec::new()).await
                };
                let Ok(Ok(state)) = timeout(CHECK_TIMEOUT, state).await else {
                    return Some((group, before?));
                };
                let unchanged = before.filter(|(round, _)| *round == state.rounds.current);
                state.may_free_space().then(|| (group, unchanged.unwrap_or((state.rounds.current, Instant::now()))))
            }));
            let collecting = collecting.await.into_iter().flatten().collect();
            *last = Some(Check { at: Instant::now(), collecting });
        }
        last.iter().flat_map(|check| check.collecting.values()).any(|(_, seen)| seen.elapsed() < STALL_TIME)
    }
}
