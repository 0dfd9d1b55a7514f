//! Login sessions and CSRF protection for the web console under `/_cairn/console`. The pages are in the crate
//! `cairn-gateway-console`.
//!
//! A browser attaches the login cookie no matter which site triggered the request. A state-changing request must
//! therefore come from a page of this host: browsers report that in the `Origin` header, which pages cannot set. After
//! login the request must also carry the login's CSRF token. Objects served from the same host are sandboxed so that
//! they do not share its origin ([`sandbox`]).
//!
//! User content is never rendered as markup.

use std::time::Duration;

use axum::body::Body;
use cairn_gateway_admin::sts::{Login, resolve_signer};
use cairn_gateway_console::language::{self, Language, t};
use cairn_gateway_console::{self as console, ConsoleRequest};
use cairn_gateway_core::identity::{Caller, Identity, Signer};
use cairn_gateway_core::rates::Holder;
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Target;
use cairn_gateway_protocol::origin::{Origin, Peer, holder};
use cairn_gateway_protocol::params::Params;
use cairn_storage_base::types::Level;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, HOST, LOCATION, ORIGIN, SET_COOKIE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, request};
use tokio::time::timeout;

use super::{Inner, Port, Progress, authenticate, console_oidc, reserved_paths};

/// An `HttpOnly` cookie. Over TLS its name has the `__Host-` prefix, which browsers accept only from this exact host;
/// otherwise a sibling host in the domain could log a visitor in as someone else. The prefix requires `Path=/`.
pub(super) struct Cookie {
    name: &'static str,
    same_site: &'static str,
}

const LOGIN: Cookie = Cookie { name: "cairn-console", same_site: "Strict" };

/// The cookie that tracks an OIDC login in progress. It is `SameSite=Lax`, because the browser must send it when the
/// identity provider redirects back.
pub(super) const ATTEMPT: Cookie = Cookie { name: "cairn-oidc", same_site: "Lax" };

/// Maximum length of one cookie value, in bytes. Browsers store 4,096 bytes including the name.
const MAX_COOKIE_LEN: usize = 4_000;

/// Further cookies for a login that is too long for [`LOGIN`] alone. The value of [`LOGIN`] then starts with the number
/// of further cookies and a dot.
const LOGIN_CONTINUED: [Cookie; 3] = [
    Cookie { name: "cairn-console-2", ..LOGIN },
    Cookie { name: "cairn-console-3", ..LOGIN },
    Cookie { name: "cairn-console-4", ..LOGIN },
];

/// Returns the sealed (encrypted) logins in a request, each reassembled from its cookies.
fn sealed_logins(service: &Inner, head: &request::Parts) -> Vec<String> {
    let join = |value: &str| {
        let Some((count, first)) = value.split_once('.') else { return Some(value.to_owned()) };
        let rest = LOGIN_CONTINUED.get(..count.parse::<usize>().ok()?)?;
        rest.iter().try_fold(first.to_owned(), |text, cookie| Some(text + *cookie.values(service, head).first()?))
    };
    LOGIN.values(service, head).into_iter().filter_map(join).collect()
}

/// Sets the cookies that hold a sealed login. The claims of a user with many identity provider groups need several
/// cookies.
fn set_login(service: &Inner, mut response: Response<Body>, sealed: &str, is_secure: bool) -> Reply {
    let seconds = service.gateway.settings().console_options.session.as_secs();
    let pieces: Vec<_> = sealed.as_bytes().chunks(MAX_COOKIE_LEN).map(String::from_utf8_lossy).collect();
    let [first, rest @ ..] = &pieces[..] else { return Err(Code::InternalError.into()) };
    if rest.is_empty() {
        return LOGIN.set(response, first, seconds, is_secure);
    }
    if let Err(error) = service.gateway.level().require(Level::V2, "a console login with this many groups") {
        tracing::warn!(%error, "refused a console login");
        return Err(Code::PackedPolicyTooLarge.into());
    }
    for (cookie, piece) in LOGIN_CONTINUED.get(..rest.len()).ok_or(Code::PackedPolicyTooLarge)?.iter().zip(rest) {
        response = cookie.set(response, piece, seconds, is_secure)?;
    }
    LOGIN.set(response, &format!("{}.{first}", rest.len()), seconds, is_secure)
}

/// Returns the logout response, which clears the login cookies.
fn end_login(service: &Inner, head: &request::Parts) -> Reply {
    let mut cookies = LOGIN_CONTINUED.iter().filter(|cookie| !cookie.values(service, head).is_empty()).chain([&LOGIN]);
    cookies.try_fold(redirect("/_cairn/console")?, |response, cookie| {
        cookie.set(response, "", 0, is_secure(service, head))
    })
}

impl Cookie {
    /// Returns the values that the request has for this cookie. There can be several, because a server on another port
    /// of this host may set the same cookie.
    pub fn values<'h>(&self, service: &Inner, head: &'h request::Parts) -> Vec<&'h str> {
        // Behind a proxy that is not configured as trusted, the browser may be using TLS without the gateway knowing.
        let prefixes = [Some("__Host-"), (!is_secure(service, head)).then_some("")];
        let of = |prefix: &'static str| {
            let lines = head.headers.get_all(COOKIE).into_iter().filter_map(|line| line.to_str().ok());
            let pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
            pairs.filter(move |(name, _)| name.strip_prefix(prefix) == Some(self.name)).map(|(_, value)| value).take(4)
        };
        prefixes.into_iter().flatten().flat_map(of).collect()
    }

    pub fn set(&self, mut response: Response<Body>, value: &str, seconds: u64, is_secure: bool) -> Reply {
        let Self { name, same_site } = self;
        let (prefix, path) = if is_secure { ("__Host-", "/; Secure") } else { ("", "/_cairn/console") };
        let cookie = format!("{prefix}{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite={same_site}");
        response.headers_mut().append(SET_COOKIE, HeaderValue::from_str(&cookie).map_err(|_| Code::InternalError)?);
        Ok(response)
    }
}

/// Maximum size of a login form in bytes, and the timeout for reading it.
const MAX_LOGIN_LEN: usize = 4 << 10;
const LOGIN_TIME: Duration = Duration::from_secs(10);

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
pub(super) fn path<'a>(service: &Inner, target: &'a Target) -> Option<&'a str> {
    let rest = target
        .key
        .strip_prefix("console")
        .filter(|_| service.gateway.settings().console && !matches!(service.port, Port::S3(_)))?;
    if rest.is_empty() { Some("") } else { rest.strip_prefix('/') }
}

/// Handles a request on the dedicated console port, which also serves health checks but not S3 or the admin APIs.
pub(super) async fn handle_console_port(
    service: &Inner,
    head: request::Parts,
    body: Body,
    progress: &mut Progress,
) -> Reply {
    let target = Target::parse("", head.uri.path(), head.uri.query(), &[])?;
    progress.trail.about(&head.method, &target);
    (progress.operation, progress.form) = ("Console", super::render::Form::Json);
    if let Some(response) = reserved_paths::health(service, &head, &target).await {
        progress.trail.forget();
        return Ok(response);
    }
    if target.bucket == reserved_paths::PATH_SEGMENT && path(service, &target).is_some() {
        return Box::pin(respond(service, head, target, body, progress)).await;
    }
    if head.uri.path() == "/" && !head.headers.contains_key(http::header::AUTHORIZATION) {
        return redirect("/_cairn/console");
    }
    progress.form = super::render::Form::Xml;
    Err(S3Error::with(Code::InvalidRequest, "This port serves the console only. Send S3 requests to the S3 port."))
}

/// Handles a request for a console page, or a request made by a page's script.
pub(super) async fn respond(
    service: &Inner,
    head: request::Parts,
    target: Target,
    body: Body,
    progress: &mut Progress,
) -> Reply {
    progress.operation = "Console";
    let wants_page = head.headers.get("accept").is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    let language = Language::of(&head.headers);
    let mut response = match language.scope(handle(service, head, target, body, progress)).await {
        Err(error) if wants_page => {
            progress.trail.failed(error.code);
            language.scope(async { console::problem(&error) }).await
        }
        reply => reply?,
    };
    for (name, value) in HEADERS {
        response.headers_mut().entry(*name).or_insert(HeaderValue::from_static(value));
    }
    Ok(response)
}

async fn handle(
    service: &Inner,
    head: request::Parts,
    target: Target,
    mut body: Body,
    progress: &mut Progress,
) -> Reply {
    let gateway = &service.gateway;
    let path = path(service, &target).unwrap_or_default().to_owned();
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    if let Some(name) = path.strip_prefix("assets/").filter(|_| is_read) {
        return console::asset(name, &head.headers);
    }
    if let Some(tag) = path.strip_prefix("language/").filter(|_| is_read) {
        return language::switch(tag, &head.headers);
    }
    if !is_read {
        check_origin(&head.headers, from(service, &head).is_some_and(|origin| origin.secure))?;
    }
    let log_out = || end_login(service, &head);
    let found = find(service, &head).await?;
    let (login, caller, access_key) = match found {
        _ if path == "login" && !is_read => return log_in(service, &head, body, progress).await,
        _ if path == "oidc" && !is_read => return Box::pin(console_oidc::begin(service, &head, body)).await,
        _ if path == "oidc" => return Box::pin(console_oidc::finish(service, &head, &target.query, progress)).await,
        None if path == "logout" && !is_read => return log_out(),
        Some(found) => found,
        None if is_read => {
            authenticate::count(gateway, (&Identity::anonymous(), ""), &head)?;
            let next = head.uri.path_and_query().map_or("", |next| next.as_str());
            let mut page = console::login(next, gateway.settings().oidc.as_ref(), None);
            // Opening the console's start page without being logged in is not an error.
            *page.status_mut() =
                if path.is_empty() || path == "login" { StatusCode::OK } else { StatusCode::FORBIDDEN };
            return Ok(page);
        }
        None => return Err(S3Error::with(Code::AccessDenied, t("You are not logged in any more."))),
    };
    progress.trail.claimed(&access_key);
    progress.trail.signed_by(&caller);
    authenticate::count(gateway, (&caller, &access_key), &head)?;
    let (id, trail) = (progress.id.clone(), progress.trail.clone());
    let token = login.csrf_token();
    let mut visit =
        ConsoleRequest::new(gateway, (login, caller, s3_origin(service, &head)), (id, trail), &head, target.query);
    if !is_read {
        check_token(&mut visit, &head, &mut body).await?;
        if path == "logout" {
            progress.operation = "ConsoleLogout";
            visit.login.end(gateway);
            return log_out();
        }
    }
    let (operation, reply) =
        console::CSRF_TOKEN.scope(token, Box::pin(console::respond(visit, &head, &path, body))).await;
    progress.operation = operation;
    reply
}

/// Returns the request's valid login, if any, with its caller and access key.
async fn find(service: &Inner, head: &request::Parts) -> Result<Option<(Login, Caller, String)>, S3Error> {
    let keyring = &service.gateway.settings().keyring;
    for sealed in sealed_logins(service, head) {
        if let Some(login) = Login::open(keyring, &sealed)
            && let Some((caller, access_key)) = login.find(&service.gateway).await?
        {
            return Ok(Some((login, caller, access_key)));
        }
    }
    Ok(None)
}

/// Returns whether the browser uses TLS, according to the connection or the `Origin` header.
pub(super) fn is_secure(service: &Inner, head: &request::Parts) -> bool {
    from(service, head).is_some_and(|origin| origin.secure)
        || head.headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"))
}

/// Returns the scheme and host at which the browser can reach the S3 API. On the S3 port, it is empty for a
/// request without an `Origin` header.
fn s3_origin(service: &Inner, head: &request::Parts) -> String {
    let own = head.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let beside = || {
        let Port::Console(port) = service.port else { return None };
        // A browser sends no `Origin` header with a GET.
        let scheme = if is_secure(service, head) { "https" } else { "http" };
        let host = head.headers.get(HOST)?.to_str().ok()?;
        let mut url = reqwest::Url::parse(&format!("{scheme}://{host}")).ok()?;
        url.set_port(Some(port)).ok()?;
        Some(url.origin().ascii_serialization())
    };
    service.gateway.settings().console_options.s3_url.clone().or_else(beside).unwrap_or_else(|| own.to_owned())
}

/// Verifies the CSRF token. Scripts send it in a header; otherwise the form is read from the body to find it.
///
/// # Errors
/// `AccessDenied` if the token is missing or belongs to another login.
async fn check_token(visit: &mut ConsoleRequest<'_>, head: &request::Parts, body: &mut Body) -> Result<(), S3Error> {
    let in_header = head.headers.get("x-csrf-token").map(HeaderValue::as_bytes);
    if in_header.is_none() && head.method == Method::POST {
        let body = std::mem::take(body);
        visit.form =
            console::read_form(visit.gateway, &visit.caller, &head.headers, body, console::MAX_FORM_LEN).await?;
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

/// Rate-limits login attempts per source address, leaving enough attempts for a user who has to try a few secrets.
pub(super) fn count_attempt(service: &Inner, head: &request::Parts) -> Result<(), S3Error> {
    let Some(origin) = from(service, head) else { return Ok(()) };
    let counted = service.gateway.count_login(|| Holder::Address(holder(origin.address)));
    counted.map_err(|error| S3Error::with(error.code, t("Too many attempts. Try again in a few seconds.")))
}

/// Counts a login attempt and reads its form.
pub(super) async fn read_login(service: &Inner, head: &request::Parts, body: Body) -> Result<Params, S3Error> {
    count_attempt(service, head)?;
    let nobody = Identity::anonymous();
    let form = console::read_form(&service.gateway, &nobody, &head.headers, body, MAX_LOGIN_LEN);
    timeout(LOGIN_TIME, form).await.map_err(|_| Code::RequestTimeout)?
}

pub(super) fn next_page(form: &Params) -> &str {
    form.get("next").filter(|next| console::is_page(next)).unwrap_or("/_cairn/console")
}

/// Adds the cookies of a new login to `response` and records the login in the server log and the audit trail.
pub(super) async fn complete_login(
    service: &Inner,
    mut response: Response<Body>,
    login: &Login,
    is_secure: bool,
    progress: &mut Progress,
) -> Reply {
    let settings = service.gateway.settings();
    let sealed = login.seal(&settings.keyring)?;
    let (caller, access_key) = login.find(&service.gateway).await?.ok_or(Code::AccessDenied)?;
    tracing::info!(request_id = &*progress.id, access_key, arn = caller.arn(), "user logged in to the console");
    progress.trail.claimed(&access_key);
    progress.trail.signed_by(&caller);
    if is_secure {
        // Clear the browser's storage, because an object may have run unsandboxed as a page of this host before the
        // console was enabled.
        response.headers_mut().insert("clear-site-data", HeaderValue::from_static(r#""cache", "storage""#));
    }
    set_login(service, response, &sealed, is_secure)
}

/// Handles a login with an access key and secret key.
async fn log_in(service: &Inner, head: &request::Parts, body: Body, progress: &mut Progress) -> Reply {
    let gateway = &service.gateway;
    progress.operation = "ConsoleLogin";
    let form = read_login(service, head, body).await?;
    let field = |name: &str| form.get(name).unwrap_or_default().trim();
    let next = next_page(&form);
    match Login::begin(gateway, field("access_key"), field("secret_key")).await {
        Ok(login) => complete_login(service, redirect(next)?, &login, is_secure(service, head), progress).await,
        Err(error) => {
            progress.trail.failed(error.code);
            // Log the value only if it is an existing access key: anything else may be a secret typed into the wrong
            // field.
            if let Ok(signer) = Signer::new(field("access_key"), None)
                && resolve_signer(&signer, gateway).await.is_ok()
            {
                progress.trail.claimed(&signer.access_key);
            }
            let error = match error.code {
                Code::AccessDenied => S3Error::with(error.code, t("The access key or the secret key is wrong.")),
                _ => error,
            };
            Ok(console::login(next, gateway.settings().oidc.as_ref(), Some(&error)))
        }
    }
}

fn redirect(next: &str) -> Reply {
    let response = Response::builder().status(StatusCode::SEE_OTHER).header(LOCATION, next);
    response.body(Body::empty()).map_err(|_| Code::InvalidArgument.into())
}

fn from(service: &Inner, head: &request::Parts) -> Option<Origin> {
    let peer = head.extensions.get::<Peer>()?;
    Some(Origin::of(*peer, &head.headers, &service.gateway.settings().trusted_proxies))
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

#[cfg(test)]
#[path = "console_test.rs"]
mod tests;
