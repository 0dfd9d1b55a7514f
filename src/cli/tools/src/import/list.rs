//! Lists the source and the target of an import together. Each listing runs in its own task, so a scan waits only for
//! the slowest.

use std::sync::Arc;

use anyhow::{Context, Result};
use cairn_cli_common::store::Store;
use cairn_gateway_remote::list::take_lowest;
pub use cairn_gateway_remote::list::{Listed, Lister, Version};
use futures::Stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::copy::BucketPair;
use super::seaweedfs;

/// A listing hands over its keys in batches of about this many versions.
const BATCH_VERSIONS: usize = 250;

/// Number of batches that a listing may be ahead of the scan: two pages.
const BATCHES_AHEAD: usize = 8;

/// Selects the contents of a listing. The default is every version, without metadata.
#[derive(Clone, Copy, Default)]
pub struct Scan {
    pub with_metadata: bool,
    /// Whether to list only current objects, which is complete for a bucket that never had versioning.
    pub only_current: bool,
}

#[derive(Default)]
struct Batch {
    keys: std::vec::IntoIter<Listed>,
    has_versions: bool,
    is_last: bool,
    /// The error that ended the listing after these keys.
    error: Option<anyhow::Error>,
}

/// A listing that reads ahead. Dropping it stops its task.
struct ReadAhead {
    batch: Batch,
    batches: mpsc::Receiver<Batch>,
    _task: JoinSet<()>,
}

impl ReadAhead {
    fn start(store: &Arc<Store>, bucket: &str, scan: Scan) -> Self {
        let (store, bucket) = (store.clone(), bucket.to_owned());
        let ((sender, batches), mut task) = (mpsc::channel(BATCHES_AHEAD), JoinSet::new());
        task.spawn(async move {
            let lister =
                if scan.only_current { Lister::of_current(&store, &bucket) } else { Lister::new(&store, &bucket) };
            let mut lister = lister.with_metadata(scan.with_metadata);
            loop {
                let batch = read_batch(&mut lister).await;
                let is_last = batch.is_last;
                if sender.send(batch).await.is_err() || is_last {
                    break;
                }
            }
        });
        Self { batch: Batch::default(), batches, _task: task }
    }

    async fn next(&mut self) -> Result<Option<Listed>> {
        if self.batch.keys.as_slice().is_empty() && !self.batch.is_last {
            // A task that panicked must not pass for the end of the bucket.
            self.batch = self.batches.recv().await.context("the listing stopped before its end")?;
        }
        self.batch.keys.next().map(Ok).or_else(|| self.batch.error.take().map(Err)).transpose()
    }
}

async fn read_batch(lister: &mut Lister<'_>) -> Batch {
    let (mut keys, mut versions, mut error) = (Vec::new(), 0, None);
    while versions < BATCH_VERSIONS && error.is_none() {
        match lister.next().await {
            Ok(Some(listed)) => {
                versions += listed.1.len();
                keys.push(listed);
            }
            Ok(None) => break,
            Err(cause) => error = Some(cause),
        }
    }
    Batch { keys: keys.into_iter(), has_versions: lister.has_versions(), is_last: versions < BATCH_VERSIONS, error }
}

/// Cross-checks a source's version listing with its object listing, because some stores silently skip keys between two
/// pages of versions.
struct Checked<'a> {
    pair: &'a BucketPair,
    versions: ReadAhead,
    /// Started only once the first listing has turned out to be one of versions.
    current: Option<ReadAhead>,
    /// The next entry of each listing.
    held: (Option<Listed>, Option<Listed>),
}

impl<'a> Checked<'a> {
    fn start(pair: &'a BucketPair, scan: Scan) -> Self {
        Self { pair, versions: ReadAhead::start(&pair.source, &pair.bucket, scan), current: None, held: (None, None) }
    }

    /// Like [`Lister::next`], but also returns the keys that only the object listing shows.
    async fn next(&mut self) -> Result<Option<Listed>> {
        let BucketPair { source, bucket, .. } = self.pair;
        let (of_versions, of_current) = &mut self.held;
        if of_versions.is_none() {
            *of_versions = self.versions.next().await?;
        }
        if of_current.is_none() && self.versions.batch.has_versions {
            let scan = Scan { only_current: true, with_metadata: false };
            *of_current = self.current.get_or_insert_with(|| ReadAhead::start(source, bucket, scan)).next().await?;
        }
        let listed = of_versions.as_ref().map(|(key, _)| key);
        match of_current.take_if(|(key, _)| listed.is_none_or(|listed| *key <= *listed)) {
            // The version listing skipped this key, or the key was created after that page was fetched.
            Some((key, current)) if listed != Some(&key) => {
                let found = Lister::below(source, bucket, key.clone()).next().await?.filter(|(first, _)| *first == key);
                Ok(found.or(Some((key, current))))
            }
            _ => Ok(of_versions.take()),
        }
    }
}

/// Returns whether the source still lists a version, which distinguishes an unreadable one from one that was deleted.
pub async fn is_listed(pair: &BucketPair, key: &str, version: &Version) -> Result<bool> {
    let first = Lister::below(&pair.source, &pair.bucket, key.to_owned()).next().await?;
    let is_same = |listed: &Version| {
        (version.id.is_empty() || listed.id == version.id)
            && listed.etag == version.etag
            && listed.modified_ms == version.modified_ms
    };
    Ok(first.is_some_and(|(first, versions)| first == key && versions.iter().any(is_same)))
}

enum Source<'a> {
    Ordered(Box<Checked<'a>>),
    Seaweedfs(seaweedfs::Keys<'a>),
}

/// Streams each key of either store, with its versions in the source and in the target. The target is always listed with
/// all its versions.
pub async fn list_both(
    pair: &BucketPair,
    scan: Scan,
) -> Result<impl Stream<Item = Result<(String, Vec<Version>, Vec<Version>)>>> {
    let source = match pair.is_seaweedfs {
        true => Source::Seaweedfs(Box::pin(seaweedfs::Keys::list(pair)).await?),
        false => Source::Ordered(Box::new(Checked::start(pair, scan))),
    };
    let scan = Scan { only_current: false, ..scan };
    let target = pair.target_exists.then(|| ReadAhead::start(&pair.target, &pair.bucket, scan));
    let start = (source, target, None::<Listed>, None::<Listed>);
    Ok(futures::stream::try_unfold(start, |(mut source, mut target, mut from, mut to)| async move {
        if from.is_none() {
            from = match &mut source {
                Source::Ordered(keys) => keys.next().await?,
                Source::Seaweedfs(keys) => keys.next().await?,
            };
        }
        if to.is_none()
            && let Some(target) = &mut target
        {
            to = target.next().await?;
        }
        anyhow::Ok(take_lowest(&mut from, &mut to).map(|merged| (merged, (source, target, from, to))))
    }))
}
