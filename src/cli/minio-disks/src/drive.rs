//! Opens the files of one drive for reading, without ever leaving its directory.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

/// The directory in which MinIO keeps its own objects on each drive.
pub const SYSTEM_DIRECTORY: &str = ".minio.sys";

/// `NONBLOCK` keeps a FIFO from blocking the call.
const READ_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);

/// A data directory of MinIO. Its paths are relative, with `/` between their names.
pub struct Drive {
    pub path: PathBuf,
    root: OwnedFd,
}

/// Tells whether a file has been replaced or modified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileStamp {
    len: u64,
    modified: (i64, i64),
}

impl FileStamp {
    pub fn of(file: &File) -> io::Result<Self> {
        let status = file.metadata()?;
        Ok(Self { len: status.len(), modified: (status.mtime(), status.mtime_nsec()) })
    }
}

/// An entry of a directory.
pub enum DirectoryEntry {
    /// A directory, or a symbolic link that may stand for one.
    Directory(String),
    /// Any other file, or one whose name is not UTF-8.
    File(String),
}

impl Drive {
    pub fn open(path: &Path) -> io::Result<Self> {
        let root = rustix::fs::open(path, READ_FLAGS | OFlags::DIRECTORY, Mode::empty())?;
        Ok(Self { path: path.to_owned(), root })
    }

    /// Opens a regular file. Fails with `NotFound` only if nothing is there.
    pub fn open_file(&self, path: &str) -> io::Result<File> {
        let file = File::from(self.open_below_root(path, OFlags::empty())?);
        match file.metadata()?.file_type() {
            kind if kind.is_file() => Ok(file),
            // The key `a/xl.meta` has a directory where the key `a` would have its file.
            kind if kind.is_dir() => Err(io::ErrorKind::NotFound.into()),
            _ => Err(io::Error::other("it is not a regular file")),
        }
    }

    /// Opens a directory. The empty path is the drive's own.
    pub fn open_directory(&self, path: &str) -> io::Result<OwnedFd> {
        match path {
            "" => Ok(rustix::fs::openat(&self.root, ".", READ_FLAGS | OFlags::DIRECTORY, Mode::empty())?),
            _ => self.open_below_root(path, OFlags::DIRECTORY),
        }
    }

    /// Calls `visit` for each entry of a directory, in no particular order.
    pub fn for_each_entry(
        &self,
        path: &str,
        visit: &mut dyn FnMut(DirectoryEntry) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut directory = Dir::new(self.open_directory(path)?)?;
        while let Some(entry) = directory.read().transpose()? {
            let kind = match entry.file_type() {
                FileType::Unknown => file_type(directory.fd()?, entry.file_name())?,
                kind => kind,
            };
            match (entry.file_name().to_str(), kind) {
                (Ok("." | ".."), _) => {}
                (Ok(name), FileType::Directory | FileType::Symlink) => visit(DirectoryEntry::Directory(name.into()))?,
                _ => visit(DirectoryEntry::File(entry.file_name().to_string_lossy().into_owned()))?,
            }
        }
        Ok(())
    }

    /// Opens one name after the other, so that no symbolic link is followed.
    fn open_below_root(&self, path: &str, last_flags: OFlags) -> io::Result<OwnedFd> {
        let mut opened: Option<OwnedFd> = None;
        let mut names = path.split('/').peekable();
        while let Some(name) = names.next() {
            if matches!(name, "" | "." | "..") || name.contains('\0') {
                return Err(io::ErrorKind::NotFound.into());
            }
            let parent = opened.as_ref().unwrap_or(&self.root);
            let flags = if names.peek().is_some() { OFlags::DIRECTORY } else { last_flags };
            opened = match rustix::fs::openat(parent, name, READ_FLAGS | OFlags::NOFOLLOW | flags, Mode::empty()) {
                Ok(child) => Some(child),
                Err(Errno::LOOP | Errno::NOTDIR) if file_type(parent, name) == Ok(FileType::Symlink) => {
                    return Err(io::Error::other(format!("{name} is a symbolic link, which is never followed")));
                }
                Err(Errno::NOTDIR | Errno::NAMETOOLONG) => return Err(io::ErrorKind::NotFound.into()),
                Err(error) => return Err(error.into()),
            };
        }
        opened.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn file_type(directory: impl AsFd, name: impl rustix::path::Arg) -> rustix::io::Result<FileType> {
    Ok(FileType::from_raw_mode(rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_leads_out_of_the_drive_or_blocks() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("drive");
        std::fs::create_dir_all(root.join("bucket")).unwrap();
        std::fs::write(top.path().join("secret"), "").unwrap();
        std::fs::write(root.join("bucket/file"), "").unwrap();
        symlink(top.path(), root.join("bucket/folder-link")).unwrap();
        symlink(top.path().join("secret"), root.join("bucket/file-link")).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, root.join("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        let drive = Drive::open(&root).unwrap();
        assert!(drive.open_file("bucket/file").is_ok());
        for path in ["../secret", "bucket/../../secret", top.path().join("secret").to_str().unwrap(), "", "a\0"] {
            assert_eq!(drive.open_file(path).unwrap_err().kind(), io::ErrorKind::NotFound, "{path}");
        }
        for path in ["bucket/folder-link/secret", "bucket/file-link"] {
            assert!(drive.open_file(path).unwrap_err().to_string().contains("symbolic link"), "{path}");
        }
        assert!(drive.open_directory("bucket/folder-link").is_err());
        assert!(drive.open_file("fifo").unwrap_err().to_string().contains("not a regular file"));
    }
}
