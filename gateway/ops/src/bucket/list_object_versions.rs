//! ListObjectVersions: lists all versions and delete markers, by object key and then from newest to oldest.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lineage::{SITE, insert};
use cairn_gateway_protocol::operation::{Version, version_name};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::VersionSelector;

use super::list::{ListParams, Owners, non_empty, with_need, write_version};
use super::list_metadata::{Entry, Metadata};
use crate::object::lineage;

/// Approximate size of one entry in the XML response, in bytes.
const ENTRY_LEN: usize = 448;

struct Page {
    entries: Vec<VersionEntry>,
    /// Whether more entries follow this page.
    more: bool,
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let mut params = ListParams::parse(&request.query)?;
    let (from, after) = start(&request.query, &params)?;
    let with_metadata = Metadata::is_requested(&request, &mut params);
    let with_lineage = lineage::is_requested(&access, &request.headers);
    let page = Page::fetch(&access, &params, &from, after, with_lineage).await?;
    params.encoding = with_need(params.encoding, &request.query, page.entries.iter().map(name));
    let versions = page.entries.iter().filter_map(|entry| match entry {
        VersionEntry::Version { record, .. } => Some(record.owner),
        VersionEntry::CommonPrefix(_) => None,
    });
    let owners = Owners::of(access.gateway(), versions).await?;
    let entries = if with_metadata { objects(&page) } else { Vec::new() };
    let metadata = Metadata::fetch(&access, entries).await?;
    let site = with_lineage.then(|| (&access, access.site()));
    let mut response = document(&request.bucket, &request.query, &params, &page, &owners, &metadata, site).reply();
    if let Some((_, site)) = site {
        insert(response.headers_mut(), SITE, site);
    }
    Ok(response)
}

fn objects(page: &Page) -> Vec<Entry<'_>> {
    let objects = page.entries.iter().filter_map(|entry| match entry {
        VersionEntry::Version { key, record, .. } if !record.is_delete_marker() => {
            let named = Version::parse(Some(&version_name(record.version, record.null))).ok()?;
            Some((key.as_str(), named, record.version))
        }
        _ => None,
    });
    objects.collect()
}

/// Returns the position at which the listing starts. With `version-id-marker`, the listing resumes among the versions
/// of `key-marker`.
fn start(query: &Params, params: &ListParams) -> Result<(ListFrom, Option<VersionSelector>), S3Error> {
    let invalid =
        |problem| Err(S3Error::with(Code::InvalidArgument, problem).detail("ArgumentName", "version-id-marker"));
    match (non_empty(query, "key-marker"), non_empty(query, "version-id-marker")) {
        (None, Some(_)) => invalid("A version-id marker cannot be specified without a key marker."),
        (key, None) => Ok((params.after_marker(&key.unwrap_or_default()), None)),
        (Some(key), Some(marker)) => match Version::parse(Some(&marker)).and_then(|version| version.which()) {
            Ok(which) => Ok((ListFrom::AfterKey(key), Some(which))),
            Err(_) => invalid("Invalid version id specified"),
        },
    }
}

impl Page {
    async fn fetch(
        access: &Access,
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
        let labeled = |bucket| {
            let queries::Versions { bucket, prefix, delimiter, from, after, limit } = query(bucket);
            queries::LabeledVersions { bucket, prefix, delimiter, from, after, limit }
        };
        let queries::Page { mut entries, more } =
            if with_labels { access.read(labeled).await?.1 } else { access.read(query).await?.1 };
        let found = access.found();
        if !found.ownership.has_acls() {
            // With ACLs disabled, the bucket owner owns every object, whoever uploaded it.
            for entry in &mut entries {
                if let VersionEntry::Version { record, .. } = entry {
                    record.owner = found.entry.owner;
                }
            }
        }
        Ok(Self { entries, more })
    }
}

fn name(entry: &VersionEntry) -> &str {
    match entry {
        VersionEntry::Version { key, .. } => key,
        VersionEntry::CommonPrefix(prefix) => prefix,
    }
}

fn document(
    bucket: &str,
    query: &Params,
    params: &ListParams,
    page: &Page,
    owners: &Owners,
    metadata: &Metadata<'_>,
    site: Option<(&Access, SiteId)>,
) -> Document {
    let mut document = Document::with_capacity("ListVersionsResult", 1_024 + page.entries.len() * ENTRY_LEN);
    document.text("Name", bucket);
    params.write_prefix(&mut document);
    document.encoded("KeyMarker", query.get("key-marker").unwrap_or_default(), params.encoding);
    document.text("VersionIdMarker", query.get("version-id-marker").unwrap_or_default());
    if let Some(last) = page.entries.last().filter(|_| page.more) {
        document.encoded("NextKeyMarker", name(last), params.encoding);
        if let VersionEntry::Version { record, .. } = last {
            document.text("NextVersionIdMarker", &version_name(record.version, record.null));
        }
    }
    params.write_options(&mut document);
    document.display("IsTruncated", page.more);
    for entry in &page.entries {
        let VersionEntry::Version { key, record, is_latest } = entry else { continue };
        document.open(if record.is_delete_marker() { "DeleteMarker" } else { "Version" });
        document.encoded("Key", key, params.encoding);
        document.text("VersionId", &version_name(record.version, record.null)).display("IsLatest", *is_latest);
        if record.is_delete_marker() {
            document.time("LastModified", record.modified_ms);
        } else {
            write_version(&mut document, record);
            metadata.write(&mut document, key, record);
            document.word("StorageClass", storage_class::name(&record.attributes));
        }
        if let Some(site) = site {
            lineage::write(&mut document, site, key, record);
        }
        owners.write(&mut document, record.owner);
        document.close();
    }
    for entry in &page.entries {
        if let VersionEntry::CommonPrefix(prefix) = entry {
            document.open("CommonPrefixes").encoded("Prefix", prefix, params.encoding).close();
        }
    }
    document
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::operation::parse_query;
    use cairn_storage_api::meta::record::{Body, VersionRecord};
    use cairn_storage_base::types::VersionId;

    use super::*;
    use crate::bucket::list::tests::{params, record};

    fn entry(key: &str, log_index: u64, body: Body, is_latest: bool) -> VersionEntry {
        let version = VersionId { log_index, position: 0 };
        let record = Box::new(VersionRecord { version, body, null: log_index == 1, ..record() });
        VersionEntry::Version { key: key.to_owned(), record, is_latest }
    }

    #[test]
    fn versions_and_delete_markers_are_ordered_and_the_markers_name_the_last() {
        let entries = vec![entry("a", 3, Body::DeleteMarker, true), entry("a", 1, Body::Empty, false)];
        let query = parse_query("versions").unwrap();
        let page = Page { entries, more: true };
        let document =
            document("bucket", &query, &params(""), &page, &Owners::default(), &Metadata::default(), None).finish();
        let marker =
            "<DeleteMarker><Key>a</Key><VersionId>000000000000000300000000</VersionId><IsLatest>true</IsLatest>";
        let version = "<Version><Key>a</Key><VersionId>null</VersionId><IsLatest>false</IsLatest><LastModified>";
        let (marker, version) = (document.find(marker), document.find(version));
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
        let start = |query: &str| start(&parse_query(query).unwrap(), &params("")).map_err(|error| error.code);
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
