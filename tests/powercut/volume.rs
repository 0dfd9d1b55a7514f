//! An in-memory file system that models power cuts, failed fsyncs and a lack of space. Synced state survives a cut,
//! along with a random subset of unsynced pages, lengths and directory entries. Does no I/O; `mount` exposes it as a
//! directory.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::path::PathBuf;

use rand::Rng;

use super::file::{IoMode, VolumeFile};

/// The size of the file system in pages: 16 GiB.
pub const CAPACITY_PAGES: u64 = 4 << 20;
pub const ROOT_INODE: u64 = 1;

/// A file system error. Each variant maps to one errno.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FsError {
    NotFound,
    Exists,
    NotADirectory,
    IsADirectory,
    NotEmpty,
    NoSpace,
    /// The device has reported an error.
    Io,
    Interrupted,
    /// The power has been cut.
    PowerCut,
}

type DirectoryEntries = BTreeMap<OsString, u64>;

/// Another program that has filled the file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Filler {
    pub free_pages: u64,
    /// Whether it also takes all space that is freed later.
    pub is_greedy: bool,
}

#[derive(Clone, Default)]
struct VolumeDirectory {
    current: DirectoryEntries,
    durable: DirectoryEntries,
}

#[derive(Clone)]
enum InodeContent {
    File(VolumeFile),
    Directory(VolumeDirectory),
}

#[derive(Clone)]
struct Inode {
    mode: u16,
    content: InodeContent,
}

/// The attributes of an inode that `stat` reports.
pub struct InodeAttributes {
    pub len: u64,
    pub pages: u64,
    pub mode: u16,
    pub is_directory: bool,
}

/// A directory entry change that no directory sync has made durable yet.
#[derive(Clone)]
enum EntryChange {
    Link { directory: u64, name: OsString, inode: u64 },
    Unlink { directory: u64, name: OsString },
    Rename { from: (u64, OsString), to: (u64, OsString), inode: u64 },
}

impl EntryChange {
    fn affects_directory(&self, directory_inode: u64) -> bool {
        match self {
            Self::Link { directory, .. } | Self::Unlink { directory, .. } => *directory == directory_inode,
            Self::Rename { from, to, .. } => from.0 == directory_inode || to.0 == directory_inode,
        }
    }
}

#[derive(Clone)]
pub struct MemoryVolume {
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    unsynced_changes: Vec<EntryChange>,
    filler: Option<Filler>,
    is_power_cut: bool,
}

impl Default for MemoryVolume {
    fn default() -> Self {
        let root = Inode { mode: 0o755, content: InodeContent::Directory(VolumeDirectory::default()) };
        Self {
            inodes: BTreeMap::from([(ROOT_INODE, root)]),
            next_inode: ROOT_INODE + 1,
            unsynced_changes: Vec::new(),
            filler: None,
            is_power_cut: false,
        }
    }
}

impl MemoryVolume {
    pub fn lookup(&self, directory: u64, name: &OsStr) -> Result<u64, FsError> {
        self.directory(directory)?.current.get(name).copied().ok_or(FsError::NotFound)
    }

    pub fn attributes(&self, inode: u64) -> Result<InodeAttributes, FsError> {
        let Inode { mode, content } = self.inode(inode)?;
        Ok(match content {
            InodeContent::File(file) => {
                InodeAttributes { len: file.len(), pages: file.allocated_pages(), mode: *mode, is_directory: false }
            }
            InodeContent::Directory(_) => InodeAttributes { len: 0, pages: 0, mode: *mode, is_directory: true },
        })
    }

    pub fn set_mode(&mut self, inode: u64, mode: u16) -> Result<(), FsError> {
        self.inode_mut(inode).map(|inode| inode.mode = mode)
    }

    /// Every name of a directory, with its inode.
    pub fn entries(&self, directory: u64) -> Result<Vec<(OsString, u64)>, FsError> {
        Ok(self.directory(directory)?.current.iter().map(|(name, inode)| (name.clone(), *inode)).collect())
    }

    pub fn create(&mut self, directory: u64, name: &OsStr, mode: u16, is_directory: bool) -> Result<u64, FsError> {
        let inode = self.next_inode;
        let is_full = self.free_pages() == 0;
        let entries = &mut self.directory_mut(directory)?.current;
        if entries.contains_key(name) {
            return Err(FsError::Exists);
        }
        if is_full {
            return Err(FsError::NoSpace);
        }
        entries.insert(name.to_owned(), inode);
        let content = if is_directory {
            InodeContent::Directory(VolumeDirectory::default())
        } else {
            InodeContent::File(VolumeFile::default())
        };
        self.inodes.insert(inode, Inode { mode, content });
        self.next_inode += 1;
        self.unsynced_changes.push(EntryChange::Link { directory, name: name.to_owned(), inode });
        Ok(inode)
    }

    pub fn unlink(&mut self, directory: u64, name: &OsStr) -> Result<(), FsError> {
        let inode = self.lookup(directory, name)?;
        if let InodeContent::Directory(inner) = &self.inode(inode)?.content
            && !inner.current.is_empty()
        {
            return Err(FsError::NotEmpty);
        }
        self.directory_mut(directory)?.current.remove(name);
        self.release_space(inode);
        self.unsynced_changes.push(EntryChange::Unlink { directory, name: name.to_owned() });
        Ok(())
    }

    pub fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), FsError> {
        let (from_directory, from_name) = from;
        let (to_directory, to_name) = to;
        let inode = self.lookup(from_directory, from_name)?;
        self.directory(to_directory)?;
        self.directory_mut(from_directory)?.current.remove(from_name);
        if let Some(replaced) = self.directory_mut(to_directory)?.current.insert(to_name.to_owned(), inode) {
            self.release_space(replaced);
        }
        let owned = |(directory, name): (u64, &OsStr)| (directory, name.to_owned());
        self.unsynced_changes.push(EntryChange::Rename { from: owned(from), to: owned(to), inode });
        Ok(())
    }

    pub fn read(&self, inode: u64, offset: u64, len: u64, mode: IoMode) -> Result<Vec<u8>, FsError> {
        Ok(self.file(inode)?.read(offset, len, mode))
    }

    /// Writes as many bytes as there is space for, and returns their number.
    pub fn write(&mut self, inode: u64, offset: u64, data: &[u8], mode: IoMode) -> Result<usize, FsError> {
        let free_pages = self.free_pages();
        match self.change_file(inode, |file| file.write(offset, data, mode, free_pages))? {
            0 if !data.is_empty() => Err(FsError::NoSpace),
            written => Ok(written),
        }
    }

    pub fn truncate(&mut self, inode: u64, len: u64) -> Result<(), FsError> {
        self.change_file(inode, |file| file.truncate(len))
    }

    /// Punches a hole: whole pages are removed, and partial pages are zeroed.
    pub fn punch_hole(&mut self, inode: u64, range: Range<u64>) -> Result<(), FsError> {
        self.change_file(inode, |file| file.punch_hole(range))
    }

    /// Preallocates a byte range without changing the file's length.
    pub fn allocate(&mut self, inode: u64, range: Range<u64>) -> Result<(), FsError> {
        let free_pages = self.free_pages();
        self.change_file(inode, |file| file.try_allocate(range, free_pages))?.then_some(()).ok_or(FsError::NoSpace)
    }

    /// Grows the file to `len`, if it is shorter.
    pub fn grow_to(&mut self, inode: u64, len: u64) -> Result<(), FsError> {
        self.file_mut(inode).map(|file| file.grow_to(len))
    }

    /// Without a filler, the volume appears empty whatever it holds.
    pub fn free_pages(&self) -> u64 {
        self.filler.map_or(CAPACITY_PAGES, |filler| filler.free_pages)
    }

    /// Has another program fill the volume, or delete its files.
    pub fn set_filler(&mut self, filler: Option<Filler>) {
        self.filler = filler;
    }

    /// Counts the files and directories that were ever created.
    pub fn created_count(&self) -> u64 {
        self.next_inode - ROOT_INODE - 1
    }

    /// Returns the path of an inode below the root, or `None` if it has no name.
    pub fn find_path(&self, inode: u64) -> Option<PathBuf> {
        if inode == ROOT_INODE {
            return Some(PathBuf::new());
        }
        self.inodes.keys().find_map(|parent| {
            let (name, _) = self.directory(*parent).ok()?.current.iter().find(|(_, child)| **child == inode)?;
            Some(self.find_path(*parent)?.join(name))
        })
    }

    /// Models fsync of a file: its data and length become durable, but its directory entry does not.
    pub fn sync_file(&mut self, inode: u64) -> Result<(), FsError> {
        self.file_mut(inode).map(VolumeFile::sync)
    }

    /// Models an fsync of a file that fails. No later fsync persists the pages that it drops.
    pub fn fail_sync(&mut self, inode: u64, rng: &mut impl Rng) -> Result<(), FsError> {
        self.file_mut(inode).map(|file| file.fail_sync(rng))
    }

    /// Evicts all clean pages from the page cache, as a lack of memory does.
    pub fn evict_clean_pages(&mut self) {
        for inode in self.inodes.values_mut() {
            if let InodeContent::File(file) = &mut inode.content {
                file.evict_clean_pages();
            }
        }
    }

    /// Models fsync of a directory: its entry changes become durable, along with all earlier ones in any directory.
    pub fn sync_directory(&mut self, directory: u64) -> Result<(), FsError> {
        self.directory(directory)?;
        let Some(last) = self.unsynced_changes.iter().rposition(|change| change.affects_directory(directory)) else {
            return Ok(());
        };
        let rest = self.unsynced_changes.split_off(last + 1);
        for change in std::mem::replace(&mut self.unsynced_changes, rest) {
            self.make_durable(change);
        }
        Ok(())
    }

    /// Cuts the power: this volume rejects all further calls. Returns the state that survives on the disk.
    pub fn cut_power(&mut self, rng: &mut impl Rng) -> Self {
        let mut after = self.clone();
        self.is_power_cut = true;
        // Journaling file systems persist changes in order, but not every file system has a journal.
        let in_order = rng.random();
        let pending = std::mem::take(&mut after.unsynced_changes);
        let persisted_count = rng.random_range(0..=pending.len());
        for (index, change) in pending.into_iter().enumerate() {
            if if in_order { index < persisted_count } else { rng.random() } {
                after.make_durable(change);
            }
        }
        // Linux leaves pages dirty for half a minute, so often none has been written back.
        let has_written_back = rng.random();
        for inode in after.inodes.values_mut() {
            match &mut inode.content {
                InodeContent::Directory(directory) => directory.current.clone_from(&directory.durable),
                InodeContent::File(file) => {
                    if has_written_back {
                        file.write_back_some(rng);
                    }
                    file.cut_power();
                }
            }
        }
        after.remove_unreachable_inodes();
        after
    }

    /// Changes a file, and accounts for the space that this takes or frees.
    fn change_file<T>(&mut self, inode: u64, change: impl FnOnce(&mut VolumeFile) -> T) -> Result<T, FsError> {
        let file = self.file_mut(inode)?;
        let pages_before = file.allocated_pages();
        let result = change(file);
        let pages_after = file.allocated_pages();
        if let Some(filler) = &mut self.filler
            && (pages_after > pages_before || !filler.is_greedy)
        {
            filler.free_pages = filler.free_pages + pages_before - pages_after;
        }
        Ok(result)
    }

    fn release_space(&mut self, inode: u64) {
        // This fails for a directory, which occupies no space.
        let _ = self.change_file(inode, VolumeFile::release_space);
    }

    fn make_durable(&mut self, change: EntryChange) {
        let mut set = |directory: u64, name: OsString, inode: Option<u64>| {
            // Changes to a directory that no longer exists are dropped.
            if let Some(Inode { content: InodeContent::Directory(directory), .. }) = self.inodes.get_mut(&directory) {
                match inode {
                    Some(inode) => directory.durable.insert(name, inode),
                    None => directory.durable.remove(&name),
                };
            }
        };
        match change {
            EntryChange::Link { directory, name, inode } => set(directory, name, Some(inode)),
            EntryChange::Unlink { directory, name } => set(directory, name, None),
            EntryChange::Rename { from, to, inode } => {
                set(from.0, from.1, None);
                set(to.0, to.1, Some(inode));
            }
        }
    }

    fn remove_unreachable_inodes(&mut self) {
        let mut reached = BTreeSet::from([ROOT_INODE]);
        let mut unvisited = vec![ROOT_INODE];
        while let Some(inode) = unvisited.pop() {
            if let Some(Inode { content: InodeContent::Directory(directory), .. }) = self.inodes.get(&inode) {
                unvisited.extend(directory.durable.values().filter(|inner| reached.insert(**inner)));
            }
        }
        self.inodes.retain(|inode, _| reached.contains(inode));
    }

    fn inode(&self, inode: u64) -> Result<&Inode, FsError> {
        if self.is_power_cut {
            return Err(FsError::PowerCut);
        }
        self.inodes.get(&inode).ok_or(FsError::NotFound)
    }

    fn inode_mut(&mut self, inode: u64) -> Result<&mut Inode, FsError> {
        if self.is_power_cut {
            return Err(FsError::PowerCut);
        }
        self.inodes.get_mut(&inode).ok_or(FsError::NotFound)
    }

    fn directory(&self, inode: u64) -> Result<&VolumeDirectory, FsError> {
        match &self.inode(inode)?.content {
            InodeContent::Directory(directory) => Ok(directory),
            InodeContent::File(_) => Err(FsError::NotADirectory),
        }
    }

    fn directory_mut(&mut self, inode: u64) -> Result<&mut VolumeDirectory, FsError> {
        match &mut self.inode_mut(inode)?.content {
            InodeContent::Directory(directory) => Ok(directory),
            InodeContent::File(_) => Err(FsError::NotADirectory),
        }
    }

    pub fn file(&self, inode: u64) -> Result<&VolumeFile, FsError> {
        match &self.inode(inode)?.content {
            InodeContent::File(file) => Ok(file),
            InodeContent::Directory(_) => Err(FsError::IsADirectory),
        }
    }

    fn file_mut(&mut self, inode: u64) -> Result<&mut VolumeFile, FsError> {
        match &mut self.inode_mut(inode)?.content {
            InodeContent::File(file) => Ok(file),
            InodeContent::Directory(_) => Err(FsError::IsADirectory),
        }
    }
}

#[cfg(test)]
#[path = "volume_test.rs"]
mod tests;
