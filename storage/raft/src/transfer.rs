//! The spool file of an incoming snapshot. It collects the frames until all have arrived, so an interrupted transfer
//! changes nothing. Frames may arrive in any order and more than once: each is written at its own offset, so none waits
//! in memory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use cairn_storage_api::meta::StoreError;
use cairn_storage_base::durable;
use rustix::fs::{FallocateFlags, fallocate};
use serde::{Deserialize, Serialize};

use crate::store::SnapshotFrames;

/// The maximum frame size, in bytes.
const MAX_FRAME_BYTES: u32 = 16 << 20;
/// The bytes of the length that precedes each frame. Offsets include them, so this is part of the protocol.
const FRAME_HEADER_LEN: u64 = 4;
/// How far beyond the first missing byte a frame may start. This allows 550 MB/s at a round trip of 30 ms.
pub(crate) const MAX_SNAPSHOT_WINDOW: u64 = 16 << 20;
/// The maximum number of frames beyond the first missing one.
const MAX_FRAMES_AHEAD: usize = 4096;
/// The spool is flushed, and later freed, in steps of this many bytes.
const SPOOL_STEP_BYTES: u64 = 16 << 20;

/// Returns the distance from a frame's offset to that of the next.
pub(crate) fn spooled_len(frame: &[u8]) -> u64 {
    FRAME_HEADER_LEN + frame.len() as u64
}

/// The frames that a receiver has, by their offsets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SpoolProgress {
    first_missing: u64,
    ahead: BTreeSet<u64>,
}

impl SpoolProgress {
    pub(crate) fn has_frame_at(&self, offset: u64) -> bool {
        offset < self.first_missing || self.ahead.contains(&offset)
    }
}

/// A snapshot that is being received.
pub(crate) struct SnapshotSpool {
    transfer: u64,
    path: PathBuf,
    file: File,
    progress: SpoolProgress,
    /// The number and the digest of the frames before the first missing one.
    frames: u64,
    digest: SnapshotHasher,
    unflushed_bytes: u64,
    written_at: Instant,
}

/// The frame count and digest that the receiver must have at the end of a snapshot transfer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotTotals {
    pub(crate) frames: u64,
    pub(crate) digest: [u8; 32],
}

/// BLAKE3 of a snapshot's frames and their lengths.
#[derive(Default)]
pub(crate) struct SnapshotHasher(Box<blake3::Hasher>);

impl SnapshotHasher {
    pub(crate) fn update(&mut self, frame: &[u8]) {
        self.0.update(&(frame.len() as u64).to_le_bytes()).update(frame);
    }

    pub(crate) fn finish(&self) -> [u8; 32] {
        *self.0.finalize().as_bytes()
    }
}

impl SnapshotSpool {
    /// Creates the file at `path` that buffers the frames of a transfer. Blocks the thread.
    pub(crate) fn create(path: PathBuf, transfer: u64) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create_new(true).open(&path)?;
        let (progress, digest) = Default::default();
        Ok(Self { transfer, path, file, progress, frames: 0, digest, unflushed_bytes: 0, written_at: Instant::now() })
    }

    /// Whether this is the given transfer, with exactly `frames` frames received.
    pub(crate) fn has_frame_count(&self, transfer: u64, frames: u64) -> bool {
        self.transfer == transfer && self.frames == frames
    }

    /// Returns the frames received, if this is the given transfer.
    pub(crate) fn progress(&self, transfer: u64) -> Option<&SpoolProgress> {
        (self.transfer == transfer).then_some(&self.progress)
    }

    pub(crate) fn first_missing(&self) -> u64 {
        self.progress.first_missing
    }

    /// Returns the time since the last new frame.
    pub(crate) fn idle_for(&self) -> Duration {
        self.written_at.elapsed()
    }

    /// Writes a frame, unless it has arrived before. After an error, the spool must be dropped. Blocks the thread.
    pub(crate) fn write_frame(&mut self, offset: u64, frame: &[u8]) -> io::Result<()> {
        if self.progress.has_frame_at(offset) {
            return Ok(());
        }
        if offset - self.first_missing() > MAX_SNAPSHOT_WINDOW || self.progress.ahead.len() > MAX_FRAMES_AHEAD {
            return Err(io::Error::other("a snapshot frame is too far ahead of a missing one"));
        }
        let len = u32::try_from(frame.len()).ok().filter(|len| *len <= MAX_FRAME_BYTES);
        let len = len.ok_or_else(|| {
            io::Error::other(format!("a snapshot frame is too large (limit {MAX_FRAME_BYTES} bytes)"))
        })?;
        self.file.write_all_at(&len.to_le_bytes(), offset)?;
        self.file.write_all_at(frame, offset + FRAME_HEADER_LEN)?;
        if offset == self.first_missing() {
            self.hash_and_count_frame(frame);
        } else {
            self.progress.ahead.insert(offset);
        }
        while self.progress.ahead.remove(&self.progress.first_missing) {
            let next = self.read_frame(self.first_missing())?;
            self.hash_and_count_frame(&next);
        }
        self.unflushed_bytes += spooled_len(frame);
        if self.unflushed_bytes >= SPOOL_STEP_BYTES {
            // Not for durability: a link that outruns the disk would pile up dirty pages, and stall the log's fsyncs.
            durable::sync_data(&self.file)?;
            self.unflushed_bytes = 0;
        }
        self.written_at = Instant::now();
        metrics::counter!("cairn_raft_snapshot_received_bytes_total").increment(spooled_len(frame));
        Ok(())
    }

    fn hash_and_count_frame(&mut self, frame: &[u8]) {
        self.digest.update(frame);
        self.frames += 1;
        self.progress.first_missing += spooled_len(frame);
    }

    fn read_frame(&self, offset: u64) -> io::Result<Vec<u8>> {
        let mut len = [0; 4];
        self.file.read_exact_at(&mut len, offset)?;
        let mut frame = vec![0; u32::from_le_bytes(len).min(MAX_FRAME_BYTES) as usize];
        self.file.read_exact_at(&mut frame, offset + FRAME_HEADER_LEN)?;
        Ok(frame)
    }

    /// Verifies the digest and returns a reader for the received frames. Blocks the thread.
    pub(crate) fn verify_digest_into_reader(self, digest: [u8; 32]) -> io::Result<ReceivedSnapshot> {
        if self.digest.finish() != digest {
            return Err(io::Error::other("the received snapshot does not match the sender's digest"));
        }
        Ok(ReceivedSnapshot { spool: self, offset: 0, freed_bytes: 0 })
    }
}

impl Drop for SnapshotSpool {
    fn drop(&mut self) {
        // A leftover file is removed at the next start.
        let _ = fs::remove_file(&self.path);
    }
}

/// A completely received snapshot, whose frames are read back from its file. The file shrinks meanwhile, so that the
/// disk need not hold the snapshot twice.
pub(crate) struct ReceivedSnapshot {
    spool: SnapshotSpool,
    offset: u64,
    freed_bytes: u64,
}

impl SnapshotFrames for ReceivedSnapshot {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        if self.offset >= self.spool.first_missing() {
            return Ok(None);
        }
        let frame = self.spool.read_frame(self.offset);
        let frame = frame.map_err(|error| StoreError::Disk(format!("a received snapshot cannot be read: {error}")))?;
        self.offset += spooled_len(&frame);
        if self.offset - self.freed_bytes >= SPOOL_STEP_BYTES {
            // On a file system without holes, the space returns when the file is removed.
            let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let _ = fallocate(&self.spool.file, punch, self.freed_bytes, SPOOL_STEP_BYTES);
            self.freed_bytes += SPOOL_STEP_BYTES;
        }
        Ok(Some(frame))
    }

    fn marker(&self) -> Option<&[u8]> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_frames_round_trip_in_any_order_and_the_file_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1-2");
        let sent = [&b"one"[..], b"", b"three"];
        let offsets = [0, 7, 11];
        let mut digest = SnapshotHasher::default();
        sent.iter().for_each(|frame| digest.update(frame));
        for order in [&[0, 1, 2][..], &[2, 1, 0], &[0, 2, 2, 0, 1, 1]] {
            let mut spool = SnapshotSpool::create(path.clone(), 7).unwrap();
            for number in order {
                spool.write_frame(offsets[*number], sent[*number]).unwrap();
            }
            assert!(spool.has_frame_count(7, 3) && !spool.has_frame_count(7, 2) && !spool.has_frame_count(8, 3));
            let mut received = spool.verify_digest_into_reader(digest.finish()).unwrap();
            assert!(std::iter::from_fn(|| received.next_frame().unwrap()).eq(sent));
            drop(received);
            assert!(!path.exists());
        }
    }

    #[test]
    fn a_snapshot_frame_beyond_the_window_and_a_wrong_digest_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = SnapshotSpool::create(dir.path().join("1-2"), 7).unwrap();
        assert!(
            spool.write_frame(MAX_SNAPSHOT_WINDOW + 1, b"far").is_err() && spool.write_frame(u64::MAX, b"far").is_err()
        );
        assert!(spool.verify_digest_into_reader([0; 32]).is_err());
    }
}
