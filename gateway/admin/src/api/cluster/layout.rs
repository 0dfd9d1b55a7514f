//! What the placement tables and the redundancy mean for the status, and for draining and removing disks. No I/O.

use std::collections::HashSet;

use cairn_storage_api::cluster::tolerance::Reached;
use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId, DiskState, Form, Row};
use serde_json::{Value, json};

use crate::api::config::placement_name;

/// The numbers of rows, in the current tables, that have each kind of unfinished work.
#[derive(Debug, Default, PartialEq, Eq)]
struct Work {
    /// A disk is fetching the row's pieces.
    filling: usize,
    /// A disk that is not out is handing the row's pieces over.
    leaving: usize,
    /// A slot is assigned to a disk that takes no data.
    vacant: usize,
}

impl Work {
    fn of(map: &ClusterMap) -> Self {
        let disks = |is_wanted: fn(&DiskEntry) -> bool| -> HashSet<DiskId> {
            map.disks.iter().filter(|disk| is_wanted(disk)).map(|disk| disk.id).collect()
        };
        let (accepting, out) = (disks(DiskEntry::accepts_chunks), disks(|disk| disk.state == DiskState::Out));
        let mut work = Self::default();
        for row in current_rows(map) {
            work.filling += usize::from(row.slots.iter().any(|slot| slot.filling && accepting.contains(&slot.disk)));
            work.leaving += usize::from(row.leaving.iter().any(|leaver| !out.contains(&leaver.disk)));
            work.vacant += usize::from(row.slots.iter().any(|slot| !accepting.contains(&slot.disk)));
        }
        work
    }
}

fn current_rows(map: &ClusterMap) -> impl Iterator<Item = &Row> {
    map.layout.current_tables().flat_map(|(_, table)| table.rows())
}

fn accepting(map: &ClusterMap) -> usize {
    map.disks.iter().filter(|disk| disk.accepts_chunks()).count()
}

/// Adds the settings, the tolerance, the progress of conversion and rebalancing, and warnings to `status`. Lowers its
/// `health` while a table has work left or a scheme is retiring.
pub(super) fn add(status: &mut Value, map: &ClusterMap, reached: &Reached) {
    let (layout, work) = (&map.layout, Work::of(map));
    let in_effect = layout.scheme().map_or(Form::Copies, Form::Shards).to_string();
    let pieces_left = status["misplaced"].as_u64().unwrap_or(0);
    // Copies never retire, so their conversion shows only as misplaced pieces that no change of a row explains.
    let is_coding_copies = layout.shards.is_some() && pieces_left > 0 && work == Work::default();
    let retiring: Vec<String> = layout.retiring.iter().map(|shards| shards.scheme.to_string()).collect();
    let conversion = (is_coding_copies || !retiring.is_empty())
        .then(|| json!({ "to": in_effect, "retiring": retiring, "pieces_left": pieces_left }));
    if status["health"] == "healthy"
        && (work != Work::default() || conversion.is_some() || cairn_storage_balance::plan(map, &[]).is_some())
    {
        status["health"] = "degraded".into();
    }
    status["placement"] = placement_name(layout).into();
    status["redundancy"] = layout.redundancy.to_string().into();
    status["redundancy_in_effect"] = in_effect.into();
    status["failures"] = layout.failures.into();
    status["tolerance"] = json!({
        "disks": reached.tolerance.disks,
        "nodes": reached.tolerance.nodes,
        "racks": reached.tolerance.racks,
        "text": reached.text,
        "shortfall": reached.shortfall,
    });
    status["conversion"] = conversion.into();
    status["rows"] = current_rows(map).count().into();
    status["rows_filling"] = work.filling.into();
    status["rows_leaving"] = work.leaving.into();
    if let Some(shown) = status["warnings"].as_array_mut() {
        shown.extend(warnings(map).into_iter().map(Value::from));
    }
}

/// Returns warnings about a scheme for which the cluster lacks disks.
pub(super) fn warnings(map: &ClusterMap) -> Vec<String> {
    let mut warnings = Vec::new();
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
    } else if map.layout.shards.is_some() && Work::of(map).vacant > 0 && cairn_storage_balance::plan(map, &[]).is_none()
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

    use cairn_storage_base::placement::Tolerance;
    use cairn_storage_base::types::{Leaver, Slot};

    use super::*;
    use crate::api::samples::{coded_map, disk};

    fn shown(map: &ClusterMap, misplaced: u64) -> Value {
        let mut status = json!({ "health": "healthy", "misplaced": misplaced, "warnings": [] });
        add(
            &mut status,
            map,
            &Reached { tolerance: Tolerance::default(), text: "survives".to_owned(), shortfall: None },
        );
        status
    }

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
    fn a_cluster_is_degraded_while_rows_move_or_a_scheme_retires() {
        let status = shown(&replacing(DiskState::Draining), 9);
        assert_eq!([&status["rows"], &status["rows_filling"], &status["rows_leaving"]], [2, 1, 1]);
        assert_eq!((&status["health"], &status["conversion"]), (&json!("degraded"), &Value::Null));
        assert_eq!(shown(&replacing(DiskState::Out), 0)["rows_leaving"], 0);

        let mut map = coded_map();
        assert_eq!(shown(&map, 0)["conversion"], Value::Null);
        assert_eq!(shown(&map, 7)["conversion"], json!({ "to": "4+2", "retiring": [], "pieces_left": 7 }));
        (map.layout.retiring, map.layout.redundancy) = (map.layout.shards.take().into_iter().collect(), Form::Copies);
        let status = shown(&map, 0);
        assert_eq!(status["conversion"], json!({ "to": "copies", "retiring": ["4+2"], "pieces_left": 0 }));
        assert_eq!(status["health"], "degraded");
        assert!(why_needed(&map, disk(5)).unwrap().contains("4+2 shards"));
    }

    #[test]
    fn a_scheme_without_its_disks_is_warned_of() {
        let mut map = coded_map();
        assert!(warnings(&map).is_empty());
        map.disks[5].state = DiskState::Removed;
        let status = shown(&map, 0);
        assert!(status["warnings"][0].as_str().unwrap().contains("needs 6 disks, but only 5"), "{status}");
        assert_eq!(status["health"], "degraded");
        map.layout.shards = None;
        let status = shown(&map, 0);
        assert!(status["warnings"][0].as_str().unwrap().contains("4+2 is waiting for disks"), "{status}");
        assert_eq!([&status["redundancy"], &status["redundancy_in_effect"]], ["4+2", "copies"]);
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
