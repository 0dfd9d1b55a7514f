//! Uploads an object version to its destination, in one request or in parts.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use cairn_gateway_core::encryption::SSE;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::{Document, MAX_PARTS};
use cairn_gateway_remote::{ErrorResponse, Product, S3Request, elements, short_body};
use cairn_storage_api::meta::record::{ChecksumAlgorithm, ChecksumKind};
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, ETAG};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use reqwest::{Body, Response};

use crate::failure::{Failure, retry};
use crate::route::{Route, header};
use crate::source::{Object, Source, digest_value};

/// S3's limits on a part other than the last, and on any single request, in bytes.
const MIN_PART_LEN: u64 = 5 << 20;
const MAX_PUT_LEN: u64 = 5 << 30;

/// The size of the parts into which an object is split if its own parts cannot be used, in bytes.
const PART_LEN: u64 = 64 << 20;

/// How many parts of one object are uploaded at once.
const CONCURRENT_PARTS: usize = 4;

/// How long a target may take to assemble the parts.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The checksums that other stores accept.
const COMMON_CHECKSUMS: [ChecksumAlgorithm; 5] = [
    ChecksumAlgorithm::Crc32,
    ChecksumAlgorithm::Crc32c,
    ChecksumAlgorithm::Crc64Nvme,
    ChecksumAlgorithm::Sha1,
    ChecksumAlgorithm::Sha256,
];

/// What a destination reported about a new version or delete marker.
#[derive(Debug, Clone, Default)]
pub(crate) struct Written {
    /// `None` if the destination bucket is not versioned.
    pub(crate) version: Option<String>,
    /// Without quotes. `None` for a delete marker.
    pub(crate) etag: Option<String>,
    /// Whether the destination is Cairn, which recognizes repeats and late requests.
    pub(crate) is_cairn: bool,
    /// Whether the response confirms server-side encryption.
    pub(crate) is_encrypted: bool,
    /// Why the copy is incomplete although it has its content.
    pub(crate) shortfall: Option<String>,
}

impl Written {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self {
            version: header(headers, "x-amz-version-id").filter(|version| version != "null" && !version.is_empty()),
            etag: header(headers, "etag").map(|etag| etag.trim_matches('"').to_owned()),
            is_cairn: Product::of(headers) == Product::Cairn,
            is_encrypted: headers.contains_key(SSE),
            shortfall: None,
        }
    }
}

/// The requests in which an object is uploaded.
pub(crate) struct Form {
    pub(crate) headers: HeaderMap,
    /// The checksum header, for an upload in one request.
    pub(crate) checksum: Option<(HeaderName, HeaderValue)>,
    /// The offset and length of each part, for a multipart upload.
    pub(crate) parts: Option<Vec<(u64, u64)>>,
}

impl Form {
    /// Keeps the object's own parts if S3 allows them, so that the copy has the same ETag.
    pub(crate) async fn of(source: &Source<'_>, object: &Object, headers: HeaderMap) -> Result<Self, Failure> {
        let record = &object.record;
        let own_parts = if record.etag.parts.is_some() { source.part_sizes().await? } else { Vec::new() };
        let mut form = Self { headers, checksum: None, parts: part_ranges(record.size, &own_parts) };
        if let Some(own) = &record.checksum
            && form.parts.is_none()
            && own.kind == ChecksumKind::FullObject
            && COMMON_CHECKSUMS.contains(&own.algorithm)
        {
            form.checksum = Some((checksum::header(own.algorithm), digest_value(&own.value)?));
        }
        Ok(form)
    }

    /// Whether the parts differ in length, other than by a shorter last one.
    pub(crate) fn has_uneven_parts(&self) -> bool {
        let Some([(_, first), middle @ .., (_, last)]) = self.parts.as_deref() else { return false };
        last > first || middle.iter().any(|(_, len)| len != first)
    }

    /// Splits the object, of `size` bytes, into parts of one length.
    pub(crate) fn even_out(&mut self, size: u64) {
        self.parts = Some(even_ranges(size));
    }
}

/// Uploads `object` in `form`.
pub(crate) async fn upload(
    route: &Route,
    source: &Source<'_>,
    object: &Object,
    form: &Form,
) -> Result<Written, Failure> {
    let mut headers = form.headers.clone();
    if let Some(ranges) = form.parts.clone() {
        return upload_parts(route, source, headers, ranges).await;
    }
    headers.extend(form.checksum.clone());
    let request = S3Request { headers, ..route.request(Method::PUT, source.key()) };
    Ok(Written::of(put(route, source, request, (0, object.record.size), object.md5).await?.headers()))
}

/// Returns the offset and length of each part to upload, or `None` to upload the object in one request. `own_parts` is
/// empty for an object without parts. Appends create parts that are too small for an upload.
fn part_ranges(size: u64, own_parts: &[u64]) -> Option<Vec<(u64, u64)>> {
    let total = own_parts.iter().fold(0_u64, |sum, len| sum.saturating_add(*len));
    let are_valid = own_parts.split_last().is_some_and(|(last, others)| {
        total == size && *last <= MAX_PUT_LEN && others.iter().all(|len| (MIN_PART_LEN..=MAX_PUT_LEN).contains(len))
    });
    if !are_valid {
        let max_whole_len = if own_parts.is_empty() { MAX_PUT_LEN } else { PART_LEN };
        return (size > max_whole_len).then(|| even_ranges(size));
    }
    Some(own_parts.iter().scan(0, |offset, len| Some((std::mem::replace(offset, *offset + len), *len))).collect())
}

fn even_ranges(size: u64) -> Vec<(u64, u64)> {
    let len = PART_LEN.max(size.div_ceil(MAX_PARTS as u64));
    (0..size.div_ceil(len)).map(|index| (index * len, len.min(size - index * len))).collect()
}

/// Sends a range, given as offset and length, as the body of `request`. Unless `md5` is known, the range is read twice,
/// because the target verifies the body against a header.
async fn put(
    route: &Route,
    source: &Source<'_>,
    mut request: S3Request<'_>,
    range: (u64, u64),
    md5: Option<[u8; 16]>,
) -> Result<Response, Failure> {
    let _permit = route.link.permit(range.1).await?;
    let md5 = match md5 {
        Some(md5) => md5,
        None => source.md5(range).await?,
    };
    request.headers.insert("content-md5", digest_value(&md5)?);
    let read_error = Arc::new(Mutex::new(None::<S3Error>));
    let slot = read_error.clone();
    // The HTTP client holds a piece while it requests the next, so each is copied out of the reader's memory budget.
    let pieces = source.read(range).await?.map_ok(|piece| Bytes::copy_from_slice(&piece)).map_err(move |error| {
        *slot.lock() = Some(error);
        std::io::Error::other("failed to read the object")
    });
    route.lease.check()?;
    let response = route.link.store.put(route.with_expected_owner(request), range.1, Body::wrap_stream(pieces)).await;
    let response =
        response.map_err(|error| read_error.lock().take().map_or(Failure::Target(error), Failure::Source))?;
    // A web server at the wrong address may respond to everything with 200.
    if !response.headers().contains_key(ETAG) {
        return Err(anyhow!("the response to a PUT has no ETag; check that the target's URL is an S3 endpoint").into());
    }
    let target = route.destination.target.clone();
    metrics::counter!("cairn_replication_sent_bytes_total", "target" => target).increment(range.1);
    Ok(response)
}

/// A multipart upload, as the target described it.
pub(crate) struct Created {
    pub(crate) id: String,
    pub(crate) key: Option<String>,
    pub(crate) is_encrypted: bool,
}

/// Starts a multipart upload.
pub(crate) async fn create(route: &Route, key: &str, mut headers: HeaderMap) -> Result<Created, Failure> {
    // Some stores and proxies refuse a POST without a length.
    headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    let request = S3Request { headers, ..route.subresource(Method::POST, (key, None), "uploads") };
    let response = route.send(&request, Vec::new()).await?;
    let is_encrypted = response.headers().contains_key(SSE);
    let body = short_body(response).await?;
    let field = |name| element(&body, "InitiateMultipartUploadResult", name);
    Ok(Created { id: field("UploadId")?, key: field("Key").ok(), is_encrypted })
}

/// Aborts a multipart upload, or else leaves it to the destination's lifecycle.
pub(crate) async fn abort(route: &Route, key: &str, id: &str) {
    let request = S3Request { query: vec![("uploadId", id.to_owned())], ..route.request(Method::DELETE, key) };
    if let Err(error) = route.send(&request, Vec::new()).await {
        tracing::debug!(target = route.destination.target, key, %error, "failed to abort an upload at the target");
    }
}

async fn upload_parts(
    route: &Route,
    source: &Source<'_>,
    headers: HeaderMap,
    ranges: Vec<(u64, u64)>,
) -> Result<Written, Failure> {
    let key = source.key();
    let id = create(route, key, headers).await?.id;
    let uploaded = async {
        let parts =
            stream::iter((1..).zip(ranges)).map(|(number, range)| upload_part(route, source, &id, number, range));
        let etags: Vec<String> = parts.buffered(CONCURRENT_PARTS).try_collect().await?;
        complete(route, key, &id, &etags).await
    };
    let uploaded = uploaded.await;
    if uploaded.is_err() {
        abort(route, key, &id).await;
    }
    uploaded
}

/// Uploads one part, and returns its ETag.
async fn upload_part(
    route: &Route,
    source: &Source<'_>,
    id: &str,
    number: u64,
    range: (u64, u64),
) -> Result<String, Failure> {
    let query = vec![("partNumber", number.to_string()), ("uploadId", id.to_owned())];
    let request = S3Request { query, ..route.request(Method::PUT, source.key()) };
    let response = retry(|| put(route, source, request.clone(), range, None)).await?;
    Ok(header(response.headers(), "etag").context("the response to UploadPart has no ETag")?)
}

async fn complete(route: &Route, key: &str, id: &str, etags: &[String]) -> Result<Written, Failure> {
    let mut list = Document::new("CompleteMultipartUpload");
    for (number, etag) in (1..).zip(etags) {
        list.open("Part").number("PartNumber", number).text("ETag", etag).close();
    }
    let request = S3Request { query: vec![("uploadId", id.to_owned())], ..route.request(Method::POST, key) };
    let response = route.send_within(&request, list.finish().into_bytes(), COMPLETE_TIMEOUT).await?;
    let headers = response.headers().clone();
    let body = short_body(response).await?;
    // A store that takes long sends its 200 first, and may then report an error in the body.
    let Ok(etag) = element(&body, "CompleteMultipartUploadResult", "ETag") else {
        let (mut error, _) = ErrorResponse::parse(StatusCode::INTERNAL_SERVER_ERROR, &headers, &body);
        if error.code.starts_with("Invalid") || error.code.starts_with("EntityToo") {
            error.status = StatusCode::BAD_REQUEST;
        }
        return Err(anyhow!(error).into());
    };
    let mut written = Written { etag: Some(etag.trim_matches('"').to_owned()), ..Written::of(&headers) };
    // Such an early response has no version id.
    if written.version.is_none()
        && let Ok(Some(current)) = route.head(key, None).await
    {
        let current = Written::of(&current);
        written.version = current.version.filter(|_| current.etag == written.etag);
    }
    Ok(written)
}

/// Returns the text of a child of the document's root element.
fn element(document: &[u8], root: &str, wanted: &str) -> anyhow::Result<String> {
    let mut found = None;
    elements(document.trim_ascii_start(), root, |name, reader| {
        if name == wanted { reader.text().map(|text| found = Some(text)) } else { reader.skip() }
    })?;
    found.with_context(|| format!("the response's {root} has no {wanted}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_keeps_its_own_parts_if_s3_allows_them() {
        let ranges = part_ranges(MIN_PART_LEN + 1, &[MIN_PART_LEN, 1]);
        assert_eq!(ranges, Some(vec![(0, MIN_PART_LEN), (MIN_PART_LEN, 1)]));
        assert_eq!(part_ranges(0, &[0]), Some(vec![(0, 0)]));
        assert_eq!(part_ranges(MAX_PUT_LEN, &[]), None);
        assert_eq!(part_ranges(3, &[1, 2]), None);
    }

    #[test]
    fn other_large_objects_are_split_within_the_limits_of_s3() {
        for (size, own) in [(PART_LEN + 1, vec![1, PART_LEN]), (MAX_PUT_LEN + 1, vec![]), ((5 << 40) - 1, vec![])] {
            let ranges = part_ranges(size, &own).unwrap();
            assert!(ranges.len() <= MAX_PARTS);
            let mut end = 0;
            for (offset, len) in ranges {
                assert_eq!(offset, end);
                end += len;
                assert!(len <= MAX_PUT_LEN && (len >= MIN_PART_LEN || end == size));
            }
            assert_eq!(end, size);
        }
    }
}
