//! Uploads an object version to its destination, in one request or in parts.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use cairn_gateway_core::encryption::SSE_HEADER;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::{MAX_PARTS, XmlDocument};
use cairn_gateway_remote::{ErrorResponse, RemoteRequest, StoreProduct, for_each_xml_child, read_short_body};
use cairn_storage_api::meta::record::{ChecksumAlgorithm, ChecksumKind};
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_LENGTH, ETAG};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use reqwest::{Body, Response};

use crate::failure::{ReplicationFailure, retry_transient};
use crate::route::{ReplicationRoute, header_text};
use crate::source::{SourceObject, SourceRange, SourceVersion, base64_header_value};

/// S3's limits on a part other than the last, and on any single request, in bytes.
const MIN_PART_LEN: u64 = 5 << 20;
const MAX_PUT_LEN: u64 = 5 << 30;

/// The size of the parts into which an object is split if its own parts cannot be used, in bytes.
const DEFAULT_PART_LEN: u64 = 64 << 20;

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
pub(crate) struct WrittenCopy {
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

impl WrittenCopy {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        Self {
            version: header_text(headers, "x-amz-version-id")
                .filter(|version| version != "null" && !version.is_empty()),
            etag: header_text(headers, "etag").map(|etag| etag.trim_matches('"').to_owned()),
            is_cairn: StoreProduct::from_headers(headers) == StoreProduct::Cairn,
            is_encrypted: headers.contains_key(SSE_HEADER),
            shortfall: None,
        }
    }
}

/// The requests in which an object is uploaded.
pub(crate) struct UploadPlan {
    pub(crate) headers: HeaderMap,
    /// The checksum header, for an upload in one request.
    pub(crate) checksum: Option<(HeaderName, HeaderValue)>,
    /// The range of each part, for a multipart upload.
    pub(crate) parts: Option<Vec<SourceRange>>,
}

impl UploadPlan {
    /// Keeps the object's own parts if S3 allows them, so that the copy has the same ETag.
    pub(crate) async fn for_object(
        source: &SourceVersion<'_>,
        object: &SourceObject,
        headers: HeaderMap,
    ) -> Result<Self, ReplicationFailure> {
        let record = &object.record;
        let source_parts = if record.etag.parts.is_some() { source.load_part_sizes().await? } else { Vec::new() };
        let mut plan = Self { headers, checksum: None, parts: part_ranges(record.size, &source_parts) };
        if let Some(stored_checksum) = &record.checksum
            && plan.parts.is_none()
            && stored_checksum.kind == ChecksumKind::FullObject
            && COMMON_CHECKSUMS.contains(&stored_checksum.algorithm)
        {
            plan.checksum =
                Some((checksum::header_name(stored_checksum.algorithm), base64_header_value(&stored_checksum.value)?));
        }
        Ok(plan)
    }

    /// Whether the parts differ in length, other than by a shorter last one.
    pub(crate) fn has_uneven_parts(&self) -> bool {
        let Some([first, middle @ .., last]) = self.parts.as_deref() else { return false };
        last.len > first.len || middle.iter().any(|part| part.len != first.len)
    }

    /// Splits the object, of `size` bytes, into parts of one length.
    pub(crate) fn use_even_parts(&mut self, size: u64) {
        self.parts = Some(even_ranges(size));
    }
}

/// Uploads `object` in `plan`.
pub(crate) async fn upload_object(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    object: &SourceObject,
    plan: &UploadPlan,
) -> Result<WrittenCopy, ReplicationFailure> {
    let mut headers = plan.headers.clone();
    if let Some(ranges) = plan.parts.clone() {
        return upload_in_parts(route, source, headers, ranges).await;
    }
    headers.extend(plan.checksum.clone());
    let request = RemoteRequest { headers, ..route.build_request(Method::PUT, source.key()) };
    Ok(WrittenCopy::from_headers(
        put_range(route, source, request, SourceRange { offset: 0, len: object.record.size }, object.md5)
            .await?
            .headers(),
    ))
}

/// Returns the offset and length of each part to upload, or `None` to upload the object in one request. `source_parts` is
/// empty for an object without parts. Appends create parts that are too small for an upload.
fn part_ranges(size: u64, source_parts: &[u64]) -> Option<Vec<SourceRange>> {
    let total = source_parts.iter().fold(0_u64, |sum, len| sum.saturating_add(*len));
    let are_valid = source_parts.split_last().is_some_and(|(last, others)| {
        total == size && *last <= MAX_PUT_LEN && others.iter().all(|len| (MIN_PART_LEN..=MAX_PUT_LEN).contains(len))
    });
    if !are_valid {
        let max_whole_len = if source_parts.is_empty() { MAX_PUT_LEN } else { DEFAULT_PART_LEN };
        return (size > max_whole_len).then(|| even_ranges(size));
    }
    Some(
        source_parts
            .iter()
            .scan(0, |offset, len| Some(SourceRange { offset: std::mem::replace(offset, *offset + len), len: *len }))
            .collect(),
    )
}

fn even_ranges(size: u64) -> Vec<SourceRange> {
    let len = DEFAULT_PART_LEN.max(size.div_ceil(MAX_PARTS as u64));
    (0..size.div_ceil(len)).map(|index| SourceRange { offset: index * len, len: len.min(size - index * len) }).collect()
}

/// Sends a range as the body of `request`. Unless `md5` is known, the range is read twice,
/// because the target verifies the body against a header.
async fn put_range(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    mut request: RemoteRequest<'_>,
    range: SourceRange,
    md5: Option<[u8; 16]>,
) -> Result<Response, ReplicationFailure> {
    let _permit = route.link.acquire_permit(range.len).await?;
    let md5 = match md5 {
        Some(md5) => md5,
        None => source.compute_md5(range).await?,
    };
    request.headers.insert("content-md5", base64_header_value(&md5)?);
    let read_error = Arc::new(Mutex::new(None::<S3Error>));
    let error_slot = read_error.clone();
    // The HTTP client holds a buffer while it requests the next, so each is copied out of the reader's memory budget.
    let stream =
        source.stream_range(range).await?.map_ok(|bytes| Bytes::copy_from_slice(&bytes)).map_err(move |error| {
            *error_slot.lock() = Some(error);
            std::io::Error::other("failed to read the object")
        });
    route.lease.ensure_held()?;
    let response =
        route.link.store.send_streaming(route.with_expected_owner(request), range.len, Body::wrap_stream(stream)).await;
    let response = response.map_err(|error| {
        read_error.lock().take().map_or(ReplicationFailure::Target(error), ReplicationFailure::Source)
    })?;
    // A web server at the wrong address may respond to everything with 200.
    if !response.headers().contains_key(ETAG) {
        return Err(anyhow!("the response to a PUT has no ETag; check that the target's URL is an S3 endpoint").into());
    }
    let target = route.destination.target.clone();
    metrics::counter!("cairn_replication_sent_bytes_total", "target" => target).increment(range.len);
    Ok(response)
}

/// A multipart upload, as the target described it.
pub(crate) struct TargetUpload {
    pub(crate) id: String,
    pub(crate) key: Option<String>,
    pub(crate) is_encrypted: bool,
}

/// Starts a multipart upload.
pub(crate) async fn create_multipart_upload(
    route: &ReplicationRoute,
    key: &str,
    mut headers: HeaderMap,
) -> Result<TargetUpload, ReplicationFailure> {
    // Some stores and proxies refuse a POST without a length.
    headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    let request = RemoteRequest { headers, ..route.subresource_request(Method::POST, (key, None), "uploads") };
    let response = route.send_once(&request, Vec::new()).await?;
    let is_encrypted = response.headers().contains_key(SSE_HEADER);
    let body = read_short_body(response).await?;
    let field = |name| xml_child_text(&body, "InitiateMultipartUploadResult", name);
    Ok(TargetUpload { id: field("UploadId")?, key: field("Key").ok(), is_encrypted })
}

/// Aborts a multipart upload, or else leaves it to the destination's lifecycle.
pub(crate) async fn abort_upload_best_effort(route: &ReplicationRoute, key: &str, upload_id: &str) {
    let request =
        RemoteRequest { query: vec![("uploadId", upload_id.to_owned())], ..route.build_request(Method::DELETE, key) };
    if let Err(error) = route.send_once(&request, Vec::new()).await {
        tracing::debug!(target = route.destination.target, key, %error, "failed to abort an upload at the target");
    }
}

async fn upload_in_parts(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    headers: HeaderMap,
    ranges: Vec<SourceRange>,
) -> Result<WrittenCopy, ReplicationFailure> {
    let key = source.key();
    let upload_id = create_multipart_upload(route, key, headers).await?.id;
    let uploaded = async {
        let parts = stream::iter((1..).zip(ranges))
            .map(|(number, range)| upload_part(route, source, &upload_id, number, range));
        let etags: Vec<String> = parts.buffered(CONCURRENT_PARTS).try_collect().await?;
        complete_multipart_upload(route, key, &upload_id, &etags).await
    };
    let uploaded = uploaded.await;
    if uploaded.is_err() {
        abort_upload_best_effort(route, key, &upload_id).await;
    }
    uploaded
}

/// Uploads one part, and returns its ETag.
async fn upload_part(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    upload_id: &str,
    number: u64,
    range: SourceRange,
) -> Result<String, ReplicationFailure> {
    let query = vec![("partNumber", number.to_string()), ("uploadId", upload_id.to_owned())];
    let request = RemoteRequest { query, ..route.build_request(Method::PUT, source.key()) };
    let response = retry_transient(|| put_range(route, source, request.clone(), range, None)).await?;
    Ok(header_text(response.headers(), "etag").context("the response to UploadPart has no ETag")?)
}

async fn complete_multipart_upload(
    route: &ReplicationRoute,
    key: &str,
    upload_id: &str,
    etags: &[String],
) -> Result<WrittenCopy, ReplicationFailure> {
    let mut document = XmlDocument::new("CompleteMultipartUpload");
    for (number, etag) in (1..).zip(etags) {
        document.open("Part").number_element("PartNumber", number).text_element("ETag", etag).close();
    }
    let request =
        RemoteRequest { query: vec![("uploadId", upload_id.to_owned())], ..route.build_request(Method::POST, key) };
    let response = route.send_with_timeout(&request, document.finish().into_bytes(), COMPLETE_TIMEOUT).await?;
    let headers = response.headers().clone();
    let body = read_short_body(response).await?;
    // A store that takes long sends its 200 first, and may then report an error in the body.
    let Ok(etag) = xml_child_text(&body, "CompleteMultipartUploadResult", "ETag") else {
        let (mut error, _) = ErrorResponse::parse(StatusCode::INTERNAL_SERVER_ERROR, &headers, &body);
        if error.code.starts_with("Invalid") || error.code.starts_with("EntityToo") {
            error.status = StatusCode::BAD_REQUEST;
        }
        return Err(anyhow!(error).into());
    };
    let mut written =
        WrittenCopy { etag: Some(etag.trim_matches('"').to_owned()), ..WrittenCopy::from_headers(&headers) };
    // Such an early response has no version id.
    if written.version.is_none()
        && let Ok(Some(current)) = route.head_at_destination(key, None).await
    {
        let current = WrittenCopy::from_headers(&current);
        written.version = current.version.filter(|_| current.etag == written.etag);
    }
    Ok(written)
}

/// Returns the text of a child of the document's root element.
fn xml_child_text(document: &[u8], root: &str, child_name: &str) -> anyhow::Result<String> {
    let mut child_text = None;
    for_each_xml_child(document.trim_ascii_start(), root, |name, reader| {
        if name == child_name {
            reader.read_text_and_leave().map(|text| child_text = Some(text))
        } else {
            reader.skip_element()
        }
    })?;
    child_text.with_context(|| format!("the response's {root} has no {child_name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_keeps_its_own_parts_if_s3_allows_them() {
        let ranges = part_ranges(MIN_PART_LEN + 1, &[MIN_PART_LEN, 1]);
        assert_eq!(
            ranges,
            Some(vec![SourceRange { offset: 0, len: MIN_PART_LEN }, SourceRange { offset: MIN_PART_LEN, len: 1 }])
        );
        assert_eq!(part_ranges(0, &[0]), Some(vec![SourceRange { offset: 0, len: 0 }]));
        assert_eq!(part_ranges(MAX_PUT_LEN, &[]), None);
        assert_eq!(part_ranges(3, &[1, 2]), None);
    }

    #[test]
    fn other_large_objects_are_split_within_the_limits_of_s3() {
        for (size, source_parts) in
            [(DEFAULT_PART_LEN + 1, vec![1, DEFAULT_PART_LEN]), (MAX_PUT_LEN + 1, vec![]), ((5 << 40) - 1, vec![])]
        {
            let ranges = part_ranges(size, &source_parts).unwrap();
            assert!(ranges.len() <= MAX_PARTS);
            let mut end = 0;
            for SourceRange { offset, len } in ranges {
                assert_eq!(offset, end);
                end += len;
                assert!(len <= MAX_PUT_LEN && (len >= MIN_PART_LEN || end == size));
            }
            assert_eq!(end, size);
        }
    }
}
