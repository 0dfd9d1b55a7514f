//! Searches this process's audit log, newest line first. Reads the log files or, without files, recent lines kept in
//! memory. Each search scans a bounded window and returns a cursor for the next, older window.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use parking_lot::Mutex;
use serde_json::Value;

/// Maximum number of bytes of a log file that one search reads. `MAX_IN_MEMORY_LEN` is the number of bytes kept in memory if
/// there is no log file.
const SEARCH_WINDOW_LEN: u64 = 16 << 20;
const MAX_IN_MEMORY_LEN: usize = 4 << 20;

/// The place from which a search reads the audit log.
pub(super) enum AuditSearchSource {
    /// The log files, newest first.
    Files(Vec<PathBuf>),
    Memory(Mutex<AuditLogTail>),
}

/// The end of the log, kept in memory.
#[derive(Clone, Default)]
pub(super) struct AuditLogTail {
    bytes: VecDeque<u8>,
    /// The number of bytes discarded before `bytes`.
    dropped_len: u64,
}

/// A position in the log: an inode number, which survives rotation, and a byte offset.
pub(crate) type AuditCursor = (u64, u64);

#[derive(Default)]
pub struct AuditSearchPage {
    pub lines: Vec<Value>,
    /// Number of lines scanned.
    pub searched: u64,
    /// The cursor for older lines, if there are any.
    pub next: Option<AuditCursor>,
}

#[derive(Default)]
struct SearchWindow {
    bytes: Vec<u8>,
    start: AuditCursor,
    older: Option<AuditCursor>,
}

impl AuditSearchSource {
    pub(super) fn remember_line(&self, line: &[u8]) {
        let Self::Memory(tail) = self else { return };
        let AuditLogTail { bytes, dropped_len } = &mut *tail.lock();
        let excess = (bytes.len() + line.len()).saturating_sub(MAX_IN_MEMORY_LEN).min(bytes.len());
        bytes.drain(..excess);
        *dropped_len += excess as u64;
        bytes.extend(line);
    }

    /// Returns up to `limit` matching lines before the cursor, skipping lines that are not valid JSON. Blocks the
    /// calling thread.
    pub(super) fn search(
        &self,
        before: Option<AuditCursor>,
        limit: usize,
        matches: impl Fn(&Value) -> bool,
    ) -> io::Result<AuditSearchPage> {
        let SearchWindow { bytes, start: (inode, start_offset), older } = match self {
            Self::Files(paths) => read_window(paths, before)?,
            Self::Memory(tail) => {
                let AuditLogTail { bytes, dropped_len } = tail.lock().clone();
                let mut bytes = Vec::from(bytes);
                bytes.truncate(before.map_or(usize::MAX, |(_, end)| end.saturating_sub(dropped_len) as usize));
                SearchWindow { bytes, start: (0, dropped_len), older: None }
            }
        };
        let mut page = AuditSearchPage { next: older, ..AuditSearchPage::default() };
        let mut end = start_offset + bytes.len() as u64;
        for line in bytes.split_inclusive(|byte| *byte == b'\n').rev() {
            if page.lines.len() >= limit {
                page.next = Some((inode, end));
                break;
            }
            end -= line.len() as u64;
            page.searched += 1;
            page.lines.extend(serde_json::from_slice(line).ok().filter(&matches));
        }
        Ok(page)
    }
}

/// Reads up to `SEARCH_WINDOW_LEN` bytes of the log that end at the cursor. The result is empty if the cursor's file no longer
/// exists.
fn read_window(paths: &[PathBuf], before: Option<AuditCursor>) -> io::Result<SearchWindow> {
    let mut paths = paths.iter().filter(|path| path.is_file());
    while let Some(path) = paths.next() {
        let file = std::fs::File::open(path)?;
        let metadata = file.metadata()?;
        let (inode, end) = before.unwrap_or((metadata.ino(), u64::MAX));
        if inode != metadata.ino() {
            continue;
        }
        let end = end.min(metadata.size());
        let start = end.saturating_sub(SEARCH_WINDOW_LEN);
        let mut bytes = vec![0; (end - start) as usize];
        file.read_exact_at(&mut bytes, start)?;
        if start == 0 {
            let older = paths.find_map(|path| path.metadata().ok()).map(|older| (older.ino(), older.size()));
            return Ok(SearchWindow { bytes, start: (inode, 0), older });
        }
        // The partial first line belongs to the next window.
        let partial_len = memchr::memchr(b'\n', &bytes)
            .map(|at| at + 1)
            .filter(|partial_len| *partial_len < bytes.len())
            .unwrap_or(0);
        bytes.drain(..partial_len);
        let start = (inode, start + partial_len as u64);
        return Ok(SearchWindow { bytes, start, older: Some(start) });
    }
    Ok(SearchWindow::default())
}

#[cfg(test)]
mod tests {

    use super::*;

    fn line(number: u64) -> String {
        format!("{{\"number\":{number},\"key\":\"{}\"}}\n", "k".repeat(100_000))
    }

    fn search_all_line_numbers(source: &AuditSearchSource, limit: usize) -> Vec<u64> {
        let search = |before| source.search(before, limit, |_| true).unwrap();
        let pages = std::iter::successors(Some(search(None)), |page| page.next.map(|next| search(Some(next))));
        pages.flat_map(|page| page.lines).map(|line| line["number"].as_u64().unwrap()).collect()
    }

    #[test]
    fn every_line_is_found_once_across_pages_windows_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["log", "log.1", "log.2"].map(|name| dir.path().join(name));
        std::fs::write(&paths[0], (3..180).map(line).collect::<String>() + "{\"half").unwrap();
        std::fs::write(&paths[1], (0..3).map(line).collect::<String>()).unwrap();
        for limit in [100, 1_000] {
            assert_eq!(
                search_all_line_numbers(&AuditSearchSource::Files(paths.to_vec()), limit),
                (0..180).rev().collect::<Vec<_>>()
            );
        }
    }

    #[test]
    fn memory_keeps_the_last_lines_only() {
        let source = AuditSearchSource::Memory(Mutex::default());
        (0..100).for_each(|number| source.remember_line(line(number).as_bytes()));
        assert_eq!(search_all_line_numbers(&source, 30), (59..100).rev().collect::<Vec<_>>());
    }
}
