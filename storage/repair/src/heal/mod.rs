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
use cairn_storage_api::client::restore::find_awaited_chunks;
use cairn_storage_api::client::{DiskError, RepairService, ServiceError};
use cairn_storage_api::meta::record::RepairEntry;
use cairn_storage_api::meta::{Command, UnexpectedResponse, queries};
use cairn_storage_api::status::ChunkCopyStat;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, MAX_CHUNK_LEN, StorageForm, UnixMillis, now_ms};
use cairn_storage_base::{placement, timer};
use cairn_storage_erasure::locate::{LocatedPieces, SearchScope, query_disks_for_pieces};
use futures::StreamExt;
use parking_lot::Mutex;

use crate::plan::{CopyState, RepairWork, plan_repair_work};
use crate::rebuild::{rebuild_from_damaged_copies, verify_chunk_hash};
use crate::{MaintenanceNode, RepairOptions};

/// Maximum number of repair queue entries processed in one round.
const ENTRIES_PER_ROUND: u32 = 1000;
/// Pauses after a round over the repair queues that made progress, found no work, or was blocked.
const BUSY_DELAY: Duration = Duration::from_millis(50);
const IDLE_DELAY: Duration = Duration::from_secs(1);
const STUCK_DELAY: Duration = Duration::from_secs(5);

/// When this node first saw each chunk hash in a Raft group's repair queue. Every scan of an assigned disk requeues a
/// waiting chunk with a new timestamp, so without this record the entry might never become old enough to be processed.
type FirstSeenTimes = HashMap<[u8; 32], Instant>;
/// How long, and for how many chunks, [`FirstSeenTimes`] keeps these times, including those of entries that have dropped off
/// the queue's first page. Requeueing more entries than that takes longer than an entry has to wait anyway.
const FIRST_SEEN_TTL: Duration = Duration::from_secs(60);
const MAX_TRACKED_CHUNKS: usize = 16 * ENTRIES_PER_ROUND as usize;

/// The waiting entries whose pieces were verified after a report of damage, each with the time at which it was queued.
/// The time is `None` after this node has requeued the entry itself.
type VerifiedEntries = Mutex<HashMap<ChunkId, Option<UnixMillis>>>;

pub async fn run_repair_queues(node: Arc<dyn MaintenanceNode>, options: RepairOptions) {
    tokio::join!(repair_queued_chunks_forever(node.clone(), options), pending::expire_pending_writes(&*node));
}

async fn repair_queued_chunks_forever(node: Arc<dyn MaintenanceNode>, options: RepairOptions) {
    let mut first_seen: HashMap<GroupId, FirstSeenTimes> = HashMap::new();
    let verified = VerifiedEntries::default();
    loop {
        let map = node.client().map();
        let mut made_progress = false;
        let mut is_blocked = false;
        for group in map.metadata_groups() {
            if !node.leads(group) {
                first_seen.remove(&group);
                continue;
            }
            let repairer = QueueRepairer { node: &*node, options: &options, map: &map, group, verified: &verified };
            match repairer.run_round(first_seen.entry(group).or_default()).await {
                Ok(RepairRoundCounts { finished, waiting }) => {
                    made_progress |= finished > 0;
                    is_blocked |= waiting > 0;
                }
                Err(error) => tracing::debug!(%group, %error, "repair round failed; will retry"),
            }
        }
        tokio::time::sleep(match (made_progress, is_blocked) {
            (true, _) => BUSY_DELAY,
            (false, false) => timer::until_next_tick(IDLE_DELAY),
            (false, true) => STUCK_DELAY,
        })
        .await;
    }
}

struct QueueRepairer<'a> {
    node: &'a dyn MaintenanceNode,
    options: &'a RepairOptions,
    map: &'a ClusterMap,
    group: GroupId,
    verified: &'a VerifiedEntries,
}

/// The outcome of processing one repair queue entry.
enum RepairOutcome {
    Done,
    /// An assigned disk is down, or no copy is readable right now. Holds the error, if any.
    Blocked(Option<DiskError>),
    /// The disks that are up have no good copy of some block.
    NoSource(DiskError),
}

impl RepairOutcome {
    /// The outcome of a failure to read or store a chunk.
    fn from_error(error: DiskError) -> Self {
        match error {
            DiskError::NotFound | DiskError::Corrupt => Self::NoSource(error),
            _ => Self::Blocked(Some(error)),
        }
    }
}

/// How many repair queue entries a round finished, and how many stay queued.
#[derive(Default)]
struct RepairRoundCounts {
    finished: usize,
    waiting: usize,
}

impl QueueRepairer<'_> {
    /// Processes the oldest entries of the Raft group's repair queue.
    async fn run_round(&self, first_seen: &mut FirstSeenTimes) -> Result<RepairRoundCounts, ServiceError> {
        let client = self.node.client();
        let entries = client.read(self.group, queries::Repairs { limit: ENTRIES_PER_ROUND }).await?;
        let now = now_ms();
        let is_full = entries.len() >= ENTRIES_PER_ROUND as usize;
        first_seen.retain(|_, since| since.elapsed() < FIRST_SEEN_TTL);
        if first_seen.len() + entries.len() > MAX_TRACKED_CHUNKS {
            first_seen.clear();
        }
        for entry in &entries {
            first_seen.entry(entry.hash).or_insert_with(Instant::now);
        }
        let is_due = |entry: &RepairEntry| {
            let seen_for = first_seen.get(&entry.hash).map_or(Duration::ZERO, Instant::elapsed);
            now.saturating_sub(entry.queued_ms).max(seen_for.as_millis() as u64) >= self.options.settle_ms
        };
        let entries: Vec<_> = entries.into_iter().filter(is_due).collect();
        if entries.is_empty() {
            return Ok(RepairRoundCounts::default());
        }
        let entries = self.plan_repairs(entries).await?;
        let mut done: Vec<([u8; 32], UnixMillis)> = Vec::new();
        let mut waiting = Vec::new();
        let mut lost = Vec::new();
        let mut failure = None;
        let referenced = entries.iter().filter(|(_, work)| work.is_some() && self.layout_may_have_shards());
        let chunks: Vec<ChunkId> = referenced.map(|(entry, _)| self.chunk_id(entry)).collect();
        let located = query_disks_for_pieces(client, self.map, &chunks, SearchScope::Rows).await;
        let mut located: HashMap<_, _> = chunks.into_iter().zip(located).collect();
        let budget = &self.node.pace().new_task_budget();
        let mut outcomes = futures::stream::iter(entries)
            .map(|(entry, work): (RepairEntry, Option<RepairWork>)| {
                let located = located.remove(&self.chunk_id(&entry));
                async move {
                    let Some(work) = work else { return (RepairOutcome::Done, entry) };
                    let _reservation = budget.reserve(repair_memory_bytes(&work, located.as_ref())).await;
                    let priority = IoPriority::for_repair(self.spare_pieces(&work, located.as_ref()));
                    let outcome = match located {
                        None => priority.scope(self.repair_copies(&entry, work, None)).await,
                        Some(located) => priority.scope(self.repair_coded_chunk(&entry, work, located)).await,
                    };
                    (outcome, entry)
                }
            })
            .buffer_unordered(self.options.copies_at_a_time.max(1));
        while let Some((outcome, entry)) = outcomes.next().await {
            self.remember_verified_if_waiting(&entry, &outcome);
            match outcome {
                // A disk that got a slot meanwhile may have listed its source before that had the piece.
                RepairOutcome::Done if self.is_reassigned(&entry) => waiting.push(entry),
                RepairOutcome::Done => {
                    first_seen.remove(&entry.hash);
                    done.push((entry.hash, entry.queued_ms));
                }
                RepairOutcome::Blocked(error) => {
                    failure = failure.or(error);
                    waiting.push(entry);
                }
                RepairOutcome::NoSource(error) => lost.push((entry, error)),
            }
        }
        drop(outcomes);
        // A deleted object's manifest references its chunks for hours, but they no longer need repair.
        let hashes: Vec<_> = lost.iter().map(|(entry, _)| entry.hash).collect();
        let needed = client.query_which_chunks_needed(self.group, hashes.clone()).await;
        let awaited = find_awaited_chunks(client, self.group, hashes).await;
        for (index, (entry, error)) in lost.into_iter().enumerate() {
            let is_awaited = awaited.as_ref().is_ok_and(|awaited| awaited.contains(&entry.hash));
            if is_awaited || needed.as_ref().is_ok_and(|needed| needed.get(index) == Some(&false)) {
                first_seen.remove(&entry.hash);
                done.push((entry.hash, entry.queued_ms));
            } else {
                failure = failure.or(Some(error));
                waiting.push(entry);
            }
        }
        if let Some(error) = failure {
            tracing::warn!(group = %self.group, chunks = waiting.len(), %error, "chunks cannot be repaired yet");
        }
        let counts = RepairRoundCounts { finished: done.len(), waiting: waiting.len() };
        if !done.is_empty() {
            metrics::counter!("cairn_repairs_finished_total").increment(done.len() as u64);
            self.node.pace().record_repaired(done.len() as u64);
            self.submit_and_log_rejection(Command::FinishRepair { done }).await?;
        } else if is_full {
            // All entries are blocked. Requeue them so that later ones get a turn.
            let mut by_known: HashMap<Vec<DiskId>, Vec<[u8; 32]>> = HashMap::new();
            for entry in waiting {
                self.verified.lock().entry(self.chunk_id(&entry)).and_modify(|queued_ms| *queued_ms = None);
                by_known.entry(entry.known).or_default().push(entry.hash);
            }
            for (known, hashes) in by_known {
                self.submit_and_log_rejection(Command::QueueRepair { hashes, known }).await?;
            }
        }
        Ok(counts)
    }

    /// Returns how many more of its pieces a chunk could lose.
    fn spare_pieces(&self, copy_work: &RepairWork, located: Option<&LocatedPieces>) -> isize {
        let Some(located) = located else {
            return self.map.achievable_copy_count() as isize
                - copy_work.missing.len() as isize
                - isize::from(copy_work.must_wait)
                - 1;
        };
        let spare = |form| located.pieces_in_form(form).count() - pieces_to_read(form);
        located.readable_forms().into_iter().map(spare).max().unwrap_or(0) as isize
    }

    /// Whether any chunk may be stored as shards.
    fn layout_may_have_shards(&self) -> bool {
        self.map.layout.shards.is_some() || !self.map.layout.retiring.is_empty()
    }

    /// Whether a newer cluster map has given the chunk another form or row.
    fn is_reassigned(&self, entry: &RepairEntry) -> bool {
        let chunk = self.chunk_id(entry);
        self.node.client().map().layout.assignment_epoch(&chunk) != self.map.layout.assignment_epoch(&chunk)
    }

    /// Remembers an entry that waits only for a disk that is down or full, and forgets any other.
    fn remember_verified_if_waiting(&self, entry: &RepairEntry, outcome: &RepairOutcome) {
        let mut verified = self.verified.lock();
        if verified.len() >= MAX_TRACKED_CHUNKS {
            verified.clear();
        }
        if self.map.layout.uses_ranges()
            && entry.known.is_empty()
            && matches!(outcome, RepairOutcome::Blocked(None | Some(DiskError::Full)))
        {
            verified.insert(self.chunk_id(entry), Some(entry.queued_ms));
        } else {
            verified.remove(&self.chunk_id(entry));
        }
    }

    async fn submit_and_log_rejection(&self, command: Command) -> Result<(), ServiceError> {
        if let Err(rejection) = self.node.client().submit(self.group, command).await? {
            tracing::warn!(group = %self.group, %rejection, "a group rejected a repair command");
        }
        Ok(())
    }

    /// Determines the repair work for each queue entry. A chunk that no manifest references gets `None`.
    async fn plan_repairs(
        &self,
        entries: Vec<RepairEntry>,
    ) -> Result<Vec<(RepairEntry, Option<RepairWork>)>, ServiceError> {
        let hashes: Vec<_> = entries.iter().map(|entry| entry.hash).collect();
        let count = hashes.len();
        let referenced = self.node.client().read(self.group, queries::Referenced { hashes }).await?;
        if referenced.len() != count {
            return Err(UnexpectedResponse("Referenced").into());
        }
        let assigned: Vec<Vec<DiskId>> =
            entries.iter().map(|entry| placement::assigned_disks(&self.chunk_id(entry), self.map)).collect();
        let states = self.stat_on_assigned_disks(&entries, &assigned).await;
        let plans = entries.into_iter().zip(assigned).zip(referenced).enumerate().map(
            |(index, ((entry, assigned), is_referenced))| {
                let state = |assigned_disk: &DiskId| {
                    (*assigned_disk, states.get(&(index, *assigned_disk)).copied().unwrap_or(CopyState::Down))
                };
                let states: Vec<_> = assigned.iter().map(state).collect();
                let work = is_referenced.then(|| plan_repair_work(&states, &entry.known, entry.queued_ms));
                (entry, work)
            },
        );
        Ok(plans.collect())
    }

    /// Queries the state of the chunks on their assigned disks, with one request per disk.
    async fn stat_on_assigned_disks(
        &self,
        entries: &[RepairEntry],
        assigned: &[Vec<DiskId>],
    ) -> HashMap<(usize, DiskId), CopyState> {
        let mut indexes_by_disk: HashMap<DiskId, Vec<usize>> = HashMap::new();
        for (index, assigned) in assigned.iter().enumerate() {
            for assigned_disk in assigned {
                indexes_by_disk.entry(*assigned_disk).or_default().push(index);
            }
        }
        let mut states = HashMap::new();
        for (disk, indexes) in indexes_by_disk {
            let Some(service) = self.node.repair_disk(disk) else { continue };
            let chunks =
                indexes.iter().filter_map(|index| entries.get(*index)).map(|entry| self.chunk_id(entry)).collect();
            match service.stat(chunks).await {
                Ok(stats) => states.extend(
                    indexes
                        .into_iter()
                        .zip(stats)
                        .map(|(index, stat)| ((index, disk), stat.map_or(CopyState::Missing, CopyState::Present))),
                ),
                Err(error) => tracing::debug!(%disk, %error, "failed to query an assigned disk"),
            }
        }
        states
    }

    /// Verifies the doubtful pieces, and counts the bad ones as missing. Under placement by ranges, an entry that waits
    /// for a disk is verified only once after each report of damage, and again before it is finished.
    async fn verify_and_mark_bad_as_missing(
        &self,
        entry: &RepairEntry,
        work: &mut RepairWork,
        piece_id_on: impl Fn(DiskId) -> ChunkId,
    ) {
        let doubtful = std::mem::take(&mut work.unverified);
        let verified_at = self.verified.lock().get(&self.chunk_id(entry)).copied();
        let was_verified =
            verified_at.is_some_and(|queued_at| queued_at.is_none_or(|queued_at| queued_at == entry.queued_ms));
        if self.map.layout.uses_ranges() && work.must_wait && (was_verified || !entry.known.is_empty()) {
            return;
        }
        for disk in doubtful {
            let result = match self.node.repair_disk(disk) {
                Some(service) => match service.verify(piece_id_on(disk)).await {
                    // A bad sector can take longer to fail than background work may wait.
                    Err(DiskError::Busy) => IoPriority::scope_optional(None, service.verify(piece_id_on(disk))).await,
                    result => result,
                },
                None => Err(DiskError::Unavailable("the disk went down".to_owned())),
            };
            match result {
                Ok(()) => {}
                Err(DiskError::Busy) => work.must_wait = true,
                // A put replaces a copy that cannot be read, too.
                Err(_) => work.missing.push(disk),
            }
        }
    }

    /// Completes the chunk's copies. `data` has its bytes, if they were read already.
    async fn repair_copies(
        &self,
        entry: &RepairEntry,
        mut work: RepairWork,
        data: Option<Vec<Bytes>>,
    ) -> RepairOutcome {
        let chunk = self.chunk_id(entry);
        self.verify_and_mark_bad_as_missing(entry, &mut work, |_| chunk).await;
        let is_full = self.substitute_full_disks(&chunk, &mut work).await;
        if !work.missing.is_empty()
            && let Err(error) = self.copy_to_missing_disks(&chunk, entry, &work, data).await
        {
            return RepairOutcome::from_error(error);
        }
        if is_full {
            return RepairOutcome::Blocked(Some(DiskError::Full));
        }
        if work.must_wait { RepairOutcome::Blocked(None) } else { RepairOutcome::Done }
    }

    /// Replaces each full disk in `work.missing` with the next disk in placement order that has space, to keep the
    /// number of copies. Returns whether any assigned disk was full. The chunk then stays queued, but is not read again
    /// for a disk that is still full.
    async fn substitute_full_disks(&self, chunk: &ChunkId, work: &mut RepairWork) -> bool {
        let len = work.len.unwrap_or(MAX_CHUNK_LEN as u32);
        let has_space = |disk: &DiskId| self.node.has_room(*disk, len);
        let (with_space, full): (Vec<_>, Vec<_>) = std::mem::take(&mut work.missing).into_iter().partition(has_space);
        work.missing = with_space;
        let mut missing_count = full.len();
        for disk in placement::ranked_disks(chunk, self.map).into_iter().skip(self.map.achievable_copy_count()) {
            if missing_count == 0 {
                break;
            }
            let Some(service) = self.node.repair_disk(disk) else { continue };
            match service.stat(vec![*chunk]).await.as_deref() {
                Ok([Some(_)]) => missing_count -= 1,
                Ok([None]) if has_space(&disk) => {
                    work.missing.push(disk);
                    missing_count -= 1;
                }
                _ => {}
            }
        }
        !full.is_empty()
    }

    /// Reads a verified copy of the chunk and stores it on the disks in `work.missing`.
    async fn copy_to_missing_disks(
        &self,
        chunk: &ChunkId,
        entry: &RepairEntry,
        work: &RepairWork,
        data: Option<Vec<Bytes>>,
    ) -> Result<(), DiskError> {
        // The length is unknown if no assigned disk has the chunk.
        self.node.pace().throttle(work.len.unwrap_or(0)).await;
        let data = match data {
            Some(data) => data,
            None if self.layout_may_have_shards() => {
                self.read_or_rebuild_from_any_form(*chunk, &self.locate_chunk(*chunk, SearchScope::Rows).await).await?
            }
            None => self.read_or_rebuild_from_copies(chunk, entry, work).await?,
        };
        let mut result = Ok(());
        for disk in &work.missing {
            result = self.store_piece(*disk, *chunk, data.clone()).await.and(result);
        }
        result
    }

    /// Stores a missing copy or shard.
    async fn store_piece(&self, disk: DiskId, piece: ChunkId, data: Vec<Bytes>) -> Result<(), DiskError> {
        let disk_down = || DiskError::Unavailable("the assigned disk went down".to_owned());
        self.node.repair_disk(disk).ok_or_else(disk_down)?.put(piece, data).await?;
        metrics::counter!("cairn_chunks_repaired_total").increment(1);
        tracing::debug!(chunk = %piece, %disk, "restored a missing piece");
        Ok(())
    }

    /// Reads the chunk from any disk, starting with those most likely to have a good copy. Falls back to rebuilding the
    /// chunk from the good blocks of all copies.
    async fn read_or_rebuild_from_copies(
        &self,
        chunk: &ChunkId,
        entry: &RepairEntry,
        work: &RepairWork,
    ) -> Result<Vec<Bytes>, DiskError> {
        let mut sources = entry.known.clone();
        let order = placement::ranked_disks(chunk, self.map).into_iter();
        let others = self.map.disks.iter().map(|disk| disk.id);
        for disk in order.chain(others) {
            if !sources.contains(&disk) {
                sources.push(disk);
            }
        }
        let mut failure = DiskError::NotFound;
        let sources: Vec<_> = sources.into_iter().filter_map(|disk| self.node.repair_disk(disk)).collect();
        for service in &sources {
            match read_verified_chunk(&**service, chunk, work.len).await {
                Ok(data) => return Ok(data),
                Err(DiskError::NotFound) => {}
                Err(error) => failure = error,
            }
        }
        match rebuild_from_damaged_copies(sources, *chunk).await {
            Ok(data) => return Ok(data),
            Err(error) if matches!(failure, DiskError::NotFound) => failure = error,
            Err(_) => {}
        }
        if matches!(failure, DiskError::NotFound | DiskError::Corrupt) {
            metrics::counter!("cairn_repairs_without_source_total").increment(1);
        }
        Err(failure)
    }

    fn chunk_id(&self, entry: &RepairEntry) -> ChunkId {
        ChunkId { group: self.group, hash: entry.hash }
    }
}

fn pieces_to_read(form: StorageForm) -> usize {
    if let StorageForm::Shards(scheme) = form { scheme.data_shards() } else { 1 }
}

/// Returns the most bytes that the repair of a chunk holds in memory.
fn repair_memory_bytes(copy_work: &RepairWork, located: Option<&LocatedPieces>) -> u32 {
    let Some(located) = located else { return copy_work.len.unwrap_or(MAX_CHUNK_LEN as u32) };
    let len = located.pieces.first().map(|(_, piece)| piece.len.saturating_mul(pieces_to_read(piece.id.form()) as u32));
    // The restored data shards and the new parity come on top of the chunk.
    len.unwrap_or(MAX_CHUNK_LEN as u32).saturating_mul(2)
}

/// Reads a whole chunk and verifies its hash.
async fn read_verified_chunk(
    service: &dyn RepairService,
    chunk: &ChunkId,
    len: Option<u32>,
) -> Result<Vec<Bytes>, DiskError> {
    let len = match len {
        Some(len) => len,
        None => match service.stat(vec![*chunk]).await?.first() {
            Some(Some(ChunkCopyStat { len, .. })) => *len,
            _ => return Err(DiskError::NotFound),
        },
    };
    verify_chunk_hash(*chunk, service.get(*chunk, 0..len).await?).await
}

#[cfg(test)]
#[path = "heal_test.rs"]
mod tests;
