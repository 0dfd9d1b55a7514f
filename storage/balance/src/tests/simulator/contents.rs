//! What the simulated disks really hold, whatever the cluster map says: whole rows, and the pieces of sampled chunks.

use cairn_storage_base::types::{ChunkId, DiskId, GroupId, PlacementRow, PlacementTable, StorageForm};
use rand::Rng;

use crate::tests::pieces_needed;

/// A disk, and the index of its shard; always 0 for a copy.
pub type ModelPiece = (DiskId, usize);

pub struct DiskContents {
    form: StorageForm,
    objects: u64,
    /// For each row, the pieces that exist of all its objects.
    rows: Vec<Vec<ModelPiece>>,
    /// The sampled chunks in hash order, each with its own pieces.
    samples: Vec<(ChunkId, Vec<ModelPiece>)>,
}

pub fn piece_at(form: StorageForm, disk: DiskId, position: usize) -> ModelPiece {
    (disk, if form == StorageForm::Copies { 0 } else { position })
}

fn assigned_pieces(form: StorageForm, row: &PlacementRow) -> Vec<ModelPiece> {
    row.slots.iter().zip(0..).map(|(slot, position)| piece_at(form, slot.disk, position)).collect()
}

/// Whether `pieces` are enough to restore their chunk.
fn can_restore<'a>(form: StorageForm, pieces: impl Iterator<Item = &'a ModelPiece>) -> bool {
    pieces.fold(0u32, |indexes, (_, index)| indexes | (1 << index)).count_ones() as usize >= pieces_needed(form)
}

impl DiskContents {
    pub fn new(form: StorageForm, table: &PlacementTable, objects: u64, samples: usize, rng: &mut impl Rng) -> Self {
        let mut ids: Vec<ChunkId> =
            (0..samples).map(|_| ChunkId::from_content(GroupId(1), &rng.random::<[u8; 8]>())).collect();
        ids.sort_unstable();
        let samples = ids.into_iter().map(|id| (id, assigned_pieces(form, table.row_of(&id)))).collect();
        Self { form, objects, rows: table.rows().iter().map(|row| assigned_pieces(form, row)).collect(), samples }
    }

    pub fn random_sample(&self, rng: &mut impl Rng) -> ChunkId {
        self.samples[rng.random_range(0..self.samples.len())].0
    }

    pub fn objects_per_row(&self) -> u64 {
        self.objects / self.rows.len() as u64
    }

    pub fn row_pieces(&self, row_number: usize) -> &[ModelPiece] {
        &self.rows[row_number]
    }

    /// Counts the rows' pieces that are on `disks`.
    pub fn count_pieces_on(&self, is_chosen: impl Fn(&DiskId) -> bool) -> u64 {
        self.rows.iter().flatten().filter(|(disk, _)| is_chosen(disk)).count() as u64
    }

    /// Splits the rows as the table did. Returns whether it had to.
    pub fn split_rows_like(&mut self, table: &PlacementTable) -> bool {
        let factor = table.rows().len() / self.rows.len();
        if factor > 1 {
            self.rows = self.rows.iter().flat_map(|row| vec![row.clone(); factor]).collect();
        }
        factor > 1
    }

    pub fn erase_disks(&mut self, is_destroyed: impl Fn(&DiskId) -> bool) {
        for pieces in self.rows.iter_mut().chain(self.samples.iter_mut().map(|(_, pieces)| pieces)) {
            pieces.retain(|(disk, _)| !is_destroyed(disk));
        }
    }

    /// Returns the pieces of a row, then those of each sampled chunk in it.
    fn piece_lists_in_row(
        &mut self,
        table: &PlacementTable,
        row_number: usize,
    ) -> impl Iterator<Item = &mut Vec<ModelPiece>> {
        let start = self.samples.partition_point(|(id, _)| table.row_number_of(id) < row_number);
        let end = self.samples.partition_point(|(id, _)| table.row_number_of(id) <= row_number);
        std::iter::once(&mut self.rows[row_number]).chain(self.samples[start..end].iter_mut().map(|(_, pieces)| pieces))
    }

    /// Stores `new_piece` for each chunk of a row that can be copied or decoded from the disks that are up.
    pub fn fill_piece(
        &mut self,
        table: &PlacementTable,
        row_number: usize,
        new_piece: ModelPiece,
        is_up: impl Fn(DiskId) -> bool,
    ) {
        let form = self.form;
        for pieces in self.piece_lists_in_row(table, row_number) {
            let readable = || pieces.iter().filter(|(disk, _)| is_up(*disk));
            if !pieces.contains(&new_piece)
                && (readable().any(|(_, index)| *index == new_piece.1) || can_restore(form, readable()))
            {
                pieces.push(new_piece);
            }
        }
    }

    /// Deletes a leaver's pieces of each chunk that all slots confirm. Returns whether it has none of the row left.
    pub fn release_leaver(
        &mut self,
        table: &PlacementTable,
        row_number: usize,
        leaver: DiskId,
        is_up: impl Fn(DiskId) -> bool,
    ) -> bool {
        let target = assigned_pieces(self.form, &table.rows()[row_number]);
        let is_extra = |piece: &ModelPiece| piece.0 == leaver && !target.contains(piece);
        let has_all_assigned =
            |pieces: &[ModelPiece]| target.iter().all(|piece| pieces.contains(piece) && is_up(piece.0));
        if has_all_assigned(&self.rows[row_number]) {
            for pieces in self.piece_lists_in_row(table, row_number).filter(|pieces| has_all_assigned(pieces)) {
                pieces.retain(|piece| !is_extra(piece));
            }
        }
        !self.rows[row_number].iter().any(is_extra)
    }

    /// Returns how many objects, and how many sampled chunks, no disks can restore.
    pub fn count_lost(&self) -> (u64, usize) {
        let rows = self.rows.iter().filter(|pieces| !can_restore(self.form, pieces.iter())).count();
        let samples = self.samples.iter().filter(|(_, pieces)| !can_restore(self.form, pieces.iter())).count();
        (rows as u64 * self.objects_per_row(), samples)
    }

    /// Pairs the pieces of each row and each sampled chunk with those that the table assigns.
    fn pair_with_assigned<'a>(
        &'a self,
        table: &'a PlacementTable,
    ) -> impl Iterator<Item = (&'a Vec<ModelPiece>, Vec<ModelPiece>)> {
        let samples = self.samples.iter().map(|(id, pieces)| (pieces, table.row_of(id)));
        self.rows.iter().zip(table.rows()).chain(samples).map(|(pieces, row)| (pieces, assigned_pieces(self.form, row)))
    }

    pub fn is_fully_redundant(&self, table: &PlacementTable) -> bool {
        self.pair_with_assigned(table).all(|(pieces, assigned)| assigned.iter().all(|piece| pieces.contains(piece)))
    }

    pub fn has_only_assigned_pieces(&self, table: &PlacementTable) -> bool {
        self.pair_with_assigned(table).all(|(pieces, assigned)| pieces.iter().all(|piece| assigned.contains(piece)))
    }
}
