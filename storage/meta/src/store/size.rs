//! Estimates the size of a group's state with a bounded number of reads.
//!
//! RocksDB knows how many bytes of table files a range of keys takes, to within a block. That leaves out the memtables,
//! so a small range is scanned instead. It also leaves out the blob files, which the groups of a disk share. A group's
//! part of those follows from samples of its inline bodies.

use std::collections::VecDeque;

use cairn_storage_api::meta::load::GroupSize;
use cairn_storage_base::runtime;
use cairn_storage_base::types::ManifestId;
use rocksdb::{DB, DBRawIteratorWithThreadMode, Range, ReadOptions};

use super::GroupStore;
use crate::overlay::cf_handle;
use crate::schema::{KEY_PREFIX_LEN, KeyBuilder, KeyRange, MIN_BLOB_LEN, MetaCf};

/// A range is scanned if its table files take less than the first size, and up to the second size of keys and values.
const ROW_SCAN_BYTES: [u64; 2] = [1 << 20, 2 << 20];
const INLINE_SCAN_BYTES: [u64; 2] = [64 << 10, 32 << 20];
/// A scan ends at a longer run of deleted rows.
const MAX_SKIPPED_ROWS: u64 = 10_000;
/// The ids of a group's bodies are halved until an interval has at most this fraction of their table bytes, or two
/// blocks. The first bodies of each interval are its sample. Intervals of equal length would not do: most ids begin with
/// their time, but some are random.
const INTERVAL_DIVISOR: u64 = 32;
const MIN_INTERVAL_BYTES: u64 = 8 << 10;
const MAX_HALVINGS: usize = 512;
const BODIES_PER_SAMPLE: usize = 4;
/// The bytes of a table file that a body takes besides its value, or in all if the value is in a blob file. This is near
/// the least, so that the number of blobs is rather overestimated.
const TABLE_BYTES_PER_BODY: u64 = 24;

impl GroupStore {
    /// Estimates the space that the state takes. Deleted rows count until they are compacted, and unreadable ones may
    /// be left out. Blocks on the database, for about a thousand seeks at most.
    pub fn estimate_size(&self) -> GroupSize {
        let keys = KeyBuilder::new(self.group, *self.generation.read());
        let family_bytes = |cf| estimate_family_bytes(&self.db, keys, cf).unwrap_or(0);
        let inline_bytes = family_bytes(MetaCf::Inline);
        // The results of operations expire within minutes.
        let others = MetaCf::ALL.into_iter().filter(|cf| !matches!(cf, MetaCf::Inline | MetaCf::Operations));
        GroupSize { total_bytes: others.map(family_bytes).fold(inline_bytes, u64::saturating_add), inline_bytes }
    }
}

fn estimate_family_bytes(db: &DB, keys: KeyBuilder, cf: MetaCf) -> Option<u64> {
    let range = keys.whole_family_range(cf);
    // The files depend on the timing of RocksDB's threads, which a seed cannot reproduce.
    if runtime::is_simulated() {
        return Some(scan_bytes(db, &range, u64::MAX)?.0);
    }
    let table_bytes = table_bytes(db, &range)?;
    let [max_table_bytes, max_scan_bytes] = if cf == MetaCf::Inline { INLINE_SCAN_BYTES } else { ROW_SCAN_BYTES };
    let (scanned, is_complete) =
        if table_bytes < max_table_bytes { scan_bytes(db, &range, max_scan_bytes)? } else { (0, false) };
    if is_complete {
        return Some(scanned);
    }
    let blob_bytes = if cf == MetaCf::Inline { estimate_blob_bytes(db, keys) } else { 0 };
    Some(scanned.max(table_bytes.saturating_add(blob_bytes)))
}

fn table_bytes(db: &DB, range: &KeyRange) -> Option<u64> {
    db.get_approximate_sizes_cf(&cf_handle(db, range.cf).ok()?, &[Range::new(&range.from, &range.to)]).pop()
}

/// Returns an iterator over `range` that leaves the cache alone.
fn open_iterator<'a>(db: &'a DB, range: &KeyRange) -> Option<DBRawIteratorWithThreadMode<'a, DB>> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_iterate_range(range.from.clone()..range.to.clone());
    if !runtime::is_simulated() {
        options.set_max_skippable_internal_keys(MAX_SKIPPED_ROWS);
    }
    Some(db.raw_iterator_cf_opt(&cf_handle(db, range.cf).ok()?, options))
}

/// Sums the keys and values of `range` until they exceed `limit`. Returns the sum, and whether it is complete.
fn scan_bytes(db: &DB, range: &KeyRange, limit: u64) -> Option<(u64, bool)> {
    let mut rows = open_iterator(db, range)?;
    let mut bytes = 0;
    rows.seek_to_first();
    while let Some((key, value)) = rows.item() {
        bytes += (key.len() + value.len()) as u64;
        if bytes > limit {
            return Some((bytes, false));
        }
        rows.next();
    }
    Some((bytes, rows.status().is_ok()))
}

/// Returns the group's part of the blob files; all of them if its bodies cannot be sampled.
fn estimate_blob_bytes(db: &DB, keys: KeyBuilder) -> u64 {
    let property = |name| db.property_int_value_cf(&cf_handle(db, MetaCf::Inline).ok()?, name).ok()?;
    let of_all_groups = property("rocksdb.live-blob-file-size")
        .unwrap_or(0)
        .saturating_sub(property("rocksdb.live-blob-file-garbage-size").unwrap_or(0));
    if of_all_groups == 0 { 0 } else { extrapolate_blob_bytes(db, keys).unwrap_or(u64::MAX).min(of_all_groups) }
}

fn extrapolate_blob_bytes(db: &DB, keys: KeyBuilder) -> Option<u64> {
    let range = keys.whole_family_range(MetaCf::Inline);
    let mut bodies = open_iterator(db, &range)?;
    let parse_id = |key: &[u8]| Some(u128::from_be_bytes(key.get(KEY_PREFIX_LEN..)?.try_into().ok()?));
    bodies.seek_to_first();
    if !bodies.valid() && bodies.status().is_ok() {
        return Some(0);
    }
    let first = parse_id(bodies.key()?)?;
    bodies.seek_to_last();
    let last = parse_id(bodies.key()?)?;
    let key_of = |id: u128| keys.inline_body(ManifestId(id.to_be_bytes())).bytes;
    let max_interval_bytes = (table_bytes(db, &range)? / INTERVAL_DIVISOR).max(MIN_INTERVAL_BYTES);
    let mut intervals = VecDeque::new();
    intervals.push_back(first..last.saturating_add(1));
    let mut halvings = 0;
    let mut total = 0u64;
    while let Some(ids) = intervals.pop_front() {
        let interval = KeyRange { cf: range.cf, from: key_of(ids.start), to: key_of(ids.end) };
        let interval_bytes = table_bytes(db, &interval)?;
        if interval_bytes == 0 {
            continue;
        }
        let middle = ids.start.midpoint(ids.end);
        if interval_bytes > max_interval_bytes && middle > ids.start && halvings < MAX_HALVINGS {
            halvings += 1;
            intervals.extend([ids.start..middle, middle..ids.end]);
            continue;
        }
        let mut sampled_blob_bytes = 0;
        let mut sampled_table_bytes = 0;
        bodies.seek(&interval.from);
        for _ in 0..BODIES_PER_SAMPLE {
            let Some(len) = bodies.value().map(|value| value.len() as u64) else { break };
            sampled_table_bytes += TABLE_BYTES_PER_BODY;
            *(if len >= MIN_BLOB_LEN { &mut sampled_blob_bytes } else { &mut sampled_table_bytes }) += len;
            bodies.next();
        }
        total = total.saturating_add(interval_bytes.saturating_mul(sampled_blob_bytes) / sampled_table_bytes.max(1));
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::GroupId;

    use super::*;
    use crate::testing::memory_db;

    /// Stores bodies that do not compress, under ids like a gateway's.
    fn store_bodies(store: &GroupStore, first_ms: u64, count: u64, len: usize) {
        let keys = KeyBuilder::new(store.group, *store.generation.read());
        let family = cf_handle(&store.db, MetaCf::Inline).unwrap();
        let mut random = blake3::Hasher::new().finalize_xof();
        let mut body = vec![0; len];
        for time_ms in first_ms..first_ms + count {
            let mut id = [0; 16];
            random.fill(&mut id);
            id[..6].copy_from_slice(&time_ms.to_be_bytes()[2..]);
            random.fill(&mut body);
            store.db.put_cf(&family, keys.inline_body(ManifestId(id)).bytes, &body).unwrap();
        }
    }

    #[test]
    fn each_group_of_a_disk_is_charged_its_own_inline_bodies() {
        let db = memory_db();
        let [tiny, mixed, large, new] = [1, 2, 3, 4].map(|group| GroupStore::open(db.clone(), GroupId(group)).unwrap());
        store_bodies(&tiny, 0, 20_000, 200);
        store_bodies(&mixed, 0, 6_000, 200);
        store_bodies(&mixed, 6_000, 6_000, 1_200);
        // Like a random id.
        store_bodies(&mixed, 1 << 47, 1, 10);
        store_bodies(&large, 0, 8_000, 2_000);
        db.flush_cf(&cf_handle(&db, MetaCf::Inline).unwrap()).unwrap();
        store_bodies(&new, 0, 10, 10_000);
        for (store, stored) in [(&tiny, 4_000_000), (&mixed, 8_400_000), (&large, 16_000_000), (&new, 100_000)] {
            let estimate = store.estimate_size().inline_bytes;
            assert!((stored * 3 / 4..stored * 3 / 2).contains(&estimate), "{estimate} for {stored}");
        }
    }
}
