//! The operations with which other disks list, fetch, confirm and release this disk's copies and shards.

use std::ops::RangeInclusive;
use std::time::Duration;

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
/// After this long, a call reports its remaining pieces as failed, so that a remote caller does not time out.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

impl LocalDisk {
    /// Stores a shard of the current scheme. The scheme is checked again afterwards, so every acknowledged shard was in
    /// the index before this node learned that its scheme is retiring, and conversion finds it.
    pub(super) async fn put_shard(&self, id: ChunkId, data: Vec<Bytes>) -> Result<(), DiskError> {
        self.check_scheme(id).await?;
        self.serving()?.put(id, data).await?;
        self.check_scheme(id).await
    }

    async fn check_scheme(&self, id: ChunkId) -> Result<(), DiskError> {
        let map = self.map.read().clone();
        if map.layout.scheme() != id.shard().map(|shard| shard.scheme()) {
            return Err(DiskError::Refused(format!("{} is not the redundancy in this node's cluster map", id.form())));
        }
        if !self.ranges.fence.admits(&self.store, map.epoch).await? {
            return Err(DiskError::Refused("this node has not fetched the current cluster map yet".to_owned()));
        }
        Ok(())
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
            let (store, ranges, limit) = (self.store.clone(), self.ranges.clone(), limit as usize);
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
                        found.extend(intact.map(|(id, info, _)| ranges.fence.describe(id, info)));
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
            Ok(ids.into_iter().zip(infos).map(|(id, info)| Some(self.ranges.fence.describe(id, info?))).collect())
        }
        .boxed()
    }

    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>> {
        async move {
            if pieces.iter().map(|(_, len)| *len as usize).sum::<usize>() > MAX_FETCH_BYTES {
                return Err(DiskError::Refused(format!("one fetch is limited to {MAX_FETCH_BYTES} bytes")));
            }
            let store = self.serving()?;
            let (count, deadline) = (pieces.len(), tokio::time::sleep(READ_TIMEOUT));
            let reads = futures::stream::iter(pieces).map(|(id, len)| async move {
                let mut parts = store.get(id, 0..len).await.ok()?;
                if parts.len() == 1 { parts.pop() } else { Some(parts.concat().into()) }
            });
            let mut fetched: Vec<_> = reads.buffered(CONCURRENT_READS).take_until(deadline).collect().await;
            fetched.resize(count, None);
            Ok(fetched)
        }
        .boxed()
    }

    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        async move {
            let map = self.map.read().clone();
            let (count, deadline) = (pieces.len(), tokio::time::sleep(READ_TIMEOUT));
            let is_current = |id: &ChunkId, epoch| map.layout.uses_ranges() && map.layout.assignment_epoch(id) == epoch;
            // Wait for `release` calls that started under an earlier cluster map.
            drop(self.release_lock.write().await);
            let store = self.serving()?;
            // A caller with another map must not touch pieces: that would make the rightful releases fail.
            let current = pieces.iter().filter(|(id, epoch)| is_current(id, *epoch)).map(|(id, _)| *id).collect();
            let mut touched = store.touch(current).await?.into_iter();
            let checks = futures::stream::iter(pieces).map(|(id, epoch)| {
                let is_wanted = is_current(&id, epoch) && touched.next() == Some(true);
                async move { is_wanted && store.verify(id).await.is_ok() }
            });
            let mut confirmed: Vec<_> = checks.buffered(CONCURRENT_READS).take_until(deadline).collect().await;
            confirmed.resize(count, false);
            Ok(confirmed)
        }
        .boxed()
    }

    fn release(&self, pieces: Vec<Release>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        async move {
            let infos = self.describe(pieces.iter().map(|piece| piece.id).collect(), |info, _| Some(info)).await?;
            let _release_guard = self.release_lock.read().await;
            let map = self.map.read().clone();
            let deletion = |(piece, info): (&Release, Option<ChunkInfo>)| {
                let info = info?;
                let may_go = map.layout.uses_ranges()
                    && !map.pins_pieces_on(self.id())
                    && map.layout.assignment_epoch(&piece.id) == piece.epoch
                    && !map.layout.belongs_on(&piece.id, info.len, self.id())
                    && self.ranges.fence.describe(piece.id, info).touched_ms == piece.touched_ms;
                may_go.then_some((piece.id, info.touched_ms))
            };
            let allowed: Vec<_> = pieces.iter().zip(infos).map(deletion).collect();
            let going = allowed.iter().flatten().copied().collect();
            let mut deleted = self.serving()?.delete_untouched(going).await?.into_iter();
            Ok(allowed.into_iter().map(|allowed| allowed.is_some() && deleted.next() == Some(true)).collect())
        }
        .boxed()
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            // Cache the index entries first. Otherwise the store's committer seeks for each, while all puts wait.
            self.describe(ids.clone(), |info, _| Some(info)).await?;
            self.serving()?.change_work(Vec::new(), ids.into_iter().map(|id| (Worklist::Garbage, id)).collect()).await
        }
        .boxed()
    }

    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>> {
        std::future::ready(self.serving().map(|_| self.ranges.report())).boxed()
    }
}
