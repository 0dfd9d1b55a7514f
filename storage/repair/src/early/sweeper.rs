//! Deletes a disk's unreferenced pieces after a few rounds of their groups, instead of the grace time.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::garbage::{self, REMOVAL_DELAY_ROUNDS};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::ScanRequestState;
use cairn_storage_base::types::{ChunkId, ClusterLevel, DiskId, GroupId, now_ms};
use cairn_storage_base::{memory, timer};
use cairn_storage_chunk::{ChunkStat, ChunkStore, Worklist};
use cairn_storage_erasure::locate::run_blocking;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, is_nearly_full};
use crate::sweep::ScanStepError;
use crate::{MaintenanceNode, ScanProgress};

/// How many pieces are listed at once, and how many such pages between two pauses.
const PAGE_LEN: usize = 1024;
const PAGES_PER_STEP: usize = 8;
/// After this long, listing yields to the sweep of earlier pages, for which uploads may be waiting.
const MAX_LISTING_TIME: Duration = Duration::from_secs(4);
/// How many chunks one query looks up. Each may cost the group's leader a seek, and a query has three seconds.
const HASHES_PER_QUERY: usize = 128;
/// A disk notes no further candidates while it has this many. Each takes about 200 bytes.
const MAX_CANDIDATES: usize = 32_768;
/// How long a disk goes on after it was last nearly full, for the manifests that were collected on its behalf.
const SWEEP_LINGER_TIME: Duration = Duration::from_secs(60);
/// Writes wait only for candidates that were last touched this long ago. On a disk that is really full, they would
/// otherwise keep waiting for the chunks of each other's failed uploads.
const MIN_UNUSED_MS: u64 = 30_000;
/// Candidates are withdrawn if their rounds have not passed in this time.
const ROUNDS_TIMEOUT: Duration = Duration::from_secs(90);
/// Unless an operator waits, listing pauses for this multiple of the time that it took, up to a limit.
const LISTING_DELAY_FACTOR: u32 = 4;
const MAX_LISTING_DELAY: Duration = Duration::from_secs(10);

/// Candidates of one group that were noted together.
struct CandidateBatch {
    group: GroupId,
    ids: Vec<ChunkId>,
    /// Those that were deleted, if the sweep has to be repeated.
    deleted: Vec<ChunkId>,
    /// The round from which they may be deleted.
    due_round: u64,
    created_at: Instant,
    /// Whether an operator's request waits for them.
    is_requested: bool,
}

/// One listing of the pieces that may be garbage.
#[derive(Default)]
struct ListingPass {
    after: Option<ChunkId>,
    /// The groups that did not respond.
    skipped_groups: HashSet<GroupId>,
    is_requested: bool,
}

struct EarlySweeper {
    node: Arc<dyn MaintenanceNode>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<ScanProgress>,
    batches: Vec<CandidateBatch>,
    /// The pieces of all batches. Noting one again would hide a touch from its earlier batch.
    candidates: HashSet<ChunkId>,
    pass: Option<ListingPass>,
    next_listing: Instant,
    needed_until: Instant,
    /// The result so far of the request that is being served.
    request_outcome: Option<ScanRequestState>,
}

/// Sweeps the disk while it is nearly full, and on request. Runs until cancelled.
#[inline(never)]
pub fn run_early_sweep(
    node: Arc<dyn MaintenanceNode>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    progress: Arc<ScanProgress>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // A panic may have interrupted a request.
        progress.transition_early_sweep(ScanRequestState::Running, ScanRequestState::Waiting);
        let mut sweeper = EarlySweeper::new(node, disk, store, progress);
        loop {
            sleep(timer::until_next_tick(POLL_INTERVAL)).await;
            sweeper.run_sweep_step().await;
        }
    })
}

impl EarlySweeper {
    fn new(node: Arc<dyn MaintenanceNode>, disk: DiskId, store: Arc<ChunkStore>, progress: Arc<ScanProgress>) -> Self {
        let batches = Vec::new();
        let noted = HashSet::new();
        let now = Instant::now();
        Self {
            node,
            disk,
            store,
            progress,
            batches,
            candidates: noted,
            pass: None,
            next_listing: now,
            needed_until: now,
            request_outcome: None,
        }
    }

    async fn run_sweep_step(&mut self) {
        if self.node.client().level() < ClusterLevel::V6 {
            return;
        }
        if is_nearly_full(&*self.node, self.disk) {
            self.needed_until = Instant::now() + SWEEP_LINGER_TIME;
        }
        if self.request_outcome.is_none()
            && self.progress.transition_early_sweep(ScanRequestState::Waiting, ScanRequestState::Running)
        {
            self.batches.iter_mut().for_each(|batch| batch.is_requested = true);
            (self.request_outcome, self.pass) =
                (Some(ScanRequestState::Done), Some(ListingPass { is_requested: true, ..ListingPass::default() }));
        }
        if let Err(error) = self.sweep_due_and_find_candidates().await {
            tracing::debug!(disk = %self.disk, %error, "an early sweep failed; will start over");
            (self.batches, self.candidates, self.pass) = Default::default();
            self.request_outcome = self.request_outcome.and(Some(ScanRequestState::Failed));
        }
        let is_serving = self.is_listing_for_request() || self.batches.iter().any(|batch| batch.is_requested);
        if let Some(result) = self.request_outcome.take_if(|_| !is_serving) {
            self.progress.transition_early_sweep(ScanRequestState::Running, result);
        }
    }

    fn is_listing_for_request(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.is_requested)
    }

    async fn sweep_due_and_find_candidates(&mut self) -> Result<(), DiskError> {
        if !self.batches.is_empty() {
            self.sweep_due_batches().await?;
        }
        let started = Instant::now();
        if self.is_listing_for_request() || (self.next_listing..self.needed_until).contains(&started) {
            let pass = self.pass.take().unwrap_or_default();
            self.pass = self.collect_next_candidates(pass).await?;
            self.next_listing = Instant::now() + MAX_LISTING_DELAY.min(started.elapsed() * LISTING_DELAY_FACTOR);
        }
        Ok(())
    }

    /// Notes the next candidates. Returns the pass unless it has ended.
    async fn collect_next_candidates(&mut self, mut pass: ListingPass) -> Result<Option<ListingPass>, DiskError> {
        let map = self.node.client().map();
        let started = Instant::now();
        for _ in 0..PAGES_PER_STEP {
            if self.candidates.len() >= memory::scale_to_budget(MAX_CANDIDATES, PAGE_LEN)
                || started.elapsed() >= MAX_LISTING_TIME
            {
                break;
            }
            let store = self.store.clone();
            let after = pass.after;
            let has_worklists = map.layout.uses_ranges();
            let page = run_blocking(move || read_candidate_page(&store, after, has_worklists)).await??;
            let mut by_group: BTreeMap<GroupId, Vec<ChunkId>> = BTreeMap::new();
            for id in page.iter().filter(|id| !self.candidates.contains(id)) {
                by_group.entry(id.chunk_id().group).or_default().push(*id);
            }
            // A group that is not in the map cannot be queried, so its pieces are kept.
            by_group.retain(|group, _| {
                !pass.skipped_groups.contains(group) && map.metadata_groups().any(|known| known == *group)
            });
            for (group, ids) in by_group {
                let result = self.register_unreferenced_candidates(group, &ids, pass.is_requested).await;
                if !self.check_group_responded(group, result)? {
                    pass.skipped_groups.insert(group);
                    self.withdraw_candidates(ids, pass.is_requested).await?;
                }
            }
            if page.len() < PAGE_LEN {
                return Ok(None);
            }
            pass.after = page.last().copied();
        }
        Ok(Some(pass))
    }

    /// Makes a batch of the unreferenced pieces among `ids`. Safety depends on noting them before learning the round.
    async fn register_unreferenced_candidates(
        &mut self,
        group: GroupId,
        ids: &[ChunkId],
        is_requested: bool,
    ) -> Result<(), ScanStepError> {
        let ids = self.query_and_filter_by_referenced(group, ids, false).await?;
        if ids.is_empty() {
            return Ok(());
        }
        if self
            .stat_pieces(&ids)
            .await?
            .iter()
            .flatten()
            .any(|info| now_ms().abs_diff(info.touched_ms) >= MIN_UNUSED_MS)
        {
            drop(self.node.client().submit(group, garbage::ExpectSweep {}).await?);
        }
        self.store.add_deletion_candidates(ids.clone()).await?;
        let round = self
            .node
            .client()
            .submit(group, garbage::RequestRounds {})
            .await?
            .map_err(|_| ScanStepError::UnexpectedResponse)?;
        self.candidates.extend(&ids);
        let due_round = round.saturating_add(REMOVAL_DELAY_ROUNDS);
        self.batches.push(CandidateBatch {
            group,
            ids,
            deleted: Vec::new(),
            due_round,
            created_at: Instant::now(),
            is_requested,
        });
        Ok(())
    }

    /// Sweeps the batches whose rounds have passed, and gives up those that have waited too long.
    async fn sweep_due_batches(&mut self) -> Result<(), DiskError> {
        let mut rounds: BTreeMap<GroupId, Option<u64>> = self.batches.iter().map(|batch| (batch.group, None)).collect();
        let client = self.node.client();
        futures::future::join_all(rounds.iter_mut().map(|(group, round)| async move {
            let state = client.read(*group, garbage::State { manifests: Vec::new() }).await;
            *round = state.ok().map(|state| state.rounds.current);
        }))
        .await;
        for mut batch in std::mem::take(&mut self.batches) {
            if rounds.get(&batch.group).copied().flatten() >= Some(batch.due_round) {
                if self.check_group_responded(batch.group, self.sweep_batch(&mut batch).await)? {
                    self.withdraw_candidates(batch.ids, false).await?;
                    continue;
                }
                rounds.remove(&batch.group);
            }
            match batch.created_at.elapsed() < ROUNDS_TIMEOUT {
                true => self.batches.push(batch),
                false => self.withdraw_candidates(batch.ids, batch.is_requested).await?,
            }
        }
        if self.batches.is_empty() {
            // This frees the memory of both sets, and any candidates that a failed step has left.
            self.candidates = HashSet::new();
            self.store.withdraw_deletion_candidates(None).await?;
        }
        Ok(())
    }

    async fn stat_pieces(&self, ids: &[ChunkId]) -> Result<Vec<Option<ChunkStat>>, DiskError> {
        let store = self.store.clone();
        let ids = ids.to_vec();
        run_blocking(move || ids.iter().map(|id| store.stat(id)).collect::<Result<Vec<_>, _>>()).await?
    }

    async fn sweep_batch(&self, batch: &mut CandidateBatch) -> Result<(), ScanStepError> {
        let ids = self.query_and_filter_by_referenced(batch.group, &batch.ids, false).await?;
        let infos = self.stat_pieces(&ids).await?;
        let results = self.store.delete_if_still_candidates(ids.clone()).await?;
        let mut deleted = Vec::new();
        for ((id, info), is_deleted) in ids.into_iter().zip(infos).zip(results) {
            let Some(info) = info.filter(|_| is_deleted) else { continue };
            deleted.push(id);
            // Without hole punching, space is freed only with the whole segment, which the chunk store counts itself.
            self.progress.add_checked_and_freed(0, if self.store.can_punch_holes() { info.len.into() } else { 0 });
            self.progress.subtract_marked_bytes(info.condemned_ms.map_or(0, |_| info.len.into()));
        }
        metrics::counter!("cairn_chunks_dropped_total").increment(deleted.len() as u64);
        metrics::counter!("cairn_gc_early_sweeps_total").increment(deleted.len() as u64);
        batch.deleted.extend(deleted);
        // An upload that did not reach this disk may have committed the same chunk just now, and its repair may have
        // found the old piece.
        let hashes: Vec<_> = self
            .query_and_filter_by_referenced(batch.group, &batch.deleted, true)
            .await?
            .iter()
            .map(|id| id.hash)
            .collect();
        if !hashes.is_empty() {
            drop(self.node.client().submit(batch.group, Command::QueueRepair { hashes, known: Vec::new() }).await?);
        }
        Ok(())
    }

    /// Returns those of `ids` that are referenced, or those that are not.
    async fn query_and_filter_by_referenced(
        &self,
        group: GroupId,
        ids: &[ChunkId],
        referenced: bool,
    ) -> Result<Vec<ChunkId>, ScanStepError> {
        let mut flags = Vec::with_capacity(ids.len());
        for batch in ids.chunks(HASHES_PER_QUERY) {
            let hashes = batch.iter().map(|id| id.hash).collect();
            flags.extend(self.node.client().read(group, queries::Referenced { hashes }).await?);
        }
        if flags.len() != ids.len() {
            return Err(ScanStepError::UnexpectedResponse);
        }
        Ok(ids.iter().zip(flags).filter(|(_, flag)| *flag == referenced).map(|(id, _)| *id).collect())
    }

    async fn withdraw_candidates(&mut self, ids: Vec<ChunkId>, fails_request: bool) -> Result<(), DiskError> {
        if fails_request {
            self.request_outcome = Some(ScanRequestState::Failed);
        }
        for id in &ids {
            self.candidates.remove(id);
        }
        self.store.withdraw_deletion_candidates(Some(ids)).await
    }

    /// Returns `false` for a group's error, and passes on the disk's.
    fn check_group_responded(&self, group: GroupId, result: Result<(), ScanStepError>) -> Result<bool, DiskError> {
        match result {
            Ok(()) => Ok(true),
            Err(ScanStepError::Disk(error)) => Err(error),
            Err(error) => {
                tracing::debug!(disk = %self.disk, %group, %error, "an early sweep is skipping a group for now");
                Ok(false)
            }
        }
    }
}

/// Lists the next pieces that may be garbage. Blocking.
fn read_candidate_page(
    store: &ChunkStore,
    after: Option<ChunkId>,
    has_worklists: bool,
) -> Result<Vec<ChunkId>, DiskError> {
    Ok(match has_worklists {
        true => store.list_work(Worklist::Garbage, after, PAGE_LEN)?.iter().map(|item| item.id).collect(),
        false => store.list(after, PAGE_LEN)?.iter().map(|(id, _)| *id).collect(),
    })
}

#[cfg(test)]
#[path = "sweeper_test.rs"]
mod tests;
