//! Sends one destination's queue: reads its pages, runs a task for each key in flight, and tracks failures.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::replication::{ReplicationBacklog, ReplicationEntry};
use cairn_storage_base::types::VersionId;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::entry;
use crate::failure::ReplicationFailure;
use crate::key::{KeySendResult, send_key_entries};
use crate::lease::LEASE_MARGIN;
use crate::overtaking::{MAX_REQUEST_DELAY, OvertakingWatchlist, WatchedKey};
use crate::route::ReplicationRoute;
use crate::schedule::{KeySendOutcome, SendSchedule};
use crate::upload::WrittenCopy;

const PAGE_LEN: u32 = 256;

/// A position after every version of a key.
const LAST_VERSION: VersionId = VersionId { log_index: u64::MAX, position: u32::MAX };

/// How often the queue checks whether a delay has ended.
const DELAY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often a queue that has entries but offers none is read again.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the lease is kept after the queue has become empty.
const IDLE_LEASE_TIME: Duration = Duration::from_secs(2);

/// The next pass waits this many times as long as reading the last took, up to `MAX_PASS_DELAY`. That bounds the load of
/// skipping a long queue of failed entries.
const PASS_DELAY_FACTOR: u32 = 2;
const MAX_PASS_DELAY: Duration = Duration::from_secs(5);

/// Minimum time between two warnings about one queue.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The result of a task that had a key to itself.
enum KeyTaskResult {
    Sent(String, KeySendResult),
    OrderChecked(String, WatchedKey, Result<(), ReplicationFailure>),
}

struct QueueSender {
    route: Arc<ReplicationRoute>,
    schedule: SendSchedule,
    watchlist: OvertakingWatchlist,
    tasks: JoinSet<KeyTaskResult>,
    started: Instant,
    /// The time spent on reading the pages of the current pass, if it has found nothing to send.
    idle_read_time: Duration,
    next_read_at: Instant,
    /// When the last page was read, if it was empty.
    empty_at: Option<Instant>,
    warned_at: Option<Instant>,
    /// The cause of the latest permanent failure, which stays the last error after the queue has ended.
    last_refusal: Option<String>,
}

/// Sends the queue of `route` until it is empty, its destination is no longer in `backlogs`, or the process shuts down.
pub(crate) async fn send_queue(route: ReplicationRoute, mut backlogs: watch::Receiver<Vec<ReplicationBacklog>>) {
    let now = Instant::now();
    let mut queue = QueueSender {
        last_refusal: route.context.targets().last_error(route.bucket.id, &route.destination),
        route: Arc::new(route),
        schedule: SendSchedule::new(now),
        watchlist: OvertakingWatchlist::default(),
        tasks: JoinSet::new(),
        started: now,
        idle_read_time: Duration::ZERO,
        next_read_at: now,
        empty_at: None,
        warned_at: None,
    };
    let mut last_backlog = None::<ReplicationBacklog>;
    let mut active_at = now;
    while !queue.route.context.shutdown.is_cancelled() {
        let is_this_queue = |backlog: &&ReplicationBacklog| backlog.destination == queue.route.destination;
        let Some(backlog) = backlogs.borrow_and_update().iter().find(is_this_queue).cloned() else { return };
        if backlog.entries > 0 || !queue.tasks.is_empty() || !queue.watchlist.is_empty() {
            active_at = Instant::now();
        } else if active_at.elapsed() >= IDLE_LEASE_TIME {
            return;
        }
        // A scan, and the end of a pause, release entries without changing their number.
        let may_be_resumed = queue.empty_at.take_if(|at| at.elapsed() >= PAUSE_POLL_INTERVAL).is_some();
        if backlog.scanning || may_be_resumed && backlog.entries > 0 || last_backlog.as_ref() != Some(&backlog) {
            queue.schedule.mark_dirty();
        }
        last_backlog = Some(backlog);
        let mut joined = None;
        if !queue.spawn_sends_and_read_page().await {
            tokio::select! {
                Some(task_result) = queue.tasks.join_next() => joined = Some(task_result),
                Ok(()) = backlogs.changed() => {}
                () = sleep(DELAY_CHECK_INTERVAL) => {}
            }
        }
        while let Some(task_result) = joined.take().or_else(|| queue.tasks.try_join_next()) {
            // After a panic it is unknown which key is free again. The session starts a new queue.
            let Ok(task_result) = task_result else { return };
            queue.handle_task_result(task_result);
        }
    }
    while queue.tasks.join_next().await.is_some() {}
}

impl QueueSender {
    /// Starts as many tasks as the schedule allows, and reads a page if it needs one. Returns whether more can be done
    /// at once.
    async fn spawn_sends_and_read_page(&mut self) -> bool {
        let now = Instant::now();
        while self.schedule.can_start_key(now)
            && let Some((key, watched)) = self.watchlist.take_due(now, |key| self.schedule.is_busy(key))
        {
            self.schedule.reserve_key(&key);
            let route = self.route.clone();
            self.tasks.spawn(async move {
                let result = Box::pin(resend_if_overtaken(&route, &key, &watched)).await;
                KeyTaskResult::OrderChecked(key, watched, result)
            });
        }
        if self.watchlist.is_full() {
            return false;
        }
        while let Some(entries) = self.schedule.start_next_key(now) {
            let route = self.route.clone();
            let key = entries.first().map(|entry| entry.id.key.clone());
            self.tasks.spawn(async move {
                KeyTaskResult::Sent(key.unwrap_or_default(), send_key_entries(&route, entries).await)
            });
            self.idle_read_time = Duration::ZERO;
        }
        if now < self.next_read_at {
            return false;
        }
        let Some(after) = self.schedule.claim_next_page_start(now) else { return false };
        let Some((entries, has_more)) = self.read_page(after).await else {
            self.schedule.mark_dirty();
            self.next_read_at = Instant::now() + DELAY_CHECK_INTERVAL;
            return false;
        };
        self.empty_at = entries.is_empty().then_some(now);
        self.schedule.enqueue_due_keys_of_page(&entries, has_more, Instant::now());
        self.idle_read_time += now.elapsed();
        if self.schedule.is_between_passes() {
            let delay = MAX_PASS_DELAY.min(PASS_DELAY_FACTOR * std::mem::take(&mut self.idle_read_time));
            // A rest shorter than a tick would last a whole tick.
            self.next_read_at = if delay >= DELAY_CHECK_INTERVAL { Instant::now() + delay } else { now };
            return self.schedule.has_ready_keys();
        }
        true
    }

    async fn read_page(&self, after: Option<String>) -> Option<(Vec<ReplicationEntry>, bool)> {
        let route = &self.route;
        let query = queries::Entries {
            bucket: route.bucket.id,
            destination: route.destination.clone(),
            after: after.map(|key| (key, LAST_VERSION)),
            limit: PAGE_LEN,
        };
        route.context.client.read(route.group, query).await.ok().map(|page| (page.entries, page.more))
    }

    fn handle_task_result(&mut self, task_result: KeyTaskResult) {
        let now = Instant::now();
        match task_result {
            KeyTaskResult::Sent(key, KeySendResult { written, refused, failed }) => {
                for (index, (entry, written)) in written.into_iter().enumerate().filter(|(_, (_, copy))| !copy.is_cairn)
                {
                    let is_repeat = entry.failed || index == 0 && self.previous_holder_may_send(&entry);
                    self.watchlist.track_write_if_overtakable(entry, written.etag, is_repeat, now);
                }
                let outcome = match &failed {
                    None => KeySendOutcome::Sent,
                    Some((entry, failure)) if failure.suggests_outage() => {
                        KeySendOutcome::Outage { is_first_failure: !entry.failed }
                    }
                    Some(_) => KeySendOutcome::Refused,
                };
                self.schedule.finish_key(&key, outcome, now);
                for failure in refused.into_iter().chain(failed.map(|(_, failure)| failure)) {
                    self.record_failure(&key, &failure);
                }
            }
            KeyTaskResult::OrderChecked(key, watched, result) => {
                self.schedule.release_key(&key);
                let Err(failure) = result else { return };
                self.record_failure(&key, &failure);
                if failure.suggests_outage() {
                    self.watchlist.watch_key(key, watched, now);
                }
            }
        }
    }

    /// Whether the previous lease holder may have a request for `entry` under way. It stopped sending at least
    /// [`LEASE_MARGIN`] before this process got the lease; half of that is left for differences between clocks.
    fn previous_holder_may_send(&self, entry: &ReplicationEntry) -> bool {
        let age = Duration::from_millis(self.route.leased_ms.saturating_sub(entry.queued_ms));
        age >= LEASE_MARGIN / 2 && self.started.elapsed() < MAX_REQUEST_DELAY
    }

    fn record_failure(&mut self, key: &str, error: &ReplicationFailure) {
        if matches!(error, ReplicationFailure::LeaseLost | ReplicationFailure::Postponed) {
            return;
        }
        let is_permanent = error.is_permanent();
        if is_permanent {
            self.last_refusal = Some(error.to_string());
        }
        self.set_last_error(Some(error.to_string()));
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let bucket = &self.route.bucket.name;
            let target = &self.route.destination.target;
            tracing::warn!(bucket, target, key, is_permanent, %error, "failed to replicate an object");
        }
    }

    fn set_last_error(&self, error: Option<String>) {
        self.route.context.targets().set_last_error(self.route.bucket.id, &self.route.destination, error);
    }
}

impl Drop for QueueSender {
    fn drop(&mut self) {
        self.set_last_error(self.last_refusal.clone());
    }
}

/// Sends a key's latest version again if a delayed request has replaced it at the destination.
async fn resend_if_overtaken(
    route: &ReplicationRoute,
    key: &str,
    watched: &WatchedKey,
) -> Result<(), ReplicationFailure> {
    let current_etag =
        route.head_at_destination(key, None).await?.and_then(|headers| WrittenCopy::from_headers(&headers).etag);
    let Some(latest) = watched.entry_to_resend(&current_etag) else { return Ok(()) };
    entry::send_entry(route, latest).await?;
    let bucket = &route.bucket.name;
    let target = &route.destination.target;
    tracing::warn!(
        bucket,
        target,
        key,
        "a delayed request replaced a newer version at the target; sent the newer one again"
    );
    metrics::counter!("cairn_replication_reordered_total", "target" => target.clone()).increment(1);
    Ok(())
}
