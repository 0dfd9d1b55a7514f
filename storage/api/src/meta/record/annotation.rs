//! Annotations: named texts attached to a version. Each is stored as a small version record in the set that the
//! object's label identifies.

use bytes::Bytes;
use cairn_storage_base::types::VersionId;
use serde::{Deserialize, Serialize};

use super::{ObjectAttributes, VersionLabel};

/// The maximum number of annotations per version. Source of all three limits: the S3 API, PutObjectAnnotation.
pub const MAX_ANNOTATIONS: u32 = 1_000;
/// The longest name, in bytes.
pub const MAX_ANNOTATION_NAME_LEN: usize = 512;
/// The longest text, in bytes.
pub const MAX_ANNOTATION_LEN: usize = 1 << 20;

/// The format version, which is the first byte of the label.
const FORMAT_VERSION: u8 = 1;

/// The value of [`VersionLabel::Annotations`]. A set belongs to one version, and survives renames and appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnotationSet {
    /// The log position of the command that created the set.
    pub id: VersionId,
    /// The log position of the command that last changed it.
    pub changed: VersionId,
    pub count: u32,
    /// The total size of all annotations.
    pub bytes: u64,
}

impl AnnotationSet {
    /// Returns the annotation set in a version's attributes; `None` if the version has no annotations.
    pub fn from_attributes(attributes: &ObjectAttributes) -> Option<Self> {
        Self::decode(attributes.label(VersionLabel::Annotations)?)
    }

    /// Decodes the label that [`Self::encode`] returned.
    pub fn decode(label: &[u8]) -> Option<Self> {
        postcard::from_bytes(label.strip_prefix(&[FORMAT_VERSION])?).ok()
    }

    /// Encodes the set as the value of [`VersionLabel::Annotations`]. Returns `None` for an empty set.
    pub fn encode(&self) -> Option<Bytes> {
        postcard::to_extend(self, vec![FORMAT_VERSION]).ok().filter(|_| self.count > 0).map(Bytes::from)
    }
}
