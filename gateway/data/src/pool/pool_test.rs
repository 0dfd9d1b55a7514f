use bytes::Bytes;
use futures::FutureExt;

use super::*;
use crate::block_memory::PAGE;

const LONG: Duration = Duration::from_secs(60);

fn open(pool: &Arc<Pool>, len: usize) -> ChunkMemory {
    pool.open(len, 0, Form::Copies)
}

async fn blocks(chunk: &mut ChunkMemory, count: usize) -> Vec<Block> {
    let mut blocks = Vec::new();
    for _ in 0..count {
        blocks.push(chunk.next_block(BLOCK, false).await.unwrap());
    }
    blocks
}

#[tokio::test]
async fn a_block_is_released_with_its_last_reference() {
    let pool = Pool::new(4 * BLOCK, 0, LONG);
    let mut chunk = open(&pool, BLOCK + 10);
    let mut first = chunk.next_block(BLOCK, false).await.unwrap();
    let mut second = chunk.next_block(BLOCK, false).await.unwrap();
    assert!(matches!(chunk.next_block(BLOCK, false).await, Err(NoBlock::Complete)));
    drop(chunk);
    let mut source = Bytes::from(vec![7u8; BLOCK + 20]);
    assert_eq!(first.fill(&mut source, usize::MAX), BLOCK);
    assert_eq!(second.fill(&mut source, 4), 4);
    assert_eq!(second.fill(&mut source, usize::MAX), 6);
    assert!(first.is_full() && second.is_full() && source.len() == 10);
    let first = first.freeze();
    let slice = first.slice(5..6);
    drop((first, second));
    assert_eq!(pool.in_use(), BLOCK);
    drop(slice);
    assert_eq!(pool.in_use(), 0);
}

#[tokio::test]
async fn a_truncated_block_holds_at_most_twice_its_length() {
    let pool = Pool::new(BLOCK, 0, LONG);
    for (len, held) in [(BLOCK / 2, BLOCK), (10, 10), (0, 0)] {
        let mut block = open(&pool, BLOCK).next_block(BLOCK, false).await.unwrap();
        block.append(&vec![7; BLOCK]);
        block.truncate(len);
        let bytes = block.freeze();
        assert_eq!((&bytes[..], pool.in_use()), (&vec![7; len][..], held));
    }
    assert_eq!(pool.in_use(), 0);
}

#[tokio::test]
async fn long_blocks_have_the_same_page_alignment_as_on_disk() {
    let pool = Pool::new(16 * BLOCK, 0, LONG);
    for len in [200_000, BLOCK, 3 * BLOCK + 200_000, 8 * BLOCK] {
        for block in blocks(&mut open(&pool, len), len.div_ceil(BLOCK)).await {
            assert_eq!(block.as_ref().as_ptr().addr() % PAGE, place_in_page(len));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_times_out_is_no_longer_counted() {
    let pool = Pool::new(10, 0, LONG);
    let held = blocks(&mut open(&pool, 8), 1).await;
    assert!(matches!(open(&pool, 3).next_block(BLOCK, false).await, Err(NoBlock::TimedOut)));
    assert!(!pool.is_contended());
    drop(held);
    assert!(open(&pool, 10).next_block(BLOCK, false).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_small_chunk_waits_for_one_turn_of_the_large_ones() {
    let pool = Pool::new(MAX_CHUNK_LEN + 1, 0, LONG);
    let held = blocks(&mut open(&pool, MAX_CHUNK_LEN), 8).await;
    let mut waiting = Vec::new();
    for len in [&[MAX_CHUNK_LEN; 10][..], &[1]].concat() {
        let mut chunk = open(&pool, len);
        waiting.push(tokio::spawn(async move { blocks(&mut chunk, 1).await }));
        sleep(LONG / 100).await;
    }
    drop(held);
    sleep(LONG / 100).await;
    let served: Vec<bool> = waiting.iter().map(tokio::task::JoinHandle::is_finished).collect();
    assert_eq!(served, [&[true; 8][..], &[false; 2], &[true]].concat());
}

#[tokio::test(start_paused = true)]
async fn the_pool_borrows_before_it_evicts_and_then_spares_the_young_and_the_small() {
    // Open chunks may hold 10 blocks of the pool's own, and 8 of the caches.
    let pool = Pool::new(16 * BLOCK, 8 * BLOCK, LONG);
    let (mut chunks, mut held) = (Vec::new(), Vec::new());
    for count in [1, 5, 5, 7] {
        sleep(Duration::from_secs(1)).await;
        let mut chunk = open(&pool, MAX_CHUNK_LEN);
        held.push(blocks(&mut chunk, count).await);
        chunks.push(chunk);
    }
    assert!(pool.is_borrowing() && chunks.iter().all(|chunk| !chunk.eviction.is_cancelled()));
    held.push(blocks(&mut chunks[3], 1).await);
    let evicted: Vec<bool> = chunks.iter().map(|chunk| chunk.eviction.is_cancelled()).collect();
    assert_eq!(evicted, [false, true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn pinned_chunks_reach_their_minimum_and_delay_only_each_other() {
    let pool = Pool::new(16 * BLOCK, 0, LONG);
    let mut pinned = pool.open(MAX_CHUNK_LEN, 5 * BLOCK, Form::Copies);
    let _held = blocks(&mut pinned, 4).await;
    let second = pool.open(MAX_CHUNK_LEN, 2 * BLOCK, Form::Copies).next_block(BLOCK, false).await;
    assert!(matches!(second, Err(NoBlock::TimedOut)));
    let mut other = open(&pool, MAX_CHUNK_LEN);
    let others = blocks(&mut other, 7).now_or_never().unwrap();
    assert!(other.eviction.is_cancelled() && !pinned.eviction.is_cancelled());
    drop((other, others));

    let _past_minimum = blocks(&mut pinned, 2).await;
    let mut next = pool.open(MAX_CHUNK_LEN, BLOCK, Form::Copies);
    blocks(&mut next, 5).await;
    assert!(pinned.eviction.is_cancelled());
}

#[test]
fn the_headroom_holds_a_block_of_every_scheme() {
    let names = (1..=32).flat_map(|data| (1..=32).map(move |parity| format!("{data}+{parity}")));
    let costs = names.filter_map(|name| match name.parse() {
        Ok(Form::Shards(scheme)) => Some(with_parity(Some(scheme), max_block_len(Some(scheme)))),
        _ => None,
    });
    assert!(costs.max().unwrap() <= MIN_HEADROOM);
}
