//! Measures the kinds of data that a group keeps, with scans of bounded length. Current objects need no scan.

use cairn_storage_api::meta::record::PartRecord;
use cairn_storage_api::meta::usage::{Measured, SpaceUsage};
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{Cf, KeyRange, sealed_id, timed};
use crate::stored::history::History;
use crate::stored::{GroupState, ManifestHeader, VersionHead, decode};
use crate::view::View;

/// The most records of each kind that are read.
const MAX_RECORDS: usize = if cfg!(test) { 20 } else { 10_000 };

/// Evaluates `Query::SpaceUsage`.
pub(crate) fn measure(view: &View<'_>) -> Result<SpaceUsage, MetaError> {
    let keys = view.keys;
    let GroupState { statistics, garbage_from_ms, .. } = view.load(&keys.state())?.unwrap_or_default();
    let mut usage = SpaceUsage { all_versions: Measured::exact(statistics.object_bytes), ..SpaceUsage::default() };
    usage.old_versions = sum(view, &keys.all(Cf::Versions), |key, value| Ok(decode::<VersionHead>(value, key)?.size))?;
    let mut deleted_bytes = 0u64;
    usage.history = sum(view, &keys.all_histories(), |key, value| {
        let bucket = sealed_id(key).ok_or_else(|| MetaError::corrupt("bucket history", key))?;
        let History { bytes, .. } = decode(value, key)?;
        if bytes == 0 || view.bucket(bucket)?.is_some() {
            return Ok(bytes);
        }
        deleted_bytes = deleted_bytes.saturating_add(bytes);
        Ok(0)
    })?;
    usage.deleted_buckets = Measured { bytes: deleted_bytes, ..usage.history };
    // The counters avoid scanning ranges that hold only tombstones.
    if statistics.open_uploads > 0 {
        usage.uploads = sum(view, &keys.all_parts(), |key, value| Ok(decode::<PartRecord>(value, key)?.size))?;
    }
    if statistics.garbage_manifests > 0 {
        usage.garbage = sum(view, &keys.garbage_before(garbage_from_ms, UnixMillis::MAX), |key, _| {
            let (_, id) = timed(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
            Ok(view.expect::<ManifestHeader>(&keys.manifest(ManifestId(id)))?.size)
        })?;
    }
    Ok(usage)
}

fn sum(
    view: &View<'_>,
    range: &KeyRange,
    mut size: impl FnMut(&[u8], &[u8]) -> Result<u64, MetaError>,
) -> Result<Measured, MetaError> {
    let mut bytes = 0u64;
    let is_partial = view.scan(range, MAX_RECORDS, |key, value| {
        bytes = bytes.saturating_add(size(key, value)?);
        Ok(())
    })?;
    Ok(Measured { bytes, is_partial })
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::query::{Answer, Query};

    use super::*;
    use crate::testing::Rig;

    fn garbage(rig: &Rig) -> Measured {
        let Answer::SpaceUsage(usage) = rig.ask(Query::SpaceUsage) else { panic!("not the usage") };
        usage.garbage
    }

    #[test]
    fn a_scan_that_reaches_its_limit_gives_a_lower_bound() {
        let (mut rig, bytes) = (Rig::with_bucket(), 7 * MAX_RECORDS as u64);
        for _ in 0..=MAX_RECORDS {
            rig.put_chunks("key", &[3, 4]);
        }
        assert_eq!(garbage(&rig), Measured::exact(bytes));
        rig.delete("key").unwrap();
        assert_eq!(garbage(&rig), Measured { bytes, is_partial: true });
        rig.collect_all(1000, 0);
        assert_eq!(garbage(&rig), Measured::exact(0));
    }
}
