//! The body that a command stores, and its encoding.

use std::borrow::Cow;

use bytes::Bytes;
use cairn_storage_base::types::{DiskId, ManifestId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::super::record::ChunkEntry;
use super::Command;

/// The bytes of a new version or part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewBody {
    Empty,
    /// 1 byte to 16 KiB.
    Inline {
        id: ManifestId,
        bytes: Bytes,
    },
    /// Stored in chunks that are already durable.
    Chunks {
        id: ManifestId,
        chunks: Vec<ChunkEntry>,
        /// The disks that the bits of `acknowledged` and `homes` stand for, lowest bit first.
        disks: Vec<DiskId>,
        /// For each chunk, a bit for each of `disks` that has fsynced it. Has the same length as `chunks`.
        acknowledged: Vec<u32>,
        /// For each chunk, a bit for each of `disks` that it is assigned to (the first in its placement order). A chunk
        /// that some assigned disk has not acknowledged is queued for repair.
        homes: Vec<u32>,
        /// How long ago, in milliseconds, the oldest of these chunks was written or touched, measured after the
        /// operation was issued. The command is rejected if this exceeds half the garbage collection grace period,
        /// because the chunks may be gone.
        oldest_touch_age_ms: u64,
        /// A [round](crate::meta::garbage) that had begun before any of these chunks was written or touched. The command
        /// is rejected if it is too old. A round above 0 needs cluster level 6.
        round: u64,
        /// Whether the missing pieces are still in flight. A body of one chunk then becomes a
        /// [pending write](crate::meta::pending) instead of being queued for repair. Needs cluster level 6.
        is_pending: bool,
    },
}

impl Command {
    /// Returns the bodies that the command stores.
    pub fn bodies_mut(&mut self) -> Vec<&mut NewBody> {
        match self {
            Self::PutObject { body, .. } | Self::PutObjectV1 { body, .. } | Self::PutPart { body, .. } => vec![body],
            Self::AppendObject { moved, body, .. } => moved.iter_mut().chain([body]).collect(),
            Self::SetAnnotation(set) => set.content.iter_mut().map(|content| &mut content.body).collect(),
            Self::StorePart(part) => vec![&mut part.head, &mut part.tail],
            Self::CopyChunks(copy) => copy.put.annotations.iter_mut().map(|(_, content)| &mut content.body).collect(),
            Self::PutAnnotated(put) => {
                let contents = put.annotations.iter_mut().map(|(_, content)| content).chain([&mut put.object]);
                contents.map(|content| &mut content.body).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Chunks of round 0 keep the encoding of cluster level 1.
#[derive(Serialize, Deserialize)]
enum EncodedBody<'a> {
    Empty,
    Inline { id: ManifestId, bytes: Cow<'a, Bytes> },
    Chunks(EncodedChunks<'a>),
    ChunksOfRound(EncodedChunks<'a>, u64),
    PendingChunks(EncodedChunks<'a>, u64),
}

#[derive(Serialize, Deserialize)]
struct EncodedChunks<'a> {
    id: ManifestId,
    chunks: Cow<'a, [ChunkEntry]>,
    disks: Cow<'a, [DiskId]>,
    acknowledged: Cow<'a, [u32]>,
    homes: Cow<'a, [u32]>,
    oldest_touch_age_ms: u64,
}

impl Serialize for NewBody {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = match self {
            Self::Empty => EncodedBody::Empty,
            Self::Inline { id, bytes } => EncodedBody::Inline { id: *id, bytes: Cow::Borrowed(bytes) },
            Self::Chunks { id, chunks, disks, acknowledged, homes, oldest_touch_age_ms, round, is_pending } => {
                let fields = EncodedChunks {
                    id: *id,
                    chunks: chunks.into(),
                    disks: disks.into(),
                    acknowledged: acknowledged.into(),
                    homes: homes.into(),
                    oldest_touch_age_ms: *oldest_touch_age_ms,
                };
                match (*round, is_pending) {
                    (0, false) => EncodedBody::Chunks(fields),
                    (round, false) => EncodedBody::ChunksOfRound(fields, round),
                    (round, true) => EncodedBody::PendingChunks(fields, round),
                }
            }
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NewBody {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (fields, round, is_pending) = match EncodedBody::deserialize(deserializer)? {
            EncodedBody::Empty => return Ok(Self::Empty),
            EncodedBody::Inline { id, bytes } => return Ok(Self::Inline { id, bytes: bytes.into_owned() }),
            EncodedBody::Chunks(fields) => (fields, 0, false),
            EncodedBody::ChunksOfRound(fields, round) => (fields, round, false),
            EncodedBody::PendingChunks(fields, round) => (fields, round, true),
        };
        Ok(Self::Chunks {
            id: fields.id,
            chunks: fields.chunks.into_owned(),
            disks: fields.disks.into_owned(),
            acknowledged: fields.acknowledged.into_owned(),
            homes: fields.homes.into_owned(),
            oldest_touch_age_ms: fields.oldest_touch_age_ms,
            round,
            is_pending,
        })
    }
}
