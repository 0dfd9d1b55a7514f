//! Byte streams, and adapters to blocking code. A stream ends without an error only if it is complete.

use std::io::{self, BufRead, Read, Write};

use anyhow::Result;
use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt, future};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// Size in bytes of the blocks passed between threads.
const BLOCK_LEN: usize = 256 << 10;

pub type ByteChunkStream = BoxStream<'static, Result<Bytes>>;

/// Runs blocking work on the runtime's blocking pool.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Runs `work` on its own thread, and streams the bytes that it writes, followed by its error, if any. Once the stream
/// is dropped, the writes of `work` fail.
pub fn stream_from_writer(
    work: impl FnOnce(&mut io::BufWriter<ChannelWriter>) -> Result<()> + Send + 'static,
) -> ByteChunkStream {
    let (sender, mut receiver) = mpsc::channel(2);
    let (result_sender, outcome) = tokio::sync::oneshot::channel();
    // Avoid the blocking pool: these threads wait for each other, and could exhaust it.
    let spawn_result = std::thread::Builder::new().spawn(move || {
        let mut writer = io::BufWriter::with_capacity(BLOCK_LEN, ChannelWriter(sender));
        let _ = result_sender.send(work(&mut writer).and_then(|()| Ok(writer.flush()?)));
    });
    let outcome = stream::once(async move {
        spawn_result?;
        outcome.await?
    });
    let blocks = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok);
    blocks.chain(outcome.try_filter_map(|()| future::ok(None))).boxed()
}

/// Like [`stream_from_writer`], for `work` that reads `body`. If `body` fails, its error is passed on instead of that of `work`.
pub fn transform_blocking(
    body: ByteChunkStream,
    work: impl FnOnce(&mut dyn BufRead, &mut dyn Write) -> Result<()> + Send + 'static,
) -> ByteChunkStream {
    let mut reader =
        BlockingBodyReader { body: body.fuse(), runtime: Handle::current(), unread: Bytes::new(), failure: None };
    stream_from_writer(move |writer| {
        let result = work(&mut io::BufReader::new(&mut reader), writer);
        reader.failure.map_or(result, Err)
    })
}

pub struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct BlockingBodyReader {
    body: stream::Fuse<ByteChunkStream>,
    runtime: Handle,
    unread: Bytes,
    failure: Option<anyhow::Error>,
}

impl Read for BlockingBodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match self.runtime.block_on(self.body.next()) {
                None => return Ok(0),
                Some(Ok(bytes)) => self.unread = bytes,
                Some(Err(error)) => {
                    self.failure = Some(error);
                    return Err(io::ErrorKind::Other.into());
                }
            }
        }
        let len = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}

/// Pool of idle large buffers, bounded by the peak number in use. The allocator is slow to reclaim memory that another
/// thread frees, so without the pool the memory of about fifty upload parts stays resident.
static SPARE_BUFFERS: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Memory for an upload part or a download range. A large buffer returns to `SPARE_BUFFERS` when dropped.
#[derive(Default)]
pub struct PartBuffer(pub Vec<u8>);

impl PartBuffer {
    /// Ensures a total capacity of `len` bytes.
    pub fn reserve(&mut self, len: usize) -> Result<()> {
        if self.0.capacity() < len {
            let mut larger = if len > BLOCK_LEN { SPARE_BUFFERS.lock().pop().unwrap_or_default() } else { Vec::new() };
            larger.try_reserve_exact(len)?;
            larger.extend_from_slice(&self.0);
            self.0 = larger;
        }
        Ok(())
    }
}

impl AsRef<[u8]> for PartBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for PartBuffer {
    fn drop(&mut self) {
        if self.0.capacity() > BLOCK_LEN {
            self.0.clear();
            SPARE_BUFFERS.lock().push(std::mem::take(&mut self.0));
        }
    }
}

/// Cuts a byte stream into the parts of a multipart upload.
pub struct PartSplitter {
    body: stream::Fuse<ByteChunkStream>,
    unread: Bytes,
}

impl PartSplitter {
    pub fn new(body: ByteChunkStream) -> Self {
        Self { body: body.fuse(), unread: Bytes::new() }
    }

    pub async fn fill_and_check_end(&mut self) -> Result<bool> {
        while self.unread.is_empty() {
            let Some(bytes) = self.body.try_next().await? else { return Ok(true) };
            self.unread = bytes;
        }
        Ok(false)
    }

    /// Returns the next `len` bytes, or fewer at the end of the stream.
    pub async fn next_part(&mut self, len: u64) -> Result<Bytes> {
        let len = usize::try_from(len)?;
        let mut part = PartBuffer::default();
        while part.0.len() < len && !self.fill_and_check_end().await? {
            let data = self.unread.split_to(self.unread.len().min(len - part.0.len()));
            // Allocate a whole part only once the input is known not to be a small file.
            part.reserve(if part.0.is_empty() && data.len() <= BLOCK_LEN { data.len() } else { len })?;
            part.0.extend_from_slice(&data);
        }
        Ok(Bytes::from_owner(part))
    }
}
