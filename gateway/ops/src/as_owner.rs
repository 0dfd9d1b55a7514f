//! Writes the objects that Cairn delivers on behalf of a bucket's owner: access logs and inventory reports.

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::gate::owner::expected_owner_header;
use cairn_gateway_core::gate::{self, EXPECTED_OWNER_HEADER, OperationHandler};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::table::OPERATION_TABLE;
use cairn_storage_base::types::UserId;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, header};

use crate::object::put_object;

/// Puts an object as `owner`. Fails unless `owner` still owns the bucket, because another user may have recreated the
/// bucket under the same name.
///
/// # Errors
/// Those of PutObject.
#[inline(never)]
pub fn put_object_as_owner<'a>(
    gateway: &'a Gateway,
    owner: UserId,
    object: (&'a str, &'a str),
    headers: HeaderMap,
    body: Bytes,
) -> BoxFuture<'a, Result<(), S3Error>> {
    Box::pin(put_object_unboxed(gateway, owner, object, headers, body))
}

async fn put_object_unboxed(
    gateway: &Gateway,
    owner: UserId,
    (bucket, key): (&str, &str),
    mut headers: HeaderMap,
    body: Bytes,
) -> Result<(), S3Error> {
    let spec = OPERATION_TABLE.iter().find(|spec| spec.operation == Operation::PutObject).ok_or(Code::InternalError)?;
    let caller = gateway.user_by_id(owner).await?.ok_or(Code::AccessDenied)?;
    headers.insert(header::CONTENT_LENGTH, body.len().into());
    headers.insert(EXPECTED_OWNER_HEADER, expected_owner_header(owner)?);
    let request = GatewayRequest {
        bucket: bucket.to_owned(),
        key: key.to_owned(),
        ..GatewayRequest::new_internal(caller, Method::PUT, headers, Body::from(body))
    };
    let handler = OperationHandler::Bucket(|access, request| Box::pin(put_object::handle(access, request)));
    gate::authorize_and_run(gateway, spec, handler, request).await.map(drop)
}
