//! Cache of the chunks that this process reads repeatedly, and of the short ones that it has recently written. Without
//! it, every read on a separate gateway crosses the network. Chunks are content-addressed, so entries are never stale.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::types::ChunkId;
use parking_lot::Mutex;

/// The length and alignment of the blocks in which a chunk is cached, in bytes. A chunk's last block may be shorter.
const CACHE_BLOCK_LEN: usize = 256 << 10;
/// Estimated per-block overhead, in bytes.
const ENTRY_OVERHEAD: usize = 256;
/// The cache remembers one missed read for each this many bytes of its memory, within [`REMEMBERED_MISSES`].
const BYTES_PER_MISS: usize = 16 << 10;
const REMEMBERED_MISSES: (usize, usize) = (1 << 9, 1 << 20);
/// The number of slots in which one missed read may be remembered.
const MISS_WAYS: usize = 4;
/// The number of misses after which a range may take free capacity.
const MISSES_TO_FILL: u32 = 2;
/// The number of misses after which a range may evict blocks that were not used since the first of them.
const MISSES_TO_EVICT: u32 = 4;
/// Chunks of at least this many bytes are not cached when they are written, because the copy slows bulk uploads.
const LARGE_UPLOAD_LEN: usize = 1 << 20;
/// Uploads that nobody has read may take the capacity divided by this, or free capacity up to [`MIN_PROBATION_BYTES`]
/// bytes.
const PROBATION_DIVISOR: usize = 8;
const MIN_PROBATION_BYTES: usize = 8 << 20;

/// Identifies one block of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct CacheBlockKey {
    id: ChunkId,
    /// The chunk's stored length. It determines where shards begin, so a reader that guesses it wrongly, as a backup
    /// may, gets other bytes. Those must not reach other readers.
    chunk_len: usize,
    number: usize,
}

/// A logical time, which advances with each miss and each use of a block.
type CacheTick = u64;

/// A chunk cache with LRU eviction. Caching a range costs a copy, so a full cache admits only ranges that are read
/// several times as often as their victims. Scans and cyclic reads therefore replace nothing, and uniform reads little.
/// Uploads enter on probation, and stay only if they are read, so that bulk ingest evicts little. The cache shrinks
/// when requests bring the process near its budget.
pub(crate) struct ChunkCache {
    /// Maximum memory use of the blocks, in bytes. 0 disables the cache.
    capacity: usize,
    hasher: RandomState,
    state: Arc<Mutex<ChunkCacheState>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CacheOrigin {
    Upload,
    Read,
}

#[derive(Default)]
struct ChunkCacheState {
    blocks: HashMap<CacheBlockKey, CacheBlock>,
    /// All blocks by their last use.
    lru_order: BTreeMap<CacheTick, CacheBlockKey>,
    /// The entries of `lru_order` that are on probation, and their part of `cost`.
    probation: BTreeMap<CacheTick, CacheBlockKey>,
    probation_cost: usize,
    /// The memory use of all blocks, in bytes.
    cost: usize,
    /// A set-associative table of recently missed reads.
    misses: Vec<[MissRecord; MISS_WAYS]>,
    now: CacheTick,
}

struct CacheBlock {
    bytes: Bytes,
    last_used: CacheTick,
}

impl CacheBlock {
    fn memory_cost(&self) -> usize {
        ENTRY_OVERHEAD + self.bytes.len()
    }
}

/// The recent misses of the reads that begin at one byte of a chunk. A slot with a count of 0 is free.
#[derive(Clone, Copy, Default)]
struct MissRecord {
    fingerprint: u32,
    count: u32,
    first_miss: CacheTick,
}

impl ChunkCache {
    /// Creates a cache that uses up to `memory` bytes, plus a fixed 8 KiB for the smallest table of misses.
    pub(super) fn new(memory: usize) -> Self {
        let sets = (memory / BYTES_PER_MISS).clamp(REMEMBERED_MISSES.0, REMEMBERED_MISSES.1) / MISS_WAYS;
        let capacity = memory - (sets * MISS_WAYS - REMEMBERED_MISSES.0) * size_of::<MissRecord>();
        let misses = vec![[MissRecord::default(); MISS_WAYS]; sets];
        let state = Arc::new(Mutex::new(ChunkCacheState { misses, ..ChunkCacheState::default() }));
        memory::register_meter(MemoryPart::ChunkCache, &state, |state| state.lock().cost);
        memory::on_pressure_change(&state, move |state| state.lock().shrink_to(memory::cache_allowance(capacity)));
        Self { capacity, hasher: RandomState::new(), state }
    }

    /// Caches a chunk that is being written, if it is shorter than [`LARGE_UPLOAD_LEN`].
    pub(super) fn cache_upload_if_small(&self, id: ChunkId, buffers: &[Bytes]) {
        let len = buffers.iter().map(Bytes::len).sum();
        if len < LARGE_UPLOAD_LEN {
            self.insert(id, len, 0, buffers, CacheOrigin::Upload);
        }
    }

    /// Records that `buffers` were read from a disk, starting at byte `start` of a chunk of `chunk_len` bytes. Caches
    /// them if enough recent reads began at the same byte.
    pub(super) fn record_miss_and_cache_if_hot(&self, id: ChunkId, chunk_len: u32, start: u32, buffers: &[Bytes]) {
        if self.capacity == 0 {
            return;
        }
        let hash = self.hasher.hash_one((id, chunk_len, start));
        let chunk_len = chunk_len as usize;
        let start = start as usize;
        let end = start + buffers.iter().map(Bytes::len).sum::<usize>();
        let mut state = self.state.lock();
        // This also marks the range's cached blocks as used, so that the others do not evict them.
        let absent = whole_blocks(id, chunk_len, start..end).filter(|(key, _)| state.get_and_mark_used(key).is_none());
        let cost = absent.map(|(_, range)| ENTRY_OVERHEAD + range.len()).sum();
        let should_cache =
            cost > 0 && state.count_miss_and_decide_caching(hash, cost, memory::cache_allowance(self.capacity));
        drop(state);
        if should_cache {
            self.insert(id, chunk_len, start, buffers, CacheOrigin::Read);
        }
    }

    /// Caches the whole blocks among `bytes`, which start at byte `start` of a chunk. The bytes are copied because the
    /// originals count against the memory budgets of uploads and responses.
    fn insert(&self, id: ChunkId, chunk_len: usize, start: usize, bytes: &[Bytes], origin: CacheOrigin) {
        let end = start + bytes.iter().map(Bytes::len).sum::<usize>();
        let capacity = memory::cache_allowance(self.capacity);
        if end - start + ENTRY_OVERHEAD > capacity {
            return;
        }
        for (key, range) in whole_blocks(id, chunk_len, start..end) {
            if !self.state.lock().blocks.contains_key(&key) {
                let copy = copy_range(bytes, range.start - start..range.end - start);
                self.state.lock().insert(key, copy, origin, capacity);
            }
        }
    }

    /// Reads a range of a chunk of `chunk_len` bytes. Returns `None` unless all of it is cached.
    pub(super) fn read_range_if_all_cached(
        &self,
        id: &ChunkId,
        chunk_len: u32,
        range: &Range<u32>,
    ) -> Option<Vec<Bytes>> {
        if self.capacity == 0 || range.is_empty() {
            return None;
        }
        let start = range.start as usize;
        let end = range.end as usize;
        let numbers = start / CACHE_BLOCK_LEN..end.div_ceil(CACHE_BLOCK_LEN);
        let mut state = self.state.lock();
        let cached: Vec<Bytes> = numbers
            .clone()
            .map(|number| state.get_and_mark_used(&CacheBlockKey { id: *id, chunk_len: chunk_len as usize, number }))
            .collect::<Option<_>>()?;
        drop(state);
        let slice_block = |(block, number): (Bytes, usize)| {
            let part = block.get(
                start.saturating_sub(number * CACHE_BLOCK_LEN)..(end - number * CACHE_BLOCK_LEN).min(CACHE_BLOCK_LEN),
            )?;
            // Copy a part, so that a slow client does not pin more memory than it has reserved.
            Some(if part.len() == block.len() { block.clone() } else { Bytes::copy_from_slice(part) })
        };
        cached.into_iter().zip(numbers).map(slice_block).collect()
    }
}

impl ChunkCacheState {
    /// Returns a block, marks it as used, and ends its probation.
    fn get_and_mark_used(&mut self, key: &CacheBlockKey) -> Option<Bytes> {
        let block = self.blocks.get_mut(key)?;
        self.lru_order.remove(&block.last_used);
        if self.probation.remove(&block.last_used).is_some() {
            self.probation_cost -= block.memory_cost();
        }
        self.now += 1;
        block.last_used = self.now;
        self.lru_order.insert(self.now, *key);
        Some(block.bytes.clone())
    }

    /// Counts a miss of the read with this `hash`, and returns whether to spend `cost` bytes on caching it. A read that
    /// loses against its victims starts counting again.
    fn count_miss_and_decide_caching(&mut self, hash: u64, cost: usize, capacity: usize) -> bool {
        let excess = (self.cost + cost).saturating_sub(capacity);
        let misses = self.count_miss(hash);
        if misses.count < if excess == 0 { MISSES_TO_FILL } else { MISSES_TO_EVICT } {
            return false;
        }
        let first_miss = std::mem::take(misses).first_miss;
        let mut victims = self.lru_order.range(..first_miss).filter_map(|(_, key)| self.blocks.get(key));
        let mut freed = 0;
        while freed < excess {
            let Some(victim) = victims.next() else { return false };
            freed += victim.memory_cost();
        }
        true
    }

    fn count_miss(&mut self, hash: u64) -> &mut MissRecord {
        self.now += 1;
        let index = hash as u32 as usize % self.misses.len();
        let fingerprint = (hash >> 32) as u32;
        let set = &mut self.misses[index];
        let known_way = set.iter().position(|slot| slot.count > 0 && slot.fingerprint == fingerprint);
        let way = known_way.unwrap_or_else(|| {
            // With any fixed order of replacement, cyclic reads could displace each other forever.
            let random = (hash.wrapping_mul(self.now) >> 32) as usize % MISS_WAYS;
            let way = set.iter().position(|slot| slot.count == 0).unwrap_or(random);
            set[way] = MissRecord { fingerprint, count: 0, first_miss: self.now };
            way
        });
        set[way].count += 1;
        &mut set[way]
    }

    fn insert(&mut self, key: CacheBlockKey, bytes: Bytes, origin: CacheOrigin, capacity: usize) {
        self.now += 1;
        let block = CacheBlock { bytes, last_used: self.now };
        let cost = block.memory_cost();
        if cost > capacity || self.blocks.contains_key(&key) {
            return;
        }
        if origin == CacheOrigin::Upload {
            let max_cost = (capacity / PROBATION_DIVISOR).max(MIN_PROBATION_BYTES);
            while self.probation_cost + cost > max_cost
                && let Some(&oldest) = self.probation.values().next()
            {
                self.evict(&oldest);
            }
            self.probation_cost += cost;
        }
        self.cost += cost;
        self.shrink_to(capacity);
        if origin == CacheOrigin::Upload {
            self.probation.insert(self.now, key);
        }
        self.lru_order.insert(self.now, key);
        self.blocks.insert(key, block);
    }

    /// Evicts blocks until the rest fit into `capacity`.
    fn shrink_to(&mut self, capacity: usize) {
        while self.cost > capacity {
            let surplus = self.probation.values().next().filter(|_| self.probation_cost > capacity / PROBATION_DIVISOR);
            let Some(&victim) = surplus.or(self.lru_order.values().next()) else { return };
            self.evict(&victim);
        }
    }

    fn evict(&mut self, key: &CacheBlockKey) {
        let Some(block) = self.blocks.remove(key) else { return };
        self.lru_order.remove(&block.last_used);
        self.cost -= block.memory_cost();
        if self.probation.remove(&block.last_used).is_some() {
            self.probation_cost -= block.memory_cost();
        }
    }
}

/// Returns the key and the byte range of each block that lies wholly within `range` of a chunk.
fn whole_blocks(
    id: ChunkId,
    chunk_len: usize,
    range: Range<usize>,
) -> impl Iterator<Item = (CacheBlockKey, Range<usize>)> {
    (range.start.div_ceil(CACHE_BLOCK_LEN)..range.end.div_ceil(CACHE_BLOCK_LEN))
        .map(move |number| {
            (
                CacheBlockKey { id, chunk_len, number },
                number * CACHE_BLOCK_LEN..chunk_len.min((number + 1) * CACHE_BLOCK_LEN),
            )
        })
        .filter(move |(_, block)| !block.is_empty() && block.end <= range.end)
}

/// Copies a range of the concatenation of `buffers`.
fn copy_range(buffers: &[Bytes], range: Range<usize>) -> Bytes {
    let mut copy = Vec::with_capacity(range.len());
    let mut at = 0;
    for buffer in buffers {
        let [from, to] = [range.start, range.end].map(|end| end.saturating_sub(at).min(buffer.len()));
        copy.extend_from_slice(&buffer[from..to]);
        at += buffer.len();
    }
    copy.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::fake::GROUP;
    use super::*;

    static FOUR_BYTES: [Bytes; 1] = [Bytes::from_static(b"four")];

    fn noise(len: usize, seed: u8) -> Bytes {
        cairn_storage_testing::fixtures::pseudorandom_bytes(len, seed).into()
    }

    fn chunk_id(number: u8) -> ChunkId {
        ChunkId { group: GROUP, hash: [number; 32] }
    }

    #[test]
    fn the_oldest_chunk_is_evicted_and_duplicates_count_once() {
        let cache = ChunkCache::new(2 * (ENTRY_OVERHEAD + 4));
        for number in [1, 2, 3, 3] {
            cache.cache_upload_if_small(chunk_id(number), &FOUR_BYTES);
        }
        cache.cache_upload_if_small(chunk_id(4), &[vec![0; 1000].into()]);
        assert_eq!(
            [1, 2, 3, 4].map(|number| cache.read_range_if_all_cached(&chunk_id(number), 4, &(0..4)).is_some()),
            [false, true, true, false]
        );
    }

    #[test]
    fn the_table_of_misses_counts_against_the_memory_limit() {
        for memory in [0, 1, 16 << 20, 1 << 30, 64 << 30] {
            let cache = ChunkCache::new(memory);
            assert_eq!(cache.capacity + size_of_val(&cache.state.lock().misses[..]), memory + (8 << 10));
        }
    }

    #[test]
    fn a_chunk_that_keeps_being_read_outlasts_writes() {
        let cache = ChunkCache::new(3 * (ENTRY_OVERHEAD + 4));
        for number in 0..20 {
            cache.cache_upload_if_small(chunk_id(number), &FOUR_BYTES);
            assert!(cache.read_range_if_all_cached(&chunk_id(0), 4, &(0..4)).is_some());
        }
    }

    #[test]
    fn bulk_ingest_evicts_only_uploads_that_were_never_read() {
        let cache = ChunkCache::new(16 * (ENTRY_OVERHEAD + 4));
        let is_cached = |number| cache.read_range_if_all_cached(&chunk_id(number), 4, &(0..4)).is_some();
        (0..24).for_each(|miss| cache.record_miss_and_cache_if_hot(chunk_id(miss / 2), 4, 0, &FOUR_BYTES));
        cache.cache_upload_if_small(chunk_id(12), &FOUR_BYTES);
        assert!(is_cached(12));
        (13..=255).for_each(|number| cache.cache_upload_if_small(chunk_id(number), &FOUR_BYTES));
        assert!((0..=12).all(is_cached) && !is_cached(13) && is_cached(255));

        let mut state = cache.state.lock();
        state.shrink_to(0);
        assert_eq!((state.cost, state.probation_cost, state.blocks.len()), (0, 0, 0));
    }

    #[test]
    fn a_range_is_cached_on_its_second_miss_so_a_scan_evicts_nothing() {
        let cache = ChunkCache::new(ENTRY_OVERHEAD + 4);
        cache.record_miss_and_cache_if_hot(chunk_id(0), 4, 0, &FOUR_BYTES);
        assert_eq!(cache.read_range_if_all_cached(&chunk_id(0), 4, &(0..4)), None);
        cache.record_miss_and_cache_if_hot(chunk_id(0), 4, 0, &FOUR_BYTES);
        (1..=255).for_each(|number| cache.record_miss_and_cache_if_hot(chunk_id(number), 4, 0, &FOUR_BYTES));
        assert_eq!(cache.read_range_if_all_cached(&chunk_id(0), 4, &(0..4)).unwrap(), FOUR_BYTES);
    }

    /// Reads short chunks through the cache. Returns the number of hits, and of chunks that were copied into it.
    fn count_hits_and_copies(cache: &ChunkCache, numbers: impl IntoIterator<Item = u8>) -> (usize, usize) {
        let mut hits = 0;
        let mut copies = 0;
        for id in numbers.into_iter().map(chunk_id) {
            if cache.read_range_if_all_cached(&id, 4, &(0..4)).is_some() {
                hits += 1;
            } else {
                cache.record_miss_and_cache_if_hot(id, 4, 0, &FOUR_BYTES);
                copies +=
                    usize::from(cache.state.lock().blocks.contains_key(&CacheBlockKey { id, chunk_len: 4, number: 0 }));
            }
        }
        (hits, copies)
    }

    #[test]
    fn cyclic_reads_of_three_times_the_capacity_hit_a_third_and_copy_nothing() {
        let cache = ChunkCache::new(40 * (ENTRY_OVERHEAD + 4));
        assert_eq!(count_hits_and_copies(&cache, (0..120).chain(0..120)), (0, 40));
        assert_eq!(count_hits_and_copies(&cache, (0..120).cycle().take(12_000)), (4_000, 0));
    }

    #[test]
    fn uniform_reads_of_three_times_the_capacity_hit_five_times_for_each_copy() {
        let mut numbers = vec![0; 30_000];
        blake3::Hasher::new().finalize_xof().fill(&mut numbers);
        let (hits, copies) = count_hits_and_copies(&ChunkCache::new(85 * (ENTRY_OVERHEAD + 4)), numbers);
        assert!(hits > 9_000 && copies < hits / 5, "{hits} hits and {copies} copies");
    }

    #[test]
    fn a_new_hot_set_replaces_only_the_idle_part_of_the_old_one_after_four_reads() {
        let cache = ChunkCache::new(8 * (ENTRY_OVERHEAD + 4));
        count_hits_and_copies(&cache, (0..8).cycle().take(8_000));
        assert_eq!(count_hits_and_copies(&cache, (4..12).cycle().take(3 * 8)), (3 * 4, 0));
        assert_eq!(count_hits_and_copies(&cache, 4..12), (4, 4));
        assert_eq!(count_hits_and_copies(&cache, 4..12), (8, 0));
    }

    #[test]
    fn a_long_range_is_admitted_only_if_all_its_victims_are_idle() {
        let cache = ChunkCache::new(2 * (ENTRY_OVERHEAD + CACHE_BLOCK_LEN));
        let len = 2 * CACHE_BLOCK_LEN as u32;
        let bytes = [noise(2 * CACHE_BLOCK_LEN, 1)];
        cache.cache_upload_if_small(chunk_id(0), &bytes);
        for _ in 0..2 * MISSES_TO_EVICT {
            assert!(cache.read_range_if_all_cached(&chunk_id(0), len, &(0..1)).is_some());
            cache.record_miss_and_cache_if_hot(chunk_id(1), len, 0, &bytes);
        }
        assert!(cache.read_range_if_all_cached(&chunk_id(0), len, &(0..len)).is_some());
        (0..MISSES_TO_EVICT).for_each(|_| cache.record_miss_and_cache_if_hot(chunk_id(1), len, 0, &bytes));
        assert!(cache.read_range_if_all_cached(&chunk_id(1), len, &(0..len)).is_some());
    }

    #[test]
    fn a_large_upload_is_not_cached() {
        let cache = ChunkCache::new(64 << 20);
        cache.cache_upload_if_small(chunk_id(0), &[noise(LARGE_UPLOAD_LEN - 1, 1), noise(1, 1)]);
        assert_eq!(cache.state.lock().cost, 0);
    }

    #[test]
    fn bytes_read_under_a_wrong_chunk_length_reach_no_other_reader() {
        let cache = ChunkCache::new(1 << 20);
        let len = 4 * CACHE_BLOCK_LEN as u32;
        let range = 0..CACHE_BLOCK_LEN as u32;
        for (chunk_len, seed) in [(len + 16, 1), (len + 16, 1), (len, 2), (len, 2)] {
            assert!(cache.read_range_if_all_cached(&chunk_id(0), chunk_len, &range).is_none());
            cache.record_miss_and_cache_if_hot(chunk_id(0), chunk_len, 0, &[noise(CACHE_BLOCK_LEN, seed)]);
        }
        assert!(cache.read_range_if_all_cached(&chunk_id(0), len, &range).unwrap() == [noise(CACHE_BLOCK_LEN, 2)]);
    }

    /// An offset at or near a block's boundary, or anywhere.
    fn any_offset() -> impl Strategy<Value = usize> {
        prop_oneof![
            (0..4usize, 0..3usize).prop_map(|(block, by)| (block * CACHE_BLOCK_LEN + by).saturating_sub(1)),
            0..3 * CACHE_BLOCK_LEN
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_written_chunk_serves_exactly_the_ranges_within_it(
            len in any_offset(), split in any_offset(), start in any_offset(), end in any_offset(),
        ) {
            let cache = ChunkCache::new(1 << 20);
            let whole = noise(len, 1);
            cache.cache_upload_if_small(chunk_id(1), &[whole.slice(..split.min(len)), whole.slice(split.min(len)..)]);
            let read = cache.read_range_if_all_cached(&chunk_id(1), len as u32, &(start as u32..end as u32)).map(|buffers| buffers.concat());
            prop_assert!(read.as_deref() == whole.get(start..end).filter(|range| !range.is_empty()));
        }

        #[test]
        fn any_reads_return_the_chunks_bytes_and_stay_within_the_capacity(
            len in any_offset(), reads in prop::collection::vec((0..2u8, any_offset(), any_offset()), 1..30),
        ) {
            let capacity = 3 * CACHE_BLOCK_LEN;
            let cache = ChunkCache::new(capacity);
            let chunks = [0, 1].map(|seed| noise(len, seed));
            for (number, start, end) in reads {
                let [start, end] = [start.min(end), start.max(end)].map(|offset| offset.min(len));
                let expected = &chunks[usize::from(number)][start..end];
                for _ in 0..3 {
                    match cache.read_range_if_all_cached(&chunk_id(number), len as u32, &(start as u32..end as u32)) {
                        Some(buffers) => prop_assert!(buffers.concat() == expected),
                        None => cache.record_miss_and_cache_if_hot(chunk_id(number), len as u32, start as u32, &[expected.to_vec().into()]),
                    }
                }
                let state = cache.state.lock();
                let cost: usize = state.blocks.values().map(|block| ENTRY_OVERHEAD + block.bytes.len()).sum();
                prop_assert!(cost == state.cost && cost <= capacity && state.lru_order.len() == state.blocks.len());
            }
        }
    }
}
