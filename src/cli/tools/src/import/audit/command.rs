//! `cairn import verify` and `cairn import repair`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::json::print_json_or_text;
use cairn_cli_common::outln;
use indicatif::HumanCount;
use serde_json::json;

use super::{Audit, AuditMode};
use crate::import::arguments::AuditOptions;
use crate::import::counts::{FailureLog, ImportTotals};
use crate::import::disks::DiskSource;
use crate::import::give_up::GivenUpName;
use crate::import::stores::ImportSource;
use crate::import::summary;

const NOT_COMPARED_NOTE: &str = "settings, identities, tags and locks; `cairn import minio --dry-run` compares them";

pub(in crate::import) async fn run_command(
    mode: AuditMode,
    options: AuditOptions,
    given_up: Vec<GivenUpName>,
) -> Result<()> {
    let target = Arc::new(options.endpoint.to_import_target()?.create_client()?);
    let disks = Arc::new(DiskSource::open(options.expand_directories()?, options.no_compat, true).await?);
    let source = ImportSource::for_disks(disks.clone(), &target)?;
    target.list_bucket_names().await.with_context(|| target.endpoint())?;
    let buckets = source.store.list_bucket_names().await?;
    let counts =
        ImportTotals { failure_log: Some(FailureLog::to_standard_error()), given_up, ..ImportTotals::default() };
    let audit = Audit::new(mode, options.workers.into(), None, counts);
    let counts = &audit.counts;

    let bar = summary::start_progress_line(options.endpoint.json)?;
    let show_progress = async {
        loop {
            bar.set_message(format!("{} keys checked", HumanCount(counts.keys.load(Relaxed))));
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        () = audit.run(&source, &target, &buckets) => {}
        () = show_progress => {}
    }
    bar.finish_and_clear();
    if mode == AuditMode::Verify {
        disks.record_foreign_files(counts).await?;
        counts.omissions.add(NOT_COMPARED_NOTE);
    }
    disks.record_findings(counts).await;
    disks.record_if_minio_was_active(counts).await?;

    let failed = counts.failed.load(Relaxed);
    let mut output = json!({
        "buckets": counts.buckets.load(Relaxed),
        "keys": counts.keys.load(Relaxed),
        "versions_matching": audit.matching.load(Relaxed),
        "versions_wrong": audit.wrong.lock().count,
        "evidence": *counts.evidence.lock(),
        "failed": failed,
        "problems": *counts.problems.lock(),
    });
    match mode {
        AuditMode::Repair => output["versions_repaired"] = json!(counts.repaired.load(Relaxed)),
        AuditMode::Verify => {
            output["versions_only_in_minio"] = json!(audit.missing.load(Relaxed));
            output["given_up"] = json!(counts.given_up_count.load(Relaxed));
            output["not_compared"] = json!(counts.omissions.lines());
            output["can_delete"] = json!(failed == 0);
        }
    }
    print_json_or_text(&options.endpoint, &output, || print_text(&audit));
    let failures = format_count(failed, "failure");
    match mode {
        AuditMode::Repair => ensure!(failed == 0, "{failures}: some copies are wrong, or could not be checked"),
        AuditMode::Verify => ensure!(
            failed == 0,
            "do not delete MinIO's files: {failures}. Name what you do not need with --give-up. `cairn import minio` \
             with the same flags copies the rest, even if a client has deleted it"
        ),
    }
    Ok(())
}

fn print_text(audit: &Audit) {
    let counts = &audit.counts;
    let versions = |count: &AtomicU64| format_count(count.load(Relaxed), "version");
    outln!("Buckets          {}", HumanCount(counts.buckets.load(Relaxed)));
    outln!("Keys             {}", HumanCount(counts.keys.load(Relaxed)));
    outln!("Matching         {}", versions(&audit.matching));
    counts.evidence.lock().describe_unverified().inspect(|line| outln!("{line}"));
    match audit.mode {
        AuditMode::Repair => outln!("Repaired         {}", versions(&counts.repaired)),
        AuditMode::Verify => outln!("Only in MinIO    {}", versions(&audit.missing)),
    }
    outln!("Wrong            {}", format_count(audit.wrong.lock().count, "version"));
    summary::print_failure_totals(counts);
    summary::print_lines(&counts.problems.lock());
    if audit.mode == AuditMode::Repair {
        return;
    }
    outln!("Not compared");
    summary::print_lines(&counts.omissions.lines());
    if counts.failed.load(Relaxed) == 0 {
        let exception = if counts.given_up_count.load(Relaxed) > 0 { " that you have not given up" } else { "" };
        outln!("Cairn has every object version{exception}. MinIO's files can be deleted if it is stopped.");
    }
}
