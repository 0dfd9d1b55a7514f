//! Transfers during early garbage collection, and on full disks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::garbage::{GarbageCommand, MIN_ROUND_DURATION};
use cairn_storage_base::types::GroupEntry;
use tokio::time::sleep;

use super::*;
use crate::fake::{FakeDataCluster, GROUP};

const CHUNK_LEN: usize = 64 << 10;
const MINUTE: Duration = Duration::from_secs(60);

fn single_disk_cluster() -> (Arc<FakeDataCluster>, DataPath) {
    let fake = FakeDataCluster::new(1);
    fake.change_map(|map| map.groups.push(GroupEntry::new(GROUP, Vec::new())));
    let data_path = fake.data_path(DataSettings { chunk_size: CHUNK_LEN, ..DataSettings::default() });
    (fake, data_path)
}

/// Stores two chunks, with a pause between them.
async fn upload_with_pause(data_path: &DataPath, pause: Duration) -> Result<NewBody, Code> {
    let pieces = futures::stream::iter(0..2u8).then(move |number| async move {
        sleep(pause * u32::from(number)).await;
        Ok(Bytes::from(vec![number; CHUNK_LEN]))
    });
    let stored =
        data_path.store_stream(GROUP, pieces, 2 * CHUNK_LEN as u64, RequestedChecksum::default(), false, None).await;
    stored.map(|stored| stored.body).map_err(|error| error.code)
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_touches_its_chunks_only_while_rounds_pass() {
    let (fake, data_path) = single_disk_cluster();
    upload_with_pause(&data_path, MINUTE / 2).await.unwrap();
    assert!(fake.disks[0].touched.lock().is_empty());

    fake.garbage.lock().rounds.current = 7;
    fake.garbage.lock().rounds.wanted = 12;
    let mut body = upload_with_pause(&data_path, MINUTE / 2).await.unwrap();
    assert!(fake.disks[0].touched.lock().len() >= 8);
    assert!(matches!(body, NewBody::Chunks { round: 0, .. }), "the first chunk was written before round 7 was known");
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
    assert!(matches!(body, NewBody::Chunks { round: 7, .. }));

    sleep(Duration::from_secs(1)).await;
    fake.disks[0].touched.lock().clear();
    sleep(MINUTE).await;
    assert!(fake.disks[0].touched.lock().is_empty(), "an abandoned upload is not protected");
}

#[tokio::test(start_paused = true)]
async fn only_a_long_download_of_a_deleted_object_writes_holds() {
    for (seconds, is_deleted, queries, holds) in [(1, true, 0, 0), (31, false, 10, 0), (31, true, 10, 10)] {
        let (fake, data_path) = single_disk_cluster();
        let (manifest, spans) = fake.store_manifest(&[vec![1; 100], vec![2; 100]]);
        fake.garbage.lock().deleted.extend(is_deleted.then_some(manifest));
        let body = data_path
            .open_response_body(GROUP, ReadPlan { manifest, spans, first: 0, last: 199, key: None })
            .await
            .unwrap();
        sleep(Duration::from_secs(seconds)).await;
        drop(body);
        sleep(MINUTE).await;
        let hold = (GROUP, Command::Garbage(GarbageCommand::Hold { manifests: vec![manifest] }));
        assert_eq!(*fake.commands.lock(), vec![hold; holds]);
        assert_eq!(fake.queries.load(Ordering::Relaxed), queries);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_to_a_full_disk_waits_only_while_space_is_being_freed() {
    // Deleted manifests, rounds that pass, whether they free the disk; the result and its time in seconds.
    for (deleted, rounds, frees, error, seconds) in [
        (0, 0, false, Some(Code::StorageFull), 0..1),
        (1, 0, false, Some(Code::StorageFull), 15..18),
        (1, 10, true, None, 40..43),
        (1, 20, true, Some(Code::SlowDown), 50..53),
        (1, 20, false, Some(Code::StorageFull), 50..53),
    ] {
        let (fake, data_path) = single_disk_cluster();
        let started = Instant::now();
        fake.set_faults(0, |faults| faults.put_error = Some(DiskError::Full));
        fake.garbage.lock().deleted_manifests = deleted;
        fake.garbage.lock().rounds.swept_by = if frees { rounds + 1 } else { 0 };
        tokio::spawn(async move {
            for _ in 0..rounds {
                sleep(MIN_ROUND_DURATION).await;
                fake.garbage.lock().rounds.current += 1;
            }
            fake.set_faults(0, |faults| drop(faults.put_error.take_if(|_| frees)));
        });
        assert_eq!(upload_with_pause(&data_path, Duration::ZERO).await.err(), error);
        assert!(seconds.contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_sweep_is_expected_for_an_abandoned_upload_but_not_for_a_refused_one() {
    for is_abandoned in [false, true] {
        let (fake, data_path) = single_disk_cluster();
        let limit = if is_abandoned { MINUTE / 12 } else { MINUTE };
        let _ = tokio::join!(tokio::time::timeout(limit, upload_with_pause(&data_path, MINUTE / 6)), async {
            sleep(Duration::from_secs(1)).await;
            fake.set_faults(0, |faults| faults.put_error = Some(DiskError::Full));
        });
        sleep(Duration::from_secs(1)).await;
        assert!(fake.commands.lock().is_empty());
        upload_with_pause(&data_path, Duration::ZERO).await.unwrap_err();
        let expected = Vec::from_iter(is_abandoned.then_some((GROUP, Command::Garbage(GarbageCommand::ExpectSweep))));
        assert_eq!(*fake.commands.lock(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_that_queue_for_memory_do_not_each_wait_in_turn() {
    let (fake, _) = single_disk_cluster();
    let started = Instant::now();
    let data_path =
        fake.data_path(DataSettings { chunk_size: CHUNK_LEN, pool_bytes: 4 << 20, ..DataSettings::default() });
    fake.set_faults(0, |faults| faults.put_error = Some(DiskError::Full));
    fake.garbage.lock().rounds.swept_by = u64::MAX;
    tokio::spawn(async move {
        loop {
            sleep(MIN_ROUND_DURATION).await;
            fake.garbage.lock().rounds.current += 1;
        }
    });
    for result in futures::future::join_all((0..200).map(|_| upload_with_pause(&data_path, Duration::ZERO))).await {
        assert_eq!(result.err(), Some(Code::SlowDown));
    }
    assert!(started.elapsed() < MINUTE, "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_does_not_delay_a_repeated_commit_beyond_its_rounds() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings::default());
    let mut body = upload_with_pause(&data_path, Duration::ZERO).await.unwrap();
    fake.set_faults(2, |faults| faults.touch_delay = MINUTE);
    let started = Instant::now();
    data_path.retouch_chunks(GROUP, &mut body).await.unwrap();
    assert!(started.elapsed() < MIN_ROUND_DURATION);
    assert!(matches!(body, NewBody::Chunks { acknowledged, .. } if acknowledged[0].count_ones() == 2));
}
