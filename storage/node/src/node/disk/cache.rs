//! The block cache and the write buffer budget that all RocksDB instances of a node share.

use std::sync::Arc;

use cairn_storage_base::memory::{self, MemoryPart};
use rocksdb::{Cache, LruCacheOptions, WriteBufferManager};

/// Write buffers pin entries in random shards, which leaves a small shard no space for filters.
const MIN_SHARD_BYTES: usize = 16 << 20;
const MAX_SHARDS: usize = 64;

/// The memory budget for RocksDB. See the [table of budgets](cairn_storage_base::memory#budgets).
pub(super) struct DatabaseCacheBudget {
    pub(super) blocks: Cache,
    pub(super) write_buffers: WriteBufferManager,
}

impl DatabaseCacheBudget {
    /// Creates a cache of `bytes`, of which write buffers may take `write_buffer_bytes` before they are flushed.
    pub(super) fn new(bytes: usize, write_buffer_bytes: usize) -> Arc<Self> {
        let mut options = LruCacheOptions::default();
        options.set_capacity(bytes);
        options.set_num_shard_bits((bytes / MIN_SHARD_BYTES).clamp(1, MAX_SHARDS).ilog2().cast_signed());
        let blocks = Cache::new_lru_cache_opts(&options);
        // Writers do not stall at the limit, because one hung disk would then stop all the others.
        let write_buffers =
            WriteBufferManager::new_write_buffer_manager_with_cache(write_buffer_bytes, false, blocks.clone());
        let cache = Arc::new(Self { blocks, write_buffers });
        memory::register_meter(MemoryPart::WriteBuffers, &cache, |cache| cache.write_buffers.get_usage());
        memory::register_meter(MemoryPart::BlockCache, &cache, |cache| {
            cache.blocks.get_usage().saturating_sub(cache.write_buffers.get_usage())
        });
        let elastic = memory::shrinkable_cache_bytes(bytes.saturating_sub(write_buffer_bytes));
        memory::on_pressure_change(&cache, move |cache| {
            cache.blocks.clone().set_capacity(bytes - elastic + memory::cache_allowance(elastic));
        });
        cache
    }
}
