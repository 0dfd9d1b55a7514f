//! Models the timing of a hard disk: one head that serves requests in their order of arrival.
//!
//! A read seeks unless it is near the previous access of the same file. A write returns at once, and queues its
//! transfer. Its file's fsync pays for the seeks to the data and to the journal. The model is slower than a real disk in
//! two ways: it does not reorder requests, and FUSE blocks the writes to a file during its fsync.

use std::collections::HashSet;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

pub const BYTES_PER_SECOND: f64 = 150e6;
/// The distance in bytes within which the drive's track buffer saves the seek.
const TRACK_LEN: u64 = 1 << 20;

type ReplyCallback = Box<dyn FnOnce() + Send>;

#[derive(Clone, Copy)]
pub enum DiskTiming {
    /// Seeks take 8 ms.
    HardDisk,
    /// A hard disk on which everything takes this many times as long, so that a few cores can keep many busy.
    SlowedHardDisk(u32),
    /// Every fsync takes this long, however many run at once. Reads are free.
    SlowFsync(Duration),
}

pub enum DiskAccess {
    Read { inode: u64, offset: u64, len: u64 },
    Fsync { inode: u64 },
}

/// The work that a modelled hard disk has done.
#[derive(Debug, Clone, Copy, Default)]
pub struct HardDiskActivity {
    pub seeks: u32,
    pub busy: Duration,
}

pub struct SpindleModel {
    timing: DiskTiming,
    /// The inode and offset at which the last read ended.
    head: Option<(u64, u64)>,
    /// The inodes that were written since their last fsync.
    dirty: HashSet<u64>,
    idle_at: Instant,
    replies: Sender<(Instant, ReplyCallback)>,
    pub work: HardDiskActivity,
}

impl SpindleModel {
    pub fn new(timing: DiskTiming) -> Self {
        let (replies, queue) = channel::<(Instant, ReplyCallback)>();
        std::thread::spawn(move || {
            for (due, reply) in queue {
                #[expect(clippy::disallowed_methods, reason = "this thread is no worker of the runtime")]
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                reply();
            }
        });
        Self {
            timing,
            head: None,
            dirty: HashSet::new(),
            idle_at: Instant::now(),
            replies,
            work: HardDiskActivity::default(),
        }
    }

    pub fn record_write(&mut self, inode: u64, len: u64) {
        self.dirty.insert(inode);
        if !matches!(self.timing, DiskTiming::SlowFsync(_)) {
            self.idle_at = self.idle_at.max(Instant::now()) + self.charge_work(0, len);
        }
    }

    /// Calls `reply` once the disk has served `access`.
    pub fn serve(&mut self, access: DiskAccess, reply: ReplyCallback) {
        self.idle_at = match (self.timing, access) {
            (DiskTiming::HardDisk | DiskTiming::SlowedHardDisk(_), access) => {
                self.idle_at.max(Instant::now()) + self.move_head(access)
            }
            (DiskTiming::SlowFsync(delay), DiskAccess::Fsync { .. }) => Instant::now() + delay,
            (DiskTiming::SlowFsync(_), DiskAccess::Read { .. }) => return reply(),
        };
        self.replies.send((self.idle_at, reply)).expect("the thread runs");
    }

    fn move_head(&mut self, access: DiskAccess) -> Duration {
        let (seeks, bytes) = match access {
            DiskAccess::Read { inode, offset, len } => {
                let previous = self.head.replace((inode, offset + len));
                (u32::from(previous.is_none_or(|(file, end)| file != inode || end.abs_diff(offset) > TRACK_LEN)), len)
            }
            DiskAccess::Fsync { inode } => {
                self.head = None;
                (1 + u32::from(self.dirty.remove(&inode)), 0)
            }
        };
        self.charge_work(seeks, bytes)
    }

    fn charge_work(&mut self, seeks: u32, bytes: u64) -> Duration {
        let time = Duration::from_millis(8) * seeks + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        let time = if let DiskTiming::SlowedHardDisk(factor) = self.timing { time * factor } else { time };
        self.work = HardDiskActivity { seeks: self.work.seeks + seeks, busy: self.work.busy + time };
        time
    }
}
