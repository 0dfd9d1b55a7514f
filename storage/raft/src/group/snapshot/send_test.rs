//! Tests of the sender against a real spool, over a modelled link in virtual time.

use std::ops::Range;

use cairn_storage_base::types::ReplicaId;
use parking_lot::Mutex;
use tokio::time::{sleep, sleep_until};

use super::*;
use crate::retention::{LogHolds, STALL_TIMEOUT};
use crate::store::SnapshotFrames;
use crate::transfer::Incoming;

const ROUND_TRIP: Duration = Duration::from_millis(30);
const FRAMES: u8 = 200;
const FRAME_LEN: usize = 16 << 10;
const INSTALL_TIME: Duration = Duration::from_secs(3600);

struct Frames(Range<u8>);

impl SnapshotFrames for Frames {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.next().map(|number| vec![number; FRAME_LEN]))
    }

    fn marker(&self) -> Option<&[u8]> {
        None
    }
}

#[derive(Default)]
struct Link {
    time_per_frame: Duration,
    /// The times at which requests and replies are lost.
    outages: Vec<Range<Instant>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    spool: Option<Incoming>,
    free_at: Option<Instant>,
    longest_queue: Duration,
    /// When each frame arrived.
    arrivals: Vec<Instant>,
}

impl Link {
    async fn cross(&self) -> Result<(), SendError> {
        sleep(ROUND_TRIP / 2).await;
        let is_cut = self.outages.iter().any(|outage| outage.contains(&Instant::now()));
        if is_cut { Err(SendError::Interrupted("cut".to_owned())) } else { Ok(()) }
    }

    fn enqueue(&self) -> Instant {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let start = state.free_at.unwrap_or(now).max(now);
        state.longest_queue = state.longest_queue.max(start - now);
        *state.free_at.insert(start + self.time_per_frame)
    }

    fn serve(&self, body: Body) -> Reply {
        let state = &mut *self.state.lock();
        let spool = state.spool.as_mut().unwrap();
        match body {
            Body::SnapshotFrameAt { offset, frame, .. } => spool.write(offset, &frame).unwrap(),
            Body::SnapshotFrame { number, frame, .. } if spool.is_at(0, number) => {
                spool.write(spool.first_missing(), &frame).unwrap();
            }
            Body::SnapshotProgress { .. } => return Reply::SnapshotProgress(spool.progress(0).unwrap().clone()),
            Body::SnapshotEnd { .. } if state.arrivals[0].elapsed() < INSTALL_TIME => return Reply::Installing,
            Body::SnapshotEnd { frames, digest, vote, .. } if spool.is_at(0, frames) => {
                state.spool.take().unwrap().finish(digest).unwrap();
                return Reply::SnapshotEnd(vote);
            }
            _ => panic!("a message is out of order"),
        }
        state.arrivals.push(Instant::now());
        Reply::SnapshotFrame
    }

    async fn send(&self, is_pipelined: bool, budget: usize) -> Result<Statistics, SendError> {
        let (dir, budget) = (tempfile::tempdir().unwrap(), Semaphore::new(budget));
        self.state.lock().spool = Some(Incoming::create(dir.path().join("spool"), 0).unwrap());
        let hold = Arc::new(LogHolds::default()).begin(ReplicaId(2), 7);
        let mut transfer = Transfer::new(self, is_pipelined, &budget, hold);
        let meta = SnapshotMeta { last_log_id: None, last_membership: Default::default() };
        transfer.run(Box::new(Frames(0..FRAMES)), Vote::new_committed(1, ReplicaId(1)), &meta).await?;
        assert_eq!(self.state.lock().arrivals.len(), usize::from(FRAMES), "each frame arrives once");
        Ok(transfer.statistics)
    }
}

impl Peer for Link {
    fn call(&self, body: Body) -> BoxFuture<'_, Result<Reply, SendError>> {
        Box::pin(async move {
            match body {
                Body::SnapshotEnd { .. } => sleep(Duration::from_secs(20)).await,
                Body::SnapshotFrameAt { .. } if !self.time_per_frame.is_zero() => sleep_until(self.enqueue()).await,
                _ => {}
            }
            self.cross().await?;
            let reply = self.serve(body);
            self.cross().await.map(|()| reply)
        })
    }
}

fn outage(after: Duration, length: Duration) -> Range<Instant> {
    Instant::now() + after..Instant::now() + after + length
}

#[tokio::test(start_paused = true)]
async fn the_window_doubles_in_each_round_trip_as_far_as_the_level_and_the_budget_allow() {
    for (is_pipelined, budget, expected) in [(true, 128, 9), (true, 0, 200), (false, 128, 200)] {
        let link = Link::default();
        let statistics = link.send(is_pipelined, budget).await.unwrap();
        let mut arrivals = link.state.into_inner().arrivals;
        arrivals.dedup();
        assert_eq!((arrivals.len() as u64, statistics.round_trips), (expected, expected));
    }
}

#[tokio::test(start_paused = true)]
async fn no_frame_arrives_twice_across_outages_during_the_transfer_and_the_installation() {
    // The first outage begins by losing requests, or replies.
    for (start, resends) in [(ROUND_TRIP * 21 / 4, true), (ROUND_TRIP * 23 / 4, false)] {
        let outages = [start, INSTALL_TIME / 2].map(|after| outage(after, STALL_TIMEOUT / 2)).into();
        let statistics = Link { outages, ..Link::default() }.send(true, 128).await.unwrap();
        assert_eq!((statistics.resumptions, statistics.sent_bytes > statistics.bytes), (1, resends));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_receiver_is_abandoned() {
    for (dies_after, timeout) in [(Duration::ZERO, Duration::ZERO), (ROUND_TRIP * 4, STALL_TIMEOUT)] {
        let (began, outages) = (Instant::now(), vec![outage(dies_after, INSTALL_TIME)]);
        assert!(Link { outages, ..Link::default() }.send(true, 128).await.is_err());
        assert_eq!(began.elapsed().as_secs(), timeout.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn frames_do_not_pile_up_on_a_slow_link() {
    let link = Link { time_per_frame: Duration::from_millis(50), ..Link::default() };
    link.send(true, 128).await.unwrap();
    assert!(link.state.lock().longest_queue < 3 * MAX_QUEUEING);
}
