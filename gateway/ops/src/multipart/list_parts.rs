//! ListParts: lists the parts of an open upload, sorted by part number.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::upload::upload_initiator;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_upload};
use cairn_gateway_protocol::params::{RequestParams, parse_capped_page_limit};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::UploadState;
use cairn_storage_api::meta::record::{ETag, PartRecord, UploadRecord};

use super::parse_upload_id;
use crate::bucket::list::non_empty_param;
use crate::object::response::{checksum_type_name, insert_abort_date, write_checksum};
use crate::write_user;

/// One page of an upload's parts.
struct PartListPage {
    after: u16,
    max_parts: u32,
    parts: Vec<PartRecord>,
    is_truncated: bool,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListParts.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let max_parts = parse_capped_page_limit(&request.query, "max-parts")?;
    let after = parse_part_marker(&request.query)?;
    let id = parse_upload_id(&request.query)?;
    // Request at least one entry, because a metadata query need not support a limit of zero.
    let query =
        |bucket| queries::Parts { bucket, key: request.key.clone(), upload: id, after, limit: max_parts.max(1) };
    let (_, (upload, queries::ListingPage { entries: mut parts, more })) = access.query_bucket_group(query).await?;
    let UploadState::Open(upload) = upload else { return Err(no_such_upload(&id.to_string())) };
    if max_parts == 0 {
        parts.clear();
    }
    let data_key = sse::unseal_key_for_stored_parts(&access, &upload, &request.headers, false).await?;
    parts.iter_mut().for_each(|part| sse::decrypt_or_clear_checksum(data_key.as_ref(), &mut part.checksum));
    if super::checksum::hides_default_checksum(upload.checksum, &request.headers) {
        for part in &mut parts {
            part.checksum.take_if(|stored| stored.algorithm == checksum::DEFAULT_ALGORITHM);
        }
    }
    let names = [
        gateway.look_up_display_name(upload_initiator(&upload)).await?,
        gateway.look_up_display_name(upload.owner).await?,
    ];
    let page = PartListPage { after, max_parts, parts, is_truncated: more && max_parts > 0 };
    let mut response = build_document(&request.bucket, &upload, &names, &page).into_response();
    insert_abort_date(response.headers_mut(), &access.loaded_bucket(), &request.key, upload.initiated_ms);
    Ok(response)
}

/// Parses `part-number-marker`. A value above the highest part number gives an empty page.
fn parse_part_marker(query: &RequestParams) -> Result<u16, S3Error> {
    let Some(text) = non_empty_param(query, "part-number-marker") else { return Ok(0) };
    match text.parse::<u32>() {
        Ok(number) => Ok(u16::try_from(number).unwrap_or(u16::MAX)),
        Err(_) => Err(S3Error::with_message(
            Code::InvalidArgument,
            format!("Argument part-number-marker must be an integer between 0 and {}", i32::MAX),
        )
        .with_detail("ArgumentName", "part-number-marker")
        .with_detail("ArgumentValue", text)),
    }
}

/// Builds the response. `names` holds the display names of the upload's initiator and owner.
fn build_document(bucket: &str, upload: &UploadRecord, names: &[String; 2], page: &PartListPage) -> XmlDocument {
    let mut document = XmlDocument::with_capacity("ListPartsResult", 1024 + 256 * page.parts.len());
    document.text_element("Bucket", bucket).text_element("Key", &upload.key).display_element("UploadId", upload.id);
    write_user(&mut document, "Initiator", upload_initiator(upload), &names[0]);
    write_user(&mut document, "Owner", upload.owner, &names[1]);
    document.text_element("StorageClass", storage_class::from_attributes(&upload.attributes));
    let next = page.parts.last().map_or(page.after, |part| part.number);
    document
        .display_element("PartNumberMarker", page.after)
        .display_element("NextPartNumberMarker", next)
        .display_element("MaxParts", page.max_parts)
        .display_element("IsTruncated", page.is_truncated);
    if let Some((algorithm, kind)) = upload.checksum {
        document
            .text_element("ChecksumAlgorithm", checksum::algorithm_name(algorithm))
            .text_element("ChecksumType", checksum_type_name(kind));
    }
    for part in &page.parts {
        document
            .open("Part")
            .display_element("PartNumber", part.number)
            .time_element("LastModified", part.modified_ms)
            .etag_element("ETag", ETag { md5: part.md5, parts: None })
            .display_element("Size", part.size);
        if let Some(checksum) = &part.checksum {
            write_checksum(&mut document, checksum, None, false);
        }
        document.close();
    }
    document
}

#[cfg(test)]
mod tests {

    use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, ChecksumKind, ObjectAttributes, StoredBody};
    use cairn_storage_base::types::{ManifestId, UploadId, UserId};

    use super::*;

    #[test]
    fn a_page_shows_upload_and_parts() {
        let upload = UploadRecord {
            id: UploadId([1; 16]),
            key: "a&b".into(),
            owner: UserId([2; 16]),
            initiated_ms: 0,
            attributes: ObjectAttributes::default(),
            checksum: Some((ChecksumAlgorithm::Crc32, ChecksumKind::FullObject)),
        };
        let part = PartRecord {
            number: 3,
            id: ManifestId::default(),
            modified_ms: 784_111_777_000,
            size: 5,
            md5: [0xab; 16],
            checksum: Some(Checksum {
                algorithm: ChecksumAlgorithm::Crc32,
                kind: ChecksumKind::FullObject,
                value: vec![0; 4].into(),
            }),
            body: StoredBody::Empty,
        };
        let page = PartListPage { after: 2, max_parts: 1, parts: vec![part], is_truncated: true };
        let xml = build_document("bucket", &upload, &["Ann", "Ben"].map(str::to_owned), &page).finish();
        for expected in [
            "<Key>a&amp;b</Key>",
            "<Initiator><ID>02020202020202020202020202020202</ID><DisplayName>Ann</DisplayName></Initiator>",
            "<Owner><ID>02020202020202020202020202020202</ID><DisplayName>Ben</DisplayName></Owner>",
            "<PartNumberMarker>2</PartNumberMarker><NextPartNumberMarker>3</NextPartNumberMarker><MaxParts>1</MaxParts>\
             <IsTruncated>true</IsTruncated><ChecksumAlgorithm>CRC32</ChecksumAlgorithm>",
            "<Part><PartNumber>3</PartNumber><LastModified>1994-11-06T08:49:37.000Z</LastModified>",
            "<Size>5</Size><ChecksumCRC32>AAAAAA==</ChecksumCRC32></Part>",
        ] {
            assert!(xml.contains(expected), "{expected} in {xml}");
        }
    }

    #[test]
    fn a_marker_past_the_last_part_number_is_accepted() {
        let marker = |text: &str| parse_part_marker(&RequestParams(vec![("part-number-marker".into(), text.into())]));
        assert_eq!(marker("").unwrap(), 0);
        assert_eq!(marker("17").unwrap(), 17);
        assert_eq!(marker("2000000000").unwrap(), u16::MAX);
        assert_eq!(marker("-1").unwrap_err().code, Code::InvalidArgument);
    }
}
