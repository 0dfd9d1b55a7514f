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

use crate::ChunkStoreOptions;
use crate::file::FileSystemSpace;
use crate::index::{ChunkIndex, RecordLocation};
use crate::segments::SegmentTable;

/// A disk with this much free space above its reserve cannot use that space up in two seconds of writing.
const FAR_FROM_FULL_BYTES: u64 = 16 << 30;
/// Without holes, one live chunk keeps its whole segment, so a volume is divided into at least this many.
const MIN_SEGMENTS_WITHOUT_HOLES: u64 = 128;

pub struct ChunkStoreState {
    pub index: ChunkIndex,
    pub segments: SegmentTable,
    pub options: ChunkStoreOptions,
    pub free_space: FreeSpaceTracker,
    pub metrics: ChunkStoreMetrics,
    /// All segment records before this position are in the index, or will never be.
    pub committed: Mutex<RecordLocation>,
    pub maintenance: MaintenanceSignal,
    /// Whether the file system can punch holes. If not, space is freed only when a whole segment is removed.
    pub can_punch_holes: AtomicBool,
    /// The bytes freed by removing whole segments while `can_punch_holes` is false.
    pub removed_bytes: AtomicU64,
    failure: OnceLock<StoreFailure>,
    /// Cancelled once `failure` is set.
    pub failed: CancellationToken,
    /// Holds the lock on the directory for as long as anybody uses the store.
    _lock: File,
}

impl ChunkStoreState {
    pub fn new(
        index: ChunkIndex,
        segments: SegmentTable,
        options: ChunkStoreOptions,
        committed: RecordLocation,
        lock: File,
    ) -> Self {
        Self {
            index,
            segments,
            free_space: FreeSpaceTracker {
                capacity: AtomicU64::new(0),
                free: AtomicU64::new(0),
                reserve: AtomicU64::new(options.reserve_bytes),
            },
            metrics: ChunkStoreMetrics::new(&options.label),
            options,
            committed: Mutex::new(committed),
            maintenance: MaintenanceSignal::default(),
            can_punch_holes: AtomicBool::new(true),
            removed_bytes: AtomicU64::new(0),
            failure: OnceLock::new(),
            failed: CancellationToken::new(),
            _lock: lock,
        }
    }

    /// Permanently marks the disk as failed, so that it rejects all writes. Nothing is retried, because the kernel may
    /// drop the pages of a failed fsync and then report success for the next one.
    pub fn mark_failed(&self, what: &str, error: &dyn std::fmt::Display) {
        self.mark_failed_with_kind(what, error, None);
    }

    /// Like [`Self::mark_failed`], for an error of the index, which may be on another device than the segments.
    pub fn fail_disk_for_index_error(&self, what: &str, kind: DatabaseErrorKind, error: &dyn std::fmt::Display) {
        self.mark_failed_with_kind(what, error, Some(kind));
    }

    fn mark_failed_with_kind(&self, what: &str, error: &dyn std::fmt::Display, index_error: Option<DatabaseErrorKind>) {
        if self.failure.set(StoreFailure { reason: format!("{what}: {error}"), index_error }).is_ok() {
            tracing::error!(disk = %self.options.label, what, %error, "the disk failed; it takes no more writes");
            self.metrics.failed.set(1.0);
            self.failed.cancel();
        }
    }

    /// Records that the file system cannot punch holes.
    pub fn disable_hole_punching(&self) {
        if self.can_punch_holes.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                disk = %self.options.label,
                "the file system cannot punch holes (free a part of a file), so deleted data frees its space only \
                 when a whole segment file is unused; use ext4, XFS, Btrfs or ZFS"
            );
        }
    }

    /// Returns the size in bytes at which a segment is closed.
    pub fn max_segment_len(&self) -> u64 {
        match self.free_space.current().capacity / MIN_SEGMENTS_WITHOUT_HOLES {
            share if share > 0 && !self.can_punch_holes.load(Ordering::Relaxed) => self.options.segment_len.min(share),
            _ => self.options.segment_len,
        }
    }

    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(|failure| failure.reason.as_str())
    }

    pub fn has_index_failed(&self) -> bool {
        self.index_error_kind().is_some()
    }

    pub fn index_error_kind(&self) -> Option<DatabaseErrorKind> {
        self.failure.get()?.index_error
    }

    /// Returns an error if the disk has failed: `Full` if it ran out of space, otherwise `Unavailable`.
    pub fn require_healthy(&self) -> Result<(), DiskError> {
        match self.failure() {
            Some(reason) if ballast::reports_out_of_space(reason) => Err(DiskError::Full),
            Some(reason) => Err(DiskError::Unavailable(reason.to_owned())),
            None => Ok(()),
        }
    }

    pub fn now_ms(&self) -> u64 {
        (self.options.clock)()
    }
}

struct StoreFailure {
    reason: String,
    /// The kind of the error, if it is one of the index.
    index_error: Option<DatabaseErrorKind>,
}

/// The disk's free space: refreshed periodically from the file system, and counted down in between.
pub struct FreeSpaceTracker {
    capacity: AtomicU64,
    free: AtomicU64,
    pub reserve: AtomicU64,
}

impl FreeSpaceTracker {
    /// Stores fresh values from the file system.
    pub fn set(&self, space: FileSystemSpace) {
        self.capacity.store(space.capacity, Ordering::Relaxed);
        self.free.store(space.free, Ordering::Relaxed);
    }

    /// Deducts `len` bytes from the free space. Returns `false`, and deducts nothing, if less than the reserve would
    /// remain.
    pub fn try_deduct(&self, len: u64) -> bool {
        let deduct = |free: u64| free.checked_sub(len).filter(|left| *left >= self.reserve.load(Ordering::Relaxed));
        self.free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, deduct).is_ok()
    }

    /// Sets the free space to zero, after the file system has reported that it is full.
    pub fn mark_exhausted(&self) {
        self.free.store(0, Ordering::Relaxed);
    }

    /// Whether the free space above the reserve would last for more than two seconds of writing.
    pub fn is_far_from_full(&self) -> bool {
        self.bytes_above_reserve() >= FAR_FROM_FULL_BYTES
    }

    /// Returns the bytes that puts may still use.
    pub fn bytes_above_reserve(&self) -> u64 {
        self.free.load(Ordering::Relaxed).saturating_sub(self.reserve.load(Ordering::Relaxed))
    }

    pub fn current(&self) -> FileSystemSpace {
        FileSystemSpace { capacity: self.capacity.load(Ordering::Relaxed), free: self.free.load(Ordering::Relaxed) }
    }
}

/// Wakes the maintenance thread.
#[derive(Default)]
pub struct MaintenanceSignal {
    reasons: Mutex<WakeReasons>,
    changed: Condvar,
}

/// The reasons for waking the maintenance thread.
#[derive(Default, Clone, Copy)]
pub struct WakeReasons {
    /// Deleted or replaced chunks have left disk space to reclaim.
    pub reclaim: bool,
    /// Somebody waits for that space.
    pub is_urgent: bool,
    pub stop: bool,
}

impl MaintenanceSignal {
    pub fn signal_reclaim(&self) {
        self.reasons.lock().reclaim = true;
        self.changed.notify_one();
    }

    pub fn signal_urgent_reclaim(&self) {
        self.reasons.lock().is_urgent = true;
        self.signal_reclaim();
    }

    pub fn signal_stop(&self) {
        self.reasons.lock().stop = true;
        self.changed.notify_one();
    }

    pub fn is_stopped(&self) -> bool {
        self.reasons.lock().stop
    }

    /// Waits for a signal, at most for `timeout`. A stop signal stays set.
    pub fn wait(&self, timeout: Duration) -> WakeReasons {
        let mut reasons = self.reasons.lock();
        if !reasons.reclaim && !reasons.stop {
            self.changed.wait_for(&mut reasons, timeout);
        }
        let received = *reasons;
        *reasons = WakeReasons { stop: received.stop, ..WakeReasons::default() };
        received
    }
}

/// Metric handles of one disk. They are created once, so the recorder must be installed before the store is opened.
pub struct ChunkStoreMetrics {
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

impl ChunkStoreMetrics {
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
