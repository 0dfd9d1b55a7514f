//! The operations with which other disks list, fetch, confirm and release this disk's copies and shards.

use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, MAX_FETCH_BYTES, RangeService};
use cairn_storage_api::status::{PieceInfo, RangeReport, Release};
use cairn_storage_base::types::{ChunkId, Epoch};
use cairn_storage_chunk::{ChunkInfo, Worklist};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};

use super::LocalDisk;

/// How many pieces one call reads concurrently.
const CONCURRENT_READS: usize = 8;

fn piece_info(id: ChunkId, info: ChunkInfo) -> PieceInfo {
    let ChunkInfo { len, stored_ms, touched_ms, condemned_ms } = info;
    PieceInfo { id, len, stored_ms, touched_ms, is_marked: condemned_ms.is_some() }
}

impl LocalDisk {
    /// Stores a shard of the current scheme. The scheme is checked again afterwards, so every acknowledged shard was in
    /// the index before this node learned that its scheme is retiring, and conversion finds it.
    pub(super) async fn put_shard(&self, id: ChunkId, data: Vec<Bytes>) -> Result<(), DiskError> {
        let check = || match self.map.read().layout.scheme() == id.shard().map(|shard| shard.scheme()) {
            true => Ok(()),
            false => Err(DiskError::Refused(format!("{} is not the redundancy in this node's cluster map", id.form()))),
        };
        check()?;
        self.serving()?.put(id, data).await?;
        check()
    }
}

impl RangeService for LocalDisk {
    fn list_spans(
        &self,
        spans: Vec<RangeInclusive<ChunkId>>,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<PieceInfo>, DiskError>> {
        async move {
            self.serving()?;
            let (store, limit) = (self.store.clone(), limit as usize);
            let list = move || {
                let mut found = Vec::new();
                for span in spans {
                    let mut start = *span.start();
                    let mut seen = None;
                    // Damaged pieces are left out, so a span may take several reads to reach the limit.
                    while found.len() < limit {
                        let wanted = limit - found.len() + 1;
                        let page = store.list_span(&(start..=*span.end()), wanted)?;
                        metrics::counter!("cairn_index_entries_read_total").increment(page.len() as u64);
                        let next = page.last().map(|(id, ..)| *id).filter(|_| page.len() == wanted);
                        let intact = page.into_iter().filter(|(id, _, damage)| damage.is_none() && Some(*id) != seen);
                        found.extend(intact.map(|(id, info, _)| piece_info(id, info)));
                        let Some(next) = next else { break };
                        (start, seen) = (next, Some(next));
                    }
                }
                found.truncate(limit);
                Ok(found)
            };
            self.index_lookup(list).await
        }
        .boxed()
    }

    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceInfo>>, DiskError>> {
        async move {
            let infos = self.describe(ids.clone(), |info, damage| damage.is_none().then_some(info)).await?;
            Ok(ids.into_iter().zip(infos).map(|(id, info)| Some(piece_info(id, info?))).collect())
        }
        .boxed()
    }

    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>> {
        async move {
            if pieces.iter().map(|(_, len)| *len as usize).sum::<usize>() > MAX_FETCH_BYTES {
                return Err(DiskError::Refused(format!("one fetch is limited to {MAX_FETCH_BYTES} bytes")));
            }
            let store = self.serving()?;
            let reads = futures::stream::iter(pieces).map(|(id, len)| async move {
                let mut parts = store.get(id, 0..len).await.ok()?;
                if parts.len() == 1 { parts.pop() } else { Some(parts.concat().into()) }
            });
            Ok(reads.buffered(CONCURRENT_READS).collect().await)
        }
        .boxed()
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        async move {
            let map = self.map.read().clone();
            let is_current = |id: &ChunkId, epoch| map.layout.uses_ranges() && map.layout.assignment_epoch(id) == epoch;
            // Wait for `release` calls that started under an earlier cluster map.
            drop(self.release_lock.write().await);
            let store = self.serving()?;
            let touched = store.touch(pieces.iter().map(|(id, _)| *id).collect()).await?;
            let checks = futures::stream::iter(pieces.into_iter().zip(touched)).map(|((id, epoch), exists)| {
                let is_wanted = exists && is_current(&id, epoch);
                async move { is_wanted && store.verify(id).await.is_ok() }
            });
            Ok(checks.buffered(CONCURRENT_READS).collect().await)
        }
        .boxed()
    }

    fn release(&self, pieces: Vec<Release>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        async move {
            let lens = self.describe(pieces.iter().map(|piece| piece.id).collect(), |info, _| Some(info.len)).await?;
            let _release_guard = self.release_lock.read().await;
            let map = self.map.read().clone();
            let may_go = |(piece, len): (&Release, Option<u32>)| {
                map.layout.uses_ranges()
                    && map.layout.assignment_epoch(&piece.id) == piece.epoch
                    && len.is_some_and(|len| !map.layout.belongs_on(&piece.id, len, self.id()))
            };
            let allowed: Vec<bool> = pieces.iter().zip(lens).map(may_go).collect();
            let going = pieces.iter().zip(&allowed).filter(|(_, allowed)| **allowed);
            let going = going.map(|(piece, _)| (piece.id, piece.touched_ms)).collect();
            let mut deleted = self.serving()?.delete_untouched(going).await?.into_iter();
            Ok(allowed.into_iter().map(|allowed| allowed && deleted.next() == Some(true)).collect())
        }
        .boxed()
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        let added = ids.into_iter().map(|id| (Worklist::Garbage, id)).collect();
        async move { self.serving()?.change_work(Vec::new(), added).await }.boxed()
    }

    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>> {
        std::future::ready(self.serving().map(|_| self.ranges.report())).boxed()
    }
}
