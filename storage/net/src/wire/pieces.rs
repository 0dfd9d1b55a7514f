//! An HTTP body of known length that consists of several buffers, so that chunks are sent without being copied into
//! one.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

/// An HTTP body that yields its buffers in order.
pub struct MultiBufferBody {
    buffers: std::vec::IntoIter<Bytes>,
    remaining: u64,
}

impl MultiBufferBody {
    pub fn new(mut buffers: Vec<Bytes>) -> Self {
        // The HTTP/3 library treats an empty frame as the end, and the HTTP/2 library treats many as an attack.
        buffers.retain(|buffer| !buffer.is_empty());
        let remaining = buffers.iter().map(|buffer| buffer.len() as u64).sum();
        Self { buffers: buffers.into_iter(), remaining }
    }
}

impl IntoIterator for MultiBufferBody {
    type Item = Bytes;
    type IntoIter = std::vec::IntoIter<Bytes>;

    fn into_iter(self) -> Self::IntoIter {
        self.buffers
    }
}

impl Body for MultiBufferBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let buffer = self.buffers.next();
        if let Some(buffer) = &buffer {
            self.remaining -= buffer.len() as u64;
        }
        Poll::Ready(buffer.map(|buffer| Ok(Frame::data(buffer))))
    }

    fn is_end_stream(&self) -> bool {
        self.buffers.as_slice().is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}
