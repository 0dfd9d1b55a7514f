//! UploadPart: stores the body, then commits it as a part.

use axum::body::Body;
use cairn_gateway_core::encryption;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_data::Intake;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::record::ETag;
use http::Response;

use super::part::{self, Slot};
use super::{checksum, open_upload, upload_id};
use crate::object::response::{insert_checksum_value, insert_etag, part_number_within};
use crate::object::{check_put_length, group, max_put_length};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPart.html>
///
/// Checks that the upload exists and that the quota allows the part before reading the body.
pub async fn handle(access: Access, request: Request) -> Reply {
    let number = part_number_within(&request.query, access.gateway().settings().bounds.parts)?;
    let Request { query, headers, payload, body, .. } = request;
    let mut intake = Intake::up_to(max_put_length(&access), &headers, payload, body.into_body())?;
    check_put_length(&access, intake.length)?;
    let id = upload_id(&query)?;
    let (opened, upload) = open_upload(&access, id).await?;
    let is_hidden = intake.checksum.algorithm.is_none() && checksum::hides_default(upload.checksum, &headers);
    intake.checksum = checksum::of_part(upload.checksum, intake.checksum)?;
    intake.may_inline = false;
    let key = sse::of_upload(&access, &upload, &headers).await?;
    intake.key.clone_from(&key);

    let (stored, digests, pending) = group::store(&access, opened.group, intake, Some((id, number))).await?;
    let slot = Slot { access: &access, opened: &opened, upload: id, number, key };
    let record = part::put(slot, stored, digests).await?;
    pending.finish().await;
    let mut response = Response::new(Body::empty());
    insert_etag(&ETag { md5: record.md5, parts: None }, response.headers_mut());
    encryption::insert(response.headers_mut(), &upload.attributes, &headers);
    if let Some(checksum) = record.checksum.as_ref().filter(|_| !is_hidden) {
        insert_checksum_value(checksum, None, response.headers_mut());
    }
    Ok(response)
}
