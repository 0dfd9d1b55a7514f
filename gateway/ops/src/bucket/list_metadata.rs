//! MinIO's `metadata=true` extension to ListObjectsV2 and ListObjectVersions. Each entry includes the results of
//! HeadObject and GetObjectTagging, subject to the same permissions. The extension costs one metadata lookup per
//! object; listings without it are unaffected.

use std::collections::HashMap;

use cairn_gateway_core::gate::{BucketAccess, authorize_listed_object};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::attributes::{self, minio_header_case};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_base::types::VersionId;
use futures::future::try_join_all;
use http::HeaderMap;

use super::list::ListParams;
use crate::object::{metadata, tagging};

/// Maximum entries per page of a listing with metadata.
const MAX_KEYS: u32 = 128;
const MAX_CONCURRENT_LOOKUPS: usize = 16;

/// A listed object: its key, the version to authorize against, and the version id in the listing.
pub type MetadataLookupKey<'a> = (&'a str, RequestedVersion, VersionId);

/// The headers and tags of those entries of a page that the caller may read.
#[derive(Default)]
pub struct ListingMetadata<'a>(HashMap<(&'a str, VersionId), (HeaderMap, Option<TagSet>)>);

impl<'a> ListingMetadata<'a> {
    /// Returns whether the request asks for metadata, and caps the page size if so. The parameter is ignored with
    /// Signature Version 2, which does not sign it, because the holder of a presigned listing URL could add it.
    pub fn cap_page_if_metadata_requested(request: &GatewayRequest, params: &mut ListParams) -> bool {
        let is_version2 = request.signature.is_some_and(|signature| signature.version == "AWS");
        let is_requested = request.query.get("metadata") == Some("true") && !is_version2;
        if is_requested {
            params.max_keys = params.max_keys.min(MAX_KEYS);
        }
        is_requested
    }

    pub async fn fetch(list_access: &BucketAccess, entries: Vec<MetadataLookupKey<'a>>) -> Result<Self, S3Error> {
        let mut by_version = HashMap::new();
        for entries in entries.chunks(MAX_CONCURRENT_LOOKUPS) {
            // Denied entries complete without awaiting anything, so yield explicitly.
            tokio::task::yield_now().await;
            let mut lookups = Vec::new();
            for entry in entries {
                lookups.push(fetch_readable_headers_and_tags(list_access, entry));
            }
            for ((key, _, version), metadata) in entries.iter().zip(try_join_all(lookups).await?) {
                by_version.extend(metadata.map(|metadata| ((*key, *version), metadata)));
            }
        }
        Ok(Self(by_version))
    }

    /// Writes an entry's `UserMetadata` and `UserTags` elements, omitting those that were not fetched.
    pub fn write_entry(&self, document: &mut XmlDocument, key: &str, record: &VersionRecord) {
        let Some((headers, tags)) = self.0.get(&(key, record.version)) else { return };
        document.open("UserMetadata");
        for (name, value) in headers {
            document.text_with_untrusted_name(
                &minio_header_case(name.as_str()),
                &String::from_utf8_lossy(value.as_bytes()),
            );
        }
        document.close();
        if let Some(tags) = tags.as_ref().filter(|tags| !tags.is_empty()) {
            let pairs: Vec<_> =
                tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value))).collect();
            document.text_element("UserTags", &pairs.join("&"));
        }
    }
}

/// Fetches an entry's headers and tags. Returns `None` if the caller may not read the object, or if the object cannot
/// be decrypted, has headers above the size limit, or was replaced after it was listed.
async fn fetch_readable_headers_and_tags(
    list_access: &BucketAccess,
    (key, version, id): &MetadataLookupKey<'_>,
) -> Result<Option<(HeaderMap, Option<TagSet>)>, S3Error> {
    let lookup = async {
        let access = authorize_listed_object(list_access, key, version).await?;
        let (_, object) = metadata::load_version(&access, ByteSelection::Nothing).await?;
        Ok::<_, S3Error>((access, object))
    };
    let (access, object) = match lookup.await {
        Ok((access, object)) if object.record.version == *id => (access, object),
        Err(error) if error.code.status().is_server_error() => return Err(error),
        _ => return Ok(None),
    };
    let Ok(sse::DecryptedObject { record, .. }) = sse::decrypt_metadata(&access, object, None).await else {
        return Ok(None);
    };
    // Earlier releases stored up to 64 KiB of headers, which a page must not hold for each entry.
    if cairn_gateway_protocol::limits::check_stored_headers_size(&record.attributes).is_err() {
        return Ok(None);
    }
    let mut headers = HeaderMap::new();
    attributes::insert_attribute_headers(&record.attributes, &mut headers);
    let tags = tagging::may_read_tags(&access, version, &record)
        .then(|| TagSet::decode(record.attributes.label(VersionLabel::Tags)));
    Ok(Some((headers, tags.transpose()?)))
}
