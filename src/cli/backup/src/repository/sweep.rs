//! Deletes backups, and everything that no remaining backup uses.

use anyhow::{Error, Result};
use futures::{StreamExt, TryStreamExt, stream};

use super::layout::{self, BACKUPS_DIR, BLOCKS_DIR, METADATA_DIR, TEMP_DIR};
use super::{BackupIndex, PARALLEL_REQUESTS, Repository, RepositoryFault, RepositoryLock};
use crate::progress::ByteProgress;
use crate::sort::ExternalSorter;

/// What a sweep deleted, or would delete.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PruneTotals {
    pub chunks: u64,
    /// The size of the chunks, the metadata and the temporary files.
    pub bytes: u64,
}

/// Explains why a prune stops at a backup that it would keep and cannot read.
pub(crate) fn explain_unreadable_backup(error: Error, name: &str) -> Error {
    if !error.is::<RepositoryFault>() {
        return error;
    }
    error.context(format!("cannot tell which chunks backup {name} needs; first delete it with `--backup {name}`"))
}

impl Repository {
    /// Deletes the backups in `to_delete`, and all data that those in `to_keep` do not use. Together they must be all
    /// backups. `lock` is the lock of a prune; without it, nothing is deleted.
    ///
    /// The indexes go first, so that a crash leaves no backup that lacks its data.
    pub(crate) async fn prune_or_dry_run(
        &self,
        to_keep: &[BackupIndex],
        to_delete: &[String],
        lock: Option<&RepositoryLock>,
    ) -> Result<PruneTotals> {
        let mut used = ExternalSorter::default();
        for index in to_keep {
            for group in &index.groups {
                let mut chunks = self.stream_chunk_entries(index, group.group);
                while let Some(entry) =
                    chunks.try_next().await.map_err(|error| explain_unreadable_backup(error, &index.name))?
                {
                    used.push(&[&self.keys.keyed_hash(&entry.hash)])?;
                }
            }
        }
        let used_blocks = self.collect_used_blocks(to_keep).await?;
        let mut inventory = self.list_stored_chunks().await?;
        let progress = ByteProgress::new("Pruning", None);
        if let Some(lock) = lock {
            lock.verify_and_extend().await?;
            self.tally_and_delete_unless_dry_run(
                to_delete.iter().map(|name| Ok((layout::index_path(name), 0))),
                Some(lock),
                &progress,
            )
            .await?;
            self.medium.sync_dir(BACKUPS_DIR).await?;
        }

        let unused = inventory
            .unused_objects(&mut used)?
            .map(|chunk| chunk.map(|(name, size)| (layout::chunk_path(&name), size)));
        let (chunks, mut bytes) = self.tally_and_delete_unless_dry_run(unused, lock, &progress).await?;
        if let Some(mut used) = used_blocks {
            let mut blocks = self.list_hashed_objects(BLOCKS_DIR).await?;
            let unused = blocks
                .unused_objects(&mut used)?
                .map(|block| block.map(|(name, size)| (layout::hashed_path(BLOCKS_DIR, &name), size)));
            bytes = bytes.saturating_add(self.tally_and_delete_unless_dry_run(unused, lock, &progress).await?.1);
        }

        let mut backups: Vec<_> = self.medium.list(METADATA_DIR).map_ok(|entry| entry.name).try_collect().await?;
        backups.retain(|name| layout::is_backup_name(name) && to_keep.iter().all(|index| index.name != *name));
        for directory in backups.iter().map(|name| layout::metadata_dir(name)).chain([TEMP_DIR.to_owned()]) {
            let entries: Vec<_> = self.medium.list(&directory).try_collect().await?;
            let files = entries.into_iter().filter(|entry| !entry.is_directory);
            let files = files.filter(|entry| directory != TEMP_DIR || super::medium::is_temporary(&entry.name));
            let files = files.map(|entry| Ok((format!("{directory}/{}", entry.name), entry.size)));
            bytes = bytes.saturating_add(self.tally_and_delete_unless_dry_run(files, lock, &progress).await?.1);
            if lock.is_some() {
                self.medium.remove_if_empty(&directory);
            }
        }
        Ok(PruneTotals { chunks, bytes })
    }

    /// Deletes objects, given by name and size, if there is a lock. Returns their number and total size.
    async fn tally_and_delete_unless_dry_run(
        &self,
        objects: impl Iterator<Item = Result<(String, u64)>>,
        lock: Option<&RepositoryLock>,
        progress: &ByteProgress,
    ) -> Result<(u64, u64)> {
        let delete = |object: Result<(String, u64)>| async move {
            let (name, size) = object?;
            if let Some(lock) = lock {
                lock.ensure_not_lost()?;
                self.medium.delete(&name).await?;
            }
            progress.add_bytes(size);
            anyhow::Ok(size)
        };
        let sizes = stream::iter(objects).map(delete).buffer_unordered(PARALLEL_REQUESTS);
        sizes.try_fold((0, 0), async |(count, bytes), size| Ok((count + 1, size.saturating_add(bytes)))).await
    }
}
