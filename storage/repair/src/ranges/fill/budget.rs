//! Limits the memory and the rate of a disk's transfers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_storage_base::memory::{self, Part};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::Pace;

/// The most piece data in memory, in bytes.
const MEMORY: usize = 32 << 20;
/// One in this many transfers runs alone, so that its duration can adjust the rate.
const PROBE_INTERVAL: u64 = 16;

pub struct Budget {
    memory: Arc<Semaphore>,
    capacity: u32,
    requested: AtomicU64,
    started: AtomicU64,
}

impl Budget {
    pub fn new() -> Self {
        let capacity = memory::scaled(MEMORY, MEMORY / 4);
        let memory = memory::semaphore(Part::Queues, capacity, 1);
        Self { memory, capacity: capacity as u32, requested: AtomicU64::new(0), started: AtomicU64::new(0) }
    }

    /// Runs `work`, which transfers `len` bytes and holds at most `memory` bytes, once the memory and rate limits allow
    /// it.
    ///
    /// Only transfers that ran alone adjust the rate. Concurrent ones slow each other down, which `pace` would take for
    /// load from clients.
    pub async fn transfer<T, E>(
        &self,
        pace: &Pace,
        len: u32,
        memory: u32,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        pace.take(len).await;
        let is_probe = self.requested.fetch_add(1, Ordering::Relaxed).is_multiple_of(PROBE_INTERVAL);
        let memory = if is_probe { self.capacity } else { memory.min(self.capacity) };
        // The semaphore is never closed.
        let _permit = self.memory.acquire_many(memory).await;
        let is_first = is_probe || self.memory.available_permits() == (self.capacity - memory) as usize;
        let (number, begun) = (self.started.fetch_add(1, Ordering::Relaxed), Instant::now());
        let result = work.await;
        if result.is_ok() && is_first && self.started.load(Ordering::Relaxed) == number + 1 {
            pace.made(len, begun.elapsed());
        }
        result
    }
}
