//! Watches the backlogs of each metadata group, and starts the sessions and scans that they need.
//!
//! A write through this gateway wakes the watcher at once. A write through another gateway wakes that one, which gets
//! the lease unless this process still holds it. So only a process that holds a lease polls often, and an idle cluster
//! gets one query per group every ten seconds, and no command.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::meta::replication::ReplicationBacklog;
use cairn_storage_api::meta::{commands, queries};
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{BucketId, ClusterLevel, GroupId};
use tokio::sync::watch;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep};

use crate::gauges::BacklogGauges;
use crate::lease::{LEASE_DURATION, LEASE_MARGIN};
use crate::route::SenderContext;
use crate::session::{self, SessionEnd};

/// Time between polls: after a wake-up at least, while this process may hold a lease, while another process has work,
/// when idle, and when idle in a process without targets.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(25);
const HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(250);
const STANDBY_POLL_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
const NO_TARGETS_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long to wait before requesting a lease again after it was refused.
const LEASE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// How many versions one `Scan` command examines.
const SCAN_LIMIT: u32 = 500;

/// Runs a watcher for every metadata group, including groups that are added later, until shutdown.
pub(crate) async fn watch_all_groups(context: Arc<SenderContext>) {
    let mut watchers = JoinSet::new();
    let mut groups = HashSet::new();
    while !context.shutdown.is_cancelled() {
        for group in context.client.map().metadata_groups() {
            if groups.insert(group) {
                watchers.spawn(
                    tasks::REPLICATION.run(context.clone(), move |context| GroupWatcher::new(context, group).run()),
                );
            }
        }
        let interval = if groups.is_empty() { HOLDER_POLL_INTERVAL } else { NO_TARGETS_POLL_INTERVAL };
        context.shutdown.run_until_cancelled(sleep(interval)).await;
    }
    while watchers.join_next().await.is_some() {}
}

struct GroupWatcher {
    context: Arc<SenderContext>,
    group: GroupId,
    gauges: BacklogGauges,
    tasks: JoinSet<SessionEnd>,
    /// The task of each bucket that is being sent, and the channel that passes it the bucket's backlogs.
    sessions: HashMap<BucketId, (Id, watch::Sender<Vec<ReplicationBacklog>>)>,
    /// When to request each refused lease again.
    lease_retry_at: HashMap<BucketId, Instant>,
    /// Until when a lease may still be reserved for this process, so that other processes cannot send new entries.
    reserved_until: Instant,
}

impl GroupWatcher {
    fn new(context: Arc<SenderContext>, group: GroupId) -> Self {
        Self {
            gauges: BacklogGauges::new(group, context.targets()),
            context,
            group,
            tasks: JoinSet::new(),
            sessions: HashMap::new(),
            lease_retry_at: HashMap::new(),
            reserved_until: Instant::now(),
        }
    }

    async fn run(mut self) {
        let work_available = self.context.targets().queue_notifier(self.group);
        let shutdown = self.context.shutdown.clone();
        let idle_interval = if self.context.links.is_empty() { NO_TARGETS_POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
        let backoff = Backoff::new(HOLDER_POLL_INTERVAL, idle_interval);
        let mut retry_delay = backoff.first;
        while let Some(next_interval) =
            shutdown.run_until_cancelled(self.poll_and_dispatch_backlogs(idle_interval)).await
        {
            retry_delay = if next_interval.is_some() { backoff.first } else { backoff.next_delay(retry_delay) };
            let interval = next_interval.unwrap_or(retry_delay);
            sleep(MIN_POLL_INTERVAL).await;
            tokio::select! {
                Some(joined) = self.tasks.join_next_with_id() => self.end_session(joined),
                () = work_available.notified() => {}
                () = sleep(interval.saturating_sub(MIN_POLL_INTERVAL)) => {}
                () = shutdown.cancelled() => {}
            }
            while let Some(joined) = self.tasks.try_join_next_with_id() {
                self.end_session(joined);
            }
        }
        while self.tasks.join_next().await.is_some() {}
    }

    /// Reads the backlogs and acts on them. Returns the time until the next poll, or `None` if the group is unavailable
    /// or the cluster's level is too low.
    async fn poll_and_dispatch_backlogs(&mut self, idle_interval: Duration) -> Option<Duration> {
        if self.context.client.level() < ClusterLevel::V4 {
            return None;
        }
        let backlogs = self.context.client.read(self.group, queries::Backlogs {}).await.ok()?;
        self.gauges.export_backlogs(&backlogs);
        let scanning_buckets: HashSet<_> =
            backlogs.iter().filter(|backlog| backlog.scanning).map(|backlog| backlog.bucket).collect();
        let has_work = self.feed_and_start_sessions(backlogs);
        let mut has_scanned = false;
        for bucket in &scanning_buckets {
            let command = commands::Scan { bucket: *bucket, limit: SCAN_LIMIT };
            has_scanned |= matches!(self.context.client.submit(self.group, command).await, Ok(Ok(_)));
        }
        Some(if has_scanned {
            MIN_POLL_INTERVAL
        } else if !self.sessions.is_empty() || Instant::now() < self.reserved_until {
            HOLDER_POLL_INTERVAL
        } else if has_work || !scanning_buckets.is_empty() {
            STANDBY_POLL_INTERVAL
        } else {
            idle_interval
        })
    }

    /// Passes each session its backlogs, and starts the missing sessions. Returns whether there are entries that this
    /// process may send.
    fn feed_and_start_sessions(&mut self, backlogs: Vec<ReplicationBacklog>) -> bool {
        let mut buckets: HashMap<BucketId, Vec<ReplicationBacklog>> = HashMap::new();
        for backlog in backlogs {
            if self.context.allowed_link(&backlog.destination.target, &backlog.bucket_name).is_some() {
                buckets.entry(backlog.bucket).or_default().push(backlog);
            }
        }
        for (bucket, (_, channel)) in &self.sessions {
            channel.send_replace(buckets.remove(bucket).unwrap_or_default());
        }
        buckets.retain(|_, backlogs| backlogs.iter().any(|backlog| backlog.entries > 0));
        let has_work = !buckets.is_empty();
        let now = Instant::now();
        self.lease_retry_at.retain(|_, retry_at| *retry_at > now);
        for (bucket, backlogs) in buckets.into_iter().filter(|(bucket, _)| !self.lease_retry_at.contains_key(bucket)) {
            let (channel, backlogs) = watch::channel(backlogs);
            let task = self.tasks.spawn(session::lease_bucket_and_send_queues(
                self.context.clone(),
                self.group,
                bucket,
                backlogs,
            ));
            self.sessions.insert(bucket, (task.id(), channel));
        }
        has_work
    }

    fn end_session(&mut self, joined: Result<(Id, SessionEnd), JoinError>) {
        let (id, end) = joined.unwrap_or_else(|panicked| (panicked.id(), SessionEnd::NotLeased));
        let Some(bucket) = self.sessions.iter().find(|(_, (task_id, _))| *task_id == id).map(|(bucket, _)| *bucket)
        else {
            return;
        };
        self.sessions.remove(&bucket);
        match end {
            SessionEnd::Leased => self.reserved_until = Instant::now() + LEASE_DURATION + LEASE_MARGIN,
            SessionEnd::NotLeased => drop(self.lease_retry_at.insert(bucket, Instant::now() + LEASE_RETRY_DELAY)),
        }
    }
}
