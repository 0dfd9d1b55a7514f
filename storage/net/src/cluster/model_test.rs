//! Exhaustive model check of map changes and recovery. The model has a sequence of maps, the map that each disk knows,
//! one chunk whose copies move and are released, replica allocation, and a recovery from any disk's map. It tries all
//! interleavings up to a depth. Decisions use the production code: placement, the controller, recovery, map succession
//! and request admission.

use std::collections::{HashMap, HashSet, VecDeque};

use cairn_storage_api::cluster::controller::{ObservedHealth, ReplicaHealth, plan_next_map};
use cairn_storage_base::placement::assigned_disks;
use cairn_storage_base::types::{
    ChunkId, ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, NodeEntry, NodeId, ROOT_GROUP,
    ReplicaId,
};

use super::recovery::{RecoveryRecord, SoleVoter};
use crate::wire::RpcContext;

/// Maximum number of successive map changes.
const MAX_MAP_CHANGES: u8 = 3;
const MAX_DISKS: usize = 5;

fn disk(number: usize) -> DiskId {
    DiskId([number as u8 + 1; 16])
}

/// The violation to search for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    /// A chunk of which no copy is left.
    Chunk,
    /// A replica's id that was allotted twice.
    Replica,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// An administrator drains a disk, or ends that.
    Drain(usize),
    /// The map changes without affecting placement.
    Touch,
    /// The controller's plan is applied.
    Plan,
    /// A disk hears of the newest map.
    Learn(usize),
    /// An assigned disk without a copy receives one.
    Copy { from: usize, to: usize },
    /// An unassigned disk asks an assigned one to confirm that it holds the chunk.
    Ask { by: usize, home: usize },
    /// A disk deletes its copy after all assigned disks have confirmed theirs.
    Release(usize),
    /// The maps after that of this disk are lost.
    Recover(usize),
}

/// A set of disks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct DiskSet(u8);

impl DiskSet {
    fn contains(self, number: usize) -> bool {
        self.0 >> number & 1 == 1
    }

    fn with(self, number: usize) -> Self {
        Self(self.0 | 1 << number)
    }

    fn without(self, number: usize) -> Self {
        Self(self.0 & !(1 << number))
    }
}

/// Maps are numbers here; see [`PlacementModel::maps`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ModelState {
    root: u16,
    known_maps: [u16; MAX_DISKS],
    copies: DiskSet,
    /// For each disk, the disks that have confirmed that they hold the chunk under the map that it knows.
    promised: [DiskSet; MAX_DISKS],
    changes: u8,
    recoveries: u8,
    /// The replicas that were allotted.
    allotted: Vec<ReplicaId>,
}

/// All disks are up.
struct AllDisksUp;

impl ObservedHealth for AllDisksUp {
    fn is_up(&self, _: DiskId) -> bool {
        true
    }

    fn is_out(&self, _: DiskId) -> bool {
        false
    }

    fn standing(&self, _: GroupId, _: ReplicaId) -> ReplicaHealth {
        ReplicaHealth::Runs
    }
}

struct PlacementModel {
    disks: usize,
    /// Whether a recovery skips epochs and starts a generation, against which requests are checked.
    uses_generations: bool,
    violation: Violation,
    chunk: ChunkId,
    maps: Vec<ClusterMap>,
    /// The chunk's assigned disks under each map.
    assigned_disks: Vec<DiskSet>,
    numbers: HashMap<Vec<u8>, u16>,
    /// The result of recovering from each map, which many states share.
    recovered: HashMap<u16, Option<u16>>,
}

impl PlacementModel {
    fn new(disks: usize, uses_generations: bool, violation: Violation) -> Self {
        let chunk = ChunkId { group: GroupId(1), hash: [3; 32] };
        Self {
            disks,
            uses_generations,
            violation,
            chunk,
            maps: Vec::new(),
            assigned_disks: Vec::new(),
            numbers: HashMap::new(),
            recovered: HashMap::new(),
        }
    }

    fn intern_map(&mut self, map: ClusterMap) -> u16 {
        let key = postcard::to_stdvec(&map).unwrap();
        let next = u16::try_from(self.maps.len()).unwrap();
        let number = *self.numbers.entry(key).or_insert(next);
        if number == next {
            let assigned = assigned_disks(&self.chunk, &map);
            let all = (0..self.disks).filter(|number| assigned.contains(&disk(*number)));
            self.assigned_disks.push(all.fold(DiskSet::default(), DiskSet::with));
            self.maps.push(map);
        }
        number
    }

    /// The first two disks have the chunk, and others would take it.
    fn initial_state(&mut self) -> ModelState {
        let entry = |number: usize| DiskEntry {
            id: disk(number),
            node: NodeId(number as u64),
            weight: 1,
            state: if number < 2 { DiskState::Active } else { DiskState::Draining },
        };
        let node =
            |number: usize| NodeEntry { id: NodeId(number as u64), address: String::new(), rack: number.to_string() };
        let map = ClusterMap {
            epoch: Epoch(1),
            nodes: (0..self.disks).map(node).collect(),
            disks: (0..self.disks).map(entry).collect(),
            groups: vec![GroupEntry::new(ROOT_GROUP, vec![(ReplicaId(1), disk(0))])],
            ..ClusterMap::default()
        };
        let root = self.intern_map(map);
        ModelState {
            root,
            known_maps: [root; MAX_DISKS],
            copies: DiskSet::default().with(0).with(1),
            promised: [DiskSet::default(); MAX_DISKS],
            changes: 0,
            recoveries: 0,
            allotted: Vec::new(),
        }
    }

    fn map(&self, number: u16) -> &ClusterMap {
        &self.maps[usize::from(number)]
    }

    fn is_assigned(&self, map: u16, number: usize) -> bool {
        self.assigned_disks[usize::from(map)].contains(number)
    }

    fn steps(&self) -> Vec<Step> {
        let all = 0..self.disks;
        let mut steps = vec![Step::Touch];
        for one in all.clone() {
            steps.extend([Step::Drain(one), Step::Learn(one), Step::Release(one), Step::Recover(one)]);
            for other in all.clone().filter(|other| *other != one) {
                steps.extend([Step::Copy { from: one, to: other }, Step::Ask { by: one, home: other }]);
            }
        }
        if self.violation == Violation::Replica {
            // Copies and confirmations have nothing to do with it.
            steps.retain(|step| matches!(step, Step::Touch | Step::Drain(_) | Step::Learn(_) | Step::Recover(_)));
            steps.push(Step::Plan);
        }
        steps
    }

    /// The cheap preconditions of a step. They rule out most steps before a state or a map is cloned.
    fn is_step_enabled(&self, state: &ModelState, step: Step) -> bool {
        match step {
            Step::Drain(_) | Step::Touch | Step::Plan => state.changes < MAX_MAP_CHANGES,
            Step::Learn(number) => state.known_maps[number] != state.root,
            Step::Copy { from, to } => state.copies.contains(from) && !state.copies.contains(to),
            Step::Ask { by, .. } | Step::Release(by) => {
                state.copies.contains(by) && !self.is_assigned(state.known_maps[by], by)
            }
            Step::Recover(_) => state.recoveries == 0,
        }
    }

    /// Returns the state after a step, or `None` if the step is impossible or changes nothing.
    fn apply_step(&mut self, state: &ModelState, step: Step) -> Option<ModelState> {
        if !self.is_step_enabled(state, step) {
            return None;
        }
        let mut next = state.clone();
        match step {
            Step::Drain(_) | Step::Touch | Step::Plan => {
                let mut map = self.map(state.root).clone();
                match step {
                    Step::Drain(number) => {
                        let entry = &mut map.disks[number];
                        entry.state = match entry.state {
                            DiskState::Active => DiskState::Draining,
                            _ => DiskState::Active,
                        };
                    }
                    Step::Touch => map.nodes[0].address.push('.'),
                    _ => map = plan_next_map(&map, &AllDisksUp)?,
                }
                let map = self.map(state.root).to_successor(map)?;
                if step == Step::Plan {
                    let before = &self.map(state.root).groups[0].joining;
                    let new = map.groups[0].joining.iter().filter(|joining| !before.contains(joining));
                    next.allotted.extend(new.map(|joining| joining.replica));
                }
                next.changes = state.changes + 1;
                next.root = self.intern_map(map);
            }
            Step::Learn(number) => {
                let new = self.map(state.root);
                let old = self.map(state.known_maps[number]);
                let adopts = if self.uses_generations { new.supersedes(old) } else { new.epoch > old.epoch };
                adopts.then_some(())?;
                next.known_maps[number] = state.root;
                // Confirmations obtained under the previous map are void.
                next.promised[number] = DiskSet::default();
            }
            Step::Copy { from, to } => {
                (self.is_assigned(state.known_maps[from], to) && self.is_request_accepted(state, from, to))
                    .then_some(())?;
                next.copies = state.copies.with(to);
            }
            Step::Ask { by, home: assigned_disk } => {
                let own = self.map(state.known_maps[by]);
                let other = self.map(state.known_maps[assigned_disk]);
                let holds = own.epoch == other.epoch
                    && state.copies.contains(assigned_disk)
                    && self.is_request_accepted(state, by, assigned_disk);
                (holds && self.is_assigned(state.known_maps[by], assigned_disk)).then_some(())?;
                next.promised[by] = state.promised[by].with(assigned_disk);
            }
            Step::Release(number) => {
                let map = state.known_maps[number];
                let all_hold = (0..self.disks).all(|assigned_disk| {
                    !self.is_assigned(map, assigned_disk) || state.promised[number].contains(assigned_disk)
                });
                let has_assigned_disks = self.assigned_disks[usize::from(map)] != DiskSet::default();
                (has_assigned_disks && all_hold).then_some(())?;
                next.copies = state.copies.without(number);
                next.promised[number] = DiskSet::default();
            }
            Step::Recover(survivor) => {
                next.recoveries = 1;
                next.root = self.recover(state.known_maps[survivor])?;
            }
        }
        (next != *state).then_some(next)
    }

    fn recover(&mut self, from: u16) -> Option<u16> {
        if let Some(number) = self.recovered.get(&from) {
            return *number;
        }
        let old = self.map(from).clone();
        let (replica, on) = old.groups[0].replicas[0];
        let alone = vec![SoleVoter { group: ROOT_GROUP, replica, disk: on, voters: 3 }];
        let generation = self.uses_generations.then_some(7);
        let recovery = RecoveryRecord { alone, lost: Vec::new(), generation };
        let number = old.to_successor(recovery.build_recovered_map(&old, &old)).map(|map| self.intern_map(map));
        self.recovered.insert(from, number);
        number
    }

    fn is_request_accepted(&self, state: &ModelState, from: usize, to: usize) -> bool {
        let own = self.map(state.known_maps[from]);
        let other = self.map(state.known_maps[to]);
        let context = RpcContext { cluster: Some((own.cluster, own.generation.stamp())), ..RpcContext::default() };
        context.check_cluster(other.cluster, &other.generation).is_ok()
    }

    fn is_violated(&self, state: &ModelState) -> bool {
        match self.violation {
            Violation::Chunk => state.copies == DiskSet::default(),
            Violation::Replica => state.allotted.iter().collect::<HashSet<_>>().len() < state.allotted.len(),
        }
    }

    /// Searches up to `depth` steps. Returns the number of states, or as an error the shortest trace to a violation.
    fn search(&mut self, depth: usize) -> Result<usize, Vec<Step>> {
        let first = self.initial_state();
        let steps = self.steps();
        let mut states = vec![(first.clone(), None::<(usize, Step)>, 0)];
        let mut seen = HashSet::from([first]);
        let mut queue = VecDeque::from([0]);
        while let Some(at) = queue.pop_front() {
            let (state, _, level) = states[at].clone();
            if level == depth {
                continue;
            }
            for step in &steps {
                let Some(next) = self.apply_step(&state, *step).filter(|next| !seen.contains(next)) else { continue };
                let is_violated = self.is_violated(&next);
                seen.insert(next.clone());
                states.push((next, Some((at, *step)), level + 1));
                if is_violated {
                    let mut trace = Vec::new();
                    let mut last = states.len() - 1;
                    while let Some((before, step)) = states[last].1 {
                        trace.push(step);
                        last = before;
                    }
                    trace.reverse();
                    return Err(trace);
                }
                queue.push_back(states.len() - 1);
            }
        }
        Ok(states.len())
    }
}

#[test]
fn no_chunk_is_lost_and_no_replica_allotted_twice_in_any_order() {
    for (disks, violation, depth) in
        [(3, Violation::Chunk, 10), (4, Violation::Chunk, 7), (3, Violation::Replica, 10), (5, Violation::Replica, 7)]
    {
        let outcome = PlacementModel::new(disks, true, violation)
            .search(cairn_storage_testing::default_or_full(depth - 2, depth));
        let states = outcome.unwrap_or_else(|trace| panic!("{violation:?} of {disks} disks: {trace:#?}"));
        println!("{violation:?} of {disks} disks: {states} states");
        assert!(states > 500, "{states}");
    }
}

#[test]
fn the_model_finds_violations_if_a_recovery_reuses_epochs() {
    for violation in [Violation::Chunk, Violation::Replica] {
        let trace = PlacementModel::new(3, false, violation).search(10).expect_err("epochs are used twice");
        println!("{violation:?}: {trace:?}");
        assert!(trace.iter().any(|step| matches!(step, Step::Recover(_))), "{trace:?}");
    }
}
