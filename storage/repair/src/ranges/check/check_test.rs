//! The task with a real chunk store, and the hints and stripe checks that share its cluster. Garbage collection uses the
//! wall clock, so these tests run in real time.

use std::collections::HashSet;

use bytes::Bytes;
use cairn_storage_api::status::ScanRequestState;
use cairn_storage_base::shard::{ShardTrailer, trailer_offset};
use cairn_storage_base::types::{ChunkId, DiskId, ErasureScheme, GroupId, ShardTable, StorageForm};
use cairn_storage_chunk::{ChunkStoreOptions, Worklist, segment_path};
use cairn_storage_erasure::stripe;
use futures::FutureExt;

use super::*;
use crate::MaintenanceNode;
use crate::collect::collect_garbage_step_with_hints;
use crate::fake::{FakeRepairDisk, FakeRepairNode, StoreDirectory, disk_id, one_row_table};
use crate::hints::GarbageHintSender;
use crate::scrub::verify_stripe_and_queue_mismatch;

struct CheckFixture {
    fake: Arc<FakeRepairNode>,
    disk: RangeDisk,
    directory: StoreDirectory,
}

impl CheckFixture {
    fn new() -> Self {
        Self::open(FakeRepairNode::with_one_row(), StoreDirectory::new())
    }

    fn open(fake: Arc<FakeRepairNode>, directory: StoreDirectory) -> Self {
        let options = ChunkStoreOptions { reserve_bytes: 0, segment_len: 16 << 20, ..ChunkStoreOptions::default() };
        let store = ChunkStore::open(directory.path(), options).unwrap();
        let node = fake.clone();
        let id = disk_id(1);
        Self {
            fake,
            disk: RangeDisk { node, id, store, scan_progress: Arc::default(), progress: Arc::default() },
            directory,
        }
    }

    async fn restart(self, meanwhile: impl FnOnce(&std::path::Path)) -> Self {
        self.disk.store.close().await.unwrap();
        // A cancelled task may have left a blocking call running.
        wait_until(|| Arc::strong_count(&self.disk.store) == 1).await;
        drop(self.disk);
        meanwhile(self.directory.path());
        *self.fake.pressure().lock() = Default::default();
        Self::open(self.fake, self.directory)
    }

    /// Runs the task for the duration of `test`.
    async fn run_with_check_task<T>(&self, test: impl Future<Output = T>) -> T {
        tokio::select! {
            () = run_checks(&self.disk) => panic!("the task ended"),
            result = test => result,
        }
    }

    /// Stores a piece here and on the disks `others`, without a reference.
    async fn store_unreferenced(&self, id: ChunkId, others: &[u8]) -> ChunkId {
        others.iter().for_each(|other| self.fake.store_piece(*other, id, Bytes::new()));
        self.disk.store.put(id, vec![Bytes::from(vec![1; 10_000])]).await.unwrap();
        id
    }

    /// Stores a piece of a needed chunk here and on the disks `others`.
    async fn store_referenced(&self, id: ChunkId, others: &[u8]) -> ChunkId {
        self.fake.cluster.referenced.lock().insert(id.hash);
        self.store_unreferenced(id, others).await
    }

    fn worklist_ids(&self, list: Worklist) -> Vec<ChunkId> {
        self.disk.store.list_work(list, None, 999).unwrap().iter().map(|item| item.id).collect()
    }

    fn has_piece(&self, id: ChunkId) -> bool {
        self.disk.store.stat(&id).unwrap().is_some()
    }

    fn is_settled(&self) -> bool {
        self.disk.progress.check.is_settled(&self.fake.client().map())
    }

    /// The number of pieces that the current or last full scan since the restart has checked.
    fn scanned_count(&self) -> u64 {
        self.disk.scan_progress.status(0).checked
    }
}

fn chunk_id(group: u32, number: u16) -> ChunkId {
    let mut hash = [0; 32];
    hash[..2].copy_from_slice(&number.to_be_bytes());
    ChunkId { group: GroupId(group), hash }
}

async fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(40), "timed out");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn new_pieces_are_collected_or_checked_for_placement_without_a_scan() {
    let fixture = CheckFixture::new();
    let scheme = ErasureScheme::new(2, 1).unwrap();
    let shard = |number, index| chunk_id(2, number).piece_id(StorageForm::Shards(scheme), index).unwrap();
    fixture.fake.change_map_and_bump_epoch(|map| {
        map.layout.shards = Some(ShardTable { scheme, table: one_row_table(1, &[4, 1, 5], &[]) })
    });
    fixture.fake.cluster.down.lock().insert(disk_id(4));
    fixture.fake.store_piece(5, shard(1, 2), Bytes::new());
    fixture
        .run_with_check_task(async {
            wait_until(|| fixture.is_settled()).await;
            let complete = [
                fixture.store_referenced(chunk_id(1, 1), &[2, 3]).await,
                fixture.store_referenced(shard(1, 1), &[]).await,
            ];
            let incomplete = [
                fixture.store_referenced(chunk_id(1, 2), &[3]).await,
                fixture.store_referenced(shard(2, 1), &[]).await,
            ];
            let misplaced = fixture.store_referenced(shard(3, 2), &[]).await;
            let garbage = [
                fixture.store_unreferenced(chunk_id(1, 4), &[]).await,
                fixture.store_unreferenced(shard(4, 1), &[]).await,
            ];
            wait_until(|| {
                !garbage.iter().any(|id| fixture.has_piece(*id)) && fixture.worklist_ids(Worklist::New).is_empty()
            })
            .await;
            assert_eq!(fixture.worklist_ids(Worklist::Placement), [incomplete[0], incomplete[1], misplaced]);
            assert!(
                complete.iter().all(|id| fixture.has_piece(*id)) && fixture.worklist_ids(Worklist::Garbage).is_empty()
            );
            // The count follows the deletion.
            wait_until(|| fixture.disk.scan_progress.status(0).freed_bytes >= 20_000).await;
            assert_eq!((fixture.scanned_count(), fixture.disk.scan_progress.status(0).freed_bytes), (0, 20_000));
            fixture.disk.progress.placement_work.notified().now_or_never().unwrap();
        })
        .await;
}

#[tokio::test]
async fn a_hinted_piece_stays_listed_until_its_deleted_object_is_collected() {
    let fixture = CheckFixture::new();
    let shared = fixture.store_referenced(chunk_id(1, 1), &[2, 3]).await;
    let deleted = fixture.store_referenced(chunk_id(1, 2), &[2, 3]).await;
    fixture
        .run_with_check_task(async {
            wait_until(|| fixture.is_settled() && fixture.worklist_ids(Worklist::New).is_empty()).await;
            fixture.fake.cluster.deleted.lock().insert(deleted.hash);
            let hints = vec![(Worklist::Garbage, shared), (Worklist::Garbage, deleted)];
            fixture.disk.store.update_worklists(Vec::new(), hints).await.unwrap();
            wait_until(|| fixture.worklist_ids(Worklist::Garbage) == [deleted]).await;
            fixture.fake.cluster.referenced.lock().remove(&deleted.hash);
            wait_until(|| !fixture.has_piece(deleted)).await;
            assert!(fixture.has_piece(shared));
        })
        .await;
}

#[tokio::test]
async fn a_restart_causes_no_scan_but_pressure_a_request_and_a_new_layout_do() {
    let mut fixture = CheckFixture::new();
    futures::future::join_all((0..300).map(|number| fixture.store_referenced(chunk_id(1, number), &[2, 3]))).await;
    fixture.run_with_check_task(wait_until(|| fixture.is_settled())).await;
    assert_eq!(fixture.scanned_count(), 300, "the first scan");

    fixture = fixture.restart(|_| ()).await;
    fixture
        .run_with_check_task(async {
            wait_until(|| fixture.is_settled() && fixture.worklist_ids(Worklist::New).is_empty()).await;
            assert_eq!(fixture.scanned_count(), 0);
            // Its hint is lost.
            fixture.fake.cluster.referenced.lock().remove(&chunk_id(1, 7).hash);
            fixture.fake.cluster.pressure.lock().active = true;
            fixture.fake.pressure().lock().active = true;
            wait_until(|| !fixture.has_piece(chunk_id(1, 7))).await;
        })
        .await;

    fixture = fixture.restart(|_| ()).await;
    fixture
        .run_with_check_task(async {
            wait_until(|| fixture.is_settled() && fixture.fake.pressure().lock().active).await;
            assert_eq!(fixture.scanned_count(), 0, "the pressure is not new");
            fixture.disk.scan_progress.request_scan();
            wait_until(|| fixture.disk.scan_progress.status(0).requested == ScanRequestState::Done).await;
            assert_eq!((fixture.scanned_count(), fixture.worklist_ids(Worklist::Placement).len()), (299, 0));
            fixture.fake.change_map_and_bump_epoch(|map| {
                (map.layout.epoch, map.layout.copies) = (map.epoch, Some(one_row_table(2, &[2, 3], &[])))
            });
            assert!(!fixture.is_settled());
            wait_until(|| fixture.is_settled()).await;
            assert_eq!(fixture.worklist_ids(Worklist::Placement).len(), 299);
        })
        .await;
}

#[tokio::test]
async fn an_unresponsive_group_delays_the_end_of_a_scan_but_not_the_other_groups() {
    let fixture = CheckFixture::new();
    let unresponsive = fixture.store_unreferenced(chunk_id(1, 1), &[]).await;
    let other = fixture.store_unreferenced(chunk_id(2, 1), &[]).await;
    fixture.fake.cluster.unresponsive_groups.lock().insert(GroupId(1));
    fixture
        .run_with_check_task(async {
            wait_until(|| !fixture.has_piece(other)).await;
            assert!(fixture.has_piece(unresponsive) && !fixture.is_settled());
            fixture.fake.cluster.unresponsive_groups.lock().clear();
            wait_until(|| fixture.is_settled() && !fixture.has_piece(unresponsive)).await;
            assert_eq!(fixture.scanned_count(), 2);
        })
        .await;
}

#[tokio::test]
async fn a_write_under_the_previous_map_is_checked_on_the_new_slot_once_that_is_filled() {
    let fixture = CheckFixture::new();
    fixture.run_with_check_task(async {
        wait_until(|| fixture.is_settled()).await;
        fixture.fake.change_map_and_bump_epoch(|map| map.layout.copies = Some(one_row_table(2, &[1, 2, 4], &[4])));
        let stale = fixture.store_referenced(chunk_id(1, 1), &[2, 3]).await;
        let marker = chunk_id(1, 2);
        // Garbage collection goes on meanwhile.
        fixture.disk.store.update_worklists(Vec::new(), vec![(Worklist::Garbage, fixture.store_unreferenced(marker, &[]).await)]).await.unwrap();
        wait_until(|| !fixture.has_piece(marker)).await;
        assert!(!fixture.is_settled() && fixture.worklist_ids(Worklist::Placement).is_empty());
        fixture.fake.change_map_and_bump_epoch(|map| map.layout.copies = Some(one_row_table(2, &[1, 2, 4], &[])));
        let steady_writes = async {
            for number in 0..u16::MAX {
                fixture.store_referenced(chunk_id(2, number), &[2, 4]).await;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            () = steady_writes => panic!("never settled"),
            () = wait_until(|| fixture.is_settled()) => assert_eq!(fixture.worklist_ids(Worklist::Placement), [stale]),
        }
    })
    .await;
}

#[tokio::test]
async fn a_segment_truncated_while_stopped_is_queued_and_reported_until_it_is_repaired() {
    let mut fixture = CheckFixture::new();
    fixture.store_referenced(chunk_id(1, 1), &[2, 3]).await;
    let lost = fixture.store_referenced(chunk_id(2, 2), &[2, 3]).await;
    fixture
        .run_with_check_task(wait_until(|| fixture.is_settled() && fixture.worklist_ids(Worklist::New).is_empty()))
        .await;
    let truncate = |path: &std::path::Path| {
        let file = std::fs::File::options().write(true).open(segment_path(path, 1)).unwrap();
        file.set_len(file.metadata().unwrap().len() - 8192).unwrap();
    };
    fixture = fixture.restart(truncate).await;
    fixture
        .run_with_check_task(async {
            wait_until(|| fixture.is_settled()).await;
            assert_eq!(
                fixture.fake.cluster.queued_as_damaged.lock().iter().collect::<HashSet<_>>(),
                [&lost.hash].into()
            );
            assert_eq!(fixture.disk.store.lost_segments().list(9), [1]);
            fixture.store_referenced(lost, &[]).await;
            wait_until(|| fixture.disk.store.lost_segments().list(9).is_empty()).await;
        })
        .await;
    assert!(!fixture.restart(|_| ()).await.disk.store.lost_segments().needs_scan());
}

#[tokio::test(start_paused = true)]
async fn hints_go_out_before_and_after_a_collection_and_wait_for_a_disk_that_is_down() {
    let fake = FakeRepairNode::with_one_row();
    let hints = GarbageHintSender::default();
    let scheme = ErasureScheme::new(2, 1).unwrap();
    let id = chunk_id(1, 1);
    let shard = |index| id.piece_id(StorageForm::Shards(scheme), index).unwrap();
    fake.change_map_and_bump_epoch(|map| {
        map.layout.retiring.push(ShardTable { scheme, table: one_row_table(1, &[3, 4, 5], &[]) })
    });
    fake.cluster.referenced.lock().extend([id.hash, chunk_id(1, 2).hash]);
    fake.cluster.deleted.lock().insert(id.hash);
    fake.cluster.down.lock().insert(disk_id(3));
    collect_garbage_step_with_hints(&*fake, &hints, GroupId(1), 0, 1000).await.unwrap().unwrap();
    fake.cluster.down.lock().clear();
    assert!(tokio::time::timeout(Duration::from_secs(9), hints.retry_pending_forever(&*fake)).await.is_err());
    let up = [(1, id), (2, id), (4, shard(1)), (5, shard(2))];
    let mut expected: Vec<_> =
        up.iter().flat_map(|(disk, id)| [true, false].map(|at| (disk_id(*disk), *id, at))).collect();
    expected.extend([(disk_id(3), id, false), (disk_id(3), shard(0), false)]);
    expected.sort();
    let hints_of = |(id, disk): (&DiskId, &Arc<FakeRepairDisk>)| {
        Vec::from_iter(disk.hints.lock().iter().map(|(piece, at)| (*id, *piece, *at)))
    };
    let mut delivered: Vec<_> = fake.cluster.disks.iter().flat_map(hints_of).collect();
    delivered.sort();
    assert_eq!(delivered, expected);
}

#[tokio::test]
async fn scrub_reports_parity_that_passes_its_own_hash_but_does_not_decode() {
    let fake = FakeRepairNode::with_one_row();
    let scheme = ErasureScheme::new(2, 1).unwrap();
    let data = Bytes::from(vec![3; 9_000]);
    let id = ChunkId::from_content(GroupId(1), &data);
    fake.change_map_and_bump_epoch(|map| {
        map.layout.shards = Some(ShardTable { scheme, table: one_row_table(1, &[1, 2, 3], &[]) })
    });
    let is_mismatch = || verify_stripe_and_queue_mismatch(&*fake, disk_id(3), id, scheme);
    assert!(!is_mismatch().await, "missing shards are no mismatch");
    for ((shard, parts), disk) in scheme.shards().zip(stripe::encode_shards(id, scheme, &[data]).unwrap()).zip(1..) {
        fake.store_piece(disk, id.with_shard(shard), parts.concat());
    }
    assert!(!is_mismatch().await);

    let parity = id.piece_id(StorageForm::Shards(scheme), 2).unwrap();
    let good = fake.disk(disk_id(3)).chunks.lock()[&parity].clone();
    let len = trailer_offset(good.len() as u32) as usize;
    let payload = Bytes::from(vec![9; len]);
    let trailer = ShardTrailer::decode(scheme, &good[len..]).unwrap().encode(&parity, std::slice::from_ref(&payload));
    fake.store_piece(3, parity, [payload, trailer].concat());
    assert!(is_mismatch().await);
    assert_eq!(fake.cluster.queued_as_damaged.lock().iter().collect::<HashSet<_>>(), [&id.hash].into());
}

#[tokio::test(start_paused = true)]
async fn a_long_scan_outlasts_any_number_of_short_outages() {
    let fixture = CheckFixture::new();
    fixture.fake.change_map_and_bump_epoch(|map| map.settings.gc_grace_ms = None);
    for step in 0..11 {
        futures::future::join_all(
            (0..256).map(|number| fixture.store_referenced(chunk_id(1, step * 256 + number), &[2, 3])),
        )
        .await;
    }
    fixture.disk.scan_progress.request_scan();
    fixture
        .run_with_check_task(async {
            let mut seen = 0;
            let mut outages = 0;
            while matches!(
                fixture.disk.scan_progress.status(0).requested,
                ScanRequestState::Waiting | ScanRequestState::Running
            ) {
                tokio::time::sleep(Duration::from_millis(1)).await;
                if std::mem::replace(&mut seen, fixture.scanned_count()) != seen {
                    fixture.fake.cluster.unresponsive_groups.lock().insert(GroupId(1));
                    tokio::time::sleep(RETRY_DELAY / 2).await;
                    fixture.fake.cluster.unresponsive_groups.lock().clear();
                    outages += 1;
                }
            }
            assert_eq!(
                (fixture.disk.scan_progress.status(0).requested, fixture.scanned_count(), outages),
                (ScanRequestState::Done, 11 * 256, 11)
            );
        })
        .await;
}

#[tokio::test]
async fn a_marked_piece_costs_no_query_until_its_grace_time_has_passed() {
    let fixture = CheckFixture::new();
    fixture.fake.change_map_and_bump_epoch(|map| map.settings.gc_grace_ms = None);
    let id = fixture.store_referenced(chunk_id(1, 1), &[2, 3]).await;
    fixture
        .run_with_check_task(wait_until(|| fixture.is_settled() && fixture.worklist_ids(Worklist::New).is_empty()))
        .await;
    fixture.fake.cluster.referenced.lock().clear();
    fixture.fake.cluster.lookup_sizes.lock().clear();
    fixture.disk.store.mark_garbage(vec![id]).await.unwrap();
    fixture.disk.store.update_worklists(Vec::new(), vec![(Worklist::Garbage, id)]).await.unwrap();
    fixture
        .run_with_check_task(async {
            wait_until(|| fixture.disk.scan_progress.status(0).condemned_bytes == 10_000 || !fixture.has_piece(id))
                .await;
            assert_eq!(fixture.fake.cluster.lookup_sizes.lock().len(), 0);
            fixture.fake.change_map_and_bump_epoch(|map| map.settings.gc_grace_ms = Some(100));
            wait_until(|| !fixture.has_piece(id)).await;
        })
        .await;
}

#[tokio::test]
async fn a_step_reads_past_marked_pieces_until_it_has_a_full_batch() {
    let fixture = CheckFixture::new();
    let store = &fixture.disk.store;
    store.enable_worklists().unwrap();
    let ids: Vec<ChunkId> = (0..600).map(|number| chunk_id(1, number)).collect();
    futures::future::try_join_all(ids.iter().map(|id| store.put(*id, vec![Bytes::from_static(b"x")]))).await.unwrap();
    store.update_worklists(Vec::new(), ids.iter().map(|id| (Worklist::Garbage, *id)).collect()).await.unwrap();
    store.mark_garbage(ids.iter().copied().step_by(2).collect()).await.unwrap();
    let read_page = |after, grace_ms| {
        let page = lists::read_worklist_page(store, Worklist::Garbage, after, grace_ms).unwrap();
        (page.items.len(), page.is_last)
    };
    assert_eq!([None, Some(ids[511])].map(|after| read_page(after, u64::MAX)), [(512, false), (88, true)]);
    assert_eq!(read_page(None, 0), (256, false));
}
