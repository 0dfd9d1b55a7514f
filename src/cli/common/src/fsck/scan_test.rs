//! Runs the scheduler in virtual time, against a model of a gateway and its hard disks.

use futures::future::join_all;
use tokio::sync::Mutex;

use super::*;

const PAGE_LEN: u64 = 8;
/// 640 TB in chunks of 8 MB.
const FULL_SIZE_CHUNKS: u64 = 80_000_000;

/// One group whose hashes are evenly spaced.
struct FsckClusterModel {
    chunks: u64,
    rows: Vec<Vec<usize>>,
    /// The time that each disk takes to read a piece.
    disks: Vec<Mutex<Duration>>,
}

impl FsckClusterModel {
    fn new(chunks: u64, disks: usize, width: usize, read_ms: u64) -> Self {
        let mut rows = vec![Vec::new(); (disks * 75 / width).next_power_of_two().max(256)];
        for slot in 0..width {
            rows.iter_mut().enumerate().for_each(|(number, row)| row.push((number * width + slot) % disks));
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            let mut number = 0;
            rows.sort_by_cached_key(|_| {
                number += 1;
                hasher.hash_one((slot, number))
            });
        }
        Self { chunks, rows, disks: (0..disks).map(|_| Mutex::new(Duration::from_millis(read_ms))).collect() }
    }

    fn spacing(&self) -> u64 {
        u64::MAX / self.chunks
    }

    /// Returns the numbers of the chunks of a page.
    fn chunks_of(&self, page: &FsckPageRequest) -> std::ops::Range<u64> {
        let following = |hash: &String| u64::from_str_radix(&hash[..16], 16).unwrap() / self.spacing() + 1;
        let first = page.after.as_ref().map_or(0, following);
        first..page.until.as_ref().map_or(u64::MAX, following).min(first + PAGE_LEN).min(self.chunks)
    }

    async fn check(&self, page: FsckPageRequest) -> Result<FsckPage> {
        let chunks = self.chunks_of(&page);
        let count = chunks.end - chunks.start;
        let last = (chunks.end - 1) * self.spacing();
        let row = &self.rows[(last >> (64 - self.rows.len().ilog2())) as usize];
        join_all(row.iter().map(|disk| self.read(*disk, count as u32))).await;
        let next = (count == PAGE_LEN).then(|| format!("{last:016x}{}", "0".repeat(48)));
        Ok(FsckPage { next, position: Some(last as f64 / u64::MAX as f64), ..FsckPage::default() })
    }

    /// Pages take turns on a disk. Four turns each are close enough to one for each piece.
    async fn read(&self, disk: usize, pieces: u32) {
        for _ in 0..4 {
            let time = self.disks[disk].lock().await;
            tokio::time::sleep(*time * pieces / 4).await;
        }
    }

    fn scan(&self) -> FsckScheduler<'_> {
        FsckScheduler::new(vec!["1".to_owned()], verify_concurrency(self.disks.len()), true)
    }

    /// Runs `pages` pages. Returns the mean number of busy disks, and the longest time that a page took.
    async fn run<'a>(&'a self, mut scan: FsckScheduler<'a>, pages: u32) -> (f64, Duration) {
        let work = *self.disks[0].lock().await * PAGE_LEN as u32 * self.rows[0].len() as u32 * pages;
        let started_at = Instant::now();
        let mut longest = Duration::ZERO;
        for _ in 0..pages {
            let oldest = scan.start_times.first().copied().unwrap_or_else(Instant::now);
            scan.start_pages_and_await_next(&|page| self.check(page.clone()).boxed()).await.unwrap().1.unwrap();
            longest = longest.max(oldest.elapsed());
            assert!(scan.waiting.len() + scan.running.len() <= MAX_SLICES as usize);
        }
        (work.div_duration_f64(started_at.elapsed()), longest)
    }
}

#[tokio::test(start_paused = true)]
async fn most_disks_are_busy_at_full_size() {
    // A seek of 8 ms, and a shard of 2 MiB or a copy of 8 MiB at 150 MB/s. Clients leave a fifth of the time.
    for (disks, width, read_ms) in [(12, 6, 22), (60, 6, 22), (120, 3, 64), (120, 3, 5 * 64)] {
        let model = FsckClusterModel::new(FULL_SIZE_CHUNKS, disks, width, read_ms);
        let (in_order, _) = model.run(FsckScheduler::new(vec!["1".to_owned()], 1, false), 20).await;
        let (busy, longest) = model.run(model.scan(), 70 * disks as u32).await;
        crate::outln!("{busy:.1} of {disks} disks are busy, and {in_order:.1} in hash order; longest page {longest:?}");
        assert!(in_order < width as f64 + 0.1 && busy > 0.7 * disks as f64);
    }
}

#[tokio::test(start_paused = true)]
async fn pages_do_not_pile_up_on_a_slow_disk() {
    let model = FsckClusterModel::new(FULL_SIZE_CHUNKS, 120, 3, 64);
    *model.disks[1].lock().await *= 10;
    let (_, longest) = model.run(model.scan(), 8000).await;
    assert!(longest < Duration::from_secs(10 * 60), "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn every_chunk_is_checked_once() {
    for chunks in [1, 7, 8, 9, 16, 17, 1000, 1024, 40_000] {
        let model = FsckClusterModel::new(chunks, 3, 1, 0);
        let mut scan = model.scan();
        let mut checked = Vec::new();
        while let Some((page, _)) = scan.start_pages_and_await_next(&|page| model.check(page.clone()).boxed()).await {
            checked.extend(model.chunks_of(&page));
        }
        checked.sort_unstable();
        assert!(checked.into_iter().eq(0..chunks), "{chunks}");
        assert!((scan.progress() - 1.0).abs() < 1e-6);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_that_fails_is_reported_once() {
    let model = FsckClusterModel::new(FULL_SIZE_CHUNKS, 12, 3, 0);
    let mut scan = model.scan();
    scan.start_pages_and_await_next(&|page| model.check(page.clone()).boxed()).await.unwrap().1.unwrap();
    let fail = |_: &FsckPageRequest| std::future::ready(Err(anyhow::anyhow!("unavailable"))).boxed();
    assert!(scan.start_pages_and_await_next(&fail).await.unwrap().1.is_err());
    assert!(scan.start_pages_and_await_next(&fail).await.is_none());
}
