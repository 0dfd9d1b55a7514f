//! Versioning: deletes, delete markers and locks. An object's newest version is in `MetaCf::Current` unless it is a delete
//! marker; all others are in `MetaCf::Versions`. So a never-versioned bucket uses only `MetaCf::Current`, and object listings
//! never step over hidden versions. Versions are ordered by id, which is their log position unless `order` chose it.
//!
//! # Invariants
//! - A key has at most one `null` version, and only a delete marker hides an object.
//! - Nobody deletes a locked version, and nothing shortens a `COMPLIANCE` retention.

use bytes::Bytes;
use cairn_storage_api::meta::command::{
    CommandOutcome, DeleteOutcome, DeleteTarget, LockChange, Rejection, WriteCondition,
};
use cairn_storage_api::meta::record::{
    BucketObjectLock, BucketSetting, ETag, ObjectAttributes, StoredBody, VersionLabel, VersionLock, VersionRecord,
    VersionSelector, Versioning,
};
use cairn_storage_base::types::{BucketId, UserId, VersionId};

use super::ledger::{HeldContent, HoldChange};
use super::{ApplyFailure, ApplyResult, CommandApplier, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::{DbKey, MetaCf};
use crate::stored::{self, StoredSetting, VersionHead};
use crate::versions;

/// The most versions that one command deletes. Source: the S3 API, DeleteObjects.
const MAX_DELETES_PER_COMMAND: usize = 1000;

/// One target of a delete command.
pub(super) struct VersionToDelete<'t> {
    pub target: &'t DeleteTarget,
    pub selector: VersionSelector,
    /// For a lifecycle expiration, the tags label that the version must still have.
    pub expected_tags: Option<Option<&'t Bytes>>,
}

impl CommandApplier<'_> {
    /// Applies `Command::DeleteVersions` or `Command::ExpireVersions`, and returns the result for each target.
    pub(super) fn delete_versions<'t>(
        &mut self,
        bucket: BucketId,
        owner: UserId,
        bypass: bool,
        targets: impl ExactSizeIterator<Item = VersionToDelete<'t>>,
    ) -> ApplyResult<Vec<Result<DeleteOutcome, Rejection>>> {
        require_valid(targets.len() <= MAX_DELETES_PER_COMMAND)?;
        let versioning = self.require_live_bucket(bucket)?;
        let mut deletions = Vec::with_capacity(targets.len());
        let mut newest = None;
        for target in targets {
            deletions.push(
                match self.delete_version_or_add_marker(bucket, owner, versioning, bypass, target, &mut newest) {
                    Ok(deletion) => Ok(deletion),
                    Err(ApplyFailure::Rejected(rejection)) => Err(rejection),
                    Err(error) => return Err(error),
                },
            );
        }
        Ok(deletions)
    }

    /// Applies `Command::DeleteObjects`, a legacy command that was never sent for a versioned bucket.
    pub(super) fn delete_objects(&mut self, bucket: BucketId, targets: &[DeleteTarget]) -> ApplyResult<CommandOutcome> {
        let targets = targets.iter().map(|target| VersionToDelete {
            target,
            selector: VersionSelector::Current,
            expected_tags: None,
        });
        let deletions = self.delete_versions(bucket, UserId::default(), false, targets)?;
        let to_existed =
            |deletion: Result<DeleteOutcome, _>| deletion.map(|deletion| deletion != DeleteOutcome::Nothing);
        Ok(CommandOutcome::Deleted(deletions.into_iter().map(to_existed).collect()))
    }

    /// Deletes one target. `newest` caches the previously deleted key and its newest noncurrent version, to avoid
    /// stepping over the same tombstones for each target.
    fn delete_version_or_add_marker<'t>(
        &mut self,
        bucket: BucketId,
        owner: UserId,
        versioning: Versioning,
        bypass: bool,
        VersionToDelete { target, selector, expected_tags }: VersionToDelete<'t>,
        newest: &mut Option<(&'t str, VersionId)>,
    ) -> ApplyResult<DeleteOutcome> {
        let object = ObjectRef::new(bucket, target.key.as_str());
        let db_key = versions::candidate_version_db_key(&self.overlay, &self.keys, object, selector)?;
        let old: Option<VersionHead> = match &db_key {
            Some(db_key) => self.overlay.load(db_key)?,
            None => None,
        };
        if selector == VersionSelector::Current
            && old.is_none()
            && matches!(target.condition, WriteCondition::Exists | WriteCondition::ETag(_))
            && !self.overlay.scan(&self.keys.noncurrent_for_key(bucket, object.key.as_bytes()), 1)?.is_empty()
        {
            // A delete marker hides the object. Source: S3 User Guide, "How to perform conditional deletes".
            return Err(Rejection::PreconditionFailed.into());
        }
        check_delete_preconditions(target, old.as_ref().filter(|old| !old.is_delete_marker()))?;
        if let (Some(tags), Some(db_key)) = (expected_tags, &db_key) {
            let record: Option<VersionRecord> = self.overlay.load(db_key)?;
            if record.is_some_and(|record| record.attributes.label(VersionLabel::Tags) != tags) {
                return Err(Rejection::PreconditionFailed.into());
            }
        }

        if selector == VersionSelector::Current && versioning != Versioning::Unversioned {
            *newest = None;
            return Ok(self.hide_behind_delete_marker(object, owner, versioning, old.as_ref())?);
        }
        let (Some(db_key), Some(old)) = (db_key, old) else { return Ok(DeleteOutcome::Nothing) };
        if versioning != Versioning::Unversioned {
            let record: Option<VersionRecord> = self.overlay.load(&db_key)?;
            let lock = VersionLock::decode_or_lock_forever(
                record.as_ref().and_then(|record| record.attributes.label(VersionLabel::Lock)),
            );
            if !lock.allows_delete(self.state.expiry_time_ms(), bypass) {
                return Err(Rejection::Locked.into());
            }
        }
        if old.null && db_key.cf == MetaCf::Versions {
            self.overlay.delete(self.keys.null_version_id_key(bucket, object.key.as_bytes()));
        }
        let was_current = db_key.cf == MetaCf::Current;
        let is_saved = was_current && self.save_history_before_replace(object, true)?;
        if was_current {
            self.record_delete_activity(bucket)?;
        }
        self.overlay.delete(db_key);
        self.release_removed_version(object, &old, is_saved)?;
        if versioning != Versioning::Unversioned {
            let known_newest = newest.filter(|(key, _)| *key == object.key).map(|(_, version)| version);
            let new_newest =
                self.promote_newest_if_no_current(object, if was_current { Some(old.version) } else { known_newest })?;
            *newest = new_newest.map(|version| (target.key.as_str(), version));
        }
        Ok(DeleteOutcome::Removed { version: old.version, null: old.null, marker: old.is_delete_marker() })
    }

    /// Applies `Command::SetLock`: changes a version's retention or legal hold.
    pub(super) fn set_lock(
        &mut self,
        object: ObjectRef<'_>,
        version: VersionId,
        change: LockChange,
        bypass: bool,
    ) -> ApplyResult<CommandOutcome> {
        self.require_live_bucket(object.bucket)?;
        require_valid(self.overlay.contains(&self.keys.setting(object.bucket, BucketSetting::ObjectLock))?)?;
        let (db_key, mut record) = self.load_non_marker_version(object, version)?.ok_or(Rejection::SourceChanged)?;
        let mut lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
        match change {
            LockChange::LegalHold(legal_hold) => lock.legal_hold = Some(legal_hold),
            LockChange::Retention(new) => {
                if lock.retention.is_some_and(|old| !old.allows_change_to(new, self.state.expiry_time_ms(), bypass)) {
                    return Err(Rejection::Locked.into());
                }
                lock.retention = new;
            }
        }
        record.attributes.set_label(VersionLabel::Lock, lock.encode());
        require_valid(record.attributes.has_valid_labels())?;
        self.save_history_before_change(object, &db_key)?;
        self.overlay.put(db_key, &record)?;
        Ok(CommandOutcome::Done)
    }

    /// Applies the bucket's default retention to a new version that has none.
    pub(super) fn apply_default_retention(
        &self,
        bucket: BucketId,
        attributes: &mut ObjectAttributes,
    ) -> Result<(), MetaError> {
        let setting: Option<StoredSetting> =
            self.overlay.load(&self.keys.setting(bucket, BucketSetting::ObjectLock))?;
        let lock = VersionLock::decode_or_lock_forever(attributes.label(VersionLabel::Lock));
        if let Some(default) = setting.and_then(|setting| BucketObjectLock::decode(&setting.0).default)
            && lock.retention.is_none()
        {
            // Use the group's time, not this entry's timestamp: a clock far ahead would set a retention that nobody
            // could end.
            let retention = Some(default.starting_at(self.state.time_ms.max(self.state.steady_ms)));
            attributes.set_label(VersionLabel::Lock, VersionLock { retention, ..lock }.encode());
        }
        Ok(())
    }

    /// Makes the current version `old` noncurrent or drops it, as versioning requires, and saves it in the bucket's
    /// history. The caller then writes or deletes the key in `MetaCf::Current`.
    pub(super) fn demote_or_release_current_version(
        &mut self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
    ) -> Result<(), MetaError> {
        let is_kept = |old: &VersionHead| match versioning {
            Versioning::Unversioned => false,
            Versioning::Enabled => true,
            Versioning::Suspended => !old.null,
        };
        let is_saved = self.save_history_before_replace(object, old.is_some())?;
        match old {
            Some(old) if is_kept(old) => {
                if is_saved {
                    self.add_content_reference(&old.body, old.annotations)?;
                }
                self.overlay
                    .move_value(self.current_version_key(object), self.noncurrent_version_key(object, old.version))?;
                self.put_null_pointer_if_null(object, old.version, old.null)?;
            }
            Some(old) => self.release_removed_version(object, old, is_saved)?,
            None => {}
        }
        if versioning == Versioning::Suspended {
            self.remove_noncurrent_null_version(object)?;
        }
        Ok(())
    }

    /// Hides an object behind a delete marker.
    pub(super) fn hide_behind_delete_marker(
        &mut self,
        object: ObjectRef<'_>,
        owner: UserId,
        versioning: Versioning,
        old: Option<&VersionHead>,
    ) -> Result<DeleteOutcome, MetaError> {
        let mut marker = self.new_delete_marker(owner, versioning);
        self.add_delete_marker(object, versioning, old, &mut marker)?;
        Ok(DeleteOutcome::Marked { version: marker.version, null: marker.null })
    }

    pub(super) fn new_delete_marker(&self, owner: UserId, versioning: Versioning) -> VersionRecord {
        VersionRecord {
            version: self.log_position,
            modified_ms: self.timestamp_ms,
            size: 0,
            etag: ETag { md5: [0; 16], parts: None },
            checksum: None,
            owner,
            attributes: ObjectAttributes::default(),
            body: StoredBody::DeleteMarker,
            null: versioning == Versioning::Suspended,
        }
    }

    /// Stores a delete marker as the newest version, in place of the current version `old`.
    pub(super) fn add_delete_marker(
        &mut self,
        object: ObjectRef<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        marker: &mut VersionRecord,
    ) -> Result<(), MetaError> {
        self.bump_stamp_past_newest_version(object, versioning, marker)?;
        self.demote_or_release_current_version(object, versioning, old)?;
        self.overlay.delete(self.current_version_key(object));
        if old.is_some() {
            self.record_delete_activity(object.bucket)?;
        }
        self.overlay.put(self.noncurrent_version_key(object, marker.version), marker)?;
        self.put_null_pointer_if_null(object, marker.version, marker.null)
    }

    /// If an object key has no current version, makes the newest remaining version current unless it is a delete
    /// marker, and returns that version's id either way. `from`, if given, is an upper bound on the remaining versions.
    fn promote_newest_if_no_current(
        &mut self,
        object: ObjectRef<'_>,
        from: Option<VersionId>,
    ) -> Result<Option<VersionId>, MetaError> {
        let current_key = self.current_version_key(object);
        if self.overlay.contains(&current_key)? {
            return Ok(None);
        }
        let mut versions_range = self.keys.noncurrent_for_key(object.bucket, object.key.as_bytes());
        if let Some(from) = from {
            versions_range = versions_range.starting_at(self.noncurrent_version_key(object, from).bytes);
        }
        let Some((key, value)) = self.overlay.scan(&versions_range, 1)?.pop() else { return Ok(None) };
        let newest: VersionHead = stored::decode(&value, &key)?;
        if !newest.is_delete_marker() {
            self.save_history_before_replace(object, false)?;
            self.record_write_activity(object.bucket)?;
            if newest.null {
                self.overlay.delete(self.keys.null_version_id_key(object.bucket, object.key.as_bytes()));
            }
            self.overlay.move_value(DbKey { cf: MetaCf::Versions, bytes: key }, current_key)?;
        }
        Ok(Some(newest.version))
    }

    /// Drops an object's noncurrent null version, if any.
    fn remove_noncurrent_null_version(&mut self, object: ObjectRef<'_>) -> Result<(), MetaError> {
        let pointer = self.keys.null_version_id_key(object.bucket, object.key.as_bytes());
        let Some(version) = self.overlay.load::<VersionId>(&pointer)? else { return Ok(()) };
        let db_key = self.noncurrent_version_key(object, version);
        let old: VersionHead =
            self.overlay.load(&db_key)?.ok_or_else(|| MetaError::corrupt("null version", &db_key.bytes))?;
        self.overlay.delete(pointer);
        self.overlay.delete(db_key);
        self.release_removed_version(object, &old, false)
    }

    fn put_null_pointer_if_null(
        &mut self,
        object: ObjectRef<'_>,
        version: VersionId,
        null: bool,
    ) -> Result<(), MetaError> {
        match null {
            true => self.overlay.put(self.keys.null_version_id_key(object.bucket, object.key.as_bytes()), &version),
            false => Ok(()),
        }
    }

    /// Updates statistics and usage for a removed version, and releases its body and annotations. If it `is_saved`,
    /// they pass to its history row instead.
    fn release_removed_version(
        &mut self,
        object: ObjectRef<'_>,
        old: &VersionHead,
        is_saved: bool,
    ) -> Result<(), MetaError> {
        if !old.is_delete_marker() {
            subtract_saturating(&mut self.state.statistics.objects, 1);
            subtract_saturating(&mut self.state.statistics.object_bytes, old.size);
        }
        self.adjust_usage_and_ledger(object, HoldChange::Release, HeldContent::for_version(old))?;
        if is_saved { Ok(()) } else { self.release_content_reference(&old.body, old.annotations) }
    }

    pub(super) fn noncurrent_version_key(&self, ObjectRef { bucket, key }: ObjectRef<'_>, version: VersionId) -> DbKey {
        self.keys.noncurrent_version(bucket, key.as_bytes(), version)
    }
}

/// Evaluates a delete's preconditions against the existing version.
fn check_delete_preconditions(target: &DeleteTarget, old: Option<&VersionHead>) -> Result<(), Rejection> {
    require_valid(!matches!(target.condition, WriteCondition::Absent | WriteCondition::NotETag(_)))?;
    target.condition.check(old.map(|old| &old.etag))?;
    let Some(old) = old else {
        let needs_version = target.modified_ms.is_some() || target.size.is_some();
        return if needs_version { Err(Rejection::NoSuchKey) } else { Ok(()) };
    };
    // Dates in HTTP have no milliseconds.
    let same_time = target.modified_ms.is_none_or(|time| time / 1000 == old.modified_ms / 1000);
    if !same_time || target.size.is_some_and(|size| size != old.size) {
        return Err(Rejection::PreconditionFailed);
    }
    Ok(())
}

#[cfg(test)]
#[path = "versions_test.rs"]
mod tests;
