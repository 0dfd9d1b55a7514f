use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::meta::garbage::WAIT_ROUNDS;
use cairn_storage_api::status::Requested;
use cairn_storage_base::types::{ChunkId, GroupId};
use cairn_storage_chunk::{ChunkStore, Options};

use super::*;
use crate::fake::{Fake, StoreDirectory, disk_id};

struct Rig {
    world: Arc<Fake>,
    sweeper: Sweeper,
    _directory: StoreDirectory,
}

impl Rig {
    /// A disk with the unreferenced chunks 0 to 3.
    async fn new() -> Self {
        let (directory, world) = (StoreDirectory::new(), Fake::new(1));
        let options = Options { reserve_bytes: 0, segment_len: 1 << 20, ..Options::default() };
        let store = ChunkStore::open(directory.path(), options).unwrap();
        let sweeper = Sweeper::new(world.clone(), disk_id(1), store, Arc::default());
        let rig = Self { world, sweeper, _directory: directory };
        for number in 0..4 {
            rig.put(number).await;
        }
        rig
    }

    async fn put(&self, number: u8) {
        self.sweeper.store.put(chunk(number), vec![Bytes::from(vec![number])]).await.unwrap();
    }

    /// Polls once after some rounds, and returns the remaining chunks.
    async fn after_rounds(&mut self, count: u64) -> Vec<u8> {
        self.world.cluster.garbage.lock().rounds.current += count;
        self.sweeper.poll().await;
        (0..4).filter(|number| self.sweeper.store.stat(&chunk(*number)).unwrap().is_some()).collect()
    }
}

fn chunk(number: u8) -> ChunkId {
    ChunkId::of(GroupId(1), &[number])
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_deletes_the_pieces_that_stay_untouched_and_unreferenced() {
    let mut rig = Rig::new().await;
    rig.after_rounds(0).await;
    assert_eq!(rig.after_rounds(WAIT_ROUNDS).await, [0, 1, 2, 3], "the disk has space");
    *rig.world.disk(disk_id(1)).is_full.lock() = true;
    rig.after_rounds(0).await;
    rig.put(1).await;
    rig.sweeper.store.touch(vec![chunk(2)]).await.unwrap();
    rig.world.cluster.referenced.lock().insert(chunk(3).hash);
    assert_eq!(rig.after_rounds(WAIT_ROUNDS - 1).await, [0, 1, 2, 3]);
    assert_eq!(rig.after_rounds(1).await, [1, 2, 3]);
    assert_eq!(rig.after_rounds(WAIT_ROUNDS).await, [3], "the uploads were abandoned");
}

#[tokio::test(start_paused = true)]
async fn a_request_fails_without_rounds_or_responses_and_succeeds_with_them() {
    let mut rig = Rig::new().await;
    let progress = rig.sweeper.progress.clone();
    progress.request_early_sweep();
    rig.after_rounds(0).await;
    assert_eq!(progress.early_sweep(), Requested::Running);
    tokio::time::sleep(Duration::from_secs(86_400)).await;
    assert_eq!((rig.after_rounds(0).await.len(), progress.early_sweep()), (4, Requested::Failed));

    rig.world.cluster.silent_groups.lock().insert(GroupId(1));
    progress.request_early_sweep();
    assert_eq!((rig.after_rounds(WAIT_ROUNDS).await.len(), progress.early_sweep()), (4, Requested::Failed));

    rig.world.cluster.silent_groups.lock().clear();
    progress.request_early_sweep();
    rig.after_rounds(0).await;
    assert_eq!((rig.after_rounds(WAIT_ROUNDS).await.len(), progress.early_sweep()), (0, Requested::Done));
}

#[tokio::test]
async fn a_page_is_looked_up_in_queries_that_a_hard_disk_serves_in_time() {
    let rig = Rig::new().await;
    let ids: Vec<_> = (0..PAGE).map(|number| ChunkId::of(GroupId(1), &number.to_le_bytes())).collect();
    rig.world.cluster.referenced.lock().insert(ids[700].hash);
    assert_eq!(rig.sweeper.select(GroupId(1), &ids, true).await.unwrap(), [ids[700]]);
    assert_eq!(*rig.world.cluster.lookups.lock(), [128; 8]);
}
