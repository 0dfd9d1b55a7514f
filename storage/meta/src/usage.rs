//! Measures the kinds of data that a group keeps, with scans of bounded length. Current objects need no scan.

use std::collections::BTreeMap;

use cairn_storage_api::meta::record::{Body, PartRecord};
use cairn_storage_api::meta::usage::{Measured, SpaceUsage};
use cairn_storage_base::types::{ManifestId, UnixMillis};

use crate::error::MetaError;
use crate::needed::{self, ChunkNeeds};
use crate::overlay::Read;
use crate::schema::{Cf, KeyRange, sealed_id, timed};
use crate::stored::history::History;
use crate::stored::{ChunkPage, GroupState, ManifestHeader, ManifestKind, PartPage, VersionHead, decode};
use crate::view::View;

/// The most records of each kind that are read.
const MAX_RECORDS: usize = if cfg!(test) { 20 } else { 10_000 };
/// The most chunks and parts of deleted objects that are examined.
const MAX_GARBAGE_ENTRIES: usize = if cfg!(test) { 50 } else { 10_000 };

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
        usage.garbage = measure_garbage(view, &keys.garbage_before(garbage_from_ms, UnixMillis::MAX))?;
    }
    Ok(usage)
}

/// Returns the bytes that collecting the manifests in `queue` frees. A copy shares the chunks of its source, so each
/// chunk counts once, and only if no object or upload needs it.
fn measure_garbage(view: &View<'_>, queue: &KeyRange) -> Result<Measured, MetaError> {
    let mut contents = Contents::default();
    let has_more = view.scan(queue, MAX_RECORDS, |key, _| {
        let (_, id) = timed(key).ok_or_else(|| MetaError::corrupt("garbage entry", key))?;
        contents.add(view, ManifestId(id))
    })?;
    let hashes: Vec<[u8; 32]> = contents.chunk_lens.keys().copied().collect();
    let ChunkNeeds { is_needed, is_partial } = needed::examine(view, &hashes)?;
    let freed = contents.chunk_lens.values().zip(is_needed).filter(|(_, is_needed)| !is_needed);
    let bytes = freed.map(|(len, _)| u64::from(*len)).fold(contents.inline_bytes, u64::saturating_add);
    Ok(Measured { bytes, is_partial: is_partial || has_more || contents.is_partial })
}

/// The data that some manifests list, up to [`MAX_GARBAGE_ENTRIES`].
#[derive(Default)]
struct Contents {
    chunk_lens: BTreeMap<[u8; 32], u32>,
    /// The parts that are stored in the metadata.
    inline_bytes: u64,
    entries: usize,
    is_partial: bool,
}

impl Contents {
    fn add(&mut self, view: &View<'_>, id: ManifestId) -> Result<(), MetaError> {
        if !self.has_budget() {
            return Ok(());
        }
        let ManifestHeader { kind, .. } = view.expect(&view.keys.manifest(id))?;
        let has_more = view.scan(&view.keys.pages(id), MAX_GARBAGE_ENTRIES, |key, value| {
            match kind {
                _ if !self.has_budget() => {}
                ManifestKind::Chunks => {
                    let ChunkPage(chunks) = decode(value, key)?;
                    self.entries += chunks.len();
                    self.chunk_lens.extend(chunks.iter().map(|chunk| (chunk.hash, chunk.len)));
                }
                ManifestKind::Parts { .. } => {
                    for part in decode::<PartPage>(value, key)?.0 {
                        self.entries += 1;
                        match part.body {
                            Body::Manifest(child) => self.add(view, child)?,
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
    fn has_budget(&mut self) -> bool {
        self.is_partial |= self.entries >= MAX_GARBAGE_ENTRIES;
        !self.is_partial
    }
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
    use cairn_storage_api::meta::command::NewBody;
    use cairn_storage_api::meta::query::{Answer, Query};

    use super::*;
    use crate::testing::{Rig, chunks};

    fn garbage(rig: &Rig) -> Measured {
        let Answer::SpaceUsage(usage) = rig.ask(Query::SpaceUsage) else { panic!("not the usage") };
        usage.garbage
    }

    #[test]
    fn a_shared_chunk_is_garbage_once_and_only_when_no_object_needs_it() {
        let mut rig = Rig::with_bucket();
        let source = rig.put_chunks("source", &[3, 4]);
        let (mut copy, size) = chunks(source, &[3]);
        if let NewBody::Chunks { id, .. } = &mut copy {
            *id = rig.id();
        }
        rig.put("copy", copy, size).unwrap();
        rig.delete("source").unwrap();
        assert_eq!(garbage(&rig), Measured::exact(4));
        rig.delete("copy").unwrap();
        assert_eq!(garbage(&rig), Measured::exact(3 + 4));
    }

    #[test]
    fn too_many_chunks_give_a_lower_bound() {
        let mut rig = Rig::with_bucket();
        for _ in 0..3 {
            rig.put_chunks("key", &[1; MAX_GARBAGE_ENTRIES]);
        }
        assert_eq!(garbage(&rig), Measured { bytes: MAX_GARBAGE_ENTRIES as u64, is_partial: true });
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
