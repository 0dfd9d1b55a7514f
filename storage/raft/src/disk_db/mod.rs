//! The metadata RocksDB of one disk. It holds the logs and votes of the disk's replicas and the column families of
//! their state machines. This module opens, checks and closes the database and owns its writer, but does not interpret
//! records.
//!
//! **Durability.** Votes and log entries go through the disk's [`RaftLogWriter`] and are fsynced before they are acknowledged.
//! State machine writes are not fsynced, because they can be replayed from the log entries. They may even precede those
//! entries in the write-ahead log, since a majority can commit an entry without this disk; see `sole_voter`.
//! A crash truncates the write-ahead log at a single point, so a purge of log entries never survives without the earlier
//! state writes that made it safe. All that an opening recovers is durable before it returns ([`database_opening`]).
//!
//! Two checks detect the loss of acknowledged writes between starts. First, each batch of the writer records the
//! replica's last log id, which must match the last entry found (`log_store`). Second, the fsynced sequence number
//! is saved next to the database (`watermark`). A database that opens with a lower number has
//! lost writes, and none of its replicas is started. If the groups continue without them, the node creates new replicas
//! on the disk.

mod ballast_use;
mod catch_up_pace;
pub(crate) mod damage;
pub(crate) mod keys;
mod log_format;
#[cfg(test)]
mod opening_test;
mod option_changes;
mod recovery_floor;
pub(crate) mod salvage;
pub(crate) mod snapshot_space;
mod tombstones;
mod tuning;
mod watermark;
mod write_ahead_log;
pub(crate) mod writer;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;
use std::{fs, io};

use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::disk_share::DiskScheduler;
use cairn_storage_base::runtime::BlockingThreadLimit;
use cairn_storage_base::types::{ClusterId, DiskId, GroupId};
use cairn_storage_base::{database_opening, descriptors, durable};
use cairn_storage_base::{memory, runtime};
use parking_lot::Mutex;
use rocksdb::{BoundColumnFamily, Cache, ColumnFamilyDescriptor, DB, Options, WriteBufferManager};
use tokio::sync::{Semaphore, watch};

use self::ballast_use::BallastDemand;
use self::catch_up_pace::CatchUpPacer;
use self::damage::DamageTracker;
use self::recovery_floor::RecoveryFloors;
use self::snapshot_space::SnapshotReservations;
use self::tombstones::TombstoneCounters;
pub(crate) use self::tuning::largest_compaction_bytes;
use self::watermark::RecentWatermarkFile;
use self::writer::{RaftLogWriter, WriterStatistics};
use crate::consensus::codec::{self, FormatError, ReplicaRecord};

/// The contents of the `format` file. Any other contents mean a newer or unknown format.
const FORMAT_FILE_CONTENTS: &[u8] = b"cairn metadata 1\n";

pub(crate) const LOG_FAMILY: &str = "raft_log";
pub(crate) const STATE_FAMILY: &str = "raft_state";

/// Why a disk's metadata cannot be used. The database is left as it is.
#[derive(Debug, thiserror::Error)]
pub enum DiskDbOpenError {
    #[error("the metadata at {0} is of a newer or an unknown format")]
    Format(PathBuf),
    /// Acknowledged writes from before the last shutdown or crash are missing. The disk's replicas are lost and must be
    /// replaced.
    #[error(
        "the metadata at {path} has lost writes that were acknowledged: expected sequence {promised}, found {found}"
    )]
    LostWrites { path: PathBuf, promised: u64, found: u64 },
    /// A record in the middle of a log file is damaged. RocksDB would drop it and all later ones as an interrupted write.
    #[error("the metadata at {path} cannot be opened: Corruption: bad record at offset {offset} of {file}")]
    BadRecord { path: PathBuf, file: PathBuf, offset: u64 },
    #[error("the metadata at {path} cannot be opened: {source}")]
    Database { path: PathBuf, source: rocksdb::Error },
    #[error("the metadata at {path} cannot be opened: {source}")]
    Io { path: PathBuf, source: io::Error },
}

impl DiskDbOpenError {
    /// Whether data is missing or corrupt, so that retrying cannot help.
    pub fn is_data_loss(&self) -> bool {
        match self {
            Self::LostWrites { .. } | Self::BadRecord { .. } => true,
            Self::Database { source, .. } => DatabaseErrorKind::from_status(source).is_loss_at_open(),
            Self::Format(_) | Self::Io { .. } => false,
        }
    }
}

/// Resources shared by all RocksDB instances of the process, and the state machines' requirements for this one.
pub struct DiskDbOptions<'a> {
    pub cache: &'a Cache,
    pub write_buffers: &'a WriteBufferManager,
    /// The state machines' column families.
    pub column_families: Vec<(&'static str, Options)>,
    /// The bytes to keep free on the disk. Flushing the write-ahead log must fit into this space.
    pub reserve: u64,
}

/// The open metadata database of one disk.
pub struct DiskDb {
    disk: DiskId,
    pub(crate) path: PathBuf,
    db: Arc<DB>,
    writer: Arc<RaftLogWriter>,
    /// The fsynced sequence number last saved in the watermark file, by which the next start detects lost writes.
    saved_watermark: AtomicU64,
    watermark_lock: Mutex<()>,
    periodic_flush_lock: Mutex<()>,
    /// Limits the number of concurrent queries that read the disk.
    readers: Arc<Semaphore>,
    /// The threads that load the rows of committed entries before they are applied.
    pub(crate) preload_threads: BlockingThreadLimit,
    /// The names of the column families.
    pub(crate) family_names: Vec<&'static str>,
    /// The bytes to keep free on the disk; see [`DiskDbOptions::reserve`].
    pub(crate) reserve_bytes: u64,
    compacting: AtomicBool,
    /// Held while a column family's compactions are turned on or off.
    compaction_switch_lock: Mutex<()>,
    sequence_at_open: u64,
    /// A time by which this instance had acquired RocksDB's file lock.
    opened_at: Instant,
    /// The groups of which a replica was started on this instance.
    started_groups: Mutex<HashSet<GroupId>>,
    pub(crate) damage: DamageTracker,
    pub(crate) ballast_demand: BallastDemand,
    pub(crate) catch_up_pacer: CatchUpPacer,
    pub(crate) snapshot_reservations: SnapshotReservations,
    /// Whether a group's whole state was deleted, and no compaction has returned its space yet.
    pub(crate) has_dropped_state: AtomicBool,
    recovery_floors: RecoveryFloors,
    tombstones: TombstoneCounters,
}

/// The maximum number of concurrent queries per disk.
const MAX_CONCURRENT_READERS: usize = 32;

/// The fewest bytes that are worth a flush before the memtables are full. Less is replayed quickly from the write-ahead
/// log at the next start; for more, replay takes several times as long as a flush.
const MIN_FLUSH_BYTES: u64 = 4 << 20;

impl DiskDb {
    /// Opens the database at `path` (`DIR/meta`), or creates it. Blocks the thread.
    pub fn open(disk: DiskId, path: &Path, options: DiskDbOptions<'_>) -> Result<Arc<Self>, DiskDbOpenError> {
        let io_error = |source| DiskDbOpenError::Io { path: path.to_owned(), source };
        durable::create_dir(path).map_err(io_error)?;
        damage::undo_or_finish_interrupted_swap(path).map_err(io_error)?;
        check_or_create_format_file(path)?;
        let promised = watermark::read(path)?;

        let DiskDbOptions { cache, write_buffers, column_families, reserve } = options;
        let mut families = tuning::all_family_options(cache, column_families, reserve, tuning::level0_file_factor());
        let names: Vec<_> = families.iter().map(|(name, _)| *name).collect();
        // Existing data is not compacted until there is known to be space. A new database has none, and enabling its
        // compactions later would rewrite RocksDB's options file once for each family, which is half the cost of a start.
        let is_new = !path.join("db").try_exists().map_err(io_error)?;
        for (_, options) in &mut families {
            options.set_disable_auto_compactions(!is_new);
        }
        let descriptors = || families.iter().map(|(name, options)| ColumnFamilyDescriptor::new(*name, options.clone()));
        let db_error = |source| DiskDbOpenError::Database { path: path.to_owned(), source };
        let added_options = database_opening::prepare(&path.join("db"), reserve).map_err(io_error)?;
        let options = tuning::database_options(write_buffers, reserve)
            .get_options_from_string(added_options)
            .map_err(db_error)?;
        if !is_new && scan_logs_for_torn_tail(path)? && promised > 0 {
            // Opening for writing deletes the logs, with the records after the bad one that a salvage could restore.
            let probe = DB::open_cf_descriptors_read_only(&options, path.join("db"), descriptors(), false);
            if let Some(found) = probe.ok().map(|db| db.latest_sequence_number()).filter(|found| *found < promised) {
                return Err(DiskDbOpenError::LostWrites { path: path.to_owned(), promised, found });
            }
        }
        let db = DB::open_cf_descriptors(&options, path.join("db"), descriptors()).map_err(db_error)?;
        let opened_at = Instant::now();
        let found = db.latest_sequence_number();
        if found < promised {
            return Err(DiskDbOpenError::LostWrites { path: path.to_owned(), promised, found });
        }
        // RocksDB syncs the entries inside its directory, but not the entry of the directory itself.
        durable::sync_dir(path).map_err(io_error)?;

        let db = Arc::new(db);
        let writer = RaftLogWriter::start(disk, db.clone(), RecentWatermarkFile::open(path)).map_err(io_error)?;
        recreate_empty_dir(&path.join("incoming")).map_err(io_error)?;
        let damage = DamageTracker::load(path, &names);
        let path = path.to_owned();
        let saved_watermark = AtomicU64::new(promised);
        let watermark_lock = Mutex::default();
        let readers = Arc::new(Semaphore::new(memory::scale_to_budget(MAX_CONCURRENT_READERS, 8)));
        let compacting = AtomicBool::new(is_new);
        Ok(Arc::new(Self {
            disk,
            path,
            db,
            writer,
            saved_watermark,
            watermark_lock,
            periodic_flush_lock: Mutex::default(),
            readers,
            preload_threads: BlockingThreadLimit::new(memory::scale_to_budget(crate::preload::THREADS_PER_DISK, 4)),
            family_names: names,
            reserve_bytes: reserve,
            compacting,
            compaction_switch_lock: Mutex::default(),
            sequence_at_open: found,
            opened_at,
            started_groups: Mutex::default(),
            damage,
            ballast_demand: BallastDemand::default(),
            catch_up_pacer: CatchUpPacer::default(),
            snapshot_reservations: SnapshotReservations::default(),
            has_dropped_state: AtomicBool::new(false),
            recovery_floors: RecoveryFloors::default(),
            tombstones: TombstoneCounters::default(),
        }))
    }

    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// Returns the RocksDB instance, which the state machines also store their data in.
    pub fn database(&self) -> &Arc<DB> {
        &self.db
    }

    pub(crate) fn writer(&self) -> &Arc<RaftLogWriter> {
        &self.writer
    }

    pub(crate) fn reader_permits(&self) -> &Arc<Semaphore> {
        &self.readers
    }

    /// Counts the log's fsyncs as client load in `share`, so that repair on the same device makes way for them.
    pub fn attach_disk_scheduler(&self, share: &Arc<DiskScheduler>) {
        self.writer.scheduler.get_or_init(|| share.clone());
    }

    /// Returns the writer's counters since the database was opened.
    pub fn writer_statistics(&self) -> &WriterStatistics {
        self.writer.statistics()
    }

    /// Returns the sequence number of the last write at the time of opening; 0 for a new database.
    pub fn sequence_at_open(&self) -> u64 {
        self.sequence_at_open
    }

    /// Records that a replica of `group` is starting, and returns a time since which none has run on this disk. For the
    /// first start that is when the database was opened, because a running replica keeps its database locked.
    pub(crate) fn record_replica_start(&self, group: GroupId) -> Instant {
        if self.started_groups.lock().insert(group) { self.opened_at } else { Instant::now() }
    }

    /// Returns the sequence number of the last fsynced write; 0 before the first one.
    pub fn synced_sequence(&self) -> u64 {
        self.writer.synced_sequence()
    }

    /// Returns a channel that receives the cause when the disk fails. A failure is permanent.
    pub fn watch_failure(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.writer.watch_failure()
    }

    /// Permanently marks the disk's metadata as failed, which stops every replica on it.
    pub fn mark_failed(&self, reason: &str) {
        self.writer.mark_failed(reason);
    }

    /// Like [`DiskDb::mark_failed`], for a failure that a RocksDB error of this `kind` caused.
    pub fn mark_failed_with_kind(&self, kind: DatabaseErrorKind, reason: &str) {
        self.writer.mark_failed_with_kind(kind, reason);
    }

    /// Returns the kind of the RocksDB error behind [`DiskDb::watch_failure`]. It is set before the failure is visible.
    pub fn failure_kind(&self) -> DatabaseErrorKind {
        self.writer.failure_kind()
    }

    /// Whether automatic compactions are enabled. Only a new database starts with them on.
    pub fn is_compaction_enabled(&self) -> bool {
        self.compacting.load(Ordering::Relaxed)
    }

    /// Enables or disables automatic compactions, which need free space for their output. Blocks the thread.
    pub fn set_compaction_enabled(&self, enabled: bool) {
        self.compacting.store(enabled, Ordering::Relaxed);
        self.family_names.iter().for_each(|name| self.apply_compaction_setting(name));
    }

    /// Applies [`DiskDb::is_compaction_enabled`] to one column family, unless it is damaged. Blocks the thread.
    pub(crate) fn apply_compaction_setting(&self, name: &str) {
        // Read the setting under the lock, so that the last caller applies the latest value.
        let _switching = self.compaction_switch_lock.lock();
        let disabled = if self.is_compaction_enabled() && !self.is_family_damaged(name) { "false" } else { "true" };
        if let Err(error) = self.set_family_options(name, &[("disable_auto_compactions", disabled)]) {
            tracing::warn!(disk = %self.disk, name, %error, "failed to enable or disable metadata compactions");
        }
    }

    /// Estimates the unflushed bytes, which the next start would write to table files. Blocks the thread.
    pub fn estimate_unflushed_bytes(&self) -> u64 {
        // Take the smaller estimate: memtables grow in blocks, and write-ahead logs also hold flushed data.
        self.memtable_bytes().min(self.write_ahead_log_bytes())
    }

    /// Returns the size of the database's files. Blocks the thread.
    pub fn measure_file_bytes(&self) -> u64 {
        // The files depend on the timing of RocksDB's threads, which a seed cannot reproduce.
        if runtime::is_simulated() {
            let bytes = self.family_names.iter().filter_map(|name| self.scan_live_bytes_up_to(name, u64::MAX)).sum();
            runtime::simulate_database_size(&self.path, bytes);
            return bytes;
        }
        let files = fs::read_dir(self.path.join("db")).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }

    fn memtable_bytes(&self) -> u64 {
        self.family_names.iter().map(|name| self.int_property(name, "rocksdb.cur-size-all-mem-tables")).sum()
    }

    /// Flushes all memtables, and returns whether every flush succeeded. Blocks the thread.
    pub(crate) fn flush_memtables(&self) -> bool {
        self.family_names.iter().all(|name| {
            let flushed =
                self.column_family(name).and_then(|family| self.db.flush_cf(&family).map_err(io::Error::other));
            let warn = |error: &io::Error| {
                tracing::warn!(disk = %self.disk, name, %error, "failed to flush metadata memtables");
            };
            flushed.inspect_err(warn).is_ok()
        })
    }

    /// Returns an integer property of a column family, or 0 if it is unavailable.
    pub(crate) fn int_property(&self, name: &str, property: &str) -> u64 {
        let size = |family| self.db.property_int_value_cf(&family, property).ok()?;
        self.column_family(name).ok().and_then(size).unwrap_or(0)
    }

    /// Returns the directory for incoming snapshots. It is emptied at every start.
    pub(crate) fn incoming_dir(&self) -> PathBuf {
        self.path.join("incoming")
    }

    /// Whether a column family holds logs and votes, which differ between replicas, rather than replicated state.
    pub(crate) fn is_raft_family(name: &str) -> bool {
        ["default", LOG_FAMILY, STATE_FAMILY].contains(&name)
    }

    pub(crate) fn log_family(&self) -> io::Result<Arc<BoundColumnFamily<'_>>> {
        self.column_family(LOG_FAMILY)
    }

    pub(crate) fn state_family(&self) -> io::Result<Arc<BoundColumnFamily<'_>>> {
        self.column_family(STATE_FAMILY)
    }

    pub(crate) fn column_family(&self, name: &str) -> io::Result<Arc<BoundColumnFamily<'_>>> {
        column_family(&self.db, name)
    }

    /// Reads a value from the state column family, such as a replica's vote. Blocks the thread.
    pub(crate) fn read_state_record(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db.get_cf(&self.state_family()?, key).map_err(io::Error::other)
    }

    /// Lists every replica ever created on this disk, including deleted (retired) ones, ordered by group and id. Blocks
    /// the thread.
    pub fn list_replica_records(&self) -> Result<Vec<ReplicaRecord>, io::Error> {
        let family = self.state_family()?;
        let mut records = Vec::new();
        for item in self.db.full_iterator_cf(&family, rocksdb::IteratorMode::Start) {
            let (key, value) = item.map_err(io::Error::other)?;
            if keys::is_replica_record(&key) {
                records.push(codec::decode_replica(&value)?);
            }
        }
        Ok(records)
    }

    /// Fails if any replica on the disk belongs to another cluster. Blocks the thread.
    pub(crate) fn check_cluster(&self, cluster: ClusterId) -> Result<(), io::Error> {
        match self.list_replica_records()?.iter().find(|record| record.cluster != cluster) {
            Some(record) => Err(FormatError::new(
                "the metadata",
                format_args!("it belongs to another cluster ({})", record.cluster),
            )
            .into()),
            None => Ok(()),
        }
    }

    pub(crate) fn has_unsaved_watermark(&self) -> bool {
        self.synced_sequence() > self.saved_watermark.load(Ordering::Relaxed)
            && !self.writer.has_failed()
            && !self.is_space_exhausted()
    }

    /// Saves the fsynced sequence number in the watermark file if it has grown, so that the next start can detect lost
    /// writes. Called every few seconds. Blocks the thread.
    pub(crate) fn save_watermark_if_advanced(&self) {
        // Do not queue behind an earlier call that hangs.
        let Some(_noting) = self.watermark_lock.try_lock() else { return };
        if !self.has_unsaved_watermark() {
            return;
        }
        let synced = self.synced_sequence();
        match watermark::write(&self.path, synced) {
            Ok(()) => self.saved_watermark.store(synced, Ordering::Relaxed),
            // The next call tries again.
            Err(error) if descriptors::is_fd_exhaustion(&error) => {}
            Err(error) => self.writer.mark_failed(&format!("failed to record the last synced write: {error}")),
        }
    }

    /// Writes and fsyncs queued changes, then stops the writer. The database closes when its last reference is dropped.
    /// Blocks the thread.
    pub fn close(&self) {
        self.writer.drain_and_stop();
        self.save_watermark_if_advanced();
        if !self.writer.has_failed() {
            self.db.cancel_all_background_work(true);
        }
    }

    /// Flushes the database and closes it with [`DiskDb::close`], so that the next start need not replay a long
    /// write-ahead log. Skips the flush if the disk is too full to compact. Blocks the thread.
    pub(crate) fn flush_and_close(&self) {
        // Do these first: if the flush times out, everything after it is abandoned too.
        self.writer.drain_and_stop();
        self.save_watermark_if_advanced();
        if self.memtable_bytes() >= MIN_FLUSH_BYTES && self.is_compaction_enabled() && !self.writer.has_failed() {
            // Otherwise a flush may wait for compactions.
            self.set_compaction_enabled(false);
            self.flush_memtables();
        }
        self.close();
    }
}

impl Drop for DiskDb {
    fn drop(&mut self) {
        self.writer.drain_and_stop();
    }
}

pub(crate) fn column_family<'a>(db: &'a DB, name: &str) -> io::Result<Arc<BoundColumnFamily<'a>>> {
    db.cf_handle(name).ok_or_else(|| io::Error::other(format!("column family {name} is missing")))
}

pub(crate) fn writer_families(db: &DB) -> io::Result<(Arc<BoundColumnFamily<'_>>, Arc<BoundColumnFamily<'_>>)> {
    Ok((column_family(db, LOG_FAMILY)?, column_family(db, STATE_FAMILY)?))
}

fn check_or_create_format_file(path: &Path) -> Result<(), DiskDbOpenError> {
    let io_error = |source| DiskDbOpenError::Io { path: path.to_owned(), source };
    let file = path.join("format");
    match fs::read(&file) {
        Ok(contents) if contents == FORMAT_FILE_CONTENTS => Ok(()),
        Ok(_) => Err(DiskDbOpenError::Format(path.to_owned())),
        // A database without a `format` file was not created by Cairn.
        Err(error) if error.kind() == io::ErrorKind::NotFound && path.join("db").exists() => {
            Err(DiskDbOpenError::Format(path.to_owned()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            durable::write_atomic(&file, FORMAT_FILE_CONTENTS, durable::PRIVATE_MODE).map_err(io_error)
        }
        Err(error) => Err(io_error(error)),
    }
}

/// Whether a log file of the database ends in a bad record, as it may after a crash. Fails if one is provably damaged.
fn scan_logs_for_torn_tail(path: &Path) -> Result<bool, DiskDbOpenError> {
    let io_error = |source| DiskDbOpenError::Io { path: path.to_owned(), source };
    let mut is_torn = false;
    for file in log_format::list_log_files(&path.join("db")).map_err(io_error)? {
        match log_format::first_bad_record(&file).map_err(io_error)? {
            Some(bad) if bad.has_valid_successor => {
                return Err(DiskDbOpenError::BadRecord { path: path.to_owned(), file, offset: bad.offset });
            }
            bad => is_torn |= bad.is_some(),
        }
    }
    Ok(is_torn)
}

fn recreate_empty_dir(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir(path),
    }
}

#[cfg(test)]
#[path = "disk_db_test.rs"]
mod tests;
