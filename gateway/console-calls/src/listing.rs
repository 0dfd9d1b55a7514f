//! Paginated listings of objects and versions.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Element;
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;

use super::call::{Call, ConsoleRequest};

/// Decodes a key or prefix. Listings are requested percent-encoded, because XML cannot represent every character.
pub fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// One page of a listing of the objects whose keys begin with a prefix.
pub struct Listed {
    /// The common prefixes up to the next slash.
    pub folders: Vec<String>,
    pub objects: Vec<Entry>,
    /// The continuation token; empty on the last page.
    pub next: String,
}

pub struct Entry {
    pub key: String,
    pub size: u64,
    pub etag: String,
    pub modified: String,
}

/// Lists one page. Keys are grouped into folders at the next slash unless `deep` is set.
#[inline(never)]
pub fn list<'a>(
    visit: &'a ConsoleRequest,
    bucket: &'a str,
    prefix: &'a str,
    page: (&'a str, usize, bool),
) -> BoxFuture<'a, Result<Listed, S3Error>> {
    Box::pin(list_unboxed(visit, bucket, prefix, page))
}

async fn list_unboxed(
    visit: &ConsoleRequest,
    bucket: &str,
    prefix: &str,
    (after, most, deep): (&str, usize, bool),
) -> Result<Listed, S3Error> {
    let mut call = Call::get(bucket, "").with("list-type", "2").with("encoding-type", "url").with("prefix", prefix);
    call = call.with("max-keys", most.to_string());
    if !deep {
        call = call.with("delimiter", "/");
    }
    if !after.is_empty() {
        call = call.with("continuation-token", after);
    }
    let list = visit.read(call).await?;
    Ok(Listed {
        folders: folders(&list),
        objects: list.all("Contents").map(Entry::of).collect(),
        next: list.get("NextContinuationToken").to_owned(),
    })
}

impl Entry {
    fn of(element: &Element) -> Self {
        let size = element.get("Size").parse().unwrap_or_default();
        Self {
            key: decoded(element.get("Key")),
            size,
            etag: element.get("ETag").to_owned(),
            modified: element.get("LastModified").to_owned(),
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
pub struct Versions {
    /// The common prefixes, as in [`Listed`].
    pub folders: Vec<String>,
    pub past: Vec<ListedVersion>,
    /// The key and version after which the next page begins.
    pub next: Option<(String, String)>,
}

/// Lists one page of versions, like [`list`].
#[inline(never)]
pub fn versions<'a>(
    visit: &'a ConsoleRequest,
    bucket: &'a str,
    prefix: &'a str,
    page: ((&'a str, &'a str), usize, bool),
) -> BoxFuture<'a, Result<Versions, S3Error>> {
    Box::pin(versions_unboxed(visit, bucket, prefix, page))
}

async fn versions_unboxed(
    visit: &ConsoleRequest,
    bucket: &str,
    prefix: &str,
    (after, most, deep): ((&str, &str), usize, bool),
) -> Result<Versions, S3Error> {
    let mut call = Call::get(bucket, "").with("versions", "").with("encoding-type", "url").with("prefix", prefix);
    call = call.with("max-keys", most.to_string());
    if !deep {
        call = call.with("delimiter", "/");
    }
    if !after.0.is_empty() {
        call = call.with("key-marker", after.0);
        call = if after.1.is_empty() { call } else { call.with("version-id-marker", after.1) };
    }
    let list = visit.read(call).await?;
    let past = list.children.iter().filter(|child| matches!(child.name.as_str(), "Version" | "DeleteMarker"));
    let past = past.map(|child| ListedVersion {
        key: decoded(child.get("Key")),
        version: child.get("VersionId").to_owned(),
        is_current: child.get("IsLatest") == "true",
        size: (child.name == "Version").then(|| child.get("Size").parse().unwrap_or_default()),
        modified: child.get("LastModified").to_owned(),
    });
    let next = (list.get("IsTruncated") == "true")
        .then(|| (decoded(list.get("NextKeyMarker")), list.get("NextVersionIdMarker").to_owned()));
    Ok(Versions { folders: folders(&list), past: past.collect(), next })
}

fn folders(list: &Element) -> Vec<String> {
    list.all("CommonPrefixes").map(|folder| decoded(folder.get("Prefix"))).collect()
}
