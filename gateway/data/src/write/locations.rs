//! Describes where a body's chunks are stored, so that its commit queues the repair of those that lack a piece. No I/O.

use std::collections::HashSet;

use cairn_storage_base::types::{ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, PlacementTable, StorageForm};

use crate::quorum::{Durability, WriteQuorum};
use crate::settings::PlacementFn;

/// Maximum number of disks that a metadata command can list as holding a body's chunks; see `NewBody::Chunks`.
pub(super) const MAX_LISTED_DISKS: usize = 32;

/// A disk, and the id of a copy or shard on it.
pub(super) type PieceOnDisk = (DiskId, ChunkId);

/// Where a chunk's pieces are, and where they belong.
#[derive(Default)]
pub(super) struct AckedPlacement {
    /// The disks that have their piece.
    pub(super) acknowledged: Vec<DiskId>,
    pub(super) assigned: Vec<DiskId>,
}

impl AckedPlacement {
    /// Whether an assigned disk lacks its piece, in which case the commit queues a repair.
    pub(super) fn lacks_piece(&self) -> bool {
        self.assigned.iter().any(|disk| !self.acknowledged.contains(disk))
    }
}

/// The placements of a body's chunks, as one mask of each kind per chunk. Bit `n` of a mask stands for `disks[n]`.
pub(super) struct DiskMasks {
    pub(super) disks: Vec<DiskId>,
    pub(super) acknowledged: Vec<u32>,
    pub(super) assigned: Vec<u32>,
}

/// Returns how durable a chunk is with those of its `pieces` that have this form. Each disk and each shard counts once.
/// Pieces on removed disks, and shards of a scheme that the map no longer has, do not count.
pub(super) fn durability_in_form(map: &ClusterMap, form: StorageForm, pieces: &[PieceOnDisk]) -> Durability {
    if form != StorageForm::Copies && map.layout.table(form).is_none() {
        return Durability::Insufficient;
    }
    let mut pieces: Vec<&PieceOnDisk> =
        pieces.iter().filter(|(disk, id)| id.form() == form && is_member_disk(map, *disk)).collect();
    pieces.sort_by_key(|piece| !is_on_its_slot(map, piece));
    let mut disks = Vec::new();
    let mut ids = Vec::new();
    for (disk, id) in pieces {
        if !disks.contains(disk) && (form == StorageForm::Copies || !ids.contains(id)) {
            disks.push(*disk);
            ids.push(*id);
        }
    }
    WriteQuorum::for_form(map, form).durability(&disks)
}

/// Whether the disk is in the map and has not been removed.
pub(super) fn is_member_disk(map: &ClusterMap, disk: DiskId) -> bool {
    map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed)
}

fn is_on_its_slot(map: &ClusterMap, (disk, id): &PieceOnDisk) -> bool {
    let position = |table: &PlacementTable| table.row_of(id).slot_of(*disk);
    id.shard().is_some_and(|shard| map.layout.table(id.form()).and_then(position) == Some(shard.index()))
}

/// Returns the disks that should take the chunk's pieces of this form.
pub(super) fn assigned_disks(
    map: &ClusterMap,
    placement_fn: PlacementFn,
    chunk: &ChunkId,
    form: StorageForm,
) -> Vec<DiskId> {
    let slots = map.layout.table(form).into_iter().flat_map(|table| &table.row_of(chunk).slots);
    let mut disks: Vec<DiskId> =
        slots.map(|slot| slot.disk).filter(|disk| map.disk(*disk).is_some_and(DiskEntry::accepts_chunks)).collect();
    if form == StorageForm::Copies {
        let copy_count = map.achievable_copy_count();
        if disks.len() < copy_count {
            disks = placement_fn(chunk, map);
        }
        disks.truncate(copy_count);
    }
    disks
}

/// Returns the disks that have a piece of this form. A shard counts only on its own slot, and only in the current
/// scheme, so that a change of row or scheme queues a repair.
pub(super) fn disks_with_piece(map: &ClusterMap, form: StorageForm, pieces: &[PieceOnDisk]) -> Vec<DiskId> {
    let is_valid_piece = |piece: &&PieceOnDisk| match form {
        _ if piece.1.form() != form || !is_member_disk(map, piece.0) => false,
        StorageForm::Copies => true,
        StorageForm::Shards(scheme) => map.layout.scheme() == Some(scheme) && is_on_its_slot(map, piece),
    };
    pieces.iter().filter(is_valid_piece).map(|(disk, _)| *disk).collect()
}

/// Encodes each chunk's (acknowledged, assigned) disks as bitmasks over a list of at most 32 disks. The disks of chunks
/// with a missing piece are listed first, so that every needed repair can be expressed. If even those disks do not fit,
/// an unlisted assigned disk is replaced by a listed one that did not acknowledge, which still queues the repair.
pub(super) fn encode_disk_masks(chunks: &[AckedPlacement]) -> DiskMasks {
    let lacking = chunks.iter().filter(|chunk| chunk.lacks_piece());
    let complete = chunks.iter().filter(|chunk| !chunk.lacks_piece());
    let mut seen = HashSet::new();
    let mut disks = Vec::new();
    for disk in lacking.chain(complete).flat_map(|chunk| chunk.assigned.iter().chain(&chunk.acknowledged)) {
        if disks.len() == MAX_LISTED_DISKS {
            break;
        }
        if seen.insert(*disk) {
            disks.push(*disk);
        }
    }
    let bits = |subset: &[DiskId]| {
        let listed = disks.iter().enumerate().filter(|(_, disk)| subset.contains(disk));
        listed.fold(0u32, |bits, (bit, _)| bits | 1 << bit)
    };
    let all_bits = if disks.len() == MAX_LISTED_DISKS { u32::MAX } else { (1 << disks.len()) - 1 };
    let masks = chunks.iter().map(|chunk| {
        let acknowledged = bits(&chunk.acknowledged);
        let mut assigned = bits(&chunk.assigned);
        if chunk.lacks_piece() && assigned & !acknowledged == 0 {
            let others = all_bits & !acknowledged;
            assigned |= others & others.wrapping_neg();
        }
        (acknowledged, assigned)
    });
    let (acknowledged, assigned) = masks.unzip();
    DiskMasks { disks, acknowledged, assigned }
}
