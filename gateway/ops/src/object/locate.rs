//! Locates and reads the requested bytes of an object.

use bytes::Bytes;
use cairn_gateway_data::{DataKey, DataPath, ReadPlan};
use cairn_gateway_protocol::error::{S3Error, unexpected_response};
use cairn_storage_api::meta::query::{PartOfObject, WantedBytes};
use cairn_storage_api::meta::record::{Body, VersionRecord};
use cairn_storage_base::types::GroupId;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::range::Span;

/// Where the requested bytes are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// There are no bytes to read.
    Nowhere,
    /// The bytes are stored inline in the metadata, and came with the query response.
    Here(Bytes),
    /// The bytes are in chunks, which the plan describes how to read.
    Chunks(ReadPlan),
}

impl Location {
    /// Returns the bytes as a response body. Fails like [`DataPath::open`].
    pub async fn open(self, data: &DataPath, group: GroupId) -> Result<axum::body::Body, S3Error> {
        match self {
            Self::Nowhere => Ok(axum::body::Body::empty()),
            Self::Here(bytes) => Ok(bytes.into()),
            Self::Chunks(plan) => Box::pin(data.open(group, plan)).await,
        }
    }
}

/// The requested bytes of an object, and their location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Offsets of the first and last requested byte in the object; `None` if there are no bytes.
    pub span: Option<Span>,
    pub part: Option<PartOfObject>,
    pub place: Location,
}

impl Found {
    /// Returns the length of the requested range, in bytes.
    pub fn len(&self) -> u64 {
        self.span.map_or(0, |(first, last)| last - first + 1)
    }

    /// Returns whether the requested range has no bytes.
    pub fn is_empty(&self) -> bool {
        self.span.is_none()
    }

    /// Streams the bytes for a copy. The disks that hold the chunks verify their checksums.
    pub fn stream(self, data: &DataPath, group: GroupId) -> BoxStream<'static, Result<Bytes, S3Error>> {
        match self.place {
            Location::Nowhere => stream::empty().boxed(),
            Location::Here(bytes) => stream::once(async move { Ok(bytes) }).boxed(),
            Location::Chunks(plan) => data.read(group, plan).map_err(S3Error::from).boxed(),
        }
    }
}

/// Locates the `bytes` that an object query returned. The caller must already have rejected an unsatisfiable range.
/// `key` is the data key, if the chunks are encrypted.
///
/// # Errors
/// `InternalError` if `bytes` is inconsistent with `record`.
pub fn find(record: &VersionRecord, bytes: WantedBytes, key: Option<DataKey>) -> Result<Found, S3Error> {
    match (bytes, &record.body) {
        (WantedBytes::Inline { first, last, part, .. } | WantedBytes::Chunks { first, last, part, .. }, _)
            if first > last =>
        {
            Ok(Found { span: None, part, place: Location::Nowhere })
        }
        (WantedBytes::Inline { bytes, first, last, part }, _) => {
            let range = usize::try_from(first).ok().zip(usize::try_from(last).ok());
            let Some((start, end)) = range.filter(|(_, end)| *end < bytes.len()) else {
                return Err(unexpected_response(&(first, last, bytes.len())));
            };
            let place = Location::Here(bytes.slice(start..=end));
            Ok(Found { span: Some((first, last)), part, place })
        }
        (WantedBytes::Chunks { spans, first, last, part }, Body::Manifest(manifest)) => {
            let plan = ReadPlan { manifest: *manifest, spans, first, last, key };
            Ok(Found { span: Some((first, last)), part, place: Location::Chunks(plan) })
        }
        (bytes, body) => Err(unexpected_response(&(bytes, body))),
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_testing::fixtures::version as record;

    use cairn_gateway_protocol::error::Code;
    use cairn_storage_api::meta::record::ChunkSpan;
    use cairn_storage_base::types::ManifestId;

    use super::*;

    fn inline(first: u64, last: u64) -> WantedBytes {
        WantedBytes::Inline { bytes: Bytes::from_static(b"testcontent"), first, last, part: None }
    }

    #[test]
    fn an_inline_body_is_cut_to_what_is_wanted() {
        let record = record(11, Body::Inline(ManifestId::default()));
        let found = find(&record, inline(4, 7), None).unwrap();
        assert_eq!((found.span, found.len()), (Some((4, 7)), 4));
        assert_eq!(found.place, Location::Here(Bytes::from_static(b"cont")));
    }

    #[test]
    fn an_empty_object_has_no_span() {
        let chunks = WantedBytes::Chunks { spans: Vec::new(), first: 1, last: 0, part: None };
        let found = find(&record(0, Body::Empty), chunks, None).unwrap();
        assert_eq!((found.span, found.len(), found.place), (None, 0, Location::Nowhere));
    }

    #[test]
    fn chunks_are_read_by_the_objects_manifest() {
        let manifest = ManifestId([7; 16]);
        let spans = vec![ChunkSpan { offset: 0, hash: [1; 32], len: 100, compressed_len: None }];
        let chunks = WantedBytes::Chunks { spans: spans.clone(), first: 10, last: 19, part: None };
        let found = find(&record(100, Body::Manifest(manifest)), chunks, None).unwrap();
        assert_eq!(found.len(), 10);
        assert_eq!(found.place, Location::Chunks(ReadPlan { manifest, spans, first: 10, last: 19, key: None }));
    }

    #[test]
    fn a_response_inconsistent_with_its_record_is_an_internal_error() {
        let inlined = record(11, Body::Inline(ManifestId::default()));
        assert_eq!(find(&inlined, inline(4, 11), None).unwrap_err().code, Code::InternalError);
        assert_eq!(find(&inlined, WantedBytes::Nothing, None).unwrap_err().code, Code::InternalError);
        let chunks = WantedBytes::Chunks { spans: Vec::new(), first: 0, last: 9, part: None };
        assert_eq!(find(&inlined, chunks, None).unwrap_err().code, Code::InternalError);
    }
}
