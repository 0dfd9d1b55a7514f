//! The index of a disk's chunks, in a RocksDB that only this module opens. It defines the entry format and never reads
//! segments.
//!
//! All keys are in one column family, so that what a crash leaves is always a prefix of what was written:
//!
//! | key | value |
//! | --- | --- |
//! | `c` chunk id | where its record is, its times, its blocks' checksums |
//! | `f` segment, offset | a freed record whose space is not yet reclaimed: its length and chunk id |
//! | `s` segment | the number of indexed chunks in the segment, and their bytes |
//! | `p` | the checkpoint: all records before this position are indexed or abandoned |
//! | `u` segment | an exception to the checkpoint: recovery failed to read records from this offset on |
//! | `w` list, chunk id | an item of a worklist: its stamp (cluster level 3) |
//! | `l` segment | the least length of the segment's file, to detect a truncation after a restart (cluster level 3) |
//! | `n` name | a note of a background task (cluster level 3) |
//!
//! Keys are big-endian, values little-endian. Values are format version 1.

#[cfg(test)]
mod opening_test;
mod queue;
mod work;

use std::ops::Bound;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};

use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::database_opening;
use cairn_storage_base::descriptors;
use cairn_storage_base::layout::block_count;
use cairn_storage_base::memory;
use cairn_storage_base::types::{ChunkId, GroupId, UnixMillis};
use rocksdb::{DB, Direction, IteratorMode, ReadOptions, ReadTier, WriteBatch, WriteOptions};

use self::queue::{QueueCache, QueueChange};
pub use self::work::{Worklist, WorklistItem};
use crate::error::ChunkError;
use crate::format::{decode_checksums, record_len, u32_at, u64_at};

const CHUNK_PREFIX: u8 = b'c';
const FREED_PREFIX: u8 = b'f';
const LIVE_PREFIX: u8 = b's';
const LENGTH_PREFIX: u8 = b'l';
const CHECKPOINT_KEY: &[u8] = b"p";
const UNREAD_PREFIX: u8 = b'u';
const ENTRY_VERSION: u8 = 1;
const ENTRY_FIXED_LEN: usize = 48;

/// The location of a chunk's record in the segment files. A record that was written later compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct RecordLocation {
    pub segment: u64,
    /// The offset from the start of the segment, in bytes.
    pub offset: u64,
}

/// A chunk's index entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkIndexEntry {
    pub location: RecordLocation,
    /// The chunk's length, in bytes.
    pub len: u32,
    /// When the chunk's record was written.
    pub stored_ms: UnixMillis,
    /// When the chunk was last put or touched (marked as in use by an upload).
    pub touched_ms: UnixMillis,
    /// When the chunk was marked as garbage, if it is marked.
    pub marked_ms: Option<UnixMillis>,
    /// CRC-32C of each block, duplicated here so that a range read need not read the record's header.
    pub checksums: Box<[u32]>,
}

/// The number of indexed chunks in a segment, and their total size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LiveTotals {
    pub chunks: u64,
    pub bytes: u64,
}

/// A segment record that is no longer used, but still takes up disk space until a hole is punched over it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreedRecord {
    pub location: RecordLocation,
    /// The whole record's length, in bytes.
    pub len: u64,
    pub id: ChunkId,
}

/// A set of index changes that is written atomically.
#[derive(Default)]
pub struct IndexChanges {
    batch: WriteBatch,
    /// The batch's changes to the queues, for their caches.
    freed: Vec<QueueChange<RecordLocation, FreedRecord>>,
    work: [Vec<QueueChange<ChunkId, u64>>; 3],
}

pub struct ChunkIndex {
    db: DB,
    /// The error of the first lookup that hit a corrupt RocksDB block or a missing table file.
    corruption: OnceLock<(DatabaseErrorKind, String)>,
    has_worklists: AtomicBool,
    /// For each worklist, how many writes have added to it since the index was opened.
    additions: [AtomicU64; 3],
    freed_cache: QueueCache<RecordLocation, FreedRecord>,
    /// For each worklist, the stamps of its first pieces.
    worklist_caches: [QueueCache<ChunkId, u64>; 3],
    #[cfg(test)]
    synced_log: crate::sim::SyncedLog,
}

impl ChunkIndexEntry {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENTRY_FIXED_LEN + 4 * self.checksums.len());
        out.extend_from_slice(&[ENTRY_VERSION, u8::from(self.marked_ms.is_some()), 0, 0]);
        out.extend_from_slice(&self.len.to_le_bytes());
        out.extend_from_slice(&self.location.segment.to_le_bytes());
        out.extend_from_slice(&self.location.offset.to_le_bytes());
        out.extend_from_slice(&self.stored_ms.to_le_bytes());
        out.extend_from_slice(&self.touched_ms.to_le_bytes());
        out.extend_from_slice(&self.marked_ms.unwrap_or(0).to_le_bytes());
        for checksum in &self.checksums {
            out.extend_from_slice(&checksum.to_le_bytes());
        }
        out
    }

    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        if value.len() < ENTRY_FIXED_LEN || value[0] != ENTRY_VERSION {
            return None;
        }
        let len = u32_at(value, 4)?;
        let checksum_bytes = &value[ENTRY_FIXED_LEN..];
        (checksum_bytes.len() == 4 * block_count(len)).then_some(())?;
        Some(Self {
            location: RecordLocation { segment: u64_at(value, 8)?, offset: u64_at(value, 16)? },
            len,
            stored_ms: u64_at(value, 24)?,
            touched_ms: u64_at(value, 32)?,
            marked_ms: if value[1] & 1 == 1 { Some(u64_at(value, 40)?) } else { None },
            checksums: decode_checksums(checksum_bytes),
        })
    }
}

impl ChunkIndex {
    /// Opens the index, or creates an empty one. All that it then holds is durable.
    pub fn open_or_create(path: &Path, options: &crate::ChunkStoreOptions) -> Result<Self, ChunkError> {
        let added_options = database_opening::prepare(path, options.reserve_bytes)
            .map_err(ChunkError::io_mapper("failed to open the chunk index"))?;
        let db = DB::open(&database_options(options).get_options_from_string(added_options)?, path)?;
        let has_worklists = db.get(work::note_key(work::WORKLISTS_ENABLED_NOTE))?.is_some().into();
        Ok(Self {
            has_worklists,
            additions: Default::default(),
            freed_cache: QueueCache::new(RecordLocation::default()),
            worklist_caches: Worklist::ALL.map(|_| QueueCache::new(ChunkId { group: GroupId(0), hash: [0; 32] })),
            db,
            corruption: OnceLock::new(),
            #[cfg(test)]
            synced_log: crate::sim::SyncedLog::new(path),
        })
    }

    /// Returns the error of the first lookup that hit a corrupt RocksDB block or a missing table file.
    pub fn corruption(&self) -> Option<&(DatabaseErrorKind, String)> {
        self.corruption.get()
    }

    pub(crate) fn int_property(&self, name: &str) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    /// Stops flushes and compactions for good. A write that waits for one then fails.
    pub(crate) fn cancel_background_work(&self) {
        self.db.cancel_all_background_work(false);
    }

    fn record_if_corruption(&self, error: &rocksdb::Error) {
        let kind = DatabaseErrorKind::from_status(error);
        if kind.is_damage() || kind == DatabaseErrorKind::UnopenedFile {
            self.corruption.get_or_init(|| (kind, error.to_string()));
        }
    }

    /// Looks up a chunk's entry. Takes microseconds if the RocksDB block is cached, otherwise one disk read.
    pub fn get(&self, id: &ChunkId) -> Result<Option<ChunkIndexEntry>, ChunkError> {
        let stored = self.db.get_pinned(chunk_key(id)).inspect_err(|error| self.record_if_corruption(error))?;
        let Some(value) = stored else { return Ok(None) };
        ChunkIndexEntry::decode(&value).map(Some).ok_or_else(|| malformed_error("entry"))
    }

    /// Looks up a chunk's entry without disk I/O. `None` does not mean that the chunk is absent.
    pub fn get_cached(&self, id: &ChunkId) -> Option<ChunkIndexEntry> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        ChunkIndexEntry::decode(&self.db.get_pinned_opt(chunk_key(id), &options).ok()??)
    }

    /// Lists up to `limit` chunks in id order, starting after the id `after`.
    pub fn list(&self, after: Option<&ChunkId>, limit: usize) -> Result<Vec<(ChunkId, ChunkIndexEntry)>, ChunkError> {
        let from = after.map_or_else(|| vec![CHUNK_PREFIX], |id| successor_key(chunk_key(id).to_vec()));
        self.scan_range(&from, vec![CHUNK_PREFIX + 1], limit, "entry", decode_chunk)
    }

    /// Lists up to `limit` unused segment records that wait for hole punching, starting at `from`.
    pub fn list_awaiting_hole_punch(&self, from: RecordLocation, limit: usize) -> Result<Vec<FreedRecord>, ChunkError> {
        let items = self.freed_cache.read_through(Bound::Included(from), limit, |start, limit| {
            let from = seek_key(&[FREED_PREFIX], start.map(|location| freed_key(location).to_vec()));
            self.scan_range(&from, vec![FREED_PREFIX + 1], limit, "freed record", |key, value| {
                decode_freed(key, value).map(|freed| (freed.location, freed))
            })
        })?;
        Ok(items.into_iter().map(|(_, freed)| freed).collect())
    }

    /// Whether the segment record at this location is unused and waits for hole punching.
    pub fn awaits_hole_punch(&self, location: RecordLocation) -> Result<bool, ChunkError> {
        Ok(self.db.get_pinned(freed_key(location))?.is_some())
    }

    /// Returns the number and total size of the indexed chunks in each segment.
    pub fn list_live_totals(&self) -> Result<Vec<(u64, LiveTotals)>, ChunkError> {
        self.scan_range(&[LIVE_PREFIX], vec![LIVE_PREFIX + 1], usize::MAX, "segment statistics record", |key, value| {
            let segment = u64::from_be_bytes(key.get(1..)?.try_into().ok()?);
            Some((segment, LiveTotals { chunks: u64_at(value, 0)?, bytes: u64_at(value, 8)? }))
        })
    }

    /// Decodes up to `limit` records with keys in `from..until`; `kind` names them in errors. The upper bound keeps
    /// RocksDB from stepping over the tombstones beyond it.
    fn scan_range<T>(
        &self,
        from: &[u8],
        until: Vec<u8>,
        limit: usize,
        kind: &str,
        decode: impl Fn(&[u8], &[u8]) -> Option<T>,
    ) -> Result<Vec<T>, ChunkError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(until);
        let items = self.db.iterator_opt(IteratorMode::From(from, Direction::Forward), options).take(limit);
        let decoded = items.map(|item| {
            let (key, value) = item.inspect_err(|error| self.record_if_corruption(error))?;
            decode(&key, &value).ok_or_else(|| malformed_error(kind))
        });
        decoded.collect()
    }

    /// Returns the offset from which an earlier recovery failed to read the segment, if any. The segment must be
    /// replayed from there, even if that precedes the checkpoint.
    pub fn failed_replay_offset(&self, segment: u64) -> Result<Option<u64>, ChunkError> {
        let Some(value) = self.db.get_pinned(segment_key(UNREAD_PREFIX, segment))? else { return Ok(None) };
        u64_at(&value, 0).map(Some).ok_or_else(|| malformed_error("unread segment"))
    }

    /// Returns the position before which all segment records are indexed or abandoned, so crash recovery starts there.
    /// Without a stored checkpoint, returns the start of the first segment.
    pub fn load_checkpoint(&self) -> Result<RecordLocation, ChunkError> {
        let Some(value) = self.db.get_pinned(CHECKPOINT_KEY)? else { return Ok(RecordLocation::default()) };
        let decode = || Some(RecordLocation { segment: u64_at(&value, 0)?, offset: u64_at(&value, 8)? });
        decode().ok_or_else(|| malformed_error("checkpoint"))
    }

    /// Durably records that all records before this position are indexed or abandoned. The checkpoint follows those
    /// records' entries in the write-ahead log, so no crash can keep the checkpoint and lose an entry.
    pub fn set_checkpoint(&self, position: RecordLocation) -> Result<(), ChunkError> {
        let mut value = [0; 16];
        value[..8].copy_from_slice(&position.segment.to_le_bytes());
        value[8..].copy_from_slice(&position.offset.to_le_bytes());
        let mut changes = IndexChanges::default();
        changes.batch.put(CHECKPOINT_KEY, value);
        self.write(changes, true)
    }

    /// Writes the changes. With `sync`, they and all earlier changes are durable on return.
    pub fn write(&self, changes: IndexChanges, sync: bool) -> Result<(), ChunkError> {
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        self.db.write_opt(changes.batch, &options)?;
        self.freed_cache.update(&changes.freed);
        self.worklist_caches.iter().zip(&changes.work).for_each(|(cache, changes)| cache.update(changes));
        #[cfg(test)]
        self.synced_log.record_write(sync);
        Ok(())
    }

    /// Returns the fsynced length of each write-ahead log file, which is what would survive a power failure.
    #[cfg(test)]
    pub fn synced_log_lengths(&self) -> std::collections::HashMap<std::path::PathBuf, u64> {
        self.synced_log.lengths()
    }

    /// Flushes the memtables, so that the next start has no log to replay.
    pub fn flush(&self) -> Result<(), ChunkError> {
        Ok(self.db.flush()?)
    }
}

impl IndexChanges {
    pub fn put(&mut self, id: &ChunkId, entry: &ChunkIndexEntry) {
        self.batch.put(chunk_key(id), entry.encode());
    }

    pub fn remove(&mut self, id: &ChunkId) {
        self.batch.delete(chunk_key(id));
    }

    /// Queues the unused segment record at `location` for hole punching.
    pub fn queue_hole_punch(&mut self, location: RecordLocation, len: u32, id: &ChunkId) {
        let mut value = [0; 8 + ChunkId::LEN];
        value[..8].copy_from_slice(&record_len(len).to_le_bytes());
        value[8..].copy_from_slice(&id.to_bytes());
        self.batch.put(freed_key(location), value);
        self.freed.push((location, Some(FreedRecord { location, len: record_len(len), id: *id })));
    }

    /// Removes the segment record at `location` from the queue for hole punching.
    pub fn dequeue_hole_punch(&mut self, location: RecordLocation) {
        self.batch.delete(freed_key(location));
        self.freed.push((location, None));
    }

    pub fn set_live_totals(&mut self, segment: u64, live: LiveTotals) {
        let mut value = [0; 16];
        value[..8].copy_from_slice(&live.chunks.to_le_bytes());
        value[8..].copy_from_slice(&live.bytes.to_le_bytes());
        self.batch.put(segment_key(LIVE_PREFIX, segment), value);
    }

    /// Records that recovery failed to read some of the segment from `offset` on.
    pub fn set_unread_offset(&mut self, segment: u64, offset: u64) {
        self.batch.put(segment_key(UNREAD_PREFIX, segment), offset.to_le_bytes());
    }

    /// Records that recovery has now read the whole segment.
    pub fn clear_unread_offset(&mut self, segment: u64) {
        self.batch.delete(segment_key(UNREAD_PREFIX, segment));
    }

    /// Removes the statistics, the length and the unread offset of a segment that was deleted.
    pub fn remove_segment(&mut self, segment: u64) {
        self.batch.delete(segment_key(LIVE_PREFIX, segment));
        self.batch.delete(segment_key(LENGTH_PREFIX, segment));
        self.clear_unread_offset(segment);
    }

    pub fn len(&self) -> usize {
        self.batch.len()
    }
}

fn database_options(options: &crate::ChunkStoreOptions) -> rocksdb::Options {
    let mut table = rocksdb::BlockBasedOptions::default();
    table.set_bloom_filter(10.0, false);
    // All memory that grows with the number of chunks is in the cache, whose size is bounded.
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // A cache miss then reads one partition of 4 KiB instead of a file's whole filter or index.
    table.set_index_type(rocksdb::BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    if let Some(cache) = &options.block_cache {
        table.set_block_cache(cache);
    }
    let mut db_options = rocksdb::Options::default();
    db_options.create_if_missing(true);
    db_options.set_block_based_table_factory(&table);
    // Hashes and checksums do not compress.
    db_options.set_compression_type(rocksdb::DBCompressionType::None);
    // At the shared limit, RocksDB flushes the database that is written next, which is usually one of metadata. So all
    // indexes together stay well below it.
    let share = memory::limit(memory::MemoryPart::WriteBuffers) / 8 * 3 / memory::disk_count();
    db_options.set_write_buffer_size(memory::scale_memtable_size(16 << 20).min(share));
    // Flush the write-ahead log before it can use up the disk's reserve of free space.
    db_options.set_max_total_wal_size((options.reserve_bytes / 8).clamp(8 << 20, 64 << 20));
    let (open_files, shard_bits) = descriptors::installed_limits().table_cache_options();
    db_options.set_max_open_files(open_files);
    db_options.set_table_cache_num_shard_bits(shard_bits);
    db_options.set_bytes_per_sync(1 << 20);
    // Replay a truncated log up to the cut; the crate's documentation explains why that is enough.
    db_options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::PointInTime);
    db_options.set_keep_log_file_num(2);
    db_options.set_log_level(rocksdb::LogLevel::Warn);
    if let Some(manager) = &options.write_buffer_manager {
        db_options.set_write_buffer_manager(manager);
    }
    db_options
}

fn chunk_key(id: &ChunkId) -> [u8; 1 + ChunkId::LEN] {
    let mut key = [CHUNK_PREFIX; 1 + ChunkId::LEN];
    key[1..].copy_from_slice(&id.to_bytes());
    key
}

fn decode_chunk(key: &[u8], value: &[u8]) -> Option<(ChunkId, ChunkIndexEntry)> {
    Some((ChunkId::from_bytes(key.get(1..)?)?, ChunkIndexEntry::decode(value)?))
}

/// Returns the first key that is greater than `key`.
fn successor_key(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

/// Returns the key at which a scan from `start` begins, among the keys with `prefix`.
fn seek_key(prefix: &[u8], start: Bound<Vec<u8>>) -> Vec<u8> {
    match start {
        Bound::Included(key) => key,
        Bound::Excluded(key) => successor_key(key),
        Bound::Unbounded => prefix.to_vec(),
    }
}

fn freed_key(location: RecordLocation) -> [u8; 17] {
    let mut key = [FREED_PREFIX; 17];
    key[1..9].copy_from_slice(&location.segment.to_be_bytes());
    key[9..].copy_from_slice(&location.offset.to_be_bytes());
    key
}

pub(crate) fn decode_freed(key: &[u8], value: &[u8]) -> Option<FreedRecord> {
    let segment = u64::from_be_bytes(key.get(1..9)?.try_into().ok()?);
    let offset = u64::from_be_bytes(key.get(9..)?.try_into().ok()?);
    let id = ChunkId::from_bytes(value.get(8..)?)?;
    Some(FreedRecord { location: RecordLocation { segment, offset }, len: u64_at(value, 0)?, id })
}

fn segment_key(prefix: u8, segment: u64) -> [u8; 9] {
    let mut key = [prefix; 9];
    key[1..].copy_from_slice(&segment.to_be_bytes());
    key
}

fn malformed_error(kind: &str) -> ChunkError {
    ChunkError::Index(format!("a malformed {kind}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_reads_back_and_its_format_is_frozen() {
        let entry = ChunkIndexEntry {
            location: RecordLocation { segment: 2, offset: 8192 },
            len: 70_000,
            stored_ms: 3,
            touched_ms: 4,
            marked_ms: Some(5),
            checksums: Box::new([6, 7]),
        };
        assert_eq!(ChunkIndexEntry::decode(&entry.encode()), Some(entry.clone()));
        assert_eq!(hex::encode(entry.encode()), ENTRY_V1);
        let cleared = ChunkIndexEntry { marked_ms: None, ..entry };
        assert_eq!(ChunkIndexEntry::decode(&cleared.encode()), Some(cleared.clone()));
        assert_eq!(ChunkIndexEntry::decode(&cleared.encode()[1..]), None);
    }

    const ENTRY_V1: &str = "0101000070110100020000000000000000200000000000000300000000000000040000000000000005000000000000000600000007000000";

    #[test]
    fn listing_resumes_after_a_chunk_and_stops_at_the_last() {
        let dir = tempfile::tempdir().unwrap();
        let index = ChunkIndex::open_or_create(dir.path(), &crate::ChunkStoreOptions::default()).unwrap();
        let mut ids: Vec<ChunkId> =
            (0..10u32).map(|i| ChunkId::from_content(GroupId(i % 2), &i.to_le_bytes())).collect();
        ids.sort();
        let mut changes = IndexChanges::default();
        for (i, id) in ids.iter().enumerate() {
            let location = RecordLocation { segment: 1, offset: i as u64 };
            let entry = ChunkIndexEntry {
                location,
                len: 0,
                stored_ms: 0,
                touched_ms: 0,
                marked_ms: None,
                checksums: Box::new([]),
            };
            changes.put(id, &entry);
            changes.queue_hole_punch(location, 0, id);
        }
        index.write(changes, false).unwrap();
        let mut seen = Vec::new();
        while let Some((last, _)) = index.list(seen.last(), 3).unwrap().last() {
            let next: Vec<ChunkId> = index.list(seen.last(), 3).unwrap().iter().map(|(id, _)| *id).collect();
            assert_eq!(next.last(), Some(last));
            seen.extend(next);
        }
        assert_eq!(seen, ids);
        assert_eq!(index.list_awaiting_hole_punch(RecordLocation { segment: 1, offset: 4 }, 100).unwrap().len(), 6);
    }
}
