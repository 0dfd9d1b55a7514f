//! Finds the files that a restore needs and that the repository lacks.
//!
//! The needed chunks are taken from the metadata itself. So a chunk that a partial backup left out counts as missing,
//! and a lost list of chunks does not matter.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::{Result, bail, ensure};
use cairn_storage_base::types::{GroupId, ROOT_GROUP};
use cairn_storage_meta::archive::list_frame_chunks;
use futures::{StreamExt, TryStreamExt, stream};

use super::group::UnpackedGroup;
use super::search::{BackupLoss, LossKind, LossSearch};
use crate::progress::ByteProgress;
use crate::repository::{BackupIndex, CheckDepth, NeededChunkSet, Repository, RepositoryFault};

/// The most faulty chunks that are tracked. Each takes about 250 bytes of memory.
const MAX_FAULTY_CHUNKS: usize = 4_000_000;
const CONCURRENT_CHUNK_CHECKS: usize = 16;

/// The missing and damaged parts of one backup.
#[derive(Debug, Default)]
pub struct BackupDamage {
    /// The groups whose metadata cannot be read.
    lost_groups: BTreeMap<GroupId, RepositoryFault>,
    faulty_chunks: HashMap<[u8; 32], RepositoryFault>,
    /// The groups that need one of `faulty_chunks`.
    affected_groups: BTreeSet<GroupId>,
}

impl BackupDamage {
    /// Checks a backup, and shows progress on standard error.
    ///
    /// # Errors
    /// The repository cannot be read, or lacks the root group, without which no bucket can be found.
    pub async fn check_backup(repository: &Repository, index: &BackupIndex, depth: CheckDepth) -> Result<Self> {
        let mut damage = Self::default();
        let mut needed = damage.collect_chunks_and_lost_groups(repository, index).await?;
        if let Some(fault) = damage.lost_groups.get(&ROOT_GROUP) {
            bail!(
                "backup {} has lost its list of users and buckets: {fault}; choose another backup with --backup",
                index.name
            );
        }
        let mut inventory = repository.list_stored_chunks().await?;
        let progress = ByteProgress::new("Checking chunks", Some(index.chunk_bytes));
        let chunks = stream::iter(needed.compare_with(&mut inventory)?)
            .map(|chunk| repository.verify_chunk_if_deep_check(chunk, depth));
        let mut chunks = chunks.buffer_unordered(CONCURRENT_CHUNK_CHECKS);
        while let Some(chunk) = chunks.try_next().await? {
            progress.add_bytes(chunk.entry.len.into());
            let Some(fault) = chunk.fault else { continue };
            for group in chunk.owners.into_iter().map(GroupId) {
                if !damage.lacks_group(group) {
                    damage.add_faulty_chunk(group, chunk.entry.hash, fault.clone())?;
                }
            }
        }
        Ok(damage)
    }

    async fn collect_chunks_and_lost_groups(
        &mut self,
        repository: &Repository,
        index: &BackupIndex,
    ) -> Result<NeededChunkSet> {
        let mut needed = NeededChunkSet::default();
        let progress = ByteProgress::new("Checking metadata", Some(index.metadata_bytes()));
        for group in index.groups.iter().map(|group| group.group) {
            let mut frames = repository.stream_frames(index, group);
            while let Some(frame) = frames.next().await {
                match frame {
                    Ok(frame) => {
                        progress.add_bytes(frame.len() as u64);
                        list_frame_chunks(&frame)?
                            .iter()
                            .try_for_each(|chunk| needed.add(repository, chunk, group.0))?;
                    }
                    Err(error) => {
                        self.lost_groups.insert(group, error.downcast()?);
                        break;
                    }
                }
            }
        }
        Ok(needed)
    }

    /// Records that `group` needs a chunk that cannot be read.
    pub fn add_faulty_chunk(&mut self, group: GroupId, hash: [u8; 32], fault: RepositoryFault) -> Result<()> {
        ensure!(
            self.faulty_chunks.len() < MAX_FAULTY_CHUNKS,
            "more than {MAX_FAULTY_CHUNKS} chunks are missing or damaged; check that the repository was copied in full, or \
             restore each bucket with --bucket and --allow-missing"
        );
        self.faulty_chunks.insert(hash, fault);
        self.affected_groups.insert(group);
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.lost_groups.is_empty() && self.faulty_chunks.is_empty()
    }

    pub fn lacks_group(&self, group: GroupId) -> bool {
        self.lost_groups.contains_key(&group)
    }

    /// Calls `on_loss` for everything that cannot be restored, and at least once unless the backup is intact.
    pub async fn for_each_loss(
        &self,
        repository: &Repository,
        index: &BackupIndex,
        mut on_loss: impl FnMut(BackupLoss),
    ) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let buckets = UnpackedGroup::unpack_to_temp_dir(repository, index, ROOT_GROUP).await?.list_buckets()?;
        let buckets_of = |group: GroupId| buckets.iter().filter(move |bucket| bucket.group == group);
        let keyless_loss =
            |bucket, place, fault: &RepositoryFault| BackupLoss { bucket, key: None, place, fault: fault.clone() };
        for (group, fault) in &self.lost_groups {
            buckets_of(*group)
                .for_each(|bucket| on_loss(keyless_loss(Some(bucket.name.clone()), LossKind::Bucket, fault)));
            if buckets_of(*group).next().is_none() {
                on_loss(keyless_loss(None, LossKind::Unlisted, fault));
            }
        }
        let mut reported_chunks = HashSet::new();
        for id in &self.affected_groups {
            let group = UnpackedGroup::unpack_to_temp_dir(repository, index, *id).await?;
            for bucket in buckets_of(*id) {
                LossSearch {
                    group: &group,
                    bucket,
                    faults: &self.faulty_chunks,
                    reported_chunks: &mut reported_chunks,
                    on_loss: &mut on_loss,
                }
                .run()
                .await?;
            }
        }
        for (_, fault) in self.faulty_chunks.iter().filter(|(hash, _)| !reported_chunks.contains(*hash)) {
            on_loss(keyless_loss(None, LossKind::Unlisted, fault));
        }
        Ok(())
    }
}
