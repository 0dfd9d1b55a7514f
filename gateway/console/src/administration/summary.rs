//! Summarizes the cluster status in a few sentences for an on-call operator. Does no I/O.

use std::collections::HashSet;

use serde_json::Value;

use super::{items, number, text};
use crate::formatting::duration;
use crate::language::{grouped, t, tf, tn};

/// Returns the severity (a CSS class), the headline, and the detail lines.
pub(super) fn summarize(status: &Value) -> (&'static str, &'static str, Vec<String>) {
    let (nodes, disks) = (items(&status["nodes"]), items(&status["disks"]));
    let up = |list: &[Value]| list.iter().filter(|one| one["up"] == true).count();
    let mut more = vec![tf(
        "Nodes up: {up} of {nodes}. Disks: {working} of {disks}.",
        &[("up", &up(nodes)), ("nodes", &nodes.len()), ("working", &up(disks)), ("disks", &disks.len())],
    )];
    let is_healthy = status["health"] == "healthy";
    // In a healthy cluster, the queued repairs are only for chunks whose third copy is still being written.
    let repairs =
        if is_healthy { 0 } else { number(status, "queued_repairs").saturating_sub(number(status, "lost_chunks")) };
    let misplaced = number(status, "misplaced");
    if repairs > 0 {
        more.push(tn(
            "Repair: {count} chunk needs another copy.",
            "Repair: {count} chunks need another copy.",
            repairs,
        ));
    }
    let (conversion, filling) = (&status["conversion"], number(status, "rows_filling"));
    if filling > 0 {
        let (count, rows) = (grouped(filling), grouped(number(status, "rows")));
        more.push(tf("Rebalance: {count} of {rows} ranges are being filled.", &[("count", &count), ("rows", &rows)]));
    }
    if !conversion.is_null() {
        let form = if conversion["to"] == "copies" { t("copies") } else { text(conversion, "to") };
        more.push(tf(
            "Conversion to {form}: at least {count} copies and shards left.",
            &[("form", &form), ("count", &grouped(number(conversion, "pieces_left")))],
        ));
    } else if misplaced > 0 {
        more.push(tn("Rebalance: {count} chunk has to move.", "Rebalance: {count} chunks have to move.", misplaced));
    }
    if let Some(seconds) = status["seconds_left"].as_u64().filter(|_| !is_healthy) {
        let rate = grouped(number(status, "settled_per_minute"));
        more.push(tf(
            "Copying {rate} chunks per minute, about {time} left.",
            &[("rate", &rate), ("time", &duration(seconds))],
        ));
    } else if repairs + misplaced > 0 {
        more.push(t("No chunks were copied recently, so the remaining time is unknown.").to_owned());
    } else if status["checking"] == true {
        more.push(t("The disks are checking chunk placement.").to_owned());
    }
    if status["copies"] == 1 {
        more.push(
            t("Only one copy of the data is stored: losing this disk loses the data. Use three disks to keep three copies.").to_owned(),
        );
    }
    let (severity, headline) = if status["health"] == "unavailable" {
        ("bad", t("Some buckets are currently unavailable."))
    } else if number(status, "lost_chunks") > 0 {
        ("bad", t("Some data is lost and cannot be read."))
    } else if may_lack_copies(status, repairs + misplaced + filling > 0 || status["checking"] == true) {
        ("bad", t("Several disks are missing: some reads and writes may fail."))
    } else if disks.iter().any(is_nearly_full) {
        ("fair", t("Everything can be read, but disks are nearly full."))
    } else if is_healthy && items(&status["warnings"]).is_empty() {
        ("good", t("The cluster is healthy."))
    } else {
        ("fair", t("Everything can be read and written."))
    };
    (severity, headline, more)
}

/// Returns whether a disk has less than 5% free and less than 100 GiB free.
pub(super) fn is_nearly_full(disk: &Value) -> bool {
    number(disk, "capacity").saturating_sub(number(disk, "used")) < (number(disk, "capacity") / 20).min(100 << 30)
}

/// Returns whether more disks and nodes are down than the cluster is set up to survive. A cluster survives the loss of
/// one node if it has three, and with `failures` set to 2, of two if it has five. A disk that is marked out counts as
/// down until its data has been rebuilt.
fn may_lack_copies(status: &Value, is_copying: bool) -> bool {
    let counted: Vec<_> = items(&status["disks"]).iter().filter(|disk| is_copying || disk["state"] != "out").collect();
    let down: Vec<_> = counted.iter().copied().filter(|disk| disk["up"] != true).collect();
    let nodes = |disks: &[&Value]| disks.iter().map(|disk| number(disk, "node")).collect::<HashSet<_>>().len();
    let failures = if status["failures"] == 2 { 2 } else { 1 };
    down.len() > 1 && nodes(&down) > failures.min(nodes(&counted).saturating_sub(1) / 2)
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    /// Builds a status with two disks per node, in which the first `down` nodes are down.
    fn status(nodes: u64, down: u64) -> Value {
        let disks: Vec<_> = (0..2 * nodes).map(|disk| json!({ "node": disk / 2, "up": disk / 2 >= down })).collect();
        let nodes: Vec<_> = (0..nodes).map(|node| json!({ "up": node >= down })).collect();
        json!({
            "health": "degraded", "copies": 3, "nodes": nodes, "disks": disks,
            "queued_repairs": 200, "misplaced": 14, "settled_per_minute": 321, "seconds_left": 40,
        })
    }

    #[test]
    fn the_summary_reports_availability_then_repair_progress() {
        let (severity, headline, more) = summarize(&status(3, 1));
        assert_eq!(
            format!("{severity}: {headline} {}", more.join(" ")),
            "fair: Everything can be read and written. Nodes up: 2 of 3. Disks: 4 of 6. Repair: 200 chunks need \
             another copy. Rebalance: 14 chunks have to move. Copying 321 chunks per minute, about 40 seconds \
             left."
        );
    }

    #[test]
    fn copies_in_flight_are_not_called_repairs() {
        let (severity, _, more) = summarize(&json!({ "health": "healthy", "queued_repairs": 5, "seconds_left": 1 }));
        assert_eq!((severity, more.len()), ("good", 1), "{more:?}");
    }

    #[test]
    fn lost_chunks_are_neither_called_readable_nor_repairs() {
        let (severity, _, more) = summarize(&json!({ "health": "degraded", "queued_repairs": 2, "lost_chunks": 2 }));
        assert_eq!((severity, more.len()), ("bad", 1), "{more:?}");
    }

    #[test]
    fn nothing_is_promised_that_may_not_hold() {
        assert_eq!(
            [(30, 1), (30, 2), (2, 1)].map(|(nodes, down)| summarize(&status(nodes, down)).0),
            ["fair", "bad", "bad"]
        );
        let with_two_failures = |nodes, down| {
            let mut status = status(nodes, down);
            status["failures"] = 2.into();
            summarize(&status).0
        };
        assert_eq!([with_two_failures(5, 2), with_two_failures(5, 3), with_two_failures(4, 2)], ["fair", "bad", "bad"]);
        let said = |health, used| {
            summarize(&json!({ "health": health, "disks": [{ "up": true, "capacity": 100, "used": used }] })).0
        };
        assert_eq!([said("healthy", 50), said("healthy", 99), said("unavailable", 50)], ["good", "fair", "bad"]);
    }
}
