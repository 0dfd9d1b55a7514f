//! Crash-safe file operations: the only code that fsyncs and renames small files. Identities, secrets and settings are
//! written through this module, so that after a crash a file has its old content or its new content, never a mix.
//!
//! The caller must handle a failed fsync and must not retry it: the kernel may have dropped the pages, and would report
//! success the second time.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The mode of files that hold secrets or users' bytes: only the owner has access.
pub const PRIVATE_MODE: u32 = 0o600;

/// Durably creates or replaces the file at `path` with `bytes`: writes and fsyncs a temporary file beside it, renames
/// that to `path`, and fsyncs the directory. `mode` is the file's permissions, less the umask.
pub fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = temporary_path_for(path)?;
    // A temporary file that a crash left behind may have another mode.
    remove_if_exists(&temporary)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    let write_result = file.write_all(bytes).and_then(|()| sync_all(&file));
    if let Err(error) = write_result.and_then(|()| rename(&temporary, path)) {
        // The temporary file is of no use to anybody; the first error is the one to report.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    Ok(())
}

/// Renames a file or a directory, durably. A file or an empty directory at `to` is replaced.
#[allow(clippy::disallowed_methods, reason = "this is the helper that all others use")]
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(parent(to))?;
    if parent(from) != parent(to) {
        sync_dir(parent(from))?;
    }
    Ok(())
}

/// Durably creates a directory and any missing parents. Succeeds if the directory already exists.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        create_dir(parent(path))?;
        match fs::create_dir(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    // Sync even if the directory existed: a crash may have come between its creation and the fsync.
    match sync_dir(parent(path)) {
        // A parent with mode 711 cannot be opened. On ext4, XFS and Btrfs, syncing a new directory also commits its entry.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => sync_dir(path),
        result => result,
    }
}

/// Fsyncs a directory, which makes the creation, renaming and removal of its files durable.
#[allow(clippy::disallowed_methods, reason = "this is the helper that all others use")]
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Fsyncs a file's data, and only the metadata needed to read that data (fdatasync).
#[allow(clippy::disallowed_methods, reason = "this is the helper that all others use")]
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Fsyncs a file's data and all its metadata.
#[allow(clippy::disallowed_methods, reason = "this is the helper that all others use")]
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Removes a file, and succeeds if it does not exist. The removal is not fsynced.
pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) => Path::new("."),
        None => Path::new("/"),
    }
}

fn temporary_path_for(path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "not the path of a file"))?;
    let mut temporary = OsString::from(".");
    temporary.push(name);
    temporary.push(".tmp");
    Ok(path.with_file_name(temporary))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_is_replaced_whole_and_nothing_is_left_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("identity");
        write_atomic(&path, b"a first, longer content", PRIVATE_MODE).unwrap();
        write_atomic(&path, b"second", PRIVATE_MODE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE_MODE);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_partial_write_from_a_crash_is_invisible_and_blocks_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("identity");
        write_atomic(&path, b"old", PRIVATE_MODE).unwrap();
        // A crash between the write and the rename leaves a torn temporary file, with whatever mode.
        let temporary = temporary_path_for(&path).unwrap();
        fs::write(&temporary, b"ne").unwrap();
        fs::set_permissions(&temporary, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        write_atomic(&path, b"new", PRIVATE_MODE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE_MODE);
    }

    #[test]
    fn a_write_that_fails_leaves_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("taken");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("inside"), b"x").unwrap();
        assert!(write_atomic(&path, b"new", PRIVATE_MODE).is_err());
        assert_eq!(fs::read(path.join("inside")).unwrap(), b"x");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn directories_are_created_with_their_parents() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/c");
        create_dir(&path).unwrap();
        create_dir(&path).unwrap();
        assert!(path.is_dir());
    }
}
