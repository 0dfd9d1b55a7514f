//! The commands of pending writes. [`cairn_storage_api::meta::pending`] has the protocol.

use cairn_storage_api::meta::command::CommandOutcome;
use cairn_storage_api::meta::pending::{MAX_WRITES_PER_COMMAND, PendingCommand};
use cairn_storage_base::types::ManifestId;

use super::repair::CopyEvidence;
use super::{ApplyResult, CommandApplier, add_saturating, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::DbKey;
use crate::stored;
use crate::stored::pending::{PendingCounts, StoredPendingWrite};

impl CommandApplier<'_> {
    pub(super) fn add_pending_write(
        &mut self,
        manifest: ManifestId,
        write: &StoredPendingWrite,
    ) -> Result<(), MetaError> {
        let mut counts = self.load_pending_counts()?;
        add_saturating(&mut counts.current, 1);
        self.overlay.put(self.keys.pending_write(counts.generation, manifest), write)?;
        self.overlay.put(self.keys.pending_counts(), &counts)
    }

    /// Applies `Command::Pending`.
    pub(super) fn apply_pending_command(&mut self, command: &PendingCommand) -> ApplyResult<CommandOutcome> {
        let mut counts = self.load_pending_counts()?;
        let mut outcome = CommandOutcome::Done;
        match command {
            PendingCommand::Confirm { manifests } => {
                require_valid(manifests.len() <= MAX_WRITES_PER_COMMAND)?;
                for manifest in manifests {
                    self.take_pending_write(*manifest, &mut counts)?;
                }
            }
            PendingCommand::Fail { manifest } => {
                if let Some(write) = self.take_pending_write(*manifest, &mut counts)? {
                    self.queue_repair_for_pending(&write)?;
                }
            }
            PendingCommand::Expire => outcome = self.move_old_pending_writes_to_repair(&mut counts)?,
        }
        self.overlay.put(self.keys.pending_counts(), &counts)?;
        Ok(outcome)
    }

    fn load_pending_counts(&self) -> Result<PendingCounts, MetaError> {
        Ok(self.overlay.load(&self.keys.pending_counts())?.unwrap_or_default())
    }

    fn take_pending_write(
        &mut self,
        id: ManifestId,
        counts: &mut PendingCounts,
    ) -> Result<Option<StoredPendingWrite>, MetaError> {
        for (age, count) in [(0, &mut counts.current), (1, &mut counts.previous)] {
            let key = self.keys.pending_write(counts.generation.wrapping_sub(age), id);
            if let Some(write) = self.overlay.load(&key)? {
                self.overlay.delete(key);
                subtract_saturating(count, 1);
                return Ok(Some(write));
            }
        }
        Ok(None)
    }

    fn move_old_pending_writes_to_repair(&mut self, counts: &mut PendingCounts) -> Result<CommandOutcome, MetaError> {
        let range = self.keys.pending_writes(counts.generation.wrapping_sub(1));
        let expired = self.overlay.scan(&range, if counts.previous > 0 { MAX_WRITES_PER_COMMAND } else { 0 })?;
        let taken = expired.len() as u32;
        let more = expired.len() == MAX_WRITES_PER_COMMAND;
        for (key, value) in expired {
            self.queue_repair_for_pending(&stored::decode(&value, &key)?)?;
            self.overlay.delete(DbKey { cf: range.cf, bytes: key });
        }
        subtract_saturating(&mut counts.previous, taken.into());
        if !more {
            let generation = counts.generation.wrapping_add(1);
            *counts = PendingCounts { generation, current: 0, previous: counts.current };
        }
        Ok(CommandOutcome::Progress { taken, more })
    }

    /// The acknowledgements may be older than a report of damage, so they must not override one.
    fn queue_repair_for_pending(&mut self, write: &StoredPendingWrite) -> Result<(), MetaError> {
        self.queue_repair(&write.hash, &write.known, CopyEvidence::Reported)
    }
}

#[cfg(test)]
#[path = "pending_test.rs"]
mod tests;
