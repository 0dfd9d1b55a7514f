//! Lists and looks up the versions in MinIO's directories, without blocking the runtime.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, Result, bail};
use cairn_cli_common::confirm::format_count;
use cairn_cli_minio_disks::{
    BucketSettings, ContentReader, KeyListing, MinioDisks, POOL_LIST_KEY, SYSTEM_DIRECTORY, StoredObject,
    UnservedFiles, VerifiedContent, VersionState, activity_stamp,
};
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
    /// The files that belong to no version, for each bucket whose listing has finished.
    unserved_files: Mutex<BTreeMap<String, UnservedFiles>>,
    /// The directories, and their activity stamp from before they were opened. A kept volume has its own check.
    activity: Option<(Vec<PathBuf>, u64)>,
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
    /// # Errors
    /// See [`MinioDisks::open`].
    pub async fn open(
        directories: Vec<PathBuf>,
        has_random_etags: bool,
        tolerates_lost_settings: bool,
    ) -> Result<Self> {
        let label = directories.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ");
        let open = move || {
            let stamp = activity_stamp(&directories);
            let disks = Arc::new(MinioDisks::open(&directories, std::env::temp_dir(), has_random_etags)?);
            Ok(Self {
                label,
                tolerates_lost_settings,
                activity: Some((directories, stamp)),
                ..Self::for_kept_volume(disks)
            })
        };
        runtime::spawn_blocking(open).await?
    }

    pub fn for_kept_volume(disks: Arc<MinioDisks>) -> Self {
        Self {
            disks,
            label: "MinIO's directories".to_owned(),
            tolerates_lost_settings: false,
            buckets: OnceCell::new(),
            versions: Mutex::default(),
            settings: Mutex::default(),
            unserved_files: Mutex::default(),
            activity: None,
            has_reconstructed: Arc::default(),
            buffers: BlockBuffers::default(),
        }
    }

    pub fn has_random_etags(&self) -> bool {
        self.disks.has_random_etags()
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
        self.unserved_files.lock().insert(bucket.to_owned(), listing.into_unserved_files());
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
        let object = self.require_object(bucket, key, id).await?;
        if reads_content { self.verify(object).await.map(drop) } else { object.check_supported() }
    }

    /// Returns a version that was listed.
    ///
    /// # Errors
    /// It is gone, or its metadata cannot be read.
    pub async fn require_object(&self, bucket: &str, key: &str, id: &str) -> Result<Arc<StoredObject>> {
        self.find_object(bucket, key, Some(id)).await?.context(VANISHED_MESSAGE)
    }

    /// # Errors
    /// See [`ContentReader::verify`].
    pub async fn verify(&self, object: Arc<StoredObject>) -> Result<VerifiedContent> {
        self.read_disks(move |_| ContentReader::verify(&object)).await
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

    /// Records the files of other programs as missing, since deleting MinIO's directories would delete them too. Call it
    /// after all buckets were listed.
    ///
    /// # Errors
    /// A drive cannot be listed.
    pub async fn record_foreign_files(&self, counts: &ImportTotals) -> Result<()> {
        let buckets = self.bucket_names().await?.to_vec();
        for name in self.read_disks(move |disks| disks.list_foreign_entries(&buckets)).await? {
            counts.record_missing(&name, "", "it is in MinIO's directories, but is not a bucket");
        }
        for (bucket, files) in &mut *self.unserved_files.lock() {
            for path in std::mem::take(&mut files.stray_files) {
                let subject = if path.is_empty() { "it has further plain files" } else { "it is a plain file" };
                counts.record_missing(bucket, &path, &format!("{subject} that MinIO neither wrote nor served"));
            }
        }
        Ok(())
    }

    /// Records a failure if MinIO has started, written or deleted since the directories were opened.
    ///
    /// # Errors
    /// The check was cancelled.
    pub async fn record_if_minio_was_active(&self, counts: &ImportTotals) -> Result<()> {
        let Some((directories, stamp)) = self.activity.clone() else { return Ok(()) };
        if runtime::spawn_blocking(move || activity_stamp(&directories)).await? != stamp {
            let failure = "MinIO has written to its directories meanwhile, so objects may have been missed; stop MinIO, \
                           and repeat the command";
            counts.record_failure(failure.to_owned());
        }
        Ok(())
    }

    /// Adds to the output what the run has learned about the drives.
    pub async fn record_findings(&self, counts: &ImportTotals) {
        counts.problems.lock().extend(self.disks.notes().iter().cloned());
        if self.has_reconstructed.load(Relaxed) {
            counts.problems.lock().push("missing or damaged shards were reconstructed from parity".to_owned());
        }
        if let Some(cause) = self.disks.pool_list_failure() {
            counts.record_missing(SYSTEM_DIRECTORY, POOL_LIST_KEY, cause);
        }
        for (bucket, UnservedFiles { stray_files, leftover_keys }) in &*self.unserved_files.lock() {
            if let Some(path) = stray_files.last() {
                counts
                    .omissions
                    .add(format!("{bucket}: plain files that MinIO neither wrote nor served, such as {path}"));
            }
            if let Some((count, first)) = leftover_keys {
                counts.omissions.add(format!(
                    "{bucket}: {} on fewer than half of the drives, which MinIO counts as deleted, such as {first}",
                    format_count(*count, "key")
                ));
            }
        }
        if self.read_disks(|disks| Ok(disks.has_unfinished_uploads())).await.unwrap_or(true) {
            counts.omissions.add("the unfinished multipart uploads");
        }
    }
}

/// The cause if a listed version is gone.
pub(super) const VANISHED_MESSAGE: &str = "it was deleted during the import; stop MinIO, and repeat the import";
