//! The files that tie a disk to its metadata directory. Each is a versioned header line and one line for each field.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_storage_base::durable;
use cairn_storage_base::text_file::{TextFile, TextProblem};
use cairn_storage_base::types::DiskId;
use cairn_storage_net::cluster::directory::resolve_path;

use super::META_DIR;

pub const LINK_FILE: &str = "format";
/// A second copy of the link, in the data directory. Without it, a disk that lost its link would look like one that
/// lost a local database, and would start with an empty one.
pub const BACKUP_LINK_FILE: &str = "meta.link";
pub const METADATA_IDENTITY_FILE: &str = "identity";
/// The subdirectory of [`META_DIR`] that holds the files of RocksDB.
pub const DATABASE_DIR: &str = "db";
const LINK_PREFIX: &str = "cairn metadata link ";
const IDENTITY_HEADER: &str = "cairn metadata directory 1";
const MAX_LINK_FILE_LEN: u64 = 16 << 10;

/// A disk's reference to its metadata directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataLink {
    /// Absolute, or relative to the data directory.
    pub path: PathBuf,
    pub open_count: u64,
    /// The metadata directory that a move has copied, and has yet to delete.
    pub previous: Option<PathBuf>,
    /// The data directory in which the link was last written.
    written_in: PathBuf,
}

impl MetadataLink {
    pub fn new(data_dir: &Path, path: PathBuf) -> Self {
        Self { path, open_count: 0, previous: None, written_in: data_dir.to_owned() }
    }

    /// Returns the directory of which `data_dir` is a copy, if that still uses the same metadata directory.
    pub fn original_if_copy(&self, data_dir: &Path) -> Option<&Path> {
        let inode = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
        let is_shared = self.path.is_absolute()
            && inode(&self.written_in) != inode(data_dir)
            && matches!(Self::read(&self.written_in), Ok(Some(other)) if other.path == self.path);
        is_shared.then_some(self.written_in.as_path())
    }

    /// Returns `None` if the disk has no separate metadata directory.
    pub fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        let primary = Self::read_file(&data_dir.join(META_DIR).join(LINK_FILE));
        let backup = data_dir.join(BACKUP_LINK_FILE);
        if matches!(primary, Ok(Some(_))) {
            return primary;
        }
        let Some(link) = Self::read_file(&backup)? else {
            if !backup.exists() {
                return primary;
            }
            return Err(io::Error::other(format!(
                "{} and {META_DIR}/{LINK_FILE}, which locate the disk's metadata, are both damaged; restore one, or delete \
                 both and link the disk again with `cairn move-metadata`",
                backup.display()
            )));
        };
        if data_dir.join(META_DIR).join(DATABASE_DIR).exists() {
            return Err(io::Error::other(format!(
                "{} holds a database, but {} records its move to {}; delete that file only if you have restored the \
                 whole disk from before the move",
                data_dir.join(META_DIR).display(),
                backup.display(),
                link.path.display()
            )));
        }
        Ok(Some(link))
    }

    fn read_file(file: &Path) -> io::Result<Option<Self>> {
        let text = match read(file) {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", file.display()))),
        };
        let Some(fields) = text.strip_prefix(LINK_PREFIX) else { return Ok(None) };
        let invalid = || io::Error::other(format!("{} is damaged, or of a newer format", file.display()));
        let ["1", open_count, path, previous, written_in, ..] = fields.lines().collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let previous = (!previous.is_empty()).then(|| previous.into());
        Ok(Some(Self {
            path: path.into(),
            open_count: open_count.parse().map_err(|_| invalid())?,
            previous,
            written_in: written_in.into(),
        }))
    }

    /// Writes the link and then its backup. A crash between them is harmless, because a metadata directory is used, and
    /// its predecessor deleted, only after both name it.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let previous = self.previous.as_deref().unwrap_or(Path::new(""));
        let text = format!(
            "{LINK_PREFIX}1\n{}\n{}\n{}\n{}\n",
            self.open_count,
            self.path.display(),
            previous.display(),
            resolve_path(data_dir).display()
        );
        let primary = data_dir.join(META_DIR).join(LINK_FILE);
        let backup = data_dir.join(BACKUP_LINK_FILE);
        let is_repair = backup.exists() && !matches!(Self::read_file(&primary), Ok(Some(_)));
        durable::create_dir(&data_dir.join(META_DIR))?;
        durable::write_atomic(&primary, text.as_bytes(), durable::PRIVATE_MODE)?;
        if is_repair {
            tracing::warn!(file = %primary.display(), "rewrote a missing or damaged link to the metadata directory");
        }
        match Self::read_file(&backup) {
            // A new count needs no fsync, which would delay the health check: an outdated one is refused, not trusted.
            Ok(Some(old)) if (&old.path, &old.previous) == (&self.path, &self.previous) => std::fs::write(backup, text),
            _ => durable::write_atomic(&backup, text.as_bytes(), durable::PRIVATE_MODE),
        }
    }
}

/// Resolves a directory that is to hold metadata directories. It must exist, because it may be on a missing volume.
pub fn resolve_root(root: &Path) -> io::Result<PathBuf> {
    let resolved = root.canonicalize().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other("this directory for metadata does not exist; mount or create it"),
        _ => error,
    })?;
    if !resolved.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    match resolved.to_str().is_some_and(|text| !text.contains(char::is_control)) {
        true => Ok(resolved),
        false => Err(io::Error::other("the path of a directory for metadata must be UTF-8 without control characters")),
    }
}

/// Creates an empty metadata directory in `root`. Its name is new, so an earlier one is never taken for it.
pub fn create_metadata_dir(root: &Path, disk: DiskId) -> io::Result<PathBuf> {
    let path = root.join(format!("{disk}.{:08x}", rand::random::<u32>()));
    std::fs::create_dir(&path)?;
    write_identity(&path, 0)?;
    durable::sync_dir(root).map(|()| path)
}

/// Lists the metadata directories in `root`, each with its number of openings.
pub fn list_metadata_dirs(root: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let paths = std::fs::read_dir(root)?.flatten().map(|entry| entry.path());
    Ok(paths.filter_map(|path| read_open_count(&path).ok().map(|open_count| (path, open_count))).collect())
}

/// Returns how often a metadata directory was opened. Fails if its identity is that of another directory.
pub fn read_open_count(directory: &Path) -> io::Result<u64> {
    let text = read(&directory.join(METADATA_IDENTITY_FILE))?;
    let open_count = match text.lines().collect::<Vec<_>>()[..] {
        [IDENTITY_HEADER, recorded_name, open_count] if recorded_name == dir_name(directory) => open_count.parse().ok(),
        _ => None,
    };
    open_count.ok_or_else(|| io::Error::other("its identity file is damaged, newer, or that of another directory"))
}

pub fn write_identity(directory: &Path, open_count: u64) -> io::Result<()> {
    let text = format!("{IDENTITY_HEADER}\n{}\n{open_count}\n", dir_name(directory));
    durable::write_atomic(&directory.join(METADATA_IDENTITY_FILE), text.as_bytes(), durable::PRIVATE_MODE)
}

pub fn dir_name(directory: &Path) -> &str {
    directory.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn read(path: &Path) -> io::Result<String> {
    match TextFile::read_bounded(path, MAX_LINK_FILE_LEN).map_err(|error| error.problem) {
        Ok(file) => Ok(String::from_utf8_lossy(file.bytes()).into_owned()),
        Err(TextProblem::Io(error)) => Err(error),
        Err(problem) => Err(io::Error::other(problem)),
    }
}
