//! Searches this process's audit log, newest line first. Reads the log files or, without files, recent lines kept in
//! memory. Each search scans a bounded window and returns a cursor for the next, older window.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use parking_lot::Mutex;
use serde_json::Value;

/// Maximum number of bytes of a log file that one search reads. `MEMORY_LEN` is the number of bytes kept in memory if
/// there is no log file.
const WINDOW_LEN: u64 = 16 << 20;
const MEMORY_LEN: usize = 4 << 20;

/// The place from which a search reads the audit log.
pub(super) enum Source {
    /// The log files, newest first.
    Files(Vec<PathBuf>),
    /// The end of the log, kept in memory: its most recent bytes, and the number of bytes discarded before them.
    Memory(Mutex<(VecDeque<u8>, u64)>),
}

/// A position in the log: an inode number, which survives rotation, and a byte offset.
pub(crate) type Cursor = (u64, u64);

#[derive(Default)]
pub struct Found {
    pub lines: Vec<Value>,
    /// Number of lines scanned.
    pub searched: u64,
    /// The cursor for older lines, if there are any.
    pub next: Option<Cursor>,
}

#[derive(Default)]
struct Window {
    bytes: Vec<u8>,
    start: Cursor,
    older: Option<Cursor>,
}

impl Source {
    pub(super) fn keep(&self, line: &[u8]) {
        let Self::Memory(kept) = self else { return };
        let (bytes, dropped) = &mut *kept.lock();
        let excess = (bytes.len() + line.len()).saturating_sub(MEMORY_LEN).min(bytes.len());
        bytes.drain(..excess);
        *dropped += excess as u64;
        bytes.extend(line);
    }

    /// Returns up to `limit` matching lines before the cursor, skipping lines that are not valid JSON. Blocks the
    /// calling thread.
    pub(super) fn search(
        &self,
        before: Option<Cursor>,
        limit: usize,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> io::Result<Found> {
        let Window { bytes, start, older } = match self {
            Self::Files(paths) => read(paths, before)?,
            Self::Memory(kept) => {
                let (bytes, dropped) = kept.lock().clone();
                let mut bytes = Vec::from(bytes);
                bytes.truncate(before.map_or(usize::MAX, |(_, end)| end.saturating_sub(dropped) as usize));
                Window { bytes, start: (0, dropped), older: None }
            }
        };
        let (mut found, mut end) = (Found { next: older, ..Found::default() }, start.1 + bytes.len() as u64);
        for line in bytes.split_inclusive(|byte| *byte == b'\n').rev() {
            if found.lines.len() >= limit {
                found.next = Some((start.0, end));
                break;
            }
            end -= line.len() as u64;
            found.searched += 1;
            found.lines.extend(serde_json::from_slice(line).ok().filter(&is_wanted));
        }
        Ok(found)
    }
}

/// Reads up to `WINDOW_LEN` bytes of the log that end at the cursor. The result is empty if the cursor's file no longer
/// exists.
fn read(paths: &[PathBuf], before: Option<Cursor>) -> io::Result<Window> {
    let mut paths = paths.iter().filter(|path| path.is_file());
    while let Some(path) = paths.next() {
        let file = std::fs::File::open(path)?;
        let metadata = file.metadata()?;
        let (inode, end) = before.unwrap_or((metadata.ino(), u64::MAX));
        if inode != metadata.ino() {
            continue;
        }
        let end = end.min(metadata.size());
        let start = end.saturating_sub(WINDOW_LEN);
        let mut bytes = vec![0; (end - start) as usize];
        file.read_exact_at(&mut bytes, start)?;
        if start == 0 {
            let older = paths.find_map(|path| path.metadata().ok()).map(|older| (older.ino(), older.size()));
            return Ok(Window { bytes, start: (inode, 0), older });
        }
        // The partial first line belongs to the next window.
        let cut = memchr::memchr(b'\n', &bytes).map(|at| at + 1).filter(|cut| *cut < bytes.len()).unwrap_or(0);
        bytes.drain(..cut);
        let start = (inode, start + cut as u64);
        return Ok(Window { bytes, start, older: Some(start) });
    }
    Ok(Window::default())
}

#[cfg(test)]
mod tests {

    use super::*;

    fn line(number: u64) -> String {
        format!("{{\"number\":{number},\"key\":\"{}\"}}\n", "k".repeat(100_000))
    }

    fn numbers(source: &Source, limit: usize) -> Vec<u64> {
        let search = |before| source.search(before, limit, |_| true).unwrap();
        let pages = std::iter::successors(Some(search(None)), |found| found.next.map(|next| search(Some(next))));
        pages.flat_map(|found| found.lines).map(|line| line["number"].as_u64().unwrap()).collect()
    }

    #[test]
    fn every_line_is_found_once_across_pages_windows_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["log", "log.1", "log.2"].map(|name| dir.path().join(name));
        std::fs::write(&paths[0], (3..180).map(line).collect::<String>() + "{\"half").unwrap();
        std::fs::write(&paths[1], (0..3).map(line).collect::<String>()).unwrap();
        for limit in [100, 1_000] {
            assert_eq!(numbers(&Source::Files(paths.to_vec()), limit), (0..180).rev().collect::<Vec<_>>());
        }
    }

    #[test]
    fn memory_keeps_the_last_lines_only() {
        let source = Source::Memory(Mutex::default());
        (0..100).for_each(|number| source.keep(line(number).as_bytes()));
        assert_eq!(numbers(&source, 30), (59..100).rev().collect::<Vec<_>>());
    }
}
