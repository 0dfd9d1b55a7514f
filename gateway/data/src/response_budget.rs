//! Memory budget for response data that clients have not consumed yet. Bytes count against it until their last
//! reference is dropped, including in the socket's queue.
//!
//! One part of the budget serves clients that keep up, with long ranges and read-ahead. When that is used up, 64 KiB
//! ranges come from a second part. A stalled client holds two or three of those, so hundreds of stalled clients do not
//! block the others. Uploads have a separate pool, and there is no deadlock: a response's memory is released as its
//! client reads, and a server-side copy, which waits for the upload pool, reserves its read memory up front. Degraded
//! reads have a part of their own for the shards that they decode, which they hold only while they wait for disks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::memory::{self, Part};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum size and alignment of one disk read. It is small enough that the bytes are still in the CPU cache when they
/// reach the socket, and a multiple of the blocks that disks verify.
pub(crate) const UNIT: u64 = 1 << 20;

/// Maximum number of in-memory responses waiting for budget. The largest are a few MiB.
const MAX_BUFFERED_WAITERS: usize = 16;

pub(crate) type Permit = OwnedSemaphorePermit;

/// The length of one disk read when memory is scarce. It equals the block size that disks verify.
const SHORT_UNIT: u64 = UNIT / 16;

pub(crate) struct ResponseBudget {
    /// Budget for long ranges and read-ahead. One permit per byte, as in `fallback`.
    primary: Arc<Semaphore>,
    /// The total capacity of `primary`.
    primary_bytes: usize,
    /// Budget for short ranges, granted in FIFO order.
    fallback: Arc<Semaphore>,
    fallback_bytes: u32,
    /// One permit per running server-side copy, each of which may hold one `UNIT`.
    copies: Arc<Semaphore>,
    /// Budget for the shards from which degraded reads restore a range.
    degraded: Arc<Semaphore>,
    degraded_bytes: usize,
    buffered_waiters: Semaphore,
}

impl ResponseBudget {
    /// Creates a budget of `capacity` bytes: an eighth each for server-side copies and degraded reads, and three eighths
    /// each for short and long ranges.
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        let capacity = capacity.min(u32::MAX as usize).min(Semaphore::MAX_PERMITS);
        let copies = (capacity / 8 / UNIT as usize).max(1);
        let degraded_bytes = capacity / 8;
        let fallback_bytes = u32::try_from(capacity / 2 - degraded_bytes).unwrap_or(u32::MAX);
        let primary_bytes = (capacity / 2).saturating_sub(copies * UNIT as usize);
        Arc::new(Self {
            primary: memory::semaphore(Part::Responses, primary_bytes, 1),
            primary_bytes,
            fallback: memory::semaphore(Part::Responses, fallback_bytes as usize, 1),
            degraded: memory::semaphore(Part::Responses, degraded_bytes, 1),
            degraded_bytes,
            fallback_bytes,
            copies: memory::semaphore(Part::Responses, copies, UNIT as usize),
            buffered_waiters: Semaphore::new(MAX_BUFFERED_WAITERS),
        })
    }

    /// Reserves memory for the next range of a response with `left` bytes to go. Returns the range's maximum length and
    /// its permit, or `None` on timeout. Waiters are served in FIFO order.
    pub(super) async fn next(&self, left: u64, max_wait: Duration) -> Option<(u64, Permit)> {
        for step in [UNIT, UNIT / 4] {
            let bytes = u32::try_from(step.min(left)).ok()?;
            if let Ok(permit) = self.primary.clone().try_acquire_many_owned(bytes) {
                return Some((step, permit));
            }
        }
        let bytes = u32::try_from(SHORT_UNIT.min(left)).ok()?;
        Some((SHORT_UNIT, self.wait(bytes, max_wait).await?))
    }

    async fn wait(&self, bytes: u32, max_wait: Duration) -> Option<Permit> {
        timeout(max_wait, self.fallback.clone().acquire_many_owned(bytes)).await.ok()?.ok()
    }

    /// Reserves memory for read-ahead, but only while enough of the budget is left for other readers.
    pub(super) fn try_ahead(&self, bytes: u32) -> Option<Permit> {
        if self.primary.available_permits() <= self.primary_bytes / 2 {
            return None;
        }
        self.primary.clone().try_acquire_many_owned(bytes).ok()
    }

    /// Reserves one `UNIT` for a server-side copy to reuse for as long as it holds the permit.
    pub(super) async fn standing(&self, max_wait: Duration) -> Option<Permit> {
        timeout(max_wait, self.copies.clone().acquire_owned()).await.ok()?.ok()
    }

    /// Returns how many bytes of each of `shards` shards a degraded read may hold at once: whole blocks, and few enough
    /// that several such reads run concurrently.
    pub(super) fn degraded_window(&self, shards: usize) -> usize {
        (self.degraded_bytes / 4 / shards / BLOCK).max(1) * BLOCK
    }

    /// Reserves `bytes` for the shards of a degraded read. Returns `None` on timeout.
    pub(super) async fn degraded(&self, bytes: usize, max_wait: Duration) -> Option<Permit> {
        let bytes = u32::try_from(bytes.min(self.degraded_bytes)).ok()?;
        timeout(max_wait, self.degraded.clone().acquire_many_owned(bytes)).await.ok()?.ok()
    }

    /// Reserves `len` bytes for a response that is already in memory. At most `MAX_BUFFERED_WAITERS` callers may wait.
    pub(super) async fn whole(&self, len: u64, max_wait: Duration) -> Option<Permit> {
        let bytes = u32::try_from(len).unwrap_or(u32::MAX).min(self.fallback_bytes);
        for bound in [&self.primary, &self.fallback] {
            if let Ok(permit) = bound.clone().try_acquire_many_owned(bytes) {
                return Some(permit);
            }
        }
        let _waiting = self.buffered_waiters.try_acquire().ok()?;
        self.wait(bytes, max_wait).await
    }
}

/// Attaches `permit` to `pieces`, so that it is released when the last of them is dropped.
pub(crate) fn counted(pieces: Vec<Bytes>, permit: Permit) -> Vec<Bytes> {
    let permit = Arc::new(permit);
    pieces.into_iter().map(|bytes| Bytes::from_owner(Counted { bytes, _permit: permit.clone() })).collect()
}

/// A memory reservation for a response that is already in memory.
pub struct ResponseReservation(Permit);

impl ResponseReservation {
    pub(super) fn new(permit: Permit) -> Self {
        Self(permit)
    }

    /// Attaches the reservation to `bytes`, so that it is released when the last reference is dropped.
    pub fn hold(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Counted { bytes, _permit: Arc::new(self.0) })
    }
}

struct Counted {
    bytes: Bytes,
    _permit: Arc<Permit>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_permit_is_released_with_the_last_reference() {
        let room = ResponseBudget::new(16 << 20);
        let free = room.primary.available_permits();
        let (_, permit) = room.next(1_000, LONG).await.unwrap();
        let mut pieces = counted(vec![Bytes::from_static(b"abc"), Bytes::from_static(b"def")], permit);
        let rest = pieces.pop().unwrap().slice(2..);
        drop(pieces);
        assert_eq!(room.primary.available_permits(), free - 1_000);
        assert_eq!(&rest[..], b"f");
        drop(rest);
        assert_eq!(room.primary.available_permits(), free);
    }

    #[tokio::test(start_paused = true)]
    async fn ranges_shrink_as_the_budget_runs_low() {
        // 6 MiB for long ranges, 6 MiB for short ranges, 2 MiB each for copies and degraded reads.
        let room = ResponseBudget::new(16 << 20);
        let mut held = Vec::new();
        let mut steps = Vec::new();
        assert!(room.try_ahead(1).is_some());
        while let Some((step, permit)) = room.next(u64::MAX, LONG).await {
            held.push(permit);
            steps.push(step);
        }
        assert_eq!(steps[..6], [UNIT; 6]);
        assert_eq!(steps[6..], [SHORT_UNIT; 96]);
        assert!(room.try_ahead(1).is_none());
        drop(held.drain(..4));
        assert_eq!(room.next(u64::MAX, LONG).await.unwrap().0, UNIT);
        held.clear();
        assert!(room.try_ahead(1).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn copies_have_a_separate_limited_budget() {
        let room = ResponseBudget::new(16 << 20);
        let mut held = Vec::new();
        while let Some(permit) = room.next(u64::MAX, LONG).await {
            held.push(permit);
        }
        let _copies = [room.standing(LONG).await.unwrap(), room.standing(LONG).await.unwrap()];
        assert!(room.standing(LONG).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn few_buffered_responses_wait_and_the_rest_are_rejected_immediately() {
        let room = ResponseBudget::new(32 << 20);
        let mut held = Vec::new();
        while let Some(permit) = room.next(u64::MAX, LONG).await {
            held.push(permit);
        }
        let waiting: Vec<_> = (0..MAX_BUFFERED_WAITERS)
            .map(|_| {
                let room = room.clone();
                tokio::spawn(async move { room.whole(100_000, LONG).await.is_some() })
            })
            .collect();
        while room.buffered_waiters.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let began = tokio::time::Instant::now();
        assert!(room.whole(1, LONG).await.is_none());
        assert!(began.elapsed().is_zero());
        held.clear();
        for waited in waiting {
            assert!(waited.await.unwrap());
        }
    }
}
