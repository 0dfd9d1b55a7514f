//! `cairn gc`: shows the state of garbage collection, or runs it immediately.

mod early;

use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::{json::show, outln, terminal::print};
use cairn_gateway_admin_types::chunks::{Collected, DiskGarbage, Garbage, Run};
use cairn_gateway_admin_types::routes;
use clap::Subcommand;
use futures::future::BoxFuture;
use indicatif::ProgressBar;
use serde::Serialize;

const POLL: Duration = Duration::from_millis(300);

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
        endpoint: Endpoint,
    },
    /// Show the effective grace time and the garbage that is waiting for it to pass.
    Status(Endpoint),
}

impl GcCommand {
    /// Runs `cairn gc ...`.
    ///
    /// # Errors
    /// As for [`gc`]. A run with `--now` also fails if it is blocked or not confirmed.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, Result<()>> {
        match self {
            Self::Run { now: true, yes, endpoint } => Box::pin(early::run(endpoint, yes)),
            Self::Run { endpoint, .. } => gc(Gc::Run(endpoint)),
            Self::Status(endpoint) => gc(Gc::Status(endpoint)),
        }
    }
}

/// The commands that respect the grace time.
#[derive(Debug, Subcommand)]
pub enum Gc {
    /// Collect all garbage whose grace time has passed.
    Run(Endpoint),
    /// Show the state of garbage collection.
    Status(Endpoint),
}

/// Runs `cairn gc ...` without `--now`.
///
/// # Errors
/// The admin API request fails, or a group or disk does not finish its part of a run.
#[inline(never)]
pub fn gc(command: Gc) -> BoxFuture<'static, Result<()>> {
    Box::pin(gc_unboxed(command))
}

async fn gc_unboxed(command: Gc) -> Result<()> {
    match command {
        Gc::Status(endpoint) => {
            endpoint.call_long(routes::gc()).await.map(|status| show(&endpoint, &status, || print(&render(&status))))
        }
        Gc::Run(endpoint) => {
            let run = run(&endpoint).await?;
            show(&endpoint, &run, || outln!("{}\nThis run freed {}.", render(&run.status), ByteSize(run.freed_bytes)));
            ensure!(run.complete, "some groups or disks did not finish; see `cairn status`");
            Ok(())
        }
    }
}

#[derive(Serialize)]
struct Finished {
    #[serde(flatten)]
    status: Garbage,
    freed_bytes: u64,
    complete: bool,
}

/// Runs garbage collection: first in the metadata groups, so that the disks see which chunks are no longer referenced,
/// and then on the disks.
async fn run(endpoint: &Endpoint) -> Result<Finished> {
    let live = ProgressBar::new_spinner();
    let groups = collect_due(endpoint, &live).await?;
    let first = endpoint.call_long(routes::gc_disks()).await?;
    let mut status = first.clone();
    while status.disks.iter().any(|disk| matches!(disk.run, Some(Run::Waiting | Run::Running))) {
        tokio::time::sleep(POLL).await;
        status = endpoint.call_long(routes::gc()).await?;
        let begun = status.disks.iter().filter(|disk| disk.run != Some(Run::Waiting));
        let checked: u64 = begun.filter_map(|disk| disk.checked).sum();
        let chunks: u64 = first.disks.iter().filter_map(|disk| disk.chunks).sum();
        let freed = ByteSize(freed_between(&first, &status));
        live.set_message(format!("Disks: {checked} of {} chunks checked, {freed} freed", chunks.max(checked)));
    }
    live.finish_and_clear();
    let complete = groups.complete
        && first.disks.iter().all(|disk| disk.reached)
        && status.disks.iter().all(|disk| disk.run == Some(Run::Done));
    Ok(Finished { freed_bytes: freed_between(&first, &status), status, complete })
}

/// Repeats the groups' collection step until nothing more is due, and returns the last response.
async fn collect_due(endpoint: &Endpoint, live: &ProgressBar) -> Result<Collected> {
    let mut taken = 0;
    loop {
        let step = endpoint.call_long(routes::gc_groups()).await?;
        taken += step.taken;
        live.set_message(format!("Metadata: {taken} references to deleted data removed"));
        if !step.more {
            return Ok(step);
        }
    }
}

/// Returns the bytes freed between two status responses, counting only the disks that appear in both.
fn freed_between(before: &Garbage, after: &Garbage) -> u64 {
    let freed = |disk: &DiskGarbage| {
        let old = before.disks.iter().find(|old| old.disk == disk.disk)?;
        disk.freed_bytes?.checked_sub(old.freed_bytes?)
    };
    after.disks.iter().filter_map(freed).sum()
}

fn render(status: &Garbage) -> String {
    let time = |ms| humantime::format_duration(Duration::from_millis(ms));
    let dead: Option<u64> = status.groups.iter().map(|group| group.garbage_manifests).sum();
    let mut out = format!(
        "Grace time         {}{}\nDeleted manifests  {} (chunk lists of deleted objects), kept for {}; \
         then their chunks stay marked as garbage for {} before they are freed\n\n",
        time(status.grace_ms),
        if status.pressure { " (under pressure)" } else { "" },
        dead.map_or("?".to_owned(), |dead| dead.to_string()),
        time(status.manifest_grace_ms),
        time(status.chunk_grace_ms),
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
