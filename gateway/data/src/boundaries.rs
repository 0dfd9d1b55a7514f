//! Content-defined chunking: finds the chunk boundaries of a body with FastCDC. Pure.
//!
//! The parameters are a format. Chunks stay readable if one changes, but new uploads no longer share them. For an
//! average of A bytes, a chunk has from A/4 to 4A bytes, and the masks are those of FastCDC 2020 at normalization level
//! 1. The search restarts every [`WINDOW`] bytes of a chunk, so an upload needs no buffer to look ahead.
//!
//! One PUT or part has at most 16,384 chunks, so after about 15,000 the writer splits the rest at fixed offsets.

use cairn_storage_base::types::{AverageChunk, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY};
use fastcdc::v2020::{Normalization, cut, select_masks};

/// The number of bytes that one search covers. It divides every minimum length, and the length of an upload buffer.
pub(crate) const WINDOW: usize = 16 << 10;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Boundaries {
    average: usize,
    /// The masks for positions before and after the average length.
    masks: (u64, u64),
}

impl Boundaries {
    pub(crate) fn new(average: AverageChunk) -> Self {
        Self { average: average.bytes(), masks: select_masks(average.bytes(), Normalization::Level1) }
    }

    pub(crate) fn max_len(self) -> usize {
        self.average * 4
    }

    /// Returns the length at which a chunk that has `len` bytes must be searched next.
    pub(crate) fn next_search(self, len: usize) -> usize {
        (len.max(self.average / 4) / WINDOW + 1) * WINDOW
    }

    /// Searches the last `window` of a chunk of `len` bytes. Returns how many of its bytes belong to the next chunk, if
    /// it contains a boundary.
    pub(crate) fn search(self, len: usize, window: &[u8]) -> Option<usize> {
        let mask = if len <= self.average { self.masks.0 } else { self.masks.1 };
        let (_, kept) = cut(window, 0, WINDOW, WINDOW, mask, mask, mask << 1, mask << 1);
        window.len().checked_sub(kept).filter(|rest| *rest > 0)
    }
}

/// Whether a body that has `chunks` chunks can afford another of any length, with `remaining` bytes to come. If not,
/// long chunks at fixed offsets hold the rest.
pub(crate) fn can_afford_short_chunk(remaining: u64, chunks: usize) -> bool {
    remaining.div_ceil(MAX_CHUNK_LEN as u64 / 2) < MAX_CHUNKS_PER_BODY.saturating_sub(chunks) as u64
}
