//! Reads a range of a chunk from its copies: chooses a disk, hedges when it is slow, and fails over.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::client::blocks::read_by_block;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;

use super::findings::Findings;
use super::holders::{self, Holder, Reach};
use super::{BUSY_ATTEMPTS, Reader, Unit};

/// The disks that a read has yet to ask. Those outside the chunk's row are ranked only when they are needed, because
/// that takes time in proportion to the size of the cluster.
struct Candidates<'a> {
    reader: &'a Reader,
    map: &'a ClusterMap,
    unit: &'a Unit,
    reach: Reach<'a>,
    row: Vec<Holder>,
    ranked: VecDeque<Holder>,
    has_ranked_all: bool,
    asked: Vec<DiskId>,
    /// The disks that were busy, each with the number of its next attempt.
    retries: VecDeque<(Holder, u32)>,
}

impl<'a> Candidates<'a> {
    fn new(reader: &'a Reader, map: &'a ClusterMap, unit: &'a Unit, reach: Reach<'a>) -> Self {
        let row = holders::in_row(map, &unit.id, unit.len);
        let mut ranked: Vec<Holder> = row.iter().copied().filter(|holder| reader.is_prompt(holder)).collect();
        ranked.sort_by_key(|holder| !(holder.is_expected && reader.client.is_local(holder.disk)));
        reader.promote_least_loaded(&mut ranked);
        let (asked, retries) = (Vec::new(), VecDeque::new());
        Self { reader, map, unit, reach, row, ranked: ranked.into(), has_ranked_all: false, asked, retries }
    }

    /// Returns the next disk to ask, and the number of the attempt on it.
    fn next(&mut self) -> Option<(Holder, u32)> {
        if self.ranked.is_empty() && !std::mem::replace(&mut self.has_ranked_all, true) {
            self.ranked = self.rank_others().into();
        }
        let Some(holder) = self.ranked.pop_front() else { return self.retries.pop_front() };
        self.asked.push(holder.disk);
        Some((holder, 1))
    }

    fn may_have_more(&self) -> bool {
        !(self.has_ranked_all && self.ranked.is_empty() && self.retries.is_empty())
    }

    /// Ranks the disks that were not asked yet. The base order is the row, placement order, and disks that no longer
    /// accept chunks. It is then sorted to prefer disks that are up, then those not recently slow, then assigned disks
    /// in this process.
    fn rank_others(&self) -> Vec<Holder> {
        let (map, client) = (self.map, &self.reader.client);
        let mut order = (self.reader.place)(&self.unit.id, map);
        let assigned = if map.layout.uses_ranges() { 0 } else { map.copies() };
        let may_be_coded = holders::may_be_coded(&map.layout, self.unit.len);
        if may_be_coded {
            // The assigned disks and their first stand-ins, which include the disks that rendezvous hashing chose.
            order.truncate(2 * map.copies());
            order.splice(0..0, self.reach.found(self.unit.id));
        } else {
            order.extend(map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| disk.id));
        }
        let others = order.into_iter().enumerate().map(|(rank, disk)| Holder { disk, is_expected: rank < assigned });
        let mut seen: HashSet<DiskId> = self.asked.iter().copied().collect();
        let mut ranked: Vec<Holder> =
            self.row.iter().copied().chain(others).filter(|it| seen.insert(it.disk)).collect();
        if may_be_coded && matches!(self.reach, Reach::Likely) {
            ranked.retain(|holder| client.is_up(holder.disk));
        }
        ranked.sort_by_cached_key(|Holder { disk, is_expected }| {
            (!client.is_up(*disk), self.reader.slow.contains(*disk), !(*is_expected && client.is_local(*disk)))
        });
        self.reader.promote_least_loaded(&mut ranked);
        ranked
    }
}

impl Reader {
    fn is_prompt(&self, holder: &Holder) -> bool {
        self.client.is_up(holder.disk) && !self.slow.contains(holder.disk)
    }

    /// Chooses by load among the leading disks of `ranked` that are prompt and should have the copy.
    fn promote_least_loaded(&self, ranked: &mut [Holder]) {
        let choices = ranked.iter().take_while(|holder| holder.is_expected && self.is_prompt(holder)).count();
        self.loads.promote_best(&mut ranked[..choices]);
    }

    /// Reads a range of a chunk from the first disk that returns it. Fails over on errors, and also asks one more disk
    /// (a hedged read) whenever those already asked are slow. If no copy is intact, reads each block from a copy in
    /// which that block is intact.
    pub(super) async fn read_copies(
        &self,
        map: &ClusterMap,
        unit: &Unit,
        reach: Reach<'_>,
        findings: &Findings,
    ) -> Option<Vec<Bytes>> {
        let id = unit.id;
        let ask = |(holder, attempt): (Holder, u32)| async move {
            (holder, attempt, self.read_from_disk(holder.disk, attempt, id, unit.range.clone()).await)
        };
        let mut candidates = Candidates::new(self, map, unit, reach);
        let (mut calls, mut hedges, mut damaged) = (FuturesUnordered::new(), Vec::new(), Vec::new());
        loop {
            if calls.is_empty() {
                let Some(next) = candidates.next() else { break };
                calls.push(ask(next));
            }
            let hedge = async {
                sleep(self.settings.hedge_after).await;
                self.hedges.acquire_many((unit.range.len() >> 20).max(1) as u32).await
            };
            let may_hedge = candidates.may_have_more();
            let response = tokio::select! {
                biased;
                response = calls.next() => response,
                permit = hedge, if may_hedge => {
                    let slow = candidates.asked.len();
                    if let Some(next) = candidates.next() {
                        metrics::counter!("cairn_reads_hedged_total").increment(1);
                        self.slow.mark(&candidates.asked[..slow]);
                        hedges.extend(permit);
                        calls.push(ask(next));
                    }
                    None
                }
            };
            let Some((holder, attempt, response)) = response else { continue };
            match response {
                Ok(pieces) => {
                    findings.note_intact_copy(holder.disk);
                    return Some(pieces);
                }
                Err(DiskError::Busy) if attempt < BUSY_ATTEMPTS => candidates.retries.push_back((holder, attempt + 1)),
                Err(error) => {
                    findings.note(holder.disk, id, &error, holder.is_expected);
                    if matches!(error, DiskError::Corrupt | DiskError::Unreadable(_)) {
                        damaged.push(holder.disk);
                    }
                }
            }
        }
        if damaged.len() > 1 {
            let by_block = read_by_block(unit.range.clone(), damaged, |disk, at| self.read_with_retries(disk, id, at));
            match Box::pin(by_block).await {
                Ok(pieces) => return Some(pieces),
                Err(DiskError::Corrupt) => {}
                Err(_) => findings.note_unreachable(),
            }
        }
        None
    }
}
