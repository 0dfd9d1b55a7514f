//! The record of a recovery from the loss of a Raft majority. It is saved in a data directory until the cluster map
//! reflects it. The node's next start commits it to the root group before anything acts on the old map.

use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::controller;
use cairn_storage_base::durable;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, Epoch, GroupId, ROOT_GROUP, RecoveryEvent, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::wire;

/// The name of the file in a data directory that records a `cairn recover` run. Its content is encoded with
/// [`wire::encode_request`].
const RECOVERY_FILE: &str = "recovery";
/// Maximum size of the file that records a `cairn recover` run, in bytes.
const MAX_RECOVERY_FILE_LEN: u64 = 64 << 20;
/// How many cluster map epochs a recovery skips: more than the lost voters can have committed without this node.
const EPOCH_GAP: u64 = 1 << 20;

/// A Raft group that continues with one voter after the recovery, and that voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoleVoter {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub disk: DiskId,
    /// How many voters the group had before the recovery.
    pub voters: u32,
}

/// The decisions of a `cairn recover` run: the surviving voters and the lost disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRecord {
    /// The Raft groups that continue with one voter.
    pub alone: Vec<SoleVoter>,
    /// The disks that are gone for good, and are to be removed from the cluster.
    pub lost: Vec<DiskId>,
    /// A random id for this recovery, if it includes the root group and so starts a new generation of the cluster map.
    /// Recovering only other groups keeps the generation, because no cluster map is lost.
    pub generation: Option<u64>,
}

/// [`RecoveryRecord`] as release 0.1.0 encoded it. Must not change.
#[derive(Deserialize)]
struct RecoveryRecordV1 {
    alone: Vec<SoleVoter>,
    lost: Vec<DiskId>,
}

impl RecoveryRecord {
    /// Loads the decisions of a pending `cairn recover` from the directories, if there is one. Blocks the thread.
    pub fn load(directories: &[PathBuf]) -> Option<Self> {
        directories.iter().find_map(|directory| {
            let path = directory.join(RECOVERY_FILE);
            if std::fs::metadata(&path).ok()?.len() > MAX_RECOVERY_FILE_LEN {
                return None;
            }
            Self::decode(&std::fs::read(&path).ok()?)
        })
    }

    /// Returns the path of a file that records a `cairn recover` run, if one exists but no directory has a readable
    /// copy. Blocks the thread.
    pub fn find_unreadable_file(directories: &[PathBuf]) -> Option<PathBuf> {
        let existing = directories.iter().map(|directory| directory.join(RECOVERY_FILE)).find(|path| path.exists())?;
        Self::load(directories).is_none().then_some(existing)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let from_v1 = |RecoveryRecordV1 { alone, lost }| {
            // Derive the id from the content, so that every read yields the same one.
            let (id, _) = blake3::hash(bytes).as_bytes().split_first_chunk().map(|(id, rest)| (*id, rest.len()))?;
            let includes_root = alone.iter().any(|alone| alone.group == ROOT_GROUP);
            Some(Self { alone, lost, generation: includes_root.then_some(u64::from_le_bytes(id)) })
        };
        wire::decode(bytes).ok().or_else(|| wire::decode_with_version(1, bytes).ok().and_then(from_v1))
    }

    /// Saves the recovery's decisions to a file in a data directory. Blocks the thread.
    ///
    /// # Errors
    /// The record cannot be encoded, or the file cannot be written.
    pub fn save(&self, directory: &Path) -> std::io::Result<()> {
        let bytes = wire::encode(self).map_err(std::io::Error::other)?;
        durable::write_atomic(&directory.join(RECOVERY_FILE), &bytes, durable::PRIVATE_MODE)
    }

    /// Deletes the recovery's file from all data directories. Called once the cluster map reflects the recovery. Blocks
    /// the thread.
    pub fn remove_files(directories: &[PathBuf]) {
        for directory in directories {
            match std::fs::remove_file(directory.join(RECOVERY_FILE)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    tracing::warn!(path = %directory.display(), %error, "failed to remove the recovery record");
                }
                _ => {}
            }
        }
    }

    /// Returns the cluster map with this recovery applied. `root_map` is the map stored in the root group, and `newest_map` the
    /// newest map that this node has seen. The root group may have lost its latest maps, so a newer `newest_map` is the
    /// starting point, unless it stems from another recovery. A Raft group is reduced to its surviving voter only if
    /// the map still lists that voter, or one of the lost maps added it.
    pub fn build_recovered_map(&self, root_map: &ClusterMap, newest_map: &ClusterMap) -> ClusterMap {
        let mut map = root_map.clone();
        if let Some(id) = self.generation
            && root_map.generation.last_recovery().is_none_or(|last| last.id != id)
        {
            if newest_map.generation == root_map.generation && newest_map.supersedes(root_map) {
                map.clone_from(newest_map);
            }
            let last = map.epoch;
            let first = Epoch(map.epoch.0.saturating_add(EPOCH_GAP));
            map.generation = map.generation.with_recovery(RecoveryEvent { id, last, first });
            map.epoch = first;
            // A lost map may have moved pieces, so no confirmation of a placement from before the recovery may hold.
            if map.layout.uses_ranges() {
                map.layout.epoch = first;
            }
        }
        self.reduce_groups_to_survivor(&mut map);
        self.remove_lost_disks_and_empty_nodes(&mut map);
        map
    }

    fn reduce_groups_to_survivor(&self, map: &mut ClusterMap) {
        for survivor in &self.alone {
            let voter = (survivor.replica, survivor.disk);
            let was_lost = map.generation.has_lost_epoch(controller::allocation_epoch(survivor.replica));
            if let Some(entry) = map.groups.iter_mut().find(|entry| entry.id == survivor.group)
                && (was_lost || entry.all_replicas().any(|member| member == voter))
            {
                entry.replicas = vec![voter];
                entry.joining.clear();
                entry.leaving.clear();
            }
        }
    }

    /// Marks the lost disks as removed, and drops nodes that have no disk left.
    pub fn remove_lost_disks_and_empty_nodes(&self, map: &mut ClusterMap) {
        for disk in map.disks.iter_mut().filter(|disk| self.lost.contains(&disk.id)) {
            disk.state = DiskState::Removed;
        }
        let in_use: Vec<_> =
            map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| disk.node).collect();
        map.nodes.retain(|node| in_use.contains(&node.id));
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_testing::fixtures::disk_id;
    use std::sync::Arc;

    use cairn_storage_base::types::{
        ChunkId, ClusterId, DiskEntry, ErasureScheme, GroupEntry, JoiningReplica, NodeEntry, NodeId, PlacementRow,
        PlacementTable, ShardTable,
    };

    use super::*;

    fn sole_voter(group: GroupId, replica: ReplicaId) -> SoleVoter {
        SoleVoter { group, replica, disk: disk_id(1), voters: 3 }
    }

    fn sample_map() -> ClusterMap {
        let voters =
            |first: u64| (1..=3).map(|number| (ReplicaId(first + u64::from(number)), disk_id(number))).collect();
        let mut groups = vec![GroupEntry::new(ROOT_GROUP, voters(0)), GroupEntry::new(GroupId(1), voters(10))];
        groups[1].joining.push(JoiningReplica { replica: ReplicaId(20), disk: disk_id(4), replaces: None });
        let entry = |number: u8| DiskEntry {
            id: disk_id(number),
            node: NodeId(u64::from(number)),
            weight: 1,
            state: DiskState::Active,
        };
        let node =
            |number| NodeEntry { id: NodeId(number), address: format!("10.0.0.{number}:9001"), rack: String::new() };
        ClusterMap {
            cluster: ClusterId::random(),
            epoch: Epoch(3),
            nodes: (1..=4).map(node).collect(),
            disks: (1..=4).map(entry).collect(),
            groups,
            ..ClusterMap::default()
        }
    }

    #[test]
    fn the_recovered_map_keeps_the_survivors_and_removes_the_lost_disks() {
        let directory = tempfile::tempdir().unwrap();
        let paths = [directory.path().join("none"), directory.path().to_owned()];
        assert_eq!(RecoveryRecord::load(&paths), None);
        let alone = vec![sole_voter(ROOT_GROUP, ReplicaId(1)), sole_voter(GroupId(1), ReplicaId(11))];
        let recovery = RecoveryRecord { alone, lost: vec![disk_id(2), disk_id(3)], generation: Some(7) };
        recovery.save(&paths[1]).unwrap();
        assert_eq!(RecoveryRecord::load(&paths), Some(recovery.clone()));
        let changed = recovery.build_recovered_map(&sample_map(), &sample_map());
        assert_eq!(changed.generation.last_recovery().map(|last| (last.id, last.last)), Some((7, Epoch(3))));
        assert_eq!(changed.epoch, Epoch(3 + EPOCH_GAP));
        assert_eq!(recovery.build_recovered_map(&changed, &sample_map()), changed, "once only");
        assert!(
            changed
                .groups
                .iter()
                .all(|group| group.all_replicas().count() == 1 && group.all_replicas().all(|(_, on)| on == disk_id(1)))
        );
        assert_eq!(changed.nodes.iter().map(|node| node.id.0).collect::<Vec<_>>(), [1, 4]);
        assert_eq!(changed.disks[1].state, DiskState::Removed);
        assert_eq!(changed.disks[3].state, DiskState::Active);
        RecoveryRecord::remove_files(&paths);
        assert_eq!(RecoveryRecord::load(&paths), None);
    }

    #[test]
    fn a_voter_that_has_left_since_does_not_come_back() {
        let alone = vec![sole_voter(GroupId(1), ReplicaId(9))];
        let recovery = RecoveryRecord { alone, lost: Vec::new(), generation: None };
        let map = sample_map();
        assert_eq!(recovery.build_recovered_map(&map, &map), map);
    }

    #[test]
    fn recovery_builds_on_the_newest_map_that_the_node_knows() {
        let mut newest_map = ClusterMap { epoch: Epoch(9), ..sample_map() };
        newest_map.groups[0].replicas[0].0 = ReplicaId(9 << 16);
        let survivor = sole_voter(ROOT_GROUP, ReplicaId(9 << 16));
        let recovery = RecoveryRecord { alone: vec![survivor], lost: Vec::new(), generation: Some(1) };
        let changed = recovery.build_recovered_map(&sample_map(), &newest_map);
        assert_eq!(changed.epoch, Epoch(9 + EPOCH_GAP));
        assert_eq!(changed.groups[0].replicas, [(ReplicaId(9 << 16), disk_id(1))]);
        // A map from another recovery is not used as the base: that is a different cluster.
        let other = RecoveryRecord { alone: Vec::new(), lost: Vec::new(), generation: Some(2) }
            .build_recovered_map(&newest_map, &newest_map);
        assert_eq!(recovery.build_recovered_map(&sample_map(), &other).epoch, Epoch(3 + EPOCH_GAP));
        // The voter was allotted by a lost map, so no surviving map lists it.
        let survivor = sole_voter(ROOT_GROUP, ReplicaId(12 << 16));
        let recovery = RecoveryRecord { alone: vec![survivor], lost: Vec::new(), generation: Some(1) };
        assert_eq!(
            recovery.build_recovered_map(&sample_map(), &newest_map).groups[0].replicas,
            [(ReplicaId(12 << 16), disk_id(1))]
        );
        assert!(
            !controller::is_replica_known_by(ReplicaId(12 << 16), &changed),
            "it must not be taken for one that left"
        );
    }

    #[test]
    fn recovery_keeps_the_newest_layout_under_an_unused_epoch() {
        let table =
            Arc::new(PlacementTable::new(vec![PlacementRow { epoch: Epoch(8), ..PlacementRow::default() }]).unwrap());
        let mut newest_map = ClusterMap { epoch: Epoch(9), ..sample_map() };
        newest_map.layout.copies = Some(table.clone());
        newest_map.layout.shards = Some(ShardTable { scheme: ErasureScheme::new(2, 2).unwrap(), table });
        let recovery = RecoveryRecord { alone: Vec::new(), lost: vec![disk_id(2)], generation: Some(1) };
        let root_map = ClusterMap { cluster: newest_map.cluster, ..sample_map() };
        let recovered = root_map.to_successor(recovery.build_recovered_map(&root_map, &newest_map)).unwrap();
        assert_eq!(recovered.layout.shards, newest_map.layout.shards);
        let chunk = ChunkId { group: GroupId(1), hash: [0; 32] };
        assert_eq!([recovered.epoch, recovered.layout.assignment_epoch(&chunk)], [Epoch(9 + EPOCH_GAP); 2]);
        assert_eq!(
            recovery.build_recovered_map(&root_map, &root_map).layout,
            root_map.layout,
            "older releases can still read the map"
        );
    }

    #[test]
    fn a_recovery_record_of_release_0_1_0_is_read_with_a_stable_id() {
        let v1 = postcard::to_extend(&(vec![sole_voter(ROOT_GROUP, ReplicaId(1))], vec![disk_id(2)]), vec![1]).unwrap();
        let read = RecoveryRecord::decode(&v1).unwrap();
        assert_eq!((read.alone.len(), read.lost.as_slice()), (1, &[disk_id(2)][..]));
        assert!(read.generation.is_some());
        assert_eq!(RecoveryRecord::decode(&v1), Some(read));
    }
}
