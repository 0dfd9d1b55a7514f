//! Distinguishes missing copies from copies in flight. An upload waits only briefly for a chunk's third copy, and then
//! queues the chunk for repair, so a queue may have entries although nothing is wrong. The reverse holds for a
//! pending write whose gateway died: it may lack a copy, and is not queued yet. This module checks the disks.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::status::ChunkCopyStat;
use cairn_storage_base::placement;
use cairn_storage_base::types::{
    ChunkId, ClusterLevel, ClusterMap, DiskEntry, DiskId, GroupId, ROOT_GROUP, StorageForm, now_ms,
};
use cairn_storage_erasure::locate::{LocatedPieces, SearchScope, query_disks_for_pieces};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

/// The length at which a repair queue counts as a backlog, whatever it contains. This many entries must fit into one
/// response from a Raft group.
const BACKLOG_THRESHOLD: u32 = 8_192;
/// How long to wait for copies in flight to reach their disks.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between polls of a disk.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The age, in milliseconds, at which a repair queue entry counts as stuck even if all copies exist (one may be
/// unreadable).
const STUCK_AFTER_MS: u64 = 60_000;

/// Returns whether every chunk that is queued for repair reaches all its assigned disks within [`ARRIVAL_TIMEOUT`].
pub async fn wait_for_queued_repairs(client: &Client, map: &ClusterMap) -> bool {
    let groups = join_all(map.metadata_groups().map(|group| await_group_repairs(client, map, group)));
    timeout(ARRIVAL_TIMEOUT, groups).await.is_ok_and(|arrived| !arrived.contains(&false))
}

async fn await_group_repairs(client: &Client, map: &ClusterMap, group: GroupId) -> bool {
    let Ok(entries) = client.read(group, queries::Repairs { limit: BACKLOG_THRESHOLD }).await else {
        return false;
    };
    let is_stuck = entries.first().is_some_and(|oldest| now_ms().saturating_sub(oldest.queued_ms) > STUCK_AFTER_MS);
    !is_stuck && wait_for_pending_pieces(client, map, group, entries).await
}

/// Returns the chunks of a group's pending writes, or `None` if the group does not respond.
pub async fn read_pending_writes(client: &Client, group: GroupId) -> Option<Vec<RepairEntry>> {
    if group == ROOT_GROUP || client.level() < ClusterLevel::V6 {
        return Some(Vec::new());
    }
    client.read(group, queries::PendingChunks { limit: BACKLOG_THRESHOLD }).await.ok()
}

/// Returns the pending chunks of each group in which one does not reach its disks within [`ARRIVAL_TIMEOUT`].
pub async fn await_arrival_and_list_overdue(
    client: &Client,
    map: &ClusterMap,
    pending: HashMap<GroupId, Vec<RepairEntry>>,
) -> BTreeSet<ChunkId> {
    let groups = pending.into_iter().filter(|(_, entries)| !entries.is_empty()).map(|(group, entries)| async move {
        let chunks: Vec<ChunkId> = entries.iter().map(|entry| ChunkId { group, hash: entry.hash }).collect();
        let have_arrived =
            timeout(ARRIVAL_TIMEOUT, wait_for_pending_pieces(client, map, group, entries)).await == Ok(true);
        if have_arrived { Vec::new() } else { chunks }
    });
    join_all(groups).await.into_iter().flatten().collect()
}

/// Waits until the chunks are complete. Returns `false` for a backlog, or if a disk does not respond.
async fn wait_for_pending_pieces(client: &Client, map: &ClusterMap, group: GroupId, entries: Vec<RepairEntry>) -> bool {
    if entries.len() >= BACKLOG_THRESHOLD as usize {
        return false;
    }
    if map.layout.shards.is_some() {
        return await_arrival_in_any_form(client, map, group, entries).await;
    }
    let mut by_disk: HashMap<DiskId, Vec<RepairEntry>> = HashMap::new();
    for entry in entries {
        let chunk = ChunkId { group, hash: entry.hash };
        for assigned_disk in placement::assigned_disks(&chunk, map) {
            by_disk.entry(assigned_disk).or_default().push(entry.clone());
        }
    }
    !join_all(
        by_disk.into_iter().map(|(assigned_disk, queued)| await_arrival_on_disk(client, group, assigned_disk, queued)),
    )
    .await
    .contains(&false)
}

/// Waits until every chunk in `queued` is complete as shards or as copies. Returns `false` if a disk does not respond.
async fn await_arrival_in_any_form(
    client: &Client,
    map: &ClusterMap,
    group: GroupId,
    mut queued: Vec<RepairEntry>,
) -> bool {
    loop {
        let chunks: Vec<ChunkId> = queued.iter().map(|entry| ChunkId { group, hash: entry.hash }).collect();
        let located = query_disks_for_pieces(client, map, &chunks, SearchScope::Rows).await;
        if located.iter().any(|located| !located.unreachable.is_empty()) {
            return false;
        }
        let mut locations = chunks.into_iter().zip(&located);
        queued.retain(|entry| {
            !locations.next().is_some_and(|(chunk, located)| has_all_assigned_pieces(map, chunk, entry, located))
        });
        if queued.is_empty() {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether, in one of the current forms, each assigned disk that accepts chunks has a good piece.
fn has_all_assigned_pieces(map: &ClusterMap, chunk: ChunkId, entry: &RepairEntry, located: &LocatedPieces) -> bool {
    map.layout.tables_for_new_pieces().any(|(form, table)| {
        let has_piece = |disk: DiskId, position: usize| {
            let piece = chunk.piece_id(form, position).and_then(|id| located.piece_on(disk, id));
            piece.is_some_and(|piece| {
                is_trusted_copy(entry, disk, ChunkCopyStat { len: piece.len, stored_ms: piece.stored_ms })
            })
        };
        let slots = table.row_of(&chunk).slots.iter().enumerate();
        let writable_slots: Vec<_> =
            slots.filter(|(_, slot)| map.disk(slot.disk).is_some_and(DiskEntry::accepts_chunks)).collect();
        let min_pieces = if let StorageForm::Shards(scheme) = form { scheme.data_shards() } else { 1 };
        writable_slots.len() >= min_pieces
            && writable_slots.iter().all(|(position, slot)| has_piece(slot.disk, *position))
    })
}

/// Waits until the disk `assigned_disk` has a good copy (see [`is_trusted_copy`]) of every chunk in `queued`. Returns
/// `false` if the disk does not respond.
async fn await_arrival_on_disk(
    client: &Client,
    group: GroupId,
    assigned_disk: DiskId,
    mut queued: Vec<RepairEntry>,
) -> bool {
    let Some(disk) = client.repair_service(assigned_disk) else { return false };
    loop {
        let chunks = queued.iter().map(|entry| ChunkId { group, hash: entry.hash }).collect();
        let Ok(mut stats) = disk.stat(chunks).await.map(Vec::into_iter) else { return false };
        queued.retain(|entry| !stats.next().flatten().is_some_and(|stat| is_trusted_copy(entry, assigned_disk, stat)));
        if queued.is_empty() {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether the copy on the disk `assigned_disk` can be trusted to be good, so that `entry` needs no repair
/// there.
fn is_trusted_copy(entry: &RepairEntry, assigned_disk: DiskId, stat: ChunkCopyStat) -> bool {
    stat.is_trusted(assigned_disk, &entry.known, entry.queued_ms)
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::status::PieceStat;
    use cairn_storage_testing::fixtures::{disk_id, erasure_coded_map};

    use super::*;

    #[test]
    fn a_queued_chunk_has_arrived_once_one_form_is_complete() {
        let map = erasure_coded_map();
        let chunk = ChunkId { group: GroupId(1), hash: [0; 32] };
        let entry = RepairEntry { hash: chunk.hash, queued_ms: 0, known: vec![disk_id(0)] };
        let arrived = |shards: u8, copies: u8| {
            let piece = |form: StorageForm, at: u8| {
                let id = chunk.piece_id(form, at.into()).unwrap();
                (disk_id(at), PieceStat { id, len: 1, stored_ms: 0, touched_ms: 0, is_marked: false })
            };
            let shards = (0..shards).map(|at| piece(map.layout.redundancy, at));
            let pieces = shards.chain((0..copies).map(|at| piece(StorageForm::Copies, at))).collect();
            has_all_assigned_pieces(&map, chunk, &entry, &LocatedPieces { pieces, unreachable: Vec::new() })
        };
        assert_eq!([arrived(6, 0), arrived(0, 3), arrived(5, 2), arrived(0, 0)], [true, true, false, false]);
    }

    #[test]
    fn a_copy_that_may_be_unreadable_is_not_taken_for_one_in_flight() {
        let good = DiskId([1; 16]);
        let other = DiskId([2; 16]);
        let stored = |stored_ms| ChunkCopyStat { len: 7, stored_ms };
        let mut entry = RepairEntry { hash: [0; 32], queued_ms: 500_000, known: vec![good] };
        assert!(is_trusted_copy(&entry, good, stored(0)));
        assert!(is_trusted_copy(&entry, other, stored(440_000)));
        assert!(!is_trusted_copy(&entry, other, stored(439_999)));
        entry.known.clear();
        assert!(!is_trusted_copy(&entry, other, stored(500_000)));
    }
}
