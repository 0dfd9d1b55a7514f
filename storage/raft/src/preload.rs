//! Loads the rows of committed entries into the caches on several threads, before one thread applies them. A cold group
//! then waits for its disk's throughput instead of its latency. Leaders and followers do the same.
//!
//! Preloading takes as much CPU time as applying, so it runs only while recent entries have waited for the disk.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cairn_storage_api::meta::{CommandBatch, CommandEnvelope};
use cairn_storage_base::runtime::{self, BlockingThreadLimit};
use cairn_storage_base::types::OperationId;
use futures::future::join_all;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::store::StateMachineStore;

/// The threads that preload on one disk, for all of its replicas together.
pub(crate) const THREADS_PER_DISK: usize = 16;
/// A block read that takes longer has missed the page cache.
const MIN_DISK_READ_TIME: Duration = Duration::from_micros(40);
/// About the CPU time of preloading a command. A shorter wait for the disk is not worth avoiding.
const MIN_WAIT_PER_COMMAND: Duration = Duration::from_micros(15);
/// Preloading ends after this many batches in a row have not waited for the disk.
const WARM_BATCHES_TO_STOP: u32 = 8;

/// The table blocks that one thread has read for some commands.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BlockReads {
    pub(crate) commands: usize,
    pub(crate) count: u64,
    /// Zero if the reads were not timed.
    pub(crate) time: Duration,
}

impl BlockReads {
    /// Runs `work` on this thread. Timing slows every lookup down a little, so it is optional.
    pub(crate) fn measure<T>(commands: usize, is_timed: bool, work: impl FnOnce() -> T) -> (T, Self) {
        // The cache depends on the timing of RocksDB's threads, which a seed cannot reproduce.
        if runtime::is_simulated() {
            return (work(), Self { commands, ..Self::default() });
        }
        let counters = PerfContext::default();
        let read_counters = || [PerfMetric::BlockReadCount, PerfMetric::BlockReadTime].map(|it| counters.metric(it));
        let before = read_counters();
        if is_timed {
            // The crate's levels lag one behind RocksDB's, so this is the lowest level that times reads.
            set_perf_stats(PerfStatsLevel::EnableTimeAndCPUTimeExceptForMutex);
        }
        let result = work();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let after = read_counters();
        let time = Duration::from_nanos(after[1].saturating_sub(before[1]));
        (result, Self { commands, count: after[0].saturating_sub(before[0]), time })
    }

    fn has_waited_for_disk(&self) -> bool {
        let times = |time: Duration, count: u64| time.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        self.time >= times(MIN_DISK_READ_TIME, self.count).max(times(MIN_WAIT_PER_COMMAND, self.commands as u64))
    }
}

/// Tracks whether a replica's commands wait for its disk.
#[derive(Default)]
pub(crate) struct ColdRowDetector {
    batches_to_time: u32,
    batches_to_preload: u32,
}

impl ColdRowDetector {
    pub(crate) fn should_time_reads(&self) -> bool {
        self.batches_to_time > 0
    }

    pub(crate) fn should_preload(&self) -> bool {
        self.batches_to_preload > 0
    }

    /// Records the reads of all threads for one batch. Most must have waited, because a thread that loses the CPU during
    /// a read seems to wait too.
    pub(crate) fn record_batch(&mut self, threads: &[BlockReads]) {
        let reading = threads.iter().filter(|reads| reads.count > 0);
        let waiting = reading.clone().filter(|reads| reads.has_waited_for_disk()).count();
        let reading = reading.count();
        let renew_if = |is_due, left: u32| if is_due { WARM_BATCHES_TO_STOP } else { left.saturating_sub(1) };
        self.batches_to_time = renew_if(reading > 0, self.batches_to_time);
        self.batches_to_preload = renew_if(2 * waiting > reading, self.batches_to_preload);
    }
}

/// Preloads the rows of `entries`, unless they cannot be divided between threads. Returns each thread's reads.
pub(crate) async fn preload_rows(
    threads: &BlockingThreadLimit,
    store: &Arc<dyn StateMachineStore>,
    entries: &[&CommandBatch],
) -> Vec<BlockReads> {
    let preloads = divide_between_threads(entries).into_iter().map(|batch| {
        let store = store.clone();
        threads.run_blocking(move || {
            BlockReads::measure(batch.envelopes.len(), true, || store.prefetch(&batch, &AtomicBool::new(false))).1
        })
    });
    // After a panic, the apply meets the same one and handles it.
    join_all(preloads).await.into_iter().flatten().collect()
}

fn divide_between_threads(entries: &[&CommandBatch]) -> Vec<CommandBatch> {
    let mut parts = Vec::new();
    for envelope in entries.iter().flat_map(|batch| &batch.envelopes) {
        parts.extend((0..).zip(envelope.command.split_for_prefetch()).map(|(number, command)| CommandEnvelope {
            // Under one id, the further parts would count as retries of the first.
            operation: OperationId { random: envelope.operation.random ^ number, ..envelope.operation },
            command,
            judged: Vec::new(),
            author: envelope.author.clone(),
        }));
    }
    let Some(last) = entries.last().filter(|_| parts.len() > 1) else { return Vec::new() };
    let mut batches =
        vec![CommandBatch { stamped_ms: last.stamped_ms, envelopes: Vec::new() }; THREADS_PER_DISK.min(parts.len())];
    for (number, part) in parts.into_iter().enumerate() {
        batches[number % THREADS_PER_DISK].envelopes.push(part);
    }
    batches
}

#[cfg(test)]
#[path = "preload_test.rs"]
mod tests;
