//! Receives versions and changes of metadata that carry a lineage or an imported time. Needs cluster level 5.

use cairn_storage_api::meta::command::{Command, CommandOutcome, DeleteOutcome, LockChange, Rejection, WriteCondition};
use cairn_storage_api::meta::lineage::{LabelRevision, Lineage, ReplicaArrival};
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord, Versioning};
use cairn_storage_api::meta::replication::{ReplicaProvenance, ReplicatedMetadata, ReplicationStatus, split_origin};
use cairn_storage_base::types::{UnixMillis, UserId, VersionId};

use super::super::lineage::ReplicatedField;
use super::super::{ApplyResult, CommandApplier, check_object_key, require_valid};
use super::replicas::delete_marker_command;
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::order::VersionPosition;

/// Returns the command that gives a version this value.
pub(super) fn build_tags_or_hold_command(
    ObjectRef { bucket, key }: ObjectRef<'_>,
    version: VersionId,
    value: &ReplicatedMetadata,
) -> Command {
    let key = key.to_owned();
    match value.clone() {
        ReplicatedMetadata::Tags { expected, value } => {
            Command::SetLabel { bucket, key, version, label: VersionLabel::Tags, expected, value }
        }
        ReplicatedMetadata::LegalHold(is_on) => {
            Command::SetLock { bucket, key, version, change: LockChange::LegalHold(is_on), bypass: false }
        }
    }
}

impl CommandApplier<'_> {
    /// Applies `Command::PutObject` or `Command::CompleteUpload` for an arrival. The upload of a repeat is aborted.
    pub(super) fn store_arrival_unless_present(
        &mut self,
        command: &Command,
        object: ObjectRef<'_>,
        replica: Option<&ReplicaProvenance>,
        arrival: &ReplicaArrival,
    ) -> ApplyResult<CommandOutcome> {
        self.require_committed_level(command.required_level())?;
        if let (_, VersionPosition::Present(record)) = self.validate_and_position_arrival(object, replica, arrival)? {
            if let Some(upload) = command.completed_upload() {
                self.abort_upload(object, *upload)?;
            }
            return Ok(CommandOutcome::AlreadyReplicated(Some(record.version)));
        }
        let mut outcome = self.apply_command(command)?;
        let CommandOutcome::Version(record) = &mut outcome else { return Ok(outcome) };
        Ok(self.mark_replica_or_queue_import(object, record, replica)?.unwrap_or(outcome))
    }

    /// Applies `ReplicationCommand::ReceiveMarker`.
    pub(super) fn store_arriving_delete_marker(
        &mut self,
        object: ObjectRef<'_>,
        owner: UserId,
        condition: &WriteCondition,
        replica: Option<&ReplicaProvenance>,
        arrival: &ReplicaArrival,
    ) -> ApplyResult<CommandOutcome> {
        let (versioning, position) = self.validate_and_position_arrival(object, replica, arrival)?;
        let old = self.load_current_head(object)?;
        // A repeat finds the object hidden by its own marker.
        if !matches!(position, VersionPosition::Present(_)) {
            let is_hidden = old.is_none() && self.key_versions(object).load_newest()?.is_some();
            condition
                .check(old.as_ref().map(|old| &old.etag))
                .map_err(|rejection| if is_hidden { Rejection::PreconditionFailed } else { rejection })?;
        }
        let mut marker = self.new_delete_marker(owner, versioning);
        self.adopt_arrival_lineage(&mut marker, arrival);
        match position {
            _ if versioning == Versioning::Unversioned => {
                return self.apply_command(&delete_marker_command(object, owner));
            }
            VersionPosition::Present(record) => return Ok(CommandOutcome::AlreadyReplicated(Some(record.version))),
            VersionPosition::Beneath(version) => {
                marker.version = version;
                self.overlay.put(self.noncurrent_version_key(object, version), &marker)?;
            }
            VersionPosition::Newest | VersionPosition::NoFreeId => {
                self.add_delete_marker(object, versioning, old.as_ref(), &mut marker)?
            }
        }
        let deletion = DeleteOutcome::Marked { version: marker.version, null: marker.null };
        Ok(self
            .mark_replica_or_queue_import(object, &mut marker, replica)?
            .unwrap_or(CommandOutcome::Deletions(vec![Ok(deletion)])))
    }

    /// `Rejection::Invalid` for a replica whose origin is malformed, or whose bucket's versioning is not enabled.
    fn validate_and_position_arrival(
        &self,
        object: ObjectRef<'_>,
        replica: Option<&ReplicaProvenance>,
        arrival: &ReplicaArrival,
    ) -> ApplyResult<(Versioning, VersionPosition)> {
        check_object_key(object.key)?;
        let versioning = self.require_live_bucket(object.bucket)?;
        require_valid(
            replica.is_none_or(|replica| versioning == Versioning::Enabled && split_origin(&replica.origin).is_some()),
        )?;
        match self.find_arrival_position(object, versioning, arrival)? {
            VersionPosition::NoFreeId => Err(Rejection::LimitExceeded.into()),
            position => Ok((versioning, position)),
        }
    }

    /// Marks a stored arrival as a replica, or queues an imported one. If it went beneath a newer version, returns an
    /// outcome that emits no event, because the key's state has not changed.
    fn mark_replica_or_queue_import(
        &mut self,
        object: ObjectRef<'_>,
        record: &mut VersionRecord,
        replica: Option<&ReplicaProvenance>,
    ) -> Result<Option<CommandOutcome>, MetaError> {
        let is_newest = record.version == self.log_position;
        if let Some(ReplicaProvenance { origin, .. }) = replica {
            record.attributes.set_label(
                VersionLabel::Replication,
                Some(ReplicationStatus::Replica { origin: origin.clone() }.encode()),
            );
            let is_current = is_newest && !record.is_delete_marker();
            self.overlay.put(
                if is_current {
                    self.current_version_key(object)
                } else {
                    self.noncurrent_version_key(object, record.version)
                },
                record,
            )?;
        } else if is_newest {
            self.queue_added_version(object, record.version)?;
        } else {
            self.queue_metadata_change(object, record.version)?;
        }
        Ok((!is_newest).then_some(CommandOutcome::AlreadyReplicated(Some(record.version))))
    }

    /// Applies `ReplicationCommand::Merge`.
    pub(super) fn apply_remote_metadata_if_newer(
        &mut self,
        object: ObjectRef<'_>,
        version: VersionId,
        revision: LabelRevision,
        value: &ReplicatedMetadata,
    ) -> ApplyResult<CommandOutcome> {
        self.require_live_bucket(object.bucket)?;
        let lineage =
            Lineage::from_record(&self.load_non_marker_version(object, version)?.ok_or(Rejection::SourceChanged)?.1);
        let (field, stored_revision) = match value {
            ReplicatedMetadata::Tags { .. } => (ReplicatedField::Tags, lineage.tags),
            ReplicatedMetadata::LegalHold(_) => (ReplicatedField::LegalHold, lineage.legal_hold),
        };
        if !revision.supersedes(stored_revision) {
            return Ok(CommandOutcome::AlreadyReplicated(Some(version)));
        }
        self.change_metadata_and_queue_send(
            &build_tags_or_hold_command(object, version, value),
            object,
            version,
            field,
            Some(revision.time_ms()),
        )
    }

    /// Applies `ReplicationCommand::RestoreLineage`.
    pub(super) fn restore_lineage(
        &mut self,
        object: ObjectRef<'_>,
        version: VersionId,
        modified_ms: UnixMillis,
        lineage: &Lineage,
    ) -> ApplyResult<CommandOutcome> {
        self.set_modified_time(object, version, modified_ms)?;
        if let Some((db_key, mut record)) = self.load_version_or_marker_by_id(object, version)? {
            lineage.set_as_label_on(&mut record);
            self.overlay.put(db_key, &record)?;
        }
        Ok(CommandOutcome::Done)
    }
}
