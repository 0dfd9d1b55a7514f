use cairn_storage_base::types::{
    DataLayout, DiskEntry, DiskId, DiskState, ErasureScheme, Leaver, NodeEntry, NodeId, PlacementRow, PlacementTable,
    ShardTable, Slot,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::wire::map_delta::differ_only_in_rows;
use crate::wire::{decode, encode};

fn disk(number: usize) -> DiskId {
    DiskId((number as u128).to_be_bytes())
}

fn table(disks: usize, rows: usize) -> Arc<PlacementTable> {
    let slots = |row: usize| (0..3).map(|slot| Slot { disk: disk((row + slot) % disks), filling: false }).collect();
    Arc::new(
        PlacementTable::new(
            (0..rows).map(|row| PlacementRow { slots: slots(row), ..PlacementRow::default() }).collect(),
        )
        .unwrap(),
    )
}

fn map(disks: usize, rows: usize) -> Arc<ClusterMap> {
    let node = |n: usize| NodeEntry { id: NodeId(n as u64), address: format!("node{n}:7100"), rack: String::new() };
    let entry = |n| DiskEntry { id: disk(n), node: NodeId(n as u64), weight: 1, state: DiskState::Active };
    Arc::new(ClusterMap {
        epoch: Epoch(1),
        nodes: (0..disks).map(node).collect(),
        disks: (0..disks).map(entry).collect(),
        layout: DataLayout { copies: Some(table(disks, rows)), ..DataLayout::default() },
        ..ClusterMap::default()
    })
}

fn next_map(map: &ClusterMap, change: impl FnOnce(&mut ClusterMap)) -> Arc<ClusterMap> {
    let mut map = ClusterMap { epoch: Epoch(map.epoch.0 + 1), ..map.clone() };
    change(&mut map);
    Arc::new(map)
}

fn row_mut(map: &mut ClusterMap, number: usize) -> &mut PlacementRow {
    let rows = Arc::make_mut(map.layout.copies.as_mut().unwrap()).rows_mut();
    &mut rows[number % rows.len()]
}

fn wire_round_trip(update: &MapUpdate) -> MapUpdate {
    decode(&encode(update).unwrap()).unwrap()
}

#[test]
fn every_earlier_map_is_brought_up_to_date_after_any_changes() {
    let mut random = StdRng::seed_from_u64(1);
    let mut maps = vec![map(20, 256)];
    let mut history = MapHistory::new(maps[0].clone());
    let mut deltas = 0;
    for _ in 0..80 {
        let number = random.random_range(0..1000);
        let newest = next_map(maps.last().unwrap(), |map| match random.random_range(0..12) {
            0 => map.disks.push(DiskEntry { id: disk(number), ..map.disks[0].clone() }),
            1 => drop(map.nodes.remove(number % map.nodes.len())),
            2 => map.layout.copies = Some(table(20, 128 << (number % 3))),
            3 => {
                map.layout.retiring = map.layout.shards.take().into_iter().collect();
                let is_used = |scheme| map.layout.retiring.iter().any(|old| old.scheme == scheme);
                let scheme =
                    [2, 4].map(|data| ErasureScheme::new(data, 2).unwrap()).into_iter().find(|it| !is_used(*it));
                map.layout.shards = Some(ShardTable { scheme: scheme.unwrap(), table: table(20, 4) });
            }
            4 => map.settings.out_after_ms = Some(number as u64),
            5 => row_mut(map, number).leaving.push(Leaver { disk: disk(number), position: 1 }),
            _ => row_mut(map, number).slots[0] = Slot { disk: disk(number), filling: true },
        });
        history.push(newest.clone());
        for known in maps.iter().rev().step_by(7) {
            let update = wire_round_trip(&history.update_since(Some(known.epoch)));
            deltas += usize::from(matches!(update, MapUpdate::Changes(..)));
            assert_eq!(update.apply(known).as_ref(), Some(&newest));
        }
        assert_eq!(history.update_since(Some(newest.epoch)), MapUpdate::Unchanged);
        maps.push(newest);
    }
    assert!(deltas > 80, "{deltas}");
    assert!(matches!(history.update_since(Some(Epoch(1))), MapUpdate::Whole(_)), "the history is bounded");
    assert!(matches!(history.update_since(None), MapUpdate::Whole(_)));
}

#[test]
fn a_changed_row_of_a_large_map_takes_few_bytes() {
    let old = map(1000, 32_768);
    let new = next_map(&old, |map| row_mut(map, 5).slots[1].filling = true);
    let mut history = MapHistory::new(old.clone());
    history.push(new.clone());
    let whole = digest_and_len(&*new).1;
    let changes = digest_and_len(&history.update_since(Some(old.epoch))).1;
    eprintln!("whole map: {whole} bytes; one changed row: {changes} bytes");
    assert!(whole > 300_000 && changes < 200);
    assert!(differ_only_in_rows(&old, &new));
    assert!(!differ_only_in_rows(&old, &next_map(&new, |map| map.disks[3].state = DiskState::Out)));
    assert!(!differ_only_in_rows(&old, &next_map(&new, |map| map.layout.copies = None)));
}

#[test]
fn a_version_that_the_sender_skipped_is_updated_correctly_or_not_at_all() {
    let first = map(20, 256);
    let skipped = next_map(&first, |map| row_mut(map, 1).slots[0].filling = true);
    let continued = next_map(&skipped, |map| row_mut(map, 2).slots[0].filling = true);
    let reverted = next_map(&continued, |map| row_mut(map, 1).slots[0].filling = false);
    for (newest, applies) in [(continued, true), (reverted, false)] {
        let mut history = MapHistory::new(first.clone());
        history.push(newest.clone());
        assert_eq!(history.update_since(Some(skipped.epoch)).apply(&skipped), applies.then_some(newest));
    }
}
