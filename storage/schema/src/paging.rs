//! Splits the entries of a manifest into pages. No I/O.
//!
//! A manifest's entries never change once written. A chunk manifest lists the chunks of a body. A parts manifest lists,
//! and holds references to, the bodies of an upload's parts or of successive appends; it may grow at its end while only
//! one version references it. A reader finds the page for an offset with one seek.

use cairn_storage_api::meta::record::ChunkEntry;

use crate::PagePosition;
use crate::stored::PartEntry;

/// Entries per page: small enough that a range read decodes little, large enough that a body of gigabytes has few
/// pages.
pub const ENTRIES_PER_PAGE: usize = 256;

/// An entry of a manifest's page: a chunk or a part.
pub trait ManifestEntry: Clone {
    /// The number of body bytes that the entry covers.
    fn size(&self) -> u64;
}

impl ManifestEntry for ChunkEntry {
    fn size(&self) -> u64 {
        u64::from(self.len)
    }
}

impl ManifestEntry for PartEntry {
    fn size(&self) -> u64 {
        self.size
    }
}

/// Splits `entries` into pages, each with its position.
pub fn split_into_pages<E: ManifestEntry>(entries: &[E]) -> impl Iterator<Item = (PagePosition, &[E])> {
    let mut next = PagePosition { offset: 0, entry: 0 };
    entries.chunks(ENTRIES_PER_PAGE).map(move |page| {
        let position = next;
        next.offset = page.iter().fold(next.offset, |offset, entry| offset.saturating_add(entry.size()));
        next.entry = next.entry.saturating_add(u32::try_from(page.len()).unwrap_or(u32::MAX));
        (position, page)
    })
}

/// Pairs each entry of a page with the offset of its first byte, given the page's offset `start`.
pub fn with_offsets<E: ManifestEntry>(start: u64, page: Vec<E>) -> impl Iterator<Item = (u64, E)> {
    let mut next = start;
    page.into_iter().map(move |entry| {
        let offset = next;
        next = next.saturating_add(entry.size());
        (offset, entry)
    })
}

/// Returns the position of the page that would contain part `number`, if any.
pub fn find_page_for_part(index: &[(u16, PagePosition)], number: u16) -> Option<PagePosition> {
    let after = index.partition_point(|(first, _)| *first <= number);
    index.get(after.checked_sub(1)?).map(|(_, position)| *position)
}
