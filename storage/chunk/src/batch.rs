//! An atomic batch of index changes, in which each change sees the earlier ones. Only one thread at a time builds
//! batches (recovery, then the committer), so read-modify-write needs no lock.

use std::collections::{HashMap, HashSet};

use cairn_storage_base::layout::header_len;
use cairn_storage_base::types::ChunkId;

use crate::error::ChunkError;
use crate::index::{Changes, Entry, Index, Live, Location, WorkItem, Worklist};
use crate::segments::Segments;

pub struct Batch<'a> {
    index: &'a Index,
    segments: &'a Segments,
    /// The entries that this batch has changed; `None` for a removed chunk.
    seen: HashMap<ChunkId, Option<Entry>>,
    live: HashMap<u64, Live>,
    /// The copies that this batch replaces or deletes.
    released: Vec<(ChunkId, Location)>,
    /// The worklist items that this batch adds.
    listed: HashSet<(Worklist, ChunkId)>,
    /// For each segment, where the last chunk that this batch stores in it ends.
    ends: HashMap<u64, u64>,
    changes: Changes,
    /// Whether the changes must be fsynced before they are acknowledged.
    pub sync: bool,
    /// Whether the batch leaves segment records unused, so that the maintenance thread must reclaim their disk space.
    pub frees: bool,
}

impl<'a> Batch<'a> {
    pub fn new(index: &'a Index, segments: &'a Segments) -> Self {
        let (seen, live, released) = (HashMap::new(), HashMap::new(), Vec::new());
        let (listed, ends, changes) = (HashSet::new(), HashMap::new(), Changes::default());
        Self { index, segments, seen, live, released, listed, ends, changes, sync: false, frees: false }
    }

    /// The chunk's entry, with the changes made so far.
    pub fn lookup(&self, id: &ChunkId) -> Result<Option<Entry>, ChunkError> {
        match self.seen.get(id) {
            Some(entry) => Ok(entry.clone()),
            None => self.index.get(id),
        }
    }

    /// Stores a chunk's new location, and queues the segment record of its previous entry `before`, if any, for hole
    /// punching.
    pub fn insert(&mut self, id: ChunkId, before: Option<&Entry>, entry: Entry) {
        if let Some(before) = before {
            self.release(&id, before);
        }
        let live = self.live(entry.location.segment);
        live.chunks += 1;
        live.bytes += u64::from(entry.len);
        if self.index.has_worklists() {
            let end = self.ends.entry(entry.location.segment).or_default();
            *end = (*end).max(entry.location.offset + header_len(entry.len) as u64 + u64::from(entry.len));
        }
        self.update(id, entry);
        self.add_work(Worklist::New, id);
    }

    /// Puts a piece on a worklist, if the index keeps worklists.
    pub fn add_work(&mut self, list: Worklist, id: ChunkId) {
        if self.index.has_worklists() {
            self.changes.set_work(list, &id, Some(rand::random()));
            self.listed.insert((list, id));
        }
    }

    /// Removes an item from its worklist, unless its piece was added again after the item was read.
    pub fn finish_work(&mut self, item: &WorkItem) -> Result<(), ChunkError> {
        let is_unchanged = self.index.work_stamp(item.list, &item.id)? == Some(item.stamp);
        if is_unchanged && !self.listed.contains(&(item.list, item.id)) {
            self.changes.set_work(item.list, &item.id, None);
        }
        Ok(())
    }

    /// Updates a chunk's entry without changing its location.
    pub fn update(&mut self, id: ChunkId, entry: Entry) {
        self.changes.put(&id, &entry);
        self.seen.insert(id, Some(entry));
    }

    /// Removes a chunk from the index, and queues its segment record for hole punching.
    pub fn remove(&mut self, id: ChunkId, entry: &Entry) {
        self.release(&id, entry);
        self.changes.remove(&id);
        if self.index.has_worklists() {
            Worklist::ALL.into_iter().for_each(|list| self.changes.set_work(list, &id, None));
        }
        self.seen.insert(id, None);
    }

    /// Queues a segment record that no index entry points to for hole punching, which reclaims its disk space.
    pub fn free(&mut self, id: &ChunkId, location: Location, len: u32) {
        self.changes.free(location, len, id);
        self.frees = true;
    }

    fn release(&mut self, id: &ChunkId, entry: &Entry) {
        self.released.push((*id, entry.location));
        let live = self.live(entry.location.segment);
        live.chunks = live.chunks.saturating_sub(1);
        live.bytes = live.bytes.saturating_sub(u64::from(entry.len));
        self.free(id, entry.location, entry.len);
    }

    fn live(&mut self, segment: u64) -> &mut Live {
        self.live.entry(segment).or_insert_with(|| self.segments.live(segment))
    }

    /// Returns the number of changes in the batch.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Writes the changes to the index.
    pub fn write(mut self) -> Result<(), ChunkError> {
        for (segment, live) in &self.live {
            self.changes.set_live(*segment, *live);
        }
        for (segment, end) in self.ends {
            if self.index.length(segment)? < Some(end) {
                self.changes.set_length(segment, end);
            }
        }
        self.index.write(self.changes, self.sync)?;
        for list in Worklist::ALL {
            if self.listed.iter().any(|(changed, _)| *changed == list) {
                self.index.count_addition(list);
            }
        }
        for (segment, live) in self.live {
            self.segments.set_live(segment, live);
        }
        for (id, at) in self.released {
            self.segments.corrupt.remove(&id, at);
        }
        Ok(())
    }
}
