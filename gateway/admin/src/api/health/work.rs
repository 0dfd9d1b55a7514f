//! The report's account of background work: how much is left, how fast it goes, or why it is stuck. No I/O.

use cairn_gateway_admin_types::status::{ConversionProgress, Health};
use cairn_storage_api::cluster::diagnosis::ClusterFacts;
use cairn_storage_api::cluster::space::SpaceByDisk;
use cairn_storage_base::types::{DiskEntry, DiskState};

use super::ClusterObservation;
use super::model::{HealthFindings, count_with_noun};
use crate::api::cluster::layout::RowCounts;

pub(super) struct WorkProgress {
    pub queued_repairs: u64,
    pub misplaced: u64,
    pub is_checking: bool,
    pub settled_per_minute: u64,
    pub seconds_left: Option<u64>,
    pub conversion: Option<ConversionProgress>,
    pub rows: RowCounts,
}

/// Measures the unfinished work, and adds a problem for it.
pub(super) fn measure_work_and_add_problems(
    findings: &mut HealthFindings,
    observation: &ClusterObservation,
    facts: &ClusterFacts<'_>,
    spaces: &SpaceByDisk,
) -> WorkProgress {
    let map = &*observation.overview.map;
    let queued_repairs: u64 = observation.statistics.values().map(|statistics| statistics.queued_repairs).sum();
    let repairs =
        if observation.suspects.has_repairs { queued_repairs.saturating_sub(observation.suspects.lost) } else { 0 };
    let misplaced: u64 = observation.disk_heartbeats().map(|disk| disk.misplaced).sum();
    let settled_per_minute: u64 =
        observation.overview.nodes.iter().filter(|node| node.up).map(|node| node.settled_per_minute).sum();
    let rows = RowCounts::from_map(map);
    let conversion = conversion_progress(observation);

    let mut parts = Vec::new();
    parts.extend(
        (repairs > 0)
            .then(|| format!("{} too few copies or shards", count_with_noun(repairs, "chunk has", "chunks have"))),
    );
    parts.extend((misplaced > 0).then(|| {
        let subject = count_with_noun(misplaced, "copy or shard has", "copies or shards have");
        format!("{subject} to be checked, moved or converted")
    }));
    if parts.is_empty() && (rows.is_moving() || conversion.is_some()) {
        parts.push("Some chunks have to be moved or converted".to_owned());
    }
    let mut seconds_left = None;
    if !parts.is_empty() {
        let work = parts.join(", and ");
        match find_obstacle(observation, facts, spaces, &rows) {
            Some((reason, action)) => {
                findings.add(Health::Degraded, "work-blocked", format!("{work}. {reason}"), action)
            }
            None if settled_per_minute == 0 && repairs + misplaced > 0 => findings.add(
                Health::Degraded,
                "work-stalled",
                format!("{work}. None was finished in the last minute."),
                "If this lasts, read the nodes' logs, and run `cairn fsck`.",
            ),
            None => {
                let seconds = (repairs + misplaced).saturating_mul(60).div_ceil(settled_per_minute.max(1));
                seconds_left = Some(seconds).filter(|seconds| *seconds > 0);
                findings.add(Health::Degraded, "work-running", format!("{work}."), "This is in progress.");
            }
        }
    }
    if map.groups.iter().any(|group| facts.is_membership_changing(group)) {
        let action = "If this lasts, check that their disks are up and have free space.";
        findings.add(Health::Degraded, "voters-moving", "Metadata voters are being added or moved.", action);
    }
    let is_checking = observation.is_checking_placement();
    let is_planning = || {
        observation.newest_epoch > Some(map.epoch)
            || facts.has_planned_map_changes()
            || cairn_storage_balance::plan_placement_step(map, &[]).is_some()
    };
    if parts.is_empty() && (is_checking || is_planning()) {
        let cause = "Checking chunk placement after a cluster change.";
        findings.add(Health::Degraded, "checking", cause, "If this lasts, read the nodes' logs.");
    }
    WorkProgress { queued_repairs, misplaced, is_checking, settled_per_minute, seconds_left, conversion, rows }
}

fn conversion_progress(observation: &ClusterObservation) -> Option<ConversionProgress> {
    let layout = &observation.overview.map.layout;
    let pieces_left: u64 = observation.unfinished_disk_work().map(|(_, work)| work.converting).sum();
    let retiring: Vec<String> = layout.retiring.iter().map(|shards| shards.scheme.to_string()).collect();
    let to = layout.form_for(u32::MAX).to_string();
    (pieces_left > 0 || !retiring.is_empty()).then_some(ConversionProgress { to, retiring, pieces_left })
}

/// Returns why some of the work cannot be finished now, and what to do.
fn find_obstacle(
    observation: &ClusterObservation,
    facts: &ClusterFacts<'_>,
    spaces: &SpaceByDisk,
    rows: &RowCounts,
) -> Option<(String, &'static str)> {
    let disk_names_where = |predicate: &dyn Fn(&DiskEntry) -> bool| {
        let names: Vec<String> = observation
            .member_disks()
            .filter(|disk| predicate(disk))
            .map(|disk| facts.describe_disk(disk.id))
            .collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    if !facts.unavailable.is_empty() {
        return Some(("That waits for the metadata groups that do not respond.".to_owned(), "Restore those first."));
    }
    let needs_all = !observation.overview.map.layout.retiring.is_empty() || facts.is_data_unavailable();
    if let Some(down) =
        disk_names_where(&|disk| !observation.is_up(disk.id) && (needs_all || disk.state != DiskState::Out))
    {
        let action = if needs_all {
            "Bring them back."
        } else {
            "Bring them back. Other disks take over once they are marked out."
        };
        return Some((format!("Some of that waits for disks that are down: {down}."), action));
    }
    let map = &observation.overview.map;
    let lacks_copies = map.achievable_copy_count() < map.layout.target_copy_count()
        && observation.member_disks().any(|disk| disk.state == DiskState::Draining);
    if let Some(out) = disk_names_where(&|disk| lacks_copies && disk.state == DiskState::Out) {
        return Some((format!("The drain waits for disks that are out: {out}."), "Bring them back, or add a disk."));
    }
    if let Some(full) = disk_names_where(&|disk| disk.accepts_chunks() && spaces.is_nearly_full(disk.id)) {
        return Some((
            format!("No more data is moved to these disks, whose remaining space is left to clients: {full}."),
            "If the work stops, add a disk, or free space.",
        ));
    }
    (rows.vacant > 0 && cairn_storage_balance::plan_placement_step(&observation.overview.map, &[]).is_none()).then(
        || {
            (
                "Some shards are assigned to disks that take no data, and no other disk can take them.".to_owned(),
                "Add a disk.",
            )
        },
    )
}
