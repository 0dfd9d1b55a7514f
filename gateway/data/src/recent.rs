//! Cache of the chunks that this process reads repeatedly, and of the short ones that it has recently written. Without
//! it, every read on a separate gateway crosses the network. Chunks are content-addressed, so entries are never stale.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::types::ChunkId;
use parking_lot::Mutex;

/// The length and alignment of the pieces in which a chunk is cached, in bytes. A chunk's last piece may be shorter.
const PIECE: usize = 256 << 10;
/// Estimated per-piece overhead, in bytes.
const OVERHEAD: usize = 256;
/// The cache remembers one missed read for each this many bytes of its memory, within [`REMEMBERED_MISSES`].
const BYTES_PER_MISS: usize = 16 << 10;
const REMEMBERED_MISSES: (usize, usize) = (1 << 9, 1 << 20);
/// The number of slots in which one missed read may be remembered.
const MISS_WAYS: usize = 4;
/// The number of misses after which a range may take free capacity.
const MISSES_TO_FILL: u32 = 2;
/// The number of misses after which a range may evict pieces that were not used since the first of them.
const MISSES_TO_EVICT: u32 = 4;
/// Chunks of at least this many bytes are not cached when they are written, because the copy slows bulk uploads.
const LARGE_UPLOAD: usize = 1 << 20;
/// Uploads that nobody has read may take the capacity divided by this, or free capacity up to [`MIN_PROBATION`] bytes.
const PROBATION_DIVISOR: usize = 8;
const MIN_PROBATION: usize = 8 << 20;

/// A chunk, its stored length, and the number of one of its pieces. The length determines where shards begin, so a
/// reader that guesses it wrongly, as a backup may, gets other bytes. Those must not reach other readers.
type PieceKey = (ChunkId, usize, usize);

/// A logical time, which advances with each miss and each use of a piece.
type Tick = u64;

/// A chunk cache with LRU eviction. Caching a range costs a copy, so a full cache admits only ranges that are read
/// several times as often as their victims. Scans and cyclic reads therefore replace nothing, and uniform reads little.
/// Uploads enter on probation, and stay only if they are read, so that bulk ingest evicts little. The cache shrinks when
/// requests bring the process near its budget.
pub(crate) struct RecentChunks {
    /// Maximum memory use of the pieces, in bytes. 0 disables the cache.
    capacity: usize,
    hasher: RandomState,
    state: Arc<Mutex<CacheState>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Upload,
    Read,
}

#[derive(Default)]
struct CacheState {
    pieces: HashMap<PieceKey, Piece>,
    /// All pieces by their last use.
    order: BTreeMap<Tick, PieceKey>,
    /// The entries of `order` that are on probation, and their part of `cost`.
    probation: BTreeMap<Tick, PieceKey>,
    probation_cost: usize,
    /// The memory use of all pieces, in bytes.
    cost: usize,
    /// A set-associative table of recently missed reads.
    misses: Vec<[Misses; MISS_WAYS]>,
    now: Tick,
}

struct Piece {
    bytes: Bytes,
    last_used: Tick,
}

impl Piece {
    fn cost(&self) -> usize {
        OVERHEAD + self.bytes.len()
    }
}

/// The recent misses of the reads that begin at one byte of a chunk. A slot with a count of 0 is free.
#[derive(Clone, Copy, Default)]
struct Misses {
    fingerprint: u32,
    count: u32,
    first: Tick,
}

impl RecentChunks {
    /// Creates a cache that uses up to `memory` bytes, plus a fixed 8 KiB for the smallest table of misses.
    pub(super) fn new(memory: usize) -> Self {
        let sets = (memory / BYTES_PER_MISS).clamp(REMEMBERED_MISSES.0, REMEMBERED_MISSES.1) / MISS_WAYS;
        let capacity = memory - (sets * MISS_WAYS - REMEMBERED_MISSES.0) * size_of::<Misses>();
        let misses = vec![[Misses::default(); MISS_WAYS]; sets];
        let state = Arc::new(Mutex::new(CacheState { misses, ..CacheState::default() }));
        memory::meter(Part::ChunkCache, &state, |state| state.lock().cost);
        memory::on_pressure_change(&state, move |state| state.lock().shrink(memory::cache_allowance(capacity)));
        Self { capacity, hasher: RandomState::new(), state }
    }

    /// Caches a chunk that is being written, if it is shorter than [`LARGE_UPLOAD`].
    pub(super) fn keep(&self, id: ChunkId, pieces: &[Bytes]) {
        let len = pieces.iter().map(Bytes::len).sum();
        if len < LARGE_UPLOAD {
            self.insert(id, len, 0, pieces, Origin::Upload);
        }
    }

    /// Records that `pieces` were read from a disk, starting at byte `start` of a chunk of `chunk_len` bytes. Caches
    /// them if enough recent reads began at the same byte.
    pub(super) fn note_miss(&self, id: ChunkId, chunk_len: u32, start: u32, pieces: &[Bytes]) {
        if self.capacity == 0 {
            return;
        }
        let hash = self.hasher.hash_one((id, chunk_len, start));
        let (chunk_len, start) = (chunk_len as usize, start as usize);
        let end = start + pieces.iter().map(Bytes::len).sum::<usize>();
        let mut state = self.state.lock();
        // This also marks the range's cached pieces as used, so that the others do not evict them.
        let absent = whole_pieces(id, chunk_len, start..end).filter(|(key, _)| state.read(key).is_none());
        let cost = absent.map(|(_, range)| OVERHEAD + range.len()).sum();
        let is_admitted = cost > 0 && state.admit(hash, cost, memory::cache_allowance(self.capacity));
        drop(state);
        if is_admitted {
            self.insert(id, chunk_len, start, pieces, Origin::Read);
        }
    }

    /// Caches the whole pieces among `bytes`, which start at byte `start` of a chunk. The bytes are copied because the
    /// originals count against the memory budgets of uploads and responses.
    fn insert(&self, id: ChunkId, chunk_len: usize, start: usize, bytes: &[Bytes], origin: Origin) {
        let end = start + bytes.iter().map(Bytes::len).sum::<usize>();
        let capacity = memory::cache_allowance(self.capacity);
        if end - start + OVERHEAD > capacity {
            return;
        }
        for (key, range) in whole_pieces(id, chunk_len, start..end) {
            if !self.state.lock().pieces.contains_key(&key) {
                let copy = copy_range(bytes, range.start - start..range.end - start);
                self.state.lock().insert(key, copy, origin, capacity);
            }
        }
    }

    /// Reads a range of a chunk of `chunk_len` bytes. Returns `None` unless all of it is cached.
    pub(super) fn read(&self, id: &ChunkId, chunk_len: u32, range: &Range<u32>) -> Option<Vec<Bytes>> {
        if self.capacity == 0 || range.is_empty() {
            return None;
        }
        let (start, end) = (range.start as usize, range.end as usize);
        let numbers = start / PIECE..end.div_ceil(PIECE);
        let mut state = self.state.lock();
        let cached: Vec<Bytes> =
            numbers.clone().map(|number| state.read(&(*id, chunk_len as usize, number))).collect::<Option<_>>()?;
        drop(state);
        let cut = |(piece, number): (Bytes, usize)| {
            let part = piece.get(start.saturating_sub(number * PIECE)..(end - number * PIECE).min(PIECE))?;
            // Copy a part, so that a slow client does not pin more memory than it has reserved.
            Some(if part.len() == piece.len() { piece.clone() } else { Bytes::copy_from_slice(part) })
        };
        cached.into_iter().zip(numbers).map(cut).collect()
    }
}

impl CacheState {
    /// Returns a piece, marks it as used, and ends its probation.
    fn read(&mut self, key: &PieceKey) -> Option<Bytes> {
        let piece = self.pieces.get_mut(key)?;
        self.order.remove(&piece.last_used);
        if self.probation.remove(&piece.last_used).is_some() {
            self.probation_cost -= piece.cost();
        }
        self.now += 1;
        piece.last_used = self.now;
        self.order.insert(self.now, *key);
        Some(piece.bytes.clone())
    }

    /// Counts a miss of the read with this `hash`, and returns whether to spend `cost` bytes on caching it. A read that
    /// loses against its victims starts counting again.
    fn admit(&mut self, hash: u64, cost: usize, capacity: usize) -> bool {
        let excess = (self.cost + cost).saturating_sub(capacity);
        let misses = self.count_miss(hash);
        if misses.count < if excess == 0 { MISSES_TO_FILL } else { MISSES_TO_EVICT } {
            return false;
        }
        let first_miss = std::mem::take(misses).first;
        let mut victims = self.order.range(..first_miss).filter_map(|(_, key)| self.pieces.get(key));
        let mut freed = 0;
        while freed < excess {
            let Some(victim) = victims.next() else { return false };
            freed += victim.cost();
        }
        true
    }

    fn count_miss(&mut self, hash: u64) -> &mut Misses {
        self.now += 1;
        let (index, fingerprint) = (hash as u32 as usize % self.misses.len(), (hash >> 32) as u32);
        let set = &mut self.misses[index];
        let known = set.iter().position(|slot| slot.count > 0 && slot.fingerprint == fingerprint);
        let way = known.unwrap_or_else(|| {
            // With any fixed order of replacement, cyclic reads could displace each other forever.
            let random = (hash.wrapping_mul(self.now) >> 32) as usize % MISS_WAYS;
            let way = set.iter().position(|slot| slot.count == 0).unwrap_or(random);
            set[way] = Misses { fingerprint, count: 0, first: self.now };
            way
        });
        set[way].count += 1;
        &mut set[way]
    }

    fn insert(&mut self, key: PieceKey, bytes: Bytes, origin: Origin, capacity: usize) {
        self.now += 1;
        let piece = Piece { bytes, last_used: self.now };
        let cost = piece.cost();
        if cost > capacity || self.pieces.contains_key(&key) {
            return;
        }
        if origin == Origin::Upload {
            let max_cost = (capacity / PROBATION_DIVISOR).max(MIN_PROBATION);
            while self.probation_cost + cost > max_cost
                && let Some(&oldest) = self.probation.values().next()
            {
                self.evict(&oldest);
            }
            self.probation_cost += cost;
        }
        self.cost += cost;
        self.shrink(capacity);
        if origin == Origin::Upload {
            self.probation.insert(self.now, key);
        }
        self.order.insert(self.now, key);
        self.pieces.insert(key, piece);
    }

    /// Evicts pieces until the rest fit into `capacity`.
    fn shrink(&mut self, capacity: usize) {
        while self.cost > capacity {
            let surplus = self.probation.values().next().filter(|_| self.probation_cost > capacity / PROBATION_DIVISOR);
            let Some(&victim) = surplus.or(self.order.values().next()) else { return };
            self.evict(&victim);
        }
    }

    fn evict(&mut self, key: &PieceKey) {
        let Some(piece) = self.pieces.remove(key) else { return };
        self.order.remove(&piece.last_used);
        self.cost -= piece.cost();
        if self.probation.remove(&piece.last_used).is_some() {
            self.probation_cost -= piece.cost();
        }
    }
}

/// Returns the key and the byte range of each piece that lies wholly within `range` of a chunk.
fn whole_pieces(id: ChunkId, chunk_len: usize, range: Range<usize>) -> impl Iterator<Item = (PieceKey, Range<usize>)> {
    (range.start.div_ceil(PIECE)..range.end.div_ceil(PIECE))
        .map(move |number| ((id, chunk_len, number), number * PIECE..chunk_len.min((number + 1) * PIECE)))
        .filter(move |(_, piece)| !piece.is_empty() && piece.end <= range.end)
}

/// Copies a range of the concatenation of `pieces`.
fn copy_range(pieces: &[Bytes], range: Range<usize>) -> Bytes {
    let (mut copy, mut at) = (Vec::with_capacity(range.len()), 0);
    for piece in pieces {
        let [from, to] = [range.start, range.end].map(|end| end.saturating_sub(at).min(piece.len()));
        copy.extend_from_slice(&piece[from..to]);
        at += piece.len();
    }
    copy.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::fake::GROUP;
    use super::*;

    static FOUR: [Bytes; 1] = [Bytes::from_static(b"four")];

    fn noise(len: usize, seed: u8) -> Bytes {
        cairn_storage_testing::fixtures::noise(len, seed).into()
    }

    fn id(number: u8) -> ChunkId {
        ChunkId { group: GROUP, hash: [number; 32] }
    }

    #[test]
    fn the_oldest_chunk_is_evicted_and_duplicates_count_once() {
        let recent = RecentChunks::new(2 * (OVERHEAD + 4));
        for number in [1, 2, 3, 3] {
            recent.keep(id(number), &FOUR);
        }
        recent.keep(id(4), &[vec![0; 1000].into()]);
        assert_eq!(
            [1, 2, 3, 4].map(|number| recent.read(&id(number), 4, &(0..4)).is_some()),
            [false, true, true, false]
        );
    }

    #[test]
    fn the_table_of_misses_counts_against_the_memory_limit() {
        for memory in [0, 1, 16 << 20, 1 << 30, 64 << 30] {
            let recent = RecentChunks::new(memory);
            assert_eq!(recent.capacity + size_of_val(&recent.state.lock().misses[..]), memory + (8 << 10));
        }
    }

    #[test]
    fn a_chunk_that_keeps_being_read_outlasts_writes() {
        let recent = RecentChunks::new(3 * (OVERHEAD + 4));
        for number in 0..20 {
            recent.keep(id(number), &FOUR);
            assert!(recent.read(&id(0), 4, &(0..4)).is_some());
        }
    }

    #[test]
    fn bulk_ingest_evicts_only_uploads_that_were_never_read() {
        let recent = RecentChunks::new(16 * (OVERHEAD + 4));
        let is_cached = |number| recent.read(&id(number), 4, &(0..4)).is_some();
        (0..24).for_each(|miss| recent.note_miss(id(miss / 2), 4, 0, &FOUR));
        recent.keep(id(12), &FOUR);
        assert!(is_cached(12));
        (13..=255).for_each(|number| recent.keep(id(number), &FOUR));
        assert!((0..=12).all(is_cached) && !is_cached(13) && is_cached(255));

        let mut state = recent.state.lock();
        state.shrink(0);
        assert_eq!((state.cost, state.probation_cost, state.pieces.len()), (0, 0, 0));
    }

    #[test]
    fn a_range_is_cached_on_its_second_miss_so_a_scan_evicts_nothing() {
        let recent = RecentChunks::new(OVERHEAD + 4);
        recent.note_miss(id(0), 4, 0, &FOUR);
        assert_eq!(recent.read(&id(0), 4, &(0..4)), None);
        recent.note_miss(id(0), 4, 0, &FOUR);
        (1..=255).for_each(|number| recent.note_miss(id(number), 4, 0, &FOUR));
        assert_eq!(recent.read(&id(0), 4, &(0..4)).unwrap(), FOUR);
    }

    /// Reads short chunks through the cache. Returns the number of hits, and of chunks that were copied into it.
    fn hits_and_copies(recent: &RecentChunks, numbers: impl IntoIterator<Item = u8>) -> (usize, usize) {
        let (mut hits, mut copies) = (0, 0);
        for id in numbers.into_iter().map(id) {
            if recent.read(&id, 4, &(0..4)).is_some() {
                hits += 1;
            } else {
                recent.note_miss(id, 4, 0, &FOUR);
                copies += usize::from(recent.state.lock().pieces.contains_key(&(id, 4, 0)));
            }
        }
        (hits, copies)
    }

    #[test]
    fn cyclic_reads_of_three_times_the_capacity_hit_a_third_and_copy_nothing() {
        let recent = RecentChunks::new(40 * (OVERHEAD + 4));
        assert_eq!(hits_and_copies(&recent, (0..120).chain(0..120)), (0, 40));
        assert_eq!(hits_and_copies(&recent, (0..120).cycle().take(12_000)), (4_000, 0));
    }

    #[test]
    fn uniform_reads_of_three_times_the_capacity_hit_five_times_for_each_copy() {
        let mut numbers = vec![0; 30_000];
        blake3::Hasher::new().finalize_xof().fill(&mut numbers);
        let (hits, copies) = hits_and_copies(&RecentChunks::new(85 * (OVERHEAD + 4)), numbers);
        assert!(hits > 9_000 && copies < hits / 5, "{hits} hits and {copies} copies");
    }

    #[test]
    fn a_new_hot_set_replaces_only_the_idle_part_of_the_old_one_after_four_reads() {
        let recent = RecentChunks::new(8 * (OVERHEAD + 4));
        hits_and_copies(&recent, (0..8).cycle().take(8_000));
        assert_eq!(hits_and_copies(&recent, (4..12).cycle().take(3 * 8)), (3 * 4, 0));
        assert_eq!(hits_and_copies(&recent, 4..12), (4, 4));
        assert_eq!(hits_and_copies(&recent, 4..12), (8, 0));
    }

    #[test]
    fn a_long_range_is_admitted_only_if_all_its_victims_are_idle() {
        let (recent, len) = (RecentChunks::new(2 * (OVERHEAD + PIECE)), 2 * PIECE as u32);
        let bytes = [noise(2 * PIECE, 1)];
        recent.keep(id(0), &bytes);
        for _ in 0..2 * MISSES_TO_EVICT {
            assert!(recent.read(&id(0), len, &(0..1)).is_some());
            recent.note_miss(id(1), len, 0, &bytes);
        }
        assert!(recent.read(&id(0), len, &(0..len)).is_some());
        (0..MISSES_TO_EVICT).for_each(|_| recent.note_miss(id(1), len, 0, &bytes));
        assert!(recent.read(&id(1), len, &(0..len)).is_some());
    }

    #[test]
    fn a_large_upload_is_not_cached() {
        let recent = RecentChunks::new(64 << 20);
        recent.keep(id(0), &[noise(LARGE_UPLOAD - 1, 1), noise(1, 1)]);
        assert_eq!(recent.state.lock().cost, 0);
    }

    #[test]
    fn bytes_read_under_a_wrong_chunk_length_reach_no_other_reader() {
        let (recent, len, range) = (RecentChunks::new(1 << 20), 4 * PIECE as u32, 0..PIECE as u32);
        for (chunk_len, seed) in [(len + 16, 1), (len + 16, 1), (len, 2), (len, 2)] {
            assert!(recent.read(&id(0), chunk_len, &range).is_none());
            recent.note_miss(id(0), chunk_len, 0, &[noise(PIECE, seed)]);
        }
        assert!(recent.read(&id(0), len, &range).unwrap() == [noise(PIECE, 2)]);
    }

    /// An offset at or near a piece's boundary, or anywhere.
    fn offset() -> impl Strategy<Value = usize> {
        prop_oneof![(0..4usize, 0..3usize).prop_map(|(piece, by)| (piece * PIECE + by).saturating_sub(1)), 0..3 * PIECE]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_written_chunk_serves_exactly_the_ranges_within_it(
            len in offset(), split in offset(), start in offset(), end in offset(),
        ) {
            let (recent, whole) = (RecentChunks::new(1 << 20), noise(len, 1));
            recent.keep(id(1), &[whole.slice(..split.min(len)), whole.slice(split.min(len)..)]);
            let read = recent.read(&id(1), len as u32, &(start as u32..end as u32)).map(|pieces| pieces.concat());
            prop_assert!(read.as_deref() == whole.get(start..end).filter(|range| !range.is_empty()));
        }

        #[test]
        fn any_reads_return_the_chunks_bytes_and_stay_within_the_capacity(
            len in offset(), reads in prop::collection::vec((0..2u8, offset(), offset()), 1..30),
        ) {
            let capacity = 3 * PIECE;
            let (recent, chunks) = (RecentChunks::new(capacity), [0, 1].map(|seed| noise(len, seed)));
            for (number, start, end) in reads {
                let (start, end) = (start.min(end).min(len), start.max(end).min(len));
                let wanted = &chunks[usize::from(number)][start..end];
                for _ in 0..3 {
                    match recent.read(&id(number), len as u32, &(start as u32..end as u32)) {
                        Some(pieces) => prop_assert!(pieces.concat() == wanted),
                        None => recent.note_miss(id(number), len as u32, start as u32, &[wanted.to_vec().into()]),
                    }
                }
                let state = recent.state.lock();
                let cost: usize = state.pieces.values().map(|piece| OVERHEAD + piece.bytes.len()).sum();
                prop_assert!(cost == state.cost && cost <= capacity && state.order.len() == state.pieces.len());
            }
        }
    }
}
