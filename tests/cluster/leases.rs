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

use super::history::{KeyAction, KeyActionOutcome, KeyEvent, OperationHistory};
use super::workload::{new_value, retry_until_ok, send_once};
use super::{TestCluster, clock, kill_and_wait, linearizable, old_disk, open_log_file};
use crate::harness::{
    ROOT_ACCESS_KEY, ROOT_SECRET_KEY, TestS3Client, cairn_command, eventually, free_port, http_client, responds_ok,
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const CACHE_HITS_METRIC: &str = "cairn_read_cache_hits_total";
/// Delay between writes of each key, in milliseconds. The first key is written too often to stay cached.
const WRITE_INTERVALS_MS: [u64; 3] = [30, 2400, 3100];

struct CachingGateway {
    child: Child,
    url: String,
    s3: TestS3Client,
    metrics_address: String,
}

pub(super) fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

impl CachingGateway {
    async fn start(cluster: &TestCluster, environment: Vec<(String, PathBuf)>) -> Self {
        let listen = free_address();
        let metrics_address = free_address();
        let child = cairn_command()
            .args(["gateway", "--read-cache", "8MiB", "--listen", &listen, "--metrics", &metrics_address])
            .args(["--join", &cluster.addresses().join(",")])
            .envs(environment)
            .stdout(Stdio::null())
            .stderr(open_log_file(&cluster.directory.path().join("gateway.log")))
            .spawn();
        let url = format!("http://{listen}");
        let s3 = TestS3Client::new(url.clone(), ROOT_ACCESS_KEY, ROOT_SECRET_KEY);
        let ready = format!("{url}/_cairn/health/ready");
        let gateway = Self { child: child.expect("the gateway starts"), url, s3, metrics_address };
        eventually("the gateway is ready", WAIT_TIMEOUT, || responds_ok(&ready)).await;
        gateway
    }

    /// Reads the first key until there is a cache hit.
    async fn warm_cache(&self) {
        let hits = read_counter(&self.metrics_address, CACHE_HITS_METRIC).await;
        eventually("a hit", WAIT_TIMEOUT, async || {
            let read = async |_| self.s3.try_get("hot", "0").await.and(self.s3.try_get("hot", "0").await);
            futures::future::join_all((0..4).map(read)).await;
            read_counter(&self.metrics_address, CACHE_HITS_METRIC).await > hits
        })
        .await;
    }
}

impl Drop for CachingGateway {
    fn drop(&mut self) {
        kill_and_wait(&mut self.child);
    }
}

/// Returns the value of an unlabelled counter, or 0 if the process does not report it.
pub(super) async fn read_counter(address: &str, name: &str) -> u64 {
    let Ok(response) = http_client().get(format!("http://{address}/metrics")).send().await else { return 0 };
    let text = response.text().await.unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}

/// Performs and records one read or write of a key. Returns whether it got a response.
pub(super) async fn perform_and_record(
    s3: &TestS3Client,
    history: &OperationHistory,
    key: usize,
    action: KeyAction,
) -> bool {
    let (method, body) = match action {
        KeyAction::Write(value) => ("PUT", value.to_le_bytes().to_vec()),
        _ => ("GET", Vec::new()),
    };
    let called_at = history.elapsed();
    let outcome = match (action, send_once(s3, method, &format!("/hot/{key}"), "", &[], body).await) {
        (KeyAction::Read, Ok((StatusCode::NOT_FOUND, ..))) => KeyActionOutcome::Observed(0),
        (KeyAction::Read, Ok((StatusCode::OK, _, bytes))) => {
            KeyActionOutcome::Observed(u64::from_le_bytes(bytes.try_into().expect("a value")))
        }
        (_, Ok((StatusCode::OK, ..))) => KeyActionOutcome::Succeeded,
        (_, Ok((status, ..))) => panic!("{action:?} returned {status}"),
        (_, Err(_)) => KeyActionOutcome::Unknown,
    };
    history.record(key, KeyEvent { action, outcome, called_at, returned_at: history.elapsed() });
    outcome != KeyActionOutcome::Unknown
}

/// The index of the node that leads the metadata group.
pub(super) async fn metadata_leader(cluster: &TestCluster) -> usize {
    group_leader(cluster, 1).await
}

pub(super) async fn group_leader(cluster: &TestCluster, group_id: u32) -> usize {
    let find = async || {
        let status = cluster.status().await?;
        let group = status["groups"].as_array()?.iter().find(|group| group["group"] == group_id)?;
        let disk = status["disks"].as_array()?.iter().find(|disk| disk["id"] == group["leader"]["disk"])?;
        let id = disk["node"].to_string();
        cluster.nodes.iter().position(|node| old_disk::read_node_id(&node.directory.join("disk")) == id)
    };
    retry_until_ok(async || find().await.ok_or_else(|| "no leader".to_owned())).await
}

#[derive(Debug, Clone, Copy)]
enum LeaseFault {
    /// Isolates the leader while the caching gateway's wall clock is stopped.
    Isolation,
    /// Pauses the leader and the caching gateway.
    Pause,
    /// Terminates the leader, which transfers leadership.
    Transfer,
    /// Partitions one follower, which seeks an election, and restarts the other, which must keep its lease promise.
    Restart,
}

/// Applies each fault once. Uses a new cluster, because drifting clocks eventually exceed the allowed skew.
async fn run_fault_pass(number: usize) {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.register_node_ids();
    cluster.s3().create_bucket("hot").await;
    let metrics = [(); 3].map(|()| free_address());
    for (node, metrics) in metrics.iter().enumerate() {
        cluster.kill(node);
        cluster.nodes[node].arguments.extend(["--metrics".to_owned(), metrics.clone()]);
        cluster.nodes[node].environment = clock::environment_for_rate([1.0, 1.2, 1.4][(node + number) % 3]);
        cluster.restart(node);
    }
    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
    cluster.restart_gateway().await;
    let wall_clock = cluster.directory.path().join("gateway.clock");
    let gateway = CachingGateway::start(&cluster, clock::environment_for_file(&wall_clock)).await;

    let history = OperationHistory::new(WRITE_INTERVALS_MS.len());
    let stop = CancellationToken::new();
    let mut clients = JoinSet::new();
    let written = Arc::new(AtomicU64::new(0));
    for (key, interval) in WRITE_INTERVALS_MS.into_iter().enumerate() {
        for (s3, is_writer) in [(cluster.s3(), true), (gateway.s3.clone(), false), (gateway.s3.clone(), false)] {
            let history = history.clone();
            let stop = stop.clone();
            let written = written.clone();
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    let (action, interval) =
                        if is_writer { (KeyAction::Write(new_value()), interval) } else { (KeyAction::Read, 20) };
                    let has_response = perform_and_record(&s3, &history, key, action).await;
                    written.fetch_add(u64::from(is_writer && has_response), Relaxed);
                    let interval = Duration::from_millis(if has_response { interval } else { 500 });
                    stop.run_until_cancelled(tokio::time::sleep(interval)).await;
                }
            });
        }
    }
    let counts = async || {
        let mut counts = [read_counter(&gateway.metrics_address, CACHE_HITS_METRIC).await, 0, 0];
        for node in &metrics {
            counts[1] += read_counter(node, "cairn_raft_lease_reads_total").await;
            counts[2] += read_counter(node, "cairn_raft_lease_waits_total").await;
        }
        counts
    };
    let wait_for_lease_use = async || {
        let before = counts().await;
        let have_grown = async || counts().await.iter().zip(before).all(|(now, before)| *now > before);
        eventually("cache hits, lease reads, and a write that waits", WAIT_TIMEOUT, have_grown).await;
    };
    let wait_for_writes = async || {
        let before = written.load(Relaxed);
        eventually("writes continue", WAIT_TIMEOUT, async || written.load(Relaxed) > before + 6).await;
    };
    let signal_gateway = |signal| kill_process(Pid::from_child(&gateway.child), signal).expect("the signal is sent");

    for fault in [LeaseFault::Isolation, LeaseFault::Pause, LeaseFault::Transfer, LeaseFault::Restart] {
        wait_for_lease_use().await;
        let leader = metadata_leader(&cluster).await;
        let [one, other] = [1, 2].map(|offset| (leader + offset) % 3);
        println!(
            "pass {number}, {:?}: {fault:?}, led by {leader}; hits, lease reads, waits: {:?}",
            history.elapsed(),
            counts().await
        );
        match fault {
            LeaseFault::Isolation => {
                clock::freeze(&wall_clock);
                cluster.network.cut_link(leader, one);
                cluster.network.cut_link(leader, other);
                wait_for_writes().await;
                clock::write_time_file(&wall_clock, "+0");
            }
            LeaseFault::Pause => {
                signal_gateway(Signal::STOP);
                cluster.pause(leader);
                wait_for_writes().await;
                signal_gateway(Signal::CONT);
                cluster.resume(leader);
            }
            LeaseFault::Transfer => {
                cluster.terminate(leader).await;
                wait_for_writes().await;
                cluster.restart(leader);
            }
            LeaseFault::Restart => {
                cluster.network.cut_link(leader, one);
                wait_for_lease_use().await;
                cluster.kill(other);
                cluster.network.cut_link(leader, other);
                cluster.restart(other);
                wait_for_writes().await;
            }
        }
        cluster.network.heal();
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
    }
    stop.cancel();
    clients.join_all().await;
    for (key, events) in history.events_by_key().iter().enumerate() {
        assert_eq!(linearizable::check_key_history(events), Ok(()), "key {key}: {events:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_reads_under_leases_are_linearizable_through_faults() {
    if clock::environment_for_rate(1.0).is_empty() {
        eprintln!("skipped: the clock faults, which need libfaketime");
    }
    for number in 0..std::env::var("CAIRN_LEASE_PASSES").map_or(1, |passes| passes.parse().expect("a number")) {
        run_fault_pass(number).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checker_catches_a_lease_that_is_broken_by_a_slow_clock() {
    let slow_clock = clock::environment_for_rate(0.1);
    if slow_clock.is_empty() {
        return eprintln!("skipped: it needs libfaketime");
    }
    let cluster = TestCluster::start_single_node(&[]).await;
    cluster.s3().create_bucket("hot").await;
    let gateway = CachingGateway::start(&cluster, slow_clock).await;
    let history = OperationHistory::new(1);
    let started = Instant::now();
    while linearizable::check_key_history(&history.events_by_key()[0]).is_ok() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "no stale read was found");
        gateway.warm_cache().await;
        perform_and_record(&cluster.s3(), &history, 0, KeyAction::Write(new_value())).await;
        perform_and_record(&gateway.s3, &history, 0, KeyAction::Read).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_of_a_cached_object_is_authorized_by_the_latest_policy() {
    let cluster = TestCluster::start_single_node(&[]).await;
    let s3 = cluster.s3();
    s3.create_bucket("hot").await;
    s3.put("hot", "0", vec![7]).await;
    s3.send("DELETE", "/hot", "publicAccessBlock=", Vec::new()).await.expect("a response");
    let policy =
        r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::hot/*"}]}"#;
    s3.put_bucket_subresource("hot", "policy", policy).await;
    let gateway = CachingGateway::start(&cluster, Vec::new()).await;
    let anonymous = http_client();
    let read = async || anonymous.get(format!("{}/hot/0", gateway.url)).send().await.expect("a response").status();
    gateway.warm_cache().await;
    assert_eq!(read().await, StatusCode::OK);
    s3.send("DELETE", "/hot", "policy=", Vec::new()).await.expect("a response");
    assert_eq!(read().await, StatusCode::FORBIDDEN);
    gateway.warm_cache().await;
    assert_eq!(read().await, StatusCode::FORBIDDEN);
}
