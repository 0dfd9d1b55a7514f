//! Pure decisions: what to store, confirm and release (delete) for one piece, and which disk does it.

use cairn_storage_api::status::{PieceStat, RowVersion};
use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_base::placement;
use cairn_storage_base::shard::{shard_len, trailer_offset};
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DataLayout, DiskEntry, DiskId, PlacementRow, PlacementTable, StorageForm,
};
use cairn_storage_erasure::locate::LocatedPieces;

use crate::plan::copies_before_release;

/// A piece on a disk.
pub type PieceLocation = (DiskId, ChunkId);

/// The work for one piece.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RelocationPlan {
    /// The pieces to store.
    pub missing: Vec<PieceLocation>,
    /// The pieces to confirm, in slot order. Empty if nothing is released.
    pub target: Vec<PieceLocation>,
    /// The pieces to release once the target is confirmed.
    pub to_release: Vec<(DiskId, PieceStat)>,
    /// Whether work remains after this plan, because a disk is down, out or full.
    pub must_wait: bool,
}

impl RelocationPlan {
    /// Whether the plan replaces pieces with those of another form, such as copies with shards.
    pub fn changes_form(&self) -> bool {
        let differs = |(_, new): &PieceLocation| self.to_release.iter().any(|(_, old)| old.id.form() != new.form());
        self.target.first().is_some_and(differs)
    }
}

/// The state of one piece and its chunk.
pub struct RelocationPlanner<'a> {
    pub map: &'a ClusterMap,
    /// The deciding disk, which has `piece`.
    pub disk: DiskId,
    pub piece: PieceStat,
    /// The chunk's length in bytes, or an upper bound that leads to the same choice of copies or shards.
    pub chunk_len: u32,
    pub located: &'a LocatedPieces,
    pub is_up: &'a (dyn Fn(DiskId) -> bool + Sync),
    pub has_space: &'a (dyn Fn(DiskId, u32) -> bool + Sync),
}

impl RelocationPlanner<'_> {
    pub fn plan(&self) -> RelocationPlan {
        let layout = &self.map.layout;
        let id = self.piece.id;
        let form = layout.form_for(self.chunk_len);
        let target = self.assigned_locations(form);
        if layout.belongs_on(&id, self.piece.len, self.disk) {
            return self.plan_storing_missing_pieces(target);
        }
        if let Some(shard) = id.shard().filter(|_| id.form() == form) {
            let slot = target.get(shard.index()).filter(|slot| self.is_slot_ready(slot));
            return slot.map_or_else(blocked_plan, |slot| self.plan_replacement(vec![*slot], |old| old == id));
        }
        if self.can_complete(form, &target) {
            return self.plan_replacement(target, |_| true);
        }
        if id.form() != StorageForm::Copies {
            return blocked_plan();
        }
        // The chunk stays copies for now.
        let copies = self.assigned_locations(StorageForm::Copies);
        if !copies.contains(&(self.disk, id)) && self.can_complete(StorageForm::Copies, &copies) {
            return self.plan_replacement(copies, |old| old == id);
        }
        RelocationPlan { must_wait: true, ..self.plan_storing_missing_pieces(copies) }
    }

    /// Whether another disk is expected to carry out `plan`, or to store its missing pieces.
    pub fn should_defer(&self, plan: &RelocationPlan) -> bool {
        let id = self.piece.id;
        if plan.to_release.is_empty() {
            return false;
        }
        let is_in_row =
            |table: &PlacementTable| table.row_of(&id).assigned_and_leaving_disks().any(|(disk, _)| disk == self.disk);
        let peers = plan.to_release.iter().filter(|(_, old)| old.id.form() == id.form());
        let mut peers: Vec<DiskId> = peers.map(|(disk, _)| *disk).collect();
        if self.map.layout.table(id.form()).is_some_and(is_in_row) {
            // The hash picks the first holder, which spreads the work evenly.
            peers.sort_unstable();
            peers.dedup();
            return peers.get(usize::from(id.hash[31]) % peers.len().max(1)).is_some_and(|first| *first != self.disk);
        }
        if plan.missing.is_empty() || id.form() != StorageForm::Copies {
            return false;
        }
        // No row names this disk, so the other holders cannot find this copy. If rendezvous hashing placed it, that
        // also tells where the others are.
        let mut former_holders = placement::rendezvous_ranking(&id, self.map);
        former_holders.truncate(self.map.achievable_copy_count());
        former_holders.retain(|disk| (self.is_up)(*disk));
        peers.len() > 1 || former_holders.iter().skip(1).any(|disk| *disk == self.disk)
    }

    fn assigned_locations(&self, form: StorageForm) -> Vec<PieceLocation> {
        let id = self.piece.id;
        let slots =
            self.map.layout.table(form).into_iter().flat_map(|table| table.row_of(&id).slots.iter().enumerate());
        slots.filter_map(|(position, slot)| Some((slot.disk, id.piece_id(form, position)?))).collect()
    }

    fn accepts_chunks(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_some_and(DiskEntry::accepts_chunks)
    }

    fn lacks_piece(&self, (disk, id): &PieceLocation) -> bool {
        self.located.piece_on(*disk, *id).is_none()
    }

    /// Whether a slot has its piece or can take it.
    fn is_slot_ready(&self, location: &PieceLocation) -> bool {
        let (disk, id) = *location;
        let len = id.shard().map_or(self.chunk_len, |shard| shard_len(shard.scheme(), self.chunk_len));
        self.accepts_chunks(disk)
            && (self.is_up)(disk)
            && !self.located.unreachable.contains(&disk)
            && (!self.lacks_piece(location) || (self.has_space)(disk, len))
    }

    fn can_complete(&self, form: StorageForm, target: &[PieceLocation]) -> bool {
        let width =
            if let StorageForm::Shards(scheme) = form { scheme.width() } else { copies_before_release(self.map) };
        // Shards that are crowded onto too few nodes must not replace copies.
        let disks: Vec<DiskId> = target.iter().map(|(disk, _)| *disk).collect();
        let is_spread = match form {
            StorageForm::Copies => true,
            StorageForm::Shards(scheme) => {
                placement::FailureTolerance::meets_guarantee(self.map, &disks, scheme.data_shards())
            }
        };
        is_spread && target.len() >= width && target.iter().all(|slot| self.is_slot_ready(slot))
    }

    /// Stores the missing pieces that can be stored. A slot whose disk accepts no chunks is not waited for: it is
    /// filled when it gets a disk that does.
    fn plan_storing_missing_pieces(&self, mut slots: Vec<PieceLocation>) -> RelocationPlan {
        slots.retain(|slot| self.accepts_chunks(slot.0) && self.lacks_piece(slot));
        let (missing, not_ready): (Vec<_>, Vec<_>) = slots.into_iter().partition(|slot| self.is_slot_ready(slot));
        RelocationPlan { missing, must_wait: !not_ready.is_empty(), ..RelocationPlan::default() }
    }

    /// Completes `target`, and releases this disk's piece and the others outside the target that it `should_release`.
    fn plan_replacement(&self, target: Vec<PieceLocation>, should_release: impl Fn(ChunkId) -> bool) -> RelocationPlan {
        let is_own = |disk: DiskId, id: ChunkId| (disk, id) == (self.disk, self.piece.id);
        let others = self.located.pieces.iter().copied().filter(|(disk, piece)| {
            should_release(piece.id) && !is_own(*disk, piece.id) && !target.contains(&(*disk, piece.id))
        });
        let to_release = others.chain([(self.disk, self.piece)]).collect();
        RelocationPlan {
            missing: target.iter().copied().filter(|slot| self.lacks_piece(slot)).collect(),
            target,
            to_release,
            must_wait: false,
        }
    }
}

fn blocked_plan() -> RelocationPlan {
    RelocationPlan { must_wait: true, ..RelocationPlan::default() }
}

/// Whether the chunk of `piece` takes less space in the form that it should have.
pub fn conversion_frees_space(map: &ClusterMap, piece: &PieceStat, chunk_len: u32) -> bool {
    let [(old_width, old_data), (new_width, new_data)] =
        [piece.id.form(), map.layout.form_for(chunk_len)].map(|form| match form {
            StorageForm::Copies => (map.achievable_copy_count(), 1),
            StorageForm::Shards(scheme) => (scheme.width(), scheme.data_shards()),
        });
    new_width * old_data < old_width * new_data
}

/// Returns an upper bound of the length of a piece's chunk, in bytes.
pub fn max_chunk_len(piece: &PieceStat) -> u32 {
    piece
        .id
        .shard()
        .map_or(piece.len, |shard| trailer_offset(piece.len).saturating_mul(shard.scheme().data_shards() as u32))
}

/// Whether [`max_chunk_len`] is precise enough to choose between copies and shards. It may not be, because shards are
/// padded.
pub fn is_form_unambiguous(layout: &DataLayout, piece: &PieceStat) -> bool {
    let Some(shard) = piece.id.shard().filter(|shard| layout.scheme() != Some(shard.scheme())) else { return true };
    let max_len = max_chunk_len(piece);
    layout.form_for(max_len.saturating_sub(shard.scheme().data_shards() as u32 * SEGMENT_PAGE_LEN as u32))
        == layout.form_for(max_len)
}

/// Returns the rows of the current tables that `disk` is leaving.
pub fn leaving_rows(layout: &DataLayout, disk: DiskId) -> impl Iterator<Item = (RowVersion, &PlacementRow)> {
    layout.tables_for_new_pieces().flat_map(move |(form, table)| {
        let rows = table.rows().len() as u32;
        let leaving =
            table.rows().iter().zip(0..).filter(move |(row, _)| row.leaving.iter().any(|leaver| leaver.disk == disk));
        leaving.map(move |(row, number)| (RowVersion { form, rows, number, epoch: row.epoch }, row))
    })
}

/// Whether the slots that replace `disk` in a row have finished filling.
pub fn is_replaced(form: StorageForm, row: &PlacementRow, disk: DiskId) -> bool {
    let replaces = |position: usize| {
        form == StorageForm::Copies
            || row.leaving.iter().any(|leaver| leaver.disk == disk && usize::from(leaver.position) == position)
    };
    !row.slots.iter().enumerate().any(|(position, slot)| slot.filling && replaces(position))
}

/// Returns the number of rows in `tables` that name `disk`.
pub fn count_rows_naming<'a>(tables: impl Iterator<Item = (StorageForm, &'a PlacementTable)>, disk: DiskId) -> usize {
    let rows = tables.flat_map(|(_, table)| table.rows());
    rows.filter(|row| row.assigned_and_leaving_disks().any(|(holder, _)| holder == disk)).count()
}
