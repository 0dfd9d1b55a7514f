//! RenameObject: atomically moves an object and all its metadata to another key in the same bucket. No data is copied.
//!
//! S3 supports this in directory buckets, which have neither versioning nor Object Lock. Cairn supports it in any
//! bucket that has never been versioned, because versions cannot move between keys.

use axum::body::Body;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{self, BucketAccess};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::{Acl, CannedAcl, RequestedAcl};
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_storage_api::meta::command::RenameOverwrite;
use cairn_storage_api::meta::query::{ByteSelection, UploadState};
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord, VersionSelector, Versioning};
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{BucketId, UploadId, now_ms};
use http::{HeaderMap, Response};
use percent_encoding::percent_decode_str;

use super::{conditions, metadata};
use crate::object::annotation;

const RENAME_SOURCE_HEADER: &str = "x-amz-rename-source";
const SOURCE_IF_MATCH: &str = "x-amz-rename-source-if-match";
const CLIENT_TOKEN_HEADER: &str = "x-amz-client-token";

/// Maximum attempts when the source or destination changes concurrently.
const MAX_ATTEMPTS: usize = 5;

/// Conditional headers on the destination. The first three always require permission to read the destination;
/// `if-none-match` requires it unless its value is `*`.
const CONDITION_HEADERS: [&str; 4] = ["if-match", "if-modified-since", "if-unmodified-since", "if-none-match"];

/// Digests of a client's idempotency token and of the request that it was sent with.
#[derive(Clone, Copy)]
struct TokenDigests {
    token: [u8; 32],
    request: [u8; 32],
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_RenameObject.html>
pub async fn handle(mut access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let request = request.without_body();
    let headers = &request.headers;
    let source = parse_rename_source(headers, &request.bucket)?;
    if source.key == request.key {
        return Err(S3Error::with_message(
            Code::InvalidRequest,
            "The source and destination of a rename must be different keys.",
        ));
    }
    let token_digests = idempotency_digests(&request, &source)?;
    let source_etag = headers.get(SOURCE_IF_MATCH).and_then(|etag| etag.to_str().ok()).filter(|etag| !etag.is_empty());
    access.authorize_also_if_match("s3:DeleteObject", &source.key, source_etag).await?;
    let source_access = gate::authorize_copy_source(&access, &source, &request).await?;
    // Write permission is enough to learn whether the destination exists, but nothing more.
    let probes_etag = headers.get_all("if-none-match").iter().any(|value| value.as_bytes() != b"*");
    if probes_etag || CONDITION_HEADERS[..3].iter().any(|name| headers.contains_key(*name)) {
        access.authorize_read(access.key()).await?;
    }
    let mut may_see_tags = false;
    let mut may_see_annotations = false;
    for _ in 0..MAX_ATTEMPTS {
        let source_lookup = metadata::load_version(&source_access, ByteSelection::Nothing).await;
        // Check the token after fetching the source, which a duplicate of this request may have just renamed.
        if let Some(token_digests) = token_digests
            && look_up_token_completed(&access, token_digests).await?
        {
            return Ok(Response::new(Body::empty()));
        }
        let record = source_lookup?.1.record;
        access.reauthorize_with_object(&record).await?;
        conditions::check_rename_source_conditions(headers, &record, now_ms())?;
        if record.attributes.label(VersionLabel::Tags).is_some() && !may_see_tags {
            source_access.authorize_extra_action_on(source.tags_action(), source_access.key()).await?;
            access.authorize_new_object_tags().await?;
            // Query again: policy conditions on the object itself are evaluated with the next response.
            may_see_tags = true;
            continue;
        }
        if record.attributes.label(VersionLabel::Annotations).is_some() && !may_see_annotations {
            annotation::copy::authorize_annotation_copy(&source_access, &access).await?;
            may_see_annotations = true;
            continue;
        }
        if grants_to_others(&record, &access.loaded_bucket()) {
            // A canned ACL stands in for the real one, which may name deleted users and makes nothing newly public.
            access.authorize_new_object_acl(&RequestedAcl::Canned(CannedAcl::BucketOwnerRead)).await?;
        }
        let replaces = resolve_allowed_overwrite(&access, headers).await?;
        let command = |bucket| Command::RenameObject {
            bucket,
            source_key: source.key.clone(),
            source_version: record.version,
            key: request.key.clone(),
            replaces,
            remembered: token_digests.map(|digests| (token_id_in_bucket(bucket, &digests.token), digests.request)),
        };
        match access.submit_with_source(&source_access, command).await?.1 {
            Ok(_) => return Ok(Response::new(Body::empty())),
            Err(Rejection::SourceChanged | Rejection::Exists) => {}
            Err(Rejection::Invalid) if access.loaded_bucket().versioning != Versioning::Unversioned => {
                let problem = "Objects cannot be renamed in a bucket that has ever had versioning enabled.";
                return Err(S3Error::with_message(Code::InvalidBucketState, problem));
            }
            Err(rejection) => return Err(metadata::rejection_to_error(rejection, &request.key)),
        }
    }
    Err(Code::OperationAborted.into())
}

/// Returns whether the object has an ACL that a PutObject could set only with `s3:PutObjectAcl`.
fn grants_to_others(record: &VersionRecord, bucket: &Bucket) -> bool {
    let Some(label) = record.attributes.label(VersionLabel::Acl).filter(|_| bucket.ownership.enables_acls()) else {
        return false;
    };
    Acl::decode_or_owner_only_if_absent(Some(label), record.owner)
        != CannedAcl::BucketOwnerFullControl.to_acl(record.owner, bucket.entry.owner)
}

/// Parses `x-amz-rename-source`: a percent-encoded object key, optionally prefixed with `/BUCKET/` as in a copy.
fn parse_rename_source(headers: &HeaderMap, bucket: &str) -> Result<CopySource, S3Error> {
    let text = headers.get(RENAME_SOURCE_HEADER).map_or(&b""[..], |value| value.as_bytes());
    let decoded = std::str::from_utf8(text).ok().and_then(|text| percent_decode_str(text).decode_utf8().ok());
    let key = decoded.as_deref().and_then(|decoded| match decoded.strip_prefix('/') {
        None => Some(decoded),
        Some(path) => path.strip_prefix(bucket)?.strip_prefix('/'),
    });
    match key.filter(|key| !key.is_empty()) {
        Some(key) => {
            Ok(CopySource { bucket: bucket.to_owned(), key: key.to_owned(), version: RequestedVersion::Current })
        }
        None => {
            Err(S3Error::with_message(Code::InvalidArgument, "The rename source must be a key in the same bucket.")
                .with_detail("ArgumentName", RENAME_SOURCE_HEADER)
                .with_detail("ArgumentValue", String::from_utf8_lossy(text)))
        }
    }
}

/// Returns the id under which a bucket records an idempotency token. All buckets of a Raft group share one index of
/// these tokens by expiry, so ids must differ between buckets.
fn token_id_in_bucket(bucket: BucketId, token: &[u8; 32]) -> UploadId {
    let mut id = [0; 16];
    blake3::Hasher::new().update(&bucket.0.to_be_bytes()).update(token).finalize_xof().fill(&mut id);
    UploadId(id)
}

/// Returns the digests of the idempotency token (scoped to the caller) and of the request's parameters, or `None` if
/// the request has no token.
fn idempotency_digests(request: &GatewayRequest, source: &CopySource) -> Result<Option<TokenDigests>, S3Error> {
    let Some(token) = request.headers.get(CLIENT_TOKEN_HEADER).map(|value| value.as_bytes()) else { return Ok(None) };
    if token.is_empty() || token.len() > 64 || !token.iter().all(u8::is_ascii_graphic) {
        let problem = "The client token must be 1 to 64 printable ASCII characters, without spaces.";
        return Err(
            S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", CLIENT_TOKEN_HEADER)
        );
    }
    let token = *blake3::Hasher::new().update(&request.caller.id.0).update(token).finalize().as_bytes();
    let mut hasher = blake3::Hasher::new();
    let mut add = |part: &[u8]| {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    };
    add(source.key.as_bytes());
    add(request.key.as_bytes());
    let source_conditions = ["match", "none-match", "modified-since", "unmodified-since"]
        .map(|name| format!("{RENAME_SOURCE_HEADER}-if-{name}"));
    for name in CONDITION_HEADERS.into_iter().chain(source_conditions.iter().map(String::as_str)) {
        add(request.headers.get(name).map_or(&b""[..], |value| value.as_bytes()));
    }
    Ok(Some(TokenDigests { token, request: *hasher.finalize().as_bytes() }))
}

/// Returns whether an identical request with this token has already completed.
///
/// # Errors
/// `IdempotencyParameterMismatch` if the token was used for a different request.
async fn look_up_token_completed(access: &BucketAccess, digests: TokenDigests) -> Result<bool, S3Error> {
    let query =
        |bucket| queries::Upload { bucket, key: String::new(), upload: token_id_in_bucket(bucket, &digests.token) };
    match access.query_bucket_group(query).await?.1 {
        UploadState::Completed(completed) if completed.request_digest == digests.request => Ok(true),
        UploadState::Completed(_) => Err(Code::IdempotencyParameterMismatch.into()),
        UploadState::Unknown | UploadState::Open(_) => Ok(false),
    }
}

/// Returns what the rename may overwrite: anything if the destination has no conditions, otherwise only the version (or
/// the absence of one) that the conditions were checked against.
async fn resolve_allowed_overwrite(access: &BucketAccess, headers: &HeaderMap) -> Result<RenameOverwrite, S3Error> {
    if CONDITION_HEADERS.iter().all(|name| !headers.contains_key(*name)) {
        return Ok(RenameOverwrite::Anything);
    }
    let selector = VersionSelector::Current;
    let selection = ByteSelection::Nothing;
    let query =
        |bucket| queries::Object { bucket, key: access.key().to_owned(), which: selector, wanted: selection, limit: 0 };
    let object = access.query_bucket_group(query).await?.1.object;
    let record: Option<VersionRecord> = object.map(|object| object.record);
    conditions::check_rename_target_conditions(headers, record.as_ref(), now_ms())?;
    Ok(record.map_or(RenameOverwrite::Nothing, |record| RenameOverwrite::Version(record.version)))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn two_buckets_remember_a_token_by_different_ids() {
        let token = [7; 32];
        assert!(token_id_in_bucket(BucketId(1), &token) != token_id_in_bucket(BucketId(2), &token));
        assert!(token_id_in_bucket(BucketId(1), &token) == token_id_in_bucket(BucketId(1), &token));
    }

    #[test]
    fn every_form_of_a_rename_source_names_a_key_in_the_bucket() {
        let read = |text: &'static str| {
            let headers =
                HeaderMap::from_iter([(RENAME_SOURCE_HEADER.parse().unwrap(), HeaderValue::from_static(text))]);
            parse_rename_source(&headers, "b").map(|source| source.key).map_err(|error| error.code)
        };
        for (text, key) in
            [("k", "k"), ("a/k%20%2B+", "a/k ++"), ("/b/k", "k"), ("%2Fb%2Fk", "k"), ("/b//k", "/k"), ("b/k", "b/k")]
        {
            assert_eq!(read(text).as_deref(), Ok(key), "{text}");
        }
        for text in ["", "/", "/k", "/b", "/b/", "/other/k", "/bb/k", "%FF"] {
            assert_eq!(read(text), Err(Code::InvalidArgument), "{text}");
        }
    }
}
