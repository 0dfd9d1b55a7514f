//! Creates a backup: the metadata first, then the chunks that the repository lacks, and the index last.
//!
//! Resuming needs no state. A run that stops early leaves chunks that the next run finds, and metadata that a prune
//! deletes.

mod chunks;
mod metadata;
mod session;

use anyhow::{Context, Result};
use cairn_cli_common::shutdown::Shutdown;
use cairn_storage_base::types::Level;

pub(crate) use self::chunks::Copied;
use self::session::Session;
use crate::arguments::Create;
use crate::repository::{Depth, Index, KeyBytes, Lock, Repository, new_backup_name};

const INTERRUPTED: &str = "interrupted; repeat the command to resume";

pub(crate) async fn back_up(
    arguments: &Create,
    repository: &Repository,
    lock: &Lock,
    shutdown: &Shutdown,
) -> Result<(Index, Copied)> {
    let session = shutdown.unless(Session::start(&arguments.endpoint)).await.context(INTERRUPTED)??;
    let work = Box::pin(write(arguments, &session, repository, lock));
    let result = shutdown.unless(lock.guard(session.guard(work))).await.context(INTERRUPTED).and_then(|result| result);
    session.end(result.as_ref().ok().map(|(index, _)| index.name.as_str())).await;
    result
}

async fn write(arguments: &Create, session: &Session, repository: &Repository, lock: &Lock) -> Result<(Index, Copied)> {
    let moment = &session.description;
    let (name, workers) = (new_backup_name(moment.time_ms), usize::from(arguments.workers));
    let (groups, needed) = metadata::copy(session, repository, &name, workers).await?;
    let depth = if arguments.repair { Depth::Data } else { Depth::Presence };
    let (totals, copied) = chunks::copy(session, repository, needed, depth, workers).await?;
    repository.sync_contents(&name).await?;
    session.confirm().await?;
    lock.confirm().await?;
    let index = Index {
        name,
        cluster: moment.cluster.clone(),
        level: Level(moment.level),
        storage_rule: moment.storage_rule,
        time_ms: moment.time_ms,
        groups,
        chunks: totals.chunks,
        chunk_bytes: totals.bytes,
        portable_key: KeyBytes(session.portable_key.to_vec()),
    };
    repository.write_index(&index).await?;
    Ok((index, copied))
}
