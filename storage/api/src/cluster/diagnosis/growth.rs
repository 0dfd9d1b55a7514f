//! Diagnoses groups that are about to outgrow a disk, and groups that cannot be kept on their pinned disks.

use cairn_storage_base::types::{DiskId, DiskState, GroupEntry};

use super::{ClusterFacts, ClusterProblem};
use crate::cluster::controller::{PinObstacle, find_pin_obstacle};
use crate::cluster::space::SpaceByDisk;

/// A disk that a group takes less than this fraction of is filled by something else.
const OUTGROWING_DIVISOR: u64 = 8;

/// Implements [`ClusterFacts::diagnose_group_growth`].
pub(super) fn diagnose_group_growth(facts: &ClusterFacts<'_>) -> Vec<ClusterProblem> {
    let spaces = SpaceByDisk::new(facts.overview, facts.reports);
    let diagnose = |entry| [diagnose_outgrown_disk(facts, entry, &spaces), diagnose_pin(facts, entry, &spaces)];
    facts.map().groups.iter().flat_map(diagnose).flatten().collect()
}

/// Warns once a group could not double on the disk of a voter.
fn diagnose_outgrown_disk(
    facts: &ClusterFacts<'_>,
    entry: &GroupEntry,
    spaces: &SpaceByDisk,
) -> Option<ClusterProblem> {
    let group = entry.id;
    let layout = &facts.map().group_layout;
    let bytes = layout.large_group_bytes(group)?;
    let spare_if_tight = |disk: DiskId| {
        let capacity = spaces.metadata_space(disk).or(spaces.disk_space(disk))?.capacity;
        spaces.spare_metadata_bytes(disk).filter(|spare| *spare < bytes && bytes >= capacity / OUTGROWING_DIVISOR)
    };
    let (spare, disk) = entry.replicas.iter().filter_map(|(_, disk)| Some((spare_if_tight(*disk)?, *disk))).min()?;
    let cause = format!(
        "Metadata group {group} takes about {}, and disk {} has space for only {} more.",
        format_size(bytes),
        facts.describe_disk(disk),
        format_size(spare)
    );
    let has_space = |disk: DiskId| {
        entry.replicas.iter().all(|(_, voter)| *voter != disk)
            && spaces.has_space_for_large_group(bytes, disk) == Some(true)
    };
    let mut action = match facts.map().disks.iter().any(|disk| disk.accepts_chunks() && has_space(disk.id)) {
        true => format!("Move its voters to disks with more space: `cairn metadata-group pin {group} DISK...`."),
        false => format!(
            "Enlarge that disk, or add larger ones and run `cairn metadata-group pin {group} DISK...`. On a stopped node, \
             `cairn move-metadata` moves the disk's metadata to another file system."
        ),
    };
    if !layout.at_inline_limit.contains(&group) && facts.map().disks.len() > entry.replicas.len() {
        action += " `cairn config set inline-limit 0` stores new small objects on all disks instead.";
    }
    Some(ClusterProblem::new("group-outgrows-disk", cause, action))
}

fn diagnose_pin(facts: &ClusterFacts<'_>, entry: &GroupEntry, spaces: &SpaceByDisk) -> Option<ClusterProblem> {
    let group = entry.id;
    facts.map().group_layout.pinned_disks_of(group).first()?;
    let obstacle = find_pin_obstacle(facts.map(), entry, facts, spaces)?;
    let (reason, outlook) = match obstacle {
        PinObstacle::NotInService(disk) if facts.map().disk(disk).is_none_or(|it| it.state == DiskState::Removed) => {
            (format!("disk {disk} was removed"), "Choose")
        }
        _ => (obstacle.to_string(), "It returns when that changes. Or choose"),
    };
    Some(ClusterProblem::new(
        "group-off-pin",
        format!("Metadata group {group} has a voter outside its pinned disks, because {reason}."),
        format!(
            "{outlook} other disks with `cairn metadata-group pin {group} DISK...`, or run \
             `cairn metadata-group unpin {group}`."
        ),
    ))
}

fn format_size(bytes: u64) -> String {
    if bytes < 10 << 30 { format!("{} MiB", bytes >> 20) } else { format!("{} GiB", bytes >> 30) }
}
