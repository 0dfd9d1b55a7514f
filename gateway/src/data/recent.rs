//! Copies of the chunks that this process wrote last. Disks write large chunks past the page cache, so the first read of a
//! new object would otherwise wait for a disk. A chunk is named by its bytes: a copy is never stale.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage::types::ChunkId;
use parking_lot::Mutex;

/// The length of the pieces in which a chunk is kept, in bytes.
const PIECE: usize = 256 << 10;
/// What an entry is taken to cost besides its chunk, in bytes.
const OVERHEAD: usize = 256;

/// The oldest chunk goes first.
pub(super) struct Recent {
    /// In bytes; 0 keeps nothing.
    capacity: usize,
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    chunks: HashMap<ChunkId, Arc<[Bytes]>>,
    /// With what each costs, and the sum of that.
    order: VecDeque<(ChunkId, usize)>,
    cost: usize,
}

impl Recent {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, kept: Mutex::default() }
    }

    /// Keeps a copy: the pieces themselves hold room that the next uploads wait for.
    pub(super) fn keep(&self, id: ChunkId, pieces: &[Bytes]) {
        let cost = OVERHEAD + pieces.iter().map(Bytes::len).sum::<usize>();
        if cost > self.capacity {
            return;
        }
        let copy = pieces.iter().flat_map(|piece| piece.chunks(PIECE)).map(Bytes::copy_from_slice).collect();
        let mut kept = self.kept.lock();
        if kept.chunks.insert(id, copy).is_none() {
            kept.order.push_back((id, cost));
            kept.cost += cost;
        }
        while kept.cost > self.capacity
            && let Some((oldest, cost)) = kept.order.pop_front()
        {
            kept.chunks.remove(&oldest);
            kept.cost -= cost;
        }
    }

    /// `None` where the chunk is not kept, or ends before the range does.
    pub(super) fn read(&self, id: &ChunkId, range: &Range<u32>) -> Option<Vec<Bytes>> {
        if self.capacity == 0 {
            return None;
        }
        let chunk = self.kept.lock().chunks.get(id)?.clone();
        let (mut pieces, mut at) = (Vec::new(), 0);
        for piece in chunk.iter() {
            let [from, to] = [range.start, range.end].map(|end| (end as usize).saturating_sub(at).min(piece.len()));
            at += piece.len();
            match piece.get(from..to)? {
                [] => {}
                all if all.len() == piece.len() => pieces.push(piece.clone()),
                // A slow client must hold no more memory than it is counted for.
                part => pieces.push(Bytes::copy_from_slice(part)),
            }
        }
        (range.end as usize <= at).then_some(pieces)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::fake::GROUP;
    use super::*;

    fn id(number: u8) -> ChunkId {
        ChunkId { group: GROUP, hash: [number; 32] }
    }

    #[test]
    fn the_oldest_makes_room_and_nothing_counts_twice() {
        let recent = Recent::new(2 * (OVERHEAD + 4));
        for number in [1, 2, 3, 3] {
            recent.keep(id(number), &[Bytes::from_static(b"four")]);
        }
        recent.keep(id(4), &[vec![0; 1000].into()]);
        assert_eq!([1, 2, 3, 4].map(|number| recent.read(&id(number), &(0..4)).is_some()), [false, true, true, false]);
    }

    proptest! {
        #[test]
        fn a_range_is_that_of_the_pieces_end_to_end(
            pieces in prop::collection::vec(any::<Vec<u8>>(), 0..5), start in 0..200u32, len in 0..100u32,
        ) {
            let (recent, whole) = (Recent::new(1 << 20), pieces.concat());
            recent.keep(id(1), &pieces.into_iter().map(Bytes::from).collect::<Vec<_>>());
            let read = recent.read(&id(1), &(start..start + len)).map(|pieces| pieces.concat());
            prop_assert_eq!(read.as_deref(), whole.get(start as usize..(start + len) as usize));
        }
    }
}
