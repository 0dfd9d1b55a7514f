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
const BLOCK: usize = 256 << 10;

pub type Body = BoxStream<'static, Result<Bytes>>;

/// Runs blocking work on the runtime's blocking pool.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Runs `work` on its own thread, and streams the bytes that it writes, followed by its error, if any. Once the stream
/// is dropped, the writes of `work` fail.
pub fn produce(work: impl FnOnce(&mut io::BufWriter<Sender>) -> Result<()> + Send + 'static) -> Body {
    let (sender, mut receiver) = mpsc::channel(2);
    let (ended, end) = tokio::sync::oneshot::channel();
    // Avoid the blocking pool: these threads wait for each other, and could exhaust it.
    let started = std::thread::Builder::new().spawn(move || {
        let mut writer = io::BufWriter::with_capacity(BLOCK, Sender(sender));
        let _ = ended.send(work(&mut writer).and_then(|()| Ok(writer.flush()?)));
    });
    let end = stream::once(async move {
        started?;
        end.await?
    });
    let blocks = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok);
    blocks.chain(end.try_filter_map(|()| future::ok(None))).boxed()
}

/// Like [`produce`], for `work` that reads `body`. If `body` fails, its error is passed on instead of that of `work`.
pub fn transform(
    body: Body,
    work: impl FnOnce(&mut dyn BufRead, &mut dyn Write) -> Result<()> + Send + 'static,
) -> Body {
    let mut reader = Reader { body: body.fuse(), runtime: Handle::current(), rest: Bytes::new(), failure: None };
    produce(move |writer| {
        let result = work(&mut io::BufReader::new(&mut reader), writer);
        reader.failure.map_or(result, Err)
    })
}

pub struct Sender(mpsc::Sender<Bytes>);

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Reader {
    body: stream::Fuse<Body>,
    runtime: Handle,
    rest: Bytes,
    failure: Option<anyhow::Error>,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.runtime.block_on(self.body.next()) {
                None => return Ok(0),
                Some(Ok(bytes)) => self.rest = bytes,
                Some(Err(error)) => {
                    self.failure = Some(error);
                    return Err(io::ErrorKind::Other.into());
                }
            }
        }
        let len = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}

/// Pool of idle large buffers, bounded by the peak number in use. The allocator is slow to reclaim memory that another
/// thread frees, so without the pool the memory of about fifty upload parts stays resident.
static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Memory for an upload part or a download range. A large buffer returns to `SPARE` when dropped.
#[derive(Default)]
pub struct Buffer(pub Vec<u8>);

impl Buffer {
    /// Ensures a total capacity of `len` bytes.
    pub fn reserve(&mut self, len: usize) -> Result<()> {
        if self.0.capacity() < len {
            let mut larger = if len > BLOCK { SPARE.lock().pop().unwrap_or_default() } else { Vec::new() };
            larger.try_reserve_exact(len)?;
            larger.extend_from_slice(&self.0);
            self.0 = larger;
        }
        Ok(())
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.0.capacity() > BLOCK {
            self.0.clear();
            SPARE.lock().push(std::mem::take(&mut self.0));
        }
    }
}

/// Cuts a byte stream into the parts of a multipart upload.
pub struct PartSplitter {
    body: stream::Fuse<Body>,
    rest: Bytes,
}

impl PartSplitter {
    pub fn new(body: Body) -> Self {
        Self { body: body.fuse(), rest: Bytes::new() }
    }

    pub async fn has_ended(&mut self) -> Result<bool> {
        while self.rest.is_empty() {
            let Some(bytes) = self.body.try_next().await? else { return Ok(true) };
            self.rest = bytes;
        }
        Ok(false)
    }

    /// Returns the next `len` bytes, or fewer at the end of the stream.
    pub async fn cut(&mut self, len: u64) -> Result<Bytes> {
        let (len, mut part) = (usize::try_from(len)?, Buffer::default());
        while part.0.len() < len && !self.has_ended().await? {
            let piece = self.rest.split_to(self.rest.len().min(len - part.0.len()));
            // Allocate a whole part only once the input is known not to be a small file.
            part.reserve(if part.0.is_empty() && piece.len() <= BLOCK { piece.len() } else { len })?;
            part.0.extend_from_slice(&piece);
        }
        Ok(Bytes::from_owner(part))
    }
}
