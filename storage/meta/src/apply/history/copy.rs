//! Copies keys from a point in a bucket's history: the step of a restore, a rewind or a fork. A copy shares the body
//! and the annotations of its source, so its cost does not depend on their size.
//!
//! # Invariants
//! - A restore or rewind removes no locked version, and by default can be undone to before its first attempt.
//! - Neither a quota nor the limit on snapshots blocks a restore.

use std::collections::BTreeSet;

use cairn_storage_api::meta::command::{CommandOutcome, DeleteOutcome, Rejection};
use cairn_storage_api::meta::history::{CopyKey, HistoryOutcome, HistoryPoint, KeyCopyOutcome, MAX_HISTORY_KEYS};
use cairn_storage_api::meta::record::{AnnotationSet, BucketSetting, VersionLabel, VersionRecord, Versioning};
use cairn_storage_base::types::{BucketId, ClusterLevel, UserId};

use crate::apply::{ApplyFailure, ApplyResult, CommandApplier, check_object_key, require_valid};
use crate::error::MetaError;
use crate::history::timeline::BucketTimeline;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::schema::history::HistoryMark;
use crate::stored::history::EncodedHistoryRow;
use crate::stored::{self, VersionHead};

/// The bucket that keys are copied into.
struct CopyTarget {
    bucket: BucketId,
    versioning: Versioning,
    owner: UserId,
    is_fork: bool,
    is_lockable: bool,
}

impl CommandApplier<'_> {
    /// Applies `HistoryCommand::Copy`.
    pub(super) fn copy_keys_from_history(
        &mut self,
        source: BucketId,
        at: &HistoryPoint,
        bucket: BucketId,
        owner: UserId,
        keys: &[CopyKey],
    ) -> ApplyResult<CommandOutcome> {
        // All versions that one command creates have the same id, so a key can get only one.
        let mut seen_keys = BTreeSet::new();
        require_valid(keys.len() <= MAX_HISTORY_KEYS && keys.iter().all(|copy| seen_keys.insert(&copy.key)))?;
        keys.iter().try_for_each(|copy| check_object_key(&copy.key))?;
        let timeline = self.load_live_timeline_at_now(source)?;
        let versioning = self.require_live_bucket(bucket)?;
        let mark = timeline.resolve_point_to_mark(&self.overlay, &self.keys, at)?.map_err(Rejection::from)?;
        let is_lockable = self.overlay.contains(&self.keys.setting(bucket, BucketSetting::ObjectLock))?;
        let target = CopyTarget { bucket, versioning, owner, is_fork: source != bucket, is_lockable };

        let mut results = Vec::with_capacity(keys.len());
        for copy in keys {
            // The command adds rows only for keys that it has already read, so `timeline` stays valid for the rest.
            let source_version = self.load_version_at(&timeline, &copy.key, mark)?;
            results.push(match self.copy_past_version_or_delete_key(&target, copy, source_version) {
                Ok(copied) => Ok(copied),
                Err(ApplyFailure::Rejected(rejection)) => Err(rejection),
                Err(error) => return Err(error),
            });
        }
        Ok(CommandOutcome::History(Box::new(HistoryOutcome::Copied(results))))
    }

    /// Returns the version that a key had at `mark` (now, if `None`).
    fn load_version_at(
        &self,
        timeline: &BucketTimeline,
        key: &str,
        mark: Option<HistoryMark>,
    ) -> Result<Option<VersionRecord>, MetaError> {
        let object = ObjectRef::new(timeline.bucket, key);
        let row = mark.map(|mark| self.first_history_row_from_mark(&timeline.history, object, mark)).transpose()?;
        match row.flatten() {
            Some(EncodedHistoryRow(bytes)) if bytes.is_empty() => Ok(None),
            Some(EncodedHistoryRow(bytes)) => stored::decode(&bytes, key.as_bytes()).map(Some),
            None => self.overlay.load(&self.current_version_key(object)),
        }
    }

    fn copy_past_version_or_delete_key(
        &mut self,
        target: &CopyTarget,
        copy: &CopyKey,
        source_version: Option<VersionRecord>,
    ) -> ApplyResult<KeyCopyOutcome> {
        let object = ObjectRef::new(target.bucket, copy.key.as_str());
        let old = self.load_current_head(object)?;
        if source_version.as_ref().map(|source_version| source_version.version) != copy.source
            || old.as_ref().map(|old| old.version) != copy.replaces
        {
            return Err(Rejection::SourceChanged.into());
        }
        let Some(mut record) = source_version else {
            return Ok(KeyCopyOutcome::Deleted(self.delete_current(target, object, old)?));
        };
        let annotations = AnnotationSet::from_attributes(&record.attributes);
        let bytes = record.size.saturating_add(annotations.map_or(0, |set| set.bytes));
        // A restore stores no new data, so no quota may block it.
        if target.is_fork || self.committed_level()? < ClusterLevel::V5 {
            self.check_quota_for_version(object, target.versioning, old.as_ref(), bytes, 0)?;
        }

        record.attributes.labels.retain(|(label, _)| match label {
            VersionLabel::Lock
            | VersionLabel::Replication
            | VersionLabel::Lineage
            | VersionLabel::Condition
            | VersionLabel::Replaces => false,
            VersionLabel::Acl => !target.is_fork,
            VersionLabel::Tags
            | VersionLabel::Initiator
            | VersionLabel::Encryption
            | VersionLabel::StorageClass
            | VersionLabel::ForeignETag
            | VersionLabel::Annotations => true,
        });
        if target.is_fork {
            record.owner = target.owner;
        } else {
            record.modified_ms = self.timestamp_ms;
            if target.is_lockable {
                self.apply_default_retention(target.bucket, &mut record.attributes)?;
            }
        }
        (record.version, record.null) = (self.log_position, target.versioning != Versioning::Enabled);
        // Add the new reference before the old version releases its own, which may be the only one.
        self.add_content_reference(&record.body, annotations)?;
        self.replace_current_version(object, target.versioning, old.as_ref(), &mut record)?;
        Ok(KeyCopyOutcome::Written { version: record.version, null: record.null, size: record.size })
    }

    /// Deletes an object as a DELETE without a version id does, but adds no marker to a key that is already absent.
    fn delete_current(
        &mut self,
        target: &CopyTarget,
        object: ObjectRef<'_>,
        old: Option<VersionHead>,
    ) -> Result<DeleteOutcome, MetaError> {
        let Some(old) = old else { return Ok(DeleteOutcome::Nothing) };
        if target.versioning != Versioning::Unversioned {
            return self.hide_behind_delete_marker(object, target.owner, target.versioning, Some(&old));
        }
        self.demote_or_release_current_version(object, target.versioning, Some(&old))?;
        self.overlay.delete(self.current_version_key(object));
        self.record_delete_activity(object.bucket)?;
        Ok(DeleteOutcome::Removed { version: old.version, null: old.null, marker: false })
    }
}
