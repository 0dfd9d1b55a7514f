//! The bodies of versions and parts: validation, creation and reference counting.

use cairn_storage_api::meta::command::{NewBody, Rejection};
use cairn_storage_api::meta::record::{Body, ChunkEntry};
use cairn_storage_base::types::{DiskId, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, MAX_INLINE_LEN, ManifestId, UnixMillis};

use super::repair::Evidence;
use super::{Applied, Applier, decrease, increase, require};
use crate::error::MetaError;
use crate::manifest;
use crate::overlay::Read;
use crate::stored::pending::PendingWrite;
use crate::stored::{ChunkPage, Flag, InlineBody, ManifestHeader, ManifestKind};

/// The maximum number of disks in the `acknowledged` and `homes` bit masks of `NewBody::Chunks`.
const MAX_DISKS: usize = 32;

impl Applier<'_> {
    /// Checks that `body` is well-formed, has `size` bytes, and has an unused id.
    pub(super) fn check_body(&self, body: &NewBody, size: u64) -> Applied<()> {
        match body {
            NewBody::Empty => require(size == 0)?,
            NewBody::Inline { id, bytes } => {
                require(!bytes.is_empty() && bytes.len() <= MAX_INLINE_LEN && bytes.len() as u64 == size)?;
                require(!self.overlay.contains(&self.keys.inline(*id))?)?;
            }
            NewBody::Chunks { id, chunks, disks, acknowledged, homes, .. } => {
                require(!chunks.is_empty() && chunks.len() <= MAX_CHUNKS_PER_BODY)?;
                require(chunks.len() == acknowledged.len() && chunks.len() == homes.len())?;
                require(chunks.iter().all(|chunk| chunk.len >= 1 && chunk.len as usize <= MAX_CHUNK_LEN))?;
                require(chunks.iter().all(|chunk| chunk.compressed_len.is_none_or(|len| len.get() < chunk.len)))?;
                require(chunks.iter().map(|chunk| u64::from(chunk.len)).sum::<u64>() == size)?;
                require(disks.len() <= MAX_DISKS)?;
                let unknown = if disks.len() == MAX_DISKS { 0 } else { u32::MAX << disks.len() };
                require(acknowledged.iter().chain(homes).all(|bits| bits & unknown == 0))?;
                require(!self.overlay.contains(&self.keys.manifest(*id))?)?;
            }
        }
        Ok(())
    }

    /// Checks that the chunks of `body` were touched recently enough that none can have been garbage-collected.
    pub(super) fn check_touch(&self, body: &NewBody) -> Applied<()> {
        let NewBody::Chunks { oldest_touch_age_ms, round, .. } = body else { return Ok(()) };
        if *oldest_touch_age_ms > self.state.grace_now() / 2 {
            return Err(Rejection::TouchTooOld.into());
        }
        if !self.rounds()?.admits(*round) {
            return Err(Rejection::TouchTooOld.into());
        }
        Ok(())
    }

    /// Writes a validated body with one reference, which the caller owns.
    pub(super) fn write_body(&mut self, body: &NewBody, size: u64) -> Result<Body, MetaError> {
        match body {
            NewBody::Empty => Ok(Body::Empty),
            NewBody::Inline { id, bytes } => {
                self.overlay.put_body(self.keys.inline(*id), InlineBody(bytes.clone()));
                Ok(Body::Inline(*id))
            }
            NewBody::Chunks { id, chunks, .. } => {
                self.write_chunks(*id, chunks)?;
                self.write_manifest(*id, &ManifestHeader::new(size, ManifestKind::Chunks))?;
                self.queue_missing_pieces(body)?;
                self.stop_awaiting_written(body);
                Ok(Body::Manifest(*id))
            }
        }
    }

    /// Queues the chunks of `body` for repair that an assigned disk has not acknowledged, or records a pending write.
    pub(super) fn queue_missing_pieces(&mut self, body: &NewBody) -> Result<(), MetaError> {
        let NewBody::Chunks { id, chunks, disks, acknowledged, homes, is_pending, .. } = body else { return Ok(()) };
        if *is_pending && let ([chunk], [acknowledged]) = (&chunks[..], &acknowledged[..]) {
            return self.add_pending_write(*id, &PendingWrite { hash: chunk.hash, known: named(disks, *acknowledged) });
        }
        for ((chunk, acknowledged), homes) in chunks.iter().zip(acknowledged).zip(homes) {
            if acknowledged & homes != *homes {
                self.queue_repair(&chunk.hash, &named(disks, *acknowledged), Evidence::Written)?;
            }
        }
        Ok(())
    }

    fn write_chunks(&mut self, id: ManifestId, chunks: &[ChunkEntry]) -> Result<(), MetaError> {
        for (place, page) in manifest::pages(chunks) {
            self.overlay.put(self.keys.page(id, place), &ChunkPage(page.to_vec()))?;
        }
        for chunk in chunks {
            self.overlay.put(self.keys.reference(&chunk.hash, id), &Flag)?;
        }
        Ok(())
    }

    /// Writes the header of a new manifest. `header` already counts the reference from the version or part that uses
    /// it.
    pub(super) fn write_manifest(&mut self, id: ManifestId, header: &ManifestHeader) -> Result<(), MetaError> {
        increase(&mut self.state.statistics.manifests, 1);
        self.overlay.put(self.keys.manifest(id), header)
    }

    /// Adds a reference to `body`. An inline body is instead copied to `inline_id`, which must be unused.
    pub(super) fn share(&mut self, body: &Body, inline_id: ManifestId) -> Result<Body, MetaError> {
        match body {
            Body::Empty | Body::DeleteMarker => Ok(body.clone()),
            Body::Inline(id) => {
                let key = self.keys.inline(*id);
                let bytes: InlineBody =
                    self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("inline body", &key.bytes))?;
                self.overlay.put_body(self.keys.inline(inline_id), bytes);
                Ok(Body::Inline(inline_id))
            }
            Body::Manifest(id) => {
                let mut header = self.manifest(*id)?;
                header.holders = header.holders.saturating_add(1);
                self.overlay.put(self.keys.manifest(*id), &header)?;
                Ok(Body::Manifest(*id))
            }
        }
    }

    /// Releases one reference to `body`.
    pub(super) fn release(&mut self, body: &Body) -> Result<(), MetaError> {
        match body {
            Body::Empty | Body::DeleteMarker => Ok(()),
            Body::Inline(id) => {
                if !self.remove_holder(|keys| keys.shared_body(*id))? {
                    self.overlay.delete(self.keys.inline(*id));
                }
                Ok(())
            }
            Body::Manifest(id) => self.release_manifest(*id, self.state.time_ms),
        }
    }

    /// Releases one reference to a manifest. After the last one the manifest is queued as garbage, dated `since`.
    pub(super) fn release_manifest(&mut self, id: ManifestId, since: UnixMillis) -> Result<(), MetaError> {
        let mut header = self.manifest(id)?;
        header.holders = header
            .holders
            .checked_sub(1)
            .ok_or_else(|| MetaError::corrupt("manifest reference count", &self.keys.manifest(id).bytes))?;
        if header.holders == 0 {
            increase(&mut self.state.statistics.garbage_manifests, 1);
            self.overlay.put(self.keys.garbage(since, id), &Flag)?;
        }
        self.overlay.put(self.keys.manifest(id), &header)
    }

    /// Loads the header of a manifest that must exist.
    pub(super) fn manifest(&self, id: ManifestId) -> Result<ManifestHeader, MetaError> {
        let key = self.keys.manifest(id);
        self.overlay.load(&key)?.ok_or_else(|| MetaError::corrupt("reference to a manifest", &key.bytes))
    }

    /// Subtracts a garbage-collected manifest from the statistics.
    pub(super) fn forget_manifest(&mut self) {
        decrease(&mut self.state.statistics.manifests, 1);
        decrease(&mut self.state.statistics.garbage_manifests, 1);
    }
}

/// Returns the disks selected by the mask `bits`.
fn named(disks: &[DiskId], bits: u32) -> Vec<DiskId> {
    disks.iter().enumerate().filter(|(place, _)| bits >> place & 1 == 1).map(|(_, disk)| *disk).collect()
}
