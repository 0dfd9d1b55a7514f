//! Copies one object version: streams its bytes, with its time, metadata, tags, locks, storage class and checksum. A
//! multipart object is copied with the same parts, or else with as many, so it keeps its ETag.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use cairn_cli_common::store::{RemoteRequest, RemoteStore, ThrottleBackoff, for_each_xml_child, s3_error_code};
use cairn_gateway_remote::is_transport_error;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use parking_lot::Mutex;
use time::{Duration, OffsetDateTime};

use super::attributes::VersionRef;
use super::disks::DiskSource;
use super::extras::{ImportedChecksum, OptionalAttributes, STORAGE_CLASS_HEADER, checksum_mode_headers};
use super::list::RemoteVersion;
use super::locks::ImportedRetention;
use super::omissions::ImportOmissions;
use super::preserve::PreservationSupport;
use super::relay::{RelayedBody, response_etag};

/// Number of parts of one object that are copied concurrently.
const CONCURRENT_PARTS: usize = 4;

/// Maximum size in bytes of an object that S3 accepts in a single PUT.
const MAX_PUT_LEN: u64 = 5 << 30;

/// Minimum size in bytes of every part but the last.
const MIN_PART_LEN: u64 = 5 << 20;

/// Length of the placeholder retention, which keeps a copy from getting the target bucket's default retention. That
/// default may be irrevocable, and S3 applies it to every version written without a retention. The copy therefore gets
/// a GOVERNANCE retention of this length, which is then removed, or expires if the run is interrupted.
const PLACEHOLDER_RETENTION: Duration = Duration::HOUR;

pub const SSE_HEADER: &str = "x-amz-server-side-encryption";

/// A conditional header that prevents overwriting anything written since the target was listed.
pub struct OverwriteGuard {
    name: HeaderName,
    value: HeaderValue,
}

impl OverwriteGuard {
    /// Returns the guard for an object key whose versions in the target are `target_versions`, oldest first.
    pub fn for_target_versions(target_versions: &[RemoteVersion]) -> Option<Self> {
        match target_versions.last() {
            Some(newest) if !newest.is_marker => Self::if_match(&newest.etag),
            _ => Some(Self { name: header::IF_NONE_MATCH, value: HeaderValue::from_static("*") }),
        }
    }

    fn if_match(etag: &str) -> Option<Self> {
        let value = HeaderValue::try_from(format!("\"{}\"", etag.trim_matches('"'))).ok()?;
        Some(Self { name: header::IF_MATCH, value })
    }

    fn header(&self) -> (HeaderName, HeaderValue) {
        (self.name.clone(), self.value.clone())
    }
}

/// A bucket in the source and the target store, and the properties that affect copying between them.
#[derive(Clone)]
pub struct BucketPair {
    pub source: Arc<RemoteStore>,
    /// MinIO's directories, if `source` stands for them.
    pub disks: Option<Arc<DiskSource>>,
    pub target: Arc<RemoteStore>,
    pub bucket: String,
    /// False if a dry run has not created the target bucket.
    pub target_exists: bool,
    /// Whether the source store is SeaweedFS.
    pub is_seaweedfs: bool,
    /// Whether the target bucket has Object Lock.
    pub target_has_locks: bool,
    /// Whether the source bucket has Object Lock. Also true if the source refuses to show that setting.
    pub source_has_locks: bool,
    /// Whether copies must avoid the target bucket's default retention. Set if both buckets have a default retention: a
    /// source version without a retention must then stay without one.
    pub avoids_default_retention: bool,
    /// Whether the target bucket encrypts new objects by default.
    pub target_encrypts: bool,
    pub preservation: PreservationSupport,
    /// The storage classes that the target has rejected.
    pub rejected_classes: Arc<Mutex<BTreeSet<String>>>,
    pub omissions: Arc<ImportOmissions>,
}

/// The attributes of a version, prepared for writing its copy.
struct PreparedCopy {
    /// The request headers that set the attributes, except for the storage class and the checksum.
    headers: HeaderMap,
    /// Whether `headers` sets a temporary retention that must be removed after the write; see [`PLACEHOLDER_RETENTION`].
    has_placeholder: bool,
    extras: OptionalAttributes,
    /// Descriptions of the locks that are not copied, because the target bucket has no Object Lock.
    dropped_locks: Vec<String>,
}

struct SourcePart {
    len: u64,
    checksum: Option<ImportedChecksum>,
}

impl BucketPair {
    pub fn source_version<'a>(&'a self, key: &'a str, version_id: &'a str) -> VersionRef<'a> {
        VersionRef { store: &self.source, bucket: &self.bucket, key, version_id, may_hide_locks: self.source_has_locks }
    }

    pub fn target_version<'a>(&'a self, key: &'a str, version_id: &'a str) -> VersionRef<'a> {
        VersionRef { store: &self.target, bucket: &self.bucket, key, version_id, may_hide_locks: false }
    }

    /// # Errors
    /// One of the stores sends no response, even after retries.
    pub async fn check_reachable(&self) -> Result<()> {
        for store in [&self.source, &self.target] {
            if let Err(error) = store.probe_bucket(&self.bucket).await
                && is_transport_error(&error)
            {
                return Err(
                    error.context(format!("{} is unreachable; repeat the import when it is back", store.endpoint()))
                );
            }
        }
        Ok(())
    }

    /// Copies a version, or deletes the key if the version is a delete marker. Returns the guard for the next write.
    ///
    /// # Errors
    /// A store rejects a request, or the copy does not match the bytes that were read.
    pub async fn copy_version_or_marker(
        &self,
        key: &str,
        version: &RemoteVersion,
        guard: Option<&OverwriteGuard>,
    ) -> Result<Option<OverwriteGuard>> {
        if version.is_marker {
            let mut headers = self.preservation.time_headers(version);
            headers.extend(guard.filter(|guard| guard.name == header::IF_MATCH).map(OverwriteGuard::header));
            let request = RemoteRequest {
                method: Method::DELETE,
                bucket: &self.bucket,
                key,
                headers,
                ..RemoteRequest::default()
            };
            self.target.send_with_retries(&request, b"").await?;
            return Ok(OverwriteGuard::for_target_versions(&[]));
        }
        let parts = version.etag.split_once('-').and_then(|(_, count)| count.parse::<u32>().ok());
        match parts {
            Some(count) if version.size > 0 => self.copy_parts(key, version, count, guard).await,
            None if version.size > MAX_PUT_LEN => {
                self.copy_parts(key, version, u32::try_from(version.size >> 30)? + 1, guard).await
            }
            _ => self.copy_whole(key, version, guard).await,
        }
    }

    async fn copy_whole(
        &self,
        key: &str,
        version: &RemoteVersion,
        guard: Option<&OverwriteGuard>,
    ) -> Result<Option<OverwriteGuard>> {
        let mut backoff = ThrottleBackoff::default();
        loop {
            let response =
                self.source.send_expecting_len(&self.source_get_request(key, version, &[], None), version.size).await?;
            let prepared = self.read_attributes_for_copy(key, version, response.headers()).await?;
            // The ETag differs from the listed one if the object was replaced meanwhile.
            let read = Some(response_etag(&response)).filter(|etag| !etag.is_empty()).unwrap_or(&version.etag);
            let read = RemoteVersion { etag: read.to_owned(), ..version.clone() };
            // An empty multipart object is copied in one piece, which cannot have the checksum of its parts.
            let checksum =
                prepared.extras.checksum.clone().filter(|sum| sum.parts.is_none() && !version.etag.contains('-'));
            let (mut headers, class) = self.headers_with_storage_class(&prepared)?;
            headers.extend(guard.map(OverwriteGuard::header));
            headers.extend(self.preservation.etag_header(version, None));
            headers.extend(checksum.as_ref().and_then(ImportedChecksum::header));
            let (body, relayed) = RelayedBody::start(response);
            let request =
                RemoteRequest { method: Method::PUT, bucket: &self.bucket, key, headers, ..RemoteRequest::default() };
            let put = match self.target.send_streaming(request, version.size, body).await {
                Err(error) if self.record_if_class_rejected(&error, class.as_deref()) => continue,
                Err(error) if backoff.wait_if_throttled(&error).await => continue,
                put => relayed.prefer_read_error(put)?,
            };
            self.clear_placeholder_and_note_losses(key, prepared, class, checksum, put.headers()).await;
            return Ok(self.record_omissions_and_build_guard(
                key,
                &read,
                relayed.verify_put_etag(&put)?,
                put.headers(),
            ));
        }
    }

    async fn copy_parts(
        &self,
        key: &str,
        version: &RemoteVersion,
        count: u32,
        guard: Option<&OverwriteGuard>,
    ) -> Result<Option<OverwriteGuard>> {
        let mut parts = self.fetch_or_guess_source_parts(key, version, count).await;
        let head = RemoteRequest { method: Method::HEAD, ..self.source_get_request(key, version, &[], None) };
        let head = self.source.send_with_retries(&head, b"").await?;
        let prepared = self.read_attributes_for_copy(key, version, head.headers()).await?;
        let checksum = choose_checksum_and_clear_unused(prepared.extras.checksum.as_ref(), &mut parts);
        let (create_response, class) = loop {
            let (mut headers, class) = self.headers_with_storage_class(&prepared)?;
            headers.extend(checksum.iter().flat_map(ImportedChecksum::upload_headers));
            let query = vec![("uploads", String::new())];
            let begin = RemoteRequest { method: Method::POST, bucket: &self.bucket, key, query, headers };
            match self.target.send_with_retries(&begin, b"").await {
                Err(error) if self.record_if_class_rejected(&error, class.as_deref()) => {}
                create_response => break (create_response?.bytes().await?, class),
            }
        };
        let mut upload_id = String::new();
        for_each_xml_child(&create_response, "InitiateMultipartUploadResult", |name, reader| {
            if name == "UploadId" {
                upload_id = reader.read_text_and_leave()?
            } else {
                reader.skip_element()?
            }
            Ok(())
        })?;
        let mut conditions: HeaderMap = guard.map(OverwriteGuard::header).into_iter().collect();
        conditions.extend(checksum.as_ref().filter(|sum| sum.parts.is_none()).and_then(ImportedChecksum::header));
        conditions.extend(self.preservation.etag_header(version, Some(parts.len())));
        let result = self.copy_parts_and_complete(key, version, &upload_id, &parts, conditions).await;
        if result.is_err() {
            let query = vec![("uploadId", upload_id)];
            let abort =
                RemoteRequest { method: Method::DELETE, bucket: &self.bucket, key, query, ..RemoteRequest::default() };
            let _ = self.target.send_with_retries(&abort, b"").await;
        }
        let (guard, response) = result?;
        self.clear_placeholder_and_note_losses(key, prepared, class, checksum, &response).await;
        Ok(guard)
    }

    /// Uploads the parts, and completes the upload with `headers`.
    async fn copy_parts_and_complete(
        &self,
        key: &str,
        version: &RemoteVersion,
        upload_id: &str,
        parts: &[SourcePart],
        headers: HeaderMap,
    ) -> Result<(Option<OverwriteGuard>, HeaderMap)> {
        let mut offset = 0;
        let ranges = parts.iter().zip(1u32..).map(|(part, number)| {
            offset += part.len;
            (number, offset - part.len, part.len, part.checksum.clone())
        });
        let ranges: Vec<_> = ranges.collect();
        let parts = futures::stream::iter(ranges).map(|(number, first, len, checksum)| async move {
            let mut backoff = ThrottleBackoff::default();
            loop {
                let range = Some((first, first + len - 1));
                let response =
                    self.source.send_expecting_len(&self.source_get_request(key, version, &[], range), len).await;
                // Rewrite the source's precondition failure, so that it is not mistaken for the target's.
                let response = response.map_err(|error| match s3_error_code(&error) {
                    Some("PreconditionFailed" | "412 Precondition Failed") => {
                        anyhow!("the source object was replaced while it was being read")
                    }
                    _ => error,
                })?;
                let (body, relayed) = RelayedBody::start(response);
                let query = vec![("partNumber", number.to_string()), ("uploadId", upload_id.to_owned())];
                let headers = checksum.as_ref().and_then(ImportedChecksum::header).into_iter().collect();
                let request = RemoteRequest { method: Method::PUT, bucket: &self.bucket, key, query, headers };
                let put = match self.target.send_streaming(request, len, body).await {
                    Err(error) if backoff.wait_if_throttled(&error).await => continue,
                    put => relayed.prefer_read_error(put)?,
                };
                let etag = relayed.verify_put_etag(&put)?;
                let sum = checksum.as_ref().map(ImportedChecksum::to_xml_element).unwrap_or_default();
                return anyhow::Ok(format!(
                    "<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag>{sum}</Part>"
                ));
            }
        });
        let parts: Vec<String> = parts.buffered(CONCURRENT_PARTS).try_collect().await?;
        let document = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat());
        let query = vec![("uploadId", upload_id.to_owned())];
        let complete = RemoteRequest { method: Method::POST, bucket: &self.bucket, key, query, headers };
        let completion = self.target.send_with_retries(&complete, document.as_bytes()).await?;
        let response = completion.headers().clone();
        let completion = completion.bytes().await?;
        // A slow completion gets status 200 before it finishes, so the body may still be an error.
        let mut etag = String::new();
        for_each_xml_child(&completion, "CompleteMultipartUploadResult", |name, reader| {
            if name == "ETag" {
                etag = reader.read_text_and_leave()?
            } else {
                reader.skip_element()?
            }
            Ok(())
        })?;
        Ok((self.record_omissions_and_build_guard(key, version, etag.trim_matches('"'), &response), response))
    }

    /// Records whether a new copy lacks the time or the ETag of `version`, and returns the guard for the next write.
    fn record_omissions_and_build_guard(
        &self,
        key: &str,
        version: &RemoteVersion,
        etag: &str,
        response: &HeaderMap,
    ) -> Option<OverwriteGuard> {
        self.omissions.add_missing_attributes(
            &self.bucket,
            key,
            self.preservation.missing_after_write(version, etag, response),
        );
        OverwriteGuard::if_match(etag)
    }

    /// Returns whether the target's current object has this version's ETag or, for a delete marker, does not exist.
    pub async fn probe_is_current_in_target(&self, key: &str, version: &RemoteVersion) -> bool {
        let request = RemoteRequest { method: Method::HEAD, bucket: &self.bucket, key, ..RemoteRequest::default() };
        match self.target.send_with_retries(&request, b"").await {
            Ok(head) => !version.is_marker && response_etag(&head) == version.etag,
            Err(error) => version.is_marker && s3_error_code(&error) == Some("404 Not Found"),
        }
    }

    /// Returns whether the source has a current object with this key.
    ///
    /// # Errors
    /// The source's response is an error other than 404.
    pub async fn probe_exists_in_source(&self, key: &str) -> Result<bool> {
        match self.source.send_with_retries(&self.source_version(key, "").build_request(Method::HEAD, None), b"").await
        {
            // SeaweedFS also reports success for a plain directory, with no ETag or with the ETag of zero parts.
            Ok(head) if self.is_seaweedfs => {
                Ok(!response_etag(&head).is_empty() && !response_etag(&head).ends_with("-0"))
            }
            Ok(_) => Ok(true),
            Err(error) if s3_error_code(&error) == Some("404 Not Found") => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the sizes and checksums of a source version's parts. If the source does not report them, guesses the sizes.
    async fn fetch_or_guess_source_parts(&self, key: &str, version: &RemoteVersion, count: u32) -> Vec<SourcePart> {
        let fetch_part = |number: u32| async move {
            let request = self.source_get_request(key, version, &[("partNumber", number.to_string())], None);
            // For a HEAD, SeaweedFS reports the length of the whole object. Use a GET and leave its body unread.
            let method = if self.is_seaweedfs { Method::GET } else { Method::HEAD };
            let head = self.source.send_with_retries(&RemoteRequest { method, ..request }, b"").await?;
            let len = head.headers().get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
            let len = len.filter(|len| *len > 0).context("the source did not report the length of a part")?;
            Ok(SourcePart { len, checksum: ImportedChecksum::from_headers(head.headers()) })
        };
        let parts: Result<Vec<SourcePart>> =
            futures::stream::iter(1..=count).map(fetch_part).buffered(8).try_collect().await;
        if let Ok(parts) = parts
            && parts.iter().try_fold(0, |sum, part| part.len.checked_add(sum)) == Some(version.size)
        {
            return parts;
        }
        guess_part_sizes(version.size, count).map(|len| SourcePart { len, checksum: None }).collect()
    }

    fn source_get_request<'a>(
        &'a self,
        key: &'a str,
        version: &RemoteVersion,
        extra_query: &[(&'a str, String)],
        range: Option<(u64, u64)>,
    ) -> RemoteRequest<'a> {
        let mut query = extra_query.to_vec();
        if !version.id.is_empty() {
            query.push(("versionId", version.id.clone()));
        }
        let mut headers = if range.is_none() { checksum_mode_headers() } else { HeaderMap::new() };
        if let Some((first, last)) = range
            && let Ok(value) = HeaderValue::try_from(format!("bytes={first}-{last}"))
        {
            headers.insert(header::RANGE, value);
            // Send `If-Match` so that all parts come from the same object. Omit it for a real version ID, which already
            // ensures that, because SeaweedFS would compare it with the newest version.
            if matches!(version.id.as_str(), "" | "null") {
                headers.extend(OverwriteGuard::if_match(&version.etag).map(|guard| guard.header()));
            }
        }
        RemoteRequest { method: Method::GET, bucket: &self.bucket, key, query, headers }
    }

    /// Reads the attributes of a source version, given the headers of its GET or HEAD response, and converts them for
    /// writing the copy.
    async fn read_attributes_for_copy(
        &self,
        key: &str,
        version: &RemoteVersion,
        response: &HeaderMap,
    ) -> Result<PreparedCopy> {
        let mut attributes =
            Box::pin(self.source_version(key, &version.id).parse_or_fetch_attributes(response, false)).await?;
        let dropped_locks = if self.target_has_locks { Vec::new() } else { attributes.remove_and_describe_locks() };
        let has_placeholder = self.avoids_default_retention && attributes.retention.is_none();
        if has_placeholder {
            let until = OffsetDateTime::now_utc().replace_nanosecond(0)? + PLACEHOLDER_RETENTION;
            attributes.retention = Some(ImportedRetention { is_compliance: false, until });
        }
        let extras = std::mem::take(&mut attributes.extras);
        let mut headers = attributes.into_headers()?;
        headers.extend(self.preservation.time_headers(version));
        // An encrypted object must not be stored as plaintext. Use SSE-S3, because the target may lack the KMS key.
        if response.contains_key(SSE_HEADER) && !self.target_encrypts {
            headers.insert(SSE_HEADER, HeaderValue::from_static("AES256"));
        }
        Ok(PreparedCopy { headers, has_placeholder, extras, dropped_locks })
    }

    /// Returns the headers of a write with the source's storage class added, and that class. The class is left out if
    /// the target has rejected it before.
    fn headers_with_storage_class(&self, prepared: &PreparedCopy) -> Result<(HeaderMap, Option<String>)> {
        let class = prepared.extras.storage_class.clone().filter(|class| !self.rejected_classes.lock().contains(class));
        let mut headers = prepared.headers.clone();
        if let Some(class) = &class {
            headers.insert(STORAGE_CLASS_HEADER, class.as_str().try_into()?);
        }
        Ok((headers, class))
    }

    /// Returns whether a write failed because of its storage class. If so, records the class, so that later writes omit
    /// it.
    fn record_if_class_rejected(&self, error: &anyhow::Error, class: Option<&str>) -> bool {
        let rejected = class.filter(|_| matches!(s3_error_code(error), Some("InvalidStorageClass" | "NotImplemented")));
        self.rejected_classes.lock().extend(rejected.map(str::to_owned));
        rejected.is_some()
    }

    /// Removes the placeholder retention from a version that was just written, and records which of the source's
    /// attributes the copy lacks.
    async fn clear_placeholder_and_note_losses(
        &self,
        key: &str,
        prepared: PreparedCopy,
        class: Option<String>,
        sum: Option<ImportedChecksum>,
        response: &HeaderMap,
    ) {
        if prepared.has_placeholder
            && let Some(version_id) = response.get("x-amz-version-id").and_then(|version_id| version_id.to_str().ok())
        {
            // A failure is no reason to copy the version again, because the placeholder expires on its own.
            let _ = self.target_version(key, version_id).put_retention(None).await;
        }
        let mut copy_extras = OptionalAttributes::from_headers(response);
        (copy_extras.storage_class, copy_extras.checksum) = (class, sum);
        let missing = [prepared.dropped_locks, prepared.extras.describe_missing_from(&copy_extras)].concat();
        self.omissions.add_missing_attributes(&self.bucket, key, missing);
    }
}

/// Cuts `size` bytes into `count` parts, or into fewer if they would be too small. Prefers equal parts of a whole number
/// of MiB, as most clients use, because the right guess keeps the ETag in any target.
fn guess_part_sizes(size: u64, count: u32) -> impl Iterator<Item = u64> {
    let count = u64::from(count.max(1));
    let even = size.div_ceil(count).max(MIN_PART_LEN);
    let len = even.checked_next_multiple_of(1 << 20).filter(|round| size.div_ceil(*round) == count).unwrap_or(even);
    (0..size.div_ceil(len)).map(move |index| len.min(size - index * len))
}

/// Returns the source object's checksum if a multipart upload of `parts` can reproduce it. Clears the checksums of the
/// parts, unless the object's checksum is a composite of them.
fn choose_checksum_and_clear_unused(
    object_checksum: Option<&ImportedChecksum>,
    parts: &mut [SourcePart],
) -> Option<ImportedChecksum> {
    let is_composed = object_checksum.is_some_and(|whole| {
        let is_compatible = |sum: &ImportedChecksum| sum.algorithm == whole.algorithm && sum.parts.is_none();
        whole.parts == Some(parts.len()) && parts.iter().all(|part| part.checksum.as_ref().is_some_and(is_compatible))
    });
    if !is_composed {
        parts.iter_mut().for_each(|part| part.checksum = None);
    }
    object_checksum.filter(|whole| is_composed || whole.is_independent_of_parts()).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessed_parts_are_as_many_as_the_etag_states() {
        for count in [1, 2, 7, 100, 10_000] {
            for (len, last) in [(MIN_PART_LEN, 1), (MIN_PART_LEN + 7, MIN_PART_LEN), (8_000_000, 12), (64 << 20, 1)] {
                let size = u64::from(count - 1) * len + last;
                let parts: Vec<_> = guess_part_sizes(size, count).collect();
                assert_eq!((parts.len(), parts.iter().sum::<u64>()), (count as usize, size));
                assert!(parts.iter().rev().skip(1).all(|len| *len >= MIN_PART_LEN));
            }
        }
        assert!(guess_part_sizes(3, 2).eq([3]) && guess_part_sizes(3, 0).eq([3]));
    }
}
