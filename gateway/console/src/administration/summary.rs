//! Words the cluster's health report in a few sentences for an on-call operator. Does no I/O.

use cairn_gateway_admin_types::status::{ClusterCondition, Health, HealthReport};

use crate::formatting::{format_duration, format_size};
use crate::language::{format_number, t, tf, tn};

/// The cluster's health in words.
pub(super) struct HealthSummary {
    /// A CSS class.
    pub severity: &'static str,
    pub headline: &'static str,
    pub detail_lines: Vec<String>,
}

pub(super) fn summarize_health(status: &HealthReport) -> HealthSummary {
    let (severity, headline) = match status.condition {
        ClusterCondition::MetadataUnavailable => ("bad", t("Some buckets are currently unavailable.")),
        ClusterCondition::Restoring => ("bad", t("Some objects cannot be read until the restore finishes.")),
        ClusterCondition::DataUnavailable => ("bad", t("Some objects cannot be read until disks come back.")),
        ClusterCondition::DataLost => ("bad", t("Some data is lost and cannot be read.")),
        ClusterCondition::WritesFail if status.problems.iter().any(|problem| problem.kind == "too-few-nodes") => {
            ("bad", t("Too many nodes are out: uploads fail."))
        }
        ClusterCondition::WritesFail => ("bad", t("Disks are full: uploads fail.")),
        ClusterCondition::NoTolerance => ("bad", t("One more failure can stop the cluster.")),
        ClusterCondition::ToleranceUnknown | ClusterCondition::Unknown => {
            ("fair", t("It is not known which failures the cluster survives."))
        }
        ClusterCondition::NearlyFull => ("fair", t("Everything can be read, but disks are nearly full.")),
        ClusterCondition::NeedsAttention => ("fair", t("The cluster works, but needs attention.")),
        ClusterCondition::Good => ("good", t("The cluster is healthy.")),
    };
    HealthSummary { severity, headline, detail_lines: detail_lines(status) }
}

fn detail_lines(status: &HealthReport) -> Vec<String> {
    let HealthReport { nodes, disks, misplaced, .. } = status;
    let nodes_up = nodes.iter().filter(|node| node.up).count();
    let disks_up = disks.iter().filter(|disk| disk.up).count();
    let mut lines = vec![tf(
        "Nodes up: {up} of {nodes}. Disks: {working} of {disks}.",
        &[("up", &nodes_up), ("nodes", &nodes.len()), ("working", &disks_up), ("disks", &disks.len())],
    )];
    let repairs = status.repairs_left();
    if repairs > 0 {
        lines.push(tn(
            "Repair: {count} chunk needs another copy.",
            "Repair: {count} chunks need another copy.",
            repairs,
        ));
    }
    if status.rows_filling > 0 {
        let count = format_number(status.rows_filling);
        let rows = format_number(status.rows);
        lines.push(tf("Rebalance: {count} of {rows} ranges are being filled.", &[("count", &count), ("rows", &rows)]));
    }
    if let Some(conversion) = &status.conversion {
        let form = if conversion.to == "copies" { t("copies") } else { &conversion.to };
        lines.push(tf(
            "Conversion to {form}: at least {count} copies and shards left.",
            &[("form", &form), ("count", &format_number(conversion.pieces_left))],
        ));
    } else if *misplaced > 0 {
        lines.push(tn("Rebalance: {count} chunk has to move.", "Rebalance: {count} chunks have to move.", *misplaced));
    }
    if let Some(seconds) = status.seconds_left {
        let rate = format_number(status.settled_per_minute);
        lines.push(tf(
            "Copying {rate} chunks per minute, about {time} left.",
            &[("rate", &rate), ("time", &format_duration(seconds))],
        ));
    } else if repairs + misplaced > 0 {
        lines.push(t("The remaining time is unknown; the reason is given below.").to_owned());
    } else if status.checking && status.health != Health::Healthy {
        lines.push(t("The disks are checking chunk placement.").to_owned());
    }
    if let Some(deleted) = status.deleted_buckets.filter(|deleted| deleted.buckets > 0) {
        lines.push(tf(
            "Deleted buckets: {count}, holding {size}.",
            &[("count", &format_number(deleted.buckets)), ("size", &format_size(deleted.bytes))],
        ));
    }
    if status.copies == 1 {
        lines.push(
            t("Only one copy of the data is stored: losing this disk loses the data. Use three disks to keep three copies.").to_owned(),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    use cairn_gateway_admin_types::status::{ReportedDisk, ReportedNode};

    use super::*;

    #[test]
    fn the_summary_reports_the_condition_then_repair_progress() {
        let status = HealthReport {
            health: Health::Degraded,
            condition: ClusterCondition::NoTolerance,
            nodes: [false, true, true].map(|nodes_up| ReportedNode { up: nodes_up, ..ReportedNode::default() }).into(),
            disks: [false, true, true].map(|nodes_up| ReportedDisk { up: nodes_up, ..ReportedDisk::default() }).into(),
            queued_repairs: 200,
            misplaced: 14,
            settled_per_minute: 321,
            seconds_left: Some(40),
            ..HealthReport::default()
        };
        let HealthSummary { severity, headline, detail_lines: lines } = summarize_health(&status);
        assert_eq!(
            format!("{severity}: {headline} {}", lines.join(" ")),
            "bad: One more failure can stop the cluster. Nodes up: 2 of 3. Disks: 2 of 3. Repair: 200 chunks need \
             another copy. Rebalance: 14 chunks have to move. Copying 321 chunks per minute, about 40 seconds left."
        );
    }

    #[test]
    fn neither_copies_in_flight_nor_lost_chunks_are_called_repairs() {
        for (health, lost_chunks) in [(Health::Healthy, 0), (Health::Degraded, 2)] {
            assert_eq!(
                detail_lines(&HealthReport { health, queued_repairs: 2, lost_chunks, ..HealthReport::default() }).len(),
                1
            );
        }
    }
}
