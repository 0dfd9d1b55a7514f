//! The task with a real chunk store, and the hints and stripe checks that share its cluster. Garbage collection uses the
//! wall clock, so these tests run in real time.

use std::collections::HashSet;

use bytes::Bytes;
use cairn_storage_api::status::Requested;
use cairn_storage_base::shard::{Trailer, trailer_offset};
use cairn_storage_base::types::{ChunkId, DiskId, Form, GroupId, Scheme, ShardTable};
use cairn_storage_chunk::{Options, Worklist, segment_path};
use cairn_storage_erasure::stripe;
use futures::FutureExt;

use super::*;
use crate::World;
use crate::collect::collect_step;
use crate::fake::{Disk, Fake, StoreDirectory, disk_id, table};
use crate::hints::Hints;
use crate::scrub::has_stripe_mismatch;

struct Rig {
    fake: Arc<Fake>,
    disk: RangeDisk,
    directory: StoreDirectory,
}

impl Rig {
    fn new() -> Self {
        Self::open(Fake::with_one_row(), StoreDirectory::new())
    }

    fn open(fake: Arc<Fake>, directory: StoreDirectory) -> Self {
        let options = Options { reserve_bytes: 0, segment_len: 16 << 20, ..Options::default() };
        let store = ChunkStore::open(directory.path(), options).unwrap();
        let (world, id) = (fake.clone(), disk_id(1));
        Self { fake, disk: RangeDisk { world, id, store, walk: Arc::default(), progress: Arc::default() }, directory }
    }

    async fn restart(self, meanwhile: impl FnOnce(&std::path::Path)) -> Self {
        self.disk.store.close().await.unwrap();
        // A cancelled task may have left a blocking call running.
        until(|| Arc::strong_count(&self.disk.store) == 1).await;
        drop(self.disk);
        meanwhile(self.directory.path());
        *self.fake.pressure().lock() = Default::default();
        Self::open(self.fake, self.directory)
    }

    /// Runs the task for the duration of `test`.
    async fn with_task<T>(&self, test: impl Future<Output = T>) -> T {
        tokio::select! {
            () = run(&self.disk) => panic!("the task ended"),
            result = test => result,
        }
    }

    /// Stores a piece here and on the disks `others`, without a reference.
    async fn store(&self, id: ChunkId, others: &[u8]) -> ChunkId {
        others.iter().for_each(|other| self.fake.store(*other, id, Bytes::new()));
        self.disk.store.put(id, vec![Bytes::from(vec![1; 10_000])]).await.unwrap();
        id
    }

    /// Stores a piece of a needed chunk here and on the disks `others`.
    async fn put(&self, id: ChunkId, others: &[u8]) -> ChunkId {
        self.fake.cluster.referenced.lock().insert(id.hash);
        self.store(id, others).await
    }

    fn listed(&self, list: Worklist) -> Vec<ChunkId> {
        self.disk.store.work(list, None, 999).unwrap().iter().map(|item| item.id).collect()
    }

    fn has(&self, id: ChunkId) -> bool {
        self.disk.store.stat(&id).unwrap().is_some()
    }

    fn is_settled(&self) -> bool {
        self.disk.progress.check.is_settled(&self.fake.client().map())
    }

    /// The number of pieces that the current or last full scan since the restart has checked.
    fn scanned(&self) -> u64 {
        self.disk.walk.status(0).checked
    }
}

fn chunk(group: u32, number: u16) -> ChunkId {
    let mut hash = [0; 32];
    hash[..2].copy_from_slice(&number.to_be_bytes());
    ChunkId { group: GroupId(group), hash }
}

async fn until(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(40), "timed out");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn new_pieces_are_collected_or_checked_for_placement_without_a_scan() {
    let (rig, scheme) = (Rig::new(), Scheme::new(2, 1).unwrap());
    let shard = |number, index| chunk(2, number).piece(Form::Shards(scheme), index).unwrap();
    rig.fake.change_map(|map| map.layout.shards = Some(ShardTable { scheme, table: table(1, &[4, 1, 5], &[]) }));
    rig.fake.cluster.down.lock().insert(disk_id(4));
    rig.fake.store(5, shard(1, 2), Bytes::new());
    rig.with_task(async {
        until(|| rig.is_settled()).await;
        let kept = [rig.put(chunk(1, 1), &[2, 3]).await, rig.put(shard(1, 1), &[]).await];
        let incomplete = [rig.put(chunk(1, 2), &[3]).await, rig.put(shard(2, 1), &[]).await];
        let misplaced = rig.put(shard(3, 2), &[]).await;
        let garbage = [rig.store(chunk(1, 4), &[]).await, rig.store(shard(4, 1), &[]).await];
        until(|| !garbage.iter().any(|id| rig.has(*id)) && rig.listed(Worklist::New).is_empty()).await;
        assert_eq!(rig.listed(Worklist::Placement), [incomplete[0], incomplete[1], misplaced]);
        assert!(kept.iter().all(|id| rig.has(*id)) && rig.listed(Worklist::Garbage).is_empty());
        // The count follows the deletion.
        until(|| rig.disk.walk.status(0).freed_bytes >= 20_000).await;
        assert_eq!((rig.scanned(), rig.disk.walk.status(0).freed_bytes), (0, 20_000));
        rig.disk.progress.placement_work.notified().now_or_never().unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_hinted_piece_stays_listed_until_its_deleted_object_is_collected() {
    let rig = Rig::new();
    let (shared, deleted) = (rig.put(chunk(1, 1), &[2, 3]).await, rig.put(chunk(1, 2), &[2, 3]).await);
    rig.with_task(async {
        until(|| rig.is_settled() && rig.listed(Worklist::New).is_empty()).await;
        rig.fake.cluster.deleted.lock().insert(deleted.hash);
        let hints = vec![(Worklist::Garbage, shared), (Worklist::Garbage, deleted)];
        rig.disk.store.change_work(Vec::new(), hints).await.unwrap();
        until(|| rig.listed(Worklist::Garbage) == [deleted]).await;
        rig.fake.cluster.referenced.lock().remove(&deleted.hash);
        until(|| !rig.has(deleted)).await;
        assert!(rig.has(shared));
    })
    .await;
}

#[tokio::test]
async fn a_restart_causes_no_scan_but_pressure_a_request_and_a_new_layout_do() {
    let mut rig = Rig::new();
    futures::future::join_all((0..300).map(|number| rig.put(chunk(1, number), &[2, 3]))).await;
    rig.with_task(until(|| rig.is_settled())).await;
    assert_eq!(rig.scanned(), 300, "the first scan");

    rig = rig.restart(|_| ()).await;
    rig.with_task(async {
        until(|| rig.is_settled() && rig.listed(Worklist::New).is_empty()).await;
        assert_eq!(rig.scanned(), 0);
        // Its hint is lost.
        rig.fake.cluster.referenced.lock().remove(&chunk(1, 7).hash);
        rig.fake.cluster.pressure.lock().active = true;
        rig.fake.pressure().lock().active = true;
        until(|| !rig.has(chunk(1, 7))).await;
    })
    .await;

    rig = rig.restart(|_| ()).await;
    rig.with_task(async {
        until(|| rig.is_settled() && rig.fake.pressure().lock().active).await;
        assert_eq!(rig.scanned(), 0, "the pressure is not new");
        rig.disk.walk.request();
        until(|| rig.disk.walk.status(0).requested == Requested::Done).await;
        assert_eq!((rig.scanned(), rig.listed(Worklist::Placement).len()), (299, 0));
        rig.fake.change_map(|map| (map.layout.epoch, map.layout.copies) = (map.epoch, Some(table(2, &[2, 3], &[]))));
        assert!(!rig.is_settled());
        until(|| rig.is_settled()).await;
        assert_eq!(rig.listed(Worklist::Placement).len(), 299);
    })
    .await;
}

#[tokio::test]
async fn a_silent_group_delays_the_end_of_a_scan_but_not_the_other_groups() {
    let rig = Rig::new();
    let (silent, other) = (rig.store(chunk(1, 1), &[]).await, rig.store(chunk(2, 1), &[]).await);
    rig.fake.cluster.silent_groups.lock().insert(GroupId(1));
    rig.with_task(async {
        until(|| !rig.has(other)).await;
        assert!(rig.has(silent) && !rig.is_settled());
        rig.fake.cluster.silent_groups.lock().clear();
        until(|| rig.is_settled() && !rig.has(silent)).await;
        assert_eq!(rig.scanned(), 2);
    })
    .await;
}

#[tokio::test]
async fn a_write_under_the_previous_map_is_checked_on_the_new_slot_once_that_is_filled() {
    let rig = Rig::new();
    rig.with_task(async {
        until(|| rig.is_settled()).await;
        rig.fake.change_map(|map| map.layout.copies = Some(table(2, &[1, 2, 4], &[4])));
        let (stale, marker) = (rig.put(chunk(1, 1), &[2, 3]).await, chunk(1, 2));
        // Garbage collection goes on meanwhile.
        rig.disk.store.change_work(Vec::new(), vec![(Worklist::Garbage, rig.store(marker, &[]).await)]).await.unwrap();
        until(|| !rig.has(marker)).await;
        assert!(!rig.is_settled() && rig.listed(Worklist::Placement).is_empty());
        rig.fake.change_map(|map| map.layout.copies = Some(table(2, &[1, 2, 4], &[])));
        let steady_writes = async {
            for number in 0..u16::MAX {
                rig.put(chunk(2, number), &[2, 4]).await;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            () = steady_writes => panic!("never settled"),
            () = until(|| rig.is_settled()) => assert_eq!(rig.listed(Worklist::Placement), [stale]),
        }
    })
    .await;
}

#[tokio::test]
async fn a_segment_truncated_while_stopped_is_queued_and_reported_until_it_is_repaired() {
    let mut rig = Rig::new();
    rig.put(chunk(1, 1), &[2, 3]).await;
    let lost = rig.put(chunk(2, 2), &[2, 3]).await;
    rig.with_task(until(|| rig.is_settled() && rig.listed(Worklist::New).is_empty())).await;
    let truncate = |path: &std::path::Path| {
        let file = std::fs::File::options().write(true).open(segment_path(path, 1)).unwrap();
        file.set_len(file.metadata().unwrap().len() - 8192).unwrap();
    };
    rig = rig.restart(truncate).await;
    rig.with_task(async {
        until(|| rig.is_settled()).await;
        assert_eq!(rig.fake.cluster.damaged.lock().iter().collect::<HashSet<_>>(), [&lost.hash].into());
        assert_eq!(rig.disk.store.lost_segments().list(9), [1]);
        rig.put(lost, &[]).await;
        until(|| rig.disk.store.lost_segments().list(9).is_empty()).await;
    })
    .await;
    assert!(!rig.restart(|_| ()).await.disk.store.lost_segments().awaits_scan());
}

#[tokio::test(start_paused = true)]
async fn hints_go_out_before_and_after_a_collection_and_wait_for_a_disk_that_is_down() {
    let (fake, hints, scheme, id) = (Fake::with_one_row(), Hints::default(), Scheme::new(2, 1).unwrap(), chunk(1, 1));
    let shard = |index| id.piece(Form::Shards(scheme), index).unwrap();
    fake.change_map(|map| map.layout.retiring.push(ShardTable { scheme, table: table(1, &[3, 4, 5], &[]) }));
    fake.cluster.referenced.lock().extend([id.hash, chunk(1, 2).hash]);
    fake.cluster.deleted.lock().insert(id.hash);
    fake.cluster.down.lock().insert(disk_id(3));
    collect_step(&*fake, &hints, GroupId(1), 0, 1000).await.unwrap().unwrap();
    fake.cluster.down.lock().clear();
    assert!(tokio::time::timeout(Duration::from_secs(9), hints.retry(&*fake)).await.is_err());
    let up = [(1, id), (2, id), (4, shard(1)), (5, shard(2))];
    let mut expected: Vec<_> =
        up.iter().flat_map(|(disk, id)| [true, false].map(|at| (disk_id(*disk), *id, at))).collect();
    expected.extend([(disk_id(3), id, false), (disk_id(3), shard(0), false)]);
    expected.sort();
    let hints_of = |(id, disk): (&DiskId, &Arc<Disk>)| {
        Vec::from_iter(disk.hints.lock().iter().map(|(piece, at)| (*id, *piece, *at)))
    };
    let mut delivered: Vec<_> = fake.cluster.disks.iter().flat_map(hints_of).collect();
    delivered.sort();
    assert_eq!(delivered, expected);
}

#[tokio::test]
async fn scrub_reports_parity_that_passes_its_own_hash_but_does_not_decode() {
    let (fake, scheme, data) = (Fake::with_one_row(), Scheme::new(2, 1).unwrap(), Bytes::from(vec![3; 9_000]));
    let id = ChunkId::of(GroupId(1), &data);
    fake.change_map(|map| map.layout.shards = Some(ShardTable { scheme, table: table(1, &[1, 2, 3], &[]) }));
    let is_mismatch = || has_stripe_mismatch(&*fake, disk_id(3), id, scheme);
    assert!(!is_mismatch().await, "missing shards are no mismatch");
    for ((shard, parts), disk) in scheme.shards().zip(stripe::encode(id, scheme, &[data]).unwrap()).zip(1..) {
        fake.store(disk, id.with_shard(shard), parts.concat());
    }
    assert!(!is_mismatch().await);

    let parity = id.piece(Form::Shards(scheme), 2).unwrap();
    let good = fake.disk(disk_id(3)).chunks.lock()[&parity].clone();
    let len = trailer_offset(good.len() as u32) as usize;
    let payload = Bytes::from(vec![9; len]);
    let trailer = Trailer::decode(scheme, &good[len..]).unwrap().encode(&parity, std::slice::from_ref(&payload));
    fake.store(3, parity, [payload, trailer].concat());
    assert!(is_mismatch().await);
    assert_eq!(fake.cluster.damaged.lock().iter().collect::<HashSet<_>>(), [&id.hash].into());
}

#[tokio::test(start_paused = true)]
async fn a_long_scan_outlasts_any_number_of_short_outages() {
    let rig = Rig::new();
    rig.fake.change_map(|map| map.settings.gc_grace_ms = None);
    for step in 0..11 {
        futures::future::join_all((0..256).map(|number| rig.put(chunk(1, step * 256 + number), &[2, 3]))).await;
    }
    rig.disk.walk.request();
    rig.with_task(async {
        let (mut seen, mut outages) = (0, 0);
        while matches!(rig.disk.walk.status(0).requested, Requested::Waiting | Requested::Running) {
            tokio::time::sleep(Duration::from_millis(1)).await;
            if std::mem::replace(&mut seen, rig.scanned()) != seen {
                rig.fake.cluster.silent_groups.lock().insert(GroupId(1));
                tokio::time::sleep(RETRY_PAUSE / 2).await;
                rig.fake.cluster.silent_groups.lock().clear();
                outages += 1;
            }
        }
        assert_eq!((rig.disk.walk.status(0).requested, rig.scanned(), outages), (Requested::Done, 11 * 256, 11));
    })
    .await;
}

#[tokio::test]
async fn a_marked_piece_costs_no_query_until_its_grace_time_has_passed() {
    let rig = Rig::new();
    rig.fake.change_map(|map| map.settings.gc_grace_ms = None);
    let id = rig.put(chunk(1, 1), &[2, 3]).await;
    rig.with_task(until(|| rig.is_settled() && rig.listed(Worklist::New).is_empty())).await;
    rig.fake.cluster.referenced.lock().clear();
    rig.fake.cluster.lookups.lock().clear();
    rig.disk.store.condemn(vec![id]).await.unwrap();
    rig.disk.store.change_work(Vec::new(), vec![(Worklist::Garbage, id)]).await.unwrap();
    rig.with_task(async {
        until(|| rig.disk.walk.status(0).condemned_bytes == 10_000 || !rig.has(id)).await;
        assert_eq!(rig.fake.cluster.lookups.lock().len(), 0);
        rig.fake.change_map(|map| map.settings.gc_grace_ms = Some(100));
        until(|| !rig.has(id)).await;
    })
    .await;
}
