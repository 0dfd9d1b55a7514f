//! Updates to the identity file (`cairn.json`) of an open disk.

use std::io;
use std::path::PathBuf;

use cairn_storage_base::types::{DiskId, Incarnation, Levels};
use cairn_storage_net::cluster::identity::{self, Found};
use cairn_storage_net::cluster::{Directory, Identity};
use parking_lot::Mutex;

/// A handle to a disk's identity file. It serializes updates, so that none undoes another.
pub struct IdentityFile {
    directory: PathBuf,
    disk: DiskId,
    life: Incarnation,
    /// Held while the file is read, changed and written back.
    writing: Mutex<()>,
    /// The required and active format versions (cluster levels) that the file currently records.
    levels: Mutex<Levels>,
}

impl IdentityFile {
    pub fn new(directory: &Directory) -> Self {
        let identity = &directory.identity;
        Self {
            directory: directory.path.clone(),
            disk: identity.disk,
            life: identity.life(),
            writing: Mutex::default(),
            levels: Mutex::new(identity.levels),
        }
    }

    /// Returns the required and active format versions (cluster levels) that are durably recorded on this disk.
    pub fn levels(&self) -> Levels {
        *self.levels.lock()
    }

    /// Reads the file, applies `change` and writes it durably. Blocks the thread.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the directory was replaced or reopened by another process.
    pub fn update(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut identity = match identity::read(&self.directory).map_err(io::Error::other)? {
            Found::Disk(found) if found.disk == self.disk && found.life() == self.life => found,
            Found::Unreadable(reason) => return Err(io::Error::other(reason)),
            _ => return Err(io::Error::other("the directory was replaced, or opened by another process")),
        };
        change(&mut identity);
        identity.write(&self.directory)?;
        *self.levels.lock() = identity.levels;
        Ok(())
    }
}
