//! Pure decisions of the placement check.

use cairn_storage_base::types::{ChunkId, ClusterMap, DataLayout, DiskEntry, DiskId, Epoch, Form, Slot};

/// Returns the epoch of the last cluster map that changed the form or the assigned disks of any chunk.
pub fn last_assignment(layout: &DataLayout) -> Epoch {
    layout.current_tables().flat_map(|(_, table)| table.rows()).map(|row| row.epoch).fold(layout.epoch, Epoch::max)
}

/// Where a piece is, relative to its row.
#[derive(Debug, PartialEq, Eq)]
pub enum Place {
    /// Nothing is to be checked: `relocate` finds the shards of a retiring scheme itself, and a disk that is filling
    /// its slot has its pieces from the other slots or from writes under the current map.
    Exempt,
    /// The piece does not belong on this disk.
    Wrong,
    Right {
        /// The pieces that the other usable, filled slots must have, starting with the next slot.
        others: Vec<(DiskId, ChunkId)>,
        /// Whether another usable slot is filling.
        is_filling: bool,
    },
}

/// Determines the place of the piece `id` of `len` bytes on `disk`.
pub fn place(map: &ClusterMap, disk: DiskId, id: ChunkId, len: u32) -> Place {
    let (layout, form) = (&map.layout, id.form());
    let row = layout.table(form).map(|table| table.row_of(&id));
    if row.is_some() && matches!(form, Form::Shards(scheme) if layout.scheme() != Some(scheme)) {
        return Place::Exempt;
    }
    let own = row.and_then(|row| row.position(disk)).filter(|_| layout.belongs_on(&id, len, disk));
    let (Some(row), Some(own)) = (row, own) else { return Place::Wrong };
    if row.slots[own].filling {
        return Place::Exempt;
    }
    let is_usable = |slot: &Slot| map.disk(slot.disk).is_some_and(DiskEntry::accepts_chunks);
    let (mut others, mut is_filling) = (Vec::new(), false);
    for position in (own + 1..row.slots.len()).chain(0..own) {
        match &row.slots[position] {
            slot if !is_usable(slot) => {}
            slot if slot.filling => is_filling = true,
            slot => others.extend(id.piece(form, position).map(|piece| (slot.disk, piece))),
        }
    }
    Place::Right { others, is_filling }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{DiskState, GroupId, Scheme, ShardTable};

    use super::*;
    use crate::World;
    use crate::fake::{Fake, disk_id, table};

    #[test]
    fn a_piece_is_compared_with_the_following_usable_and_filled_slots() {
        let (scheme, chunk) = (Scheme::new(3, 2).unwrap(), ChunkId::of(GroupId(1), b"x"));
        let shard = |index| chunk.piece(Form::Shards(scheme), index).unwrap();
        let mut map = ClusterMap::clone(&Fake::with_one_row().client().map());
        map.layout.shards = Some(ShardTable { scheme, table: table(1, &[1, 2, 3, 4, 5], &[5]) });
        map.disks[0].state = DiskState::Out;
        let others = vec![(disk_id(4), shard(3)), (disk_id(2), shard(1))];
        assert_eq!(place(&map, disk_id(3), shard(2), 9), Place::Right { others, is_filling: true });
        assert_eq!(place(&map, disk_id(3), shard(1), 9), Place::Wrong);
        assert_eq!(place(&map, disk_id(5), shard(4), 9), Place::Exempt);
        let others = vec![(disk_id(2), chunk)];
        assert_eq!(place(&map, disk_id(3), chunk, 9), Place::Right { others, is_filling: false });
        assert_eq!(place(&map, disk_id(3), chunk, 1 << 20), Place::Wrong, "it should be shards");

        map.layout.retiring.extend(map.layout.shards.take());
        assert_eq!(place(&map, disk_id(3), shard(1), 9), Place::Exempt);
        map.layout.retiring.clear();
        assert_eq!(place(&map, disk_id(3), shard(2), 9), Place::Wrong, "its scheme is forgotten");
    }
}
