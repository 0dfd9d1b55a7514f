//! `cairn backup prune`.

use anyhow::Result;
use bytesize::ByteSize;
use cairn_cli_common::outln;
use cairn_storage_base::types::now_ms;
use serde_json::json;

use super::locked;
use crate::arguments::Prune;
use crate::repository::{Index, Lock, Purpose, Repository, Swept, explain_unreadable};
use crate::retention::Retention;

pub(super) async fn run(arguments: &Prune) -> Result<()> {
    let Prune { destination, dry_run, .. } = arguments;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let prune = async |lock: &Lock| {
        let (kept, removed) = plan(&repository, arguments).await?;
        let swept = repository.sweep(&kept, &removed, (!dry_run).then_some(lock)).await?;
        Ok((kept, removed, swept))
    };
    // A dry run must not keep a backup from starting.
    let purpose = if *dry_run { Purpose::Verify } else { Purpose::Prune };
    let (kept, removed, Swept { chunks, bytes }) = locked(&repository, purpose, prune).await?;
    let kept: Vec<_> = kept.iter().map(|index| &index.name).collect();
    if destination.json {
        let summary = json!({
            "dry_run": dry_run,
            "kept": kept,
            "deleted": removed,
            "deleted_chunks": chunks,
            "freed_bytes": bytes,
        });
        outln!("{summary}");
        return Ok(());
    }
    let [deleted, freed] = if *dry_run { ["Would delete", "Would free"] } else { ["Deleted", "Freed"] };
    for name in &removed {
        outln!("{deleted} backup {name}");
    }
    outln!("{freed} {}, including {chunks} chunks. Backups kept: {}.", ByteSize(bytes), kept.len());
    Ok(())
}

/// Returns the backups to keep, and the names of those to delete.
async fn plan(repository: &Repository, arguments: &Prune) -> Result<(Vec<Index>, Vec<String>)> {
    let names = repository.names().await?;
    arguments.backup.iter().try_for_each(|name| repository.ensure_listed(&names, name))?;
    let (mut removed, others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| arguments.backup.contains(name));
    let mut indexes = Vec::new();
    for name in &others {
        indexes.push(repository.index(name).await.map_err(|error| explain_unreadable(error, name))?);
    }
    let retention = Retention { last: arguments.keep_last, within: arguments.keep_within.map(Into::into) };
    let backups: Vec<_> = indexes.iter().map(|index| (index.cluster.as_str(), index.time_ms)).collect();
    let keeps = retention.keeps(&backups, now_ms());
    let mut kept = Vec::new();
    for (index, keep) in indexes.into_iter().zip(keeps) {
        if keep { kept.push(index) } else { removed.push(index.name) }
    }
    Ok((kept, removed))
}
