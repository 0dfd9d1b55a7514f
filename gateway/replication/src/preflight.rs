//! Finds out, before any content is sent, whether a target would store a version as requested.
//!
//! Some stores respond with 200 to headers that they ignore, or file an object under another key. Most checks start a
//! multipart upload and abort it, which shows how the target reads a request and leaves no object behind. Cairn needs
//! none of them, because it rejects what it cannot apply.
//!
//! A version fails unsent if the target ignores encryption or Object Lock (Garage), or drops or rejects a leading or
//! repeated slash (Garage, MinIO). Keys with a `.` or `..` segment are sent only to Cairn.

use cairn_gateway_core::encryption::SSE;
use cairn_gateway_protocol::lock;
use cairn_gateway_remote::{S3Request, has_dot_segment, short_body, with_md5};
use http::{HeaderMap, Method, StatusCode};

use crate::failure::Failure;
use crate::route::Route;
use crate::upload::{abort, create};

/// Checks that a request for `key` would not address another key.
pub(crate) async fn check_key(route: &Route, key: &str) -> Result<(), Failure> {
    if !has_dot_segment(key) && !key.starts_with('/') && !key.contains("//") {
        return Ok(());
    }
    if !route.link.store.is_cairn() {
        route.probe().await?;
    }
    if route.link.store.is_cairn() {
        return Ok(());
    }
    if has_dot_segment(key) {
        return Err(Failure::unsupported("not sent: the target might resolve the key's `.` or `..` segment"));
    }
    let upload = create(route, key, HeaderMap::new()).await?;
    abort(route, key, &upload.id).await;
    if upload.key.as_deref() != Some(key) {
        return Err(Failure::unsupported(
            "not sent: the target drops the key's leading or repeated slash, and would change another object",
        ));
    }
    Ok(())
}

/// Checks that the target would accept an upload with `headers`.
pub(crate) async fn check_headers(route: &Route, key: &str, headers: &HeaderMap) -> Result<(), Failure> {
    abort(route, key, &create(route, key, headers.clone()).await?.id).await;
    Ok(())
}

/// Checks that the target applies the encryption that `headers` request, if any.
pub(crate) async fn check_encryption(route: &Route, key: &str, headers: &HeaderMap) -> Result<(), Failure> {
    let Some(kind) = headers.get(SSE) else { return Ok(()) };
    let fact = (&route.destination.bucket, kind);
    if route.link.store.is_cairn() || route.link.abilities.contains(fact) {
        return Ok(());
    }
    let upload = create(route, key, headers.clone()).await?;
    let encrypts = if upload.is_encrypted { Ok(true) } else { encrypts_part(route, key, &upload.id).await };
    abort(route, key, &upload.id).await;
    if !encrypts? {
        return Err(Failure::unsupported(
            "not sent: the target ignores server-side encryption, and would store the object in plain text",
        ));
    }
    route.link.abilities.insert(fact);
    Ok(())
}

/// Uploads a part of one zero byte. MinIO confirms encryption only in the response to a part.
async fn encrypts_part(route: &Route, key: &str, id: &str) -> Result<bool, Failure> {
    let (query, body) = (vec![("partNumber", "1".to_owned()), ("uploadId", id.to_owned())], vec![0]);
    let request = S3Request { query, headers: with_md5(&body)?, ..route.request(Method::PUT, key) };
    Ok(route.send(&request, body).await?.headers().contains_key(SSE))
}

/// Checks that the destination bucket has Object Lock. Passes if the target's keys may not read that setting, because
/// each copy is checked as well.
pub(crate) async fn check_object_lock(route: &Route) -> Result<(), Failure> {
    let fact = (&route.destination.bucket, "object-lock");
    if route.link.store.is_cairn() || route.link.abilities.contains(fact) {
        return Ok(());
    }
    let has_lock = match route.send(&route.subresource(Method::GET, ("", None), "object-lock"), Vec::new()).await {
        Ok(response) => lock::read_configuration(&short_body(response).await?).is_ok(),
        Err(failure) if failure.has_code("AccessDenied") => return Ok(()),
        Err(failure) if failure.suggests_outage() => return Err(failure),
        Err(failure) if failure.is_permanent() || failure.has_status(StatusCode::NOT_FOUND) => false,
        Err(failure) => return Err(failure),
    };
    if !has_lock {
        return Err(Failure::unsupported(
            "not sent: the destination bucket has no Object Lock, and would store the object unlocked",
        ));
    }
    route.link.abilities.insert(fact);
    Ok(())
}
