//! The index of a backup, stored as encrypted JSON. It is written last, so a backup exists once it has an index.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use cairn_storage_base::types::{ClusterLevel, GroupId, StorageRule, UnixMillis};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use zeroize::{ZeroizeOnDrop, Zeroizing};

use super::series::SeriesDescriptor;
use super::{NeededKeys, Repository, layout};

/// The newest format version; see [`BackupIndex::format_version`].
const FORMAT_VERSION: u32 = 2;

/// The last time that RFC 3339 can express.
const MAX_TIME_MS: UnixMillis = 253_402_300_799_999;

/// A finished backup. It has no `Debug`, because it holds a key.
#[derive(Clone, Serialize, Deserialize)]
pub struct BackupIndex {
    pub name: String,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    pub level: ClusterLevel,
    /// The cluster's default for deduplication and compression.
    #[serde(default)]
    pub storage_rule: StorageRule,
    /// The cluster's setting `minio-defaults`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub minio_defaults: bool,
    /// Whether the cluster's setting `own-buckets` is off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_buckets_need_policy: bool,
    /// The cluster's setting `inline-limit`, unless it is automatic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inline_limit_bytes: Option<u64>,
    /// The moment of the backup, by the cluster's clock.
    pub time_ms: UnixMillis,
    pub groups: Vec<BackupGroupIndex>,
    /// The number of distinct chunks in all groups.
    pub chunks: u64,
    /// The sum of their lengths, after compression and before encryption.
    pub chunk_bytes: u64,
    /// Of `chunks`, those that the cluster had lost. The backup is partial if there are any. Its chunk lists include them.
    #[serde(default)]
    pub lost_chunks: u64,
    /// `None` if the release that wrote the backup did not record them; see [`Repository::load_needed_keys`].
    #[serde(default)]
    pub(crate) keys: Option<NeededKeys>,
    pub(crate) portable_key: PortableKeyBytes,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupGroupIndex {
    pub group: GroupId,
    /// The group's snapshot frames.
    pub frames: SeriesDescriptor,
    /// The list of the chunks that the group references.
    pub chunks: SeriesDescriptor,
}

#[derive(Clone, Serialize, Deserialize, ZeroizeOnDrop)]
pub(crate) struct PortableKeyBytes(pub Vec<u8>);

#[derive(Serialize, Deserialize)]
struct VersionedIndex<T> {
    version: u32,
    backup: T,
}

impl BackupIndex {
    /// The master key that the cluster derived from its secret, for `PortableKey::from_bytes`.
    pub fn portable_key(&self) -> &[u8] {
        &self.portable_key.0
    }

    /// The moment of the backup, in RFC 3339.
    pub fn formatted_time(&self) -> String {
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
    fn format_version(&self) -> u32 {
        if self.is_partial() || self.groups.iter().any(|group| group.frames.shared) { 2 } else { 1 }
    }

    pub(super) fn group(&self, group: GroupId) -> Result<&BackupGroupIndex> {
        let group_index = self.groups.iter().find(|entry| entry.group == group);
        group_index.with_context(|| format!("backup {} has no group {group}", self.name))
    }
}

pub(crate) fn format_time(time_ms: UnixMillis) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_TIME_MS))).to_string()
}

impl Repository {
    /// Returns the names of the backups, oldest first.
    pub async fn list_backup_names(&self) -> Result<Vec<String>> {
        let mut names: Vec<_> = self.medium.list(layout::BACKUPS_DIR).map_ok(|entry| entry.name).try_collect().await?;
        names.retain(|name| layout::is_backup_name(name));
        names.sort();
        Ok(names)
    }

    /// Reads the index of the backup called `name`, or else of the newest.
    ///
    /// # Errors
    /// There is no such backup, or its index is damaged.
    pub async fn read_index_or_newest(&self, name: Option<&str>) -> Result<BackupIndex> {
        let mut names = self.list_backup_names().await?;
        let name = match name {
            Some(name) => self.ensure_backup_listed(&names, name).map(|()| name.to_owned())?,
            None => names.pop().with_context(|| format!("{self} holds no complete backup"))?,
        };
        self.read_index(&name).await
    }

    pub(crate) fn ensure_backup_listed(&self, names: &[String], name: &str) -> Result<()> {
        ensure!(
            names.iter().any(|listed_name| listed_name == name),
            "{self} has no backup {name}; see `cairn backup list`"
        );
        Ok(())
    }

    pub(crate) async fn read_index(&self, name: &str) -> Result<BackupIndex> {
        let bytes = Zeroizing::new(self.read_decrypted(layout::index_path(name)).await?);
        let error_context = || format!("the index of backup {name} is not valid");
        let VersionedIndex { version, backup: serde::de::IgnoredAny } =
            serde_json::from_slice(&bytes).ok().with_context(error_context)?;
        ensure!(
            (1..=FORMAT_VERSION).contains(&version),
            "backup {name} has format version {version}, which needs a newer cairn"
        );
        Ok(serde_json::from_slice::<VersionedIndex<BackupIndex>>(&bytes).ok().with_context(error_context)?.backup)
    }

    /// Makes the chunks and the metadata of a backup durable. That includes chunks that an interrupted run wrote.
    pub(crate) async fn sync_dirs_and_repair_header(&self, name: &str) -> Result<()> {
        let mut directories = self.list_subdirectories(layout::CHUNKS_DIR).await?;
        directories.extend(self.list_subdirectories(layout::BLOCKS_DIR).await?);
        directories.push(layout::BLOCKS_DIR.to_owned());
        directories.extend([
            layout::CHUNKS_DIR.to_owned(),
            layout::metadata_dir(name),
            layout::METADATA_DIR.to_owned(),
        ]);
        futures::future::try_join_all(directories.iter().map(|directory| self.medium.sync_dir(directory))).await?;
        self.header.repair_copies(&self.medium).await
    }

    /// Completes a backup. Call [`Self::sync_dirs_and_repair_header`] first.
    pub(crate) async fn write_index(&self, index: &BackupIndex) -> Result<()> {
        let bytes = serde_json::to_vec(&VersionedIndex { version: index.format_version(), backup: index })?;
        self.write_encrypted(layout::index_path(&index.name), bytes).await?;
        self.medium.sync_dir(layout::BACKUPS_DIR).await?;
        self.medium.sync_dir("").await
    }
}
