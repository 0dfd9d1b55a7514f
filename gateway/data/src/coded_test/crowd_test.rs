//! Uploads among slow clients. The clock is paused, so time passes only if an upload waits for a timer or a client.

use cairn_storage_base::types::{Compression, DedupMode, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, StorageRule};
use cairn_storage_testing::fixtures::pseudorandom_bytes;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::fake::FOREVER;
use crate::incoming_body::{BodySource, BodySpec};
use crate::store;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// Uploads `data` at `rate` bytes per second, and then stalls if `declared` is longer.
fn spawn_upload(
    path: &DataPath,
    data: Bytes,
    rate: usize,
    declared: usize,
    key: Option<DataKey>,
) -> AbortOnDropHandle<Result<NewBody, S3Error>> {
    let stall = futures::stream::pending().take(declared - data.len());
    let pieces = futures::stream::unfold(data, move |mut rest| async move {
        sleep(SECOND).await;
        (!rest.is_empty()).then(|| (Ok(rest.split_to(rate.min(rest.len()))), rest))
    });
    let path = path.clone();
    AbortOnDropHandle::new(tokio::spawn(async move {
        let checksum = RequestedChecksum::default();
        Ok(path.store_stream(GROUP, pieces.chain(stall), declared as u64, checksum, false, key).await?.body)
    }))
}

fn rig_with_small_pool(form: &str) -> ErasureRig {
    ErasureRig::with_nodes(&[1; 6], form, DataSettings { pool_bytes: 10 * MIB, ..DataSettings::default() })
}

#[tokio::test(start_paused = true)]
async fn a_thousand_uploads_that_have_barely_begun_delay_nobody() {
    for form in ["copies", "4+2"] {
        let rig = ErasureRig::new(form);
        let uploads: Vec<_> = (0..1_000).map(|_| spawn_upload(&rig.path, "begun".into(), 5, 5 << 30, None)).collect();
        sleep(2 * SECOND).await;
        let started = Instant::now();
        rig.store(&sample_bytes(100_000), None).await.unwrap();
        assert!(started.elapsed() < SECOND && uploads.iter().all(|upload| !upload.is_finished()));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_uploads_keep_their_chunk_boundaries_while_memory_lasts() {
    let rig = ErasureRig::new("copies");
    let data = Bytes::from(sample_bytes(MAX_CHUNK_LEN + 5));
    // These take so many full blocks that the next upload gets short ones.
    let _uploads: Vec<_> = (0..50).map(|_| spawn_upload(&rig.path, "begun".into(), 5, 64 * MIB, None)).collect();
    let slow = spawn_upload(&rig.path, data.clone(), 200_000, data.len(), None).await.unwrap().unwrap();
    let hashes: Vec<_> = data.chunks(MAX_CHUNK_LEN).map(|chunk| ChunkId::from_content(GROUP, chunk).hash).collect();
    assert_eq!(FakeDataCluster::spans_of_body(&slow).iter().map(|span| span.hash).collect::<Vec<_>>(), hashes);
}

/// Runs uploads at several rates, which together exceed the pool, beside a bystander.
async fn run_uploads_beyond_pool(form: &str, rule: StorageRule, key: Option<DataKey>) {
    let rig = rig_with_small_pool(form);
    let start = |seed: u8| {
        let data: Bytes = pseudorandom_bytes(MIB, seed).into_iter().map(|byte| byte % 16).collect();
        let rate = 50_000 + 1_001 * usize::from(seed);
        (spawn_upload(&rig.path.with_storage_rule(rule), data.clone(), rate, MIB, key.clone()), data)
    };
    let started = Instant::now();
    let uploads = (0..12).map(start).collect::<Vec<_>>();
    for _ in 0..10 {
        sleep(2 * SECOND).await;
        let started = Instant::now();
        rig.store(&sample_bytes(100_000), None).await.unwrap();
        assert!(started.elapsed() < SECOND / 10);
    }
    let mut chunks = 0;
    for (upload, data) in uploads {
        let body = upload.await.unwrap().unwrap();
        assert!(rig.read_range(&body, 0..MIB, key.clone()).await.unwrap() == data);
        chunks += FakeDataCluster::spans_of_body(&body).len();
    }
    assert!(started.elapsed() < 24 * SECOND, "the slowest client needs 22 s");
    assert!((13..72).contains(&chunks), "{chunks}");
    assert_eq!(rig.path.shared.upload_budget.bytes_in_use(), 0);
}

#[tokio::test(start_paused = true)]
async fn encrypted_and_coded_uploads_that_exceed_the_pool_all_keep_their_pace() {
    run_uploads_beyond_pool("4+2", StorageRule::default(), DataKey::random(true)).await;
}

#[tokio::test(start_paused = true)]
async fn compressed_uploads_that_exceed_the_pool_all_keep_their_pace() {
    let rule = StorageRule { compression: Compression::Zstd, dedup: DedupMode::Content, ..StorageRule::default() };
    run_uploads_beyond_pool("copies", rule, None).await;
}

#[tokio::test(start_paused = true)]
async fn half_filled_chunks_of_fast_uploads_do_not_deadlock() {
    let rig = rig_with_small_pool("4+2");
    let data = Bytes::from(sample_bytes(2 * MIB));
    (0..6).for_each(|disk| rig.fake.set_faults(disk, |faults| faults.put_delay = SECOND / 10));
    let uploads: Vec<_> = (0..8).map(|_| spawn_upload(&rig.path, data.clone(), MIB, data.len(), None)).collect();
    for upload in uploads {
        rig.assert_reads(&upload.await.unwrap().unwrap(), &data).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_near_the_chunk_limit_ends_no_chunk_below_the_minimum_length() {
    const MIN_LEN: usize = 600_000;
    let rig = rig_with_small_pool("copies");
    let start = |seed| {
        spawn_upload(&rig.path, pseudorandom_bytes(2 * MIB, seed).into(), 100_000, MIN_LEN * MAX_CHUNKS_PER_BODY, None)
    };
    let _uploads: Vec<_> = (0..20).map(start).collect();
    sleep(30 * SECOND).await;
    let lens: Vec<usize> = rig.fake.disks[0].chunks.lock().values().map(|chunk| chunk.len()).collect();
    assert!(lens.len() > 3 && lens.iter().all(|len| *len >= MIN_LEN), "{lens:?}");
}

#[tokio::test(start_paused = true)]
async fn restored_chunks_that_have_barely_begun_delay_no_other() {
    let rig = ErasureRig::new("copies");
    let stalled = |_| {
        let path = rig.path.clone();
        let id = ChunkId::from_content(GROUP, b"another chunk");
        let body = futures::stream::iter([Ok("begun".into())]).chain(futures::stream::pending());
        AbortOnDropHandle::new(tokio::spawn(async move { path.restore_chunk(id, MAX_CHUNK_LEN, body).await }))
    };
    let uploads: Vec<_> = (0..24).map(stalled).collect();
    sleep(SECOND).await;
    let started = Instant::now();
    let data = Bytes::from(sample_bytes(MIB));
    rig.path.restore_chunk(ChunkId::from_content(GROUP, &data), MIB, futures::stream::iter([Ok(data)])).await.unwrap();
    assert!(started.elapsed() < SECOND && uploads.iter().all(|restore| !restore.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn a_short_body_of_unknown_length_holds_only_its_bytes_while_a_disk_hangs() {
    for key in [None, DataKey::random(true)] {
        let rig = ErasureRig::new("copies");
        let data = Bytes::from(sample_bytes(20_000));
        rig.fake.set_faults(2, |faults| faults.put_delay = FOREVER);
        let sha256 = None;
        let md5 = None;
        let checksum = RequestedChecksum::default();
        let spec =
            BodySpec { length: 5 << 30, is_exact: false, sha256, md5, checksum, may_inline: true, key: key.clone() };
        let source = BodySource::Stream(futures::stream::iter([Ok(data.clone())]).boxed());
        let rule = StorageRule::default();
        let commit = store::CommitTiming::AfterAllPieces;
        let (stored, ..) = store::store_body(&rig.path.shared, GROUP, source, spec, rule, commit).await.unwrap();
        assert!(
            (20_000..20_100).contains(&rig.path.shared.upload_budget.bytes_in_use()),
            "{}",
            rig.path.shared.upload_budget.bytes_in_use()
        );
        assert!(rig.read_range(&stored.body, 0..data.len(), key).await.unwrap() == data);
    }
}
