//! Payloads of the annotation commands.

use cairn_storage_base::types::{BucketId, UserId, VersionId};
use serde::{Deserialize, Serialize};

use super::super::record::{AnnotationSet, Checksum, ETag, ObjectAttributes};
use super::{NewBody, WriteCondition};

/// The content of a new annotation, or of a new object that has annotations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewContent {
    /// In bytes.
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub attributes: ObjectAttributes,
    pub body: NewBody,
}

/// Sets or deletes one annotation of a version, without creating a new version.
///
/// Fails with `Rejection::SourceChanged` if the version is gone, `Rejection::LimitExceeded` above
/// [`MAX_ANNOTATIONS`](super::super::record::MAX_ANNOTATIONS), and `Rejection::Locked` if it would replace or delete an
/// annotation of a locked version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAnnotation {
    pub bucket: BucketId,
    pub key: String,
    pub version: VersionId,
    /// Requires the version to still be current; otherwise `Rejection::SourceChanged`.
    pub while_current: bool,
    pub name: String,
    pub content: Option<NewContent>,
    /// Whether the caller may bypass `LockMode::Governance`.
    pub bypass: bool,
}

/// `PutObject` for a copy, which atomically creates the object and its annotations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutAnnotated {
    pub bucket: BucketId,
    pub key: String,
    pub condition: WriteCondition,
    pub owner: UserId,
    pub object: NewContent,
    /// Set when an object is copied onto itself: the annotation set that the copy read, if any.
    /// `Rejection::SourceChanged` if the set has changed since, because the change would be lost.
    pub read: Option<Option<AnnotationSet>>,
    /// The annotations by name, sorted and without duplicates.
    pub annotations: Vec<(String, NewContent)>,
}
