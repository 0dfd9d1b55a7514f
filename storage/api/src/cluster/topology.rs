//! An index of the disks' nodes and racks, for code that looks up many disks of one cluster map.

use std::collections::HashMap;

use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId};

use super::space::SpaceByDisk;

/// A disk's position in the map's list of disks, with its node and rack numbered from zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DiskSite {
    pub disk: usize,
    /// The position of one of the disks that fail together with this one, because one device has their metadata.
    pub device: usize,
    pub node: usize,
    pub rack: usize,
}

pub(super) struct DiskTopology<'a> {
    map: &'a ClusterMap,
    /// One for each disk of the map, in its order. No node or rack number reaches their count.
    sites: Vec<DiskSite>,
    positions: HashMap<DiskId, usize>,
}

impl<'a> DiskTopology<'a> {
    pub fn from_map(map: &'a ClusterMap) -> Self {
        let rack_names: HashMap<_, _> = map.nodes.iter().map(|node| (node.id, node.rack.as_str())).collect();
        let mut nodes = HashMap::new();
        let mut racks = HashMap::new();
        let sites = map.disks.iter().enumerate().map(|(disk, entry)| {
            let next_node = nodes.len();
            let (node, rack) = *nodes.entry(entry.node).or_insert_with(|| {
                let next_rack = racks.len();
                (next_node, *racks.entry(rack_names.get(&entry.node).copied()).or_insert(next_rack))
            });
            DiskSite { disk, device: disk, node, rack }
        });
        let sites = sites.collect();
        Self { map, sites, positions: map.disks.iter().map(|disk| disk.id).zip(0..).collect() }
    }

    /// Gives one device to the disks of a node that depend on the file system of a separate metadata directory.
    pub fn with_devices(mut self, spaces: &SpaceByDisk) -> Self {
        let mut devices = HashMap::new();
        for (site, entry) in self.sites.iter().zip(&self.map.disks) {
            devices.extend(spaces.metadata_space(entry.id).map(|space| ((site.node, space.file_system), site.disk)));
        }
        for (site, entry) in self.sites.iter_mut().zip(&self.map.disks) {
            let space = spaces.metadata_space(entry.id).or(spaces.disk_space(entry.id));
            site.device =
                space.and_then(|space| devices.get(&(site.node, space.file_system)).copied()).unwrap_or(site.disk);
        }
        self
    }

    /// Returns the most disks that fail with one device; at least 1.
    pub fn max_disks_per_device(&self) -> usize {
        domain_sizes(&self.sites, |site| site.device).first().copied().unwrap_or(1)
    }

    pub fn site(&self, disk: DiskId) -> Option<DiskSite> {
        self.positions.get(&disk).map(|position| self.sites[*position])
    }

    pub fn disk_entry(&self, site: DiskSite) -> &'a DiskEntry {
        &self.map.disks[site.disk]
    }

    /// Returns the sites of the disks that pass `filter`.
    pub fn select_sites(&self, filter: impl Fn(&DiskEntry) -> bool) -> Vec<DiskSite> {
        self.sites.iter().copied().filter(|site| filter(self.disk_entry(*site))).collect()
    }
}

/// Returns how many of the sites each node or rack has, the largest first.
pub(super) fn domain_sizes(sites: &[DiskSite], domain: impl Fn(&DiskSite) -> usize) -> Vec<usize> {
    let mut domains: Vec<usize> = sites.iter().map(domain).collect();
    domains.sort_unstable();
    let mut sizes: Vec<usize> = domains.chunk_by(|left, right| left == right).map(<[usize]>::len).collect();
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    sizes
}

/// Does what [`FailureTolerance::for_disks`] does, without searching the map for each disk. Disks with one device count as one.
pub(super) fn tolerance_of_sites(sites: &[DiskSite], needed: usize) -> Option<FailureTolerance> {
    let disks = sites.len().checked_sub(needed)?;
    let losses = |sizes: Vec<usize>| {
        let mut spare = disks;
        sizes.into_iter().map_while(|size| spare.checked_sub(size).map(|left| spare = left)).count()
    };
    let nodes = domain_sizes(sites, |site| site.node);
    let racks = domain_sizes(sites, |site| site.rack);
    Some(FailureTolerance {
        disks: losses(domain_sizes(sites, |site| site.device)),
        nodes: losses(nodes),
        racks: losses(racks),
    })
}
