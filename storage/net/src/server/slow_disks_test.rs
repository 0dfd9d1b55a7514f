//! Tests that slow disks leave slots and memory for a node's other disks.

use std::time::Duration;

use axum::body::Body;
use cairn_storage_base::disk_share::IoPriority;
use cairn_storage_base::types::MAX_CHUNK_LEN;
use tokio::time::sleep;

use super::chunk_memory::PeerChunkReservation;
use super::chunk_upload::{MAX_CHARGE_TIME, UploadReservation};
use super::*;

const POOL_BYTES: usize = 1 << 30;

async fn reserve_all(budget: &PeerChunkBudget, disk: DiskId) -> Vec<PeerChunkReservation> {
    let mut reservations = Vec::new();
    while let Some(reservation) = budget.reserve(disk, MAX_CHUNK_LEN).await {
        reservations.push(reservation);
    }
    reservations
}

#[tokio::test(start_paused = true)]
async fn five_hung_disks_of_twenty_leave_another_its_whole_share_of_memory() {
    let budget = PeerChunkBudget::new(POOL_BYTES).with_disk_count(20);
    let mut reservations = Vec::new();
    for _ in 0..6 {
        reservations.push(reserve_all(&budget, DiskId::random()).await);
    }
    assert_eq!(reservations.iter().map(Vec::len).collect::<Vec<_>>(), [19; 6]);
}

#[tokio::test(start_paused = true)]
async fn background_work_leaves_half_of_a_disks_memory_to_clients() {
    let budget = PeerChunkBudget::new(POOL_BYTES).with_disk_count(20);
    let disk = DiskId::random();
    let background = IoPriority::Repair.scope(reserve_all(&budget, disk)).await;
    assert_eq!((background.len(), reserve_all(&budget, disk).await.len()), (9, 10));
}

#[tokio::test]
async fn a_disk_that_fills_a_lane_leaves_slots_for_the_others() {
    let lane = RpcLaneBudget::new(100, 1024);
    let spare = SpareDiskSlots::new();
    let fill = |target: String| -> Vec<_> {
        let enter = || lane.admit_and_read_body(Body::empty(), 0, || spare.try_take(&target)).now_or_never()?.ok();
        std::iter::from_fn(enter).collect()
    };
    let targets = [path::touch(DiskId::random()), path::touch(DiskId::random()), path::RAFT.to_owned()];
    assert_eq!(targets.map(fill).map(|reservations| reservations.len()), [100 + 32, 32, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_upload_stays_charged_until_it_is_written_or_its_disk_counts_as_hung() {
    let budget = PeerChunkBudget::new(POOL_BYTES);
    let moment = Duration::from_millis(1);
    let mut queue = Vec::new();
    for _ in 0..2 {
        let mut data = vec![Bytes::from(vec![0; 1 << 20])];
        let reservation = budget.reserve(DiskId::random(), 1 << 20).await.unwrap();
        drop(UploadReservation::Reserved(reservation).attach_if_long_chunk(&mut data));
        queue.push(data);
    }
    sleep(moment).await;
    assert_eq!(budget.used_bytes(), 2 << 20);
    queue.pop();
    sleep(moment).await;
    assert_eq!(budget.used_bytes(), 1 << 20);
    sleep(MAX_CHARGE_TIME).await;
    assert_eq!(budget.used_bytes(), 0);
}
