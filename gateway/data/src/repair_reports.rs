//! Reports missing or corrupt chunks found by reads to their metadata groups for repair. Never blocks a read: reports
//! are sent in the background, rate-limited per chunk, and bounded in number.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::Command;
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ChunkId, DiskId, GroupId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Maximum number of damaged chunks tracked, whether waiting to be reported or recently reported. Further reports are
/// dropped; the next read will raise them again.
const MAX_TRACKED_CHUNKS: usize = 1_024;

/// How long reports of damaged chunks are collected before they are sent as one command.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// Minimum interval between reports of the same chunk.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of chunks in one repair command.
const MAX_BATCH_CHUNKS: usize = 256;

#[derive(Clone)]
pub(crate) struct RepairReporter {
    client: Client,
    state: Arc<Mutex<ReporterState>>,
}

#[derive(Default)]
struct ReporterState {
    /// Chunks to report, each with the disks that are known to have it.
    pending: HashMap<ChunkId, Vec<DiskId>>,
    reported: HashMap<ChunkId, Instant>,
    /// Whether the reporting task is running.
    is_running: bool,
}

impl RepairReporter {
    pub(super) fn new(client: Client) -> Self {
        Self { client, state: Arc::default() }
    }

    /// Queues a chunk for repair. `intact_disks` lists disks that returned it intact.
    pub(super) fn report_damaged(&self, chunk: ChunkId, intact_disks: Vec<DiskId>) {
        let mut state = self.state.lock();
        state.reported.retain(|_, reported_at| reported_at.elapsed() < REPORT_INTERVAL);
        let is_full = state.pending.len() + state.reported.len() >= MAX_TRACKED_CHUNKS;
        if is_full || state.reported.contains_key(&chunk) || state.pending.contains_key(&chunk) {
            return;
        }
        state.pending.insert(chunk, intact_disks);
        if !std::mem::replace(&mut state.is_running, true) {
            tasks::REPAIR_REPORTS.spawn(self.clone(), Self::queue_repairs_until_drained);
        }
    }

    /// Reports the pending damaged chunks to their Raft groups for repair, until none are left.
    async fn queue_repairs_until_drained(self) {
        loop {
            sleep(BATCH_DELAY).await;
            let pending = {
                let mut state = self.state.lock();
                let pending = std::mem::take(&mut state.pending);
                state.is_running = !pending.is_empty();
                state.reported.extend(pending.keys().map(|chunk| (*chunk, Instant::now())));
                pending
            };
            if pending.is_empty() {
                return;
            }
            let mut by_group: BTreeMap<(GroupId, Vec<DiskId>), Vec<[u8; 32]>> = BTreeMap::new();
            for (chunk, intact_disks) in pending {
                by_group.entry((chunk.group, intact_disks)).or_default().push(chunk.hash);
            }
            for ((group, intact_disks), hashes) in by_group {
                for hashes in hashes.chunks(MAX_BATCH_CHUNKS) {
                    let command = Command::QueueRepair { hashes: hashes.to_vec(), known: intact_disks.clone() };
                    if !matches!(self.client.submit(group, command).await, Ok(Ok(_))) {
                        tracing::warn!(%group, chunks = hashes.len(), "failed to queue chunks for repair");
                        let mut state = self.state.lock();
                        for hash in hashes {
                            state.reported.remove(&ChunkId { group, hash: *hash });
                        }
                    }
                }
            }
        }
    }
}
