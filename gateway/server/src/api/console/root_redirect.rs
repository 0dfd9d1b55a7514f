//! Redirects a browser from the root of the S3 endpoint to the console. The request would otherwise be an anonymous
//! ListBuckets, which is always denied.

use std::net::{IpAddr, SocketAddr};

use axum::body::Body;
use cairn_gateway_protocol::origin::RemotePeer;
use http::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, LOCATION, USER_AGENT};
use http::uri::Authority;
use http::{HeaderName, Method, Response, StatusCode, request};

use super::login::CONSOLE_ROOT;
use crate::api::incoming::IncomingRequest;
use crate::state::PortRole;

/// Returns the redirect for a request without a bucket, if it comes from a browser that can reach the console.
pub(in crate::api) fn redirect_from_root(incoming: &IncomingRequest, host: &str) -> Option<Response<Body>> {
    let IncomingRequest { exchange, head, target, .. } = incoming;
    if !target.bucket.is_empty() || !exchange.server.gateway.settings().console || !is_navigation(head) {
        return None;
    }
    let location = match exchange.server.port {
        PortRole::S3(console) => {
            // Both ports have the same TLS settings.
            let scheme = if head.extensions.get::<RemotePeer>()?.secure { "https" } else { "http" };
            format!("{scheme}://{}{CONSOLE_ROOT}", console_authority(host, console?)?)
        }
        PortRole::Both | PortRole::Console(_) => CONSOLE_ROOT.to_owned(),
    };
    exchange.set_operation_name("Console");
    // No cache may give this response to an S3 client, or to a browser that used another host name.
    let response = Response::builder().status(StatusCode::SEE_OTHER).header(CACHE_CONTROL, "no-store");
    response.header(LOCATION, location).body(Body::empty()).ok()
}

/// Returns whether a browser is opening `/` as a page. `Accept` alone does not show that, because Java's HTTP client
/// also lists `text/html`.
fn is_navigation(head: &request::Parts) -> bool {
    let text = |name: HeaderName| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    matches!(head.method, Method::GET | Method::HEAD)
        && head.uri.path() == "/"
        && head.uri.query().is_none_or(str::is_empty)
        && !head.headers.contains_key(AUTHORIZATION)
        && text(ACCEPT).contains("text/html")
        && text(USER_AGENT).starts_with("Mozilla/")
}

/// Returns the host that the browser addressed with the console's port, so that the redirect never leads to another
/// host. Returns `None` if `host` is malformed, or if the console evidently does not listen there.
fn console_authority(host: &str, console: SocketAddr) -> Option<String> {
    let authority: Authority = host.parse().ok()?;
    let name = authority.host();
    let address = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name).parse::<IpAddr>();
    let is_reachable = match address {
        Ok(address) => console.ip().is_unspecified() || console.ip() == address,
        Err(_) if name.is_empty() || name.contains(['[', ']']) => false,
        Err(_) => !console.ip().is_loopback() || name.eq_ignore_ascii_case("localhost"),
    };
    is_reachable.then(|| format!("{name}:{}", console.port()))
}
