//! The model of the commands that share chunks: each is equivalent to an upload of those chunks. The model of quotas
//! cannot follow them, because it counts each distinct chunk once.

use cairn_storage_api::meta::command::{
    Command, CopyChunks, NewBody, NewContent, PutAnnotated, Rejection, SharedChunks, StorePart,
};
use cairn_storage_api::meta::record::{ChunkEntry, VersionSelector};
use cairn_storage_base::types::{ManifestId, VersionId};

use super::{Answer, Model, content_of};

type Chunks = Vec<([u8; 32], u32)>;

impl Model {
    pub(super) fn copy_chunks(&mut self, place: VersionId, command: CopyChunks) -> Answer {
        let PutAnnotated { bucket, key, condition, owner, object, .. } = command.put;
        let NewContent { size, etag, checksum, attributes, .. } = object;
        self.live(bucket)?;
        let body = body_of(command.id, self.shared(command.source)?);
        let put = Command::PutObject { bucket, key, condition, owner, size, etag, checksum, attributes, body };
        self.command(place, &put)
    }

    pub(super) fn store_part(&mut self, place: VersionId, command: StorePart) -> Answer {
        let StorePart { bucket, key, upload, number, id, size, digests, checksum, head, shared, tail } = command;
        self.live(bucket)?;
        let shared = shared.map(|source| self.shared(source)).transpose()?.unwrap_or_default();
        let body = body_of(id, [content_of(&head).1.chunks, shared, content_of(&tail).1.chunks].concat());
        let put = Command::PutPart { bucket, key, upload, number, id, size, md5: digests.md5, checksum, body };
        self.command(place, &put)
    }

    fn shared(&self, source: SharedChunks) -> Result<Chunks, Rejection> {
        let found = self.find(&(source.bucket, source.key), VersionSelector::Id(source.version));
        let (mut shared, mut offset) = (Vec::new(), 0);
        for chunk in &found.ok_or(Rejection::SourceChanged)?.1.chunks {
            shared.extend(source.range.contains(&offset).then_some(*chunk));
            offset += u64::from(chunk.1);
        }
        Ok(shared)
    }
}

fn body_of(id: ManifestId, chunks: Chunks) -> NewBody {
    let chunks = chunks.into_iter().map(|(hash, len)| ChunkEntry::new(hash, len)).collect();
    let (disks, acknowledged, homes) = Default::default();
    NewBody::Chunks { id, chunks, disks, acknowledged, homes, oldest_touch_age_ms: 0, round: 0, is_pending: false }
}
