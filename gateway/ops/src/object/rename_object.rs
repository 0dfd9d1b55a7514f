//! RenameObject: atomically moves an object and all its metadata to another key in the same bucket. No data is copied.
//!
//! S3 supports this in directory buckets, which have neither versioning nor Object Lock. Cairn supports it in any
//! bucket that has never been versioned, because versions cannot move between keys.

use axum::body::Body;
use cairn_gateway_core::bucket::Bucket;
use cairn_gateway_core::gate::{self, Access};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::acl::{Acl, Asked, Canned};
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_storage_api::meta::command::Replaces;
use cairn_storage_api::meta::query::{UploadState, Wanted};
use cairn_storage_api::meta::record::{Label, VersionRecord, VersionSelector, Versioning};
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{BucketId, UploadId, now_ms};
use http::{HeaderMap, Response};
use percent_encoding::percent_decode_str;

use super::{conditions, group};
use crate::object::annotation;

const SOURCE: &str = "x-amz-rename-source";
const SOURCE_IF_MATCH: &str = "x-amz-rename-source-if-match";
const TOKEN: &str = "x-amz-client-token";

/// Maximum attempts when the source or destination changes concurrently.
const MAX_TRIES: usize = 5;

/// Conditional headers on the destination. The first three always require permission to read the destination;
/// `if-none-match` requires it unless its value is `*`.
const CONDITIONS: [&str; 4] = ["if-match", "if-modified-since", "if-unmodified-since", "if-none-match"];

/// Digests of a client's idempotency token and of the request that it was sent with.
type TokenDigests = ([u8; 32], [u8; 32]);

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_RenameObject.html>
pub async fn handle(mut access: Access, request: Request) -> Reply {
    let request = request.without_body();
    let headers = &request.headers;
    let source = source(headers, &request.bucket)?;
    if source.key == request.key {
        return Err(S3Error::with(
            Code::InvalidRequest,
            "The source and destination of a rename must be different keys.",
        ));
    }
    let remembered = remembered(&request, &source)?;
    let source_etag = headers.get(SOURCE_IF_MATCH).and_then(|etag| etag.to_str().ok()).filter(|etag| !etag.is_empty());
    access.also_if("s3:DeleteObject", &source.key, source_etag).await?;
    let from = gate::admit_to_source(&access, &source, &request).await?;
    // Write permission is enough to learn whether the destination exists, but nothing more.
    let guesses = headers.get_all("if-none-match").iter().any(|value| value.as_bytes() != b"*");
    if guesses || CONDITIONS[..3].iter().any(|name| headers.contains_key(*name)) {
        access.admit_to_read(access.key()).await?;
    }
    let (mut may_see_tags, mut may_see_annotations) = (false, false);
    for _ in 0..MAX_TRIES {
        let found = group::get(&from, Wanted::Nothing).await;
        // Check the token after fetching the source, which a duplicate of this request may have just renamed.
        if let Some(remembered) = remembered
            && is_done(&access, remembered).await?
        {
            return Ok(Response::new(Body::empty()));
        }
        let record = found?.1.record;
        access.resolve_object(&record).await?;
        conditions::check_rename_source(headers, &record, now_ms())?;
        if record.attributes.label(Label::Tags).is_some() && !may_see_tags {
            from.also(source.tags_action(), from.key()).await?;
            access.admit_tags().await?;
            // Query again: policy conditions on the object itself are evaluated with the next response.
            may_see_tags = true;
            continue;
        }
        if record.attributes.label(Label::Annotations).is_some() && !may_see_annotations {
            annotation::copy::admit(&from, &access).await?;
            may_see_annotations = true;
            continue;
        }
        if grants_to_others(&record, &access.found()) {
            // A canned ACL stands in for the real one, which may name deleted users and makes nothing newly public.
            access.admit_acl(&Asked::Canned(Canned::BucketOwnerRead)).await?;
        }
        let replaces = replaces(&access, headers).await?;
        let command = |bucket| Command::RenameObject {
            bucket,
            source_key: source.key.clone(),
            source_version: record.version,
            key: request.key.clone(),
            replaces,
            remembered: remembered.map(|(token, asked)| (id_in(bucket, &token), asked)),
        };
        match access.submit_from(&from, command).await?.1 {
            Ok(_) => return Ok(Response::new(Body::empty())),
            Err(Rejection::SourceChanged | Rejection::Exists) => {}
            Err(Rejection::Invalid) if access.found().versioning != Versioning::Unversioned => {
                let problem = "Objects cannot be renamed in a bucket that has ever had versioning enabled.";
                return Err(S3Error::with(Code::InvalidBucketState, problem));
            }
            Err(rejection) => return Err(group::rejected(rejection, &request.key)),
        }
    }
    Err(Code::OperationAborted.into())
}

/// Returns whether the object has an ACL that a PutObject could set only with `s3:PutObjectAcl`.
fn grants_to_others(record: &VersionRecord, found: &Bucket) -> bool {
    let Some(label) = record.attributes.label(Label::Acl).filter(|_| found.ownership.has_acls()) else { return false };
    Acl::decode(Some(label), record.owner) != Canned::BucketOwnerFullControl.list(record.owner, found.entry.owner)
}

/// Parses `x-amz-rename-source`: a percent-encoded object key, optionally prefixed with `/BUCKET/` as in a copy.
fn source(headers: &HeaderMap, bucket: &str) -> Result<CopySource, S3Error> {
    let text = headers.get(SOURCE).map_or(&b""[..], |value| value.as_bytes());
    let named = std::str::from_utf8(text).ok().and_then(|text| percent_decode_str(text).decode_utf8().ok());
    let key = named.as_deref().and_then(|named| match named.strip_prefix('/') {
        None => Some(named),
        Some(path) => path.strip_prefix(bucket)?.strip_prefix('/'),
    });
    match key.filter(|key| !key.is_empty()) {
        Some(key) => Ok(CopySource { bucket: bucket.to_owned(), key: key.to_owned(), version: Version::Current }),
        None => Err(S3Error::with(Code::InvalidArgument, "The rename source must be a key in the same bucket.")
            .detail("ArgumentName", SOURCE)
            .detail("ArgumentValue", String::from_utf8_lossy(text))),
    }
}

/// Returns the id under which a bucket records an idempotency token. All buckets of a Raft group share one index of
/// these tokens by expiry, so ids must differ between buckets.
fn id_in(bucket: BucketId, token: &[u8; 32]) -> UploadId {
    let mut id = [0; 16];
    blake3::Hasher::new().update(&bucket.0.to_be_bytes()).update(token).finalize_xof().fill(&mut id);
    UploadId(id)
}

/// Returns the digests of the idempotency token (scoped to the caller) and of the request's parameters, or `None` if
/// the request has no token.
fn remembered(request: &Request, source: &CopySource) -> Result<Option<TokenDigests>, S3Error> {
    let Some(token) = request.headers.get(TOKEN).map(|value| value.as_bytes()) else { return Ok(None) };
    if token.is_empty() || token.len() > 64 || !token.iter().all(u8::is_ascii_graphic) {
        let problem = "The client token must be 1 to 64 printable ASCII characters, without spaces.";
        return Err(S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", TOKEN));
    }
    let token = *blake3::Hasher::new().update(&request.caller.id.0).update(token).finalize().as_bytes();
    let mut asked = blake3::Hasher::new();
    let mut add = |part: &[u8]| {
        asked.update(&(part.len() as u64).to_be_bytes()).update(part);
    };
    add(source.key.as_bytes());
    add(request.key.as_bytes());
    let of_source =
        ["match", "none-match", "modified-since", "unmodified-since"].map(|name| format!("{SOURCE}-if-{name}"));
    for name in CONDITIONS.into_iter().chain(of_source.iter().map(String::as_str)) {
        add(request.headers.get(name).map_or(&b""[..], |value| value.as_bytes()));
    }
    Ok(Some((token, *asked.finalize().as_bytes())))
}

/// Returns whether an identical request with this token has already completed.
///
/// # Errors
/// `IdempotencyParameterMismatch` if the token was used for a different request.
async fn is_done(access: &Access, (token, digest): TokenDigests) -> Result<bool, S3Error> {
    let query = |bucket| queries::Upload { bucket, key: String::new(), upload: id_in(bucket, &token) };
    match access.read(query).await?.1 {
        UploadState::Completed(done) if done.request_digest == digest => Ok(true),
        UploadState::Completed(_) => Err(Code::IdempotencyParameterMismatch.into()),
        UploadState::Unknown | UploadState::Open(_) => Ok(false),
    }
}

/// Returns what the rename may overwrite: anything if the destination has no conditions, otherwise only the version (or
/// the absence of one) that the conditions were checked against.
async fn replaces(access: &Access, headers: &HeaderMap) -> Result<Replaces, S3Error> {
    if CONDITIONS.iter().all(|name| !headers.contains_key(*name)) {
        return Ok(Replaces::Anything);
    }
    let (which, wanted) = (VersionSelector::Current, Wanted::Nothing);
    let query = |bucket| queries::Object { bucket, key: access.key().to_owned(), which, wanted, limit: 0 };
    let object = access.read(query).await?.1.object;
    let record: Option<VersionRecord> = object.map(|object| object.record);
    conditions::check_rename_target(headers, record.as_ref(), now_ms())?;
    Ok(record.map_or(Replaces::Nothing, |record| Replaces::Version(record.version)))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn two_buckets_remember_a_token_by_different_ids() {
        let token = [7; 32];
        assert!(id_in(BucketId(1), &token) != id_in(BucketId(2), &token));
        assert!(id_in(BucketId(1), &token) == id_in(BucketId(1), &token));
    }

    #[test]
    fn a_source_is_a_key_of_the_bucket_however_it_is_written() {
        let read = |text: &'static str| {
            let headers = HeaderMap::from_iter([(SOURCE.parse().unwrap(), HeaderValue::from_static(text))]);
            source(&headers, "b").map(|source| source.key).map_err(|error| error.code)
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
