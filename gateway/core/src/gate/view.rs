//! Authorizes requests on a view: the read-only bucket `BUCKET_at_SNAPSHOT` or `BUCKET_at_TIME`.
//!
//! A request on a view needs `s3:ReadSnapshot`, and whatever the same request would need on the bucket itself. Both are
//! evaluated under the bucket's current settings and ARNs.
//!
//! No public Allow or ACL gives the actions that read, restore or fork the past.

use std::sync::Arc;

use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::{Operation, RequestedVersion};
use cairn_gateway_protocol::table::OperationSpec;

use super::access::{AccessPurpose, AccessScope, HistoryView};
use super::request_context::AuthorizationContext;
use super::{BucketAccess, EXPECTED_OWNER_HEADER, history};
use crate::gateway::Gateway;
use crate::identity::Caller;
use crate::request::GatewayRequest;

/// The operations that work on a view.
const VIEW_OPERATIONS: [Operation; 13] = [
    Operation::GetBucketLocation,
    Operation::GetBucketVersioning,
    Operation::GetObject,
    Operation::GetObjectAcl,
    Operation::GetObjectAnnotation,
    Operation::GetObjectAttributes,
    Operation::GetObjectTagging,
    Operation::HeadBucket,
    Operation::HeadObject,
    Operation::ListObjectAnnotations,
    Operation::ListObjectVersions,
    Operation::ListObjects,
    Operation::ListObjectsV2,
];

/// Authorizes an S3 request whose bucket is a view.
pub(super) async fn authorize_view_request(
    gateway: &Gateway,
    spec: &OperationSpec,
    request: &GatewayRequest,
    version: &RequestedVersion,
    view: Arc<HistoryView>,
) -> Result<BucketAccess, S3Error> {
    if !VIEW_OPERATIONS.contains(&spec.operation) {
        return Err(if request.caller.is_anonymous() { Code::AccessDenied.into() } else { view.read_only_error() });
    }
    let request_context = AuthorizationContext::for_operation(spec, request, version.clone());
    let scope = AccessScope::new(spec.required_actions(version), &view.bucket_name, &request.key)
        .with_expected_owner(request.headers.get(EXPECTED_OWNER_HEADER));
    authorize_in_view(gateway, &request.caller, request_context, scope, &view).await
}

/// Authorizes the caller for `scope`, which names the view's bucket, as that bucket was at the view's moment.
pub(super) async fn authorize_in_view(
    gateway: &Gateway,
    caller: &Caller,
    request_context: AuthorizationContext,
    scope: AccessScope,
    view: &Arc<HistoryView>,
) -> Result<BucketAccess, S3Error> {
    history::check_history_available(gateway, caller)?;
    history::check_not_in_future(&view.point).map_err(|error| view.missing_bucket_error(&error))?;
    match BucketAccess::load_and_authorize(
        gateway,
        caller,
        request_context,
        scope.with_purpose(AccessPurpose::View(view.clone())),
    )
    .await
    {
        Err(error) if error.code == Code::NoSuchBucket => Err(no_such_bucket(&view.name)),
        result => result,
    }
}
