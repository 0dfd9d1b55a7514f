//! Paginated listings of objects and versions.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlElement;
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;

use super::call::{ConsoleRequest, S3Call};

/// Decodes a key or prefix. Listings are requested percent-encoded, because XML cannot represent every character.
pub fn percent_decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// How far below its prefix a listing reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ListingDepth {
    /// Keys are grouped into folders at the next slash.
    OneLevel,
    /// All keys below the prefix are listed.
    Recursive,
}

/// One page of a listing of the objects whose keys begin with a prefix.
pub struct ListedObjectsPage {
    /// The common prefixes up to the next slash.
    pub folders: Vec<String>,
    pub objects: Vec<ListedObject>,
    /// The continuation token; empty on the last page.
    pub next: String,
}

pub struct ListedObject {
    pub key: String,
    pub size: u64,
    pub etag: String,
    pub modified: String,
}

/// Lists one page. `after` is the continuation token, or empty for the first page.
#[inline(never)]
pub fn list_objects_page<'a>(
    request: &'a ConsoleRequest,
    bucket: &'a str,
    prefix: &'a str,
    after: &'a str,
    max_keys: usize,
    depth: ListingDepth,
) -> BoxFuture<'a, Result<ListedObjectsPage, S3Error>> {
    Box::pin(list_objects_unboxed(request, bucket, prefix, after, max_keys, depth))
}

async fn list_objects_unboxed(
    request: &ConsoleRequest,
    bucket: &str,
    prefix: &str,
    after: &str,
    max_keys: usize,
    depth: ListingDepth,
) -> Result<ListedObjectsPage, S3Error> {
    let mut call = S3Call::get(bucket, "")
        .with_query("list-type", "2")
        .with_query("encoding-type", "url")
        .with_query("prefix", prefix);
    call = call.with_query("max-keys", max_keys.to_string());
    if depth == ListingDepth::OneLevel {
        call = call.with_query("delimiter", "/");
    }
    if !after.is_empty() {
        call = call.with_query("continuation-token", after);
    }
    let listing = request.call_s3_xml(call).await?;
    Ok(ListedObjectsPage {
        folders: common_prefixes(&listing),
        objects: listing.children_named("Contents").map(ListedObject::from_element).collect(),
        next: listing.child_text("NextContinuationToken").to_owned(),
    })
}

impl ListedObject {
    fn from_element(element: &XmlElement) -> Self {
        let size = element.child_text("Size").parse().unwrap_or_default();
        Self {
            key: percent_decode(element.child_text("Key")),
            size,
            etag: element.child_text("ETag").to_owned(),
            modified: element.child_text("LastModified").to_owned(),
        }
    }
}

/// A version of an object, or a delete marker.
pub struct ListedVersion {
    pub key: String,
    pub version: String,
    pub is_current: bool,
    /// The size in bytes, or `None` for a delete marker.
    pub size: Option<u64>,
    pub modified: String,
}

/// A page of the versions of all keys that begin with a prefix.
pub struct ListedVersionsPage {
    /// The common prefixes, as in [`ListedObjectsPage`].
    pub folders: Vec<String>,
    pub versions: Vec<ListedVersion>,
    /// The key and version after which the next page begins.
    pub next: Option<(String, String)>,
}

/// Lists one page of versions, like [`list_objects_page`]. `after` is the key and version after which it begins.
#[inline(never)]
pub fn list_versions_page<'a>(
    request: &'a ConsoleRequest,
    bucket: &'a str,
    prefix: &'a str,
    after: (&'a str, &'a str),
    max_keys: usize,
    depth: ListingDepth,
) -> BoxFuture<'a, Result<ListedVersionsPage, S3Error>> {
    Box::pin(list_versions_unboxed(request, bucket, prefix, after, max_keys, depth))
}

async fn list_versions_unboxed(
    request: &ConsoleRequest,
    bucket: &str,
    prefix: &str,
    (key_marker, version_marker): (&str, &str),
    max_keys: usize,
    depth: ListingDepth,
) -> Result<ListedVersionsPage, S3Error> {
    let mut call = S3Call::get(bucket, "")
        .with_query("versions", "")
        .with_query("encoding-type", "url")
        .with_query("prefix", prefix);
    call = call.with_query("max-keys", max_keys.to_string());
    if depth == ListingDepth::OneLevel {
        call = call.with_query("delimiter", "/");
    }
    if !key_marker.is_empty() {
        call = call.with_query("key-marker", key_marker);
        call = if version_marker.is_empty() { call } else { call.with_query("version-id-marker", version_marker) };
    }
    let listing = request.call_s3_xml(call).await?;
    let versions = listing.children.iter().filter(|child| matches!(child.name.as_str(), "Version" | "DeleteMarker"));
    let versions = versions.map(|child| ListedVersion {
        key: percent_decode(child.child_text("Key")),
        version: child.child_text("VersionId").to_owned(),
        is_current: child.child_text("IsLatest") == "true",
        size: (child.name == "Version").then(|| child.child_text("Size").parse().unwrap_or_default()),
        modified: child.child_text("LastModified").to_owned(),
    });
    let next = (listing.child_text("IsTruncated") == "true").then(|| {
        (percent_decode(listing.child_text("NextKeyMarker")), listing.child_text("NextVersionIdMarker").to_owned())
    });
    Ok(ListedVersionsPage { folders: common_prefixes(&listing), versions: versions.collect(), next })
}

fn common_prefixes(listing: &XmlElement) -> Vec<String> {
    listing.children_named("CommonPrefixes").map(|folder| percent_decode(folder.child_text("Prefix"))).collect()
}
