//! Queries the disks for the state of chunks' copies and shards, on behalf of `explain`, `fsck` and the status. Unlike
//! the lookups of repair, these tell damaged pieces from missing ones.

mod state;

use std::collections::{HashMap, HashSet};

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::placement;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, StorageForm};
use cairn_storage_erasure::verify::verify_pieces;
use futures::future::BoxFuture;
use futures::future::join_all;

#[cfg(test)]
pub use self::state::tests::chunk_from_states;
pub use self::state::{ChunkPieces, ProbedPiece};

/// The most pieces that one call asks a disk about.
const PIECES_PER_CALL: usize = 2000;
/// The most pieces, on all disks together, that one step of a search of every disk asks about.
const PIECES_PER_SEARCH: usize = 1 << 17;

/// The corrupt pieces of each chunk, with their masks of bad blocks.
type BadBlocks = HashMap<ChunkId, Vec<(ChunkId, u128)>>;

/// Queries the assigned disks of each chunk in every form and, if they cannot serve it, the other disks. With `verify`,
/// each disk reads and verifies its pieces. Pass at most a few thousand chunks.
pub async fn locate_pieces(client: &Client, map: &ClusterMap, chunks: &[ChunkId], verify: bool) -> Vec<ChunkPieces> {
    let mut located = locate_pieces_once(client, map, chunks, verify).await;
    let mut unrecoverable: Vec<&mut ChunkPieces> =
        located.iter_mut().filter(|copies| !copies.is_recoverable()).collect();
    if map.layout.uses_ranges() && !unrecoverable.is_empty() {
        // A conversion may have stored the new form after its disks responded, and then released the old one.
        let chunks: Vec<ChunkId> = unrecoverable.iter().map(|copies| copies.chunk).collect();
        let map = client.refresh_map().await;
        for (copies, relocated) in unrecoverable.iter_mut().zip(locate_pieces_once(client, &map, &chunks, verify).await)
        {
            **copies = relocated;
        }
    }
    located
}

/// Like [`locate_pieces`], under exactly this map. A conversion can hide a chunk from it.
#[inline(never)]
pub fn locate_pieces_once<'a>(
    client: &'a Client,
    map: &'a ClusterMap,
    chunks: &'a [ChunkId],
    verify: bool,
) -> BoxFuture<'a, Vec<ChunkPieces>> {
    Box::pin(async move {
        let member_disks: Vec<DiskId> =
            map.disks.iter().filter(|disk| disk.state != DiskState::Removed).map(|disk| disk.id).collect();
        let member_set: HashSet<DiskId> = member_disks.iter().copied().collect();
        let assignments: Vec<Vec<(DiskId, ChunkId)>> =
            chunks.iter().map(|chunk| assigned_pieces(map, *chunk)).collect();
        // An object may list a chunk several times.
        let lookups: HashSet<_> =
            assignments.iter().flatten().copied().filter(|(disk, _)| member_set.contains(disk)).collect();
        let mut bad_blocks = HashMap::new();
        let states = fetch_states_and_bad_blocks(client, lookups.into_iter().collect(), verify, &mut bad_blocks).await;
        let piece = |&(disk, id): &(DiskId, ChunkId)| ProbedPiece {
            disk,
            id,
            state: states.get(&(disk, id)).copied().unwrap_or(PieceState::Missing),
        };
        let pieces: Vec<Vec<ProbedPiece>> =
            assignments.iter().map(|assignments| assignments.iter().map(piece).collect()).collect();
        let evaluate = |index: usize, other: &[ProbedPiece], bad_blocks: &BadBlocks| {
            ChunkPieces::new(
                chunks[index],
                &pieces[index],
                other,
                bad_blocks.get(&chunks[index]).cloned().unwrap_or_default(),
            )
        };
        let mut located: Vec<ChunkPieces> = (0..chunks.len()).map(|index| evaluate(index, &[], &bad_blocks)).collect();

        let unreadable: Vec<usize> = (0..chunks.len()).filter(|index| !located[*index].is_readable()).collect();
        let per_chunk = assignments.iter().map(Vec::len).max().unwrap_or(0) * member_disks.len();
        for batch in unreadable.chunks((PIECES_PER_SEARCH / per_chunk.max(1)).max(1)) {
            let mut lookups = HashSet::new();
            for index in batch {
                for id in assignments[*index].iter().map(|(_, id)| *id).chain([chunks[*index]]) {
                    lookups.extend(
                        member_disks.iter().map(|disk| (*disk, id)).filter(|place| !states.contains_key(place)),
                    );
                }
            }
            let mut others: HashMap<ChunkId, Vec<ProbedPiece>> = HashMap::new();
            for ((disk, id), state) in
                fetch_states_and_bad_blocks(client, lookups.into_iter().collect(), verify, &mut bad_blocks).await
            {
                others.entry(id.chunk_id()).or_default().push(ProbedPiece { disk, id, state });
            }
            others.values_mut().for_each(|pieces| pieces.sort_unstable_by_key(|piece| (piece.id, piece.disk)));
            for index in batch {
                located[*index] = evaluate(*index, others.get(&chunks[*index]).map_or(&[], Vec::as_slice), &bad_blocks);
            }
        }
        located
    })
}

/// Returns the pieces that a chunk has in each current or retiring form, with their assigned disks. The chunk's length,
/// which decides its form, is not known here.
fn assigned_pieces(map: &ClusterMap, chunk: ChunkId) -> Vec<(DiskId, ChunkId)> {
    let shards = map.layout.tables().filter(|(form, _)| *form != StorageForm::Copies).flat_map(|(form, table)| {
        let slots = table.row_of(&chunk).slots.iter().enumerate();
        slots.filter_map(move |(position, slot)| Some((slot.disk, chunk.piece_id(form, position)?)))
    });
    let mut pieces: Vec<_> =
        shards.chain(placement::assigned_disks(&chunk, map).into_iter().map(|disk| (disk, chunk))).collect();
    let current = map.layout.scheme().map_or(StorageForm::Copies, StorageForm::Shards);
    pieces.sort_by_key(|(_, id)| id.form() != current);
    pieces
}

/// Returns the state of each piece on the disk it is paired with. Adds the bad-block masks of corrupt pieces to
/// `bad_blocks`.
async fn fetch_states_and_bad_blocks(
    client: &Client,
    pairs: Vec<(DiskId, ChunkId)>,
    verify: bool,
    bad_blocks: &mut BadBlocks,
) -> HashMap<(DiskId, ChunkId), PieceState> {
    let mut states = fetch_recorded_piece_states(client, pairs).await;
    if verify {
        let exists = |state: &PieceState| matches!(state, PieceState::Whole | PieceState::Corrupt);
        let existing: Vec<_> = states.iter().filter(|(_, (state, _))| exists(state)).map(|(place, _)| *place).collect();
        let results = verify_pieces(client, existing).await;
        let verified: Vec<_> = results.iter().map(|(place, result)| (*place, state_after_read(result))).collect();
        // The disks now know which blocks are bad.
        let corrupt =
            verified.iter().filter(|(_, state)| *state == PieceState::Corrupt).map(|(place, _)| *place).collect();
        let masks = fetch_recorded_piece_states(client, corrupt).await;
        for (place, state) in verified {
            states.insert(place, (state, masks.get(&place).and_then(|(_, mask)| *mask)));
        }
    }
    for ((_, piece), (_, mask)) in &states {
        if let Some(mask) = mask {
            bad_blocks.entry(piece.chunk_id()).or_default().push((*piece, *mask));
        }
    }
    states.into_iter().map(|(place, (state, _))| (place, state)).collect()
}

/// Queries the disks for each copy's recorded state and, if the copy is corrupt, its bad blocks. Reads no chunk data.
async fn fetch_recorded_piece_states(
    client: &Client,
    pairs: Vec<(DiskId, ChunkId)>,
) -> HashMap<(DiskId, ChunkId), (PieceState, Option<u128>)> {
    let mut by_disk: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
    for (disk, chunk) in pairs {
        by_disk.entry(disk).or_default().push(chunk);
    }
    let disks = by_disk.into_iter().map(|(disk, chunks)| async move {
        let mut states = Vec::with_capacity(chunks.len());
        for batch in chunks.chunks(PIECES_PER_CALL) {
            let Some(more) = query_piece_states_on_disk(client, disk, batch).await else { break };
            states.extend(more);
        }
        states.resize(chunks.len(), (PieceState::Unreachable, None));
        chunks.into_iter().map(|chunk| (disk, chunk)).zip(states).collect::<Vec<_>>()
    });
    join_all(disks).await.into_iter().flatten().collect()
}

async fn query_piece_states_on_disk(
    client: &Client,
    disk: DiskId,
    chunks: &[ChunkId],
) -> Option<Vec<(PieceState, Option<u128>)>> {
    let service = client.repair_service(disk).filter(|_| client.is_up(disk))?;
    // In this order a copy that is repaired meanwhile appears in at least one of the two responses.
    let damaged = service.damaged(chunks.to_vec()).await.ok().filter(|entries| entries.len() == chunks.len())?;
    let stats = service.stat(chunks.to_vec()).await.ok().filter(|entries| entries.len() == chunks.len())?;
    let states = stats.into_iter().zip(damaged).map(|pair| match pair {
        (Some(_), _) => (PieceState::Whole, None),
        (None, Some(damaged)) => (PieceState::Corrupt, Some(damaged.bad_blocks)),
        (None, None) => (PieceState::Missing, None),
    });
    Some(states.collect())
}

fn state_after_read(result: &Result<(), DiskError>) -> PieceState {
    match result {
        Ok(()) => PieceState::Whole,
        Err(DiskError::NotFound) => PieceState::Missing,
        Err(DiskError::Corrupt) => PieceState::Corrupt,
        Err(DiskError::Unreadable(_)) => PieceState::Unreadable,
        Err(_) => PieceState::Unreachable,
    }
}

/// Whether a backup should read a chunk again later.
///
/// A piece that still gives I/O errors after the reads so far counts as lost. Otherwise one bad sector would stop every
/// backup. If the errors end, the next backup stores the chunk, which also completes this one.
pub fn is_worth_retrying(states: &ChunkPieces) -> bool {
    states.is_recoverable() || states.has_piece_in_state(PieceState::Unreachable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_waits_for_a_disk_that_is_down_but_not_for_a_bad_sector() {
        for (pieces, waits) in [("copies:u", false), ("2+1:wum", false), ("copies:u?", true), ("2+1:wuw", true)] {
            assert_eq!(is_worth_retrying(&chunk_from_states(pieces)), waits, "{pieces}");
        }
    }
}
