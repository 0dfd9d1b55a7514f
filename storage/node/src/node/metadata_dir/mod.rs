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

use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::report::METADATA_DIRECTORY;
use cairn_storage_base::types::Level;
use cairn_storage_net::cluster::identity::{self, Found};

pub use self::assign::{assign, check_cluster_level, check_settings};
use self::link::Link;
pub use self::relocate::{MetadataMove, MoveKind};
pub use self::volume::MetadataVolume;

/// The name of the metadata database's directory.
pub const META: &str = "meta";
/// The name under which an unusable metadata database is preserved.
pub const LOST_META: &str = "meta.lost";
const INDEX: &str = "index";
const UNLINKED: &str = "the disk has no metadata, and its link to a metadata directory is missing";
/// The subject of the error for a cluster level that is too low.
const FEATURE: &str = "a separate metadata directory";

/// The verified location of one disk's metadata.
#[derive(Debug, Clone)]
pub struct MetadataDir {
    data: PathBuf,
    link: Option<Link>,
}

impl MetadataDir {
    /// Finds the metadata of the disk in the directory `data`. Writes nothing.
    ///
    /// # Errors
    /// The link is lost or unreadable, or the directory that it names is missing, unreadable or stale.
    pub fn locate(data: &Path) -> io::Result<Self> {
        let found = Self { data: data.to_owned(), link: Link::read(data)? };
        if found.is_unlinked() {
            return Err(io::Error::other(FailureKind::Unlinked.because(UNLINKED)));
        }
        found.verify().map(|()| found)
    }

    /// Whether a disk that has been used has no link, database or index. Both of those were then almost certainly in a
    /// metadata directory, where they may be intact.
    fn is_unlinked(&self) -> bool {
        let local = [self.database().join(link::DATABASE), self.index(), self.data.join(LOST_META)];
        self.link.is_none()
            && local.iter().all(|path| matches!(path.try_exists(), Ok(false)))
            && self.data.join("chunks").exists()
            && matches!(identity::read(&self.data), Ok(Found::Disk(disk)) if disk.levels.active >= Level::V5)
    }

    /// The directory that holds the database and its ballast file.
    pub fn path(&self) -> PathBuf {
        self.link.as_ref().map_or_else(|| self.data.clone(), |link| self.data.join(&link.path))
    }

    /// Whether the metadata is in a directory of its own, typically on another device.
    pub fn is_separate(&self) -> bool {
        self.link.is_some()
    }

    pub fn database(&self) -> PathBuf {
        self.path().join(META)
    }

    pub fn index(&self) -> PathBuf {
        match self.link {
            Some(_) => self.path().join(INDEX),
            None => cairn_storage_chunk::index_path(&self.data),
        }
    }

    fn verify(&self) -> io::Result<()> {
        let Some(link) = &self.link else { return Ok(()) };
        if let Some(original) = link.original(&self.data) {
            let why = format!("belongs to {}, of which this directory is a copy", original.display());
            return Err(self.error(io::ErrorKind::InvalidData, &why));
        }
        let (kind, why) = match link::read_identity(&self.path()) {
            // A crash in `count_opening` leaves the identity one ahead.
            Ok(openings) if matches!(openings.checked_sub(link.openings), Some(0 | 1)) => return Ok(()),
            Ok(openings) if openings < link.openings => (io::ErrorKind::InvalidData, "is a stale copy".to_owned()),
            Ok(_) => (io::ErrorKind::InvalidData, "is newer than the data directory".to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (error.kind(), "is missing or not mounted".to_owned())
            }
            Err(error) => (error.kind(), format!("cannot be read: {error}")),
        };
        Err(self.error(kind, &why))
    }

    fn error(&self, kind: io::ErrorKind, why: &str) -> io::Error {
        let mut failure = DiskFailure::of_system(format!("{METADATA_DIRECTORY} {} {why}", self.path().display()));
        failure.kind = match failure.kind {
            FailureKind::NoDescriptors => FailureKind::NoDescriptors,
            _ if kind == io::ErrorKind::NotFound => FailureKind::MetadataDirectoryMissing,
            _ => FailureKind::MetadataDirectoryFailed,
        };
        io::Error::new(kind, failure)
    }

    /// Counts an opening in the identity and then in the link, which makes all earlier copies stale.
    fn count_opening(&mut self) -> io::Result<()> {
        self.verify()?;
        let path = self.path();
        let Some(link) = &mut self.link else { return Ok(()) };
        link.openings = link.openings.saturating_add(1);
        link::write_identity(&path, link.openings)?;
        link.write(&self.data)
    }
}

/// Returns the failure that an error of this module stands for.
pub fn failure_of(error: io::Error) -> DiskFailure {
    error.downcast().unwrap_or_else(DiskFailure::of_system)
}

/// Classifies an error of a disk's metadata database or chunk index. `separate` is the metadata directory, if the disk
/// has one: a failed device is then that directory's, and the disk's own may be intact.
pub fn database_failure(separate: Option<&Path>, error: impl std::fmt::Display) -> DiskFailure {
    match (DiskFailure::of_system(error), separate) {
        (DiskFailure { kind: FailureKind::Device, why }, Some(path)) => FailureKind::MetadataDirectoryFailed
            .because(format!("{METADATA_DIRECTORY} {} has failed: {why}", path.display())),
        (failure, _) => failure,
    }
}

/// Describes a failure, with the operator's next step if it is that of a metadata directory.
pub fn with_advice(DiskFailure { kind, why }: &DiskFailure) -> String {
    match kind.is_of_metadata_directory() {
        true => format!("{why}. Mount its volume; if that is lost for good, run `cairn move-metadata --lost`"),
        false if *kind == FailureKind::Unlinked => format!("{why}. `cairn move-metadata` links it again"),
        false => why.clone(),
    }
}
