//! Uploads among slow clients. The clock is paused, so time passes only if an upload waits for a timer or a client.

use cairn_storage_base::types::{Compression, Dedup, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, StorageRule};
use cairn_storage_testing::fixtures::noise;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::fake::FOREVER;
use crate::intake::{BodySpec, Source};
use crate::store;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// Uploads `data` at `rate` bytes per second, and then stalls if `declared` is longer.
fn upload(
    path: &DataPath,
    data: Bytes,
    (rate, declared): (usize, usize),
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

fn small_pool(form: &str) -> Rig {
    Rig::with(&[1; 6], form, DataSettings { pool_bytes: 10 * MIB, ..DataSettings::default() })
}

#[tokio::test(start_paused = true)]
async fn a_thousand_uploads_that_have_barely_begun_delay_nobody() {
    for form in ["copies", "4+2"] {
        let rig = Rig::new(form);
        let crowd: Vec<_> = (0..1_000).map(|_| upload(&rig.path, "begun".into(), (5, 5 << 30), None)).collect();
        sleep(2 * SECOND).await;
        let began = Instant::now();
        rig.store(&bytes(100_000), None).await.unwrap();
        assert!(began.elapsed() < SECOND && crowd.iter().all(|upload| !upload.is_finished()));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_uploads_keep_their_chunk_boundaries_while_memory_lasts() {
    let (rig, data) = (Rig::new("copies"), Bytes::from(bytes(MAX_CHUNK_LEN + 5)));
    // These take so many full blocks that the next upload gets short ones.
    let _crowd: Vec<_> = (0..50).map(|_| upload(&rig.path, "begun".into(), (5, 64 * MIB), None)).collect();
    let slow = upload(&rig.path, data.clone(), (200_000, data.len()), None).await.unwrap().unwrap();
    let hashes: Vec<_> = data.chunks(MAX_CHUNK_LEN).map(|chunk| ChunkId::of(GROUP, chunk).hash).collect();
    assert_eq!(Fake::spans(&slow).iter().map(|span| span.hash).collect::<Vec<_>>(), hashes);
}

/// Runs uploads at several rates, which together exceed the pool, beside a bystander.
async fn exceed_the_pool(form: &str, rule: StorageRule, key: Option<DataKey>) {
    let rig = small_pool(form);
    let start = |seed: u8| {
        let data: Bytes = noise(MIB, seed).into_iter().map(|byte| byte % 16).collect();
        let rate = 50_000 + 1_001 * usize::from(seed);
        (upload(&rig.path.with_rule(rule), data.clone(), (rate, MIB), key.clone()), data)
    };
    let (began, crowd) = (Instant::now(), (0..12).map(start).collect::<Vec<_>>());
    for _ in 0..10 {
        sleep(2 * SECOND).await;
        let began = Instant::now();
        rig.store(&bytes(100_000), None).await.unwrap();
        assert!(began.elapsed() < SECOND / 10);
    }
    let mut chunks = 0;
    for (upload, data) in crowd {
        let body = upload.await.unwrap().unwrap();
        assert!(rig.read_with(&body, 0..MIB, key.clone()).await.unwrap() == data);
        chunks += Fake::spans(&body).len();
    }
    assert!(began.elapsed() < 24 * SECOND, "the slowest client needs 22 s");
    assert!((13..72).contains(&chunks), "{chunks}");
    assert_eq!(rig.path.0.pool.in_use(), 0);
}

#[tokio::test(start_paused = true)]
async fn encrypted_and_coded_uploads_that_exceed_the_pool_all_keep_their_pace() {
    exceed_the_pool("4+2", StorageRule::default(), DataKey::random(true)).await;
}

#[tokio::test(start_paused = true)]
async fn compressed_uploads_that_exceed_the_pool_all_keep_their_pace() {
    let rule = StorageRule { compression: Compression::Zstd, dedup: Dedup::Content, ..StorageRule::default() };
    exceed_the_pool("copies", rule, None).await;
}

#[tokio::test(start_paused = true)]
async fn half_filled_chunks_of_fast_uploads_do_not_deadlock() {
    let (rig, data) = (small_pool("4+2"), Bytes::from(bytes(2 * MIB)));
    (0..6).for_each(|disk| rig.fake.faults(disk, |faults| faults.put_delay = SECOND / 10));
    let crowd: Vec<_> = (0..8).map(|_| upload(&rig.path, data.clone(), (MIB, data.len()), None)).collect();
    for upload in crowd {
        rig.assert_reads(&upload.await.unwrap().unwrap(), &data).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_without_chunks_to_spare_ends_none_below_its_minimum() {
    const MIN_LEN: usize = 600_000;
    let rig = small_pool("copies");
    let start = |seed| upload(&rig.path, noise(2 * MIB, seed).into(), (100_000, MIN_LEN * MAX_CHUNKS_PER_BODY), None);
    let _crowd: Vec<_> = (0..20).map(start).collect();
    sleep(30 * SECOND).await;
    let lens: Vec<usize> = rig.fake.disks[0].chunks.lock().values().map(|chunk| chunk.len()).collect();
    assert!(lens.len() > 3 && lens.iter().all(|len| *len >= MIN_LEN), "{lens:?}");
}

#[tokio::test(start_paused = true)]
async fn restored_chunks_that_have_barely_begun_delay_no_other() {
    let rig = Rig::new("copies");
    let stalled = |_| {
        let (path, id) = (rig.path.clone(), ChunkId::of(GROUP, b"another chunk"));
        let body = futures::stream::iter([Ok("begun".into())]).chain(futures::stream::pending());
        AbortOnDropHandle::new(tokio::spawn(async move { path.restore_chunk(id, MAX_CHUNK_LEN, body).await }))
    };
    let crowd: Vec<_> = (0..24).map(stalled).collect();
    sleep(SECOND).await;
    let (began, data) = (Instant::now(), Bytes::from(bytes(MIB)));
    rig.path.restore_chunk(ChunkId::of(GROUP, &data), MIB, futures::stream::iter([Ok(data)])).await.unwrap();
    assert!(began.elapsed() < SECOND && crowd.iter().all(|restore| !restore.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn a_short_body_of_unknown_length_holds_only_its_bytes_while_a_disk_hangs() {
    for key in [None, DataKey::random(true)] {
        let (rig, data) = (Rig::new("copies"), Bytes::from(bytes(20_000)));
        rig.fake.faults(2, |faults| faults.put_delay = FOREVER);
        let (sha256, md5, checksum) = (None, None, RequestedChecksum::default());
        let spec =
            BodySpec { length: 5 << 30, is_exact: false, sha256, md5, checksum, may_inline: true, key: key.clone() };
        let source = Source::Stream(futures::stream::iter([Ok(data.clone())]).boxed());
        let (rule, commit) = (StorageRule::default(), store::Commit::AfterAllPieces);
        let (stored, ..) = store::store(&rig.path.0, GROUP, source, spec, rule, commit).await.unwrap();
        assert!((20_000..20_100).contains(&rig.path.0.pool.in_use()), "{}", rig.path.0.pool.in_use());
        assert!(rig.read_with(&stored.body, 0..data.len(), key).await.unwrap() == data);
    }
}
