//! The placement table: which disks store each range of chunk hashes. Plain data; the balancer changes it.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ChunkId, DiskId, Epoch, Scheme};

/// The assignment of hash ranges to disks, for one form. Row `n` covers the hashes whose top bits are `n`, so doubling
/// the rows moves nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    rows: Vec<Row>,
}

/// The disks of one hash range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Row {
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

impl Row {
    /// Returns the slot that is assigned to `disk`.
    #[inline]
    pub fn position(&self, disk: DiskId) -> Option<usize> {
        self.slots.iter().position(|slot| slot.disk == disk)
    }

    /// Returns each disk that the row names with its slot: the assigned disks in order, then the leaving ones.
    pub fn holders(&self) -> impl Iterator<Item = (DiskId, usize)> + '_ {
        let assigned = self.slots.iter().zip(0..).map(|(slot, position)| (slot.disk, position));
        assigned.chain(self.leaving.iter().map(|leaver| (leaver.disk, leaver.position.into())))
    }
}

impl Table {
    pub const MAX_ROWS: usize = 1 << 16;

    /// Returns `None` unless the number of rows is a power of two up to [`Self::MAX_ROWS`], and no row has more than
    /// [`Scheme::MAX_WIDTH`] slots.
    pub fn new(rows: Vec<Row>) -> Option<Self> {
        let fits = rows.iter().all(|row| row.slots.len() <= Scheme::MAX_WIDTH);
        (fits && rows.len().is_power_of_two() && rows.len() <= Self::MAX_ROWS).then_some(Self { rows })
    }

    #[inline]
    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    pub fn rows_mut(&mut self) -> &mut [Row] {
        &mut self.rows
    }

    /// Returns the number of the row that covers a chunk or any of its pieces.
    #[inline]
    pub fn number_of(&self, id: &ChunkId) -> usize {
        (usize::from(u16::from_be_bytes([id.hash[0], id.hash[1]])) * self.rows.len()) >> 16
    }

    /// Returns the row that covers a chunk or any of its pieces.
    #[inline]
    pub fn row_of(&self, id: &ChunkId) -> &Row {
        &self.rows[self.number_of(id)]
    }

    /// Returns the ids in row `number` that have the group, and the shard if any, of `like`.
    pub fn id_span(&self, number: usize, like: ChunkId) -> RangeInclusive<ChunkId> {
        let step = Self::MAX_ROWS / self.rows.len();
        let bound = |top: usize, rest: u8| {
            let mut hash = [rest; 32];
            hash[..2].copy_from_slice(&(top as u16).to_be_bytes());
            ChunkId { group: like.group, hash }
        };
        bound(number * step, 0)..=bound((number + 1) * step - 1, 0xff)
    }
}

/// The encoding of a [`Table`] at cluster level 3. Rows refer to disks by their index in `disks`.
#[derive(Serialize, Deserialize)]
struct Encoded {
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

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (mut disks, mut indexes) = (Vec::new(), HashMap::new());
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
        Encoded { disks, rows }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Table {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Encoded { disks, rows } = Encoded::deserialize(deserializer)?;
        let slot = |slot: usize| Some(Slot { disk: *disks.get(slot / 2)?, filling: slot % 2 == 1 });
        let leaver = |(disk, position): (usize, u8)| Some(Leaver { disk: *disks.get(disk)?, position });
        let rows = rows.into_iter().map(|row| {
            Some(Row {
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
            let table = Table::new(vec![Row::default(); 1 << bits]).unwrap();
            let id = ChunkId { group: GroupId(2), hash };
            let rows: Vec<_> = (0..1 << bits).filter(|row| table.id_span(*row, id).contains(&id)).collect();
            prop_assert_eq!(rows, [table.number_of(&id)]);
        }
    }
}
