//! The disks of the cluster as places for voters, and the cost of each place.

use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId, GroupEntry, GroupId, GroupLayout, ReplicaId};

use super::{MAX_VOTERS, MIN_VOTERS, ObservedHealth};
use crate::cluster::space::SpaceByDisk;
use crate::cluster::topology::{DiskSite, DiskTopology, domain_sizes};

pub(super) type Voter = (ReplicaId, DiskId);

/// The disks of the cluster, as places for voters.
pub(super) struct VoterSites<'a> {
    pub topology: DiskTopology<'a>,
    /// The disks that are active and up.
    pub candidates: Vec<DiskSite>,
    pub spaces: &'a SpaceByDisk,
    /// The candidates that are not full.
    pub with_space: Vec<DiskSite>,
    /// How many voters a group should have.
    pub target_voters: usize,
    /// How many voters each disk, node and rack has once the changes in progress are complete.
    pub disk_load: Vec<i32>,
    node_load: Vec<i32>,
    rack_load: Vec<i32>,
    layout: &'a GroupLayout,
    /// The bytes of the large groups on each device and node, once the changes in progress are complete.
    device_bytes: Vec<i128>,
    node_bytes: Vec<i128>,
    /// How many replicas of large groups are joining.
    pub large_joining: i32,
}

impl<'a> VoterSites<'a> {
    pub fn new(map: &'a ClusterMap, observed: &impl ObservedHealth, spaces: &'a SpaceByDisk) -> Self {
        let topology = DiskTopology::from_map(map).with_devices(spaces);
        let mut candidates = topology.select_sites(DiskEntry::accepts_chunks);
        let target_voters = match domain_sizes(&candidates, |site| site.node)[..] {
            _ if map.layout.failures < 2 => MIN_VOTERS,
            // Further voters would all be on the first node, and the group would no longer survive its loss.
            [_, 1, 1] => MIN_VOTERS,
            _ => candidates.len().clamp(MIN_VOTERS, MAX_VOTERS),
        };
        candidates.retain(|site| observed.is_up(topology.disk_entry(*site).id));
        let has_space = |disk: DiskId| !observed.is_full(disk) && !spaces.is_tight_for_voters(disk);
        let with_space = candidates.iter().copied().filter(|site| has_space(topology.disk_entry(*site).id)).collect();
        let zeros = || vec![0; map.disks.len()];
        Self {
            topology,
            candidates,
            spaces,
            with_space,
            target_voters,
            disk_load: zeros(),
            node_load: zeros(),
            rack_load: zeros(),
            layout: &map.group_layout,
            device_bytes: vec![0; map.disks.len()],
            node_bytes: vec![0; map.disks.len()],
            large_joining: 0,
        }
    }

    pub fn add_load(&mut self, entry: &GroupEntry, amount: i32) {
        let stays = |(replica, _): &&Voter| entry.joining.iter().all(|learner| learner.replaces != Some(*replica));
        let voters = entry.replicas.iter().filter(stays).map(|(_, disk)| *disk);
        let bytes = self.large_group_bytes(entry.id);
        if bytes > 0 {
            self.large_joining += amount * entry.joining.len() as i32;
        }
        for site in
            voters.chain(entry.joining.iter().map(|learner| learner.disk)).filter_map(|disk| self.topology.site(disk))
        {
            self.disk_load[site.disk] += amount;
            self.node_load[site.node] += amount;
            self.rack_load[site.rack] += amount;
            self.device_bytes[site.device] += bytes * i128::from(amount);
            self.node_bytes[site.node] += bytes * i128::from(amount);
        }
    }

    /// Returns the size of a large group, and 0 for any other.
    pub fn large_group_bytes(&self, group: GroupId) -> i128 {
        self.layout.large_group_bytes(group).unwrap_or(0).into()
    }

    pub fn is_pinned(&self, group: GroupId) -> bool {
        !self.layout.pinned_disks_of(group).is_empty()
    }

    pub fn sites(&self, voters: &[Voter]) -> Vec<DiskSite> {
        voters.iter().filter_map(|(_, disk)| self.topology.site(*disk)).collect()
    }

    /// Rates `site` as the place for a voter beside the group's `others`. `vacated` is the site that the voter has now,
    /// if any; the load is counted without it.
    pub fn placement_cost(
        &self,
        group: GroupId,
        site: DiskSite,
        others: &[DiskSite],
        vacated: Option<DiskSite>,
    ) -> VoterCost {
        let on_node = others.iter().filter(|other| other.node == site.node).count();
        let in_rack = others.iter().filter(|other| other.rack == site.rack).count();
        let on_device = others.iter().filter(|other| other.device == site.device).count();
        let node_load = self.node_load[site.node] - i32::from(vacated.is_some_and(|from| from.node == site.node));
        let rack_load = self.rack_load[site.rack] - i32::from(vacated.is_some_and(|from| from.rack == site.rack));
        let bytes = self.large_group_bytes(group);
        let own_bytes =
            |is_same: fn(DiskSite, DiskSite) -> bool| vacated.filter(|from| is_same(*from, site)).map_or(0, |_| bytes);
        let large_groups = LargeGroupBytes {
            on_device: self.device_bytes[site.device] - own_bytes(|from, to| from.device == to.device),
            on_node: self.node_bytes[site.node] - own_bytes(|from, to| from.node == to.node),
        };
        let disk = self.topology.disk_entry(site).id;
        VoterCost {
            crowding: GroupCrowding { on_node, in_rack, on_device },
            is_off_pin: self.is_pinned(group) && !self.layout.pinned_disks_of(group).contains(&disk),
            large_groups: if bytes > 0 { large_groups } else { LargeGroupBytes::default() },
            load: VoterLoad { on_node: node_load, in_rack: rack_load },
        }
    }

    pub fn is_nearly_full(&self, site: DiskSite) -> bool {
        self.spaces.is_tight_for_voters(self.topology.disk_entry(site).id)
    }

    /// Returns the disks that are not known to lack the space for the voter of `group` that is on `from`.
    pub fn sites_not_known_too_full_for(&self, group: GroupId, from: DiskSite) -> impl Iterator<Item = DiskSite> {
        let id = |site: DiskSite| self.topology.disk_entry(site).id;
        let bytes = self.layout.large_group_bytes(group);
        self.with_space.iter().copied().filter(move |to| {
            let has_space = match bytes {
                Some(bytes) => self.spaces.has_space_for_large_group(bytes, id(*to)),
                None => self.spaces.has_space_for_voter(id(from), id(*to)),
            };
            has_space != Some(false)
        })
    }

    /// Finds a pinned disk for the voter of `group` that is on `from`, beside the group's `others`. The group must not
    /// become more crowded.
    pub fn find_pinned_site(&self, group: GroupId, from: DiskSite, others: &[DiskSite]) -> Option<DiskSite> {
        let cost = |site| self.placement_cost(group, site, others, Some(from));
        let is_free = |to: &DiskSite| *to != from && !others.contains(to) && !cost(*to).is_off_pin;
        let to = self.cheapest_site(self.sites_not_known_too_full_for(group, from).filter(is_free), cost)?;
        (cost(to).crowding <= cost(from).crowding).then_some(to)
    }

    /// Returns the cheapest of `sites`. Free space counts for less than crowding, and for more than the rest. Among equals,
    /// the disk with the fewest voters wins.
    pub fn cheapest_site(
        &self,
        sites: impl Iterator<Item = DiskSite>,
        cost: impl Fn(DiskSite) -> VoterCost,
    ) -> Option<DiskSite> {
        sites.min_by_key(|site| {
            let cost = cost(*site);
            (
                cost.crowding,
                self.is_nearly_full(*site),
                cost,
                self.disk_load[site.disk],
                self.topology.disk_entry(*site).id,
            )
        })
    }
}

/// The cost of a voter's place. Here and in its parts, the order of the fields is their order of importance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VoterCost {
    pub crowding: GroupCrowding,
    /// Whether the group is pinned to other disks.
    pub is_off_pin: bool,
    /// Zero unless the voter's own group is large.
    pub large_groups: LargeGroupBytes,
    pub load: VoterLoad,
}

/// How many bytes of other voters of large groups are near a voter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct LargeGroupBytes {
    pub on_device: i128,
    on_node: i128,
}

/// How many other voters of the same group are near a voter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct GroupCrowding {
    on_node: usize,
    in_rack: usize,
    on_device: usize,
}

/// How many other voters of all groups are near a voter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct VoterLoad {
    on_node: i32,
    in_rack: i32,
}
