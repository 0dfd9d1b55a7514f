//! Turns the state of a cluster into a list of problems, each with its cause and the operator's next step. No I/O.
//!
//! A step must be one that works in the cluster's current state: no command that needs the root group is suggested
//! while that group is down.

mod groups;
mod growth;
mod members;
mod shortages;

use std::collections::BTreeSet;
use std::fmt;

use cairn_storage_base::supervisor::TaskProblem;
use cairn_storage_base::types::{
    ClusterLevel, ClusterMap, DiskId, DiskState, GroupEntry, GroupId, NodeId, ROOT_GROUP, ReplicaId,
};
use serde::Serialize;

use super::controller::{self, ObservedHealth, ReplicaHealth};
use super::space::SpaceByDisk;
use super::tolerance::{self, ChunkEvidence, CurrentTolerance};
use crate::cluster::report::{AddressConflict, CommittedVoters, DiskReport, LaggingVoter, NodeReport, SpaceShortage};
use crate::status::{ClusterOverview, DiskHeartbeatState, NodeHeartbeatState, StoppedReplicaReport};

/// Something that makes reads or writes fail, or puts them at risk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterProblem {
    /// A stable name for scripts, listed in `docs/reference/status.md`.
    pub kind: &'static str,
    pub cause: String,
    /// What the operator should do. Commands are in backticks.
    pub action: String,
}

impl ClusterProblem {
    pub fn new(kind: &'static str, cause: impl Into<String>, action: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), action: action.into() }
    }
}

impl fmt::Display for ClusterProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.cause, self.action)
    }
}

/// The input of a diagnosis.
#[derive(Clone, Copy)]
pub struct ClusterFacts<'a> {
    pub overview: &'a ClusterOverview,
    /// The nodes' diagnostic reports. Nodes of older releases send none.
    pub reports: &'a [NodeReport],
    /// The Raft groups that do not respond.
    pub unavailable: &'a [GroupId],
}

impl<'a> ClusterFacts<'a> {
    /// All problems of the cluster, the most serious first.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        self.problems_with_removal_guard(false)
    }

    /// Like [`Self::problems`], but advises no removal if the caller has found that chunks `may_need_down_disks`.
    pub fn problems_with_removal_guard(&self, may_need_down_disks: bool) -> Vec<ClusterProblem> {
        let conflicts = self.reports.iter().filter_map(|report| {
            Some(address_conflict_problem(&self.node_address(report.node), report.conflict.as_ref()?))
        });
        let mut problems: Vec<ClusterProblem> = conflicts.collect();
        problems.extend(groups::diagnose_outages(self));
        problems.extend(groups::diagnose_stalled_leaders(self));
        problems.extend(members::diagnose_unreachable_nodes(self));
        let may_remove = !may_need_down_disks && self.may_advise_removal();
        problems.extend(members::diagnose_down_nodes(self, may_remove));
        problems.extend(members::diagnose_disks(self, may_remove));
        for report in self.reports.iter().filter(|report| self.is_node_up(report.node)) {
            let process = || format!("node {}", self.node_address(report.node));
            problems.extend(report.tasks.iter().map(|task| task_problem(&process(), task)));
        }
        problems.extend(shortages::diagnose_space_shortages(self));
        problems.extend(groups::diagnose_stopped_voters(self));
        problems.extend(groups::diagnose_lagging_voters(self));
        problems.extend(members::diagnose_missing_nodes(self));
        problems.extend(members::diagnose_low_redundancy(self));
        problems
    }

    /// Returns the report on a disk from the node that owns the disk in the cluster map.
    pub fn disk_report(&self, disk: DiskId) -> Option<&'a DiskReport> {
        self.owning_node_report(disk)?.disks.iter().find(|entry| entry.disk == Some(disk))
    }

    fn owning_node_report(&self, disk: DiskId) -> Option<&'a NodeReport> {
        let node = self.map().disk(disk)?.node;
        self.reports.iter().find(|report| report.node == node)
    }

    /// Why a disk is down; `None` if it is up.
    pub fn down_reason(&self, disk: DiskId) -> Option<&'a str> {
        if self.is_up(disk) {
            return None;
        }
        if !self.is_node_up(self.map().disk(disk)?.node) {
            return Some("its node is down");
        }
        Some(
            self.disk_report(disk).and_then(|report| report.down.as_deref()).unwrap_or("the node's log has the reason"),
        )
    }

    /// Whether the controller has yet to add, move or drop a voter.
    pub fn has_planned_map_changes(&self) -> bool {
        controller::plan_next_map_with_space(self.map(), self, &SpaceByDisk::new(self.overview, self.reports)).is_some()
    }

    /// Whether the group's voters are being added or removed, in the cluster map or in the group itself.
    pub fn is_membership_changing(&self, group: &GroupEntry) -> bool {
        !group.joining.is_empty() || !group.leaving.is_empty() || !self.uncommitted_voters(group).is_empty()
    }

    /// Returns the group's voters in the cluster map that its newest leader has not committed yet.
    fn uncommitted_voters(&self, group: &GroupEntry) -> Vec<ReplicaId> {
        let mut newest: Option<&CommittedVoters> = None;
        for report in self.reports {
            for voters in report.voters.iter().filter(|voters| voters.group == group.id) {
                if newest.is_none_or(|newest| newest.term < voters.term) && self.is_node_up(report.node) {
                    newest = Some(voters);
                }
            }
        }
        let is_future = |id: &ReplicaId| newest.is_some_and(|voters| !voters.replicas.contains(id));
        group.replicas.iter().map(|(id, _)| *id).filter(is_future).collect()
    }

    /// The failures that the cluster survives now, if all chunks are complete.
    pub fn tolerance(&self) -> CurrentTolerance {
        self.tolerance_with_evidence(&ChunkEvidence::default())
    }

    /// The failures that the cluster survives now. Voters count only if they are committed, run and keep up.
    pub fn tolerance_with_evidence(&self, evidence: &ChunkEvidence) -> CurrentTolerance {
        let is_voter = |group, replica| {
            self.map().group(group).is_some_and(|entry| !self.uncommitted_voters(entry).contains(&replica))
        };
        let is_running = |group, replica| self.is_caught_up(group, replica) && is_voter(group, replica);
        let spaces = SpaceByDisk::new(self.overview, self.reports);
        tolerance::current_tolerance_with_voters(self.map(), |disk| self.is_up(disk), is_running, evidence, &spaces)
    }

    /// Whether some ranges of chunks cannot be read from the disks that are up.
    pub fn is_data_unavailable(&self) -> bool {
        let has_chunks = self.overview.nodes.iter().flat_map(|node| &node.disks).any(|disk| disk.chunks > 0);
        let mut reports =
            self.reports.iter().filter(|report| self.is_node_up(report.node)).flat_map(|report| &report.disks);
        let mut members = self.map().disks.iter().filter(|disk| disk.state != DiskState::Removed);
        reports.any(|disk| disk.work.stranded_rows > 0) && members.any(|disk| !self.is_up(disk.id))
            || has_chunks && tolerance::has_unreadable_range(self.map(), |disk| self.is_up(disk))
    }

    /// Returns the disks with a voter that is down, has stopped or lags, in any group that holds buckets.
    pub fn late_voter_disks(&self) -> Vec<DiskId> {
        self.late_voter_disks_except(|_, _| false)
    }

    /// Returns the problem of the voters for which early garbage collection waits at this cluster level, if any.
    pub fn diagnose_blocked_collection(&self, level: ClusterLevel) -> Option<ClusterProblem> {
        shortages::diagnose_blocked_collection(self, level)
    }

    /// Returns the problems of groups that outgrow a disk, or have left their pinned disks. Neither endangers data yet.
    pub fn diagnose_group_growth(&self) -> Vec<ClusterProblem> {
        growth::diagnose_group_growth(self)
    }

    fn late_voter_disks_except(&self, is_exempt: impl Fn(GroupId, ReplicaId) -> bool) -> Vec<DiskId> {
        let mut disks = BTreeSet::new();
        for group in self.map().groups.iter().filter(|group| group.id != ROOT_GROUP) {
            let late =
                group.replicas.iter().filter(|(id, disk)| !self.is_up(*disk) || !self.is_caught_up(group.id, *id));
            disks.extend(late.filter(|(id, _)| !is_exempt(group.id, *id)).map(|(_, disk)| *disk));
        }
        disks.into_iter().collect()
    }

    fn is_caught_up(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.standing(group, replica) == ReplicaHealth::Runs
            && !self.lacks_space(group, replica)
            && !self.lagging_voters().any(|lag| (lag.group, lag.replica) == (group, replica))
    }

    fn lagging_voters(&self) -> impl Iterator<Item = &'a LaggingVoter> {
        self.reports
            .iter()
            .filter(|report| !report.lagging.is_empty() && self.is_node_up(report.node))
            .flat_map(|report| &report.lagging)
    }

    fn space_shortages(&self) -> impl Iterator<Item = &'a SpaceShortage> {
        self.reports
            .iter()
            .filter(|report| !report.space_shortages.is_empty() && self.is_node_up(report.node))
            .flat_map(|report| &report.space_shortages)
    }

    fn lacks_space(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.space_shortages().any(|shortage| (shortage.group, shortage.replica) == (group, replica))
    }

    fn map(&self) -> &'a ClusterMap {
        &self.overview.map
    }

    fn is_node_up(&self, node: NodeId) -> bool {
        self.overview.nodes.iter().any(|status| status.id == node && status.up)
    }

    /// Returns the last heartbeat data of a disk and of its node, if both are up.
    fn heartbeat_status(&self, disk: DiskId) -> Option<(&'a NodeHeartbeatState, &'a DiskHeartbeatState)> {
        let mut nodes = self.overview.nodes.iter().filter(|node| node.up);
        nodes.find_map(|node| Some((node, node.disks.iter().find(|status| status.id == disk && status.up)?)))
    }

    fn stopped_replica(&self, group: GroupId, replica: ReplicaId, disk: DiskId) -> Option<&'a StoppedReplicaReport> {
        self.heartbeat_status(disk)?.1.ended.iter().find(|stopped| (stopped.group, stopped.replica) == (group, replica))
    }

    fn node_address(&self, node: NodeId) -> String {
        self.map().node(node).map_or_else(|| format!("node {node}"), |node| node.address.clone())
    }

    /// Describes a disk for the operator, as `ID (PATH on ADDRESS)`.
    pub fn describe_disk(&self, disk: DiskId) -> String {
        let address = self.map().disk(disk).map(|entry| self.node_address(entry.node)).unwrap_or_default();
        match self.disk_report(disk) {
            Some(report) => format!("{disk} ({} on {address})", report.path),
            None => format!("{disk} (on {address})"),
        }
    }

    /// Whether status may advise removing a lost node or disk. While a Raft group or some data is unavailable, a removal
    /// would lose data.
    fn may_advise_removal(&self) -> bool {
        let is_any_group_down = self.map().groups.iter().any(|group| groups::is_out_of_service(self, group.id));
        self.unavailable.is_empty() && !is_any_group_down && !self.is_data_unavailable()
    }
}

/// Returns the advice to run `command` if a node or disk is lost for good, or nothing unless `may_remove`.
fn removal_advice_if_allowed(may_remove: bool, command: &str) -> String {
    if may_remove { format!(" If it is lost for good, run `{command}`.") } else { String::new() }
}

impl ObservedHealth for ClusterFacts<'_> {
    fn is_up(&self, disk: DiskId) -> bool {
        self.heartbeat_status(disk).is_some()
    }

    fn is_out(&self, _: DiskId) -> bool {
        false
    }

    fn standing(&self, group: GroupId, replica: ReplicaId) -> ReplicaHealth {
        let member = self.map().group(group).and_then(|entry| entry.all_replicas().find(|(id, _)| *id == replica));
        match member.and_then(|(_, disk)| self.stopped_replica(group, replica, disk)) {
            Some(stopped) if stopped.broken => ReplicaHealth::Broken,
            Some(_) => ReplicaHealth::Lost,
            None => ReplicaHealth::Runs,
        }
    }
}

/// Builds the problem for the node at `address`, which reported that another cluster lists its address.
pub fn address_conflict_problem(address: &str, conflict: &AddressConflict) -> ClusterProblem {
    let AddressConflict { cluster, caller, expected } = conflict;
    ClusterProblem::new(
        "wrong-cluster",
        format!(
            "The node at {address} is a separate cluster of its own, but cluster {cluster} expects its node {expected} \
             there. It was probably started on empty directories without --join. It holds none of that cluster's data, \
             and refuses writes."
        ),
        format!(
            "Stop it. If its volumes were not mounted, mount them and start it. Otherwise copy out anything that was \
             written to it, empty its directories, start it with `--join {caller}`, and run \
             `cairn node remove {expected} --force`. If the new cluster is intended, stop the nodes of the old one."
        ),
    )
}

/// Builds the problem for a background task of `process`.
pub fn task_problem(process: &str, TaskProblem { task, disk, panic, seconds }: &TaskProblem) -> ClusterProblem {
    let disk = disk.as_ref().map(|disk| format!(" of disk {disk}")).unwrap_or_default();
    let name = format!("The background task {task}{disk} on {process}");
    match panic {
        Some(message) => ClusterProblem::new(
            "task-failing",
            format!("{name} keeps panicking: {message}."),
            "It is restarted automatically. Keep the log, and report this as a bug.",
        ),
        None => ClusterProblem::new(
            "task-stuck",
            format!("{name} has made no progress for {seconds} s."),
            "Check that machine for a hung disk or mount. If there is none, restart the process, and report this as a bug.",
        ),
    }
}

fn join_with_commas<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
