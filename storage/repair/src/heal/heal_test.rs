use std::sync::atomic::Ordering;

use super::*;
use crate::fake::Fake;

const GROUP: GroupId = GroupId(1);

struct Queued {
    world: Arc<Fake>,
    map: Arc<ClusterMap>,
    chunk: ChunkId,
    /// The chunk's assigned disks, followed by the others.
    order: Vec<DiskId>,
}

/// Four disks, and a chunk that is stored on two of its assigned disks and queued for the third.
fn queued() -> Queued {
    let world = Fake::new(4);
    let map = world.client().map();
    let data = Bytes::from_static(b"the bytes of a chunk");
    let chunk = ChunkId::of(GROUP, &data);
    let order = placement::order(&chunk, &map);
    for disk in &order[..2] {
        world.disk(*disk).chunks.lock().insert(chunk, data.clone());
    }
    world.cluster.referenced.lock().insert(chunk.hash);
    world.cluster.queue.lock().push(RepairEntry { hash: chunk.hash, queued_ms: 0, known: order[..2].to_vec() });
    Queued { world, map, chunk, order }
}

impl Queued {
    async fn round(&self) -> Round {
        self.round_of(&RepairOptions::default(), &mut FirstSeen::new()).await
    }

    async fn round_of(&self, options: &RepairOptions, seen: &mut FirstSeen) -> Round {
        let heal = Heal { world: &*self.world, options, map: &self.map, group: GROUP, verified: &Verified::default() };
        heal.round(seen).await.unwrap()
    }

    fn reads(&self) -> usize {
        self.order.iter().map(|disk| self.world.disk(*disk).reads.load(Ordering::Relaxed)).sum()
    }

    fn has(&self, place: usize) -> bool {
        self.world.disk(self.order[place]).has(&self.chunk)
    }
}

#[tokio::test]
async fn an_assigned_disk_that_lacks_its_copy_gets_it() {
    let queued = queued();
    assert_eq!(queued.round().await.settled, 1);
    assert!(queued.has(2) && !queued.has(3));
    assert!(queued.world.cluster.queue.lock().is_empty());
}

#[tokio::test]
async fn a_full_assigned_disk_is_substituted_and_gets_its_copy_once_it_has_space() {
    let queued = queued();
    let home = queued.world.disk(queued.order[2]);
    *home.is_full.lock() = true;
    let round = queued.round().await;
    assert_eq!((round.settled, round.waiting), (0, 1), "it stays queued");
    assert!(queued.has(3) && !queued.has(2));
    let reads = queued.reads();
    queued.round().await;
    assert_eq!(queued.reads(), reads, "a blocked entry causes no reads");
    *home.is_full.lock() = false;
    assert_eq!(queued.round().await.settled, 1);
    assert!(queued.has(2));
    assert!(queued.world.cluster.queue.lock().is_empty());
}

#[tokio::test]
async fn a_chunk_that_waits_for_space_is_not_read() {
    let queued = queued();
    for disk in &queued.order[2..] {
        *queued.world.disk(*disk).is_full.lock() = true;
    }
    assert_eq!(queued.round().await.waiting, 1);
    assert_eq!(queued.reads(), 0);
}

/// Disk scans keep requeueing a chunk while a copy is missing, possibly faster than `settle_ms`.
#[tokio::test]
async fn a_constantly_requeued_chunk_is_repaired_after_the_settle_delay() {
    let queued = queued();
    queued.world.cluster.queue.lock()[0].queued_ms = UnixMillis::MAX;
    let options = RepairOptions { settle_ms: 20, ..RepairOptions::default() };
    let mut seen = FirstSeen::new();
    let began = Instant::now();
    while queued.round_of(&options, &mut seen).await.settled == 0 {
        assert!(!queued.has(2) && began.elapsed() < Duration::from_secs(60), "it waits for ever");
        // After requeueing, the entry is off the first page for a while.
        let entry = queued.world.cluster.queue.lock().pop().expect("it is queued");
        queued.round_of(&options, &mut seen).await;
        queued.world.cluster.queue.lock().push(entry);
        tokio::task::yield_now().await;
    }
    assert!(began.elapsed() >= Duration::from_millis(20));
    assert!(queued.has(2) && seen.is_empty());
}

#[tokio::test]
async fn an_unreadable_copy_is_rewritten_as_soon_as_another_can_be_read() {
    let queued = queued();
    queued.world.cluster.queue.lock()[0].known.clear();
    let [first, second] = [0, 1].map(|place: usize| queued.world.disk(queued.order[place]));
    for disk in [first, second] {
        disk.unreadable.lock().insert(queued.chunk);
    }
    assert_eq!(queued.round().await.waiting, 1);
    second.unreadable.lock().clear();
    assert_eq!(queued.round().await.settled, 1);
    assert!(first.unreadable.lock().is_empty());
}
