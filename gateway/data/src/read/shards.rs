//! Reads a range of an erasure-coded chunk. A healthy read asks only the data shards that hold the range. A degraded
//! read fetches the same blocks of k other shards, restores the range from them, and verifies it.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::shard::{Trailer, payload_len, shard_len};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Scheme, Shard};
use cairn_storage_erasure::locate::off_thread;
use cairn_storage_erasure::stripe::restore_blocks;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

use super::findings::Findings;
use super::holders::{self, Holder, Reach};
use super::{Reader, Unit};

/// Slowness may turn one in this many reads of a data shard into a degraded read, which costs k times as much.
const READS_PER_HEDGE: u32 = 10;
/// How many such degraded reads can be saved up.
const MAX_SAVED_HEDGES: u32 = 8;

/// Limits the share of reads that slowness turns into degraded reads. Counts the reads that are not yet spent.
pub(super) struct HedgeAllowance(AtomicU32);

impl HedgeAllowance {
    const FULL: u32 = MAX_SAVED_HEDGES * READS_PER_HEDGE;

    pub(super) fn new() -> Self {
        Self(AtomicU32::new(Self::FULL))
    }

    fn count_read(&self) {
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| (it < Self::FULL).then_some(it + 1));
    }

    fn try_spend(&self) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(READS_PER_HEDGE)).is_ok()
    }
}

impl Reader {
    /// Reads a range of a chunk from its shards in one scheme.
    pub(super) async fn read_shards(
        &self,
        map: &ClusterMap,
        unit: &Unit,
        scheme: Scheme,
        reach: Reach<'_>,
        findings: &Findings,
    ) -> Option<Vec<Bytes>> {
        let read = StripeRead { reader: self, map, unit, scheme, reach, findings };
        let payload = payload_len(scheme, unit.len);
        let mut reads = Vec::new();
        for range in split(unit.range.clone(), payload) {
            let index = range.start / payload;
            let (shard, offset) = (scheme.shard(index as usize)?, index * payload);
            reads.push(read.read_data(shard, range.start - offset..range.end - offset));
        }
        futures::future::join_all(reads).await.into_iter().collect::<Option<Vec<_>>>().map(|parts| parts.concat())
    }
}

/// Splits a range at the multiples of `step`.
fn split(range: Range<u32>, step: u32) -> Vec<Range<u32>> {
    let steps = range.start / step..range.end.div_ceil(step);
    steps.map(|at| (at * step).max(range.start)..(at + 1).saturating_mul(step).min(range.end)).collect()
}

/// One shard, and the disks to ask for it in order.
struct Source {
    shard: Shard,
    holders: Vec<Holder>,
}

/// The blocks that one disk returned of a shard.
struct Fetched {
    shard: Shard,
    disk: DiskId,
    bytes: Vec<Bytes>,
}

/// One read from the shards of a chunk. Its ranges are offsets within a shard.
struct StripeRead<'a> {
    reader: &'a Reader,
    map: &'a ClusterMap,
    unit: &'a Unit,
    scheme: Scheme,
    reach: Reach<'a>,
    findings: &'a Findings,
}

impl StripeRead<'_> {
    fn id(&self, shard: Shard) -> ChunkId {
        self.unit.id.with_shard(shard)
    }

    fn is_up(&self, holder: &Holder) -> bool {
        self.reader.client.is_up(holder.disk)
    }

    fn source(&self, shard: Shard) -> Source {
        let mut holders = holders::in_row(self.map, &self.id(shard), self.unit.len);
        for disk in self.reach.found(self.id(shard)) {
            holders::add(&mut holders, Holder { disk, is_expected: false });
        }
        match self.reach {
            Reach::Likely => holders.retain(|holder| self.is_up(holder)),
            Reach::Located(_) => holders.sort_by_key(|holder| !self.is_up(holder)),
        }
        Source { shard, holders }
    }

    /// Reads a range of a shard from the first of its disks that returns it.
    async fn fetch(&self, source: &Source, range: Range<u32>) -> Option<Fetched> {
        let id = self.id(source.shard);
        for holder in &source.holders {
            match self.reader.read_with_retries(holder.disk, id, range.clone()).await {
                Ok(bytes) => return Some(Fetched { shard: source.shard, disk: holder.disk, bytes }),
                Err(error) => self.findings.note(holder.disk, id, &error, holder.is_expected),
            }
        }
        None
    }

    /// Reads a range of a data shard, or restores it if that fails or is slow.
    async fn read_data(&self, shard: Shard, range: Range<u32>) -> Option<Vec<Bytes>> {
        let (reader, source) = (self.reader, self.source(shard));
        reader.shard_hedges.count_read();
        let mut direct = pin!(async { self.fetch(&source, range.clone()).await.map(|fetched| fetched.bytes) });
        while source.holders.iter().any(|holder| self.is_up(holder)) {
            match timeout(reader.settings.hedge_after, &mut direct).await {
                Ok(Some(bytes)) => return Some(bytes),
                Ok(None) => return Box::pin(self.restore(shard, range.clone())).await,
                Err(_) if reader.shard_hedges.try_spend() => {
                    metrics::counter!("cairn_reads_hedged_total").increment(1);
                    reader.slow.mark(&source.holders.iter().map(|holder| holder.disk).collect::<Vec<_>>());
                    break;
                }
                Err(_) => {}
            }
        }
        let mut restored = Box::pin(self.restore(shard, range.clone()));
        tokio::select! {
            biased;
            bytes = &mut direct => if bytes.is_some() { bytes } else { restored.await },
            bytes = &mut restored => if bytes.is_some() { bytes } else { direct.await },
        }
    }

    /// Restores a range of a data shard from other shards, in windows that fit the memory budget.
    async fn restore(&self, shard: Shard, range: Range<u32>) -> Option<Vec<Bytes>> {
        let window = u32::try_from(self.reader.budget.degraded_window(self.scheme.width())).ok()?;
        let (mut restored, mut trailer) = (Vec::new(), None);
        for range in split(range, window) {
            if let Some(bytes) = self.restore_window(shard, range.clone(), &mut trailer).await {
                restored.push(bytes);
                continue;
            }
            if !self.findings.is_damaged() || self.findings.is_out_of_memory() {
                return None;
            }
            // More than m shards may be damaged in different blocks, each of which still has k intact ones.
            for block in split(range, BLOCK as u32) {
                match self.fetch(&self.source(shard), block.clone()).await {
                    Some(fetched) => restored.extend(fetched.bytes),
                    None => restored.push(self.restore_window(shard, block, &mut trailer).await?),
                }
            }
        }
        metrics::counter!("cairn_degraded_reads_total").increment(1);
        Some(restored)
    }

    async fn restore_window(&self, shard: Shard, range: Range<u32>, trailer: &mut Option<Trailer>) -> Option<Bytes> {
        let (reader, scheme, block) = (self.reader, self.scheme, BLOCK as u32);
        let end = range.end.next_multiple_of(block).min(payload_len(scheme, self.unit.len));
        let blocks = range.start - range.start % block..end;
        let mut sources: Vec<Source> = scheme.shards().filter(|it| *it != shard).map(|it| self.source(it)).collect();
        sources.retain(|source| !source.holders.is_empty());
        sources.sort_by_cached_key(|it| (!self.is_up(&it.holders[0]), reader.slow.contains(it.holders[0].disk)));
        if sources.len() < scheme.data() {
            return None;
        }
        // Enough for all other shards, in case some are slow, and for the result.
        let Some(_memory) = reader.budget.degraded(scheme.width() * blocks.len(), reader.settings.pool_wait).await
        else {
            self.findings.note_out_of_memory();
            return None;
        };
        let mut fetched = Vec::new();
        // If k shards do not verify, one of them is wrong although its disk's checksums hold. One more can replace it.
        for count in [scheme.data(), scheme.data() + 1] {
            self.gather(&sources, &blocks, count, &mut fetched).await?;
            if trailer.is_none() || count > scheme.data() {
                *trailer = Some(self.read_trailer(&fetched).await?);
            }
            let (checksums, blocks_read) = (trailer.clone()?, blocks.clone());
            let mut shards: Vec<_> = fetched.iter().map(|it| (it.shard.index(), it.bytes.clone())).collect();
            shards.sort_unstable_by_key(|(index, _)| *index);
            let restore = move || {
                (0..if count > scheme.data() { count } else { 1 }).find_map(|_| {
                    let restored = restore_blocks(scheme, &checksums, &shards, shard.index(), blocks_read.clone());
                    shards.rotate_left(1);
                    restored.ok()
                })
            };
            let Ok(restored) = off_thread(restore).await else {
                self.findings.note_unreachable();
                return None;
            };
            if let Some(restored) = restored {
                let wanted = (range.start - blocks.start) as usize..(range.end - blocks.start) as usize;
                // Copy a small slice, so that it does not keep the whole buffer alive.
                let is_most = wanted.len() > restored.len() / 4 * 3;
                return Some(if is_most { restored.slice(wanted) } else { Bytes::copy_from_slice(&restored[wanted]) });
            }
            tracing::warn!(chunk = %self.id(shard), "restored blocks of a shard do not match their checksums");
            self.findings.note_mismatch();
        }
        None
    }

    /// Fetches `blocks` of further shards until `fetched` has `count`. Asks one more shard whenever those asked are
    /// slow. Returns `None` as soon as too few are left.
    async fn gather(
        &self,
        sources: &[Source],
        blocks: &Range<u32>,
        count: usize,
        fetched: &mut Vec<Fetched>,
    ) -> Option<()> {
        let mut left: Vec<&Source> = sources.iter().rev().collect();
        left.retain(|source| fetched.iter().all(|other| other.shard != source.shard));
        let mut calls = FuturesUnordered::new();
        let mut waiting: Vec<DiskId> = Vec::new();
        let mut extra = 0;
        while fetched.len() < count {
            if fetched.len() + calls.len() + left.len() < count {
                return None;
            }
            while fetched.len() + calls.len() < count + extra
                && let Some(source) = left.pop()
            {
                let first = source.holders[0].disk;
                waiting.push(first);
                let blocks = blocks.clone();
                calls.push(async move { (first, self.fetch(source, blocks).await) });
            }
            let may_hedge = !left.is_empty();
            tokio::select! {
                biased;
                response = calls.next() => {
                    let (disk, response) = response?;
                    waiting.retain(|other| *other != disk);
                    fetched.extend(response);
                }
                () = sleep(self.reader.settings.hedge_after), if may_hedge => {
                    self.reader.slow.mark(&waiting);
                    extra += 1;
                }
            }
        }
        Some(())
    }

    /// Reads the checksums of the chunk's blocks from one of the disks that have just responded, the latest first.
    async fn read_trailer(&self, fetched: &[Fetched]) -> Option<Trailer> {
        let range = payload_len(self.scheme, self.unit.len)..shard_len(self.scheme, self.unit.len);
        for Fetched { shard, disk, .. } in fetched.iter().rev() {
            let source = Source { shard: *shard, holders: vec![Holder { disk: *disk, is_expected: false }] };
            let Some(response) = self.fetch(&source, range.clone()).await else { continue };
            match Trailer::decode(self.scheme, &response.bytes.concat()) {
                Some(trailer) if trailer.chunk_len == self.unit.len => return Some(trailer),
                _ => self.findings.note_mismatch(),
            }
        }
        None
    }
}
