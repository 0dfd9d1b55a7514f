//! The chunk store's public operations. Async methods are safe on runtime workers: blocking work runs on other threads.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, DiskService};
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::disk_share::{DiskIo, DiskScheduler, IoPriority};
use cairn_storage_base::runtime::{self, ThreadHandle};
use cairn_storage_base::supervisor::{StopDisk, SupervisedTask, tasks};
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, UnixMillis};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::commit::{self, CommitOp, PutOutcome};
use crate::copies::{CopyReader, ExistingCopy};
use crate::damage::{CopyDamage, LostSegments};
use crate::error::ChunkError;
use crate::hot::HotReads;
use crate::index::{ChunkIndex, ChunkIndexEntry, RecordLocation};
use crate::read::VerifiedCopy;
use crate::recover::{ChunkStoreDir, PayloadCheck, replay_segments_and_checkpoint};
use crate::shared::ChunkStoreState;
use crate::writer::{PutJob, SegmentWriter, WriterJob};
use crate::{ChunkStoreOptions, maintenance, rebuild};

/// The maximum number of queued index changes, and of queued puts (half in the writer's channel). Further requests fail
/// with `Busy`.
const QUEUE_CAPACITY: usize = 4096;
/// The maximum number of queued or running reads. Further reads fail with `Busy`.
const MAX_PENDING_READS: usize = 4096;
/// How many times an operation restarts because the chunk was concurrently deleted or replaced.
const MAX_PUT_ATTEMPTS: usize = 4;

/// A stored chunk's length and timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkStat {
    /// The chunk's length, in bytes.
    pub len: u32,
    /// When the chunk's record was written, by this disk's clock.
    pub stored_ms: UnixMillis,
    /// When the chunk was last put or touched (marked as in use by an upload), by this disk's clock.
    pub touched_ms: UnixMillis,
    /// When the chunk was marked as garbage, by this disk's clock; `None` if it is not marked.
    pub condemned_ms: Option<UnixMillis>,
}

/// A disk's space usage, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkStoreUsage {
    /// The size of the disk's file system.
    pub capacity: u64,
    /// The free space, including the reserve that puts must leave, but not the ballast file. At most about one second
    /// old.
    pub free: u64,
    /// The number of chunks on the disk.
    pub chunks: u64,
    /// The total size of the chunks, without record headers and padding.
    pub bytes: u64,
}

/// The chunks of one disk.
///
/// A put does not verify that the bytes match the id. Code that receives a chunk from the network must check it with
/// [`matches_chunk_id`]; a gateway in the same process has just computed the id.
pub struct ChunkStore {
    pub(crate) shared: Arc<ChunkStoreState>,
    jobs: mpsc::Sender<WriterJob>,
    ops: mpsc::Sender<CommitOp>,
    /// Limits the number of running reads.
    running_reads: Arc<Semaphore>,
    /// Limits the total number of waiting and running reads.
    pending_reads: Arc<Semaphore>,
    hot_reads: HotReads,
    scheduler: Arc<DiskScheduler>,
    threads: Mutex<Option<StoreThreads>>,
}

struct StoreThreads {
    writer: ThreadHandle,
    committer: ThreadHandle,
    maintenance: ThreadHandle,
}

impl ChunkStore {
    /// Opens or creates the chunk store of the disk at `dir`. Blocks while it verifies the records written since the
    /// last checkpoint, about two seconds' worth after a crash. The metrics recorder must already be installed, because
    /// the store creates its metric handles only once.
    ///
    /// Fails without changing anything if the store has a newer format or is in use, or `dir` holds something else.
    pub fn open(dir: &Path, options: ChunkStoreOptions) -> Result<Arc<Self>, ChunkError> {
        Self::open_with_index(dir, &rebuild::index_path(dir), options)
    }

    /// Like [`ChunkStore::open`], with the index in the directory `index`, whose parent must exist. Either function
    /// first rebuilds a missing index; see [`needs_index_rebuild`](crate::needs_index_rebuild).
    pub fn open_with_index(dir: &Path, index: &Path, options: ChunkStoreOptions) -> Result<Arc<Self>, ChunkError> {
        let store_dir = ChunkStoreDir::create_if_missing_and_lock(dir)?;
        rebuild::require_parent_dir(index)?;
        let segments = store_dir.open_segments(&options);
        if rebuild::has_segments_but_no_index(index, segments.dir()) {
            tracing::warn!(disk = %options.label, path = %index.display(), "rebuilding a missing chunk index");
            let report = rebuild::rebuild_and_replace_index(&store_dir, index, &segments, &options)?;
            tracing::info!(disk = %options.label, records = report.records, torn = report.torn, "rebuilt the chunk index");
        }
        rebuild::discard_partial_index(index)?;
        let index = ChunkIndex::open_or_create(index, &options)?;
        let (report, next_segment) = replay_segments_and_checkpoint(&index, &segments, &options, PayloadCheck::All)?;
        let summary = format!(
            "replayed {} records ({} bytes) from {} segments; {} torn records, {} unreadable segments",
            report.records,
            report.bytes,
            report.segments,
            report.torn,
            report.unreadable_segments.len()
        );
        if report.records > 0 || report.torn > 0 || !report.unreadable_segments.is_empty() {
            tracing::info!(disk = %options.label, report = summary, "the chunk store is open");
        } else {
            tracing::debug!(disk = %options.label, "the chunk store is open");
        }
        let committed = RecordLocation { segment: next_segment, offset: 0 };
        let running_reads = Arc::new(Semaphore::new(options.readers));
        let shared = Arc::new(ChunkStoreState::new(index, segments, options, committed, store_dir.lock));
        let unprobed_dir =
            Some(store_dir.root).filter(|root| !maintenance::probe_and_record_hole_support(&shared, root));
        maintenance::detect_lost_segment_files(&shared, 0, usize::MAX);
        maintenance::refresh_space_or_fail_disk(&shared);

        let (jobs, job_queue) = mpsc::channel(QUEUE_CAPACITY / 2);
        let (ops, op_queue) = mpsc::channel(QUEUE_CAPACITY);
        let writer = SegmentWriter::new(shared.clone(), ops.clone(), next_segment);
        let for_commit = shared.clone();
        let for_maintenance = shared.clone();
        let threads = StoreThreads {
            writer: spawn_store_thread(tasks::CHUNK_WRITE, &shared, move || writer.run(job_queue))?,
            committer: spawn_store_thread(tasks::CHUNK_COMMIT, &shared, move || commit::run(&for_commit, op_queue))?,
            maintenance: spawn_store_thread(tasks::CHUNK_KEEP, &shared, move || {
                maintenance::run_maintenance_loop(&for_maintenance, unprobed_dir)
            })?,
        };
        let pending_reads = Arc::new(Semaphore::new(MAX_PENDING_READS));
        let threads = Mutex::new(Some(threads));
        Ok(Arc::new(Self {
            shared,
            jobs,
            ops,
            running_reads,
            pending_reads,
            hot_reads: HotReads::new(),
            scheduler: Arc::default(),
            threads,
        }))
    }

    /// Stores the concatenation of `data`, at most 8 MiB, and returns once it is durable. An existing chunk is verified
    /// and touched instead, which clears its garbage mark; a damaged copy is replaced. A queued write completes even if
    /// the future is dropped.
    pub async fn put(&self, id: ChunkId, mut data: Vec<Bytes>) -> Result<(), DiskError> {
        let len: usize = data.iter().map(Bytes::len).sum();
        if len > MAX_CHUNK_LEN {
            return Err(DiskError::Refused(format!("a chunk is at most 8 MiB, not {len} bytes")));
        }
        let mut replaces = None;
        for _ in 0..MAX_PUT_ATTEMPTS {
            let entry = match self.append_unless_present(id, data, replaces).await? {
                PutOutcome::Stored => return Ok(()),
                PutOutcome::Exists(entry, returned_data) => {
                    data = returned_data;
                    entry
                }
            };
            if entry.len as usize != len {
                return Err(DiskError::Refused(format!("chunk {id} already exists with a different length")));
            }
            let bytes = data.clone();
            match self
                .run_blocking_read(move |reader| Ok(reader.verify_copy_or_mark_corrupt(&id, &entry, &bytes)))
                .await?
            {
                ExistingCopy::Good(at) if self.touch_at(vec![id], Some(at)).await? == [true] => return Ok(()),
                ExistingCopy::Good(_) | ExistingCopy::Gone => replaces = None,
                ExistingCopy::Bad(at) => replaces = Some(at),
            }
        }
        Err(DiskError::Busy)
    }

    async fn append_unless_present(
        &self,
        id: ChunkId,
        data: Vec<Bytes>,
        replaces: Option<RecordLocation>,
    ) -> Result<PutOutcome, DiskError> {
        let io = DiskIo::Write(data.iter().map(Bytes::len).sum());
        let is_background = IoPriority::current().is_some();
        let write = || async move {
            let (responder, response) = oneshot::channel();
            self.jobs
                .try_send(WriterJob::Put(PutJob { id, data, replaces, is_background, responder }))
                .map_err(disk_error_from_try_send)?;
            response.await.map_err(|_| closed_error())?
        };
        self.scheduler.run_io(io, write).await?
    }

    /// The scheduler of the disk's time. Puts, reads and verifications pass through it.
    pub fn scheduler(&self) -> &Arc<DiskScheduler> {
        &self.scheduler
    }

    /// Reads and verifies a range of a chunk's bytes, in pieces of up to 256 KiB. The good blocks of a damaged copy are
    /// served too.
    pub async fn get(&self, id: ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let parts = if let Some(bytes) = self.hot_reads.read_if_hot(&self.shared, &id, &range) {
            vec![bytes]
        } else {
            let requested = range.clone();
            let read = || self.run_blocking_read(move |reader| reader.read_verified_range(&id, requested));
            let parts = self.scheduler.run_io(DiskIo::Read(range.len()), read).await??;
            self.hot_reads.record_read(&self.shared, &id, &range);
            parts
        };
        self.shared.metrics.gets.increment(1);
        self.shared.metrics.get_bytes.increment(parts.iter().map(|part| part.len() as u64).sum());
        Ok(parts)
    }

    /// Marks chunks as in use and durably clears their garbage marks. Returns for each whether it exists and is not
    /// known to be damaged. Accepts at most `MAX_CHUNKS_PER_BODY` ids.
    pub async fn touch(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        self.touch_at(ids, None).await
    }

    async fn touch_at(&self, ids: Vec<ChunkId>, at: Option<RecordLocation>) -> Result<Vec<bool>, DiskError> {
        check_id_count(&ids)?;
        self.send_to_committer_and_wait(|responder| CommitOp::Touch { ids, at, responder }).await
    }

    /// Marks chunks as garbage, keeping the time of an earlier mark. Returns for each whether it exists. A crash may
    /// lose the marks.
    pub async fn mark_garbage(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        check_id_count(&ids)?;
        self.send_to_committer_and_wait(|responder| CommitOp::MarkGarbage { ids, responder }).await
    }

    /// Durably deletes a chunk if it has been marked as garbage for at least `grace_ms` by this disk's clock, and
    /// returns whether it did. A concurrent touch or put either comes first and keeps the chunk, or comes later and
    /// does not find it. Concurrent calls share an fsync. The space is reclaimed shortly afterwards.
    pub async fn delete_if_marked_past_grace(&self, id: ChunkId, grace_ms: u64) -> Result<bool, DiskError> {
        self.send_to_committer_and_wait(|responder| CommitOp::Sweep { id, grace_ms, responder }).await
    }

    pub(crate) async fn send_to_committer_and_wait<T>(
        &self,
        op: impl FnOnce(oneshot::Sender<Result<T, DiskError>>) -> CommitOp,
    ) -> Result<T, DiskError> {
        let (responder, response) = oneshot::channel();
        self.ops.try_send(op(responder)).map_err(disk_error_from_try_send)?;
        response.await.map_err(|_| closed_error())?
    }

    /// Looks up a chunk without reading it. Blocks, for microseconds if the index is cached.
    pub fn stat(&self, id: &ChunkId) -> Result<Option<ChunkStat>, DiskError> {
        Ok(self.shared.index.get(id)?.map(ChunkStat::from))
    }

    /// Lists up to `limit` chunks in id order, starting after the id `after`. Blocking.
    pub fn list(&self, after: Option<ChunkId>, limit: usize) -> Result<Vec<(ChunkId, ChunkStat)>, DiskError> {
        let entries = self.shared.index.list(after.as_ref(), limit)?;
        Ok(entries.into_iter().map(|(id, entry)| (id, entry.into())).collect())
    }

    /// Looks up a chunk without reading it, as [`ChunkStore::stat`] does, and also returns the copy's known damage.
    pub fn stat_with_damage(&self, id: &ChunkId) -> Result<Option<(ChunkStat, Option<CopyDamage>)>, DiskError> {
        let entry = self.shared.index.get(id)?;
        let damage = entry.as_ref().and_then(|entry| self.shared.segments.known_damage(id, entry));
        Ok(entry.map(|entry| (entry.into(), damage)))
    }

    /// Lists chunks as [`ChunkStore::list`] does, and also returns each copy's known damage.
    pub fn list_with_damage(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<(ChunkId, ChunkStat, Option<CopyDamage>)>, DiskError> {
        let describe = |(id, entry): (ChunkId, ChunkIndexEntry)| {
            let damage = self.shared.segments.known_damage(&id, &entry);
            (id, entry.into(), damage)
        };
        Ok(self.shared.index.list(after.as_ref(), limit)?.into_iter().map(describe).collect())
    }

    /// Returns the number of copies known to be corrupt, and up to `limit` of their ids.
    pub fn corrupt_copies(&self, limit: usize) -> (u64, Vec<ChunkId>) {
        self.shared.segments.corrupt.count_and_sample(limit)
    }

    /// The segments whose files were deleted or truncated.
    pub fn lost_segments(&self) -> &LostSegments {
        &self.shared.segments.lost
    }

    /// Whether the file system can punch holes, so that deleting a chunk frees its space. If not, see
    /// [`ChunkStore::removed_bytes`].
    pub fn can_punch_holes(&self) -> bool {
        self.shared.can_punch_holes.load(Ordering::Relaxed)
    }

    /// The bytes freed since opening by removing whole segments from a file system that cannot punch holes.
    pub fn removed_bytes(&self) -> u64 {
        self.shared.removed_bytes.load(Ordering::Relaxed)
    }

    /// Verifies a chunk's blocks and hash without writing. Unlike in [`ChunkStore::verify`], a record with a damaged
    /// header is `Corrupt` until a put replaces it.
    pub async fn verify_without_repair(&self, id: ChunkId) -> Result<(), DiskError> {
        let inspect = move |reader: CopyReader| match reader.verify(&id)? {
            (at, VerifiedCopy::HeaderDamaged(_)) if reader.mark_corrupt(&id, at, 0, None) => Err(DiskError::Corrupt),
            _ => Ok(()),
        };
        self.scheduler.run_io(self.verification_io(&id), || self.run_blocking_read(inspect)).await?
    }

    /// Verifies a chunk's blocks and hash. Returns `Corrupt` on a mismatch, and keeps the copy. Rewrites a record if
    /// only its header is damaged.
    pub async fn verify(&self, id: ChunkId) -> Result<(), DiskError> {
        let (at, verified) = self
            .scheduler
            .run_io(self.verification_io(&id), || self.run_blocking_read(move |reader| reader.verify(&id)))
            .await??;
        match verified {
            VerifiedCopy::Intact => Ok(()),
            VerifiedCopy::HeaderDamaged(data) => {
                tracing::warn!(disk = %self.shared.options.label, chunk = %id, "rewriting a damaged record header");
                self.append_unless_present(id, data, Some(at)).await.map(drop)
            }
        }
    }

    /// Returns the longest read that verifying a piece needs. Most callers have just looked the piece up.
    fn verification_io(&self, id: &ChunkId) -> DiskIo {
        // The cache's contents depend on RocksDB's threads, which a simulation does not control.
        let entry = self.shared.index.get_cached(id).filter(|_| !runtime::is_simulated());
        let len = entry.map_or(usize::MAX, |entry| entry.len as usize);
        DiskIo::Read(len.min(crate::read::VERIFY_READ_BYTES))
    }

    pub fn usage(&self) -> ChunkStoreUsage {
        let space = self.shared.free_space.current();
        let total = self.shared.segments.overall_totals();
        ChunkStoreUsage { capacity: space.capacity, free: space.free, chunks: total.chunks, bytes: total.bytes }
    }

    /// Changes the free space that puts must leave, which starts as [`ChunkStoreOptions::reserve_bytes`].
    pub fn set_reserve(&self, bytes: u64) {
        self.shared.free_space.reserve.store(bytes, Ordering::Relaxed);
    }

    /// Stops growing [`ChunkStoreOptions::ballast`] for as long as the store is open.
    pub fn stop_growing_ballast(&self) {
        self.shared.options.ballast.iter().for_each(|ballast| ballast.stop_growing());
    }

    /// Whether the disk has failed. A failed store accepts no more writes.
    pub fn has_failed(&self) -> bool {
        self.shared.has_failed()
    }

    /// Returns the cause of the disk's failure, if any.
    pub fn failure(&self) -> Option<&str> {
        self.shared.failure()
    }

    /// Whether the [failure](Self::failure) is that of the index.
    pub fn has_index_failed(&self) -> bool {
        self.shared.has_index_failed()
    }

    /// Returns the kind of the index's error, if the [failure](Self::failure) is that of the index.
    pub fn index_error_kind(&self) -> Option<DatabaseErrorKind> {
        self.shared.index_error_kind()
    }

    /// Marks the store as failed if a lookup has found the index corrupt. Only a rebuild from the segments repairs the
    /// index.
    pub fn fail_if_index_corrupt(&self) {
        if let Some((kind, message)) = self.shared.index.corruption() {
            self.shared.fail_disk_for_index_error("the chunk index is damaged", *kind, message);
        }
    }

    /// Returns one of RocksDB's integer properties of the index, or 0 if it is unavailable.
    pub fn index_property(&self, name: &str) -> u64 {
        self.shared.index.int_property(name)
    }

    /// Marks the store as failed, and makes the writes that wait in its index return an error. Reads keep working.
    pub fn fail_and_cancel_index_writes(&self, reason: &str) {
        self.shared.fail_disk_for_index_error("the chunk index takes no writes", DatabaseErrorKind::Other, &reason);
        self.shared.index.cancel_background_work();
    }

    /// Waits until the disk has failed.
    pub async fn wait_for_failure(&self) {
        self.shared.failed.cancelled().await;
    }

    /// Whether the disk has so much free space that checking it once per second is enough, assuming that the disk
    /// writes at most 8 GiB per second.
    pub fn is_far_from_full(&self) -> bool {
        self.shared.free_space.is_far_from_full()
    }

    /// Completes pending work, makes the index durable, and stops the store's threads. Later changes fail with
    /// `Unavailable`.
    pub async fn close(&self) -> Result<(), ChunkError> {
        self.stop_threads().await;
        let shared = self.shared.clone();
        let flush = move || {
            if shared.has_failed() {
                return Ok(());
            }
            maintenance::write_checkpoint_if_advanced(&shared, &mut RecordLocation::default())?;
            shared.index.flush()
        };
        let flushed = runtime::spawn_blocking(flush).await;
        flushed.unwrap_or_else(|error| Err(ChunkError::Unusable(error.to_string())))
    }

    /// Stops the threads, the writer first, so that its pending records are still committed.
    pub(crate) async fn stop_threads(&self) {
        let Some(threads) = self.threads.lock().take() else { return };
        let jobs = self.jobs.clone();
        let ops = self.ops.clone();
        let shared = self.shared.clone();
        let stop = move || {
            // A send fails only if the thread has already exited, so errors are ignored.
            let _ = runtime::block_on(jobs.send(WriterJob::Stop));
            let writer_exit = threads.writer.join();
            let _ = runtime::block_on(ops.send(CommitOp::Stop));
            let committer_exit = threads.committer.join();
            shared.maintenance.signal_stop();
            let maintenance_exit = threads.maintenance.join();
            if writer_exit.is_err() || committer_exit.is_err() || maintenance_exit.is_err() {
                shared.mark_failed("stopping", &"a thread of the chunk store panicked");
            }
        };
        if let Err(error) = runtime::spawn_blocking(stop).await {
            tracing::warn!(%error, "failed to stop the chunk store's threads");
        }
    }

    /// Runs a disk read on the blocking pool, with limited concurrency.
    async fn run_blocking_read<T: Send + 'static>(
        &self,
        work: impl FnOnce(CopyReader) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let queue_permit = self.pending_reads.clone().try_acquire_owned().map_err(|_| DiskError::Busy)?;
        let read_permit = self.running_reads.clone().acquire_owned().await.map_err(|_| closed_error())?;
        let reader = CopyReader { shared: self.shared.clone(), ops: self.ops.clone() };
        let work = move || {
            // Hold the permits until the work ends, even if the caller has stopped waiting.
            let _held = (queue_permit, read_permit);
            work(reader)
        };
        let result = runtime::spawn_blocking(work).await;
        result.unwrap_or_else(|error| Err(DiskError::Unavailable(error.to_string())))
    }
}

impl Drop for ChunkStore {
    /// Signals the maintenance thread to stop. The writer and committer exit when their queues close and drain.
    fn drop(&mut self) {
        self.shared.maintenance.signal_stop();
    }
}

impl DiskService for ChunkStore {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        self.put(id, data).boxed()
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        self.get(id, range).boxed()
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        self.touch(ids).boxed()
    }
}

impl From<ChunkIndexEntry> for ChunkStat {
    fn from(entry: ChunkIndexEntry) -> Self {
        let ChunkIndexEntry { len, stored_ms, touched_ms, marked_ms: condemned_ms, .. } = entry;
        Self { len, stored_ms, touched_ms, condemned_ms }
    }
}

/// Whether the concatenated bytes hash to the chunk's id or, for a shard, to the hash that ends it. Takes milliseconds
/// of CPU time for 8 MiB.
pub fn matches_chunk_id(id: &ChunkId, data: &[Bytes]) -> bool {
    cairn_storage_base::shard::is_piece_intact(id, data)
}

fn spawn_store_thread(
    task: SupervisedTask<StopDisk>,
    shared: &Arc<ChunkStoreState>,
    body: impl FnOnce() + Send + 'static,
) -> Result<ThreadHandle, ChunkError> {
    let shared = shared.clone();
    task.start_thread(shared.options.label.clone(), body, move |panicked| {
        shared.mark_failed("internal error", &panicked)
    })
    .map_err(ChunkError::io_mapper("failed to start a thread"))
}

fn check_id_count(ids: &[ChunkId]) -> Result<(), DiskError> {
    if ids.len() > MAX_CHUNKS_PER_BODY {
        return Err(DiskError::Refused(format!("too many chunks in one request (limit {MAX_CHUNKS_PER_BODY})")));
    }
    Ok(())
}

fn disk_error_from_try_send<T>(error: TrySendError<T>) -> DiskError {
    match error {
        TrySendError::Full(_) => DiskError::Busy,
        TrySendError::Closed(_) => closed_error(),
    }
}

fn closed_error() -> DiskError {
    DiskError::Unavailable("the chunk store is closed".into())
}
