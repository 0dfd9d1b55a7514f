//! The periodic health check of an open disk.
//!
//! A lack of file descriptors is no fault of the disk. Checks that must open a file are then skipped, while the I/O
//! probe, which keeps its file open, still runs.

use std::fmt::Display;
use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_api::cluster::report::METADATA_DIRECTORY;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::descriptors;
use cairn_storage_net::cluster::identity::{self, Found};

use super::LocalDisk;
use crate::node::metadata_dir::{MetadataVolume, database_failure, failure_of};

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
    pub fn check(&self) -> Result<(), ClassifiedFailure> {
        if let Some(why) = self.superseded.get() {
            return Err(FailureKind::StaleCopy.because(why).into());
        }
        self.check_identity()?;
        self.check_volume(MetadataVolume::check_identity)?;
        self.store.check_index();
        let metadata = self.db.failure().borrow().as_deref().map(|why| format!("the metadata has failed: {why}"));
        let store = self.store_failure().map(|failure| ClassifiedFailure {
            failure,
            database_error: self.store.index_error_kind().unwrap_or(DatabaseErrorKind::Other),
        });
        let metadata = metadata.map(|why| ClassifiedFailure {
            failure: self.metadata_failure(why),
            database_error: self.db.failure_kind(),
        });
        // Any other failure takes precedence, because it may forbid reopening.
        match store.into_iter().chain(metadata).min_by_key(|cause| cause.failure.kind == FailureKind::NoDescriptors) {
            Some(failure) => Err(failure),
            None => {
                self.check_volume(MetadataVolume::probe)?;
                self.probe
                    .run()
                    .map_err(|error| FailureKind::Device.because(format!("its I/O probe failed: {error}")))?;
                Ok(())
            }
        }
    }

    /// Returns the failure of the chunk store, if it has failed.
    pub fn store_failure(&self) -> Option<DiskFailure> {
        let why = format!("the chunk store has failed: {}", self.store.failure()?);
        Some(if self.store.has_index_failed() { self.metadata_failure(why) } else { DiskFailure::of_system(why) })
    }

    /// Classifies an error of the metadata database or the chunk index.
    pub fn metadata_failure(&self, error: impl Display) -> DiskFailure {
        database_failure(self.metadata_volume.is_some().then_some(self.metadata_path.as_path()), error)
    }

    /// Returns the failure for a health check that does not return. `predicate` follows the name of the hung device.
    pub fn hang(&self, predicate: &str) -> DiskFailure {
        if !self.is_checking_volume.load(Ordering::Relaxed) {
            return FailureKind::Hung.because(format!("the disk {predicate}"));
        }
        // Like a hung disk, a missing directory is reopened when it returns.
        let path = self.metadata_path.display();
        FailureKind::MetadataDirectoryMissing.because(format!("{METADATA_DIRECTORY} {path} {predicate}"))
    }

    fn check_volume(&self, check: fn(&MetadataVolume) -> std::io::Result<()>) -> Result<(), DiskFailure> {
        let Some(volume) = &self.metadata_volume else { return Ok(()) };
        self.is_checking_volume.store(true, Ordering::Relaxed);
        let result = check(volume);
        self.is_checking_volume.store(false, Ordering::Relaxed);
        match result.map_err(failure_of) {
            Err(failure) if failure.kind != FailureKind::NoDescriptors => Err(failure),
            _ => Ok(()),
        }
    }

    fn check_identity(&self) -> Result<(), DiskFailure> {
        let bytes = match identity::read_bytes(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if descriptors::is_exhaustion(&error) => return Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Err(FailureKind::Missing.because("the disk's directory is not there any more"));
            }
            Err(error) => return Err(DiskFailure::of_system(format!("{}: {error}", identity::FILE))),
        };
        let mut checked = self.checked_identity.lock();
        if checked.as_ref() == Some(&bytes) {
            return Ok(());
        }
        match identity::parse(self.path(), &bytes) {
            Ok(Found::Disk(identity)) if identity.disk == self.id() && identity.life() == self.identity().life() => {}
            Ok(Found::Disk(identity)) if identity.disk == self.id() => {
                return Err(FailureKind::Unknown.because("the disk was reopened by another process or machine"));
            }
            Ok(Found::Disk(identity)) => {
                return Err(FailureKind::Missing.because(format!("its directory now holds disk {}", identity.disk)));
            }
            Ok(Found::Unreadable(why)) => return Err(DiskFailure::of_system(why)),
            Ok(Found::Missing | Found::Empty) => {
                return Err(FailureKind::Missing.because("the disk's identity file is not there any more"));
            }
            Err(error) => return Err(DiskFailure::of_system(error)),
        }
        *checked = Some(bytes);
        Ok(())
    }
}
