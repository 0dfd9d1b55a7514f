//! Group commit for a disk's Raft logs and votes. One thread collects the writes of all replicas on the disk, writes
//! them as one batch, fsyncs once, and notifies each caller. The higher the load, the more writes share an fsync.
//!
//! A failed fsync is never retried, because the kernel may have dropped the pages. It fails the database until it is reopened.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use std::{io, mem};

use bytes::Bytes;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::disk_share::{DiskIo, DiskScheduler};
use cairn_storage_base::memory;
use cairn_storage_base::runtime::{self, Condvar, ThreadHandle};
use cairn_storage_base::supervisor::{self, TaskPanic, tasks};
use cairn_storage_base::types::DiskId;
use parking_lot::Mutex;
use rocksdb::{DB, WriteBatch};
use tokio::sync::{Notify, watch};

use super::damage::classify_io_error;
use super::watermark::RecentWatermarkFile;
use super::writer_families;

/// One write to a replica's Raft log, or to its records in the state column family.
pub(crate) enum RaftDbChange {
    /// Stores a log entry, whose value is `head` followed by `commands`.
    PutEntry {
        key: [u8; 20],
        head: Vec<u8>,
        commands: Bytes,
    },
    /// Deletes the keys in `from..to`.
    DeleteEntries {
        from: [u8; 20],
        to: [u8; 20],
    },
    PutState {
        key: [u8; 13],
        value: Vec<u8>,
    },
    DeleteState {
        key: [u8; 13],
    },
}

/// Completion callback, called once on the writer's thread. Must not block.
type WriteCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

struct RaftWriteRequest {
    changes: Vec<RaftDbChange>,
    sync: bool,
    bytes: usize,
    on_done: WriteCallback,
}

/// Replicas wait while this many bytes are queued or being written, so that a hung disk cannot exhaust memory.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// A batch of queued changes is written as soon as it reaches this many bytes.
const MAX_BATCH_BYTES: usize = 16 << 20;

/// The largest capacity at which the buffer for joining an entry's parts is reused. Fresh memory costs more than the
/// copy.
const MAX_SCRATCH_BYTES: usize = 256 << 10;

/// Whether RocksDB reports only that an earlier write or fsync of its log has failed, which another thread has run.
fn hides_cause(why: &str) -> bool {
    why.contains("Seen error. Skip writing buffer") || why.contains("Writer has previous error")
}

#[derive(Default)]
struct RaftWriteQueue {
    requests: Vec<RaftWriteRequest>,
    /// The bytes of the requests that are queued or being written.
    bytes: usize,
    stopping: bool,
}

/// Closes the queue however its thread ends. Abandoned requests would keep the database open.
struct CloseOnDrop<'a>(&'a Mutex<RaftWriteQueue>);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        let _abandoned =
            mem::replace(&mut *self.0.lock(), RaftWriteQueue { stopping: true, ..RaftWriteQueue::default() });
    }
}

/// A writer's counters since it was started.
#[derive(Debug, Default)]
pub struct WriterStatistics {
    /// The number of requests processed: appends, votes, truncations and purges.
    pub requests: AtomicU64,
    /// The number of write batches that were fsynced.
    pub syncs: AtomicU64,
}

pub(crate) struct RaftLogWriter {
    disk: DiskId,
    queue: Mutex<RaftWriteQueue>,
    request_available: Condvar,
    batch_written: Notify,
    thread: Mutex<Option<ThreadHandle>>,
    failure: watch::Sender<Option<Arc<str>>>,
    failure_kind: OnceLock<DatabaseErrorKind>,
    synced_sequence: AtomicU64,
    watermark: RecentWatermarkFile,
    statistics: WriterStatistics,
    /// The scheduler of the disk's time, if chunks are on the same device.
    pub(crate) scheduler: OnceLock<Arc<DiskScheduler>>,
    /// Whether the disk is so full that all optional writes are rejected or postponed; see `group::space`.
    pub(crate) is_exhausted: AtomicBool,
    #[cfg(test)]
    fail_next_write: AtomicBool,
    #[cfg(test)]
    is_hung: AtomicBool,
}

impl RaftLogWriter {
    pub(crate) fn start(disk: DiskId, db: Arc<DB>, watermark: RecentWatermarkFile) -> io::Result<Arc<Self>> {
        let writer = Arc::new(Self {
            disk,
            queue: Mutex::default(),
            request_available: Condvar::default(),
            batch_written: Notify::new(),
            thread: Mutex::default(),
            failure: watch::Sender::new(None),
            failure_kind: OnceLock::new(),
            synced_sequence: AtomicU64::new(0),
            watermark,
            statistics: WriterStatistics::default(),
            scheduler: OnceLock::new(),
            is_exhausted: AtomicBool::new(false),
            #[cfg(test)]
            fail_next_write: Default::default(),
            #[cfg(test)]
            is_hung: Default::default(),
        });
        let runner = writer.clone();
        let owner = writer.clone();
        let stop_disk = move |panicked: TaskPanic| owner.mark_failed(&panicked.to_string());
        let thread = tasks::META_WRITER.start_thread(disk.to_string(), move || runner.run(&db), stop_disk)?;
        *writer.thread.lock() = Some(thread);
        Ok(writer)
    }

    /// Waits until the queue has capacity. Call it before submitting large writes.
    pub(crate) async fn wait_for_capacity(&self) {
        loop {
            let written = self.batch_written.notified();
            if self.queue.lock().bytes < memory::scale_to_budget(MAX_QUEUED_BYTES, 4 << 20) {
                return;
            }
            written.await;
        }
    }

    /// Queues changes, in order with all that were queued before. With `sync` they are fsynced before `on_done` is called.
    pub(crate) fn enqueue_with_callback(
        &self,
        changes: Vec<RaftDbChange>,
        sync: bool,
        on_done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        let bytes = changes
            .iter()
            .map(|change| match change {
                RaftDbChange::PutEntry { head, commands, .. } => head.len() + commands.len() + 32,
                _ => 64,
            })
            .sum();
        let mut queue = self.queue.lock();
        if queue.stopping {
            drop(queue);
            on_done(Err(io::Error::other("the disk's metadata is closed")));
            return;
        }
        queue.bytes += bytes;
        queue.requests.push(RaftWriteRequest { changes, sync, bytes, on_done: Box::new(on_done) });
        if queue.requests.len() == 1 {
            self.request_available.notify_one();
        }
    }

    /// Submits immediately, like [`RaftLogWriter::enqueue_with_callback`], and returns a future for the result.
    pub(crate) fn write(
        &self,
        changes: Vec<RaftDbChange>,
        sync: bool,
    ) -> impl Future<Output = io::Result<()>> + Send + use<> {
        let (tx, rx) = tokio::sync::oneshot::channel();
        self.enqueue_with_callback(changes, sync, move |result| {
            // The caller may have stopped waiting.
            let _ = tx.send(result);
        });
        async move { rx.await.unwrap_or_else(|_| Err(io::Error::other("the disk's metadata is closed"))) }
    }

    pub(crate) fn watch_failure(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.failure.subscribe()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    pub(crate) fn statistics(&self) -> &WriterStatistics {
        &self.statistics
    }

    /// Returns the database's sequence number as of this writer's last fsync.
    pub(crate) fn synced_sequence(&self) -> u64 {
        self.synced_sequence.load(Ordering::Relaxed)
    }

    pub(crate) fn failure_kind(&self) -> DatabaseErrorKind {
        self.failure_kind.get().copied().unwrap_or(DatabaseErrorKind::Other)
    }

    pub(crate) fn mark_failed(&self, why: &str) {
        self.mark_failed_with_kind(DatabaseErrorKind::Other, why);
    }

    /// Records the first failure. If that does not name its cause, the disk counts as full, so that it is reopened,
    /// unless the thread whose write has failed then reports an error of the device.
    pub(crate) fn mark_failed_with_kind(&self, kind: DatabaseErrorKind, why: &str) {
        let is_first = self.failure.send_if_modified(|failure| {
            let is_first = failure.is_none();
            self.failure_kind.get_or_init(|| kind);
            match failure {
                None if hides_cause(why) => *failure = Some(format!("{why} (probably no space left)").into()),
                None => *failure = Some(why.into()),
                Some(first) if hides_cause(first) && kind == DatabaseErrorKind::DeviceError => *first = why.into(),
                Some(_) => {}
            }
            is_first
        });
        if is_first {
            tracing::error!(disk = %self.disk, why, "the disk's metadata has failed");
            metrics::counter!("cairn_meta_disk_failures_total").increment(1);
        }
    }

    /// Writes the queued requests and stops the thread.
    pub(crate) fn drain_and_stop(&self) {
        self.queue.lock().stopping = true;
        self.request_available.notify_one();
        let thread = self.thread.lock().take();
        // The caller may be that thread, if a callback drops the last reference.
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!(disk = %self.disk, "the writer of the disk's metadata panicked");
        }
    }

    /// Makes the next write fail as a broken disk would.
    #[cfg(test)]
    pub(crate) fn fail_next_write(&self) {
        self.fail_next_write.store(true, Ordering::SeqCst);
    }

    /// Blocks writes, like a hung disk, until it is called with `false`.
    #[cfg(test)]
    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.is_hung.store(is_hung, Ordering::SeqCst);
    }

    fn run(&self, db: &DB) {
        let _close = CloseOnDrop(&self.queue);
        let mut scratch = Vec::new();
        loop {
            let (requests, stopping) = {
                let mut queue = self.queue.lock();
                while queue.requests.is_empty() && !queue.stopping {
                    self.request_available.wait(&mut queue);
                }
                (mem::take(&mut queue.requests), queue.stopping)
            };
            if requests.is_empty() && stopping {
                return;
            }
            supervisor::mark_thread_busy();
            self.write_all(db, requests, &mut scratch);
            supervisor::mark_thread_idle();
            if scratch.capacity() > MAX_SCRATCH_BYTES {
                scratch = Vec::new();
            }
        }
    }

    /// Writes the requests in batches of about [`MAX_BATCH_BYTES`] at most.
    fn write_all(&self, db: &DB, requests: Vec<RaftWriteRequest>, scratch: &mut Vec<u8>) {
        let mut batch = Vec::with_capacity(requests.len());
        let mut bytes = 0;
        for request in requests {
            bytes += request.bytes;
            batch.push(request);
            if bytes >= memory::scale_to_budget(MAX_BATCH_BYTES, 1 << 20) {
                self.write_batch_and_run_callbacks(db, mem::take(&mut batch), scratch);
                bytes = 0;
            }
        }
        if !batch.is_empty() {
            self.write_batch_and_run_callbacks(db, batch, scratch);
        }
    }

    fn write_batch_and_run_callbacks(&self, db: &DB, requests: Vec<RaftWriteRequest>, scratch: &mut Vec<u8>) {
        let sync = requests.iter().any(|request| request.sync);
        let result = if self.has_failed() {
            Err(io::Error::other("the disk's metadata has failed"))
        } else {
            self.try_write(db, &requests, sync, scratch)
        };
        if let Err(error) = &result {
            self.mark_failed_with_kind(classify_io_error(error), &error.to_string());
        }
        self.statistics.requests.fetch_add(requests.len() as u64, Ordering::Relaxed);
        self.queue.lock().bytes -= requests.iter().map(|request| request.bytes).sum::<usize>();
        self.batch_written.notify_waiters();
        for request in requests {
            (request.on_done)(match &result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::other(error.to_string())),
            });
        }
    }

    fn try_write(&self, db: &DB, requests: &[RaftWriteRequest], sync: bool, scratch: &mut Vec<u8>) -> io::Result<()> {
        let (log, state) = writer_families(db)?;
        let mut batch = WriteBatch::with_capacity_bytes(requests.iter().map(|request| request.bytes).sum());
        for change in requests.iter().flat_map(|request| &request.changes) {
            match change {
                RaftDbChange::PutEntry { key, head, commands } => {
                    scratch.clear();
                    scratch.reserve_exact(head.len() + commands.len());
                    scratch.extend_from_slice(head);
                    scratch.extend_from_slice(commands);
                    batch.put_cf(&log, key, scratch.as_slice());
                }
                RaftDbChange::DeleteEntries { from, to } => batch.delete_range_cf(&log, from, to),
                RaftDbChange::PutState { key, value } => batch.put_cf(&state, key, value),
                RaftDbChange::DeleteState { key } => batch.delete_cf(&state, key),
            }
        }
        #[cfg(test)]
        while self.is_hung.load(Ordering::SeqCst) {
            std::thread::park_timeout(std::time::Duration::from_millis(1));
        }
        #[cfg(test)]
        if self.fail_next_write.load(Ordering::SeqCst) {
            return Err(io::Error::other("broken by a test"));
        }
        let share = self.scheduler.get().filter(|_| sync);
        let _operation = share.map(|share| share.track_client_io(DiskIo::Write(batch.size_in_bytes())));
        if sync {
            runtime::simulate_sync(db.path(), batch.size_in_bytes())?;
        }
        // Write and fsync separately, so that state machines writing to the database meanwhile do not wait for the
        // fsync.
        db.write(batch).map_err(io::Error::other)?;
        if sync {
            let sequence = db.latest_sequence_number();
            let started = Instant::now();
            db.flush_wal(true).map_err(io::Error::other)?;
            self.synced_sequence.store(sequence, Ordering::Relaxed);
            self.watermark.record(sequence);
            self.statistics.syncs.fetch_add(1, Ordering::Relaxed);
            metrics::histogram!("cairn_meta_sync_seconds").record(started.elapsed());
            metrics::histogram!("cairn_meta_sync_requests").record(requests.len() as f64);
        } else {
            db.flush_wal(false).map_err(io::Error::other)?;
        }
        Ok(())
    }
}
