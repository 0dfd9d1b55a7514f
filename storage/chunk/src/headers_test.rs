//! Tests of the two users of record headers: the index rebuild and the listing in disk order.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::durable;
use cairn_storage_base::layout::SEGMENT_PAGE_LEN;
use cairn_storage_base::types::{ChunkId, GroupId};

use crate::format::{FIRST_RECORD_OFFSET, record_len};
use crate::sim::{self, SimDisk};
use crate::{ChunkStore, ChunkStoreOptions, DiskOrderCursor, DiskOrderStep, SegmentDir, index_path, maintenance};
use crate::{needs_index_rebuild, rebuild_index, rebuild_index_at};

const LEN: u32 = 20_000;
const CHUNKS: u8 = 18;

fn chunk_id(number: u8) -> ChunkId {
    ChunkId::from_content(GroupId(1), &[number + 1; LEN as usize])
}

async fn put(store: &ChunkStore, number: u8) {
    store.put(chunk_id(number), vec![Bytes::from(vec![number + 1; LEN as usize])]).await.unwrap();
}

/// The offset of a segment's first, second or third record.
fn record_offset(index: u64) -> u64 {
    FIRST_RECORD_OFFSET + index * record_len(LEN)
}

fn options(disk: &SimDisk) -> ChunkStoreOptions {
    ChunkStoreOptions {
        segment_len: record_offset(3),
        reserve_bytes: 0,
        segments: Some(Arc::new(disk.clone())),
        ..ChunkStoreOptions::default()
    }
}

/// Returns a store with three chunks in each of the segments 1 to 6.
async fn filled_store() -> (tempfile::TempDir, SimDisk, Arc<ChunkStore>) {
    let dir = sim::tempdir();
    let disk = SimDisk::new(1);
    let store = ChunkStore::open(dir.path(), options(&disk)).unwrap();
    for number in 0..CHUNKS {
        put(&store, number).await;
    }
    (dir, disk, store)
}

async fn close(store: Arc<ChunkStore>) {
    store.close().await.unwrap();
}

fn overwrite_page(disk: &SimDisk, segment: u64, offset: u64, byte: u8) {
    disk.open(segment).unwrap().write_at(&mut [IoSlice::new(&[byte; SEGMENT_PAGE_LEN as usize])], offset).unwrap();
}

fn list_in_disk_order(store: &ChunkStore, cursor: &mut DiskOrderCursor, limit: usize) -> Vec<u8> {
    let mut chunk_numbers = Vec::new();
    while chunk_numbers.len() < limit {
        match store.next_in_disk_order(cursor).unwrap() {
            DiskOrderStep::Chunk(listed, _) => {
                chunk_numbers.push((0..CHUNKS).find(|number| chunk_id(*number) == listed).unwrap())
            }
            DiskOrderStep::Skipped => {}
            DiskOrderStep::Finished => break,
        }
    }
    chunk_numbers
}

#[tokio::test]
async fn a_rebuild_reads_no_payload_of_older_segments_and_reads_still_verify() {
    let (dir, disk, store) = filled_store().await;
    close(store).await;
    for segment in 1..=4 {
        (0..3).for_each(|index| disk.make_unreadable(segment, record_offset(index) + SEGMENT_PAGE_LEN));
    }
    std::fs::remove_dir_all(index_path(dir.path())).unwrap();
    let store = ChunkStore::open(dir.path(), options(&disk)).unwrap();
    assert_eq!(store.usage().chunks, u64::from(CHUNKS));
    disk.clear_read_errors();
    overwrite_page(&disk, 1, record_offset(0) + SEGMENT_PAGE_LEN, 0xff);
    assert!(matches!(store.get(chunk_id(0), 0..LEN).await, Err(DiskError::Corrupt)));
    for number in 1..CHUNKS {
        store.verify_without_repair(chunk_id(number)).await.unwrap();
    }
    close(store).await;
}

#[tokio::test]
async fn a_rebuild_discards_torn_partly_punched_and_truncated_records() {
    let (dir, disk, store) = filled_store().await;
    close(store).await;
    disk.open(1).unwrap().punch(record_offset(1) + SEGMENT_PAGE_LEN, SEGMENT_PAGE_LEN).unwrap();
    disk.open(2).unwrap().truncate(record_offset(2) + SEGMENT_PAGE_LEN).unwrap();
    for segment in [5, 6] {
        overwrite_page(&disk, segment, record_offset(2) + SEGMENT_PAGE_LEN, 0);
    }
    let report = rebuild_index(dir.path(), options(&disk)).unwrap();
    assert_eq!((report.records, report.torn), (u64::from(CHUNKS) - 4, 4));
}

#[tokio::test]
async fn an_index_elsewhere_is_rebuilt_there_and_its_parent_is_never_created() {
    let dir = sim::tempdir();
    let ssd = sim::tempdir();
    let (index, unmounted) = (ssd.path().join("index"), ssd.path().join("unmounted/index"));
    let options = || ChunkStoreOptions { reserve_bytes: 0, ..ChunkStoreOptions::default() };
    assert!(!needs_index_rebuild(dir.path(), &index));
    let store = ChunkStore::open_with_index(dir.path(), &index, options()).unwrap();
    put(&store, 0).await;
    close(store).await;
    assert!(ChunkStore::open_with_index(dir.path(), &unmounted, options()).is_err());
    assert!(rebuild_index_at(dir.path(), &unmounted, options()).is_err());
    std::fs::remove_dir_all(&index).unwrap();
    assert!(needs_index_rebuild(dir.path(), &index));
    assert_eq!(rebuild_index_at(dir.path(), &index, options()).unwrap().records, 1);
    assert!(!needs_index_rebuild(dir.path(), &index) && !index_path(dir.path()).exists());
    assert_eq!(std::fs::read_dir(ssd.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn a_listing_keeps_the_written_order_across_deletes_writes_and_a_restart() {
    let (dir, disk, store) = filled_store().await;
    let mut cursor = store.disk_order_cursor();
    assert_eq!(list_in_disk_order(&store, &mut cursor, 4), [0, 1, 2, 3]);
    store.mark_garbage(vec![chunk_id(4)]).await.unwrap();
    assert!(store.delete_if_marked_past_grace(chunk_id(4), 0).await.unwrap());
    maintenance::reclaim_space(&store.shared).unwrap();
    close(store).await;
    let store = ChunkStore::open(dir.path(), options(&disk)).unwrap();
    put(&store, CHUNKS).await;
    assert_eq!(list_in_disk_order(&store, &mut cursor, usize::MAX), Vec::from_iter(5..CHUNKS));
    close(store).await;
}

#[tokio::test]
async fn a_listing_yields_each_chunk_once_whatever_hides_its_header() {
    let (_dir, disk, store) = filled_store().await;
    overwrite_page(&disk, 1, record_offset(1), 0xff);
    disk.make_unreadable(2, record_offset(1));
    disk.open(3).unwrap().truncate(record_offset(1)).unwrap();
    disk.open(4).unwrap().punch(0, FIRST_RECORD_OFFSET).unwrap();
    disk.remove(5).unwrap();
    disk.open(6).unwrap().punch(record_offset(0), record_len(LEN)).unwrap();
    let mut chunk_numbers = list_in_disk_order(&store, &mut store.disk_order_cursor(), usize::MAX);
    chunk_numbers.sort_unstable();
    assert_eq!(chunk_numbers, Vec::from_iter(0..CHUNKS));
    close(store).await;
}

/// Moves a filled store's index to `aside`, and cuts the power halfway through its rebuild.
async fn half_rebuilt_store() -> (tempfile::TempDir, SimDisk) {
    let (dir, disk, store) = filled_store().await;
    close(store).await;
    durable::rename(&index_path(dir.path()), &dir.path().join("aside")).unwrap();
    // The directory's fsync, and then two fsyncs and a truncation for each of three segments.
    disk.crash_after(1 + 3 * 3);
    assert!(ChunkStore::open(dir.path(), options(&disk)).is_err());
    (dir, disk.crash())
}

#[tokio::test]
async fn the_rebuild_of_a_missing_index_resumes_after_a_power_failure() {
    let (dir, disk) = half_rebuilt_store().await;
    let store = ChunkStore::open(dir.path(), options(&disk)).unwrap();
    assert_eq!((disk.sync_count(), store.usage().chunks), (2 * 3, u64::from(CHUNKS)), "only three segments were left");
    for number in 0..CHUNKS {
        store.verify_without_repair(chunk_id(number)).await.unwrap();
    }
    close(store).await;
}

#[tokio::test]
async fn a_partial_index_is_not_resumed_with_other_segments() {
    let (dir, disk) = half_rebuilt_store().await;
    disk.remove(disk.list().unwrap().into_iter().min().unwrap()).unwrap();
    let store = ChunkStore::open(dir.path(), options(&disk)).unwrap();
    assert_eq!(disk.sync_count(), 2 * 5, "all five segments were read");
    close(store).await;
}

#[tokio::test]
async fn a_partial_index_is_not_resumed_after_the_store_was_used() {
    let (dir, disk) = half_rebuilt_store().await;
    let index = index_path(dir.path());
    durable::rename(&dir.path().join("aside"), &index).unwrap();
    close(ChunkStore::open(dir.path(), options(&disk)).unwrap()).await;
    assert!(!index.with_extension("new").exists());
}

#[tokio::test]
async fn reclaiming_space_yields_to_upkeep_and_to_a_shutdown_after_each_segment() {
    let (_dir, disk, store) = filled_store().await;
    store.shared.maintenance.signal_stop();
    store.mark_garbage((0..CHUNKS).map(chunk_id).collect()).await.unwrap();
    for number in 0..CHUNKS {
        assert!(store.delete_if_marked_past_grace(chunk_id(number), 0).await.unwrap());
    }
    let mut turns = 0;
    maintenance::reclaim_space_with(&store.shared, &mut || turns += 1).unwrap();
    assert_eq!((turns, disk.list().unwrap().len()), (1, 5));
    close(store).await;
}
