//! Finds the files that a restore needs and that the repository lacks.
//!
//! The needed chunks are taken from the metadata itself. So a chunk that a partial backup left out counts as missing,
//! and a lost list of chunks does not matter.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::{Result, bail, ensure};
use cairn_storage_base::types::{GroupId, ROOT_GROUP};
use cairn_storage_meta::archive::chunks_in;
use futures::{StreamExt, TryStreamExt, stream};

use super::group::Group;
use super::search::{Loss, Place, Search};
use crate::progress::Progress;
use crate::repository::{Depth, Fault, Index, Needed, Repository};

/// The most faulty chunks that are tracked. Each takes about 250 bytes of memory.
const MAX_CHUNKS: usize = 4_000_000;
const CONCURRENT_CHUNKS: usize = 16;

/// The missing and damaged parts of one backup.
#[derive(Debug, Default)]
pub struct Damage {
    /// The groups whose metadata cannot be read.
    lost_groups: BTreeMap<GroupId, Fault>,
    chunks: HashMap<[u8; 32], Fault>,
    /// The groups that need one of `chunks`.
    affected_groups: BTreeSet<GroupId>,
}

impl Damage {
    /// Checks a backup, and shows progress on standard error.
    ///
    /// # Errors
    /// The repository cannot be read, or lacks the root group, without which no bucket can be found.
    pub async fn find(repository: &Repository, index: &Index, depth: Depth) -> Result<Self> {
        let mut damage = Self::default();
        let mut needed = damage.check_metadata(repository, index).await?;
        if let Some(fault) = damage.lost_groups.get(&ROOT_GROUP) {
            bail!(
                "backup {} has lost its list of users and buckets: {fault}; choose another backup with --backup",
                index.name
            );
        }
        let mut inventory = repository.inventory().await?;
        let progress = Progress::new("Checking chunks", Some(index.chunk_bytes));
        let chunks = stream::iter(needed.compare(&mut inventory)?).map(|chunk| repository.check_chunk(chunk, depth));
        let mut chunks = chunks.buffer_unordered(CONCURRENT_CHUNKS);
        while let Some(chunk) = chunks.try_next().await? {
            progress.add(chunk.entry.len.into());
            let Some(fault) = chunk.fault else { continue };
            for group in chunk.owners.into_iter().map(GroupId) {
                if !damage.lacks_group(group) {
                    damage.add_chunk(group, chunk.entry.hash, fault.clone())?;
                }
            }
        }
        Ok(damage)
    }

    async fn check_metadata(&mut self, repository: &Repository, index: &Index) -> Result<Needed> {
        let (mut needed, progress) =
            (Needed::default(), Progress::new("Checking metadata", Some(index.metadata_bytes())));
        for group in index.groups.iter().map(|group| group.group) {
            let mut frames = repository.frames(index, group);
            while let Some(frame) = frames.next().await {
                match frame {
                    Ok(frame) => {
                        progress.add(frame.len() as u64);
                        chunks_in(&frame)?.iter().try_for_each(|chunk| needed.add(repository, chunk, group.0))?;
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
    pub fn add_chunk(&mut self, group: GroupId, hash: [u8; 32], fault: Fault) -> Result<()> {
        ensure!(
            self.chunks.len() < MAX_CHUNKS,
            "more than {MAX_CHUNKS} chunks are missing or damaged; check that the repository was copied in full, or \
             restore each bucket with --bucket and --allow-missing"
        );
        self.chunks.insert(hash, fault);
        self.affected_groups.insert(group);
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.lost_groups.is_empty() && self.chunks.is_empty()
    }

    pub fn lacks_group(&self, group: GroupId) -> bool {
        self.lost_groups.contains_key(&group)
    }

    /// Calls `each` for everything that cannot be restored, and at least once unless the backup is intact.
    pub async fn name(&self, repository: &Repository, index: &Index, mut each: impl FnMut(Loss)) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let buckets = Group::unpack(repository, index, ROOT_GROUP).await?.buckets()?;
        let buckets_of = |group: GroupId| buckets.iter().filter(move |bucket| bucket.group == group);
        let whole = |bucket, place, fault: &Fault| Loss { bucket, key: None, place, fault: fault.clone() };
        for (group, fault) in &self.lost_groups {
            buckets_of(*group).for_each(|bucket| each(whole(Some(bucket.name.clone()), Place::Bucket, fault)));
            if buckets_of(*group).next().is_none() {
                each(whole(None, Place::Unlisted, fault));
            }
        }
        let mut named = HashSet::new();
        for id in &self.affected_groups {
            let group = Group::unpack(repository, index, *id).await?;
            for bucket in buckets_of(*id) {
                Search { group: &group, bucket, faults: &self.chunks, named: &mut named, each: &mut each }
                    .run()
                    .await?;
            }
        }
        for (_, fault) in self.chunks.iter().filter(|(hash, _)| !named.contains(*hash)) {
            each(whole(None, Place::Unlisted, fault));
        }
        Ok(())
    }
}
