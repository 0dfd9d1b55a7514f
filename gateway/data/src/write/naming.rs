//! Describes where a body's chunks are stored, so that its commit queues the repair of those that lack a piece. No I/O.

use std::collections::HashSet;

use cairn_storage_base::types::{ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Form, Table};

use crate::quorum::{Durability, Quorum};
use crate::settings::PlacementFn;

/// Maximum number of disks that a metadata command can list as holding a body's chunks; see `NewBody::Chunks`.
pub(super) const MAX_NAMED_DISKS: usize = 32;

/// A disk, and the id of a copy or shard on it.
pub(super) type Piece = (DiskId, ChunkId);

/// The disks that have their piece of a chunk, and the chunk's assigned disks. The commit queues a repair unless the
/// first list contains the second.
pub(super) type Placed = (Vec<DiskId>, Vec<DiskId>);

/// Returns how durable a chunk is with those of its `pieces` that have this form. Each disk and each shard counts once.
/// Pieces on removed disks, and shards of a scheme that the map no longer has, do not count.
pub(super) fn durability(map: &ClusterMap, form: Form, pieces: &[Piece]) -> Durability {
    if form != Form::Copies && map.layout.table(form).is_none() {
        return Durability::Insufficient;
    }
    let mut pieces: Vec<&Piece> = pieces.iter().filter(|(disk, id)| id.form() == form && exists(map, *disk)).collect();
    pieces.sort_by_key(|piece| !is_on_its_slot(map, piece));
    let (mut disks, mut ids) = (Vec::new(), Vec::new());
    for (disk, id) in pieces {
        if !disks.contains(disk) && (form == Form::Copies || !ids.contains(id)) {
            disks.push(*disk);
            ids.push(*id);
        }
    }
    Quorum::of(map, form).durability(&disks)
}

/// Whether the disk is in the map and has not been removed.
pub(super) fn exists(map: &ClusterMap, disk: DiskId) -> bool {
    map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed)
}

fn is_on_its_slot(map: &ClusterMap, (disk, id): &Piece) -> bool {
    let position = |table: &Table| table.row_of(id).position(*disk);
    id.shard().is_some_and(|shard| map.layout.table(id.form()).and_then(position) == Some(shard.index()))
}

/// Returns the disks that should take the chunk's pieces of this form.
pub(super) fn assigned(map: &ClusterMap, place: PlacementFn, chunk: &ChunkId, form: Form) -> Vec<DiskId> {
    if form == Form::Copies {
        return place(chunk, map).into_iter().take(map.copies()).collect();
    }
    let slots = map.layout.table(form).into_iter().flat_map(|table| &table.row_of(chunk).slots);
    slots.map(|slot| slot.disk).filter(|disk| map.disk(*disk).is_some_and(DiskEntry::accepts_chunks)).collect()
}

/// Returns the disks that have a piece of this form. A shard counts only on its own slot, and only in the current
/// scheme, so that a change of row or scheme queues a repair.
pub(super) fn holding(map: &ClusterMap, form: Form, pieces: &[Piece]) -> Vec<DiskId> {
    let counts = |piece: &&Piece| match form {
        _ if piece.1.form() != form || !exists(map, piece.0) => false,
        Form::Copies => true,
        Form::Shards(scheme) => map.layout.scheme() == Some(scheme) && is_on_its_slot(map, piece),
    };
    pieces.iter().filter(counts).map(|(disk, _)| *disk).collect()
}

/// Encodes each chunk's (acknowledged, assigned) disks as bitmasks over a list of at most 32 disks. The disks of chunks
/// with a missing piece are listed first, so that every needed repair can be expressed. If even those disks do not fit,
/// an unlisted assigned disk is replaced by a listed one that did not acknowledge, which still queues the repair.
pub(super) fn name_disks(chunks: &[Placed]) -> (Vec<DiskId>, Vec<u32>, Vec<u32>) {
    let lacks = |(acknowledged, homes): &&Placed| homes.iter().any(|home| !acknowledged.contains(home));
    let lacking = chunks.iter().filter(lacks);
    let complete = chunks.iter().filter(|chunk| !lacks(chunk));
    let mut seen = HashSet::new();
    let mut disks = Vec::new();
    for disk in lacking.chain(complete).flat_map(|(acknowledged, homes)| homes.iter().chain(acknowledged)) {
        if disks.len() == MAX_NAMED_DISKS {
            break;
        }
        if seen.insert(*disk) {
            disks.push(*disk);
        }
    }
    let bits = |of: &[DiskId]| {
        let named = disks.iter().enumerate().filter(|(_, disk)| of.contains(disk));
        named.fold(0u32, |bits, (place, _)| bits | 1 << place)
    };
    let all = if disks.len() == MAX_NAMED_DISKS { u32::MAX } else { (1 << disks.len()) - 1 };
    let recorded = chunks.iter().map(|chunk| {
        let (acknowledged, mut homes) = (bits(&chunk.0), bits(&chunk.1));
        if lacks(&chunk) && homes & !acknowledged == 0 {
            let others = all & !acknowledged;
            homes |= others & others.wrapping_neg();
        }
        (acknowledged, homes)
    });
    let (acknowledged, homes) = recorded.unzip();
    (disks, acknowledged, homes)
}
