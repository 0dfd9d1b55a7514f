//! Versioning: deletes, delete markers and locks. An object's newest version is in `Cf::Current` unless it is a delete
//! marker; all others are in `Cf::Versions`. So a never-versioned bucket uses only `Cf::Current`, and object listings
//! never step over hidden versions. Versions are ordered by id, which is their log position unless `order` chose it.
//!
//! # Invariants
//! - A key has at most one `null` version, and only a delete marker hides an object.
//! - Nobody deletes a locked version, and nothing shortens a `COMPLIANCE` retention.

use bytes::Bytes;
use cairn_storage_api::meta::command::{DeleteTarget, Deletion, LockChange, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::record::{
    Attributes, Body, ETag, Label, Lock, ObjectLock, Setting, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_base::types::{BucketId, UserId, VersionId};

use super::ledger::{Change, Holding};
use super::objects::Place;
use super::{Applied, Applier, Failure, decrease, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{Cf, Key};
use crate::stored::{self, StoredSetting, VersionHead};
use crate::versions;

/// The most versions that one command deletes. Source: the S3 API, DeleteObjects.
const MAX_DELETES: usize = 1000;

/// A version to delete and, for a lifecycle expiration, the tags label that it must still have.
type Target<'t> = (&'t DeleteTarget, VersionSelector, Option<Option<&'t Bytes>>);

impl Applier<'_> {
    /// Applies `Command::DeleteVersions` or `Command::ExpireVersions`, and returns the result for each target.
    pub(super) fn delete_versions<'t>(
        &mut self,
        bucket: BucketId,
        (owner, bypass): (UserId, bool),
        targets: impl ExactSizeIterator<Item = Target<'t>>,
    ) -> Applied<Vec<Result<Deletion, Rejection>>> {
        require(targets.len() <= MAX_DELETES)?;
        let versioning = self.check_bucket(bucket)?;
        let mut deletions = Vec::with_capacity(targets.len());
        let mut newest = None;
        for target in targets {
            deletions.push(match self.delete_version(bucket, (owner, versioning, bypass), target, &mut newest) {
                Ok(deletion) => Ok(deletion),
                Err(Failure::Rejected(rejection)) => Err(rejection),
                Err(broken) => return Err(broken),
            });
        }
        Ok(deletions)
    }

    /// Applies `Command::DeleteObjects`, a legacy command that was never sent for a versioned bucket.
    pub(super) fn delete_objects(&mut self, bucket: BucketId, targets: &[DeleteTarget]) -> Applied<Outcome> {
        let targets = targets.iter().map(|target| (target, VersionSelector::Current, None));
        let deletions = self.delete_versions(bucket, (UserId::default(), false), targets)?;
        let was_there = |deletion: Result<Deletion, _>| deletion.map(|deletion| deletion != Deletion::Nothing);
        Ok(Outcome::Deleted(deletions.into_iter().map(was_there).collect()))
    }

    /// Deletes one target. `newest` caches the previously deleted key and its newest noncurrent version, to avoid
    /// stepping over the same tombstones for each target.
    fn delete_version<'t>(
        &mut self,
        bucket: BucketId,
        (owner, versioning, bypass): (UserId, Versioning, bool),
        (target, which, tags): Target<'t>,
        newest: &mut Option<(&'t str, VersionId)>,
    ) -> Applied<Deletion> {
        let place = (bucket, target.key.as_str());
        let slot = versions::slot(&self.overlay, &self.keys, place, which)?;
        let old: Option<VersionHead> = match &slot {
            Some(slot) => self.overlay.load(slot)?,
            None => None,
        };
        if which == VersionSelector::Current
            && old.is_none()
            && matches!(target.condition, WriteCondition::Exists | WriteCondition::ETag(_))
            && !self.overlay.scan(&self.keys.versions_to(bucket, place.1.as_bytes()), 1)?.is_empty()
        {
            // A delete marker hides the object. Source: S3 User Guide, "How to perform conditional deletes".
            return Err(Rejection::PreconditionFailed.into());
        }
        check_target(target, old.as_ref().filter(|old| !old.is_delete_marker()))?;
        if let (Some(tags), Some(slot)) = (tags, &slot) {
            let record: Option<VersionRecord> = self.overlay.load(slot)?;
            if record.is_some_and(|record| record.attributes.label(Label::Tags) != tags) {
                return Err(Rejection::PreconditionFailed.into());
            }
        }

        if which == VersionSelector::Current && versioning != Versioning::Unversioned {
            *newest = None;
            return Ok(self.mark_deleted(place, owner, versioning, old.as_ref())?);
        }
        let (Some(slot), Some(old)) = (slot, old) else { return Ok(Deletion::Nothing) };
        if versioning != Versioning::Unversioned {
            let record: Option<VersionRecord> = self.overlay.load(&slot)?;
            let lock = Lock::decode(record.as_ref().and_then(|record| record.attributes.label(Label::Lock)));
            if !lock.lets_delete(self.state.expiry_time_ms(), bypass) {
                return Err(Rejection::Locked.into());
            }
        }
        if old.null && slot.cf == Cf::Versions {
            self.overlay.delete(self.keys.null_version(bucket, place.1.as_bytes()));
        }
        let was_current = slot.cf == Cf::Current;
        let is_saved = was_current && self.save_before_replacing(place, true)?;
        if was_current {
            self.count_delete(bucket)?;
        }
        self.overlay.delete(slot);
        self.drop_version(place, &old, is_saved)?;
        if versioning != Versioning::Unversioned {
            let known = newest.filter(|(key, _)| *key == place.1).map(|(_, version)| version);
            let left = self.promote(place, if was_current { Some(old.version) } else { known })?;
            *newest = left.map(|version| (target.key.as_str(), version));
        }
        Ok(Deletion::Removed { version: old.version, null: old.null, marker: old.is_delete_marker() })
    }

    /// Applies `Command::SetLock`: changes a version's retention or legal hold.
    pub(super) fn set_lock(
        &mut self,
        place: Place<'_>,
        version: VersionId,
        change: LockChange,
        bypass: bool,
    ) -> Applied<Outcome> {
        self.check_bucket(place.0)?;
        require(self.overlay.contains(&self.keys.setting(place.0, Setting::ObjectLock))?)?;
        let (slot, mut record) = self.load_version(place, version)?.ok_or(Rejection::SourceChanged)?;
        let mut lock = Lock::decode(record.attributes.label(Label::Lock));
        match change {
            LockChange::LegalHold(legal_hold) => lock.legal_hold = Some(legal_hold),
            LockChange::Retention(new) => {
                if lock.retention.is_some_and(|old| !old.lets_change(new, self.state.expiry_time_ms(), bypass)) {
                    return Err(Rejection::Locked.into());
                }
                lock.retention = new;
            }
        }
        record.attributes.set_label(Label::Lock, lock.encode());
        require(record.attributes.has_good_labels())?;
        self.save_before_change(place, &slot)?;
        self.overlay.put(slot, &record)?;
        Ok(Outcome::Done)
    }

    /// Applies the bucket's default retention to a new version that has none.
    pub(super) fn lock_by_default(&self, bucket: BucketId, attributes: &mut Attributes) -> Result<(), MetaError> {
        let setting: Option<StoredSetting> = self.overlay.load(&self.keys.setting(bucket, Setting::ObjectLock))?;
        let lock = Lock::decode(attributes.label(Label::Lock));
        if let Some(default) = setting.and_then(|setting| ObjectLock::decode(&setting.0).default)
            && lock.retention.is_none()
        {
            // Use the group's time, not this entry's timestamp: a clock far ahead would set a retention that nobody
            // could end.
            let retention = Some(default.since(self.state.time_ms.max(self.state.steady_ms)));
            attributes.set_label(Label::Lock, Lock { retention, ..lock }.encode());
        }
        Ok(())
    }

    /// Makes the current version `old` noncurrent or drops it, as versioning requires, and saves it in the bucket's
    /// history. The caller then writes or deletes the key in `Cf::Current`.
    pub(super) fn retire_current(
        &mut self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
    ) -> Result<(), MetaError> {
        let is_kept = |old: &VersionHead| match versioning {
            Versioning::Unversioned => false,
            Versioning::Enabled => true,
            Versioning::Suspended => !old.null,
        };
        let is_saved = self.save_before_replacing(place, old.is_some())?;
        match old {
            Some(old) if is_kept(old) => {
                if is_saved {
                    self.hold_content(&old.body, old.annotations)?;
                }
                self.overlay.rename(self.key_of(place), self.version_key(place, old.version))?;
                self.record_null_version(place, old.version, old.null)?;
            }
            Some(old) => self.drop_version(place, old, is_saved)?,
            None => {}
        }
        if versioning == Versioning::Suspended {
            self.drop_null(place)?;
        }
        Ok(())
    }

    /// Hides an object behind a delete marker.
    pub(super) fn mark_deleted(
        &mut self,
        place: Place<'_>,
        owner: UserId,
        versioning: Versioning,
        old: Option<&VersionHead>,
    ) -> Result<Deletion, MetaError> {
        let mut marker = self.new_marker(owner, versioning);
        self.add_marker(place, versioning, old, &mut marker)?;
        Ok(Deletion::Marked { version: marker.version, null: marker.null })
    }

    pub(super) fn new_marker(&self, owner: UserId, versioning: Versioning) -> VersionRecord {
        VersionRecord {
            version: self.place,
            modified_ms: self.timestamp_ms,
            size: 0,
            etag: ETag { md5: [0; 16], parts: None },
            checksum: None,
            owner,
            attributes: Attributes::default(),
            body: Body::DeleteMarker,
            null: versioning == Versioning::Suspended,
        }
    }

    /// Stores a delete marker as the newest version, in place of the current version `old`.
    pub(super) fn add_marker(
        &mut self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        marker: &mut VersionRecord,
    ) -> Result<(), MetaError> {
        self.order_as_newest(place, versioning, marker)?;
        self.retire_current(place, versioning, old)?;
        self.overlay.delete(self.key_of(place));
        if old.is_some() {
            self.count_delete(place.0)?;
        }
        self.overlay.put(self.version_key(place, marker.version), marker)?;
        self.record_null_version(place, marker.version, marker.null)
    }

    /// If an object key has no current version, makes the newest remaining version current unless it is a delete
    /// marker, and returns that version's id either way. `from`, if given, is an upper bound on the remaining versions.
    fn promote(&mut self, place: Place<'_>, from: Option<VersionId>) -> Result<Option<VersionId>, MetaError> {
        let current = self.key_of(place);
        if self.overlay.contains(&current)? {
            return Ok(None);
        }
        let mut rest = self.keys.versions_to(place.0, place.1.as_bytes());
        if let Some(from) = from {
            rest = rest.starting_at(self.version_key(place, from).bytes);
        }
        let Some((key, value)) = self.overlay.scan(&rest, 1)?.pop() else { return Ok(None) };
        let newest: VersionHead = stored::decode(&value, &key)?;
        if !newest.is_delete_marker() {
            self.save_before_replacing(place, false)?;
            self.count_write(place.0)?;
            if newest.null {
                self.overlay.delete(self.keys.null_version(place.0, place.1.as_bytes()));
            }
            self.overlay.rename(Key { cf: Cf::Versions, bytes: key }, current)?;
        }
        Ok(Some(newest.version))
    }

    /// Drops an object's noncurrent null version, if any.
    fn drop_null(&mut self, place: Place<'_>) -> Result<(), MetaError> {
        let pointer = self.keys.null_version(place.0, place.1.as_bytes());
        let Some(version) = self.overlay.load::<VersionId>(&pointer)? else { return Ok(()) };
        let slot = self.version_key(place, version);
        let old: VersionHead =
            self.overlay.load(&slot)?.ok_or_else(|| MetaError::corrupt("null version", &slot.bytes))?;
        self.overlay.delete(pointer);
        self.overlay.delete(slot);
        self.drop_version(place, &old, false)
    }

    fn record_null_version(&mut self, place: Place<'_>, version: VersionId, null: bool) -> Result<(), MetaError> {
        match null {
            true => self.overlay.put(self.keys.null_version(place.0, place.1.as_bytes()), &version),
            false => Ok(()),
        }
    }

    /// Updates statistics and usage for a removed version, and releases its body and annotations. If it `is_saved`,
    /// they pass to its history row instead.
    fn drop_version(&mut self, place: Place<'_>, old: &VersionHead, is_saved: bool) -> Result<(), MetaError> {
        if !old.is_delete_marker() {
            decrease(&mut self.state.statistics.objects, 1);
            decrease(&mut self.state.statistics.object_bytes, old.size);
        }
        self.count_holding(place, Change::Release, Holding::version(old))?;
        if is_saved { Ok(()) } else { self.release_content(&old.body, old.annotations) }
    }

    pub(super) fn version_key(&self, (bucket, key): Place<'_>, version: VersionId) -> Key {
        self.keys.version(bucket, key.as_bytes(), version)
    }
}

/// Evaluates a delete's preconditions against the existing version.
fn check_target(target: &DeleteTarget, old: Option<&VersionHead>) -> Result<(), Rejection> {
    require(!matches!(target.condition, WriteCondition::Absent | WriteCondition::NotETag(_)))?;
    target.condition.judge(old.map(|old| &old.etag))?;
    let Some(old) = old else {
        let bound = target.modified_ms.is_some() || target.size.is_some();
        return if bound { Err(Rejection::NoSuchKey) } else { Ok(()) };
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
