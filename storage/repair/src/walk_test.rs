use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_base::runtime;
use cairn_storage_base::types::DiskState;
use cairn_storage_chunk as chunk;

use super::*;
use crate::fake::{Fake, GRACE_MS, StoreDirectory, disk_id};

struct Setup {
    world: Arc<Fake>,
    walk: DiskScan,
    /// How far the disk's clock is ahead, milliseconds.
    ahead_ms: Arc<AtomicU64>,
    _directory: StoreDirectory,
}

fn setup(disks: u8) -> Setup {
    let directory = StoreDirectory::new();
    let ahead_ms = Arc::<AtomicU64>::default();
    let ahead = ahead_ms.clone();
    let options = chunk::Options {
        reserve_bytes: 0,
        segment_len: 16 << 20,
        clock: Arc::new(move || now_ms() + ahead.load(Ordering::Relaxed)),
        ..chunk::Options::default()
    };
    let store = ChunkStore::open(directory.path(), options).unwrap();
    let world = Fake::new(disks);
    let walk = DiskScan {
        world: world.clone(),
        disk: disk_id(1),
        store,
        progress: Arc::default(),
        condemned_bytes: 0,
        misplaced: 0,
        unsettled: false,
        // No chunk is fresh enough to skip the placement check.
        new_map_ms: u64::MAX,
        left: Vec::new(),
        lost_segments: BTreeSet::new(),
    };
    Setup { world, walk, ahead_ms, _directory: directory }
}

impl Setup {
    async fn put(&self, group: u32, data: &'static [u8]) -> ChunkId {
        let chunk = ChunkId::of(GroupId(group), data);
        self.walk.store.put(chunk, vec![Bytes::from_static(data)]).await.unwrap();
        chunk
    }

    /// Scans twice with the grace time in between, so that unreferenced chunks are marked and then deleted.
    async fn scan_twice(&mut self, check_homes: bool) -> [bool; 2] {
        let pause = || runtime::spawn_blocking(|| sleep_wall_clock(2 * GRACE_MS + 1));
        pause().await.unwrap();
        let first = self.walk.all(MIN_PAUSE, check_homes, || false).await;
        pause().await.unwrap();
        [first, self.walk.all(MIN_PAUSE, check_homes, || false).await]
    }

    fn has(&self, chunk: ChunkId) -> bool {
        self.walk.store.stat(&chunk).unwrap().is_some()
    }
}

/// Waits on the real clock, which the collector uses and tests cannot advance.
fn sleep_wall_clock(ms: u64) {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(ms) {
        std::thread::yield_now();
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_group_does_not_block_other_groups() {
    let mut setup = setup(1);
    let (silent, other) = (setup.put(1, b"of a silent group").await, setup.put(2, b"of another").await);
    setup.world.cluster.silent_groups.lock().insert(GroupId(1));
    assert_eq!(setup.scan_twice(false).await, [false; 2], "the scan is incomplete");
    assert!(setup.has(silent) && !setup.has(other));
    setup.world.cluster.silent_groups.lock().clear();
    assert_eq!(setup.scan_twice(false).await, [true; 2]);
    assert!(!setup.has(silent));
}

#[tokio::test(start_paused = true)]
async fn a_scan_resumes_a_group_that_responds_again() {
    let mut setup = setup(1);
    let (silent, other) = (setup.put(1, b"of a silent group").await, setup.put(2, b"of another").await);
    setup.world.cluster.silent_groups.lock().insert(GroupId(1));
    let world = setup.world.clone();
    tokio::spawn(async move {
        tokio::time::sleep(RETRY_PAUSE * 2).await;
        world.cluster.silent_groups.lock().clear();
    });
    assert_eq!(setup.scan_twice(false).await, [true; 2], "one scan was enough");
    assert!(!setup.has(silent) && !setup.has(other));
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_assigned_disk_does_not_block_collection() {
    let mut setup = setup(3);
    let live = setup.put(1, b"in use").await;
    setup.world.cluster.referenced.lock().insert(live.hash);
    let garbage = setup.put(2, b"in no use").await;
    for number in 2..=3 {
        *setup.world.disk(disk_id(number)).is_silent.lock() = true;
    }
    assert_eq!(setup.scan_twice(true).await, [true; 2]);
    assert!(setup.walk.unsettled, "the placement check is repeated");
    assert!(setup.has(live) && !setup.has(garbage));
}

#[tokio::test(start_paused = true)]
async fn chunks_with_future_timestamps_are_still_collected_and_checked() {
    let mut setup = setup(3);
    // Let recent chunks count as fresh.
    setup.walk.new_map_ms = 0;
    setup.ahead_ms.store(3_600_000, Ordering::Relaxed);
    let (live, garbage) = (setup.put(1, b"in use").await, setup.put(2, b"in no use").await);
    setup.world.cluster.referenced.lock().insert(live.hash);
    setup.ahead_ms.store(0, Ordering::Relaxed);
    // The first scan resets the timestamps.
    assert_eq!(setup.scan_twice(true).await, [true; 2]);
    assert!(setup.walk.unsettled, "assigned disks lack the chunk");
    setup.scan_twice(false).await;
    assert!(setup.has(live) && !setup.has(garbage));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_while_a_group_has_not_noticed_its_clock_lag() {
    let mut setup = setup(1);
    let chunk = setup.put(1, b"of a commit that is held up").await;
    *setup.world.cluster.lags.lock() = true;
    assert_eq!(setup.scan_twice(false).await, [true; 2]);
    assert!(setup.has(chunk));
}

#[tokio::test(start_paused = true)]
async fn a_move_reports_a_copy_that_its_new_disk_cannot_read() {
    let setup = setup(2);
    let chunk = setup.put(1, b"on its way").await;
    setup.world.disk(disk_id(2)).unreadable.lock().insert(chunk);
    let epoch = setup.world.client().map().epoch;
    assert!(!setup.walk.hand_over(chunk, &[disk_id(2)], epoch).await);
    assert_eq!(*setup.world.cluster.damaged.lock(), [chunk.hash]);
}

#[tokio::test(start_paused = true)]
async fn a_third_copy_is_not_handed_over_while_a_disk_is_out() {
    for (state, is_handed_over) in [(DiskState::Out, false), (DiskState::Removed, true)] {
        let mut setup = setup(4);
        let chunk = setup.put(1, b"in use").await;
        setup.world.change_map(|map| (map.disks[0].state, map.disks[3].state) = (DiskState::Draining, state));
        setup.world.store(2, chunk, "in use");
        setup.world.store(3, chunk, "in use");
        // Only a handover reads this copy, and reports it.
        setup.world.disk(disk_id(2)).unreadable.lock().insert(chunk);
        setup.walk.check_placement(GroupId(1), vec![(chunk, false)]).await.unwrap();
        assert_eq!(setup.world.cluster.damaged.lock().contains(&chunk.hash), is_handed_over, "{state:?}");
    }
}
