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
use cairn_gateway_core::gate::Reach;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Content, Reply, Request};
use cairn_gateway_core::routing::extract::routable;
use cairn_gateway_core::routing::{GET, Router, Routes};
use cairn_gateway_minio::{self as minio, Call, CallResponse, Payload, unsupported};
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Target;
use cairn_gateway_protocol::sealed;
use cairn_storage_base::runtime;
use http::{HeaderMap, Response, StatusCode, header};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::authenticate::{self, Signed};
use super::incoming::Incoming;
use crate::exchange::{ErrorFormat, Exchange};

/// The first path segment, where a bucket name would be.
const PATH_SEGMENT: &str = "minio";

/// How long a request waits for a key derivation permit to decrypt its body.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a response waits for a key derivation permit to encrypt its body. Longer than for a request, because the
/// change has already been made, and the secret of a new access key is returned only in this response.
const SEAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Permits for deriving the encryption key of a request or response body. A derivation needs 64 MiB, so only one runs
/// at a time for administrators and one for users who manage their own access keys. Separate permits keep users from
/// blocking administrators.
static DERIVATION_PERMITS: [Semaphore; 2] = [Semaphore::const_new(1), Semaphore::const_new(1)];

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let mut routes =
        Routes::default().fallback(async |request: Request| unsupported::error(&request.method, &request.key));
    for version in ["v3", "v4"] {
        routes = routes.route(GET, &format!("admin/{version}/trace"), trace);
        for call in Call::all() {
            let handler = move |exchange, Extension(keys), request| run(call, exchange, keys, request);
            routes = routes.route(&[call.method()], &format!("admin/{version}/{}", call.name()), handler);
        }
    }
    routes.build()
});

/// The keys that signed a request. The secret one encrypts the bodies of some calls.
#[derive(Clone)]
struct Keys {
    access_key: String,
    secret_key: Zeroizing<String>,
}

/// Returns whether a request is for MinIO's admin API.
pub(super) fn handles(target: &Target, headers: &HeaderMap) -> bool {
    target.bucket == PATH_SEGMENT
        && !target.virtual_host
        && (authenticate::scope_part(headers, 2) == Some("") || is_scrape(target, headers))
}

/// Returns whether a request is for MinIO's metrics. Those take a bearer token, which no S3 client sends.
fn is_scrape(target: &Target, headers: &HeaderMap) -> bool {
    let has_token = headers.get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"Bearer "));
    has_token && unsupported::is_metrics(&target.key)
}

/// Handles an admin call. It must have a Signature Version 4 header that also covers the body.
pub(super) async fn respond(mut incoming: Incoming) -> Reply {
    let exchange = incoming.exchange.clone();
    let gateway = &exchange.server.gateway;
    exchange.facts().error_format = ErrorFormat::Minio;
    exchange.set_operation("Minio");
    if is_scrape(&incoming.target, &incoming.head.headers) {
        return Err(unsupported::error(&incoming.head.method, &incoming.target.key));
    }
    let Signed { caller, access_key, known, signer, signature, payload, .. } =
        incoming.authenticate(&Rules::s3("")).await?;
    authenticate::count(&exchange.server, (&caller, &access_key), &incoming.head)?;
    // As in IAM, temporary credentials are denied: anything they created would outlive them.
    let known = known.filter(|_| caller.session().is_none()).ok_or(Code::AccessDenied)?;
    let secret_key = Zeroizing::new(known.secret_key(&gateway.settings().keyring, &access_key)?.to_owned());
    if !matches!(signature.map(|signature| signature.content), Some(Content::Sha256(_))) {
        let problem = "The signature must cover the SHA-256 hash of the entire request body.";
        return Err(S3Error::with(Code::XAmzContentSHA256Mismatch, problem));
    }
    let document_len = api::MAX_BODY_LEN + sealed::overhead(api::MAX_BODY_LEN);
    let request = Request { document_len, signature, payload, ..incoming.into_request(caller.with_signer(signer)) };
    let (path, mut request) = (request.key.clone(), routable(gateway, None, request));
    request.extensions_mut().insert(exchange.clone());
    request.extensions_mut().insert(Keys { access_key, secret_key });
    ROUTER.call(&path, request).await
}

async fn trace(exchange: Exchange, gateway: Gateway, request: Request) -> Reply {
    exchange.set_operation("trace");
    minio::trace(gateway, request).await
}

/// Authorizes and runs a call of the table.
async fn run(call: Call, exchange: Exchange, Keys { access_key, secret_key }: Keys, mut request: Request) -> Reply {
    let gateway = &exchange.server.gateway;
    call.check_parameters(&request.query)?;
    exchange.set_operation(call.name());
    let (pass, reach) = call.admit(gateway, &request)?;
    let document = request.read_document(gateway).await?;
    let sent = match call.payload() {
        Payload::Plain => document.to_vec(),
        Payload::Sealed => {
            let secret_key = secret_key.clone();
            let opened =
                with_derivation_permit((reach, OPEN_TIMEOUT), move || sealed::open(&secret_key, &document)).await?;
            let problem = "The request body is not encrypted with the secret key that signed the request.";
            opened.ok_or_else(|| S3Error::with(Code::XMinioAdminConfigBadJSON, problem))?
        }
    };
    let output = Box::pin(minio::respond(gateway, call, (pass, reach), &request, &access_key, &sent)).await?;
    let (status, body) = match output {
        CallResponse::Done => (StatusCode::OK, Vec::new()),
        CallResponse::NoContent => (StatusCode::NO_CONTENT, Vec::new()),
        CallResponse::Plain(text) => (StatusCode::OK, text.into_bytes()),
        CallResponse::Sealed(text) => {
            let seal = move || sealed::seal(&secret_key, text.as_bytes());
            (StatusCode::OK, with_derivation_permit((reach, SEAL_TIMEOUT), seal).await?.ok_or(Code::InternalError)?)
        }
    };
    Ok(json_response(status, body))
}

fn json_response(status: StatusCode, body: Vec<u8>) -> Response<Body> {
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Runs `derive`, which derives an encryption key, on a blocking thread. Fails with `SlowDown` if no permit is free
/// within `max_wait`.
async fn with_derivation_permit<T: Send + 'static>(
    (reach, max_wait): (Reach, Duration),
    derive: impl FnOnce() -> T + Send + 'static,
) -> Result<T, S3Error> {
    let permit = timeout(max_wait, DERIVATION_PERMITS[usize::from(reach == Reach::Own)].acquire()).await;
    let permit = permit.ok().and_then(Result::ok).ok_or(Code::SlowDown)?;
    let task = runtime::spawn_blocking(move || {
        // Hold the permit until the work ends, even if the request is cancelled.
        let _permit = permit;
        derive()
    });
    task.await.map_err(|_| Code::InternalError.into())
}
