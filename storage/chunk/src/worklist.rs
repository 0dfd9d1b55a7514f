//! Persistent lists of the pieces that background tasks must look at, so that those tasks need not scan all pieces.
//!
//! The lists are keys of the index, and are kept only after [`ChunkStore::enable_worklists`], which needs cluster level
//! 3. Changes other than garbage hints are not fsynced, but a crash loses only the latest ones, and recovery lists again
//! every piece that it indexes. A rebuilt index has no lists and no notes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ChunkId, UnixMillis};

use crate::commit::CommitOp;
use crate::damage::CopyDamage;
use crate::index::{ChunkIndexEntry, IndexChanges, Worklist, WorklistItem};
use crate::store::{ChunkStat, ChunkStore};

/// A piece with its known damage.
pub type StoredPiece = (ChunkId, ChunkStat, Option<CopyDamage>);

impl ChunkStore {
    /// Starts adding stored pieces to [`Worklist::New`] and saving the lengths of segments, now and after every
    /// restart. Blocking.
    pub fn enable_worklists(&self) -> Result<(), DiskError> {
        let committed = *self.shared.committed.lock();
        // Bytes beyond the committed position may not survive a crash.
        let lengths = self.shared.segments.lengths().into_iter().filter(|(number, _)| *number <= committed.segment);
        let durable = |(number, len): (u64, u64)| match number == committed.segment {
            true => (number, len.min(committed.offset)),
            false => (number, len),
        };
        Ok(self.shared.index.enable_worklists(lengths.map(durable))?)
    }

    /// Returns a number that rises after pieces were added to `list`, so that an idle task need not read the list.
    pub fn worklist_addition_count(&self, list: Worklist) -> u64 {
        self.shared.index.addition_count(list)
    }

    /// Calls [`LostSegments::finish_scan`](crate::LostSegments::finish_scan), and saves the new lengths of the truncated
    /// segments that it forgets, so that a restart does not report them again. Blocking.
    pub fn forget_resolved_lost_segments(&self, loss_count: u64, needed: &BTreeSet<u64>) -> Result<(), DiskError> {
        let lost = &self.shared.segments.lost;
        let mut resolved: BTreeSet<u64> = lost.list(usize::MAX).into_iter().collect();
        // Read first: a segment that is truncated again from here on must keep its saved length.
        let lengths = if resolved.is_empty() { Vec::new() } else { self.shared.segments.lengths() };
        lost.finish_scan(loss_count, needed);
        for number in lost.list(usize::MAX) {
            resolved.remove(&number);
        }
        if resolved.is_empty() || !self.shared.index.has_worklists() {
            return Ok(());
        }
        let mut changes = IndexChanges::default();
        for (number, len) in lengths.into_iter().filter(|(number, _)| resolved.contains(number)) {
            changes.set_segment_len(number, len);
        }
        Ok(self.shared.index.write(changes, false)?)
    }

    /// Returns up to `limit` items of a list in id order, starting after the id `after`. Blocking.
    pub fn list_work(
        &self,
        list: Worklist,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<WorklistItem>, DiskError> {
        Ok(self.shared.index.list_work(list, after, limit)?)
    }

    /// Atomically removes the `finished` items, except those that were added again since they were read, and then adds
    /// those pieces of `added` that exist. Adds nothing before [`Self::enable_worklists`].
    pub async fn update_worklists(
        &self,
        finished: Vec<WorklistItem>,
        added: Vec<(Worklist, ChunkId)>,
    ) -> Result<(), DiskError> {
        self.send_to_committer_and_wait(|responder| CommitOp::UpdateWorklists { finished, added, responder })
            .await
            .map(drop)
    }

    /// Lists up to `limit` pieces whose ids lie in `span`, in id order. Blocking.
    pub fn list_span(&self, span: &RangeInclusive<ChunkId>, limit: usize) -> Result<Vec<StoredPiece>, DiskError> {
        let describe = |(id, entry): (ChunkId, ChunkIndexEntry)| {
            let damage = self.shared.segments.known_damage(&id, &entry);
            (id, entry.into(), damage)
        };
        Ok(self.shared.index.list_span(span, limit)?.into_iter().map(describe).collect())
    }

    /// Durably deletes each piece whose last touch is still at the given time, and returns for each whether it did. A
    /// concurrent touch or put either comes first and keeps the piece, or comes later and does not find it.
    pub async fn delete_untouched(&self, pieces: Vec<(ChunkId, UnixMillis)>) -> Result<Vec<bool>, DiskError> {
        self.send_to_committer_and_wait(|responder| CommitOp::DeleteUntouched { pieces, responder }).await
    }

    /// Returns the value that a background task saved under `name`. Blocking.
    pub fn load_note(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.shared.index.load_note(name)?)
    }

    /// Durably saves a small value in the index, along with all earlier list changes. Blocking.
    pub fn save_note(&self, name: &str, value: &[u8]) -> Result<(), DiskError> {
        Ok(self.shared.index.save_note(name, value)?)
    }
}

#[cfg(test)]
#[path = "worklist_test.rs"]
mod tests;
