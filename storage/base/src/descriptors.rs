//! Divides the process's file descriptors between storage and connections, and recognizes their exhaustion.
//!
//! Every listener and every cache of open files takes its limit from the [`DescriptorLimits`], so that no crowd of clients can
//! take the descriptors that a disk needs. They can still run out, as when the system's file table is full. That is
//! temporary, and says nothing about a disk's health.

use std::fs::File;
use std::io;
use std::sync::OnceLock;

use rustix::io::Errno;

use crate::memory;

/// Descriptors for the standard streams, the runtime, listening sockets and logs.
const FDS_PER_PROCESS: usize = 32;
/// Descriptors that a disk needs besides its caches: locks, logs, directories and files that are being written.
const FDS_PER_DISK: usize = 48;
/// A disk caches the open files of its metadata, of its chunk index and of its segments.
const CACHES_PER_DISK: usize = 3;
/// RocksDB raises a lower `max_open_files` to this value.
const MIN_FILES_PER_CACHE: usize = 20;
const MAX_FILES_PER_CACHE: usize = 256;
/// Under a high limit, a disk's two databases keep more table files open. This many hold 256 GiB of metadata.
const MAX_FILES_PER_DATABASE: usize = 8192;
const DATABASES_PER_DISK: usize = 2;
/// Every caller has a connection for each disk, so the internal port's limit grows with the disks, within a range.
const INTERNAL_CONNECTIONS_PER_DISK: usize = 100;
const MIN_INTERNAL_CONNECTIONS: usize = 4096;
const MAX_INTERNAL_CONNECTIONS: usize = 8192;
const MAX_AUXILIARY_CONNECTIONS: usize = 256;
const MAX_OVERFLOW_CONNECTIONS: usize = 64;
/// The most descriptors that are set aside for outgoing connections.
const MAX_OUTGOING_RESERVE: usize = 8192;

static INSTALLED_LIMITS: OnceLock<DescriptorLimits> = OnceLock::new();

/// The most descriptors that each consumer may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorLimits {
    /// For each cache of open files.
    pub per_cache: usize,
    /// For the cache of a disk's metadata or chunk index instead; at least `per_cache`.
    pub per_database: usize,
    /// For the S3 and console ports together.
    pub client_connections: usize,
    /// For clients beyond that limit, which get health checks and `SlowDown`.
    pub overflow_connections: usize,
    /// For a node's internal port.
    pub internal_connections: usize,
    /// For the metrics port, and as many for the ACME port.
    pub auxiliary_connections: usize,
    /// For optional connections to other nodes: idle ones to each, and dedicated ones in all. They also take places at
    /// those nodes' internal ports, which probably have the same limit.
    pub optional_connections: usize,
    /// Whether the disks get the least that they may need.
    pub covers_disks: bool,
}

impl DescriptorLimits {
    /// Divides `limit` descriptors. Disks get up to half, or up to three quarters if their minimum requires it.
    pub fn from_open_file_limit(limit: usize, disks: usize, serves_s3: bool) -> Self {
        let available = limit.saturating_sub(FDS_PER_PROCESS);
        let per_disk = available / 2 / disks.max(1);
        let per_cache =
            (per_disk.saturating_sub(FDS_PER_DISK) / CACHES_PER_DISK).clamp(MIN_FILES_PER_CACHE, MAX_FILES_PER_CACHE);
        // More files are worth less than connections, so for those the disks get only up to a quarter.
        let per_database = ((per_disk / 2).saturating_sub(FDS_PER_DISK + per_cache) / DATABASES_PER_DISK)
            .clamp(per_cache, MAX_FILES_PER_DATABASE);
        let for_disks = disks.saturating_mul(FDS_PER_DISK + per_cache + DATABASES_PER_DISK * per_database);
        let max_for_disks = available / 4 * 3;
        let network = available - for_disks.min(max_for_disks);

        let auxiliary_connections = (network / 64).clamp(2, MAX_AUXILIARY_CONNECTIONS);
        let overflow_connections = (network / 16).clamp(2, MAX_OVERFLOW_CONNECTIONS);
        let outgoing = (network / 5).min(MAX_OUTGOING_RESERVE);
        let incoming = network.saturating_sub(outgoing + 2 * auxiliary_connections + overflow_connections);
        let desired_internal = disks
            .saturating_mul(INTERNAL_CONNECTIONS_PER_DISK)
            .clamp(MIN_INTERNAL_CONNECTIONS, MAX_INTERNAL_CONNECTIONS);
        let internal = match (disks, serves_s3) {
            (0, _) => 0,
            (_, true) => (incoming / 5 * 2).min(desired_internal),
            (_, false) => incoming.min(desired_internal),
        };
        Self {
            per_cache,
            per_database,
            client_connections: (incoming - internal).max(1),
            overflow_connections,
            internal_connections: internal.max(2),
            auxiliary_connections,
            optional_connections: (outgoing / 8).max(2),
            covers_disks: for_disks <= max_for_disks,
        }
    }

    /// Makes this the process's budget. Returns false if it already has one.
    pub fn install(self) -> bool {
        INSTALLED_LIMITS.set(self).is_ok()
    }

    /// Returns RocksDB's `max_open_files` and `table_cache_numshardbits`. Each shard's capacity is rounded up, so a
    /// small cache with many shards would exceed its limit.
    pub fn table_cache_options(&self) -> (i32, i32) {
        // Each open table also takes a few KiB of memory.
        let files = self.per_database.min(memory::scale_to_budget(MAX_FILES_PER_DATABASE, self.per_cache));
        (files as i32, if self.per_cache < MAX_FILES_PER_CACHE { 2 } else { 6 })
    }
}

/// Returns the installed budget, or else that of a process without a limit.
pub fn installed_limits() -> DescriptorLimits {
    INSTALLED_LIMITS.get().copied().unwrap_or_else(|| DescriptorLimits::from_open_file_limit(usize::MAX, 1, true))
}

/// Whether the process or the system had no descriptor left.
pub fn is_fd_exhaustion(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Like [`is_fd_exhaustion`], for a failure that is only known as text, as those of RocksDB and of other nodes are.
pub fn reports_fd_exhaustion(message: &str) -> bool {
    message.contains(": Too many open files")
}

/// Checks that enough descriptors are free to open a disk, by holding them for a moment. Blocks the thread.
///
/// # Errors
/// Descriptors are exhausted.
pub fn probe_enough_fds_for_disk() -> io::Result<()> {
    match (0..FDS_PER_DISK).map(|_| File::open("/dev/null")).collect::<io::Result<Vec<_>>>() {
        Err(error) if is_fd_exhaustion(&error) => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn full_listeners_and_caches_stay_below_the_limit(limit in 0usize..20_000, disks in 0usize..40, serves_s3: bool) {
            let limits = DescriptorLimits::from_open_file_limit(limit, disks, serves_s3);
            let clients = limits.client_connections + limits.overflow_connections;
            let connections = clients + limits.internal_connections + 2 * limits.auxiliary_connections;
            let files = FDS_PER_PROCESS + disks * (FDS_PER_DISK + limits.per_cache + DATABASES_PER_DISK * limits.per_database);
            prop_assert!(limits.covers_disks || limit < 40 + 150 * disks);
            prop_assert!(connections + files < limit || !limits.covers_disks || limit < 128, "{limits:?}");
        }
    }

    #[test]
    fn a_high_limit_lowers_nothing() {
        let limits = DescriptorLimits::from_open_file_limit(65_536, 36, true);
        assert_eq!((limits.table_cache_options(), limits.internal_connections), ((256, 6), 4096));
        assert!(limits.client_connections > 20_000);
        assert_eq!(DescriptorLimits::from_open_file_limit(65_536, 72, true).internal_connections, 7200);
    }

    #[test]
    fn the_databases_keep_more_files_open_under_a_higher_limit() {
        let open_files = |limit| DescriptorLimits::from_open_file_limit(limit, 6, true).table_cache_options().0;
        assert_eq!([16_384, 65_536, 524_288].map(open_files), [256, 1212, 8192]);
    }

    #[test]
    fn exhaustion_is_recognized_by_type_and_in_text() {
        for (errno, expected) in [(Errno::MFILE, true), (Errno::NFILE, true), (Errno::IO, false)] {
            let error = io::Error::from(errno);
            assert_eq!(is_fd_exhaustion(&error), expected);
            assert_eq!(reports_fd_exhaustion(&format!("While open a file: 000012.log: {error}")), expected);
        }
    }
}
