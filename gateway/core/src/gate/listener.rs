//! Reauthorizes event listeners: clients that receive bucket events over a long-lived request, which can outlast a
//! policy change.

use std::sync::Arc;

use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::{Operation, RequestedVersion};
use cairn_gateway_protocol::table::OPERATION_TABLE;
use cairn_storage_api::meta::record::DirectoryEntry;

use super::access::AccessScope;
use super::request_context::AuthorizationContext;
use super::{AuthorizedPass, BucketAccess, EXPECTED_OWNER_HEADER, authorize_service_operation, get_object_actions};
use crate::gateway::Gateway;
use crate::request::GatewayRequest;

/// Returns the bucket's directory entry if the bucket's current settings allow the caller to listen to its events.
///
/// # Errors
/// `NoSuchBucket`, `AccessDenied`, or an error if a metadata group is unavailable.
pub async fn authorize_bucket_listener(
    gateway: &Gateway,
    request: &GatewayRequest,
    bucket: &str,
) -> Result<Arc<DirectoryEntry>, S3Error> {
    let request_context = AuthorizationContext::from_request(request, RequestedVersion::Current);
    let scope = AccessScope::new(&["s3:ListenBucketNotification"], bucket, "")
        .with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER));
    let access = match BucketAccess::load_and_authorize(gateway, &request.caller, request_context, scope).await {
        // An unfinished fork must not end the stream of a listener to all buckets.
        Err(error) if error.code == Code::InvalidBucketState => return Err(no_such_bucket(bucket)),
        result => result?,
    };
    Ok(access.refresh_bucket().await?.entry.clone())
}

/// Authorizes reading the object that an event is about, as if the listener had requested it.
///
/// # Errors
/// As [`authorize_bucket_listener`].
pub async fn authorize_event_object(
    gateway: &Gateway,
    request: &GatewayRequest,
    bucket: &str,
    key: &str,
    version: RequestedVersion,
) -> Result<BucketAccess, S3Error> {
    let scope = AccessScope::new(get_object_actions(&version), bucket, key);
    let request_context =
        AuthorizationContext::from_request(request, RequestedVersion::Current).for_listed_object(version);
    BucketAccess::load_and_authorize(gateway, &request.caller, request_context, scope).await
}

/// Authorizes listening to events without naming a bucket. Each bucket is also authorized separately.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_global_listener(gateway: &Gateway, request: &GatewayRequest) -> Result<AuthorizedPass, S3Error> {
    let spec = OPERATION_TABLE
        .iter()
        .find(|spec| spec.operation == Operation::ListenNotification)
        .ok_or(Code::InternalError)?;
    authorize_service_operation(gateway, spec, request, None)
}
