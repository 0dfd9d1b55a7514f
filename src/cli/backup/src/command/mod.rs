//! The subcommands of `cairn backup` and their output.

mod create;
mod list;
mod ls;
mod prune;
mod verify;

use anyhow::{Context, Result};
use cairn_cli_common::shutdown::Shutdown;
use cairn_cli_common::terminal::printable;
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};

use crate::arguments::{Action, Backup};
use crate::repository::{Index, Lock, NeededKeys, Purpose, Repository};

/// Runs `cairn backup ...`.
///
/// # Errors
/// The command failed, or found a backup that is not complete.
#[inline(never)]
pub fn run(arguments: Backup) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(arguments))
}

async fn run_unboxed(arguments: Backup) -> Result<()> {
    match arguments.action {
        None => Box::pin(create::run(&arguments.create)).await,
        Some(Action::List(destination)) => list::run(&destination).await,
        Some(Action::Ls(arguments)) => Box::pin(ls::run(&arguments)).await,
        Some(Action::Verify(arguments)) => Box::pin(verify::run(&arguments)).await,
        Some(Action::Prune(arguments)) => Box::pin(prune::run(&arguments)).await,
    }
}

/// Lists the keys for a message; `None` if there are none.
fn name_keys(keys: &NeededKeys) -> Option<String> {
    let master = keys.master.iter().map(|id| format!("master key {id}"));
    let kms = keys.kms.iter().map(|name| format!("SSE-KMS key {}", printable(name)));
    let names: Vec<_> = master.chain(kms).chain(keys.more_kms.then(|| "more SSE-KMS keys".to_owned())).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// The JSON form of a backup.
fn describe(index: &Index) -> Value {
    json!({
        "name": index.name,
        "time": index.time(),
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
async fn locked<T>(repository: &Repository, purpose: Purpose, work: impl AsyncFnOnce(&Lock) -> Result<T>) -> Result<T> {
    let shutdown = Shutdown::listen()?;
    let lock = repository.lock(purpose).await?;
    let result = shutdown.unless(lock.guard(Box::pin(work(&lock)))).await;
    lock.release().await;
    result.context("interrupted")?
}
