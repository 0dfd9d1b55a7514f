//! The leader's side of a pipeline: a sliding window of appends to one follower, whose results go to openraft in order.
//! A follower in this process has the largest window, so that no append waits for the previous one's fsync. One on a
//! nearby node gets one append at a time, because larger batches save more CPU time there.
//!
//! A request without entries only carries the commit index, which the next entries carry too. So no request is taken
//! from openraft until there are new entries or nothing is in flight.
//!
//! A conflict of a pipelined append must not reach openraft, which would conclude that the follower lost acknowledged
//! entries. The stream ends instead, and openraft opens another after the last success.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesOrdered};
use futures::{FutureExt, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::flow::PipelinedAppendBudget;
use crate::consensus::{AppendResult, Entry, LogId, Payload, RaftTypes};
use crate::group::append_size::AppendSizer;
use crate::round_trips::MIN_PIPELINED_ROUND_TRIP;

/// The window after a prompt response is within these bounds, in bytes. The last append may extend beyond it.
const MIN_WINDOW_BYTES: usize = 64 << 10;
const MAX_WINDOW_BYTES: usize = 8 << 20;
const MAX_APPENDS_IN_FLIGHT: usize = 32;
/// The window halves with each response that takes this much longer than a round trip.
const MAX_QUEUEING_DELAY: Duration = Duration::from_millis(250);

pub(crate) type AppendRequest = AppendEntriesRequest<RaftTypes>;
/// The follower's result, if it has responded.
pub(crate) type AppendProgress = Result<AppendResult, RPCError<RaftTypes>>;

/// A leader's link to one follower.
pub(crate) trait FollowerLink: Sync {
    fn append(&self, request: AppendRequest, is_pipelined: bool, timeout: Duration) -> BoxFuture<'_, AppendProgress>;

    /// Whether the follower runs in this process.
    fn is_local(&self) -> bool;

    /// Returns the network's round-trip time, if it is known and the follower accepts pipelined appends.
    fn round_trip(&self) -> Option<Duration>;

    /// Waits until the leader has an entry after `last` to send.
    fn wait_for_entry_after(&self, last: Option<LogId>) -> BoxFuture<'_, ()>;
}

/// An append whose result has not been processed.
struct InFlightAppend {
    last: Option<LogId>,
    bytes: usize,
    /// The bytes in flight when it was sent, including its own. Its response time covers all of them.
    backlog: usize,
    is_pipelined: bool,
    _memory: Option<OwnedSemaphorePermit>,
}

struct AppendPipeline<'a> {
    link: &'a dyn FollowerLink,
    sizer: &'a Mutex<AppendSizer>,
    budget: &'a PipelinedAppendBudget,
    heartbeat_timeout: Duration,
    input: BoxStream<'static, AppendRequest>,
    is_input_closed: bool,
    /// A request that was taken from `input`, and waits for budget or for the appends before it.
    unsent: Option<AppendRequest>,
    in_flight: VecDeque<InFlightAppend>,
    responses: FuturesOrdered<BoxFuture<'a, (AppendProgress, Duration)>>,
    /// Zero until the first success, so that a follower that is down gets one append at a time.
    window: usize,
}

/// Sends the requests of `input`. The results end at the first append that is not a complete success.
pub(crate) fn replicate<'a>(
    link: &'a dyn FollowerLink,
    sizer: &'a Mutex<AppendSizer>,
    budget: &'a PipelinedAppendBudget,
    heartbeat_timeout: Duration,
    input: BoxStream<'static, AppendRequest>,
) -> BoxStream<'a, AppendProgress> {
    let pipeline = Box::new(AppendPipeline {
        link,
        sizer,
        budget,
        heartbeat_timeout,
        input,
        is_input_closed: false,
        unsent: None,
        in_flight: VecDeque::new(),
        responses: FuturesOrdered::new(),
        window: 0,
    });
    stream::unfold(pipeline, |mut pipeline| async move { Some((pipeline.send_until_next_progress().await?, pipeline)) })
        .boxed()
}

fn payload_len(entry: &Entry) -> usize {
    if let Payload::Normal(proposal) = &entry.payload { proposal.encoded().len() } else { 0 }
}

impl AppendPipeline<'_> {
    async fn send_until_next_progress(&mut self) -> Option<AppendProgress> {
        loop {
            self.try_send();
            let has_capacity = self.in_flight.is_empty()
                || (self.in_flight_bytes() < self.window && self.in_flight.len() < MAX_APPENDS_IN_FLIGHT);
            let takes_input = has_capacity && !self.is_input_closed && self.unsent.is_none();
            let link = self.link;
            let input = &mut self.input;
            let newest = self.in_flight.back().map(|append| append.last);
            let request = async move {
                if let Some(last) = newest {
                    link.wait_for_entry_after(last).await;
                }
                input.next().await
            };
            tokio::select! {
                biased;
                Some((response, elapsed)) = self.responses.next() => {
                    if let Some(progress) = self.process_response(response, elapsed) {
                        return Some(progress);
                    }
                }
                request = request, if takes_input => (self.is_input_closed, self.unsent) = (request.is_none(), request),
                else => return None,
            }
        }
    }

    fn in_flight_bytes(&self) -> usize {
        self.in_flight.iter().map(|append| append.bytes).sum()
    }

    /// Sends the unsent request, unless it lacks budget.
    fn try_send(&mut self) {
        let Some(mut request) = self.unsent.take() else { return };
        let (count, bytes, timeout) = self.sizer.lock().plan_append(request.entries.iter().map(payload_len));
        let is_pipelined = !self.in_flight.is_empty();
        // A local append has no timeout, so a hung disk would hold its budget indefinitely. The window alone bounds it.
        let needs_budget = is_pipelined && !self.link.is_local();
        let memory = needs_budget.then(|| self.budget.try_reserve(bytes)).flatten();
        if needs_budget && memory.is_none() {
            self.unsent = Some(request);
            return;
        }
        let is_partial = count < request.entries.len();
        request.entries.truncate(count);
        let last = request.last_log_id();
        if is_partial {
            // The follower's entries after these are not known to match.
            request.leader_commit = request.leader_commit.min(last);
            // The next request would leave a gap.
            self.is_input_closed = true;
        }
        // An empty append waits for an fsync only if another append can arrive before it.
        let timeout = if count == 0 && self.window == 0 && !is_pipelined { self.heartbeat_timeout } else { timeout };
        let backlog = self.in_flight_bytes() + bytes;
        self.in_flight.push_back(InFlightAppend { last, bytes, backlog, is_pipelined, _memory: memory });
        let started = Instant::now();
        let response = self.link.append(request, is_pipelined, timeout);
        self.responses.push_back(response.map(move |response| (response, started.elapsed())).boxed());
    }

    /// Processes the response to the oldest append. Returns its result, if openraft may see it.
    fn process_response(&mut self, response: AppendProgress, elapsed: Duration) -> Option<AppendProgress> {
        let InFlightAppend { backlog, is_pipelined, .. } = self.in_flight.pop_front()?;
        let is_conflict = matches!(response, Ok(Err(AppendError::Conflict { .. })));
        // A conflict may have waited for an earlier append, so its time says nothing about the link.
        if !is_conflict {
            self.sizer.lock().adjust_limit_after_append(backlog, elapsed, response.is_ok());
        }
        if let Ok(Ok(_)) = response {
            self.window = match self.link.round_trip().filter(|time| *time >= MIN_PIPELINED_ROUND_TRIP) {
                Some(round_trip) if elapsed > round_trip + MAX_QUEUEING_DELAY => self.window / 2,
                Some(_) => self.window.max(2 * backlog).clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES),
                None if self.link.is_local() => MAX_WINDOW_BYTES,
                None => 0,
            };
        } else {
            (self.is_input_closed, self.unsent) = (true, None);
            (self.in_flight, self.responses) = Default::default();
        }
        (!(is_conflict && is_pipelined)).then_some(response)
    }
}

#[cfg(test)]
#[path = "send_test.rs"]
mod tests;
