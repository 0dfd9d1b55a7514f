use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::checksum::{self, ExpectedChecksum, RequestedChecksum};
use cairn_storage_api::meta::record::ChecksumAlgorithm;
use cairn_storage_testing::fixtures::pseudorandom_bytes;
use futures::StreamExt;
use md5::Digest;
use proptest::prelude::*;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::super::fake::{FOREVER, FakeDataCluster, GROUP};
use super::super::{DataPath, DataSettings, IncomingBody, ReadPlan};
use super::*;

const KIB: usize = 1 << 10;

fn settings() -> DataSettings {
    DataSettings { chunk_size: 64 * KIB, ..DataSettings::default() }
}

fn incoming_body(bytes: &[u8], length: usize) -> IncomingBody {
    let buffers: Vec<_> = bytes.chunks(7_000).map(|piece| Ok::<_, S3Error>(Bytes::copy_from_slice(piece))).collect();
    IncomingBody {
        limit: None,
        body: Body::from_stream(futures::stream::iter(buffers)),
        payload: PayloadEncoding::Unsigned,
        length: length as u64,
        content_md5: None,
        checksum: RequestedChecksum::default(),
        may_inline: true,
        key: None,
    }
}

/// Returns a body that the test feeds through a channel.
fn channel_body(length: usize) -> (mpsc::UnboundedSender<Bytes>, IncomingBody) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let stream = receiver_stream(receiver).map(Ok::<_, S3Error>);
    (sender, IncomingBody { body: Body::from_stream(stream), ..incoming_body(b"", length) })
}

fn receiver_stream(receiver: mpsc::UnboundedReceiver<Bytes>) -> impl futures::Stream<Item = Bytes> + Send {
    futures::stream::unfold(receiver, |mut receiver| async { Some((receiver.recv().await?, receiver)) })
}

fn spawn_store(data_path: &DataPath, incoming: IncomingBody) -> AbortOnDropHandle<Result<UploadedBody, S3Error>> {
    let data_path = data_path.clone();
    AbortOnDropHandle::new(tokio::spawn(async move { data_path.store_body(GROUP, incoming).await }))
}

fn chunk_lens(body: &NewBody) -> Vec<usize> {
    FakeDataCluster::spans_of_body(body).iter().map(|span| span.len as usize).collect()
}

/// Waits until cancelled and background tasks have released their buffers.
async fn wait_for_buffer_release(data_path: &DataPath) {
    while data_path.shared.upload_budget.bytes_in_use() > 0 {
        tokio::task::yield_now().await;
    }
}

async fn read_back(data_path: &DataPath, stored: &UploadedBody) -> Vec<u8> {
    if let NewBody::Inline { bytes, .. } = &stored.body {
        return bytes.to_vec();
    }
    let spans = FakeDataCluster::spans_of_body(&stored.body);
    let plan =
        ReadPlan { manifest: ManifestId::random(), spans, first: 0, last: stored.size.saturating_sub(1), key: None };
    if stored.size == 0 {
        return Vec::new();
    }
    let buffers: Vec<_> = data_path.read_stream(GROUP, plan).collect().await;
    buffers.into_iter().map(Result::unwrap).collect::<Vec<_>>().concat()
}

#[tokio::test]
async fn the_stored_bytes_equal_the_sent_bytes() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(settings());
    for length in [0, 1, 16 * KIB, 16 * KIB + 1, 64 * KIB, 64 * KIB + 1, 200_000, 3_000_000] {
        let bytes = pseudorandom_bytes(length, 1);
        let incoming = IncomingBody {
            content_md5: Some(md5::Md5::digest(&bytes).into()),
            payload: PayloadEncoding::Sha256(sha2::Sha256::digest(&bytes).into()),
            checksum: RequestedChecksum::compute_only(ChecksumAlgorithm::Sha256),
            ..incoming_body(&bytes, length)
        };
        let stored = data_path.store_body(GROUP, incoming).await.unwrap();
        assert_eq!(stored.size, length as u64);
        assert_eq!(stored.md5, <[u8; 16]>::from(md5::Md5::digest(&bytes)));
        assert_eq!(stored.checksum, Some(checksum::compute(ChecksumAlgorithm::Sha256, &bytes)));
        match &stored.body {
            NewBody::Empty => assert_eq!(length, 0),
            NewBody::Inline { .. } => assert!((1..=16 * KIB).contains(&length)),
            NewBody::Chunks { .. } => assert!(length > 16 * KIB),
        }
        assert_eq!(read_back(&data_path, &stored).await, bytes, "{length}");
    }
    wait_for_buffer_release(&data_path).await;
}

#[tokio::test]
async fn large_chunks_are_hashed_on_other_threads_with_the_same_result() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings::default());
    let bytes = pseudorandom_bytes(20_000_000, 2);
    let incoming = IncomingBody {
        checksum: RequestedChecksum::compute_only(ChecksumAlgorithm::Crc64Nvme),
        ..incoming_body(&bytes, bytes.len())
    };
    let stored = data_path.store_body(GROUP, incoming).await.unwrap();
    assert_eq!(chunk_lens(&stored.body), [8 << 20, 8 << 20, 20_000_000 - (16 << 20)]);
    assert_eq!(stored.md5, <[u8; 16]>::from(md5::Md5::digest(&bytes)));
    assert_eq!(stored.checksum, Some(checksum::compute(ChecksumAlgorithm::Crc64Nvme, &bytes)));
    assert_eq!(read_back(&data_path, &stored).await, bytes);
}

#[tokio::test]
async fn a_short_body_goes_into_chunks_where_it_may_not_be_inline() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    let stored =
        data_path.store_body(GROUP, IncomingBody { may_inline: false, ..incoming_body(b"short", 5) }).await.unwrap();
    assert_eq!(chunk_lens(&stored.body), [5]);
    let stored =
        data_path.store_body(GROUP, IncomingBody { may_inline: false, ..incoming_body(b"", 0) }).await.unwrap();
    assert_eq!(stored.body, NewBody::Empty);
}

#[tokio::test]
async fn a_body_of_another_length_than_announced_is_incomplete() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    for (sent, announced) in [(0, 5), (4, 5), (6, 5), (5, 0), (100_000, 100_001), (100_001, 100_000), (10, 100_000)] {
        let error =
            data_path.store_body(GROUP, incoming_body(&pseudorandom_bytes(sent, 3), announced)).await.unwrap_err();
        assert_eq!(error.code, Code::IncompleteBody, "{sent} of {announced}");
    }
    wait_for_buffer_release(&data_path).await;
}

#[tokio::test]
async fn a_body_that_breaks_off_is_incomplete_and_gives_its_buffers_back() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    let broken = || -> Result<Bytes, std::io::Error> { Err(std::io::ErrorKind::ConnectionReset.into()) };
    let buffers = vec![Ok(pseudorandom_bytes(150_000, 4).into()), broken()];
    let body = Body::from_stream(futures::stream::iter(buffers));
    let error = data_path.store_body(GROUP, IncomingBody { body, ..incoming_body(b"", 200_000) }).await.unwrap_err();
    assert_eq!(error.code, Code::IncompleteBody);
    wait_for_buffer_release(&data_path).await;
}

#[tokio::test]
async fn each_hash_mismatch_has_its_own_error_code() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    let wrong = Bytes::from_static(&[1, 2, 3, 4]);
    for length in [5, 100_000] {
        let bytes = pseudorandom_bytes(length, 5);
        let plain = || incoming_body(&bytes, length);
        let value = RequestedChecksum {
            expected: ExpectedChecksum::Value(wrong.clone()),
            ..RequestedChecksum::compute_only(ChecksumAlgorithm::Crc32)
        };
        let trailer = RequestedChecksum {
            expected: ExpectedChecksum::Trailer,
            ..RequestedChecksum::compute_only(ChecksumAlgorithm::Crc32)
        };
        let bad = [
            (IncomingBody { payload: PayloadEncoding::Sha256([1; 32]), ..plain() }, Code::XAmzContentSHA256Mismatch),
            (IncomingBody { content_md5: Some([1; 16]), ..plain() }, Code::BadDigest),
            (IncomingBody { checksum: value, ..plain() }, Code::BadDigest),
            (IncomingBody { checksum: trailer, ..plain() }, Code::InvalidRequest),
        ];
        for (incoming, code) in bad {
            assert_eq!(data_path.store_body(GROUP, incoming).await.unwrap_err().code, code);
        }
    }
}

#[tokio::test]
async fn an_error_of_a_stream_is_passed_on() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    let store = |buffers: Vec<Result<Bytes, S3Error>>, length| {
        data_path.store_stream(GROUP, futures::stream::iter(buffers), length, RequestedChecksum::default(), true, None)
    };
    let bytes = Bytes::from(pseudorandom_bytes(100_000, 6));
    let stored = store(vec![Ok(bytes.clone())], 100_000).await.unwrap();
    assert_eq!(read_back(&data_path, &stored).await, bytes);
    let error = store(vec![Ok(bytes), Err(Code::InternalError.into())], 200_000).await.unwrap_err();
    assert_eq!(error.code, Code::InternalError);
}

#[tokio::test]
async fn two_hundred_uploads_stay_within_the_pool() {
    let fake = FakeDataCluster::new(3);
    for disk in 0..3 {
        fake.set_faults(disk, |faults| faults.put_delay = Duration::from_millis(1 + disk as u64));
    }
    let pool_bytes = 20 * 64 * KIB;
    let data_path = fake.data_path(DataSettings { pool_bytes, ..settings() });
    let uploads: Vec<_> = (0..200)
        .map(|number| {
            let bytes = pseudorandom_bytes(300_000, number);
            spawn_store(&data_path, incoming_body(&bytes, bytes.len()))
        })
        .collect();
    for upload in uploads {
        upload.await.unwrap().unwrap();
    }
    let peak = fake.traffic.peak_bytes.load(Ordering::Relaxed);
    assert!(peak <= pool_bytes && peak > pool_bytes / 2, "{peak}");
}

#[tokio::test(start_paused = true)]
async fn a_chunk_of_a_silent_client_is_cut_when_others_wait() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings { pool_bytes: 64 * KIB, ..settings() });
    let bytes = pseudorandom_bytes(100_000, 7);
    let (sender, silent) = channel_body(bytes.len());
    let silent = spawn_store(&data_path, silent);
    sender.send(Bytes::copy_from_slice(&bytes[..1_000])).unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(fake.disks[0].puts.load(Ordering::Relaxed), 0, "no chunk ends early without contention");

    let other = spawn_store(&data_path, incoming_body(&bytes, bytes.len()));
    let started = Instant::now();
    other.await.unwrap().unwrap();
    assert!(started.elapsed() < Duration::from_secs(1));

    sender.send(Bytes::copy_from_slice(&bytes[1_000..])).unwrap();
    drop(sender);
    let stored = silent.await.unwrap().unwrap();
    assert_eq!(chunk_lens(&stored.body), [1_000, 64 * KIB - 1_000, 100_000 - 64 * KIB]);
    assert_eq!(read_back(&data_path, &stored).await, bytes);
}

#[tokio::test(start_paused = true)]
async fn a_chunk_of_a_very_slow_client_also_ends_early() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(DataSettings { pool_bytes: 64 * KIB, ..settings() });
    let (sender, dripping) = channel_body(100_000);
    let dripping = spawn_store(&data_path, dripping);
    sender.send(Bytes::from_static(b"drip")).unwrap();
    tokio::task::yield_now().await;
    let other = spawn_store(&data_path, incoming_body(&pseudorandom_bytes(20_000, 8), 20_000));
    let mut drips = 1;
    while !other.is_finished() {
        tokio::time::sleep(Duration::from_secs(4)).await;
        sender.send(Bytes::from_static(b"drip")).unwrap();
        drips += 1;
        assert!(drips < 20);
    }
    drop(dripping);
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_gets_a_request_timeout() {
    let fake = FakeDataCluster::new(1);
    let data_path = fake.data_path(settings());
    for length in [5, 100_000] {
        let (_sender, incoming) = channel_body(length);
        let error = data_path.store_body(GROUP, incoming).await.unwrap_err();
        assert_eq!(error.code, Code::RequestTimeout);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pool_timeout_is_a_slow_down_error() {
    let fake = FakeDataCluster::new(1);
    fake.set_faults(0, |faults| faults.put_delay = FOREVER);
    let settings = DataSettings { pool_bytes: 64 * KIB, disk_timeout: FOREVER, ..settings() };
    let data_path = fake.data_path(settings);
    let bytes = pseudorandom_bytes(64 * KIB, 9);
    let stuck = spawn_store(&data_path, incoming_body(&bytes, bytes.len()));
    tokio::task::yield_now().await;
    let error = data_path.store_body(GROUP, incoming_body(&bytes, bytes.len())).await.unwrap_err();
    assert_eq!(error.code, Code::SlowDown);
    drop(stuck);
    wait_for_buffer_release(&data_path).await;
}

#[tokio::test]
async fn a_failed_chunk_ends_the_upload_before_all_of_it_was_read() {
    let fake = FakeDataCluster::new(1);
    fake.set_faults(0, |faults| faults.put_error = Some(cairn_storage_api::client::DiskError::Full));
    let data_path = fake.data_path(settings());
    let endless = futures::stream::repeat_with(|| Ok::<_, S3Error>(Bytes::from(vec![1; 10_000])));
    let body = Body::from_stream(endless);
    let error = data_path.store_body(GROUP, IncomingBody { body, ..incoming_body(b"", 1 << 30) }).await.unwrap_err();
    assert_eq!(error.code, Code::StorageFull);
}

proptest! {
    #[test]
    fn a_body_fits_even_if_every_chunk_is_evicted_as_early_as_possible(
        length in prop_oneof![Just(5u64 << 30), 1..=(5u64 << 30)],
        evicted_at in prop_oneof![Just(1), 1..600 * KIB],
    ) {
        let mut remaining = length;
        let mut chunks = 0;
        while remaining > 0 {
            let len = next_chunk_len(1, MAX_CHUNK_LEN, remaining, chunks);
            let min_len = min_chunk_len(remaining, chunks);
            prop_assert!(Some(min_len) <= len && min_len as u64 <= RESERVE_CHUNK_LEN);
            remaining = remaining.saturating_sub(evicted_at.max(min_len) as u64);
            chunks += 1;
        }
        prop_assert!(chunks <= MAX_CHUNKS_PER_BODY);
    }

    #[test]
    fn a_body_never_needs_more_chunks_than_it_may_have(
        preferred in 64 * KIB..=MAX_CHUNK_LEN,
        length in 1..=(5u64 << 30),
        cuts in prop::collection::vec((0usize..4_000, 1usize..200_000), 0..40),
    ) {
        let mut remaining = length;
        let mut chunks = 0;
        let mut cuts = cuts.into_iter().peekable();
        while remaining > 0 {
            let len = next_chunk_len(preferred, MAX_CHUNK_LEN, remaining, chunks).unwrap();
            prop_assert!(len as u64 <= remaining && (1..=MAX_CHUNK_LEN).contains(&len));
            let cut = cuts.next_if(|(after, _)| chunks >= *after).map(|(_, cut)| cut.min(len));
            remaining -= cut.unwrap_or(len) as u64;
            chunks += 1;
        }
        prop_assert!(chunks <= MAX_CHUNKS_PER_BODY);
    }
}

#[tokio::test]
async fn recent_chunks_are_read_from_the_cache_if_it_is_enabled() {
    for (recent_bytes, reads) in [(0, 3), (1 << 20, 0)] {
        let fake = FakeDataCluster::new(3);
        let data_path = fake.data_path(DataSettings { recent_bytes, ..settings() });
        let bytes = pseudorandom_bytes(150 * KIB, 1);
        let stored = data_path.store_body(GROUP, incoming_body(&bytes, bytes.len())).await.unwrap();
        let manifest = fake.store_manifest(&[]).0;
        let spans = FakeDataCluster::spans_of_body(&stored.body);
        let plan = ReadPlan { manifest, spans, first: 1, last: stored.size - 1, key: None };
        assert_eq!(data_path.read_stream(GROUP, plan).map(|piece| piece.unwrap().to_vec()).concat().await, bytes[1..]);
        assert_eq!(fake.disks[0].gets.lock().len(), reads);
    }
}

#[tokio::test]
async fn chunks_that_another_gateway_wrote_are_cached_after_two_reads() {
    let fake = FakeDataCluster::new(3);
    let bytes = pseudorandom_bytes(150 * KIB, 1);
    let stored = fake.data_path(settings()).store_body(GROUP, incoming_body(&bytes, bytes.len())).await.unwrap();
    let data_path = fake.data_path(DataSettings { recent_bytes: 1 << 30, ..settings() });
    for disk_reads in [3, 6, 6] {
        let manifest = fake.store_manifest(&[]).0;
        let spans = FakeDataCluster::spans_of_body(&stored.body);
        let plan = ReadPlan { manifest, spans, first: 0, last: stored.size - 1, key: None };
        assert_eq!(data_path.read_stream(GROUP, plan).map(|piece| piece.unwrap().to_vec()).concat().await, bytes[..]);
        assert_eq!(fake.disks[0].gets.lock().len(), disk_reads);
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_that_wait_for_slow_disks_keep_their_own_hashes() {
    let fake = FakeDataCluster::new(3);
    (0..3).for_each(|disk| fake.set_faults(disk, |faults| faults.put_delay = Duration::from_millis(100)));
    let data_path = fake.data_path(DataSettings { chunk_size: 1280 * KIB, ..settings() });
    let mut uploads = Vec::new();
    for seed in 0..5 {
        let bytes = pseudorandom_bytes(9_000 * KIB + seed, seed as u8);
        uploads.push((spawn_store(&data_path, incoming_body(&bytes, bytes.len())), bytes));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // Cancel the upload that would have woken the others.
    drop(uploads.remove(0));
    for (upload, bytes) in uploads {
        let stored = upload.await.unwrap().unwrap();
        assert_eq!(stored.md5[..], md5::Md5::digest(&bytes)[..]);
        assert!(read_back(&data_path, &stored).await == bytes);
    }
}
