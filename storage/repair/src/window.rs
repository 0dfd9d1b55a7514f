//! Bounds the memory of one task's transfers.
//!
//! The window is wide enough to keep the disks busy, and narrows while transfers are slow, so that a slow link or a
//! crowded source builds no long queue. All windows of a node also draw on one pool.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_base::memory::{self, Part};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The memory for all transfers of a node, in bytes, before scaling. One window may have half.
const POOL_BYTES: usize = 256 << 20;
/// A transfer that takes longer than this narrows the window, and a faster one widens it.
const TARGET_LATENCY: Duration = Duration::from_secs(3);

/// The memory that the windows of a node share.
/// See the [table of budgets](cairn_storage_base::memory#budgets).
pub struct Pool {
    bytes: Arc<Semaphore>,
    capacity: usize,
}

impl Pool {
    pub fn new() -> Self {
        let capacity = memory::scaled(POOL_BYTES, POOL_BYTES / 16);
        Self { bytes: memory::semaphore(Part::Queues, capacity, 1), capacity }
    }
}

/// One task's share of the node's budget. See the [table of budgets](cairn_storage_base::memory#budgets).
pub struct Window<'a> {
    pool: &'a Pool,
    bytes: Mutex<WindowBytes>,
    /// Held by the transfer that is next. The lock is fair.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
}

struct WindowBytes {
    used: usize,
    limit: usize,
}

impl<'a> Window<'a> {
    pub fn new(pool: &'a Pool) -> Self {
        let bytes = Mutex::new(WindowBytes { used: 0, limit: pool.capacity / 8 });
        Self { pool, bytes, queue: tokio::sync::Mutex::default(), released: Notify::new() }
    }

    /// Waits until a transfer may hold `memory` bytes. An empty window admits any one transfer.
    pub async fn reserve(&self, memory: u32) -> Reservation<'_> {
        let memory = (memory as usize).min(self.pool.capacity);
        let _next = self.queue.lock().await;
        loop {
            let released = self.released.notified();
            if self.fits(memory) {
                break;
            }
            released.await;
        }
        // The semaphore is never closed.
        let permit = self.pool.bytes.acquire_many(memory as u32).await.ok();
        self.bytes.lock().used += memory;
        Reservation { window: self, permit, initial: memory, started: Instant::now() }
    }

    fn fits(&self, memory: usize) -> bool {
        let bytes = self.bytes.lock();
        bytes.used == 0 || bytes.used + memory <= bytes.limit
    }
}

/// The memory of one transfer, held until dropped.
pub struct Reservation<'a> {
    window: &'a Window<'a>,
    permit: Option<SemaphorePermit<'a>>,
    initial: usize,
    started: Instant,
}

impl Reservation<'_> {
    /// Releases all but `len` bytes.
    pub fn shrink_to(&mut self, len: usize) {
        let Some(permit) = &mut self.permit else { return };
        let excess = permit.num_permits().saturating_sub(len);
        drop(permit.split(excess));
        self.window.bytes.lock().used -= excess;
        self.window.released.notify_waiters();
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let (mut bytes, step) = (self.window.bytes.lock(), self.initial / 2);
        bytes.limit = match self.started.elapsed() > TARGET_LATENCY {
            true => bytes.limit.saturating_sub(step),
            false => (bytes.limit + step).min(self.window.pool.capacity / 2),
        };
        drop(bytes);
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// Sends chunks over a link that takes `per_chunk` for each, and returns the most that were queued at once.
    async fn longest_queue(windows: usize, per_chunk: Duration) -> u32 {
        let (pool, link) = (Pool::new(), tokio::sync::Mutex::new(()));
        let windows: Vec<_> = (0..windows).map(|_| Window::new(&pool)).collect();
        let transfer = async |number: usize| {
            let _memory = windows[number % windows.len()].reserve(8 << 20).await;
            let started = Instant::now();
            let _link = link.lock().await;
            tokio::time::sleep(per_chunk).await;
            started.elapsed().div_duration_f64(per_chunk).round() as u32
        };
        let longest = join_all((0..500).map(transfer)).await.into_iter().max().unwrap();
        assert_eq!(pool.bytes.available_permits(), POOL_BYTES);
        longest
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_follows_the_link_and_all_windows_fit_the_pool() {
        assert_eq!(longest_queue(1, Duration::from_millis(50)).await, 16);
        assert_eq!(longest_queue(20, Duration::from_millis(50)).await, 32);
        assert!(longest_queue(1, Duration::from_secs(1)).await <= 6);
    }
}
