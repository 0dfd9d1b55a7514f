//! Reads a queued version as its bucket's owner, and describes it in request headers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cairn_gateway_core::encryption::SSE_HEADER;
use cairn_gateway_core::gate::{BucketAccess, owner};
use cairn_gateway_core::{encryption, storage_class};
use cairn_gateway_ops::object::{locate, metadata};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::replica::{REPLICA_MODIFIED_HEADER, REPLICA_OF_HEADER};
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::{attributes, lineage, lock};
use cairn_storage_api::meta::lineage::{Lineage, SiteId, site_name};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::queries::ObjectLookup;
use cairn_storage_api::meta::query::{ByteSelection, ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel, VersionLock, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{ReplicationEntry, ReplicationEntryId, ReplicationStatus};
use cairn_storage_base::types::{ClusterLevel, UnixMillis, VersionId, now_ms};
use futures::stream::{BoxStream, TryStreamExt};
use http::{HeaderMap, HeaderName, HeaderValue};
use md5::{Digest, Md5};

use crate::route::ReplicationRoute;

pub(crate) const STORAGE_CLASS_HEADER: &str = "x-amz-storage-class";

/// The most parts that one query returns.
const PARTS_PER_PAGE: u32 = 1000;

/// A retention that ends sooner than this, in milliseconds, is not sent: a target refuses a date in its past.
const MIN_RETENTION_MS: u64 = 1000;

/// The version or delete marker that a queued id refers to.
pub(crate) struct QueuedVersionSummary {
    pub(crate) is_marker: bool,
    pub(crate) is_replica: bool,
    pub(crate) modified_ms: UnixMillis,
    /// `None` below cluster level 5, which does not keep stamps and revisions in order.
    pub(crate) lineage: Option<Lineage>,
}

/// One queued version, and the owner's authorization to read it. Every read is authorized against the bucket's current
/// policy.
pub(crate) struct SourceVersion<'a> {
    route: &'a ReplicationRoute,
    access: BucketAccess,
    version: VersionId,
}

/// A range of an object's decrypted bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SourceRange {
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

/// An object version with its metadata decrypted.
pub(crate) struct SourceObject {
    pub(crate) record: VersionRecord,
    pub(crate) tags: TagSet,
    /// The lock, without a retention that has expired.
    pub(crate) lock: VersionLock,
    /// The MD5 of the whole content, if the ETag reveals it.
    pub(crate) md5: Option<[u8; 16]>,
}

impl<'a> SourceVersion<'a> {
    pub(crate) async fn authorize_and_open(
        route: &'a ReplicationRoute,
        id: &ReplicationEntryId,
    ) -> Result<Self, S3Error> {
        let version = RequestedVersion::Id(id.version.to_string());
        let access = owner::authorize_replication_read(&route.context.gateway, &route.bucket, &id.key, version).await?;
        Ok(Self { route, access, version: id.version })
    }

    pub(crate) fn key(&self) -> &str {
        self.access.key()
    }

    /// Checks that a response came from the leased bucket, and not from a later one of the same name.
    fn check_same_bucket(&self) -> Result<(), S3Error> {
        let bucket = &self.route.bucket;
        if self.access.loaded_bucket().entry.id == bucket.id { Ok(()) } else { Err(no_such_bucket(&bucket.name)) }
    }

    async fn look_up_version(&self, which: VersionSelector) -> Result<ObjectLookup, S3Error> {
        let key = self.key();
        let wanted = ByteSelection::Nothing;
        let query = |bucket| queries::Object { bucket, key: key.to_owned(), which, wanted, limit: 1 };
        let (_, lookup) = self.access.query_bucket_group(query).await?;
        self.check_same_bucket().map(|()| lookup)
    }

    /// Returns `None` if the version has been permanently deleted.
    pub(crate) async fn load_summary(&self) -> Result<Option<QueuedVersionSummary>, S3Error> {
        let has_lineage = self.route.context.client.level() >= ClusterLevel::V5;
        let record = match self.look_up_version(VersionSelector::Id(self.version)).await? {
            ObjectLookup { object: Some(object), .. } => Some(object.record),
            ObjectLookup { marker: Some(_), .. } if has_lineage => self.load_from_listing().await?,
            ObjectLookup { marker, .. } => {
                return Ok(marker.map(|delete_marker| QueuedVersionSummary {
                    is_marker: true,
                    is_replica: false,
                    modified_ms: delete_marker.modified_ms,
                    lineage: None,
                }));
            }
        };
        Ok(record.map(|record| QueuedVersionSummary {
            is_marker: record.is_delete_marker(),
            is_replica: matches!(
                ReplicationStatus::from_attributes(&record.attributes),
                Some(ReplicationStatus::Replica { .. })
            ),
            modified_ms: record.modified_ms,
            lineage: has_lineage.then(|| Lineage::from_record(&record)),
        }))
    }

    /// Reads the version from a listing, because a lookup omits the labels of a delete marker.
    async fn load_from_listing(&self) -> Result<Option<VersionRecord>, S3Error> {
        let (position, carry) = self.version.position.overflowing_add(1);
        let next = VersionId { log_index: self.version.log_index.saturating_add(carry.into()), position };
        Ok(self.load_newest_before(next).await?.filter(|record| record.version == self.version))
    }

    /// Returns the key's newest version or delete marker. Needs cluster level 5.
    pub(crate) async fn load_newest(&self) -> Result<Option<VersionRecord>, S3Error> {
        self.load_newest_before(VersionId { log_index: u64::MAX, position: u32::MAX }).await
    }

    async fn load_newest_before(&self, next: VersionId) -> Result<Option<VersionRecord>, S3Error> {
        let query = |bucket| queries::LabeledVersions {
            bucket,
            prefix: self.key().to_owned(),
            delimiter: None,
            from: ListFrom::AfterKey(self.key().to_owned()),
            after: Some(VersionSelector::Id(next)),
            limit: 1,
        };
        let first = self.access.query_bucket_group(query).await?.1.entries.pop();
        self.check_same_bucket()?;
        Ok(match first {
            Some(VersionEntry::Version { key, record, .. }) if key == self.key() => Some(*record),
            _ => None,
        })
    }

    pub(crate) async fn fetch_is_current(&self) -> Result<bool, S3Error> {
        let lookup = self.look_up_version(VersionSelector::Current).await?;
        Ok(matches!(lookup, ObjectLookup { object: Some(object), .. } if object.record.version == self.version))
    }

    /// Reads the version's metadata.
    ///
    /// # Errors
    /// `AccessDenied` also if the version has tags or a lock that the owner may not read.
    pub(crate) async fn load_object_metadata(&self) -> Result<SourceObject, S3Error> {
        let (_, opened) = metadata::load_and_unseal(&self.access, ByteSelection::Nothing, None).await?;
        self.check_same_bucket()?;
        let record = opened.record;
        let tags = TagSet::decode(record.attributes.label(VersionLabel::Tags))?;
        let mut lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
        lock.retention =
            lock.retention.filter(|retention| retention.until_ms > now_ms().saturating_add(MIN_RETENTION_MS));
        for (is_needed, action) in [
            (!tags.is_empty(), "s3:GetObjectTagging"),
            (!tags.is_empty(), "s3:GetObjectVersionTagging"),
            (lock.retention.is_some(), "s3:GetObjectRetention"),
            (lock.legal_hold.is_some(), "s3:GetObjectLegalHold"),
        ] {
            if is_needed && !self.access.is_also_allowed(action, &record) {
                return Err(S3Error::with_message(Code::AccessDenied, format!("The action {action} is not allowed.")));
            }
        }
        let is_md5 = record.etag.parts.is_none() && opened.key.is_none_or(|key| key.reveals_md5());
        Ok(SourceObject { md5: is_md5.then_some(record.etag.md5), record, tags, lock })
    }

    /// Returns the sizes of a multipart object's parts, in order.
    pub(crate) async fn load_part_sizes(&self) -> Result<Vec<u64>, S3Error> {
        let key = self.key();
        let which = VersionSelector::Id(self.version);
        let mut sizes = Vec::new();
        let mut after = 0;
        loop {
            let query =
                |bucket| queries::ObjectParts { bucket, key: key.to_owned(), which, after, limit: PARTS_PER_PAGE };
            let listing = self.access.query_bucket_group(query).await?.1;
            let (parts, more) = listing.map(|listing| (listing.page.entries, listing.page.more)).unwrap_or_default();
            sizes.extend(parts.iter().map(|part| part.size));
            match parts.last() {
                Some(last) if more && last.number > after => after = last.number,
                _ => return Ok(sizes),
            }
        }
    }

    /// Streams the decrypted bytes of a range. Each buffer must be dropped before the next is requested.
    pub(crate) async fn stream_range(
        &self,
        SourceRange { offset, len }: SourceRange,
    ) -> Result<BoxStream<'static, Result<Bytes, S3Error>>, S3Error> {
        let Some(last_offset) = len.checked_sub(1) else { return Ok(Box::pin(futures::stream::empty())) };
        let (entry, opened) = metadata::load_and_unseal(
            &self.access,
            ByteSelection::Between(offset, offset.saturating_add(last_offset)),
            None,
        )
        .await?;
        self.check_same_bucket()?;
        let body = locate::to_located_range(&opened.record, opened.bytes, opened.key)?;
        Ok(body.into_stream(self.access.gateway().data_path(), entry.group))
    }

    /// Reads a range and returns its MD5.
    pub(crate) async fn compute_md5(&self, range: SourceRange) -> Result<[u8; 16], S3Error> {
        let mut stream = self.stream_range(range).await?;
        let mut md5 = Md5::new();
        while let Some(bytes) = stream.try_next().await? {
            md5.update(&bytes);
            tokio::task::yield_now().await;
        }
        Ok(md5.finalize().into())
    }

    /// Returns the headers by which a Cairn target recognizes a replica. Other stores ignore them.
    pub(crate) async fn load_replica_origin_headers(
        &self,
        entry: &ReplicationEntry,
        modified_ms: UnixMillis,
        source_lineage: Option<Lineage>,
    ) -> Result<HeaderMap, S3Error> {
        let site = site_name(&self.route.context.client.map(), self.route.bucket.id);
        // A target below level 5 would ignore a version that is the newest again, unless it has a later id.
        let is_newest_again = source_lineage.is_some_and(|source_lineage| source_lineage.stamp.step > 0)
            && self.load_newest().await?.is_some_and(|newest| newest.version == self.version);
        let origin = header_value(format!("{site}/{}", if is_newest_again { entry.revision } else { self.version }))?;
        let mut headers =
            HeaderMap::from_iter([(REPLICA_OF_HEADER, origin), (REPLICA_MODIFIED_HEADER, modified_ms.into())]);
        if let Some(source_lineage) = source_lineage {
            lineage::insert_header(
                &mut headers,
                lineage::LINEAGE_HEADER,
                source_lineage.with_default_site(SiteId::from_name(&site)),
            );
        }
        Ok(headers)
    }
}

impl SourceObject {
    /// Returns the headers that create a copy of this version. `class` is the rule's storage class, if it names one.
    pub(crate) fn upload_headers(&self, class: Option<&str>) -> Result<HeaderMap, S3Error> {
        let mut headers = content_headers(&self.record.attributes);
        if !self.tags.is_empty() {
            let pairs = self.tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value)));
            headers.insert("x-amz-tagging", header_value(pairs.collect::<Vec<_>>().join("&"))?);
        }
        lock::insert_lock_headers(&mut headers, self.lock.encode().as_ref());
        match class {
            Some(class) => drop(headers.insert(STORAGE_CLASS_HEADER, header_value(class.to_owned())?)),
            None => storage_class::insert_header_unless_standard(&mut headers, &self.record.attributes),
        }
        // Send only the kind of encryption. The target uses its own key, because key ids mean nothing there.
        let mut sse_headers = HeaderMap::new();
        encryption::insert_encryption_headers(&mut sse_headers, &self.record.attributes, &HeaderMap::new());
        if let Some(kind) = sse_headers.remove(SSE_HEADER) {
            headers.insert(SSE_HEADER, kind);
        }
        Ok(headers)
    }
}

/// Whether a queued version has been permanently deleted. This reveals nothing of it and so needs no authorization:
/// otherwise a policy that denies reading the key would keep its entry queued for good.
pub(crate) async fn fetch_is_version_deleted(route: &ReplicationRoute, id: &ReplicationEntryId) -> bool {
    let key = id.key.clone();
    let which = VersionSelector::Id(id.version);
    let query = queries::Object { bucket: route.bucket.id, key, which, wanted: ByteSelection::Nothing, limit: 1 };
    matches!(route.context.client.read(route.group, query).await, Ok(ObjectLookup { object: None, marker: None, .. }))
}

/// Returns the content headers and user metadata with the bytes that the client sent.
fn content_headers(stored_attributes: &ObjectAttributes) -> HeaderMap {
    let mut headers = HeaderMap::new();
    attributes::insert_attribute_headers(stored_attributes, &mut headers);
    // A response encodes UTF-8 values as in RFC 2047, which the target would store as they are.
    for (name, text) in &stored_attributes.user {
        if let (Ok(name), Some(value)) =
            (HeaderName::try_from(format!("x-amz-meta-{name}")), attributes::to_header_value(text))
        {
            headers.insert(name, value);
        }
    }
    headers
}

/// Returns the value of a `Content-MD5` or checksum header.
pub(crate) fn base64_header_value(digest: &[u8]) -> Result<HeaderValue, S3Error> {
    header_value(BASE64.encode(digest))
}

fn header_value(text: String) -> Result<HeaderValue, S3Error> {
    HeaderValue::try_from(text).map_err(|_| Code::InternalError.into())
}
