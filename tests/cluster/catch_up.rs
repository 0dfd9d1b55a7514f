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

use super::Cluster;
use super::leases::{address, leader};
use super::proxy::Proxy;
use crate::harness::{body, eventually, http, responds_ok};

const ROUND_TRIP: Duration = Duration::from_millis(30);
const TIMEOUT: Duration = Duration::from_secs(180);
const BUCKET: &str = "inline";
/// Short enough to be stored in the metadata.
const OBJECT_LEN: u64 = 16_000;
const MAX_WINDOW: u64 = 17 << 20;

/// A proxy that delays traffic without limiting its rate, and counts the bytes that reach the node.
struct Link {
    delivered: watch::Sender<u64>,
    _task: AbortOnDropHandle<()>,
}

impl Link {
    /// Closes all connections once, with the bytes under way, when `cut_at` bytes have been delivered.
    fn start(listener: TcpListener, port: u16, mut cut_at: u64) -> Self {
        let delivered = watch::Sender::new(0);
        let (counter, mut count) = (delivered.clone(), delivered.subscribe());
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

    async fn when_delivered(&self, bytes: u64) -> Instant {
        let mut count = self.delivered.subscribe();
        assert!(timeout(TIMEOUT, count.wait_for(|count| *count >= bytes)).await.is_ok(), "no snapshot arrives");
        Instant::now()
    }
}

async fn relay(mut caller: TcpStream, port: u16, delivered: watch::Sender<u64>) {
    let Ok(mut callee) = TcpStream::connect(("127.0.0.1", port)).await else { return };
    let _ = (caller.set_nodelay(true), callee.set_nodelay(true));
    let ((from_caller, to_caller), (from_callee, to_callee)) = (caller.split(), callee.split());
    tokio::select! {
        () = delay(from_caller, to_callee, delivered) => {}
        () = delay(from_callee, to_caller, watch::Sender::new(0)) => {}
    }
}

async fn delay(mut source: ReadHalf<'_>, mut target: WriteHalf<'_>, delivered: watch::Sender<u64>) {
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
struct Scene {
    cluster: Cluster,
    voter: usize,
    objects: Arc<AtomicU64>,
}

impl Scene {
    async fn start(binary: Option<&Path>) -> Self {
        let mut cluster = Cluster::empty(&["--metadata-groups", "1", "--reserve", "1GiB"]);
        cluster.binary = binary.map(Path::to_owned);
        cluster.prepare_node = |node| node.arguments.extend(["--metrics".to_owned(), address()]);
        let directories = (0..3).map(|node| cluster.directory.path().join(format!("node{node}"))).collect();
        let cluster = cluster.populate(directories).await;
        cluster.s3().create_bucket(BUCKET).await;
        let voter = if leader(&cluster).await == 2 { 1 } else { 2 };
        let mut scene = Self { cluster, voter, objects: Arc::default() };
        scene.leave_voter_behind().await;
        scene
    }

    /// Stops the voter, and writes until the others have purged entries that it lacks.
    async fn leave_voter_behind(&mut self) {
        self.cluster.kill(self.voter);
        let (before, _writers) = (self.payload(), [(); 3].map(|()| self.write(Duration::ZERO)));
        for node in self.others() {
            let is_purged = async || {
                self.payload() - before > self.metric(node, "cairn_raft_log_bytes{group=\"1\"").await + (24 << 20)
                    && self.payload() - before > 64 << 20
            };
            eventually("the log is purged", TIMEOUT, is_purged).await;
        }
    }

    fn others(&self) -> [usize; 2] {
        [1, 2].map(|by| (self.voter + by) % 3)
    }

    fn payload(&self) -> u64 {
        self.objects.load(Relaxed) * OBJECT_LEN
    }

    /// Writes new objects until the handle is dropped.
    fn write(&self, pause: Duration) -> AbortOnDropHandle<()> {
        let (s3, objects) = (self.cluster.s3(), self.objects.clone());
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let seed: u64 = rand::random();
                let status = s3.try_put(BUCKET, &seed.to_string(), body(seed, OBJECT_LEN as usize)).await;
                objects.fetch_add(u64::from(status.is_ok_and(|status| status.is_success())), Relaxed);
                sleep(pause).await;
            }
        }))
    }

    /// Returns the value of a node's first series that starts with `prefix`, or 0 if there is none.
    async fn metric(&self, node: usize, prefix: &str) -> u64 {
        let address = self.cluster.nodes[node].arguments.last().expect("the address of the metrics");
        let Ok(response) = http().get(format!("http://{address}/metrics")).send().await else { return 0 };
        let text = response.text().await.unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix(prefix)?.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
    }

    async fn senders_metric(&self, name: &str) -> u64 {
        join_all(self.others().map(|node| self.metric(node, name))).await.iter().sum()
    }

    async fn restart_voter_far_away(&mut self, cut_at: u64) -> Link {
        let (listener, node) =
            (TcpListener::bind("127.0.0.1:0").await.expect("a port"), &mut self.cluster.nodes[self.voter]);
        node.proxy = Proxy::none(listener.local_addr().expect("its address").port());
        let link = Link::start(listener, node.rpc_port, cut_at);
        self.cluster.restart(self.voter);
        link
    }

    async fn wait_until_caught_up(&self) {
        let installed = async || self.metric(self.voter, "cairn_raft_snapshots_installed_total").await;
        eventually("a snapshot is installed", TIMEOUT, async || installed().await > 0).await;
        let url = format!("http://127.0.0.1:{}/v1/health?caught-up", self.cluster.nodes[self.voter].rpc_port);
        eventually("the voter has caught up", TIMEOUT, || responds_ok(&url)).await;
        assert_eq!(installed().await, 1);
    }

    /// Returns a field of the line that a leader logs after a transfer.
    async fn logged(&self, field: &str) -> u64 {
        let find = || -> Option<u64> {
            let logs =
                self.others().map(|node| std::fs::read_to_string(self.cluster.nodes[node].log_path()).expect("a log"));
            let line = logs.iter().flat_map(|log| log.lines()).find(|line| line.contains("sent a Raft snapshot"))?;
            line.split(' ').find_map(|word| word.strip_prefix(field)?.strip_prefix('=')?.parse().ok())
        };
        eventually("the transfer is logged", TIMEOUT, async || find().is_some()).await;
        find().expect("the field")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_distant_voter_catches_up_by_one_snapshot_under_writes_across_a_cut_connection() {
    let mut scene = Scene::start(None).await;
    let (before, _writer) = (scene.payload(), scene.write(Duration::from_millis(20)));
    let link = scene.restart_voter_far_away(before * 2 / 3).await;
    scene.wait_until_caught_up().await;

    // The allowance covers keys, framing, heartbeats and the frames that the cut has truncated.
    let (delivered, payload) = (*link.delivered.borrow(), scene.payload());
    println!("{delivered} bytes crossed the link for {payload} bytes of objects, {} of them new", payload - before);
    assert!(payload > before && (before..payload + payload / 20 + MAX_WINDOW).contains(&delivered));
    let (size, sent) = (scene.logged("bytes").await, scene.logged("sent_bytes").await);
    let (frames, round_trips) = (scene.logged("frames").await, scene.logged("round_trips").await);
    let resumed = scene.senders_metric("cairn_raft_snapshots_resumed_total").await;
    println!("sent {sent} bytes for {size}, as {frames} frames in {round_trips} round trips; resumed {resumed} times");
    assert!(size > before && resumed > 0 && sent <= size + resumed * MAX_WINDOW);
    assert!(round_trips < frames / 2);

    // The group now depends on the voter.
    let other = scene.others()[0];
    scene.cluster.kill(other);
    let target = scene.payload() + 5 * OBJECT_LEN;
    eventually("writes continue", TIMEOUT, async || scene.payload() > target).await;
}

/// Sends a snapshot from the release `old` to this one, and another in the opposite direction.
pub(super) async fn between_releases(old: &Path) {
    let mut scene = Scene::start(Some(old)).await;
    let voter = scene.voter;
    scene.cluster.nodes[voter].binary = None;
    scene.cluster.restart(voter);
    scene.wait_until_caught_up().await;
    for node in scene.others() {
        scene.cluster.kill(node);
        scene.cluster.nodes[node].binary = None;
        scene.cluster.restart(node);
    }
    scene.cluster.wait_until_all_up(TIMEOUT).await;
    scene.leave_voter_behind().await;
    scene.cluster.nodes[voter].binary = Some(old.to_owned());
    scene.cluster.restart(voter);
    scene.wait_until_caught_up().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn the_rate_of_a_snapshot_at_30_ms() {
    let mut scene = Scene::start(None).await;
    let (payload, first) = (scene.payload(), 200_000);
    let link = scene.restart_voter_far_away(u64::MAX).await;
    let began = link.when_delivered(first).await;
    let (halfway, ended) = (link.when_delivered(payload / 2).await, link.when_delivered(payload).await);
    scene.wait_until_caught_up().await;
    let rate = |bytes: u64, since: Instant| bytes as f64 / 1e6 / (ended - since).as_secs_f64();
    let (whole, steady) = (rate(payload - first, began), rate(payload / 2, halfway));
    println!(
        "{payload} bytes at {whole:.1} MB/s, the second half at {steady:.1}; caught up {:.1?} later",
        ended.elapsed()
    );
}
