//! The index keys of worklists, notes and segment lengths, which need cluster level 3.

use std::ops::{Bound, RangeInclusive};
use std::sync::atomic::Ordering;

use cairn_storage_base::types::ChunkId;

use super::{
    ChunkIndex, ChunkIndexEntry, IndexChanges, LENGTH_PREFIX, chunk_key, decode_chunk, seek_key, segment_key,
    successor_key,
};
use crate::error::ChunkError;
use crate::format::u64_at;

const WORK_PREFIX: u8 = b'w';
const NOTE_PREFIX: u8 = b'n';
/// The note whose presence enables the worklists.
pub(super) const WORKLISTS_ENABLED_NOTE: &str = "worklists";

/// A list of pieces. Deleting a piece removes it from all lists. The numbers are part of the index format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Worklist {
    /// Pieces that were stored and not checked yet. The store adds them itself.
    New = 0,
    /// Pieces that may be unreferenced.
    Garbage = 1,
    /// Pieces that do not belong on this disk, or whose chunk lacks a piece on another disk.
    Placement = 2,
}

impl Worklist {
    pub const ALL: [Self; 3] = [Self::New, Self::Garbage, Self::Placement];
}

/// A piece on a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorklistItem {
    pub list: Worklist,
    pub id: ChunkId,
    /// Changes whenever the piece is added to the list, so that finishing an item cannot cancel a later addition.
    pub(crate) stamp: u64,
}

fn work_key(list: Worklist, id: &ChunkId) -> Vec<u8> {
    [WORK_PREFIX, list as u8].into_iter().chain(id.to_bytes()).collect()
}

pub(super) fn note_key(name: &str) -> Vec<u8> {
    [NOTE_PREFIX].into_iter().chain(name.bytes()).collect()
}

impl ChunkIndex {
    pub fn has_worklists(&self) -> bool {
        self.has_worklists.load(Ordering::Acquire)
    }

    /// Enables the worklists, and saves the lengths of the segments that were written without them.
    pub fn enable_worklists(&self, lengths: impl IntoIterator<Item = (u64, u64)>) -> Result<(), ChunkError> {
        if !self.has_worklists() {
            let mut changes = IndexChanges::default();
            lengths.into_iter().for_each(|(segment, len)| changes.set_segment_len(segment, len));
            changes.batch.put(note_key(WORKLISTS_ENABLED_NOTE), b"");
            self.write(changes, true)?;
            self.has_worklists.store(true, Ordering::Release);
        }
        Ok(())
    }

    pub fn addition_count(&self, list: Worklist) -> u64 {
        self.additions[list as usize].load(Ordering::Acquire)
    }

    /// Counts a write that has added items to `list`.
    pub fn count_addition(&self, list: Worklist) {
        self.additions[list as usize].fetch_add(1, Ordering::Release);
    }

    /// Returns the saved length of a segment's file, in bytes.
    pub fn saved_segment_len(&self, segment: u64) -> Result<Option<u64>, ChunkError> {
        Ok(self.db.get_pinned(segment_key(LENGTH_PREFIX, segment))?.and_then(|value| u64_at(&value, 0)))
    }

    /// Returns each segment whose length is saved, with that length.
    pub fn saved_segment_lens(&self) -> Result<Vec<(u64, u64)>, ChunkError> {
        self.scan_range(&[LENGTH_PREFIX], vec![LENGTH_PREFIX + 1], usize::MAX, "segment length", |key, value| {
            Some((u64::from_be_bytes(key.get(1..)?.try_into().ok()?), u64_at(value, 0)?))
        })
    }

    pub fn load_note(&self, name: &str) -> Result<Option<Vec<u8>>, ChunkError> {
        Ok(self.db.get(note_key(name))?)
    }

    pub fn save_note(&self, name: &str, value: &[u8]) -> Result<(), ChunkError> {
        let mut changes = IndexChanges::default();
        changes.batch.put(note_key(name), value);
        self.write(changes, true)
    }

    /// Returns the stamp with which a piece is on a list.
    pub fn work_stamp(&self, list: Worklist, id: &ChunkId) -> Result<Option<u64>, ChunkError> {
        Ok(self.db.get_pinned(work_key(list, id))?.and_then(|value| u64_at(&value, 0)))
    }

    pub fn list_work(
        &self,
        list: Worklist,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<WorklistItem>, ChunkError> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let items = self.worklist_caches[list as usize].read_through(start, limit, |start, limit| {
            let from = seek_key(&[WORK_PREFIX, list as u8], start.map(|id| work_key(list, &id)));
            self.scan_range(&from, vec![WORK_PREFIX, list as u8 + 1], limit, "worklist item", |key, value| {
                Some((ChunkId::from_bytes(key.get(2..)?)?, u64_at(value, 0)?))
            })
        })?;
        Ok(items.into_iter().map(|(id, stamp)| WorklistItem { list, id, stamp }).collect())
    }

    pub fn list_span(
        &self,
        span: &RangeInclusive<ChunkId>,
        limit: usize,
    ) -> Result<Vec<(ChunkId, ChunkIndexEntry)>, ChunkError> {
        self.scan_range(
            &chunk_key(span.start()),
            successor_key(chunk_key(span.end()).to_vec()),
            limit,
            "entry",
            decode_chunk,
        )
    }
}

impl IndexChanges {
    /// Records that a segment's file has at least `len` durable bytes.
    pub fn set_segment_len(&mut self, segment: u64, len: u64) {
        self.batch.put(segment_key(LENGTH_PREFIX, segment), len.to_le_bytes());
    }

    /// Puts a piece on a list with this stamp, or removes it with `None`.
    pub fn set_work_item(&mut self, list: Worklist, id: &ChunkId, stamp: Option<u64>) {
        match stamp {
            Some(stamp) => self.batch.put(work_key(list, id), stamp.to_le_bytes()),
            None => self.batch.delete(work_key(list, id)),
        }
        self.work[list as usize].push((*id, stamp));
    }
}
