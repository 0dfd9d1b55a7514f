//! The read path: finds the form in which a chunk is stored, and reads a range of it.
//!
//! Each disk verifies the ranges that it returns; this module also checks their lengths.
//!
//! A read tries the current form, copies and retiring schemes, then a newer cluster map, and then all disks. It prefers
//! a local copy, which saves the network, unless `load` finds another much quicker. The cost is that a hot chunk
//! occupies the page cache of each node that serves it.

mod ahead;
mod compressed;
mod copies;
mod findings;
#[cfg(test)]
mod flow_test;
mod holders;
mod latency;
mod load;
mod shards;
mod stream;
mod window;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::restore::{AwaitedChunks, awaited_chunks};
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::request_context::Timer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, Form};
use cairn_storage_erasure::locate::{Located, Search, locate};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use self::ahead::Sweeper;
use self::findings::Findings;
use self::holders::{Reach, forms_to_try};
use self::load::DiskLoads;
use self::shards::HedgeAllowance;
pub(crate) use self::stream::ChunkStream;
use self::window::ReadHistory;
use crate::cipher::{DataKey, PLAINTEXT_PER_SEGMENT, SEGMENT, sealed_len};
use crate::error::ReadError;
use crate::protection::Protector;
use crate::recent::RecentChunks;
use crate::repair_reports::RepairReporter;
use crate::response_budget::ResponseBudget;
use crate::settings::{DataSettings, PlacementFn};
use crate::slow_disks::SlowDisks;

/// How long a failed read waits to learn whether a restore awaits its chunk.
const RESTORE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent hedged reads, which are duplicate requests to another disk when the first is slow. If
/// all disks are slow, more duplicates would only slow them further. A long read counts once per MiB.
const MAX_HEDGED: usize = 16;

/// Maximum attempts to read one range from a busy disk.
const BUSY_ATTEMPTS: u32 = 4;
/// The delay before the first retry of a read on a busy disk.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// A range within a chunk of `len` bytes. A stream counts the object's bytes, and [`Reader::fetch`] the stored ones,
/// which differ for an encrypted or compressed chunk.
struct Unit {
    id: ChunkId,
    range: Range<u32>,
    len: u32,
}

/// The form in which a stream last found a chunk that is long enough to be coded. An object's chunks are usually in the
/// same form, so it is tried first.
#[derive(Default)]
struct LastForm(Mutex<Option<Form>>);

/// Reads chunks from disks.
pub(crate) struct Reader {
    client: Client,
    place: PlacementFn,
    settings: DataSettings,
    notes: RepairReporter,
    protector: Arc<Protector>,
    budget: Arc<ResponseBudget>,
    sweeper: Arc<Sweeper>,
    /// Each stream holds a clone, which counts them.
    streams: Arc<()>,
    /// Counts the streams that hold reads and are not slow, in the same way.
    sharers: Arc<()>,
    /// The latest history of such a stream.
    recent_history: Mutex<ReadHistory>,
    loads: DiskLoads,
    slow: SlowDisks,
    hedges: Semaphore,
    shard_hedges: HedgeAllowance,
    pub(super) recent: RecentChunks,
}

impl Reader {
    pub(super) fn new(
        client: Client,
        place: PlacementFn,
        settings: DataSettings,
        budget: Arc<ResponseBudget>,
        protector: Arc<Protector>,
    ) -> Self {
        Self {
            notes: RepairReporter::new(client.clone()),
            sweeper: Sweeper::new(budget.clone()),
            streams: Arc::default(),
            sharers: Arc::default(),
            recent_history: Mutex::default(),
            loads: DiskLoads::default(),
            slow: SlowDisks::default(),
            hedges: Semaphore::new(MAX_HEDGED),
            shard_hedges: HedgeAllowance::new(),
            recent: RecentChunks::new(settings.recent_bytes),
            client,
            place,
            settings,
            budget,
            protector,
        }
    }

    /// Reads a range of a chunk's stored bytes, from whichever form has them.
    async fn fetch(&self, unit: &Unit, last_form: &LastForm) -> Result<Vec<Bytes>, ReadError> {
        if let Some(pieces) = self.recent.read(&unit.id, unit.len, &unit.range) {
            metrics::counter!("cairn_recent_chunk_reads_total").increment(1);
            return Ok(pieces);
        }
        let (map, findings) = (self.client.map(), Findings::default());
        let result = match self.read_any_form(&map, unit, last_form, Reach::Likely, &findings).await {
            Some(pieces) => Ok(pieces),
            None => Box::pin(self.search(map, unit, last_form, &findings)).await,
        };
        if let Some(known) = findings.repair().filter(|_| !matches!(result, Err(ReadError::NotRestored))) {
            self.notes.bad(unit.id, known);
        }
        if let Ok(pieces) = &result {
            self.recent.note_miss(unit.id, unit.len, unit.range.start, pieces);
        }
        result
    }

    /// Tries each form that the chunk may have under `map`.
    async fn read_any_form(
        &self,
        map: &ClusterMap,
        unit: &Unit,
        last_form: &LastForm,
        reach: Reach<'_>,
        findings: &Findings,
    ) -> Option<Vec<Bytes>> {
        if !holders::may_be_coded(&map.layout, unit.len) {
            return self.read_copies(map, unit, reach, findings).await;
        }
        let (first, current) = (*last_form.0.lock(), map.layout.form_for(unit.len));
        for form in forms_to_try(&map.layout, unit.len, first) {
            if form == current {
                // Conversion may have stored the pieces that an earlier attempt missed.
                findings.excuse_missing();
            }
            let pieces = match form {
                Form::Copies => self.read_copies(map, unit, reach, findings).await,
                Form::Shards(scheme) => Box::pin(self.read_shards(map, unit, scheme, reach, findings)).await,
            };
            if pieces.is_some() {
                *last_form.0.lock() = Some(form);
                if form != current {
                    findings.excuse_missing();
                }
                return pieces;
            }
            if findings.is_out_of_memory() {
                break;
            }
        }
        None
    }

    /// Continues a read that failed under `stale`: under a newer cluster map if there is one, then on all disks.
    async fn search(
        &self,
        stale: Arc<ClusterMap>,
        unit: &Unit,
        last_form: &LastForm,
        findings: &Findings,
    ) -> Result<Vec<Bytes>, ReadError> {
        if findings.is_out_of_memory() {
            return Err(ReadError::Busy);
        }
        let limit = self.settings.disk_timeout;
        let map = timeout(limit, self.client.refreshed_map()).await.unwrap_or_else(|_| self.client.map());
        let may_be_coded = holders::may_be_coded(&map.layout, unit.len);
        // A copy may have moved from a disk that was asked late to one that was asked early.
        let may_have_moved = !may_be_coded && map.layout.uses_ranges() && !findings.may_come_back();
        if map.epoch != stale.epoch || may_have_moved {
            findings.restart();
            if let Some(pieces) = self.read_any_form(&map, unit, last_form, Reach::Likely, findings).await {
                return Ok(pieces);
            }
        }
        // A chunk that can only be in copies has been sought on all disks already.
        if may_be_coded && !findings.is_out_of_memory() {
            findings.restart();
            let located = timeout(limit, locate(&self.client, &map, &[unit.id], Search::Everywhere)).await;
            let located: Option<Located> = located.ok().and_then(|mut located| located.pop());
            if located.as_ref().is_none_or(|located| !located.unreachable.is_empty()) {
                findings.note_unreachable();
            }
            let located = located.unwrap_or_default();
            if let Some(pieces) = self.read_any_form(&map, unit, last_form, Reach::Located(&located), findings).await {
                return Ok(pieces);
            }
        }
        let error = findings.error();
        let awaited = timeout(RESTORE_QUERY_TIMEOUT, awaited_chunks(&self.client, unit.id.group, vec![unit.id.hash]));
        if !matches!(error, ReadError::Busy)
            && let Ok(Ok(awaited)) = awaited.await
        {
            let is_lost = matches!(error, ReadError::Lost);
            if awaited.contains(&unit.id.hash) || is_lost && awaited == AwaitedChunks::Unknown {
                return Err(ReadError::NotRestored);
            }
            if is_lost && awaited != AwaitedChunks::NoRestore {
                // The chunk may have arrived since the search.
                findings.restart();
                if let Some(pieces) = self.read_any_form(&map, unit, last_form, Reach::Likely, findings).await {
                    return Ok(pieces);
                }
            }
        }
        tracing::error!(chunk = %unit.id, %error, "failed to read a chunk from any disk");
        Err(error)
    }

    /// Reads a range of an encrypted chunk with [`Reader::fetch`], and decrypts it. The range refers to the plaintext.
    async fn fetch_sealed(&self, unit: Unit, key: &DataKey, last_form: &LastForm) -> Result<Vec<Bytes>, ReadError> {
        let (start, end) = (unit.range.start as usize, unit.range.end as usize);
        let first = start / PLAINTEXT_PER_SEGMENT;
        let len = sealed_len(unit.len as usize);
        let sealed = [first * SEGMENT, (end.div_ceil(PLAINTEXT_PER_SEGMENT) * SEGMENT).min(len), len];
        let [from, to, len] = sealed.map(|at| u32::try_from(at).unwrap_or(u32::MAX));
        let segments = self.fetch(&Unit { id: unit.id, range: from..to, len }, last_form).await?;
        let mut texts = key.open_segments(first, segments).inspect_err(|error| {
            tracing::error!(chunk = %unit.id, %error, "failed to decrypt a chunk");
        })?;
        let mut at = first * PLAINTEXT_PER_SEGMENT;
        for text in &mut texts {
            let wanted = start.saturating_sub(at).min(text.len())..end.saturating_sub(at).min(text.len());
            at += text.len();
            // Copy a small slice, so that it does not keep the whole buffer alive.
            let is_most = wanted.len() > text.len() / 2;
            *text = if is_most { text.slice(wanted) } else { Bytes::copy_from_slice(&text[wanted]) };
        }
        Ok(texts)
    }

    /// Reads a range of a copy or shard from one disk, retrying while the disk is busy.
    async fn read_with_retries(&self, disk: DiskId, id: ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let mut attempt = 1;
        loop {
            match self.read_from_disk(disk, attempt, id, range.clone()).await {
                Err(DiskError::Busy) if attempt < BUSY_ATTEMPTS => attempt += 1,
                response => return response,
            }
        }
    }

    async fn read_from_disk(
        &self,
        disk: DiskId,
        attempt: u32,
        id: ChunkId,
        range: Range<u32>,
    ) -> Result<Vec<Bytes>, DiskError> {
        if attempt > 1 {
            sleep(BUSY_PAUSE * (attempt - 1)).await;
        }
        let Some(service) = self.client.disk(disk) else {
            return Err(DiskError::Unavailable("the disk is not in the cluster map".into()));
        };
        let (queued, _timer) = (self.loads.enqueue(disk), Timer::disk(disk));
        match timeout(self.settings.disk_timeout, service.get(id, range.clone())).await {
            Ok(Ok(pieces)) if pieces.iter().map(Bytes::len).sum::<usize>() != range.len() => {
                Err(DiskError::Refused("the response has the wrong length".into()))
            }
            Ok(response) => response.inspect(|_| queued.succeed(range.len())),
            Err(_) => Err(DiskError::Unavailable("request timed out".into())),
        }
    }
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
