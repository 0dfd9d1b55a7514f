//! Prints the result of an import as text.

use cairn_cli_common::confirm::format_count;
use cairn_cli_common::outln;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use indicatif::{HumanBytes, HumanCount};

use super::ImportTotals;
use super::report::ImportReportTotals;

pub(super) fn print(
    counts: &ImportTotals,
    is_minio: bool,
    checked_for_damage: bool,
    report_totals: Option<&ImportReportTotals>,
) {
    let count = |count: &AtomicU64| HumanCount(count.load(Relaxed));
    let versions = |count: &AtomicU64| format_count(count.load(Relaxed), "version");
    if let Some(planned) = &counts.dry_run_plan {
        let lines = planned.lines();
        outln!(
            "Dry run: nothing was changed. An import would{}",
            if lines.is_empty() { " change nothing." } else { ":" }
        );
        for line in lines {
            outln!("  {line}");
        }
        outln!("It would end with these totals:");
    }
    if is_minio {
        outln!("Identities       {} copied", count(&counts.identities));
    }
    outln!("Buckets          {}", count(&counts.buckets));
    outln!("Keys             {}", count(&counts.keys));
    outln!("Already present  {}", count(&counts.unchanged));
    outln!("Copied           {}, {}", versions(&counts.copied), HumanBytes(counts.bytes.load(Relaxed)));
    outln!("Updated          {}", versions(&counts.updated));
    if checked_for_damage {
        outln!("Repaired         {}", versions(&counts.repaired));
    }
    outln!("Newer in target  {}", count(&counts.newer_in_target));
    if counts.only_in_target.load(Relaxed) > 0 {
        let objects = format_count(counts.only_in_target.load(Relaxed), "object");
        outln!("Only in target   {objects}; --delete --dry-run lists them");
    }
    outln!("Deleted          {}", count(&counts.deleted));
    outln!("Failed           {}", count(&counts.failed));
    if let Some(report_totals) = report_totals {
        outln!(
            "Compared         {}, {}",
            format_count(report_totals.versions, "version"),
            HumanBytes(report_totals.bytes)
        );
        outln!("Differences      {}", HumanCount(report_totals.differences));
    }
    for problem in &*counts.problems.lock() {
        outln!("  {problem}");
    }
    let replaced = counts.replaced.lock();
    if !replaced.is_empty() {
        outln!("Replaced, including any changes made in the target");
    }
    for line in &*replaced {
        outln!("  {line}");
    }
    outln!("Not copied");
    for omission in counts.omissions.lines() {
        outln!("  {omission}");
    }
    if !checked_for_damage && counts.unchanged.load(Relaxed) > 0 {
        outln!("Objects that were already present were not checked for damage; --repair does that.");
    }
}
