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
use cairn_cli_backup::repository::{Purpose, Repository};
use cairn_cli_common::shutdown::Shutdown;
use futures::future::LocalBoxFuture;

pub use self::arguments::{ObjectOptions, Restore};
pub use self::cluster::NewNode;
pub use self::objects::OperatorKeys;

/// Forms a new cluster on the directories of `node`.
///
/// # Errors
/// The backup is incomplete or damaged, its secrets cannot be decrypted, or a directory is not empty or fails.
#[inline(never)]
pub fn new_cluster(arguments: &Restore, node: NewNode) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(new_cluster_unboxed(arguments, node))
}

async fn new_cluster_unboxed(arguments: &Restore, node: NewNode) -> Result<()> {
    with_repository(arguments, async |repository| Box::pin(cluster::restore(repository, arguments, node)).await).await
}

/// Restores one key or a folder, into an existing bucket or as local files.
///
/// # Errors
/// An object cannot be read or written, or would replace another without `--overwrite`.
#[inline(never)]
pub fn objects(arguments: &Restore, keys: OperatorKeys) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(objects_unboxed(arguments, keys))
}

async fn objects_unboxed(arguments: &Restore, keys: OperatorKeys) -> Result<()> {
    with_repository(arguments, async |repository| Box::pin(objects::restore(repository, arguments, keys)).await).await
}

/// Restores a bucket, lost chunks or a new cluster's chunks through the admin API.
///
/// # Errors
/// The cluster refuses, or the repository lacks some of the data.
#[inline(never)]
pub fn into_running_cluster(arguments: &Restore) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(into_running_cluster_unboxed(arguments))
}

async fn into_running_cluster_unboxed(arguments: &Restore) -> Result<()> {
    match &arguments.bucket {
        Some(name) if arguments.abandon => bucket::abandon(arguments, name).await,
        Some(name) => {
            with_repository(arguments, async |repository| Box::pin(bucket::restore(repository, arguments, name)).await)
                .await
        }
        None if arguments.abandon => Box::pin(cluster::online::abandon(arguments)).await,
        None if arguments.chunks => {
            with_repository(arguments, async |repository| {
                Box::pin(cluster::online::restore(repository, arguments)).await
            })
            .await
        }
        None => {
            with_repository(arguments, async |repository| Box::pin(damaged::restore(repository, arguments)).await).await
        }
    }
}

/// Runs `work` under a lock that keeps the repository from being pruned. After a signal, the lock and the temporary
/// files of `work` are removed too.
async fn with_repository(arguments: &Restore, work: impl AsyncFnOnce(&Repository) -> Result<()>) -> Result<()> {
    arguments.check_outputs()?;
    let repository = Repository::open(&arguments.source, &arguments.repository).await?;
    let shutdown = Shutdown::listen()?;
    let lock = repository.lock(Purpose::Restore).await?;
    let result = shutdown.unless(lock.guard(work(&repository))).await;
    lock.release().await;
    result.context("interrupted; repeat the command to continue")?
}
