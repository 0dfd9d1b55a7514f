//! The order in which versions are written. No I/O.
//!
//! A key's versions are written oldest first. Its null version can be written only while versioning is suspended, and
//! the others only while it is enabled. That is a state of the whole bucket, so a page of keys is written in phases.

use cairn_storage_api::meta::record::VersionRecord;

use crate::source::BackupKeyVersions;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionWritePhase {
    BeforeNull,
    Null,
    /// Also all versions of the keys that have no null version.
    AfterNull,
}

impl VersionWritePhase {
    pub const ALL: [Self; 3] = [Self::BeforeNull, Self::Null, Self::AfterNull];
}

impl BackupKeyVersions {
    /// Returns the versions to write in `phase`, if the oldest `existing_count` are there already.
    pub fn versions_to_write(&self, phase: VersionWritePhase, existing_count: usize) -> &[VersionRecord] {
        let null = self.versions.iter().position(|version| version.null).map_or(0..0, |at| at..at + 1);
        let range = match phase {
            VersionWritePhase::BeforeNull => 0..null.start,
            VersionWritePhase::Null => null,
            VersionWritePhase::AfterNull => null.end..self.versions.len(),
        };
        self.versions.get(range.start.max(existing_count)..range.end).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage::types::VersionId;
    use cairn_storage_api::meta::record::StoredBody;

    use super::*;

    fn version(number: usize, null: bool) -> VersionRecord {
        let version = VersionId { log_index: number as u64, position: 0 };
        VersionRecord { version, null, ..cairn_storage_testing::fixtures::null_version(0, StoredBody::Empty) }
    }

    #[test]
    fn the_phases_write_each_missing_version_once_in_order_and_in_the_right_state() {
        for count in 0..5 {
            // With `null == count`, the key has no null version.
            for (null, existing_count) in
                (0..=count).flat_map(|null| (0..=count).map(move |existing_count| (null, existing_count)))
            {
                let key = BackupKeyVersions {
                    name: String::new(),
                    versions: (0..count).map(|at| version(at, at == null)).collect(),
                };
                let mut written = Vec::new();
                for phase in VersionWritePhase::ALL {
                    let versions = key.versions_to_write(phase, existing_count);
                    assert!(versions.iter().all(|version| version.null == (phase == VersionWritePhase::Null)));
                    written.extend_from_slice(versions);
                }
                assert_eq!(written, key.versions[existing_count..]);
            }
        }
    }
}
