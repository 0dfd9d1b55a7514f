//! Finds the whole chunks within a range of a manifest, which a copy can share. Queries and commands both use it.

use std::ops::Range;

use cairn_storage_api::meta::record::{ChunkEntry, ShareableChunks, StoredBody};
use cairn_storage_base::types::{MAX_CHUNKS_PER_BODY, ManifestId};

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::paging::{ManifestEntry, with_offsets};
use crate::schema::{KeyBuilder, PagePosition};
use crate::stored::{ChunkPage, ManifestHeader, ManifestKind, PartPage};

/// Returns the chunks of manifest `id` that lie entirely within `range`. Returns `None` if there are none, if one
/// manifest cannot list them all, or if nothing references the manifest any more.
pub(crate) fn find_shareable_chunks(
    db: &impl StateReader,
    keys: &KeyBuilder,
    id: ManifestId,
    range: &Range<u64>,
) -> Result<Option<(ShareableChunks, Vec<ChunkEntry>)>, MetaError> {
    let header = db.load::<ManifestHeader>(&keys.manifest_header_key(id))?;
    let Some(header) = header.filter(|header| header.holders > 0) else { return Ok(None) };
    // The chunk manifests that overlap the range, each with its offsets in the body.
    let mut chunk_manifests = Vec::new();
    let mut part = None;
    match &header.kind {
        ManifestKind::Chunks => chunk_manifests.push((id, 0..header.size)),
        ManifestKind::Parts { index, .. } => {
            let first =
                index.partition_point(|(_, page_position)| page_position.offset <= range.start).saturating_sub(1);
            for (_, page_position) in
                index.iter().skip(first).take_while(|(_, page_position)| page_position.offset < range.end)
            {
                let db_key = keys.manifest_page(id, *page_position);
                let PartPage(page) =
                    db.load(&db_key)?.ok_or_else(|| MetaError::corrupt("page of parts", &db_key.bytes))?;
                for (offset, entry) in with_offsets(page_position.offset, page) {
                    let StoredBody::Manifest(child) = entry.body else { continue };
                    let extent = offset..offset.saturating_add(entry.size);
                    if extent == *range {
                        let child = db.load::<ManifestHeader>(&keys.manifest_header_key(child))?;
                        part = child.and_then(|child| child.digests).map(|digests| (digests, entry.checksum));
                    }
                    if extent.start < range.end && range.start < extent.end {
                        chunk_manifests.push((child, extent));
                    }
                }
            }
        }
    }
    let mut chunks = Vec::new();
    let mut covered = None::<Range<u64>>;
    for (manifest_id, extent) in chunk_manifests {
        let mut offset = extent.start;
        let mut entry = 0_u32;
        while offset < extent.end.min(range.end) {
            let db_key = keys.manifest_page(manifest_id, PagePosition { offset: offset - extent.start, entry });
            let page = db.load::<ChunkPage>(&db_key)?.filter(|page| !page.0.is_empty());
            for chunk in page.ok_or_else(|| MetaError::corrupt("page of chunks", &db_key.bytes))?.0 {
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
    Ok(covered.map(|range| (ShareableChunks { range, chunks: chunks.len() as u32, part }, chunks)))
}
