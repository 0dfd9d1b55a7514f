//! The memory budget of the process: the limit and the use of each part, and the response to memory pressure.
//!
//! The budget is global, like the resident size that it bounds. A server installs it before it creates any pool.
//! Without one, as in tests and offline commands, each part has a fixed default.
//!
//! # Budgets
//!
//! `ProcessMemoryBudget` divides `--memory` into parts, and the budgets below enforce them. A size is either a part's
//! limit, or *scaled*: the constant shown, and proportionally less in a process with under 2 GiB. Scaled budgets count
//! as the part `Queues`, if they are metered. Waits for a client's or a peer's request have a timeout.
//!
//! | Budget (crate) | Bounds | Size | When exhausted |
//! | --- | --- | --- | --- |
//! | `ProcessMemoryBudget` (base) | Resident size | `--memory`, or by host | Caches shrink, then uploads wait |
//! | `UploadBufferBudget` (data) | Incoming chunks | `Uploads`, plus cache loans | Chunks end early; wait; `SlowDown` |
//! | `ResponseBudget` (data) | Unsent response data | `Responses` | Less read-ahead; wait; `SlowDown` |
//! | `DocumentBudget` (core) | XML and JSON bodies | 64 MiB scaled; 16 MiB a user | Wait; `SlowDown` |
//! | `AccessLogBudget` (core) | Undelivered access logs | 32 MiB scaled | The line is dropped and counted |
//! | `PeerChunkBudget` (net) | Chunks to and from peers | `PeerChunks` | Slow peers yield; wait; busy |
//! | `RpcLaneBudget` (net) | RPC bodies of one kind | A constant per kind, scaled | Wait; busy |
//! | `PipelinedAppendBudget` (raft) | Pipelined appends | 32 MiB scaled, each way | Sent later, or again |
//! | `MAX_UNAPPLIED_BYTES` (raft) | A follower's committed entries, until applied | 16 MiB scaled, each | Sent again |
//! | `NodeRepairBudget` (repair) | A node's repair transfers | 256 MiB scaled | Repair waits |
//! | `RepairTaskBudget` (repair) | One task's transfers | Up to half the node's, by latency | The task waits |
//! | `DatabaseCacheBudget` (node) | RocksDB's blocks, memtables | `BlockCache`, `WriteBuffers` | Eviction; flush |
//!
//! Three types are building blocks: `IncrementalBudget` charges a body as it arrives, `ResponseShareBudget` is one
//! division of `ResponseBudget`, and `ReadBufferShare` is a connection's share of `Connections`, which shortens its
//! reads as connections multiply. Other limits, such as those of snapshot frames, zip listings and queues, are plain
//! semaphores or counters, sized with [`scale_to_budget`].

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// The budget, in bytes, from which queues and windows have their full size.
const FULL_SCALE_BYTES: u64 = 2 << 30;
/// The number of steps in which caches shrink to nothing under pressure.
const MAX_PRESSURE_STEPS: usize = 8;

static BUDGET: OnceLock<ProcessMemoryBudget> = OnceLock::new();
static DISK_COUNT: AtomicUsize = AtomicUsize::new(1);
static PRESSURE_STEPS: AtomicUsize = AtomicUsize::new(0);
/// The bytes that uploads may borrow from the caches, and the steps by which the caches have shrunk for that.
static LENDABLE_BYTES: AtomicUsize = AtomicUsize::new(0);
static LENT_STEPS: AtomicUsize = AtomicUsize::new(0);
static CHARGED_BYTES: [AtomicUsize; MemoryPart::ALL.len()] = [const { AtomicUsize::new(0) }; MemoryPart::ALL.len()];
static USAGE_METERS: Mutex<Vec<(MemoryPart, WeakCallback<usize>)>> = Mutex::new(Vec::new());
static CACHE_RESIZERS: Mutex<Vec<WeakCallback<()>>> = Mutex::new(Vec::new());

/// Returns `None` once its owner has been dropped.
type WeakCallback<T> = Box<dyn Fn() -> Option<T> + Send>;

/// A use of memory that has its own share of the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryPart {
    Uploads,
    Responses,
    /// The buffers of S3 connections and HTTP/2 streams.
    Connections,
    ChunkCache,
    ReadCache,
    /// RocksDB's cached data, index and filter blocks.
    BlockCache,
    /// RocksDB's memtables.
    WriteBuffers,
    RaftLog,
    /// Chunks that a node is receiving from or reading for other processes.
    PeerChunks,
    /// Buffers that are kept for reuse.
    IdleBuffers,
    /// Queues that are nearly empty unless something stalls. Each has its own [`scale_to_budget`] limit, and those limits add up
    /// to more than this part.
    Queues,
}

impl MemoryPart {
    pub const ALL: [Self; 11] = [
        Self::Uploads,
        Self::Responses,
        Self::Connections,
        Self::ChunkCache,
        Self::ReadCache,
        Self::BlockCache,
        Self::WriteBuffers,
        Self::RaftLog,
        Self::PeerChunks,
        Self::IdleBuffers,
        Self::Queues,
    ];

    /// The value of the `part` label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uploads => "uploads",
            Self::Responses => "responses",
            Self::Connections => "connections",
            Self::ChunkCache => "chunk_cache",
            Self::ReadCache => "read_cache",
            Self::BlockCache => "block_cache",
            Self::WriteBuffers => "write_buffers",
            Self::RaftLog => "raft_log",
            Self::PeerChunks => "peer_chunks",
            Self::IdleBuffers => "idle_buffers",
            Self::Queues => "queues",
        }
    }

    fn default_limit(self) -> usize {
        match self {
            Self::ChunkCache | Self::ReadCache => 0,
            Self::BlockCache | Self::WriteBuffers | Self::IdleBuffers => 128 << 20,
            Self::Uploads | Self::Responses | Self::PeerChunks | Self::Queues => 256 << 20,
            Self::Connections | Self::RaftLog => 1 << 30,
        }
    }
}

/// A resident size and its division into parts, in bytes. See the [table of budgets](self#budgets).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessMemoryBudget {
    pub total: usize,
    /// The limits, in the order of [`MemoryPart::ALL`].
    pub parts: [usize; MemoryPart::ALL.len()],
}

impl ProcessMemoryBudget {
    pub fn limit(&self, part: MemoryPart) -> usize {
        self.parts[part as usize]
    }

    /// Makes this the budget of the process. Returns false if it already has one.
    #[must_use]
    pub fn install(self) -> bool {
        BUDGET.set(self).is_ok()
    }
}

/// Records how many disks share the budget. A server calls this when it installs the budget.
pub fn set_disk_count(disks: usize) {
    DISK_COUNT.store(disks.max(1), Relaxed);
}

/// Returns how many disks share the budget, at least one.
pub fn disk_count() -> usize {
    DISK_COUNT.load(Relaxed)
}

/// Returns the limit of a part, in bytes.
pub fn limit(part: MemoryPart) -> usize {
    BUDGET.get().map_or(part.default_limit(), |budget| budget.limit(part))
}

/// Scales the limit of a queue or window: `full` from a budget of 2 GiB, and proportionally less below it. `min` must
/// admit the largest single item.
pub fn scale_to_budget(full: usize, min: usize) -> usize {
    let total = BUDGET.get().map_or(FULL_SCALE_BYTES, |budget| FULL_SCALE_BYTES.min(budget.total as u64));
    (((full as u64).saturating_mul(total) / FULL_SCALE_BYTES) as usize).max(min)
}

/// Scales the size of a memtable with [`MemoryPart::WriteBuffers`], down to a sixteenth. Memtables
/// that exhaust their shared limit make RocksDB flush even the nearly empty ones.
pub fn scale_memtable_size(full: usize) -> usize {
    full / 16 * (limit(MemoryPart::WriteBuffers) / (MemoryPart::WriteBuffers.default_limit() / 16)).clamp(1, 16)
}

/// Bytes that count as used by a part until this is dropped.
#[derive(Debug)]
pub struct MemoryCharge {
    part: MemoryPart,
    bytes: usize,
}

impl MemoryCharge {
    pub fn new(part: MemoryPart, bytes: usize) -> Self {
        CHARGED_BYTES[part as usize].fetch_add(bytes, Relaxed);
        Self { part, bytes }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        CHARGED_BYTES[self.part as usize].fetch_sub(self.bytes, Relaxed);
    }
}

fn weak_callback<T: Send + Sync + 'static, R>(
    owner: &Arc<T>,
    call: impl Fn(&T) -> R + Send + 'static,
) -> WeakCallback<R> {
    let owner = Arc::downgrade(owner);
    Box::new(move || owner.upgrade().map(|owner| call(&owner)))
}

/// Counts the bytes that `used_bytes` returns towards `part`, for as long as `owner` lives. It must not wait for I/O.
pub fn register_meter<T: Send + Sync + 'static>(
    part: MemoryPart,
    owner: &Arc<T>,
    used_bytes: impl Fn(&T) -> usize + Send + 'static,
) {
    if BUDGET.get().is_some() {
        USAGE_METERS.lock().push((part, weak_callback(owner, used_bytes)));
    }
}

/// Creates a semaphore whose acquired permits count towards `part`, at `bytes_per_permit` bytes each.
pub fn metered_semaphore(part: MemoryPart, permits: usize, bytes_per_permit: usize) -> Arc<Semaphore> {
    let semaphore = Arc::new(Semaphore::new(permits));
    register_meter(part, &semaphore, move |semaphore| {
        permits.saturating_sub(semaphore.available_permits()) * bytes_per_permit
    });
    semaphore
}

/// Returns the bytes that each part holds or has reserved, in the order of [`MemoryPart::ALL`].
pub fn usage_by_part() -> [usize; MemoryPart::ALL.len()] {
    let mut usage = CHARGED_BYTES.each_ref().map(|bytes| bytes.load(Relaxed));
    USAGE_METERS.lock().retain(|(part, used_bytes)| used_bytes().map(|bytes| usage[*part as usize] += bytes).is_some());
    usage
}

/// Calls `resize` whenever [`cache_allowance`] changes, for as long as `cache` lives.
pub fn on_pressure_change<T: Send + Sync + 'static>(cache: &Arc<T>, resize: impl Fn(&T) + Send + 'static) {
    if BUDGET.get().is_some() {
        CACHE_RESIZERS.lock().push(weak_callback(cache, resize));
    }
}

/// Returns how much of its `capacity` a cache may use under the current pressure, and with what uploads have borrowed.
pub fn cache_allowance(capacity: usize) -> usize {
    capacity - capacity / MAX_PRESSURE_STEPS * PRESSURE_STEPS.load(Relaxed).max(LENT_STEPS.load(Relaxed))
}

/// Returns how many of a block cache's `bytes` it can give up. A quarter always stays, for filters and indexes.
pub fn shrinkable_cache_bytes(bytes: usize) -> usize {
    bytes / 4 * 3
}

/// Lets uploads borrow the memory of the caches. The caller must then call [`resize_caches_for_uploads`] regularly.
pub fn allow_lending_to_uploads() {
    LENDABLE_BYTES.store(
        limit(MemoryPart::ChunkCache).saturating_add(shrinkable_cache_bytes(limit(MemoryPart::BlockCache))),
        Relaxed,
    );
}

/// Returns the bytes by which uploads may exceed their part.
pub fn lendable_bytes() -> usize {
    LENDABLE_BYTES.load(Relaxed)
}

/// Resizes the caches, so that they leave free what `upload_bytes` take beyond [`MemoryPart::Uploads`].
pub fn resize_caches_for_uploads(upload_bytes: usize) {
    let borrowed = upload_bytes.saturating_sub(limit(MemoryPart::Uploads));
    let steps = borrowed.div_ceil((lendable_bytes() / MAX_PRESSURE_STEPS).max(1)).min(MAX_PRESSURE_STEPS);
    if LENT_STEPS.swap(steps, Relaxed) != steps {
        CACHE_RESIZERS.lock().retain(|resize| resize().is_some());
    }
}

/// Whether the caches have shrunk as far as they can, so that requests must use less memory.
pub fn is_at_max_pressure() -> bool {
    PRESSURE_STEPS.load(Relaxed) == MAX_PRESSURE_STEPS
}

/// Moves the pressure by one step according to the `resident_bytes` bytes of the process, and resizes the caches. Returns the
/// pressure, from 0 to 1.
pub fn step_pressure_and_resize_caches(resident_bytes: usize) -> f64 {
    let old = PRESSURE_STEPS.load(Relaxed);
    let new = BUDGET.get().map_or(0, |budget| next_pressure(old, resident_bytes, budget.total));
    if new != old {
        PRESSURE_STEPS.store(new, Relaxed);
        CACHE_RESIZERS.lock().retain(|resize| resize().is_some());
    }
    new as f64 / MAX_PRESSURE_STEPS as f64
}

fn next_pressure(pressure: usize, resident_bytes: usize, total: usize) -> usize {
    match resident_bytes / (total / 100).max(1) {
        ..80 => pressure.saturating_sub(1),
        80..85 => pressure,
        _ => (pressure + 1).min(MAX_PRESSURE_STEPS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_listed_in_the_order_of_their_indexes() {
        assert!(MemoryPart::ALL.into_iter().enumerate().all(|(index, part)| part as usize == index));
    }

    #[test]
    fn pressure_rises_near_the_budget_and_falls_only_well_below_it() {
        assert_eq!([790, 820, 850, 5000].map(|resident_bytes| next_pressure(3, resident_bytes, 1000)), [2, 3, 4, 4]);
        assert_eq!((next_pressure(0, 0, 1000), next_pressure(MAX_PRESSURE_STEPS, 999, 1000)), (0, MAX_PRESSURE_STEPS));
    }
}
