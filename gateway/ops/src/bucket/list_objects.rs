//! ListObjects, version 1: resumes from a marker, which is a key or a common prefix.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::xml::Document;

use super::list::{ListParams, Owners, Page, write_version};

pub async fn handle(access: Access, request: Request) -> Reply {
    let gateway = access.gateway();
    let mut params = ListParams::parse(&request.query)?;
    let marker = request.query.get("marker").unwrap_or_default();
    let page = Page::fetch(&access, &params, &params.after_marker(marker)).await?;
    params.encode_where_needed(&request.query, &page);
    let owners = page.owners(gateway).await?;
    Ok(document(&request.bucket, &params, marker, &page, &owners).reply())
}

fn document(bucket: &str, params: &ListParams, marker: &str, page: &Page, owners: &Owners) -> Document {
    let mut document = page.document("ListBucketResult");
    document.text("Name", bucket);
    params.write_prefix(&mut document);
    document.encoded("Marker", marker, params.encoding);
    // S3 returns `NextMarker` only with a delimiter. Without one, clients use the last key.
    if let Some(next) = page.next_marker().filter(|_| params.delimiter.is_some()) {
        document.encoded("NextMarker", next, params.encoding);
    }
    params.write_options(&mut document);
    document.display("IsTruncated", page.more);
    page.write(&mut document, params.encoding, |document, key, record| {
        document.open("Contents").encoded("Key", key, params.encoding);
        write_version(document, record);
        owners.write(document, record.owner);
        document.word("StorageClass", storage_class::name(&record.attributes)).close();
    });
    document
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::bucket::list::tests::{page, params};

    #[test]
    fn a_next_marker_comes_with_a_delimiter_only() {
        let owners = Owners::default();
        let page = page(&["a", "b/"], true);
        let with = document("bucket", &params("delimiter=/"), "", &page, &owners).finish();
        assert!(with.contains("<Marker></Marker><NextMarker>b/</NextMarker><MaxKeys>"), "{with}");
        let without = document("bucket", &params(""), "", &page, &owners).finish();
        assert!(!without.contains("NextMarker") && without.contains("<Marker></Marker>"), "{without}");
    }

    #[test]
    fn keys_markers_and_prefixes_are_encoded_on_request() {
        let params = params("prefix=a%20&delimiter=%2B&encoding-type=url");
        let document = document("bucket", &params, "a b", &page(&["a b", "a c+/"], true), &Owners::default()).finish();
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
