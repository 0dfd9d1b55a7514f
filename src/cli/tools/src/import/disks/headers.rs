//! Describes a stored version as MinIO's listings and responses do. No I/O.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_cli_minio_disks::{StoredObject, StoredVersion, VersionState};
use cairn_gateway_remote::list::{ListedMetadata, RemoteVersion};
use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::import::attributes::is_copied_header;
use crate::import::extras::STORAGE_CLASS_HEADER;

pub const TAGS_HEADER: &str = "x-amz-tagging";

/// Returns the entry for a listing. An unreadable version has the form of an object, and fails when it is read.
pub fn to_listed_version(version: &StoredVersion) -> RemoteVersion {
    let modified_ms = version.modified_ns / 1_000_000;
    let modified = (modified_ms / 1_000) as i64;
    let listed = RemoteVersion { id: version.id.clone(), modified, modified_ms, ..RemoteVersion::default() };
    match &version.state {
        VersionState::DeleteMarker => RemoteVersion { is_marker: true, ..listed },
        // No copy has this ETag.
        VersionState::Unreadable(_) => RemoteVersion { size: 0, etag: "0".repeat(32), ..listed },
        VersionState::Object(object) => {
            let to_text =
                |(name, value): &(String, Vec<u8>)| (name.clone(), String::from_utf8_lossy(value).into_owned());
            let headers = returned_headers(object).map(to_text).collect();
            let metadata = ListedMetadata { headers, tags: object.header_text(TAGS_HEADER).to_owned() };
            let etag = object.etag().to_owned();
            RemoteVersion { etag, size: object.size(), metadata: Some(Box::new(metadata)), ..listed }
        }
    }
}

fn returned_headers(object: &StoredObject) -> impl Iterator<Item = &(String, Vec<u8>)> {
    let is_returned =
        |name: &str| is_copied_header(name) || name == STORAGE_CLASS_HEADER || name.starts_with("x-amz-object-lock-");
    object.headers().iter().filter(move |(name, _)| is_returned(name))
}

/// Returns the headers of a GET or HEAD response, except its length. `part` is counted from 0.
pub fn response_headers(object: &StoredObject, part: Option<usize>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let mut is_complete = true;
    let mut append = |name: &str, value: &[u8]| {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value).ok());
        is_complete &= header.is_some_and(|(name, value)| headers.try_append(name, value).is_ok());
    };
    returned_headers(object).for_each(|(name, value)| append(name, value));
    append(header::ETAG.as_str(), object.etag().as_bytes());
    let checksum = object.checksum();
    if let Ok(Some(checksum)) = &checksum {
        let name = format!("x-amz-checksum-{}", checksum.algorithm);
        match (part, checksum.composite_parts) {
            (Some(part), _) => checksum
                .part_digest(part)
                .into_iter()
                .for_each(|digest| append(&name, STANDARD.encode(digest).as_bytes())),
            (None, Some(parts)) => append(&name, format!("{}-{parts}", STANDARD.encode(checksum.digest)).as_bytes()),
            (None, None) => {
                append(&name, STANDARD.encode(checksum.digest).as_bytes());
                append("x-amz-checksum-type", b"FULL_OBJECT");
            }
        }
    }
    if !is_complete || checksum.is_err() {
        drop(headers.try_insert("x-amz-missing-meta", HeaderValue::from_static("1")));
    }
    headers
}
