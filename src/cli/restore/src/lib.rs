//! `cairn restore`: forms a new cluster from a backup, puts a bucket, objects or lost chunks back into a running one,
//! or writes objects as local files.
//!
//! A cluster or bucket that is being restored serves nothing until it is complete, unless the operator abandons the
//! bucket's restore, or restores the cluster's chunks separately.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic on a closed pipe; use `outln!` and `errln!`")]

mod api;
mod arguments;
mod bucket;
mod cluster;
mod damaged;
mod faults;
mod objects;
mod rules;
mod source;

use anyhow::{Context, Result};
use cairn_cli_backup::repository::{LockPurpose, Repository};
use cairn_cli_common::shutdown::ShutdownSignal;
use futures::future::LocalBoxFuture;

pub use self::arguments::{ObjectRestoreArgs, RestoreArgs};
pub use self::cluster::NewNodeSettings;
pub use self::objects::OperatorKeys;

/// Forms a new cluster on the directories of `node`.
///
/// # Errors
/// The backup is incomplete or damaged, its secrets cannot be decrypted, or a directory is not empty or fails.
#[inline(never)]
pub fn restore_new_cluster(arguments: &RestoreArgs, node: NewNodeSettings) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(restore_new_cluster_unboxed(arguments, node))
}

async fn restore_new_cluster_unboxed(arguments: &RestoreArgs, node: NewNodeSettings) -> Result<()> {
    with_locked_repository(arguments, async |repository| Box::pin(cluster::restore(repository, arguments, node)).await)
        .await
}

/// Restores one key or a folder, into an existing bucket or as local files.
///
/// # Errors
/// An object cannot be read or written, or would replace another without `--overwrite`.
#[inline(never)]
pub fn restore_objects(arguments: &RestoreArgs, keys: OperatorKeys) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(restore_objects_unboxed(arguments, keys))
}

async fn restore_objects_unboxed(arguments: &RestoreArgs, keys: OperatorKeys) -> Result<()> {
    with_locked_repository(arguments, async |repository| Box::pin(objects::restore(repository, arguments, keys)).await)
        .await
}

/// Restores a bucket, lost chunks or a new cluster's chunks through the admin API.
///
/// # Errors
/// The cluster refuses, or the repository lacks some of the data.
#[inline(never)]
pub fn restore_online(arguments: &RestoreArgs) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(restore_online_unboxed(arguments))
}

async fn restore_online_unboxed(arguments: &RestoreArgs) -> Result<()> {
    match &arguments.bucket {
        Some(name) if arguments.abandon => bucket::abandon(arguments, name).await,
        Some(name) => {
            with_locked_repository(arguments, async |repository| {
                Box::pin(bucket::restore(repository, arguments, name)).await
            })
            .await
        }
        None if arguments.abandon => Box::pin(cluster::online::abandon(arguments)).await,
        None if arguments.chunks => {
            with_locked_repository(arguments, async |repository| {
                Box::pin(cluster::online::restore(repository, arguments)).await
            })
            .await
        }
        None => {
            with_locked_repository(arguments, async |repository| {
                Box::pin(damaged::restore(repository, arguments)).await
            })
            .await
        }
    }
}

/// Runs `work` under a lock that keeps the repository from being pruned. After a signal, the lock and the temporary
/// files of `work` are removed too.
async fn with_locked_repository(
    arguments: &RestoreArgs,
    work: impl AsyncFnOnce(&Repository) -> Result<()>,
) -> Result<()> {
    arguments.reject_remote_looking_outputs()?;
    let repository = Repository::open(&arguments.source, &arguments.repository).await?;
    let shutdown = ShutdownSignal::listen()?;
    let lock = repository.lock(LockPurpose::Restore).await?;
    let result = shutdown.run_until_requested(lock.run_while_held(work(&repository))).await;
    lock.release().await;
    result.context("interrupted; repeat the command to continue")?
}
