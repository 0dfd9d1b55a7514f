//! ListObjectVersions: lists all versions and delete markers, by object key and then from newest to oldest.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lineage::{SITE_HEADER, insert_header};
use cairn_gateway_protocol::operation::{RequestedVersion, format_version_id};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::VersionSelector;

use super::list::{ListParams, OwnerNames, effective_encoding, non_empty_param, write_version_fields};
use super::list_metadata::{ListingMetadata, MetadataLookupKey};
use crate::object::lineage;

/// Approximate size of one entry in the XML response, in bytes.
const XML_ENTRY_LEN: usize = 448;

struct VersionListPage {
    entries: Vec<VersionEntry>,
    /// Whether more entries follow this page.
    is_truncated: bool,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let mut params = ListParams::parse(&request.query)?;
    let (from, after) = start_position(&request.query, &params)?;
    let with_metadata = ListingMetadata::cap_page_if_metadata_requested(&request, &mut params);
    let with_lineage = lineage::should_include_lineage(&access, &request.headers);
    let page = VersionListPage::fetch(&access, &params, &from, after, with_lineage).await?;
    params.encoding = effective_encoding(params.encoding, &request.query, page.entries.iter().map(entry_name));
    let versions = page.entries.iter().filter_map(|entry| match entry {
        VersionEntry::Version { record, .. } => Some(record.owner),
        VersionEntry::CommonPrefix(_) => None,
    });
    let owners = OwnerNames::load(access.gateway(), versions).await?;
    let entries = if with_metadata { listed_objects(&page) } else { Vec::new() };
    let metadata = ListingMetadata::fetch(&access, entries).await?;
    let site = with_lineage.then(|| (&access, access.site_id()));
    let mut response =
        build_document(&request.bucket, &request.query, &params, &page, &owners, &metadata, site).into_response();
    if let Some((_, site)) = site {
        insert_header(response.headers_mut(), SITE_HEADER, site);
    }
    Ok(response)
}

fn listed_objects(page: &VersionListPage) -> Vec<MetadataLookupKey<'_>> {
    let objects = page.entries.iter().filter_map(|entry| match entry {
        VersionEntry::Version { key, record, .. } if !record.is_delete_marker() => {
            let requested_version =
                RequestedVersion::parse(Some(&format_version_id(record.version, record.null))).ok()?;
            Some((key.as_str(), requested_version, record.version))
        }
        _ => None,
    });
    objects.collect()
}

/// Returns the position at which the listing starts. With `version-id-marker`, the listing resumes among the versions
/// of `key-marker`.
fn start_position(query: &RequestParams, params: &ListParams) -> Result<(ListFrom, Option<VersionSelector>), S3Error> {
    let invalid = |problem| {
        Err(S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", "version-id-marker"))
    };
    match (non_empty_param(query, "key-marker"), non_empty_param(query, "version-id-marker")) {
        (None, Some(_)) => invalid("A version-id marker cannot be specified without a key marker."),
        (key, None) => Ok((params.position_after_marker(&key.unwrap_or_default()), None)),
        (Some(key), Some(marker)) => {
            match RequestedVersion::parse(Some(&marker)).and_then(|version| version.to_selector()) {
                Ok(selector) => Ok((ListFrom::AfterKey(key), Some(selector))),
                Err(_) => invalid("Invalid version id specified"),
            }
        }
    }
}

impl VersionListPage {
    async fn fetch(
        access: &BucketAccess,
        params: &ListParams,
        from: &ListFrom,
        after: Option<VersionSelector>,
        with_labels: bool,
    ) -> Result<Self, S3Error> {
        let query = |bucket| queries::Versions {
            bucket,
            prefix: params.prefix.clone(),
            delimiter: params.delimiter.clone(),
            from: from.clone(),
            after,
            limit: params.max_keys,
        };
        let labeled_query = |bucket| {
            let queries::Versions { bucket, prefix, delimiter, from, after, limit } = query(bucket);
            queries::LabeledVersions { bucket, prefix, delimiter, from, after, limit }
        };
        let queries::ListingPage { mut entries, more } = if with_labels {
            access.query_bucket_group(labeled_query).await?.1
        } else {
            access.query_bucket_group(query).await?.1
        };
        let bucket_state = access.loaded_bucket();
        if !bucket_state.ownership.enables_acls() {
            // With ACLs disabled, the bucket owner owns every object, whoever uploaded it.
            for entry in &mut entries {
                if let VersionEntry::Version { record, .. } = entry {
                    record.owner = bucket_state.entry.owner;
                }
            }
        }
        Ok(Self { entries, is_truncated: more })
    }
}

fn entry_name(entry: &VersionEntry) -> &str {
    match entry {
        VersionEntry::Version { key, .. } => key,
        VersionEntry::CommonPrefix(prefix) => prefix,
    }
}

fn build_document(
    bucket: &str,
    query: &RequestParams,
    params: &ListParams,
    page: &VersionListPage,
    owners: &OwnerNames,
    metadata: &ListingMetadata<'_>,
    site: Option<(&BucketAccess, SiteId)>,
) -> XmlDocument {
    let mut document = XmlDocument::with_capacity("ListVersionsResult", 1_024 + page.entries.len() * XML_ENTRY_LEN);
    document.text_element("Name", bucket);
    params.write_prefix(&mut document);
    document.encoded_element("KeyMarker", query.get("key-marker").unwrap_or_default(), params.encoding);
    document.text_element("VersionIdMarker", query.get("version-id-marker").unwrap_or_default());
    if let Some(last) = page.entries.last().filter(|_| page.is_truncated) {
        document.encoded_element("NextKeyMarker", entry_name(last), params.encoding);
        if let VersionEntry::Version { record, .. } = last {
            document.text_element("NextVersionIdMarker", &format_version_id(record.version, record.null));
        }
    }
    params.write_options(&mut document);
    document.display_element("IsTruncated", page.is_truncated);
    for entry in &page.entries {
        let VersionEntry::Version { key, record, is_latest } = entry else { continue };
        document.open(if record.is_delete_marker() { "DeleteMarker" } else { "Version" });
        document.encoded_element("Key", key, params.encoding);
        document
            .text_element("VersionId", &format_version_id(record.version, record.null))
            .display_element("IsLatest", *is_latest);
        if record.is_delete_marker() {
            document.time_element("LastModified", record.modified_ms);
        } else {
            write_version_fields(&mut document, record);
            metadata.write_entry(&mut document, key, record);
            document.unescaped_element("StorageClass", storage_class::from_attributes(&record.attributes));
        }
        if let Some((access, site)) = site {
            lineage::write_lineage_and_retention(&mut document, access, site, key, record);
        }
        owners.write_owner(&mut document, record.owner);
        document.close();
    }
    for entry in &page.entries {
        if let VersionEntry::CommonPrefix(prefix) = entry {
            document.open("CommonPrefixes").encoded_element("Prefix", prefix, params.encoding).close();
        }
    }
    document
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::operation::parse_query;
    use cairn_storage_api::meta::record::{StoredBody, VersionRecord};
    use cairn_storage_base::types::VersionId;

    use super::*;
    use crate::bucket::list::tests::{list_params, sample_record};

    fn version_entry(key: &str, log_index: u64, body: StoredBody, is_latest: bool) -> VersionEntry {
        let version = VersionId { log_index, position: 0 };
        let record = Box::new(VersionRecord { version, body, null: log_index == 1, ..sample_record() });
        VersionEntry::Version { key: key.to_owned(), record, is_latest }
    }

    #[test]
    fn versions_and_delete_markers_are_ordered_and_the_markers_name_the_last() {
        let entries = vec![
            version_entry("a", 3, StoredBody::DeleteMarker, true),
            version_entry("a", 1, StoredBody::Empty, false),
        ];
        let query = parse_query("versions").unwrap();
        let page = VersionListPage { entries, is_truncated: true };
        let document = build_document(
            "bucket",
            &query,
            &list_params(""),
            &page,
            &OwnerNames::default(),
            &ListingMetadata::default(),
            None,
        )
        .finish();
        let marker =
            "<DeleteMarker><Key>a</Key><VersionId>000000000000000300000000</VersionId><IsLatest>true</IsLatest>";
        let version = "<Version><Key>a</Key><VersionId>null</VersionId><IsLatest>false</IsLatest><LastModified>";
        let marker = document.find(marker);
        let version = document.find(version);
        assert!(marker.is_some() && marker < version, "{document}");
        for part in [
            "<KeyMarker></KeyMarker><VersionIdMarker></VersionIdMarker>",
            "<NextKeyMarker>a</NextKeyMarker><NextVersionIdMarker>null</NextVersionIdMarker>",
        ] {
            assert!(document.contains(part), "{part} in {document}");
        }
    }

    #[test]
    fn a_version_marker_needs_a_key_and_is_a_version() {
        let start =
            |query: &str| start_position(&parse_query(query).unwrap(), &list_params("")).map_err(|error| error.code);
        let after = |key: &str| ListFrom::AfterKey(key.to_owned());
        assert_eq!(start("key-marker=a"), Ok((after("a"), None)));
        assert_eq!(start("version-id-marker=&key-marker="), Ok((ListFrom::Start, None)));
        assert_eq!(start("key-marker=a&version-id-marker=null"), Ok((after("a"), Some(VersionSelector::Null))));
        let id = VersionId { log_index: 10, position: 1 };
        assert_eq!(
            start(&format!("key-marker=a&version-id-marker={id}")),
            Ok((after("a"), Some(VersionSelector::Id(id))))
        );
        assert_eq!(start("version-id-marker=null"), Err(Code::InvalidArgument));
        assert_eq!(start("key-marker=a&version-id-marker=b"), Err(Code::InvalidArgument));
    }
}
