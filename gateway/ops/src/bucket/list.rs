//! Code shared by ListObjects, ListObjectsV2 and ListObjectVersions: parameters, paging and XML output.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::checksum::algorithm_name as checksum_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::{RequestParams, parse_capped_page_limit};
use cairn_gateway_protocol::xml::{KeyEncoding, XmlDocument, is_xml_representable};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::{ListEntry, ListFrom};
use cairn_storage_api::meta::record::{ChecksumKind, VersionRecord};
use cairn_storage_base::types::UserId;

use crate::write_user;

/// Approximate size of one entry in the XML response, in bytes.
const XML_ENTRY_LEN: usize = 384;

/// The parameters common to all listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListParams {
    pub prefix: String,
    /// The `delimiter` parameter; `None` if it is absent or empty.
    pub delimiter: Option<String>,
    /// Maximum number of entries in the page, from 0 to 1,000.
    pub max_keys: u32,
    /// The encoding of keys and prefixes in the response.
    pub encoding: KeyEncoding,
}

impl ListParams {
    pub fn parse(query: &RequestParams) -> Result<Self, S3Error> {
        Ok(Self {
            prefix: query.get("prefix").unwrap_or_default().to_owned(),
            delimiter: non_empty_param(query, "delimiter"),
            max_keys: parse_capped_page_limit(query, "max-keys")?,
            encoding: parse_encoding_type(query)?,
        })
    }

    /// Returns the position at which a listing resumes after `marker`. If the marker is itself a common prefix, as
    /// `NextMarker` can be, all keys under it are skipped.
    pub fn position_after_marker(&self, marker: &str) -> ListFrom {
        if marker.is_empty() {
            return ListFrom::Start;
        }
        let is_common_prefix = self.delimiter.as_ref().is_some_and(|delimiter| {
            let rest = marker.strip_prefix(self.prefix.as_str());
            rest.and_then(|rest| rest.find(delimiter.as_str()).map(|at| at + delimiter.len() == rest.len()))
                .unwrap_or(false)
        });
        let marker = marker.to_owned();
        if is_common_prefix { ListFrom::AfterPrefix(marker) } else { ListFrom::AfterKey(marker) }
    }

    /// Turns on URL encoding, even if not requested, when the page contains characters that XML cannot represent. The
    /// response declares the encoding.
    pub fn enable_encoding_if_needed(&mut self, query: &RequestParams, page: &ObjectListPage) {
        let names = page.entries.iter().map(|entry| match entry {
            ListEntry::Key(text, _) | ListEntry::CommonPrefix(text) => text.as_str(),
        });
        self.encoding = effective_encoding(self.encoding, query, names);
    }

    /// Writes the elements that echo the request parameters, except the markers.
    pub fn write_request_params(&self, document: &mut XmlDocument) {
        self.write_prefix(document);
        self.write_options(document);
    }

    /// Echoes the prefix, which S3 writes before the markers.
    pub(super) fn write_prefix(&self, document: &mut XmlDocument) {
        document.encoded_element("Prefix", &self.prefix, self.encoding);
    }

    /// Echoes the page size, the delimiter and the encoding, which S3 writes after the markers.
    pub(super) fn write_options(&self, document: &mut XmlDocument) {
        document.display_element("MaxKeys", self.max_keys);
        if let Some(delimiter) = &self.delimiter {
            document.encoded_element("Delimiter", delimiter, self.encoding);
        }
        if self.encoding != KeyEncoding::Plain {
            document.text_element("EncodingType", "url");
        }
    }
}

/// Returns a parameter's value if it is present and not empty.
pub fn non_empty_param(query: &RequestParams, name: &str) -> Option<String> {
    query.get(name).filter(|value| !value.is_empty()).map(str::to_owned)
}

/// Parses `encoding-type`. Any value other than `url` fails with `InvalidArgument`.
pub fn parse_encoding_type(query: &RequestParams) -> Result<KeyEncoding, S3Error> {
    match query.get("encoding-type") {
        None | Some("") => Ok(KeyEncoding::Plain),
        Some(text) if text.eq_ignore_ascii_case("url") => Ok(KeyEncoding::Url),
        Some(other) => {
            Err(S3Error::with_message(Code::InvalidArgument, "Invalid Encoding Method specified in Request")
                .with_detail("ArgumentName", "encoding-type")
                .with_detail("ArgumentValue", other))
        }
    }
}

/// Returns the encoding to use: `requested`, or minimal URL encoding if none was requested and a parameter or name
/// contains characters that XML cannot represent.
pub fn effective_encoding<'a>(
    requested: KeyEncoding,
    query: &RequestParams,
    mut names: impl Iterator<Item = &'a str>,
) -> KeyEncoding {
    let mut is_plain =
        || query.0.iter().all(|(_, value)| is_xml_representable(value)) && names.all(is_xml_representable);
    if requested == KeyEncoding::Url || is_plain() { requested } else { KeyEncoding::Least }
}

/// One page of an object listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectListPage {
    /// The object keys and common prefixes, in byte order.
    pub entries: Vec<ListEntry>,
    /// Whether more entries follow this page.
    pub more: bool,
}

impl ObjectListPage {
    /// Fetches the entries after `from`. With `max-keys=0` the page is empty and not truncated, as in S3.
    pub async fn fetch(access: &BucketAccess, params: &ListParams, from: &ListFrom) -> Result<Self, S3Error> {
        if params.max_keys == 0 {
            super::require_bucket_record(access).await?;
            return Ok(Self { entries: Vec::new(), more: false });
        }
        let query = |bucket| queries::List {
            bucket,
            prefix: params.prefix.clone(),
            delimiter: params.delimiter.clone(),
            from: from.clone(),
            limit: params.max_keys,
        };
        let (_, queries::ListingPage { mut entries, more }) = access.query_bucket_group(query).await?;
        let bucket_state = access.loaded_bucket();
        if !bucket_state.ownership.enables_acls() {
            // With ACLs disabled, the bucket owner owns every object, whoever uploaded it.
            for entry in &mut entries {
                if let ListEntry::Key(_, record) = entry {
                    record.owner = bucket_state.entry.owner;
                }
            }
        }
        Ok(Self { more: more && !entries.is_empty(), entries })
    }

    /// Where the next page starts, if there is one.
    pub fn next_position(&self) -> Option<ListFrom> {
        match self.entries.last().filter(|_| self.more)? {
            ListEntry::Key(key, _) => Some(ListFrom::AfterKey(key.clone())),
            ListEntry::CommonPrefix(prefix) => Some(ListFrom::AfterPrefix(prefix.clone())),
        }
    }

    /// The last key or common prefix, if there is a next page.
    pub fn next_marker(&self) -> Option<&str> {
        match self.entries.last().filter(|_| self.more)? {
            ListEntry::Key(text, _) | ListEntry::CommonPrefix(text) => Some(text),
        }
    }

    /// Creates an XML response document with capacity for all entries.
    pub fn new_document(&self, root: &'static str) -> XmlDocument {
        XmlDocument::with_capacity(root, 1_024 + self.entries.len() * XML_ENTRY_LEN)
    }

    /// Looks up the display names of the listed objects' owners.
    pub async fn load_owner_names(&self, gateway: &Gateway) -> Result<OwnerNames, S3Error> {
        let owner_ids = self.entries.iter().filter_map(|entry| match entry {
            ListEntry::Key(_, record) => Some(record.owner),
            ListEntry::CommonPrefix(_) => None,
        });
        OwnerNames::load(gateway, owner_ids).await
    }

    /// Writes each object by calling `write_object`, and then the common prefixes.
    pub fn write_entries(
        &self,
        document: &mut XmlDocument,
        encoding: KeyEncoding,
        mut write_object: impl FnMut(&mut XmlDocument, &str, &VersionRecord),
    ) {
        for entry in &self.entries {
            if let ListEntry::Key(name, record) = entry {
                write_object(document, name, record);
            }
        }
        for entry in &self.entries {
            if let ListEntry::CommonPrefix(prefix) = entry {
                document.open("CommonPrefixes").encoded_element("Prefix", prefix, encoding).close();
            }
        }
    }
}

/// Object owners and their display names. There are usually few, and only one if ACLs are disabled.
#[derive(Debug, Default)]
pub struct OwnerNames(Vec<(UserId, String)>);

impl OwnerNames {
    /// Looks up the display name of each distinct user once.
    pub async fn load(gateway: &Gateway, ids: impl Iterator<Item = UserId>) -> Result<Self, S3Error> {
        let mut owners = Self::default();
        for id in ids {
            if owners.display_name(id).is_none() {
                owners.0.push((id, gateway.look_up_display_name(id).await?));
            }
        }
        Ok(owners)
    }

    pub fn display_name(&self, id: UserId) -> Option<&str> {
        self.0.iter().find(|(owner_id, _)| *owner_id == id).map(|(_, name)| name.as_str())
    }

    /// Writes the `Owner` element for the user `id`.
    pub fn write_owner(&self, document: &mut XmlDocument, id: UserId) {
        write_user(document, "Owner", id, self.display_name(id).unwrap_or_default());
    }
}

/// Writes the XML elements that describe an object version in all listings, from `LastModified` to `Size`.
pub fn write_version_fields(document: &mut XmlDocument, record: &VersionRecord) {
    document.time_element("LastModified", record.modified_ms).etag_element("ETag", record.etag);
    if let Some(checksum) = &record.checksum {
        document.unescaped_element("ChecksumAlgorithm", checksum_name(checksum.algorithm));
        document.unescaped_element(
            "ChecksumType",
            match checksum.kind {
                ChecksumKind::FullObject => "FULL_OBJECT",
                ChecksumKind::Composite => "COMPOSITE",
            },
        );
    }
    document.number_element("Size", record.size);
}

#[cfg(test)]
#[path = "list_test.rs"]
pub(super) mod tests;
