//! Lists a bucket's keys in byte order, each with its versions.

use std::collections::VecDeque;

use anyhow::{Result, ensure};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlReader;
use futures::future::BoxFuture;
use http::{HeaderValue, Method};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::errors::is_transient;
use crate::response::{for_each_xml_child, s3_error_code};
use crate::store::{RemoteRequest, RemoteStore};

/// A version of an object, or a delete marker.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RemoteVersion {
    /// The version ID; empty if the store has no version IDs.
    pub id: String,
    pub is_marker: bool,
    /// The ETag without its quotes.
    pub etag: String,
    pub size: u64,
    /// Last modification time, in seconds since 1970.
    pub modified: i64,
    /// The same time in milliseconds, as precisely as the store lists it.
    pub modified_ms: u64,
    /// The text form of the version's lineage. Only Cairn lists it.
    pub lineage: Option<String>,
    /// The retention as `MODE UNTIL_MS`. Only Cairn lists it, to callers who may read it.
    pub retention: Option<String>,
    /// Present only after [`BucketLister::with_metadata`], and only if the store lists it for this version.
    pub metadata: Option<Box<ListedMetadata>>,
}

/// The fields that MinIO's `metadata=true` parameter adds to a listing entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListedMetadata {
    pub headers: Vec<(String, String)>,
    /// The tags, in the form of an `x-amz-tagging` header.
    pub tags: String,
}

/// A key and its versions, oldest first.
pub type RemoteKeyVersions = (String, Vec<RemoteVersion>);

/// A key with one of its versions, or a common prefix.
type RemoteFolderItem = (String, Option<RemoteVersion>);

pub struct BucketLister<'a> {
    store: &'a RemoteStore,
    bucket: &'a str,
    /// The key prefix to list; empty for all keys.
    prefix: String,
    /// Whether to list versions. False if only current objects are wanted, or the store cannot list versions.
    has_versions: bool,
    with_metadata: bool,
    buffered: VecDeque<(String, RemoteVersion)>,
    folders: Vec<String>,
    /// The query parameters that request the next page; `None` after the last page.
    next_page_query: Option<Vec<(&'static str, String)>>,
    last_key: Option<String>,
}

impl<'a> BucketLister<'a> {
    pub fn new(store: &'a RemoteStore, bucket: &'a str) -> Self {
        Self {
            store,
            bucket,
            prefix: String::new(),
            has_versions: true,
            with_metadata: false,
            buffered: VecDeque::new(),
            folders: Vec::new(),
            next_page_query: Some(Vec::new()),
            last_key: None,
        }
    }

    /// Creates a lister for current objects only.
    pub fn for_current_objects(store: &'a RemoteStore, bucket: &'a str) -> Self {
        Self { has_versions: false, ..Self::new(store, bucket) }
    }

    pub fn for_prefix(store: &'a RemoteStore, bucket: &'a str, prefix: String) -> Self {
        Self { prefix, ..Self::new(store, bucket) }
    }

    /// Lists the keys below `prefix` that follow `key`, which may be empty. With `version`, starts within that key.
    pub fn resume_after(self, prefix: String, key: String, version: Option<String>) -> Self {
        let mut query = vec![(if self.has_versions { "key-marker" } else { "start-after" }, key)];
        query.extend(version.map(|version| ("version-id-marker", version)));
        query.retain(|(_, value)| !value.is_empty());
        Self { prefix, next_page_query: Some(query), ..self }
    }

    /// Also requests each version's metadata and tags, which MinIO and Cairn can list.
    pub fn with_metadata(self, with_metadata: bool) -> Self {
        Self { with_metadata, ..self }
    }

    /// Whether this lists versions. Becomes false with the first page if the store cannot.
    pub fn has_versions(&self) -> bool {
        self.has_versions
    }

    /// Whether the listing is known to have no more entries.
    pub fn is_finished(&self) -> bool {
        self.buffered.is_empty() && self.next_page_query.is_none()
    }

    /// Returns one page of a folder and whether more pages follow. The page starts after `after_key` and
    /// `after_version`; either may be empty.
    pub async fn fetch_folder_page(
        mut self,
        after_key: &str,
        after_version: &str,
    ) -> Result<(Vec<RemoteFolderItem>, bool)> {
        let mut query = vec![
            ("delimiter", "/".to_owned()),
            ("key-marker", after_key.to_owned()),
            ("version-id-marker", after_version.to_owned()),
        ];
        query.retain(|(_, value)| !value.is_empty());
        self.next_page_query = Some(query);
        self.load_next_page().await?;
        let mut items: Vec<RemoteFolderItem> =
            self.buffered.into_iter().map(|(key, version)| (key, Some(version))).collect();
        items.extend(self.folders.into_iter().map(|folder| (folder, None)));
        items.sort_by_cached_key(|(key, _)| key.clone());
        Ok((items, self.next_page_query.is_some()))
    }

    /// Returns the next object key with its versions, or `None` at the end.
    ///
    /// # Errors
    /// A request fails, or the store does not list keys in byte order.
    pub async fn next_key_with_versions(&mut self) -> Result<Option<RemoteKeyVersions>> {
        let Some((key, newest)) = self.next_version(None).await? else { return Ok(None) };
        let mut versions = vec![newest];
        while let Some((_, older)) = self.next_version(Some(&key)).await? {
            versions.push(older);
        }
        versions.reverse();
        let is_later = self.last_key.as_ref().is_none_or(|last| last.as_bytes() < key.as_bytes());
        ensure!(is_later, "the keys of {} are not listed in byte order; see --seaweedfs", self.bucket);
        self.last_key = Some(key.clone());
        Ok(Some((key, versions)))
    }

    /// Returns the next version with its key. If `only_key` is given and the next version has another key, returns `None`.
    pub async fn next_version(&mut self, only_key: Option<&str>) -> Result<Option<(String, RemoteVersion)>> {
        while self.buffered.is_empty() && self.next_page_query.is_some() {
            self.load_next_page().await?;
        }
        let is_match = self.buffered.front().is_some_and(|(key, _)| only_key.is_none_or(|expected| expected == key));
        Ok(if is_match { self.buffered.pop_front() } else { None })
    }

    async fn load_next_page(&mut self) -> Result<()> {
        let Some(page_query) = self.next_page_query.take() else { return Ok(()) };
        if self.with_metadata {
            let buffered_len = self.buffered.len();
            let folders_len = self.folders.len();
            match self.fetch_page_into_buffer(page_query.clone(), true).await {
                Err(error) if !is_transient(&error) => {}
                result => return result,
            }
            // MinIO uses metadata names as element names, even those that make the page invalid XML.
            self.buffered.truncate(buffered_len);
            self.folders.truncate(folders_len);
        }
        self.fetch_page_into_buffer(page_query, false).await
    }

    #[inline(never)]
    fn fetch_page_into_buffer(
        &mut self,
        page_query: Vec<(&'static str, String)>,
        with_metadata: bool,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (kind, root) = match self.has_versions {
                true => (("versions", String::new()), "ListVersionsResult"),
                false => (("list-type", "2".to_owned()), "ListBucketResult"),
            };
            let mut query = [page_query.clone(), vec![kind, ("encoding-type", "url".to_owned())]].concat();
            if !self.prefix.is_empty() {
                query.push(("prefix", self.prefix.clone()));
            }
            if with_metadata {
                query.push(("metadata", "true".to_owned()));
            }
            query.sort_unstable();
            let mut request =
                RemoteRequest { method: Method::GET, bucket: self.bucket, query, ..RemoteRequest::default() };
            if self.has_versions {
                request.headers.insert("x-cairn-read-lineage", HeaderValue::from_static("true"));
            }
            let text = match self.store.fetch_document(&request).await {
                Err(error)
                    if self.has_versions
                        && page_query.is_empty()
                        && s3_error_code(&error) == Some("NotImplemented") =>
                {
                    (self.has_versions, self.next_page_query) = (false, Some(page_query));
                    return Ok(());
                }
                text => text?,
            };
            // Not all stores support `encoding-type`.
            let is_encoded = text.windows(14).any(|part| part == b"<EncodingType>");
            let decode = |text: String| if is_encoded { decode_key(&text) } else { text };
            let mut is_truncated = false;
            let mut next_query = Vec::new();
            let is_cairn = self.store.is_cairn();
            let buffered = &mut self.buffered;
            let folders = &mut self.folders;
            for_each_xml_child(&text, root, |name, reader| {
                match name {
                    "IsTruncated" => is_truncated = reader.read_text_and_leave()? == "true",
                    "NextKeyMarker" => next_query.push(("key-marker", reader.read_text_and_leave()?)),
                    "NextVersionIdMarker" => next_query.push(("version-id-marker", reader.read_text_and_leave()?)),
                    "NextContinuationToken" => next_query.push(("continuation-token", reader.read_text_and_leave()?)),
                    "CommonPrefixes" => {
                        while reader.enter_next_child()?.is_some() {
                            folders.push(decode(reader.read_text_and_leave()?));
                        }
                    }
                    "Version" | "DeleteMarker" | "Contents" => {
                        let (key, version) = read_entry(reader, with_metadata, is_cairn)?;
                        buffered
                            .push_back((decode(key), RemoteVersion { is_marker: name == "DeleteMarker", ..version }));
                    }
                    _ => reader.skip_element()?,
                }
                Ok(())
            })?;
            // Not all stores encode the key marker. It is the last key, either verbatim or encoded.
            let last = self.buffered.back().map(|(key, _)| key);
            for (_, marker) in
                next_query.iter_mut().filter(|(name, marker)| *name == "key-marker" && last != Some(marker))
            {
                *marker = decode(std::mem::take(marker));
            }
            self.next_page_query = is_truncated.then_some(next_query);
            Ok(())
        })
    }
}

/// Reads one entry of a listing. The key may still be URL-encoded.
fn read_entry(
    reader: &mut XmlReader<'_>,
    with_metadata: bool,
    is_cairn: bool,
) -> Result<(String, RemoteVersion), S3Error> {
    let mut key = String::new();
    let mut version = RemoteVersion::default();
    let mut headers = None;
    let mut tags = String::new();
    let mut lists_tags = is_cairn;
    while let Some(name) = reader.enter_next_child()? {
        match name.as_str() {
            "Key" => key = reader.read_text_and_leave()?,
            "VersionId" => version.id = reader.read_text_and_leave()?,
            "ETag" => version.etag = reader.read_text_and_leave()?.trim_matches('"').to_owned(),
            "Size" => version.size = reader.read_text_and_leave()?.parse().unwrap_or(u64::MAX),
            "LastModified" => {
                (version.modified, version.modified_ms) = parse_rfc_3339_secs_and_ms(&reader.read_text_and_leave()?)
            }
            "CairnLineage" => version.lineage = Some(reader.read_text_and_leave()?),
            "CairnRetention" => version.retention = Some(reader.read_text_and_leave()?),
            "UserMetadata" if with_metadata => {
                let headers = headers.insert(Vec::new());
                while let Some(name) = reader.enter_next_child()? {
                    headers.push((name, reader.read_text_and_leave()?));
                }
            }
            "UserTags" if with_metadata => tags = reader.read_text_and_leave()?,
            // A missing `UserTags` proves nothing in a MinIO release that predates it. `Internal` was added later.
            "Internal" => {
                lists_tags = true;
                reader.skip_element()?;
            }
            _ => reader.skip_element()?,
        }
    }
    version.metadata = headers.filter(|_| lists_tags).map(|headers| Box::new(ListedMetadata { headers, tags }));
    Ok((key, version))
}

/// Merges two listings by key: takes the lower of the keys that were read ahead, with its versions on each side.
pub fn take_lowest_key<K: Ord + Clone, S: Default, T: Default>(
    source: &mut Option<(K, S)>,
    target: &mut Option<(K, T)>,
) -> Option<(K, S, T)> {
    let key = source.iter().map(|(key, _)| key).chain(target.iter().map(|(key, _)| key)).min()?.clone();
    let source_versions = source.take_if(|(next, _)| *next == key).map(|(_, versions)| versions).unwrap_or_default();
    let target_versions = target.take_if(|(next, _)| *next == key).map(|(_, versions)| versions).unwrap_or_default();
    Some((key, source_versions, target_versions))
}

/// Decodes a key from a listing with `encoding-type=url`, where `+` stands for a space.
fn decode_key(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

/// Parses a time into seconds and milliseconds since 1970.
fn parse_rfc_3339_secs_and_ms(text: &str) -> (i64, u64) {
    let time = OffsetDateTime::parse(text, &Rfc3339).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    (time.unix_timestamp(), u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}
