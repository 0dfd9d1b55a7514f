//! The console on the S3 port, below `/_cairn/console`: from where a request comes, and who is logged in. What there is to
//! see is in `crate::console`.
//!
//! A browser sends the cookie along, whoever had it send the request. So a request that may change something has to come
//! from a page of this very host: browsers write that into `Origin` of each such request, and let no page write it. This
//! is as good as a token in each form, and there is none to leak; `Sec-Fetch-Site` would say the same, but is sent over TLS
//! and to the own machine only. Where objects are pages of this host, too, they have no origin ([`contain`]).

use std::time::Duration;

use axum::body::Body;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, HOST, LOCATION, ORIGIN, SET_COOKIE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, request};
use tokio::time::timeout;

use super::{Inner, Progress, authenticate};
use crate::console::language::{self, Language};
use crate::console::{self, Visit};
use crate::error::{Code, S3Error};
use crate::gate::{Caller, Identity};
use crate::operation::Target;
use crate::origin::{Origin, Peer, holder};
use crate::rates::Holder;
use crate::request::Reply;
use crate::sts::{LOGIN_SECONDS, Login, Signer};

/// Of the login; no script sees it. Over TLS it has a name that browsers take from this very host only: a neighbour in
/// its domain could log somebody in as another. That one has to go to every path.
const NAME: &str = "cairn-console";
const SECURE_NAME: &str = "__Host-cairn-console";

/// The longest form of a login, in bytes, and how long it may take.
const MAX_LOGIN_LEN: usize = 4 << 10;
const LOGIN_TIME: Duration = Duration::from_secs(10);

/// What an object may do that a browser shows as a page: anything but act as this host.
static CONTAINED: HeaderValue = HeaderValue::from_static(
    "sandbox allow-downloads allow-forms allow-modals allow-popups allow-popups-to-escape-sandbox allow-scripts",
);

/// What every answer says, unless it says something else.
const HEADERS: &[(&str, &str)] = &[
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ("cache-control", "no-store"),
    // Without a referrer there would be no origin either.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// The part of the console that a request is about.
pub(super) fn path<'a>(service: &Inner, target: &'a Target) -> Option<&'a str> {
    let rest = target.key.strip_prefix("console").filter(|_| service.gateway.settings().console)?;
    if rest.is_empty() { Some("") } else { rest.strip_prefix('/') }
}

/// Answers with a page, or with what a page's script asks for.
pub(super) async fn answer(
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

async fn handle(service: &Inner, head: request::Parts, target: Target, body: Body, progress: &mut Progress) -> Reply {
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
    let found = find(service, &head).await?;
    let (login, caller, access_key) = match found {
        _ if path == "login" && !is_read => return log_in(service, &head, body, progress).await,
        _ if path == "logout" && !is_read => return go_with("/_cairn/console", "", 0, is_secure(service, &head)),
        Some(found) => found,
        None if is_read => {
            authenticate::count(gateway, (&Identity::anonymous(), ""), &head)?;
            let next = head.uri.path_and_query().map_or("", |next| next.as_str());
            let mut page = console::login(next, None);
            // Who only opens the console has done nothing wrong.
            *page.status_mut() =
                if path.is_empty() || path == "login" { StatusCode::OK } else { StatusCode::FORBIDDEN };
            return Ok(page);
        }
        None => return Err(S3Error::with(Code::AccessDenied, "You are not logged in any more.")),
    };
    progress.trail.claimed(&access_key);
    progress.trail.signed_by(&caller);
    authenticate::count(gateway, (&caller, &access_key), &head)?;
    let (id, trail) = (progress.id.clone(), progress.trail.clone());
    let visit = Visit::new(gateway, (login, caller, access_key), (id, trail), &head, target.query);
    let (operation, reply) = Box::pin(console::answer(visit, &head, &path, body)).await;
    progress.operation = operation;
    reply
}

/// Who is logged in, and by which key.
async fn find(service: &Inner, head: &request::Parts) -> Result<Option<(Login, Caller, String)>, S3Error> {
    let keyring = &service.gateway.settings().keyring;
    // Behind a proxy that nobody named it may be TLS without our knowing.
    let names = [Some(SECURE_NAME), (!is_secure(service, head)).then_some(NAME)];
    for name in names.into_iter().flatten() {
        for sealed in cookies(&head.headers, name) {
            if let Some(login) = Login::open(keyring, sealed)
                && let Some((caller, access_key)) = login.find(&service.gateway).await?
            {
                return Ok(Some((login, caller, access_key)));
            }
        }
    }
    Ok(None)
}

/// Whether the browser speaks TLS, by the connection or by what it says of its page.
fn is_secure(service: &Inner, head: &request::Parts) -> bool {
    from(service, head).is_some_and(|origin| origin.secure)
        || head.headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"))
}

/// The values of our cookie. A server on another port of the same host may have set one, too.
fn cookies<'h>(headers: &'h HeaderMap, name: &'static str) -> impl Iterator<Item = &'h str> {
    let lines = headers.get_all(COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    let pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.filter(move |(found, _)| *found == name).map(|(_, value)| value).take(4)
}

/// # Errors
/// `AccessDenied` for what does not come from a page of this host; over TLS, one that came over TLS itself.
fn check_origin<'h>(headers: &'h HeaderMap, is_tls: bool) -> Result<(), S3Error> {
    let text = |value: Option<&'h HeaderValue>| value.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (origin, host) = (text(headers.get(ORIGIN)), text(headers.get(HOST)));
    let in_clear = origin.strip_prefix("http://").filter(|_| !is_tls);
    let authority = origin.strip_prefix("https://").or(in_clear);
    if !host.is_empty() && authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let problem =
        "The request does not come from a page of this host. A proxy before Cairn must pass on the header Host.";
    Err(S3Error::with(Code::AccessDenied, problem))
}

/// Takes an access key and its secret, as often as somebody may try who forgot which it was.
async fn log_in(service: &Inner, head: &request::Parts, body: Body, progress: &mut Progress) -> Reply {
    let gateway = &service.gateway;
    progress.operation = "ConsoleLogin";
    if let Some(origin) = from(service, head) {
        gateway.count_login(|| Holder::Address(holder(origin.address)))?;
    }
    let nobody = Identity::anonymous();
    let form = console::read_form(gateway, &nobody, &head.headers, body, MAX_LOGIN_LEN);
    let form = timeout(LOGIN_TIME, form).await.map_err(|_| Code::RequestTimeout)??;
    let field = |name: &str| form.get(name).unwrap_or_default().trim();
    let next = Some(field("next")).filter(|next| console::is_page(next)).unwrap_or("/_cairn/console");
    match Login::begin(gateway, field("access_key"), field("secret_key")).await {
        Ok(login) => {
            tracing::info!(
                request_id = &*progress.id,
                access_key = field("access_key"),
                "somebody logged in at the console"
            );
            progress.trail.claimed(field("access_key"));
            let is_secure = is_secure(service, head);
            let mut response = go_with(next, &login.seal(&gateway.settings().keyring)?, LOGIN_SECONDS, is_secure)?;
            if is_secure {
                // An object may have been a page of this host before there was a console.
                response.headers_mut().insert("clear-site-data", HeaderValue::from_static(r#""cache", "storage""#));
            }
            Ok(response)
        }
        Err(error) => {
            progress.trail.failed(error.code);
            // Whatever is no key may be a secret.
            if let Ok(signer) = Signer::new(field("access_key"), None)
                && signer.find(gateway).await.is_ok()
            {
                progress.trail.claimed(&signer.access_key);
            }
            Ok(console::login(next, Some(&error)))
        }
    }
}

/// Sends the browser on, with this in its cookie.
fn go_with(next: &str, sealed: &str, seconds: u64, is_secure: bool) -> Reply {
    let (name, path) = if is_secure { (SECURE_NAME, "/; Secure") } else { (NAME, "/_cairn/console") };
    let cookie = format!("{name}={sealed}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Strict");
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SEE_OTHER;
    for (name, text) in [(LOCATION, next), (SET_COOKIE, &cookie)] {
        response.headers_mut().insert(name, HeaderValue::from_str(text).map_err(|_| Code::InvalidArgument)?);
    }
    Ok(response)
}

fn from(service: &Inner, head: &request::Parts) -> Option<Origin> {
    let peer = head.extensions.get::<Peer>()?;
    Some(Origin::of(*peer, &head.headers, &service.gateway.settings().trusted_proxies))
}

/// Takes the origin from an object that a browser may show as a page. Otherwise the script in anybody's object could act
/// as whoever looks at it and is logged in here. What shows PDF gives it no origin, and does not work without one.
pub(super) fn contain(response: &mut Response<Body>) {
    let headers = response.headers_mut();
    let is_pdf = headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().eq_ignore_ascii_case(b"application/pdf"));
    if !is_pdf {
        headers.insert(CONTENT_SECURITY_POLICY, CONTAINED.clone());
    }
}

#[cfg(test)]
#[path = "console_test.rs"]
mod tests;
