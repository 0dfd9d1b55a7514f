//! Finds the whole chunks within a range of a manifest, which a copy can share. Queries and commands both use it.

use std::ops::Range;

use cairn_storage_api::meta::record::{Body, ChunkEntry, Shareable};
use cairn_storage_base::types::{MAX_CHUNKS_PER_BODY, ManifestId};

use crate::error::MetaError;
use crate::manifest::{Entry, placed};
use crate::overlay::Read;
use crate::schema::{Keys, PagePlace};
use crate::stored::{ChunkPage, ManifestHeader, ManifestKind, PartPage};

/// Returns the chunks of manifest `id` that lie entirely within `range`. Returns `None` if there are none, if one
/// manifest cannot list them all, or if nothing references the manifest any more.
pub(crate) fn find(
    db: &impl Read,
    keys: &Keys,
    id: ManifestId,
    range: &Range<u64>,
) -> Result<Option<(Shareable, Vec<ChunkEntry>)>, MetaError> {
    let header = db.load::<ManifestHeader>(&keys.manifest(id))?;
    let Some(header) = header.filter(|header| header.holders > 0) else { return Ok(None) };
    // The chunk manifests that overlap the range, each with its offsets in the body.
    let (mut lists, mut part) = (Vec::new(), None);
    match &header.kind {
        ManifestKind::Chunks => lists.push((id, 0..header.size)),
        ManifestKind::Parts { index, .. } => {
            let first = index.partition_point(|(_, place)| place.offset <= range.start).saturating_sub(1);
            for (_, place) in index.iter().skip(first).take_while(|(_, place)| place.offset < range.end) {
                let slot = keys.page(id, *place);
                let PartPage(page) = db.load(&slot)?.ok_or_else(|| MetaError::corrupt("page of parts", &slot.bytes))?;
                for (offset, entry) in placed(place.offset, page) {
                    let Body::Manifest(child) = entry.body else { continue };
                    let extent = offset..offset.saturating_add(entry.size);
                    if extent == *range {
                        let child = db.load::<ManifestHeader>(&keys.manifest(child))?;
                        part = child.and_then(|child| child.digests).map(|digests| (digests, entry.checksum));
                    }
                    if extent.start < range.end && range.start < extent.end {
                        lists.push((child, extent));
                    }
                }
            }
        }
    }
    let (mut chunks, mut covered) = (Vec::new(), None::<Range<u64>>);
    for (list, extent) in lists {
        let (mut offset, mut entry) = (extent.start, 0_u32);
        while offset < extent.end.min(range.end) {
            let slot = keys.page(list, PagePlace { offset: offset - extent.start, entry });
            let page = db.load::<ChunkPage>(&slot)?.filter(|page| !page.0.is_empty());
            for chunk in page.ok_or_else(|| MetaError::corrupt("page of chunks", &slot.bytes))?.0 {
                let end = offset.saturating_add(chunk.size());
                if range.start <= offset && end <= range.end {
                    covered.get_or_insert(offset..end).end = end;
                    chunks.push(chunk);
                }
                (offset, entry) = (end, entry.saturating_add(1));
            }
            if chunks.len() > MAX_CHUNKS_PER_BODY {
                return Ok(None);
            }
        }
    }
    Ok(covered.map(|range| (Shareable { range, chunks: chunks.len() as u32, part }, chunks)))
}
