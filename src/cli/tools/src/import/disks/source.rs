//! Lists and looks up the versions in MinIO's directories, without blocking the runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, Result, bail};
use cairn_cli_minio_disks::{BucketSettings, ContentReader, KeyListing, MinioDisks, StoredObject, VersionState};
use cairn_gateway_remote::list::RemoteKeyVersions;
use cairn_storage_base::runtime;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc};

use super::buffers::BlockBuffers;
use super::cache::{SharedVersions, VersionCache};
use super::headers::to_listed_version;
use super::identities;
use crate::import::counts::ImportTotals;
use crate::import::export::MinioIamExport;

/// How many keys a listing may be ahead of the import.
const KEYS_AHEAD: usize = 8;

pub struct DiskSource {
    disks: Arc<MinioDisks>,
    /// Names the directories in messages and reports.
    pub(super) label: String,
    /// Whether a bucket whose settings cannot be read counts as having none.
    tolerates_lost_settings: bool,
    buckets: OnceCell<Vec<String>>,
    versions: Mutex<VersionCache>,
    /// The settings of the bucket that was used last.
    settings: Mutex<Option<(String, Arc<BucketSettings>)>>,
    /// Lines for "Not copied" that listings have found.
    omissions: Mutex<Vec<String>>,
    pub(super) has_reconstructed: Arc<AtomicBool>,
    pub(super) buffers: BlockBuffers,
}

/// The keys of a bucket. It ends with `None`, so that a thread which panicked does not pass for the end.
pub struct DiskListing(Option<mpsc::Receiver<Result<Option<RemoteKeyVersions>>>>);

impl DiskListing {
    pub async fn next(&mut self) -> Result<Option<RemoteKeyVersions>> {
        let Some(keys) = &mut self.0 else { return Ok(None) };
        let next = keys.recv().await.context("the listing stopped before its end")??;
        self.0.take_if(|_| next.is_none());
        Ok(next)
    }
}

impl DiskSource {
    pub fn new(disks: Arc<MinioDisks>, label: String, tolerates_lost_settings: bool) -> Self {
        Self {
            disks,
            label,
            tolerates_lost_settings,
            buckets: OnceCell::new(),
            versions: Mutex::default(),
            settings: Mutex::default(),
            omissions: Mutex::default(),
            has_reconstructed: Arc::default(),
            buffers: BlockBuffers::default(),
        }
    }

    async fn read_disks<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Arc<MinioDisks>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let disks = self.disks.clone();
        runtime::spawn_blocking(move || read(&disks)).await?
    }

    pub fn start_listing(self: &Arc<Self>, bucket: &str) -> DiskListing {
        let (sender, keys) = mpsc::channel(KEYS_AHEAD);
        let source = self.clone();
        let bucket = bucket.to_owned();
        drop(runtime::spawn_blocking(move || {
            let result = source.list_keys(&bucket, &|listed| sender.blocking_send(Ok(Some(listed))).is_ok());
            drop(sender.blocking_send(result.map(|()| None)));
        }));
        DiskListing(Some(keys))
    }

    /// Passes each key to `send`, until that returns false.
    fn list_keys(&self, bucket: &str, send: &dyn Fn(RemoteKeyVersions) -> bool) -> Result<()> {
        let mut listing = KeyListing::start(self.disks.clone(), bucket)?;
        while let Some((key, versions)) = listing.next_key()? {
            let listed = versions.iter().map(to_listed_version).collect();
            self.versions.lock().insert(bucket, &key, versions.into());
            if !send((key, listed)) {
                return Ok(());
            }
        }
        let describe = |path: std::path::PathBuf| {
            format!("{bucket}: plain files that MinIO neither wrote nor served, such as {}", path.display())
        };
        self.omissions.lock().extend(listing.stray_file().map(describe));
        Ok(())
    }

    /// Returns the object with a version id, or without one the current object. `None` means that there is none.
    ///
    /// # Errors
    /// The version's metadata cannot be read.
    pub(super) async fn find_object(
        &self,
        bucket: &str,
        key: &str,
        id: Option<&str>,
    ) -> Result<Option<Arc<StoredObject>>> {
        let cached = self.versions.lock().get(bucket, key);
        let versions = match cached {
            Some(versions) => versions,
            None => {
                let names = (bucket.to_owned(), key.to_owned());
                let versions: SharedVersions =
                    self.read_disks(move |disks| Ok(disks.read_versions(&names.0, &names.1).into())).await?;
                self.versions.lock().insert(bucket, key, versions.clone());
                versions
            }
        };
        match versions.iter().rfind(|version| id.is_none_or(|id| version.id == id)).map(|version| &version.state) {
            Some(VersionState::Object(object)) => Ok(Some(object.clone())),
            Some(VersionState::Unreadable(reason)) => bail!("{reason}"),
            Some(VersionState::DeleteMarker) | None => Ok(None),
        }
    }

    /// Checks that a listed version can be copied, by its metadata and, if `reads_content`, by all its bytes.
    ///
    /// # Errors
    /// The cause and the remedy.
    pub async fn check_readable(&self, bucket: &str, key: &str, id: &str, reads_content: bool) -> Result<()> {
        let object = self.find_object(bucket, key, Some(id)).await?.context(VANISHED_MESSAGE)?;
        let size = object.size();
        let mut reader = ContentReader::new(object, 0..size)?;
        if !reads_content {
            return Ok(());
        }
        self.read_disks(move |_| {
            while reader.read_next_block()?.is_some() {}
            Ok(())
        })
        .await
    }

    /// Returns the buckets in order, as they were at the first call.
    pub(super) async fn bucket_names(&self) -> Result<&Vec<String>> {
        self.buckets.get_or_try_init(|| self.read_disks(|disks| disks.list_buckets())).await
    }

    pub(super) async fn bucket_settings(&self, bucket: &str) -> Result<Arc<BucketSettings>> {
        if let Some((_, settings)) = self.settings.lock().as_ref().filter(|(name, _)| name == bucket) {
            return Ok(settings.clone());
        }
        let name = bucket.to_owned();
        let settings = Arc::new(match self.read_disks(move |disks| disks.read_bucket_settings(&name)).await {
            Err(_) if self.tolerates_lost_settings => BucketSettings::default(),
            result => result.context("the bucket's settings, which --without-settings would skip")?,
        });
        *self.settings.lock() = Some((bucket.to_owned(), settings.clone()));
        Ok(settings)
    }

    /// Reads the identities, and records a failure for each file that cannot be read.
    ///
    /// # Errors
    /// Such a file may have limited the rights of others.
    pub async fn read_identities(&self, counts: &ImportTotals) -> Result<MinioIamExport> {
        let (export, failures) = self.read_disks(identities::read_all).await?;
        failures.into_iter().for_each(|failure| counts.record_failure(failure));
        export.context("none is imported, because an unreadable policy or group may have denied access")
    }

    /// Adds to the output what the run has learned about the drives.
    pub async fn record_findings(&self, counts: &ImportTotals) {
        counts.problems.lock().extend(self.disks.notes().iter().cloned());
        if self.has_reconstructed.load(Relaxed) {
            counts.problems.lock().push("missing or damaged shards were reconstructed from parity".to_owned());
        }
        self.omissions.lock().drain(..).for_each(|line| counts.omissions.add(line));
        if self.read_disks(|disks| Ok(disks.has_unfinished_uploads())).await.unwrap_or(true) {
            counts.omissions.add("the unfinished multipart uploads");
        }
    }
}

/// The cause if a listed version is gone.
pub(super) const VANISHED_MESSAGE: &str = "it was deleted during the import; stop MinIO, and repeat the import";
