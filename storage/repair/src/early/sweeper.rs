//! Deletes a disk's unreferenced pieces after a few rounds of their groups, instead of the grace time.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::garbage::{self, WAIT_ROUNDS};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::Requested;
use cairn_storage_base::types::{ChunkId, DiskId, GroupId, Level, now_ms};
use cairn_storage_base::{memory, timer};
use cairn_storage_chunk::{ChunkInfo, ChunkStore, Worklist};
use cairn_storage_erasure::locate::off_thread;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, is_nearly_full};
use crate::sweep::StepError;
use crate::{WalkProgress, World};

/// How many pieces are listed at once, and how many such pages between two pauses.
const PAGE: usize = 1024;
const PAGES_PER_STEP: usize = 8;
/// After this long, listing yields to the sweep of earlier pages, for which uploads may be waiting.
const STEP_TIME: Duration = Duration::from_secs(4);
/// How many chunks one query looks up. Each may cost the group's leader a seek, and a query has three seconds.
const HASHES_PER_QUERY: usize = 128;
/// A disk notes no further candidates while it has this many. Each takes about 200 bytes.
const MAX_CANDIDATES: usize = 32_768;
/// How long a disk goes on after it was last nearly full, for the manifests that were collected on its behalf.
const LINGER: Duration = Duration::from_secs(60);
/// Writes wait only for candidates that were last touched this long ago. On a disk that is really full, they would
/// otherwise keep waiting for the chunks of each other's failed uploads.
const UNUSED_MS: u64 = 30_000;
/// Candidates are withdrawn if their rounds have not passed in this time.
const ROUNDS_TIMEOUT: Duration = Duration::from_secs(90);
/// Unless an operator waits, listing pauses for this multiple of the time that it took, up to a limit.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Candidates of one group that were noted together.
struct Batch {
    group: GroupId,
    ids: Vec<ChunkId>,
    /// Those that were deleted, if the sweep has to be repeated.
    deleted: Vec<ChunkId>,
    /// The round from which they may be deleted.
    due_round: u64,
    noted: Instant,
    /// Whether an operator's request waits for them.
    is_requested: bool,
}

/// One listing of the pieces that may be garbage.
#[derive(Default)]
struct Pass {
    after: Option<ChunkId>,
    /// The groups that did not respond.
    skipped: HashSet<GroupId>,
    is_requested: bool,
}

struct Sweeper {
    world: Arc<dyn World>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<WalkProgress>,
    batches: Vec<Batch>,
    /// The pieces of all batches. Noting one again would hide a touch from its earlier batch.
    noted: HashSet<ChunkId>,
    pass: Option<Pass>,
    next_listing: Instant,
    needed_until: Instant,
    /// The result so far of the request that is being served.
    request: Option<Requested>,
}

/// Sweeps the disk while it is nearly full, and on request. Runs until cancelled.
#[inline(never)]
pub fn sweep_early(
    world: Arc<dyn World>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<WalkProgress>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // A panic may have interrupted a request.
        progress.change_early_sweep(Requested::Running, Requested::Waiting);
        let mut sweeper = Sweeper::new(world, disk, store, progress);
        loop {
            sleep(timer::until_next(POLL_INTERVAL)).await;
            sweeper.poll().await;
        }
    })
}

impl Sweeper {
    fn new(world: Arc<dyn World>, disk: DiskId, store: Arc<ChunkStore>, progress: Arc<WalkProgress>) -> Self {
        let (batches, noted, now) = (Vec::new(), HashSet::new(), Instant::now());
        Self {
            world,
            disk,
            store,
            progress,
            batches,
            noted,
            pass: None,
            next_listing: now,
            needed_until: now,
            request: None,
        }
    }

    async fn poll(&mut self) {
        if self.world.client().level() < Level::V6 {
            return;
        }
        if is_nearly_full(&*self.world, self.disk) {
            self.needed_until = Instant::now() + LINGER;
        }
        if self.request.is_none() && self.progress.change_early_sweep(Requested::Waiting, Requested::Running) {
            self.batches.iter_mut().for_each(|batch| batch.is_requested = true);
            (self.request, self.pass) = (Some(Requested::Done), Some(Pass { is_requested: true, ..Pass::default() }));
        }
        if let Err(error) = self.step().await {
            tracing::debug!(disk = %self.disk, %error, "an early sweep failed; will start over");
            (self.batches, self.noted, self.pass) = Default::default();
            self.request = self.request.and(Some(Requested::Failed));
        }
        let is_serving = self.is_listing_for_request() || self.batches.iter().any(|batch| batch.is_requested);
        if let Some(result) = self.request.take_if(|_| !is_serving) {
            self.progress.change_early_sweep(Requested::Running, result);
        }
    }

    fn is_listing_for_request(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.is_requested)
    }

    async fn step(&mut self) -> Result<(), DiskError> {
        if !self.batches.is_empty() {
            self.sweep_due().await?;
        }
        let began = Instant::now();
        if self.is_listing_for_request() || (self.next_listing..self.needed_until).contains(&began) {
            let pass = self.pass.take().unwrap_or_default();
            self.pass = self.list(pass).await?;
            self.next_listing = Instant::now() + MAX_PAUSE.min(began.elapsed() * PAUSE_FACTOR);
        }
        Ok(())
    }

    /// Notes the next candidates. Returns the pass unless it has ended.
    async fn list(&mut self, mut pass: Pass) -> Result<Option<Pass>, DiskError> {
        let (map, began) = (self.world.client().map(), Instant::now());
        for _ in 0..PAGES_PER_STEP {
            if self.noted.len() >= memory::scaled(MAX_CANDIDATES, PAGE) || began.elapsed() >= STEP_TIME {
                break;
            }
            let (store, after, has_worklists) = (self.store.clone(), pass.after, map.layout.uses_ranges());
            let page = off_thread(move || read_page(&store, after, has_worklists)).await??;
            let mut by_group: BTreeMap<GroupId, Vec<ChunkId>> = BTreeMap::new();
            for id in page.iter().filter(|id| !self.noted.contains(id)) {
                by_group.entry(id.chunk().group).or_default().push(*id);
            }
            // A group that is not in the map cannot be queried, so its pieces are kept.
            by_group.retain(|group, _| !pass.skipped.contains(group) && map.metadata_groups().any(|it| it == *group));
            for (group, ids) in by_group {
                let noted = self.note(group, &ids, pass.is_requested).await;
                if !self.has_responded(group, noted)? {
                    pass.skipped.insert(group);
                    self.withdraw(ids, pass.is_requested).await?;
                }
            }
            if page.len() < PAGE {
                return Ok(None);
            }
            pass.after = page.last().copied();
        }
        Ok(Some(pass))
    }

    /// Makes a batch of the unreferenced pieces among `ids`. Safety depends on noting them before learning the round.
    async fn note(&mut self, group: GroupId, ids: &[ChunkId], is_requested: bool) -> Result<(), StepError> {
        let ids = self.select(group, ids, false).await?;
        if ids.is_empty() {
            return Ok(());
        }
        if self.stat(&ids).await?.iter().flatten().any(|info| now_ms().abs_diff(info.touched_ms) >= UNUSED_MS) {
            drop(self.world.client().submit(group, garbage::ExpectSweep {}).await?);
        }
        self.store.add_candidates(ids.clone()).await?;
        let round =
            self.world.client().submit(group, garbage::RequestRounds {}).await?.map_err(|_| StepError::Answer)?;
        self.noted.extend(&ids);
        let due_round = round.saturating_add(WAIT_ROUNDS);
        self.batches.push(Batch { group, ids, deleted: Vec::new(), due_round, noted: Instant::now(), is_requested });
        Ok(())
    }

    /// Sweeps the batches whose rounds have passed, and gives up those that have waited too long.
    async fn sweep_due(&mut self) -> Result<(), DiskError> {
        let mut rounds: BTreeMap<GroupId, Option<u64>> = self.batches.iter().map(|batch| (batch.group, None)).collect();
        let client = self.world.client();
        futures::future::join_all(rounds.iter_mut().map(|(group, round)| async move {
            let state = client.read(*group, garbage::State { manifests: Vec::new() }).await;
            *round = state.ok().map(|state| state.rounds.current);
        }))
        .await;
        for mut batch in std::mem::take(&mut self.batches) {
            if rounds.get(&batch.group).copied().flatten() >= Some(batch.due_round) {
                if self.has_responded(batch.group, self.sweep(&mut batch).await)? {
                    self.withdraw(batch.ids, false).await?;
                    continue;
                }
                rounds.remove(&batch.group);
            }
            match batch.noted.elapsed() < ROUNDS_TIMEOUT {
                true => self.batches.push(batch),
                false => self.withdraw(batch.ids, batch.is_requested).await?,
            }
        }
        if self.batches.is_empty() {
            // This frees the memory of both sets, and any candidates that a failed step has left.
            self.noted = HashSet::new();
            self.store.withdraw_candidates(None).await?;
        }
        Ok(())
    }

    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Option<ChunkInfo>>, DiskError> {
        let (store, ids) = (self.store.clone(), ids.to_vec());
        off_thread(move || ids.iter().map(|id| store.stat(id)).collect::<Result<Vec<_>, _>>()).await?
    }

    async fn sweep(&self, batch: &mut Batch) -> Result<(), StepError> {
        let ids = self.select(batch.group, &batch.ids, false).await?;
        let infos = self.stat(&ids).await?;
        let results = self.store.delete_candidates(ids.clone()).await?;
        let mut deleted = Vec::new();
        for ((id, info), is_deleted) in ids.into_iter().zip(infos).zip(results) {
            let Some(info) = info.filter(|_| is_deleted) else { continue };
            deleted.push(id);
            // Without hole punching, space is freed only with the whole segment, which the chunk store counts itself.
            self.progress.note(0, if self.store.can_punch() { info.len.into() } else { 0 });
            self.progress.unmark(info.condemned_ms.map_or(0, |_| info.len.into()));
        }
        metrics::counter!("cairn_chunks_dropped_total").increment(deleted.len() as u64);
        metrics::counter!("cairn_gc_early_sweeps_total").increment(deleted.len() as u64);
        batch.deleted.extend(deleted);
        // An upload that did not reach this disk may have committed the same chunk just now, and its repair may have
        // found the old piece.
        let hashes: Vec<_> = self.select(batch.group, &batch.deleted, true).await?.iter().map(|id| id.hash).collect();
        if !hashes.is_empty() {
            drop(self.world.client().submit(batch.group, Command::QueueRepair { hashes, known: Vec::new() }).await?);
        }
        Ok(())
    }

    /// Returns those of `ids` that are referenced, or those that are not.
    async fn select(&self, group: GroupId, ids: &[ChunkId], referenced: bool) -> Result<Vec<ChunkId>, StepError> {
        let mut flags = Vec::with_capacity(ids.len());
        for batch in ids.chunks(HASHES_PER_QUERY) {
            let hashes = batch.iter().map(|id| id.hash).collect();
            flags.extend(self.world.client().read(group, queries::Referenced { hashes }).await?);
        }
        if flags.len() != ids.len() {
            return Err(StepError::Answer);
        }
        Ok(ids.iter().zip(flags).filter(|(_, flag)| *flag == referenced).map(|(id, _)| *id).collect())
    }

    async fn withdraw(&mut self, ids: Vec<ChunkId>, fails_request: bool) -> Result<(), DiskError> {
        if fails_request {
            self.request = Some(Requested::Failed);
        }
        for id in &ids {
            self.noted.remove(id);
        }
        self.store.withdraw_candidates(Some(ids)).await
    }

    /// Returns `false` for a group's error, and passes on the disk's.
    fn has_responded(&self, group: GroupId, result: Result<(), StepError>) -> Result<bool, DiskError> {
        match result {
            Ok(()) => Ok(true),
            Err(StepError::Disk(error)) => Err(error),
            Err(error) => {
                tracing::debug!(disk = %self.disk, %group, %error, "an early sweep is skipping a group for now");
                Ok(false)
            }
        }
    }
}

/// Lists the next pieces that may be garbage. Blocking.
fn read_page(store: &ChunkStore, after: Option<ChunkId>, has_worklists: bool) -> Result<Vec<ChunkId>, DiskError> {
    Ok(match has_worklists {
        true => store.work(Worklist::Garbage, after, PAGE)?.iter().map(|item| item.id).collect(),
        false => store.list(after, PAGE)?.iter().map(|(id, _)| *id).collect(),
    })
}

#[cfg(test)]
#[path = "sweeper_test.rs"]
mod tests;
