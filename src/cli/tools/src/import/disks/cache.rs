//! The versions of the keys that are being imported. Each request would otherwise read and count the metadata of all
//! versions on all drives.

use std::collections::VecDeque;
use std::sync::Arc;

use cairn_cli_minio_disks::{StoredVersion, VersionState};

/// Covers the keys between the listing and the slowest worker.
const MAX_KEYS: usize = 512;
/// In versions, each of which takes up to about a kilobyte. The heaviest key does not count, or it would be
/// read again for each of its versions.
const MAX_WEIGHT: usize = 30_000;

pub type SharedVersions = Arc<[StoredVersion]>;

/// The key that was used last is at the back.
#[derive(Default)]
pub struct VersionCache {
    entries: VecDeque<CachedKey>,
    weight: usize,
}

struct CachedKey {
    bucket: String,
    key: String,
    versions: SharedVersions,
    weight: usize,
}

impl VersionCache {
    pub fn get(&mut self, bucket: &str, key: &str) -> Option<SharedVersions> {
        let index = self.entries.iter().rposition(|entry| entry.key == key && entry.bucket == bucket)?;
        let entry = self.entries.remove(index)?;
        let versions = entry.versions.clone();
        self.entries.push_back(entry);
        Some(versions)
    }

    pub fn insert(&mut self, bucket: &str, key: &str, versions: SharedVersions) {
        let weight_of = |version: &StoredVersion| match &version.state {
            VersionState::Object(object) => 1 + object.part_sizes().count() / 16,
            VersionState::DeleteMarker | VersionState::Unreadable(_) => 1,
        };
        let weight = versions.iter().map(weight_of).sum();
        self.weight += weight;
        self.entries.push_back(CachedKey { bucket: bucket.to_owned(), key: key.to_owned(), versions, weight });
        while self.entries.len() > MAX_KEYS || self.is_too_heavy() {
            self.weight -= self.entries.pop_front().map_or(0, |entry| entry.weight);
        }
    }

    fn is_too_heavy(&self) -> bool {
        let heaviest = || self.entries.iter().map(|entry| entry.weight).max().unwrap_or(0);
        self.weight > MAX_WEIGHT && self.weight - heaviest() > MAX_WEIGHT
    }
}
