//! The web console under `/_cairn/console`: its login and its layers. The pages are in `cairn-gateway-console`.
//!
//! User content is never rendered as markup. Objects served from the same host are sandboxed so that they do not share
//! the console's origin ([`sandbox`]).

mod cookies;
mod login;
mod oidc;
mod root_redirect;
mod session;

use std::sync::LazyLock;

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use cairn_gateway_console as console;
use cairn_gateway_console::language::{self, Language};
use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::{NOT_READ, READ, Router, into_reply};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Target;
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use tower_http::set_header::response::SetMultipleResponseHeadersLayer;

pub(super) use self::root_redirect::redirect_from_root;
use super::incoming::{Incoming, own_path};
use crate::exchange::Exchange;

/// A layer applies to the routes above it.
static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let headers =
        HEADERS.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)).into());
    console::routes()
        .layer(from_fn(session::require_login))
        .route(NOT_READ, "login", login::log_in)
        .route(NOT_READ, "logout", session::log_out)
        .route(NOT_READ, "oidc", oidc::begin)
        .route(READ, "oidc", oidc::finish)
        .layer(from_fn(session::require_same_origin))
        .route(READ, "assets/{*name}", async |Path([name]), headers: HeaderMap| console::asset(&name, &headers))
        .route(READ, "language/{*tag}", async |Path([tag]), headers: HeaderMap| language::switch(&tag, &headers))
        .layer(from_fn(localize))
        .layer(SetMultipleResponseHeadersLayer::if_not_present(headers.collect()))
        .build()
});

/// Content security policy for objects that a browser renders: allows everything except acting as this origin.
static SANDBOX_POLICY: HeaderValue = HeaderValue::from_static(
    "sandbox allow-downloads allow-forms allow-modals allow-popups allow-popups-to-escape-sandbox allow-scripts",
);

/// Default headers of every console response. A handler may override them.
const HEADERS: &[(&str, &str)] = &[
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ("cache-control", "no-store"),
    // With `no-referrer`, browsers would withhold the origin as well.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Returns the request's path relative to the console, or `None` if the request is not for the console.
pub(super) fn path(target: &Target) -> Option<&str> {
    let rest = own_path(target)?.strip_prefix("console")?;
    if rest.is_empty() { Some("") } else { rest.strip_prefix('/') }
}

pub(super) fn respond(incoming: Incoming) -> BoxFuture<'static, Reply> {
    incoming.exchange.set_operation("Console");
    let path = path(&incoming.target).unwrap_or_default().to_owned();
    incoming.route(&ROUTER, &path)
}

/// Handles a request to the console's own port that is not for the console.
pub(super) fn refuse_other_apis(Incoming { exchange, head, .. }: &Incoming) -> Reply {
    exchange.set_operation("Console");
    if head.uri.path() == "/" && !head.headers.contains_key(AUTHORIZATION) {
        return login::redirect(login::HOME);
    }
    Err(S3Error::with(Code::InvalidRequest, "This port serves the console only. Send S3 requests to the S3 port."))
}

/// Runs a request in the browser's language, and shows an error as a page unless a script made the request.
async fn localize(exchange: Exchange, request: Request, next: Next) -> Reply {
    let wants_page = request.headers().get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    let language = Language::of(request.headers());
    let respond = async move {
        match into_reply(next.run(request).await) {
            Err(error) if wants_page => {
                exchange.trail().failed_on_page(&error);
                Ok(console::problem(&error))
            }
            reply => reply,
        }
    };
    language.scope(respond).await
}

/// Sandboxes an object that a browser may render as a page. Otherwise a script in any user's object could act as the
/// logged-in console user who views it. PDFs are exempt, because PDF viewers give them no origin and fail inside a
/// sandbox.
pub(super) fn sandbox(response: &mut Response<Body>) {
    let headers = response.headers_mut();
    let is_pdf = headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().eq_ignore_ascii_case(b"application/pdf"));
    if !is_pdf {
        headers.insert(CONTENT_SECURITY_POLICY, SANDBOX_POLICY.clone());
    }
}

#[test]
fn objects_other_than_pdfs_are_sandboxed() {
    let policy = |kind: &'static str| {
        let mut response = Response::new(Body::empty());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        sandbox(&mut response);
        response.headers().get(CONTENT_SECURITY_POLICY).map(|policy| policy.to_str().unwrap().to_owned())
    };
    for kind in ["text/html", "image/svg+xml", "text/xml", "application/pdf, text/html", "application/pdf;a", ""] {
        let policy = policy(kind).unwrap();
        assert!(policy.starts_with("sandbox") && !policy.contains("allow-same-origin"), "{kind}");
    }
    assert_eq!(policy("application/pdf"), None);
}
