//! The chunk store of one disk: append-only segments of self-describing records, and an index that can always be
//! rebuilt from them. It identifies chunks by id, and knows nothing of metadata, HTTP or references to chunks.
//! An erasure-coded shard is stored like a chunk, under an id of its own.
//!
//! ```text
//! DIR/chunks/FORMAT                         version of what follows
//! DIR/chunks/LOCK                           held by the process that uses it
//! DIR/chunks/segments/0000000000000001.segment ...
//! DIR/chunks/index/                         RocksDB, used only by this crate; may be on another device
//! ```
//!
//! # A put
//! The writer appends the record. The committer fsyncs the segment once for all records written so far, indexes them,
//! then responds. The index write need not be synced: after a crash, every record since the checkpoint is replayed. The
//! checkpoint follows the entries that it covers in the index's log, and a crash can lose only the end of that log. So
//! every acknowledged chunk is either in the durable index or after its checkpoint.
//!
//! No entry points to a record that is not durable. Therefore touching an indexed chunk needs no fsync of the chunk's
//! bytes.
//!
//! # Direct I/O
//! Large records bypass the page cache, because the kernel's copy would dominate the cost of a put; small ones are
//! buffered. Mixing both in one file is safe here: no page belongs to two records, no page is written twice, and one
//! thread writes records in order. A direct write therefore starts at the end of the file, where nothing is cached,
//! because readahead stops there. If the kernel's pages are larger than ours, it writes back and drops those that the
//! write touches. One fsync makes both kinds durable, along with the file's length and the disk's cache. A failed
//! direct write reports its own error.
//!
//! # Garbage collection
//! A chunk is first *marked* as garbage and later *swept* (deleted). A touch must durably clear the mark, so the touch
//! of a marked chunk is fsynced. Other touches are not, because a crash has no mark to restore. (An entry that was not
//! yet synced is rebuilt from the record, unmarked.) A mark is not fsynced: losing it only keeps the chunk longer. A
//! sweep is fsynced, with a note of the space to reclaim, before the record is punched out, so a crash in between leaks
//! nothing.
//!
//! A rebuilt index restores swept records that were not yet punched out, and has no marks. Both only keep extra data.
//!
//! All changes of the index go through one thread, in one order; see [`commit`].
//!
//! # Reads
//! The index entry has the checksum of each 64 KiB block, so a read needs one index lookup and only the blocks that it
//! covers. A corrupt or unreadable copy is kept until the next put of the chunk replaces it; see [`damage`]. A long
//! range of a closed segment that was not read recently bypasses the page cache; see [`cold`]. A repeated short read
//! stays on the caller's thread; see [`hot`].

// The repair crate's tests compile `sim.rs` too, so it imports this crate's items by their public paths.
#[cfg(test)]
extern crate self as cairn_storage_chunk;

mod batch;
mod candidates;
mod cold;
mod commit;
mod copies;
mod damage;
mod deprecated;
mod disk_order;
mod error;
mod file;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod holes;
mod hot;
mod index;
mod maintenance;
mod read;
mod rebuild;
mod recover;
mod scan;
mod segments;
mod shared;
mod store;
mod worklist;
mod writer;

#[cfg(test)]
mod crash_test;
#[cfg(test)]
mod headers_test;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod store_test;
#[cfg(test)]
mod sweep_test;

use std::sync::Arc;

use cairn_storage_base::ballast::Ballast;
use cairn_storage_base::types::UnixMillis;

pub use damage::{CopyDamage, LostSegments};
pub use disk_order::{DiskOrderCursor, DiskOrderStep};
pub use error::ChunkError;
pub use file::{FileSystemSpace, SegmentDir, SegmentFile, simulate_segments};
pub use format::record_len;
pub use index::{Worklist, WorklistItem};
pub use rebuild::{index_path, needs_index_rebuild, rebuild_index, rebuild_index_at};
pub use recover::{ReplayReport, segment_path};
pub use store::{ChunkStat, ChunkStore, ChunkStoreUsage, matches_chunk_id};
pub use worklist::StoredPiece;

/// The store's time source, in milliseconds since the Unix epoch.
pub type ChunkStoreClock = Arc<dyn Fn() -> UnixMillis + Send + Sync>;

/// Configuration of a chunk store.
#[derive(Clone)]
pub struct ChunkStoreOptions {
    /// The disk's name in logs and metrics.
    pub label: String,
    /// The size in bytes at which a segment is closed and the next one begins. A small volume that cannot punch holes
    /// gets shorter segments.
    pub segment_len: u64,
    /// The free space, in bytes, that puts must leave for the index and for deletes.
    pub reserve_bytes: u64,
    /// A file that holds back additional space, and is deleted when the disk is completely full.
    pub ballast: Option<Arc<Ballast>>,
    /// The maximum number of concurrent disk reads, so that a hung disk cannot take the other disks' threads.
    pub readers: usize,
    /// The block cache shared by all RocksDB instances of the process. If `None`, the index has a small one of its own.
    pub block_cache: Option<rocksdb::Cache>,
    /// Limits the write buffers of all RocksDB instances of the process.
    pub write_buffer_manager: Option<rocksdb::WriteBufferManager>,
    /// The clock that dates when a chunk is written, marked as in use, or marked as garbage.
    pub clock: ChunkStoreClock,
    /// Replaces the segment directory, for tests.
    pub segments: Option<Arc<dyn SegmentDir>>,
}

impl Default for ChunkStoreOptions {
    fn default() -> Self {
        Self {
            label: String::new(),
            segment_len: 1 << 30,
            reserve_bytes: 1 << 30,
            ballast: None,
            readers: 32,
            block_cache: None,
            write_buffer_manager: None,
            clock: Arc::new(cairn_storage_base::types::now_ms),
            segments: None,
        }
    }
}
