//! The order in which a disk fills its new slots: the rows that are closest to losing data come first. Pure.

use cairn_storage_base::types::{ClusterMap, DiskId, PlacementRow, StorageForm};

/// Returns the form and number of each row of the current tables in which the slot of `disk` is filling. Rows with the
/// fewest [`count_spare_pieces`] come first; equally weak rows keep the order of the tables.
pub fn rows_in_fill_order(map: &ClusterMap, disk: DiskId, is_up: impl Fn(DiskId) -> bool) -> Vec<(StorageForm, usize)> {
    let mut filling = Vec::new();
    for (form, table) in map.layout.tables_for_new_pieces() {
        for (number, row) in table.rows().iter().enumerate() {
            if row.slots.iter().any(|slot| slot.disk == disk && slot.filling) {
                filling.push((count_spare_pieces(form, row, &is_up), form, number));
            }
        }
    }
    filling.sort_by_key(|(spare, ..)| *spare);
    filling.into_iter().map(|(_, form, number)| (form, number)).collect()
}

/// Returns how many more pieces the chunks of a row can lose and stay readable; negative if they are unreadable now.
/// Counts the complete slots and the leavers whose disks are up. Two holders of the same shard count once.
pub fn count_spare_pieces(form: StorageForm, row: &PlacementRow, is_up: impl Fn(DiskId) -> bool) -> isize {
    let is_filling =
        |disk, position: usize| row.slots.get(position).is_some_and(|slot| slot.disk == disk && slot.filling);
    let holders =
        row.assigned_and_leaving_disks().filter(|(disk, position)| !is_filling(*disk, *position) && is_up(*disk));
    let (mut pieces, needed): (Vec<_>, _) = match form {
        StorageForm::Copies => (holders.map(|(disk, _)| (Some(disk), 0)).collect(), 1),
        StorageForm::Shards(scheme) => (holders.map(|(_, position)| (None, position)).collect(), scheme.data_shards()),
    };
    pieces.sort_unstable();
    pieces.dedup();
    pieces.len() as isize - needed as isize
}

#[cfg(test)]
mod tests {
    use cairn_storage_testing::fixtures::disk_id;
    use std::sync::Arc;

    use cairn_storage_base::types::{ErasureScheme, Leaver, PlacementTable, ShardTable, Slot};

    use super::*;

    /// A row in which disk 1 is filling, and each leaver had the given slot.
    fn row(slots: &[u8], leaving: &[(u8, u8)]) -> PlacementRow {
        PlacementRow {
            slots: slots.iter().map(|number| Slot { disk: disk_id(*number), filling: *number == 1 }).collect(),
            leaving: leaving.iter().map(|&(number, position)| Leaver { disk: disk_id(number), position }).collect(),
            ..PlacementRow::default()
        }
    }

    #[test]
    fn the_rows_with_the_fewest_spare_pieces_come_first() {
        let scheme = ErasureScheme::new(2, 2).unwrap();
        let copies =
            vec![row(&[1, 2, 3], &[(4, 0)]), row(&[2, 3, 4], &[]), row(&[1, 2, 3], &[(9, 0)]), row(&[1, 2, 9], &[])];
        // The leaver has the same shard as disk 2, so it adds no spare piece.
        let shards = vec![row(&[1, 2, 3, 4], &[(5, 1)]), row(&[1, 2, 9, 8], &[])];
        let mut map = ClusterMap::default();
        map.layout.copies = PlacementTable::new(copies).map(Arc::new);
        map.layout.shards = Some(ShardTable { scheme, table: Arc::new(PlacementTable::new(shards).unwrap()) });
        let copies = StorageForm::Copies;
        let shards = StorageForm::Shards(scheme);
        let order = rows_in_fill_order(&map, disk_id(1), |id| id < disk_id(8));
        assert_eq!(order, [(shards, 1), (copies, 3), (shards, 0), (copies, 2), (copies, 0)]);
        assert_eq!(rows_in_fill_order(&map, disk_id(2), |_| true), []);
    }
}
