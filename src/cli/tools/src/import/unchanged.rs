//! Determines from the listings alone that a copy is up to date, which saves three requests per version. Writers are
//! stopped during the last run of an import, so these requests would be most of the downtime.
//!
//! The requests are still needed for multipart objects, those with SSE-KMS, a storage class or `Expires`, and buckets
//! with Object Lock; also if MinIO is too old to list tags, or a proxy replaces Cairn's `Server` header.

use std::collections::BTreeSet;

use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_remote::list::ListedMetadata;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::attributes::{copied_metadata, is_same_metadata};
use super::copy::{BucketPair, SSE_HEADER};
use super::extras::OptionalAttributes;
use super::list::{ImportListOptions, RemoteVersion};
use super::settings;

/// Chooses the listings for `cairn import minio`. Only that command is known to have root's keys; for others, a listing
/// may omit tags without any sign.
pub async fn probe_minio_list_options(pair: &BucketPair, quick: bool) -> ImportListOptions {
    ImportListOptions {
        // Cairn does not list legal holds.
        with_metadata: !quick && !pair.target_has_locks && !pair.source_has_locks,
        only_current: matches!(
            settings::read_setting(&pair.source, &pair.bucket, settings::VERSIONING).await,
            Ok(None)
        ),
    }
}

/// Returns whether both stores list the same history for a key, and no version needs a request to compare it.
pub fn is_key_known_unchanged(versions: &[RemoteVersion], copies: &[RemoteVersion], quick: bool) -> bool {
    versions.len() == copies.len()
        && versions.iter().zip(copies).all(|(version, copy)| match quick || version.is_marker {
            true => is_same_entry(version, copy),
            false => is_version_known_unchanged(version, copy),
        })
}

/// Returns whether the listed metadata shows that `copy` needs no update and lacks nothing. False means unknown.
///
/// MinIO does not list `Expires`, but changing it also changes the modification time. Times are compared in whole
/// seconds, so a rewrite within the same second that only adds `Expires` is missed.
pub fn is_version_known_unchanged(version: &RemoteVersion, copy: &RemoteVersion) -> bool {
    let parsed = |version: &RemoteVersion| parse_listed_metadata(version.metadata.as_deref()?);
    let Some(((headers, tags), (copy_headers, copy_tags))) = parsed(version).zip(parsed(copy)) else { return false };
    // Only a HEAD shows whether the copy has kept a multipart checksum, a storage class or a KMS key.
    let may_lack_extras = version.etag.contains('-')
        || OptionalAttributes::from_headers(&headers).storage_class.is_some()
        || headers.get(SSE_HEADER).is_some_and(|kind| kind != "AES256");
    is_same_entry(version, copy)
        && !may_lack_extras
        && BTreeSet::from_iter(tags.iter()) == BTreeSet::from_iter(copy_tags.iter())
        && is_same_metadata(&copied_metadata(&headers), &copy_headers)
}

fn is_same_entry(version: &RemoteVersion, copy: &RemoteVersion) -> bool {
    (version.is_marker, version.modified) == (copy.is_marker, copy.modified)
        && (version.is_marker || (version.size, &version.etag) == (copy.size, &copy.etag))
}

fn parse_listed_metadata(listed: &ListedMetadata) -> Option<(HeaderMap, TagSet)> {
    let mut headers = HeaderMap::new();
    for (name, value) in &listed.headers {
        // Both stores list bytes that are not UTF-8 as this character, so different values would compare equal.
        if value.contains(char::REPLACEMENT_CHARACTER) {
            return None;
        }
        headers.try_append(HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?).ok()?;
    }
    if listed.tags.is_empty() {
        return Some((headers, TagSet::default()));
    }
    let tagging = (HeaderName::from_static("x-amz-tagging"), HeaderValue::try_from(&listed.tags).ok()?);
    Some((headers, TagSet::from_headers(&HeaderMap::from_iter([tagging])).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version_with_metadata(headers: &[(&str, &str)], tags: &str) -> RemoteVersion {
        let headers = headers.iter().chain(&[("content-type", "text/plain")]);
        let headers = headers.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        RemoteVersion {
            metadata: Some(Box::new(ListedMetadata { headers, tags: tags.to_owned() })),
            ..RemoteVersion::default()
        }
    }

    #[test]
    fn the_spelling_of_metadata_and_tags_is_not_a_change() {
        let version = version_with_metadata(&[("X-Amz-Meta-City", "Köln"), (SSE_HEADER, "AES256")], "b=1+2&a=%2B");
        assert!(is_version_known_unchanged(
            &version,
            &version_with_metadata(&[("x-amz-meta-city", "=?UTF-8?B?S8O2bG4=?=")], "a=%2B&b=1%202")
        ));
    }

    #[test]
    fn a_difference_on_either_side_needs_requests() {
        let plain = version_with_metadata(&[], "");
        for other in [
            version_with_metadata(&[], "a=1"),
            version_with_metadata(&[("cache-control", "no-store")], ""),
            version_with_metadata(&[("x-amz-storage-class", "REDUCED_REDUNDANCY")], ""),
            version_with_metadata(&[(SSE_HEADER, "aws:kms")], ""),
            RemoteVersion { modified: 1, ..plain.clone() },
            RemoteVersion { size: 1, ..plain.clone() },
            RemoteVersion { etag: "other".to_owned(), ..plain.clone() },
        ] {
            assert!(
                !is_version_known_unchanged(&plain, &other) && !is_version_known_unchanged(&other, &plain),
                "{other:?}"
            );
        }
    }

    #[test]
    fn equal_entries_that_may_hide_a_difference_need_requests() {
        let multipart = RemoteVersion { etag: "0-2".to_owned(), ..version_with_metadata(&[], "") };
        for version in [RemoteVersion::default(), multipart, version_with_metadata(&[("x-amz-meta-a", "\u{fffd}")], "")]
        {
            assert!(!is_version_known_unchanged(&version, &version), "{version:?}");
        }
    }
}
