//! Creates a backup: the metadata first, then the chunks that the repository lacks, and the index last.
//!
//! Resuming needs no state. A run that stops early leaves chunks that the next run finds, and metadata that a prune
//! deletes.
//!
//! If a node restarts or a replica moves while the metadata is copied, the backup starts again from a new moment. While
//! chunks are copied, an outage of under a minute only delays it. Unchanged metadata blocks are read back from the
//! repository to check them. A chunk that neither side can supply makes the backup *partial*: the command fails, and
//! neither a prune nor the metric counts it as complete. The session of a killed command lapses after five minutes.
//!
//! A listed backup was complete when it was written, or is marked partial: its index comes last, and only if its hold
//! on garbage collection and its lock never lapsed.

mod chunks;
mod destination;
mod metadata;
mod session;

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::errln;
use cairn_cli_common::shutdown::Shutdown;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::types::Level;

pub(crate) use self::chunks::Copied;
pub(crate) use self::destination::Destination;
use self::metadata::Metadata;
use self::session::{Session, needs_new_session};
use crate::arguments::Create;
use crate::repository::{Depth, Index, KeyBytes, Lock, Repository, new_backup_name};

const INTERRUPTED: &str = "interrupted; repeat the command to resume";

/// How often the copy of the metadata is started before its interruption is an error.
const ATTEMPTS: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));

pub(crate) async fn back_up(
    arguments: &Create,
    destination: &Destination,
    lock: &Lock,
    shutdown: &Shutdown,
) -> Result<(Index, Copied)> {
    let (mut attempt, mut delay) = (1, BACKOFF.first);
    loop {
        let session =
            shutdown.unless(Session::start(&arguments.endpoint, attempt == 1)).await.context(INTERRUPTED)??;
        let work = Box::pin(write(arguments, &session, &destination.repository, lock));
        let result =
            shutdown.unless(lock.guard(session.guard(work))).await.context(INTERRUPTED).and_then(|result| result);
        session.end(result.as_ref().ok().map(|(index, _)| index), &destination.id).await;
        let error = match result {
            Err(error) if needs_new_session(&error) => error,
            result => return result,
        };
        if attempt == ATTEMPTS {
            let advice = format!("see `cairn status{}`", arguments.endpoint.flags());
            return Err(error.context(format!("copying the metadata failed {ATTEMPTS} times; {advice}")));
        }
        attempt += 1;
        errln!("warning: starting again from a new moment (attempt {attempt} of {ATTEMPTS}): {error:#}");
        shutdown.unless(tokio::time::sleep(delay)).await.context(INTERRUPTED)?;
        delay = BACKOFF.after(delay);
    }
}

async fn write(arguments: &Create, session: &Session, repository: &Repository, lock: &Lock) -> Result<(Index, Copied)> {
    let moment = &session.description;
    let (name, workers) = (new_backup_name(moment.time_ms), usize::from(arguments.workers));
    let Metadata { groups, needed, keys } = metadata::copy(session, repository, &name, workers).await?;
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
        minio_defaults: moment.minio_defaults,
        new_buckets_need_policy: moment.new_buckets_need_policy,
        time_ms: moment.time_ms,
        groups,
        chunks: totals.chunks,
        chunk_bytes: totals.bytes,
        lost_chunks: totals.lost,
        keys: Some(keys),
        portable_key: KeyBytes(session.portable_key.to_vec()),
    };
    repository.write_index(&index).await?;
    Ok((index, copied))
}
