//! Copies one object version: streams its bytes, with its time, metadata, tags, locks, storage class and checksum. A
//! multipart object is copied with the same parts, or else with as many, so it keeps its ETag.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Result, ensure};
use cairn_cli_common::store::{RemoteRequest, RemoteStore, ThrottleBackoff, s3_error_code};
use cairn_cli_minio_disks::{Evidence, VerifiedContent};
use cairn_gateway_protocol::lineage::{self, IMPORT_REPLACES_HEADER};
use cairn_gateway_remote::is_transport_error;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use parking_lot::Mutex;
use time::{Duration, OffsetDateTime};

use super::attributes::VersionRef;
use super::counts::ImportTotals;
use super::disks::{DiskSource, UnreadableOnDisk};
use super::evidence::EvidenceTotals;
use super::extras::{ImportedChecksum, OptionalAttributes, STORAGE_CLASS_HEADER, checksum_mode_headers};
use super::list::RemoteVersion;
use super::locks::ImportedRetention;
use super::omissions::ImportOmissions;
use super::parts::{CompletedUpload, PartsUpload};
use super::preserve::PreservationSupport;
use super::relay::{RelayedBody, response_etag};
use super::settings;
use super::stores::ImportSource;

/// Maximum size in bytes of an object that S3 accepts in a single PUT.
const MAX_PUT_LEN: u64 = 5 << 30;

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

    pub fn if_match(etag: &str) -> Option<Self> {
        let value = HeaderValue::try_from(format!("\"{}\"", etag.trim_matches('"'))).ok()?;
        Some(Self { name: header::IF_MATCH, value })
    }

    pub fn header(&self) -> (HeaderName, HeaderValue) {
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
    /// Whether either bucket uses SSE-KMS, whose ETags are not MD5 hashes and cannot be compared.
    pub has_opaque_etags: bool,
    pub preservation: PreservationSupport,
    /// Cleared once the source has turned out not to support annotations.
    pub source_may_have_annotations: Arc<AtomicBool>,
    /// The storage classes that the target has rejected.
    pub rejected_classes: Arc<Mutex<BTreeSet<String>>>,
    pub omissions: Arc<ImportOmissions>,
    /// Counts the versions that are written.
    pub evidence: Arc<Mutex<EvidenceTotals>>,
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

impl BucketPair {
    /// Returns a pair of buckets without locks or encryption, whose target does not exist.
    pub fn new(source: &ImportSource, target: &Arc<RemoteStore>, bucket: &str, counts: &ImportTotals) -> Self {
        Self {
            source: source.store.clone(),
            disks: source.disks.clone(),
            target: target.clone(),
            bucket: bucket.to_owned(),
            target_exists: false,
            is_seaweedfs: false,
            target_has_locks: false,
            source_has_locks: false,
            avoids_default_retention: false,
            target_encrypts: false,
            has_opaque_etags: false,
            preservation: PreservationSupport::Unknown,
            source_may_have_annotations: Arc::default(),
            rejected_classes: Arc::default(),
            omissions: counts.omissions.clone(),
            evidence: counts.evidence.clone(),
        }
    }

    /// Returns a pair that suffices to check and repair the copies in an existing bucket.
    ///
    /// # Errors
    /// The target refuses to show the bucket or its encryption.
    pub async fn probe_existing(
        source: &ImportSource,
        target: &Arc<RemoteStore>,
        bucket: &str,
        counts: &ImportTotals,
    ) -> Result<Self> {
        Ok(Self {
            target_exists: true,
            has_opaque_etags: settings::uses_sse_kms(target, bucket).await?,
            preservation: PreservationSupport::probe(target, bucket).await?,
            ..Self::new(source, target, bucket, counts)
        })
    }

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
        match part_count_for_copy(version)? {
            Some(count) => self.copy_parts(key, version, count, guard).await,
            None => self.copy_whole(key, version, guard).await,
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
            // A copy in one piece cannot have the checksum of parts.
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
            // A read of a whole object from MinIO's directories ends only if it is verified, so this just counts.
            let evidence = self.verify_sent_bytes(key, &read, &hex::encode(relayed.md5()), &[version.size]).await?;
            self.evidence.lock().add(evidence);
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
        let (head, upload) = PartsUpload::plan(self, key, version, count).await?;
        let prepared = self.read_attributes_for_copy(key, version, &head).await?;
        let (upload_id, class) = loop {
            let (headers, class) = self.headers_with_storage_class(&prepared)?;
            match upload.create(headers).await {
                Err(error) if self.record_if_class_rejected(&error, class.as_deref()) => {}
                upload_id => break (upload_id?, class),
            }
        };
        let conditions = guard.map(OverwriteGuard::header).into_iter().collect();
        let CompletedUpload { etag, headers } = upload.complete_or_abort(upload_id, conditions).await?;
        self.clear_placeholder_and_note_losses(key, prepared, class, upload.checksum, &headers).await;
        Ok(self.record_omissions_and_build_guard(key, version, &etag, &headers))
    }

    /// Writes the bytes of `version` into the existing version `copy`, and returns the ETag that it then has.
    ///
    /// # Errors
    /// As [`Self::copy_version_or_marker`]. `PreconditionFailed` means that the target no longer has `copy`.
    pub async fn replace_content(&self, key: &str, version: &RemoteVersion, copy: &RemoteVersion) -> Result<String> {
        let (_, upload) = PartsUpload::plan(self, key, version, part_count_for_copy(version)?.unwrap_or(1)).await?;
        let mut headers = HeaderMap::new();
        lineage::insert_header(&mut headers, IMPORT_REPLACES_HEADER, format!("{} {}", copy.id, copy.etag));
        let upload_id = upload.create(headers.clone()).await?;
        Ok(upload.complete_or_abort(upload_id, headers).await?.etag)
    }

    /// Returns what confirms the bytes that were sent, given the ETag that follows from them and the lengths of their parts.
    ///
    /// # Errors
    /// They come from MinIO's directories, and contradict the evidence there.
    pub async fn verify_sent_bytes(
        &self,
        key: &str,
        version: &RemoteVersion,
        sent_etag: &str,
        part_lens: &[u64],
    ) -> Result<Evidence> {
        let disks = match &self.disks {
            _ if sent_etag == version.etag => return Ok(Evidence::ETag),
            None => return Ok(Evidence::None),
            Some(disks) => disks,
        };
        let verify = async {
            let object = disks.require_object(&self.bucket, key, &version.id).await?;
            let has_same_parts = object.part_sizes().eq(part_lens.iter().copied());
            let VerifiedContent { evidence, computed_etag } = disks.verify(object).await?;
            let is_comparable = has_same_parts && computed_etag.contains('-') == sent_etag.contains('-');
            ensure!(!is_comparable || computed_etag == sent_etag, "two reads returned different bytes");
            Ok(evidence)
        };
        verify.await.map_err(|error| UnreadableOnDisk::from(error).into_store_error())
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

    pub fn source_get_request<'a>(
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

/// Returns the number of parts in which a version is copied, or `None` for a single PUT.
fn part_count_for_copy(version: &RemoteVersion) -> Result<Option<u32>> {
    Ok(match version.etag.split_once('-').and_then(|(_, count)| count.parse().ok()) {
        Some(count @ 1..) => Some(count),
        None if version.size > MAX_PUT_LEN => Some(u32::try_from(version.size >> 30)? + 1),
        _ => None,
    })
}
