//! Cairn's own endpoints under `/_cairn/` on the S3 port: health, metrics, the console and the admin API. Bucket names
//! cannot start with an underscore, so there is no conflict.

use axum::body::Body;
use cairn_gateway_admin::{api, grants, history};
use cairn_gateway_core::gate;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::auth::Place;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Target;
use http::{HeaderValue, Method, Response, StatusCode, header, request};

use super::render::Form;
use super::{Inner, Progress, authenticate, console, minio};
use crate::options::Hooks;

/// The first path segment, where a bucket name would be.
pub(super) const PATH_SEGMENT: &str = "_cairn";

/// The path segment of the bucket grants API, under [`PATH_SEGMENT`].
const GRANTS: &str = "grants";
/// The path segment of the bucket history API, under [`PATH_SEGMENT`].
const HISTORY: &str = "history";

/// Responds to a health check on Cairn's or MinIO's path, without authentication. Returns `None` for other requests.
pub(super) async fn health(service: &Inner, head: &request::Parts, target: &Target) -> Option<Response<Body>> {
    if !matches!(head.method, Method::GET | Method::HEAD) {
        return None;
    }
    let is_own = target.bucket == PATH_SEGMENT && !target.virtual_host;
    let own = target.key.strip_prefix("health/").filter(|_| is_own);
    match own.or_else(|| minio::health(target, &head.headers))? {
        "live" => Some(plain(StatusCode::OK, "live\n")),
        "ready" if service.ready.get().await && !service.gateway.is_locked_out() => {
            Some(plain(StatusCode::OK, "ready\n"))
        }
        "ready" => Some(plain(StatusCode::SERVICE_UNAVAILABLE, "not ready\n")),
        _ => None,
    }
}

/// Serves health, the console, grants, bucket history, metrics and the admin API.
pub(super) async fn respond(
    service: &Inner,
    mut head: request::Parts,
    target: Target,
    body: Body,
    progress: &mut Progress,
) -> Reply {
    let Inner { gateway, hooks, rules, .. } = service;
    progress.form = Form::Json;
    progress.operation = "Own";
    if let Some(response) = health(service, &head, &target).await {
        progress.trail.forget();
        return Ok(response);
    }
    if console::path(service, &target).is_some() {
        return Box::pin(console::respond(service, head, target, body, progress)).await;
    }
    let signed = authenticate::authenticate(gateway, rules, &mut head, &target, &progress.trail).await?;
    // Grants and history are managed by bucket owners, so these requests are authorized against the bucket.
    let (api, path) = target.key.split_once('/').unwrap_or((&target.key, ""));
    let is_history = api == HISTORY;
    let of_bucket = match api {
        GRANTS => Some((path, "")),
        HISTORY => Some(path.split_once('/').unwrap_or((path, ""))),
        _ => None,
    };
    let of_bucket = of_bucket.map(|(bucket, rest)| (bucket.to_owned(), rest.to_owned()));
    if let Some((bucket, rest)) = of_bucket.as_ref().filter(|_| is_history) {
        progress.operation = history::operation(&head.method, rest);
        progress.trail.operation(progress.operation);
        progress.trail.place(bucket, "");
    }
    let is_admin = of_bucket.is_none();
    if !is_admin && signed.caller.is_anonymous() {
        return Err(Code::AccessDenied.into());
    }
    // Root must be able to administer a gateway whose rate limit it has used up.
    if !is_admin || !signed.caller.is_root() && !signed.caller.is_anonymous() {
        authenticate::count(gateway, (&signed.caller, &signed.access_key), &head)?;
    }
    let is_weakly_signed = signed.place == Place::Query || signed.version2;
    let (bucket, key) = of_bucket.unwrap_or((target.bucket, target.key));
    let caller = if is_admin { signed.caller.with_signer(signed.signer) } else { signed.caller };
    let request = Request {
        document_len: api::MAX_BODY_LEN,
        signature: signed.signature,
        payload: signed.payload,
        ..progress.request(caller, head, Target { bucket, key, ..target }, body)
    };
    // Temporary credentials are allowed no admin action, because anything they created here would outlive them.
    let action = gate::admin_action(&request).filter(|_| request.caller.session().is_none());
    let pass = is_admin.then(|| gate::admit_to_admin_action(gateway, &request, action)).transpose()?;
    if is_weakly_signed {
        // Reject presigned URLs, because they get passed on, and their creator took the path for an object key. Reject
        // Signature Version 2, because it does not sign the host.
        let message =
            "This API requires Signature Version 4 in the Authorization header. It accepts no presigned URLs.";
        return Err(S3Error::with(Code::AccessDenied, message));
    }
    if is_admin && request.key == "metrics" && matches!(request.method, Method::GET | Method::HEAD) {
        return metrics(hooks).await;
    }
    if is_history {
        return Box::pin(history::handle(gateway, request)).await;
    }
    progress.operation = if is_admin { "Admin" } else { "Grants" };
    match pass {
        Some(pass) => Box::pin(api::handle(gateway, pass, request)).await,
        None => Box::pin(grants::handle(gateway, request)).await,
    }
}

/// Renders the metrics in the Prometheus text format.
async fn metrics(hooks: &Hooks) -> Reply {
    let Some(handle) = hooks.metrics.clone() else {
        return Err(S3Error::with(Code::NotImplemented, "Metrics are not enabled in this process."));
    };
    let text = tokio::task::spawn_blocking(move || handle.render()).await.map_err(|_| Code::InternalError)?;
    let mut response = Response::new(Body::from(text));
    let version = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, version);
    Ok(response)
}

fn plain(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
