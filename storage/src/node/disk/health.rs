//! The periodic health check of an open disk.
//!
//! A lack of file descriptors is no fault of the disk. Checks that must open a file are then skipped, while the I/O
//! probe, which keeps its file open, still runs.

use std::io::ErrorKind;

use cairn_storage_base::{ballast, descriptors};
use cairn_storage_net::cluster::identity::{self, Found};

use super::LocalDisk;
use crate::node::metadata_dir::MetadataVolume;

/// Why a disk is taken out of use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskFault {
    /// The disk's directory has disappeared, and may return.
    Gone(String),
    /// The disk does not respond. Pending operations are abandoned, and the disk is reopened when it responds again.
    Hangs(String),
    /// A database write failed for lack of space. The database is unusable until it is reopened.
    Full(String),
    /// A database could not open a file for lack of descriptors. It is unusable until it is reopened.
    NoDescriptors(String),
    /// A write or an fsync failed. Nothing is retried until the process restarts.
    Failed(String),
}

impl LocalDisk {
    /// Checks that the disk is present and working. Blocks on the file system.
    ///
    /// A missing directory is reported before any store failure, because it may have caused that failure, and the disk
    /// can be reopened when the directory returns.
    pub fn check(&self) -> Result<(), DiskFault> {
        if let Some(why) = self.superseded.get() {
            return Err(DiskFault::Failed((*why).to_owned()));
        }
        self.check_identity()?;
        self.check_volume(MetadataVolume::check_identity)?;
        self.store.check_index();
        let chunks = self.store.failure().map(|why| format!("the chunk store has failed: {why}"));
        let metadata = self.db.failure().borrow().as_deref().map(|why| format!("the metadata has failed: {why}"));
        // Any other failure takes precedence, because it may forbid reopening.
        match chunks.into_iter().chain(metadata).min_by_key(|why| descriptors::reports_exhaustion(why)) {
            Some(why) if descriptors::reports_exhaustion(&why) => Err(DiskFault::NoDescriptors(why)),
            Some(why) if ballast::is_out_of_space(&why) => Err(DiskFault::Full(why)),
            Some(why) => Err(DiskFault::Failed(why)),
            None => {
                self.check_volume(MetadataVolume::probe)?;
                self.probe.run().map_err(|error| DiskFault::Failed(format!("its I/O probe failed: {error}")))
            }
        }
    }

    fn check_volume(&self, check: fn(&MetadataVolume) -> std::io::Result<()>) -> Result<(), DiskFault> {
        match self.metadata_volume.as_deref().map_or(Ok(()), check) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(DiskFault::Gone(error.to_string())),
            Err(error) if !descriptors::reports_exhaustion(&error.to_string()) => {
                Err(DiskFault::Failed(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    fn check_identity(&self) -> Result<(), DiskFault> {
        let bytes = match identity::read_bytes(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if descriptors::is_exhaustion(&error) => return Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Err(DiskFault::Gone("the disk's directory is not there any more".to_owned()));
            }
            Err(error) => return Err(DiskFault::Failed(format!("{}: {error}", identity::FILE))),
        };
        let mut checked = self.checked_identity.lock();
        if checked.as_ref() == Some(&bytes) {
            return Ok(());
        }
        match identity::parse(self.path(), &bytes) {
            Ok(Found::Disk(identity)) if identity.disk == self.id() && identity.life() == self.identity().life() => {}
            Ok(Found::Disk(identity)) if identity.disk == self.id() => {
                return Err(DiskFault::Failed("the disk was reopened by another process or machine".to_owned()));
            }
            Ok(Found::Disk(identity)) => {
                return Err(DiskFault::Gone(format!("its directory now holds disk {}", identity.disk)));
            }
            Ok(Found::Unreadable(why)) => return Err(DiskFault::Failed(why)),
            Ok(Found::Missing | Found::Empty) => {
                return Err(DiskFault::Gone("the disk's identity file is not there any more".to_owned()));
            }
            Err(error) => return Err(DiskFault::Failed(error.to_string())),
        }
        *checked = Some(bytes);
        Ok(())
    }
}
