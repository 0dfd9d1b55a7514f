//! ListObjects, version 1: resumes from a marker, which is a key or a common prefix.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::xml::XmlDocument;

use super::list::{ListParams, ObjectListPage, OwnerNames, write_version_fields};

pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let mut params = ListParams::parse(&request.query)?;
    let marker = request.query.get("marker").unwrap_or_default();
    let page = ObjectListPage::fetch(&access, &params, &params.position_after_marker(marker)).await?;
    params.enable_encoding_if_needed(&request.query, &page);
    let owners = page.load_owner_names(gateway).await?;
    Ok(build_document(&request.bucket, &params, marker, &page, &owners).into_response())
}

fn build_document(
    bucket: &str,
    params: &ListParams,
    marker: &str,
    page: &ObjectListPage,
    owners: &OwnerNames,
) -> XmlDocument {
    let mut document = page.new_document("ListBucketResult");
    document.text_element("Name", bucket);
    params.write_prefix(&mut document);
    document.encoded_element("Marker", marker, params.encoding);
    // S3 returns `NextMarker` only with a delimiter. Without one, clients use the last key.
    if let Some(next) = page.next_marker().filter(|_| params.delimiter.is_some()) {
        document.encoded_element("NextMarker", next, params.encoding);
    }
    params.write_options(&mut document);
    document.display_element("IsTruncated", page.more);
    page.write_entries(&mut document, params.encoding, |document, key, record| {
        document.open("Contents").encoded_element("Key", key, params.encoding);
        write_version_fields(document, record);
        owners.write_owner(document, record.owner);
        document.unescaped_element("StorageClass", storage_class::from_attributes(&record.attributes)).close();
    });
    document
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::bucket::list::tests::{list_params, page_of};

    #[test]
    fn a_next_marker_comes_with_a_delimiter_only() {
        let owners = OwnerNames::default();
        let page = page_of(&["a", "b/"], true);
        let with_delimiter = build_document("bucket", &list_params("delimiter=/"), "", &page, &owners).finish();
        assert!(with_delimiter.contains("<Marker></Marker><NextMarker>b/</NextMarker><MaxKeys>"), "{with_delimiter}");
        let without_delimiter = build_document("bucket", &list_params(""), "", &page, &owners).finish();
        assert!(
            !without_delimiter.contains("NextMarker") && without_delimiter.contains("<Marker></Marker>"),
            "{without_delimiter}"
        );
    }

    #[test]
    fn keys_markers_and_prefixes_are_encoded_on_request() {
        let params = list_params("prefix=a%20&delimiter=%2B&encoding-type=url");
        let document =
            build_document("bucket", &params, "a b", &page_of(&["a b", "a c+/"], true), &OwnerNames::default())
                .finish();
        for part in [
            "<Prefix>a%20</Prefix>",
            "<Delimiter>%2B</Delimiter>",
            "<EncodingType>url</EncodingType>",
            "<Marker>a%20b</Marker>",
            "<Key>a%20b</Key>",
            "<CommonPrefixes><Prefix>a%20c%2B/</Prefix></CommonPrefixes>",
        ] {
            assert!(document.contains(part), "{part} in {document}");
        }
    }
}
