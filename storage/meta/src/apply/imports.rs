//! Completes an import's upload, and replaces the content of a version in place.
//!
//! A replacement is no write of a client: it emits no event, is not replicated, and no quota blocks it. History keeps
//! the old content.

use cairn_storage_api::meta::command::{CommandOutcome, CompleteImport, Rejection, ReplacedVersion, ReplacementKind};
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::{ObjectAttributes, StoredBody, VersionLabel, VersionLock, VersionRecord};

use super::ledger::{HeldContent, HoldChange};
use super::objects::NewVersionFields;
use super::uploads::CompleteUploadArgs;
use super::{ApplyResult, CommandApplier, require_valid};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::schema::DbKey;

impl CommandApplier<'_> {
    /// Applies `Command::CompleteImport`.
    pub(super) fn complete_import(&mut self, import: &CompleteImport) -> ApplyResult<CommandOutcome> {
        let complete = CompleteUploadArgs {
            upload: import.upload,
            parts: &import.parts,
            manifest: import.manifest,
            size: import.size,
            etag: import.etag,
            checksum: import.checksum.as_ref(),
            request_digest: import.request_digest,
            has_foreign_etag: import.has_foreign_etag,
            replacement: import.replacement,
        };
        self.complete_upload(ObjectRef::new(import.bucket, &import.key), &import.condition, complete)
    }

    /// Returns the version whose content the upload with these attributes replaces, if it may. Returns `None` for an
    /// ordinary upload.
    pub(super) fn load_replaceable_version(
        &self,
        object: ObjectRef<'_>,
        upload: &ObjectAttributes,
        complete: &CompleteUploadArgs<'_>,
    ) -> ApplyResult<Option<(DbKey, VersionRecord)>> {
        require_valid(upload.label(VersionLabel::Replaces).is_some() == complete.replacement.is_some())?;
        let Some(kind) = complete.replacement else { return Ok(None) };
        let target = ReplacedVersion::from_upload_attributes(upload).ok_or(Rejection::Invalid)?;
        // The parts are encrypted with the data key that the version had when the upload began.
        let is_unchanged = |record: &VersionRecord| {
            ReplacedVersion::from_record(record) == target
                && record.attributes.label(VersionLabel::Encryption) == upload.label(VersionLabel::Encryption)
        };
        let version = self.load_non_marker_version(object, target.version)?;
        let (db_key, record) =
            version.filter(|(_, record)| is_unchanged(record)).ok_or(Rejection::PreconditionFailed)?;
        require_valid(record.size == complete.size)?;
        let lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
        if kind == ReplacementKind::Overwrite && !lock.allows_delete(self.state.expiry_time_ms(), false) {
            return Err(Rejection::Locked.into());
        }
        Ok(Some((db_key, record)))
    }

    /// Gives a version the body, ETag and checksum of `content`. The caller passes on its reference to `body`.
    pub(super) fn replace_content(
        &mut self,
        object: ObjectRef<'_>,
        (db_key, mut record): (DbKey, VersionRecord),
        content: NewVersionFields,
        body: StoredBody,
    ) -> Result<Box<VersionRecord>, MetaError> {
        self.save_history_before_change(object, &db_key)?;
        self.adjust_usage_and_ledger(object, HoldChange::Release, HeldContent::for_record(&record))?;
        self.release_body(&record.body)?;
        if content.etag != record.etag {
            // Without a label, the version's identity at other sites would follow from its new ETag.
            Lineage::from_record(&record).set_as_label_on(&mut record);
        }
        let foreign_etag = content.attributes.label(VersionLabel::ForeignETag).cloned();
        record.attributes.set_label(VersionLabel::ForeignETag, foreign_etag);
        let record = VersionRecord { body, etag: content.etag, checksum: content.checksum, ..record };
        self.adjust_usage_and_ledger(object, HoldChange::Hold, HeldContent::for_record(&record))?;
        self.overlay.put(db_key, &record)?;
        Ok(Box::new(record))
    }
}

#[cfg(test)]
#[path = "imports_test.rs"]
mod tests;
