//! What the placement tables and the redundancy mean for the status, and for draining and removing disks. No I/O.

use std::collections::HashSet;

use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId, DiskState, Form, NodeId, Row};

/// The number of rows in the current tables, and of those that have each kind of unfinished work.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rows {
    pub all: u64,
    /// A disk is fetching the row's pieces.
    pub filling: u64,
    /// A disk that is not out is handing the row's pieces over.
    pub leaving: u64,
    /// A slot is assigned to a disk that takes no data.
    pub vacant: u64,
}

impl Rows {
    pub fn of(map: &ClusterMap) -> Self {
        let disks = |is_wanted: fn(&DiskEntry) -> bool| -> HashSet<DiskId> {
            map.disks.iter().filter(|disk| is_wanted(disk)).map(|disk| disk.id).collect()
        };
        let (accepting, out) = (disks(DiskEntry::accepts_chunks), disks(|disk| disk.state == DiskState::Out));
        let mut rows = Self::default();
        for row in current_rows(map) {
            rows.all += 1;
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

fn current_rows(map: &ClusterMap) -> impl Iterator<Item = &Row> {
    map.layout.current_tables().flat_map(|(_, table)| table.rows())
}

fn accepting(map: &ClusterMap) -> usize {
    map.disks.iter().filter(|disk| disk.accepts_chunks()).count()
}

/// Returns a warning if the loss of one node stops the cluster. The check looks at the nodes that can take voters, not at
/// the current voters, so the warning appears before any voter moves.
fn crowding(map: &ClusterMap) -> Option<String> {
    let nodes: HashSet<NodeId> = map.disks.iter().filter(|disk| disk.accepts_chunks()).map(|disk| disk.node).collect();
    let crowded = "fewer than three nodes take data, so one machine gets two voters of a group and two copies of a chunk, \
                   and its loss stops the cluster: add a node, or undrain one";
    // The operator of a single machine needs no such warning.
    (map.nodes.len() > 1 && nodes.len() < map.copies().min(3)).then(|| crowded.to_owned())
}

/// Returns warnings about a layout for which the cluster lacks nodes or disks.
pub fn warnings(map: &ClusterMap) -> Vec<String> {
    let mut warnings = Vec::from_iter(crowding(map));
    if let Form::Shards(scheme) = map.layout.redundancy
        && map.layout.scheme() != Some(scheme)
    {
        let why = cairn_storage_balance::check_scheme(map, scheme).err();
        let why = why.map(|why| format!(" ({})", why.0.trim_end_matches('.'))).unwrap_or_default();
        warnings.push(format!(
            "erasure coding {scheme} is waiting for disks, and data is stored as copies until then{why}: add nodes or \
             disks, or choose another scheme with `cairn config set redundancy`"
        ));
    }
    if let Some(scheme) = map.layout.scheme()
        && accepting(map) < scheme.width()
    {
        warnings.push(format!(
            "erasure coding {scheme} needs {} disks, but only {} take data, so some shards have no disk: they are not \
             rebuilt, and a drain cannot finish. Add or undrain a disk, or choose a narrower scheme with \
             `cairn config set redundancy`",
            scheme.width(),
            accepting(map),
        ));
    } else if let Some(Err(why)) = map.layout.scheme().map(|scheme| cairn_storage_balance::check_scheme(map, scheme)) {
        warnings.push(format!("new data is stored as copies, because {why}"));
    } else if map.layout.shards.is_some() && Rows::of(map).vacant > 0 && cairn_storage_balance::plan(map, &[]).is_none()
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
pub(super) fn check_drain(map: &ClusterMap, drained: &ClusterMap) -> Result<(), String> {
    let Some(scheme) = map.layout.scheme().filter(|_| accepting(drained) < accepting(map)) else { return Ok(()) };
    let why = match cairn_storage_balance::check_scheme(drained, scheme) {
        Err(refusal) => refusal.0,
        Ok(()) if accepting(drained) >= scheme.width() => return Ok(()),
        Ok(()) => format!("it needs {} disks, and {} would take data", scheme.width(), accepting(drained)),
    };
    Err(format!(
        "The remaining disks could not hold erasure coding {scheme} ({}). Add a node or a disk first, or convert the \
         data with `cairn config set redundancy` and wait until the cluster is healthy. With --force the drain starts \
         now, but may not finish before you do either.",
        why.trim_end_matches('.'),
    ))
}

/// Returns why the placement tables still need a disk that is draining or out, as the end of a sentence that starts
/// with the disk's name.
pub(super) fn why_needed(map: &ClusterMap, disk: DiskId) -> Option<String> {
    let is_out = map.disk(disk).is_some_and(|entry| entry.state == DiskState::Out);
    let or_force = if is_out { ", or remove it with --force if it is lost" } else { "" };
    let assigned = current_rows(map).filter(|row| row.position(disk).is_some()).count();
    if assigned > 0 {
        return Some(format!(
            "is still assigned {assigned} ranges that no other disk has taken over; wait, and add a disk if \
             `cairn status` asks for one{or_force}."
        ));
    }
    // A disk that is out hands nothing over. It is needed until the disks that replace it have filled their slots.
    let is_left = |row: &&Row| row.leaving.iter().any(|leaver| leaver.disk == disk);
    let rows = current_rows(map).filter(is_left);
    let moving = rows.filter(|row| !is_out || row.slots.iter().any(|slot| slot.filling)).count();
    if moving > 0 {
        return Some(format!("still has {moving} ranges that have to move; wait until they have moved{or_force}."));
    }
    let mut retiring = map.layout.retiring.iter();
    let old = retiring.find(|old| old.table.rows().iter().flat_map(Row::holders).any(|(holder, _)| holder == disk))?;
    if is_out {
        return Some(format!("keeps the conversion from {} from finishing; bring it back{or_force}.", old.scheme));
    }
    Some(format!("may still have {} shards that are being converted; wait until that is done{or_force}.", old.scheme))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_storage_base::types::{Leaver, Slot};

    use super::*;
    use cairn_storage_testing::fixtures::{coded_map, disk};

    fn shard_row(map: &mut ClusterMap) -> &mut Row {
        &mut Arc::make_mut(&mut map.layout.shards.as_mut().unwrap().table).rows_mut()[0]
    }

    /// Returns a map in which a new disk fills the slot of disk 5, which has this state.
    fn replacing(state: DiskState) -> ClusterMap {
        let mut map = coded_map();
        map.disks.push(DiskEntry { id: disk(6), ..map.disks[0].clone() });
        map.disks[5].state = state;
        shard_row(&mut map).slots[5] = Slot { disk: disk(6), filling: true };
        shard_row(&mut map).leaving.push(Leaver { disk: disk(5), position: 5 });
        map
    }

    #[test]
    fn a_disk_that_is_out_hands_nothing_over() {
        assert_eq!(Rows::of(&replacing(DiskState::Draining)), Rows { all: 2, filling: 1, leaving: 1, vacant: 0 });
        assert_eq!(Rows::of(&replacing(DiskState::Out)).leaving, 0);
    }

    #[test]
    fn a_disk_is_needed_while_its_scheme_retires() {
        let mut map = coded_map();
        (map.layout.retiring, map.layout.redundancy) = (map.layout.shards.take().into_iter().collect(), Form::Copies);
        assert!(why_needed(&map, disk(5)).unwrap().contains("4+2 shards"));
    }

    #[test]
    fn a_scheme_without_its_disks_is_warned_of() {
        let mut map = coded_map();
        assert!(warnings(&map).is_empty());
        map.disks[5].state = DiskState::Removed;
        assert!(warnings(&map)[0].contains("needs 6 disks, but only 5"));
        map.layout.shards = None;
        assert!(warnings(&map)[0].contains("4+2 is waiting for disks"));
    }

    #[test]
    fn a_drain_must_leave_the_disks_that_the_scheme_needs() {
        let (map, mut drained) = (coded_map(), coded_map());
        drained.disks[5].state = DiskState::Draining;
        assert!(check_drain(&map, &drained).unwrap_err().contains("cairn config set redundancy"));
        assert_eq!(check_drain(&replacing(DiskState::Active), &replacing(DiskState::Draining)), Ok(()));
    }

    #[test]
    fn a_disk_is_needed_until_its_rows_are_complete_without_it() {
        assert!(why_needed(&coded_map(), disk(5)).unwrap().contains("assigned 1 ranges"));
        for (state, is_needed_once_filled) in [(DiskState::Draining, true), (DiskState::Out, false)] {
            let mut map = replacing(state);
            assert!(why_needed(&map, disk(5)).is_some());
            shard_row(&mut map).slots[5].filling = false;
            assert_eq!(why_needed(&map, disk(5)).is_some(), is_needed_once_filled);
            shard_row(&mut map).leaving.clear();
            assert_eq!(why_needed(&map, disk(5)), None);
        }
    }
}
