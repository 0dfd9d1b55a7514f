//! Runs a replica's queries and prefetches on blocking threads, and stops them when nobody waits for them.
//!
//! A prefetch reads one row at a time. More would not speed up a hard disk much, and every other read and fsync would
//! queue behind them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_storage_api::meta::command::PREFETCH_TIMEOUT;
use cairn_storage_api::meta::{CommandBatch, CommandEnvelope, Query, QueryResponse, StoreError};
use cairn_storage_base::runtime;
use cairn_storage_base::types::{OperationId, now_ms};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::disk_db::DiskDb;
use crate::proposer::GroupRequestError;
use crate::store::StateMachineStore;

/// A prefetch that takes longer becomes a [`PrefetchJob`]. Commands on cached rows therefore never queue behind slow ones.
const QUICK_PREFETCH_TIMEOUT: Duration = Duration::from_millis(100);
/// A job is cancelled this long after the last request for it arrived.
const JOB_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a job runs before it first yields to the waiting ones.
const FIRST_TIME_SLICE: Duration = Duration::from_secs(3);
/// The most jobs that exist, and that run. Each holds a copy of its command.
const MAX_JOBS: usize = 64;
const MAX_RUNNING_JOBS: usize = 2;
/// The most concurrent queries for chunk references. Every disk sends them, and they must leave readers for clients.
const MAX_REFERENCE_QUERIES: usize = 4;

/// The result of a read; `None` if it was cancelled, or was a prefetch.
type StoreReadResult = Result<Option<QueryResponse>, StoreError>;
type StoreRead = Box<dyn FnOnce(&dyn StateMachineStore, &AtomicBool) -> StoreReadResult + Send>;

pub(crate) struct StoreReader {
    db: Arc<DiskDb>,
    store: Arc<dyn StateMachineStore>,
    jobs: Mutex<BTreeMap<OperationId, Arc<PrefetchJob>>>,
    running_jobs: Semaphore,
    reference_queries: Semaphore,
}

/// A slow prefetch, which all requests for its operation share.
#[derive(Default)]
struct PrefetchJob {
    requested: Notify,
    finished: CancellationToken,
}

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl StoreReader {
    pub(crate) fn new(db: Arc<DiskDb>, store: Arc<dyn StateMachineStore>) -> Arc<Self> {
        let running_jobs = Semaphore::new(MAX_RUNNING_JOBS);
        let reference_queries = Semaphore::new(MAX_REFERENCE_QUERIES);
        Arc::new(Self { db, store, jobs: Mutex::default(), running_jobs, reference_queries })
    }

    /// Serves a query. Dropping the future stops it before its next row.
    pub(crate) async fn query(&self, query: Query) -> StoreReadResult {
        let _permit = match query {
            Query::Collectable { .. }
            | Query::Referenced { .. }
            | Query::Needed { .. }
            | Query::References { .. }
            | Query::Referrers { .. } => self.reference_queries.acquire().await.ok(),
            _ => None,
        };
        self.run_blocking(Box::new(move |store, cancelled| {
            let result = store.query_until(&query, cancelled);
            if matches!(result, Ok(None)) {
                metrics::counter!("cairn_raft_cancelled_queries_total").increment(1);
            }
            result
        }))
        .await
    }

    /// Loads the rows of a command into the caches. `Busy` if that is unfinished after [`PREFETCH_TIMEOUT`]; a repeated
    /// call then waits for the same prefetch.
    pub(crate) async fn prefetch(self: &Arc<Self>, envelope: &CommandEnvelope) -> Result<(), GroupRequestError> {
        let prefetch = async {
            let existing_job = self.jobs.lock().get(&envelope.operation).cloned();
            if existing_job.is_none()
                && timeout(QUICK_PREFETCH_TIMEOUT, self.prefetch_once(envelope.clone())).await.is_ok()
            {
                return;
            }
            // Without a job, wait all the same, so that the sender repeats its request.
            let Some(job) = existing_job.or_else(|| self.start_job(envelope)) else {
                return std::future::pending().await;
            };
            job.requested.notify_one();
            job.finished.cancelled().await;
        };
        timeout(PREFETCH_TIMEOUT, prefetch).await.map_err(|_| GroupRequestError::Busy)
    }

    fn start_job(self: &Arc<Self>, envelope: &CommandEnvelope) -> Option<Arc<PrefetchJob>> {
        let mut jobs = self.jobs.lock();
        let operation = envelope.operation;
        if !jobs.contains_key(&operation) && jobs.len() < MAX_JOBS {
            metrics::counter!("cairn_raft_slow_prefetches_total").increment(1);
            let job = jobs.entry(operation).or_default().clone();
            runtime::spawn(self.clone().run_job(job, envelope.clone()));
        }
        jobs.get(&operation).cloned()
    }

    async fn run_job(self: Arc<Self>, job: Arc<PrefetchJob>, envelope: CommandEnvelope) {
        let operation = envelope.operation;
        let abandoned = async { while timeout(JOB_IDLE_TIMEOUT, job.requested.notified()).await.is_ok() {} };
        let prefetch = async {
            // Each turn starts over on cached rows. The turns grow, so that a job ends even if its rows were evicted.
            let mut time_slice = FIRST_TIME_SLICE;
            loop {
                let _permit = self.running_jobs.acquire().await;
                if timeout(time_slice, self.prefetch_once(envelope.clone())).await.is_ok() {
                    break;
                }
                time_slice += FIRST_TIME_SLICE / 4;
            }
        };
        tokio::select! {
            biased;
            () = prefetch => job.finished.cancel(),
            () = abandoned => {}
        }
        self.jobs.lock().remove(&operation);
    }

    async fn prefetch_once(&self, envelope: CommandEnvelope) {
        let batch = CommandBatch { stamped_ms: now_ms(), envelopes: vec![envelope] };
        let read: StoreRead = Box::new(move |store, cancelled| {
            store.prefetch(&batch, cancelled);
            Ok(None)
        });
        // The apply meets the same failure, and handles it.
        let _ = self.run_blocking(read).await;
    }

    /// Each disk has a limited share of the blocking pool, so that a hung disk cannot starve the others.
    async fn run_blocking(&self, read: StoreRead) -> StoreReadResult {
        let Ok(permit) = self.db.reader_permits().clone().acquire_owned().await else { return Ok(None) };
        let guard = CancelOnDrop(Arc::default());
        let db = self.db.clone();
        let store = self.store.clone();
        let cancelled = guard.0.clone();
        let task = runtime::spawn_blocking(move || {
            let _permit = permit;
            db.with_tombstone_count(|| read(&*store, &cancelled))
        });
        task.await.unwrap_or_else(|error| Err(StoreError::State(error.to_string())))
    }
}

#[cfg(test)]
#[path = "reader_test.rs"]
mod tests;
