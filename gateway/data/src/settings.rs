//! Operator-configurable settings of the data path.

use std::time::Duration;

use cairn_storage_base::types::{MAX_CHUNK_LEN, MAX_INLINE_LEN};

use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId};

/// A function that orders the disks by preference for a chunk. Always `placement::ranked_disks`, except in tests.
pub(crate) type PlacementFn = fn(&ChunkId, &ClusterMap) -> Vec<DiskId>;

/// The data path's settings. Lengths are in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataSettings {
    /// The length of a chunk: 64 KiB to 8 MiB. Bodies that would need too many chunks get longer ones.
    pub chunk_size: usize,
    /// The longest body that goes into the metadata command itself: at most 16 KiB.
    pub inline_max: usize,
    /// Limit on all upload buffers together (the upload pool), including parity, and chunks whose third copy or last
    /// shards are still being written. The pool exceeds it by what the process's memory budget lends from the caches.
    pub pool_bytes: usize,
    /// How much of the upload pool may be held by chunks that are already durable and wait only for their third copy.
    /// A pool of over 512 MiB raises this limit while disks are fast, as it raises that of all writes in flight.
    pub background_bytes: usize,
    /// How many chunks of one body are hashed and sent at once.
    pub chunks_in_flight: usize,
    /// The most bytes that a download reads from the disks before its client has consumed them.
    pub read_ahead_bytes: usize,
    /// Limit on all bytes that responses and server-side copies of objects have read but not yet consumed.
    pub read_pool_bytes: usize,
    /// Size of the in-memory cache of recently written and repeatedly read chunks.
    pub recent_bytes: usize,
    /// When upload memory is short, partly filled chunks are stored as shorter ones. A chunk younger than this may fill
    /// its current buffer first.
    pub stall: Duration,
    /// If the client sends nothing for this long, the request fails with `RequestTimeout`.
    pub idle: Duration,
    /// A request that waits this long for buffer memory fails with `SlowDown`.
    pub pool_wait: Duration,
    /// How long one call to a disk may take.
    pub disk_timeout: Duration,
    /// If a read gets no response for this long, another copy of the chunk, or other shards, are read as well. In a
    /// cluster that survives two failures, a copy that is this late is also written to another disk.
    pub hedge_after: Duration,
    /// How long a fully received body waits for third copies of its chunks that are still being written. Each copy that
    /// is still missing after the wait puts its chunk in the repair queue. On slow disks the wait grows with
    /// the time that quorums take, up to `hedge_after`.
    pub third_copy_wait: Duration,
    /// How long an upload waits for a chunk's third copy when there is no memory to finish it in the background. The
    /// wait ends early if the copy completes or memory becomes free. After the timeout, repair creates the copy.
    pub third_copy_patience: Duration,
}

impl Default for DataSettings {
    fn default() -> Self {
        Self {
            chunk_size: MAX_CHUNK_LEN,
            inline_max: MAX_INLINE_LEN,
            pool_bytes: 256 << 20,
            background_bytes: 64 << 20,
            chunks_in_flight: 3,
            read_ahead_bytes: 32 << 20,
            read_pool_bytes: 256 << 20,
            recent_bytes: 0,
            stall: Duration::from_secs(1),
            idle: Duration::from_secs(60),
            pool_wait: Duration::from_secs(60),
            disk_timeout: Duration::from_secs(30),
            hedge_after: Duration::from_secs(1),
            third_copy_wait: Duration::from_millis(20),
            third_copy_patience: Duration::from_secs(2),
        }
    }
}

impl DataSettings {
    /// Validates the settings. The error is a message for the operator.
    pub fn validate(&self) -> Result<(), String> {
        let check = |is_valid: bool, message: &str| if is_valid { Ok(()) } else { Err(message.to_owned()) };
        check((64 << 10..=MAX_CHUNK_LEN).contains(&self.chunk_size), "chunk_size must be from 64 KiB to 8 MiB")?;
        check(self.inline_max <= MAX_INLINE_LEN, "inline_max must be at most 16 KiB")?;
        check(self.pool_bytes >= MAX_CHUNK_LEN, "pool_bytes must be at least 8 MiB")?;
        check(self.pool_bytes <= 1 << 40, "pool_bytes must be at most 1 TiB")?;
        check(self.background_bytes <= self.pool_bytes, "background_bytes must be at most pool_bytes")?;
        check(self.chunks_in_flight >= 1, "chunks_in_flight must be at least 1")?;
        check(self.read_pool_bytes >= 8 << 20, "read_pool_bytes must be at least 8 MiB")?;
        check(self.read_pool_bytes <= 1 << 40, "read_pool_bytes must be at most 1 TiB")?;
        check(!self.stall.is_zero() && self.stall <= self.idle, "stall must be greater than zero and at most idle")?;
        check(!self.disk_timeout.is_zero(), "disk_timeout must be greater than zero")
    }
}
