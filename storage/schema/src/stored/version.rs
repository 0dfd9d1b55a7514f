//! The stored encoding of a version, and partial decoders for writes and listings.

use bytes::Bytes;
use cairn_storage_api::meta::record::{
    AnnotationSet, Checksum, ETag, ObjectAttributes, ObjectAttributesV1, StoredBody, VersionLabel, VersionRecord,
};
use cairn_storage_base::types::{ManifestId, UnixMillis, UserId, VersionId};
use serde::{Deserialize, Serialize};

use super::fields::PostcardReader;
use super::{StoredValue, decode_exact};

/// The fields of a version that listings and writes need. Attributes are encoded last, so decoding can skip them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionHead {
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub body: StoredBody,
    pub null: bool,
    /// Decoded from `VersionLabel::Annotations`.
    #[serde(skip)]
    pub annotations: Option<AnnotationSet>,
}

/// [`VersionHead`] in format versions 1 and 2, from before versioning: the same fields in order.
type VersionHeadV2 = (VersionId, UnixMillis, u64, ETag, Option<Checksum>, UserId, StoredBody);

impl VersionHead {
    /// Combines this head with `attributes` into a full record.
    pub fn into_record(self, attributes: ObjectAttributes) -> VersionRecord {
        let Self { version, modified_ms, size, etag, checksum, owner, body, null, .. } = self;
        VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null }
    }

    pub fn is_delete_marker(&self) -> bool {
        self.body == StoredBody::DeleteMarker
    }
}

impl From<VersionHeadV2> for VersionHead {
    fn from((version, modified_ms, size, etag, checksum, owner, body): VersionHeadV2) -> Self {
        Self { version, modified_ms, size, etag, checksum, owner, body, null: true, annotations: None }
    }
}

impl StoredValue for VersionHead {
    const TYPE_NAME: &'static str = "version";

    /// Always fails, because these fields are never stored without the version's attributes.
    fn write(&self, _: Vec<u8>) -> postcard::Result<Vec<u8>> {
        Err(postcard::Error::WontImplement)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 | 2 => postcard::take_from_bytes::<VersionHeadV2>(bytes).ok().map(|(head, _)| head.into()),
            3 => postcard::take_from_bytes(bytes).ok().map(|(head, attributes)| Self {
                annotations: find_encoded_label(attributes, VersionLabel::Annotations).and_then(AnnotationSet::decode),
                ..head
            }),
            _ => None,
        }
    }
}

impl StoredValue for VersionRecord {
    const TYPE_NAME: &'static str = "version";
    const VERSION: u8 = 3;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        let Self { version, modified_ms, size, etag, checksum, owner, attributes, body, null } = self;
        postcard::to_extend(&(version, modified_ms, size, etag, checksum, owner, body, null, attributes), out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        let (head, attributes): (VersionHead, ObjectAttributes) = match version {
            1 => {
                decode_exact(bytes).map(|(head, old): (VersionHeadV2, ObjectAttributesV1)| (head.into(), old.into()))?
            }
            2 => decode_exact(bytes).map(|(head, attributes): (VersionHeadV2, _)| (head.into(), attributes))?,
            3 => decode_exact(bytes)?,
            _ => return None,
        };
        Some(head.into_record(attributes))
    }
}

/// A version reduced for listings: no attributes except the storage class label, and no checksum value.
pub struct TrimmedVersion(pub VersionRecord);

/// Finds a label, without copying, in encoded attributes: seven optional strings, user metadata, then the labels.
fn find_encoded_label(attributes: &[u8], target_label: VersionLabel) -> Option<&[u8]> {
    let mut fields = PostcardReader(attributes);
    for _ in 0..7 {
        if fields.read_flag()? {
            fields.read_bytes()?;
        }
    }
    for _ in 0..fields.read_varint()? {
        let _name = fields.read_bytes()?;
        let _value = fields.read_bytes()?;
    }
    for _ in 0..fields.read_varint()? {
        let label = fields.read_value::<VersionLabel>()?;
        let value = fields.read_bytes()?;
        if label == target_label {
            return Some(value);
        }
    }
    None
}

impl StoredValue for TrimmedVersion {
    const TYPE_NAME: &'static str = "version";

    /// Always fails, because the reduced form is never stored.
    fn write(&self, _: Vec<u8>) -> postcard::Result<Vec<u8>> {
        Err(postcard::Error::WontImplement)
    }

    /// Reads the fields of [`VersionHead`] in order.
    #[inline]
    fn read(format: u8, bytes: &[u8]) -> Option<Self> {
        let mut fields = PostcardReader(bytes);
        let version =
            VersionId { log_index: fields.read_varint()?, position: u32::try_from(fields.read_varint()?).ok()? };
        let modified_ms = fields.read_varint()?;
        let size = fields.read_varint()?;
        let etag = ETag {
            md5: fields.read_array()?,
            parts: if fields.read_flag()? { Some(fields.read_value()?) } else { None },
        };
        let checksum = if fields.read_flag()? {
            let (algorithm, kind) = fields.read_value()?;
            fields.read_bytes()?;
            Some(Checksum { algorithm, kind, value: Bytes::new() })
        } else {
            None
        };
        let owner = UserId(fields.read_array()?);
        let body = match fields.read_varint()? {
            0 => StoredBody::Empty,
            1 => StoredBody::Inline(ManifestId(fields.read_array()?)),
            2 => StoredBody::Manifest(ManifestId(fields.read_array()?)),
            3 => StoredBody::DeleteMarker,
            _ => return None,
        };
        let (null, class) = match format {
            // Format version 1 has no labels.
            1 => (true, None),
            2 => (true, find_encoded_label(fields.0, VersionLabel::StorageClass)),
            3 => (fields.read_flag()?, find_encoded_label(fields.0, VersionLabel::StorageClass)),
            _ => return None,
        };
        let labels =
            class.map_or_else(Vec::new, |name| vec![(VersionLabel::StorageClass, Bytes::copy_from_slice(name))]);
        let attributes = ObjectAttributes { labels, ..ObjectAttributes::default() };
        Some(Self(VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null }))
    }
}

#[cfg(test)]
#[path = "version_test.rs"]
mod tests;
