//! Prepares the opening of a RocksDB database, so that everything it recovers is durable when the opening returns.
//!
//! After a kill, the end of a write-ahead log may exist only in the page cache. After a failed fsync, the kernel even
//! considers those pages clean, and no later fsync writes them. An ordinary opening is safe, because it flushes the logs
//! to new table files and always writes a new MANIFEST. On a nearly full disk the tables may not fit, so RocksDB keeps the
//! logs instead, and never syncs them. This module therefore rewrites them in place first.

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use crate::direct::DirectReader;
use crate::{ballast, durable};

/// Opens a database in little space: it neither flushes its logs nor preallocates files.
const FRUGAL_OPTIONS: &str = "avoid_flush_during_recovery=true;allow_fallocate=false;";
/// Begins each log with the length of the previous one, and ends recovery where they disagree. A power cut can take the
/// unsynced end of one log and leave the next, whose writes would otherwise be replayed without those before them.
/// RocksDB skips this record if the option is off. The first log of an opening has none.
const GAP_DETECTION_OPTIONS: &str = "track_and_verify_wals=true;";
/// How many bytes of a log are compared and rewritten at a time.
const PIECE_LEN: u64 = 256 << 10;
/// The free bytes that a rewrite must leave for the files that the opening creates.
const OPENING_BYTES: u64 = 2 << 20;

/// Prepares the database in `directory`, which need not exist yet, to be opened for writing. Returns the options that
/// the opening must add, in RocksDB's string form. `reserve` is the bytes to keep free on the disk. Blocks the thread.
///
/// # Errors
/// A log cannot be made durable, as on a thin pool that is still full. The database must then stay closed for now.
pub fn prepare(directory: &Path, reserve: u64) -> io::Result<String> {
    let is_new = !directory.join("CURRENT").try_exists()?;
    let logs = if is_new { Vec::new() } else { list_write_ahead_logs(directory)? };
    let mut options = String::new();
    // With this option, RocksDB refuses a database that has no log, which a kill during its creation leaves.
    if is_new || !logs.is_empty() {
        options += GAP_DETECTION_OPTIONS;
    }
    let volume = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
    if ballast::needs_frugal_opening(volume, reserve) {
        if is_open_in_this_process(directory) {
            // An instance that was abandoned during a hang could append to a log after the rewrite, and then close.
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, "the database is still being closed"));
        }
        for log in logs {
            rewrite_in_place(&log, ballast::free_bytes(volume)?).map_err(|error| {
                io::Error::new(error.kind(), format!("failed to rewrite {}: {error}", log.display()))
            })?;
        }
        options += FRUGAL_OPTIONS;
    }
    Ok(options)
}

/// Whether RocksDB has the database's lock file open. Probing the lock itself would release it.
fn is_open_in_this_process(directory: &Path) -> bool {
    let Ok(lock) = directory.join("LOCK").canonicalize() else { return false };
    let mut descriptors = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    descriptors.any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|target| target == lock))
}

/// Lists the write-ahead logs in a database's directory, oldest first. Blocks the thread.
pub fn list_write_ahead_logs(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut logs = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(logs)
}

/// Makes a file durable as it reads now. No byte changes, so an interruption harms nothing that was durable.
///
/// A copy-on-write file system needs new space for what is rewritten. Unless `free_bytes` suffice for the whole file,
/// the pieces that the device already returns are therefore skipped.
fn rewrite_in_place(path: &Path, free_bytes: u64) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let len = file.metadata()?.len();
    let device = (free_bytes < len + OPENING_BYTES).then(|| DirectReader::open(path)).transpose()?;
    // This may report an earlier failure, whose pages are among those written below.
    let _ = durable::sync_data(&file);
    for offset in (0..len).step_by(PIECE_LEN as usize) {
        let mut cached = vec![0; PIECE_LEN.min(len - offset) as usize];
        file.read_exact_at(&mut cached, offset)?;
        let is_stored = |device: &DirectReader| {
            let mut stored = vec![0; cached.len()];
            device.read_exact_at(&mut stored, offset).is_ok() && stored == cached
        };
        if !device.as_ref().is_some_and(is_stored) {
            // Start from fresh pages, so that nothing depends on the state in which a failed write has left these.
            let _ = fadvise(&file, offset, NonZeroU64::new(PIECE_LEN), Advice::DontNeed);
            file.write_all_at(&cached, offset)?;
        }
    }
    durable::sync_data(&file)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const AMPLE_RESERVE: u64 = 0;
    const UNMET_RESERVE: u64 = u64::MAX / 2;

    /// Whether `action` writes to a log in `directory`. Its bytes must stay the same.
    fn is_log_written_by(directory: &Path, action: impl FnOnce(&Path)) -> bool {
        let log = directory.join("000004.log");
        let bytes: Vec<u8> = (0..2 * PIECE_LEN + 77).map(|number| (number % 251) as u8).collect();
        fs::write(directory.join("CURRENT"), "").unwrap();
        fs::write(&log, &bytes).unwrap();
        File::open(&log).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        action(&log);
        assert!(fs::read(&log).unwrap() == bytes);
        log.metadata().unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH
    }

    #[test]
    fn logs_are_rewritten_exactly_if_the_opening_keeps_them() {
        let directory = tempfile::tempdir().unwrap();
        for (reserve, is_frugal) in [(AMPLE_RESERVE, false), (UNMET_RESERVE, true)] {
            let open = |_: &Path| {
                assert_eq!(prepare(directory.path(), reserve).unwrap().contains(FRUGAL_OPTIONS), is_frugal);
            };
            assert_eq!(is_log_written_by(directory.path(), open), is_frugal);
        }
    }

    #[test]
    fn without_space_for_a_copy_the_pieces_on_the_device_are_not_written() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!is_log_written_by(directory.path(), |log| rewrite_in_place(log, OPENING_BYTES).unwrap()));
    }

    #[test]
    fn the_logs_of_a_database_that_is_still_open_are_not_taken_for_final() {
        let directory = tempfile::tempdir().unwrap();
        let lock = File::create(directory.path().join("LOCK")).unwrap();
        assert_eq!(prepare(directory.path(), UNMET_RESERVE).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        drop(lock);
        prepare(directory.path(), UNMET_RESERVE).unwrap();
    }

    #[test]
    fn a_log_that_cannot_be_rewritten_fails_the_opening() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("CURRENT"), "").unwrap();
        fs::create_dir(directory.path().join("000004.log")).unwrap();
        let error = prepare(directory.path(), UNMET_RESERVE).unwrap_err();
        assert!(error.to_string().contains("000004.log"), "{error}");
    }
}
