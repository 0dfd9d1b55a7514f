//! Distributes finished requests to the viewers of this gateway's trace.
//!
//! No request waits for a viewer. Each viewer has a bounded queue, and what does not fit is counted as lost.

mod recent;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_gateway_admin_types::trace::TracedRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use parking_lot::RwLock;
use tokio::sync::mpsc;

pub use self::recent::{RecentRequests, RecentRequestsView};

const MAX_VIEWERS: usize = 8;
/// The requests that may wait for one viewer. Each takes about 500 bytes, and at most 10 KiB.
const VIEWER_QUEUE_LEN: usize = 1_024;

/// The extension of a response that goes on until its client disconnects, which is therefore no error.
#[derive(Clone, Copy)]
pub struct EndlessResponse;

/// Selects requests. The default selects all.
#[derive(Debug, Clone, Default)]
pub struct TraceFilter {
    /// Only requests that were refused or did not complete.
    pub errors_only: bool,
    pub min_duration_us: u64,
    pub bucket: Option<String>,
    pub user: Option<String>,
}

impl TraceFilter {
    pub fn matches(&self, request: &TracedRequest) -> bool {
        (!self.errors_only || request.reason.is_some())
            && request.duration_us >= self.min_duration_us
            && self.bucket.as_ref().is_none_or(|bucket| *bucket == request.bucket)
            && (self.user.is_none() || self.user == request.user || self.user == request.access_key)
    }
}

/// The viewers of one gateway.
#[derive(Default)]
pub struct RequestTracer(Arc<TraceSubscribers>);

#[derive(Default)]
struct TraceSubscribers {
    all: RwLock<Vec<Arc<TraceSubscriber>>>,
    /// Whether `all` has any. Every request reads this, so it needs no lock.
    is_active: AtomicBool,
    recent: RecentRequests,
}

struct TraceSubscriber {
    filter: TraceFilter,
    queue: mpsc::Sender<Arc<TracedRequest>>,
    lost_count: AtomicU64,
}

impl RequestTracer {
    /// Whether a request that begins now must be traced.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Relaxed) || self.0.recent.is_watched()
    }

    pub fn recent(&self) -> &RecentRequests {
        &self.0.recent
    }

    pub fn publish(&self, request: TracedRequest) {
        let request = Arc::new(request);
        self.0.recent.record(&request);
        for viewer in self.0.all.read().iter().filter(|viewer| viewer.filter.matches(&request)) {
            if viewer.queue.try_send(request.clone()).is_err() {
                viewer.lost_count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Adds a viewer, until the subscription is dropped.
    ///
    /// # Errors
    /// `SlowDown` if the gateway has too many viewers.
    pub fn subscribe(&self, filter: TraceFilter) -> Result<TraceSubscription, S3Error> {
        let mut viewers = self.0.all.write();
        if viewers.len() >= MAX_VIEWERS {
            let problem = format!("This gateway already has {MAX_VIEWERS} traces running. End one of them first.");
            return Err(S3Error::with_message(Code::SlowDown, problem));
        }
        let (sender, queue) = mpsc::channel(VIEWER_QUEUE_LEN);
        let viewer = Arc::new(TraceSubscriber { filter, queue: sender, lost_count: AtomicU64::new(0) });
        viewers.push(viewer.clone());
        self.0.is_active.store(true, Ordering::Relaxed);
        Ok(TraceSubscription { viewers: self.0.clone(), viewer, queue })
    }
}

/// The receiving end of one viewer.
pub struct TraceSubscription {
    viewers: Arc<TraceSubscribers>,
    viewer: Arc<TraceSubscriber>,
    queue: mpsc::Receiver<Arc<TracedRequest>>,
}

impl TraceSubscription {
    /// Waits for a request, and returns all that are queued. Cancel-safe.
    pub async fn receive_batch(&mut self) -> Vec<Arc<TracedRequest>> {
        let mut requests = Vec::new();
        self.queue.recv_many(&mut requests, VIEWER_QUEUE_LEN).await;
        requests
    }

    /// Returns the number of matching requests that were lost since the last call.
    pub fn take_lost_count(&self) -> u64 {
        self.viewer.lost_count.swap(0, Ordering::Relaxed)
    }
}

impl Drop for TraceSubscription {
    fn drop(&mut self) {
        let mut viewers = self.viewers.all.write();
        viewers.retain(|viewer| !Arc::ptr_eq(viewer, &self.viewer));
        self.viewers.is_active.store(!viewers.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traced_request(bucket: &str) -> TracedRequest {
        TracedRequest { bucket: bucket.to_owned(), ..TracedRequest::default() }
    }

    #[tokio::test]
    async fn a_viewer_that_does_not_read_loses_only_its_own_matching_requests() {
        let tracer = RequestTracer::default();
        let mut stalled =
            tracer.subscribe(TraceFilter { bucket: Some("a".to_owned()), ..TraceFilter::default() }).unwrap();
        let mut reading = tracer.subscribe(TraceFilter::default()).unwrap();
        for _ in 0..VIEWER_QUEUE_LEN + 5 {
            tracer.publish(traced_request("a"));
            tracer.publish(traced_request("b"));
            assert_eq!((reading.receive_batch().await.len(), reading.take_lost_count()), (2, 0));
        }
        assert_eq!(
            (stalled.receive_batch().await.len(), stalled.take_lost_count(), stalled.take_lost_count()),
            (VIEWER_QUEUE_LEN, 5, 0)
        );
    }

    #[test]
    fn viewers_are_limited_and_tracing_stops_with_the_last() {
        let tracer = RequestTracer::default();
        assert!(!tracer.is_active());
        let mut viewers: Vec<_> = (0..MAX_VIEWERS).map(|_| tracer.subscribe(TraceFilter::default()).unwrap()).collect();
        assert_eq!(tracer.subscribe(TraceFilter::default()).err().unwrap().code, Code::SlowDown);
        viewers.truncate(1);
        drop(tracer.subscribe(TraceFilter::default()).unwrap());
        assert!(tracer.is_active());
        viewers.clear();
        assert!(!tracer.is_active());
    }
}
