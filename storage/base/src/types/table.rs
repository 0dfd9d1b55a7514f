//! The placement table: which disks store each range of chunk hashes. Plain data; the balancer changes it.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ChunkId, DiskId, Epoch, ErasureScheme};

/// The assignment of hash ranges to disks, for one form. Row `n` covers the hashes whose top bits are `n`, so doubling
/// the rows moves nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementTable {
    rows: Vec<PlacementRow>,
}

/// The disks of one hash range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlacementRow {
    /// The epoch of the cluster map in which a slot last got another disk or began to fill.
    pub epoch: Epoch,
    /// The assigned disks, which are distinct. In a table of shards, slot `i` stores shard `i`.
    pub slots: Vec<Slot>,
    /// The disks that lost a slot and may still have its pieces.
    pub leaving: Vec<Leaver>,
}

/// A disk that is assigned to a row. It may be out or removed, if no other disk can take its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    pub disk: DiskId,
    /// Whether the disk has yet to fetch the pieces that were written before it got the slot. It takes new ones.
    pub filling: bool,
}

/// A disk that lost its slot in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leaver {
    pub disk: DiskId,
    /// The slot that the disk had, and so the index of its shards.
    pub position: u8,
}

impl PlacementRow {
    /// Returns the slot that is assigned to `disk`.
    #[inline]
    pub fn slot_of(&self, disk: DiskId) -> Option<usize> {
        self.slots.iter().position(|slot| slot.disk == disk)
    }

    /// Returns each disk that the row names with its slot: the assigned disks in order, then the leaving ones.
    pub fn assigned_and_leaving_disks(&self) -> impl Iterator<Item = (DiskId, usize)> + '_ {
        let assigned = self.slots.iter().zip(0..).map(|(slot, position)| (slot.disk, position));
        assigned.chain(self.leaving.iter().map(|leaver| (leaver.disk, leaver.position.into())))
    }
}

impl PlacementTable {
    pub const MAX_ROWS: usize = 1 << 16;

    /// Returns `None` unless the number of rows is a power of two up to [`Self::MAX_ROWS`], and no row has more than
    /// [`ErasureScheme::MAX_WIDTH`] slots.
    pub fn new(rows: Vec<PlacementRow>) -> Option<Self> {
        let fits = rows.iter().all(|row| row.slots.len() <= ErasureScheme::MAX_WIDTH);
        (fits && rows.len().is_power_of_two() && rows.len() <= Self::MAX_ROWS).then_some(Self { rows })
    }

    #[inline]
    pub fn rows(&self) -> &[PlacementRow] {
        &self.rows
    }

    pub fn rows_mut(&mut self) -> &mut [PlacementRow] {
        &mut self.rows
    }

    /// Returns the number of the row that covers a chunk or any of its pieces.
    #[inline]
    pub fn row_number_of(&self, id: &ChunkId) -> usize {
        (usize::from(u16::from_be_bytes([id.hash[0], id.hash[1]])) * self.rows.len()) >> 16
    }

    /// Returns the row that covers a chunk or any of its pieces.
    #[inline]
    pub fn row_of(&self, id: &ChunkId) -> &PlacementRow {
        &self.rows[self.row_number_of(id)]
    }

    /// Returns the ids in row `row_number` that have the group, and the shard if any, of `template`.
    pub fn id_span(&self, row_number: usize, template: ChunkId) -> RangeInclusive<ChunkId> {
        let step = Self::MAX_ROWS / self.rows.len();
        let bound = |top: usize, rest: u8| {
            let mut hash = [rest; 32];
            hash[..2].copy_from_slice(&(top as u16).to_be_bytes());
            ChunkId { group: template.group, hash }
        };
        bound(row_number * step, 0)..=bound((row_number + 1) * step - 1, 0xff)
    }
}

/// The encoding of a [`PlacementTable`] at cluster level 3. Rows refer to disks by their index in `disks`.
#[derive(Serialize, Deserialize)]
struct EncodedTable {
    disks: Vec<DiskId>,
    rows: Vec<EncodedRow>,
}

#[derive(Serialize, Deserialize)]
struct EncodedRow {
    epoch: Epoch,
    /// Twice the disk's index, plus one if the slot is filling.
    slots: Vec<usize>,
    leaving: Vec<(usize, u8)>,
}

impl Serialize for PlacementTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut disks = Vec::new();
        let mut indexes = HashMap::new();
        let mut index = |disk: DiskId| {
            *indexes.entry(disk).or_insert_with(|| {
                disks.push(disk);
                disks.len() - 1
            })
        };
        let rows = self.rows.iter().map(|row| EncodedRow {
            epoch: row.epoch,
            slots: row.slots.iter().map(|slot| 2 * index(slot.disk) + usize::from(slot.filling)).collect(),
            leaving: row.leaving.iter().map(|leaver| (index(leaver.disk), leaver.position)).collect(),
        });
        let rows = rows.collect();
        EncodedTable { disks, rows }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PlacementTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let EncodedTable { disks, rows } = EncodedTable::deserialize(deserializer)?;
        let slot = |slot: usize| Some(Slot { disk: *disks.get(slot / 2)?, filling: slot % 2 == 1 });
        let leaver = |(disk, position): (usize, u8)| Some(Leaver { disk: *disks.get(disk)?, position });
        let rows = rows.into_iter().map(|row| {
            Some(PlacementRow {
                epoch: row.epoch,
                slots: row.slots.into_iter().map(slot).collect::<Option<_>>()?,
                leaving: row.leaving.into_iter().map(leaver).collect::<Option<_>>()?,
            })
        });
        let table = rows.collect::<Option<_>>().and_then(Self::new);
        table.ok_or_else(|| serde::de::Error::custom("malformed placement table"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::GroupId;

    proptest! {
        #[test]
        fn a_chunk_lies_in_the_span_of_its_own_row_only(hash: [u8; 32], bits in 0..=10u32) {
            let table = PlacementTable::new(vec![PlacementRow::default(); 1 << bits]).unwrap();
            let id = ChunkId { group: GroupId(2), hash };
            let rows: Vec<_> = (0..1 << bits).filter(|row| table.id_span(*row, id).contains(&id)).collect();
            prop_assert_eq!(rows, [table.row_number_of(&id)]);
        }
    }
}
