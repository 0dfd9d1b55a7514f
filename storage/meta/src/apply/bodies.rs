//! The bodies of versions and parts: validation, creation and reference counting.

use cairn_storage_api::meta::command::{NewBody, Rejection};
use cairn_storage_api::meta::record::{ChunkEntry, StoredBody};
use cairn_storage_base::types::{DiskId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, MAX_INLINE_LEN, ManifestId, UnixMillis};

use super::repair::CopyEvidence;
use super::{ApplyResult, CommandApplier, add_saturating, require_valid, subtract_saturating};
use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::paging;
use crate::stored::pending::StoredPendingWrite;
use crate::stored::{ChunkPage, InlineBody, ManifestHeader, ManifestKind, PresenceFlag};

/// The maximum number of disks in the `acknowledged` and `homes` bit masks of `NewBody::Chunks`.
const MAX_DISKS_PER_BODY: usize = 32;

impl CommandApplier<'_> {
    /// Checks that `body` is well-formed, has `size` bytes, and has an unused id.
    pub(super) fn check_body(&self, body: &NewBody, size: u64) -> ApplyResult<()> {
        match body {
            NewBody::Empty => require_valid(size == 0)?,
            NewBody::Inline { id, bytes } => {
                require_valid(!bytes.is_empty() && bytes.len() <= MAX_INLINE_LEN && bytes.len() as u64 == size)?;
                require_valid(!self.overlay.contains(&self.keys.inline_body(*id))?)?;
            }
            NewBody::Chunks { id, chunks, disks, acknowledged, homes, .. } => {
                require_valid(!chunks.is_empty() && chunks.len() <= MAX_CHUNKS_PER_BODY)?;
                require_valid(chunks.len() == acknowledged.len() && chunks.len() == homes.len())?;
                require_valid(chunks.iter().all(|chunk| chunk.len >= 1 && chunk.len as usize <= MAX_CHUNK_LEN))?;
                require_valid(chunks.iter().all(|chunk| chunk.compressed_len.is_none_or(|len| len.get() < chunk.len)))?;
                require_valid(chunks.iter().map(|chunk| u64::from(chunk.len)).sum::<u64>() == size)?;
                require_valid(disks.len() <= MAX_DISKS_PER_BODY)?;
                let invalid_bits = if disks.len() == MAX_DISKS_PER_BODY { 0 } else { u32::MAX << disks.len() };
                require_valid(acknowledged.iter().chain(homes).all(|bits| bits & invalid_bits == 0))?;
                require_valid(!self.overlay.contains(&self.keys.manifest_header_key(*id))?)?;
            }
        }
        Ok(())
    }

    /// Checks that the chunks of `body` were touched recently enough that none can have been garbage-collected.
    pub(super) fn check_chunks_recently_touched(&self, body: &NewBody) -> ApplyResult<()> {
        let NewBody::Chunks { oldest_touch_age_ms, round, .. } = body else { return Ok(()) };
        if *oldest_touch_age_ms > self.state.effective_grace_ms() / 2 {
            return Err(Rejection::TouchTooOld.into());
        }
        if !self.load_garbage_rounds()?.accepts_commit_from(*round) {
            return Err(Rejection::TouchTooOld.into());
        }
        Ok(())
    }

    /// Writes a validated body with one reference, which the caller owns.
    pub(super) fn write_body(&mut self, body: &NewBody, size: u64) -> Result<StoredBody, MetaError> {
        match body {
            NewBody::Empty => Ok(StoredBody::Empty),
            NewBody::Inline { id, bytes } => {
                self.overlay.put_body(self.keys.inline_body(*id), InlineBody(bytes.clone()));
                Ok(StoredBody::Inline(*id))
            }
            NewBody::Chunks { id, chunks, .. } => {
                self.write_chunk_pages_and_references(*id, chunks)?;
                self.write_new_manifest_header(*id, &ManifestHeader::new(size, ManifestKind::Chunks))?;
                self.queue_repairs_or_pending_write(body)?;
                self.stop_awaiting_written_chunks(body);
                Ok(StoredBody::Manifest(*id))
            }
        }
    }

    /// Queues the chunks of `body` for repair that an assigned disk has not acknowledged, or records a pending write.
    pub(super) fn queue_repairs_or_pending_write(&mut self, body: &NewBody) -> Result<(), MetaError> {
        let NewBody::Chunks { id, chunks, disks, acknowledged, homes, is_pending, .. } = body else { return Ok(()) };
        if *is_pending && let ([chunk], [acknowledged]) = (&chunks[..], &acknowledged[..]) {
            return self.add_pending_write(
                *id,
                &StoredPendingWrite { hash: chunk.hash, known: disks_in_mask(disks, *acknowledged) },
            );
        }
        for ((chunk, acknowledged), homes) in chunks.iter().zip(acknowledged).zip(homes) {
            if acknowledged & homes != *homes {
                self.queue_repair(&chunk.hash, &disks_in_mask(disks, *acknowledged), CopyEvidence::Written)?;
            }
        }
        Ok(())
    }

    fn write_chunk_pages_and_references(&mut self, id: ManifestId, chunks: &[ChunkEntry]) -> Result<(), MetaError> {
        for (page_position, page) in paging::split_into_pages(chunks) {
            self.overlay.put(self.keys.manifest_page(id, page_position), &ChunkPage(page.to_vec()))?;
        }
        for chunk in chunks {
            self.overlay.put(self.keys.chunk_reference(&chunk.hash, id), &PresenceFlag)?;
        }
        Ok(())
    }

    /// Writes the header of a new manifest. `header` already counts the reference from the version or part that uses
    /// it.
    pub(super) fn write_new_manifest_header(
        &mut self,
        id: ManifestId,
        header: &ManifestHeader,
    ) -> Result<(), MetaError> {
        add_saturating(&mut self.state.statistics.manifests, 1);
        self.overlay.put(self.keys.manifest_header_key(id), header)
    }

    /// Adds a reference to `body`. An inline body is instead copied to `inline_id`, which must be unused.
    pub(super) fn reference_or_copy_body(
        &mut self,
        body: &StoredBody,
        inline_id: ManifestId,
    ) -> Result<StoredBody, MetaError> {
        match body {
            StoredBody::Empty | StoredBody::DeleteMarker => Ok(body.clone()),
            StoredBody::Inline(id) => {
                let key = self.keys.inline_body(*id);
                let bytes: InlineBody =
                    self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("inline body", &key.bytes))?;
                self.overlay.put_body(self.keys.inline_body(inline_id), bytes);
                Ok(StoredBody::Inline(inline_id))
            }
            StoredBody::Manifest(id) => {
                let mut header = self.load_manifest_header(*id)?;
                header.holders = header.holders.saturating_add(1);
                self.overlay.put(self.keys.manifest_header_key(*id), &header)?;
                Ok(StoredBody::Manifest(*id))
            }
        }
    }

    /// Releases one reference to `body`.
    pub(super) fn release_body(&mut self, body: &StoredBody) -> Result<(), MetaError> {
        match body {
            StoredBody::Empty | StoredBody::DeleteMarker => Ok(()),
            StoredBody::Inline(id) => {
                if !self.remove_holder_if_shared(|keys| keys.body_holder_count_key(*id))? {
                    self.overlay.delete(self.keys.inline_body(*id));
                }
                Ok(())
            }
            StoredBody::Manifest(id) => self.release_manifest(*id, self.state.time_ms),
        }
    }

    /// Releases one reference to a manifest. After the last one the manifest is queued as garbage, dated `since_ms`.
    pub(super) fn release_manifest(&mut self, id: ManifestId, since_ms: UnixMillis) -> Result<(), MetaError> {
        let mut header = self.load_manifest_header(id)?;
        header.holders = header
            .holders
            .checked_sub(1)
            .ok_or_else(|| MetaError::corrupt("manifest reference count", &self.keys.manifest_header_key(id).bytes))?;
        if header.holders == 0 {
            add_saturating(&mut self.state.statistics.garbage_manifests, 1);
            self.overlay.put(self.keys.garbage_entry(since_ms, id), &PresenceFlag)?;
        }
        self.overlay.put(self.keys.manifest_header_key(id), &header)
    }

    /// Loads the header of a manifest that must exist.
    pub(super) fn load_manifest_header(&self, id: ManifestId) -> Result<ManifestHeader, MetaError> {
        let key = self.keys.manifest_header_key(id);
        self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("reference to a manifest", &key.bytes))
    }

    /// Subtracts a garbage-collected manifest from the statistics.
    pub(super) fn decrement_manifest_statistics(&mut self) {
        subtract_saturating(&mut self.state.statistics.manifests, 1);
        subtract_saturating(&mut self.state.statistics.garbage_manifests, 1);
    }
}

/// Returns the disks selected by the mask `bits`.
fn disks_in_mask(disks: &[DiskId], bits: u32) -> Vec<DiskId> {
    disks.iter().enumerate().filter(|(index, _)| bits >> index & 1 == 1).map(|(_, disk)| *disk).collect()
}
