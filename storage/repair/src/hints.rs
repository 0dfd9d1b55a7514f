//! Garbage hints: a group's leader tells disks which of their pieces lose a reference, so that no disk has to scan for
//! garbage. Hints for a disk that is down wait in bounded memory. A lost hint only delays space until the next full
//! scan. Collection waits for disks that are merely slow, so that they lose no hints.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cairn_storage_api::client::{DiskError, MAX_PIECES_PER_CALL};
use cairn_storage_base::timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, DiskState, GroupId};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::MaintenanceNode;

/// The most undelivered hints that a node keeps, in about 16 MiB.
const MAX_PENDING_HINTS: usize = 262_144;
/// How long one call may take before its hints count as undelivered.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The size and timeout of a call that delivers pending hints. Each hint may cost a busy disk a seek.
const RETRY_BATCH_LEN: usize = 256;
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How many disks are called concurrently.
const CONCURRENT_DISKS: usize = 16;

/// Sends a node's hints, and keeps the undelivered ones.
#[derive(Default)]
pub struct GarbageHintSender {
    pending: Mutex<PendingHints>,
    hints_available: Notify,
    /// When a disk last accepted pending hints.
    last_delivery: Mutex<Option<Instant>>,
    /// Held from listing the due chunks until their references are removed. Otherwise one command could remove what was
    /// listed for another, which would go on to chunks without hints.
    pub collection_lock: tokio::sync::Mutex<()>,
}

/// The undelivered hints of each disk. No set is empty.
#[derive(Default)]
struct PendingHints(HashMap<DiskId, BTreeSet<ChunkId>>);

impl PendingHints {
    /// Adds `ids`, drops the hints that exceed `limit` in all, and returns how many it dropped. They are taken from the
    /// longest backlog, so that a disk that stays down cannot crowd out one that is restarting.
    fn add_bounded(&mut self, disk: DiskId, ids: &[ChunkId], limit: usize) -> usize {
        for id in ids {
            self.0.entry(disk).or_default().insert(*id);
        }
        let excess = self.0.values().map(BTreeSet::len).sum::<usize>().saturating_sub(limit);
        for _ in 0..excess {
            self.0.values_mut().max_by_key(|backlog| backlog.len()).and_then(BTreeSet::pop_last);
        }
        self.0.retain(|_, backlog| !backlog.is_empty());
        excess
    }

    /// Returns the next hints of a disk, which stay pending.
    fn peek_batch(&self, disk: DiskId) -> Vec<ChunkId> {
        self.0.get(&disk).into_iter().flatten().take(RETRY_BATCH_LEN).copied().collect()
    }

    fn remove(&mut self, disk: DiskId, ids: &[ChunkId]) {
        let Some(backlog) = self.0.get_mut(&disk) else { return };
        for id in ids {
            backlog.remove(id);
        }
        if backlog.is_empty() {
            self.0.remove(&disk);
        }
    }
}

impl GarbageHintSender {
    /// Hints every piece that the chunks may have, on the disks that their rows name.
    pub async fn send_or_queue_hints(&self, node: &dyn MaintenanceNode, group: GroupId, hashes: &[[u8; 32]]) {
        let by_disk = pieces_by_disk(&node.client().map(), group, hashes);
        let send = |(disk, ids): (DiskId, Vec<ChunkId>)| async move {
            // A disk that has failed to take hints is left to `retry`, so that it does not slow down collection.
            let is_behind = self.pending.lock().0.contains_key(&disk);
            if is_behind || deliver_hints(node, disk, &ids, SEND_TIMEOUT).await.is_err() {
                let dropped = self.pending.lock().add_bounded(disk, &ids, MAX_PENDING_HINTS);
                metrics::counter!("cairn_garbage_hints_dropped_total").increment(dropped as u64);
                self.hints_available.notify_one();
            }
        };
        futures::stream::iter(by_disk).for_each_concurrent(CONCURRENT_DISKS, send).await;
    }

    /// Whether collection should wait, because disks that are up have a long backlog and are working through it.
    pub fn is_congested(&self, node: &dyn MaintenanceNode) -> bool {
        let is_draining = self.last_delivery.lock().is_some_and(|at| at.elapsed() < RETRY_TIMEOUT);
        let pending = self.pending.lock();
        let backlogs = pending.0.iter().filter(|(disk, _)| node.client().is_up(**disk)).map(|(_, ids)| ids.len());
        is_draining && backlogs.sum::<usize>() >= MAX_PENDING_HINTS / 8
    }

    /// Delivers pending hints once their disks respond. Runs until cancelled.
    pub async fn retry_pending_forever(&self, node: &dyn MaintenanceNode) {
        loop {
            if self.pending.lock().0.is_empty() {
                self.hints_available.notified().await;
            }
            tokio::time::sleep(timer::until_next_tick(RETRY_INTERVAL)).await;
            let map = node.client().map();
            self.pending.lock().0.retain(|disk, _| is_member(&map, *disk));
            let disks: Vec<DiskId> = self.pending.lock().0.keys().copied().collect();
            let flush = |disk: DiskId| async move {
                loop {
                    let ids = self.pending.lock().peek_batch(disk);
                    if ids.is_empty() || deliver_hints(node, disk, &ids, RETRY_TIMEOUT).await.is_err() {
                        break;
                    }
                    self.pending.lock().remove(disk, &ids);
                    *self.last_delivery.lock() = Some(Instant::now());
                }
            };
            futures::stream::iter(disks).for_each_concurrent(CONCURRENT_DISKS, flush).await;
        }
    }
}

fn is_member(map: &ClusterMap, disk: DiskId) -> bool {
    map.disk(disk).is_some_and(|entry| entry.state != DiskState::Removed)
}

/// Returns the pieces that each disk may have of the chunks, in all current and retiring forms.
fn pieces_by_disk(map: &ClusterMap, group: GroupId, hashes: &[[u8; 32]]) -> HashMap<DiskId, Vec<ChunkId>> {
    let mut by_disk: HashMap<DiskId, Vec<ChunkId>> = HashMap::new();
    for chunk in hashes.iter().map(|hash| ChunkId { group, hash: *hash }) {
        for (form, table) in map.layout.tables() {
            for (disk, position) in table.row_of(&chunk).assigned_and_leaving_disks() {
                by_disk.entry(disk).or_default().extend(chunk.piece_id(form, position));
            }
        }
    }
    by_disk.retain(|disk, _| is_member(map, *disk));
    by_disk
}

async fn deliver_hints(
    node: &dyn MaintenanceNode,
    disk: DiskId,
    ids: &[ChunkId],
    timeout: Duration,
) -> Result<(), DiskError> {
    let service = node.repair_disk(disk).ok_or_else(|| DiskError::Unavailable("the disk is down".to_owned()))?;
    for batch in ids.chunks(MAX_PIECES_PER_CALL) {
        let result = tokio::time::timeout(timeout, service.ranges()?.hint_garbage(batch.to_vec())).await;
        result
            .unwrap_or_else(|_| Err(DiskError::Unavailable("the call timed out".to_owned())))
            .inspect_err(|error| tracing::debug!(%disk, %error, "failed to send garbage hints; will retry"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{FakeRepairNode, disk_id};

    #[tokio::test(start_paused = true)]
    async fn a_hard_disk_gets_each_pending_hint_once_and_delays_collection_only_while_it_responds() {
        let fake = FakeRepairNode::with_one_row();
        let hints = GarbageHintSender::default();
        let disk = fake.disk(disk_id(1));
        *disk.time_per_hint.lock() = Duration::from_millis(8);
        let ids: Vec<_> =
            (0..40_000u32).map(|number| ChunkId::from_content(GroupId(1), &number.to_le_bytes())).collect();
        hints.pending.lock().add_bounded(disk_id(1), &ids, MAX_PENDING_HINTS);
        let observe = async {
            for (is_unresponsive, seconds, is_congested) in [(false, 10, true), (true, 20, false), (false, 330, false)]
            {
                *disk.is_unresponsive.lock() = is_unresponsive;
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                assert_eq!(hints.is_congested(&*fake), is_congested);
            }
        };
        tokio::select! {
            () = hints.retry_pending_forever(&*fake) => panic!("the task ended"),
            () = observe => assert_eq!((disk.hints.lock().len(), hints.pending.lock().0.len()), (ids.len(), 0)),
        }
    }

    #[test]
    fn pending_hints_are_bounded_and_shared_between_disks() {
        let ids: Vec<_> = (0..4).map(|number| ChunkId::from_content(GroupId(1), &[number])).collect();
        let mut pending = PendingHints::default();
        let disks = [1, 2, 3].map(|number| DiskId([number; 16]));
        assert_eq!(disks.map(|disk| pending.add_bounded(disk, &ids, 6)), [0, 2, 4]);
        assert_eq!(disks.map(|disk| pending.peek_batch(disk).len()), [2, 2, 2]);
        pending.remove(disks[0], &ids);
        assert!(!pending.0.contains_key(&disks[0]) && pending.0.len() == 2);
    }
}
