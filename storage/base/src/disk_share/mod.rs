//! Divides one disk's time between clients and background work.
//!
//! Clients never wait here. Background work, which a [`IoPriority`] marks, has all of an idle disk, and its priority's
//! share of one that clients use. The disk decides, so the share holds however many nodes repair from or to it.

mod ledger;
mod priority;
#[cfg(test)]
mod share_test;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::ledger::DiskTimeLedger;
pub use self::ledger::{DiskIo, WRITE_BATCH_BYTES};
pub use self::priority::IoPriority;

/// The time in which a background operation must get its turn and finish. It is shorter than the timeout of a remote
/// caller, which would otherwise avoid the whole node.
const BACKGROUND_IO_TIMEOUT: Duration = Duration::from_secs(20);
/// The bounds of a waiting operation's sleep. It polls for changes in client load, so that clients wake nobody.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A background operation timed out, because the disk has too many of them or hangs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskCongested;

/// The scheduler of one disk.
pub struct DiskScheduler {
    ledger: Mutex<DiskTimeLedger>,
    /// Held by the background operation that is next. The lock is fair.
    queue: tokio::sync::Mutex<()>,
    /// Operations of low priority pass this lock first, so that at most one is ahead of a repair.
    low_priority_queue: tokio::sync::Mutex<()>,
    io_finished: Notify,
}

impl Default for DiskScheduler {
    fn default() -> Self {
        let ledger = Mutex::new(DiskTimeLedger::new(Instant::now()));
        Self { ledger, queue: ().into(), low_priority_queue: ().into(), io_finished: Notify::new() }
    }
}

impl DiskScheduler {
    /// Runs `work`, which performs `io`, at the current task's priority.
    ///
    /// # Errors
    /// Only for background work.
    pub async fn run_io<F: Future>(&self, io: DiskIo, work: impl FnOnce() -> F) -> Result<F::Output, DiskCongested> {
        let Some(priority) = IoPriority::current() else {
            let _io_guard = self.track_client_io(io);
            return Ok(work().await);
        };
        let scheduled = async {
            let _io_guard = self.wait_for_background_io_turn(io, priority).await;
            work().await
        };
        Box::pin(timeout(BACKGROUND_IO_TIMEOUT, scheduled)).await.map_err(|_| DiskCongested)
    }

    /// Counts a client's operation as in progress until the result is dropped.
    pub fn track_client_io(&self, io: DiskIo) -> DiskIoGuard<'_> {
        let started = Instant::now();
        self.ledger.lock().start_client_io(io, started);
        DiskIoGuard { scheduler: self, io, started, is_background: false }
    }

    async fn wait_for_background_io_turn(&self, io: DiskIo, priority: IoPriority) -> DiskIoGuard<'_> {
        self.ledger.lock().record_waiting(priority, Instant::now());
        let _next_low = if priority == IoPriority::Low { Some(self.low_priority_queue.lock().await) } else { None };
        let _next = self.queue.lock().await;
        loop {
            let finished = self.io_finished.notified();
            let Err(delay) = self.ledger.lock().try_start_background_io(io, priority, Instant::now()) else { break };
            let _ = timeout(delay.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL), finished).await;
        }
        metrics::counter!("cairn_background_disk_operations_total", "priority" => priority.name()).increment(1);
        DiskIoGuard { scheduler: self, io, started: Instant::now(), is_background: true }
    }
}

/// An operation in progress.
#[must_use = "the operation ends when this is dropped"]
pub struct DiskIoGuard<'a> {
    scheduler: &'a DiskScheduler,
    io: DiskIo,
    started: Instant,
    is_background: bool,
}

impl Drop for DiskIoGuard<'_> {
    fn drop(&mut self) {
        if self.is_background {
            self.scheduler.ledger.lock().finish_background_io(self.io, self.started, Instant::now());
            self.scheduler.io_finished.notify_waiters();
        } else {
            self.scheduler.ledger.lock().finish_client_io(self.io, self.started, Instant::now());
        }
    }
}
