//! The files that tie a disk to its metadata directory. Each is a versioned header line and one line for each field.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_storage_base::durable;
use cairn_storage_base::text_file::{Problem, TextFile};
use cairn_storage_base::types::DiskId;
use cairn_storage_net::cluster::directory::resolved;

use super::META;

pub const LINK_FILE: &str = "format";
/// A second copy of the link, in the data directory. Without it, a disk that lost its link would look like one that
/// lost a local database, and would start with an empty one.
pub const BACKUP_LINK_FILE: &str = "meta.link";
pub const IDENTITY_FILE: &str = "identity";
/// The subdirectory of [`META`] that holds the files of RocksDB.
pub const DATABASE: &str = "db";
const LINK_PREFIX: &str = "cairn metadata link ";
const IDENTITY_HEADER: &str = "cairn metadata directory 1";
const MAX_LEN: u64 = 16 << 10;

/// A disk's reference to its metadata directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// Absolute, or relative to the data directory.
    pub path: PathBuf,
    pub openings: u64,
    /// The metadata directory that a move has copied, and has yet to delete.
    pub previous: Option<PathBuf>,
    /// The data directory in which the link was last written.
    written_in: PathBuf,
}

impl Link {
    pub fn new(data: &Path, path: PathBuf) -> Self {
        Self { path, openings: 0, previous: None, written_in: data.to_owned() }
    }

    /// Returns the directory of which `data` is a copy, if that still uses the same metadata directory.
    pub fn original(&self, data: &Path) -> Option<&Path> {
        let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
        let is_shared = self.path.is_absolute()
            && inode(&self.written_in) != inode(data)
            && matches!(Self::read(&self.written_in), Ok(Some(other)) if other.path == self.path);
        is_shared.then_some(self.written_in.as_path())
    }

    /// Returns `None` if the disk has no separate metadata directory.
    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        let (primary, backup) = (Self::read_file(&data.join(META).join(LINK_FILE)), data.join(BACKUP_LINK_FILE));
        if matches!(primary, Ok(Some(_))) {
            return primary;
        }
        let Some(link) = Self::read_file(&backup)? else {
            if !backup.exists() {
                return primary;
            }
            return Err(io::Error::other(format!(
                "{} and {META}/{LINK_FILE}, which locate the disk's metadata, are both damaged; restore one, or delete \
                 both and link the disk again with `cairn move-metadata`",
                backup.display()
            )));
        };
        if data.join(META).join(DATABASE).exists() {
            return Err(io::Error::other(format!(
                "{} holds a database, but {} records its move to {}; delete that file only if you have restored the \
                 whole disk from before the move",
                data.join(META).display(),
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
        let ["1", openings, path, previous, written_in, ..] = fields.lines().collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let previous = (!previous.is_empty()).then(|| previous.into());
        Ok(Some(Self {
            path: path.into(),
            openings: openings.parse().map_err(|_| invalid())?,
            previous,
            written_in: written_in.into(),
        }))
    }

    /// Writes the link and then its backup. A crash between them is harmless, because a metadata directory is used, and
    /// its predecessor deleted, only after both name it.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        let previous = self.previous.as_deref().unwrap_or(Path::new(""));
        let text = format!(
            "{LINK_PREFIX}1\n{}\n{}\n{}\n{}\n",
            self.openings,
            self.path.display(),
            previous.display(),
            resolved(data).display()
        );
        let (primary, backup) = (data.join(META).join(LINK_FILE), data.join(BACKUP_LINK_FILE));
        let is_repair = backup.exists() && !matches!(Self::read_file(&primary), Ok(Some(_)));
        durable::create_dir(&data.join(META))?;
        durable::write_atomic(&primary, text.as_bytes(), durable::PRIVATE)?;
        if is_repair {
            tracing::warn!(file = %primary.display(), "rewrote a missing or damaged link to the metadata directory");
        }
        match Self::read_file(&backup) {
            // A new count needs no fsync, which would delay the health check: an outdated one is refused, not trusted.
            Ok(Some(old)) if (&old.path, &old.previous) == (&self.path, &self.previous) => std::fs::write(backup, text),
            _ => durable::write_atomic(&backup, text.as_bytes(), durable::PRIVATE),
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
pub fn create(root: &Path, disk: DiskId) -> io::Result<PathBuf> {
    let path = root.join(format!("{disk}.{:08x}", rand::random::<u32>()));
    std::fs::create_dir(&path)?;
    write_identity(&path, 0)?;
    durable::sync_dir(root).map(|()| path)
}

/// Lists the metadata directories in `root`, each with its number of openings.
pub fn list(root: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let paths = std::fs::read_dir(root)?.flatten().map(|entry| entry.path());
    Ok(paths.filter_map(|path| read_identity(&path).ok().map(|openings| (path, openings))).collect())
}

/// Returns how often a metadata directory was opened. Fails if its identity is that of another directory.
pub fn read_identity(directory: &Path) -> io::Result<u64> {
    let text = read(&directory.join(IDENTITY_FILE))?;
    let openings = match text.lines().collect::<Vec<_>>()[..] {
        [IDENTITY_HEADER, found, openings] if found == name(directory) => openings.parse().ok(),
        _ => None,
    };
    openings.ok_or_else(|| io::Error::other("its identity file is damaged, newer, or that of another directory"))
}

pub fn write_identity(directory: &Path, openings: u64) -> io::Result<()> {
    let text = format!("{IDENTITY_HEADER}\n{}\n{openings}\n", name(directory));
    durable::write_atomic(&directory.join(IDENTITY_FILE), text.as_bytes(), durable::PRIVATE)
}

pub fn name(directory: &Path) -> &str {
    directory.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn read(path: &Path) -> io::Result<String> {
    match TextFile::open(path, MAX_LEN).map_err(|error| error.problem) {
        Ok(file) => Ok(String::from_utf8_lossy(file.bytes()).into_owned()),
        Err(Problem::Io(error)) => Err(error),
        Err(problem) => Err(io::Error::other(problem)),
    }
}
