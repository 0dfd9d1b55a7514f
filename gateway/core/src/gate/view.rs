//! Authorizes requests on a view: the read-only bucket `BUCKET_at_SNAPSHOT` or `BUCKET_at_TIME`.
//!
//! A request on a view needs `s3:ReadSnapshot`, and whatever the same request would need on the bucket itself. Both are
//! evaluated under the bucket's current settings and ARNs.
//!
//! No public Allow or ACL gives the actions that read, restore or fork the past.

use std::sync::Arc;

use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::{Operation, Version};
use cairn_gateway_protocol::table::OperationSpec;
use http::HeaderValue;

use super::access::{Purpose, View};
use super::request_context::RequestContext;
use super::{Access, EXPECTED_OWNER, history};
use crate::gateway::Gateway;
use crate::identity::Caller;
use crate::request::Request;

/// The operations that work on a view.
const READS: [Operation; 13] = [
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
pub(super) async fn admit(
    gateway: &Gateway,
    row: &OperationSpec,
    request: &Request,
    version: &Version,
    view: Arc<View>,
) -> Result<Access, S3Error> {
    if !READS.contains(&row.operation) {
        return Err(if request.caller.is_anonymous() { Code::AccessDenied.into() } else { view.read_only() });
    }
    let caller = (&request.caller, RequestContext::of_operation(row, request, version.clone()));
    open(gateway, caller, row.actions(version), (view, &request.key), request.headers.get(EXPECTED_OWNER)).await
}

/// Authorizes `actions` on a key of a view, or on the view itself if `key` is empty.
pub(super) async fn open(
    gateway: &Gateway,
    caller: (&Caller, RequestContext),
    actions: &'static [&'static str],
    (view, key): (Arc<View>, &str),
    expected_owner: Option<&HeaderValue>,
) -> Result<Access, S3Error> {
    history::check_available(gateway, caller.0)?;
    history::check_point(&view.point).map_err(|error| view.missing(&error))?;
    let purpose = Purpose::View(view.clone());
    match Access::open_for(gateway, caller, actions, (&view.bucket, key), expected_owner, purpose).await {
        Err(error) if error.code == Code::NoSuchBucket => Err(no_such_bucket(&view.name)),
        opened => opened,
    }
}
