use std::sync::atomic::Ordering;

use super::*;
use crate::fake::FakeRepairNode;

const GROUP: GroupId = GroupId(1);

struct QueuedChunkFixture {
    node: Arc<FakeRepairNode>,
    map: Arc<ClusterMap>,
    chunk: ChunkId,
    /// The chunk's assigned disks, followed by the others.
    order: Vec<DiskId>,
}

/// Four disks, and a chunk that is stored on two of its assigned disks and queued for the third.
fn queued_chunk() -> QueuedChunkFixture {
    let node = FakeRepairNode::new(4);
    let map = node.client().map();
    let data = Bytes::from_static(b"the bytes of a chunk");
    let chunk = ChunkId::from_content(GROUP, &data);
    let order = placement::ranked_disks(&chunk, &map);
    for disk in &order[..2] {
        node.disk(*disk).chunks.lock().insert(chunk, data.clone());
    }
    node.cluster.referenced.lock().insert(chunk.hash);
    node.cluster.repair_queue.lock().push(RepairEntry { hash: chunk.hash, queued_ms: 0, known: order[..2].to_vec() });
    QueuedChunkFixture { node, map, chunk, order }
}

impl QueuedChunkFixture {
    async fn run_round(&self) -> RepairRoundCounts {
        self.run_round_with(&RepairOptions::default(), &mut FirstSeenTimes::new()).await
    }

    async fn run_round_with(&self, options: &RepairOptions, first_seen: &mut FirstSeenTimes) -> RepairRoundCounts {
        let repairer = QueueRepairer {
            node: &*self.node,
            options,
            map: &self.map,
            group: GROUP,
            verified: &VerifiedEntries::default(),
        };
        repairer.run_round(first_seen).await.unwrap()
    }

    fn read_count(&self) -> usize {
        self.order.iter().map(|disk| self.node.disk(*disk).reads.load(Ordering::Relaxed)).sum()
    }

    fn has_copy_at(&self, rank: usize) -> bool {
        self.node.disk(self.order[rank]).has_piece(&self.chunk)
    }
}

#[tokio::test]
async fn an_assigned_disk_that_lacks_its_copy_gets_it() {
    let fixture = queued_chunk();
    assert_eq!(fixture.run_round().await.finished, 1);
    assert!(fixture.has_copy_at(2) && !fixture.has_copy_at(3));
    assert!(fixture.node.cluster.repair_queue.lock().is_empty());
}

#[tokio::test]
async fn a_full_assigned_disk_is_substituted_and_gets_its_copy_once_it_has_space() {
    let fixture = queued_chunk();
    let assigned_disk = fixture.node.disk(fixture.order[2]);
    *assigned_disk.is_full.lock() = true;
    let round = fixture.run_round().await;
    assert_eq!((round.finished, round.waiting), (0, 1), "it stays queued");
    assert!(fixture.has_copy_at(3) && !fixture.has_copy_at(2));
    let reads = fixture.read_count();
    fixture.run_round().await;
    assert_eq!(fixture.read_count(), reads, "a blocked entry causes no reads");
    *assigned_disk.is_full.lock() = false;
    assert_eq!(fixture.run_round().await.finished, 1);
    assert!(fixture.has_copy_at(2));
    assert!(fixture.node.cluster.repair_queue.lock().is_empty());
}

#[tokio::test]
async fn a_chunk_that_waits_for_space_is_not_read() {
    let fixture = queued_chunk();
    for disk in &fixture.order[2..] {
        *fixture.node.disk(*disk).is_full.lock() = true;
    }
    assert_eq!(fixture.run_round().await.waiting, 1);
    assert_eq!(fixture.read_count(), 0);
}

/// Disk scans keep requeueing a chunk while a copy is missing, possibly faster than `settle_ms`.
#[tokio::test]
async fn a_constantly_requeued_chunk_is_repaired_after_the_settle_delay() {
    let fixture = queued_chunk();
    fixture.node.cluster.repair_queue.lock()[0].queued_ms = UnixMillis::MAX;
    let options = RepairOptions { settle_ms: 20, ..RepairOptions::default() };
    let mut first_seen = FirstSeenTimes::new();
    let started = Instant::now();
    while fixture.run_round_with(&options, &mut first_seen).await.finished == 0 {
        assert!(!fixture.has_copy_at(2) && started.elapsed() < Duration::from_secs(60), "it waits for ever");
        // After requeueing, the entry is off the first page for a while.
        let entry = fixture.node.cluster.repair_queue.lock().pop().expect("it is queued");
        fixture.run_round_with(&options, &mut first_seen).await;
        fixture.node.cluster.repair_queue.lock().push(entry);
        tokio::task::yield_now().await;
    }
    assert!(started.elapsed() >= Duration::from_millis(20));
    assert!(fixture.has_copy_at(2) && first_seen.is_empty());
}

#[tokio::test]
async fn an_unreadable_copy_is_rewritten_as_soon_as_another_can_be_read() {
    let fixture = queued_chunk();
    fixture.node.cluster.repair_queue.lock()[0].known.clear();
    let [first, second] = [0, 1].map(|rank: usize| fixture.node.disk(fixture.order[rank]));
    for disk in [first, second] {
        disk.unreadable.lock().insert(fixture.chunk);
    }
    assert_eq!(fixture.run_round().await.waiting, 1);
    second.unreadable.lock().clear();
    assert_eq!(fixture.run_round().await.finished, 1);
    assert!(first.unreadable.lock().is_empty());
}
