//! An atomic batch of index changes, in which each change sees the earlier ones. Only one thread at a time builds
//! batches (recovery, then the committer), so read-modify-write needs no lock.

use std::collections::{HashMap, HashSet};

use cairn_storage_base::layout::record_header_len;
use cairn_storage_base::types::ChunkId;

use crate::error::ChunkError;
use crate::index::{ChunkIndex, ChunkIndexEntry, IndexChanges, LiveTotals, RecordLocation, Worklist, WorklistItem};
use crate::segments::SegmentTable;

pub struct IndexBatch<'a> {
    index: &'a ChunkIndex,
    segments: &'a SegmentTable,
    /// The entries that this batch has changed; `None` for a removed chunk.
    changed_entries: HashMap<ChunkId, Option<ChunkIndexEntry>>,
    live_totals: HashMap<u64, LiveTotals>,
    /// The copies that this batch replaces or deletes.
    released: Vec<(ChunkId, RecordLocation)>,
    /// The worklist items that this batch adds.
    added_work: HashSet<(Worklist, ChunkId)>,
    /// For each segment, where the last chunk that this batch stores in it ends.
    segment_ends: HashMap<u64, u64>,
    changes: IndexChanges,
    /// Whether the changes must be fsynced before they are acknowledged.
    pub needs_sync: bool,
    /// Whether the batch leaves segment records unused, so that the maintenance thread must reclaim their disk space.
    pub frees_space: bool,
}

impl<'a> IndexBatch<'a> {
    pub fn new(index: &'a ChunkIndex, segments: &'a SegmentTable) -> Self {
        let changed_entries = HashMap::new();
        let live_totals = HashMap::new();
        let released = Vec::new();
        let added_work = HashSet::new();
        let segment_ends = HashMap::new();
        let changes = IndexChanges::default();
        Self {
            index,
            segments,
            changed_entries,
            live_totals,
            released,
            added_work,
            segment_ends,
            changes,
            needs_sync: false,
            frees_space: false,
        }
    }

    /// The chunk's entry, with the changes made so far.
    pub fn current_entry(&self, id: &ChunkId) -> Result<Option<ChunkIndexEntry>, ChunkError> {
        match self.changed_entries.get(id) {
            Some(entry) => Ok(entry.clone()),
            None => self.index.get(id),
        }
    }

    /// Stores a chunk's new location, and queues the segment record of its previous entry `previous`, if any, for hole
    /// punching.
    pub fn insert_and_free_previous(
        &mut self,
        id: ChunkId,
        previous: Option<&ChunkIndexEntry>,
        entry: ChunkIndexEntry,
    ) {
        if let Some(previous) = previous {
            self.uncount_and_queue_hole_punch(&id, previous);
        }
        let live = self.live_totals_mut(entry.location.segment);
        live.chunks += 1;
        live.bytes += u64::from(entry.len);
        if self.index.has_worklists() {
            let end = self.segment_ends.entry(entry.location.segment).or_default();
            *end = (*end).max(entry.location.offset + record_header_len(entry.len) as u64 + u64::from(entry.len));
        }
        self.update(id, entry);
        self.add_to_worklist_if_enabled(Worklist::New, id);
    }

    /// Puts a piece on a worklist, if the index keeps worklists.
    pub fn add_to_worklist_if_enabled(&mut self, list: Worklist, id: ChunkId) {
        if self.index.has_worklists() {
            self.changes.set_work_item(list, &id, Some(rand::random()));
            self.added_work.insert((list, id));
        }
    }

    /// Removes an item from its worklist, unless its piece was added again after the item was read.
    pub fn remove_work_unless_readded(&mut self, item: &WorklistItem) -> Result<(), ChunkError> {
        let is_unchanged = self.index.work_stamp(item.list, &item.id)? == Some(item.stamp);
        if is_unchanged && !self.added_work.contains(&(item.list, item.id)) {
            self.changes.set_work_item(item.list, &item.id, None);
        }
        Ok(())
    }

    /// Updates a chunk's entry without changing its location.
    pub fn update(&mut self, id: ChunkId, entry: ChunkIndexEntry) {
        self.changes.put(&id, &entry);
        self.changed_entries.insert(id, Some(entry));
    }

    /// Removes a chunk from the index, and queues its segment record for hole punching.
    pub fn remove(&mut self, id: ChunkId, entry: &ChunkIndexEntry) {
        self.uncount_and_queue_hole_punch(&id, entry);
        self.changes.remove(&id);
        if self.index.has_worklists() {
            Worklist::ALL.into_iter().for_each(|list| self.changes.set_work_item(list, &id, None));
        }
        self.changed_entries.insert(id, None);
    }

    /// Queues a segment record that no index entry points to for hole punching, which reclaims its disk space.
    pub fn queue_hole_punch(&mut self, id: &ChunkId, location: RecordLocation, len: u32) {
        self.changes.queue_hole_punch(location, len, id);
        self.frees_space = true;
    }

    fn uncount_and_queue_hole_punch(&mut self, id: &ChunkId, entry: &ChunkIndexEntry) {
        self.released.push((*id, entry.location));
        let live = self.live_totals_mut(entry.location.segment);
        live.chunks = live.chunks.saturating_sub(1);
        live.bytes = live.bytes.saturating_sub(u64::from(entry.len));
        self.queue_hole_punch(id, entry.location, entry.len);
    }

    fn live_totals_mut(&mut self, segment: u64) -> &mut LiveTotals {
        self.live_totals.entry(segment).or_insert_with(|| self.segments.live_totals(segment))
    }

    /// Returns the number of changes in the batch.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Writes the changes to the index.
    pub fn write(mut self) -> Result<(), ChunkError> {
        for (segment, live) in &self.live_totals {
            self.changes.set_live_totals(*segment, *live);
        }
        for (segment, end) in self.segment_ends {
            if self.index.saved_segment_len(segment)? < Some(end) {
                self.changes.set_segment_len(segment, end);
            }
        }
        self.index.write(self.changes, self.needs_sync)?;
        for list in Worklist::ALL {
            if self.added_work.iter().any(|(changed, _)| *changed == list) {
                self.index.count_addition(list);
            }
        }
        for (segment, live) in self.live_totals {
            self.segments.set_live_totals(segment, live);
        }
        for (id, location) in self.released {
            self.segments.corrupt.remove(&id, location);
        }
        Ok(())
    }
}
