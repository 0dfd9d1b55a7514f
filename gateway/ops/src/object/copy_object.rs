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
use cairn_gateway_core::encryption::Customer;
use cairn_gateway_core::gate::{self, Access};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_data::{Since, Stored};
use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::copy_source::{CopySource, MAX_COPY_LEN};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::params::has_directive;
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::xml::Document;
use cairn_gateway_protocol::{acl, attributes, lock};
use cairn_gateway_sse::{self as sse, Opened, Sealing};
use cairn_storage_api::meta::command::{CopyChunks, NewBody, NewContent, PutAnnotated, SharedChunks, WriteCondition};
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{
    AnnotationSet, Attributes, Checksum, ChecksumAlgorithm, ChecksumKind, DirectoryEntry, ETag, Label, VersionRecord,
};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{ManifestId, StorageRule, UserId, now_ms};
use futures::future::Either;

use super::response::{insert_expiration, write_checksum};
use super::{conditions, group, locate, sharing, version};
use crate::object::annotation::copy as annotations;

/// Maximum attempts when the source changes between reading it and committing the copy.
const MAX_TRIES: usize = 5;

/// The options in the request headers.
struct CopyOptions {
    source: CopySource,
    /// Set for a copy onto itself whose headers change nothing. Such a copy is valid only if the object's encryption
    /// changes anyway, for example because of the bucket's default encryption.
    must_change_encryption: bool,
    condition: WriteCondition,
    /// The replacement attributes; `None` with the `COPY` directive.
    replaced: Option<Attributes>,
    /// The requested website redirect location. Never copied from the source, regardless of the metadata directive.
    website_redirect: Option<String>,
    checksum: Option<ChecksumAlgorithm>,
    /// The requested ACL. Never copied from the source.
    acl: acl::Asked,
    lock: lock::Asked,
    /// The replacement tags; `None` to copy the source's tags.
    tags: Option<Tags>,
    with_annotations: bool,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>
pub async fn handle(mut access: Access, request: Request) -> Reply {
    let request = request.without_body();
    let mut options = CopyOptions::from_request(&request)?;
    storage_class::wanted(&request.headers, access.gateway().settings())?;
    access.gateway().data().check_second_node()?;
    options.lock = group::requested_lock(&access, &request.headers).await?;
    access.admit_acl(&options.acl).await?;
    if options.tags.as_ref().is_some_and(|tags| !tags.is_empty()) {
        access.admit_tags().await?;
    }
    group::admit_condition(&access, &options.condition).await?;
    let source = gate::admit_to_source(&access, &options.source, &request).await?;
    let asked = Sealing::new(&access, &request.headers).await?;
    let customer = Customer::of_source(&request.headers, || access.is_confidential())?;
    let customer = customer.as_ref();
    for attempt in 0..MAX_TRIES {
        let copy = Copy { request: &request, access: &access, source: &source, options: &options, customer };
        let (from, object) = copy.find_source(Wanted::Nothing).await?;
        if options.tags.is_none() {
            access.resolve_tags(Tags::decode(object.record.attributes.label(Label::Tags))?).await?;
        }
        let copy = Copy { request: &request, access: &access, source: &source, options: &options, customer };
        // A copy of an encrypted object stays encrypted even if neither the request nor the bucket asks for it.
        let own = match (&asked, &object.key) {
            (None, Some(_)) => Some(Sealing::of_copy(&access).await?),
            _ => None,
        };
        let sealing = asked.as_ref().or(own.as_ref());
        if options.must_change_encryption && !sse::differs(sealing, &object.record.attributes)? {
            return Err(S3Error::with(
                Code::InvalidRequest,
                "This copy request is illegal because it is trying to copy an object to itself without changing the \
                 object's metadata, storage class, website redirect location or encryption attributes.",
            ));
        }
        let shares = copy.keeps_data_key(&from, &object, sealing)
            && !source.is_view()
            && AnnotationSet::of(&object.record.attributes).is_none()
            && from.group == access.entry().group
            && has_same_digests(&object.record, options.algorithm(&object.record));
        let (result, checksum) = if shares {
            copy.share(&from, &object, sealing).await?
        } else {
            // Sharing fails if the source is replaced while it is hashed, so a retry rewrites the bytes.
            Box::pin(copy.with_new_body(&object.record, sealing, attempt == 0)).await?
        };
        match result {
            Ok(Some(record)) => {
                let mut response = build_response(&record, checksum.as_ref());
                let (headers, source) = (response.headers_mut(), &object.record);
                version::insert_new(headers, (record.version, record.null));
                insert_expiration(headers, &access.found(), &request.key, &record);
                let seen = (source.version, source.null);
                version::insert(headers, version::COPY_SOURCE_VERSION_ID, &copy.source.found(), seen);
                sse::insert_new(headers, &record.attributes, &request.headers);
                return Ok(response);
            }
            Ok(None) => return Err(sse::changed()),
            Err(Rejection::SourceChanged) => {}
            Err(rejection) => return Err(group::rejected_write(rejection, &request.key, &options.condition)),
        }
    }
    Err(group::rejected(Rejection::SourceChanged, &request.key))
}

impl CopyOptions {
    fn from_request(request: &Request) -> Result<Self, S3Error> {
        let headers = &request.headers;
        let source = CopySource::from_headers(headers)?;
        let replaces = has_directive(headers, "x-amz-metadata-directive", "metadata", "REPLACE")?;
        let website_redirect = attributes::website_redirect(headers)?;
        let is_same = source.bucket == request.bucket && source.key == request.key;
        // Copying an older version onto its key is not a self-copy.
        let onto_itself = is_same && source.version == Version::Current;
        let changes =
            replaces || website_redirect.is_some() || sse::is_asked_for(headers) || storage_class::is_named(headers);
        Ok(Self {
            source,
            must_change_encryption: onto_itself && !changes,
            condition: conditions::write_condition(headers)?,
            replaced: if replaces { Some(attributes::from_headers(headers)?) } else { None },
            website_redirect,
            checksum: checksum::wanted(headers)?,
            acl: acl::Asked::from_headers(headers)?,
            lock: lock::Asked::default(),
            tags: if Tags::are_replaced(headers)? { Some(Tags::from_headers(headers)?) } else { None },
            with_annotations: annotations::are_wanted(headers)?,
        })
    }

    fn copies_annotations(&self, source: &VersionRecord) -> bool {
        self.with_annotations && AnnotationSet::of(&source.attributes).is_some()
    }

    /// Returns the checksum algorithm of the copy.
    fn algorithm(&self, source: &VersionRecord) -> ChecksumAlgorithm {
        let kept = source.checksum.as_ref().map(|checksum| checksum.algorithm);
        self.checksum.or(kept).unwrap_or(checksum::DEFAULT)
    }

    /// Returns the copy's attributes, or `None` if they are the same as the source's.
    fn attributes(&self, source: &VersionRecord) -> Option<Attributes> {
        match &self.replaced {
            Some(replaced) => Some(replaced.clone()),
            None if self.website_redirect == source.attributes.website_redirect => None,
            None => Some(Attributes { website_redirect: self.website_redirect.clone(), ..source.attributes.clone() }),
        }
    }
}

/// The new version (`None` if the bucket's encryption has changed), and the copy's unencrypted checksum.
type Copied = (Result<Option<Box<VersionRecord>>, Rejection>, Option<Checksum>);

/// The source, target and options of one copy.
struct Copy<'a> {
    request: &'a Request,
    /// The caller's authorized access to the target object.
    access: &'a Access,
    source: &'a Access,
    options: &'a CopyOptions,
    /// The source's SSE-C key.
    customer: Option<&'a Customer>,
}

impl Copy<'_> {
    /// Fetches and decrypts the source's metadata, and checks its conditions and size limit.
    async fn find_source(&self, wanted: Wanted) -> Result<(Arc<DirectoryEntry>, Opened), S3Error> {
        let (mut entry, mut object) = group::open(self.source, wanted, self.customer).await?;
        if self.options.tags.is_none() && object.record.attributes.label(Label::Tags).is_some() {
            self.source.also(self.options.source.tags_action(), self.source.key()).await?;
            self.access.admit_tags().await?;
            // Query again: policy conditions on the object itself are evaluated with the response.
            (entry, object) = group::open(self.source, wanted, self.customer).await?;
        }
        conditions::check_copy_source(&self.request.headers, &object.record, now_ms())?;
        let changed = self.options.attributes(&object.record);
        cairn_gateway_protocol::limits::check_stored_headers(changed.as_ref().unwrap_or(&object.record.attributes))?;
        if object.record.size > MAX_COPY_LEN {
            return Err(S3Error::with(
                Code::InvalidRequest,
                format!(
                    "The specified copy source is larger than the maximum allowable size for a copy source: \
                     {MAX_COPY_LEN}"
                ),
            ));
        }
        self.request.trail.source_opened(object.record.size);
        Ok((entry, object))
    }

    /// Returns the copy's owner and its labels: ACL, Object Lock, tags and storage class. Only tags are inherited from
    /// the source, unless the request replaces them.
    fn owner_and_labels(&self, source: &VersionRecord) -> (UserId, Vec<(Label, Bytes)>) {
        let (owner, acl) = self.access.new_object_owner_and_acl(&self.options.acl);
        let lock = self.options.lock.label(self.access.found().lock.as_ref(), now_ms());
        let tags = match &self.options.tags {
            Some(tags) => tags.encode(),
            None => source.attributes.label(Label::Tags).cloned(),
        };
        // The storage class is not inherited: without the header, the copy gets the default.
        let class = storage_class::label(&self.request.headers);
        let labels = [(Label::Acl, acl), (Label::Lock, lock), (Label::Tags, tags), (Label::StorageClass, class)];
        (owner, labels.into_iter().filter_map(|(label, value)| Some((label, value?))).collect())
    }

    /// Returns whether the copy's encryption, or the lack of it, allows it to use the source's stored bytes.
    fn keeps_data_key(&self, from: &DirectoryEntry, object: &Opened, sealing: Option<&Sealing>) -> bool {
        match (&object.key, sealing) {
            // Data keys and encrypted chunks are never shared between buckets.
            (Some(key), Some(sealing)) => from.id == self.access.entry().id && sealing.takes(key),
            (key, sealing) => key.is_none() && sealing.is_none(),
        }
    }

    /// Copies within a Raft group by sharing the source's manifest. The command names the source version that was
    /// checked, and is rejected if the source has changed.
    async fn share(
        &self,
        from: &DirectoryEntry,
        object: &Opened,
        sealing: Option<&Sealing>,
    ) -> Result<Copied, S3Error> {
        let inline_id = ManifestId::random();
        let source = &object.record;
        let metadata = self.options.attributes(source);
        let kept = match sealing {
            Some(sealing) => Some(sealing.share(metadata.as_ref().unwrap_or(&source.attributes), object)?),
            // With the copy's own labels, and none of the source's.
            None => metadata.map(|metadata| Attributes { labels: Vec::new(), ..metadata }),
        };
        let command = |bucket| {
            let (owner, labels) = self.owner_and_labels(source);
            let attributes = kept.clone().map(|kept| with_labels(kept, &labels));
            let command = commands::CopyObject {
                source_bucket: from.id,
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
            sse::holds(self.access, sealing).then_some(command)
        };
        let result = self.access.submit_from(self.source, command).await?.1;
        Ok((result, source.checksum.clone()))
    }

    /// Returns the copy's size, digests and body. The body is empty if chunks to share are returned instead.
    async fn share_or_store(
        &self,
        (from, object): (&DirectoryEntry, &Opened),
        sealing: Option<&Sealing>,
        may_share: bool,
    ) -> Result<(Stored, Option<SharedChunks>), S3Error> {
        let (record, target) = (&object.record, self.access.entry().group);
        let found = locate::find(record, object.bytes.clone(), object.key.clone())?;
        let (size, algorithm) = (found.len(), self.options.algorithm(record));
        // Copied annotations are encrypted under the new data key.
        let needs_new_key = sealing.is_some() && self.options.copies_annotations(record);
        // Requesting another checksum is a way to apply a storage rule to an existing object.
        let converts = sealing.is_none()
            && record.checksum.as_ref().is_some_and(|checksum| checksum.algorithm != algorithm)
            && sharing::storage_rule(self.access) != StorageRule::default();
        if may_share
            && !converts
            && !needs_new_key
            && self.keeps_data_key(from, object, sealing)
            && let Some(shared) =
                sharing::prepare((self.source, from), (record, &found), (self.access, target), algorithm).await?
        {
            let md5 = object.key.as_ref().map_or(shared.digests.md5, |key| key.etag(shared.digests.md5));
            let (checksum, body, since) = (shared.checksum, NewBody::Empty, Since::now());
            return Ok((Stored { size, md5, checksum, body, since, seal: None }, Some(shared.chunks)));
        }
        let data = group::data_path(self.access);
        let (stream, checksum) = (found.stream(&data, from.group), RequestedChecksum::computed(algorithm));
        Ok((data.store_stream(target, stream, size, checksum, true, sealing.map(Sealing::key)).await?, None))
    }

    /// Creates the copy as if the client had uploaded its bytes. `authorized` is the source version whose tags were used
    /// for authorization.
    async fn with_new_body(
        &self,
        authorized: &VersionRecord,
        sealing: Option<&Sealing>,
        may_share: bool,
    ) -> Result<Copied, S3Error> {
        let Self { access, options, .. } = self;
        let (from, object) = self.find_source(Wanted::All).await?;
        let Opened { record, key, .. } = &object;
        let has_other_tags = record.attributes.label(Label::Tags) != authorized.attributes.label(Label::Tags);
        if key.is_some() && sealing.is_none() || options.tags.is_none() && has_other_tags {
            return Ok((Err(Rejection::SourceChanged), None));
        }
        // A self-copy must not undo a concurrent write.
        let is_itself = self.source.version() == &Version::Current
            && !self.source.is_view()
            && (from.id, self.source.key()) == (access.entry().id, access.key());
        let condition = match &options.condition {
            WriteCondition::Always if is_itself => WriteCondition::ETag(record.etag),
            condition => condition.clone(),
        };
        group::check_quota(access, record.size, None).await?;
        if options.copies_annotations(record) {
            annotations::admit(self.source, access).await?;
        }
        let (stored, shared) = self.share_or_store((&from, &object), sealing, may_share).await?;
        let _protection = access.gateway().data().protect(access.entry().group, &stored.body);
        let mut annotations = None;
        if options.copies_annotations(record) {
            annotations = Box::pin(annotations::Copied::store((self.source, record), (access, sealing))).await?;
            if annotations.is_none() {
                return Ok((Err(Rejection::SourceChanged), None));
            }
        }
        let read = (is_itself && options.with_annotations).then(|| AnnotationSet::of(&record.attributes));
        let mut metadata = options.attributes(record).unwrap_or_else(|| record.attributes.clone());
        metadata.labels.clear();
        let (kept, key) = match sealing {
            Some(sealing) if shared.is_some() => (sealing.share(&metadata, &object)?, key.clone()),
            _ => (sse::kept(sealing, metadata, stored.seal)?, sealing.map(Sealing::key)),
        };
        let checksum = sse::kept_checksum(key.as_ref(), stored.checksum.as_ref())?;
        let id = ManifestId::ascending(now_ms());
        let command = |bucket, body: NewBody| {
            let (owner, labels) = self.owner_and_labels(record);
            let (key, condition, checksum) = (access.key().to_owned(), condition.clone(), checksum.clone());
            let (size, etag) = (stored.size, ETag { md5: stored.md5, parts: None });
            let attributes = with_labels(kept.clone(), &labels);
            let annotations = annotations.as_ref().map_or(Some(Vec::new()), |annotations| annotations.now(access))?;
            let command = if annotations.is_empty() && read.is_none() && shared.is_none() {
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
                let put = PutAnnotated { bucket, key, condition, owner, object, read, annotations };
                Either::Right(match shared.clone() {
                    Some(source) => Either::Left(CopyChunks { source, id, put }),
                    None => Either::Right(put),
                })
            };
            sse::holds(access, sealing).then_some(command)
        };
        let result = match group::publish(access, access.entry(), stored.body.clone(), stored.since, command).await? {
            Err(Rejection::PreconditionFailed | Rejection::NoSuchKey) if condition != options.condition => {
                Err(Rejection::SourceChanged)
            }
            result => result,
        };
        Ok((result, stored.checksum))
    }
}

fn with_labels(mut attributes: Attributes, labels: &[(Label, Bytes)]) -> Attributes {
    labels.iter().for_each(|(label, value)| attributes.set_label(*label, Some(value.clone())));
    attributes
}

fn build_response(record: &VersionRecord, checksum: Option<&Checksum>) -> http::Response<axum::body::Body> {
    let mut document = Document::new("CopyObjectResult");
    document.time("LastModified", record.modified_ms).etag("ETag", record.etag);
    if let Some(checksum) = checksum {
        write_checksum(&mut document, checksum, record.etag.parts, true);
    }
    document.reply()
}

/// Returns whether a copy with this checksum algorithm would have the same ETag and checksum as the source.
fn has_same_digests(record: &VersionRecord, algorithm: ChecksumAlgorithm) -> bool {
    let in_one_piece = record.etag.parts.is_none();
    in_one_piece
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
            has_directive(headers, "x-amz-metadata-directive", "metadata", "REPLACE").map_err(|error| error.code)
        };
        assert_eq!(read(&HeaderMap::new()), Ok(false));
        assert_eq!(read(&headers("COPY")), Ok(false));
        assert_eq!(read(&headers("REPLACE")), Ok(true));
        assert_eq!(read(&headers("replace")), Err(Code::InvalidArgument));
    }
}
