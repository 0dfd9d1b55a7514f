//! Appends to objects. Each append adds one part. Existing data does not move, except that an inline body is rewritten
//! as chunks.
//!
//! Of several appends at the same offset, one succeeds. An append changes neither existing bytes nor copies of the
//! object.

use cairn_storage_api::meta::command::{NewBody, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::record::{Amount, Body, Checksum, ChecksumKind, ETag, VersionRecord, Versioning};
use cairn_storage_base::types::{ManifestId, VersionId};

use super::ledger::{Change, Holding};
use super::objects::Place;
use super::uploads::MAX_PARTS;
use super::{Applied, Applier, increase, require};
use crate::error::MetaError;
use crate::manifest::PAGE_ENTRIES;
use crate::overlay::Read;
use crate::schema::PagePlace;
use crate::stored::{ManifestHeader, ManifestKind, PartEntry, PartPage};

/// The arguments of `Command::AppendObject`.
pub(super) struct Append<'a> {
    pub version: VersionId,
    pub moved: Option<&'a NewBody>,
    pub size: u64,
    pub part_checksum: Option<&'a Checksum>,
    pub body: &'a NewBody,
    pub manifest: ManifestId,
    pub etag: ETag,
    pub checksum: Option<&'a Checksum>,
}

impl Applier<'_> {
    /// Applies `Command::AppendObject`: adds a part to an object's current version.
    pub(super) fn append_object(
        &mut self,
        place: Place<'_>,
        condition: &WriteCondition,
        append: Append<'_>,
    ) -> Applied<Outcome> {
        let Append { version, moved, size, body, manifest, .. } = append;
        require(are_valid_parts(manifest, [Some(body), moved]))?;
        self.check_body(body, size)?;
        let versioning = self.check_bucket(place.0)?;
        // Appending works in place, and a versioned bucket must preserve the old version.
        require(versioning == Versioning::Unversioned)?;
        let slot = self.key_of(place);
        let record: Option<VersionRecord> = self.overlay.load(&slot)?;
        condition.judge(record.as_ref().map(|record| &record.etag))?;
        let mut record = record.filter(|record| record.version == version).ok_or(Rejection::SourceChanged)?;
        require(matches!(record.body, Body::Inline(_)) == moved.is_some())?;
        if let Some(moved) = moved {
            self.check_body(moved, record.size)?;
            self.check_touch(moved)?;
        }
        self.check_touch(body)?;
        require(!self.overlay.contains(&self.keys.manifest(manifest))?)?;
        let grown = record.size.checked_add(size).ok_or(Rejection::Invalid)?;
        if self.parts_manifest(&record.body)?.and_then(|(_, header)| count(&header)).unwrap_or(1) >= MAX_PARTS {
            return Err(Rejection::LimitExceeded.into());
        }
        self.check_quota_for_append(place, &record, size)?;

        // Save first: the row's reference keeps the manifest from growing in place.
        self.save_before_change(place, &slot)?;
        self.count_write(place.0)?;
        let added =
            PartEntry { number: 2, size, body: self.write_body(body, size)?, checksum: append.part_checksum.cloned() };
        let parts = self.parts_manifest(&record.body)?;
        // An empty body has no ledger entry to extend.
        let extended = parts.as_ref().filter(|(_, header)| header.holders == 1 && record.size > 0).map(|(id, _)| *id);
        match extended {
            Some(id) if self.is_in_ledger(place)? => self.extend_ledger(place.0, id, &added.body)?,
            Some(_) => {}
            None => self.count_holding(place, Change::Release, Holding::record(&record))?,
        }
        let id = match parts {
            Some((id, header)) if header.holders == 1 => {
                self.add_part(id, header, added)?;
                id
            }
            Some((id, header)) => {
                let mut entries = self.shared_parts(id, &header)?;
                let number = entries.last().map_or(1, |last| last.number.saturating_add(1));
                entries.push(PartEntry { number, ..added });
                self.release(&record.body)?;
                self.write_parts(manifest, grown, &entries)?;
                manifest
            }
            None => {
                let checksum = record.checksum.filter(|checksum| checksum.kind == ChecksumKind::FullObject);
                let body = match moved {
                    Some(moved) => {
                        self.release(&record.body)?;
                        self.write_body(moved, record.size)?
                    }
                    // The version's reference to the body passes to the parts manifest.
                    None => record.body,
                };
                let first = PartEntry { number: 1, size: record.size, body, checksum };
                self.write_parts(manifest, grown, &[first, added])?;
                manifest
            }
        };
        increase(&mut self.state.statistics.object_bytes, size);
        // A new version id lets readers of the old version detect the change.
        (record.version, record.modified_ms) = (self.place, self.timestamp_ms);
        (record.size, record.etag, record.checksum) = (grown, append.etag, append.checksum.cloned());
        record.body = Body::Manifest(id);
        record.attributes.clear_replication();
        self.overlay.put(slot, &record)?;
        match extended {
            Some(_) => self.adjust_usage(place, increase, Amount::bytes(size))?,
            None => self.count_holding(place, Change::Hold, Holding::record(&record))?,
        }
        Ok(Outcome::Version(Box::new(record)))
    }

    fn check_quota_for_append(&self, place: Place<'_>, record: &VersionRecord, size: u64) -> Applied<()> {
        if !self.is_in_ledger(place)? {
            return self.check_quota_for_part(place.0, size, 0);
        }
        // An inline body is stored again as chunks. Any other becomes the start of the new body.
        let (added, is_kept) = match record.body {
            Body::Inline(_) => (size.saturating_add(record.size), self.would_save(place)?),
            _ => (size, true),
        };
        let freed = self.bytes_freed_by(place, Holding { annotations: None, ..Holding::record(record) }, is_kept)?;
        self.check_quota_for_part(place.0, added, freed)
    }

    /// Returns the manifest of a body that consists of parts.
    fn parts_manifest(&self, body: &Body) -> Result<Option<(ManifestId, ManifestHeader)>, MetaError> {
        let Body::Manifest(id) = body else { return Ok(None) };
        Ok(Some((*id, self.manifest(*id)?)).filter(|(_, header)| count(header).is_some()))
    }

    /// Adds a part in place to a manifest that only one version references.
    fn add_part(&mut self, id: ManifestId, mut header: ManifestHeader, part: PartEntry) -> Result<(), MetaError> {
        let slot = self.keys.manifest(id);
        let corrupt = || MetaError::corrupt("manifest of parts", &slot.bytes);
        let ManifestKind::Parts { count, index } = &mut header.kind else { return Err(corrupt()) };
        let (_, last) = index.last().ok_or_else(corrupt)?;
        let at = self.keys.page(id, *last);
        let mut page: PartPage = self.overlay.load(&at)?.ok_or_else(corrupt)?;
        let number = page.0.last().ok_or_else(corrupt)?.number.saturating_add(1);
        let part = PartEntry { number, ..part };
        let grown = header.size.saturating_add(part.size);
        if page.0.len() < PAGE_ENTRIES {
            page.0.push(part);
            self.overlay.put(at, &page)?;
        } else {
            let place = PagePlace { offset: header.size, entry: u32::from(*count) };
            index.push((number, place));
            self.overlay.put(self.keys.page(id, place), &PartPage(vec![part]))?;
        }
        (*count, header.size) = (count.saturating_add(1), grown);
        self.overlay.put(slot, &header)
    }

    /// Returns the parts of a shared manifest for use in a new one, adding a reference to each.
    fn shared_parts(&mut self, id: ManifestId, header: &ManifestHeader) -> Result<Vec<PartEntry>, MetaError> {
        let ManifestKind::Parts { index, .. } = &header.kind else { return Ok(Vec::new()) };
        let mut entries = Vec::new();
        for (_, place) in index {
            let at = self.keys.page(id, *place);
            let page: PartPage =
                self.overlay.load(&at)?.ok_or_else(|| MetaError::corrupt("page of parts", &at.bytes))?;
            entries.extend(page.0);
        }
        for entry in &entries {
            // Parts are never inline, so the `inline_id` argument is unused.
            self.share(&entry.body, id)?;
        }
        Ok(entries)
    }
}

/// Returns the number of parts in a manifest; `None` for a chunk manifest.
fn count(header: &ManifestHeader) -> Option<usize> {
    match &header.kind {
        ManifestKind::Chunks => None,
        ManifestKind::Parts { count, .. } => Some(usize::from(*count)),
    }
}

/// Whether no body is inline and all manifest ids are distinct. Readers of multipart objects expect only chunks.
fn are_valid_parts(manifest: ManifestId, bodies: [Option<&NewBody>; 2]) -> bool {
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
