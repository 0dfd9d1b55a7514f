//! Model test of the store against a plain map, on a disk that loses any subset of unsynced writes. After any power
//! failure, the store opens, every acknowledged chunk reads back, and no read returns wrong data.

use std::collections::HashMap;
use std::fs::OpenOptions;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_base::types::{ChunkId, GroupId};
use futures::future::join_all;
use proptest::prelude::*;

use crate::file::SegmentDir;
use crate::index::{ChunkIndexEntry, RecordLocation};
use crate::sim::{self, SimDisk, SimDiskFaults};
use crate::{ChunkStore, ChunkStoreOptions, maintenance, rebuild_index};

const KEYS: u8 = 10;
const GRACE_MS: u64 = 100;

/// One step of the model test.
#[derive(Debug, Clone)]
enum Step {
    /// Puts at the same time.
    Put(Vec<u8>),
    /// A bad sector, then a put over the affected copy. (Not for the empty chunk, which has no bytes.)
    SpoilAndPut(u8),
    Get(u8, u16, u16),
    Touch(u8),
    MarkGarbage(u8),
    Sweep(u8),
    Wait,
    ReclaimSpace,
    Checkpoint,
    /// Puts at the same time, and a power failure among them.
    PutAndCrash(Vec<u8>, u64, IndexLoss),
    Crash(IndexLoss),
    /// Puts whose fsync fails, followed by a kill: the data is cached but not durable.
    PutUnsyncedAndKill(Vec<u8>),
    /// The process is killed: nothing is lost, nothing was closed.
    Kill,
    Reopen,
    Rebuild,
}

/// How much of the index a crash loses.
#[derive(Debug, Clone, Copy)]
enum IndexLoss {
    /// Nothing is lost, although not all of it was synced.
    None,
    /// Only this fraction, in 256ths, of the unsynced log survives.
    Unsynced(u8),
    /// The whole index is lost.
    Whole,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Presence {
    Yes,
    No,
    Perhaps,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum GarbageMark {
    No,
    Since(u64),
    /// A crash may have lost it, or it may never have been written.
    PerhapsSince(u64),
}

#[derive(Debug, Clone, Copy)]
struct ExpectedChunk {
    presence: Presence,
    mark: GarbageMark,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let keys = || prop::collection::vec(0..KEYS, 1..6);
    let loss = prop_oneof![
        Just(IndexLoss::None),
        any::<u8>().prop_map(IndexLoss::Unsynced),
        any::<u8>().prop_map(IndexLoss::Unsynced),
        Just(IndexLoss::Whole)
    ];
    let step = prop_oneof![
        6 => keys().prop_map(Step::Put),
        1 => (1..KEYS).prop_map(Step::SpoilAndPut),
        4 => (0..KEYS, any::<u16>(), any::<u16>()).prop_map(|(key, from, to)| Step::Get(key, from, to)),
        3 => (0..KEYS).prop_map(Step::Touch),
        5 => (0..KEYS).prop_map(Step::MarkGarbage),
        6 => (0..KEYS).prop_map(Step::Sweep),
        3 => Just(Step::Wait),
        2 => Just(Step::ReclaimSpace),
        1 => Just(Step::Checkpoint),
        2 => (keys(), 0..14u64, loss.clone()).prop_map(|(keys, after, loss)| Step::PutAndCrash(keys, after, loss)),
        1 => loss.prop_map(Step::Crash),
        1 => keys().prop_map(Step::PutUnsyncedAndKill),
        1 => Just(Step::Kill),
        1 => Just(Step::Reopen),
        1 => Just(Step::Rebuild),
    ];
    prop::collection::vec(step, 5..60)
}

fn content(key: u8) -> Vec<Bytes> {
    let len = [0, 1, 4000, 4096, 20_000, 65_536, 65_537, 100_000, 140_000, 260_000][usize::from(key)];
    let bytes: Vec<u8> = (0..len).map(|i: u32| (i.wrapping_mul(u32::from(key) + 3) >> 3) as u8 ^ key).collect();
    bytes.chunks(50_000).map(Bytes::copy_from_slice).collect()
}

fn content_bytes(key: u8) -> Vec<u8> {
    content(key).concat()
}

fn chunk_id(key: u8) -> ChunkId {
    ChunkId::from_content(GroupId(1), &content_bytes(key))
}

struct CrashHarness {
    dir: tempfile::TempDir,
    disk: SimDisk,
    store: Option<Arc<ChunkStore>>,
    clock: Arc<AtomicU64>,
    expected: HashMap<u8, ExpectedChunk>,
}

impl CrashHarness {
    fn new(seed: u64) -> Self {
        let dir = sim::tempdir();
        let disk = SimDisk::new(seed);
        let clock = Arc::new(AtomicU64::new(1000));
        let store = ChunkStore::open(dir.path(), options(&disk, &clock)).unwrap();
        let expected =
            (0..KEYS).map(|key| (key, ExpectedChunk { presence: Presence::No, mark: GarbageMark::No })).collect();
        Self { dir, disk, store: Some(store), clock, expected }
    }

    fn store(&self) -> Arc<ChunkStore> {
        self.store.clone().unwrap()
    }

    fn now(&self) -> u64 {
        self.clock.load(Ordering::Relaxed)
    }

    fn expected_mut(&mut self, key: u8) -> &mut ExpectedChunk {
        self.expected.get_mut(&key).unwrap()
    }

    async fn apply_step(&mut self, step: Step) {
        match step {
            Step::Put(keys) => {
                for (key, result) in self.put(&keys).await {
                    result.unwrap_or_else(|error| panic!("{key}: {error}"));
                }
            }
            Step::SpoilAndPut(key) => {
                let entry = self.store().shared.index.get(&chunk_id(key)).unwrap();
                if let Some(ChunkIndexEntry { location, .. }) = entry {
                    self.disk.make_unreadable(location.segment, location.offset);
                }
                self.put(&[key]).await.pop().unwrap().1.unwrap();
                self.get(key, 0, u16::MAX).await;
            }
            Step::Get(key, from, to) => self.get(key, from, to).await,
            Step::Touch(key) => self.touch(key).await,
            Step::MarkGarbage(key) => self.mark_garbage(key).await,
            Step::Sweep(key) => self.sweep_marked(key).await,
            Step::Wait => drop(self.clock.fetch_add(GRACE_MS * 2 / 3, Ordering::Relaxed)),
            Step::ReclaimSpace => maintenance::reclaim_space(&self.store().shared).unwrap(),
            Step::Checkpoint => {
                maintenance::write_checkpoint_if_advanced(&self.store().shared, &mut RecordLocation::default()).unwrap()
            }
            Step::PutAndCrash(keys, after, loss) => {
                self.disk.crash_after(after);
                let _ = self.put(&keys).await;
                self.restart(true, loss).await;
            }
            Step::Crash(loss) => self.restart(true, loss).await,
            Step::PutUnsyncedAndKill(keys) => {
                self.disk.set_faults(SimDiskFaults { sync: true, ..SimDiskFaults::default() });
                let _ = self.put(&keys).await;
                self.disk.set_faults(SimDiskFaults::default());
                self.restart(false, IndexLoss::None).await;
            }
            Step::Kill => self.restart(false, IndexLoss::None).await,
            Step::Reopen => {
                self.store().close().await.unwrap();
                self.open();
            }
            Step::Rebuild => {
                self.store().close().await.unwrap();
                self.store = None;
                let report = rebuild_index(self.dir.path(), options(&self.disk, &self.clock)).unwrap();
                assert_eq!(report.unreadable_segments, Vec::<u64>::new());
                self.mark_uncertain();
                self.open();
            }
        }
    }

    async fn put(&mut self, keys: &[u8]) -> Vec<(u8, Result<(), DiskError>)> {
        let store = self.store();
        let puts = keys.iter().map(|key| store.put(chunk_id(*key), content(*key)));
        let results: Vec<_> = keys.iter().copied().zip(join_all(puts).await).collect();
        for (key, result) in &results {
            let expected = self.expected_mut(*key);
            match (result, expected.presence) {
                (Ok(()), _) => *expected = ExpectedChunk { presence: Presence::Yes, mark: GarbageMark::No },
                (Err(_), Presence::No) => expected.presence = Presence::Perhaps,
                (Err(_), _) => {}
            }
            if let (Err(_), GarbageMark::Since(at)) = (result, expected.mark) {
                expected.mark = GarbageMark::PerhapsSince(at);
            }
        }
        results
    }

    async fn get(&mut self, key: u8, from: u16, to: u16) {
        let len = content_bytes(key).len() as u32;
        let scale_offset = |part: u16| (u64::from(len) * u64::from(part) / u64::from(u16::MAX)) as u32;
        let (from, to) = (scale_offset(from.min(to)), scale_offset(from.max(to)));
        let result = self.store().get(chunk_id(key), from..to).await;
        self.check_read(key, result, from as usize..to as usize);
    }

    fn check_read(&mut self, key: u8, result: Result<Vec<Bytes>, DiskError>, range: std::ops::Range<usize>) {
        let expected = self.expected_mut(key);
        match result {
            Ok(pieces) => {
                assert!(pieces.concat() == content_bytes(key)[range], "key {key} reads back wrong");
                assert_ne!(expected.presence, Presence::No, "key {key} was dropped");
            }
            Err(DiskError::NotFound) => assert_ne!(expected.presence, Presence::Yes, "key {key} was acknowledged"),
            Err(error) => panic!("key {key}: {error}"),
        }
    }

    async fn touch(&mut self, key: u8) {
        let exists = self.store().touch(vec![chunk_id(key)]).await.unwrap()[0];
        let expected = self.expected_mut(key);
        assert_ne!(expected.presence, if exists { Presence::No } else { Presence::Yes }, "key {key}");
        expected.presence = if exists { Presence::Yes } else { Presence::No };
        expected.mark = GarbageMark::No;
    }

    async fn mark_garbage(&mut self, key: u8) {
        let now = self.now();
        let exists = self.store().mark_garbage(vec![chunk_id(key)]).await.unwrap()[0];
        let expected = self.expected_mut(key);
        assert_ne!(expected.presence, if exists { Presence::No } else { Presence::Yes }, "key {key}");
        expected.presence = if exists { Presence::Yes } else { Presence::No };
        if exists && expected.mark == GarbageMark::No {
            expected.mark = GarbageMark::Since(now);
        }
    }

    async fn sweep_marked(&mut self, key: u8) {
        let now = self.now();
        let dropped = self.store().delete_if_marked_past_grace(chunk_id(key), GRACE_MS).await.unwrap();
        let expected = self.expected_mut(key);
        match expected.mark {
            GarbageMark::No => assert!(!dropped, "key {key} was not condemned"),
            GarbageMark::Since(at) if expected.presence == Presence::Yes => {
                assert_eq!(dropped, now - at >= GRACE_MS, "key {key}")
            }
            GarbageMark::Since(at) | GarbageMark::PerhapsSince(at) => assert!(!dropped || now - at >= GRACE_MS),
        }
        if dropped {
            *expected = ExpectedChunk { presence: Presence::No, mark: GarbageMark::No };
        }
    }

    /// The process ends, with or without the machine, and starts again.
    async fn restart(&mut self, power: bool, loss: IndexLoss) {
        self.store().stop_threads().await;
        let synced = self.store().shared.index.synced_log_lengths();
        if power {
            self.disk = self.disk.crash();
        }
        self.store = None;
        match loss {
            IndexLoss::None => {}
            IndexLoss::Unsynced(part) => {
                for (path, len) in sim::log_lengths(&self.dir.path().join("chunks/index")) {
                    let synced = synced.get(&path).copied().unwrap_or(0);
                    let surviving_len = synced + (len - synced) * u64::from(part) / 256;
                    OpenOptions::new().write(true).open(&path).unwrap().set_len(surviving_len).unwrap();
                }
            }
            IndexLoss::Whole => std::fs::remove_dir_all(self.dir.path().join("chunks/index")).unwrap(),
        }
        if power {
            self.mark_uncertain();
        }
        self.open();
        self.check_all().await;
        // Recovery must not have relied on data that was only cached.
        self.disk.drop_pages_lost_by_failed_fsync();
        self.check_all().await;
    }

    /// Checks that every acknowledged chunk is readable now, and that the usage counts match.
    async fn check_all(&mut self) {
        for key in 0..KEYS {
            let result = self.store().get(chunk_id(key), 0..content_bytes(key).len() as u32).await;
            self.check_read(key, result, 0..content_bytes(key).len());
        }
        let usage = self.store().usage();
        let list = self.store().list(None, 1000).unwrap();
        let bytes: u64 = list.iter().map(|(_, info)| u64::from(info.len)).sum();
        assert_eq!((usage.chunks, usage.bytes), (list.len() as u64, bytes));
    }

    /// Checks that dropping all chunks frees all space, regardless of earlier crashes.
    async fn check_all_space_is_freed(mut self) {
        self.check_all().await;
        // A crash may lose the note that a spoiled record was replaced. It is then kept until a start can read it.
        let is_unread = |segment: &u64| self.store().shared.index.failed_replay_offset(*segment).unwrap().is_some();
        if self.disk.list().unwrap().iter().any(is_unread) {
            self.disk.clear_read_errors();
            self.apply_step(Step::Reopen).await;
        }
        for (id, _) in self.store().list(None, 1000).unwrap() {
            self.store().mark_garbage(vec![id]).await.unwrap();
            self.clock.fetch_add(GRACE_MS, Ordering::Relaxed);
            assert!(self.store().delete_if_marked_past_grace(id, GRACE_MS).await.unwrap());
        }
        self.store().close().await.unwrap();
        self.open();
        // A segment with a spoiled record is seen to be empty only after that is punched out.
        for _ in 0..2 {
            maintenance::reclaim_space(&self.store().shared).unwrap();
        }
        assert_eq!(self.disk.occupied_bytes(), 0);
        self.store().close().await.unwrap();
    }

    /// Marks as uncertain the facts that a crash or rebuild may have undone.
    fn mark_uncertain(&mut self) {
        for expected in self.expected.values_mut() {
            if expected.presence == Presence::No {
                expected.presence = Presence::Perhaps;
            }
            if let GarbageMark::Since(at) = expected.mark {
                expected.mark = GarbageMark::PerhapsSince(at);
            }
        }
    }

    fn open(&mut self) {
        self.store = None;
        self.store = Some(ChunkStore::open(self.dir.path(), options(&self.disk, &self.clock)).unwrap());
    }
}

fn options(disk: &SimDisk, clock: &Arc<AtomicU64>) -> ChunkStoreOptions {
    let clock = clock.clone();
    ChunkStoreOptions {
        segment_len: 600_000,
        reserve_bytes: 0,
        clock: Arc::new(move || clock.load(Ordering::Relaxed)),
        segments: Some(Arc::new(disk.clone())),
        ..ChunkStoreOptions::default()
    }
}

fn run_steps(seed: u64, steps: Vec<Step>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut harness = CrashHarness::new(seed);
        for step in steps {
            harness.apply_step(step).await;
        }
        harness.check_all_space_is_freed().await;
    });
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn acknowledged_chunks_survive_any_crash_and_no_read_is_wrong(seed: u64, steps in steps()) {
        run_steps(seed, steps);
    }
}

#[test]
fn an_acknowledged_touch_survives_a_crash() {
    let lost = Step::Crash(IndexLoss::Unsynced(0));
    let touch = Step::Touch(5);
    let put = Step::Put(vec![5]);
    for clear in [touch, put.clone()] {
        let marked = [put.clone(), Step::MarkGarbage(5), Step::Checkpoint];
        let after = [clear, lost.clone(), Step::Wait, Step::Wait, Step::Sweep(5)];
        run_steps(1, marked.into_iter().chain(after).collect());
    }
}

#[test]
fn a_record_is_not_punched_out_before_its_deletion_is_durable() {
    let dropped = [Step::Put(vec![5]), Step::Reopen, Step::MarkGarbage(5), Step::Wait, Step::Wait, Step::Sweep(5)];
    let after = [Step::ReclaimSpace, Step::Crash(IndexLoss::Unsynced(0))];
    let steps: Vec<Step> = dropped.into_iter().chain(after).collect();
    for seed in 0..8 {
        run_steps(seed, steps.clone());
    }
}

#[test]
fn data_of_a_failed_fsync_is_not_trusted_after_a_restart() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut harness = CrashHarness::new(1);
        harness.apply_step(Step::Put(vec![3])).await;
        harness.disk.set_faults(SimDiskFaults { sync: true, ..SimDiskFaults::default() });
        assert!(harness.put(&[7]).await.iter().all(|(_, result)| result.is_err()));
        harness.disk.set_faults(SimDiskFaults::default());
        harness.store().stop_threads().await;
        harness.store = None;
        harness.open();
        assert_eq!(harness.store().list(None, 10).unwrap().len(), 1, "a chunk that is only cached must not be indexed");
        // After a second put the chunk is durable, whatever the kernel evicts.
        assert!(harness.put(&[7]).await.iter().all(|(_, result)| result.is_ok()));
        harness.disk.drop_pages_lost_by_failed_fsync();
        harness.check_all().await;
        harness.check_all_space_is_freed().await;
    });
}

#[test]
fn a_crash_after_punching_a_hole_leaks_no_space() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for seed in 0..8 {
        runtime.block_on(async {
            let mut harness = CrashHarness::new(seed);
            harness.apply_step(Step::Put(vec![1])).await;
            let occupied_before = harness.disk.occupied_bytes();
            harness.apply_step(Step::Put(vec![6])).await;
            for step in
                [Step::MarkGarbage(6), Step::Wait, Step::Wait, Step::Sweep(6), Step::ReclaimSpace, Step::Checkpoint]
            {
                harness.apply_step(step).await;
            }
            assert_eq!(harness.disk.occupied_bytes(), occupied_before);
            harness.apply_step(Step::Crash(IndexLoss::None)).await;
            maintenance::reclaim_space(&harness.store().shared).unwrap();
            assert_eq!(harness.disk.occupied_bytes(), occupied_before, "seed {seed}");
        });
    }
}

#[test]
fn a_record_unreadable_at_one_start_is_recovered_at_a_later_one() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        for (at, pages) in [("segment's header", 0..2), ("record's header", 2..3), ("payload", 10..11)] {
            let mut harness = CrashHarness::new(1);
            harness.apply_step(Step::Put(vec![7])).await;
            let segment = harness.store().shared.index.get(&chunk_id(7)).unwrap().unwrap().location.segment;
            harness.store().close().await.unwrap();
            harness.store = None;
            std::fs::remove_dir_all(harness.dir.path().join("chunks/index")).unwrap();
            pages.for_each(|page| harness.disk.make_unreadable(segment, page * SEGMENT_PAGE_LEN));
            for _ in 0..2 {
                harness.open();
                assert_eq!(harness.store().list(None, 10).unwrap(), [], "{at}");
                harness.apply_step(Step::ReclaimSpace).await;
                harness.apply_step(Step::Checkpoint).await;
                harness.store().close().await.unwrap();
            }
            harness.disk.clear_read_errors();
            harness.open();
            harness.check_all().await;
            harness.check_all_space_is_freed().await;
        }
    });
}

/// The same cases each time, unless the environment says otherwise.
fn config() -> ProptestConfig {
    let mut config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    if std::env::var_os("PROPTEST_CASES").is_none() {
        config.cases = cairn_storage_testing::default_or_full(4, 32);
    }
    if std::env::var_os("PROPTEST_RNG_SEED").is_none() {
        config.rng_seed = proptest::test_runner::RngSeed::Fixed(0x0ca1_2a00);
    }
    config
}
