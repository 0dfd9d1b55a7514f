//! Tracks the memory of the chunks that are being filled, and chooses which of them must end early. No I/O.

use std::collections::{BinaryHeap, HashMap};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Eviction goes this many bytes per open chunk below the limit, so that longer scans happen less often.
const SLACK_PER_CHUNK: usize = 1 << 10;

/// The open chunks that have not been evicted.
#[derive(Default)]
pub(super) struct OpenChunks {
    entries: HashMap<u64, OpenChunkUsage>,
    bytes: usize,
    next_id: u64,
}

struct OpenChunkUsage {
    bytes: usize,
    opened_at: Instant,
    /// A pinned chunk is never evicted.
    is_pinned: bool,
    eviction: CancellationToken,
}

impl OpenChunks {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds an empty chunk. Returns its id, and a token that is cancelled when the chunk must end.
    pub(super) fn insert(&mut self, opened_at: Instant) -> (u64, CancellationToken) {
        let eviction = CancellationToken::new();
        self.next_id += 1;
        self.entries
            .insert(self.next_id, OpenChunkUsage { bytes: 0, opened_at, is_pinned: false, eviction: eviction.clone() });
        (self.next_id, eviction)
    }

    pub(super) fn update(&mut self, id: u64, bytes: usize, is_pinned: bool) {
        if let Some(entry) = self.entries.get_mut(&id) {
            self.bytes = self.bytes - entry.bytes + bytes;
            (entry.bytes, entry.is_pinned) = (bytes, is_pinned);
        }
    }

    pub(super) fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.bytes -= entry.bytes;
            entry.eviction.cancel();
        }
    }

    /// Evicts chunks until the rest hold at most `limit` bytes, or only one is left.
    ///
    /// The greatest product of size and age goes first. Size alone would shorten the chunks of fast clients, which are
    /// about to end anyway. Age alone would store the slowest uploads in tiny chunks, and free little.
    pub(super) fn evict_above(&mut self, limit: usize, now: Instant) {
        if self.bytes <= limit {
            return;
        }
        let target = limit.saturating_sub(self.entries.len() * SLACK_PER_CHUNK);
        let score =
            |entry: &OpenChunkUsage| entry.bytes as u128 * (now.duration_since(entry.opened_at).as_millis() + 1);
        let candidates = self.entries.iter().filter(|(_, entry)| entry.bytes > 0 && !entry.is_pinned);
        let mut candidates: BinaryHeap<_> = candidates.map(|(id, entry)| (score(entry), *id)).collect();
        while self.bytes > target
            && self.entries.len() > 1
            && let Some((_, id)) = candidates.pop()
        {
            self.remove(id);
        }
    }
}
