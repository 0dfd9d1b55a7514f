//! Fair queuing between small and large work. While both queues have waiters, they alternate in turns of about
//! [`BYTES_PER_TURN`] bytes. So a small upload waits for only one or two large chunks, and a flood of small uploads cannot
//! starve large ones.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::AbortOnDropHandle;

use crate::types::MAX_CHUNK_LEN;

/// Work below this many bytes is small. That includes 1 MiB, even with the overhead of encryption.
const LARGE_THRESHOLD: u64 = 2 << 20;
/// The bytes that one queue may process per turn.
const BYTES_PER_TURN: usize = MAX_CHUNK_LEN;
/// The minimum cost of any work, in bytes: even tiny work needs system calls and a record on disk.
const MIN_COST: usize = 64 << 10;

/// Selects the queue for small work or the queue for large work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizeClass {
    Small,
    Large,
}

impl SizeClass {
    /// Classifies a body, chunk or range of `len` bytes.
    #[inline]
    pub fn for_len(len: u64) -> Self {
        if len < LARGE_THRESHOLD { Self::Small } else { Self::Large }
    }
}

/// A semaphore whose waiters are queued by the size of their work, with fair turns for small and large work.
pub struct FairSemaphore {
    /// The permits, granted in order of arrival to the waiters that have passed their queue's admission.
    permits: Arc<Semaphore>,
    /// Each queue's admission: at most [`BYTES_PER_TURN`] bytes of that queue's work wait for `permits` at a time.
    small_admission: Semaphore,
    large_admission: Semaphore,
}

impl FairSemaphore {
    /// Creates a semaphore with `count` permits, capped at the maximum.
    pub fn new(count: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self {
            permits,
            small_admission: Semaphore::new(BYTES_PER_TURN),
            large_admission: Semaphore::new(BYTES_PER_TURN),
        })
    }

    /// Returns the number of permits that are neither held nor awaited.
    #[inline]
    pub fn available_permits(&self) -> usize {
        self.permits.available_permits()
    }

    /// Takes `count` permits if they are available now.
    #[inline]
    pub fn try_acquire(&self, count: u32) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_many_owned(count).ok()
    }

    /// Waits in the queue of `size` for `count` permits to process `bytes`. Dropping the future leaves the queue. Free
    /// permits are taken immediately, even while others are being admitted. Returns `None` if the runtime shuts down.
    pub async fn acquire(self: &Arc<Self>, count: u32, size: SizeClass, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if let Some(permit) = self.try_acquire(count) {
            return Some(permit);
        }
        let this = self.clone();
        // Wait in a task, because a caller that is not polled would block its queue.
        let wait_task = tokio::spawn(async move {
            let admission = if size == SizeClass::Small { &this.small_admission } else { &this.large_admission };
            let _admission_permit =
                admission.acquire_many(u32::try_from(bytes.clamp(MIN_COST, BYTES_PER_TURN)).ok()?).await.ok()?;
            this.permits.clone().acquire_many_owned(count).await.ok()
        });
        AbortOnDropHandle::new(wait_task).await.ok()?
    }
}

/// A small-work and a large-work queue for a thread that runs one job at a time. Each job is kept with its length in
/// bytes.
pub struct FairJobQueue<T> {
    small: VecDeque<(usize, T)>,
    large: VecDeque<(usize, T)>,
    /// How many more bytes of small jobs than of large jobs have been served; negative if fewer.
    small_lead_bytes: isize,
}

impl<T> Default for FairJobQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> FairJobQueue<T> {
    pub fn new() -> Self {
        Self { small: VecDeque::new(), large: VecDeque::new(), small_lead_bytes: 0 }
    }

    pub fn len(&self) -> usize {
        self.small.len() + self.large.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn push(&mut self, bytes: usize, job: T) {
        let queue =
            if SizeClass::for_len(bytes as u64) == SizeClass::Small { &mut self.small } else { &mut self.large };
        queue.push_back((bytes.clamp(MIN_COST, BYTES_PER_TURN), job));
    }

    /// Removes the first job of the queue that has been served less, or of the other queue if that one is empty.
    pub fn pop(&mut self) -> Option<T> {
        let is_small = self.large.is_empty() || (self.small_lead_bytes <= 0 && !self.small.is_empty());
        let (queue, sign) = if is_small { (&mut self.small, 1) } else { (&mut self.large, -1) };
        let (bytes, job) = queue.pop_front()?;
        self.small_lead_bytes = (self.small_lead_bytes + sign * bytes.cast_signed())
            .clamp(-BYTES_PER_TURN.cast_signed(), BYTES_PER_TURN.cast_signed());
        Some(job)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use parking_lot::Mutex;
    use proptest::prelude::*;
    use tokio::task::JoinSet;
    use tokio::time::{sleep, timeout};

    use super::*;

    const MIB: usize = 1 << 20;
    /// With the clock paused, a sleep of this length ends once all tasks are waiting.
    const SETTLE_DELAY: Duration = Duration::from_millis(1);

    /// Returns the order in which waiters with these lengths get a single permit.
    async fn observe_grant_order(lengths: &[usize]) -> Vec<usize> {
        let permits = FairSemaphore::new(1);
        let order = Arc::new(Mutex::new(Vec::new()));
        let held = permits.try_acquire(1).unwrap();
        let mut tasks = JoinSet::new();
        for &len in lengths {
            let permits = permits.clone();
            let order = order.clone();
            tasks.spawn(async move {
                let _permit = permits.acquire(1, SizeClass::for_len(len as u64), len).await.unwrap();
                order.lock().push(len);
                sleep(SETTLE_DELAY).await;
            });
            sleep(SETTLE_DELAY).await;
        }
        drop(held);
        tasks.join_all().await;
        assert_eq!(permits.available_permits(), 1);
        order.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn small_and_large_waiters_alternate_in_turns_of_equal_bytes() {
        let order = observe_grant_order(&[vec![BYTES_PER_TURN; 30], vec![MIB]].concat()).await;
        assert_eq!(order.iter().position(|len| *len == MIB), Some(1));
        let order = observe_grant_order(&[vec![MIB; 30], vec![BYTES_PER_TURN; 2]].concat()).await;
        assert_eq!(order, [&[MIB; 8][..], &[BYTES_PER_TURN], &[MIB; 8], &[BYTES_PER_TURN], &[MIB; 14]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_or_unpolled_waiter_does_not_block_its_queue() {
        let permits = FairSemaphore::new(2);
        let held = permits.try_acquire(2).unwrap();
        assert!(timeout(SETTLE_DELAY, permits.acquire(2, SizeClass::Large, BYTES_PER_TURN)).await.is_err());
        let mut unpolled = permits.acquire(1, SizeClass::Large, BYTES_PER_TURN).boxed();
        assert!(timeout(SETTLE_DELAY, &mut unpolled).await.is_err());
        let mut next = permits.acquire(1, SizeClass::Large, BYTES_PER_TURN).boxed();
        assert!(timeout(SETTLE_DELAY, &mut next).await.is_err());
        drop(held);
        assert!(timeout(SETTLE_DELAY, next).await.unwrap().is_some());
        drop(unpolled);
        sleep(SETTLE_DELAY).await;
        assert_eq!(permits.available_permits(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_job_waits_for_at_most_128_tiny_jobs() {
        let lengths = [vec![1; 300], vec![BYTES_PER_TURN; 2]].concat();
        let mut jobs = FairJobQueue::new();
        lengths.iter().for_each(|len| jobs.push(*len, *len));
        for order in [observe_grant_order(&lengths).await, std::iter::from_fn(|| jobs.pop()).collect()] {
            let mut runs = order.split(|len| *len == BYTES_PER_TURN).take(2);
            assert!(runs.all(|tiny| tiny.len() <= 128), "{order:?}");
        }
    }

    proptest! {
        #[test]
        fn jobs_of_a_size_keep_their_order_and_neither_size_gets_far_ahead(
            lengths in prop::collection::vec(prop_oneof![1..2 * MIB, 2 * MIB..=BYTES_PER_TURN], 0..100),
        ) {
            let queue_of = |len: usize| usize::from(len >= 2 * MIB);
            let mut jobs = FairJobQueue::new();
            let mut model = [VecDeque::new(), VecDeque::new()];
            let mut done = [0usize; 2];
            for (number, len) in lengths.into_iter().enumerate() {
                jobs.push(len, (number, len));
                model[queue_of(len)].push_back(number);
            }
            while let Some((number, len)) = jobs.pop() {
                let both_wait = model.iter().all(|queue| !queue.is_empty());
                prop_assert_eq!(model[queue_of(len)].pop_front(), Some(number));
                prop_assert_eq!(jobs.len(), model[0].len() + model[1].len());
                done[queue_of(len)] += len.max(MIN_COST);
                prop_assert!(!both_wait || done[0].abs_diff(done[1]) <= BYTES_PER_TURN, "{:?}", done);
            }
            prop_assert!(model.iter().all(VecDeque::is_empty));
        }
    }
}
