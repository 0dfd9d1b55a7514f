//! Tests of the sender against a real spool, over a modelled link in virtual time.

use std::ops::Range;

use cairn_storage_base::types::ReplicaId;
use parking_lot::Mutex;
use tokio::time::{sleep, sleep_until};

use super::*;
use crate::retention::{LogHolds, SNAPSHOT_STALL_TIMEOUT};
use crate::store::SnapshotFrames;
use crate::transfer::SnapshotSpool;

const ROUND_TRIP: Duration = Duration::from_millis(30);
const FRAMES: u8 = 200;
const FRAME_LEN: usize = 16 << 10;
const INSTALL_TIME: Duration = Duration::from_secs(3600);

struct NumberedFrames(Range<u8>);

impl SnapshotFrames for NumberedFrames {
    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.next().map(|number| vec![number; FRAME_LEN]))
    }

    fn marker(&self) -> Option<&[u8]> {
        None
    }
}

#[derive(Default)]
struct SimulatedLink {
    time_per_frame: Duration,
    /// The times at which requests and replies are lost.
    outages: Vec<Range<Instant>>,
    state: Mutex<SimulatedLinkState>,
}

#[derive(Default)]
struct SimulatedLinkState {
    spool: Option<SnapshotSpool>,
    free_at: Option<Instant>,
    longest_queue: Duration,
    /// When each frame arrived.
    arrivals: Vec<Instant>,
}

impl SimulatedLink {
    async fn cross_link(&self) -> Result<(), SnapshotSendError> {
        sleep(ROUND_TRIP / 2).await;
        let is_cut = self.outages.iter().any(|outage| outage.contains(&Instant::now()));
        if is_cut { Err(SnapshotSendError::Interrupted("cut".to_owned())) } else { Ok(()) }
    }

    fn enqueue(&self) -> Instant {
        let mut state = self.state.lock();
        let now = Instant::now();
        let start = state.free_at.unwrap_or(now).max(now);
        state.longest_queue = state.longest_queue.max(start - now);
        *state.free_at.insert(start + self.time_per_frame)
    }

    fn serve(&self, body: RaftMessageBody) -> RaftReply {
        let state = &mut *self.state.lock();
        let spool = state.spool.as_mut().unwrap();
        match body {
            RaftMessageBody::SnapshotFrameAt { offset, frame, .. } => spool.write_frame(offset, &frame).unwrap(),
            RaftMessageBody::SnapshotFrame { number, frame, .. } if spool.has_frame_count(0, number) => {
                spool.write_frame(spool.first_missing(), &frame).unwrap();
            }
            RaftMessageBody::SnapshotProgress { .. } => {
                return RaftReply::SnapshotProgress(spool.progress(0).unwrap().clone());
            }
            RaftMessageBody::SnapshotEnd { .. } if state.arrivals[0].elapsed() < INSTALL_TIME => {
                return RaftReply::Installing;
            }
            RaftMessageBody::SnapshotEnd { frames, digest, vote, .. } if spool.has_frame_count(0, frames) => {
                state.spool.take().unwrap().verify_digest_into_reader(digest).unwrap();
                return RaftReply::SnapshotEnd(vote);
            }
            _ => panic!("a message is out of order"),
        }
        state.arrivals.push(Instant::now());
        RaftReply::SnapshotFrame
    }

    async fn send_snapshot(&self, is_pipelined: bool, budget: usize) -> Result<TransferStatistics, SnapshotSendError> {
        let dir = tempfile::tempdir().unwrap();
        let budget = Semaphore::new(budget);
        self.state.lock().spool = Some(SnapshotSpool::create(dir.path().join("spool"), 0).unwrap());
        let hold = Arc::new(LogHolds::default()).add_hold(ReplicaId(2), 7);
        let mut transfer = SnapshotSender::new(self, is_pipelined, &budget, hold);
        let meta = SnapshotMeta { last_log_id: None, last_membership: Default::default() };
        transfer
            .send_and_install(Box::new(NumberedFrames(0..FRAMES)), Vote::new_committed(1, ReplicaId(1)), &meta)
            .await?;
        assert_eq!(self.state.lock().arrivals.len(), usize::from(FRAMES), "each frame arrives once");
        Ok(transfer.statistics)
    }
}

impl SnapshotPeer for SimulatedLink {
    fn call(&self, body: RaftMessageBody) -> BoxFuture<'_, Result<RaftReply, SnapshotSendError>> {
        Box::pin(async move {
            match body {
                RaftMessageBody::SnapshotEnd { .. } => sleep(Duration::from_secs(20)).await,
                RaftMessageBody::SnapshotFrameAt { .. } if !self.time_per_frame.is_zero() => {
                    sleep_until(self.enqueue()).await
                }
                _ => {}
            }
            self.cross_link().await?;
            let reply = self.serve(body);
            self.cross_link().await.map(|()| reply)
        })
    }
}

fn outage(after: Duration, length: Duration) -> Range<Instant> {
    Instant::now() + after..Instant::now() + after + length
}

#[tokio::test(start_paused = true)]
async fn the_window_doubles_in_each_round_trip_as_far_as_the_level_and_the_budget_allow() {
    for (is_pipelined, budget, expected) in [(true, 128, 9), (true, 0, 200), (false, 128, 200)] {
        let link = SimulatedLink::default();
        let statistics = link.send_snapshot(is_pipelined, budget).await.unwrap();
        let mut arrivals = link.state.into_inner().arrivals;
        arrivals.dedup();
        assert_eq!((arrivals.len() as u64, statistics.round_trips), (expected, expected));
    }
}

#[tokio::test(start_paused = true)]
async fn no_frame_arrives_twice_across_outages_during_the_transfer_and_the_installation() {
    // The first outage begins by losing requests, or replies.
    for (start, resends) in [(ROUND_TRIP * 21 / 4, true), (ROUND_TRIP * 23 / 4, false)] {
        let outages = [start, INSTALL_TIME / 2].map(|after| outage(after, SNAPSHOT_STALL_TIMEOUT / 2)).into();
        let statistics = SimulatedLink { outages, ..SimulatedLink::default() }.send_snapshot(true, 128).await.unwrap();
        assert_eq!((statistics.resumptions, statistics.sent_bytes > statistics.bytes), (1, resends));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_receiver_is_abandoned() {
    for (dies_after, timeout) in [(Duration::ZERO, Duration::ZERO), (ROUND_TRIP * 4, SNAPSHOT_STALL_TIMEOUT)] {
        let started = Instant::now();
        let outages = vec![outage(dies_after, INSTALL_TIME)];
        assert!(SimulatedLink { outages, ..SimulatedLink::default() }.send_snapshot(true, 128).await.is_err());
        assert_eq!(started.elapsed().as_secs(), timeout.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn frames_do_not_pile_up_on_a_slow_link() {
    let link = SimulatedLink { time_per_frame: Duration::from_millis(50), ..SimulatedLink::default() };
    link.send_snapshot(true, 128).await.unwrap();
    assert!(link.state.lock().longest_queue < 3 * MAX_QUEUEING_DELAY);
}
