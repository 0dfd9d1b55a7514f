//! Server access logs: a line for each request to a bucket that asks for them, gathered and put into another bucket as
//! objects. As in S3 they come late, and some may be lost: with a process that is killed, or where the bucket takes none.
//!
//! Source: S3 User Guide, "Logging requests with server access logging".

mod config;
mod entry;
mod line;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_storage::types::now_ms;
use http::{HeaderValue, header};
use parking_lot::Mutex;
use rand::Rng;
use tokio::time::{sleep, timeout};

pub use self::config::Logging;
pub use self::entry::{Deleted, Entry, Log, Notes, Source};
pub use self::line::{Ended, Seen};
use crate::acl::Acl;
use crate::gate::{Bucket, owner};
use crate::gateway::Gateway;

/// What is gathered for one object, in bytes.
const OBJECT_LEN: usize = 1 << 20;

/// What may wait for all buckets together, or be on its way, in bytes.
const MAX_LEN: usize = 32 << 20;

/// How often an object is tried to be put, and the pause before the second time.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(2);

/// The lines of a process that were not delivered yet.
#[derive(Default)]
pub struct AccessLogs {
    /// Whether any bucket asks for them, as far as this process has seen.
    wanted: AtomicBool,
    waiting: Mutex<HashMap<Place, Batch>>,
    /// Of all that waits or is being delivered, in bytes.
    len: AtomicUsize,
    next_id: AtomicU64,
}

/// A bucket, and the day of all lines of an object, if the object's key names it: since 1970.
type Place = (String, Option<u64>);

/// Lines for one object.
struct Batch {
    /// Its time ends it, and no other.
    id: u64,
    logging: Logging,
    bucket: Arc<Bucket>,
    lines: Vec<u8>,
}

impl AccessLogs {
    /// A bucket asks for them.
    pub fn want(&self) {
        self.wanted.store(true, Ordering::Relaxed);
    }

    /// Waits for nothing.
    fn push(&self, gateway: &Gateway, bucket: &Arc<Bucket>, logging: &Logging, at_ms: u64, line: &[u8]) {
        if self.len.fetch_add(line.len(), Ordering::Relaxed) + line.len() > MAX_LEN {
            self.len.fetch_sub(line.len(), Ordering::Relaxed);
            metrics::counter!("cairn_access_log_lines_lost_total").increment(1);
            return;
        }
        let place = (bucket.entry.name.clone(), logging.day(at_ms));
        let mut waiting = self.waiting.lock();
        let before = match waiting.get(&place) {
            Some(batch) if batch.logging != *logging => waiting.remove(&place),
            _ => None,
        };
        let batch = waiting.entry(place.clone()).or_insert_with(|| {
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            Self::spawn(later(gateway.clone(), place.clone(), id));
            Batch { id, logging: logging.clone(), bucket: bucket.clone(), lines: Vec::new() }
        });
        batch.lines.extend_from_slice(line);
        let full = if batch.lines.len() >= OBJECT_LEN { waiting.remove(&place) } else { None };
        drop(waiting);
        for batch in before.into_iter().chain(full) {
            Self::spawn(deliver(gateway.clone(), place.1, batch));
        }
    }

    /// Where there is no runtime any more the process ends.
    fn spawn(work: impl Future<Output = ()> + Send + 'static) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(work);
        }
    }

    /// Delivers what waits, within `patience`.
    pub async fn finish(&self, gateway: &Gateway, patience: Duration) {
        let waiting: Vec<_> = self.waiting.lock().drain().collect();
        let all = waiting.into_iter().map(|((_, day), batch)| deliver(gateway.clone(), day, batch));
        let ended = timeout(patience, async {
            futures::future::join_all(all).await;
            while self.len.load(Ordering::Relaxed) > 0 {
                sleep(Duration::from_millis(20)).await;
            }
        });
        if ended.await.is_err() {
            tracing::warn!("the end of the access logs was not delivered");
        }
    }
}

/// Delivers a batch when its time has come, unless it was full before.
async fn later(gateway: Gateway, place: Place, id: u64) {
    sleep(gateway.settings().access_log_every).await;
    let batch = {
        let mut waiting = gateway.0.access_logs.waiting.lock();
        if waiting.get(&place).is_some_and(|batch| batch.id == id) { waiting.remove(&place) } else { None }
    };
    if let Some(batch) = batch {
        deliver(gateway, place.1, batch).await;
    }
}

async fn deliver(gateway: Gateway, day: Option<u64>, batch: Batch) {
    let Batch { logging, bucket, lines, .. } = batch;
    let name = format!("{:016X}", rand::rng().random::<u64>());
    let key = logging.key(&bucket.entry, day, now_ms(), &name);
    let lines = Bytes::from(lines);
    let mut acl = logging.acl(bucket.entry.owner);
    for attempt in 1..=ATTEMPTS {
        let mut headers = acl.as_ref().map(Acl::headers).unwrap_or_default();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        let put = owner::put(&gateway, bucket.entry.owner, (&logging.bucket, &key), headers, lines.clone());
        let Err(error) = put.await else { break };
        // A grantee may be gone, or the target take no lists any more: the owner still gets the log.
        let is_over = attempt == ATTEMPTS || error.code.status().is_client_error() && acl.take().is_none();
        tracing::warn!(bucket = bucket.entry.name, target = logging.bucket, %error, is_over, "an access log");
        if is_over {
            let lost = lines.iter().filter(|byte| **byte == b'\n').count();
            metrics::counter!("cairn_access_log_lines_lost_total").increment(lost as u64);
            break;
        }
        sleep(PAUSE * attempt).await;
    }
    gateway.0.access_logs.len.fetch_sub(lines.len(), Ordering::Relaxed);
}
