//! Small cluster states and queries for tests.

use std::sync::Arc;

use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::command::{NewBody, WriteCondition};
use cairn_storage_api::meta::query::{ByteSelection, ObjectQuery};
use cairn_storage_api::meta::record::{ETag, ObjectAttributes, StoredBody, VersionRecord, VersionSelector};
use cairn_storage_api::status::{ClusterOverview, DiskHeartbeatState, NodeHeartbeatState};
use cairn_storage_base::types::{
    BucketId, ClusterMap, DataLayout, DiskEntry, DiskId, DiskState, Epoch, ErasureScheme, GroupEntry, GroupId,
    NodeEntry, NodeId, PlacementRow, PlacementTable, ReplicaId, ShardTable, Slot, StorageForm, UserId, VersionId,
};

/// Returns a Raft group id and a lookup query for the object whose key is `number`.
pub fn object_query(number: usize) -> (GroupId, ObjectQuery) {
    let bucket = BucketId(1);
    let key = number.to_string();
    (GroupId(1), ObjectQuery { bucket, key, which: VersionSelector::Current, wanted: ByteSelection::All, limit: 1 })
}

const ETAG: ETag = ETag { md5: [0; 16], parts: None };

/// Returns a null version without attributes.
pub fn null_version(size: u64, body: StoredBody) -> VersionRecord {
    let version = VersionId::default();
    let owner = UserId::default();
    let attributes = ObjectAttributes::default();
    VersionRecord { version, modified_ms: 0, size, etag: ETAG, checksum: None, owner, attributes, body, null: true }
}

/// Returns an unconditional write of an object without attributes.
pub fn put_command(bucket: BucketId, key: impl Into<String>, size: u64, body: NewBody) -> Command {
    let key = key.into();
    let condition = WriteCondition::Always;
    let owner = UserId::default();
    let attributes = ObjectAttributes::default();
    Command::PutObject { bucket, key, condition, owner, size, etag: ETAG, checksum: None, attributes, body }
}

/// Returns the heartbeat of a disk that is up, with five chunks that are in place.
pub fn disk_heartbeat_state(id: DiskId, capacity: u64, free: u64) -> DiskHeartbeatState {
    let lives = Vec::new();
    let ended = Vec::new();
    DiskHeartbeatState {
        id,
        lives,
        began: 0,
        synced: 0,
        up: true,
        capacity,
        free,
        chunks: 5,
        misplaced: 0,
        settled: true,
        ended,
    }
}

/// Returns pseudorandom bytes, so that no two ranges of them are equal.
pub fn pseudorandom_bytes(len: usize, seed: u8) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes
}

/// Returns the id of the disk of node `number` in [`healthy_cluster`].
pub fn disk_id(number: u8) -> DiskId {
    DiskId([number; 16])
}

/// Returns the overview of a healthy cluster with the nodes `n1`, `n2`, … and one disk each. The first three nodes are
/// the voters of Raft groups 0 and 1.
pub fn healthy_cluster(nodes: u8) -> ClusterOverview {
    let id = |number: u8| NodeId(number.into());
    let node = |number| NodeEntry { id: id(number), address: format!("n{number}"), rack: String::new() };
    let entry = |number| DiskEntry { id: disk_id(number), node: id(number), weight: 1, state: DiskState::Active };
    let voters = || (1..=3).map(|number: u8| (ReplicaId(number.into()), disk_id(number))).collect();
    let map = ClusterMap {
        epoch: Epoch(3),
        nodes: (1..=nodes).map(node).collect(),
        disks: (1..=nodes).map(entry).collect(),
        groups: (0..2).map(|group| GroupEntry::new(GroupId(group), voters())).collect(),
        ..ClusterMap::default()
    };
    let status = |number| NodeHeartbeatState {
        id: id(number),
        up: true,
        version: String::new(),
        epoch: map.epoch,
        settled_per_minute: 0,
        disks: vec![disk_heartbeat_state(disk_id(number), 10, 5)],
    };
    let nodes = (1..=nodes).map(status).collect();
    ClusterOverview { map: Arc::new(map), nodes, leaders: Vec::new(), refused: Vec::new() }
}

/// Returns one node with disks 0 to 5, at 4+2. Each table has one row, in which disk `n` has slot `n`.
pub fn erasure_coded_map() -> ClusterMap {
    let table = |width: u8| {
        let slots = (0..width).map(|number| Slot { disk: disk_id(number), filling: false }).collect();
        Arc::new(PlacementTable::new(vec![PlacementRow { slots, ..PlacementRow::default() }]).unwrap())
    };
    let scheme = ErasureScheme::new(4, 2).unwrap();
    let entry = |number| DiskEntry { id: disk_id(number), node: NodeId(1), weight: 1, state: DiskState::Active };
    ClusterMap {
        nodes: vec![NodeEntry { id: NodeId(1), address: String::new(), rack: String::new() }],
        disks: (0..6).map(entry).collect(),
        layout: DataLayout {
            redundancy: StorageForm::Shards(scheme),
            copies: Some(table(3)),
            shards: Some(ShardTable { scheme, table: table(6) }),
            ..DataLayout::default()
        },
        ..ClusterMap::default()
    }
}
