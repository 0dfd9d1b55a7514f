//! Authenticates the requests to Cairn's own APIs below `/_cairn/`: the admin API, history and grants.

use std::sync::LazyLock;

use axum::extract::FromRequest;
use axum::response::IntoResponse;
use cairn_gateway_admin::api;
use cairn_gateway_core::gate::{self, Pass};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::{ANY, READ, Router, Routes};
use cairn_gateway_history as history;
use cairn_gateway_iam::grants;
use cairn_gateway_protocol::auth::Place;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::{runtime, scrape};
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;

use super::authenticate::{self, Signed};
use super::incoming::Incoming;
use crate::exchange::Exchange;

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    Routes::default()
        .route(READ, "metrics", metrics)
        .route(ANY, "grants", grants_api)
        .route(ANY, "grants/{*bucket}", grants_api)
        .route(ANY, "history", history_api)
        .route(ANY, "history/{*path}", history_api)
        // Unknown paths also need an administrator, so that nobody else learns which routes exist.
        .fallback(admin_api)
        .build()
});

pub(super) fn respond(incoming: Incoming) -> BoxFuture<'static, Reply> {
    incoming.exchange.set_operation("Own");
    let path = incoming.target.key.clone();
    incoming.route(&ROUTER, &path)
}

async fn admin_api(exchange: Exchange, Administrator(pass, request): Administrator) -> Reply {
    exchange.set_operation("Admin");
    api::handle(&exchange.server.gateway, pass, request).await
}

/// Renders the metrics in the Prometheus text format.
async fn metrics(exchange: Exchange, _: Administrator) -> Reply {
    let Some(handle) = exchange.server.hooks.metrics.clone() else {
        return Err(S3Error::with(Code::NotImplemented, "Metrics are not enabled in this process."));
    };
    let text =
        runtime::spawn_blocking(move || scrape::render(handle.render())).await.map_err(|_| Code::InternalError)?;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

async fn grants_api(exchange: Exchange, mut incoming: Incoming) -> Reply {
    let signed = incoming.authenticate(&exchange.server.rules).await?;
    let bucket = split(&incoming.target.key).1.to_owned();
    let request = bucket_request(incoming, signed, bucket, String::new())?;
    exchange.set_operation("Grants");
    grants::handle(&exchange.server.gateway, request).await
}

async fn history_api(exchange: Exchange, mut incoming: Incoming) -> Reply {
    let signed = incoming.authenticate(&exchange.server.rules).await?;
    let (bucket, rest) = split(split(&incoming.target.key).1);
    let (bucket, rest, trail) = (bucket.to_owned(), rest.to_owned(), exchange.trail());
    let operation = history::operation(&incoming.head.method, &rest);
    exchange.set_operation(operation);
    trail.operation(operation);
    trail.place(&bucket, "");
    history::handle(&exchange.server.gateway, bucket_request(incoming, signed, bucket, rest)?).await
}

fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

/// Returns the request for an API that bucket owners use. Its handlers authorize it against the bucket.
fn bucket_request(incoming: Incoming, signed: Signed, bucket: String, key: String) -> Result<Request, S3Error> {
    if signed.caller.is_anonymous() {
        return Err(Code::AccessDenied.into());
    }
    authenticate::count(&incoming.exchange.server, (&signed.caller, &signed.access_key), &incoming.head)?;
    check_signature_kind(&signed)?;
    let Signed { caller, signature, payload, .. } = signed;
    Ok(Request { bucket, key, document_len: api::MAX_BODY_LEN, signature, payload, ..incoming.into_request(caller) })
}

/// Extracts a request whose caller is allowed the `admin:` action of its path.
struct Administrator(Pass, Request);

impl FromRequest<()> for Administrator {
    type Rejection = S3Error;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, S3Error> {
        let mut incoming = Incoming::from_request(request, &()).await?;
        let server = incoming.exchange.server.clone();
        let signed = incoming.authenticate(&server.rules).await?;
        // Root must be able to administer a gateway whose rate limit it has used up.
        if !signed.caller.is_root() && !signed.caller.is_anonymous() {
            authenticate::count(&server, (&signed.caller, &signed.access_key), &incoming.head)?;
        }
        let signature_check = check_signature_kind(&signed);
        let Signed { caller, signer, signature, payload, .. } = signed;
        let request = incoming.into_request(caller.with_signer(signer));
        let request = Request { document_len: api::MAX_BODY_LEN, signature, payload, ..request };
        // Temporary credentials are allowed no admin action, because anything they created here would outlive them.
        let action = gate::admin_action(&request).filter(|_| request.caller.session().is_none());
        let pass = gate::admit_to_admin_action(&server.gateway, &request, action)?;
        signature_check.map(|()| Self(pass, request))
    }
}

/// Rejects presigned URLs, because they get passed on, and their creator took the path for an object key. Rejects
/// Signature Version 2, because it does not sign the host.
fn check_signature_kind(signed: &Signed) -> Result<(), S3Error> {
    if signed.place == Place::Query || signed.version2 {
        let message =
            "This API requires Signature Version 4 in the Authorization header. It accepts no presigned URLs.";
        return Err(S3Error::with(Code::AccessDenied, message));
    }
    Ok(())
}
