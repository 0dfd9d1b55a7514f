//! The location of a disk's metadata database and chunk index: its data directory, or a separate metadata directory.
//!
//! ```text
//! DATA/meta/format            the link, which names the metadata directory
//! DATA/meta.link              a backup of the link, read if that is missing or damaged
//! ROOT/DISK.RANDOM/identity   the directory's own name, and how often it was opened
//! ROOT/DISK.RANDOM/{meta/, index/, probe, ballast}
//! ```
//!
//! The link replaces the format marker of the local database. So one atomic write commits a move, and a release that
//! knows no links refuses the disk as one of an unknown format.
//!
//! Only a new disk and `cairn move-metadata` create a metadata directory. The link and the identity count the openings,
//! so that a disk never runs with the votes and the index of an earlier one. All functions block on the file system.

mod assign;
mod link;
mod relocate;
mod volume;

use std::io;
use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::report::METADATA_DIRECTORY_PREFIX;
use cairn_storage_base::types::ClusterLevel;
use cairn_storage_net::cluster::identity::{self, DirectoryContents};

pub use self::assign::{assign_to_new_disks, check_settings, require_peers_allow_metadata_dirs};
use self::link::MetadataLink;
pub use self::relocate::{MetadataMove, MetadataMoveKind};
pub use self::volume::MetadataVolume;

/// The name of the metadata database's directory.
pub const META_DIR: &str = "meta";
/// The name under which an unusable metadata database is preserved.
pub const LOST_META_DIR: &str = "meta.lost";
const INDEX_DIR: &str = "index";
const UNLINKED_REASON: &str = "the disk has no metadata, and its link to a metadata directory is missing";
/// The subject of the error for a cluster level that is too low.
const FEATURE_NAME: &str = "a separate metadata directory";

/// The verified location of one disk's metadata.
#[derive(Debug, Clone)]
pub struct MetadataDir {
    data_dir: PathBuf,
    link: Option<MetadataLink>,
}

impl MetadataDir {
    /// Finds the metadata of the disk in the directory `data_dir`. Writes nothing.
    ///
    /// # Errors
    /// The link is lost or unreadable, or the directory that it names is missing, unreadable or stale.
    pub fn locate(data_dir: &Path) -> io::Result<Self> {
        let metadata = Self { data_dir: data_dir.to_owned(), link: MetadataLink::read(data_dir)? };
        if metadata.is_unlinked() {
            return Err(io::Error::other(DiskFailureKind::Unlinked.with_reason(UNLINKED_REASON)));
        }
        metadata.verify().map(|()| metadata)
    }

    /// Whether a disk that has been used has no link, database or index. Both of those were then almost certainly in a
    /// metadata directory, where they may be intact.
    fn is_unlinked(&self) -> bool {
        let local =
            [self.database_path().join(link::DATABASE_DIR), self.index_path(), self.data_dir.join(LOST_META_DIR)];
        self.link.is_none()
            && local.iter().all(|path| matches!(path.try_exists(), Ok(false)))
            && self.data_dir.join("chunks").exists()
            && matches!(identity::read(&self.data_dir), Ok(DirectoryContents::Disk(disk)) if disk.levels.active >= ClusterLevel::V5)
    }

    /// The directory that holds the database and its ballast file.
    pub fn path(&self) -> PathBuf {
        self.link.as_ref().map_or_else(|| self.data_dir.clone(), |link| self.data_dir.join(&link.path))
    }

    /// Whether the metadata is in a directory of its own, typically on another device.
    pub fn is_separate(&self) -> bool {
        self.link.is_some()
    }

    pub fn database_path(&self) -> PathBuf {
        self.path().join(META_DIR)
    }

    pub fn index_path(&self) -> PathBuf {
        match self.link {
            Some(_) => self.path().join(INDEX_DIR),
            None => cairn_storage_chunk::index_path(&self.data_dir),
        }
    }

    fn verify(&self) -> io::Result<()> {
        let Some(link) = &self.link else { return Ok(()) };
        if let Some(original) = link.original_if_copy(&self.data_dir) {
            let why = format!("belongs to {}, of which this directory is a copy", original.display());
            return Err(self.io_error(io::ErrorKind::InvalidData, &why));
        }
        let (kind, why) = match link::read_open_count(&self.path()) {
            // A crash in `increment_open_count` leaves the identity one ahead.
            Ok(open_count) if matches!(open_count.checked_sub(link.open_count), Some(0 | 1)) => return Ok(()),
            Ok(open_count) if open_count < link.open_count => {
                (io::ErrorKind::InvalidData, "is a stale copy".to_owned())
            }
            Ok(_) => (io::ErrorKind::InvalidData, "is newer than the data directory".to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (error.kind(), "is missing or not mounted".to_owned())
            }
            Err(error) => (error.kind(), format!("cannot be read: {error}")),
        };
        Err(self.io_error(kind, &why))
    }

    fn io_error(&self, kind: io::ErrorKind, why: &str) -> io::Error {
        let mut failure =
            DiskFailure::from_system_error(format!("{METADATA_DIRECTORY_PREFIX} {} {why}", self.path().display()));
        failure.kind = match failure.kind {
            DiskFailureKind::NoDescriptors => DiskFailureKind::NoDescriptors,
            _ if kind == io::ErrorKind::NotFound => DiskFailureKind::MetadataDirectoryMissing,
            _ => DiskFailureKind::MetadataDirectoryFailed,
        };
        io::Error::new(kind, failure)
    }

    /// Counts an opening in the identity and then in the link, which makes all earlier copies stale.
    fn increment_open_count(&mut self) -> io::Result<()> {
        self.verify()?;
        let path = self.path();
        let Some(link) = &mut self.link else { return Ok(()) };
        link.open_count = link.open_count.saturating_add(1);
        link::write_identity(&path, link.open_count)?;
        link.write(&self.data_dir)
    }
}

/// Returns the failure that an error of this module stands for.
pub fn to_disk_failure(error: io::Error) -> DiskFailure {
    error.downcast().unwrap_or_else(DiskFailure::from_system_error)
}

/// Classifies an error of a disk's metadata database or chunk index. `separate_path` is the metadata directory, if the disk
/// has one: a failed device is then that directory's, and the disk's own may be intact.
pub fn classify_database_error(separate_path: Option<&Path>, error: impl std::fmt::Display) -> DiskFailure {
    match (DiskFailure::from_system_error(error), separate_path) {
        (DiskFailure { kind: DiskFailureKind::Device, why }, Some(path)) => DiskFailureKind::MetadataDirectoryFailed
            .with_reason(format!("{METADATA_DIRECTORY_PREFIX} {} has failed: {why}", path.display())),
        (failure, _) => failure,
    }
}

/// Describes a failure, with the operator's next step if it is that of a metadata directory.
pub fn describe_with_advice(DiskFailure { kind, why }: &DiskFailure) -> String {
    match kind.concerns_metadata_directory() {
        true => format!("{why}. Mount its volume; if that is lost for good, run `cairn move-metadata --lost`"),
        false if *kind == DiskFailureKind::Unlinked => format!("{why}. `cairn move-metadata` links it again"),
        false => why.clone(),
    }
}
