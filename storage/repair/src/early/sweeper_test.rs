use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::meta::garbage::REMOVAL_DELAY_ROUNDS;
use cairn_storage_api::status::ScanRequestState;
use cairn_storage_base::types::{ChunkId, GroupId};
use cairn_storage_chunk::{ChunkStore, ChunkStoreOptions};

use super::*;
use crate::fake::{FakeRepairNode, StoreDirectory, disk_id};

struct SweeperFixture {
    node: Arc<FakeRepairNode>,
    sweeper: EarlySweeper,
    _directory: StoreDirectory,
}

impl SweeperFixture {
    /// A disk with the unreferenced chunks 0 to 3.
    async fn new() -> Self {
        let directory = StoreDirectory::new();
        let node = FakeRepairNode::new(1);
        let options = ChunkStoreOptions { reserve_bytes: 0, segment_len: 1 << 20, ..ChunkStoreOptions::default() };
        let store = ChunkStore::open(directory.path(), options).unwrap();
        let sweeper = EarlySweeper::new(node.clone(), disk_id(1), store, Arc::default());
        let fixture = Self { node, sweeper, _directory: directory };
        for number in 0..4 {
            fixture.put(number).await;
        }
        fixture
    }

    async fn put(&self, number: u8) {
        self.sweeper.store.put(chunk_id(number), vec![Bytes::from(vec![number])]).await.unwrap();
    }

    /// Polls once after some rounds, and returns the remaining chunks.
    async fn chunks_after_rounds(&mut self, count: u64) -> Vec<u8> {
        self.node.cluster.garbage.lock().rounds.current += count;
        self.sweeper.run_sweep_step().await;
        (0..4).filter(|number| self.sweeper.store.stat(&chunk_id(*number)).unwrap().is_some()).collect()
    }
}

fn chunk_id(number: u8) -> ChunkId {
    ChunkId::from_content(GroupId(1), &[number])
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_deletes_the_pieces_that_stay_untouched_and_unreferenced() {
    let mut fixture = SweeperFixture::new().await;
    fixture.chunks_after_rounds(0).await;
    assert_eq!(fixture.chunks_after_rounds(REMOVAL_DELAY_ROUNDS).await, [0, 1, 2, 3], "the disk has space");
    *fixture.node.disk(disk_id(1)).is_full.lock() = true;
    fixture.chunks_after_rounds(0).await;
    fixture.put(1).await;
    fixture.sweeper.store.touch(vec![chunk_id(2)]).await.unwrap();
    fixture.node.cluster.referenced.lock().insert(chunk_id(3).hash);
    assert_eq!(fixture.chunks_after_rounds(REMOVAL_DELAY_ROUNDS - 1).await, [0, 1, 2, 3]);
    assert_eq!(fixture.chunks_after_rounds(1).await, [1, 2, 3]);
    assert_eq!(fixture.chunks_after_rounds(REMOVAL_DELAY_ROUNDS).await, [3], "the uploads were abandoned");
}

#[tokio::test(start_paused = true)]
async fn a_request_fails_without_rounds_or_responses_and_succeeds_with_them() {
    let mut fixture = SweeperFixture::new().await;
    let progress = fixture.sweeper.progress.clone();
    progress.request_early_sweep();
    fixture.chunks_after_rounds(0).await;
    assert_eq!(progress.early_sweep_state(), ScanRequestState::Running);
    tokio::time::sleep(Duration::from_secs(86_400)).await;
    assert_eq!(
        (fixture.chunks_after_rounds(0).await.len(), progress.early_sweep_state()),
        (4, ScanRequestState::Failed)
    );

    fixture.node.cluster.unresponsive_groups.lock().insert(GroupId(1));
    progress.request_early_sweep();
    assert_eq!(
        (fixture.chunks_after_rounds(REMOVAL_DELAY_ROUNDS).await.len(), progress.early_sweep_state()),
        (4, ScanRequestState::Failed)
    );

    fixture.node.cluster.unresponsive_groups.lock().clear();
    progress.request_early_sweep();
    fixture.chunks_after_rounds(0).await;
    assert_eq!(
        (fixture.chunks_after_rounds(REMOVAL_DELAY_ROUNDS).await.len(), progress.early_sweep_state()),
        (0, ScanRequestState::Done)
    );
}

#[tokio::test]
async fn a_page_is_looked_up_in_queries_that_a_hard_disk_serves_in_time() {
    let fixture = SweeperFixture::new().await;
    let ids: Vec<_> = (0..PAGE_LEN).map(|number| ChunkId::from_content(GroupId(1), &number.to_le_bytes())).collect();
    fixture.node.cluster.referenced.lock().insert(ids[700].hash);
    assert_eq!(fixture.sweeper.query_and_filter_by_referenced(GroupId(1), &ids, true).await.unwrap(), [ids[700]]);
    assert_eq!(*fixture.node.cluster.lookup_sizes.lock(), [128; 8]);
}
