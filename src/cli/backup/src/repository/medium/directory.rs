//! A repository in a directory.
//!
//! A file is fsynced before it gets its name, so a name never refers to incomplete data, and a resumed backup can trust
//! the files that it finds. Directories are fsynced once for a whole backup.

use std::fs::{self, File, ReadDir};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::Result;
use bytes::Bytes;
use cairn_cli_common::errln;
use cairn_storage_base::durable;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use rustix::io::Errno;
use tempfile::TempPath;

use super::MediumEntry;
use crate::repository::layout::TEMP_DIR;
use crate::task::run_blocking;

const LIST_PAGE_LEN: usize = 1000;
const TEMPORARY_PREFIX: &str = "cairn-backup-";

/// Returns whether a file in the temporary directory was created by a backup.
pub(in crate::repository) fn is_temporary(name: &str) -> bool {
    name.starts_with(TEMPORARY_PREFIX)
}

#[derive(Clone)]
pub(in crate::repository) struct DirectoryMedium {
    root: PathBuf,
}

impl DirectoryMedium {
    pub fn new(root: &Path) -> Self {
        Self { root: root.components().collect() }
    }

    /// Symbolic links are not followed, because one that leads into a share breaks when that is unmounted.
    pub fn address(&self) -> io::Result<String> {
        let mut path = PathBuf::new();
        for component in std::path::absolute(&self.root)?.components() {
            if component == Component::ParentDir {
                path.pop();
            } else {
                path.push(component);
            }
        }
        Ok(path.display().to_string())
    }

    pub async fn read_up_to(&self, name: &str, limit: usize) -> Result<Option<Vec<u8>>> {
        let path = self.root.join(name);
        run_blocking(move || {
            let Some(file) = none_if_not_found(File::open(&path))? else { return Ok(None) };
            let len = usize::try_from(file.metadata()?.len()).unwrap_or(limit).min(limit);
            Ok(Some(read_or_empty_if_corrupt(file.take(limit as u64), len, &path)?))
        })
        .await
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let root = self.root.clone();
        let path = self.root.join(name);
        run_blocking(move || Ok(rename_into_place(write_temporary(&root, &bytes)?, &path)?)).await
    }

    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<()> {
        let root = self.root.clone();
        let path = self.root.join(name);
        run_blocking(move || {
            durable::create_dir(&root)?;
            match write_temporary(&root, &bytes)?.persist_noclobber(&path) {
                // Some filesystems have neither an exclusive rename nor hard links.
                Err(error) if !path.try_exists()? => Ok(rename_into_place(error.path, &path)?),
                _ => Ok(()),
            }
        })
        .await
    }

    pub async fn create_empty_or_touch(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        // Truncating sets the modification time, by the file server's clock if there is one.
        run_blocking(move || Ok(retry_with_parent_dirs(&path, || File::create(&path)).map(drop)?)).await
    }

    pub async fn delete(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        run_blocking(move || Ok(durable::remove_if_exists(&path)?)).await
    }

    pub async fn sync(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        run_blocking(move || Ok(none_if_not_found(durable::sync_dir(&path)).map(drop)?)).await
    }

    pub fn remove_if_empty(&self, name: &str) {
        // An empty directory that stays does no harm.
        let _ = fs::remove_dir(self.root.join(name));
    }

    pub fn list(&self, name: &str) -> BoxStream<'static, Result<Vec<MediumEntry>>> {
        let path = self.root.join(name);
        stream::try_unfold(None, move |open_dir: Option<ReadDir>| {
            let path = path.clone();
            run_blocking(move || {
                let Some(mut entries) = none_if_not_found(open_dir.map_or_else(|| fs::read_dir(path), Ok))? else {
                    return Ok(None);
                };
                let page = read_page(&mut entries)?;
                Ok((!page.is_empty()).then_some((page, Some(entries))))
            })
        })
        .boxed()
    }
}

impl std::fmt::Display for DirectoryMedium {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}", self.root.display())
    }
}

/// Reads a file of about `len` bytes. A bad sector or a filesystem's checksum error makes it count as empty, so that it
/// is reported and replaced like any damaged object, instead of stopping the command.
fn read_or_empty_if_corrupt(mut file: impl Read, len: usize, path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len);
    match file.read_to_end(&mut bytes) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::BADMSG)) => {
            errln!("warning: cannot read {}: {error}", path.display());
            Ok(Vec::new())
        }
        result => result.map(|_| bytes),
    }
}

fn read_page(entries: &mut ReadDir) -> io::Result<Vec<MediumEntry>> {
    let mut page = Vec::new();
    while page.len() < LIST_PAGE_LEN
        && let Some(entry) = entries.next().transpose()?
    {
        // Another process may have removed the file meanwhile. Symbolic links are followed, as they are when reading.
        let Some(metadata) = none_if_not_found(fs::metadata(entry.path()))? else { continue };
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        page.push(MediumEntry {
            name: entry.file_name().to_string_lossy().into_owned(),
            is_directory: metadata.is_dir(),
            size: metadata.len(),
            modified_ms: u64::try_from(modified.as_millis()).unwrap_or(u64::MAX),
        });
    }
    Ok(page)
}

fn write_temporary(root: &Path, bytes: &[u8]) -> io::Result<TempPath> {
    let directory = root.join(TEMP_DIR);
    let create = || tempfile::Builder::new().prefix(TEMPORARY_PREFIX).rand_bytes(12).tempfile_in(&directory);
    let (mut file, path) = retry_with_parent_dirs(&directory.join(TEMPORARY_PREFIX), create)?.into_parts();
    file.write_all(bytes)?;
    durable::sync_data(&file)?;
    Ok(path)
}

#[allow(
    clippy::disallowed_methods,
    reason = "the directory is fsynced once for many files, before the index is written"
)]
fn rename_into_place(temporary: TempPath, path: &Path) -> io::Result<()> {
    retry_with_parent_dirs(path, || fs::rename(&temporary, path))?;
    temporary.keep().map(drop).map_err(|error| error.error)
}

/// Runs `create`, and runs it again after creating the parents of `path` if they are missing.
fn retry_with_parent_dirs<T>(path: &Path, create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match (create(), path.parent()) {
        (Err(error), Some(parent)) if error.kind() == ErrorKind::NotFound => {
            fs::create_dir_all(parent)?;
            create()
        }
        (result, _) => result,
    }
}

fn none_if_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailingReader(Errno);

    impl Read for FailingReader {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
    }

    #[test]
    fn only_a_media_error_makes_a_file_count_as_damaged() {
        let read =
            |errno| read_or_empty_if_corrupt(b"start".as_slice().chain(FailingReader(errno)), 9, Path::new("file"));
        assert_eq!(read(Errno::IO).unwrap(), b"");
        assert!(read(Errno::STALE).is_err());
    }
}
