//! Healthy and degraded reads of shards, and reads during conversion and rebalancing.

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::Leaver;
use tokio::time::{Instant, sleep};

use super::*;
use crate::fake::FOREVER;

async fn store_coded_chunk() -> (ErasureRig, NewBody, Vec<u8>) {
    let rig = ErasureRig::new("4+2");
    let data = sample_bytes(CHUNK_LEN);
    let body = rig.store(&data, None).await.unwrap();
    (rig, body, data)
}

#[tokio::test(start_paused = true)]
async fn a_healthy_range_reads_only_its_data_shards() {
    let (rig, body, data) = store_coded_chunk().await;
    let range = 2 * SHARD_PAYLOAD_LEN - 10..2 * SHARD_PAYLOAD_LEN + 5;
    assert_eq!(rig.read_range(&body, range.clone(), None).await.unwrap(), data[range]);
    let gets = rig.take_gets();
    assert_eq!((gets[1].len(), gets[2].len()), (1, 1));
    assert_eq!(gets.concat(), [SHARD_PAYLOAD_LEN as u32 - 10..SHARD_PAYLOAD_LEN as u32, 0..5]);
}

#[tokio::test(start_paused = true)]
async fn a_degraded_range_reads_one_block_of_k_shards_and_a_trailer() {
    let (rig, body, data) = store_coded_chunk().await;
    rig.fake.set_down(0);
    assert_eq!(rig.read_range(&body, 70_000..70_010, None).await.unwrap(), data[70_000..70_010]);
    let (blocks, others): (Vec<_>, Vec<_>) =
        rig.take_gets().concat().into_iter().partition(|it| *it == (65_536..131_072));
    assert_eq!((blocks.len(), others.len(), others[0].start), (4, 1, SHARD_PAYLOAD_LEN as u32));
    assert!(!rig.has_queued_repair().await, "an absent disk is no damage");
}

#[tokio::test(start_paused = true)]
async fn every_range_survives_the_loss_of_any_two_shards_with_and_without_encryption() {
    for key in [None, DataKey::random(false)] {
        // The smallest pool restores one block at a time.
        let read_pool_bytes = if key.is_some() { 8 << 20 } else { 256 << 20 };
        let rig = ErasureRig::with_nodes(&[1; 6], "4+2", DataSettings { read_pool_bytes, ..DataSettings::default() });
        let data = sample_bytes(CHUNK_LEN);
        let body = rig.store(&data, key.clone()).await.unwrap();
        for lost in (0..6).flat_map(|first| (first..6).map(move |second| [first, second])) {
            let removed_pieces = lost.map(|disk| rig.take_pieces(disk));
            for range in
                [0..CHUNK_LEN, 1..2, SHARD_PAYLOAD_LEN - 1..3 * SHARD_PAYLOAD_LEN + 1, CHUNK_LEN - 3..CHUNK_LEN]
            {
                assert!(rig.read_range(&body, range.clone(), key.clone()).await.unwrap() == data[range], "{lost:?}");
            }
            lost.into_iter()
                .zip(removed_pieces)
                .for_each(|(disk, pieces)| rig.fake.disks[disk].chunks.lock().extend(pieces));
        }
        assert!(rig.has_queued_repair().await);
    }
}

#[tokio::test(start_paused = true)]
async fn the_encrypted_length_decides_whether_a_chunk_is_coded() {
    let rig = ErasureRig::new("4+2");
    let data = sample_bytes((256 << 10) - 1);
    let key = DataKey::random(false);
    let mut body = rig.store(&data, key.clone()).await.unwrap();
    assert_eq!((rig.holders("4+2").len(), rig.holders("copies").len()), (6, 0));
    assert!(rig.read_range(&body, 0..data.len(), key).await.unwrap() == data);
    rig.path.retouch_chunks(GROUP, &mut body).await.unwrap();
    let mut body = rig.store(&data, None).await.unwrap();
    assert_eq!(rig.holders("copies"), [0, 1, 2]);
    rig.assert_reads(&body, &data).await;
    rig.path.retouch_chunks(GROUP, &mut body).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_wrong_parity_shard_is_replaced_and_never_served() {
    let (rig, body, data) = store_coded_chunk().await;
    let damage = |disk: usize| rig.fake.disks[disk].chunks.lock().values_mut().for_each(|shard| shard[7] ^= 1);
    rig.fake.set_down(0);
    rig.take_pieces(0);
    damage(4);
    rig.assert_reads(&body, &data).await;
    assert!(rig.has_queued_repair().await);
    damage(5);
    assert!(rig.read_range(&body, 0..100, None).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_chunk_is_lost_only_if_no_disk_may_bring_it_back() {
    let (rig, body, _) = store_coded_chunk().await;
    (0..2).for_each(|disk| drop(rig.take_pieces(disk)));
    for error in [DiskError::Unavailable("gone".into()), DiskError::Busy, DiskError::Corrupt, DiskError::NotFound] {
        let is_lost = matches!(error, DiskError::Corrupt | DiskError::NotFound);
        rig.fake.set_faults(2, |faults| faults.get_error = Some(error));
        let error = rig.read_range(&body, 0..CHUNK_LEN, None).await.unwrap_err();
        assert!(matches!((&error, is_lost), (ReadError::Lost, true) | (ReadError::Unavailable, false)), "{error}");
    }
    rig.fake.set_down(7);
    assert!(matches!(rig.read_range(&body, 0..CHUNK_LEN, None).await, Err(ReadError::Unavailable)));
}

#[tokio::test(start_paused = true)]
async fn disks_reported_down_are_read_as_a_last_resort() {
    let (rig, body, data) = store_coded_chunk().await;
    (0..8).for_each(|disk| rig.fake.set_down(disk));
    rig.assert_reads(&body, &data).await;
}

#[tokio::test(start_paused = true)]
async fn slowness_degrades_about_a_tenth_of_reads() {
    let (rig, body, data) = store_coded_chunk().await;
    rig.fake.set_faults(0, |faults| faults.get_delay = Duration::from_secs(3));
    let mut hedged = 0;
    for _ in 0..200 {
        let started = Instant::now();
        assert_eq!(rig.read_range(&body, 0..10, None).await.unwrap(), data[..10]);
        hedged += usize::from(started.elapsed() < Duration::from_secs(3));
    }
    assert!((20..=28).contains(&hedged), "{hedged}");
}

#[tokio::test(start_paused = true)]
async fn a_degraded_read_does_not_wait_for_a_hung_disk() {
    let (rig, body, data) = store_coded_chunk().await;
    rig.fake.set_down(0);
    rig.fake.set_faults(1, |faults| faults.get_delay = FOREVER);
    let started = Instant::now();
    assert_eq!(rig.read_range(&body, 0..10, None).await.unwrap(), data[..10]);
    assert_eq!(started.elapsed().as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn degraded_reads_wait_for_their_own_budget() {
    let (rig, body, data) = store_coded_chunk().await;
    rig.fake.set_down(0);
    let reservation = rig.path.shared.response_budget.reserve_degraded_read(usize::MAX, FOREVER).await.unwrap();
    assert!(matches!(rig.read_range(&body, 0..10, None).await, Err(ReadError::Busy)));
    assert!(rig.read_range(&body, SHARD_PAYLOAD_LEN..CHUNK_LEN, None).await.unwrap() == data[SHARD_PAYLOAD_LEN..]);
    drop(reservation);
    rig.assert_reads(&body, &data).await;
}

#[tokio::test(start_paused = true)]
async fn an_unconverted_object_misses_once_and_needs_no_repair() {
    for (old, new) in [("copies", "4+2"), ("2+2", "4+2"), ("2+2", "copies")] {
        let settings = DataSettings { chunk_size: 512 << 10, read_ahead_bytes: 0, ..DataSettings::default() };
        let rig = ErasureRig::with_nodes(&[1; 8], old, settings);
        let data = sample_bytes(2 << 20);
        let body = rig.store(&data, None).await.unwrap();
        rig.fake.change_map(|map| set_redundancy(map, new));
        rig.assert_reads(&body, &data).await;
        let gets: Vec<_> = rig.fake.disks.iter().flat_map(|disk| disk.gets.lock().clone()).collect();
        let mut misses = gets.iter().filter(|(id, _)| id.form().to_string() != old).peekable();
        assert!(
            misses.peek().is_some() && misses.all(|(id, _)| id.hash == FakeDataCluster::spans_of_body(&body)[0].hash)
        );
        assert!(!rig.has_queued_repair().await, "{old} to {new}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_conversion_overtakes_succeeds() {
    let (rig, body, data) = store_coded_chunk().await;
    rig.convert_chunk(&data, "copies");
    (0..8).for_each(|disk| rig.fake.set_faults(disk, |faults| faults.get_delay = Duration::from_millis(100)));
    for delay_ms in (50..600).step_by(100) {
        rig.convert_chunk(&data, "copies");
        let convert = async {
            sleep(Duration::from_millis(delay_ms)).await;
            rig.convert_chunk(&data, "4+2");
        };
        let (read, ()) = tokio::join!(rig.read_range(&body, 0..10, None), convert);
        assert_eq!(read.unwrap(), data[..10]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_filling_slot_is_read_after_its_leaver_and_its_miss_is_not_reported() {
    let (rig, body, data) = store_coded_chunk().await;
    rig.fake.change_map(|map| {
        shard_row(map).slots[0] = Slot { disk: disk_id(6), filling: true };
        shard_row(map).leaving.push(Leaver { disk: disk_id(0), position: 0 });
    });
    rig.assert_reads(&body, &data).await;
    assert!(rig.take_gets()[4..].concat().is_empty());
    rig.take_pieces(0);
    rig.assert_reads(&body, &data).await;
    assert!(!rig.has_queued_repair().await);
}

#[tokio::test(start_paused = true)]
async fn a_stale_map_is_refreshed_and_then_all_disks_are_searched() {
    let (rig, body, data) = store_coded_chunk().await;
    let mut newer = (*rig.fake.client().map()).clone();
    set_redundancy(&mut newer, "2+1");
    newer.epoch.0 += 1;
    *rig.fake.newer_map.lock() = Some(Arc::new(newer));
    rig.convert_chunk(&data, "2+1");
    rig.assert_reads(&body, &data).await;
    assert!(!rig.has_queued_repair().await);
    rig.move_pieces(0, 7);
    rig.move_pieces(2, 6);
    rig.take_pieces(1);
    rig.assert_reads(&body, &data).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_in_its_row_is_read_without_ranking_the_disks() {
    let rig = ErasureRig::new("copies");
    let data = sample_bytes(CHUNK_LEN);
    let body = rig.store(&data, None).await.unwrap();
    let path =
        DataPath::with_placement_and_cpus(rig.fake.client(), DataSettings::default(), |_, _| panic!("ranked"), 2);
    rig.fake.set_local(2);
    ErasureRig { fake: rig.fake.clone(), path }.assert_reads(&body, &data).await;
    assert_eq!(rig.take_gets().iter().map(Vec::len).collect::<Vec<_>>(), [0, 0, 1, 0, 0, 0, 0, 0]);
    (0..3).for_each(|disk| rig.move_pieces(disk, 7));
    rig.assert_reads(&body, &data).await;
    assert!(rig.has_queued_repair().await);
}

#[tokio::test(start_paused = true)]
async fn a_recent_chunk_is_read_from_memory() {
    let rig = ErasureRig::with_nodes(&[1; 6], "4+2", DataSettings { recent_bytes: 1 << 20, ..DataSettings::default() });
    let data = sample_bytes(CHUNK_LEN);
    rig.assert_reads(&rig.store(&data, None).await.unwrap(), &data).await;
    assert!(rig.take_gets().concat().is_empty());
}
