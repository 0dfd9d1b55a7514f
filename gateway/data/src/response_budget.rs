//! Memory budget for response data that consumers have not taken yet. A consumer is a client's connection, a
//! server-side copy or replication.
//!
//! An object's bytes are charged first as a *read*, which can be discarded and repeated, and then as a *frame*, which
//! the consumer holds for as long as it likes. A *long* frame is a disk's buffer, passed on without a copy. Nobody
//! waits for one: when they run out, each stream gets one *short* frame at a time, whose length falls as streams
//! multiply.
//! Short frames never take all the memory of reads.
//!
//! Degraded reads have a part of their own for the shards that they decode, which they hold only while they wait for
//! disks. So have responses that are built in memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::buffer::BUFFER_LEN;
use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::memory_wait::MemoryWait;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum number of in-memory responses of one class that wait for budget.
const MAX_BUFFERED_WAITERS: usize = 16;
/// In-memory responses of at least this many bytes queue apart from the others.
const LARGE_RESPONSE_LEN: u64 = 2 << 20;
/// The length of a short frame in the largest crowd, in bytes.
const MIN_FRAME_LEN: usize = 4 << 10;

pub(crate) type BudgetPermit = OwnedSemaphorePermit;

/// How fast a consumer has been measured to read. Faster consumers may take more of what is left of the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsumerPace {
    Slow,
    /// The consumer has kept up, but a socket's buffers could hold all that it has taken.
    Unknown,
    Fast,
}

/// The classes of in-memory responses. A slow consumer delays only the responses of its own class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseClass {
    Small,
    Large,
    /// The chunks and metadata of a backup, which keeps several in flight for hours.
    Backup,
}

impl ResponseClass {
    pub(super) fn for_len(len: u64) -> Self {
        if len < LARGE_RESPONSE_LEN { Self::Small } else { Self::Large }
    }
}

/// A number of bytes, granted in FIFO order.
struct ResponseShareBudget {
    permits: Arc<Semaphore>,
    total: usize,
}

impl ResponseShareBudget {
    fn new_metered(total: usize) -> Self {
        Self { permits: memory::metered_semaphore(MemoryPart::Responses, total, 1), total }
    }

    fn available_bytes(&self) -> usize {
        self.permits.available_permits()
    }

    /// Takes `bytes` if that leaves `min_free` bytes free.
    fn try_reserve(&self, bytes: usize, min_free: usize) -> Option<BudgetPermit> {
        if self.available_bytes() < min_free.saturating_add(bytes) {
            return None;
        }
        self.permits.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    /// Takes `bytes`, or the total if that is less. Returns `None` on timeout.
    async fn reserve(&self, bytes: usize, max_wait: Duration) -> Option<BudgetPermit> {
        let bytes = bytes.min(self.total);
        if let Some(permit) = self.try_reserve(bytes, 0) {
            return Some(permit);
        }
        let _wait = MemoryWait::begin(MemoryPart::Responses);
        timeout(max_wait, self.permits.clone().acquire_many_owned(u32::try_from(bytes).ok()?)).await.ok()?.ok()
    }
}

/// The memory budget for responses. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(crate) struct ResponseBudget {
    /// The memory of reads and short frames.
    reads_and_frames: ResponseShareBudget,
    /// The part of `reads_and_frames` that consumers may hold.
    consumer_held: ResponseShareBudget,
    long_frames: ResponseShareBudget,
    degraded_reads: ResponseShareBudget,
    /// The memory and the waiters of the in-memory responses that cannot borrow from `reads_and_frames`, by
    /// [`ResponseClass`].
    buffered: [(ResponseShareBudget, Semaphore); 3],
}

impl ResponseBudget {
    /// Creates a budget of `capacity` bytes.
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        let capacity = capacity.min(Semaphore::MAX_PERMITS);
        let share = |thirty_seconds| ResponseShareBudget::new_metered(capacity / 32 * thirty_seconds);
        let shared = share(22);
        let long_frames = share(4);
        let degraded = share(3);
        let small = share(1);
        let large = share(1);
        let backup = share(1);
        let total = shared.total / 4 * 3;
        let held = ResponseShareBudget { permits: Arc::new(Semaphore::new(total)), total };
        let buffered = [small, large, backup].map(|limit| (limit, Semaphore::new(MAX_BUFFERED_WAITERS)));
        Arc::new(Self {
            reads_and_frames: shared,
            consumer_held: held,
            long_frames,
            degraded_reads: degraded,
            buffered,
        })
    }

    /// Returns the bytes that consumers currently leave to all reads together.
    pub(super) fn read_capacity(&self) -> usize {
        self.reads_and_frames.total - (self.consumer_held.total - self.consumer_held.available_bytes())
    }

    /// Whether reads hold so much that unused ones should be discarded early.
    pub(super) fn is_memory_low(&self) -> bool {
        self.reads_and_frames.available_bytes() < self.read_capacity() / 2
    }

    /// Reserves memory for a read, if enough stays free for more urgent ones. `is_ahead` is false if the consumer is
    /// waiting for this read.
    pub(super) fn try_reserve_read(&self, bytes: usize, pace: ConsumerPace, is_ahead: bool) -> Option<BudgetPermit> {
        let free_sixteenths = match (pace, is_ahead) {
            (ConsumerPace::Slow, _) => 12,
            (ConsumerPace::Unknown, true) => 8,
            (ConsumerPace::Fast, true) => 4,
            (ConsumerPace::Unknown, false) => 2,
            (ConsumerPace::Fast, false) => 1,
        };
        self.reads_and_frames.try_reserve(bytes, self.read_capacity() / 16 * free_sixteenths)
    }

    /// Reserves memory for the shortest read with which a stream can progress. Returns `None` on timeout.
    pub(super) async fn reserve_shortest_read(&self, bytes: usize, max_wait: Duration) -> Option<BudgetPermit> {
        self.reads_and_frames.reserve(bytes, max_wait).await
    }

    fn long_frame_floor(&self, pace: ConsumerPace) -> usize {
        match pace {
            ConsumerPace::Slow => self.long_frames.total / 4 * 3,
            ConsumerPace::Unknown => self.long_frames.total / 4,
            ConsumerPace::Fast => 0,
        }
    }

    pub(super) fn can_afford_long_frame(&self, pace: ConsumerPace) -> bool {
        self.long_frames.available_bytes() >= self.long_frame_floor(pace) + BUFFER_LEN
    }

    /// Reserves memory for a long frame of `len` bytes, which may keep a whole buffer alive.
    pub(super) fn try_reserve_long_frame(&self, len: usize, pace: ConsumerPace) -> Option<BudgetPermit> {
        self.long_frames.try_reserve(len.max(BUFFER_LEN), self.long_frame_floor(pace))
    }

    /// Allows one of `stream_count` streams a short frame of as many bytes as the result has permits. The frame's
    /// memory comes from its read or from [`Self::try_reserve_copy`]. Returns `None` on timeout.
    pub(super) async fn reserve_short_frame(
        &self,
        pace: ConsumerPace,
        stream_count: usize,
        max_wait: Duration,
    ) -> Option<BudgetPermit> {
        // A new consumer may never read, so among many its frame leaves space for many more like it.
        let free_share = self.consumer_held.available_bytes()
            / if pace == ConsumerPace::Unknown && stream_count > 32 { 512 } else { 32 };
        let len = free_share
            .min(self.consumer_held.total / 8 * 7 / stream_count.max(1))
            .clamp(MIN_FRAME_LEN, CHECKSUM_BLOCK_LEN);
        self.consumer_held.reserve(1 << len.ilog2(), max_wait).await
    }

    /// Reserves memory for a short frame that is copied out of a longer read.
    pub(super) fn try_reserve_copy(&self, len: usize) -> Option<BudgetPermit> {
        self.reads_and_frames.try_reserve(len, 0)
    }

    /// Returns how many bytes of each of `shards` shards a degraded read may hold at once: whole blocks, and few enough
    /// that several such reads run concurrently.
    pub(super) fn degraded_window_len(&self, shards: usize) -> usize {
        (self.degraded_reads.total / 4 / shards / CHECKSUM_BLOCK_LEN).max(1) * CHECKSUM_BLOCK_LEN
    }

    /// Reserves `bytes` for the shards of a degraded read. Returns `None` on timeout.
    pub(super) async fn reserve_degraded_read(&self, bytes: usize, max_wait: Duration) -> Option<BudgetPermit> {
        self.degraded_reads.reserve(bytes, max_wait).await
    }

    /// Reserves `len` bytes for a response that is already in memory. Returns `None` on timeout, or if too many wait.
    pub(super) async fn reserve_for_buffered_response(
        &self,
        len: u64,
        class: ResponseClass,
        max_wait: Duration,
    ) -> Option<ResponseReservation> {
        let bytes = usize::try_from(len).unwrap_or(usize::MAX);
        if let Some(allowance) = self
            .consumer_held
            .try_reserve(bytes, self.consumer_held.total / if class == ResponseClass::Small { 4 } else { 2 })
            && let Some(memory) = self.reads_and_frames.try_reserve(bytes, 0)
        {
            return Some(ResponseReservation::new(memory, Some(allowance)));
        }
        let (limit, waiters) = &self.buffered[class as usize];
        let _waiting = waiters.try_acquire().ok()?;
        Some(ResponseReservation::new(limit.reserve(bytes, max_wait).await?, None))
    }

    /// Returns the bytes that reads and frames hold.
    #[cfg(test)]
    pub(super) fn used_bytes(&self) -> usize {
        [&self.reads_and_frames, &self.long_frames].iter().map(|limit| limit.total - limit.available_bytes()).sum()
    }
}

/// A memory reservation for a response that is already in memory.
pub struct ResponseReservation {
    _memory: BudgetPermit,
    _allowance: Option<BudgetPermit>,
}

impl ResponseReservation {
    pub(super) fn new(memory: BudgetPermit, allowance: Option<BudgetPermit>) -> Self {
        Self { _memory: memory, _allowance: allowance }
    }

    /// Attaches the reservation to `bytes`, so that it is released when the last reference is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        attach_guard(bytes, self)
    }
}

/// Keeps `guard` until the last reference to `bytes` is dropped.
pub(crate) fn attach_guard(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(GuardedBytes { bytes, _guard: guard })
}

struct GuardedBytes<G> {
    bytes: Bytes,
    _guard: G,
}

impl<G> AsRef<[u8]> for GuardedBytes<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const LONG_TIMEOUT: Duration = Duration::from_secs(60);

    fn exhaust_budget(budget: &ResponseBudget, len: u64, class: ResponseClass) -> Vec<ResponseReservation> {
        std::iter::from_fn(|| budget.reserve_for_buffered_response(len, class, LONG_TIMEOUT).now_or_never().flatten())
            .collect()
    }

    #[tokio::test]
    async fn a_reservation_is_released_with_the_last_reference() {
        let budget = ResponseBudget::new(16 << 20);
        let rest = budget
            .reserve_for_buffered_response(1_000, ResponseClass::Small, LONG_TIMEOUT)
            .await
            .unwrap()
            .attach_to(Bytes::from_static(b"def"))
            .slice(2..);
        assert_eq!((budget.used_bytes(), &rest[..]), (1_000, &b"f"[..]));
        drop(rest);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_backup_chunks_leave_memory_for_listings_and_objects() {
        let budget = ResponseBudget::new(64 << 20);
        let chunks = exhaust_budget(&budget, 8 << 20, ResponseClass::Backup);
        let long_listings = exhaust_budget(&budget, 3 << 20, ResponseClass::Large);
        let listings = exhaust_budget(&budget, 300_000, ResponseClass::Small);
        assert!(chunks.len() > 1 && !long_listings.is_empty() && listings.len() > 20);
        assert!(budget.try_reserve_read(1 << 20, ConsumerPace::Unknown, false).is_some());
        assert!(budget.reserve_short_frame(ConsumerPace::Slow, 1, LONG_TIMEOUT).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn few_buffered_responses_wait_and_the_rest_are_rejected_immediately() {
        let budget = ResponseBudget::new(32 << 20);
        let held = exhaust_budget(&budget, 100_000, ResponseClass::Small);
        let waiting = (0..MAX_BUFFERED_WAITERS).map(async |_| {
            budget.reserve_for_buffered_response(100_000, ResponseClass::Small, LONG_TIMEOUT).await.is_some()
        });
        let mut waiting = futures::future::join_all(waiting);
        assert!((&mut waiting).now_or_never().is_none());
        assert!(
            budget
                .reserve_for_buffered_response(100_000, ResponseClass::Small, LONG_TIMEOUT)
                .now_or_never()
                .unwrap()
                .is_none()
        );
        drop(held);
        assert_eq!(waiting.await, [true; MAX_BUFFERED_WAITERS]);
    }
}
