//! Words the cluster's health report in a few sentences for an on-call operator. Does no I/O.

use cairn_gateway_admin_types::status::{Condition, Health, Status};

use crate::formatting::{duration, size};
use crate::language::{grouped, t, tf, tn};

/// Returns the severity (a CSS class), the headline, and the detail lines.
pub(super) fn summarize(status: &Status) -> (&'static str, &'static str, Vec<String>) {
    let (severity, headline) = match status.condition {
        Condition::MetadataUnavailable => ("bad", t("Some buckets are currently unavailable.")),
        Condition::Restoring => ("bad", t("Some objects cannot be read until the restore finishes.")),
        Condition::DataUnavailable => ("bad", t("Some objects cannot be read until disks come back.")),
        Condition::DataLost => ("bad", t("Some data is lost and cannot be read.")),
        Condition::WritesFail if status.problems.iter().any(|problem| problem.kind == "too-few-nodes") => {
            ("bad", t("Too many nodes are out: uploads fail."))
        }
        Condition::WritesFail => ("bad", t("Disks are full: uploads fail.")),
        Condition::NoTolerance => ("bad", t("One more failure can stop the cluster.")),
        Condition::ToleranceUnknown | Condition::Unknown => {
            ("fair", t("It is not known which failures the cluster survives."))
        }
        Condition::NearlyFull => ("fair", t("Everything can be read, but disks are nearly full.")),
        Condition::NeedsAttention => ("fair", t("The cluster works, but needs attention.")),
        Condition::Good => ("good", t("The cluster is healthy.")),
    };
    (severity, headline, details(status))
}

fn details(status: &Status) -> Vec<String> {
    let Status { nodes, disks, misplaced, .. } = status;
    let (up, working) = (nodes.iter().filter(|node| node.up).count(), disks.iter().filter(|disk| disk.up).count());
    let mut lines = vec![tf(
        "Nodes up: {up} of {nodes}. Disks: {working} of {disks}.",
        &[("up", &up), ("nodes", &nodes.len()), ("working", &working), ("disks", &disks.len())],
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
        let (count, rows) = (grouped(status.rows_filling), grouped(status.rows));
        lines.push(tf("Rebalance: {count} of {rows} ranges are being filled.", &[("count", &count), ("rows", &rows)]));
    }
    if let Some(conversion) = &status.conversion {
        let form = if conversion.to == "copies" { t("copies") } else { &conversion.to };
        lines.push(tf(
            "Conversion to {form}: at least {count} copies and shards left.",
            &[("form", &form), ("count", &grouped(conversion.pieces_left))],
        ));
    } else if *misplaced > 0 {
        lines.push(tn("Rebalance: {count} chunk has to move.", "Rebalance: {count} chunks have to move.", *misplaced));
    }
    if let Some(seconds) = status.seconds_left {
        let rate = grouped(status.settled_per_minute);
        lines.push(tf(
            "Copying {rate} chunks per minute, about {time} left.",
            &[("rate", &rate), ("time", &duration(seconds))],
        ));
    } else if repairs + misplaced > 0 {
        lines.push(t("The remaining time is unknown; the reason is given below.").to_owned());
    } else if status.checking && status.health != Health::Healthy {
        lines.push(t("The disks are checking chunk placement.").to_owned());
    }
    if let Some(deleted) = status.deleted_buckets.filter(|deleted| deleted.buckets > 0) {
        lines.push(tf(
            "Deleted buckets: {count}, holding {size}.",
            &[("count", &grouped(deleted.buckets)), ("size", &size(deleted.bytes))],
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
    use cairn_gateway_admin_types::status::{Disk, Node};

    use super::*;

    #[test]
    fn the_summary_reports_the_condition_then_repair_progress() {
        let status = Status {
            health: Health::Degraded,
            condition: Condition::NoTolerance,
            nodes: [false, true, true].map(|up| Node { up, ..Node::default() }).into(),
            disks: [false, true, true].map(|up| Disk { up, ..Disk::default() }).into(),
            queued_repairs: 200,
            misplaced: 14,
            settled_per_minute: 321,
            seconds_left: Some(40),
            ..Status::default()
        };
        let (severity, headline, more) = summarize(&status);
        assert_eq!(
            format!("{severity}: {headline} {}", more.join(" ")),
            "bad: One more failure can stop the cluster. Nodes up: 2 of 3. Disks: 2 of 3. Repair: 200 chunks need \
             another copy. Rebalance: 14 chunks have to move. Copying 321 chunks per minute, about 40 seconds left."
        );
    }

    #[test]
    fn neither_copies_in_flight_nor_lost_chunks_are_called_repairs() {
        for (health, lost_chunks) in [(Health::Healthy, 0), (Health::Degraded, 2)] {
            assert_eq!(details(&Status { health, queued_repairs: 2, lost_chunks, ..Status::default() }).len(), 1);
        }
    }
}
