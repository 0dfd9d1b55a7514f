//! The layers that admit a browser's requests to the console's pages.
//!
//! A browser attaches the login cookie no matter which site triggered the request. A state-changing request must
//! therefore come from a page of this host: browsers report that in the `Origin` header, which pages cannot set. After
//! login the request must also carry the login's CSRF token.

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use cairn_gateway_console::language::t;
use cairn_gateway_console::{self as console, ConsoleRequest};
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::identity::{Caller, Identity};
use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::extract::Once;
use cairn_gateway_iam::sts::{Login, record_rejection};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::header::{HOST, ORIGIN};
use http::{HeaderMap, HeaderValue, Method, StatusCode, request};

use super::cookies::{clear_login, is_secure, sealed_logins};
use super::login::{HOME, redirect};
use crate::api::authenticate;
use crate::api::incoming::Incoming;
use crate::exchange::Exchange;
use crate::state::{Port, ServerState};

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

pub(super) async fn require_same_origin(exchange: Exchange, request: Request, next: Next) -> Reply {
    let (head, body) = request.into_parts();
    if !is_read(&head.method) {
        check_origin(&head.headers, exchange.server.origin(&head).is_some_and(|origin| origin.secure))?;
    }
    Ok(next.run(Request::from_parts(head, body)).await)
}

/// Supplies the [`ConsoleRequest`] that pages extract, or shows the login page instead.
pub(super) async fn require_login(mut incoming: Incoming, next: Next) -> Reply {
    let Some(visit) = admit(&mut incoming).await? else { return login_page(&incoming) };
    let (token, operation) = (visit.login.csrf_token(), visit.operation());
    let Incoming { exchange, mut head, body, .. } = incoming;
    Once::insert(&mut head.extensions, visit);
    let response = console::CSRF_TOKEN.scope(token, next.run(Request::from_parts(head, body))).await;
    exchange.set_operation(operation());
    Ok(response)
}

pub(super) async fn log_out(mut incoming: Incoming) -> Reply {
    if let Some(visit) = admit(&mut incoming).await? {
        incoming.exchange.set_operation("ConsoleLogout");
        visit.login.end(&visit.gateway, &visit.caller);
    }
    clear_login(&incoming.exchange.server, &incoming.head, redirect(HOME)?)
}

/// Checks the login, the rate limit and the CSRF token. Returns `None` if the browser is not logged in.
async fn admit(Incoming { exchange, head, target, body }: &mut Incoming) -> Result<Option<ConsoleRequest>, S3Error> {
    let (server, trail) = (&exchange.server, exchange.trail());
    let Some((login, caller, access_key)) = find(server, head, &trail).await? else { return Ok(None) };
    trail.claimed(&access_key);
    trail.signed_by(&caller);
    authenticate::count(server, (&caller, &access_key), head)?;
    let page = (super::path(target).unwrap_or_default().to_owned(), target.query.clone());
    let user = (login, caller, s3_origin(server, head));
    let mut visit = ConsoleRequest::new(server.gateway.clone(), user, (exchange.id().into(), trail), head, page);
    if !is_read(&head.method) {
        check_token(&mut visit, head, body).await?;
    }
    Ok(Some(visit))
}

fn login_page(Incoming { exchange, head, target, .. }: &Incoming) -> Reply {
    if !is_read(&head.method) {
        return Err(S3Error::with(Code::AccessDenied, t("You are not logged in any more.")));
    }
    authenticate::count(&exchange.server, (&Identity::anonymous(), ""), head)?;
    let next = head.uri.path_and_query().map_or("", |next| next.as_str());
    let mut page = console::login(next, exchange.server.gateway.settings().oidc.as_ref(), None);
    // Opening the console's start page without being logged in is not an error.
    let is_start = matches!(super::path(target), Some("" | "login"));
    *page.status_mut() = if is_start { StatusCode::OK } else { StatusCode::FORBIDDEN };
    Ok(page)
}

/// Returns the request's valid login, if any, with its caller and access key. Without one, records a
/// login whose access key is disabled or has expired.
async fn find(
    server: &ServerState,
    head: &request::Parts,
    trail: &Trail,
) -> Result<Option<(Login, Caller, String)>, S3Error> {
    let keyring = &server.gateway.settings().keyring;
    let mut ended = None;
    for sealed in sealed_logins(server, head) {
        let Some(login) = Login::open(keyring, &sealed) else { continue };
        match login.find(&server.gateway).await? {
            Some((caller, access_key)) => return Ok(Some((login, caller, access_key))),
            None => ended = Some(login),
        }
    }
    if let Some(login) = ended.filter(|login| login.guest_name().is_none()) {
        let signer = login.signer(&server.gateway)?;
        if server.gateway.users().key_status(&signer.access_key).is_some_and(|status| status.problem.is_some()) {
            record_rejection(&signer, &server.gateway, trail);
        }
    }
    Ok(None)
}

/// Returns the scheme and host at which the browser can reach the S3 API. On the S3 port, it is empty for a
/// request without an `Origin` header.
fn s3_origin(server: &ServerState, head: &request::Parts) -> String {
    let own = head.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let beside = || {
        let Port::Console(port) = server.port else { return None };
        // A browser sends no `Origin` header with a GET.
        let scheme = if is_secure(server, head) { "https" } else { "http" };
        let host = head.headers.get(HOST)?.to_str().ok()?;
        let mut url = reqwest::Url::parse(&format!("{scheme}://{host}")).ok()?;
        url.set_port(Some(port)).ok()?;
        Some(url.origin().ascii_serialization())
    };
    server.gateway.settings().console_options.s3_url.clone().or_else(beside).unwrap_or_else(|| own.to_owned())
}

/// Verifies the CSRF token. Scripts send it in a header; otherwise the form is read from the body to find it.
///
/// # Errors
/// `AccessDenied` if the token is missing or belongs to another login.
async fn check_token(visit: &mut ConsoleRequest, head: &request::Parts, body: &mut Body) -> Result<(), S3Error> {
    let in_header = head.headers.get("x-csrf-token").map(HeaderValue::as_bytes);
    if in_header.is_none() && head.method == Method::POST {
        let body = std::mem::take(body);
        visit.form =
            console::read_form(&visit.gateway, &visit.caller, &head.headers, body, console::MAX_FORM_LEN).await?;
    }
    if visit.login.has_csrf_token(in_header.unwrap_or(visit.field("csrf").as_bytes())) {
        return Ok(());
    }
    Err(S3Error::with(Code::AccessDenied, t("This page belongs to another login. Reload it and try again.")))
}

/// Checks that the request comes from a page of this host. Over TLS, that page must have been loaded over TLS too.
///
/// # Errors
/// `AccessDenied` if it does not.
fn check_origin<'h>(headers: &'h HeaderMap, is_tls: bool) -> Result<(), S3Error> {
    let text = |value: Option<&'h HeaderValue>| value.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (origin, host) = (text(headers.get(ORIGIN)), text(headers.get(HOST)));
    let in_clear = origin.strip_prefix("http://").filter(|_| !is_tls);
    let authority = origin.strip_prefix("https://").or(in_clear);
    if !host.is_empty() && authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let problem = t(
        "The request does not come from a page of this host. A proxy in front of Cairn must forward the Host header.",
    );
    Err(S3Error::with(Code::AccessDenied, problem))
}

#[test]
fn a_plaintext_origin_is_rejected_over_tls() {
    for (origin, over_tls, in_clear) in [("http://localhost:9000", false, true), ("https://localhost:9000", true, true)]
    {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static("localhost:9000"));
        headers.insert(ORIGIN, HeaderValue::from_static(origin));
        let accepted = (check_origin(&headers, true).is_ok(), check_origin(&headers, false).is_ok());
        assert_eq!(accepted, (over_tls, in_clear), "{origin}");
    }
}
