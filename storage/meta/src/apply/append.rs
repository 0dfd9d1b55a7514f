//! Appends to objects. Each append adds one part. Existing data does not move, except that an inline body is rewritten
//! as chunks.
//!
//! Of several appends at the same offset, one succeeds. An append changes neither existing bytes nor copies of the
//! object.

use cairn_storage_api::meta::command::{CommandOutcome, NewBody, Rejection, WriteCondition};
use cairn_storage_api::meta::record::{
    Checksum, ChecksumKind, ETag, StoredBody, UsageAmount, VersionRecord, Versioning,
};
use cairn_storage_base::types::{ManifestId, VersionId};

use super::ledger::{HeldContent, HoldChange};
use super::uploads::MAX_PARTS;
use super::{ApplyResult, CommandApplier, add_saturating, require_valid};
use crate::error::MetaError;
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::paging::ENTRIES_PER_PAGE;
use crate::schema::PagePosition;
use crate::stored::{ManifestHeader, ManifestKind, PartEntry, PartPage};

/// The arguments of `Command::AppendObject`.
pub(super) struct AppendArgs<'a> {
    pub version: VersionId,
    pub rechunked_body: Option<&'a NewBody>,
    pub size: u64,
    pub part_checksum: Option<&'a Checksum>,
    pub body: &'a NewBody,
    pub manifest: ManifestId,
    pub etag: ETag,
    pub checksum: Option<&'a Checksum>,
}

impl CommandApplier<'_> {
    /// Applies `Command::AppendObject`: adds a part to an object's current version.
    pub(super) fn append_object(
        &mut self,
        object: ObjectRef<'_>,
        condition: &WriteCondition,
        append: AppendArgs<'_>,
    ) -> ApplyResult<CommandOutcome> {
        let AppendArgs { version, rechunked_body, size, body, manifest, .. } = append;
        require_valid(has_distinct_ids_and_no_inline(manifest, [Some(body), rechunked_body]))?;
        self.check_body(body, size)?;
        let versioning = self.require_live_bucket(object.bucket)?;
        // Appending works in place, and a versioned bucket must preserve the old version.
        require_valid(versioning == Versioning::Unversioned)?;
        let db_key = self.current_version_key(object);
        let record: Option<VersionRecord> = self.overlay.load(&db_key)?;
        condition.check(record.as_ref().map(|record| &record.etag))?;
        let mut record = record.filter(|record| record.version == version).ok_or(Rejection::SourceChanged)?;
        require_valid(matches!(record.body, StoredBody::Inline(_)) == rechunked_body.is_some())?;
        if let Some(rechunked_body) = rechunked_body {
            self.check_body(rechunked_body, record.size)?;
            self.check_chunks_recently_touched(rechunked_body)?;
        }
        self.check_chunks_recently_touched(body)?;
        require_valid(!self.overlay.contains(&self.keys.manifest_header_key(manifest))?)?;
        let new_size = record.size.checked_add(size).ok_or(Rejection::Invalid)?;
        if self.load_parts_manifest(&record.body)?.and_then(|(_, header)| part_count(&header)).unwrap_or(1) >= MAX_PARTS
        {
            return Err(Rejection::LimitExceeded.into());
        }
        self.check_quota_for_append(object, &record, size)?;

        // Save first: the row's reference keeps the manifest from growing in place.
        self.save_history_before_change(object, &db_key)?;
        self.record_write_activity(object.bucket)?;
        let new_part =
            PartEntry { number: 2, size, body: self.write_body(body, size)?, checksum: append.part_checksum.cloned() };
        let parts = self.load_parts_manifest(&record.body)?;
        // An empty body has no ledger entry to extend.
        let extended_id =
            parts.as_ref().filter(|(_, header)| header.holders == 1 && record.size > 0).map(|(id, _)| *id);
        match extended_id {
            Some(id) if self.is_in_ledger(object)? => self.extend_ledger(object.bucket, id, &new_part.body)?,
            Some(_) => {}
            None => self.adjust_usage_and_ledger(object, HoldChange::Release, HeldContent::for_record(&record))?,
        }
        let id = match parts {
            Some((id, header)) if header.holders == 1 => {
                self.add_part_in_place(id, header, new_part)?;
                id
            }
            Some((id, header)) => {
                let mut entries = self.load_parts_and_add_references(id, &header)?;
                let number = entries.last().map_or(1, |last| last.number.saturating_add(1));
                entries.push(PartEntry { number, ..new_part });
                self.release_body(&record.body)?;
                self.write_parts_manifest(manifest, new_size, &entries)?;
                manifest
            }
            None => {
                let checksum = record.checksum.filter(|checksum| checksum.kind == ChecksumKind::FullObject);
                let body = match rechunked_body {
                    Some(rechunked_body) => {
                        self.release_body(&record.body)?;
                        self.write_body(rechunked_body, record.size)?
                    }
                    // The version's reference to the body passes to the parts manifest.
                    None => record.body,
                };
                let first = PartEntry { number: 1, size: record.size, body, checksum };
                self.write_parts_manifest(manifest, new_size, &[first, new_part])?;
                manifest
            }
        };
        add_saturating(&mut self.state.statistics.object_bytes, size);
        // A new version id lets readers of the old version detect the change.
        (record.version, record.modified_ms) = (self.log_position, self.timestamp_ms);
        (record.size, record.etag, record.checksum) = (new_size, append.etag, append.checksum.cloned());
        record.body = StoredBody::Manifest(id);
        record.attributes.clear_replication();
        self.overlay.put(db_key, &record)?;
        match extended_id {
            Some(_) => self.adjust_usage(object, add_saturating, UsageAmount::from_bytes(size))?,
            None => self.adjust_usage_and_ledger(object, HoldChange::Hold, HeldContent::for_record(&record))?,
        }
        Ok(CommandOutcome::Version(Box::new(record)))
    }

    fn check_quota_for_append(&self, object: ObjectRef<'_>, record: &VersionRecord, size: u64) -> ApplyResult<()> {
        if !self.is_in_ledger(object)? {
            return self.check_quota_for_byte_change(object.bucket, size, 0);
        }
        // An inline body is stored again as chunks. Any other becomes the start of the new body.
        let (added, is_kept) = match record.body {
            StoredBody::Inline(_) => (size.saturating_add(record.size), self.would_save_to_history(object)?),
            _ => (size, true),
        };
        let freed = self.bytes_freed_if_released(
            object,
            HeldContent { annotations: None, ..HeldContent::for_record(record) },
            is_kept,
        )?;
        self.check_quota_for_byte_change(object.bucket, added, freed)
    }

    /// Returns the manifest of a body that consists of parts.
    fn load_parts_manifest(&self, body: &StoredBody) -> Result<Option<(ManifestId, ManifestHeader)>, MetaError> {
        let StoredBody::Manifest(id) = body else { return Ok(None) };
        Ok(Some((*id, self.load_manifest_header(*id)?)).filter(|(_, header)| part_count(header).is_some()))
    }

    /// Adds a part in place to a manifest that only one version references.
    fn add_part_in_place(
        &mut self,
        id: ManifestId,
        mut header: ManifestHeader,
        part: PartEntry,
    ) -> Result<(), MetaError> {
        let db_key = self.keys.manifest_header_key(id);
        let corrupt = || MetaError::corrupt("manifest of parts", &db_key.bytes);
        let ManifestKind::Parts { count, index } = &mut header.kind else { return Err(corrupt()) };
        let (_, last) = index.last().ok_or_else(corrupt)?;
        let page_key = self.keys.manifest_page(id, *last);
        let mut page: PartPage = self.overlay.load(&page_key)?.ok_or_else(corrupt)?;
        let number = page.0.last().ok_or_else(corrupt)?.number.saturating_add(1);
        let part = PartEntry { number, ..part };
        let new_size = header.size.saturating_add(part.size);
        if page.0.len() < ENTRIES_PER_PAGE {
            page.0.push(part);
            self.overlay.put(page_key, &page)?;
        } else {
            let page_position = PagePosition { offset: header.size, entry: u32::from(*count) };
            index.push((number, page_position));
            self.overlay.put(self.keys.manifest_page(id, page_position), &PartPage(vec![part]))?;
        }
        (*count, header.size) = (count.saturating_add(1), new_size);
        self.overlay.put(db_key, &header)
    }

    /// Returns the parts of a shared manifest for use in a new one, adding a reference to each.
    fn load_parts_and_add_references(
        &mut self,
        id: ManifestId,
        header: &ManifestHeader,
    ) -> Result<Vec<PartEntry>, MetaError> {
        let ManifestKind::Parts { index, .. } = &header.kind else { return Ok(Vec::new()) };
        let mut entries = Vec::new();
        for (_, page_position) in index {
            let page_key = self.keys.manifest_page(id, *page_position);
            let page: PartPage =
                self.overlay.load(&page_key)?.ok_or_else(|| MetaError::corrupt("page of parts", &page_key.bytes))?;
            entries.extend(page.0);
        }
        for entry in &entries {
            // Parts are never inline, so the `inline_id` argument is unused.
            self.reference_or_copy_body(&entry.body, id)?;
        }
        Ok(entries)
    }
}

/// Returns the number of parts in a manifest; `None` for a chunk manifest.
fn part_count(header: &ManifestHeader) -> Option<usize> {
    match &header.kind {
        ManifestKind::Chunks => None,
        ManifestKind::Parts { count, .. } => Some(usize::from(*count)),
    }
}

/// Whether no body is inline and all manifest ids are distinct. Readers of multipart objects expect only chunks.
fn has_distinct_ids_and_no_inline(manifest: ManifestId, bodies: [Option<&NewBody>; 2]) -> bool {
    let mut ids = vec![manifest];
    for body in bodies.into_iter().flatten() {
        match body {
            NewBody::Empty => {}
            NewBody::Inline { .. } => return false,
            NewBody::Chunks { id, .. } if ids.contains(id) => return false,
            NewBody::Chunks { id, .. } => ids.push(*id),
        }
    }
    true
}

#[cfg(test)]
#[path = "append_test.rs"]
mod tests;
