use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use cairn_gateway_protocol::auth::Payload;
use cairn_gateway_protocol::checksum::{self, Expected, RequestedChecksum};
use cairn_storage_api::meta::record::ChecksumAlgorithm;
use cairn_storage_testing::fixtures::noise;
use futures::StreamExt;
use md5::Digest;
use proptest::prelude::*;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::super::fake::{FOREVER, Fake, GROUP};
use super::super::{DataPath, DataSettings, Intake, ReadPlan};
use super::*;

const KIB: usize = 1 << 10;

fn settings() -> DataSettings {
    DataSettings { chunk_size: 64 * KIB, ..DataSettings::default() }
}

fn intake(bytes: &[u8], length: usize) -> Intake {
    let pieces: Vec<_> = bytes.chunks(7_000).map(|piece| Ok::<_, S3Error>(Bytes::copy_from_slice(piece))).collect();
    Intake {
        limit: None,
        body: Body::from_stream(futures::stream::iter(pieces)),
        payload: Payload::Unsigned,
        length: length as u64,
        content_md5: None,
        checksum: RequestedChecksum::default(),
        may_inline: true,
        key: None,
    }
}

/// Returns a body that the test feeds through a channel.
fn trickle(length: usize) -> (mpsc::UnboundedSender<Bytes>, Intake) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let stream = tokio_stream(receiver).map(Ok::<_, S3Error>);
    (sender, Intake { body: Body::from_stream(stream), ..intake(b"", length) })
}

fn tokio_stream(receiver: mpsc::UnboundedReceiver<Bytes>) -> impl futures::Stream<Item = Bytes> + Send {
    futures::stream::unfold(receiver, |mut receiver| async { Some((receiver.recv().await?, receiver)) })
}

fn start(path: &DataPath, intake: Intake) -> AbortOnDropHandle<Result<Stored, S3Error>> {
    let path = path.clone();
    AbortOnDropHandle::new(tokio::spawn(async move { path.store(GROUP, intake).await }))
}

fn chunk_lens(body: &NewBody) -> Vec<usize> {
    Fake::spans(body).iter().map(|span| span.len as usize).collect()
}

/// Waits until cancelled and background tasks have released their buffers.
async fn all_buffers_released(path: &DataPath) {
    while path.0.pool.in_use() > 0 {
        tokio::task::yield_now().await;
    }
}

async fn read_back(path: &DataPath, stored: &Stored) -> Vec<u8> {
    if let NewBody::Inline { bytes, .. } = &stored.body {
        return bytes.to_vec();
    }
    let spans = Fake::spans(&stored.body);
    let plan =
        ReadPlan { manifest: ManifestId::random(), spans, first: 0, last: stored.size.saturating_sub(1), key: None };
    if stored.size == 0 {
        return Vec::new();
    }
    let pieces: Vec<_> = path.read(GROUP, plan).collect().await;
    pieces.into_iter().map(Result::unwrap).collect::<Vec<_>>().concat()
}

#[tokio::test]
async fn what_was_stored_is_what_was_sent() {
    let fake = Fake::new(3);
    let path = fake.path(settings());
    for length in [0, 1, 16 * KIB, 16 * KIB + 1, 64 * KIB, 64 * KIB + 1, 200_000, 3_000_000] {
        let bytes = noise(length, 1);
        let intake = Intake {
            content_md5: Some(md5::Md5::digest(&bytes).into()),
            payload: Payload::Sha256(sha2::Sha256::digest(&bytes).into()),
            checksum: RequestedChecksum::computed(ChecksumAlgorithm::Sha256),
            ..intake(&bytes, length)
        };
        let stored = path.store(GROUP, intake).await.unwrap();
        assert_eq!(stored.size, length as u64);
        assert_eq!(stored.md5, <[u8; 16]>::from(md5::Md5::digest(&bytes)));
        assert_eq!(stored.checksum, Some(checksum::of(ChecksumAlgorithm::Sha256, &bytes)));
        match &stored.body {
            NewBody::Empty => assert_eq!(length, 0),
            NewBody::Inline { .. } => assert!((1..=16 * KIB).contains(&length)),
            NewBody::Chunks { .. } => assert!(length > 16 * KIB),
        }
        assert_eq!(read_back(&path, &stored).await, bytes, "{length}");
    }
    all_buffers_released(&path).await;
}

#[tokio::test]
async fn large_chunks_are_hashed_elsewhere_and_come_out_the_same() {
    let fake = Fake::new(3);
    let path = fake.path(DataSettings::default());
    let bytes = noise(20_000_000, 2);
    let intake =
        Intake { checksum: RequestedChecksum::computed(ChecksumAlgorithm::Crc64Nvme), ..intake(&bytes, bytes.len()) };
    let stored = path.store(GROUP, intake).await.unwrap();
    assert_eq!(chunk_lens(&stored.body), [8 << 20, 8 << 20, 20_000_000 - (16 << 20)]);
    assert_eq!(stored.md5, <[u8; 16]>::from(md5::Md5::digest(&bytes)));
    assert_eq!(stored.checksum, Some(checksum::of(ChecksumAlgorithm::Crc64Nvme, &bytes)));
    assert_eq!(read_back(&path, &stored).await, bytes);
}

#[tokio::test]
async fn a_short_body_goes_into_chunks_where_it_may_not_be_inline() {
    let fake = Fake::new(1);
    let path = fake.path(settings());
    let stored = path.store(GROUP, Intake { may_inline: false, ..intake(b"short", 5) }).await.unwrap();
    assert_eq!(chunk_lens(&stored.body), [5]);
    let stored = path.store(GROUP, Intake { may_inline: false, ..intake(b"", 0) }).await.unwrap();
    assert_eq!(stored.body, NewBody::Empty);
}

#[tokio::test]
async fn a_body_of_another_length_than_announced_is_incomplete() {
    let fake = Fake::new(1);
    let path = fake.path(settings());
    for (sent, announced) in [(0, 5), (4, 5), (6, 5), (5, 0), (100_000, 100_001), (100_001, 100_000), (10, 100_000)] {
        let error = path.store(GROUP, intake(&noise(sent, 3), announced)).await.unwrap_err();
        assert_eq!(error.code, Code::IncompleteBody, "{sent} of {announced}");
    }
    all_buffers_released(&path).await;
}

#[tokio::test]
async fn a_body_that_breaks_off_is_incomplete_and_gives_its_buffers_back() {
    let fake = Fake::new(1);
    let path = fake.path(settings());
    let broken = || -> Result<Bytes, std::io::Error> { Err(std::io::ErrorKind::ConnectionReset.into()) };
    let pieces = vec![Ok(noise(150_000, 4).into()), broken()];
    let body = Body::from_stream(futures::stream::iter(pieces));
    let error = path.store(GROUP, Intake { body, ..intake(b"", 200_000) }).await.unwrap_err();
    assert_eq!(error.code, Code::IncompleteBody);
    all_buffers_released(&path).await;
}

#[tokio::test]
async fn each_hash_mismatch_has_its_own_error_code() {
    let fake = Fake::new(1);
    let path = fake.path(settings());
    let wrong = Bytes::from_static(&[1, 2, 3, 4]);
    for length in [5, 100_000] {
        let bytes = noise(length, 5);
        let plain = || intake(&bytes, length);
        let value = RequestedChecksum {
            expected: Expected::Value(wrong.clone()),
            ..RequestedChecksum::computed(ChecksumAlgorithm::Crc32)
        };
        let trailer =
            RequestedChecksum { expected: Expected::Trailer, ..RequestedChecksum::computed(ChecksumAlgorithm::Crc32) };
        let bad = [
            (Intake { payload: Payload::Sha256([1; 32]), ..plain() }, Code::XAmzContentSHA256Mismatch),
            (Intake { content_md5: Some([1; 16]), ..plain() }, Code::BadDigest),
            (Intake { checksum: value, ..plain() }, Code::BadDigest),
            (Intake { checksum: trailer, ..plain() }, Code::InvalidRequest),
        ];
        for (intake, code) in bad {
            assert_eq!(path.store(GROUP, intake).await.unwrap_err().code, code);
        }
    }
}

#[tokio::test]
async fn an_error_of_a_stream_is_passed_on() {
    let fake = Fake::new(1);
    let path = fake.path(settings());
    let store = |pieces: Vec<Result<Bytes, S3Error>>, length| {
        path.store_stream(GROUP, futures::stream::iter(pieces), length, RequestedChecksum::default(), true, None)
    };
    let bytes = Bytes::from(noise(100_000, 6));
    let stored = store(vec![Ok(bytes.clone())], 100_000).await.unwrap();
    assert_eq!(read_back(&path, &stored).await, bytes);
    let error = store(vec![Ok(bytes), Err(Code::InternalError.into())], 200_000).await.unwrap_err();
    assert_eq!(error.code, Code::InternalError);
}

#[tokio::test]
async fn two_hundred_uploads_stay_within_the_pool() {
    let fake = Fake::new(3);
    for disk in 0..3 {
        fake.faults(disk, |faults| faults.put_delay = Duration::from_millis(1 + disk as u64));
    }
    let pool_bytes = 20 * 64 * KIB;
    let path = fake.path(DataSettings { pool_bytes, ..settings() });
    let uploads: Vec<_> = (0..200)
        .map(|number| {
            let bytes = noise(300_000, number);
            start(&path, intake(&bytes, bytes.len()))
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
    let fake = Fake::new(1);
    let path = fake.path(DataSettings { pool_bytes: 64 * KIB, ..settings() });
    let bytes = noise(100_000, 7);
    let (sender, silent) = trickle(bytes.len());
    let silent = start(&path, silent);
    sender.send(Bytes::copy_from_slice(&bytes[..1_000])).unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(fake.disks[0].puts.load(Ordering::Relaxed), 0, "no chunk ends early without contention");

    let other = start(&path, intake(&bytes, bytes.len()));
    let began = Instant::now();
    other.await.unwrap().unwrap();
    assert!(began.elapsed() < Duration::from_secs(1));

    sender.send(Bytes::copy_from_slice(&bytes[1_000..])).unwrap();
    drop(sender);
    let stored = silent.await.unwrap().unwrap();
    assert_eq!(chunk_lens(&stored.body), [1_000, 64 * KIB - 1_000, 100_000 - 64 * KIB]);
    assert_eq!(read_back(&path, &stored).await, bytes);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_drips_is_cut_too() {
    let fake = Fake::new(1);
    let path = fake.path(DataSettings { pool_bytes: 64 * KIB, ..settings() });
    let (sender, dripping) = trickle(100_000);
    let dripping = start(&path, dripping);
    sender.send(Bytes::from_static(b"drip")).unwrap();
    tokio::task::yield_now().await;
    let other = start(&path, intake(&noise(20_000, 8), 20_000));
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
    let fake = Fake::new(1);
    let path = fake.path(settings());
    for length in [5, 100_000] {
        let (_sender, intake) = trickle(length);
        let error = path.store(GROUP, intake).await.unwrap_err();
        assert_eq!(error.code, Code::RequestTimeout);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pool_timeout_is_a_slow_down_error() {
    let fake = Fake::new(1);
    fake.faults(0, |faults| faults.put_delay = FOREVER);
    let settings = DataSettings { pool_bytes: 64 * KIB, disk_timeout: FOREVER, ..settings() };
    let path = fake.path(settings);
    let bytes = noise(64 * KIB, 9);
    let stuck = start(&path, intake(&bytes, bytes.len()));
    tokio::task::yield_now().await;
    let error = path.store(GROUP, intake(&bytes, bytes.len())).await.unwrap_err();
    assert_eq!(error.code, Code::SlowDown);
    drop(stuck);
    all_buffers_released(&path).await;
}

#[tokio::test]
async fn a_failed_chunk_ends_the_upload_before_all_of_it_was_read() {
    let fake = Fake::new(1);
    fake.faults(0, |faults| faults.put_error = Some(cairn_storage_api::client::DiskError::Full));
    let path = fake.path(settings());
    let endless = futures::stream::repeat_with(|| Ok::<_, S3Error>(Bytes::from(vec![1; 10_000])));
    let body = Body::from_stream(endless);
    let error = path.store(GROUP, Intake { body, ..intake(b"", 1 << 30) }).await.unwrap_err();
    assert_eq!(error.code, Code::StorageFull);
}

proptest! {
    #[test]
    fn a_body_fits_even_if_every_chunk_is_evicted_as_early_as_possible(
        length in prop_oneof![Just(5u64 << 30), 1..=(5u64 << 30)],
        evicted_at in prop_oneof![Just(1), 1..600 * KIB],
    ) {
        let (mut remaining, mut chunks) = (length, 0);
        while remaining > 0 {
            let (len, min_len) = (chunk_len((1, MAX_CHUNK_LEN), remaining, chunks), min_chunk_len(remaining, chunks));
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
        let (mut remaining, mut chunks) = (length, 0);
        let mut cuts = cuts.into_iter().peekable();
        while remaining > 0 {
            let len = chunk_len((preferred, MAX_CHUNK_LEN), remaining, chunks).unwrap();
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
        let fake = Fake::new(3);
        let path = fake.path(DataSettings { recent_bytes, ..settings() });
        let bytes = noise(150 * KIB, 1);
        let stored = path.store(GROUP, intake(&bytes, bytes.len())).await.unwrap();
        let (manifest, spans) = (fake.manifest(&[]).0, Fake::spans(&stored.body));
        let plan = ReadPlan { manifest, spans, first: 1, last: stored.size - 1, key: None };
        assert_eq!(path.read(GROUP, plan).map(|piece| piece.unwrap().to_vec()).concat().await, bytes[1..]);
        assert_eq!(fake.disks[0].gets.lock().len(), reads);
    }
}

#[tokio::test]
async fn chunks_that_another_gateway_wrote_are_cached_after_two_reads() {
    let fake = Fake::new(3);
    let bytes = noise(150 * KIB, 1);
    let stored = fake.path(settings()).store(GROUP, intake(&bytes, bytes.len())).await.unwrap();
    let path = fake.path(DataSettings { recent_bytes: 1 << 30, ..settings() });
    for disk_reads in [3, 6, 6] {
        let (manifest, spans) = (fake.manifest(&[]).0, Fake::spans(&stored.body));
        let plan = ReadPlan { manifest, spans, first: 0, last: stored.size - 1, key: None };
        assert_eq!(path.read(GROUP, plan).map(|piece| piece.unwrap().to_vec()).concat().await, bytes[..]);
        assert_eq!(fake.disks[0].gets.lock().len(), disk_reads);
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_that_wait_for_slow_disks_keep_their_own_hashes() {
    let fake = Fake::new(3);
    (0..3).for_each(|disk| fake.faults(disk, |faults| faults.put_delay = Duration::from_millis(100)));
    let path = fake.path(DataSettings { chunk_size: 1280 * KIB, ..settings() });
    let mut uploads = Vec::new();
    for seed in 0..5 {
        let bytes = noise(9_000 * KIB + seed, seed as u8);
        uploads.push((start(&path, intake(&bytes, bytes.len())), bytes));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // Cancel the upload that would have woken the others.
    drop(uploads.remove(0));
    for (upload, bytes) in uploads {
        let stored = upload.await.unwrap().unwrap();
        assert_eq!(stored.md5[..], md5::Md5::digest(&bytes)[..]);
        assert!(read_back(&path, &stored).await == bytes);
    }
}
