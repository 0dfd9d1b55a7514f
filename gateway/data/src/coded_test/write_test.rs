//! Inline coding, its fallback to copies, the quorum for two failures, and uploads that conversion overtakes.

use std::sync::atomic::Ordering;

use cairn_gateway_protocol::error::Code;
use cairn_storage_api::client::DiskError;
use tokio::time::{Instant, sleep};

use super::*;
use crate::fake::FOREVER;

/// Returns how many disks acknowledged a body's first chunk, and whether its commit queues a repair.
fn recorded_durability(body: &NewBody) -> (u32, bool) {
    let NewBody::Chunks { acknowledged, homes, .. } = body else { panic!("not in chunks") };
    (acknowledged[0].count_ones(), homes[0] & !acknowledged[0] != 0)
}

fn rig_tolerating_two_failures() -> ErasureRig {
    let rig = ErasureRig::with_nodes(&[1, 2, 3, 4, 5], "copies", DataSettings::default());
    rig.fake.change_map(|map| map.layout.failures = 2);
    rig
}

/// Uploads a chunk of `CHUNK_LEN` bytes and one more byte, and calls `during_pause` in between.
async fn store_with_pause(
    form: &str,
    pause: Duration,
    during_pause: impl FnOnce(&ErasureRig),
) -> (ErasureRig, Result<NewBody, S3Error>) {
    let settings = DataSettings { chunk_size: CHUNK_LEN, idle: FOREVER, stall: FOREVER / 8, ..DataSettings::default() };
    let rig = ErasureRig::with_nodes(&[1; 8], form, settings);
    let last = futures::stream::once(async move { sleep(pause).await }).map(|()| Ok(Bytes::from_static(b"x")));
    let stream = futures::stream::iter([Ok(sample_bytes(CHUNK_LEN).into())]).chain(last);
    let store = rig.path.store_stream(GROUP, stream, CHUNK_LEN as u64 + 1, RequestedChecksum::default(), false, None);
    let (stored, ()) = tokio::join!(store, async {
        sleep(pause / 2).await;
        during_pause(&rig);
    });
    (rig, stored.map(|stored| stored.body))
}

#[tokio::test(start_paused = true)]
async fn each_shard_goes_to_its_slot_and_equal_chunks_give_equal_shards() {
    let rig = ErasureRig::new("4+2");
    let data = sample_bytes(5_000_001);
    for _ in 0..2 {
        assert_eq!(recorded_durability(&rig.store(&data, None).await.unwrap()), (6, false));
    }
    assert_eq!(rig.path.shared.upload_budget.bytes_in_use(), 0);
    let id = ChunkId::from_content(GROUP, &data);
    for (shard, expected) in
        parse_scheme("4+2").shards().zip(stripe::encode_shards(id, parse_scheme("4+2"), &[data.into()]).unwrap())
    {
        assert!(rig.take_pieces(shard.index()) == [(id.with_shard(shard), expected.concat())]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_shard_finishes_in_the_background_and_its_parity_counts() {
    let rig = ErasureRig::new("4+2");
    rig.fake.set_faults(5, |faults| faults.put_delay = Duration::from_secs(9));
    assert_eq!(recorded_durability(&rig.store(&sample_bytes(CHUNK_LEN), None).await.unwrap()), (5, true));
    assert_eq!(rig.path.shared.upload_budget.bytes_in_use(), SHARD_PAYLOAD_LEN);
    sleep(Duration::from_secs(10)).await;
    assert_eq!((rig.holders("4+2").len(), rig.path.shared.upload_budget.bytes_in_use()), (6, 0));
}

#[tokio::test(start_paused = true)]
async fn copies_are_written_at_once_if_the_slots_that_are_up_are_no_quorum() {
    for (nodes, down) in [([1; 6], &[4, 5][..]), ([1, 2, 3, 1, 2, 3], &[5])] {
        let rig = ErasureRig::with_nodes(&nodes, "4+2", DataSettings::default());
        down.iter().for_each(|disk| rig.fake.set_down(*disk));
        assert_eq!(recorded_durability(&rig.store(&sample_bytes(CHUNK_LEN), None).await.unwrap()), (3, false));
        assert_eq!((rig.holders("4+2"), rig.holders("copies")), (vec![], vec![0, 1, 2]));
    }
}

#[tokio::test(start_paused = true)]
async fn copies_are_written_after_shards_fail_or_are_refused() {
    for error in [DiskError::Full, DiskError::Refused("another scheme".into())] {
        let rig = ErasureRig::new("4+2");
        let data = sample_bytes(CHUNK_LEN);
        [4, 5].into_iter().for_each(|disk| rig.fake.set_faults(disk, |faults| faults.put_error = Some(error.clone())));
        let body = rig.store(&data, None).await.unwrap();
        assert_eq!((rig.holders("copies"), rig.path.shared.upload_budget.bytes_in_use()), (vec![0, 1, 2], 0));
        rig.assert_reads(&body, &data).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hung_slots_delay_one_write_and_are_then_avoided() {
    let rig = ErasureRig::new("4+2");
    [4, 5].into_iter().for_each(|disk| rig.fake.set_faults(disk, |faults| faults.put_delay = FOREVER));
    let started = Instant::now();
    for _ in 0..2 {
        assert_eq!(recorded_durability(&rig.store(&sample_bytes(CHUNK_LEN), None).await.unwrap()), (3, false));
    }
    assert_eq!((started.elapsed().as_secs(), rig.fake.disks[5].puts.load(Ordering::Relaxed)), (4, 1));
}

#[tokio::test(start_paused = true)]
async fn uploads_share_a_pool_that_barely_holds_a_chunk_with_or_without_its_parity() {
    for (pool_bytes, form) in [(CHUNK_LEN + 2 * SHARD_PAYLOAD_LEN, "4+2"), (CHUNK_LEN, "copies")] {
        let rig = ErasureRig::with_nodes(
            &[1; 6],
            "4+2",
            DataSettings { pool_bytes, chunk_size: CHUNK_LEN, ..DataSettings::default() },
        );
        let data = sample_bytes(2 * CHUNK_LEN);
        for stored in futures::future::join_all((0..4).map(|_| rig.store(&data, None))).await {
            rig.assert_reads(&stored.unwrap(), &data).await;
        }
        assert_eq!(rig.fake.disks[0].chunks.lock().keys().filter(|id| id.form().to_string() == form).count(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn two_failures_wait_for_a_third_copy_on_a_stand_in() {
    for hung in [&[1][..], &[1, 2]] {
        let rig = rig_tolerating_two_failures();
        let started = Instant::now();
        hung.iter().for_each(|disk| rig.fake.set_faults(*disk, |faults| faults.put_delay = FOREVER));
        assert_eq!(recorded_durability(&rig.store(&sample_bytes(100), None).await.unwrap()), (3, true));
        assert_eq!(started.elapsed().as_secs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn two_failures_fall_back_to_two_copies_if_disks_are_down_but_not_if_they_are_busy() {
    let rig = rig_tolerating_two_failures();
    (2..5).for_each(|disk| rig.fake.set_faults(disk, |faults| faults.put_error = Some(DiskError::Busy)));
    assert_eq!(rig.store(&sample_bytes(100), None).await.unwrap_err().code, Code::SlowDown);
    (2..5).for_each(|disk| rig.fake.set_down(disk));
    assert_eq!(recorded_durability(&rig.store(&sample_bytes(100), None).await.unwrap()), (2, true));
    rig.fake.set_faults(1, |faults| faults.put_error = Some(DiskError::Full));
    assert_eq!(rig.store(&sample_bytes(100), None).await.unwrap_err().code, Code::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_scheme_or_row_before_the_commit_queues_a_repair() {
    let pause = Duration::from_secs(2);
    for (old, new) in [("copies", "4+2"), ("4+2", "2+2"), ("4+2", "copies")] {
        let (_, body) = store_with_pause(old, pause, |rig| rig.fake.change_map(|map| set_redundancy(map, new))).await;
        assert_eq!(recorded_durability(&body.unwrap()), (0, true), "{old} to {new}");
    }
    let swap = |rig: &ErasureRig| rig.fake.change_map(|map| shard_row(map).slots.swap(0, 1));
    assert_eq!(recorded_durability(&store_with_pause("4+2", pause, swap).await.1.unwrap()), (4, true));
    let unrelated = |rig: &ErasureRig| rig.fake.change_map(|_| {});
    assert_eq!(recorded_durability(&store_with_pause("4+2", pause, unrelated).await.1.unwrap()), (6, false));
}

#[tokio::test(start_paused = true)]
async fn shards_of_a_forgotten_scheme_are_committed_only_if_they_were_converted() {
    for is_converted in [true, false] {
        let forget = |rig: &ErasureRig| {
            rig.fake.change_map(|map| set_redundancy(map, "2+2"));
            rig.fake.change_map(|map| map.layout.retiring.clear());
            if is_converted {
                rig.convert_chunk(&sample_bytes(CHUNK_LEN), "2+2");
            }
        };
        let body = store_with_pause("4+2", Duration::from_secs(2), forget).await.1;
        assert_eq!(body.ok().map(|body| recorded_durability(&body)), is_converted.then_some((4, false)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_keeps_the_shards_that_replaced_its_copies() {
    let pause = Duration::from_millis(2 * ErasureRig::new("copies").path.shared.writer.touch_interval_ms());
    let convert = |rig: &ErasureRig| {
        rig.fake.change_map(|map| set_redundancy(map, "4+2"));
        rig.convert_chunk(&sample_bytes(CHUNK_LEN), "4+2");
    };
    let (rig, body) = store_with_pause("copies", pause, convert).await;
    body.unwrap();
    for shard in parse_scheme("4+2").shards() {
        let id = ChunkId::from_content(GROUP, &sample_bytes(CHUNK_LEN)).with_shard(shard);
        assert!(rig.fake.disks[shard.index()].touched.lock().contains(&id));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retouch_finds_any_form_and_forms_never_add_up() {
    let rig = ErasureRig::new("2+2");
    let data = sample_bytes(CHUNK_LEN);
    let mut body = rig.store(&data, None).await.unwrap();
    rig.fake.change_map(|map| set_redundancy(map, "4+2"));
    for (form, expected) in [("2+2", (0, true)), ("copies", (3, false)), ("4+2", (6, false))] {
        rig.convert_chunk(&data, form);
        rig.path.retouch_chunks(GROUP, &mut body).await.unwrap();
        assert_eq!(recorded_durability(&body), expected, "{form}");
    }
    rig.take_pieces(0);
    rig.move_pieces(1, 7);
    rig.path.retouch_chunks(GROUP, &mut body).await.unwrap();
    assert_eq!(recorded_durability(&body), (4, true));
    // Four distinct shards, one of them twice, and one copy.
    *rig.fake.disks[7].chunks.lock() = rig.fake.disks[2].chunks.lock().clone();
    rig.fake.disks[0].chunks.lock().insert(ChunkId::from_content(GROUP, &data), data);
    assert_eq!(rig.path.retouch_chunks(GROUP, &mut body).await.unwrap_err().code, Code::ServiceUnavailable);
}

#[tokio::test(start_paused = true)]
async fn copies_are_written_to_a_healthy_row_without_ranking_the_disks() {
    let rig = ErasureRig::new("copies");
    let data = sample_bytes(CHUNK_LEN);
    let path =
        DataPath::with_placement_and_cpus(rig.fake.client(), DataSettings::default(), |_, _| panic!("ranked"), 2);
    let body = ErasureRig { fake: rig.fake.clone(), path }.store(&data, None).await.unwrap();
    rig.assert_reads(&body, &data).await;
}
