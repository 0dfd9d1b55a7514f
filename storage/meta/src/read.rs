//! Locates an object's bytes: resolves ranges and parts to the chunks of a one- or two-level manifest.

use cairn_storage_api::meta::query::{
    ByteSelection, DeleteMarker, LocatedBytes, LocatedObject, ObjectPart, QueryResponse, SelectedPart,
};
use cairn_storage_api::meta::record::{AnnotationSet, ChunkSpan, StoredBody, VersionRecord, VersionSelector};
use cairn_storage_base::types::ManifestId;

use crate::error::MetaError;
use crate::list::{MAX_RESULT_ENTRIES, decode_key_text};
use crate::object_ref::ObjectRef;
use crate::overlay::StateReader;
use crate::paging::{ManifestEntry, find_page_for_part, with_offsets};
use crate::schema::{KeyRange, PagePosition, parse_page_position};
use crate::stored::{self, ChunkPage, InlineBody, ManifestHeader, ManifestKind, PartEntry, PartPage, StoredValue};
use crate::versions;
use crate::view::{CancellableIter, StateView};

/// Bytes `first..=last`; empty if `first > last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct InclusiveSpan {
    first: u64,
    last: u64,
}

impl InclusiveSpan {
    /// `size` bytes from `offset` on.
    fn from_offset_and_size(offset: u64, size: u64) -> Self {
        if size == 0 {
            // An empty range needs `last < first`, so at offset 0 it starts at 1 to avoid underflow.
            return Self { first: offset.max(1), last: offset.max(1) - 1 };
        }
        Self { first: offset, last: offset.saturating_add(size - 1) }
    }
}

/// Returns a version of an object and the location of its requested bytes.
pub(crate) fn load_and_locate_object(
    view: &StateView<'_>,
    object: ObjectRef<'_>,
    selector: VersionSelector,
    requested: ByteSelection,
    limit: usize,
) -> Result<Option<Box<LocatedObject>>, MetaError> {
    load_non_marker_version(view, object, selector)?
        .map(|record| with_located_bytes(view, record, requested, limit))
        .transpose()
}

/// Returns `record` with the location of its requested bytes.
pub(crate) fn with_located_bytes(
    view: &StateView<'_>,
    record: VersionRecord,
    requested: ByteSelection,
    limit: usize,
) -> Result<Box<LocatedObject>, MetaError> {
    let bytes = locate_bytes(view, &record, requested, limit)?;
    Ok(Box::new(LocatedObject { record, bytes }))
}

/// Selects a page of a version's annotations.
#[derive(Clone, Copy)]
pub(crate) struct AnnotationListing<'a> {
    pub prefix: &'a str,
    /// The name after which the page starts.
    pub after: &'a str,
    /// The bytes to locate in each annotation.
    pub requested: ByteSelection,
    pub limit: usize,
}

/// Evaluates `Query::Annotations`: lists a version's annotations.
pub(crate) fn query_annotations(
    view: &StateView<'_>,
    object: ObjectRef<'_>,
    selector: VersionSelector,
    listing: AnnotationListing<'_>,
) -> Result<QueryResponse, MetaError> {
    let settings = view.settings_epoch(object.bucket)?;
    let record = load_non_marker_version(view, object, selector)?;
    let marker = if record.is_none() { versions::find_delete_marker(view, object, selector)? } else { None };
    list_annotations(view, settings, record, marker, listing)
}

/// Lists the annotations of `record`.
pub(crate) fn list_annotations(
    view: &StateView<'_>,
    settings: Option<u64>,
    record: Option<VersionRecord>,
    marker: Option<DeleteMarker>,
    listing: AnnotationListing<'_>,
) -> Result<QueryResponse, MetaError> {
    let AnnotationListing { prefix, after, requested, limit } = listing;
    let mut entries = Vec::new();
    let mut more = false;
    if let Some(set) = record.as_ref().and_then(|record| AnnotationSet::from_attributes(&record.attributes)) {
        let name_offset = view.keys.annotation(set.id, "").bytes.len();
        let next = view.keys.annotation(set.id, &format!("{after}\0")).bytes;
        more =
            view.scan(&view.keys.annotation_prefix_range(set.id, prefix).starting_at(next), limit, |key, value| {
                let record = stored::decode(value, key)?;
                let bytes = locate_bytes(view, &record, requested, MAX_RESULT_ENTRIES)?;
                entries.push((
                    decode_key_text(key.get(name_offset..).unwrap_or_default(), key)?,
                    LocatedObject { record, bytes },
                ));
                Ok(())
            })?;
    }
    Ok(QueryResponse::Annotations { settings, record: record.map(Box::new), marker, entries, more })
}

/// Loads a version. Returns `None` for a delete marker.
fn load_non_marker_version(
    view: &StateView<'_>,
    object: ObjectRef<'_>,
    selector: VersionSelector,
) -> Result<Option<VersionRecord>, MetaError> {
    let Some(db_key) = versions::candidate_version_db_key(view, &view.keys, object, selector)? else { return Ok(None) };
    let record: Option<VersionRecord> = view.load(&db_key)?;
    Ok(record.filter(|record| !record.is_delete_marker()))
}

fn locate_bytes(
    view: &StateView<'_>,
    record: &VersionRecord,
    requested: ByteSelection,
    limit: usize,
) -> Result<LocatedBytes, MetaError> {
    let size = record.size;
    let (range, part) = match requested {
        ByteSelection::Nothing => return Ok(LocatedBytes::Nothing),
        ByteSelection::All => (Some(InclusiveSpan::from_offset_and_size(0, size)), None),
        ByteSelection::From(first) => ((first < size).then(|| InclusiveSpan { first, last: size - 1 }), None),
        ByteSelection::Between(first, last) => {
            ((first <= last && first < size).then(|| InclusiveSpan { first, last: last.min(size - 1) }), None)
        }
        ByteSelection::Suffix(length) => {
            let length = length.min(size);
            ((length > 0).then(|| InclusiveSpan::from_offset_and_size(size - length, length)), None)
        }
        ByteSelection::Part(number) | ByteSelection::PartHead(number) => locate_part(view, record, number)?.unzip(),
    };
    let Some(InclusiveSpan { first, last }) = range else { return Ok(LocatedBytes::Unsatisfiable) };
    let part = part.flatten();
    if let ByteSelection::PartHead(_) = requested {
        return Ok(LocatedBytes::Chunks { spans: Vec::new(), first, last, part });
    }
    Ok(match &record.body {
        StoredBody::Empty | StoredBody::DeleteMarker => {
            LocatedBytes::Inline { bytes: bytes::Bytes::new(), first, last, part }
        }
        StoredBody::Inline(id) => {
            let body: InlineBody = view.load_required(&view.keys.inline_body(*id))?;
            LocatedBytes::Inline { bytes: body.0, first, last, part }
        }
        StoredBody::Manifest(id) => {
            let spans = if first > last {
                Vec::new()
            } else {
                collect_chunk_spans(
                    view,
                    &view.load_required(&view.keys.manifest_header_key(*id))?,
                    *id,
                    first,
                    last,
                    limit,
                )?
            };
            LocatedBytes::Chunks { spans, first, last, part }
        }
    })
}

/// Returns the byte range of one part. A non-multipart object counts as its own part 1.
fn locate_part(
    view: &StateView<'_>,
    record: &VersionRecord,
    number: u16,
) -> Result<Option<(InclusiveSpan, Option<SelectedPart>)>, MetaError> {
    let Some((id, count, index)) = load_parts_index(view, &record.body)? else {
        return Ok((number == 1).then(|| (InclusiveSpan::from_offset_and_size(0, record.size), None)));
    };
    let Some(page_position) = find_page_for_part(&index, number) else { return Ok(None) };
    let page: PartPage = view.load_required(&view.keys.manifest_page(id, page_position))?;
    let part_entry = with_offsets(page_position.offset, page.0).find(|(_, entry)| entry.number == number);
    Ok(part_entry.map(|(offset, PartEntry { size, checksum, .. })| {
        (InclusiveSpan::from_offset_and_size(offset, size), Some(SelectedPart { number, count, checksum }))
    }))
}

/// The id, part count and page index of a multipart object's manifest.
type PartsIndex = (ManifestId, u16, Vec<(u16, PagePosition)>);

fn load_parts_index(view: &StateView<'_>, body: &StoredBody) -> Result<Option<PartsIndex>, MetaError> {
    let StoredBody::Manifest(id) = body else { return Ok(None) };
    Ok(match view.load_required::<ManifestHeader>(&view.keys.manifest_header_key(*id))?.kind {
        ManifestKind::Chunks => None,
        ManifestKind::Parts { count, index } => Some((*id, count, index)),
    })
}

/// Evaluates `Query::ObjectParts`: lists the parts of a completed multipart object.
pub(crate) fn query_object_parts(
    view: &StateView<'_>,
    object: ObjectRef<'_>,
    selector: VersionSelector,
    after: u16,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let settings = view.settings_epoch(object.bucket)?;
    let record = match settings {
        Some(_) => load_non_marker_version(view, object, selector)?,
        None => None,
    };
    list_object_parts(view, settings, record, after, limit)
}

/// Lists the parts of `record`.
pub(crate) fn list_object_parts(
    view: &StateView<'_>,
    settings: Option<u64>,
    record: Option<VersionRecord>,
    after: u16,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let parts_index = match &record {
        Some(record) => load_parts_index(view, &record.body)?,
        None => None,
    };
    let record = record.map(Box::new);
    let Some((id, total, index)) = parts_index else {
        return Ok(QueryResponse::ObjectParts { settings, record, parts: Vec::new(), more: false, total: 0 });
    };
    let start = find_page_for_part(&index, after).or_else(|| index.first().map(|(_, page_position)| *page_position));
    let mut parts = Vec::new();
    for (_, page_position) in
        index.iter().filter(|(_, page_position)| start.is_some_and(|start| page_position.entry >= start.entry))
    {
        let page: PartPage = view.load_required(&view.keys.manifest_page(id, *page_position))?;
        for PartEntry { number, size, checksum, .. } in page.0.into_iter().filter(|entry| entry.number > after) {
            if parts.len() == limit {
                return Ok(QueryResponse::ObjectParts { settings, record, parts, more: true, total });
            }
            parts.push(ObjectPart { number, size, checksum });
        }
    }
    Ok(QueryResponse::ObjectParts { settings, record, parts, more: false, total })
}

/// Evaluates `Query::Chunks`. Returns no chunks if the manifest is gone.
pub(crate) fn query_chunks(
    view: &StateView<'_>,
    id: ManifestId,
    offset: u64,
    limit: usize,
) -> Result<QueryResponse, MetaError> {
    let header: Option<ManifestHeader> = view.load(&view.keys.manifest_header_key(id))?;
    Ok(QueryResponse::Chunks(match header.filter(|header| offset < header.size) {
        Some(header) => collect_chunk_spans(view, &header, id, offset, header.size - 1, limit)?,
        None => Vec::new(),
    }))
}

/// Returns at most `limit` contiguous chunks of a manifest that overlap `first..=last`. Stops at the first missing
/// chunk.
fn collect_chunk_spans(
    view: &StateView<'_>,
    header: &ManifestHeader,
    id: ManifestId,
    first: u64,
    last: u64,
    limit: usize,
) -> Result<Vec<ChunkSpan>, MetaError> {
    let mut collector = SpanCollector { view, last, limit, spans: Vec::new() };
    match header.kind {
        ManifestKind::Chunks => collector.collect_chunks(id, 0, first)?,
        ManifestKind::Parts { .. } => collector.collect_parts(id, first)?,
    }
    Ok(collector.spans)
}

struct SpanCollector<'v> {
    view: &'v StateView<'v>,
    last: u64,
    limit: usize,
    spans: Vec<ChunkSpan>,
}

impl SpanCollector<'_> {
    /// Collects the chunks of manifest `id`, starting at byte `from` of the manifest. `base` is the manifest's offset
    /// within the object.
    fn collect_chunks(&mut self, id: ManifestId, base: u64, from: u64) -> Result<(), MetaError> {
        let range = self.view.keys.manifest_pages(id);
        let mut next_offset = from;
        let mut pages = seek_page(self.view, id, from)?;
        while let Some((offset, page)) = next_page::<ChunkPage>(&mut pages, &range)? {
            if offset > next_offset {
                break;
            }
            for (offset, chunk) in with_offsets(offset, page.0) {
                let end = offset.saturating_add(chunk.size());
                if end <= next_offset {
                    continue;
                }
                let offset = base.saturating_add(offset);
                if self.spans.len() == self.limit || offset > self.last {
                    return Ok(());
                }
                self.spans.push(chunk.to_span(offset));
                next_offset = end;
            }
        }
        Ok(())
    }

    /// Collects the chunks of the parts in manifest `id`, starting at byte `from` of the object.
    fn collect_parts(&mut self, id: ManifestId, from: u64) -> Result<(), MetaError> {
        let range = self.view.keys.manifest_pages(id);
        let mut next_offset = from;
        let mut pages = seek_page(self.view, id, from)?;
        while let Some((offset, page)) = next_page::<PartPage>(&mut pages, &range)? {
            if offset > next_offset {
                break;
            }
            for (offset, part) in with_offsets(offset, page.0) {
                let end = offset.saturating_add(part.size);
                if end <= next_offset {
                    continue;
                }
                if self.spans.len() == self.limit || offset > self.last {
                    return Ok(());
                }
                if let StoredBody::Manifest(child) = part.body {
                    self.collect_chunks(child, offset, next_offset.saturating_sub(offset))?;
                }
                next_offset = end;
                // A gap within a part also ends the scan.
                let covered_end = self.spans.last().map_or(0, |span| span.offset.saturating_add(u64::from(span.len)));
                if covered_end < end {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Returns an iterator at the manifest page that contains byte `offset`, or outside the manifest if there is none.
fn seek_page<'v>(view: &'v StateView<'_>, id: ManifestId, offset: u64) -> Result<CancellableIter<'v>, MetaError> {
    let mut iter = view.iter(&view.keys.manifest_pages(id))?;
    if offset > 0 {
        iter.seek_for_prev(view.keys.manifest_page(id, PagePosition { offset, entry: u32::MAX }).bytes);
    }
    Ok(iter)
}

/// Returns the page at the iterator and advances it; `None` if the iterator is outside `range`.
fn next_page<P: StoredValue>(iter: &mut CancellableIter<'_>, range: &KeyRange) -> Result<Option<(u64, P)>, MetaError> {
    let Some((key, value)) = iter.item() else {
        iter.status()?;
        return Ok(None);
    };
    if key < range.from.as_slice() || key >= range.to.as_slice() {
        return Ok(None);
    }
    let page_position = parse_page_position(key).ok_or_else(|| MetaError::corrupt(P::TYPE_NAME, key))?;
    let page = stored::decode(value, key)?;
    iter.next();
    Ok(Some((page_position.offset, page)))
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
