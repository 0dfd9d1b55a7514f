//! Forms a new cluster from a backup, on a node that runs in this process and serves nobody else.
//!
//! The metadata is loaded before the chunks, so the disks' garbage collection never sees a chunk without its reference.

mod chunks;
mod directories;
mod metadata;
mod secrets;
mod summary;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cairn_cli_backup::repository::{Depth, Index, Repository};
use cairn_cli_backup::task::blocking;
use cairn_cli_common::errln;
use cairn_storage::cluster::{Secret, secret};
use cairn_storage::node::{Node, NodeOptions};
use cairn_storage::seal::Keyring;
use cairn_storage::types::Level;

use self::directories::{Directories, Stage};
use self::summary::Summary;
use crate::arguments::Restore;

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
    let index = repository.select(arguments.backup.as_deref()).await?;
    let options = node_options(&index, arguments, &new)?;
    let paths = new.directories.clone();
    blocking(move || directories::check_usable(&paths)).await?;
    repository.check(&index, Depth::Presence).await?.ensure_complete()?;

    let (paths, plan) = (new.directories.clone(), plan(&index, arguments));
    let (directories, stage) = blocking(move || Directories::claim(paths, &plan)).await?;
    let summary = match stage {
        Stage::Complete(summary) => summary,
        stage => {
            let node = Box::pin(Node::start(options)).await?;
            let filled = Box::pin(fill(&node, (repository, &index), arguments, &new, (&directories, stage))).await;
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
    let defaults = NodeOptions::default();
    let options = NodeOptions {
        directories: new.directories.clone(),
        rpc: "127.0.0.1:0".to_owned(),
        failures: arguments.failures,
        redundancy: arguments.redundancy,
        rack: "default".to_owned(),
        secret: new.secret.clone(),
        master_keys: new.master_keys.clone(),
        metadata_groups: last,
        reserve_bytes: arguments.reserve.map_or(defaults.reserve_bytes, |size| size.as_u64()),
        is_restoring: true,
        ..defaults
    };
    options.validate()?;
    Ok(options)
}

/// Describes everything that must be the same for a repeated restore to continue an interrupted one.
fn plan(index: &Index, arguments: &Restore) -> String {
    format!(
        "backup {} of cluster {}, redundancy {}, failures {}, keep lifecycle {}, keep replication {}",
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
    (repository, index): (&Repository, &Index),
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
            metadata::load(&client, repository, index).await?;
            (metadata::prepare(&client, arguments).await?, None)
        }
    };
    summary.locked_keys = secrets::reseal(node, index, arguments.allow_locked_keys, locked_before).await?;
    let (directories, loaded) = (directories.clone(), Stage::Loaded(summary.clone()));
    blocking(move || directories.mark(loaded)).await?;

    summary.chunks = chunks::store(&client, repository, index).await?;
    let (root, is_new) = secrets::root_credentials(node).await?;
    (summary.root_access_key, summary.is_root_new) = (root.access_key.clone(), is_new);
    summary.is_root_saved = !new.has_root_keys;
    if summary.is_root_saved {
        let paths = new.directories.clone();
        blocking(move || Ok(secret::save_root_credentials(&paths, &root)?)).await?;
    }
    Ok(summary)
}
