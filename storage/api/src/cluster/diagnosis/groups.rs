//! Diagnoses problems of metadata groups and their voters.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_base::types::{DiskId, DiskState, GroupEntry, GroupId, NodeId, ReplicaId};

use super::{ClusterFacts, ClusterProblem, join_with_commas};
use crate::cluster::controller::ObservedHealth;
use crate::cluster::report::{DiskReport, LaggingVoter, StalledLeader};

const RESTORE_ADVICE: &str = "restore the cluster from a backup (see \"Back up and restore\" in the documentation)";

#[derive(Clone, Copy, PartialEq, Eq)]
enum VoterState {
    Running,
    /// The voter's disk is down, and may return.
    Absent,
    /// The voter has stopped on a disk that is up, and may run again after a restart.
    Stopped,
    /// The voter's metadata is missing or damaged, or its disk was removed.
    Lost,
    /// The voter's state machine failed.
    Broken,
}

/// Why a group does not respond, the most serious first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OutageKind {
    AllLost,
    NoSurvivorUp,
    MajorityLost,
    MajorityAbsent,
    /// A majority of the voters runs, but includes some that are too full to store anything.
    MajorityNeedsSpace,
    Stopped,
    Broken,
    NoLeader,
}

fn voter_state(facts: &ClusterFacts<'_>, group: GroupId, (replica, disk): (ReplicaId, DiskId)) -> VoterState {
    match facts.stopped_replica(group, replica, disk) {
        Some(stopped_replica) if stopped_replica.broken => VoterState::Broken,
        Some(stopped_replica)
            if facts.owning_node_report(disk).is_some_and(|report| report.has_lost_replica(stopped_replica)) =>
        {
            VoterState::Lost
        }
        Some(_) => VoterState::Stopped,
        None if facts.is_up(disk) => VoterState::Running,
        None if facts.map().disk(disk).is_some_and(|entry| entry.state == DiskState::Removed) => VoterState::Lost,
        None if facts.disk_report(disk).is_some_and(DiskReport::has_damaged_metadata) => VoterState::Lost,
        None => VoterState::Absent,
    }
}

/// The disks of the group's voters that are in `state`.
fn voter_disks_in_state(facts: &ClusterFacts<'_>, group: &GroupEntry, state: VoterState) -> Vec<DiskId> {
    group
        .replicas
        .iter()
        .filter(|member| voter_state(facts, group.id, **member) == state)
        .map(|(_, disk)| *disk)
        .collect()
}

/// The disks of the group's running voters that lack the space to catch up.
fn full_voter_disks(facts: &ClusterFacts<'_>, group: &GroupEntry) -> Vec<DiskId> {
    let running = group.replicas.iter().filter(|member| voter_state(facts, group.id, **member) == VoterState::Running);
    running.filter(|(replica, _)| facts.lacks_space(group.id, *replica)).map(|(_, disk)| *disk).collect()
}

fn classify_outage(facts: &ClusterFacts<'_>, group: &GroupEntry) -> OutageKind {
    let [running, absent, stopped, broken] =
        [VoterState::Running, VoterState::Absent, VoterState::Stopped, VoterState::Broken]
            .map(|state| voter_disks_in_state(facts, group, state).len());
    let majority = group.replicas.len() / 2 + 1;
    match running {
        _ if running >= majority + full_voter_disks(facts, group).len() => OutageKind::NoLeader,
        _ if running >= majority => OutageKind::MajorityNeedsSpace,
        _ if broken > 0 => OutageKind::Broken,
        _ if stopped > 0 => OutageKind::Stopped,
        0 if absent == 0 => OutageKind::AllLost,
        0 => OutageKind::NoSurvivorUp,
        _ if running + absent < majority => OutageKind::MajorityLost,
        _ => OutageKind::MajorityAbsent,
    }
}

/// Whether a group does not respond, or commits nothing because a voter is missing and another is full.
pub(super) fn is_out_of_service(facts: &ClusterFacts<'_>, id: GroupId) -> bool {
    let is_blocked = |group: &GroupEntry| {
        classify_outage(facts, group) == OutageKind::MajorityNeedsSpace
            && voter_disks_in_state(facts, group, VoterState::Running).len() < group.replicas.len()
    };
    facts.unavailable.contains(&id) || facts.map().group(id).is_some_and(is_blocked)
}

/// Returns the problems of the Raft groups that are out of service, one for each kind of outage.
pub(super) fn diagnose_outages(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let mut outages: BTreeMap<OutageKind, Vec<&GroupEntry>> = BTreeMap::new();
    for group in facts.map().groups.iter().filter(|group| is_out_of_service(facts, group.id)) {
        outages.entry(classify_outage(facts, group)).or_default().push(group);
    }
    outages.into_iter().map(|(outage, groups)| explain_outage(facts, outage, &groups)).collect()
}

fn explain_outage(facts: &ClusterFacts<'_>, outage: OutageKind, groups: &[&GroupEntry]) -> ClusterProblem {
    let names = format_group_names(groups.iter().map(|group| group.id));
    let disks = |state| {
        let disks: BTreeSet<DiskId> =
            groups.iter().flat_map(|group| voter_disks_in_state(facts, group, state)).collect();
        join_with_commas(disks.into_iter().map(|disk| facts.describe_disk(disk)))
    };
    let lost = disks(VoterState::Lost);
    let absent = disks(VoterState::Absent);
    let list = |label: &str, disks: &str| if disks.is_empty() { String::new() } else { format!(" {label}: {disks}.") };
    let missing = list("Disks that are down", &absent) + &list("Disks whose metadata is missing or damaged", &lost);
    let no_majority = format!("There is no majority of voters for {names}, so reads and writes fail.{missing}");
    match outage {
        OutageKind::AllLost => ClusterProblem::new(
            "metadata-lost",
            format!("All metadata of {names} is lost.{missing}"),
            format!("Recovery needs a surviving replica, and chunks do not name their objects: {RESTORE_ADVICE}."),
        ),
        OutageKind::NoSurvivorUp => ClusterProblem::new(
            "no-majority",
            no_majority,
            format!("No voter is running. Bring the disks that are down back. If all are lost, {RESTORE_ADVICE}."),
        ),
        OutageKind::MajorityLost => ClusterProblem::new(
            "no-majority",
            no_majority,
            format!("To continue from the survivors, {}", recovery_instructions(facts, groups)),
        ),
        OutageKind::MajorityAbsent => ClusterProblem::new(
            "no-majority",
            no_majority,
            format!(
                "Bring the disks that are down back. Only if they are lost for good, {}",
                recovery_instructions(facts, groups)
            ),
        ),
        OutageKind::MajorityNeedsSpace => {
            let full: BTreeSet<DiskId> = groups.iter().flat_map(|group| full_voter_disks(facts, group)).collect();
            let full = list(
                "Disks that are too full to vote",
                &join_with_commas(full.iter().map(|disk| facts.describe_disk(*disk))),
            );
            let mut action = "Enlarge the full disks".to_owned();
            if !absent.is_empty() {
                action += ", or bring the disks that are down back";
            }
            let can_recover = |group: &&GroupEntry| {
                let running = voter_disks_in_state(facts, group, VoterState::Running).len();
                let is_bare_majority = running == group.replicas.len() / 2 + 1 && running < group.replicas.len();
                is_bare_majority && full_voter_disks(facts, group).len() < running
            };
            if groups.iter().all(can_recover) {
                action += &format!(
                    ". Only if the missing voters are lost for good, {}",
                    recovery_instructions(facts, groups)
                );
            } else {
                action += ".";
            }
            let cause = format!("There is no majority of voters for {names}, so writes fail, and reads may.");
            ClusterProblem::new("no-majority", cause + &missing + &full, action)
        }
        OutageKind::Stopped => ClusterProblem::new(
            "no-majority",
            no_majority + &list("Disks whose voters have stopped", &disks(VoterState::Stopped)),
            "Restart the nodes of the stopped voters. Their logs have the cause. If they stop again, see \
             docs/guide/runbooks.md#lose-a-majority.",
        ),
        OutageKind::Broken => ClusterProblem::new(
            "broken-group",
            format!("The state of {names} cannot be read or applied on {}.", disks(VoterState::Broken)),
            "Keep the directories and the logs, and report this as a bug.",
        ),
        OutageKind::NoLeader => ClusterProblem::new(
            "no-leader",
            format!("No leader responds for {names}, although a majority of voters was running moments ago."),
            "An election takes a few seconds: run `cairn status` again. If this lasts, check the network between the \
             nodes and the load on their disks.",
        ),
    }
}

/// Returns instructions for running `cairn recover` on the nodes with surviving voters. The root group is first in the
/// cluster map, so the node of its survivor comes first.
fn recovery_instructions(facts: &ClusterFacts<'_>, groups: &[&GroupEntry]) -> String {
    let mut nodes: Vec<NodeId> = Vec::new();
    let mut is_spread = false;
    let mut may_lose = false;
    for group in groups {
        let disks = voter_disks_in_state(facts, group, VoterState::Running);
        let full = full_voter_disks(facts, group);
        let candidates = disks.iter().filter(|disk| full.len() == disks.len() || !full.contains(disk));
        let survivors: BTreeSet<NodeId> = candidates.filter_map(|disk| Some(facts.map().disk(*disk)?.node)).collect();
        is_spread |= survivors.len() > 1;
        // Every majority includes one of any half of the voters.
        may_lose |= 2 * disks.len() < group.replicas.len() || !group.leaving.is_empty();
        for node in survivors {
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
    }
    let steps = nodes.iter().map(|node| {
        let disks = facts.reports.iter().filter(|report| report.node == *node).flat_map(|report| &report.disks);
        let usable_disks = disks.filter(|disk| disk.down.is_none() || disk.has_damaged_metadata());
        let paths = usable_disks.map(|disk| shell_quote(&disk.path)).collect::<Vec<_>>().join(" ");
        let paths = if paths.is_empty() { "DIR..." } else { &paths };
        format!("stop the node at {}, run `cairn recover {paths}` there, and start it", facts.node_address(*node))
    });
    let steps = steps.collect::<Vec<_>>().join("; then ");
    let others_note = if facts.map().nodes.len() > 1 { " Leave the other nodes running meanwhile." } else { "" };
    let spread_note = match is_spread {
        true => " Each run recovers the groups whose most complete log is on its node; stop when all are available.",
        false => "",
    };
    let loss_note = if may_lose { "This can lose the latest writes." } else { "This loses no acknowledged metadata." };
    let mut failures = facts.reports.iter().flat_map(|report| &report.disks).filter_map(DiskReport::failure_kind);
    // Recovery would exclude these disks with their intact chunks.
    let first_step = match failures.any(|kind| kind.concerns_metadata_directory()) {
        true => "replace each lost metadata directory with `cairn move-metadata --lost`; then ",
        false => "",
    };
    format!("{first_step}{steps}.{others_note}{spread_note} {loss_note}")
}

pub(super) fn shell_quote(path: &str) -> String {
    let is_plain = path.chars().all(|char| char.is_alphanumeric() || "/._-+:@".contains(char));
    if is_plain { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

pub(super) fn format_group_names(groups: impl ExactSizeIterator<Item = GroupId>) -> String {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    format!("metadata {noun} {}", join_with_commas(groups))
}

/// Returns the problems of voters that have stopped although their disks are up. Lost voters of a group that does not
/// respond are omitted, because [`diagnose_outages`] reports them. So are those whose replacement is reported to lack space.
pub(super) fn diagnose_stopped_voters(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let mut stopped: BTreeMap<(DiskId, bool, &str), Vec<GroupId>> = BTreeMap::new();
    for group in &facts.map().groups {
        let is_reported = facts.unavailable.contains(&group.id)
            || group.joining.iter().any(|learner| facts.lacks_space(group.id, learner.replica));
        for (replica, disk) in group.all_replicas() {
            if let Some(stopped_replica) = facts.stopped_replica(group.id, replica, disk)
                && (stopped_replica.broken || !is_reported)
            {
                stopped.entry((disk, stopped_replica.broken, &stopped_replica.why)).or_default().push(group.id);
            }
        }
    }
    let explain = |((disk, broken, reason), groups): ((DiskId, bool, &str), Vec<GroupId>)| {
        let cause = format!(
            "Disk {} runs no voter of {}: {reason}.",
            facts.describe_disk(disk),
            format_group_names(groups.into_iter())
        );
        match broken {
            true => ClusterProblem::new(
                "broken-group",
                cause,
                "A replacement would fail on the same data: report this as a bug.",
            ),
            false => ClusterProblem::new(
                "voter-lost",
                cause,
                "The replica is rebuilt from the other voters. No action needed.",
            ),
        }
    };
    stopped.into_iter().map(explain).collect()
}

/// Returns a problem for each node that leads groups which respond to queries, but commit nothing.
pub(super) fn diagnose_stalled_leaders(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let is_current = |stalled: &&StalledLeader| {
        !is_out_of_service(facts, stalled.group)
            && facts.overview.leaders.iter().any(|leader| (leader.0, leader.1) == (stalled.group, stalled.replica))
    };
    let problems = facts.reports.iter().filter(|report| facts.is_node_up(report.node)).filter_map(|report| {
        let stalled: Vec<_> = report.stalled.iter().filter(is_current).collect();
        let seconds = stalled.iter().map(|leader| leader.seconds).min()?;
        let names = format_group_names(stalled.iter().map(|leader| leader.group));
        let address = facts.node_address(report.node);
        Some(ClusterProblem::new(
            "no-commits",
            format!("Writes to {names} fail: the leader on {address} has committed nothing for {seconds} s."),
            "Check the voters' disks and free space, and that the network passes large packets. If they are sound, \
             restart that node.",
        ))
    });
    problems.collect()
}

/// Returns a problem for each disk that is up and has voters that lag, unless they are reported to lack space.
pub(super) fn diagnose_lagging_voters(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let mut disks: BTreeMap<DiskId, Vec<&LaggingVoter>> = BTreeMap::new();
    for lag in facts.lagging_voters().filter(|lag| !facts.lacks_space(lag.group, lag.replica)) {
        let mut voters = facts.map().group(lag.group).into_iter().flat_map(|group| &group.replicas);
        let running_voter = voters
            .find(|member| member.0 == lag.replica && voter_state(facts, lag.group, **member) == VoterState::Running);
        if let Some((_, disk)) = running_voter {
            disks.entry(*disk).or_default().push(lag);
        }
    }
    let explain = |(disk, lags): (DiskId, Vec<&LaggingVoter>)| {
        let entries: u64 = lags.iter().map(|lag| lag.entries).sum();
        let seconds = lags.iter().map(|lag| lag.seconds).max().unwrap_or(0);
        let noun = if entries == 1 { "entry" } else { "entries" };
        ClusterProblem::new(
            "voter-lagging",
            format!(
                "Disk {} has been behind in {} for {seconds} s, and lacks {entries} log {noun}.",
                facts.describe_disk(disk),
                format_group_names(lags.iter().map(|lag| lag.group))
            ),
            "If that number does not fall, check the disk's free space and speed, and the network to its node.",
        )
    };
    disks.into_iter().map(explain).collect()
}
