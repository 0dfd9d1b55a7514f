//! Authenticates the requests to Cairn's own APIs below `/_cairn/`: the admin API, history and grants.

use std::sync::LazyLock;

use axum::extract::FromRequest;
use axum::response::IntoResponse;
use cairn_gateway_admin::api;
use cairn_gateway_core::gate::{self, AuthorizedPass};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::{ANY_METHOD, ApiRouter, READ_METHODS, RouterBuilder};
use cairn_gateway_history as history;
use cairn_gateway_iam::grants;
use cairn_gateway_protocol::auth::SignatureLocation;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::{runtime, scrape};
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;

use super::authenticate::{self, Authentication};
use super::incoming::IncomingRequest;
use crate::exchange::Exchange;

static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| {
    RouterBuilder::default()
        .route(READ_METHODS, "metrics", handle_metrics)
        .route(ANY_METHOD, "grants", handle_grants_api)
        .route(ANY_METHOD, "grants/{*bucket}", handle_grants_api)
        .route(ANY_METHOD, "history", handle_history_api)
        .route(ANY_METHOD, "history/{*path}", handle_history_api)
        // Unknown paths also need an administrator, so that nobody else learns which routes exist.
        .fallback(handle_admin_api)
        .build()
});

pub(super) fn handle(incoming: IncomingRequest) -> BoxFuture<'static, HandlerResult> {
    incoming.exchange.set_operation_name("Own");
    let path = incoming.target.key.clone();
    incoming.route_to(&ROUTER, &path)
}

async fn handle_admin_api(exchange: Exchange, AuthorizedAdmin(pass, request): AuthorizedAdmin) -> HandlerResult {
    exchange.set_operation_name("Admin");
    api::handle(&exchange.server.gateway, pass, request).await
}

/// Renders the metrics in the Prometheus text format.
async fn handle_metrics(exchange: Exchange, _: AuthorizedAdmin) -> HandlerResult {
    let Some(handle) = exchange.server.hooks.metrics.clone() else {
        return Err(S3Error::with_message(Code::NotImplemented, "Metrics are not enabled in this process."));
    };
    let text = runtime::spawn_blocking(move || scrape::render_metrics(handle.render()))
        .await
        .map_err(|_| Code::InternalError)?;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

async fn handle_grants_api(exchange: Exchange, mut incoming: IncomingRequest) -> HandlerResult {
    let auth = incoming.authenticate(&exchange.server.signature_rules).await?;
    let bucket = split_first_segment(&incoming.target.key).1.to_owned();
    let request = admit_bucket_api_request(incoming, auth, bucket, String::new())?;
    exchange.set_operation_name("Grants");
    grants::handle(&exchange.server.gateway, request).await
}

async fn handle_history_api(exchange: Exchange, mut incoming: IncomingRequest) -> HandlerResult {
    let auth = incoming.authenticate(&exchange.server.signature_rules).await?;
    let (bucket, rest) = split_first_segment(split_first_segment(&incoming.target.key).1);
    let bucket = bucket.to_owned();
    let rest = rest.to_owned();
    let trail = exchange.trail();
    let operation = history::operation_name(&incoming.head.method, &rest);
    exchange.set_operation_name(operation);
    trail.record_operation(operation);
    trail.record_bucket_and_key(&bucket, "");
    history::handle(&exchange.server.gateway, admit_bucket_api_request(incoming, auth, bucket, rest)?).await
}

fn split_first_segment(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

/// Returns the request for an API that bucket owners use. Its handlers authorize it against the bucket.
fn admit_bucket_api_request(
    incoming: IncomingRequest,
    auth: Authentication,
    bucket: String,
    key: String,
) -> Result<GatewayRequest, S3Error> {
    if auth.caller.is_anonymous() {
        return Err(Code::AccessDenied.into());
    }
    authenticate::charge_rate_limit(&incoming.exchange.server, &auth.caller, &auth.access_key, &incoming.head)?;
    require_sigv4_header_signature(&auth)?;
    let Authentication { caller, signature, payload, .. } = auth;
    Ok(GatewayRequest {
        bucket,
        key,
        document_len: api::MAX_BODY_LEN,
        signature,
        payload,
        ..incoming.into_request(caller)
    })
}

/// Extracts a request whose caller is allowed the `admin:` action of its path.
struct AuthorizedAdmin(AuthorizedPass, GatewayRequest);

impl FromRequest<()> for AuthorizedAdmin {
    type Rejection = S3Error;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, S3Error> {
        let mut incoming = IncomingRequest::from_request(request, &()).await?;
        let server = incoming.exchange.server.clone();
        let auth = incoming.authenticate(&server.signature_rules).await?;
        // Root must be able to administer a gateway whose rate limit it has used up.
        if !auth.caller.is_root() && !auth.caller.is_anonymous() {
            authenticate::charge_rate_limit(&server, &auth.caller, &auth.access_key, &incoming.head)?;
        }
        let signature_check = require_sigv4_header_signature(&auth);
        let Authentication { caller, signer, signature, payload, .. } = auth;
        let request = incoming.into_request(caller.with_credentials(signer));
        let request = GatewayRequest { document_len: api::MAX_BODY_LEN, signature, payload, ..request };
        // Temporary credentials are allowed no admin action, because anything they created here would outlive them.
        let action = gate::required_admin_action(&request).filter(|_| request.caller.session().is_none());
        let pass = gate::authorize_admin_action(&server.gateway, &request, action)?;
        signature_check.map(|()| Self(pass, request))
    }
}

/// Rejects presigned URLs, because they get passed on, and their creator took the path for an object key. Rejects
/// Signature Version 2, because it does not sign the host.
fn require_sigv4_header_signature(auth: &Authentication) -> Result<(), S3Error> {
    if auth.signature_place == SignatureLocation::Query || auth.is_sigv2 {
        let message =
            "This API requires Signature Version 4 in the Authorization header. It accepts no presigned URLs.";
        return Err(S3Error::with_message(Code::AccessDenied, message));
    }
    Ok(())
}
