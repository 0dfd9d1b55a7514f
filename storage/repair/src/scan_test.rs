use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_base::runtime;
use cairn_storage_base::types::DiskState;
use cairn_storage_chunk as chunk;

use super::*;
use crate::fake::{FakeRepairNode, GRACE_MS, StoreDirectory, disk_id};

struct ScanFixture {
    node: Arc<FakeRepairNode>,
    scan: DiskScan,
    /// How far the disk's clock is ahead, milliseconds.
    ahead_ms: Arc<AtomicU64>,
    _directory: StoreDirectory,
}

fn scan_fixture(disks: u8) -> ScanFixture {
    let directory = StoreDirectory::new();
    let ahead_ms = Arc::<AtomicU64>::default();
    let ahead = ahead_ms.clone();
    let options = chunk::ChunkStoreOptions {
        reserve_bytes: 0,
        segment_len: 16 << 20,
        clock: Arc::new(move || now_ms() + ahead.load(Ordering::Relaxed)),
        ..chunk::ChunkStoreOptions::default()
    };
    let store = ChunkStore::open(directory.path(), options).unwrap();
    let node = FakeRepairNode::new(disks);
    let scan = DiskScan {
        node: node.clone(),
        disk: disk_id(1),
        store,
        progress: Arc::default(),
        marked_bytes: 0,
        misplaced_count: 0,
        needs_rescan: false,
        // No chunk is fresh enough to skip the placement check.
        map_propagated_ms: u64::MAX,
        skipped_groups: Vec::new(),
        lost_segments: BTreeSet::new(),
    };
    ScanFixture { node, scan, ahead_ms, _directory: directory }
}

impl ScanFixture {
    async fn put(&self, group: u32, data: &'static [u8]) -> ChunkId {
        let chunk = ChunkId::from_content(GroupId(group), data);
        self.scan.store.put(chunk, vec![Bytes::from_static(data)]).await.unwrap();
        chunk
    }

    /// Scans twice with the grace time in between, so that unreferenced chunks are marked and then deleted.
    async fn scan_twice(&mut self, check_placement: bool) -> [bool; 2] {
        let pause = || runtime::spawn_blocking(|| sleep_wall_clock(2 * GRACE_MS + 1));
        pause().await.unwrap();
        let first = self.scan.scan_all(MIN_STEP_DELAY, check_placement, || false).await;
        pause().await.unwrap();
        [first, self.scan.scan_all(MIN_STEP_DELAY, check_placement, || false).await]
    }

    fn has_chunk(&self, chunk: ChunkId) -> bool {
        self.scan.store.stat(&chunk).unwrap().is_some()
    }
}

/// Waits on the real clock, which the collector uses and tests cannot advance.
fn sleep_wall_clock(ms: u64) {
    let started = Instant::now();
    while started.elapsed() < Duration::from_millis(ms) {
        std::thread::yield_now();
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_group_does_not_block_other_groups() {
    let mut fixture = scan_fixture(1);
    let unresponsive = fixture.put(1, b"of a silent group").await;
    let other = fixture.put(2, b"of another").await;
    fixture.node.cluster.unresponsive_groups.lock().insert(GroupId(1));
    assert_eq!(fixture.scan_twice(false).await, [false; 2], "the scan is incomplete");
    assert!(fixture.has_chunk(unresponsive) && !fixture.has_chunk(other));
    fixture.node.cluster.unresponsive_groups.lock().clear();
    assert_eq!(fixture.scan_twice(false).await, [true; 2]);
    assert!(!fixture.has_chunk(unresponsive));
}

#[tokio::test(start_paused = true)]
async fn a_scan_resumes_a_group_that_responds_again() {
    let mut fixture = scan_fixture(1);
    let unresponsive = fixture.put(1, b"of a silent group").await;
    let other = fixture.put(2, b"of another").await;
    fixture.node.cluster.unresponsive_groups.lock().insert(GroupId(1));
    let node = fixture.node.clone();
    tokio::spawn(async move {
        tokio::time::sleep(RETRY_DELAY * 2).await;
        node.cluster.unresponsive_groups.lock().clear();
    });
    assert_eq!(fixture.scan_twice(false).await, [true; 2], "one scan was enough");
    assert!(!fixture.has_chunk(unresponsive) && !fixture.has_chunk(other));
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_assigned_disk_does_not_block_collection() {
    let mut fixture = scan_fixture(3);
    let live = fixture.put(1, b"in use").await;
    fixture.node.cluster.referenced.lock().insert(live.hash);
    let garbage = fixture.put(2, b"in no use").await;
    for number in 2..=3 {
        *fixture.node.disk(disk_id(number)).is_unresponsive.lock() = true;
    }
    assert_eq!(fixture.scan_twice(true).await, [true; 2]);
    assert!(fixture.scan.needs_rescan, "the placement check is repeated");
    assert!(fixture.has_chunk(live) && !fixture.has_chunk(garbage));
}

#[tokio::test(start_paused = true)]
async fn chunks_with_future_timestamps_are_still_collected_and_checked() {
    let mut fixture = scan_fixture(3);
    // Let recent chunks count as fresh.
    fixture.scan.map_propagated_ms = 0;
    fixture.ahead_ms.store(3_600_000, Ordering::Relaxed);
    let live = fixture.put(1, b"in use").await;
    let garbage = fixture.put(2, b"in no use").await;
    fixture.node.cluster.referenced.lock().insert(live.hash);
    fixture.ahead_ms.store(0, Ordering::Relaxed);
    // The first scan resets the timestamps.
    assert_eq!(fixture.scan_twice(true).await, [true; 2]);
    assert!(fixture.scan.needs_rescan, "assigned disks lack the chunk");
    fixture.scan_twice(false).await;
    assert!(fixture.has_chunk(live) && !fixture.has_chunk(garbage));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_while_a_group_has_not_noticed_its_clock_lag() {
    let mut fixture = scan_fixture(1);
    let chunk = fixture.put(1, b"of a commit that is held up").await;
    *fixture.node.cluster.clock_lags.lock() = true;
    assert_eq!(fixture.scan_twice(false).await, [true; 2]);
    assert!(fixture.has_chunk(chunk));
}

#[tokio::test(start_paused = true)]
async fn a_move_reports_a_copy_that_its_new_disk_cannot_read() {
    let fixture = scan_fixture(2);
    let chunk = fixture.put(1, b"on its way").await;
    fixture.node.disk(disk_id(2)).unreadable.lock().insert(chunk);
    let epoch = fixture.node.client().map().epoch;
    assert!(!fixture.scan.delete_if_assigned_disks_hold(chunk, &[disk_id(2)], epoch).await);
    assert_eq!(*fixture.node.cluster.queued_as_damaged.lock(), [chunk.hash]);
}

#[tokio::test(start_paused = true)]
async fn a_third_copy_is_not_handed_over_while_a_disk_is_out() {
    for (state, is_handed_over) in [(DiskState::Out, false), (DiskState::Removed, true)] {
        let mut fixture = scan_fixture(4);
        let chunk = fixture.put(1, b"in use").await;
        fixture
            .node
            .change_map_and_bump_epoch(|map| (map.disks[0].state, map.disks[3].state) = (DiskState::Draining, state));
        fixture.node.store_piece(2, chunk, "in use");
        fixture.node.store_piece(3, chunk, "in use");
        // Only a handover reads this copy, and reports it.
        fixture.node.disk(disk_id(2)).unreadable.lock().insert(chunk);
        fixture.scan.check_copies_and_hand_over(GroupId(1), vec![(chunk, false)]).await.unwrap();
        assert_eq!(fixture.node.cluster.queued_as_damaged.lock().contains(&chunk.hash), is_handed_over, "{state:?}");
    }
}
