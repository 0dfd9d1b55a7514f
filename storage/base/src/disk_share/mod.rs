//! Divides one disk's time between clients and background work.
//!
//! Clients never wait here. Background work, which a [`Priority`] marks, has all of an idle disk, and its priority's
//! share of one that clients use. The disk decides, so the share holds however many nodes repair from or to it.

mod ledger;
mod priority;
#[cfg(test)]
mod share_test;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::ledger::Ledger;
pub use self::ledger::{Io, WRITE_BATCH_BYTES};
pub use self::priority::Priority;

/// The time in which a background operation must get its turn and finish. It is shorter than the timeout of a remote
/// caller, which would otherwise avoid the whole node.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The bounds of a waiting operation's sleep. It polls for changes in client load, so that clients wake nobody.
const MIN_SLEEP: Duration = Duration::from_millis(1);
const MAX_SLEEP: Duration = Duration::from_millis(20);

/// A background operation timed out, because the disk has too many of them or hangs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Congested;

/// The scheduler of one disk.
pub struct DiskShare {
    ledger: Mutex<Ledger>,
    /// Held by the background operation that is next. The lock is fair.
    queue: tokio::sync::Mutex<()>,
    /// Operations of low priority pass this lock first, so that at most one is ahead of a repair.
    low_queue: tokio::sync::Mutex<()>,
    finished: Notify,
}

impl Default for DiskShare {
    fn default() -> Self {
        let ledger = Mutex::new(Ledger::new(Instant::now()));
        Self { ledger, queue: ().into(), low_queue: ().into(), finished: Notify::new() }
    }
}

impl DiskShare {
    /// Runs `work`, which performs `io`, at the current task's priority.
    ///
    /// # Errors
    /// Only for background work.
    pub async fn run<F: Future>(&self, io: Io, work: impl FnOnce() -> F) -> Result<F::Output, Congested> {
        let Some(priority) = Priority::current() else {
            let _operation = self.start_client(io);
            return Ok(work().await);
        };
        let scheduled = async {
            let _operation = self.start_background(io, priority).await;
            work().await
        };
        Box::pin(timeout(TIMEOUT, scheduled)).await.map_err(|_| Congested)
    }

    /// Counts a client's operation as in progress until the result is dropped.
    pub fn start_client(&self, io: Io) -> Operation<'_> {
        let started = Instant::now();
        self.ledger.lock().start_client(io, started);
        Operation { share: self, io, started, is_background: false }
    }

    async fn start_background(&self, io: Io, priority: Priority) -> Operation<'_> {
        self.ledger.lock().note_waiting(priority, Instant::now());
        let _next_low = if priority == Priority::Low { Some(self.low_queue.lock().await) } else { None };
        let _next = self.queue.lock().await;
        loop {
            let finished = self.finished.notified();
            let Err(delay) = self.ledger.lock().try_start(io, priority, Instant::now()) else { break };
            let _ = timeout(delay.clamp(MIN_SLEEP, MAX_SLEEP), finished).await;
        }
        metrics::counter!("cairn_background_disk_operations_total", "priority" => priority.name()).increment(1);
        Operation { share: self, io, started: Instant::now(), is_background: true }
    }
}

/// An operation in progress.
#[must_use = "the operation ends when this is dropped"]
pub struct Operation<'a> {
    share: &'a DiskShare,
    io: Io,
    started: Instant,
    is_background: bool,
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        if self.is_background {
            self.share.ledger.lock().finish(self.io, self.started, Instant::now());
            self.share.finished.notify_waiters();
        } else {
            self.share.ledger.lock().finish_client(self.io, self.started, Instant::now());
        }
    }
}
