//! `cairn backup prune`.
//!
//! Backups are counted for each cluster, so those of a restored cluster never push out the original's last ones. Before
//! a `--keep` option deletes a backup, those that it counts are checked as `verify` does. Of the newest complete one,
//! every chunk that an expired backup lacks is also read. Nothing is deleted if the chunk list of a kept backup cannot
//! be read. A backup that an unfinished restore awaits is kept in addition to those that the options keep.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes_async};
use cairn_cli_common::{errln, outln};
use cairn_storage_base::types::now_ms;
use serde_json::json;

use super::with_repository_lock;
use crate::arguments::PruneArgs;
use crate::repository::{
    BackupCheckReport, BackupIndex, CheckDepth, LockPurpose, PruneTotals, Repository, RepositoryLock, RestoreHold,
    explain_unreadable_backup,
};
use crate::retention::{BackupCondition, BackupRetention, KeptBackupTally};

pub(super) async fn run(arguments: &PruneArgs) -> Result<()> {
    let PruneArgs { destination, dry_run, .. } = arguments;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let prune = async |lock: &RepositoryLock| {
        let (to_keep, to_delete) = plan_prune(&repository, arguments).await?;
        if !dry_run && needs_confirmation(arguments.yes) {
            confirm_prune(&repository, &to_keep, &to_delete, &arguments.abandon_restore).await?;
        }
        if !dry_run {
            for cluster in &arguments.abandon_restore {
                repository.release_holds(cluster).await?;
            }
        }
        let sweep_totals = repository.prune_or_dry_run(&to_keep, &to_delete, (!dry_run).then_some(lock)).await?;
        Ok((to_keep, to_delete, sweep_totals))
    };
    // A dry run must not keep a backup from starting.
    let purpose = if *dry_run { LockPurpose::Verify } else { LockPurpose::Prune };
    let (to_keep, to_delete, PruneTotals { chunks, bytes }) = with_repository_lock(&repository, purpose, prune).await?;
    let to_keep: Vec<_> = to_keep.iter().map(|index| &index.name).collect();
    if destination.json {
        let summary = json!({
            "dry_run": dry_run,
            "kept": to_keep,
            "deleted": to_delete,
            "deleted_chunks": chunks,
            "freed_bytes": bytes,
        });
        outln!("{summary}");
        return Ok(());
    }
    let [deleted, freed] = if *dry_run { ["Would delete", "Would free"] } else { ["Deleted", "Freed"] };
    for name in &to_delete {
        outln!("{deleted} backup {name}");
    }
    outln!(
        "{freed} {}, including {}. Backups kept: {}.",
        ByteSize(bytes),
        format_count(chunks, "chunk"),
        to_keep.len()
    );
    Ok(())
}

async fn confirm_prune(
    repository: &Repository,
    to_keep: &[BackupIndex],
    to_delete: &[String],
    abandoned: &[String],
) -> Result<()> {
    let PruneTotals { chunks, bytes } = repository.prune_or_dry_run(to_keep, to_delete, None).await?;
    if to_delete.is_empty() && bytes == 0 && abandoned.is_empty() {
        return Ok(());
    }
    for cluster in abandoned {
        errln!("Will stop keeping a backup for the unfinished restore of cluster {cluster}");
    }
    for name in to_delete {
        errln!("Will delete backup {name}");
    }
    require_typed_yes_async(format!(
        "This deletes {} of {} in {repository}, and frees {}, including {}. It cannot be undone.",
        to_delete.len(),
        format_count((to_keep.len() + to_delete.len()) as u64, "backup"),
        ByteSize(bytes),
        format_count(chunks, "chunk"),
    ))
    .await
}

/// Returns the backups to keep, and the names of those to delete.
async fn plan_prune(repository: &Repository, arguments: &PruneArgs) -> Result<(Vec<BackupIndex>, Vec<String>)> {
    let names = repository.list_backup_names().await?;
    arguments.backup.iter().try_for_each(|name| repository.ensure_backup_listed(&names, name))?;
    let holds = load_remaining_holds(repository, arguments).await?;
    let (mut to_delete, others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| arguments.backup.contains(name));
    let mut indexes = Vec::new();
    for name in &others {
        indexes.push(repository.read_index(name).await.map_err(|error| explain_unreadable_backup(error, name))?);
    }
    let retention = BackupRetention { keep_last: arguments.keep_last, keep_within: arguments.keep_within };
    let backups: Vec<_> = indexes.iter().map(|index| (index.cluster.as_str(), index.time_ms)).collect();
    let mut keep_flags = retention.decide_which_to_keep(&backups, now_ms());
    for cluster in indexes.iter().map(|index| &index.cluster).collect::<BTreeSet<_>>() {
        let cluster_backups = indexes.iter().zip(&mut keep_flags).filter(|(index, _)| index.cluster == *cluster);
        verify_and_keep_intact_backups(repository, &retention, cluster_backups.collect()).await?;
    }
    let mut to_keep = Vec::new();
    for (index, mut keep) in indexes.into_iter().zip(keep_flags) {
        if !keep {
            for hold in holds.iter().filter(|hold| hold.backup == index.name) {
                errln!("warning: keeping backup {}, because {}", index.name, explain_hold(hold));
                keep = true;
            }
        }
        if keep { to_keep.push(index) } else { to_delete.push(index.name) }
    }
    Ok((to_keep, to_delete))
}

/// Returns the holds that the operator does not give up. Fails if one of them is on a backup that `--backup` names.
async fn load_remaining_holds(repository: &Repository, arguments: &PruneArgs) -> Result<Vec<RestoreHold>> {
    let mut holds = repository.list_holds().await?;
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
async fn verify_and_keep_intact_backups(
    repository: &Repository,
    retention: &BackupRetention,
    mut backups: Vec<(&BackupIndex, &mut bool)>,
) -> Result<()> {
    let expired: Vec<&BackupIndex> = backups.iter().filter(|(_, keep)| !**keep).map(|(index, _)| *index).collect();
    let Some(BackupIndex { cluster, .. }) = expired.first() else { return Ok(()) };
    let mut tally = KeptBackupTally::new(retention);
    for (index, keep) in backups.iter_mut().rev() {
        let expected = if index.is_partial() { BackupCondition::Partial } else { BackupCondition::Complete };
        if !tally.needs_another(expected) {
            continue;
        }
        let report = match tally.count_at_least_as_good(expected) {
            0 => repository.check_replacement(index, &expired, CheckDepth::Data).await?,
            _ => repository.check_backup(index, CheckDepth::Presence).await?,
        };
        let BackupCheckReport { name, missing, damaged, lacks_metadata, .. } = report;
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
