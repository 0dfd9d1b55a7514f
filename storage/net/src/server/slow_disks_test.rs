//! Tests that slow disks leave slots and memory for a node's other disks.

use std::time::Duration;

use axum::body::Body;
use cairn_storage_base::disk_share::Priority;
use cairn_storage_base::types::MAX_CHUNK_LEN;
use tokio::time::sleep;

use super::chunk_memory::Reservation;
use super::chunk_upload::{MAX_CHARGE_TIME, UploadMemory};
use super::*;

const POOL: usize = 1 << 30;

async fn fill(memory: &ChunkMemory, disk: DiskId) -> Vec<Reservation> {
    let mut held = Vec::new();
    while let Some(reservation) = memory.reserve(disk, MAX_CHUNK_LEN).await {
        held.push(reservation);
    }
    held
}

#[tokio::test(start_paused = true)]
async fn five_hung_disks_of_twenty_leave_another_its_whole_share_of_memory() {
    let (memory, mut held) = (ChunkMemory::new(POOL).shared_by(20), Vec::new());
    for _ in 0..6 {
        held.push(fill(&memory, DiskId::random()).await);
    }
    assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [19; 6]);
}

#[tokio::test(start_paused = true)]
async fn background_work_leaves_half_of_a_disks_memory_to_clients() {
    let (memory, disk) = (ChunkMemory::new(POOL).shared_by(20), DiskId::random());
    let background = Priority::Repair.scope(fill(&memory, disk)).await;
    assert_eq!((background.len(), fill(&memory, disk).await.len()), (9, 10));
}

#[tokio::test]
async fn a_disk_that_fills_a_lane_leaves_slots_for_the_others() {
    let (lane, spare) = (Lane::new(100, 1024), SpareSlots::new());
    let fill = |target: String| -> Vec<_> {
        let enter = || lane.receive_or_else(Body::empty(), 0, || spare.try_take(&target)).now_or_never()?.ok();
        std::iter::from_fn(enter).collect()
    };
    let targets = [path::touch(DiskId::random()), path::touch(DiskId::random()), path::RAFT.to_owned()];
    assert_eq!(targets.map(fill).map(|held| held.len()), [100 + 32, 32, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_upload_stays_charged_until_it_is_written_or_its_disk_counts_as_hung() {
    let (memory, moment) = (ChunkMemory::new(POOL), Duration::from_millis(1));
    let mut queue = Vec::new();
    for _ in 0..2 {
        let mut data = vec![Bytes::from(vec![0; 1 << 20])];
        let reservation = memory.reserve(DiskId::random(), 1 << 20).await.unwrap();
        drop(UploadMemory::Reserved(reservation).attach_to(&mut data));
        queue.push(data);
    }
    sleep(moment).await;
    assert_eq!(memory.used_bytes(), 2 << 20);
    queue.pop();
    sleep(moment).await;
    assert_eq!(memory.used_bytes(), 1 << 20);
    sleep(MAX_CHARGE_TIME).await;
    assert_eq!(memory.used_bytes(), 0);
}
