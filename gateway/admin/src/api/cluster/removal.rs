//! Checks that removing disks loses nothing, before the cluster map is changed.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_gateway_maintenance::copies::{self, Copies};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::{Client, restore};
use cairn_storage_api::cluster::tolerance;
use cairn_storage_api::meta::{Command, pending, queries};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, GroupId, Level};
use tokio::time::Instant;

use crate::api::health::{self, Observation};

/// How long the search for lost chunks may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a remaining disk must seem down before the checks count it as down.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The search ends once it has found this many.
const MAX_LOST: usize = 100_000;
const PAGE: usize = 1024;
/// The longest repair queue that one response holds.
const MAX_QUEUE: u32 = 8_192;

const WAY_OUT: &str =
    "Bring back the disks that are down, or let repair finish. To give the data up, add --accept-data-loss.";

/// The needed chunks that cannot be read without the removed disks.
#[derive(Default)]
pub(super) struct Loss {
    chunks: Vec<ChunkId>,
    /// Why the search did not finish.
    incomplete: Option<String>,
}

/// Checks the removal that leads from `map` to `new`, and returns what it loses.
///
/// # Errors
/// `OperationAborted` if a Raft group would lose its majority, if uploads would begin to fail for lack of space, or if
/// data would or might be lost and `accepts_loss` is not set.
pub(super) async fn check(
    client: &Client,
    map: &ClusterMap,
    new: &ClusterMap,
    accepts_loss: bool,
) -> Result<Loss, S3Error> {
    let refuse = |message: String| Err(S3Error::with(Code::OperationAborted, message));
    let changed = map.disks.iter().zip(&new.disks).filter(|(old, new)| old.state != new.state);
    let removed: HashSet<DiskId> =
        changed.filter(|(_, new)| new.state == DiskState::Removed).map(|(_, new)| new.id).collect();
    if removed.is_empty() {
        return Ok(Loss::default());
    }
    let seen = observe_remaining(client, new).await?;
    for group in &map.groups {
        let running = || group.replicas.iter().filter(|(_, disk)| seen.is_up(*disk));
        let staying = running().filter(|(_, disk)| !removed.contains(disk)).count();
        if staying < running().count() && 2 * staying <= group.replicas.len() {
            return refuse(format!(
                "Metadata group {} would have no majority of voters left. Drain instead, or bring its other voters back \
                 first.",
                group.id
            ));
        }
    }
    if seen.lacks_space_for_writes(new) && !seen.lacks_space_for_writes(map) {
        return refuse(
            "Too few of the remaining disks have space, so uploads would fail. Add a disk or free space first."
                .to_owned(),
        );
    }
    let mut loss = Loss::default();
    let search = Search { client, map, new, seen: &seen, removed };
    loss.incomplete = match tokio::time::timeout(SEARCH_TIMEOUT, search.run(&mut loss.chunks)).await {
        Ok(Ok(())) if loss.chunks.len() < MAX_LOST => None,
        Ok(Err(error)) => Some(error.message().trim_end_matches('.').to_owned()),
        _ => Some("too many chunks are in doubt, or a disk does not respond".to_owned()),
    };
    match (loss.chunks.len(), &loss.incomplete) {
        _ if accepts_loss => Ok(loss),
        (0, None) => Ok(loss),
        (0, Some(why)) => refuse(format!("Whether the removal loses data could not be checked: {why}. {WAY_OUT}")),
        (count, why) => refuse(format!(
            "The removal would lose data: {}{count} chunks cannot be read from the other disks that are up. {WAY_OUT}",
            if why.is_some() { "at least " } else { "" }
        )),
    }
}

/// Observes the cluster. A node that has just started reports the disks that it has not heard from yet as down, so this
/// waits briefly for the disks that remain in `new`.
async fn observe_remaining(client: &Client, new: &ClusterMap) -> Result<Observation, S3Error> {
    let deadline = Instant::now() + SETTLE_TIME;
    loop {
        let seen = health::observe(client).await?;
        let mut remaining = new.disks.iter().filter(|disk| disk.state != DiskState::Removed);
        if remaining.all(|disk| seen.is_up(disk.id) && client.is_up(disk.id)) || Instant::now() >= deadline {
            return Ok(seen);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

impl Loss {
    /// Says what an accepted removal has given up.
    pub(super) fn warning(&self) -> Option<String> {
        match (self.chunks.len(), &self.incomplete) {
            (0, None) => None,
            (count, None) => Some(format!("chunks given up: {count}; `cairn fsck` names their objects")),
            (count, Some(_)) => Some(format!("chunks given up: {count} or more; `cairn fsck` names their objects")),
        }
    }

    /// Queues the lost chunks for repair, so that the status reports them at once.
    pub(super) async fn record(&self, client: &Client) {
        for chunks in self.chunks.chunk_by(|left, right| left.group == right.group).flat_map(|group| group.chunks(PAGE))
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

struct Search<'a> {
    client: &'a Client,
    map: &'a ClusterMap,
    new: &'a ClusterMap,
    seen: &'a Observation,
    removed: HashSet<DiskId>,
}

impl Search<'_> {
    /// Looks up the chunks in doubt: the damaged and queued ones if the other disks hold all the rest, or else all.
    async fn run(&self, lost: &mut Vec<ChunkId>) -> Result<(), S3Error> {
        let (seen, with_gaps) = (self.seen, self.seen.disks_with_gaps());
        let holds = |disk| seen.is_up(disk) && !self.removed.contains(&disk) && !with_gaps.contains(&disk);
        let is_covered = tolerance::covers_all_chunks(self.map, holds) && seen.why_unchecked().is_none();
        for group in self.map.metadata_groups() {
            // Pending writes may lack pieces too. Two expiries move all of them to the repair queue.
            if self.client.level() >= Level::V6 && self.client.read(group, queries::PendingWrites {}).await? > 0 {
                for _ in 0..2 {
                    while self.client.submit(group, pending::Expire {}).await?.is_ok_and(|progress| progress.more) {}
                }
            }
            let queue = self.client.read(group, queries::Repairs { limit: MAX_QUEUE }).await?;
            if is_covered && queue.len() < MAX_QUEUE as usize {
                let mut chunks: BTreeSet<ChunkId> = seen.named_chunks(group);
                chunks.extend(queue.iter().map(|entry| ChunkId { group, hash: entry.hash }));
                for page in Vec::from_iter(chunks).chunks(PAGE) {
                    lost.extend(self.lost_among(group, page.to_vec()).await?);
                }
                continue;
            }
            let mut after = None;
            while lost.len() < MAX_LOST {
                let query = queries::References { after, limit: PAGE as u32 };
                let hashes = self.client.read(group, query).await?;
                let Some(last) = hashes.last() else { break };
                after = Some(*last);
                lost.extend(
                    self.lost_among(group, hashes.into_iter().map(|hash| ChunkId { group, hash }).collect()).await?,
                );
            }
        }
        Ok(())
    }

    /// Looks up chunks as they would be after the removal. Repeats that while a chunk seems lost and a disk that is up
    /// has not responded; the search's timeout ends this.
    async fn locate_on_running_disks(&self, chunks: &[ChunkId]) -> Vec<Copies> {
        loop {
            let found = copies::locate_once(self.client, self.new, chunks, false).await;
            if !found.iter().any(|copies| self.is_in_doubt(copies)) {
                return found;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn is_in_doubt(&self, copies: &Copies) -> bool {
        let mut pieces = copies.assigned.iter().chain(&copies.elsewhere);
        !copies.is_recoverable()
            && pieces.any(|piece| piece.state == PieceState::Unreachable && self.seen.is_up(piece.disk))
    }

    async fn lost_among(&self, group: GroupId, chunks: Vec<ChunkId>) -> Result<Vec<ChunkId>, S3Error> {
        let mut chunks = restore::without_awaited(self.client, chunks).await?;
        // Twice, because a move or a conversion can hide a chunk from one lookup.
        for _ in 0..2 {
            let found = self.locate_on_running_disks(&chunks).await;
            chunks = found.iter().filter(|copies| !copies.is_recoverable()).map(|copies| copies.chunk).collect();
        }
        // Chunks that are lost already do not count.
        let found = copies::locate_once(self.client, self.map, &chunks, false).await;
        let depending = found.iter().filter(|copies| {
            let mut pieces = copies.assigned.iter().chain(&copies.elsewhere);
            (copies.is_recoverable() || copies.has(PieceState::Unreachable))
                && pieces.any(|piece| self.removed.contains(&piece.disk) && piece.state != PieceState::Missing)
        });
        let chunks: Vec<ChunkId> = depending.map(|copies| copies.chunk).collect();
        let needed = self.client.needed(group, chunks.iter().map(|chunk| chunk.hash).collect()).await?;
        Ok(chunks.into_iter().zip(needed).filter_map(|(chunk, is_needed)| is_needed.then_some(chunk)).collect())
    }
}

#[cfg(test)]
#[path = "removal_test.rs"]
mod tests;
