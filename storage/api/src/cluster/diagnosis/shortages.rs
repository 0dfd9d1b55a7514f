//! Diagnoses replicas that lack the space to catch up, and the voters that keep garbage collection from freeing it.

use std::collections::BTreeMap;

use cairn_storage_base::types::{ClusterLevel, DiskId};

use super::groups::{format_group_names, is_out_of_service};
use super::{ClusterFacts, ClusterProblem, join_with_commas};
use crate::cluster::controller::{ObservedHealth, ReplicaHealth};
use crate::cluster::report::SpaceShortage;

const MIB: u64 = 1 << 20;

/// Returns a problem for each disk on which replicas cannot catch up for lack of space.
pub(super) fn diagnose_space_shortages(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let mut disks: BTreeMap<DiskId, Vec<&SpaceShortage>> = BTreeMap::new();
    for shortage in facts.space_shortages() {
        disks.entry(shortage.disk).or_default().push(shortage);
    }
    disks.into_iter().map(|(disk, shortages)| explain_shortages(facts, disk, &shortages)).collect()
}

fn explain_shortages(facts: &ClusterFacts<'_>, disk: DiskId, shortages: &[&SpaceShortage]) -> ClusterProblem {
    let groups = format_group_names(shortages.iter().map(|shortage| shortage.group));
    let mut cause = format!("Disk {} has too little space to catch up with {groups}.", facts.describe_disk(disk));
    if let Some(snapshot) = shortages.iter().filter_map(|it| it.snapshot).max_by_key(|it| it.missing_bytes) {
        let metadata = facts.disk_report(disk).and_then(|report| report.metadata.as_ref());
        cause += &format!(
            " A snapshot of {} MiB needs {} MiB more{}.",
            snapshot.bytes.div_ceil(MIB),
            snapshot.missing_bytes.div_ceil(MIB),
            metadata.map(|metadata| format!(" in {}", metadata.path)).unwrap_or_default()
        );
    }
    let action = if shortages.iter().any(|it| is_out_of_service(facts, it.group)) {
        "Enlarge that disk, or remove other programs' files from it. Deletes and new disks need a working group."
    } else if shortages.iter().all(|it| it.snapshot.is_some_and(|snapshot| snapshot.fits_without_state)) {
        "Its outdated copy is deleted to make space, once the other voters hold a majority. No action needed."
    } else {
        "Free space on that disk, enlarge it, or add a larger one. After deleting objects, run `cairn gc run --now`."
    };
    ClusterProblem::new("voter-needs-space", cause, action)
}

/// Implements [`ClusterFacts::diagnose_blocked_collection`].
pub(super) fn diagnose_blocked_collection(facts: &ClusterFacts<'_>, level: ClusterLevel) -> Option<ClusterProblem> {
    let has_recovery_floors = level >= ClusterLevel::V7;
    let disks = facts.late_voter_disks_except(|group, replica| {
        has_recovery_floors
            && (facts.lacks_space(group, replica) || facts.standing(group, replica) != ReplicaHealth::Runs)
    });
    if level < ClusterLevel::V6 || disks.is_empty() {
        return None;
    }
    let mut steps = Vec::new();
    if disks.iter().any(|disk| !facts.is_up(*disk)) {
        steps.push("Bring back the disks that are down.");
    }
    if !has_recovery_floors && facts.space_shortages().any(|shortage| disks.contains(&shortage.disk)) {
        steps.push("Run `cairn upgrade finish`, after which collection does not wait for full disks.");
    }
    steps.push("Until the voters catch up or are replaced, deleted data keeps its space for the grace time.");
    let disks = join_with_commas(disks.iter().map(|disk| facts.describe_disk(*disk)));
    let cause = format!("Early garbage collection waits for voters that are down or lagging, on {disks}.");
    Some(ClusterProblem::new("collection-blocked", cause, steps.join(" ")))
}
