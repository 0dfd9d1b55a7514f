//! Locates and reads the requested bytes of an object.

use bytes::Bytes;
use cairn_gateway_data::{DataKey, DataPath, ReadPlan};
use cairn_gateway_protocol::error::{S3Error, log_unexpected_response};
use cairn_storage_api::meta::query::{LocatedBytes, SelectedPart};
use cairn_storage_api::meta::record::{StoredBody, VersionRecord};
use cairn_storage_base::types::GroupId;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::range::ByteSpan;

/// Where the requested bytes are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BytesLocation {
    /// There are no bytes to read.
    Empty,
    /// The bytes are stored inline in the metadata, and came with the query response.
    Inline(Bytes),
    /// The bytes are in chunks, which the plan describes how to read.
    Chunks(ReadPlan),
}

impl BytesLocation {
    /// Returns the bytes as a response body. Fails like [`DataPath::open_response_body`].
    pub async fn into_body(self, data_path: &DataPath, group: GroupId) -> Result<axum::body::Body, S3Error> {
        match self {
            Self::Empty => Ok(axum::body::Body::empty()),
            Self::Inline(bytes) => Ok(bytes.into()),
            Self::Chunks(plan) => Box::pin(data_path.open_response_body(group, plan)).await,
        }
    }
}

/// The requested bytes of an object, and their location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedRange {
    /// Offsets of the first and last requested byte in the object; `None` if there are no bytes.
    pub span: Option<ByteSpan>,
    pub part: Option<SelectedPart>,
    pub location: BytesLocation,
}

impl LocatedRange {
    /// Returns the length of the requested range, in bytes.
    pub fn len(&self) -> u64 {
        self.span.map_or(0, |(first, last)| last - first + 1)
    }

    /// Returns whether the requested range has no bytes.
    pub fn is_empty(&self) -> bool {
        self.span.is_none()
    }

    /// Streams the bytes for a copy. The disks that hold the chunks verify their checksums.
    pub fn into_stream(self, data_path: &DataPath, group: GroupId) -> BoxStream<'static, Result<Bytes, S3Error>> {
        match self.location {
            BytesLocation::Empty => stream::empty().boxed(),
            BytesLocation::Inline(bytes) => stream::once(async move { Ok(bytes) }).boxed(),
            BytesLocation::Chunks(plan) => data_path.read_stream(group, plan).map_err(S3Error::from).boxed(),
        }
    }
}

/// Locates the `bytes` that an object query returned. The caller must already have rejected an unsatisfiable range.
/// `key` is the data key, if the chunks are encrypted.
///
/// # Errors
/// `InternalError` if `bytes` is inconsistent with `record`.
pub fn to_located_range(
    record: &VersionRecord,
    bytes: LocatedBytes,
    key: Option<DataKey>,
) -> Result<LocatedRange, S3Error> {
    match (bytes, &record.body) {
        (LocatedBytes::Inline { first, last, part, .. } | LocatedBytes::Chunks { first, last, part, .. }, _)
            if first > last =>
        {
            Ok(LocatedRange { span: None, part, location: BytesLocation::Empty })
        }
        (LocatedBytes::Inline { bytes, first, last, part }, _) => {
            let range = usize::try_from(first).ok().zip(usize::try_from(last).ok());
            let Some((start, end)) = range.filter(|(_, end)| *end < bytes.len()) else {
                return Err(log_unexpected_response(&(first, last, bytes.len())));
            };
            let location = BytesLocation::Inline(bytes.slice(start..=end));
            Ok(LocatedRange { span: Some((first, last)), part, location })
        }
        (LocatedBytes::Chunks { spans, first, last, part }, StoredBody::Manifest(manifest)) => {
            let plan = ReadPlan { manifest: *manifest, spans, first, last, key };
            Ok(LocatedRange { span: Some((first, last)), part, location: BytesLocation::Chunks(plan) })
        }
        (bytes, body) => Err(log_unexpected_response(&(bytes, body))),
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_testing::fixtures::null_version as record;

    use cairn_gateway_protocol::error::Code;
    use cairn_storage_api::meta::record::ChunkSpan;
    use cairn_storage_base::types::ManifestId;

    use super::*;

    fn inline_bytes(first: u64, last: u64) -> LocatedBytes {
        LocatedBytes::Inline { bytes: Bytes::from_static(b"testcontent"), first, last, part: None }
    }

    #[test]
    fn an_inline_body_is_sliced_to_the_requested_range() {
        let record = record(11, StoredBody::Inline(ManifestId::default()));
        let located = to_located_range(&record, inline_bytes(4, 7), None).unwrap();
        assert_eq!((located.span, located.len()), (Some((4, 7)), 4));
        assert_eq!(located.location, BytesLocation::Inline(Bytes::from_static(b"cont")));
    }

    #[test]
    fn an_empty_object_has_no_span() {
        let chunks = LocatedBytes::Chunks { spans: Vec::new(), first: 1, last: 0, part: None };
        let located = to_located_range(&record(0, StoredBody::Empty), chunks, None).unwrap();
        assert_eq!((located.span, located.len(), located.location), (None, 0, BytesLocation::Empty));
    }

    #[test]
    fn chunks_are_read_by_the_objects_manifest() {
        let manifest = ManifestId([7; 16]);
        let spans = vec![ChunkSpan { offset: 0, hash: [1; 32], len: 100, compressed_len: None }];
        let chunks = LocatedBytes::Chunks { spans: spans.clone(), first: 10, last: 19, part: None };
        let located = to_located_range(&record(100, StoredBody::Manifest(manifest)), chunks, None).unwrap();
        assert_eq!(located.len(), 10);
        assert_eq!(
            located.location,
            BytesLocation::Chunks(ReadPlan { manifest, spans, first: 10, last: 19, key: None })
        );
    }

    #[test]
    fn a_response_inconsistent_with_its_record_is_an_internal_error() {
        let inlined = record(11, StoredBody::Inline(ManifestId::default()));
        assert_eq!(to_located_range(&inlined, inline_bytes(4, 11), None).unwrap_err().code, Code::InternalError);
        assert_eq!(to_located_range(&inlined, LocatedBytes::Nothing, None).unwrap_err().code, Code::InternalError);
        let chunks = LocatedBytes::Chunks { spans: Vec::new(), first: 0, last: 9, part: None };
        assert_eq!(to_located_range(&inlined, chunks, None).unwrap_err().code, Code::InternalError);
    }
}
