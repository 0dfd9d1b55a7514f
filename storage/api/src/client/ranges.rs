//! The disk operations of placement by ranges. Call them only if the cluster map uses ranges, which implies that every
//! node has them.

use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_storage_base::types::{ChunkId, Epoch};
use futures::future::BoxFuture;

use super::DiskError;
use crate::status::{PieceRelease, PieceStat, RangeReport};

/// The most pieces or spans in one call, and the most pieces that one call lists.
pub const MAX_PIECES_PER_CALL: usize = 8_192;
/// The most bytes that one [`RangeService::fetch`] returns.
pub const MAX_FETCH_BYTES: usize = 4 << 20;

/// Batched operations on the copies and shards of one disk. A `Vec` in a result has one entry for each argument, unless
/// stated otherwise.
pub trait RangeService: Send + Sync {
    /// Lists the undamaged pieces in `spans`: span by span, each in id order, and at most `limit` in all.
    fn list_spans(
        &self,
        spans: Vec<RangeInclusive<ChunkId>>,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<PieceStat>, DiskError>>;

    /// Looks up pieces without reading them. A piece known to be damaged counts as absent.
    fn lookup(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<Option<PieceStat>>, DiskError>>;

    /// Reads whole pieces of the given lengths, verified by their block checksums. `None` for a piece that cannot be
    /// read. The caller checks the hashes.
    fn fetch(&self, pieces: Vec<(ChunkId, u32)>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, DiskError>>;

    /// Touches and fully verifies pieces, so that the caller may release others. False for a piece that is missing or
    /// damaged, or whose assignment epoch on this node differs from the given one.
    fn confirm(&self, pieces: Vec<(ChunkId, Epoch)>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>>;

    /// Deletes pieces whose replacements were confirmed. False for a piece that belongs on this disk, was touched since
    /// it was looked up, or has another assignment epoch on this node.
    fn release(&self, pieces: Vec<PieceRelease>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>>;

    /// Has garbage collection check these pieces, because a reference to their chunks was removed.
    fn hint_garbage(&self, ids: Vec<ChunkId>) -> BoxFuture<'_, Result<(), DiskError>>;

    /// Returns the work on rows and retiring schemes that the disk has finished.
    fn range_report(&self) -> BoxFuture<'_, Result<RangeReport, DiskError>>;
}
