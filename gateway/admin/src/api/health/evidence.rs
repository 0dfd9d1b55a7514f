//! Finds the chunks that have fewer pieces than the placement tables suggest.
//!
//! A disk with a complete slot has a piece of every chunk in the slot's range, unless the chunk is queued for repair, or
//! the disk knows that it has lost or damaged pieces. So looking up those chunks finds the weakest one without a scan.

use std::collections::{BTreeSet, HashSet};

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_gateway_maintenance::copies::{self, Copies};
use cairn_storage_api::client::Client;
use cairn_storage_api::client::restore::{AwaitedChunks, awaited_chunks};
use cairn_storage_api::cluster::tolerance;
use cairn_storage_api::meta::queries;
use cairn_storage_base::placement::Tolerance;
use cairn_storage_base::types::{ChunkId, DiskId, GroupId, Level};

use futures::future::join_all;
use tokio::time::timeout;

use super::{DISK_TIMEOUT, GROUP_TIMEOUT, Observation};

/// The most entries of a group's repair queue that are looked up. The same limit applies to its corrupt chunks.
const MAX_EXAMINED: usize = 1000;
/// The most chunks of a group that are read, because only a read explains why they were reported as damaged.
const MAX_VERIFIED: usize = 4;

/// The result of looking up the chunks in doubt. Those that nothing needs, or a restore awaits, are not counted.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Examined {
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
    pub weakest: Option<Tolerance>,
}

impl Examined {
    fn add(self, other: Self) -> Self {
        Self {
            has_repairs: self.has_repairs || other.has_repairs,
            lost: self.lost + other.lost,
            unreachable: self.unreachable + other.unreachable,
            corrupt: self.corrupt + other.corrupt,
            unexplained: self.unexplained + other.unexplained,
            skipped: self.skipped + other.skipped,
            weakest: self.weakest.into_iter().chain(other.weakest).reduce(Tolerance::weakest),
        }
    }
}

impl Observation {
    /// Returns the chunks of `group` of which a disk has listed a corrupt piece.
    fn corrupt_chunks(&self, group: GroupId) -> BTreeSet<ChunkId> {
        let listed = self.conditions.values().flatten().flat_map(|condition| &condition.corrupt_sample);
        listed.map(|piece| piece.chunk()).filter(|chunk| chunk.group == group).collect()
    }

    /// Returns the chunks of `group` that a disk has named as corrupt or as lacking a piece, or that are overdue.
    pub fn named_chunks(&self, group: GroupId) -> BTreeSet<ChunkId> {
        let incomplete = self.work().flat_map(|(_, work)| &work.incomplete_chunks).chain(&self.overdue).copied();
        incomplete.filter(|chunk| chunk.group == group).chain(self.corrupt_chunks(group)).collect()
    }

    /// Returns the disks that may lack pieces of chunks which are neither queued for repair nor listed as corrupt.
    pub fn disks_with_gaps(&self) -> HashSet<DiskId> {
        let reports = self.reports.iter().flat_map(|report| &report.disks);
        let refilling = reports.filter(|disk| disk.work.is_refilling && self.has_chunks()).filter_map(|disk| disk.disk);
        let damaged = self.conditions.iter().filter(|(_, condition)| {
            condition
                .as_ref()
                .is_some_and(|it| it.has_unqueued_loss || it.corrupt_copies > it.corrupt_sample.len() as u64)
        });
        refilling.chain(damaged.map(|(disk, _)| *disk)).collect()
    }

    /// Whether disks are down, and the others are not known to hold enough pieces of every chunk.
    pub(super) fn may_need_down_disks(&self) -> bool {
        if self.members().all(|disk| self.is_up(disk.id)) {
            return false;
        }
        let with_gaps = self.disks_with_gaps();
        let holds = |disk| self.is_up(disk) && !with_gaps.contains(&disk);
        self.examined.unreachable > 0 || self.has_chunks() && !tolerance::covers_all_chunks(&self.overview.map, holds)
    }

    pub(super) fn is_audit_due(&self) -> bool {
        self.reports.iter().any(|report| report.is_audit_due)
    }

    /// Returns why chunks may lack pieces without being queued for repair or named, as the end of a sentence.
    pub fn why_unchecked(&self) -> Option<String> {
        let map = &self.overview.map;
        if self.is_audit_due() {
            return Some("the recovered metadata has not been audited yet".to_owned());
        }
        if let Some(silent) = self.members().find(|disk| self.is_up(disk.id) && !self.conditions.contains_key(&disk.id))
        {
            return Some(format!("disk {} has not reported its damage", silent.id));
        }
        // A report names the node's gaps and its groups' voters. Older releases may be unable to collect reports.
        let is_unreported = |node| map.node(node).is_some() && self.reports.iter().all(|report| report.node != node);
        if self.level >= Level::V6
            && let Some(silent) = self.overview.nodes.iter().find(|node| node.up && is_unreported(node.id))
        {
            return Some(format!("node {} has not reported its state", silent.id));
        }
        if self.work().any(|(_, work)| work.incomplete > work.incomplete_chunks.len() as u64) {
            return Some("disks have found more incomplete chunks than they can report".to_owned());
        }
        (!map.layout.uses_ranges() && self.is_checking())
            .then(|| "the disks are checking their chunks after a change of the cluster".to_owned())
    }
}

/// Looks up the chunks that disks report as corrupt or incomplete and, if `has_repairs`, the oldest entries of the repair queues.
pub(super) async fn examine(client: &Client, observation: &Observation, has_repairs: bool) -> Examined {
    let groups = observation.overview.map.metadata_groups().map(|group| async move {
        let corrupt = observation.corrupt_chunks(group);
        let named = observation.named_chunks(group);
        let statistics = observation.statistics.get(&group).filter(|_| has_repairs);
        let queued = statistics.map_or(0, |statistics| statistics.queued_repairs);
        if named.is_empty() && queued == 0 {
            return Examined::default();
        }
        let unexamined =
            Examined { corrupt: corrupt.len() as u64, skipped: named.len() as u64 + queued, ..Examined::default() };
        let examined = timeout(GROUP_TIMEOUT, examine_group(client, observation, group, named, queued)).await;
        examined.ok().flatten().unwrap_or(unexamined)
    });
    join_all(groups).await.into_iter().fold(Examined { has_repairs, ..Examined::default() }, Examined::add)
}

/// Returns `None` if the Raft group does not respond.
async fn examine_group(
    client: &Client,
    observation: &Observation,
    group: GroupId,
    named: BTreeSet<ChunkId>,
    queued: u64,
) -> Option<Examined> {
    let map = &*observation.overview.map;
    let skipped = named.len().saturating_sub(MAX_EXAMINED) as u64 + queued.saturating_sub(MAX_EXAMINED as u64);
    let (mut chunks, mut reported): (BTreeSet<_>, _) = (named.into_iter().take(MAX_EXAMINED).collect(), HashSet::new());
    if queued > 0 {
        let query = queries::Repairs { limit: MAX_EXAMINED as u32 };
        let entries = client.read(group, query).await.ok()?;
        chunks.extend(entries.iter().map(|entry| ChunkId { group, hash: entry.hash }));
        reported.extend(entries.iter().filter(|entry| entry.known.is_empty()).map(|entry| entry.hash));
    }
    let awaited = match observation.restore {
        Ok(Some(_)) => awaited_chunks(client, group, chunks.iter().map(|chunk| chunk.hash).collect()).await.ok()?,
        _ => AwaitedChunks::NoRestore,
    };
    let chunks: Vec<ChunkId> = chunks.into_iter().filter(|chunk| !awaited.contains(&chunk.hash)).collect();
    let found = copies::locate(client, map, &chunks, false).await;
    let needed = client.needed(group, chunks.iter().map(|chunk| chunk.hash).collect()).await.ok()?;
    let needed = found.into_iter().zip(needed).filter_map(|(copies, is_needed)| is_needed.then_some(copies));
    let is_suspect = |copies: &Copies| {
        let looks_intact = copies.assigned.iter().all(|piece| piece.state == PieceState::Whole);
        looks_intact && !copies.has(PieceState::Unreachable) && reported.contains(&copies.chunk.hash)
    };
    // A piece that gives I/O errors is still listed, and a repaired chunk stays queued until its batch is done.
    let (suspects, mut found): (Vec<_>, Vec<_>) = needed.partition(is_suspect);
    let suspects: Vec<ChunkId> = suspects.iter().map(|copies| copies.chunk).collect();
    let mut unexplained = suspects.len() as u64;
    if (1..=MAX_VERIFIED).contains(&suspects.len())
        && let Ok(verified) = timeout(DISK_TIMEOUT, copies::locate(client, map, &suspects, true)).await
    {
        found.extend(verified);
        unexplained = 0;
    }
    let each = found.iter().map(|copies| {
        let (is_recoverable, may_be_elsewhere) = (copies.is_recoverable(), copies.has(PieceState::Unreachable));
        Examined {
            lost: (!is_recoverable && !may_be_elsewhere && awaited != AwaitedChunks::Unknown).into(),
            unreachable: (!is_recoverable && may_be_elsewhere).into(),
            corrupt: (is_recoverable
                && (!copies.is_readable() || copies.has(PieceState::Corrupt) || copies.has(PieceState::Unreadable)))
            .into(),
            weakest: Some(copies.tolerance(map).unwrap_or_default()),
            ..Examined::default()
        }
    });
    Some(each.fold(Examined { skipped, unexplained, ..Examined::default() }, Examined::add))
}
