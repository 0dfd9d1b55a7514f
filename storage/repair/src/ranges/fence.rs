//! Keeps a restart from undoing the checks that keep a conversion between copies and shards from losing a chunk.
//!
//! A crash can lose a disk's latest touches (renewals of a piece's protection from deletion), which are not fsynced,
//! and a node can restart with an older cluster map than it had. Without this module, either can lose a chunk, as the
//! model tests in `relocate` show.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_storage_api::client::DiskError;
use cairn_storage_api::status::PieceStat;
use cairn_storage_base::types::{ChunkId, Epoch, UnixMillis, now_ms};
use cairn_storage_chunk::{ChunkStat, ChunkStore};
use cairn_storage_erasure::locate::run_blocking;
use tokio::sync::OnceCell;

/// The index note that holds the epoch of [`RestartFence::raise_min_epoch`], as eight little-endian bytes.
const FENCE_NOTE: &str = "shard-fence";

/// The restart guards of one open disk. Create it when the disk is opened.
pub struct RestartFence {
    opened_ms: UnixMillis,
    /// The value of [`FENCE_NOTE`], read on first use.
    lowest_epoch: OnceCell<AtomicU64>,
}

impl Default for RestartFence {
    fn default() -> Self {
        Self { opened_ms: now_ms(), lowest_epoch: OnceCell::new() }
    }
}

impl RestartFence {
    /// Describes a piece. Opening the disk counts as a touch, so a deletion based on a lookup from before a crash is
    /// refused.
    pub fn piece_info(&self, id: ChunkId, info: ChunkStat) -> PieceStat {
        let ChunkStat { len, stored_ms, touched_ms, condemned_ms: marked_ms } = info;
        PieceStat { id, len, stored_ms, touched_ms: touched_ms.max(self.opened_ms), is_marked: marked_ms.is_some() }
    }

    /// Whether the disk may accept shards under the cluster map of `epoch`.
    pub async fn accepts_shards_under(&self, store: &Arc<ChunkStore>, epoch: Epoch) -> Result<bool, DiskError> {
        Ok(epoch.0 >= self.load_min_epoch(store).await?.load(Ordering::Acquire))
    }

    /// Durably refuses shards under cluster maps older than `epoch`. Calls must not overlap.
    pub(super) async fn raise_min_epoch(&self, store: &Arc<ChunkStore>, epoch: Epoch) -> Result<(), DiskError> {
        let lowest = self.load_min_epoch(store).await?;
        if lowest.load(Ordering::Acquire) < epoch.0 {
            let store = store.clone();
            run_blocking(move || store.save_note(FENCE_NOTE, &epoch.0.to_le_bytes())).await??;
            lowest.store(epoch.0, Ordering::Release);
        }
        Ok(())
    }

    async fn load_min_epoch(&self, store: &Arc<ChunkStore>) -> Result<&AtomicU64, DiskError> {
        let read = || async {
            let store = store.clone();
            let note = run_blocking(move || store.load_note(FENCE_NOTE)).await??;
            Ok(AtomicU64::new(note.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)))
        };
        self.lowest_epoch.get_or_try_init(read).await
    }
}
