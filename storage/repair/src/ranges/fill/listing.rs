//! Lists many spans of ids on another disk, page by page.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use cairn_storage_api::client::{DiskError, MAX_PIECES_PER_CALL, RangeService};
use cairn_storage_api::status::PieceStat;
use cairn_storage_base::types::ChunkId;

/// The most pieces in one page.
pub const PAGE_LEN: usize = 2_048;

/// The spans that remain to be listed, each with the caller's index of its row.
pub struct SpanListing {
    spans: VecDeque<(usize, RangeInclusive<ChunkId>)>,
}

impl SpanListing {
    /// Starts a listing. The spans must not overlap, and must be ordered by row.
    pub fn new(spans: Vec<(usize, RangeInclusive<ChunkId>)>) -> Self {
        Self { spans: spans.into() }
    }

    /// Returns the first row that has not been listed to its end.
    pub fn first_unfinished_row(&self) -> Option<usize> {
        self.spans.front().map(|(row, _)| *row)
    }

    /// Lists the next pieces, each with its row.
    pub async fn next_page(&mut self, disk: &dyn RangeService) -> Result<Vec<(usize, PieceStat)>, DiskError> {
        let spans: Vec<_> = self.spans.iter().take(MAX_PIECES_PER_CALL).map(|(_, span)| span.clone()).collect();
        let requested = spans.len();
        let pieces = disk.list_spans(spans, PAGE_LEN as u32).await?;
        let mut page = Vec::with_capacity(pieces.len());
        let mut finished_spans = 0;
        for piece in pieces {
            let mut spans = self.spans.iter().enumerate().take(requested).skip(finished_spans);
            let Some((index, (row, _))) = spans.find(|(_, (_, span))| span.contains(&piece.id)) else {
                return Err(DiskError::Refused(format!("the disk listed copy or shard {} out of order", piece.id)));
            };
            finished_spans = index;
            page.push((*row, piece));
        }
        let last = page.last().filter(|_| page.len() >= PAGE_LEN).map(|(_, piece)| piece.id);
        self.spans.drain(..if last.is_some() { finished_spans } else { requested });
        if let Some(last) = last
            && let Some((row, span)) = self.spans.pop_front()
            && last < *span.end()
        {
            self.spans.push_front((row, next_id(last)..=*span.end()));
        }
        Ok(page)
    }
}

/// Returns the id with the next hash. The hash must not be the greatest.
fn next_id(mut id: ChunkId) -> ChunkId {
    for byte in id.hash.iter_mut().rev() {
        *byte = byte.wrapping_add(1);
        if *byte != 0 {
            break;
        }
    }
    id
}
