//! The headers and listing elements that carry a version's lineage, time and ETag from one store to another. Other
//! stores ignore the headers, and so do releases before cluster level 5.

use std::fmt::Display;
use std::str::FromStr;

use cairn_storage_api::meta::lineage::{Lineage, SiteId};
use cairn_storage_api::meta::record::{ETag, LockMode, Retention};
use cairn_storage_base::types::UnixMillis;
use http::{HeaderMap, HeaderValue};

use crate::error::{Code, S3Error};
use crate::lock::lock_mode_name;
use crate::operation::RequestedVersion;

/// Requests [`SITE_HEADER`] from HeadBucket, and lineages as well from HeadObject, GetObject and ListObjectVersions.
pub const READ_LINEAGE_HEADER: &str = "x-cairn-read-lineage";
/// The bucket's [`SiteId`]. Only a bucket that orders versions by their stamps returns it.
pub const SITE_HEADER: &str = "x-cairn-site";
/// Requests the cluster's id from ListObjectsV2, and holds it in the response.
pub const CLUSTER_HEADER: &str = "x-cairn-cluster";
/// A version's [`Lineage`]. On a write it places the version, and on a change of tags or legal hold it dates the
/// change.
pub const LINEAGE_HEADER: &str = "x-cairn-lineage";
/// Turns a HeadObject into a search for the copy of the version with this [`Lineage`]. The response is a 200 with
/// [`SITE_HEADER`] and, if there is a copy, its version id, lineage and lock.
pub const FIND_COPY_HEADER: &str = "x-cairn-find-copy";

/// The start of the names of the import headers below. A signature must cover them.
pub const IMPORT_HEADER_PREFIX: &str = "x-cairn-import-";
/// The modification time that an imported version keeps, in Unix milliseconds.
pub const IMPORT_MODIFIED_HEADER: &str = "x-cairn-import-modified";
/// The ETag that an imported version keeps.
pub const IMPORT_ETAG_HEADER: &str = "x-cairn-import-etag";
/// Makes a multipart upload replace the content of a version, instead of adding one. Its value is the version id, a
/// space, and the version's present ETag. CreateMultipartUpload and CompleteMultipartUpload both carry it.
pub const IMPORT_REPLACES_HEADER: &str = "x-cairn-import-replaces";
/// States that the importer knows that the parts do not yield [`IMPORT_ETAG_HEADER`], so that fsck does not report them.
/// It lacks the prefix, because a gateway refuses every import header that it does not know.
pub const FOREIGN_ETAG_HEADER: &str = "x-cairn-foreign-etag";
/// Returned by HeadBucket with [`SITE_HEADER`], if the caller may use the import headers.
pub const IMPORT_ALLOWED_HEADER: &str = "x-cairn-import-allowed";
/// Returned with [`IMPORT_ALLOWED_HEADER`], if the cluster's level allows [`IMPORT_REPLACES_HEADER`].
pub const IMPORT_CAN_REPLACE_HEADER: &str = "x-cairn-import-can-replace";
/// With [`READ_LINEAGE_HEADER`], requests [`CONTENT_ETAG_HEADER`] from HeadObject. Needs [`IMPORT_ACTION`].
pub const READ_CONTENT_ETAG_HEADER: &str = "x-cairn-read-content-etag";
/// The ETag, without quotes, that follows from the digests computed at a version's upload. Absent if they are unknown.
pub const CONTENT_ETAG_HEADER: &str = "x-cairn-content-etag";
/// Makes MinIO store the files in a PutObject's tar archive, instead of the archive. Cairn refuses it.
pub const SNOWBALL_HEADER: &str = "x-amz-meta-snowball-auto-extract";
/// States that [`SNOWBALL_HEADER`] is only the stored metadata of an archive that is being restored or copied.
pub const KEEP_ARCHIVE_HEADER: &str = "x-cairn-keep-archive";
/// The action that the import headers need.
pub const IMPORT_ACTION: &str = "admin:ImportObject";

/// The elements that [`READ_LINEAGE_HEADER`] adds to each entry of ListObjectVersions.
pub const LINEAGE_ELEMENT: &str = "CairnLineage";
pub const RETENTION_ELEMENT: &str = "CairnRetention";

/// Returns the site id in a response, if the store orders versions by their stamps.
pub fn parse_site_id(headers: &HeaderMap) -> Option<SiteId> {
    headers.get(SITE_HEADER)?.to_str().ok()?.parse().ok()
}

/// Parses [`LINEAGE_HEADER`] or [`FIND_COPY_HEADER`].
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_lineage_header(headers: &HeaderMap, name: &'static str) -> Result<Option<Lineage>, S3Error> {
    parse_header(headers, name, "a lineage that Cairn returned", |text| text.parse().ok())
}

/// Parses [`IMPORT_MODIFIED_HEADER`].
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_imported_time(headers: &HeaderMap) -> Result<Option<UnixMillis>, S3Error> {
    parse_header(headers, IMPORT_MODIFIED_HEADER, "a time in milliseconds since 1970", |text| text.parse().ok())
}

/// Parses [`IMPORT_ETAG_HEADER`].
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_imported_etag(headers: &HeaderMap) -> Result<Option<ETag>, S3Error> {
    parse_header(
        headers,
        IMPORT_ETAG_HEADER,
        "32 hexadecimal digits, and optionally a dash and the number of parts",
        parse_etag,
    )
}

/// The value of [`IMPORT_REPLACES_HEADER`].
pub struct RequestedReplacement {
    pub version: RequestedVersion,
    pub etag: ETag,
}

/// Parses [`IMPORT_REPLACES_HEADER`].
///
/// # Errors
/// `InvalidArgument`.
pub fn parse_replacement(headers: &HeaderMap) -> Result<Option<RequestedReplacement>, S3Error> {
    parse_header(headers, IMPORT_REPLACES_HEADER, "a version id, a space and that version's ETag", |text| {
        let (version, etag) = text.split_once(' ')?;
        Some(RequestedReplacement { version: RequestedVersion::parse(Some(version)).ok()?, etag: parse_etag(etag)? })
    })
}

fn parse_etag(text: &str) -> Option<ETag> {
    let text = text.trim_matches('"');
    let (digits, parts) = text.split_once('-').map_or((text, None), |(digits, parts)| (digits, Some(parts)));
    let mut md5 = [0; 16];
    hex::decode_to_slice(digits, &mut md5).ok()?;
    Some(ETag { md5, parts: parts.map(u16::from_str).transpose().ok()? })
}

fn parse_header<T>(
    headers: &HeaderMap,
    name: &'static str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, S3Error> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let invalid = || S3Error::with_message(Code::InvalidArgument, format!("{name} must be {expected}."));
    value.to_str().ok().and_then(parse).map(Some).ok_or_else(|| invalid().with_detail("ArgumentName", name))
}

/// Sets one of this module's headers.
pub fn insert_header(headers: &mut HeaderMap, name: &'static str, value: impl Display) {
    if let Ok(value) = HeaderValue::try_from(value.to_string()) {
        headers.insert(name, value);
    }
}

/// Returns the text of [`RETENTION_ELEMENT`].
pub fn format_retention(retention: Retention) -> String {
    format!("{} {}", lock_mode_name(retention.mode), retention.until_ms)
}

/// Parses the text of [`RETENTION_ELEMENT`].
pub fn parse_retention(text: &str) -> Option<Retention> {
    let (name, until_ms) = text.split_once(' ')?;
    let mode = [LockMode::Governance, LockMode::Compliance].into_iter().find(|mode| lock_mode_name(*mode) == name)?;
    Some(Retention { mode, until_ms: until_ms.parse().ok()? })
}
