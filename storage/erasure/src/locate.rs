//! Finds the pieces (copies and shards) of chunks on the cluster's disks, and reads a whole chunk from them. For repair
//! and administration under placement by ranges; the read path of a GET does not look up pieces first.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError, MAX_PIECES};
use cairn_storage_api::status::PieceInfo;
use cairn_storage_base::request_context::Timer;
use cairn_storage_base::runtime;
use cairn_storage_base::shard::is_intact;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, Form, Scheme};
use futures::StreamExt;

use crate::stripe;

/// How many disks are queried concurrently.
const CONCURRENT_DISKS: usize = 16;

/// Which disks to query for a chunk's pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// The disks that the placement tables list for the chunk, including the tables of retiring erasure schemes.
    Rows,
    /// All disks, for a copy and for every shard of each current or retiring erasure scheme. Costly in a large cluster:
    /// use it when `Rows` finds too few pieces.
    Everywhere,
}

/// The undamaged pieces of one chunk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Located {
    /// In id order, so copies come first, and data shards before parity shards.
    pub pieces: Vec<(DiskId, PieceInfo)>,
    /// The disks that may have a piece but are down or did not respond. Excludes removed disks.
    pub unreachable: Vec<DiskId>,
}

impl Located {
    /// Returns the pieces of one form: the copies, or the shards of one scheme.
    pub fn of(&self, form: Form) -> impl Iterator<Item = &(DiskId, PieceInfo)> {
        self.pieces.iter().filter(move |(_, piece)| piece.id.form() == form)
    }

    /// Returns the piece `id` on `disk`.
    pub fn on(&self, disk: DiskId, id: ChunkId) -> Option<&PieceInfo> {
        self.pieces.iter().find(|(on, piece)| (*on, piece.id) == (disk, id)).map(|(_, piece)| piece)
    }

    /// Returns the forms that have enough pieces to read the chunk, copies first. Pieces of different forms cannot be
    /// combined.
    pub fn readable_forms(&self) -> Vec<Form> {
        let mut ids: Vec<ChunkId> = self.pieces.iter().map(|(_, piece)| piece.id).collect();
        ids.sort_unstable();
        ids.dedup();
        let readable = ids.chunk_by(|left, right| left.form() == right.form()).filter_map(|ids| {
            let form = ids.first()?.form();
            (!matches!(form, Form::Shards(scheme) if ids.len() < scheme.data())).then_some(form)
        });
        readable.collect()
    }
}

/// Returns the pieces of each of `chunks`, with one batch of lookups for each disk.
pub async fn locate(client: &Client, map: &ClusterMap, chunks: &[ChunkId], search: Search) -> Vec<Located> {
    let mut wanted: BTreeMap<DiskId, Vec<(usize, ChunkId)>> = BTreeMap::new();
    for (at, chunk) in chunks.iter().enumerate() {
        for (form, table) in map.layout.tables() {
            let positions = if let Form::Shards(scheme) = form { scheme.width() } else { 1 };
            let mut holders: Vec<(DiskId, usize)> = match search {
                Search::Rows => table.row_of(chunk).holders().map(|(disk, at)| (disk, at % positions)).collect(),
                Search::Everywhere => {
                    map.disks.iter().flat_map(|disk| (0..positions).map(|position| (disk.id, position))).collect()
                }
            };
            holders.sort_unstable();
            holders.dedup();
            for (disk, position) in holders {
                wanted.entry(disk).or_default().extend(chunk.piece(form, position).map(|id| (at, id)));
            }
        }
    }
    wanted.retain(|disk, _| map.disk(*disk).is_some_and(|entry| entry.state != DiskState::Removed));
    let mut responses = futures::stream::iter(wanted)
        .map(|(disk, pieces)| async move { (disk, lookup(client, disk, &pieces).await, pieces) })
        .buffered(CONCURRENT_DISKS);
    let mut located = vec![Located::default(); chunks.len()];
    while let Some((disk, found, pieces)) = responses.next().await {
        match found {
            Ok(found) => {
                for ((at, _), piece) in pieces.into_iter().zip(found) {
                    located[at].pieces.extend(piece.map(|piece| (disk, piece)));
                }
            }
            Err(_) => pieces.into_iter().for_each(|(at, _)| located[at].unreachable.push(disk)),
        }
    }
    for located in &mut located {
        located.pieces.sort_by_key(|(disk, piece)| (piece.id, !client.is_local(*disk)));
        located.unreachable.dedup();
    }
    located
}

async fn lookup(
    client: &Client,
    disk: DiskId,
    pieces: &[(usize, ChunkId)],
) -> Result<Vec<Option<PieceInfo>>, DiskError> {
    let service = client.repair_disk(disk).filter(|_| client.is_up(disk)).ok_or_else(down)?;
    let (mut found, _timer) = (Vec::with_capacity(pieces.len()), Timer::disk(disk));
    for batch in pieces.chunks(MAX_PIECES) {
        found.extend(service.ranges()?.lookup(batch.iter().map(|(_, id)| *id).collect()).await?);
    }
    Ok(found)
}

fn down() -> DiskError {
    DiskError::Unavailable("the disk is down".to_owned())
}

/// Reads a whole copy or shard, and checks its hash.
pub async fn read_piece(client: &Client, disk: DiskId, piece: &PieceInfo) -> Result<Vec<Bytes>, DiskError> {
    let id = piece.id;
    let data = client.repair_disk(disk).ok_or_else(down)?.get(id, 0..piece.len).await?;
    off_thread(move || is_intact(&id, &data).then_some(data)).await?.ok_or(DiskError::Corrupt)
}

/// Reads a whole chunk in any form that `located` has enough pieces of, and checks its hash.
///
/// # Errors
/// `NotFound` if no form has enough pieces, or else the error of the last form tried.
pub async fn read_chunk(client: &Client, chunk: ChunkId, located: &Located) -> Result<Vec<Bytes>, DiskError> {
    let mut result = Err(DiskError::NotFound);
    for form in located.readable_forms() {
        if let Form::Shards(scheme) = form {
            result = read_stripe(client, chunk, scheme, located.of(form).copied().collect()).await;
        } else {
            for (disk, piece) in located.of(form) {
                result = read_piece(client, *disk, piece).await;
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
}

/// Decodes a chunk from the first k distinct readable `shards`, and checks its hash. With parity shards first, this
/// proves that the parity is usable.
pub async fn read_stripe(
    client: &Client,
    chunk: ChunkId,
    scheme: Scheme,
    mut shards: Vec<(DiskId, PieceInfo)>,
) -> Result<Vec<Bytes>, DiskError> {
    let (mut read, mut failure) = (Vec::new(), DiskError::NotFound);
    while read.len() < scheme.data() {
        let mut round: Vec<(usize, DiskId, PieceInfo)> = Vec::new();
        shards.retain(|(disk, piece)| {
            let Some(index) = piece.id.shard().map(|shard| shard.index()) else { return false };
            let waits = read.len() + round.len() == scheme.data() || round.iter().any(|(other, ..)| *other == index);
            if !waits && read.iter().all(|(other, _)| *other != index) {
                round.push((index, *disk, *piece));
            }
            waits
        });
        if round.is_empty() {
            return Err(failure);
        }
        let reads = round.into_iter().map(|(index, disk, piece)| async move {
            read_piece(client, disk, &piece).await.map(|data| (index, data))
        });
        for result in futures::future::join_all(reads).await {
            match result {
                Ok(shard) => read.push(shard),
                Err(error) => failure = error,
            }
        }
    }
    off_thread(move || stripe::decode(chunk, scheme, &read)).await?.map_err(|_| DiskError::Corrupt)
}

/// Runs CPU-heavy work on the blocking pool.
pub async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, DiskError> {
    runtime::spawn_blocking(work).await.map_err(|error| DiskError::Unavailable(error.to_string()))
}
