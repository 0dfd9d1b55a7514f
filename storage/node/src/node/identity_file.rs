//! Updates to the identity file (`cairn.json`) of an open disk.

use std::io;
use std::path::PathBuf;

use cairn_storage_base::types::{DiskId, Incarnation, UpgradeLevels};
use cairn_storage_net::cluster::identity::{self, DirectoryContents};
use cairn_storage_net::cluster::{DiskIdentity, LockedDirectory};
use parking_lot::Mutex;

/// A handle to a disk's identity file. It serializes updates, so that none undoes another.
pub struct IdentityFileHandle {
    directory: PathBuf,
    disk: DiskId,
    incarnation: Incarnation,
    /// Held while the file is read, changed and written back.
    write_lock: Mutex<()>,
    /// The required and active format versions (cluster levels) that the file currently records.
    levels: Mutex<UpgradeLevels>,
}

impl IdentityFileHandle {
    pub fn new(directory: &LockedDirectory) -> Self {
        let identity = &directory.identity;
        Self {
            directory: directory.path.clone(),
            disk: identity.disk,
            incarnation: identity.current_incarnation(),
            write_lock: Mutex::default(),
            levels: Mutex::new(identity.levels),
        }
    }

    /// Returns the required and active format versions (cluster levels) that are durably recorded on this disk.
    pub fn levels(&self) -> UpgradeLevels {
        *self.levels.lock()
    }

    /// Reads the file, applies `change` and writes it durably. Blocks the thread.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the directory was replaced or reopened by another process.
    pub fn update(&self, change: impl FnOnce(&mut DiskIdentity)) -> io::Result<()> {
        let _writing = self.write_lock.lock();
        let mut identity = match identity::read(&self.directory).map_err(io::Error::other)? {
            DirectoryContents::Disk(stored)
                if stored.disk == self.disk && stored.current_incarnation() == self.incarnation =>
            {
                stored
            }
            DirectoryContents::Unreadable(reason) => return Err(io::Error::other(reason)),
            _ => return Err(io::Error::other("the directory was replaced, or opened by another process")),
        };
        change(&mut identity);
        identity.write(&self.directory)?;
        *self.levels.lock() = identity.levels;
        Ok(())
    }
}
