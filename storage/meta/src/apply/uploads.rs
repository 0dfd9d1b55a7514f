//! Multipart upload commands. Parts stay where they were written: Complete creates a manifest of their manifests, which
//! takes over the references to them.

use cairn_storage_api::meta::command::{
    CommandOutcome, CompletedPartRef, NewBody, Rejection, ReplacementKind, WriteCondition,
};
use cairn_storage_api::meta::record::{
    Checksum, ChecksumAlgorithm, ChecksumKind, CompletedUpload, ETag, ObjectAttributes, PartRecord, StoredBody,
    UploadRecord, UsageAmount, VersionLabel, VersionRecord,
};
use cairn_storage_base::types::{BucketId, ManifestId, UnixMillis, UploadId, UserId};

use super::counter::subtract_or_report_underflow;
use super::objects::NewVersionFields;
use super::{ApplyResult, CommandApplier, add_saturating, check_object_key, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::paging;
use crate::schema::KEY_PREFIX_LEN;
use crate::stored::{self, KeySuffix, ManifestHeader, ManifestKind, PartEntry, PartPage, UploadCount, UploadHandle};

/// The most parts of an upload. Source: the S3 user guide, "Amazon S3 multipart upload limits".
pub(super) const MAX_PARTS: usize = 10_000;

/// The arguments of `Command::PutPart`.
pub(super) struct PutPartArgs<'a> {
    pub number: u16,
    pub id: ManifestId,
    pub size: u64,
    pub md5: [u8; 16],
    pub checksum: &'a Option<Checksum>,
    pub body: &'a NewBody,
}

/// The arguments of `Command::CompleteUpload` and `Command::CompleteImport`.
pub(super) struct CompleteUploadArgs<'a> {
    pub upload: UploadId,
    pub parts: &'a [CompletedPartRef],
    pub manifest: ManifestId,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<&'a Checksum>,
    pub request_digest: [u8; 32],
    pub has_foreign_etag: bool,
    pub replacement: Option<ReplacementKind>,
}

impl CommandApplier<'_> {
    /// Applies `Command::CreateUpload` and its variants. `max_uploads` limits the bucket's open uploads; 0 means no limit.
    pub(super) fn create_upload(
        &mut self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        upload: UploadId,
        owner: UserId,
        attributes: ObjectAttributes,
        checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
        max_uploads: u32,
    ) -> ApplyResult<CommandOutcome> {
        check_object_key(key)?;
        require_valid(attributes.has_valid_labels() && WriteCondition::from_upload_attributes(&attributes).is_ok())?;
        self.require_live_bucket(bucket)?;
        let handle = self.keys.upload_initiation_time_key(bucket, key.as_bytes(), upload);
        if self.overlay.contains(&handle)? {
            return Err(Rejection::Exists.into());
        }
        let count = match self.overlay.load(&self.keys.upload_count(bucket))? {
            Some(UploadCount(count)) => count,
            // No counter yet: this is the bucket's first upload, or the first since a release that kept no count.
            None => self.overlay.scan(&self.keys.uploads_with_prefix(bucket, b""), usize::MAX)?.len() as u64,
        };
        if max_uploads > 0 && count >= u64::from(max_uploads) {
            return Err(Rejection::LimitExceeded.into());
        }

        self.overlay.put(self.keys.upload_count(bucket), &UploadCount(count.saturating_add(1)))?;
        let initiated_ms = self.timestamp_ms;
        let record = UploadRecord { id: upload, key: key.to_owned(), owner, initiated_ms, attributes, checksum };
        self.overlay.put(handle, &UploadHandle { initiated_ms })?;
        self.overlay.put(self.keys.upload_record_key(bucket, key.as_bytes(), initiated_ms, upload), &record)?;
        add_saturating(&mut self.state.statistics.open_uploads, 1);
        Ok(CommandOutcome::Done)
    }

    /// Applies `Command::CreateUploadBy`: runs `create` and counts the upload against `user`. Uploads created by the
    /// older commands count against no user, in every release.
    pub(super) fn create_upload_within_user_limit(
        &mut self,
        bucket: BucketId,
        upload: UploadId,
        user: UserId,
        max_uploads: u32,
        create: impl FnOnce(&mut Self) -> ApplyResult<CommandOutcome>,
    ) -> ApplyResult<CommandOutcome> {
        // Check the bucket first: a bucket of this name may have been recreated in another group.
        self.require_live_bucket(bucket)?;
        let count = self.count_user_uploads(user)?;
        if max_uploads > 0 && count >= u64::from(max_uploads) {
            return Err(Rejection::TooManyUploads.into());
        }
        let outcome = create(self)?;
        self.overlay.put(self.keys.upload_user_key(upload), &user)?;
        self.overlay.put(self.keys.user_upload_count_key(user), &UploadCount(count.saturating_add(1)))?;
        Ok(outcome)
    }

    fn count_user_uploads(&self, user: UserId) -> Result<u64, MetaError> {
        Ok(self.overlay.load(&self.keys.user_upload_count_key(user))?.map_or(0, |UploadCount(count)| count))
    }

    /// Applies `Command::PutPart`: stores a part, replacing any with the same number.
    pub(super) fn put_part(
        &mut self,
        object: ObjectRef<'_>,
        upload: UploadId,
        part: PutPartArgs<'_>,
    ) -> ApplyResult<CommandOutcome> {
        let PutPartArgs { number, id, size, md5, checksum, body } = part;
        require_valid((1..=MAX_PARTS).contains(&usize::from(number)))?;
        // Parts are never inline: readers of multipart objects expect only chunks.
        require_valid(match body {
            NewBody::Empty => true,
            NewBody::Inline { .. } => false,
            NewBody::Chunks { id: body, .. } => *body == id,
        })?;
        self.check_body(body, size)?;
        self.require_live_bucket(object.bucket)?;
        let initiated_ms = self.require_open_upload(object, upload)?;
        self.check_chunks_recently_touched(body)?;

        let db_key = self.keys.part(upload, number);
        let old: Option<PartRecord> = self.overlay.load(&db_key)?;
        let old_size = old.as_ref().map_or(0, |old| old.size);
        // A replacement takes the place of as many bytes, so a full quota does not block its parts.
        if let Err(failure) = self.check_quota_for_byte_change(object.bucket, size, old_size)
            && self.load_upload_record(object, initiated_ms, upload)?.attributes.label(VersionLabel::Replaces).is_none()
        {
            return Err(failure);
        }
        if let Some(old) = old {
            self.release_body(&old.body)?;
        }
        self.adjust_usage(object, subtract_saturating, UsageAmount::from_bytes(old_size))?;
        self.adjust_usage(object, add_saturating, UsageAmount::from_bytes(size))?;
        let body = self.write_body(body, size)?;
        let modified_ms = self.timestamp_ms;
        let record = PartRecord { number, id, modified_ms, size, md5, checksum: checksum.clone(), body };
        self.overlay.put(db_key, &record)?;
        Ok(CommandOutcome::Part(Box::new(record)))
    }

    /// Applies `Command::CompleteUpload`: creates a version from the listed parts, and releases the other parts. Both
    /// `condition` and the condition that the upload was created with must hold.
    pub(super) fn complete_upload(
        &mut self,
        object: ObjectRef<'_>,
        condition: &WriteCondition,
        complete: CompleteUploadArgs<'_>,
    ) -> ApplyResult<CommandOutcome> {
        let CompleteUploadArgs { upload, parts, manifest, size, etag, checksum, .. } = complete;
        require_valid(!parts.is_empty() && parts.len() <= MAX_PARTS)?;
        require_valid(parts.is_sorted_by(|one, next| one.number < next.number))?;
        require_valid(!self.overlay.contains(&self.keys.manifest_header_key(manifest))?)?;
        let versioning = self.require_live_bucket(object.bucket)?;
        let initiated_ms = self.require_open_upload(object, upload)?;
        let (entries, unlisted) = self.partition_listed_parts(upload, parts)?;
        require_valid(entries.iter().try_fold(0u64, |sum, entry| sum.checked_add(entry.size)) == Some(size))?;
        let old = self.load_current_head(object)?;
        let current_etag = old.as_ref().map(|old| &old.etag);
        condition.check(current_etag)?;
        let attributes = self.load_upload_record(object, initiated_ms, upload)?.attributes;
        WriteCondition::from_upload_attributes(&attributes)?.check(current_etag)?;
        let replaced = self.load_replaceable_version(object, &attributes, &complete)?;
        let parts_bytes = unlisted.iter().fold(size, |sum, part| sum.saturating_add(part.size));
        if replaced.is_none() {
            self.check_quota_for_version(object, versioning, old.as_ref(), size, parts_bytes)?;
        }

        self.adjust_usage(object, subtract_saturating, UsageAmount::from_bytes(parts_bytes))?;
        for part in &unlisted {
            self.release_body(&part.body)?;
            self.overlay.delete(self.keys.part(upload, part.number));
        }
        for entry in &entries {
            self.overlay.delete(self.keys.part(upload, entry.number));
        }
        let mut record = self.remove_upload_records(object, initiated_ms, upload)?;
        record.attributes.set_label(VersionLabel::Initiator, None);
        record.attributes.set_label(VersionLabel::Condition, None);
        if complete.has_foreign_etag {
            record.attributes.set_label(VersionLabel::ForeignETag, Some(bytes::Bytes::new()));
        }
        self.apply_default_retention(object.bucket, &mut record.attributes)?;
        self.write_parts_manifest(manifest, size, &entries)?;
        let content = NewVersionFields {
            size,
            etag,
            checksum: checksum.cloned(),
            owner: record.owner,
            attributes: record.attributes,
        };
        let new_version = match replaced {
            Some(replaced) => self.replace_content(object, replaced, content, StoredBody::Manifest(manifest))?,
            None => self.add_version(object, versioning, content, StoredBody::Manifest(manifest), old)?,
        };
        let completed = CompletedUpload {
            id: upload,
            key: object.key.to_owned(),
            completed_ms: self.state.time_ms,
            request_digest: complete.request_digest,
            etag,
            version: new_version.version,
            size,
            checksum: checksum.cloned(),
        };
        self.record_completed_upload(object.bucket, &completed)?;
        Ok(CommandOutcome::Version(new_version))
    }

    /// Applies `Command::AbortUpload`: removes an upload and releases its parts.
    pub(super) fn abort_upload(&mut self, object: ObjectRef<'_>, upload: UploadId) -> ApplyResult<CommandOutcome> {
        self.require_live_bucket(object.bucket)?;
        let initiated_ms = self.require_open_upload(object, upload)?;
        for part in self.load_upload_parts(upload, usize::MAX)? {
            self.adjust_usage(object, subtract_saturating, UsageAmount::from_bytes(part.size))?;
            self.release_body(&part.body)?;
            self.overlay.delete(self.keys.part(upload, part.number));
        }
        self.remove_upload_records(object, initiated_ms, upload)?;
        Ok(CommandOutcome::Done)
    }

    /// Returns when an open upload was initiated; `Rejection::NoSuchUpload` if it is not open.
    fn require_open_upload(
        &self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        upload: UploadId,
    ) -> ApplyResult<UnixMillis> {
        let handle: Option<UploadHandle> =
            self.overlay.load(&self.keys.upload_initiation_time_key(bucket, key.as_bytes(), upload))?;
        Ok(handle.ok_or(Rejection::NoSuchUpload)?.initiated_ms)
    }

    /// Loads the record of an upload that is known to be open.
    fn load_upload_record(
        &self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        initiated_ms: UnixMillis,
        upload: UploadId,
    ) -> Result<UploadRecord, MetaError> {
        let db_key = self.keys.upload_record_key(bucket, key.as_bytes(), initiated_ms, upload);
        self.overlay.load(&db_key)?.ok_or_else(|| MetaError::corrupt("upload", &db_key.bytes))
    }

    /// The first `limit` parts of an upload.
    pub(super) fn load_upload_parts(&self, upload: UploadId, limit: usize) -> Result<Vec<PartRecord>, MetaError> {
        let pairs = self.overlay.scan(&self.keys.parts_after(upload, 0), limit)?;
        pairs.iter().map(|(key, value)| stored::decode(value, key)).collect()
    }

    /// Returns the listed parts as manifest entries, and the upload's remaining parts.
    fn partition_listed_parts(
        &self,
        upload: UploadId,
        listed: &[CompletedPartRef],
    ) -> ApplyResult<(Vec<PartEntry>, Vec<PartRecord>)> {
        let mut listed = listed.iter().peekable();
        let mut entries = Vec::with_capacity(listed.len());
        let mut unlisted = Vec::new();
        for part in self.load_upload_parts(upload, usize::MAX)? {
            if listed.next_if(|listed| listed.number == part.number && listed.id == part.id).is_some() {
                let PartRecord { number, size, body, checksum, .. } = part;
                entries.push(PartEntry { number, size, body, checksum });
            } else {
                unlisted.push(part);
            }
        }
        // Both lists are sorted by number, so a missing or changed part leaves itself and all later ones unmatched.
        if listed.next().is_some() {
            return Err(Rejection::UploadChanged.into());
        }
        Ok((entries, unlisted))
    }

    pub(super) fn write_parts_manifest(
        &mut self,
        id: ManifestId,
        size: u64,
        entries: &[PartEntry],
    ) -> Result<(), MetaError> {
        let mut index = Vec::new();
        for (page_position, page) in paging::split_into_pages(entries) {
            index.extend(page.first().map(|entry| (entry.number, page_position)));
            self.overlay.put(self.keys.manifest_page(id, page_position), &PartPage(page.to_vec()))?;
        }
        let count = u16::try_from(entries.len()).unwrap_or(u16::MAX);
        self.write_new_manifest_header(id, &ManifestHeader::new(size, ManifestKind::Parts { count, index }))
    }

    /// Removes an upload's records. Its parts must already be deleted or owned by a manifest.
    pub(super) fn remove_upload_records(
        &mut self,
        ObjectRef { bucket, key }: ObjectRef<'_>,
        initiated_ms: UnixMillis,
        upload: UploadId,
    ) -> Result<UploadRecord, MetaError> {
        let record = self.load_upload_record(ObjectRef::new(bucket, key), initiated_ms, upload)?;
        self.overlay.delete(self.keys.upload_record_key(bucket, key.as_bytes(), initiated_ms, upload));
        self.overlay.delete(self.keys.upload_initiation_time_key(bucket, key.as_bytes(), upload));
        if let Some(UploadCount(count)) = self.overlay.load(&self.keys.upload_count(bucket))? {
            self.overlay.put(self.keys.upload_count(bucket), &UploadCount(subtract_or_report_underflow(count, 1)))?;
        }
        if let Some(user) = self.overlay.load::<UserId>(&self.keys.upload_user_key(upload))? {
            self.overlay.delete(self.keys.upload_user_key(upload));
            match self.count_user_uploads(user)? {
                0 | 1 => self.overlay.delete(self.keys.user_upload_count_key(user)),
                count => self.overlay.put(self.keys.user_upload_count_key(user), &UploadCount(count - 1))?,
            }
        }
        subtract_saturating(&mut self.state.statistics.open_uploads, 1);
        Ok(record)
    }

    /// Records a completed upload, so that a repeated Complete gets the same response.
    fn record_completed_upload(&mut self, bucket: BucketId, completed: &CompletedUpload) -> Result<(), MetaError> {
        let db_key = self.keys.completed_upload(bucket, completed.key.as_bytes(), completed.id);
        let suffix = KeySuffix(bytes::Bytes::copy_from_slice(&db_key.bytes[KEY_PREFIX_LEN..]));
        self.overlay.put(self.keys.completed_order(completed.completed_ms, completed.id), &suffix)?;
        self.overlay.put(db_key, completed)
    }

    /// Records a completed rename, so that a repeated one gets the same response.
    pub(super) fn record_completed_rename(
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
        self.record_completed_upload(bucket, &completed)
    }
}

#[cfg(test)]
#[path = "uploads_test.rs"]
mod tests;
