//! Flow control of downloads: crowds of slow consumers, windows and the choice of copies. Time is simulated.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::body::Body;
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::buffer::BUFFER_LEN;
use cairn_storage_base::types::{Compression, ManifestId, StorageRule};
use futures::{FutureExt, StreamExt};
use tokio::task::JoinSet;

use super::load::{LATENCY_LIFETIME, MIN_SLOW_TIME};
use super::*;
use crate::coded_test::set_redundancy;
use crate::fake::{FakeDataCluster, GROUP};
use crate::response_budget::ConsumerPace;
use crate::{DataPath, ReadPlan};

const MIB: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Plain,
    Encrypted,
    Compressed,
}

/// A cluster with one chunk, which its objects repeat.
#[derive(Clone)]
struct DownloadRig {
    fake: Arc<FakeDataCluster>,
    path: DataPath,
    data: Bytes,
    span: ChunkSpan,
    key: Option<DataKey>,
}

impl DownloadRig {
    async fn new(form: &str, encoding: Encoding, chunk_mib: usize, budget_mib: usize) -> Self {
        let fake = FakeDataCluster::new(6);
        fake.change_map(|map| set_redundancy(map, form));
        let path = fake.data_path(DataSettings { read_pool_bytes: budget_mib * MIB, ..DataSettings::default() });
        let pattern: Vec<u8> = (0..1031u32).map(|at| (at * at % 61) as u8).collect();
        let data = Bytes::from(pattern.repeat(chunk_mib << 10)).slice(..chunk_mib * MIB);
        let key = DataKey::random(false).filter(|_| encoding == Encoding::Encrypted);
        let zstd = StorageRule { compression: Compression::Zstd, ..StorageRule::default() };
        let path = if encoding == Encoding::Compressed { path.with_storage_rule(zstd) } else { path };
        let body = futures::stream::iter([Ok(data.clone())]);
        let len = data.len() as u64;
        let stored = path.store_stream(GROUP, body, len, RequestedChecksum::default(), false, key.clone()).await;
        let span = FakeDataCluster::spans_of_body(&stored.unwrap().body).remove(0);
        assert_eq!((span.len as usize, span.compressed_len.is_some()), (data.len(), encoding == Encoding::Compressed));
        Self { fake, path, data, span, key }
    }

    fn plan(&self, len: usize) -> ReadPlan {
        let spans = (0..len as u64).step_by(self.data.len()).map(|offset| ChunkSpan { offset, ..self.span }).collect();
        ReadPlan { manifest: ManifestId::random(), spans, first: 0, last: len as u64 - 1, key: self.key.clone() }
    }

    async fn open(&self, len: usize) -> Body {
        self.path.open_response_body(GROUP, self.plan(len)).await.unwrap()
    }

    /// Checks a frame at `position` of an object, and advances the position.
    fn assert_frame(&self, position: &mut usize, frame: &[u8]) {
        assert!(self.data[*position % self.data.len()..].starts_with(frame));
        *position += frame.len();
    }

    /// Downloads an object at full speed. Returns the lengths of all disk reads meanwhile, and the peak charge.
    async fn download(&self, len: usize) -> (Vec<usize>, usize) {
        self.take_reads();
        let mut frames = self.open(len).await.into_data_stream();
        let mut position = 0;
        let mut peak = 0;
        while let Some(frame) = frames.next().await {
            self.assert_frame(&mut position, &frame.unwrap());
            peak = peak.max(self.budget_used());
        }
        assert_eq!(position, len);
        (self.take_reads().concat(), peak)
    }

    /// Reads as a connection to a client at 50 KiB/s: the socket takes the first bytes at once, and 128 KiB are queued.
    async fn download_slowly(self, progress: Arc<AtomicUsize>) {
        let mut frames = self.open(64 * MIB).await.into_data_stream();
        let mut position = 0;
        let mut queue = VecDeque::new();
        loop {
            while queue.iter().map(Bytes::len).sum::<usize>() < 128 << 10 {
                let frame = if queue.is_empty() { frames.next().await } else { frames.next().now_or_never().flatten() };
                let Some(frame) = frame else { break };
                queue.push_back(frame.unwrap());
            }
            let frame = queue.pop_front().unwrap();
            if position >= 128 << 10 {
                sleep(Duration::from_secs(frame.len() as u64) / (50 << 10)).await;
            }
            self.assert_frame(&mut position, &frame);
            progress.store(position, Relaxed);
        }
    }

    fn take_reads(&self) -> Vec<Vec<usize>> {
        self.fake.disks.iter().map(|disk| disk.gets.lock().drain(..).map(|(_, range)| range.len()).collect()).collect()
    }

    fn budget_used(&self) -> usize {
        self.path.shared.response_budget.used_bytes()
    }

    fn set_latency(&self, disks: Range<usize>, ms: u64) {
        disks.for_each(|disk| self.fake.set_faults(disk, |faults| faults.get_delay = Duration::from_millis(ms)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_from_disks_3_ms_away_keeps_2_mib_outstanding_for_each_cpu() {
    let mut rig = DownloadRig::new("copies", Encoding::Plain, 4, 1024).await;
    rig.set_latency(0..6, 3);
    for (cpus, window_mib) in [(2, 4), (8, 16), (64, 32)] {
        rig.path = rig.fake.data_path_with_cpus(DataSettings::default(), cpus);
        let (reads, peak) = rig.download(96 * MIB).await;
        assert!(reads.iter().all(|len| *len == MIB));
        // The peak is sampled after the consumer has dropped one frame.
        assert_eq!(peak, window_mib * MIB - BUFFER_LEN, "{cpus} CPUs");
    }
}

/// Runs 500 slow readers that start at once, and then a fast one beside them.
async fn run_slow_readers(form: &str, encoding: Encoding, budget_mib: usize) -> Vec<usize> {
    let rig = DownloadRig::new(form, encoding, 4, budget_mib).await;
    rig.set_latency(0..6, 1);
    let progress: Vec<Arc<AtomicUsize>> = (0..500).map(|_| Arc::default()).collect();
    let mut readers: JoinSet<()> =
        progress.iter().map(|progress| rig.clone().download_slowly(progress.clone())).collect();
    for _ in 0..70 {
        sleep(Duration::from_millis(100)).await;
        assert!(rig.fake.traffic.pinned_bytes.load(Relaxed) <= budget_mib * MIB);
    }
    let min_progress = progress.iter().map(|bytes| bytes.load(Relaxed)).min().unwrap();
    assert!(min_progress >= 256 << 10, "a reader got only {min_progress} bytes");
    let (reads, _) = rig.download(16 * MIB).await;
    assert!(readers.try_join_next().is_none());
    readers.shutdown().await;
    assert_eq!(rig.budget_used(), 0);
    reads
}

fn count_long_reads(reads: &[usize]) -> usize {
    reads.iter().filter(|len| **len > MIB * 3 / 4).count()
}

// A server's responses get about 80 MiB of a budget of 1 GiB, and 24 MiB of 384 MiB.

#[tokio::test(start_paused = true)]
async fn many_slow_readers_progress_and_leave_long_reads_to_a_fast_reader() {
    assert_eq!(count_long_reads(&run_slow_readers("copies", Encoding::Plain, 24).await), 16);
    // Here the fast reader starts while the crowd's reads hold the memory, so its first MiB comes in short frames.
    assert_eq!(count_long_reads(&run_slow_readers("copies", Encoding::Plain, 80).await), 15);
}

#[tokio::test(start_paused = true)]
async fn many_slow_readers_progress_on_encrypted_shards() {
    assert_eq!(count_long_reads(&run_slow_readers("4+2", Encoding::Encrypted, 24).await), 16);
}

#[tokio::test(start_paused = true)]
async fn many_slow_readers_progress_on_compressed_chunks() {
    run_slow_readers("copies", Encoding::Compressed, 24).await;
}

#[tokio::test(start_paused = true)]
async fn a_fast_reader_of_distant_disks_has_tens_of_mebibytes_in_flight_in_whole_chunks_or_shards() {
    for (form, piece_mib) in [("copies", 8), ("4+2", 2)] {
        let rig = DownloadRig::new(form, Encoding::Plain, 8, 80).await;
        rig.set_latency(0..6, 30);
        let (reads, peak) = rig.download(128 * MIB).await;
        let whole_mib = reads.iter().filter(|len| **len == piece_mib * MIB).count() * piece_mib;
        assert!(peak >= 24 * MIB && whole_mib >= 104, "{peak} {reads:?}");
        assert_eq!(reads.iter().sum::<usize>(), 128 * MIB);
    }
}

#[tokio::test(start_paused = true)]
async fn prompt_disks_are_read_in_units_that_fit_the_cpu_cache() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 4, 256).await;
    assert_eq!(rig.download(MIB).await.0, [MIB]);
    assert_eq!(rig.download(64 * MIB).await, (vec![MIB; 64], 4 * MIB - (256 << 10)));
}

#[tokio::test(start_paused = true)]
async fn a_paused_reader_gives_back_its_read_ahead_and_resumes_at_the_right_byte() {
    for encoding in [Encoding::Plain, Encoding::Encrypted, Encoding::Compressed] {
        let rig = DownloadRig::new("copies", encoding, 1, 256).await;
        rig.set_latency(0..6, 30);
        let mut frames = rig.open(48 * MIB).await.into_data_stream();
        let mut position = 0;
        for pause_at in [1, 30 * MIB + 1, 48 * MIB] {
            while position < pause_at {
                rig.assert_frame(&mut position, &frames.next().await.unwrap().unwrap());
            }
            assert!(rig.budget_used() > MIB || position == 48 * MIB);
            sleep(Duration::from_secs(3)).await;
            assert_eq!((rig.budget_used(), rig.fake.traffic.pinned_bytes.load(Relaxed)), (0, 0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_copies_block_neither_copies_nor_downloads_and_pin_no_more_than_is_charged() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 1, 24).await;
    let mut stalled = Vec::new();
    for _ in 0..500 {
        let mut frames = rig.path.read_stream(GROUP, rig.plan(8 * MIB)).boxed();
        stalled.push((frames.next().await.unwrap().unwrap(), frames));
    }
    sleep(Duration::from_secs(3)).await;
    assert!(rig.fake.traffic.pinned_bytes.load(Relaxed) <= rig.budget_used() && rig.budget_used() < 12 * MIB);
    assert_eq!(rig.download(8 * MIB).await.0, [MIB; 8]);
}

#[tokio::test(start_paused = true)]
async fn a_body_can_be_collected_beyond_the_long_frames() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 1, 32).await;
    let collected = timeout(Duration::from_secs(1), axum::body::to_bytes(rig.open(8 * MIB).await, usize::MAX)).await;
    assert!(collected.unwrap().unwrap() == rig.data.repeat(8));
}

#[tokio::test(start_paused = true)]
async fn reads_avoid_a_distant_or_queued_copy_and_return_when_it_recovers() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 1, 256).await;
    let reads_by_disk = async |concurrency: usize| {
        futures::stream::iter(0..60).for_each_concurrent(concurrency, |_| rig.open(1000).map(drop)).await;
        rig.take_reads().iter().map(Vec::len).collect::<Vec<_>>()
    };
    rig.set_latency(0..2, 100);
    // After its first late read, the preferred copy is kept for `MIN_SLOW_TIME`.
    assert_eq!(reads_by_disk(1).await[..3], [21, 1, 38]);
    rig.set_latency(0..3, 8);
    sleep(LATENCY_LIFETIME).await;
    assert_eq!(reads_by_disk(1).await[..3], [60, 0, 0]);
    let spread = reads_by_disk(60).await;
    assert!(spread[..3].iter().all(|reads| *reads >= 10), "{spread:?}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_late_reads_keeps_the_copy_and_the_read_length_but_lasting_latency_changes_both() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 8, 256).await;
    let reads_by_disk = async |latency_ms: u64, mib: usize| {
        rig.set_latency(0..3, latency_ms);
        rig.open(mib * MIB).await.into_data_stream().for_each(async |frame| drop(frame.unwrap())).await;
        rig.take_reads()
    };
    for latency_ms in [0, 30, 0, 30, 3, 3] {
        assert_eq!(reads_by_disk(latency_ms, 24).await[0], [MIB; 24], "at {latency_ms} ms");
    }
    let reads = reads_by_disk(30, 96).await;
    assert!(reads[0].contains(&(8 * MIB)) && reads[1..].concat().is_empty(), "{reads:?}");
    sleep(MIN_SLOW_TIME).await;
    assert!(!reads_by_disk(30, 24).await[1].is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_short_body_can_be_collected_while_others_hold_the_long_frames() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 1, 32).await;
    let _held: Vec<_> =
        std::iter::from_fn(|| rig.path.shared.response_budget.try_reserve_long_frame(1, ConsumerPace::Fast)).collect();
    let collecting = axum::body::to_bytes(rig.open(MIB).await, usize::MAX);
    let collected = timeout(2 * DataSettings::default().pool_wait, collecting).await;
    assert!(collected.unwrap().unwrap() == rig.data);
}

#[tokio::test(start_paused = true)]
async fn hedged_reads_are_limited_by_their_length() {
    let rig = DownloadRig::new("copies", Encoding::Plain, 8, 256).await;
    rig.set_latency(0..6, 30);
    let mut frames = rig.open(256 * MIB).await.into_data_stream();
    let mut position = 0;
    while position < 64 * MIB {
        rig.assert_frame(&mut position, &frames.next().await.unwrap().unwrap());
    }
    sleep(Duration::from_millis(100)).await;
    rig.take_reads();
    rig.set_latency(0..6, 5_000);
    assert!(timeout(Duration::from_secs(4), frames.count()).await.is_err());
    let requested: usize = rig.take_reads().concat().iter().sum();
    assert_eq!(requested, DataSettings::default().read_ahead_bytes + MAX_HEDGED_READS * MIB);
}
