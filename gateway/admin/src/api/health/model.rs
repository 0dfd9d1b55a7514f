//! Computes the health report from an [`ClusterObservation`]. No I/O.
//!
//! `health` follows from the problems alone: each comes with the health that it implies, and the worst one counts. So a
//! cluster is never degraded without a stated cause.

use cairn_gateway_admin_types::status::{
    ClusterCondition, Health, HealthReport, ReportedProblem, ReportedTolerance, SpaceTotals,
};
use cairn_gateway_core::space::SpaceAnalysis;
use cairn_storage_api::cluster::diagnosis::{ClusterFacts, ClusterProblem};
use cairn_storage_api::cluster::space::SpaceByDisk;
use cairn_storage_api::cluster::tolerance::{ChunkEvidence, CurrentTolerance};
use cairn_storage_base::types::{ClusterLevel, GroupEntry, GroupId, StorageForm};

use super::{ClusterObservation, damage, members, memory, work};
use crate::api::cluster::layout;
use crate::api::config::placement_name;

/// The problems found so far, each with the health that it implies.
#[derive(Default)]
pub(super) struct HealthFindings(Vec<(Health, ClusterProblem)>);

impl HealthFindings {
    pub fn add(&mut self, health: Health, kind: &'static str, cause: impl Into<String>, action: impl Into<String>) {
        self.0.push((health, ClusterProblem::new(kind, cause, action)));
    }

    pub fn has_kind(&self, kind: &str) -> bool {
        self.0.iter().any(|(_, problem)| problem.kind == kind)
    }

    fn worst_health(&self) -> Health {
        self.0.iter().map(|(health, _)| *health).max().unwrap_or(Health::Healthy)
    }
}

/// Returns `count` with the words that agree with it.
pub(in crate::api) fn count_with_noun(count: u64, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}

pub(super) fn compute_report(observation: &ClusterObservation) -> HealthReport {
    let map = &*observation.overview.map;
    let groups = map.groups.iter().map(|group| group.id);
    let unavailable: Vec<GroupId> = groups.filter(|group| !observation.statistics.contains_key(group)).collect();
    let facts =
        ClusterFacts { overview: &observation.overview, reports: &observation.reports, unavailable: &unavailable };
    let spaces = SpaceByDisk::new(&observation.overview, &observation.reports);
    let mut achieved = facts.tolerance_with_evidence(&tolerance_evidence(observation));

    let mut findings = HealthFindings::default();
    findings.0.extend(observation.fatal_gateway_problem.clone().map(|problem| (Health::Unavailable, problem)));
    if map.groups.is_empty() {
        findings.add(
            Health::Unavailable,
            "no-leader",
            "The cluster map has not arrived yet.",
            "Run `cairn status` again.",
        );
    }
    let diagnoses = facts.problems_with_removal_guard(observation.may_need_down_disks());
    let diagnoses = diagnoses.into_iter().map(|problem| (implied_health(&problem, observation), problem));
    let (outages, others): (Vec<_>, Vec<_>) = diagnoses.partition(|(health, _)| *health == Health::Unavailable);
    findings.0.extend(outages);
    let is_metadata_down = !findings.0.is_empty();
    damage::add_damage_problems(&mut findings, observation, &facts);
    if map.outages_leave_under_two_nodes() {
        findings.add(
            Health::Unavailable,
            "too-few-nodes",
            "Uploads fail: they must be stored on two nodes, and too many nodes are out.",
            "Bring a node back, or add one. A cluster whose lost nodes are removed also takes uploads again.",
        );
    }
    findings.0.extend(others);
    let progress = work::measure_work_and_add_problems(&mut findings, observation, &facts, &spaces);
    if observation.is_audit_due() {
        let cause = "It is not known yet whether all objects can be read after `cairn recover`.";
        let action = "Wait for the audit of their chunks. It needs every metadata group, and the disks that hold data.";
        findings.add(Health::Degraded, "audit-running", cause, action);
    } else if let Some(reason) = &achieved.unknown {
        let cause = format!("The failures that the cluster survives are unknown, because {reason}.");
        findings.add(
            Health::Degraded,
            "tolerance-unknown",
            cause,
            "Stop a node or disk only if another problem calls for it.",
        );
    }
    findings.0.extend(observation.gateway_problems.iter().map(|problem| (Health::Degraded, problem.clone())));
    if !observation.overdue_chunks.is_empty() && findings.worst_health() == Health::Healthy {
        let cause = "The last copies or shards of recent uploads are overdue.";
        findings.add(Health::Degraded, "checking", cause, "No action needed: missing ones are repaired.");
    }
    if observation.has_unchecked_keys && findings.worst_health() == Health::Healthy {
        findings.add(Health::Degraded, "checking", "Checking the buckets' encryption keys.", "No action needed.");
    }
    if observation.restore.is_err() && findings.worst_health() == Health::Healthy {
        findings.add(Health::Degraded, "checking", "The root group is slow to respond.", "Run `cairn status` again.");
    }
    memory::add_memory_problems(&mut findings, &observation.memory_shortages);
    add_replication_problems(&mut findings, observation);
    findings.0.extend(facts.diagnose_group_growth().into_iter().map(|problem| (Health::Healthy, problem)));
    let analysis =
        SpaceAnalysis::new(facts, observation.level, observation.backup.is_some_and(|backup| backup.running));
    add_space_problems_and_advice(&mut findings, observation, &analysis);
    if findings.has_kind("data-unavailable") {
        // The usual advice includes replacing the disks.
        achieved.shortfall = Some("Too many disks are down to read all data.".to_owned());
    }
    findings.0.sort_by_key(|(health, _)| std::cmp::Reverse(*health));

    let warnings = [
        layout::layout_warnings(map),
        damage::file_system_warnings(observation),
        backup_warnings(observation),
        observation.import_warnings.clone(),
        minio_warnings(observation),
    ]
    .concat();
    let condition = match () {
        () if is_metadata_down => ClusterCondition::MetadataUnavailable,
        () if findings.has_kind("data-unavailable") => ClusterCondition::DataUnavailable,
        () if findings.has_kind("data-lost") => ClusterCondition::DataLost,
        () if findings.has_kind("restore-unfinished") => ClusterCondition::Restoring,
        () if map.outages_leave_under_two_nodes() || observation.lacks_space_for_writes(map) => {
            ClusterCondition::WritesFail
        }
        () if achieved.unknown.is_some() || findings.has_kind("data-unchecked") || observation.is_audit_due() => {
            ClusterCondition::ToleranceUnknown
        }
        () if achieved.is_exhausted => ClusterCondition::NoTolerance,
        () if observation.member_disks().any(|disk| spaces.is_tight_for_voters(disk.id)) => {
            ClusterCondition::NearlyFull
        }
        () if findings.0.is_empty() && warnings.is_empty() && achieved.shortfall.is_none() => ClusterCondition::Good,
        () => ClusterCondition::NeedsAttention,
    };
    let mut space_holders = observation.space.map(|space| analysis.space_holders(&space)).unwrap_or_default();
    space_holders.extend(observation.minio_files.map(|files| analysis.minio_files_holder(files.bytes)));
    let health = findings.worst_health();
    let layout = &map.layout;
    let problems = findings.0.into_iter();
    HealthReport {
        health,
        condition,
        problems: problems
            .map(|(_, it)| ReportedProblem { kind: it.kind.to_owned(), cause: it.cause, action: it.action })
            .collect(),
        warnings,
        tolerance: describe_tolerance(achieved, observation),
        cluster: map.cluster.to_string(),
        epoch: map.epoch.0,
        generation: map.generation.stamp().number.into(),
        level: observation.level.0,
        newest_level: ClusterLevel::NEWEST.0,
        copies: map.achievable_copy_count() as u64,
        failures: layout.failures,
        placement: placement_name(layout).to_owned(),
        redundancy: layout.redundancy.to_string(),
        redundancy_in_effect: layout.form_for(u32::MAX).to_string(),
        nodes: members::describe_nodes(observation),
        disks: members::describe_disks(observation, &facts, &spaces),
        groups: members::describe_groups(observation, &facts),
        refused: members::describe_refused_nodes(observation),
        space: space_totals(observation),
        space_holders,
        lost_chunks: observation.suspects.lost,
        unreadable_chunks: observation.suspects.unreachable,
        corrupt_chunks: observation.suspects.corrupt,
        queued_repairs: progress.queued_repairs,
        misplaced: progress.misplaced,
        checking: progress.is_checking,
        settled_per_minute: progress.settled_per_minute,
        seconds_left: progress.seconds_left,
        conversion: progress.conversion,
        rows: progress.rows.total,
        rows_filling: progress.rows.filling,
        rows_leaving: progress.rows.leaving,
        events: observation.events.clone(),
        replication: observation.replication.clone(),
        deleted_buckets: observation.deleted_buckets,
        backup: observation.backup,
    }
}

/// Adds the obstacles to freeing space. The advice concerns all disks, so only the first that lacks space gets it.
fn add_space_problems_and_advice(
    findings: &mut HealthFindings,
    observation: &ClusterObservation,
    analysis: &SpaceAnalysis<'_>,
) {
    let full_disk_problems =
        findings.0.iter_mut().filter(|(_, problem)| matches!(problem.kind, "disk-full" | "disk-nearly-full"));
    if let Some((_, problem)) = full_disk_problems.min_by_key(|(health, _)| std::cmp::Reverse(*health))
        && let Some(advice) = observation.space.and_then(|space| analysis.advice(&space))
    {
        problem.action = format!("{} {advice}", problem.action);
    }
    findings.0.extend(analysis.problems().into_iter().map(|problem| (Health::Healthy, problem)));
}

fn minio_warnings(observation: &ClusterObservation) -> Vec<String> {
    let Some(files) = observation.minio_files.filter(|files| files.bytes > 0) else { return Vec::new() };
    let changed = "MinIO's files have changed since the import, and Cairn does not have those changes; see \
                   docs/guide/migration.md";
    let incomplete = format!(
        "the import from MinIO ended with {}, so MinIO's files may hold data that Cairn lacks; `cairn import \
         verify` with their directories names it",
        count_with_noun(files.accepted_failures, "failure", "failures")
    );
    let warnings = [files.has_changed.then(|| changed.to_owned()), (files.accepted_failures > 0).then_some(incomplete)];
    warnings.into_iter().flatten().collect()
}

fn backup_warnings(observation: &ClusterObservation) -> Vec<String> {
    let Some(lost) = observation.backup.and_then(|backup| backup.lost_chunks) else { return Vec::new() };
    vec![format!(
        "the newest backup is partial: it lacks {} that the cluster had lost; `cairn backup ls DEST --damaged` names \
         the objects",
        count_with_noun(lost, "chunk", "chunks")
    )]
}

/// Returns the health that a diagnosed problem implies. A kind that is not listed here makes the cluster degraded.
fn implied_health(problem: &ClusterProblem, observation: &ClusterObservation) -> Health {
    let all_respond = observation.statistics.len() >= observation.overview.map.groups.len();
    match problem.kind {
        "metadata-lost" | "no-majority" | "no-leader" | "no-commits" => Health::Unavailable,
        "broken-group" if !all_respond => Health::Unavailable,
        "wrong-cluster" if observation.reports.iter().any(|report| report.conflict.is_some()) => Health::Unavailable,
        "directory-unused" | "low-redundancy" | "disk-nearly-full" => Health::Healthy,
        // The node's disks are what counts, and they may have moved to other nodes.
        "node-down" | "node-replaced" | "node-refused"
            if observation.member_disks().all(|disk| observation.is_up(disk.id)) =>
        {
            Health::Healthy
        }
        _ => Health::Degraded,
    }
}

fn tolerance_evidence(observation: &ClusterObservation) -> ChunkEvidence {
    let suspects = &observation.suspects;
    let unknown = match (suspects.skipped, suspects.unexplained) {
        (0, 0) => observation.unchecked_reason(),
        (0, count) => {
            Some(format!("repair has yet to verify {} reported as damaged", count_with_noun(count, "chunk", "chunks")))
        }
        (count, _) => Some(format!(
            "{} repair could not be examined",
            count_with_noun(count, "chunk that needs", "chunks that need")
        )),
    };
    ChunkEvidence { with_gaps: observation.disks_with_gaps(), weakest_chunk: suspects.weakest, unknown }
}

fn describe_tolerance(
    CurrentTolerance { tolerance, mut text, shortfall, unknown, .. }: CurrentTolerance,
    observation: &ClusterObservation,
) -> ReportedTolerance {
    if unknown.is_none() && !damage::shared_file_systems(observation).is_empty() {
        text += "; disks that share a file system fail together";
    }
    let [disks, nodes, racks] = [tolerance.disks, tolerance.nodes, tolerance.racks].map(|count| count as u64);
    ReportedTolerance { disks, nodes, racks, unknown: unknown.is_some(), text, shortfall }
}

/// Replication does not affect `health`, on which restarts of the cluster wait.
fn add_replication_problems(findings: &mut HealthFindings, observation: &ClusterObservation) {
    for queue in observation.replication.iter().filter(|queue| queue.failed > 0 || queue.last_error.is_some()) {
        let reason = queue.last_error.as_deref().unwrap_or("the sending gateway's log has the error");
        let bucket = &queue.bucket;
        let target = &queue.target;
        let destination = &queue.destination;
        findings.add(
            Health::Healthy,
            "replication-failing",
            format!("Replication of {bucket} to {target}/{destination} is failing: {}.", reason.trim_end_matches('.')),
            match queue.refused {
                0 => "Fix the cause. The versions stay queued, and are sent again.",
                _ => "Fix the cause. Queued versions are sent again, and refused ones need a resync.",
            },
        );
    }
    for queue in observation.replication.iter().filter(|queue| queue.held) {
        let bucket = &queue.bucket;
        let target = &queue.target;
        let destination = &queue.destination;
        findings.add(
            Health::Healthy,
            "replication-held",
            format!("Replication of {bucket} to {target}/{destination} is held: the destination is not approved."),
            queue.action.as_deref().unwrap_or_default(),
        );
    }
    for queue in observation.replication.iter().filter(|queue| queue.needs_resync) {
        let bucket = &queue.bucket;
        let target = &queue.target;
        let destination = &queue.destination;
        findings.add(
            Health::Healthy,
            "replication-incomplete",
            format!("{target}/{destination} may differ from {bucket}: {}.", queue.reasons.join(", ")),
            queue.action.as_deref().unwrap_or_default(),
        );
    }
}

fn space_totals(observation: &ClusterObservation) -> SpaceTotals {
    let map = &observation.overview.map;
    let add = |sum: u64, group: &GroupEntry| sum.checked_add(observation.statistics.get(&group.id)?.object_bytes);
    let logical_bytes = map.groups.iter().try_fold(0, add);
    let (stored, data) = match map.layout.form_for(u32::MAX) {
        StorageForm::Copies => (map.achievable_copy_count(), 1),
        StorageForm::Shards(scheme) => (scheme.width(), scheme.data_shards()),
    };
    let unreduced_bytes = logical_bytes.map(|bytes| bytes.saturating_mul(stored as u64) / data as u64);
    SpaceTotals { logical_bytes, physical_bytes: observation.physical_bytes, unreduced_bytes }
}
