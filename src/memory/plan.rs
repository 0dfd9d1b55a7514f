//! Divides a memory budget into its parts. Pure; sizes are in bytes.

use anyhow::{Result, ensure};
use cairn_storage::memory::{MemoryPart, ProcessMemoryBudget};

const MIB: usize = 1 << 20;
/// Set aside for the program's code and the runtime.
const PROCESS_OVERHEAD_BYTES: usize = 64 * MIB;
/// Set aside for a disk's threads, open tables and compactions.
const DISK_OVERHEAD_BYTES: usize = 4 * MIB;
/// With less than this for each disk, RocksDB flushes continuously.
const MIN_WRITE_BUFFERS_PER_DISK: usize = 4 * MIB;
const MAX_WRITE_BUFFERS: usize = 128 * MIB;
/// The memory of a connection whose buffers have their smallest size.
pub(super) const BYTES_PER_CONNECTION: usize = 32 << 10;

/// The roles of a process.
#[derive(Debug, Clone, Copy)]
pub struct ProcessRoles {
    pub serves_s3: bool,
    pub disks: usize,
    /// Whether the process joins other nodes, and so reads some chunks over the network.
    pub has_peers: bool,
}

/// The budget of a process without `--memory`.
#[derive(Debug, Clone, Copy)]
pub struct DefaultMemoryBudget {
    pub total: usize,
    /// All parts but those of transfers are sized as for this budget, which is at most `total`. A transfer returns its
    /// memory when it ends, while a cache stays full.
    pub cache_basis: usize,
}

impl DefaultMemoryBudget {
    pub const fn uniform(total: usize) -> Self {
        Self { total, cache_basis: total }
    }
}

/// `--memory`, and the settings that override a part of it.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemorySettings {
    pub total: Option<usize>,
    pub body_pool: Option<usize>,
    pub recent_chunks: Option<usize>,
    pub cache: Option<usize>,
    pub read_cache: usize,
    pub connections: Option<usize>,
}

impl MemorySettings {
    /// Divides `--memory`, or else `default`. Overrides take their memory from the other parts of an explicit
    /// budget. A default budget grows instead, so that it never prevents a start.
    ///
    /// # Errors
    /// `--memory` is below the minimum, which the message gives.
    pub fn plan_budget(&self, process: ProcessRoles, default: DefaultMemoryBudget) -> Result<ProcessMemoryBudget> {
        let Some(total) = self.total else {
            let [transfer_share, cache_share] =
                [default.total, default.cache_basis].map(|total| Self::default().largest_share(process, total));
            let budget = self.budget_by_part(process, |part| match part {
                MemoryPart::Uploads
                | MemoryPart::Responses
                | MemoryPart::PeerChunks
                | MemoryPart::Connections
                | MemoryPart::IdleBuffers => transfer_share,
                _ => cache_share,
            });
            return Ok(ProcessMemoryBudget { total: budget.total.max(default.total), ..budget });
        };
        let minimum = self.budget_for_share(process, 0).total;
        let has_overrides = minimum > Self::default().budget_for_share(process, 0).total;
        ensure!(
            total >= minimum,
            "memory is {}; it must be at least {}MiB for this process{}",
            if total.is_multiple_of(MIB) { format!("{}MiB", total / MIB) } else { format!("{total} bytes") },
            minimum.div_ceil(MIB),
            if has_overrides {
                ", unless you lower body_pool, cache, recent_chunks, read_cache or connections"
            } else {
                ""
            }
        );
        Ok(ProcessMemoryBudget { total, ..self.budget_for_share(process, self.largest_share(process, total)) })
    }

    /// Finds by bisection the largest share whose budget fits into `total`, or 0.
    fn largest_share(&self, process: ProcessRoles, total: usize) -> usize {
        (0..40).rev().fold(0, |share, bit| {
            let larger = share | (1 << bit);
            if self.budget_for_share(process, larger).total <= total { larger } else { share }
        })
    }

    fn budget_for_share(&self, process: ProcessRoles, share: usize) -> ProcessMemoryBudget {
        self.budget_by_part(process, |_| share)
    }

    fn budget_by_part(&self, process: ProcessRoles, share: impl Fn(MemoryPart) -> usize) -> ProcessMemoryBudget {
        let parts = MemoryPart::ALL.map(|part| self.part_limit(part, process, share(part)));
        let sum = parts.into_iter().fold(0, usize::saturating_add);
        // A third more covers the allocator's rounding, and freed memory that it has not returned yet.
        ProcessMemoryBudget {
            total: sum.saturating_add(sum / 3 + PROCESS_OVERHEAD_BYTES + DISK_OVERHEAD_BYTES * process.disks),
            parts,
        }
    }

    /// Gives a part a number of shares, within the range in which more memory helps it. Most caches have no upper bound.
    fn part_limit(&self, part: MemoryPart, process: ProcessRoles, share: usize) -> usize {
        let ProcessRoles { serves_s3, disks, has_peers } = process;
        let shares = |count: usize, min_mib: usize, max_mib: usize| (count * share).clamp(min_mib * MIB, max_mib * MIB);
        // Beyond 256 MiB, memory for bodies helps only with many clients, so it grows more slowly.
        let bodies = |count, min_mib| shares(count, min_mib, 256).max(shares(6, 0, 4096));
        let min_write_buffers = MIN_WRITE_BUFFERS_PER_DISK * disks;
        let cache = self.cache.unwrap_or((28 * share).max(min_write_buffers + 8 * MIB));
        let write_buffers = (cache / 2).min(MAX_WRITE_BUFFERS).max(min_write_buffers);
        match part {
            MemoryPart::Uploads
            | MemoryPart::Responses
            | MemoryPart::Connections
            | MemoryPart::ChunkCache
            | MemoryPart::ReadCache
                if !serves_s3 =>
            {
                0
            }
            MemoryPart::BlockCache | MemoryPart::WriteBuffers | MemoryPart::RaftLog | MemoryPart::PeerChunks
                if disks == 0 =>
            {
                0
            }
            MemoryPart::Uploads => self.body_pool.map_or(bodies(22, 16), |pool| pool / 2),
            MemoryPart::Responses => self.body_pool.map_or(bodies(12, 16), |pool| pool / 2),
            // Small budgets give connections a larger share, so that 384 MiB admits a thousand from one address.
            MemoryPart::Connections => shares(14, 20, 1024)
                .max(shares(20, 0, 40))
                .max(self.connections.unwrap_or(0).saturating_mul(BYTES_PER_CONNECTION)),
            MemoryPart::ChunkCache => self.recent_chunks.unwrap_or(match disks {
                0 => 28 * share,
                // A small budget is better spent on requests, and a large one on transfers and metadata.
                _ if has_peers => (28 * share).saturating_sub(128 * MIB).min(2048 * MIB),
                // The page cache already holds what a single server reads repeatedly.
                _ => 0,
            }),
            MemoryPart::ReadCache => self.read_cache,
            MemoryPart::BlockCache => cache.saturating_sub(write_buffers).max(4 * MIB),
            MemoryPart::WriteBuffers => write_buffers,
            MemoryPart::RaftLog => shares(5, 4, 256),
            // The minimum holds two chunks of the largest size.
            MemoryPart::PeerChunks => bodies(if serves_s3 { 12 } else { 22 }, 18),
            // Each of its two pools covers the most that a gateway writes at once.
            MemoryPart::IdleBuffers => bodies(8, 4),
            MemoryPart::Queues => shares(4, 4, 256),
        }
    }
}

/// Returns how much of the `uploads` part may hold chunks that are durable, and wait only for their last copy or shards.
///
/// The upper bound does not grow with the budget: a disk that lags further behind the quorum misses the commits, each of
/// which then queues a repair. The data path raises it while disks are fast, which allows the same lag in time.
pub fn background_write_limit(uploads: usize) -> usize {
    (uploads / 4).clamp(8 * MIB, 64 * MIB)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SERVER: ProcessRoles = ProcessRoles { serves_s3: true, disks: 3, has_peers: false };

    fn with_explicit_total(mib: usize) -> MemorySettings {
        MemorySettings { total: Some(mib * MIB), ..MemorySettings::default() }
    }

    #[test]
    fn an_override_shrinks_the_other_parts_of_an_explicit_budget() {
        let plain = with_explicit_total(1024).plan_budget(SERVER, DefaultMemoryBudget::uniform(0)).unwrap();
        let budget = MemorySettings { cache: Some(512 * MIB), ..with_explicit_total(1024) }
            .plan_budget(SERVER, DefaultMemoryBudget::uniform(0))
            .unwrap();
        assert_eq!(budget.limit(MemoryPart::BlockCache) + budget.limit(MemoryPart::WriteBuffers), 512 * MIB);
        assert!(budget.total == plain.total && budget.limit(MemoryPart::Uploads) < plain.limit(MemoryPart::Uploads));
    }

    #[test]
    fn a_default_budget_grows_to_the_minimum_and_by_overrides() {
        assert!(
            MemorySettings::default()
                .plan_budget(SERVER, DefaultMemoryBudget::uniform(MIB))
                .unwrap()
                .limit(MemoryPart::Uploads)
                >= 16 * MIB
        );
        for pool in [4096 * MIB, usize::MAX] {
            let settings = MemorySettings { body_pool: Some(pool), ..MemorySettings::default() };
            let budget = settings.plan_budget(SERVER, DefaultMemoryBudget::uniform(256 * MIB)).unwrap();
            assert!(budget.total >= pool && budget.limit(MemoryPart::Uploads) == pool / 2);
        }
    }

    #[test]
    fn background_writes_fit_a_small_budget_and_stop_growing_in_a_large_one() {
        let limit_mib = |settings: MemorySettings| {
            let budget = settings.plan_budget(SERVER, DefaultMemoryBudget::uniform(4096 * MIB)).unwrap();
            background_write_limit(budget.limit(MemoryPart::Uploads)) / MIB
        };
        assert_eq!([256, 4096, 256 << 10].map(with_explicit_total).map(limit_mib), [8, 64, 64]);
        assert_eq!(limit_mib(MemorySettings { body_pool: Some(8192 * MIB), ..MemorySettings::default() }), 64);
    }

    #[test]
    fn a_large_budget_keeps_enough_idle_buffers_for_its_writes_in_flight() {
        let budget = MemorySettings::default()
            .plan_budget(SERVER, DefaultMemoryBudget { total: 128 << 30, cache_basis: 4 << 30 })
            .unwrap();
        assert_eq!([MemoryPart::Uploads, MemoryPart::IdleBuffers].map(|part| budget.limit(part) / MIB), [4096, 4096]);
    }

    proptest! {
        #[test]
        fn the_parts_fit_and_only_a_process_that_serves_remote_chunks_caches_them(
            mib in prop_oneof![384..2048usize, 384..1_000_000usize], disks in 0..16usize, serves_s3: bool, has_peers: bool,
        ) {
            let process = ProcessRoles { serves_s3: serves_s3 || disks == 0, disks, has_peers };
            let budget = with_explicit_total(mib).plan_budget(process, DefaultMemoryBudget::uniform(0)).unwrap();
            prop_assert!((mib * MIB / 3..mib * MIB / 4 * 3).contains(&budget.parts.iter().sum::<usize>()));
            let has_cache = budget.limit(MemoryPart::ChunkCache) > 0;
            if disks > 0 && serves_s3 && has_peers {
                prop_assert!(if has_cache { mib > 512 } else { mib < 1024 }, "the cache begins between 512 and 1,024 MiB");
            } else {
                prop_assert_eq!(has_cache, disks == 0);
            }
        }
    }
}
