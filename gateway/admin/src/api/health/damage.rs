//! The report's problems and warnings about unreadable and damaged data, and about file systems. No I/O.

use std::collections::BTreeMap;

use cairn_gateway_admin_types::status::Health;
use cairn_storage_api::cluster::diagnosis::ClusterFacts;
use cairn_storage_api::status::DiskCondition;
use cairn_storage_base::types::DiskEntry;

use super::ClusterObservation;
use super::model::{HealthFindings, count_with_noun};

/// The most deleted or truncated segment files of a disk that a problem names.
const MAX_NAMED_FILES: usize = 3;

fn disk_conditions(observation: &ClusterObservation) -> impl Iterator<Item = (&DiskEntry, &DiskCondition)> {
    observation.member_disks().filter_map(|disk| Some((disk, observation.disk_conditions.get(&disk.id)?.as_ref()?)))
}

pub(super) fn add_damage_problems(
    findings: &mut HealthFindings,
    observation: &ClusterObservation,
    facts: &ClusterFacts<'_>,
) {
    let lookup = &observation.suspects;
    let is_any_down = observation.member_disks().any(|disk| !observation.is_up(disk.id));
    if is_any_down && (lookup.unreachable > 0 || facts.is_data_unavailable()) {
        let subject = match lookup.unreachable {
            0 => "Some chunks".to_owned(),
            count => format!("At least {}", count_with_noun(count, "chunk", "chunks")),
        };
        findings.add(
            Health::Unavailable,
            "data-unavailable",
            format!("{subject} cannot be read without the disks that are down, so reads of their objects fail."),
            "Bring those disks back, and do not remove or empty them. If they are lost for good, see \
             \"Data is unavailable\" in the runbooks.",
        );
    } else if lookup.unreachable > 0 {
        let cause = format!(
            "{} not found, and a disk did not respond.",
            count_with_noun(lookup.unreachable, "chunk was", "chunks were")
        );
        findings.add(Health::Degraded, "data-unchecked", cause, "Run `cairn status` again, or `cairn fsck`.");
    } else if observation.may_need_down_disks() {
        findings.add(
            Health::Degraded,
            "data-unchecked",
            "It is not known whether all chunks can be read without the disks that are down.",
            "Bring those disks back, and do not empty them. `cairn fsck` checks every chunk. If the disks are lost for \
             good, see \"Data is unavailable\" in the runbooks.",
        );
    }
    if let Ok(Some(restore)) = &observation.restore {
        findings.add(
            Health::Degraded,
            "restore-unfinished",
            format!("The restore of backup {} has not finished, so some objects cannot be read.", restore.backup),
            "Once all nodes have joined, run `cairn restore REPOSITORY --chunks`, unless it is running.",
        );
    }
    if lookup.lost > 0 {
        findings.add(
            Health::Degraded,
            "data-lost",
            format!("{} lost, and cannot be repaired from any disk in use.", count_with_noun(lookup.lost, "chunk is", "chunks are")),
            "If a removed disk is intact, take it back. Otherwise `cairn fsck` names the objects that need them: restore \
             those from a backup, or delete them.",
        );
    } else if !is_any_down && facts.is_data_unavailable() {
        findings.add(
            Health::Degraded,
            "data-lost",
            "Too few disks are left to rebuild some chunks, so any object with such a chunk is lost.",
            "If a removed disk is intact, take it back. Otherwise add disks, and restore or delete the objects that \
             `cairn fsck` names.",
        );
    }
    if lookup.corrupt > 0 {
        let cause = format!(
            "{} a corrupt copy or shard, and can be repaired.",
            count_with_noun(lookup.corrupt, "chunk has", "chunks have")
        );
        findings.add(Health::Degraded, "data-corrupt", cause, "If this lasts, run `cairn fsck --repair`.");
    }
    for (disk, condition) in disk_conditions(observation) {
        add_metadata_problem(findings, disk, condition);
        let files = &condition.lost_segments;
        if condition.has_unqueued_loss || lookup.has_repairs && !files.is_empty() {
            let file_names = files[..files.len().min(MAX_NAMED_FILES)].join(", ");
            let more = if files.len() > MAX_NAMED_FILES { " and more" } else { "" };
            findings.add(
                Health::Degraded,
                "segments-lost",
                format!(
                    "Segment files of disk {} on node {} were deleted or truncated ({file_names}{more}).",
                    disk.id, disk.node
                ),
                "Their chunks are repaired from other copies where there are any. Find out what changed the files.",
            );
        }
    }
}

fn add_metadata_problem(findings: &mut HealthFindings, disk: &DiskEntry, condition: &DiskCondition) {
    let families = condition.metadata.families.join(", ");
    let path = &condition.path;
    if families.is_empty() {
        return;
    }
    let cause = format!("The metadata in {path} on node {} is damaged ({families}).", disk.node);
    let action = match &condition.metadata.obstacle {
        None => "It is being repaired.".to_owned(),
        Some(obstacle) => format!(
            "It is not repaired yet, because {obstacle}. `cairn fsck --verify` tries again, and names small objects \
             that you can overwrite or delete. If the damage stays, copy the data out or restore from a backup."
        ),
    };
    findings.add(Health::Degraded, "metadata-damaged", cause, action);
}

/// Returns the paths of the disks that share a file system, by node and file system.
pub(super) fn shared_file_systems(observation: &ClusterObservation) -> BTreeMap<(u64, u64), Vec<&str>> {
    let mut paths: BTreeMap<(u64, u64), Vec<&str>> = BTreeMap::new();
    for (disk, condition) in disk_conditions(observation) {
        paths.entry((disk.node.0, condition.file_system)).or_default().push(&condition.path);
    }
    paths.retain(|_, paths| paths.len() > 1);
    paths
}

pub(super) fn file_system_warnings(observation: &ClusterObservation) -> Vec<String> {
    let mut warnings = Vec::new();
    for (disk, condition) in disk_conditions(observation) {
        if !condition.can_punch {
            warnings.push(format!(
                "the file system of {} on node {} cannot punch holes (free a part of a file), so deleted data frees \
                 its space only when a whole segment file is unused: add a disk with ext4 or XFS, then run \
                 `cairn disk drain {}`",
                condition.path, disk.node.0, disk.id,
            ));
        }
    }
    for ((node, _), mut paths) in shared_file_systems(observation) {
        paths.sort_unstable();
        warnings.push(format!(
            "the disks {} of node {node} share one file system, so they fail together and each reports the same free space: \
             give each its own device",
            paths.join(", "),
        ));
    }
    warnings
}
