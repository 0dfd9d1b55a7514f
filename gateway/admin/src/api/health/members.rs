//! The report's lists of nodes, disks and groups. No I/O.

use std::collections::HashSet;

use cairn_gateway_admin_types::status::{
    RefusedNode, ReportedDisk, ReportedDiskState, ReportedGroup, ReportedNode, ReportedReplica, StoppedReplica,
};
use cairn_storage_api::cluster::diagnosis::ClusterFacts;
use cairn_storage_api::cluster::report::DiskWork;
use cairn_storage_api::cluster::space::{DiskSpace, SpaceByDisk};
use cairn_storage_api::status::DiskHeartbeatState;
use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId, DiskState, GroupEntry, NodeEntry, ReplicaId};

use super::ClusterObservation;

impl ClusterObservation {
    /// The disks that are not removed.
    pub fn member_disks(&self) -> impl Iterator<Item = &DiskEntry> {
        self.overview.map.disks.iter().filter(|disk| disk.state != DiskState::Removed)
    }

    pub fn is_up(&self, disk: DiskId) -> bool {
        self.heartbeats.get(&disk).is_some_and(|(is_up, _)| *is_up)
    }

    /// Whether, under `map`, full disks leave a group without a majority that has space, or a chunk without the disks
    /// for its quorum.
    pub fn lacks_space_for_writes(&self, map: &ClusterMap) -> bool {
        let spaces = SpaceByDisk::new(&self.overview, &self.reports);
        let is_member = |disk: DiskId| map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed);
        let is_full = |disk: DiskId| {
            is_member(disk)
                && spaces.disk_space(disk).into_iter().chain(spaces.metadata_space(disk)).any(DiskSpace::is_full)
        };
        let has_space = |disk: DiskId| is_member(disk) && self.is_up(disk) && !is_full(disk);
        let is_stuck = |group: &GroupEntry| {
            2 * group.replicas.iter().filter(|(_, disk)| has_space(*disk)).count() <= group.replicas.len()
        };
        let count_nodes = |disks: &[&DiskEntry]| disks.iter().map(|disk| disk.node).collect::<HashSet<_>>().len();
        let accepting: Vec<&DiskEntry> = map.disks.iter().filter(|disk| disk.accepts_chunks()).collect();
        let writable: Vec<&DiskEntry> = accepting.iter().copied().filter(|disk| has_space(disk.id)).collect();
        map.disks.iter().any(|disk| is_full(disk.id))
            && (map.groups.iter().any(is_stuck)
                || writable.len() < map.achievable_copy_count().min(2)
                || map.count_nodes_up_to_three(&[DiskState::Active, DiskState::Out]) > 2 && count_nodes(&writable) < 2)
    }

    /// The last heartbeat of each disk that is not removed.
    pub(super) fn disk_heartbeats(&self) -> impl Iterator<Item = &DiskHeartbeatState> {
        self.member_disks().filter_map(|disk| Some(&self.heartbeats.get(&disk.id)?.1))
    }

    /// The unfinished work of each disk that is up and not removed.
    pub(super) fn unfinished_disk_work(&self) -> impl Iterator<Item = (DiskId, &DiskWork)> {
        let is_member = |disk| self.overview.map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed);
        let disks =
            self.reports.iter().flat_map(|report| &report.disks).filter(|disk| disk.work != DiskWork::default());
        disks.filter_map(move |disk| Some((disk.disk.filter(|id| self.is_up(*id) && is_member(*id))?, &disk.work)))
    }

    pub(super) fn has_chunks(&self) -> bool {
        self.heartbeats.values().any(|(_, heartbeat)| heartbeat.chunks > 0)
    }

    /// Whether a disk has yet to check its pieces under the current cluster map.
    pub(super) fn is_checking_placement(&self) -> bool {
        let map = &self.overview.map;
        let has_chunks = self.has_chunks();
        self.overview.nodes.iter().filter(|node| node.up).any(|node| {
            // An empty cluster has no placement to check.
            let mut unchecked = node.disks.iter().filter(|disk| has_chunks && !disk.settled || node.epoch < map.epoch);
            unchecked.any(|disk| disk.up && map.disk(disk.id).is_some_and(|entry| entry.state != DiskState::Removed))
        })
    }
}

pub(super) fn describe_nodes(observation: &ClusterObservation) -> Vec<ReportedNode> {
    let node = |NodeEntry { id, address, rack }: &NodeEntry| {
        let heartbeat = observation.overview.nodes.iter().find(|heartbeat| heartbeat.id == *id);
        let up = heartbeat.is_some_and(|heartbeat| heartbeat.up);
        let version = heartbeat.map(|heartbeat| heartbeat.version.clone());
        ReportedNode { id: id.0, address: address.clone(), rack: rack.clone(), up, version }
    };
    observation.overview.map.nodes.iter().map(node).collect()
}

pub(super) fn describe_disks(
    observation: &ClusterObservation,
    facts: &ClusterFacts<'_>,
    spaces: &SpaceByDisk,
) -> Vec<ReportedDisk> {
    let disk = |entry: &DiskEntry| {
        let heartbeat = observation.heartbeats.get(&entry.id).map(|(_, heartbeat)| heartbeat);
        let condition = observation.disk_conditions.get(&entry.id).and_then(Option::as_ref);
        ReportedDisk {
            id: entry.id.to_string(),
            node: entry.node.0,
            state: match entry.state {
                DiskState::Active => ReportedDiskState::Active,
                DiskState::Draining => ReportedDiskState::Draining,
                DiskState::Out => ReportedDiskState::Out,
                DiskState::Removed => ReportedDiskState::Removed,
            },
            up: observation.is_up(entry.id),
            path: facts.disk_report(entry.id).map(|report| report.path.clone()),
            reason: facts.down_reason(entry.id).map(str::to_owned),
            weight: entry.weight,
            capacity: heartbeat.map(|heartbeat| heartbeat.capacity),
            used: heartbeat.map(|heartbeat| heartbeat.capacity.saturating_sub(heartbeat.free)),
            nearly_full: Some(spaces.is_nearly_full(entry.id)),
            chunks: heartbeat.map(|heartbeat| heartbeat.chunks),
            misplaced: heartbeat.map(|heartbeat| heartbeat.misplaced),
            checked: heartbeat.map(|heartbeat| heartbeat.settled),
            corrupt_copies: condition.map(|condition| condition.corrupt_copies),
            damaged_metadata: condition.map(|condition| condition.metadata.families.clone()),
            lost_segments: condition.map(|condition| condition.lost_segments.clone()),
        }
    };
    observation.member_disks().map(disk).collect()
}

pub(super) fn describe_groups(observation: &ClusterObservation, facts: &ClusterFacts<'_>) -> Vec<ReportedGroup> {
    let replica = |(replica, disk): (ReplicaId, DiskId)| ReportedReplica { replica: replica.0, disk: disk.to_string() };
    let group = |entry: &GroupEntry| {
        let leader = observation.overview.leaders.iter().find(|(group, ..)| *group == entry.id);
        let statistics = observation.statistics.get(&entry.id);
        let load = observation.loads.get(&entry.id);
        let size = load.and_then(|load| load.size);
        let layout = &observation.overview.map.group_layout;
        let ended = observation.disk_heartbeats().flat_map(|disk| {
            disk.ended.iter().filter(|ended| ended.group == entry.id).map(|ended| StoppedReplica {
                replica: ended.replica.0,
                disk: disk.id.to_string(),
                broken: ended.broken,
                why: ended.why.clone(),
            })
        });
        ReportedGroup {
            group: entry.id.0,
            leader: leader.map(|(_, id, disk)| replica((*id, *disk))),
            voters: entry.replicas.iter().copied().map(replica).collect(),
            ended: ended.collect(),
            changing: facts.is_membership_changing(entry),
            queued_repairs: statistics.map(|statistics| statistics.queued_repairs),
            buckets: statistics.map(|statistics| statistics.buckets),
            objects: statistics.map(|statistics| statistics.objects),
            object_bytes: statistics.map(|statistics| statistics.object_bytes),
            metadata_bytes: size.map(|size| size.total_bytes),
            inline_bytes: size.map(|size| size.inline_bytes),
            writes_per_second: load.map(|load| load.writes_per_second),
            reads_per_second: load.map(|load| load.reads_per_second),
            at_inline_limit: layout.at_inline_limit.contains(&entry.id),
            pinned_disks: layout.pinned_disks_of(entry.id).iter().map(DiskId::to_string).collect(),
        }
    };
    observation.overview.map.groups.iter().map(group).collect()
}

pub(super) fn describe_refused_nodes(observation: &ClusterObservation) -> Vec<RefusedNode> {
    let refused = observation.overview.refused.iter();
    refused.map(|it| RefusedNode { node: it.node.0, address: it.address.clone(), why: it.why.clone() }).collect()
}
