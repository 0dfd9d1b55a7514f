//! The operations with which other disks list, fetch, confirm and release this disk's copies and shards.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, MAX_FETCH_BYTES, RangeService};
use cairn_storage_api::status::{PieceRelease, PieceStat, RangeReport};
use cairn_storage_base::types::{ChunkId, Epoch};
use cairn_storage_chunk::{ChunkStat, Worklist};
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
        self.require_current_scheme(id).await?;
        self.require_serving()?.put(id, data).await?;
        self.require_current_scheme(id).await
    }

    async fn require_current_scheme(&self, id: ChunkId) -> Result<(), DiskError> {
        let map = self.map.read().clone();
        if map.layout.scheme() != id.shard().map(|shard| shard.scheme()) {
            return Err(DiskError::Refused(format!("{} is not the redundancy in this node's cluster map", id.form())));
        }
        if !self.range_progress.fence.accepts_shards_under(&self.store, map.epoch).await? {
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
    ) -> BoxFuture<'_, Result<Vec<PieceStat>, DiskError>> {
        async move {
            self.require_serving()?;
            let store = self.store.clone();
            let ranges = self.range_progress.clone();
            let limit = limit as usize;
            let list = move || {
                let mut listed = Vec::new();
                for span in spans {
                    let mut start = *span.start();
                    let mut last_seen = None;
                    // Damaged pieces are left out, so a span may take several reads to reach the limit.
                    while listed.len() < limit {
                        let page_len = limit - listed.len() + 1;
                        let page = store.list_span(&(start..=*span.end()), page_len)?;
                        metrics::counter!("cairn_index_entries_read_total").increment(page.len() as u64);
                        let next = page.last().map(|(id, ..)| *id).filter(|_| page.len() == page_len);
                        let intact =
                            page.into_iter().filter(|(id, _, damage)| damage.is_none() && Some(*id) != last_seen);
                        listed.extend(intact.map(|(id, stat, _)| ranges.fence.piece_info(id, stat)));
                        let Some(next) = next else { break };
                        (start, last_seen) = (next, Some(next));
                    }
                }
                listed.truncate(limit);
                Ok(listed)
            };
            self.run_index_lookup(list).await
        }
        .boxed()
    }

    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceStat>>, DiskError>> {
        async move {
            let stats = self.look_up_copies(ids.clone(), |stat, damage| damage.is_none().then_some(stat)).await?;
            Ok(ids
                .into_iter()
                .zip(stats)
                .map(|(id, stat)| Some(self.range_progress.fence.piece_info(id, stat?)))
                .collect())
        }
        .boxed()
    }

    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>> {
        async move {
            if pieces.iter().map(|(_, len)| *len as usize).sum::<usize>() > MAX_FETCH_BYTES {
                return Err(DiskError::Refused(format!("one fetch is limited to {MAX_FETCH_BYTES} bytes")));
            }
            let store = self.require_serving()?;
            let count = pieces.len();
            let deadline = tokio::time::sleep(READ_TIMEOUT);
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
            let count = pieces.len();
            let deadline = tokio::time::sleep(READ_TIMEOUT);
            let is_current = |id: &ChunkId, epoch| map.layout.uses_ranges() && map.layout.assignment_epoch(id) == epoch;
            // Wait for `release` calls that started under an earlier cluster map.
            drop(self.release_lock.write().await);
            let store = self.require_serving()?;
            // A caller with another map must not touch pieces: that would make the rightful releases fail.
            let current = pieces.iter().filter(|(id, epoch)| is_current(id, *epoch)).map(|(id, _)| *id).collect();
            let mut touched = store.touch(current).await?.into_iter();
            let checks = futures::stream::iter(pieces).map(|(id, epoch)| {
                let should_verify = is_current(&id, epoch) && touched.next() == Some(true);
                async move { should_verify && store.verify(id).await.is_ok() }
            });
            let mut confirmed: Vec<_> = checks.buffered(CONCURRENT_READS).take_until(deadline).collect().await;
            confirmed.resize(count, false);
            Ok(confirmed)
        }
        .boxed()
    }

    fn release(&self, pieces: Vec<PieceRelease>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        async move {
            let stats =
                self.look_up_copies(pieces.iter().map(|piece| piece.id).collect(), |stat, _| Some(stat)).await?;
            let _release_guard = self.release_lock.read().await;
            let map = self.map.read().clone();
            let deletion = |(piece, stat): (&PieceRelease, Option<ChunkStat>)| {
                let stat = stat?;
                let may_delete = map.layout.uses_ranges()
                    && !map.out_disk_must_keep_pieces(self.id())
                    && map.layout.assignment_epoch(&piece.id) == piece.epoch
                    && !map.layout.belongs_on(&piece.id, stat.len, self.id())
                    && self.range_progress.fence.piece_info(piece.id, stat).touched_ms == piece.touched_ms;
                may_delete.then_some((piece.id, stat.touched_ms))
            };
            let allowed: Vec<_> = pieces.iter().zip(stats).map(deletion).collect();
            let to_delete = allowed.iter().flatten().copied().collect();
            let mut deleted = self.require_serving()?.delete_untouched(to_delete).await?.into_iter();
            Ok(allowed.into_iter().map(|allowed| allowed.is_some() && deleted.next() == Some(true)).collect())
        }
        .boxed()
    }

    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>> {
        async move {
            // Cache the index entries first. Otherwise the store's committer seeks for each, while all puts wait.
            self.look_up_copies(ids.clone(), |stat, _| Some(stat)).await?;
            self.require_serving()?
                .update_worklists(Vec::new(), ids.into_iter().map(|id| (Worklist::Garbage, id)).collect())
                .await
        }
        .boxed()
    }

    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>> {
        std::future::ready(self.require_serving().map(|_| self.range_progress.range_report())).boxed()
    }
}
