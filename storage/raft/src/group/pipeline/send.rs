//! The leader's side of a pipeline: a sliding window of appends to one follower, whose results go to openraft in order.
//! A follower in this process has the largest window, so that no append waits for the previous one's fsync. One on a
//! nearby node gets one append at a time, because larger batches save more CPU time there.
//!
//! Two results must not reach openraft:
//!
//! - **A success, while the next request has no entries.** openraft matches results to requests by their last log id,
//!   which those two share. It would take the leadership as confirmed at the later request's time, and reads and leases
//!   rely on that time. Such requests only carry the commit index. To avoid delaying a success for one, no request is
//!   taken from openraft until there are new entries or nothing is in flight.
//! - **A conflict of a pipelined append.** openraft would conclude that the follower lost acknowledged entries. The
//!   stream ends instead, and openraft opens another after the last success.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesOrdered};
use futures::{FutureExt, StreamExt};
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::flow::Budget;
use crate::consensus::{Consensus, Entry, LogId, Payload};
use crate::group::append_size::AppendSize;
use crate::round_trips::MIN_PIPELINED;

/// The window after a prompt response is within these bounds, in bytes. The last append may extend beyond it.
const MIN_WINDOW: usize = 64 << 10;
const MAX_WINDOW: usize = 8 << 20;
const MAX_APPENDS: usize = 32;
/// The window halves with each response that takes this much longer than a round trip.
const MAX_QUEUEING: Duration = Duration::from_millis(250);

pub(crate) type Request = AppendEntriesRequest<Consensus>;
pub(crate) type Response = Result<AppendEntriesResponse<Consensus>, RPCError<Consensus>>;
type Progress = Result<StreamAppendResult<Consensus>, RPCError<Consensus>>;

/// A leader's link to one follower.
pub(crate) trait Link: Sync {
    fn append(&self, request: Request, is_pipelined: bool, timeout: Duration) -> BoxFuture<'_, Response>;

    /// Whether the follower runs in this process.
    fn is_local(&self) -> bool;

    /// Returns the network's round-trip time, if it is known and the follower accepts pipelined appends.
    fn round_trip(&self) -> Option<Duration>;

    /// Waits until the leader has an entry after `last` to send.
    fn wait_for_entry_after(&self, last: Option<LogId>) -> BoxFuture<'_, ()>;
}

/// An append whose result has not been processed.
struct Sent {
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    /// The bytes in flight when it was sent, including its own. Its response time covers all of them.
    backlog: usize,
    is_pipelined: bool,
    _memory: Option<OwnedSemaphorePermit>,
}

struct Pipeline<'a> {
    link: &'a dyn Link,
    size: &'a Mutex<AppendSize>,
    budget: &'a Budget,
    heartbeat_timeout: Duration,
    input: BoxStream<'static, Request>,
    is_input_closed: bool,
    /// A request that was taken from `input`, and waits for budget or for the appends before it.
    unsent: Option<Request>,
    sent: VecDeque<Sent>,
    responses: FuturesOrdered<BoxFuture<'a, (Response, Duration)>>,
    /// Zero until the first success, so that a follower that is down gets one append at a time.
    window: usize,
}

/// Sends the requests of `input`. The results end at the first append that is not a complete success.
pub(crate) fn replicate<'a>(
    link: &'a dyn Link,
    size: &'a Mutex<AppendSize>,
    budget: &'a Budget,
    heartbeat_timeout: Duration,
    input: BoxStream<'static, Request>,
) -> BoxStream<'a, Progress> {
    let pipeline = Box::new(Pipeline {
        link,
        size,
        budget,
        heartbeat_timeout,
        input,
        is_input_closed: false,
        unsent: None,
        sent: VecDeque::new(),
        responses: FuturesOrdered::new(),
        window: 0,
    });
    stream::unfold(pipeline, |mut pipeline| async move { Some((pipeline.next().await?, pipeline)) }).boxed()
}

fn payload_len(entry: &Entry) -> usize {
    if let Payload::Normal(proposal) = &entry.payload { proposal.encoded().len() } else { 0 }
}

impl Pipeline<'_> {
    async fn next(&mut self) -> Option<Progress> {
        loop {
            self.try_send();
            let has_capacity = self.sent.is_empty() || (self.backlog() < self.window && self.sent.len() < MAX_APPENDS);
            let takes_input = has_capacity && !self.is_input_closed && self.unsent.is_none();
            let (link, input, newest) = (self.link, &mut self.input, self.sent.back().map(|sent| sent.last));
            let request = async move {
                if let Some(last) = newest {
                    link.wait_for_entry_after(last).await;
                }
                input.next().await
            };
            tokio::select! {
                biased;
                Some((response, took)) = self.responses.next() => {
                    if let Some(progress) = self.complete(response, took) {
                        return Some(progress);
                    }
                }
                request = request, if takes_input => (self.is_input_closed, self.unsent) = (request.is_none(), request),
                else => return None,
            }
        }
    }

    fn backlog(&self) -> usize {
        self.sent.iter().map(|sent| sent.bytes).sum()
    }

    /// Sends the unsent request, unless it lacks budget.
    fn try_send(&mut self) {
        let Some(mut request) = self.unsent.take() else { return };
        let (count, bytes, timeout) = self.size.lock().next(request.entries.iter().map(payload_len));
        let is_pipelined = !self.sent.is_empty();
        // A local append has no timeout, so a hung disk would hold its budget indefinitely. The window alone bounds it.
        let needs_budget = is_pipelined && !self.link.is_local();
        let memory = needs_budget.then(|| self.budget.try_take(bytes)).flatten();
        if needs_budget && memory.is_none() {
            self.unsent = Some(request);
            return;
        }
        let is_partial = count < request.entries.len();
        request.entries.truncate(count);
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        if is_partial {
            // The follower's entries after these are not known to match.
            request.leader_commit = request.leader_commit.min(last);
            // The next request would leave a gap.
            self.is_input_closed = true;
        }
        // An empty append waits for an fsync only if another append can arrive before it.
        let timeout = if count == 0 && self.window == 0 && !is_pipelined { self.heartbeat_timeout } else { timeout };
        let backlog = self.backlog() + bytes;
        self.sent.push_back(Sent { previous, last, bytes, backlog, is_pipelined, _memory: memory });
        let (started, response) = (Instant::now(), self.link.append(request, is_pipelined, timeout));
        self.responses.push_back(response.map(move |response| (response, started.elapsed())).boxed());
    }

    /// Processes the response to the oldest append. Returns its result, if openraft may see it.
    fn complete(&mut self, response: Response, took: Duration) -> Option<Progress> {
        let Sent { previous, last, backlog, is_pipelined, .. } = self.sent.pop_front()?;
        // A conflict may have waited for an earlier append, so its time says nothing about the link.
        if !matches!(response, Ok(AppendEntriesResponse::Conflict)) {
            self.size.lock().record(backlog, took, response.is_ok());
        }
        let is_next_empty = match self.sent.front() {
            Some(next) => next.last == last,
            None => self.unsent.as_ref().is_some_and(|next| next.entries.is_empty()),
        };
        if let Ok(AppendEntriesResponse::Success) = response {
            self.window = match self.link.round_trip().filter(|time| *time >= MIN_PIPELINED) {
                Some(round_trip) if took > round_trip + MAX_QUEUEING => self.window / 2,
                Some(_) => self.window.max(2 * backlog).clamp(MIN_WINDOW, MAX_WINDOW),
                None if self.link.is_local() => MAX_WINDOW,
                None => 0,
            };
        } else {
            (self.is_input_closed, self.unsent) = (true, None);
            (self.sent, self.responses) = Default::default();
        }
        match response {
            Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_)) if is_next_empty => None,
            Ok(AppendEntriesResponse::Conflict) if is_pipelined => None,
            Ok(AppendEntriesResponse::Conflict) if previous.is_none() => {
                Some(Err(Unreachable::from_string("the follower reported a conflict before the first entry").into()))
            }
            response => Some(response.map(|response| response.into_stream_result(previous, last))),
        }
    }
}

#[cfg(test)]
#[path = "send_test.rs"]
mod tests;
