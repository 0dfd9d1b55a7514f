//! Tests of direct reads on the real file system. Skipped if it lacks direct I/O or cannot report what is cached.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use cairn_storage_api::client::DiskError;
use cairn_storage_base::types::{ChunkId, GroupId, MAX_CHUNK_LEN};
use rustix::fs::{Advice, fadvise};

use super::*;
use crate::{ChunkStore, ChunkStoreOptions};

const LEN: usize = 9 * BUFFER_LEN + 100;
const TRIES: usize = 20;

/// Counts attempts to see a cache miss, until a deadline. A virtual disk may load the page before the `NOWAIT` probe
/// returns, and does so in long streaks when the host is busy.
fn until_deadline() -> impl Iterator<Item = usize> {
    let deadline = Instant::now() + Duration::from_secs(60);
    (0..).take_while(move |_| Instant::now() < deadline)
}

fn sample_bytes() -> Vec<u8> {
    (0..LEN).map(|at| (at % 251 + at / ALIGNMENT) as u8).collect()
}

fn evict(file: &File) {
    cairn_storage_base::durable::sync_data(file).unwrap();
    fadvise(file, 0, None, Advice::DontNeed).unwrap();
}

/// Fails with `AGAIN` if the page is not cached, and starts to load it.
fn probe_page_cache(file: &File, offset: usize) -> Result<usize, Errno> {
    preadv2(file, &mut [IoSliceMut::new(&mut [0])], offset as u64, ReadWriteFlags::NOWAIT)
}

/// Whether the file system supports cold reads, checked independently of the code under test.
fn is_supported(path: &Path) -> bool {
    let file = File::open(path).unwrap();
    if let Err(error) =
        direct::open_for_reading(path).and_then(|direct| direct.read_at(PooledBuffer::from_pool().as_mut(), 0))
    {
        eprintln!("skipped: the file system does not support direct reads: {error}");
        return false;
    }
    let error = until_deadline().find_map(|_| {
        evict(&file);
        probe_page_cache(&file, LEN - 1).err()
    });
    if error != Some(Errno::AGAIN) {
        eprintln!("skipped: the file system does not report cache misses: {error:?}");
    }
    error == Some(Errno::AGAIN)
}

#[test]
fn a_direct_read_returns_full_buffers_and_nothing_past_the_end_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = sample_bytes();
    let path = dir.path().join("file");
    std::fs::write(&path, &bytes).unwrap();
    if !is_supported(&path) {
        return;
    }
    let reader = ColdReader::open(&path).unwrap();
    for offset in [0, 1, 640, ALIGNMENT - 1, ALIGNMENT, 5 * BUFFER_LEN + 100] {
        for len in
            [1, BUFFER_LEN - 1, BUFFER_LEN, BUFFER_LEN + 1, 2 * BUFFER_LEN - 640, 4 * BUFFER_LEN - 1, 4 * BUFFER_LEN]
        {
            let pieces = reader.read_direct(offset as u64, len).unwrap().unwrap();
            assert!(pieces.iter().eq(bytes[offset..offset + len].chunks(BUFFER_LEN)), "{len} bytes at {offset}");
        }
    }
    assert!(reader.read_direct(5 * BUFFER_LEN as u64 + 101, 4 * BUFFER_LEN).unwrap().is_none());
    assert!(reader.read_direct(2 * LEN as u64, BUFFER_LEN).unwrap().is_none());
}

#[test]
fn a_direct_read_is_remembered_for_its_own_range_and_for_one_period() {
    let now = Instant::now();
    let mut history = ColdReadHistory { regions: Vec::new(), period_began: now };
    let [first, second, third] = [0, 1, 2].map(|number| 640 + number * 4 * BUFFER_LEN as u64);
    history.set_state(first, 4 * BUFFER_LEN, LastRead::Buffered);
    history.set_state(second, 4 * BUFFER_LEN, LastRead::Direct);
    let mut states = |now| [first, second, third].map(|offset| history.coldest_state(offset, 4 * BUFFER_LEN, now));
    assert_eq!(states(now), [LastRead::Buffered, LastRead::Direct, LastRead::Unknown]);
    assert_eq!(states(now + HISTORY_RESET_INTERVAL), [LastRead::Buffered, LastRead::Unknown, LastRead::Unknown]);
}

/// Returns the number of read system calls that this thread has made. Makes one itself.
fn read_syscall_count() -> Option<u64> {
    let mut text = [0; 512];
    File::open("/proc/thread-self/io").ok()?.read_at(&mut text, 0).ok()?;
    String::from_utf8_lossy(&text).lines().find_map(|line| line.strip_prefix("syscr: ")?.parse().ok())
}

#[tokio::test]
async fn a_cold_chunk_takes_one_read() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = vec![7; MAX_CHUNK_LEN];
    let open = || {
        ChunkStore::open(dir.path(), ChunkStoreOptions { reserve_bytes: 0, ..ChunkStoreOptions::default() }).unwrap()
    };
    let id = ChunkId::from_content(GroupId(1), &bytes);
    let store = open();
    store.put(id, vec![bytes.clone().into()]).await.unwrap();
    store.close().await.unwrap();
    drop(store);
    let store = open();
    let path = std::fs::read_dir(dir.path().join("chunks/segments")).unwrap().next().unwrap().unwrap().path();
    let entry = store.shared.index.get(&id).unwrap().unwrap();
    if is_supported(&path) {
        let before = read_syscall_count();
        let pieces = crate::read::read_range(&store.shared.segments, &entry, 0..entry.len).unwrap();
        match before.zip(read_syscall_count()) {
            Some((before, after)) => assert_eq!(after - before - 1, 1),
            None => eprintln!("skipped: the kernel does not count read calls"),
        }
        assert!(pieces.concat() == bytes);
    }
    store.close().await.unwrap();
}

#[test]
fn direct_reads_stop_after_one_failure() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    std::fs::write(&path, sample_bytes()).unwrap();
    if !is_supported(&path) {
        return;
    }
    let reader = ColdReader::open(&path).unwrap();
    let file = File::open(&path).unwrap();
    let read = |_| {
        evict(&file);
        reader.try_read_direct_if_cold(&file, 0, 2 * BUFFER_LEN).is_some()
    };
    assert!(until_deadline().any(read));
    // No file system takes this offset.
    assert!(reader.try_read_direct_if_cold(&file, 1 << 63, 2 * BUFFER_LEN).is_none());
    assert!(!(0..TRIES).any(read));
}

#[tokio::test]
async fn a_chunk_in_a_closed_segment_is_verified_and_cached_only_on_a_repeated_read() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = sample_bytes();
    let open = || {
        ChunkStore::open(dir.path(), ChunkStoreOptions { reserve_bytes: 0, ..ChunkStoreOptions::default() }).unwrap()
    };
    let id = ChunkId::from_content(GroupId(1), &bytes);
    let store = open();
    store.put(id, vec![bytes.clone().into()]).await.unwrap();
    store.close().await.unwrap();
    drop(store);
    let store = open();
    let path = std::fs::read_dir(dir.path().join("chunks/segments")).unwrap().next().unwrap().unwrap().path();
    if !is_supported(&path) {
        return store.close().await.unwrap();
    }
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let read = async || store.get(id, 5..8 * BUFFER_LEN as u32 - 5).await.map(|pieces| pieces.concat());
    // Each probe loads its own page into the cache, so successive attempts probe different pages.
    let misses_after_read = async |attempt: usize| {
        assert!(read().await.unwrap() == bytes[5..8 * BUFFER_LEN - 5]);
        let pages = (0..3).map(|part| (4 * part + 1) * BUFFER_LEN / 2 + 2 * attempt * ALIGNMENT);
        pages.filter(|at| probe_page_cache(&file, *at) == Err(Errno::AGAIN)).count()
    };
    let mut attempts = until_deadline();
    evict(&file);
    while misses_after_read(attempts.next().expect("the first read must bypass the cache") % TRIES).await < 3 {
        evict(&file);
    }
    let mut attempts = TRIES..2 * TRIES;
    evict(&file);
    while misses_after_read(attempts.next().expect("a later read must fill the cache")).await > 0 {}
    file.write_all_at(b"rot", 6 * BUFFER_LEN as u64).unwrap();
    evict(&file);
    assert!(matches!(read().await, Err(DiskError::Corrupt)));
    store.close().await.unwrap();
}
