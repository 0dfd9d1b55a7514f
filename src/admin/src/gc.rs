//! `cairn gc`: shows the state of garbage collection, or runs it immediately.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::{Endpoint, call_long};
use cairn_cli_common::json::{array, text};
use clap::Subcommand;
use futures::future::BoxFuture;
use http::Method;
use indicatif::ProgressBar;
use serde_json::Value;

const POLL: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub enum Gc {
    /// Collect all garbage whose grace time has passed, and wait until done. Does not shorten the grace time.
    Run(Endpoint),
    /// Show the effective grace time and the garbage that is waiting for it to pass.
    Status(Endpoint),
}

/// Runs `cairn gc ...`.
///
/// # Errors
/// The admin API request fails, or a group or disk does not finish its part of a run.
#[inline(never)]
pub fn gc(command: Gc) -> BoxFuture<'static, Result<()>> {
    Box::pin(gc_unboxed(command))
}

async fn gc_unboxed(command: Gc) -> Result<()> {
    let (status, endpoint) = match &command {
        Gc::Run(endpoint) => (run(endpoint).await?, endpoint),
        Gc::Status(endpoint) => (call_gc(endpoint, Method::GET, "").await?, endpoint),
    };
    if endpoint.json {
        println!("{status}");
    } else {
        print!("{}", render(&status));
    }
    ensure!(status["complete"] != false, "some groups or disks did not finish; see `cairn status`");
    Ok(())
}

async fn call_gc(endpoint: &Endpoint, method: Method, path: &str) -> Result<Value> {
    call_long(endpoint, method, &format!("/_cairn/admin/v1/gc{path}"), "", Vec::new()).await
}

/// Runs garbage collection: first in the metadata groups, so that the disks see which chunks are no longer referenced,
/// and then on the disks. Returns the final status, with `freed_bytes` and `complete` added.
async fn run(endpoint: &Endpoint) -> Result<Value> {
    let live = ProgressBar::new_spinner();
    let mut taken = 0;
    let groups = loop {
        let step = call_gc(endpoint, Method::POST, "/groups").await?;
        taken += number(&step, "taken");
        live.set_message(format!("Metadata: {taken} references to deleted data removed"));
        if step["more"] != true {
            break step;
        }
    };
    let first = call_gc(endpoint, Method::POST, "/disks").await?;
    let mut status = first.clone();
    while array(&status, "disks").any(|disk| matches!(text(disk, "run"), "waiting" | "running")) {
        tokio::time::sleep(POLL).await;
        status = call_gc(endpoint, Method::GET, "").await?;
        let begun = array(&status, "disks").filter(|disk| disk["run"] != "waiting");
        let checked: u64 = begun.map(|disk| number(disk, "checked")).sum();
        let chunks: u64 = array(&first, "disks").map(|disk| number(disk, "chunks")).sum();
        let freed = ByteSize(freed_between(&first, &status));
        live.set_message(format!("Disks: {checked} of {} chunks checked, {freed} freed", chunks.max(checked)));
    }
    live.finish_and_clear();
    let complete = groups["complete"] == true
        && array(&first, "disks").all(|disk| disk["reached"] == true)
        && array(&status, "disks").all(|disk| disk["run"] == "done");
    status["freed_bytes"] = freed_between(&first, &status).into();
    status["complete"] = complete.into();
    Ok(status)
}

fn number(value: &Value, field: &str) -> u64 {
    value[field].as_u64().unwrap_or(0)
}

/// Returns the bytes freed between two status responses, counting only the disks that appear in both.
fn freed_between(before: &Value, after: &Value) -> u64 {
    let freed = |disk: &Value| {
        let old = array(before, "disks").find(|old| old["disk"] == disk["disk"])?;
        disk["freed_bytes"].as_u64()?.checked_sub(old["freed_bytes"].as_u64()?)
    };
    array(after, "disks").filter_map(freed).sum()
}

fn render(status: &Value) -> String {
    let time = |field| humantime::format_duration(Duration::from_millis(number(status, field)));
    let dead: Option<u64> = array(status, "groups").map(|group| group["garbage_manifests"].as_u64()).sum();
    let mut out = format!(
        "Grace time         {}{}\nDeleted manifests  {} (chunk lists of deleted objects), kept for {}; \
         then their chunks stay marked as garbage for {} before they are freed\n\n",
        time("grace_ms"),
        if status["pressure"] == true { " (under pressure)" } else { "" },
        dead.map_or("?".to_owned(), |dead| dead.to_string()),
        time("manifest_grace_ms"),
        time("chunk_grace_ms"),
    );
    let row = |[disk, run, checked, chunks, condemned, freed, finished]: [&str; 7]| {
        format!("{disk:<34}{run:<9}{checked:<11}{chunks:<11}{condemned:<12}{freed:<12}{finished}\n")
    };
    out += &row(["DISK", "RUN", "CHECKED", "CHUNKS", "MARKED", "FREED", "LAST PASS"]);
    for disk in array(status, "disks") {
        let [checked, chunks] = ["checked", "chunks"].map(|field| number(disk, field).to_string());
        let [condemned, freed] =
            ["condemned_bytes", "freed_bytes"].map(|field| ByteSize(number(disk, field)).to_string());
        let id = text(disk, "disk");
        out += &match disk["run"].as_str() {
            Some(run) => row([id, run, &checked, &chunks, &condemned, &freed, text(disk, "finished")]),
            None => format!("{id:<34}no response\n"),
        };
    }
    if let Some(freed) = status["freed_bytes"].as_u64() {
        out += &format!("\nThis run freed {}.\n", ByteSize(freed));
    }
    out
}
