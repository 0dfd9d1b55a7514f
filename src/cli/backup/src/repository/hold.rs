//! Holds, which keep a backup from being pruned while a restored cluster awaits its chunks.
//!
//! A hold is an empty object called `awaited.BACKUP.CLUSTER`, and never expires. It lies among the locks, so that
//! credentials that can lock the repository can also hold and release a backup. Its name is not that of a lock, so
//! older releases neither trip over it nor remove it; nor does their prune honor it.

use anyhow::{Context, Result};
use cairn_cli_common::errln;
use futures::TryStreamExt;

use super::Repository;
use super::layout::{LOCKS_DIR, is_backup_name};
use super::medium::is_unwritable;

const HOLD_PREFIX: &str = "awaited.";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RestoreHold {
    pub backup: String,
    /// The id of the restored cluster.
    pub cluster: String,
}

impl RestoreHold {
    fn parse(name: &str) -> Option<Self> {
        let (backup, cluster) = name.strip_prefix(HOLD_PREFIX)?.split_once('.')?;
        let is_cluster_id = !cluster.is_empty() && cluster.bytes().all(|byte| byte.is_ascii_hexdigit());
        (is_backup_name(backup) && is_cluster_id)
            .then(|| Self { backup: backup.to_owned(), cluster: cluster.to_owned() })
    }

    fn object_name(&self) -> String {
        format!("{LOCKS_DIR}/{HOLD_PREFIX}{}.{}", self.backup, self.cluster)
    }
}

impl Repository {
    /// Keeps `backup` for the restore of `cluster`, until [`Self::release_holds`]. The caller must have a lock. Returns
    /// whether the backup is held, which it is not if the repository is read-only.
    ///
    /// # Errors
    /// The repository fails, or `cluster` is not a cluster id.
    pub async fn hold_backup(&self, backup: &str, cluster: &str) -> Result<bool> {
        let hold = RestoreHold::parse(&format!("{HOLD_PREFIX}{backup}.{cluster}"))
            .context("the cluster reports an invalid id")?;
        match self.medium.create_empty_or_touch(&hold.object_name()).await {
            Ok(()) => self.medium.sync_dir(LOCKS_DIR).await.map(|()| true),
            // The operator may have created it with other credentials. These may not even list the locks.
            Err(error) if is_unwritable(&error) => Ok(self.list_holds().await.is_ok_and(|holds| holds.contains(&hold))),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::hold_backup`], and tells the operator how to hold the backup in a read-only repository.
    ///
    /// # Errors
    /// As for [`Self::hold_backup`].
    pub async fn hold_backup_or_warn(&self, backup: &str, cluster: &str) -> Result<bool> {
        let is_held = self.hold_backup(backup, cluster).await?;
        if !is_held {
            errln!(
                "warning: {self} is not writable, so a prune could delete backup {backup} before the restore ends; \
                 suspend pruning, or create the empty file {self}/{LOCKS_DIR}/{HOLD_PREFIX}{backup}.{cluster}"
            );
        }
        Ok(is_held)
    }

    /// Removes the holds of `cluster`, if it has any.
    ///
    /// # Errors
    /// The repository fails, or is read-only.
    pub async fn release_holds(&self, cluster: &str) -> Result<()> {
        for hold in self.list_holds().await?.iter().filter(|hold| hold.cluster == cluster) {
            self.medium.delete(&hold.object_name()).await?;
        }
        Ok(())
    }

    pub(crate) async fn list_holds(&self) -> Result<Vec<RestoreHold>> {
        let names: Vec<String> = self.medium.list(LOCKS_DIR).map_ok(|entry| entry.name).try_collect().await?;
        let mut holds: Vec<RestoreHold> = names.iter().filter_map(|name| RestoreHold::parse(name)).collect();
        holds.sort();
        Ok(holds)
    }
}
