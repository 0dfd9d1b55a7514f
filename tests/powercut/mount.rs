//! Mounts a [`MemoryVolume`] through FUSE. The kernel's cache is write-through, so every write that a process sees complete
//! has reached the volume.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fuser::{
    BackgroundSession, BsdFileFlags, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, MountOption, OpenFlags, RenameFlags, ReplyAttr, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, Request,
    TimeOrNow, WriteFlags,
};
use parking_lot::{Mutex, MutexGuard};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rustix::fs::OFlags;

use super::faults::{FaultInjector, IoOperation};
use super::file::{IoMode, PAGE_LEN, VolumeFile};
use super::spindle::{DiskAccess, DiskTiming, HardDiskActivity, SpindleModel};
use super::volume::{CAPACITY_PAGES, FsError, InodeAttributes, MemoryVolume};

/// How long the kernel caches attributes and entries. Nothing else changes the volume.
const TTL: Duration = Duration::from_secs(60);

/// A volume that is mounted. Unmounted when it is dropped.
pub struct MountedVolume {
    volume: Arc<Mutex<MemoryVolume>>,
    faults: Arc<FaultInjector>,
    spindle: Arc<Mutex<Option<SpindleModel>>>,
    session: Option<BackgroundSession>,
    mount_point: PathBuf,
}

impl MountedVolume {
    /// Mounts the volume, or returns `None` if mounting is not permitted.
    pub fn mount(volume: MemoryVolume, mount_point: &Path) -> Option<Self> {
        std::fs::create_dir_all(mount_point).expect("a mount point");
        let volume = Arc::new(Mutex::new(volume));
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("powercut".to_owned()), MountOption::NoAtime];
        let faults = Arc::new(FaultInjector::default());
        let spindle = Arc::new(Mutex::new(None));
        let disk = FuseVolume { volume: volume.clone(), faults: faults.clone(), spindle: spindle.clone() };
        let session = fuser::spawn_mount(disk, mount_point, &config);
        let session = session.inspect_err(|error| eprintln!("nothing can be mounted: {error}")).ok()?;
        Some(Self { volume, faults, spindle, session: Some(session), mount_point: mount_point.to_owned() })
    }

    /// Cuts the power: every later call fails. Returns the state that survives on the disk.
    pub fn cut_power(&self, rng: &mut StdRng) -> MemoryVolume {
        self.volume.lock().cut_power(rng)
    }

    /// Delays reads and fsyncs from now on.
    pub fn set_timing(&self, timing: DiskTiming) {
        *self.spindle.lock() = Some(SpindleModel::new(timing));
    }

    /// Returns the work done since [`MountedVolume::set_timing`].
    pub fn disk_activity(&self) -> HardDiskActivity {
        self.spindle.lock().as_ref().expect("a timing is set").work
    }

    /// Locks the volume, which blocks all calls of the mount point.
    pub fn lock_volume(&self) -> MutexGuard<'_, MemoryVolume> {
        self.volume.lock()
    }

    pub fn faults(&self) -> &FaultInjector {
        &self.faults
    }

    /// Blocks all reads until the returned guard is dropped. Other operations are unaffected.
    pub fn hang_reads(&self) -> HangGuard {
        self.hang(IoOperation::Read)
    }

    /// Blocks all calls of one operation until the returned guard is dropped.
    pub fn hang(&self, operation: IoOperation) -> HangGuard {
        self.faults.begin_hang(operation);
        HangGuard { faults: self.faults.clone(), operation }
    }

    /// Unmounts the volume, which must not be in use, and returns its current state.
    pub fn unmount(mut self) -> MemoryVolume {
        unmount_session(self.session.take().expect("it is mounted"));
        self.volume.lock().clone()
    }

    /// Replaces the mounted volume. The mount point must not be in use.
    pub fn replace_volume(&mut self, volume: MemoryVolume) {
        unmount_session(self.session.take().expect("it is mounted"));
        *self = Self::mount(volume, &self.mount_point).expect("it could be mounted before");
    }
}

/// Whether volumes can be mounted here.
pub fn can_mount_volumes() -> bool {
    let directory = tempfile::tempdir().expect("a temporary directory");
    MountedVolume::mount(MemoryVolume::default(), directory.path()).map(MountedVolume::unmount).is_some()
}

/// Unmounts. It is not an error if the kernel closed the connection while the session was reading its last request.
fn unmount_session(session: BackgroundSession) {
    match session.umount_and_join() {
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
        result => result.expect("it is unmounted"),
    }
}

impl Drop for MountedVolume {
    fn drop(&mut self) {
        if self.session.is_some() {
            let _ = std::process::Command::new("umount").arg("--lazy").arg(&self.mount_point).status();
        }
    }
}

/// Guard that keeps one operation of a volume hanging until it is dropped.
pub struct HangGuard {
    faults: Arc<FaultInjector>,
    operation: IoOperation,
}

impl Drop for HangGuard {
    fn drop(&mut self) {
        self.faults.end_hang(self.operation);
    }
}

#[derive(Clone)]
struct FuseVolume {
    volume: Arc<Mutex<MemoryVolume>>,
    faults: Arc<FaultInjector>,
    spindle: Arc<Mutex<Option<SpindleModel>>>,
}

impl From<FsError> for Errno {
    fn from(error: FsError) -> Self {
        match error {
            FsError::NotFound => Self::ENOENT,
            FsError::Exists => Self::EEXIST,
            FsError::NotADirectory => Self::ENOTDIR,
            FsError::IsADirectory => Self::EISDIR,
            FsError::NotEmpty => Self::ENOTEMPTY,
            FsError::NoSpace => Self::ENOSPC,
            FsError::Interrupted => Self::EINTR,
            FsError::Io | FsError::PowerCut => Self::EIO,
        }
    }
}

fn to_file_attr(inode: u64, attributes: &InodeAttributes) -> FileAttr {
    let time = SystemTime::UNIX_EPOCH;
    FileAttr {
        ino: INodeNo(inode),
        size: attributes.len,
        blocks: attributes.pages * (PAGE_LEN / 512),
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind: if attributes.is_directory { FileType::Directory } else { FileType::RegularFile },
        perm: attributes.mode,
        nlink: 1,
        uid: rustix::process::getuid().as_raw(),
        gid: rustix::process::getgid().as_raw(),
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

fn permission_bits(mode: u32) -> u16 {
    u16::try_from(mode & 0o7777).unwrap_or(0o600)
}

fn io_mode(flags: OpenFlags) -> IoMode {
    let is_direct = OFlags::from_bits_retain(flags.0.cast_unsigned()).contains(OFlags::DIRECT);
    if is_direct { IoMode::Direct } else { IoMode::Buffered }
}

impl FuseVolume {
    /// Runs `call` once the operation does not hang, and passes it the injected error, if any.
    fn submit(
        &self,
        operation: IoOperation,
        inode: INodeNo,
        call: impl FnOnce(&Self, Result<(), FsError>) + Send + 'static,
    ) {
        let this = self.clone();
        self.faults.submit(operation, inode.0, Box::new(move |injected| call(&this, injected)));
    }

    /// Calls `reply` after the time that `access` takes.
    fn reply_after(&self, access: DiskAccess, reply: impl FnOnce() + Send + 'static) {
        match &mut *self.spindle.lock() {
            Some(spindle) => spindle.serve(access, Box::new(reply)),
            None => reply(),
        }
    }

    fn file_attr(&self, inode: Result<u64, FsError>) -> Result<FileAttr, FsError> {
        let inode = inode?;
        Ok(to_file_attr(inode, &self.volume.lock().attributes(inode)?))
    }
}

fn send_result(reply: ReplyEmpty, result: Result<(), FsError>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

impl Filesystem for FuseVolume {
    /// Has the kernel submit all parts of a direct read together, as it does for a block device.
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).expect("asynchronous direct I/O");
        config.set_max_background(256).expect("a valid queue depth");
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let inode = self.volume.lock().lookup(parent.0, name);
        match self.file_attr(inode) {
            Ok(attr) => reply.entry(&TTL, &attr, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.file_attr(Ok(inode.0)) {
            Ok(attr) => reply.attr(&TTL, &attr),
            Err(error) => reply.error(error.into()),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        inode: INodeNo,
        mode: Option<u32>,
        _: Option<u32>,
        _: Option<u32>,
        size: Option<u64>,
        _: Option<TimeOrNow>,
        _: Option<TimeOrNow>,
        _: Option<SystemTime>,
        _: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        let change = || {
            let mut volume = self.volume.lock();
            if let Some(mode) = mode {
                volume.set_mode(inode.0, permission_bits(mode))?;
            }
            if let Some(size) = size {
                volume.truncate(inode.0, size)?;
            }
            Ok(inode.0)
        };
        let changed = change();
        match self.file_attr(changed) {
            Ok(attr) => reply.attr(&TTL, &attr),
            Err(error) => reply.error(error.into()),
        }
    }

    fn mkdir(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, reply: ReplyEntry) {
        let created = self.volume.lock().create(parent.0, name, permission_bits(mode & !umask), true);
        match self.file_attr(created) {
            Ok(attr) => reply.entry(&TTL, &attr, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }

    fn create(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, _: i32, reply: ReplyCreate) {
        let created = self.volume.lock().create(parent.0, name, permission_bits(mode & !umask), false);
        match self.file_attr(created) {
            Ok(attr) => reply.created(&TTL, &attr, Generation(0), FileHandle(0), FopenFlags::empty()),
            Err(error) => reply.error(error.into()),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        send_result(reply, self.volume.lock().unlink(parent.0, name));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        send_result(reply, self.volume.lock().unlink(parent.0, name));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        send_result(reply, self.volume.lock().rename((parent.0, name), (new_parent.0, new_name)));
    }

    fn open(&self, _: &Request, inode: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        // FUSE drops a file's cached pages at each open, which would cost seeks that a real disk is spared.
        let flags = if self.spindle.lock().is_some() { FopenFlags::FOPEN_KEEP_CACHE } else { FopenFlags::empty() };
        match self.volume.lock().attributes(inode.0) {
            Ok(_) => reply.opened(FileHandle(0), flags),
            Err(error) => reply.error(error.into()),
        }
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.submit(IoOperation::Read, inode, move |this, injected| {
            let volume = this.volume.clone();
            this.reply_after(DiskAccess::Read { inode: inode.0, offset, len: size.into() }, move || {
                match injected.and_then(|()| volume.lock().read(inode.0, offset, size.into(), io_mode(flags))) {
                    Ok(bytes) => reply.data(&bytes),
                    Err(error) => reply.error(error.into()),
                }
            });
        });
    }

    fn write(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        if let Some(spindle) = &mut *self.spindle.lock() {
            spindle.record_write(inode.0, data.len() as u64);
        }
        let data = data.to_vec();
        self.submit(IoOperation::Write, inode, move |this, injected| {
            match injected.and_then(|()| this.volume.lock().write(inode.0, offset, &data, io_mode(flags))) {
                Ok(written) => reply.written(u32::try_from(written).unwrap_or(0)),
                Err(error) => reply.error(error.into()),
            }
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.submit(IoOperation::Fsync, inode, move |this, injected| {
            let volume = this.volume.clone();
            this.reply_after(DiskAccess::Fsync { inode: inode.0 }, move || {
                let result = match injected {
                    Ok(()) => volume.lock().sync_file(inode.0),
                    Err(FsError::Interrupted) => injected,
                    Err(_) => volume.lock().fail_sync(inode.0, &mut StdRng::seed_from_u64(inode.0)).and(injected),
                };
                send_result(reply, result);
            });
        });
    }

    fn fsyncdir(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.submit(IoOperation::Fsync, inode, move |this, injected| {
            let volume = this.volume.clone();
            this.reply_after(DiskAccess::Fsync { inode: inode.0 }, move || {
                send_result(reply, injected.and_then(|()| volume.lock().sync_directory(inode.0)));
            });
        });
    }

    fn readdir(&self, _: &Request, inode: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let volume = self.volume.lock();
        let entries = match volume.entries(inode.0) {
            Ok(entries) => entries,
            Err(error) => return reply.error(error.into()),
        };
        let skip = usize::try_from(offset).unwrap_or(usize::MAX);
        for (index, (name, inode)) in entries.into_iter().enumerate().skip(skip) {
            let is_directory = volume.attributes(inode).is_ok_and(|attributes| attributes.is_directory);
            let kind = if is_directory { FileType::Directory } else { FileType::RegularFile };
            if reply.add(INodeNo(inode), index as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let free_pages = self.volume.lock().free_pages();
        reply.statfs(CAPACITY_PAGES, free_pages, free_pages, 1 << 20, 1 << 20, 4096, 255, 4096);
    }

    fn lseek(&self, _: &Request, inode: INodeNo, _: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        // The kernel handles all seeks but those for data and for holes.
        let find = if whence == libc::SEEK_DATA { VolumeFile::find_data } else { VolumeFile::find_hole };
        match self.volume.lock().file(inode.0).map(|file| find(file, offset.cast_unsigned())) {
            Ok(Some(found)) => reply.offset(found.cast_signed()),
            Ok(None) => reply.error(Errno::ENXIO),
            Err(error) => reply.error(error.into()),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        const KEEP_SIZE: i32 = 1;
        const PUNCH_HOLE: i32 = 2;
        let end = offset.saturating_add(length);
        let mut volume = self.volume.lock();
        match mode {
            0 => send_result(reply, volume.allocate(inode.0, offset..end).and_then(|()| volume.grow_to(inode.0, end))),
            KEEP_SIZE => send_result(reply, volume.allocate(inode.0, offset..end)),
            _ if mode == KEEP_SIZE | PUNCH_HOLE => send_result(reply, volume.punch_hole(inode.0, offset..end)),
            _ => reply.error(Errno::EOPNOTSUPP),
        }
    }
}
