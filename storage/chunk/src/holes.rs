//! Tests whether a file system can punch holes. Some shared folders report success, and free nothing.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use cairn_storage_base::durable;
use rustix::fs::FallocateFlags;

const TRIAL_FILE: &str = "holes.trial";
const TRIAL_LEN: u64 = 256 << 10;

/// Frees a range of the file, which then reads as zeros.
pub fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len)?)
}

/// Whether holes take effect in `directory`, which the caller has locked. `None` if the test could not run, as on a full
/// disk. Blocks the thread.
pub fn test_hole_punching_with_file(directory: &Path) -> Option<bool> {
    probe_with(directory, |file| punch_hole(file, 0, TRIAL_LEN))
}

fn probe_with(directory: &Path, punch_all: fn(&File) -> io::Result<()>) -> Option<bool> {
    let path = directory.join(TRIAL_FILE);
    let attempt = || {
        let result = try_punching_trial_file(&path, punch_all);
        // The next trial overwrites a file that is left behind.
        let _ = fs::remove_file(&path);
        result.map_or_else(|error| (error.kind() == io::ErrorKind::Unsupported).then_some(false), Some)
    };
    // ZFS updates block counts every few seconds, so one trial may see the write but not yet the hole.
    Some(attempt()? || attempt()?)
}

fn try_punching_trial_file(path: &Path, punch_all: fn(&File) -> io::Result<()>) -> io::Result<bool> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(durable::PRIVATE_MODE)
        .open(path)?;
    // Random bytes occupy space even if the file system compresses them.
    let mut bytes = vec![0u8; TRIAL_LEN as usize];
    rand::fill(&mut bytes[..]);
    file.write_all_at(&bytes, 0)?;
    let blocks_before = file.metadata()?.blocks();
    punch_all(&file)?;
    let blocks = file.metadata()?.blocks();
    file.read_exact_at(&mut bytes, 0)?;
    Ok(blocks < blocks_before.max(TRIAL_LEN / 512) && bytes == vec![0u8; TRIAL_LEN as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_counts_only_if_it_frees_space() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(test_hole_punching_with_file(path), Some(true));
        assert_eq!(probe_with(path, |_| Ok(())), Some(false), "the call is ignored");
        let write_zeros = |file: &File| file.write_all_at(&vec![0; TRIAL_LEN as usize], 0);
        assert_eq!(probe_with(path, write_zeros), Some(false), "the range is only cleared");
        assert_eq!(probe_with(path, |_| Err(io::ErrorKind::Unsupported.into())), Some(false));
        assert_eq!(probe_with(path, |_| Err(io::ErrorKind::StorageFull.into())), None);
        assert_eq!(fs::read_dir(path).unwrap().count(), 0);
    }
}
