//! Renews the protection of an upload's chunks from garbage collection (a touch), wherever they are now: rebalancing and
//! conversion may have replaced the pieces that the upload wrote.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_base::request_context::Timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Form, Grace, GroupId};
use futures::stream::StreamExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::copies::DOWN_DISK_TIMEOUT;
use super::naming::{self, MAX_NAMED_DISKS, Piece, Placed, name_disks};
use super::{Writer, Written};
use crate::cipher::sealed_len;
use crate::quorum::Durability;
use crate::since::Since;

/// Maximum number of pieces in one call.
const TOUCH_BATCH: usize = 1_024;

/// Maximum number of disks that are asked concurrently.
const CONCURRENT_TOUCHES: usize = 32;

/// How long a commit waits for further disks once all its chunks have a quorum. It must follow within two rounds.
const STRAGGLER_WAIT: Duration = Duration::from_secs(2);

/// A chunk whose pieces are to be touched.
#[derive(Clone)]
pub(crate) struct Sought {
    pub(super) id: ChunkId,
    /// The chunk's stored length, or an upper bound of it.
    pub(super) len: u32,
    /// The pieces that are believed to exist.
    pub(super) recorded: Vec<Piece>,
}

impl Sought {
    /// Returns the forms that the chunk may have, the current one first.
    fn forms(&self, map: &ClusterMap) -> Vec<Form> {
        let applies = |form: &Form| !matches!(form, Form::Shards(scheme) if !scheme.applies_to(self.len));
        let forms: Vec<Form> = map.layout.tables().map(|(form, _)| form).filter(applies).collect();
        if forms.is_empty() { vec![Form::Copies] } else { forms }
    }

    /// Returns the recorded pieces, and those that the chunk's rows name.
    fn likely(&self, map: &ClusterMap) -> Vec<Piece> {
        let mut pieces = self.recorded.clone();
        for form in self.forms(map) {
            let holders = map.layout.table(form).into_iter().flat_map(|table| table.row_of(&self.id).holders());
            pieces.extend(holders.filter_map(|(disk, position)| Some((disk, self.id.piece(form, position)?))));
        }
        pieces
    }

    /// Returns the ids of all pieces that the chunk may have.
    fn all_pieces(&self, map: &ClusterMap) -> Vec<ChunkId> {
        let pieces = |form| match form {
            Form::Copies => vec![self.id],
            Form::Shards(scheme) => scheme.shards().map(|shard| self.id.with_shard(shard)).collect(),
        };
        self.forms(map).into_iter().flat_map(pieces).collect()
    }

    /// Returns the form in which `touched` makes the chunk most durable. Pieces of different forms never add up.
    fn best_form(&self, map: &ClusterMap, touched: &[Piece]) -> (Durability, Form) {
        let forms = self.forms(map).into_iter().rev().map(|form| (naming::durability(map, form, touched), form));
        forms.max_by_key(|(durability, _)| *durability).unwrap_or((Durability::Insufficient, Form::Copies))
    }
}

/// Pieces to touch on one disk, each with the index of its chunk.
type Batch = Vec<(usize, ChunkId)>;

fn by_disk(pieces: impl Iterator<Item = (usize, Vec<Piece>)>) -> BTreeMap<DiskId, Batch> {
    let mut batches: BTreeMap<DiskId, Batch> = BTreeMap::new();
    for (chunk, mut pieces) in pieces {
        pieces.sort_unstable();
        pieces.dedup();
        pieces.into_iter().for_each(|(disk, id)| batches.entry(disk).or_default().push((chunk, id)));
    }
    batches
}

/// The results of the touches so far.
struct Touched {
    /// The pieces that exist, for each chunk.
    pieces: Vec<Vec<Piece>>,
    /// The disks that did not respond, and are not asked again.
    failed: HashSet<DiskId>,
}

impl Touched {
    fn new(chunks: usize) -> Self {
        Self { pieces: vec![Vec::new(); chunks], failed: HashSet::new() }
    }

    /// Returns the indexes of the chunks that lack a full quorum.
    fn lacking(&self, map: &ClusterMap, chunks: &[Sought]) -> Vec<usize> {
        let lacks = |at: &usize| chunks[*at].best_form(map, &self.pieces[*at]).0 != Durability::Sufficient;
        (0..chunks.len()).filter(lacks).collect()
    }
}

impl Writer {
    /// Returns the interval at which an upload calls [`Writer::keep`], in milliseconds.
    pub(crate) fn touch_interval_ms(&self) -> u64 {
        Grace(self.client.map().settings.gc_grace_ms()).touch_every_ms()
    }

    /// Touches an ongoing upload's chunks in the background. This is best effort, so the chunks' age that is reported
    /// at commit still counts from when they were written.
    pub(crate) fn keep<'a>(&self, chunks: impl Iterator<Item = &'a Written>) -> JoinHandle<()> {
        let (writer, chunks): (_, Vec<Sought>) = (self.clone(), chunks.map(Written::sought).collect());
        tokio::spawn(async move { writer.touch_likely(&chunks).await })
    }

    /// Touches the pieces of `chunks` on the disks that probably have them.
    pub(crate) async fn touch_likely(&self, chunks: &[Sought]) {
        let map = self.client.map();
        let batches = by_disk(chunks.iter().map(|chunk| chunk.likely(&map)).enumerate());
        self.touch_all(&map, batches.into_iter(), &mut Touched::new(chunks.len()), None).await;
    }

    /// Touches a body's chunks, and updates their disks, age and round; see `DataPath::retouch`.
    pub(crate) async fn retouch(&self, group: GroupId, body: &mut NewBody) -> Result<Since, S3Error> {
        let sought = self.chunks_of(group, body);
        let NewBody::Chunks { disks, acknowledged, homes, oldest_touch_age_ms, round, is_pending, .. } = body else {
            return Ok(Since::now());
        };
        metrics::counter!("cairn_gc_retouches_total").increment(1);
        // Both must be read before the touches.
        let (current, began) = (self.rounds.fetch(group, Vec::new()).await?.rounds.current, Since::now());
        (*disks, *acknowledged, *homes) = name_disks(&self.find_and_touch(self.client.map(), &sought).await?);
        (*oldest_touch_age_ms, *round, *is_pending) = (0, current, false);
        Ok(began)
    }

    pub(crate) fn chunks_of(&self, group: GroupId, body: &NewBody) -> Vec<Sought> {
        let NewBody::Chunks { chunks, disks, acknowledged, .. } = body else { return Vec::new() };
        let map = self.client.map();
        let mut sought = Vec::with_capacity(chunks.len());
        for (at, chunk) in chunks.iter().enumerate() {
            let (id, bits) = (ChunkId { group, hash: chunk.hash }, acknowledged.get(at).copied().unwrap_or(0));
            let named = disks.iter().take(MAX_NAMED_DISKS).enumerate().filter(|(place, _)| bits >> place & 1 == 1);
            let holders = named.map(|(_, disk)| *disk).chain(naming::assigned(&map, self.place, &id, Form::Copies));
            // The body does not say whether it is encrypted.
            let sealed = u32::try_from(sealed_len(chunk.len as usize)).unwrap_or(u32::MAX);
            let len = chunk.compressed_len.map_or(sealed, u32::from);
            sought.push(Sought { id, len, recorded: holders.map(|disk| (disk, id)).collect() });
        }
        sought
    }

    /// Touches a quorum of each chunk's pieces in some form, and returns their disks. Tries the likely disks first, then
    /// all others. Fails with `ServiceUnavailable` if a chunk has no quorum.
    pub(super) async fn find_and_touch(
        &self,
        mut map: Arc<ClusterMap>,
        chunks: &[Sought],
    ) -> Result<Vec<Placed>, S3Error> {
        let mut touched = Touched::new(chunks.len());
        let batches = by_disk(chunks.iter().map(|chunk| chunk.likely(&map)).enumerate());
        self.touch_all(&map, batches.into_iter(), &mut touched, Some(chunks)).await;
        let mut lacking = touched.lacking(&map, chunks);
        if !lacking.is_empty() && map.layout.uses_ranges() {
            // The map may be stale, or conversion may have stored and released pieces between two of the touches.
            map = timeout(self.timeout, self.client.refreshed_map()).await.unwrap_or(map);
            let batches = by_disk(lacking.iter().map(|at| (*at, chunks[*at].likely(&map))));
            self.touch_all(&map, batches.into_iter(), &mut touched, Some(chunks)).await;
            lacking = touched.lacking(&map, chunks);
        }
        let mut batch = Batch::new();
        for at in lacking {
            batch.extend(chunks[at].all_pieces(&map).into_iter().map(|id| (at, id)));
        }
        let disks: Vec<DiskId> = map.disks.iter().map(|disk| disk.id).collect();
        self.touch_all(&map, disks.into_iter().map(move |disk| (disk, batch.clone())), &mut touched, Some(chunks))
            .await;

        let mut placed = Vec::with_capacity(chunks.len());
        for (chunk, pieces) in chunks.iter().zip(&touched.pieces) {
            let (durability, form) = chunk.best_form(&map, pieces);
            if durability == Durability::Insufficient {
                tracing::warn!(chunk = %chunk.id, "too few copies or shards of an upload's chunk remain to commit it");
                return Err(Code::ServiceUnavailable.into());
            }
            placed.push((naming::holding(&map, form, pieces), naming::assigned(&map, self.place, &chunk.id, form)));
        }
        Ok(placed)
    }

    /// Touches pieces on their disks, and records the results. Leaves out slow disks if all `needed` chunks have a quorum.
    async fn touch_all(
        &self,
        map: &ClusterMap,
        mut batches: impl Iterator<Item = (DiskId, Batch)>,
        touched: &mut Touched,
        needed: Option<&[Sought]>,
    ) {
        let mut calls = futures::stream::FuturesUnordered::new();
        loop {
            while calls.len() < CONCURRENT_TOUCHES
                && let Some((disk, batch)) = batches.next()
            {
                if !batch.is_empty() && naming::exists(map, disk) && !touched.failed.contains(&disk) {
                    calls.push(async move { (disk, self.touch(disk, &batch).await, batch) });
                }
            }
            let (disk, there, batch) = match timeout(STRAGGLER_WAIT, calls.next()).await {
                Ok(Some(response)) => response,
                Err(_) if needed.is_none_or(|chunks| !touched.lacking(map, chunks).is_empty()) => continue,
                Ok(None) | Err(_) => return,
            };
            if there.len() < batch.len() {
                touched.failed.insert(disk);
            }
            for ((chunk, id), is_there) in batch.into_iter().zip(there) {
                // A piece that an earlier round touched may have been released since.
                touched.pieces[chunk].retain(|piece| *piece != (disk, id));
                touched.pieces[chunk].extend(is_there.then_some((disk, id)));
            }
        }
    }

    /// Touches pieces on one disk, and returns for each whether the disk has it. The list ends early if a call fails.
    async fn touch(&self, disk: DiskId, pieces: &[(usize, ChunkId)]) -> Vec<bool> {
        let mut there = Vec::with_capacity(pieces.len());
        let Some(service) = self.client.disk(disk) else { return there };
        let limit = if self.client.is_up(disk) { self.timeout } else { self.timeout.min(DOWN_DISK_TIMEOUT) };
        for batch in pieces.chunks(TOUCH_BATCH) {
            let ids = batch.iter().map(|(_, id)| *id).collect();
            let _timer = Timer::disk(disk);
            match timeout(limit, service.touch(ids)).await {
                Ok(Ok(response)) if response.len() == batch.len() => there.extend(response),
                _ => break,
            }
        }
        there
    }
}
