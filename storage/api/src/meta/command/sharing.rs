//! Payloads of the commands that share chunks between bodies (cluster level 6).
//!
//! A command names a range of a version, never its chunks. The state machine lists them in a new manifest while that
//! version still references them, so they need no other protection from garbage collection.

use std::ops::Range;

use cairn_storage_base::types::{BucketId, ManifestId, UploadId, VersionId};
use serde::{Deserialize, Serialize};

use super::super::record::{Checksum, PartDigests};
use super::{NewBody, PutAnnotated};

/// Consecutive whole chunks of a version in the same group. `Rejection::SourceChanged` if that version is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedChunks {
    pub bucket: BucketId,
    pub key: String,
    pub version: VersionId,
    /// The version's manifest.
    pub manifest: ManifestId,
    /// Byte offsets in the version. `Rejection::Invalid` unless both ends are chunk boundaries.
    pub range: Range<u64>,
}

/// Creates a single-part object from the chunks of another, with its own ETag, checksum and annotations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyChunks {
    pub source: SharedChunks,
    /// The id for the new manifest.
    pub id: ManifestId,
    /// The new object, whose body must be `NewBody::Empty`.
    pub put: PutAnnotated,
}

/// `PutPart` for a nonempty, unencrypted part, which keeps its digests after the upload is completed. Its bytes are
/// `head`, `shared` and `tail`, in that order. Neither body may be inline, and their ids are not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorePart {
    pub bucket: BucketId,
    pub key: String,
    pub upload: UploadId,
    pub number: u16,
    /// The id for the new manifest.
    pub id: ManifestId,
    pub size: u64,
    pub digests: PartDigests,
    pub checksum: Option<Checksum>,
    pub head: NewBody,
    pub shared: Option<SharedChunks>,
    pub tail: NewBody,
}
