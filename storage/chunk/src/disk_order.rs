//! Lists a store's chunks in the order of their records, so that reading all of them does not seek for each one.
//!
//! The index is ordered by id, so the listing follows the record headers in each segment instead. Damage can hide a
//! record from it. A segment that yields fewer chunks than the index counts for it is therefore noted, and one final
//! scan of the index lists the chunks that were missed.

use std::collections::BTreeMap;
use std::io;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_base::types::ChunkId;
use serde::{Deserialize, Serialize};

use crate::format::{FIRST_RECORD_OFFSET, RecordHeader, record_len};
use crate::index::RecordLocation;
use crate::scan::{read_record_header, read_segment_header};
use crate::shared::ChunkStoreState;
use crate::store::{ChunkStat, ChunkStore};

/// The maximum number of index entries that one step of the final scan reads.
const INDEX_PAGE_LEN: usize = 256;

/// A position in a listing in disk order. It stays valid across restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskOrderCursor {
    /// The segment and offset at which the listing ends. Later records were written after it began.
    end: (u64, u64),
    /// The lowest number of a segment that is not yet begun.
    next_segment: u64,
    current: Option<SegmentCursor>,
    /// The segments in which chunks may have been missed, each with the offset up to which its headers were read.
    incomplete: BTreeMap<u64, u64>,
    /// The last index entry that the final scan has examined.
    after: Option<ChunkId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SegmentCursor {
    number: u64,
    offset: u64,
    /// The offset below which `unseen` has counted every chunk.
    end: u64,
    /// The segment's chunks when it was begun, less those found since. Concurrent changes can only leave it too high.
    unseen: u64,
}

/// The result of one step of a listing in disk order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskOrderStep {
    Chunk(ChunkId, ChunkStat),
    /// The cursor advanced without finding a chunk.
    Skipped,
    Finished,
}

impl ChunkStore {
    /// Begins a listing in disk order. It yields every chunk that is stored now and is neither deleted nor rewritten
    /// meanwhile, including damaged ones.
    pub fn disk_order_cursor(&self) -> DiskOrderCursor {
        let RecordLocation { segment, offset } = *self.shared.committed.lock();
        DiskOrderCursor { end: (segment, offset), ..DiskOrderCursor::default() }
    }

    /// Advances `cursor` by a bounded amount of work. Blocking. Fails if the index cannot be read.
    pub fn next_in_disk_order(&self, cursor: &mut DiskOrderCursor) -> Result<DiskOrderStep, DiskError> {
        match cursor.current.or_else(|| cursor.begin_segment(&self.shared)) {
            Some(segment) => cursor.next_record(&self.shared, segment),
            None => cursor.next_missed_chunk(&self.shared),
        }
    }
}

impl DiskOrderCursor {
    fn covers(&self, at: RecordLocation) -> bool {
        (at.segment, at.offset) < self.end
    }

    fn begin_segment(&self, shared: &ChunkStoreState) -> Option<SegmentCursor> {
        let number = shared
            .segments
            .numbers_to_check(self.next_segment, 1)
            .numbers
            .pop()
            .filter(|number| *number <= self.end.0)?;
        // Read the position before the count, so that the count includes every chunk below it.
        let committed = *shared.committed.lock();
        let end = if committed.segment == number { committed.offset } else { u64::MAX };
        Some(SegmentCursor {
            number,
            offset: FIRST_RECORD_OFFSET,
            end,
            unseen: shared.segments.live_totals(number).chunks,
        })
    }

    fn next_record(
        &mut self,
        shared: &ChunkStoreState,
        mut segment: SegmentCursor,
    ) -> Result<DiskOrderStep, DiskError> {
        let at = RecordLocation { segment: segment.number, offset: segment.offset };
        let has_more = segment.unseen > 0 && segment.offset < segment.end;
        let mut step = DiskOrderStep::Skipped;
        let next = match has_more.then(|| read_header_at(shared, at)) {
            Some(Ok(Some(header))) => {
                metrics::counter!("cairn_index_entries_read_total").increment(1);
                if let Some(entry) = shared.index.get(&header.id)?.filter(|entry| entry.location == at) {
                    segment.unseen -= 1;
                    if self.covers(at) {
                        step = DiskOrderStep::Chunk(header.id, entry.into());
                    }
                }
                Some(at.offset + record_len(header.len))
            }
            Some(Ok(None)) => next_data_page(shared, at),
            // After a read error the final scan lists the rest of the segment, and reading those chunks reports it.
            Some(Err(_)) | None => None,
        };
        if next.is_none() && segment.unseen > 0 {
            self.incomplete.insert(at.segment, at.offset);
        }
        self.next_segment = at.segment.saturating_add(1);
        self.current = next.map(|offset| SegmentCursor { offset, ..segment });
        Ok(step)
    }

    fn next_missed_chunk(&mut self, shared: &ChunkStoreState) -> Result<DiskOrderStep, DiskError> {
        if self.incomplete.is_empty() {
            return Ok(DiskOrderStep::Finished);
        }
        let page = shared.index.list(self.after.as_ref(), INDEX_PAGE_LEN)?;
        metrics::counter!("cairn_index_entries_read_total").increment(page.len() as u64);
        if page.is_empty() {
            return Ok(DiskOrderStep::Finished);
        }
        for (id, entry) in page {
            self.after = Some(id);
            let at = entry.location;
            if let Some(scanned_to) = self.incomplete.get(&at.segment).filter(|_| self.covers(at)) {
                let was_listed = at.offset < *scanned_to
                    && matches!(read_header_at(shared, at), Ok(Some(header)) if header.id == id);
                return Ok(if was_listed { DiskOrderStep::Skipped } else { DiskOrderStep::Chunk(id, entry.into()) });
            }
        }
        Ok(DiskOrderStep::Skipped)
    }
}

/// Reads the header of the record at `at`; `None` if no record begins there.
fn read_header_at(shared: &ChunkStoreState, at: RecordLocation) -> io::Result<Option<RecordHeader>> {
    let file = shared.segments.open_file(at.segment)?;
    let segment = read_segment_header(&*file)?.ok_or(io::ErrorKind::InvalidData)?;
    read_record_header(&*file, &segment.salt, at.offset)
}

/// Returns the offset of the first page after `at` that may hold data; `None` at the end of the file or after an error.
fn next_data_page(shared: &ChunkStoreState, at: RecordLocation) -> Option<u64> {
    let file = shared.segments.open_file(at.segment).ok()?;
    let data = file.next_data(at.offset.checked_add(SEGMENT_PAGE_LEN)?).ok()??;
    (data < file.end().ok()?).then_some(data - data % SEGMENT_PAGE_LEN)
}
