//! Content-defined chunking: finds the chunk boundaries of a body with FastCDC. Pure.
//!
//! The parameters are a format. Chunks stay readable if one changes, but new uploads no longer share them. For an
//! average of A bytes, a chunk has from A/4 to 4A bytes, and the masks are those of FastCDC 2020 at normalization level
//! 1. The search restarts every [`SEARCH_WINDOW_LEN`] bytes of a chunk, so an upload needs no buffer to look ahead.
//!
//! One PUT or part has at most 16,384 chunks, so after about 15,000 the writer splits the rest at fixed offsets.

use cairn_storage_base::types::{AverageChunkSize, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY};
use fastcdc::v2020::{Normalization, cut, select_masks};

/// The number of bytes that one search covers. It divides every minimum length, and the length of an upload buffer.
pub(crate) const SEARCH_WINDOW_LEN: usize = 16 << 10;

#[derive(Debug, Clone, Copy)]
pub(crate) struct BoundaryFinder {
    average_len: usize,
    /// The masks for positions before and after the average length.
    masks: (u64, u64),
}

impl BoundaryFinder {
    pub(crate) fn new(average: AverageChunkSize) -> Self {
        Self { average_len: average.bytes(), masks: select_masks(average.bytes(), Normalization::Level1) }
    }

    pub(crate) fn max_chunk_len(self) -> usize {
        self.average_len * 4
    }

    /// Returns the length at which a chunk that has `len` bytes must be searched next.
    pub(crate) fn next_search_len(self, len: usize) -> usize {
        (len.max(self.average_len / 4) / SEARCH_WINDOW_LEN + 1) * SEARCH_WINDOW_LEN
    }

    /// Searches the last `window` of a chunk of `len` bytes. Returns how many of its bytes belong to the next chunk, if
    /// it contains a boundary.
    pub(crate) fn find_boundary(self, len: usize, window: &[u8]) -> Option<usize> {
        let mask = if len <= self.average_len { self.masks.0 } else { self.masks.1 };
        let (_, cut_offset) = cut(window, 0, SEARCH_WINDOW_LEN, SEARCH_WINDOW_LEN, mask, mask, mask << 1, mask << 1);
        window.len().checked_sub(cut_offset).filter(|rest| *rest > 0)
    }
}

/// Whether a body that has `chunk_count` chunks can afford another of any length, with `remaining` bytes to come. If
/// not, long chunks at fixed offsets hold the rest.
pub(crate) fn can_afford_short_chunk(remaining: u64, chunk_count: usize) -> bool {
    remaining.div_ceil(MAX_CHUNK_LEN as u64 / 2) < MAX_CHUNKS_PER_BODY.saturating_sub(chunk_count) as u64
}
