//! MinIO's admin API on the S3 port, below `/minio/`, and its health, so that what was set up for MinIO goes on working.
//!
//! `minio` may be the name of a bucket. The two are told apart by what is signed: MinIO's admin clients sign for no region,
//! and S3's always for one. So a bucket of this name has all its keys, and a signature for one of them is good for nothing
//! here. Without any signature there is its health alone.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header, request};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::render::Form;
use super::{Inner, Progress, authenticate};
use crate::admin;
use crate::auth::Rules;
use crate::error::{Code, S3Error};
use crate::gate::Reach;
use crate::minio::{self, Payload, Said, sealed};
use crate::operation::{Target, Version};
use crate::origin::Peer;
use crate::request::{Content, Reply, Request, Unread};

/// In the place of a bucket.
const SPACE: &str = "minio";

/// How long a request waits for its turn to derive a key.
const TURN_TIME: Duration = Duration::from_secs(5);

/// The same for an answer, when what it tells is done: the secret of a key that was made is in no other.
const SEAL_TIME: Duration = Duration::from_secs(60);

/// A key takes 64 MiB to derive: one at a time is, for those who administer, and one for who sees to his own keys, so that
/// nobody of these is in the way of those.
static TURNS: [Semaphore; 2] = [Semaphore::const_new(1), Semaphore::const_new(1)];

/// What `/minio/health/` answers for, in the words of ours: `live` or `ready`. `None` for a request that has a signature, or
/// parameters.
pub(super) fn health(target: &Target, headers: &HeaderMap) -> Option<&'static str> {
    let is_bare = target.query.0.is_empty() && !headers.contains_key(header::AUTHORIZATION);
    if target.bucket != SPACE || target.virtual_host || !is_bare {
        return None;
    }
    match target.key.as_str() {
        "health/live" => Some("live"),
        "health/ready" | "health/cluster" | "health/cluster/read" => Some("ready"),
        _ => None,
    }
}

/// Whether a request is for this API.
pub(super) fn is_one(target: &Target, headers: &HeaderMap) -> bool {
    target.bucket == SPACE && !target.virtual_host && authenticate::scope_part(headers, 2) == Some("")
}

/// Answers it, where it is signed in the header by version 4, its body with it.
pub(super) async fn answer(
    service: &Inner,
    mut head: request::Parts,
    target: Target,
    body: Body,
    progress: &mut Progress,
) -> Reply {
    let gateway = &service.gateway;
    progress.form = Form::Minio;
    progress.operation = "Minio";
    let signed = authenticate::authenticate(gateway, &Rules::s3(""), &mut head, &target, &progress.trail).await?;
    authenticate::count(gateway, (&signed.caller, &signed.access_key), &head)?;
    // As IAM's, it is for who comes by a key: what a session makes would last longer.
    let known = signed.known.filter(|_| signed.caller.session().is_none()).ok_or(Code::AccessDenied)?;
    let access_key = signed.access_key;
    let secret_key = zeroize::Zeroizing::new(known.secret_key(&gateway.settings().keyring, &access_key)?.to_owned());
    if !matches!(signed.signature.map(|signature| signature.content), Some(Content::Sha256(_))) {
        return Err(S3Error::with(Code::XAmzContentSHA256Mismatch, "The body must be signed as a whole."));
    }
    let call = minio::find(&head.method, &target.key, &target.query)?;
    progress.operation = call.name();
    let mut request = Request {
        id: progress.id.clone(),
        trail: progress.trail.clone(),
        caller: signed.caller,
        method: head.method,
        bucket: target.bucket,
        key: target.key,
        query: target.query.into(),
        version: Version::Current,
        document_len: admin::MAX_BODY_LEN + sealed::overhead(admin::MAX_BODY_LEN),
        virtual_host: target.virtual_host,
        signature: signed.signature,
        peer: head.extensions.get::<Peer>().copied(),
        headers: head.headers.into(),
        payload: signed.payload,
        body: Unread::new(body),
    };
    let (pass, reach) = call.admit(gateway, &request)?;
    let document = request.read_document(gateway).await?;
    let sent = match call.payload() {
        Payload::Plain => document.to_vec(),
        Payload::Sealed => {
            let secret_key = secret_key.clone();
            let opened = in_turn((reach, TURN_TIME), move || sealed::open(&secret_key, &document)).await?;
            let problem = "The body is not sealed under the secret key that signed the request.";
            opened.ok_or_else(|| S3Error::with(Code::XMinioAdminConfigBadJSON, problem))?
        }
    };
    let said = Box::pin(minio::answer(gateway, call, (pass, reach), &request, &access_key, &sent)).await?;
    let (status, body) = match said {
        Said::Done => (StatusCode::OK, Vec::new()),
        Said::NoContent => (StatusCode::NO_CONTENT, Vec::new()),
        Said::Plain(text) => (StatusCode::OK, text.into_bytes()),
        Said::Sealed(text) => {
            let seal = move || sealed::seal(&secret_key, text.as_bytes());
            (StatusCode::OK, in_turn((reach, SEAL_TIME), seal).await?.ok_or(Code::InternalError)?)
        }
    };
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Does what takes a derived key. `SlowDown` where the turn does not come in time.
async fn in_turn<T: Send + 'static>(
    (reach, patience): (Reach, Duration),
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, S3Error> {
    let turn = timeout(patience, TURNS[usize::from(reach == Reach::Own)].acquire()).await;
    let turn = turn.ok().and_then(Result::ok).ok_or(Code::SlowDown)?;
    let work = tokio::task::spawn_blocking(move || {
        // Held to the end of the work, whoever waits for it.
        let _turn = turn;
        work()
    });
    work.await.map_err(|_| Code::InternalError.into())
}
