//! Salvages a metadata database that does not open because its write-ahead log or MANIFEST is damaged.
//!
//! The work is done on a copy. Single wrong bytes are corrected, which loses nothing. Other damage in a write-ahead log
//! ends the database at the last good record. Replicas that have lost writes may also have lost their votes, so the
//! caller may adopt such a copy only if no other replica of their groups is in use.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_storage_base::durable;
use rocksdb::WriteBatch;

use super::{DiskDb, DiskDbOpenError, log_format, watermark};

/// The most bytes that are corrected in one file.
const MAX_CORRECTIONS: usize = 64;
/// The most lost records whose sequence numbers are skipped. A write-ahead log holds fewer.
const MAX_LOST_RECORDS: u64 = 64 << 20;
const RECORDS_PER_BATCH: u64 = 1 << 16;

/// A salvaged copy of a metadata directory, which is deleted unless it is adopted.
#[derive(Debug)]
pub struct SalvagedDatabase {
    original: PathBuf,
    copy: PathBuf,
    /// The file and offset of each byte that was corrected.
    pub corrected: Vec<(PathBuf, u64)>,
    /// How many fsynced records the copy lacks. An object takes about eight.
    pub lost_records: u64,
}

impl SalvagedDatabase {
    /// Copies the metadata directory `path`, and makes the copy open. Table files are linked, not copied. Blocks the
    /// thread.
    ///
    /// # Errors
    /// The copy cannot be written, or does not open either.
    pub fn copy_and_repair(
        path: &Path,
        open: impl Fn(&Path) -> Result<Arc<DiskDb>, DiskDbOpenError>,
    ) -> io::Result<Self> {
        let watermark = watermark::read(path).map_err(io::Error::other)?;
        let copy = path.with_extension("salvage");
        let mut salvaged = Self { original: path.to_owned(), copy, corrected: Vec::new(), lost_records: 0 };
        salvaged.copy_files()?;
        restore_current_file(&salvaged.copy.join("db"))?;
        for file in log_format::list_log_files(&salvaged.copy.join("db"))? {
            salvaged.correct_log_file(&file)?;
        }
        let db = open(&salvaged.copy).map_err(io::Error::other)?;
        if db.sequence_at_open() == 0 {
            return Err(io::Error::other("no record is readable"));
        }
        salvaged.lost_records = watermark.saturating_sub(db.sequence_at_open());
        let skipped = skip_sequence_numbers(&db, salvaged.lost_records);
        db.close();
        skipped.map(|()| salvaged)
    }

    /// The directory of the copy.
    pub fn path(&self) -> &Path {
        &self.copy
    }

    fn copy_files(&self) -> io::Result<()> {
        if self.copy.try_exists()? {
            fs::remove_dir_all(&self.copy)?;
        }
        let db = self.copy.join("db");
        durable::create_dir(&self.copy)?;
        durable::create_dir(&db)?;
        copy_durably(&self.original.join("format"), &self.copy.join("format"))?;
        for entry in fs::read_dir(self.original.join("db"))? {
            let entry = entry?;
            let from = entry.path();
            let to = db.join(entry.file_name());
            let is_immutable = from.extension().is_some_and(|extension| extension == "sst" || extension == "blob");
            if entry.file_type()?.is_file() && !(is_immutable && fs::hard_link(&from, &to).is_ok()) {
                copy_durably(&from, &to)?;
            }
        }
        durable::sync_dir(&db)
    }

    fn correct_log_file(&mut self, file: &Path) -> io::Result<()> {
        for _ in 0..MAX_CORRECTIONS {
            let Some((offset, byte)) = log_format::first_bad_record(file)?.and_then(|bad| bad.correction) else {
                break;
            };
            let handle = File::options().write(true).open(file)?;
            handle.write_all_at(&[byte], offset)?;
            durable::sync_data(&handle)?;
            self.corrected.push((self.original.join("db").join(file.file_name().unwrap_or_default()), offset));
        }
        Ok(())
    }

    /// Puts the copy in the place of the original, and returns where the original is kept. Blocks the thread.
    ///
    /// # Errors
    /// A directory cannot be renamed.
    pub fn replace_original(self) -> io::Result<PathBuf> {
        let names = (1..1000).map(|number| self.original.with_extension(format!("damaged.{number}")));
        let mut unused = names.filter(|name| !name.exists());
        let backup_dir =
            unused.next().ok_or_else(|| io::Error::other("too many damaged databases are kept already"))?;
        // Only `db` is replaced. If this is interrupted, the watermark files keep the disk from starting as an empty
        // one.
        durable::create_dir(&backup_dir)?;
        durable::rename(&self.original.join("db"), &backup_dir.join("db"))?;
        durable::rename(&self.copy.join("db"), &self.original.join("db"))?;
        Ok(backup_dir)
    }
}

impl Drop for SalvagedDatabase {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.copy);
    }
}

/// Points the file `CURRENT`, which has no checksum, at the database's MANIFEST, if there is only one.
fn restore_current_file(db: &Path) -> io::Result<()> {
    let files = log_format::list_log_files(db)?;
    let names = files.iter().filter_map(|file| file.file_name()?.to_str());
    let [manifest] = names.filter(|name| name.starts_with("MANIFEST-")).collect::<Vec<_>>()[..] else { return Ok(()) };
    durable::write_atomic(&db.join("CURRENT"), format!("{manifest}\n").as_bytes(), durable::PRIVATE_MODE)
}

fn copy_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    durable::sync_data(&File::open(to)?)
}

/// Advances the database's sequence number by `count`, so that the disk is not taken for an older copy of itself.
fn skip_sequence_numbers(db: &DiskDb, mut count: u64) -> io::Result<()> {
    if count > MAX_LOST_RECORDS {
        return Err(io::Error::other(format!("{count} records are missing, more than a write-ahead log holds")));
    }
    while count > 0 {
        let mut batch = WriteBatch::default();
        (0..count.min(RECORDS_PER_BATCH)).for_each(|_| batch.delete([]));
        count -= batch.len() as u64;
        db.database().write(batch).map_err(io::Error::other)?;
    }
    db.database().flush_wal(true).map_err(io::Error::other)
}
