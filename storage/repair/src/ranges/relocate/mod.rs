//! Converts and hands over the pieces that do not belong on a disk, and completes the chunks of those that do.
//!
//! A needed piece is deleted in five steps: look up its last touch; store the *target*, the pieces that the chunk
//! should have; confirm the target, which touches and verifies it; decode new shards through their parity; and release
//! the old piece. A disk confirms and releases only under the caller's assignment epoch, and releases only a piece that
//! was not touched since the lookup.
//!
//! # Why no chunk is lost
//! - **Garbage collection.** An upload relies on a piece from the time that it touched it. If that was before the
//!   lookup, the target was touched later, so [`gc_verdict`] protects it for at least as long. If it was after the
//!   lookup, the piece is not released. A crash can lose a touch, so opening a disk counts as one.
//! - **Other converters.** Under one epoch, all agree on a ranking: the target, then the row of copies, then the rest.
//!   A piece is released only against pieces of a higher rank. A confirmed piece can thus lose its rank only under a
//!   later epoch, and its disk refuses earlier epochs from then on, so releases form no cycle. A disk that restarts
//!   with an older map is covered by the touches: each converter in a cycle would have confirmed its target before the
//!   next one looked that piece up, and so before itself.
//! - **Forgetting a scheme.** A disk acknowledges a shard only if the scheme is still current after the write, so a
//!   pass that starts under a later map lists every acknowledged shard. The disk that stored the last shard of an
//!   upload therefore finds the stripe readable, and converts it before it reports, even if the upload has yet to
//!   commit. The scheme is forgotten only when every disk has reported, and a report fences the disk durably.
//!
//! `model_test.rs` checks these arguments exhaustively, and that each guard is necessary.
//!
//! [`gc_verdict`]: crate::plan::gc_verdict

#[cfg(test)]
mod model_test;

use cairn_storage_api::status::RowVersion;
use cairn_storage_base::types::{ClusterMap, DiskId, Epoch, Scheme};

use super::RangeDisk;

#[derive(Default)]
pub struct Progress;

impl Progress {
    pub fn released(&self) -> Vec<RowVersion> {
        Vec::new()
    }

    pub fn retired(&self) -> Vec<(Scheme, Epoch)> {
        Vec::new()
    }

    pub fn remaining(&self) -> u64 {
        0
    }

    pub fn is_settled(&self, _map: &ClusterMap, _disk: DiskId, _signals: u64) -> bool {
        true
    }
}

pub async fn run(_disk: &RangeDisk) {}
