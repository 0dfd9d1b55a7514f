//! One metadata group of a backup, unpacked into a temporary database.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::scope::{PathMatches, folder_prefix};
use cairn_storage_api::meta::query::{ListEntry, ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{DirectoryEntry, VersionRecord, VersionSelector};
use cairn_storage_api::meta::{TypedQuery, queries};
use cairn_storage_base::types::{BucketId, GroupId};
use cairn_storage_meta::archive::{ArchiveGroupReader, MetadataArchive};
use futures::StreamExt;
use futures::future::BoxFuture;
use tempfile::TempDir;

use crate::progress::ByteProgress;
use crate::repository::{BackupIndex, Repository, RepositoryFault};
use crate::task::run_blocking;

/// The number of entries that one query requests.
pub(super) const QUERY_PAGE_LEN: u32 = 1_000;

/// An unpacked group. The fields are dropped in order, so the database is closed before its files are removed.
pub struct UnpackedGroup {
    reader: ArchiveGroupReader,
    _directory: TempDir,
}

impl UnpackedGroup {
    /// Unpacks a group in `TMPDIR`, unencrypted and readable only by this user.
    ///
    /// # Errors
    /// The group's metadata is missing or damaged, or the directory cannot be written.
    #[inline(never)]
    pub fn unpack_to_temp_dir<'a>(
        repository: &'a Repository,
        index: &'a BackupIndex,
        group: GroupId,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let mut frames = repository.stream_frames(index, group);
            let total = index.groups.iter().find(|other| other.group == group).map(|group| group.frames.bytes);
            let runtime = tokio::runtime::Handle::current();
            let progress = ByteProgress::new("Reading metadata", total);
            let directory =
                tempfile::Builder::new().prefix("cairn-restore-").permissions(Permissions::from_mode(0o700)).tempdir();
            // This future owns the directory, so a signal removes it without waiting for the blocking task.
            let directory = directory.context("cannot create a temporary directory; set TMPDIR")?;
            let archive = MetadataArchive::open(directory.path())?;
            let reader = run_blocking(move || {
                let mut read_error = None;
                let frames = std::iter::from_fn(|| runtime.block_on(frames.next())).map(|frame| {
                    let frame = frame.map_err(|error| std::io::Error::other(read_error.insert(error).to_string()))?;
                    progress.add_bytes(frame.len() as u64);
                    Ok(frame.into())
                });
                let install_result = archive.install_group(group, frames);
                if let Some(error) = read_error {
                    let fault: RepositoryFault = error.downcast()?;
                    bail!("{fault}; choose another backup with --backup, or repair the repository from a copy");
                }
                install_result?;
                Ok(archive.into_reader(group)?)
            });
            let reader = reader
                .await
                .with_context(|| format!("failed to read metadata group {group} of backup {}", index.name))?;
            Ok(Self { reader, _directory: directory })
        })
    }

    /// Evaluates a query on the calling thread, because most take less time than a switch of threads. A loop of
    /// queries must yield now and then, so that signals are handled and the repository's lock is renewed.
    pub fn query<Q: TypedQuery>(&self, query: Q) -> Result<Q::Response> {
        Ok(Q::decode(self.reader.query(&query.encode())?)?)
    }

    /// Looks up a bucket in the root group.
    pub fn find_bucket(&self, index: &BackupIndex, name: &str) -> Result<DirectoryEntry> {
        let entry = self.query(queries::Directory { name: name.to_owned() })?;
        entry.with_context(|| {
            format!(
                "backup {} has no bucket {name}; `cairn backup ls` lists its buckets. If the bucket was deleted before \
                 {}, choose an earlier backup with --backup. Until its history window ends, `cairn bucket undelete \
                 {name}` also brings it back, in the original cluster or in one restored from this backup",
                index.name,
                index.formatted_time()
            )
        })
    }

    /// Lists the buckets in the root group, sorted by name.
    pub fn list_buckets(&self) -> Result<Vec<DirectoryEntry>> {
        let mut buckets = Vec::<DirectoryEntry>::new();
        loop {
            let after = buckets.last().map(|bucket| bucket.name.clone());
            let page = self.query(queries::DirectoryList {
                owner: None,
                prefix: String::new(),
                after,
                limit: QUERY_PAGE_LEN,
            })?;
            if page.entries.is_empty() {
                return Ok(buckets);
            }
            buckets.extend(page.entries);
        }
    }

    /// Returns whether `path` is a current object, and whether it is a folder of current objects.
    pub fn match_path(&self, bucket: BucketId, path: &str) -> Result<PathMatches> {
        let first_entry = |prefix| {
            let query = queries::List { bucket, prefix, delimiter: None, from: ListFrom::Start, limit: 1 };
            self.query(query).map(|mut page| page.entries.pop())
        };
        let key = matches!(first_entry(path.to_owned())?, Some(ListEntry::Key(key, _)) if key == path);
        Ok(PathMatches { is_key: key, is_folder: first_entry(folder_prefix(path))?.is_some() })
    }

    /// Starts a recursive listing of the current objects below `prefix`.
    pub fn start_listing(&self, bucket: BucketId, prefix: &str) -> BackupListing<'_> {
        let prefix = prefix.to_owned();
        let next = Some((ListFrom::Start, None));
        BackupListing { group: self, bucket, prefix, delimiter: None, has_versions: false, next }
    }
}

/// A listing in progress.
pub struct BackupListing<'a> {
    group: &'a UnpackedGroup,
    bucket: BucketId,
    prefix: String,
    delimiter: Option<String>,
    has_versions: bool,
    next: Option<(ListFrom, Option<VersionSelector>)>,
}

impl BackupListing<'_> {
    /// Selects whether noncurrent versions and delete markers are listed too.
    pub(crate) fn with_versions(self, has_versions: bool) -> Self {
        Self { has_versions, ..self }
    }

    /// Selects whether folders are listed in place of their keys.
    pub(crate) fn with_folders(self, has_folders: bool) -> Self {
        Self { delimiter: has_folders.then(|| "/".to_owned()), ..self }
    }

    /// Returns the next page, or `None` after the last.
    pub async fn next_page(&mut self) -> Result<Option<Vec<VersionEntry>>> {
        tokio::task::yield_now().await;
        let Some((from, after)) = self.next.take() else { return Ok(None) };
        let bucket = self.bucket;
        let prefix = self.prefix.clone();
        let delimiter = self.delimiter.clone();
        let limit = QUERY_PAGE_LEN;
        let (entries, more) = if self.has_versions {
            let page = self.group.query(queries::Versions { bucket, prefix, delimiter, from, after, limit })?;
            (page.entries, page.more)
        } else {
            let page = self.group.query(queries::List { bucket, prefix, delimiter, from, limit })?;
            (page.entries.into_iter().map(to_version_entry).collect(), page.more)
        };
        ensure!(!more || !entries.is_empty(), "a listing of the backup's metadata does not advance");
        self.next = entries.last().filter(|_| more).map(|last| match last {
            VersionEntry::Version { key, record, .. } => {
                (ListFrom::AfterKey(key.clone()), Some(VersionSelector::Id(record.version)))
            }
            VersionEntry::CommonPrefix(prefix) => (ListFrom::AfterPrefix(prefix.clone()), None),
        });
        Ok(Some(entries))
    }
}

fn to_version_entry(entry: ListEntry) -> VersionEntry {
    match entry {
        ListEntry::Key(key, record) => VersionEntry::Version { key, record: Box::new(record), is_latest: true },
        ListEntry::CommonPrefix(prefix) => VersionEntry::CommonPrefix(prefix),
    }
}

/// Returns a version's id as S3 clients know it.
pub fn s3_version_id(record: &VersionRecord) -> String {
    if record.null { "null".to_owned() } else { record.version.to_string() }
}
