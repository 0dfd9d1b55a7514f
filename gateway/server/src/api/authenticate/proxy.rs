//! Signature mismatches that a proxy causes. This code runs only after a request has failed to verify as received.
//!
//! Two changes are undone, because they do not alter a request's meaning: the removal of `Expect: 100-continue`, and
//! the addition of the scheme's default port to `Host`. Every signed header is still verified.
//!
//! A replaced `Accept-Encoding` is recognized, but refused, because such a proxy may also recode the object that the
//! client downloads. HEAD is the exception: its response has no body, neither to recode nor to explain the refusal in.

use cairn_gateway_core::settings::GatewaySettings;
use cairn_gateway_protocol::auth::{AuthError, PayloadEncoding, SignatureMismatch};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::origin::{ClientOrigin, RemotePeer};
use http::header::{ACCEPT_ENCODING, EXPECT, HOST};
use http::{HeaderMap, HeaderValue, Method, Version, request};

/// Headers that proxies add. Any client can send them, so they affect only the text of an error.
const PROXY_ADDED_HEADERS: &[&str] =
    &["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// Headers besides `Host` that some clients sign and some proxies rewrite.
const PROXY_REWRITTEN_HEADERS: &[&str] = &["accept-encoding", "connection", "user-agent"];

/// The values of `Accept-Encoding` that rclone and the AWS SDK for Go sign.
const SIGNED_ENCODINGS: [&str; 2] = ["identity", "gzip"];

/// Calls `verify` with each set of headers that the client may have signed, at most eleven times.
///
/// # Errors
/// `error`, which is about the request as received, with the name of the header that probably changed.
#[cold]
pub(super) fn verify_undoing_proxy_changes(
    error: AuthError,
    head: &request::Parts,
    settings: &GatewaySettings,
    verify: impl Fn(&HeaderMap) -> Option<PayloadEncoding>,
) -> Result<PayloadEncoding, S3Error> {
    let AuthError::SignatureDoesNotMatch(mismatch) = &error else { return Err(error.into()) };
    // Signature Version 2 covers neither header.
    let Some(signed_headers) = mismatch.signed_headers() else { return Err(error.into()) };
    let peer = head.extensions.get::<RemotePeer>();
    let trusted = &settings.trusted_proxies;
    let is_secure = peer.is_some_and(|peer| ClientOrigin::resolve(*peer, &head.headers, trusted).secure);
    let mut candidates = headers_with_proxy_edits_undone(&head.headers, &signed_headers, is_secure);
    if let Some(payload) = candidates.iter().find_map(&verify) {
        return Ok(payload);
    }
    if signed_headers.contains(&"accept-encoding") {
        candidates.push(head.headers.clone());
        match find_signed_encoding(candidates, verify) {
            Some((_, payload)) if head.method == Method::HEAD => return Ok(payload),
            Some((encoding, _)) => return Err(replaced_encoding_error(error, encoding, &head.headers)),
            None => {}
        }
    }
    // With its default settings, nginx adds no header, but uses HTTP/1.0.
    let is_proxied = head.version == Version::HTTP_10
        || PROXY_ADDED_HEADERS.iter().any(|name| head.headers.contains_key(*name))
        || peer.is_some_and(|peer| trusted.iter().any(|network| network.contains(peer.address.to_canonical())));
    let hint = changed_header_hint(&head.headers, mismatch, &signed_headers, is_proxied);
    let mut error = S3Error::from(error);
    if let Some(hint) = hint {
        error.message = Some(format!("{} {hint}", error.message()));
    }
    Err(error)
}

/// Returns the headers with either change undone, and with both.
fn headers_with_proxy_edits_undone(received: &HeaderMap, signed_headers: &[&str], is_secure: bool) -> Vec<HeaderMap> {
    let expect =
        is_expect_removed(received, signed_headers).then(|| (EXPECT, HeaderValue::from_static("100-continue")));
    let bare_host =
        header_text(received, "host").and_then(|host| host.strip_suffix(if is_secure { ":443" } else { ":80" }));
    let host = bare_host.and_then(|host| HeaderValue::from_str(host).ok()).map(|host| (HOST, host));
    let mut candidates: Vec<HeaderMap> = Vec::new();
    for (name, value) in expect.into_iter().chain(host) {
        for mut headers in candidates.clone().into_iter().chain([received.clone()]) {
            headers.insert(&name, value.clone());
            candidates.push(headers);
        }
    }
    candidates
}

/// Returns the `Accept-Encoding` with which one of the `candidates` verifies.
fn find_signed_encoding(
    candidates: Vec<HeaderMap>,
    verify: impl Fn(&HeaderMap) -> Option<PayloadEncoding>,
) -> Option<(&'static str, PayloadEncoding)> {
    candidates.into_iter().find_map(|mut headers| {
        SIGNED_ENCODINGS.into_iter().find_map(|encoding| {
            if header_text(&headers, "accept-encoding") == Some(encoding) {
                return None;
            }
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
            Some((encoding, verify(&headers)?))
        })
    })
}

fn replaced_encoding_error(error: AuthError, signed_value: &str, received: &HeaderMap) -> S3Error {
    let change = header_text(received, "accept-encoding")
        .map_or_else(|| "removed".to_owned(), |value| format!("changed to {value}"));
    let message = format!(
        "The key is right, but the signed header Accept-Encoding: {signed_value} was {change} on the way. Make the proxy \
         forward it unchanged, or keep the client from signing it (recent rclone: --s3-sign-accept-encoding=false)."
    );
    S3Error { message: Some(message), ..error.into() }
}

/// Names the signed header that probably changed in transit. Returns `None` if nothing suggests such a change.
fn changed_header_hint(
    headers: &HeaderMap,
    mismatch: &SignatureMismatch,
    signed_headers: &[&str],
    is_proxied: bool,
) -> Option<String> {
    if let Some(name) = mismatch.headers_without_value().find(|name| *name != "expect" && !headers.contains_key(*name))
    {
        let remedy = if name.contains(['_', '.']) { " (nginx: ignore_invalid_headers off)" } else { "" };
        return Some(format!(
            "The signed header {name} is missing: the client must send it, and a proxy must forward it{remedy}."
        ));
    }
    let host = header_text(headers, "host").filter(|_| is_proxied || is_expect_removed(headers, signed_headers))?;
    let is_replaced = header_text(headers, "x-forwarded-host").is_some_and(|original| original != host);
    let rewritten =
        PROXY_REWRITTEN_HEADERS.iter().copied().filter(|name| !is_replaced && signed_headers.contains(name));
    let suspects = rewritten.chain(["Host"]).collect::<Vec<_>>().join(" or ");
    Some(format!(
        "If the key is right, a proxy probably changed the signed header {suspects}. Host arrived as {host}, and must \
         be forwarded unchanged (nginx: proxy_set_header Host $http_host)."
    ))
}

fn is_expect_removed(headers: &HeaderMap, signed_headers: &[&str]) -> bool {
    signed_headers.contains(&"expect") && !headers.contains_key(EXPECT)
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
