//! Object commands: put, copy, rename and label. Write conditions are decided here; a gateway can only reject early.
//!
//! A renamed object is at exactly one of its two keys at any moment; a retry with the same client token does not rename
//! again.

use bytes::Bytes;
use cairn_storage_api::meta::command::{CommandOutcome, NewBody, Rejection, RenameOverwrite, WriteCondition};
use cairn_storage_api::meta::lineage::ReplicaArrival;
use cairn_storage_api::meta::record::{
    Checksum, ETag, ObjectAttributes, StoredBody, VersionLabel, VersionLock, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_base::types::{ManifestId, UploadId, UserId, VersionId};

use super::ledger::{HeldContent, HoldChange};
use super::{ApplyResult, CommandApplier, add_saturating, check_object_key, require_valid};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::order::VersionPosition;
use crate::overlay::StateReader;
use crate::schema::DbKey;
use crate::stored::VersionHead;
use crate::versions;

/// The fields of a new version, except its id, time and body.
pub(super) struct NewVersionFields {
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: ObjectAttributes,
}

/// The source of a copy, and the metadata that overrides the source's.
pub(super) struct CopyObjectSource<'a> {
    pub object: ObjectRef<'a>,
    pub version: VersionId,
    /// The copy's attributes. `None` copies the source's, with `labels` as their labels.
    pub attributes: Option<ObjectAttributes>,
    pub labels: &'a [(VersionLabel, Bytes)],
    pub checksum: Option<&'a Checksum>,
}

impl CommandApplier<'_> {
    /// Applies `Command::PutObject`: writes a new current version, if the condition and the quotas allow it.
    pub(super) fn put_object(
        &mut self,
        object: ObjectRef<'_>,
        condition: &WriteCondition,
        content: NewVersionFields,
        body: &NewBody,
    ) -> ApplyResult<CommandOutcome> {
        check_object_key(object.key)?;
        require_valid(content.attributes.has_valid_labels())?;
        self.check_body(body, content.size)?;
        let versioning = self.require_live_bucket(object.bucket)?;
        let old = self.load_current_head(object)?;
        condition.check(old.as_ref().map(|old| &old.etag))?;
        self.check_chunks_recently_touched(body)?;
        self.check_quota_for_version(object, versioning, old.as_ref(), content.size, 0)?;

        let body = self.write_body(body, content.size)?;
        Ok(CommandOutcome::Version(self.add_version(object, versioning, content, body, old)?))
    }

    /// Applies `Command::CopyObject`: creates a version that shares the source's body.
    pub(super) fn copy_object(
        &mut self,
        source: CopyObjectSource<'_>,
        object: ObjectRef<'_>,
        condition: &WriteCondition,
        owner: UserId,
        inline_id: ManifestId,
    ) -> ApplyResult<CommandOutcome> {
        check_object_key(object.key)?;
        self.require_live_bucket(source.object.bucket)?;
        let versioning = self.require_live_bucket(object.bucket)?;
        let (_, source_record) =
            self.load_non_marker_version(source.object, source.version)?.ok_or(Rejection::SourceChanged)?;
        if source.object == object && source_record.attributes.label(VersionLabel::Annotations).is_some() {
            // Annotations were added after the gateway read the source, and would be lost.
            return Err(Rejection::SourceChanged.into());
        }
        if let StoredBody::Inline(_) = source_record.body {
            require_valid(!self.overlay.contains(&self.keys.inline_body(inline_id))?)?;
        }
        let old = self.load_current_head(object)?;
        condition.check(old.as_ref().map(|old| &old.etag))?;

        let mut attributes = source
            .attributes
            .unwrap_or(ObjectAttributes { labels: source.labels.to_vec(), ..source_record.attributes });
        require_valid(attributes.has_valid_labels())?;
        attributes.clear_replication();
        self.check_quota_for_copy(object, versioning, old.as_ref(), &source_record.body, source_record.size)?;
        // Add the new reference before releasing the old one, so that a self-copy never leaves the body unreferenced.
        let body = self.reference_or_copy_body(&source_record.body, inline_id)?;
        let content = NewVersionFields {
            size: source_record.size,
            etag: source_record.etag,
            checksum: source.checksum.cloned().or(source_record.checksum),
            owner,
            attributes,
        };
        Ok(CommandOutcome::Version(self.add_version(object, versioning, content, body, old)?))
    }

    /// Applies `Command::RenameObject`: moves an object to another key of an unversioned bucket.
    pub(super) fn rename_object(
        &mut self,
        source: ObjectRef<'_>,
        version: VersionId,
        object: ObjectRef<'_>,
        replaces: RenameOverwrite,
        idempotency: Option<(UploadId, [u8; 32])>,
    ) -> ApplyResult<CommandOutcome> {
        check_object_key(object.key)?;
        let versioning = self.require_live_bucket(object.bucket)?;
        // Versions cannot move from one key to another.
        require_valid(versioning == Versioning::Unversioned && source != object)?;
        let db_key = self.current_version_key(source);
        let record: Option<VersionRecord> = self.overlay.load(&db_key)?;
        let mut record = record.filter(|record| record.version == version).ok_or(Rejection::SourceChanged)?;
        let old = self.load_current_head(object)?;
        let is_expected = match replaces {
            RenameOverwrite::Anything => true,
            RenameOverwrite::Nothing => old.is_none(),
            RenameOverwrite::Version(version) => old.as_ref().is_some_and(|old| old.version == version),
        };
        if !is_expected {
            return Err(Rejection::SourceChanged.into());
        }
        if let Some((id, _)) = idempotency
            && self.overlay.contains(&self.keys.completed_upload(object.bucket, b"", id))?
        {
            return Err(Rejection::Exists.into());
        }

        self.demote_or_release_current_version(object, versioning, old.as_ref())?;
        self.save_history_before_change(source, &db_key)?;
        self.save_last_tags_if_changed(source)?;
        self.overlay.delete(db_key);
        record.attributes.clear_replication();
        // A new version id lets readers of the key's previous object detect the change.
        record.version = self.log_position;
        self.overlay.put(self.current_version_key(object), &record)?;
        self.record_delete_activity(source.bucket)?;
        self.record_write_activity(object.bucket)?;
        self.adjust_usage_and_ledger(object, HoldChange::Hold, HeldContent::for_record(&record))?;
        self.adjust_usage_and_ledger(source, HoldChange::Release, HeldContent::for_record(&record))?;
        if let Some((id, digest)) = idempotency {
            self.record_completed_rename(object.bucket, id, digest, &record)?;
        }
        Ok(CommandOutcome::Version(Box::new(record)))
    }

    /// Applies `Command::SetLabel`: sets or removes a label of a version, if the label still has the expected value.
    pub(super) fn compare_and_set_label(
        &mut self,
        object: ObjectRef<'_>,
        version: VersionId,
        label: VersionLabel,
        expected: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> ApplyResult<CommandOutcome> {
        self.require_live_bucket(object.bucket)?;
        // These labels have their own commands and rules.
        require_valid(!matches!(label, VersionLabel::Lock | VersionLabel::Annotations))?;
        let Some((db_key, mut record)) = self.load_non_marker_version(object, version)? else {
            let key_exists = self.overlay.contains(&self.current_version_key(object))?;
            return Err(if key_exists { Rejection::SourceChanged } else { Rejection::NoSuchKey }.into());
        };
        if record.attributes.label(label) != expected {
            return Err(Rejection::SourceChanged.into());
        }
        let lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
        if label == VersionLabel::Encryption && !lock.allows_delete(self.state.expiry_time_ms(), false) {
            return Err(Rejection::Locked.into());
        }
        record.attributes.set_label(label, value.cloned());
        require_valid(record.attributes.has_valid_labels())?;
        if label != VersionLabel::Replication && expected != value {
            self.save_history_before_change(object, &db_key)?;
        }
        self.overlay.put(db_key, &record)?;
        Ok(CommandOutcome::Done)
    }

    /// Returns the database key and record of a version, unless it is gone or is a delete marker.
    pub(super) fn load_non_marker_version(
        &self,
        object: ObjectRef<'_>,
        version: VersionId,
    ) -> Result<Option<(DbKey, VersionRecord)>, MetaError> {
        let Some(db_key) =
            versions::candidate_version_db_key(&self.overlay, &self.keys, object, VersionSelector::Id(version))?
        else {
            return Ok(None);
        };
        let record: Option<VersionRecord> = self.overlay.load(&db_key)?;
        Ok(record.filter(|record| !record.is_delete_marker()).map(|record| (db_key, record)))
    }

    /// Loads the current version of an object, without its attributes.
    pub(super) fn load_current_head(&self, object: ObjectRef<'_>) -> Result<Option<VersionHead>, MetaError> {
        self.overlay.load(&self.current_version_key(object))
    }

    /// Makes a new version current in place of `old`, unless it is an [`ReplicaArrival`] that belongs beneath a newer version.
    /// The caller passes on its reference to `body`.
    pub(super) fn add_version(
        &mut self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        content: NewVersionFields,
        body: StoredBody,
        old: Option<VersionHead>,
    ) -> Result<Box<VersionRecord>, MetaError> {
        let NewVersionFields { size, etag, checksum, owner, mut attributes } = content;
        let arrival = ReplicaArrival::from_attributes(&attributes);
        // The new version holds no reference to the annotation set that a command may name.
        attributes.set_label(VersionLabel::Annotations, None);
        // A status belongs to the version that it was read from. The `replication` module sets the new one's.
        attributes.clear_replication();
        let version = self.log_position;
        let modified_ms = self.timestamp_ms;
        let null = versioning != Versioning::Enabled;
        let mut record = VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null };
        if let Some(arrival) = &arrival {
            self.adopt_arrival_lineage(&mut record, arrival);
            if let VersionPosition::Beneath(version) = self.find_arrival_position(object, versioning, arrival)? {
                record.version = version;
                self.overlay.put(self.noncurrent_version_key(object, version), &record)?;
                self.add_version_to_stats_and_usage(object, &record)?;
                return Ok(Box::new(record));
            }
        }
        self.replace_current_version(object, versioning, old.as_ref(), &mut record)?;
        Ok(Box::new(record))
    }

    /// Stores `record` as the current version in place of `old`.
    pub(super) fn replace_current_version(
        &mut self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        record: &mut VersionRecord,
    ) -> Result<(), MetaError> {
        self.bump_stamp_past_newest_version(object, versioning, record)?;
        self.demote_or_release_current_version(object, versioning, old)?;
        self.overlay.put(self.current_version_key(object), record)?;
        self.record_write_activity(object.bucket)?;
        self.add_version_to_stats_and_usage(object, record)
    }

    fn add_version_to_stats_and_usage(
        &mut self,
        object: ObjectRef<'_>,
        record: &VersionRecord,
    ) -> Result<(), MetaError> {
        add_saturating(&mut self.state.statistics.objects, 1);
        add_saturating(&mut self.state.statistics.object_bytes, record.size);
        self.adjust_usage_and_ledger(object, HoldChange::Hold, HeldContent::for_record(record))
    }

    /// Returns the database key of the current version.
    pub(super) fn current_version_key(&self, ObjectRef { bucket, key }: ObjectRef<'_>) -> DbKey {
        self.keys.current_version(bucket, key.as_bytes())
    }
}

#[cfg(test)]
#[path = "objects_test.rs"]
mod tests;
