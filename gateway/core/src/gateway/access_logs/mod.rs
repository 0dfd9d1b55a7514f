//! Server access logs: one line per request to a bucket with logging enabled, batched into objects in a target bucket.
//! As in S3, delivery is delayed and best-effort: lines are lost if the process is killed or the target rejects them.
//!
//! Source: S3 User Guide, "Logging requests with server access logging".

mod budget;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_base::types::{UserId, now_ms};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use rand::Rng;
use tokio::time::{sleep, timeout};

use self::budget::Budget;
use crate::bucket::Bucket;
use crate::bucket::logging::Logging;
use crate::gateway::Gateway;

/// A batch of log lines is delivered as soon as it reaches this many bytes.
const OBJECT_LEN: usize = 1 << 20;

/// A batch of log lines with this many bytes is delivered early if its bucket's share of the memory budget is running
/// out.
const EARLY_OBJECT_LEN: usize = 16 << 10;

/// Number of attempts to write a log object, and the delay before the first retry.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(2);

/// This process's undelivered access log lines.
#[derive(Default)]
pub struct AccessLogs {
    /// Whether this process has seen any bucket with logging enabled.
    wanted: AtomicBool,
    waiting: Mutex<HashMap<BatchKey, Batch>>,
    budget: Mutex<Budget>,
    next_id: AtomicU64,
}

/// Identifies a batch of log lines: the source bucket and, if the log object's key includes the event date, the day
/// since the Unix epoch.
type BatchKey = (String, Option<u64>);

/// Writes a log object as a bucket's owner. Its arguments are the owner, the target bucket and key, the headers and the
/// body. The caller supplies it, because the operations are in a higher layer.
pub type PutObject =
    for<'a> fn(&'a Gateway, UserId, (&'a str, &'a str), HeaderMap, Bytes) -> BoxFuture<'a, Result<(), S3Error>>;

/// The lines for one log object.
struct Batch {
    /// A unique number, so that a flush timer delivers only the batch that it was started for.
    id: u64,
    logging: Logging,
    bucket: Arc<Bucket>,
    lines: Vec<u8>,
    put: PutObject,
}

impl AccessLogs {
    /// Records that some bucket has logging enabled.
    #[inline]
    pub fn want(&self) {
        self.wanted.store(true, Ordering::Relaxed);
    }

    /// Whether this process has seen any bucket with logging enabled.
    #[inline]
    pub fn are_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// Buffers a line without blocking. Drops the line if the bucket has used up its share of the memory budget.
    pub fn push(
        &self,
        gateway: &Gateway,
        put: PutObject,
        bucket: &Arc<Bucket>,
        logging: &Logging,
        at_ms: u64,
        line: &[u8],
    ) {
        let Some(free) = self.budget.lock().reserve(bucket.entry.owner, bucket.entry.id, line.len()) else {
            metrics::counter!("cairn_access_log_lines_lost_total").increment(1);
            return;
        };
        let place = (bucket.entry.name.clone(), logging.day(at_ms));
        let mut waiting = self.waiting.lock();
        let before = match waiting.get(&place) {
            Some(batch) if batch.logging != *logging || batch.bucket.entry.id != bucket.entry.id => {
                waiting.remove(&place)
            }
            _ => None,
        };
        let batch = waiting.entry(place.clone()).or_insert_with(|| {
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            Self::spawn(deliver_later(gateway.clone(), place.clone(), id));
            Batch { id, logging: logging.clone(), bucket: bucket.clone(), lines: Vec::new(), put }
        });
        batch.lines.extend_from_slice(line);
        let flush_len = if free < OBJECT_LEN { EARLY_OBJECT_LEN } else { OBJECT_LEN };
        let full = if batch.lines.len() >= flush_len { waiting.remove(&place) } else { None };
        drop(waiting);
        for batch in before.into_iter().chain(full) {
            Self::spawn(deliver(gateway.clone(), place.1, batch));
        }
    }

    /// Spawns `work`, unless the runtime is gone because the process is exiting.
    fn spawn(work: impl Future<Output = ()> + Send + 'static) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(work);
        }
    }

    /// Delivers all buffered lines, waiting at most `limit`.
    pub async fn finish(&self, gateway: &Gateway, limit: Duration) {
        let waiting: Vec<_> = self.waiting.lock().drain().collect();
        let all = waiting.into_iter().map(|((_, day), batch)| deliver(gateway.clone(), day, batch));
        let ended = timeout(limit, async {
            futures::future::join_all(all).await;
            while !self.budget.lock().is_empty() {
                sleep(Duration::from_millis(20)).await;
            }
        });
        if ended.await.is_err() {
            tracing::warn!("timed out flushing access logs at shutdown; some lines were not delivered");
        }
    }
}

/// Delivers a batch of log lines after the flush interval, unless the batch has already been delivered.
async fn deliver_later(gateway: Gateway, place: BatchKey, id: u64) {
    sleep(gateway.settings().access_log_every).await;
    let batch = {
        let mut waiting = gateway.access_logs().waiting.lock();
        if waiting.get(&place).is_some_and(|batch| batch.id == id) { waiting.remove(&place) } else { None }
    };
    if let Some(batch) = batch {
        deliver(gateway, place.1, batch).await;
    }
}

async fn deliver(gateway: Gateway, day: Option<u64>, batch: Batch) {
    let Batch { logging, bucket, lines, put, .. } = batch;
    let name = format!("{:016X}", rand::rng().random::<u64>());
    let key = logging.key(&bucket.entry, day, now_ms(), &name);
    let lines = Bytes::from(lines);
    let mut acl = logging.acl(bucket.entry.owner);
    for attempt in 1..=ATTEMPTS {
        let mut headers = acl.as_ref().map(Acl::headers).unwrap_or_default();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        let put = put(&gateway, bucket.entry.owner, (&logging.bucket, &key), headers, lines.clone());
        let Err(error) = put.await else { break };
        // Retry without the ACL: a grantee may have been deleted, or the target may have disabled ACLs.
        let is_over = attempt == ATTEMPTS || error.code.status().is_client_error() && acl.take().is_none();
        tracing::warn!(bucket = bucket.entry.name, target = logging.bucket, %error, is_over, "failed to deliver access log");
        if is_over {
            let lost = lines.iter().filter(|byte| **byte == b'\n').count();
            metrics::counter!("cairn_access_log_lines_lost_total").increment(lost as u64);
            break;
        }
        sleep(PAUSE * attempt).await;
    }
    gateway.access_logs().budget.lock().release(bucket.entry.owner, bucket.entry.id, lines.len());
}
