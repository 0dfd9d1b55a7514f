//! The health checks, on Cairn's paths and on MinIO's. They need no signature.

use std::sync::LazyLock;

use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::{ApiRouter, READ_METHODS, RouterBuilder};
use cairn_gateway_protocol::operation::RequestTarget;
use futures::future::BoxFuture;
use http::{HeaderName, Method, StatusCode, header, request};

use super::incoming::IncomingRequest;
use crate::exchange::Exchange;
use crate::state::PortRole;

const LIVENESS_PATHS: &[&str] = &["health/live"];
const READINESS_PATHS: &[&str] = &["health/ready", "health/cluster", "health/cluster/read"];

static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| {
    let routes = LIVENESS_PATHS
        .iter()
        .fold(RouterBuilder::default(), |routes, path| routes.route(READ_METHODS, path, handle_liveness));
    READINESS_PATHS.iter().fold(routes, |routes, path| routes.route(READ_METHODS, path, handle_readiness)).build()
});

pub(super) fn is_health_request(head: &request::Parts, target: &RequestTarget) -> bool {
    let path = target.key.as_str();
    let is_check = match target.bucket.as_str() {
        "_cairn" => path == LIVENESS_PATHS[0] || path == READINESS_PATHS[0],
        // `minio` is also a valid bucket name, whose requests are signed or have parameters.
        "minio" if target.query.0.is_empty() && !head.headers.contains_key(header::AUTHORIZATION) => {
            LIVENESS_PATHS.contains(&path) || READINESS_PATHS.contains(&path)
        }
        _ => false,
    };
    is_check && !target.virtual_host && matches!(head.method, Method::GET | Method::HEAD)
}

/// Whether a request that this API [`is_health_request`] is the liveness check.
pub(super) fn is_liveness(target: &RequestTarget) -> bool {
    LIVENESS_PATHS.contains(&target.key.as_str())
}

pub(super) fn handle(incoming: IncomingRequest) -> BoxFuture<'static, HandlerResult> {
    let is_console_port = matches!(incoming.exchange.server.port, PortRole::Console(_));
    incoming.exchange.set_operation_name(if is_console_port { "Console" } else { "Own" });
    incoming.exchange.trail().suppress_line();
    let path = incoming.target.key.clone();
    incoming.route_to(&ROUTER, &path)
}

type TextResponse = (StatusCode, [(HeaderName, &'static str); 1], &'static str);

fn text_response(status: StatusCode, text: &'static str) -> TextResponse {
    (status, [(header::CONTENT_TYPE, "text/plain")], text)
}

async fn handle_liveness() -> TextResponse {
    text_response(StatusCode::OK, "live\n")
}

async fn handle_readiness(exchange: Exchange) -> TextResponse {
    match exchange.server.readiness.check_ready_cached().await && !exchange.server.gateway.lacks_all_user_master_keys()
    {
        true => text_response(StatusCode::OK, "ready\n"),
        false => text_response(StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    }
}
