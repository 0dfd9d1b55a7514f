//! Pure decisions of the placement check.

use cairn_storage_base::types::{ChunkId, ClusterMap, DataLayout, DiskEntry, DiskId, Epoch, Slot, StorageForm};

/// Returns the epoch of the last cluster map that changed the form or the assigned disks of any chunk.
pub fn last_assignment_epoch(layout: &DataLayout) -> Epoch {
    layout
        .tables_for_new_pieces()
        .flat_map(|(_, table)| table.rows())
        .map(|row| row.epoch)
        .fold(layout.epoch, Epoch::max)
}

/// Where a piece is, relative to its row.
#[derive(Debug, PartialEq, Eq)]
pub enum PlacementClass {
    /// Nothing is to be checked: `relocate` finds the shards of a retiring scheme itself, and a disk that is filling
    /// its slot has its pieces from the other slots or from writes under the current map.
    Exempt,
    /// The piece does not belong on this disk.
    Misplaced,
    Assigned {
        /// The pieces that the other usable, filled slots must have, starting with the next slot.
        others: Vec<(DiskId, ChunkId)>,
        /// Whether another usable slot is filling.
        is_filling: bool,
    },
}

/// Determines the place of the piece `id` of `len` bytes on `disk`.
pub fn classify_placement(map: &ClusterMap, disk: DiskId, id: ChunkId, len: u32) -> PlacementClass {
    let layout = &map.layout;
    let form = id.form();
    let row = layout.table(form).map(|table| table.row_of(&id));
    if row.is_some() && matches!(form, StorageForm::Shards(scheme) if layout.scheme() != Some(scheme)) {
        return PlacementClass::Exempt;
    }
    let own_slot = row.and_then(|row| row.slot_of(disk)).filter(|_| layout.belongs_on(&id, len, disk));
    let (Some(row), Some(own_slot)) = (row, own_slot) else { return PlacementClass::Misplaced };
    if row.slots[own_slot].filling {
        return PlacementClass::Exempt;
    }
    let is_usable = |slot: &Slot| map.disk(slot.disk).is_some_and(DiskEntry::accepts_chunks);
    let mut others = Vec::new();
    let mut is_filling = false;
    for position in (own_slot + 1..row.slots.len()).chain(0..own_slot) {
        match &row.slots[position] {
            slot if !is_usable(slot) => {}
            slot if slot.filling => is_filling = true,
            slot => others.extend(id.piece_id(form, position).map(|piece| (slot.disk, piece))),
        }
    }
    PlacementClass::Assigned { others, is_filling }
}

#[cfg(test)]
mod tests {
    use cairn_storage_base::types::{DiskState, ErasureScheme, GroupId, ShardTable};

    use super::*;
    use crate::MaintenanceNode;
    use crate::fake::{FakeRepairNode, disk_id, one_row_table};

    #[test]
    fn a_piece_is_compared_with_the_following_usable_and_filled_slots() {
        let scheme = ErasureScheme::new(3, 2).unwrap();
        let chunk = ChunkId::from_content(GroupId(1), b"x");
        let shard = |index| chunk.piece_id(StorageForm::Shards(scheme), index).unwrap();
        let mut map = ClusterMap::clone(&FakeRepairNode::with_one_row().client().map());
        map.layout.shards = Some(ShardTable { scheme, table: one_row_table(1, &[1, 2, 3, 4, 5], &[5]) });
        map.disks[0].state = DiskState::Out;
        let others = vec![(disk_id(4), shard(3)), (disk_id(2), shard(1))];
        assert_eq!(
            classify_placement(&map, disk_id(3), shard(2), 9),
            PlacementClass::Assigned { others, is_filling: true }
        );
        assert_eq!(classify_placement(&map, disk_id(3), shard(1), 9), PlacementClass::Misplaced);
        assert_eq!(classify_placement(&map, disk_id(5), shard(4), 9), PlacementClass::Exempt);
        let others = vec![(disk_id(2), chunk)];
        assert_eq!(
            classify_placement(&map, disk_id(3), chunk, 9),
            PlacementClass::Assigned { others, is_filling: false }
        );
        assert_eq!(
            classify_placement(&map, disk_id(3), chunk, 1 << 20),
            PlacementClass::Misplaced,
            "it should be shards"
        );

        map.layout.retiring.extend(map.layout.shards.take());
        assert_eq!(classify_placement(&map, disk_id(3), shard(1), 9), PlacementClass::Exempt);
        map.layout.retiring.clear();
        assert_eq!(
            classify_placement(&map, disk_id(3), shard(2), 9),
            PlacementClass::Misplaced,
            "its scheme is forgotten"
        );
    }
}
