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
pub struct Generation(Vec<Recovered>);

/// One run of `cairn recover`. Any cluster maps between the epochs `last` and `first` are lost, along with the ids that
/// they allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// Random, so that independent recoveries can be told apart.
    pub id: u64,
    /// The epoch of the last cluster map before this run of `cairn recover`.
    pub last: Epoch,
    /// The epoch of the first cluster map after this run of `cairn recover`.
    pub first: Epoch,
}

/// The summary of a generation that internal messages carry: the number of recoveries and the id of the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub number: u32,
    pub id: u64,
}

/// How a peer's generation (its history of `cairn recover` runs) relates to the local one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    Same,
    /// The peer has missed the latest recoveries.
    Older,
    /// The peer knows of recoveries that followed the local ones.
    Newer,
    /// The histories diverged: each side was recovered without the other.
    Foreign,
}

impl Generation {
    /// Returns this history with `recovered` appended as the cluster's latest recovery.
    pub fn next(&self, recovered: Recovered) -> Self {
        Self(self.0.iter().copied().chain([recovered]).collect())
    }

    pub fn last(&self) -> Option<&Recovered> {
        self.0.last()
    }

    /// Whether a cluster map of this epoch may have been lost in a recovery.
    pub fn has_lost(&self, epoch: Epoch) -> bool {
        self.0.iter().any(|recovered| recovered.last < epoch && epoch < recovered.first)
    }

    pub fn stamp(&self) -> Stamp {
        let number = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        Stamp { number, id: self.last().map_or(0, |recovered| recovered.id) }
    }

    /// Returns how the generation with this stamp relates to `self`. If the result is `Newer`, only the peer's full
    /// generation shows whether it really continues the history of `self`.
    pub fn of_stamp(&self, stamp: Stamp) -> Relation {
        let number = usize::try_from(stamp.number).unwrap_or(usize::MAX);
        if number > self.0.len() {
            return Relation::Newer;
        }
        let own = number.checked_sub(1).and_then(|last| self.0.get(last)).map_or(0, |recovered| recovered.id);
        match own == stamp.id {
            true if number == self.0.len() => Relation::Same,
            true => Relation::Older,
            false => Relation::Foreign,
        }
    }

    /// Returns how `other` relates to `self`.
    pub fn of(&self, other: &Self) -> Relation {
        let ids = |generation: &Self| generation.0.iter().map(|recovered| recovered.id).collect::<Vec<_>>();
        let (own, other) = (ids(self), ids(other));
        if own == other {
            Relation::Same
        } else if own.starts_with(&other) {
            Relation::Older
        } else if other.starts_with(&own) {
            Relation::Newer
        } else {
            Relation::Foreign
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recovered(id: u64) -> Recovered {
        Recovered { id, last: Epoch(3), first: Epoch(10) }
    }

    #[test]
    fn independently_recovered_generations_are_neither_older_nor_newer() {
        let first = Generation::default();
        let (left, right) = (first.next(recovered(7)), first.next(recovered(8)));
        let later = left.next(recovered(9));
        for (own, other, relation) in [
            (&first, &first, Relation::Same),
            (&left, &first, Relation::Older),
            (&first, &left, Relation::Newer),
            (&left, &right, Relation::Foreign),
            (&right, &left, Relation::Foreign),
            (&left, &later, Relation::Newer),
            (&later, &left, Relation::Older),
            (&later, &right, Relation::Foreign),
            (&right, &later, Relation::Foreign),
        ] {
            assert_eq!(own.of(other), relation, "{own:?} {other:?}");
            // A stamp with more recoveries than the local generation always looks newer.
            let told = if other.0.len() > own.0.len() { Relation::Newer } else { relation };
            assert_eq!(own.of_stamp(other.stamp()), told, "{own:?} {other:?}");
        }
    }

    #[test]
    fn epochs_skipped_by_a_recovery_are_lost() {
        let generation = Generation::default().next(recovered(7));
        let lost: Vec<u64> = (0..20).filter(|epoch| generation.has_lost(Epoch(*epoch))).collect();
        assert_eq!(lost, [4, 5, 6, 7, 8, 9]);
    }
}
