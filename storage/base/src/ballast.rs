//! The ballast: a file that holds back disk space for emergencies, because RocksDB can neither open nor delete on a
//! full disk.
//!
//! A program that fills the disk also takes whatever the ballast frees, so the space is released in parts. The first
//! quarter goes when the disk fills up, the next half as deletes need it, and the last quarter to open the disk.
//!
//! Where preallocation is missing or reserves nothing, as on ZFS, the file is filled with random bytes, which neither
//! compression nor deduplication can shrink.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::FallocateFlags;

use crate::{durable, runtime};

const BALLAST_FILE: &str = "ballast";
/// The temporary file that [`try_trial_allocation`] creates and removes.
const TRIAL_FILE: &str = "ballast.trial";
/// The bytes by which [`try_trial_allocation`] reduces its request, because XFS keeps the last free blocks for the file's
/// metadata.
const TRIAL_MARGIN: u64 = 256 << 10;
/// The free inodes that a disk needs: enough for the files that opening it creates.
const MIN_INODES: u64 = 32;
/// The maximum ballast size in bytes, however large the reserve.
const MAX_BALLAST_LEN: u64 = 64 << 20;
/// The most random bytes that one call writes, so that a slow disk delays neither a start nor a measurement for long.
const MAX_WRITE_LEN: u64 = 8 << 20;
const WRITE_BUFFER_LEN: usize = 256 << 10;
/// The fewest bytes that a [`ReleaseTrial`] releases, so that a program which writes large blocks can take them.
const MIN_TRIAL_LEN: u64 = 1 << 20;
/// Fewer bytes than opening any database writes.
const MIN_OPENING_LEN: u64 = 64 << 10;

/// The ballast of one disk: a file that is deleted to free space when the disk is full.
#[derive(Debug)]
pub struct Ballast {
    path: PathBuf,
    reserve: u64,
    may_grow: AtomicBool,
}

impl Ballast {
    /// Adopts an existing ballast file in `directory`, but does not create one. `reserve` is the bytes to keep free.
    pub fn new(directory: &Path, reserve: u64) -> Self {
        remove_or_warn(&directory.join(TRIAL_FILE));
        let path = directory.join(BALLAST_FILE);
        let is_usable = |file: fs::Metadata| file.len() <= target_len(reserve) && !is_sparse(&file);
        if !fs::metadata(&path).is_ok_and(is_usable) {
            // The file is too long or is sparse.
            remove_or_warn(&path);
        }
        Self { path, reserve, may_grow: AtomicBool::new(true) }
    }

    /// Keeps [`Self::resize_and_get_usable_space`] from taking back the space that is released to reopen a failed disk.
    pub fn stop_growing(&self) {
        self.may_grow.store(false, Ordering::Relaxed);
    }

    /// Shrinks or grows the ballast file, given the file system's `free_space` bytes. Returns the usable free space, which
    /// does not depend on the file's size, so that released space does not look like new space. Blocks the thread.
    pub fn resize_and_get_usable_space(&self, free_space: u64) -> u64 {
        let full_len = target_len(self.reserve);
        if full_len == 0 {
            return free_space;
        }
        let current_len = file_len_or_zero(&self.path).min(full_len);
        if free_space < full_len / 4 && current_len > full_len / 4 * 3 {
            tracing::warn!(
                path = %self.path.display(),
                free = free_space,
                "disk is full; releasing some of the space reserved in its ballast file"
            );
            truncate_and_sync_or_warn(&self.path, full_len / 4 * 3);
        } else if current_len < full_len
            && free_space >= full_len / 2 + full_len / 8
            && self.may_grow.load(Ordering::Relaxed)
        {
            let new_len = full_len.min(current_len + (free_space - full_len / 2));
            if let Err(error) = grow_file(&self.path, new_len, preallocate) {
                tracing::warn!(
                    path = %self.path.display(),
                    %error,
                    "failed to reserve space for emergencies in the ballast file"
                );
                truncate_and_sync_or_warn(&self.path, current_len);
            }
        }
        free_space.saturating_sub(full_len - current_len)
    }
}

/// A test of whether space that the ballast releases stays free, or is taken by another program.
#[derive(Debug)]
pub struct ReleaseTrial {
    path: PathBuf,
    remaining_len: u64,
    released_len: u64,
}

impl ReleaseTrial {
    /// Releases a small part of the ballast in `directory`, unless less than `keep_bytes` would remain. Blocks the thread.
    pub fn release_part_of_ballast(directory: &Path, reserve: u64, keep_bytes: u64) -> Option<Self> {
        let path = directory.join(BALLAST_FILE);
        let current_len = file_len_or_zero(&path);
        let released_len = (target_len(reserve) / 32).max(MIN_TRIAL_LEN).min(current_len);
        let remaining_len = current_len - released_len;
        (remaining_len >= keep_bytes).then(|| {
            truncate_and_sync_or_warn(&path, remaining_len);
            Self { path, remaining_len, released_len }
        })
    }

    /// Takes the space back, and returns whether at least half of it was still there. Unlike the free bytes, this also
    /// covers the blocks that ext4 reserves for root. Blocks the thread.
    pub fn try_regrow_ballast(self) -> bool {
        [self.released_len, self.released_len / 2].into_iter().any(|bytes| {
            let is_full = grow_file(&self.path, self.remaining_len + bytes, preallocate)
                .is_err_and(|error| is_space_error(&error));
            if is_full {
                truncate_and_sync_or_warn(&self.path, self.remaining_len);
            }
            !is_full
        })
    }
}

/// Whether not even a small file can be created in `directory` for lack of space. Blocks the thread.
pub fn trial_file_finds_disk_full(directory: &Path) -> bool {
    let path = directory.join(TRIAL_FILE);
    let result = grow_file(&path, MIN_OPENING_LEN, preallocate);
    remove_or_warn(&path);
    result.is_err_and(|error| is_space_error(&error))
}

fn is_space_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the bytes that [`release_for_deletes`] can still free. Blocks the thread.
pub fn releasable_for_deletes(directory: &Path, reserve: u64) -> u64 {
    file_len_or_zero(&directory.join(BALLAST_FILE)).saturating_sub(target_len(reserve) / 4)
}

/// Frees up to `bytes` of the ballast in `directory`, but not the part that opening needs. Blocks the thread.
pub fn release_for_deletes(directory: &Path, reserve: u64, bytes: u64) {
    let path = directory.join(BALLAST_FILE);
    let bytes = bytes.min(releasable_for_deletes(directory, reserve));
    if bytes > 0 {
        tracing::warn!(
            path = %path.display(),
            bytes,
            "disk is full; releasing reserved space from its ballast file so that deletes can run"
        );
        truncate_and_sync_or_warn(&path, file_len_or_zero(&path).saturating_sub(bytes));
    }
}

/// Returns the bytes that [`delete_ballast_if_space_short`] can free when the disk is opened: the whole ballast. Blocks the thread.
pub fn releasable_for_opening(directory: &Path) -> u64 {
    file_len_or_zero(&directory.join(BALLAST_FILE))
}

/// Returns the free bytes with which a disk that has failed for lack of space is opened again.
pub fn free_bytes_needed_to_reopen(reserve: u64) -> u64 {
    target_len(reserve) / 4
}

fn file_len_or_zero(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

/// Truncates the file, and syncs it because some file systems free the blocks only then.
fn truncate_and_sync_or_warn(path: &Path, len: u64) {
    let result = OpenOptions::new().write(true).open(path).and_then(|file| {
        file.set_len(len)?;
        durable::sync_data(&file)
    });
    if let Err(error) = result {
        tracing::warn!(path = %path.display(), %error, "failed to release the space reserved in the ballast file");
    }
}

/// Deletes the ballast file before a disk is opened if less than half of the reserve is free, because opening may need
/// that much. [`Ballast::resize_and_get_usable_space`] takes back what was not needed. Returns the free bytes afterwards. Blocks the thread.
///
/// # Errors
/// The free space cannot be determined.
pub fn delete_ballast_if_space_short(directory: &Path, reserve: u64) -> io::Result<u64> {
    let path = directory.join(BALLAST_FILE);
    let before = free_bytes(directory)?;
    if before >= reserve / 2 || !path.exists() {
        return Ok(before);
    }
    tracing::warn!(
        path = %path.display(),
        free = before,
        "disk is too full to open; releasing all the space reserved in its ballast file"
    );
    truncate_and_sync_or_warn(&path, 0);
    remove_or_warn(&path);
    free_bytes(directory)
}

/// Whether the database in `directory` should be opened in as little space as possible: less than half of the reserve is
/// free, apart from the space that a deleted ballast takes back after the opening. Blocks the thread.
pub fn needs_frugal_opening(directory: &Path, reserve: u64) -> bool {
    free_bytes(directory).is_ok_and(|free| free < reserve / 2 + target_len(reserve))
}

/// Returns the full length of the ballast on a disk with this reserve, in bytes.
pub fn target_len(reserve: u64) -> u64 {
    MAX_BALLAST_LEN.min(reserve / 2)
}

/// The bytes that are free on the file system of `directory`. Blocks the thread.
pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    Ok(runtime::file_system_space(directory)?.free_bytes)
}

/// Whether files of `len` bytes can be created in `directory` now. Tries to allocate one, because a quota may be lower
/// than the free space. Blocks the thread.
pub fn try_trial_allocation(directory: &Path, len: u64) -> bool {
    let Ok(space) = runtime::file_system_space(directory) else { return false };
    if space.free_bytes < len || space.free_inodes.is_some_and(|free| free < MIN_INODES) {
        return false;
    }
    let path = directory.join(TRIAL_FILE);
    let result = grow_file(&path, len - TRIAL_MARGIN.min(len / 2), preallocate);
    remove_or_warn(&path);
    result.is_ok()
}

/// Grows the file to `len` bytes that occupy space, or by at most [`MAX_WRITE_LEN`] if they must be written.
fn grow_file(path: &Path, len: u64, preallocate: fn(&File, u64) -> io::Result<()>) -> io::Result<()> {
    // Appending leaves no hole if a part of the file is released meanwhile.
    let mut file = OpenOptions::new().append(true).create(true).mode(durable::PRIVATE_MODE).open(path)?;
    let current_len = file.metadata()?.len();
    match preallocate(&file, len) {
        Ok(()) => {
            let grown = file.metadata()?;
            if grown.len() >= len && !is_sparse(&grown) {
                return Ok(());
            }
            file.set_len(current_len.min(grown.len()))?;
        }
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
        Err(error) => return Err(error),
    }
    let mut buffer = vec![0u8; WRITE_BUFFER_LEN];
    let mut remaining = len.saturating_sub(current_len).min(MAX_WRITE_LEN) as usize;
    while remaining > 0 {
        let bytes = &mut buffer[..remaining.min(WRITE_BUFFER_LEN)];
        rand::fill(&mut *bytes);
        file.write_all(bytes)?;
        remaining -= bytes.len();
    }
    durable::sync_data(&file)
}

fn preallocate(file: &File, len: u64) -> io::Result<()> {
    // XFS needs free space for the whole range, even for its allocated part.
    let current_len = file.metadata()?.len();
    if len > current_len {
        rustix::fs::fallocate(file, FallocateFlags::empty(), current_len, len - current_len)?;
    }
    Ok(())
}

fn is_sparse(file: &fs::Metadata) -> bool {
    file.blocks().saturating_mul(512) < file.len()
}

fn remove_or_warn(path: &Path) {
    if let Err(error) = durable::remove_if_exists(path) {
        tracing::warn!(
            path = %path.display(),
            %error,
            "failed to remove the ballast file (space reserved for emergencies)"
        );
    }
}

/// Whether an error message reports a lack of space, rather than a broken disk.
pub fn reports_out_of_space(message: &str) -> bool {
    ["No space left on device", "no space left", "Disk quota exceeded", "os error 28", "os error 122"]
        .iter()
        .any(|words| message.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const RESERVE: u64 = 8 << 20;
    const LEN: u64 = 4 << 20;

    fn ballast_metadata(directory: &Path) -> Option<fs::Metadata> {
        fs::metadata(directory.join(BALLAST_FILE)).ok()
    }

    #[test]
    fn the_ballast_is_released_in_parts_and_grows_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let ballast = Ballast::new(directory.path(), RESERVE);
        let size = || ballast_metadata(path).map_or(0, |file| file.len());
        assert_eq!(
            ballast.resize_and_get_usable_space(RESERVE + LEN),
            RESERVE,
            "the ballast's size is not counted as free"
        );
        let metadata = ballast_metadata(path).unwrap();
        assert!(metadata.len() == LEN && metadata.blocks() * 512 >= LEN, "the ballast's space is allocated");
        assert_eq!(metadata.permissions().mode() & 0o777, durable::PRIVATE_MODE);

        assert_eq!((ballast.resize_and_get_usable_space(LEN / 4), size()), (LEN / 4, LEN));
        for _ in 0..3 {
            assert_eq!(
                (ballast.resize_and_get_usable_space(0), size()),
                (0, LEN / 4 * 3),
                "another program takes what was released"
            );
        }
        assert_eq!(ballast.resize_and_get_usable_space(LEN / 2), LEN / 4, "the released space is not counted as free");
        release_for_deletes(path, RESERVE, LEN / 8);
        assert_eq!(releasable_for_deletes(path, RESERVE), LEN / 8 * 3);
        release_for_deletes(path, RESERVE, LEN);
        assert_eq!((releasable_for_deletes(path, RESERVE), size()), (0, LEN / 4));
        assert_eq!((ballast.resize_and_get_usable_space(LEN), size()), (LEN / 4, LEN / 4 * 3));
    }

    #[test]
    fn a_trial_releases_a_small_part_and_reclaims_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        Ballast::new(path, RESERVE).resize_and_get_usable_space(RESERVE + LEN);
        assert!(ReleaseTrial::release_part_of_ballast(path, RESERVE, LEN).is_none());
        let trial = ReleaseTrial::release_part_of_ballast(path, RESERVE, LEN / 4).unwrap();
        assert_eq!(releasable_for_opening(path), LEN - MIN_TRIAL_LEN);
        assert!(trial.try_regrow_ballast());
        assert_eq!(releasable_for_opening(path), LEN);
    }

    #[test]
    fn random_bytes_replace_a_preallocation_that_reserves_nothing() {
        let mocks: [fn(&File, u64) -> io::Result<()>; 3] =
            [File::set_len, |_, _| Ok(()), |_, _| Err(io::ErrorKind::Unsupported.into())];
        for mock in mocks {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join(BALLAST_FILE);
            let new_len = MAX_WRITE_LEN + 5000;
            for expected in [MAX_WRITE_LEN, new_len] {
                grow_file(&path, new_len, mock).unwrap();
                let grown = ballast_metadata(directory.path()).unwrap();
                assert!(grown.len() == expected && grown.blocks() * 512 >= expected);
            }
            let bytes = fs::read(&path).unwrap();
            let distinct: std::collections::BTreeSet<_> = bytes.chunks(4096).collect();
            assert_eq!(distinct.len(), bytes.len().div_ceil(4096), "no block repeats");
        }
    }

    #[test]
    fn an_existing_ballast_is_adopted_unless_it_is_sparse() {
        let directory = tempfile::tempdir().unwrap();
        Ballast::new(directory.path(), RESERVE).resize_and_get_usable_space(RESERVE + LEN);
        let reopened = Ballast::new(directory.path(), RESERVE);
        assert_eq!(reopened.resize_and_get_usable_space(RESERVE), RESERVE);
        // A sparse copy has the right length but no allocated space.
        let path = directory.path().join(BALLAST_FILE);
        fs::remove_file(&path).unwrap();
        fs::File::create(&path).unwrap().set_len(LEN).unwrap();
        Ballast::new(directory.path(), RESERVE);
        assert!(!path.exists());
        let without_reserve = Ballast::new(directory.path(), 0);
        assert_eq!(without_reserve.resize_and_get_usable_space(7), 7, "without a reserve there is nothing to hold");
    }
}
