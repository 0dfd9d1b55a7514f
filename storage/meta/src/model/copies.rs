//! The model of the commands that share chunks: each is equivalent to an upload of those chunks. The model of quotas
//! cannot follow them, because it counts each distinct chunk once.

use cairn_storage_api::meta::command::{
    Command, CopyChunks, NewBody, NewContent, PutAnnotated, Rejection, SharedChunks, StorePart,
};
use cairn_storage_api::meta::record::{ChunkEntry, VersionSelector};
use cairn_storage_base::types::{ManifestId, VersionId};

use super::{ModelResult, ReferenceModel, model_body};

type ModelChunks = Vec<([u8; 32], u32)>;

impl ReferenceModel {
    pub(super) fn copy_chunks(&mut self, log_position: VersionId, command: CopyChunks) -> ModelResult {
        let PutAnnotated { bucket, key, condition, owner, object, .. } = command.put;
        let NewContent { size, etag, checksum, attributes, .. } = object;
        self.require_live_bucket(bucket)?;
        let body = body_from_chunks(command.id, self.shared_chunks(command.source)?);
        let put = Command::PutObject { bucket, key, condition, owner, size, etag, checksum, attributes, body };
        self.apply_command(log_position, &put)
    }

    pub(super) fn store_part(&mut self, log_position: VersionId, command: StorePart) -> ModelResult {
        let StorePart { bucket, key, upload, number, id, size, digests, checksum, head, shared, tail } = command;
        self.require_live_bucket(bucket)?;
        let shared = shared.map(|source| self.shared_chunks(source)).transpose()?.unwrap_or_default();
        let body = body_from_chunks(id, [model_body(&head).1.chunks, shared, model_body(&tail).1.chunks].concat());
        let put = Command::PutPart { bucket, key, upload, number, id, size, md5: digests.md5, checksum, body };
        self.apply_command(log_position, &put)
    }

    fn shared_chunks(&self, source: SharedChunks) -> Result<ModelChunks, Rejection> {
        let source_version = self.find_version(&(source.bucket, source.key), VersionSelector::Id(source.version));
        let mut shared = Vec::new();
        let mut offset = 0;
        for chunk in &source_version.ok_or(Rejection::SourceChanged)?.1.chunks {
            shared.extend(source.range.contains(&offset).then_some(*chunk));
            offset += u64::from(chunk.1);
        }
        Ok(shared)
    }
}

fn body_from_chunks(id: ManifestId, chunks: ModelChunks) -> NewBody {
    let chunks = chunks.into_iter().map(|(hash, len)| ChunkEntry::new(hash, len)).collect();
    let (disks, acknowledged, homes) = Default::default();
    NewBody::Chunks { id, chunks, disks, acknowledged, homes, oldest_touch_age_ms: 0, round: 0, is_pending: false }
}
