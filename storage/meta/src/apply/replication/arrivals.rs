//! Receives versions and changes of metadata that carry a lineage or an imported time. Needs cluster level 5.

use cairn_storage_api::meta::command::{Command, Deletion, LockChange, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::lineage::{Arrival, Lineage, Revision};
use cairn_storage_api::meta::record::{Label, VersionRecord, Versioning};
use cairn_storage_api::meta::replication::{Metadata, ReplicaOf, Status, split_origin};
use cairn_storage_base::types::{UnixMillis, UserId, VersionId};

use super::super::lineage::Field;
use super::super::objects::Place;
use super::super::{Applied, Applier, check_key, require};
use super::replicas::delete;
use crate::error::MetaError;
use crate::order::Position;

/// Returns the command that gives a version this value.
pub(super) fn set_metadata((bucket, key): Place<'_>, version: VersionId, value: &Metadata) -> Command {
    let key = key.to_owned();
    match value.clone() {
        Metadata::Tags { expected, value } => {
            Command::SetLabel { bucket, key, version, label: Label::Tags, expected, value }
        }
        Metadata::LegalHold(is_on) => {
            Command::SetLock { bucket, key, version, change: LockChange::LegalHold(is_on), bypass: false }
        }
    }
}

impl Applier<'_> {
    /// Applies `Command::PutObject` or `Command::CompleteUpload` for an arrival. The upload of a repeat is aborted.
    pub(super) fn receive_object(
        &mut self,
        command: &Command,
        place: Place<'_>,
        (replica, arrival): (Option<&ReplicaOf>, &Arrival),
    ) -> Applied<Outcome> {
        self.check_level(command.level())?;
        if let (_, Position::Present(record)) = self.admit_arrival(place, replica, arrival)? {
            if let Command::CompleteUpload { upload, .. } = command {
                self.abort_upload(place, *upload)?;
            }
            return Ok(Outcome::AlreadyReplicated(Some(record.version)));
        }
        let mut outcome = self.command(command)?;
        let Outcome::Version(record) = &mut outcome else { return Ok(outcome) };
        Ok(self.finish_arrival(place, record, replica)?.unwrap_or(outcome))
    }

    /// Applies `ReplicationCommand::ReceiveMarker`.
    pub(super) fn receive_dated_marker(
        &mut self,
        place: Place<'_>,
        owner: UserId,
        condition: &WriteCondition,
        (replica, arrival): (Option<&ReplicaOf>, &Arrival),
    ) -> Applied<Outcome> {
        let (versioning, position) = self.admit_arrival(place, replica, arrival)?;
        let old = self.current(place)?;
        // A repeat finds the object hidden by its own marker.
        if !matches!(position, Position::Present(_)) {
            let is_hidden = old.is_none() && self.versions_of(place).newest()?.is_some();
            condition
                .judge(old.as_ref().map(|old| &old.etag))
                .map_err(|rejection| if is_hidden { Rejection::PreconditionFailed } else { rejection })?;
        }
        let mut marker = self.new_marker(owner, versioning);
        self.adopt(&mut marker, arrival);
        match position {
            _ if versioning == Versioning::Unversioned => return self.command(&delete(place, owner)),
            Position::Present(record) => return Ok(Outcome::AlreadyReplicated(Some(record.version))),
            Position::Beneath(version) => {
                marker.version = version;
                self.overlay.put(self.version_key(place, version), &marker)?;
            }
            Position::Newest | Position::Crowded => self.add_marker(place, versioning, old.as_ref(), &mut marker)?,
        }
        let marked = Deletion::Marked { version: marker.version, null: marker.null };
        Ok(self.finish_arrival(place, &mut marker, replica)?.unwrap_or(Outcome::Deletions(vec![Ok(marked)])))
    }

    /// `Rejection::Invalid` for a replica whose origin is malformed, or whose bucket's versioning is not enabled.
    fn admit_arrival(
        &self,
        place: Place<'_>,
        replica: Option<&ReplicaOf>,
        arrival: &Arrival,
    ) -> Applied<(Versioning, Position)> {
        check_key(place.1)?;
        let versioning = self.check_bucket(place.0)?;
        require(
            replica.is_none_or(|replica| versioning == Versioning::Enabled && split_origin(&replica.origin).is_some()),
        )?;
        match self.position_of(place, versioning, arrival)? {
            Position::Crowded => Err(Rejection::LimitExceeded.into()),
            position => Ok((versioning, position)),
        }
    }

    /// Marks a stored arrival as a replica, or queues an imported one. If it went beneath a newer version, returns an
    /// outcome that emits no event, because the key's state has not changed.
    fn finish_arrival(
        &mut self,
        place: Place<'_>,
        record: &mut VersionRecord,
        replica: Option<&ReplicaOf>,
    ) -> Result<Option<Outcome>, MetaError> {
        let is_newest = record.version == self.place;
        if let Some(ReplicaOf { origin, .. }) = replica {
            record.attributes.set_label(Label::Replication, Some(Status::Replica { origin: origin.clone() }.encode()));
            let is_current = is_newest && !record.is_delete_marker();
            self.overlay
                .put(if is_current { self.key_of(place) } else { self.version_key(place, record.version) }, record)?;
        } else if is_newest {
            self.queue_added(place, record.version)?;
        } else {
            self.queue_metadata(place, record.version)?;
        }
        Ok((!is_newest).then_some(Outcome::AlreadyReplicated(Some(record.version))))
    }

    /// Applies `ReplicationCommand::Merge`.
    pub(super) fn merge_metadata(
        &mut self,
        place: Place<'_>,
        version: VersionId,
        revision: Revision,
        value: &Metadata,
    ) -> Applied<Outcome> {
        self.check_bucket(place.0)?;
        let lineage = Lineage::of(&self.load_version(place, version)?.ok_or(Rejection::SourceChanged)?.1);
        let (field, own) = match value {
            Metadata::Tags { .. } => (Field::Tags, lineage.tags),
            Metadata::LegalHold(_) => (Field::LegalHold, lineage.legal_hold),
        };
        if !revision.replaces(own) {
            return Ok(Outcome::AlreadyReplicated(Some(version)));
        }
        self.change_metadata(&set_metadata(place, version, value), (place, version), field, Some(revision.time_ms()))
    }

    /// Applies `ReplicationCommand::RestoreLineage`.
    pub(super) fn restore_lineage(
        &mut self,
        place: Place<'_>,
        version: VersionId,
        modified_ms: UnixMillis,
        lineage: &Lineage,
    ) -> Applied<Outcome> {
        self.set_modified(place, version, modified_ms)?;
        if let Some((slot, mut record)) = self.load_by_id(place, version)? {
            lineage.store(&mut record);
            self.overlay.put(slot, &record)?;
        }
        Ok(Outcome::Done)
    }
}
