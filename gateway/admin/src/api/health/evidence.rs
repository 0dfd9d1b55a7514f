//! Finds the chunks that have fewer pieces than the placement tables suggest.
//!
//! A disk with a complete slot has a piece of every chunk in the slot's range, unless the chunk is queued for repair, or
//! the disk knows that it has lost or damaged pieces. So looking up those chunks finds the weakest one without a scan.

use std::collections::{BTreeSet, HashSet};

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_gateway_maintenance::copies::{self, ChunkPieces};
use cairn_storage_api::client::Client;
use cairn_storage_api::client::restore::{AwaitedChunks, find_awaited_chunks};
use cairn_storage_api::cluster::tolerance;
use cairn_storage_api::meta::queries;
use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ChunkId, ClusterLevel, DiskId, GroupId};

use futures::future::join_all;
use tokio::time::timeout;

use super::{ClusterObservation, DISK_TIMEOUT, GROUP_TIMEOUT};

/// The most entries of a group's repair queue that are looked up. The same limit applies to its corrupt chunks.
const MAX_EXAMINED_CHUNKS: usize = 1000;
/// The most chunks of a group that are read, because only a read explains why they were reported as damaged.
const MAX_VERIFIED_CHUNKS: usize = 4;

/// The result of looking up the chunks in doubt. Those that nothing needs, or a restore awaits, are not counted.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct SuspectChunkSummary {
    /// Whether the repair queues hold more than pieces in flight.
    pub has_repairs: bool,
    /// Chunks in which some block has no good copy on any disk, and that have too few intact shards.
    pub lost: u64,
    /// Chunks that the responding disks cannot restore, but that may have a piece on another.
    pub unreachable: u64,
    /// Chunks that have a corrupt piece and can be repaired.
    pub corrupt: u64,
    /// Chunks that were reported as damaged although all their pieces are listed as intact, and were not read.
    pub unexplained: u64,
    /// Chunks in doubt that were not looked up.
    pub skipped: u64,
    /// The tolerance of the weakest chunk that was looked up.
    pub weakest: Option<FailureTolerance>,
}

impl SuspectChunkSummary {
    fn merge(self, other: Self) -> Self {
        Self {
            has_repairs: self.has_repairs || other.has_repairs,
            lost: self.lost + other.lost,
            unreachable: self.unreachable + other.unreachable,
            corrupt: self.corrupt + other.corrupt,
            unexplained: self.unexplained + other.unexplained,
            skipped: self.skipped + other.skipped,
            weakest: self.weakest.into_iter().chain(other.weakest).reduce(FailureTolerance::weakest),
        }
    }
}

impl ClusterObservation {
    /// Returns the chunks of `group` of which a disk has listed a corrupt piece.
    fn corrupt_chunks(&self, group: GroupId) -> BTreeSet<ChunkId> {
        let corrupt_pieces = self.disk_conditions.values().flatten().flat_map(|condition| &condition.corrupt_sample);
        corrupt_pieces.map(|piece| piece.chunk_id()).filter(|chunk| chunk.group == group).collect()
    }

    /// Returns the chunks of `group` that a disk has named as corrupt or as lacking a piece, or that are overdue.
    pub fn reported_suspect_chunks(&self, group: GroupId) -> BTreeSet<ChunkId> {
        let incomplete = self
            .unfinished_disk_work()
            .flat_map(|(_, work)| &work.incomplete_chunks)
            .chain(&self.overdue_chunks)
            .copied();
        incomplete.filter(|chunk| chunk.group == group).chain(self.corrupt_chunks(group)).collect()
    }

    /// Returns the disks that may lack pieces of chunks which are neither queued for repair nor listed as corrupt.
    pub fn disks_with_gaps(&self) -> HashSet<DiskId> {
        let reports = self.reports.iter().flat_map(|report| &report.disks);
        let refilling = reports.filter(|disk| disk.work.is_refilling && self.has_chunks()).filter_map(|disk| disk.disk);
        let damaged = self.disk_conditions.iter().filter(|(_, condition)| {
            condition
                .as_ref()
                .is_some_and(|it| it.has_unqueued_loss || it.corrupt_copies > it.corrupt_sample.len() as u64)
        });
        refilling.chain(damaged.map(|(disk, _)| *disk)).collect()
    }

    /// Whether disks are down, and the others are not known to hold enough pieces of every chunk.
    pub(super) fn may_need_down_disks(&self) -> bool {
        if self.member_disks().all(|disk| self.is_up(disk.id)) {
            return false;
        }
        let with_gaps = self.disks_with_gaps();
        let has_all_pieces = |disk| self.is_up(disk) && !with_gaps.contains(&disk);
        self.suspects.unreachable > 0
            || self.has_chunks() && !tolerance::covers_all_chunks(&self.overview.map, has_all_pieces)
    }

    pub(super) fn is_audit_due(&self) -> bool {
        self.reports.iter().any(|report| report.is_audit_due)
    }

    /// Returns why chunks may lack pieces without being queued for repair or named, as the end of a sentence.
    pub fn unchecked_reason(&self) -> Option<String> {
        let map = &self.overview.map;
        if self.is_audit_due() {
            return Some("the recovered metadata has not been audited yet".to_owned());
        }
        if let Some(silent) =
            self.member_disks().find(|disk| self.is_up(disk.id) && !self.disk_conditions.contains_key(&disk.id))
        {
            return Some(format!("disk {} has not reported its damage", silent.id));
        }
        // A report names the node's gaps and its groups' voters. Older releases may be unable to collect reports.
        let is_unreported = |node| map.node(node).is_some() && self.reports.iter().all(|report| report.node != node);
        if self.level >= ClusterLevel::V6
            && let Some(silent) = self.overview.nodes.iter().find(|node| node.up && is_unreported(node.id))
        {
            return Some(format!("node {} has not reported its state", silent.id));
        }
        if self.unfinished_disk_work().any(|(_, work)| work.incomplete > work.incomplete_chunks.len() as u64) {
            return Some("disks have found more incomplete chunks than they can report".to_owned());
        }
        (!map.layout.uses_ranges() && self.is_checking_placement())
            .then(|| "the disks are checking their chunks after a change of the cluster".to_owned())
    }
}

/// Looks up the chunks that disks report as corrupt or incomplete and, if `has_repairs`, the oldest entries of the repair queues.
pub(super) async fn examine_suspect_chunks(
    client: &Client,
    observation: &ClusterObservation,
    has_repairs: bool,
) -> SuspectChunkSummary {
    let groups = observation.overview.map.metadata_groups().map(|group| async move {
        let corrupt = observation.corrupt_chunks(group);
        let suspect_chunks = observation.reported_suspect_chunks(group);
        let statistics = observation.statistics.get(&group).filter(|_| has_repairs);
        let queued = statistics.map_or(0, |statistics| statistics.queued_repairs);
        if suspect_chunks.is_empty() && queued == 0 {
            return SuspectChunkSummary::default();
        }
        let fallback = SuspectChunkSummary {
            corrupt: corrupt.len() as u64,
            skipped: suspect_chunks.len() as u64 + queued,
            ..SuspectChunkSummary::default()
        };
        let summary = timeout(GROUP_TIMEOUT, examine_group(client, observation, group, suspect_chunks, queued)).await;
        summary.ok().flatten().unwrap_or(fallback)
    });
    join_all(groups)
        .await
        .into_iter()
        .fold(SuspectChunkSummary { has_repairs, ..SuspectChunkSummary::default() }, SuspectChunkSummary::merge)
}

/// Returns `None` if the Raft group does not respond.
async fn examine_group(
    client: &Client,
    observation: &ClusterObservation,
    group: GroupId,
    suspect_chunks: BTreeSet<ChunkId>,
    queued: u64,
) -> Option<SuspectChunkSummary> {
    let map = &*observation.overview.map;
    let skipped = suspect_chunks.len().saturating_sub(MAX_EXAMINED_CHUNKS) as u64
        + queued.saturating_sub(MAX_EXAMINED_CHUNKS as u64);
    let mut chunks: BTreeSet<_> = suspect_chunks.into_iter().take(MAX_EXAMINED_CHUNKS).collect();
    let mut reported_damaged = HashSet::new();
    if queued > 0 {
        let query = queries::Repairs { limit: MAX_EXAMINED_CHUNKS as u32 };
        let entries = client.read(group, query).await.ok()?;
        chunks.extend(entries.iter().map(|entry| ChunkId { group, hash: entry.hash }));
        reported_damaged.extend(entries.iter().filter(|entry| entry.known.is_empty()).map(|entry| entry.hash));
    }
    let awaited = match observation.restore {
        Ok(Some(_)) => {
            find_awaited_chunks(client, group, chunks.iter().map(|chunk| chunk.hash).collect()).await.ok()?
        }
        _ => AwaitedChunks::NoRestore,
    };
    let chunks: Vec<ChunkId> = chunks.into_iter().filter(|chunk| !awaited.contains(&chunk.hash)).collect();
    let located = copies::locate_pieces(client, map, &chunks, false).await;
    let needed = client.query_which_chunks_needed(group, chunks.iter().map(|chunk| chunk.hash).collect()).await.ok()?;
    let needed = located.into_iter().zip(needed).filter_map(|(copies, is_needed)| is_needed.then_some(copies));
    let is_suspect = |copies: &ChunkPieces| {
        let looks_intact = copies.assigned.iter().all(|piece| piece.state == PieceState::Whole);
        looks_intact
            && !copies.has_piece_in_state(PieceState::Unreachable)
            && reported_damaged.contains(&copies.chunk.hash)
    };
    // A piece that gives I/O errors is still listed, and a repaired chunk stays queued until its batch is done.
    let (suspects, mut located): (Vec<_>, Vec<_>) = needed.partition(is_suspect);
    let suspects: Vec<ChunkId> = suspects.iter().map(|copies| copies.chunk).collect();
    let mut unexplained = suspects.len() as u64;
    if (1..=MAX_VERIFIED_CHUNKS).contains(&suspects.len())
        && let Ok(verified) = timeout(DISK_TIMEOUT, copies::locate_pieces(client, map, &suspects, true)).await
    {
        located.extend(verified);
        unexplained = 0;
    }
    let summaries = located.iter().map(|copies| {
        let is_recoverable = copies.is_recoverable();
        let may_be_elsewhere = copies.has_piece_in_state(PieceState::Unreachable);
        SuspectChunkSummary {
            lost: (!is_recoverable && !may_be_elsewhere && awaited != AwaitedChunks::Unknown).into(),
            unreachable: (!is_recoverable && may_be_elsewhere).into(),
            corrupt: (is_recoverable
                && (!copies.is_readable()
                    || copies.has_piece_in_state(PieceState::Corrupt)
                    || copies.has_piece_in_state(PieceState::Unreadable)))
            .into(),
            weakest: Some(copies.tolerance(map).unwrap_or_default()),
            ..SuspectChunkSummary::default()
        }
    });
    Some(summaries.fold(
        SuspectChunkSummary { skipped, unexplained, ..SuspectChunkSummary::default() },
        SuspectChunkSummary::merge,
    ))
}
