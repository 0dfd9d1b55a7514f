//! Lists a bucket's keys in byte order, each with its versions.

use std::collections::VecDeque;

use anyhow::{Result, ensure};
use http::{HeaderValue, Method};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::response::{code_of, elements};
use crate::store::{S3Request, Store};

/// A version of an object, or a delete marker.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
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
}

/// A key and its versions, oldest first.
pub type Listed = (String, Vec<Version>);

/// A key with one of its versions, or a common prefix.
type Item = (String, Option<Version>);

pub struct Lister<'a> {
    store: &'a Store,
    bucket: &'a str,
    /// The key prefix to list; empty for all keys.
    prefix: String,
    /// Whether to list versions. False if only current objects are wanted, or the store cannot list versions.
    has_versions: bool,
    ready: VecDeque<(String, Version)>,
    folders: Vec<String>,
    /// The query parameters that request the next page; `None` after the last page.
    next: Option<Vec<(&'static str, String)>>,
    last: Option<String>,
}

impl<'a> Lister<'a> {
    pub fn new(store: &'a Store, bucket: &'a str) -> Self {
        Self {
            store,
            bucket,
            prefix: String::new(),
            has_versions: true,
            ready: VecDeque::new(),
            folders: Vec::new(),
            next: Some(Vec::new()),
            last: None,
        }
    }

    /// Creates a lister for current objects only.
    pub fn of_current(store: &'a Store, bucket: &'a str) -> Self {
        Self { has_versions: false, ..Self::new(store, bucket) }
    }

    pub fn below(store: &'a Store, bucket: &'a str, prefix: String) -> Self {
        Self { prefix, ..Self::new(store, bucket) }
    }

    /// Lists the keys below `prefix` that follow `key`, which may be empty. With `version`, starts within that key.
    pub fn resume(self, prefix: String, (key, version): (String, Option<String>)) -> Self {
        let mut query = vec![(if self.has_versions { "key-marker" } else { "start-after" }, key)];
        query.extend(version.map(|version| ("version-id-marker", version)));
        query.retain(|(_, value)| !value.is_empty());
        Self { prefix, next: Some(query), ..self }
    }

    /// Whether the listing is known to have no more entries.
    pub fn is_finished(&self) -> bool {
        self.ready.is_empty() && self.next.is_none()
    }

    /// Lists nothing and sends no request, for a bucket that does not exist.
    pub fn empty(self) -> Self {
        Self { next: None, ..self }
    }

    /// Returns one page of a folder and whether more pages follow. The page starts after the object key and version ID
    /// in `after`; either may be empty.
    pub async fn folder_page(mut self, after: &(String, String)) -> Result<(Vec<Item>, bool)> {
        let mut query = vec![
            ("delimiter", "/".to_owned()),
            ("key-marker", after.0.clone()),
            ("version-id-marker", after.1.clone()),
        ];
        query.retain(|(_, value)| !value.is_empty());
        self.next = Some(query);
        self.page().await?;
        let mut items: Vec<Item> = self.ready.into_iter().map(|(key, version)| (key, Some(version))).collect();
        items.extend(self.folders.into_iter().map(|folder| (folder, None)));
        items.sort_by_cached_key(|item| item.0.clone());
        Ok((items, self.next.is_some()))
    }

    /// Returns the next object key with its versions, or `None` at the end.
    ///
    /// # Errors
    /// A request fails, or the store does not list keys in byte order.
    pub async fn next(&mut self) -> Result<Option<Listed>> {
        let Some((key, newest)) = self.take(None).await? else { return Ok(None) };
        let mut versions = vec![newest];
        while let Some((_, older)) = self.take(Some(&key)).await? {
            versions.push(older);
        }
        versions.reverse();
        let is_later = self.last.as_ref().is_none_or(|last| last.as_bytes() < key.as_bytes());
        ensure!(is_later, "the keys of {} are not listed in byte order; see --seaweedfs", self.bucket);
        self.last = Some(key.clone());
        Ok(Some((key, versions)))
    }

    /// Returns the next version with its key. If `of` is given and the next version has another key, returns `None`.
    pub async fn take(&mut self, of: Option<&str>) -> Result<Option<(String, Version)>> {
        while self.ready.is_empty() && self.next.is_some() {
            self.page().await?;
        }
        let fits = self.ready.front().is_some_and(|(key, _)| of.is_none_or(|wanted| wanted == key));
        Ok(if fits { self.ready.pop_front() } else { None })
    }

    async fn page(&mut self) -> Result<()> {
        let Some(from) = self.next.take() else { return Ok(()) };
        let (kind, root) = match self.has_versions {
            true => (("versions", String::new()), "ListVersionsResult"),
            false => (("list-type", "2".to_owned()), "ListBucketResult"),
        };
        let mut query = [from.clone(), vec![kind, ("encoding-type", "url".to_owned())]].concat();
        if !self.prefix.is_empty() {
            query.push(("prefix", self.prefix.clone()));
        }
        query.sort_unstable();
        let mut request = S3Request { method: Method::GET, bucket: self.bucket, query, ..S3Request::default() };
        if self.has_versions {
            request.headers.insert("x-cairn-read-lineage", HeaderValue::from_static("true"));
        }
        let text = match self.store.document(&request).await {
            Err(error) if self.has_versions && from.is_empty() && code_of(&error) == Some("NotImplemented") => {
                (self.has_versions, self.next) = (false, Some(from));
                return Ok(());
            }
            text => text?,
        };
        // Not all stores support `encoding-type`.
        let is_encoded = text.windows(14).any(|part| part == b"<EncodingType>");
        let decoded = |text: String| if is_encoded { decoded(&text) } else { text };
        let (mut more, mut next) = (false, Vec::new());
        let (ready, folders) = (&mut self.ready, &mut self.folders);
        elements(&text, root, |name, reader| {
            match name {
                "IsTruncated" => more = reader.text()? == "true",
                "NextKeyMarker" => next.push(("key-marker", reader.text()?)),
                "NextVersionIdMarker" => next.push(("version-id-marker", reader.text()?)),
                "NextContinuationToken" => next.push(("continuation-token", reader.text()?)),
                "CommonPrefixes" => {
                    while reader.child()?.is_some() {
                        folders.push(decoded(reader.text()?));
                    }
                }
                "Version" | "DeleteMarker" | "Contents" => {
                    let mut version = Version { is_marker: name == "DeleteMarker", ..Version::default() };
                    let mut key = String::new();
                    while let Some(name) = reader.child()? {
                        match name.as_str() {
                            "Key" => key = decoded(reader.text()?),
                            "VersionId" => version.id = reader.text()?,
                            "ETag" => version.etag = reader.text()?.trim_matches('"').to_owned(),
                            "Size" => version.size = reader.text()?.parse().unwrap_or(u64::MAX),
                            "LastModified" => (version.modified, version.modified_ms) = unix_time(&reader.text()?),
                            "CairnLineage" => version.lineage = Some(reader.text()?),
                            "CairnRetention" => version.retention = Some(reader.text()?),
                            _ => reader.skip()?,
                        }
                    }
                    ready.push_back((key, version));
                }
                _ => reader.skip()?,
            }
            Ok(())
        })?;
        // Not all stores encode the key marker. It is the last key, either verbatim or encoded.
        let last = self.ready.back().map(|(key, _)| key);
        for (_, marker) in next.iter_mut().filter(|(name, marker)| *name == "key-marker" && last != Some(marker)) {
            *marker = decoded(std::mem::take(marker));
        }
        self.next = more.then_some(next);
        Ok(())
    }
}

/// Cross-checks a source's version listing with its object listing, because some stores silently skip keys between two
/// pages of versions.
pub struct Checked<'a> {
    versions: Lister<'a>,
    current: Lister<'a>,
    /// The entry read ahead from each listing.
    held: (Option<Listed>, Option<Listed>),
}

impl<'a> Checked<'a> {
    pub fn new(store: &'a Store, bucket: &'a str) -> Self {
        let current = Lister::of_current(store, bucket);
        Self { versions: Lister::new(store, bucket), current, held: (None, None) }
    }

    /// Like [`Lister::next`], but also returns the keys that only the object listing shows.
    pub async fn next(&mut self) -> Result<Option<Listed>> {
        let (of_versions, of_current) = &mut self.held;
        if of_versions.is_none() {
            *of_versions = self.versions.next().await?;
        }
        if of_current.is_none() && self.versions.has_versions {
            *of_current = self.current.next().await?;
        }
        let listed = of_versions.as_ref().map(|(key, _)| key);
        match of_current.take_if(|(key, _)| listed.is_none_or(|listed| *key <= *listed)) {
            // The version listing skipped this key, or the key was created after that page was fetched.
            Some((key, current)) if listed != Some(&key) => {
                let mut alone = Lister::below(self.versions.store, self.versions.bucket, key.clone());
                let found = alone.next().await?.filter(|(first, _)| *first == key);
                Ok(found.or(Some((key, current))))
            }
            _ => Ok(of_versions.take()),
        }
    }
}

/// Merges two listings by key: takes the lower of the keys that were read ahead, with its versions on each side.
pub fn take_lowest<K: Ord + Clone, S: Default, T: Default>(
    source: &mut Option<(K, S)>,
    target: &mut Option<(K, T)>,
) -> Option<(K, S, T)> {
    let key = source.iter().map(|(key, _)| key).chain(target.iter().map(|(key, _)| key)).min()?.clone();
    let of_source = source.take_if(|(next, _)| *next == key).map(|(_, versions)| versions).unwrap_or_default();
    let of_target = target.take_if(|(next, _)| *next == key).map(|(_, versions)| versions).unwrap_or_default();
    Some((key, of_source, of_target))
}

/// Decodes a key from a listing with `encoding-type=url`, where `+` stands for a space.
fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

/// Parses a time into seconds and milliseconds since 1970.
fn unix_time(text: &str) -> (i64, u64) {
    let time = OffsetDateTime::parse(text, &Rfc3339).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    (time.unix_timestamp(), u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}
