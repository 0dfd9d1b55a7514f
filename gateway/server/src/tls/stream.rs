//! A TLS stream whose write buffer shrinks as connections open, because every slow reader keeps that buffer full.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::buffers::max_buffer_len;
use crate::socket::PacedSocket;

/// The largest write to the socket, in bytes. By default rustls writes 64 KiB at a time.
const MAX_WRITE_BYTES: usize = 256 << 10;

pub(super) struct BoundedTlsStream(pub TlsStream<BufReader<PacedSocket>>);

impl BoundedTlsStream {
    fn limit_buffer_and_pin(&mut self) -> Pin<&mut impl AsyncWrite> {
        self.0.get_mut().1.set_buffer_limit(Some(max_buffer_len().min(MAX_WRITE_BYTES)));
        Pin::new(&mut self.0)
    }
}

impl AsyncRead for BoundedTlsStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for BoundedTlsStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.limit_buffer_and_pin().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.limit_buffer_and_pin().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
