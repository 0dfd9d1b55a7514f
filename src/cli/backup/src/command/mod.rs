//! The subcommands of `cairn backup` and their output.

mod create;
mod list;
mod ls;
mod prune;
mod verify;

use anyhow::{Context, Result};
use cairn_cli_common::shutdown::ShutdownSignal;
use cairn_cli_common::terminal::escape_for_terminal;
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};

use crate::arguments::{BackupArgs, BackupSubcommand};
use crate::repository::{BackupIndex, LockPurpose, NeededKeys, Repository, RepositoryLock};

/// Runs `cairn backup ...`.
///
/// # Errors
/// The command failed, or found a backup that is not complete.
#[inline(never)]
pub fn run(arguments: BackupArgs) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(arguments))
}

async fn run_unboxed(arguments: BackupArgs) -> Result<()> {
    match arguments.action {
        None => Box::pin(create::run(&arguments.create)).await,
        Some(BackupSubcommand::List(destination)) => list::run(&destination).await,
        Some(BackupSubcommand::Ls(arguments)) => Box::pin(ls::run(&arguments)).await,
        Some(BackupSubcommand::Verify(arguments)) => Box::pin(verify::run(&arguments)).await,
        Some(BackupSubcommand::Prune(arguments)) => Box::pin(prune::run(&arguments)).await,
    }
}

/// Lists the keys for a message; `None` if there are none.
fn format_needed_keys(keys: &NeededKeys) -> Option<String> {
    let master = keys.master.iter().map(|id| format!("master key {id}"));
    let kms = keys.kms.iter().map(|name| format!("SSE-KMS key {}", escape_for_terminal(name)));
    let names: Vec<_> = master.chain(kms).chain(keys.more_kms.then(|| "more SSE-KMS keys".to_owned())).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// The JSON form of a backup.
fn backup_to_json(index: &BackupIndex) -> Value {
    json!({
        "name": index.name,
        "time": index.formatted_time(),
        "cluster": index.cluster,
        "level": index.level,
        "groups": index.groups.len(),
        "metadata_bytes": index.metadata_bytes(),
        "chunks": index.chunks,
        "chunk_bytes": index.chunk_bytes,
        "partial": index.is_partial(),
        "lost_chunks": index.lost_chunks,
        "keys": index.keys,
    })
}

/// Runs `work` under a lock, which is released even after a failure or a signal.
async fn with_repository_lock<T>(
    repository: &Repository,
    purpose: LockPurpose,
    work: impl AsyncFnOnce(&RepositoryLock) -> Result<T>,
) -> Result<T> {
    let shutdown = ShutdownSignal::listen()?;
    let lock = repository.lock(purpose).await?;
    let result = shutdown.run_until_requested(lock.run_while_held(Box::pin(work(&lock)))).await;
    lock.release().await;
    result.context("interrupted")?
}
