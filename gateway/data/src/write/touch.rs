//! Renews the protection of an upload's chunks from garbage collection (a touch), wherever they are now: rebalancing
//! and conversion may have replaced the pieces that the upload wrote.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_base::request_context::PhaseTimer;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, GcGrace, GroupId, StorageForm};
use futures::stream::StreamExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::copies::DOWN_DISK_TIMEOUT;
use super::locations::{self, AckedPlacement, MAX_LISTED_DISKS, PieceOnDisk, encode_disk_masks};
use super::{ChunkSender, WrittenChunk};
use crate::age_timer::AgeTimer;
use crate::cipher::encrypted_len;
use crate::quorum::Durability;

/// Maximum number of pieces in one call.
const MAX_TOUCH_BATCH: usize = 1_024;

/// Maximum number of disks that are contacted concurrently.
const MAX_CONCURRENT_TOUCHES: usize = 32;

/// How long a commit waits for further disks once all its chunks have a quorum. It must follow within two rounds.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(2);

/// A chunk whose pieces are to be touched.
#[derive(Clone)]
pub(crate) struct TouchTarget {
    pub(super) id: ChunkId,
    /// The chunk's stored length, or an upper bound of it.
    pub(super) len: u32,
    /// The pieces that are believed to exist.
    pub(super) recorded_pieces: Vec<PieceOnDisk>,
}

impl TouchTarget {
    /// Returns the forms that the chunk may have, the current one first.
    fn possible_forms(&self, map: &ClusterMap) -> Vec<StorageForm> {
        let applies = |form: &StorageForm| !matches!(form, StorageForm::Shards(scheme) if !scheme.is_long_enough_to_shard(self.len));
        let forms: Vec<StorageForm> = map.layout.tables().map(|(form, _)| form).filter(applies).collect();
        if forms.is_empty() { vec![StorageForm::Copies] } else { forms }
    }

    /// Returns the recorded pieces, and those that the chunk's rows name.
    fn likely_pieces(&self, map: &ClusterMap) -> Vec<PieceOnDisk> {
        let mut pieces = self.recorded_pieces.clone();
        for form in self.possible_forms(map) {
            let holders = map
                .layout
                .table(form)
                .into_iter()
                .flat_map(|table| table.row_of(&self.id).assigned_and_leaving_disks());
            pieces.extend(holders.filter_map(|(disk, position)| Some((disk, self.id.piece_id(form, position)?))));
        }
        pieces
    }

    /// Returns the ids of all pieces that the chunk may have.
    fn all_piece_ids(&self, map: &ClusterMap) -> Vec<ChunkId> {
        let pieces = |form| match form {
            StorageForm::Copies => vec![self.id],
            StorageForm::Shards(scheme) => scheme.shards().map(|shard| self.id.with_shard(shard)).collect(),
        };
        self.possible_forms(map).into_iter().flat_map(pieces).collect()
    }

    /// Returns the form in which `touched` makes the chunk most durable. Pieces of different forms never add up.
    fn most_durable_form(&self, map: &ClusterMap, touched: &[PieceOnDisk]) -> (Durability, StorageForm) {
        let forms = self
            .possible_forms(map)
            .into_iter()
            .rev()
            .map(|form| (locations::durability_in_form(map, form, touched), form));
        forms.max_by_key(|(durability, _)| *durability).unwrap_or((Durability::Insufficient, StorageForm::Copies))
    }
}

/// Pieces to touch on one disk, each with the index of its chunk.
type TouchBatch = Vec<(usize, ChunkId)>;

fn group_by_disk(pieces: impl Iterator<Item = (usize, Vec<PieceOnDisk>)>) -> BTreeMap<DiskId, TouchBatch> {
    let mut batches: BTreeMap<DiskId, TouchBatch> = BTreeMap::new();
    for (chunk, mut pieces) in pieces {
        pieces.sort_unstable();
        pieces.dedup();
        pieces.into_iter().for_each(|(disk, id)| batches.entry(disk).or_default().push((chunk, id)));
    }
    batches
}

/// The results of the touches so far.
struct TouchResults {
    /// The pieces that exist, for each chunk.
    pieces: Vec<Vec<PieceOnDisk>>,
    /// The disks that did not respond, and are not tried again.
    failed_disks: HashSet<DiskId>,
}

impl TouchResults {
    fn new(chunks: usize) -> Self {
        Self { pieces: vec![Vec::new(); chunks], failed_disks: HashSet::new() }
    }

    /// Returns the indexes of the chunks that lack a full quorum.
    fn chunks_without_quorum(&self, map: &ClusterMap, chunks: &[TouchTarget]) -> Vec<usize> {
        let lacks = |at: &usize| chunks[*at].most_durable_form(map, &self.pieces[*at]).0 != Durability::Sufficient;
        (0..chunks.len()).filter(lacks).collect()
    }
}

impl ChunkSender {
    /// Returns the interval at which an upload calls [`ChunkSender::spawn_touch`], in milliseconds.
    pub(crate) fn touch_interval_ms(&self) -> u64 {
        GcGrace(self.client.map().settings.gc_grace_ms()).touch_interval_ms()
    }

    /// Touches an ongoing upload's chunks in the background. This is best effort, so the chunks' age that is reported
    /// at commit still counts from when they were written.
    pub(crate) fn spawn_touch<'a>(&self, chunks: impl Iterator<Item = &'a WrittenChunk>) -> JoinHandle<()> {
        let writer = self.clone();
        let chunks: Vec<TouchTarget> = chunks.map(WrittenChunk::to_touch_target).collect();
        runtime::spawn(async move { writer.touch_likely_pieces(&chunks).await })
    }

    /// Touches the pieces of `chunks` on the disks that probably have them.
    pub(crate) async fn touch_likely_pieces(&self, chunks: &[TouchTarget]) {
        let map = self.client.map();
        let batches = group_by_disk(chunks.iter().map(|chunk| chunk.likely_pieces(&map)).enumerate());
        self.touch_batches(&map, batches.into_iter(), &mut TouchResults::new(chunks.len()), None).await;
    }

    /// Touches a body's chunks, and updates their disks, age and round; see `DataPath::retouch_chunks`.
    pub(crate) async fn retouch_chunks_and_update_body(
        &self,
        group: GroupId,
        body: &mut NewBody,
    ) -> Result<AgeTimer, S3Error> {
        let targets = self.build_touch_targets(group, body);
        let NewBody::Chunks { disks, acknowledged, homes: assigned, oldest_touch_age_ms, round, is_pending, .. } = body
        else {
            return Ok(AgeTimer::start());
        };
        metrics::counter!("cairn_gc_retouches_total").increment(1);
        // Both must be read before the touches.
        let current_round = self.gc_rounds.fetch_and_cache_state(group, Vec::new()).await?.rounds.current;
        let age_timer = AgeTimer::start();
        let masks = encode_disk_masks(&self.find_and_touch_quorums(self.client.map(), &targets).await?);
        *disks = masks.disks;
        *acknowledged = masks.acknowledged;
        *assigned = masks.assigned;
        *oldest_touch_age_ms = 0;
        *round = current_round;
        *is_pending = false;
        Ok(age_timer)
    }

    pub(crate) fn build_touch_targets(&self, group: GroupId, body: &NewBody) -> Vec<TouchTarget> {
        let NewBody::Chunks { chunks, disks, acknowledged, .. } = body else { return Vec::new() };
        let map = self.client.map();
        let mut targets = Vec::with_capacity(chunks.len());
        for (at, chunk) in chunks.iter().enumerate() {
            let id = ChunkId { group, hash: chunk.hash };
            let bits = acknowledged.get(at).copied().unwrap_or(0);
            let listed = disks.iter().take(MAX_LISTED_DISKS).enumerate().filter(|(bit, _)| bits >> bit & 1 == 1);
            let holders = listed.map(|(_, disk)| *disk).chain(locations::assigned_disks(
                &map,
                self.placement_fn,
                &id,
                StorageForm::Copies,
            ));
            // The body does not say whether it is encrypted.
            let max_stored_len = u32::try_from(encrypted_len(chunk.len as usize)).unwrap_or(u32::MAX);
            let len = chunk.compressed_len.map_or(max_stored_len, u32::from);
            targets.push(TouchTarget { id, len, recorded_pieces: holders.map(|disk| (disk, id)).collect() });
        }
        targets
    }

    /// Touches a quorum of each chunk's pieces in some form, and returns their disks. Tries the likely disks first,
    /// then all others. Fails with `ServiceUnavailable` if a chunk has no quorum.
    pub(super) async fn find_and_touch_quorums(
        &self,
        mut map: Arc<ClusterMap>,
        chunks: &[TouchTarget],
    ) -> Result<Vec<AckedPlacement>, S3Error> {
        let mut touched = TouchResults::new(chunks.len());
        let batches = group_by_disk(chunks.iter().map(|chunk| chunk.likely_pieces(&map)).enumerate());
        self.touch_batches(&map, batches.into_iter(), &mut touched, Some(chunks)).await;
        let mut lacking = touched.chunks_without_quorum(&map, chunks);
        if !lacking.is_empty() && map.layout.uses_ranges() {
            // The map may be stale, or conversion may have stored and released pieces between two of the touches.
            map = timeout(self.disk_timeout, self.client.refresh_map()).await.unwrap_or(map);
            let batches = group_by_disk(lacking.iter().map(|at| (*at, chunks[*at].likely_pieces(&map))));
            self.touch_batches(&map, batches.into_iter(), &mut touched, Some(chunks)).await;
            lacking = touched.chunks_without_quorum(&map, chunks);
        }
        let mut batch = TouchBatch::new();
        for at in lacking {
            batch.extend(chunks[at].all_piece_ids(&map).into_iter().map(|id| (at, id)));
        }
        let disks: Vec<DiskId> = map.disks.iter().map(|disk| disk.id).collect();
        self.touch_batches(&map, disks.into_iter().map(move |disk| (disk, batch.clone())), &mut touched, Some(chunks))
            .await;

        let mut placements = Vec::with_capacity(chunks.len());
        for (chunk, pieces) in chunks.iter().zip(&touched.pieces) {
            let (durability, form) = chunk.most_durable_form(&map, pieces);
            if durability == Durability::Insufficient {
                tracing::warn!(chunk = %chunk.id, "too few copies or shards of an upload's chunk remain to commit it");
                return Err(Code::ServiceUnavailable.into());
            }
            placements.push(AckedPlacement {
                acknowledged: locations::disks_with_piece(&map, form, pieces),
                assigned: locations::assigned_disks(&map, self.placement_fn, &chunk.id, form),
            });
        }
        Ok(placements)
    }

    /// Touches pieces on their disks, and records the results. Leaves out slow disks if all `required_chunks` chunks
    /// have a quorum.
    async fn touch_batches(
        &self,
        map: &ClusterMap,
        mut batches: impl Iterator<Item = (DiskId, TouchBatch)>,
        touched: &mut TouchResults,
        required_chunks: Option<&[TouchTarget]>,
    ) {
        let mut calls = futures::stream::FuturesUnordered::new();
        loop {
            while calls.len() < MAX_CONCURRENT_TOUCHES
                && let Some((disk, batch)) = batches.next()
            {
                if !batch.is_empty() && locations::is_member_disk(map, disk) && !touched.failed_disks.contains(&disk) {
                    calls.push(async move { (disk, self.touch_on_disk(disk, &batch).await, batch) });
                }
            }
            let (disk, present, batch) = match timeout(STRAGGLER_TIMEOUT, calls.next()).await {
                Ok(Some(response)) => response,
                Err(_)
                    if required_chunks.is_none_or(|chunks| !touched.chunks_without_quorum(map, chunks).is_empty()) =>
                {
                    continue;
                }
                Ok(None) | Err(_) => return,
            };
            if present.len() < batch.len() {
                touched.failed_disks.insert(disk);
            }
            for ((chunk, id), is_present) in batch.into_iter().zip(present) {
                // A piece that an earlier round touched may have been released since.
                touched.pieces[chunk].retain(|piece| *piece != (disk, id));
                touched.pieces[chunk].extend(is_present.then_some((disk, id)));
            }
        }
    }

    /// Touches pieces on one disk, and returns for each whether the disk has it. The list ends early if a call fails.
    async fn touch_on_disk(&self, disk: DiskId, pieces: &[(usize, ChunkId)]) -> Vec<bool> {
        let mut present = Vec::with_capacity(pieces.len());
        let Some(service) = self.client.disk_service(disk) else { return present };
        let touch_timeout =
            if self.client.is_up(disk) { self.disk_timeout } else { self.disk_timeout.min(DOWN_DISK_TIMEOUT) };
        for batch in pieces.chunks(MAX_TOUCH_BATCH) {
            let ids = batch.iter().map(|(_, id)| *id).collect();
            let _timer = PhaseTimer::start_disk_call(disk);
            match timeout(touch_timeout, service.touch(ids)).await {
                Ok(Ok(response)) if response.len() == batch.len() => present.extend(response),
                _ => break,
            }
        }
        present
    }
}
