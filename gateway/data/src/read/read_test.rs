use std::sync::atomic::Ordering;

use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::Command;
use cairn_storage_base::types::{DiskState, ManifestId};
use futures::StreamExt;
use http_body_util::BodyExt;
use proptest::prelude::*;
use tokio::time::Instant;

use super::super::DataPath;
use super::super::fake::{FOREVER, FakeDataCluster, GROUP};
use super::*;
use crate::ReadPlan;
use crate::slow_disks::SLOW_DISK_PENALTY;

fn sample_bytes(length: usize, seed: u8) -> Vec<u8> {
    (0..length).map(|at| (at as u8).wrapping_mul(31).wrapping_add((at >> 8) as u8) ^ seed).collect()
}

fn plan_for_chunk(chunk: &[u8], fake: &FakeDataCluster) -> ReadPlan {
    let (manifest, spans) = fake.store_manifest(&[chunk.to_vec()]);
    ReadPlan { manifest, spans, first: 0, last: chunk.len() as u64 - 1, key: None }
}

async fn read(data_path: &DataPath, plan: ReadPlan) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    let mut pieces = std::pin::pin!(data_path.read_stream(GROUP, plan));
    while let Some(piece) = pieces.next().await {
        bytes.extend_from_slice(&piece?);
    }
    Ok(bytes)
}

/// Collects a body, dropping each frame immediately as a socket would.
async fn collect_body(mut body: axum::body::Body) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.unwrap().into_data().unwrap());
    }
    bytes
}

/// Waits for pending reports, then returns the chunks queued for repair.
async fn queued_repairs(fake: &FakeDataCluster) -> Vec<(Vec<[u8; 32]>, Vec<DiskId>)> {
    sleep(Duration::from_secs(1)).await;
    let commands = fake.commands.lock();
    let queued = commands.iter().map(|(group, command)| match command {
        Command::QueueRepair { hashes, known } if *group == GROUP => (hashes.clone(), known.clone()),
        other => panic!("not a repair: {other:?}"),
    });
    queued.collect()
}

#[tokio::test]
async fn a_range_reads_only_its_bytes_from_the_disk() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings::default());
    let chunks = [sample_bytes(3 << 20, 1), sample_bytes(100, 2), sample_bytes(2 << 20, 3)];
    let (manifest, spans) = fake.store_manifest(&chunks);
    let first = (3 << 20) - 10;
    let plan = ReadPlan { manifest, spans, first, last: first + 119, key: None };
    assert_eq!(read(&data_path, plan).await.unwrap(), chunks.concat()[first as usize..][..120]);
    let ranges: Vec<_> = fake.disks[0].gets.lock().iter().map(|(_, range)| range.clone()).collect();
    assert_eq!(ranges, [(3 << 20) - 10..3 << 20, 0..100, 0..10]);
    assert!(fake.disks[1].gets.lock().is_empty());
}

#[tokio::test]
async fn an_empty_range_is_an_empty_body() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings::default());
    let plan = ReadPlan { manifest: ManifestId::random(), spans: Vec::new(), first: 1, last: 0, key: None };
    let body = data_path.open_response_body(GROUP, plan).await.unwrap();
    assert_eq!(http_body::Body::size_hint(&body).exact(), Some(0));
    assert!(body.collect().await.unwrap().to_bytes().is_empty());
}

#[tokio::test]
async fn a_body_reports_its_length() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(3_000_000, 1);
    let body =
        data_path.open_response_body(GROUP, ReadPlan { first: 5, ..plan_for_chunk(&chunk, &fake) }).await.unwrap();
    assert_eq!(http_body::Body::size_hint(&body).exact(), Some(2_999_995));
    assert_eq!(body.collect().await.unwrap().to_bytes(), chunk[5..]);
}

#[tokio::test(start_paused = true)]
async fn a_bad_copy_is_skipped_and_reported_once() {
    for error in [DiskError::Corrupt, DiskError::NotFound, DiskError::Unreadable("a bad sector".into())] {
        let fake = FakeDataCluster::new(3);
        let known = if matches!(error, DiskError::Unreadable(_)) { Vec::new() } else { vec![fake.disks[1].id] };
        fake.set_faults(0, |faults| faults.get_error = Some(error));
        let data_path = fake.data_path(DataSettings::default());
        let chunk = sample_bytes(4_000_000, 1);
        let plan = plan_for_chunk(&chunk, &fake);
        for _ in 0..3 {
            assert_eq!(read(&data_path, plan.clone()).await.unwrap(), chunk);
        }
        assert_eq!(queued_repairs(&fake).await, [(vec![plan.spans[0].hash], known)]);
        assert_eq!(read(&data_path, plan).await.unwrap(), chunk);
        assert_eq!(queued_repairs(&fake).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_disk_causes_no_repair() {
    let fake = FakeDataCluster::new(3);
    fake.set_faults(0, |faults| faults.get_error = Some(DiskError::Unavailable("gone".into())));
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(10_000, 1);
    assert_eq!(read(&data_path, plan_for_chunk(&chunk, &fake)).await.unwrap(), chunk);
    assert!(queued_repairs(&fake).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_is_skipped_and_tried_last_for_a_while() {
    let fake = FakeDataCluster::new(3);
    fake.set_faults(0, |faults| faults.get_delay = FOREVER);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(3 << 20, 1);
    let plan = plan_for_chunk(&chunk, &fake);
    let started = Instant::now();
    assert_eq!(read(&data_path, plan.clone()).await.unwrap(), chunk);
    assert_eq!(started.elapsed().as_secs(), 1);
    let before = fake.disks[0].gets.lock().len();
    assert_eq!(read(&data_path, plan.clone()).await.unwrap(), chunk);
    assert_eq!(started.elapsed().as_secs(), 1);
    assert_eq!(fake.disks[0].gets.lock().len(), before);
    sleep(SLOW_DISK_PENALTY).await;
    assert_eq!(read(&data_path, plan).await.unwrap(), chunk);
    assert!(fake.disks[0].gets.lock().len() > before);
}

#[tokio::test(start_paused = true)]
async fn a_down_disk_is_tried_last_and_a_drained_disk_is_still_read() {
    let fake = FakeDataCluster::new(4);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(10, 1);
    let plan = plan_for_chunk(&chunk, &fake);
    fake.set_down(0);
    assert_eq!(read(&data_path, plan.clone()).await.unwrap(), chunk);
    assert!(fake.disks[0].gets.lock().is_empty());
    fake.set_disk_state(3, DiskState::Draining);
    for disk in 0..3 {
        fake.disks[disk].chunks.lock().clear();
    }
    assert_eq!(read(&data_path, plan).await.unwrap(), chunk);
}

#[tokio::test(start_paused = true)]
async fn an_assigned_local_disk_is_tried_first_unless_it_is_slow() {
    let fake = FakeDataCluster::new(4);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(10, 1);
    let plan = plan_for_chunk(&chunk, &fake);
    let disks_read = async || {
        assert_eq!(read(&data_path, plan.clone()).await.unwrap(), chunk);
        fake.disks.iter().map(|disk| disk.gets.lock().drain(..).count()).collect::<Vec<_>>()
    };
    fake.set_local(3);
    assert_eq!(disks_read().await, [1, 0, 0, 0]);
    fake.set_local(2);
    assert_eq!(disks_read().await, [0, 0, 1, 0]);
    fake.set_faults(2, |faults| faults.get_delay = FOREVER);
    assert_eq!(disks_read().await, [1, 0, 1, 0]);
    assert_eq!(disks_read().await, [1, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_busy_disk_is_retried() {
    let fake = FakeDataCluster::new(1);
    fake.set_faults(0, |faults| faults.busy_gets = 2);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(10, 1);
    assert_eq!(read(&data_path, plan_for_chunk(&chunk, &fake)).await.unwrap(), chunk);
    fake.set_faults(0, |faults| faults.busy_gets = 100);
    assert!(matches!(read(&data_path, plan_for_chunk(&chunk, &fake)).await, Err(ReadError::Unavailable)));
}

#[tokio::test(start_paused = true)]
async fn a_total_failure_at_the_start_is_a_clean_error() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(10, 1);
    let plan = plan_for_chunk(&chunk, &fake);
    for (error, code) in [
        (DiskError::Corrupt, Code::InternalError),
        (DiskError::NotFound, Code::InternalError),
        (DiskError::Unavailable(String::new()), Code::ServiceUnavailable),
    ] {
        fake.set_faults(0, |faults| faults.get_error = Some(error));
        assert_eq!(data_path.open_response_body(GROUP, plan.clone()).await.unwrap_err().code, code);
    }
    fake.set_faults(0, |faults| (faults.get_error, faults.get_delay) = (None, FOREVER));
    assert_eq!(data_path.open_response_body(GROUP, plan).await.unwrap_err().code, Code::ServiceUnavailable);
}

#[tokio::test(start_paused = true)]
async fn a_failure_in_the_middle_ends_the_body_with_an_error() {
    let fake = FakeDataCluster::new(2);
    let data_path = fake.data_path(DataSettings::default());
    let chunks = [sample_bytes(1 << 20, 1), sample_bytes(1 << 20, 2), sample_bytes(1 << 20, 3)];
    let (manifest, spans) = fake.store_manifest(&chunks);
    let lost = ChunkId { group: GROUP, hash: spans[1].hash };
    for disk in &fake.disks {
        disk.chunks.lock().remove(&lost);
    }
    let plan = ReadPlan { manifest, spans, first: 0, last: (3 << 20) - 1, key: None };
    let mut body = data_path.open_response_body(GROUP, plan).await.unwrap();
    let mut received = 0;
    let error = loop {
        match body.frame().await.unwrap() {
            Ok(frame) => received += frame.into_data().unwrap().len(),
            Err(error) => break error,
        }
    };
    assert_eq!(received, 1 << 20);
    assert!(error.to_string().contains("lost"), "{error}");
    assert!(body.frame().await.is_none());
    assert_eq!(queued_repairs(&fake).await, [(vec![lost.hash], vec![])]);
}

#[tokio::test]
async fn a_manifest_that_ends_too_soon_is_an_error() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings::default());
    let chunk = sample_bytes(10, 1);
    let plan = ReadPlan { last: 10, ..plan_for_chunk(&chunk, &fake) };
    assert!(matches!(read(&data_path, plan).await, Err(ReadError::Manifest)));
}

#[tokio::test(start_paused = true)]
async fn no_more_is_read_ahead_than_allowed() {
    let fake = FakeDataCluster::new(1);
    let settings = DataSettings { read_ahead_bytes: 3 << 20, read_pool_bytes: 16 << 20, ..DataSettings::default() };
    let data_path = fake.data_path(settings);
    let chunk = sample_bytes(8 << 20, 1);
    let plan = plan_for_chunk(&chunk, &fake);
    let read_count = || fake.disks[0].gets.lock().len();

    let mut one = std::pin::pin!(data_path.read_stream(GROUP, plan));
    one.next().await.unwrap().unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(read_count(), 3, "one for the copy and two ahead");
}

#[tokio::test(start_paused = true)]
async fn stalled_clients_stay_within_the_budget_and_do_not_block_others() {
    let fake = FakeDataCluster::new(1);
    let settings = DataSettings { read_pool_bytes: 16 << 20, ..DataSettings::default() };
    let data_path = fake.data_path(settings);
    let chunk = sample_bytes(8 << 20, 1);
    let plan = plan_for_chunk(&chunk, &fake);

    let mut stalled = Vec::new();
    for _ in 0..60 {
        let mut body = data_path.open_response_body(GROUP, plan.clone()).await.unwrap();
        // Consume only as much as a socket buffer would.
        let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
        stalled.push((body, first));
    }
    assert!(fake.traffic.pinned_bytes.load(Ordering::Relaxed) <= 14 << 20);
    assert_eq!(
        collect_body(data_path.open_response_body(GROUP, plan.clone()).await.unwrap()).await,
        chunk,
        "an active client can still read"
    );
    assert_eq!(read(&data_path, plan.clone()).await.unwrap(), chunk, "a copy can still read");

    // Once the budget is exhausted, readers wait, time out with `SlowDown`, or resume when another one leaves.
    let refused = loop {
        match data_path.open_response_body(GROUP, plan.clone()).await {
            Ok(body) => stalled.push((body, Bytes::new())),
            Err(error) => break error,
        }
    };
    assert_eq!(refused.code, Code::SlowDown);
    let waiting = tokio::spawn({
        let data_path = data_path.clone();
        let plan = plan.clone();
        async move { data_path.open_response_body(GROUP, plan).await.map(drop) }
    });
    sleep(Duration::from_secs(1)).await;
    stalled.pop();
    waiting.await.unwrap().unwrap();
    drop(stalled);
    assert_eq!(collect_body(data_path.open_response_body(GROUP, plan).await.unwrap()).await, chunk);
}

#[tokio::test]
async fn chunks_past_the_known_ones_are_queried() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings::default());
    let chunks: Vec<_> = (0..20).map(|n| sample_bytes(1_000, n)).collect();
    let (manifest, mut spans) = fake.store_manifest(&chunks);
    spans.truncate(2);
    let plan = ReadPlan { manifest, spans, first: 0, last: 19_999, key: None };
    assert_eq!(read(&data_path, plan).await.unwrap(), chunks.concat());
    assert_eq!(fake.queries.load(Ordering::Relaxed), 6);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(16, 64)))]
    #[test]
    fn every_range_matches_the_same_slice_of_the_data(
        lengths in prop::collection::vec(prop_oneof![1usize..3_000, 900_000usize..2_300_000], 1..6),
        known in 0usize..4,
        range in any::<(prop::sample::Index, prop::sample::Index)>(),
        bad in prop::collection::vec(any::<(prop::sample::Index, prop::sample::Index)>(), 0..4),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let fake = FakeDataCluster::new(5);
            let data_path = fake.data_path(DataSettings::default());
            let chunks: Vec<_> = lengths.iter().enumerate().map(|(n, length)| sample_bytes(*length, n as u8)).collect();
            let whole = chunks.concat();
            let (manifest, spans) = fake.store_manifest(&chunks);
            for (disk, chunk) in bad {
                let id = ChunkId { group: GROUP, hash: spans[chunk.index(spans.len())].hash };
                fake.disks[disk.index(4)].chunks.lock().remove(&id);
            }
            let a = range.0.index(whole.len());
            let b = range.1.index(whole.len());
            let first = a.min(b);
            let last = a.max(b);
            let overlapping = spans.into_iter().filter(|span| span.offset + u64::from(span.len) > first as u64);
            let spans = overlapping.take(known).collect();
            let plan = ReadPlan { manifest, spans, first: first as u64, last: last as u64, key: None };
            let body = data_path.open_response_body(GROUP, plan).await.unwrap().collect().await.unwrap().to_bytes();
            assert!(body == whole[first..=last]);
        });
    }
}
