//! The repair queue. Each chunk appears once, ordered by when it was last queued.

use cairn_storage_api::meta::command::Outcome;
use cairn_storage_base::types::{DiskId, MAX_CHUNKS_PER_BODY, UnixMillis};

use super::{Applied, Applier, decrease, increase, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::{Flag, StoredRepair};

/// The maximum number of disks that a repair entry lists as having the chunk.
const MAX_KNOWN: usize = 32;

/// The evidence that the disks in a repair entry hold the chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The disks acknowledged a write of the chunk, which replaces any unreadable copy.
    Written,
    /// The disks may merely list the chunk in their index. An empty list of disks reports damage.
    Reported,
}

impl Applier<'_> {
    /// Applies `Command::QueueRepair`: adds chunks to the repair queue.
    pub(super) fn queue_repairs(&mut self, hashes: &[[u8; 32]], known: &[DiskId]) -> Applied<Outcome> {
        require(hashes.len() <= MAX_CHUNKS_PER_BODY && known.len() <= MAX_KNOWN)?;
        for hash in hashes {
            self.queue_repair(hash, known, Evidence::Reported)?;
        }
        Ok(Outcome::Done)
    }

    /// Queues a chunk for repair. If it is already queued, its time advances by at least a millisecond, so that a
    /// repair in progress cannot clear the new entry. A damage report clears the list of disks known to hold the chunk,
    /// and later reports do not restore them.
    pub(super) fn queue_repair(
        &mut self,
        hash: &[u8; 32],
        known: &[DiskId],
        evidence: Evidence,
    ) -> Result<(), MetaError> {
        let key = self.keys.repair(hash);
        let mut entry = StoredRepair { queued_ms: self.timestamp_ms, known: known.to_vec() };
        if let Some(old) = self.overlay.load::<StoredRepair>(&key)? {
            self.overlay.delete(self.keys.repair_order(old.queued_ms, hash));
            entry.queued_ms = entry.queued_ms.max(old.queued_ms.saturating_add(1));
            if evidence == Evidence::Reported && (known.is_empty() || old.known.is_empty()) {
                entry.known.clear();
            } else {
                entry.known.extend(old.known.into_iter().filter(|disk| !known.contains(disk)));
                entry.known.truncate(MAX_KNOWN);
            }
        } else {
            increase(&mut self.state.statistics.queued_repairs, 1);
        }
        self.overlay.put(self.keys.repair_order(entry.queued_ms, hash), &Flag)?;
        self.overlay.put(key, &entry)
    }

    /// Applies `Command::FinishRepair`: removes chunks from the queue, unless they were queued again meanwhile.
    pub(super) fn finish_repairs(&mut self, done: &[([u8; 32], UnixMillis)]) -> Applied<Outcome> {
        require(done.len() <= MAX_CHUNKS_PER_BODY)?;
        for (hash, seen_ms) in done {
            let key = self.keys.repair(hash);
            let Some(entry) = self.overlay.load::<StoredRepair>(&key)? else { continue };
            if entry.queued_ms <= *seen_ms {
                self.overlay.delete(self.keys.repair_order(entry.queued_ms, hash));
                self.overlay.delete(key);
                decrease(&mut self.state.statistics.queued_repairs, 1);
            }
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
#[path = "repair_test.rs"]
mod tests;
