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
use cairn_cli_backup::contents::Damage;
use cairn_cli_backup::repository::{Depth, Index, Repository};
use cairn_cli_backup::task::blocking;
use cairn_cli_common::errln;
use cairn_storage::cluster::{Secret, secret};
use cairn_storage::node::{Node, NodeOptions};
use cairn_storage::seal::Keyring;
use cairn_storage::types::Level;

use self::chunks::Target;
use self::directories::{Directories, Stage};
use self::summary::Summary;
use crate::arguments::Restore;
use crate::faults::Faults;

/// The settings of the new cluster's node that come from the environment, as those of a server do.
pub struct NewNode {
    pub directories: Vec<PathBuf>,
    /// The operator's master keys, if any.
    pub master_keys: Keyring,
    /// The cluster secret. By default it is generated, and saved in the directories.
    pub secret: Option<Secret>,
    /// Whether the environment has root's keys, which then are not saved in the directories.
    pub has_root_keys: bool,
}

pub(crate) async fn restore(repository: &Repository, arguments: &Restore, new: NewNode) -> Result<()> {
    let index = arguments.choose_backup(repository).await?;
    let options = node_options(&index, arguments, &new)?;
    let paths = new.directories.clone();
    blocking(move || directories::check_usable(&paths)).await?;
    let damage = Box::pin(Damage::find(repository, &index, Depth::Presence)).await?;
    if !arguments.allow_missing {
        report_losses(repository, &index, &damage, arguments).await?;
    }

    let (paths, plan) = (new.directories.clone(), plan(&index, arguments, &damage));
    let (directories, stage) = blocking(move || Directories::claim(paths, &plan)).await?;
    let summary = match stage {
        Stage::Complete(summary) => summary,
        stage => {
            let node = Node::start_with_reserve(options, arguments.reserve.map(|size| size.as_u64())).await?;
            let filled =
                Box::pin(fill(&node, (repository, &index, damage), arguments, &new, (&directories, stage))).await;
            node.shutdown().await;
            filled?
        }
    };
    let complete = Stage::Complete(summary.clone());
    blocking(move || directories.mark(complete).and_then(|()| directories.release())).await?;
    summary.print(&arguments.endpoint, &index, &new.directories, new.secret.is_some());
    Ok(())
}

fn node_options(index: &Index, arguments: &Restore, new: &NewNode) -> Result<NodeOptions> {
    ensure!(
        index.level <= Level::NEWEST,
        "backup {} is of cluster level {}, and this release supports levels up to {}; install a newer release",
        index.name,
        index.level,
        Level::NEWEST
    );
    let mut groups: Vec<u32> = index.groups.iter().map(|group| group.group.0).collect();
    groups.sort_unstable();
    let last = groups.last().copied().context("the backup has no metadata groups")?;
    ensure!(groups.into_iter().eq(0..=last), "backup {} lacks some of the metadata groups 0 to {last}", index.name);
    let options = NodeOptions {
        directories: new.directories.clone(),
        rpc: "127.0.0.1:0".to_owned(),
        // A node that expects peers accepts a scheme that is too wide for its own disks.
        advertise: arguments.metadata_only.then(|| "127.0.0.1:0".to_owned()),
        failures: arguments.failures,
        redundancy: arguments.redundancy,
        rack: "default".to_owned(),
        secret: new.secret.clone(),
        master_keys: new.master_keys.clone(),
        metadata_groups: last,
        is_restoring: true,
        ..NodeOptions::default()
    };
    options.validate()?;
    Ok(options)
}

/// Names the data that cannot be restored, in a warning with `--allow-missing` and otherwise in an error. Returns the
/// number of entries.
async fn report_losses(repository: &Repository, index: &Index, damage: &Damage, arguments: &Restore) -> Result<u64> {
    let mut losses = Faults::default();
    let mut has_unlisted = false;
    Box::pin(damage.name(repository, index, |loss| {
        has_unlisted |= loss.bucket.is_none();
        losses.add(&loss.to_string());
    }))
    .await?;
    let what = format!("objects of backup {} whose data is missing or damaged", index.name);
    let mut list = "`cairn backup ls --damaged --read-data` lists them all.".to_owned();
    if has_unlisted && arguments.chunks {
        list += "\nA chunk without a listed object may belong to one that was written after the backup, so that no \
                 repository has it. First run `cairn status` and `cairn fsck`, and bring back any disks that are down.";
    }
    if arguments.allow_missing {
        let advice = "Such objects are listed in the new cluster, but cannot be read. Delete them, or heal them from \
                      another repository with --damaged. Restore a lost bucket from another backup with --bucket.";
        losses.warn(&what, &format!("{list}\n{advice}"));
    } else {
        let advice = "To restore all the rest, add --allow-missing. Otherwise repair the repository from a copy, or \
                      choose another backup with --backup.";
        losses.ensure_none(&what, &format!("{list}\n{advice}"))?;
    }
    Ok(losses.count())
}

/// Describes everything that must be the same for a repeated restore to continue an interrupted one.
fn plan(index: &Index, arguments: &Restore, damage: &Damage) -> String {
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

async fn fill(
    node: &Node,
    (repository, index, mut damage): (&Repository, &Index, Damage),
    arguments: &Restore,
    new: &NewNode,
    (directories, stage): (&Directories, Stage),
) -> Result<Summary> {
    let client = node.client();
    let (mut summary, locked_before) = match stage {
        Stage::Loaded(summary) => {
            errln!("Resuming the restore of backup {}.", index.name);
            let locked = summary.locked_keys;
            (summary, Some(locked))
        }
        _ => {
            metadata::await_chunks(&client, index, arguments.metadata_only).await?;
            metadata::load(&client, repository, index, &damage).await?;
            (metadata::prepare(&client, arguments).await?, None)
        }
    };
    summary.locked_keys = secrets::reseal(node, index, arguments.allow_locked_keys, locked_before).await?;
    let (directories, loaded) = (directories.clone(), Stage::Loaded(summary.clone()));
    blocking(move || directories.mark(loaded)).await?;

    // From here on, a repeat continues with the same cluster.
    let cluster = client.map().cluster.to_string();
    let is_held = match arguments.metadata_only {
        true => repository.hold_backup_or_warn(&index.name, &cluster).await?,
        false => repository.hold_backup(&index.name, &cluster).await?,
    };

    summary.metadata_only = arguments.metadata_only;
    let (target, groups) = (Target::local(&client), Vec::from_iter(client.map().metadata_groups()));
    let mut needs_audit = false;
    if !summary.metadata_only {
        let workers = arguments.workers(new.directories.len());
        let totals = Box::pin(target.fill(&groups, (repository, index), workers, &mut damage)).await?;
        (summary.chunks, needs_audit) = (totals.complete, totals.needs_audit);
    }
    summary.not_restored = report_losses(repository, index, &damage, arguments).await?;
    if !summary.metadata_only {
        target.end(&groups, damage.is_empty() && !needs_audit, !damage.is_empty()).await?;
    }
    let (root, is_new) = secrets::root_credentials(node).await?;
    (summary.root_access_key, summary.is_root_new) = (root.access_key.clone(), is_new);
    summary.is_root_saved = !new.has_root_keys;
    if summary.is_root_saved {
        let paths = new.directories.clone();
        blocking(move || Ok(secret::save_root_credentials(&paths, &root)?)).await?;
    }
    if summary.metadata_only {
        summary.is_backup_held = is_held;
    } else if is_held {
        warn_if_still_held(repository.release_holds(&cluster).await, &cluster);
    }
    Ok(summary)
}

fn warn_if_still_held(released: Result<()>, cluster: &str) {
    if let Err(error) = released {
        errln!(
            "warning: {error:#}; if the repository still keeps a backup for this restore, run `cairn backup prune \
             REPOSITORY --abandon-restore {cluster}`"
        );
    }
}
