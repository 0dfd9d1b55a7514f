//! The repair queue. Each chunk appears once, ordered by when it was last queued.

use cairn_storage_api::meta::command::CommandOutcome;
use cairn_storage_base::types::{DiskId, MAX_CHUNKS_PER_BODY, UnixMillis};

use super::{ApplyResult, CommandApplier, add_saturating, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::stored::{PresenceFlag, StoredRepair};

/// The maximum number of disks that a repair entry lists as having the chunk.
const MAX_KNOWN_DISKS: usize = 32;

/// The evidence that the disks in a repair entry hold the chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyEvidence {
    /// The disks acknowledged a write of the chunk, which replaces any unreadable copy.
    Written,
    /// The disks may merely list the chunk in their index. An empty list of disks reports damage.
    Reported,
}

impl CommandApplier<'_> {
    /// Applies `Command::QueueRepair`: adds chunks to the repair queue.
    pub(super) fn queue_repairs(&mut self, hashes: &[[u8; 32]], known_disks: &[DiskId]) -> ApplyResult<CommandOutcome> {
        require_valid(hashes.len() <= MAX_CHUNKS_PER_BODY && known_disks.len() <= MAX_KNOWN_DISKS)?;
        for hash in hashes {
            self.queue_repair(hash, known_disks, CopyEvidence::Reported)?;
        }
        Ok(CommandOutcome::Done)
    }

    /// Queues a chunk for repair. If it is already queued, its time advances by at least a millisecond, so that a
    /// repair in progress cannot clear the new entry. A damage report clears the list of disks known to hold the chunk,
    /// and later reports do not restore them.
    pub(super) fn queue_repair(
        &mut self,
        hash: &[u8; 32],
        known_disks: &[DiskId],
        evidence: CopyEvidence,
    ) -> Result<(), MetaError> {
        let key = self.keys.repair_entry_key(hash);
        let mut entry = StoredRepair { queued_ms: self.timestamp_ms, known: known_disks.to_vec() };
        if let Some(old) = self.overlay.load::<StoredRepair>(&key)? {
            self.overlay.delete(self.keys.repair_order_key(old.queued_ms, hash));
            entry.queued_ms = entry.queued_ms.max(old.queued_ms.saturating_add(1));
            if evidence == CopyEvidence::Reported && (known_disks.is_empty() || old.known.is_empty()) {
                entry.known.clear();
            } else {
                entry.known.extend(old.known.into_iter().filter(|disk| !known_disks.contains(disk)));
                entry.known.truncate(MAX_KNOWN_DISKS);
            }
        } else {
            add_saturating(&mut self.state.statistics.queued_repairs, 1);
        }
        self.overlay.put(self.keys.repair_order_key(entry.queued_ms, hash), &PresenceFlag)?;
        self.overlay.put(key, &entry)
    }

    /// Applies `Command::FinishRepair`: removes chunks from the queue, unless they were queued again meanwhile.
    pub(super) fn dequeue_repairs_unless_requeued(
        &mut self,
        repaired: &[([u8; 32], UnixMillis)],
    ) -> ApplyResult<CommandOutcome> {
        require_valid(repaired.len() <= MAX_CHUNKS_PER_BODY)?;
        for (hash, seen_ms) in repaired {
            let key = self.keys.repair_entry_key(hash);
            let Some(entry) = self.overlay.load::<StoredRepair>(&key)? else { continue };
            if entry.queued_ms <= *seen_ms {
                self.overlay.delete(self.keys.repair_order_key(entry.queued_ms, hash));
                self.overlay.delete(key);
                subtract_saturating(&mut self.state.statistics.queued_repairs, 1);
            }
        }
        Ok(CommandOutcome::Done)
    }
}

#[cfg(test)]
#[path = "repair_test.rs"]
mod tests;
