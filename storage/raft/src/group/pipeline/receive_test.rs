//! Tests of a real leader and follower, on a network that delays, reorders and loses appends.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use cairn_storage_base::types::{ClusterId, ClusterLevel, DiskId};
use futures::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::group::message::{RaftMessage, RaftMessageBody};
use crate::testing::*;
use crate::{RaftSettings, RaftTransport, RaftTransportError, ReplicaOrigin};

const ROUND_TRIP: Duration = Duration::from_millis(300);
const WRITERS: usize = 6;

struct DelayingNetwork {
    inner: TestNetwork,
    level: ClusterLevel,
    /// While present, each append with entries waits here. It is lost if its sender is dropped.
    held_appends: Mutex<Option<Vec<oneshot::Sender<()>>>>,
    sent_entries: AtomicUsize,
    /// The number of entries in each pipelined append.
    pipelined: Mutex<Vec<usize>>,
}

impl RaftTransport for DelayingNetwork {
    fn level(&self) -> ClusterLevel {
        self.level
    }

    fn send(
        &self,
        from: Option<DiskId>,
        disk: DiskId,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RaftTransportError>> {
        let (entries, is_pipelined) = match RaftMessage::decode(&message).unwrap().body {
            RaftMessageBody::Append(append) => (append.into_request().unwrap().entries.len(), false),
            RaftMessageBody::PipelinedAppend(append) => (append.into_request().unwrap().entries.len(), true),
            _ => return self.inner.send(from, disk, message, timeout),
        };
        self.sent_entries.fetch_add(entries, Relaxed);
        self.pipelined.lock().extend(is_pipelined.then_some(entries));
        let (release, released) = oneshot::channel();
        match self.held_appends.lock().as_mut().filter(|_| entries > 0) {
            Some(held_appends) => held_appends.push(release),
            None => release.send(()).unwrap(),
        }
        Box::pin(async move {
            released.await.map_err(|_| RaftTransportError("lost".to_owned()))?;
            sleep(ROUND_TRIP).await;
            self.inner.send(from, disk, message, timeout).await
        })
    }
}

struct LeaderAndFollower {
    network: Arc<DelayingNetwork>,
    processes: [RaftTestProcess; 2],
    writers: Vec<JoinHandle<()>>,
}

impl LeaderAndFollower {
    async fn form(level: ClusterLevel) -> Self {
        let (inner, held_appends, sent_entries, pipelined) = Default::default();
        let network = Arc::new(DelayingNetwork { inner, level, held_appends, sent_entries, pipelined });
        let cluster = ClusterId::random();
        let settings =
            RaftSettings { heartbeat_ms: 1000, election_min_ms: 5000, election_max_ms: 6000, ..test_settings() };
        let process =
            |()| RaftTestProcess::new(cluster, tempfile::tempdir().unwrap(), Some(network.clone()), settings.clone());
        let mut processes = [(); 2].map(process);
        for (number, process) in (1..).zip(&mut processes) {
            process.start_replica(number, ReplicaOrigin::New).await;
            network.inner.connect(disk(number), &process.replicas);
        }
        let leader = &processes[0];
        leader.replicas.initialize_group(GROUP, members(&[1, 2])).await.unwrap();
        leader.wait_until("the first commit", |leader| leader.status(1).committed_index > Some(0)).await;
        leader.submit_operation(0).await;
        network.sent_entries.store(0, Relaxed);
        Self { network, processes, writers: Vec::new() }
    }

    fn start_writer(&mut self) {
        let replicas = self.processes[0].replicas.clone();
        let number = self.writers.len() as u64 + 1;
        self.writers.push(tokio::spawn(async move { submit_operation(&replicas, number).await }));
    }

    /// Starts each writer once the previous one's entry is on the network, and returns the undelivered appends.
    async fn fill_pipeline(&mut self) -> Vec<oneshot::Sender<()>> {
        *self.network.held_appends.lock() = Some(Vec::new());
        for count in 1..=WRITERS {
            self.start_writer();
            let is_sent = |_: &RaftTestProcess| self.network.held_appends.lock().as_ref().unwrap().len() == count;
            self.processes[0].wait_until("an append that waits for no response", is_sent).await;
        }
        self.network.held_appends.lock().take().unwrap()
    }

    async fn finish(self) -> Arc<DelayingNetwork> {
        try_join_all(self.writers).await.unwrap();
        self.processes[1]
            .wait_until("all commands", |follower| follower.operation_count_on(2) == WRITERS as u64 + 1)
            .await;
        for (number, process) in (1..).zip(&self.processes) {
            self.network.inner.disconnect(disk(number));
            process.replicas.shutdown().await;
        }
        self.network
    }
}

#[tokio::test]
async fn overlapping_commands_take_one_round_trip_each_in_any_order_of_arrival() {
    let mut pair = LeaderAndFollower::form(ClusterLevel::V6).await;
    let mut appends = pair.fill_pipeline().await;
    // The first commits while the others are in flight.
    appends[1..].reverse();
    for append in appends {
        append.send(()).unwrap();
        sleep(Duration::from_millis(20)).await;
    }
    let network = pair.finish().await;
    assert_eq!(network.sent_entries.load(Relaxed), WRITERS, "no entry was sent twice");
    assert!(!network.pipelined.lock().contains(&0), "no commit waited for an empty append");
}

#[tokio::test]
async fn a_lost_append_is_sent_again_with_those_after_it() {
    let mut pair = LeaderAndFollower::form(ClusterLevel::V6).await;
    let mut appends = pair.fill_pipeline().await;
    drop(appends.remove(2));
    appends.into_iter().for_each(|append| append.send(()).unwrap());
    assert_eq!(pair.finish().await.sent_entries.load(Relaxed), 2 * WRITERS - 2);
}

#[tokio::test]
async fn a_follower_without_budget_is_not_assumed_to_have_lost_its_log() {
    let mut pair = LeaderAndFollower::form(ClusterLevel::V6).await;
    pair.processes[1].replicas.registry.incoming_budget.0.forget_permits(usize::MAX);
    pair.fill_pipeline().await.into_iter().for_each(|append| append.send(()).unwrap());
    assert!((WRITERS + 1..=2 * WRITERS).contains(&pair.finish().await.sent_entries.load(Relaxed)));
}

#[tokio::test]
async fn no_append_is_pipelined_below_level_6() {
    let mut pair = LeaderAndFollower::form(ClusterLevel::V5).await;
    for _ in 0..WRITERS {
        pair.start_writer();
        sleep(ROUND_TRIP / 10).await;
    }
    assert!(pair.finish().await.pipelined.lock().is_empty());
}
