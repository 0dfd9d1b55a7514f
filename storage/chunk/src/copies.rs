//! Blocking reads of a chunk's copy on this disk, which may be deleted concurrently or turn out to be corrupt.
//!
//! A copy that cannot be read is kept until a good one replaces it. It is queued for repair, and does not stop the
//! scrub.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::layout::CHECKSUM_BLOCK_LEN;
use cairn_storage_base::types::ChunkId;
use cairn_storage_base::{descriptors, runtime};
use tokio::sync::{mpsc, oneshot};

use crate::commit::CommitOp;
use crate::damage::all_blocks_mask;
use crate::format::block_checksums;
use crate::index::{ChunkIndexEntry, RecordLocation};
use crate::maintenance;
use crate::read::{self, ReadFault, VerifiedCopy};
use crate::segments::SegmentTable;
use crate::shared::ChunkStoreState;

/// How many times a read looks up a chunk that keeps being deleted or replaced.
const MAX_LOOKUP_ATTEMPTS: usize = 4;

/// Access to the chunk copies on one disk, from a thread that may block.
pub struct CopyReader {
    pub shared: Arc<ChunkStoreState>,
    pub ops: mpsc::Sender<CommitOp>,
}

/// The state of an existing copy that a put has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExistingCopy {
    /// The copy is intact and still indexed.
    Good(RecordLocation),
    /// The copy was deleted or replaced meanwhile.
    Gone,
    /// The copy is corrupt or unreadable. The put must replace it.
    Bad(RecordLocation),
}

enum CopyReadError {
    /// The copy was deleted or replaced meanwhile.
    Gone,
    /// The copy's segment file was deleted, or is truncated before the copy.
    Missing,
    Corrupt,
    Unreadable(String),
    /// No descriptor was free to open the segment.
    Busy,
}

impl CopyReader {
    /// Reads and verifies a range of a chunk's bytes.
    pub fn read_verified_range(&self, id: &ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let read = |entry: &ChunkIndexEntry| {
            if range.start > range.end || range.end > entry.len {
                return Err(DiskError::Refused(format!("invalid range: the chunk has {} bytes", entry.len)));
            }
            let blocks =
                all_blocks_mask(range.end) & !all_blocks_mask(range.start - range.start % CHECKSUM_BLOCK_LEN as u32);
            Ok(self.read_with_retry_or_mark_corrupt(id, entry, blocks, |segments| {
                read::read_range(segments, entry, range.clone())
            }))
        };
        self.look_up_and_read_retrying_if_moved(id, read).map(|(_, pieces)| pieces)
    }

    /// Fully verifies a chunk and returns its location. A copy that verifies no longer counts as corrupt.
    pub fn verify(&self, id: &ChunkId) -> Result<(RecordLocation, VerifiedCopy), DiskError> {
        let verify = |entry: &ChunkIndexEntry| {
            // Check the file first: one that was deleted but is still open reads correctly until the next restart.
            self.require_segment_holds_copy(id, entry)?;
            self.read_with_retry_or_mark_corrupt(id, entry, 0, |segments| {
                read::verify_copy_and_headers(segments, id, entry)
            })
        };
        let (at, verified) = self.look_up_and_read_retrying_if_moved(id, |entry| Ok(verify(entry)))?;
        if verified == VerifiedCopy::Intact {
            self.shared.segments.corrupt.remove(id, at);
        }
        Ok((at, verified))
    }

    /// Verifies the copy that `entry` describes against `data`, the chunk's bytes.
    pub fn verify_copy_or_mark_corrupt(&self, id: &ChunkId, entry: &ChunkIndexEntry, data: &[Bytes]) -> ExistingCopy {
        maintenance::detect_and_record_segment_loss(&self.shared, entry.location.segment);
        if self.shared.segments.known_damage(id, entry).is_some() || block_checksums(data) != entry.checksums {
            return ExistingCopy::Bad(entry.location);
        }
        match self.read_with_retry_or_mark_corrupt(id, entry, 0, |segments| read::verify_checksums(segments, entry)) {
            Ok(()) => ExistingCopy::Good(entry.location),
            Err(CopyReadError::Gone) => ExistingCopy::Gone,
            Err(
                CopyReadError::Missing | CopyReadError::Corrupt | CopyReadError::Unreadable(_) | CopyReadError::Busy,
            ) => ExistingCopy::Bad(entry.location),
        }
    }

    /// Fails if the copy's segment was deleted, or ends before the copy does.
    fn require_segment_holds_copy(&self, id: &ChunkId, entry: &ChunkIndexEntry) -> Result<(), CopyReadError> {
        maintenance::detect_and_record_segment_loss(&self.shared, entry.location.segment);
        match self.shared.segments.known_damage(id, entry) {
            Some(damage) if damage.is_gone(entry.len) => Err(CopyReadError::Missing),
            Some(damage) if damage.lost_segment.is_some() => Err(CopyReadError::Corrupt),
            _ => Ok(()),
        }
    }

    fn look_up_and_read_retrying_if_moved<T>(
        &self,
        id: &ChunkId,
        read: impl Fn(&ChunkIndexEntry) -> Result<Result<T, CopyReadError>, DiskError>,
    ) -> Result<(RecordLocation, T), DiskError> {
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let entry = self.shared.index.get(id)?.ok_or(DiskError::NotFound)?;
            match read(&entry)? {
                Ok(value) => return Ok((entry.location, value)),
                Err(CopyReadError::Gone) => {}
                Err(CopyReadError::Missing) => return Err(DiskError::NotFound),
                Err(CopyReadError::Corrupt) => return Err(DiskError::Corrupt),
                Err(CopyReadError::Busy) => break,
                Err(CopyReadError::Unreadable(reason)) => return Err(DiskError::Unreadable(reason)),
            }
        }
        Err(DiskError::Busy)
    }

    /// Reads a copy, with one retry. A copy that is still indexed and fails verification twice is recorded as corrupt.
    /// A failure in `blocks` that are already known to be bad is not retried.
    fn read_with_retry_or_mark_corrupt<T>(
        &self,
        id: &ChunkId,
        entry: &ChunkIndexEntry,
        blocks: u128,
        read: impl Fn(&SegmentTable) -> Result<T, ReadFault>,
    ) -> Result<T, CopyReadError> {
        let segments = &self.shared.segments;
        if let Ok(value) = read(segments) {
            return Ok(value);
        }
        // Garbage collection removes the entry before it punches the record, so a concurrent drop shows here.
        match self.shared.index.get(id) {
            Ok(Some(current)) if current.location == entry.location => {}
            Ok(_) => return Err(CopyReadError::Gone),
            Err(error) => return Err(CopyReadError::Unreadable(error.to_string())),
        }
        self.require_segment_holds_copy(id, entry)?;
        if segments.corrupt.bad_blocks(id, entry.location).is_some_and(|known_bad| known_bad & blocks != 0) {
            return Err(CopyReadError::Corrupt);
        }
        let exists = match read(segments) {
            Ok(value) => return Ok(value),
            Err(ReadFault::Corrupt) => {
                self.mark_corrupt(id, entry.location, read::find_bad_blocks(segments, entry), None)
            }
            Err(ReadFault::WrongHash) => {
                // Any block may be the wrong one. Inverting all checksums keeps every block from being served, even
                // after a restart.
                let inverted = entry.checksums.iter().map(|checksum| !checksum).collect();
                self.mark_corrupt(id, entry.location, all_blocks_mask(entry.len), Some(inverted))
            }
            Err(ReadFault::Unreadable(error)) if descriptors::is_fd_exhaustion(&error) => {
                return Err(CopyReadError::Busy);
            }
            Err(ReadFault::Unreadable(error)) => {
                self.shared.metrics.unreadable.increment(1);
                tracing::warn!(disk = %self.shared.options.label, chunk = %id, %error, "failed to read a chunk");
                return Err(CopyReadError::Unreadable(error.to_string()));
            }
        };
        Err(if exists { CopyReadError::Corrupt } else { CopyReadError::Gone })
    }

    /// Records a corrupt copy. Returns false if it was deleted or replaced meanwhile.
    pub fn mark_corrupt(
        &self,
        id: &ChunkId,
        at: RecordLocation,
        bad_blocks: u128,
        checksums: Option<Box<[u32]>>,
    ) -> bool {
        let (responder, response) = oneshot::channel();
        if runtime::block_on(self.ops.send(CommitOp::MarkCorrupt { id: *id, at, bad_blocks, checksums, responder }))
            .is_err()
        {
            return true;
        }
        !matches!(runtime::block_on(response), Ok(Ok(false)))
    }
}
