//! `cairn move-metadata`: moves the metadata of a stopped node's disks, or replaces metadata directories that are lost.
//!
//! | Step | After a kill |
//! | --- | --- |
//! | Copy to a new directory, fsync, and compare | The disk uses the original. A repeat deletes the copy, which has no opening |
//! | Write the link, and count an opening | The disk uses the copy |
//! | Delete the original | A repeat deletes the rest |

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cairn_storage_api::cluster::StartError;
use cairn_storage_base::direct::DirectReader;
use cairn_storage_base::types::{ClusterLevel, DiskId};
use cairn_storage_base::{ballast, durable};
use cairn_storage_net::cluster::identity::{self, DirectoryContents};
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::{DiskIdentity, directory};

use super::link::{self, LINK_FILE, METADATA_IDENTITY_FILE, MetadataLink};
use super::{FEATURE_NAME, INDEX_DIR, META_DIR, MetadataDir, describe_with_advice, to_disk_failure};
use crate::node::restoring::RESTORING_FILE;

/// The bytes that must stay free for each disk after a move, so that its databases can open.
const SPACE_TO_OPEN_BYTES: u64 = 16 << 20;
const COMPARE_LEN: usize = 1 << 20;

/// The action that a move takes for one disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataMoveKind {
    /// Copy this many bytes, and delete the original.
    Copy { bytes: u64 },
    /// The metadata is at the destination already, after an earlier run or because its volume has a new mount point.
    Adopt,
    /// Create an empty metadata directory, because the old one is unusable for this reason.
    Replace { why: String },
}

/// The planned move of one disk's metadata. The disk stays locked until this is run or dropped.
pub struct MetadataMove {
    kind: MetadataMoveKind,
    is_relink: bool,
    identity: Box<DiskIdentity>,
    /// The metadata to copy or adopt.
    source: MetadataDir,
    root: PathBuf,
    _lock: File,
}

impl MetadataMove {
    /// Plans to move the metadata of the disks in `directories` into `to`. With `is_lost`, plans to replace their
    /// unusable metadata directories instead.
    ///
    /// # Errors
    /// A disk is in use, its metadata is not in the stated condition, or `to` lacks space. Nothing was changed.
    pub fn plan(directories: &[PathBuf], to: &Path, is_lost: bool) -> Result<Vec<Self>, StartError> {
        let io_error = |error| StartError::from_io(to, &error);
        let root = link::resolve_root(to).map_err(io_error)?;
        directory::find_cluster_id(directories)?;
        let moves = directories.iter().map(|data_dir| Self::plan_disk(data_dir, &root, is_lost));
        let moves = moves.collect::<Result<Vec<_>, _>>()?;
        let mut needed = 0;
        let mut free = ballast::free_bytes(&root).map_err(io_error)?;
        for planned in &moves {
            match planned.kind {
                MetadataMoveKind::Copy { bytes } => needed += bytes + SPACE_TO_OPEN_BYTES,
                MetadataMoveKind::Replace { .. } => planned.require_surviving_replicas(&moves)?,
                MetadataMoveKind::Adopt => {}
            }
            for copy in planned.unfinished_copies().map_err(io_error)? {
                free += tree_size(&copy).map_err(io_error)?;
            }
        }
        if needed > free {
            return Err(directory_error(to, format!("the metadata needs {needed} bytes, and only {free} are free")));
        }
        Ok(moves)
    }

    fn plan_disk(data_dir: &Path, root: &Path, is_lost: bool) -> Result<Self, StartError> {
        let io_error = |error| StartError::from_io(data_dir, &error);
        let data_dir = directory::resolve_path(data_dir);
        let identity = match identity::inspect_directory(&data_dir)? {
            DirectoryContents::Disk(identity) if identity.formed && !data_dir.join(RESTORING_FILE).exists() => identity,
            DirectoryContents::Disk(_) => {
                return Err(directory_error(&data_dir, "its first start or its restore has not finished"));
            }
            DirectoryContents::Unreadable(why) => return Err(directory_error(&data_dir, why)),
            DirectoryContents::Missing | DirectoryContents::Empty => {
                return Err(directory_error(&data_dir, "this is not a Cairn data directory"));
            }
        };
        identity
            .levels
            .active
            .require(ClusterLevel::V5, FEATURE_NAME)
            .map_err(|error| directory_error(&data_dir, error.to_string()))?;
        let lock = directory::lock_directory(&data_dir)?;
        // A move copies or deletes such directories as a whole.
        let is_managed = |path: &Path| {
            let is_in_disk = path.parent().is_some_and(|parent| parent.join(identity::IDENTITY_FILE).exists());
            link::read_open_count(path).is_ok() || is_in_disk && [META_DIR, "chunks"].contains(&link::dir_name(path))
        };
        if root.ancestors().any(is_managed) {
            return Err(directory_error(root, "this is inside a disk's metadata or chunks; choose another directory"));
        }
        let current =
            MetadataDir { link: MetadataLink::read(&data_dir).map_err(io_error)?, data_dir: data_dir.clone() };
        let at_root = current.link.clone().map(|mut link| {
            link.path = relative_to_data_dir(&data_dir, &root.join(link::dir_name(&link.path)));
            MetadataDir { data_dir: data_dir.clone(), link: Some(link) }
        });
        let is_relink = current.is_unlinked() && !is_lost;
        let is_unlinked = current.is_unlinked()
            || current.link.is_none() && !current.database_path().try_exists().map_err(io_error)?;
        let (kind, source) = match (current.verify(), at_root.filter(|candidate| candidate.verify().is_ok())) {
            (Err(_), Some(candidate)) => (MetadataMoveKind::Adopt, candidate),
            (Ok(()), Some(candidate)) if candidate.path() == directory::resolve_path(&current.path()) => {
                (MetadataMoveKind::Adopt, candidate)
            }
            (Ok(()), _) if is_relink => (MetadataMoveKind::Adopt, find_unlinked(&data_dir, identity.disk, root)?),
            (Ok(()), _) if is_unlinked => {
                let why = format!("{META_DIR}/{LINK_FILE}, which locates its metadata, is missing");
                if !is_lost {
                    return Err(directory_error(
                        &data_dir,
                        format!("{why}; restore it, or give up the metadata with --lost"),
                    ));
                }
                (MetadataMoveKind::Replace { why }, current)
            }
            (Ok(()), _) if is_lost => {
                let path = current.path();
                let why = format!("its metadata is present in {}; omit --lost, or unmount that volume", path.display());
                return Err(directory_error(&data_dir, why));
            }
            (Ok(()), _) => {
                let bytes = tree_size(&current.database_path()).map_err(io_error)?
                    + tree_size(&current.index_path()).map_err(io_error)?;
                (MetadataMoveKind::Copy { bytes }, current)
            }
            (Err(error), None) if is_lost => (MetadataMoveKind::Replace { why: error.to_string() }, current),
            (Err(error), None) => {
                return Err(directory_error(&data_dir, describe_with_advice(&to_disk_failure(error))));
            }
        };
        Ok(Self { kind, is_relink, identity, source, root: root.to_owned(), _lock: lock })
    }

    /// Refuses to give up metadata if all voters of a group are in this node's unusable metadata directories.
    fn require_surviving_replicas(&self, moves: &[Self]) -> Result<(), StartError> {
        let siblings = &self.identity.siblings;
        let mut paths: Vec<PathBuf> = siblings.iter().map(|sibling| sibling.path.clone()).collect();
        paths.push(self.source.data_dir.clone());
        let Some(saved) = SavedClusterState::load(&paths) else {
            return Err(directory_error(
                self.directory(),
                "no cluster map is saved here, so no other replica is known",
            ));
        };
        let is_lost = |disk: DiskId| {
            moves
                .iter()
                .any(|other| other.identity.disk == disk && matches!(other.kind, MetadataMoveKind::Replace { .. }))
                || siblings.iter().any(|sibling| sibling.disk == disk && MetadataDir::locate(&sibling.path).is_err())
        };
        let Some(group) = saved.map.groups.iter().find(|group| group.all_replicas().all(|(_, disk)| is_lost(disk)))
        else {
            return Ok(());
        };
        let why = format!(
            "no other disk has a replica of metadata group {}, and chunks do not name their objects; bring the volume \
             back, or restore the cluster from a backup",
            group.id
        );
        Err(directory_error(self.directory(), why))
    }

    /// The disk's data directory.
    pub fn directory(&self) -> &Path {
        &self.source.data_dir
    }

    pub fn kind(&self) -> &MetadataMoveKind {
        &self.kind
    }

    /// Whether the disk has lost its link, so that nothing proves that the adopted directory is not a stale copy.
    pub fn is_relink(&self) -> bool {
        self.is_relink
    }

    /// Carries out the move, and returns the disk's metadata directory.
    ///
    /// # Errors
    /// A file cannot be read or written. The disk then uses either its original metadata or a complete copy.
    pub fn run(self) -> io::Result<PathBuf> {
        self.unfinished_copies()?.iter().try_for_each(|copy| remove_metadata_directory(copy))?;
        let mut target =
            if self.kind == MetadataMoveKind::Adopt { self.source.clone() } else { self.create_and_link()? };
        target.increment_open_count()?;
        // A replacement is no copy, so it supersedes nothing.
        if !matches!(self.kind, MetadataMoveKind::Replace { .. }) {
            delete_moved_metadata_source(&mut target)?;
        }
        Ok(target.path())
    }

    /// Creates and fills a metadata directory, and links the disk to it.
    fn create_and_link(&self) -> io::Result<MetadataDir> {
        let data_dir = self.directory();
        let path = link::create_metadata_dir(&self.root, self.identity.disk)?;
        let mut link = MetadataLink::new(data_dir, relative_to_data_dir(data_dir, &path));
        if matches!(self.kind, MetadataMoveKind::Copy { .. }) {
            delete_moved_metadata_source(&mut self.source.clone())?;
            for (from, name) in [(self.source.database_path(), META_DIR), (self.source.index_path(), INDEX_DIR)] {
                if from.try_exists()? {
                    copy_and_verify_tree(&from, &path.join(name))?;
                }
            }
            link.previous = self.source.link.as_ref().map(|link| link.path.clone());
        }
        link.write(data_dir)?;
        Ok(MetadataDir { data_dir: data_dir.to_owned(), link: Some(link) })
    }

    /// Returns the copies that interrupted moves of this disk have left at the destination.
    fn unfinished_copies(&self) -> io::Result<Vec<PathBuf>> {
        let prefix = format!("{}.", self.identity.disk);
        let current = self.source.path();
        let mut copies = Vec::new();
        for entry in fs::read_dir(&self.root)? {
            let path = entry?.path();
            if link::dir_name(&path).starts_with(&prefix)
                && link::dir_name(&path) != link::dir_name(&current)
                && was_never_opened(&path)
            {
                copies.push(path);
            }
        }
        Ok(copies)
    }
}

/// Finds in `root` the metadata directory of a disk that has lost its link.
fn find_unlinked(data_dir: &Path, disk: DiskId, root: &Path) -> Result<MetadataDir, StartError> {
    let mut candidates = link::list_metadata_dirs(root).map_err(|error| StartError::from_io(root, &error))?;
    candidates.retain(|(path, open_count)| *open_count > 0 && link::dir_name(path).starts_with(&format!("{disk}.")));
    let why = match &candidates[..] {
        [(path, open_count)] => {
            let mut link = MetadataLink::new(data_dir, relative_to_data_dir(data_dir, path));
            link.open_count = *open_count;
            return Ok(MetadataDir { data_dir: data_dir.to_owned(), link: Some(link) });
        }
        [] => "has none; name the directory that has it, or give up the metadata with --lost",
        _ => "has several; move all but the most recently modified one away",
    };
    let why = format!("its link is missing. Its metadata directory is named {disk}.*, and {} {why}", root.display());
    Err(directory_error(data_dir, why))
}

/// Whether a metadata directory was never opened. One without an identity is unused only if it has no database either.
fn was_never_opened(path: &Path) -> bool {
    matches!(link::read_open_count(path), Ok(0))
        || [METADATA_IDENTITY_FILE, META_DIR, INDEX_DIR]
            .iter()
            .all(|name| matches!(path.join(name).try_exists(), Ok(false)))
}

fn directory_error(path: &Path, why: impl Into<String>) -> StartError {
    StartError::Directory { path: path.to_owned(), message: why.into() }
}

/// Makes a path inside the data directory relative to it, so that the disk can be mounted elsewhere.
fn relative_to_data_dir(data_dir: &Path, path: &Path) -> PathBuf {
    path.strip_prefix(data_dir).unwrap_or(path).to_owned()
}

/// Deletes the metadata from which `moved` was copied, if any is left.
fn delete_moved_metadata_source(moved: &mut MetadataDir) -> io::Result<()> {
    let Some(link) = &mut moved.link else { return Ok(()) };
    // One copy of the link may be missing, or may still name the original.
    link.write(&moved.data_dir)?;
    remove_all_but(&moved.data_dir.join(META_DIR), LINK_FILE)?;
    let index = cairn_storage_chunk::index_path(&moved.data_dir);
    if index.try_exists()? {
        fs::remove_dir_all(index)?;
    }
    let previous = link.previous.take().map(|previous| moved.data_dir.join(previous));
    if let Some(previous) = previous.filter(|previous| link::read_open_count(previous).is_ok()) {
        remove_metadata_directory(&previous)?;
    }
    link.write(&moved.data_dir)
}

/// Deletes the identity last, so that a repeat still recognizes the directory.
fn remove_metadata_directory(path: &Path) -> io::Result<()> {
    remove_all_but(path, METADATA_IDENTITY_FILE)?;
    fs::remove_dir_all(path)
}

fn remove_all_but(directory: &Path, keep_name: &str) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        match entry? {
            entry if entry.file_name() == keep_name => {}
            entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
            entry => fs::remove_file(entry.path())?,
        }
    }
    durable::sync_dir(directory)
}

/// Returns the bytes of all files at or below `path`.
fn tree_size(path: &Path) -> io::Result<u64> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::read_dir(path)?.map(|entry| tree_size(&entry?.path())).sum(),
        Ok(metadata) => Ok(metadata.len()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

fn copy_and_verify_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return copy_sync_and_verify_file(from, to)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot copy {}: {error}", from.display())));
    }
    durable::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_and_verify_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    durable::sync_dir(to)
}

/// Copies and fsyncs a file, and compares the copy, read past the page cache, with the original.
fn copy_sync_and_verify_file(from: &Path, to: &Path) -> io::Result<()> {
    let len = fs::copy(from, to)?;
    durable::sync_all(&File::open(to)?)?;
    let mut original = File::open(from)?;
    let copy = DirectReader::open(to)?;
    for offset in (0..len).step_by(COMPARE_LEN) {
        let mut expected = vec![0; (len - offset).min(COMPARE_LEN as u64) as usize];
        let mut actual = expected.clone();
        original.read_exact(&mut expected)?;
        copy.read_exact_at(&mut actual, offset)?;
        if actual != expected {
            return Err(io::Error::other(format!("{} reads back different data than was written", to.display())));
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "relocate_test.rs"]
mod tests;
