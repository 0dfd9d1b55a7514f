//! Queries the disks for the state of chunk copies, on behalf of `explain` and `fsck`.

use std::collections::{HashMap, HashSet};

use cairn_storage_api::client::blocks::can_rebuild;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::placement;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState};
use futures::{StreamExt, stream};

/// The number of copies read concurrently.
const READS_AT_A_TIME: usize = 8;

/// The state of a chunk's copy on one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copy {
    /// The copy exists and, if it was verified, is intact.
    Whole,
    Missing,
    /// The copy is damaged. The disk keeps the copy, and serves its good blocks, until it is replaced.
    Corrupt,
    /// Reading the copy gave an I/O error. The disk keeps the copy until it is replaced.
    Unreadable,
    /// The disk does not respond.
    Unreachable,
}

impl Copy {
    pub fn name(self) -> &'static str {
        match self {
            Self::Whole => "whole",
            Self::Missing => "missing",
            Self::Corrupt => "corrupt",
            Self::Unreadable => "unreadable",
            Self::Unreachable => "unreachable",
        }
    }
}

/// The copies found of a chunk. `homes` are its assigned disks. Other disks are queried only if no assigned disk has an
/// intact copy, and are listed in `elsewhere` unless they report the chunk missing.
#[derive(Debug)]
pub struct Copies {
    pub chunk: ChunkId,
    pub homes: Vec<(DiskId, Copy)>,
    pub elsewhere: Vec<(DiskId, Copy)>,
    /// For each corrupt copy, a bit mask of its bad 64 KiB blocks.
    pub bad_blocks: Vec<u128>,
}

impl Copies {
    fn all(&self) -> impl Iterator<Item = (DiskId, Copy)> {
        self.homes.iter().chain(&self.elsewhere).copied()
    }

    pub fn has(&self, copy: Copy) -> bool {
        self.all().any(|(_, found)| found == copy)
    }

    /// Whether a copy was read and found bad.
    pub fn is_damaged(&self) -> bool {
        self.has(Copy::Corrupt) || self.has(Copy::Unreadable)
    }

    /// Whether there is an intact copy, or a good copy of every block.
    pub fn is_recoverable(&self) -> bool {
        self.has(Copy::Whole) || can_rebuild(self.bad_blocks.iter().copied())
    }

    /// The disks that have an intact copy.
    pub fn holders(&self) -> impl Iterator<Item = DiskId> {
        self.all().filter(|(_, found)| *found == Copy::Whole).map(|(disk, _)| disk)
    }
}

/// Queries the assigned disks of each chunk and, if none has an intact copy, the other disks. With `verify`, each disk
/// reads and verifies its copies. Pass at most a few thousand chunks.
pub async fn locate(client: &Client, map: &ClusterMap, chunks: &[ChunkId], verify: bool) -> Vec<Copies> {
    let homes: Vec<Vec<DiskId>> = chunks.iter().map(|chunk| placement::homes(chunk, map)).collect();
    let asked = chunks.iter().zip(&homes).flat_map(|(chunk, homes)| homes.iter().map(move |home| (*home, *chunk)));
    let mut bad_blocks = HashMap::new();
    let mut found = query_copies(client, asked.collect(), verify, &mut bad_blocks).await;
    let mut all: Vec<Copies> = chunks
        .iter()
        .zip(homes)
        .map(|(chunk, homes)| {
            let mut state = |disk| found.remove(&(disk, *chunk)).unwrap_or(Copy::Unreachable);
            Copies {
                chunk: *chunk,
                homes: homes.into_iter().map(|disk| (disk, state(disk))).collect(),
                elsewhere: Vec::new(),
                bad_blocks: Vec::new(),
            }
        })
        .collect();

    let nowhere: HashSet<ChunkId> =
        all.iter().filter(|copies| !copies.has(Copy::Whole)).map(|copies| copies.chunk).collect();
    if !nowhere.is_empty() {
        let others = map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| disk.id);
        let is_home = |disk: DiskId, chunk: &ChunkId| placement::homes(chunk, map).contains(&disk);
        let pairs = others.flat_map(|disk| nowhere.iter().map(move |chunk| (disk, *chunk)));
        let pairs = pairs.filter(|(disk, chunk)| !is_home(*disk, chunk)).collect();
        for ((disk, chunk), copy) in query_copies(client, pairs, verify, &mut bad_blocks).await {
            if let Some(copies) = all.iter_mut().find(|copies| copies.chunk == chunk && copy != Copy::Missing) {
                copies.elsewhere.push((disk, copy));
            }
        }
    }
    for copies in &mut all {
        copies.bad_blocks = bad_blocks.get(&copies.chunk).cloned().unwrap_or_default();
    }
    all
}

/// Returns the state of each chunk on the disk it is paired with. Adds the bad-block masks of corrupt copies to
/// `bad_blocks`.
async fn query_copies(
    client: &Client,
    pairs: Vec<(DiskId, ChunkId)>,
    verify: bool,
    bad_blocks: &mut HashMap<ChunkId, Vec<u128>>,
) -> HashMap<(DiskId, ChunkId), Copy> {
    let mut found = survey(client, pairs).await;
    if verify {
        let is_there = |copy: &Copy| matches!(copy, Copy::Whole | Copy::Corrupt);
        let there: Vec<_> = found.iter().filter(|(_, (copy, _))| is_there(copy)).map(|(place, _)| *place).collect();
        let reads = stream::iter(there.into_iter().map(|place| async move { (place, read(client, place).await) }));
        let read: Vec<_> = reads.buffer_unordered(READS_AT_A_TIME).collect().await;
        // The disks now know which blocks are bad.
        let corrupt = read.iter().filter(|(_, copy)| *copy == Copy::Corrupt).map(|(place, _)| *place).collect();
        let masks = survey(client, corrupt).await;
        for (place, copy) in read {
            found.insert(place, (copy, masks.get(&place).and_then(|(_, mask)| *mask)));
        }
    }
    for ((_, chunk), (_, mask)) in &found {
        if let Some(mask) = mask {
            bad_blocks.entry(*chunk).or_default().push(*mask);
        }
    }
    found.into_iter().map(|(place, (copy, _))| (place, copy)).collect()
}

/// Queries the disks for each copy's recorded state and, if the copy is corrupt, its bad blocks. Reads no chunk data.
async fn survey(client: &Client, pairs: Vec<(DiskId, ChunkId)>) -> HashMap<(DiskId, ChunkId), (Copy, Option<u128>)> {
    let mut by_disk: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
    for (disk, chunk) in pairs {
        by_disk.entry(disk).or_default().push(chunk);
    }
    let disks = by_disk.into_iter().map(|(disk, chunks)| async move {
        let states = survey_disk(client, disk, &chunks).await;
        let states = states.unwrap_or_else(|| vec![(Copy::Unreachable, None); chunks.len()]);
        chunks.into_iter().map(|chunk| (disk, chunk)).zip(states).collect::<Vec<_>>()
    });
    futures::future::join_all(disks).await.into_iter().flatten().collect()
}

async fn survey_disk(client: &Client, disk: DiskId, chunks: &[ChunkId]) -> Option<Vec<(Copy, Option<u128>)>> {
    let service = client.repair_disk(disk).filter(|_| client.is_up(disk))?;
    // In this order a copy that is repaired meanwhile appears in at least one of the two responses.
    let damaged = service.damaged(chunks.to_vec()).await.ok().filter(|all| all.len() == chunks.len())?;
    let stats = service.stat(chunks.to_vec()).await.ok().filter(|all| all.len() == chunks.len())?;
    let states = stats.into_iter().zip(damaged).map(|found| match found {
        (Some(_), _) => (Copy::Whole, None),
        (None, Some(damaged)) => (Copy::Corrupt, Some(damaged.bad_blocks)),
        (None, None) => (Copy::Missing, None),
    });
    Some(states.collect())
}

async fn read(client: &Client, (disk, chunk): (DiskId, ChunkId)) -> Copy {
    let Some(service) = client.repair_disk(disk) else { return Copy::Unreachable };
    match service.verify(chunk).await {
        Ok(()) => Copy::Whole,
        Err(DiskError::NotFound) => Copy::Missing,
        Err(DiskError::Corrupt) => Copy::Corrupt,
        Err(DiskError::Unreadable(_)) => Copy::Unreadable,
        Err(_) => Copy::Unreachable,
    }
}
