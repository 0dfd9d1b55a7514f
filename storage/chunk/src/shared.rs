//! State shared by a chunk store's threads and callers: index, segments, free space, health and metrics.

use std::fs::File;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::ballast;
use cairn_storage_base::database_error::DatabaseErrorKind;
use cairn_storage_base::runtime::Condvar;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::file::Space;
use crate::index::{Index, Location};
use crate::segments::Segments;

/// A disk with this much free space above its reserve cannot use that space up in two seconds of writing.
const FAR_FROM_FULL_BYTES: u64 = 16 << 30;
/// Without holes, one live chunk keeps its whole segment, so a volume is divided into at least this many.
const MIN_SEGMENTS_WITHOUT_HOLES: u64 = 128;

pub struct Shared {
    pub index: Index,
    pub segments: Segments,
    pub options: Options,
    pub room: FreeSpace,
    pub metrics: Metrics,
    /// All segment records before this position are in the index, or will never be.
    pub committed: Mutex<Location>,
    pub bell: Wakeup,
    /// Whether the file system can punch holes. If not, space is freed only when a whole segment is removed.
    pub can_punch: AtomicBool,
    /// The bytes freed by removing whole segments while `can_punch` is false.
    pub removed_bytes: AtomicU64,
    failure: OnceLock<Failure>,
    /// Cancelled once `failure` is set.
    pub failed: CancellationToken,
    /// Holds the lock on the directory for as long as anybody uses the store.
    _lock: File,
}

impl Shared {
    pub fn new(index: Index, segments: Segments, options: Options, committed: Location, lock: File) -> Self {
        Self {
            index,
            segments,
            room: FreeSpace {
                capacity: AtomicU64::new(0),
                free: AtomicU64::new(0),
                reserve: AtomicU64::new(options.reserve_bytes),
            },
            metrics: Metrics::new(&options.label),
            options,
            committed: Mutex::new(committed),
            bell: Wakeup::default(),
            can_punch: AtomicBool::new(true),
            removed_bytes: AtomicU64::new(0),
            failure: OnceLock::new(),
            failed: CancellationToken::new(),
            _lock: lock,
        }
    }

    /// Permanently marks the disk as failed, so that it rejects all writes. Nothing is retried, because the kernel may
    /// drop the pages of a failed fsync and then report success for the next one.
    pub fn fail(&self, what: &str, error: &dyn std::fmt::Display) {
        self.record_failure(what, error, None);
    }

    /// Like [`Self::fail`], for an error of the index, which may be on another device than the segments.
    pub fn fail_index(&self, what: &str, kind: DatabaseErrorKind, error: &dyn std::fmt::Display) {
        self.record_failure(what, error, Some(kind));
    }

    fn record_failure(&self, what: &str, error: &dyn std::fmt::Display, index_error: Option<DatabaseErrorKind>) {
        if self.failure.set(Failure { why: format!("{what}: {error}"), index_error }).is_ok() {
            tracing::error!(disk = %self.options.label, what, %error, "the disk failed; it takes no more writes");
            self.metrics.failed.set(1.0);
            self.failed.cancel();
        }
    }

    /// Records that the file system cannot punch holes.
    pub fn note_no_holes(&self) {
        if self.can_punch.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                disk = %self.options.label,
                "the file system cannot punch holes, so deleted data frees its space only when a whole segment is unused; \
                 use ext4, XFS, Btrfs or ZFS"
            );
        }
    }

    /// Returns the size in bytes at which a segment is sealed.
    pub fn segment_len(&self) -> u64 {
        match self.room.now().capacity / MIN_SEGMENTS_WITHOUT_HOLES {
            share if share > 0 && !self.can_punch.load(Ordering::Relaxed) => self.options.segment_len.min(share),
            _ => self.options.segment_len,
        }
    }

    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(|failure| failure.why.as_str())
    }

    pub fn has_index_failed(&self) -> bool {
        self.index_error_kind().is_some()
    }

    pub fn index_error_kind(&self) -> Option<DatabaseErrorKind> {
        self.failure.get()?.index_error
    }

    /// Returns an error if the disk has failed: `Full` if it ran out of space, otherwise `Unavailable`.
    pub fn check(&self) -> Result<(), DiskError> {
        match self.failure() {
            Some(why) if ballast::is_out_of_space(why) => Err(DiskError::Full),
            Some(why) => Err(DiskError::Unavailable(why.to_owned())),
            None => Ok(()),
        }
    }

    pub fn now_ms(&self) -> u64 {
        (self.options.clock)()
    }
}

struct Failure {
    why: String,
    /// The kind of the error, if it is one of the index.
    index_error: Option<DatabaseErrorKind>,
}

/// The disk's free space: refreshed periodically from the file system, and counted down in between.
pub struct FreeSpace {
    capacity: AtomicU64,
    free: AtomicU64,
    pub reserve: AtomicU64,
}

impl FreeSpace {
    /// Stores fresh values from the file system.
    pub fn set(&self, space: Space) {
        self.capacity.store(space.capacity, Ordering::Relaxed);
        self.free.store(space.free, Ordering::Relaxed);
    }

    /// Deducts `len` bytes from the free space. Returns `false`, and deducts nothing, if less than the reserve would
    /// remain.
    pub fn take(&self, len: u64) -> bool {
        let take = |free: u64| free.checked_sub(len).filter(|left| *left >= self.reserve.load(Ordering::Relaxed));
        self.free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// Sets the free space to zero, after the file system has reported that it is full.
    pub fn exhausted(&self) {
        self.free.store(0, Ordering::Relaxed);
    }

    /// Whether the free space above the reserve would last for more than two seconds of writing.
    pub fn is_far_from_full(&self) -> bool {
        self.above_reserve() >= FAR_FROM_FULL_BYTES
    }

    /// Returns the bytes that puts may still use.
    pub fn above_reserve(&self) -> u64 {
        self.free.load(Ordering::Relaxed).saturating_sub(self.reserve.load(Ordering::Relaxed))
    }

    pub fn now(&self) -> Space {
        Space { capacity: self.capacity.load(Ordering::Relaxed), free: self.free.load(Ordering::Relaxed) }
    }
}

/// Wakes the maintenance thread.
#[derive(Default)]
pub struct Wakeup {
    rung: Mutex<WakeReasons>,
    changed: Condvar,
}

/// The reasons for waking the maintenance thread.
#[derive(Default, Clone, Copy)]
pub struct WakeReasons {
    /// Deleted or replaced chunks have left disk space to reclaim.
    pub reap: bool,
    pub stop: bool,
}

impl Wakeup {
    pub fn signal_reap(&self) {
        self.rung.lock().reap = true;
        self.changed.notify_one();
    }

    pub fn signal_stop(&self) {
        self.rung.lock().stop = true;
        self.changed.notify_one();
    }

    pub fn is_stopped(&self) -> bool {
        self.rung.lock().stop
    }

    /// Waits for a signal, at most for `most`. A stop signal stays set.
    pub fn wait(&self, most: Duration) -> WakeReasons {
        let mut rung = self.rung.lock();
        if !rung.reap && !rung.stop {
            self.changed.wait_for(&mut rung, most);
        }
        let seen = *rung;
        rung.reap = false;
        seen
    }
}

/// Metric handles of one disk. They are created once, so the recorder must be installed before the store is opened.
pub struct Metrics {
    pub puts: Counter,
    pub put_bytes: Counter,
    pub gets: Counter,
    pub get_bytes: Counter,
    pub corrupt: Counter,
    pub unreadable: Counter,
    pub full: Counter,
    pub fsyncs: Counter,
    pub fsync_batch: Histogram,
    pub fsync_seconds: Histogram,
    pub failed: Gauge,
    pub chunks: Gauge,
    pub bytes: Gauge,
    pub segments: Gauge,
    pub capacity_bytes: Gauge,
    pub free_bytes: Gauge,
}

impl Metrics {
    fn new(label: &str) -> Self {
        let disk = label.to_owned();
        // An earlier store of the same disk may have failed.
        let failed = gauge!("cairn_chunk_disk_failed", "disk" => disk.clone());
        failed.set(0.0);
        Self {
            puts: counter!("cairn_chunk_puts_total", "disk" => disk.clone()),
            put_bytes: counter!("cairn_chunk_put_bytes_total", "disk" => disk.clone()),
            gets: counter!("cairn_chunk_gets_total", "disk" => disk.clone()),
            get_bytes: counter!("cairn_chunk_get_bytes_total", "disk" => disk.clone()),
            corrupt: counter!("cairn_chunk_corrupt_total", "disk" => disk.clone()),
            unreadable: counter!("cairn_chunk_unreadable_total", "disk" => disk.clone()),
            full: counter!("cairn_chunk_full_total", "disk" => disk.clone()),
            fsyncs: counter!("cairn_chunk_fsyncs_total", "disk" => disk.clone()),
            fsync_batch: histogram!("cairn_chunk_fsync_batch_puts", "disk" => disk.clone()),
            fsync_seconds: histogram!("cairn_chunk_fsync_seconds", "disk" => disk.clone()),
            failed,
            chunks: gauge!("cairn_chunk_chunks", "disk" => disk.clone()),
            bytes: gauge!("cairn_chunk_bytes", "disk" => disk.clone()),
            segments: gauge!("cairn_chunk_segments", "disk" => disk.clone()),
            capacity_bytes: gauge!("cairn_chunk_disk_capacity_bytes", "disk" => disk.clone()),
            free_bytes: gauge!("cairn_chunk_disk_free_bytes", "disk" => disk),
        }
    }
}
