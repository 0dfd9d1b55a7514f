//! Tests of reads without a hand-off, on the real file system. Skipped if it lacks `RWF_NOWAIT`.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cairn_storage_api::client::DiskError;
use cairn_storage_base::layout::record_header_len;
use cairn_storage_base::types::GroupId;
use futures::FutureExt;
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::*;
use crate::{ChunkStore, ChunkStoreOptions, segment_path};

const LEN: u32 = 400_000;

/// A store with one chunk.
struct Fixture {
    store: Arc<ChunkStore>,
    id: ChunkId,
    bytes: Bytes,
    now_ms: Arc<AtomicU64>,
    segment: File,
    /// The offset of the chunk's first byte in `segment`.
    payload_offset: u64,
    _dir: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let now_ms = Arc::new(AtomicU64::new(1));
        let time = now_ms.clone();
        let clock = Arc::new(move || time.load(Ordering::Relaxed));
        let store =
            ChunkStore::open(dir.path(), ChunkStoreOptions { clock, reserve_bytes: 0, ..ChunkStoreOptions::default() })
                .unwrap();
        let bytes: Bytes = (0..LEN).map(|at| (at % 251) as u8).collect();
        let id = ChunkId::from_content(GroupId(1), &bytes);
        store.put(id, vec![bytes.clone()]).await.unwrap();
        let at = store.shared.index.get(&id).unwrap().unwrap().location;
        let segment = File::options().read(true).write(true).open(segment_path(dir.path(), at.segment)).unwrap();
        if preadv2(&segment, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT) == Err(Errno::OPNOTSUPP) {
            eprintln!("skipped: the file system does not support RWF_NOWAIT");
            return None;
        }
        Some(Self {
            store,
            id,
            bytes,
            now_ms,
            segment,
            payload_offset: at.offset + record_header_len(LEN) as u64,
            _dir: dir,
        })
    }
}

#[tokio::test]
async fn a_repeated_short_read_needs_no_other_thread() {
    let Some(fixture) = Fixture::new().await else { return };
    for range in [0..1, 0..17 << 10, 65_535..65_537, 0..256 << 10, 200_000..LEN] {
        fixture.store.get(fixture.id, range.clone()).await.unwrap();
        // Outside the runtime, a hand-off to its blocking pool would panic.
        let read = || fixture.store.get(fixture.id, range.clone()).now_or_never();
        let pieces = std::thread::scope(|scope| scope.spawn(read).join().unwrap()).unwrap().unwrap();
        assert!(pieces.concat() == fixture.bytes[range.start as usize..range.end as usize], "{range:?}");
    }
}

#[tokio::test]
async fn only_short_and_recently_read_ranges_are_tried_and_one_at_a_time() {
    let Some(fixture) = Fixture::new().await else { return };
    let hot = HotReads::new();
    let shared = &*fixture.store.shared;
    fixture.store.get(fixture.id, 0..LEN).await.unwrap();
    let is_served = |range: Range<u32>| hot.read_if_hot(shared, &fixture.id, &range).is_some();
    assert!(!is_served(0..10));
    for range in [0..LEN, LEN - 1..LEN + 1] {
        hot.record_read(shared, &fixture.id, &range);
        assert!(!is_served(range));
    }
    hot.record_read(shared, &fixture.id, &(0..10));
    let reading = hot.read_lock.lock();
    assert!(!is_served(0..10));
    drop(reading);
    assert!(is_served(0..10));
    fixture.now_ms.fetch_add(HISTORY_RESET_INTERVAL_MS, Ordering::Relaxed);
    assert!(!is_served(0..10));
}

#[tokio::test]
async fn a_repeated_read_detects_damage_and_deletion() {
    let Some(fixture) = Fixture::new().await else { return };
    let store = &fixture.store;
    let id = fixture.id;
    store.get(id, 0..10).await.unwrap();
    fixture.segment.write_all_at(&[!fixture.bytes[5]], fixture.payload_offset + 5).unwrap();
    assert!(matches!(store.get(id, 0..10).await, Err(DiskError::Corrupt)));
    assert_eq!(store.corrupt_copies(1), (1, vec![id]));

    store.get(id, LEN - 10..LEN).await.unwrap();
    store.mark_garbage(vec![id]).await.unwrap();
    assert!(store.delete_if_marked_past_grace(id, 0).await.unwrap());
    assert!(matches!(store.get(id, LEN - 10..LEN).await, Err(DiskError::NotFound)));
}
