//! The health and free space of an open disk's separate metadata directory.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cairn_storage_api::cluster::space::DiskSpace;
use cairn_storage_base::ballast::{self, Ballast};
use cairn_storage_base::probe::DiskProbe;
use cairn_storage_base::runtime;
use cairn_storage_base::types::DiskId;
use cairn_storage_net::cluster::directory;
use metrics::{Gauge, gauge};
use parking_lot::Mutex;

use super::{MetadataDir, link};
use crate::node::reserve::ReserveRule;

/// How often a directory in use counts a further opening. A snapshot of its volume would otherwise pass as current until
/// the next start, and undo votes and acknowledged writes.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// A metadata directory, and when it last counted an opening.
#[derive(Clone)]
struct RenewedDirectory {
    directory: MetadataDir,
    renewed_at: Instant,
}

/// A separate metadata directory that is in use.
pub struct MetadataVolume {
    /// Not locked during I/O.
    current: Mutex<RenewedDirectory>,
    probe: DiskProbe,
    ballast: Ballast,
    /// The figures that do not change while the disk is open.
    fixed_space: DiskSpace,
    /// How many metadata directories are in this one's parent. Each needs a reserve, because all may compact at once.
    sharing_disks: u64,
    free: AtomicU64,
    free_gauge: Gauge,
}

impl MetadataDir {
    /// Returns the bytes to keep free for this directory, given its share of the volume. Blocks the thread.
    pub fn compute_reserve_bytes(&self, rule: ReserveRule) -> u64 {
        // Opening the directory reports any error.
        rule.bytes_for_capacity(
            directory::file_system_capacity(&self.path()).unwrap_or(0) / self.count_sharing_disks().unwrap_or(1),
        )
    }

    fn count_sharing_disks(&self) -> io::Result<u64> {
        if self.link.is_none() {
            return Ok(1);
        }
        let path = self.path();
        Ok(link::list_metadata_dirs(path.parent().unwrap_or(&path))?.len().max(1) as u64)
    }
}

impl MetadataVolume {
    /// Takes the directory into use; `None` if it is not a separate one. The caller must have its database open, whose
    /// lock keeps other processes out.
    pub fn open(mut directory: MetadataDir, disk: DiskId, reserve: u64) -> io::Result<Option<Self>> {
        if directory.link.is_none() {
            return Ok(None);
        }
        directory.increment_open_count()?;
        let path = directory.path();
        let sharing_disks = directory.count_sharing_disks()?;
        let file_system = runtime::device_number(&path)?;
        let capacity = directory::file_system_capacity(&path).unwrap_or(0);
        gauge!("cairn_metadata_directory_capacity_bytes", "disk" => disk.to_string()).set(capacity as f64);
        let volume = Self {
            current: Mutex::new(RenewedDirectory { directory, renewed_at: Instant::now() }),
            probe: DiskProbe::new(&path),
            ballast: Ballast::new(&path, reserve),
            fixed_space: DiskSpace {
                file_system,
                capacity,
                reserve: reserve.saturating_mul(sharing_disks),
                ..DiskSpace::default()
            },
            sharing_disks,
            free: AtomicU64::new(0),
            free_gauge: gauge!("cairn_metadata_directory_free_bytes", "disk" => disk.to_string()),
        };
        volume.measure_space_and_resize_ballast();
        Ok(Some(volume))
    }

    /// Fails with `NotFound` if the directory has disappeared, and otherwise if it is unreadable or was replaced.
    pub fn check_identity(&self) -> io::Result<()> {
        self.directory().verify()
    }

    pub fn probe_io(&self) -> io::Result<()> {
        let result =
            self.probe.write_and_verify_if_due().and_then(|()| self.increment_open_count_if_due(Instant::now()));
        result.map_err(|error| self.directory().io_error(error.kind(), &format!("failed its I/O probe: {error}")))
    }

    pub(super) fn increment_open_count_if_due(&self, now: Instant) -> io::Result<()> {
        let RenewedDirectory { mut directory, renewed_at } = self.current.lock().clone();
        if now.duration_since(renewed_at) < RENEWAL_INTERVAL {
            return Ok(());
        }
        match directory.increment_open_count() {
            Ok(()) => *self.current.lock() = RenewedDirectory { directory, renewed_at: now },
            // A full disk still serves reads. The next attempt writes the same count.
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                self.current.lock().renewed_at = now
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn directory(&self) -> MetadataDir {
        self.current.lock().directory.clone()
    }

    /// Measures the free space, and adjusts the ballast to it. The health check reports a missing directory.
    pub fn measure_space_and_resize_ballast(&self) {
        if let Ok(free) = ballast::free_bytes(&self.directory().path()) {
            let free = self.ballast.resize_and_get_usable_space(free);
            self.free.store(free, Ordering::Relaxed);
            self.free_gauge.set(free as f64);
        }
    }

    /// Returns the file system's space at the last measurement. Does not block.
    pub fn space(&self) -> DiskSpace {
        DiskSpace { free: self.free.load(Ordering::Relaxed), ..self.fixed_space }
    }

    /// Returns this disk's part of the free bytes. Does not block.
    pub fn free_share(&self) -> u64 {
        self.space().free / self.sharing_disks
    }

    /// Returns this disk's part of the reserve. Does not block.
    pub fn reserve_share(&self) -> u64 {
        self.fixed_space.reserve / self.sharing_disks
    }

    /// Whether less than the reserve is free. Does not block.
    pub fn is_below_reserve(&self) -> bool {
        self.space().free < self.fixed_space.reserve
    }
}
