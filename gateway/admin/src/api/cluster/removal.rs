//! Checks that removing disks loses nothing, before the cluster map is changed.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_gateway_maintenance::copies::{self, ChunkPieces};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::{Client, restore};
use cairn_storage_api::cluster::tolerance;
use cairn_storage_api::meta::{Command, pending, queries};
use cairn_storage_base::types::{ChunkId, ClusterLevel, ClusterMap, DiskId, DiskState, GroupId};
use tokio::time::Instant;

use crate::api::health::{self, ClusterObservation};

/// How long the search for lost chunks may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a remaining disk must seem down before the checks count it as down.
const DISK_DOWN_DELAY: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The search ends once it has found this many.
const MAX_LOST_CHUNKS: usize = 100_000;
const PAGE_SIZE: usize = 1024;
/// The longest repair queue that one response holds.
const MAX_REPAIR_QUEUE_LEN: u32 = 8_192;

const DATA_LOSS_REMEDY: &str =
    "Bring back the disks that are down, or let repair finish. To give the data up, add --accept-data-loss.";

/// The needed chunks that cannot be read without the removed disks.
#[derive(Default)]
pub(super) struct RemovalLoss {
    chunks: Vec<ChunkId>,
    /// Why the search did not finish.
    incomplete_reason: Option<String>,
}

/// Checks the removal that leads from `map` to `new_map`, and returns what it loses.
///
/// # Errors
/// `OperationAborted` if a Raft group would lose its majority, if uploads would begin to fail for lack of space, or if
/// data would or might be lost and `accepts_loss` is not set.
pub(super) async fn check_removal_and_assess_loss(
    client: &Client,
    map: &ClusterMap,
    new_map: &ClusterMap,
    accepts_loss: bool,
) -> Result<RemovalLoss, S3Error> {
    let refuse = |message: String| Err(S3Error::with_message(Code::OperationAborted, message));
    let changed = map.disks.iter().zip(&new_map.disks).filter(|(old, new_map)| old.state != new_map.state);
    let removed: HashSet<DiskId> =
        changed.filter(|(_, new_map)| new_map.state == DiskState::Removed).map(|(_, new_map)| new_map.id).collect();
    if removed.is_empty() {
        return Ok(RemovalLoss::default());
    }
    let observation = observe_after_waiting_for_disks(client, new_map).await?;
    for group in &map.groups {
        let running = || group.replicas.iter().filter(|(_, disk)| observation.is_up(*disk));
        let staying = running().filter(|(_, disk)| !removed.contains(disk)).count();
        if staying < running().count() && 2 * staying <= group.replicas.len() {
            return refuse(format!(
                "Metadata group {} would have no majority of voters left. Drain instead, or bring its other voters back \
                 first.",
                group.id
            ));
        }
    }
    if observation.lacks_space_for_writes(new_map) && !observation.lacks_space_for_writes(map) {
        return refuse(
            "Too few of the remaining disks have space, so uploads would fail. Add a disk or free space first."
                .to_owned(),
        );
    }
    let mut loss = RemovalLoss::default();
    let search = LostChunkSearch { client, map, new_map, observation: &observation, removed };
    loss.incomplete_reason =
        match tokio::time::timeout(SEARCH_TIMEOUT, search.expire_pending_and_collect_lost(&mut loss.chunks)).await {
            Ok(Ok(())) if loss.chunks.len() < MAX_LOST_CHUNKS => None,
            Ok(Err(error)) => Some(error.message().trim_end_matches('.').to_owned()),
            _ => Some("there are too many chunks to check, or a disk does not respond".to_owned()),
        };
    match (loss.chunks.len(), &loss.incomplete_reason) {
        _ if accepts_loss => Ok(loss),
        (0, None) => Ok(loss),
        (0, Some(reason)) => {
            refuse(format!("Whether the removal loses data could not be checked: {reason}. {DATA_LOSS_REMEDY}"))
        }
        (count, reason) => refuse(format!(
            "The removal would lose data: {}{} cannot be read from the other disks that are up. {DATA_LOSS_REMEDY}",
            if reason.is_some() { "at least " } else { "" },
            health::count_with_noun(count as u64, "chunk", "chunks")
        )),
    }
}

/// Observes the cluster. A node that has just started reports the disks that it has not heard from yet as down, so this
/// waits briefly for the disks that remain in `new_map`.
async fn observe_after_waiting_for_disks(client: &Client, new_map: &ClusterMap) -> Result<ClusterObservation, S3Error> {
    let deadline = Instant::now() + DISK_DOWN_DELAY;
    loop {
        let observation = health::observe_cluster(client).await?;
        let mut remaining = new_map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
        if remaining.all(|disk| observation.is_up(disk.id) && client.is_up(disk.id)) || Instant::now() >= deadline {
            return Ok(observation);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

impl RemovalLoss {
    /// Says what an accepted removal has given up.
    pub(super) fn warning(&self) -> Option<String> {
        match (self.chunks.len(), &self.incomplete_reason) {
            (0, None) => None,
            (count, None) => Some(format!("chunks given up: {count}; `cairn fsck` names their objects")),
            (count, Some(_)) => Some(format!("chunks given up: {count} or more; `cairn fsck` names their objects")),
        }
    }

    /// Queues the lost chunks for repair, so that the status reports them at once.
    pub(super) async fn queue_for_repair(&self, client: &Client) {
        for chunks in
            self.chunks.chunk_by(|left, right| left.group == right.group).flat_map(|group| group.chunks(PAGE_SIZE))
        {
            let command =
                Command::QueueRepair { hashes: chunks.iter().map(|chunk| chunk.hash).collect(), known: Vec::new() };
            if let Err(error) = client.submit(chunks[0].group, command).await {
                tracing::warn!(%error, "failed to queue the chunks that a removal has lost");
                return;
            }
        }
    }
}

struct LostChunkSearch<'a> {
    client: &'a Client,
    map: &'a ClusterMap,
    new_map: &'a ClusterMap,
    observation: &'a ClusterObservation,
    removed: HashSet<DiskId>,
}

impl LostChunkSearch<'_> {
    /// Looks up the chunks in doubt: the damaged and queued ones if the other disks hold all the rest, or else all.
    async fn expire_pending_and_collect_lost(&self, lost: &mut Vec<ChunkId>) -> Result<(), S3Error> {
        let observation = self.observation;
        let with_gaps = self.observation.disks_with_gaps();
        let has_all_pieces =
            |disk| observation.is_up(disk) && !self.removed.contains(&disk) && !with_gaps.contains(&disk);
        let is_covered =
            tolerance::covers_all_chunks(self.map, has_all_pieces) && observation.unchecked_reason().is_none();
        for group in self.map.metadata_groups() {
            // Pending writes may lack pieces too. Two expiries move all of them to the repair queue.
            if self.client.level() >= ClusterLevel::V6 && self.client.read(group, queries::PendingWrites {}).await? > 0
            {
                for _ in 0..2 {
                    while self.client.submit(group, pending::Expire {}).await?.is_ok_and(|progress| progress.more) {}
                }
            }
            let queue = self.client.read(group, queries::Repairs { limit: MAX_REPAIR_QUEUE_LEN }).await?;
            if is_covered && queue.len() < MAX_REPAIR_QUEUE_LEN as usize {
                let mut chunks: BTreeSet<ChunkId> = observation.reported_suspect_chunks(group);
                chunks.extend(queue.iter().map(|entry| ChunkId { group, hash: entry.hash }));
                for page in Vec::from_iter(chunks).chunks(PAGE_SIZE) {
                    lost.extend(self.find_chunks_lost_by_removal(group, page.to_vec()).await?);
                }
                continue;
            }
            let mut after = None;
            while lost.len() < MAX_LOST_CHUNKS {
                let query = queries::References { after, limit: PAGE_SIZE as u32 };
                let hashes = self.client.read(group, query).await?;
                let Some(last) = hashes.last() else { break };
                after = Some(*last);
                lost.extend(
                    self.find_chunks_lost_by_removal(
                        group,
                        hashes.into_iter().map(|hash| ChunkId { group, hash }).collect(),
                    )
                    .await?,
                );
            }
        }
        Ok(())
    }

    /// Looks up chunks as they would be after the removal. Repeats that while a chunk seems lost and a disk that is up
    /// has not responded; the search's timeout ends this.
    async fn locate_until_none_in_doubt(&self, chunks: &[ChunkId]) -> Vec<ChunkPieces> {
        loop {
            let located = copies::locate_pieces_once(self.client, self.new_map, chunks, false).await;
            if !located.iter().any(|copies| self.is_in_doubt(copies)) {
                return located;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn is_in_doubt(&self, copies: &ChunkPieces) -> bool {
        let mut pieces = copies.assigned.iter().chain(&copies.unassigned);
        !copies.is_recoverable()
            && pieces.any(|piece| piece.state == PieceState::Unreachable && self.observation.is_up(piece.disk))
    }

    async fn find_chunks_lost_by_removal(&self, group: GroupId, chunks: Vec<ChunkId>) -> Result<Vec<ChunkId>, S3Error> {
        let mut chunks = restore::exclude_awaited_chunks(self.client, chunks).await?;
        // Twice, because a move or a conversion can hide a chunk from one lookup.
        for _ in 0..2 {
            let located = self.locate_until_none_in_doubt(&chunks).await;
            chunks = located.iter().filter(|copies| !copies.is_recoverable()).map(|copies| copies.chunk).collect();
        }
        // Chunks that are lost already do not count.
        let located = copies::locate_pieces_once(self.client, self.map, &chunks, false).await;
        let dependent = located.iter().filter(|copies| {
            let mut pieces = copies.assigned.iter().chain(&copies.unassigned);
            (copies.is_recoverable() || copies.has_piece_in_state(PieceState::Unreachable))
                && pieces.any(|piece| self.removed.contains(&piece.disk) && piece.state != PieceState::Missing)
        });
        let chunks: Vec<ChunkId> = dependent.map(|copies| copies.chunk).collect();
        let needed =
            self.client.query_which_chunks_needed(group, chunks.iter().map(|chunk| chunk.hash).collect()).await?;
        Ok(chunks.into_iter().zip(needed).filter_map(|(chunk, is_needed)| is_needed.then_some(chunk)).collect())
    }
}

#[cfg(test)]
#[path = "removal_test.rs"]
mod tests;
