//! Reads a range of an erasure-coded chunk. A healthy read fetches only the data shards that hold the range. A degraded
//! read fetches the same blocks of k other shards, restores the range from them, and verifies it.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use cairn_storage_base::shard::{ShardTrailer, shard_len, shard_payload_len};
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, ErasureScheme, Shard};
use cairn_storage_erasure::locate::run_blocking;
use cairn_storage_erasure::stripe::restore_and_verify_blocks;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

use super::diagnosis::ReadDiagnosis;
use super::holders::{self, CandidateDisk, ReadSearchScope};
use super::{ChunkFetcher, ChunkRange};

/// Slowness may turn one in this many reads of a data shard into a degraded read, which costs k times as much.
const READS_PER_HEDGE: u32 = 10;
/// How many such degraded reads can be saved up.
const MAX_SAVED_HEDGES: u32 = 8;

/// Limits the share of reads that slowness turns into degraded reads. Counts the reads that are not yet spent.
pub(super) struct HedgeAllowance(AtomicU32);

impl HedgeAllowance {
    const MAX_CREDIT: u32 = MAX_SAVED_HEDGES * READS_PER_HEDGE;

    pub(super) fn new() -> Self {
        Self(AtomicU32::new(Self::MAX_CREDIT))
    }

    fn earn_credit_for_read(&self) {
        let _ =
            self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| (it < Self::MAX_CREDIT).then_some(it + 1));
    }

    fn try_spend(&self) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(READS_PER_HEDGE)).is_ok()
    }
}

impl ChunkFetcher {
    /// Reads a range of a chunk from its shards in one scheme.
    pub(super) async fn read_shards(
        &self,
        map: &ClusterMap,
        chunk_range: &ChunkRange,
        scheme: ErasureScheme,
        scope: ReadSearchScope<'_>,
        diagnosis: &ReadDiagnosis,
    ) -> Option<Vec<Bytes>> {
        let read = StripeRead { reader: self, map, chunk_range, scheme, scope, diagnosis };
        let payload = shard_payload_len(scheme, chunk_range.chunk_len);
        let mut reads = Vec::new();
        for range in split_range(chunk_range.range.clone(), payload) {
            let index = range.start / payload;
            let shard = scheme.shard(index as usize)?;
            let offset = index * payload;
            reads.push(read.read_or_reconstruct_data_shard(shard, range.start - offset..range.end - offset));
        }
        futures::future::join_all(reads).await.into_iter().collect::<Option<Vec<_>>>().map(|parts| parts.concat())
    }
}

/// Splits a range at the multiples of `step`.
fn split_range(range: Range<u32>, step: u32) -> Vec<Range<u32>> {
    let steps = range.start / step..range.end.div_ceil(step);
    steps.map(|at| (at * step).max(range.start)..(at + 1).saturating_mul(step).min(range.end)).collect()
}

/// One shard, and the disks to try for it in order.
struct ShardCandidates {
    shard: Shard,
    holders: Vec<CandidateDisk>,
}

/// The blocks that one disk returned of a shard.
struct FetchedShard {
    shard: Shard,
    disk: DiskId,
    bytes: Vec<Bytes>,
}

/// One read from the shards of a chunk. Its ranges are offsets within a shard.
struct StripeRead<'a> {
    reader: &'a ChunkFetcher,
    map: &'a ClusterMap,
    chunk_range: &'a ChunkRange,
    scheme: ErasureScheme,
    scope: ReadSearchScope<'a>,
    diagnosis: &'a ReadDiagnosis,
}

impl StripeRead<'_> {
    fn shard_id(&self, shard: Shard) -> ChunkId {
        self.chunk_range.id.with_shard(shard)
    }

    fn is_up(&self, holder: &CandidateDisk) -> bool {
        self.reader.client.is_up(holder.disk)
    }

    fn candidate_disks_for(&self, shard: Shard) -> ShardCandidates {
        let mut holders = holders::candidates_in_row(self.map, &self.shard_id(shard), self.chunk_range.chunk_len);
        for disk in self.scope.located_disks(self.shard_id(shard)) {
            holders::push_unique(&mut holders, CandidateDisk { disk, is_expected: false });
        }
        match self.scope {
            ReadSearchScope::Likely => holders.retain(|holder| self.is_up(holder)),
            ReadSearchScope::Located(_) => holders.sort_by_key(|holder| !self.is_up(holder)),
        }
        ShardCandidates { shard, holders }
    }

    /// Reads a range of a shard from the first of its disks that returns it.
    async fn fetch_shard(&self, source: &ShardCandidates, range: Range<u32>) -> Option<FetchedShard> {
        let id = self.shard_id(source.shard);
        for holder in &source.holders {
            match self.reader.read_with_retries(holder.disk, id, range.clone()).await {
                Ok(bytes) => return Some(FetchedShard { shard: source.shard, disk: holder.disk, bytes }),
                Err(error) => self.diagnosis.record_failure(holder.disk, id, &error, holder.is_expected),
            }
        }
        None
    }

    /// Reads a range of a data shard, or restores it if that fails or is slow.
    async fn read_or_reconstruct_data_shard(&self, shard: Shard, range: Range<u32>) -> Option<Vec<Bytes>> {
        let reader = self.reader;
        let source = self.candidate_disks_for(shard);
        reader.shard_hedges.earn_credit_for_read();
        let mut direct_read =
            pin!(async { self.fetch_shard(&source, range.clone()).await.map(|fetched| fetched.bytes) });
        while source.holders.iter().any(|holder| self.is_up(holder)) {
            match timeout(reader.settings.hedge_after, &mut direct_read).await {
                Ok(Some(bytes)) => return Some(bytes),
                Ok(None) => return Box::pin(self.reconstruct(shard, range.clone())).await,
                Err(_) if reader.shard_hedges.try_spend() => {
                    metrics::counter!("cairn_reads_hedged_total").increment(1);
                    reader.slow_disks.record_slow(&source.holders.iter().map(|holder| holder.disk).collect::<Vec<_>>());
                    break;
                }
                Err(_) => {}
            }
        }
        let mut reconstructed = Box::pin(self.reconstruct(shard, range.clone()));
        tokio::select! {
            biased;
            bytes = &mut direct_read => if bytes.is_some() { bytes } else { reconstructed.await },
            bytes = &mut reconstructed => if bytes.is_some() { bytes } else { direct_read.await },
        }
    }

    /// Restores a range of a data shard from other shards, in windows that fit the memory budget.
    async fn reconstruct(&self, shard: Shard, range: Range<u32>) -> Option<Vec<Bytes>> {
        let window = u32::try_from(self.reader.budget.degraded_window_len(self.scheme.width())).ok()?;
        let mut reconstructed = Vec::new();
        let mut trailer = None;
        for range in split_range(range, window) {
            if let Some(bytes) = self.reconstruct_window(shard, range.clone(), &mut trailer).await {
                reconstructed.push(bytes);
                continue;
            }
            if !self.diagnosis.is_damaged() || self.diagnosis.is_out_of_memory() {
                return None;
            }
            // More than m shards may be damaged in different blocks, each of which still has k intact ones.
            for block in split_range(range, CHECKSUM_BLOCK_LEN as u32) {
                match self.fetch_shard(&self.candidate_disks_for(shard), block.clone()).await {
                    Some(fetched) => reconstructed.extend(fetched.bytes),
                    None => reconstructed.push(self.reconstruct_window(shard, block, &mut trailer).await?),
                }
            }
        }
        metrics::counter!("cairn_degraded_reads_total").increment(1);
        Some(reconstructed)
    }

    async fn reconstruct_window(
        &self,
        shard: Shard,
        range: Range<u32>,
        trailer: &mut Option<ShardTrailer>,
    ) -> Option<Bytes> {
        let reader = self.reader;
        let scheme = self.scheme;
        let block = CHECKSUM_BLOCK_LEN as u32;
        let end = range.end.next_multiple_of(block).min(shard_payload_len(scheme, self.chunk_range.chunk_len));
        let blocks = range.start - range.start % block..end;
        let mut sources: Vec<ShardCandidates> =
            scheme.shards().filter(|it| *it != shard).map(|it| self.candidate_disks_for(it)).collect();
        sources.retain(|source| !source.holders.is_empty());
        sources.sort_by_cached_key(|it| (!self.is_up(&it.holders[0]), reader.slow_disks.is_slow(it.holders[0].disk)));
        if sources.len() < scheme.data_shards() {
            return None;
        }
        // Enough for all other shards, in case some are slow, and for the result.
        let Some(_memory) =
            reader.budget.reserve_degraded_read(scheme.width() * blocks.len(), reader.settings.pool_wait).await
        else {
            self.diagnosis.record_out_of_memory();
            return None;
        };
        let mut fetched = Vec::new();
        // If k shards do not verify, one of them is wrong although its disk's checksums hold. One more can replace it.
        for count in [scheme.data_shards(), scheme.data_shards() + 1] {
            self.gather_shards(&sources, &blocks, count, &mut fetched).await?;
            if trailer.is_none() || count > scheme.data_shards() {
                *trailer = Some(self.read_trailer(&fetched).await?);
            }
            let checksums = trailer.clone()?;
            let blocks_read = blocks.clone();
            let mut shards: Vec<_> = fetched.iter().map(|it| (it.shard.index(), it.bytes.clone())).collect();
            shards.sort_unstable_by_key(|(index, _)| *index);
            let reconstruct = move || {
                (0..if count > scheme.data_shards() { count } else { 1 }).find_map(|_| {
                    let reconstructed =
                        restore_and_verify_blocks(scheme, &checksums, &shards, shard.index(), blocks_read.clone());
                    shards.rotate_left(1);
                    reconstructed.ok()
                })
            };
            let Ok(reconstructed) = run_blocking(reconstruct).await else {
                self.diagnosis.record_unreachable();
                return None;
            };
            if let Some(reconstructed) = reconstructed {
                let requested_range = (range.start - blocks.start) as usize..(range.end - blocks.start) as usize;
                // Copy a small slice, so that it does not keep the whole buffer alive.
                let is_most_of_buffer = requested_range.len() > reconstructed.len() / 4 * 3;
                return Some(if is_most_of_buffer {
                    reconstructed.slice(requested_range)
                } else {
                    Bytes::copy_from_slice(&reconstructed[requested_range])
                });
            }
            tracing::warn!(chunk = %self.shard_id(shard), "restored blocks of a shard do not match their checksums");
            self.diagnosis.record_mismatch();
        }
        None
    }

    /// Fetches `blocks` of further shards until `fetched` has `count`. Requests one more shard whenever those requested
    /// are slow. Returns `None` as soon as too few are left.
    async fn gather_shards(
        &self,
        sources: &[ShardCandidates],
        blocks: &Range<u32>,
        count: usize,
        fetched: &mut Vec<FetchedShard>,
    ) -> Option<()> {
        let mut untried: Vec<&ShardCandidates> = sources.iter().rev().collect();
        untried.retain(|source| fetched.iter().all(|other| other.shard != source.shard));
        let mut calls = FuturesUnordered::new();
        let mut pending_disks: Vec<DiskId> = Vec::new();
        let mut hedge_count = 0;
        while fetched.len() < count {
            if fetched.len() + calls.len() + untried.len() < count {
                return None;
            }
            while fetched.len() + calls.len() < count + hedge_count
                && let Some(source) = untried.pop()
            {
                let first_disk = source.holders[0].disk;
                pending_disks.push(first_disk);
                let blocks = blocks.clone();
                calls.push(async move { (first_disk, self.fetch_shard(source, blocks).await) });
            }
            let may_hedge = !untried.is_empty();
            tokio::select! {
                biased;
                response = calls.next() => {
                    let (disk, response) = response?;
                    pending_disks.retain(|other| *other != disk);
                    fetched.extend(response);
                }
                () = sleep(self.reader.settings.hedge_after), if may_hedge => {
                    self.reader.slow_disks.record_slow(&pending_disks);
                    hedge_count += 1;
                }
            }
        }
        Some(())
    }

    /// Reads the checksums of the chunk's blocks from one of the disks that have just responded, the latest first.
    async fn read_trailer(&self, fetched: &[FetchedShard]) -> Option<ShardTrailer> {
        let range = shard_payload_len(self.scheme, self.chunk_range.chunk_len)
            ..shard_len(self.scheme, self.chunk_range.chunk_len);
        for FetchedShard { shard, disk, .. } in fetched.iter().rev() {
            let source =
                ShardCandidates { shard: *shard, holders: vec![CandidateDisk { disk: *disk, is_expected: false }] };
            let Some(response) = self.fetch_shard(&source, range.clone()).await else { continue };
            match ShardTrailer::decode(self.scheme, &response.bytes.concat()) {
                Some(trailer) if trailer.chunk_len == self.chunk_range.chunk_len => return Some(trailer),
                _ => self.diagnosis.record_mismatch(),
            }
        }
        None
    }
}
