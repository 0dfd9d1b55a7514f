//! Stores the listed pieces that this disk lacks. Copies are fetched in batches from the disk that listed them. A shard
//! is copied from a disk that has the same one, or else encoded from its chunk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::{DiskError, MAX_FETCH_BYTES, RepairService, ServiceError};
use cairn_storage_api::cluster::spare_pieces;
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_api::status::PieceInfo;
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::shard::is_intact;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Form, GroupId};
use cairn_storage_erasure::locate::{Located, Search, locate, off_thread, read_chunk, read_piece};
use cairn_storage_erasure::stripe;
use futures::{StreamExt, TryStreamExt};

use super::FillError;
use crate::World;
use crate::window::{Reservation, Window};

/// The most bytes and copies in one batch. Its puts run concurrently, and share fsyncs.
const BATCH_BYTES: u32 = MAX_FETCH_BYTES as u32 / 2;
const BATCH_PIECES: usize = 128;
/// The least memory that a batch is charged, in bytes. This also bounds the puts in the chunk store's queue.
const BATCH_MEMORY: u32 = MAX_FETCH_BYTES as u32;
/// How many batches, or single pieces, of one page are in progress.
const CONCURRENT_BATCHES: usize = 8;
const CONCURRENT_PIECES: usize = 32;

/// Returns the repair service of `disk`, or an error if the disk is down.
pub fn service(world: &dyn World, disk: DiskId) -> Result<Arc<dyn RepairService>, FillError> {
    world.repair_disk(disk).ok_or_else(|| FillError::Disk(disk, DiskError::Unavailable("the disk is down".to_owned())))
}

pub struct Puller<'a> {
    pub world: &'a dyn World,
    pub map: &'a ClusterMap,
    /// The disk that is filling.
    pub disk: DiskId,
    pub window: &'a Window<'a>,
    /// Counts the pieces that are known to be missing.
    pub remaining: &'a AtomicU64,
}

impl Puller<'_> {
    /// Takes the ids that this disk should have, each with the piece of the same chunk that `source` listed. On success
    /// each of them is stored, is garbage, or is in the repair queue.
    pub async fn pull(&self, source: DiskId, form: Form, listed: Vec<(ChunkId, PieceInfo)>) -> Result<(), FillError> {
        if listed.is_empty() {
            return Ok(());
        }
        let own = service(self.world, self.disk)?;
        let lookup =
            own.ranges().map_err(|error| self.failed(error))?.lookup(listed.iter().map(|(id, _)| *id).collect());
        let present = lookup.await.map_err(|error| self.failed(error))?;
        let lacking = listed.into_iter().zip(present).filter(|(_, present)| present.is_none());
        let lacking: Vec<(ChunkId, PieceInfo)> = lacking.map(|(wanted, _)| wanted).collect();
        let count = lacking.len() as u64;
        self.remaining.fetch_add(count, Ordering::Relaxed);
        let left = match form {
            Form::Copies => self.pull_copies(source, lacking.into_iter().map(|(_, piece)| piece).collect()).await?,
            Form::Shards(_) => lacking.into_iter().map(|(id, _)| id).collect(),
        };
        self.pull_singly(left).await?;
        self.remaining.fetch_sub(count, Ordering::Relaxed);
        Ok(())
    }

    /// Fetches and stores `copies`. Returns those that `source` could not serve.
    async fn pull_copies(&self, source: DiskId, copies: Vec<PieceInfo>) -> Result<Vec<ChunkId>, FillError> {
        let copies = self.without_garbage(copies, |copy| copy.is_marked.then_some(copy.id)).await?;
        let mut transfers = Vec::new();
        for batch in batches(&copies) {
            let len: u32 = batch.iter().map(|copy| copy.len).sum();
            transfers.push(async move {
                self.require_space(len)?;
                let _memory = self.admit(len, len.max(BATCH_MEMORY)).await;
                let priority = batch.iter().map(|copy| self.priority(copy.id)).max();
                Priority::scope_if(priority, self.copy_batch(source, batch)).await
            });
        }
        futures::stream::iter(transfers).buffer_unordered(CONCURRENT_BATCHES).try_concat().await
    }

    async fn copy_batch(&self, source: DiskId, batch: &[PieceInfo]) -> Result<Vec<ChunkId>, FillError> {
        let failed = |error| FillError::Disk(source, error);
        let from = service(self.world, source)?;
        let fetched: Vec<Option<Vec<Bytes>>> = match batch {
            [large] if large.len > BATCH_BYTES => match from.get(large.id, 0..large.len).await {
                Err(error @ DiskError::Unavailable(_)) => return Err(failed(error)),
                // `Busy` may stem from a slow bad sector, so the other holders are tried then too.
                result => vec![result.ok()],
            },
            _ => {
                let fetch =
                    from.ranges().map_err(failed)?.fetch(batch.iter().map(|copy| (copy.id, copy.len)).collect());
                fetch.await.map_err(failed)?.into_iter().map(|data| Some(vec![data?])).collect()
            }
        };
        let ids: Vec<ChunkId> = batch.iter().map(|copy| copy.id).collect();
        let check = move || {
            let (mut intact, mut left, mut fetched) = (Vec::new(), Vec::new(), fetched.into_iter());
            for id in ids {
                match fetched.next().flatten().filter(|data| is_intact(&id, data)) {
                    Some(data) => intact.push((id, data)),
                    None => left.push(id),
                }
            }
            (intact, left)
        };
        let (intact, left) = off_thread(check).await.map_err(|error| self.failed(error))?;
        self.store(intact).await?;
        Ok(left)
    }

    /// Obtains each piece from whichever disks have a part of its chunk, and queues a repair for those that cannot be
    /// obtained.
    async fn pull_singly(&self, ids: Vec<ChunkId>) -> Result<(), FillError> {
        if ids.is_empty() {
            return Ok(());
        }
        let chunks: Vec<ChunkId> = ids.iter().map(|id| id.chunk()).collect();
        let located = locate(self.world.client(), self.map, &chunks, Search::Rows).await;
        let wanted = ids.into_iter().zip(located).filter(|(id, located)| !is_converted(*id, located)).collect();
        let doubt = |(id, located): &(ChunkId, Located)| may_be_garbage(*id, located).then_some(*id);
        let wanted = self.without_garbage(wanted, doubt).await?;
        let mut transfers = Vec::new();
        for (turn, (id, mut located)) in wanted.into_iter().enumerate() {
            // The first pieces are read, so rotating them spreads the reads over all holders.
            let first = turn.checked_rem(located.pieces.len()).unwrap_or(0);
            located.pieces.rotate_left(first);
            transfers.push(async move {
                let is_stored = self.priority(id).scope(Box::pin(self.pull_piece(id, &located))).await?;
                Ok::<_, FillError>((!is_stored).then_some(id))
            });
        }
        let lost: Vec<_> = futures::stream::iter(transfers).buffer_unordered(CONCURRENT_PIECES).try_collect().await?;
        self.queue_repairs(by_group(lost.into_iter().flatten())).await
    }

    /// Obtains and stores one piece. Returns false if the piece cannot be obtained.
    async fn pull_piece(&self, id: ChunkId, located: &Located) -> Result<bool, FillError> {
        let client = self.world.client();
        for (disk, piece) in &located.pieces {
            if piece.id != id {
                continue;
            }
            self.require_space(piece.len)?;
            let _memory = self.admit(piece.len, piece.len).await;
            if let Ok(data) = read_piece(client, *disk, piece).await {
                return self.store(vec![(id, data)]).await.map(|()| true);
            }
        }
        let Some(len) = located.pieces.iter().map(|(_, piece)| longest_chunk(piece)).min() else { return Ok(false) };
        if located.readable_forms().is_empty() {
            return Ok(false);
        }
        let (data, parity) = id.shard().map_or((1, 1), |shard| (shard.scheme().data(), shard.scheme().parity()));
        let piece_len = len / data as u32;
        self.require_space(piece_len)?;
        // Besides the shards that are read, decoding and encoding each create up to `parity` shards.
        let mut memory = self.admit(len, piece_len.saturating_mul((data + 2 * parity) as u32)).await;
        let chunk = match read_chunk(client, id.chunk(), located).await {
            Ok(chunk) => chunk,
            Err(DiskError::Busy) => return Err(FillError::SourcesBusy),
            Err(_) => return Ok(false),
        };
        let Ok(Some(piece)) = off_thread(move || piece_of(id, chunk)).await else { return Ok(false) };
        memory.shrink_to(piece_len as usize);
        self.store(vec![(id, piece)]).await.map(|()| true)
    }

    /// Waits until the node's limits allow a transfer that reads `traffic` bytes, and holds `memory` bytes.
    async fn admit(&self, traffic: u32, memory: u32) -> Reservation<'_> {
        let reservation = self.window.reserve(memory).await;
        self.world.pace().take(traffic).await;
        reservation
    }

    /// Returns the priority of fetching `id`, by the other holders of its row that are up and complete now.
    pub fn priority(&self, id: ChunkId) -> Priority {
        // A pass keeps its map while other disks finish filling.
        let map = self.world.client().map();
        let Some(table) = map.layout.table(id.form()) else { return Priority::Repair };
        let (row, needed) = (table.row_of(&id), id.shard().map_or(1, |shard| shard.scheme().data()));
        let spare = spare_pieces(id.form(), row, |disk| disk != self.disk && self.world.client().is_up(disk));
        if needed.saturating_add_signed(spare) >= row.slots.len() { Priority::Low } else { Priority::of_repair(spare) }
    }

    async fn store(&self, pieces: Vec<(ChunkId, Vec<Bytes>)>) -> Result<(), FillError> {
        let own = service(self.world, self.disk)?;
        let (mut puts, mut lens) = (Vec::new(), Vec::new());
        for (id, data) in pieces {
            lens.push(data.iter().map(Bytes::len).sum::<usize>() as u64);
            puts.push(own.put(id, data));
        }
        let (mut count, mut bytes, mut result) = (0, 0, Ok(()));
        for (put, len) in futures::future::join_all(puts).await.into_iter().zip(lens) {
            match put {
                Ok(()) => (count, bytes) = (count + 1, bytes + len),
                Err(error) => result = Err(self.failed(error)),
            }
        }
        metrics::counter!("cairn_moved_bytes_total").increment(bytes);
        metrics::counter!("cairn_chunks_repaired_total").increment(count);
        self.world.pace().settled(count);
        result
    }

    /// Removes each item for which `doubt` returns a piece, unless a manifest references that piece's chunk. Storing
    /// garbage would delay its deletion.
    async fn without_garbage<T>(
        &self,
        mut items: Vec<T>,
        doubt: impl Fn(&T) -> Option<ChunkId>,
    ) -> Result<Vec<T>, FillError> {
        let mut garbage = std::collections::HashSet::new();
        let doubtful = by_group(items.iter().filter_map(&doubt));
        for (group, hashes) in doubtful {
            let failed = |error| FillError::Group(group, error);
            match self
                .world
                .client()
                .read(group, queries::Referenced { hashes: hashes.clone() })
                .await
                .map_err(failed)?
            {
                referenced if referenced.len() == hashes.len() => {
                    let unreferenced = hashes.into_iter().zip(referenced).filter(|(_, is_referenced)| !is_referenced);
                    garbage.extend(unreferenced.map(|(hash, _)| ChunkId { group, hash }));
                }
                _ => {
                    return Err(failed(ServiceError::Refused(
                        "unexpected response to a query of references".to_owned(),
                    )));
                }
            }
        }
        items.retain(|item| doubt(item).is_none_or(|id| !garbage.contains(&id.chunk())));
        Ok(items)
    }

    /// Queues the chunks that an object or upload needs, so that status stays degraded until they are repaired.
    pub async fn queue_repairs(&self, lost: BTreeMap<GroupId, Vec<[u8; 32]>>) -> Result<(), FillError> {
        let client = self.world.client();
        for (group, hashes) in lost {
            let failed = |error| FillError::Group(group, error);
            let needed = client.needed(group, hashes.clone()).await.map_err(failed)?;
            let hashes: Vec<_> =
                hashes.into_iter().zip(needed).filter_map(|(hash, is_needed)| is_needed.then_some(hash)).collect();
            if !hashes.is_empty() {
                tracing::warn!(disk = %self.disk, %group, chunks = hashes.len(), "queueing unreadable chunks for repair");
                let queued = client.submit(group, Command::QueueRepair { hashes, known: Vec::new() }).await;
                queued.map_err(failed)?.map_err(|rejection| failed(ServiceError::Refused(rejection.to_string())))?;
            }
        }
        Ok(())
    }

    fn require_space(&self, len: u32) -> Result<(), FillError> {
        if self.world.has_space_for_move(self.disk, len) { Ok(()) } else { Err(self.failed(DiskError::Full)) }
    }

    fn failed(&self, error: DiskError) -> FillError {
        FillError::Disk(self.disk, error)
    }
}

/// Splits copies into batches. A copy of more than [`BATCH_BYTES`] is a batch of its own.
fn batches(mut copies: &[PieceInfo]) -> Vec<&[PieceInfo]> {
    let mut batches = Vec::new();
    while !copies.is_empty() {
        let mut bytes = 0u32;
        let fitting = copies.iter().take(BATCH_PIECES).take_while(|copy| {
            bytes = bytes.saturating_add(copy.len);
            bytes <= BATCH_BYTES
        });
        let (batch, rest) = copies.split_at(fitting.count().max(1));
        batches.push(batch);
        copies = rest;
    }
    batches
}

fn by_group(pieces: impl Iterator<Item = ChunkId>) -> BTreeMap<GroupId, Vec<[u8; 32]>> {
    let mut groups: BTreeMap<GroupId, Vec<[u8; 32]>> = BTreeMap::new();
    for chunk in pieces.map(ChunkId::chunk) {
        groups.entry(chunk.group).or_default().push(chunk.hash);
    }
    groups
}

/// Whether `id` is a copy that was replaced by shards and deleted since it was listed.
fn is_converted(id: ChunkId, located: &Located) -> bool {
    id.shard().is_none() && located.of(Form::Copies).next().is_none() && !located.readable_forms().is_empty()
}

/// Whether the pieces of the form of `id` are all marked as garbage, or are too few to read, as after a failed upload
/// or in the middle of a sweep.
fn may_be_garbage(id: ChunkId, located: &Located) -> bool {
    !located.readable_forms().contains(&id.form()) || located.of(id.form()).all(|(_, piece)| piece.is_marked)
}

/// Returns an upper bound of the length of a piece's chunk, in bytes.
fn longest_chunk(piece: &PieceInfo) -> u32 {
    piece.len.saturating_mul(piece.id.shard().map_or(1, |shard| shard.scheme().data() as u32))
}

/// Returns the bytes of the piece `id` of a chunk.
fn piece_of(id: ChunkId, chunk: Vec<Bytes>) -> Option<Vec<Bytes>> {
    let Some(shard) = id.shard() else { return Some(chunk) };
    stripe::encode(id.chunk(), shard.scheme(), &chunk).ok()?.into_iter().nth(shard.index())
}
