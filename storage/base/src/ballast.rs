//! The ballast: a file that holds back disk space for emergencies, because RocksDB can neither open nor delete on a
//! full disk. It is released when the disk fills up, and recreated when space is available again.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::FallocateFlags;

use crate::durable;

const FILE: &str = "ballast";
/// The temporary file that [`can_allocate`] creates and removes.
const TRIAL_FILE: &str = "ballast.trial";
/// The free inodes that a disk needs: enough for the files that opening it creates.
const MIN_INODES: u64 = 32;
/// The maximum ballast size in bytes, however large the reserve.
const MAX_LEN: u64 = 64 << 20;

/// The ballast of one disk: a file that is deleted to free space when the disk is full.
#[derive(Debug)]
pub struct Ballast {
    path: PathBuf,
    reserve: u64,
    held: AtomicBool,
    /// Set if the file system cannot preallocate space.
    is_unsupported: AtomicBool,
}

impl Ballast {
    /// Adopts an existing ballast file in `directory`, but does not create one. `reserve` is the bytes to keep free.
    pub fn new(directory: &Path, reserve: u64) -> Self {
        remove(&directory.join(TRIAL_FILE));
        let path = directory.join(FILE);
        let len = len(reserve);
        let holds = |file: fs::Metadata| len > 0 && file.len() == len && file.blocks() * 512 >= len;
        let held = fs::metadata(&path).is_ok_and(holds);
        if !held {
            // The file has the wrong length or is sparse.
            remove(&path);
        }
        Self { path, reserve, held: AtomicBool::new(held), is_unsupported: AtomicBool::new(false) }
    }

    /// Deletes or recreates the ballast file, given the file system's `free` bytes. Returns the usable free space,
    /// which is the same with and without the ballast so that deleting it does not look like new space. Blocks the
    /// thread.
    pub fn keep(&self, free: u64) -> u64 {
        let len = len(self.reserve);
        if len == 0 || self.is_unsupported.load(Ordering::Relaxed) {
            return free;
        }
        if self.held.load(Ordering::Relaxed) {
            if free < len {
                tracing::warn!(
                    path = %self.path.display(), free,
                    "disk is full; deleting its ballast file to free space"
                );
                remove(&self.path);
                self.held.store(false, Ordering::Relaxed);
            }
            return free;
        }
        let without = free.saturating_sub(len);
        if without >= self.reserve {
            match allocate_file(&self.path, len) {
                Ok(()) => self.held.store(true, Ordering::Relaxed),
                Err(error) => {
                    remove(&self.path);
                    if error.kind() == io::ErrorKind::Unsupported {
                        tracing::warn!(
                            path = %self.path.display(),
                            "no ballast file: the file system cannot preallocate space"
                        );
                        self.is_unsupported.store(true, Ordering::Relaxed);
                        return free;
                    }
                    tracing::warn!(path = %self.path.display(), %error, "failed to create the ballast file");
                }
            }
        }
        without
    }
}

/// Deletes the ballast file before a disk is opened if less than half of the reserve is free, because opening may need
/// that much. Returns the free bytes afterwards. Blocks the thread.
///
/// # Errors
/// The free space cannot be determined.
pub fn release_if_short(directory: &Path, reserve: u64) -> io::Result<u64> {
    let path = directory.join(FILE);
    let before = free(directory)?;
    if before >= reserve / 2 || !path.exists() {
        return Ok(before);
    }
    tracing::warn!(path = %path.display(), free = before, "disk is too full to open; deleting its ballast file");
    remove(&path);
    free(directory)
}

fn len(reserve: u64) -> u64 {
    MAX_LEN.min(reserve / 2)
}

/// The bytes that are free on the file system of `directory`. Blocks the thread.
pub fn free(directory: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(directory)?;
    Ok(stat.f_bavail * stat.f_frsize)
}

/// Whether files of `len` bytes can be created in `directory` now. Tries to allocate one, because a quota may be lower
/// than the free space. Blocks the thread.
pub fn can_allocate(directory: &Path, len: u64) -> bool {
    let Ok(stat) = rustix::fs::statvfs(directory) else { return false };
    // A file system that allocates inodes on demand reports a total of zero.
    if stat.f_bavail * stat.f_frsize < len || (stat.f_files > 0 && stat.f_favail < MIN_INODES) {
        return false;
    }
    let path = directory.join(TRIAL_FILE);
    let made = allocate_file(&path, len);
    remove(&path);
    made.map_or_else(|error| error.kind() == io::ErrorKind::Unsupported, |()| true)
}

fn allocate_file(path: &Path, len: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(durable::PRIVATE).open(path)?;
    Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, len)?)
}

fn remove(path: &Path) {
    if let Err(error) = durable::remove_if_there(path) {
        tracing::warn!(path = %path.display(), %error, "failed to remove the ballast file");
    }
}

/// Whether an error message reports a lack of space, rather than a broken disk.
pub fn is_out_of_space(failure: &str) -> bool {
    ["No space left on device", "no space left", "Disk quota exceeded", "os error 28", "os error 122"]
        .iter()
        .any(|words| failure.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const RESERVE: u64 = 8 << 20;
    const LEN: u64 = 4 << 20;

    fn file(directory: &Path) -> Option<fs::Metadata> {
        fs::metadata(directory.join(FILE)).ok()
    }

    #[test]
    fn the_ballast_is_created_with_free_space_and_released_without() {
        let directory = tempfile::tempdir().unwrap();
        let ballast = Ballast::new(directory.path(), RESERVE);
        assert_eq!(ballast.keep(RESERVE + LEN - 1), RESERVE - 1, "the ballast's size is not counted as free");
        assert!(file(directory.path()).is_none());
        assert_eq!(ballast.keep(RESERVE + LEN), RESERVE);
        let made = file(directory.path()).unwrap();
        assert!(made.len() == LEN && made.blocks() * 512 >= LEN, "the ballast's space is allocated");
        assert_eq!(made.permissions().mode() & 0o777, durable::PRIVATE);

        assert_eq!(ballast.keep(LEN), LEN);
        assert!(file(directory.path()).is_some());
        assert_eq!(ballast.keep(LEN - 1), LEN - 1);
        assert!(file(directory.path()).is_none(), "the ballast is released");
        assert_eq!(ballast.keep(2 * LEN - 1), LEN - 1, "the released space is not counted as free");
    }

    #[test]
    fn an_existing_ballast_is_adopted_unless_it_is_sparse() {
        let directory = tempfile::tempdir().unwrap();
        Ballast::new(directory.path(), RESERVE).keep(RESERVE + LEN);
        let again = Ballast::new(directory.path(), RESERVE);
        assert_eq!(again.keep(RESERVE), RESERVE);
        // A sparse copy has the right length but no allocated space.
        let path = directory.path().join(FILE);
        fs::remove_file(&path).unwrap();
        fs::File::create(&path).unwrap().set_len(LEN).unwrap();
        Ballast::new(directory.path(), RESERVE);
        assert!(!path.exists());
        let none = Ballast::new(directory.path(), 0);
        assert_eq!(none.keep(7), 7, "without a reserve there is nothing to hold");
    }
}
