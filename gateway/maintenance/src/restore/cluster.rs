//! Finds the chunks that a restored cluster lacks, and ends its restore.

use std::collections::HashSet;

use cairn_gateway_admin_types::backup::RestoreCheckPage;
use cairn_gateway_admin_types::chunks::PieceState;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::client::{Client, restore};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{ChunkId, GroupId};
use cairn_storage_erasure::locate::{SearchScope, query_disks_for_pieces};
use futures::future::BoxFuture;

use crate::{copies, fsck};

/// The number of chunks that [`fsck_page_and_maybe_queue_repair`] examines.
const PAGE_SIZE: u32 = 1_000;

/// Checks the chunks with hashes above `after` as fsck does, without reading them. With `repair`, queues the incomplete
/// ones, so that the status reports those that are lost.
///
/// # Errors
/// `after` is not a hash, or the group does not respond.
#[inline(never)]
pub fn fsck_page_and_maybe_queue_repair<'a>(
    client: &'a Client,
    group: GroupId,
    after: Option<&'a str>,
    repair: bool,
) -> BoxFuture<'a, Result<RestoreCheckPage, S3Error>> {
    Box::pin(fsck_and_maybe_repair_unboxed(client, group, after, repair))
}

async fn fsck_and_maybe_repair_unboxed(
    client: &Client,
    group: GroupId,
    after: Option<&str>,
    repair: bool,
) -> Result<RestoreCheckPage, S3Error> {
    let hashes =
        client.read(group, queries::References { after: after.map(parse_hash).transpose()?, limit: PAGE_SIZE }).await?;
    let next = hashes.last().filter(|_| hashes.len() == PAGE_SIZE as usize).map(hex::encode);
    let ids: Vec<ChunkId> = hashes.into_iter().map(|hash| ChunkId { group, hash }).collect();
    let map = client.map();
    let mut present = Vec::new();
    let mut incomplete = Vec::new();
    // For each absent chunk, `copies::locate_pieces` would search all disks.
    for (id, located) in ids.iter().zip(query_disks_for_pieces(client, &map, &ids, SearchScope::Rows).await) {
        if map.layout.uses_ranges() && located.pieces.is_empty() { incomplete.push(id.hash) } else { present.push(*id) }
    }
    let mut complete = 0;
    let mut unchecked = 0;
    let mut recoverable = HashSet::new();
    for copies in copies::locate_pieces(client, &map, &present, false).await {
        match fsck::worst_problem(&copies) {
            Some(_) => {
                incomplete.push(copies.chunk.hash);
                recoverable.extend(copies.is_recoverable().then_some(copies.chunk.hash));
            }
            None if copies.has_piece_in_state(PieceState::Unreachable) => unchecked += 1,
            None => complete += 1,
        }
    }
    let mut needed = client.query_which_chunks_needed(group, incomplete.clone()).await?.into_iter();
    incomplete.retain(|_| needed.next() != Some(false));
    if repair && !incomplete.is_empty() {
        // Repair would drop the entry of a chunk that is still awaited.
        restore::stop_awaiting_chunks(client, group, incomplete.clone()).await?;
        let command = Command::QueueRepair { hashes: incomplete.clone(), known: Vec::new() };
        client.submit(group, command).await?.map_err(log_unexpected_rejection)?;
    }
    let (degraded, incomplete) = incomplete.into_iter().partition(|hash| recoverable.contains(hash));
    let to_ids = |hashes: Vec<_>| hashes.into_iter().map(|hash| ChunkId { group, hash }.to_string()).collect();
    Ok(RestoreCheckPage { complete, unchecked, degraded: to_ids(degraded), incomplete: to_ids(incomplete), next })
}

/// Removes the record of an unfinished restore, if there is one.
///
/// # Errors
/// A group does not respond.
pub async fn clear_unfinished_restore(client: &Client) -> Result<(), S3Error> {
    if let Some(restore) = restore::end_restore(client).await? {
        tracing::info!(backup = restore.backup, "the restore of the cluster ended");
    }
    Ok(())
}

/// Parses a chunk's hash from hexadecimal digits.
pub fn parse_hash(text: &str) -> Result<[u8; 32], S3Error> {
    let invalid = |_| S3Error::with_message(Code::InvalidArgument, "A chunk's hash is 64 hexadecimal digits.");
    hex::FromHex::from_hex(text).map_err(invalid)
}
