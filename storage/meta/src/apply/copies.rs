//! Commands that share chunks with an existing version. Each writes a new manifest with its own chunk references, so
//! garbage collection and quotas treat the result like an upload of the same bytes.

use cairn_storage_api::meta::command::{CommandOutcome, CopyChunks, NewBody, Rejection, SharedChunks, StorePart};
use cairn_storage_api::meta::record::{ChunkEntry, StoredBody, VersionLabel};
use cairn_storage_base::types::{BucketId, ManifestId};

use super::uploads::PutPartArgs;
use super::{ApplyResult, CommandApplier, require_valid};
use crate::object_ref::ObjectRef;
use crate::paging::ManifestEntry;
use crate::shareable;
use crate::stored::ManifestHeader;

impl CommandApplier<'_> {
    /// Applies `Command::CopyChunks`.
    pub(super) fn copy_chunks(&mut self, command: &CopyChunks) -> ApplyResult<CommandOutcome> {
        let mut put = command.put.clone();
        require_valid(put.object.body == NewBody::Empty)?;
        self.require_live_bucket(put.bucket)?;
        let encrypting_bucket = put.object.attributes.label(VersionLabel::Encryption).map(|_| put.bucket);
        put.object.body =
            self.body_from_checked_chunks(command.id, self.load_shared_chunks(&command.source, encrypting_bucket)?)?;
        self.put_annotated(&put)
    }

    /// Applies `Command::StorePart`.
    pub(super) fn put_part_with_shared_chunks(&mut self, command: &StorePart) -> ApplyResult<CommandOutcome> {
        let StorePart { bucket, key, upload, number, id, size, digests, checksum, head, shared, tail } = command;
        self.require_live_bucket(*bucket)?;
        let mut chunks = self.validate_and_get_written_chunks(head)?.to_vec();
        if let Some(shared) = shared {
            chunks.extend(self.load_shared_chunks(shared, None)?);
        }
        chunks.extend_from_slice(self.validate_and_get_written_chunks(tail)?);
        let body = self.body_from_checked_chunks(*id, chunks)?;
        let part = PutPartArgs { number: *number, id: *id, size: *size, md5: digests.md5, checksum, body: &body };

        let outcome = self.put_part(ObjectRef::new(*bucket, key), *upload, part)?;
        for written in [head, tail] {
            self.queue_repairs_or_pending_write(written)?;
            self.stop_awaiting_written_chunks(written);
        }
        let header = ManifestHeader { digests: Some(*digests), ..self.load_manifest_header(*id)? };
        self.overlay.put(self.keys.manifest_header_key(*id), &header)?;
        Ok(outcome)
    }

    /// Returns the chunks of `source`. `encrypting_bucket` is the bucket of the copy, if the copy is encrypted.
    fn load_shared_chunks(
        &self,
        source: &SharedChunks,
        encrypting_bucket: Option<BucketId>,
    ) -> ApplyResult<Vec<ChunkEntry>> {
        let source_match = self.load_non_marker_version(ObjectRef::new(source.bucket, &source.key), source.version)?;
        let source_match = source_match.filter(|(_, record)| record.body == StoredBody::Manifest(source.manifest));
        let (_, record) = source_match.ok_or(Rejection::SourceChanged)?;
        // Encrypted chunks never leave their bucket.
        require_valid(record.attributes.label(VersionLabel::Encryption).map(|_| source.bucket) == encrypting_bucket)?;
        match shareable::find_shareable_chunks(&self.overlay, &self.keys, source.manifest, &source.range)? {
            Some((source_match, chunks)) if source_match.range == source.range => Ok(chunks),
            _ => Err(Rejection::Invalid.into()),
        }
    }

    /// Returns the chunks that the sender has written, if they may still be committed.
    fn validate_and_get_written_chunks<'b>(&self, body: &'b NewBody) -> ApplyResult<&'b [ChunkEntry]> {
        match body {
            NewBody::Empty => Ok(&[]),
            NewBody::Inline { .. } => Err(Rejection::Invalid.into()),
            NewBody::Chunks { chunks, .. } => {
                self.check_body(body, chunks.iter().map(ManifestEntry::size).sum())?;
                self.check_chunks_recently_touched(body)?;
                Ok(chunks)
            }
        }
    }

    /// Returns a body that passes `check_chunks_recently_touched`. Each chunk must come from `load_shared_chunks` or `validate_and_get_written_chunks`.
    fn body_from_checked_chunks(&self, id: ManifestId, chunks: Vec<ChunkEntry>) -> ApplyResult<NewBody> {
        let acknowledged = vec![0; chunks.len()];
        let homes = vec![0; chunks.len()];
        let round = self.load_garbage_rounds()?.current;
        Ok(NewBody::Chunks {
            id,
            chunks,
            disks: Vec::new(),
            acknowledged,
            homes,
            oldest_touch_age_ms: 0,
            round,
            is_pending: false,
        })
    }
}

#[cfg(test)]
#[path = "copies_test.rs"]
mod tests;
