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

use self::budget::AccessLogBudget;
use crate::bucket::Bucket;
use crate::bucket::logging::LoggingConfiguration;
use crate::gateway::Gateway;

/// A batch of log lines is delivered as soon as it reaches this many bytes.
const FLUSH_LEN: usize = 1 << 20;

/// A batch of log lines with this many bytes is delivered early if its bucket's share of the memory budget is running
/// out.
const EARLY_FLUSH_LEN: usize = 16 << 10;

/// Number of attempts to write a log object, and the delay before the first retry.
const MAX_DELIVERY_ATTEMPTS: u32 = 5;
const DELIVERY_RETRY_DELAY: Duration = Duration::from_secs(2);

/// This process's undelivered access log lines.
#[derive(Default)]
pub struct AccessLogBuffer {
    /// Whether this process has seen any bucket with logging enabled.
    is_enabled: AtomicBool,
    batches: Mutex<HashMap<AccessLogBatchKey, AccessLogBatch>>,
    budget: Mutex<AccessLogBudget>,
    next_batch_id: AtomicU64,
}

/// Identifies a batch of log lines.
#[derive(Clone, PartialEq, Eq, Hash)]
struct AccessLogBatchKey {
    source_bucket: String,
    /// The day since the Unix epoch, if the log object's key includes the event date.
    day: Option<u64>,
}

/// Writes a log object as a bucket's owner. Its arguments are the owner, the target bucket and key, the headers and the
/// body. The caller supplies it, because the operations are in a higher layer.
pub type PutLogObjectFn =
    for<'a> fn(&'a Gateway, UserId, (&'a str, &'a str), HeaderMap, Bytes) -> BoxFuture<'a, Result<(), S3Error>>;

/// The lines for one log object.
struct AccessLogBatch {
    /// A unique number, so that a flush timer delivers only the batch that it was started for.
    id: u64,
    logging: LoggingConfiguration,
    bucket: Arc<Bucket>,
    lines: Vec<u8>,
    put_object: PutLogObjectFn,
}

impl AccessLogBuffer {
    /// Records that some bucket has logging enabled.
    #[inline]
    pub fn mark_enabled(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Whether this process has seen any bucket with logging enabled.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Buffers a line without blocking. Drops the line if the bucket has used up its share of the memory budget.
    pub fn buffer_or_drop_line(
        &self,
        gateway: &Gateway,
        put_object: PutLogObjectFn,
        bucket: &Arc<Bucket>,
        logging: &LoggingConfiguration,
        at_ms: u64,
        line: &[u8],
    ) {
        let Some(free_bytes) = self.budget.lock().try_reserve(bucket.entry.owner, bucket.entry.id, line.len()) else {
            metrics::counter!("cairn_access_log_lines_lost_total").increment(1);
            return;
        };
        let batch_key =
            AccessLogBatchKey { source_bucket: bucket.entry.name.clone(), day: logging.partition_day(at_ms) };
        let mut batches = self.batches.lock();
        let outdated_batch = match batches.get(&batch_key) {
            Some(batch) if batch.logging != *logging || batch.bucket.entry.id != bucket.entry.id => {
                batches.remove(&batch_key)
            }
            _ => None,
        };
        let batch = batches.entry(batch_key.clone()).or_insert_with(|| {
            let id = self.next_batch_id.fetch_add(1, Ordering::Relaxed);
            Self::spawn_unless_exiting(deliver_after_interval(gateway.clone(), batch_key.clone(), id));
            AccessLogBatch { id, logging: logging.clone(), bucket: bucket.clone(), lines: Vec::new(), put_object }
        });
        batch.lines.extend_from_slice(line);
        let flush_len = if free_bytes < FLUSH_LEN { EARLY_FLUSH_LEN } else { FLUSH_LEN };
        let full_batch = if batch.lines.len() >= flush_len { batches.remove(&batch_key) } else { None };
        drop(batches);
        for batch in outdated_batch.into_iter().chain(full_batch) {
            Self::spawn_unless_exiting(deliver_or_drop_batch(gateway.clone(), batch_key.day, batch));
        }
    }

    /// Spawns `work`, unless the runtime is gone because the process is exiting.
    fn spawn_unless_exiting(work: impl Future<Output = ()> + Send + 'static) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(work);
        }
    }

    /// Delivers all buffered lines, waiting at most `flush_timeout`.
    pub async fn flush(&self, gateway: &Gateway, flush_timeout: Duration) {
        let batches: Vec<_> = self.batches.lock().drain().collect();
        let deliveries = batches.into_iter().map(|(key, batch)| deliver_or_drop_batch(gateway.clone(), key.day, batch));
        let flush = timeout(flush_timeout, async {
            futures::future::join_all(deliveries).await;
            while !self.budget.lock().is_unused() {
                sleep(Duration::from_millis(20)).await;
            }
        });
        if flush.await.is_err() {
            tracing::warn!("timed out flushing access logs at shutdown; some lines were not delivered");
        }
    }
}

/// Delivers a batch of log lines after the flush interval, unless the batch has already been delivered.
async fn deliver_after_interval(gateway: Gateway, batch_key: AccessLogBatchKey, id: u64) {
    sleep(gateway.settings().access_log_every).await;
    let batch = {
        let mut batches = gateway.access_logs().batches.lock();
        if batches.get(&batch_key).is_some_and(|batch| batch.id == id) { batches.remove(&batch_key) } else { None }
    };
    if let Some(batch) = batch {
        deliver_or_drop_batch(gateway, batch_key.day, batch).await;
    }
}

async fn deliver_or_drop_batch(gateway: Gateway, day: Option<u64>, batch: AccessLogBatch) {
    let AccessLogBatch { logging, bucket, lines, put_object, .. } = batch;
    let unique_suffix = format!("{:016X}", rand::rng().random::<u64>());
    let key = logging.log_object_key(&bucket.entry, day, now_ms(), &unique_suffix);
    let lines = Bytes::from(lines);
    let mut acl = logging.log_object_acl(bucket.entry.owner);
    for attempt in 1..=MAX_DELIVERY_ATTEMPTS {
        let mut headers = acl.as_ref().map(Acl::to_grant_headers).unwrap_or_default();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        let put_object = put_object(&gateway, bucket.entry.owner, (&logging.bucket, &key), headers, lines.clone());
        let Err(error) = put_object.await else { break };
        // Retry without the ACL: a grantee may have been deleted, or the target may have disabled ACLs.
        let is_over = attempt == MAX_DELIVERY_ATTEMPTS || error.code.status().is_client_error() && acl.take().is_none();
        tracing::warn!(bucket = bucket.entry.name, target = logging.bucket, %error, is_over, "failed to deliver access log");
        if is_over {
            let lost_lines = lines.iter().filter(|byte| **byte == b'\n').count();
            metrics::counter!("cairn_access_log_lines_lost_total").increment(lost_lines as u64);
            break;
        }
        sleep(DELIVERY_RETRY_DELAY * attempt).await;
    }
    gateway.access_logs().budget.lock().release(bucket.entry.owner, bucket.entry.id, lines.len());
}
