//! Serves MinIO's admin API under `/minio/` on the S3 port, so that existing MinIO tooling works.
//!
//! `minio` is also a valid bucket name. The signature distinguishes the API from such a bucket: MinIO admin clients
//! sign with an empty region, and S3 clients never do. All object keys of such a bucket therefore stay usable, and a
//! signature for one of them is not valid for this API.
//!
//! Only root can find root's keys, and users who manage their own keys cannot block an administrator.

use std::sync::LazyLock;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::response::IntoResponse;
use cairn_gateway_admin::api;
use cairn_gateway_core::gate::AdminReach;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult, SignedPayloadKind};
use cairn_gateway_core::routing::extract::to_routable_request;
use cairn_gateway_core::routing::{ApiRouter, GET, RouterBuilder};
use cairn_gateway_minio::{self as minio, MinioCall, MinioPayload, MinioResponse, unsupported};
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::minio_encryption;
use cairn_gateway_protocol::operation::RequestTarget;
use cairn_storage_base::runtime;
use http::{HeaderMap, Response, StatusCode, header};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::authenticate::{self, Authentication};
use super::incoming::IncomingRequest;
use crate::exchange::{ErrorFormat, Exchange};

/// The first path segment, where a bucket name would be.
const PATH_SEGMENT: &str = "minio";

/// How long a request waits for a key derivation permit to decrypt its body.
const DECRYPT_PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a response waits for a key derivation permit to encrypt its body. Longer than for a request, because the
/// change has already been made, and the secret of a new access key is returned only in this response.
const ENCRYPT_PERMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Permits for deriving the encryption key of a request or response body. A derivation needs 64 MiB, so only one runs
/// at a time for administrators and one for users who manage their own access keys. Separate permits keep users from
/// blocking administrators.
static DERIVATION_PERMITS: [Semaphore; 2] = [Semaphore::const_new(1), Semaphore::const_new(1)];

static ROUTER: LazyLock<ApiRouter> = LazyLock::new(|| {
    let mut routes = RouterBuilder::default()
        .fallback(async |request: GatewayRequest| unsupported::unsupported_call_error(&request.method, &request.key));
    for version in ["v3", "v4"] {
        routes = routes.route(GET, &format!("admin/{version}/trace"), handle_trace);
        for call in MinioCall::all() {
            let handler =
                move |exchange, Extension(keys), request| authorize_and_run_call(call, exchange, keys, request);
            routes = routes.route(&[call.method()], &format!("admin/{version}/{}", call.name()), handler);
        }
    }
    routes.build()
});

/// The keys that signed a request. The secret one encrypts the bodies of some calls.
#[derive(Clone)]
struct SigningKeys {
    access_key: String,
    secret_key: Zeroizing<String>,
}

/// Returns whether a request is for MinIO's admin API.
pub(super) fn is_minio_admin_request(target: &RequestTarget, headers: &HeaderMap) -> bool {
    target.bucket == PATH_SEGMENT
        && !target.virtual_host
        && (authenticate::credential_region(headers) == Some("") || is_metrics_scrape(target, headers))
}

/// Returns whether a request is for MinIO's metrics. Those take a bearer token, which no S3 client sends.
fn is_metrics_scrape(target: &RequestTarget, headers: &HeaderMap) -> bool {
    let has_token = headers.get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"Bearer "));
    has_token && unsupported::is_metrics_path(&target.key)
}

/// Handles an admin call. It must have a Signature Version 4 header that also covers the body.
pub(super) async fn handle(mut incoming: IncomingRequest) -> HandlerResult {
    let exchange = incoming.exchange.clone();
    let gateway = &exchange.server.gateway;
    exchange.lock_facts().error_format = ErrorFormat::Minio;
    exchange.set_operation_name("Minio");
    if is_metrics_scrape(&incoming.target, &incoming.head.headers) {
        return Err(unsupported::unsupported_call_error(&incoming.head.method, &incoming.target.key));
    }
    let Authentication { caller, access_key, cached_key, signer, signature, payload, .. } =
        incoming.authenticate(&SignatureRules::for_s3("")).await?;
    authenticate::charge_rate_limit(&exchange.server, &caller, &access_key, &incoming.head)?;
    // As in IAM, temporary credentials are denied: anything they created would outlive them.
    let cached_key = cached_key.filter(|_| caller.session().is_none()).ok_or(Code::AccessDenied)?;
    let secret_key = Zeroizing::new(cached_key.unseal_secret_key(&gateway.settings().keyring, &access_key)?.to_owned());
    if !matches!(signature.map(|signature| signature.content), Some(SignedPayloadKind::Sha256(_))) {
        let message = "The signature must cover the SHA-256 hash of the entire request body.";
        return Err(S3Error::with_message(Code::XAmzContentSHA256Mismatch, message));
    }
    let document_len = api::MAX_BODY_LEN + minio_encryption::encryption_overhead(api::MAX_BODY_LEN);
    let request =
        GatewayRequest { document_len, signature, payload, ..incoming.into_request(caller.with_credentials(signer)) };
    let path = request.key.clone();
    let mut request = to_routable_request(gateway, None, request);
    request.extensions_mut().insert(exchange.clone());
    request.extensions_mut().insert(SigningKeys { access_key, secret_key });
    ROUTER.dispatch(&path, request).await
}

async fn handle_trace(exchange: Exchange, gateway: Gateway, request: GatewayRequest) -> HandlerResult {
    exchange.set_operation_name("trace");
    minio::handle_trace(gateway, request).await
}

/// Authorizes and runs a call of the table.
async fn authorize_and_run_call(
    call: MinioCall,
    exchange: Exchange,
    SigningKeys { access_key, secret_key }: SigningKeys,
    mut request: GatewayRequest,
) -> HandlerResult {
    let gateway = &exchange.server.gateway;
    call.check_parameters(&request.query)?;
    exchange.set_operation_name(call.name());
    let (pass, reach) = call.authorize(gateway, &request)?;
    let document = request.read_verified_body(gateway).await?;
    let plaintext = match call.payload() {
        MinioPayload::Plain => document.to_vec(),
        MinioPayload::Encrypted => {
            let secret_key = secret_key.clone();
            let decrypted = run_blocking_key_derivation(reach, DECRYPT_PERMIT_TIMEOUT, move || {
                minio_encryption::decrypt_payload(&secret_key, &document)
            })
            .await?;
            let message = "The request body is not encrypted with the secret key that signed the request.";
            decrypted.ok_or_else(|| S3Error::with_message(Code::XMinioAdminConfigBadJSON, message))?
        }
    };
    let output = Box::pin(minio::handle_call(gateway, call, pass, reach, &request, &access_key, &plaintext)).await?;
    let (status, body) = match output {
        MinioResponse::EmptyOk => (StatusCode::OK, Vec::new()),
        MinioResponse::NoContent => (StatusCode::NO_CONTENT, Vec::new()),
        MinioResponse::Json(text) => (StatusCode::OK, text.into_bytes()),
        MinioResponse::EncryptedJson(text) => {
            let encrypt = move || minio_encryption::encrypt_payload(&secret_key, text.as_bytes());
            (
                StatusCode::OK,
                run_blocking_key_derivation(reach, ENCRYPT_PERMIT_TIMEOUT, encrypt)
                    .await?
                    .ok_or(Code::InternalError)?,
            )
        }
    };
    Ok(json_response(status, body))
}

fn json_response(status: StatusCode, body: Vec<u8>) -> Response<Body> {
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Runs `derive`, which derives an encryption key, on a blocking thread. Fails with `SlowDown` if no permit is free
/// within `max_wait`.
async fn run_blocking_key_derivation<T: Send + 'static>(
    reach: AdminReach,
    max_wait: Duration,
    derive: impl FnOnce() -> T + Send + 'static,
) -> Result<T, S3Error> {
    let permit = timeout(max_wait, DERIVATION_PERMITS[usize::from(reach == AdminReach::Own)].acquire()).await;
    let permit = permit.ok().and_then(Result::ok).ok_or(Code::SlowDown)?;
    let task = runtime::spawn_blocking(move || {
        // Hold the permit until the work ends, even if the request is cancelled.
        let _permit = permit;
        derive()
    });
    task.await.map_err(|_| Code::InternalError.into())
}
