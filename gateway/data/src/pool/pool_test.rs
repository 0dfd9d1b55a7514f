use bytes::Bytes;
use futures::FutureExt;

use super::*;
use crate::block_memory::PAGE_LEN;

const LONG_TIMEOUT: Duration = Duration::from_secs(60);

fn open_chunk(pool: &Arc<UploadBufferBudget>, len: usize) -> ChunkAllocator {
    pool.open_chunk(len, 0, StorageForm::Copies)
}

async fn take_blocks(chunk: &mut ChunkAllocator, count: usize) -> Vec<UploadBlock> {
    let mut blocks = Vec::new();
    for _ in 0..count {
        blocks.push(chunk.allocate_next_block(UPLOAD_BLOCK_LEN, false).await.unwrap());
    }
    blocks
}

#[tokio::test]
async fn a_block_is_released_with_its_last_reference() {
    let pool = UploadBufferBudget::new(4 * UPLOAD_BLOCK_LEN, 0, LONG_TIMEOUT);
    let mut chunk = open_chunk(&pool, UPLOAD_BLOCK_LEN + 10);
    let mut first = chunk.allocate_next_block(UPLOAD_BLOCK_LEN, false).await.unwrap();
    let mut second = chunk.allocate_next_block(UPLOAD_BLOCK_LEN, false).await.unwrap();
    assert!(matches!(chunk.allocate_next_block(UPLOAD_BLOCK_LEN, false).await, Err(NextBlockError::Complete)));
    drop(chunk);
    let mut source = Bytes::from(vec![7u8; UPLOAD_BLOCK_LEN + 20]);
    assert_eq!(first.fill_from(&mut source, usize::MAX), UPLOAD_BLOCK_LEN);
    assert_eq!(second.fill_from(&mut source, 4), 4);
    assert_eq!(second.fill_from(&mut source, usize::MAX), 6);
    assert!(first.is_full() && second.is_full() && source.len() == 10);
    let first = first.freeze();
    let slice = first.slice(5..6);
    drop((first, second));
    assert_eq!(pool.bytes_in_use(), UPLOAD_BLOCK_LEN);
    drop(slice);
    assert_eq!(pool.bytes_in_use(), 0);
}

#[tokio::test]
async fn a_truncated_block_holds_at_most_twice_its_length() {
    let pool = UploadBufferBudget::new(UPLOAD_BLOCK_LEN, 0, LONG_TIMEOUT);
    for (len, held) in [(UPLOAD_BLOCK_LEN / 2, UPLOAD_BLOCK_LEN), (10, 10), (0, 0)] {
        let mut block = open_chunk(&pool, UPLOAD_BLOCK_LEN).allocate_next_block(UPLOAD_BLOCK_LEN, false).await.unwrap();
        block.append(&vec![7; UPLOAD_BLOCK_LEN]);
        block.truncate(len);
        let bytes = block.freeze();
        assert_eq!((&bytes[..], pool.bytes_in_use()), (&vec![7; len][..], held));
    }
    assert_eq!(pool.bytes_in_use(), 0);
}

#[tokio::test]
async fn long_blocks_have_the_same_page_alignment_as_on_disk() {
    let pool = UploadBufferBudget::new(16 * UPLOAD_BLOCK_LEN, 0, LONG_TIMEOUT);
    for len in [200_000, UPLOAD_BLOCK_LEN, 3 * UPLOAD_BLOCK_LEN + 200_000, 8 * UPLOAD_BLOCK_LEN] {
        for block in take_blocks(&mut open_chunk(&pool, len), len.div_ceil(UPLOAD_BLOCK_LEN)).await {
            assert_eq!(block.as_ref().as_ptr().addr() % PAGE_LEN, chunk_page_offset(len));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_times_out_is_no_longer_counted() {
    let pool = UploadBufferBudget::new(10, 0, LONG_TIMEOUT);
    let held = take_blocks(&mut open_chunk(&pool, 8), 1).await;
    assert!(matches!(
        open_chunk(&pool, 3).allocate_next_block(UPLOAD_BLOCK_LEN, false).await,
        Err(NextBlockError::TimedOut)
    ));
    assert!(!pool.is_contended());
    drop(held);
    assert!(open_chunk(&pool, 10).allocate_next_block(UPLOAD_BLOCK_LEN, false).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_small_chunk_waits_for_one_turn_of_the_large_ones() {
    let pool = UploadBufferBudget::new(MAX_CHUNK_LEN + 1, 0, LONG_TIMEOUT);
    let held = take_blocks(&mut open_chunk(&pool, MAX_CHUNK_LEN), 8).await;
    let mut waiting = Vec::new();
    for len in [&[MAX_CHUNK_LEN; 10][..], &[1]].concat() {
        let mut chunk = open_chunk(&pool, len);
        waiting.push(tokio::spawn(async move { take_blocks(&mut chunk, 1).await }));
        sleep(LONG_TIMEOUT / 100).await;
    }
    drop(held);
    sleep(LONG_TIMEOUT / 100).await;
    let served: Vec<bool> = waiting.iter().map(tokio::task::JoinHandle::is_finished).collect();
    assert_eq!(served, [&[true; 8][..], &[false; 2], &[true]].concat());
}

#[tokio::test(start_paused = true)]
async fn the_pool_borrows_before_it_evicts_and_then_spares_new_and_small_chunks() {
    // Open chunks may hold 10 blocks of the pool's own, and 8 of the caches.
    let pool = UploadBufferBudget::new(16 * UPLOAD_BLOCK_LEN, 8 * UPLOAD_BLOCK_LEN, LONG_TIMEOUT);
    let mut chunks = Vec::new();
    let mut held = Vec::new();
    for count in [1, 5, 5, 7] {
        sleep(Duration::from_secs(1)).await;
        let mut chunk = open_chunk(&pool, MAX_CHUNK_LEN);
        held.push(take_blocks(&mut chunk, count).await);
        chunks.push(chunk);
    }
    assert!(pool.is_borrowing() && chunks.iter().all(|chunk| !chunk.eviction.is_cancelled()));
    held.push(take_blocks(&mut chunks[3], 1).await);
    let evicted: Vec<bool> = chunks.iter().map(|chunk| chunk.eviction.is_cancelled()).collect();
    assert_eq!(evicted, [false, true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn pinned_chunks_reach_their_minimum_and_delay_only_each_other() {
    let pool = UploadBufferBudget::new(16 * UPLOAD_BLOCK_LEN, 0, LONG_TIMEOUT);
    let mut pinned = pool.open_chunk(MAX_CHUNK_LEN, 5 * UPLOAD_BLOCK_LEN, StorageForm::Copies);
    let _held = take_blocks(&mut pinned, 4).await;
    let second = pool
        .open_chunk(MAX_CHUNK_LEN, 2 * UPLOAD_BLOCK_LEN, StorageForm::Copies)
        .allocate_next_block(UPLOAD_BLOCK_LEN, false)
        .await;
    assert!(matches!(second, Err(NextBlockError::TimedOut)));
    let mut other = open_chunk(&pool, MAX_CHUNK_LEN);
    let others = take_blocks(&mut other, 7).now_or_never().unwrap();
    assert!(other.eviction.is_cancelled() && !pinned.eviction.is_cancelled());
    drop((other, others));

    let _past_minimum = take_blocks(&mut pinned, 2).await;
    let mut next = pool.open_chunk(MAX_CHUNK_LEN, UPLOAD_BLOCK_LEN, StorageForm::Copies);
    take_blocks(&mut next, 5).await;
    assert!(pinned.eviction.is_cancelled());
}

#[test]
fn the_headroom_holds_a_block_of_every_scheme() {
    let names = (1..=32).flat_map(|data| (1..=32).map(move |parity| format!("{data}+{parity}")));
    let costs = names.filter_map(|name| match name.parse() {
        Ok(StorageForm::Shards(scheme)) => Some(len_with_parity(Some(scheme), max_block_len(Some(scheme)))),
        _ => None,
    });
    assert!(costs.max().unwrap() <= MIN_HEADROOM);
}
