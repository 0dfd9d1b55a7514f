//! Divides the blocking pool between disks.
//!
//! Each kind of blocking call on a disk is either made by a task that awaits it, or has a limit such as a
//! [`BlockingThreadLimit`]. The pool is larger than the sum of those limits, so no call ever waits for a thread that another
//! disk holds. Threads start on demand, and idle ones serve any disk.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::JoinError;

use super::task::spawn_blocking;

/// Threads for work that does not grow with the disks: the tasks of Raft replicas, hashing and name resolution.
const THREADS_PER_PROCESS: usize = 512;
/// Threads for a disk's metadata reads and background tasks.
const OTHER_THREADS_PER_DISK: usize = 96;
/// The concurrent chunk reads that a node divides between its disks.
const CHUNK_READERS_PER_NODE: usize = 768;

/// Returns the maximum number of concurrent chunk reads on each of a node's `disks`.
pub fn chunk_readers_per_disk(disks: usize) -> usize {
    (CHUNK_READERS_PER_NODE / disks.max(1)).clamp(8, 32)
}

/// Returns the maximum number of concurrent chunk index lookups on each of a node's `disks`.
pub fn index_readers_per_disk(disks: usize) -> usize {
    chunk_readers_per_disk(disks) / 2
}

/// Returns the size that Tokio's blocking pool must have in a process with this many disks.
pub fn max_blocking_threads(disks: usize) -> usize {
    THREADS_PER_PROCESS
        + disks * (chunk_readers_per_disk(disks) + index_readers_per_disk(disks) + OTHER_THREADS_PER_DISK)
}

/// A limited number of the blocking pool's threads.
pub struct BlockingThreadLimit(Arc<Semaphore>);

impl BlockingThreadLimit {
    pub fn new(threads: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads)))
    }

    /// Waits for one of the threads, and runs `work` on it. If the future is dropped, waiting work never starts, and
    /// running work counts against the share until it ends.
    ///
    /// # Errors
    /// `work` panicked, or the runtime is shutting down.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        // The semaphore is never closed.
        let permit = self.0.clone().acquire_owned().await;
        spawn_blocking(move || {
            let _permit = permit;
            work()
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn cancelled_calls_occupy_no_more_threads_than_the_share_has() {
        let limit = BlockingThreadLimit::new(3);
        let disk = Arc::new(tokio::sync::RwLock::new(()));
        let hung = disk.write().await;
        for disk in std::iter::repeat_n(disk.clone(), 20) {
            assert!(limit.run_blocking(move || drop(disk.blocking_read())).now_or_never().is_none());
        }
        assert_eq!(Arc::strong_count(&disk), 1 + 3);
        drop(hung);
        limit.run_blocking(|| ()).await.unwrap();
    }
}
