//! Removes a disk from the cluster after a new disk has replaced it in its directory.
//!
//! An empty directory may be a new disk, or a volume that is not mounted yet. So the old disk is first only marked
//! `Out`, which is undone if it returns. The old disk is removed once other disks have taken over all its data. Both
//! steps change the cluster map, and so need a majority of the root group.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::{Client, RepairService, ServiceError, restore};
use cairn_storage_api::meta::queries;
use cairn_storage_api::status::ClusterOverview;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, GroupEntry, PlacementRow, StorageForm};
use cairn_storage_erasure::locate::{SearchScope, query_disks_for_pieces};

use super::form::{self, ClusterUpdateError};
use super::state::NodeContext;
use super::{control, report};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before retrying a replaced disk's removal that was blocked by a chunk that the other disks cannot restore.
const RECHECK_DELAY: Duration = Duration::from_secs(60);
/// How many chunks [`verify_all_chunks_on_up_disks`] looks up at once.
const REFERENCE_PAGE_LEN: u32 = 4096;
/// How many times in a row it retries a page, so that an election does not restart a check of hours.
const MAX_PAGE_RETRIES: usize = 30;

/// Periodically checks this node's old disks, whose directories now hold new disks. Marks each old disk `Out` in the
/// cluster map, and `Removed` once its data has been rebuilt on other disks. Runs until cancelled.
pub async fn run_disk_replacement(context: Arc<NodeContext>) {
    loop {
        let replaced = report::report_disks_and_set_space_levels(&context.state)
            .into_iter()
            .filter(|disk| disk.replaced_by.is_some());
        for disk in replaced.filter_map(|disk| disk.disk) {
            if let Err(error) = advance_replaced_disk_removal(&context, disk).await {
                tracing::debug!(%disk, %error, "failed to remove a replaced disk from the cluster; will retry");
            }
        }
        tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
    }
}

async fn advance_replaced_disk_removal(context: &NodeContext, disk: DiskId) -> Result<(), ClusterUpdateError> {
    let mut map = form::refresh_map(context).await?;
    let state = match map.disk(disk).map(|entry| entry.state) {
        // The disk is up, so it may have been moved to another node.
        _ if context.client.is_up(disk) => return Ok(()),
        Some(DiskState::Active) => DiskState::Out,
        Some(DiskState::Out | DiskState::Draining) => {
            let queued = count_queued_repairs(context, &map).await?;
            if !is_rebuilt(&map, &context.client.fetch_overview().await?, disk, queued) {
                return Ok(());
            }
            // Check the references too: other disks cannot report a chunk that they lack, or hold only bad copies of.
            if !verify_all_chunks_on_up_disks(&context.client, &map).await? {
                tracing::warn!(%disk, "a replaced disk is not removed: it may have the only good copy of a chunk");
                tokio::time::sleep(RECHECK_DELAY).await;
                return Ok(());
            }
            DiskState::Removed
        }
        Some(DiskState::Removed) | None => return Ok(()),
    };
    map.disks.iter_mut().filter(|entry| entry.id == disk).for_each(|entry| entry.state = state);
    control::replace_map(context, map.epoch, map).await?;
    if state == DiskState::Removed {
        tracing::warn!(%disk, "removed a replaced disk after its data was rebuilt");
    }
    Ok(())
}

/// Whether every chunk that the metadata references has a copy, or enough shards of one scheme, on disks that are up.
/// Pieces that are known to be damaged do not count. The chunks that a restore awaits are exempt.
async fn verify_all_chunks_on_up_disks(client: &Client, map: &ClusterMap) -> Result<bool, ClusterUpdateError> {
    let up = map.disks.iter().filter(|disk| disk.state != DiskState::Removed && client.is_up(disk.id));
    let disks: Vec<_> = up.filter_map(|disk| client.repair_service(disk.id)).collect();
    for group in map.metadata_groups() {
        let mut after = None;
        let mut failures = 0;
        loop {
            let hashes = match client.read(group, queries::References { after, limit: REFERENCE_PAGE_LEN }).await {
                Err(ServiceError::Unavailable | ServiceError::Busy) if failures < MAX_PAGE_RETRIES => {
                    failures += 1;
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
                result => result?,
            };
            let Some(last) = hashes.last() else { break };
            (after, failures) = (Some(*last), 0);
            let chunks = hashes.into_iter().map(|hash| ChunkId { group, hash }).collect();
            let unreadable =
                restore::exclude_awaited_chunks(client, find_unreadable_on_assigned_disks(client, map, chunks).await)
                    .await?;
            let mut missing = find_pieces_on_no_disk(&disks, unreadable).await;
            for (form, _) in map.layout.tables() {
                let StorageForm::Shards(scheme) = form else { continue };
                let mut lost: HashMap<ChunkId, usize> = HashMap::new();
                for shard in scheme.shards() {
                    let shards = missing.iter().map(|chunk| chunk.with_shard(shard)).collect();
                    for piece in find_pieces_on_no_disk(&disks, shards).await {
                        *lost.entry(piece.chunk_id()).or_default() += 1;
                    }
                }
                missing.retain(|chunk| lost.get(chunk).is_some_and(|lost| *lost > scheme.parity_shards()));
            }
            if !missing.is_empty() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns the chunks that their assigned disks cannot restore. Only those need a search of all disks.
async fn find_unreadable_on_assigned_disks(client: &Client, map: &ClusterMap, chunks: Vec<ChunkId>) -> Vec<ChunkId> {
    let located = query_disks_for_pieces(client, map, &chunks, SearchScope::Rows).await;
    chunks
        .into_iter()
        .zip(located)
        .filter(|(_, locations)| locations.readable_forms().is_empty())
        .map(|(id, _)| id)
        .collect()
}

/// Returns the pieces that none of the disks has.
async fn find_pieces_on_no_disk(disks: &[Arc<dyn RepairService>], mut pieces: Vec<ChunkId>) -> Vec<ChunkId> {
    for disk in disks {
        if pieces.is_empty() {
            break;
        }
        let mut stats = disk.stat(pieces.clone()).await.unwrap_or_default().into_iter();
        pieces.retain(|_| stats.next().flatten().is_none());
    }
    pieces
}

/// Returns the number of chunk repairs queued in all Raft groups. Fails unless every group responds.
async fn count_queued_repairs(context: &NodeContext, map: &ClusterMap) -> Result<u64, ClusterUpdateError> {
    let mut queued = 0;
    for group in &map.groups {
        let statistics = context.client.read(group.id, queries::Statistics {}).await?;
        queued += statistics.queued_repairs;
    }
    Ok(queued)
}

/// Whether the data of `disk` has been rebuilt elsewhere, so that it holds no replica and no chunk's last copy.
fn is_rebuilt(map: &ClusterMap, overview: &ClusterOverview, disk: DiskId, queued_repairs: u64) -> bool {
    let mut missing = 0;
    for entry in map.disks.iter().filter(|entry| entry.state != DiskState::Removed) {
        let is_settled = overview.nodes.iter().filter(|node| node.up).find_map(|node| {
            let status = node.disks.iter().find(|status| status.id == entry.id && status.up)?;
            Some(status.settled && node.epoch >= map.epoch)
        });
        match is_settled {
            Some(true) => {}
            Some(false) => return false,
            None => missing += 1,
        }
    }
    // The disks that are up know nothing of a chunk whose copies are all on missing ones. A chunk has at least two
    // copies, and three unless it is queued for repair.
    let has_other_copies = missing == 1 || missing == 2 && queued_repairs == 0;
    let is_handed_over = |row: &PlacementRow| {
        let is_filling = |position: u8| row.slots.get(usize::from(position)).is_some_and(|slot| slot.filling);
        row.slot_of(disk).is_none() && !row.leaving.iter().any(|one| one.disk == disk && is_filling(one.position))
    };
    has_other_copies
        && map.layout.tables_for_new_pieces().all(|(_, table)| table.rows().iter().all(is_handed_over))
        && map.groups.iter().flat_map(GroupEntry::all_replicas).all(|(_, member)| member != disk)
}

#[cfg(test)]
mod tests {
    use cairn_storage_testing::fixtures::{disk_id, healthy_cluster};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_chunk_whose_only_copy_is_on_a_missing_disk_is_noticed() {
        use super::super::tests::{create_test_bucket, put_object, put_object_on, start_node};
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(dir.path(), 2).await;
        let client = node.client();
        let mut map = (*node.map()).clone();
        let bucket = create_test_bucket(&client, "things").await;
        let both = put_object(&client, bucket, "both", b"on both disks").await;
        let replaced = map.disks.remove(0).id;
        assert!(verify_all_chunks_on_up_disks(&client, &map).await.unwrap());
        let one = put_object_on(&client, bucket, "one", b"on one disk", &[replaced]).await;
        assert_eq!(
            find_unreadable_on_assigned_disks(&client, &map, vec![both, one]).await,
            [one],
            "only it needs a search"
        );
        assert!(!verify_all_chunks_on_up_disks(&client, &map).await.unwrap());
    }

    #[test]
    fn a_disk_is_kept_until_its_slots_are_filled_elsewhere() {
        use cairn_storage_base::types::{Leaver, PlacementTable, Slot};
        let rebuilt = |slot: u8, filling: bool| {
            let mut overview = healthy_cluster(6);
            overview.nodes[5].up = false;
            let slots = vec![Slot { disk: disk_id(slot), filling }];
            let leaving = vec![Leaver { disk: disk_id(6), position: 0 }];
            let table = PlacementTable::new(vec![PlacementRow { slots, leaving, ..PlacementRow::default() }]);
            Arc::make_mut(&mut overview.map).layout.copies = table.map(Arc::new);
            is_rebuilt(&overview.map, &overview, disk_id(6), 0)
        };
        assert_eq!([rebuilt(5, false), rebuilt(5, true), rebuilt(6, false)], [true, false, false]);
    }

    #[test]
    fn a_disk_is_kept_while_it_may_hold_a_replica_or_the_last_copy() {
        let rebuilt = |down: &[usize], id: u8, queued: u64, settled: bool| {
            let mut overview = healthy_cluster(6);
            down.iter().for_each(|node| overview.nodes[*node - 1].up = false);
            overview.nodes[1].disks[0].settled = settled;
            is_rebuilt(&overview.map, &overview, disk_id(id), queued)
        };
        assert!(rebuilt(&[6], 6, 5, true) && rebuilt(&[5, 6], 6, 0, true));
        assert!(!rebuilt(&[6], 6, 0, false), "chunks are still being copied");
        assert!(!rebuilt(&[1], 1, 0, true), "it still votes");
        assert!(!rebuilt(&[5, 6], 6, 1, true) && !rebuilt(&[4, 5, 6], 6, 0, true));
    }
}
