//! Waits until the queues have sent what they held at the start. Later writes do not prolong the wait.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::errln;
use cairn_cli_common::terminal::printable;
use cairn_gateway_admin_types::status::ReplicationQueue;

use super::scope::Scope;
use super::status::name;

/// The default time without progress after which a wait fails. It covers a lease and the longest retry delay.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The slowest transfer of one object that does not count as stuck, in bytes per second.
const MIN_RATE: u64 = 16 << 10;

/// Waits until all versions that were queued before the call, or by a scan that was running, have left the queues.
///
/// # Errors
/// A queue that holds such versions is paused, or makes no progress for `stall_timeout`.
pub async fn wait(endpoint: &Endpoint, scope: &Scope, stall_timeout: Duration) -> Result<()> {
    let (mut watch, mut shown) = (Watch::new(), Instant::now());
    loop {
        let mut behind = watch.poll(endpoint, scope).await?;
        behind.retain(|(_, has_caught_up)| !has_caught_up);
        if behind.is_empty() {
            return Ok(());
        }
        for (queue, _) in &behind {
            let (name, entries) = (name(queue), queue.entries);
            ensure!(!queue.paused, "replication of {name} is paused with {entries} queued; enable its rule");
            let transfer = if is_failing(queue) { 0 } else { queue.bytes / entries.max(1) / MIN_RATE };
            let stalled = watch.queues.get(&name).map_or(Duration::ZERO, |progress| progress.advanced.elapsed());
            if stalled > stall_timeout.saturating_add(Duration::from_secs(transfer)) {
                let remedy = queue.action.as_deref().filter(|_| queue.held);
                let cause =
                    printable(remedy.or(queue.last_error.as_deref()).unwrap_or("see the sending gateway's log"));
                bail!("replication of {name} is stuck with {entries} queued, which will be retried: {cause}");
            }
        }
        if !endpoint.json && shown.elapsed() >= PROGRESS_INTERVAL {
            shown = Instant::now();
            let sum = |field: fn(&ReplicationQueue) -> u64| behind.iter().map(|(queue, _)| field(queue)).sum::<u64>();
            errln!("Sending: {} queued ({})", sum(|queue| queue.entries), ByteSize(sum(|queue| queue.bytes)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits at most `limit` for the queues that are being sent. Returns each queue, and whether it has caught up.
pub(super) async fn settle(
    endpoint: &Endpoint,
    scope: &Scope,
    limit: Duration,
) -> Result<Vec<(ReplicationQueue, bool)>> {
    let mut watch = Watch::new();
    loop {
        let queues = watch.poll(endpoint, scope).await?;
        let is_settled = queues
            .iter()
            .all(|(queue, has_caught_up)| *has_caught_up || queue.paused || queue.held || is_failing(queue));
        if is_settled || watch.started.elapsed() >= limit {
            return Ok(queues);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_failing(queue: &ReplicationQueue) -> bool {
    queue.failed > queue.refused
}

struct Watch {
    started: Instant,
    queues: HashMap<String, Progress>,
}

struct Progress {
    /// Entries that were queued before this time are waited for.
    awaited: Instant,
    advanced: Instant,
    /// The fewest entries since `advanced`, and the lag at that time.
    entries: u64,
    lag: Duration,
    was_scanning: bool,
}

impl Watch {
    fn new() -> Self {
        Self { started: Instant::now(), queues: HashMap::new() }
    }

    /// Returns each queue, and whether it has caught up.
    async fn poll(&mut self, endpoint: &Endpoint, scope: &Scope) -> Result<Vec<(ReplicationQueue, bool)>> {
        let requested = Instant::now();
        let queues = scope.state(endpoint).await?.buckets;
        let now = Instant::now();
        let update = |queue: ReplicationQueue| {
            let lag = Duration::from_millis(queue.lag_ms);
            let first = Progress { awaited: now, advanced: now, entries: queue.entries, lag, was_scanning: false };
            let progress = self.queues.entry(name(&queue)).or_insert(first);
            let has_scanned = std::mem::replace(&mut progress.was_scanning, queue.scanning) || queue.scanning;
            if has_scanned {
                progress.awaited = now;
            }
            // While the oldest entry stays, the lag grows with the clock.
            let has_oldest_left = lag + Duration::from_secs(2) < progress.lag + (requested - progress.advanced);
            if queue.entries < progress.entries || has_oldest_left || has_scanned && !is_failing(&queue) {
                (progress.advanced, progress.entries, progress.lag) = (now, queue.entries, lag);
            }
            let has_caught_up = !queue.scanning && (queue.entries == 0 || lag < requested - progress.awaited);
            (queue, has_caught_up)
        };
        Ok(queues.into_iter().map(update).collect())
    }
}
