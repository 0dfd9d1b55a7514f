//! Forms a new cluster from a backup, on a node that runs in this process and serves nobody else.
//!
//! The metadata is loaded before the chunks, so the disks' garbage collection never sees a chunk without its reference.
//! With `--metadata-only`, the chunks are left to [`online`].

mod chunks;
mod directories;
mod metadata;
pub(crate) mod online;
mod secrets;
mod summary;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::contents::BackupDamage;
use cairn_cli_backup::repository::{BackupIndex, CheckDepth, Repository};
use cairn_cli_backup::task::run_blocking;
use cairn_cli_common::errln;
use cairn_storage::cluster::{ClusterSecret, secret};
use cairn_storage::node::{Node, NodeOptions};
use cairn_storage::seal::Keyring;
use cairn_storage::types::ClusterLevel;

use self::chunks::ChunkRestoreTarget;
use self::directories::{RestoreDirectories, RestoreStage};
use self::summary::ClusterRestoreSummary;
use crate::arguments::RestoreArgs;
use crate::faults::RestoreProblemList;

/// The settings of the new cluster's node that come from the environment, as those of a server do.
pub struct NewNodeSettings {
    pub directories: Vec<PathBuf>,
    /// The operator's master keys, if any.
    pub master_keys: Keyring,
    /// The cluster secret. By default it is generated, and saved in the directories.
    pub secret: Option<ClusterSecret>,
    /// Whether the environment has root's keys, which then are not saved in the directories.
    pub has_root_keys: bool,
}

pub(crate) async fn restore(repository: &Repository, arguments: &RestoreArgs, new_node: NewNodeSettings) -> Result<()> {
    let index = arguments.choose_backup(repository).await?;
    let options = node_options(&index, arguments, &new_node)?;
    let paths = new_node.directories.clone();
    run_blocking(move || directories::check_usable(&paths)).await?;
    let damage = Box::pin(BackupDamage::check_backup(repository, &index, CheckDepth::Presence)).await?;
    if !arguments.allow_missing {
        warn_or_fail_on_losses(repository, &index, &damage, arguments).await?;
    }

    let paths = new_node.directories.clone();
    let plan = describe_plan(&index, arguments, &damage);
    let (directories, stage) = run_blocking(move || RestoreDirectories::lock_and_resume_or_wipe(paths, &plan)).await?;
    let summary = match stage {
        RestoreStage::Complete(summary) => summary,
        stage => {
            let node = Node::start_with_reserve(options, arguments.reserve.map(|size| size.as_u64())).await?;
            let backup = CheckedBackup { repository, index: &index, damage };
            let result = Box::pin(restore_into_node(&node, backup, arguments, &new_node, &directories, stage)).await;
            node.shutdown().await;
            result?
        }
    };
    let complete = RestoreStage::Complete(summary.clone());
    run_blocking(move || directories.record_stage(complete).and_then(|()| directories.remove_markers())).await?;
    summary.print(&arguments.endpoint, &index, &new_node.directories, new_node.secret.is_some());
    Ok(())
}

fn node_options(index: &BackupIndex, arguments: &RestoreArgs, new_node: &NewNodeSettings) -> Result<NodeOptions> {
    ensure!(
        index.level <= ClusterLevel::NEWEST,
        "backup {} is of cluster level {}, and this release supports levels up to {}; install a newer release",
        index.name,
        index.level,
        ClusterLevel::NEWEST
    );
    let mut groups: Vec<u32> = index.groups.iter().map(|group| group.group.0).collect();
    groups.sort_unstable();
    let last = groups.last().copied().context("the backup has no metadata groups")?;
    ensure!(groups.into_iter().eq(0..=last), "backup {} lacks some of the metadata groups 0 to {last}", index.name);
    let options = NodeOptions {
        directories: new_node.directories.clone(),
        rpc: "127.0.0.1:0".to_owned(),
        // A node that expects peers accepts a scheme that is too wide for its own disks.
        advertise: arguments.metadata_only.then(|| "127.0.0.1:0".to_owned()),
        failures: arguments.failures,
        redundancy: arguments.redundancy,
        rack: "default".to_owned(),
        secret: new_node.secret.clone(),
        master_keys: new_node.master_keys.clone(),
        metadata_groups: last,
        is_restoring: true,
        ..NodeOptions::default()
    };
    options.validate()?;
    Ok(options)
}

/// Names the data that cannot be restored, in a warning with `--allow-missing` and otherwise in an error. Returns the
/// number of entries.
async fn warn_or_fail_on_losses(
    repository: &Repository,
    index: &BackupIndex,
    damage: &BackupDamage,
    arguments: &RestoreArgs,
) -> Result<u64> {
    let mut losses = RestoreProblemList::default();
    let mut has_unlisted = false;
    Box::pin(damage.for_each_loss(repository, index, |loss| {
        has_unlisted |= loss.bucket.is_none();
        losses.add(&loss.to_string());
    }))
    .await?;
    let heading = format!("objects of backup {} whose data is missing or damaged", index.name);
    let mut list_advice = "`cairn backup ls --damaged --read-data` lists them all.".to_owned();
    if has_unlisted && arguments.chunks {
        list_advice += "\nA chunk without a listed object may belong to an object that was written after the backup, \
                 and is then in no repository. First run `cairn status` and `cairn fsck`, and bring back any disks \
                 that are down.";
    }
    if arguments.allow_missing {
        let advice = "Such objects are listed in the new cluster, but cannot be read. Delete them, or heal them from \
                      another repository with --damaged. Restore a lost bucket from another backup with --bucket.";
        losses.warn_if_any(&heading, &format!("{list_advice}\n{advice}"));
    } else {
        let advice = "To restore all the rest, add --allow-missing. Otherwise repair the repository from a copy, or \
                      choose another backup with --backup.";
        losses.fail_if_any(&heading, &format!("{list_advice}\n{advice}"))?;
    }
    Ok(losses.count())
}

/// Describes everything that must be the same for a repeated restore to continue an interrupted one.
fn describe_plan(index: &BackupIndex, arguments: &RestoreArgs, damage: &BackupDamage) -> String {
    let lost = index.groups.iter().filter(|group| damage.lacks_group(group.group));
    let lost: String = lost.map(|group| format!(", without group {}", group.group)).collect();
    let extent = if arguments.metadata_only { ", metadata only" } else { "" };
    format!(
        "backup {} of cluster {}, redundancy {}, failures {}, keep lifecycle {}, keep replication {}{lost}{extent}",
        index.name,
        index.cluster,
        arguments.redundancy.unwrap_or_default(),
        arguments.failures.unwrap_or(1),
        arguments.keep_lifecycle,
        arguments.keep_replication,
    )
}

/// A backup, with the damage that a check of its repository found.
struct CheckedBackup<'a> {
    repository: &'a Repository,
    index: &'a BackupIndex,
    damage: BackupDamage,
}

async fn restore_into_node(
    node: &Node,
    backup: CheckedBackup<'_>,
    arguments: &RestoreArgs,
    new_node: &NewNodeSettings,
    directories: &RestoreDirectories,
    stage: RestoreStage,
) -> Result<ClusterRestoreSummary> {
    let CheckedBackup { repository, index, mut damage } = backup;
    let client = node.client();
    let (mut summary, locked_before) = match stage {
        RestoreStage::Loaded(summary) => {
            errln!("Resuming the restore of backup {}.", index.name);
            let locked = summary.locked_keys;
            (summary, Some(locked))
        }
        _ => {
            metadata::mark_chunks_awaited(&client, index, arguments.metadata_only).await?;
            metadata::restore_groups_and_defaults(&client, repository, index, &damage).await?;
            (metadata::disable_rules_and_summarize(&client, arguments).await?, None)
        }
    };
    summary.locked_keys =
        secrets::reseal_secrets_and_count_locked(node, index, arguments.allow_locked_keys, locked_before).await?;
    let directories = directories.clone();
    let loaded = RestoreStage::Loaded(summary.clone());
    run_blocking(move || directories.record_stage(loaded)).await?;

    // From here on, a repeat continues with the same cluster.
    let cluster = client.map().cluster.to_string();
    let is_held = match arguments.metadata_only {
        true => repository.hold_backup_or_warn(&index.name, &cluster).await?,
        false => repository.hold_backup(&index.name, &cluster).await?,
    };

    summary.metadata_only = arguments.metadata_only;
    let target = ChunkRestoreTarget::for_local_node(&client);
    let groups = Vec::from_iter(client.map().metadata_groups());
    let mut needs_audit = false;
    if !summary.metadata_only {
        let workers = arguments.worker_count(new_node.directories.len());
        let totals = Box::pin(target.restore_chunks(&groups, repository, index, workers, &mut damage)).await?;
        (summary.chunks, needs_audit) = (totals.complete, totals.needs_audit);
    }
    summary.not_restored = warn_or_fail_on_losses(repository, index, &damage, arguments).await?;
    if !summary.metadata_only {
        target.queue_repairs_and_end_restore(&groups, damage.is_empty() && !needs_audit, !damage.is_empty()).await?;
    }
    let (root, is_new) = secrets::recover_or_generate_root_keys(node).await?;
    (summary.root_access_key, summary.is_root_new) = (root.access_key.clone(), is_new);
    summary.is_root_saved = !new_node.has_root_keys;
    if summary.is_root_saved {
        let paths = new_node.directories.clone();
        run_blocking(move || Ok(secret::save_root_credentials(&paths, &root)?)).await?;
    }
    if summary.metadata_only {
        summary.is_backup_held = is_held;
    } else if is_held {
        warn_if_hold_release_failed(repository.release_holds(&cluster).await, &cluster);
    }
    Ok(summary)
}

fn warn_if_hold_release_failed(release_result: Result<()>, cluster: &str) {
    if let Err(error) = release_result {
        errln!(
            "warning: {error:#}; if the repository still keeps a backup for this restore, run `cairn backup prune \
             REPOSITORY --abandon-restore {cluster}`"
        );
    }
}
