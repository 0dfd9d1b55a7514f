//! Harness and fault tests for clusters of several real node processes.
//!
//! Each node advertises the address of a [`proxy`] in this process, so that the network can be cut between any two
//! nodes. [`workload`] runs clients meanwhile and records their [`history`], which [`linearizable`] checks.
//! [`versions`] does the same for a bucket with versions, locks, tags and encryption.

mod catch_up;
mod check;
pub mod clock;
mod cold_metadata;
mod conversion;
mod databases;
mod drills;
mod faults;
mod firewall;
mod frozen_disks;
mod full_voters;
mod hard_disks;
mod history;
mod join;
mod leases;
mod linearizable;
mod log_pipe;
mod mixed_releases;
mod old_disk;
mod pending_writes;
mod post_fault;
mod power;
mod proxy;
mod recover;
mod repair_speed;
mod restore_speed;
mod rounds;
mod segments;
mod servers;
mod shape;
mod snapshots;
mod status;
mod transports;
mod two_failures;
mod verify_speed;
mod versions;
mod workload;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{
    ROOT_ACCESS_KEY, ROOT_SECRET_KEY, TestS3Client, cairn_command, cairn_command_for, eventually, free_port,
    responds_ok,
};
use log_pipe::LogPipe;
use proxy::{FaultyNetwork, NodeProxy};

/// Copies of each chunk, given enough nodes.
const COPIES: usize = 3;
/// The gateway's chunk size in bytes.
const CHUNK_LEN: usize = 64 << 10;
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// One `cairn storage` process and its directory; `cairn server` where its arguments have `--listen`.
pub struct NodeProcess {
    /// Zero-based.
    pub index: usize,
    pub directory: PathBuf,
    proxy: NodeProxy,
    rpc_port: u16,
    should_join: bool,
    arguments: Vec<String>,
    /// Extra environment variables.
    environment: Vec<(String, PathBuf)>,
    /// The binary for the next start. `None` is the binary under test.
    binary: Option<PathBuf>,
    /// If set, the log passes through this on its way to the file.
    log_pipe: Option<LogPipe>,
    child: Option<Child>,
}

/// Nodes and a gateway. All are killed when it is dropped.
pub struct TestCluster {
    directory: TempDir,
    pub nodes: Vec<NodeProcess>,
    pub network: FaultyNetwork,
    arguments: Vec<String>,
    /// The binary for the gateway and new nodes. `None` is the binary under test.
    binary: Option<PathBuf>,
    /// Called for each new node before its first start.
    prepare_node: fn(&mut NodeProcess),
    gateway: Option<Child>,
    s3_port: u16,
    s3: TestS3Client,
}

impl TestCluster {
    /// Starts a cluster of `nodes` nodes and waits until it is healthy.
    pub async fn start(nodes: usize, arguments: &[&str]) -> Self {
        let mut cluster = Self::start_single_node(arguments).await;
        for _ in 1..nodes {
            cluster.add_node().await;
        }
        cluster.wait_until_healthy(Duration::from_secs(60)).await;
        // The gateway picks up the new map within a second. Until then it writes the old number of copies.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        cluster
    }

    /// Like `start`, with one node per directory.
    pub async fn start_in(directories: Vec<PathBuf>, arguments: &[&str]) -> Self {
        Self::without_nodes(arguments).start_nodes_in(directories).await
    }

    /// Like `start`, with every process running `binary`.
    pub async fn start_release(binary: &Path, nodes: usize, arguments: &[&str]) -> Self {
        let mut cluster = Self::without_nodes(arguments);
        cluster.binary = Some(binary.to_owned());
        let directories = (0..nodes).map(|node| cluster.directory.path().join(format!("node{node}"))).collect();
        cluster.start_nodes_in(directories).await
    }

    async fn start_nodes_in(mut self, directories: Vec<PathBuf>) -> Self {
        for directory in directories {
            self.add_node_in(directory, &[]).await;
            if self.nodes.len() == 1 {
                self.start_gateway();
                self.wait_until_ready(Duration::from_secs(60)).await;
            }
        }
        self.wait_until_healthy(Duration::from_secs(60)).await;
        // The gateway was given only the first node's address.
        self.restart_gateway().await;
        tokio::time::sleep(Duration::from_millis(1500)).await;
        self
    }

    /// A cluster of one node, with a gateway that is ready.
    pub async fn start_single_node(arguments: &[&str]) -> Self {
        let mut cluster = Self::without_nodes(arguments);
        cluster.add_node().await;
        cluster.start_gateway();
        cluster.wait_until_ready(Duration::from_secs(60)).await;
        cluster
    }

    fn without_nodes(arguments: &[&str]) -> Self {
        let s3_port = free_port();
        Self {
            directory: tempfile::tempdir().expect("a temporary directory"),
            nodes: Vec::new(),
            network: FaultyNetwork::default(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            binary: None,
            prepare_node: |_| {},
            gateway: None,
            s3_port,
            s3: TestS3Client::new(format!("http://127.0.0.1:{s3_port}"), ROOT_ACCESS_KEY, ROOT_SECRET_KEY),
        }
    }

    /// Starts one more node; does not wait for it.
    pub async fn add_node(&mut self) {
        self.add_node_with(&[]).await;
    }

    /// Like `add_node`, with extra arguments.
    pub async fn add_node_with(&mut self, arguments: &[&str]) {
        let directory = self.directory.path().join(format!("node{}", self.nodes.len()));
        self.add_node_in(directory, arguments).await;
    }

    /// Like `add_node_with`, with the node's disk in `directory`.
    pub async fn add_node_in(&mut self, directory: PathBuf, arguments: &[&str]) {
        let index = self.nodes.len();
        let rpc_port = free_port();
        let mut node = NodeProcess {
            index,
            directory,
            proxy: self.start_proxy(index, rpc_port).await,
            rpc_port,
            should_join: index > 0,
            arguments: self
                .arguments
                .iter()
                .map(String::as_str)
                .chain(arguments.iter().copied())
                .map(str::to_owned)
                .collect(),
            environment: Vec::new(),
            binary: self.binary.clone(),
            log_pipe: None,
            child: None,
        };
        (self.prepare_node)(&mut node);
        node.spawn(&self.addresses());
        self.nodes.push(node);
    }

    /// Starts a node's proxy. It supports only TLS over TCP, so clusters with a `--rpc-NAME=VALUE` setting get none.
    async fn start_proxy(&self, node: usize, rpc_port: u16) -> NodeProxy {
        if self.arguments.iter().any(|argument| argument.starts_with("--rpc-")) {
            return NodeProxy::direct(rpc_port);
        }
        NodeProxy::start(node, rpc_port, self.network.clone()).await
    }

    /// Registers the node ids with the network, so that proxies can identify callers.
    pub fn register_node_ids(&self) {
        for node in &self.nodes {
            let file = fs::read(node.directory.join("disk/cairn.json")).expect("an identity");
            let json: Value = serde_json::from_slice(&file).expect("JSON");
            self.network.register_node(json["node"].as_u64().expect("a node's id"), node.index);
        }
    }

    /// Returns the nodes' advertised addresses.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.proxy.address()).collect()
    }

    fn start_gateway(&mut self) {
        let log = open_log_file(&self.directory.path().join("gateway.log"));
        let child = self
            .binary
            .as_ref()
            .map_or_else(cairn_command, cairn_command_for)
            .arg("gateway")
            .args(["--listen", &format!("127.0.0.1:{}", self.s3_port), "--join", &self.addresses().join(",")])
            .args(["--chunk-size", &CHUNK_LEN.to_string()])
            .args(self.arguments.iter().filter(|argument| argument.starts_with("--rpc-")))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.gateway = Some(child.expect("the gateway starts"));
    }

    /// Restarts the gateway so that it knows the addresses of all nodes.
    pub async fn restart_gateway(&mut self) {
        if let Some(mut gateway) = self.gateway.take() {
            kill_and_wait(&mut gateway);
        }
        self.start_gateway();
        self.wait_until_ready(Duration::from_secs(60)).await;
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.s3_port)
    }

    pub fn s3(&self) -> TestS3Client {
        self.s3.clone()
    }

    pub async fn wait_until_ready(&self, timeout: Duration) {
        let url = format!("{}/_cairn/health/ready", self.url());
        let deadline = Instant::now() + timeout;
        while !responds_ok(&url).await {
            assert!(Instant::now() < deadline, "the gateway is not ready within {timeout:?}\n{}", self.log_tails());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the JSON of `cairn status`, or `None` without a response. Calls the API directly, as it is polled often.
    pub async fn status(&self) -> Option<Value> {
        let request = async {
            let response = self.s3.send("GET", "/_cairn/admin/v1/status", "", Vec::new()).await?;
            response.error_for_status()?.bytes().await
        };
        let response = tokio::time::timeout(STATUS_TIMEOUT, request).await.ok()?.ok()?;
        Some(serde_json::from_slice(&response).expect("JSON"))
    }

    /// Runs an admin command and returns its exit code and combined output.
    pub async fn run_cli(&self, arguments: &[&str]) -> (i32, String) {
        crate::harness::admin::run_cli(&[arguments, &["--endpoint", &self.url()]].concat()).await
    }

    /// Runs an admin command and returns its stdout on success or its stderr on failure.
    pub async fn try_cli(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = cairn_command();
        command.args(arguments).args(["--endpoint", &self.url()]);
        let output = tokio::task::spawn_blocking(move || command.output()).await.expect("it ends").expect("it runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Waits until the status shows every node, disk and group as up, and no chunk as under-replicated or misplaced.
    pub async fn wait_until_healthy(&self, timeout: Duration) -> Duration {
        self.wait_for_status(timeout, |status| status["health"] == "healthy" && status["queued_repairs"] == 0).await
    }

    /// Like `wait_until_healthy`, for use while clients write. Ignores the repair queue, which is rarely empty then: a
    /// chunk whose third copy is still in flight at commit is queued briefly.
    pub async fn wait_until_healthy_under_load(&self, timeout: Duration) -> Duration {
        self.wait_for_status(timeout, |status| status["health"] == "healthy" && status["misplaced"] == 0).await
    }

    /// Waits until every node, disk and group is back, while clients write. Repairs may still be under way.
    pub async fn wait_until_all_up(&self, timeout: Duration) {
        // For a few seconds after a kill, the status still shows the node's earlier state.
        for node in &self.nodes {
            let url = format!("http://127.0.0.1:{}/v1/health", node.rpc_port);
            eventually("each node is ready", timeout, || responds_ok(&url)).await;
        }
        let all = |list: &Value, predicate: fn(&Value) -> bool| {
            list.as_array().is_some_and(|list| list.iter().all(predicate))
        };
        let is_all_up = |status: &Value| {
            status["health"] != "unavailable"
                && status["checking"] == false
                && status["misplaced"] == 0
                && all(&status["disks"], |disk| {
                    disk["state"] == "removed" || disk["state"] == "active" && disk["up"] == true
                })
                && all(&status["groups"], |group| group["changing"] == false && group["ended"][0].is_null())
        };
        self.wait_for_status(timeout, is_all_up).await;
    }

    async fn wait_for_status(&self, timeout: Duration, is_settled: impl Fn(&Value) -> bool) -> Duration {
        let started = Instant::now();
        let mut last_status = Value::Null;
        let mut healthy_polls = 0;
        // Require two healthy results: the first may predate the disk scan that finds missing chunks.
        while healthy_polls < 2 {
            let expected = self.nodes.len();
            if let Some(status) = self.status().await {
                let voters = expected.min(3);
                let has_voters = |group: &Value| group["voters"].as_array().is_some_and(|all| all.len() >= voters);
                let all_vote = status["groups"].as_array().is_some_and(|groups| groups.iter().all(has_voters));
                let is_healthy = is_settled(&status) && all_vote;
                let node_count = status["nodes"].as_array().map_or(0, Vec::len);
                healthy_polls = if is_healthy && node_count >= expected { healthy_polls + 1 } else { 0 };
                last_status = status;
            }
            assert!(
                started.elapsed() < timeout,
                "not healthy within {timeout:?}: {last_status:#}\n{}",
                self.log_tails()
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        started.elapsed()
    }

    /// Returns the number of disks that are up, or 0 if the status is unavailable.
    pub async fn count_disks_up(&self) -> usize {
        let status = self.status().await.unwrap_or_default();
        status["disks"].as_array().map_or(0, |disks| disks.iter().filter(|disk| disk["up"] == true).count())
    }

    /// Returns each disk's chunk count, after waiting for the counts to reach all nodes.
    pub async fn chunk_counts(&self) -> Vec<u64> {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let status = self.status().await.expect("a status");
        status["disks"].as_array().expect("disks").iter().map(|disk| disk["chunks"].as_u64().unwrap_or(0)).collect()
    }

    pub fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].child.take() {
            kill_and_wait(&mut child);
        }
    }

    /// Restarts a killed node without waiting for it.
    pub fn restart(&mut self, node: usize) {
        let addresses = self.addresses();
        self.nodes[node].spawn(&addresses);
    }

    /// Pauses a node with SIGSTOP.
    pub fn pause(&self, node: usize) {
        self.nodes[node].send_signal(Signal::STOP);
    }

    pub fn resume(&self, node: usize) {
        self.nodes[node].send_signal(Signal::CONT);
    }

    /// Sends SIGTERM and waits for the node to exit.
    pub async fn terminate(&mut self, node: usize) {
        self.nodes[node].send_signal(Signal::TERM);
        if let Some(mut child) = self.nodes[node].child.take() {
            tokio::task::spawn_blocking(move || child.wait())
                .await
                .expect("the wait task does not panic")
                .expect("it ended");
        }
    }

    /// Assigns the node a new port for its next start.
    pub async fn assign_new_port(&mut self, node: usize) {
        let rpc_port = free_port();
        self.nodes[node].proxy = self.start_proxy(node, rpc_port).await;
        self.nodes[node].rpc_port = rpc_port;
    }

    /// The last lines of all logs.
    pub fn log_tails(&self) -> String {
        let mut tails = String::new();
        let mut paths: Vec<PathBuf> = self.nodes.iter().map(NodeProcess::log_path).collect();
        paths.push(self.directory.path().join("gateway.log"));
        for path in paths {
            let bytes = fs::read(&path).unwrap_or_default();
            let tail = String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(4000)..]).into_owned();
            tails += &format!("---- {}\n{tail}\n", path.display());
        }
        tails
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log_tails());
        }
        self.nodes.clear();
        if let Some(gateway) = &mut self.gateway {
            kill_and_wait(gateway);
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            kill_and_wait(child);
        }
    }
}

impl NodeProcess {
    fn spawn(&mut self, addresses: &[String]) {
        assert!(self.child.is_none(), "the node runs already");
        let own_address = self.proxy.address();
        let others: Vec<&str> =
            addresses.iter().filter(|address| **address != own_address).map(String::as_str).collect();
        let serves_s3 = self.arguments.iter().any(|argument| argument == "--listen");
        let mut command = self.binary.as_ref().map_or_else(cairn_command, cairn_command_for);
        command
            .arg(if serves_s3 { "server" } else { "storage" })
            .arg(self.directory.join("disk"))
            .args(["--rpc", &format!("127.0.0.1:{}", self.rpc_port), "--advertise", &own_address])
            .args(&self.arguments)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdout(Stdio::null())
            .stderr(self.log_pipe.as_ref().map_or_else(|| open_log_file(&self.log_path()).into(), LogPipe::to_stdio));
        if self.should_join || !others.is_empty() {
            command.args(["--join", &others.join(",")]);
        }
        self.child = Some(command.spawn().expect("the node starts"));
    }

    /// Waits until the log contains `text`. A line may be written after its event has taken effect.
    async fn wait_for_log(&self, text: &str) {
        let log = || String::from_utf8_lossy(&std::fs::read(self.log_path()).unwrap_or_default()).into_owned();
        eventually(text, Duration::from_secs(60), async || log().contains(text)).await;
    }

    fn log_path(&self) -> PathBuf {
        self.directory.with_extension("log")
    }

    fn send_signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            kill_process(Pid::from_child(child), signal).expect("the signal is sent");
        }
    }
}

fn open_log_file(path: &Path) -> File {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).expect("a directory");
    }
    File::options().create(true).append(true).open(path).expect("a log file")
}

fn kill_and_wait(child: &mut Child) {
    // A stopped process must be resumed before it can exit.
    let _ = kill_process(Pid::from_child(child), Signal::CONT);
    let _ = child.kill();
    let _ = child.wait();
}
