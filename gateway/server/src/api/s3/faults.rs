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
use cairn_gateway_core::faults::{InjectedFailure, InjectedFault};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_ops::deferred::await_final_reply;
use cairn_gateway_ops::listener::PendingEventStream;
use cairn_gateway_protocol::table::OperationSpec;
use cairn_storage_base::request_context::mark_client_caused;
use http::{HeaderName, Method, Response, header};
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::exchange::Exchange;

/// The response header that names the fault rule that affected the request.
const RULE_ID_HEADER: HeaderName = HeaderName::from_static("x-cairn-fault");

/// The pause between sending the last byte of a truncated body and aborting the response. The abort discards whatever
/// has not been written yet.
const FLUSH_DELAY: Duration = Duration::from_millis(50);

/// A response extension, and the error that it causes: the server closes the connection, or resets the HTTP/2 stream,
/// instead of sending the response.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("a fault rule dropped the response")]
pub(crate) struct DroppedResponse;

/// Runs an operation under the fault rules. `finish` converts the operation's response into the one for the client.
pub(super) async fn dispatch_with_faults(
    exchange: &Exchange,
    route: &'static OperationSpec,
    request: GatewayRequest,
    finish: impl FnOnce(Response<Body>) -> HandlerResult,
) -> HandlerResult {
    let gateway = &exchange.server.gateway;
    let fault = match_fault_and_count_hit(gateway, route, &request);
    let is_head = request.method == Method::HEAD;
    let operation =
        async move { finish(cairn_gateway_ops::dispatch::authorize_and_dispatch(gateway, route, request).await?) };
    let Some(InjectedFault { rule_id, delay, failure }) = fault else { return operation.await };
    tracing::info!(
        request_id = exchange.request_id(),
        rule = rule_id,
        operation = route.operation.as_str(),
        "injecting a fault"
    );
    if let Some(delay) = delay {
        // Shutdown ends the delay, because it waits for requests in flight.
        gateway.listeners().closing.run_until_cancelled(sleep(delay)).await;
    }
    if failure.is_some() {
        mark_client_caused();
    }
    let result = match failure {
        None => operation.await,
        Some(InjectedFailure::Error(code)) => Err(code.into()),
        // A slow operation must complete before its response is lost.
        Some(InjectedFailure::Cut(_) | InjectedFailure::Drop) => {
            async { await_final_reply(operation.await?).await }.await
        }
    };
    let mut response = result.unwrap_or_else(|error| exchange.record_and_render_error(error));
    response.headers_mut().insert(RULE_ID_HEADER, rule_id.into());
    let len = if is_head { 0 } else { body_len(&response) };
    Ok(match failure {
        Some(InjectedFailure::Cut(bytes)) if len > 0 => response.map(|inner| {
            Body::new(TruncatedBody { inner, unsent_len: len, len_until_cut: bytes.min(len - 1), flush_timer: None })
        }),
        Some(InjectedFailure::Cut(_) | InjectedFailure::Drop) => {
            response.extensions_mut().remove::<PendingEventStream>();
            response.extensions_mut().insert(DroppedResponse);
            response
        }
        None | Some(InjectedFailure::Error(_)) => response,
    })
}

/// Returns the fault for a request. Anonymous requests get none, so that they cannot use up the number of requests that
/// a rule may affect.
fn match_fault_and_count_hit(
    gateway: &Gateway,
    route: &OperationSpec,
    request: &GatewayRequest,
) -> Option<InjectedFault> {
    let faults = gateway.fault_rules().filter(|_| !request.caller.is_anonymous())?;
    let key = if request.key.is_empty() { request.query.get("prefix").unwrap_or_default() } else { &request.key };
    faults.match_and_count_hit(route.operation, &request.bucket, key)
}

/// Returns the length of a response's body in bytes, or 0 if it is unknown.
fn body_len(response: &Response<Body>) -> u64 {
    let declared = || response.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
    response.body().size_hint().exact().or_else(declared).unwrap_or(0)
}

/// A body that announces its full length, and fails before its end.
struct TruncatedBody {
    inner: Body,
    /// The announced bytes that have not been sent.
    unsent_len: u64,
    /// The bytes to send before failing. Less than `unsent_len`.
    len_until_cut: u64,
    flush_timer: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for TruncatedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if this.len_until_cut == 0 {
            ready!(this.flush_timer.get_or_insert_with(|| Box::pin(sleep(FLUSH_DELAY))).as_mut().poll(cx));
            return Poll::Ready(Some(Err(axum::Error::new(io::Error::other("a fault rule cut the response")))));
        }
        Pin::new(&mut this.inner).poll_frame(cx).map_ok(|frame| {
            frame.map_data(|mut data| {
                data.truncate(usize::try_from(this.len_until_cut).unwrap_or(usize::MAX));
                this.len_until_cut -= data.len() as u64;
                this.unsent_len -= data.len() as u64;
                data
            })
        })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.unsent_len)
    }
}
