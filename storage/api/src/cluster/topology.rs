//! An index of the disks' nodes and racks, for code that looks up many disks of one cluster map.

use std::collections::HashMap;

use cairn_storage_base::placement::Tolerance;
use cairn_storage_base::types::{ClusterMap, DiskEntry, DiskId};

use super::space::Spaces;

/// A disk's position in the map's list of disks, with its node and rack numbered from zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Site {
    pub disk: usize,
    /// The position of one of the disks that fail together with this one, because one device has their metadata.
    pub device: usize,
    pub node: usize,
    pub rack: usize,
}

pub(super) struct Topology<'a> {
    map: &'a ClusterMap,
    /// One for each disk of the map, in its order. No node or rack number reaches their count.
    sites: Vec<Site>,
    positions: HashMap<DiskId, usize>,
}

impl<'a> Topology<'a> {
    pub fn of(map: &'a ClusterMap) -> Self {
        let rack_names: HashMap<_, _> = map.nodes.iter().map(|node| (node.id, node.rack.as_str())).collect();
        let (mut nodes, mut racks) = (HashMap::new(), HashMap::new());
        let sites = map.disks.iter().enumerate().map(|(disk, entry)| {
            let next_node = nodes.len();
            let (node, rack) = *nodes.entry(entry.node).or_insert_with(|| {
                let next_rack = racks.len();
                (next_node, *racks.entry(rack_names.get(&entry.node).copied()).or_insert(next_rack))
            });
            Site { disk, device: disk, node, rack }
        });
        let sites = sites.collect();
        Self { map, sites, positions: map.disks.iter().map(|disk| disk.id).zip(0..).collect() }
    }

    /// Gives one device to the disks of a node that depend on the file system of a separate metadata directory.
    pub fn with_devices(mut self, spaces: &Spaces) -> Self {
        let mut devices = HashMap::new();
        for (site, entry) in self.sites.iter().zip(&self.map.disks) {
            devices.extend(spaces.of_metadata(entry.id).map(|space| ((site.node, space.file_system), site.disk)));
        }
        for (site, entry) in self.sites.iter_mut().zip(&self.map.disks) {
            let space = spaces.of_metadata(entry.id).or(spaces.of(entry.id));
            site.device =
                space.and_then(|space| devices.get(&(site.node, space.file_system)).copied()).unwrap_or(site.disk);
        }
        self
    }

    /// Returns the most disks that fail with one device; at least 1.
    pub fn most_on_one_device(&self) -> usize {
        domain_sizes(&self.sites, |site| site.device).first().copied().unwrap_or(1)
    }

    pub fn site(&self, disk: DiskId) -> Option<Site> {
        self.positions.get(&disk).map(|position| self.sites[*position])
    }

    pub fn entry(&self, site: Site) -> &'a DiskEntry {
        &self.map.disks[site.disk]
    }

    /// Returns the sites of the disks that pass `filter`.
    pub fn select(&self, filter: impl Fn(&DiskEntry) -> bool) -> Vec<Site> {
        self.sites.iter().copied().filter(|site| filter(self.entry(*site))).collect()
    }
}

/// Returns how many of the sites each node or rack has, the largest first.
pub(super) fn domain_sizes(sites: &[Site], domain: impl Fn(&Site) -> usize) -> Vec<usize> {
    let mut domains: Vec<usize> = sites.iter().map(domain).collect();
    domains.sort_unstable();
    let mut sizes: Vec<usize> = domains.chunk_by(|left, right| left == right).map(<[usize]>::len).collect();
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    sizes
}

/// Does what [`Tolerance::of`] does, without searching the map for each disk. Disks with one device count as one.
pub(super) fn survived(sites: &[Site], needed: usize) -> Option<Tolerance> {
    let disks = sites.len().checked_sub(needed)?;
    let losses = |sizes: Vec<usize>| {
        let mut spare = disks;
        sizes.into_iter().map_while(|size| spare.checked_sub(size).map(|left| spare = left)).count()
    };
    let (nodes, racks) = (domain_sizes(sites, |site| site.node), domain_sizes(sites, |site| site.rack));
    Some(Tolerance {
        disks: losses(domain_sizes(sites, |site| site.device)),
        nodes: losses(nodes),
        racks: losses(racks),
    })
}
