//! The sizes of the kinds of data that a metadata group keeps.

use std::ops::Add;

use serde::{Deserialize, Serialize};

/// A size, or a lower bound of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeasuredBytes {
    pub bytes: u64,
    /// Whether something was not counted.
    pub is_partial: bool,
}

impl MeasuredBytes {
    pub const UNKNOWN: Self = Self { bytes: 0, is_partial: true };

    pub fn exact(bytes: u64) -> Self {
        Self { bytes, is_partial: false }
    }
}

impl Add for MeasuredBytes {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), is_partial: self.is_partial || other.is_partial }
    }
}

/// Sizes as clients see them: before redundancy and compression, and with shared data counted for each holder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceUsage {
    /// Includes `old_versions`.
    pub all_versions: MeasuredBytes,
    pub old_versions: MeasuredBytes,
    /// The past versions in the snapshots and history windows of existing buckets.
    pub history: MeasuredBytes,
    /// The past versions of deleted buckets.
    pub deleted_buckets: MeasuredBytes,
    /// The parts of open multipart uploads.
    pub uploads: MeasuredBytes,
    /// The deleted objects and parts whose manifests await collection. Unlike the others, this counts a shared chunk
    /// once, and not at all while an object or upload needs it.
    pub garbage: MeasuredBytes,
}

impl SpaceUsage {
    pub const UNKNOWN: Self = Self {
        all_versions: MeasuredBytes::UNKNOWN,
        old_versions: MeasuredBytes::UNKNOWN,
        history: MeasuredBytes::UNKNOWN,
        deleted_buckets: MeasuredBytes::UNKNOWN,
        uploads: MeasuredBytes::UNKNOWN,
        garbage: MeasuredBytes::UNKNOWN,
    };
}

impl Add for SpaceUsage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            all_versions: self.all_versions + other.all_versions,
            old_versions: self.old_versions + other.old_versions,
            history: self.history + other.history,
            deleted_buckets: self.deleted_buckets + other.deleted_buckets,
            uploads: self.uploads + other.uploads,
            garbage: self.garbage + other.garbage,
        }
    }
}
