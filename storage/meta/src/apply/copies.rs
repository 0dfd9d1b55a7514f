//! Commands that share chunks with an existing version. Each writes a new manifest with its own chunk references, so
//! garbage collection and quotas treat the result like an upload of the same bytes.

use cairn_storage_api::meta::command::{CopyChunks, NewBody, Outcome, Rejection, SharedChunks, StorePart};
use cairn_storage_api::meta::record::{Body, ChunkEntry, Label};
use cairn_storage_base::types::{BucketId, ManifestId};

use super::uploads::NewPart;
use super::{Applied, Applier, require};
use crate::manifest::Entry;
use crate::shareable;
use crate::stored::ManifestHeader;

impl Applier<'_> {
    /// Applies `Command::CopyChunks`.
    pub(super) fn copy_chunks(&mut self, command: &CopyChunks) -> Applied<Outcome> {
        let mut put = command.put.clone();
        require(put.object.body == NewBody::Empty)?;
        self.check_bucket(put.bucket)?;
        let encrypted_in = put.object.attributes.label(Label::Encryption).map(|_| put.bucket);
        put.object.body = self.checked_body(command.id, self.shared_chunks(&command.source, encrypted_in)?)?;
        self.put_annotated(&put)
    }

    /// Applies `Command::StorePart`.
    pub(super) fn store_part(&mut self, command: &StorePart) -> Applied<Outcome> {
        let StorePart { bucket, key, upload, number, id, size, digests, checksum, head, shared, tail } = command;
        self.check_bucket(*bucket)?;
        let mut chunks = self.written_chunks(head)?.to_vec();
        if let Some(shared) = shared {
            chunks.extend(self.shared_chunks(shared, None)?);
        }
        chunks.extend_from_slice(self.written_chunks(tail)?);
        let body = self.checked_body(*id, chunks)?;
        let part = NewPart { number: *number, id: *id, size: *size, md5: digests.md5, checksum, body: &body };

        let outcome = self.put_part((*bucket, key), *upload, part)?;
        for written in [head, tail] {
            self.queue_missing_pieces(written)?;
            self.stop_awaiting_written(written);
        }
        let header = ManifestHeader { digests: Some(*digests), ..self.manifest(*id)? };
        self.overlay.put(self.keys.manifest(*id), &header)?;
        Ok(outcome)
    }

    /// Returns the chunks of `source`. `encrypted_in` is the bucket of the copy, if the copy is encrypted.
    fn shared_chunks(&self, source: &SharedChunks, encrypted_in: Option<BucketId>) -> Applied<Vec<ChunkEntry>> {
        let found = self.load_version((source.bucket, &source.key), source.version)?;
        let found = found.filter(|(_, record)| record.body == Body::Manifest(source.manifest));
        let (_, record) = found.ok_or(Rejection::SourceChanged)?;
        // Encrypted chunks never leave their bucket.
        require(record.attributes.label(Label::Encryption).map(|_| source.bucket) == encrypted_in)?;
        match shareable::find(&self.overlay, &self.keys, source.manifest, &source.range)? {
            Some((found, chunks)) if found.range == source.range => Ok(chunks),
            _ => Err(Rejection::Invalid.into()),
        }
    }

    /// Returns the chunks that the sender has written, if they may still be committed.
    fn written_chunks<'b>(&self, body: &'b NewBody) -> Applied<&'b [ChunkEntry]> {
        match body {
            NewBody::Empty => Ok(&[]),
            NewBody::Inline { .. } => Err(Rejection::Invalid.into()),
            NewBody::Chunks { chunks, .. } => {
                self.check_body(body, chunks.iter().map(Entry::size).sum())?;
                self.check_touch(body)?;
                Ok(chunks)
            }
        }
    }

    /// Returns a body that passes `check_touch`. Each chunk must come from `shared_chunks` or `written_chunks`.
    fn checked_body(&self, id: ManifestId, chunks: Vec<ChunkEntry>) -> Applied<NewBody> {
        let (acknowledged, homes, round) = (vec![0; chunks.len()], vec![0; chunks.len()], self.rounds()?.current);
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
