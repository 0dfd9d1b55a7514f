//! Translates S3 Control requests for bucket tags (`/v20180820/tags/ARN`) into requests on that bucket, before
//! authorization. They are signed like ordinary S3 requests.

use cairn_gateway_core::identity::ACCOUNT_ID;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestTarget;
use cairn_gateway_protocol::table::RESOURCE_TAGS;
use http::HeaderMap;

const ACCOUNT_ID_HEADER: &str = "x-amz-account-id";

pub(in crate::api) fn is_s3_control_request(target: &RequestTarget, headers: &HeaderMap) -> bool {
    tagging_arn(target, headers).is_some()
}

/// Returns the ARN if this is an S3 Control tagging request. Clients prefix the host with the account id, which can
/// look like a virtual-hosted bucket name.
pub(super) fn tagging_arn<'a>(target: &'a RequestTarget, headers: &HeaderMap) -> Option<&'a str> {
    let prefix = match (target.virtual_host, target.bucket.as_str()) {
        (true, account) if account.len() == ACCOUNT_ID.len() => "v20180820/tags/",
        (false, "v20180820") => "tags/",
        _ => return None,
    };
    target.key.strip_prefix(prefix).filter(|_| headers.contains_key(ACCOUNT_ID_HEADER))
}

/// Rewrites an S3 Control request's target as a subresource of the bucket that `arn` names, so that it is routed like
/// an S3 operation.
///
/// # Errors
/// `AccessDenied` for another account, `InvalidURI` if the ARN does not name a bucket.
pub(super) fn bucket_tags_target_from_arn(
    arn: &str,
    target: &RequestTarget,
    headers: &HeaderMap,
) -> Result<RequestTarget, S3Error> {
    if headers.get(ACCOUNT_ID_HEADER).is_none_or(|account| account != ACCOUNT_ID) {
        return Err(Code::AccessDenied.into());
    }
    let is_name = |name: &&str| name.starts_with(char::is_alphanumeric) && !name.contains('/');
    let bucket = arn.strip_prefix("arn:aws:s3:::").filter(is_name);
    let bucket = bucket.ok_or_else(|| {
        S3Error::with_message(Code::InvalidURI, "The ARN does not identify a bucket. Use arn:aws:s3:::BUCKET.")
    })?;
    let mut query = target.query.clone();
    query.0.push((RESOURCE_TAGS.to_owned(), String::new()));
    Ok(RequestTarget { bucket: bucket.to_owned(), query, ..RequestTarget::default() })
}
