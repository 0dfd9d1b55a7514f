//! Computes the health report from an [`Observation`]. No I/O.
//!
//! `health` follows from the problems alone: each comes with the health that it implies, and the worst one counts. So a
//! cluster is never degraded without a stated cause.

use cairn_gateway_admin_types::status::{self as shown, Condition, Health, Space, Status};
use cairn_gateway_core::space::Analysis;
use cairn_storage_api::cluster::diagnosis::{Facts, Problem};
use cairn_storage_api::cluster::space::Spaces;
use cairn_storage_api::cluster::tolerance::{Evidence, Reached};
use cairn_storage_base::types::{Form, GroupEntry, GroupId, Level};

use super::{Observation, damage, members, memory, work};
use crate::api::cluster::layout;
use crate::api::config::placement_name;

/// The problems found so far, each with the health that it implies.
#[derive(Default)]
pub(super) struct Findings(Vec<(Health, Problem)>);

impl Findings {
    pub fn add(&mut self, health: Health, kind: &'static str, cause: impl Into<String>, action: impl Into<String>) {
        self.0.push((health, Problem::new(kind, cause, action)));
    }

    pub fn has(&self, kind: &str) -> bool {
        self.0.iter().any(|(_, problem)| problem.kind == kind)
    }

    fn health(&self) -> Health {
        self.0.iter().map(|(health, _)| *health).max().unwrap_or(Health::Healthy)
    }
}

/// Returns `count` with the words that agree with it.
pub(super) fn counted(count: u64, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}

pub(super) fn evaluate(seen: &Observation) -> Status {
    let map = &*seen.overview.map;
    let groups = map.groups.iter().map(|group| group.id);
    let unavailable: Vec<GroupId> = groups.filter(|group| !seen.statistics.contains_key(group)).collect();
    let facts = Facts { overview: &seen.overview, reports: &seen.reports, unavailable: &unavailable };
    let spaces = Spaces::new(&seen.overview, &seen.reports);
    let mut reached = facts.tolerance_given(&evidence(seen));

    let mut findings = Findings::default();
    findings.0.extend(seen.own_problem.clone().map(|problem| (Health::Unavailable, problem)));
    if map.groups.is_empty() {
        findings.add(
            Health::Unavailable,
            "no-leader",
            "The cluster map has not arrived yet.",
            "Run `cairn status` again.",
        );
    }
    let diagnosed = facts.problems_given(seen.may_need_down_disks());
    let diagnosed = diagnosed.into_iter().map(|problem| (implied_health(&problem, seen), problem));
    let (outages, others): (Vec<_>, Vec<_>) = diagnosed.partition(|(health, _)| *health == Health::Unavailable);
    findings.0.extend(outages);
    let is_metadata_down = !findings.0.is_empty();
    damage::add_problems(&mut findings, seen, &facts);
    if map.lacks_second_node() {
        findings.add(
            Health::Unavailable,
            "too-few-nodes",
            "Uploads fail: they must be stored on two nodes, and too many nodes are out.",
            "Bring a node back, or add one. A cluster whose lost nodes are removed also takes uploads again.",
        );
    }
    findings.0.extend(others);
    let progress = work::evaluate(&mut findings, seen, &facts, &spaces);
    if seen.is_audit_due() {
        let cause = "It is not known yet whether all objects can be read after `cairn recover`.";
        let action = "Wait for the audit of their chunks. It needs every metadata group, and the disks that hold data.";
        findings.add(Health::Degraded, "audit-running", cause, action);
    } else if let Some(why) = &reached.unknown {
        let cause = format!("The failures that the cluster survives are unknown, because {why}.");
        findings.add(
            Health::Degraded,
            "tolerance-unknown",
            cause,
            "Stop a node or disk only if another problem calls for it.",
        );
    }
    findings.0.extend(seen.gateway_problems.iter().map(|problem| (Health::Degraded, problem.clone())));
    if !seen.overdue.is_empty() && findings.health() == Health::Healthy {
        let cause = "The last copies or shards of recent uploads are overdue.";
        findings.add(Health::Degraded, "checking", cause, "No action needed: missing ones are repaired.");
    }
    if seen.has_unchecked_keys && findings.health() == Health::Healthy {
        findings.add(Health::Degraded, "checking", "Checking the buckets' encryption keys.", "No action needed.");
    }
    if seen.restore.is_err() && findings.health() == Health::Healthy {
        findings.add(Health::Degraded, "checking", "The root group is slow to respond.", "Run `cairn status` again.");
    }
    memory::add_problems(&mut findings, &seen.shortages);
    add_replication_problems(&mut findings, seen);
    let analysis = Analysis::new(facts, seen.level, seen.backup.is_some_and(|backup| backup.running));
    add_space_problems(&mut findings, seen, &analysis);
    if findings.has("data-unavailable") {
        // The usual advice includes replacing the disks.
        reached.shortfall = Some("Too many disks are down to read all data.".to_owned());
    }
    findings.0.sort_by_key(|(health, _)| std::cmp::Reverse(*health));

    let warnings = [layout::warnings(map), damage::file_system_warnings(seen), backup_warnings(seen)].concat();
    let condition = match () {
        () if is_metadata_down => Condition::MetadataUnavailable,
        () if findings.has("data-unavailable") => Condition::DataUnavailable,
        () if findings.has("data-lost") => Condition::DataLost,
        () if findings.has("restore-unfinished") => Condition::Restoring,
        () if map.lacks_second_node() || seen.lacks_space_for_writes(map) => Condition::WritesFail,
        () if reached.unknown.is_some() || findings.has("data-unchecked") || seen.is_audit_due() => {
            Condition::ToleranceUnknown
        }
        () if reached.is_exhausted => Condition::NoTolerance,
        () if seen.members().any(|disk| spaces.is_tight_for_voters(disk.id)) => Condition::NearlyFull,
        () if findings.0.is_empty() && warnings.is_empty() && reached.shortfall.is_none() => Condition::Good,
        () => Condition::NeedsAttention,
    };
    let (health, layout) = (findings.health(), &map.layout);
    let problems = findings.0.into_iter();
    Status {
        health,
        condition,
        problems: problems
            .map(|(_, it)| shown::Problem { kind: it.kind.to_owned(), cause: it.cause, action: it.action })
            .collect(),
        warnings,
        tolerance: tolerance(reached),
        cluster: map.cluster.to_string(),
        epoch: map.epoch.0,
        generation: map.generation.stamp().number.into(),
        level: seen.level.0,
        newest_level: Level::NEWEST.0,
        copies: map.copies() as u64,
        failures: layout.failures,
        placement: placement_name(layout).to_owned(),
        redundancy: layout.redundancy.to_string(),
        redundancy_in_effect: layout.form_for(u32::MAX).to_string(),
        nodes: members::nodes(seen),
        disks: members::disks(seen, &facts, &spaces),
        groups: members::groups(seen, &facts),
        refused: members::refused(seen),
        space: space(seen),
        space_holders: seen.space.map(|space| analysis.holders(&space)).unwrap_or_default(),
        lost_chunks: seen.examined.lost,
        unreadable_chunks: seen.examined.unreachable,
        corrupt_chunks: seen.examined.corrupt,
        queued_repairs: progress.queued_repairs,
        misplaced: progress.misplaced,
        checking: progress.is_checking,
        settled_per_minute: progress.per_minute,
        seconds_left: progress.seconds_left,
        conversion: progress.conversion,
        rows: progress.rows.all,
        rows_filling: progress.rows.filling,
        rows_leaving: progress.rows.leaving,
        events: seen.events.clone(),
        replication: seen.replication.clone(),
        deleted_buckets: seen.deleted_buckets,
        backup: seen.backup,
    }
}

/// Adds the obstacles to freeing space. The advice concerns all disks, so only the first that lacks space gets it.
fn add_space_problems(findings: &mut Findings, seen: &Observation, analysis: &Analysis<'_>) {
    let full = findings.0.iter_mut().filter(|(_, problem)| matches!(problem.kind, "disk-full" | "disk-nearly-full"));
    if let Some((_, problem)) = full.min_by_key(|(health, _)| std::cmp::Reverse(*health))
        && let Some(advice) = seen.space.and_then(|space| analysis.advice(&space))
    {
        problem.action = format!("{} {advice}", problem.action);
    }
    findings.0.extend(analysis.problems().into_iter().map(|problem| (Health::Healthy, problem)));
}

fn backup_warnings(seen: &Observation) -> Vec<String> {
    let Some(lost) = seen.backup.and_then(|backup| backup.lost_chunks) else { return Vec::new() };
    vec![format!(
        "the newest backup is partial: it lacks {} that the cluster had lost; `cairn backup ls DEST --damaged` names \
         the objects",
        counted(lost, "chunk", "chunks")
    )]
}

/// Returns the health that a diagnosed problem implies. A kind that is not listed here makes the cluster degraded.
fn implied_health(problem: &Problem, seen: &Observation) -> Health {
    let all_respond = seen.statistics.len() >= seen.overview.map.groups.len();
    match problem.kind {
        "metadata-lost" | "no-majority" | "no-leader" | "no-commits" => Health::Unavailable,
        "broken-group" if !all_respond => Health::Unavailable,
        "wrong-cluster" if seen.reports.iter().any(|report| report.conflict.is_some()) => Health::Unavailable,
        "directory-unused" | "low-redundancy" | "disk-nearly-full" => Health::Healthy,
        // The node's disks are what counts, and they may have moved to other nodes.
        "node-down" | "node-replaced" | "node-refused" if seen.members().all(|disk| seen.is_up(disk.id)) => {
            Health::Healthy
        }
        _ => Health::Degraded,
    }
}

fn evidence(seen: &Observation) -> Evidence {
    let examined = &seen.examined;
    let unknown = match (examined.skipped, examined.unexplained) {
        (0, 0) => seen.why_unchecked(),
        (0, count) => {
            Some(format!("repair has yet to verify {} reported as damaged", counted(count, "chunk", "chunks")))
        }
        (count, _) => {
            Some(format!("{} repair could not be examined", counted(count, "chunk that needs", "chunks that need")))
        }
    };
    Evidence { with_gaps: seen.disks_with_gaps(), weakest_chunk: examined.weakest, unknown }
}

fn tolerance(Reached { tolerance, text, shortfall, unknown, .. }: Reached) -> shown::Tolerance {
    let [disks, nodes, racks] = [tolerance.disks, tolerance.nodes, tolerance.racks].map(|count| count as u64);
    shown::Tolerance { disks, nodes, racks, unknown: unknown.is_some(), text, shortfall }
}

/// Replication does not affect `health`, on which restarts of the cluster wait.
fn add_replication_problems(findings: &mut Findings, seen: &Observation) {
    for queue in seen.replication.iter().filter(|queue| queue.failed > 0 || queue.last_error.is_some()) {
        let why = queue.last_error.as_deref().unwrap_or("the sending gateway's log has the error");
        let (bucket, target, destination) = (&queue.bucket, &queue.target, &queue.destination);
        findings.add(
            Health::Healthy,
            "replication-failing",
            format!("Replication of {bucket} to {target}/{destination} is failing: {}.", why.trim_end_matches('.')),
            match queue.refused {
                0 => "Fix the cause. The versions stay queued, and are sent again.",
                _ => "Fix the cause. Queued versions are sent again, and refused ones need a resync.",
            },
        );
    }
    for queue in seen.replication.iter().filter(|queue| queue.held) {
        let (bucket, target, destination) = (&queue.bucket, &queue.target, &queue.destination);
        findings.add(
            Health::Healthy,
            "replication-held",
            format!("Replication of {bucket} to {target}/{destination} is held: the destination is not approved."),
            queue.action.as_deref().unwrap_or_default(),
        );
    }
    for queue in seen.replication.iter().filter(|queue| queue.needs_resync) {
        let (bucket, target, destination) = (&queue.bucket, &queue.target, &queue.destination);
        findings.add(
            Health::Healthy,
            "replication-incomplete",
            format!("{target}/{destination} may differ from {bucket}: {}.", queue.reasons.join(", ")),
            queue.action.as_deref().unwrap_or_default(),
        );
    }
}

fn space(seen: &Observation) -> Space {
    let map = &seen.overview.map;
    let add = |sum: u64, group: &GroupEntry| sum.checked_add(seen.statistics.get(&group.id)?.object_bytes);
    let logical_bytes = map.groups.iter().try_fold(0, add);
    let (stored, data) = match map.layout.form_for(u32::MAX) {
        Form::Copies => (map.copies(), 1),
        Form::Shards(scheme) => (scheme.width(), scheme.data()),
    };
    let unreduced_bytes = logical_bytes.map(|bytes| bytes.saturating_mul(stored as u64) / data as u64);
    Space { logical_bytes, physical_bytes: seen.physical_bytes, unreduced_bytes }
}
