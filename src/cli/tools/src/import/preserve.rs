//! Preserves the modification time, ETag and lineage of a version in its copy.
//!
//! A time in the target's future becomes the time of the copy. A default retention counts from the time of the copy. If
//! the source has rewritten an object with the same bytes, `--overwrite` copies it again for its later time, unless
//! `--quick` is given.
//!
//! An ETag is not kept if it does not have the form of an MD5, if the object is above 5 GiB and
//! single-part, or if a single-part object's ETag is not its MD5 and the copy does not use SSE-KMS.
//!
//! Only a Cairn source at cluster level 5 has lineages, which let an import seed a second site. A copy that covers a
//! later write (`--overwrite`) or replaces a damaged copy (`--repair`) keeps its time, but is a new version.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use cairn_cli_common::store::{RemoteRequest, RemoteStore, error_status};
use cairn_gateway_protocol::lineage::{
    self, IMPORT_ACTION, IMPORT_ALLOWED_HEADER, IMPORT_CAN_REPLACE_HEADER, IMPORT_ETAG_HEADER, IMPORT_MODIFIED_HEADER,
    LINEAGE_HEADER, READ_LINEAGE_HEADER,
};
use cairn_storage_api::meta::lineage::Lineage;
use http::{HeaderMap, HeaderName, Method, StatusCode, header};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::list::RemoteVersion;

const TIME_DESCRIPTION: &str = "the modification time";
const ETAG_DESCRIPTION: &str = "the ETag";

/// Whether a target bucket accepts the import headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreservationSupport {
    Allowed {
        /// Whether the content of an existing version can be replaced, which needs cluster level 8.
        can_replace_content: bool,
    },
    /// The importer lacks this action.
    Denied(&'static str),
    /// The target is another store, or below cluster level 5.
    Unsupported,
    /// A dry run has not created the bucket.
    Unknown,
}

impl PreservationSupport {
    /// # Errors
    /// HeadBucket fails, other than for lack of permission.
    pub async fn probe(target: &RemoteStore, bucket: &str) -> Result<Self> {
        let request = RemoteRequest {
            method: Method::HEAD,
            bucket,
            headers: lineage_request_headers(),
            ..RemoteRequest::default()
        };
        let response = match target.send_with_retries(&request, b"").await {
            Err(error) if error_status(&error) == Some(StatusCode::FORBIDDEN) => {
                return Ok(Self::Denied("s3:ListBucket"));
            }
            response => response.context("cannot access the bucket in the target")?,
        };
        Ok(match lineage::parse_site_id(response.headers()) {
            Some(_) if response.headers().contains_key(IMPORT_ALLOWED_HEADER) => {
                Self::Allowed { can_replace_content: response.headers().contains_key(IMPORT_CAN_REPLACE_HEADER) }
            }
            Some(_) => Self::Denied(IMPORT_ACTION),
            None => Self::Unsupported,
        })
    }

    pub fn is_allowed(self) -> bool {
        matches!(self, Self::Allowed { .. })
    }

    pub fn can_replace_content(self) -> bool {
        self == Self::Allowed { can_replace_content: true }
    }

    /// Returns the line for "Not copied", if no copy keeps its time.
    pub fn omission_note(self) -> Option<String> {
        let cause = match self {
            Self::Allowed { .. } | Self::Unknown => return None,
            Self::Denied(action) => format!("the keys for the target lack {action}"),
            Self::Unsupported => "the target is not a Cairn cluster at level 5 or above".to_owned(),
        };
        Some(format!("the modification times of objects, because {cause}"))
    }

    /// Returns the headers for the request that creates the copy of `version`, or starts its upload.
    pub fn time_headers(self, version: &RemoteVersion) -> HeaderMap {
        let mut headers = HeaderMap::new();
        // An unknown time must not become 1970, which every lifecycle rule would expire.
        if self.is_allowed() && version.modified_ms > 0 {
            lineage::insert_header(&mut headers, IMPORT_MODIFIED_HEADER, version.modified_ms);
            if let Some(lineage) = parse_lineage(version) {
                lineage::insert_header(&mut headers, LINEAGE_HEADER, lineage);
            }
        }
        headers
    }

    /// Returns the header that keeps the ETag of `version`, if a copy with this number of parts can have it.
    pub fn etag_header(self, version: &RemoteVersion, parts: Option<usize>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        lineage::insert_header(&mut headers, IMPORT_ETAG_HEADER, &version.etag);
        match lineage::parse_imported_etag(&headers) {
            Ok(Some(etag)) if self.is_allowed() && etag.parts.map(usize::from) == parts => headers,
            _ => HeaderMap::new(),
        }
    }

    /// Names the time and the ETag if `copy` lacks them. Omits the time if [`Self::omission_note`] covers it.
    pub fn missing_from_copy(self, version: &RemoteVersion, copy: &RemoteVersion) -> Vec<String> {
        self.describe_missing(version.modified == copy.modified, version.is_marker || version.etag == copy.etag)
    }

    /// Like [`Self::missing_from_copy`], given the response to the write of the copy.
    pub fn missing_after_write(self, version: &RemoteVersion, etag: &str, response: &HeaderMap) -> Vec<String> {
        // The target replaces a time in its future. `Date` may lag its clock by a second.
        let is_future = parse_date_header(response, &header::DATE).is_some_and(|now| version.modified > now + 1);
        self.describe_missing(version.modified_ms > 0 && !is_future, version.etag == etag)
    }

    fn describe_missing(self, has_time: bool, has_etag: bool) -> Vec<String> {
        let missing =
            [(!has_time && self.is_allowed()).then_some(TIME_DESCRIPTION), (!has_etag).then_some(ETAG_DESCRIPTION)];
        missing.into_iter().flatten().map(str::to_owned).collect()
    }
}

/// Returns the request header that makes Cairn report its site and a version's lineage.
pub fn lineage_request_headers() -> HeaderMap {
    let mut headers = HeaderMap::new();
    lineage::insert_header(&mut headers, READ_LINEAGE_HEADER, true);
    headers
}

/// Parses an HTTP date as seconds since 1970.
pub fn parse_date_header(headers: &HeaderMap, name: &HeaderName) -> Option<i64> {
    Some(OffsetDateTime::parse(headers.get(name)?.to_str().ok()?, &Rfc2822).ok()?.unix_timestamp())
}

pub fn parse_lineage(version: &RemoteVersion) -> Option<Lineage> {
    version.lineage.as_ref()?.parse().ok()
}

/// Returns whether the target has a later write than the source's newest, by their stamps. That is known only if the key
/// was copied with its lineages; any other copy has a stamp of its own.
pub fn is_newer_in_target(versions: &[RemoteVersion], target_versions: &[RemoteVersion]) -> bool {
    let stamps = |all: &[RemoteVersion]| {
        BTreeSet::from_iter(all.iter().filter_map(parse_lineage).map(|version_lineage| version_lineage.stamp))
    };
    let source = stamps(versions);
    let target = stamps(target_versions);
    target.last() > source.last() && !source.is_disjoint(&target)
}

/// Prepares `versions` to be written, oldest first, on top of the `target_versions` versions of the target.
///
/// The target places a version by its lineage, and ignores one that it has. A version that would not end up on top
/// therefore loses its lineage. So do all that follow it, because the target chooses the stamp that they must exceed.
pub fn without_outranked_lineages(versions: &[RemoteVersion], target_versions: &[RemoteVersion]) -> Vec<RemoteVersion> {
    let target_versions: Vec<_> = target_versions.iter().filter_map(parse_lineage).collect();
    let mut newest_stamp = target_versions.iter().map(|lineage| lineage.stamp).max();
    let mut is_on_top = |version: &RemoteVersion| {
        parse_lineage(version).is_some_and(|version_lineage| {
            newest_stamp.replace(version_lineage.stamp) < Some(version_lineage.stamp)
                && !target_versions.iter().any(|other| other.is_same_version(&version_lineage))
        })
    };
    let mut versions = versions.to_vec();
    versions.iter_mut().skip_while(|version| is_on_top(version)).for_each(|version| version.lineage = None);
    versions
}
