//! Copies keys from a point in a bucket's history: the step of a restore, a rewind or a fork. A copy shares the body
//! and the annotations of its source, so its cost does not depend on their size.
//!
//! # Invariants
//! - A restore or rewind removes no locked version, and by default can be undone to before its first attempt.
//! - Neither a quota nor the limit on snapshots blocks a restore.

use std::collections::BTreeSet;

use cairn_storage_api::meta::command::{Deletion, Outcome, Rejection};
use cairn_storage_api::meta::history::{Copied, CopyKey, HistoryOutcome, MAX_KEYS, Point};
use cairn_storage_api::meta::record::{AnnotationSet, Label, Setting, VersionRecord, Versioning};
use cairn_storage_base::types::{BucketId, Level, UserId};

use crate::apply::objects::Place;
use crate::apply::{Applied, Applier, Failure, check_key, require};
use crate::error::MetaError;
use crate::history::timeline::Timeline;
use crate::overlay::Read;
use crate::schema::history::Mark;
use crate::stored::history::EncodedRow;
use crate::stored::{self, VersionHead};

/// The bucket that keys are copied into.
struct Target {
    bucket: BucketId,
    versioning: Versioning,
    owner: UserId,
    is_fork: bool,
    is_lockable: bool,
}

impl Applier<'_> {
    /// Applies `HistoryCommand::Copy`.
    pub(super) fn copy_keys(
        &mut self,
        (source, at): (BucketId, &Point),
        bucket: BucketId,
        owner: UserId,
        keys: &[CopyKey],
    ) -> Applied<Outcome> {
        // All versions that one command creates have the same id, so a key can get only one.
        let mut seen = BTreeSet::new();
        require(keys.len() <= MAX_KEYS && keys.iter().all(|copy| seen.insert(&copy.key)))?;
        keys.iter().try_for_each(|copy| check_key(&copy.key))?;
        let timeline = self.timeline(source)?;
        let versioning = self.check_bucket(bucket)?;
        let mark = timeline.resolve(&self.overlay, &self.keys, at)?.map_err(Rejection::from)?;
        let is_lockable = self.overlay.contains(&self.keys.setting(bucket, Setting::ObjectLock))?;
        let target = Target { bucket, versioning, owner, is_fork: source != bucket, is_lockable };

        let mut results = Vec::with_capacity(keys.len());
        for copy in keys {
            // The command adds rows only for keys that it has already read, so `timeline` stays valid for the rest.
            let from = self.version_at(&timeline, &copy.key, mark)?;
            results.push(match self.copy_key(&target, copy, from) {
                Ok(copied) => Ok(copied),
                Err(Failure::Rejected(rejection)) => Err(rejection),
                Err(broken) => return Err(broken),
            });
        }
        Ok(Outcome::History(Box::new(HistoryOutcome::Copied(results))))
    }

    /// Returns the version that a key had at `mark` (now, if `None`).
    fn version_at(
        &self,
        timeline: &Timeline,
        key: &str,
        mark: Option<Mark>,
    ) -> Result<Option<VersionRecord>, MetaError> {
        let place = (timeline.bucket, key);
        let row = mark.map(|mark| self.first_row(&timeline.history, place, mark)).transpose()?;
        match row.flatten() {
            Some(EncodedRow(bytes)) if bytes.is_empty() => Ok(None),
            Some(EncodedRow(bytes)) => stored::decode(&bytes, key.as_bytes()).map(Some),
            None => self.overlay.load(&self.key_of(place)),
        }
    }

    fn copy_key(&mut self, target: &Target, copy: &CopyKey, from: Option<VersionRecord>) -> Applied<Copied> {
        let place = (target.bucket, copy.key.as_str());
        let old = self.current(place)?;
        if from.as_ref().map(|from| from.version) != copy.source || old.as_ref().map(|old| old.version) != copy.replaces
        {
            return Err(Rejection::SourceChanged.into());
        }
        let Some(mut record) = from else { return Ok(Copied::Deleted(self.delete_current(target, place, old)?)) };
        let annotations = AnnotationSet::of(&record.attributes);
        let bytes = record.size.saturating_add(annotations.map_or(0, |set| set.bytes));
        // A restore stores no new data, so no quota may block it.
        if target.is_fork || self.level()? < Level::V5 {
            self.check_quota_for_version(place, target.versioning, old.as_ref(), (bytes, 0))?;
        }

        record.attributes.labels.retain(|(label, _)| match label {
            Label::Lock | Label::Replication | Label::Lineage | Label::Condition => false,
            Label::Acl => !target.is_fork,
            Label::Tags | Label::Initiator | Label::Encryption | Label::StorageClass | Label::Annotations => true,
        });
        if target.is_fork {
            record.owner = target.owner;
        } else {
            record.modified_ms = self.timestamp_ms;
            if target.is_lockable {
                self.lock_by_default(target.bucket, &mut record.attributes)?;
            }
        }
        (record.version, record.null) = (self.place, target.versioning != Versioning::Enabled);
        // Add the new reference before the old version releases its own, which may be the only one.
        self.hold_content(&record.body, annotations)?;
        self.replace_current(place, target.versioning, old.as_ref(), &mut record)?;
        Ok(Copied::Written { version: record.version, null: record.null, size: record.size })
    }

    /// Deletes an object as a DELETE without a version id does, but adds no marker to a key that is already absent.
    fn delete_current(
        &mut self,
        target: &Target,
        place: Place<'_>,
        old: Option<VersionHead>,
    ) -> Result<Deletion, MetaError> {
        let Some(old) = old else { return Ok(Deletion::Nothing) };
        if target.versioning != Versioning::Unversioned {
            return self.mark_deleted(place, target.owner, target.versioning, Some(&old));
        }
        self.retire_current(place, target.versioning, Some(&old))?;
        self.overlay.delete(self.key_of(place));
        self.count_delete(place.0)?;
        Ok(Deletion::Removed { version: old.version, null: old.null, marker: false })
    }
}
