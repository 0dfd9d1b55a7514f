//! Tests of the window of appends, against a scripted follower and in paused time.

use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::meta::CommandBatch;
use cairn_storage_base::types::ReplicaId;
use openraft::errors::Unreachable;
use tokio::sync::Semaphore;

use super::*;
use crate::consensus::{ProposedBatch, Vote};
use crate::group::message::AppendReplyV1;

/// The follower's reply, or `None` if it is lost.
type Reply = Option<AppendReplyV1>;

const ROUND_TRIP: Duration = Duration::from_millis(30);

fn vote() -> Vote {
    Vote::new_committed(1, ReplicaId(1))
}

/// Returns consecutive requests with these numbers of entries, from index 1.
fn requests(counts: &[u64], entry_bytes: usize) -> Vec<AppendRequest> {
    let proposal =
        ProposedBatch::new(CommandBatch { stamped_ms: 0, envelopes: Vec::new() }, Bytes::from(vec![0; entry_bytes]));
    let id = |index| LogId::new(vote().leader_id, index);
    let entry = |index| Entry { log_id: id(index), payload: Payload::Normal(proposal.clone()) };
    let mut last = 0;
    let request = |count: &u64| {
        let previous = last;
        last += count;
        let entries = (previous + 1..=last).map(entry).collect();
        AppendRequest { vote: vote(), prev_log_id: Some(id(previous)), entries, leader_commit: None }
    };
    counts.iter().map(request).collect()
}

struct ScriptedFollower {
    is_local: bool,
    round_trip: Option<Duration>,
    /// Returns the delay in round trips and the response, given the number of the append, from 1.
    script: fn(usize) -> (u32, Reply),
    sizer: Mutex<AppendSizer>,
    budget: PipelinedAppendBudget,
    /// When each append was sent.
    sent_at: Mutex<Vec<Instant>>,
    last_index: u64,
}

impl FollowerLink for ScriptedFollower {
    fn append(&self, request: AppendRequest, _: bool, _: Duration) -> BoxFuture<'_, AppendProgress> {
        self.sent_at.lock().push(Instant::now());
        let (round_trips, reply) = (self.script)(self.sent_at.lock().len());
        let result = reply.map(|reply| reply.into_result(request.prev_log_id, request.last_log_id()).unwrap());
        let response = result.ok_or_else(|| Unreachable::from_string("lost").into());
        tokio::time::sleep(round_trips * ROUND_TRIP).map(|()| response).boxed()
    }

    fn is_local(&self) -> bool {
        self.is_local
    }

    fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    fn wait_for_entry_after(&self, last: Option<LogId>) -> BoxFuture<'_, ()> {
        if last.unwrap().index() < self.last_index { async {}.boxed() } else { std::future::pending().boxed() }
    }
}

fn success(round_trips: u32) -> (u32, Reply) {
    (round_trips, Some(AppendReplyV1::Success))
}

impl ScriptedFollower {
    fn new(script: fn(usize) -> (u32, Reply)) -> Self {
        let sizer = Mutex::new(AppendSizer::new());
        let budget = PipelinedAppendBudget(Arc::new(Semaphore::new(512)));
        let is_local = false;
        let round_trip = Some(ROUND_TRIP);
        Self { is_local, round_trip, script, sizer, budget, sent_at: Mutex::default(), last_index: u64::MAX }
    }

    /// Returns each result's acknowledged index, or `None` for a failure, with the round trips until then.
    async fn run_pipeline(&self, requests: Vec<AppendRequest>) -> Vec<(Option<u64>, u128)> {
        let started = Instant::now();
        let free = self.budget.0.available_permits();
        let output = replicate(self, &self.sizer, &self.budget, ROUND_TRIP, stream::iter(requests).boxed());
        let index = |progress: AppendProgress| Some(progress.ok()?.ok()??.index());
        let round_trips = || started.elapsed().as_millis() / ROUND_TRIP.as_millis();
        let results = output.map(|progress| (index(progress), round_trips())).collect().await;
        assert_eq!(self.budget.0.available_permits(), free);
        results
    }

    /// Returns the numbers of appends that were sent together.
    async fn burst_sizes(&self, appends: usize, bytes: usize) -> Vec<usize> {
        assert_eq!(self.run_pipeline(requests(&vec![1; appends], bytes)).await.len(), appends);
        self.sent_at.lock().chunk_by(|a, b| a == b).map(<[_]>::len).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_doubles_up_to_its_limits_of_bytes_and_appends() {
    assert_eq!(ScriptedFollower::new(|_| success(1)).burst_sizes(31, 1 << 20).await, [1, 2, 4, 8, 8, 8]);
    assert_eq!(ScriptedFollower::new(|_| success(1)).burst_sizes(81, 4096).await, [1, 16, 32, 32]);
}

#[tokio::test(start_paused = true)]
async fn a_nearby_or_slow_follower_gets_one_append_at_a_time() {
    for round_trip in [None, Some(MIN_PIPELINED_ROUND_TRIP / 2)] {
        assert_eq!(
            ScriptedFollower { round_trip, ..ScriptedFollower::new(|_| success(1)) }.burst_sizes(4, 10).await,
            [1; 4]
        );
    }
    let slows_down = ScriptedFollower::new(|number| success(if number < 8 { 1 } else { 20 }));
    assert_eq!(slows_down.burst_sizes(18, 1 << 20).await, [1, 2, 4, 8, 1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_local_follower_gets_appends_while_it_syncs_earlier_ones() {
    let follower =
        ScriptedFollower { is_local: true, round_trip: Some(Duration::ZERO), ..ScriptedFollower::new(|_| success(1)) };
    assert_eq!(follower.burst_sizes(5, 10).await, [1, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_hung_local_follower_holds_no_budget() {
    let follower = ScriptedFollower {
        is_local: true,
        ..ScriptedFollower::new(|number| success(if number == 1 { 1 } else { 1000 }))
    };
    let free = follower.budget.0.available_permits();
    let during_hang = async {
        tokio::time::sleep(10 * ROUND_TRIP).await;
        (follower.sent_at.lock().len(), follower.budget.0.available_permits())
    };
    assert_eq!(tokio::join!(follower.run_pipeline(requests(&[1; 5], 10)), during_hang).1, (5, free));
}

#[tokio::test(start_paused = true)]
async fn replication_continues_without_budget() {
    let follower = ScriptedFollower {
        budget: PipelinedAppendBudget(Arc::new(Semaphore::new(0))),
        ..ScriptedFollower::new(|_| success(1))
    };
    assert_eq!(follower.burst_sizes(4, 10).await, [1; 4]);
}

#[tokio::test(start_paused = true)]
async fn results_keep_the_order_of_the_requests() {
    let follower = ScriptedFollower::new(|number| success(if number == 2 { 3 } else { 1 }));
    assert_eq!(follower.run_pipeline(requests(&[1; 3], 10)).await, [(Some(1), 1), (Some(2), 4), (Some(3), 4)]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_acknowledged_after_a_lost_append() {
    let follower = ScriptedFollower::new(|number| if number == 2 { (3, None) } else { success(1) });
    assert_eq!(follower.run_pipeline(requests(&[1; 4], 10)).await, [(Some(1), 1), (None, 4)]);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_is_reported_only_if_reordering_cannot_explain_it() {
    let follower =
        ScriptedFollower::new(|number| if number < 3 { success(1) } else { (1, Some(AppendReplyV1::Conflict)) });
    assert_eq!(follower.run_pipeline(requests(&[1; 4], 10)).await, [(Some(1), 1), (Some(2), 2)]);
    assert_eq!(follower.run_pipeline(requests(&[1; 4], 10)).await, [(None, 1)]);
}

#[tokio::test(start_paused = true)]
async fn an_empty_append_delays_neither_the_next_entry_nor_the_previous() {
    let follower = ScriptedFollower { last_index: 2, ..ScriptedFollower::new(|_| success(1)) };
    let results = follower.run_pipeline(requests(&[1, 0, 1, 0], 10)).await;
    assert_eq!(results, [(Some(1), 1), (Some(1), 2), (Some(2), 2), (Some(2), 3)]);
}

#[tokio::test(start_paused = true)]
async fn nothing_follows_an_append_that_was_shortened_for_a_slow_link() {
    let follower = ScriptedFollower::new(|_| success(1));
    follower.sizer.lock().adjust_limit_after_append(0, Duration::from_secs(5), false);
    assert_eq!(follower.run_pipeline(requests(&[1, 5, 1], 16 << 10)).await, [(Some(1), 1), (Some(3), 2)]);
    assert_eq!(follower.sent_at.lock().len(), 2);
}
