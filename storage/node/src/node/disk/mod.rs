//! One open disk of this node: its directory, its chunk store and its metadata database.

mod absent;
mod blocked_writes;
mod cache;
mod health;
mod metadata;
mod pieces;
mod space;
mod starting;

use std::collections::HashMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, DiskService, RangeService, RepairService};
use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::status::{
    ChunkCopyStat, DamagedCopy, DiskCondition, ListedChunk, MetadataCheck, ScanRequestState, ScanStatus, ScrubStatus,
};
use cairn_storage_base::ballast::{self, Ballast};
use cairn_storage_base::probe::DiskProbe;
use cairn_storage_base::runtime::BlockingThreadLimit;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Epoch};
use cairn_storage_base::{durable, runtime};
use cairn_storage_chunk as chunk;
use cairn_storage_chunk::{ChunkError, ChunkStat, ChunkStore, CopyDamage};
use cairn_storage_meta as meta;
use cairn_storage_net::cluster::{DiskIdentity, LockedDirectory};
use cairn_storage_raft::{DiskDb, DiskDbOpenError, DiskDbOptions};
use cairn_storage_repair::{DiskScrubber, RangeProgress, ScanProgress};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

pub use self::absent::AbsentDisk;
use self::blocked_writes::BlockedWriteDetector;
use self::cache::DatabaseCacheBudget;
pub use self::health::ClassifiedFailure;
use self::metadata::MetadataScanner;
pub use self::starting::StartingDisks;
use super::identity_file::IdentityFileHandle;
use super::metadata_dir::{
    LOST_META_DIR, META_DIR, MetadataDir, MetadataVolume, classify_database_error, to_disk_failure,
};
use super::options::NodeOptions;
use super::reserve::ReserveRule;

/// Maximum number of unfinished writes of the cluster map and the cluster level per disk.
const MAX_STATE_WRITES: usize = 4;
/// How long to wait for a chunk store to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by all disks of the process: the memory budget of their databases, the reserve and the cluster map.
#[derive(Clone)]
pub struct DiskResources {
    cache: Arc<DatabaseCacheBudget>,
    pub reserve: ReserveRule,
    map: Arc<RwLock<Arc<ClusterMap>>>,
    /// The device number of each directory that was opened.
    file_systems: Arc<Mutex<HashMap<PathBuf, u64>>>,
}

impl DiskResources {
    pub fn new(options: &NodeOptions) -> Self {
        let cache = DatabaseCacheBudget::new(options.cache_bytes, options.write_buffer_bytes);
        // RocksDB's flush and compaction threads are shared by all databases. Each disk has two databases, each using
        // at most one thread of each kind, so with this many a hung disk cannot starve the others.
        let threads = i32::try_from(2 * options.directories.len()).unwrap_or(i32::MAX);
        match rocksdb::Env::new() {
            Ok(mut env) => {
                env.set_high_priority_background_threads(threads);
                env.set_low_priority_background_threads(threads);
            }
            Err(error) => tracing::warn!(%error, "failed to resize RocksDB's thread pools"),
        }
        Self { cache, reserve: options.reserve_rule(), map: Arc::default(), file_systems: Arc::default() }
    }

    /// Opens a disk's metadata database. Blocks the thread.
    ///
    /// # Errors
    /// See [`DiskDbOpenError`].
    pub fn open_db(&self, disk: DiskId, path: &Path) -> Result<Arc<DiskDb>, DiskDbOpenError> {
        self.open_db_with_reserve(disk, path, self.reserve.bytes_for_path(path))
    }

    fn open_db_with_reserve(&self, disk: DiskId, path: &Path, reserve: u64) -> Result<Arc<DiskDb>, DiskDbOpenError> {
        let options = DiskDbOptions {
            cache: &self.cache.blocks,
            write_buffers: &self.cache.write_buffers,
            column_families: meta::column_families(&self.cache.blocks),
            reserve,
        };
        DiskDb::open(disk, path, options)
    }

    /// Returns the device number of a disk's file system. Warns if another disk shares that file system.
    /// Blocks the thread.
    fn register_file_system(&self, path: &Path) -> std::io::Result<u64> {
        let device = runtime::device_number(path)?;
        let mut devices = self.file_systems.lock();
        if let Some((other, _)) =
            devices.iter().find(|(other, other_device)| **other_device == device && *other != path)
        {
            tracing::warn!(
                path = %path.display(), other = %other.display(),
                "two disks share one file system and will fail together; give each its own device"
            );
        }
        devices.insert(path.to_owned(), device);
        Ok(device)
    }

    pub fn set_map(&self, map: Arc<ClusterMap>) {
        *self.map.write() = map;
    }
}

/// Moves a disk's unusable metadata directory to `meta.lost`. If `meta.lost` already exists, deletes the unusable
/// directory instead, because the older one may reveal more about the cause. Blocks the thread.
pub fn quarantine_metadata(disk: &Path) -> std::io::Result<()> {
    let disk = MetadataDir::locate(disk)?.path();
    let lost = disk.join(META_DIR);
    let quarantine = disk.join(LOST_META_DIR);
    let leftover = disk.join("meta.old");
    match std::fs::remove_dir_all(&leftover) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    if !quarantine.try_exists()? {
        return durable::rename(&lost, &quarantine);
    }
    // Rename first, so that removal is atomic: a partial directory could pass for a replica that never voted.
    durable::rename(&lost, &leftover)?;
    std::fs::remove_dir_all(leftover)
}

/// An open disk. It serves requests unless it is marked as down.
pub struct LocalDisk {
    pub directory: LockedDirectory,
    pub identity_file: Arc<IdentityFileHandle>,
    pub store: Arc<ChunkStore>,
    pub db: Arc<DiskDb>,
    /// The directory that holds `db` and its ballast file.
    pub metadata_path: PathBuf,
    /// `None` if the metadata is in the data directory.
    pub metadata_volume: Option<Arc<MetadataVolume>>,
    reserve: ReserveRule,
    /// The data directory's reserve when the disk was opened, which determines the size of its ballast file.
    pub initial_reserve: u64,
    pub scrub: Arc<DiskScrubber>,
    pub scan_progress: Arc<ScanProgress>,
    pub range_progress: Arc<RangeProgress>,
    metadata_scanner: Arc<MetadataScanner>,
    probe: DiskProbe,
    blocked_writes: BlockedWriteDetector,
    /// The device number of the disk's file system.
    device_id: u64,
    /// The contents of `cairn.json` at the last successful identity check, so that unchanged bytes are not parsed
    /// again.
    checked_identity: Mutex<Option<Vec<u8>>>,
    /// Whether the health check is waiting for the separate metadata directory.
    is_checking_volume: AtomicBool,
    index_lookups: BlockingThreadLimit,
    /// Threads for writes of the node's state files, whose callers time out and write again.
    pub state_writes: BlockingThreadLimit,
    is_marked_down: AtomicBool,
    /// Cancels the disk's background tasks.
    pub stop: CancellationToken,
    /// The size of the metadata database when it was last measured.
    pub metadata_bytes: Arc<AtomicU64>,
    /// Number of chunks that the last scan found to be assigned to other disks.
    pub misplaced_chunks: AtomicU64,
    /// The placement generation (`MaintenanceNode::generation`) in which a scan found each of this disk's chunks on all
    /// of its assigned disks; `u64::MAX` if there is none.
    pub settled_generation: AtomicU64,
    map: Arc<RwLock<Arc<ClusterMap>>>,
    /// Why this is a stale copy of the disk, once that is known.
    stale_copy_reason: OnceLock<&'static str>,
    /// Read-locked by `release` from its epoch check to the deletion. `hold` write-locks it to wait for such deletions
    /// in progress.
    release_lock: tokio::sync::RwLock<()>,
}

/// The result of [`LocalDisk::placement_status`].
pub struct DiskPlacementStatus {
    pub misplaced: u64,
    pub settled: bool,
}

impl LocalDisk {
    /// Opens the disk in `directory`. Blocks while the most recent writes are replayed.
    ///
    /// # Errors
    /// Why the disk cannot be used.
    pub fn open(
        mut directory: LockedDirectory,
        options: &NodeOptions,
        resources: &DiskResources,
    ) -> Result<Arc<Self>, DiskFailure> {
        let metadata = MetadataDir::locate(&directory.path).map_err(to_disk_failure)?;
        let has_metadata = metadata.database_path().try_exists().map_err(to_disk_failure)?;
        if directory.identity.lives.len() > 1 && !has_metadata {
            directory.save_only_current_incarnation().map_err(to_disk_failure)?;
        }
        let identity = &directory.identity;
        let reserve = resources.reserve.bytes_for_path(&directory.path);
        let metadata_reserve = metadata.compute_reserve_bytes(resources.reserve);
        let chunk_options = chunk::ChunkStoreOptions {
            label: identity.disk.to_string(),
            segment_len: options.segment_len,
            reserve_bytes: reserve,
            ballast: Some(Arc::new(Ballast::new(&directory.path, reserve))),
            readers: runtime::chunk_readers_per_disk(options.directories.len()),
            block_cache: Some(resources.cache.blocks.clone()),
            write_buffer_manager: Some(resources.cache.write_buffers.clone()),
            ..chunk::ChunkStoreOptions::default()
        };
        // If this fails, opening the database reports the cause.
        let _ = ballast::delete_ballast_if_space_short(&directory.path, reserve);
        let _ = ballast::delete_ballast_if_space_short(&metadata.path(), metadata_reserve);
        let db = resources.open_db_with_reserve(identity.disk, &metadata.database_path(), metadata_reserve);
        let separate_path = metadata.is_separate().then(|| metadata.path());
        let db = db.map_err(|error| match error.is_data_loss() {
            true => DiskFailureKind::MetadataLost.with_reason(error),
            false => classify_database_error(separate_path.as_deref(), error),
        })?;
        let device_id = resources.register_file_system(&directory.path).map_err(to_disk_failure)?;
        let metadata_path = metadata.path();
        let index = metadata.index_path();
        let volume = MetadataVolume::open(metadata, identity.disk, metadata_reserve);
        let volume = volume.map_err(|error| {
            error.downcast().unwrap_or_else(|error| classify_database_error(separate_path.as_deref(), error))
        })?;
        let store =
            ChunkStore::open_with_index(&directory.path, &index, chunk_options).map_err(|error| match &error {
                ChunkError::Index(_) if error.database_error_kind().is_damage() => {
                    DiskFailureKind::IndexDamaged.with_reason(error)
                }
                ChunkError::Index(_) => classify_database_error(separate_path.as_deref(), error),
                _ => DiskFailure::from_system_error(error),
            })?;
        if volume.is_none() {
            db.attach_disk_scheduler(store.scheduler());
        }
        let stop = CancellationToken::new();
        let metadata_scanner = Arc::new(MetadataScanner::new(db.clone(), stop.clone()));
        let scanner = metadata_scanner.clone();
        let scan = move || scanner.join_or_start_scan(true).map(|damage| damage.map(|damage| damage.ranges)).boxed();
        let scrub = Arc::new(DiskScrubber::load_or_create_progress(&directory.path).with_metadata_scan(scan));
        let metadata_bytes = Arc::new(AtomicU64::new(db.measure_file_bytes()));
        Ok(Arc::new(Self {
            scrub,
            metadata_scanner,
            scan_progress: Arc::default(),
            range_progress: Arc::default(),
            identity_file: Arc::new(IdentityFileHandle::new(&directory)),
            probe: DiskProbe::new(&directory.path),
            blocked_writes: BlockedWriteDetector::default(),
            device_id,
            checked_identity: Mutex::default(),
            is_checking_volume: AtomicBool::new(false),
            index_lookups: BlockingThreadLimit::new(runtime::index_readers_per_disk(options.directories.len())),
            state_writes: BlockingThreadLimit::new(MAX_STATE_WRITES),
            directory,
            store,
            db,
            metadata_path,
            metadata_volume: volume.map(Arc::new),
            reserve: resources.reserve,
            initial_reserve: reserve,
            is_marked_down: AtomicBool::new(false),
            stop,
            metadata_bytes,
            misplaced_chunks: AtomicU64::new(0),
            settled_generation: AtomicU64::new(u64::MAX),
            map: resources.map.clone(),
            stale_copy_reason: OnceLock::new(),
            release_lock: tokio::sync::RwLock::default(),
        }))
    }

    fn check_epoch(&self, epoch: Epoch) -> Result<(), DiskError> {
        if self.map.read().epoch == epoch {
            return Ok(());
        }
        Err(DiskError::Refused(format!("this node's cluster map has a different epoch than {epoch}")))
    }

    /// Deletes the local copy of a chunk that is assigned to other disks, all of which confirmed under the cluster map
    /// of `epoch` that they hold it. Returns whether the copy was deleted.
    ///
    /// # Errors
    /// Fails if the cluster map has changed, or the disk fails.
    ///
    /// Disks can never form a cycle in which each deletes its copy because the next one has a copy. A disk collects
    /// confirmations and deletes under one epoch. A disk that is assigned the chunk in that epoch deletes it only under
    /// a later one, and starts collecting after it gave its own confirmation. In a cycle, each disk would have
    /// confirmed before the next.
    pub async fn delete_misplaced_unless_pinned(&self, id: ChunkId, epoch: Epoch) -> Result<bool, DiskError> {
        let _release_guard = self.release_lock.read().await;
        self.check_epoch(epoch)?;
        if self.map.read().out_disk_must_keep_pieces(self.id()) {
            return Ok(false);
        }
        let store = self.require_serving()?;
        store.mark_garbage(vec![id]).await?;
        store.delete_if_marked_past_grace(id, 0).await
    }

    /// Returns how many pieces are known to be misplaced, and whether the disk has checked that all are in place.
    /// `generation` is the node's placement generation.
    pub fn placement_status(&self, map: &ClusterMap, generation: u64) -> DiskPlacementStatus {
        if map.layout.uses_ranges() {
            return DiskPlacementStatus {
                misplaced: self.range_progress.misplaced_count(),
                settled: self.range_progress.is_settled(map, self.id()),
            };
        }
        DiskPlacementStatus {
            misplaced: self.misplaced_chunks.load(Ordering::Acquire),
            settled: self.settled_generation.load(Ordering::Acquire) == generation,
        }
    }

    pub fn id(&self) -> DiskId {
        self.directory.identity.disk
    }

    pub fn identity(&self) -> &DiskIdentity {
        &self.directory.identity
    }

    pub fn path(&self) -> &Path {
        &self.directory.path
    }

    /// Whether the disk serves reads and writes of chunks.
    pub fn is_up(&self) -> bool {
        !self.is_down() && !self.store.has_failed()
    }

    fn is_down(&self) -> bool {
        self.is_marked_down.load(Ordering::Acquire) || self.stale_copy_reason.get().is_some()
    }

    /// Marks the disk as a stale copy, because other nodes have seen a newer state of it. It stops voting and serving
    /// chunks, also after a restart.
    pub fn disable_as_stale_copy(&self, why: &'static str) {
        if self.stale_copy_reason.set(why).is_err() {
            return;
        }
        tracing::error!(disk = %self.id(), path = %self.path().display(), why, "taking a stale disk out of service");
        self.db.mark_failed(why);
        let path = self.path().to_owned();
        let file = self.identity_file.clone();
        runtime::spawn_blocking(move || {
            if let Err(error) = file.update(|identity| identity.superseded = Some(why.to_owned())) {
                tracing::warn!(path = %path.display(), %error, "failed to mark a disk as a stale copy");
            }
        });
    }

    /// Marks the disk as down, so that chunk requests to it fail.
    pub fn mark_down(&self) {
        self.is_marked_down.store(true, Ordering::Release);
    }

    /// Resumes serving after the disk was merely slow to respond.
    pub fn mark_up(&self) {
        self.is_marked_down.store(false, Ordering::Release);
    }

    /// Stops the background tasks and closes the chunk store. The owner of the replicas closes the database.
    pub async fn close(&self) {
        self.mark_down();
        self.stop.cancel();
        match tokio::time::timeout(CLOSE_TIMEOUT, self.store.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(disk = %self.id(), %error, "failed to close the chunk store"),
            Err(_) => tracing::warn!(disk = %self.id(), "timed out closing the chunk store of a hung disk"),
        }
    }

    /// Runs a chunk index lookup on a blocking thread. Concurrency is bounded, so that a hung disk cannot exhaust the
    /// threads that other disks need.
    async fn run_index_lookup<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        self.index_lookups
            .run_blocking(work)
            .await
            .unwrap_or_else(|error| Err(DiskError::Unavailable(error.to_string())))
    }

    /// Looks up each chunk in the index, and maps its copy with `describe`. A chunk without a copy yields `None`.
    async fn look_up_copies<T: Send + 'static>(
        &self,
        ids: Vec<ChunkId>,
        describe: fn(ChunkStat, Option<CopyDamage>) -> Option<T>,
    ) -> Result<Vec<Option<T>>, DiskError> {
        self.require_serving()?;
        let store = self.store.clone();
        self.run_index_lookup(move || {
            ids.iter()
                .map(|id| Ok(store.stat_with_damage(id)?.and_then(|(stat, damage)| describe(stat, damage))))
                .collect()
        })
        .await
    }

    fn require_serving(&self) -> Result<&ChunkStore, DiskError> {
        if self.is_down() {
            return Err(DiskError::Unavailable("the disk is down".to_owned()));
        }
        Ok(&self.store)
    }
}

impl DiskService for LocalDisk {
    fn put(&self, id: ChunkId, data: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        match self.require_serving() {
            Ok(_) if self.full_metadata_volume().is_some() => std::future::ready(Err(DiskError::Full)).boxed(),
            Ok(_) if id.shard().is_some() => self.put_shard(id, data).boxed(),
            Ok(store) => DiskService::put(store, id, data),
            Err(error) => std::future::ready(Err(error)).boxed(),
        }
    }

    fn get(&self, id: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        match self.require_serving() {
            Ok(store) => DiskService::get(store, id, range),
            Err(error) => std::future::ready(Err(error)).boxed(),
        }
    }

    fn touch(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        match self.require_serving() {
            Ok(store) => DiskService::touch(store, ids),
            Err(error) => std::future::ready(Err(error)).boxed(),
        }
    }
}

impl RepairService for LocalDisk {
    fn ranges(&self) -> Result<&dyn RangeService, DiskError> {
        Ok(self)
    }

    fn list(&self, after: Option<ChunkId>, limit: u32) -> BoxFuture<'_, Result<Vec<ListedChunk>, DiskError>> {
        async move {
            self.require_serving()?;
            let store = self.store.clone();
            let index_lookup = move || {
                let listed = store.list(after, limit as usize)?.into_iter().map(|(id, stat)| ListedChunk {
                    id,
                    len: stat.len,
                    touched_ms: stat.touched_ms,
                    condemned_ms: stat.condemned_ms,
                });
                Ok(listed.collect())
            };
            self.run_index_lookup(index_lookup).await
        }
        .boxed()
    }

    fn stat(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<ChunkCopyStat>>, DiskError>> {
        self.look_up_copies(ids, |stat, damage| {
            damage.is_none().then_some(ChunkCopyStat { len: stat.len, stored_ms: stat.stored_ms })
        })
        .boxed()
    }

    fn damaged(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<DamagedCopy>>, DiskError>> {
        self.look_up_copies(ids, |stat, damage| {
            let damage = damage.filter(|damage| !damage.is_gone(stat.len))?;
            Some(DamagedCopy { len: stat.len, bad_blocks: damage.bad_blocks })
        })
        .boxed()
    }

    fn condition(&self) -> BoxFuture<'_, Result<Option<DiskCondition>, DiskError>> {
        let condition = self.require_serving().map(|store| {
            let (corrupt_copies, corrupt_sample) = store.corrupt_copies(DiskCondition::MAX_LISTED);
            let file = |number| chunk::segment_path(self.path(), number).display().to_string();
            Some(DiskCondition {
                path: self.path().display().to_string(),
                file_system: self.device_id,
                can_punch: store.can_punch_holes(),
                corrupt_copies,
                corrupt_sample,
                lost_segments: store.lost_segments().list(DiskCondition::MAX_LISTED).into_iter().map(file).collect(),
                has_unqueued_loss: store.lost_segments().needs_scan(),
                metadata: self.db.known_damage(),
            })
        });
        std::future::ready(condition).boxed()
    }

    fn chunk_bytes(&self) -> BoxFuture<'_, Result<Option<u64>, DiskError>> {
        std::future::ready(self.require_serving().map(|store| Some(store.usage().bytes))).boxed()
    }

    fn check_metadata(&self, start: bool) -> BoxFuture<'_, Result<Option<MetadataCheck>, DiskError>> {
        async move {
            self.require_serving()?;
            Ok(Some(self.metadata_scanner.start_or_await_scan_briefly(start).await))
        }
        .boxed()
    }

    fn scrub(&self, start: bool) -> BoxFuture<'_, Result<ScrubStatus, DiskError>> {
        let response = self.require_serving().map(|store| {
            if start {
                self.scrub.restart_scrub_now();
            }
            self.scrub.status(store.usage().chunks)
        });
        std::future::ready(response).boxed()
    }

    fn walk(&self, start: bool) -> BoxFuture<'_, Result<ScanStatus, DiskError>> {
        let response = self.require_serving().map(|store| {
            if start {
                self.scan_progress.request_scan();
            }
            let status = self.scan_progress.status(store.usage().chunks);
            ScanStatus { freed_bytes: status.freed_bytes + store.removed_bytes(), ..status }
        });
        std::future::ready(response).boxed()
    }

    fn early_sweep(&self, start: bool) -> BoxFuture<'_, Result<ScanRequestState, DiskError>> {
        let state = self.require_serving().map(|_| {
            if start {
                self.scan_progress.request_early_sweep();
            }
            self.scan_progress.early_sweep_state()
        });
        std::future::ready(state).boxed()
    }

    fn verify(&self, id: ChunkId) -> BoxFuture<'_, Result<(), DiskError>> {
        async move { self.require_serving()?.verify_without_repair(id).await }.boxed()
    }

    fn hold(&self, id: ChunkId, epoch: Epoch) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            self.check_epoch(epoch)?;
            // Wait for `release` calls that started under the previous cluster map.
            drop(self.release_lock.write().await);
            // This copy takes over the protection from garbage collection that the caller's copy has.
            self.require_serving()?.touch(vec![id]).await?;
            self.require_serving()?.verify(id).await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_metadata_is_moved_aside_and_the_first_loss_is_kept() {
        let disk = tempfile::tempdir().unwrap();
        let meta = disk.path().join(META_DIR);
        for content in ["first", "second", "third"] {
            std::fs::create_dir(&meta).unwrap();
            std::fs::write(meta.join("promise"), content).unwrap();
            quarantine_metadata(disk.path()).unwrap();
            assert!(!meta.exists());
            assert_eq!(std::fs::read_to_string(disk.path().join(LOST_META_DIR).join("promise")).unwrap(), "first");
        }
        assert_eq!(std::fs::read_dir(disk.path()).unwrap().count(), 1);
    }
}
