//! Tells the chunks that an unfinished restore awaits from those that the cluster must have.
//!
//! The root group records the restore, and each metadata group lists the chunks of its loaded manifests. A chunk leaves
//! the list once the restore has stored it, or a client has written the same bytes. From then on it is audited,
//! repaired and reported like any other. A crash can leave a stored chunk on the list, which is safe because the backup
//! has it. The restore itself finds its work by checking the disks, and does not read the lists.

use std::collections::HashSet;

use cairn_storage_base::types::{ChunkId, ClusterLevel, GroupId, ROOT_GROUP};
use futures::future::try_join_all;

use super::backup::fetch_unfinished_restore;
use super::{Client, ServiceError};
use crate::meta::backup::{BackupCommand, UnfinishedRestore};
use crate::meta::{Command, queries};

/// The result of [`find_awaited_chunks`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AwaitedChunks {
    NoRestore,
    /// The hashes of those of the queried chunks that are awaited.
    Listed(HashSet<[u8; 32]>),
    /// The group has no list, as in a restore that began below cluster level 7. A chunk that no disk has may be awaited
    /// or lost, so it must be neither given up nor reported as lost.
    Unknown,
}

impl AwaitedChunks {
    /// Whether the chunk is known to be awaited, so that its absence from the disks is no loss.
    pub fn contains(&self, hash: &[u8; 32]) -> bool {
        matches!(self, Self::Listed(hashes) if hashes.contains(hash))
    }
}

/// Returns which of a group's chunks the cluster awaits from a backup. Look for the others on the disks *after* this
/// call, or one that arrives in between seems lost.
///
/// # Errors
/// The root group or `group` does not respond.
pub async fn find_awaited_chunks(
    client: &Client,
    group: GroupId,
    hashes: Vec<[u8; 32]>,
) -> Result<AwaitedChunks, ServiceError> {
    if hashes.is_empty() {
        return Ok(AwaitedChunks::Listed(HashSet::new()));
    }
    if fetch_unfinished_restore(client).await?.is_none() {
        return Ok(AwaitedChunks::NoRestore);
    }
    if client.level() < ClusterLevel::V7 {
        return Ok(AwaitedChunks::Unknown);
    }
    let awaited_hashes = client.read(group, queries::AwaitedChunks { hashes }).await?;
    Ok(awaited_hashes.map_or(AwaitedChunks::Unknown, |hashes| AwaitedChunks::Listed(hashes.into_iter().collect())))
}

/// Returns `chunks`, which belong to one group, without those that are known to be awaited.
///
/// # Errors
/// See [`find_awaited_chunks`].
pub async fn exclude_awaited_chunks(client: &Client, mut chunks: Vec<ChunkId>) -> Result<Vec<ChunkId>, ServiceError> {
    let Some(group) = chunks.first().map(|chunk| chunk.group) else { return Ok(chunks) };
    let awaited = find_awaited_chunks(client, group, chunks.iter().map(|chunk| chunk.hash).collect()).await?;
    chunks.retain(|chunk| !awaited.contains(&chunk.hash));
    Ok(chunks)
}

/// Records that chunks from a backup are durable on the disks, or will not come. Does nothing below cluster level 7.
///
/// # Errors
/// The group does not respond.
pub async fn stop_awaiting_chunks(client: &Client, group: GroupId, hashes: Vec<[u8; 32]>) -> Result<(), ServiceError> {
    if client.level() < ClusterLevel::V7 {
        return Ok(());
    }
    submit_backup_command(client, group, BackupCommand::StopAwaiting { hashes }).await
}

/// Ends the unfinished restore, if there is one, and returns it. Can be repeated.
///
/// # Errors
/// A group does not respond. The restore then stays unfinished.
pub async fn end_restore(client: &Client) -> Result<Option<UnfinishedRestore>, ServiceError> {
    let Some(restore) = fetch_unfinished_restore(client).await? else { return Ok(None) };
    // The root group's record goes last, so that an interruption leaves no list behind for good.
    if client.level() >= ClusterLevel::V7 {
        let groups = Vec::from_iter(client.map().metadata_groups());
        try_join_all(
            groups.into_iter().map(|group| submit_backup_command(client, group, BackupCommand::ForgetAwaitedChunks)),
        )
        .await?;
    }
    submit_backup_command(client, ROOT_GROUP, BackupCommand::SetRestore(None)).await?;
    Ok(Some(restore))
}

async fn submit_backup_command(client: &Client, group: GroupId, command: BackupCommand) -> Result<(), ServiceError> {
    let outcome = client.submit(group, Command::Backup(Box::new(command))).await?;
    outcome.map(drop).map_err(|rejection| ServiceError::Refused(rejection.to_string()))
}
