//! Measures the kinds of data that a group keeps, with scans of bounded length. Current objects need no scan.

use std::collections::BTreeMap;

use cairn_storage_api::meta::record::{PartRecord, StoredBody};
use cairn_storage_api::meta::usage::{MeasuredBytes, SpaceUsage};
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::needed::{self, ChunkNeeds};
use crate::overlay::StateReader;
use crate::schema::{KeyRange, MetaCf, parse_bucket_id, parse_time_and_id};
use crate::stored::history::BucketHistory;
use crate::stored::{ChunkPage, GroupState, ManifestHeader, ManifestKind, PartPage, VersionHead, decode};
use crate::view::StateView;

/// The most records of each kind that are read.
const MAX_RECORDS_PER_KIND: usize = if cfg!(test) { 20 } else { 10_000 };
/// The most chunks and parts of deleted objects that are examined.
const MAX_GARBAGE_ENTRIES: usize = if cfg!(test) { 50 } else { 10_000 };

/// Evaluates `Query::SpaceUsage`.
pub(crate) fn measure_space_usage(view: &StateView<'_>) -> Result<SpaceUsage, MetaError> {
    let keys = view.keys;
    let GroupState { statistics, garbage_from_ms, .. } = view.load(&keys.group_state())?.unwrap_or_default();
    let mut usage = SpaceUsage { all_versions: MeasuredBytes::exact(statistics.object_bytes), ..SpaceUsage::default() };
    usage.old_versions = sum_sizes(view, &keys.whole_family_range(MetaCf::Versions), |key, value| {
        Ok(decode::<VersionHead>(value, key)?.size)
    })?;
    let mut deleted_bytes = 0u64;
    usage.history = sum_sizes(view, &keys.all_histories(), |key, value| {
        let bucket = parse_bucket_id(key).ok_or_else(|| MetaError::corrupt("bucket history", key))?;
        let BucketHistory { bytes, .. } = decode(value, key)?;
        if bytes == 0 || view.load_live_bucket(bucket)?.is_some() {
            return Ok(bytes);
        }
        deleted_bytes = deleted_bytes.saturating_add(bytes);
        Ok(0)
    })?;
    usage.deleted_buckets = MeasuredBytes { bytes: deleted_bytes, ..usage.history };
    // The counters avoid scanning ranges that hold only tombstones.
    if statistics.open_uploads > 0 {
        usage.uploads = sum_sizes(view, &keys.all_parts(), |key, value| Ok(decode::<PartRecord>(value, key)?.size))?;
    }
    if statistics.garbage_manifests > 0 {
        usage.garbage = measure_freeable_garbage_bytes(view, &keys.garbage_between(garbage_from_ms, UnixMillis::MAX))?;
    }
    Ok(usage)
}

/// Returns the bytes that collecting the manifests in `queue` frees. A copy shares the chunks of its source, so each
/// chunk counts once, and only if no object or upload needs it.
fn measure_freeable_garbage_bytes(view: &StateView<'_>, queue: &KeyRange) -> Result<MeasuredBytes, MetaError> {
    let mut contents = GarbageContents::default();
    let has_more = view.scan(queue, MAX_RECORDS_PER_KIND, |key, _| {
        let (_, id) = parse_time_and_id(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
        contents.add_manifest(view, ManifestId(id))
    })?;
    let hashes: Vec<[u8; 32]> = contents.chunk_lens.keys().copied().collect();
    let ChunkNeeds { is_needed, is_partial } = needed::flag_chunks_still_needed(view, &hashes)?;
    let freed = contents.chunk_lens.values().zip(is_needed).filter(|(_, is_needed)| !is_needed);
    let bytes = freed.map(|(len, _)| u64::from(*len)).fold(contents.inline_bytes, u64::saturating_add);
    Ok(MeasuredBytes { bytes, is_partial: is_partial || has_more || contents.is_partial })
}

/// The data that some manifests list, up to [`MAX_GARBAGE_ENTRIES`].
#[derive(Default)]
struct GarbageContents {
    chunk_lens: BTreeMap<[u8; 32], u32>,
    /// The parts that are stored in the metadata.
    inline_bytes: u64,
    entries: usize,
    is_partial: bool,
}

impl GarbageContents {
    fn add_manifest(&mut self, view: &StateView<'_>, id: ManifestId) -> Result<(), MetaError> {
        if !self.check_budget_or_mark_partial() {
            return Ok(());
        }
        let ManifestHeader { kind, .. } = view.load_required(&view.keys.manifest_header_key(id))?;
        let has_more = view.scan(&view.keys.manifest_pages(id), MAX_GARBAGE_ENTRIES, |key, value| {
            match kind {
                _ if !self.check_budget_or_mark_partial() => {}
                ManifestKind::Chunks => {
                    let ChunkPage(chunks) = decode(value, key)?;
                    self.entries += chunks.len();
                    self.chunk_lens.extend(chunks.iter().map(|chunk| (chunk.hash, chunk.len)));
                }
                ManifestKind::Parts { .. } => {
                    for part in decode::<PartPage>(value, key)?.0 {
                        self.entries += 1;
                        match part.body {
                            StoredBody::Manifest(child) => self.add_manifest(view, child)?,
                            _ => self.inline_bytes = self.inline_bytes.saturating_add(part.size),
                        }
                    }
                }
            }
            Ok(())
        })?;
        self.is_partial |= has_more;
        Ok(())
    }

    /// Whether more may be read. If not, records that something is left out.
    fn check_budget_or_mark_partial(&mut self) -> bool {
        self.is_partial |= self.entries >= MAX_GARBAGE_ENTRIES;
        !self.is_partial
    }
}

fn sum_sizes(
    view: &StateView<'_>,
    range: &KeyRange,
    mut size: impl FnMut(&[u8], &[u8]) -> Result<u64, MetaError>,
) -> Result<MeasuredBytes, MetaError> {
    let mut bytes = 0u64;
    let is_partial = view.scan(range, MAX_RECORDS_PER_KIND, |key, value| {
        bytes = bytes.saturating_add(size(key, value)?);
        Ok(())
    })?;
    Ok(MeasuredBytes { bytes, is_partial })
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::command::NewBody;
    use cairn_storage_api::meta::query::{Query, QueryResponse};

    use super::*;
    use crate::testing::{GroupRig, chunked_body};

    fn garbage_usage(rig: &GroupRig) -> MeasuredBytes {
        let QueryResponse::SpaceUsage(usage) = rig.query(Query::SpaceUsage) else { panic!("not the usage") };
        usage.garbage
    }

    #[test]
    fn a_shared_chunk_is_garbage_once_and_only_when_no_object_needs_it() {
        let mut rig = GroupRig::with_bucket();
        let source = rig.put_chunked_object("source", &[3, 4]);
        let (mut copy, size) = chunked_body(source, &[3]);
        if let NewBody::Chunks { id, .. } = &mut copy {
            *id = rig.next_manifest_id();
        }
        rig.put_object("copy", copy, size).unwrap();
        rig.delete_object("source").unwrap();
        assert_eq!(garbage_usage(&rig), MeasuredBytes::exact(4));
        rig.delete_object("copy").unwrap();
        assert_eq!(garbage_usage(&rig), MeasuredBytes::exact(3 + 4));
    }

    #[test]
    fn too_many_chunks_give_a_lower_bound() {
        let mut rig = GroupRig::with_bucket();
        for _ in 0..3 {
            rig.put_chunked_object("key", &[1; MAX_GARBAGE_ENTRIES]);
        }
        assert_eq!(garbage_usage(&rig), MeasuredBytes { bytes: MAX_GARBAGE_ENTRIES as u64, is_partial: true });
    }

    #[test]
    fn a_scan_that_reaches_its_limit_gives_a_lower_bound() {
        let mut rig = GroupRig::with_bucket();
        let bytes = 7 * MAX_RECORDS_PER_KIND as u64;
        for _ in 0..=MAX_RECORDS_PER_KIND {
            rig.put_chunked_object("key", &[3, 4]);
        }
        assert_eq!(garbage_usage(&rig), MeasuredBytes::exact(bytes));
        rig.delete_object("key").unwrap();
        assert_eq!(garbage_usage(&rig), MeasuredBytes { bytes, is_partial: true });
        rig.collect_all_garbage(1000, 0);
        assert_eq!(garbage_usage(&rig), MeasuredBytes::exact(0));
    }
}
