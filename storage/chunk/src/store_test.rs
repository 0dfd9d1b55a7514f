//! Tests of each store operation, on the real file system and on a simulated disk with injected faults.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::layout::{CHECKSUM_BLOCK_LEN, SEGMENT_PAGE_LEN, record_header_len};
use cairn_storage_base::types::{ChunkId, GroupId, MAX_CHUNK_LEN};
use futures::future::join_all;

use super::*;
use crate::format::{FIRST_RECORD_OFFSET, RecordHeader, SegmentHeader, block_checksums, record_len};
use crate::index::ChunkIndexEntry;
use crate::sim::{SimDisk, SimDiskFaults};

fn sample_bytes(len: usize, seed: u8) -> Vec<u8> {
    (0..len).map(|i| ((i * 31 + i / 251) as u8) ^ seed).collect()
}

pub(super) fn chunk(len: usize, seed: u8) -> (ChunkId, Vec<Bytes>) {
    let data = sample_bytes(len, seed);
    (ChunkId::from_content(GroupId(1), &data), data.chunks(60_000).map(Bytes::copy_from_slice).collect())
}

/// A store on the real file system, with a clock that is set by hand.
pub(super) struct Fixture {
    dir: tempfile::TempDir,
    pub(super) clock: Arc<AtomicU64>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self { dir: sim::tempdir(), clock: Arc::new(AtomicU64::new(1)) }
    }

    pub(super) fn options(&self) -> ChunkStoreOptions {
        let clock = self.clock.clone();
        let clock: ChunkStoreClock = Arc::new(move || clock.load(Ordering::Relaxed));
        ChunkStoreOptions { reserve_bytes: 0, clock, ..ChunkStoreOptions::default() }
    }

    fn options_on(&self, disk: &SimDisk) -> ChunkStoreOptions {
        ChunkStoreOptions { segments: Some(Arc::new(disk.clone())), ..self.options() }
    }

    pub(super) fn open(&self) -> Arc<ChunkStore> {
        self.open_with(self.options())
    }

    pub(super) fn open_with(&self, options: ChunkStoreOptions) -> Arc<ChunkStore> {
        ChunkStore::open(self.dir.path(), options).unwrap()
    }

    pub(super) fn segment_paths(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir.path().join("chunks/segments")).unwrap();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    fn overwrite_segment(&self, offset: u64, bytes: &[u8]) {
        let file = std::fs::OpenOptions::new().write(true).open(&self.segment_paths()[0]).unwrap();
        file.write_all_at(bytes, offset).unwrap();
    }

    fn flip_byte(&self, offset: u64) {
        let file = std::fs::File::open(&self.segment_paths()[0]).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        self.overwrite_segment(offset, &[byte[0] ^ 0x10]);
    }

    fn remove_index(&self) {
        std::fs::remove_dir_all(self.dir.path().join("chunks/index")).unwrap();
    }
}

pub(super) async fn read(store: &ChunkStore, id: ChunkId, len: usize) -> Result<Vec<u8>, DiskError> {
    Ok(store.get(id, 0..len as u32).await?.concat())
}

fn entry(store: &ChunkStore, id: &ChunkId) -> ChunkIndexEntry {
    store.shared.index.get(id).unwrap().unwrap()
}

fn entries(store: &ChunkStore) -> HashMap<ChunkId, ChunkIndexEntry> {
    let all = store.shared.index.list(None, usize::MAX).unwrap();
    all.into_iter().map(|(id, entry)| (id, ChunkIndexEntry { touched_ms: 0, marked_ms: None, ..entry })).collect()
}

#[tokio::test]
async fn chunks_of_all_lengths_read_back_before_and_after_a_restart() {
    let fixture = Fixture::new();
    let lengths = [
        0,
        1,
        4095,
        4096,
        CHECKSUM_BLOCK_LEN - 1,
        CHECKSUM_BLOCK_LEN,
        CHECKSUM_BLOCK_LEN + 1,
        300_000,
        1 << 20,
        MAX_CHUNK_LEN,
    ];
    let store = fixture.open();
    for (seed, len) in lengths.into_iter().enumerate() {
        let (id, data) = chunk(len, seed as u8);
        store.put(id, data).await.unwrap();
    }
    for round in 0..2 {
        for (seed, len) in lengths.into_iter().enumerate() {
            let (id, data) = chunk(len, seed as u8);
            assert!(read(&store, id, len).await.unwrap() == data.concat(), "{len} bytes, round {round}");
            store.verify(id).await.unwrap();
            assert_eq!(store.stat(&id).unwrap().unwrap().len as usize, len);
        }
        if round == 0 {
            store.stop_threads().await;
        }
    }
    drop(store);
    let store = fixture.open();
    for (seed, len) in lengths.into_iter().enumerate() {
        let (id, data) = chunk(len, seed as u8);
        assert!(read(&store, id, len).await.unwrap() == data.concat(), "{len} bytes, after the restart");
    }
    assert_eq!(store.usage().chunks, lengths.len() as u64);
}

#[tokio::test]
async fn ranges_at_every_kind_of_boundary_read_back() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let len = 5 * CHECKSUM_BLOCK_LEN + 100;
    let (id, data) = chunk(len, 7);
    store.put(id, data.clone()).await.unwrap();
    let data = data.concat();
    let boundaries = [
        0,
        1,
        CHECKSUM_BLOCK_LEN - 1,
        CHECKSUM_BLOCK_LEN,
        CHECKSUM_BLOCK_LEN + 1,
        3 * CHECKSUM_BLOCK_LEN,
        4 * CHECKSUM_BLOCK_LEN,
        4 * CHECKSUM_BLOCK_LEN + 1,
        5 * CHECKSUM_BLOCK_LEN,
        len - 1,
        len,
    ];
    for from in boundaries {
        for to in boundaries.into_iter().filter(|to| *to >= from) {
            let actual = store.get(id, from as u32..to as u32).await.unwrap().concat();
            assert!(actual == data[from..to], "{from}..{to}");
        }
    }
    for bad in [0..len as u32 + 1, len as u32 + 1..len as u32 + 2] {
        assert!(matches!(store.get(id, bad).await, Err(DiskError::Refused(_))));
    }
    assert!(matches!(store.get(chunk(1, 1).0, 0..1).await, Err(DiskError::NotFound)));
}

#[tokio::test]
async fn a_flipped_byte_is_detected_on_read_and_a_put_repairs_it() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(3 * CHECKSUM_BLOCK_LEN, 1);
    store.put(id, data.clone()).await.unwrap();
    let at = entry(&store, &id).location.offset
        + record_header_len(3 * CHECKSUM_BLOCK_LEN as u32) as u64
        + CHECKSUM_BLOCK_LEN as u64
        + 5;
    fixture.flip_byte(at);
    // Only the requested blocks are read.
    store.get(id, 0..CHECKSUM_BLOCK_LEN as u32).await.unwrap();
    assert!(matches!(read(&store, id, 3 * CHECKSUM_BLOCK_LEN).await, Err(DiskError::Corrupt)));
    assert_eq!(store.touch(vec![id]).await.unwrap(), [false]);
    store.put(id, data.clone()).await.unwrap();
    assert_eq!(read(&store, id, 3 * CHECKSUM_BLOCK_LEN).await.unwrap(), data.concat());
}

#[tokio::test]
async fn a_put_replaces_a_corrupt_copy() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(1000, 1);
    store.put(id, data.clone()).await.unwrap();
    fixture.flip_byte(entry(&store, &id).location.offset + record_header_len(1000) as u64 + 5);
    store.put(id, data.clone()).await.unwrap();
    assert_eq!(read(&store, id, 1000).await.unwrap(), data.concat());
    assert_eq!(store.usage().chunks, 1);
}

#[tokio::test]
async fn a_copy_that_cannot_be_read_is_kept_until_it_is_put_again() {
    let fixture = Fixture::new();
    let disk = SimDisk::new(1);
    let store = fixture.open_with(fixture.options_on(&disk));
    let (id, data) = chunk(1000, 1);
    store.put(id, data.clone()).await.unwrap();
    let before = entry(&store, &id).location;
    disk.set_faults(SimDiskFaults { read: Some(io::ErrorKind::Other), ..SimDiskFaults::default() });
    assert!(matches!(read(&store, id, 1000).await, Err(DiskError::Unreadable(_))));
    assert!(matches!(store.verify(id).await, Err(DiskError::Unreadable(_))));
    store.put(id, data.clone()).await.unwrap();
    disk.set_faults(SimDiskFaults::default());
    assert_ne!(entry(&store, &id).location, before);
    assert_eq!(read(&store, id, 1000).await.unwrap(), data.concat());
    assert!(!store.has_failed());
}

#[tokio::test]
async fn verify_rewrites_a_damaged_record_header() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(5000, 1);
    store.put(id, data.clone()).await.unwrap();
    fixture.flip_byte(entry(&store, &id).location.offset + 20);
    store.verify(id).await.unwrap();
    assert_eq!(entry(&store, &id).location.offset, FIRST_RECORD_OFFSET + record_len(5000));
    store.close().await.unwrap();
    drop(store);
    fixture.remove_index();
    assert_eq!(read(&fixture.open(), id, 5000).await.unwrap(), data.concat());
}

#[tokio::test]
async fn a_copy_with_an_unreadable_segment_header_is_rewritten() {
    let fixture = Fixture::new();
    let disk = SimDisk::new(1);
    let store = fixture.open_with(fixture.options_on(&disk));
    let (id, data) = chunk(5000, 1);
    store.put(id, data.clone()).await.unwrap();
    let before = entry(&store, &id).location;
    (0..FIRST_RECORD_OFFSET).step_by(4096).for_each(|offset| disk.make_unreadable(before.segment, offset));
    store.verify(id).await.unwrap();
    assert_ne!(entry(&store, &id).location, before);
    assert_eq!(read(&store, id, 5000).await.unwrap(), data.concat());
}

#[tokio::test]
async fn verify_detects_bytes_that_do_not_match_the_id() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, _) = chunk(5000, 1);
    let (_, other) = chunk(5000, 2);
    assert!(!matches_chunk_id(&id, &other));
    store.put(id, other).await.unwrap();
    assert!(matches!(store.verify(id).await, Err(DiskError::Corrupt)));
    assert!(matches!(read(&store, id, 5000).await, Err(DiskError::Corrupt)));
}

#[tokio::test]
async fn a_torn_record_in_the_middle_is_skipped() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let chunks: Vec<_> = (0..4).map(|seed| chunk(200_000, seed)).collect();
    for (id, data) in &chunks {
        store.put(*id, data.clone()).await.unwrap();
    }
    let record_offset = |i: usize| entry(&store, &chunks[i].0).location.offset;
    let header_gone = record_offset(1);
    let payload_gone = record_offset(2) + 100_000;
    store.stop_threads().await;
    drop(store);
    fixture.overwrite_segment(header_gone, &[0; SEGMENT_PAGE_LEN as usize]);
    fixture.overwrite_segment(payload_gone, &[0; SEGMENT_PAGE_LEN as usize]);
    // As if neither had been acknowledged: the index does not know them.
    fixture.remove_index();
    let store = fixture.open();
    for (i, (id, data)) in chunks.iter().enumerate() {
        match i {
            1 | 2 => assert!(matches!(read(&store, *id, 200_000).await, Err(DiskError::NotFound))),
            _ => assert!(read(&store, *id, 200_000).await.unwrap() == data.concat()),
        }
    }
}

#[tokio::test]
async fn user_bytes_that_look_like_a_record_do_not_pass_for_one() {
    let fixture = Fixture::new();
    let store = fixture.open();
    // A record within a chunk, page-aligned, right in all but the salt, which nobody knows.
    let (forged, payload) = chunk(1000, 9);
    let len = 5 * SEGMENT_PAGE_LEN as usize;
    let record_offset = FIRST_RECORD_OFFSET + SEGMENT_PAGE_LEN;
    let header = RecordHeader { id: forged, len: 1000, stored_ms: 1, checksums: block_checksums(&payload) };
    let mut data = sample_bytes(len, 3);
    let at = SEGMENT_PAGE_LEN as usize - record_header_len(len as u32);
    let record = [header.encode(&SegmentHeader::new(1).salt, record_offset), payload.concat()].concat();
    data[at..at + record.len()].copy_from_slice(&record);
    let id = ChunkId::from_content(GroupId(1), &data);
    store.put(id, vec![data.into()]).await.unwrap();
    let (genuine, data) = chunk(1000, 1);
    store.put(genuine, data).await.unwrap();
    store.stop_threads().await;
    drop(store);
    // The chunk's own header is lost, so that the scan comes upon the bytes; and a record that was moved from its
    // place is no record either.
    let mut raw = vec![0; (FIRST_RECORD_OFFSET + record_len(len as u32)) as usize];
    std::fs::File::open(&fixture.segment_paths()[0]).unwrap().read_exact_at(&mut raw, 0).unwrap();
    fixture.overwrite_segment(FIRST_RECORD_OFFSET + 9 * SEGMENT_PAGE_LEN, &raw[FIRST_RECORD_OFFSET as usize..]);
    fixture.overwrite_segment(FIRST_RECORD_OFFSET, &[0; 64]);
    fixture.remove_index();
    let store = fixture.open();
    let listed_ids =
        |store: &ChunkStore| store.list(None, 10).unwrap().into_iter().map(|(id, _)| id).collect::<Vec<_>>();
    assert_eq!(listed_ids(&store), [genuine]);
    // Control: with the right salt, the forged record is accepted.
    let salt = SegmentHeader::decode(&raw).unwrap().salt;
    store.close().await.unwrap();
    drop(store);
    fixture.overwrite_segment(record_offset, &[header.encode(&salt, record_offset), payload.concat()].concat());
    fixture.remove_index();
    assert!(listed_ids(&fixture.open()).contains(&forged));
}

#[tokio::test]
async fn a_full_disk_rejects_only_puts() {
    let fixture = Fixture::new();
    let disk = SimDisk::new(1);
    let store = fixture.open_with(ChunkStoreOptions { reserve_bytes: 1 << 20, ..fixture.options_on(&disk) });
    let (old, data) = chunk(1000, 1);
    let (new, more) = chunk(1000, 2);
    store.put(old, data.clone()).await.unwrap();
    disk.set_free_bytes((1 << 20) + 100);
    maintenance::refresh_space_or_fail_disk(&store.shared);
    assert!(matches!(store.put(new, more.clone()).await, Err(DiskError::Full)));
    assert_eq!(read(&store, old, 1000).await.unwrap(), data.concat());
    // A put of an existing chunk needs no space.
    store.put(old, data).await.unwrap();
    store.mark_garbage(vec![old]).await.unwrap();
    assert!(store.delete_if_marked_past_grace(old, 0).await.unwrap());
    maintenance::reclaim_space(&store.shared).unwrap();
    disk.set_free_bytes(2 << 20);
    maintenance::refresh_space_or_fail_disk(&store.shared);
    store.put(new, more).await.unwrap();
    // The file system may report being full before the store's count does.
    disk.set_faults(SimDiskFaults { write: Some(io::ErrorKind::StorageFull), ..SimDiskFaults::default() });
    assert!(matches!(store.put(old, vec![]).await, Err(DiskError::Full)));
    assert!(!store.has_failed());
    disk.set_faults(SimDiskFaults::default());
    maintenance::refresh_space_or_fail_disk(&store.shared);
    let (id, data) = chunk(3000, 3);
    store.put(id, data).await.unwrap();
}

#[tokio::test]
async fn a_failed_fsync_fails_the_disk_permanently() {
    let fixture = Fixture::new();
    let disk = SimDisk::new(1);
    let store = fixture.open_with(fixture.options_on(&disk));
    let (old, data) = chunk(1000, 1);
    let (new, more) = chunk(1000, 2);
    store.put(old, data.clone()).await.unwrap();
    disk.set_faults(SimDiskFaults { sync: true, ..SimDiskFaults::default() });
    assert!(matches!(store.put(new, more.clone()).await, Err(DiskError::Unavailable(_))));
    assert!(store.has_failed());
    disk.set_faults(SimDiskFaults::default());
    let syncs = disk.sync_count();
    assert!(matches!(store.put(new, more).await, Err(DiskError::Unavailable(_))));
    assert!(matches!(store.touch(vec![old]).await, Err(DiskError::Unavailable(_))));
    assert_eq!(disk.sync_count(), syncs, "a failed fsync is not tried again");
    assert_eq!(read(&store, old, 1000).await.unwrap(), data.concat());
    assert!(matches!(read(&store, new, 1000).await, Err(DiskError::NotFound)));
}

#[tokio::test]
async fn a_directory_that_is_moved_away_fails_the_disk() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(1000, 1);
    store.put(id, data.clone()).await.unwrap();
    let chunks = fixture.dir.path().join("chunks");
    cairn_storage_base::durable::rename(&chunks, &fixture.dir.path().join("away")).unwrap();
    maintenance::refresh_space_or_fail_disk(&store.shared);
    assert!(store.has_failed());
    assert!(matches!(store.touch(vec![id]).await, Err(DiskError::Unavailable(_))));
    assert_eq!(read(&store, id, 1000).await.unwrap(), data.concat());
}

#[tokio::test]
async fn a_thousand_small_puts_share_fsyncs() {
    let fixture = Fixture::new();
    let disk = SimDisk::new(1);
    let store = fixture.open_with(fixture.options_on(&disk));
    let (first, data) = chunk(10, 255);
    store.put(first, data).await.unwrap();
    let syncs = disk.sync_count();
    let writes = disk.write_count();
    // The next fsync takes as long as all the writes.
    disk.set_faults(SimDiskFaults { sync_after_writes: writes + 1000, ..SimDiskFaults::default() });
    let puts = (0..1000u32).map(|i| {
        let data = Bytes::copy_from_slice(&i.to_le_bytes());
        store.put(ChunkId::from_content(GroupId(1), &data), vec![data])
    });
    for result in join_all(puts).await {
        result.unwrap();
    }
    assert!(disk.sync_count() - syncs <= 3, "{} fsyncs", disk.sync_count() - syncs);
    assert_eq!(store.usage().chunks, 1001);
}

#[tokio::test]
async fn a_rebuilt_index_equals_the_original() {
    let fixture = Fixture::new();
    let options = || ChunkStoreOptions { segment_len: 1 << 20, ..fixture.options() };
    let store = fixture.open_with(options());
    for i in 0..40 {
        let (id, data) = chunk(10_000 * i, i as u8);
        store.put(id, data).await.unwrap();
    }
    for i in (0..40).step_by(3) {
        let (id, _) = chunk(10_000 * i, i as u8);
        store.mark_garbage(vec![id]).await.unwrap();
        assert!(store.delete_if_marked_past_grace(id, 0).await.unwrap());
    }
    maintenance::reclaim_space(&store.shared).unwrap();
    let before = entries(&store);
    let usage = store.usage();
    assert!(matches!(rebuild_index(fixture.dir.path(), options()), Err(ChunkError::InUse { .. })));
    store.close().await.unwrap();
    drop(store);
    let report = rebuild_index(fixture.dir.path(), options()).unwrap();
    assert_eq!((report.records, report.torn), (before.len() as u64, 0));
    let store = fixture.open_with(options());
    assert_eq!(entries(&store), before);
    assert_eq!((store.usage().chunks, store.usage().bytes), (usage.chunks, usage.bytes));
}

#[tokio::test]
async fn puts_of_the_same_chunk_at_once_leave_one_copy() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(100_000, 1);
    for result in join_all((0..20).map(|_| store.put(id, data.clone()))).await {
        result.unwrap();
    }
    maintenance::reclaim_space(&store.shared).unwrap();
    assert_eq!(store.usage().chunks, 1);
    assert!(read(&store, id, 100_000).await.unwrap() == data.concat());
    store.close().await.unwrap();
    let blocks = std::fs::metadata(&fixture.segment_paths()[0]).unwrap().blocks() * 512;
    assert!(blocks < 2 * record_len(100_000) + FIRST_RECORD_OFFSET, "{blocks}");
}

#[tokio::test]
async fn a_cancelled_put_still_completes() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(100_000, 1);
    {
        let put = store.put(id, data.clone());
        futures::pin_mut!(put);
        assert!(futures::poll!(put).is_pending());
    }
    store.close().await.unwrap();
    assert!(matches!(store.put(id, data.clone()).await, Err(DiskError::Unavailable(_))));
    assert!(read(&store, id, 100_000).await.unwrap() == data.concat());
}

#[tokio::test]
async fn a_list_goes_through_all_chunks_in_order() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let mut ids = Vec::new();
    for i in 0..25u8 {
        let (_, data) = chunk(100, i);
        let id = ChunkId::from_content(GroupId(u32::from(i % 3)), &data.concat());
        store.put(id, data).await.unwrap();
        ids.push(id);
    }
    ids.sort();
    let mut seen: Vec<ChunkId> = Vec::new();
    loop {
        let page = store.list(seen.last().copied(), 7).unwrap();
        if page.is_empty() {
            break;
        }
        seen.extend(page.into_iter().map(|(id, _)| id));
    }
    assert_eq!(seen, ids);
}

#[test]
fn a_newer_or_foreign_store_is_refused_and_left_unchanged() {
    let fixture = Fixture::new();
    drop(fixture.open());
    let chunks = fixture.dir.path().join("chunks");
    let tree = |path: &Path| {
        let mut names: Vec<_> = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    let before = tree(&chunks.join("index"));
    std::fs::write(chunks.join("FORMAT"), "cairn-chunks 2\n").unwrap();
    let opened = ChunkStore::open(fixture.dir.path(), fixture.options());
    assert!(matches!(opened, Err(ChunkError::NewerFormat { found: 2, known: 1, .. })));
    std::fs::write(chunks.join("FORMAT"), "something else\n").unwrap();
    assert!(matches!(ChunkStore::open(fixture.dir.path(), fixture.options()), Err(ChunkError::NotAStore { .. })));
    std::fs::remove_file(chunks.join("FORMAT")).unwrap();
    std::fs::write(chunks.join("segments/0000000000000001.segment"), "").unwrap();
    assert!(matches!(ChunkStore::open(fixture.dir.path(), fixture.options()), Err(ChunkError::NotAStore { .. })));
    assert_eq!(tree(&chunks.join("index")), before);
}

#[test]
fn no_index_is_created_where_there_is_no_store() {
    let fixture = Fixture::new();
    assert!(matches!(rebuild_index(fixture.dir.path(), fixture.options()), Err(ChunkError::NotAStore { .. })));
    assert_eq!(std::fs::read_dir(fixture.dir.path()).unwrap().count(), 0);
}

#[test]
fn an_open_store_cannot_be_opened_again() {
    let fixture = Fixture::new();
    let store = fixture.open();
    assert!(matches!(ChunkStore::open(fixture.dir.path(), fixture.options()), Err(ChunkError::InUse { .. })));
    drop(store);
}
