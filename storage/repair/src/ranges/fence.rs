//! Keeps a restart from undoing the checks that keep a conversion between copies and shards from losing a chunk.
//!
//! A crash can lose a disk's latest touches (renewals of a piece's protection from deletion), which are not fsynced,
//! and a node can restart with an older cluster map than it had. Without this module, either can lose a chunk, as the
//! model tests in `relocate` show.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_storage_api::client::DiskError;
use cairn_storage_api::status::PieceInfo;
use cairn_storage_base::types::{ChunkId, Epoch, UnixMillis, now_ms};
use cairn_storage_chunk::{ChunkInfo, ChunkStore};
use cairn_storage_erasure::locate::off_thread;
use tokio::sync::OnceCell;

/// The index note that holds the epoch of [`Fence::raise`], as eight little-endian bytes.
const NOTE: &str = "shard-fence";

/// The restart guards of one open disk. Create it when the disk is opened.
pub struct Fence {
    opened_ms: UnixMillis,
    /// The value of [`NOTE`], read on first use.
    lowest_epoch: OnceCell<AtomicU64>,
}

impl Default for Fence {
    fn default() -> Self {
        Self { opened_ms: now_ms(), lowest_epoch: OnceCell::new() }
    }
}

impl Fence {
    /// Describes a piece. Opening the disk counts as a touch, so a deletion based on a lookup from before a crash is
    /// refused.
    pub fn describe(&self, id: ChunkId, info: ChunkInfo) -> PieceInfo {
        let ChunkInfo { len, stored_ms, touched_ms, condemned_ms } = info;
        PieceInfo { id, len, stored_ms, touched_ms: touched_ms.max(self.opened_ms), is_marked: condemned_ms.is_some() }
    }

    /// Whether the disk may accept shards under the cluster map of `epoch`.
    pub async fn admits(&self, store: &Arc<ChunkStore>, epoch: Epoch) -> Result<bool, DiskError> {
        Ok(epoch.0 >= self.load(store).await?.load(Ordering::Acquire))
    }

    /// Durably refuses shards under cluster maps older than `epoch`. Calls must not overlap.
    pub(super) async fn raise(&self, store: &Arc<ChunkStore>, epoch: Epoch) -> Result<(), DiskError> {
        let lowest = self.load(store).await?;
        if lowest.load(Ordering::Acquire) < epoch.0 {
            let store = store.clone();
            off_thread(move || store.set_note(NOTE, &epoch.0.to_le_bytes())).await??;
            lowest.store(epoch.0, Ordering::Release);
        }
        Ok(())
    }

    async fn load(&self, store: &Arc<ChunkStore>) -> Result<&AtomicU64, DiskError> {
        let read = || async {
            let store = store.clone();
            let note = off_thread(move || store.note(NOTE)).await??;
            Ok(AtomicU64::new(note.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)))
        };
        self.lowest_epoch.get_or_try_init(read).await
    }
}
