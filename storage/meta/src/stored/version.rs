//! The stored encoding of a version, and partial decoders for writes and listings.

use bytes::Bytes;
use cairn_storage_api::meta::record::{
    AnnotationSet, Attributes, AttributesV1, Body, Checksum, ETag, Label, VersionRecord,
};
use cairn_storage_base::types::{ManifestId, UnixMillis, UserId, VersionId};
use serde::{Deserialize, Serialize};

use super::fields::Fields;
use super::{Stored, exact};

/// The fields of a version that listings and writes need. Attributes are encoded last, so decoding can skip them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VersionHead {
    pub version: VersionId,
    pub modified_ms: UnixMillis,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
    pub owner: UserId,
    pub body: Body,
    pub null: bool,
    /// Decoded from `Label::Annotations`.
    #[serde(skip)]
    pub annotations: Option<AnnotationSet>,
}

/// [`VersionHead`] in format versions 1 and 2, from before versioning: the same fields in order.
type VersionHeadV2 = (VersionId, UnixMillis, u64, ETag, Option<Checksum>, UserId, Body);

impl VersionHead {
    /// Combines this head with `attributes` into a full record.
    pub(crate) fn with(self, attributes: Attributes) -> VersionRecord {
        let Self { version, modified_ms, size, etag, checksum, owner, body, null, .. } = self;
        VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null }
    }

    pub(crate) fn is_delete_marker(&self) -> bool {
        self.body == Body::DeleteMarker
    }
}

impl From<VersionHeadV2> for VersionHead {
    fn from((version, modified_ms, size, etag, checksum, owner, body): VersionHeadV2) -> Self {
        Self { version, modified_ms, size, etag, checksum, owner, body, null: true, annotations: None }
    }
}

impl Stored for VersionHead {
    const TYPE_NAME: &'static str = "version";

    /// Always fails, because these fields are never stored without the version's attributes.
    fn write(&self, _: Vec<u8>) -> postcard::Result<Vec<u8>> {
        Err(postcard::Error::WontImplement)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 | 2 => postcard::take_from_bytes::<VersionHeadV2>(bytes).ok().map(|(head, _)| head.into()),
            3 => postcard::take_from_bytes(bytes).ok().map(|(head, attributes)| Self {
                annotations: label_in(attributes, Label::Annotations).and_then(AnnotationSet::decode),
                ..head
            }),
            _ => None,
        }
    }
}

impl Stored for VersionRecord {
    const TYPE_NAME: &'static str = "version";
    const VERSION: u8 = 3;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        let Self { version, modified_ms, size, etag, checksum, owner, attributes, body, null } = self;
        postcard::to_extend(&(version, modified_ms, size, etag, checksum, owner, body, null, attributes), out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        let (head, attributes): (VersionHead, Attributes) = match version {
            1 => exact(bytes).map(|(head, old): (VersionHeadV2, AttributesV1)| (head.into(), old.into()))?,
            2 => exact(bytes).map(|(head, attributes): (VersionHeadV2, _)| (head.into(), attributes))?,
            3 => exact(bytes)?,
            _ => return None,
        };
        Some(head.with(attributes))
    }
}

/// A version reduced for listings: no attributes except the storage class label, and no checksum value.
pub(crate) struct Listed(pub VersionRecord);

/// Finds a label, without copying, in encoded attributes: seven optional strings, user metadata, then the labels.
fn label_in(attributes: &[u8], wanted: Label) -> Option<&[u8]> {
    let mut fields = Fields(attributes);
    for _ in 0..7 {
        if fields.flag()? {
            fields.bytes()?;
        }
    }
    for _ in 0..fields.varint()? {
        let (_name, _value) = (fields.bytes()?, fields.bytes()?);
    }
    for _ in 0..fields.varint()? {
        let (label, value) = (fields.value::<Label>()?, fields.bytes()?);
        if label == wanted {
            return Some(value);
        }
    }
    None
}

impl Stored for Listed {
    const TYPE_NAME: &'static str = "version";

    /// Always fails, because the reduced form is never stored.
    fn write(&self, _: Vec<u8>) -> postcard::Result<Vec<u8>> {
        Err(postcard::Error::WontImplement)
    }

    /// Reads the fields of [`VersionHead`] in order.
    #[inline]
    fn read(format: u8, bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let version = VersionId { log_index: fields.varint()?, position: u32::try_from(fields.varint()?).ok()? };
        let (modified_ms, size) = (fields.varint()?, fields.varint()?);
        let etag = ETag { md5: fields.array()?, parts: if fields.flag()? { Some(fields.value()?) } else { None } };
        let checksum = if fields.flag()? {
            let (algorithm, kind) = fields.value()?;
            fields.bytes()?;
            Some(Checksum { algorithm, kind, value: Bytes::new() })
        } else {
            None
        };
        let owner = UserId(fields.array()?);
        let body = match fields.varint()? {
            0 => Body::Empty,
            1 => Body::Inline(ManifestId(fields.array()?)),
            2 => Body::Manifest(ManifestId(fields.array()?)),
            3 => Body::DeleteMarker,
            _ => return None,
        };
        let (null, class) = match format {
            // Format version 1 has no labels.
            1 => (true, None),
            2 => (true, label_in(fields.0, Label::StorageClass)),
            3 => (fields.flag()?, label_in(fields.0, Label::StorageClass)),
            _ => return None,
        };
        let labels = class.map_or_else(Vec::new, |name| vec![(Label::StorageClass, Bytes::copy_from_slice(name))]);
        let attributes = Attributes { labels, ..Attributes::default() };
        Some(Self(VersionRecord { version, modified_ms, size, etag, checksum, owner, attributes, body, null }))
    }
}

#[cfg(test)]
#[path = "version_test.rs"]
mod tests;
