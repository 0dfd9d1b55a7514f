//! Memory budget for response data that consumers have not taken yet. A consumer is a client's connection, a server-side
//! copy or replication.
//!
//! An object's bytes are charged first as a *read*, which can be discarded and repeated, and then as a *frame*, which
//! the consumer holds for as long as it likes. A *long* frame is a disk's buffer, passed on without a copy. Nobody waits
//! for one: when they run out, each stream gets one *short* frame at a time, whose length falls as streams multiply.
//! Short frames never take all the memory of reads.
//!
//! Degraded reads have a part of their own for the shards that they decode, which they hold only while they wait for
//! disks. So have responses that are built in memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::buffer::BUFFER;
use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::memory_wait::Wait;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum number of in-memory responses of one class that wait for budget.
const MAX_BUFFERED_WAITERS: usize = 16;
/// In-memory responses of at least this many bytes queue apart from the others.
const LARGE_RESPONSE: u64 = 2 << 20;
/// The length of a short frame in the largest crowd, in bytes.
const MIN_FRAME: usize = 4 << 10;

pub(crate) type Permit = OwnedSemaphorePermit;

/// How fast a consumer has been measured to read. Faster consumers may take more of what is left of the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    Slow,
    /// The consumer has kept up, but a socket's buffers could hold all that it has taken.
    Unknown,
    Fast,
}

/// The classes of in-memory responses. A slow consumer delays only the responses of its own class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Small,
    Large,
    /// The chunks and metadata of a backup, which keeps several in flight for hours.
    Backup,
}

impl Class {
    pub(super) fn of_len(len: u64) -> Self {
        if len < LARGE_RESPONSE { Self::Small } else { Self::Large }
    }
}

/// A number of bytes, granted in FIFO order.
struct Limit {
    permits: Arc<Semaphore>,
    total: usize,
}

impl Limit {
    fn metered(total: usize) -> Self {
        Self { permits: memory::semaphore(Part::Responses, total, 1), total }
    }

    fn free(&self) -> usize {
        self.permits.available_permits()
    }

    /// Takes `bytes` if that leaves `floor` bytes free.
    fn try_take(&self, bytes: usize, floor: usize) -> Option<Permit> {
        if self.free() < floor.saturating_add(bytes) {
            return None;
        }
        self.permits.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    /// Takes `bytes`, or the total if that is less. Returns `None` on timeout.
    async fn take(&self, bytes: usize, max_wait: Duration) -> Option<Permit> {
        let bytes = bytes.min(self.total);
        if let Some(permit) = self.try_take(bytes, 0) {
            return Some(permit);
        }
        let _wait = Wait::begin(Part::Responses);
        timeout(max_wait, self.permits.clone().acquire_many_owned(u32::try_from(bytes).ok()?)).await.ok()?.ok()
    }
}

/// The memory budget for responses. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(crate) struct ResponseBudget {
    /// The memory of reads and short frames.
    shared: Limit,
    /// The part of `shared` that consumers may hold.
    held: Limit,
    long_frames: Limit,
    degraded: Limit,
    /// The memory and the waiters of the in-memory responses that cannot borrow from `shared`, by [`Class`].
    buffered: [(Limit, Semaphore); 3],
}

impl ResponseBudget {
    /// Creates a budget of `capacity` bytes.
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        let capacity = capacity.min(Semaphore::MAX_PERMITS);
        let [shared, long_frames, degraded, small, large, backup] =
            [22, 4, 3, 1, 1, 1].map(|parts| Limit::metered(capacity / 32 * parts));
        let total = shared.total / 4 * 3;
        let held = Limit { permits: Arc::new(Semaphore::new(total)), total };
        let buffered = [small, large, backup].map(|limit| (limit, Semaphore::new(MAX_BUFFERED_WAITERS)));
        Arc::new(Self { shared, held, long_frames, degraded, buffered })
    }

    /// Returns the bytes that consumers currently leave to all reads together.
    pub(super) fn read_capacity(&self) -> usize {
        self.shared.total - (self.held.total - self.held.free())
    }

    /// Whether reads hold so much that unused ones should be discarded early.
    pub(super) fn is_tight(&self) -> bool {
        self.shared.free() < self.read_capacity() / 2
    }

    /// Reserves memory for a read, if enough stays free for more urgent ones. `is_ahead` is false if the consumer is
    /// waiting for this read.
    pub(super) fn try_read(&self, bytes: usize, pace: Pace, is_ahead: bool) -> Option<Permit> {
        let free_sixteenths = match (pace, is_ahead) {
            (Pace::Slow, _) => 12,
            (Pace::Unknown, true) => 8,
            (Pace::Fast, true) => 4,
            (Pace::Unknown, false) => 2,
            (Pace::Fast, false) => 1,
        };
        self.shared.try_take(bytes, self.read_capacity() / 16 * free_sixteenths)
    }

    /// Reserves memory for the shortest read with which a stream can progress. Returns `None` on timeout.
    pub(super) async fn shortest_read(&self, bytes: usize, max_wait: Duration) -> Option<Permit> {
        self.shared.take(bytes, max_wait).await
    }

    fn long_frame_floor(&self, pace: Pace) -> usize {
        match pace {
            Pace::Slow => self.long_frames.total / 4 * 3,
            Pace::Unknown => self.long_frames.total / 4,
            Pace::Fast => 0,
        }
    }

    pub(super) fn has_long_frame(&self, pace: Pace) -> bool {
        self.long_frames.free() >= self.long_frame_floor(pace) + BUFFER
    }

    /// Reserves memory for a long frame of `len` bytes, which may keep a whole buffer alive.
    pub(super) fn try_long_frame(&self, len: usize, pace: Pace) -> Option<Permit> {
        self.long_frames.try_take(len.max(BUFFER), self.long_frame_floor(pace))
    }

    /// Allows one of `streams` streams a short frame of as many bytes as the result has permits. The frame's memory comes
    /// from its read or from [`Self::try_copy`]. Returns `None` on timeout.
    pub(super) async fn allow_short_frame(&self, pace: Pace, streams: usize, max_wait: Duration) -> Option<Permit> {
        // A new consumer may never read, so among many its frame leaves space for many more like it.
        let of_free = self.held.free() / if pace == Pace::Unknown && streams > 32 { 512 } else { 32 };
        let len = of_free.min(self.held.total / 8 * 7 / streams.max(1)).clamp(MIN_FRAME, BLOCK);
        self.held.take(1 << len.ilog2(), max_wait).await
    }

    /// Reserves memory for a short frame that is copied out of a longer read.
    pub(super) fn try_copy(&self, len: usize) -> Option<Permit> {
        self.shared.try_take(len, 0)
    }

    /// Returns how many bytes of each of `shards` shards a degraded read may hold at once: whole blocks, and few enough
    /// that several such reads run concurrently.
    pub(super) fn degraded_window(&self, shards: usize) -> usize {
        (self.degraded.total / 4 / shards / BLOCK).max(1) * BLOCK
    }

    /// Reserves `bytes` for the shards of a degraded read. Returns `None` on timeout.
    pub(super) async fn degraded(&self, bytes: usize, max_wait: Duration) -> Option<Permit> {
        self.degraded.take(bytes, max_wait).await
    }

    /// Reserves `len` bytes for a response that is already in memory. Returns `None` on timeout, or if too many wait.
    pub(super) async fn whole(&self, len: u64, class: Class, max_wait: Duration) -> Option<ResponseReservation> {
        let bytes = usize::try_from(len).unwrap_or(usize::MAX);
        if let Some(allowance) = self.held.try_take(bytes, self.held.total / if class == Class::Small { 4 } else { 2 })
            && let Some(memory) = self.shared.try_take(bytes, 0)
        {
            return Some(ResponseReservation::new(memory, Some(allowance)));
        }
        let (limit, waiters) = &self.buffered[class as usize];
        let _waiting = waiters.try_acquire().ok()?;
        Some(ResponseReservation::new(limit.take(bytes, max_wait).await?, None))
    }

    /// Returns the bytes that reads and frames hold.
    #[cfg(test)]
    pub(super) fn used(&self) -> usize {
        [&self.shared, &self.long_frames].iter().map(|limit| limit.total - limit.free()).sum()
    }
}

/// A memory reservation for a response that is already in memory.
pub struct ResponseReservation {
    _memory: Permit,
    _allowance: Option<Permit>,
}

impl ResponseReservation {
    pub(super) fn new(memory: Permit, allowance: Option<Permit>) -> Self {
        Self { _memory: memory, _allowance: allowance }
    }

    /// Attaches the reservation to `bytes`, so that it is released when the last reference is dropped.
    pub fn hold(self, bytes: Bytes) -> Bytes {
        attach(bytes, self)
    }
}

/// Keeps `guard` until the last reference to `bytes` is dropped.
pub(crate) fn attach(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Guarded { bytes, _guard: guard })
}

struct Guarded<G> {
    bytes: Bytes,
    _guard: G,
}

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn exhaust(budget: &ResponseBudget, len: u64, class: Class) -> Vec<ResponseReservation> {
        std::iter::from_fn(|| budget.whole(len, class, LONG).now_or_never().flatten()).collect()
    }

    #[tokio::test]
    async fn a_reservation_is_released_with_the_last_reference() {
        let budget = ResponseBudget::new(16 << 20);
        let rest = budget.whole(1_000, Class::Small, LONG).await.unwrap().hold(Bytes::from_static(b"def")).slice(2..);
        assert_eq!((budget.used(), &rest[..]), (1_000, &b"f"[..]));
        drop(rest);
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_backup_chunks_leave_memory_for_listings_and_objects() {
        let budget = ResponseBudget::new(64 << 20);
        let chunks = exhaust(&budget, 8 << 20, Class::Backup);
        let long_listings = exhaust(&budget, 3 << 20, Class::Large);
        let listings = exhaust(&budget, 300_000, Class::Small);
        assert!(chunks.len() > 1 && !long_listings.is_empty() && listings.len() > 20);
        assert!(budget.try_read(1 << 20, Pace::Unknown, false).is_some());
        assert!(budget.allow_short_frame(Pace::Slow, 1, LONG).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn few_buffered_responses_wait_and_the_rest_are_rejected_immediately() {
        let budget = ResponseBudget::new(32 << 20);
        let held = exhaust(&budget, 100_000, Class::Small);
        let waiting =
            (0..MAX_BUFFERED_WAITERS).map(async |_| budget.whole(100_000, Class::Small, LONG).await.is_some());
        let mut waiting = futures::future::join_all(waiting);
        assert!((&mut waiting).now_or_never().is_none());
        assert!(budget.whole(100_000, Class::Small, LONG).now_or_never().unwrap().is_none());
        drop(held);
        assert_eq!(waiting.await, [true; MAX_BUFFERED_WAITERS]);
    }
}
