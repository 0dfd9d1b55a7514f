//! `cairn gc`: shows the state of garbage collection, or runs it immediately.

mod early;

use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{json::print_json_or_text, outln, terminal::print_or_exit};
use cairn_gateway_admin_types::chunks::{DiskGarbage, GarbageReport, GcStepResponse, RunState};
use cairn_gateway_admin_types::routes;
use clap::Subcommand;
use futures::future::BoxFuture;
use indicatif::ProgressBar;
use serde::Serialize;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub enum GcCommand {
    /// Collect all garbage whose grace time has passed, and wait until done.
    ///
    /// Scans all disks at full speed, and so also finds garbage that a disk missed while it was down. Exits with 1 if a
    /// metadata group or a disk did not finish.
    ///
    /// Objects of up to 16 KiB need no run: their space returns once enough of them are deleted. On a file system that
    /// cannot punch holes, space returns only when a whole segment file of up to 1 GiB is unused.
    Run {
        /// Free all deleted data, regardless of the grace time. Shows the amount and asks first.
        ///
        /// Takes about a minute longer. Needs root's keys, every metadata voter, and no running backup.
        /// History, open uploads and downloads in progress keep their data.
        #[arg(long)]
        now: bool,
        /// Do not ask for confirmation.
        #[arg(long, requires = "now")]
        yes: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Show the effective grace time and the garbage that is waiting for it to pass.
    Status(AdminEndpoint),
}

impl GcCommand {
    /// Runs `cairn gc ...`.
    ///
    /// # Errors
    /// As for [`run_regular_gc`]. A run with `--now` also fails if it is blocked or not confirmed.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, Result<()>> {
        match self {
            Self::Run { now: true, yes, endpoint } => Box::pin(early::run(endpoint, yes)),
            Self::Run { endpoint, .. } => run_regular_gc(RegularGcCommand::Run(endpoint)),
            Self::Status(endpoint) => run_regular_gc(RegularGcCommand::Status(endpoint)),
        }
    }
}

/// The commands that respect the grace time.
#[derive(Debug, Subcommand)]
pub enum RegularGcCommand {
    /// Collect all garbage whose grace time has passed.
    Run(AdminEndpoint),
    /// Show the state of garbage collection.
    Status(AdminEndpoint),
}

/// Runs `cairn gc ...` without `--now`.
///
/// # Errors
/// The admin API request fails, or a group or disk does not finish its part of a run.
#[inline(never)]
pub fn run_regular_gc(command: RegularGcCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_regular_gc_unboxed(command))
}

async fn run_regular_gc_unboxed(command: RegularGcCommand) -> Result<()> {
    match command {
        RegularGcCommand::Status(endpoint) => endpoint
            .call_with_long_timeout(routes::gc())
            .await
            .map(|status| print_json_or_text(&endpoint, &status, || print_or_exit(&render_gc_status(&status)))),
        RegularGcCommand::Run(endpoint) => {
            let run = run(&endpoint).await?;
            print_json_or_text(&endpoint, &run, || {
                outln!("{}\nThis run freed {}.", render_gc_status(&run.status), ByteSize(run.freed_bytes))
            });
            ensure!(run.complete, "some groups or disks did not finish; see `cairn status`");
            Ok(())
        }
    }
}

#[derive(Serialize)]
struct GcRunOutcome {
    #[serde(flatten)]
    status: GarbageReport,
    freed_bytes: u64,
    complete: bool,
}

/// Runs garbage collection: first in the metadata groups, so that the disks see which chunks are no longer referenced,
/// and then on the disks.
async fn run(endpoint: &AdminEndpoint) -> Result<GcRunOutcome> {
    let spinner = ProgressBar::new_spinner();
    let groups = garbage_collect_due_manifests(endpoint, &spinner).await?;
    let initial_status = endpoint.call_with_long_timeout(routes::gc_disks()).await?;
    let mut status = initial_status.clone();
    while status.disks.iter().any(|disk| matches!(disk.run, Some(RunState::Waiting | RunState::Running))) {
        tokio::time::sleep(POLL_INTERVAL).await;
        status = endpoint.call_with_long_timeout(routes::gc()).await?;
        let started_disks = status.disks.iter().filter(|disk| disk.run != Some(RunState::Waiting));
        let checked: u64 = started_disks.filter_map(|disk| disk.checked).sum();
        let chunks: u64 = initial_status.disks.iter().filter_map(|disk| disk.chunks).sum();
        let freed = ByteSize(bytes_freed_between(&initial_status, &status));
        spinner.set_message(format!("Disks: {checked} of {} chunks checked, {freed} freed", chunks.max(checked)));
    }
    spinner.finish_and_clear();
    let complete = groups.complete
        && initial_status.disks.iter().all(|disk| disk.reached)
        && status.disks.iter().all(|disk| disk.run == Some(RunState::Done));
    Ok(GcRunOutcome { freed_bytes: bytes_freed_between(&initial_status, &status), status, complete })
}

/// Repeats the groups' collection step until nothing more is due, and returns the last response.
async fn garbage_collect_due_manifests(endpoint: &AdminEndpoint, spinner: &ProgressBar) -> Result<GcStepResponse> {
    let mut removed_references = 0;
    loop {
        let step = endpoint.call_with_long_timeout(routes::gc_groups()).await?;
        removed_references += step.taken;
        spinner.set_message(format!("Metadata: {removed_references} references to deleted data removed"));
        if !step.more {
            return Ok(step);
        }
    }
}

/// Returns the bytes freed between two status responses, counting only the disks that appear in both.
fn bytes_freed_between(before: &GarbageReport, after: &GarbageReport) -> u64 {
    let freed = |disk: &DiskGarbage| {
        let old = before.disks.iter().find(|old| old.disk == disk.disk)?;
        disk.freed_bytes?.checked_sub(old.freed_bytes?)
    };
    after.disks.iter().filter_map(freed).sum()
}

fn render_gc_status(status: &GarbageReport) -> String {
    let format_ms = |ms| humantime::format_duration(Duration::from_millis(ms));
    let garbage_manifests: Option<u64> = status.groups.iter().map(|group| group.garbage_manifests).sum();
    let mut out = format!(
        "Grace time         {}{}\nDeleted objects    {} waiting (each part of a multipart upload counts); \
         each is kept for {}, then its chunks stay marked as garbage for {} before they are freed\n\n",
        format_ms(status.grace_ms),
        if status.pressure { " (shortened, because a disk is nearly full)" } else { "" },
        garbage_manifests.map_or("?".to_owned(), |garbage_manifests| garbage_manifests.to_string()),
        format_ms(status.manifest_grace_ms),
        format_ms(status.chunk_grace_ms),
    );
    let row = |[disk, run, checked, chunks, marked, freed, finished]: [&str; 7]| {
        format!("{disk:<34}{run:<9}{checked:<11}{chunks:<11}{marked:<12}{freed:<12}{finished}\n")
    };
    out += &row(["DISK", "RUN", "CHECKED", "CHUNKS", "MARKED", "FREED", "LAST PASS"]);
    for disk in &status.disks {
        let [checked, chunks] = [disk.checked, disk.chunks].map(|count| count.unwrap_or(0).to_string());
        let [marked, freed] =
            [disk.condemned_bytes, disk.freed_bytes].map(|bytes| ByteSize(bytes.unwrap_or(0)).to_string());
        let id = &disk.disk;
        out += &match disk.run {
            Some(run) => {
                row([id, run.name(), &checked, &chunks, &marked, &freed, disk.finished.as_deref().unwrap_or_default()])
            }
            None => format!("{id:<34}no response\n"),
        };
    }

    out
}
