//! PutObject with `x-amz-write-offset-bytes`: appends the body to an existing object as one more part.
//!
//! S3 supports this in directory buckets, which have neither versioning nor Object Lock. Cairn supports it in any
//! bucket that has never been versioned, because versions are immutable.
//!
//! Source: S3 User Guide, "Appending data to objects in directory buckets".

use std::sync::Arc;

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_data::{Intake, aged};
use cairn_gateway_protocol::append::{OFFSET, is_append};
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error, lost_race};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::command::{NewBody, WriteCondition};
use cairn_storage_api::meta::query::{ObjectAnswer, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{
    Body as Kept, Checksum, ChecksumKind, DirectoryEntry, ETag, Label, VersionRecord, VersionSelector, Versioning,
};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::ManifestId;
use futures::stream;
use http::header::IF_NONE_MATCH;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use md5::{Digest, Md5};

use super::response::{insert_checksum, insert_etag, insert_expiration};
use super::{check_object_length, check_put_length, conditions, group, put_object};

const SIZE: HeaderName = HeaderName::from_static("x-amz-object-size");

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
fn offset(headers: &HeaderMap) -> Result<u64, S3Error> {
    let text = headers.get(OFFSET).map_or(&b""[..], |value| value.as_bytes());
    let digits = std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| {
        S3Error::with(Code::InvalidArgument, "The write offset must be a non-negative integer.")
            .detail("ArgumentName", OFFSET)
            .detail("ArgumentValue", String::from_utf8_lossy(text))
    })
}

/// Appends to an object. Validates the request before reading the body; the state machine checks it again at commit.
pub async fn handle(mut access: Access, request: Request) -> Reply {
    if request.version != Version::Current {
        return Err(S3Error::with(Code::InvalidArgument, "This operation does not accept a version-id."));
    }
    let offset = offset(&request.headers)?;
    let condition = conditions::write_condition(&request.headers)?;
    group::admit_condition(&access, &condition).await?;
    let (opened, object) = readable(&access, offset).await?;
    let tags = match &object {
        Some(object) => Tags::decode(object.record.attributes.label(Label::Tags))?,
        None => Tags::from_headers(&request.headers)?,
    };
    access.resolve_tags(tags).await?;
    if access.found().versioning != Versioning::Unversioned {
        return Err(versioned());
    }
    let evaluated = condition.judge(object.as_ref().map(|object| &object.record.etag));
    evaluated.map_err(|rejection| group::rejected_write(rejection, access.key(), &condition))?;
    let Some(object) = object else {
        return if offset == 0 { create(access, request).await } else { Err(Code::InvalidWriteOffset.into()) };
    };
    if object.record.size != offset {
        return Err(Code::InvalidWriteOffset.into());
    }
    let Request { headers, payload, body, .. } = request;
    check_headers(&headers, &object.record)?;
    let count = object.record.etag.parts.unwrap_or(1);
    if usize::from(count) >= access.gateway().settings().bounds.parts {
        return Err(Code::TooManyParts.into());
    }
    sse::check_growth(&access, &object.record.attributes, &headers).await?;
    let object = sse::open(&access, object, None).await?;
    let (record, key) = (object.record, object.key);
    let mut intake = Intake::from_headers(&headers, payload, body.into_body())?;
    check_put_length(&access, intake.length)?;
    check_object_length(&access, record.size.saturating_add(intake.length))?;
    let algorithm = record.checksum.as_ref().map_or(checksum::DEFAULT, |checksum| checksum.algorithm);
    intake.checksum = intake.checksum.or(algorithm);
    intake.may_inline = false;
    intake.key.clone_from(&key);
    group::check_growth(&access, intake.length).await?;

    let data = group::data_path(&access);
    let stored = data.store(opened.group, intake).await?;
    let _protection = data.protect(opened.group, &stored.body);
    // Parts must be in chunks, so move an inline body there.
    let moved = match object.bytes {
        WantedBytes::Inline { bytes, .. } if matches!(record.body, Kept::Inline(_)) => {
            let length = bytes.len() as u64;
            let bytes = stream::once(std::future::ready(Ok(bytes)));
            let asked = checksum::RequestedChecksum::default();
            Some(data.store_stream(opened.group, bytes, length, asked, false, key.clone()).await?)
        }
        _ => None,
    };
    let _moved_protection = moved.as_ref().and_then(|moved| data.protect(opened.group, &moved.body));
    let etag = ETag { md5: joined(&record.etag, &stored.md5), parts: Some(count + 1) };
    let whole = whole_checksum(&record, stored.checksum.as_ref(), stored.size);
    let kept = |checksum: Option<&Checksum>| sse::kept_checksum(key.as_ref(), checksum);
    let (part_checksum, whole) = (kept(stored.checksum.as_ref())?, kept(whole.as_ref())?);
    let manifest = ManifestId::random();
    let command = |bucket, body: NewBody| {
        let command = commands::AppendObject {
            bucket,
            key: access.key().to_owned(),
            condition: condition.clone(),
            version: record.version,
            moved: moved.as_ref().map(|moved| aged(&moved.body, &moved.since)),
            size: stored.size,
            part_checksum: part_checksum.clone(),
            body,
            manifest,
            etag,
            checksum: whole.clone(),
        };
        // An encrypted object stays encrypted with its own data key.
        (bucket == opened.id && (key.is_some() || sse::holds(&access, None))).then_some(command)
    };
    match group::publish(&access, &opened, stored.body.clone(), stored.since, command).await? {
        Ok(Some(record)) => {
            let mut response = Response::new(Body::empty());
            insert_etag(&record.etag, response.headers_mut());
            insert_size(response.headers_mut(), &headers, &record);
            insert_expiration(response.headers_mut(), &access.found(), access.key(), &record);
            sse::insert_new(response.headers_mut(), &record.attributes, &headers);
            if let Some(checksum) = &stored.checksum {
                insert_checksum(checksum, None, response.headers_mut());
            }
            Ok(response)
        }
        Ok(None) => Err(lost_race(None)),
        Err(Rejection::SourceChanged) => {
            let size = current(&access).await?.1.map_or(0, |object| object.record.size);
            // The object was replaced by another of the same size.
            Err(if size == offset { Code::ConditionalRequestConflict } else { Code::InvalidWriteOffset }.into())
        }
        Err(Rejection::LimitExceeded) => Err(Code::TooManyParts.into()),
        Err(Rejection::Invalid) if access.found().versioning != Versioning::Unversioned => Err(versioned()),
        Err(rejection) => Err(group::rejected_write(rejection, access.key(), &condition)),
    }
}

/// Adds the object's new size to the response to an append.
pub fn insert_size(answer: &mut HeaderMap, request: &HeaderMap, record: &VersionRecord) {
    if is_append(request) {
        answer.insert(SIZE, HeaderValue::from(record.size));
    }
}

/// Handles an append at offset 0 to a missing object by creating the object. Fails if another request creates it first.
async fn create(access: Access, mut request: Request) -> Reply {
    let asked_for_absent = conditions::write_condition(&request.headers)? == WriteCondition::Absent;
    // The request's own condition holds for a missing key, so this condition implies it.
    Arc::make_mut(&mut request.headers).insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
    put_object::put(access, request).await.map_err(|error| match error.code {
        Code::PreconditionFailed if !asked_for_absent => Code::InvalidWriteOffset.into(),
        _ => error,
    })
}

/// Fetches the object's current version, as [`current`] does, but requires read permission, because accepting an offset
/// reveals the object's size, and the new ETag is derived from the object's content. Creating an object at offset 0
/// reveals neither, and needs no read permission.
async fn readable(access: &Access, offset: u64) -> Result<(Arc<DirectoryEntry>, Option<ObjectAnswer>), S3Error> {
    if offset == 0
        && let (entry, None) = current(access).await?
    {
        return Ok((entry, None));
    }
    access.admit_to_read(access.key()).await?;
    current(access).await
}

/// Fetches the object's current version, if there is one, with its bytes if they are stored inline in the metadata.
async fn current(access: &Access) -> Result<(Arc<DirectoryEntry>, Option<ObjectAnswer>), S3Error> {
    let (which, wanted) = (VersionSelector::Current, Wanted::All);
    let query = |bucket| queries::Object { bucket, key: access.key().to_owned(), which, wanted, limit: 0 };
    let (entry, found) = access.read(query).await?;
    Ok((entry, found.object.map(|object| *object)))
}

fn versioned() -> S3Error {
    S3Error::with(Code::InvalidBucketState, "Appending is not supported in a bucket that has ever had versioning.")
}

/// Checks that the headers of an append do not try to change the object's metadata or storage class.
///
/// # Errors
/// `InvalidRequest` for a header that applies only to new objects and would be silently ignored.
fn check_headers(headers: &HeaderMap, record: &VersionRecord) -> Result<(), S3Error> {
    let other_class = storage_class::is_named(headers)
        && storage_class::label(headers).as_ref() != record.attributes.label(Label::StorageClass);
    let is_of_new = |name: &&HeaderName| CREATE_ONLY_HEADERS.iter().any(|start| name.as_str().starts_with(start));
    let found = headers.keys().find(is_of_new).map(HeaderName::as_str);
    match found.or(other_class.then_some("x-amz-storage-class")) {
        None => Ok(()),
        Some(name) => {
            let problem =
                format!("The header {name} is not allowed in an append, which cannot change an object's metadata.");
            Err(S3Error::with(Code::InvalidRequest, problem).detail("Header", name))
        }
    }
}

/// Computes the ETag digest after an append: the MD5 of the old digest and the new part's MD5. After the first append,
/// this equals the digest of a two-part multipart upload.
fn joined(old: &ETag, part: &[u8; 16]) -> [u8; 16] {
    Md5::new().chain_update(old.md5).chain_update(part).finalize().into()
}

/// Derives the whole object's checksum after an append. Returns `None` unless the object's and the new part's checksums
/// are CRCs of the same algorithm.
fn whole_checksum(record: &VersionRecord, part: Option<&Checksum>, size: u64) -> Option<Checksum> {
    let (old, part) = (record.checksum.as_ref()?, part?);
    if old.algorithm != part.algorithm || old.kind != ChecksumKind::FullObject {
        return None;
    }
    checksum::full_object(old.algorithm, [(&old.value[..], record.size), (&part.value[..], size)])
}
