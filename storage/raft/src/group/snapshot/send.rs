//! The sending side of a snapshot transfer: a sliding window of frames, which resumes after a lost message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_storage_api::meta::StoreError;
use cairn_storage_base::memory::{self, MemoryPart};
use cairn_storage_base::runtime;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde_bytes::ByteBuf;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::consensus::{SnapshotMeta, Vote};
use crate::group::message::{RaftMessageBody, RaftReply};
use crate::retention::LogHoldGuard;
use crate::state_machine::SnapshotData;
use crate::transfer::{MAX_SNAPSHOT_WINDOW, SnapshotHasher, SnapshotTotals, spooled_len};

/// The window shrinks when frames queue for longer than this. Pings and other groups' appends share their connection.
const MAX_QUEUEING_DELAY: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The memory of a typical frame in flight, which is also held as an encoded message.
const FRAME_MEMORY_BYTES: usize = 512 << 10;
/// The memory for the frames of all transfers of a process: two full windows.
const FRAME_BUDGET_BYTES: usize = 64 << 20;

/// Creates a process's budget of unacknowledged frames. Each transfer may have one frame beyond it.
pub(crate) fn snapshot_frame_budget() -> Arc<Semaphore> {
    memory::metered_semaphore(
        MemoryPart::Queues,
        memory::scale_to_budget(FRAME_BUDGET_BYTES, FRAME_MEMORY_BYTES) / FRAME_MEMORY_BYTES,
        FRAME_MEMORY_BYTES,
    )
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotSendError {
    /// A message or its reply was lost.
    #[error("{0}")]
    Interrupted(String),
    /// The transfer cannot continue.
    #[error("{0}")]
    Aborted(String),
    #[error(transparent)]
    Read(StoreError),
}

/// The way to a snapshot's receiver.
pub(crate) trait SnapshotPeer: Sync {
    fn call(&self, body: RaftMessageBody) -> BoxFuture<'_, Result<RaftReply, SnapshotSendError>>;
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct TransferStatistics {
    pub(crate) frames: u64,
    /// The size of the frames read so far, and so the offset of the next.
    pub(crate) bytes: u64,
    /// Includes the frames that were sent again.
    pub(crate) sent_bytes: u64,
    /// The length of the longest chain of frames, each sent after the previous one was acknowledged.
    pub(crate) round_trips: u64,
    pub(crate) resumptions: u64,
}

/// The limit on the bytes in flight. It doubles in each round trip while frames pass without queueing, and otherwise
/// halves, so a slow link carries one frame at a time.
struct SendWindow {
    limit: u64,
    in_flight: u64,
    min_round_trip: Duration,
}

impl SendWindow {
    fn acknowledge(&mut self, bytes: u64, elapsed: Duration) {
        self.in_flight -= bytes;
        self.min_round_trip = self.min_round_trip.min(elapsed);
        let has_queued = elapsed > self.min_round_trip + MAX_QUEUEING_DELAY;
        self.limit =
            if has_queued { self.limit.saturating_sub(bytes / 2) } else { MAX_SNAPSHOT_WINDOW.min(self.limit + bytes) };
    }
}

/// A frame that the receiver is not known to have.
struct PendingFrame<'a> {
    number: u64,
    frame: Bytes,
    _memory: Option<SemaphorePermit<'a>>,
}

/// The outcome of reading from a snapshot.
enum FrameReadOutcome {
    Frame(Bytes, FrameReadFuture),
    End([u8; 32]),
}

type FrameReadFuture = BoxFuture<'static, Result<FrameReadOutcome, SnapshotSendError>>;

fn read_next_frame(mut frames: SnapshotData, mut digest: SnapshotHasher) -> FrameReadFuture {
    let next = move || match frames.next_frame() {
        Ok(Some(frame)) => {
            digest.update(&frame);
            Ok(FrameReadOutcome::Frame(frame.into(), read_next_frame(frames, digest)))
        }
        Ok(None) => Ok(FrameReadOutcome::End(digest.finish())),
        Err(error) => Err(SnapshotSendError::Read(error)),
    };
    async move {
        runtime::spawn_blocking(next).await.unwrap_or_else(|error| Err(SnapshotSendError::Aborted(error.to_string())))
    }
    .boxed()
}

/// One outgoing snapshot.
pub(crate) struct SnapshotSender<'a> {
    id: u64,
    peer: &'a dyn SnapshotPeer,
    /// Whether the cluster's level allows pipelining and resumption.
    is_pipelined: bool,
    budget: &'a Semaphore,
    hold: LogHoldGuard,
    window: SendWindow,
    /// By offset.
    pending: BTreeMap<u64, PendingFrame<'a>>,
    /// Known once all frames have been read.
    digest: Option<[u8; 32]>,
    pub(crate) statistics: TransferStatistics,
}

impl<'a> SnapshotSender<'a> {
    pub(crate) fn new(
        peer: &'a dyn SnapshotPeer,
        is_pipelined: bool,
        budget: &'a Semaphore,
        hold: LogHoldGuard,
    ) -> Self {
        let window = SendWindow { limit: 0, in_flight: 0, min_round_trip: Duration::MAX };
        let (pending, statistics) = Default::default();
        Self { id: rand::random(), peer, is_pipelined, budget, hold, window, pending, digest: None, statistics }
    }

    /// Whether the receiver has acknowledged the first frame, which is always sent alone.
    pub(crate) fn is_first_frame_acknowledged(&self) -> bool {
        self.statistics.round_trips > 0
    }

    /// Sends the snapshot and waits until it is installed. Returns the receiver's vote.
    pub(crate) async fn send_and_install(
        &mut self,
        frames: SnapshotData,
        vote: Vote,
        meta: &SnapshotMeta,
    ) -> Result<Vote, SnapshotSendError> {
        let mut reading = read_next_frame(frames, SnapshotHasher::default());
        let digest = loop {
            match self.send_frames(&mut reading).await {
                // Nothing is retained for a receiver that has never responded.
                Err(SnapshotSendError::Interrupted(_)) if self.is_pipelined && self.is_first_frame_acknowledged() => {
                    self.resync_with_receiver_progress().await?
                }
                result => break result?,
            }
        };
        let end = RaftMessageBody::snapshot_end(
            self.id,
            SnapshotTotals { frames: self.statistics.frames, digest },
            &vote,
            meta,
        );
        loop {
            match self.call_with_retries(&end).await? {
                RaftReply::Installing => self.hold.record_progress(0),
                RaftReply::SnapshotEnd(vote) => {
                    self.hold.record_installed();
                    return Ok(vote.into());
                }
                reply => return Err(unexpected_reply_error(reply)),
            }
        }
    }

    /// Sends the pending frames and then the unread ones, until the first failure. Returns the snapshot's digest.
    async fn send_frames(&mut self, reading: &mut FrameReadFuture) -> Result<[u8; 32], SnapshotSendError> {
        let mut calls = FuturesUnordered::new();
        let mut first_unsent = 0;
        (self.window.limit, self.window.in_flight) = (0, 0);
        loop {
            self.require_active_log_hold()?;
            let may_send = calls.is_empty() || self.is_pipelined && self.window.in_flight < self.window.limit;
            if may_send && let Some((&offset, pending)) = self.pending.range(first_unsent..).next() {
                let bytes = spooled_len(&pending.frame);
                let round = self.statistics.round_trips + 1;
                let started = Instant::now();
                let call = self.peer.call(self.frame_message(offset, pending));
                calls.push(call.map(move |reply| (reply, offset, bytes, round, started.elapsed())));
                first_unsent = offset + bytes;
                self.window.in_flight += bytes;
                self.statistics.sent_bytes += bytes;
                metrics::counter!("cairn_raft_snapshot_sent_bytes_total").increment(bytes);
                continue;
            }
            let memory = self.budget.try_acquire().ok();
            let may_read = match (self.pending.keys().next(), self.digest) {
                (None, Some(digest)) => return Ok(digest),
                (None, None) => true,
                (Some(oldest), None) => {
                    may_send && memory.is_some() && self.statistics.bytes - oldest < MAX_SNAPSHOT_WINDOW
                }
                (Some(_), Some(_)) => false,
            };
            tokio::select! {
                biased;
                Some((reply, offset, bytes, round, elapsed)) = calls.next() => match reply? {
                    RaftReply::SnapshotFrame => {
                        self.pending.remove(&offset);
                        self.window.acknowledge(bytes, elapsed);
                        self.hold.record_progress(bytes);
                        self.statistics.round_trips = self.statistics.round_trips.max(round);
                    }
                    reply => return Err(unexpected_reply_error(reply)),
                },
                next = &mut *reading, if may_read => match next? {
                    FrameReadOutcome::Frame(frame, rest) => {
                        let TransferStatistics { frames: number, bytes: offset, .. } = self.statistics;
                        (self.statistics.frames, self.statistics.bytes) = (number + 1, offset + spooled_len(&frame));
                        self.pending.insert(offset, PendingFrame { number, frame, _memory: memory });
                        *reading = rest;
                    }
                    FrameReadOutcome::End(digest) => self.digest = Some(digest),
                },
            }
        }
    }

    fn frame_message(&self, offset: u64, PendingFrame { number, frame, .. }: &PendingFrame<'_>) -> RaftMessageBody {
        if self.is_pipelined {
            RaftMessageBody::SnapshotFrameAt { transfer: self.id, offset, frame: frame.clone() }
        } else {
            RaftMessageBody::SnapshotFrame { transfer: self.id, number: *number, frame: ByteBuf::from(frame.to_vec()) }
        }
    }

    /// Waits until the receiver responds again, and forgets the pending frames that it has.
    async fn resync_with_receiver_progress(&mut self) -> Result<(), SnapshotSendError> {
        tokio::time::sleep(RETRY_DELAY).await;
        let progress = match self.call_with_retries(&RaftMessageBody::SnapshotProgress { transfer: self.id }).await? {
            RaftReply::SnapshotProgress(progress) => progress,
            reply => return Err(unexpected_reply_error(reply)),
        };
        for (_, arrived) in self.pending.extract_if(.., |offset, _| progress.has_frame_at(*offset)) {
            self.hold.record_progress(spooled_len(&arrived.frame));
        }
        self.statistics.resumptions += 1;
        metrics::counter!("cairn_raft_snapshots_resumed_total").increment(1);
        Ok(())
    }

    async fn call_with_retries(&self, body: &RaftMessageBody) -> Result<RaftReply, SnapshotSendError> {
        loop {
            self.require_active_log_hold()?;
            match self.peer.call(body.clone()).await {
                Err(SnapshotSendError::Interrupted(_)) => tokio::time::sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    fn require_active_log_hold(&self) -> Result<(), SnapshotSendError> {
        let aborted =
            || SnapshotSendError::Aborted("the receiver has stalled, or the log has outgrown its limit".to_owned());
        self.hold.has_recent_progress().then_some(()).ok_or_else(aborted)
    }
}

fn unexpected_reply_error(reply: RaftReply) -> SnapshotSendError {
    SnapshotSendError::Aborted(match reply {
        RaftReply::Refused(reason) | RaftReply::Unavailable(reason) => reason,
        _ => "unexpected reply type".to_owned(),
    })
}

#[cfg(test)]
#[path = "send_test.rs"]
mod tests;
