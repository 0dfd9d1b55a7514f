//! Checks that Cairn's copy fits beside MinIO's files.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_minio_disks::{DiskSurvey, allocated_bytes};
use cairn_storage::node::ReserveRule;
use cairn_storage::types::StorageForm;

/// An estimate of the metadata of one version, and of its chunk's record, in bytes.
const BYTES_PER_VERSION: u64 = 1 << 10;
const COPIES: usize = 3;

/// A file system that holds data directories.
#[derive(Default)]
struct FileSystemShare {
    directories: u64,
    /// The free bytes above the reserve, and those that an interrupted import has filled.
    usable_bytes: u64,
}

/// # Errors
/// The data directories lack space, or cannot be measured.
pub fn check_copy_fits(
    directories: &[PathBuf],
    survey: &DiskSurvey,
    redundancy: StorageForm,
    reserve: Option<u64>,
) -> Result<()> {
    let reserve = reserve.map_or(ReserveRule::Scaled, ReserveRule::Fixed);
    let mut file_systems: BTreeMap<u64, FileSystemShare> = BTreeMap::new();
    for directory in directories {
        let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
        let status = rustix::fs::statvfs(existing).with_context(|| existing.display().to_string())?;
        let reserve = reserve.bytes_for_capacity(status.f_blocks.saturating_mul(status.f_frsize));
        let usable_bytes = status.f_bavail.saturating_mul(status.f_frsize).saturating_sub(reserve);
        let share =
            file_systems.entry(existing.metadata()?.dev()).or_insert(FileSystemShare { directories: 0, usable_bytes });
        share.directories += 1;
        share.usable_bytes = share.usable_bytes.saturating_add(allocated_bytes(directory, &|_| true));
    }
    let (pieces, data_pieces) = match redundancy {
        StorageForm::Shards(scheme) if scheme.width() <= directories.len() => (scheme.width(), scheme.data_shards()),
        _ => (COPIES.min(directories.len()), 1),
    };
    let piece_bytes =
        (survey.bytes / data_pieces as u64).saturating_add(survey.versions.saturating_mul(BYTES_PER_VERSION));
    let needed = piece_bytes.saturating_mul(pieces as u64);
    let missing = needed.saturating_sub(bytes_that_fit(file_systems.values(), piece_bytes));
    let remedy = if pieces > 1 { "Free or add space, choose a smaller --redundancy," } else { "Free or add space," };
    ensure!(
        missing == 0,
        "the import of {} of objects needs about {} beside MinIO's files, and {} of that is missing. {remedy} or run \
         Cairn on other disks and use `cairn import minio`",
        ByteSize(survey.bytes),
        ByteSize(needed),
        ByteSize(missing)
    );
    Ok(())
}

/// A directory takes at most one piece of each chunk, so space beyond that is of no use.
fn bytes_that_fit<'a>(file_systems: impl Iterator<Item = &'a FileSystemShare>, piece_bytes: u64) -> u64 {
    let shares = file_systems.map(|share| share.usable_bytes.min(piece_bytes.saturating_mul(share.directories)));
    shares.fold(0, u64::saturating_add)
}

#[test]
fn a_large_disk_does_not_make_up_for_a_small_one() {
    let share = |directories, usable_bytes| FileSystemShare { directories, usable_bytes };
    assert_eq!(bytes_that_fit([share(1, 1_000), share(1, 100), share(1, 40)].iter(), 100), 240);
    assert_eq!(bytes_that_fit([share(3, 250)].iter(), 100), 250);
}
