//! Lists the source and the target of an import together. Each listing runs in its own task, so a scan waits only for
//! the slowest.

use std::sync::Arc;

use anyhow::{Context, Result};
use cairn_cli_common::store::RemoteStore;
use cairn_gateway_remote::list::take_lowest_key;
pub use cairn_gateway_remote::list::{BucketLister, RemoteKeyVersions, RemoteVersion};
use futures::Stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::copy::BucketPair;
use super::disks::DiskListing;
use super::seaweedfs;

/// A listing hands over its keys in batches of about this many versions.
const BATCH_VERSIONS: usize = 250;

/// Number of batches that a listing may be ahead of the scan: two pages.
const BATCHES_AHEAD: usize = 8;

/// Selects the contents of a listing. The default is every version, without metadata.
#[derive(Clone, Copy, Default)]
pub struct ImportListOptions {
    pub with_metadata: bool,
    /// Whether to list only current objects, which is complete for a bucket that never had versioning.
    pub only_current: bool,
}

#[derive(Default)]
struct ListedKeyBatch {
    keys: std::vec::IntoIter<RemoteKeyVersions>,
    has_versions: bool,
    is_last: bool,
    /// The error that ended the listing after these keys.
    error: Option<anyhow::Error>,
}

/// A listing that reads ahead. Dropping it stops its task.
struct ReadAheadListing {
    batch: ListedKeyBatch,
    batches: mpsc::Receiver<ListedKeyBatch>,
    _task: JoinSet<()>,
}

impl ReadAheadListing {
    fn start(store: &Arc<RemoteStore>, bucket: &str, list_options: ImportListOptions) -> Self {
        let store = store.clone();
        let bucket = bucket.to_owned();
        let (sender, batches) = mpsc::channel(BATCHES_AHEAD);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let lister = if list_options.only_current {
                BucketLister::for_current_objects(&store, &bucket)
            } else {
                BucketLister::new(&store, &bucket)
            };
            let mut lister = lister.with_metadata(list_options.with_metadata);
            loop {
                let batch = read_batch(&mut lister).await;
                let is_last = batch.is_last;
                if sender.send(batch).await.is_err() || is_last {
                    break;
                }
            }
        });
        Self { batch: ListedKeyBatch::default(), batches, _task: task }
    }

    async fn next(&mut self) -> Result<Option<RemoteKeyVersions>> {
        if self.batch.keys.as_slice().is_empty() && !self.batch.is_last {
            // A task that panicked must not pass for the end of the bucket.
            self.batch = self.batches.recv().await.context("the listing stopped before its end")?;
        }
        self.batch.keys.next().map(Ok).or_else(|| self.batch.error.take().map(Err)).transpose()
    }
}

async fn read_batch(lister: &mut BucketLister<'_>) -> ListedKeyBatch {
    let mut keys = Vec::new();
    let mut versions = 0;
    let mut error = None;
    while versions < BATCH_VERSIONS && error.is_none() {
        match lister.next_key_with_versions().await {
            Ok(Some(listed)) => {
                versions += listed.1.len();
                keys.push(listed);
            }
            Ok(None) => break,
            Err(cause) => error = Some(cause),
        }
    }
    ListedKeyBatch {
        keys: keys.into_iter(),
        has_versions: lister.has_versions(),
        is_last: versions < BATCH_VERSIONS,
        error,
    }
}

/// Cross-checks a source's version listing with its object listing, because some stores silently skip keys between two
/// pages of versions.
struct CrossCheckedListing<'a> {
    pair: &'a BucketPair,
    versions: ReadAheadListing,
    /// Started only once the first listing has turned out to be one of versions.
    current: Option<ReadAheadListing>,
    /// The next entry of each listing.
    next_entries: (Option<RemoteKeyVersions>, Option<RemoteKeyVersions>),
}

impl<'a> CrossCheckedListing<'a> {
    fn start(pair: &'a BucketPair, list_options: ImportListOptions) -> Self {
        Self {
            pair,
            versions: ReadAheadListing::start(&pair.source, &pair.bucket, list_options),
            current: None,
            next_entries: (None, None),
        }
    }

    /// Like [`BucketLister::next`], but also returns the keys that only the object listing shows.
    async fn next(&mut self) -> Result<Option<RemoteKeyVersions>> {
        let BucketPair { source, bucket, .. } = self.pair;
        let (next_versioned, next_current) = &mut self.next_entries;
        if next_versioned.is_none() {
            *next_versioned = self.versions.next().await?;
        }
        if next_current.is_none() && self.versions.batch.has_versions {
            let list_options = ImportListOptions { only_current: true, with_metadata: false };
            *next_current = self
                .current
                .get_or_insert_with(|| ReadAheadListing::start(source, bucket, list_options))
                .next()
                .await?;
        }
        let listed = next_versioned.as_ref().map(|(key, _)| key);
        match next_current.take_if(|(key, _)| listed.is_none_or(|listed| *key <= *listed)) {
            // The version listing skipped this key, or the key was created after that page was fetched.
            Some((key, current)) if listed != Some(&key) => {
                let relisted = BucketLister::for_prefix(source, bucket, key.clone())
                    .next_key_with_versions()
                    .await?
                    .filter(|(first, _)| *first == key);
                Ok(relisted.or(Some((key, current))))
            }
            _ => Ok(next_versioned.take()),
        }
    }
}

/// Returns whether the source still lists a version, which distinguishes an unreadable one from one that was deleted.
pub async fn source_still_lists(pair: &BucketPair, key: &str, version: &RemoteVersion) -> Result<bool> {
    let first = BucketLister::for_prefix(&pair.source, &pair.bucket, key.to_owned()).next_key_with_versions().await?;
    let is_same = |listed: &RemoteVersion| {
        (version.id.is_empty() || listed.id == version.id)
            && listed.etag == version.etag
            && listed.modified_ms == version.modified_ms
    };
    Ok(first.is_some_and(|(first, versions)| first == key && versions.iter().any(is_same)))
}

enum SourceListing<'a> {
    Ordered(Box<CrossCheckedListing<'a>>),
    Seaweedfs(seaweedfs::SeaweedfsListing<'a>),
    Disks(DiskListing),
}

/// Streams each key of either store, with its versions in the source and in the target. The target is always listed with
/// all its versions.
pub async fn list_source_and_target(
    pair: &BucketPair,
    list_options: ImportListOptions,
) -> Result<impl Stream<Item = Result<(String, Vec<RemoteVersion>, Vec<RemoteVersion>)>>> {
    let source = match &pair.disks {
        Some(disks) => SourceListing::Disks(disks.start_listing(&pair.bucket)),
        None if pair.is_seaweedfs => {
            SourceListing::Seaweedfs(Box::pin(seaweedfs::SeaweedfsListing::fetch_all(pair)).await?)
        }
        None => SourceListing::Ordered(Box::new(CrossCheckedListing::start(pair, list_options))),
    };
    let list_options = ImportListOptions { only_current: false, ..list_options };
    let target = pair.target_exists.then(|| ReadAheadListing::start(&pair.target, &pair.bucket, list_options));
    let start = (source, target, None::<RemoteKeyVersions>, None::<RemoteKeyVersions>);
    Ok(futures::stream::try_unfold(start, |(mut source, mut target, mut source_entry, mut target_entry)| async move {
        if source_entry.is_none() {
            source_entry = match &mut source {
                SourceListing::Ordered(keys) => keys.next().await?,
                SourceListing::Seaweedfs(keys) => keys.next().await?,
                SourceListing::Disks(keys) => keys.next().await?,
            };
        }
        if target_entry.is_none()
            && let Some(target) = &mut target
        {
            target_entry = target.next().await?;
        }
        anyhow::Ok(
            take_lowest_key(&mut source_entry, &mut target_entry)
                .map(|merged| (merged, (source, target, source_entry, target_entry))),
        )
    }))
}
