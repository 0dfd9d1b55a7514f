//! Walks one drive, and finds the keys of a bucket in byte order.
//!
//! A key's directory can also hold longer keys, such as `data/part-1` in that of `data`. MinIO does not list those.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use cairn_cli_common::sort::{JsonRunMerger, JsonSpillSorter};
use parking_lot::Mutex;

use crate::deployment::TRAILING_SLASH;
use crate::drive::{DirectoryEntry, Drive};
use crate::metadata::{LEGACY_METADATA_FILE, METADATA_FILE};

/// S3's limit on a key, in bytes. It also limits the depth of the walk.
const MAX_KEY_LEN: usize = 1024;
const MAX_STRAY_FILES: usize = 1_000;

/// A key or an unreadable folder on one drive.
pub enum WalkFinding {
    /// A directory that has, or may have, the metadata of a key.
    Key(String),
    /// A key prefix whose directory cannot be read, and the cause.
    UnreadableFolder(String, String),
}

impl WalkFinding {
    pub fn name(&self) -> &str {
        let (Self::Key(name) | Self::UnreadableFolder(name, _)) = self;
        name
    }
}

/// The names in one directory, in the order of the keys that they stand for. A name with a slash at its end and `true`
/// stands for all the keys below it.
type SortedNames = JsonRunMerger<(String, bool)>;

pub struct DriveWalk {
    pub drive: Arc<Drive>,
    pub bucket: String,
    pub temporary_directory: PathBuf,
    /// How many names of a directory are sorted in memory.
    pub names_in_memory: usize,
    /// Receives the files that MinIO did not write; see [`crate::UnservedFiles::stray_files`].
    pub stray_files: Arc<Mutex<BTreeSet<String>>>,
}

impl DriveWalk {
    /// Passes each finding to `report`, until that returns false.
    ///
    /// # Errors
    /// A temporary file cannot be used.
    pub fn run(&self, report: &mut dyn FnMut(WalkFinding) -> bool) -> anyhow::Result<()> {
        let mut open_folders: Vec<(String, SortedNames)> = Vec::new();
        let mut next = Some((String::new(), true));
        while let Some((name, is_folder)) = next {
            let finding = match is_folder {
                false => self.may_have_metadata(&name).then_some(WalkFinding::Key(name)),
                true => match self.sort_folder(&name)? {
                    Ok(names) => {
                        open_folders.push((name, names));
                        None
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                    Err(error) => {
                        Some(WalkFinding::UnreadableFolder(name, format!("{}: {error}", self.drive.path.display())))
                    }
                },
            };
            if finding.is_some_and(|finding| !report(finding)) {
                break;
            }
            next = None;
            while let (None, Some((prefix, names))) = (&next, open_folders.last_mut()) {
                next = names.pop()?.map(|(name, is_folder)| (format!("{prefix}{name}"), is_folder));
                if next.is_none() {
                    open_folders.pop();
                }
            }
        }
        Ok(())
    }

    /// Also reads the start of the file. All drives do so at the same time, which leaves no seek for the lookup.
    fn may_have_metadata(&self, key: &str) -> bool {
        let directory = key.strip_suffix('/').map_or_else(|| key.to_owned(), |name| format!("{name}{TRAILING_SLASH}"));
        [METADATA_FILE, LEGACY_METADATA_FILE].iter().any(|name| {
            let file = self.drive.open_file(&format!("{}/{directory}/{name}", self.bucket));
            !file.and_then(|mut file| file.read(&mut [0])).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        })
    }

    /// The outer error concerns the temporary files, and the inner one the drive.
    fn sort_folder(&self, prefix: &str) -> anyhow::Result<io::Result<SortedNames>> {
        let mut sorter = JsonSpillSorter::in_directory(self.names_in_memory, self.temporary_directory.clone());
        let mut sort_result = Ok(());
        let path = format!("{}/{prefix}", self.bucket);
        let read_result = self.drive.for_each_entry(path.trim_end_matches('/'), &mut |entry| {
            match entry {
                DirectoryEntry::Directory(_) if prefix.len() > MAX_KEY_LEN + 1 => {
                    return Err(io::Error::other("its keys are longer than 1,024 bytes"));
                }
                DirectoryEntry::Directory(_) if sort_result.is_err() => {}
                DirectoryEntry::Directory(name) => {
                    let key = name.strip_suffix(TRAILING_SLASH).map_or_else(|| name.clone(), |name| format!("{name}/"));
                    sort_result = sorter.push((key, false)).and_then(|()| sorter.push((name + "/", true)));
                }
                DirectoryEntry::File(name) if is_written_by_minio(&name) => {}
                DirectoryEntry::File(name) => {
                    let mut files = self.stray_files.lock();
                    let is_full = files.len() >= MAX_STRAY_FILES;
                    files.insert(if is_full { String::new() } else { format!("{prefix}{name}") });
                }
            }
            Ok(())
        });
        sort_result?;
        Ok(read_result.map(|()| sorter.finish()))
    }
}

fn is_written_by_minio(name: &str) -> bool {
    let is_part = name.strip_prefix("part.").is_some_and(|rest| rest.starts_with(|digit: char| digit.is_ascii_digit()));
    is_part || name.starts_with(METADATA_FILE) || name == LEGACY_METADATA_FILE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_in_byte_order_with_those_below_other_keys() {
        let keys = ["a", "a-b", "a.txt", "a/", "a/b", "a/b/", "a/xl.json/c", "a0", "b/c/d", "ä"];
        let top = tempfile::tempdir().unwrap();
        for key in keys {
            let name = key.strip_suffix('/').map_or(key.to_owned(), |name| format!("{name}{TRAILING_SLASH}"));
            let directory = top.path().join("bucket").join(name);
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join(METADATA_FILE), "").unwrap();
        }
        std::fs::write(top.path().join("bucket/b/notes.txt"), "").unwrap();
        for names_in_memory in [1, 3, 100] {
            let walk = DriveWalk {
                drive: Arc::new(Drive::open(top.path()).unwrap()),
                bucket: "bucket".to_owned(),
                temporary_directory: std::env::temp_dir(),
                names_in_memory,
                stray_files: Arc::default(),
            };
            let mut found = Vec::new();
            let mut report = |finding: WalkFinding| {
                found.push(finding.name().to_owned());
                true
            };
            walk.run(&mut report).unwrap();
            assert_eq!(found, keys);
            assert!(walk.stray_files.lock().iter().eq(["b/notes.txt"]));
        }
    }
}
