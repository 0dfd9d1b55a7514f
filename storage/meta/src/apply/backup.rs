//! Holds on garbage collection during a backup, loading a backup into a new cluster, and the chunks that it awaits.

use bytes::Bytes;
use cairn_storage_api::meta::backup::{
    BackupCommand, CompletedBackup, Destination, Hold, MAX_BACKUP_NAME_LEN, MAX_DESTINATIONS, MAX_HOLD_MS, MAX_HOLDS,
    UnfinishedRestore,
};
use cairn_storage_api::meta::command::{Command, NewBody, Outcome, Rejection, RootCommand};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_base::types::{MAX_CHUNKS_PER_BODY, ROOT_GROUP, UnixMillis, VersionId};

use super::objects::Place;
use super::time::SKEW_MS;
use super::{Applied, Applier, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::backup::is_portable;
use crate::schema::{Cf, PREFIX_LEN, referenced_hash};
use crate::stored::Flag;
use crate::stored::backup::{Content, Destinations, End, Frame, Holds, Loading, Record, Verbatim, VersionBase};
use crate::versions;

/// How much each restore adds to the version base. No log reaches this index, so the new version ids also exceed those
/// that the old cluster issued after its backup.
const VERSION_BASE_STEP: u64 = 1 << 48;

/// More records than a group without buckets and users has in `Cf::General`.
const MAX_UNUSED_RECORDS: usize = 32;

impl Applier<'_> {
    /// Applies `Command::Backup`.
    pub(super) fn backup(&mut self, command: &BackupCommand) -> Applied<Outcome> {
        match command {
            BackupCommand::Hold { id, lease_ms, renew } => self.hold_for_backup(*id, *lease_ms, *renew)?,
            BackupCommand::Release { id } => self.release_backup_hold(*id)?,
            BackupCommand::Complete { id, name } => self.complete_backup(*id, name)?,
            BackupCommand::RecordDestination { location, name, lost_chunks } => {
                self.record_destination(*location, name, *lost_chunks)?;
            }
            BackupCommand::SetRestore(restore) => self.set_restore(restore.as_ref())?,
            BackupCommand::TrackAwaitedChunks => self.track_awaited_chunks()?,
            BackupCommand::StopAwaiting { hashes } => {
                require(hashes.len() <= MAX_CHUNKS_PER_BODY)?;
                hashes.iter().for_each(|hash| self.stop_awaiting(hash));
            }
            BackupCommand::ForgetAwaitedChunks => self.forget_awaited_chunks(),
            BackupCommand::BeginLoad => self.begin_load()?,
            BackupCommand::Load { frame } => self.load_frame(frame)?,
            BackupCommand::FinishLoad => self.finish_load()?,
            BackupCommand::SetModified { bucket, key, version, modified_ms } => {
                self.set_modified((*bucket, key), *version, *modified_ms)?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Whether a running backup forbids the collection of manifests. Removes lapsed holds, so that a clock that goes
    /// back cannot revive one after manifests were collected.
    pub(super) fn is_held_for_backup(&mut self) -> Result<bool, MetaError> {
        let holds = self.backup_holds()?;
        let is_held = !holds.is_empty();
        self.put_backup_holds(holds)?;
        Ok(is_held)
    }

    /// Returns the holds that have not lapsed, shortening those that were taken under a clock that was far ahead.
    fn backup_holds(&self) -> Result<Vec<Hold>, MetaError> {
        let Holds(holds) = self.overlay.load(&self.keys.backup_holds())?.unwrap_or_default();
        let latest_ms = self.state.time_ms.saturating_add(MAX_HOLD_MS);
        let active = holds.into_iter().filter(|hold| hold.until_ms > self.state.time_ms);
        Ok(active.map(|hold| Hold { until_ms: hold.until_ms.min(latest_ms), ..hold }).collect())
    }

    fn put_backup_holds(&mut self, holds: Vec<Hold>) -> Result<(), MetaError> {
        let key = self.keys.backup_holds();
        if !holds.is_empty() {
            self.overlay.put(key, &Holds(holds))?;
        } else if self.overlay.contains(&key)? {
            self.overlay.delete(key);
        }
        Ok(())
    }

    fn hold_for_backup(&mut self, id: u64, lease_ms: u64, renew: bool) -> Applied<()> {
        require((1..=MAX_HOLD_MS).contains(&lease_ms))?;
        let mut holds = self.backup_holds()?;
        if renew && holds.iter().all(|hold| hold.id != id) {
            return Err(Rejection::PreconditionFailed.into());
        }
        holds.retain(|hold| hold.id != id);
        if holds.len() >= MAX_HOLDS {
            return Err(Rejection::LimitExceeded.into());
        }
        holds.push(Hold { id, until_ms: self.state.time_ms.saturating_add(lease_ms) });
        Ok(self.put_backup_holds(holds)?)
    }

    fn release_backup_hold(&mut self, id: u64) -> Result<(), MetaError> {
        let mut holds = self.backup_holds()?;
        holds.retain(|hold| hold.id != id);
        self.put_backup_holds(holds)
    }

    fn complete_backup(&mut self, id: u64, name: &str) -> Applied<()> {
        require(self.group == ROOT_GROUP && (1..=MAX_BACKUP_NAME_LEN).contains(&name.len()))?;
        let last: Option<CompletedBackup> = self.overlay.load(&self.keys.last_backup())?;
        if last.is_some_and(|last| last.id == id) {
            return Ok(());
        }
        if self.backup_holds()?.iter().all(|hold| hold.id != id) {
            return Err(Rejection::PreconditionFailed.into());
        }
        let completed = CompletedBackup { id, name: name.to_owned(), time_ms: self.timestamp_ms };
        self.overlay.put(self.keys.last_backup(), &completed)?;
        Ok(self.release_backup_hold(id)?)
    }

    fn record_destination(&mut self, location: [u8; 32], name: &str, lost_chunks: u64) -> Applied<()> {
        require(self.group == ROOT_GROUP && (1..=MAX_BACKUP_NAME_LEN).contains(&name.len()))?;
        let key = self.keys.backup_destinations();
        let Destinations(mut all) = self.overlay.load(&key)?.unwrap_or_default();
        all.retain(|known| known.location != location);
        all.push(Destination { location, name: name.to_owned(), time_ms: self.timestamp_ms, lost_chunks });
        all.drain(..all.len().saturating_sub(MAX_DESTINATIONS));
        Ok(self.overlay.put(key, &Destinations(all))?)
    }

    fn set_restore(&mut self, restore: Option<&UnfinishedRestore>) -> Applied<()> {
        require(self.group == ROOT_GROUP)?;
        let key = self.keys.unfinished_restore();
        let Some(restore) = restore else {
            self.overlay.delete(key);
            return Ok(());
        };
        require((1..=MAX_BACKUP_NAME_LEN).contains(&restore.backup.len()))?;
        Ok(self.overlay.put(key, restore)?)
    }

    fn track_awaited_chunks(&mut self) -> Applied<()> {
        require(self.group != ROOT_GROUP)?;
        self.overlay.put(self.keys.tracks_awaited_chunks(), &Flag)?;
        self.origin.tracks_awaited_chunks = true;
        Ok(())
    }

    fn stop_awaiting(&mut self, hash: &[u8; 32]) {
        if self.origin.tracks_awaited_chunks {
            self.overlay.delete(self.keys.awaited_chunk(hash));
        }
    }

    /// Takes the chunks that a client has written off the list of awaited ones, because an acknowledged object now
    /// relies on their pieces. The body of a copy that shares its source's chunks names no disks, and has written none.
    pub(super) fn stop_awaiting_written(&mut self, body: &NewBody) {
        if let NewBody::Chunks { chunks, disks, .. } = body
            && !disks.is_empty()
        {
            chunks.iter().for_each(|chunk| self.stop_awaiting(&chunk.hash));
        }
    }

    fn forget_awaited_chunks(&mut self) {
        if std::mem::take(&mut self.origin.tracks_awaited_chunks) {
            self.overlay.drop_range(self.keys.awaited_chunks());
            self.overlay.delete(self.keys.tracks_awaited_chunks());
        }
    }

    /// Rejects a command that could read or change a partly loaded state. Garbage collection, for one, would take a
    /// record that is not loaded yet for corruption.
    pub(super) fn check_not_loading(&self, command: &Command) -> Result<(), Rejection> {
        if !self.origin.is_loading {
            return Ok(());
        }
        let is_allowed = match command {
            Command::Backup(command) => {
                matches!(**command, BackupCommand::BeginLoad | BackupCommand::Load { .. } | BackupCommand::FinishLoad)
            }
            Command::Root(command) => matches!(
                command,
                RootCommand::ReplaceMap { .. } | RootCommand::ReplaceMapV1 { .. } | RootCommand::ChangePressure(_)
            ),
            Command::Nothing | Command::ResetClock | Command::SetLevel { .. } | Command::SetGrace { .. } => true,
            _ => false,
        };
        if is_allowed { Ok(()) } else { Err(Rejection::InUse) }
    }

    fn begin_load(&mut self) -> Applied<()> {
        if self.origin.is_loading {
            return Ok(());
        }
        // Every object belongs to a bucket, and a deleted bucket leaves a tombstone.
        let records = self.overlay.scan(&self.keys.all(Cf::General), MAX_UNUSED_RECORDS)?;
        let is_content = |key: &[u8]| is_portable(Cf::General, key.get(PREFIX_LEN..).unwrap_or_default());
        if records.len() == MAX_UNUSED_RECORDS
            || records.iter().any(|(key, _)| is_content(key))
            || self.overlay.contains(&self.keys.loading())?
        {
            return Err(Rejection::InUse.into());
        }
        self.overlay.put(self.keys.loading(), &Loading::default())?;
        self.origin.is_loading = true;
        Ok(())
    }

    /// Returns the progress of the load; `Rejection::InUse` if none was begun.
    fn load_progress(&self) -> Applied<Loading> {
        Ok(self.overlay.load(&self.keys.loading())?.ok_or(Rejection::InUse)?)
    }

    fn load_frame(&mut self, bytes: &Bytes) -> Applied<()> {
        let mut loading = self.load_progress()?;
        if loading.is_finished {
            return Err(Rejection::InUse.into());
        }
        let frame = Frame::decode(bytes).map_err(|_| Rejection::Invalid)?;
        require(frame.group == self.group)?;
        if frame.after.frames < loading.chain.frames {
            // A repeat. Of the earlier frames, only the last can be compared.
            let mut repeated = frame.after;
            repeated.push(bytes);
            let differs = repeated.frames == loading.chain.frames && repeated != loading.chain;
            return if differs { Err(Rejection::PreconditionFailed.into()) } else { Ok(()) };
        }
        if frame.after != loading.chain || loading.end.is_some() {
            return Err(Rejection::PreconditionFailed.into());
        }
        match frame.content {
            Content::Records(records) => self.load_records(records)?,
            Content::End(end) => {
                require(end.state().is_ok() && next_version_base(&end).is_some())?;
                loading.end = Some(end);
            }
        }
        loading.chain.push(bytes);
        Ok(self.overlay.put(self.keys.loading(), &loading)?)
    }

    fn load_records(&mut self, records: Vec<Record>) -> Applied<()> {
        let check = |(tag, suffix, value): Record| {
            let cf = Cf::from_tag(tag).filter(|cf| is_portable(*cf, &suffix) && !value.is_empty())?;
            Some((self.keys.with_suffix(cf, &suffix), Verbatim(value)))
        };
        let records = records.into_iter().map(check).collect::<Option<Vec<_>>>().ok_or(Rejection::Invalid)?;
        self.changes_buckets = true;
        for (key, value) in records {
            if self.origin.tracks_awaited_chunks
                && key.cf == Cf::References
                && let Some(hash) = referenced_hash(&key.bytes)
            {
                self.overlay.put(self.keys.awaited_chunk(&hash), &Flag)?;
            }
            self.overlay.put(key, &value)?;
        }
        Ok(())
    }

    fn finish_load(&mut self) -> Applied<()> {
        let loading = self.load_progress()?;
        if loading.is_finished {
            return Ok(());
        }
        let end = loading.end.ok_or(Rejection::PreconditionFailed)?;
        let (loaded, version_base) = (end.state()?, next_version_base(&end).ok_or(Rejection::Invalid)?);
        self.state.next_bucket = loaded.next_bucket;
        self.state.statistics = loaded.statistics;
        // New records must not be dated before loaded ones. If this cluster's clocks are further behind than skew
        // explains, the next entry sets the time back.
        self.state.time_ms = self.state.time_ms.max(loaded.time_ms);
        self.state.high_ms = self.state.high_ms.max(loaded.time_ms);
        self.state.steady_ms = self.state.steady_ms.max(loaded.steady_ms);
        if self.group == ROOT_GROUP {
            // The root group has no versions, and its user epoch uses the high bits of the index otherwise.
            self.users_changed()?;
        } else {
            self.overlay.put(self.keys.version_base(), &VersionBase(version_base))?;
            self.origin.version_base = version_base;
        }
        self.origin.is_loading = false;
        self.add_ledgers()?;
        Ok(self.overlay.put(self.keys.loading(), &Loading { chain: loading.chain, end: None, is_finished: true })?)
    }

    pub(super) fn set_modified(
        &mut self,
        place: Place<'_>,
        version: VersionId,
        modified_ms: UnixMillis,
    ) -> Applied<()> {
        require(self.group != ROOT_GROUP && modified_ms <= self.timestamp_ms.saturating_add(SKEW_MS))?;
        self.check_bucket(place.0)?;
        let slot = versions::slot(&self.overlay, &self.keys, place, VersionSelector::Id(version))?;
        let slot = slot.ok_or(Rejection::NoSuchKey)?;
        let record: VersionRecord = self.overlay.load(&slot)?.ok_or(Rejection::NoSuchKey)?;
        Ok(self.overlay.put(slot, &VersionRecord { modified_ms, ..record })?)
    }
}

/// Returns the version base of the group that loads an export, if that leaves room for its whole log.
fn next_version_base(end: &End) -> Option<u64> {
    end.version_base.checked_add(VERSION_BASE_STEP).filter(|base| base.checked_add(VERSION_BASE_STEP).is_some())
}
