//! Receives replicas without a lineage, which are ordered by arrival. Whether one is new is decided here, in log order,
//! so concurrent repeats add one version.
//!
//! A Cairn target stores a repeated replica once, and does not send it on.

use cairn_storage_api::meta::command::{
    Command, CommandOutcome, DeleteOutcome, DeleteTarget, Rejection, WriteCondition,
};
use cairn_storage_api::meta::record::{
    ObjectAttributes, UploadRecord, VersionLabel, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::replication::{MAX_QUEUE_ENTRIES, ReplicaProvenance, ReplicationStatus, split_origin};
use cairn_storage_base::types::{UploadId, UserId, VersionId};

use super::super::{ApplyResult, CommandApplier, check_object_key, require_valid};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::stored::{self, UploadHandle};

/// How many noncurrent versions of a key are searched for the latest replica from a source, if the current version is
/// not one.
const MAX_LOOKBACK_VERSIONS: usize = 16;

/// Returns the command that adds a delete marker.
pub(super) fn delete_marker_command(ObjectRef { bucket, key }: ObjectRef<'_>, owner: UserId) -> Command {
    let target = DeleteTarget { key: key.to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
    Command::DeleteVersions { bucket, owner, targets: vec![(target, VersionSelector::Current)], bypass: false }
}

/// Returns the id that a version has at `source`, if it is a replica from there.
fn source_version_id(source: &str, record: &VersionRecord) -> Option<VersionId> {
    let ReplicationStatus::Replica { origin } = ReplicationStatus::from_attributes(&record.attributes)? else {
        return None;
    };
    split_origin(&origin).filter(|(origin_source, _)| *origin_source == source).map(|(_, version)| version)
}

impl CommandApplier<'_> {
    /// Returns the attributes of an upload, which are empty unless it is open.
    pub(super) fn load_upload_attributes(
        &self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        upload: UploadId,
    ) -> Result<ObjectAttributes, MetaError> {
        let handle = self.overlay.load(&self.keys.upload_initiation_time_key(bucket, key.as_bytes(), upload))?;
        let Some(UploadHandle { initiated_ms }) = handle else { return Ok(ObjectAttributes::default()) };
        let db_key = self.keys.upload_record_key(bucket, key.as_bytes(), initiated_ms, upload);
        Ok(self.overlay.load::<UploadRecord>(&db_key)?.map(|record| record.attributes).unwrap_or_default())
    }

    /// Applies `Command::PutObject` or `Command::CompleteUpload` for a replica. The upload of a repeat is aborted.
    pub(super) fn store_replica_unless_repeated(
        &mut self,
        command: &Command,
        object: ObjectRef<'_>,
        replica: &ReplicaProvenance,
    ) -> ApplyResult<CommandOutcome> {
        self.require_committed_level(command.required_level())?;
        if let Some(outcome) = self.outcome_if_replica_not_newer(object, replica)? {
            if let Some(upload) = command.completed_upload() {
                self.abort_upload(object, *upload)?;
            }
            return Ok(outcome);
        }
        let mut outcome = self.apply_command(command)?;
        if let CommandOutcome::Version(record) = &mut outcome {
            mark_as_replica(record, replica);
            self.overlay.put(self.current_version_key(object), &**record)?;
        }
        Ok(outcome)
    }

    /// Applies `ReplicationCommand::Mark`.
    pub(super) fn add_replica_marker_unless_repeated(
        &mut self,
        object: ObjectRef<'_>,
        owner: UserId,
        replica: &ReplicaProvenance,
    ) -> ApplyResult<CommandOutcome> {
        if let Some(outcome) = self.outcome_if_replica_not_newer(object, replica)? {
            return Ok(outcome);
        }
        let outcome = self.apply_command(&delete_marker_command(object, owner))?;
        if let CommandOutcome::Deletions(deletions) = &outcome
            && let [Ok(DeleteOutcome::Marked { version, .. })] = deletions[..]
            && let Some((db_key, mut record)) = self.load_version_or_marker_by_id(object, version)?
        {
            mark_as_replica(&mut record, replica);
            self.overlay.put(db_key, &record)?;
        }
        Ok(outcome)
    }

    /// Returns the outcome of a replica that is not newer than the key's latest one from the same source.
    /// `Rejection::Invalid` if its origin is malformed or the bucket's versioning is not enabled.
    fn outcome_if_replica_not_newer(
        &self,
        object: ObjectRef<'_>,
        replica: &ReplicaProvenance,
    ) -> ApplyResult<Option<CommandOutcome>> {
        check_object_key(object.key)?;
        // Otherwise the replica could replace a null version for good.
        require_valid(self.require_live_bucket(object.bucket)? == Versioning::Enabled)?;
        let (source, arriving) = split_origin(&replica.origin).ok_or(Rejection::Invalid)?;
        let version_ids = |record: &VersionRecord| Some((source_version_id(source, record)?, record.version));
        let existing = match self.find_in_newest_versions(object, MAX_LOOKBACK_VERSIONS, version_ids)? {
            Some((latest, local_version)) if latest == arriving => Some(local_version),
            // After a crash, a sender repeats up to a page of entries, and needs their version ids.
            Some((latest, _)) if latest > arriving => {
                let not_later = |record: &VersionRecord| {
                    version_ids(record).filter(|(source_version, _)| *source_version <= arriving)
                };
                self.find_in_newest_versions(object, MAX_QUEUE_ENTRIES, not_later)?
                    .filter(|(source_version, _)| *source_version == arriving)
                    .map(|(_, local_version)| local_version)
            }
            _ => return Ok(None),
        };
        Ok(Some(CommandOutcome::AlreadyReplicated(existing)))
    }

    /// Returns the first result of `find` for the current version and then the newest `limit` others.
    fn find_in_newest_versions<T>(
        &self,
        object: ObjectRef<'_>,
        limit: usize,
        find: impl Fn(&VersionRecord) -> Option<T>,
    ) -> Result<Option<T>, MetaError> {
        if let Some(result) =
            self.overlay.load::<VersionRecord>(&self.current_version_key(object))?.as_ref().and_then(&find)
        {
            return Ok(Some(result));
        }
        for (raw, value) in
            self.overlay.scan(&self.keys.noncurrent_for_key(object.bucket, object.key.as_bytes()), limit)?
        {
            if let Some(result) = find(&stored::decode(&value, &raw)?) {
                return Ok(Some(result));
            }
        }
        Ok(None)
    }
}

/// Gives a new version the status and the modification time of a replica.
fn mark_as_replica(record: &mut VersionRecord, replica: &ReplicaProvenance) {
    let status = ReplicationStatus::Replica { origin: replica.origin.clone() };
    record.attributes.clear_replication();
    record.attributes.set_label(VersionLabel::Replication, Some(status.encode()));
    record.modified_ms = record.modified_ms.min(replica.modified_ms.unwrap_or(u64::MAX));
}
