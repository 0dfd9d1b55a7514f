//! Delivers the events of one Raft group to one target.
//!
//! A key's events can arrive out of order if a target processes an attempt that has timed out, or if the delivery lease
//! ends early because the group's new leader has a clock that is ahead.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::record::Event;
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{GroupId, UnixMillis, VersionId};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Target;
use super::failures::{BACKOFF, Failures, Key};
use super::notice::Notification;

/// How often to poll for events that were queued through another gateway.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time between polls of the event queue, so that a burst of events is delivered as one batch.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Each delivery round reads `BATCH_LEN` new events, in addition to those that earlier rounds left in the queue.
/// `MAX_BATCH` caps the total, because the Raft group removes no more events than that at once.
pub const BATCH_LEN: u32 = 200;
const MAX_BATCH: u32 = 1000;

/// Number of object keys whose events are sent concurrently.
const CONCURRENT_KEYS: usize = 16;

/// If the events of this many object keys fail in a round and none succeeds, the target is considered down.
const DOWN_THRESHOLD: usize = 3;

/// The Raft group grants one gateway an exclusive delivery lease for 30 seconds. Batches are read without renewing the
/// lease during the first third (`LEASE_RENEW_AFTER`) and sent within another third (`SEND_WINDOW`). The last third
/// leaves time for the final event to be acknowledged.
const LEASE_RENEW_AFTER: Duration = Duration::from_secs(10);
const SEND_WINDOW: Duration = Duration::from_secs(10);

/// How long to wait before requesting the delivery lease again when another gateway holds it.
const LEASE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why events could not be delivered.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error("the group is unavailable: {0}")]
    Group(#[from] ServiceError),
    #[error("{0}")]
    Target(#[from] io::Error),
}

/// An event's position in the Raft log, and its time. They distinguish it from a different event that gets the same
/// queue number after a cluster recovery.
type Mark = (VersionId, UnixMillis);

fn mark(event: &Event) -> Mark {
    (event.place, event.at_ms)
}

/// The outcome of one delivery round.
#[derive(Default)]
struct Sent {
    failures: Failures,
    delivered: BTreeMap<u64, Mark>,
    failed: Vec<(Key, u64, Mark, io::Error)>,
    is_taken: bool,
    /// Whether the round ended without trying an event whose object key has not failed before.
    is_left: bool,
}

impl Sent {
    /// Returns whether to stop this round, because the events of several object keys have failed and none was
    /// delivered.
    fn should_end_round(&self) -> bool {
        !self.is_taken && self.failed.len() >= DOWN_THRESHOLD
    }

    /// Returns whether the target appears to be down. Object keys that failed in earlier rounds are no evidence of
    /// that.
    fn is_down(&self) -> bool {
        !self.is_taken
            && self.failed.iter().filter(|(key, ..)| self.failures.last(key).is_none()).count() >= DOWN_THRESHOLD
    }
}

pub(crate) struct Route {
    client: Client,
    group: GroupId,
    target: Arc<Target>,
    /// A random id that identifies this process to the Raft group as the holder of the delivery lease.
    server: u64,
    /// When this process last acquired or renewed the delivery lease.
    leased_at: Option<Instant>,
    /// When the group last reported that another gateway holds the lease.
    denied_at: Option<Instant>,
    /// Events that were delivered but stay queued, because an earlier event is undelivered. `held` counts the events
    /// that were read from the first undelivered one onward.
    delivered: BTreeMap<u64, Mark>,
    held: u32,
    failures: Failures,
}

impl Route {
    pub(super) fn new(client: Client, group: GroupId, target: Arc<Target>, server: u64) -> Self {
        let (delivered, failures) = (BTreeMap::new(), Failures::default());
        Self { client, group, target, server, leased_at: None, denied_at: None, delivered, held: 0, failures }
    }

    /// Runs the delivery loop. Never returns.
    pub(super) async fn follow(mut self, mut woken: watch::Receiver<()>) {
        let mut pause = POLL_INTERVAL;
        loop {
            let is_healthy = pause == POLL_INTERVAL;
            if is_healthy {
                sleep(MIN_POLL_INTERVAL).await;
                let _ = timeout(POLL_INTERVAL, woken.changed()).await;
            } else {
                sleep(pause).await;
            }
            let (group, target) = (self.group, self.target.name.clone());
            pause = match self.deliver_all().await {
                Ok(true) if is_healthy => POLL_INTERVAL,
                Ok(true) => {
                    tracing::info!(%group, target, "event delivery has resumed");
                    POLL_INTERVAL
                }
                Ok(false) => pause,
                Err(DeliveryError::Group(error)) => {
                    tracing::debug!(%group, target, %error, "event delivery is waiting for an unavailable group");
                    pause
                }
                Err(DeliveryError::Target(error)) => {
                    if is_healthy {
                        tracing::warn!(%group, target, %error, "failed to deliver events; they stay queued and will be retried");
                    }
                    BACKOFF.after(pause)
                }
            };
        }
    }

    /// Delivers all queued events. Returns false if another gateway holds the delivery lease, or if no event could be
    /// delivered or dropped because all have failed recently.
    async fn deliver_all(&mut self) -> Result<bool, DeliveryError> {
        if self.denied_at.is_some_and(|since| since.elapsed() < LEASE_RETRY_DELAY) {
            return Ok(false);
        }
        let mut is_any_done = false;
        loop {
            let limit = self.held.saturating_add(BATCH_LEN).min(MAX_BATCH);
            let query = queries::Events { target: self.target.name.clone(), limit };
            let (queue, events) = self.client.read(self.group, query).await?;
            if events.is_empty() {
                return Ok(true);
            }
            if self.leased_at.is_none_or(|since| since.elapsed() >= LEASE_RENEW_AFTER) {
                if !self.serve(queue.first).await? {
                    return Ok(false);
                }
                // Read again: the previous lease holder may have removed some events in the meantime.
                continue;
            }
            let (first, sent) = self.send(queue.first, events).await;
            if first > queue.first && !self.serve(first).await? {
                return Ok(false);
            }
            if !sent? {
                return Ok(is_any_done);
            }
            is_any_done = true;
        }
    }

    /// Removes the events before number `delivered` from the queue, and takes or renews the delivery lease. Returns
    /// whether the lease was granted.
    async fn serve(&mut self, delivered: u64) -> Result<bool, ServiceError> {
        let now = Instant::now();
        let target = self.target.name.clone();
        let command = Command::ServeEvents { target, server: self.server, delivered };
        let is_ours = self.client.submit(self.group, command).await?.is_ok();
        self.leased_at = is_ours.then_some(now);
        self.denied_at = (!is_ours).then_some(now);
        Ok(is_ours)
    }

    /// Sends events, in order within each object key. Returns the number of the first undelivered event, and whether
    /// any event was delivered or dropped (or an error, if the target is down).
    async fn send(&mut self, mut first: u64, events: Vec<Event>) -> (u64, io::Result<bool>) {
        let (begun, end) = (Instant::now(), first + events.len() as u64);
        let mut sent = Sent { failures: std::mem::take(&mut self.failures), ..Sent::default() };
        let mut keys: HashMap<Key, Vec<(u64, Event)>> = HashMap::new();
        for (number, event) in (first..).zip(events) {
            // A skipped event counts as delivered, but is no evidence that the target is up.
            if self.target.skips(&event) || self.delivered.get(&number) == Some(&mark(&event)) {
                sent.delivered.insert(number, mark(&event));
            } else {
                keys.entry((event.bucket.clone(), event.key.clone())).or_default().push((number, event));
            }
        }
        sent.failures.keep(|key| keys.contains_key(key));
        let mut keys: Vec<_> = keys.into_iter().filter(|(key, _)| sent.failures.is_due(key, begun)).collect();
        // Keys that have failed go last, so that they cannot keep other keys from being tried.
        keys.sort_by_key(|(key, of_key)| (sent.failures.last(key), of_key.first().map(|(number, _)| *number)));

        let sent = Mutex::new(sent);
        let (sent_by_all, target) = (&sent, &*self.target);
        let (client, group) = (&self.client, self.group);
        let send = |(key, of_key): (Key, Vec<(u64, Event)>)| async move {
            for (number, event) in of_key {
                let event = Box::pin(Notification::for_target(client, group, event)).await;
                // Other groups share the permits. Getting none within the lease does not count as a failure.
                let turn = timeout_at(begun + SEND_WINDOW, target.turn()).await;
                if turn.is_err() || begun.elapsed() >= SEND_WINDOW || sent_by_all.lock().should_end_round() {
                    let mut sent = sent_by_all.lock();
                    let is_new = sent.failures.last(&key).is_none();
                    sent.is_left |= is_new;
                    return;
                }
                let answer = target.send(&event).await;
                let mut sent = sent_by_all.lock();
                if let Err(error) = answer {
                    sent.failed.push((key, number, mark(&event), error));
                    return;
                }
                sent.is_taken = true;
                sent.failures.take(&key, Instant::now());
                sent.delivered.insert(number, mark(&event));
            }
        };
        stream::iter(keys).for_each_concurrent(CONCURRENT_KEYS, send).await;

        let mut sent = sent.into_inner();
        let is_full = end - first >= u64::from(MAX_BATCH);
        let done = self.handle_failures(&mut sent, begun, is_full);
        while sent.delivered.remove(&first).is_some() {
            first += 1;
        }
        (self.failures, self.delivered) = (sent.failures, sent.delivered);
        self.held = u32::try_from(end - first).unwrap_or(MAX_BATCH);
        (first, done)
    }

    /// Records a round's failures, and drops events that keep failing while others succeed. Returns whether any event
    /// was delivered or dropped, or the target's error if it is down.
    fn handle_failures(&self, sent: &mut Sent, begun: Instant, is_full: bool) -> io::Result<bool> {
        let (group, target, is_down) = (self.group, &*self.target, sent.is_down());
        // With a full batch, no later event can be read until one of these is resolved.
        let is_blocking = is_full && !sent.is_left;
        // If a new key fails and nothing succeeds, the target may be down, so earlier successes no longer count.
        let is_new = |failed: &(Key, u64, Mark, io::Error)| sent.failures.last(&failed.0).is_none();
        if !sent.is_taken && sent.failed.iter().any(is_new) {
            sent.failures.record_outage(begun);
        }
        let (mut is_any_done, mut trouble) = (sent.is_taken, None);
        for (of, number, mark, error) in std::mem::take(&mut sent.failed) {
            metrics::counter!("cairn_events_failures_total", "target" => target.name.clone()).increment(1);
            let (bucket, key) = (of.0.as_str(), of.1.as_str());
            if !is_down && sent.failures.last(&of).is_none() {
                let target = target.name.as_str();
                tracing::warn!(%group, target, bucket, key, %error, "failed to deliver an event; it will be retried");
            }
            if sent.failures.fail(&of, begun, is_blocking) {
                target.give_up(bucket, key, &error.to_string());
                sent.delivered.insert(number, mark);
                is_any_done = true;
            }
            trouble = Some(error);
        }
        match trouble {
            Some(error) if is_down && !is_any_done => Err(error),
            _ => Ok(is_any_done),
        }
    }
}

#[cfg(test)]
#[path = "route_test.rs"]
mod tests;
