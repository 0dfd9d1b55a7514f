//! Evaluates the pieces (copies and shards) found of a chunk: its best form, and whether it can be read. No I/O.

use std::collections::HashSet;

use cairn_gateway_admin_types::chunks::PieceState;
use cairn_storage_api::client::blocks::can_rebuild;
use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, StorageForm};

/// A copy or shard that was looked for on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbedPiece {
    pub disk: DiskId,
    pub id: ChunkId,
    pub state: PieceState,
}

impl ProbedPiece {
    fn exists(&self) -> bool {
        !matches!(self.state, PieceState::Missing | PieceState::Unreachable)
    }
}

/// The pieces found of a chunk.
#[derive(Debug)]
pub struct ChunkPieces {
    pub chunk: ChunkId,
    /// The form that protects the chunk best. During a conversion, a chunk has pieces of two forms.
    pub form: StorageForm,
    /// The pieces of `form` on their assigned disks, in any state.
    pub assigned: Vec<ProbedPiece>,
    /// The other pieces that exist. If the chunk cannot be recovered, also one entry for each other unreachable disk.
    pub unassigned: Vec<ProbedPiece>,
    /// Each corrupt piece, with a bit mask of its bad 64 KiB blocks.
    bad_blocks: Vec<(ChunkId, u128)>,
}

impl ChunkPieces {
    /// Evaluates the `assigned` pieces of every form, the current form first, and the pieces on `other` disks.
    pub fn new(
        chunk: ChunkId,
        assigned: &[ProbedPiece],
        other: &[ProbedPiece],
        bad_blocks: Vec<(ChunkId, u128)>,
    ) -> Self {
        let all = || assigned.iter().chain(other);
        let rank = |form: &StorageForm| {
            let spare = spare_piece_count(*form, all());
            let is_recoverable = spare.is_some() || has_every_block(*form, all(), &bad_blocks);
            let mut form_pieces = assigned.iter().filter(|piece| piece.id.form() == *form);
            let is_complete = is_recoverable
                && form_pieces.all(|piece| matches!(piece.state, PieceState::Whole | PieceState::Unreachable));
            let exists = all().any(|piece| piece.id.form() == *form && piece.exists());
            (is_recoverable, is_complete, spare, exists, !exists && *form == StorageForm::Copies)
        };
        let mut forms: Vec<StorageForm> =
            assigned.iter().map(|piece| piece.id.form()).chain([StorageForm::Copies]).collect();
        forms.dedup();
        // Of equal forms, `max_by_key` returns the last.
        let form = forms.into_iter().rev().max_by_key(rank).unwrap_or_default();
        let (is_recoverable, ..) = rank(&form);

        let (assigned, rest): (Vec<ProbedPiece>, Vec<ProbedPiece>) =
            assigned.iter().partition(|piece| piece.id.form() == form);
        let mut listed_disks: HashSet<DiskId> =
            assigned.iter().filter(|piece| piece.state == PieceState::Unreachable).map(|piece| piece.disk).collect();
        let unassigned = rest.iter().chain(other).filter(|piece| match piece.state {
            PieceState::Unreachable => !is_recoverable && listed_disks.insert(piece.disk),
            _ => piece.exists(),
        });
        let unassigned = unassigned.copied().collect();
        Self { chunk, form, assigned, unassigned, bad_blocks }
    }

    fn all_pieces(&self) -> impl Iterator<Item = &ProbedPiece> + Clone {
        self.assigned.iter().chain(&self.unassigned)
    }

    /// Whether a piece has this state. Pieces of other forms count only if the chunk cannot be recovered without them.
    pub fn has_piece_in_state(&self, state: PieceState) -> bool {
        self.all_pieces().any(|piece| piece.state == state && (piece.id.form() == self.form || !self.is_recoverable()))
    }

    /// Whether a piece was read and found bad.
    pub fn is_damaged(&self) -> bool {
        self.has_piece_in_state(PieceState::Corrupt) || self.has_piece_in_state(PieceState::Unreadable)
    }

    /// Whether there is an intact copy, or enough intact shards of one scheme.
    pub fn is_readable(&self) -> bool {
        self.spare_pieces_without(|_| false).is_some()
    }

    /// Whether the chunk is readable, or can be rebuilt from the good blocks of damaged pieces.
    pub fn is_recoverable(&self) -> bool {
        self.is_readable() || has_every_block(self.form, self.all_pieces(), &self.bad_blocks)
    }

    /// Returns how many more pieces could be lost after the disks for which `is_lost` holds; `None` if the chunk would
    /// be unreadable.
    pub fn spare_pieces_without(&self, is_lost: impl Fn(DiskId) -> bool) -> Option<usize> {
        let remaining: Vec<&ProbedPiece> = self.all_pieces().filter(|piece| !is_lost(piece.disk)).collect();
        let forms: HashSet<StorageForm> = remaining.iter().map(|piece| piece.id.form()).collect();
        forms.into_iter().filter_map(|form| spare_piece_count(form, remaining.iter().copied())).max()
    }

    /// Returns the failures that the chunk survives in its best form; `None` if it has too few intact pieces.
    pub fn tolerance(&self, map: &ClusterMap) -> Option<FailureTolerance> {
        let forms: HashSet<StorageForm> = self.all_pieces().map(|piece| piece.id.form()).collect();
        let form_tolerance = |form: StorageForm| {
            // Two shards on one disk, or one shard on two disks, count once.
            let mut disks = Vec::new();
            let mut ids = HashSet::new();
            for piece in self.all_pieces().filter(|piece| piece.state == PieceState::Whole && piece.id.form() == form) {
                if !disks.contains(&piece.disk) && (form == StorageForm::Copies || ids.insert(piece.id)) {
                    disks.push(piece.disk);
                }
            }
            FailureTolerance::for_disks(
                map,
                &disks,
                if let StorageForm::Shards(scheme) = form { scheme.data_shards() } else { 1 },
            )
        };
        forms.into_iter().filter_map(form_tolerance).max_by_key(|it| (it.nodes, it.disks, it.racks))
    }

    /// The disks that have an intact piece.
    pub fn disks_with_intact_piece(&self) -> impl Iterator<Item = DiskId> {
        self.all_pieces().filter(|piece| piece.state == PieceState::Whole).map(|piece| piece.disk)
    }
}

/// Returns how many intact pieces of `form` there are beyond those that a read needs; `None` if there are too few.
fn spare_piece_count<'a>(form: StorageForm, pieces: impl Iterator<Item = &'a ProbedPiece>) -> Option<usize> {
    let intact = pieces.filter(|piece| piece.state == PieceState::Whole && piece.id.form() == form);
    match form {
        StorageForm::Copies => intact.count().checked_sub(1),
        StorageForm::Shards(scheme) => {
            intact.map(|piece| piece.id).collect::<HashSet<_>>().len().checked_sub(scheme.data_shards())
        }
    }
}

/// Whether every block is good in one copy, or in as many distinct shards as a read of `form` needs.
fn has_every_block<'a>(
    form: StorageForm,
    pieces: impl Iterator<Item = &'a ProbedPiece>,
    bad_blocks: &[(ChunkId, u128)],
) -> bool {
    let intact = pieces.filter(|piece| piece.state == PieceState::Whole).map(|piece| (piece.id, 0));
    let masks: Vec<_> = intact.chain(bad_blocks.iter().copied()).filter(|(id, _)| id.form() == form).collect();
    let StorageForm::Shards(scheme) = form else { return can_rebuild(masks.iter().map(|(_, mask)| *mask)) };
    (0..u128::BITS).all(|block| {
        let good = masks.iter().filter(|(_, mask)| mask >> block & 1 == 0);
        good.map(|(id, _)| id).collect::<HashSet<_>>().len() >= scheme.data_shards()
    })
}

#[cfg(test)]
pub mod tests {
    use cairn_storage_base::types::GroupId;

    use super::*;

    const CHUNK: ChunkId = ChunkId { group: GroupId(1), hash: [0; 32] };

    /// Builds pieces from text such as `2+1:wm? copies:wcu`, with one letter for the state on each disk.
    fn parse_pieces(text: &str) -> Vec<ProbedPiece> {
        let row = |row: &str| {
            let (form, states) = row.split_once(':').unwrap();
            let piece = |(letter, index): (char, u8)| ProbedPiece {
                disk: DiskId([index; 16]),
                id: CHUNK.piece_id(form.parse().unwrap(), index.into()).unwrap(),
                state: match letter {
                    'w' => PieceState::Whole,
                    'm' => PieceState::Missing,
                    'c' => PieceState::Corrupt,
                    'u' => PieceState::Unreadable,
                    _ => PieceState::Unreachable,
                },
            };
            states.chars().zip(0..).map(piece).collect::<Vec<_>>()
        };
        text.split_whitespace().flat_map(row).collect()
    }

    pub fn chunk_from_states(assigned: &str) -> ChunkPieces {
        ChunkPieces::new(CHUNK, &parse_pieces(assigned), &[], Vec::new())
    }

    #[test]
    fn the_best_form_is_a_complete_one_and_else_the_one_with_most_to_spare() {
        for (assigned, form) in [
            ("4+2:wwwwww copies:mmm", "4+2"),
            ("4+2:mmmmmm copies:www", "copies"),
            ("4+2:wwwwwm copies:www", "copies"),
            ("4+2:wwwwww copies:www", "4+2"),
            ("2+1:www copies:wwm", "2+1"),
            ("4+2:wwwwmm copies:wwm", "copies"),
            ("4+2:wwmmmm copies:mmm 2+2:wwww", "2+2"),
            ("4+2:wwwmmm copies:mmm", "4+2"),
            ("4+2:???mmm copies:???", "copies"),
        ] {
            assert_eq!(chunk_from_states(assigned).form.to_string(), form, "{assigned}");
        }
    }

    #[test]
    fn forms_and_duplicate_shards_do_not_add_up() {
        assert!(!chunk_from_states("4+2:wwwmmm copies:mmm 2+2:mmmw").is_recoverable());
        let with_unassigned = |other: &str| {
            let other: Vec<_> =
                parse_pieces(other).into_iter().map(|it| ProbedPiece { disk: DiskId([9; 16]), ..it }).collect();
            ChunkPieces::new(CHUNK, &parse_pieces("4+2:wwwmmm copies:mmm"), &other, Vec::new())
        };
        assert!(!with_unassigned("4+2:w").is_recoverable());
        assert!(with_unassigned("4+2:mmmw").is_readable());
    }

    #[test]
    fn damaged_shards_are_recoverable_if_each_block_is_good_in_enough_of_them() {
        let with_masks = |masks: [u128; 3]| {
            let pieces = parse_pieces("2+2:cccw copies:mmm");
            ChunkPieces::new(CHUNK, &pieces, &[], pieces.iter().map(|piece| piece.id).zip(masks).collect())
        };
        assert!(with_masks([1, 1, 2]).is_recoverable() && !with_masks([1, 1, 2]).is_readable());
        assert!(!with_masks([1, 1, 3]).is_recoverable());
    }

    #[test]
    fn a_damaged_leftover_of_another_form_is_no_damage() {
        assert!(!chunk_from_states("4+2:wwwwww copies:cmm").is_damaged());
        assert!(chunk_from_states("4+2:wwcwww copies:mmm").is_damaged());
    }

    #[test]
    fn the_loss_of_disks_is_counted_in_the_form_that_survives_it_best() {
        let without = |assigned, lost: u8| chunk_from_states(assigned).spare_pieces_without(|disk| disk.0[0] < lost);
        assert_eq!([0, 1, 2, 3].map(|lost| without("4+2:wwwwww copies:mmm", lost)), [Some(2), Some(1), Some(0), None]);
        assert_eq!(without("2+1:www copies:mmw", 2), Some(0));
    }
}
