//! Delivers the events of one Raft group to one target.
//!
//! A key's events can arrive out of order if a target processes an attempt that has timed out, or if the delivery lease
//! ends early because the group's new leader has a clock that is ahead.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_outbound::{CallFailure, CallFailureKind};
use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::command::RemoveEvents;
use cairn_storage_api::meta::record::{BucketEvent, EventId};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{ClusterLevel, GroupId};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::EventTarget;
use super::failures::{EventObjectKey, RETRY_BACKOFF};
use super::notification::EventNotification;
use super::round::{DeliveryProgress, DeliveryRound, EventDisposition, FailedEvent};

/// How often to poll for events that were queued through another gateway.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time between polls of the event queue, so that a burst of events is delivered as one batch.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Each delivery round reads `BATCH_LEN` new events, in addition to those that earlier rounds left in the queue.
/// `MAX_BATCH_LEN` caps the total, because the Raft group removes no more events than that at once. Once
/// that many have failed, the events behind them wait.
pub const BATCH_LEN: u32 = 200;
const MAX_BATCH_LEN: u32 = 1000;

/// A removal rewrites the events that stay queued. If they outnumber the removed ones, it waits this long after the
/// previous removal.
const COSTLY_REMOVAL_INTERVAL: Duration = Duration::from_secs(1);

/// Number of object keys whose events are sent concurrently.
const CONCURRENT_KEYS: usize = 16;

/// The Raft group grants one gateway an exclusive delivery lease for 30 seconds. Batches are read without renewing the
/// lease during the first third (`LEASE_RENEW_AFTER`) and sent within another third (`SEND_WINDOW`). The last third
/// leaves time for the final event to be acknowledged.
const LEASE_RENEW_AFTER: Duration = Duration::from_secs(10);
const SEND_WINDOW: Duration = Duration::from_secs(10);

/// How long to wait before requesting the delivery lease again when another gateway holds it.
const LEASE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why a pass over the queue ended.
#[derive(Debug)]
enum PassOutcome {
    /// The queue is empty, or the target has accepted events and the rest wait for their retry.
    CaughtUp,
    /// Nothing could be done: another gateway holds the delivery lease, or all events have failed recently.
    Waiting,
    /// The target is down or throttles.
    TargetFailed { failure: CallFailure, has_progressed: bool },
}

/// Returns how long to leave a failing target alone. The delay grows only while the target accepts nothing.
fn retry_delay(previous: Option<Duration>, failure: &CallFailure, has_progressed: bool) -> Duration {
    let delay =
        previous.filter(|_| !has_progressed).map_or(RETRY_BACKOFF.first, |previous| RETRY_BACKOFF.next_delay(previous));
    delay.max(failure.retry_after.unwrap_or_default()).min(RETRY_BACKOFF.max)
}

pub(crate) struct EventRoute {
    client: Client,
    group: GroupId,
    target: Arc<EventTarget>,
    /// A random id that identifies this process to the Raft group as the holder of the delivery lease.
    holder_id: u64,
    /// When this process last acquired or renewed the delivery lease.
    leased_at: Option<Instant>,
    /// When the group last reported that another gateway holds the lease.
    lease_denied_at: Option<Instant>,
    /// How many events of the last batch are still queued.
    still_queued: u32,
    progress: DeliveryProgress,
}

impl EventRoute {
    pub(super) fn new(client: Client, group: GroupId, target: Arc<EventTarget>, holder_id: u64) -> Self {
        Self {
            client,
            group,
            target,
            holder_id,
            leased_at: None,
            lease_denied_at: None,
            still_queued: 0,
            progress: DeliveryProgress::default(),
        }
    }

    /// Runs the delivery loop. Never returns.
    pub(super) async fn run_delivery_loop(mut self, mut events_available: watch::Receiver<()>) {
        let group = self.group;
        let target = self.target.name.clone();
        let mut backoff = None;
        loop {
            match backoff {
                Some(delay) => sleep(delay).await,
                None => {
                    sleep(MIN_POLL_INTERVAL).await;
                    let _ = timeout(POLL_INTERVAL, events_available.changed()).await;
                }
            }
            match self.deliver_batches_until_stalled().await {
                Ok(PassOutcome::CaughtUp) => {
                    if backoff.take().is_some() {
                        tracing::info!(%group, target, "event delivery has resumed");
                    }
                }
                Ok(PassOutcome::Waiting) => {}
                Ok(PassOutcome::TargetFailed { failure, has_progressed }) => {
                    if backoff.is_none() {
                        tracing::warn!(%group, target, error = %failure, "failed to deliver events; they stay queued and will be retried");
                    }
                    backoff = Some(retry_delay(backoff, &failure, has_progressed));
                }
                Err(error) => {
                    tracing::debug!(%group, target, %error, "event delivery is waiting for an unavailable group");
                }
            }
        }
    }

    /// Sends batch after batch, until none makes progress or the target fails.
    async fn deliver_batches_until_stalled(&mut self) -> Result<PassOutcome, ServiceError> {
        if self.lease_denied_at.is_some_and(|since| since.elapsed() < LEASE_RETRY_DELAY) {
            return Ok(PassOutcome::Waiting);
        }
        let mut has_progressed = false;
        loop {
            let limit = self.still_queued.saturating_add(BATCH_LEN).min(MAX_BATCH_LEN);
            let query = queries::Events { target: self.target.name.clone(), limit };
            let (queue, events) = self.client.read(self.group, query).await?;
            if events.is_empty() {
                return Ok(PassOutcome::CaughtUp);
            }
            if self.leased_at.is_none_or(|since| since.elapsed() >= LEASE_RENEW_AFTER) {
                if !self.submit_and_claim_lease(self.remove_before_command(queue.first)).await? {
                    return Ok(PassOutcome::Waiting);
                }
                // Read again: the previous lease holder may have removed some events in the meantime.
                continue;
            }
            let ids: Vec<EventId> = events.iter().map(BucketEvent::id).collect();
            let outcome = self.send_batch(events).await;
            if let Some(removal) = self.plan_removal(queue.first, &ids)
                && !self.submit_and_claim_lease(removal).await?
            {
                return Ok(PassOutcome::Waiting);
            }
            match outcome {
                PassOutcome::CaughtUp => has_progressed = true,
                // Failed events may fill the batch, with new ones behind them.
                PassOutcome::Waiting if self.still_queued == limit && limit < MAX_BATCH_LEN => {}
                PassOutcome::Waiting => {
                    return Ok(if has_progressed { PassOutcome::CaughtUp } else { PassOutcome::Waiting });
                }
                PassOutcome::TargetFailed { failure, has_progressed: in_round } => {
                    return Ok(PassOutcome::TargetFailed { failure, has_progressed: has_progressed || in_round });
                }
            }
        }
    }

    /// Returns the command that removes the finished events among `batch`, whose first event has the number `first_number`.
    /// Counts the others in `still_queued`.
    fn plan_removal(&mut self, first_number: u64, batch: &[EventId]) -> Option<Command> {
        let finished = &self.progress.finished;
        let (removed, command) = if self.client.level() >= ClusterLevel::V7 {
            let ids_with = |disposition| batch.iter().filter(move |id| finished.get(id) == Some(&disposition)).copied();
            let removal = RemoveEvents {
                target: self.target.name.clone(),
                server: self.holder_id,
                delivered: ids_with(EventDisposition::Delivered).collect(),
                refused: ids_with(EventDisposition::Refused).collect(),
            };
            (removal.delivered.len() + removal.refused.len(), Command::RemoveEvents(Box::new(removal)))
        } else {
            // Older releases remove events only from the front of the queue.
            let removed = batch.iter().take_while(|id| finished.contains_key(id)).count();
            (removed, self.remove_before_command(first_number + removed as u64))
        };
        let is_costly = matches!(command, Command::RemoveEvents(_)) && batch.len() > 2 * removed;
        // Every command renews the lease, so this is also the time of the previous removal.
        let is_early = self.leased_at.is_some_and(|since| since.elapsed() < COSTLY_REMOVAL_INTERVAL);
        let removed = if is_costly && is_early { 0 } else { removed };
        self.still_queued = u32::try_from(batch.len() - removed).unwrap_or(MAX_BATCH_LEN);
        (removed > 0).then_some(command)
    }

    fn remove_before_command(&self, number: u64) -> Command {
        Command::ServeEvents { target: self.target.name.clone(), server: self.holder_id, delivered: number }
    }

    /// Submits a command that takes or renews the delivery lease. Returns whether the lease was granted.
    async fn submit_and_claim_lease(&mut self, command: Command) -> Result<bool, ServiceError> {
        let now = Instant::now();
        let is_granted = self.client.submit(self.group, command).await?.is_ok();
        self.leased_at = is_granted.then_some(now);
        self.lease_denied_at = (!is_granted).then_some(now);
        Ok(is_granted)
    }

    /// Sends one batch, in order within each object key, and records the results in `progress`.
    async fn send_batch(&mut self, batch: Vec<BucketEvent>) -> PassOutcome {
        let started = Instant::now();
        let keys = self.prune_and_select_due_keys(batch, started);
        let shared_round = Mutex::new(DeliveryRound::new(started, &mut self.progress));
        let round = &shared_round;
        let target = &*self.target;
        let client = &self.client;
        let group = self.group;
        let send_in_order = |(key, events): (EventObjectKey, Vec<BucketEvent>)| async move {
            for event in events {
                if round.lock().should_end() {
                    return;
                }
                let event = Box::pin(EventNotification::with_fetched_object_metadata(client, group, event)).await;
                // Other groups share the permits. Getting none within the lease does not count as a failure.
                let permit = timeout_at(started + SEND_WINDOW, target.acquire_permit()).await;
                if permit.is_err() || started.elapsed() >= SEND_WINDOW || round.lock().should_end() {
                    return;
                }
                let disposition = match target.send(&event).await {
                    Ok(()) => EventDisposition::Delivered,
                    Err(failure) if failure.kind == CallFailureKind::Refused => {
                        target.refusal_counter().increment(1);
                        tracing::error!(target = target.name, bucket = key.bucket, key = key.key, error = %failure, "dropped an event that the target rejects");
                        EventDisposition::Refused
                    }
                    Err(failure) => {
                        target.failure_counter().increment(1);
                        return round.lock().fail_event(key, failure);
                    }
                };
                round.lock().finish_event(&key, event.id(), disposition);
            }
        };
        stream::iter(keys).for_each_concurrent(CONCURRENT_KEYS, send_in_order).await;

        let round = shared_round.into_inner();
        round.progress.was_down = round.is_target_down() && round.throttling_failure().is_none();
        if let Some(failure) = round.target_failure() {
            return PassOutcome::TargetFailed { failure: failure.clone(), has_progressed: round.has_progressed };
        }
        for FailedEvent { key: EventObjectKey { bucket, key }, failure, .. } in
            round.failed.iter().filter(|event| event.is_first_failure)
        {
            tracing::warn!(%group, target = target.name, bucket, key, error = %failure, "failed to deliver an event; it will be retried");
        }
        if round.has_progressed { PassOutcome::CaughtUp } else { PassOutcome::Waiting }
    }

    /// Groups a batch's unfinished events by object key, and returns the keys that are due, in the order of sending.
    fn prune_and_select_due_keys(
        &mut self,
        batch: Vec<BucketEvent>,
        now: Instant,
    ) -> Vec<(EventObjectKey, Vec<BucketEvent>)> {
        let DeliveryProgress { finished, failures, was_down } = &mut self.progress;
        let queued: HashSet<EventId> = batch.iter().map(BucketEvent::id).collect();
        finished.retain(|id, _| queued.contains(id));
        let mut by_key: HashMap<EventObjectKey, (usize, Vec<BucketEvent>)> = HashMap::new();
        for (position, event) in batch.into_iter().enumerate() {
            // A skipped event counts as delivered, but is no evidence that the target is up.
            if self.target.should_skip(&event) {
                finished.insert(event.id(), EventDisposition::Delivered);
            } else if !finished.contains_key(&event.id()) {
                let key = EventObjectKey { bucket: event.bucket.clone(), key: event.key.clone() };
                by_key.entry(key).or_insert((position, Vec::new())).1.push(event);
            }
        }
        failures.retain(|key| by_key.contains_key(key));
        let mut due: Vec<_> = by_key.into_iter().filter(|(key, _)| failures.is_retry_due(key, now)).collect();
        // Keys that have failed go last, so that they cannot keep other keys from being tried. A run of similar keys
        // that all fail looks like an outage, so the next round starts from the other end.
        let rank = |position: usize| if *was_down { usize::MAX - position } else { position };
        due.sort_by_key(|(key, (position, _))| (failures.last_failed_round(key), rank(*position)));
        due.into_iter().map(|(key, (_, events))| (key, events)).collect()
    }
}

#[cfg(test)]
#[path = "route_test.rs"]
mod tests;
