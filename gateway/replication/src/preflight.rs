//! Finds out, before any content is sent, whether a target would store a version as requested.
//!
//! Some stores respond with 200 to headers that they ignore, or file an object under another key. Most checks start a
//! multipart upload and abort it, which shows how the target reads a request and leaves no object behind. Cairn needs
//! none of them, because it rejects what it cannot apply.
//!
//! A version fails unsent if the target ignores encryption or Object Lock (Garage), or drops or rejects a leading or
//! repeated slash (Garage, MinIO). Keys with a `.` or `..` segment are sent only to Cairn.

use cairn_gateway_core::encryption::SSE_HEADER;
use cairn_gateway_protocol::lock;
use cairn_gateway_remote::{RemoteRequest, content_md5_headers, has_dot_segment, read_short_body};
use http::{HeaderMap, Method, StatusCode};

use crate::failure::ReplicationFailure;
use crate::route::ReplicationRoute;
use crate::upload::{abort_upload_best_effort, create_multipart_upload};

/// Checks that a request for `key` would not address another key.
pub(crate) async fn probe_target_preserves_odd_key(
    route: &ReplicationRoute,
    key: &str,
) -> Result<(), ReplicationFailure> {
    if !has_dot_segment(key) && !key.starts_with('/') && !key.contains("//") {
        return Ok(());
    }
    if !route.link.store.is_cairn() {
        route.probe_bucket().await?;
    }
    if route.link.store.is_cairn() {
        return Ok(());
    }
    if has_dot_segment(key) {
        return Err(ReplicationFailure::unsupported(
            "not sent: the target might resolve the key's `.` or `..` segment",
        ));
    }
    let upload = create_multipart_upload(route, key, HeaderMap::new()).await?;
    abort_upload_best_effort(route, key, &upload.id).await;
    if upload.key.as_deref() != Some(key) {
        return Err(ReplicationFailure::unsupported(
            "not sent: the target drops the key's leading or repeated slash, and would change another object",
        ));
    }
    Ok(())
}

/// Checks that the target would accept an upload with `headers`.
pub(crate) async fn probe_headers_by_trial_upload(
    route: &ReplicationRoute,
    key: &str,
    headers: &HeaderMap,
) -> Result<(), ReplicationFailure> {
    abort_upload_best_effort(route, key, &create_multipart_upload(route, key, headers.clone()).await?.id).await;
    Ok(())
}

/// Checks that the target applies the encryption that `headers` request, if any.
pub(crate) async fn probe_encryption_by_trial_upload(
    route: &ReplicationRoute,
    key: &str,
    headers: &HeaderMap,
) -> Result<(), ReplicationFailure> {
    let Some(kind) = headers.get(SSE_HEADER) else { return Ok(()) };
    let protection = (&route.destination.bucket, kind);
    if route.link.store.is_cairn() || route.link.known_protections.contains(protection) {
        return Ok(());
    }
    let upload = create_multipart_upload(route, key, headers.clone()).await?;
    let encrypts =
        if upload.is_encrypted { Ok(true) } else { upload_part_to_probe_encryption(route, key, &upload.id).await };
    abort_upload_best_effort(route, key, &upload.id).await;
    if !encrypts? {
        return Err(ReplicationFailure::unsupported(
            "not sent: the target ignores server-side encryption, and would store the object in plain text",
        ));
    }
    route.link.known_protections.insert_unless_full(protection);
    Ok(())
}

/// Uploads a part of one zero byte. MinIO confirms encryption only in the response to a part.
async fn upload_part_to_probe_encryption(
    route: &ReplicationRoute,
    key: &str,
    upload_id: &str,
) -> Result<bool, ReplicationFailure> {
    let query = vec![("partNumber", "1".to_owned()), ("uploadId", upload_id.to_owned())];
    let body = vec![0];
    let request =
        RemoteRequest { query, headers: content_md5_headers(&body)?, ..route.build_request(Method::PUT, key) };
    Ok(route.send_once(&request, body).await?.headers().contains_key(SSE_HEADER))
}

/// Checks that the destination bucket has Object Lock. Passes if the target's keys may not read that setting, because
/// each copy is checked as well.
pub(crate) async fn probe_target_has_object_lock(route: &ReplicationRoute) -> Result<(), ReplicationFailure> {
    let protection = (&route.destination.bucket, "object-lock");
    if route.link.store.is_cairn() || route.link.known_protections.contains(protection) {
        return Ok(());
    }
    let has_lock =
        match route.send_once(&route.subresource_request(Method::GET, ("", None), "object-lock"), Vec::new()).await {
            Ok(response) => lock::read_lock_configuration(&read_short_body(response).await?).is_ok(),
            Err(failure) if failure.has_code("AccessDenied") => return Ok(()),
            Err(failure) if failure.suggests_outage() => return Err(failure),
            Err(failure) if failure.is_permanent() || failure.has_status(StatusCode::NOT_FOUND) => false,
            Err(failure) => return Err(failure),
        };
    if !has_lock {
        return Err(ReplicationFailure::unsupported(
            "not sent: the destination bucket has no Object Lock, and would store the object unlocked",
        ));
    }
    route.link.known_protections.insert_unless_full(protection);
    Ok(())
}
