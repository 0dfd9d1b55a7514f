//! Orders the chunks that a restore copies.
//!
//! A cluster places chunks by ranges of their hashes, so in hash order one row of disks would work while the others
//! wait. The order of the chunks' names in the repository is unrelated to their hashes. It is also the order in which a
//! backup writes them.

use anyhow::Result;
use cairn_storage_base::types::{ChunkId, GroupId};

use super::Repository;
use crate::sort::{ExternalSorter, take_field};

/// A set of chunks. Beyond a few MiB it moves to temporary files, where each chunk takes 44 bytes.
#[derive(Default)]
pub struct RestoreChunkQueue(ExternalSorter<44>);

impl RestoreChunkQueue {
    pub fn push(&mut self, repository: &Repository, id: ChunkId) -> Result<()> {
        self.0.push(&[&repository.keys.keyed_hash(&id.hash)[..8], &id.hash, &id.group.0.to_be_bytes()])
    }

    /// Returns each chunk once, in the order of their names.
    pub fn iter_in_name_order(&mut self) -> Result<impl Iterator<Item = Result<ChunkId>> + '_> {
        Ok(self.0.iter_sorted()?.map(|record| decode_chunk_id(&record?[8..])))
    }
}

fn decode_chunk_id(mut record: &[u8]) -> Result<ChunkId> {
    let hash = take_field(&mut record)?;
    Ok(ChunkId { group: GroupId(u32::from_be_bytes(take_field(&mut record)?)), hash })
}
