//! MinIO's forced delete, which removes all versions of a key and everything below it.
//!
//! Cairn does not implement it. Applications also set the header for single objects, so it is refused only where an
//! ordinary delete would leave other objects behind. A versioned key gets a delete marker, as in S3.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::ListFrom;
use http::{HeaderMap, HeaderName};

const FORCE_DELETE_HEADER: &str = "x-minio-force-delete";

const NOT_IMPLEMENTED_MESSAGE: &str = "Cairn does not implement the forced delete of a prefix. Delete each object, \
                       for example with `mc rm --recursive --force`.";

pub(super) fn is_force_delete_requested(headers: &HeaderMap) -> bool {
    let value = headers.get(const { HeaderName::from_static(FORCE_DELETE_HEADER) });
    value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
}

/// Checks that an ordinary delete leaves no object that a forced one would remove.
///
/// # Errors
/// `NotImplemented` if the key is a prefix of other objects.
pub(super) async fn reject_if_prefix_of_other_keys(access: &BucketAccess) -> Result<(), S3Error> {
    if probe_for_keys_under_prefix(access).await? {
        return Err(S3Error::with_message(Code::NotImplemented, NOT_IMPLEMENTED_MESSAGE)
            .with_detail("Header", FORCE_DELETE_HEADER));
    }
    Ok(())
}

async fn probe_for_keys_under_prefix(access: &BucketAccess) -> Result<bool, S3Error> {
    let key = access.key();
    match access.no_such_key_or_access_denied(Code::NoSuchKey.into()).await {
        error if error.code == Code::NoSuchKey => {}
        // The response must not reveal other keys to a caller who may not list them.
        error if error.code == Code::AccessDenied => return Ok(key.ends_with('/')),
        error => return Err(error),
    }
    let query = |bucket| queries::List {
        bucket,
        prefix: format!("{}/", key.strip_suffix('/').unwrap_or(key)),
        delimiter: None,
        from: ListFrom::AfterKey(key.to_owned()),
        limit: 1,
    };
    Ok(!access.query_bucket_group(query).await?.1.entries.is_empty())
}
