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
use cairn_storage_base::direct::Direct;
use cairn_storage_base::types::{DiskId, Level};
use cairn_storage_base::{ballast, durable};
use cairn_storage_net::cluster::identity::{self, Found};
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::{Identity, directory};

use super::link::{self, IDENTITY_FILE, LINK_FILE, Link};
use super::{FEATURE, INDEX, META, MetadataDir, failure_of, with_advice};
use crate::node::restoring::RESTORING_FILE;

/// The bytes that must stay free for each disk after a move, so that its databases can open.
const SPACE_TO_OPEN: u64 = 16 << 20;
const COMPARE_LEN: usize = 1 << 20;

/// The action that a move takes for one disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveKind {
    /// Copy this many bytes, and delete the original.
    Copy { bytes: u64 },
    /// The metadata is at the destination already, after an earlier run or because its volume has a new mount point.
    Adopt,
    /// Create an empty metadata directory, because the old one is unusable for this reason.
    Replace { why: String },
}

/// The planned move of one disk's metadata. The disk stays locked until this is run or dropped.
pub struct MetadataMove {
    kind: MoveKind,
    is_relink: bool,
    identity: Box<Identity>,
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
        let failed = |error| StartError::io(to, &error);
        let root = link::resolve_root(to).map_err(failed)?;
        directory::survey(directories)?;
        let moves = directories.iter().map(|data| Self::plan_disk(data, &root, is_lost));
        let moves = moves.collect::<Result<Vec<_>, _>>()?;
        let (mut needed, mut free) = (0, ballast::free(&root).map_err(failed)?);
        for planned in &moves {
            match planned.kind {
                MoveKind::Copy { bytes } => needed += bytes + SPACE_TO_OPEN,
                MoveKind::Replace { .. } => planned.check_other_replicas(&moves)?,
                MoveKind::Adopt => {}
            }
            for copy in planned.unfinished_copies().map_err(failed)? {
                free += size(&copy).map_err(failed)?;
            }
        }
        if needed > free {
            return Err(refusal(to, format!("the metadata needs {needed} bytes, and only {free} are free")));
        }
        Ok(moves)
    }

    fn plan_disk(data: &Path, root: &Path, is_lost: bool) -> Result<Self, StartError> {
        let (data, failed) = (directory::resolved(data), |error| StartError::io(data, &error));
        let identity = match identity::inspect(&data)? {
            Found::Disk(identity) if identity.formed && !data.join(RESTORING_FILE).exists() => identity,
            Found::Disk(_) => return Err(refusal(&data, "its first start or its restore has not finished")),
            Found::Unreadable(why) => return Err(refusal(&data, why)),
            Found::Missing | Found::Empty => return Err(refusal(&data, "this is not a Cairn data directory")),
        };
        identity.levels.active.require(Level::V5, FEATURE).map_err(|error| refusal(&data, error.to_string()))?;
        let lock = directory::lock(&data)?;
        // A move copies or deletes such directories as a whole.
        let is_managed = |path: &Path| {
            let is_in_disk = path.parent().is_some_and(|parent| parent.join(identity::FILE).exists());
            link::read_identity(path).is_ok() || is_in_disk && [META, "chunks"].contains(&link::name(path))
        };
        if root.ancestors().any(is_managed) {
            return Err(refusal(root, "this is inside a disk's metadata or chunks; choose another directory"));
        }
        let current = MetadataDir { link: Link::read(&data).map_err(failed)?, data: data.clone() };
        let at_root = current.link.clone().map(|mut link| {
            link.path = relative(&data, &root.join(link::name(&link.path)));
            MetadataDir { data: data.clone(), link: Some(link) }
        });
        let is_relink = current.is_unlinked() && !is_lost;
        let is_unlinked =
            current.is_unlinked() || current.link.is_none() && !current.database().try_exists().map_err(failed)?;
        let (kind, source) = match (current.verify(), at_root.filter(|found| found.verify().is_ok())) {
            (Err(_), Some(found)) => (MoveKind::Adopt, found),
            (Ok(()), Some(found)) if found.path() == directory::resolved(&current.path()) => (MoveKind::Adopt, found),
            (Ok(()), _) if is_relink => (MoveKind::Adopt, find_unlinked(&data, identity.disk, root)?),
            (Ok(()), _) if is_unlinked => {
                let why = format!("{META}/{LINK_FILE}, which locates its metadata, is missing");
                if !is_lost {
                    return Err(refusal(&data, format!("{why}; restore it, or give up the metadata with --lost")));
                }
                (MoveKind::Replace { why }, current)
            }
            (Ok(()), _) if is_lost => {
                let path = current.path();
                let why = format!("its metadata is present in {}; omit --lost, or unmount that volume", path.display());
                return Err(refusal(&data, why));
            }
            (Ok(()), _) => {
                let bytes = size(&current.database()).map_err(failed)? + size(&current.index()).map_err(failed)?;
                (MoveKind::Copy { bytes }, current)
            }
            (Err(error), None) if is_lost => (MoveKind::Replace { why: error.to_string() }, current),
            (Err(error), None) => return Err(refusal(&data, with_advice(&failure_of(error)))),
        };
        Ok(Self { kind, is_relink, identity, source, root: root.to_owned(), _lock: lock })
    }

    /// Refuses to give up metadata if all voters of a group are in this node's unusable metadata directories.
    fn check_other_replicas(&self, moves: &[Self]) -> Result<(), StartError> {
        let siblings = &self.identity.siblings;
        let mut paths: Vec<PathBuf> = siblings.iter().map(|sibling| sibling.path.clone()).collect();
        paths.push(self.source.data.clone());
        let Some(saved) = SavedState::load(&paths) else {
            return Err(refusal(self.directory(), "no cluster map is saved here, so no other replica is known"));
        };
        let is_lost = |disk: DiskId| {
            moves.iter().any(|other| other.identity.disk == disk && matches!(other.kind, MoveKind::Replace { .. }))
                || siblings.iter().any(|sibling| sibling.disk == disk && MetadataDir::locate(&sibling.path).is_err())
        };
        let Some(group) = saved.map.groups.iter().find(|group| group.all().all(|(_, disk)| is_lost(disk))) else {
            return Ok(());
        };
        let why = format!(
            "no other disk has a replica of metadata group {}, and chunks do not name their objects; bring the volume \
             back, or restore the cluster from a backup",
            group.id
        );
        Err(refusal(self.directory(), why))
    }

    /// The disk's data directory.
    pub fn directory(&self) -> &Path {
        &self.source.data
    }

    pub fn kind(&self) -> &MoveKind {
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
        let mut target = if self.kind == MoveKind::Adopt { self.source.clone() } else { self.switch()? };
        target.count_opening()?;
        // A replacement is no copy, so it supersedes nothing.
        if !matches!(self.kind, MoveKind::Replace { .. }) {
            remove_original(&mut target)?;
        }
        Ok(target.path())
    }

    /// Creates and fills a metadata directory, and links the disk to it.
    fn switch(&self) -> io::Result<MetadataDir> {
        let (data, path) = (self.directory(), link::create(&self.root, self.identity.disk)?);
        let mut link = Link::new(data, relative(data, &path));
        if matches!(self.kind, MoveKind::Copy { .. }) {
            remove_original(&mut self.source.clone())?;
            for (from, name) in [(self.source.database(), META), (self.source.index(), INDEX)] {
                if from.try_exists()? {
                    copy_tree(&from, &path.join(name))?;
                }
            }
            link.previous = self.source.link.as_ref().map(|link| link.path.clone());
        }
        link.write(data)?;
        Ok(MetadataDir { data: data.to_owned(), link: Some(link) })
    }

    /// Returns the copies that interrupted moves of this disk have left at the destination.
    fn unfinished_copies(&self) -> io::Result<Vec<PathBuf>> {
        let (prefix, current) = (format!("{}.", self.identity.disk), self.source.path());
        let mut copies = Vec::new();
        for entry in fs::read_dir(&self.root)? {
            let path = entry?.path();
            if link::name(&path).starts_with(&prefix) && link::name(&path) != link::name(&current) && is_unused(&path) {
                copies.push(path);
            }
        }
        Ok(copies)
    }
}

/// Finds in `root` the metadata directory of a disk that has lost its link.
fn find_unlinked(data: &Path, disk: DiskId, root: &Path) -> Result<MetadataDir, StartError> {
    let mut found = link::list(root).map_err(|error| StartError::io(root, &error))?;
    found.retain(|(path, openings)| *openings > 0 && link::name(path).starts_with(&format!("{disk}.")));
    let why = match &found[..] {
        [(path, openings)] => {
            let mut link = Link::new(data, relative(data, path));
            link.openings = *openings;
            return Ok(MetadataDir { data: data.to_owned(), link: Some(link) });
        }
        [] => "has none; name the directory that has it, or give up the metadata with --lost",
        _ => "has several; move all but the most recently modified one away",
    };
    let why = format!("its link is missing. Its metadata directory is named {disk}.*, and {} {why}", root.display());
    Err(refusal(data, why))
}

/// Whether a metadata directory was never opened. One without an identity is unused only if it has no database either.
fn is_unused(path: &Path) -> bool {
    matches!(link::read_identity(path), Ok(0))
        || [IDENTITY_FILE, META, INDEX].iter().all(|name| matches!(path.join(name).try_exists(), Ok(false)))
}

fn refusal(path: &Path, why: impl Into<String>) -> StartError {
    StartError::Directory { path: path.to_owned(), message: why.into() }
}

/// Makes a path inside the data directory relative to it, so that the disk can be mounted elsewhere.
fn relative(data: &Path, path: &Path) -> PathBuf {
    path.strip_prefix(data).unwrap_or(path).to_owned()
}

/// Deletes the metadata from which `moved` was copied, if any is left.
fn remove_original(moved: &mut MetadataDir) -> io::Result<()> {
    let Some(link) = &mut moved.link else { return Ok(()) };
    // One copy of the link may be missing, or may still name the original.
    link.write(&moved.data)?;
    remove_all_but(&moved.data.join(META), LINK_FILE)?;
    let index = cairn_storage_chunk::index_path(&moved.data);
    if index.try_exists()? {
        fs::remove_dir_all(index)?;
    }
    let previous = link.previous.take().map(|previous| moved.data.join(previous));
    if let Some(previous) = previous.filter(|previous| link::read_identity(previous).is_ok()) {
        remove_metadata_directory(&previous)?;
    }
    link.write(&moved.data)
}

/// Deletes the identity last, so that a repeat still recognizes the directory.
fn remove_metadata_directory(path: &Path) -> io::Result<()> {
    remove_all_but(path, IDENTITY_FILE)?;
    fs::remove_dir_all(path)
}

fn remove_all_but(directory: &Path, kept: &str) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        match entry? {
            entry if entry.file_name() == kept => {}
            entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
            entry => fs::remove_file(entry.path())?,
        }
    }
    durable::sync_dir(directory)
}

/// Returns the bytes of all files at or below `path`.
fn size(path: &Path) -> io::Result<u64> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum(),
        Ok(found) => Ok(found.len()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return copy_file(from, to)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot copy {}: {error}", from.display())));
    }
    durable::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    durable::sync_dir(to)
}

/// Copies and fsyncs a file, and compares the copy, read past the page cache, with the original.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let len = fs::copy(from, to)?;
    durable::sync_all(&File::open(to)?)?;
    let (mut original, copy) = (File::open(from)?, Direct::open(to)?);
    for offset in (0..len).step_by(COMPARE_LEN) {
        let mut expected = vec![0; (len - offset).min(COMPARE_LEN as u64) as usize];
        let mut found = expected.clone();
        original.read_exact(&mut expected)?;
        copy.read_exact_at(&mut found, offset)?;
        if found != expected {
            return Err(io::Error::other(format!("{} reads back different data than was written", to.display())));
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "relocate_test.rs"]
mod tests;
