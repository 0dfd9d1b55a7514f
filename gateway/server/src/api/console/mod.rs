//! The web console under `/_cairn/console`: its login and its layers. The pages are in `cairn-gateway-console`.
//!
//! User content is never rendered as markup. Objects served from the same host are sandboxed so that they do not share
//! the console's origin ([`add_sandbox_policy_unless_pdf`]).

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
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::{ApiRouter, NON_READ_METHODS, READ_METHODS, into_handler_result};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestTarget;
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use tower_http::set_header::response::SetMultipleResponseHeadersLayer;

pub(super) use self::root_redirect::redirect_from_root;
use super::incoming::{IncomingRequest, cairn_api_path};
use crate::exchange::Exchange;

/// A layer applies to the routes above it.
static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| {
    let headers = DEFAULT_HEADERS
        .iter()
        .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)).into());
    console::routes()
        .layer(from_fn(session::require_login))
        .route(NON_READ_METHODS, "login", login::log_in)
        .route(NON_READ_METHODS, "logout", session::log_out)
        .route(NON_READ_METHODS, "oidc", oidc::begin_oidc_login)
        .route(READ_METHODS, "oidc", oidc::finish_oidc_login)
        .layer(from_fn(session::require_same_origin_for_writes))
        .route(READ_METHODS, "assets/{*name}", async |PathParams([name]), headers: HeaderMap| {
            console::serve_asset(&name, &headers)
        })
        .route(READ_METHODS, "language/{*tag}", async |PathParams([tag]), headers: HeaderMap| {
            language::switch_language(&tag, &headers)
        })
        .layer(from_fn(run_localized_with_error_page))
        .layer(SetMultipleResponseHeadersLayer::if_not_present(headers.collect()))
        .build()
});

/// Content security policy for objects that a browser renders: allows everything except acting as this origin.
static SANDBOX_POLICY: HeaderValue = HeaderValue::from_static(
    "sandbox allow-downloads allow-forms allow-modals allow-popups allow-popups-to-escape-sandbox allow-scripts",
);

/// Default headers of every console response. A handler may override them.
const DEFAULT_HEADERS: &[(&str, &str)] = &[
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ("cache-control", "no-store"),
    // With `no-referrer`, browsers would withhold the origin as well.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Returns the request's path relative to the console, or `None` if the request is not for the console.
pub(super) fn console_path(target: &RequestTarget) -> Option<&str> {
    let rest = cairn_api_path(target)?.strip_prefix("console")?;
    if rest.is_empty() { Some("") } else { rest.strip_prefix('/') }
}

pub(super) fn handle(incoming: IncomingRequest) -> BoxFuture<'static, HandlerResult> {
    incoming.exchange.set_operation_name("Console");
    let path = console_path(&incoming.target).unwrap_or_default().to_owned();
    incoming.route_to(&ROUTER, &path)
}

/// Handles a request to the console's own port that is not for the console.
pub(super) fn redirect_to_console_or_refuse(IncomingRequest { exchange, head, .. }: &IncomingRequest) -> HandlerResult {
    exchange.set_operation_name("Console");
    if head.uri.path() == "/" && !head.headers.contains_key(AUTHORIZATION) {
        return login::redirect_to(login::CONSOLE_ROOT);
    }
    Err(S3Error::with_message(
        Code::InvalidRequest,
        "This port serves the console only. Send S3 requests to the S3 port.",
    ))
}

/// Runs a request in the browser's language, and shows an error as a page unless a script made the request.
async fn run_localized_with_error_page(exchange: Exchange, request: Request, next: Next) -> HandlerResult {
    let wants_page = request.headers().get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    let language = Language::from_headers(request.headers());
    let respond = async move {
        match into_handler_result(next.run(request).await) {
            Err(error) if wants_page => {
                exchange.trail().record_page_error(&error);
                Ok(console::render_error_page(&error))
            }
            reply => reply,
        }
    };
    language.scope(respond).await
}

/// Sandboxes an object that a browser may render as a page. Otherwise a script in any user's object could act as the
/// logged-in console user who views it. PDFs are exempt, because PDF viewers give them no origin and fail inside a
/// sandbox.
pub(super) fn add_sandbox_policy_unless_pdf(response: &mut Response<Body>) {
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
        add_sandbox_policy_unless_pdf(&mut response);
        response.headers().get(CONTENT_SECURITY_POLICY).map(|policy| policy.to_str().unwrap().to_owned())
    };
    for kind in ["text/html", "image/svg+xml", "text/xml", "application/pdf, text/html", "application/pdf;a", ""] {
        let policy = policy(kind).unwrap();
        assert!(policy.starts_with("sandbox") && !policy.contains("allow-same-origin"), "{kind}");
    }
    assert_eq!(policy("application/pdf"), None);
}
