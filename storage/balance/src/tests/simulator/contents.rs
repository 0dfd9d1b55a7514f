//! What the simulated disks really hold, whatever the cluster map says: whole rows, and the pieces of sampled chunks.

use cairn_storage_base::types::{ChunkId, DiskId, Form, GroupId, Row, Table};
use rand::Rng;

use crate::tests::needed;

/// A disk, and the index of its shard; always 0 for a copy.
pub type Piece = (DiskId, usize);

pub struct Contents {
    form: Form,
    objects: u64,
    /// For each row, the pieces that exist of all its objects.
    rows: Vec<Vec<Piece>>,
    /// The sampled chunks in hash order, each with its own pieces.
    samples: Vec<(ChunkId, Vec<Piece>)>,
}

pub fn piece(form: Form, disk: DiskId, position: usize) -> Piece {
    (disk, if form == Form::Copies { 0 } else { position })
}

fn assigned(form: Form, row: &Row) -> Vec<Piece> {
    row.slots.iter().zip(0..).map(|(slot, position)| piece(form, slot.disk, position)).collect()
}

/// Whether `pieces` are enough to restore their chunk.
fn restores<'a>(form: Form, pieces: impl Iterator<Item = &'a Piece>) -> bool {
    pieces.fold(0u32, |indexes, (_, index)| indexes | (1 << index)).count_ones() as usize >= needed(form)
}

impl Contents {
    pub fn new(form: Form, table: &Table, objects: u64, samples: usize, rng: &mut impl Rng) -> Self {
        let mut ids: Vec<ChunkId> = (0..samples).map(|_| ChunkId::of(GroupId(1), &rng.random::<[u8; 8]>())).collect();
        ids.sort_unstable();
        let samples = ids.into_iter().map(|id| (id, assigned(form, table.row_of(&id)))).collect();
        Self { form, objects, rows: table.rows().iter().map(|row| assigned(form, row)).collect(), samples }
    }

    pub fn any_sample(&self, rng: &mut impl Rng) -> ChunkId {
        self.samples[rng.random_range(0..self.samples.len())].0
    }

    pub fn objects_per_row(&self) -> u64 {
        self.objects / self.rows.len() as u64
    }

    pub fn of_row(&self, number: usize) -> &[Piece] {
        &self.rows[number]
    }

    /// Counts the rows' pieces that are on `disks`.
    pub fn count_on(&self, is_chosen: impl Fn(&DiskId) -> bool) -> u64 {
        self.rows.iter().flatten().filter(|(disk, _)| is_chosen(disk)).count() as u64
    }

    /// Splits the rows as the table did. Returns whether it had to.
    pub fn follow(&mut self, table: &Table) -> bool {
        let factor = table.rows().len() / self.rows.len();
        if factor > 1 {
            self.rows = self.rows.iter().flat_map(|row| vec![row.clone(); factor]).collect();
        }
        factor > 1
    }

    pub fn erase(&mut self, is_destroyed: impl Fn(&DiskId) -> bool) {
        for pieces in self.rows.iter_mut().chain(self.samples.iter_mut().map(|(_, pieces)| pieces)) {
            pieces.retain(|(disk, _)| !is_destroyed(disk));
        }
    }

    /// Returns the pieces of a row, then those of each sampled chunk in it.
    fn within(&mut self, table: &Table, number: usize) -> impl Iterator<Item = &mut Vec<Piece>> {
        let start = self.samples.partition_point(|(id, _)| table.number_of(id) < number);
        let end = self.samples.partition_point(|(id, _)| table.number_of(id) <= number);
        std::iter::once(&mut self.rows[number]).chain(self.samples[start..end].iter_mut().map(|(_, pieces)| pieces))
    }

    /// Stores `new` for each chunk of a row that can be copied or decoded from the disks that are up.
    pub fn fill(&mut self, table: &Table, number: usize, new: Piece, is_up: impl Fn(DiskId) -> bool) {
        let form = self.form;
        for pieces in self.within(table, number) {
            let readable = || pieces.iter().filter(|(disk, _)| is_up(*disk));
            if !pieces.contains(&new) && (readable().any(|(_, index)| *index == new.1) || restores(form, readable())) {
                pieces.push(new);
            }
        }
    }

    /// Deletes a leaver's pieces of each chunk that all slots confirm. Returns whether it has none of the row left.
    pub fn release(&mut self, table: &Table, number: usize, leaver: DiskId, is_up: impl Fn(DiskId) -> bool) -> bool {
        let target = assigned(self.form, &table.rows()[number]);
        let is_extra = |piece: &Piece| piece.0 == leaver && !target.contains(piece);
        let confirms = |pieces: &[Piece]| target.iter().all(|piece| pieces.contains(piece) && is_up(piece.0));
        if confirms(&self.rows[number]) {
            for pieces in self.within(table, number).filter(|pieces| confirms(pieces)) {
                pieces.retain(|piece| !is_extra(piece));
            }
        }
        !self.rows[number].iter().any(is_extra)
    }

    /// Returns how many objects, and how many sampled chunks, no disks can restore.
    pub fn lost(&self) -> (u64, usize) {
        let rows = self.rows.iter().filter(|pieces| !restores(self.form, pieces.iter())).count();
        let samples = self.samples.iter().filter(|(_, pieces)| !restores(self.form, pieces.iter())).count();
        (rows as u64 * self.objects_per_row(), samples)
    }

    /// Pairs the pieces of each row and each sampled chunk with those that the table assigns.
    fn against<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = (&'a Vec<Piece>, Vec<Piece>)> {
        let samples = self.samples.iter().map(|(id, pieces)| (pieces, table.row_of(id)));
        self.rows.iter().zip(table.rows()).chain(samples).map(|(pieces, row)| (pieces, assigned(self.form, row)))
    }

    pub fn is_fully_redundant(&self, table: &Table) -> bool {
        self.against(table).all(|(pieces, assigned)| assigned.iter().all(|piece| pieces.contains(piece)))
    }

    pub fn has_only_assigned_pieces(&self, table: &Table) -> bool {
        self.against(table).all(|(pieces, assigned)| pieces.iter().all(|piece| assigned.contains(piece)))
    }
}
