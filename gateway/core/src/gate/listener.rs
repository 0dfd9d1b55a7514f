//! Reauthorizes event listeners: clients that receive bucket events over a long-lived request, which can outlast a
//! policy change.

use std::sync::Arc;

use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::{Operation, Version};
use cairn_gateway_protocol::table::ROWS;
use cairn_storage_api::meta::record::DirectoryEntry;

use super::access::AccessScope;
use super::request_context::RequestContext;
use super::{Access, EXPECTED_OWNER, Pass, admit_to_service, read_actions};
use crate::gateway::Gateway;
use crate::request::Request;

/// Returns the bucket's directory entry if the bucket's current settings allow the caller to listen to its events.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn admit_listener(
    gateway: &Gateway,
    request: &Request,
    bucket: &str,
) -> Result<Arc<DirectoryEntry>, S3Error> {
    let request_context = RequestContext::of(request, Version::Current);
    let scope = AccessScope::new(&["s3:ListenBucketNotification"], bucket, "")
        .with_expected_owner(request.headers.get(EXPECTED_OWNER));
    let access = match Access::authorize(gateway, &request.caller, request_context, scope).await {
        // An unfinished fork must not end the stream of a listener to all buckets.
        Err(error) if error.code == Code::InvalidBucketState => return Err(no_such_bucket(bucket)),
        result => result?,
    };
    Ok(access.settings().await?.entry.clone())
}

/// Authorizes reading the object that an event is about, as if the listener had requested it.
///
/// # Errors
/// As [`admit_listener`].
pub async fn authorize_event_object(
    gateway: &Gateway,
    request: &Request,
    bucket: &str,
    key: &str,
    version: Version,
) -> Result<Access, S3Error> {
    let scope = AccessScope::new(read_actions(&version), bucket, key);
    let request_context = RequestContext::of(request, Version::Current).of_entry(version);
    Access::authorize(gateway, &request.caller, request_context, scope).await
}

/// Authorizes listening to events without naming a bucket. Each bucket is also authorized separately.
///
/// # Errors
/// `AccessDenied`.
pub fn admit_listener_to_all(gateway: &Gateway, request: &Request) -> Result<Pass, S3Error> {
    let row = ROWS.iter().find(|row| row.operation == Operation::ListenNotification).ok_or(Code::InternalError)?;
    admit_to_service(gateway, row, request, None)
}
