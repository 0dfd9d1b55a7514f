//! Computes the failures that a cluster survives in its current state, and words them for an operator. No I/O.

use std::collections::HashSet;

use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{
    ClusterMap, DiskEntry, DiskId, DiskState, GroupId, PlacementRow, ReplicaId, StorageForm,
};

use super::space::SpaceByDisk;
use super::topology::{DiskSite, DiskTopology, domain_sizes, tolerance_of_sites};

/// The failures that a cluster survives now, which may be fewer than the operator chose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentTolerance {
    /// The further failures after which all metadata groups keep a majority and all chunks stay readable. Zero if that
    /// is already untrue.
    pub tolerance: FailureTolerance,
    /// The tolerance in words, such as "survives the loss of any 2 nodes".
    pub text: String,
    /// If the cluster survives less than its `failures` setting asks: why, and what to do, in whole sentences.
    pub shortfall: Option<String>,
    /// Whether the cluster survives less than its setting asks, and not even one more failure.
    pub is_exhausted: bool,
    /// Why the tolerance is unknown, and so given as zero.
    pub unknown: Option<String>,
}

/// What is known about the chunks that lack pieces which the placement tables assign to disks that are up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChunkEvidence {
    /// The disks that may lack any of their pieces.
    pub with_gaps: HashSet<DiskId>,
    /// The tolerance of the weakest chunk that was looked up.
    pub weakest_chunk: Option<FailureTolerance>,
    /// Why there may be weaker chunks, as the end of a sentence.
    pub unknown: Option<String>,
}

/// Returns the weakest tolerance of all groups' voters and of all chunks' pieces, counting only disks that are up.
/// Assumes that every chunk is complete; [`super::diagnosis::ClusterFacts::tolerance_with_evidence`] does not.
pub fn current_tolerance(map: &ClusterMap, is_up: impl Fn(DiskId) -> bool) -> CurrentTolerance {
    current_tolerance_with_voters(map, is_up, |_, _| true, &ChunkEvidence::default(), &SpaceByDisk::default())
}

/// Whether every complete chunk can be read from the disks that `is_holder` selects.
pub fn covers_all_chunks(map: &ClusterMap, is_holder: impl Fn(DiskId) -> bool) -> bool {
    let cluster = ToleranceModel::new(map, is_holder);
    // Rendezvous hashing does not record whether the chunks of a disk that is out or draining have moved.
    let is_member = |disk: &DiskEntry| disk.state != DiskState::Removed;
    cluster.chunk_tolerance().is_some()
        && (map.layout.uses_ranges() || cluster.rendezvous_tolerance_among(is_member).is_some())
}

/// Whether some range has too few pieces on the disks that are up. If neither this nor [`covers_all_chunks`] holds, the
/// cluster map does not show whether all chunks can be read.
pub(super) fn has_unreadable_range(map: &ClusterMap, is_up: impl Fn(DiskId) -> bool) -> bool {
    let cluster = ToleranceModel::new(map, is_up);
    if !map.layout.uses_ranges() {
        return map.achievable_copy_count() > 0 && cluster.rendezvous_tolerance().is_none();
    }
    map.layout.tables_for_new_pieces().any(|(form, table)| {
        table.rows().iter().any(|row| match form {
            StorageForm::Copies => !cluster.may_have_complete_holder_up(row, |_| true),
            StorageForm::Shards(scheme) => {
                let served = (0..scheme.width())
                    .filter(|shard| cluster.may_have_complete_holder_up(row, |position| position == *shard));
                served.count() < scheme.data_shards()
            }
        })
    })
}

/// Like [`current_tolerance`], but counts a voter only if `is_running` confirms it, and chunks as `evidence` shows them. Disks whose
/// metadata and chunk indexes are on one device, according to `spaces`, count as one disk.
pub(super) fn current_tolerance_with_voters(
    map: &ClusterMap,
    is_up: impl Fn(DiskId) -> bool,
    is_running: impl Fn(GroupId, ReplicaId) -> bool,
    evidence: &ChunkEvidence,
    spaces: &SpaceByDisk,
) -> CurrentTolerance {
    let cluster = ToleranceModel::new(map, &is_up).with_devices(spaces);
    let voters = |needed: fn(usize) -> usize| {
        weakest_tolerance(map.groups.iter().map(|group| {
            let running = group.replicas.iter().filter(|(replica, _)| is_running(group.id, *replica));
            let sites: Vec<DiskSite> = running.filter_map(|(_, disk)| cluster.site_if_up(*disk)).collect();
            tolerance_of_sites(&sites, needed(group.replicas.len()))
        }))
    };
    let complete = ToleranceModel::new(map, |disk| is_up(disk) && !evidence.with_gaps.contains(&disk))
        .with_devices(spaces)
        .chunk_tolerance();
    let chunks = weakest_tolerance(
        [complete]
            .into_iter()
            .chain(evidence.weakest_chunk.map(|chunk| Some(cluster.adjust_for_shared_devices(chunk)))),
    );
    let tolerance = voters(|all| all / 2 + 1).weakest(chunks);
    let mut text = match format_survivable_losses(tolerance) {
        Some(losses) => format!("survives the loss of {losses}"),
        None => "survives no further failure".to_owned(),
    };
    // Chunks are of no use without a replica of their metadata.
    let data_tolerance = chunks.weakest(voters(|_| 1));
    // By default a write waits for only two of its three copies, so the third is not advertised.
    let is_promised = map.layout.failures > 1 || map.layout.scheme().is_some();
    let data_survives_more = data_tolerance.disks > tolerance.disks || data_tolerance.nodes > tolerance.nodes;
    if let Some(losses) = format_survivable_losses(data_tolerance)
        .filter(|_| is_promised && data_survives_more && evidence.unknown.is_none())
    {
        text = format!("{text}; stored data survives the loss of {losses}");
    }
    let (shortfall, survivable) = cluster.explain_shortfall(tolerance).unzip();
    // Weaker chunks cannot lower a tolerance of zero.
    match evidence.unknown.clone().filter(|_| tolerance != FailureTolerance::default()) {
        Some(reason) => {
            let text = format!("unknown, because {reason}");
            CurrentTolerance {
                tolerance: FailureTolerance::default(),
                text,
                shortfall,
                is_exhausted: false,
                unknown: Some(reason),
            }
        }
        None => CurrentTolerance { tolerance, text, shortfall, is_exhausted: survivable == Some(0), unknown: None },
    }
}

/// Returns the lowest of each count. `None` stands for too few pieces or voters, and counts as zero.
fn weakest_tolerance(all: impl Iterator<Item = Option<FailureTolerance>>) -> FailureTolerance {
    all.map(Option::unwrap_or_default).reduce(FailureTolerance::weakest).unwrap_or_default()
}

/// Lists the losses, such as "any 1 node or any 2 disks". Omits a count that the larger domain implies.
fn format_survivable_losses(FailureTolerance { disks, nodes, racks }: FailureTolerance) -> Option<String> {
    let counts = [(racks, 0, "rack"), (nodes, racks, "node"), (disks, nodes, "disk")];
    let nontrivial = counts.into_iter().filter(|(count, implied, _)| count > implied);
    nontrivial
        .map(|(count, _, noun)| format!("any {}", count_with_noun(count, noun)))
        .reduce(|all, one| format!("{all} or {one}"))
}

pub(super) fn count_with_noun(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

struct ToleranceModel<'a> {
    map: &'a ClusterMap,
    topology: DiskTopology<'a>,
    /// Whether each disk of the map is up.
    up: Vec<bool>,
}

impl<'a> ToleranceModel<'a> {
    fn new(map: &'a ClusterMap, is_up: impl Fn(DiskId) -> bool) -> Self {
        let up = map.disks.iter().map(|disk| disk.state != DiskState::Removed && is_up(disk.id)).collect();
        Self { map, topology: DiskTopology::from_map(map), up }
    }

    fn with_devices(self, spaces: &SpaceByDisk) -> Self {
        Self { topology: self.topology.with_devices(spaces), ..self }
    }

    /// Lowers a tolerance that takes all disks to be independent to one that holds whichever of them share a device.
    fn adjust_for_shared_devices(&self, tolerance: FailureTolerance) -> FailureTolerance {
        let disks = (tolerance.disks / self.topology.max_disks_per_device()).max(tolerance.nodes).min(tolerance.disks);
        FailureTolerance { disks, ..tolerance }
    }

    fn site_if_up(&self, disk: DiskId) -> Option<DiskSite> {
        self.topology.site(disk).filter(|site| self.up[site.disk])
    }

    /// The tolerance of the weakest complete chunk; `None` if one may be unreadable.
    fn chunk_tolerance(&self) -> Option<FailureTolerance> {
        let layout = &self.map.layout;
        if !layout.uses_ranges() {
            return self.rendezvous_tolerance().map(|tolerance| self.adjust_for_shared_devices(tolerance));
        }
        let rows = layout.tables().flat_map(|(form, table)| {
            table.rows().iter().map(move |row| match form {
                StorageForm::Copies => tolerance_of_sites(&self.complete_holders(row, form), 1),
                StorageForm::Shards(scheme) => {
                    tolerance_of_sites(&self.complete_holders(row, form), scheme.data_shards())
                }
            })
        });
        rows.reduce(|all, row| Some(all?.weakest(row?)))?
    }

    /// Whether the disks that are up may have all of the row's pieces for one of the positions that `is_wanted` selects.
    ///
    /// A slot that is filling in place of a leaver which is down still lacks pieces. Any other filling slot may belong to
    /// a disk that has returned with its pieces.
    fn may_have_complete_holder_up(&self, row: &PlacementRow, is_wanted: impl Fn(usize) -> bool) -> bool {
        let is_up = |disk| self.site_if_up(disk).is_some();
        let is_member = |disk| {
            self.topology.site(disk).is_some_and(|site| self.topology.disk_entry(site).state != DiskState::Removed)
        };
        let slots = || row.slots.iter().enumerate().filter(|(position, _)| is_wanted(*position)).map(|(_, slot)| slot);
        let leavers =
            || row.leaving.iter().filter(|leaver| is_wanted(leaver.position.into()) && is_member(leaver.disk));
        let may_have_returned = slots().filter(|slot| slot.filling).count() > leavers().count();
        slots().any(|slot| is_up(slot.disk) && (!slot.filling || may_have_returned))
            || leavers().any(|leaver| is_up(leaver.disk))
    }

    /// Returns the distinct disks that are up and have all of the row's pieces for one slot. A leaver stands in for a
    /// slot that is filling.
    fn complete_holders(&self, row: &PlacementRow, form: StorageForm) -> Vec<DiskSite> {
        // New shards go only to their slots, so a draining disk that keeps its slot falls behind.
        let takes_writes = self.map.layout.scheme().map(StorageForm::Shards) == Some(form);
        let is_behind = |disk| {
            takes_writes && self.site_if_up(disk).is_some_and(|site| !self.map.disks[site.disk].accepts_chunks())
        };
        let complete = row.slots.iter().filter(|slot| !slot.filling && !is_behind(slot.disk));
        // A later leaver lost its slot before it had filled it.
        let oldest = if form == StorageForm::Copies { row.slots.iter().filter(|slot| slot.filling).count() } else { 1 };
        let mut sites: Vec<DiskSite> = complete.filter_map(|slot| self.site_if_up(slot.disk)).collect();
        for (position, _) in row.slots.iter().enumerate().filter(|(_, slot)| slot.filling) {
            let leavers = row
                .leaving
                .iter()
                .filter(|leaver| form == StorageForm::Copies || usize::from(leaver.position) == position);
            let stand_in = leavers
                .take(oldest)
                .filter_map(|leaver| self.site_if_up(leaver.disk))
                .find(|site| !sites.contains(site));
            sites.extend(stand_in);
        }
        sites
    }

    /// The tolerance of the weakest chunk under rendezvous hashing, which puts copies on distinct racks, else distinct
    /// nodes, else distinct disks.
    fn rendezvous_tolerance(&self) -> Option<FailureTolerance> {
        self.rendezvous_tolerance_among(DiskEntry::accepts_chunks)
    }

    /// Like [`Self::rendezvous_tolerance`], for chunks that were placed while the selected disks were active.
    fn rendezvous_tolerance_among(&self, was_active: impl Fn(&DiskEntry) -> bool) -> Option<FailureTolerance> {
        let active = self.topology.select_sites(was_active);
        let down: Vec<DiskSite> = active.iter().copied().filter(|site| !self.up[site.disk]).collect();
        let copies = self.map.achievable_copy_count();
        // The domains that a chunk's copies span, and the most copies that can be down.
        let spread = |domain: fn(&DiskSite) -> usize| {
            let spanned = domain_sizes(&active, domain).len().min(copies);
            let lost = domain_sizes(&down, domain).into_iter().map(|size| size.min(copies + 1 - spanned));
            (spanned, lost.sum::<usize>())
        };
        let (nodes, lost_by_node) = spread(|site| site.node);
        let (racks, lost_by_rack) = spread(|site| site.rack);
        let lost = lost_by_node.min(lost_by_rack);
        let disks = copies.checked_sub(lost + 1)?;
        Some(FailureTolerance { disks, nodes: nodes.saturating_sub(lost + 1), racks: racks.saturating_sub(lost + 1) })
    }

    /// Explains why `tolerance` is less than the operator chose. The failures are those of nodes, or of disks if there
    /// is only one node. Also returns how many of them the cluster survives.
    fn explain_shortfall(&self, tolerance: FailureTolerance) -> Option<(String, usize)> {
        let layout = &self.map.layout;
        let failures = usize::from(layout.failures);
        let is_member = |disk: &DiskEntry| disk.weight > 0 && matches!(disk.state, DiskState::Active | DiskState::Out);
        let members = self.topology.select_sites(is_member);
        let up: Vec<DiskSite> = members.iter().copied().filter(|site| self.up[site.disk]).collect();
        let nodes = |sites: &[DiskSite]| domain_sizes(sites, |site| site.node).len();
        let (noun, survivable, present, running) = match nodes(&members) {
            0 | 1 => ("disk", tolerance.disks, members.len(), up.len()),
            present => ("node", tolerance.nodes, present, nodes(&up)),
        };
        let needed = 2 * failures + 1;
        let down = members.len() - up.len();
        // The operator of a small single node with the default setting knows that it has no redundancy.
        if survivable >= failures || (noun == "disk" && failures == 1 && present < needed && down == 0) {
            return None;
        }
        let mut sentences = Vec::new();
        if present < needed {
            sentences.push(format!(
                "Surviving the loss of {} takes {needed} {noun}s, and the cluster has {present}: add {}.",
                count_with_noun(failures, noun),
                count_with_noun(needed - present, noun)
            ));
        }
        if down > 0 {
            let (verb, pronoun) = if down == 1 { ("is", "it") } else { ("are", "them") };
            sentences.push(format!(
                "{} {verb} down: bring {pronoun} back or replace {pronoun}.",
                count_with_noun(down, "disk")
            ));
        }
        let disks_per_device = self.topology.max_disks_per_device();
        if noun == "disk" && disks_per_device > 1 {
            sentences.push(format!(
                "{disks_per_device} disks keep their metadata on one device and fail with it: add nodes, or spread the metadata \
                 over more devices with `cairn move-metadata`."
            ));
        }
        if sentences.is_empty() {
            let is_crowded = |width: usize, parity: usize| {
                noun == "node" && failures * (width / present) + failures.min(width % present) > parity
            };
            sentences.push(match layout.scheme().filter(|scheme| is_crowded(scheme.width(), scheme.parity_shards())) {
                Some(scheme) => format!(
                    "Scheme {scheme} puts several shards of a chunk on one node: add nodes, or choose a scheme with \
                     fewer data shards."
                ),
                None => "Some chunks or voters are incomplete, so the cluster survives fewer failures than it should."
                    .to_owned(),
            });
        }
        let promised = FailureTolerance::guaranteed(self.map);
        let margin = if noun == "node" { promised.nodes } else { promised.disks }.min(running.saturating_sub(1));
        if margin == 1 && failures > 1 {
            sentences.push(format!("Until then, new writes have a margin of only one {noun}."));
        }
        Some((sentences.join(" "), survivable))
    }
}

#[cfg(test)]
#[path = "tolerance_test.rs"]
mod tests;
