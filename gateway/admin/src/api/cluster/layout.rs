//! What the placement tables and the redundancy mean for the status, and for draining and removing disks. No I/O.

use std::collections::HashSet;

use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId, DiskState, NodeId, PlacementRow, StorageForm};

use crate::api::health::count_with_noun;

/// The number of rows in the current tables, and of those that have each kind of unfinished work.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    pub total: u64,
    /// A disk is fetching the row's pieces.
    pub filling: u64,
    /// A disk that is not out is handing the row's pieces over.
    pub leaving: u64,
    /// A slot is assigned to a disk that takes no data.
    pub vacant: u64,
}

impl RowCounts {
    pub fn from_map(map: &ClusterMap) -> Self {
        let disks_where = |predicate: fn(&DiskEntry) -> bool| -> HashSet<DiskId> {
            map.disks.iter().filter(|disk| predicate(disk)).map(|disk| disk.id).collect()
        };
        let accepting = disks_where(DiskEntry::accepts_chunks);
        let out = disks_where(|disk| disk.state == DiskState::Out);
        let mut rows = Self::default();
        for row in current_rows(map) {
            rows.total += 1;
            rows.filling += u64::from(row.slots.iter().any(|slot| slot.filling && accepting.contains(&slot.disk)));
            rows.leaving += u64::from(row.leaving.iter().any(|leaver| !out.contains(&leaver.disk)));
            rows.vacant += u64::from(row.slots.iter().any(|slot| !accepting.contains(&slot.disk)));
        }
        rows
    }

    pub fn is_moving(&self) -> bool {
        self.filling + self.leaving + self.vacant > 0
    }
}

fn current_rows(map: &ClusterMap) -> impl Iterator<Item = &PlacementRow> {
    map.layout.tables_for_new_pieces().flat_map(|(_, table)| table.rows())
}

fn accepting_disk_count(map: &ClusterMap) -> usize {
    map.disks.iter().filter(|disk| disk.accepts_chunks()).count()
}

/// Returns a warning if the loss of one node stops the cluster. The check looks at the nodes that can take voters, not at
/// the current voters, so the warning appears before any voter moves.
fn too_few_nodes_warning(map: &ClusterMap) -> Option<String> {
    let nodes: HashSet<NodeId> = map.disks.iter().filter(|disk| disk.accepts_chunks()).map(|disk| disk.node).collect();
    let warning = "fewer than three nodes take data, so one machine gets two voters of a group and two copies of a chunk, \
                   and its loss stops the cluster: add a node, or undrain one";
    // The operator of a single machine needs no such warning.
    (map.nodes.len() > 1 && nodes.len() < map.achievable_copy_count().min(3)).then(|| warning.to_owned())
}

/// Returns warnings about a layout for which the cluster lacks nodes or disks.
pub fn layout_warnings(map: &ClusterMap) -> Vec<String> {
    let mut warnings = Vec::from_iter(too_few_nodes_warning(map));
    if let StorageForm::Shards(scheme) = map.layout.redundancy
        && map.layout.scheme() != Some(scheme)
    {
        let reason = cairn_storage_balance::check_scheme_fits(map, scheme).err();
        let reason = reason.map(|reason| format!(" ({})", reason.0.trim_end_matches('.'))).unwrap_or_default();
        warnings.push(format!(
            "erasure coding {scheme} is waiting for disks, and data is stored as copies until then{reason}: add nodes or \
             disks, or choose another scheme with `cairn config set redundancy`"
        ));
    }
    if let Some(scheme) = map.layout.scheme()
        && accepting_disk_count(map) < scheme.width()
    {
        warnings.push(format!(
            "erasure coding {scheme} needs {} disks, but only {} take data, so some shards have no disk: they are not \
             rebuilt, and a drain cannot finish. Add or undrain a disk, or choose a narrower scheme with \
             `cairn config set redundancy`",
            scheme.width(),
            accepting_disk_count(map),
        ));
    } else if let Some(Err(reason)) =
        map.layout.scheme().map(|scheme| cairn_storage_balance::check_scheme_fits(map, scheme))
    {
        warnings.push(format!("new data is stored as copies, because {reason}"));
    } else if map.layout.shards.is_some()
        && RowCounts::from_map(map).vacant > 0
        && cairn_storage_balance::plan_placement_step(map, &[]).is_none()
    {
        warnings.push(
            "some shards are assigned to disks that take no data, and no other disk can take them now: if this lasts, \
             add or undrain a disk, or choose a narrower scheme with `cairn config set redundancy`"
                .to_owned(),
        );
    }
    if !map.layout.retiring.is_empty() && map.disks.iter().any(|disk| disk.state == DiskState::Out) {
        warnings.push(
            "the conversion cannot finish while a disk is out: bring the disk back, or remove it with --force if it is lost"
                .to_owned(),
        );
    }
    warnings
}

/// Checks that the disks that remain after a drain can hold the current scheme. The error is a message for the
/// operator.
pub(super) fn check_scheme_fits_after_drain(map: &ClusterMap, drained: &ClusterMap) -> Result<(), String> {
    let Some(scheme) = map.layout.scheme().filter(|_| accepting_disk_count(drained) < accepting_disk_count(map)) else {
        return Ok(());
    };
    let reason = match cairn_storage_balance::check_scheme_fits(drained, scheme) {
        Err(refusal) => refusal.0,
        Ok(()) if accepting_disk_count(drained) >= scheme.width() => return Ok(()),
        Ok(()) => format!("it needs {} disks, and {} would take data", scheme.width(), accepting_disk_count(drained)),
    };
    Err(format!(
        "The remaining disks could not hold erasure coding {scheme} ({}). Add a node or a disk first, or convert the \
         data with `cairn config set redundancy` and wait until the cluster is healthy. With --force the drain starts \
         now, but may not finish before you do either.",
        reason.trim_end_matches('.'),
    ))
}

/// Returns why the placement tables still need a disk that is draining or out, as the end of a sentence that starts
/// with the disk's name.
pub(super) fn reason_disk_is_needed(map: &ClusterMap, disk: DiskId) -> Option<String> {
    let is_out = map.disk(disk).is_some_and(|entry| entry.state == DiskState::Out);
    let force_hint = if is_out { ", or remove it with --force if it is lost" } else { "" };
    let assigned = current_rows(map).filter(|row| row.slot_of(disk).is_some()).count();
    if assigned > 0 {
        let ranges = count_with_noun(assigned as u64, "range", "ranges");
        return Some(format!(
            "is still assigned data that no other disk has taken over ({ranges} of chunks); wait, and add a disk if \
             `cairn status` asks for one{force_hint}."
        ));
    }
    // A disk that is out hands nothing over. It is needed until the disks that replace it have filled their slots.
    let has_leaver = |row: &&PlacementRow| row.leaving.iter().any(|leaver| leaver.disk == disk);
    let rows = current_rows(map).filter(has_leaver);
    let moving = rows.filter(|row| !is_out || row.slots.iter().any(|slot| slot.filling)).count();
    if moving > 0 {
        let ranges = count_with_noun(moving as u64, "range", "ranges");
        return Some(format!(
            "still has data that has to move ({ranges} of chunks); wait until it has moved{force_hint}."
        ));
    }
    let mut retiring = map.layout.retiring.iter();
    let old_shards = retiring.find(|old_shards| {
        old_shards
            .table
            .rows()
            .iter()
            .flat_map(PlacementRow::assigned_and_leaving_disks)
            .any(|(holder, _)| holder == disk)
    })?;
    if is_out {
        return Some(format!(
            "keeps the conversion from {} from finishing; bring it back{force_hint}.",
            old_shards.scheme
        ));
    }
    Some(format!(
        "may still have {} shards that are being converted; wait until that is done{force_hint}.",
        old_shards.scheme
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_storage_base::types::{Leaver, Slot};

    use super::*;
    use cairn_storage_testing::fixtures::{disk_id, erasure_coded_map};

    fn first_shard_row_mut(map: &mut ClusterMap) -> &mut PlacementRow {
        &mut Arc::make_mut(&mut map.layout.shards.as_mut().unwrap().table).rows_mut()[0]
    }

    /// Returns a map in which a new disk fills the slot of disk 5, which has this state.
    fn map_replacing_disk(state: DiskState) -> ClusterMap {
        let mut map = erasure_coded_map();
        map.disks.push(DiskEntry { id: disk_id(6), ..map.disks[0].clone() });
        map.disks[5].state = state;
        first_shard_row_mut(&mut map).slots[5] = Slot { disk: disk_id(6), filling: true };
        first_shard_row_mut(&mut map).leaving.push(Leaver { disk: disk_id(5), position: 5 });
        map
    }

    #[test]
    fn a_disk_that_is_out_hands_nothing_over() {
        assert_eq!(
            RowCounts::from_map(&map_replacing_disk(DiskState::Draining)),
            RowCounts { total: 2, filling: 1, leaving: 1, vacant: 0 }
        );
        assert_eq!(RowCounts::from_map(&map_replacing_disk(DiskState::Out)).leaving, 0);
    }

    #[test]
    fn a_disk_is_needed_while_its_scheme_retires() {
        let mut map = erasure_coded_map();
        (map.layout.retiring, map.layout.redundancy) =
            (map.layout.shards.take().into_iter().collect(), StorageForm::Copies);
        assert!(reason_disk_is_needed(&map, disk_id(5)).unwrap().contains("4+2 shards"));
    }

    #[test]
    fn a_scheme_without_enough_disks_gives_a_warning() {
        let mut map = erasure_coded_map();
        assert!(layout_warnings(&map).is_empty());
        map.disks[5].state = DiskState::Removed;
        assert!(layout_warnings(&map)[0].contains("needs 6 disks, but only 5"));
        map.layout.shards = None;
        assert!(layout_warnings(&map)[0].contains("4+2 is waiting for disks"));
    }

    #[test]
    fn a_drain_must_leave_the_disks_that_the_scheme_needs() {
        let map = erasure_coded_map();
        let mut drained = erasure_coded_map();
        drained.disks[5].state = DiskState::Draining;
        assert!(check_scheme_fits_after_drain(&map, &drained).unwrap_err().contains("cairn config set redundancy"));
        assert_eq!(
            check_scheme_fits_after_drain(
                &map_replacing_disk(DiskState::Active),
                &map_replacing_disk(DiskState::Draining)
            ),
            Ok(())
        );
    }

    #[test]
    fn a_disk_is_needed_until_its_rows_are_complete_without_it() {
        assert!(
            reason_disk_is_needed(&erasure_coded_map(), disk_id(5)).unwrap().contains("taken over (1 range of chunks)")
        );
        for (state, is_needed_once_filled) in [(DiskState::Draining, true), (DiskState::Out, false)] {
            let mut map = map_replacing_disk(state);
            assert!(reason_disk_is_needed(&map, disk_id(5)).is_some());
            first_shard_row_mut(&mut map).slots[5].filling = false;
            assert_eq!(reason_disk_is_needed(&map, disk_id(5)).is_some(), is_needed_once_filled);
            first_shard_row_mut(&mut map).leaving.clear();
            assert_eq!(reason_disk_is_needed(&map, disk_id(5)), None);
        }
    }
}
