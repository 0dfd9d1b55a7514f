//! Changes the options of an open database without losing a table file.
//!
//! After a failed write or fsync of the MANIFEST, the file may still list the new tables, so RocksDB exempts them from
//! deletion until it has written the next MANIFEST. RocksDB 11.8 mistakes a change of options for that write. It then
//! deletes the tables, and the database never opens again.

use std::io;

use cairn_storage_base::database_error::DatabaseErrorKind;
use rocksdb::{ErrorKind, WriteBatch, WriteOptions};

use super::DiskDb;

impl DiskDb {
    /// Changes options of a column family. Fails the disk if an error has stopped the database. Blocks the thread.
    #[expect(clippy::disallowed_methods, reason = "this is the helper that all others use")]
    pub(crate) fn set_family_options(&self, name: &str, options: &[(&str, &str)]) -> io::Result<()> {
        let family = self.column_family(name)?;
        self.fail_if_stopped()?;
        // A flush or compaction may fail meanwhile. Deletions then stay off until the database is reopened.
        self.db.disable_file_deletions().map_err(io::Error::other)?;
        let result = self.db.set_options_cf(&family, options);
        self.fail_if_stopped()?;
        self.db.enable_file_deletions().and(result).map_err(io::Error::other)
    }

    /// Fails the disk if RocksDB refuses writes, as it does after any error of the MANIFEST.
    fn fail_if_stopped(&self) -> io::Result<()> {
        // A write stall may end only through the very change that is being made, so do not wait for its end.
        let mut options = WriteOptions::default();
        options.set_no_slowdown(true);
        match self.db.write_opt(WriteBatch::default(), &options) {
            Err(error) if error.kind() != ErrorKind::Incomplete => {
                self.mark_failed_with_kind(DatabaseErrorKind::from_status(&error), error.as_ref());
                Err(io::Error::other(error))
            }
            _ => Ok(()),
        }
    }
}
