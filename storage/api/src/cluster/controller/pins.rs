//! Checks that the controller can move all voters of a pinned group to its disks.

use std::fmt;

use cairn_storage_base::types::{ClusterMap, DiskId, GroupEntry};

use super::ObservedHealth;
use super::sites::VoterSites;
use crate::cluster::space::SpaceByDisk;

/// Why a voter of a pinned group stays on another disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PinObstacle {
    TooFewDisks {
        voters: usize,
    },
    /// The disk is down, draining, out or removed.
    NotInService(DiskId),
    TooFull(DiskId),
    /// More of the voters would share a node, a rack or a metadata device.
    Crowding,
}

impl fmt::Display for PinObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooFewDisks { voters } => write!(f, "its {voters} voters need a disk each"),
            Self::NotInService(disk) => write!(f, "disk {disk} is not in service"),
            Self::TooFull(disk) => write!(f, "disk {disk} has too little free space"),
            Self::Crowding => {
                f.write_str("more of its voters would share a node, a rack or a metadata device, and fail together")
            }
        }
    }
}

/// Plays through the moves of the group's voters, and returns what would keep one of them off the disks to which `map`
/// pins the group. `None` if nothing would, or if the group is not pinned.
pub fn find_pin_obstacle(
    map: &ClusterMap,
    entry: &GroupEntry,
    observed: &impl ObservedHealth,
    spaces: &SpaceByDisk,
) -> Option<PinObstacle> {
    let pinned = map.group_layout.pinned_disks_of(entry.id);
    let disks = VoterSites::new(map, observed, spaces);
    let id = |site| disks.topology.disk_entry(site).id;
    let mut voters = disks.sites(&entry.replicas);
    // A joining replica has taken its space already.
    for learner in &entry.joining {
        let replaced = entry.replicas.iter().find(|(replica, _)| Some(*replica) == learner.replaces);
        voters.retain(|site| replaced.is_none_or(|(_, disk)| *disk != id(*site)));
        voters.extend(disks.topology.site(learner.disk));
    }
    let is_off_pin = |site| !pinned.is_empty() && !pinned.contains(&id(site));
    loop {
        let next_move =
            voters.iter().enumerate().filter(|(_, from)| is_off_pin(**from)).find_map(|(position, from)| {
                let others: Vec<_> = voters.iter().copied().filter(|other| other != from).collect();
                Some((position, disks.find_pinned_site(entry.id, *from, &others)?))
            });
        let Some((position, to)) = next_move else { break };
        voters[position] = to;
    }
    let stuck = voters.iter().copied().find(|site| is_off_pin(*site))?;
    if pinned.len() < voters.len() {
        return Some(PinObstacle::TooFewDisks { voters: voters.len() });
    }
    let mut unused = pinned.iter().copied().filter(|disk| voters.iter().all(|site| id(*site) != *disk));
    let obstacle = unused.find_map(|disk| {
        if disks.candidates.iter().all(|site| id(*site) != disk) {
            return Some(PinObstacle::NotInService(disk));
        }
        disks
            .sites_not_known_too_full_for(entry.id, stuck)
            .all(|site| id(site) != disk)
            .then_some(PinObstacle::TooFull(disk))
    });
    Some(obstacle.unwrap_or(PinObstacle::Crowding))
}
