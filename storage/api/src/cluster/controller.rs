//! Plans the next cluster map: which disks are out, and which disks hold each Raft group's voters. A pure function of
//! the map and the disks' state. The root group's leader commits the plan. Each step is one new map, so the next leader
//! can continue after a crash.
//!
//! A group has three voters, on distinct racks, else distinct nodes, else distinct disks. A voter on a disk that is out
//! is replaced as soon as another disk is available, and counts as a voter until then. A voter that was lost on a
//! healthy disk is also replaced, possibly on the same disk. A voter that failed on replicated data is not replaced,
//! because each replacement would fail in the same way.

use std::collections::{BTreeSet, HashMap};

use cairn_storage_base::types::{
    ClusterMap, DiskId, DiskState, Epoch, GroupEntry, GroupId, Joining, NodeId, ReplicaId,
};

/// Target number of voters per group.
const VOTERS: usize = 3;
/// How many low bits of a replica id number the replicas that one cluster map adds. The higher bits hold that map's
/// epoch.
const PER_EPOCH_BITS: u32 = 16;

/// The observed state of disks and replicas, which the map does not record.
pub trait Observed {
    /// Whether the disk serves reads and writes.
    fn is_up(&self, disk: DiskId) -> bool;
    /// Whether the disk has been unreachable for so long that other disks should take over its data.
    fn is_out(&self, disk: DiskId) -> bool;
    /// The state of a replica whose disk is up.
    fn standing(&self, group: GroupId, replica: ReplicaId) -> Standing;
}

/// The state of a replica, as reported by its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The replica is running, or at least not reported as stopped.
    Runs,
    /// The replica will not run again: it stopped, or has lost its state.
    Lost,
    /// The replica failed on data that all replicas of its group share, so a replacement would fail too.
    Broken,
}

/// The epoch of the cluster map that allotted the replica's id.
pub fn allotted_by(replica: ReplicaId) -> Epoch {
    Epoch(replica.0 >> PER_EPOCH_BITS)
}

/// Whether the replica's id was allotted by `map` or an earlier one, excluding maps that were lost in a
/// `cairn recover`. If so and `map` does not list the replica, the replica has left its Raft group.
pub fn is_known_by(replica: ReplicaId, map: &ClusterMap) -> bool {
    allotted_by(replica) <= map.epoch && !map.generation.has_lost(allotted_by(replica))
}

/// Returns the next cluster map, or `None` if nothing needs to change. The epoch is incremented only when the map is
/// committed.
pub fn plan(map: &ClusterMap, observed: &impl Observed) -> Option<ClusterMap> {
    let mut new = map.clone();
    for disk in &mut new.disks {
        match disk.state {
            DiskState::Active if observed.is_out(disk.id) => disk.state = DiskState::Out,
            DiskState::Out if observed.is_up(disk.id) => disk.state = DiskState::Active,
            _ => {}
        }
    }
    let mut ids = Ids { base: (map.epoch.0 + 1) << PER_EPOCH_BITS, next: 0 };
    let groups: Vec<GroupId> = new.groups.iter().map(|group| group.id).collect();
    for group in groups {
        let planner = Planner::new(&new, observed, group);
        if let Some(entry) = planner.and_then(|planner| planner.plan(&mut ids))
            && let Some(place) = new.groups.iter_mut().find(|candidate| candidate.id == group)
        {
            *place = entry;
        }
    }
    (new != *map).then_some(new)
}

/// Balances leaders: picks a Raft group that `node` leads, and a voter to take it over on a node that leads at least
/// two groups fewer. `leaders` lists all known leaders, and `may` filters the target voters. Each node decides for
/// itself, so two may pick the same third node, which then hands a group back.
pub fn group_to_hand_over(
    map: &ClusterMap,
    observed: &impl Observed,
    leaders: &[(GroupId, ReplicaId, DiskId)],
    node: NodeId,
    may: impl Fn(GroupId, ReplicaId) -> bool,
) -> Option<(GroupId, ReplicaId)> {
    let node_of = |disk: DiskId| map.disk(disk).map(|entry| entry.node);
    let mut load: HashMap<NodeId, usize> = HashMap::new();
    for leader in leaders.iter().filter_map(|(_, _, disk)| node_of(*disk)) {
        *load.entry(leader).or_default() += 1;
    }
    let load = |node: NodeId| load.get(&node).copied().unwrap_or(0);
    let own = leaders.iter().filter(|(_, _, disk)| node_of(*disk) == Some(node));
    let entries = own.filter_map(|(group, ..)| map.group(*group));
    let settled = entries.filter(|entry| entry.joining.is_empty() && entry.leaving.is_empty());
    let voters =
        settled.flat_map(|entry| entry.replicas.iter().map(move |(replica, disk)| (entry.id, *replica, *disk)));
    let (load_there, group, replica) = voters
        .filter(|(group, replica, disk)| {
            observed.is_up(*disk) && observed.standing(*group, *replica) == Standing::Runs && may(*group, *replica)
        })
        .filter_map(|(group, replica, disk)| Some((load(node_of(disk)?), group, replica)))
        .min()?;
    (load(node) >= load_there + 2).then_some((group, replica))
}

struct Ids {
    base: u64,
    next: u64,
}

impl Ids {
    fn take(&mut self) -> ReplicaId {
        self.next += 1;
        ReplicaId(self.base | self.next)
    }
}

/// Plans the voters of one group.
struct Planner<'a, O> {
    map: &'a ClusterMap,
    observed: &'a O,
    entry: &'a GroupEntry,
    /// How many replicas each disk has, of all groups.
    load: HashMap<DiskId, usize>,
}

impl<'a, O: Observed> Planner<'a, O> {
    fn new(map: &'a ClusterMap, observed: &'a O, group: GroupId) -> Option<Self> {
        let mut load = HashMap::new();
        for (_, disk) in map.groups.iter().flat_map(GroupEntry::all) {
            *load.entry(disk).or_insert(0) += 1;
        }
        Some(Self { map, observed, entry: map.group(group)?, load })
    }

    fn plan(&self, ids: &mut Ids) -> Option<GroupEntry> {
        let mut entry = self.entry.clone();
        // A joining replica that cannot join leaves without ever voting. So does one that was to replace, on the same
        // disk, a voter that is running again.
        let is_in_use = |one: &Joining| {
            let runs = |(replica, disk): &(ReplicaId, DiskId)| {
                Some(*replica) == one.replaces && *disk == one.disk && !self.is_lost(*replica)
            };
            entry.replicas.iter().any(runs)
        };
        let may_join = |one: &&Joining| self.is_active(one.disk) && !self.is_lost(one.replica) && !is_in_use(one);
        let (stay, go): (Vec<Joining>, Vec<Joining>) = entry.joining.iter().partition(may_join);
        entry.leaving.extend(go.iter().map(|joining| (joining.replica, joining.disk)));
        entry.joining = stay;
        if entry.joining.is_empty() && entry.leaving.is_empty() {
            self.change(&mut entry, ids);
        }
        (entry != *self.entry).then_some(entry)
    }

    /// Plans a change to the group's voters. Call it only when no other such change is in progress.
    fn change(&self, entry: &mut GroupEntry, ids: &mut Ids) {
        let has_quorum = self.has_quorum();
        let is_good =
            |(replica, disk): &&(ReplicaId, DiskId)| self.is_active(*disk) && !(has_quorum && self.is_lost(*replica));
        let (good, mut bad): (Vec<_>, Vec<_>) = entry.replicas.iter().partition(is_good);
        let mut disks: Vec<DiskId> = good.iter().map(|(_, disk)| *disk).collect();
        while disks.len() < VOTERS {
            let Some(best) = self.best(&disks, has_quorum) else { break };
            disks.push(best);
            // A disk holds one replica per group, so a new replica on a lost voter's disk must replace that voter.
            let victim = bad.iter().position(|(_, disk)| *disk == best).or(bad.len().checked_sub(1));
            let replaces = victim.map(|victim| bad.remove(victim).0);
            entry.joining.push(Joining { replica: ids.take(), disk: best, replaces });
        }
        if !entry.joining.is_empty() {
            return;
        }
        // No replacement is available, so remove the voters that will never vote again. A voter on a draining disk
        // leaves too if no disk could ever replace it, or the drain would never end.
        let may_shrink = self.are_the_only_disks(&good);
        let leaves = |disk: DiskId| self.is_removed(disk) || may_shrink && self.is_draining(disk);
        let removed: Vec<_> = bad.into_iter().filter(|(_, disk)| leaves(*disk)).collect();
        if !removed.is_empty() && !good.is_empty() {
            entry.replicas.retain(|replica| !removed.contains(replica));
            entry.leaving.extend(removed);
            return;
        }
        if good.len() == entry.replicas.len()
            && let Some((victim, disk)) = self.better_placement(&good)
        {
            entry.joining.push(Joining { replica: ids.take(), disk, replaces: Some(victim) });
        }
    }

    /// Whether `voters` are all running, and no other disk could ever join them: not even one that is down for now.
    fn are_the_only_disks(&self, voters: &[(ReplicaId, DiskId)]) -> bool {
        let mut staying = self.map.disks.iter().filter(|disk| matches!(disk.state, DiskState::Active | DiskState::Out));
        let runs = |(replica, disk): &(ReplicaId, DiskId)| {
            self.observed.is_up(*disk) && self.observed.standing(self.entry.id, *replica) == Standing::Runs
        };
        voters.iter().all(runs) && staying.all(|disk| voters.iter().any(|(_, voter)| *voter == disk.id))
    }

    fn is_draining(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_some_and(|entry| entry.state == DiskState::Draining)
    }

    fn is_lost(&self, replica: ReplicaId) -> bool {
        self.observed.standing(self.entry.id, replica) == Standing::Lost
    }

    /// Whether a majority of the voters is running. Otherwise a lost voter is left alone: no replacement could join,
    /// and its remaining data may be the last copy.
    fn has_quorum(&self) -> bool {
        let voters = &self.entry.replicas;
        let run = voters.iter().filter(|(replica, disk)| {
            self.observed.is_up(*disk) && self.observed.standing(self.entry.id, *replica) == Standing::Runs
        });
        2 * run.count() > voters.len()
    }

    fn is_active(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_some_and(|entry| entry.state == DiskState::Active && entry.weight > 0)
    }

    fn is_removed(&self, disk: DiskId) -> bool {
        self.map.disk(disk).is_none_or(|entry| entry.state == DiskState::Removed)
    }

    /// Picks the best disk for a new voter beside the voters on `with`: the disk with which they span the most racks
    /// and nodes, then the one with the fewest replicas. A lost voter's disk qualifies only if `over_lost`.
    fn best(&self, with: &[DiskId], over_lost: bool) -> Option<DiskId> {
        let candidates = self.map.disks.iter().map(|disk| disk.id).filter(|disk| {
            let stays = |replica| !(over_lost && self.is_lost(replica));
            let is_member = self.entry.all().any(|(replica, member)| member == *disk && stays(replica));
            !is_member && !with.contains(disk) && self.is_active(*disk) && self.observed.is_up(*disk)
        });
        candidates.max_by_key(|disk| {
            let together: Vec<DiskId> = with.iter().copied().chain([*disk]).collect();
            let load = self.load.get(disk).copied().unwrap_or(0);
            (self.spread(&together), std::cmp::Reverse((load, *disk)))
        })
    }

    /// Finds a voter, and a disk to move it to, such that the group spans more racks or nodes.
    fn better_placement(&self, good: &[(ReplicaId, DiskId)]) -> Option<(ReplicaId, DiskId)> {
        let disks = |without: Option<ReplicaId>| -> Vec<DiskId> {
            good.iter().filter(|(replica, _)| Some(*replica) != without).map(|(_, disk)| *disk).collect()
        };
        let now = self.spread(&disks(None));
        let moves = good.iter().filter_map(|(victim, from)| {
            let mut others = disks(Some(*victim));
            let to = self.best(&others, false)?;
            others.push(to);
            let load = self.load.get(from).copied().unwrap_or(0);
            Some((self.spread(&others), load, *victim, to))
        });
        let best = moves.max_by_key(|(spread, load, victim, _)| (*spread, *load, *victim))?;
        (best.0 > now).then_some((best.2, best.3))
    }

    /// How many racks and how many nodes the disks are on.
    fn spread(&self, disks: &[DiskId]) -> (usize, usize) {
        let nodes: BTreeSet<NodeId> =
            disks.iter().filter_map(|disk| self.map.disk(*disk)).map(|disk| disk.node).collect();
        let racks: BTreeSet<&str> =
            nodes.iter().filter_map(|node| self.map.node(*node)).map(|node| node.rack.as_str()).collect();
        (racks.len(), nodes.len())
    }
}

#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
