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
use cairn_cli_common::shutdown::ShutdownSignal;
use cairn_storage_base::backoff::Backoff;
use cairn_storage_base::types::ClusterLevel;

pub(crate) use self::chunks::CopiedChunks;
pub(crate) use self::destination::DestinationRepository;
use self::metadata::CopiedMetadata;
use self::session::{BackupSessionClient, needs_new_session};
use crate::arguments::CreateBackupArgs;
use crate::repository::{BackupIndex, CheckDepth, PortableKeyBytes, Repository, RepositoryLock, new_backup_name};

const INTERRUPTED_MESSAGE: &str = "interrupted; repeat the command to resume";

/// How often the copy of the metadata is started before its interruption is an error.
const MAX_METADATA_ATTEMPTS: u32 = 5;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));

pub(crate) async fn create_backup(
    arguments: &CreateBackupArgs,
    destination: &DestinationRepository,
    lock: &RepositoryLock,
    shutdown: &ShutdownSignal,
) -> Result<(BackupIndex, CopiedChunks)> {
    let mut attempt = 1;
    let mut delay = RETRY_BACKOFF.first;
    loop {
        let session = shutdown
            .run_until_requested(BackupSessionClient::start(&arguments.endpoint, attempt == 1))
            .await
            .context(INTERRUPTED_MESSAGE)??;
        let work = Box::pin(write_backup(arguments, &session, &destination.repository, lock));
        let result = shutdown
            .run_until_requested(lock.run_while_held(session.run_while_renewing(work)))
            .await
            .context(INTERRUPTED_MESSAGE)
            .and_then(|result| result);
        session.end_and_record_backup(result.as_ref().ok().map(|(index, _)| index), &destination.id).await;
        let error = match result {
            Err(error) if needs_new_session(&error) => error,
            result => return result,
        };
        if attempt == MAX_METADATA_ATTEMPTS {
            let advice = format!("see `cairn status{}`", arguments.endpoint.flags_for_suggested_command());
            return Err(error.context(format!("copying the metadata failed {MAX_METADATA_ATTEMPTS} times; {advice}")));
        }
        attempt += 1;
        errln!("warning: starting again from a new moment (attempt {attempt} of {MAX_METADATA_ATTEMPTS}): {error:#}");
        shutdown.run_until_requested(tokio::time::sleep(delay)).await.context(INTERRUPTED_MESSAGE)?;
        delay = RETRY_BACKOFF.next_delay(delay);
    }
}

async fn write_backup(
    arguments: &CreateBackupArgs,
    session: &BackupSessionClient,
    repository: &Repository,
    lock: &RepositoryLock,
) -> Result<(BackupIndex, CopiedChunks)> {
    let description = &session.description;
    let name = new_backup_name(description.time_ms);
    let workers = usize::from(arguments.workers);
    let CopiedMetadata { groups, needed, keys } =
        metadata::copy_all_groups(session, repository, &name, workers).await?;
    let depth = if arguments.repair { CheckDepth::Data } else { CheckDepth::Presence };
    let (totals, copied) = chunks::copy_missing_or_damaged(session, repository, needed, depth, workers).await?;
    repository.sync_dirs_and_repair_header(&name).await?;
    session.renew_or_fail_if_lapsed().await?;
    lock.verify_and_extend().await?;
    let index = BackupIndex {
        name,
        cluster: description.cluster.clone(),
        level: ClusterLevel(description.level),
        storage_rule: description.storage_rule,
        minio_defaults: description.minio_defaults,
        new_buckets_need_policy: description.new_buckets_need_policy,
        inline_limit_bytes: description.inline_limit_bytes,
        time_ms: description.time_ms,
        groups,
        chunks: totals.chunks,
        chunk_bytes: totals.bytes,
        lost_chunks: totals.lost,
        keys: Some(keys),
        portable_key: PortableKeyBytes(session.portable_key.to_vec()),
    };
    repository.write_index(&index).await?;
    Ok((index, copied))
}
