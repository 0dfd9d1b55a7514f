//! The two requests of an OpenID Connect console login: the login button's POST and the provider's callback.
//!
//! Both return a page that navigates onward by itself, because an HTTP redirect works for neither. `form-action`
//! forbids redirecting a form to another host, and browsers withhold `SameSite=Strict` cookies after a redirect chain
//! that started on another site.
//!
//! The flow uses the first client ID, with PKCE (S256), `state` and `nonce`. The client secret is sent by HTTP Basic
//! authentication; without one, the console is a public client. The provider is not notified of a logout.
//!
//! The claims that policies can use must fit into about 11,000 bytes, or 2,500 at cluster level 1. Larger claims fail
//! the login instead of being truncated, because a Deny might depend on a dropped group.

use axum::body::Body;
use cairn_gateway_console as console;
use cairn_gateway_console::language::t;
use cairn_gateway_core::claims::is_unknown_claim_error;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_iam::sts::{OIDC_LOGIN_TIMEOUT_SECONDS, OidcLoginAttempt};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::header::ORIGIN;
use http::request;

use super::cookies::{OIDC_ATTEMPT_COOKIE, browser_uses_tls};
use super::login::{
    CONSOLE_ROOT, charge_attempt_and_read_form, charge_login_attempt, record_login_and_set_cookies, url_after_login,
};
use crate::api::incoming::IncomingRequest;
use crate::exchange::Exchange;

/// Maximum length, in bytes, of the return URL stored in the login attempt's cookie.
const MAX_RETURN_URL_LEN: usize = 2_000;

/// Starts an OIDC login by sending the browser to the identity provider. A layer has checked the request's `Origin`.
pub(super) async fn begin_oidc_login(exchange: Exchange, head: request::Parts, body: Body) -> HandlerResult {
    let server = &exchange.server;
    let head = &head;
    let form = charge_attempt_and_read_form(server, head, body).await?;
    let next = Some(url_after_login(&form)).filter(|next| next.len() <= MAX_RETURN_URL_LEN).unwrap_or(CONSOLE_ROOT);
    let origin = head.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let result = OidcLoginAttempt::begin(&server.gateway, format!("{origin}/_cairn/console/oidc"), next).await;
    let redirect = result.map_err(explain_login_error)?;
    OIDC_ATTEMPT_COOKIE.append_to_response(
        console::redirect_page(&redirect.url)?,
        &redirect.sealed_attempt,
        OIDC_LOGIN_TIMEOUT_SECONDS,
        browser_uses_tls(server, head),
    )
}

/// Handles the identity provider's callback. Accepts the authorization code only from the browser that started the
/// login.
pub(super) async fn finish_oidc_login(
    IncomingRequest { exchange, head, target, .. }: IncomingRequest,
) -> HandlerResult {
    let server = &exchange.server;
    let gateway = &exchange.server.gateway;
    let head = &head;
    let query = &target.query;
    exchange.set_operation_name("ConsoleLogin");
    let denied = |message| S3Error::with_message(Code::AccessDenied, message);
    // Anyone can send this request, so the warning is subject to the per-address login rate limit.
    if let Some(error) = query.get("error")
        && charge_login_attempt(server, head).is_ok()
    {
        let error: String = error.chars().take(64).collect();
        tracing::warn!(error, "identity provider returned an error for a console login");
    }
    // Some providers omit `state` when they deny a login.
    let code = query.get("code").ok_or_else(|| denied(t("The identity provider did not let you in.")))?;
    let unseal = |sealed| OidcLoginAttempt::unseal(&gateway.settings().keyring, sealed, query.get("state")?);
    let attempt = OIDC_ATTEMPT_COOKIE.request_values(server, head).into_iter().find_map(unseal);
    let attempt =
        attempt.ok_or_else(|| denied(t("This login was not begun in this browser, or took too long. Try again.")))?;
    charge_login_attempt(server, head)?;
    let login = attempt.exchange_code_for_login(gateway, code).await.map_err(explain_login_error)?;
    let is_secure = attempt.redirect_uri.starts_with("https:");
    let response = OIDC_ATTEMPT_COOKIE.append_to_response(console::redirect_page(&attempt.next)?, "", 0, is_secure)?;
    record_login_and_set_cookies(&exchange, response, &login, is_secure).await.map_err(explain_login_error)
}

fn explain_login_error(error: S3Error) -> S3Error {
    let message = match error.code {
        // Its message names the claim and the remedy.
        Code::AccessDenied if is_unknown_claim_error(&error) => return error,
        Code::AccessDenied => t("The identity provider gives you no usable policy of this cluster."),
        Code::IDPCommunicationError => {
            t("The identity provider does not answer, or refuses this console. The server's log says more.")
        }
        Code::InvalidIdentityToken | Code::ExpiredTokenException => {
            t("The identity provider's token is not valid for this login.")
        }
        Code::PackedPolicyTooLarge => {
            t("The identity provider sent more claims about you than fit into the login cookie.")
        }
        _ => return error,
    };
    S3Error::with_message(error.code, message)
}
