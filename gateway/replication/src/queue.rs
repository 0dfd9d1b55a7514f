//! Sends one destination's queue: reads its pages, runs a task for each key in flight, and tracks failures.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::replication::{Backlog, Entry};
use cairn_storage_base::types::VersionId;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::entry;
use crate::failure::Failure;
use crate::key::{KeyResult, send_key};
use crate::lease::MARGIN;
use crate::overtaking::{SETTLE_TIME, Suspect, Watchlist};
use crate::route::Route;
use crate::schedule::{Ending, Schedule};
use crate::upload::Written;

const PAGE_LEN: u32 = 256;

/// A position after every version of a key.
const LAST_VERSION: VersionId = VersionId { log_index: u64::MAX, position: u32::MAX };

/// How often the queue checks whether a delay has ended.
const TICK: Duration = Duration::from_millis(100);

/// How often a queue that has entries but offers none is read again.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the lease is kept after the queue has become empty.
const LINGER: Duration = Duration::from_secs(2);

/// The next pass waits this many times as long as reading the last took, up to `MAX_REST`. That bounds the load of
/// skipping a long queue of failed entries.
const REST_FACTOR: u32 = 2;
const MAX_REST: Duration = Duration::from_secs(5);

/// Minimum time between two warnings about one queue.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The result of a task that had a key to itself.
enum Finished {
    Sent(String, KeyResult),
    Checked(String, Suspect, Result<(), Failure>),
}

struct Queue {
    route: Arc<Route>,
    schedule: Schedule,
    watchlist: Watchlist,
    tasks: JoinSet<Finished>,
    started: Instant,
    /// The time spent on reading the pages of the current pass, if it has found nothing to send.
    wasted: Duration,
    rest_until: Instant,
    /// When the last page was read, if it was empty.
    empty_at: Option<Instant>,
    warned_at: Option<Instant>,
    /// The cause of the latest permanent failure, which stays the last error after the queue has ended.
    refusal: Option<String>,
}

/// Sends the queue of `route` until it is empty, its destination is no longer in `backlogs`, or the process shuts down.
pub(crate) async fn run(route: Route, mut backlogs: watch::Receiver<Vec<Backlog>>) {
    let now = Instant::now();
    let mut queue = Queue {
        refusal: route.shared.targets().last_error(route.bucket.id, &route.destination),
        route: Arc::new(route),
        schedule: Schedule::new(now),
        watchlist: Watchlist::default(),
        tasks: JoinSet::new(),
        started: now,
        wasted: Duration::ZERO,
        rest_until: now,
        empty_at: None,
        warned_at: None,
    };
    let (mut known, mut active_at) = (None::<Backlog>, now);
    while !queue.route.shared.stop.is_cancelled() {
        let own = |backlog: &&Backlog| backlog.destination == queue.route.destination;
        let Some(backlog) = backlogs.borrow_and_update().iter().find(own).cloned() else { return };
        if backlog.entries > 0 || !queue.tasks.is_empty() || !queue.watchlist.is_empty() {
            active_at = Instant::now();
        } else if active_at.elapsed() >= LINGER {
            return;
        }
        // A scan, and the end of a pause, release entries without changing their number.
        let may_be_resumed = queue.empty_at.take_if(|at| at.elapsed() >= PAUSE_POLL_INTERVAL).is_some();
        if backlog.scanning || may_be_resumed && backlog.entries > 0 || known.as_ref() != Some(&backlog) {
            queue.schedule.touch();
        }
        known = Some(backlog);
        let mut joined = None;
        if !queue.start_work().await {
            tokio::select! {
                Some(finished) = queue.tasks.join_next() => joined = Some(finished),
                Ok(()) = backlogs.changed() => {}
                () = sleep(TICK) => {}
            }
        }
        while let Some(finished) = joined.take().or_else(|| queue.tasks.try_join_next()) {
            // After a panic it is unknown which key is free again. The session starts a new queue.
            let Ok(finished) = finished else { return };
            queue.finish(finished);
        }
    }
    while queue.tasks.join_next().await.is_some() {}
}

impl Queue {
    /// Starts as many tasks as the schedule allows, and reads a page if it needs one. Returns whether more can be done
    /// at once.
    async fn start_work(&mut self) -> bool {
        let now = Instant::now();
        while self.schedule.has_lane(now)
            && let Some((key, suspect)) = self.watchlist.take_due(now, |key| self.schedule.is_busy(key))
        {
            self.schedule.occupy(&key);
            let route = self.route.clone();
            self.tasks.spawn(async move {
                let result = Box::pin(check_order(&route, &key, &suspect)).await;
                Finished::Checked(key, suspect, result)
            });
        }
        if self.watchlist.is_full() {
            return false;
        }
        while let Some(entries) = self.schedule.start(now) {
            let (route, key) = (self.route.clone(), entries.first().map(|entry| entry.id.key.clone()));
            self.tasks.spawn(async move { Finished::Sent(key.unwrap_or_default(), send_key(&route, entries).await) });
            self.wasted = Duration::ZERO;
        }
        if now < self.rest_until {
            return false;
        }
        let Some(after) = self.schedule.next_page(now) else { return false };
        let Some((entries, more)) = self.read_page(after).await else {
            self.schedule.touch();
            self.rest_until = Instant::now() + TICK;
            return false;
        };
        self.empty_at = entries.is_empty().then_some(now);
        self.schedule.add_page(&entries, more, Instant::now());
        self.wasted += now.elapsed();
        if self.schedule.is_between_passes() {
            let rest = MAX_REST.min(REST_FACTOR * std::mem::take(&mut self.wasted));
            // A rest shorter than a tick would last a whole tick.
            self.rest_until = if rest >= TICK { Instant::now() + rest } else { now };
            return self.schedule.has_ready();
        }
        true
    }

    async fn read_page(&self, after: Option<String>) -> Option<(Vec<Entry>, bool)> {
        let route = &self.route;
        let query = queries::Entries {
            bucket: route.bucket.id,
            destination: route.destination.clone(),
            after: after.map(|key| (key, LAST_VERSION)),
            limit: PAGE_LEN,
        };
        route.shared.client.read(route.group, query).await.ok().map(|page| (page.entries, page.more))
    }

    fn finish(&mut self, finished: Finished) {
        let now = Instant::now();
        match finished {
            Finished::Sent(key, KeyResult { written, refused, failed }) => {
                for (index, (entry, written)) in written.into_iter().enumerate().filter(|(_, (_, own))| !own.is_cairn) {
                    let is_repeat = entry.failed || index == 0 && self.was_open_to_predecessor(&entry);
                    self.watchlist.record(entry, written.etag, is_repeat, now);
                }
                let ending = match &failed {
                    None => Ending::Sent,
                    Some((entry, failure)) if failure.suggests_outage() => Ending::Outage { is_first: !entry.failed },
                    Some(_) => Ending::Refused,
                };
                self.schedule.end(&key, ending, now);
                for failure in refused.into_iter().chain(failed.map(|(_, failure)| failure)) {
                    self.record_failure(&key, &failure);
                }
            }
            Finished::Checked(key, suspect, result) => {
                self.schedule.release(&key);
                let Err(failure) = result else { return };
                self.record_failure(&key, &failure);
                if failure.suggests_outage() {
                    self.watchlist.watch(key, suspect, now);
                }
            }
        }
    }

    /// Whether the previous lease holder may have a request for `entry` under way. It stopped sending at least
    /// [`MARGIN`] before this process got the lease; half of that is left for differences between clocks.
    fn was_open_to_predecessor(&self, entry: &Entry) -> bool {
        let age = Duration::from_millis(self.route.leased_ms.saturating_sub(entry.queued_ms));
        age >= MARGIN / 2 && self.started.elapsed() < SETTLE_TIME
    }

    fn record_failure(&mut self, key: &str, error: &Failure) {
        if matches!(error, Failure::LeaseLost | Failure::Postponed) {
            return;
        }
        let is_permanent = error.is_permanent();
        if is_permanent {
            self.refusal = Some(error.to_string());
        }
        self.set_last_error(Some(error.to_string()));
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let (bucket, target) = (&self.route.bucket.name, &self.route.destination.target);
            tracing::warn!(bucket, target, key, is_permanent, %error, "failed to replicate an object");
        }
    }

    fn set_last_error(&self, error: Option<String>) {
        self.route.shared.targets().set_last_error(self.route.bucket.id, &self.route.destination, error);
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.set_last_error(self.refusal.clone());
    }
}

/// Sends a key's latest version again if a delayed request has replaced it at the destination.
async fn check_order(route: &Route, key: &str, suspect: &Suspect) -> Result<(), Failure> {
    let found = route.head(key, None).await?.and_then(|headers| Written::of(&headers).etag);
    let Some(latest) = suspect.repair(&found) else { return Ok(()) };
    entry::send(route, latest).await?;
    let (bucket, target) = (&route.bucket.name, &route.destination.target);
    tracing::warn!(bucket, target, key, "a delayed request overtook a later version at the target; sent that again");
    metrics::counter!("cairn_replication_reordered_total", "target" => target.clone()).increment(1);
    Ok(())
}
