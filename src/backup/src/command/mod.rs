//! The subcommands of `cairn backup` and their output.

mod list;
mod prune;
mod verify;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::parse;
use cairn_cli_common::outln;
use cairn_cli_common::shutdown::Shutdown;
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};

use crate::arguments::{Action, Backup, Create};
use crate::create::{Copied, back_up};
use crate::repository::{Index, Lock, Purpose, Repository};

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
        None => Box::pin(create(&arguments.create)).await,
        Some(Action::List(destination)) => list::run(&destination).await,
        Some(Action::Verify(arguments)) => Box::pin(verify::run(&arguments)).await,
        Some(Action::Prune(arguments)) => Box::pin(prune::run(&arguments)).await,
    }
}

async fn create(arguments: &Create) -> Result<()> {
    let began = Instant::now();
    let location = arguments.location.as_deref().context("DEST is required")?;
    if let Some(store) = arguments.options.s3_endpoint.as_deref().filter(|_| location.starts_with("s3://")) {
        ensure!(
            parse(store)? != parse(&arguments.endpoint.endpoint)?,
            "`--s3-endpoint` and `--endpoint` are the same: a cluster cannot hold its own backup"
        );
    }
    let repository = Repository::open_or_create(location, &arguments.options).await?;
    let shutdown = Shutdown::listen()?;
    let lock = repository.lock(Purpose::Backup).await?;
    let result = Box::pin(back_up(arguments, &repository, &lock, &shutdown)).await;
    lock.release().await;
    let (index, Copied { chunks, bytes, repaired }) = result?;

    let seconds = began.elapsed().as_secs_f64();
    if arguments.endpoint.json {
        let mut summary = describe(&index);
        summary["copied_chunks"] = chunks.into();
        summary["copied_bytes"] = bytes.into();
        summary["repaired_chunks"] = repaired.into();
        summary["seconds"] = seconds.into();
        outln!("{summary}");
        return Ok(());
    }
    outln!("Backup    {} in {repository}", index.name);
    outln!("Moment    {}", index.time());
    outln!("Metadata  {}", ByteSize(index.metadata_bytes()));
    outln!("Data      {} in {} chunks", ByteSize(index.chunk_bytes), index.chunks);
    outln!("Copied    {} in {chunks} chunks, in {seconds:.1} s", ByteSize(bytes));
    if repaired > 0 {
        outln!("Repaired  {repaired} chunks that were damaged in the destination");
    }
    Ok(())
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
