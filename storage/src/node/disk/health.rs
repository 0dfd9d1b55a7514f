//! The periodic health check of an open disk.
//!
//! A lack of file descriptors is no fault of the disk. Checks that must open a file are then skipped, while the I/O
//! probe, which keeps its file open, still runs.

use std::io::ErrorKind;

use cairn_storage_api::cluster::failure::{DiskFailure, FailureKind};
use cairn_storage_base::descriptors;
use cairn_storage_net::cluster::identity::{self, Found};

use super::LocalDisk;
use crate::node::metadata_dir::{MetadataVolume, failure_of};

impl LocalDisk {
    /// Checks that the disk is present and working. Blocks on the file system.
    ///
    /// A missing directory is reported before any store failure, because it may have caused that failure, and the disk
    /// can be reopened when the directory returns.
    pub fn check(&self) -> Result<(), DiskFailure> {
        if let Some(why) = self.superseded.get() {
            return Err(FailureKind::StaleCopy.because(why));
        }
        self.check_identity()?;
        self.check_volume(MetadataVolume::check_identity)?;
        self.store.check_index();
        let chunks = self.store.failure().map(|why| format!("the chunk store has failed: {why}"));
        let metadata = self.db.failure().borrow().as_deref().map(|why| format!("the metadata has failed: {why}"));
        // Any other failure takes precedence, because it may forbid reopening.
        let failures = chunks.into_iter().chain(metadata).map(DiskFailure::of_system);
        match failures.min_by_key(|failure| failure.kind == FailureKind::NoDescriptors) {
            Some(failure) => Err(failure),
            None => {
                self.check_volume(MetadataVolume::probe)?;
                self.probe.run().map_err(|error| FailureKind::Device.because(format!("its I/O probe failed: {error}")))
            }
        }
    }

    fn check_volume(&self, check: fn(&MetadataVolume) -> std::io::Result<()>) -> Result<(), DiskFailure> {
        match self.metadata_volume.as_deref().map_or(Ok(()), check).map_err(failure_of) {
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
