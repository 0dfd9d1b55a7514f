//! The order in which versions are written. No I/O.
//!
//! A key's versions are written oldest first. Its null version can be written only while versioning is suspended, and
//! the others only while it is enabled. That is a state of the whole bucket, so a page of keys is written in phases.

use cairn_storage_api::meta::record::VersionRecord;

use crate::source::Key;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    BeforeNull,
    Null,
    /// Also all versions of the keys that have no null version.
    AfterNull,
}

impl Phase {
    pub const ALL: [Self; 3] = [Self::BeforeNull, Self::Null, Self::AfterNull];
}

impl Key {
    /// Returns the versions to write in `phase`, if the oldest `existing` are there already.
    pub fn versions_in(&self, phase: Phase, existing: usize) -> &[VersionRecord] {
        let null = self.versions.iter().position(|version| version.null).map_or(0..0, |at| at..at + 1);
        let range = match phase {
            Phase::BeforeNull => 0..null.start,
            Phase::Null => null,
            Phase::AfterNull => null.end..self.versions.len(),
        };
        self.versions.get(range.start.max(existing)..range.end).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage::types::VersionId;
    use cairn_storage_api::meta::record::Body;

    use super::*;

    fn version(number: usize, null: bool) -> VersionRecord {
        let version = VersionId { log_index: number as u64, position: 0 };
        VersionRecord { version, null, ..cairn_storage_testing::fixtures::version(0, Body::Empty) }
    }

    #[test]
    fn the_phases_write_each_missing_version_once_in_order_and_in_the_right_state() {
        for count in 0..5 {
            // With `null == count`, the key has no null version.
            for (null, existing) in (0..=count).flat_map(|null| (0..=count).map(move |existing| (null, existing))) {
                let key = Key { name: String::new(), versions: (0..count).map(|at| version(at, at == null)).collect() };
                let mut written = Vec::new();
                for phase in Phase::ALL {
                    let versions = key.versions_in(phase, existing);
                    assert!(versions.iter().all(|version| version.null == (phase == Phase::Null)));
                    written.extend_from_slice(versions);
                }
                assert_eq!(written, key.versions[existing..]);
            }
        }
    }
}
