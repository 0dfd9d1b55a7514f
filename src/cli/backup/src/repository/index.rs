//! The index of a backup, stored as encrypted JSON. It is written last, so a backup exists once it has an index.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use cairn_storage_base::types::{GroupId, Level, StorageRule, UnixMillis};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use zeroize::{ZeroizeOnDrop, Zeroizing};

use super::series::Series;
use super::{NeededKeys, Repository, layout};

/// The newest format version; see [`Index::version`].
const VERSION: u32 = 2;

/// The last time that RFC 3339 can express.
const MAX_TIME_MS: UnixMillis = 253_402_300_799_999;

/// A finished backup. It has no `Debug`, because it holds a key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Index {
    pub name: String,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    pub level: Level,
    /// The cluster's default for deduplication and compression.
    #[serde(default)]
    pub storage_rule: StorageRule,
    /// The cluster's setting `minio-defaults`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub minio_defaults: bool,
    /// Whether the cluster's setting `own-buckets` is off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_buckets_need_policy: bool,
    /// The moment of the backup, by the cluster's clock.
    pub time_ms: UnixMillis,
    pub groups: Vec<GroupIndex>,
    /// The number of distinct chunks in all groups.
    pub chunks: u64,
    /// The sum of their lengths, after compression and before encryption.
    pub chunk_bytes: u64,
    /// Of `chunks`, those that the cluster had lost. The backup is partial if there are any. Its chunk lists include them.
    #[serde(default)]
    pub lost_chunks: u64,
    /// `None` if the release that wrote the backup did not record them; see [`Repository::needed_keys`].
    #[serde(default)]
    pub(crate) keys: Option<NeededKeys>,
    pub(crate) portable_key: KeyBytes,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupIndex {
    pub group: GroupId,
    /// The group's snapshot frames.
    pub frames: Series,
    /// The list of the chunks that the group references.
    pub chunks: Series,
}

#[derive(Clone, Serialize, Deserialize, ZeroizeOnDrop)]
pub(crate) struct KeyBytes(pub Vec<u8>);

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    backup: T,
}

impl Index {
    /// The master key that the cluster derived from its secret, for `PortableKey::from_bytes`.
    pub fn portable_key(&self) -> &[u8] {
        &self.portable_key.0
    }

    /// The moment of the backup, in RFC 3339.
    pub fn time(&self) -> String {
        format_time(self.time_ms)
    }

    /// The length of all frames, before compression.
    pub fn metadata_bytes(&self) -> u64 {
        self.groups.iter().fold(0, |sum, group| sum.saturating_add(group.frames.bytes))
    }

    pub fn is_partial(&self) -> bool {
        self.lost_chunks > 0
    }

    /// The oldest format version that describes the backup. A reader of version 1 cannot read shared metadata, and its
    /// prune would count a partial backup as complete.
    fn version(&self) -> u32 {
        if self.is_partial() || self.groups.iter().any(|group| group.frames.shared) { 2 } else { 1 }
    }

    pub(super) fn group(&self, group: GroupId) -> Result<&GroupIndex> {
        let found = self.groups.iter().find(|entry| entry.group == group);
        found.with_context(|| format!("backup {} has no group {group}", self.name))
    }
}

pub(crate) fn format_time(time_ms: UnixMillis) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_TIME_MS))).to_string()
}

impl Repository {
    /// Returns the names of the backups, oldest first.
    pub async fn names(&self) -> Result<Vec<String>> {
        let mut names: Vec<_> = self.medium.list(layout::BACKUPS).map_ok(|entry| entry.name).try_collect().await?;
        names.retain(|name| layout::is_backup_name(name));
        names.sort();
        Ok(names)
    }

    /// Reads the index of the backup called `name`, or else of the newest.
    ///
    /// # Errors
    /// There is no such backup, or its index is damaged.
    pub async fn select(&self, name: Option<&str>) -> Result<Index> {
        let mut names = self.names().await?;
        let name = match name {
            Some(name) => self.ensure_listed(&names, name).map(|()| name.to_owned())?,
            None => names.pop().with_context(|| format!("{self} holds no complete backup"))?,
        };
        self.index(&name).await
    }

    pub(crate) fn ensure_listed(&self, names: &[String], name: &str) -> Result<()> {
        ensure!(names.iter().any(|known| known == name), "{self} has no backup {name}; see `cairn backup list`");
        Ok(())
    }

    pub(crate) async fn index(&self, name: &str) -> Result<Index> {
        let bytes = Zeroizing::new(self.read(layout::index(name)).await?);
        let invalid = || format!("the index of backup {name} is not valid");
        let Versioned { version, backup: serde::de::IgnoredAny } =
            serde_json::from_slice(&bytes).ok().with_context(invalid)?;
        ensure!(
            (1..=VERSION).contains(&version),
            "backup {name} has format version {version}, which needs a newer cairn"
        );
        Ok(serde_json::from_slice::<Versioned<Index>>(&bytes).ok().with_context(invalid)?.backup)
    }

    /// Makes the chunks and the metadata of a backup durable. That includes chunks that an interrupted run wrote.
    pub(crate) async fn sync_contents(&self, name: &str) -> Result<()> {
        let mut directories = self.directories_in(layout::CHUNKS).await?;
        directories.extend(self.directories_in(layout::BLOCKS).await?);
        directories.push(layout::BLOCKS.to_owned());
        directories.extend([layout::CHUNKS.to_owned(), layout::metadata(name), layout::METADATA.to_owned()]);
        futures::future::try_join_all(directories.iter().map(|directory| self.medium.sync(directory))).await?;
        self.header.mend(&self.medium).await
    }

    /// Completes a backup. Call [`Self::sync_contents`] first.
    pub(crate) async fn write_index(&self, index: &Index) -> Result<()> {
        let bytes = serde_json::to_vec(&Versioned { version: index.version(), backup: index })?;
        self.write(layout::index(&index.name), bytes).await?;
        self.medium.sync(layout::BACKUPS).await?;
        self.medium.sync("").await
    }
}
