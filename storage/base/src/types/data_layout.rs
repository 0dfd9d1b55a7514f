//! The part of the cluster map that decides how data is protected: failures to survive, forms and placement tables.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ChunkId, ClusterLevel, DiskId, Epoch, ErasureScheme, PlacementTable, StorageForm};

/// How a cluster protects its data. The default is the behaviour below cluster level 3: one failure, three copies,
/// placed by rendezvous hashing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLayout {
    /// How many simultaneous failures the operator wants the cluster to survive: 1 or 2.
    pub failures: u8,
    /// The form that the operator chose. A scheme takes effect, in `shards`, once the cluster has the disks for it.
    pub redundancy: StorageForm,
    /// The epoch of the cluster map in which `copies` was created, or `shards` last got another scheme or none.
    pub epoch: Epoch,
    /// The placement of copies; `None` under rendezvous hashing.
    pub copies: Option<Arc<PlacementTable>>,
    /// The scheme in which long chunks are stored now. Needs `copies`.
    pub shards: Option<ShardTable>,
    /// Earlier schemes whose shards are still read and converted, but no longer written. Their rows do not change.
    pub retiring: Vec<ShardTable>,
    /// The copies beyond three that short chunks need to survive as many failures as the shards. This field and the next
    /// are of cluster level 5, so `map_codec` encodes them apart.
    #[serde(skip)]
    pub extra_copies: u8,
    /// The disks that have less space for chunks than their weights suggest, each with the thousandths of its weight
    /// that count in the placement tables.
    #[serde(skip)]
    pub shares: Vec<(DiskId, u16)>,
}

/// A scheme with the placement of its shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardTable {
    pub scheme: ErasureScheme,
    pub table: Arc<PlacementTable>,
}

impl Default for DataLayout {
    fn default() -> Self {
        let copies = None;
        let shards = None;
        let retiring = Vec::new();
        let shares = Vec::new();
        let redundancy = StorageForm::Copies;
        Self { failures: 1, redundancy, epoch: Epoch(0), copies, shards, retiring, extra_copies: 0, shares }
    }
}

impl DataLayout {
    /// The share of a disk that is not in [`Self::shares`].
    pub const FULL_SHARE: u16 = 1000;

    /// The lowest cluster level at which a map with this layout may be stored or sent.
    pub fn required_level(&self) -> ClusterLevel {
        match self {
            _ if self.extra_copies > 0 || !self.shares.is_empty() => ClusterLevel::V5,
            _ if *self == Self::default() => ClusterLevel::V1,
            _ => ClusterLevel::V3,
        }
    }

    /// The number of copies of a chunk in a cluster with enough disks.
    #[inline]
    pub fn target_copy_count(&self) -> usize {
        (3 + usize::from(self.extra_copies)).min(ErasureScheme::MAX_WIDTH)
    }

    /// Returns the thousandths of the disk's weight that count in the placement tables.
    pub fn disk_share(&self, disk: DiskId) -> u16 {
        self.shares.iter().find(|(id, _)| *id == disk).map_or(Self::FULL_SHARE, |(_, share)| *share)
    }

    /// Whether tables place the chunks, rather than rendezvous hashing.
    #[inline]
    pub fn uses_ranges(&self) -> bool {
        self.copies.is_some()
    }

    /// The scheme of which disks accept shards.
    #[inline]
    pub fn scheme(&self) -> Option<ErasureScheme> {
        self.shards.as_ref().map(|shards| shards.scheme)
    }

    /// Returns the form that a chunk of `stored_len` bytes (after encryption) should have.
    #[inline]
    pub fn form_for(&self, stored_len: u32) -> StorageForm {
        self.scheme()
            .filter(|scheme| scheme.is_long_enough_to_shard(stored_len))
            .map_or(StorageForm::Copies, StorageForm::Shards)
    }

    /// Returns the tables that take new pieces: that of the current scheme, if any, then that of copies.
    pub fn tables_for_new_pieces(&self) -> impl Iterator<Item = (StorageForm, &PlacementTable)> {
        let shards = self.shards.iter().map(|shards| (StorageForm::Shards(shards.scheme), &*shards.table));
        shards.chain(self.copies.iter().map(|table| (StorageForm::Copies, &**table)))
    }

    /// Returns all tables in the order in which readers try them: the current ones, then the retiring ones.
    pub fn tables(&self) -> impl Iterator<Item = (StorageForm, &PlacementTable)> {
        self.tables_for_new_pieces()
            .chain(self.retiring.iter().map(|shards| (StorageForm::Shards(shards.scheme), &*shards.table)))
    }

    /// Returns the table of a current or retiring form.
    pub fn table(&self, form: StorageForm) -> Option<&PlacementTable> {
        self.tables().find(|(table_form, _)| *table_form == form).map(|(_, table)| table)
    }

    /// Whether a piece of `len` bytes belongs on `disk` for good: it has the right form, and its slot is that disk's.
    /// Always false under rendezvous hashing.
    pub fn belongs_on(&self, piece: &ChunkId, len: u32, disk: DiskId) -> bool {
        let position = |form| self.table(form).and_then(|table| table.row_of(piece).slot_of(disk));
        match piece.shard() {
            Some(shard) => self.scheme() == Some(shard.scheme()) && position(piece.form()) == Some(shard.index()),
            None => self.form_for(len) == StorageForm::Copies && position(StorageForm::Copies).is_some(),
        }
    }

    /// Returns an epoch that rises whenever the form or the assigned disks of a chunk change. Two nodes that compute
    /// the same epoch agree on where the chunk belongs.
    pub fn assignment_epoch(&self, id: &ChunkId) -> Epoch {
        self.tables_for_new_pieces().map(|(_, table)| table.row_of(id).epoch).fold(self.epoch, Epoch::max)
    }
}
