//! The reads that a stream has started, and their removal when its consumer pauses.
//!
//! A stream runs only while its consumer polls it. In between it parks its reads, where one task for all streams can
//! discard them. The stream then repeats them.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_storage_base::supervisor::tasks;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::error::ReadError;
use crate::response_budget::{BudgetPermit, ResponseBudget};

/// How long reads stay parked while memory is plentiful, and while it is not.
const PARK_TIMEOUT: Duration = Duration::from_secs(2);
const LOW_MEMORY_PARK_TIMEOUT: Duration = Duration::from_millis(200);
const REAP_INTERVAL: Duration = Duration::from_millis(100);

/// An in-flight read of one range.
pub(super) struct PendingRead {
    pub len: usize,
    /// Yields the bytes, and the time that reading them took.
    pub response: BoxFuture<'static, Result<(Vec<Bytes>, Duration), ReadError>>,
    pub memory: BudgetPermit,
}

/// Consecutive reads that begin at a stream's position. Dropping them cancels them.
#[derive(Default)]
pub(super) struct ReadAheadQueue {
    /// The rest of the first read, once it is complete, and at least as much memory.
    ready: VecDeque<Bytes>,
    ready_memory: Option<BudgetPermit>,
    pending: VecDeque<PendingRead>,
    /// The bytes in `ready` and `pending`.
    len: usize,
    /// Counts the stream among those that share the memory for large windows.
    pub window_share: Option<Arc<()>>,
}

impl ReadAheadQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Returns the length of the next buffer, if it has arrived.
    pub(super) fn next_buffer_len(&self) -> Option<usize> {
        self.ready.front().map(Bytes::len)
    }

    pub(super) fn push(&mut self, read: PendingRead) {
        self.len += read.len;
        self.pending.push_back(read);
    }

    /// Waits for the first pending read, and returns its length and latency.
    pub(super) async fn await_and_buffer_first_read(&mut self) -> Result<(usize, Duration), ReadError> {
        let read = self.pending.pop_front().ok_or(ReadError::Manifest)?;
        let (mut buffers, latency) = read.response.await?;
        if buffers.iter().map(Bytes::len).sum::<usize>() != read.len {
            return Err(ReadError::Manifest);
        }
        buffers.retain(|buffer| !buffer.is_empty());
        (self.ready, self.ready_memory) = (buffers.into(), Some(read.memory));
        Ok((read.len, latency))
    }

    /// Removes the next buffer, for which the caller has reserved other memory.
    pub(super) fn take_buffer(&mut self) -> Option<Bytes> {
        let buffer = self.ready.pop_front()?;
        self.len -= buffer.len();
        self.ready_memory.take_if(|_| self.ready.is_empty());
        drop(self.ready_memory.as_mut().and_then(|memory| memory.split(buffer.len())));
        Some(buffer)
    }

    /// Moves up to `max_len` bytes into an allocation of their own, and returns it with its memory. If the budget has
    /// none for it, the rest of the reads is discarded.
    pub(super) fn take_bytes_with_reservation(
        &mut self,
        max_len: usize,
        budget: &ResponseBudget,
    ) -> Option<(Bytes, BudgetPermit)> {
        let len = max_len.min(self.ready.iter().map(Bytes::len).sum());
        let mut copy = Vec::with_capacity(len);
        while copy.len() < len {
            let buffer = self.ready.front_mut()?;
            let part_len = buffer.len().min(len - copy.len());
            copy.extend_from_slice(&buffer[..part_len]);
            buffer.advance(part_len);
            if buffer.is_empty() {
                self.ready.pop_front();
            }
        }
        self.len -= len;
        let memory = if self.ready.is_empty() {
            self.ready_memory.take()?.split(len)
        } else {
            budget.try_reserve_copy(len).or_else(|| std::mem::take(self).ready_memory?.split(len))
        };
        Some((copy.into(), memory?))
    }
}

/// The reads that one stream has parked, and since when.
pub(super) type ParkedReads = Mutex<Option<(ReadAheadQueue, Instant)>>;

/// Discards reads that have been parked for too long. Its task runs while it has a stream to watch.
pub(super) struct ParkedReadReaper {
    budget: Arc<ResponseBudget>,
    streams: Mutex<Vec<Weak<ParkedReads>>>,
}

impl ParkedReadReaper {
    pub(super) fn new(budget: Arc<ResponseBudget>) -> Arc<Self> {
        Arc::new(Self { budget, streams: Mutex::default() })
    }

    pub(super) fn register_stream(self: &Arc<Self>) -> Arc<ParkedReads> {
        let parked = Arc::default();
        let mut streams = self.streams.lock();
        if streams.is_empty() {
            tasks::READ_AHEAD_SWEEP.spawn(self.clone(), Self::run);
        }
        streams.push(Arc::downgrade(&parked));
        parked
    }

    async fn run(self: Arc<Self>) {
        loop {
            sleep(REAP_INTERVAL).await;
            let streams = self.prune_and_list_streams();
            if streams.is_empty() {
                return;
            }
            let park_timeout = if self.budget.is_memory_low() { LOW_MEMORY_PARK_TIMEOUT } else { PARK_TIMEOUT };
            for parked in streams.iter().filter_map(Weak::upgrade) {
                // Freed after the lock is released.
                let _discarded = parked.lock().take_if(|(_, parked_at)| parked_at.elapsed() >= park_timeout);
            }
        }
    }

    fn prune_and_list_streams(&self) -> Vec<Weak<ParkedReads>> {
        let mut streams = self.streams.lock();
        streams.retain(|parked| parked.strong_count() > 0);
        streams.clone()
    }
}
