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
use cairn_storage_base::memory::{self, Charge, Part};
use futures::FutureExt;
use h2::Reason;
use http::{Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use self::batch::Batch;
use self::exchange::{Outcome, Piece, exchange};
use self::upload::Upload;
use super::slots::{MIN_IDLE_TIME, Slot, Slots, evicted};
use super::stream::{CLOSE_TIMEOUT, LINGER_STALL_TIMEOUT, SHUTDOWN_LINGER_TIMEOUT};
use super::{BUFFER_BYTES, ServiceLevel};
use crate::options::Limits;
use crate::pace::{Closing, SHUTDOWN_STALL_TIMEOUT};
use crate::socket::Duplex;

/// Maximum concurrent streams per connection. Clients assume this value until they get our settings (RFC 9113, 6.5.2).
const MAX_STREAMS: u32 = 100;

/// Maximum number of request body bytes per stream that have been received but not yet read.
const STREAM_WINDOW: u32 = 1 << 20;

/// Unless the server is crowded, the memory for connections is divided into this many stream windows.
const WINDOWS: usize = 1024;

/// Maximum number of concurrent streams per connection that are beyond the connection limit and still get a response.
/// Further ones get `REFUSED_STREAM`.
const MAX_WITHOUT_SLOT: usize = 8;

/// The connection is closed once the streams reset before their response outnumber the answered streams by more than
/// this. Defends against the "rapid reset" attack.
const MAX_RESETS: u32 = 2 * MAX_STREAMS;

/// Bytes that HTTP/2 adds per field when computing the header list size (RFC 9113, 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// An HTTP/2 connection that was admitted within the connection limit.
pub(super) struct Connection<'a> {
    pub address: IpAddr,
    pub slot: Option<&'a Slot>,
    pub slots: Arc<Slots>,
    pub limits: Limits,
    pub idle_timeout: Duration,
    pub closing: Closing,
}

impl Connection<'_> {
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
            Ok(Ok(Some(activity))) => self.linger(&batch, activity).await,
            Ok(Ok(None)) => {}
            Ok(Err(error)) => tracing::debug!(%error, peer = %self.address, "a connection ended with an error"),
            Err(error) => tracing::debug!(%error, peer = %self.address, "failed to write to HTTP/2 connection"),
        }
    }

    /// Keeps reading, because a window update sent to a closed socket resets it, which can lose the end of a response.
    async fn linger(&self, mut batch: &Batch, activity: Activity) {
        let mut stalled_at = activity.after(SHUTDOWN_LINGER_TIMEOUT, SHUTDOWN_STALL_TIMEOUT);
        let mut scratch = [0; 1 << 10];
        let reading = async {
            loop {
                tokio::select! {
                    read = batch.read(&mut scratch) => match read {
                        Ok(1..) => stalled_at = Instant::now() + SHUTDOWN_STALL_TIMEOUT,
                        _ => break,
                    },
                    () = sleep_until(stalled_at).then(|()| self.closing.cancelled()) => break,
                }
            }
        };
        let _ = timeout_at(activity.idle_since + LINGER_STALL_TIMEOUT, reading).await;
    }

    /// Accepts and serves streams. Returns `None` if the socket must close at once: no client preface arrived, or the
    /// connection was evicted.
    async fn accept_streams<A, F, B>(&self, batch: &Batch, handler: A) -> Result<Option<Activity>, h2::Error>
    where
        A: Fn(Request<Upload>, ServiceLevel) -> F + Clone + Send + 'static,
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static,
    {
        // A full window takes many slots, of which an address with a low limit has few.
        let has_few_slots = self.slots.is_crowded() || self.slots.has_low_address_limit();
        let (limits, window) = (self.limits, stream_window(has_few_slots));
        let preface = timeout(limits.head_timeout, settings(&limits, window).handshake::<_, Piece>(batch));
        let Some(Ok(connection)) = self.closing.run_until_cancelled(preface).await else { return Ok(None) };
        let mut connection = connection?;
        let (own_slot, without_slot) = (Arc::new(Semaphore::new(1)), Arc::new(Semaphore::new(MAX_WITHOUT_SLOT)));
        // While a stream holds this lock, no frame is read or written.
        let turn = Arc::new(Mutex::new(()));
        let mut streams = JoinSet::new();
        let mut activity = Activity { idle_since: Instant::now(), last_download: None };
        let (mut idle_timeout, mut resets) = (limits.head_timeout, 0_u32);
        let mut going_away_since = None;
        let reason = loop {
            let (idle_since, evictable_at) = (activity.idle_since, activity.after(MIN_IDLE_TIME, LINGER_STALL_TIMEOUT));
            let deadline = match going_away_since {
                Some(since) => idle_since.max(since) + CLOSE_TIMEOUT,
                None => idle_since + idle_timeout,
            };
            tokio::select! {
                // Poll the client last, so that a flood of frames cannot starve the other branches.
                biased;
                Some(outcome) = streams.join_next() => {
                    (activity.idle_since, idle_timeout) = (Instant::now(), self.idle_timeout);
                    if matches!(outcome, Ok(Outcome::Downloaded)) {
                        activity.last_download = Some(activity.idle_since);
                    }
                    resets = match outcome {
                        Ok(Outcome::Answered | Outcome::Downloaded) => resets.saturating_sub(1),
                        Ok(Outcome::Reset) | Err(_) => resets + 1,
                    };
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
                () = sleep_until(evictable_at).then(|()| evicted(self.slot, idle_since)), if streams.is_empty() => {
                    // GOAWAY tells the client that a request on its way was not processed, and can be repeated.
                    connection.abrupt_shutdown(Reason::NO_ERROR);
                    let _ = poll_fn(|cx| connection.poll_closed(cx)).now_or_never();
                    return Ok(None);
                }
                accepted = poll_fn(|cx| {
                    let _turn = turn.lock();
                    // h2 reads all it can before yielding a stream, so streams not yet admitted would buffer uncounted
                    // data.
                    batch.poll_buffered_first(|| connection.poll_accept(cx))
                }) => {
                    let Some((request, mut respond)) = accepted.transpose()? else {
                        if !streams.is_empty() {
                            activity = Activity { idle_since: Instant::now(), last_download: Some(Instant::now()) };
                        }
                        return Ok(Some(activity));
                    };
                    let buffered = upload::length(&request).unwrap_or(u64::MAX).clamp(1, window.into()) as usize;
                    let Some(admitted) = self.admit(buffered, &own_slot, &without_slot).await else {
                        respond.send_reset(Reason::REFUSED_STREAM);
                        continue;
                    };
                    let (handler, manner, turn) = (handler.clone(), admitted.manner, turn.clone());
                    let closing = self.closing.clone();
                    streams.spawn(async move {
                        let _admitted = admitted;
                        let handler = move |request| Box::pin(handler(request, manner));
                        exchange(request, respond, handler, limits, closing, &turn).await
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
    async fn admit(
        &self,
        buffered: usize,
        own_slot: &Arc<Semaphore>,
        without_slot: &Arc<Semaphore>,
    ) -> Option<Admitted> {
        let _charge = Charge::new(Part::Connections, buffered);
        let per_slot = (memory::limit(Part::Connections) / self.limits.connections.max(1)).clamp(1, 2 * BUFFER_BYTES);
        // Cap the cost so that one upload always fits, however low the limits are.
        let needed = buffered.div_ceil(per_slot).min(self.slots.max_per_address());
        let own = own_slot.clone().try_acquire_owned().ok();
        let further = needed.saturating_sub(usize::from(own.is_some()));
        let mut slots = Vec::new();
        while slots.len() < further
            && let Some(slot) = self.slots.take_or_evict(self.address).await
        {
            slots.push(slot);
        }
        if slots.len() == further {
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

/// When a connection's last stream, and its last long response, ended.
#[derive(Clone, Copy)]
struct Activity {
    idle_since: Instant,
    last_download: Option<Instant>,
}

impl Activity {
    /// Returns the time at which both delays have passed.
    fn after(self, any_stream: Duration, download: Duration) -> Instant {
        let idle = self.idle_since + any_stream;
        self.last_download.map_or(idle, |ended| idle.max(ended + download))
    }
}

/// Returns the stream window of a new connection, in bytes. A window takes slots even if a slow client never fills it,
/// so a crowded server offers smaller ones.
fn stream_window(is_crowded: bool) -> u32 {
    let window = (memory::limit(Part::Connections) / WINDOWS).clamp(STREAM_WINDOW as usize / 4, STREAM_WINDOW as usize);
    window as u32 / if is_crowded { 4 } else { 1 }
}

fn settings(limits: &Limits, window: u32) -> h2::server::Builder {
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
