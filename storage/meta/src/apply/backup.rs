//! Holds on garbage collection during a backup, loading a backup into a new cluster, and the chunks that it awaits.

use bytes::Bytes;
use cairn_storage_api::meta::backup::{
    BackupCommand, BackupDestinationRecord, BackupHold, CompletedBackup, MAX_BACKUP_DESTINATIONS, MAX_BACKUP_HOLDS,
    MAX_BACKUP_NAME_LEN, MAX_HOLD_MS, UnfinishedRestore,
};
use cairn_storage_api::meta::command::{Command, CommandOutcome, NewBody, Rejection, RootCommand};
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_base::types::{MAX_CHUNKS_PER_BODY, ROOT_GROUP, UnixMillis, VersionId};

use super::time::MAX_CLOCK_SKEW_MS;
use super::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::backup::belongs_in_backup;
use crate::schema::{KEY_PREFIX_LEN, MetaCf, parse_referenced_hash};
use crate::stored::PresenceFlag;
use crate::stored::backup::{
    BackupFrame, BackupHolds, BackupRecord, ExportEnd, FrameContent, LoadProgress, StoredDestinations, VerbatimValue,
    VersionBase,
};
use crate::versions;

/// How much each restore adds to the version base. No log reaches this index, so the new version ids also exceed those
/// that the old cluster issued after its backup.
const VERSION_BASE_STEP: u64 = 1 << 48;

/// More records than a group without buckets and users has in `MetaCf::General`.
const MAX_UNUSED_RECORDS: usize = 32;

impl CommandApplier<'_> {
    /// Applies `Command::Backup`.
    pub(super) fn apply_backup_command(&mut self, command: &BackupCommand) -> ApplyResult<CommandOutcome> {
        match command {
            BackupCommand::Hold { id, lease_ms, renew } => self.hold_for_backup(*id, *lease_ms, *renew)?,
            BackupCommand::Release { id } => self.release_backup_hold(*id)?,
            BackupCommand::Complete { id, name } => self.record_backup_and_release_hold(*id, name)?,
            BackupCommand::RecordDestination { location, name, lost_chunks } => {
                self.record_backup_destination(*location, name, *lost_chunks)?;
            }
            BackupCommand::SetRestore(restore) => self.set_or_clear_unfinished_restore(restore.as_ref())?,
            BackupCommand::TrackAwaitedChunks => self.enable_awaited_chunk_tracking()?,
            BackupCommand::StopAwaiting { hashes } => {
                require_valid(hashes.len() <= MAX_CHUNKS_PER_BODY)?;
                hashes.iter().for_each(|hash| self.stop_awaiting_chunk(hash));
            }
            BackupCommand::ForgetAwaitedChunks => self.forget_awaited_chunks(),
            BackupCommand::BeginLoad => self.begin_restore_if_group_empty()?,
            BackupCommand::Load { frame } => self.restore_backup_frame(frame)?,
            BackupCommand::FinishLoad => self.finish_restoring_group()?,
            BackupCommand::SetModified { bucket, key, version, modified_ms } => {
                self.set_modified_time(ObjectRef::new(*bucket, key), *version, *modified_ms)?;
            }
        }
        Ok(CommandOutcome::Done)
    }

    /// Whether a running backup forbids the collection of manifests. Removes lapsed holds, so that a clock that goes
    /// back cannot revive one after manifests were collected.
    pub(super) fn prune_holds_and_check_any_active(&mut self) -> Result<bool, MetaError> {
        let holds = self.active_backup_holds()?;
        let is_held = !holds.is_empty();
        self.put_backup_holds(holds)?;
        Ok(is_held)
    }

    /// Returns the holds that have not lapsed, shortening those that were taken under a clock that was far ahead.
    fn active_backup_holds(&self) -> Result<Vec<BackupHold>, MetaError> {
        let BackupHolds(holds) = self.overlay.load(&self.keys.backup_holds())?.unwrap_or_default();
        let latest_ms = self.state.time_ms.saturating_add(MAX_HOLD_MS);
        let active = holds.into_iter().filter(|hold| hold.until_ms > self.state.time_ms);
        Ok(active.map(|hold| BackupHold { until_ms: hold.until_ms.min(latest_ms), ..hold }).collect())
    }

    fn put_backup_holds(&mut self, holds: Vec<BackupHold>) -> Result<(), MetaError> {
        let key = self.keys.backup_holds();
        if !holds.is_empty() {
            self.overlay.put(key, &BackupHolds(holds))?;
        } else if self.overlay.contains(&key)? {
            self.overlay.delete(key);
        }
        Ok(())
    }

    fn hold_for_backup(&mut self, id: u64, lease_ms: u64, renew: bool) -> ApplyResult<()> {
        require_valid((1..=MAX_HOLD_MS).contains(&lease_ms))?;
        let mut holds = self.active_backup_holds()?;
        if renew && holds.iter().all(|hold| hold.id != id) {
            return Err(Rejection::PreconditionFailed.into());
        }
        holds.retain(|hold| hold.id != id);
        if holds.len() >= MAX_BACKUP_HOLDS {
            return Err(Rejection::LimitExceeded.into());
        }
        holds.push(BackupHold { id, until_ms: self.state.time_ms.saturating_add(lease_ms) });
        Ok(self.put_backup_holds(holds)?)
    }

    fn release_backup_hold(&mut self, id: u64) -> Result<(), MetaError> {
        let mut holds = self.active_backup_holds()?;
        holds.retain(|hold| hold.id != id);
        self.put_backup_holds(holds)
    }

    fn record_backup_and_release_hold(&mut self, id: u64, name: &str) -> ApplyResult<()> {
        require_valid(self.group == ROOT_GROUP && (1..=MAX_BACKUP_NAME_LEN).contains(&name.len()))?;
        let last: Option<CompletedBackup> = self.overlay.load(&self.keys.last_backup())?;
        if last.is_some_and(|last| last.id == id) {
            return Ok(());
        }
        if self.active_backup_holds()?.iter().all(|hold| hold.id != id) {
            return Err(Rejection::PreconditionFailed.into());
        }
        let completed = CompletedBackup { id, name: name.to_owned(), time_ms: self.timestamp_ms };
        self.overlay.put(self.keys.last_backup(), &completed)?;
        Ok(self.release_backup_hold(id)?)
    }

    fn record_backup_destination(&mut self, location: [u8; 32], name: &str, lost_chunks: u64) -> ApplyResult<()> {
        require_valid(self.group == ROOT_GROUP && (1..=MAX_BACKUP_NAME_LEN).contains(&name.len()))?;
        let key = self.keys.backup_destinations();
        let StoredDestinations(mut destinations) = self.overlay.load(&key)?.unwrap_or_default();
        destinations.retain(|known| known.location != location);
        destinations.push(BackupDestinationRecord {
            location,
            name: name.to_owned(),
            time_ms: self.timestamp_ms,
            lost_chunks,
        });
        destinations.drain(..destinations.len().saturating_sub(MAX_BACKUP_DESTINATIONS));
        Ok(self.overlay.put(key, &StoredDestinations(destinations))?)
    }

    fn set_or_clear_unfinished_restore(&mut self, restore: Option<&UnfinishedRestore>) -> ApplyResult<()> {
        require_valid(self.group == ROOT_GROUP)?;
        let key = self.keys.unfinished_restore();
        let Some(restore) = restore else {
            self.overlay.delete(key);
            return Ok(());
        };
        require_valid((1..=MAX_BACKUP_NAME_LEN).contains(&restore.backup.len()))?;
        Ok(self.overlay.put(key, restore)?)
    }

    fn enable_awaited_chunk_tracking(&mut self) -> ApplyResult<()> {
        require_valid(self.group != ROOT_GROUP)?;
        self.overlay.put(self.keys.awaited_tracking_flag_key(), &PresenceFlag)?;
        self.restore_state.tracks_awaited_chunks = true;
        Ok(())
    }

    fn stop_awaiting_chunk(&mut self, hash: &[u8; 32]) {
        if self.restore_state.tracks_awaited_chunks {
            self.overlay.delete(self.keys.awaited_chunk(hash));
        }
    }

    /// Takes the chunks that a client has written off the list of awaited ones, because an acknowledged object now
    /// relies on their pieces. The body of a copy that shares its source's chunks names no disks, and has written none.
    pub(super) fn stop_awaiting_written_chunks(&mut self, body: &NewBody) {
        if let NewBody::Chunks { chunks, disks, .. } = body
            && !disks.is_empty()
        {
            chunks.iter().for_each(|chunk| self.stop_awaiting_chunk(&chunk.hash));
        }
    }

    fn forget_awaited_chunks(&mut self) {
        if std::mem::take(&mut self.restore_state.tracks_awaited_chunks) {
            self.overlay.delete_range(self.keys.awaited_chunks());
            self.overlay.delete(self.keys.awaited_tracking_flag_key());
        }
    }

    /// Rejects a command that could read or change a partly loaded state. Garbage collection, for one, would take a
    /// record that is not loaded yet for corruption.
    pub(super) fn reject_if_blocked_by_restore(&self, command: &Command) -> Result<(), Rejection> {
        if !self.restore_state.is_loading {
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

    fn begin_restore_if_group_empty(&mut self) -> ApplyResult<()> {
        if self.restore_state.is_loading {
            return Ok(());
        }
        // Every object belongs to a bucket, and a deleted bucket leaves a tombstone.
        let records = self.overlay.scan(&self.keys.whole_family_range(MetaCf::General), MAX_UNUSED_RECORDS)?;
        let is_content = |key: &[u8]| belongs_in_backup(MetaCf::General, key.get(KEY_PREFIX_LEN..).unwrap_or_default());
        if records.len() == MAX_UNUSED_RECORDS
            || records.iter().any(|(key, _)| is_content(key))
            || self.overlay.contains(&self.keys.load_progress_key())?
        {
            return Err(Rejection::InUse.into());
        }
        self.overlay.put(self.keys.load_progress_key(), &LoadProgress::default())?;
        self.restore_state.is_loading = true;
        Ok(())
    }

    /// Returns the progress of the load; `Rejection::InUse` if none was begun.
    fn current_load_progress(&self) -> ApplyResult<LoadProgress> {
        Ok(self.overlay.load(&self.keys.load_progress_key())?.ok_or(Rejection::InUse)?)
    }

    fn restore_backup_frame(&mut self, bytes: &Bytes) -> ApplyResult<()> {
        let mut progress = self.current_load_progress()?;
        if progress.is_finished {
            return Err(Rejection::InUse.into());
        }
        let frame = BackupFrame::decode(bytes).map_err(|_| Rejection::Invalid)?;
        require_valid(frame.group == self.group)?;
        if frame.after.frames < progress.chain.frames {
            // A repeat. Of the earlier frames, only the last can be compared.
            let mut repeated = frame.after;
            repeated.advance_past_frame(bytes);
            let differs = repeated.frames == progress.chain.frames && repeated != progress.chain;
            return if differs { Err(Rejection::PreconditionFailed.into()) } else { Ok(()) };
        }
        if frame.after != progress.chain || progress.end.is_some() {
            return Err(Rejection::PreconditionFailed.into());
        }
        match frame.content {
            FrameContent::Records(records) => self.write_backup_records(records)?,
            FrameContent::End(end) => {
                require_valid(end.decode_state().is_ok() && next_version_base(&end).is_some())?;
                progress.end = Some(end);
            }
        }
        progress.chain.advance_past_frame(bytes);
        Ok(self.overlay.put(self.keys.load_progress_key(), &progress)?)
    }

    fn write_backup_records(&mut self, records: Vec<BackupRecord>) -> ApplyResult<()> {
        let check = |(tag, suffix, value): BackupRecord| {
            let cf = MetaCf::from_tag(tag).filter(|cf| belongs_in_backup(*cf, &suffix) && !value.is_empty())?;
            Some((self.keys.with_suffix(cf, &suffix), VerbatimValue(value)))
        };
        let records = records.into_iter().map(check).collect::<Option<Vec<_>>>().ok_or(Rejection::Invalid)?;
        self.has_bucket_changes = true;
        for (key, value) in records {
            if self.restore_state.tracks_awaited_chunks
                && key.cf == MetaCf::References
                && let Some(hash) = parse_referenced_hash(&key.bytes)
            {
                self.overlay.put(self.keys.awaited_chunk(&hash), &PresenceFlag)?;
            }
            self.overlay.put(key, &value)?;
        }
        Ok(())
    }

    fn finish_restoring_group(&mut self) -> ApplyResult<()> {
        let progress = self.current_load_progress()?;
        if progress.is_finished {
            return Ok(());
        }
        let end = progress.end.ok_or(Rejection::PreconditionFailed)?;
        let loaded_state = end.decode_state()?;
        let version_base = next_version_base(&end).ok_or(Rejection::Invalid)?;
        self.state.next_bucket = loaded_state.next_bucket;
        self.state.statistics = loaded_state.statistics;
        // New records must not be dated before loaded ones. If this cluster's clocks are further behind than skew
        // explains, the next entry sets the time back.
        self.state.time_ms = self.state.time_ms.max(loaded_state.time_ms);
        self.state.max_time_ms = self.state.max_time_ms.max(loaded_state.time_ms);
        self.state.steady_ms = self.state.steady_ms.max(loaded_state.steady_ms);
        if self.group == ROOT_GROUP {
            // The root group has no versions, and its user epoch uses the high bits of the index otherwise.
            self.advance_user_epoch()?;
        } else {
            self.overlay.put(self.keys.version_base(), &VersionBase(version_base))?;
            self.restore_state.version_base = version_base;
        }
        self.restore_state.is_loading = false;
        self.recount_buckets_without_ledger()?;
        Ok(self.overlay.put(
            self.keys.load_progress_key(),
            &LoadProgress { chain: progress.chain, end: None, is_finished: true },
        )?)
    }

    pub(super) fn set_modified_time(
        &mut self,
        object: ObjectRef<'_>,
        version: VersionId,
        modified_ms: UnixMillis,
    ) -> ApplyResult<()> {
        require_valid(self.group != ROOT_GROUP && modified_ms <= self.timestamp_ms.saturating_add(MAX_CLOCK_SKEW_MS))?;
        self.require_live_bucket(object.bucket)?;
        let db_key =
            versions::candidate_version_db_key(&self.overlay, &self.keys, object, VersionSelector::Id(version))?;
        let db_key = db_key.ok_or(Rejection::NoSuchKey)?;
        let record: VersionRecord = self.overlay.load(&db_key)?.ok_or(Rejection::NoSuchKey)?;
        Ok(self.overlay.put(db_key, &VersionRecord { modified_ms, ..record })?)
    }
}

/// Returns the version base of the group that loads an export, if that leaves enough version ids for its whole log.
fn next_version_base(end: &ExportEnd) -> Option<u64> {
    end.version_base.checked_add(VERSION_BASE_STEP).filter(|base| base.checked_add(VERSION_BASE_STEP).is_some())
}
