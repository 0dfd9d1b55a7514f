//! Tests of garbage collection in the store: marking, sweeping, and their races with touches and reads.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::ChunkId;

use crate::sim::SimDisk;
use crate::store_test::{Fixture, chunk, read};
use crate::{ChunkStoreOptions, maintenance};

#[tokio::test]
async fn sweeping_chunks_frees_their_space() {
    let fixture = Fixture::new();
    let store = fixture.open_with(ChunkStoreOptions { segment_len: 4 << 20, ..fixture.options() });
    let chunks: Vec<_> = (0..6).map(|seed| chunk(1 << 20, seed)).collect();
    for (id, data) in &chunks {
        store.put(*id, data.clone()).await.unwrap();
    }
    let occupied =
        || fixture.segment_paths().iter().map(|path| std::fs::metadata(path).unwrap().blocks() * 512).sum::<u64>();
    let sweep_one = async |id: ChunkId| {
        assert_eq!(store.mark_garbage(vec![id]).await.unwrap(), [true]);
        assert!(store.delete_if_marked_past_grace(id, 0).await.unwrap());
    };
    sweep_one(chunks[1].0).await;
    maintenance::reclaim_space(&store.shared).unwrap();
    let before = occupied();
    sweep_one(chunks[0].0).await;
    maintenance::reclaim_space(&store.shared).unwrap();
    assert!(before - occupied() >= 1 << 20, "{before} to {}", occupied());
    assert_eq!(fixture.segment_paths().len(), 2);
    // Nothing is left of the first segment, and it is closed.
    sweep_one(chunks[2].0).await;
    maintenance::reclaim_space(&store.shared).unwrap();
    assert_eq!(fixture.segment_paths().len(), 1);
    for (id, data) in &chunks[3..] {
        assert!(read(&store, *id, 1 << 20).await.unwrap() == data.concat());
    }
    assert_eq!((store.usage().chunks, store.usage().bytes), (3, 3 << 20));
}

#[tokio::test]
async fn only_chunks_marked_for_the_grace_period_are_swept() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(1000, 1);
    assert_eq!(store.mark_garbage(vec![id]).await.unwrap(), [false]);
    store.put(id, data.clone()).await.unwrap();
    assert!(!store.delete_if_marked_past_grace(id, 0).await.unwrap(), "it is not condemned");
    fixture.clock.store(100, Ordering::Relaxed);
    store.mark_garbage(vec![id]).await.unwrap();
    fixture.clock.store(150, Ordering::Relaxed);
    store.mark_garbage(vec![id]).await.unwrap();
    assert_eq!(store.stat(&id).unwrap().unwrap().condemned_ms, Some(100));
    assert!(!store.delete_if_marked_past_grace(id, 51).await.unwrap(), "not long enough");
    // A put of the same bytes clears it, durably.
    store.put(id, data).await.unwrap();
    assert!(!store.delete_if_marked_past_grace(id, 0).await.unwrap());
    assert_eq!(store.stat(&id).unwrap().unwrap().touched_ms, 150);
    store.mark_garbage(vec![id]).await.unwrap();
    assert_eq!(store.touch(vec![id]).await.unwrap(), [true]);
    assert!(!store.delete_if_marked_past_grace(id, 0).await.unwrap());
    store.mark_garbage(vec![id]).await.unwrap();
    fixture.clock.store(90, Ordering::Relaxed);
    assert!(!store.delete_if_marked_past_grace(id, 0).await.unwrap(), "a clock that went back keeps it");
    store.touch(vec![id]).await.unwrap();
    let stat = store.stat(&id).unwrap().unwrap();
    assert_eq!((stat.touched_ms, stat.condemned_ms), (90, None), "a touch uses the current clock");
    store.mark_garbage(vec![id]).await.unwrap();
    fixture.clock.store(300, Ordering::Relaxed);
    assert!(store.delete_if_marked_past_grace(id, 150).await.unwrap());
    assert_eq!(store.touch(vec![id]).await.unwrap(), [false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn exactly_one_of_a_racing_touch_and_sweep_wins() {
    let fixture = Fixture::new();
    let store = fixture.open();
    let (id, data) = chunk(1000, 1);
    for round in 0..200 {
        store.put(id, data.clone()).await.unwrap();
        store.mark_garbage(vec![id]).await.unwrap();
        let toucher = store.clone();
        let sweeper = store.clone();
        let touch = tokio::spawn(async move { toucher.touch(vec![id]).await.unwrap()[0] });
        let sweep = tokio::spawn(async move { sweeper.delete_if_marked_past_grace(id, 0).await.unwrap() });
        let touched = touch.await.unwrap();
        let swept = sweep.await.unwrap();
        assert_ne!(touched, swept, "round {round}");
        let stat = store.stat(&id).unwrap();
        assert_eq!(stat.map(|info| info.condemned_ms), touched.then_some(None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reads_that_race_with_sweeps_never_report_corruption() {
    let fixture = Fixture::new();
    let store = fixture.open_with(ChunkStoreOptions { segment_len: 1 << 20, ..fixture.options() });
    let (id, data) = chunk(400_000, 1);
    let reader = {
        let store = store.clone();
        let whole = data.concat();
        tokio::spawn(async move {
            for _ in 0..400 {
                match read(&store, id, 400_000).await {
                    Ok(found) => assert!(found == whole),
                    Err(DiskError::NotFound | DiskError::Busy) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        })
    };
    while !reader.is_finished() {
        store.put(id, data.clone()).await.unwrap();
        store.mark_garbage(vec![id]).await.unwrap();
        store.delete_if_marked_past_grace(id, 0).await.unwrap();
        maintenance::reclaim_space(&store.shared).unwrap();
    }
    reader.await.unwrap();
}

#[tokio::test]
async fn a_disk_that_is_being_written_to_frees_an_early_deletion_without_the_delay() {
    const PIECE_LEN: usize = 4 << 20;
    let fixture = Fixture::new();
    let disk = SimDisk::new(1);
    let store = fixture.open_with(ChunkStoreOptions { segments: Some(Arc::new(disk.clone())), ..fixture.options() });
    let (id, data) = chunk(PIECE_LEN, 0);
    store.put(id, data).await.unwrap();
    store.add_deletion_candidates(vec![id]).await.unwrap();
    assert_eq!(store.delete_if_still_candidates(vec![id]).await.unwrap(), [true]);
    // These writes end well before the delay does.
    for number in 0..250u32 {
        if disk.occupied_bytes() < PIECE_LEN as u64 {
            return;
        }
        let bytes = Bytes::copy_from_slice(&number.to_le_bytes());
        store.put(ChunkId::from_content(id.group, &bytes), vec![bytes]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the space was not reclaimed");
}
