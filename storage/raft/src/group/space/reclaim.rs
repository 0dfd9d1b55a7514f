//! Returns the space of deleted metadata to the file system, in steps that each fit into the free space.
//!
//! | Step | Frees | Needs meanwhile |
//! | --- | --- | --- |
//! | Delete table files of the log | Purged log entries | Nothing |
//! | Flush the memtables | The write-ahead log | Their size |
//! | Compact a column family | Deleted records, purged log entries, unused blob files | One compaction's output |
//! | Rewrite the oldest blob files | Deleted blobs that share a file with live ones | Those files' live blobs |
//!
//! RocksDB's own blob garbage collection is off, because it moves a fixed share of all blobs whatever space is free.

use std::io;
use std::sync::atomic::Ordering;

use cairn_storage_base::ballast;
use cairn_storage_base::database_error::DatabaseErrorKind;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, ReadOptions};

use super::blob_files::{self, BlobFile};
use super::min_free_for_writes;
use crate::consensus::codec;
use crate::disk_db::{DiskDb, LOG_FAMILY, keys, largest_compaction_bytes};

/// The minimum bytes of deleted metadata worth compacting away on a disk that has enough free space.
const MIN_GAIN_BYTES: u64 = 4 << 20;
/// Fewer tombstones in a column family do not slow its scans down.
const MIN_DELETIONS: u64 = 64;
/// The maximum bytes of live blobs that one compaction pass moves to new files.
const MAX_MOVED_BYTES: u64 = 1 << 30;
/// An upper estimate of what a table file needs for a record besides its key and value, in bytes.
const RECORD_OVERHEAD: u64 = 32;

/// How urgently a disk needs space, which decides how much I/O may be spent on freeing the space of deleted metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReclaimUrgency {
    /// The disk has enough free space and takes many writes.
    Busy,
    /// The disk has enough free space and takes few writes.
    Idle,
    /// Less than the reserve is free, or too little for a snapshot.
    Short,
}

impl ReclaimUrgency {
    /// Whether `garbage` is a large enough part of `total` to rewrite the rest.
    fn is_worthwhile(self, garbage: u64, total: u64) -> bool {
        let divisor = match self {
            Self::Busy => 2,
            Self::Idle => 5,
            Self::Short => 20,
        };
        garbage > 0 && garbage.saturating_mul(divisor) >= total
    }
}

/// The result of one pass that frees the space of deleted metadata: the greatest of its steps' results, in the order of
/// the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReclaimProgress {
    /// Nothing is left to do until more is written.
    Done,
    /// A step did not fit into the free space, or failed.
    Blocked,
    /// Blob files were rewritten, and the next pass may rewrite more.
    More,
}

/// One pass of flushes and compactions that frees the space of deleted records in a metadata database.
struct ReclaimPass<'a> {
    db: &'a DiskDb,
    urgency: ReclaimUrgency,
    /// The most bytes that a step may write, however much is free.
    max_step_bytes: u64,
}

impl DiskDb {
    /// Runs one pass that reclaims the space of deleted metadata. Skips damaged column families. Blocks for seconds or
    /// minutes.
    pub fn reclaim_space(&self, urgency: ReclaimUrgency) -> ReclaimProgress {
        ReclaimPass { db: self, urgency, max_step_bytes: u64::MAX }.run()
    }

    /// Frees the space of deleted metadata as on a full disk, in steps that write at most `max_step_bytes` bytes each. Blocks
    /// the thread.
    pub fn reclaim_space_urgently(&self, max_step_bytes: u64) {
        while (ReclaimPass { db: self, urgency: ReclaimUrgency::Short, max_step_bytes }).run() == ReclaimProgress::More
        {
        }
    }

    /// Records that a group's whole state was deleted. That takes few tombstones, so they do not show the gain.
    pub(crate) fn record_dropped_state(&self) {
        self.has_dropped_state.store(true, Ordering::Relaxed);
    }

    /// Returns the size in bytes of a column family's live records; `None` if it exceeds `limit` or a read fails.
    pub(crate) fn scan_live_bytes_up_to(&self, family_name: &str, limit: u64) -> Option<u64> {
        let family = self.column_family(family_name).ok()?;
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut records = self.database().raw_iterator_cf_opt(&family, options);
        let mut bytes = 0;
        records.seek_to_first();
        while let Some((key, value)) = records.item() {
            bytes += (key.len() + value.len()) as u64 + RECORD_OVERHEAD;
            if bytes > limit {
                return None;
            }
            records.next();
        }
        if let Err(error) = records.status() {
            self.record_if_damage(DatabaseErrorKind::from_status(&error), error.as_ref());
            return None;
        }
        Some(bytes)
    }
}

impl ReclaimPass<'_> {
    fn run(&self) -> ReclaimProgress {
        if self.db.writer().has_failed() {
            return ReclaimProgress::Done;
        }
        if self.urgency == ReclaimUrgency::Short
            && self.table_bytes(LOG_FAMILY) >= MIN_GAIN_BYTES
            && let Err(error) = self.delete_purged_log_files()
        {
            tracing::warn!(disk = %self.db.disk(), %error, "failed to delete the files of purged Raft log entries");
        }
        let has_dropped_state =
            self.urgency == ReclaimUrgency::Short && self.db.has_dropped_state.swap(false, Ordering::Relaxed);
        let is_due = |family_name: &&str| {
            has_dropped_state || self.claim_tombstone_compaction(family_name) || self.is_compaction_due(family_name)
        };
        let mut due: Vec<_> = self.db.family_names.iter().copied().filter(is_due).collect();
        let mut result = ReclaimProgress::Done;
        if self.urgency == ReclaimUrgency::Short || (self.urgency == ReclaimUrgency::Idle && !due.is_empty()) {
            // A write-ahead log is deleted only when every column family in it is flushed.
            for family_name in &self.db.family_names {
                if !self.flush_if_fits(family_name) {
                    result = ReclaimProgress::Blocked;
                }
            }
        }
        // Compact the smallest first: each compaction may free the space that the next one needs.
        due.sort_by_cached_key(|family_name| self.table_bytes(family_name));
        for family_name in due {
            if !self.compact_if_fits(family_name, BottommostLevelCompaction::ForceOptimized, 0) {
                result = ReclaimProgress::Blocked;
            }
        }
        if has_dropped_state && result == ReclaimProgress::Blocked {
            self.db.record_dropped_state();
        }
        self.db
            .family_names
            .iter()
            .map(|family_name| self.rewrite_blobs_if_worthwhile(family_name))
            .fold(result, Ord::max)
    }

    /// Deletes the table files that hold only purged log entries, which needs no compaction.
    fn delete_purged_log_files(&self) -> io::Result<()> {
        let mut ranges = Vec::new();
        for record in self.db.list_replica_records()? {
            let Some(bytes) =
                self.db.read_state_record(&keys::state_key(record.group, record.replica, keys::PURGED))?
            else {
                continue;
            };
            let key = |index| keys::log_entry_key(record.group, record.replica, index);
            ranges.extend(codec::decode_log_id(&bytes)?.map(|purged| key(0)..=key(purged.index())));
        }
        // A purge is not fsynced. If a crash undid it, the log would have a gap.
        if let Err(error) = self.db.database().flush_wal(true) {
            self.db.mark_failed_with_kind(DatabaseErrorKind::from_status(&error), error.as_ref());
            return Err(io::Error::other(error));
        }
        let log = self.db.log_family()?;
        for range in ranges {
            self.db.database().delete_file_in_range_cf(&log, range.start(), range.end()).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Returns the bytes that the next step may write: half of the usable free space, and at most `limit`. Usable space
    /// is the reserve or the free space above it, whichever is larger, but never reaches below `min_free_for_writes`.
    fn step_limit_bytes(&self) -> u64 {
        let free = ballast::free_bytes(&self.db.path).unwrap_or(0);
        let reserve = self.db.reserve_bytes;
        let usable = free.saturating_sub(min_free_for_writes(reserve)).min(reserve.max(free.saturating_sub(reserve)));
        self.max_step_bytes.min(usable / 2)
    }

    fn table_bytes(&self, family_name: &str) -> u64 {
        self.db.int_property(family_name, "rocksdb.live-sst-files-size")
    }

    fn memtable_bytes(&self, family_name: &str) -> u64 {
        self.db.int_property(family_name, "rocksdb.cur-size-all-mem-tables")
    }

    fn table_files(&self, family_name: &str) -> impl Iterator<Item = LiveFile> {
        let files = self.db.database().live_files().unwrap_or_default();
        files.into_iter().filter(move |file| file.column_family_name == family_name)
    }

    /// Whether skipped tombstones have cost more than a compaction of this column family would, and may be its own.
    fn claim_tombstone_compaction(&self, family_name: &str) -> bool {
        !DiskDb::is_raft_family(family_name)
            && self.db.take_compaction_credit(family_name, self.table_bytes(family_name))
            && self.entries_and_deletions(family_name).1 >= MIN_DELETIONS
    }

    fn is_compaction_due(&self, family_name: &str) -> bool {
        let blobs = self.db.int_property(family_name, "rocksdb.live-blob-file-size");
        let tables = self.table_bytes(family_name) + self.memtable_bytes(family_name);
        match self.urgency {
            // One range deletion may cover any number of records, so counting deletions can miss garbage.
            ReclaimUrgency::Short if tables <= self.step_limit_bytes() => return true,
            // RocksDB's own compactions keep up with the tables, but do not weigh the blobs behind them.
            ReclaimUrgency::Busy if blobs < MIN_GAIN_BYTES => return false,
            ReclaimUrgency::Idle if tables + blobs < MIN_GAIN_BYTES => return false,
            _ => {}
        }
        if family_name == LOG_FAMILY {
            return self.db.scan_live_bytes_up_to(family_name, tables - tables / 4).is_some();
        }
        let (entries, deletions) = self.entries_and_deletions(family_name);
        self.urgency.is_worthwhile(deletions, entries.saturating_sub(deletions))
    }

    /// Counts all entries of a column family, and the tombstones among them.
    fn entries_and_deletions(&self, family_name: &str) -> (u64, u64) {
        let in_memory = |kind: &str| {
            self.db.int_property(family_name, &format!("rocksdb.num-{kind}-active-mem-table"))
                + self.db.int_property(family_name, &format!("rocksdb.num-{kind}-imm-mem-tables"))
        };
        let mut entries = in_memory("entries");
        let mut deletions = in_memory("deletes");
        for table in self.table_files(family_name) {
            entries += table.num_entries;
            deletions += table.num_deletions;
        }
        (entries, deletions)
    }

    /// Whether no step of a full compaction writes more than `budget` bytes of tables.
    fn full_compaction_fits(&self, family_name: &str, budget: u64) -> bool {
        let level_0: u64 =
            self.table_files(family_name).filter(|table| table.level == 0).map(|table| table.size as u64).sum();
        if self.table_bytes(family_name).min(level_0 + largest_compaction_bytes(self.db.reserve_bytes)) <= budget {
            return true;
        }
        // A compaction keeps the deleted records that an older snapshot still shows.
        let sequence = self.db.database().latest_sequence_number();
        let is_pinned = self.db.int_property(family_name, "rocksdb.num-snapshots") > 0
            && self.db.int_property(family_name, "rocksdb.oldest-snapshot-sequence") < sequence;
        // Deletions are written too until they reach the last level, and take no more space than their tables.
        let share = |table: LiveFile| table.num_deletions.saturating_mul(2 * RECORD_OVERHEAD).min(table.size as u64);
        let remaining = budget.checked_sub(self.table_files(family_name).map(share).sum());
        !is_pinned && remaining.is_some_and(|remaining| self.db.scan_live_bytes_up_to(family_name, remaining).is_some())
    }

    /// Flushes a column family if the free space suffices, and returns whether it did.
    fn flush_if_fits(&self, family_name: &str) -> bool {
        // A flush may take twice the budget: it frees the write-ahead log, and RocksDB rounds memtables up to a
        // mebibyte.
        if self.db.writer().has_failed() || self.memtable_bytes(family_name) / 2 > self.step_limit_bytes() {
            return false;
        }
        let Ok(family) = self.db.column_family(family_name) else { return false };
        let flushed = self.db.database().flush_cf(&family);
        flushed
            .inspect_err(
                |error| tracing::warn!(disk = %self.db.disk(), name = family_name, %error, "failed to flush metadata"),
            )
            .is_ok()
    }

    /// Compacts a column family if the free space suffices for its tables and `moved` bytes of blobs. Returns whether
    /// it did.
    fn compact_if_fits(&self, family_name: &str, bottommost: BottommostLevelCompaction, moved: u64) -> bool {
        // Moved blobs use the budget; the tables may then also use the half of the free space outside the budget.
        if !self.flush_if_fits(family_name)
            || !self.full_compaction_fits(family_name, self.step_limit_bytes().saturating_sub(moved / 2))
        {
            return false;
        }
        self.db.mark_damaged_families();
        let Ok(family) = self.db.column_family(family_name) else { return false };
        if self.db.is_family_damaged(family_name) {
            return false;
        }
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(bottommost);
        self.db.database().compact_range_cf_opt(&family, None::<&[u8]>, None::<&[u8]>, &options);
        true
    }

    fn blob_files(&self, family_name: &str) -> Vec<BlobFile> {
        let Ok(family) = self.db.column_family(family_name) else { return Vec::new() };
        let listing = self.db.database().property_value_cf(&family, "rocksdb.sstables");
        blob_files::parse_listing(&listing.ok().flatten().unwrap_or_default())
    }

    /// Moves the live blobs of the oldest files to new ones, if enough of all blobs is garbage.
    fn rewrite_blobs_if_worthwhile(&self, family_name: &str) -> ReclaimProgress {
        let garbage = self.db.int_property(family_name, "rocksdb.live-blob-file-garbage-size");
        if !self.urgency.is_worthwhile(garbage, self.db.int_property(family_name, "rocksdb.live-blob-file-size"))
            || (garbage < MIN_GAIN_BYTES && self.urgency != ReclaimUrgency::Short)
        {
            return ReclaimProgress::Done;
        }
        // With all tables on the last level, each blob is visited once.
        if !self.compact_if_fits(family_name, BottommostLevelCompaction::Skip, 0) {
            return ReclaimProgress::Blocked;
        }
        let files = self.blob_files(family_name);
        let count = blob_files::count_oldest_that_fit(&files, self.step_limit_bytes().min(MAX_MOVED_BYTES));
        if count == 0 {
            return ReclaimProgress::Blocked;
        }
        let moved = files.iter().take(count).map(BlobFile::live_bytes).sum();
        // RocksDB takes the cutoff as a fraction of the files and rounds down, so add half a file.
        let cutoff = ((count as f64 + 0.5) / files.len() as f64).min(1.0).to_string();
        let gc_options = [
            ("disable_auto_compactions", "true"),
            ("enable_blob_garbage_collection", "true"),
            ("blob_garbage_collection_age_cutoff", cutoff.as_str()),
        ];
        if self.set_options(family_name, &gc_options) {
            self.compact_if_fits(family_name, BottommostLevelCompaction::ForceOptimized, moved);
        }
        // Reset this even after an error, because RocksDB may have applied options that it failed to store.
        self.set_options(family_name, &[("enable_blob_garbage_collection", "false")]);
        self.db.apply_compaction_setting(family_name);
        let oldest = |files: &[BlobFile]| files.first().map(|file| file.number);
        if oldest(&self.blob_files(family_name)) == oldest(&files) {
            ReclaimProgress::Blocked
        } else {
            ReclaimProgress::More
        }
    }

    fn set_options(&self, family_name: &str, options: &[(&str, &str)]) -> bool {
        let Ok(family) = self.db.column_family(family_name) else { return false };
        let warn = |error: &rocksdb::Error| {
            tracing::warn!(disk = %self.db.disk(), name = family_name, %error, "failed to set RocksDB's blob options");
        };
        self.db.database().set_options_cf(&family, options).inspect_err(warn).is_ok()
    }
}

#[cfg(test)]
#[path = "reclaim_test.rs"]
mod tests;
