//! `cairn restore --damaged`: puts back the chunks that fsck reports as lost.
//!
//! A chunk is named by its hash, so it does not matter which backup brought it into the repository.

use anyhow::{Context, Result, anyhow, ensure};
use bytesize::ByteSize;
use cairn_cli_backup::repository::Repository;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::json::{array, show, text};
use cairn_storage::types::ChunkId;
use futures::{StreamExt, stream};
use serde_json::json;

use crate::api;
use crate::arguments::Restore;
use crate::faults::Faults;

const CONCURRENT_CHUNKS: usize = 8;

#[derive(Default)]
struct Totals {
    checked: u64,
    restored: u64,
    bytes: u64,
    /// The chunks that may be lost, or only on disks that are down.
    unreachable: u64,
    not_restored: Faults,
}

pub async fn restore(repository: &Repository, arguments: &Restore) -> Result<()> {
    let endpoint = &arguments.endpoint;
    let status = api::status(endpoint).await?;
    let groups = array(&status, "groups").filter_map(|group| group["group"].as_u64()).filter(|group| *group > 0);
    let groups: Vec<u64> = groups.collect();
    ensure!(!groups.is_empty(), "the cluster reports no metadata groups; see `cairn status`");
    let mut totals = Totals::default();
    for group in groups {
        restore_group(repository, arguments, group, &mut totals).await?;
    }
    let Totals { checked, restored, bytes, unreachable, not_restored } = totals;
    let report = json!({
        "checked": checked,
        "restored": restored,
        "bytes": bytes,
        "not_restored": not_restored.count(),
        "unreachable": unreachable,
    });
    show(endpoint, &report, || {
        println!("Checked {checked} chunks, and restored {restored} ({}).", ByteSize(bytes));
        if !arguments.verify {
            println!("Damage that no read or scrub has noticed yet is found only with --verify.");
        }
    });
    not_restored.ensure_none("damaged chunks that could not be restored", "`cairn fsck` names their objects.")?;
    ensure!(
        unreachable == 0,
        "{unreachable} chunks could not be checked, because their disks are down; see `cairn status`"
    );
    Ok(())
}

async fn restore_group(repository: &Repository, arguments: &Restore, group: u64, totals: &mut Totals) -> Result<()> {
    let (endpoint, mut after) = (&arguments.endpoint, None);
    loop {
        let query: Vec<String> = after.into_iter().chain(arguments.verify.then(|| "verify=".to_owned())).collect();
        let page = api::fsck(endpoint, group, &query.join("&")).await?;
        totals.checked += page["checked"].as_u64().unwrap_or(0);
        let mut damaged = Vec::new();
        for finding in array(&page, "findings") {
            match text(finding, "problem") {
                // A chunk with a copy that gives I/O errors may have no other.
                "lost" | "unreadable" => damaged.push(text(finding, "chunk").parse::<ChunkId>()?),
                "unreachable" => totals.unreachable += 1,
                _ => {}
            }
        }
        let mut puts =
            stream::iter(damaged).map(|id| put_back(repository, endpoint, id)).buffer_unordered(CONCURRENT_CHUNKS);
        while let Some(put) = puts.next().await {
            match put {
                Ok(Ok(len)) => (totals.restored, totals.bytes) = (totals.restored + 1, totals.bytes + len),
                Ok(Err(missing)) => totals.not_restored.add(&missing.to_string()),
                Err(error) => totals.not_restored.add_if_of_repository(error)?,
            }
        }
        let Some(next) = page["next"].as_str() else { return Ok(()) };
        after = Some(format!("after={next}"));
    }
}

/// Returns the length of the restored chunk. The inner error means that no backup has it.
async fn put_back(repository: &Repository, endpoint: &Endpoint, id: ChunkId) -> Result<Result<u64>> {
    let Some(bytes) = repository.find_chunk(&id.hash).await.with_context(|| format!("chunk {id}"))? else {
        return Ok(Err(anyhow!("chunk {id} is in no backup")));
    };
    api::put_chunk(endpoint, id, &bytes).await?;
    Ok(Ok(bytes.len() as u64))
}
