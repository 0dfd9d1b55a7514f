//! Scrub: reads and verifies every copy on a disk once every four weeks, or immediately on request. A corrupt or
//! unreadable copy is queued for repair, and kept until a good one replaces it. Progress is saved on the disk and
//! survives restarts. Copies are read in their order on the disk, which spares a hard disk a seek for each.
//!
//! A shard is verified by its own hash. One stripe in sixteen is also decoded through its parity.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::Command;
use cairn_storage_api::status::ScrubStatus;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{ChunkId, DiskId, ErasureScheme, StorageForm, UnixMillis, now_ms};
use cairn_storage_base::{durable, runtime};
use cairn_storage_chunk::{ChunkStat, ChunkStore, DiskOrderCursor, DiskOrderStep};
use cairn_storage_erasure::locate::{SearchScope, query_disks_for_pieces, read_and_decode_stripe};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::MaintenanceNode;
use crate::scrub_schedule::ScrubSchedule;

/// The file in the disk's directory that saves the scrub's progress.
const PROGRESS_FILE: &str = "scrub.json";
/// How often a waiting scrub checks its schedule, which changes with the disk's contents and the wall clock.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The read rate of a scrub started on request, in bytes per second. It also leaves bandwidth for clients.
const REQUESTED_RATE: f64 = 64.0 * 1024.0 * 1024.0;
/// The bytes that an advance without a chunk, which reads at most one record header, counts against the read rate.
const SKIP_BYTES: f64 = 4096.0;
/// How often progress is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after an error.
const ERROR_DELAY: Duration = Duration::from_secs(10);
/// After this many unreadable copies in a row the whole disk is probably faulty, so the scrub waits for [`ERROR_DELAY`] after
/// each further one.
const MAX_UNREADABLE_STREAK: u32 = 8;
/// Attempts to queue a bad copy for repair in its Raft group before leaving it to the disk's next scrub.
const REPORT_ATTEMPTS: u32 = 6;
/// A round decodes one in this many stripes.
const STRIPE_SAMPLE_RATIO: u64 = 16;

/// The saved progress of a scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ScrubProgress {
    /// When the current round (one scrub of the whole disk) began.
    started_ms: Option<UnixMillis>,
    /// When the last scrub of the whole disk ended.
    finished_ms: Option<UnixMillis>,
    /// The position in the current round. Releases that scrub in id order save `after` instead. Each kind ignores the
    /// other's position, and repeats the round.
    cursor: Option<DiskOrderCursor>,
    /// The bytes that the disk held when the round began, less those checked since. Older releases do not save it.
    unread_bytes: Option<u64>,
    /// Number of copies checked and found corrupt in the current round, or in the last round if none is running.
    checked: u64,
    corrupt: u64,
    /// Whether the round was started on request rather than on schedule.
    asked: bool,
}

/// A disk's scrub state, shared by its task and by the callers that control it.
pub struct DiskScrubber {
    path: PathBuf,
    progress: Mutex<ScrubProgress>,
    round_requested: Notify,
    scan_metadata: Option<Box<ScanMetadata>>,
}

/// A callback that reads all metadata of a disk, and counts the damaged ranges of database keys.
type ScanMetadata = dyn Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync;

impl DiskScrubber {
    /// Loads the scrub progress saved in `directory`. If the file is unreadable, the disk is treated as new.
    /// Blocks the thread.
    pub fn load_or_create_progress(directory: &std::path::Path) -> Self {
        let path = directory.join(PROGRESS_FILE);
        let saved = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        // A new disk's data was just written, so it counts as scrubbed. Save the time, or restarts would postpone
        // the first round forever.
        let initial = ScrubProgress { finished_ms: Some(now_ms()), ..ScrubProgress::default() };
        let is_new = saved.is_none();
        let scrubber = Self {
            path,
            progress: Mutex::new(saved.unwrap_or(initial)),
            round_requested: Notify::new(),
            scan_metadata: None,
        };
        if is_new {
            scrubber.save_progress();
        }
        scrubber
    }

    /// Makes each round end with `scan`, which reads all metadata of the disk and counts the damaged ranges of database
    /// keys.
    pub fn with_metadata_scan(
        self,
        scan: impl Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync + 'static,
    ) -> Self {
        Self { scan_metadata: Some(Box::new(scan)), ..self }
    }

    /// Begins a new scrub of the whole disk immediately.
    pub fn restart_scrub_now(&self) {
        let mut progress = self.progress.lock();
        let finished_ms = progress.finished_ms;
        *progress = ScrubProgress { started_ms: Some(now_ms()), finished_ms, asked: true, ..ScrubProgress::default() };
        drop(progress);
        self.round_requested.notify_one();
    }

    pub fn status(&self, chunks: u64) -> ScrubStatus {
        let progress = self.progress.lock().clone();
        ScrubStatus {
            started_ms: progress.started_ms,
            finished_ms: progress.finished_ms,
            checked: progress.checked,
            corrupt: progress.corrupt,
            chunks,
        }
    }

    fn save_progress(&self) {
        let progress = self.progress.lock().clone();
        let encoded = serde_json::to_vec(&progress).map_err(std::io::Error::other);
        if let Err(error) = encoded.and_then(|bytes| durable::write_atomic(&self.path, &bytes, durable::PRIVATE_MODE)) {
            tracing::warn!(path = %self.path.display(), %error, "failed to save scrub progress");
        }
    }
}

/// Scrubs the disk until cancelled.
pub async fn scrub_disk_until_cancelled(
    node: Arc<dyn MaintenanceNode>,
    disk: DiskId,
    store: Arc<ChunkStore>,
    scrubber: Arc<DiskScrubber>,
) {
    let mut unreadable_streak = 0;
    loop {
        let round_started_ms = await_and_begin_round(&scrubber, &store).await;
        let result = IoPriority::Low
            .scope(scrub_until_save_is_due(&*node, disk, &store, &scrubber, round_started_ms, &mut unreadable_streak))
            .await;
        // A busy disk may end every step early, after some progress.
        if matches!(result, Ok(_) | Err(DiskError::Busy)) {
            let scrubber = scrubber.clone();
            let _ = runtime::spawn_blocking(move || scrubber.save_progress()).await;
        }
        if let Err(error) = result {
            tracing::debug!(%disk, %error, "scrub step failed; will retry");
            tokio::time::sleep(ERROR_DELAY).await;
        }
    }
}

/// Waits until a scrub round is due or requested, and returns the round's start time.
async fn await_and_begin_round(scrubber: &DiskScrubber, store: &ChunkStore) -> UnixMillis {
    loop {
        let delay = {
            let stored_bytes = store.usage().bytes;
            let mut progress = scrubber.progress.lock();
            if let Some(started) = progress.started_ms {
                return started;
            }
            let finished_ms = progress.finished_ms;
            let now = now_ms();
            let delay = ScrubSchedule::new(finished_ms, now, stored_bytes).delay_until_round();
            if delay.is_zero() {
                *progress = ScrubProgress { started_ms: Some(now), finished_ms, ..ScrubProgress::default() };
                return now;
            }
            delay
        };
        let _ = tokio::time::timeout(delay.min(SCHEDULE_INTERVAL), scrubber.round_requested.notified()).await;
    }
}

/// Queues a chunk for repair with no copy marked as good. Gives up after [`REPORT_ATTEMPTS`] attempts.
async fn queue_for_repair(node: &dyn MaintenanceNode, id: ChunkId) {
    for attempt in 0..REPORT_ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(ERROR_DELAY).await;
        }
        let command = Command::QueueRepair { hashes: vec![id.hash], known: Vec::new() };
        if matches!(node.client().submit(id.chunk_id().group, command).await, Ok(Ok(_))) {
            return;
        }
    }
    tracing::warn!(chunk = %id, "a chunk's bad copy could not be queued for repair");
}

/// Returns the scheme of the piece `id` if the round that began at `round_started_ms` decodes its stripe. Only the disk with the
/// first parity shard does so, and the sample differs between rounds.
fn sampled_scheme(id: ChunkId, round_started_ms: UnixMillis) -> Option<ErasureScheme> {
    let shard = id.shard().filter(|shard| shard.index() == shard.scheme().data_shards())?;
    (u64::from(id.hash[31]) % STRIPE_SAMPLE_RATIO == round_started_ms % STRIPE_SAMPLE_RATIO).then_some(shard.scheme())
}

/// Decodes a chunk from its parity shards and as few data shards as possible. Returns whether that showed a mismatch,
/// which is then reported. A stripe of which too few shards can be reached is skipped.
pub(crate) async fn verify_stripe_and_queue_mismatch(
    node: &dyn MaintenanceNode,
    disk: DiskId,
    chunk: ChunkId,
    scheme: ErasureScheme,
) -> bool {
    let client = node.client();
    let located =
        query_disks_for_pieces(client, &client.map(), &[chunk], SearchScope::Rows).await.pop().unwrap_or_default();
    let mut shards: Vec<_> = located.pieces_in_form(StorageForm::Shards(scheme)).copied().collect();
    shards.reverse();
    match read_and_decode_stripe(client, chunk, scheme, shards).await {
        Ok(_) => {
            metrics::counter!("cairn_scrub_stripes_total", "disk" => disk.to_string()).increment(1);
            false
        }
        Err(DiskError::Corrupt) => {
            tracing::error!(%disk, %chunk, %scheme, "scrub found shards that do not decode to their chunk; its parity cannot be relied on");
            metrics::counter!("cairn_scrub_stripe_mismatches_total", "disk" => disk.to_string()).increment(1);
            queue_for_repair(node, chunk).await;
            true
        }
        Err(error) => {
            tracing::debug!(%disk, %chunk, %error, "scrub is skipping a stripe that it cannot read");
            false
        }
    }
}

/// Verifies one copy, and queues a bad one for repair. Returns whether it is bad, and the number of bytes read.
async fn verify_piece_and_queue_if_bad(
    node: &dyn MaintenanceNode,
    disk: DiskId,
    store: &ChunkStore,
    id: ChunkId,
    info: ChunkStat,
    round_started_ms: UnixMillis,
    unreadable_streak: &mut u32,
) -> Result<(bool, f64), DiskError> {
    let result = match store.verify(id).await {
        // A background read times out, which on a slow bad sector would stop the round at this copy forever.
        Err(DiskError::Busy) => IoPriority::scope_optional(None, store.verify(id)).await,
        result => result,
    };
    let damage = match result {
        Ok(()) | Err(DiskError::NotFound) => None,
        Err(error @ DiskError::Corrupt) => Some(error),
        // A disk that has failed takes no new copy.
        Err(error @ DiskError::Unreadable(_)) if !store.has_failed() => Some(error),
        Err(error) => return Err(error),
    };
    let is_unreadable = matches!(damage, Some(DiskError::Unreadable(_)));
    *unreadable_streak = if is_unreadable { unreadable_streak.saturating_add(1) } else { 0 };
    if let Some(error) = &damage {
        tracing::warn!(%disk, chunk = %id, %error, "scrub found a corrupt or unreadable copy");
        metrics::counter!("cairn_scrub_corrupt_total", "disk" => disk.to_string()).increment(1);
        queue_for_repair(node, id).await;
    }
    let mut is_corrupt = damage.is_some();
    let mut bytes_read = f64::from(info.len);
    if let Some(scheme) = sampled_scheme(id, round_started_ms).filter(|_| !is_corrupt && info.condemned_ms.is_none()) {
        is_corrupt = verify_stripe_and_queue_mismatch(node, disk, id.chunk_id(), scheme).await;
        bytes_read += f64::from(info.len) * scheme.data_shards() as f64;
    }
    metrics::counter!("cairn_scrub_bytes_total", "disk" => disk.to_string()).increment(u64::from(info.len));
    Ok((is_corrupt, bytes_read))
}

/// Continues the scrub that began at `round_started_ms` until its progress should be saved. Returns whether chunks remain.
/// `unreadable_streak` counts unreadable copies in a row.
async fn scrub_until_save_is_due(
    node: &dyn MaintenanceNode,
    disk: DiskId,
    store: &Arc<ChunkStore>,
    scrubber: &DiskScrubber,
    round_started_ms: UnixMillis,
    unreadable_streak: &mut u32,
) -> Result<bool, DiskError> {
    let save_at = Instant::now() + SAVE_INTERVAL;
    while Instant::now() < save_at {
        let started = Instant::now();
        let listing_store = store.clone();
        let mut cursor = {
            let mut progress = scrubber.progress.lock();
            if progress.cursor.is_none() {
                (progress.checked, progress.corrupt) = (0, 0);
            }
            progress.cursor.get_or_insert_with(|| store.disk_order_cursor()).clone()
        };
        let (next, cursor) = runtime::spawn_blocking(move || (listing_store.next_in_disk_order(&mut cursor), cursor))
            .await
            .map_err(|error| DiskError::Unavailable(error.to_string()))?;
        let (scrub_result, len) = match next? {
            DiskOrderStep::Chunk(id, info) => (
                Some(
                    verify_piece_and_queue_if_bad(node, disk, store, id, info, round_started_ms, unreadable_streak)
                        .await?,
                ),
                info.len,
            ),
            DiskOrderStep::Skipped => (None, 0),
            DiskOrderStep::Finished => {
                scan_metadata_and_finish_round(disk, scrubber, round_started_ms).await;
                return Ok(false);
            }
        };
        let (is_corrupt, bytes_read) = scrub_result.unwrap_or((false, SKIP_BYTES));
        let rate = {
            let mut progress = scrubber.progress.lock();
            if progress.started_ms != Some(round_started_ms) {
                // A new round was requested.
                return Ok(true);
            }
            progress.checked += u64::from(scrub_result.is_some());
            progress.corrupt += u64::from(is_corrupt);
            progress.cursor = Some(cursor);
            let stored_bytes = store.usage().bytes;
            let unread = progress.unread_bytes.unwrap_or(stored_bytes).saturating_sub(len.into());
            progress.unread_bytes = Some(unread);
            let scheduled = ScrubSchedule::new(progress.finished_ms, now_ms(), stored_bytes).read_rate(unread);
            if progress.asked { scheduled.max(REQUESTED_RATE) } else { scheduled }
        };
        let delay = Duration::from_secs_f64(bytes_read / rate).saturating_sub(started.elapsed());
        let delay =
            if is_corrupt && *unreadable_streak > MAX_UNREADABLE_STREAK { delay.max(ERROR_DELAY) } else { delay };
        let _ = tokio::time::timeout(delay, scrubber.round_requested.notified()).await;
    }
    Ok(true)
}

/// Scans the disk's metadata, and ends the scrub that began at `round_started_ms`.
async fn scan_metadata_and_finish_round(disk: DiskId, scrubber: &DiskScrubber, round_started_ms: UnixMillis) {
    let damaged_ranges = match &scrubber.scan_metadata {
        Some(scan) => scan().await.unwrap_or_else(|error| {
            tracing::error!(%disk, %error, "the scrub failed to read the metadata");
            1
        }),
        None => 0,
    };
    let mut progress = scrubber.progress.lock();
    if progress.started_ms == Some(round_started_ms) {
        let checked = progress.checked;
        let corrupt = progress.corrupt + damaged_ranges;
        *progress = ScrubProgress { finished_ms: Some(now_ms()), checked, corrupt, ..ScrubProgress::default() };
        tracing::info!(%disk, checked, corrupt, "scrub finished");
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::{SimDisk, SimDiskFaults};
    use bytes::Bytes;
    use cairn_storage_base::types::GroupId;
    use cairn_storage_chunk::ChunkStoreOptions;

    use super::*;
    use crate::fake::{FakeRepairNode, StoreDirectory, disk_id};

    const CHUNKS: u8 = 20;

    /// Scrubs a disk after applying `inject_damage`. Returns the reported chunks and the time elapsed on the paused clock.
    async fn scrub_after_damage(inject_damage: impl FnOnce(&SimDisk)) -> (Vec<[u8; 32]>, Duration) {
        let dir = StoreDirectory::new();
        let disk = SimDisk::new(1);
        let node = FakeRepairNode::new(1);
        let options = ChunkStoreOptions {
            reserve_bytes: 0,
            segments: Some(Arc::new(disk.clone())),
            ..ChunkStoreOptions::default()
        };
        let store = ChunkStore::open(dir.path(), options).unwrap();
        for number in 0..CHUNKS {
            store.put(ChunkId::from_content(GroupId(1), &[number]), vec![Bytes::from(vec![number])]).await.unwrap();
        }
        inject_damage(&disk);
        let scrubber = DiskScrubber::load_or_create_progress(dir.path());
        scrubber.restart_scrub_now();
        let round_started_ms = await_and_begin_round(&scrubber, &store).await;
        let started = Instant::now();
        let mut unreadable_streak = 0;
        while scrub_until_save_is_due(&*node, disk_id(1), &store, &scrubber, round_started_ms, &mut unreadable_streak)
            .await
            .unwrap()
        {}
        let elapsed = started.elapsed();
        let status = scrubber.status(0);
        let damaged = node.cluster.queued_as_damaged.lock().clone();
        assert_eq!(
            (status.started_ms, status.checked, status.corrupt),
            (None, u64::from(CHUNKS), damaged.len() as u64)
        );
        assert_eq!(store.list(None, 256).unwrap().len(), usize::from(CHUNKS), "nothing is dropped");
        store.close().await.unwrap();
        (damaged, elapsed)
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_on_a_bad_sector_is_reported_and_kept_and_the_scrub_goes_on() {
        // The first record follows the two pages of the segment's header.
        let (damaged, elapsed) = scrub_after_damage(|disk| disk.make_unreadable(1, 2 * 4096)).await;
        assert_eq!(damaged, [ChunkId::from_content(GroupId(1), &[0]).hash]);
        assert!(elapsed < ERROR_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn an_entirely_unreadable_disk_is_reported_at_a_limited_rate() {
        let faults = SimDiskFaults { read: Some(std::io::ErrorKind::Other), ..SimDiskFaults::default() };
        let (damaged, elapsed) = scrub_after_damage(|disk| disk.set_faults(faults)).await;
        assert_eq!(damaged.len(), usize::from(CHUNKS));
        assert!(elapsed >= ERROR_DELAY * (u32::from(CHUNKS) - MAX_UNREADABLE_STREAK));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_scrub_finishes_although_it_restarts_every_few_chunks() {
        let dir = StoreDirectory::new();
        let disk = SimDisk::new(1);
        let node = FakeRepairNode::new(1);
        let options =
            ChunkStoreOptions { reserve_bytes: 0, segments: Some(Arc::new(disk)), ..ChunkStoreOptions::default() };
        let store = ChunkStore::open(dir.path(), options).unwrap();
        // Each takes four seconds at the minimum rate.
        for number in 0..CHUNKS {
            let data = Bytes::from(vec![number; 1 << 20]);
            store.put(ChunkId::from_content(GroupId(1), &data), vec![data]).await.unwrap();
        }
        let scrubber = DiskScrubber::load_or_create_progress(dir.path());
        scrubber.progress.lock().started_ms = Some(now_ms());
        scrubber.save_progress();
        for is_finished in [false, true] {
            let run = scrub_disk_until_cancelled(
                node.clone(),
                disk_id(1),
                store.clone(),
                Arc::new(DiskScrubber::load_or_create_progress(dir.path())),
            );
            tokio::time::timeout(SAVE_INTERVAL + ERROR_DELAY, run).await.unwrap_err();
            let saved = DiskScrubber::load_or_create_progress(dir.path()).status(0);
            assert_eq!((saved.started_ms.is_none(), saved.checked == u64::from(CHUNKS)), (is_finished, is_finished));
        }
        store.close().await.unwrap();
    }

    #[test]
    fn each_stripe_is_decoded_by_one_shard_in_one_of_sixteen_rounds() {
        let scheme = ErasureScheme::new(4, 2).unwrap();
        let chunk = ChunkId::from_content(GroupId(1), b"x");
        let pieces: Vec<_> = scheme.shards().map(|shard| chunk.with_shard(shard)).chain([chunk]).collect();
        let rounds = (0..STRIPE_SAMPLE_RATIO)
            .flat_map(|round_started_ms| pieces.iter().filter_map(move |id| sampled_scheme(*id, round_started_ms)));
        assert_eq!(rounds.collect::<Vec<_>>(), [scheme]);
    }

    #[test]
    fn a_scrub_resumes_and_restarts_if_its_file_is_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let scrubber = DiskScrubber::load_or_create_progress(dir.path());
        let initial = scrubber.status(7);
        assert_eq!((initial.started_ms, initial.chunks, initial.finished_ms.is_some()), (None, 7, true));
        assert_eq!(
            DiskScrubber::load_or_create_progress(dir.path()).status(7),
            initial,
            "a restart does not put it off"
        );
        scrubber.restart_scrub_now();
        scrubber.progress.lock().checked = 5;
        scrubber.progress.lock().cursor = Some(DiskOrderCursor::default());
        scrubber.save_progress();
        let reopened = DiskScrubber::load_or_create_progress(dir.path());
        assert_eq!(*reopened.progress.lock(), *scrubber.progress.lock());
        assert!(reopened.progress.lock().asked && reopened.status(7).started_ms.is_some());
        std::fs::write(dir.path().join(PROGRESS_FILE), b"{").unwrap();
        assert_eq!(DiskScrubber::load_or_create_progress(dir.path()).status(7).started_ms, None);
    }
}
