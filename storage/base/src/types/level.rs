//! Cluster levels: which stored and transmitted formats a cluster may use.
//!
//! A binary supports every level from 1 to [`ClusterLevel::NEWEST`]. A cluster stays at its level, and so can run two releases
//! side by side, until `cairn upgrade finish` raises it. A released level never changes: a new format takes a new
//! level.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A cluster level: the set of stored and transmitted formats that a cluster may use. `docs/reference/releases.md`
/// lists what each level adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u32);

impl ClusterLevel {
    /// The formats of release f172897.
    pub const V1: Self = Self(1);
    pub const V2: Self = Self(2);
    /// Two failures, placement by ranges and erasure coding.
    pub const V3: Self = Self(3);
    /// Online backup, snapshots, rewind, forks, replication and storage rules.
    pub const V4: Self = Self(4);
    /// Reduced shares for full disks, more than three copies of short chunks, and the order of versions across sites.
    pub const V5: Self = Self(5);
    /// Early garbage collection, and copies that share chunks.
    pub const V6: Self = Self(6);
    /// Multipart uploads that keep a write condition, voters that lack the space to catch up, and lists of the chunks
    /// that a restore awaits.
    pub const V7: Self = Self(7);
    /// Replacing the content of a version, and the mark of an imported ETag that does not follow from the content.
    pub const V8: Self = Self(8);
    /// The highest level that this binary supports. New clusters start at it.
    pub const NEWEST: Self = Self::V8;

    /// Checks that a cluster at this level may use `feature`, a noun phrase that starts the error message.
    ///
    /// # Errors
    /// This level is below `needed`.
    #[inline]
    pub fn require(self, needed: Self, feature: &str) -> Result<(), LevelTooLow> {
        if self >= needed { Ok(()) } else { Err(LevelTooLow { feature: feature.to_owned(), needed, current: self }) }
    }
}

impl fmt::Display for ClusterLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// A feature was used before the cluster was raised to its level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{feature} needs cluster level {needed}, and the cluster is at level {current}: upgrade every node and gateway, \
     then run `cairn upgrade finish`"
)]
pub struct LevelTooLow {
    pub feature: String,
    pub needed: ClusterLevel,
    pub current: ClusterLevel,
}

/// The progress of an upgrade on one node or disk. Both levels only rise, `required` first, so that older binaries are
/// locked out before a new format is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeLevels {
    /// The cluster level (version of the stored and transmitted formats) that a binary must support to open the disk,
    /// or to call the node, that these levels describe.
    pub required: ClusterLevel,
    /// The cluster level whose formats may be used: every disk requires it and every Raft group has committed it.
    pub active: ClusterLevel,
}

impl UpgradeLevels {
    /// Returns the levels of a cluster that is at `level`, with no upgrade under way.
    pub const fn settled_at(level: ClusterLevel) -> Self {
        Self { required: level, active: level }
    }

    /// Returns the higher of each level. `required` is also raised to at least `active`.
    #[must_use]
    pub fn max_of_each(self, other: Self) -> Self {
        let active = self.active.max(other.active);
        Self { required: self.required.max(other.required).max(active), active }
    }
}
