//! UploadPart: stores the body, then commits it as a part.

use axum::body::Body;
use cairn_gateway_core::encryption;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_data::IncomingBody;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::record::{ETag, VersionLabel};
use http::Response;

use super::part::{self, PartTarget};
use super::{checksum, load_and_authorize_open_upload, parse_upload_id};
use crate::object::response::{insert_checksum_value, insert_etag, parse_part_number_up_to};
use crate::object::{check_put_length, max_put_length, metadata};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPart.html>
///
/// Checks that the upload exists and that the quota allows the part before reading the body.
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let number = parse_part_number_up_to(&request.query, access.gateway().settings().bounds.parts)?;
    let GatewayRequest { query, headers, payload, body, .. } = request;
    let mut incoming =
        IncomingBody::from_headers_with_limit(max_put_length(&access), &headers, payload, body.into_body())?;
    check_put_length(&access, incoming.length)?;
    let id = parse_upload_id(&query)?;
    let (bucket_entry, upload) = load_and_authorize_open_upload(&access, id).await?;
    let hides_checksum =
        incoming.checksum.algorithm.is_none() && checksum::hides_default_checksum(upload.checksum, &headers);
    incoming.checksum = checksum::resolve_part_checksum(upload.checksum, incoming.checksum)?;
    incoming.may_inline = false;
    let data_key = sse::authorize_part_and_unseal_key(&access, &upload, &headers).await?;
    incoming.key.clone_from(&data_key);

    let (stored, digests, pending_pieces) = match upload.attributes.label(VersionLabel::Replaces) {
        Some(_) => metadata::data_path_for_key(&access).store_to_quorum(bucket_entry.group, incoming).await?,
        None => metadata::store_body_within_quota(&access, bucket_entry.group, incoming, Some((id, number))).await?,
    };
    let target = PartTarget { access: &access, bucket_entry: &bucket_entry, upload: id, number, data_key };
    let record = part::commit_part(target, stored, digests).await?;
    pending_pieces.wait_or_queue_repair().await;
    let mut response = Response::new(Body::empty());
    insert_etag(&ETag { md5: record.md5, parts: None }, response.headers_mut());
    encryption::insert_encryption_headers(response.headers_mut(), &upload.attributes, &headers);
    if let Some(checksum) = record.checksum.as_ref().filter(|_| !hides_checksum) {
        insert_checksum_value(checksum, None, response.headers_mut());
    }
    Ok(response)
}
