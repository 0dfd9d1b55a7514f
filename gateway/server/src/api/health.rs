//! The health checks, on Cairn's paths and on MinIO's. They need no signature.

use std::sync::LazyLock;

use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::{READ, Router, Routes};
use cairn_gateway_protocol::operation::Target;
use futures::future::BoxFuture;
use http::{HeaderName, Method, StatusCode, header, request};

use super::incoming::Incoming;
use crate::exchange::Exchange;
use crate::state::Port;

const LIVE: &[&str] = &["health/live"];
const READY: &[&str] = &["health/ready", "health/cluster", "health/cluster/read"];

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let routes = LIVE.iter().fold(Routes::default(), |routes, path| routes.route(READ, path, live));
    READY.iter().fold(routes, |routes, path| routes.route(READ, path, ready)).build()
});

pub(super) fn handles(head: &request::Parts, target: &Target) -> bool {
    let path = target.key.as_str();
    let is_check = match target.bucket.as_str() {
        "_cairn" => path == LIVE[0] || path == READY[0],
        // `minio` is also a valid bucket name, whose requests are signed or have parameters.
        "minio" if target.query.0.is_empty() && !head.headers.contains_key(header::AUTHORIZATION) => {
            LIVE.contains(&path) || READY.contains(&path)
        }
        _ => false,
    };
    is_check && !target.virtual_host && matches!(head.method, Method::GET | Method::HEAD)
}

/// Whether a request that this API [`handles`] is the liveness check.
pub(super) fn is_liveness(target: &Target) -> bool {
    LIVE.contains(&target.key.as_str())
}

pub(super) fn respond(incoming: Incoming) -> BoxFuture<'static, Reply> {
    let is_console_port = matches!(incoming.exchange.server.port, Port::Console(_));
    incoming.exchange.set_operation(if is_console_port { "Console" } else { "Own" });
    incoming.exchange.trail().forget();
    let path = incoming.target.key.clone();
    incoming.route(&ROUTER, &path)
}

type Plain = (StatusCode, [(HeaderName, &'static str); 1], &'static str);

fn plain(status: StatusCode, text: &'static str) -> Plain {
    (status, [(header::CONTENT_TYPE, "text/plain")], text)
}

async fn live() -> Plain {
    plain(StatusCode::OK, "live\n")
}

async fn ready(exchange: Exchange) -> Plain {
    match exchange.server.ready.get().await && !exchange.server.gateway.is_locked_out() {
        true => plain(StatusCode::OK, "ready\n"),
        false => plain(StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    }
}
