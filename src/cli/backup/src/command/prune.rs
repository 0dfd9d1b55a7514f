//! `cairn backup prune`.
//!
//! Backups are counted for each cluster, so those of a restored cluster never push out the original's last ones. Before
//! a `--keep` option deletes a backup, those that it counts are checked as `verify` does. Of the newest complete one,
//! every chunk that an expired backup lacks is also read. Nothing is deleted if the chunk list of a kept backup cannot
//! be read. A backup that an unfinished restore awaits is kept in addition to those that the options keep.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{confirm_async, count, must_ask};
use cairn_cli_common::{errln, outln};
use cairn_storage_base::types::now_ms;
use serde_json::json;

use super::locked;
use crate::arguments::Prune;
use crate::repository::{Depth, Index, Lock, Purpose, Report, Repository, RestoreHold, Swept, explain_unreadable};
use crate::retention::{Condition, Retention, Tally};

pub(super) async fn run(arguments: &Prune) -> Result<()> {
    let Prune { destination, dry_run, .. } = arguments;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let prune = async |lock: &Lock| {
        let (kept, removed) = plan(&repository, arguments).await?;
        if !dry_run && must_ask(arguments.yes) {
            ask(&repository, &kept, &removed, &arguments.abandon_restore).await?;
        }
        if !dry_run {
            for cluster in &arguments.abandon_restore {
                repository.release_holds(cluster).await?;
            }
        }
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
    outln!("{freed} {}, including {}. Backups kept: {}.", ByteSize(bytes), count(chunks, "chunk"), kept.len());
    Ok(())
}

async fn ask(repository: &Repository, kept: &[Index], removed: &[String], abandoned: &[String]) -> Result<()> {
    let Swept { chunks, bytes } = repository.sweep(kept, removed, None).await?;
    if removed.is_empty() && bytes == 0 && abandoned.is_empty() {
        return Ok(());
    }
    for cluster in abandoned {
        errln!("Will stop keeping a backup for the unfinished restore of cluster {cluster}");
    }
    for name in removed {
        errln!("Will delete backup {name}");
    }
    confirm_async(format!(
        "This deletes {} of {} in {repository}, and frees {}, including {}. It cannot be undone.",
        removed.len(),
        count((kept.len() + removed.len()) as u64, "backup"),
        ByteSize(bytes),
        count(chunks, "chunk"),
    ))
    .await
}

/// Returns the backups to keep, and the names of those to delete.
async fn plan(repository: &Repository, arguments: &Prune) -> Result<(Vec<Index>, Vec<String>)> {
    let names = repository.names().await?;
    arguments.backup.iter().try_for_each(|name| repository.ensure_listed(&names, name))?;
    let holds = remaining_holds(repository, arguments).await?;
    let (mut removed, others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| arguments.backup.contains(name));
    let mut indexes = Vec::new();
    for name in &others {
        indexes.push(repository.index(name).await.map_err(|error| explain_unreadable(error, name))?);
    }
    let retention = Retention { last: arguments.keep_last, within: arguments.keep_within };
    let backups: Vec<_> = indexes.iter().map(|index| (index.cluster.as_str(), index.time_ms)).collect();
    let mut keeps = retention.keeps(&backups, now_ms());
    for cluster in indexes.iter().map(|index| &index.cluster).collect::<BTreeSet<_>>() {
        let of_cluster = indexes.iter().zip(&mut keeps).filter(|(index, _)| index.cluster == *cluster);
        keep_good_backups(repository, &retention, of_cluster.collect()).await?;
    }
    let mut kept = Vec::new();
    for (index, mut keep) in indexes.into_iter().zip(keeps) {
        if !keep {
            for hold in holds.iter().filter(|hold| hold.backup == index.name) {
                errln!("warning: keeping backup {}, because {}", index.name, explain_hold(hold));
                keep = true;
            }
        }
        if keep { kept.push(index) } else { removed.push(index.name) }
    }
    Ok((kept, removed))
}

/// Returns the holds that the operator does not give up. Fails if one of them is on a backup that `--backup` names.
async fn remaining_holds(repository: &Repository, arguments: &Prune) -> Result<Vec<RestoreHold>> {
    let mut holds = repository.holds().await?;
    for cluster in &arguments.abandon_restore {
        ensure!(
            holds.iter().any(|hold| hold.cluster == *cluster),
            "{repository} keeps no backup for a restore of cluster {cluster}; see `cairn backup list`"
        );
    }
    holds.retain(|hold| !arguments.abandon_restore.contains(&hold.cluster));
    if let Some(hold) = holds.iter().find(|hold| arguments.backup.contains(&hold.backup)) {
        bail!("cannot delete backup {}, because {}", hold.backup, explain_hold(hold));
    }
    Ok(holds)
}

fn explain_hold(RestoreHold { cluster, .. }: &RestoreHold) -> String {
    format!(
        "cluster {cluster} awaits its chunks; finish that restore with `cairn restore`, or add \
         `--abandon-restore {cluster}` if the cluster is gone"
    )
}

/// Takes one cluster's backups, oldest first, with whether to keep each. Checks the newest, and keeps older ones in
/// addition to those that are damaged or partial.
async fn keep_good_backups(
    repository: &Repository,
    retention: &Retention,
    mut backups: Vec<(&Index, &mut bool)>,
) -> Result<()> {
    let expired: Vec<&Index> = backups.iter().filter(|(_, keep)| !**keep).map(|(index, _)| *index).collect();
    let Some(Index { cluster, .. }) = expired.first() else { return Ok(()) };
    let mut tally = Tally::new(retention);
    for (index, keep) in backups.iter_mut().rev() {
        let expected = if index.is_partial() { Condition::Partial } else { Condition::Complete };
        if !tally.needs(expected) {
            continue;
        }
        let report = match tally.rank(expected) {
            0 => repository.check_replacement(index, &expired, Depth::Data).await?,
            _ => repository.check(index, Depth::Presence).await?,
        };
        let Report { name, missing, damaged, lacks_metadata, .. } = report;
        if lacks_metadata || missing + damaged > index.lost_chunks {
            errln!("warning: backup {name} is damaged and does not count; see `cairn backup verify --read-data`");
            continue;
        }
        tally.add(expected);
        if !std::mem::replace(*keep, true) {
            errln!("warning: keeping backup {name}, because newer ones are damaged or partial");
        }
    }
    if tally.are_all_damaged() {
        errln!(
            "warning: keeping all backups of cluster {cluster}, because none is intact; `--backup NAME` deletes one"
        );
        for (_, keep) in backups {
            *keep = true;
        }
    }
    Ok(())
}
