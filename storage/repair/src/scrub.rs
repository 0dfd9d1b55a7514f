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
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::{ChunkId, DiskId, Form, Scheme, UnixMillis, now_ms};
use cairn_storage_base::{durable, runtime};
use cairn_storage_chunk::{ChunkInfo, ChunkStore, DiskCursor, DiskStep};
use cairn_storage_erasure::locate::{Search, locate, read_stripe};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::World;
use crate::scrub_schedule::Schedule;

/// The file in the disk's directory that saves the scrub's progress.
const FILE: &str = "scrub.json";
/// How often a waiting scrub checks its schedule, which changes with the disk's contents and the wall clock.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The read rate of a scrub started on request, in bytes per second. It also leaves bandwidth for clients.
const REQUESTED_RATE: f64 = 64.0 * 1024.0 * 1024.0;
/// The bytes that an advance without a chunk, which reads at most one record header, counts against the read rate.
const SKIP_BYTES: f64 = 4096.0;
/// How often progress is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after an error.
const PAUSE: Duration = Duration::from_secs(10);
/// After this many unreadable copies in a row the whole disk is probably faulty, so the scrub waits for [`PAUSE`] after
/// each further one.
const MAX_STREAK: u32 = 8;
/// Attempts to queue a bad copy for repair in its Raft group before leaving it to the disk's next scrub.
const REPORT_ATTEMPTS: u32 = 6;
/// A round decodes one in this many stripes.
const STRIPE_SAMPLE: u64 = 16;

/// The saved progress of a scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Progress {
    /// When the current round (one scrub of the whole disk) began.
    started_ms: Option<UnixMillis>,
    /// When the last scrub of the whole disk ended.
    finished_ms: Option<UnixMillis>,
    /// The position in the current round. Releases that scrub in id order save `after` instead. Each kind ignores the
    /// other's position, and repeats the round.
    cursor: Option<DiskCursor>,
    /// The bytes that the disk held when the round began, less those checked since. Older releases do not save it.
    unread_bytes: Option<u64>,
    /// Number of copies checked and found corrupt in the current round, or in the last round if none is running.
    checked: u64,
    corrupt: u64,
    /// Whether the round was started on request rather than on schedule.
    asked: bool,
}

/// A disk's scrub state, shared by its task and by the callers that control it.
pub struct Scrub {
    path: PathBuf,
    progress: Mutex<Progress>,
    asked: Notify,
    metadata: Option<Box<ScanMetadata>>,
}

/// A callback that reads all metadata of a disk, and counts the damaged ranges of database keys.
type ScanMetadata = dyn Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync;

impl Scrub {
    /// Loads the scrub progress saved in `directory`. If the file is unreadable, the disk is treated as new.
    /// Blocks the thread.
    pub fn open(directory: &std::path::Path) -> Self {
        let path = directory.join(FILE);
        let kept = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        // A new disk's data was just written, so it counts as scrubbed. Save the time, or restarts would postpone
        // the first round forever.
        let begun = Progress { finished_ms: Some(now_ms()), ..Progress::default() };
        let is_new = kept.is_none();
        let scrub = Self { path, progress: Mutex::new(kept.unwrap_or(begun)), asked: Notify::new(), metadata: None };
        if is_new {
            scrub.save();
        }
        scrub
    }

    /// Makes each round end with `scan`, which reads all metadata of the disk and counts the damaged ranges of database
    /// keys.
    pub fn with_metadata(
        self,
        scan: impl Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync + 'static,
    ) -> Self {
        Self { metadata: Some(Box::new(scan)), ..self }
    }

    /// Begins a new scrub of the whole disk immediately.
    pub fn start(&self) {
        let mut progress = self.progress.lock();
        let finished_ms = progress.finished_ms;
        *progress = Progress { started_ms: Some(now_ms()), finished_ms, asked: true, ..Progress::default() };
        drop(progress);
        self.asked.notify_one();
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

    fn save(&self) {
        let progress = self.progress.lock().clone();
        let kept = serde_json::to_vec(&progress).map_err(std::io::Error::other);
        if let Err(error) = kept.and_then(|bytes| durable::write_atomic(&self.path, &bytes, durable::PRIVATE)) {
            tracing::warn!(path = %self.path.display(), %error, "failed to save scrub progress");
        }
    }
}

/// Scrubs the disk until cancelled.
pub async fn scrub_disk(world: Arc<dyn World>, disk: DiskId, store: Arc<ChunkStore>, scrub: Arc<Scrub>) {
    let mut streak = 0;
    loop {
        let round = wait_for_round(&scrub, &store).await;
        let result = Priority::Low.scope(step(&*world, disk, &store, &scrub, round, &mut streak)).await;
        // A busy disk may end every step early, after some progress.
        if matches!(result, Ok(_) | Err(DiskError::Busy)) {
            let scrub = scrub.clone();
            let _ = runtime::spawn_blocking(move || scrub.save()).await;
        }
        if let Err(error) = result {
            tracing::debug!(%disk, %error, "scrub step failed; will retry");
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Waits until a scrub round is due or requested, and returns the round's start time.
async fn wait_for_round(scrub: &Scrub, store: &ChunkStore) -> UnixMillis {
    loop {
        let delay = {
            let (stored, mut progress) = (store.usage().bytes, scrub.progress.lock());
            if let Some(started) = progress.started_ms {
                return started;
            }
            let (finished_ms, now) = (progress.finished_ms, now_ms());
            let delay = Schedule::new(finished_ms, now, stored).delay();
            if delay.is_zero() {
                *progress = Progress { started_ms: Some(now), finished_ms, ..Progress::default() };
                return now;
            }
            delay
        };
        let _ = tokio::time::timeout(delay.min(SCHEDULE_INTERVAL), scrub.asked.notified()).await;
    }
}

/// Queues a chunk for repair with no copy marked as good. Gives up after [`REPORT_ATTEMPTS`] attempts.
async fn report(world: &dyn World, id: ChunkId) {
    for attempt in 0..REPORT_ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(PAUSE).await;
        }
        let command = Command::QueueRepair { hashes: vec![id.hash], known: Vec::new() };
        if matches!(world.client().submit(id.chunk().group, command).await, Ok(Ok(_))) {
            return;
        }
    }
    tracing::warn!(chunk = %id, "a chunk's bad copy could not be queued for repair");
}

/// Returns the scheme of the piece `id` if the round that began at `round` decodes its stripe. Only the disk with the
/// first parity shard does so, and the sample differs between rounds.
fn sampled_scheme(id: ChunkId, round: UnixMillis) -> Option<Scheme> {
    let shard = id.shard().filter(|shard| shard.index() == shard.scheme().data())?;
    (u64::from(id.hash[31]) % STRIPE_SAMPLE == round % STRIPE_SAMPLE).then_some(shard.scheme())
}

/// Decodes a chunk from its parity shards and as few data shards as possible. Returns whether that showed a mismatch,
/// which is then reported. A stripe of which too few shards can be reached is skipped.
pub(crate) async fn has_stripe_mismatch(world: &dyn World, disk: DiskId, chunk: ChunkId, scheme: Scheme) -> bool {
    let client = world.client();
    let located = locate(client, &client.map(), &[chunk], Search::Rows).await.pop().unwrap_or_default();
    let mut shards: Vec<_> = located.of(Form::Shards(scheme)).copied().collect();
    shards.reverse();
    match read_stripe(client, chunk, scheme, shards).await {
        Ok(_) => {
            metrics::counter!("cairn_scrub_stripes_total", "disk" => disk.to_string()).increment(1);
            false
        }
        Err(DiskError::Corrupt) => {
            tracing::error!(%disk, %chunk, %scheme, "scrub found shards that do not decode to their chunk; its parity cannot be relied on");
            metrics::counter!("cairn_scrub_stripe_mismatches_total", "disk" => disk.to_string()).increment(1);
            report(world, chunk).await;
            true
        }
        Err(error) => {
            tracing::debug!(%disk, %chunk, %error, "scrub is skipping a stripe that it cannot read");
            false
        }
    }
}

/// Verifies one copy, and queues a bad one for repair. Returns whether it is bad, and the number of bytes read.
async fn check(
    world: &dyn World,
    disk: DiskId,
    store: &ChunkStore,
    (id, info): (ChunkId, ChunkInfo),
    round: UnixMillis,
    streak: &mut u32,
) -> Result<(bool, f64), DiskError> {
    let result = match store.verify(id).await {
        // A background read times out, which on a slow bad sector would stop the round at this copy forever.
        Err(DiskError::Busy) => Priority::scope_if(None, store.verify(id)).await,
        result => result,
    };
    let damage = match result {
        Ok(()) | Err(DiskError::NotFound) => None,
        Err(error @ DiskError::Corrupt) => Some(error),
        // A disk that has failed takes no new copy.
        Err(error @ DiskError::Unreadable(_)) if !store.failed() => Some(error),
        Err(error) => return Err(error),
    };
    let is_unreadable = matches!(damage, Some(DiskError::Unreadable(_)));
    *streak = if is_unreadable { streak.saturating_add(1) } else { 0 };
    if let Some(error) = &damage {
        tracing::warn!(%disk, chunk = %id, %error, "scrub found a corrupt or unreadable copy");
        metrics::counter!("cairn_scrub_corrupt_total", "disk" => disk.to_string()).increment(1);
        report(world, id).await;
    }
    let (mut is_corrupt, mut bytes_read) = (damage.is_some(), f64::from(info.len));
    if let Some(scheme) = sampled_scheme(id, round).filter(|_| !is_corrupt && info.condemned_ms.is_none()) {
        is_corrupt = has_stripe_mismatch(world, disk, id.chunk(), scheme).await;
        bytes_read += f64::from(info.len) * scheme.data() as f64;
    }
    metrics::counter!("cairn_scrub_bytes_total", "disk" => disk.to_string()).increment(u64::from(info.len));
    Ok((is_corrupt, bytes_read))
}

/// Continues the scrub that began at `round` until its progress should be saved. Returns whether chunks remain.
/// `streak` counts unreadable copies in a row.
async fn step(
    world: &dyn World,
    disk: DiskId,
    store: &Arc<ChunkStore>,
    scrub: &Scrub,
    round: UnixMillis,
    streak: &mut u32,
) -> Result<bool, DiskError> {
    let save_at = Instant::now() + SAVE_INTERVAL;
    while Instant::now() < save_at {
        let (begun, listing) = (Instant::now(), store.clone());
        let mut cursor = {
            let mut progress = scrub.progress.lock();
            if progress.cursor.is_none() {
                (progress.checked, progress.corrupt) = (0, 0);
            }
            progress.cursor.get_or_insert_with(|| store.disk_cursor()).clone()
        };
        let (next, cursor) = runtime::spawn_blocking(move || (listing.next_on_disk(&mut cursor), cursor))
            .await
            .map_err(|error| DiskError::Unavailable(error.to_string()))?;
        let (checked, len) = match next? {
            DiskStep::Chunk(id, info) => (Some(check(world, disk, store, (id, info), round, streak).await?), info.len),
            DiskStep::Skipped => (None, 0),
            DiskStep::Finished => {
                finish(disk, scrub, round).await;
                return Ok(false);
            }
        };
        let (is_corrupt, bytes_read) = checked.unwrap_or((false, SKIP_BYTES));
        let rate = {
            let mut progress = scrub.progress.lock();
            if progress.started_ms != Some(round) {
                // A new round was requested.
                return Ok(true);
            }
            progress.checked += u64::from(checked.is_some());
            progress.corrupt += u64::from(is_corrupt);
            progress.cursor = Some(cursor);
            let stored = store.usage().bytes;
            let unread = progress.unread_bytes.unwrap_or(stored).saturating_sub(len.into());
            progress.unread_bytes = Some(unread);
            let scheduled = Schedule::new(progress.finished_ms, now_ms(), stored).rate(unread);
            if progress.asked { scheduled.max(REQUESTED_RATE) } else { scheduled }
        };
        let rest = Duration::from_secs_f64(bytes_read / rate).saturating_sub(begun.elapsed());
        let rest = if is_corrupt && *streak > MAX_STREAK { rest.max(PAUSE) } else { rest };
        let _ = tokio::time::timeout(rest, scrub.asked.notified()).await;
    }
    Ok(true)
}

/// Scans the disk's metadata, and ends the scrub that began at `round`.
async fn finish(disk: DiskId, scrub: &Scrub, round: UnixMillis) {
    let damaged_ranges = match &scrub.metadata {
        Some(scan) => scan().await.unwrap_or_else(|error| {
            tracing::error!(%disk, %error, "the scrub failed to read the metadata");
            1
        }),
        None => 0,
    };
    let mut progress = scrub.progress.lock();
    if progress.started_ms == Some(round) {
        let (checked, corrupt) = (progress.checked, progress.corrupt + damaged_ranges);
        *progress = Progress { finished_ms: Some(now_ms()), checked, corrupt, ..Progress::default() };
        tracing::info!(%disk, checked, corrupt, "scrub finished");
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::{Faults, SimDisk};
    use bytes::Bytes;
    use cairn_storage_base::types::GroupId;
    use cairn_storage_chunk::Options;

    use super::*;
    use crate::fake::{Fake, StoreDirectory, disk_id};

    const CHUNKS: u8 = 20;

    /// Scrubs a disk after applying `harm`. Returns the reported chunks and the time elapsed on the paused clock.
    async fn scrub_after(harm: impl FnOnce(&SimDisk)) -> (Vec<[u8; 32]>, Duration) {
        let (dir, disk, world) = (StoreDirectory::new(), SimDisk::new(1), Fake::new(1));
        let options = Options { reserve_bytes: 0, segments: Some(Arc::new(disk.clone())), ..Options::default() };
        let store = ChunkStore::open(dir.path(), options).unwrap();
        for number in 0..CHUNKS {
            store.put(ChunkId::of(GroupId(1), &[number]), vec![Bytes::from(vec![number])]).await.unwrap();
        }
        harm(&disk);
        let scrub = Scrub::open(dir.path());
        scrub.start();
        let (round, begun) = (wait_for_round(&scrub, &store).await, Instant::now());
        let mut streak = 0;
        while step(&*world, disk_id(1), &store, &scrub, round, &mut streak).await.unwrap() {}
        let (rested, status) = (begun.elapsed(), scrub.status(0));
        let damaged = world.cluster.damaged.lock().clone();
        assert_eq!(
            (status.started_ms, status.checked, status.corrupt),
            (None, u64::from(CHUNKS), damaged.len() as u64)
        );
        assert_eq!(store.list(None, 256).unwrap().len(), usize::from(CHUNKS), "nothing is dropped");
        store.close().await.unwrap();
        (damaged, rested)
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_on_a_bad_sector_is_reported_and_kept_and_the_scrub_goes_on() {
        // The first record follows the two pages of the segment's header.
        let (damaged, rested) = scrub_after(|disk| disk.make_unreadable(1, 2 * 4096)).await;
        assert_eq!(damaged, [ChunkId::of(GroupId(1), &[0]).hash]);
        assert!(rested < PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_reads_nothing_is_reported_slowly() {
        let faults = Faults { read: Some(std::io::ErrorKind::Other), ..Faults::default() };
        let (damaged, rested) = scrub_after(|disk| disk.set_faults(faults)).await;
        assert_eq!(damaged.len(), usize::from(CHUNKS));
        assert!(rested >= PAUSE * (u32::from(CHUNKS) - MAX_STREAK));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_scrub_finishes_although_it_restarts_every_few_chunks() {
        let (dir, disk, world) = (StoreDirectory::new(), SimDisk::new(1), Fake::new(1));
        let options = Options { reserve_bytes: 0, segments: Some(Arc::new(disk)), ..Options::default() };
        let store = ChunkStore::open(dir.path(), options).unwrap();
        // Each takes four seconds at the minimum rate.
        for number in 0..CHUNKS {
            let data = Bytes::from(vec![number; 1 << 20]);
            store.put(ChunkId::of(GroupId(1), &data), vec![data]).await.unwrap();
        }
        let scrub = Scrub::open(dir.path());
        scrub.progress.lock().started_ms = Some(now_ms());
        scrub.save();
        for is_finished in [false, true] {
            let run = scrub_disk(world.clone(), disk_id(1), store.clone(), Arc::new(Scrub::open(dir.path())));
            tokio::time::timeout(SAVE_INTERVAL + PAUSE, run).await.unwrap_err();
            let saved = Scrub::open(dir.path()).status(0);
            assert_eq!((saved.started_ms.is_none(), saved.checked == u64::from(CHUNKS)), (is_finished, is_finished));
        }
        store.close().await.unwrap();
    }

    #[test]
    fn each_stripe_is_decoded_by_one_shard_in_one_of_sixteen_rounds() {
        let (scheme, chunk) = (Scheme::new(4, 2).unwrap(), ChunkId::of(GroupId(1), b"x"));
        let pieces: Vec<_> = scheme.shards().map(|shard| chunk.with_shard(shard)).chain([chunk]).collect();
        let rounds =
            (0..STRIPE_SAMPLE).flat_map(|round| pieces.iter().filter_map(move |id| sampled_scheme(*id, round)));
        assert_eq!(rounds.collect::<Vec<_>>(), [scheme]);
    }

    #[test]
    fn a_scrub_resumes_and_restarts_if_its_file_is_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let scrub = Scrub::open(dir.path());
        let begun = scrub.status(7);
        assert_eq!((begun.started_ms, begun.chunks, begun.finished_ms.is_some()), (None, 7, true));
        assert_eq!(Scrub::open(dir.path()).status(7), begun, "a restart does not put it off");
        scrub.start();
        scrub.progress.lock().checked = 5;
        scrub.progress.lock().cursor = Some(DiskCursor::default());
        scrub.save();
        let again = Scrub::open(dir.path());
        assert_eq!(*again.progress.lock(), *scrub.progress.lock());
        assert!(again.progress.lock().asked && again.status(7).started_ms.is_some());
        std::fs::write(dir.path().join(FILE), b"{").unwrap();
        assert_eq!(Scrub::open(dir.path()).status(7).started_ms, None);
    }
}
