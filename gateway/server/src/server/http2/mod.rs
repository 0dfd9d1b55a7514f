//! Serves an HTTP/2 connection (RFC 9113): admits streams and decides when to close the connection.
//!
//! Uses h2 directly, because hyper sends no `100 Continue` on a stream and waits forever on a closed window.
//!
//! A connection is closed after `--idle-timeout` without a request, or `--header-timeout` before its first; pings and
//! incomplete headers do not count. The timer starts when the last response is handed to the kernel, so a client that
//! takes longer to drain the socket buffer can lose the end of that response.
//!
//! Each limit on an HTTP/1.1 connection also applies to an HTTP/2 stream.

mod batch;
mod exchange;
mod upload;

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_base::memory::{self, MemoryCharge, MemoryPart};
use futures::FutureExt;
use h2::Reason;
use http::{Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use self::batch::BatchedStream;
use self::exchange::{StreamOutcome, TrackedBytes, serve_stream};
use self::upload::Http2RequestBody;
use super::slots::{ConnectionSlot, ConnectionSlots, MIN_IDLE_TIME, offer_slot_until_evicted};
use super::stream::{CLOSE_TIMEOUT, LINGER_STALL_TIMEOUT, SHUTDOWN_LINGER_TIMEOUT};
use super::{BUFFER_BYTES, ServiceLevel};
use crate::options::ServerLimits;
use crate::pace::{SHUTDOWN_STALL_TIMEOUT, ShutdownToken};
use crate::socket::DuplexIo;

/// Maximum concurrent streams per connection. Clients assume this value until they get our settings (RFC 9113, 6.5.2).
const MAX_STREAMS: u32 = 100;

/// Maximum number of request body bytes per stream that have been received but not yet read.
const STREAM_WINDOW: u32 = 1 << 20;

/// Unless the server is crowded, the memory for connections is divided into this many stream windows.
const WINDOWS_PER_BUDGET: usize = 1024;

/// Maximum number of concurrent streams per connection that are beyond the connection limit and still get a response.
/// Further ones get `REFUSED_STREAM`.
const MAX_OVERFLOW_STREAMS: usize = 8;

/// The connection is closed once the streams reset before their response outnumber those with a response by more than
/// this. Defends against the "rapid reset" attack.
const MAX_RESETS: u32 = 2 * MAX_STREAMS;

/// Bytes that HTTP/2 adds per field when computing the header list size (RFC 9113, 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// An HTTP/2 connection that was admitted within the connection limit.
pub(super) struct Http2Connection<'a> {
    pub address: IpAddr,
    pub slot: Option<&'a ConnectionSlot>,
    pub slots: Arc<ConnectionSlots>,
    pub limits: ServerLimits,
    pub idle_timeout: Duration,
    pub shutdown_token: ShutdownToken,
}

impl Http2Connection<'_> {
    /// Serves the connection until it ends. `handler` handles each request, and gets a `ServiceLevel` that says whether
    /// the request's stream is within the connection limit.
    pub(super) async fn serve<A, F, B>(self, stream: Box<dyn DuplexIo>, handler: A)
    where
        A: Fn(Request<Http2RequestBody>, ServiceLevel) -> F + Clone + Send + 'static,
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static,
    {
        let batch = BatchedStream::new(stream);
        match batch.run_flushing_when_pending(self.accept_and_serve_streams(&batch, handler)).await {
            Ok(Ok(Some(activity))) => self.drain_before_close(&batch, activity).await,
            Ok(Ok(None)) => {}
            Ok(Err(error)) => tracing::debug!(%error, peer = %self.address, "a connection ended with an error"),
            Err(error) => tracing::debug!(%error, peer = %self.address, "failed to write to HTTP/2 connection"),
        }
    }

    /// Keeps reading, because a window update sent to a closed socket resets it, which can lose the end of a response.
    async fn drain_before_close(&self, mut batch: &BatchedStream, activity: ConnectionActivity) {
        let mut stalled_at = activity.deadline_after(SHUTDOWN_LINGER_TIMEOUT, SHUTDOWN_STALL_TIMEOUT);
        let mut scratch = [0; 1 << 10];
        let reading = async {
            loop {
                tokio::select! {
                    read = batch.read(&mut scratch) => match read {
                        Ok(1..) => stalled_at = Instant::now() + SHUTDOWN_STALL_TIMEOUT,
                        _ => break,
                    },
                    () = sleep_until(stalled_at).then(|()| self.shutdown_token.cancelled()) => break,
                }
            }
        };
        let _ = timeout_at(activity.idle_since + LINGER_STALL_TIMEOUT, reading).await;
    }

    /// Accepts and serves streams. Returns `None` if the socket must close at once: no client preface arrived, or the
    /// connection was evicted.
    async fn accept_and_serve_streams<A, F, B>(
        &self,
        batch: &BatchedStream,
        handler: A,
    ) -> Result<Option<ConnectionActivity>, h2::Error>
    where
        A: Fn(Request<Http2RequestBody>, ServiceLevel) -> F + Clone + Send + 'static,
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static,
    {
        // A full window takes many slots, of which an address with a low limit has few.
        let has_few_slots = self.slots.is_crowded() || self.slots.has_low_address_limit();
        let limits = self.limits;
        let window = stream_window(has_few_slots);
        let preface = timeout(limits.head_timeout, h2_builder(&limits, window).handshake::<_, TrackedBytes>(batch));
        let Some(Ok(connection)) = self.shutdown_token.run_until_cancelled(preface).await else { return Ok(None) };
        let mut connection = connection?;
        let own_slot = Arc::new(Semaphore::new(1));
        let overflow_permits = Arc::new(Semaphore::new(MAX_OVERFLOW_STREAMS));
        // While a stream holds this lock, no frame is read or written.
        let frame_lock = Arc::new(Mutex::new(()));
        let mut streams = JoinSet::new();
        let mut activity = ConnectionActivity { idle_since: Instant::now(), last_download: None };
        let mut idle_timeout = limits.head_timeout;
        let mut resets = 0_u32;
        let mut going_away_since = None;
        let reason = loop {
            let idle_since = activity.idle_since;
            let evictable_at = activity.deadline_after(MIN_IDLE_TIME, LINGER_STALL_TIMEOUT);
            let deadline = match going_away_since {
                Some(since) => idle_since.max(since) + CLOSE_TIMEOUT,
                None => idle_since + idle_timeout,
            };
            tokio::select! {
                // Poll the client last, so that a flood of frames cannot starve the other branches.
                biased;
                Some(outcome) = streams.join_next() => {
                    (activity.idle_since, idle_timeout) = (Instant::now(), self.idle_timeout);
                    if matches!(outcome, Ok(StreamOutcome::LongResponseSent)) {
                        activity.last_download = Some(activity.idle_since);
                    }
                    resets = match outcome {
                        Ok(StreamOutcome::Responded | StreamOutcome::LongResponseSent) => resets.saturating_sub(1),
                        Ok(StreamOutcome::Reset) | Err(_) => resets + 1,
                    };
                    if resets > MAX_RESETS {
                        break Reason::ENHANCE_YOUR_CALM;
                    }
                }
                () = self.shutdown_token.cancelled(), if going_away_since.is_none() => {
                    going_away_since = Some(Instant::now());
                    connection.graceful_shutdown();
                }
                () = sleep_until(deadline), if streams.is_empty() => match going_away_since.replace(Instant::now()) {
                    None => connection.graceful_shutdown(),
                    Some(_) => break Reason::NO_ERROR,
                },
                () = sleep_until(evictable_at).then(|()| offer_slot_until_evicted(self.slot, idle_since)), if streams.is_empty() => {
                    // GOAWAY tells the client that a request on its way was not processed, and can be repeated.
                    connection.abrupt_shutdown(Reason::NO_ERROR);
                    let _ = poll_fn(|cx| connection.poll_closed(cx)).now_or_never();
                    return Ok(None);
                }
                accepted = poll_fn(|cx| {
                    let _guard = frame_lock.lock();
                    // h2 reads all it can before yielding a stream, so streams not yet admitted would buffer uncounted
                    // data.
                    batch.poll_buffered_first(|| connection.poll_accept(cx))
                }) => {
                    let Some((request, mut responder)) = accepted.transpose()? else {
                        if !streams.is_empty() {
                            activity = ConnectionActivity { idle_since: Instant::now(), last_download: Some(Instant::now()) };
                        }
                        return Ok(Some(activity));
                    };
                    let buffered = upload::body_length(&request).unwrap_or(u64::MAX).clamp(1, window.into()) as usize;
                    let Some(admitted) = self.admit_stream(buffered, &own_slot, &overflow_permits).await else {
                        responder.send_reset(Reason::REFUSED_STREAM);
                        continue;
                    };
                    let handler = handler.clone();
                    let level = admitted.level;
                    let frame_lock = frame_lock.clone();
                    let shutdown_token = self.shutdown_token.clone();
                    streams.spawn(async move {
                        let _admitted = admitted;
                        let handler = move |request| Box::pin(handler(request, level));
                        serve_stream(request, responder, handler, limits, shutdown_token, &frame_lock).await
                    });
                }
            }
        };
        drop(streams);
        connection.abrupt_shutdown(reason);
        // From here on h2 only writes, and the socket's write timeout bounds that.
        poll_fn(|cx| connection.poll_closed(cx)).await?;
        Ok(Some(activity))
    }

    /// Counts a stream that may buffer `buffered` bytes of its body against the connection limit: it takes as many slots
    /// as have that much memory. Returns `None` if the stream must be refused.
    async fn admit_stream(
        &self,
        buffered: usize,
        own_slot: &Arc<Semaphore>,
        overflow_permits: &Arc<Semaphore>,
    ) -> Option<StreamAdmission> {
        let _charge = MemoryCharge::new(MemoryPart::Connections, buffered);
        let per_slot =
            (memory::limit(MemoryPart::Connections) / self.limits.connections.max(1)).clamp(1, 2 * BUFFER_BYTES);
        // Cap the cost so that one upload always fits, however low the limits are.
        let needed = buffered.div_ceil(per_slot).min(self.slots.max_per_address());
        let own_permit = own_slot.clone().try_acquire_owned().ok();
        let extra_slots = needed.saturating_sub(usize::from(own_permit.is_some()));
        let mut slots = Vec::new();
        while slots.len() < extra_slots
            && let Some(slot) = self.slots.acquire_or_evict(self.address).await
        {
            slots.push(slot);
        }
        if slots.len() == extra_slots {
            return Some(StreamAdmission { level: ServiceLevel::Full, _permit: own_permit, _slots: slots, _charge });
        }
        metrics::counter!("cairn_s3_streams_refused_total").increment(1);
        let permit = overflow_permits.clone().try_acquire_owned().ok()?;
        Some(StreamAdmission { level: ServiceLevel::HealthOnly, _permit: Some(permit), _slots: Vec::new(), _charge })
    }
}

/// The connection-limit permits that a stream holds until its response has been sent.
struct StreamAdmission {
    level: ServiceLevel,
    _permit: Option<OwnedSemaphorePermit>,
    _slots: Vec<ConnectionSlot>,
    _charge: MemoryCharge,
}

/// When a connection's last stream, and its last long response, ended.
#[derive(Clone, Copy)]
struct ConnectionActivity {
    idle_since: Instant,
    last_download: Option<Instant>,
}

impl ConnectionActivity {
    /// Returns the time at which both delays have passed.
    fn deadline_after(self, idle_delay: Duration, download_delay: Duration) -> Instant {
        let idle = self.idle_since + idle_delay;
        self.last_download.map_or(idle, |ended| idle.max(ended + download_delay))
    }
}

/// Returns the stream window of a new connection, in bytes. A window takes slots even if a slow client never fills it,
/// so a crowded server offers smaller ones.
fn stream_window(is_crowded: bool) -> u32 {
    let window = (memory::limit(MemoryPart::Connections) / WINDOWS_PER_BUDGET)
        .clamp(STREAM_WINDOW as usize / 4, STREAM_WINDOW as usize);
    window as u32 / if is_crowded { 4 } else { 1 }
}

fn h2_builder(limits: &ServerLimits, window: u32) -> h2::server::Builder {
    // Set above our own limit, because h2's rejections are not S3 error responses.
    let head_bytes = limits.head_bytes.saturating_mul(2).saturating_add(limits.headers.saturating_mul(FIELD_OVERHEAD));
    let mut settings = h2::server::Builder::new();
    settings
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_header_list_size(u32::try_from(head_bytes).unwrap_or(u32::MAX))
        .initial_window_size(window)
        // With a smaller window, uploads waiting for buffers could starve those that hold them. Slots bound the memory.
        .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW)
        .data_frame_budget(STREAM_WINDOW as usize);
    settings
}

#[cfg(test)]
#[path = "http2_test.rs"]
mod tests;
