//! File sink for the audit log, with rotation by size: FILE.1 is the newest rotated file and FILE.10 the oldest.
//! External rotation also works: after a rename, the next lines go to a new file. The log is not fsynced.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cairn_storage_base::{durable, runtime};

use super::AuditSink;

/// Number of rotated files that are kept in addition to the current one.
const MAX_ROTATED_FILES: usize = 10;

/// An audit log file that only this process writes.
#[derive(Clone)]
pub(super) struct FileSink {
    path: PathBuf,
    /// Rotation threshold in bytes.
    max_len: u64,
}

impl FileSink {
    /// Creates the sink and opens its file once, so that any problem is reported at startup.
    pub(super) fn open(path: &Path, max_len: u64) -> io::Result<Self> {
        let file = Self { path: path.to_owned(), max_len };
        // Terminate a partial line left by a killed process, which would corrupt the next line.
        file.append_with_rotation(if file.has_partial_last_line()? { b"\n" } else { b"" })?;
        Ok(file)
    }

    fn has_partial_last_line(&self) -> io::Result<bool> {
        let has_content = std::fs::metadata(&self.path).is_ok_and(|file| file.is_file() && file.size() > 0);
        if !has_content {
            return Ok(false);
        }
        let mut file = std::fs::File::open(&self.path)?;
        let mut last_byte = [0];
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last_byte)?;
        Ok(last_byte != *b"\n")
    }

    /// Appends all of `bytes` or, as far as possible, none. Reopens the file each time, as it may have been rotated.
    fn append_with_rotation(&self, bytes: &[u8]) -> io::Result<()> {
        let open = || OpenOptions::new().create(true).append(true).mode(durable::PRIVATE_MODE).open(&self.path);
        let mut file = open()?;
        let mut metadata = file.metadata()?;
        let new_len = metadata.size().saturating_add(bytes.len() as u64);
        if metadata.is_file() && metadata.size() > 0 && new_len > self.max_len {
            if let Err(error) = self.rotate() {
                tracing::warn!(%error, "failed to rotate the audit log; it will grow past its size limit");
            }
            file = open()?;
            metadata = file.metadata()?;
        }
        let result = file.write_all(bytes);
        if result.is_err() && metadata.is_file() {
            // A partial line would corrupt the next one.
            let _ = file.set_len(metadata.size());
        }
        result
    }

    fn rotate(&self) -> io::Result<()> {
        for number in (0..MAX_ROTATED_FILES).rev() {
            match durable::rename(&self.rotated_path(number), &self.rotated_path(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the log's file names, newest first, or `None` for a pipe or terminal, which cannot be read back.
    pub(super) fn file_paths(&self) -> Option<Vec<PathBuf>> {
        self.path.is_file().then(|| (0..=MAX_ROTATED_FILES).map(|number| self.rotated_path(number)).collect())
    }

    fn rotated_path(&self, number: usize) -> PathBuf {
        let mut name = OsString::from(&self.path);
        if number > 0 {
            name.push(format!(".{number}"));
        }
        name.into()
    }

    #[cfg(test)]
    fn read_all_files(&self) -> Vec<String> {
        (0..=MAX_ROTATED_FILES + 1)
            .map_while(|number| std::fs::read_to_string(self.rotated_path(number)).ok())
            .collect()
    }
}

impl AuditSink for FileSink {
    /// Writes on a blocking thread without a timeout, so a hung disk never ties up more than one thread.
    async fn send(&mut self, lines: &mut VecDeque<Bytes>) -> io::Result<()> {
        let file = self.clone();
        let bytes = lines.iter().flatten().copied().collect::<Vec<u8>>();
        runtime::spawn_blocking(move || file.append_with_rotation(&bytes)).await.map_err(io::Error::other)??;
        lines.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_full_file_is_rotated_and_ten_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let file = FileSink::open(&dir.path().join("audit.log"), 8).unwrap();
        let mode = fs::metadata(&file.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        for number in 0..30 {
            file.append_with_rotation(format!("{number:03}\n").as_bytes()).unwrap();
        }
        let contents = file.read_all_files();
        assert_eq!((contents.len(), contents[0].as_str(), contents[10].as_str()), (11, "028\n029\n", "008\n009\n"));
    }

    #[test]
    fn an_externally_rotated_file_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let file = FileSink::open(&dir.path().join("audit.log"), 100).unwrap();
        file.append_with_rotation(b"1\n").unwrap();
        durable::rename(&file.path, &dir.path().join("audit.log-2026")).unwrap();
        file.append_with_rotation(b"2\n").unwrap();
        assert_eq!(fs::read_to_string(&file.path).unwrap(), "2\n");
    }

    #[test]
    fn a_leftover_partial_line_does_not_corrupt_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        for (before, after) in [("1\n2", "1\n2\n3\n"), ("1\n", "1\n3\n"), ("", "3\n")] {
            fs::write(&path, before).unwrap();
            FileSink::open(&path, 100).unwrap().append_with_rotation(b"3\n").unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), after);
        }
    }

    #[test]
    fn a_line_over_the_size_limit_gets_its_own_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = FileSink::open(&dir.path().join("audit.log"), 4).unwrap();
        for line in ["1234567\n", "1\n", "2\n"] {
            file.append_with_rotation(line.as_bytes()).unwrap();
        }
        assert_eq!(file.read_all_files(), ["1\n2\n", "1234567\n"]);
    }
}
