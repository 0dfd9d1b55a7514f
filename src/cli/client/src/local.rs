//! Safe access to local files. Object keys are untrusted, so a download is written only under the directory that the
//! user named, never through a symbolic link, and gets its final name only once it is complete and durable.
//!
//! The check for symbolic links does not protect against a local user who modifies the directory during a download.
//!
//! An interrupted download leaves hidden `.*.cairn-partial` files next to its target. They are reused if the object has
//! the same ETag, size and checksum, and are verified with the rest.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use cairn_storage_base::durable;

use crate::entry::split_folder_and_name;
use crate::pipe::{self, ByteChunkStream};

const PARTIAL_SUFFIX: &str = ".cairn-partial";

/// Returns the `cairn` directory under an XDG base directory: the one in `variable`, or else `~/{in_home}`.
pub fn cairn_xdg_directory(variable: &str, home_fallback: &str) -> Option<PathBuf> {
    let base = crate::environment::non_empty_var(variable)
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(home_fallback)))?;
    Some(base.join("cairn"))
}

pub fn create_private_dir(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Returns a fingerprint that changes when the file is written or replaced. Excludes the ctime, which also changes when
/// another hard link is removed.
pub fn file_fingerprint(metadata: &Metadata) -> String {
    format!("{}-{}-{}.{}", metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

/// Streams a file. The stream ends with an error unless the file's [`file_fingerprint`] is still `expected_fingerprint` after the read.
pub fn stream_unchanged_file(path: PathBuf, expected_fingerprint: String) -> ByteChunkStream {
    pipe::stream_from_writer(move |writer| {
        let file = File::open(path)?;
        io::copy(&mut (&file).take(file.metadata()?.len().saturating_add(1)), writer)?;
        let is_unchanged = file_fingerprint(&file.metadata()?) == expected_fingerprint && (&file).read(&mut [0])? == 0;
        ensure!(is_unchanged, "the file was changed while it was read; run the command again");
        Ok(())
    })
}

/// Removes a file if its [`file_fingerprint`] is still `expected_fingerprint`, and then the directories below `root` that are left empty.
pub fn remove_if_unchanged(root: &Path, name: &str, expected_fingerprint: &str) -> Result<()> {
    let path = root.join(name);
    ensure!(
        file_fingerprint(&fs::metadata(&path)?) == expected_fingerprint,
        "the file was changed after it was checked"
    );
    fs::remove_file(path)?;
    let _ = name.rmatch_indices('/').try_for_each(|(slash, _)| fs::remove_dir(root.join(&name[..slash])));
    Ok(())
}

/// Returns whether the file is certainly absent. False for a path through a symbolic link, which listings skip.
pub fn is_absent(root: &Path, name: &str) -> bool {
    if ensure_safe_file_name(name).is_err() {
        return true;
    }
    for end in name.match_indices('/').map(|(slash, _)| slash).chain([name.len()]) {
        match fs::symlink_metadata(root.join(&name[..end])) {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(metadata) => return metadata.is_file() && end < name.len(),
            Err(error) => return matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename),
        }
    }
    true
}

pub fn is_partial_download(name: &str) -> bool {
    name.ends_with(PARTIAL_SUFFIX) && split_folder_and_name(name).1.starts_with('.')
}

/// Checks that a name taken from an object key is safe to use as a relative path.
///
/// # Errors
/// As a path, the name would leave its directory, or would refer to the same file as another name.
pub fn ensure_safe_file_name(name: &str) -> Result<()> {
    let is_unsafe =
        name.split('/').any(|part| matches!(part, "" | "." | "..") || part.contains('\0') || is_partial_download(part));
    ensure!(!is_unsafe, "the key is not a safe file name; copy it separately, to a name of your choice");
    Ok(())
}

/// Creates `root` and, under it, `folder`, which is empty or ends with `/`.
pub fn create_folders(root: &Path, folder: &str) -> Result<()> {
    folder.strip_suffix('/').map_or(Ok(()), ensure_safe_file_name)?;
    if !root.is_dir() {
        durable::create_dir(root).with_context(|| format!("cannot create the directory {}", root.display()))?;
    }
    for (slash, _) in folder.match_indices('/') {
        let path = root.join(&folder[..slash]);
        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(metadata) if metadata.is_symlink() => {
                bail!("{} is a symbolic link, and is not followed", path.display())
            }
            Ok(_) => bail!(
                "{} is a file, and a directory is needed there; remove the file or --exclude the objects",
                path.display()
            ),
            Err(_) => durable::create_dir(&path)?,
        }
    }
    Ok(())
}

/// Returns the path of `name` under `root`, and creates its parent directories.
///
/// # Errors
/// The name is not safe, or something other than a regular file is in the way.
pub fn check_path_and_create_parents(root: &Path, name: &str) -> Result<PathBuf> {
    ensure_safe_file_name(name)?;
    create_folders(root, split_folder_and_name(name).0)?;
    let path = root.join(name);
    match fs::symlink_metadata(&path) {
        Ok(metadata) if metadata.is_dir() => bail!(
            "cannot write {}: a directory has that name; remove the directory or --exclude the object",
            path.display()
        ),
        Ok(metadata) if !metadata.is_file() => {
            bail!(
                "cannot write {}: a symbolic link or a special file has that name; redirect the output of \
                 `cairn cat` instead",
                path.display()
            )
        }
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(path),
    }
}

/// Opens or creates a file for reading and appending, and locks it against other `cairn` processes.
pub fn open_or_create_locked(path: &Path, mode: u32) -> Result<File> {
    let mut options = OpenOptions::new();
    let file = options.read(true).append(true).create(true).mode(mode).custom_flags(libc::O_NOFOLLOW).open(path)?;
    // A file system without locks is no reason to fail.
    let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    let opened_metadata = file.metadata()?;
    // The previous lock holder may have renamed the file.
    let is_same_file =
        fs::symlink_metadata(path).is_ok_and(|path_metadata| path_metadata.ino() == opened_metadata.ino());
    ensure!(
        !is_locked && is_same_file,
        "another transfer is writing the same file ({}); wait for it to finish",
        path.display()
    );
    ensure!(opened_metadata.is_file() && opened_metadata.nlink() == 1, "{} is in the way; remove it", path.display());
    Ok(file)
}

/// A download in progress, in a hidden file next to its target. Dropping it removes the file, unless the download can
/// be resumed.
pub struct PartialDownload {
    file: File,
    path: PathBuf,
    /// A file that records which object the partial data belongs to.
    origin_path: PathBuf,
    target: PathBuf,
    pub keep_on_drop: bool,
}

impl PartialDownload {
    /// Opens the hidden file for `target`. `origin` is a fingerprint of the object; data left by an earlier download is
    /// kept only if that download had the same fingerprint.
    pub fn resume_or_create(target: PathBuf, origin: Option<blake3::Hash>, private: bool) -> Result<Self> {
        // Use a hash, because the target's name may already have the maximum length.
        let hash = blake3::hash(target.file_name().unwrap_or_default().as_encoded_bytes()).to_hex();
        let [path, origin_path] =
            ["", ".origin"].map(|kind| target.with_file_name(format!(".{}{kind}{PARTIAL_SUFFIX}", &hash[..24])));
        let replaced_mode = fs::metadata(&target).ok().map(|old| old.mode() & 0o777 | durable::PRIVATE_MODE);
        let mode = if private { Some(durable::PRIVATE_MODE) } else { replaced_mode };
        let mut file = open_or_create_locked(&path, mode.unwrap_or(0o666))?;
        let recorded_origin = || {
            let mut recorded_origin = [0; blake3::OUT_LEN];
            open_or_create_locked(&origin_path, durable::PRIVATE_MODE)
                .ok()?
                .read_exact(&mut recorded_origin)
                .ok()
                .map(|()| recorded_origin.into())
        };
        let is_own = file.metadata()?.uid() == rustix::process::geteuid().as_raw();
        if !(is_own && origin.is_some() && origin == recorded_origin()) {
            // Create a new file, because an existing one may have another owner or mode, or be open elsewhere.
            fs::remove_file(&path)?;
            let mut options = OpenOptions::new();
            options.write(true).create_new(true).mode(mode.unwrap_or(0o666)).open(&path)?;
            file = open_or_create_locked(&path, durable::PRIVATE_MODE)?;
            durable::remove_if_exists(&origin_path)?;
            if let Some(origin) = origin {
                open_or_create_locked(&origin_path, durable::PRIVATE_MODE)?.write_all(origin.as_bytes())?;
            }
        }
        if let Some(mode) = mode {
            // Restore the bits that the umask removed. Not every file system supports modes.
            let _ = file.set_permissions(Permissions::from_mode(mode));
        }
        Ok(Self { file, path, origin_path, target, keep_on_drop: origin.is_some() })
    }

    /// Returns a handle that reads from the beginning and appends at the end.
    pub fn clone_file(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Sets the modification time, and durably renames the hidden file to its target. Returns the file's metadata
    /// from before the rename, which no edit of the target can have affected.
    pub fn rename_into_place(mut self, modified: SystemTime, replace: bool) -> Result<Metadata> {
        self.keep_on_drop = false;
        self.file.set_modified(modified)?;
        durable::sync_all(&self.file)?;
        let metadata = self.file.metadata()?;
        ensure!(
            replace || fs::symlink_metadata(&self.target).is_err(),
            "not overwriting the target: a file of that name was created during the download"
        );
        durable::remove_if_exists(&self.origin_path)?;
        durable::rename(&self.path, &self.target)?;
        // Remove nothing on drop, because another download may already be using the hidden name.
        self.keep_on_drop = true;
        Ok(metadata)
    }
}

impl Drop for PartialDownload {
    fn drop(&mut self) {
        if !self.keep_on_drop {
            let _ = fs::remove_file(&self.origin_path);
            let _ = fs::remove_file(&self.path);
        }
    }
}
