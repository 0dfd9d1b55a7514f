//! The watermark files, which record the last fsynced sequence number of a metadata database so that the next start can
//! detect lost writes.
//!
//! `promise` is fsynced every few seconds. `promise.recent` is overwritten after every fsync of the database, but not
//! fsynced itself: it is exact after a kill, and at worst older after a power cut.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use cairn_storage_base::durable;

use super::DiskDbOpenError;

const DURABLE_WATERMARK_FILE: &str = "promise";
const RECENT_WATERMARK_FILE: &str = "promise.recent";

/// Durably records `sequence` in the metadata directory `path`, as a version byte and the big-endian number.
pub(super) fn write(path: &Path, sequence: u64) -> io::Result<()> {
    durable::write_atomic(
        &path.join(DURABLE_WATERMARK_FILE),
        &[&[1], &sequence.to_be_bytes()[..]].concat(),
        durable::PRIVATE_MODE,
    )
}

/// Returns the highest sequence number that the files in `path` record; 0 if there is none.
pub(super) fn read(path: &Path) -> Result<u64, DiskDbOpenError> {
    let recent = fs::read(path.join(RECENT_WATERMARK_FILE)).ok().and_then(|bytes| {
        let sequence = u64::from_be_bytes(bytes.get(1..9)?.try_into().ok()?);
        (bytes == encode_recent(sequence)).then_some(sequence)
    });
    Ok(read_durable(path)?.max(recent.unwrap_or(0)))
}

fn read_durable(path: &Path) -> Result<u64, DiskDbOpenError> {
    match fs::read(path.join(DURABLE_WATERMARK_FILE)) {
        Ok(bytes) => match bytes.split_first() {
            Some((1, sequence)) => {
                sequence.try_into().map(u64::from_be_bytes).map_err(|_| DiskDbOpenError::Format(path.to_owned()))
            }
            _ => Err(DiskDbOpenError::Format(path.to_owned())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(source) => Err(DiskDbOpenError::Io { path: path.to_owned(), source }),
    }
}

/// A version byte, the big-endian number, and its complement, which exposes a torn write.
fn encode_recent(sequence: u64) -> [u8; 17] {
    let mut bytes = [1; 17];
    bytes[1..9].copy_from_slice(&sequence.to_be_bytes());
    bytes[9..].copy_from_slice(&(!sequence).to_be_bytes());
    bytes
}

/// The open file `promise.recent`. Its errors are ignored, because they only delay detection to the durable file.
pub(crate) struct RecentWatermarkFile(Option<File>);

impl RecentWatermarkFile {
    pub(super) fn open(path: &Path) -> Self {
        let mut options = OpenOptions::new();
        Self(
            options
                .write(true)
                .create(true)
                .truncate(false)
                .mode(durable::PRIVATE_MODE)
                .open(path.join(RECENT_WATERMARK_FILE))
                .ok(),
        )
    }

    /// Records a sequence number that has just been fsynced.
    pub(super) fn record(&self, sequence: u64) {
        if let Some(file) = &self.0 {
            let _ = file.write_all_at(&encode_recent(sequence), 0);
        }
    }
}
