//! Lists the keys of a SeaweedFS bucket in byte order. All keys are fetched and sorted before the first is returned.
//!
//! SeaweedFS 4.18 walks its directories, in which the folder `a/` has the name `a` and the versions of `a` have the
//! name `a.versions`. ListObjectsV2 returns every key, in that order. ListObjectVersions fills a page in that order
//! too, but sorts it and continues after its greatest key, so it skips the smaller keys that it had not reached.
//!
//! Each 250,000 entries take one open temporary file, with about 150 bytes plus the key per entry. A noncurrent null
//! version is placed by its time, which is listed in whole seconds, so its order within a second may be wrong. If it is
//! multipart, its copy may fail, because SeaweedFS evaluates `If-Match` against the newest version.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use cairn_cli_common::sort::{JsonRunMerger, JsonSpillSorter};
use cairn_cli_common::store::RemoteStore;
use serde::{Deserialize, Serialize};

use super::copy::BucketPair;
use super::list::{BucketLister, RemoteKeyVersions, RemoteVersion};
use super::settings::fetch_is_versioned;

/// How many entries are sorted in memory: about 70 MB with keys of 100 bytes.
const ENTRIES_PER_RUN: usize = 250_000;

/// The listing that an entry came from: the versions of one key, the versions in a folder, or the current objects. If
/// two listings have the same version, the earlier variant has the more reliable order.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum SeaweedfsListingKind {
    Key,
    Folder,
    Current,
}

/// A listed version, as (key, listing, sequence number, version). The number keeps the versions of a key in the order
/// in which they were listed.
type SeaweedfsEntry = (String, SeaweedfsListingKind, u64, RemoteVersion);

pub struct SeaweedfsListing<'a> {
    pair: &'a BucketPair,
    sorted: JsonRunMerger<SeaweedfsEntry>,
    is_versioned: bool,
}

impl<'a> SeaweedfsListing<'a> {
    /// Fetches and sorts all keys and versions of the source bucket.
    ///
    /// # Errors
    /// A listing fails, or there is no space for temporary files.
    pub async fn fetch_all(pair: &'a BucketPair) -> Result<Self> {
        let mut sorter = JsonSpillSorter::<SeaweedfsEntry>::new(ENTRIES_PER_RUN);
        let mut count = 0_u64;
        let mut add = |key: String, origin: SeaweedfsListingKind, version: RemoteVersion| {
            count += 1;
            sorter.push((key, origin, count, version))
        };
        let mut current = BucketLister::for_current_objects(&pair.source, &pair.bucket);
        while let Some((key, version)) = current.next_version(None).await? {
            add(key, SeaweedfsListingKind::Current, version)?;
        }
        let is_versioned = fetch_is_versioned(&pair.source, &pair.bucket).await?;
        if is_versioned {
            list_versions_by_folder(&pair.source, &pair.bucket, add).await?;
        }
        Ok(Self { pair, sorted: sorter.finish(), is_versioned })
    }

    /// Returns the next object key with its versions, or `None` at the end.
    ///
    /// # Errors
    /// An object's versions were not listed, so its history would be lost silently.
    pub async fn next(&mut self) -> Result<Option<RemoteKeyVersions>> {
        let Some(key) = self.sorted.peek().map(|entry| entry.0.clone()) else { return Ok(None) };
        let mut versions = Vec::new();
        let mut current = None;
        let mut seen = HashSet::new();
        while self.sorted.peek().is_some_and(|entry| entry.0 == key) {
            let Some((_, origin, _, version)) = self.sorted.pop()? else { break };
            if origin == SeaweedfsListingKind::Current {
                current = Some(version);
            } else if seen.insert(version.id.clone()) {
                versions.push(version);
            }
        }
        if versions.is_empty() {
            // Folders have no versions in SeaweedFS.
            let is_lost = self.is_versioned && !key.ends_with('/') && self.pair.probe_exists_in_source(&key).await?;
            ensure!(!is_lost, "the source has {key}, but lists no version of it");
            return Ok(Some((key, Vec::from_iter(current))));
        }
        versions.reverse();
        reposition_null_version(&mut versions, current);
        Ok(Some((key, versions)))
    }
}

/// Passes every version to `add` at least once, listing folder by folder. Holds one page in memory for each level of
/// folders.
async fn list_versions_by_folder(
    store: &RemoteStore,
    bucket: &str,
    mut add: impl FnMut(String, SeaweedfsListingKind, RemoteVersion) -> Result<()>,
) -> Result<()> {
    let mut pending = vec![(String::new(), (String::new(), String::new()))];
    while let Some((folder, after)) = pending.pop() {
        let (after_key, after_version) = &after;
        let (mut entries, is_truncated) =
            BucketLister::for_prefix(store, bucket, folder.clone()).fetch_folder_page(after_key, after_version).await?;
        if is_truncated {
            // Keep only the first half of the page. The page may end with the folder `a/` although the smaller key
            // `a-1` was not reached, and its first half has no such folder.
            entries.truncate(entries.len().div_ceil(2));
            let (last, version) = entries.last().cloned().unwrap_or_default();
            let next = (last.clone(), version.unwrap_or_default().id);
            ensure!(
                !last.is_empty() && last >= *after_key && next != after,
                "the listing of {folder:?} does not advance"
            );
            for key in keys_sorting_later(&last, folder.len()) {
                // Keys up to the marker were already requested for an earlier page.
                if key <= *after_key {
                    continue;
                }
                // SeaweedFS matches the prefix against the name in its directory, which is `KEY.versions`.
                let mut key_lister = BucketLister::for_prefix(store, bucket, format!("{key}.versions"));
                while let Some((listed_key, version)) = key_lister.next_version(None).await? {
                    if listed_key == key {
                        add(listed_key, SeaweedfsListingKind::Key, version)?;
                    }
                }
            }
            pending.push((folder.clone(), next));
        }
        for (key, version) in entries {
            match version {
                Some(version) => add(key, SeaweedfsListingKind::Folder, version)?,
                None if key.len() > folder.len() => pending.push((key, Default::default())),
                None => {}
            }
        }
    }
    Ok(())
}

/// Returns `last` and those of its prefixes whose versions may sort after it in a SeaweedFS directory. For example,
/// `a.versions` sorts after `a-1` and `a.txt`.
fn keys_sorting_later(last: &str, folder_len: usize) -> Vec<String> {
    let ends = last.char_indices().filter(|(at, next)| *at > folder_len && *next <= '.').map(|(at, _)| at);
    ends.chain([last.len()]).map(|end| last[..end].to_owned()).collect()
}

/// Moves the null version to its correct position. SeaweedFS lists it as the oldest regardless of when it was written,
/// and with a wrong ETag if it is large.
fn reposition_null_version(versions: &mut Vec<RemoteVersion>, current: Option<RemoteVersion>) {
    let Some(at) = versions.iter().position(|version| version.id == "null") else { return };
    let null = versions.remove(at);
    let current = current.filter(|current| {
        let is_other = versions.last().is_some_and(|newest| newest.etag == current.etag);
        !is_other && !null.is_marker && (current.size, current.modified) == (null.size, null.modified)
    });
    match current {
        Some(current) => versions.push(RemoteVersion { etag: current.etag, ..null }),
        None => {
            let at = versions.iter().take_while(|version| version.modified < null.modified).count();
            versions.insert(at, null);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_null_version_is_placed_by_its_time_or_as_the_current_one() {
        let version = |id: &str, etag: &str, modified: i64| RemoteVersion {
            id: id.to_owned(),
            etag: etag.to_owned(),
            modified,
            ..RemoteVersion::default()
        };
        for (written, current, expected) in [(1, "b", "nab"), (2, "b", "anb"), (3, "b", "anb"), (3, "N", "abN")] {
            let mut versions = vec![version("null", "n", written), version("1", "a", 1), version("2", "b", 3)];
            reposition_null_version(&mut versions, Some(version("", current, 3)));
            assert_eq!(versions.into_iter().map(|version| version.etag).collect::<String>(), expected);
        }
    }
}
