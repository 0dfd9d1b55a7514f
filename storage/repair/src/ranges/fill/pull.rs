//! Stores the listed pieces that this disk lacks. Copies are fetched in batches from the disk that listed them. A shard
//! is copied from a disk that has the same one, or else encoded from its chunk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, MAX_FETCH_BYTES, RepairService, ServiceError};
use cairn_storage_api::cluster::count_spare_pieces;
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::PieceStat;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::shard::is_piece_intact;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GroupId, StorageForm};
use cairn_storage_erasure::locate::{
    LocatedPieces, SearchScope, query_disks_for_pieces, read_verified_chunk, read_verified_piece, run_blocking,
};
use cairn_storage_erasure::stripe;
use futures::{StreamExt, TryStreamExt};

use super::FillError;
use crate::MaintenanceNode;
use crate::transfer_budget::{RepairReservation, RepairTaskBudget};

/// The most bytes and copies in one batch. Its puts run concurrently, and share fsyncs.
const MAX_BATCH_BYTES: u32 = MAX_FETCH_BYTES as u32 / 2;
const MAX_BATCH_PIECES: usize = 128;
/// The least memory that a batch is charged, in bytes. This also bounds the puts in the chunk store's queue.
const MIN_BATCH_MEMORY: u32 = MAX_FETCH_BYTES as u32;
/// How many batches, or single pieces, of one page are in progress.
const CONCURRENT_BATCHES: usize = 8;
const CONCURRENT_PIECES: usize = 32;

/// Returns the repair service of `disk`, or an error if the disk is down.
pub fn require_disk_service(node: &dyn MaintenanceNode, disk: DiskId) -> Result<Arc<dyn RepairService>, FillError> {
    node.repair_disk(disk).ok_or_else(|| FillError::Disk(disk, DiskError::Unavailable("the disk is down".to_owned())))
}

pub struct PiecePuller<'a> {
    pub node: &'a dyn MaintenanceNode,
    pub map: &'a ClusterMap,
    /// The disk that is filling.
    pub disk: DiskId,
    pub budget: &'a RepairTaskBudget<'a>,
    /// Counts the pieces that are known to be missing.
    pub remaining_pieces: &'a AtomicU64,
}

impl PiecePuller<'_> {
    /// Takes the ids that this disk should have, each with the piece of the same chunk that `source` listed. On success
    /// each of them is stored, is garbage, or is in the repair queue.
    pub async fn pull_missing(
        &self,
        source: DiskId,
        form: StorageForm,
        listed: Vec<(ChunkId, PieceStat)>,
    ) -> Result<(), FillError> {
        if listed.is_empty() {
            return Ok(());
        }
        let local_disk = require_disk_service(self.node, self.disk)?;
        let lookup = local_disk
            .ranges()
            .map_err(|error| self.local_disk_error(error))?
            .lookup(listed.iter().map(|(id, _)| *id).collect());
        let present = lookup.await.map_err(|error| self.local_disk_error(error))?;
        let missing = listed.into_iter().zip(present).filter(|(_, present)| present.is_none());
        let missing: Vec<(ChunkId, PieceStat)> = missing.map(|(entry, _)| entry).collect();
        let count = missing.len() as u64;
        self.remaining_pieces.fetch_add(count, Ordering::Relaxed);
        let unfetched = match form {
            StorageForm::Copies => {
                self.pull_copies_returning_unfetched(source, missing.into_iter().map(|(_, piece)| piece).collect())
                    .await?
            }
            StorageForm::Shards(_) => missing.into_iter().map(|(id, _)| id).collect(),
        };
        self.pull_each_or_queue_repair(unfetched).await?;
        self.remaining_pieces.fetch_sub(count, Ordering::Relaxed);
        Ok(())
    }

    /// Fetches and stores `copies`. Returns those that `source` could not serve.
    async fn pull_copies_returning_unfetched(
        &self,
        source: DiskId,
        copies: Vec<PieceStat>,
    ) -> Result<Vec<ChunkId>, FillError> {
        let copies = self.query_and_drop_unreferenced(copies, |copy| copy.is_marked.then_some(copy.id)).await?;
        let mut transfers = Vec::new();
        for batch in split_into_batches(&copies) {
            let len: u32 = batch.iter().map(|copy| copy.len).sum();
            transfers.push(async move {
                self.require_space(len)?;
                let _reservation = self.admit_transfer(len, len.max(MIN_BATCH_MEMORY)).await;
                let priority = batch.iter().map(|copy| self.priority_for_fetching(copy.id)).max();
                IoPriority::scope_optional(priority, self.pull_batch_returning_unfetched(source, batch)).await
            });
        }
        futures::stream::iter(transfers).buffer_unordered(CONCURRENT_BATCHES).try_concat().await
    }

    async fn pull_batch_returning_unfetched(
        &self,
        source: DiskId,
        batch: &[PieceStat],
    ) -> Result<Vec<ChunkId>, FillError> {
        let to_fill_error = |error| FillError::Disk(source, error);
        let source_disk = require_disk_service(self.node, source)?;
        let fetched: Vec<Option<Vec<Bytes>>> = match batch {
            [large] if large.len > MAX_BATCH_BYTES => match source_disk.get(large.id, 0..large.len).await {
                Err(error @ DiskError::Unavailable(_)) => return Err(to_fill_error(error)),
                // `Busy` may stem from a slow bad sector, so the other holders are tried then too.
                result => vec![result.ok()],
            },
            _ => {
                let fetch = source_disk
                    .ranges()
                    .map_err(to_fill_error)?
                    .fetch(batch.iter().map(|copy| (copy.id, copy.len)).collect());
                fetch.await.map_err(to_fill_error)?.into_iter().map(|data| Some(vec![data?])).collect()
            }
        };
        let ids: Vec<ChunkId> = batch.iter().map(|copy| copy.id).collect();
        let check = move || {
            let mut intact = Vec::new();
            let mut unfetched = Vec::new();
            let mut fetched = fetched.into_iter();
            for id in ids {
                match fetched.next().flatten().filter(|data| is_piece_intact(&id, data)) {
                    Some(data) => intact.push((id, data)),
                    None => unfetched.push(id),
                }
            }
            (intact, unfetched)
        };
        let (intact, unfetched) = run_blocking(check).await.map_err(|error| self.local_disk_error(error))?;
        self.store_pieces(intact).await?;
        Ok(unfetched)
    }

    /// Obtains each piece from whichever disks have a part of its chunk, and queues a repair for those that cannot be
    /// obtained.
    async fn pull_each_or_queue_repair(&self, ids: Vec<ChunkId>) -> Result<(), FillError> {
        if ids.is_empty() {
            return Ok(());
        }
        let chunks: Vec<ChunkId> = ids.iter().map(|id| id.chunk_id()).collect();
        let located = query_disks_for_pieces(self.node.client(), self.map, &chunks, SearchScope::Rows).await;
        let pieces = ids.into_iter().zip(located).filter(|(id, located)| !is_converted(*id, located)).collect();
        let maybe_garbage = |(id, located): &(ChunkId, LocatedPieces)| may_be_garbage(*id, located).then_some(*id);
        let pieces = self.query_and_drop_unreferenced(pieces, maybe_garbage).await?;
        let mut transfers = Vec::new();
        for (index, (id, mut located)) in pieces.into_iter().enumerate() {
            // The first pieces are read, so rotating them spreads the reads over all holders.
            let first = index.checked_rem(located.pieces.len()).unwrap_or(0);
            located.pieces.rotate_left(first);
            transfers.push(async move {
                let is_stored =
                    self.priority_for_fetching(id).scope(Box::pin(self.pull_or_rebuild_piece(id, &located))).await?;
                Ok::<_, FillError>((!is_stored).then_some(id))
            });
        }
        let lost: Vec<_> = futures::stream::iter(transfers).buffer_unordered(CONCURRENT_PIECES).try_collect().await?;
        self.queue_repair_of_needed_chunks(hashes_by_group(lost.into_iter().flatten())).await
    }

    /// Obtains and stores one piece. Returns false if the piece cannot be obtained.
    async fn pull_or_rebuild_piece(&self, id: ChunkId, located: &LocatedPieces) -> Result<bool, FillError> {
        let client = self.node.client();
        for (disk, piece) in &located.pieces {
            if piece.id != id {
                continue;
            }
            self.require_space(piece.len)?;
            let _reservation = self.admit_transfer(piece.len, piece.len).await;
            if let Ok(data) = read_verified_piece(client, *disk, piece).await {
                return self.store_pieces(vec![(id, data)]).await.map(|()| true);
            }
        }
        let Some(len) = located.pieces.iter().map(|(_, piece)| max_chunk_len(piece)).min() else { return Ok(false) };
        if located.readable_forms().is_empty() {
            return Ok(false);
        }
        let (data, parity) =
            id.shard().map_or((1, 1), |shard| (shard.scheme().data_shards(), shard.scheme().parity_shards()));
        let piece_len = len / data as u32;
        self.require_space(piece_len)?;
        // Besides the shards that are read, decoding and encoding each create up to `parity` shards.
        let mut reservation = self.admit_transfer(len, piece_len.saturating_mul((data + 2 * parity) as u32)).await;
        let chunk = match read_verified_chunk(client, id.chunk_id(), located).await {
            Ok(chunk) => chunk,
            Err(DiskError::Busy) => return Err(FillError::SourcesBusy),
            Err(_) => return Ok(false),
        };
        let Ok(Some(piece)) = run_blocking(move || encode_piece(id, chunk)).await else { return Ok(false) };
        reservation.shrink_to(piece_len as usize);
        self.store_pieces(vec![(id, piece)]).await.map(|()| true)
    }

    /// Waits until the node's limits allow a transfer that reads `traffic_bytes` bytes, and holds `memory_bytes` bytes.
    async fn admit_transfer(&self, traffic_bytes: u32, memory_bytes: u32) -> RepairReservation<'_> {
        let reservation = self.budget.reserve(memory_bytes).await;
        self.node.pace().throttle(traffic_bytes).await;
        reservation
    }

    /// Returns the priority of fetching `id`, by the other holders of its row that are up and complete now.
    pub fn priority_for_fetching(&self, id: ChunkId) -> IoPriority {
        // A pass keeps its map while other disks finish filling.
        let map = self.node.client().map();
        let Some(table) = map.layout.table(id.form()) else { return IoPriority::Repair };
        let row = table.row_of(&id);
        let needed = id.shard().map_or(1, |shard| shard.scheme().data_shards());
        let spare = count_spare_pieces(id.form(), row, |disk| disk != self.disk && self.node.client().is_up(disk));
        if needed.saturating_add_signed(spare) >= row.slots.len() {
            IoPriority::Low
        } else {
            IoPriority::for_repair(spare)
        }
    }

    async fn store_pieces(&self, pieces: Vec<(ChunkId, Vec<Bytes>)>) -> Result<(), FillError> {
        let local_disk = require_disk_service(self.node, self.disk)?;
        let mut puts = Vec::new();
        let mut lens = Vec::new();
        for (id, data) in pieces {
            lens.push(data.iter().map(Bytes::len).sum::<usize>() as u64);
            puts.push(local_disk.put(id, data));
        }
        let mut count = 0;
        let mut bytes = 0;
        let mut result = Ok(());
        for (put, len) in futures::future::join_all(puts).await.into_iter().zip(lens) {
            match put {
                Ok(()) => (count, bytes) = (count + 1, bytes + len),
                Err(error) => result = Err(self.local_disk_error(error)),
            }
        }
        metrics::counter!("cairn_moved_bytes_total").increment(bytes);
        metrics::counter!("cairn_chunks_repaired_total").increment(count);
        self.node.pace().record_repaired(count);
        result
    }

    /// Removes each item for which `maybe_garbage` returns a piece, unless a manifest references that piece's chunk. Storing
    /// garbage would delay its deletion.
    async fn query_and_drop_unreferenced<T>(
        &self,
        mut items: Vec<T>,
        maybe_garbage: impl Fn(&T) -> Option<ChunkId>,
    ) -> Result<Vec<T>, FillError> {
        let mut garbage = std::collections::HashSet::new();
        let doubtful = hashes_by_group(items.iter().filter_map(&maybe_garbage));
        for (group, hashes) in doubtful {
            let to_fill_error = |error| FillError::Group(group, error);
            match self
                .node
                .client()
                .read(group, queries::Referenced { hashes: hashes.clone() })
                .await
                .map_err(to_fill_error)?
            {
                referenced if referenced.len() == hashes.len() => {
                    let unreferenced = hashes.into_iter().zip(referenced).filter(|(_, is_referenced)| !is_referenced);
                    garbage.extend(unreferenced.map(|(hash, _)| ChunkId { group, hash }));
                }
                _ => {
                    return Err(to_fill_error(ServiceError::Refused(
                        "unexpected response to a query of references".to_owned(),
                    )));
                }
            }
        }
        items.retain(|item| maybe_garbage(item).is_none_or(|id| !garbage.contains(&id.chunk_id())));
        Ok(items)
    }

    /// Queues the chunks that an object or upload needs, so that status stays degraded until they are repaired.
    pub async fn queue_repair_of_needed_chunks(&self, lost: BTreeMap<GroupId, Vec<[u8; 32]>>) -> Result<(), FillError> {
        let client = self.node.client();
        for (group, hashes) in lost {
            let to_fill_error = |error| FillError::Group(group, error);
            let needed = client.query_which_chunks_needed(group, hashes.clone()).await.map_err(to_fill_error)?;
            let hashes: Vec<_> =
                hashes.into_iter().zip(needed).filter_map(|(hash, is_needed)| is_needed.then_some(hash)).collect();
            if !hashes.is_empty() {
                tracing::warn!(disk = %self.disk, %group, chunks = hashes.len(), "queueing unreadable chunks for repair");
                let result = client.submit(group, Command::QueueRepair { hashes, known: Vec::new() }).await;
                result
                    .map_err(to_fill_error)?
                    .map_err(|rejection| to_fill_error(ServiceError::Refused(rejection.to_string())))?;
            }
        }
        Ok(())
    }

    fn require_space(&self, len: u32) -> Result<(), FillError> {
        if self.node.has_space_for_move(self.disk, len) { Ok(()) } else { Err(self.local_disk_error(DiskError::Full)) }
    }

    fn local_disk_error(&self, error: DiskError) -> FillError {
        FillError::Disk(self.disk, error)
    }
}

/// Splits copies into batches. A copy of more than [`MAX_BATCH_BYTES`] is a batch of its own.
fn split_into_batches(mut copies: &[PieceStat]) -> Vec<&[PieceStat]> {
    let mut batches = Vec::new();
    while !copies.is_empty() {
        let mut bytes = 0u32;
        let fitting = copies.iter().take(MAX_BATCH_PIECES).take_while(|copy| {
            bytes = bytes.saturating_add(copy.len);
            bytes <= MAX_BATCH_BYTES
        });
        let (batch, rest) = copies.split_at(fitting.count().max(1));
        batches.push(batch);
        copies = rest;
    }
    batches
}

fn hashes_by_group(pieces: impl Iterator<Item = ChunkId>) -> BTreeMap<GroupId, Vec<[u8; 32]>> {
    let mut groups: BTreeMap<GroupId, Vec<[u8; 32]>> = BTreeMap::new();
    for chunk in pieces.map(ChunkId::chunk_id) {
        groups.entry(chunk.group).or_default().push(chunk.hash);
    }
    groups
}

/// Whether `id` is a copy that was replaced by shards and deleted since it was listed.
fn is_converted(id: ChunkId, located: &LocatedPieces) -> bool {
    id.shard().is_none()
        && located.pieces_in_form(StorageForm::Copies).next().is_none()
        && !located.readable_forms().is_empty()
}

/// Whether the pieces of the form of `id` are all marked as garbage, or are too few to read, as after a failed upload
/// or in the middle of a sweep.
fn may_be_garbage(id: ChunkId, located: &LocatedPieces) -> bool {
    !located.readable_forms().contains(&id.form())
        || located.pieces_in_form(id.form()).all(|(_, piece)| piece.is_marked)
}

/// Returns an upper bound of the length of a piece's chunk, in bytes.
fn max_chunk_len(piece: &PieceStat) -> u32 {
    piece.len.saturating_mul(piece.id.shard().map_or(1, |shard| shard.scheme().data_shards() as u32))
}

/// Returns the bytes of the piece `id` of a chunk.
fn encode_piece(id: ChunkId, chunk: Vec<Bytes>) -> Option<Vec<Bytes>> {
    let Some(shard) = id.shard() else { return Some(chunk) };
    stripe::encode_shards(id.chunk_id(), shard.scheme(), &chunk).ok()?.into_iter().nth(shard.index())
}
