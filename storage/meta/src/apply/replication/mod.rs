//! Bucket replication: a queue for each destination, and the receipt of replicas.
//!
//! An entry is written atomically with the change that it describes. Only a report, the removal of its destination or
//! the deletion of its bucket removes it. A write to a bucket without rules costs one cached lookup.

mod arrivals;
mod audit;
mod changes;
mod queue;
mod removals;
mod replicas;
mod resync;
mod rules;
mod scan;
mod serve;

use cairn_storage_api::meta::command::{Command, CommandEnvelope, CommandOutcome, LockChange, Rejection};
use cairn_storage_api::meta::record::{
    BucketSetting, EventAuthor, EventOrigin, ObjectAttributes, VersionLabel, VersionRecord, VersionSelector,
};
use cairn_storage_api::meta::replication::ReplicationCommand;
use cairn_storage_base::types::{BucketId, VersionId};

use super::lineage::ReplicatedField;
use super::{ApplyResult, CommandApplier};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::DbKey;
use crate::stored::replication::BucketReplication;
use crate::versions;

impl CommandApplier<'_> {
    /// Applies an envelope's command, and queues what it changed for replication.
    pub(super) fn apply_and_queue_replication(&mut self, envelope: &CommandEnvelope) -> ApplyResult<CommandOutcome> {
        let command = &envelope.command;
        let author = envelope.author.as_deref();
        match command {
            // Only this module sets the status, and only `SetBucketSetting` creates the queues.
            Command::SetLabel { label: VersionLabel::Replication | VersionLabel::Lineage, .. } => {
                Err(Rejection::Invalid.into())
            }
            Command::CreateBucketWith { settings, .. }
                if settings.iter().any(|(setting, _)| *setting == BucketSetting::Replication) =>
            {
                Err(Rejection::Invalid.into())
            }
            Command::PutObject { bucket, key, attributes, .. } => {
                self.write_version_and_queue_or_mark(command, ObjectRef::new(*bucket, key), attributes)
            }
            Command::CompleteUpload { bucket, key, upload, .. } => {
                let attributes = self.load_upload_attributes(ObjectRef::new(*bucket, key), *upload)?;
                self.write_version_and_queue_or_mark(command, ObjectRef::new(*bucket, key), &attributes)
            }
            Command::CompleteImport(import) if import.replacement.is_none() => {
                let object = ObjectRef::new(import.bucket, &import.key);
                let attributes = self.load_upload_attributes(object, import.upload)?;
                self.write_version_and_queue_or_mark(command, object, &attributes)
            }
            Command::PutObjectV1 { bucket, key, .. }
            | Command::CopyObjectV1 { bucket, key, .. }
            | Command::CopyObject { bucket, key, .. } => self.write_version_and_queue_or_mark(
                command,
                ObjectRef::new(*bucket, key),
                &ObjectAttributes::default(),
            ),
            Command::PutAnnotated(put) => self.write_version_and_queue_or_mark(
                command,
                ObjectRef::new(put.bucket, &put.key),
                &ObjectAttributes::default(),
            ),
            Command::CopyChunks(copy) => self.write_version_and_queue_or_mark(
                command,
                ObjectRef::new(copy.put.bucket, &copy.put.key),
                &ObjectAttributes::default(),
            ),
            Command::SetLabel { bucket, key, version, label: VersionLabel::Tags, .. } => self
                .change_metadata_and_queue_send(
                    command,
                    ObjectRef::new(*bucket, key),
                    *version,
                    ReplicatedField::Tags,
                    None,
                ),
            Command::SetLock { bucket, key, version, change, .. } => {
                let field = if matches!(change, LockChange::LegalHold(_)) {
                    ReplicatedField::LegalHold
                } else {
                    ReplicatedField::Retention
                };
                self.change_metadata_and_queue_send(command, ObjectRef::new(*bucket, key), *version, field, None)
            }
            Command::DeleteVersions { bucket, .. }
                if author.is_some_and(|author| author.way == EventOrigin::Lifecycle) =>
            {
                self.expire_unless_queued(*bucket, command)
            }
            Command::ExpireVersions { bucket, .. } => self.expire_unless_queued(*bucket, command),
            Command::DeleteVersions { bucket, targets, .. } => {
                self.apply_delete_and_queue_replication(command, *bucket, targets)
            }
            _ => {
                let outcome = self.apply_command(command)?;
                self.queue_key_changes(command, &outcome)?;
                if let Some(author) = author {
                    self.emit_replica_events(command, &outcome, author)?;
                }
                Ok(outcome)
            }
        }
    }

    pub(super) fn apply_replication_command(&mut self, command: &ReplicationCommand) -> ApplyResult<CommandOutcome> {
        match command {
            ReplicationCommand::Serve { bucket, server, reports } => {
                self.lease_queue_and_record_reports(*bucket, *server, reports)
            }
            ReplicationCommand::Scan { bucket, limit } => self.drain_retired_or_queue_existing(*bucket, *limit),
            ReplicationCommand::Mark { bucket, key, owner, replica } => {
                self.add_replica_marker_unless_repeated(ObjectRef::new(*bucket, key), *owner, replica)
            }
            ReplicationCommand::ReceiveMarker { bucket, key, owner, condition, replica, arrival } => self
                .store_arriving_delete_marker(
                    ObjectRef::new(*bucket, key),
                    *owner,
                    condition,
                    replica.as_ref(),
                    arrival,
                ),
            ReplicationCommand::Merge { bucket, key, version, revision, value } => {
                self.apply_remote_metadata_if_newer(ObjectRef::new(*bucket, key), *version, *revision, value)
            }
            ReplicationCommand::RestoreLineage { bucket, key, version, modified_ms, lineage } => {
                self.restore_lineage(ObjectRef::new(*bucket, key), *version, *modified_ms, lineage)
            }
            ReplicationCommand::Resend { bucket, destination, versions } => {
                self.queue_versions_for_resend(*bucket, destination, versions)
            }
            ReplicationCommand::Supersede { bucket, destination, owner, conflicts } => {
                self.restamp_and_requeue_conflicts(*bucket, destination, *owner, conflicts)
            }
            ReplicationCommand::Verified { bucket, destination, site, differences, skips } => {
                self.record_verification(*bucket, destination, *site, *differences, *skips)
            }
            ReplicationCommand::Observe { bucket, destination, site } => {
                self.record_destination_site(*bucket, destination, *site)
            }
        }
    }

    /// Emits the event of a delete marker or of tags that came from another site, as if a client had made the change.
    fn emit_replica_events(
        &mut self,
        command: &Command,
        outcome: &CommandOutcome,
        author: &EventAuthor,
    ) -> Result<(), MetaError> {
        let Command::Replication(command) = command else { return Ok(()) };
        let equivalent = match &**command {
            ReplicationCommand::Mark { bucket, key, owner, .. }
            | ReplicationCommand::ReceiveMarker { bucket, key, owner, .. } => {
                replicas::delete_marker_command(ObjectRef::new(*bucket, key), *owner)
            }
            ReplicationCommand::Merge { bucket, key, version, value, .. } if *outcome == CommandOutcome::Done => {
                arrivals::build_tags_or_hold_command(ObjectRef::new(*bucket, key), *version, value)
            }
            _ => return Ok(()),
        };
        self.emit_events(&equivalent, outcome, author)
    }

    /// Removes the replication records of a deleted bucket. That is one range deletion, and counts as one of `remaining`.
    pub(super) fn purge_replication(&mut self, bucket: BucketId, remaining: &mut u32) -> Result<(), MetaError> {
        if *remaining > 0 && self.load_replication_state(bucket)?.is_some() {
            self.overlay.delete_range(self.keys.replication_records(bucket));
            self.overlay.delete(self.keys.replication_state(bucket));
            *remaining -= 1;
        }
        Ok(())
    }

    fn load_replication_state(&self, bucket: BucketId) -> Result<Option<BucketReplication>, MetaError> {
        self.overlay.load(&self.keys.replication_state(bucket))
    }

    /// Writes a bucket's replication state, or removes it if it has no queues.
    fn put_or_delete_replication_state(
        &mut self,
        bucket: BucketId,
        replication: &BucketReplication,
    ) -> Result<(), MetaError> {
        if replication.queues.is_empty() && replication.retired.is_empty() {
            self.overlay.delete(self.keys.replication_state(bucket));
            return Ok(());
        }
        self.overlay.put(self.keys.replication_state(bucket), replication)
    }

    /// Returns the database key and record of a version or a delete marker, unless it is gone.
    fn load_version_or_marker(
        &self,
        object: ObjectRef<'_>,
        selector: VersionSelector,
    ) -> Result<Option<(DbKey, VersionRecord)>, MetaError> {
        let Some(db_key) = versions::candidate_version_db_key(&self.overlay, &self.keys, object, selector)? else {
            return Ok(None);
        };
        Ok(self.overlay.load(&db_key)?.map(|record| (db_key, record)))
    }

    fn load_version_or_marker_by_id(
        &self,
        object: ObjectRef<'_>,
        version: VersionId,
    ) -> Result<Option<(DbKey, VersionRecord)>, MetaError> {
        self.load_version_or_marker(object, VersionSelector::Id(version))
    }
}

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod queue_test;
#[cfg(test)]
mod sites;
#[cfg(test)]
mod testing;
