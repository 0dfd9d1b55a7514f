//! Protects transfers in progress from [early garbage collection](cairn_storage_api::meta::garbage). One task for each
//! group holds the manifests of downloads and touches the chunks of uploads, for all transfers at once.
//!
//! A short transfer costs no request. A long one costs only queries, unless its object is deleted or rounds are
//! passing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::garbage::{self, MAX_MANIFESTS_PER_REQUEST};
use cairn_storage_base::supervisor::tasks;
use cairn_storage_base::types::{ChunkId, GroupId, ManifestId};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::write::{ChunkSender, TouchTarget};

/// The interval between renewals, and the age from which a transfer counts as long. Several renewals may fail before
/// the four rounds have passed for which one protects.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// Renewals overlap, so that a disk that hangs until its timeout does not delay the touches of the others.
const MAX_CONCURRENT_RENEWALS: usize = 12;
/// A restore commits its chunks in later requests, so they are protected until none has arrived for this long.
const RESTORE_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The most such chunks in a group, which take about 16 MiB.
const MAX_RESTORED_CHUNKS: usize = 65_536;

pub(crate) enum ProtectedTransfer {
    Download(ManifestId),
    /// The chunks that an upload has written so far.
    Upload(Vec<TouchTarget>),
    /// A stored body that awaits its commit.
    Commit(NewBody),
}

/// The transfers of one group. The group's task runs for as long as this exists.
#[derive(Default)]
struct GroupTransfers {
    next_id: u64,
    transfers: HashMap<u64, (Instant, ProtectedTransfer)>,
    restored_chunks: Option<RestoredChunks>,
}

/// The uncommitted chunks of restores.
struct RestoredChunks {
    last_arrival: Instant,
    by_hash: BTreeMap<[u8; 32], TouchTarget>,
}

pub(crate) struct GcProtector {
    client: Client,
    writer: ChunkSender,
    groups: Mutex<HashMap<GroupId, GroupTransfers>>,
}

/// Protects one transfer from early garbage collection until it is dropped.
#[must_use]
pub struct GcProtection {
    protector: Arc<GcProtector>,
    group: GroupId,
    id: u64,
}

impl GcProtection {
    /// Adds a chunk to a [`ProtectedTransfer::Upload`].
    pub(crate) fn add_chunk(&self, chunk: TouchTarget) {
        let mut groups = self.protector.groups.lock();
        if let Some((_, ProtectedTransfer::Upload(chunks))) =
            groups.get_mut(&self.group).and_then(|it| it.transfers.get_mut(&self.id))
        {
            chunks.push(chunk);
        }
    }
}

impl Drop for GcProtection {
    fn drop(&mut self) {
        let _transfer =
            self.protector.groups.lock().get_mut(&self.group).and_then(|group| group.transfers.remove(&self.id));
    }
}

impl GcProtector {
    pub(crate) fn new(client: Client, writer: ChunkSender) -> Arc<Self> {
        Arc::new(Self { client, writer, groups: Mutex::default() })
    }

    pub(crate) fn protect(self: &Arc<Self>, group: GroupId, transfer: ProtectedTransfer) -> GcProtection {
        let now = Instant::now();
        let id = self.update_group_and_ensure_renewer(group, |group| {
            group.next_id += 1;
            group.transfers.insert(group.next_id, (now, transfer));
            group.next_id
        });
        GcProtection { protector: self.clone(), group, id }
    }

    pub(crate) fn protect_restored(self: &Arc<Self>, id: ChunkId, chunk: TouchTarget) {
        self.update_group_and_ensure_renewer(id.group, |group| {
            let mut chunks = group.restored_chunks.take().map(|restored| restored.by_hash).unwrap_or_default();
            if chunks.len() >= MAX_RESTORED_CHUNKS {
                chunks.pop_first();
            }
            chunks.insert(id.hash, chunk);
            group.restored_chunks = Some(RestoredChunks { last_arrival: Instant::now(), by_hash: chunks });
        });
    }

    /// Ends the protection of the restored chunks of a body that is about to be committed.
    pub(crate) fn release_restored(&self, group: GroupId, body: &NewBody) {
        if let NewBody::Chunks { chunks, .. } = body
            && let Some(restored) = self.groups.lock().get_mut(&group).and_then(|group| group.restored_chunks.as_mut())
        {
            for chunk in chunks {
                restored.by_hash.remove(&chunk.hash);
            }
        }
    }

    fn update_group_and_ensure_renewer<T>(
        self: &Arc<Self>,
        group: GroupId,
        change: impl FnOnce(&mut GroupTransfers) -> T,
    ) -> T {
        change(self.groups.lock().entry(group).or_insert_with(|| {
            tasks::TRANSFER_PROTECTION.spawn((Arc::downgrade(self), group), |(protector, group)| async move {
                let mut renewals = JoinSet::new();
                loop {
                    sleep(RENEW_INTERVAL).await;
                    let Some(protector) = protector.upgrade().filter(|it| !it.remove_if_idle(group)) else { return };
                    while renewals.try_join_next().is_some() {}
                    if renewals.len() < MAX_CONCURRENT_RENEWALS {
                        renewals.spawn(protector.renew_protection(group));
                    }
                }
            });
            GroupTransfers::default()
        }))
    }

    fn remove_if_idle(&self, id: GroupId) -> bool {
        let mut groups = self.groups.lock();
        let Some(group) = groups.get_mut(&id) else { return true };
        group
            .restored_chunks
            .take_if(|restored| restored.by_hash.is_empty() || restored.last_arrival.elapsed() >= RESTORE_IDLE_TIMEOUT);
        group.transfers.is_empty() && group.restored_chunks.is_none() && groups.remove(&id).is_some()
    }

    async fn renew_protection(self: Arc<Self>, group: GroupId) {
        let mut has_long_upload = false;
        let mut manifests = BTreeSet::new();
        if let Some(group) = self.groups.lock().get(&group) {
            has_long_upload = group.restored_chunks.is_some();
            for (_, transfer) in
                group.transfers.values().filter(|(started_at, _)| started_at.elapsed() >= RENEW_INTERVAL)
            {
                match transfer {
                    ProtectedTransfer::Download(manifest) => _ = manifests.insert(*manifest),
                    ProtectedTransfer::Upload(_) | ProtectedTransfer::Commit(_) => has_long_upload = true,
                }
            }
        }
        let manifests = Vec::from_iter(manifests);
        let holds = join_all(
            manifests.chunks(MAX_MANIFESTS_PER_REQUEST).map(|manifests| self.hold_manifests(group, manifests)),
        );
        let touches = async {
            // While rounds pass, the query also keeps the round of short uploads fresh.
            if (has_long_upload || self.writer.gc_rounds.cached_rounds(group).is_active())
                && self
                    .writer
                    .gc_rounds
                    .fetch_and_cache_state(group, Vec::new())
                    .await
                    .ok()
                    .is_none_or(|state| state.rounds.is_active())
            {
                self.writer.touch_likely_pieces(&self.uploaded_chunks(group)).await;
            }
        };
        tokio::join!(holds, touches);
    }

    async fn hold_manifests(&self, group: GroupId, manifests: &[ManifestId]) {
        let Ok(state) = self.writer.gc_rounds.fetch_and_cache_state(group, manifests.to_vec()).await else { return };
        // An append makes a manifest part of another. It never shows as deleted then, but goes with that one.
        let manifests = if state.rounds.is_active() { manifests.to_vec() } else { state.deleted };
        let count = manifests.len() as u64;
        if count > 0 && matches!(self.client.submit(group, garbage::Hold { manifests }).await, Ok(Ok(()))) {
            metrics::counter!("cairn_gc_holds_total").increment(count);
        }
    }

    fn uploaded_chunks(&self, id: GroupId) -> Vec<TouchTarget> {
        let mut chunks = Vec::new();
        let mut bodies = Vec::new();
        if let Some(group) = self.groups.lock().get(&id) {
            chunks.extend(group.restored_chunks.iter().flat_map(|restored| restored.by_hash.values()).cloned());
            for (_, transfer) in group.transfers.values() {
                match transfer {
                    ProtectedTransfer::Download(_) => {}
                    ProtectedTransfer::Upload(written) => chunks.extend_from_slice(written),
                    ProtectedTransfer::Commit(body) => bodies.push(body.clone()),
                }
            }
        }
        chunks.extend(bodies.iter().flat_map(|body| self.writer.build_touch_targets(id, body)));
        chunks
    }
}
