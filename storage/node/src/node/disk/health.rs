//! The periodic health check of an open disk.
//!
//! A lack of file descriptors is no fault of the disk. Checks that must open a file are then skipped, while the I/O
//! probe, which keeps its file open, still runs.

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

use cairn_storage_api::cluster::failure::{DiskFailure, DiskFailureKind};
use cairn_storage_api::cluster::report::METADATA_DIRECTORY_PREFIX;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::descriptors;
use cairn_storage_chunk::segment_path;
use cairn_storage_net::cluster::identity::{self, DirectoryContents};

use super::LocalDisk;
use crate::node::metadata_dir::{MetadataVolume, classify_database_error, to_disk_failure};

/// A disk's failure, with the kind of the RocksDB error that caused it.
pub struct ClassifiedFailure {
    pub failure: DiskFailure,
    pub database_error: DatabaseErrorKind,
}

impl From<DiskFailure> for ClassifiedFailure {
    fn from(failure: DiskFailure) -> Self {
        Self { failure, database_error: DatabaseErrorKind::Other }
    }
}

impl LocalDisk {
    /// Checks that the disk is present and working. Blocks on the file system.
    ///
    /// A missing directory is reported before any store failure, because it may have caused that failure, and the disk
    /// can be reopened when the directory returns.
    pub fn check_health(&self) -> Result<(), ClassifiedFailure> {
        if let Some(reason) = self.stale_copy_reason.get() {
            return Err(DiskFailureKind::StaleCopy.with_reason(reason).into());
        }
        self.check_identity()?;
        self.check_metadata_volume(MetadataVolume::check_identity)?;
        self.store.fail_if_index_corrupt();
        self.fail_if_writes_are_blocked();
        let metadata =
            self.db.watch_failure().borrow().as_deref().map(|reason| format!("the metadata has failed: {reason}"));
        let store = self.store_failure().map(|failure| ClassifiedFailure {
            failure,
            database_error: self.store.index_error_kind().unwrap_or(DatabaseErrorKind::Other),
        });
        let metadata = metadata.map(|reason| ClassifiedFailure {
            failure: self.classify_metadata_error(reason),
            database_error: self.db.failure_kind(),
        });
        let causes = store.into_iter().chain(metadata).map(|cause| self.reclassify_if_directory_was_away(cause));
        // Any other failure takes precedence, because it may forbid reopening.
        let is_harmless = |kind| matches!(kind, DiskFailureKind::NoDescriptors | DiskFailureKind::Missing);
        match causes.min_by_key(|cause| is_harmless(cause.failure.kind)) {
            Some(failure) => Err(failure),
            None => {
                self.check_metadata_volume(MetadataVolume::probe_io)?;
                self.probe
                    .write_and_verify_if_due()
                    .map_err(|error| DiskFailureKind::Device.with_reason(format!("its I/O probe failed: {error}")))?;
                Ok(())
            }
        }
    }

    /// Counts a failure to find a path as a missing disk if the directories are back, so that the disk is reopened.
    fn reclassify_if_directory_was_away(&self, mut cause: ClassifiedFailure) -> ClassifiedFailure {
        if cause.failure.kind == DiskFailureKind::Unknown
            && !cause.database_error.is_damage()
            && DatabaseErrorKind::from_status(&cause.failure.why) == DatabaseErrorKind::MissingPath
            && segment_path(self.path(), 0).parent().is_some_and(Path::is_dir)
            && self.db.database().path().is_dir()
        {
            cause.failure.kind = DiskFailureKind::Missing;
        }
        cause
    }

    /// Returns the failure of the chunk store, if it has failed.
    pub fn store_failure(&self) -> Option<DiskFailure> {
        let reason = format!("the chunk store has failed: {}", self.store.failure()?);
        Some(if self.store.has_index_failed() {
            self.classify_metadata_error(reason)
        } else {
            DiskFailure::from_system_error(reason)
        })
    }

    /// Classifies an error of the metadata database or the chunk index.
    pub fn classify_metadata_error(&self, error: impl Display) -> DiskFailure {
        classify_database_error(self.metadata_volume.is_some().then_some(self.metadata_path.as_path()), error)
    }

    /// Returns the failure for a health check that does not return. `predicate` follows the name of the hung device.
    pub fn describe_hang_as_failure(&self, predicate: &str) -> DiskFailure {
        if !self.is_checking_volume.load(Ordering::Relaxed) {
            return DiskFailureKind::Hung.with_reason(format!("the disk {predicate}"));
        }
        // Like a hung disk, a missing directory is reopened when it returns.
        let path = self.metadata_path.display();
        DiskFailureKind::MetadataDirectoryMissing.with_reason(format!("{METADATA_DIRECTORY_PREFIX} {path} {predicate}"))
    }

    fn check_metadata_volume(&self, check: fn(&MetadataVolume) -> std::io::Result<()>) -> Result<(), DiskFailure> {
        let Some(volume) = &self.metadata_volume else { return Ok(()) };
        self.is_checking_volume.store(true, Ordering::Relaxed);
        let result = check(volume);
        self.is_checking_volume.store(false, Ordering::Relaxed);
        match result.map_err(to_disk_failure) {
            Err(failure) if failure.kind != DiskFailureKind::NoDescriptors => Err(failure),
            _ => Ok(()),
        }
    }

    fn check_identity(&self) -> Result<(), DiskFailure> {
        let bytes = match identity::read_bytes(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if descriptors::is_fd_exhaustion(&error) => return Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Err(DiskFailureKind::Missing.with_reason("the disk's directory is not there any more"));
            }
            Err(error) => return Err(DiskFailure::from_system_error(format!("{}: {error}", identity::IDENTITY_FILE))),
        };
        let mut last_checked = self.checked_identity.lock();
        if last_checked.as_ref() == Some(&bytes) {
            return Ok(());
        }
        match identity::parse_identity_file(self.path(), &bytes) {
            Ok(DirectoryContents::Disk(identity))
                if identity.disk == self.id()
                    && identity.current_incarnation() == self.identity().current_incarnation() => {}
            Ok(DirectoryContents::Disk(identity)) if identity.disk == self.id() => {
                return Err(DiskFailureKind::Unknown.with_reason("the disk was reopened by another process or machine"));
            }
            Ok(DirectoryContents::Disk(identity)) => {
                return Err(
                    DiskFailureKind::Missing.with_reason(format!("its directory now holds disk {}", identity.disk))
                );
            }
            Ok(DirectoryContents::Unreadable(reason)) => return Err(DiskFailure::from_system_error(reason)),
            Ok(DirectoryContents::Missing | DirectoryContents::Empty) => {
                return Err(DiskFailureKind::Missing.with_reason("the disk's identity file is not there any more"));
            }
            Err(error) => return Err(DiskFailure::from_system_error(error)),
        }
        *last_checked = Some(bytes);
        Ok(())
    }
}
