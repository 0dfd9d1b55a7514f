//! Checks that reads under leases are linearizable. Writers use the cluster's gateway. Readers use a second, caching
//! gateway, which keeps using a deposed leader for as long as it responds.
//!
//! Each pass isolates, pauses and kills a leader, and restarts a follower. `CAIRN_LEASE_PASSES` sets their number.

use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use http::StatusCode;
use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::history::{Action, Event, History, Outcome};
use super::workload::{attempt, new_value, retry_until_ok};
use super::{Cluster, clock, end, linearizable, log, old_disk};
use crate::harness::{ROOT_ACCESS_KEY, ROOT_SECRET_KEY, S3, cairn, eventually, free_port, http, responds_ok};

const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const HITS: &str = "cairn_read_cache_hits_total";
/// Delay between writes of each key, in milliseconds. The first key is written too often to stay cached.
const WRITE_INTERVALS_MS: [u64; 3] = [30, 2400, 3100];

struct CachingGateway {
    child: Child,
    url: String,
    s3: S3,
    metrics: String,
}

pub(super) fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

impl CachingGateway {
    async fn start(cluster: &Cluster, environment: Vec<(String, PathBuf)>) -> Self {
        let (listen, metrics) = (address(), address());
        let child = cairn()
            .args(["gateway", "--read-cache", "8MiB", "--listen", &listen, "--metrics", &metrics])
            .args(["--join", &cluster.addresses().join(",")])
            .envs(environment)
            .stdout(Stdio::null())
            .stderr(log(&cluster.directory.path().join("gateway.log")))
            .spawn();
        let url = format!("http://{listen}");
        let (s3, ready) =
            (S3::new(url.clone(), ROOT_ACCESS_KEY, ROOT_SECRET_KEY), format!("{url}/_cairn/health/ready"));
        let gateway = Self { child: child.expect("the gateway starts"), url, s3, metrics };
        eventually("the gateway is ready", WAIT_TIMEOUT, || responds_ok(&ready)).await;
        gateway
    }

    /// Reads the first key until there is a cache hit.
    async fn warm(&self) {
        let hits = metric(&self.metrics, HITS).await;
        eventually("a hit", WAIT_TIMEOUT, async || {
            let read = async |_| self.s3.try_get("hot", "0").await.and(self.s3.try_get("hot", "0").await);
            futures::future::join_all((0..4).map(read)).await;
            metric(&self.metrics, HITS).await > hits
        })
        .await;
    }
}

impl Drop for CachingGateway {
    fn drop(&mut self) {
        end(&mut self.child);
    }
}

/// Returns the value of an unlabelled counter, or 0 if the process does not report it.
pub(super) async fn metric(address: &str, name: &str) -> u64 {
    let Ok(answer) = http().get(format!("http://{address}/metrics")).send().await else { return 0 };
    let text = answer.text().await.unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}

/// Performs and records one read or write of a key. Returns whether it got a response.
pub(super) async fn act(s3: &S3, history: &History, key: usize, action: Action) -> bool {
    let (method, body) = match action {
        Action::Write(value) => ("PUT", value.to_le_bytes().to_vec()),
        _ => ("GET", Vec::new()),
    };
    let called = history.now();
    let outcome = match (action, attempt(s3, method, &format!("/hot/{key}"), "", &[], body).await) {
        (Action::Read, Ok((StatusCode::NOT_FOUND, ..))) => Outcome::Saw(0),
        (Action::Read, Ok((StatusCode::OK, _, read))) => {
            Outcome::Saw(u64::from_le_bytes(read.try_into().expect("a value")))
        }
        (_, Ok((StatusCode::OK, ..))) => Outcome::Done,
        (_, Ok((status, ..))) => panic!("{action:?} returned {status}"),
        (_, Err(_)) => Outcome::Unknown,
    };
    history.note(key, Event { action, outcome, called, returned: history.now() });
    outcome != Outcome::Unknown
}

/// The index of the node that leads the metadata group.
pub(super) async fn leader(cluster: &Cluster) -> usize {
    leader_of(cluster, 1).await
}

pub(super) async fn leader_of(cluster: &Cluster, number: u32) -> usize {
    let find = async || {
        let status = cluster.status().await?;
        let group = status["groups"].as_array()?.iter().find(|group| group["group"] == number)?;
        let disk = status["disks"].as_array()?.iter().find(|disk| disk["id"] == group["leader"]["disk"])?;
        let id = disk["node"].to_string();
        cluster.nodes.iter().position(|node| old_disk::node_id(&node.directory.join("disk")) == id)
    };
    retry_until_ok(async || find().await.ok_or_else(|| "no leader".to_owned())).await
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Isolates the leader while the caching gateway's wall clock is stopped.
    Isolation,
    /// Pauses the leader and the caching gateway.
    Pause,
    /// Terminates the leader, which transfers leadership.
    Transfer,
    /// Partitions one follower, which seeks an election, and restarts the other, which forgets its lease promise.
    Restart,
}

/// Applies each fault once. Uses a new cluster, because drifting clocks eventually exceed the allowed skew.
async fn pass(number: usize) {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.name_nodes();
    cluster.s3().create_bucket("hot").await;
    let metrics = [(); 3].map(|()| address());
    for (node, metrics) in metrics.iter().enumerate() {
        cluster.kill(node);
        cluster.nodes[node].arguments.extend(["--metrics".to_owned(), metrics.clone()]);
        cluster.nodes[node].environment = clock::at_rate([1.0, 1.2, 1.4][(node + number) % 3]);
        cluster.restart(node);
    }
    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
    cluster.restart_gateway().await;
    let wall_clock = cluster.directory.path().join("gateway.clock");
    let gateway = CachingGateway::start(&cluster, clock::by_file(&wall_clock)).await;

    let (history, stop, mut clients) =
        (History::new(WRITE_INTERVALS_MS.len()), CancellationToken::new(), JoinSet::new());
    let written = Arc::new(AtomicU64::new(0));
    for (key, rest) in WRITE_INTERVALS_MS.into_iter().enumerate() {
        for (s3, writes) in [(cluster.s3(), true), (gateway.s3.clone(), false), (gateway.s3.clone(), false)] {
            let (history, stop, written) = (history.clone(), stop.clone(), written.clone());
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    let (action, rest) = if writes { (Action::Write(new_value()), rest) } else { (Action::Read, 20) };
                    let is_answered = act(&s3, &history, key, action).await;
                    written.fetch_add(u64::from(writes && is_answered), Relaxed);
                    let rest = Duration::from_millis(if is_answered { rest } else { 500 });
                    stop.run_until_cancelled(tokio::time::sleep(rest)).await;
                }
            });
        }
    }
    let counts = async || {
        let mut counts = [metric(&gateway.metrics, HITS).await, 0, 0];
        for node in &metrics {
            counts[1] += metric(node, "cairn_raft_lease_reads_total").await;
            counts[2] += metric(node, "cairn_raft_lease_waits_total").await;
        }
        counts
    };
    let leases_are_used = async || {
        let before = counts().await;
        let have_grown = async || counts().await.iter().zip(before).all(|(now, before)| *now > before);
        eventually("cache hits, lease reads, and a write that waits", WAIT_TIMEOUT, have_grown).await;
    };
    let writes_go_on = async || {
        let before = written.load(Relaxed);
        eventually("writes continue", WAIT_TIMEOUT, async || written.load(Relaxed) > before + 6).await;
    };
    let tell_gateway = |signal| kill_process(Pid::from_child(&gateway.child), signal).expect("the signal is sent");

    for fault in [Fault::Isolation, Fault::Pause, Fault::Transfer, Fault::Restart] {
        leases_are_used().await;
        let leader = leader(&cluster).await;
        let [one, other] = [1, 2].map(|by| (leader + by) % 3);
        println!(
            "pass {number}, {:?}: {fault:?}, led by {leader}; hits, lease reads, waits: {:?}",
            history.now(),
            counts().await
        );
        match fault {
            Fault::Isolation => {
                clock::stop(&wall_clock);
                cluster.network.cut(leader, one);
                cluster.network.cut(leader, other);
                writes_go_on().await;
                clock::write(&wall_clock, "+0");
            }
            Fault::Pause => {
                tell_gateway(Signal::STOP);
                cluster.freeze(leader);
                writes_go_on().await;
                tell_gateway(Signal::CONT);
                cluster.thaw(leader);
            }
            Fault::Transfer => {
                cluster.terminate(leader).await;
                writes_go_on().await;
                cluster.restart(leader);
            }
            Fault::Restart => {
                cluster.network.cut(leader, one);
                leases_are_used().await;
                cluster.kill(other);
                cluster.network.cut(leader, other);
                cluster.restart(other);
                writes_go_on().await;
            }
        }
        cluster.network.heal();
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
    }
    stop.cancel();
    clients.join_all().await;
    for (key, events) in history.keys().iter().enumerate() {
        assert_eq!(linearizable::check(events), Ok(()), "key {key}: {events:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_reads_under_leases_are_linearizable_through_faults() {
    if clock::at_rate(1.0).is_empty() {
        eprintln!("skipped: the clock faults, which need libfaketime");
    }
    for number in 0..std::env::var("CAIRN_LEASE_PASSES").map_or(1, |passes| passes.parse().expect("a number")) {
        pass(number).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checker_catches_a_lease_that_is_broken_by_a_slow_clock() {
    let slow = clock::at_rate(0.1);
    if slow.is_empty() {
        return eprintln!("skipped: it needs libfaketime");
    }
    let cluster = Cluster::first(&[]).await;
    cluster.s3().create_bucket("hot").await;
    let (gateway, history, begun) = (CachingGateway::start(&cluster, slow).await, History::new(1), Instant::now());
    while linearizable::check(&history.keys()[0]).is_ok() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "no stale read was found");
        gateway.warm().await;
        act(&cluster.s3(), &history, 0, Action::Write(new_value())).await;
        act(&gateway.s3, &history, 0, Action::Read).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_of_a_cached_object_is_authorized_by_the_latest_policy() {
    let cluster = Cluster::first(&[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("hot").await;
    s3.put("hot", "0", vec![7]).await;
    s3.send("DELETE", "/hot", "publicAccessBlock=", Vec::new()).await.expect("a response");
    let policy =
        r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::hot/*"}]}"#;
    s3.configure("hot", "policy", policy).await;
    let (gateway, stranger) = (CachingGateway::start(&cluster, Vec::new()).await, http());
    let read = async || stranger.get(format!("{}/hot/0", gateway.url)).send().await.expect("a response").status();
    gateway.warm().await;
    assert_eq!(read().await, StatusCode::OK);
    s3.send("DELETE", "/hot", "policy=", Vec::new()).await.expect("a response");
    assert_eq!(read().await, StatusCode::FORBIDDEN);
    gateway.warm().await;
    assert_eq!(read().await, StatusCode::FORBIDDEN);
}
