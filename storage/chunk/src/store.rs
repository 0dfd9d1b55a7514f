//! The chunk store's public operations. Async methods are safe on runtime workers: blocking work runs on other threads.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, DiskService};
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::disk_share::{DiskShare, Io, Priority};
use cairn_storage_base::runtime::{self, Thread};
use cairn_storage_base::supervisor::{StopDisk, Task, tasks};
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, UnixMillis};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::commit::{self, Op, Put};
use crate::copies::{Copies, Copy};
use crate::damage::{Damage, LostSegments};
use crate::error::ChunkError;
use crate::hot::HotReads;
use crate::index::{Entry, Index, Location};
use crate::read::Verified;
use crate::recover::{Payloads, StoreDir, recover};
use crate::shared::Shared;
use crate::writer::{Job, PutJob, Writer};
use crate::{Options, maintenance, rebuild};

/// The maximum number of queued index changes, and of queued puts (half in the writer's channel). Further requests fail
/// with `Busy`.
const QUEUE: usize = 4096;
/// The maximum number of queued or running reads. Further reads fail with `Busy`.
const READS: usize = 4096;
/// How many times an operation restarts because the chunk was concurrently deleted or replaced.
const ROUNDS: usize = 4;

/// A stored chunk's length and timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkInfo {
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
pub struct Usage {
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
/// [`hashes_to`]; a gateway in the same process has just computed the id.
pub struct ChunkStore {
    pub(crate) shared: Arc<Shared>,
    jobs: mpsc::Sender<Job>,
    ops: mpsc::Sender<Op>,
    /// Limits the number of running reads.
    readers: Arc<Semaphore>,
    /// Limits the total number of waiting and running reads.
    reads: Arc<Semaphore>,
    hot: HotReads,
    share: Arc<DiskShare>,
    threads: Mutex<Option<Threads>>,
}

struct Threads {
    writer: Thread,
    committer: Thread,
    keeper: Thread,
}

impl ChunkStore {
    /// Opens or creates the chunk store of the disk at `dir`. Blocks while it verifies the records written since the
    /// last checkpoint, about two seconds' worth after a crash. The metrics recorder must already be installed, because
    /// the store creates its metric handles only once.
    ///
    /// Fails without changing anything if the store has a newer format or is in use, or `dir` holds something else.
    pub fn open(dir: &Path, options: Options) -> Result<Arc<Self>, ChunkError> {
        Self::open_with_index(dir, &rebuild::index_path(dir), options)
    }

    /// Like [`ChunkStore::open`], with the index in the directory `index`, whose parent must exist. Either function
    /// first rebuilds a missing index; see [`needs_index_rebuild`](crate::needs_index_rebuild).
    pub fn open_with_index(dir: &Path, index: &Path, options: Options) -> Result<Arc<Self>, ChunkError> {
        let home = StoreDir::take(dir)?;
        rebuild::require_parent(index)?;
        let segments = home.segments(&options);
        if rebuild::is_lost(index, segments.dir()) {
            tracing::warn!(disk = %options.label, path = %index.display(), "rebuilding a missing chunk index");
            let report = rebuild::replace_index(&home, index, &segments, &options)?;
            tracing::info!(disk = %options.label, records = report.records, torn = report.torn, "rebuilt the chunk index");
        }
        rebuild::discard_partial(index)?;
        let index = Index::open(index, &options)?;
        let (report, next) = recover(&index, &segments, &options, Payloads::All)?;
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
        let committed = Location { segment: next, offset: 0 };
        let readers = Arc::new(Semaphore::new(options.readers));
        let shared = Arc::new(Shared::new(index, segments, options, committed, home.lock));
        let untested = Some(home.root).filter(|root| !maintenance::test_holes(&shared, root));
        maintenance::check_segments(&shared, 0, usize::MAX);
        maintenance::check_disk(&shared);

        let (jobs, job_queue) = mpsc::channel(QUEUE / 2);
        let (ops, op_queue) = mpsc::channel(QUEUE);
        let writer = Writer::new(shared.clone(), ops.clone(), next);
        let (for_commit, for_keeper) = (shared.clone(), shared.clone());
        let threads = Threads {
            writer: spawn(tasks::CHUNK_WRITE, &shared, move || writer.run(job_queue))?,
            committer: spawn(tasks::CHUNK_COMMIT, &shared, move || commit::run(&for_commit, op_queue))?,
            keeper: spawn(tasks::CHUNK_KEEP, &shared, move || maintenance::run(&for_keeper, untested))?,
        };
        let (reads, threads) = (Arc::new(Semaphore::new(READS)), Mutex::new(Some(threads)));
        Ok(Arc::new(Self { shared, jobs, ops, readers, reads, hot: HotReads::new(), share: Arc::default(), threads }))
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
        for _ in 0..ROUNDS {
            let entry = match self.append(id, data, replaces).await? {
                Put::Stored => return Ok(()),
                Put::Exists(entry, back) => {
                    data = back;
                    entry
                }
            };
            if entry.len as usize != len {
                return Err(DiskError::Refused(format!("chunk {id} already exists with a different length")));
            }
            let bytes = data.clone();
            match self.blocking(move |copies| Ok(copies.check(&id, &entry, &bytes))).await? {
                Copy::Good(at) if self.touch_at(vec![id], Some(at)).await? == [true] => return Ok(()),
                Copy::Good(_) | Copy::Gone => replaces = None,
                Copy::Bad(at) => replaces = Some(at),
            }
        }
        Err(DiskError::Busy)
    }

    async fn append(&self, id: ChunkId, data: Vec<Bytes>, replaces: Option<Location>) -> Result<Put, DiskError> {
        let (io, is_background) = (Io::Write(data.iter().map(Bytes::len).sum()), Priority::current().is_some());
        let write = || async move {
            let (answer, answered) = oneshot::channel();
            self.jobs.try_send(Job::Put(PutJob { id, data, replaces, is_background, answer })).map_err(refused)?;
            answered.await.map_err(|_| closed())?
        };
        self.share.run(io, write).await?
    }

    /// The scheduler of the disk's time. Puts, reads and verifications pass through it.
    pub fn share(&self) -> &Arc<DiskShare> {
        &self.share
    }

    /// Reads and verifies a range of a chunk's bytes, in pieces of up to 256 KiB. The good blocks of a damaged copy are
    /// served too.
    pub async fn get(&self, id: ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let pieces = if let Some(bytes) = self.hot.read(&self.shared, &id, &range) {
            vec![bytes]
        } else {
            let requested = range.clone();
            let read = || self.blocking(move |copies| copies.read(&id, requested));
            let pieces = self.share.run(Io::Read(range.len()), read).await??;
            self.hot.insert(&self.shared, &id, &range);
            pieces
        };
        self.shared.metrics.gets.increment(1);
        self.shared.metrics.get_bytes.increment(pieces.iter().map(|piece| piece.len() as u64).sum());
        Ok(pieces)
    }

    /// Marks chunks as in use and durably clears their garbage marks. Returns for each whether it exists and is not
    /// known to be damaged. Accepts at most `MAX_CHUNKS_PER_BODY` ids.
    pub async fn touch(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        self.touch_at(ids, None).await
    }

    async fn touch_at(&self, ids: Vec<ChunkId>, at: Option<Location>) -> Result<Vec<bool>, DiskError> {
        bounded(&ids)?;
        self.change(|answer| Op::Touch { ids, at, answer }).await
    }

    /// Marks chunks as garbage, keeping the time of an earlier mark. Returns for each whether it exists. A crash may
    /// lose the marks.
    pub async fn condemn(&self, ids: Vec<ChunkId>) -> Result<Vec<bool>, DiskError> {
        bounded(&ids)?;
        self.change(|answer| Op::Condemn { ids, answer }).await
    }

    /// Durably deletes a chunk if it has been marked as garbage for at least `grace_ms` by this disk's clock, and
    /// returns whether it did. A concurrent touch or put either comes first and keeps the chunk, or comes later and
    /// does not find it. Concurrent calls share an fsync. The space is reclaimed shortly afterwards.
    pub async fn drop_condemned(&self, id: ChunkId, grace_ms: u64) -> Result<bool, DiskError> {
        self.change(|answer| Op::Drop { id, grace_ms, answer }).await
    }

    pub(crate) async fn change<T>(
        &self,
        op: impl FnOnce(oneshot::Sender<Result<T, DiskError>>) -> Op,
    ) -> Result<T, DiskError> {
        let (answer, answered) = oneshot::channel();
        self.ops.try_send(op(answer)).map_err(refused)?;
        answered.await.map_err(|_| closed())?
    }

    /// Looks up a chunk without reading it. Blocks, for microseconds if the index is cached.
    pub fn stat(&self, id: &ChunkId) -> Result<Option<ChunkInfo>, DiskError> {
        Ok(self.shared.index.get(id)?.map(ChunkInfo::from))
    }

    /// Lists up to `limit` chunks in id order, starting after the id `after`. Blocking.
    pub fn list(&self, after: Option<ChunkId>, limit: usize) -> Result<Vec<(ChunkId, ChunkInfo)>, DiskError> {
        let found = self.shared.index.list(after.as_ref(), limit)?;
        Ok(found.into_iter().map(|(id, entry)| (id, entry.into())).collect())
    }

    /// Looks up a chunk without reading it, as [`ChunkStore::stat`] does, and also returns the copy's known damage.
    pub fn stat_with_damage(&self, id: &ChunkId) -> Result<Option<(ChunkInfo, Option<Damage>)>, DiskError> {
        let entry = self.shared.index.get(id)?;
        let damage = entry.as_ref().and_then(|entry| self.shared.segments.damage(id, entry));
        Ok(entry.map(|entry| (entry.into(), damage)))
    }

    /// Lists chunks as [`ChunkStore::list`] does, and also returns each copy's known damage.
    pub fn list_with_damage(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<(ChunkId, ChunkInfo, Option<Damage>)>, DiskError> {
        let describe = |(id, entry): (ChunkId, Entry)| {
            let damage = self.shared.segments.damage(&id, &entry);
            (id, entry.into(), damage)
        };
        Ok(self.shared.index.list(after.as_ref(), limit)?.into_iter().map(describe).collect())
    }

    /// Returns the number of copies known to be corrupt, and up to `limit` of their ids.
    pub fn corrupt_copies(&self, limit: usize) -> (u64, Vec<ChunkId>) {
        self.shared.segments.corrupt.sample(limit)
    }

    /// The segments whose files were deleted or truncated.
    pub fn lost_segments(&self) -> &LostSegments {
        &self.shared.segments.lost
    }

    /// Whether the file system can punch holes, so that deleting a chunk frees its space. If not, see
    /// [`ChunkStore::removed_bytes`].
    pub fn can_punch(&self) -> bool {
        self.shared.can_punch.load(Ordering::Relaxed)
    }

    /// The bytes freed since opening by removing whole segments from a file system that cannot punch holes.
    pub fn removed_bytes(&self) -> u64 {
        self.shared.removed_bytes.load(Ordering::Relaxed)
    }

    /// Verifies a chunk's blocks and hash without writing. Unlike in [`ChunkStore::verify`], a record with a damaged
    /// header is `Corrupt` until a put replaces it.
    pub async fn inspect(&self, id: ChunkId) -> Result<(), DiskError> {
        let inspect = move |copies: Copies| match copies.verify(&id)? {
            (at, Verified::HeaderLost(_)) if copies.mark_corrupt(&id, at, 0, None) => Err(DiskError::Corrupt),
            _ => Ok(()),
        };
        self.share.run(self.verification(&id), || self.blocking(inspect)).await?
    }

    /// Verifies a chunk's blocks and hash. Returns `Corrupt` on a mismatch, and keeps the copy. Rewrites a record if
    /// only its header is damaged.
    pub async fn verify(&self, id: ChunkId) -> Result<(), DiskError> {
        let (at, verified) =
            self.share.run(self.verification(&id), || self.blocking(move |copies| copies.verify(&id))).await??;
        match verified {
            Verified::Whole => Ok(()),
            Verified::HeaderLost(data) => {
                tracing::warn!(disk = %self.shared.options.label, chunk = %id, "rewriting a damaged record header");
                self.append(id, data, Some(at)).await.map(drop)
            }
        }
    }

    /// Returns the longest read that verifying a piece needs. Most callers have just looked the piece up.
    fn verification(&self, id: &ChunkId) -> Io {
        // The cache's contents depend on RocksDB's threads, which a simulation does not control.
        let entry = self.shared.index.get_cached(id).filter(|_| !runtime::is_simulated());
        let len = entry.map_or(usize::MAX, |entry| entry.len as usize);
        Io::Read(len.min(crate::read::VERIFY_STRIDE))
    }

    pub fn usage(&self) -> Usage {
        let (space, total) = (self.shared.room.now(), self.shared.segments.total());
        Usage { capacity: space.capacity, free: space.free, chunks: total.chunks, bytes: total.bytes }
    }

    /// Changes the free space that puts must leave, which starts as [`Options::reserve_bytes`].
    pub fn set_reserve(&self, bytes: u64) {
        self.shared.room.reserve.store(bytes, Ordering::Relaxed);
    }

    /// Stops growing [`Options::ballast`] for as long as the store is open.
    pub fn stop_growing_ballast(&self) {
        self.shared.options.ballast.iter().for_each(|ballast| ballast.stop_growing());
    }

    /// Whether the disk has failed. A failed store accepts no more writes.
    pub fn failed(&self) -> bool {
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
    pub fn check_index(&self) {
        if let Some((kind, message)) = self.shared.index.damage() {
            self.shared.fail_index("the chunk index is damaged", *kind, message);
        }
    }

    /// Waits until the disk has failed.
    pub async fn until_failed(&self) {
        self.shared.failed.cancelled().await;
    }

    /// Whether the disk has so much free space that checking it once per second is enough, assuming that the disk
    /// writes at most 8 GiB per second.
    pub fn is_far_from_full(&self) -> bool {
        self.shared.room.is_far_from_full()
    }

    /// Completes pending work, makes the index durable, and stops the store's threads. Later changes fail with
    /// `Unavailable`.
    pub async fn close(&self) -> Result<(), ChunkError> {
        self.stop().await;
        let shared = self.shared.clone();
        let flush = move || {
            if shared.has_failed() {
                return Ok(());
            }
            maintenance::note_checkpoint(&shared, &mut Location::default())?;
            shared.index.flush()
        };
        let flushed = runtime::spawn_blocking(flush).await;
        flushed.unwrap_or_else(|error| Err(ChunkError::Unusable(error.to_string())))
    }

    /// Stops the threads, the writer first, so that its pending records are still committed.
    pub(crate) async fn stop(&self) {
        let Some(threads) = self.threads.lock().take() else { return };
        let (jobs, ops, shared) = (self.jobs.clone(), self.ops.clone(), self.shared.clone());
        let stop = move || {
            // A send fails only if the thread has already exited, so errors are ignored.
            let _ = runtime::block_on(jobs.send(Job::Stop));
            let wrote = threads.writer.join();
            let _ = runtime::block_on(ops.send(Op::Stop));
            let committed = threads.committer.join();
            shared.bell.signal_stop();
            let kept = threads.keeper.join();
            if wrote.is_err() || committed.is_err() || kept.is_err() {
                shared.fail("stopping", &"a thread of the chunk store panicked");
            }
        };
        if let Err(error) = runtime::spawn_blocking(stop).await {
            tracing::warn!(%error, "failed to stop the chunk store's threads");
        }
    }

    /// Runs a disk read on the blocking pool, with limited concurrency.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(Copies) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let place = self.reads.clone().try_acquire_owned().map_err(|_| DiskError::Busy)?;
        let turn = self.readers.clone().acquire_owned().await.map_err(|_| closed())?;
        let copies = Copies { shared: self.shared.clone(), ops: self.ops.clone() };
        let work = move || {
            // Hold the permits until the work ends, even if the caller has stopped waiting.
            let _held = (place, turn);
            work(copies)
        };
        let done = runtime::spawn_blocking(work).await;
        done.unwrap_or_else(|error| Err(DiskError::Unavailable(error.to_string())))
    }
}

impl Drop for ChunkStore {
    /// Signals the maintenance thread to stop. The writer and committer exit when their queues close and drain.
    fn drop(&mut self) {
        self.shared.bell.signal_stop();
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

impl From<Entry> for ChunkInfo {
    fn from(entry: Entry) -> Self {
        let Entry { len, stored_ms, touched_ms, condemned_ms, .. } = entry;
        Self { len, stored_ms, touched_ms, condemned_ms }
    }
}

/// Whether the concatenated bytes hash to the chunk's id or, for a shard, to the hash that ends it. Takes milliseconds
/// of CPU time for 8 MiB.
pub fn hashes_to(id: &ChunkId, data: &[Bytes]) -> bool {
    cairn_storage_base::shard::is_intact(id, data)
}

fn spawn(
    task: Task<StopDisk>,
    shared: &Arc<Shared>,
    body: impl FnOnce() + Send + 'static,
) -> Result<Thread, ChunkError> {
    let shared = shared.clone();
    task.start_thread(shared.options.label.clone(), body, move |panicked| shared.fail("internal error", &panicked))
        .map_err(ChunkError::io("failed to start a thread"))
}

fn bounded(ids: &[ChunkId]) -> Result<(), DiskError> {
    if ids.len() > MAX_CHUNKS_PER_BODY {
        return Err(DiskError::Refused(format!("too many chunks in one request (limit {MAX_CHUNKS_PER_BODY})")));
    }
    Ok(())
}

fn refused<T>(error: TrySendError<T>) -> DiskError {
    match error {
        TrySendError::Full(_) => DiskError::Busy,
        TrySendError::Closed(_) => closed(),
    }
}

fn closed() -> DiskError {
    DiskError::Unavailable("the chunk store is closed".into())
}
