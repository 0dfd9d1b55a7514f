//! The simulated cluster: its clock, its root leader, and the disks that fill and release rows.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use cairn_storage_api::cluster::controller::{self, ObservedHealth, ReplicaHealth};
use cairn_storage_api::cluster::fill_order::rows_in_fill_order;
use cairn_storage_api::status::{RangeReport, RowVersion};
use cairn_storage_base::types::{
    ClusterMap, DiskId, DiskState, GroupEntry, GroupId, PlacementTable, ReplicaId, StorageForm,
};
use rand::Rng;

use super::contents::{DiskContents, ModelPiece, piece_at};
use super::{DISKS_PER_NODE, ModelSetup};
use crate::tests::{add_disk, commit_map, pieces_needed, uniform_cluster, with_tables};
use crate::{disks_with_pending_moves, placement_step_interval, plan_placement_step, refill_returned_disks};

pub const HOUR_MS: u64 = 3_600_000;
/// The planners run this often. Disks work through their rows without waiting for them.
const TICK_MS: u64 = 300_000;
const OBJECT_BYTES: u64 = 1 << 20;
/// What one disk can fetch, and what it can serve, for repair: 100 MB/s.
const BYTES_PER_MS: u64 = 100_000;
/// The root group and four metadata groups.
const GROUP_COUNT: u32 = 5;

/// The row that a disk is filling.
#[derive(Clone, Copy)]
struct FillJob {
    row_number: usize,
    piece: ModelPiece,
    end_ms: u64,
    /// Whether the row lacks a piece until the job ends.
    is_rebuild: bool,
}

pub struct ModelCluster {
    pub map: ClusterMap,
    pub contents: DiskContents,
    pub now_ms: u64,
    pub moved_bytes: u64,
    /// The bytes on the disks that went out, and the shares of those that were added.
    pub minimum_bytes: u64,
    pub last_rebuild_ms: u64,
    pub largest_map_bytes: usize,
    pub map_changes: u64,
    /// The disks that are down, each with the time at which it stopped.
    down_since_ms: BTreeMap<DiskId, u64>,
    destroyed: BTreeSet<DiskId>,
    jobs: BTreeMap<DiskId, FillJob>,
    /// When each disk will have served the reads that are queued on it.
    reading_until_ms: BTreeMap<DiskId, u64>,
    trace: DefaultHasher,
}

impl ObservedHealth for ModelCluster {
    fn is_up(&self, disk: DiskId) -> bool {
        !self.down_since_ms.contains_key(&disk)
    }

    fn is_out(&self, disk: DiskId) -> bool {
        self.down_since_ms.get(&disk).is_some_and(|since_ms| self.now_ms - since_ms >= self.map.settings.out_after_ms())
    }

    fn standing(&self, _: GroupId, _: ReplicaId) -> ReplicaHealth {
        ReplicaHealth::Runs
    }
}

impl ModelCluster {
    pub fn new(setup: ModelSetup, rng: &mut impl Rng) -> Self {
        let mut map = with_tables(uniform_cluster(setup.racks, setup.nodes, DISKS_PER_NODE), setup.redundancy);
        let founder = |group| GroupEntry::new(GroupId(group), vec![(ReplicaId(group.into()), map.disks[0].id)]);
        map.groups = (0..GROUP_COUNT).map(founder).collect();
        let form = map.layout.redundancy;
        let mut cluster = Self {
            contents: DiskContents::new(form, map.layout.table(form).unwrap(), setup.objects, setup.samples, rng),
            map,
            now_ms: 0,
            moved_bytes: 0,
            minimum_bytes: 0,
            last_rebuild_ms: 0,
            largest_map_bytes: 0,
            map_changes: 0,
            down_since_ms: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            jobs: BTreeMap::new(),
            reading_until_ms: BTreeMap::new(),
            trace: DefaultHasher::new(),
        };
        cluster.run_controller();
        cluster
    }

    /// The table of the chosen form, which has all objects.
    pub fn table(&self) -> &PlacementTable {
        self.map.layout.table(self.map.layout.redundancy).unwrap()
    }

    pub fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }

    /// The bytes in one slot of one row.
    fn slot_bytes(&self) -> u64 {
        self.contents.objects_per_row() * OBJECT_BYTES / pieces_needed(self.map.layout.redundancy) as u64
    }

    /// Stops disks, which lose the work that they had in progress.
    pub fn stop_disks(&mut self, disks: &[DiskId]) {
        let disks: BTreeSet<DiskId> = disks.iter().copied().collect();
        self.minimum_bytes += self.contents.count_pieces_on(|disk| disks.contains(disk)) * self.slot_bytes();
        self.down_since_ms.extend(disks.iter().map(|disk| (*disk, self.now_ms)));
        self.jobs.retain(|disk, _| !disks.contains(disk));
    }

    pub fn start_disks(&mut self, disks: &[DiskId]) {
        self.down_since_ms.retain(|disk, _| !disks.contains(disk));
    }

    pub fn destroy_disks(&mut self, disks: &[DiskId]) {
        self.stop_disks(disks);
        self.destroyed.extend(disks);
        self.contents.erase_disks(|disk| self.destroyed.contains(disk));
    }

    pub fn remove_destroyed(&mut self) {
        let mut new = self.map.clone();
        for disk in new.disks.iter_mut().filter(|disk| self.destroyed.contains(&disk.id)) {
            disk.state = DiskState::Removed;
        }
        self.commit_map(new);
    }

    pub fn add_nodes(&mut self, nodes: Range<u64>, racks: u64) {
        let mut new = self.map.clone();
        for node in nodes {
            (0..DISKS_PER_NODE).for_each(|_| _ = add_disk(&mut new, node % racks, node, 16_000));
        }
        let added = (new.disks.len() - self.map.disks.len()) as u64;
        let total_disks = new.disks.iter().filter(|disk| disk.accepts_chunks()).count() as u64;
        self.minimum_bytes += self.contents.count_pieces_on(|_| true) * self.slot_bytes() / total_disks * added;
        self.commit_map(new);
        self.run_controller();
    }

    fn commit_map(&mut self, new: ClusterMap) {
        commit_map(&mut self.map, new);
        let encoded = postcard::to_stdvec(&self.map).unwrap();
        self.largest_map_bytes = self.largest_map_bytes.max(encoded.len());
        (self.now_ms, encoded).hash(&mut self.trace);
        self.map_changes += 1;
        if self.contents.split_rows_like(self.map.layout.table(self.map.layout.redundancy).unwrap()) {
            self.jobs.clear();
        }
    }

    /// Runs the controller until it is content. Raft is a majority rule: a group that has one changes its members at
    /// once, and the root group commits nothing without one.
    fn run_controller(&mut self) {
        while self.has_majority(&self.map.groups[0])
            && let Some(mut new) = controller::plan_next_map(&self.map, self)
        {
            refill_returned_disks(&self.map, &mut new);
            for group in new.groups.iter_mut().filter(|group| self.has_majority(group)) {
                for joining in std::mem::take(&mut group.joining) {
                    group.replicas.retain(|(replica, _)| Some(*replica) != joining.replaces);
                    group.replicas.push((joining.replica, joining.disk));
                }
                group.leaving.clear();
            }
            self.commit_map(new);
        }
    }

    fn has_majority(&self, group: &GroupEntry) -> bool {
        2 * group.replicas.iter().filter(|(_, disk)| self.is_up(*disk)).count() > group.replicas.len()
    }

    /// Advances the clock to `end_ms`, or to the end of the tick that contains it.
    pub fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms {
            let is_due = |disk: DiskId, state| match state {
                DiskState::Active => self.is_out(disk),
                state => state == DiskState::Out && self.is_up(disk),
            };
            if self.map.disks.iter().any(|disk| is_due(disk.id, disk.state)) {
                self.run_controller();
            }
            let reports = self.release_and_report();
            let new = plan_placement_step(&self.map, &reports).filter(|_| self.has_majority(&self.map.groups[0]));
            let is_changed = new.is_some();
            new.into_iter().for_each(|new| self.commit_map(new));
            let is_filling = self.fill_rows();
            let is_waiting = self.down_since_ms.keys().any(|disk| !self.is_out(*disk));
            self.now_ms = if is_changed || is_filling || is_waiting { self.now_ms + TICK_MS } else { end_ms };
        }
    }

    /// Has the leavers delete what the slots confirm, and returns the reports of all disks that are up.
    fn release_and_report(&mut self) -> Vec<(DiskId, RangeReport)> {
        let mut reports: BTreeMap<DiskId, RangeReport> = BTreeMap::new();
        let is_up = |disk: DiskId| !self.down_since_ms.contains_key(&disk);
        for (form, table) in self.map.layout.tables_for_new_pieces() {
            let is_empty = form != self.map.layout.redundancy;
            for (row_number, row) in table.rows().iter().enumerate() {
                let version =
                    RowVersion { form, rows: table.rows().len() as u32, number: row_number as u32, epoch: row.epoch };
                for (position, slot) in
                    row.slots.iter().enumerate().filter(|(_, slot)| slot.filling && is_up(slot.disk))
                {
                    if is_empty || self.contents.row_pieces(row_number).contains(&piece_at(form, slot.disk, position)) {
                        reports.entry(slot.disk).or_default().filled.push(version);
                    }
                }
                for leaver in row.leaving.iter().filter(|leaver| is_up(leaver.disk)) {
                    if is_empty || self.contents.release_leaver(table, row_number, leaver.disk, is_up) {
                        reports.entry(leaver.disk).or_default().released.push(version);
                    }
                }
            }
        }
        reports.into_iter().collect()
    }

    /// Lets each disk fill its rows, one after the other, for one tick. Returns whether any disk worked.
    fn fill_rows(&mut self) -> bool {
        let map = self.map.clone();
        let tick_end_ms = self.now_ms + TICK_MS;
        let form = map.layout.redundancy;
        let interval_ms = placement_step_interval(&map).as_millis() as u64;
        let table = map.layout.table(form).unwrap();
        let assigned_piece =
            |disk, row_number: usize| Some(piece_at(form, disk, table.rows()[row_number].slot_of(disk)?));
        self.jobs.retain(|disk, job| assigned_piece(*disk, job.row_number) == Some(job.piece));
        let mut finished_intervals = BTreeSet::new();
        for disk in disks_with_pending_moves(&map) {
            if !self.is_up(disk) || self.jobs.get(&disk).is_some_and(|job| job.end_ms > tick_end_ms) {
                continue;
            }
            let mut order = rows_in_fill_order(&map, disk, |disk| self.is_up(disk))
                .into_iter()
                .filter(|(row_form, _)| *row_form == form);
            let mut current = self.jobs.remove(&disk);
            let mut free_ms = self.now_ms;
            while let Some(job) = current.take().or_else(|| {
                order.find_map(|(_, row_number)| {
                    self.start_fill_job(row_number, assigned_piece(disk, row_number)?, free_ms)
                })
            }) {
                if job.end_ms > tick_end_ms {
                    self.jobs.insert(disk, job);
                    break;
                }
                self.contents
                    .fill_piece(table, job.row_number, job.piece, |disk| !self.down_since_ms.contains_key(&disk));
                if job.is_rebuild {
                    self.last_rebuild_ms = self.last_rebuild_ms.max(job.end_ms);
                }
                finished_intervals.insert(job.end_ms / interval_ms);
                free_ms = job.end_ms;
            }
        }
        // The real leader commits in each of its intervals in which a row was finished; the next tick counts one.
        self.map_changes += (finished_intervals.len() as u64).saturating_sub(1);
        !finished_intervals.is_empty() || !self.jobs.is_empty()
    }

    /// Starts to copy a piece of a row from the least busy disk that has it, or to decode it from k others. Returns
    /// `None` if the disk has the piece already, or the sources are not up.
    fn start_fill_job(&mut self, row_number: usize, piece: ModelPiece, start_ms: u64) -> Option<FillJob> {
        let form = self.map.layout.redundancy;
        let bytes = self.slot_bytes();
        let mut sources: Vec<ModelPiece> = self.contents.row_pieces(row_number).to_vec();
        if sources.contains(&piece) {
            return None;
        }
        sources.retain(|(disk, _)| self.is_up(*disk));
        sources.sort_by_key(|(disk, _)| self.reading_until_ms.get(disk));
        let identical_piece = sources.iter().copied().find(|(_, index)| *index == piece.1);
        let is_rebuild = identical_piece.is_none()
            || form == StorageForm::Copies && sources.len() < self.map.achievable_copy_count();
        let mut indexes = BTreeSet::new();
        sources.retain(|(_, index)| indexes.insert(*index));
        let sources = if let Some(identical_piece) = identical_piece {
            vec![identical_piece]
        } else {
            sources.get(..pieces_needed(form))?.to_vec()
        };
        let mut end_ms = start_ms + bytes * sources.len() as u64 / BYTES_PER_MS;
        for (disk, _) in sources {
            let until_ms = self.reading_until_ms.entry(disk).or_default();
            *until_ms = self.now_ms.max(*until_ms) + bytes / BYTES_PER_MS;
            end_ms = end_ms.max(*until_ms);
        }
        self.moved_bytes += bytes;
        Some(FillJob { row_number, piece, end_ms, is_rebuild })
    }
}
