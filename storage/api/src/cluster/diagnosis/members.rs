//! Diagnoses problems of nodes and disks.

use cairn_storage_base::types::{DiskEntry, DiskId, DiskState, GroupEntry, NodeEntry};

use super::groups::shell_word;
use super::{Facts, Problem, advice_if_lost, join};
use crate::cluster::failure::FailureKind;
use crate::cluster::report::DiskReport;

/// Returns a problem for each node that is down.
pub(super) fn nodes(facts: &Facts<'_>, may_remove: bool) -> Vec<Problem> {
    facts
        .map()
        .nodes
        .iter()
        .filter(|node| !facts.is_node_up(node.id))
        .map(|node| node_down(facts, node, may_remove))
        .collect()
}

/// Returns a problem for each node that counts as up here, although others cannot reach it.
pub(super) fn unreachable(facts: &Facts<'_>) -> Vec<Problem> {
    let reports =
        facts.reports.iter().filter(|report| !report.unreached_by.is_empty() && facts.is_node_up(report.node));
    let problems = reports.map(|report| {
        let peers = join(report.unreached_by.iter().map(|node| facts.address(*node)));
        Problem::new(
            "node-unreachable",
            format!("Node {} at {} runs, but cannot be reached from {peers}.", report.node, facts.address(report.node)),
            "Open that port in its firewall, or correct its --advertise. It catches up by itself.",
        )
    });
    problems.collect()
}

fn node_down(facts: &Facts<'_>, node: &NodeEntry, may_remove: bool) -> Problem {
    let NodeEntry { id, address, .. } = node;
    let disks = facts.map().disks.iter().filter(|disk| disk.node == *id && disk.state != DiskState::Removed);
    let paths = join(disks.filter_map(|disk| facts.report(disk.id)).map(|report| &report.path));
    let name = match paths.is_empty() {
        true => format!("Node {id} at {address}"),
        false => format!("Node {id} at {address} ({paths})"),
    };
    let advice_if_lost = advice_if_lost(may_remove, &format!("cairn node remove {id} --force"));
    let is_up = |other: &&NodeEntry| facts.is_node_up(other.id);
    if let Some(new) = facts.map().nodes.iter().filter(is_up).find(|other| other.address == *address) {
        return Problem::new(
            "node-replaced",
            format!("{name} is down, and node {} has its address.", new.id),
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
            Problem::new(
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
        Some(failure) if failure.unauthorized => Problem::new(
            "node-refused",
            format!("{name} responds, but authentication fails: {}.", failure.why),
            format!("Check its clock, CAIRN_CLUSTER_SECRET, certificates and release, and restart it.{advice_if_lost}"),
        ),
        _ => Problem::new(
            "node-down",
            format!("{name} is down{}.", failure.map(|failure| format!(": {}", failure.why)).unwrap_or_default()),
            format!("Start it, or repair the network. It catches up by itself.{advice_if_lost}"),
        ),
    }
}

/// Returns the problems of disks and data directories on the nodes that are up.
pub(super) fn disks(facts: &Facts<'_>, may_remove: bool) -> Vec<Problem> {
    let mut problems = Vec::new();
    let in_use = |disk: &&DiskEntry| disk.state != DiskState::Removed && facts.is_node_up(disk.node);
    for disk in facts.map().disks.iter().filter(in_use) {
        if let Some(why) = facts.down_reason(disk.id) {
            problems.push(disk_down(facts, disk.id, why, may_remove));
        } else if disk.state == DiskState::Draining {
            problems.push(draining(facts, disk));
        } else if let Some(problem) = metadata_space(facts, disk.id) {
            problems.push(problem);
        } else if facts.report(disk.id).is_some_and(|report| report.full) {
            problems.push(Problem::new(
                "disk-full",
                format!("Disk {} is full, and takes no new data.", facts.describe(disk.id)),
                "Add a disk, or free space.",
            ));
        } else if facts.report(disk.id).and_then(|report| report.space).is_some_and(|space| space.is_nearly_full()) {
            problems.push(Problem::new(
                "disk-nearly-full",
                format!("Disk {} is nearly full, so its remaining space is left to clients.", facts.describe(disk.id)),
                "Add a disk, or free space.",
            ));
        }
    }
    for report in facts.reports.iter().filter(|report| facts.is_node_up(report.node)) {
        for entry in &report.disks {
            let place = format!("{} on {}", entry.path, facts.address(report.node));
            match (entry.disk.and_then(|disk| facts.map().disk(disk)), entry.disk, &entry.down) {
                (Some(disk), ..) if disk.state == DiskState::Removed => problems.push(Problem::new(
                    "directory-unused",
                    format!("{place} holds disk {}, which was removed from the cluster.", disk.id),
                    format!(
                        "`cairn disk undrain {}` takes it back with its data. Otherwise restart the node without this \
                         directory.",
                        disk.id
                    ),
                )),
                (_, None, Some(why)) => problems.push(Problem::new(
                    "directory-unused",
                    format!("{place} is not in use: {why}."),
                    "Restart the node without this directory, or with an empty, writable one in its place.",
                )),
                _ => {}
            }
        }
    }
    problems
}

/// Returns a problem if the disk's separate metadata directory lacks space, unless the disk itself is worse off.
fn metadata_space(facts: &Facts<'_>, disk: DiskId) -> Option<Problem> {
    let report = facts.report(disk)?;
    let metadata = report.metadata.as_ref()?;
    let (kind, state) = match metadata.space {
        space if space.is_full() => ("disk-full", "full, so the disk takes no new data"),
        space if space.is_nearly_full() && !report.full => ("disk-nearly-full", "nearly full"),
        _ => return None,
    };
    Some(Problem::new(
        kind,
        format!("The metadata directory {} of disk {} is {state}.", metadata.path, facts.describe(disk)),
        "Free space on its file system, delete objects, or stop the node and run `cairn move-metadata`.",
    ))
}

fn disk_down(facts: &Facts<'_>, disk: DiskId, why: &str, may_remove: bool) -> Problem {
    let cause = format!("Disk {} is down: {why}.", facts.describe(disk));
    let advice_if_lost = advice_if_lost(may_remove, &format!("cairn disk remove {disk} --force"));
    let report = facts.report(disk);
    if report.is_some_and(|report| report.replaced_by.is_some()) {
        let action = format!(
            "If its volume was not mounted, mount it and restart the node. Otherwise it is removed automatically once its \
             data is rebuilt, unless other disks are down too.{advice_if_lost}"
        );
        return Problem::new("disk-replaced", cause, action);
    }
    let action = match report.and_then(DiskReport::failure).unwrap_or(FailureKind::Unknown) {
        FailureKind::NoDescriptors => {
            "Its node has run out of file descriptors, and reopens the disk once some are free. If this recurs, raise \
             `ulimit -n` or `fs.file-max`."
                .to_owned()
        }
        FailureKind::MetadataLost => {
            "Its metadata is rebuilt automatically once every group has a majority without it.".to_owned()
        }
        FailureKind::Repairing => "It returns when the repair is done. No action needed.".to_owned(),
        FailureKind::MetadataDirectoryMissing | FailureKind::MetadataDirectoryFailed => format!(
            "Mount that volume, or check its device and restart the node. If it is lost for good, stop the node and run \
             `cairn move-metadata {} --to NEW_DIRECTORY --lost`, which keeps the disk's chunks.",
            shell_word(report.map_or("DIR", |report| &report.path))
        ),
        FailureKind::Unlinked => format!(
            "Stop the node, and run `cairn move-metadata {} --to DIRECTORY` with the directory that holds the node's \
             metadata. Only if this disk's is lost, add --lost.",
            shell_word(report.map_or("DIR", |report| &report.path))
        ),
        FailureKind::StaleCopy => advice_if_lost.trim_start().to_owned(),
        FailureKind::Full => "Free space on its file system. It is then opened automatically.".to_owned(),
        FailureKind::NotConfigured => format!("Restart the node with the disk's directory.{advice_if_lost}"),
        FailureKind::Missing => format!(
            "Mount its volume: it is then opened automatically. To replace it, restart the node with an empty file system \
             there.{advice_if_lost}"
        ),
        FailureKind::Hung | FailureKind::Device | FailureKind::IndexDamaged | FailureKind::Unknown => format!(
            "Check the device, the permissions and the kernel's log, and restart the node. To replace it, mount an empty \
             file system there first.{advice_if_lost}"
        ),
    };
    Problem::new("disk-down", cause, action)
}

fn draining(facts: &Facts<'_>, disk: &DiskEntry) -> Problem {
    let (map, id, name) = (facts.map(), disk.id, facts.describe(disk.id));
    let replicas = map.groups.iter().flat_map(GroupEntry::all).filter(|(_, member)| *member == id).count();
    let (misplaced, is_checked) =
        facts.news(id).map_or((0, false), |(node, news)| (news.misplaced, news.settled && node.epoch >= map.epoch));
    let mut holders = map.layout.tables().flat_map(|(_, table)| table.rows()).flat_map(|row| row.holders());
    if replicas == 0 && misplaced == 0 && is_checked && holders.all(|(holder, _)| holder != id) {
        let is_draining = |other: &DiskEntry| matches!(other.state, DiskState::Draining | DiskState::Removed);
        let action = match map.disks.iter().filter(|other| other.node == disk.node).all(is_draining) {
            true => format!("Run `cairn node remove {}` once all disks of its node are drained.", disk.node),
            false => format!("Run `cairn disk remove {id}`."),
        };
        return Problem::new("disk-drained", format!("Disk {name} is drained."), action);
    }
    Problem::new(
        "disk-draining",
        format!("Disk {name} is draining: {replicas} metadata replicas and at least {misplaced} chunks have to move."),
        format!("`cairn disk undrain {id}` cancels the drain."),
    )
}

/// Returns a problem if a cluster of several nodes has fewer than three disks in service. A single node is exempt,
/// because its operator already knows that it has no redundancy.
pub(super) fn redundancy(facts: &Facts<'_>) -> Option<Problem> {
    let map = facts.map();
    let staying = map.disks.iter().filter(|disk| matches!(disk.state, DiskState::Active | DiskState::Out)).count();
    (map.nodes.len() > 1 && staying < 3).then(|| {
        Problem::new(
            "low-redundancy",
            format!("Only {staying} of the 3 disks that redundancy needs take data, so losing one stops the cluster."),
            "Add a node: start it on empty directories with --join.",
        )
    })
}

/// Returns a problem while a new cluster has fewer nodes than it was formed for.
pub(super) fn not_joined(facts: &Facts<'_>) -> Option<Problem> {
    let (map, expected) = (facts.map(), facts.reports.iter().map(|report| report.expected_nodes).max()?);
    let has_shrunk = map.disks.iter().any(|disk| disk.state == DiskState::Removed);
    (map.nodes.len() < expected && !has_shrunk).then(|| {
        let addresses = join(map.nodes.iter().map(|node| &node.address));
        Problem::new(
            "nodes-missing",
            format!("The cluster has {} of the {expected} nodes that --bootstrap-expect names.", map.nodes.len()),
            format!(
                "Start the others, and check that they can reach {addresses}. If none is to come, lower that setting."
            ),
        )
    })
}
