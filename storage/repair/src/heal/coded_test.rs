use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_storage_base::types::{DiskState, ErasureScheme};

use super::super::{FirstSeenTimes, VerifiedEntries};
use super::*;
use crate::fake::{FakeRepairNode, disk_id, placement_row};
use crate::{MaintenanceNode, RepairOptions};

/// Copies belong on disks 4, 5 and 6, and shards of 2+2 on disks 1 to 4.
struct CodedRepairFixture {
    node: Arc<FakeRepairNode>,
    scheme: ErasureScheme,
    verified: VerifiedEntries,
}

impl CodedRepairFixture {
    fn new() -> Self {
        let scheme = ErasureScheme::new(2, 2).unwrap();
        let node = FakeRepairNode::with_ranges(
            6,
            placement_row(&[4, 5, 6], &[], &[]),
            Some((scheme, placement_row(&[1, 2, 3, 4], &[], &[]))),
        );
        Self { node, scheme, verified: VerifiedEntries::default() }
    }

    /// Queues a chunk as damaged, with shards and copies on these disks.
    fn queue_damaged_chunk(&self, scheme: ErasureScheme, shards: &[u8], copies: &[u8]) -> ChunkId {
        let (chunk, _) = self.node.store_stripe(0, scheme, shards);
        for disk in copies {
            self.node.disk(disk_id(*disk)).chunks.lock().insert(chunk, FakeRepairNode::long_chunk(0));
        }
        self.node.cluster.repair_queue.lock().push(RepairEntry { hash: chunk.hash, queued_ms: 0, known: Vec::new() });
        chunk
    }

    /// Returns whether the entry was finished.
    async fn run_round(&self, chunk: ChunkId) -> bool {
        let map = self.node.client().map();
        let options = RepairOptions::default();
        let repairer = QueueRepairer {
            node: &*self.node,
            options: &options,
            map: &map,
            group: chunk.group,
            verified: &self.verified,
        };
        repairer.run_round(&mut FirstSeenTimes::new()).await.unwrap().finished == 1
    }

    /// Returns the disks that have a shard of the current scheme, and those that have a copy.
    fn holders(&self) -> (Vec<u8>, Vec<u8>) {
        let holders_of = |form| {
            let has = |disk: &u8| self.node.disk(disk_id(*disk)).chunks.lock().keys().any(|id| id.form() == form);
            (1..=6).filter(has).collect()
        };
        (holders_of(StorageForm::Shards(self.scheme)), holders_of(StorageForm::Copies))
    }

    fn read_count(&self) -> usize {
        let disks = self.node.cluster.disks.values();
        disks.map(|disk| disk.reads.load(Ordering::Relaxed) + disk.verifications.load(Ordering::Relaxed)).sum()
    }
}

#[tokio::test]
async fn the_pieces_of_a_chunk_decide_which_form_is_completed() {
    let all = vec![1, 2, 3, 4];
    for (shards, copies, expected) in [
        (&[0, 2, 0, 4][..], &[][..], (all.clone(), vec![])),
        // Shards that a gateway wrote under an older map.
        (&[5, 6, 0, 0], &[], (vec![1, 2, 3, 4, 5, 6], vec![])),
        (&[], &[5], (vec![], vec![4, 5, 6])),
        (&[1, 0, 0, 0], &[5], (all.clone(), vec![5])),
        // Conversion is releasing the copies.
        (&[1, 2, 3, 4], &[5], (all.clone(), vec![5])),
    ] {
        let fixture = CodedRepairFixture::new();
        assert!(
            fixture.run_round(fixture.queue_damaged_chunk(fixture.scheme, shards, copies)).await,
            "{shards:?} {copies:?}"
        );
        assert_eq!(fixture.holders(), expected, "{shards:?} {copies:?}");
    }
}

#[tokio::test]
async fn a_chunk_in_a_retiring_scheme_gets_the_current_form() {
    for is_coded in [true, false] {
        let fixture = CodedRepairFixture::new();
        let old = ErasureScheme::new(2, 1).unwrap();
        fixture.node.change_map_and_bump_epoch(|map| {
            let table =
                cairn_storage_base::types::PlacementTable::new(vec![placement_row(&[1, 2, 3], &[], &[])]).unwrap();
            map.layout.retiring.push(ShardTable { scheme: old, table: Arc::new(table) });
            map.layout.shards.take_if(|_| !is_coded);
        });
        assert!(fixture.run_round(fixture.queue_damaged_chunk(old, &[1, 0, 3], &[])).await);
        assert_eq!(fixture.holders(), if is_coded { (vec![1, 2, 3, 4], vec![]) } else { (vec![], vec![4, 5, 6]) });
    }
}

#[tokio::test]
async fn an_entry_waits_for_a_down_disk_without_reads_but_not_for_one_that_is_out() {
    let fixture = CodedRepairFixture::new();
    let chunk = fixture.queue_damaged_chunk(fixture.scheme, &[0, 0, 3, 0], &[5]);
    fixture.node.cluster.down.lock().insert(disk_id(1));
    assert!(!fixture.run_round(chunk).await);
    assert_eq!(fixture.holders(), (vec![2, 3, 4], vec![4, 5, 6]), "the copies protect it meanwhile");
    let reads = fixture.read_count();
    assert!(!fixture.run_round(chunk).await);
    assert_eq!(fixture.read_count(), reads);
    fixture.node.change_map_and_bump_epoch(|map| map.disks[0].state = DiskState::Out);
    assert!(fixture.run_round(chunk).await);
}

#[tokio::test]
async fn an_unreadable_shard_is_rewritten_and_a_chunk_without_a_source_stays_queued() {
    let fixture = CodedRepairFixture::new();
    let chunk = fixture.queue_damaged_chunk(fixture.scheme, &[1, 2, 3, 4], &[]);
    let disk = fixture.node.disk(disk_id(1));
    disk.unreadable.lock().extend(chunk.piece_id(StorageForm::Shards(fixture.scheme), 0));
    assert!(fixture.run_round(chunk).await && disk.unreadable.lock().is_empty());

    let fixture = CodedRepairFixture::new();
    let chunk = fixture.queue_damaged_chunk(fixture.scheme, &[1, 0, 0, 0], &[]);
    assert!(!fixture.run_round(chunk).await);
    fixture.node.cluster.referenced.lock().clear();
    assert!(fixture.run_round(chunk).await);
}

#[tokio::test]
async fn a_chunk_whose_shards_are_all_damaged_is_rebuilt_if_each_block_has_enough_good_ones() {
    for (masks, can_rebuild) in [([0b011, 0b101, 0b010, 0b100], true), ([0b001, 0b101, 0b011, 0b100], false)] {
        let fixture = CodedRepairFixture::new();
        let chunk = fixture.queue_damaged_chunk(fixture.scheme, &[1, 2, 3, 4], &[]);
        let disks = [1, 2, 3, 4].map(|disk| fixture.node.disk(disk_id(disk)));
        let before = disks.map(|disk| disk.chunks.lock().clone());
        for ((disk, shard), mask) in disks.iter().zip(fixture.scheme.shards()).zip(masks) {
            disk.bad_blocks.lock().insert(chunk.with_shard(shard), mask);
        }
        assert_eq!(fixture.run_round(chunk).await, can_rebuild);
        assert_eq!(disks.map(|disk| disk.bad_blocks.lock().is_empty()), [can_rebuild; 4]);
        assert!(disks.map(|disk| disk.chunks.lock().clone()) == before);
        assert_eq!(fixture.read_count() > 0, can_rebuild);
    }
}

#[tokio::test]
async fn shards_that_pass_their_hashes_but_do_not_decode_are_replaced() {
    for (wrong, missing, can_repair) in [
        (&[0][..], None, true),
        (&[3], None, true),
        (&[1, 2], None, true),
        (&[0], Some(3), true),
        (&[0, 1, 2], None, false),
    ] {
        let fixture = CodedRepairFixture::new();
        let chunk = fixture.queue_damaged_chunk(fixture.scheme, &[1, 2, 3, 4], &[]);
        let disks = [1, 2, 3, 4].map(|disk| fixture.node.disk(disk_id(disk)));
        let before = disks.map(|disk| disk.chunks.lock().clone());
        for index in wrong {
            let id = chunk.piece_id(StorageForm::Shards(fixture.scheme), *index).unwrap();
            disks[*index].chunks.lock().insert(id, falsify_shard(id, &before[*index][&id]));
        }
        missing.into_iter().for_each(|index: usize| disks[index].chunks.lock().clear());
        assert_eq!(fixture.run_round(chunk).await, can_repair, "{wrong:?}");
        assert_eq!(disks.map(|disk| disk.chunks.lock().clone()) == before, can_repair, "{wrong:?}");
    }
}

/// Returns the shard `id` with another first byte, and a hash that matches.
fn falsify_shard(id: ChunkId, shard: &Bytes) -> Bytes {
    let at = trailer_offset(shard.len() as u32) as usize;
    let trailer = cairn_storage_base::shard::ShardTrailer::decode(id.shard().unwrap().scheme(), &shard[at..]).unwrap();
    let payload = Bytes::from([&[!shard[0]], &shard[1..at]].concat());
    [payload.clone(), trailer.encode(&id, &[payload])].concat().into()
}
