//! Finds the position of a version from another site among its key's versions.
//!
//! Versions are stored in the order of their ids, which clients hold and which therefore never change. A version that
//! belongs beneath others gets an unused id between those of its neighbors. Two log entries leave about 2^32 of them.

use cairn_storage_api::meta::lineage::{Lineage, Provenance};
use cairn_storage_api::meta::record::VersionRecord;
use cairn_storage_base::types::{BucketId, VersionId};

use crate::error::MetaError;
use crate::overlay::{Overlay, Pair, Read};
use crate::schema::{Key, KeyRange, Keys};
use crate::stored;
use crate::view::View;

/// How many versions are examined one by one before a binary search skips the newer ones. Lower in tests.
const LINEAR_SEARCH: usize = if cfg!(test) { 3 } else { 32 };
/// The most versions that are examined one by one.
const MAX_EXAMINED: usize = 1_000;
/// A new id leaves this fraction of its gap free on either side. Below it, [`MAX_MARGIN`] ids are enough.
const MARGIN_DIVISOR: u128 = 256;
const MAX_MARGIN: u128 = 1 << 14;

/// The id of a version as a number, and the time of its stamp.
type Neighbor = (u128, u64);

/// Where a version belongs.
pub(crate) enum Position {
    /// The key has it.
    Present(Box<VersionRecord>),
    Newest,
    /// Beneath a newer version, with this id.
    Beneath(VersionId),
    /// Beneath a newer version, but no id is free.
    Crowded,
}

/// Reads the first record of a range, from the overlay or from a snapshot.
pub(crate) trait Seek: Read {
    fn first(&self, range: &KeyRange) -> Result<Option<Pair>, MetaError>;
}

impl Seek for Overlay<'_> {
    fn first(&self, range: &KeyRange) -> Result<Option<Pair>, MetaError> {
        Ok(self.scan(range, 1)?.pop())
    }
}

impl Seek for View<'_> {
    fn first(&self, range: &KeyRange) -> Result<Option<Pair>, MetaError> {
        let iter = self.iter(range)?;
        iter.status()?;
        Ok(iter.item().map(|(key, value)| (key.to_vec(), value.to_vec())))
    }
}

/// The versions and delete markers of one key.
pub(crate) struct KeyVersions<'a, S> {
    pub state: &'a S,
    pub keys: &'a Keys,
    pub bucket: BucketId,
    pub key: &'a str,
}

impl<S: Seek> KeyVersions<'_, S> {
    /// Returns the newest version or delete marker, with its database key.
    pub(crate) fn newest(&self) -> Result<Option<(Key, VersionRecord)>, MetaError> {
        let current = self.keys.current(self.bucket, self.key.as_bytes());
        if let Some(record) = self.state.load(&current)? {
            return Ok(Some((current, record)));
        }
        Ok(self.noncurrent_up_to(u128::MAX)?.map(|record| (self.slot(record.version), record)))
    }

    pub(crate) fn position(&self, wanted: &Lineage) -> Result<Position, MetaError> {
        let (mut next, mut above) = (self.newest()?.map(|(_, record)| record), None);
        let mut position = None;
        for examined in 1..=MAX_EXAMINED {
            let Some(record) = next else {
                let oldest = free_position((0, 0), above, wanted);
                return Ok(position.or(oldest).unwrap_or(Position::Crowded));
            };
            let lineage = Lineage::of(&record);
            let mut own = (number(record.version), lineage.stamp.time_ms);
            if lineage.is_same_version(wanted) {
                return Ok(Position::Present(Box::new(record)));
            }
            if lineage.stamp < wanted.stamp {
                // The versions of one log entry have no free id between them, so the search goes on below them.
                position = position.or_else(|| free_position(own, above, wanted));
                // An estimated time may be too early, so the copy of `wanted` may be further down.
                let may_be_below = lineage.provenance == Provenance::Estimated
                    && (lineage.site != wanted.site || lineage.stamp.version > wanted.stamp.version);
                if position.is_some() && !may_be_below {
                    break;
                }
            } else if examined == LINEAR_SEARCH && wanted.provenance != Provenance::Estimated {
                own = self.oldest_after(wanted, own)?;
            }
            above = Some(own);
            next = own.0.checked_sub(1).map(|below| self.noncurrent_up_to(below)).transpose()?.flatten();
        }
        Ok(position.unwrap_or(Position::Crowded))
    }

    /// Returns the oldest version that is newer than `wanted`, given one that is.
    fn oldest_after(&self, wanted: &Lineage, mut high: Neighbor) -> Result<Neighbor, MetaError> {
        let is_newer = |lineage: Lineage| lineage.stamp > wanted.stamp && !lineage.is_same_version(wanted);
        let mut low = 0;
        while low < high.0 {
            let middle = u128::midpoint(low, high.0);
            match self.noncurrent_up_to(middle)? {
                Some(record) if is_newer(Lineage::of(&record)) => {
                    high = (number(record.version).min(middle), Lineage::of(&record).stamp.time_ms)
                }
                _ => low = middle + 1,
            }
        }
        Ok(high)
    }

    fn noncurrent_up_to(&self, id: u128) -> Result<Option<VersionRecord>, MetaError> {
        let range = self.keys.versions_to(self.bucket, self.key.as_bytes()).starting_at(self.slot(version(id)).bytes);
        self.state.first(&range)?.map(|(raw, value)| stored::decode(&value, &raw)).transpose()
    }

    fn slot(&self, version: VersionId) -> Key {
        self.keys.version(self.bucket, self.key.as_bytes(), version)
    }
}

/// Returns a position between two versions, if there is one. It divides their ids as its time divides their times, so
/// that others find room in whatever order they arrive, and the id of a deleted version is unlikely to recur.
fn free_position((low, low_ms): Neighbor, above: Option<Neighbor>, wanted: &Lineage) -> Option<Position> {
    let Some((high, high_ms)) = above else { return Some(Position::Newest) };
    let gap = high.checked_sub(low).filter(|gap| *gap > 1)?;
    let [elapsed, whole] = [wanted.stamp.time_ms, high_ms].map(|time| u128::from(time.saturating_sub(low_ms)));
    let share = gap.saturating_mul(elapsed + 1) / (whole + 2);
    let margin = (gap / MARGIN_DIVISOR).max(1);
    // Versions mostly arrive oldest first, so the lower margin is used most often.
    let offset = share.clamp(margin.min(MAX_MARGIN), gap - margin);
    let spread = u128::from(wanted.stamp.digest) % margin.min(MAX_MARGIN).div_ceil(2);
    Some(Position::Beneath(version(low + offset - spread)))
}

fn number(version: VersionId) -> u128 {
    u128::from(version.log_index) << 32 | u128::from(version.position)
}

fn version(number: u128) -> VersionId {
    VersionId { log_index: (number >> 32) as u64, position: number as u32 }
}
