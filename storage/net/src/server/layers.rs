//! The layers around every internal route: a span with the client's request id, a log line, and recovery from panics.

use std::any::Any;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use parking_lot::Mutex;
use tower::ServiceBuilder;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::trace::TraceLayer;
use tracing::Span;

use super::reply::RpcRejection;
use crate::wire::{message, request_id};

/// The time to a response from which a node warns about its work for a client's request.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_secs(1);
/// The shortest time between two such warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn with_common_layers<S: Clone + Send + Sync + 'static>(routes: Router<S>) -> Router<S> {
    let trace = TraceLayer::new_for_http().make_span_with(request_span).on_response(log_response);
    routes.layer(
        ServiceBuilder::new()
            .layer(trace.on_request(()).on_body_chunk(()).on_eos(()).on_failure(()))
            .layer(CatchPanicLayer::custom(panic_response))
            // `admission` limits each body as it charges its memory. axum's 2 MiB would reject large Raft messages.
            .layer(DefaultBodyLimit::disable()),
    )
}

/// Returns the span of a request that serves a client. Heartbeats, Raft messages and repairs have none.
fn request_span(request: &Request) -> Span {
    request_id::from_headers(request.headers())
        .map_or_else(Span::none, |id| tracing::error_span!("request", request_id = %id, path = request.uri().path()))
}

fn log_response<B>(response: &Response<B>, latency: Duration, span: &Span) {
    if span.is_none() {
        return;
    }
    let status = response.status().as_u16();
    let duration_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
    let error = || response.headers().get(message::ERROR_HEADER)?.to_str().ok();
    if (latency >= SLOW_REQUEST_THRESHOLD || response.status().is_server_error()) && claim_rate_limited_warning() {
        tracing::warn!(status, error = error(), duration_us, "an internal request was slow or failed");
    } else {
        tracing::debug!(status, error = error(), duration_us, "internal request");
    }
}

fn claim_rate_limited_warning() -> bool {
    static LAST_WARNING: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST_WARNING.lock();
    last.take_if(|at| at.elapsed() >= WARNING_INTERVAL);
    let is_due = last.is_none();
    last.get_or_insert_with(Instant::now);
    is_due
}

/// Reports a panic like a lost connection, so that the caller tries another node.
fn panic_response(_: Box<dyn Any + Send>) -> Response {
    tracing::error!("an internal request panicked");
    RpcRejection::new(StatusCode::INTERNAL_SERVER_ERROR, "unavailable", "the request panicked").into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::get;
    use cairn_storage_api::client::{DiskError, ServiceError};
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn a_panic_makes_the_node_unavailable_for_that_request() {
        async fn panics() {
            panic!("on purpose");
        }
        let router = with_common_layers(Router::new().route("/", get(panics)));
        let response = router.oneshot(Request::new(Body::empty())).await.unwrap();
        let code = response.headers()[message::ERROR_HEADER].to_str().unwrap();
        assert!(matches!(message::decode_service_error(code, String::new()), ServiceError::Unavailable));
        assert!(matches!(message::decode_disk_error(code, String::new()), DiskError::Unavailable(_)));
    }
}
