//! Renders the cluster's health report as the text of `cairn status`. It draws no conclusions of its own.

use std::io::IsTerminal;
use std::time::{Duration, UNIX_EPOCH};

use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, format_count_as};
use cairn_gateway_admin_types::status::{
    ConversionProgress, EventQueue, Health, HealthReport, RefusedNode, ReportedBackup, SpaceTotals,
};
use cairn_gateway_admin_types::usage::{SizeBound, SpaceHolder};
use cairn_storage_base::types::{UnixMillis, now_ms};

/// Width of a disk usage bar, in characters.
const USAGE_BAR_WIDTH: usize = 20;

/// The last time that RFC 3339 can express.
const MAX_TIME_MS: UnixMillis = 253_402_300_799_999;

pub(crate) fn render_status(status: &HealthReport) -> String {
    let mut out = render_heading(status) + &render_last_backup(status.backup, now_ms());
    out = out + &render_nodes(status) + "\n" + &render_disks(status) + "\n" + &render_groups(status);
    out += &render_space(status.space);
    if let Some(deleted) = status.deleted_buckets.filter(|deleted| deleted.buckets > 0) {
        let buckets = deleted.buckets;
        let size = ByteSize(deleted.bytes);
        out += &format!("Deleted buckets: {buckets}, holding {size}; see `cairn bucket deleted`\n");
    }
    out += &render_space_holders(&status.space_holders);
    out += &render_progress(status);
    for EventQueue { target, waiting, lost } in status.events.iter().filter(|queue| queue.waiting + queue.lost > 0) {
        let waiting = format_count_as(*waiting, "event is", "events are");
        out += &format!("\n{waiting} queued for {target}; {} lost\n", format_count_as(*lost, "was", "were"));
    }
    if !status.replication.is_empty() {
        out += "\n";
        out.extend(status.replication.iter().map(crate::replication::status::render_queue));
    }
    for RefusedNode { node, address, why: reason } in &status.refused {
        out += &format!("\nNode {node} at {address} is refused: {reason}\n");
    }
    let advice = collect_advice(status);
    if !advice.is_empty() {
        out += "\nWhat to do next:\n";
        out.extend(advice.iter().map(|hint| format!("- {hint}\n")));
    }
    out
}

fn render_heading(status: &HealthReport) -> String {
    let color = match status.health {
        Health::Healthy => 32,
        Health::Degraded => 33,
        Health::Unavailable => 31,
    };
    let name = status.health.name();
    let copies = status.copies;
    let health = if std::io::stdout().is_terminal() { format!("\x1b[{color}m{name}\x1b[0m") } else { name.to_owned() };
    let protection = match status.scheme() {
        Some(scheme) => format!("erasure coding {scheme}, and {copies} copies of each short chunk"),
        None if copies == 1 => "1 copy of each chunk".to_owned(),
        None => format!("{copies} copies of each chunk"),
    };
    // Older releases report no tolerance.
    let tolerance = if status.tolerance.text.is_empty() { "unknown" } else { &status.tolerance.text };
    format!("Cluster {} is {health}; {protection}\nTolerance: {tolerance}\n", status.cluster)
}

fn render_last_backup(backup: Option<ReportedBackup>, now_ms: UnixMillis) -> String {
    let Some(backup) = backup else { return "Last backup: unknown\n".to_owned() };
    let last = backup.last_completed_ms.map_or("none".to_owned(), |time_ms| {
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_TIME_MS)));
        let age = now_ms.saturating_sub(time_ms) / 1000;
        let units = [(86_400, "day"), (3600, "hour"), (60, "minute")];
        let (seconds, unit) = units.into_iter().find(|(seconds, _)| age >= 2 * seconds).unwrap_or((1, "second"));
        format!("{time} ({} ago)", format_count(age / seconds, unit))
    });
    let partial = if backup.lost_chunks.is_some() { ", not counting a partial one" } else { "" };
    format!("Last backup: {last}{partial}{}\n", if backup.running { "; a backup is running" } else { "" })
}

fn display_or_unknown(value: Option<impl ToString>) -> String {
    value.map_or("?".to_owned(), |value| value.to_string())
}

fn up_label(is_up: bool) -> &'static str {
    if is_up { "up" } else { "DOWN" }
}

pub(crate) fn render_nodes(status: &HealthReport) -> String {
    let mut out = format!("{:<18}{:<26}{:<16}{:<8}VERSION\n", "NODE", "ADDRESS", "RACK", "UP");
    for node in &status.nodes {
        let version = display_or_unknown(node.version.as_ref());
        out += &format!("{:<18}{:<26}{:<16}{:<8}{version}\n", node.id, node.address, node.rack, up_label(node.up));
    }
    out
}

pub(crate) fn render_disks(status: &HealthReport) -> String {
    let mut out = format!("{:<34}{:<18}{:<10}{:<6}{:<30}{:<10}PATH\n", "DISK", "NODE", "STATE", "UP", "USED", "CHUNKS");
    for disk in &status.disks {
        let fill = disk.used.zip(disk.capacity.filter(|capacity| *capacity > 0)).map(|(used, capacity)| {
            let share = used as f64 / capacity as f64;
            let cells = ((share * USAGE_BAR_WIDTH as f64).round() as usize).min(USAGE_BAR_WIDTH);
            format!("[{}{}] {:>3.0}%", "#".repeat(cells), ".".repeat(USAGE_BAR_WIDTH - cells), share * 100.0)
        });
        let moving = disk.misplaced.filter(|count| *count > 0).map(|count| format!(" ({count} to move)"));
        let reason = disk.reason.as_ref().map(|reason| format!(" ({reason})"));
        out += &format!(
            "{:<34}{:<18}{:<10}{:<6}{:<30}{:<10}{}{}{}\n",
            disk.id,
            disk.node,
            disk.state.name(),
            up_label(disk.up),
            display_or_unknown(fill),
            display_or_unknown(disk.chunks),
            display_or_unknown(disk.path.as_ref()),
            reason.unwrap_or_default(),
            moving.unwrap_or_default(),
        );
    }
    out
}

fn render_groups(status: &HealthReport) -> String {
    let mut out =
        "GROUP  LEADER ON DISK                     VOTERS  OBJECTS     STORED      TO REPAIR  METADATA    REQUESTS/S\n"
            .to_owned();
    for group in &status.groups {
        let rate =
            group.writes_per_second.zip(group.reads_per_second).map(|(writes, reads)| writes.saturating_add(reads));
        let line = format!(
            "{:<7}{:<35}{:<8}{:<12}{:<12}{:<11}{:<12}{}",
            group.group,
            group.leader.as_ref().map_or("none", |leader| &leader.disk),
            format!("{}{}", group.voters.len(), if group.changing { "*" } else { "" }),
            display_or_unknown(group.objects),
            display_or_unknown(group.object_bytes.map(ByteSize)),
            display_or_unknown(group.queued_repairs),
            group.metadata_bytes.map_or(String::new(), |bytes| ByteSize(bytes).to_string()),
            rate.map_or(String::new(), |rate| rate.to_string()),
        );
        out = out + line.trim_end() + "\n";
    }
    let at_limit: Vec<String> =
        status.groups.iter().filter(|group| group.at_inline_limit).map(|group| group.group.to_string()).collect();
    if !at_limit.is_empty() {
        out += &format!(
            "Groups at their inline limit, where new objects over 1 KiB become chunks: {}\n",
            at_limit.join(", ")
        );
    }
    for group in status.groups.iter().filter(|group| !group.pinned_disks.is_empty()) {
        out += &format!("Group {} is pinned to disks {}\n", group.group, group.pinned_disks.join(", "));
    }
    out
}

/// Empty if the cluster has no objects, or a size is unknown.
fn render_space(SpaceTotals { logical_bytes, physical_bytes, unreduced_bytes }: SpaceTotals) -> String {
    let [Some(logical @ 1..), Some(physical), Some(unreduced)] = [logical_bytes, physical_bytes, unreduced_bytes]
    else {
        return String::new();
    };
    let [logical, physical, unreduced] = [logical, physical, unreduced].map(ByteSize);
    format!(
        "\nObjects: {logical}. Chunks on the disks: {physical}; without deduplication and compression about {unreduced}.\n"
    )
}

/// Empty for a gateway of an older release.
fn render_space_holders(holders: &[SpaceHolder]) -> String {
    let mut rows = String::new();
    let width = holders
        .iter()
        .filter(|holder| !holder.is_empty())
        .map(|holder| holder.kind.label().len() + 2)
        .fold(28, usize::max);
    for holder in holders.iter().filter(|holder| !holder.is_empty()) {
        let size = match (holder.bound, ByteSize(holder.bytes)) {
            (SizeBound::Exact, size) => size.to_string(),
            (SizeBound::AtLeast, size) => format!("at least {size}"),
            (SizeBound::AtMost, size) => format!("at most {size}"),
            (SizeBound::Unknown, _) => "unknown".to_owned(),
        };
        rows += &format!("{:<width$}{size:<21}{}\n", holder.kind.label(), holder.action);
    }
    if rows.is_empty() { rows } else { format!("\n{:<width$}{:<21}TO FREE IT\n{rows}", "SPACE HELD BY", "SIZE") }
}

fn format_seconds(seconds: u64) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(seconds))
}

fn render_progress(status: &HealthReport) -> String {
    let HealthReport { misplaced, settled_per_minute, rows, rows_filling, rows_leaving, .. } = status;
    let mut out = String::new();
    let repairs = status.repairs_left();
    if repairs + misplaced > 0 {
        let eta_note =
            status.seconds_left.map(|seconds| format!(", about {} left", format_seconds(seconds))).unwrap_or_default();
        let repairs = format_count(repairs, "chunk");
        out += &format!("\n{repairs} to repair, {misplaced} to move; {settled_per_minute} a minute{eta_note}\n");
    }
    if let Some(ConversionProgress { to, retiring, pieces_left }) = &status.conversion {
        let from = if retiring.is_empty() { "copies".to_owned() } else { retiring.join(" and ") };
        out += &format!("\nConverting from {from} to {to}: at least {pieces_left} copies and shards left\n");
    }
    if rows_filling + rows_leaving > 0 {
        out += &format!(
            "\nRebalancing: of {rows} ranges, {rows_filling} are being filled and {rows_leaving} handed over\n"
        );
    }
    out
}

/// Returns the advice listed under "What to do next".
fn collect_advice(status: &HealthReport) -> Vec<String> {
    let mut advice: Vec<_> =
        status.problems.iter().map(|problem| format!("{}\n  {}", problem.cause, problem.action)).collect();
    advice.extend(status.warnings.iter().chain(&status.tolerance.shortfall).cloned());
    let HealthReport { level, newest_level, .. } = status;
    if level < newest_level {
        advice.push(format!(
            "the cluster is at level {level} of {newest_level}: once every node and gateway runs this release, run \
             `cairn upgrade finish`"
        ));
    }
    advice
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_backup_is_a_time_none_or_unknown() {
        let at = |time_ms| Some(ReportedBackup { last_completed_ms: Some(time_ms), ..ReportedBackup::default() });
        let partial = ReportedBackup { running: true, last_completed_ms: None, lost_chunks: Some(1) };
        for (backup, text) in [
            (None, "unknown"),
            (Some(partial), "none, not counting a partial one; a backup is running"),
            (at(0), "1970-01-01T00:00:00Z (25 hours ago)"),
            (at(u64::MAX), "9999-12-31T23:59:59Z (0 seconds ago)"),
        ] {
            assert_eq!(render_last_backup(backup, 90_000_000), format!("Last backup: {text}\n"));
        }
    }

    #[test]
    fn the_status_shows_failures_progress_and_advice() {
        let status = json!({
            "health": "degraded", "condition": "of-a-later-release", "copies": 3, "redundancy_in_effect": "4+2",
            "queued_repairs": 2, "misplaced": 1, "settled_per_minute": 6, "seconds_left": 90,
            "tolerance": { "text": "survives the loss of any 2 nodes" },
            "conversion": { "to": "4+2", "retiring": ["2+2"], "pieces_left": 7 }, "rows": 512, "rows_filling": 3,
            "nodes": [{ "id": 7, "address": "a:1", "rack": "r", "up": false, "version": null }],
            "disks": [{ "id": "d2", "node": 8, "state": "draining", "up": true, "used": 5, "capacity": 10 }],
            "space_holders": [{ "kind": "of-a-later-release", "bytes": 9, "bound": "at-least", "action": "Wait." }],
            "problems": [{ "cause": "It is down.", "action": "Start it." }],
            "refused": [{ "node": 9, "address": "b:1", "why": "it is older" }], "groups": [],
        });
        let text = render_status(&serde_json::from_value(status).unwrap());
        for part in [
            "erasure coding 4+2, and 3 copies of each short chunk\nTolerance: survives the loss of any 2 nodes\n",
            "DOWN",
            "other data                  at least 9 B         Wait.\n",
            "[##########..........]  50%",
            "2 chunks to repair, 1 to move; 6 a minute, about 1m 30s left",
            "Converting from 2+2 to 4+2: at least 7",
            "of 512 ranges, 3 are being filled",
            "- It is down.\n  Start it.\n",
            "Node 9 at b:1 is refused: it is older",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }
}
