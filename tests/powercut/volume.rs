//! An in-memory file system that models power cuts. Synced state survives, along with a random subset of unsynced
//! pages, lengths and directory entries. Does no I/O; `mount` exposes it as a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::sync::Arc;

use rand::Rng;

pub const PAGE_LEN: u64 = 4096;
pub const ROOT_INODE: u64 = 1;

/// A file system error. Each variant maps to one errno.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FsError {
    NotFound,
    Exists,
    NotADirectory,
    IsADirectory,
    NotEmpty,
    /// The power has been cut.
    PowerCut,
}

type Page = Arc<[u8; PAGE_LEN as usize]>;
type DirectoryEntries = BTreeMap<OsString, u64>;

/// The contents of a file. A missing page is a hole.
#[derive(Clone, Default)]
struct FileImage {
    len: u64,
    pages: BTreeMap<u64, Page>,
}

#[derive(Clone, Default)]
struct VolumeFile {
    current: FileImage,
    durable: FileImage,
    /// Pages that were changed since the last sync.
    dirty: BTreeSet<u64>,
    /// The preallocated bytes at the start of the file, which `stat` counts although they have no pages.
    allocated: u64,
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
    is_power_cut: bool,
}

impl Default for MemoryVolume {
    fn default() -> Self {
        let root = Inode { mode: 0o755, content: InodeContent::Directory(VolumeDirectory::default()) };
        Self {
            inodes: BTreeMap::from([(ROOT_INODE, root)]),
            next_inode: ROOT_INODE + 1,
            unsynced_changes: Vec::new(),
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
                let pages =
                    (file.current.pages.len() as u64).max(file.allocated.min(file.current.len).div_ceil(PAGE_LEN));
                InodeAttributes { len: file.current.len, pages, mode: *mode, is_directory: false }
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
        let entries = &mut self.directory_mut(directory)?.current;
        if entries.contains_key(name) {
            return Err(FsError::Exists);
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
        self.unsynced_changes.push(EntryChange::Unlink { directory, name: name.to_owned() });
        Ok(())
    }

    pub fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), FsError> {
        let (from_directory, from_name) = from;
        let (to_directory, to_name) = to;
        let inode = self.lookup(from_directory, from_name)?;
        self.directory(to_directory)?;
        self.directory_mut(from_directory)?.current.remove(from_name);
        self.directory_mut(to_directory)?.current.insert(to_name.to_owned(), inode);
        let owned = |(directory, name): (u64, &OsStr)| (directory, name.to_owned());
        self.unsynced_changes.push(EntryChange::Rename { from: owned(from), to: owned(to), inode });
        Ok(())
    }

    pub fn read(&self, inode: u64, offset: u64, len: u64) -> Result<Vec<u8>, FsError> {
        let image = &self.file(inode)?.current;
        let end = offset.saturating_add(len).min(image.len);
        let mut out = Vec::with_capacity(usize::try_from(end.saturating_sub(offset)).unwrap_or(0));
        for (page, range) in page_ranges(offset..end) {
            match image.pages.get(&page) {
                Some(bytes) => out.extend_from_slice(&bytes[range]),
                None => out.resize(out.len() + range.len(), 0),
            }
        }
        Ok(out)
    }

    pub fn write(&mut self, inode: u64, offset: u64, mut data: &[u8]) -> Result<(), FsError> {
        let file = self.file_mut(inode)?;
        let end = offset + data.len() as u64;
        for (page, range) in page_ranges(offset..end) {
            let (head, rest) = data.split_at(range.len());
            let bytes = file.current.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE_LEN as usize]));
            Arc::make_mut(bytes)[range].copy_from_slice(head);
            file.dirty.insert(page);
            data = rest;
        }
        file.current.len = file.current.len.max(end);
        Ok(())
    }

    pub fn truncate(&mut self, inode: u64, len: u64) -> Result<(), FsError> {
        let file = self.file_mut(inode)?;
        let end = file.current.pages.last_key_value().map_or(0, |(page, _)| (page + 1) * PAGE_LEN);
        file.zero_range(len..end);
        file.current.len = len;
        Ok(())
    }

    /// Punches a hole: whole pages are removed, and partial pages are zeroed.
    pub fn punch_hole(&mut self, inode: u64, range: Range<u64>) -> Result<(), FsError> {
        let file = self.file_mut(inode)?;
        let end = file.current.pages.last_key_value().map_or(0, |(page, _)| (page + 1) * PAGE_LEN);
        file.zero_range(range.start..range.end.min(end));
        Ok(())
    }

    /// Grows the file to `len`, if it is shorter.
    pub fn allocate(&mut self, inode: u64, len: u64) -> Result<(), FsError> {
        let file = self.file_mut(inode)?;
        file.current.len = file.current.len.max(len);
        file.allocated = file.allocated.max(len);
        Ok(())
    }

    /// Models fsync of a file: its data and length become durable, but its directory entry does not.
    pub fn sync_file(&mut self, inode: u64) -> Result<(), FsError> {
        let file = self.file_mut(inode)?;
        let dirty = std::mem::take(&mut file.dirty);
        file.persist_pages(dirty);
        file.durable.len = file.current.len;
        Ok(())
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
        for inode in after.inodes.values_mut() {
            match &mut inode.content {
                InodeContent::Directory(directory) => directory.current.clone_from(&directory.durable),
                InodeContent::File(file) => {
                    let chance = [0.0, 0.5, 1.0][rng.random_range(0..3)];
                    let mut dirty = std::mem::take(&mut file.dirty);
                    dirty.retain(|_| rng.random_bool(chance));
                    file.persist_pages(dirty);
                    if rng.random() {
                        file.durable.len = file.current.len;
                    }
                    let len = file.durable.len;
                    file.durable.pages.retain(|page, _| page * PAGE_LEN < len);
                    file.current = file.durable.clone();
                }
            }
        }
        after.remove_unreachable_inodes();
        after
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

    fn file(&self, inode: u64) -> Result<&VolumeFile, FsError> {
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

impl VolumeFile {
    fn zero_range(&mut self, range: Range<u64>) {
        for (page, inner) in page_ranges(range) {
            if inner.len() as u64 == PAGE_LEN {
                if self.current.pages.remove(&page).is_some() {
                    self.dirty.insert(page);
                }
            } else if let Some(bytes) = self.current.pages.get_mut(&page) {
                Arc::make_mut(bytes)[inner].fill(0);
                self.dirty.insert(page);
            }
        }
    }

    /// Makes the current contents of these pages durable.
    fn persist_pages(&mut self, pages: BTreeSet<u64>) {
        for page in pages {
            match self.current.pages.get(&page) {
                Some(bytes) => self.durable.pages.insert(page, bytes.clone()),
                None => self.durable.pages.remove(&page),
            };
        }
    }
}

/// Returns the pages that a byte range covers, each with the covered range within the page.
fn page_ranges(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let start = range.start;
    let end = range.end;
    (start / PAGE_LEN..end.div_ceil(PAGE_LEN).max(start / PAGE_LEN)).map(move |page| {
        let from = start.max(page * PAGE_LEN) - page * PAGE_LEN;
        let to = end.min((page + 1) * PAGE_LEN) - page * PAGE_LEN;
        (page, usize::try_from(from).unwrap_or(0)..usize::try_from(to).unwrap_or(0))
    })
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    const NAME: &str = "a";

    fn file(volume: &mut MemoryVolume) -> u64 {
        volume.create(ROOT_INODE, OsStr::new(NAME), 0o600, false).unwrap()
    }

    /// Returns every state of the file seen after many random power cuts: its bytes, or `None` if it is gone.
    fn states_after_power_cuts(volume: &MemoryVolume) -> BTreeSet<Option<Vec<u8>>> {
        let state_for_seed = |seed| {
            let after = volume.clone().cut_power(&mut StdRng::seed_from_u64(seed));
            let inode = after.lookup(ROOT_INODE, OsStr::new(NAME)).ok()?;
            Some(after.read(inode, 0, u64::MAX).unwrap())
        };
        (0..200).map(state_for_seed).collect()
    }

    #[test]
    fn synced_data_survives_every_power_cut() {
        let mut volume = MemoryVolume::default();
        let inode = file(&mut volume);
        volume.write(inode, 10, &[7; 9000]).unwrap();
        volume.sync_file(inode).unwrap();
        let contents = [vec![0; 10], vec![7; 9000]].concat();
        assert_eq!(
            states_after_power_cuts(&volume),
            BTreeSet::from([None, Some(contents.clone())]),
            "its name is not synced yet"
        );
        volume.sync_directory(ROOT_INODE).unwrap();
        assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([Some(contents)]));
    }

    #[test]
    fn unsynced_pages_survive_or_are_lost_independently() {
        let mut volume = MemoryVolume::default();
        let inode = file(&mut volume);
        volume.sync_directory(ROOT_INODE).unwrap();
        volume.write(inode, 0, &[7; 2 * PAGE_LEN as usize]).unwrap();
        let page = |byte| vec![byte; PAGE_LEN as usize];
        let all = [(0, 0), (0, 7), (7, 0), (7, 7)].map(|(one, two)| Some([page(one), page(two)].concat()));
        assert_eq!(states_after_power_cuts(&volume), all.into_iter().chain([Some(Vec::new())]).collect());
    }

    #[test]
    fn a_rename_is_atomic() {
        let mut volume = MemoryVolume::default();
        let old = file(&mut volume);
        volume.write(old, 0, b"old").unwrap();
        volume.sync_file(old).unwrap();
        volume.sync_directory(ROOT_INODE).unwrap();
        let new = volume.create(ROOT_INODE, OsStr::new("b"), 0o600, false).unwrap();
        volume.write(new, 0, b"new").unwrap();
        volume.sync_file(new).unwrap();
        volume.rename((ROOT_INODE, OsStr::new("b")), (ROOT_INODE, OsStr::new(NAME))).unwrap();
        let old = Some(b"old".to_vec());
        let new = Some(b"new".to_vec());
        assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([old, new.clone()]));
        volume.sync_directory(ROOT_INODE).unwrap();
        assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([new]));
    }

    #[test]
    fn a_hole_that_was_not_synced_may_be_filled_again() {
        let mut volume = MemoryVolume::default();
        let inode = file(&mut volume);
        volume.write(inode, 0, &[7; PAGE_LEN as usize]).unwrap();
        volume.sync_file(inode).unwrap();
        volume.sync_directory(ROOT_INODE).unwrap();
        volume.punch_hole(inode, 0..PAGE_LEN).unwrap();
        let page = |byte| Some(vec![byte; PAGE_LEN as usize]);
        assert_eq!(states_after_power_cuts(&volume), BTreeSet::from([page(0), page(7)]));
    }

    #[test]
    fn every_call_fails_after_a_power_cut() {
        let mut volume = MemoryVolume::default();
        let inode = file(&mut volume);
        volume.cut_power(&mut StdRng::seed_from_u64(1));
        assert_eq!(volume.write(inode, 0, b"x"), Err(FsError::PowerCut));
        assert_eq!(volume.sync_file(inode), Err(FsError::PowerCut));
        assert_eq!(volume.lookup(ROOT_INODE, OsStr::new(NAME)), Err(FsError::PowerCut));
    }
}
