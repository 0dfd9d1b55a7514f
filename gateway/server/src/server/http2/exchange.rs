//! Serves one HTTP/2 stream: normalizes the request to its HTTP/1.1 form and sends the response at a minimum rate.

use std::future::poll_fn;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::unconstrained;

use super::upload::{self, Http2RequestBody};
use crate::api::s3::DroppedResponse;
use crate::options::ServerLimits;
use crate::pace::{MinRateTimer, SHUTDOWN_STALL_TIMEOUT, ShutdownToken};
use crate::server::date::insert_date_header;

/// Maximum length in bytes of a response's last piece that carries `END_STREAM` itself. A longer piece is followed by
/// an empty one with that flag.
const MAX_FINAL_FRAME_LEN: usize = 16 << 10;

/// How a stream ended.
pub(super) enum StreamOutcome {
    /// A long response was sent, whose end may still be in the connection's buffers.
    LongResponseSent,
    /// Any other response was at least started.
    Responded,
    /// The client reset the stream before the response started.
    Reset,
}

/// Serves a stream until it ends. A stream reset cancels the request, as closing an HTTP/1.1 connection does.
pub(super) async fn serve_stream<F, B>(
    request: Request<RecvStream>,
    mut responder: SendResponse<TrackedBytes>,
    handler: impl FnOnce(Request<Http2RequestBody>) -> F,
    limits: ServerLimits,
    shutdown_token: ShutdownToken,
    frame_lock: &Mutex<()>,
) -> StreamOutcome
where
    F: Future<Output = Response<B>> + Unpin,
    B: Body<Data = Bytes> + Unpin,
{
    let length = upload::body_length(&request);
    let (mut head, body) = request.into_parts();
    normalize_headers(&mut head.headers, length);
    let is_head = head.method == Method::HEAD;
    let mut expects_continue =
        head.headers.get(header::EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    let (first_read, mut was_read) = oneshot::channel();
    let (body, mut receiver) = upload::split_body(body, length, first_read);
    let mut handling = handler(Request::from_parts(head, body));
    let handled = receiver.receive_during(async {
        loop {
            tokio::select! {
                biased;
                _ = poll_fn(|cx| responder.poll_reset(cx)) => return None,
                response = &mut handling => return Some(response),
                read = &mut was_read, if expects_continue => {
                    expects_continue = false;
                    if read.is_ok() {
                        let mut continue_response = Response::new(());
                        *continue_response.status_mut() = StatusCode::CONTINUE;
                        responder.send_informational(continue_response).ok()?;
                    }
                }
            }
        }
    });
    let Some(response) = handled.await else { return StreamOutcome::Reset };
    let pace = MinRateTimer::new(limits.min_rate, limits.write_window)
        .with_shutdown_stall_limit(shutdown_token.clone(), SHUTDOWN_STALL_TIMEOUT);
    // When curl sees the headers of an error response it ends its upload early, and h2 then resets the stream. Queue
    // the headers and body together before the connection is polled again, so that the error body is not lost.
    let frame_lock = receiver.is_open().then_some(frame_lock);
    match receiver
        .receive_during(run_with_first_poll_locked(frame_lock, send_response(response, is_head, &mut responder, pace)))
        .await
    {
        Ok(sent) => {
            receiver.drain_after_response(limits.min_rate, shutdown_token).await;
            if sent > MAX_FINAL_FRAME_LEN as u64 { StreamOutcome::LongResponseSent } else { StreamOutcome::Responded }
        }
        Err(error) => {
            tracing::debug!(%error, "HTTP/2 response was aborted");
            responder.send_reset(error.reason().unwrap_or(Reason::INTERNAL_ERROR));
            StreamOutcome::Responded
        }
    }
}

/// Runs `work`, holding `lock`, if given, until `work` first yields.
async fn run_with_first_poll_locked<T>(lock: Option<&Mutex<()>>, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    let output = lock.and_then(|lock| {
        let _held = lock.lock();
        unconstrained(&mut work).now_or_never()
    });
    match output {
        Some(output) => output,
        None => work.await,
    }
}

/// Rewrites the headers into the HTTP/1.1 form that signatures, policies and operations expect.
fn normalize_headers(headers: &mut HeaderMap, length: Option<u64>) {
    trim_header_values(headers);
    // Join the `Cookie` headers, which HTTP/2 clients may split (RFC 9113, 8.2.3).
    let cookies: Vec<_> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
    if length.is_none() {
        // Without this header the request would appear to have no body.
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Trims header values. Surrounding white space is insignificant in HTTP/1.1 and is not signed, and HTTP/2 clients
/// reject responses that contain it.
fn trim_header_values(headers: &mut HeaderMap) {
    for value in headers.values_mut() {
        let trimmed = value.as_bytes().trim_ascii();
        if trimmed.len() < value.len()
            && let Ok(trimmed) = HeaderValue::from_bytes(trimmed)
        {
            *value = trimmed;
        }
    }
}

/// Sends a response, one piece of its body at a time, and returns the body's length. On error the stream is left open,
/// for the caller to reset.
async fn send_response<B: Body<Data = Bytes> + Unpin>(
    response: Response<B>,
    is_head: bool,
    responder: &mut SendResponse<TrackedBytes>,
    mut pace: MinRateTimer,
) -> Result<u64, h2::Error> {
    let (mut head, mut body) = response.into_parts();
    if head.extensions.get::<DroppedResponse>().is_some() {
        return Err(Reason::INTERNAL_ERROR.into());
    }
    trim_header_values(&mut head.headers);
    head.headers.remove(header::CONNECTION);
    insert_date_header(&mut head.headers);
    let has_content = !is_head && !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if let Some(length) = body.size_hint().exact().filter(|_| has_content) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let mut is_ended = !has_content || body.is_end_stream();
    let mut stream = responder.send_response(Response::from_parts(head, ()), is_ended)?;
    let mut sent = 0;
    while !is_ended {
        let frame = tokio::select! {
            biased;
            reason = poll_fn(|cx| stream.poll_reset(cx)) => return Err(reason?.into()),
            frame = body.frame() => frame.transpose().map_err(|_| Reason::INTERNAL_ERROR)?,
        };
        let is_last = frame.is_none() || body.is_end_stream();
        let bytes = frame.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
        // After a reset h2 may keep a piece that ends its stream, so that piece must not hold a pooled buffer.
        is_ended = is_last && bytes.len() <= MAX_FINAL_FRAME_LEN;
        let bytes = if is_ended { Bytes::copy_from_slice(&bytes) } else { bytes };
        sent += bytes.len() as u64;
        send_data_and_await_flush(&mut stream, bytes, is_ended, &mut pace).await?;
    }
    Ok(sent)
}

/// Sends one piece of a response body, and waits until h2 has dropped the piece. Fails with `CANCEL` if the client
/// reads too slowly.
async fn send_data_and_await_flush(
    stream: &mut SendStream<TrackedBytes>,
    bytes: Bytes,
    ends_stream: bool,
    pace: &mut MinRateTimer,
) -> Result<(), h2::Error> {
    let mut unsent = bytes.len();
    let (remaining, mut progress) = watch::channel(unsent);
    stream.send_data(TrackedBytes { bytes, remaining }, ends_stream)?;
    loop {
        let changed = tokio::select! {
            biased;
            changed = progress.changed() => changed,
            () = poll_fn(|cx| pace.poll_timeout(cx)) => return Err(Reason::CANCEL.into()),
        };
        let before = std::mem::replace(&mut unsent, *progress.borrow_and_update());
        pace.record_transfer(before - unsent);
        if changed.is_err() {
            return Ok(());
        }
    }
}

/// A piece of a response body that reports how many of its bytes h2 has yet to write. The flow-control window is no
/// measure of progress, because a client can open the window and shrink it again.
pub(super) struct TrackedBytes {
    bytes: Bytes,
    remaining: watch::Sender<usize>,
}

impl Buf for TrackedBytes {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.remaining.send_replace(self.bytes.len());
    }
}
