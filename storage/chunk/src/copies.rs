//! Blocking reads of a chunk's copy on this disk, which may be deleted concurrently or turn out to be corrupt.
//!
//! A copy that cannot be read is kept until a good one replaces it. It is queued for repair, and does not stop the
//! scrub.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::layout::BLOCK;
use cairn_storage_base::types::ChunkId;
use cairn_storage_base::{descriptors, runtime};
use tokio::sync::{mpsc, oneshot};

use crate::commit::Op;
use crate::damage::all_blocks;
use crate::format::checksums;
use crate::index::{Entry, Location};
use crate::maintenance;
use crate::read::{self, Fault, Verified};
use crate::segments::Segments;
use crate::shared::Shared;

/// How many times a read looks up a chunk that keeps being deleted or replaced.
const ROUNDS: usize = 4;

/// Access to the chunk copies on one disk, from a thread that may block.
pub struct Copies {
    pub shared: Arc<Shared>,
    pub ops: mpsc::Sender<Op>,
}

/// The state of an existing copy that a put has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copy {
    /// The copy is intact and still indexed.
    Good(Location),
    /// The copy was deleted or replaced meanwhile.
    Gone,
    /// The copy is corrupt or unreadable. The put must replace it.
    Bad(Location),
}

enum Failed {
    /// The copy was deleted or replaced meanwhile.
    Gone,
    /// The copy's segment file was deleted, or is truncated before the copy.
    Missing,
    Corrupt,
    Unreadable(String),
    /// No descriptor was free to open the segment.
    Busy,
}

impl Copies {
    /// Reads and verifies a range of a chunk's bytes.
    pub fn read(&self, id: &ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let read = |entry: &Entry| {
            if range.start > range.end || range.end > entry.len {
                return Err(DiskError::Refused(format!("invalid range: the chunk has {} bytes", entry.len)));
            }
            let blocks = all_blocks(range.end) & !all_blocks(range.start - range.start % BLOCK as u32);
            Ok(self.attempt(id, entry, blocks, |segments| read::read_range(segments, entry, range.clone())))
        };
        self.with_entry(id, read).map(|(_, pieces)| pieces)
    }

    /// Fully verifies a chunk and returns its location. A copy that verifies no longer counts as corrupt.
    pub fn verify(&self, id: &ChunkId) -> Result<(Location, Verified), DiskError> {
        let verify = |entry: &Entry| {
            // Check the file first: one that was deleted but is still open reads correctly until the next restart.
            self.check_segment(id, entry)?;
            self.attempt(id, entry, 0, |segments| read::verify(segments, id, entry))
        };
        let (at, verified) = self.with_entry(id, |entry| Ok(verify(entry)))?;
        if verified == Verified::Whole {
            self.shared.segments.corrupt.remove(id, at);
        }
        Ok((at, verified))
    }

    /// Verifies the copy that `entry` describes against `data`, the chunk's bytes.
    pub fn check(&self, id: &ChunkId, entry: &Entry, data: &[Bytes]) -> Copy {
        maintenance::check_segment(&self.shared, entry.location.segment);
        if self.shared.segments.damage(id, entry).is_some() || checksums(data) != entry.checksums {
            return Copy::Bad(entry.location);
        }
        match self.attempt(id, entry, 0, |segments| read::check(segments, entry)) {
            Ok(()) => Copy::Good(entry.location),
            Err(Failed::Gone) => Copy::Gone,
            Err(Failed::Missing | Failed::Corrupt | Failed::Unreadable(_) | Failed::Busy) => Copy::Bad(entry.location),
        }
    }

    /// Fails if the copy's segment was deleted, or ends before the copy does.
    fn check_segment(&self, id: &ChunkId, entry: &Entry) -> Result<(), Failed> {
        maintenance::check_segment(&self.shared, entry.location.segment);
        match self.shared.segments.damage(id, entry) {
            Some(damage) if damage.is_gone(entry.len) => Err(Failed::Missing),
            Some(damage) if damage.lost_segment.is_some() => Err(Failed::Corrupt),
            _ => Ok(()),
        }
    }

    fn with_entry<T>(
        &self,
        id: &ChunkId,
        read: impl Fn(&Entry) -> Result<Result<T, Failed>, DiskError>,
    ) -> Result<(Location, T), DiskError> {
        for _ in 0..ROUNDS {
            let entry = self.shared.index.get(id)?.ok_or(DiskError::NotFound)?;
            match read(&entry)? {
                Ok(found) => return Ok((entry.location, found)),
                Err(Failed::Gone) => {}
                Err(Failed::Missing) => return Err(DiskError::NotFound),
                Err(Failed::Corrupt) => return Err(DiskError::Corrupt),
                Err(Failed::Busy) => break,
                Err(Failed::Unreadable(why)) => return Err(DiskError::Unreadable(why)),
            }
        }
        Err(DiskError::Busy)
    }

    /// Reads a copy, with one retry. A copy that is still indexed and fails verification twice is recorded as corrupt.
    /// A failure in `blocks` that are already known to be bad is not retried.
    fn attempt<T>(
        &self,
        id: &ChunkId,
        entry: &Entry,
        blocks: u128,
        read: impl Fn(&Segments) -> Result<T, Fault>,
    ) -> Result<T, Failed> {
        let segments = &self.shared.segments;
        if let Ok(found) = read(segments) {
            return Ok(found);
        }
        // Garbage collection removes the entry before it punches the record, so a concurrent drop shows here.
        match self.shared.index.get(id) {
            Ok(Some(now)) if now.location == entry.location => {}
            Ok(_) => return Err(Failed::Gone),
            Err(error) => return Err(Failed::Unreadable(error.to_string())),
        }
        self.check_segment(id, entry)?;
        if segments.corrupt.get(id, entry.location).is_some_and(|known| known & blocks != 0) {
            return Err(Failed::Corrupt);
        }
        let exists = match read(segments) {
            Ok(found) => return Ok(found),
            Err(Fault::Corrupt) => self.mark_corrupt(id, entry.location, read::bad_blocks(segments, entry), None),
            Err(Fault::WrongHash) => {
                // Any block may be the wrong one. Inverting all checksums keeps every block from being served, even
                // after a restart.
                let inverted = entry.checksums.iter().map(|checksum| !checksum).collect();
                self.mark_corrupt(id, entry.location, all_blocks(entry.len), Some(inverted))
            }
            Err(Fault::Unreadable(error)) if descriptors::is_exhaustion(&error) => return Err(Failed::Busy),
            Err(Fault::Unreadable(error)) => {
                self.shared.metrics.unreadable.increment(1);
                tracing::warn!(disk = %self.shared.options.label, chunk = %id, %error, "failed to read a chunk");
                return Err(Failed::Unreadable(error.to_string()));
            }
        };
        Err(if exists { Failed::Corrupt } else { Failed::Gone })
    }

    /// Records a corrupt copy. Returns false if it was deleted or replaced meanwhile.
    pub fn mark_corrupt(&self, id: &ChunkId, at: Location, bad_blocks: u128, checksums: Option<Box<[u32]>>) -> bool {
        let (answer, answered) = oneshot::channel();
        if runtime::block_on(self.ops.send(Op::MarkCorrupt { id: *id, at, bad_blocks, checksums, answer })).is_err() {
            return true;
        }
        !matches!(runtime::block_on(answered), Ok(Ok(false)))
    }
}
