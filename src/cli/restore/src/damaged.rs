//! `cairn restore --damaged`: puts back the chunks that fsck reports as lost.
//!
//! A chunk is named by its hash, so it does not matter which backup brought it into the repository. Damaged
//! metadata cannot be healed this way, and is only reported.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_backup::repository::{Repository, RestoreChunkQueue};
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::fsck::{FsckPageRequest, FsckScheduler};
use cairn_cli_common::{json::print_json_or_text, outln};
use cairn_gateway_admin_types::chunks::{FindingKind, FsckPage};
use cairn_gateway_admin_types::routes;
use cairn_storage::types::ChunkId;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use serde_json::json;

use crate::api;
use crate::arguments::RestoreArgs;
use crate::faults::RestoreProblemList;

/// The chunks of one page of fsck share a few disks, so the findings of many pages are stored together. A batch ends
/// at this many pages with damage, or after this time.
const MAX_BATCH_PAGES: usize = 256;
const MAX_BATCH_DURATION: Duration = Duration::from_secs(600);
const CONCURRENT_RECHECKS: usize = 8;

#[derive(Default)]
struct DamagedRestoreTotals {
    checked: u64,
    restored: u64,
    bytes: u64,
    /// The chunks that may be lost, or only on disks that are down.
    unreachable: u64,
    not_restored: RestoreProblemList,
}

pub async fn restore(repository: &Repository, arguments: &RestoreArgs) -> Result<()> {
    let endpoint = &arguments.endpoint;
    let flags = arguments.endpoint.flags_for_suggested_command();
    let status = endpoint.call(routes::status()).await?;
    let groups = api::require_metadata_groups(endpoint, &status)?;
    let workers = arguments.worker_count(status.disks.len());
    let mut metadata_faults = RestoreProblemList::default();
    for disk in status.disks.iter().filter(|disk| disk.up) {
        collect_metadata_faults(arguments, &disk.id, &mut metadata_faults).await?;
    }
    let mut totals = DamagedRestoreTotals::default();
    let scan = FsckScheduler::for_groups(groups.iter().map(ToString::to_string).collect(), &status, arguments.verify);
    let restored = restore_damaged_chunks(repository, arguments, scan, workers, &mut totals).await;
    // Damaged metadata is the likely cause of a failure.
    restored.or_else(|error| ensure_metadata_intact(&metadata_faults, &flags).and(Err(error)))?;
    let DamagedRestoreTotals { checked, restored, bytes, unreachable, not_restored } = totals;
    let report = json!({
        "checked": checked,
        "restored": restored,
        "bytes": bytes,
        "not_restored": not_restored.count(),
        "unreachable": unreachable,
        "damaged_metadata": metadata_faults.count(),
    });
    print_json_or_text(endpoint, &report, || {
        outln!("Checked {}, and restored {restored} ({}).", format_count(checked, "chunk"), ByteSize(bytes));
        if !arguments.verify {
            outln!("Damage that no read or scrub has noticed yet is found only with --verify.");
        }
    });
    not_restored.fail_if_any(
        "damaged chunks that could not be restored",
        &format!("`cairn fsck{flags}` names their objects."),
    )?;
    ensure!(
        unreachable == 0,
        "{} could not be checked, because disks are down; see `cairn status{flags}`",
        format_count(unreachable, "chunk")
    );
    ensure_metadata_intact(&metadata_faults, &flags)
}

/// Adds the damage in a disk's metadata, with the small objects whose bodies it affects, to `faults`.
async fn collect_metadata_faults(arguments: &RestoreArgs, disk: &str, faults: &mut RestoreProblemList) -> Result<()> {
    let mut after = None::<String>;
    loop {
        let page =
            api::fetch_fsck_page(&arguments.endpoint, routes::fsck_metadata(disk), after.as_deref(), arguments.verify)
                .await?;
        for finding in page.findings {
            faults.add(&format!("{} on disk {disk}: {}", finding.problem, finding.chunk));
        }
        page.damaged.iter().flatten().for_each(|object| faults.add(object));
        let Some(next) = page.next else { return Ok(()) };
        after = Some(next);
    }
}

fn ensure_metadata_intact(metadata_faults: &RestoreProblemList, flags: &str) -> Result<()> {
    metadata_faults.fail_if_any(
        "problems with the metadata, which --damaged cannot repair",
        &format!(
            "The cluster repairs metadata from other replicas; see `cairn status{flags}`. If there are none, restore \
             the bucket with --bucket and --as, and copy the objects back."
        ),
    )
}

async fn restore_damaged_chunks<'a>(
    repository: &Repository,
    arguments: &'a RestoreArgs,
    mut scan: FsckScheduler<'a>,
    workers: usize,
    totals: &mut DamagedRestoreTotals,
) -> Result<()> {
    let endpoint = &arguments.endpoint;
    let check = |request: &FsckPageRequest| {
        api::fetch_fsck_page(endpoint, request.group_call(), None, arguments.verify).boxed()
    };
    let mut has_more = true;
    while has_more {
        let mut queue = RestoreChunkQueue::default();
        let mut damaged_pages = Vec::new();
        let started_at = Instant::now();
        while damaged_pages.len() < MAX_BATCH_PAGES && started_at.elapsed() < MAX_BATCH_DURATION {
            let Some((request, page)) = scan.start_pages_and_await_next(&check).await else {
                has_more = false;
                break;
            };
            let page = page?;
            totals.checked += page.checked.context("the response of fsck has no count")?;
            let unreachable = page.findings.iter().filter(|finding| finding.problem == FindingKind::Unreachable);
            totals.unreachable += unreachable.count() as u64;
            let damaged = damaged_chunks(&page)?;
            damaged_pages.extend((!damaged.is_empty()).then_some(request));
            damaged.into_iter().try_for_each(|id| queue.push(repository, id))?;
        }
        let mut stored = restore_queued_chunks(repository, endpoint, queue, workers, &mut totals.not_restored).await?;
        if stored.is_empty() {
            continue;
        }
        // A failing disk may accept a chunk and still not return it.
        let mut rechecks = stream::iter(&damaged_pages).map(&check).buffer_unordered(CONCURRENT_RECHECKS);
        while let Some(page) = rechecks.try_next().await? {
            for id in damaged_chunks(&page)? {
                if stored.remove(&id).is_some() {
                    totals.not_restored.add(&format!("chunk {id} was stored, but still cannot be read"));
                }
            }
        }
        totals.restored += stored.len() as u64;
        totals.bytes += stored.values().sum::<u64>();
    }
    Ok(())
}

/// Returns the chunks in a page of fsck that are lost, or have a copy that gives I/O errors and may have no other.
fn damaged_chunks(page: &FsckPage) -> Result<Vec<ChunkId>> {
    let damaged =
        page.findings.iter().filter(|finding| matches!(finding.problem, FindingKind::Lost | FindingKind::Unreadable));
    damaged.map(|finding| Ok(finding.chunk.parse::<ChunkId>()?)).collect()
}

/// Returns the chunks that were stored, with their lengths. Adds those that the repository lacks to `faults`.
async fn restore_queued_chunks(
    repository: &Repository,
    endpoint: &AdminEndpoint,
    mut chunks: RestoreChunkQueue,
    workers: usize,
    faults: &mut RestoreProblemList,
) -> Result<HashMap<ChunkId, u64>> {
    let put = |id| async move { anyhow::Ok((id, restore_chunk(repository, endpoint, id).await)) };
    let mut puts = stream::iter(chunks.iter_in_name_order()?).map_ok(put).try_buffer_unordered(workers);
    let mut stored = HashMap::new();
    while let Some((id, put)) = puts.try_next().await? {
        match put {
            Ok(Some(len)) => _ = stored.insert(id, len),
            Ok(None) => faults.add(&format!("chunk {id} is in no backup")),
            Err(error) => faults.add_repository_fault_or_propagate(error)?,
        }
    }
    Ok(stored)
}

/// Returns the length of the restored chunk, or `None` if no backup has it.
async fn restore_chunk(repository: &Repository, endpoint: &AdminEndpoint, id: ChunkId) -> Result<Option<u64>> {
    let Some(bytes) = repository.read_chunk_if_present(&id.hash).await.with_context(|| format!("chunk {id}"))? else {
        return Ok(None);
    };
    api::put_chunk(endpoint, id, bytes.clone()).await?;
    Ok(Some(bytes.len() as u64))
}
