//! Finds the position of a version from another site among its key's versions.
//!
//! Versions are stored in the order of their ids, which clients hold and which therefore never change. A version that
//! belongs beneath others gets an unused id between those of its neighbors. Two log entries leave about 2^32 of them.

use cairn_storage_api::meta::lineage::{Lineage, StampProvenance};
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_base::types::{BucketId, VersionId};

use crate::error::MetaError;
use crate::overlay::{KeyValuePair, StateReader, WriteOverlay};
use crate::schema::{DbKey, KeyBuilder, KeyRange};
use crate::stored;
use crate::view::StateView;

/// How many versions are examined one by one before a binary search skips the newer ones. Lower in tests.
const LINEAR_SEARCH_LEN: usize = if cfg!(test) { 3 } else { 32 };
/// The most versions that are examined one by one.
const MAX_VERSIONS_EXAMINED: usize = 1_000;
/// A new id leaves this fraction of its gap free on either side. Below it, [`MAX_MARGIN`] ids are enough.
const MARGIN_DIVISOR: u128 = 256;
const MAX_MARGIN: u128 = 1 << 14;

/// The id of a version as a number, and the time of its stamp.
type NeighborVersion = (u128, u64);

/// Where a version belongs.
pub(crate) enum VersionPosition {
    /// The key has it.
    Present(Box<VersionRecord>),
    Newest,
    /// Beneath a newer version, with this id.
    Beneath(VersionId),
    /// Beneath a newer version, but no id is free.
    NoFreeId,
}

/// Reads the first record of a range, from the overlay or from a snapshot.
pub(crate) trait SeekFirst: StateReader {
    fn first_in_range(&self, range: &KeyRange) -> Result<Option<KeyValuePair>, MetaError>;
}

impl SeekFirst for WriteOverlay<'_> {
    fn first_in_range(&self, range: &KeyRange) -> Result<Option<KeyValuePair>, MetaError> {
        Ok(self.scan(range, 1)?.pop())
    }
}

impl SeekFirst for StateView<'_> {
    fn first_in_range(&self, range: &KeyRange) -> Result<Option<KeyValuePair>, MetaError> {
        let iter = self.iter(range)?;
        iter.status()?;
        Ok(iter.item().map(|(key, value)| (key.to_vec(), value.to_vec())))
    }
}

/// The versions and delete markers of one key.
pub(crate) struct KeyVersions<'a, S> {
    pub reader: &'a S,
    pub keys: &'a KeyBuilder,
    pub bucket: BucketId,
    pub key: &'a str,
}

impl<S: SeekFirst> KeyVersions<'_, S> {
    /// Returns the newest version or delete marker, with its database key.
    pub(crate) fn load_newest(&self) -> Result<Option<(DbKey, VersionRecord)>, MetaError> {
        let current = self.keys.current_version(self.bucket, self.key.as_bytes());
        if let Some(record) = self.reader.load(&current)? {
            return Ok(Some((current, record)));
        }
        Ok(self.newest_noncurrent_up_to(u128::MAX)?.map(|record| (self.version_key(record.version), record)))
    }

    pub(crate) fn find_existing_or_insert_position(&self, arriving: &Lineage) -> Result<VersionPosition, MetaError> {
        let mut next = self.load_newest()?.map(|(_, record)| record);
        let mut above = None;
        let mut position = None;
        for examined in 1..=MAX_VERSIONS_EXAMINED {
            let Some(record) = next else {
                let oldest = find_free_position((0, 0), above, arriving);
                return Ok(position.or(oldest).unwrap_or(VersionPosition::NoFreeId));
            };
            let lineage = Lineage::from_record(&record);
            let mut neighbor = (version_to_number(record.version), lineage.stamp.time_ms);
            if lineage.is_same_version(arriving) {
                return Ok(VersionPosition::Present(Box::new(record)));
            }
            if lineage.stamp < arriving.stamp {
                // The versions of one log entry have no free id between them, so the search goes on below them.
                position = position.or_else(|| find_free_position(neighbor, above, arriving));
                // An estimated time may be too early, so the copy of `arriving` may be further down.
                let may_be_below = lineage.provenance == StampProvenance::Estimated
                    && (lineage.site != arriving.site || lineage.stamp.version > arriving.stamp.version);
                if position.is_some() && !may_be_below {
                    break;
                }
            } else if examined == LINEAR_SEARCH_LEN && arriving.provenance != StampProvenance::Estimated {
                neighbor = self.find_oldest_newer_than(arriving, neighbor)?;
            }
            above = Some(neighbor);
            next = neighbor.0.checked_sub(1).map(|below| self.newest_noncurrent_up_to(below)).transpose()?.flatten();
        }
        Ok(position.unwrap_or(VersionPosition::NoFreeId))
    }

    /// Returns the oldest version that is newer than `arriving`, given one that is.
    fn find_oldest_newer_than(
        &self,
        arriving: &Lineage,
        mut high: NeighborVersion,
    ) -> Result<NeighborVersion, MetaError> {
        let is_newer = |lineage: Lineage| lineage.stamp > arriving.stamp && !lineage.is_same_version(arriving);
        let mut low = 0;
        while low < high.0 {
            let middle = u128::midpoint(low, high.0);
            match self.newest_noncurrent_up_to(middle)? {
                Some(record) if is_newer(Lineage::from_record(&record)) => {
                    high = (version_to_number(record.version).min(middle), Lineage::from_record(&record).stamp.time_ms)
                }
                _ => low = middle + 1,
            }
        }
        Ok(high)
    }

    fn newest_noncurrent_up_to(&self, id: u128) -> Result<Option<VersionRecord>, MetaError> {
        let range = self
            .keys
            .noncurrent_for_key(self.bucket, self.key.as_bytes())
            .starting_at(self.version_key(version_from_number(id)).bytes);
        self.reader.first_in_range(&range)?.map(|(raw, value)| stored::decode(&value, &raw)).transpose()
    }

    fn version_key(&self, version: VersionId) -> DbKey {
        self.keys.noncurrent_version(self.bucket, self.key.as_bytes(), version)
    }
}

/// Returns a position between two versions, if there is one. It divides their ids as its time divides their times, so
/// that others find a free id in whatever order they arrive, and the id of a deleted version is unlikely to recur.
fn find_free_position(
    (low, low_ms): NeighborVersion,
    above: Option<NeighborVersion>,
    arriving: &Lineage,
) -> Option<VersionPosition> {
    let Some((high, max_time_ms)) = above else { return Some(VersionPosition::Newest) };
    let gap = high.checked_sub(low).filter(|gap| *gap > 1)?;
    let [elapsed, time_span] =
        [arriving.stamp.time_ms, max_time_ms].map(|time| u128::from(time.saturating_sub(low_ms)));
    let share = gap.saturating_mul(elapsed + 1) / (time_span + 2);
    let margin = (gap / MARGIN_DIVISOR).max(1);
    // Versions mostly arrive oldest first, so the lower margin is used most often.
    let offset = share.clamp(margin.min(MAX_MARGIN), gap - margin);
    let spread = u128::from(arriving.stamp.digest) % margin.min(MAX_MARGIN).div_ceil(2);
    Some(VersionPosition::Beneath(version_from_number(low + offset - spread)))
}

fn version_to_number(version: VersionId) -> u128 {
    u128::from(version.log_index) << 32 | u128::from(version.position)
}

fn version_from_number(number: u128) -> VersionId {
    VersionId { log_index: (number >> 32) as u64, position: number as u32 }
}
