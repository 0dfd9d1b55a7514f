//! Deferred responses for slow operations: `200` first, then white space to keep the connection alive, then the result
//! or an S3 error under the same `200`. S3 does this for CopyObject, UploadPartCopy and CompleteMultipartUpload (API
//! reference of each: "can contain either a success or an error"). An operation that fails before the `200` is sent
//! returns its normal status.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml;
use cairn_storage_base::request_context::inherit_context;
use cairn_storage_base::runtime;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Response, header};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// How long an operation may run before the `200` is sent.
const EARLY_RESPONSE_DELAY: Duration = Duration::from_secs(5);

/// Interval between keep-alive spaces.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// Response extension that holds unfinished work, whose result becomes the response body.
#[derive(Clone)]
pub struct DeferredReply(Arc<Mutex<Option<BoxFuture<'static, HandlerResult>>>>);

/// Returns the reply of `work` if it finishes within [`EARLY_RESPONSE_DELAY`], otherwise a `200` with the work attached
/// as [`DeferredReply`].
pub(crate) async fn defer_if_slow(mut work: BoxFuture<'static, HandlerResult>) -> HandlerResult {
    if let Ok(reply) = timeout(EARLY_RESPONSE_DELAY, &mut work).await {
        return reply;
    }
    let mut response = Response::new(Body::empty());
    response.headers_mut().insert(header::CONTENT_TYPE, xml::CONTENT_TYPE);
    response.extensions_mut().insert(DeferredReply(Arc::new(Mutex::new(Some(work)))));
    Ok(response)
}

/// Waits for the final reply of a possibly deferred response, for callers that do not send a `200` ahead of the result.
pub async fn await_final_reply(mut response: Response<Body>) -> HandlerResult {
    let deferred = response.extensions_mut().remove::<DeferredReply>();
    match deferred.and_then(|deferred| deferred.0.lock().take()) {
        Some(work) => work.await,
        None => Ok(response),
    }
}

/// The state of a deferred response body.
enum DeferredBodyState {
    Prolog(BoxFuture<'static, HandlerResult>),
    Wait(BoxFuture<'static, HandlerResult>),
    End,
}

impl DeferredReply {
    /// Returns the streaming response body, or `None` if a clone has already taken the work. `render` builds the S3
    /// error document.
    pub fn spawn_into_body(
        self,
        render: impl Fn(&S3Error) -> xml::XmlDocument + Send + Sync + 'static,
    ) -> Option<Body> {
        let work = self.0.lock().take()?;
        // Spawn a task: the body is not polled while the client is not reading, and stalled work would hold resources.
        let work: BoxFuture<'static, HandlerResult> = AbortOnDropHandle::new(runtime::spawn(inherit_context(work)))
            .map(|result| {
                result.unwrap_or_else(|error| {
                    tracing::error!(%error, "request task panicked or was cancelled");
                    Err(Code::InternalError.into())
                })
            })
            .boxed();
        let frames = futures::stream::unfold((DeferredBodyState::Prolog(work), render), |(step, render)| async move {
            let (frame, next) = match step {
                DeferredBodyState::Prolog(work) => {
                    (Bytes::from_static(xml::XML_PROLOG.as_bytes()), DeferredBodyState::Wait(work))
                }
                DeferredBodyState::Wait(mut work) => match timeout(KEEP_ALIVE_INTERVAL, &mut work).await {
                    Err(_) => (Bytes::from_static(b" "), DeferredBodyState::Wait(work)),
                    Ok(reply) => (render_reply_body(reply, &render).await, DeferredBodyState::End),
                },
                DeferredBodyState::End => return None,
            };
            Some((Ok::<_, Infallible>(frame), (next, render)))
        });
        Some(Body::from_stream(frames))
    }
}

/// Returns the reply's XML body or its error document, without the XML prolog.
async fn render_reply_body(reply: HandlerResult, render: &impl Fn(&S3Error) -> xml::XmlDocument) -> Bytes {
    let body = match reply {
        Ok(response) => response.into_body().collect().await.map(http_body_util::Collected::to_bytes),
        Err(error) => {
            tracing::debug!(%error, "request failed after its response had started");
            return render(&error).finish_without_prolog().into();
        }
    };
    match body {
        Ok(bytes) => match bytes.strip_prefix(xml::XML_PROLOG.as_bytes()) {
            Some(rest) => bytes.slice_ref(rest),
            None => bytes,
        },
        Err(_) => render(&Code::InternalError.into()).finish_without_prolog().into(),
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::xml::XmlDocument;
    use http::StatusCode;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Runs work that takes `duration`, and returns the status, the body and the time until the response started.
    async fn run_deferred(
        duration: Duration,
        reply: fn() -> HandlerResult,
    ) -> (Result<StatusCode, Code>, String, Duration) {
        let work = async move {
            sleep(duration).await;
            reply()
        };
        let started = Instant::now();
        let mut response = match defer_if_slow(work.boxed()).await {
            Ok(response) => response,
            Err(error) => return (Err(error.code), String::new(), started.elapsed()),
        };
        let time_to_headers = started.elapsed();
        if let Some(deferred) = response.extensions_mut().remove::<DeferredReply>() {
            *response.body_mut() =
                deferred.spawn_into_body(|error| xml::error_document(error, "/b/k", "ID", "HOST")).unwrap();
        }
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (Ok(status), String::from_utf8(body.to_vec()).unwrap(), time_to_headers)
    }

    fn copy_result() -> HandlerResult {
        let mut document = XmlDocument::new("CopyObjectResult");
        document.text_element("ETag", "e");
        Ok(document.into_response())
    }

    #[tokio::test(start_paused = true)]
    async fn fast_work_gets_a_normal_response() {
        let (status, body, _) = run_deferred(Duration::from_secs(4), copy_result).await;
        assert_eq!(status, Ok(StatusCode::OK));
        assert!(body.starts_with(xml::XML_PROLOG) && body.ends_with("</CopyObjectResult>"));
        let (status, ..) = run_deferred(Duration::from_secs(4), || Err(Code::PreconditionFailed.into())).await;
        assert_eq!(status, Err(Code::PreconditionFailed));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_work_gets_an_early_200_and_keep_alive_spaces() {
        let (status, body, time_to_headers) = run_deferred(Duration::from_secs(60), copy_result).await;
        assert_eq!((status, time_to_headers), (Ok(StatusCode::OK), EARLY_RESPONSE_DELAY));
        let rest = body.strip_prefix(xml::XML_PROLOG).unwrap();
        let document = rest.trim_start_matches(' ');
        assert_eq!(rest.len() - document.len(), 18, "one space per keep-alive interval");
        assert!(document.starts_with("<CopyObjectResult xmlns=") && document.ends_with("</CopyObjectResult>"));
    }

    #[tokio::test(start_paused = true)]
    async fn work_continues_while_the_body_is_unread_and_stops_when_it_is_dropped() {
        for is_dropped in [false, true] {
            let (sender, receiver) = tokio::sync::oneshot::channel();
            let work = async move {
                sleep(2 * EARLY_RESPONSE_DELAY).await;
                sender.send(()).unwrap();
                copy_result()
            };
            let deferred =
                defer_if_slow(work.boxed()).await.unwrap().extensions_mut().remove::<DeferredReply>().unwrap();
            let _body = deferred
                .spawn_into_body(|error| xml::error_document(error, "/b/k", "ID", "HOST"))
                .filter(|_| !is_dropped);
            assert_eq!(timeout(4 * EARLY_RESPONSE_DELAY, receiver).await.unwrap().is_err(), is_dropped);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_failure_is_reported_in_the_body() {
        for (reply, code) in [
            ((|| Err(Code::ServiceUnavailable.into())) as fn() -> HandlerResult, "ServiceUnavailable"),
            (|| panic!("on purpose"), "InternalError"),
        ] {
            let (status, body, _) = run_deferred(Duration::from_secs(10), reply).await;
            assert_eq!(status, Ok(StatusCode::OK));
            let document = body.strip_prefix(xml::XML_PROLOG).unwrap().trim_start_matches(' ');
            assert!(document.starts_with(&format!("<Error><Code>{code}</Code>")), "{body}");
            assert!(document.contains("<RequestId>ID</RequestId>") && document.ends_with("</Error>"), "{body}");
        }
    }
}
