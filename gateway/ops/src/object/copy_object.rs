//! CopyObject. Within a Raft group, a copy adds a reference to the source's manifest (its list of chunks), so the cost
//! is independent of the object's size. If the source is multipart or annotated, or the checksum changes, the copy gets
//! its own manifest of the same chunks; see `sharing`. The bytes are rewritten if the buckets are in different groups,
//! if the copy needs its own data key or another storage rule, or if the source is in a snapshot.
//!
//! A copy is always a single-part object: its ETag is the MD5 of its bytes, and it has a full-object checksum in the
//! source's algorithm unless the request names another (API Reference, CopyObject). The copy therefore has the same
//! ETag and checksum whichever Raft group the target is in.
//!
//! A copy onto the source itself must change the metadata, storage class, redirect or encryption. An implicit change of
//! encryption counts: another bucket default, or an SSE-C key for the source only. A copy of an encrypted object is
//! never unencrypted; it falls back to SSE-S3.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_core::encryption::CustomerKey;
use cairn_gateway_core::gate::{self, BucketAccess};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_data::{AgeTimer, UploadedBody};
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::copy_source::{CopySource, MAX_COPY_LEN};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::params::directive_equals;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_gateway_protocol::{acl, attributes, lock};
use cairn_gateway_sse::{self as sse, DecryptedObject, ObjectEncryption};
use cairn_storage_api::meta::command::{CopyChunks, NewBody, NewContent, PutAnnotated, SharedChunks, WriteCondition};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{
    AnnotationSet, Checksum, ChecksumAlgorithm, ChecksumKind, DirectoryEntry, ETag, ObjectAttributes, StoredBody,
    VersionLabel, VersionRecord,
};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{ManifestId, StorageRule, UserId, now_ms};
use futures::future::Either;

use super::response::{insert_expiration_header, write_checksum};
use super::{conditions, locate, metadata, sharing, version};
use crate::object::annotation::copy as annotations;

/// Maximum attempts when the source changes between reading it and committing the copy.
const MAX_ATTEMPTS: usize = 5;

/// The options in the request headers.
struct CopyOptions {
    source: CopySource,
    /// Set for a copy onto itself whose headers change nothing. Such a copy is valid only if the object's encryption
    /// changes anyway, for example because of the bucket's default encryption.
    must_change_encryption: bool,
    condition: WriteCondition,
    /// The replacement attributes; `None` with the `COPY` directive.
    new_attributes: Option<ObjectAttributes>,
    /// The requested website redirect location. Never copied from the source, regardless of the metadata directive.
    website_redirect: Option<String>,
    checksum: Option<ChecksumAlgorithm>,
    /// The requested ACL. Never copied from the source.
    acl: acl::RequestedAcl,
    lock: lock::RequestedLock,
    /// The replacement tags; `None` to copy the source's tags.
    tags: Option<TagSet>,
    with_annotations: bool,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>
pub async fn handle(mut access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let request = request.without_body();
    let mut options = CopyOptions::from_request(&request)?;
    storage_class::parse_enabled_class(&request.headers, access.gateway().settings())?;
    access.gateway().data_path().require_second_node()?;
    options.lock = metadata::parse_and_authorize_lock(&access, &request.headers).await?;
    access.authorize_new_object_acl(&options.acl).await?;
    if options.tags.as_ref().is_some_and(|tags| !tags.is_empty()) {
        access.authorize_new_object_tags().await?;
    }
    metadata::authorize_write_condition(&access, &options.condition).await?;
    let source = gate::authorize_copy_source(&access, &options.source, &request).await?;
    let requested_encryption = ObjectEncryption::for_request(&access, &request.headers).await?;
    let customer_key = CustomerKey::from_copy_source_headers(&request.headers, || access.is_transport_confidential())?;
    let customer_key = customer_key.as_ref();
    for attempt in 0..MAX_ATTEMPTS {
        let copy =
            CopyOperation { request: &request, access: &access, source: &source, options: &options, customer_key };
        let (source_entry, object) = copy.load_and_check_source(ByteSelection::Nothing).await?;
        if options.tags.is_none() {
            access.reauthorize_with_tags(TagSet::decode(object.record.attributes.label(VersionLabel::Tags))?).await?;
        }
        let copy =
            CopyOperation { request: &request, access: &access, source: &source, options: &options, customer_key };
        // A copy of an encrypted object stays encrypted even if neither the request nor the bucket asks for it.
        let fallback_encryption = match (&requested_encryption, &object.key) {
            (None, Some(_)) => Some(ObjectEncryption::with_bucket_key(&access).await?),
            _ => None,
        };
        let encryption = requested_encryption.as_ref().or(fallback_encryption.as_ref());
        if options.must_change_encryption && !sse::key_kind_differs_from_stored(encryption, &object.record.attributes)?
        {
            return Err(S3Error::with_message(
                Code::InvalidRequest,
                "This copy request is illegal because it is trying to copy an object to itself without changing the \
                 object's metadata, storage class, website redirect location or encryption attributes.",
            ));
        }
        // A copy by reference duplicates an inline body.
        let exceeds_inline_limit = matches!(object.record.body, StoredBody::Inline(_))
            && !access.gateway().data_path().is_short_enough_to_inline(source_entry.group, object.record.size);
        let shares_manifest = copy.can_reuse_data_key(&source_entry, &object, encryption)
            && !exceeds_inline_limit
            && !source.is_history_view()
            && AnnotationSet::from_attributes(&object.record.attributes).is_none()
            && source_entry.group == access.directory_entry().group
            && copy_would_keep_digests(&object.record, options.checksum_algorithm(&object.record));
        let CopyOutcome { result, checksum } = if shares_manifest {
            copy.copy_by_reference(&source_entry, &object, encryption).await?
        } else {
            // Sharing fails if the source is replaced while it is hashed, so a retry rewrites the bytes.
            Box::pin(copy.copy_with_new_body(&object.record, encryption, attempt == 0)).await?
        };
        match result {
            Ok(Some(record)) => {
                let mut response = build_response(&record, checksum.as_ref());
                let headers = response.headers_mut();
                let source = &object.record;
                version::insert_version_id_unless_null(headers, record.version, record.null);
                insert_expiration_header(headers, &access.loaded_bucket(), &request.key, &record);
                version::insert_version_header_if_versioned(
                    headers,
                    version::COPY_SOURCE_VERSION_ID,
                    &copy.source.loaded_bucket(),
                    source.version,
                    source.null,
                );
                sse::insert_new_object_headers(headers, &record.attributes, &request.headers);
                return Ok(response);
            }
            Ok(None) => return Err(sse::encryption_changed_error()),
            Err(Rejection::SourceChanged) => {}
            Err(rejection) => {
                return Err(metadata::write_rejection_to_error(rejection, &request.key, &options.condition));
            }
        }
    }
    Err(metadata::rejection_to_error(Rejection::SourceChanged, &request.key))
}

impl CopyOptions {
    fn from_request(request: &GatewayRequest) -> Result<Self, S3Error> {
        let headers = &request.headers;
        let source = CopySource::from_headers(headers)?;
        let replaces_metadata = directive_equals(headers, "x-amz-metadata-directive", "metadata", "REPLACE")?;
        let website_redirect = attributes::parse_website_redirect(headers)?;
        let is_same = source.bucket == request.bucket && source.key == request.key;
        // Copying an older version onto its key is not a self-copy.
        let is_self_copy = is_same && source.version == RequestedVersion::Current;
        let changes_object = replaces_metadata
            || website_redirect.is_some()
            || sse::is_encryption_requested(headers)
            || storage_class::is_specified(headers);
        Ok(Self {
            source,
            must_change_encryption: is_self_copy && !changes_object,
            condition: conditions::parse_write_condition(headers)?,
            new_attributes: if replaces_metadata { Some(attributes::parse_attribute_headers(headers)?) } else { None },
            website_redirect,
            checksum: checksum::parse_algorithm_header(headers)?,
            acl: acl::RequestedAcl::from_headers(headers)?,
            lock: lock::RequestedLock::default(),
            tags: if TagSet::has_replace_directive(headers)? { Some(TagSet::from_headers(headers)?) } else { None },
            with_annotations: annotations::should_copy_annotations(headers)?,
        })
    }

    fn copies_annotations(&self, source: &VersionRecord) -> bool {
        self.with_annotations && AnnotationSet::from_attributes(&source.attributes).is_some()
    }

    /// Returns the checksum algorithm of the copy.
    fn checksum_algorithm(&self, source: &VersionRecord) -> ChecksumAlgorithm {
        let source_algorithm = source.checksum.as_ref().map(|checksum| checksum.algorithm);
        self.checksum.or(source_algorithm).unwrap_or(checksum::DEFAULT_ALGORITHM)
    }

    /// Returns the copy's attributes, or `None` if they are the same as the source's.
    fn changed_attributes(&self, source: &VersionRecord) -> Option<ObjectAttributes> {
        match &self.new_attributes {
            Some(new_attributes) => Some(new_attributes.clone()),
            None if self.website_redirect == source.attributes.website_redirect => None,
            None => {
                Some(ObjectAttributes { website_redirect: self.website_redirect.clone(), ..source.attributes.clone() })
            }
        }
    }
}

/// The result of one attempt to commit a copy.
struct CopyOutcome {
    /// The new version, or `None` if the bucket's encryption has changed.
    result: Result<Option<Box<VersionRecord>>, Rejection>,
    /// The copy's unencrypted checksum.
    checksum: Option<Checksum>,
}

/// The source, target and options of one copy.
struct CopyOperation<'a> {
    request: &'a GatewayRequest,
    /// The caller's authorized access to the target object.
    access: &'a BucketAccess,
    source: &'a BucketAccess,
    options: &'a CopyOptions,
    /// The source's SSE-C key.
    customer_key: Option<&'a CustomerKey>,
}

impl CopyOperation<'_> {
    /// Fetches and decrypts the source's metadata, and checks its conditions and size limit.
    async fn load_and_check_source(
        &self,
        selection: ByteSelection,
    ) -> Result<(Arc<DirectoryEntry>, DecryptedObject), S3Error> {
        let (mut entry, mut object) = metadata::load_and_unseal(self.source, selection, self.customer_key).await?;
        if self.options.tags.is_none() && object.record.attributes.label(VersionLabel::Tags).is_some() {
            self.source.authorize_extra_action_on(self.options.source.tags_action(), self.source.key()).await?;
            self.access.authorize_new_object_tags().await?;
            // Query again: policy conditions on the object itself are evaluated with the response.
            (entry, object) = metadata::load_and_unseal(self.source, selection, self.customer_key).await?;
        }
        conditions::check_copy_conditions(&self.request.headers, &object.record, now_ms())?;
        let new_attributes = self.options.changed_attributes(&object.record);
        cairn_gateway_protocol::limits::check_stored_headers_size(
            new_attributes.as_ref().unwrap_or(&object.record.attributes),
        )?;
        if object.record.size > MAX_COPY_LEN {
            return Err(S3Error::with_message(
                Code::InvalidRequest,
                format!(
                    "The specified copy source is larger than the maximum allowable size for a copy source: \
                     {MAX_COPY_LEN}"
                ),
            ));
        }
        self.request.trail.record_copy_source_len(object.record.size);
        Ok((entry, object))
    }

    /// Returns the copy's owner and its labels: ACL, Object Lock, tags and storage class. Only tags are inherited from
    /// the source, unless the request replaces them.
    fn owner_and_labels(&self, source: &VersionRecord) -> (UserId, Vec<(VersionLabel, Bytes)>) {
        let (owner, acl) = self.access.new_object_owner_and_acl(&self.options.acl);
        let lock = self.options.lock.encode_for_object(self.access.loaded_bucket().lock.as_ref(), now_ms());
        let tags = match &self.options.tags {
            Some(tags) => tags.encode_unless_empty(),
            None => source.attributes.label(VersionLabel::Tags).cloned(),
        };
        // The storage class is not inherited: without the header, the copy gets the default.
        let class = storage_class::label_from_headers(&self.request.headers);
        let labels = [
            (VersionLabel::Acl, acl),
            (VersionLabel::Lock, lock),
            (VersionLabel::Tags, tags),
            (VersionLabel::StorageClass, class),
        ];
        (owner, labels.into_iter().filter_map(|(label, value)| Some((label, value?))).collect())
    }

    /// Returns whether the copy's encryption, or the lack of it, allows it to use the source's stored bytes.
    fn can_reuse_data_key(
        &self,
        source_entry: &DirectoryEntry,
        object: &DecryptedObject,
        encryption: Option<&ObjectEncryption>,
    ) -> bool {
        match (&object.key, encryption) {
            // Data keys and encrypted chunks are never shared between buckets.
            (Some(key), Some(encryption)) => {
                source_entry.id == self.access.directory_entry().id && encryption.can_share_data_key(key)
            }
            (key, encryption) => key.is_none() && encryption.is_none(),
        }
    }

    /// Copies within a Raft group by sharing the source's manifest. The command names the source version that was
    /// checked, and is rejected if the source has changed.
    async fn copy_by_reference(
        &self,
        source_entry: &DirectoryEntry,
        object: &DecryptedObject,
        encryption: Option<&ObjectEncryption>,
    ) -> Result<CopyOutcome, S3Error> {
        let inline_id = ManifestId::time_ordered(now_ms());
        let source = &object.record;
        let metadata = self.options.changed_attributes(source);
        let stored_attributes = match encryption {
            Some(encryption) => {
                Some(encryption.attributes_sharing_data_key(metadata.as_ref().unwrap_or(&source.attributes), object)?)
            }
            // With the copy's own labels, and none of the source's.
            None => metadata.map(|metadata| ObjectAttributes { labels: Vec::new(), ..metadata }),
        };
        let command = |bucket| {
            let (owner, labels) = self.owner_and_labels(source);
            let attributes = stored_attributes.clone().map(|stored_attributes| with_labels(stored_attributes, &labels));
            let command = commands::CopyObject {
                source_bucket: source_entry.id,
                source_key: self.source.key().to_owned(),
                source_version: source.version,
                bucket,
                key: self.access.key().to_owned(),
                condition: self.options.condition.clone(),
                owner,
                attributes,
                labels,
                inline_id,
                checksum: None,
            };
            sse::is_encryption_current(self.access, encryption).then_some(command)
        };
        let (_, result) = self.access.submit_with_source(self.source, command).await?;
        Ok(CopyOutcome { result, checksum: source.checksum.clone() })
    }

    /// Returns the copy's size, digests and body. The body is empty if chunks to share are returned instead.
    async fn share_or_store_body(
        &self,
        source_entry: &DirectoryEntry,
        object: &DecryptedObject,
        encryption: Option<&ObjectEncryption>,
        may_share: bool,
    ) -> Result<(UploadedBody, Option<SharedChunks>), S3Error> {
        let record = &object.record;
        let target = self.access.directory_entry().group;
        let source_bytes = locate::to_located_range(record, object.bytes.clone(), object.key.clone())?;
        let size = source_bytes.len();
        let algorithm = self.options.checksum_algorithm(record);
        // Copied annotations are encrypted under the new data key.
        let needs_new_key = encryption.is_some() && self.options.copies_annotations(record);
        // Requesting another checksum is a way to apply a storage rule to an existing object.
        let converts_storage = encryption.is_none()
            && record.checksum.as_ref().is_some_and(|checksum| checksum.algorithm != algorithm)
            && sharing::storage_rule_for_key(self.access) != StorageRule::default();
        if may_share
            && !converts_storage
            && !needs_new_key
            && self.can_reuse_data_key(source_entry, object, encryption)
            && let Some(shared) = sharing::prepare_shared_copy(
                self.source,
                source_entry,
                record,
                &source_bytes,
                self.access,
                target,
                algorithm,
            )
            .await?
        {
            let md5 = object.key.as_ref().map_or(shared.digests.md5, |key| key.etag_digest(shared.digests.md5));
            let checksum = shared.checksum;
            let body = NewBody::Empty;
            let age_timer = AgeTimer::start();
            return Ok((UploadedBody { size, md5, checksum, body, since: age_timer, seal: None }, Some(shared.chunks)));
        }
        let data_path = metadata::data_path_for_key(self.access);
        let stream = source_bytes.into_stream(&data_path, source_entry.group);
        let checksum = RequestedChecksum::compute_only(algorithm);
        Ok((
            data_path
                .store_stream(target, stream, size, checksum, true, encryption.map(ObjectEncryption::data_key))
                .await?,
            None,
        ))
    }

    /// Creates the copy as if the client had uploaded its bytes. `authorized_record` is the source version whose tags
    /// were used for authorization.
    async fn copy_with_new_body(
        &self,
        authorized_record: &VersionRecord,
        encryption: Option<&ObjectEncryption>,
        may_share: bool,
    ) -> Result<CopyOutcome, S3Error> {
        let Self { access, options, .. } = self;
        let (source_entry, object) = self.load_and_check_source(ByteSelection::All).await?;
        let DecryptedObject { record, key, .. } = &object;
        let has_other_tags =
            record.attributes.label(VersionLabel::Tags) != authorized_record.attributes.label(VersionLabel::Tags);
        if key.is_some() && encryption.is_none() || options.tags.is_none() && has_other_tags {
            return Ok(CopyOutcome { result: Err(Rejection::SourceChanged), checksum: None });
        }
        // A self-copy must not undo a concurrent write.
        let is_self_copy = self.source.requested_version() == &RequestedVersion::Current
            && !self.source.is_history_view()
            && (source_entry.id, self.source.key()) == (access.directory_entry().id, access.key());
        let condition = match &options.condition {
            WriteCondition::Always if is_self_copy => WriteCondition::ETag(record.etag),
            condition => condition.clone(),
        };
        metadata::precheck_quota_if_large(access, record.size, None).await?;
        if options.copies_annotations(record) {
            annotations::authorize_annotation_copy(self.source, access).await?;
        }
        let (stored, shared_chunks) = self.share_or_store_body(&source_entry, &object, encryption, may_share).await?;
        let _protection = access.gateway().data_path().protect_from_gc(access.directory_entry().group, &stored.body);
        let mut annotations = None;
        if options.copies_annotations(record) {
            annotations =
                Box::pin(annotations::CopiedAnnotations::copy_from_source(self.source, record, access, encryption))
                    .await?;
            if annotations.is_none() {
                return Ok(CopyOutcome { result: Err(Rejection::SourceChanged), checksum: None });
            }
        }
        let expected_annotations =
            (is_self_copy && options.with_annotations).then(|| AnnotationSet::from_attributes(&record.attributes));
        let mut metadata = options.changed_attributes(record).unwrap_or_else(|| record.attributes.clone());
        metadata.labels.clear();
        let (stored_attributes, key) = match encryption {
            Some(encryption) if shared_chunks.is_some() => {
                (encryption.attributes_sharing_data_key(&metadata, &object)?, key.clone())
            }
            _ => (
                sse::encrypt_attributes_if_enabled(encryption, metadata, stored.seal)?,
                encryption.map(ObjectEncryption::data_key),
            ),
        };
        let checksum = sse::encrypt_checksum_if_keyed(key.as_ref(), stored.checksum.as_ref())?;
        let id = ManifestId::time_ordered(now_ms());
        let command = |bucket, body: NewBody| {
            let (owner, labels) = self.owner_and_labels(record);
            let key = access.key().to_owned();
            let condition = condition.clone();
            let checksum = checksum.clone();
            let size = stored.size;
            let etag = ETag { md5: stored.md5, parts: None };
            let attributes = with_labels(stored_attributes.clone(), &labels);
            let annotations =
                annotations.as_ref().map_or(Some(Vec::new()), |annotations| annotations.to_command_entries(access))?;
            let command = if annotations.is_empty() && expected_annotations.is_none() && shared_chunks.is_none() {
                Either::Left(commands::PutObject {
                    bucket,
                    key,
                    condition,
                    owner,
                    size,
                    etag,
                    checksum,
                    attributes,
                    body,
                })
            } else {
                let object = NewContent { size, etag, checksum, attributes, body };
                let put =
                    PutAnnotated { bucket, key, condition, owner, object, read: expected_annotations, annotations };
                Either::Right(match shared_chunks.clone() {
                    Some(source) => Either::Left(CopyChunks { source, id, put }),
                    None => Either::Right(put),
                })
            };
            sse::is_encryption_current(access, encryption).then_some(command)
        };
        let result =
            match metadata::commit_body(access, access.directory_entry(), stored.body.clone(), stored.since, command)
                .await?
            {
                Err(Rejection::PreconditionFailed | Rejection::NoSuchKey) if condition != options.condition => {
                    Err(Rejection::SourceChanged)
                }
                result => result,
            };
        Ok(CopyOutcome { result, checksum: stored.checksum })
    }
}

fn with_labels(mut attributes: ObjectAttributes, labels: &[(VersionLabel, Bytes)]) -> ObjectAttributes {
    labels.iter().for_each(|(label, value)| attributes.set_label(*label, Some(value.clone())));
    attributes
}

fn build_response(record: &VersionRecord, checksum: Option<&Checksum>) -> http::Response<axum::body::Body> {
    let mut document = XmlDocument::new("CopyObjectResult");
    document.time_element("LastModified", record.modified_ms).etag_element("ETag", record.etag);
    if let Some(checksum) = checksum {
        write_checksum(&mut document, checksum, record.etag.parts, true);
    }
    document.into_response()
}

/// Returns whether a copy with this checksum algorithm would have the same ETag and checksum as the source.
fn copy_would_keep_digests(record: &VersionRecord, algorithm: ChecksumAlgorithm) -> bool {
    let is_single_part = record.etag.parts.is_none();
    is_single_part
        && record
            .checksum
            .as_ref()
            .is_some_and(|checksum| checksum.algorithm == algorithm && checksum.kind == ChecksumKind::FullObject)
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;

    fn headers(value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(
            http::HeaderName::from_static("x-amz-metadata-directive"),
            http::HeaderValue::from_static(value),
        )])
    }

    #[test]
    fn a_directive_is_copy_or_replace() {
        let read = |headers: &HeaderMap| {
            directive_equals(headers, "x-amz-metadata-directive", "metadata", "REPLACE").map_err(|error| error.code)
        };
        assert_eq!(read(&HeaderMap::new()), Ok(false));
        assert_eq!(read(&headers("COPY")), Ok(false));
        assert_eq!(read(&headers("REPLACE")), Ok(true));
        assert_eq!(read(&headers("replace")), Err(Code::InvalidArgument));
    }
}
