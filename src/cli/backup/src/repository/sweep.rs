//! Deletes backups, and everything that no remaining backup uses.

use anyhow::{Error, Result};
use futures::{StreamExt, TryStreamExt, stream};

use super::layout::{self, BACKUPS, BLOCKS, METADATA, TEMPORARY};
use super::{Fault, Index, Lock, PARALLEL_REQUESTS, Repository};
use crate::progress::Progress;
use crate::sort::Sorter;

/// What a sweep deleted, or would delete.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Swept {
    pub chunks: u64,
    /// The size of the chunks, the metadata and the temporary files.
    pub bytes: u64,
}

/// Explains why a prune stops at a backup that it would keep and cannot read.
pub(crate) fn explain_unreadable(error: Error, name: &str) -> Error {
    if !error.is::<Fault>() {
        return error;
    }
    error.context(format!("cannot tell which chunks backup {name} needs; first delete it with `--backup {name}`"))
}

impl Repository {
    /// Deletes the backups in `removed`, and all data that those in `kept` do not use. Together they must be all
    /// backups. `lock` is the lock of a prune; without it, nothing is deleted.
    ///
    /// The indexes go first, so that a crash leaves no backup that lacks its data.
    pub(crate) async fn sweep(&self, kept: &[Index], removed: &[String], lock: Option<&Lock>) -> Result<Swept> {
        let mut used = Sorter::default();
        for index in kept {
            for group in &index.groups {
                let mut chunks = self.chunks(index, group.group);
                while let Some(entry) =
                    chunks.try_next().await.map_err(|error| explain_unreadable(error, &index.name))?
                {
                    used.push(&[&self.keys.name(&entry.hash)])?;
                }
            }
        }
        let used_blocks = self.used_blocks(kept).await?;
        let mut inventory = self.inventory().await?;
        let progress = Progress::new("Pruning", None);
        if let Some(lock) = lock {
            lock.confirm().await?;
            self.delete_all(removed.iter().map(|name| Ok((layout::index(name), 0))), Some(lock), &progress).await?;
            self.medium.sync(BACKUPS).await?;
        }

        let unused = inventory.unused(&mut used)?.map(|chunk| chunk.map(|(name, size)| (layout::chunk(&name), size)));
        let (chunks, mut bytes) = self.delete_all(unused, lock, &progress).await?;
        if let Some(mut used) = used_blocks {
            let mut blocks = self.inventory_of(BLOCKS).await?;
            let unused =
                blocks.unused(&mut used)?.map(|block| block.map(|(name, size)| (layout::hashed(BLOCKS, &name), size)));
            bytes = bytes.saturating_add(self.delete_all(unused, lock, &progress).await?.1);
        }

        let mut backups: Vec<_> = self.medium.list(METADATA).map_ok(|entry| entry.name).try_collect().await?;
        backups.retain(|name| layout::is_backup_name(name) && kept.iter().all(|index| index.name != *name));
        for directory in backups.iter().map(|name| layout::metadata(name)).chain([TEMPORARY.to_owned()]) {
            let entries: Vec<_> = self.medium.list(&directory).try_collect().await?;
            let files = entries.into_iter().filter(|entry| !entry.is_directory);
            let files = files.filter(|entry| directory != TEMPORARY || super::medium::is_temporary(&entry.name));
            let files = files.map(|entry| Ok((format!("{directory}/{}", entry.name), entry.size)));
            bytes = bytes.saturating_add(self.delete_all(files, lock, &progress).await?.1);
            if lock.is_some() {
                self.medium.remove_if_empty(&directory);
            }
        }
        Ok(Swept { chunks, bytes })
    }

    /// Deletes objects, given by name and size, if there is a lock. Returns their number and total size.
    async fn delete_all(
        &self,
        objects: impl Iterator<Item = Result<(String, u64)>>,
        lock: Option<&Lock>,
        progress: &Progress,
    ) -> Result<(u64, u64)> {
        let delete = |object: Result<(String, u64)>| async move {
            let (name, size) = object?;
            if let Some(lock) = lock {
                lock.check()?;
                self.medium.delete(&name).await?;
            }
            progress.add(size);
            anyhow::Ok(size)
        };
        let sizes = stream::iter(objects).map(delete).buffer_unordered(PARALLEL_REQUESTS);
        sizes.try_fold((0, 0), async |(count, bytes), size| Ok((count + 1, size.saturating_add(bytes)))).await
    }
}
