//! The part of the status that concerns damaged and lost chunks, and the file systems of the disks. Reads no chunks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::{Answer, Query};
use cairn_storage_api::status::DiskCondition;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskEntry, DiskState, GroupId};
use futures::future::join_all;
use serde_json::Value;
use tokio::time::timeout;

use super::cluster;
use super::copies::{self, Copies, Copy};

/// How long a disk may take to report its problems.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long examining a Raft group's chunks may take.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of repair queue entries examined per Raft group. The same limit applies separately to the group's
/// corrupt chunks that the disks report.
const MAX_EXAMINED: usize = 1000;
/// The maximum number of a disk's deleted or truncated segment files that a warning names.
const NAMED_FILES: usize = 3;

/// Counts of damaged chunks, by severity. Only chunks that an object or upload still needs are counted.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    /// Chunks in which some block has no good copy on any disk, and that have too few intact shards.
    lost: usize,
    /// Chunks that cannot be recovered from the disks that respond, but may have a copy on a disk that does not.
    unreachable: usize,
    /// Chunks that have a corrupt copy or shard and can be repaired.
    corrupt: usize,
}

/// Returns the status from [`cluster::status`], extended with the disks' recorded damage and their use of space.
pub async fn status(gateway: &Gateway, pass: Pass) -> Result<Value, S3Error> {
    let mut status = cluster::status(gateway, pass).await?;
    let client = gateway.client(pass);
    add_damage_report(client, &client.map(), &mut status).await;
    status["space"] = super::storage_rules::space(client, &status).await;
    Ok(status)
}

/// Adds `lost_chunks`, `corrupt_chunks`, each disk's `corrupt_copies`, `damaged_metadata` and `lost_segments`, and
/// warnings to a status, and lowers its `health` for known damage. The counts of chunks are lower bounds.
async fn add_damage_report(client: &Client, map: &ClusterMap, status: &mut Value) {
    let disks = conditions(client, map).await;
    let is_repairing = status["health"] != "healthy" && status["queued_repairs"] != 0;
    let groups = map.metadata_groups().map(|group| {
        let sampled = disks.iter().flat_map(|(_, condition)| &condition.corrupt_sample);
        let corrupt: BTreeSet<ChunkId> =
            sampled.map(|piece| piece.chunk()).filter(|chunk| chunk.group == group).take(MAX_EXAMINED).collect();
        async move {
            if corrupt.is_empty() && !is_repairing {
                return Counts::default();
            }
            let unexamined = Counts { corrupt: corrupt.len(), ..Counts::default() };
            let counts = timeout(GROUP_TIMEOUT, count(client, map, group, corrupt, is_repairing)).await;
            counts.ok().flatten().unwrap_or(unexamined)
        }
    });
    let counts = join_all(groups).await.into_iter().fold(Counts::default(), |sum, counts| Counts {
        lost: sum.lost + counts.lost,
        unreachable: sum.unreachable + counts.unreachable,
        corrupt: sum.corrupt + counts.corrupt,
    });

    let has_unqueued_loss = disks.iter().any(|(_, condition)| condition.has_unqueued_loss);
    let metadata_warnings: Vec<String> = disks.iter().filter_map(metadata_warning).collect();
    if status["health"] == "healthy"
        && (has_unqueued_loss || !metadata_warnings.is_empty() || counts.lost + counts.unreachable + counts.corrupt > 0)
    {
        status["health"] = "degraded".into();
    }
    status["lost_chunks"] = counts.lost.into();
    status["corrupt_chunks"] = counts.corrupt.into();
    for shown in status["disks"].as_array_mut().into_iter().flatten() {
        let found = disks.iter().find(|(disk, _)| shown["id"] == disk.id.to_string()).map(|(_, condition)| condition);
        shown["corrupt_copies"] = found.map(|condition| condition.corrupt_copies).into();
        shown["damaged_metadata"] = found.map(|condition| condition.metadata.families.clone()).into();
        shown["lost_segments"] = found.map(|condition| condition.lost_segments.clone()).into();
    }
    let mut warnings = metadata_warnings;
    warnings.extend(chunk_warnings(counts));
    if has_unqueued_loss || is_repairing {
        warnings.extend(disks.iter().filter_map(segment_warning));
    }
    warnings.extend(file_system_warnings(&disks));
    if let Some(shown) = status["warnings"].as_array_mut() {
        shown.extend(warnings.into_iter().map(Value::from));
    }
}

/// Queries each disk that is up for its problems, such as corrupt copies. Disks that do not report in time are omitted.
async fn conditions(client: &Client, map: &ClusterMap) -> Vec<(DiskEntry, DiskCondition)> {
    let up = map.disks.iter().filter(|disk| disk.state != DiskState::Removed && client.is_up(disk.id));
    let asked = up.map(|disk| async move {
        let service = client.repair_disk(disk.id)?;
        let condition = timeout(DISK_TIMEOUT, service.condition()).await.ok()?.ok()??;
        Some((disk.clone(), condition))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Counts the damaged chunks among `chunks` and, if `is_repairing`, among the oldest entries of the repair queue.
/// Returns `None` if the Raft group does not respond.
async fn count(
    client: &Client,
    map: &ClusterMap,
    group: GroupId,
    mut chunks: BTreeSet<ChunkId>,
    is_repairing: bool,
) -> Option<Counts> {
    if is_repairing {
        let query = Query::Repairs { limit: MAX_EXAMINED as u32 };
        let Answer::Repairs(entries) = client.query(group, query).await.ok()? else { return None };
        chunks.extend(entries.iter().map(|entry| ChunkId { group, hash: entry.hash }));
    }
    let chunks: Vec<ChunkId> = chunks.into_iter().collect();
    let mut found = copies::locate(client, map, &chunks, false).await;
    found.retain(|copies| !copies.is_readable() || copies.has(Copy::Corrupt));
    let needed = client.needed(group, found.iter().map(|copies| copies.chunk.hash).collect()).await.ok()?;
    let found: Vec<&Copies> =
        found.iter().zip(needed).filter(|(_, needed)| *needed).map(|(copies, _)| copies).collect();
    let corrupt = found.iter().filter(|copies| copies.is_recoverable()).count();
    let lost = found.iter().filter(|copies| !copies.is_recoverable() && !copies.has(Copy::Unreachable)).count();
    Some(Counts { lost, corrupt, unreachable: found.len() - corrupt - lost })
}

fn chunk_warnings(Counts { lost, unreachable, corrupt }: Counts) -> Vec<String> {
    let warnings = [
        (
            lost,
            "are lost, and cannot be repaired from any disk: `cairn fsck` names the objects that need them; restore those \
             from a backup, or delete them",
        ),
        (unreachable, "cannot be read, and may have copies on disks that are down: bring those disks back"),
        (corrupt, "have a corrupt copy and can be repaired: if this lasts, run `cairn fsck --repair`"),
    ];
    warnings.iter().filter(|(count, _)| *count > 0).map(|(count, text)| format!("{count} chunks {text}")).collect()
}

fn metadata_warning((disk, condition): &(DiskEntry, DiskCondition)) -> Option<String> {
    let next = match &condition.metadata.obstacle {
        None => "it is being repaired".to_owned(),
        Some(obstacle) => format!(
            "it is not repaired yet, because {obstacle}. `cairn fsck --verify` tries again, and names small objects \
             that you can overwrite or delete. If the damage stays, copy the data out or restore from a backup"
        ),
    };
    let (families, path) = (condition.metadata.families.join(", "), &condition.path);
    (!families.is_empty())
        .then(|| format!("the metadata in {path} on node {} is damaged ({families}): {next}", disk.node.0))
}

fn segment_warning((disk, condition): &(DiskEntry, DiskCondition)) -> Option<String> {
    let files = &condition.lost_segments;
    let more = if files.len() > NAMED_FILES { " and more" } else { "" };
    (!files.is_empty()).then(|| {
        format!(
            "segment files of disk {} on node {} were deleted or truncated ({}{more}): their chunks are repaired from other \
             copies where there are any; find out what changed the files",
            disk.id,
            disk.node.0,
            files[..files.len().min(NAMED_FILES)].join(", "),
        )
    })
}

fn file_system_warnings(disks: &[(DiskEntry, DiskCondition)]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut paths: BTreeMap<(u64, u64), Vec<&str>> = BTreeMap::new();
    for (disk, condition) in disks {
        paths.entry((disk.node.0, condition.file_system)).or_default().push(&condition.path);
        if !condition.can_punch {
            warnings.push(format!(
                "the file system of {} on node {} cannot punch holes, so deleted data frees its space only when a whole \
                 segment is unused: add a disk with ext4 or XFS, then `cairn disk drain {}`",
                condition.path, disk.node.0, disk.id,
            ));
        }
    }
    for ((node, _), mut paths) in paths.into_iter().filter(|(_, paths)| paths.len() > 1) {
        paths.sort_unstable();
        warnings.push(format!(
            "the disks {} of node {node} share one file system, so they fail together and each reports the same free space: \
             give each its own device",
            paths.join(", "),
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {

    use cairn_storage_base::types::{DiskId, NodeId};

    use super::*;

    fn disk(node: u64, path: &str, file_system: u64, can_punch: bool) -> (DiskEntry, DiskCondition) {
        let entry = DiskEntry { id: DiskId::random(), node: NodeId(node), weight: 1, state: DiskState::Active };
        (entry, DiskCondition { path: path.to_owned(), file_system, can_punch, ..DiskCondition::default() })
    }

    #[test]
    fn a_file_system_is_shared_only_within_a_node() {
        let mut disks = vec![disk(1, "/a", 7, true), disk(1, "/b", 8, true), disk(2, "/c", 7, true)];
        assert!(file_system_warnings(&disks).is_empty());
        disks.push(disk(1, "/d", 7, false));
        let warnings = file_system_warnings(&disks);
        assert_eq!(warnings.len(), 2);
        assert!(warnings[0].contains("/d on node 1 cannot punch holes"), "{warnings:?}");
        assert!(warnings[1].contains("/a, /d of node 1 share one file system"), "{warnings:?}");
    }
}
