//! One file of a [`MemoryVolume`](super::volume::MemoryVolume): what the page cache holds, what the disk holds, and
//! the space that it occupies.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use rand::Rng;

pub const PAGE_LEN: u64 = 4096;

/// Whether a read or write goes through the page cache, or bypasses it with `O_DIRECT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoMode {
    Buffered,
    Direct,
}

type Page = Arc<[u8; PAGE_LEN as usize]>;

/// The contents of a file. A missing page is a hole.
#[derive(Clone, Default)]
struct FileImage {
    len: u64,
    pages: BTreeMap<u64, Page>,
}

#[derive(Clone, Default)]
pub struct VolumeFile {
    current: FileImage,
    durable: FileImage,
    /// The pages that the next sync makes durable, each with the mode of its last change.
    dirty: BTreeMap<u64, IoMode>,
    /// The pages that a failed sync marked clean. They exist only in the page cache until they are written again.
    dropped: BTreeSet<u64>,
    /// Whether each page occupies space, because it was written or preallocated.
    is_allocated: Vec<bool>,
    allocated_pages: u64,
}

impl VolumeFile {
    pub fn len(&self) -> u64 {
        self.current.len
    }

    pub fn allocated_pages(&self) -> u64 {
        self.allocated_pages
    }

    pub fn read(&self, offset: u64, len: u64, mode: IoMode) -> Vec<u8> {
        let end = offset.saturating_add(len).min(self.current.len);
        let mut out = Vec::with_capacity(usize::try_from(end.saturating_sub(offset)).unwrap_or(0));
        for (page, range) in page_ranges(offset..end) {
            let reads_disk = mode == IoMode::Direct && self.dropped.contains(&page);
            let image = if reads_disk { &self.durable } else { &self.current };
            match image.pages.get(&page) {
                Some(bytes) => out.extend_from_slice(&bytes[range]),
                None => out.resize(out.len() + range.len(), 0),
            }
        }
        out
    }

    /// Returns the first offset from `offset` on that holds data. Preallocated pages count as holes, as in ext4 and XFS.
    pub fn find_data(&self, offset: u64) -> Option<u64> {
        let (page, _) = self.current.pages.range(offset / PAGE_LEN..).next()?;
        Some(offset.max(page * PAGE_LEN)).filter(|start| *start < self.current.len)
    }

    /// Returns the first offset from `offset` on that is in a hole or at the end, unless `offset` is outside the file.
    pub fn find_hole(&self, offset: u64) -> Option<u64> {
        let page = (offset / PAGE_LEN..).find(|page| !self.current.pages.contains_key(page))?;
        (offset < self.current.len).then(|| (page * PAGE_LEN).clamp(offset, self.current.len))
    }

    /// Writes as much of `data` as fits into the file's own pages and `free_pages` more. Returns the bytes written.
    pub fn write(&mut self, offset: u64, data: &[u8], mode: IoMode, free_pages: u64) -> usize {
        let max_pages = self.allocated_pages + free_pages;
        let mut written = 0;
        for (page, range) in page_ranges(offset..offset + data.len() as u64) {
            if self.allocated_pages == max_pages && !self.has_allocated(page) {
                break;
            }
            self.set_allocated(page..page + 1, true);
            let part = &data[written..written + range.len()];
            let bytes = self.current.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE_LEN as usize]));
            Arc::make_mut(bytes)[range].copy_from_slice(part);
            self.mark_dirty(page, mode);
            written += part.len();
            self.grow_to(offset + written as u64);
        }
        written
    }

    pub fn grow_to(&mut self, len: u64) {
        self.current.len = self.current.len.max(len);
    }

    pub fn truncate(&mut self, len: u64) {
        self.punch_hole(len..u64::MAX);
        self.current.len = len;
    }

    /// Frees the whole pages in the byte range, and zeroes the partial ones.
    pub fn punch_hole(&mut self, range: Range<u64>) {
        let end = range.end.min(self.is_allocated.len() as u64 * PAGE_LEN);
        self.set_allocated(range.start.div_ceil(PAGE_LEN)..end / PAGE_LEN, false);
        let written_end = self.current.pages.last_key_value().map_or(0, |(page, _)| (page + 1) * PAGE_LEN);
        for (page, inner) in page_ranges(range.start..end.min(written_end)) {
            if inner.len() as u64 == PAGE_LEN {
                if self.current.pages.remove(&page).is_some() {
                    // A hole changes only metadata, which no failed writeback drops.
                    self.mark_dirty(page, IoMode::Direct);
                }
            } else if let Some(bytes) = self.current.pages.get_mut(&page) {
                Arc::make_mut(bytes)[inner].fill(0);
                self.mark_dirty(page, IoMode::Buffered);
            }
        }
    }

    /// Preallocates the byte range, unless that takes more than `free_pages`. Returns whether it did.
    pub fn try_allocate(&mut self, range: Range<u64>, free_pages: u64) -> bool {
        let pages = range.start / PAGE_LEN..range.end.div_ceil(PAGE_LEN);
        let fits = pages.end - pages.start <= free_pages
            || pages.clone().filter(|page| !self.has_allocated(*page)).count() as u64 <= free_pages;
        if fits {
            self.set_allocated(pages, true);
        }
        fits
    }

    /// Stops counting the space of a file that has lost its name.
    pub fn release_space(&mut self) {
        self.is_allocated.fill(false);
        self.allocated_pages = 0;
    }

    /// Makes the dirty pages and the length durable.
    pub fn sync(&mut self) {
        for page in std::mem::take(&mut self.dirty).into_keys() {
            copy_page(&self.current, &mut self.durable, page);
        }
        self.durable.len = self.current.len;
    }

    /// Fails the writeback of all or some buffered pages. As in Linux, they stay readable but are no longer dirty.
    pub fn fail_sync(&mut self, rng: &mut impl Rng) {
        let chance = [0.5, 1.0][rng.random_range(0..2)];
        let failed = self.dirty.extract_if(.., |_, mode| *mode == IoMode::Buffered && rng.random_bool(chance));
        self.dropped.extend(failed.map(|(page, _)| page));
    }

    /// Evicts the clean pages from the page cache, which reveals what a failed sync has left on the disk.
    pub fn evict_clean_pages(&mut self) {
        for page in std::mem::take(&mut self.dropped) {
            copy_page(&self.durable, &mut self.current, page);
        }
    }

    /// Persists a random subset of the dirty pages, and perhaps the length, as the kernel may at any time.
    pub fn write_back_some(&mut self, rng: &mut impl Rng) {
        let chance = [0.0, 0.5, 1.0][rng.random_range(0..3)];
        for (page, _) in self.dirty.extract_if(.., |_, _| rng.random_bool(chance)) {
            copy_page(&self.current, &mut self.durable, page);
        }
        if rng.random() {
            self.durable.len = self.current.len;
        }
    }

    /// Loses all that is not durable.
    pub fn cut_power(&mut self) {
        let len = self.durable.len;
        self.durable.pages.retain(|page, _| page * PAGE_LEN < len);
        self.current = self.durable.clone();
        self.dirty.clear();
        self.dropped.clear();
        for page in self.current.pages.keys().copied().collect::<Vec<_>>() {
            self.set_allocated(page..page + 1, true);
        }
    }

    fn mark_dirty(&mut self, page: u64, mode: IoMode) {
        self.dropped.remove(&page);
        self.dirty.insert(page, mode);
    }

    fn has_allocated(&self, page: u64) -> bool {
        self.is_allocated.get(page as usize) == Some(&true)
    }

    fn set_allocated(&mut self, pages: Range<u64>, is_allocated: bool) {
        if pages.is_empty() {
            return;
        }
        self.is_allocated.resize(self.is_allocated.len().max(pages.end as usize), false);
        let flags = &mut self.is_allocated[pages.start as usize..pages.end as usize];
        if flags.contains(&true) {
            self.allocated_pages -= flags.iter().filter(|flag| **flag).count() as u64;
        }
        flags.fill(is_allocated);
        self.allocated_pages += if is_allocated { pages.end - pages.start } else { 0 };
    }
}

fn copy_page(from: &FileImage, to: &mut FileImage, page: u64) {
    match from.pages.get(&page) {
        Some(bytes) => to.pages.insert(page, bytes.clone()),
        None => to.pages.remove(&page),
    };
}

/// Returns the pages that a byte range covers, each with the covered range within the page.
fn page_ranges(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let Range { start, end } = range;
    let pages = if start < end { start / PAGE_LEN..end.div_ceil(PAGE_LEN) } else { 0..0 };
    pages.map(move |page| {
        let from = start.max(page * PAGE_LEN) - page * PAGE_LEN;
        let to = end.min((page + 1) * PAGE_LEN) - page * PAGE_LEN;
        (page, usize::try_from(from).unwrap_or(0)..usize::try_from(to).unwrap_or(0))
    })
}
