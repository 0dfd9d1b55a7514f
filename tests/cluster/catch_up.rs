//! A voter that is 30 ms away, and has missed more than the log keeps, catches up by a Raft snapshot.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::TestCluster;
use super::leases::{free_address, metadata_leader};
use super::proxy::NodeProxy;
use crate::harness::{eventually, http_client, responds_ok, seeded_body};

const ROUND_TRIP: Duration = Duration::from_millis(30);
const TIMEOUT: Duration = Duration::from_secs(180);
const BUCKET: &str = "inline";
/// Short enough to be stored in the metadata.
const OBJECT_LEN: u64 = 16_000;
const MAX_WINDOW_BYTES: u64 = 17 << 20;

/// A proxy that delays traffic without limiting its rate, and counts the bytes that reach the node.
struct DelayedLink {
    delivered: watch::Sender<u64>,
    _task: AbortOnDropHandle<()>,
}

impl DelayedLink {
    /// Closes all connections once, with the bytes under way, when `cut_at` bytes have been delivered.
    fn start(listener: TcpListener, port: u16, mut cut_at: u64) -> Self {
        let delivered = watch::Sender::new(0);
        let counter = delivered.clone();
        let mut count = delivered.subscribe();
        let task = tokio::spawn(async move {
            let mut relays = JoinSet::new();
            loop {
                tokio::select! {
                    Ok((caller, _)) = listener.accept() => drop(relays.spawn(relay(caller, port, counter.clone()))),
                    _ = count.changed() => if *count.borrow() >= cut_at {
                        relays.abort_all();
                        cut_at = u64::MAX;
                    },
                }
            }
        });
        Self { delivered, _task: AbortOnDropHandle::new(task) }
    }

    async fn wait_until_delivered(&self, bytes: u64) -> Instant {
        let mut count = self.delivered.subscribe();
        assert!(timeout(TIMEOUT, count.wait_for(|count| *count >= bytes)).await.is_ok(), "no snapshot arrives");
        Instant::now()
    }
}

async fn relay(mut caller: TcpStream, port: u16, delivered: watch::Sender<u64>) {
    let Ok(mut callee) = TcpStream::connect(("127.0.0.1", port)).await else { return };
    let _ = (caller.set_nodelay(true), callee.set_nodelay(true));
    let (from_caller, to_caller) = caller.split();
    let (from_callee, to_callee) = callee.split();
    tokio::select! {
        () = copy_with_delay(from_caller, to_callee, delivered) => {}
        () = copy_with_delay(from_callee, to_caller, watch::Sender::new(0)) => {}
    }
}

async fn copy_with_delay(mut source: ReadHalf<'_>, mut target: WriteHalf<'_>, delivered: watch::Sender<u64>) {
    let (queue, mut queued) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    let read = async move {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(len @ 1..) = source.read(&mut buffer).await {
            let _ = queue.send((Instant::now() + ROUND_TRIP / 2, buffer[..len].to_vec()));
        }
    };
    let write = async move {
        while let Some((due, bytes)) = queued.recv().await {
            sleep_until(due).await;
            if target.write_all(&bytes).await.is_err() {
                return;
            }
            delivered.send_modify(|count| *count += bytes.len() as u64);
        }
    };
    tokio::join!(read, write);
}

/// Three nodes, of which one is down and needs a snapshot of group 1.
struct LaggingVoterScenario {
    cluster: TestCluster,
    voter: usize,
    objects_written: Arc<AtomicU64>,
}

impl LaggingVoterScenario {
    async fn start(binary: Option<&Path>) -> Self {
        let mut cluster = TestCluster::without_nodes(&["--metadata-groups", "1", "--reserve", "1GiB"]);
        cluster.binary = binary.map(Path::to_owned);
        cluster.prepare_node = |node| node.arguments.extend(["--metrics".to_owned(), free_address()]);
        let directories = (0..3).map(|node| cluster.directory.path().join(format!("node{node}"))).collect();
        let cluster = cluster.start_nodes_in(directories).await;
        cluster.s3().create_bucket(BUCKET).await;
        let voter = if metadata_leader(&cluster).await == 2 { 1 } else { 2 };
        let mut scenario = Self { cluster, voter, objects_written: Arc::default() };
        scenario.leave_voter_behind().await;
        scenario
    }

    /// Stops the voter, and writes until the others have purged entries that it lacks.
    async fn leave_voter_behind(&mut self) {
        self.cluster.kill(self.voter);
        let before = self.written_bytes();
        let _writers = [(); 3].map(|()| self.spawn_writer(Duration::ZERO));
        for node in self.other_nodes() {
            let is_purged = async || {
                self.written_bytes() - before
                    > self.read_metric(node, "cairn_raft_log_bytes{group=\"1\"").await + (24 << 20)
                    && self.written_bytes() - before > 64 << 20
            };
            eventually("the log is purged", TIMEOUT, is_purged).await;
        }
    }

    fn other_nodes(&self) -> [usize; 2] {
        [1, 2].map(|offset| (self.voter + offset) % 3)
    }

    fn written_bytes(&self) -> u64 {
        self.objects_written.load(Relaxed) * OBJECT_LEN
    }

    /// Writes new objects until the handle is dropped.
    fn spawn_writer(&self, delay: Duration) -> AbortOnDropHandle<()> {
        let s3 = self.cluster.s3();
        let objects = self.objects_written.clone();
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let seed: u64 = rand::random();
                let status = s3.try_put(BUCKET, &seed.to_string(), seeded_body(seed, OBJECT_LEN as usize)).await;
                objects.fetch_add(u64::from(status.is_ok_and(|status| status.is_success())), Relaxed);
                sleep(delay).await;
            }
        }))
    }

    /// Returns the value of a node's first series that starts with `prefix`, or 0 if there is none.
    async fn read_metric(&self, node: usize, prefix: &str) -> u64 {
        let address = self.cluster.nodes[node].arguments.last().expect("the address of the metrics");
        let Ok(response) = http_client().get(format!("http://{address}/metrics")).send().await else { return 0 };
        let text = response.text().await.unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix(prefix)?.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
    }

    async fn sum_sender_metric(&self, name: &str) -> u64 {
        join_all(self.other_nodes().map(|node| self.read_metric(node, name))).await.iter().sum()
    }

    async fn restart_voter_far_away(&mut self, cut_at: u64) -> DelayedLink {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let node = &mut self.cluster.nodes[self.voter];
        node.proxy = NodeProxy::direct(listener.local_addr().expect("its address").port());
        let link = DelayedLink::start(listener, node.rpc_port, cut_at);
        self.cluster.restart(self.voter);
        link
    }

    async fn wait_until_caught_up(&self) {
        let installed = async || self.read_metric(self.voter, "cairn_raft_snapshots_installed_total").await;
        eventually("a snapshot is installed", TIMEOUT, async || installed().await > 0).await;
        let url = format!("http://127.0.0.1:{}/v1/health?caught-up", self.cluster.nodes[self.voter].rpc_port);
        eventually("the voter has caught up", TIMEOUT, || responds_ok(&url)).await;
        assert_eq!(installed().await, 1);
    }

    /// Returns a field of the line that a leader logs after a transfer.
    async fn logged_transfer_field(&self, field: &str) -> u64 {
        let find = || -> Option<u64> {
            let logs = self
                .other_nodes()
                .map(|node| std::fs::read_to_string(self.cluster.nodes[node].log_path()).expect("a log"));
            let line = logs.iter().flat_map(|log| log.lines()).find(|line| line.contains("sent a Raft snapshot"))?;
            line.split(' ').find_map(|word| word.strip_prefix(field)?.strip_prefix('=')?.parse().ok())
        };
        eventually("the transfer is logged", TIMEOUT, async || find().is_some()).await;
        find().expect("the field")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_distant_voter_catches_up_by_one_snapshot_under_writes_across_a_cut_connection() {
    let mut scenario = LaggingVoterScenario::start(None).await;
    let before = scenario.written_bytes();
    let _writer = scenario.spawn_writer(Duration::from_millis(20));
    let link = scenario.restart_voter_far_away(before * 2 / 3).await;
    scenario.wait_until_caught_up().await;

    // The allowance covers keys, framing, heartbeats and the frames that the cut has truncated.
    let delivered = *link.delivered.borrow();
    let payload = scenario.written_bytes();
    println!("{delivered} bytes crossed the link for {payload} bytes of objects, {} of them new", payload - before);
    assert!(payload > before && (before..payload + payload / 20 + MAX_WINDOW_BYTES).contains(&delivered));
    let size = scenario.logged_transfer_field("bytes").await;
    let sent = scenario.logged_transfer_field("sent_bytes").await;
    let frames = scenario.logged_transfer_field("frames").await;
    let round_trips = scenario.logged_transfer_field("round_trips").await;
    let resumed = scenario.sum_sender_metric("cairn_raft_snapshots_resumed_total").await;
    println!("sent {sent} bytes for {size}, as {frames} frames in {round_trips} round trips; resumed {resumed} times");
    assert!(size > before && resumed > 0 && sent <= size + resumed * MAX_WINDOW_BYTES);
    assert!(round_trips < frames / 2);

    // The group now depends on the voter.
    let other = scenario.other_nodes()[0];
    scenario.cluster.kill(other);
    let target = scenario.written_bytes() + 5 * OBJECT_LEN;
    eventually("writes continue", TIMEOUT, async || scenario.written_bytes() > target).await;
}

/// Sends a snapshot from the release `old_binary` to this one, and another in the opposite direction.
pub(super) async fn check_snapshots_between_releases(old_binary: &Path) {
    let mut scenario = LaggingVoterScenario::start(Some(old_binary)).await;
    let voter = scenario.voter;
    scenario.cluster.nodes[voter].binary = None;
    scenario.cluster.restart(voter);
    scenario.wait_until_caught_up().await;
    for node in scenario.other_nodes() {
        scenario.cluster.kill(node);
        scenario.cluster.nodes[node].binary = None;
        scenario.cluster.restart(node);
    }
    scenario.cluster.wait_until_all_up(TIMEOUT).await;
    scenario.leave_voter_behind().await;
    scenario.cluster.nodes[voter].binary = Some(old_binary.to_owned());
    scenario.cluster.restart(voter);
    scenario.wait_until_caught_up().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn measure_the_snapshot_rate_at_30_ms_round_trip() {
    let mut scenario = LaggingVoterScenario::start(None).await;
    let payload = scenario.written_bytes();
    let first = 200_000;
    let link = scenario.restart_voter_far_away(u64::MAX).await;
    let started = link.wait_until_delivered(first).await;
    let halfway = link.wait_until_delivered(payload / 2).await;
    let ended = link.wait_until_delivered(payload).await;
    scenario.wait_until_caught_up().await;
    let rate = |bytes: u64, since: Instant| bytes as f64 / 1e6 / (ended - since).as_secs_f64();
    let overall_rate = rate(payload - first, started);
    let steady_rate = rate(payload / 2, halfway);
    println!(
        "{payload} bytes at {overall_rate:.1} MB/s, the second half at {steady_rate:.1}; caught up {:.1?} later",
        ended.elapsed()
    );
}
