//! Response body wrapper. Counts bytes, and records logs and metrics when the body ends or the client disconnects.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_core::audit::ResponseSummary;
use cairn_gateway_core::trace::EndlessResponse;
use cairn_gateway_data::ResponseReservation;
use cairn_gateway_protocol::operation::Operation;
use cairn_storage_base::request_context::{PhaseTimer, RequestId, WaitPhase};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use metrics::{Counter, Gauge, Histogram};

use crate::access_log::AccessLogEntry;
use crate::exchange::{Exchange, outcome};

// Looked up once rather than for each request: the recorder is installed before the first one.
static IN_FLIGHT_GAUGE: LazyLock<Gauge> = LazyLock::new(|| metrics::gauge!("cairn_s3_requests_in_flight"));
static RECEIVED_BYTES: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("cairn_s3_received_bytes_total"));
static SENT_BYTES: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("cairn_s3_sent_bytes_total"));
thread_local! {
    static REQUEST_METRICS: RefCell<RequestMetrics> = RefCell::default();
}

/// Request counters and latency histograms, by status and operation.
type RequestMetrics = BTreeMap<(u16, &'static str), (Counter, Histogram)>;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amz-request-id");
const VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");

/// The body type of every response.
pub struct OutboundBody {
    inner: axum::body::Body,
    status: StatusCode,
    sent_bytes: u64,
    /// Why producing the rest of the body failed, which aborts the connection.
    failure: Option<String>,
    has_ended: bool,
    is_endless: bool,
    /// Memory reserved from the response budget for an in-memory body, held until the client has received it.
    reservation: Option<ResponseReservation>,
    /// Runs from one frame until the connection requests the next.
    waiting_for_client: PhaseTimer,
    /// `None` for a response from before the process had a gateway.
    exchange: Option<Exchange>,
    _in_flight: InFlightGuard,
}

/// Records the response's status, version and object size in the request's access log entry.
fn record_response_in_log(
    entry: &mut AccessLogEntry,
    status: StatusCode,
    headers: &HeaderMap,
    received: u64,
    elapsed: Duration,
) {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let is_success = status.is_success();
    let outcome = &mut entry.ended;
    outcome.status = Some(status.as_u16());
    outcome.turn_around_ms = milliseconds(elapsed);
    outcome.version = text(VERSION_ID).map(str::to_owned);
    outcome.object_len = match entry.seen.row.operation {
        Operation::PutObject | Operation::PostObject | Operation::UploadPart if is_success => Some(received),
        Operation::GetObject | Operation::HeadObject if is_success => {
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
pub(super) struct InFlightGuard(());

impl InFlightGuard {
    pub(super) fn new() -> Self {
        IN_FLIGHT_GAUGE.increment(1.0);
        Self(())
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        IN_FLIGHT_GAUGE.decrement(1.0);
    }
}

impl OutboundBody {
    /// Gives a response its request id, and a body that logs the request when it ends.
    pub(super) fn wrap_with_logging(
        mut response: Response<axum::body::Body>,
        exchange: Exchange,
        in_flight: InFlightGuard,
    ) -> Response<Self> {
        if let Ok(id) = HeaderValue::from_str(exchange.request_id()) {
            response.headers_mut().insert(REQUEST_ID, id);
        }
        let status = response.status();
        let mut facts = exchange.lock_facts();
        facts.trail.record_version_id(response.headers().get(VERSION_ID));
        let received = facts.received_bytes;
        let reservation = facts.reservation.take();
        if let Some(entry) = &mut facts.access_log {
            record_response_in_log(entry, status, response.headers(), received, exchange.started.elapsed());
        }
        drop(facts);
        let is_endless = response.extensions().get::<EndlessResponse>().is_some();
        response.map(|inner| Self {
            inner,
            status,
            sent_bytes: 0,
            failure: None,
            has_ended: false,
            is_endless,
            reservation,
            waiting_for_client: PhaseTimer::default(),
            exchange: Some(exchange),
            _in_flight: in_flight,
        })
    }

    /// Like [`Self::wrap_with_logging`], for a request that no gateway has seen.
    pub(crate) fn wrap_unlogged(mut response: Response<axum::body::Body>, id: RequestId) -> Response<Self> {
        if let Ok(id) = HeaderValue::from_str(id.as_str()) {
            response.headers_mut().insert(REQUEST_ID, id);
        }
        let status = response.status();
        response.map(|inner| Self {
            inner,
            status,
            sent_bytes: 0,
            failure: None,
            has_ended: false,
            is_endless: false,
            reservation: None,
            waiting_for_client: PhaseTimer::default(),
            exchange: None,
            _in_flight: InFlightGuard::new(),
        })
    }
}

impl Body for OutboundBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some(exchange) = &this.exchange else { return Pin::new(&mut this.inner).poll_frame(cx) };
        // An endless response lasts as long as its client wants.
        this.waiting_for_client =
            if this.is_endless { exchange.context.start_timer(WaitPhase::Client) } else { PhaseTimer::default() };
        let frame = ready!(exchange.context.enter(|| Pin::new(&mut this.inner).poll_frame(cx)));
        this.waiting_for_client = exchange.context.start_timer(WaitPhase::Client);
        this.has_ended |= frame.is_none();
        Poll::Ready(frame.map(|frame| {
            let frame = frame.inspect_err(|error| this.failure = Some(error.to_string()))?;
            this.sent_bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
            Ok(frame.map_data(|data| match this.reservation.take() {
                Some(reservation) => reservation.attach_to(data),
                None => data,
            }))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for OutboundBody {
    fn drop(&mut self) {
        let Some(exchange) = &self.exchange else { return };
        let elapsed = exchange.started.elapsed();
        let mut facts = exchange.lock_facts();
        if let Some(entry) = &mut facts.access_log {
            (entry.ended.sent, entry.ended.total_ms) = (self.sent_bytes, milliseconds(elapsed));
        }
        let operation = facts.operation;
        let status = self.status.as_u16();
        let received = facts.received_bytes;
        let sent = self.sent_bytes;
        let is_whole = self.has_ended || self.inner.is_end_stream();
        facts.trail.record_response(&ResponseSummary { operation, status, received, sent, is_whole });
        // The duration of a trace or an event listener is its client's choice, not a latency.
        let latency = (!self.is_endless).then_some(elapsed);
        record_request_metrics(operation, status, latency);
        outcome::record_outcome_in_server_health(exchange, &facts, self.failure.is_some());
        RECEIVED_BYTES.increment(received);
        SENT_BYTES.increment(sent);
        if let Some(latency) = latency {
            cairn_gateway_core::traffic::record_request(operation, status, received, sent, latency);
        }
        tracing::debug!(
            request_id = exchange.request_id(),
            operation,
            bucket = facts.bucket,
            status,
            received,
            sent,
            duration_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX),
            failed = self.failure.is_some(),
            "request"
        );
        facts.interruption = match self.failure.take() {
            Some(failure) => Some(format!("the response was aborted: {failure}")),
            None => (!is_whole && !self.is_endless).then(|| "the connection ended during the response".to_owned()),
        };
    }
}

fn record_request_metrics(operation: &'static str, status: u16, latency: Option<Duration>) {
    REQUEST_METRICS.with_borrow_mut(|metrics| {
        let (requests, seconds) = metrics.entry((status, operation)).or_insert_with(|| {
            (
                metrics::counter!("cairn_s3_requests_total", "operation" => operation, "status" => status.to_string()),
                metrics::histogram!("cairn_s3_request_seconds", "operation" => operation),
            )
        });
        requests.increment(1);
        if let Some(latency) = latency {
            seconds.record(latency);
        }
    });
}
