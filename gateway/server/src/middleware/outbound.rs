//! Response body wrapper. Counts bytes, and records logs and metrics when the body ends or the client disconnects.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_gateway_core::audit::{End, Trail};
use cairn_gateway_data::ResponseReservation;
use cairn_gateway_protocol::operation::Operation;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http::{HeaderMap, HeaderName, StatusCode};
use http_body::{Body, Frame, SizeHint};
use metrics::{Counter, Gauge, Histogram};

use crate::access_log::Entry;

// Looked up once rather than for each request: the recorder is installed before the first one.
static IN_FLIGHT: LazyLock<Gauge> = LazyLock::new(|| metrics::gauge!("cairn_s3_requests_in_flight"));
static RECEIVED: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("cairn_s3_received_bytes_total"));
static SENT: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("cairn_s3_sent_bytes_total"));
thread_local! {
    static REQUEST_METRICS: RefCell<RequestMetrics> = RefCell::default();
}

/// Request counters and latency histograms, by status and operation.
type RequestMetrics = BTreeMap<(u16, &'static str), (Counter, Histogram)>;

/// The body type of every response.
pub struct Outbound {
    inner: axum::body::Body,
    sent: u64,
    failed: bool,
    ended: bool,
    /// Memory reserved from the response budget for an in-memory body, held until the client has received it.
    room: Option<ResponseReservation>,
    account: RequestRecord,
}

/// The facts about a request that are known when its response starts. They are written to logs and metrics when the
/// response ends.
pub(super) struct RequestRecord {
    pub(super) id: Arc<str>,
    pub(super) operation: &'static str,
    pub(super) bucket: String,
    pub(super) status: StatusCode,
    /// Request body bytes received.
    pub(super) received: u64,
    pub(super) started: Instant,
    pub(super) trail: Trail,
    pub(super) entry: Option<Box<Entry>>,
    pub(super) _in_flight: InFlight,
}

/// Records the response's status, version and object size in the request's access log entry.
pub(super) fn note(entry: &mut Entry, status: StatusCode, headers: &HeaderMap, received: u64, elapsed: Duration) {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let is_good = status.is_success();
    let ended = &mut entry.ended;
    ended.status = Some(status.as_u16());
    ended.turn_around_ms = milliseconds(elapsed);
    ended.version = text(HeaderName::from_static("x-amz-version-id")).map(str::to_owned);
    ended.object_len = match entry.seen.row.operation {
        Operation::PutObject | Operation::PostObject | Operation::UploadPart if is_good => Some(received),
        Operation::GetObject | Operation::HeadObject if is_good => {
            // For a range request, log the size of the whole object.
            let total = text(CONTENT_RANGE).and_then(|range| range.rsplit_once('/')).map(|(_, total)| total);
            total.or(text(CONTENT_LENGTH)).and_then(|len| len.parse().ok())
        }
        _ => None,
    };
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Guard that counts one request in the in-flight gauge.
pub(super) struct InFlight(());

impl InFlight {
    pub(super) fn new() -> Self {
        IN_FLIGHT.increment(1.0);
        Self(())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        IN_FLIGHT.decrement(1.0);
    }
}

impl Outbound {
    pub(super) fn new(inner: axum::body::Body, room: Option<ResponseReservation>, account: RequestRecord) -> Self {
        Self { inner, sent: 0, failed: false, ended: false, room, account }
    }
}

impl Body for Outbound {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match Pin::new(&mut self.inner).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                self.sent += frame.data_ref().map_or(0, |data| data.len() as u64);
                let held = frame.map_data(|data| match self.room.take() {
                    Some(room) => room.hold(data),
                    None => data,
                });
                Poll::Ready(Some(Ok(held)))
            }
            Poll::Ready(Some(Err(error))) => {
                self.failed = true;
                Poll::Ready(Some(Err(error)))
            }
            other => {
                self.ended |= other.is_ready();
                other
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for Outbound {
    fn drop(&mut self) {
        let elapsed = self.account.started.elapsed();
        if let Some(mut entry) = self.account.entry.take() {
            (entry.ended.sent, entry.ended.total_ms) = (self.sent, milliseconds(elapsed));
        }
        let account = &self.account;
        let status = account.status.as_u16();
        account.trail.ended(&End {
            operation: account.operation,
            status,
            received: account.received,
            sent: self.sent,
            is_whole: self.ended || self.inner.is_end_stream(),
        });
        count(account.operation, status, elapsed);
        RECEIVED.increment(account.received);
        SENT.increment(self.sent);
        cairn_gateway_core::traffic::count(account.operation, status, (account.received, self.sent), elapsed);
        tracing::debug!(
            request_id = &*account.id,
            operation = account.operation,
            bucket = account.bucket,
            status,
            received = account.received,
            sent = self.sent,
            duration_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX),
            // True if producing the rest of the body failed and the connection was aborted.
            failed = self.failed,
            "request"
        );
    }
}

fn count(operation: &'static str, status: u16, elapsed: Duration) {
    REQUEST_METRICS.with_borrow_mut(|answers| {
        let (requests, seconds) = answers.entry((status, operation)).or_insert_with(|| {
            (
                metrics::counter!("cairn_s3_requests_total", "operation" => operation, "status" => status.to_string()),
                metrics::histogram!("cairn_s3_request_seconds", "operation" => operation),
            )
        });
        requests.increment(1);
        seconds.record(elapsed);
    });
}
