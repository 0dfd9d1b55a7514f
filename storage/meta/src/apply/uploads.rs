//! Multipart upload commands. Parts stay where they were written: Complete creates a manifest of their manifests, which
//! takes over the references to them.

use cairn_storage_api::meta::command::{NamedPart, NewBody, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::record::{
    Amount, Attributes, Body, Checksum, ChecksumAlgorithm, ChecksumKind, CompletedUpload, ETag, Label, PartRecord,
    UploadRecord, VersionRecord,
};
use cairn_storage_base::types::{BucketId, ManifestId, UnixMillis, UploadId, UserId};

use super::counter::less;
use super::objects::{Content, Place};
use super::{Applied, Applier, check_key, decrease, increase, require};
use crate::error::MetaError;
use crate::manifest;
use crate::overlay::Read;
use crate::schema::PREFIX_LEN;
use crate::stored::{self, KeySuffix, ManifestHeader, ManifestKind, PartEntry, PartPage, UploadCount, UploadHandle};

/// The most parts of an upload. Source: the S3 user guide, "Amazon S3 multipart upload limits".
pub(super) const MAX_PARTS: usize = 10_000;

/// The arguments of `Command::PutPart`.
pub(super) struct NewPart<'a> {
    pub number: u16,
    pub id: ManifestId,
    pub size: u64,
    pub md5: [u8; 16],
    pub checksum: &'a Option<Checksum>,
    pub body: &'a NewBody,
}

/// The arguments of `Command::CompleteUpload`.
pub(super) struct Complete<'a> {
    pub upload: UploadId,
    pub parts: &'a [NamedPart],
    pub manifest: ManifestId,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<&'a Checksum>,
    pub request_digest: [u8; 32],
}

impl Applier<'_> {
    /// Applies `Command::CreateUpload` and its variants. `most` limits the bucket's open uploads; 0 means no limit.
    pub(super) fn create_upload(
        &mut self,
        (bucket, key): Place<'_>,
        upload: UploadId,
        owner: UserId,
        attributes: Attributes,
        checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
        most: u32,
    ) -> Applied<Outcome> {
        check_key(key)?;
        require(attributes.has_good_labels() && WriteCondition::of_upload(&attributes).is_ok())?;
        self.check_bucket(bucket)?;
        let handle = self.keys.upload_handle(bucket, key.as_bytes(), upload);
        if self.overlay.contains(&handle)? {
            return Err(Rejection::Exists.into());
        }
        let count = match self.overlay.load(&self.keys.upload_count(bucket))? {
            Some(UploadCount(count)) => count,
            // No counter yet: this is the bucket's first upload, or the first since a release that kept no count.
            None => self.overlay.scan(&self.keys.uploads_of(bucket, b""), usize::MAX)?.len() as u64,
        };
        if most > 0 && count >= u64::from(most) {
            return Err(Rejection::LimitExceeded.into());
        }

        self.overlay.put(self.keys.upload_count(bucket), &UploadCount(count.saturating_add(1)))?;
        let initiated_ms = self.timestamp_ms;
        let record = UploadRecord { id: upload, key: key.to_owned(), owner, initiated_ms, attributes, checksum };
        self.overlay.put(handle, &UploadHandle { initiated_ms })?;
        self.overlay.put(self.keys.upload(bucket, key.as_bytes(), initiated_ms, upload), &record)?;
        increase(&mut self.state.statistics.open_uploads, 1);
        Ok(Outcome::Done)
    }

    /// Applies `Command::CreateUploadBy`: runs `create` and counts the upload against `user`. Uploads created by the
    /// older commands count against no user, in every release.
    pub(super) fn count_upload(
        &mut self,
        bucket: BucketId,
        upload: UploadId,
        (user, most): (UserId, u32),
        create: impl FnOnce(&mut Self) -> Applied<Outcome>,
    ) -> Applied<Outcome> {
        // Check the bucket first: a bucket of this name may have been recreated in another group.
        self.check_bucket(bucket)?;
        let count = self.uploads_of_user(user)?;
        if most > 0 && count >= u64::from(most) {
            return Err(Rejection::TooManyUploads.into());
        }
        let outcome = create(self)?;
        self.overlay.put(self.keys.upload_user(upload), &user)?;
        self.overlay.put(self.keys.user_upload_count(user), &UploadCount(count.saturating_add(1)))?;
        Ok(outcome)
    }

    fn uploads_of_user(&self, user: UserId) -> Result<u64, MetaError> {
        Ok(self.overlay.load(&self.keys.user_upload_count(user))?.map_or(0, |UploadCount(count)| count))
    }

    /// Applies `Command::PutPart`: stores a part, replacing any with the same number.
    pub(super) fn put_part(&mut self, place: Place<'_>, upload: UploadId, part: NewPart<'_>) -> Applied<Outcome> {
        let NewPart { number, id, size, md5, checksum, body } = part;
        require((1..=MAX_PARTS).contains(&usize::from(number)))?;
        // Parts are never inline: readers of multipart objects expect only chunks.
        require(match body {
            NewBody::Empty => true,
            NewBody::Inline { .. } => false,
            NewBody::Chunks { id: body, .. } => *body == id,
        })?;
        self.check_body(body, size)?;
        self.check_bucket(place.0)?;
        self.initiated(place, upload)?;
        self.check_touch(body)?;

        let slot = self.keys.part(upload, number);
        let old: Option<PartRecord> = self.overlay.load(&slot)?;
        let old_size = old.as_ref().map_or(0, |old| old.size);
        self.check_quota_for_part(place.0, size, old_size)?;
        if let Some(old) = old {
            self.release(&old.body)?;
        }
        self.adjust_usage(place, decrease, Amount::bytes(old_size))?;
        self.adjust_usage(place, increase, Amount::bytes(size))?;
        let body = self.write_body(body, size)?;
        let modified_ms = self.timestamp_ms;
        let record = PartRecord { number, id, modified_ms, size, md5, checksum: checksum.clone(), body };
        self.overlay.put(slot, &record)?;
        Ok(Outcome::Part(Box::new(record)))
    }

    /// Applies `Command::CompleteUpload`: creates a version from the listed parts, and releases the other parts. Both
    /// `condition` and the condition that the upload was created with must hold.
    pub(super) fn complete_upload(
        &mut self,
        place: Place<'_>,
        condition: &WriteCondition,
        complete: Complete<'_>,
    ) -> Applied<Outcome> {
        let Complete { upload, parts, manifest, size, etag, checksum, .. } = complete;
        require(!parts.is_empty() && parts.len() <= MAX_PARTS)?;
        require(parts.is_sorted_by(|one, next| one.number < next.number))?;
        require(!self.overlay.contains(&self.keys.manifest(manifest))?)?;
        let versioning = self.check_bucket(place.0)?;
        let initiated_ms = self.initiated(place, upload)?;
        let (entries, others) = self.named_parts(upload, parts)?;
        require(entries.iter().try_fold(0u64, |sum, entry| sum.checked_add(entry.size)) == Some(size))?;
        let old = self.current(place)?;
        let current_etag = old.as_ref().map(|old| &old.etag);
        condition.judge(current_etag)?;
        WriteCondition::of_upload(&self.upload_record(place, initiated_ms, upload)?.attributes)?.judge(current_etag)?;
        let in_parts = others.iter().fold(size, |sum, part| sum.saturating_add(part.size));
        self.check_quota_for_version(place, versioning, old.as_ref(), (size, in_parts))?;

        self.adjust_usage(place, decrease, Amount::bytes(in_parts))?;
        for part in &others {
            self.release(&part.body)?;
            self.overlay.delete(self.keys.part(upload, part.number));
        }
        for entry in &entries {
            self.overlay.delete(self.keys.part(upload, entry.number));
        }
        let mut record = self.close_upload(place, initiated_ms, upload)?;
        record.attributes.set_label(Label::Initiator, None);
        record.attributes.set_label(Label::Condition, None);
        self.lock_by_default(place.0, &mut record.attributes)?;
        self.write_parts(manifest, size, &entries)?;
        let content =
            Content { size, etag, checksum: checksum.cloned(), owner: record.owner, attributes: record.attributes };
        let added = self.add_version(place, versioning, content, Body::Manifest(manifest), old)?;
        let completed = CompletedUpload {
            id: upload,
            key: place.1.to_owned(),
            completed_ms: self.state.time_ms,
            request_digest: complete.request_digest,
            etag,
            version: added.version,
            size,
            checksum: checksum.cloned(),
        };
        self.remember(place.0, &completed)?;
        Ok(Outcome::Version(added))
    }

    /// Applies `Command::AbortUpload`: removes an upload and releases its parts.
    pub(super) fn abort_upload(&mut self, place: Place<'_>, upload: UploadId) -> Applied<Outcome> {
        self.check_bucket(place.0)?;
        let initiated_ms = self.initiated(place, upload)?;
        for part in self.parts(upload, usize::MAX)? {
            self.adjust_usage(place, decrease, Amount::bytes(part.size))?;
            self.release(&part.body)?;
            self.overlay.delete(self.keys.part(upload, part.number));
        }
        self.close_upload(place, initiated_ms, upload)?;
        Ok(Outcome::Done)
    }

    /// Returns when an open upload was initiated; `Rejection::NoSuchUpload` if it is not open.
    fn initiated(&self, (bucket, key): Place<'_>, upload: UploadId) -> Applied<UnixMillis> {
        let handle: Option<UploadHandle> =
            self.overlay.load(&self.keys.upload_handle(bucket, key.as_bytes(), upload))?;
        Ok(handle.ok_or(Rejection::NoSuchUpload)?.initiated_ms)
    }

    /// Loads the record of an upload that is known to be open.
    fn upload_record(
        &self,
        (bucket, key): Place<'_>,
        initiated_ms: UnixMillis,
        upload: UploadId,
    ) -> Result<UploadRecord, MetaError> {
        let slot = self.keys.upload(bucket, key.as_bytes(), initiated_ms, upload);
        self.overlay.load(&slot)?.ok_or_else(|| MetaError::corrupt("upload", &slot.bytes))
    }

    /// The first `limit` parts of an upload.
    pub(super) fn parts(&self, upload: UploadId, limit: usize) -> Result<Vec<PartRecord>, MetaError> {
        let pairs = self.overlay.scan(&self.keys.parts_of(upload, 0), limit)?;
        pairs.iter().map(|(key, value)| stored::decode(value, key)).collect()
    }

    /// Returns the listed parts as manifest entries, and the upload's remaining parts.
    fn named_parts(&self, upload: UploadId, named: &[NamedPart]) -> Applied<(Vec<PartEntry>, Vec<PartRecord>)> {
        let mut named = named.iter().peekable();
        let (mut entries, mut others) = (Vec::with_capacity(named.len()), Vec::new());
        for part in self.parts(upload, usize::MAX)? {
            if named.next_if(|named| named.number == part.number && named.id == part.id).is_some() {
                let PartRecord { number, size, body, checksum, .. } = part;
                entries.push(PartEntry { number, size, body, checksum });
            } else {
                others.push(part);
            }
        }
        // Both lists are sorted by number, so a missing or changed part leaves itself and all later ones unmatched.
        if named.next().is_some() {
            return Err(Rejection::UploadChanged.into());
        }
        Ok((entries, others))
    }

    pub(super) fn write_parts(&mut self, id: ManifestId, size: u64, entries: &[PartEntry]) -> Result<(), MetaError> {
        let mut index = Vec::new();
        for (place, page) in manifest::pages(entries) {
            index.extend(page.first().map(|entry| (entry.number, place)));
            self.overlay.put(self.keys.page(id, place), &PartPage(page.to_vec()))?;
        }
        let count = u16::try_from(entries.len()).unwrap_or(u16::MAX);
        self.write_manifest(id, &ManifestHeader::new(size, ManifestKind::Parts { count, index }))
    }

    /// Removes an upload's records. Its parts must already be deleted or owned by a manifest.
    pub(super) fn close_upload(
        &mut self,
        (bucket, key): Place<'_>,
        initiated_ms: UnixMillis,
        upload: UploadId,
    ) -> Result<UploadRecord, MetaError> {
        let record = self.upload_record((bucket, key), initiated_ms, upload)?;
        self.overlay.delete(self.keys.upload(bucket, key.as_bytes(), initiated_ms, upload));
        self.overlay.delete(self.keys.upload_handle(bucket, key.as_bytes(), upload));
        if let Some(UploadCount(count)) = self.overlay.load(&self.keys.upload_count(bucket))? {
            self.overlay.put(self.keys.upload_count(bucket), &UploadCount(less(count, 1)))?;
        }
        if let Some(user) = self.overlay.load::<UserId>(&self.keys.upload_user(upload))? {
            self.overlay.delete(self.keys.upload_user(upload));
            match self.uploads_of_user(user)? {
                0 | 1 => self.overlay.delete(self.keys.user_upload_count(user)),
                count => self.overlay.put(self.keys.user_upload_count(user), &UploadCount(count - 1))?,
            }
        }
        decrease(&mut self.state.statistics.open_uploads, 1);
        Ok(record)
    }

    /// Records a completed upload, so that a repeated Complete gets the same response.
    fn remember(&mut self, bucket: BucketId, completed: &CompletedUpload) -> Result<(), MetaError> {
        let slot = self.keys.completed(bucket, completed.key.as_bytes(), completed.id);
        let suffix = KeySuffix(bytes::Bytes::copy_from_slice(&slot.bytes[PREFIX_LEN..]));
        self.overlay.put(self.keys.completed_order(completed.completed_ms, completed.id), &suffix)?;
        self.overlay.put(slot, completed)
    }

    /// Records a completed rename, so that a repeated one gets the same response.
    pub(super) fn remember_rename(
        &mut self,
        bucket: BucketId,
        id: UploadId,
        request_digest: [u8; 32],
        record: &VersionRecord,
    ) -> Result<(), MetaError> {
        let completed = CompletedUpload {
            id,
            key: String::new(),
            completed_ms: self.state.time_ms,
            request_digest,
            etag: record.etag,
            version: record.version,
            size: record.size,
            checksum: None,
        };
        self.remember(bucket, &completed)
    }
}

#[cfg(test)]
#[path = "uploads_test.rs"]
mod tests;
