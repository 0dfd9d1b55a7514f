//! Idle timeouts: a transfer may take any time, as long as data keeps moving.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;
use reqwest::{Body, Client, Request, Response};
use tokio::time::{Instant, Sleep, sleep, timeout_at};

/// How long a transfer may make no progress.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// An upload is handed to the connection in pieces of at most this many bytes, so that its progress is visible.
const MAX_FRAME_LEN: usize = 256 << 10;

/// Sockets and proxies buffer up to this many bytes of an upload, whose progress is then invisible. They get the time
/// that they need at `MIN_LINK_RATE` bytes per second, shared among the store's uploads.
const MAX_BUFFERED_LEN: u64 = 8 << 20;
const MIN_LINK_RATE: u64 = 64 << 10;

/// A transfer made no progress for [`IDLE_TIMEOUT`].
#[derive(Debug, thiserror::Error)]
#[error("timed out: no data was transferred for {} seconds", IDLE_TIMEOUT.as_secs())]
pub(crate) struct TransferStalled;

/// Sends the requests to one store. Each upload in flight holds a reference, by which they are counted.
#[derive(Default)]
pub(crate) struct TransferWatchdog(Arc<()>);

impl TransferWatchdog {
    /// Sends `request`. Fails, as does reading the response's body, if the transfer stalls.
    pub(crate) async fn send_with_stall_timeout(
        &self,
        client: &Client,
        mut request: Request,
    ) -> anyhow::Result<Response> {
        let body = request.body_mut().take();
        let send = |body| {
            *request.body_mut() = body;
            client.execute(request)
        };
        let response = self.run_until_stalled(body, send).await?.map_err(reqwest::Error::without_url)?;
        Ok(http::Response::from(response).map(|body| Body::wrap(IdleTimeoutBody { body, idle_timer: None })).into())
    }

    /// Runs `send` on `body` for as long as it keeps reading that.
    async fn run_until_stalled<F: Future>(
        &self,
        mut body: Option<Body>,
        send: impl FnOnce(Option<Body>) -> F,
    ) -> Result<F::Output, TransferStalled> {
        let progress = Arc::new(Mutex::new(UploadProgress { updated_at: Instant::now(), sent_len: 0 }));
        let upload = body.take_if(|body| !body.is_end_stream());
        let _in_flight = upload.is_some().then(|| self.0.clone());
        let upload =
            upload.map(|body| Body::wrap(TrackedUploadBody { body, unsent: Bytes::new(), progress: progress.clone() }));
        let mut sending = pin!(send(upload.or(body)));
        let mut peak_uploads = 0;
        loop {
            peak_uploads = peak_uploads.max(Arc::strong_count(&self.0) as u64 - 1);
            let UploadProgress { updated_at: at, sent_len: len } = *progress.lock();
            let drain_time = Duration::from_secs(len.min(MAX_BUFFERED_LEN) * peak_uploads / MIN_LINK_RATE);
            let deadline = at + IDLE_TIMEOUT + drain_time;
            if deadline <= Instant::now() {
                return Err(TransferStalled);
            }
            if let Ok(output) = timeout_at(deadline, &mut sending).await {
                return Ok(output);
            }
        }
    }
}

/// When the connection last took a piece of an upload, and how many bytes it has taken.
#[derive(Clone, Copy)]
struct UploadProgress {
    updated_at: Instant,
    sent_len: u64,
}

/// A request body that records its progress.
struct TrackedUploadBody {
    body: Body,
    unsent: Bytes,
    progress: Arc<Mutex<UploadProgress>>,
}

type FramePoll<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

impl HttpBody for TrackedUploadBody {
    type Data = Bytes;
    type Error = reqwest::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> FramePoll<Self::Error> {
        if self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.unsent = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        let len = self.unsent.len().min(MAX_FRAME_LEN);
        let bytes = self.unsent.split_to(len);
        let mut progress = self.progress.lock();
        *progress = UploadProgress { updated_at: Instant::now(), sent_len: progress.sent_len + len as u64 };
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }

    fn size_hint(&self) -> SizeHint {
        let len = self.body.size_hint().exact();
        len.map(|len| SizeHint::with_exact(len + self.unsent.len() as u64)).unwrap_or_default()
    }
}

/// A response body that fails if it stalls. Only the time for which its reader waits is counted.
struct IdleTimeoutBody {
    body: Body,
    idle_timer: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for IdleTimeoutBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> FramePoll<Self::Error> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.idle_timer = None;
            return Poll::Ready(frame).map_err(Into::into);
        }
        ready!(self.idle_timer.get_or_insert_with(|| Box::pin(sleep(IDLE_TIMEOUT))).as_mut().poll(context));
        Poll::Ready(Some(Err(TransferStalled.into())))
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join_all, pending, poll_fn};
    use futures::{StreamExt, stream};

    use super::*;

    /// Reads `body` with a pause after each piece, and returns its length.
    async fn read_with_pauses(mut body: Body, pause: Duration) -> reqwest::Result<usize> {
        let mut len = 0;
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            len += frame?.into_data().unwrap().len();
            sleep(pause).await;
        }
        Ok(len)
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_ends_only_when_it_stalls() {
        let watchdog = TransferWatchdog::default();
        let body = || Some(Body::from(vec![0; 8 << 20]));
        let slow = watchdog.run_until_stalled(body(), |body| read_with_pauses(body.unwrap(), IDLE_TIMEOUT / 2));
        assert_eq!(slow.await.unwrap().unwrap(), 8 << 20);
        let started = Instant::now();
        assert!(watchdog.run_until_stalled(body(), |_| pending::<()>()).await.is_err());
        assert_eq!(started.elapsed().as_secs(), IDLE_TIMEOUT.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn buffered_uploads_get_the_time_to_share_a_slow_link() {
        let watchdog = TransferWatchdog::default();
        let chunk = Bytes::from(vec![0; 8 << 20]);
        let upload = || {
            watchdog.run_until_stalled(Some(chunk.clone().into()), |body| async {
                read_with_pauses(body.unwrap(), Duration::ZERO).await.unwrap();
                // 16 chunks at 2 Mbit/s.
                sleep(Duration::from_secs(540)).await;
            })
        };
        assert!(join_all((0..16).map(|_| upload())).await.iter().all(Result::is_ok));
        assert!(upload().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_ends_only_when_it_stalls() {
        let download = |gap| {
            let frames = stream::iter(0..10).then(move |_| sleep(gap)).map(|()| std::io::Result::Ok("x"));
            Body::wrap(IdleTimeoutBody { body: Body::wrap_stream(frames), idle_timer: None })
        };
        assert_eq!(read_with_pauses(download(IDLE_TIMEOUT / 2), 2 * IDLE_TIMEOUT).await.unwrap(), 10);
        assert!(read_with_pauses(download(2 * IDLE_TIMEOUT), Duration::ZERO).await.is_err());
    }
}
