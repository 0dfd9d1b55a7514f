//! The completion of an import's upload, which may replace the content of a version in place (cluster level 8).

use cairn_storage_base::types::{BucketId, ManifestId, UploadId};
use serde::{Deserialize, Serialize};

use super::super::record::{Checksum, ETag};
use super::{Command, CompletedPartRef, WriteCondition};

/// `Command::CompleteUpload` with two more fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteImport {
    pub bucket: BucketId,
    pub key: String,
    pub upload: UploadId,
    pub condition: WriteCondition,
    pub parts: Vec<CompletedPartRef>,
    pub manifest: ManifestId,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub request_digest: [u8; 32],
    /// Whether `etag` does not follow from the parts. The version then gets `VersionLabel::ForeignETag`.
    pub has_foreign_etag: bool,
    /// Set exactly if the upload has `VersionLabel::Replaces`. The command then adds no version, but gives that one its
    /// body, ETag and checksum. `Rejection::PreconditionFailed` if the version is gone or has changed, and
    /// `Rejection::Invalid` if it has another size.
    pub replacement: Option<ReplacementKind>,
}

/// Why the content of a version may be replaced. Encoded by position: add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementKind {
    /// The new bytes are those that the version's ETag has always named, so no lock applies.
    Repair,
    /// The caller may delete the version. `Rejection::Locked` if a lock forbids that.
    Overwrite,
}

impl Command {
    /// Returns the upload that the command completes, if any.
    pub fn completed_upload(&self) -> Option<&UploadId> {
        match self {
            Self::CompleteUpload { upload, .. } => Some(upload),
            Self::CompleteImport(import) => Some(&import.upload),
            _ => None,
        }
    }
}
