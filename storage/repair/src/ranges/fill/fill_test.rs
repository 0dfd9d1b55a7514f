use bytes::Bytes;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::{DiskState, Epoch, ErasureScheme};

use super::*;
use crate::fake::{FakeRepairNode, disk_id, placement_row};

/// Disk 1 fills in all tests.
struct FillFixture {
    node: std::sync::Arc<FakeRepairNode>,
    progress: FillProgress,
}

impl FillFixture {
    fn new(copies: PlacementRow, shards: Option<(ErasureScheme, PlacementRow)>) -> Self {
        let fixture = Self { node: FakeRepairNode::with_ranges(6, copies, shards), progress: FillProgress::default() };
        fixture.progress.has_filled_note.store(true, Ordering::Release);
        fixture
    }

    fn filler(&self) -> RowFiller<'_> {
        RowFiller::new(&*self.node, disk_id(1), &self.progress)
    }

    async fn run_fill(&self) -> FillPassOutcome {
        let filler = self.filler();
        loop {
            match filler.fill_weakest_rows(&self.node.client().map()).await {
                FillPassOutcome::Advanced => {}
                outcome => return outcome,
            }
        }
    }

    /// Stores a referenced chunk of `len` bytes as copies on `disks`.
    fn store_copies(&self, number: u32, len: usize, disks: &[u8]) -> ChunkId {
        let data: Bytes = number.to_le_bytes().into_iter().cycle().take(len).collect();
        let id = ChunkId::from_content(GroupId(1 + number % 2), &data);
        for disk in disks {
            self.node.disk(disk_id(*disk)).chunks.lock().insert(id, data.clone());
        }
        self.node.cluster.referenced.lock().insert(id.hash);
        self.node.cluster.references.lock().insert(id);
        id
    }

    fn has_piece(&self, id: ChunkId) -> bool {
        self.node.disk(disk_id(1)).has_piece(&id)
    }

    fn is_settled(&self) -> bool {
        self.progress.is_settled(&self.node.client().map(), disk_id(1))
    }

    fn sum_over_disks(&self, count: impl Fn(&crate::fake::FakeRepairDisk) -> &std::sync::atomic::AtomicUsize) -> usize {
        self.node.cluster.disks.values().map(|disk| count(disk).load(Ordering::Relaxed)).sum()
    }
}

#[tokio::test]
async fn copies_are_listed_once_in_pages_and_pulled() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[1], &[(4, 0)]), None);
    let count = 6 * listing::PAGE_LEN;
    let mut ids: Vec<_> = (0..count as u32).map(|number| fixture.store_copies(number, 8, &[2, 3, 4])).collect();
    ids.push(fixture.store_copies(1, 5 << 20, &[2, 3, 4]));
    assert!(!fixture.is_settled());
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert!(ids.iter().all(|id| fixture.has_piece(*id)) && fixture.is_settled());
    assert_eq!((fixture.progress.finished_rows_still_filling().len(), fixture.progress.remaining_pieces()), (256, 0));
    assert_eq!(fixture.sum_over_disks(|disk| &disk.listed_pieces), ids.len());
}

#[tokio::test]
async fn an_empty_cluster_is_filled_in_a_few_calls_and_progress_outlasts_other_rows() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[1], &[]), None);
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert_eq!(fixture.sum_over_disks(|disk| &disk.listings), 4);
    fixture.node.change_map_and_bump_epoch(|map| {
        let rows = std::sync::Arc::make_mut(map.layout.copies.as_mut().unwrap()).rows_mut();
        rows[7].epoch = Epoch(9);
        rows[8].slots[0].filling = false;
    });
    assert!(!fixture.is_settled());
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert_eq!(
        (fixture.sum_over_disks(|disk| &disk.listings), fixture.progress.finished_rows_still_filling().len()),
        (6, 255)
    );
}

#[tokio::test]
async fn marked_copies_are_pulled_only_if_referenced_and_unreadable_ones_are_queued() {
    let fixture = FillFixture::new(placement_row(&[1, 2], &[1], &[(3, 0)]), None);
    let [garbage, marked, young, lost] = [0, 1, 2, 3].map(|number| fixture.store_copies(number, 8, &[2]));
    let elsewhere = fixture.store_copies(4, 8, &[2, 3]);
    fixture.node.cluster.referenced.lock().retain(|hash| ![garbage.hash, young.hash].contains(hash));
    let source = fixture.node.disk(disk_id(2));
    source.marked.lock().extend([garbage, marked]);
    source.unreadable.lock().insert(lost);
    source.chunks.lock().insert(elsewhere, Bytes::from_static(b"not this"));
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert_eq!(
        [garbage, marked, young, lost, elsewhere].map(|id| fixture.has_piece(id)),
        [false, true, true, false, true]
    );
    assert_eq!(*fixture.node.cluster.queued_as_damaged.lock(), [lost.hash]);
}

#[tokio::test]
async fn a_pass_stops_being_urgent_once_another_slot_is_complete() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[1, 3], &[]), None);
    let id = fixture.store_copies(0, 8, &[2]);
    let filler = fixture.filler();
    let map = fixture.node.client().map();
    assert_eq!(filler.puller(&map).priority_for_fetching(id), IoPriority::Urgent);
    fixture
        .node
        .change_map_and_bump_epoch(|map| map.layout.copies = Some(crate::fake::one_row_table(1, &[1, 2, 3], &[1])));
    assert_eq!(filler.puller(&map).priority_for_fetching(id), IoPriority::Repair);
}

#[tokio::test]
async fn a_full_disk_blocks_the_row_without_reads() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[1], &[]), None);
    let id = fixture.store_copies(0, 8, &[2, 3]);
    *fixture.node.disk(disk_id(1)).is_full.lock() = true;
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Stuck);
    assert!(
        !fixture.is_settled()
            && fixture.progress.remaining_pieces() == 1
            && fixture.sum_over_disks(|disk| &disk.reads) == 0
    );
    *fixture.node.disk(disk_id(1)).is_full.lock() = false;
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert!(fixture.has_piece(id));
}

#[tokio::test]
async fn without_a_credible_source_a_row_waits_for_every_holder_that_is_not_out() {
    // Disk 2 has lost its pieces, and disk 3 is down.
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[1], &[(4, 0)]), None);
    let id = fixture.store_copies(0, 8, &[3, 4]);
    fixture.node.cluster.down.lock().insert(disk_id(3));
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Stuck);
    assert!(fixture.has_piece(id) && fixture.progress.finished_rows_still_filling().is_empty());
    fixture.node.change_map_and_bump_epoch(|map| map.disks[2].state = DiskState::Out);
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
}

#[tokio::test]
async fn a_new_chunk_store_lists_all_holders_of_all_its_rows() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[], &[]), None);
    let ids: Vec<_> = (0..2_000).map(|number| fixture.store_copies(number, 8, &[2 + (number % 3 % 2) as u8])).collect();
    assert_eq!(
        (fixture.run_fill().await, fixture.sum_over_disks(|disk| &disk.listings)),
        (FillPassOutcome::Finished, 0)
    );
    fixture.progress.has_filled_note.store(false, Ordering::Release);
    assert!(!fixture.is_settled());
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert!(ids.iter().all(|id| fixture.has_piece(*id)) && fixture.progress.finished_rows_still_filling().is_empty());
}

#[tokio::test]
async fn a_shard_is_copied_from_a_leaver_or_else_encoded() {
    let scheme = ErasureScheme::new(2, 2).unwrap();
    let fixture = FillFixture::new(
        placement_row(&[4, 5, 6], &[], &[]),
        Some((scheme, placement_row(&[2, 3, 1, 4], &[1], &[(5, 2)]))),
    );
    let (copied, expected) = fixture.node.store_stripe(0, scheme, &[2, 3, 5, 4]);
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    let stored = |chunk: ChunkId| {
        fixture
            .node
            .disk(disk_id(1))
            .chunks
            .lock()
            .get(&chunk.piece_id(StorageForm::Shards(scheme), 2).unwrap())
            .cloned()
    };
    assert_eq!((stored(copied), fixture.sum_over_disks(|disk| &disk.reads)), (Some(expected[2].clone()), 1));

    let (encoded, expected) = fixture.node.store_stripe(1, scheme, &[0, 3, 0, 4]);
    let [(partial, _), (lost, _), (marked, _)] = [(2, [2, 0, 5, 0]), (3, [2, 0, 0, 0]), (4, [2, 3, 5, 4])]
        .map(|(seed, disks)| fixture.node.store_stripe(seed, scheme, &disks));
    fixture.node.disk(disk_id(5)).chunks.lock().retain(|id, _| id.chunk_id() != partial);
    for disk in fixture.node.cluster.disks.values() {
        disk.marked.lock().extend(scheme.shards().map(|shard| marked.with_shard(shard)));
    }
    fixture.node.cluster.referenced.lock().retain(|hash| ![partial.hash, marked.hash].contains(hash));
    fixture.progress.finished_rows.lock().clear();
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert_eq!([encoded, partial, lost, marked].map(stored), [Some(expected[2].clone()), None, None, None]);
    // Both the listing and the audit find it, and the queue has one entry for each hash.
    assert_eq!(HashSet::from_iter(fixture.node.cluster.queued_as_damaged.lock().clone()), HashSet::from([lost.hash]));
}

#[tokio::test]
async fn a_row_waits_for_absent_disks_only_if_no_other_disk_has_its_data() {
    let stranded = placement_row(&[1, 2], &[1, 2], &[(4, 0)]);
    let with_empty_leaver = placement_row(&[1], &[1], &[(4, 0), (5, 0)]);
    let served = placement_row(&[1, 2], &[1], &[(4, 0)]);
    for (row, holders, state, expected) in [
        (&stranded, &[4][..], DiskState::Out, FillPassOutcome::Stuck),
        (&stranded, &[4], DiskState::Draining, FillPassOutcome::Stuck),
        (&stranded, &[4], DiskState::Removed, FillPassOutcome::Finished),
        (&with_empty_leaver, &[4], DiskState::Out, FillPassOutcome::Stuck),
        (&served, &[2, 4], DiskState::Out, FillPassOutcome::Finished),
        (&served, &[2, 4], DiskState::Draining, FillPassOutcome::Finished),
    ] {
        let fixture = FillFixture::new(row.clone(), None);
        fixture.store_copies(0, 8, holders);
        fixture.node.cluster.down.lock().insert(disk_id(4));
        fixture.node.change_map_and_bump_epoch(|map| map.disks[3].state = state);
        assert_eq!(fixture.run_fill().await, expected, "{state:?}");
        assert_eq!(fixture.progress.stranded_row_count(), u64::from(expected == FillPassOutcome::Stuck));
    }
}

#[tokio::test]
async fn chunks_whose_copies_were_all_on_removed_disks_are_queued_as_lost() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3], &[1, 2, 3], &[]), None);
    let mut lost: Vec<_> = (0..2_000).map(|number| fixture.store_copies(number, 8, &[]).hash).collect();
    fixture.store_copies(2_000, 8, &[6]);
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    let mut queued = fixture.node.cluster.queued_as_damaged.lock().clone();
    queued.sort_unstable();
    lost.sort_unstable();
    assert!(queued == lost, "{} of {} are queued", queued.len(), lost.len());
}

#[tokio::test]
async fn a_restore_exempts_only_the_chunks_that_it_is_known_to_await_from_the_audit() {
    for (is_awaited, state, expected, queued) in [
        (Some(true), DiskState::Out, FillPassOutcome::Finished, 0),
        (Some(true), DiskState::Removed, FillPassOutcome::Finished, 0),
        (Some(false), DiskState::Out, FillPassOutcome::Stuck, 0),
        (Some(false), DiskState::Removed, FillPassOutcome::Finished, 1),
        // A restore that began below cluster level 7.
        (None, DiskState::Out, FillPassOutcome::Stuck, 0),
        (None, DiskState::Removed, FillPassOutcome::Finished, 0),
    ] {
        let fixture = FillFixture::new(placement_row(&[1, 2], &[1, 2], &[(4, 0)]), None);
        let chunk = fixture.store_copies(0, 8, &[]);
        let cluster = &fixture.node.cluster;
        *cluster.restore.lock() = Some(cairn_storage_api::meta::backup::UnfinishedRestore { backup: "b".to_owned() });
        *cluster.awaited.lock() = is_awaited.map(|is_awaited| Vec::from_iter(is_awaited.then_some(chunk.hash)));
        cluster.down.lock().insert(disk_id(4));
        fixture.node.change_map_and_bump_epoch(|map| map.disks[3].state = state);
        assert_eq!(fixture.run_fill().await, expected, "{is_awaited:?} {state:?}");
        assert_eq!(cluster.queued_as_damaged.lock().len(), queued, "{is_awaited:?} {state:?}");
    }
}

#[tokio::test]
async fn a_chunk_is_incomplete_if_a_slot_that_is_filled_and_up_lacks_its_piece() {
    let fixture = FillFixture::new(placement_row(&[1, 2, 3, 4], &[1], &[]), None);
    fixture.node.cluster.down.lock().insert(disk_id(4));
    let complete = fixture.store_copies(0, 8, &[2, 3]);
    let mut expected = [fixture.store_copies(2, 8, &[2]).hash, fixture.store_copies(4, 8, &[]).hash];
    expected.sort_unstable();
    let client = fixture.node.client();
    let map = client.map();
    let mut audit = ReferenceAudit::new(client, &map, complete.group, vec![(0, [0; 32]..=[0xff; 32])]);
    assert_eq!(audit.next_incomplete_chunks().await.unwrap().unwrap(), expected.map(|hash| (0, hash)));
}

#[tokio::test]
async fn a_row_whose_disks_have_returned_with_their_shards_does_not_wait_for_a_dead_leaver() {
    let scheme = ErasureScheme::new(2, 2).unwrap();
    let fixture = FillFixture::new(
        placement_row(&[2, 3, 4], &[], &[]),
        Some((scheme, placement_row(&[1, 2, 3, 4], &[1, 2, 3, 4], &[(5, 0)]))),
    );
    let (chunk, _) = fixture.node.store_stripe(0, scheme, &[5, 2, 3, 4]);
    fixture.node.cluster.down.lock().insert(disk_id(5));
    fixture.node.change_map_and_bump_epoch(|map| map.disks[4].state = DiskState::Out);
    assert_eq!(fixture.run_fill().await, FillPassOutcome::Finished);
    assert!(fixture.has_piece(chunk.piece_id(StorageForm::Shards(scheme), 0).unwrap()));
}
