//! Plans the next cluster map: which disks are out, and which disks hold each Raft group's voters. A pure function of
//! the map and the disks' state. The root group's leader commits the plan. Each step is one new map, so the next leader
//! can continue after a crash.
//!
//! A group has three voters, or up to five if the cluster is to survive two failures. They are on as many nodes as
//! possible, and then on as many racks. A voter on a disk that is out is replaced as soon as another disk is available.
//! Until then it counts as a voter, unless the group has three others. A voter that was lost on a healthy disk is also
//! replaced, possibly on the same disk. A voter that failed on replicated data is not replaced, because each
//! replacement would fail in the same way.
//!
//! A healthy voter moves only if that spreads its group further, or else evens out the number of voters on the nodes,
//! or else on the racks. Each move lowers a sum of squares without raising an earlier one, so the moves come to an end.
//! Within a node, voters spread over the devices that hold the metadata, since several disks may share one.
//! A voter also leaves a nearly full disk, and an even load never sends it to a disk on which it would not fit. A
//! voter or learner that has no space for its snapshot moves to a disk that has.
//!
//! The voters of a [large group](super::growth) are balanced by size instead of by count, one at a time. Those of a
//! pinned group stay on its disks, unless the group would be more crowded there, or lack a voter or space.
//!
//! # Invariants
//! - A voter's health is tracked separately from that of its disk. Settings that decide when data is dropped or moved
//!   come from the cluster map, not from one node's flags.
//! - A group never grows into one that survives fewer nodes. Surplus voters leave in one change, and only while all
//!   remaining voters run.

mod pins;
mod sites;

use std::cmp::Reverse;
use std::collections::HashMap;

use cairn_storage_base::types::{
    ClusterMap, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, JoiningReplica, NodeId, ReplicaId,
};

pub use self::pins::{PinObstacle, find_pin_obstacle};
use self::sites::{GroupCrowding, Voter, VoterCost, VoterLoad, VoterSites};
use super::space::SpaceByDisk;
use super::topology::{DiskSite, tolerance_of_sites};

/// The number of voters that survives one failure. No group has fewer while there are disks for them.
const MIN_VOTERS: usize = 3;
/// The number of voters that survives two failures.
const MAX_VOTERS: usize = 5;
/// How many low bits of a replica id number the replicas that one cluster map adds. The higher bits hold that map's
/// epoch.
const REPLICA_SEQUENCE_BITS: u32 = 16;

/// The observed state of disks and replicas, which the map does not record.
pub trait ObservedHealth {
    /// Whether the disk serves reads and writes.
    fn is_up(&self, disk: DiskId) -> bool;
    /// Whether the disk has been unreachable for so long that other disks should take over its data.
    fn is_out(&self, disk: DiskId) -> bool;
    /// The state of a replica whose disk is up.
    fn standing(&self, group: GroupId, replica: ReplicaId) -> ReplicaHealth;
    /// Whether the disk is too full to take a voter only for the sake of an even load.
    fn is_full(&self, _disk: DiskId) -> bool {
        false
    }
}

/// The state of a replica, as reported by its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaHealth {
    /// The replica is running, or at least not reported as stopped.
    Runs,
    /// The replica will not run again: it stopped, or has lost its state.
    Lost,
    /// The replica failed on data that all replicas of its group share, so a replacement would fail too.
    Broken,
}

/// The epoch of the cluster map that allotted the replica's id.
pub fn allocation_epoch(replica: ReplicaId) -> Epoch {
    Epoch(replica.0 >> REPLICA_SEQUENCE_BITS)
}

/// Whether the replica's id was allotted by `map` or an earlier one, excluding maps that were lost in a
/// `cairn recover`. If so and `map` does not list the replica, the replica has left its Raft group.
pub fn is_replica_known_by(replica: ReplicaId, map: &ClusterMap) -> bool {
    allocation_epoch(replica) <= map.epoch && !map.generation.has_lost_epoch(allocation_epoch(replica))
}

/// Returns the next cluster map, or `None` if nothing needs to change. The epoch is incremented only when the map is
/// committed.
pub fn plan_next_map(map: &ClusterMap, observed: &impl ObservedHealth) -> Option<ClusterMap> {
    plan_next_map_with_space(map, observed, &SpaceByDisk::default())
}

/// Like [`plan_next_map`], and keeps voters away from the disks that `spaces` shows to be nearly full.
pub fn plan_next_map_with_space(
    map: &ClusterMap,
    observed: &impl ObservedHealth,
    spaces: &SpaceByDisk,
) -> Option<ClusterMap> {
    let mut next_map = map.clone();
    for disk in &mut next_map.disks {
        match disk.state {
            DiskState::Active if observed.is_out(disk.id) => disk.state = DiskState::Out,
            DiskState::Out if observed.is_up(disk.id) => disk.state = DiskState::Active,
            _ => {}
        }
    }
    let mut ids = ReplicaIdAllocator { base: (map.epoch.0 + 1) << REPLICA_SEQUENCE_BITS, next: 0 };
    let mut groups = std::mem::take(&mut next_map.groups);
    let mut disks = VoterSites::new(&next_map, observed, spaces);
    groups.iter().for_each(|entry| disks.add_load(entry, 1));
    for entry in &mut groups {
        if let Some(planned) = (VoterPlanner { map: &next_map, disks: &disks, observed, entry }).plan_group(&mut ids) {
            disks.add_load(entry, -1);
            disks.add_load(&planned, 1);
            *entry = planned;
        }
    }
    next_map.groups = groups;
    (next_map != *map).then_some(next_map)
}

/// Balances leaders: picks a Raft group that `node` leads, and a voter to take it over on a node that leads at least
/// two groups fewer. `leaders` lists all known leaders, and `is_eligible` filters the target voters. Each node decides for
/// itself, so two may pick the same third node, which then hands a group back.
pub fn pick_leadership_transfer(
    map: &ClusterMap,
    observed: &impl ObservedHealth,
    leaders: &[(GroupId, ReplicaId, DiskId)],
    node: NodeId,
    is_eligible: impl Fn(GroupId, ReplicaId) -> bool,
) -> Option<(GroupId, ReplicaId)> {
    let node_of = |disk: DiskId| map.disk(disk).map(|entry| entry.node);
    let mut load: HashMap<NodeId, usize> = HashMap::new();
    for leader in leaders.iter().filter_map(|(_, _, disk)| node_of(*disk)) {
        *load.entry(leader).or_default() += 1;
    }
    let load = |node: NodeId| load.get(&node).copied().unwrap_or(0);
    let local_leaders = leaders.iter().filter(|(_, _, disk)| node_of(*disk) == Some(node));
    let entries = local_leaders.filter_map(|(group, ..)| map.group(*group));
    let stable_groups = entries.filter(|entry| entry.joining.is_empty() && entry.leaving.is_empty());
    let voters =
        stable_groups.flat_map(|entry| entry.replicas.iter().map(move |(replica, disk)| (entry.id, *replica, *disk)));
    let (target_load, group, replica) = voters
        .filter(|(group, replica, disk)| {
            observed.is_up(*disk)
                && observed.standing(*group, *replica) == ReplicaHealth::Runs
                && is_eligible(*group, *replica)
        })
        .filter_map(|(group, replica, disk)| Some((load(node_of(disk)?), group, replica)))
        .min()?;
    (load(node) >= target_load + 2).then_some((group, replica))
}

struct ReplicaIdAllocator {
    base: u64,
    next: u64,
}

impl ReplicaIdAllocator {
    fn allocate(&mut self) -> ReplicaId {
        self.next += 1;
        ReplicaId(self.base | self.next)
    }
}

/// A voter, and the cost of the site that it has now.
struct RatedVoter {
    voter: Voter,
    site: DiskSite,
    cost: VoterCost,
    /// The sites of the group's other voters.
    others: Vec<DiskSite>,
}

/// How many nodes a group with these voters can lose.
fn tolerated_node_failures(voters: &[DiskSite]) -> usize {
    tolerance_of_sites(voters, voters.len() / 2 + 1).map_or(0, |tolerance| tolerance.nodes)
}

/// Plans the voters of one group.
struct VoterPlanner<'a, O> {
    map: &'a ClusterMap,
    disks: &'a VoterSites<'a>,
    observed: &'a O,
    entry: &'a GroupEntry,
}

impl<O: ObservedHealth> VoterPlanner<'_, O> {
    fn plan_group(&self, ids: &mut ReplicaIdAllocator) -> Option<GroupEntry> {
        let mut entry = self.entry.clone();
        // A joining replica that cannot join leaves without ever voting. So does one that was to replace, on the same
        // disk, a voter that is running again.
        let is_in_use = |learner: &JoiningReplica| {
            let is_running = |(replica, disk): &(ReplicaId, DiskId)| {
                Some(*replica) == learner.replaces && *disk == learner.disk && !self.is_lost(*replica)
            };
            entry.replicas.iter().any(is_running)
        };
        let may_join = |learner: &&JoiningReplica| {
            self.is_active(learner.disk) && !self.is_lost(learner.replica) && !is_in_use(learner)
        };
        let may_join = |learner: &&JoiningReplica| may_join(learner) && !self.blocks_a_replacement(learner);
        let (staying, departing): (Vec<JoiningReplica>, Vec<JoiningReplica>) = entry.joining.iter().partition(may_join);
        entry.leaving.extend(departing.iter().map(|joining| (joining.replica, joining.disk)));
        entry.joining = staying;
        for at in 0..entry.joining.len() {
            let JoiningReplica { replica, disk, replaces } = entry.joining[at];
            if let Some(larger_disk) = self.disk_for_refused_snapshot(&entry, (replica, disk), replaces) {
                entry.leaving.push((replica, disk));
                entry.joining[at] = JoiningReplica { replica: ids.allocate(), disk: larger_disk, replaces };
            }
        }
        if entry.joining.is_empty() && entry.leaving.is_empty() {
            self.plan_membership_change(&mut entry, ids);
        }
        (entry != *self.entry).then_some(entry)
    }

    /// Whether a learner that cannot catch up would only move a sound voter, while another voter waits to be replaced.
    fn blocks_a_replacement(&self, learner: &JoiningReplica) -> bool {
        let is_sound = |(replica, disk): &&Voter| self.is_active(*disk) && !self.is_lost(*replica);
        self.disks.spaces.refused_snapshot_bytes(self.entry.id, learner.replica).is_some() && {
            let (sound, unsound): (Vec<Voter>, Vec<Voter>) = self.entry.replicas.iter().partition(is_sound);
            !unsound.is_empty() && sound.iter().any(|(replica, _)| learner.replaces == Some(*replica))
        }
    }

    /// Finds a disk for a member of `entry` that has no space for its snapshot, and `replaces` a voter if it is a
    /// learner. The group must not become more crowded.
    fn disk_for_refused_snapshot(
        &self,
        entry: &GroupEntry,
        (member, disk): Voter,
        replaces: Option<ReplicaId>,
    ) -> Option<DiskId> {
        let bytes = self.disks.spaces.refused_snapshot_bytes(entry.id, member)?;
        let from = self.disks.topology.site(disk)?;
        let members =
            entry.replicas.iter().copied().chain(entry.joining.iter().map(|learner| (learner.replica, learner.disk)));
        let staying: Vec<Voter> = members.filter(|(id, _)| *id != member && Some(*id) != replaces).collect();
        let others = self.disks.sites(&staying);
        let id = |site: DiskSite| self.disks.topology.disk_entry(site).id;
        let fits = |to: &DiskSite| {
            entry.all_replicas().all(|(_, taken)| taken != id(*to))
                && self.disks.spaces.has_space_for_snapshot(bytes, id(*to))
        };
        let cost = |site| self.disks.placement_cost(self.entry.id, site, &others, Some(from));
        let to = self.disks.cheapest_site(self.disks.with_space.iter().copied().filter(fits), cost)?;
        (cost(to).crowding <= cost(from).crowding).then(|| id(to))
    }

    /// Plans a change to the group's voters. Call it only when no other such change is in progress.
    fn plan_membership_change(&self, entry: &mut GroupEntry, ids: &mut ReplicaIdAllocator) {
        let has_quorum = self.is_majority_running(&entry.replicas);
        // Without a majority, a lost voter is left alone: no replacement could join, and its remaining data may be the
        // last copy.
        let is_healthy = |(replica, disk): &&Voter| self.is_active(*disk) && !(has_quorum && self.is_lost(*replica));
        let (healthy, unhealthy): (Vec<Voter>, Vec<Voter>) = entry.replicas.iter().partition(is_healthy);
        entry.joining = allocate_joining_replicas(&self.pick_new_voter_disks(&healthy, has_quorum), &unhealthy, ids);
        // Without a majority the membership cannot change, and the map must keep showing which voters are missing.
        if !entry.joining.is_empty() || !has_quorum {
            return;
        }
        let removed = self.pick_voters_to_remove(&healthy, &unhealthy);
        let find_space = |voter: &Voter| Some((voter.0, self.disk_for_refused_snapshot(self.entry, *voter, None)?));
        if !removed.is_empty() {
            entry.replicas.retain(|voter| !removed.contains(voter));
            entry.leaving = removed;
        } else if unhealthy.is_empty()
            && let Some((replaced, disk)) =
                healthy.iter().find_map(find_space).or_else(|| self.find_better_placement(&healthy))
        {
            entry.joining.push(JoiningReplica { replica: ids.allocate(), disk, replaces: Some(replaced) });
        }
    }

    /// Picks the disks for the voters that are missing beside `healthy`. A lost voter's disk qualifies only if
    /// `may_reuse_lost`.
    fn pick_new_voter_disks(&self, healthy: &[Voter], may_reuse_lost: bool) -> Vec<DiskId> {
        let mut taken = self.entry.replicas.clone();
        taken.retain(|(replica, _)| !(may_reuse_lost && self.is_lost(*replica)));
        let taken = self.disks.sites(&taken);
        let mut sites = self.disks.sites(healthy);
        while sites.len() < self.disks.target_voters {
            let free = self
                .disks
                .candidates
                .iter()
                .copied()
                .filter(|candidate| !taken.contains(candidate) && !sites.contains(candidate));
            let Some(best) =
                self.disks.cheapest_site(free, |site| self.disks.placement_cost(self.entry.id, site, &sites, None))
            else {
                break;
            };
            sites.push(best);
        }
        // While the disks that it needs are down, a larger group may survive fewer nodes than the present one.
        let current_count = self.entry.replicas.len().max(MIN_VOTERS);
        while sites.len() > current_count
            && tolerated_node_failures(&sites) < tolerated_node_failures(&sites[..current_count])
        {
            sites.pop();
        }
        sites.iter().skip(healthy.len()).map(|site| self.disks.topology.disk_entry(*site).id).collect()
    }

    /// Picks the voters that leave without a successor. A running voter leaves only while all that stay are running.
    fn pick_voters_to_remove(&self, healthy: &[Voter], unhealthy: &[Voter]) -> Vec<Voter> {
        let are_all_running = healthy.iter().all(|voter| self.is_running(voter));
        if are_all_running && healthy.len() >= self.disks.target_voters {
            // All surplus voters leave in one change, because four may survive fewer nodes than five or three.
            let mut staying = healthy.to_vec();
            let mut removed = unhealthy.to_vec();
            while staying.len() > self.disks.target_voters {
                let Some(RatedVoter { voter: costliest, .. }) =
                    self.voter_costs(&staying).max_by_key(|rated| (rated.cost, rated.voter))
                else {
                    break;
                };
                staying.retain(|voter| *voter != costliest);
                removed.push(costliest);
            }
            return removed;
        }
        // No replacement is available, so remove the voters that will never vote again. A voter on a draining disk
        // leaves too if no disk could ever replace it, or the drain would never end.
        let leaves = |(_, disk): &Voter| match self.disk(*disk).map(|entry| entry.state) {
            None | Some(DiskState::Removed) => true,
            Some(DiskState::Draining) => are_all_running && self.voters_occupy_all_disks(healthy),
            Some(DiskState::Active | DiskState::Out) => false,
        };
        if healthy.is_empty() { Vec::new() } else { unhealthy.iter().copied().filter(leaves).collect() }
    }

    /// Rates the present site of each voter.
    fn voter_costs<'v>(&'v self, voters: &'v [Voter]) -> impl Iterator<Item = RatedVoter> + 'v {
        voters.iter().filter_map(move |voter| {
            let site = self.disks.topology.site(voter.1)?;
            let mut others = self.disks.sites(voters);
            others.retain(|other| *other != site);
            Some(RatedVoter {
                voter: *voter,
                site,
                cost: self.disks.placement_cost(self.entry.id, site, &others, Some(site)),
                others,
            })
        })
    }

    /// Finds a voter, and a disk on which it costs less.
    fn find_better_placement(&self, voters: &[Voter]) -> Option<(ReplicaId, DiskId)> {
        let are_all_running = voters.iter().all(|voter| self.is_running(voter));
        let moves = self.voter_costs(voters).filter_map(|rated| {
            let RatedVoter { voter: (replaced, _), site: from, cost: current_cost, others } = rated;
            let cost = |site| self.disks.placement_cost(self.entry.id, site, &others, Some(from));
            let spread = || {
                let free = self.disks.candidates.iter().copied().filter(|to| !others.contains(to));
                let to = self.disks.cheapest_site(free, cost)?;
                (cost(to).crowding < current_cost.crowding).then_some(to)
            };
            let free_sites =
                || self.disks.sites_not_known_too_full_for(self.entry.id, from).filter(|to| !others.contains(to));
            let find_space = || {
                let to = self.disks.cheapest_site(free_sites(), cost)?;
                (cost(to).crowding <= current_cost.crowding).then_some(to)
            };
            let even_out_counts = || {
                let to = self.disks.cheapest_site(free_sites().filter(|to| to.node != from.node), cost)?;
                (cost(to) < current_cost).then_some(to)
            };
            let bytes = self.disks.large_group_bytes(self.entry.id);
            // The gain must exceed the error of the recorded sizes.
            let even_out_sizes = || {
                let to = find_space()?;
                let [before, after] = [current_cost, cost(to)].map(|cost| cost.large_groups.on_device + bytes);
                (after * 4 <= before * 3).then_some(to)
            };
            let improve = || {
                let is_nearly_full = self.disks.is_nearly_full(from);
                let follow_pin = || self.disks.find_pinned_site(self.entry.id, from, &others);
                if current_cost.is_off_pin {
                    return follow_pin().or_else(|| is_nearly_full.then(find_space)?);
                }
                if self.disks.is_pinned(self.entry.id) {
                    return is_nearly_full.then(|| follow_pin().or_else(find_space))?;
                }
                is_nearly_full.then(find_space).flatten().or_else(|| match bytes {
                    0 => (current_cost.load > VoterLoad::default()).then(even_out_counts)?,
                    _ => (self.disks.large_joining == 0).then(even_out_sizes)?,
                })
            };
            let to = (current_cost.crowding > GroupCrowding::default())
                .then(spread)
                .flatten()
                .or_else(|| are_all_running.then(improve)?)?;
            Some((
                current_cost,
                Reverse(cost(to)),
                self.disks.disk_load[from.disk],
                replaced,
                self.disks.topology.disk_entry(to).id,
            ))
        });
        moves.max().map(|(.., replaced, to)| (replaced, to))
    }

    /// Whether no disk could ever join `voters`: not even one that is down for now.
    fn voters_occupy_all_disks(&self, voters: &[Voter]) -> bool {
        let mut staying = self.map.disks.iter().filter(|disk| matches!(disk.state, DiskState::Active | DiskState::Out));
        staying.all(|disk| voters.iter().any(|(_, voter)| *voter == disk.id))
    }

    fn is_lost(&self, replica: ReplicaId) -> bool {
        self.observed.standing(self.entry.id, replica) == ReplicaHealth::Lost
    }

    fn is_running(&self, (replica, disk): &Voter) -> bool {
        self.observed.is_up(*disk) && self.observed.standing(self.entry.id, *replica) == ReplicaHealth::Runs
    }

    fn is_majority_running(&self, voters: &[Voter]) -> bool {
        2 * voters.iter().filter(|voter| self.is_running(voter)).count() > voters.len()
    }

    fn disk(&self, disk: DiskId) -> Option<&DiskEntry> {
        self.disks.topology.site(disk).map(|site| self.disks.topology.disk_entry(site))
    }

    fn is_active(&self, disk: DiskId) -> bool {
        self.disk(disk).is_some_and(DiskEntry::accepts_chunks)
    }
}

/// Creates a joining replica on each of `disks`, and lets each replace one of the `unhealthy` voters while any is left.
fn allocate_joining_replicas(
    disks: &[DiskId],
    unhealthy: &[Voter],
    ids: &mut ReplicaIdAllocator,
) -> Vec<JoiningReplica> {
    // A disk holds one replica per group, so a new replica on a lost voter's disk must replace that voter.
    let mut elsewhere: Vec<&Voter> = unhealthy.iter().filter(|(_, disk)| !disks.contains(disk)).collect();
    let join = |disk: &DiskId| {
        let replaced = unhealthy.iter().find(|(_, voter_disk)| voter_disk == disk).or_else(|| elsewhere.pop());
        JoiningReplica { replica: ids.allocate(), disk: *disk, replaces: replaced.map(|(replica, _)| *replica) }
    };
    disks.iter().map(join).collect()
}

#[cfg(test)]
mod large_groups_test;
#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
