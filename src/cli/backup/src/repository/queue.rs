//! Orders the chunks that a restore copies.
//!
//! A cluster places chunks by ranges of their hashes, so in hash order one row of disks would work while the others
//! wait. The order of the chunks' names in the repository is unrelated to their hashes. It is also the order in which a
//! backup writes them.

use anyhow::Result;
use cairn_storage_base::types::{ChunkId, GroupId};

use super::Repository;
use crate::sort::{Sorter, field};

/// A set of chunks. Beyond a few MiB it moves to temporary files, where each chunk takes 44 bytes.
#[derive(Default)]
pub struct ChunkQueue(Sorter<44>);

impl ChunkQueue {
    pub fn push(&mut self, repository: &Repository, id: ChunkId) -> Result<()> {
        self.0.push(&[&repository.keys.name(&id.hash)[..8], &id.hash, &id.group.0.to_be_bytes()])
    }

    /// Returns each chunk once, in the order of their names.
    pub fn ordered(&mut self) -> Result<impl Iterator<Item = Result<ChunkId>> + '_> {
        Ok(self.0.sorted()?.map(|record| decode(&record?[8..])))
    }
}

fn decode(mut record: &[u8]) -> Result<ChunkId> {
    let hash = field(&mut record)?;
    Ok(ChunkId { group: GroupId(u32::from_be_bytes(field(&mut record)?)), hash })
}
