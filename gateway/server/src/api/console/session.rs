//! The layers that admit a browser's requests to the console's pages.
//!
//! A browser attaches the login cookie no matter which site triggered the request. A state-changing request must
//! therefore come from a page of this host: browsers report that in the `Origin` header, which pages cannot set. After
//! login the request must also carry the login's CSRF token.

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use cairn_gateway_console::language::t;
use cairn_gateway_console::{self as console, ConsoleRequest, LoggedInUser};
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::identity::{Caller, CallerIdentity};
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::extract::TakeOnce;
use cairn_gateway_iam::sts::{ConsoleLogin, record_rejected_credentials};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::header::{HOST, ORIGIN};
use http::{HeaderMap, HeaderValue, Method, StatusCode, request};

use super::cookies::{browser_uses_tls, clear_login_cookies, sealed_logins};
use super::login::{CONSOLE_ROOT, redirect_to};
use crate::api::authenticate;
use crate::api::incoming::IncomingRequest;
use crate::exchange::Exchange;
use crate::state::{PortRole, ServerState};

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

pub(super) async fn require_same_origin_for_writes(exchange: Exchange, request: Request, next: Next) -> HandlerResult {
    let (head, body) = request.into_parts();
    if !is_read(&head.method) {
        check_origin_matches_host(
            &head.headers,
            exchange.server.client_origin(&head).is_some_and(|origin| origin.secure),
        )?;
    }
    Ok(next.run(Request::from_parts(head, body)).await)
}

/// Supplies the [`ConsoleRequest`] that pages extract, or shows the login page instead.
pub(super) async fn require_login(mut incoming: IncomingRequest, next: Next) -> HandlerResult {
    let Some(request) = authenticate_browser(&mut incoming).await? else { return serve_login_page(&incoming) };
    let token = request.login.csrf_token();
    let operation = request.operation_name_getter();
    let IncomingRequest { exchange, mut head, body, .. } = incoming;
    TakeOnce::insert(&mut head.extensions, request);
    let response = console::CSRF_TOKEN.scope(token, next.run(Request::from_parts(head, body))).await;
    exchange.set_operation_name(operation());
    Ok(response)
}

pub(super) async fn log_out(mut incoming: IncomingRequest) -> HandlerResult {
    if let Some(request) = authenticate_browser(&mut incoming).await? {
        incoming.exchange.set_operation_name("ConsoleLogout");
        request.login.log_out(&request.gateway, &request.caller);
    }
    clear_login_cookies(&incoming.exchange.server, &incoming.head, redirect_to(CONSOLE_ROOT)?)
}

/// Checks the login, the rate limit and the CSRF token. Returns `None` if the browser is not logged in.
async fn authenticate_browser(
    IncomingRequest { exchange, head, target, body }: &mut IncomingRequest,
) -> Result<Option<ConsoleRequest>, S3Error> {
    let server = &exchange.server;
    let trail = exchange.trail();
    let Some(ValidLogin { login, caller, access_key }) =
        resolve_login_or_record_rejection(server, head, &trail).await?
    else {
        return Ok(None);
    };
    trail.record_access_key(&access_key);
    trail.record_caller(&caller);
    authenticate::charge_rate_limit(server, &caller, &access_key, head)?;
    let path = super::console_path(target).unwrap_or_default().to_owned();
    let user = LoggedInUser { login, caller, origin: s3_origin(server, head) };
    let mut request = ConsoleRequest::new(
        server.gateway.clone(),
        user,
        exchange.request_id().into(),
        trail,
        head,
        path,
        target.query.clone(),
    );
    if !is_read(&head.method) {
        read_form_and_check_csrf_token(&mut request, head, body).await?;
    }
    Ok(Some(request))
}

fn serve_login_page(IncomingRequest { exchange, head, target, .. }: &IncomingRequest) -> HandlerResult {
    if !is_read(&head.method) {
        return Err(S3Error::with_message(Code::AccessDenied, t("You are not logged in any more.")));
    }
    authenticate::charge_rate_limit(&exchange.server, &CallerIdentity::anonymous(), "", head)?;
    let next = head.uri.path_and_query().map_or("", |next| next.as_str());
    let mut page = console::render_login_page(next, exchange.server.gateway.settings().oidc.as_ref(), None);
    // Opening the console's start page without being logged in is not an error.
    let is_start = matches!(super::console_path(target), Some("" | "login"));
    *page.status_mut() = if is_start { StatusCode::OK } else { StatusCode::FORBIDDEN };
    Ok(page)
}

/// A login that is still valid, with the caller and the access key that it stands for.
struct ValidLogin {
    login: ConsoleLogin,
    caller: Caller,
    access_key: String,
}

/// Returns the request's valid login, if any. Without one, records a login whose access key is disabled or has expired.
async fn resolve_login_or_record_rejection(
    server: &ServerState,
    head: &request::Parts,
    trail: &AuditTrail,
) -> Result<Option<ValidLogin>, S3Error> {
    let keyring = &server.gateway.settings().keyring;
    let mut ended_login = None;
    for sealed in sealed_logins(server, head) {
        let Some(login) = ConsoleLogin::unseal_if_unexpired(keyring, &sealed) else { continue };
        match login.resolve_caller(&server.gateway).await? {
            Some((caller, access_key)) => return Ok(Some(ValidLogin { login, caller, access_key })),
            None => ended_login = Some(login),
        }
    }
    if let Some(login) = ended_login.filter(|login| login.guest_name().is_none()) {
        let signer = login.build_signer_credentials(&server.gateway)?;
        if server.gateway.users().key_status(&signer.access_key).is_some_and(|status| status.problem.is_some()) {
            record_rejected_credentials(&signer, &server.gateway, trail);
        }
    }
    Ok(None)
}

/// Returns the scheme and host at which the browser can reach the S3 API. On the S3 port, it is empty for a
/// request without an `Origin` header.
fn s3_origin(server: &ServerState, head: &request::Parts) -> String {
    let origin_header = head.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let s3_port_origin = || {
        let PortRole::Console(port) = server.port else { return None };
        // A browser sends no `Origin` header with a GET.
        let scheme = if browser_uses_tls(server, head) { "https" } else { "http" };
        let host = head.headers.get(HOST)?.to_str().ok()?;
        let mut url = reqwest::Url::parse(&format!("{scheme}://{host}")).ok()?;
        url.set_port(Some(port)).ok()?;
        Some(url.origin().ascii_serialization())
    };
    server
        .gateway
        .settings()
        .console_options
        .s3_url
        .clone()
        .or_else(s3_port_origin)
        .unwrap_or_else(|| origin_header.to_owned())
}

/// Verifies the CSRF token. Scripts send it in a header; otherwise the form is read from the body to find it.
///
/// # Errors
/// `AccessDenied` if the token is missing or belongs to another login.
async fn read_form_and_check_csrf_token(
    request: &mut ConsoleRequest,
    head: &request::Parts,
    body: &mut Body,
) -> Result<(), S3Error> {
    let in_header = head.headers.get("x-csrf-token").map(HeaderValue::as_bytes);
    if in_header.is_none() && head.method == Method::POST {
        let body = std::mem::take(body);
        request.form =
            console::read_form(&request.gateway, &request.caller, &head.headers, body, console::MAX_FORM_LEN).await?;
    }
    if request.login.matches_csrf_token(in_header.unwrap_or(request.form_field_or_empty("csrf").as_bytes())) {
        return Ok(());
    }
    Err(S3Error::with_message(Code::AccessDenied, t("This page belongs to another login. Reload it and try again.")))
}

/// Checks that the request comes from a page of this host. Over TLS, that page must have been loaded over TLS too.
///
/// # Errors
/// `AccessDenied` if it does not.
fn check_origin_matches_host<'h>(headers: &'h HeaderMap, is_tls: bool) -> Result<(), S3Error> {
    let text = |value: Option<&'h HeaderValue>| value.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let origin = text(headers.get(ORIGIN));
    let host = text(headers.get(HOST));
    let plaintext = origin.strip_prefix("http://").filter(|_| !is_tls);
    let authority = origin.strip_prefix("https://").or(plaintext);
    if !host.is_empty() && authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let message = t(
        "The request does not come from a page of this host. A proxy in front of Cairn must forward the Host header.",
    );
    Err(S3Error::with_message(Code::AccessDenied, message))
}

#[test]
fn a_plaintext_origin_is_rejected_over_tls() {
    for (origin, over_tls, plaintext) in
        [("http://localhost:9000", false, true), ("https://localhost:9000", true, true)]
    {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static("localhost:9000"));
        headers.insert(ORIGIN, HeaderValue::from_static(origin));
        let accepted =
            (check_origin_matches_host(&headers, true).is_ok(), check_origin_matches_host(&headers, false).is_ok());
        assert_eq!(accepted, (over_tls, plaintext), "{origin}");
    }
}
