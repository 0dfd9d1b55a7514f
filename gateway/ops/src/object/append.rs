//! PutObject with `x-amz-write-offset-bytes`: appends the body to an existing object as one more part.
//!
//! S3 supports this in directory buckets, which have neither versioning nor Object Lock. Cairn supports it in any
//! bucket that has never been versioned, because versions are immutable.
//!
//! Source: S3 User Guide, "Appending data to objects in directory buckets".

use std::sync::Arc;

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_core::stored_parts::appended_etag_digest;
use cairn_gateway_data::{IncomingBody, with_current_age};
use cairn_gateway_protocol::append::{WRITE_OFFSET_HEADER, is_append};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error, record_lost_race_error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::command::{NewBody, WriteCondition};
use cairn_storage_api::meta::query::{ByteSelection, LocatedBytes, LocatedObject};
use cairn_storage_api::meta::record::{
    Checksum, ChecksumKind, DirectoryEntry, ETag, StoredBody, VersionLabel, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::ManifestId;
use futures::stream;
use http::header::IF_NONE_MATCH;
use http::{HeaderMap, HeaderName, HeaderValue, Response};

use super::response::{insert_checksum_headers, insert_etag, insert_expiration_header};
use super::{check_object_length, check_put_length, conditions, metadata, put_object};

const OBJECT_SIZE_HEADER: HeaderName = HeaderName::from_static("x-amz-object-size");

/// Prefixes of headers that are valid only when creating an object. An append keeps the existing metadata.
const CREATE_ONLY_HEADERS: &[&str] = &[
    "cache-control",
    "content-disposition",
    "content-language",
    "expires",
    "x-amz-acl",
    "x-amz-grant-",
    "x-amz-meta-",
    "x-amz-object-lock-",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];

/// Parses the write offset, which must equal the object's current size.
fn parse_write_offset(headers: &HeaderMap) -> Result<u64, S3Error> {
    let text = headers.get(WRITE_OFFSET_HEADER).map_or(&b""[..], |value| value.as_bytes());
    let digits = std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| {
        S3Error::with_message(Code::InvalidArgument, "The write offset must be a non-negative integer.")
            .with_detail("ArgumentName", WRITE_OFFSET_HEADER)
            .with_detail("ArgumentValue", String::from_utf8_lossy(text))
    })
}

/// Appends to an object. Validates the request before reading the body; the state machine checks it again at commit.
pub async fn handle(mut access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    if request.version != RequestedVersion::Current {
        return Err(S3Error::with_message(Code::InvalidArgument, "This operation does not accept a version-id."));
    }
    let offset = parse_write_offset(&request.headers)?;
    let condition = conditions::parse_write_condition(&request.headers)?;
    metadata::authorize_write_condition(&access, &condition).await?;
    let (bucket_entry, object) = authorize_and_load_current(&access, offset).await?;
    let tags = match &object {
        Some(object) => TagSet::decode(object.record.attributes.label(VersionLabel::Tags))?,
        None => TagSet::from_headers(&request.headers)?,
    };
    access.reauthorize_with_tags(tags).await?;
    if access.loaded_bucket().versioning != Versioning::Unversioned {
        return Err(versioned_bucket_error());
    }
    let condition_result = condition.check(object.as_ref().map(|object| &object.record.etag));
    condition_result.map_err(|rejection| metadata::write_rejection_to_error(rejection, access.key(), &condition))?;
    let Some(object) = object else {
        return if offset == 0 {
            create_by_append(access, request).await
        } else {
            Err(Code::InvalidWriteOffset.into())
        };
    };
    if object.record.size != offset {
        return Err(Code::InvalidWriteOffset.into());
    }
    let GatewayRequest { headers, payload, body, .. } = request;
    check_append_headers(&headers, &object.record)?;
    let part_count = object.record.etag.parts.unwrap_or(1);
    if usize::from(part_count) >= access.gateway().settings().bounds.parts {
        return Err(Code::TooManyParts.into());
    }
    sse::check_append_encryption(&access, &object.record.attributes, &headers).await?;
    let object = sse::authorize_and_decrypt_object(&access, object, None).await?;
    let record = object.record;
    let data_key = object.key;
    let mut incoming = IncomingBody::from_headers(&headers, payload, body.into_body())?;
    check_put_length(&access, incoming.length)?;
    check_object_length(&access, record.size.saturating_add(incoming.length))?;
    let algorithm = record.checksum.as_ref().map_or(checksum::DEFAULT_ALGORITHM, |checksum| checksum.algorithm);
    incoming.checksum = incoming.checksum.or_algorithm(algorithm);
    incoming.may_inline = false;
    incoming.key.clone_from(&data_key);
    metadata::precheck_append_quota_if_large(&access, incoming.length).await?;

    let data_path = metadata::data_path_for_key(&access);
    let stored = data_path.store_body(bucket_entry.group, incoming).await?;
    let _protection = data_path.protect_from_gc(bucket_entry.group, &stored.body);
    // Parts must be in chunks, so move an inline body there.
    let moved_inline_body = match object.bytes {
        LocatedBytes::Inline { bytes, .. } if matches!(record.body, StoredBody::Inline(_)) => {
            let length = bytes.len() as u64;
            let bytes = stream::once(std::future::ready(Ok(bytes)));
            let no_checksum = checksum::RequestedChecksum::default();
            Some(data_path.store_stream(bucket_entry.group, bytes, length, no_checksum, false, data_key.clone()).await?)
        }
        _ => None,
    };
    let _moved_protection = moved_inline_body
        .as_ref()
        .and_then(|moved_inline_body| data_path.protect_from_gc(bucket_entry.group, &moved_inline_body.body));
    let etag = ETag { md5: appended_etag_digest(record.etag.md5, &stored.md5), parts: Some(part_count + 1) };
    let object_checksum = appended_checksum(&record, stored.checksum.as_ref(), stored.size);
    let seal_checksum = |checksum: Option<&Checksum>| sse::encrypt_checksum_if_keyed(data_key.as_ref(), checksum);
    let part_checksum = seal_checksum(stored.checksum.as_ref())?;
    let object_checksum = seal_checksum(object_checksum.as_ref())?;
    let manifest = ManifestId::random();
    let command = |bucket, body: NewBody| {
        let command = commands::AppendObject {
            bucket,
            key: access.key().to_owned(),
            condition: condition.clone(),
            version: record.version,
            moved: moved_inline_body
                .as_ref()
                .map(|moved_inline_body| with_current_age(&moved_inline_body.body, &moved_inline_body.since)),
            size: stored.size,
            part_checksum: part_checksum.clone(),
            body,
            manifest,
            etag,
            checksum: object_checksum.clone(),
        };
        // An encrypted object stays encrypted with its own data key.
        (bucket == bucket_entry.id && (data_key.is_some() || sse::is_encryption_current(&access, None)))
            .then_some(command)
    };
    match metadata::commit_body(&access, &bucket_entry, stored.body.clone(), stored.since, command).await? {
        Ok(Some(record)) => {
            let mut response = Response::new(Body::empty());
            insert_etag(&record.etag, response.headers_mut());
            insert_object_size(response.headers_mut(), &headers, &record);
            insert_expiration_header(response.headers_mut(), &access.loaded_bucket(), access.key(), &record);
            sse::insert_new_object_headers(response.headers_mut(), &record.attributes, &headers);
            if let Some(checksum) = &stored.checksum {
                insert_checksum_headers(checksum, None, response.headers_mut());
            }
            Ok(response)
        }
        Ok(None) => Err(record_lost_race_error(None)),
        Err(Rejection::SourceChanged) => {
            let size = load_current_version(&access).await?.1.map_or(0, |object| object.record.size);
            // The object was replaced by another of the same size.
            Err(if size == offset { Code::ConditionalRequestConflict } else { Code::InvalidWriteOffset }.into())
        }
        Err(Rejection::LimitExceeded) => Err(Code::TooManyParts.into()),
        Err(Rejection::Invalid) if access.loaded_bucket().versioning != Versioning::Unversioned => {
            Err(versioned_bucket_error())
        }
        Err(rejection) => Err(metadata::write_rejection_to_error(rejection, access.key(), &condition)),
    }
}

/// Adds the object's new size to the response to an append.
pub fn insert_object_size(response_headers: &mut HeaderMap, request_headers: &HeaderMap, record: &VersionRecord) {
    if is_append(request_headers) {
        response_headers.insert(OBJECT_SIZE_HEADER, HeaderValue::from(record.size));
    }
}

/// Handles an append at offset 0 to a missing object by creating the object. Fails if another request creates it first.
async fn create_by_append(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let requires_absent = conditions::parse_write_condition(&request.headers)? == WriteCondition::Absent;
    // The request's own condition holds for a missing key, so this condition implies it.
    Arc::make_mut(&mut request.headers).insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
    put_object::put_whole_object(access, request).await.map_err(|error| match error.code {
        Code::PreconditionFailed if !requires_absent => Code::InvalidWriteOffset.into(),
        _ => error,
    })
}

/// Fetches the object's current version, as [`load_current_version`] does, but requires read permission, because
/// accepting an offset reveals the object's size, and the new ETag is derived from the object's content. Creating an
/// object at offset 0 reveals neither, and needs no read permission.
async fn authorize_and_load_current(
    access: &BucketAccess,
    offset: u64,
) -> Result<(Arc<DirectoryEntry>, Option<LocatedObject>), S3Error> {
    if offset == 0
        && let (entry, None) = load_current_version(access).await?
    {
        return Ok((entry, None));
    }
    access.authorize_read(access.key()).await?;
    load_current_version(access).await
}

/// Fetches the object's current version, if there is one, with its bytes if they are stored inline in the metadata.
async fn load_current_version(access: &BucketAccess) -> Result<(Arc<DirectoryEntry>, Option<LocatedObject>), S3Error> {
    let selector = VersionSelector::Current;
    let selection = ByteSelection::All;
    let query =
        |bucket| queries::Object { bucket, key: access.key().to_owned(), which: selector, wanted: selection, limit: 0 };
    let (entry, lookup) = access.query_bucket_group(query).await?;
    Ok((entry, lookup.object.map(|object| *object)))
}

fn versioned_bucket_error() -> S3Error {
    S3Error::with_message(
        Code::InvalidBucketState,
        "Appending is not supported in a bucket that has ever had versioning.",
    )
}

/// Checks that the headers of an append do not try to change the object's metadata or storage class.
///
/// # Errors
/// `InvalidRequest` for a header that applies only to new objects and would be silently ignored.
fn check_append_headers(headers: &HeaderMap, record: &VersionRecord) -> Result<(), S3Error> {
    let changes_class = storage_class::is_specified(headers)
        && storage_class::label_from_headers(headers).as_ref() != record.attributes.label(VersionLabel::StorageClass);
    let is_create_only = |name: &&HeaderName| CREATE_ONLY_HEADERS.iter().any(|start| name.as_str().starts_with(start));
    let forbidden_header = headers.keys().find(is_create_only).map(HeaderName::as_str);
    match forbidden_header.or(changes_class.then_some("x-amz-storage-class")) {
        None => Ok(()),
        Some(name) => {
            let problem =
                format!("The header {name} is not allowed in an append, which cannot change an object's metadata.");
            Err(S3Error::with_message(Code::InvalidRequest, problem).with_detail("Header", name))
        }
    }
}

/// Derives the whole object's checksum after an append. Returns `None` unless the object's and the new part's checksums
/// are CRCs of the same algorithm.
fn appended_checksum(record: &VersionRecord, part: Option<&Checksum>, size: u64) -> Option<Checksum> {
    let old = record.checksum.as_ref()?;
    let part = part?;
    if old.algorithm != part.algorithm || old.kind != ChecksumKind::FullObject {
        return None;
    }
    checksum::combine_full_object(old.algorithm, [(&old.value[..], record.size), (&part.value[..], size)])
}
