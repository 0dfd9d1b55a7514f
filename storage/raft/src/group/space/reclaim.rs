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
//! Moving a blob rewrites the table file that has its key. Only those tables are compacted, and the ids of bodies begin
//! with their time, so the oldest blobs have few. The work of a pass therefore does not grow with the other bodies.

use std::io;
use std::sync::atomic::Ordering;

use cairn_storage_base::ballast;
use cairn_storage_base::database_error::DatabaseErrorKind;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, ReadOptions};

use super::blob_files::{self, BlobFile, TableSpan};
use super::min_free_for_writes;
use crate::consensus::codec;
use crate::disk_db::{DiskDb, LOG_FAMILY, keys, largest_compaction_bytes};

/// The minimum bytes of deleted metadata worth compacting away on a disk that has enough free space.
const MIN_GAIN_BYTES: u64 = 4 << 20;
/// Fewer tombstones in a column family do not slow its scans down.
const MIN_DELETIONS: u64 = 64;
/// The bytes of live blobs that one pass moves to new files, if the free space allows it.
const MOVED_BYTES_PER_PASS: u64 = 1 << 30;
/// A pass moves more blobs if the tables that refer to them are large: this many bytes for each byte of those.
const MOVED_BYTES_PER_TABLE_BYTE: u64 = 4;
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

type KeySpan = std::ops::RangeInclusive<Vec<u8>>;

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
            if !self.compact_if_fits(family_name, None, BottommostLevelCompaction::ForceOptimized, 0) {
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

    /// Compacts a column family, or these `keys` of it, if the free space suffices for its tables and `moved` bytes of blobs. Returns whether
    /// it did.
    fn compact_if_fits(
        &self,
        family_name: &str,
        keys: Option<&KeySpan>,
        bottommost: BottommostLevelCompaction,
        moved: u64,
    ) -> bool {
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
        self.db.database().compact_range_cf_opt(&family, keys.map(KeySpan::start), keys.map(KeySpan::end), &options);
        true
    }

    fn file_listing(&self, family_name: &str) -> String {
        let Ok(family) = self.db.column_family(family_name) else { return String::new() };
        self.db.database().property_value_cf(&family, "rocksdb.sstables").ok().flatten().unwrap_or_default()
    }

    fn blob_files(&self, family_name: &str) -> Vec<BlobFile> {
        blob_files::parse_listing(&self.file_listing(family_name))
    }

    /// Returns the keys of the tables that refer to the blob files up to number `last_file`, and those tables' bytes.
    fn keys_of_blob_files(&self, family_name: &str, last_file: u64) -> (Vec<KeySpan>, u64) {
        let tables: Vec<LiveFile> = self.table_files(family_name).collect();
        let numbers = blob_files::tables_referring_up_to(&self.file_listing(family_name), last_file);
        let is_selected = |table: &LiveFile| {
            table
                .name
                .trim_matches(|it: char| !it.is_ascii_digit())
                .parse()
                .is_ok_and(|number| numbers.contains(&number))
        };
        let spans = tables.iter().filter_map(|table| {
            let (first_key, last_key) = table.start_key.as_deref().zip(table.end_key.as_deref())?;
            Some(TableSpan { first_key, last_key, is_selected: is_selected(table) })
        });
        let ranges = blob_files::cover_tables(&spans.collect::<Vec<_>>());
        let bytes = tables.iter().filter(|table| is_selected(table)).map(|table| table.size as u64).sum();
        (ranges.iter().map(|range| range.start().to_vec()..=range.end().to_vec()).collect(), bytes)
    }

    /// Returns the number of the last of the oldest blob files to rewrite in this pass.
    fn choose_last_blob_file(&self, family_name: &str) -> Option<u64> {
        let files = self.blob_files(family_name);
        let last_within = |budget: u64| {
            let count = blob_files::count_oldest_that_fit(&files, self.step_limit_bytes().min(budget));
            Some(files.get(count.checked_sub(1)?)?.number)
        };
        let (_, table_bytes) = self.keys_of_blob_files(family_name, last_within(MOVED_BYTES_PER_PASS)?);
        last_within(MOVED_BYTES_PER_PASS.max(table_bytes.saturating_mul(MOVED_BYTES_PER_TABLE_BYTE)))
    }

    /// Moves the live blobs of the oldest files to new ones, if enough of all blobs is garbage.
    fn rewrite_blobs_if_worthwhile(&self, family_name: &str) -> ReclaimProgress {
        let garbage = self.db.int_property(family_name, "rocksdb.live-blob-file-garbage-size");
        if !self.urgency.is_worthwhile(garbage, self.db.int_property(family_name, "rocksdb.live-blob-file-size"))
            || (garbage < MIN_GAIN_BYTES && self.urgency != ReclaimUrgency::Short)
        {
            return ReclaimProgress::Done;
        }
        let oldest_file = || self.blob_files(family_name).first().map(|file| file.number);
        let oldest_before = oldest_file();
        let Some(last_file) = self.choose_last_blob_file(family_name) else { return ReclaimProgress::Blocked };
        // With their tables on the last level, each blob is visited once.
        let settle = |keys: &KeySpan| self.compact_if_fits(family_name, Some(keys), BottommostLevelCompaction::Skip, 0);
        if !self.keys_of_blob_files(family_name, last_file).0.iter().all(settle) {
            return ReclaimProgress::Blocked;
        }
        for keys in self.keys_of_blob_files(family_name, last_file).0 {
            self.move_blobs(family_name, &keys, last_file);
        }
        // Reset this even after an error, because RocksDB may have applied options that it failed to store.
        self.set_options(family_name, &[("enable_blob_garbage_collection", "false")]);
        self.db.apply_compaction_setting(family_name);
        if oldest_file() == oldest_before { ReclaimProgress::Blocked } else { ReclaimProgress::More }
    }

    /// Moves the live blobs of these `keys` out of the blob files up to number `last_file`. Leaves RocksDB's garbage
    /// collection on, and its own compactions off.
    fn move_blobs(&self, family_name: &str, keys: &KeySpan, last_file: u64) {
        let files = self.blob_files(family_name);
        let oldest = files.iter().take_while(|file| file.number <= last_file);
        let moved = oldest.clone().map(BlobFile::live_bytes).sum();
        // RocksDB takes the cutoff as a fraction of the files and rounds down, so add half a file.
        let cutoff = ((oldest.count() as f64 + 0.5) / files.len() as f64).min(1.0).to_string();
        let gc_options = [
            ("disable_auto_compactions", "true"),
            ("enable_blob_garbage_collection", "true"),
            ("blob_garbage_collection_age_cutoff", cutoff.as_str()),
        ];
        if self.set_options(family_name, &gc_options) {
            self.compact_if_fits(family_name, Some(keys), BottommostLevelCompaction::ForceOptimized, moved);
        }
    }

    fn set_options(&self, family_name: &str, options: &[(&str, &str)]) -> bool {
        let warn = |error: &std::io::Error| {
            tracing::warn!(disk = %self.db.disk(), name = family_name, %error, "failed to set RocksDB's blob options");
        };
        self.db.set_family_options(family_name, options).inspect_err(warn).is_ok()
    }
}

#[cfg(test)]
#[path = "reclaim_test.rs"]
mod tests;
