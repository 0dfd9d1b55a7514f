//! A TCP socket that times out when the client stops reading or reads too slowly.
//!
//! It sits below TLS, so the timeout also covers writes that HTTP never sees: the handshake, flushes and shutdown.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::buffers::OpenConnectionGuard;
use crate::pace::{MinRateTimer, SHUTDOWN_STALL_TIMEOUT, ShutdownToken};

/// The most unsent bytes that the kernel queues. Bytes in flight do not count, so this does not limit a long link.
/// Without it, a slow reader seems to take 4 MiB at once, and then nothing for half a minute.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// A bidirectional connection, with or without TLS.
pub(crate) trait DuplexIo: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> DuplexIo for T {}

pub(crate) struct PacedSocket {
    inner: TcpStream,
    write_pace: MinRateTimer,
    _open: OpenConnectionGuard,
}

impl PacedSocket {
    /// Wraps a socket. `min_rate` is in bytes per second. `write_window` is how long the client may stall or stay below
    /// that rate.
    pub(super) fn new(inner: TcpStream, min_rate: u64, write_window: Duration) -> Self {
        if let Err(error) = inner.set_nodelay(true) {
            tracing::debug!(%error, "failed to set TCP_NODELAY");
        }
        #[cfg(target_os = "linux")]
        if let Err(error) = socket2::SockRef::from(&inner).set_tcp_notsent_lowat(MAX_UNSENT_BYTES) {
            tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
        }
        Self { inner, write_pace: MinRateTimer::new(min_rate, write_window), _open: OpenConnectionGuard::new() }
    }

    /// Also fails a stalled write once `shutdown_token` is cancelled.
    pub(super) fn with_shutdown(self, shutdown_token: ShutdownToken) -> Self {
        Self { write_pace: self.write_pace.with_shutdown_stall_limit(shutdown_token, SHUTDOWN_STALL_TIMEOUT), ..self }
    }

    /// Returns the next byte without consuming it, or `None` at the end of the stream.
    pub(super) async fn peek_byte(&self) -> io::Result<Option<u8>> {
        let mut first = [0];
        let len = self.inner.peek(&mut first).await?;
        Ok((len > 0).then_some(first[0]))
    }

    /// Passes a write's result through, or fails with `TimedOut` if the client reads too slowly.
    fn enforce_write_rate(&mut self, polled: Poll<io::Result<usize>>, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(written) = polled {
            self.write_pace.record_transfer(*written.as_ref().unwrap_or(&0));
            return Poll::Ready(written);
        }
        ready!(self.write_pace.poll_timeout(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for PacedSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for PacedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.enforce_write_rate(polled, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.enforce_write_rate(polled, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
