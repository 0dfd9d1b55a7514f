//! Reads the log of this process back, the newest line first: from its files, or else from the last lines, which are then kept
//! in memory. One search reads a bounded window, and says where the next one goes on.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use parking_lot::Mutex;
use serde_json::Value;

/// How much of a file one search reads, and how much is kept where there is no file, in bytes.
const WINDOW_LEN: u64 = 16 << 20;
const MEMORY_LEN: usize = 4 << 20;

/// From where lines are read.
pub(super) enum Source {
    /// The newest first.
    Files(Vec<PathBuf>),
    /// The last bytes, and how many came before them.
    Memory(Mutex<(VecDeque<u8>, u64)>),
}

/// A place in the log: an inode, which a file keeps when it is renamed, and an offset in bytes.
pub(crate) type Cursor = (u64, u64);

#[derive(Default)]
pub(crate) struct Found {
    pub lines: Vec<Value>,
    /// How many were looked at.
    pub searched: u64,
    /// Where there are older ones.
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

    /// Up to `limit` wanted lines before a place. Blocks. What is no JSON is passed over.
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

/// Empty where the cursor's file is gone.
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
        // The line that is cut belongs to the next window.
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
