//! Diagnoses problems of nodes and disks.

use cairn_storage_base::types::{DiskEntry, DiskId, DiskState, GroupEntry, NodeEntry};

use super::groups::shell_quote;
use super::{ClusterFacts, ClusterProblem, join_with_commas, removal_advice_if_allowed};
use crate::cluster::failure::DiskFailureKind;
use crate::cluster::report::DiskReport;
use crate::cluster::tolerance::count_with_noun;

/// Returns a problem for each node that is down.
pub(super) fn diagnose_down_nodes(facts: &ClusterFacts<'_>, may_remove: bool) -> Vec<ClusterProblem> {
    facts
        .map()
        .nodes
        .iter()
        .filter(|node| !facts.is_node_up(node.id))
        .map(|node| node_down_problem(facts, node, may_remove))
        .collect()
}

/// Returns a problem for each node that counts as up here, although others cannot reach it.
pub(super) fn diagnose_unreachable_nodes(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let reports =
        facts.reports.iter().filter(|report| !report.unreached_by.is_empty() && facts.is_node_up(report.node));
    let problems = reports.map(|report| {
        let peers = join_with_commas(report.unreached_by.iter().map(|node| facts.node_address(*node)));
        ClusterProblem::new(
            "node-unreachable",
            format!(
                "Node {} at {} runs, but cannot be reached from {peers}.",
                report.node,
                facts.node_address(report.node)
            ),
            "Open that port in its firewall, or correct its --advertise. It catches up by itself.",
        )
    });
    problems.collect()
}

fn node_down_problem(facts: &ClusterFacts<'_>, node: &NodeEntry, may_remove: bool) -> ClusterProblem {
    let NodeEntry { id, address, .. } = node;
    let disks = facts.map().disks.iter().filter(|disk| disk.node == *id && disk.state != DiskState::Removed);
    let paths = join_with_commas(disks.filter_map(|disk| facts.disk_report(disk.id)).map(|report| &report.path));
    let name = match paths.is_empty() {
        true => format!("Node {id} at {address}"),
        false => format!("Node {id} at {address} ({paths})"),
    };
    let advice_if_lost = removal_advice_if_allowed(may_remove, &format!("cairn node remove {id} --force"));
    let is_up = |other: &&NodeEntry| facts.is_node_up(other.id);
    if let Some(successor) = facts.map().nodes.iter().filter(is_up).find(|other| other.address == *address) {
        return ClusterProblem::new(
            "node-replaced",
            format!("{name} is down, and node {} has its address.", successor.id),
            format!(
                "Empty directories join as a new node. If the volumes of node {id} were not mounted, mount them and \
                 restart it.{advice_if_lost}"
            ),
        );
    }
    let reports = facts.reports.iter().filter(|report| facts.is_node_up(report.node));
    let failure = reports.flat_map(|report| &report.unreachable).find(|failure| failure.address == *address);
    match failure {
        Some(failure) if failure.other_cluster => {
            let peer = facts.map().nodes.iter().find(is_up).map_or("ADDRESS", |peer| peer.address.as_str());
            ClusterProblem::new(
                "wrong-cluster",
                format!(
                    "{name} is down, and a node of another cluster has its address. Empty directories form a new \
                     cluster if the node is started without --join."
                ),
                format!(
                    "Stop it. If its volumes were not mounted, mount them and start it. Otherwise copy out anything \
                     that was written to it, empty its directories, and start it with `--join {peer}`.{advice_if_lost}"
                ),
            )
        }
        Some(failure) if failure.unauthorized => ClusterProblem::new(
            "node-refused",
            format!("{name} responds, but authentication fails: {}.", failure.why),
            format!("Check its clock, CAIRN_CLUSTER_SECRET, certificates and release, and restart it.{advice_if_lost}"),
        ),
        _ => ClusterProblem::new(
            "node-down",
            format!("{name} is down{}.", failure.map(|failure| format!(": {}", failure.why)).unwrap_or_default()),
            format!("Start it, or repair the network. It catches up by itself.{advice_if_lost}"),
        ),
    }
}

/// Returns the problems of disks and data directories on the nodes that are up.
pub(super) fn diagnose_disks(facts: &ClusterFacts<'_>, may_remove: bool) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    let in_use = |disk: &&DiskEntry| disk.state != DiskState::Removed && facts.is_node_up(disk.node);
    for disk in facts.map().disks.iter().filter(in_use) {
        if let Some(reason) = facts.down_reason(disk.id) {
            problems.push(disk_down_problem(facts, disk.id, reason, may_remove));
        } else if disk.state == DiskState::Draining {
            problems.push(draining_problem(facts, disk));
        } else if let Some(problem) = diagnose_metadata_space(facts, disk.id) {
            problems.push(problem);
        } else if facts.disk_report(disk.id).is_some_and(|report| report.full) {
            problems.push(ClusterProblem::new(
                "disk-full",
                format!("Disk {} is full, and takes no new data.", facts.describe_disk(disk.id)),
                "Add a disk, or free space.",
            ));
        } else if facts.disk_report(disk.id).and_then(|report| report.space).is_some_and(|space| space.is_nearly_full())
        {
            problems.push(ClusterProblem::new(
                "disk-nearly-full",
                format!(
                    "Disk {} is nearly full, so its remaining space is left to clients.",
                    facts.describe_disk(disk.id)
                ),
                "Add a disk, or free space.",
            ));
        }
    }
    for report in facts.reports.iter().filter(|report| facts.is_node_up(report.node)) {
        for entry in &report.disks {
            let location = format!("{} on {}", entry.path, facts.node_address(report.node));
            match (entry.disk.and_then(|disk| facts.map().disk(disk)), entry.disk, &entry.down) {
                (Some(disk), ..) if disk.state == DiskState::Removed => problems.push(ClusterProblem::new(
                    "directory-unused",
                    format!("{location} holds disk {}, which was removed from the cluster.", disk.id),
                    format!(
                        "`cairn disk undrain {}` takes it back with its data. Otherwise restart the node without this \
                         directory.",
                        disk.id
                    ),
                )),
                (_, None, Some(reason)) => problems.push(ClusterProblem::new(
                    "directory-unused",
                    format!("{location} is not in use: {reason}."),
                    "Restart the node without this directory, or with an empty, writable one in its place.",
                )),
                _ => {}
            }
        }
    }
    problems
}

/// Returns a problem if the disk's separate metadata directory lacks space, unless the disk itself is worse off.
fn diagnose_metadata_space(facts: &ClusterFacts<'_>, disk: DiskId) -> Option<ClusterProblem> {
    let report = facts.disk_report(disk)?;
    let metadata = report.metadata.as_ref()?;
    let (kind, state) = match metadata.space {
        space if space.is_full() => ("disk-full", "full, so the disk takes no new data"),
        space if space.is_nearly_full() && !report.full => ("disk-nearly-full", "nearly full"),
        _ => return None,
    };
    Some(ClusterProblem::new(
        kind,
        format!("The metadata directory {} of disk {} is {state}.", metadata.path, facts.describe_disk(disk)),
        "Free space on its file system, delete objects, or stop the node and run `cairn move-metadata`.",
    ))
}

fn disk_down_problem(facts: &ClusterFacts<'_>, disk: DiskId, reason: &str, may_remove: bool) -> ClusterProblem {
    let cause = format!("Disk {} is down: {reason}.", facts.describe_disk(disk));
    let advice_if_lost = removal_advice_if_allowed(may_remove, &format!("cairn disk remove {disk} --force"));
    let report = facts.disk_report(disk);
    if report.is_some_and(|report| report.replaced_by.is_some()) {
        let action = format!(
            "If its volume was not mounted, mount it and restart the node. Otherwise it is removed automatically once its \
             data is rebuilt, unless other disks are down too.{advice_if_lost}"
        );
        return ClusterProblem::new("disk-replaced", cause, action);
    }
    let action = match report.and_then(DiskReport::failure_kind).unwrap_or(DiskFailureKind::Unknown) {
        DiskFailureKind::NoDescriptors => {
            "Its node has run out of file descriptors, and reopens the disk once some are free. If this recurs, raise \
             `ulimit -n` or `fs.file-max`."
                .to_owned()
        }
        DiskFailureKind::MetadataLost => {
            "Its metadata is rebuilt automatically once every group has a majority without it.".to_owned()
        }
        DiskFailureKind::Repairing => "It returns when the repair is done. No action needed.".to_owned(),
        DiskFailureKind::MetadataDirectoryMissing | DiskFailureKind::MetadataDirectoryFailed => format!(
            "Mount that volume, or check its device and restart the node. If it is lost for good, stop the node and run \
             `cairn move-metadata {} --to NEW_DIRECTORY --lost`, which keeps the disk's chunks.",
            shell_quote(report.map_or("DIR", |report| &report.path))
        ),
        DiskFailureKind::Unlinked => format!(
            "Stop the node, and run `cairn move-metadata {} --to DIRECTORY` with the directory that holds the node's \
             metadata. Only if this disk's is lost, add --lost.",
            shell_quote(report.map_or("DIR", |report| &report.path))
        ),
        DiskFailureKind::StaleCopy => advice_if_lost.trim_start().to_owned(),
        DiskFailureKind::Full => "Free space on its file system. It is then opened automatically.".to_owned(),
        DiskFailureKind::NotConfigured => format!("Restart the node with the disk's directory.{advice_if_lost}"),
        DiskFailureKind::Missing => format!(
            "Mount its volume: it is then opened automatically. To replace it, restart the node with an empty file system \
             there.{advice_if_lost}"
        ),
        DiskFailureKind::Hung | DiskFailureKind::Device | DiskFailureKind::IndexDamaged | DiskFailureKind::Unknown => {
            format!(
                "Check the device, the permissions and the kernel's log, and restart the node. To replace it, mount an empty \
             file system there first.{advice_if_lost}"
            )
        }
    };
    ClusterProblem::new("disk-down", cause, action)
}

fn draining_problem(facts: &ClusterFacts<'_>, disk: &DiskEntry) -> ClusterProblem {
    let map = facts.map();
    let id = disk.id;
    let name = facts.describe_disk(disk.id);
    let replicas = map.groups.iter().flat_map(GroupEntry::all_replicas).filter(|(_, member)| *member == id).count();
    let (misplaced, is_checked) = facts
        .heartbeat_status(id)
        .map_or((0, false), |(node, status)| (status.misplaced, status.settled && node.epoch >= map.epoch));
    let mut holders =
        map.layout.tables().flat_map(|(_, table)| table.rows()).flat_map(|row| row.assigned_and_leaving_disks());
    if replicas == 0 && misplaced == 0 && is_checked && holders.all(|(holder, _)| holder != id) {
        let is_draining = |other: &DiskEntry| matches!(other.state, DiskState::Draining | DiskState::Removed);
        let action = match map.disks.iter().filter(|other| other.node == disk.node).all(is_draining) {
            true => format!("Run `cairn node remove {}` once all disks of its node are drained.", disk.node),
            false => format!("Run `cairn disk remove {id}`."),
        };
        return ClusterProblem::new("disk-drained", format!("Disk {name} is drained."), action);
    }
    let replicas = count_with_noun(replicas, "metadata replica");
    let chunks = if misplaced == 1 { "chunk" } else { "chunks" };
    ClusterProblem::new(
        "disk-draining",
        format!("Disk {name} is draining: {replicas} and at least {misplaced} {chunks} have to move."),
        format!("`cairn disk undrain {id}` cancels the drain."),
    )
}

/// Returns a problem if a cluster of several nodes has fewer than three disks in service. A single node is exempt,
/// because its operator already knows that it has no redundancy.
pub(super) fn diagnose_low_redundancy(facts: &ClusterFacts<'_>) -> Option<ClusterProblem> {
    let map = facts.map();
    let in_service = map.disks.iter().filter(|disk| matches!(disk.state, DiskState::Active | DiskState::Out)).count();
    (map.nodes.len() > 1 && in_service < 3).then(|| {
        ClusterProblem::new(
            "low-redundancy",
            format!(
                "Only {in_service} of the 3 disks that redundancy needs take data, so losing one stops the cluster."
            ),
            "Add a node: start it on empty directories with --join.",
        )
    })
}

/// Returns a problem while a new cluster has fewer nodes than it was formed for.
pub(super) fn diagnose_missing_nodes(facts: &ClusterFacts<'_>) -> Option<ClusterProblem> {
    let map = facts.map();
    let expected = facts.reports.iter().map(|report| report.expected_nodes).max()?;
    let has_shrunk = map.disks.iter().any(|disk| disk.state == DiskState::Removed);
    (map.nodes.len() < expected && !has_shrunk).then(|| {
        let addresses = join_with_commas(map.nodes.iter().map(|node| &node.address));
        ClusterProblem::new(
            "nodes-missing",
            format!("The cluster has {} of the {expected} nodes that --bootstrap-expect names.", map.nodes.len()),
            format!(
                "Start the others, and check that they can reach {addresses}. If none is to come, lower that setting."
            ),
        )
    })
}
