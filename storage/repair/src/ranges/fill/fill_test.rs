use bytes::Bytes;
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::{DiskState, Epoch, Scheme};

use super::*;
use crate::fake::{Fake, disk_id, row};

/// Disk 1 fills in all tests.
struct Test {
    world: std::sync::Arc<Fake>,
    progress: Progress,
}

impl Test {
    fn new(copies: Row, shards: Option<(Scheme, Row)>) -> Self {
        let test = Self { world: Fake::with_ranges(6, copies, shards), progress: Progress::default() };
        test.progress.has_note.store(true, Ordering::Release);
        test
    }

    fn filler(&self) -> Filler<'_> {
        Filler::new(&*self.world, disk_id(1), &self.progress)
    }

    async fn fill(&self) -> Outcome {
        let filler = self.filler();
        loop {
            match filler.pass(&self.world.client().map()).await {
                Outcome::Advanced => {}
                outcome => return outcome,
            }
        }
    }

    /// Stores a referenced chunk of `len` bytes as copies on `disks`.
    fn copy(&self, number: u32, len: usize, disks: &[u8]) -> ChunkId {
        let data: Bytes = number.to_le_bytes().into_iter().cycle().take(len).collect();
        let id = ChunkId::of(GroupId(1 + number % 2), &data);
        for disk in disks {
            self.world.disk(disk_id(*disk)).chunks.lock().insert(id, data.clone());
        }
        self.world.cluster.referenced.lock().insert(id.hash);
        self.world.cluster.references.lock().insert(id);
        id
    }

    fn has(&self, id: ChunkId) -> bool {
        self.world.disk(disk_id(1)).has(&id)
    }

    fn is_settled(&self) -> bool {
        self.progress.is_settled(&self.world.client().map(), disk_id(1))
    }

    fn total(&self, count: impl Fn(&crate::fake::Disk) -> &std::sync::atomic::AtomicUsize) -> usize {
        self.world.cluster.disks.values().map(|disk| count(disk).load(Ordering::Relaxed)).sum()
    }
}

#[tokio::test]
async fn copies_are_listed_once_in_pages_and_pulled() {
    let test = Test::new(row(&[1, 2, 3], &[1], &[(4, 0)]), None);
    let count = 6 * listing::PAGE;
    let mut ids: Vec<_> = (0..count as u32).map(|number| test.copy(number, 8, &[2, 3, 4])).collect();
    ids.push(test.copy(1, 5 << 20, &[2, 3, 4]));
    assert!(!test.is_settled());
    assert_eq!(test.fill().await, Outcome::Finished);
    assert!(ids.iter().all(|id| test.has(*id)) && test.is_settled());
    assert_eq!((test.progress.filled().len(), test.progress.remaining()), (256, 0));
    assert_eq!(test.total(|disk| &disk.listed_pieces), ids.len());
}

#[tokio::test]
async fn an_empty_cluster_is_filled_in_a_few_calls_and_progress_outlasts_other_rows() {
    let test = Test::new(row(&[1, 2, 3], &[1], &[]), None);
    assert_eq!(test.fill().await, Outcome::Finished);
    assert_eq!(test.total(|disk| &disk.listings), 4);
    test.world.change_map(|map| {
        let rows = std::sync::Arc::make_mut(map.layout.copies.as_mut().unwrap()).rows_mut();
        rows[7].epoch = Epoch(9);
        rows[8].slots[0].filling = false;
    });
    assert!(!test.is_settled());
    assert_eq!(test.fill().await, Outcome::Finished);
    assert_eq!((test.total(|disk| &disk.listings), test.progress.filled().len()), (6, 255));
}

#[tokio::test]
async fn marked_copies_are_pulled_only_if_referenced_and_unreadable_ones_are_queued() {
    let test = Test::new(row(&[1, 2], &[1], &[(3, 0)]), None);
    let [garbage, marked, young, lost] = [0, 1, 2, 3].map(|number| test.copy(number, 8, &[2]));
    let elsewhere = test.copy(4, 8, &[2, 3]);
    test.world.cluster.referenced.lock().retain(|hash| ![garbage.hash, young.hash].contains(hash));
    let source = test.world.disk(disk_id(2));
    source.marked.lock().extend([garbage, marked]);
    source.unreadable.lock().insert(lost);
    source.chunks.lock().insert(elsewhere, Bytes::from_static(b"not this"));
    assert_eq!(test.fill().await, Outcome::Finished);
    assert_eq!([garbage, marked, young, lost, elsewhere].map(|id| test.has(id)), [false, true, true, false, true]);
    assert_eq!(*test.world.cluster.damaged.lock(), [lost.hash]);
}

#[tokio::test]
async fn a_pass_stops_being_urgent_once_another_slot_is_complete() {
    let test = Test::new(row(&[1, 2, 3], &[1, 3], &[]), None);
    let (id, filler, map) = (test.copy(0, 8, &[2]), test.filler(), test.world.client().map());
    assert_eq!(filler.puller(&map).priority(id), Priority::Urgent);
    test.world.change_map(|map| map.layout.copies = Some(crate::fake::table(1, &[1, 2, 3], &[1])));
    assert_eq!(filler.puller(&map).priority(id), Priority::Repair);
}

#[tokio::test]
async fn a_full_disk_blocks_the_row_without_reads() {
    let test = Test::new(row(&[1, 2, 3], &[1], &[]), None);
    let id = test.copy(0, 8, &[2, 3]);
    *test.world.disk(disk_id(1)).is_full.lock() = true;
    assert_eq!(test.fill().await, Outcome::Stuck);
    assert!(!test.is_settled() && test.progress.remaining() == 1 && test.total(|disk| &disk.reads) == 0);
    *test.world.disk(disk_id(1)).is_full.lock() = false;
    assert_eq!(test.fill().await, Outcome::Finished);
    assert!(test.has(id));
}

#[tokio::test]
async fn without_a_credible_source_a_row_waits_for_every_holder_that_is_not_out() {
    // Disk 2 has lost its pieces, and disk 3 is down.
    let test = Test::new(row(&[1, 2, 3], &[1], &[(4, 0)]), None);
    let id = test.copy(0, 8, &[3, 4]);
    test.world.cluster.down.lock().insert(disk_id(3));
    assert_eq!(test.fill().await, Outcome::Stuck);
    assert!(test.has(id) && test.progress.filled().is_empty());
    test.world.change_map(|map| map.disks[2].state = DiskState::Out);
    assert_eq!(test.fill().await, Outcome::Finished);
}

#[tokio::test]
async fn a_new_chunk_store_lists_all_holders_of_all_its_rows() {
    let test = Test::new(row(&[1, 2, 3], &[], &[]), None);
    let ids: Vec<_> = (0..2_000).map(|number| test.copy(number, 8, &[2 + (number % 3 % 2) as u8])).collect();
    assert_eq!((test.fill().await, test.total(|disk| &disk.listings)), (Outcome::Finished, 0));
    test.progress.has_note.store(false, Ordering::Release);
    assert!(!test.is_settled());
    assert_eq!(test.fill().await, Outcome::Finished);
    assert!(ids.iter().all(|id| test.has(*id)) && test.progress.filled().is_empty());
}

#[tokio::test]
async fn a_shard_is_copied_from_a_leaver_or_else_encoded() {
    let scheme = Scheme::new(2, 2).unwrap();
    let test = Test::new(row(&[4, 5, 6], &[], &[]), Some((scheme, row(&[2, 3, 1, 4], &[1], &[(5, 2)]))));
    let (copied, expected) = test.world.stripe(0, scheme, &[2, 3, 5, 4]);
    assert_eq!(test.fill().await, Outcome::Finished);
    let stored = |chunk: ChunkId| {
        test.world.disk(disk_id(1)).chunks.lock().get(&chunk.piece(Form::Shards(scheme), 2).unwrap()).cloned()
    };
    assert_eq!((stored(copied), test.total(|disk| &disk.reads)), (Some(expected[2].clone()), 1));

    let (encoded, expected) = test.world.stripe(1, scheme, &[0, 3, 0, 4]);
    let [(partial, _), (lost, _), (marked, _)] = [(2, [2, 0, 5, 0]), (3, [2, 0, 0, 0]), (4, [2, 3, 5, 4])]
        .map(|(seed, disks)| test.world.stripe(seed, scheme, &disks));
    test.world.disk(disk_id(5)).chunks.lock().retain(|id, _| id.chunk() != partial);
    for disk in test.world.cluster.disks.values() {
        disk.marked.lock().extend(scheme.shards().map(|shard| marked.with_shard(shard)));
    }
    test.world.cluster.referenced.lock().retain(|hash| ![partial.hash, marked.hash].contains(hash));
    test.progress.done.lock().clear();
    assert_eq!(test.fill().await, Outcome::Finished);
    assert_eq!([encoded, partial, lost, marked].map(stored), [Some(expected[2].clone()), None, None, None]);
    // Both the listing and the audit find it, and the queue has one entry for each hash.
    assert_eq!(HashSet::from_iter(test.world.cluster.damaged.lock().clone()), HashSet::from([lost.hash]));
}

#[tokio::test]
async fn a_row_waits_for_absent_disks_only_if_no_other_disk_has_its_data() {
    let stranded = row(&[1, 2], &[1, 2], &[(4, 0)]);
    let with_empty_leaver = row(&[1], &[1], &[(4, 0), (5, 0)]);
    let served = row(&[1, 2], &[1], &[(4, 0)]);
    for (row, holders, state, expected) in [
        (&stranded, &[4][..], DiskState::Out, Outcome::Stuck),
        (&stranded, &[4], DiskState::Draining, Outcome::Stuck),
        (&stranded, &[4], DiskState::Removed, Outcome::Finished),
        (&with_empty_leaver, &[4], DiskState::Out, Outcome::Stuck),
        (&served, &[2, 4], DiskState::Out, Outcome::Finished),
        (&served, &[2, 4], DiskState::Draining, Outcome::Finished),
    ] {
        let test = Test::new(row.clone(), None);
        test.copy(0, 8, holders);
        test.world.cluster.down.lock().insert(disk_id(4));
        test.world.change_map(|map| map.disks[3].state = state);
        assert_eq!(test.fill().await, expected, "{state:?}");
        assert_eq!(test.progress.stranded(), u64::from(expected == Outcome::Stuck));
    }
}

#[tokio::test]
async fn chunks_whose_copies_were_all_on_removed_disks_are_queued_as_lost() {
    let test = Test::new(row(&[1, 2, 3], &[1, 2, 3], &[]), None);
    let mut lost: Vec<_> = (0..2_000).map(|number| test.copy(number, 8, &[]).hash).collect();
    test.copy(2_000, 8, &[6]);
    assert_eq!(test.fill().await, Outcome::Finished);
    let mut queued = test.world.cluster.damaged.lock().clone();
    queued.sort_unstable();
    lost.sort_unstable();
    assert!(queued == lost, "{} of {} are queued", queued.len(), lost.len());
}

#[tokio::test]
async fn a_restore_exempts_only_the_chunks_that_it_is_known_to_await_from_the_audit() {
    for (is_awaited, state, expected, queued) in [
        (Some(true), DiskState::Out, Outcome::Finished, 0),
        (Some(true), DiskState::Removed, Outcome::Finished, 0),
        (Some(false), DiskState::Out, Outcome::Stuck, 0),
        (Some(false), DiskState::Removed, Outcome::Finished, 1),
        // A restore that began below cluster level 7.
        (None, DiskState::Out, Outcome::Stuck, 0),
        (None, DiskState::Removed, Outcome::Finished, 0),
    ] {
        let test = Test::new(row(&[1, 2], &[1, 2], &[(4, 0)]), None);
        let chunk = test.copy(0, 8, &[]);
        let cluster = &test.world.cluster;
        *cluster.restore.lock() = Some(cairn_storage_api::meta::backup::UnfinishedRestore { backup: "b".to_owned() });
        *cluster.awaited.lock() = is_awaited.map(|is_awaited| Vec::from_iter(is_awaited.then_some(chunk.hash)));
        cluster.down.lock().insert(disk_id(4));
        test.world.change_map(|map| map.disks[3].state = state);
        assert_eq!(test.fill().await, expected, "{is_awaited:?} {state:?}");
        assert_eq!(cluster.damaged.lock().len(), queued, "{is_awaited:?} {state:?}");
    }
}

#[tokio::test]
async fn a_chunk_is_incomplete_if_a_slot_that_is_filled_and_up_lacks_its_piece() {
    let test = Test::new(row(&[1, 2, 3, 4], &[1], &[]), None);
    test.world.cluster.down.lock().insert(disk_id(4));
    let complete = test.copy(0, 8, &[2, 3]);
    let mut expected = [test.copy(2, 8, &[2]).hash, test.copy(4, 8, &[]).hash];
    expected.sort_unstable();
    let client = test.world.client();
    let map = client.map();
    let mut audit = Audit::new(client, &map, complete.group, vec![(0, [0; 32]..=[0xff; 32])]);
    assert_eq!(audit.next_incomplete().await.unwrap().unwrap(), expected.map(|hash| (0, hash)));
}

#[tokio::test]
async fn a_row_whose_disks_have_returned_with_their_shards_does_not_wait_for_a_dead_leaver() {
    let scheme = Scheme::new(2, 2).unwrap();
    let test = Test::new(row(&[2, 3, 4], &[], &[]), Some((scheme, row(&[1, 2, 3, 4], &[1, 2, 3, 4], &[(5, 0)]))));
    let (chunk, _) = test.world.stripe(0, scheme, &[5, 2, 3, 4]);
    test.world.cluster.down.lock().insert(disk_id(5));
    test.world.change_map(|map| map.disks[4].state = DiskState::Out);
    assert_eq!(test.fill().await, Outcome::Finished);
    assert!(test.has(chunk.piece(Form::Shards(scheme), 0).unwrap()));
}
