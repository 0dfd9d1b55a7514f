//! Decides which disks to list for a row, and when the row is filled. Pure.
//!
//! A row is filled once enough complete slots were listed to have seen every acknowledged chunk, or else every holder
//! that is not out or removed. For copies one complete slot is enough, because any chunk that it lacks is in the repair
//! queue or on a worklist. An acknowledged chunk has at least k+1 shards, so one of any m slots has a shard of it.
//! Disks that are leaving the row never count, because they may have lost their slots while filling, or have deleted
//! pieces.
//!
//! If the listings do not prove that, the row is compared with the metadata. A row with a chunk that cannot be read
//! without absent disks stays unfilled until those return or are removed. Otherwise those disks would count as unneeded.

use cairn_storage_api::status::RowVersion;
use cairn_storage_base::types::{ClusterMap, DiskId, DiskState, PlacementRow, StorageForm};

/// A holder of a row, to be listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FillSource {
    pub disk: DiskId,
    /// The index of the holder's shards; 0 for copies.
    pub position: usize,
    /// Whether the disk has the slot, and the slot is not filling.
    is_complete: bool,
}

/// Returns the disks that have all pieces of a slot: those of complete slots, and the oldest leaver for each filling
/// slot. A later leaver lost its slot before it had filled it.
fn full_holders(row: &PlacementRow, form: StorageForm) -> Vec<DiskId> {
    let mut leavers = row.leaving.iter();
    let holders = row.slots.iter().enumerate().filter_map(|(position, slot)| match form {
        _ if !slot.filling => Some(slot.disk),
        StorageForm::Copies => Some(leavers.next()?.disk),
        StorageForm::Shards(_) => {
            Some(row.leaving.iter().find(|leaver| usize::from(leaver.position) == position)?.disk)
        }
    });
    holders.collect()
}

/// The next step for a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowFillStep {
    Done,
    List(FillSource),
    /// All holders were listed, and may not have shown every chunk. If `may_return`, absent disks may have the others.
    Audit {
        may_return: bool,
    },
    /// The remaining holders are down.
    Wait,
}

/// The holders of a row whose pieces have been listed and pulled.
#[derive(Debug, Default)]
pub struct ListedSources {
    sources: Vec<(DiskId, usize)>,
    /// How many listed holders had complete slots and credible listings; see `record_listing`.
    credible_count: usize,
    failures: usize,
}

impl ListedSources {
    /// Records a finished listing. An empty listing is not credible, because the source may have lost its chunk store.
    pub fn record_listing(&mut self, source: FillSource, is_credible: bool) {
        self.sources.push((source.disk, source.position));
        self.credible_count += usize::from(source.is_complete && is_credible);
    }

    /// Records a failed attempt, so that the next one prefers another source.
    pub fn record_failure(&mut self) {
        self.failures = self.failures.wrapping_add(1);
    }

    /// Returns the next step of `disk`, which has a slot in `row`.
    pub fn next_step(
        &self,
        map: &ClusterMap,
        version: RowVersion,
        row: &PlacementRow,
        disk: DiskId,
        is_up: impl Fn(DiskId) -> bool,
    ) -> RowFillStep {
        let (needed, positions, to_read) = match version.form {
            StorageForm::Copies => (1, 1, 1),
            StorageForm::Shards(scheme) => (scheme.parity_shards(), scheme.width(), scheme.data_shards()),
        };
        let state = |disk| map.disk(disk).map_or(DiskState::Removed, |entry| entry.state);
        // A draining disk is never marked as out, however long it is down.
        let is_present = |disk| state(disk) == DiskState::Active || state(disk) == DiskState::Draining && is_up(disk);
        let (present, absent): (Vec<_>, Vec<_>) =
            full_holders(row, version.form).into_iter().partition(|disk| is_present(*disk));
        let may_return = present.len() < to_read && absent.iter().any(|disk| state(*disk) != DiskState::Removed);
        let is_proven = self.credible_count >= needed && !may_return;
        // A disk that has lost its pieces lists all holders, since the others may have lost theirs in the same way.
        let is_refill = row.slots.iter().any(|slot| slot.disk == disk && !slot.filling);
        if is_proven && !is_refill {
            return RowFillStep::Done;
        }
        let holders = row.assigned_and_leaving_disks().enumerate().map(|(index, (disk, position))| {
            let is_complete = row.slots.get(index).is_some_and(|slot| !slot.filling);
            FillSource { disk, position: position % positions, is_complete }
        });
        // This disk may itself be a leaver, with the shards of another slot.
        let own_slot = row.slot_of(disk).map(|position| (disk, position % positions));
        let is_new = |key| Some(key) != own_slot && !self.sources.contains(&key);
        let mut unlisted: Vec<FillSource> =
            holders.filter(|source| is_new((source.disk, source.position)) && is_present(source.disk)).collect();
        if unlisted.is_empty() {
            return if is_proven { RowFillStep::Done } else { RowFillStep::Audit { may_return } };
        }
        unlisted.retain(|source| is_up(source.disk));
        if unlisted.iter().any(|source| source.is_complete) {
            unlisted.retain(|source| source.is_complete);
        }
        // Rotating by the row's number spreads the reads over the sources.
        let rotation = (version.number as usize).wrapping_add(self.failures);
        rotation.checked_rem(unlisted.len()).map_or(RowFillStep::Wait, |index| RowFillStep::List(unlisted[index]))
    }
}
