use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::body::Body;
use cairn_storage_api::client::{DiskError, DiskService};
use cairn_storage_base::buffer::BUFFER_LEN;
use cairn_storage_base::memory_wait::{LONG_WAIT_THRESHOLD, scarce_parts};
use cairn_storage_base::types::{ChunkId, GroupId, MAX_CHUNK_LEN};
use futures::StreamExt;
use http_body_util::BodyExt;
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::chunk_download::StoredChunk;
use super::*;

/// The smallest pool of a node, in which a disk's share is one chunk.
const POOL_BYTES: usize = 18 << 20;
const WHOLE_CHUNK: Range<u32> = 0..MAX_CHUNK_LEN as u32;
const SLOW_PAUSE: Duration = Duration::from_millis(250);
const FAST_PAUSE: Duration = Duration::from_millis(20);

fn split_into_buffers(data: &Bytes) -> Vec<Bytes> {
    data.chunks(BUFFER_LEN).map(|piece| data.slice_ref(piece)).collect()
}

/// Returns a body that pauses before each piece.
fn paced_body(data: &Bytes, pause: Duration) -> Body {
    let delay = move |piece| sleep(pause).map(|()| Ok::<_, Infallible>(piece));
    Body::from_stream(futures::stream::iter(split_into_buffers(data)).then(delay))
}

/// A disk with one chunk, which fails after `max_reads`.
struct OneChunkDisk {
    data: Bytes,
    reads: AtomicUsize,
    max_reads: usize,
}

impl DiskService for OneChunkDisk {
    fn put(&self, _: ChunkId, _: Vec<Bytes>) -> BoxFuture<'_, Result<(), DiskError>> {
        panic!("unexpected write");
    }
    fn get(&self, _: ChunkId, range: Range<u32>) -> BoxFuture<'_, Result<Vec<Bytes>, DiskError>> {
        let works = self.reads.fetch_add(1, Relaxed) < self.max_reads;
        let read = works.then(|| split_into_buffers(&self.data.slice(range.start as usize..range.end as usize)));
        yield_now().map(|()| read.ok_or(DiskError::Corrupt)).boxed()
    }
    fn touch(&self, _: Vec<ChunkId>) -> BoxFuture<'_, Result<Vec<bool>, DiskError>> {
        panic!("unexpected touch");
    }
}

fn stored_chunk(max_reads: usize) -> (StoredChunk, Arc<OneChunkDisk>) {
    let data = Bytes::from(b"0123456".repeat(MAX_CHUNK_LEN / 7 + 1)).slice(..MAX_CHUNK_LEN);
    let id = ChunkId::from_content(GroupId(1), &data);
    let budget = Arc::new(PeerChunkBudget::new(POOL_BYTES));
    let disk = Arc::new(OneChunkDisk { data, reads: AtomicUsize::new(0), max_reads });
    (StoredChunk { budget, disk: disk.clone(), disk_id: DiskId::random(), id }, disk)
}

/// Returns whether the chunk arrived intact.
async fn upload(chunk: StoredChunk, data: Bytes, pause: Duration) -> bool {
    let received = chunk_upload::receive_and_verify_chunk(
        &chunk.budget,
        None,
        chunk.disk_id,
        chunk.id,
        paced_body(&data, pause),
        data.len(),
    );
    received.await.is_ok_and(|(pieces, _)| pieces.concat() == data)
}

async fn drain(mut body: Body, pause: Duration) -> Vec<u8> {
    let mut all = Vec::new();
    while let Some(frame) = body.frame().await {
        all.extend_from_slice(frame.unwrap().data_ref().unwrap());
        sleep(pause).await;
    }
    all
}

#[tokio::test(start_paused = true)]
async fn slow_senders_of_more_chunks_than_fit_in_memory_are_overtaken_and_all_finish() {
    let (chunk, disk) = stored_chunk(0);
    let mut slow: JoinSet<_> = (0..24).map(|_| upload(chunk.clone(), disk.data.clone(), SLOW_PAUSE)).collect();
    yield_now().await;
    for _ in 0..3 {
        assert!(upload(chunk.clone(), disk.data.clone(), FAST_PAUSE).await);
    }
    assert!(slow.try_join_next().is_none());
    assert_eq!(slow.join_all().await, [true; 24]);
    assert_eq!(chunk.budget.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn stalled_receivers_stay_within_the_pool_block_nobody_and_can_resume() {
    let (chunk, disk) = stored_chunk(usize::MAX);
    let mut stalled = Vec::new();
    for _ in 0..5 {
        let mut body = chunk.clone().read_range_as_body(WHOLE_CHUNK).await.ok().unwrap();
        body.frame().await.unwrap().unwrap();
        assert_eq!(chunk.budget.used_bytes(), MAX_CHUNK_LEN - BUFFER_LEN);
        stalled.push(body);
    }
    assert!(upload(chunk.clone(), disk.data.clone(), FAST_PAUSE).await);
    assert_eq!(chunk.budget.used_bytes(), 0);
    for body in stalled {
        assert!(drain(body, SLOW_PAUSE).await == disk.data[BUFFER_LEN..]);
    }
    assert_eq!(disk.reads.load(Relaxed), 5 * (1 + 8));
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_is_fast_or_alone_costs_one_read() {
    let (chunk, disk) = stored_chunk(usize::MAX);
    let download = async |pause| {
        drain(chunk.clone().read_range_as_body(WHOLE_CHUNK).await.ok().unwrap(), pause).await == disk.data
    };
    assert_eq!(tokio::join!(download(FAST_PAUSE), download(FAST_PAUSE), download(FAST_PAUSE)), (true, true, true));
    assert!(download(SLOW_PAUSE).await);
    assert_eq!(disk.reads.load(Relaxed), 4);
}

/// Without a `Content-Length`, a dedicated connection fails, and the read is silently repeated over HTTP/2.
#[tokio::test(start_paused = true)]
async fn short_and_long_responses_state_their_length() {
    let (chunk, _) = stored_chunk(usize::MAX);
    for range in [0..512 << 10, WHOLE_CHUNK] {
        let body = chunk.clone().read_range_as_body(range.clone()).await.ok().unwrap();
        assert_eq!(axum::body::HttpBody::size_hint(&body).exact(), Some(range.len() as u64));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_second_read_aborts_the_response_and_a_dropped_response_frees_its_memory() {
    let (chunk, _) = stored_chunk(2);
    let discarded = chunk.clone().read_range_as_body(WHOLE_CHUNK).await.ok().unwrap();
    drop(chunk.clone().read_range_as_body(WHOLE_CHUNK).await.ok().unwrap());
    assert!(discarded.collect().await.is_err());
    assert_eq!(chunk.budget.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_bodies_in_a_lane_are_overtaken_and_all_finish() {
    let lane = Arc::new(RpcLaneBudget::new(16, 16 * BUFFER_LEN));
    let send = |len: usize, pause| {
        let lane = lane.clone();
        let data = Bytes::from(vec![1; len]);
        async move { lane.admit_without_spare_slot(paced_body(&data, pause), len).await.is_ok_and(|(body, _)| body == data) }
    };
    let mut slow: JoinSet<_> = (0..4).map(|_| send(8 * BUFFER_LEN, SLOW_PAUSE)).collect();
    yield_now().await;
    for _ in 0..20 {
        assert!(send(100, FAST_PAUSE).await);
    }
    assert!(slow.try_join_next().is_none());
    assert_eq!(slow.join_all().await, [true; 4]);
}

#[test]
fn the_uploads_of_one_address_leave_slots_for_others() {
    let slots = IncrementalBudget::with_owner_limit(MAX_CHUNK_UPLOADS, MAX_CHUNK_UPLOADS_PER_ADDRESS);
    let fill = |host: u8| -> Vec<_> { std::iter::from_fn(|| slots.try_reserve(host, 1)).collect() };
    assert_eq!([1, 2, 3].map(fill).map(|claims| claims.len()), [1024, 256, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_slow_chunks_of_one_address_leave_memory_for_those_of_another() {
    let budget = PeerChunkBudget::new(POOL_BYTES);
    let claim = |host: u8| budget.claim_for_slow_sender(Some([127, 0, 0, host].into()), MAX_CHUNK_LEN, MAX_CHUNK_LEN);
    let claims: Vec<_> = std::iter::from_fn(|| claim(1).now_or_never()).collect();
    assert!(claims.len() > 1 && claim(2).now_or_never().flatten().is_some());
}

#[tokio::test]
async fn a_slow_sender_that_waits_for_memory_is_reported() {
    let budget = PeerChunkBudget::new(POOL_BYTES);
    let claim = || Box::pin(budget.claim_for_slow_sender(None, MAX_CHUNK_LEN, MAX_CHUNK_LEN));
    let claims: Vec<_> = std::iter::from_fn(|| claim().now_or_never()).collect();
    let mut waiting = claim();
    assert!((&mut waiting).now_or_never().is_none());
    sleep(LONG_WAIT_THRESHOLD).await;
    assert_eq!(scarce_parts(), ["queues"]);
    drop(claims);
    assert!(waiting.await.is_some());
}
