//! Object commands: put, copy, rename and label. Write conditions are decided here; a gateway can only reject early.
//!
//! A renamed object is at exactly one of its two keys at any moment; a retry with the same client token does not rename
//! again.

use bytes::Bytes;
use cairn_storage_api::meta::command::{NewBody, Outcome, Rejection, Replaces, WriteCondition};
use cairn_storage_api::meta::lineage::Arrival;
use cairn_storage_api::meta::record::{
    Attributes, Body, Checksum, ETag, Label, Lock, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_base::types::{BucketId, ManifestId, UploadId, UserId, VersionId};

use super::ledger::{Change, Holding};
use super::{Applied, Applier, check_key, increase, require};
use crate::error::MetaError;
use crate::order::Position;
use crate::overlay::Read;
use crate::schema::Key;
use crate::stored::VersionHead;
use crate::versions;

/// A bucket and an object key in it.
pub(super) type Place<'a> = (BucketId, &'a str);

/// The fields of a new version, except its id, time and body.
pub(super) struct Content {
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub attributes: Attributes,
}

/// The source of a copy, and the metadata that overrides the source's.
pub(super) struct Source<'a> {
    pub place: Place<'a>,
    pub version: VersionId,
    /// The copy's attributes. `None` copies the source's, with `labels` as their labels.
    pub attributes: Option<Attributes>,
    pub labels: &'a [(Label, Bytes)],
    pub checksum: Option<&'a Checksum>,
}

impl Applier<'_> {
    /// Applies `Command::PutObject`: writes a new current version, if the condition and the quotas allow it.
    pub(super) fn put_object(
        &mut self,
        place: Place<'_>,
        condition: &WriteCondition,
        content: Content,
        body: &NewBody,
    ) -> Applied<Outcome> {
        check_key(place.1)?;
        require(content.attributes.has_good_labels())?;
        self.check_body(body, content.size)?;
        let versioning = self.check_bucket(place.0)?;
        let old = self.current(place)?;
        condition.judge(old.as_ref().map(|old| &old.etag))?;
        self.check_touch(body)?;
        self.check_quota_for_version(place, versioning, old.as_ref(), (content.size, 0))?;

        let body = self.write_body(body, content.size)?;
        Ok(Outcome::Version(self.add_version(place, versioning, content, body, old)?))
    }

    /// Applies `Command::CopyObject`: creates a version that shares the source's body.
    pub(super) fn copy_object(
        &mut self,
        source: Source<'_>,
        place: Place<'_>,
        condition: &WriteCondition,
        owner: UserId,
        inline_id: ManifestId,
    ) -> Applied<Outcome> {
        check_key(place.1)?;
        self.check_bucket(source.place.0)?;
        let versioning = self.check_bucket(place.0)?;
        let (_, from) = self.load_version(source.place, source.version)?.ok_or(Rejection::SourceChanged)?;
        if source.place == place && from.attributes.label(Label::Annotations).is_some() {
            // Annotations were added after the gateway read the source, and would be lost.
            return Err(Rejection::SourceChanged.into());
        }
        if let Body::Inline(_) = from.body {
            require(!self.overlay.contains(&self.keys.inline(inline_id))?)?;
        }
        let old = self.current(place)?;
        condition.judge(old.as_ref().map(|old| &old.etag))?;

        let mut attributes =
            source.attributes.unwrap_or(Attributes { labels: source.labels.to_vec(), ..from.attributes });
        require(attributes.has_good_labels())?;
        attributes.clear_replication();
        self.check_quota_for_copy(place, versioning, old.as_ref(), (&from.body, from.size))?;
        // Add the new reference before releasing the old one, so that a self-copy never leaves the body unreferenced.
        let body = self.share(&from.body, inline_id)?;
        let content = Content {
            size: from.size,
            etag: from.etag,
            checksum: source.checksum.cloned().or(from.checksum),
            owner,
            attributes,
        };
        Ok(Outcome::Version(self.add_version(place, versioning, content, body, old)?))
    }

    /// Applies `Command::RenameObject`: moves an object to another key of an unversioned bucket.
    pub(super) fn rename_object(
        &mut self,
        source: Place<'_>,
        version: VersionId,
        place: Place<'_>,
        replaces: Replaces,
        remembered: Option<(UploadId, [u8; 32])>,
    ) -> Applied<Outcome> {
        check_key(place.1)?;
        let versioning = self.check_bucket(place.0)?;
        // Versions cannot move from one key to another.
        require(versioning == Versioning::Unversioned && source != place)?;
        let slot = self.key_of(source);
        let record: Option<VersionRecord> = self.overlay.load(&slot)?;
        let mut record = record.filter(|record| record.version == version).ok_or(Rejection::SourceChanged)?;
        let old = self.current(place)?;
        let is_expected = match replaces {
            Replaces::Anything => true,
            Replaces::Nothing => old.is_none(),
            Replaces::Version(version) => old.as_ref().is_some_and(|old| old.version == version),
        };
        if !is_expected {
            return Err(Rejection::SourceChanged.into());
        }
        if let Some((id, _)) = remembered
            && self.overlay.contains(&self.keys.completed(place.0, b"", id))?
        {
            return Err(Rejection::Exists.into());
        }

        self.retire_current(place, versioning, old.as_ref())?;
        self.save_before_change(source, &slot)?;
        self.save_last_tags(source)?;
        self.overlay.delete(slot);
        record.attributes.clear_replication();
        // A new version id lets readers of the key's previous object detect the change.
        record.version = self.place;
        self.overlay.put(self.key_of(place), &record)?;
        self.count_delete(source.0)?;
        self.count_write(place.0)?;
        self.count_holding(place, Change::Hold, Holding::record(&record))?;
        self.count_holding(source, Change::Release, Holding::record(&record))?;
        if let Some((id, digest)) = remembered {
            self.remember_rename(place.0, id, digest, &record)?;
        }
        Ok(Outcome::Version(Box::new(record)))
    }

    /// Applies `Command::SetLabel`: sets or removes a label of a version, if the label still has the expected value.
    pub(super) fn set_label(
        &mut self,
        place: Place<'_>,
        version: VersionId,
        label: Label,
        (expected, value): (Option<&Bytes>, Option<&Bytes>),
    ) -> Applied<Outcome> {
        self.check_bucket(place.0)?;
        // These labels have their own commands and rules.
        require(!matches!(label, Label::Lock | Label::Annotations))?;
        let Some((slot, mut record)) = self.load_version(place, version)? else {
            let is_there = self.overlay.contains(&self.key_of(place))?;
            return Err(if is_there { Rejection::SourceChanged } else { Rejection::NoSuchKey }.into());
        };
        if record.attributes.label(label) != expected {
            return Err(Rejection::SourceChanged.into());
        }
        let lock = Lock::decode(record.attributes.label(Label::Lock));
        if label == Label::Encryption && !lock.lets_delete(self.state.expiry_time_ms(), false) {
            return Err(Rejection::Locked.into());
        }
        record.attributes.set_label(label, value.cloned());
        require(record.attributes.has_good_labels())?;
        if label != Label::Replication && expected != value {
            self.save_before_change(place, &slot)?;
        }
        self.overlay.put(slot, &record)?;
        Ok(Outcome::Done)
    }

    /// Returns the database key and record of a version, unless it is gone or is a delete marker.
    pub(super) fn load_version(
        &self,
        place: Place<'_>,
        version: VersionId,
    ) -> Result<Option<(Key, VersionRecord)>, MetaError> {
        let Some(slot) = versions::slot(&self.overlay, &self.keys, place, VersionSelector::Id(version))? else {
            return Ok(None);
        };
        let record: Option<VersionRecord> = self.overlay.load(&slot)?;
        Ok(record.filter(|record| !record.is_delete_marker()).map(|record| (slot, record)))
    }

    /// Loads the current version of an object, without its attributes.
    pub(super) fn current(&self, place: Place<'_>) -> Result<Option<VersionHead>, MetaError> {
        self.overlay.load(&self.key_of(place))
    }

    /// Makes a new version current in place of `old`, unless it is an [`Arrival`] that belongs beneath a newer version.
    /// The caller passes on its reference to `body`.
    pub(super) fn add_version(
        &mut self,
        place: Place<'_>,
        versioning: Versioning,
        content: Content,
        body: Body,
        old: Option<VersionHead>,
    ) -> Result<Box<VersionRecord>, MetaError> {
        let Content { size, etag, checksum, owner, mut attributes } = content;
        let arrival = Arrival::of(&attributes);
        // The new version holds no reference to the annotation set that a command may name.
        attributes.set_label(Label::Annotations, None);
        // A status belongs to the version that it was read from. The `replication` module sets the new one's.
        attributes.clear_replication();
        let (version, modified_ms, null) = (self.place, self.timestamp_ms, versioning != Versioning::Enabled);
        let mut record = VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null };
        if let Some(arrival) = &arrival {
            self.adopt(&mut record, arrival);
            if let Position::Beneath(version) = self.position_of(place, versioning, arrival)? {
                record.version = version;
                self.overlay.put(self.version_key(place, version), &record)?;
                self.count_version(place, &record)?;
                return Ok(Box::new(record));
            }
        }
        self.replace_current(place, versioning, old.as_ref(), &mut record)?;
        Ok(Box::new(record))
    }

    /// Stores `record` as the current version in place of `old`.
    pub(super) fn replace_current(
        &mut self,
        place: Place<'_>,
        versioning: Versioning,
        old: Option<&VersionHead>,
        record: &mut VersionRecord,
    ) -> Result<(), MetaError> {
        self.order_as_newest(place, versioning, record)?;
        self.retire_current(place, versioning, old)?;
        self.overlay.put(self.key_of(place), record)?;
        self.count_write(place.0)?;
        self.count_version(place, record)
    }

    fn count_version(&mut self, place: Place<'_>, record: &VersionRecord) -> Result<(), MetaError> {
        increase(&mut self.state.statistics.objects, 1);
        increase(&mut self.state.statistics.object_bytes, record.size);
        self.count_holding(place, Change::Hold, Holding::record(record))
    }

    /// Returns the database key of the current version.
    pub(super) fn key_of(&self, (bucket, key): Place<'_>) -> Key {
        self.keys.current(bucket, key.as_bytes())
    }
}

#[cfg(test)]
#[path = "objects_test.rs"]
mod tests;
