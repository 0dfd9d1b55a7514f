//! Waits until the queues have sent what they held at the start. Later writes do not prolong the wait.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::errln;
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_gateway_admin_types::status::ReplicationQueue;

use super::scope::ReplicationScope;
use super::status::queue_label;

/// The default time without progress after which a wait fails. It covers a lease and the longest retry delay.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The slowest transfer of one object that does not count as stuck, in bytes per second.
const MIN_BYTES_PER_SECOND: u64 = 16 << 10;

/// Waits until all versions that were queued before the call, or by a scan that was running, have left the queues.
///
/// # Errors
/// A queue that holds such versions is paused, or makes no progress for `stall_timeout`.
pub async fn wait_until_sent(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    stall_timeout: Duration,
) -> Result<()> {
    let mut watcher = QueueWatcher::new();
    let mut last_report_at = Instant::now();
    loop {
        let mut lagging_queues = watcher.poll(endpoint, scope).await?;
        lagging_queues.retain(|(_, has_caught_up)| !has_caught_up);
        if lagging_queues.is_empty() {
            return Ok(());
        }
        for (queue, _) in &lagging_queues {
            let name = queue_label(queue);
            let entries = queue.entries;
            ensure!(!queue.paused, "replication of {name} is paused with {entries} queued; enable its rule");
            let transfer_secs =
                if has_retryable_failures(queue) { 0 } else { queue.bytes / entries.max(1) / MIN_BYTES_PER_SECOND };
            let stall_duration =
                watcher.queues.get(&name).map_or(Duration::ZERO, |progress| progress.last_progress_at.elapsed());
            if stall_duration > stall_timeout.saturating_add(Duration::from_secs(transfer_secs)) {
                let remedy = queue.action.as_deref().filter(|_| queue.held);
                let cause = escape_for_terminal(
                    remedy.or(queue.last_error.as_deref()).unwrap_or("see the sending gateway's log"),
                );
                bail!("replication of {name} is stuck with {entries} queued, which will be retried: {cause}");
            }
        }
        if !endpoint.json && last_report_at.elapsed() >= PROGRESS_INTERVAL {
            last_report_at = Instant::now();
            let sum =
                |field: fn(&ReplicationQueue) -> u64| lagging_queues.iter().map(|(queue, _)| field(queue)).sum::<u64>();
            errln!("Sending: {} queued ({})", sum(|queue| queue.entries), ByteSize(sum(|queue| queue.bytes)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits at most `timeout` for the queues that are being sent. Returns each queue, and whether it has caught up.
pub(super) async fn wait_until_settled_or_timeout(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    timeout: Duration,
) -> Result<Vec<(ReplicationQueue, bool)>> {
    let mut watcher = QueueWatcher::new();
    loop {
        let queues = watcher.poll(endpoint, scope).await?;
        let is_settled = queues.iter().all(|(queue, has_caught_up)| {
            *has_caught_up || queue.paused || queue.held || has_retryable_failures(queue)
        });
        if is_settled || watcher.started_at.elapsed() >= timeout {
            return Ok(queues);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn has_retryable_failures(queue: &ReplicationQueue) -> bool {
    queue.failed > queue.refused
}

struct QueueWatcher {
    started_at: Instant,
    queues: HashMap<String, QueueProgress>,
}

struct QueueProgress {
    /// Entries that were queued before this time are waited for.
    cutoff: Instant,
    last_progress_at: Instant,
    /// The fewest entries since `last_progress_at`, and the lag at that time.
    entries: u64,
    lag: Duration,
    was_scanning: bool,
}

impl QueueWatcher {
    fn new() -> Self {
        Self { started_at: Instant::now(), queues: HashMap::new() }
    }

    /// Returns each queue, and whether it has caught up.
    async fn poll(
        &mut self,
        endpoint: &AdminEndpoint,
        scope: &ReplicationScope,
    ) -> Result<Vec<(ReplicationQueue, bool)>> {
        let requested_at = Instant::now();
        let queues = scope.fetch_state(endpoint).await?.buckets;
        let now = Instant::now();
        let update = |queue: ReplicationQueue| {
            let lag = Duration::from_millis(queue.lag_ms);
            let first =
                QueueProgress { cutoff: now, last_progress_at: now, entries: queue.entries, lag, was_scanning: false };
            let progress = self.queues.entry(queue_label(&queue)).or_insert(first);
            let has_scanned = std::mem::replace(&mut progress.was_scanning, queue.scanning) || queue.scanning;
            if has_scanned {
                progress.cutoff = now;
            }
            // While the oldest entry stays, the lag grows with the clock.
            let has_oldest_left =
                lag + Duration::from_secs(2) < progress.lag + (requested_at - progress.last_progress_at);
            if queue.entries < progress.entries || has_oldest_left || has_scanned && !has_retryable_failures(&queue) {
                (progress.last_progress_at, progress.entries, progress.lag) = (now, queue.entries, lag);
            }
            let has_caught_up = !queue.scanning && (queue.entries == 0 || lag < requested_at - progress.cutoff);
            (queue, has_caught_up)
        };
        Ok(queues.into_iter().map(update).collect())
    }
}
