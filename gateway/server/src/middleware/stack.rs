//! The layers that every request passes, from the outermost to the innermost.
//!
//! Two jobs are not left to tower-http, because S3 needs them done otherwise. Its request ids are taken from, or added
//! to, the request's headers, which are the client's to choose and sign. Its body limit responds before authorization,
//! and not with an S3 error. Here the id comes with the [`Exchange`], and each operation limits its body.

use axum::body::Body;
use axum::extract::Request;
use cairn_gateway_core::routing::RouteService;
use http::header::{AUTHORIZATION, COOKIE, SERVER};
use http::{HeaderName, HeaderValue, Response};
use tower::ServiceBuilder;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::sensitive_headers::SetSensitiveRequestHeadersLayer;
use tower_http::set_header::SetResponseHeaderLayer;
use tower_http::trace::TraceLayer;
use tower_http::validate_request::ValidateRequestHeaderLayer;
use tracing::Span;

use super::around::around_layer;
use super::{head_limits, inbound, responses};
use crate::api;
use crate::exchange::Exchange;
use crate::state::ServerState;

const HOST_ID: HeaderName = HeaderName::from_static("x-amz-id-2");

/// The headers whose values no `Debug` output shows.
const SECRET_HEADERS: [HeaderName; 5] = [
    AUTHORIZATION,
    COOKIE,
    HeaderName::from_static("x-amz-security-token"),
    HeaderName::from_static("x-amz-server-side-encryption-customer-key"),
    HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-key"),
];

pub(super) fn build_stack(state: &ServerState) -> RouteService {
    // `Outbound` logs the request, once its response has ended.
    let trace = TraceLayer::new_for_http().on_request(()).on_response(()).on_body_chunk(()).on_eos(()).on_failure(());
    let stack = ServiceBuilder::new()
        .map_response(|response: Response<_>| response.map(Body::new))
        .layer(trace.make_span_with(request_span))
        .layer(SetResponseHeaderLayer::overriding(SERVER, HeaderValue::from_static("Cairn")))
        .layer(SetResponseHeaderLayer::overriding(HOST_ID, HeaderValue::from_str(&state.host_id).ok()))
        .layer(around_layer(inbound::pace_and_drain))
        .layer(around_layer(responses::add_cors_headers))
        .layer(around_layer(responses::reserve_memory_and_finalize_reply))
        .map_response(|response: Response<_>| response.map(Body::new))
        .layer(CatchPanicLayer::custom(responses::log_panic_and_respond))
        .layer(ValidateRequestHeaderLayer::custom(head_limits::HeadLimits))
        .layer(SetSensitiveRequestHeadersLayer::new(SECRET_HEADERS))
        .service_fn(api::handle);
    RouteService::new(stack)
}

/// The span has only the id. tower-http's default has the URI, which may be a signed URL.
fn request_span(request: &Request) -> Span {
    request.extensions().get::<Exchange>().map_or_else(Span::none, |exchange| exchange.context.id.span())
}
