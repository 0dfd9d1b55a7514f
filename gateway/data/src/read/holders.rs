//! The order in which a read tries a chunk's forms, and the disks of a row. No I/O.

use cairn_storage_base::types::{ChunkId, ClusterMap, DataLayout, DiskId, DiskState, StorageForm};
use cairn_storage_erasure::locate::LocatedPieces;

/// The disks to try for a chunk that may be coded. A chunk that can only be in copies is sought on all disks.
#[derive(Clone, Copy)]
pub(super) enum ReadSearchScope<'a> {
    /// The disks on which placement puts the chunk, if they are up.
    Likely,
    /// Also those that are down, and the disks on which a search found pieces.
    Located(&'a LocatedPieces),
}

impl ReadSearchScope<'_> {
    /// Returns the disks on which the search found the piece `id`.
    pub(super) fn located_disks(self, id: ChunkId) -> Vec<DiskId> {
        let Self::Located(located) = self else { return Vec::new() };
        located.pieces.iter().filter(|(_, piece)| piece.id == id).map(|(disk, _)| *disk).collect()
    }
}

/// A disk that may have a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CandidateDisk {
    pub(super) disk: DiskId,
    /// Whether the piece needs repair if this disk lacks it.
    pub(super) is_expected: bool,
}

/// Whether a chunk of `len` stored bytes may be in a current or retiring scheme.
pub(super) fn may_be_coded(layout: &DataLayout, len: u32) -> bool {
    layout.shards.iter().chain(&layout.retiring).any(|shards| shards.scheme.is_long_enough_to_shard(len))
}

/// Returns the forms in which to seek a chunk of `len` stored bytes: `preferred_form` if it is possible, then the
/// current form, copies and the retiring forms, then the current form again, because conversion may have overtaken the
/// read.
pub(super) fn forms_to_try(layout: &DataLayout, len: u32, preferred_form: Option<StorageForm>) -> Vec<StorageForm> {
    let applies =
        |form: &StorageForm| !matches!(form, StorageForm::Shards(scheme) if !scheme.is_long_enough_to_shard(len));
    let mut forms: Vec<StorageForm> = layout.tables().map(|(form, _)| form).filter(applies).collect();
    forms.sort_by_key(|form| Some(*form) != preferred_form);
    forms.push(layout.form_for(len));
    forms.dedup();
    forms
}

/// Returns the disks that the row of the piece `id` names for it, in a chunk of `len` stored bytes: the slots, then the
/// leavers, and last the slots that are still filling.
pub(super) fn candidates_in_row(map: &ClusterMap, id: &ChunkId, len: u32) -> Vec<CandidateDisk> {
    let Some(row) = map.layout.table(id.form()).map(|table| table.row_of(id)) else { return Vec::new() };
    let is_current = map.layout.form_for(len) == id.form();
    let stores = |position: usize| id.shard().is_none_or(|shard| shard.index() == position);
    let slots = |filling: bool| {
        let slots = row.slots.iter().enumerate().filter(move |(at, slot)| stores(*at) && slot.filling == filling);
        slots.map(move |(_, slot)| CandidateDisk { disk: slot.disk, is_expected: is_current && !filling })
    };
    let leavers = row.leaving.iter().filter(|leaver| stores(leaver.position.into()));
    let leavers = leavers.map(|leaver| CandidateDisk { disk: leaver.disk, is_expected: false });
    let mut holders = Vec::with_capacity(row.slots.len());
    for holder in slots(false).chain(leavers).chain(slots(true)) {
        if map.disk(holder.disk).is_some_and(|entry| entry.state != DiskState::Removed) {
            push_unique(&mut holders, holder);
        }
    }
    holders
}

/// Appends `holder` unless its disk is listed already.
pub(super) fn push_unique(holders: &mut Vec<CandidateDisk>, holder: CandidateDisk) {
    if holders.iter().all(|other| other.disk != holder.disk) {
        holders.push(holder);
    }
}
