//! UploadPartCopy: copies bytes of an object into a part. The part's ETag is the MD5 of the copied bytes.
//!
//! Within a metadata group, the part shares the whole chunks in its range. An encrypted upload has its own data key, so
//! it shares nothing.

use cairn_gateway_core::encryption::{self, CustomerKey};
use cairn_gateway_core::gate::{self, BucketAccess};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::checksum::{DEFAULT_ALGORITHM, RequestedChecksum};
use cairn_gateway_protocol::copy_source::{CopySource, MAX_COPY_LEN};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::ETag;
use cairn_storage_base::types::now_ms;

use super::checksum::hides_default_checksum;
use super::part::{self, PartTarget};
use super::{load_and_authorize_open_upload, parse_upload_id};
use crate::object::locate::BytesLocation;
use crate::object::response::{parse_part_number_up_to, write_checksum};
use crate::object::{conditions, locate, metadata, range, sharing, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPartCopy.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let request = request.without_body();
    let gateway = access.gateway();
    gateway.data_path().require_second_node()?;
    let number = parse_part_number_up_to(&request.query, access.gateway().settings().bounds.parts)?;
    let source = CopySource::from_headers(&request.headers)?;
    let span = match request.headers.get("x-amz-copy-source-range") {
        Some(value) => Some(range::parse_copy_range(value.to_str().unwrap_or_default())?),
        None => None,
    };
    let headers = &request.headers;
    let from = gate::authorize_copy_source(&access, &source, &request).await?;
    let id = parse_upload_id(&request.query)?;
    let (bucket_entry, upload) = load_and_authorize_open_upload(&access, id).await?;
    let data_key = sse::authorize_part_and_unseal_key(&access, &upload, headers).await?;
    let customer_key = CustomerKey::from_copy_source_headers(headers, || access.is_transport_confidential())?;

    let selection = span.map_or(ByteSelection::All, |(first, last)| ByteSelection::Between(first, last));
    let source = from;
    let (from, object) = metadata::load_and_unseal(&source, selection, customer_key.as_ref()).await?;
    conditions::check_copy_conditions(headers, &object.record, now_ms())?;
    if let Some(span) = span {
        range::check_copy_range(span, object.record.size)?;
    }
    request.trail.record_copy_source_len(object.record.size);
    let may_share = data_key.is_none() && object.key.is_none();
    let source_bytes = locate::to_located_range(&object.record, object.bytes, object.key)?;
    // If the source is deleted before its chunks are shared, they must stay readable to be rewritten.
    let _protection = match &source_bytes.location {
        BytesLocation::Chunks(plan) => Some(gateway.data_path().protect_source_from_gc(from.group, plan)),
        BytesLocation::Empty | BytesLocation::Inline(_) => None,
    };
    let length = source_bytes.len();
    if length > MAX_COPY_LEN {
        return Err(S3Error::with_message(
            Code::InvalidRequest,
            format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: {MAX_COPY_LEN}"
            ),
        ));
    }
    metadata::precheck_quota_if_large(&access, length, Some((id, number))).await?;
    let algorithm = upload.checksum.map_or(DEFAULT_ALGORITHM, |(algorithm, _)| algorithm);
    let target = PartTarget { access: &access, bucket_entry: &bucket_entry, upload: id, number, data_key };
    let record = if may_share
        && let Some(copy) = sharing::prepare_shared_copy(
            &source,
            &from,
            &object.record,
            &source_bytes,
            &access,
            bucket_entry.group,
            algorithm,
        )
        .await?
        && let Some(record) = Box::pin(part::write_edges_and_commit_shared_part(&target, &source_bytes, copy)).await?
    {
        record
    } else {
        let data_path = metadata::data_path_for_key(&access);
        let checksum = RequestedChecksum::compute_only(algorithm);
        let stream = source_bytes.into_stream(&data_path, from.group);
        let (stored, digests) =
            data_path.store_part_stream(bucket_entry.group, stream, length, checksum, target.data_key.clone()).await?;
        part::commit_part(target, stored, digests).await?
    };

    let mut document = XmlDocument::new("CopyPartResult");
    document
        .time_element("LastModified", record.modified_ms)
        .etag_element("ETag", ETag { md5: record.md5, parts: None });
    if let Some(checksum) = record.checksum.as_ref().filter(|_| !hides_default_checksum(upload.checksum, headers)) {
        write_checksum(&mut document, checksum, None, false);
    }
    let mut response = document.into_response();
    encryption::insert_encryption_headers(response.headers_mut(), &upload.attributes, headers);
    version::insert_version_header_if_versioned(
        response.headers_mut(),
        version::COPY_SOURCE_VERSION_ID,
        &source.loaded_bucket(),
        object.record.version,
        object.record.null,
    );
    Ok(response)
}
