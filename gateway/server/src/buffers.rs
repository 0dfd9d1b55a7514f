//! Shares the memory for connections among the open connections.
//!
//! hyper doubles a connection's read buffer whenever a read fills it. Shortening the reads therefore keeps the buffers
//! small while there are many connections, and costs nothing while there are few. The buffers of TLS and HTTP/2
//! follow the same share.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use cairn_storage_base::memory::{self, MemoryCharge, MemoryPart};
use tokio::io::{AsyncRead, ReadBuf};

/// The estimated bytes of a connection's task and request, without read buffers.
const CONNECTION_OVERHEAD_BYTES: usize = 16 << 10;
/// An upload that waits for memory holds this many read buffers: hyper's, one in the body's channel, and its own.
const BUFFERS_PER_UPLOAD: usize = 3;
const MIN_BUFFER_LEN: usize = 8 << 10;

static OPEN_CONNECTIONS: AtomicUsize = AtomicUsize::new(0);

/// Counts a connection as open until it is dropped.
pub(crate) struct OpenConnectionGuard(());

impl OpenConnectionGuard {
    pub(crate) fn new() -> Self {
        OPEN_CONNECTIONS.fetch_add(1, Relaxed);
        Self(())
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        OPEN_CONNECTIONS.fetch_sub(1, Relaxed);
    }
}

/// One HTTP/1.1 connection's share of the memory.
/// See the [table of budgets](cairn_storage_base::memory#budgets).
pub(super) struct ReadBufferShare(MemoryCharge);

impl ReadBufferShare {
    pub(super) fn new() -> Self {
        Self(MemoryCharge::new(MemoryPart::Connections, CONNECTION_OVERHEAD_BYTES))
    }

    pub(super) fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if CONNECTION_OVERHEAD_BYTES + buf.capacity() > self.0.bytes() {
            self.0 = MemoryCharge::new(MemoryPart::Connections, CONNECTION_OVERHEAD_BYTES + buf.capacity());
        }
        // Just below a power of two, hyper's buffer stops growing.
        let max_len = max_buffer_len() - 1;
        if buf.remaining() <= max_len {
            return stream.poll_read(cx, buf);
        }
        let mut limited = ReadBuf::new(buf.initialize_unfilled_to(max_len));
        ready!(stream.poll_read(cx, &mut limited))?;
        let len = limited.filled().len();
        buf.advance(len);
        Poll::Ready(Ok(()))
    }
}

/// Returns the bytes that one buffer of a connection may hold at present: a power of two.
pub(crate) fn max_buffer_len() -> usize {
    buffer_len(memory::limit(MemoryPart::Connections), OPEN_CONNECTIONS.load(Relaxed))
}

fn buffer_len(memory: usize, connections: usize) -> usize {
    let buffer_len = (memory / connections.max(1)).saturating_sub(CONNECTION_OVERHEAD_BYTES) / BUFFERS_PER_UPLOAD;
    1 << buffer_len.max(MIN_BUFFER_LEN).ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_shorten_as_connections_open() {
        assert_eq!([32, 256, 100_000].map(|open| buffer_len(32 << 20, open) >> 10), [256, 32, 8]);
    }
}
