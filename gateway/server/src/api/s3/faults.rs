//! Applies fault injection rules to authenticated S3 requests. Used only with `--allow-faults`.
//!
//! Rules apply before authorization, and also to presigned URLs and signed forms. Shutdown ends a delay. A response
//! without a body is dropped instead of cut. For a cut or dropped response, logs and metrics show the status that the
//! operation returned.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::faults::{Failure, Fault};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_ops::deferred::final_reply;
use cairn_gateway_ops::listener::Listening;
use cairn_gateway_protocol::table::OperationSpec;
use cairn_storage_base::request_context::note_client_cause;
use http::{HeaderName, Method, Response, header};
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::exchange::Exchange;

/// The response header that names the fault rule that affected the request.
const RULE_ID: HeaderName = HeaderName::from_static("x-cairn-fault");

/// The pause between sending the last byte of a truncated body and aborting the response. The abort discards whatever
/// has not been written yet.
const FLUSH_TIME: Duration = Duration::from_millis(50);

/// A response extension, and the error that it causes: the server closes the connection, or resets the HTTP/2 stream,
/// instead of sending the response.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("a fault rule dropped the response")]
pub(crate) struct Dropped;

/// Runs an operation under the fault rules. `finish` converts the operation's response into the one for the client.
pub(super) async fn dispatch(
    exchange: &Exchange,
    route: &'static OperationSpec,
    request: Request,
    finish: impl FnOnce(Response<Body>) -> Reply,
) -> Reply {
    let gateway = &exchange.server.gateway;
    let (fault, is_head) = (select(gateway, route, &request), request.method == Method::HEAD);
    let operation = async move { finish(cairn_gateway_ops::dispatch::dispatch(gateway, route, request).await?) };
    let Some(Fault { rule_id, delay, failure }) = fault else { return operation.await };
    tracing::info!(
        request_id = exchange.id(),
        rule = rule_id,
        operation = route.operation.as_str(),
        "injecting a fault"
    );
    if let Some(delay) = delay {
        // Shutdown ends the delay, because it waits for requests in flight.
        gateway.listeners().closing.run_until_cancelled(sleep(delay)).await;
    }
    if failure.is_some() {
        note_client_cause();
    }
    let reply = match failure {
        None => operation.await,
        Some(Failure::Error(code)) => Err(code.into()),
        // A slow operation must complete before its response is lost.
        Some(Failure::Cut(_) | Failure::Drop) => async { final_reply(operation.await?).await }.await,
    };
    let mut response = reply.unwrap_or_else(|error| exchange.fail(error));
    response.headers_mut().insert(RULE_ID, rule_id.into());
    let len = if is_head { 0 } else { body_len(&response) };
    Ok(match failure {
        Some(Failure::Cut(bytes)) if len > 0 => {
            response.map(|inner| Body::new(CutBody { inner, len, left: bytes.min(len - 1), flushing: None }))
        }
        Some(Failure::Cut(_) | Failure::Drop) => {
            response.extensions_mut().remove::<Listening>();
            response.extensions_mut().insert(Dropped);
            response
        }
        None | Some(Failure::Error(_)) => response,
    })
}

/// Returns the fault for a request. Anonymous requests get none, so that they cannot use up the number of requests that
/// a rule may affect.
fn select(gateway: &Gateway, route: &OperationSpec, request: &Request) -> Option<Fault> {
    let faults = gateway.faults().filter(|_| !request.caller.is_anonymous())?;
    let key = if request.key.is_empty() { request.query.get("prefix").unwrap_or_default() } else { &request.key };
    faults.hit(route.operation, &request.bucket, key)
}

/// Returns the length of a response's body in bytes, or 0 if it is unknown.
fn body_len(response: &Response<Body>) -> u64 {
    let declared = || response.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
    response.body().size_hint().exact().or_else(declared).unwrap_or(0)
}

/// A body that announces its full length, and fails before its end.
struct CutBody {
    inner: Body,
    /// The announced bytes that have not been sent.
    len: u64,
    /// The bytes to send before failing. Less than `len`.
    left: u64,
    flushing: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for CutBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if this.left == 0 {
            ready!(this.flushing.get_or_insert_with(|| Box::pin(sleep(FLUSH_TIME))).as_mut().poll(cx));
            return Poll::Ready(Some(Err(axum::Error::new(io::Error::other("a fault rule cut the response")))));
        }
        Pin::new(&mut this.inner).poll_frame(cx).map_ok(|frame| {
            frame.map_data(|mut data| {
                data.truncate(usize::try_from(this.left).unwrap_or(usize::MAX));
                this.left -= data.len() as u64;
                this.len -= data.len() as u64;
                data
            })
        })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len)
    }
}
