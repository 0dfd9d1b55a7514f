//! ListObjects, version 2: resumes from a continuation token, or starts after a key.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lineage::{CLUSTER_HEADER, insert_header};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::query::{ListEntry, ListFrom};

use super::list::{ListParams, ObjectListPage, OwnerNames, write_version_fields};
use super::list_metadata::{ListingMetadata, MetadataLookupKey};
use crate::token;

pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let mut params = ListParams::parse(&request.query)?;
    let from = start_position(&request.query, &params)?;
    let fetch_owner = parse_fetch_owner(&request.query)?;
    let with_metadata = ListingMetadata::cap_page_if_metadata_requested(&request, &mut params);
    let page = ObjectListPage::fetch(&access, &params, &from).await?;
    params.enable_encoding_if_needed(&request.query, &page);
    let owners = if fetch_owner { Some(page.load_owner_names(gateway).await?) } else { None };
    let entries = if with_metadata { listed_objects(&page) } else { Vec::new() };
    let metadata = ListingMetadata::fetch(&access, entries).await?;
    let mut response =
        build_document(&request.bucket, &request.query, &params, &page, owners.as_ref(), &metadata).into_response();
    if request.headers.contains_key(CLUSTER_HEADER) {
        // `cairn backup` identifies its destination with keys that may only be able to list one prefix.
        insert_header(response.headers_mut(), CLUSTER_HEADER, gateway.cluster_id());
    }
    Ok(response)
}

fn listed_objects(page: &ObjectListPage) -> Vec<MetadataLookupKey<'_>> {
    let objects = page.entries.iter().filter_map(|entry| match entry {
        ListEntry::Key(key, record) => Some((key.as_str(), RequestedVersion::Current, record.version)),
        ListEntry::CommonPrefix(_) => None,
    });
    objects.collect()
}

/// Returns the start position. A continuation token takes precedence over `start-after`.
fn start_position(query: &RequestParams, params: &ListParams) -> Result<ListFrom, S3Error> {
    match query.get("continuation-token") {
        Some(token) if !token.is_empty() => token::decode_continuation_token(token),
        _ => Ok(params.position_after_marker(query.get("start-after").unwrap_or_default())),
    }
}

fn parse_fetch_owner(query: &RequestParams) -> Result<bool, S3Error> {
    match query.get("fetch-owner") {
        None | Some("" | "0") => Ok(false),
        Some("1") => Ok(true),
        Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
        Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
        Some(other) => Err(S3Error::with_message(Code::InvalidArgument, "Argument fetch-owner must be true or false")
            .with_detail("ArgumentName", "fetch-owner")
            .with_detail("ArgumentValue", other)),
    }
}

fn build_document(
    bucket: &str,
    query: &RequestParams,
    params: &ListParams,
    page: &ObjectListPage,
    owners: Option<&OwnerNames>,
    metadata: &ListingMetadata<'_>,
) -> XmlDocument {
    let mut document = page.new_document("ListBucketResult");
    document.text_element("Name", bucket);
    params.write_prefix(&mut document);
    document.optional_element("ContinuationToken", query.get("continuation-token"));
    if let Some(next) = page.next_position() {
        document.text_element("NextContinuationToken", &token::encode_continuation_token(&next));
    }
    if let Some(start_after) = query.get("start-after") {
        document.encoded_element("StartAfter", start_after, params.encoding);
    }
    document.display_element("KeyCount", page.entries.len());
    params.write_options(&mut document);
    document.display_element("IsTruncated", page.more);
    page.write_entries(&mut document, params.encoding, |document, key, record| {
        document.open("Contents").encoded_element("Key", key, params.encoding);
        write_version_fields(document, record);
        if let Some(owners) = owners {
            owners.write_owner(document, record.owner);
        }
        metadata.write_entry(document, key, record);
        document.unescaped_element("StorageClass", storage_class::from_attributes(&record.attributes)).close();
    });
    document
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::operation::parse_query;

    use super::*;
    use crate::bucket::list::tests::{list_params, page_of};

    #[test]
    fn a_page_counts_keys_and_prefixes_and_has_a_continuation_token() {
        let query = parse_query("start-after=0&continuation-token=").unwrap();
        let document = build_document(
            "bucket",
            &query,
            &list_params("delimiter=/"),
            &page_of(&["a", "b/"], true),
            None,
            &ListingMetadata::default(),
        )
        .finish();
        let token = token::encode_continuation_token(&ListFrom::AfterPrefix("b/".to_owned()));
        for part in [
            "<Name>bucket</Name><Prefix></Prefix><ContinuationToken></ContinuationToken>",
            &format!("<NextContinuationToken>{token}</NextContinuationToken>"),
            "<StartAfter>0</StartAfter><KeyCount>2</KeyCount>",
            "<MaxKeys>1000</MaxKeys><Delimiter>/</Delimiter><IsTruncated>true</IsTruncated>",
            "<Contents><Key>a</Key><LastModified>1970-01-01T00:00:01.000Z</LastModified>\
             <ETag>&quot;00000000000000000000000000000000&quot;</ETag><Size>7</Size>\
             <StorageClass>STANDARD</StorageClass></Contents>",
            "<CommonPrefixes><Prefix>b/</Prefix></CommonPrefixes></ListBucketResult>",
        ] {
            assert!(document.contains(part), "{part} in {document}");
        }
    }

    #[test]
    fn a_token_takes_precedence_over_start_after() {
        let token = token::encode_continuation_token(&ListFrom::AfterKey("t".to_owned()));
        let query = parse_query(&format!("start-after=s&continuation-token={token}")).unwrap();
        assert_eq!(start_position(&query, &list_params("")).unwrap(), ListFrom::AfterKey("t".to_owned()));
        let query = parse_query("start-after=s&continuation-token=").unwrap();
        assert_eq!(start_position(&query, &list_params("")).unwrap(), ListFrom::AfterKey("s".to_owned()));
        let query = parse_query("continuation-token=made-up").unwrap();
        assert_eq!(start_position(&query, &list_params("")).unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn the_last_page_has_no_token() {
        let document = build_document(
            "bucket",
            &RequestParams::default(),
            &list_params(""),
            &page_of(&["a"], false),
            None,
            &ListingMetadata::default(),
        )
        .finish();
        assert!(!document.contains("Token") && document.contains("<IsTruncated>false</IsTruncated>"), "{document}");
    }
}
