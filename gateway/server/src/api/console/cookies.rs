//! The console's cookies.

use axum::body::Body;
use cairn_gateway_console::request_cookies;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::error::Code;
use cairn_storage_base::types::ClusterLevel;
use http::header::{ORIGIN, SET_COOKIE};
use http::{HeaderValue, Response, request};

use crate::state::ServerState;

/// An `HttpOnly` cookie. Over TLS its name has the `__Host-` prefix, which browsers accept only from this exact host;
/// otherwise a sibling host in the domain could log a visitor in as someone else. The prefix requires `Path=/`.
pub(super) struct ConsoleCookie {
    name: &'static str,
    same_site: &'static str,
}

const LOGIN_COOKIE: ConsoleCookie = ConsoleCookie { name: "cairn-console", same_site: "Strict" };

/// The cookie that tracks an OIDC login in progress. It is `SameSite=Lax`, because the browser must send it when the
/// identity provider redirects back.
pub(super) const OIDC_ATTEMPT_COOKIE: ConsoleCookie = ConsoleCookie { name: "cairn-oidc", same_site: "Lax" };

/// Maximum length of one cookie value, in bytes. Browsers store 4,096 bytes including the name.
const MAX_COOKIE_LEN: usize = 4_000;

/// Further cookies for a login that is too long for [`LOGIN_COOKIE`] alone. The value of [`LOGIN_COOKIE`] then starts with the number
/// of further cookies and a dot.
const LOGIN_OVERFLOW_COOKIES: [ConsoleCookie; 3] = [
    ConsoleCookie { name: "cairn-console-2", ..LOGIN_COOKIE },
    ConsoleCookie { name: "cairn-console-3", ..LOGIN_COOKIE },
    ConsoleCookie { name: "cairn-console-4", ..LOGIN_COOKIE },
];

/// Returns the sealed (encrypted) logins in a request, each reassembled from its cookies.
pub(super) fn sealed_logins(server: &ServerState, head: &request::Parts) -> Vec<String> {
    let join = |value: &str| {
        let Some((count, first)) = value.split_once('.') else { return Some(value.to_owned()) };
        let rest = LOGIN_OVERFLOW_COOKIES.get(..count.parse::<usize>().ok()?)?;
        rest.iter()
            .try_fold(first.to_owned(), |text, cookie| Some(text + *cookie.request_values(server, head).first()?))
    };
    LOGIN_COOKIE.request_values(server, head).into_iter().filter_map(join).collect()
}

/// Sets the cookies that hold a sealed login. The claims of a user with many identity provider groups need several
/// cookies.
pub(super) fn set_login_cookies(
    server: &ServerState,
    mut response: Response<Body>,
    sealed: &str,
    is_secure: bool,
) -> HandlerResult {
    let seconds = server.gateway.settings().console_options.session.as_secs();
    let parts: Vec<_> = sealed.as_bytes().chunks(MAX_COOKIE_LEN).map(String::from_utf8_lossy).collect();
    let [first, rest @ ..] = &parts[..] else { return Err(Code::InternalError.into()) };
    if rest.is_empty() {
        return LOGIN_COOKIE.append_to_response(response, first, seconds, is_secure);
    }
    if let Err(error) =
        server.gateway.cluster_level().require(ClusterLevel::V2, "a console login with this many groups")
    {
        tracing::warn!(%error, "refused a console login");
        return Err(Code::PackedPolicyTooLarge.into());
    }
    for (cookie, part) in LOGIN_OVERFLOW_COOKIES.get(..rest.len()).ok_or(Code::PackedPolicyTooLarge)?.iter().zip(rest) {
        response = cookie.append_to_response(response, part, seconds, is_secure)?;
    }
    LOGIN_COOKIE.append_to_response(response, &format!("{}.{first}", rest.len()), seconds, is_secure)
}

/// Clears the cookies of a login.
pub(super) fn clear_login_cookies(
    server: &ServerState,
    head: &request::Parts,
    response: Response<Body>,
) -> HandlerResult {
    let mut cookies = LOGIN_OVERFLOW_COOKIES
        .iter()
        .filter(|cookie| !cookie.request_values(server, head).is_empty())
        .chain([&LOGIN_COOKIE]);
    cookies.try_fold(response, |response, cookie| {
        cookie.append_to_response(response, "", 0, browser_uses_tls(server, head))
    })
}

impl ConsoleCookie {
    /// Returns the values that the request has for this cookie. There can be several, because a server on another port
    /// of this host may set the same cookie.
    pub fn request_values<'h>(&self, server: &ServerState, head: &'h request::Parts) -> Vec<&'h str> {
        // Behind a proxy that is not configured as trusted, the browser may be using TLS without the gateway knowing.
        let prefixes = [Some("__Host-"), (!browser_uses_tls(server, head)).then_some("")];
        let values_with_prefix = |prefix: &'static str| {
            let pairs = request_cookies(&head.headers);
            pairs.filter(move |(name, _)| name.strip_prefix(prefix) == Some(self.name)).map(|(_, value)| value).take(4)
        };
        prefixes.into_iter().flatten().flat_map(values_with_prefix).collect()
    }

    pub fn append_to_response(
        &self,
        mut response: Response<Body>,
        value: &str,
        seconds: u64,
        is_secure: bool,
    ) -> HandlerResult {
        let Self { name, same_site } = self;
        let (prefix, path) = if is_secure { ("__Host-", "/; Secure") } else { ("", "/_cairn/console") };
        let cookie = format!("{prefix}{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite={same_site}");
        response.headers_mut().append(SET_COOKIE, HeaderValue::from_str(&cookie).map_err(|_| Code::InternalError)?);
        Ok(response)
    }
}

/// Returns whether the browser uses TLS, according to the connection or the `Origin` header.
pub(super) fn browser_uses_tls(server: &ServerState, head: &request::Parts) -> bool {
    server.client_origin(head).is_some_and(|origin| origin.secure)
        || head.headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"))
}
