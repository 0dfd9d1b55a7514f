//! Watches the backlogs of each metadata group, and starts the sessions and scans that they need.
//!
//! A write through this gateway wakes the watcher at once. A write through another gateway wakes that one, which gets
//! the lease unless this process still holds it. So only a process that holds a lease polls often, and an idle cluster
//! gets one query per group every ten seconds, and no command.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::meta::replication::Backlog;
use cairn_storage_api::meta::{commands, queries};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{BucketId, GroupId, Level};
use tokio::sync::watch;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep};

use crate::gauges::Gauges;
use crate::lease::{LEASE, MARGIN};
use crate::route::Shared;
use crate::session::{self, SessionEnd};

/// Time between polls: after a wake-up at least, while this process may hold a lease, while another process has work,
/// when idle, and when idle in a process without targets.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(25);
const HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(250);
const STANDBY_POLL_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
const UNUSED_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long to wait before requesting a lease again after it was refused.
const LEASE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// How many versions one `Scan` command examines.
const SCAN_LIMIT: u32 = 500;

/// Runs a watcher for every metadata group, including groups that are added later, until shutdown.
pub(crate) async fn follow_all(shared: Arc<Shared>) {
    let mut watchers = JoinSet::new();
    let mut groups = HashSet::new();
    while !shared.stop.is_cancelled() {
        for group in shared.client.map().metadata_groups() {
            if groups.insert(group) {
                watchers
                    .spawn(tasks::REPLICATION.run(shared.clone(), move |shared| Watcher::new(shared, group).follow()));
            }
        }
        let interval = if groups.is_empty() { HOLDER_POLL_INTERVAL } else { UNUSED_POLL_INTERVAL };
        shared.stop.run_until_cancelled(sleep(interval)).await;
    }
    while watchers.join_next().await.is_some() {}
}

struct Watcher {
    shared: Arc<Shared>,
    group: GroupId,
    gauges: Gauges,
    tasks: JoinSet<SessionEnd>,
    /// The task of each bucket that is being sent, and the channel that passes it the bucket's backlogs.
    sessions: HashMap<BucketId, (Id, watch::Sender<Vec<Backlog>>)>,
    /// When to request each refused lease again.
    refused: HashMap<BucketId, Instant>,
    /// Until when a lease may still be reserved for this process, so that other processes cannot send new entries.
    reserved_until: Instant,
}

impl Watcher {
    fn new(shared: Arc<Shared>, group: GroupId) -> Self {
        Self {
            gauges: Gauges::new(group, shared.targets()),
            shared,
            group,
            tasks: JoinSet::new(),
            sessions: HashMap::new(),
            refused: HashMap::new(),
            reserved_until: Instant::now(),
        }
    }

    async fn follow(mut self) {
        let (woken, stop) = (self.shared.targets().signal(self.group), self.shared.stop.clone());
        let idle = if self.shared.links.is_empty() { UNUSED_POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
        let backoff = Backoff::new(HOLDER_POLL_INTERVAL, idle);
        let mut retry_delay = backoff.first;
        while let Some(polled) = stop.run_until_cancelled(self.poll(idle)).await {
            retry_delay = if polled.is_some() { backoff.first } else { backoff.after(retry_delay) };
            let interval = polled.unwrap_or(retry_delay);
            sleep(MIN_POLL_INTERVAL).await;
            tokio::select! {
                Some(ended) = self.tasks.join_next_with_id() => self.end_session(ended),
                () = woken.notified() => {}
                () = sleep(interval.saturating_sub(MIN_POLL_INTERVAL)) => {}
                () = stop.cancelled() => {}
            }
            while let Some(ended) = self.tasks.try_join_next_with_id() {
                self.end_session(ended);
            }
        }
        while self.tasks.join_next().await.is_some() {}
    }

    /// Reads the backlogs and acts on them. Returns the time until the next poll, or `None` if the group is unavailable
    /// or the cluster's level is too low.
    async fn poll(&mut self, idle: Duration) -> Option<Duration> {
        if self.shared.client.level() < Level::V4 {
            return None;
        }
        let backlogs = self.shared.client.read(self.group, queries::Backlogs {}).await.ok()?;
        self.gauges.set(&backlogs);
        let scanning: HashSet<_> = backlogs.iter().filter(|own| own.scanning).map(|own| own.bucket).collect();
        let has_work = self.update_sessions(backlogs);
        let mut has_scanned = false;
        for bucket in &scanning {
            let command = commands::Scan { bucket: *bucket, limit: SCAN_LIMIT };
            has_scanned |= matches!(self.shared.client.submit(self.group, command).await, Ok(Ok(_)));
        }
        Some(if has_scanned {
            MIN_POLL_INTERVAL
        } else if !self.sessions.is_empty() || Instant::now() < self.reserved_until {
            HOLDER_POLL_INTERVAL
        } else if has_work || !scanning.is_empty() {
            STANDBY_POLL_INTERVAL
        } else {
            idle
        })
    }

    /// Passes each session its backlogs, and starts the missing sessions. Returns whether there are entries that this
    /// process may send.
    fn update_sessions(&mut self, backlogs: Vec<Backlog>) -> bool {
        let mut buckets: HashMap<BucketId, Vec<Backlog>> = HashMap::new();
        for backlog in backlogs {
            if self.shared.link(&backlog.destination.target, &backlog.bucket_name).is_some() {
                buckets.entry(backlog.bucket).or_default().push(backlog);
            }
        }
        for (bucket, (_, channel)) in &self.sessions {
            channel.send_replace(buckets.remove(bucket).unwrap_or_default());
        }
        buckets.retain(|_, backlogs| backlogs.iter().any(|backlog| backlog.entries > 0));
        let (has_work, now) = (!buckets.is_empty(), Instant::now());
        self.refused.retain(|_, retry_at| *retry_at > now);
        for (bucket, backlogs) in buckets.into_iter().filter(|(bucket, _)| !self.refused.contains_key(bucket)) {
            let (channel, backlogs) = watch::channel(backlogs);
            let task = self.tasks.spawn(session::run(self.shared.clone(), (self.group, bucket), backlogs));
            self.sessions.insert(bucket, (task.id(), channel));
        }
        has_work
    }

    fn end_session(&mut self, ended: Result<(Id, SessionEnd), JoinError>) {
        let (id, end) = ended.unwrap_or_else(|panicked| (panicked.id(), SessionEnd::NotLeased));
        let Some(bucket) = self.sessions.iter().find(|(_, (own, _))| *own == id).map(|(bucket, _)| *bucket) else {
            return;
        };
        self.sessions.remove(&bucket);
        match end {
            SessionEnd::Leased => self.reserved_until = Instant::now() + LEASE + MARGIN,
            SessionEnd::NotLeased => drop(self.refused.insert(bucket, Instant::now() + LEASE_RETRY_DELAY)),
        }
    }
}
