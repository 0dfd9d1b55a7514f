//! Reads a range of a chunk from its copies: chooses a disk, hedges when it is slow, and fails over.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::client::blocks::read_blocks_from_any_source;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;

use super::diagnosis::ReadDiagnosis;
use super::holders::{self, CandidateDisk, ReadSearchScope};
use super::{ChunkFetcher, ChunkRange, MAX_BUSY_ATTEMPTS};

/// The disks that a read has yet to try. Those outside the chunk's row are ranked only when they are needed, because
/// that takes time in proportion to the size of the cluster.
struct CopyCandidates<'a> {
    reader: &'a ChunkFetcher,
    map: &'a ClusterMap,
    chunk_range: &'a ChunkRange,
    scope: ReadSearchScope<'a>,
    row: Vec<CandidateDisk>,
    ranked: VecDeque<CandidateDisk>,
    has_ranked_all: bool,
    tried_disks: Vec<DiskId>,
    /// The disks that were busy, each with the number of its next attempt.
    retries: VecDeque<(CandidateDisk, u32)>,
}

impl<'a> CopyCandidates<'a> {
    fn new(
        reader: &'a ChunkFetcher,
        map: &'a ClusterMap,
        chunk_range: &'a ChunkRange,
        scope: ReadSearchScope<'a>,
    ) -> Self {
        let row = holders::candidates_in_row(map, &chunk_range.id, chunk_range.chunk_len);
        let mut ranked: Vec<CandidateDisk> =
            row.iter().copied().filter(|holder| reader.is_responsive(holder)).collect();
        ranked.sort_by_key(|holder| !(holder.is_expected && reader.client.is_local(holder.disk)));
        reader.promote_least_loaded(&mut ranked);
        let tried_disks = Vec::new();
        let retries = VecDeque::new();
        Self {
            reader,
            map,
            chunk_range,
            scope,
            row,
            ranked: ranked.into(),
            has_ranked_all: false,
            tried_disks,
            retries,
        }
    }

    /// Returns the next disk to try, and the number of the attempt on it.
    fn next_holder(&mut self) -> Option<(CandidateDisk, u32)> {
        if self.ranked.is_empty() && !std::mem::replace(&mut self.has_ranked_all, true) {
            self.ranked = self.rank_untried_disks().into();
        }
        let Some(holder) = self.ranked.pop_front() else { return self.retries.pop_front() };
        self.tried_disks.push(holder.disk);
        Some((holder, 1))
    }

    fn may_have_more(&self) -> bool {
        !(self.has_ranked_all && self.ranked.is_empty() && self.retries.is_empty())
    }

    /// Ranks the disks that were not tried yet. The base order is the row, placement order, and disks that no longer
    /// accept chunks. It is then sorted to prefer disks that are up, then those not recently slow, then assigned disks
    /// in this process.
    fn rank_untried_disks(&self) -> Vec<CandidateDisk> {
        let map = self.map;
        let client = &self.reader.client;
        let mut order = (self.reader.placement_fn)(&self.chunk_range.id, map);
        let assigned_count = if map.layout.uses_ranges() { 0 } else { map.achievable_copy_count() };
        let may_be_coded = holders::may_be_coded(&map.layout, self.chunk_range.chunk_len);
        if may_be_coded {
            // The assigned disks and their first stand-ins, which include the disks that rendezvous hashing chose.
            order.truncate(2 * map.achievable_copy_count());
            order.splice(0..0, self.scope.located_disks(self.chunk_range.id));
        } else {
            order.extend(map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| disk.id));
        }
        let others = order
            .into_iter()
            .enumerate()
            .map(|(rank, disk)| CandidateDisk { disk, is_expected: rank < assigned_count });
        let mut seen: HashSet<DiskId> = self.tried_disks.iter().copied().collect();
        let mut ranked: Vec<CandidateDisk> =
            self.row.iter().copied().chain(others).filter(|it| seen.insert(it.disk)).collect();
        if may_be_coded && matches!(self.scope, ReadSearchScope::Likely) {
            ranked.retain(|holder| client.is_up(holder.disk));
        }
        ranked.sort_by_cached_key(|CandidateDisk { disk, is_expected }| {
            (!client.is_up(*disk), self.reader.slow_disks.is_slow(*disk), !(*is_expected && client.is_local(*disk)))
        });
        self.reader.promote_least_loaded(&mut ranked);
        ranked
    }
}

impl ChunkFetcher {
    fn is_responsive(&self, holder: &CandidateDisk) -> bool {
        self.client.is_up(holder.disk) && !self.slow_disks.is_slow(holder.disk)
    }

    /// Chooses by load among the leading disks of `ranked` that are prompt and should have the copy.
    fn promote_least_loaded(&self, ranked: &mut [CandidateDisk]) {
        let choices = ranked.iter().take_while(|holder| holder.is_expected && self.is_responsive(holder)).count();
        self.loads.promote_best(&mut ranked[..choices]);
    }

    /// Reads a range of a chunk from the first disk that returns it. Fails over on errors, and also tries one more disk
    /// (a hedged read) whenever those already tried are slow. If no copy is intact, reads each block from a copy in
    /// which that block is intact.
    pub(super) async fn read_from_any_copy(
        &self,
        map: &ClusterMap,
        chunk_range: &ChunkRange,
        scope: ReadSearchScope<'_>,
        diagnosis: &ReadDiagnosis,
    ) -> Option<Vec<Bytes>> {
        let id = chunk_range.id;
        let read_copy = |(holder, attempt): (CandidateDisk, u32)| async move {
            (holder, attempt, self.read_from_disk(holder.disk, attempt, id, chunk_range.range.clone()).await)
        };
        let mut candidates = CopyCandidates::new(self, map, chunk_range, scope);
        let mut calls = FuturesUnordered::new();
        let mut hedges = Vec::new();
        let mut damaged = Vec::new();
        loop {
            if calls.is_empty() {
                let Some(next) = candidates.next_holder() else { break };
                calls.push(read_copy(next));
            }
            let hedge = async {
                sleep(self.settings.hedge_after).await;
                self.hedge_permits.acquire_many((chunk_range.range.len() >> 20).max(1) as u32).await
            };
            let may_hedge = candidates.may_have_more();
            let response = tokio::select! {
                biased;
                response = calls.next() => response,
                permit = hedge, if may_hedge => {
                    let slow_count = candidates.tried_disks.len();
                    if let Some(next) = candidates.next_holder() {
                        metrics::counter!("cairn_reads_hedged_total").increment(1);
                        self.slow_disks.record_slow(&candidates.tried_disks[..slow_count]);
                        hedges.extend(permit);
                        calls.push(read_copy(next));
                    }
                    None
                }
            };
            let Some((holder, attempt, response)) = response else { continue };
            match response {
                Ok(buffers) => {
                    diagnosis.record_intact_copy(holder.disk);
                    return Some(buffers);
                }
                Err(DiskError::Busy) if attempt < MAX_BUSY_ATTEMPTS => {
                    candidates.retries.push_back((holder, attempt + 1))
                }
                Err(error) => {
                    diagnosis.record_failure(holder.disk, id, &error, holder.is_expected);
                    if matches!(error, DiskError::Corrupt | DiskError::Unreadable(_)) {
                        damaged.push(holder.disk);
                    }
                }
            }
        }
        if damaged.len() > 1 {
            let by_block = read_blocks_from_any_source(chunk_range.range.clone(), damaged, |disk, at| {
                self.read_with_retries(disk, id, at)
            });
            match Box::pin(by_block).await {
                Ok(buffers) => return Some(buffers),
                Err(DiskError::Corrupt) => {}
                Err(_) => diagnosis.record_unreachable(),
            }
        }
        None
    }
}
