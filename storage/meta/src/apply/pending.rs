//! The commands of pending writes. [`cairn_storage_api::meta::pending`] has the protocol.

use cairn_storage_api::meta::command::Outcome;
use cairn_storage_api::meta::pending::{MAX_WRITES, PendingCommand};
use cairn_storage_base::types::ManifestId;

use super::repair::Evidence;
use super::{Applied, Applier, decrease, increase, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::Key;
use crate::stored;
use crate::stored::pending::{PendingCounts, PendingWrite};

impl Applier<'_> {
    pub(super) fn add_pending_write(&mut self, manifest: ManifestId, write: &PendingWrite) -> Result<(), MetaError> {
        let mut counts = self.pending_counts()?;
        increase(&mut counts.current, 1);
        self.overlay.put(self.keys.pending_write(counts.generation, manifest), write)?;
        self.overlay.put(self.keys.pending_counts(), &counts)
    }

    /// Applies `Command::Pending`.
    pub(super) fn resolve_pending(&mut self, command: &PendingCommand) -> Applied<Outcome> {
        let (mut counts, mut outcome) = (self.pending_counts()?, Outcome::Done);
        match command {
            PendingCommand::Confirm { manifests } => {
                require(manifests.len() <= MAX_WRITES)?;
                for manifest in manifests {
                    self.take_pending(*manifest, &mut counts)?;
                }
            }
            PendingCommand::Fail { manifest } => {
                if let Some(write) = self.take_pending(*manifest, &mut counts)? {
                    self.queue_pending(&write)?;
                }
            }
            PendingCommand::Expire => outcome = self.expire_pending(&mut counts)?,
        }
        self.overlay.put(self.keys.pending_counts(), &counts)?;
        Ok(outcome)
    }

    fn pending_counts(&self) -> Result<PendingCounts, MetaError> {
        Ok(self.overlay.load(&self.keys.pending_counts())?.unwrap_or_default())
    }

    fn take_pending(&mut self, id: ManifestId, counts: &mut PendingCounts) -> Result<Option<PendingWrite>, MetaError> {
        for (age, count) in [(0, &mut counts.current), (1, &mut counts.previous)] {
            let key = self.keys.pending_write(counts.generation.wrapping_sub(age), id);
            if let Some(write) = self.overlay.load(&key)? {
                self.overlay.delete(key);
                decrease(count, 1);
                return Ok(Some(write));
            }
        }
        Ok(None)
    }

    fn expire_pending(&mut self, counts: &mut PendingCounts) -> Result<Outcome, MetaError> {
        let range = self.keys.pending_writes(counts.generation.wrapping_sub(1));
        let expired = self.overlay.scan(&range, if counts.previous > 0 { MAX_WRITES } else { 0 })?;
        let (taken, more) = (expired.len() as u32, expired.len() == MAX_WRITES);
        for (key, value) in expired {
            self.queue_pending(&stored::decode(&value, &key)?)?;
            self.overlay.delete(Key { cf: range.cf, bytes: key });
        }
        decrease(&mut counts.previous, taken.into());
        if !more {
            let generation = counts.generation.wrapping_add(1);
            *counts = PendingCounts { generation, current: 0, previous: counts.current };
        }
        Ok(Outcome::Progress { taken, more })
    }

    /// The acknowledgements may be older than a report of damage, so they must not override one.
    fn queue_pending(&mut self, write: &PendingWrite) -> Result<(), MetaError> {
        self.queue_repair(&write.hash, &write.known, Evidence::Reported)
    }
}

#[cfg(test)]
#[path = "pending_test.rs"]
mod tests;
