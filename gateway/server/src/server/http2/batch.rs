//! Coalesces HTTP/2 frames into large writes. h2 flushes after each DATA frame, which is slightly longer than a TLS
//! record, so every 16 KiB would otherwise cost two TLS records and a system call.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

use crate::buffers::max_buffer_len;
use crate::server::BUFFER_BYTES;
use crate::socket::DuplexIo;

/// A buffered connection that ignores flush requests and flushes when its task goes idle. Used by a single task.
pub(super) struct BatchedStream {
    stream: Mutex<BufWriter<Box<dyn DuplexIo>>>,
    may_read: AtomicBool,
}

impl BatchedStream {
    pub(super) fn new(stream: Box<dyn DuplexIo>) -> Self {
        let stream = BufWriter::with_capacity(max_buffer_len().min(BUFFER_BYTES), stream);
        Self { stream: Mutex::new(stream), may_read: AtomicBool::new(true) }
    }

    /// Calls `poll` with socket reads disabled, and again with reads enabled only if the buffered data was not enough.
    pub(super) fn poll_buffered_first<T>(&self, mut poll: impl FnMut() -> Poll<T>) -> Poll<T> {
        self.may_read.store(false, Ordering::Relaxed);
        let polled = poll();
        self.may_read.store(true, Ordering::Relaxed);
        if polled.is_ready() { polled } else { poll() }
    }

    /// Runs `future`, the future that uses this connection, and flushes the connection whenever `future` is pending.
    pub(super) async fn run_flushing_when_pending<T>(&self, future: impl Future<Output = T>) -> io::Result<T> {
        let mut future = pin!(future);
        poll_fn(|cx| {
            // Flush before polling too: reading may use up the task's whole cooperative budget.
            let _ = Pin::new(&mut *self.stream.lock()).poll_flush(cx)?;
            let polled = future.as_mut().poll(cx);
            if polled.is_pending() {
                let _ = Pin::new(&mut *self.stream.lock()).poll_flush(cx)?;
            }
            polled.map(Ok)
        })
        .await
    }
}

impl AsyncRead for &BatchedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.may_read.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        Pin::new(&mut *self.stream.lock()).poll_read(cx, buf)
    }
}

impl AsyncWrite for &BatchedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.lock()).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_shutdown(cx)
    }
}
