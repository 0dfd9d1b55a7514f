//! MinIO's `metadata=true` extension to ListObjectsV2 and ListObjectVersions. Each entry includes the results of
//! HeadObject and GetObjectTagging, subject to the same permissions. The extension costs one metadata lookup per
//! object; listings without it are unaffected.

use std::collections::HashMap;

use cairn_gateway_core::gate::{Access, admit_to_entry};
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::attributes::{self, minio_header_case};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::xml::Document;
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_base::types::VersionId;
use futures::future::try_join_all;
use http::HeaderMap;

use super::list::ListParams;
use crate::object::{group, tagging};

/// Maximum entries per page of a listing with metadata.
const MAX_KEYS: u32 = 128;
const CONCURRENT_LOOKUPS: usize = 16;

/// A listed object: its key, the version to authorize against, and the version id in the listing.
pub type Entry<'a> = (&'a str, Version, VersionId);

/// The headers and tags of those entries of a page that the caller may read.
#[derive(Default)]
pub struct Metadata<'a>(HashMap<(&'a str, VersionId), (HeaderMap, Option<Tags>)>);

impl<'a> Metadata<'a> {
    /// Returns whether the request asks for metadata, and caps the page size if so. The parameter is ignored with
    /// Signature Version 2, which does not sign it, because the holder of a presigned listing URL could add it.
    pub fn is_requested(request: &Request, params: &mut ListParams) -> bool {
        let is_version2 = request.signature.is_some_and(|signature| signature.version == "AWS");
        let is_requested = request.query.get("metadata") == Some("true") && !is_version2;
        if is_requested {
            params.max_keys = params.max_keys.min(MAX_KEYS);
        }
        is_requested
    }

    pub async fn fetch(list: &Access, entries: Vec<Entry<'a>>) -> Result<Self, S3Error> {
        let mut all = HashMap::new();
        for entries in entries.chunks(CONCURRENT_LOOKUPS) {
            // Denied entries complete without awaiting anything, so yield explicitly.
            tokio::task::yield_now().await;
            let mut asked = Vec::new();
            for entry in entries {
                asked.push(look_up(list, entry));
            }
            for ((key, _, version), found) in entries.iter().zip(try_join_all(asked).await?) {
                all.extend(found.map(|found| ((*key, *version), found)));
            }
        }
        Ok(Self(all))
    }

    /// Writes an entry's `UserMetadata` and `UserTags` elements, omitting those that were not fetched.
    pub fn write(&self, document: &mut Document, key: &str, record: &VersionRecord) {
        let Some((headers, tags)) = self.0.get(&(key, record.version)) else { return };
        document.open("UserMetadata");
        for (name, value) in headers {
            document.named(&minio_header_case(name.as_str()), &String::from_utf8_lossy(value.as_bytes()));
        }
        document.close();
        if let Some(tags) = tags.as_ref().filter(|tags| !tags.is_empty()) {
            let pairs: Vec<_> =
                tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value))).collect();
            document.text("UserTags", &pairs.join("&"));
        }
    }
}

/// Fetches an entry's headers and tags. Returns `None` if the caller may not read the object, or if the object cannot
/// be decrypted, has headers above the size limit, or was replaced after it was listed.
async fn look_up(list: &Access, (key, version, id): &Entry<'_>) -> Result<Option<(HeaderMap, Option<Tags>)>, S3Error> {
    let opened = async {
        let access = admit_to_entry(list, key, version).await?;
        let (_, object) = group::get(&access, Wanted::Nothing).await?;
        Ok::<_, S3Error>((access, object))
    };
    let (access, object) = match opened.await {
        Ok((access, object)) if object.record.version == *id => (access, object),
        Err(error) if error.code.status().is_server_error() => return Err(error),
        _ => return Ok(None),
    };
    let Ok(sse::Opened { record, .. }) = sse::open_metadata(&access, object, None).await else { return Ok(None) };
    // Earlier releases stored up to 64 KiB of headers, which a page must not hold for each entry.
    if cairn_gateway_protocol::limits::check_stored_headers(&record.attributes).is_err() {
        return Ok(None);
    }
    let mut headers = HeaderMap::new();
    attributes::to_headers(&record.attributes, &mut headers);
    let tags = tagging::may_read(&access, version, &record).then(|| Tags::decode(record.attributes.label(Label::Tags)));
    Ok(Some((headers, tags.transpose()?)))
}
