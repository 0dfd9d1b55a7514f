//! Processes the repair queue of each Raft group that this node leads: queries a chunk's assigned disks, and sends a
//! verified copy to those that lack one. A chunk without an intact copy is rebuilt from the good blocks of its damaged
//! copies. A chunk that cannot be rebuilt stays queued while an object needs it, unless a restore awaits it. `coded`
//! handles the chunks of a cluster that has shards.
//!
//! # Invariants
//! - Known damage keeps the status `degraded` for as long as an object or an upload needs the chunk.
//! - A queued repair that waits for a down disk reads nothing.

mod coded;
mod mismatch;
mod pending;
mod rebuild_stripe;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_api::client::restore::awaited_chunks;
use cairn_storage_api::client::{DiskError, RepairService, ServiceError};
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::meta::{Command, UnexpectedResponse, queries};
use cairn_storage_api::status::Stat;
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Form, GroupId, MAX_CHUNK_LEN, UnixMillis, now_ms};
use cairn_storage_base::{placement, timer};
use cairn_storage_erasure::locate::{Located, Search, locate};
use futures::StreamExt;
use parking_lot::Mutex;

use crate::plan::{CopyState, RepairWork, need};
use crate::rebuild::{checked, rebuild};
use crate::{RepairOptions, World};

/// Maximum number of repair queue entries processed in one round.
const PAGE: u32 = 1000;
/// Pauses after a round over the repair queues that made progress, found no work, or was blocked.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
const IDLE_PAUSE: Duration = Duration::from_secs(1);
const STUCK_PAUSE: Duration = Duration::from_secs(5);

/// When this node first saw each chunk hash in a Raft group's repair queue. Every scan of an assigned disk requeues a
/// waiting chunk with a new timestamp, so without this record the entry might never become old enough to be processed.
type FirstSeen = HashMap<[u8; 32], Instant>;
/// How long, and for how many chunks, [`FirstSeen`] keeps these times, including those of entries that have dropped off
/// the queue's first page. Requeueing more entries than that takes longer than an entry has to wait anyway.
const FIRST_SEEN_TTL: Duration = Duration::from_secs(60);
const MAX_SEEN: usize = 16 * PAGE as usize;

/// The waiting entries whose pieces were verified after a report of damage, each with the time at which it was queued.
/// The time is `None` after this node has requeued the entry itself.
type Verified = Mutex<HashMap<ChunkId, Option<UnixMillis>>>;

pub async fn run(world: Arc<dyn World>, options: RepairOptions) {
    tokio::join!(process_queues(world.clone(), options), pending::expire_writes(&*world));
}

async fn process_queues(world: Arc<dyn World>, options: RepairOptions) {
    let mut seen: HashMap<GroupId, FirstSeen> = HashMap::new();
    let verified = Verified::default();
    loop {
        let map = world.client().map();
        let (mut busy, mut stuck) = (false, false);
        for group in map.metadata_groups() {
            if !world.leads(group) {
                seen.remove(&group);
                continue;
            }
            let heal = Heal { world: &*world, options: &options, map: &map, group, verified: &verified };
            match heal.round(seen.entry(group).or_default()).await {
                Ok(Round { settled, waiting }) => {
                    busy |= settled > 0;
                    stuck |= waiting > 0;
                }
                Err(error) => tracing::debug!(%group, %error, "repair round failed; will retry"),
            }
        }
        tokio::time::sleep(match (busy, stuck) {
            (true, _) => BUSY_PAUSE,
            (false, false) => timer::until_next(IDLE_PAUSE),
            (false, true) => STUCK_PAUSE,
        })
        .await;
    }
}

struct Heal<'a> {
    world: &'a dyn World,
    options: &'a RepairOptions,
    map: &'a ClusterMap,
    group: GroupId,
    verified: &'a Verified,
}

/// The outcome of processing one repair queue entry.
enum End {
    Done,
    /// An assigned disk is down, or no copy is readable right now. Holds the error, if any.
    Waits(Option<DiskError>),
    /// The disks that are up have no good copy of some block.
    NoSource(DiskError),
}

impl End {
    /// The outcome of a failure to read or store a chunk.
    fn failed(error: DiskError) -> Self {
        match error {
            DiskError::NotFound | DiskError::Corrupt => Self::NoSource(error),
            _ => Self::Waits(Some(error)),
        }
    }
}

/// How many repair queue entries a round finished, and how many stay queued.
#[derive(Default)]
struct Round {
    settled: usize,
    waiting: usize,
}

impl Heal<'_> {
    /// Processes the oldest entries of the Raft group's repair queue.
    async fn round(&self, seen: &mut FirstSeen) -> Result<Round, ServiceError> {
        let client = self.world.client();
        let entries = client.read(self.group, queries::Repairs { limit: PAGE }).await?;
        let now = now_ms();
        let is_full = entries.len() >= PAGE as usize;
        seen.retain(|_, since| since.elapsed() < FIRST_SEEN_TTL);
        if seen.len() + entries.len() > MAX_SEEN {
            seen.clear();
        }
        for entry in &entries {
            seen.entry(entry.hash).or_insert_with(Instant::now);
        }
        let old = |entry: &RepairEntry| {
            let seen_for = seen.get(&entry.hash).map_or(Duration::ZERO, Instant::elapsed);
            now.saturating_sub(entry.queued_ms).max(seen_for.as_millis() as u64) >= self.options.settle_ms
        };
        let entries: Vec<_> = entries.into_iter().filter(old).collect();
        if entries.is_empty() {
            return Ok(Round::default());
        }
        let entries = self.with_needs(entries).await?;
        let mut done: Vec<([u8; 32], UnixMillis)> = Vec::new();
        let (mut waiting, mut lost) = (Vec::new(), Vec::new());
        let mut failure = None;
        let referenced = entries.iter().filter(|(_, need)| need.is_some() && self.has_shards());
        let chunks: Vec<ChunkId> = referenced.map(|(entry, _)| self.chunk(entry)).collect();
        let located = locate(client, self.map, &chunks, Search::Rows).await;
        let mut located: HashMap<_, _> = chunks.into_iter().zip(located).collect();
        let window = &self.world.pace().window();
        let mut ends = futures::stream::iter(entries)
            .map(|(entry, need): (RepairEntry, Option<RepairWork>)| {
                let located = located.remove(&self.chunk(&entry));
                async move {
                    let Some(need) = need else { return (End::Done, entry) };
                    let _memory = window.reserve(memory_for(&need, located.as_ref())).await;
                    let priority = Priority::of_repair(self.spare_pieces(&need, located.as_ref()));
                    let end = match located {
                        None => priority.scope(self.settle(&entry, need, None)).await,
                        Some(located) => priority.scope(self.settle_coded(&entry, need, located)).await,
                    };
                    (end, entry)
                }
            })
            .buffer_unordered(self.options.copies_at_a_time.max(1));
        while let Some((end, entry)) = ends.next().await {
            self.note_verified(&entry, &end);
            match end {
                // A disk that got a slot meanwhile may have listed its source before that had the piece.
                End::Done if self.is_reassigned(&entry) => waiting.push(entry),
                End::Done => {
                    seen.remove(&entry.hash);
                    done.push((entry.hash, entry.queued_ms));
                }
                End::Waits(error) => {
                    failure = failure.or(error);
                    waiting.push(entry);
                }
                End::NoSource(error) => lost.push((entry, error)),
            }
        }
        drop(ends);
        // A deleted object's manifest references its chunks for hours, but they no longer need repair.
        let hashes: Vec<_> = lost.iter().map(|(entry, _)| entry.hash).collect();
        let needed = client.needed(self.group, hashes.clone()).await;
        let awaited = awaited_chunks(client, self.group, hashes).await;
        for (at, (entry, error)) in lost.into_iter().enumerate() {
            let is_awaited = awaited.as_ref().is_ok_and(|awaited| awaited.contains(&entry.hash));
            if is_awaited || needed.as_ref().is_ok_and(|needed| needed.get(at) == Some(&false)) {
                seen.remove(&entry.hash);
                done.push((entry.hash, entry.queued_ms));
            } else {
                failure = failure.or(Some(error));
                waiting.push(entry);
            }
        }
        if let Some(error) = failure {
            tracing::warn!(group = %self.group, chunks = waiting.len(), %error, "chunks cannot be repaired yet");
        }
        let round = Round { settled: done.len(), waiting: waiting.len() };
        if !done.is_empty() {
            metrics::counter!("cairn_repairs_finished_total").increment(done.len() as u64);
            self.world.pace().settled(done.len() as u64);
            self.command(Command::FinishRepair { done }).await?;
        } else if is_full {
            // All entries are blocked. Requeue them so that later ones get a turn.
            let mut by_known: HashMap<Vec<DiskId>, Vec<[u8; 32]>> = HashMap::new();
            for entry in waiting {
                self.verified.lock().entry(self.chunk(&entry)).and_modify(|queued_ms| *queued_ms = None);
                by_known.entry(entry.known).or_default().push(entry.hash);
            }
            for (known, hashes) in by_known {
                self.command(Command::QueueRepair { hashes, known }).await?;
            }
        }
        Ok(round)
    }

    /// Returns how many more of its pieces a chunk could lose.
    fn spare_pieces(&self, copies: &RepairWork, located: Option<&Located>) -> isize {
        let Some(located) = located else {
            return self.map.copies() as isize - copies.missing.len() as isize - isize::from(copies.waits) - 1;
        };
        let spare = |form| located.of(form).count() - pieces_to_read(form);
        located.readable_forms().into_iter().map(spare).max().unwrap_or(0) as isize
    }

    /// Whether any chunk may be stored as shards.
    fn has_shards(&self) -> bool {
        self.map.layout.shards.is_some() || !self.map.layout.retiring.is_empty()
    }

    /// Whether a newer cluster map has given the chunk another form or row.
    fn is_reassigned(&self, entry: &RepairEntry) -> bool {
        let chunk = self.chunk(entry);
        self.world.client().map().layout.assignment_epoch(&chunk) != self.map.layout.assignment_epoch(&chunk)
    }

    /// Remembers an entry that waits only for a disk that is down or full, and forgets any other.
    fn note_verified(&self, entry: &RepairEntry, end: &End) {
        let mut verified = self.verified.lock();
        if verified.len() >= MAX_SEEN {
            verified.clear();
        }
        if self.map.layout.uses_ranges()
            && entry.known.is_empty()
            && matches!(end, End::Waits(None | Some(DiskError::Full)))
        {
            verified.insert(self.chunk(entry), Some(entry.queued_ms));
        } else {
            verified.remove(&self.chunk(entry));
        }
    }

    async fn command(&self, command: Command) -> Result<(), ServiceError> {
        if let Err(rejection) = self.world.client().submit(self.group, command).await? {
            tracing::warn!(group = %self.group, %rejection, "a group rejected a repair command");
        }
        Ok(())
    }

    /// Determines the repair work for each queue entry. A chunk that no manifest references gets `None`.
    async fn with_needs(
        &self,
        entries: Vec<RepairEntry>,
    ) -> Result<Vec<(RepairEntry, Option<RepairWork>)>, ServiceError> {
        let hashes: Vec<_> = entries.iter().map(|entry| entry.hash).collect();
        let count = hashes.len();
        let referenced = self.world.client().read(self.group, queries::Referenced { hashes }).await?;
        if referenced.len() != count {
            return Err(UnexpectedResponse("Referenced").into());
        }
        let homes: Vec<Vec<DiskId>> =
            entries.iter().map(|entry| placement::homes(&self.chunk(entry), self.map)).collect();
        let states = self.stat_on_assigned_disks(&entries, &homes).await;
        let needs = entries.into_iter().zip(homes).zip(referenced).enumerate().map(|(at, ((entry, homes), live))| {
            let state = |home: &DiskId| (*home, states.get(&(at, *home)).copied().unwrap_or(CopyState::Down));
            let states: Vec<_> = homes.iter().map(state).collect();
            let need = live.then(|| need(&states, &entry.known, entry.queued_ms));
            (entry, need)
        });
        Ok(needs.collect())
    }

    /// Queries the state of the chunks on their assigned disks, with one request per disk.
    async fn stat_on_assigned_disks(
        &self,
        entries: &[RepairEntry],
        homes: &[Vec<DiskId>],
    ) -> HashMap<(usize, DiskId), CopyState> {
        let mut questions: HashMap<DiskId, Vec<usize>> = HashMap::new();
        for (at, homes) in homes.iter().enumerate() {
            for home in homes {
                questions.entry(*home).or_default().push(at);
            }
        }
        let mut states = HashMap::new();
        for (disk, places) in questions {
            let Some(service) = self.world.repair_disk(disk) else { continue };
            let chunks = places.iter().filter_map(|at| entries.get(*at)).map(|entry| self.chunk(entry)).collect();
            match service.stat(chunks).await {
                Ok(stats) => states.extend(
                    places
                        .into_iter()
                        .zip(stats)
                        .map(|(at, stat)| ((at, disk), stat.map_or(CopyState::Missing, CopyState::Has))),
                ),
                Err(error) => tracing::debug!(%disk, %error, "failed to query an assigned disk"),
            }
        }
        states
    }

    /// Verifies the doubtful pieces, and counts the bad ones as missing. Under placement by ranges, an entry that waits
    /// for a disk is verified only once after each report of damage, and again before it is finished.
    async fn verify_doubtful(&self, entry: &RepairEntry, need: &mut RepairWork, id_on: impl Fn(DiskId) -> ChunkId) {
        let doubtful = std::mem::take(&mut need.doubtful);
        let verified_at = self.verified.lock().get(&self.chunk(entry)).copied();
        let was_verified = verified_at.is_some_and(|at| at.is_none_or(|at| at == entry.queued_ms));
        if self.map.layout.uses_ranges() && need.waits && (was_verified || !entry.known.is_empty()) {
            return;
        }
        for disk in doubtful {
            let verified = match self.world.repair_disk(disk) {
                Some(service) => match service.verify(id_on(disk)).await {
                    // A bad sector can take longer to fail than background work may wait.
                    Err(DiskError::Busy) => Priority::scope_if(None, service.verify(id_on(disk))).await,
                    verified => verified,
                },
                None => Err(DiskError::Unavailable("the disk went down".to_owned())),
            };
            match verified {
                Ok(()) => {}
                Err(DiskError::Busy) => need.waits = true,
                // A put replaces a copy that cannot be read, too.
                Err(_) => need.missing.push(disk),
            }
        }
    }

    /// Completes the chunk's copies. `data` has its bytes, if they were read already.
    async fn settle(&self, entry: &RepairEntry, mut need: RepairWork, data: Option<Vec<Bytes>>) -> End {
        let chunk = self.chunk(entry);
        self.verify_doubtful(entry, &mut need, |_| chunk).await;
        let is_full = self.substitute_full_disks(&chunk, &mut need).await;
        if !need.missing.is_empty()
            && let Err(error) = self.copy(&chunk, entry, &need, data).await
        {
            return End::failed(error);
        }
        if is_full {
            return End::Waits(Some(DiskError::Full));
        }
        if need.waits { End::Waits(None) } else { End::Done }
    }

    /// Replaces each full disk in `need.missing` with the next disk in placement order that has space, to keep the
    /// number of copies. Returns whether any assigned disk was full. The chunk then stays queued, but is not read again
    /// for a disk that is still full.
    async fn substitute_full_disks(&self, chunk: &ChunkId, need: &mut RepairWork) -> bool {
        let len = need.len.unwrap_or(MAX_CHUNK_LEN as u32);
        let has_room = |disk: &DiskId| self.world.has_room(*disk, len);
        let (with_space, full): (Vec<_>, Vec<_>) = std::mem::take(&mut need.missing).into_iter().partition(has_room);
        need.missing = with_space;
        let mut lacking = full.len();
        for disk in placement::order(chunk, self.map).into_iter().skip(self.map.copies()) {
            if lacking == 0 {
                break;
            }
            let Some(service) = self.world.repair_disk(disk) else { continue };
            match service.stat(vec![*chunk]).await.as_deref() {
                Ok([Some(_)]) => lacking -= 1,
                Ok([None]) if has_room(&disk) => {
                    need.missing.push(disk);
                    lacking -= 1;
                }
                _ => {}
            }
        }
        !full.is_empty()
    }

    /// Reads a verified copy of the chunk and stores it on the disks in `need.missing`.
    async fn copy(
        &self,
        chunk: &ChunkId,
        entry: &RepairEntry,
        need: &RepairWork,
        data: Option<Vec<Bytes>>,
    ) -> Result<(), DiskError> {
        // The length is unknown if no assigned disk has the chunk.
        self.world.pace().take(need.len.unwrap_or(0)).await;
        let data = match data {
            Some(data) => data,
            None if self.has_shards() => self.read_any_form(*chunk, &self.locate(*chunk, Search::Rows).await).await?,
            None => self.read(chunk, entry, need).await?,
        };
        let mut result = Ok(());
        for disk in &need.missing {
            result = self.restore(*disk, *chunk, data.clone()).await.and(result);
        }
        result
    }

    /// Stores a missing copy or shard.
    async fn restore(&self, disk: DiskId, piece: ChunkId, data: Vec<Bytes>) -> Result<(), DiskError> {
        let down = || DiskError::Unavailable("the assigned disk went down".to_owned());
        self.world.repair_disk(disk).ok_or_else(down)?.put(piece, data).await?;
        metrics::counter!("cairn_chunks_repaired_total").increment(1);
        tracing::debug!(chunk = %piece, %disk, "restored a missing piece");
        Ok(())
    }

    /// Reads the chunk from any disk, starting with those most likely to have a good copy. Falls back to rebuilding the
    /// chunk from the good blocks of all copies.
    async fn read(&self, chunk: &ChunkId, entry: &RepairEntry, need: &RepairWork) -> Result<Vec<Bytes>, DiskError> {
        let mut sources = entry.known.clone();
        let order = placement::order(chunk, self.map).into_iter();
        let others = self.map.disks.iter().map(|disk| disk.id);
        for disk in order.chain(others) {
            if !sources.contains(&disk) {
                sources.push(disk);
            }
        }
        let mut failure = DiskError::NotFound;
        let sources: Vec<_> = sources.into_iter().filter_map(|disk| self.world.repair_disk(disk)).collect();
        for service in &sources {
            match read_whole(&**service, chunk, need.len).await {
                Ok(data) => return Ok(data),
                Err(DiskError::NotFound) => {}
                Err(error) => failure = error,
            }
        }
        match rebuild(sources, *chunk).await {
            Ok(data) => return Ok(data),
            Err(error) if matches!(failure, DiskError::NotFound) => failure = error,
            Err(_) => {}
        }
        if matches!(failure, DiskError::NotFound | DiskError::Corrupt) {
            metrics::counter!("cairn_repairs_without_source_total").increment(1);
        }
        Err(failure)
    }

    fn chunk(&self, entry: &RepairEntry) -> ChunkId {
        ChunkId { group: self.group, hash: entry.hash }
    }
}

fn pieces_to_read(form: Form) -> usize {
    if let Form::Shards(scheme) = form { scheme.data() } else { 1 }
}

/// Returns the most bytes that the repair of a chunk holds in memory.
fn memory_for(copies: &RepairWork, located: Option<&Located>) -> u32 {
    let Some(located) = located else { return copies.len.unwrap_or(MAX_CHUNK_LEN as u32) };
    let len = located.pieces.first().map(|(_, piece)| piece.len.saturating_mul(pieces_to_read(piece.id.form()) as u32));
    // The restored data shards and the new parity come on top of the chunk.
    len.unwrap_or(MAX_CHUNK_LEN as u32).saturating_mul(2)
}

/// Reads a whole chunk and verifies its hash.
async fn read_whole(service: &dyn RepairService, chunk: &ChunkId, len: Option<u32>) -> Result<Vec<Bytes>, DiskError> {
    let len = match len {
        Some(len) => len,
        None => match service.stat(vec![*chunk]).await?.first() {
            Some(Some(Stat { len, .. })) => *len,
            _ => return Err(DiskError::NotFound),
        },
    };
    checked(*chunk, service.get(*chunk, 0..len).await?).await
}

#[cfg(test)]
#[path = "heal_test.rs"]
mod tests;
