use std::sync::atomic::Ordering;

use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::DiskState;
use proptest::prelude::*;
use tokio::time::Instant;

use super::super::fake::{FOREVER, FakeDataCluster, GROUP};
use super::super::{DataPath, DataSettings, UploadedBody};
use super::locations::MAX_LISTED_DISKS;
use super::*;

const LAST_CHUNK_LEN: usize = 20_000;

fn settings() -> DataSettings {
    DataSettings { chunk_size: 64 << 10, third_copy_wait: Duration::ZERO, ..DataSettings::default() }
}

/// Stores chunks of 64 KiB and a last one of 20,000 bytes.
async fn store_chunks(data_path: &DataPath, chunks: usize) -> Result<UploadedBody, S3Error> {
    let bytes: Vec<Bytes> = (1..chunks).map(|n| vec![n as u8; 64 << 10].into()).collect();
    let length = (chunks - 1) * (64 << 10) + LAST_CHUNK_LEN;
    let pieces: Vec<_> = bytes.into_iter().chain([vec![0; LAST_CHUNK_LEN].into()]).map(Ok).collect();
    data_path
        .store_stream(GROUP, futures::stream::iter(pieces), length as u64, RequestedChecksum::default(), true, None)
        .await
}

/// Returns the numbers of the (acknowledging, assigned) disks of one of a body's chunks.
fn recorded_disks(body: &NewBody, chunk: usize) -> (Vec<u8>, Vec<u8>) {
    let NewBody::Chunks { disks, acknowledged, homes: assigned, .. } = body else { panic!("not in chunks") };
    let named = |bits: u32| {
        let mut named: Vec<u8> =
            (0..disks.len()).filter(|place| bits >> place & 1 == 1).map(|i| disks[i].0[0]).collect();
        named.sort_unstable();
        named
    };
    (named(acknowledged[chunk]), named(assigned[chunk]))
}

fn holders(fake: &FakeDataCluster) -> Vec<usize> {
    (0..fake.disks.len()).filter(|disk| !fake.disks[*disk].chunks.lock().is_empty()).collect()
}

#[tokio::test(start_paused = true)]
async fn three_copies_are_written_and_recorded() {
    let fake = FakeDataCluster::new(4);
    let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_secs(1), ..settings() });
    let stored = store_chunks(&data_path, 3).await.unwrap();
    for chunk in 0..3 {
        assert_eq!(recorded_disks(&stored.body, chunk), (vec![0, 1, 2], vec![0, 1, 2]));
    }
    assert_eq!(holders(&fake), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn two_acknowledgements_suffice_and_the_third_copy_follows() {
    let fake = FakeDataCluster::new(3);
    fake.set_faults(1, |faults| faults.put_delay = Duration::from_secs(5));
    let data_path = fake.data_path(settings());
    let started = Instant::now();
    let stored = store_chunks(&data_path, 2).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1));
    assert_eq!(recorded_disks(&stored.body, 0), (vec![0, 2], vec![0, 1, 2]));
    assert!(data_path.shared.upload_budget.bytes_in_use() > 0, "the third copy's buffer is still counted");
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(holders(&fake), [0, 1, 2]);
    assert_eq!(data_path.shared.upload_budget.bytes_in_use(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_third_copy_that_arrives_soon_is_recorded() {
    let fake = FakeDataCluster::new(3);
    fake.set_faults(1, |faults| faults.put_delay = Duration::from_millis(10));
    let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_millis(20), ..settings() });
    let stored = store_chunks(&data_path, 1).await.unwrap();
    assert_eq!(recorded_disks(&stored.body, 0).0, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn slow_disks_get_a_longer_wait_and_a_hung_one_gets_it_only_once() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_millis(20), ..settings() });
    // The delays of the disks, the copies that the commit records, and the upload's duration.
    for (delays_ms, copies, took_ms) in [
        ([50, 50, 300], 3, 300),
        ([50, 50, 20_000], 2, 450),
        ([50, 50, 20_000], 2, 70),
        ([300, 50, 50], 3, 300),
        ([50, 50, 300], 3, 300),
    ] {
        for (disk, delay_ms) in (0..).zip(delays_ms) {
            fake.set_faults(disk, |faults| faults.put_delay = Duration::from_millis(delay_ms));
        }
        let started = Instant::now();
        let stored = store_chunks(&data_path, 1).await.unwrap();
        assert_eq!((recorded_disks(&stored.body, 0).0.len(), started.elapsed().as_millis()), (copies, took_ms));
    }
}

#[tokio::test(start_paused = true)]
async fn past_the_budget_the_third_copy_is_waited_for() {
    let fake = FakeDataCluster::new(3);
    fake.set_faults(2, |faults| faults.put_delay = Duration::from_millis(1_500));
    let data_path = fake.data_path(DataSettings { background_bytes: LAST_CHUNK_LEN, ..settings() });
    let started = Instant::now();
    store_chunks(&data_path, 1).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(1));
    let stored = store_chunks(&data_path, 1).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(1_500));
    assert!(recorded_disks(&stored.body, 0).0.len() >= 2);
}

#[tokio::test(start_paused = true)]
async fn past_the_budget_a_third_copy_that_takes_long_is_left_to_repair() {
    let fake = FakeDataCluster::new(3);
    fake.set_faults(2, |faults| faults.put_delay = FOREVER);
    let data_path = fake.data_path(DataSettings { background_bytes: 0, ..settings() });
    let started = Instant::now();
    let stored = store_chunks(&data_path, 1).await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 2);
    assert_eq!(recorded_disks(&stored.body, 0), (vec![0, 1], vec![0, 1, 2]));
    drop(stored);
    assert_eq!(data_path.shared.upload_budget.bytes_in_use(), 0);
}

#[tokio::test(start_paused = true)]
async fn chunks_beyond_the_limit_queue_in_the_gateway_and_a_small_one_overtakes_them() {
    const CHUNKS: u8 = 100;
    let fake = FakeDataCluster::new(3);
    for disk in 0..3 {
        fake.set_faults(disk, |faults| {
            (faults.put_delay, faults.put_error) = (Duration::from_secs(5), Some(DiskError::Full))
        });
    }
    let writer = fake.data_path(settings()).shared.writer.clone();
    let block = Bytes::from(vec![0; UPLOAD_BLOCK_LEN]);
    let write = |number: u8, blocks: usize| {
        let writer = writer.clone();
        let data = vec![block.clone(); blocks];
        let id = ChunkId::from_content(GROUP, &[number]);
        tokio::spawn(async move {
            writer
                .write_chunk(id, data, (blocks * UPLOAD_BLOCK_LEN) as u32, None, Instant::now())
                .await
                .err()
                .map(|it| it.code)
        })
    };
    let large: Vec<_> = (0..CHUNKS).map(|number| write(number, 8)).collect();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fake.disks[0].puts.load(Ordering::Relaxed), BASE_WINDOW_BYTES / (8 * UPLOAD_BLOCK_LEN));
    write(CHUNKS, 1).await.unwrap();
    assert!(!large[usize::from(CHUNKS) - 1].is_finished());
    for write in large {
        assert_eq!(write.await.unwrap(), Some(Code::StorageFull), "every chunk reaches the disks");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_disk_is_retried() {
    let fake = FakeDataCluster::new(1);
    fake.set_faults(0, |faults| faults.busy_puts = 2);
    let data_path = fake.data_path(settings());
    store_chunks(&data_path, 1).await.unwrap();
    fake.set_faults(0, |faults| faults.busy_puts = 100);
    assert_eq!(store_chunks(&data_path, 1).await.unwrap_err().code, Code::SlowDown);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_down_is_replaced_by_the_next() {
    let fake = FakeDataCluster::new(5);
    fake.set_down(1);
    let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_secs(1), ..settings() });
    let stored = store_chunks(&data_path, 1).await.unwrap();
    assert_eq!(recorded_disks(&stored.body, 0), (vec![0, 2, 3], vec![0, 1, 2]));
    assert_eq!(fake.disks[1].puts.load(Ordering::Relaxed), 0);
    assert_eq!(fake.disks[4].puts.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_fails_is_replaced_by_the_next() {
    let fake = FakeDataCluster::new(5);
    fake.set_faults(0, |faults| faults.put_error = Some(DiskError::Unavailable("gone".into())));
    fake.set_faults(1, |faults| faults.put_error = Some(DiskError::Full));
    let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_secs(1), ..settings() });
    let stored = store_chunks(&data_path, 1).await.unwrap();
    assert_eq!(recorded_disks(&stored.body, 0), (vec![2, 3, 4], vec![0, 1, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_hangs_is_replaced_in_the_background() {
    let fake = FakeDataCluster::new(4);
    fake.set_faults(0, |faults| faults.put_delay = FOREVER);
    let data_path = fake.data_path(settings());
    let stored = store_chunks(&data_path, 1).await.unwrap();
    assert_eq!(recorded_disks(&stored.body, 0).0, [1, 2]);
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(holders(&fake), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn two_disks_of_three_are_enough_and_one_is_not() {
    let fake = FakeDataCluster::new(3);
    fake.set_down(2);
    let data_path = fake.data_path(settings());
    let stored = store_chunks(&data_path, 2).await.unwrap();
    assert_eq!(recorded_disks(&stored.body, 1), (vec![0, 1], vec![0, 1, 2]));
    for number in [0, 2] {
        fake.set_down(number);
        fake.set_faults(number, |faults| faults.put_error = Some(DiskError::Unavailable("down".into())));
    }
    assert_eq!(store_chunks(&data_path, 1).await.unwrap_err().code, Code::ServiceUnavailable);
}

#[tokio::test(start_paused = true)]
async fn disks_reported_down_are_tried_if_too_few_are_up() {
    let fake = FakeDataCluster::new(3);
    (0..3).for_each(|number| fake.set_down(number));
    let data_path = fake.data_path(settings());
    assert_eq!(recorded_disks(&store_chunks(&data_path, 1).await.unwrap().body, 0).0.len(), 2);
    fake.set_faults(0, |faults| faults.put_delay = FOREVER);
    let started = tokio::time::Instant::now();
    assert_eq!(recorded_disks(&store_chunks(&data_path, 1).await.unwrap().body, 0).0, [1, 2]);
    assert!(started.elapsed() < Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn copies_on_a_disk_removed_during_the_upload_do_not_count() {
    for (removed, enough) in [(1, true), (2, false)] {
        let fake = FakeDataCluster::new(5);
        let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_secs(1), ..settings() });
        let pieces = futures::stream::unfold((0, fake.clone()), move |(piece, fake)| async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if piece == 2 {
                (0..removed).for_each(|disk| fake.set_disk_state(disk, DiskState::Removed));
            }
            (piece < 3).then_some((Ok(Bytes::from(vec![piece as u8; 64 << 10])), (piece + 1, fake)))
        });
        let stored =
            data_path.store_stream(GROUP, pieces, 3 * (64 << 10), RequestedChecksum::default(), true, None).await;
        match stored {
            Ok(stored) => assert!(enough && recorded_disks(&stored.body, 0).0 == [1, 2]),
            Err(error) => assert!(!enough && error.code == Code::ServiceUnavailable),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_node_of_three_takes_writes_only_if_the_others_left_on_purpose() {
    for (state, is_accepted) in [(DiskState::Out, false), (DiskState::Draining, true), (DiskState::Removed, true)] {
        let fake = FakeDataCluster::on_nodes(&[1, 1, 2, 3]);
        (2..4).for_each(|disk| fake.set_disk_state(disk, state));
        assert_eq!(store_chunks(&fake.data_path(settings()), 1).await.is_ok(), is_accepted, "{state:?}");
        let map = fake.client().map();
        assert_eq!(map.out_disk_must_keep_pieces(map.disks[3].id), !is_accepted);
        assert!(!map.out_disk_must_keep_pieces(map.disks[0].id));
    }
}

#[tokio::test(start_paused = true)]
async fn clusters_of_one_or_two_disks_need_all_of_them() {
    let fake = FakeDataCluster::new(2);
    let data_path = fake.data_path(settings());
    assert_eq!(recorded_disks(&store_chunks(&data_path, 1).await.unwrap().body, 0), (vec![0, 1], vec![0, 1]));
    fake.set_faults(1, |faults| faults.put_error = Some(DiskError::Unavailable("down".into())));
    assert_eq!(store_chunks(&data_path, 1).await.unwrap_err().code, Code::ServiceUnavailable);

    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    assert_eq!(recorded_disks(&store_chunks(&data_path, 1).await.unwrap().body, 0), (vec![0], vec![0]));
    fake.set_disk_state(0, DiskState::Draining);
    assert_eq!(store_chunks(&data_path, 1).await.unwrap_err().code, Code::ServiceUnavailable);
}

#[tokio::test(start_paused = true)]
async fn the_error_code_reflects_the_disk_errors() {
    let cases = [
        (DiskError::Full, DiskError::Unavailable(String::new()), Code::StorageFull),
        (DiskError::Unavailable(String::new()), DiskError::Full, Code::StorageFull),
        (DiskError::Busy, DiskError::Unavailable(String::new()), Code::SlowDown),
        (DiskError::Refused(String::new()), DiskError::Unavailable(String::new()), Code::ServiceUnavailable),
    ];
    for (first, second, code) in cases {
        let fake = FakeDataCluster::new(3);
        fake.set_faults(0, |faults| faults.put_error = Some(first));
        fake.set_faults(1, |faults| faults.put_error = Some(second));
        let data_path = fake.data_path(settings());
        assert_eq!(store_chunks(&data_path, 2).await.unwrap_err().code, code);
    }
}

#[tokio::test(start_paused = true)]
async fn the_age_is_that_of_the_first_chunk() {
    let fake = FakeDataCluster::new(1);
    fake.set_faults(0, |faults| faults.put_delay = Duration::from_secs(2));
    let data_path = fake.data_path(DataSettings { chunks_in_flight: 1, ..settings() });
    let mut body = store_chunks(&data_path, 3).await.unwrap().body;
    let NewBody::Chunks { oldest_touch_age_ms, .. } = &body else { panic!("not in chunks") };
    assert!((6_000..6_100).contains(oldest_touch_age_ms));

    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
    let NewBody::Chunks { oldest_touch_age_ms, acknowledged, .. } = &body else { panic!("not in chunks") };
    assert!(*oldest_touch_age_ms < 100);
    assert_eq!(*acknowledged, [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn time_between_the_body_and_its_command_adds_to_its_age() {
    let fake = FakeDataCluster::new(1);
    let body = store_chunks(&fake.data_path(settings()), 2).await.unwrap().body;
    let age_timer = AgeTimer::start();
    tokio::time::sleep(Duration::from_secs(100)).await;
    let NewBody::Chunks { oldest_touch_age_ms, .. } = super::super::with_current_age(&body, &age_timer) else {
        panic!("not in chunks")
    };
    assert!((100_000..101_000).contains(&oldest_touch_age_ms), "{oldest_touch_age_ms}");
}

#[tokio::test(start_paused = true)]
async fn a_touch_forgets_copies_that_are_gone_and_fails_without_a_quorum() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings { third_copy_wait: Duration::from_secs(1), ..settings() });
    let mut body = store_chunks(&data_path, 2).await.unwrap().body;
    let lost_chunk = ChunkId { group: GROUP, hash: FakeDataCluster::spans_of_body(&body)[1].hash };
    fake.disks[1].chunks.lock().remove(&lost_chunk);
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
    assert_eq!(recorded_disks(&body, 0), (vec![0, 1, 2], vec![0, 1, 2]));
    assert_eq!(recorded_disks(&body, 1), (vec![0, 2], vec![0, 1, 2]));
    fake.disks[2].chunks.lock().clear();
    assert_eq!(data_path.retouch_chunks(GROUP, &mut body).await.unwrap_err().code, Code::ServiceUnavailable);
    data_path.retouch_chunks(GROUP, &mut NewBody::Empty).await.unwrap();
}

/// Three nodes with three disks each, of which the third node is down. Chunks are assigned to disks 0, 1 and 2.
fn cluster_with_one_node_down() -> Arc<FakeDataCluster> {
    let fake = FakeDataCluster::on_nodes(&[1, 2, 3, 1, 1, 2, 2, 3, 3]);
    for disk in [2, 7, 8] {
        fake.set_down(disk);
        fake.set_faults(disk, |faults| faults.put_error = Some(DiskError::Unavailable("down".into())));
    }
    fake
}

#[tokio::test(start_paused = true)]
async fn with_one_of_three_nodes_down_a_write_waits_for_both_others() {
    let fake = cluster_with_one_node_down();
    fake.set_faults(1, |faults| faults.put_delay = Duration::from_secs(5));
    assert_eq!(recorded_disks(&store_chunks(&fake.data_path(settings()), 1).await.unwrap().body, 0).0, [0, 1, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_disk_is_replaced_on_a_second_node_or_the_write_fails() {
    let fake = cluster_with_one_node_down();
    let data_path = fake.data_path(settings());
    for disk in [1, 5] {
        fake.set_faults(disk, |faults| faults.put_error = Some(DiskError::Full));
    }
    assert!(recorded_disks(&store_chunks(&data_path, 1).await.unwrap().body, 0).0.contains(&6));
    fake.set_faults(6, |faults| faults.put_error = Some(DiskError::Full));
    assert_eq!(store_chunks(&data_path, 1).await.unwrap_err().code, Code::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn of_two_nodes_the_second_is_waited_for_as_long_as_it_is_up() {
    let fake = FakeDataCluster::on_nodes(&[1, 2, 1]);
    let data_path = fake.data_path(settings());
    fake.set_faults(1, |faults| faults.put_delay = Duration::from_secs(5));
    assert_eq!(recorded_disks(&store_chunks(&data_path, 1).await.unwrap().body, 0).0, [0, 1, 2]);

    fake.set_faults(1, |faults| faults.put_delay = FOREVER);
    let started = Instant::now();
    let (stored, ()) = tokio::join!(store_chunks(&data_path, 1), async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        fake.set_down(1);
    });
    assert_eq!((recorded_disks(&stored.unwrap().body, 0).0, started.elapsed().as_secs()), (vec![0, 2], 3));
    let mut body = store_chunks(&data_path, 1).await.unwrap().body;
    fake.disks[1].chunks.lock().clear();
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_touch_needs_copies_on_two_nodes() {
    let fake = cluster_with_one_node_down();
    let data_path = fake.data_path(settings());
    let mut body = store_chunks(&data_path, 1).await.unwrap().body;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let chunks = std::mem::take(&mut *fake.disks[1].chunks.lock());
    fake.disks[4].chunks.lock().clone_from(&chunks);
    assert_eq!(data_path.retouch_chunks(GROUP, &mut body).await.unwrap_err().code, Code::ServiceUnavailable);
    *fake.disks[6].chunks.lock() = chunks;
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
}

/// Places each chunk on three consecutive disks of a ring of forty.
fn place_on_ring(id: &ChunkId, map: &ClusterMap) -> Vec<DiskId> {
    let mut order: Vec<DiskId> = map.disks.iter().map(|disk| disk.id).collect();
    let count = order.len();
    order.rotate_left(usize::from(id.hash[0]) % count);
    order
}

#[tokio::test(start_paused = true)]
async fn a_body_on_more_disks_than_it_can_list_is_touched_again() {
    let fake = FakeDataCluster::new(40);
    let settings = DataSettings { third_copy_wait: Duration::from_secs(1), ..settings() };
    let data_path = DataPath::with_placement_and_cpus(fake.client(), settings, place_on_ring, 2);
    let mut body = store_chunks(&data_path, 200).await.unwrap().body;
    assert_eq!(holders(&fake).len(), 40);
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
    // A chunk that is not on its assigned disks is still found, and is reported as needing repair.
    let moved = ChunkId { group: GROUP, hash: FakeDataCluster::spans_of_body(&body)[7].hash };
    let mut bytes = None;
    for disk in &fake.disks {
        bytes = disk.chunks.lock().remove(&moved).or(bytes);
    }
    let assigned = place_on_ring(&moved, &fake.client().map());
    let number = |disk: &DiskId| usize::from(disk.0[0]);
    for disk in &assigned[20..22] {
        fake.disks[number(disk)].chunks.lock().insert(moved, bytes.clone().unwrap());
    }
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
    let NewBody::Chunks { acknowledged, homes: recorded, .. } = &body else { panic!("not in chunks") };
    assert!(recorded[7] & !acknowledged[7] != 0);
    fake.disks[number(&assigned[20])].chunks.lock().remove(&moved);
    assert_eq!(data_path.retouch_chunks(GROUP, &mut body).await.unwrap_err().code, Code::ServiceUnavailable);
}

proptest! {
    #[test]
    fn bitmasks_are_accurate_and_always_show_missing_copies(
        chunks in prop::collection::vec((prop::collection::vec(0u8..60, 1..4), prop::collection::vec(0u8..60, 3)), 1..80),
    ) {
        let disk = |number: &u8| DiskId([*number; 16]);
        let chunks: Vec<AckedPlacement> = chunks
            .iter()
            .map(|(acknowledged, assigned)| AckedPlacement {
                acknowledged: acknowledged.iter().map(disk).collect(),
                assigned: assigned.iter().map(disk).collect(),
            })
            .collect();
        let DiskMasks { disks, acknowledged, assigned } = encode_disk_masks(&chunks);
        prop_assert!(disks.len() <= MAX_LISTED_DISKS);
        prop_assert_eq!(acknowledged.len(), chunks.len());
        prop_assert_eq!(assigned.len(), chunks.len());
        for (place, chunk) in chunks.iter().enumerate() {
            for (bit, disk) in disks.iter().enumerate() {
                prop_assert_eq!(acknowledged[place] >> bit & 1 == 1, chunk.acknowledged.contains(disk));
            }
            let lacks = chunk.assigned.iter().any(|assigned_disk| !chunk.acknowledged.contains(assigned_disk));
            prop_assert_eq!(assigned[place] & !acknowledged[place] != 0, lacks);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_budget_starts_more_chunks_only_on_disks_that_were_fast() {
    let block = Bytes::from(vec![0; UPLOAD_BLOCK_LEN]);
    for (pool_mib, recent_mib, expected) in [(4096, 0, 32), (512, 4000, 32), (4096, 1024, 128), (4096, 4000, 256)] {
        let fake = FakeDataCluster::new(3);
        (0..3).for_each(|disk| fake.set_faults(disk, |faults| faults.put_delay = FOREVER));
        let writer = fake.data_path(DataSettings { pool_bytes: pool_mib << 20, ..settings() }).shared.writer.clone();
        writer.window.lock().record_stored(recent_mib << 20, Instant::now());
        let writes = (0..300u16).map(|number| {
            let id = ChunkId::from_content(GROUP, &number.to_le_bytes());
            writer.write_chunk(id, vec![block.clone(); 8], 8 << 20, None, Instant::now())
        });
        assert!(timeout(Duration::from_secs(1), futures::future::join_all(writes)).await.is_err());
        assert_eq!(fake.disks[0].puts.load(Ordering::Relaxed), expected, "{pool_mib} MiB");
    }
}

#[tokio::test(start_paused = true)]
async fn durable_chunks_widen_the_window() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings { pool_bytes: 4 << 30, ..settings() });
    let window = &data_path.shared.writer.window;
    window.lock().record_stored(BASE_WINDOW_BYTES as u32, Instant::now());
    assert_eq!(window.lock().permits_for(8 << 20, Instant::now()), 8 << 20);
    store_chunks(&data_path, 3).await.unwrap();
    assert!(window.lock().permits_for(8 << 20, Instant::now()) < 8 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_wider_window_leaves_more_last_copies_to_the_background() {
    for (recent_mib, expected) in [(0, 8), (4000, 64)] {
        let fake = FakeDataCluster::new(3);
        fake.set_faults(2, |faults| faults.put_delay = FOREVER);
        let settings = DataSettings { pool_bytes: 4 << 30, background_bytes: 64 << 20, ..settings() };
        let writer = fake.data_path(settings).shared.writer.clone();
        writer.window.lock().record_stored(recent_mib << 20, Instant::now());
        let mut in_background = 0;
        for number in 0..=expected {
            // The budget is charged the chunk's length in the body, however short its stored bytes are.
            let stored = Bytes::from(format!("chunk {number}"));
            let id = ChunkId::from_content(GROUP, &stored);
            let chunk = writer.write_chunk(id, vec![stored], 8 << 20, None, Instant::now()).await.unwrap();
            in_background += u16::from(chunk.background_task.is_some());
        }
        assert_eq!(in_background, expected, "after {recent_mib} MiB");
    }
}
