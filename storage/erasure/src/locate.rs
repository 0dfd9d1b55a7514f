//! Finds the pieces (copies and shards) of chunks on the cluster's disks, and reads a whole chunk from them. For repair
//! and administration under placement by ranges; the read path of a GET does not look up pieces first.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError, MAX_PIECES_PER_CALL};
use cairn_storage_api::status::PieceStat;
use cairn_storage_base::request_context::PhaseTimer;
use cairn_storage_base::runtime;
use cairn_storage_base::shard::is_piece_intact;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, ErasureScheme, StorageForm};
use futures::StreamExt;
use futures::future::BoxFuture;

use crate::stripe;

/// How many disks are queried concurrently.
const CONCURRENT_DISKS: usize = 16;

/// Which disks to query for a chunk's pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchScope {
    /// The disks that the placement tables list for the chunk, including the tables of retiring erasure schemes.
    Rows,
    /// All disks, for a copy and for every shard of each current or retiring erasure scheme. Costly in a large cluster:
    /// use it when `Rows` finds too few pieces.
    Everywhere,
}

/// The undamaged pieces of one chunk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocatedPieces {
    /// In id order, so copies come first, and data shards before parity shards.
    pub pieces: Vec<(DiskId, PieceStat)>,
    /// The disks that may have a piece but are down or did not respond. Excludes removed disks.
    pub unreachable: Vec<DiskId>,
}

impl LocatedPieces {
    /// Returns the pieces of one form: the copies, or the shards of one scheme.
    pub fn pieces_in_form(&self, form: StorageForm) -> impl Iterator<Item = &(DiskId, PieceStat)> {
        self.pieces.iter().filter(move |(_, piece)| piece.id.form() == form)
    }

    /// Returns the piece `id` on `disk`.
    pub fn piece_on(&self, disk: DiskId, id: ChunkId) -> Option<&PieceStat> {
        self.pieces.iter().find(|(holder, piece)| (*holder, piece.id) == (disk, id)).map(|(_, piece)| piece)
    }

    /// Returns the forms that have enough pieces to read the chunk, copies first. Pieces of different forms cannot be
    /// combined.
    pub fn readable_forms(&self) -> Vec<StorageForm> {
        let mut ids: Vec<ChunkId> = self.pieces.iter().map(|(_, piece)| piece.id).collect();
        ids.sort_unstable();
        ids.dedup();
        let readable = ids.chunk_by(|left, right| left.form() == right.form()).filter_map(|ids| {
            let form = ids.first()?.form();
            (!matches!(form, StorageForm::Shards(scheme) if ids.len() < scheme.data_shards())).then_some(form)
        });
        readable.collect()
    }
}

/// Returns the pieces of each of `chunks`, with one batch of lookups for each disk.
#[inline(never)]
pub fn query_disks_for_pieces<'a>(
    client: &'a Client,
    map: &'a ClusterMap,
    chunks: &'a [ChunkId],
    scope: SearchScope,
) -> BoxFuture<'a, Vec<LocatedPieces>> {
    Box::pin(async move {
        let mut lookups_by_disk: BTreeMap<DiskId, Vec<(usize, ChunkId)>> = BTreeMap::new();
        for (index, chunk) in chunks.iter().enumerate() {
            for (form, table) in map.layout.tables() {
                let positions = if let StorageForm::Shards(scheme) = form { scheme.width() } else { 1 };
                let mut holders: Vec<(DiskId, usize)> = match scope {
                    SearchScope::Rows => table
                        .row_of(chunk)
                        .assigned_and_leaving_disks()
                        .map(|(disk, index)| (disk, index % positions))
                        .collect(),
                    SearchScope::Everywhere => {
                        map.disks.iter().flat_map(|disk| (0..positions).map(|position| (disk.id, position))).collect()
                    }
                };
                holders.sort_unstable();
                holders.dedup();
                for (disk, position) in holders {
                    lookups_by_disk
                        .entry(disk)
                        .or_default()
                        .extend(chunk.piece_id(form, position).map(|id| (index, id)));
                }
            }
        }
        lookups_by_disk.retain(|disk, _| map.disk(*disk).is_some_and(|entry| entry.state != DiskState::Removed));
        let mut responses = futures::stream::iter(lookups_by_disk)
            .map(
                |(disk, pieces)| async move { (disk, query_disk_for_piece_stats(client, disk, &pieces).await, pieces) },
            )
            .buffered(CONCURRENT_DISKS);
        let mut located = vec![LocatedPieces::default(); chunks.len()];
        while let Some((disk, result, pieces)) = responses.next().await {
            match result {
                Ok(result) => {
                    for ((index, _), piece) in pieces.into_iter().zip(result) {
                        located[index].pieces.extend(piece.map(|piece| (disk, piece)));
                    }
                }
                Err(_) => pieces.into_iter().for_each(|(index, _)| located[index].unreachable.push(disk)),
            }
        }
        for located in &mut located {
            located.pieces.sort_by_key(|(disk, piece)| (piece.id, !client.is_local(*disk)));
            located.unreachable.dedup();
        }
        located
    })
}

async fn query_disk_for_piece_stats(
    client: &Client,
    disk: DiskId,
    pieces: &[(usize, ChunkId)],
) -> Result<Vec<Option<PieceStat>>, DiskError> {
    let service = client.repair_service(disk).filter(|_| client.is_up(disk)).ok_or_else(disk_down_error)?;
    let mut results = Vec::with_capacity(pieces.len());
    let _timer = PhaseTimer::start_disk_call(disk);
    for batch in pieces.chunks(MAX_PIECES_PER_CALL) {
        results.extend(service.ranges()?.lookup(batch.iter().map(|(_, id)| *id).collect()).await?);
    }
    Ok(results)
}

fn disk_down_error() -> DiskError {
    DiskError::Unavailable("the disk is down".to_owned())
}

/// Reads a whole copy or shard, and checks its hash.
pub async fn read_verified_piece(client: &Client, disk: DiskId, piece: &PieceStat) -> Result<Vec<Bytes>, DiskError> {
    let id = piece.id;
    let data = client.repair_service(disk).ok_or_else(disk_down_error)?.get(id, 0..piece.len).await?;
    run_blocking(move || is_piece_intact(&id, &data).then_some(data)).await?.ok_or(DiskError::Corrupt)
}

/// Reads a whole chunk in any form that `located` has enough pieces of, and checks its hash.
///
/// # Errors
/// `NotFound` if no form has enough pieces, or else the error of the last form tried.
#[inline(never)]
pub fn read_verified_chunk<'a>(
    client: &'a Client,
    chunk: ChunkId,
    located: &'a LocatedPieces,
) -> BoxFuture<'a, Result<Vec<Bytes>, DiskError>> {
    Box::pin(async move {
        let mut result = Err(DiskError::NotFound);
        for form in located.readable_forms() {
            if let StorageForm::Shards(scheme) = form {
                result = read_and_decode_stripe(client, chunk, scheme, located.pieces_in_form(form).copied().collect())
                    .await;
            } else {
                for (disk, piece) in located.pieces_in_form(form) {
                    result = read_verified_piece(client, *disk, piece).await;
                    if result.is_ok() {
                        break;
                    }
                }
            }
            if result.is_ok() {
                break;
            }
        }
        result
    })
}

/// Decodes a chunk from the first k distinct readable `shards`, and checks its hash. With parity shards first, this
/// proves that the parity is usable.
pub async fn read_and_decode_stripe(
    client: &Client,
    chunk: ChunkId,
    scheme: ErasureScheme,
    mut shards: Vec<(DiskId, PieceStat)>,
) -> Result<Vec<Bytes>, DiskError> {
    let mut loaded = Vec::new();
    let mut failure = DiskError::NotFound;
    while loaded.len() < scheme.data_shards() {
        let mut round: Vec<(usize, DiskId, PieceStat)> = Vec::new();
        shards.retain(|(disk, piece)| {
            let Some(index) = piece.id.shard().map(|shard| shard.index()) else { return false };
            let is_deferred =
                loaded.len() + round.len() == scheme.data_shards() || round.iter().any(|(other, ..)| *other == index);
            if !is_deferred && loaded.iter().all(|(other, _)| *other != index) {
                round.push((index, *disk, *piece));
            }
            is_deferred
        });
        if round.is_empty() {
            return Err(failure);
        }
        let reads = round.into_iter().map(|(index, disk, piece)| async move {
            read_verified_piece(client, disk, &piece).await.map(|data| (index, data))
        });
        for result in futures::future::join_all(reads).await {
            match result {
                Ok(shard) => loaded.push(shard),
                Err(error) => failure = error,
            }
        }
    }
    run_blocking(move || stripe::decode_and_verify_chunk(chunk, scheme, &loaded)).await?.map_err(|_| DiskError::Corrupt)
}

/// Runs CPU-heavy work on the blocking pool.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, DiskError> {
    runtime::spawn_blocking(work).await.map_err(|error| DiskError::Unavailable(error.to_string()))
}
