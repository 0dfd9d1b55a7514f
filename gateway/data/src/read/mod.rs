//! The read path: finds the form in which a chunk is stored, and reads a range of it.
//!
//! Each disk verifies the ranges that it returns; this module also checks their lengths.
//!
//! A read tries the current form, copies and retiring schemes, then a newer cluster map, and then all disks. It prefers
//! a local copy, which saves the network, unless `load` finds another much quicker. The cost is that a hot chunk
//! occupies the page cache of each node that serves it.

mod compressed;
mod copies;
mod diagnosis;
#[cfg(test)]
mod flow_test;
mod holders;
mod latency;
mod load;
mod read_ahead;
mod shards;
mod stream;
mod window;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::restore::{AwaitedChunks, find_awaited_chunks};
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_base::request_context::PhaseTimer;
use cairn_storage_base::types::{ChunkId, ClusterMap, DiskId, StorageForm};
use cairn_storage_erasure::locate::{LocatedPieces, SearchScope, query_disks_for_pieces};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use self::diagnosis::ReadDiagnosis;
use self::holders::{ReadSearchScope, forms_to_try};
use self::load::DiskLoadTracker;
use self::read_ahead::ParkedReadReaper;
use self::shards::HedgeAllowance;
pub(crate) use self::stream::ObjectReadStream;
use self::window::ReadHistory;
use crate::chunk_cache::ChunkCache;
use crate::cipher::{CIPHER_SEGMENT_LEN, DataKey, PLAINTEXT_PER_SEGMENT, encrypted_len};
use crate::error::ReadError;
use crate::protection::GcProtector;
use crate::repair_reports::RepairReporter;
use crate::response_budget::ResponseBudget;
use crate::settings::{DataSettings, PlacementFn};
use crate::slow_disks::SlowDisks;

/// How long a failed read waits to learn whether a restore awaits its chunk.
const RESTORE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent hedged reads, which are duplicate requests to another disk when the first is slow. If
/// all disks are slow, more duplicates would only slow them further. A long read counts once per MiB.
const MAX_HEDGED_READS: usize = 16;

/// Maximum attempts to read one range from a busy disk.
const MAX_BUSY_ATTEMPTS: u32 = 4;
/// The delay before the first retry of a read on a busy disk.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A range within a chunk of `chunk_len` bytes. A stream counts the object's bytes, and [`ChunkFetcher::fetch_stored_range`]
/// the stored ones, which differ for an encrypted or compressed chunk.
struct ChunkRange {
    id: ChunkId,
    range: Range<u32>,
    chunk_len: u32,
}

/// The form in which a stream last found a chunk that is long enough to be coded. An object's chunks are usually in the
/// same form, so it is tried first.
#[derive(Default)]
struct LastSeenForm(Mutex<Option<StorageForm>>);

/// Reads chunks from disks.
pub(crate) struct ChunkFetcher {
    client: Client,
    placement_fn: PlacementFn,
    settings: DataSettings,
    repair_reporter: RepairReporter,
    protector: Arc<GcProtector>,
    budget: Arc<ResponseBudget>,
    reaper: Arc<ParkedReadReaper>,
    /// Each stream holds a clone, which counts them.
    stream_counter: Arc<()>,
    /// Counts the streams that hold reads and are not slow, in the same way.
    window_sharers: Arc<()>,
    /// The CPUs that those streams share.
    cpus: usize,
    /// The latest history of such a stream.
    recent_history: Mutex<ReadHistory>,
    loads: DiskLoadTracker,
    slow_disks: SlowDisks,
    hedge_permits: Semaphore,
    shard_hedges: HedgeAllowance,
    pub(super) chunk_cache: ChunkCache,
}

impl ChunkFetcher {
    pub(super) fn new(
        client: Client,
        placement_fn: PlacementFn,
        settings: DataSettings,
        budget: Arc<ResponseBudget>,
        protector: Arc<GcProtector>,
        cpus: usize,
    ) -> Self {
        Self {
            repair_reporter: RepairReporter::new(client.clone()),
            reaper: ParkedReadReaper::new(budget.clone()),
            stream_counter: Arc::default(),
            window_sharers: Arc::default(),
            recent_history: Mutex::default(),
            loads: DiskLoadTracker::default(),
            slow_disks: SlowDisks::default(),
            hedge_permits: Semaphore::new(MAX_HEDGED_READS),
            shard_hedges: HedgeAllowance::new(),
            chunk_cache: ChunkCache::new(settings.recent_bytes),
            client,
            placement_fn,
            settings,
            budget,
            protector,
            cpus,
        }
    }

    /// Reads a range of a chunk's stored bytes, from whichever form has them.
    async fn fetch_stored_range(
        &self,
        chunk_range: &ChunkRange,
        last_form: &LastSeenForm,
    ) -> Result<Vec<Bytes>, ReadError> {
        if let Some(buffers) =
            self.chunk_cache.read_range_if_all_cached(&chunk_range.id, chunk_range.chunk_len, &chunk_range.range)
        {
            metrics::counter!("cairn_recent_chunk_reads_total").increment(1);
            return Ok(buffers);
        }
        let map = self.client.map();
        let diagnosis = ReadDiagnosis::default();
        let result = match self.read_any_form(&map, chunk_range, last_form, ReadSearchScope::Likely, &diagnosis).await {
            Some(buffers) => Ok(buffers),
            None => Box::pin(self.retry_read_on_all_disks(map, chunk_range, last_form, &diagnosis)).await,
        };
        if let Some(intact_disks) =
            diagnosis.intact_disks_if_needs_repair().filter(|_| !matches!(result, Err(ReadError::NotRestored)))
        {
            self.repair_reporter.report_damaged(chunk_range.id, intact_disks);
        }
        if let Ok(buffers) = &result {
            self.chunk_cache.record_miss_and_cache_if_hot(
                chunk_range.id,
                chunk_range.chunk_len,
                chunk_range.range.start,
                buffers,
            );
        }
        result
    }

    /// Tries each form that the chunk may have under `map`.
    async fn read_any_form(
        &self,
        map: &ClusterMap,
        chunk_range: &ChunkRange,
        last_form: &LastSeenForm,
        scope: ReadSearchScope<'_>,
        diagnosis: &ReadDiagnosis,
    ) -> Option<Vec<Bytes>> {
        if !holders::may_be_coded(&map.layout, chunk_range.chunk_len) {
            return self.read_from_any_copy(map, chunk_range, scope, diagnosis).await;
        }
        let preferred_form = *last_form.0.lock();
        let current_form = map.layout.form_for(chunk_range.chunk_len);
        for form in forms_to_try(&map.layout, chunk_range.chunk_len, preferred_form) {
            if form == current_form {
                // Conversion may have stored the pieces that an earlier attempt missed.
                diagnosis.clear_missing();
            }
            let buffers = match form {
                StorageForm::Copies => self.read_from_any_copy(map, chunk_range, scope, diagnosis).await,
                StorageForm::Shards(scheme) => {
                    Box::pin(self.read_shards(map, chunk_range, scheme, scope, diagnosis)).await
                }
            };
            if buffers.is_some() {
                *last_form.0.lock() = Some(form);
                if form != current_form {
                    diagnosis.clear_missing();
                }
                return buffers;
            }
            if diagnosis.is_out_of_memory() {
                break;
            }
        }
        None
    }

    /// Continues a read that failed under `stale_map`: under a newer cluster map if there is one, then on all disks.
    async fn retry_read_on_all_disks(
        &self,
        stale_map: Arc<ClusterMap>,
        chunk_range: &ChunkRange,
        last_form: &LastSeenForm,
        diagnosis: &ReadDiagnosis,
    ) -> Result<Vec<Bytes>, ReadError> {
        if diagnosis.is_out_of_memory() {
            return Err(ReadError::Busy);
        }
        let disk_timeout = self.settings.disk_timeout;
        let map = timeout(disk_timeout, self.client.refresh_map()).await.unwrap_or_else(|_| self.client.map());
        let may_be_coded = holders::may_be_coded(&map.layout, chunk_range.chunk_len);
        // A copy may have moved from a disk that was tried late to one that was tried early.
        let may_have_moved = !may_be_coded && map.layout.uses_ranges() && !diagnosis.is_transient();
        if map.epoch != stale_map.epoch || may_have_moved {
            diagnosis.reset_for_retry();
            if let Some(buffers) =
                self.read_any_form(&map, chunk_range, last_form, ReadSearchScope::Likely, diagnosis).await
            {
                return Ok(buffers);
            }
        }
        // A chunk that can only be in copies has been sought on all disks already.
        if may_be_coded && !diagnosis.is_out_of_memory() {
            diagnosis.reset_for_retry();
            let located = timeout(
                disk_timeout,
                query_disks_for_pieces(&self.client, &map, &[chunk_range.id], SearchScope::Everywhere),
            )
            .await;
            let located: Option<LocatedPieces> = located.ok().and_then(|mut located| located.pop());
            if located.as_ref().is_none_or(|located| !located.unreachable.is_empty()) {
                diagnosis.record_unreachable();
            }
            let located = located.unwrap_or_default();
            if let Some(buffers) =
                self.read_any_form(&map, chunk_range, last_form, ReadSearchScope::Located(&located), diagnosis).await
            {
                return Ok(buffers);
            }
        }
        let error = diagnosis.to_read_error();
        let awaited = timeout(
            RESTORE_QUERY_TIMEOUT,
            find_awaited_chunks(&self.client, chunk_range.id.group, vec![chunk_range.id.hash]),
        );
        if !matches!(error, ReadError::Busy)
            && let Ok(Ok(awaited)) = awaited.await
        {
            let is_lost = matches!(error, ReadError::Lost);
            if awaited.contains(&chunk_range.id.hash) || is_lost && awaited == AwaitedChunks::Unknown {
                return Err(ReadError::NotRestored);
            }
            if is_lost && awaited != AwaitedChunks::NoRestore {
                // The chunk may have arrived since the search.
                diagnosis.reset_for_retry();
                if let Some(buffers) =
                    self.read_any_form(&map, chunk_range, last_form, ReadSearchScope::Likely, diagnosis).await
                {
                    return Ok(buffers);
                }
            }
        }
        tracing::error!(chunk = %chunk_range.id, %error, "failed to read a chunk from any disk");
        Err(error)
    }

    /// Reads a range of an encrypted chunk with [`ChunkFetcher::fetch_stored_range`], and decrypts it. The range refers to the
    /// plaintext.
    async fn fetch_and_decrypt(
        &self,
        chunk_range: ChunkRange,
        key: &DataKey,
        last_form: &LastSeenForm,
    ) -> Result<Vec<Bytes>, ReadError> {
        let start = chunk_range.range.start as usize;
        let end = chunk_range.range.end as usize;
        let first_segment = start / PLAINTEXT_PER_SEGMENT;
        let len = encrypted_len(chunk_range.chunk_len as usize);
        let stored_offsets = [
            first_segment * CIPHER_SEGMENT_LEN,
            (end.div_ceil(PLAINTEXT_PER_SEGMENT) * CIPHER_SEGMENT_LEN).min(len),
            len,
        ];
        let [from, to, len] = stored_offsets.map(|at| u32::try_from(at).unwrap_or(u32::MAX));
        let segments = self
            .fetch_stored_range(&ChunkRange { id: chunk_range.id, range: from..to, chunk_len: len }, last_form)
            .await?;
        let mut plaintexts = key.decrypt_segments(first_segment, segments).inspect_err(|error| {
            tracing::error!(chunk = %chunk_range.id, %error, "failed to decrypt a chunk");
        })?;
        let mut at = first_segment * PLAINTEXT_PER_SEGMENT;
        for plaintext in &mut plaintexts {
            let requested_range =
                start.saturating_sub(at).min(plaintext.len())..end.saturating_sub(at).min(plaintext.len());
            at += plaintext.len();
            // Copy a small slice, so that it does not keep the whole buffer alive.
            let is_most_of_buffer = requested_range.len() > plaintext.len() / 2;
            *plaintext = if is_most_of_buffer {
                plaintext.slice(requested_range)
            } else {
                Bytes::copy_from_slice(&plaintext[requested_range])
            };
        }
        Ok(plaintexts)
    }

    /// Reads a range of a copy or shard from one disk, retrying while the disk is busy.
    async fn read_with_retries(&self, disk: DiskId, id: ChunkId, range: Range<u32>) -> Result<Vec<Bytes>, DiskError> {
        let mut attempt = 1;
        loop {
            match self.read_from_disk(disk, attempt, id, range.clone()).await {
                Err(DiskError::Busy) if attempt < MAX_BUSY_ATTEMPTS => attempt += 1,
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
            sleep(BUSY_RETRY_DELAY * (attempt - 1)).await;
        }
        let Some(service) = self.client.disk_service(disk) else {
            return Err(DiskError::Unavailable("the disk is not in the cluster map".into()));
        };
        let tracked_read = self.loads.track_read(disk);
        let _timer = PhaseTimer::start_disk_call(disk);
        match timeout(self.settings.disk_timeout, service.get(id, range.clone())).await {
            Ok(Ok(buffers)) if buffers.iter().map(Bytes::len).sum::<usize>() != range.len() => {
                Err(DiskError::Refused("the response has the wrong length".into()))
            }
            Ok(response) => response.inspect(|_| tracked_read.record_success(range.len())),
            Err(_) => Err(DiskError::Unavailable("request timed out".into())),
        }
    }
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
