//! Cache of the chunks that this process has recently written or repeatedly read. Large chunks bypass the page cache, so
//! the first read of a new object would otherwise wait for a disk, and every read on a separate gateway crosses the
//! network. Chunks are content-addressed, so entries are never stale.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::memory::{self, Part};
use cairn_storage_base::types::{ChunkId, MAX_CHUNK_LEN};
use parking_lot::Mutex;

/// The length and alignment of the pieces in which a chunk is cached, in bytes. A chunk's last piece may be shorter.
const PIECE: usize = 256 << 10;
/// Estimated per-piece overhead, in bytes.
const OVERHEAD: usize = 256;
/// The cache remembers one missed read for each this many bytes of its memory, within [`REMEMBERED_MISSES`].
const BYTES_PER_MISS: usize = 16 << 10;
const REMEMBERED_MISSES: (usize, usize) = (1 << 10, 1 << 20);
/// Uploads that nobody has read may take the capacity divided by this, or free capacity for one chunk.
const PROBATION_DIVISOR: usize = 8;
const MAX_CHUNK_COST: usize = MAX_CHUNK_LEN / PIECE * (PIECE + OVERHEAD);

/// A chunk, its stored length, and the number of one of its pieces. The length determines where shards begin, so a
/// reader that guesses it wrongly, as a backup may, gets other bytes. Those must not reach other readers.
type PieceKey = (ChunkId, usize, usize);

/// A chunk cache with second-chance (CLOCK) eviction. A range that is read from a disk enters it only when it is read
/// again, so that a scan neither evicts hot data nor pays for a copy. Uploads enter on probation, and stay only if they
/// are read, so that bulk ingest evicts little. The cache shrinks when requests bring the process near its budget.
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
    /// The pieces that are not on probation, the next candidate for eviction first.
    order: VecDeque<PieceKey>,
    /// The pieces on probation, the oldest first, and their part of `cost`.
    probation: VecDeque<PieceKey>,
    probation_cost: usize,
    /// The memory use of all pieces, in bytes.
    cost: usize,
    /// Hashes of recently missed reads. Each has one possible slot, and replaces its previous occupant.
    misses: Vec<u64>,
}

struct Piece {
    bytes: Bytes,
    /// Whether the piece was read since it was last a candidate for eviction.
    was_read: bool,
}

impl RecentChunks {
    /// Creates a cache that uses up to `memory` bytes, plus a fixed 8 KiB for the smallest table of misses.
    pub(super) fn new(memory: usize) -> Self {
        let slots = (memory / BYTES_PER_MISS).clamp(REMEMBERED_MISSES.0, REMEMBERED_MISSES.1);
        let capacity = memory - (slots - REMEMBERED_MISSES.0) * size_of::<u64>();
        let state = Arc::new(Mutex::new(CacheState { misses: vec![0; slots], ..CacheState::default() }));
        memory::meter(Part::ChunkCache, &state, |state| state.lock().cost);
        memory::on_pressure_change(&state, move |state| state.lock().shrink(memory::cache_allowance(capacity)));
        Self { capacity, hasher: RandomState::new(), state }
    }

    /// Caches a chunk that is being written.
    pub(super) fn keep(&self, id: ChunkId, pieces: &[Bytes]) {
        self.insert(id, pieces.iter().map(Bytes::len).sum(), 0, pieces, Origin::Upload);
    }

    /// Records that `pieces` were read from a disk, starting at byte `start` of a chunk of `chunk_len` bytes. Caches
    /// them if a recent read began at the same byte.
    pub(super) fn note_miss(&self, id: ChunkId, chunk_len: u32, start: u32, pieces: &[Bytes]) {
        if self.capacity == 0 {
            return;
        }
        let hash = self.hasher.hash_one((id, chunk_len, start));
        let mut state = self.state.lock();
        let slot = (hash % state.misses.len() as u64) as usize;
        let is_repeated = std::mem::replace(&mut state.misses[slot], hash) == hash;
        drop(state);
        if is_repeated {
            self.insert(id, chunk_len as usize, start as usize, pieces, Origin::Read);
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
        for number in start.div_ceil(PIECE)..end.div_ceil(PIECE) {
            let (from, to) = (number * PIECE, chunk_len.min((number + 1) * PIECE));
            let key = (id, chunk_len, number);
            if from < to && to <= end && !self.state.lock().pieces.contains_key(&key) {
                let copy = copy_range(bytes, from - start..to - start);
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
    fn read(&mut self, key: &PieceKey) -> Option<Bytes> {
        let piece = self.pieces.get_mut(key)?;
        piece.was_read = true;
        Some(piece.bytes.clone())
    }

    fn insert(&mut self, key: PieceKey, bytes: Bytes, origin: Origin, capacity: usize) {
        let cost = OVERHEAD + bytes.len();
        if cost > capacity || self.pieces.contains_key(&key) {
            return;
        }
        if origin == Origin::Upload {
            let max_cost = (capacity / PROBATION_DIVISOR).max(MAX_CHUNK_COST);
            while self.probation_cost + cost > max_cost && self.end_probation() {}
            self.probation_cost += cost;
        }
        self.cost += cost;
        self.shrink(capacity);
        match origin {
            Origin::Upload => self.probation.push_back(key),
            Origin::Read => self.order.push_back(key),
        }
        self.pieces.insert(key, Piece { bytes, was_read: false });
    }

    /// Evicts pieces until the rest fit into `capacity`.
    fn shrink(&mut self, capacity: usize) {
        while self.cost > capacity {
            if (self.probation_cost > capacity / PROBATION_DIVISOR || self.order.is_empty()) && self.end_probation() {
                continue;
            }
            let Some(oldest) = self.order.pop_front() else { return };
            self.evict_unless_read(oldest);
        }
    }

    /// Promotes or evicts the oldest piece on probation. Returns false if there is none.
    fn end_probation(&mut self) -> bool {
        let Some(oldest) = self.probation.pop_front() else { return false };
        self.probation_cost -= self.pieces.get(&oldest).map_or(0, |piece| OVERHEAD + piece.bytes.len());
        self.evict_unless_read(oldest);
        true
    }

    fn evict_unless_read(&mut self, key: PieceKey) {
        if self.pieces.get_mut(&key).is_some_and(|piece| std::mem::take(&mut piece.was_read)) {
            self.order.push_back(key);
        } else if let Some(piece) = self.pieces.remove(&key) {
            self.cost -= OVERHEAD + piece.bytes.len();
        }
    }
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
