//! Pure decisions: what to store, confirm and release (delete) for one piece, and which disk does it.

use cairn_storage_api::status::{PieceInfo, RowVersion};
use cairn_storage_base::layout::PAGE;
use cairn_storage_base::placement;
use cairn_storage_base::shard::{shard_len, trailer_offset};
use cairn_storage_base::types::{ChunkId, ClusterMap, DataLayout, DiskEntry, DiskId, Form, Row, Table};
use cairn_storage_erasure::locate::Located;

use crate::plan::copies_before_release;

/// A piece on a disk.
pub type Place = (DiskId, ChunkId);

/// The work for one piece.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The pieces to store.
    pub missing: Vec<Place>,
    /// The pieces to confirm, in slot order. Empty if nothing is released.
    pub target: Vec<Place>,
    /// The pieces to release once the target is confirmed.
    pub old: Vec<(DiskId, PieceInfo)>,
    /// Whether work remains after this plan, because a disk is down, out or full.
    pub waits: bool,
}

impl Plan {
    /// Whether the plan replaces pieces with those of another form, such as copies with shards.
    pub fn converts(&self) -> bool {
        let differs = |(_, new): &Place| self.old.iter().any(|(_, old)| old.id.form() != new.form());
        self.target.first().is_some_and(differs)
    }
}

/// The state of one piece and its chunk.
pub struct Facts<'a> {
    pub map: &'a ClusterMap,
    /// The deciding disk, which has `piece`.
    pub disk: DiskId,
    pub piece: PieceInfo,
    /// The chunk's length in bytes, or an upper bound that leads to the same choice of copies or shards.
    pub chunk_len: u32,
    pub located: &'a Located,
    pub is_up: &'a (dyn Fn(DiskId) -> bool + Sync),
    pub has_room: &'a (dyn Fn(DiskId, u32) -> bool + Sync),
}

impl Facts<'_> {
    pub fn plan(&self) -> Plan {
        let (layout, id) = (&self.map.layout, self.piece.id);
        let form = layout.form_for(self.chunk_len);
        let target = self.slots(form);
        if layout.belongs_on(&id, self.piece.len, self.disk) {
            return self.restore(target);
        }
        if let Some(shard) = id.shard().filter(|_| id.form() == form) {
            let slot = target.get(shard.index()).filter(|slot| self.is_ready(slot));
            return slot.map_or_else(blocked, |slot| self.replace(vec![*slot], |old| old == id));
        }
        if self.can_complete(form, &target) {
            return self.replace(target, |_| true);
        }
        if id.form() != Form::Copies {
            return blocked();
        }
        // The chunk stays copies for now.
        let copies = self.slots(Form::Copies);
        if !copies.contains(&(self.disk, id)) && self.can_complete(Form::Copies, &copies) {
            return self.replace(copies, |old| old == id);
        }
        Plan { waits: true, ..self.restore(copies) }
    }

    /// Whether another disk is expected to carry out `plan`, or to store its missing pieces.
    pub fn defers(&self, plan: &Plan) -> bool {
        let id = self.piece.id;
        if plan.old.is_empty() {
            return false;
        }
        let is_in_row = |table: &Table| table.row_of(&id).holders().any(|(disk, _)| disk == self.disk);
        let peers = plan.old.iter().filter(|(_, old)| old.id.form() == id.form());
        let mut peers: Vec<DiskId> = peers.map(|(disk, _)| *disk).collect();
        if self.map.layout.table(id.form()).is_some_and(is_in_row) {
            // The hash picks the first holder, which spreads the work evenly.
            peers.sort_unstable();
            peers.dedup();
            return peers.get(usize::from(id.hash[31]) % peers.len().max(1)).is_some_and(|first| *first != self.disk);
        }
        if plan.missing.is_empty() || id.form() != Form::Copies {
            return false;
        }
        // No row names this disk, so the other holders cannot find this copy. If rendezvous hashing placed it, that
        // also tells where the others are.
        let mut former = placement::rendezvous(&id, self.map);
        former.truncate(self.map.copies());
        former.retain(|disk| (self.is_up)(*disk));
        peers.len() > 1 || former.iter().skip(1).any(|disk| *disk == self.disk)
    }

    fn slots(&self, form: Form) -> Vec<Place> {
        let id = self.piece.id;
        let slots =
            self.map.layout.table(form).into_iter().flat_map(|table| table.row_of(&id).slots.iter().enumerate());
        slots.filter_map(|(position, slot)| Some((slot.disk, id.piece(form, position)?))).collect()
    }

    fn accepts(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_some_and(DiskEntry::accepts_chunks)
    }

    fn lacks(&self, (disk, id): &Place) -> bool {
        self.located.on(*disk, *id).is_none()
    }

    /// Whether a slot has its piece or can take it.
    fn is_ready(&self, place: &Place) -> bool {
        let (disk, id) = *place;
        let len = id.shard().map_or(self.chunk_len, |shard| shard_len(shard.scheme(), self.chunk_len));
        self.accepts(disk)
            && (self.is_up)(disk)
            && !self.located.unreachable.contains(&disk)
            && (!self.lacks(place) || (self.has_room)(disk, len))
    }

    fn can_complete(&self, form: Form, target: &[Place]) -> bool {
        let width = if let Form::Shards(scheme) = form { scheme.width() } else { copies_before_release(self.map) };
        // Shards that are crowded onto too few nodes must not replace copies.
        let disks: Vec<DiskId> = target.iter().map(|(disk, _)| *disk).collect();
        let is_spread = match form {
            Form::Copies => true,
            Form::Shards(scheme) => placement::Tolerance::keeps_promise(self.map, &disks, scheme.data()),
        };
        is_spread && target.len() >= width && target.iter().all(|slot| self.is_ready(slot))
    }

    /// Stores the missing pieces that can be stored. A slot whose disk accepts no chunks is not waited for: it is
    /// filled when it gets a disk that does.
    fn restore(&self, mut slots: Vec<Place>) -> Plan {
        slots.retain(|slot| self.accepts(slot.0) && self.lacks(slot));
        let (missing, later): (Vec<_>, Vec<_>) = slots.into_iter().partition(|slot| self.is_ready(slot));
        Plan { missing, waits: !later.is_empty(), ..Plan::default() }
    }

    /// Completes `target`, and releases this disk's piece and the others outside the target that it `covers`.
    fn replace(&self, target: Vec<Place>, covers: impl Fn(ChunkId) -> bool) -> Plan {
        let is_own = |disk: DiskId, id: ChunkId| (disk, id) == (self.disk, self.piece.id);
        let others = self.located.pieces.iter().copied().filter(|(disk, piece)| {
            covers(piece.id) && !is_own(*disk, piece.id) && !target.contains(&(*disk, piece.id))
        });
        let old = others.chain([(self.disk, self.piece)]).collect();
        Plan { missing: target.iter().copied().filter(|slot| self.lacks(slot)).collect(), target, old, waits: false }
    }
}

fn blocked() -> Plan {
    Plan { waits: true, ..Plan::default() }
}

/// Whether the chunk of `piece` takes less space in the form that it should have.
pub fn frees_space(map: &ClusterMap, piece: &PieceInfo, chunk_len: u32) -> bool {
    let [(now, of_now), (then, of_then)] = [piece.id.form(), map.layout.form_for(chunk_len)].map(|form| match form {
        Form::Copies => (map.copies(), 1),
        Form::Shards(scheme) => (scheme.width(), scheme.data()),
    });
    then * of_now < now * of_then
}

/// Returns an upper bound of the length of a piece's chunk, in bytes.
pub fn max_chunk_len(piece: &PieceInfo) -> u32 {
    piece.id.shard().map_or(piece.len, |shard| trailer_offset(piece.len).saturating_mul(shard.scheme().data() as u32))
}

/// Whether [`max_chunk_len`] is precise enough to choose between copies and shards. It may not be, because shards are
/// padded.
pub fn bound_gives_form(layout: &DataLayout, piece: &PieceInfo) -> bool {
    let Some(shard) = piece.id.shard().filter(|shard| layout.scheme() != Some(shard.scheme())) else { return true };
    let most = max_chunk_len(piece);
    layout.form_for(most.saturating_sub(shard.scheme().data() as u32 * PAGE as u32)) == layout.form_for(most)
}

/// Returns the rows of the current tables that `disk` is leaving.
pub fn leaving_rows(layout: &DataLayout, disk: DiskId) -> impl Iterator<Item = (RowVersion, &Row)> {
    layout.current_tables().flat_map(move |(form, table)| {
        let rows = table.rows().len() as u32;
        let left = table.rows().iter().zip(0..).filter(move |(row, _)| row.leaving.iter().any(|it| it.disk == disk));
        left.map(move |(row, number)| (RowVersion { form, rows, number, epoch: row.epoch }, row))
    })
}

/// Whether the slots that replace `disk` in a row have finished filling.
pub fn is_replaced(form: Form, row: &Row, disk: DiskId) -> bool {
    let replaces = |position: usize| {
        form == Form::Copies || row.leaving.iter().any(|it| it.disk == disk && usize::from(it.position) == position)
    };
    !row.slots.iter().enumerate().any(|(position, slot)| slot.filling && replaces(position))
}

/// Returns the number of rows in `tables` that name `disk`.
pub fn rows_naming<'a>(tables: impl Iterator<Item = (Form, &'a Table)>, disk: DiskId) -> usize {
    let rows = tables.flat_map(|(_, table)| table.rows());
    rows.filter(|row| row.holders().any(|(holder, _)| holder == disk)).count()
}
