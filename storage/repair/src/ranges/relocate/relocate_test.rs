//! Tests of the `relocate` task on real chunk stores.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::shard::{ShardTrailer, trailer_offset};
use cairn_storage_base::types::{
    ChunkId, DiskState, Epoch, ErasureScheme, GroupId, Leaver, PlacementRow, PlacementTable, ShardTable, Slot,
    StorageForm,
};
use cairn_storage_chunk::Worklist;
use cairn_storage_erasure::locate::{SearchScope, query_disks_for_pieces};
use cairn_storage_erasure::stripe;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::batch::RelocationOptions;
use super::decide::RelocationPlanner;
use super::fixture_test::{FixtureDisk, RelocationFixture, disk_id};
use super::pass::{PassSchedule, PassTally, RelocationSource, RelocationWorker};
use crate::{MaintenanceNode, RangeDisk, RangeProgress, RepairLimiter};

const LONG_CHUNK_LEN: usize = 200_000;

fn one_row_table(disks: &[usize], epoch: Epoch) -> Arc<PlacementTable> {
    let slots = disks.iter().map(|disk| Slot { disk: disk_id(*disk), filling: false }).collect();
    Arc::new(PlacementTable::new(vec![PlacementRow { epoch, slots, leaving: Vec::new() }; 2]).unwrap())
}

fn scheme(data: u8, parity: u8) -> ErasureScheme {
    ErasureScheme::new(data, parity).unwrap()
}

fn sample_chunk(seed: u32, len: usize) -> (ChunkId, Bytes) {
    let mut data = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut data);
    (ChunkId::from_content(GroupId(1 + seed % 2), &data), data.into())
}

async fn wait_until(description: &str, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "{description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Five disks, with all copies assigned to the first three.
fn fixture() -> Arc<RelocationFixture> {
    let fixture = RelocationFixture::new(5);
    fixture.change_map(|map| map.layout.copies = Some(one_row_table(&[0, 1, 2], map.epoch)));
    fixture
}

impl RelocationFixture {
    fn disk(&self, at: usize) -> &FixtureDisk {
        &self.cluster.disks[at]
    }

    fn range_disk(self: &Arc<Self>, at: usize) -> RangeDisk {
        let FixtureDisk { id, store, progress, .. } = self.disk(at);
        let store = store.clone();
        let progress = progress.clone();
        RangeDisk { node: self.clone(), id: *id, store, scan_progress: Arc::default(), progress }
    }

    fn start_tasks(self: &Arc<Self>, disks: impl IntoIterator<Item = usize>) -> JoinSet<()> {
        let run = |at| {
            let disk = self.range_disk(at);
            async move { super::run_relocation(&disk).await }
        };
        disks.into_iter().map(run).collect()
    }

    /// Shard `i` goes to disk `i`.
    fn set_scheme(&self, scheme: Option<ErasureScheme>) {
        self.change_map(|map| {
            let shards = scheme.map(|scheme| ShardTable {
                scheme,
                table: one_row_table(&(0..scheme.width()).collect::<Vec<_>>(), map.epoch),
            });
            map.layout.retiring = std::mem::replace(&mut map.layout.shards, shards).into_iter().collect();
            map.layout.epoch = map.epoch;
        });
    }

    async fn put_copies(&self, seed: u32, len: usize, disks: &[usize]) -> ChunkId {
        let (id, data) = sample_chunk(seed, len);
        for at in disks {
            self.disk(*at).store.put(id, vec![data.clone()]).await.unwrap();
        }
        self.cluster.referenced.lock().insert(id.hash);
        id
    }

    /// Stores the first `count` shards of an unreferenced chunk.
    async fn put_shards(&self, seed: u32, scheme: ErasureScheme, count: usize) -> ChunkId {
        let (id, data) = sample_chunk(seed, LONG_CHUNK_LEN);
        for (shard, parts) in scheme.shards().zip(stripe::encode_shards(id, scheme, &[data]).unwrap()).take(count) {
            self.disk(shard.index()).store.put(id.with_shard(shard), parts).await.unwrap();
        }
        id
    }

    /// Puts all pieces of `disks` on the worklist, as `check` would with the misplaced ones.
    async fn add_all_to_worklist(&self, disks: impl IntoIterator<Item = usize>) {
        for at in disks {
            let disk = self.disk(at);
            let added = disk.store.list(None, 10_000).unwrap().into_iter().map(|(id, _)| (Worklist::Placement, id));
            disk.store.update_worklists(Vec::new(), added.collect()).await.unwrap();
            disk.progress.placement_work.notify_one();
        }
    }

    fn is_settled(&self, at: usize) -> bool {
        let progress = &self.disk(at).progress;
        progress.relocate.is_settled(&self.client().map(), disk_id(at), progress.placement_work.count())
    }

    fn remaining_pieces(&self, at: usize) -> u64 {
        self.disk(at).progress.relocate.remaining_pieces()
    }

    async fn wait_until_settled(&self) {
        wait_until("all disks settle", || (0..5).all(|at| self.is_settled(at) && self.remaining_pieces(at) == 0)).await;
    }

    /// Returns the disks and forms of a chunk's pieces.
    fn piece_locations(&self, chunk: ChunkId) -> Vec<(usize, StorageForm)> {
        let pieces_on =
            |at: usize| self.disk(at).store.list(None, 10_000).unwrap().into_iter().map(move |it| (at, it.0));
        (0..5).flat_map(pieces_on).filter(|(_, id)| id.chunk_id() == chunk).map(|(at, id)| (at, id.form())).collect()
    }

    fn garbage_worklist(&self, at: usize) -> Vec<ChunkId> {
        self.disk(at)
            .store
            .list_work(Worklist::Garbage, None, 100)
            .unwrap()
            .iter()
            .map(|item| item.id.chunk_id())
            .collect()
    }
}

fn locations_on(disks: impl IntoIterator<Item = usize>, form: StorageForm) -> Vec<(usize, StorageForm)> {
    disks.into_iter().map(|disk| (disk, form)).collect()
}

#[tokio::test]
async fn chunks_convert_to_shards_to_another_scheme_and_back_to_copies() {
    let fixture = fixture();
    // The second length is too short for 3+2, which the padding of its 2+1 shards hides.
    let lens = [LONG_CHUNK_LEN, 3 * 65_536 - 1, 1_000, 3 * 65_536];
    let mut chunks = Vec::new();
    for (seed, len) in (0..).zip(lens) {
        chunks.push((fixture.put_copies(seed, len, &[0, 1, 2]).await, len as u32));
    }
    let _tasks = fixture.start_tasks(0..5);
    for next in [Some(scheme(2, 1)), Some(scheme(3, 2)), None] {
        fixture.set_scheme(next);
        fixture.add_all_to_worklist(0..5).await;
        assert!(!fixture.is_settled(0));
        fixture.wait_until_settled().await;
        let layout = fixture.client().map().layout.clone();
        for (id, len) in &chunks {
            let form = layout.form_for(*len);
            let width = if let StorageForm::Shards(scheme) = form { scheme.width() } else { 3 };
            assert_eq!(fixture.piece_locations(*id), locations_on(0..width, form), "{len} bytes under {next:?}");
        }
        let retired: Vec<_> = layout.retiring.iter().map(|shards| (shards.scheme, layout.epoch)).collect();
        assert_eq!(fixture.disk(4).progress.relocate.retired_schemes(), retired);
    }
    for (seed, (id, len)) in (0..).zip(chunks) {
        assert!(fixture.disk(2).store.get(id, 0..len).await.unwrap().concat() == sample_chunk(seed, len as usize).1);
    }
}

#[tokio::test]
async fn the_first_holder_converts_a_chunk_once_and_another_takes_over_from_an_idle_one() {
    let fixture = fixture();
    let mut first_holders = BTreeSet::new();
    for seed in 0..12 {
        first_holders.insert(fixture.put_copies(seed, LONG_CHUNK_LEN, &[0, 1, 2]).await.hash[31] % 3);
    }
    assert_eq!(first_holders.len(), 3);
    fixture.set_scheme(Some(scheme(2, 2)));
    fixture.add_all_to_worklist([0]).await;
    let _tasks = fixture.start_tasks([0]);
    wait_until("disk 0 converts its own share", || fixture.disk(3).puts.load(Relaxed) > 0).await;
    wait_until("disk 0 converts the rest", || fixture.is_settled(0)).await;
    assert_eq!(fixture.disk(3).puts.load(Relaxed), 12);
    assert!((0..4).all(|at| fixture.disk(at).store.usage().chunks == 12));
}

#[tokio::test]
async fn pieces_that_another_disk_releases_during_a_batch_are_finished_and_use_no_repair_rate() {
    const HOUR: Duration = Duration::from_secs(3_600);
    // Chunks of the first length are paced together, and those of the second one at a time.
    for len in [LONG_CHUNK_LEN, 6 << 20] {
        let mut fixture = fixture();
        // The first transfer waits for an hour, and a second one would wait for days.
        Arc::get_mut(&mut fixture).unwrap().limiter = RepairLimiter::new(1, 1);
        fixture.limiter.throttle(HOUR.as_secs() as u32).await;
        let ids = [fixture.put_copies(0, len, &[0]).await, fixture.put_copies(1, len, &[0]).await];
        fixture.set_scheme(Some(scheme(2, 2)));
        fixture.add_all_to_worklist([0]).await;
        let disk = fixture.range_disk(0);
        let source = RelocationSource::Worklist { excluded_forms: Vec::new() };
        let worker = RelocationWorker::new(&disk);
        let mut on_unfinished = |_| {};
        let mut pass = pin!(worker.run_pass(
            &source,
            RelocationOptions { is_retiring: false, may_defer: false },
            None,
            &mut on_unfinished
        ));
        // Run the pass until it waits for the repair rate.
        poll_fn(|context| {
            assert!(pass.as_mut().poll(context).is_pending());
            if fixture.limiter_calls.load(Relaxed) > 0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let releases = ids.map(|id| (id, disk.store.stat(&id).unwrap().unwrap().touched_ms));
        assert_eq!(disk.store.delete_untouched(releases.to_vec()).await.unwrap(), [true; 2]);
        tokio::time::pause();
        tokio::time::advance(HOUR).await;
        tokio::time::resume();

        let tally = tokio::time::timeout(Duration::from_secs(60), pass).await.expect("no wait for the rate").unwrap();
        assert_eq!((tally.finished, tally.unfinished_count()), (2, 0), "{len} bytes");
        assert_eq!(fixture.disk(0).reads.load(Relaxed), 0, "{len} bytes");
        assert!(tally.throttled_time >= HOUR, "{tally:?}");
    }
}

#[tokio::test]
async fn a_leaver_waits_for_the_fill_then_pushes_what_is_missing_and_reports_its_rows() {
    let fixture = fixture();
    let copies = (0..1_200).map(|seed| fixture.put_copies(seed, 100, &[0, 1, 2, 3]));
    futures::future::join_all(copies).await;
    let missed = fixture.put_copies(2_000, 100, &[2]).await;
    let garbage = fixture.put_copies(2_001, 100, &[2]).await;
    fixture.cluster.referenced.lock().remove(&garbage.hash);
    let change_rows = |change: &dyn Fn(&mut PlacementRow)| {
        fixture.change_map(|map| {
            Arc::make_mut(map.layout.copies.as_mut().unwrap()).rows_mut().iter_mut().for_each(change)
        });
    };
    fixture.change_map(|map| map.disks[2].state = DiskState::Draining);
    change_rows(&|row| {
        row.slots[2] = Slot { disk: disk_id(3), filling: true };
        row.leaving.push(Leaver { disk: disk_id(2), position: 2 });
    });
    let _tasks = fixture.start_tasks(0..5);
    tokio::time::sleep(Duration::from_millis(700)).await;
    let progress = &fixture.disk(2).progress.relocate;
    assert_eq!((fixture.disk(2).store.usage().chunks, progress.released_rows().len()), (1_202, 0));

    change_rows(&|row| row.slots[2].filling = false);
    wait_until("the rows are released", || progress.released_rows().len() == 2).await;
    assert_eq!(fixture.piece_locations(missed), locations_on([0, 1, 3], StorageForm::Copies));
    assert_eq!((fixture.garbage_worklist(2), fixture.disk(2).store.usage().chunks), (vec![garbage], 1));
    assert!(!fixture.is_settled(2), "rows still name the draining disk");
    change_rows(&|row| row.leaving.clear());
    fixture.wait_until_settled().await;
}

#[tokio::test]
async fn while_a_slot_is_down_or_full_a_chunk_is_not_converted_but_keeps_three_copies() {
    let fixture = fixture();
    let whole = fixture.put_copies(0, LONG_CHUNK_LEN, &[0, 1, 2]).await;
    fixture.set_scheme(Some(scheme(2, 2)));
    fixture.disk(3).is_down.store(true, Relaxed);
    fixture.add_all_to_worklist(0..3).await;
    let _tasks = fixture.start_tasks(0..5);
    wait_until("the chunk is counted", || (0..3).all(|at| fixture.remaining_pieces(at) == 1)).await;
    fixture.disk(3).is_full.store(true, Relaxed);
    fixture.disk(3).is_down.store(false, Relaxed);
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    assert!((0..5).all(|at| fixture.disk(at).reads.load(Relaxed) == 0) && !fixture.is_settled(0));

    let lacking = fixture.put_copies(1, LONG_CHUNK_LEN, &[0]).await;
    let stray = fixture.put_copies(2, LONG_CHUNK_LEN, &[4]).await;
    fixture.add_all_to_worklist([0, 4]).await;
    let has_copies = |id| fixture.piece_locations(id) == locations_on(0..3, StorageForm::Copies);
    wait_until("the copies are restored", || [whole, lacking, stray].into_iter().all(has_copies)).await;
    fixture.disk(3).is_full.store(false, Relaxed);
    fixture.change_map(|_| {});
    fixture.add_all_to_worklist(0..3).await;
    fixture.wait_until_settled().await;
    assert_eq!(fixture.piece_locations(stray), locations_on(0..4, StorageForm::Shards(scheme(2, 2))));
}

#[tokio::test]
async fn nothing_is_released_without_a_confirmation_or_against_wrong_parity() {
    let fixture = fixture();
    let scheme = scheme(2, 1);
    fixture.set_scheme(Some(scheme));
    let unconfirmed = fixture.put_copies(0, 100, &[3]).await;
    let miscoded = fixture.put_copies(1, LONG_CHUNK_LEN, &[4]).await;
    fixture.put_shards(1, scheme, 2).await;
    // The parity shard passes its own check, but has the payload of a data shard.
    let data =
        Bytes::from(stripe::encode_shards(miscoded, scheme, &[sample_chunk(1, LONG_CHUNK_LEN).1]).unwrap()[0].concat());
    let (payload, trailer) = data.split_at(trailer_offset(data.len() as u32) as usize);
    let id = miscoded.piece_id(StorageForm::Shards(scheme), 2).unwrap();
    let payload = Bytes::copy_from_slice(payload);
    let trailer = ShardTrailer::decode(scheme, trailer).unwrap().encode(&id, std::slice::from_ref(&payload));
    fixture.disk(2).store.put(id, vec![payload, trailer]).await.unwrap();

    fixture.add_all_to_worklist([4]).await;
    let _tasks = fixture.start_tasks(0..5);
    wait_until("the parity is tried twice", || fixture.disk(2).reads.load(Relaxed) >= 2).await;
    fixture.disk(1).refuses_to_confirm.store(true, Relaxed);
    fixture.add_all_to_worklist([3]).await;
    wait_until("the copy is pushed", || fixture.piece_locations(unconfirmed).len() >= 3).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(fixture.piece_locations(unconfirmed), locations_on(0..4, StorageForm::Copies));
    assert!(fixture.piece_locations(miscoded).contains(&(4, StorageForm::Copies)));
    assert_eq!((fixture.remaining_pieces(3), fixture.remaining_pieces(4)), (1, 1));
}

#[tokio::test]
async fn a_scheme_retires_once_no_readable_or_needed_stripe_is_left() {
    let fixture = fixture();
    let old = scheme(2, 2);
    fixture.set_scheme(Some(old));
    let uncommitted = fixture.put_shards(0, old, 3).await;
    let unreadable = fixture.put_shards(1, old, 1).await;
    fixture.cluster.referenced.lock().insert(unreadable.hash);
    fixture.set_scheme(None);
    let _tasks = fixture.start_tasks(0..5);
    wait_until("the unreadable chunk is queued", || fixture.cluster.queued.lock().contains(&unreadable.hash)).await;
    wait_until("the other is converted", || {
        fixture.piece_locations(uncommitted) == locations_on(0..3, StorageForm::Copies)
    })
    .await;
    let disk = fixture.disk(0);
    assert!(disk.progress.relocate.retired_schemes().is_empty() && !fixture.is_settled(0));

    fixture.disk(3).is_down.store(true, Relaxed);
    fixture.cluster.referenced.lock().clear();
    fixture.change_map(|_| {});
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    assert!(disk.progress.relocate.retired_schemes().is_empty(), "the silent disk may have a shard");
    fixture.disk(3).is_down.store(false, Relaxed);
    fixture.change_map(|_| {});
    fixture.wait_until_settled().await;
    assert_eq!(fixture.garbage_worklist(0), [unreadable]);

    let reopened = RangeProgress::default();
    let epoch = fixture.client().map().layout.epoch;
    assert!(reopened.fence.accepts_shards_under(&disk.store, epoch).await.unwrap());
    assert!(!reopened.fence.accepts_shards_under(&disk.store, Epoch(epoch.0 - 1)).await.unwrap());
}

#[tokio::test]
async fn a_draining_disk_settles_while_only_a_retiring_table_names_it() {
    let fixture = fixture();
    let old = scheme(2, 2);
    fixture.set_scheme(Some(old));
    let chunk = fixture.put_shards(0, old, 4).await;
    fixture.cluster.referenced.lock().insert(chunk.hash);
    fixture.set_scheme(None);
    fixture.change_map(|map| map.disks[3].state = DiskState::Draining);
    assert!(!fixture.is_settled(3));

    let _tasks = fixture.start_tasks(0..5);
    fixture.wait_until_settled().await;
    assert_eq!(fixture.piece_locations(chunk), locations_on(0..3, StorageForm::Copies));
    assert_eq!(fixture.client().map().layout.retiring.len(), 1);
}

#[tokio::test]
async fn a_missing_shard_is_rebuilt_a_stray_one_is_moved_and_a_forgotten_scheme_is_converted() {
    let fixture = fixture();
    let current = scheme(2, 2);
    fixture.set_scheme(Some(current));
    let lacking = fixture.put_shards(0, current, 3).await;
    let stray = fixture.put_shards(1, current, 3).await;
    let last = stripe::encode_shards(stray, current, &[sample_chunk(1, LONG_CHUNK_LEN).1]).unwrap().pop().unwrap();
    fixture.disk(4).store.put(stray.piece_id(StorageForm::Shards(current), 3).unwrap(), last).await.unwrap();
    let forgotten = fixture.put_shards(2, scheme(2, 1), 3).await;
    let garbage = fixture.put_shards(3, scheme(2, 1), 1).await;
    fixture.cluster.referenced.lock().extend([lacking.hash, stray.hash, forgotten.hash]);
    fixture.add_all_to_worklist(0..5).await;
    let _tasks = fixture.start_tasks(0..5);
    fixture.wait_until_settled().await;
    for id in [lacking, stray, forgotten] {
        assert_eq!(fixture.piece_locations(id), locations_on(0..4, StorageForm::Shards(current)));
    }
    assert_eq!(fixture.garbage_worklist(0), [garbage]);
}

#[test]
fn a_stuck_source_backs_off_and_takes_over_only_without_progress() {
    let mut schedule = PassSchedule::default();
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    for (second, deferred, may_defer) in [(0, 9, true), (3, 8, true), (6, 8, true), (7, 9, false), (8, 0, true)] {
        schedule.record_pass(0, PassTally { deferred, ..PassTally::default() }, at(second), at(second));
        assert_eq!(schedule.may_defer(0, at(second)), may_defer, "after {second} s");
    }
    for _ in 0..10 {
        schedule.record_pass(0, PassTally { blocked: 1, ..PassTally::default() }, at(10), at(10));
    }
    assert!(!schedule.is_due(0, false, at(25)) && schedule.is_due(0, false, at(26)));
    assert!(schedule.is_due(1, false, at(10)) && schedule.is_due(0, true, at(11)));
}

#[test]
fn a_source_that_was_blocked_does_its_own_share_before_it_takes_over() {
    let mut schedule = PassSchedule::default();
    let start = Instant::now();
    let late = start + Duration::from_secs(10);
    schedule.record_pass(0, PassTally { deferred: 1, blocked: 9, ..PassTally::default() }, start, start);
    assert!(!schedule.may_defer(0, late) && schedule.may_defer(1, late));
    schedule.record_pass(1, PassTally { finished: 3, deferred: 6, blocked: 1, ..PassTally::default() }, late, late);
    assert!(!schedule.may_defer(2, late), "a changing cluster must not prevent a takeover");
}

#[test]
fn a_stuck_source_is_delayed_by_its_busy_time_but_not_by_its_waits() {
    let mut schedule = PassSchedule::default();
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    schedule.record_pass(
        0,
        PassTally { deferred: 1, throttled_time: Duration::from_secs(30), ..PassTally::default() },
        start,
        at(32),
    );
    assert!(!schedule.is_due(0, false, at(39)) && schedule.is_due(0, false, at(40)));
}

#[tokio::test]
async fn copies_are_not_replaced_by_shards_that_one_node_could_destroy() {
    let fixture = fixture();
    let id = fixture.put_copies(1, LONG_CHUNK_LEN, &[0, 1, 2]).await;
    fixture.set_scheme(Some(scheme(3, 2)));
    for (nodes, converts) in [([0, 1, 2, 0, 1], true), ([0, 1, 2, 0, 0], false)] {
        fixture.change_map(|map| map.disks.iter_mut().zip(nodes).for_each(|(disk, node)| disk.node.0 = node));
        let map = fixture.client().map();
        let located = query_disks_for_pieces(fixture.client(), &map, &[id], SearchScope::Rows).await.remove(0);
        let (disk, piece) = located.pieces[0];
        let is_up = &|_| true;
        let has_space = &|_, _| true;
        let plan =
            RelocationPlanner { map: &map, disk, piece, chunk_len: piece.len, located: &located, is_up, has_space }
                .plan();
        assert_eq!((plan.changes_form(), plan.must_wait), (converts, !converts));
    }
}

#[tokio::test]
async fn a_third_copy_stays_while_only_two_disks_are_in_service() {
    let fixture = fixture();
    let id = fixture.put_copies(1, LONG_CHUNK_LEN, &[0, 1, 2]).await;
    let located =
        query_disks_for_pieces(fixture.client(), &fixture.client().map(), &[id], SearchScope::Rows).await.remove(0);
    for (others, is_released) in [(DiskState::Out, false), (DiskState::Draining, true)] {
        fixture.change_map(|map| {
            map.disks[2..].iter_mut().for_each(|disk| disk.state = others);
            map.layout.copies = Some(one_row_table(&[0, 1], map.epoch));
        });
        let map = fixture.client().map();
        let disk = disk_id(2);
        let piece = located.pieces[0].1;
        let is_up = &|_| true;
        let has_space = &|_, _| true;
        let plan =
            RelocationPlanner { map: &map, disk, piece, chunk_len: piece.len, located: &located, is_up, has_space }
                .plan();
        assert_eq!(!plan.to_release.is_empty(), is_released, "{others:?}");
    }
}
