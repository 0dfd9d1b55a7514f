//! Locates an object's bytes: resolves ranges and parts to the chunks of a one- or two-level manifest.

use cairn_storage_api::meta::query::{
    Answer, DeleteMarker, ObjectAnswer, ObjectPart, PartOfObject, Wanted, WantedBytes,
};
use cairn_storage_api::meta::record::{AnnotationSet, Body, ChunkSpan, VersionRecord, VersionSelector};
use cairn_storage_base::types::{BucketId, ManifestId};

use crate::error::MetaError;
use crate::list::{MAX_ENTRIES, text};
use crate::manifest::{Entry, page_of_part, placed};
use crate::overlay::Read;
use crate::schema::{KeyRange, PagePlace, page_place};
use crate::stored::{self, ChunkPage, InlineBody, ManifestHeader, ManifestKind, PartEntry, PartPage, Stored};
use crate::versions;
use crate::view::{Iter, View};

/// Bytes `first..=last`; empty if `first > last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Range {
    first: u64,
    last: u64,
}

impl Range {
    /// `size` bytes from `offset` on.
    fn at(offset: u64, size: u64) -> Self {
        if size == 0 {
            // An empty range needs `last < first`, so at offset 0 it starts at 1 to avoid underflow.
            return Self { first: offset.max(1), last: offset.max(1) - 1 };
        }
        Self { first: offset, last: offset.saturating_add(size - 1) }
    }
}

/// Returns a version of an object and the location of its requested bytes.
pub(crate) fn object(
    view: &View<'_>,
    place: (BucketId, &str),
    which: VersionSelector,
    wanted: Wanted,
    limit: usize,
) -> Result<Option<Box<ObjectAnswer>>, MetaError> {
    version(view, place, which)?.map(|record| object_of(view, record, wanted, limit)).transpose()
}

/// Returns `record` with the location of its requested bytes.
pub(crate) fn object_of(
    view: &View<'_>,
    record: VersionRecord,
    wanted: Wanted,
    limit: usize,
) -> Result<Box<ObjectAnswer>, MetaError> {
    let bytes = wanted_bytes(view, &record, wanted, limit)?;
    Ok(Box::new(ObjectAnswer { record, bytes }))
}

/// Evaluates `Query::Annotations`: lists a version's annotations.
pub(crate) fn annotations(
    view: &View<'_>,
    place: (BucketId, &str),
    which: VersionSelector,
    (prefix, after): (&str, &str),
    (wanted, limit): (Wanted, usize),
) -> Result<Answer, MetaError> {
    let (settings, record) = (view.settings(place.0)?, version(view, place, which)?);
    let marker = if record.is_none() { versions::marker(view, place, which)? } else { None };
    annotations_of(view, settings, (record, marker), (prefix, after), (wanted, limit))
}

/// Lists the annotations of `record`.
pub(crate) fn annotations_of(
    view: &View<'_>,
    settings: Option<u64>,
    (record, marker): (Option<VersionRecord>, Option<DeleteMarker>),
    (prefix, after): (&str, &str),
    (wanted, limit): (Wanted, usize),
) -> Result<Answer, MetaError> {
    let (mut entries, mut more) = (Vec::new(), false);
    if let Some(set) = record.as_ref().and_then(|record| AnnotationSet::of(&record.attributes)) {
        let name_at = view.keys.annotation(set.id, "").bytes.len();
        let next = view.keys.annotation(set.id, &format!("{after}\0")).bytes;
        more = view.scan(&view.keys.annotations_of(set.id, prefix).starting_at(next), limit, |key, value| {
            let record = stored::decode(value, key)?;
            let bytes = wanted_bytes(view, &record, wanted, MAX_ENTRIES)?;
            entries.push((text(key.get(name_at..).unwrap_or_default(), key)?, ObjectAnswer { record, bytes }));
            Ok(())
        })?;
    }
    Ok(Answer::Annotations { settings, record: record.map(Box::new), marker, entries, more })
}

/// Loads a version. Returns `None` for a delete marker.
fn version(
    view: &View<'_>,
    place: (BucketId, &str),
    which: VersionSelector,
) -> Result<Option<VersionRecord>, MetaError> {
    let Some(slot) = versions::slot(view, &view.keys, place, which)? else { return Ok(None) };
    let record: Option<VersionRecord> = view.load(&slot)?;
    Ok(record.filter(|record| !record.is_delete_marker()))
}

fn wanted_bytes(
    view: &View<'_>,
    record: &VersionRecord,
    wanted: Wanted,
    limit: usize,
) -> Result<WantedBytes, MetaError> {
    let size = record.size;
    let (range, part) = match wanted {
        Wanted::Nothing => return Ok(WantedBytes::Nothing),
        Wanted::All => (Some(Range::at(0, size)), None),
        Wanted::From(first) => ((first < size).then(|| Range { first, last: size - 1 }), None),
        Wanted::Between(first, last) => {
            ((first <= last && first < size).then(|| Range { first, last: last.min(size - 1) }), None)
        }
        Wanted::Suffix(length) => {
            let length = length.min(size);
            ((length > 0).then(|| Range::at(size - length, length)), None)
        }
        Wanted::Part(number) | Wanted::PartHead(number) => part(view, record, number)?.unzip(),
    };
    let Some(Range { first, last }) = range else { return Ok(WantedBytes::Unsatisfiable) };
    let part = part.flatten();
    if let Wanted::PartHead(_) = wanted {
        return Ok(WantedBytes::Chunks { spans: Vec::new(), first, last, part });
    }
    Ok(match &record.body {
        Body::Empty | Body::DeleteMarker => WantedBytes::Inline { bytes: bytes::Bytes::new(), first, last, part },
        Body::Inline(id) => {
            let body: InlineBody = view.expect(&view.keys.inline(*id))?;
            WantedBytes::Inline { bytes: body.0, first, last, part }
        }
        Body::Manifest(id) => {
            let spans = if first > last {
                Vec::new()
            } else {
                spans(view, &view.expect(&view.keys.manifest(*id))?, *id, first, last, limit)?
            };
            WantedBytes::Chunks { spans, first, last, part }
        }
    })
}

/// Returns the byte range of one part. A non-multipart object counts as its own part 1.
fn part(
    view: &View<'_>,
    record: &VersionRecord,
    number: u16,
) -> Result<Option<(Range, Option<PartOfObject>)>, MetaError> {
    let Some((id, count, index)) = composite(view, &record.body)? else {
        return Ok((number == 1).then(|| (Range::at(0, record.size), None)));
    };
    let Some(place) = page_of_part(&index, number) else { return Ok(None) };
    let page: PartPage = view.expect(&view.keys.page(id, place))?;
    let found = placed(place.offset, page.0).find(|(_, entry)| entry.number == number);
    Ok(found.map(|(offset, PartEntry { size, checksum, .. })| {
        (Range::at(offset, size), Some(PartOfObject { number, count, checksum }))
    }))
}

/// The id, part count and page index of a multipart object's manifest.
type Composite = (ManifestId, u16, Vec<(u16, PagePlace)>);

fn composite(view: &View<'_>, body: &Body) -> Result<Option<Composite>, MetaError> {
    let Body::Manifest(id) = body else { return Ok(None) };
    Ok(match view.expect::<ManifestHeader>(&view.keys.manifest(*id))?.kind {
        ManifestKind::Chunks => None,
        ManifestKind::Parts { count, index } => Some((*id, count, index)),
    })
}

/// Evaluates `Query::ObjectParts`: lists the parts of a completed multipart object.
pub(crate) fn object_parts(
    view: &View<'_>,
    place: (BucketId, &str),
    which: VersionSelector,
    after: u16,
    limit: usize,
) -> Result<Answer, MetaError> {
    let settings = view.settings(place.0)?;
    let record = match settings {
        Some(_) => version(view, place, which)?,
        None => None,
    };
    parts_of(view, settings, record, after, limit)
}

/// Lists the parts of `record`.
pub(crate) fn parts_of(
    view: &View<'_>,
    settings: Option<u64>,
    record: Option<VersionRecord>,
    after: u16,
    limit: usize,
) -> Result<Answer, MetaError> {
    let composite = match &record {
        Some(record) => composite(view, &record.body)?,
        None => None,
    };
    let record = record.map(Box::new);
    let Some((id, total, index)) = composite else {
        return Ok(Answer::ObjectParts { settings, record, parts: Vec::new(), more: false, total: 0 });
    };
    let start = page_of_part(&index, after).or_else(|| index.first().map(|(_, place)| *place));
    let mut parts = Vec::new();
    for (_, place) in index.iter().filter(|(_, place)| start.is_some_and(|start| place.entry >= start.entry)) {
        let page: PartPage = view.expect(&view.keys.page(id, *place))?;
        for PartEntry { number, size, checksum, .. } in page.0.into_iter().filter(|entry| entry.number > after) {
            if parts.len() == limit {
                return Ok(Answer::ObjectParts { settings, record, parts, more: true, total });
            }
            parts.push(ObjectPart { number, size, checksum });
        }
    }
    Ok(Answer::ObjectParts { settings, record, parts, more: false, total })
}

/// Evaluates `Query::Chunks`. Returns no chunks if the manifest is gone.
pub(crate) fn chunks(view: &View<'_>, id: ManifestId, offset: u64, limit: usize) -> Result<Answer, MetaError> {
    let header: Option<ManifestHeader> = view.load(&view.keys.manifest(id))?;
    Ok(Answer::Chunks(match header.filter(|header| offset < header.size) {
        Some(header) => spans(view, &header, id, offset, header.size - 1, limit)?,
        None => Vec::new(),
    }))
}

/// Returns at most `limit` contiguous chunks of a manifest that overlap `first..=last`. Stops at the first missing
/// chunk.
fn spans(
    view: &View<'_>,
    header: &ManifestHeader,
    id: ManifestId,
    first: u64,
    last: u64,
    limit: usize,
) -> Result<Vec<ChunkSpan>, MetaError> {
    let mut walk = Walk { view, last, limit, spans: Vec::new() };
    match header.kind {
        ManifestKind::Chunks => walk.chunks(id, 0, first)?,
        ManifestKind::Parts { .. } => walk.parts(id, first)?,
    }
    Ok(walk.spans)
}

struct Walk<'v> {
    view: &'v View<'v>,
    last: u64,
    limit: usize,
    spans: Vec<ChunkSpan>,
}

impl Walk<'_> {
    /// Collects the chunks of manifest `id`, starting at byte `from` of the manifest. `base` is the manifest's offset
    /// within the object.
    fn chunks(&mut self, id: ManifestId, base: u64, from: u64) -> Result<(), MetaError> {
        let range = self.view.keys.pages(id);
        let mut wanted = from;
        let mut pages = seek_page(self.view, id, from)?;
        while let Some((offset, page)) = next_page::<ChunkPage>(&mut pages, &range)? {
            if offset > wanted {
                break;
            }
            for (offset, chunk) in placed(offset, page.0) {
                let end = offset.saturating_add(chunk.size());
                if end <= wanted {
                    continue;
                }
                let offset = base.saturating_add(offset);
                if self.spans.len() == self.limit || offset > self.last {
                    return Ok(());
                }
                self.spans.push(chunk.at(offset));
                wanted = end;
            }
        }
        Ok(())
    }

    /// Collects the chunks of the parts in manifest `id`, starting at byte `from` of the object.
    fn parts(&mut self, id: ManifestId, from: u64) -> Result<(), MetaError> {
        let range = self.view.keys.pages(id);
        let mut wanted = from;
        let mut pages = seek_page(self.view, id, from)?;
        while let Some((offset, page)) = next_page::<PartPage>(&mut pages, &range)? {
            if offset > wanted {
                break;
            }
            for (offset, part) in placed(offset, page.0) {
                let end = offset.saturating_add(part.size);
                if end <= wanted {
                    continue;
                }
                if self.spans.len() == self.limit || offset > self.last {
                    return Ok(());
                }
                if let Body::Manifest(child) = part.body {
                    self.chunks(child, offset, wanted.saturating_sub(offset))?;
                }
                wanted = end;
                // A gap within a part also ends the scan.
                let reached = self.spans.last().map_or(0, |span| span.offset.saturating_add(u64::from(span.len)));
                if reached < end {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Returns an iterator at the manifest page that contains byte `offset`, or outside the manifest if there is none.
fn seek_page<'v>(view: &'v View<'_>, id: ManifestId, offset: u64) -> Result<Iter<'v>, MetaError> {
    let mut iter = view.iter(&view.keys.pages(id))?;
    if offset > 0 {
        iter.seek_for_prev(view.keys.page(id, PagePlace { offset, entry: u32::MAX }).bytes);
    }
    Ok(iter)
}

/// Returns the page at the iterator and advances it; `None` if the iterator is outside `range`.
fn next_page<P: Stored>(iter: &mut Iter<'_>, range: &KeyRange) -> Result<Option<(u64, P)>, MetaError> {
    let Some((key, value)) = iter.item() else {
        iter.status()?;
        return Ok(None);
    };
    if key < range.from.as_slice() || key >= range.to.as_slice() {
        return Ok(None);
    }
    let place = page_place(key).ok_or_else(|| MetaError::corrupt(P::TYPE_NAME, key))?;
    let page = stored::decode(value, key)?;
    iter.next();
    Ok(Some((place.offset, page)))
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
