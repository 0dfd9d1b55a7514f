//! Logging in to the console with an access key, and the steps that a login through an identity provider shares.

use std::time::Duration;

use axum::body::Body;
use cairn_gateway_console as console;
use cairn_gateway_console::language::t;
use cairn_gateway_core::identity::{Identity, Signer};
use cairn_gateway_core::rates::Holder;
use cairn_gateway_core::request::Reply;
use cairn_gateway_iam::sts::{Login, record_rejection};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::origin::holder;
use cairn_gateway_protocol::params::Params;
use http::header::LOCATION;
use http::{HeaderValue, Response, StatusCode, request};
use tokio::time::timeout;

use super::cookies::{is_secure, set_login};
use crate::exchange::Exchange;
use crate::state::ServerState;

pub(super) const HOME: &str = "/_cairn/console";

/// Maximum size of a login form in bytes, and the timeout for reading it.
const MAX_LOGIN_LEN: usize = 4 << 10;
const LOGIN_TIME: Duration = Duration::from_secs(10);

/// Rate-limits login attempts per source address, leaving enough attempts for a user who has to try a few secrets.
pub(super) fn count_attempt(server: &ServerState, head: &request::Parts) -> Result<(), S3Error> {
    let Some(origin) = server.origin(head) else { return Ok(()) };
    let counted = server.gateway.count_login(|| Holder::Address(holder(origin.address)));
    counted.map_err(|error| S3Error::with(error.code, t("Too many attempts. Try again in a few seconds.")))
}

/// Counts a login attempt and reads its form.
pub(super) async fn read_login(server: &ServerState, head: &request::Parts, body: Body) -> Result<Params, S3Error> {
    count_attempt(server, head)?;
    let nobody = Identity::anonymous();
    let form = console::read_form(&server.gateway, &nobody, &head.headers, body, MAX_LOGIN_LEN);
    timeout(LOGIN_TIME, form).await.map_err(|_| Code::RequestTimeout)?
}

pub(super) fn next_page(form: &Params) -> &str {
    form.get("next").filter(|next| console::is_page(next)).unwrap_or(HOME)
}

/// Adds the cookies of a new login to `response` and records the login in the server log and the audit trail.
pub(super) async fn complete_login(
    exchange: &Exchange,
    mut response: Response<Body>,
    login: &Login,
    is_secure: bool,
) -> Reply {
    let (server, trail) = (&exchange.server, exchange.trail());
    let sealed = login.seal(&server.gateway.settings().keyring)?;
    let (caller, access_key) = login.find(&server.gateway).await?.ok_or(Code::AccessDenied)?;
    tracing::info!(request_id = exchange.id(), access_key, arn = caller.arn(), "user logged in to the console");
    trail.claimed(&access_key);
    trail.signed_by(&caller);
    if is_secure {
        // Clear the browser's storage, because an object may have run unsandboxed as a page of this host before the
        // console was enabled.
        response.headers_mut().insert("clear-site-data", HeaderValue::from_static(r#""cache", "storage""#));
    }
    set_login(server, response, &sealed, is_secure)
}

/// Handles a login with an access key and secret key.
pub(super) async fn log_in(exchange: Exchange, head: request::Parts, body: Body) -> Reply {
    let (server, gateway, head, trail) = (&exchange.server, &exchange.server.gateway, &head, exchange.trail());
    exchange.set_operation("ConsoleLogin");
    let form = read_login(server, head, body).await?;
    let field = |name: &str| form.get(name).unwrap_or_default().trim();
    let next = next_page(&form);
    match Login::begin(gateway, field("access_key"), field("secret_key")).await {
        Ok(login) => complete_login(&exchange, redirect(next)?, &login, is_secure(server, head)).await,
        Err(error) => {
            if let Ok(signer) = Signer::new(field("access_key"), None) {
                record_rejection(&signer, gateway, &trail);
            }
            let error = match error.code {
                Code::AccessDenied => S3Error::with(error.code, t("The access key or the secret key is wrong.")),
                _ => error,
            };
            trail.failed_on_page(&error);
            Ok(console::login(next, gateway.settings().oidc.as_ref(), Some(&error)))
        }
    }
}

pub(super) fn redirect(next: &str) -> Reply {
    let response = Response::builder().status(StatusCode::SEE_OTHER).header(LOCATION, next);
    response.body(Body::empty()).map_err(|_| Code::InvalidArgument.into())
}
