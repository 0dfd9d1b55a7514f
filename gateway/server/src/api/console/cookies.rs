//! The console's cookies.

use axum::body::Body;
use cairn_gateway_console::request_cookies;
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::error::Code;
use cairn_storage_base::types::Level;
use http::header::{ORIGIN, SET_COOKIE};
use http::{HeaderValue, Response, request};

use crate::state::ServerState;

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
pub(super) fn sealed_logins(server: &ServerState, head: &request::Parts) -> Vec<String> {
    let join = |value: &str| {
        let Some((count, first)) = value.split_once('.') else { return Some(value.to_owned()) };
        let rest = LOGIN_CONTINUED.get(..count.parse::<usize>().ok()?)?;
        rest.iter().try_fold(first.to_owned(), |text, cookie| Some(text + *cookie.values(server, head).first()?))
    };
    LOGIN.values(server, head).into_iter().filter_map(join).collect()
}

/// Sets the cookies that hold a sealed login. The claims of a user with many identity provider groups need several
/// cookies.
pub(super) fn set_login(server: &ServerState, mut response: Response<Body>, sealed: &str, is_secure: bool) -> Reply {
    let seconds = server.gateway.settings().console_options.session.as_secs();
    let pieces: Vec<_> = sealed.as_bytes().chunks(MAX_COOKIE_LEN).map(String::from_utf8_lossy).collect();
    let [first, rest @ ..] = &pieces[..] else { return Err(Code::InternalError.into()) };
    if rest.is_empty() {
        return LOGIN.set(response, first, seconds, is_secure);
    }
    if let Err(error) = server.gateway.level().require(Level::V2, "a console login with this many groups") {
        tracing::warn!(%error, "refused a console login");
        return Err(Code::PackedPolicyTooLarge.into());
    }
    for (cookie, piece) in LOGIN_CONTINUED.get(..rest.len()).ok_or(Code::PackedPolicyTooLarge)?.iter().zip(rest) {
        response = cookie.set(response, piece, seconds, is_secure)?;
    }
    LOGIN.set(response, &format!("{}.{first}", rest.len()), seconds, is_secure)
}

/// Clears the cookies of a login.
pub(super) fn clear_login(server: &ServerState, head: &request::Parts, response: Response<Body>) -> Reply {
    let mut cookies = LOGIN_CONTINUED.iter().filter(|cookie| !cookie.values(server, head).is_empty()).chain([&LOGIN]);
    cookies.try_fold(response, |response, cookie| cookie.set(response, "", 0, is_secure(server, head)))
}

impl Cookie {
    /// Returns the values that the request has for this cookie. There can be several, because a server on another port
    /// of this host may set the same cookie.
    pub fn values<'h>(&self, server: &ServerState, head: &'h request::Parts) -> Vec<&'h str> {
        // Behind a proxy that is not configured as trusted, the browser may be using TLS without the gateway knowing.
        let prefixes = [Some("__Host-"), (!is_secure(server, head)).then_some("")];
        let of = |prefix: &'static str| {
            let pairs = request_cookies(&head.headers);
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

/// Returns whether the browser uses TLS, according to the connection or the `Origin` header.
pub(super) fn is_secure(server: &ServerState, head: &request::Parts) -> bool {
    server.origin(head).is_some_and(|origin| origin.secure)
        || head.headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"))
}
