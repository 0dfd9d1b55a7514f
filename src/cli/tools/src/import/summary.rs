//! Prints the progress and the result of an import as text.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Result;
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::outln;
use cairn_cli_common::terminal::escape_for_terminal;
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};

use super::ImportTotals;
use super::report::ImportReportTotals;

pub(super) fn start_progress_line(is_hidden: bool) -> Result<ProgressBar> {
    let bar = if is_hidden { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    bar.set_style(ProgressStyle::with_template("{spinner} {elapsed_precise} {msg}")?);
    bar.enable_steady_tick(Duration::from_millis(200));
    Ok(bar)
}

pub(super) fn print_lines(lines: &[String]) {
    lines.iter().for_each(|line| outln!("  {}", escape_for_terminal(line)));
}

pub(super) fn print_failure_totals(counts: &ImportTotals) {
    if !counts.given_up.is_empty() {
        outln!("Given up         {}", HumanCount(counts.given_up_count.load(Relaxed)));
    }
    outln!("Failed           {}", HumanCount(counts.failed.load(Relaxed)));
}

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
        print_lines(&lines);
        outln!("It would end with these totals:");
    }
    if is_minio {
        outln!("Identities       {} copied", count(&counts.identities));
    }
    outln!("Buckets          {}", count(&counts.buckets));
    outln!("Keys             {}", count(&counts.keys));
    outln!("Already present  {}", count(&counts.unchanged));
    outln!("Copied           {}, {}", versions(&counts.copied), HumanBytes(counts.bytes.load(Relaxed)));
    let evidence = report_totals.and_then(|totals| totals.evidence).unwrap_or(*counts.evidence.lock());
    evidence.describe_unverified().inspect(|line| outln!("{line}"));
    if counts.annotations.load(Relaxed) > 0 {
        outln!("Annotations      {} copied", count(&counts.annotations));
    }
    outln!("Updated          {}", versions(&counts.updated));
    if checked_for_damage || counts.repaired.load(Relaxed) > 0 {
        outln!("Repaired         {}", versions(&counts.repaired));
    }
    outln!("Newer in target  {}", count(&counts.newer_in_target));
    if counts.only_in_target.load(Relaxed) > 0 {
        let objects = format_count(counts.only_in_target.load(Relaxed), "object");
        outln!("Only in target   {objects}; --delete --dry-run lists them");
    }
    outln!("Deleted          {}", count(&counts.deleted));
    print_failure_totals(counts);
    if let Some(report_totals) = report_totals {
        outln!(
            "Compared         {}, {}",
            format_count(report_totals.versions, "version"),
            HumanBytes(report_totals.bytes)
        );
        outln!("Differences      {}", HumanCount(report_totals.differences));
    }
    print_lines(&counts.problems.lock());
    let replaced = counts.replaced.lock();
    if !replaced.is_empty() {
        outln!("Replaced, including any changes made in the target");
    }
    print_lines(&replaced);
    outln!("Not copied");
    print_lines(&counts.omissions.lines());
    if !checked_for_damage && counts.unchanged.load(Relaxed) > 0 {
        outln!("Objects that were already present were not checked for damage; --repair does that.");
    }
}
