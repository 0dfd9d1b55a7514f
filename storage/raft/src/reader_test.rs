use std::sync::atomic::AtomicUsize;

use futures::FutureExt;
use futures::future::join_all;

use super::*;
use crate::testing::{disk, envelope, open_db};
use crate::{AppliedResults, SnapshotFrames};

/// A store whose reads last until they are cancelled or released.
#[derive(Default)]
struct SlowStore {
    started: AtomicUsize,
    running: AtomicUsize,
    released: AtomicBool,
}

impl SlowStore {
    fn block_until_released(&self, cancelled: &AtomicBool) {
        self.running.fetch_add(1, Ordering::SeqCst);
        self.started.fetch_add(1, Ordering::SeqCst);
        while !cancelled.load(Ordering::SeqCst) && !self.released.load(Ordering::SeqCst) {
            std::thread::park_timeout(Duration::from_millis(1));
        }
        self.running.fetch_sub(1, Ordering::SeqCst);
    }

    async fn wait_for_counts(&self, started: usize, running: usize) {
        let counts = || (self.started.load(Ordering::SeqCst), self.running.load(Ordering::SeqCst));
        let reached = async {
            while counts() != (started, running) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(timeout(Duration::from_secs(20), reached).await.is_ok(), "started and running: {:?}", counts());
    }
}

impl StateMachineStore for SlowStore {
    fn query_until(&self, _: &Query, cancelled: &AtomicBool) -> StoreReadResult {
        self.block_until_released(cancelled);
        Ok(None)
    }

    fn prefetch(&self, _: &CommandBatch, cancelled: &AtomicBool) {
        self.block_until_released(cancelled);
    }

    fn applied(&self) -> Result<Option<Vec<u8>>, StoreError> {
        unreachable!()
    }

    fn apply(&self, _: &[(u64, &CommandBatch)], _: &[u8]) -> Result<Vec<AppliedResults>, StoreError> {
        unreachable!()
    }

    fn query(&self, _: &Query) -> Result<QueryResponse, StoreError> {
        unreachable!()
    }

    fn query_in_memory(&self, _: &Query) -> StoreReadResult {
        unreachable!()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotFrames>, StoreError> {
        unreachable!()
    }

    fn install(&self, _: &mut dyn SnapshotFrames, _: &[u8]) -> Result<(), StoreError> {
        unreachable!()
    }

    fn wipe(&self) -> Result<(), StoreError> {
        unreachable!()
    }
}

async fn start() -> (tempfile::TempDir, Arc<SlowStore>, Arc<StoreReader>) {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(SlowStore::default());
    let reader = StoreReader::new(open_db(disk(1), &dir.path().join("db")).await, store.clone());
    (dir, store, reader)
}

#[tokio::test]
async fn reference_queries_leave_readers_for_others_and_all_stop_with_their_callers() {
    let (_dir, store, reader) = start().await;
    let queries = (0..60).map(|_| Query::Referenced { hashes: Vec::new() }).chain([Query::Statistics]);
    let admitted = MAX_REFERENCE_QUERIES + 1;
    tokio::select! {
        _ = join_all(queries.map(|query| reader.query(query))) => unreachable!(),
        () = store.wait_for_counts(admitted, admitted) => {}
    }
    store.wait_for_counts(admitted, 0).await;
}

#[tokio::test]
async fn the_retries_of_a_command_share_one_prefetch() {
    let (_dir, store, reader) = start().await;
    let envelope = envelope(1, 0);
    assert!(matches!(reader.prefetch(&envelope).await, Err(GroupRequestError::Busy)));
    // The quick attempt has ended, and the job runs.
    store.wait_for_counts(2, 1).await;
    let mut retries = Box::pin(join_all((0..5).map(|_| reader.prefetch(&envelope))));
    assert!((&mut retries).now_or_never().is_none());
    store.released.store(true, Ordering::SeqCst);
    assert!(retries.await.iter().all(Result::is_ok));
    store.wait_for_counts(2, 0).await;
}

#[tokio::test]
async fn a_prefetch_stops_when_its_command_is_not_repeated() {
    let (_dir, store, reader) = start().await;
    assert!(reader.prefetch(&envelope(1, 0)).await.is_err());
    store.wait_for_counts(2, 0).await;
    assert!(reader.jobs.lock().is_empty());
}

#[tokio::test]
async fn long_prefetches_yield_their_permits() {
    let (_dir, store, reader) = start().await;
    let reader = &reader;
    let envelopes = [envelope(1, 0), envelope(2, 0)];
    let requests = envelopes.iter().map(|envelope| async move { while reader.prefetch(envelope).await.is_err() {} });
    let waiting = async {
        store.wait_for_counts(2 * MAX_RUNNING_JOBS, MAX_RUNNING_JOBS).await;
        assert!(timeout(5 * FIRST_TIME_SLICE, reader.running_jobs.acquire()).await.is_ok());
    };
    tokio::select! {
        _ = join_all(requests) => unreachable!(),
        () = waiting => {}
    }
}
