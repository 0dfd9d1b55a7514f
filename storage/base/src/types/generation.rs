//! Cluster generations: the history of a cluster's recoveries from the loss of a majority (`cairn recover`). A node
//! that missed a recovery knows nothing of later changes; a node that went through a different recovery belongs to a
//! different cluster.
//!
//! Epochs and replica ids are never reused, even after a forced recovery; a node that returns with state from before
//! the recovery is refused.

use serde::{Deserialize, Serialize};

use super::Epoch;

/// All recoveries of a cluster, oldest first. Empty if the cluster was never recovered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterGeneration(Vec<RecoveryEvent>);

/// One run of `cairn recover`. Any cluster maps between the epochs `last` and `first` are lost, along with the ids that
/// they allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryEvent {
    /// Random, so that independent recoveries can be told apart.
    pub id: u64,
    /// The epoch of the last cluster map before this run of `cairn recover`.
    pub last: Epoch,
    /// The epoch of the first cluster map after this run of `cairn recover`.
    pub first: Epoch,
}

/// The summary of a generation that internal messages carry: the number of recoveries and the id of the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenerationStamp {
    pub number: u32,
    pub id: u64,
}

/// How a peer's generation (its history of `cairn recover` runs) relates to the local one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GenerationRelation {
    Same,
    /// The peer has missed the latest recoveries.
    Older,
    /// The peer knows of recoveries that followed the local ones.
    Newer,
    /// The histories diverged: each side was recovered without the other.
    Foreign,
}

impl ClusterGeneration {
    /// Returns this history with `recovery` appended as the cluster's latest recovery.
    pub fn with_recovery(&self, recovery: RecoveryEvent) -> Self {
        Self(self.0.iter().copied().chain([recovery]).collect())
    }

    pub fn last_recovery(&self) -> Option<&RecoveryEvent> {
        self.0.last()
    }

    /// Whether a cluster map of this epoch may have been lost in a recovery.
    pub fn has_lost_epoch(&self, epoch: Epoch) -> bool {
        self.0.iter().any(|recovery| recovery.last < epoch && epoch < recovery.first)
    }

    pub fn stamp(&self) -> GenerationStamp {
        let number = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        GenerationStamp { number, id: self.last_recovery().map_or(0, |recovery| recovery.id) }
    }

    /// Returns how the generation with this stamp relates to `self`. If the result is `Newer`, only the peer's full
    /// generation shows whether it really continues the history of `self`.
    pub fn compare_stamp(&self, stamp: GenerationStamp) -> GenerationRelation {
        let number = usize::try_from(stamp.number).unwrap_or(usize::MAX);
        if number > self.0.len() {
            return GenerationRelation::Newer;
        }
        let local = number.checked_sub(1).and_then(|last| self.0.get(last)).map_or(0, |recovery| recovery.id);
        match local == stamp.id {
            true if number == self.0.len() => GenerationRelation::Same,
            true => GenerationRelation::Older,
            false => GenerationRelation::Foreign,
        }
    }

    /// Returns how `other` relates to `self`.
    pub fn compare_peer(&self, other: &Self) -> GenerationRelation {
        let ids = |generation: &Self| generation.0.iter().map(|recovery| recovery.id).collect::<Vec<_>>();
        let local = ids(self);
        let other = ids(other);
        if local == other {
            GenerationRelation::Same
        } else if local.starts_with(&other) {
            GenerationRelation::Older
        } else if other.starts_with(&local) {
            GenerationRelation::Newer
        } else {
            GenerationRelation::Foreign
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recovery(id: u64) -> RecoveryEvent {
        RecoveryEvent { id, last: Epoch(3), first: Epoch(10) }
    }

    #[test]
    fn independently_recovered_generations_are_neither_older_nor_newer() {
        let first = ClusterGeneration::default();
        let left = first.with_recovery(recovery(7));
        let right = first.with_recovery(recovery(8));
        let later = left.with_recovery(recovery(9));
        for (local, other, relation) in [
            (&first, &first, GenerationRelation::Same),
            (&left, &first, GenerationRelation::Older),
            (&first, &left, GenerationRelation::Newer),
            (&left, &right, GenerationRelation::Foreign),
            (&right, &left, GenerationRelation::Foreign),
            (&left, &later, GenerationRelation::Newer),
            (&later, &left, GenerationRelation::Older),
            (&later, &right, GenerationRelation::Foreign),
            (&right, &later, GenerationRelation::Foreign),
        ] {
            assert_eq!(local.compare_peer(other), relation, "{local:?} {other:?}");
            // A stamp with more recoveries than the local generation always looks newer.
            let expected = if other.0.len() > local.0.len() { GenerationRelation::Newer } else { relation };
            assert_eq!(local.compare_stamp(other.stamp()), expected, "{local:?} {other:?}");
        }
    }

    #[test]
    fn epochs_skipped_by_a_recovery_are_lost() {
        let generation = ClusterGeneration::default().with_recovery(recovery(7));
        let lost: Vec<u64> = (0..20).filter(|epoch| generation.has_lost_epoch(Epoch(*epoch))).collect();
        assert_eq!(lost, [4, 5, 6, 7, 8, 9]);
    }
}
