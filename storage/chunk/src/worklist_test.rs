//! Worklists, notes, saved segment lengths and shards in a real store.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_storage_base::shard::ShardTrailer;
use cairn_storage_base::types::{ErasureScheme, GroupId};

use super::*;
use crate::{ChunkStoreOptions, rebuild_index, segment_path, sim};

fn options() -> ChunkStoreOptions {
    let ticks = AtomicU64::new(1);
    ChunkStoreOptions {
        reserve_bytes: 0,
        clock: Arc::new(move || ticks.fetch_add(1, Ordering::Relaxed)),
        ..ChunkStoreOptions::default()
    }
}

fn open(dir: &Path) -> Arc<ChunkStore> {
    ChunkStore::open(dir, options()).unwrap()
}

/// Stops without a checkpoint, as a kill does.
async fn kill(store: Arc<ChunkStore>) {
    store.stop_threads().await;
}

async fn put(store: &ChunkStore, seed: u8) -> ChunkId {
    let data = Bytes::from(vec![seed; 10_000]);
    let id = ChunkId::from_content(GroupId(1), &data);
    store.put(id, vec![data]).await.unwrap();
    id
}

fn ids_on_worklist(store: &ChunkStore, list: Worklist) -> Vec<ChunkId> {
    store.list_work(list, None, 99).unwrap().iter().map(|item| item.id).collect()
}

#[tokio::test]
async fn lists_start_on_request_and_survive_a_restart_with_the_notes() {
    let dir = sim::tempdir();
    let store = open(dir.path());
    let early = put(&store, 0).await;
    store.update_worklists(Vec::new(), vec![(Worklist::Garbage, early)]).await.unwrap();
    assert!(Worklist::ALL.iter().all(|list| ids_on_worklist(&store, *list).is_empty()));
    assert_eq!(store.shared.index.saved_segment_lens().unwrap(), [], "nothing of level 3 is stored");

    store.enable_worklists().unwrap();
    let absent = ChunkId::from_content(GroupId(1), b"absent");
    store.update_worklists(Vec::new(), vec![(Worklist::Garbage, early), (Worklist::Garbage, absent)]).await.unwrap();
    assert_eq!(Worklist::ALL.map(|list| store.worklist_addition_count(list)), [0, 1, 0]);
    store.save_note("task", b"state").unwrap();
    kill(store).await;

    let store = open(dir.path());
    let mut new = vec![put(&store, 1).await, put(&store, 2).await];
    new.sort();
    assert_eq!(Worklist::ALL.map(|list| ids_on_worklist(&store, list)), [new.clone(), vec![early], vec![]]);
    assert_eq!(store.list_work(Worklist::New, Some(new[0]), 9).unwrap().len(), 1);
    assert_eq!((store.load_note("task").unwrap(), store.load_note("other").unwrap()), (Some(b"state".to_vec()), None));
}

#[tokio::test]
async fn finishing_an_item_spares_a_later_addition_and_a_deletion_spares_a_later_touch() {
    let dir = sim::tempdir();
    let store = open(dir.path());
    store.enable_worklists().unwrap();
    let ids = [put(&store, 0).await, put(&store, 1).await];
    let items = store.list_work(Worklist::New, None, 9).unwrap();
    store.update_worklists(Vec::new(), vec![(Worklist::New, ids[0]), (Worklist::Placement, ids[0])]).await.unwrap();
    store.update_worklists(items, Vec::new()).await.unwrap();
    assert_eq!(ids_on_worklist(&store, Worklist::New), [ids[0]]);

    let touch_times = ids.map(|id| (id, store.stat(&id).unwrap().unwrap().touched_ms));
    store.touch(vec![ids[1]]).await.unwrap();
    assert_eq!(store.delete_untouched(touch_times.to_vec()).await.unwrap(), [true, false]);
    assert_eq!(ids.map(|id| store.stat(&id).unwrap().is_some()), [false, true]);
    assert!(Worklist::ALL.iter().all(|list| ids_on_worklist(&store, *list).is_empty()));
}

#[tokio::test]
async fn recovery_lists_the_pieces_whose_index_writes_were_lost() {
    let dir = sim::tempdir();
    let store = open(dir.path());
    store.enable_worklists().unwrap();
    // No checkpoint may cover the put.
    store.shared.maintenance.signal_stop();
    let synced = store.shared.index.synced_log_lengths();
    let id = put(&store, 0).await;
    kill(store).await;
    for (log, len) in synced {
        fs::File::options().write(true).open(log).unwrap().set_len(len).unwrap();
    }
    let store = open(dir.path());
    assert_eq!((ids_on_worklist(&store, Worklist::New), store.worklist_addition_count(Worklist::New)), (vec![id], 1));
}

#[tokio::test]
async fn shards_are_verified_listed_by_span_and_rebuilt() {
    let dir = sim::tempdir();
    let store = open(dir.path());
    store.enable_worklists().unwrap();
    store.save_note("task", b"state").unwrap();
    let scheme = ErasureScheme::new(2, 1).unwrap();
    let chunk = put(&store, 0).await;
    let ids: Vec<_> = scheme.shards().map(|shard| chunk.with_shard(shard)).collect();
    let payload = Bytes::from(vec![7; 4096]);
    let trailer =
        ShardTrailer { chunk_len: 100, checksums: vec![1, 2] }.encode(&ids[0], std::slice::from_ref(&payload));
    for id in &ids[..2] {
        store.put(*id, vec![payload.clone(), trailer.clone()]).await.unwrap();
    }
    store.close().await.unwrap();
    drop(store);
    assert_eq!(rebuild_index(dir.path(), options()).unwrap().records, 3);

    let store = open(dir.path());
    assert_eq!((store.load_note("task").unwrap(), ids_on_worklist(&store, Worklist::New)), (None, Vec::new()));
    store.verify(ids[0]).await.unwrap();
    assert!(matches!(store.verify(ids[1]).await, Err(DiskError::Corrupt)), "it has the bytes of another shard");
    let span = |span, limit| -> Vec<_> {
        store.list_span(&span, limit).unwrap().into_iter().map(|(id, _, damage)| (id, damage.is_some())).collect()
    };
    assert_eq!(span(scheme.id_span(), 9), [(ids[0], false), (ids[1], true)]);
    assert_eq!(span(scheme.id_span(), 1), [(ids[0], false)]);
    assert_eq!(span(chunk..=ids[0], 9), [(chunk, false), (ids[0], false)]);
}

#[tokio::test]
async fn a_segment_truncated_while_stopped_is_reported_until_a_scan_needs_nothing_from_it() {
    for starts_first in [true, false] {
        let dir = sim::tempdir();
        let store = open(dir.path());
        if starts_first {
            store.enable_worklists().unwrap();
        }
        put(&store, 0).await;
        put(&store, 1).await;
        store.enable_worklists().unwrap();
        kill(store).await;
        let store = open(dir.path());
        assert!(!store.lost_segments().needs_scan());
        kill(store).await;

        let file = fs::File::options().write(true).open(segment_path(dir.path(), 1)).unwrap();
        file.set_len(file.metadata().unwrap().len() - 8192).unwrap();
        for needed in [BTreeSet::from([1]), BTreeSet::new()] {
            let store = open(dir.path());
            assert_eq!((store.lost_segments().needs_scan(), store.lost_segments().list(9)), (true, vec![1]));
            store.forget_resolved_lost_segments(store.lost_segments().loss_count(), &needed).unwrap();
            kill(store).await;
        }
        assert!(!open(dir.path()).lost_segments().needs_scan());
    }
}
