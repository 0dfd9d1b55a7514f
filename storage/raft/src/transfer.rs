//! Snapshot transfers. The sender retains the log entries that follow the snapshot until it has arrived. The receiver
//! spools the frames to a file until all have arrived, so an interrupted transfer changes nothing and only one frame is
//! in memory at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::meta::StoreError;
use parking_lot::Mutex;

use crate::store::SnapshotFrames;

/// The maximum frame size, in bytes.
const MAX_FRAME: u32 = 16 << 20;

/// How long the log is still retained after a snapshot transfer ends. By then the entries that follow the snapshot are
/// being replicated, and openraft itself does not purge those.
const RETAIN_AFTER_TRANSFER: Duration = Duration::from_secs(5);

/// The snapshots that a replica is sending. A receiver needs the entries after its snapshot. If they were purged
/// meanwhile, it would need another snapshot and might never catch up.
#[derive(Default)]
pub(crate) struct OutgoingSnapshots(Mutex<BTreeMap<u64, RetainedLog>>);

struct RetainedLog {
    /// The index of the last log entry that the snapshot includes.
    index: u64,
    ended: Option<Instant>,
}

impl OutgoingSnapshots {
    /// Retains the entries after `index` while the returned guard lives, and briefly afterwards.
    pub(crate) fn begin(self: &Arc<Self>, index: u64) -> LogRetentionGuard {
        let mut held = self.0.lock();
        let number = held.last_key_value().map_or(0, |(last, _)| last + 1);
        held.insert(number, RetainedLog { index, ended: None });
        LogRetentionGuard { sending: self.clone(), number }
    }

    /// Returns the last index that may be purged, or `None` if no transfer restricts it.
    pub(crate) fn may_be_cut_to(&self) -> Option<u64> {
        let mut held = self.0.lock();
        held.retain(|_, held| held.ended.is_none_or(|ended| ended.elapsed() < RETAIN_AFTER_TRANSFER));
        held.values().map(|held| held.index).min()
    }
}

/// Guard that keeps a replica's log from being purged during one snapshot transfer.
pub(crate) struct LogRetentionGuard {
    sending: Arc<OutgoingSnapshots>,
    number: u64,
}

impl Drop for LogRetentionGuard {
    fn drop(&mut self) {
        if let Some(held) = self.sending.0.lock().get_mut(&self.number) {
            held.ended = Some(Instant::now());
        }
    }
}

/// A snapshot that is being received.
pub(crate) struct Incoming {
    transfer: u64,
    path: PathBuf,
    file: BufWriter<File>,
    frames: u64,
    digest: Digest,
}

/// The frame count and digest that the receiver must have at the end of a snapshot transfer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sent {
    pub(crate) frames: u64,
    pub(crate) digest: [u8; 32],
}

/// BLAKE3 of a snapshot's frames and their lengths.
#[derive(Default)]
pub(crate) struct Digest(blake3::Hasher);

impl Digest {
    pub(crate) fn update(&mut self, frame: &[u8]) {
        self.0.update(&(frame.len() as u64).to_le_bytes()).update(frame);
    }

    pub(crate) fn finish(&self) -> [u8; 32] {
        *self.0.finalize().as_bytes()
    }
}

impl Incoming {
    /// Creates the file at `path` that buffers the frames of a transfer. Blocks the thread.
    pub(crate) fn create(path: PathBuf, transfer: u64) -> io::Result<Self> {
        let file = BufWriter::new(File::create(&path)?);
        Ok(Self { transfer, path, file, frames: 0, digest: Digest::default() })
    }

    /// Whether this is the given transfer, with exactly `frames` frames received.
    pub(crate) fn is_at(&self, transfer: u64, frames: u64) -> bool {
        self.transfer == transfer && self.frames == frames
    }

    /// Appends a frame to the file and adds it to the digest. Blocks the thread.
    pub(crate) fn push(&mut self, frame: &[u8]) -> io::Result<()> {
        let len = u32::try_from(frame.len()).ok().filter(|len| *len <= MAX_FRAME);
        let len =
            len.ok_or_else(|| io::Error::other(format!("a snapshot frame is too large (limit {MAX_FRAME} bytes)")))?;
        self.file.write_all(&len.to_le_bytes())?;
        self.file.write_all(frame)?;
        self.digest.update(frame);
        self.frames += 1;
        Ok(())
    }

    /// Verifies the digest and returns a reader for the received frames. Blocks the thread.
    pub(crate) fn finish(mut self, digest: [u8; 32]) -> io::Result<Received> {
        if self.digest.finish() != digest {
            return Err(io::Error::other("the received snapshot does not match the sender's digest"));
        }
        self.file.flush()?;
        let file = BufReader::new(File::open(&self.path)?);
        Ok(Received { file, left: self.frames, incoming: self })
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        // A leftover file is removed at the next start.
        let _ = fs::remove_file(&self.path);
    }
}

/// A completely received snapshot, whose frames are read back from its file.
pub(crate) struct Received {
    file: BufReader<File>,
    left: u64,
    /// Keeps the file until the last frame is read.
    #[allow(dead_code, reason = "held for its drop")]
    incoming: Incoming,
}

impl Received {
    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.left == 0 {
            return Ok(None);
        }
        let mut len = [0; 4];
        self.file.read_exact(&mut len)?;
        let mut frame = vec![0; u32::from_le_bytes(len).min(MAX_FRAME) as usize];
        self.file.read_exact(&mut frame)?;
        self.left -= 1;
        Ok(Some(frame))
    }
}

impl SnapshotFrames for Received {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        self.read().map_err(|error| StoreError::Disk(format!("a received snapshot cannot be read: {error}")))
    }

    fn marker(&self) -> Option<&[u8]> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_retained_from_the_oldest_transfer_until_shortly_after_it_ends() {
        let sending = Arc::new(OutgoingSnapshots::default());
        assert_eq!(sending.may_be_cut_to(), None);
        let (first, second) = (sending.begin(7), sending.begin(9));
        assert_eq!(sending.may_be_cut_to(), Some(7));
        drop(first);
        assert_eq!(sending.may_be_cut_to(), Some(7), "the following entries are not being replicated yet");
        sending.0.lock().get_mut(&0).unwrap().ended = Instant::now().checked_sub(RETAIN_AFTER_TRANSFER);
        assert_eq!(sending.may_be_cut_to(), Some(9));
        drop(second);
    }

    #[test]
    fn frames_round_trip_and_the_file_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1-2");
        let mut incoming = Incoming::create(path.clone(), 7).unwrap();
        let mut digest = Digest::default();
        for frame in [&b"one"[..], b"", b"three"] {
            incoming.push(frame).unwrap();
            digest.update(frame);
        }
        assert!(incoming.is_at(7, 3) && !incoming.is_at(7, 2) && !incoming.is_at(8, 3));
        let mut received = incoming.finish(digest.finish()).unwrap();
        let mut frames = Vec::new();
        while let Some(frame) = received.next_frame().unwrap() {
            frames.push(frame);
        }
        assert_eq!(frames, [&b"one"[..], b"", b"three"]);
        drop(received);
        assert!(!path.exists());
    }
}
