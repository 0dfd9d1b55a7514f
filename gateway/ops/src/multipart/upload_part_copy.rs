//! UploadPartCopy: copies bytes of an object into a part. The part's ETag is the MD5 of the copied bytes.
//!
//! Within a metadata group, the part shares the whole chunks in its range. An encrypted upload has its own data key, so
//! it shares nothing.

use cairn_gateway_core::encryption::{self, Customer};
use cairn_gateway_core::gate::{self, Access};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::checksum::{DEFAULT, RequestedChecksum};
use cairn_gateway_protocol::copy_source::{CopySource, MAX_COPY_LEN};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::ETag;
use cairn_storage_base::types::now_ms;

use super::checksum::hides_default;
use super::part::{self, Slot};
use super::{open_upload, upload_id};
use crate::object::locate::Location;
use crate::object::response::{part_number_within, write_checksum};
use crate::object::{conditions, group, locate, range, sharing, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_UploadPartCopy.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let request = request.without_body();
    let gateway = access.gateway();
    gateway.data().check_second_node()?;
    let number = part_number_within(&request.query, access.gateway().settings().bounds.parts)?;
    let source = CopySource::from_headers(&request.headers)?;
    let span = match request.headers.get("x-amz-copy-source-range") {
        Some(value) => Some(range::parse_copy_range(value.to_str().unwrap_or_default())?),
        None => None,
    };
    let headers = &request.headers;
    let from = gate::admit_to_source(&access, &source, &request).await?;
    let id = upload_id(&request.query)?;
    let (opened, upload) = open_upload(&access, id).await?;
    let key = sse::of_upload(&access, &upload, headers).await?;
    let customer = Customer::of_source(headers, || access.is_confidential())?;

    let wanted = span.map_or(Wanted::All, |(first, last)| Wanted::Between(first, last));
    let source = from;
    let (from, object) = group::open(&source, wanted, customer.as_ref()).await?;
    conditions::check_copy_source(headers, &object.record, now_ms())?;
    if let Some(span) = span {
        range::within(span, object.record.size)?;
    }
    request.trail.source_opened(object.record.size);
    let may_share = key.is_none() && object.key.is_none();
    let found = locate::find(&object.record, object.bytes, object.key)?;
    // If the source is deleted before its chunks are shared, they must stay readable to be rewritten.
    let _protection = match &found.place {
        Location::Chunks(plan) => Some(gateway.data().protect_source(from.group, plan)),
        Location::Nowhere | Location::Here(_) => None,
    };
    let length = found.len();
    if length > MAX_COPY_LEN {
        return Err(S3Error::with(
            Code::InvalidRequest,
            format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: {MAX_COPY_LEN}"
            ),
        ));
    }
    group::check_quota(&access, length, Some((id, number))).await?;
    let algorithm = upload.checksum.map_or(DEFAULT, |(algorithm, _)| algorithm);
    let slot = Slot { access: &access, opened: &opened, upload: id, number, key };
    let record = if may_share
        && let Some(copy) =
            sharing::prepare((&source, &from), (&object.record, &found), (&access, opened.group), algorithm).await?
        && let Some(record) = Box::pin(part::put_shared(&slot, &found, copy)).await?
    {
        record
    } else {
        let (data, checksum) = (group::data_path(&access), RequestedChecksum::computed(algorithm));
        let stream = found.stream(&data, from.group);
        let (stored, digests) =
            data.store_part_stream(opened.group, stream, length, checksum, slot.key.clone()).await?;
        part::put(slot, stored, digests).await?
    };

    let mut document = Document::new("CopyPartResult");
    document.time("LastModified", record.modified_ms).etag("ETag", ETag { md5: record.md5, parts: None });
    if let Some(checksum) = record.checksum.as_ref().filter(|_| !hides_default(upload.checksum, headers)) {
        write_checksum(&mut document, checksum, None, false);
    }
    let mut response = document.reply();
    encryption::insert(response.headers_mut(), &upload.attributes, headers);
    let seen = (object.record.version, object.record.null);
    version::insert(response.headers_mut(), version::COPY_SOURCE_VERSION_ID, &source.found(), seen);
    Ok(response)
}
