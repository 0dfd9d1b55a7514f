//! Serves an HTTP/2 connection (RFC 9113): admits streams and decides when to close the connection.
//!
//! Uses h2 directly, because hyper sends no `100 Continue` on a stream and waits forever on a closed window.
//!
//! A connection is closed after `--header-timeout` without a request; pings and incomplete headers do not count. The
//! timer starts when the last response is handed to the kernel, so a client that takes longer to drain the socket
//! buffer can lose the end of that response.
//!
//! Each limit on an HTTP/1.1 connection also applies to an HTTP/2 stream.

mod batch;
mod exchange;
mod upload;

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_base::memory::{self, Charge, Part};
use h2::Reason;
use http::{Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use self::batch::Batch;
use self::exchange::{Outcome, Piece, exchange};
use self::upload::Upload;
use super::slots::{Slot, Slots};
use super::stream::{CLOSE_TIMEOUT, LINGER_STALL_TIMEOUT};
use super::{BUFFER_BYTES, ServiceLevel};
use crate::options::Limits;
use crate::socket::Duplex;

/// Maximum concurrent streams per connection. Clients assume this value until they get our settings (RFC 9113, 6.5.2).
const MAX_STREAMS: u32 = 100;

/// Maximum number of request body bytes per stream that have been received but not yet read.
const STREAM_WINDOW: u32 = 1 << 20;

/// A stream whose request can fill its window counts as this many connections (takes this many slots), and a shorter one
/// as proportionally fewer. A slot then stands for the size of an HTTP/1.1 connection's buffers.
const SLOTS_PER_WINDOW: usize = STREAM_WINDOW as usize / (2 * BUFFER_BYTES);

/// Maximum number of concurrent streams per connection that are beyond the connection limit and still get a response.
/// Further ones get `REFUSED_STREAM`.
const MAX_WITHOUT_SLOT: usize = 8;

/// The connection is closed once the streams reset before their response outnumber the answered streams by more than
/// this. Defends against the "rapid reset" attack.
const MAX_RESETS: u32 = 2 * MAX_STREAMS;

/// Bytes that HTTP/2 adds per field when computing the header list size (RFC 9113, 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// An HTTP/2 connection that was admitted within the connection limit.
pub(super) struct Connection {
    pub address: IpAddr,
    pub slots: Arc<Slots>,
    pub limits: Limits,
    /// Cancelled when the server shuts down.
    pub closing: CancellationToken,
}

impl Connection {
    /// Serves the connection until it ends. `handler` handles each request, and gets a `ServiceLevel` that says whether
    /// the request's stream is within the connection limit.
    pub(super) async fn serve<A, F, B>(self, stream: Box<dyn Duplex>, handler: A)
    where
        A: Fn(Request<Upload>, ServiceLevel) -> F + Clone + Send + 'static,
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static,
    {
        let batch = Batch::new(stream);
        match batch.drive(self.accept_streams(&batch, handler)).await {
            // Keep reading: a window update sent to a closed socket resets it, which can lose the end of a response.
            Ok(Ok(Some(idle_since))) => {
                let (mut rest, mut nowhere) = (&batch, tokio::io::sink());
                let _ = timeout_at(idle_since + LINGER_STALL_TIMEOUT, tokio::io::copy(&mut rest, &mut nowhere)).await;
            }
            Ok(Ok(None)) => {}
            Ok(Err(error)) => tracing::debug!(%error, peer = %self.address, "a connection ended with an error"),
            Err(error) => tracing::debug!(%error, peer = %self.address, "failed to write to HTTP/2 connection"),
        }
    }

    /// Accepts and serves streams. Returns the time at which the last stream ended, or `None` if no client preface
    /// arrived.
    async fn accept_streams<A, F, B>(&self, batch: &Batch, handler: A) -> Result<Option<Instant>, h2::Error>
    where
        A: Fn(Request<Upload>, ServiceLevel) -> F + Clone + Send + 'static,
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static,
    {
        let limits = self.limits;
        let preface = timeout(limits.head_timeout, settings(&limits).handshake::<_, Piece>(batch));
        let Some(Ok(connection)) = self.closing.run_until_cancelled(preface).await else { return Ok(None) };
        let mut connection = connection?;
        let (own_slot, without_slot) = (Arc::new(Semaphore::new(1)), Arc::new(Semaphore::new(MAX_WITHOUT_SLOT)));
        // While a stream holds this lock, no frame is read or written.
        let turn = Arc::new(Mutex::new(()));
        let mut streams = JoinSet::new();
        let (mut idle_since, mut resets) = (Instant::now(), 0_u32);
        let mut going_away_since = None;
        let reason = loop {
            let deadline = match going_away_since {
                Some(since) => idle_since.max(since) + CLOSE_TIMEOUT,
                None => idle_since + limits.head_timeout,
            };
            tokio::select! {
                // Poll the client last, so that a flood of frames cannot starve the other branches.
                biased;
                Some(outcome) = streams.join_next() => {
                    idle_since = Instant::now();
                    resets = if matches!(outcome, Ok(Outcome::Answered)) { resets.saturating_sub(1) } else { resets + 1 };
                    if resets > MAX_RESETS {
                        break Reason::ENHANCE_YOUR_CALM;
                    }
                }
                () = self.closing.cancelled(), if going_away_since.is_none() => {
                    going_away_since = Some(Instant::now());
                    connection.graceful_shutdown();
                }
                () = sleep_until(deadline), if streams.is_empty() => match going_away_since.replace(Instant::now()) {
                    None => connection.graceful_shutdown(),
                    Some(_) => break Reason::NO_ERROR,
                },
                accepted = poll_fn(|cx| {
                    let _turn = turn.lock();
                    // h2 reads all it can before yielding a stream, so streams not yet admitted would buffer uncounted
                    // data.
                    batch.poll_buffered_first(|| connection.poll_accept(cx))
                }) => {
                    let Some((request, mut respond)) = accepted.transpose()? else {
                        return Ok(Some(if streams.is_empty() { idle_since } else { Instant::now() }));
                    };
                    let Some(admitted) = self.admit(upload::length(&request), &own_slot, &without_slot) else {
                        respond.send_reset(Reason::REFUSED_STREAM);
                        continue;
                    };
                    let (handler, manner, turn) = (handler.clone(), admitted.manner, turn.clone());
                    streams.spawn(async move {
                        let _admitted = admitted;
                        let handler = move |request| Box::pin(handler(request, manner));
                        exchange(request, respond, handler, limits, &turn).await
                    });
                }
            }
        };
        drop(streams);
        connection.abrupt_shutdown(reason);
        // From here on h2 only writes, and the socket's write timeout bounds that.
        poll_fn(|cx| connection.poll_closed(cx)).await?;
        Ok(Some(idle_since))
    }

    /// Counts a stream against the connection limit, according to the `length` of its body, if known. Returns `None` if
    /// the stream must be refused.
    fn admit(&self, length: Option<u64>, own_slot: &Arc<Semaphore>, without_slot: &Arc<Semaphore>) -> Option<Admitted> {
        let window = stream_window(&self.limits);
        let buffered = length.unwrap_or(u64::MAX).clamp(1, window.into()) as usize;
        let _charge = Charge::new(Part::Connections, buffered);
        // Cap the cost so that one upload always fits, however low the limits are.
        let needed = (buffered * SLOTS_PER_WINDOW).div_ceil(window as usize).min(self.slots.max_per_address());
        let own = own_slot.clone().try_acquire_owned().ok();
        let further = (usize::from(own.is_some())..needed).map(|_| self.slots.take(self.address));
        if let Some(slots) = further.collect() {
            return Some(Admitted { manner: ServiceLevel::Full, _permit: own, _slots: slots, _charge });
        }
        metrics::counter!("cairn_s3_streams_refused_total").increment(1);
        let permit = without_slot.clone().try_acquire_owned().ok()?;
        Some(Admitted { manner: ServiceLevel::HealthOnly, _permit: Some(permit), _slots: Vec::new(), _charge })
    }
}

/// The connection-limit permits that a stream holds until its response has been sent.
struct Admitted {
    manner: ServiceLevel,
    _permit: Option<OwnedSemaphorePermit>,
    _slots: Vec<Slot>,
    _charge: Charge,
}

/// Returns the largest window, in bytes, with which all slots together fit into the memory for connections.
fn stream_window(limits: &Limits) -> u32 {
    let window = (memory::limit(Part::Connections) / limits.connections.max(1)).saturating_mul(SLOTS_PER_WINDOW);
    window.clamp(STREAM_WINDOW as usize / 4, STREAM_WINDOW as usize) as u32
}

fn settings(limits: &Limits) -> h2::server::Builder {
    // Set above our own limit, because h2's rejections are not S3 error responses.
    let head_bytes = limits.head_bytes.saturating_mul(2).saturating_add(limits.headers.saturating_mul(FIELD_OVERHEAD));
    let mut settings = h2::server::Builder::new();
    settings
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_header_list_size(u32::try_from(head_bytes).unwrap_or(u32::MAX))
        .initial_window_size(stream_window(limits))
        // With a smaller window, uploads waiting for buffers could starve those that hold them. Slots bound the memory.
        .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW)
        .data_frame_budget(STREAM_WINDOW as usize);
    settings
}

#[cfg(test)]
#[path = "http2_test.rs"]
mod tests;
