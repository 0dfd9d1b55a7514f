//! Logging in to the console with an access key, and the steps that a login through an identity provider shares.

use std::time::Duration;

use axum::body::Body;
use cairn_gateway_console as console;
use cairn_gateway_console::language::t;
use cairn_gateway_core::identity::{CallerIdentity, SignerCredentials};
use cairn_gateway_core::rates::RateLimitKey;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_iam::sts::{ConsoleLogin, record_rejected_credentials};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::client_limit_key;
use cairn_gateway_protocol::params::RequestParams;
use http::header::LOCATION;
use http::{HeaderValue, Response, StatusCode, request};
use tokio::time::timeout;

use super::cookies::{browser_uses_tls, set_login_cookies};
use crate::exchange::Exchange;
use crate::state::ServerState;

pub(super) const CONSOLE_ROOT: &str = "/_cairn/console";

/// Maximum size of a login form in bytes, and the timeout for reading it.
const MAX_LOGIN_FORM_LEN: usize = 4 << 10;
const LOGIN_FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Rate-limits login attempts per source address, leaving enough attempts for a user who has to try a few secrets.
pub(super) fn charge_login_attempt(server: &ServerState, head: &request::Parts) -> Result<(), S3Error> {
    let Some(origin) = server.client_origin(head) else { return Ok(()) };
    let result = server.gateway.admit_login_attempt(|| RateLimitKey::Address(client_limit_key(origin.address)));
    result.map_err(|error| S3Error::with_message(error.code, t("Too many attempts. Try again in a few seconds.")))
}

/// Counts a login attempt and reads its form.
pub(super) async fn charge_attempt_and_read_form(
    server: &ServerState,
    head: &request::Parts,
    body: Body,
) -> Result<RequestParams, S3Error> {
    charge_login_attempt(server, head)?;
    let anonymous = CallerIdentity::anonymous();
    let form = console::read_form(&server.gateway, &anonymous, &head.headers, body, MAX_LOGIN_FORM_LEN);
    timeout(LOGIN_FORM_TIMEOUT, form).await.map_err(|_| Code::RequestTimeout)?
}

pub(super) fn url_after_login(form: &RequestParams) -> &str {
    form.get("next").filter(|next| console::is_console_url(next)).unwrap_or(CONSOLE_ROOT)
}

/// Adds the cookies of a new login to `response` and records the login in the server log and the audit trail.
pub(super) async fn record_login_and_set_cookies(
    exchange: &Exchange,
    mut response: Response<Body>,
    login: &ConsoleLogin,
    is_secure: bool,
) -> HandlerResult {
    let server = &exchange.server;
    let trail = exchange.trail();
    let sealed = login.seal(&server.gateway.settings().keyring)?;
    let (caller, access_key) = login.resolve_caller(&server.gateway).await?.ok_or(Code::AccessDenied)?;
    tracing::info!(request_id = exchange.request_id(), access_key, arn = caller.arn(), "user logged in to the console");
    trail.record_access_key(&access_key);
    trail.record_caller(&caller);
    if is_secure {
        // Clear the browser's storage, because an object may have run unsandboxed as a page of this host before the
        // console was enabled.
        response.headers_mut().insert("clear-site-data", HeaderValue::from_static(r#""cache", "storage""#));
    }
    set_login_cookies(server, response, &sealed, is_secure)
}

/// Handles a login with an access key and secret key.
pub(super) async fn log_in(exchange: Exchange, head: request::Parts, body: Body) -> HandlerResult {
    let server = &exchange.server;
    let gateway = &exchange.server.gateway;
    let head = &head;
    let trail = exchange.trail();
    exchange.set_operation_name("ConsoleLogin");
    let form = charge_attempt_and_read_form(server, head, body).await?;
    let field = |name: &str| form.get(name).unwrap_or_default().trim();
    let next = url_after_login(&form);
    match ConsoleLogin::log_in_with_key(gateway, field("access_key"), field("secret_key")).await {
        Ok(login) => {
            record_login_and_set_cookies(&exchange, redirect_to(next)?, &login, browser_uses_tls(server, head)).await
        }
        Err(error) => {
            if let Ok(signer) = SignerCredentials::new(field("access_key"), None) {
                record_rejected_credentials(&signer, gateway, &trail);
            }
            let error = match error.code {
                Code::AccessDenied => {
                    S3Error::with_message(error.code, t("The access key or the secret key is wrong."))
                }
                _ => error,
            };
            trail.record_page_error(&error);
            Ok(console::render_login_page(next, gateway.settings().oidc.as_ref(), Some(&error)))
        }
    }
}

pub(super) fn redirect_to(next: &str) -> HandlerResult {
    let response = Response::builder().status(StatusCode::SEE_OTHER).header(LOCATION, next);
    response.body(Body::empty()).map_err(|_| Code::InvalidArgument.into())
}
