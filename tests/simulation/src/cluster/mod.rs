//! The cluster's processes, assembled as `cairn storage`, `cairn gateway` and `cairn server` do.

mod client;

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_gateway::data::{DataPath, DataSettings};
use cairn_gateway::gateway::{Gateway, GatewaySettings};
use cairn_gateway_server::middleware::GatewayService;
use cairn_storage::client::{Client, remote};
use cairn_storage::cluster::{ClusterCredentials, ClusterSecret, RootCredentials};
use cairn_storage::node::{Node, NodeOptions, PlannedRecovery};
use cairn_storage::seal::Keyring;
use cairn_storage::types::ClusterSettings;
use parking_lot::Mutex;
use serde_json::Value;

pub use self::client::{ClientRequest, ClientResponse};
use crate::machine::disk::{self, HostDisk};
use crate::machine::journal::note;
use crate::machine::network;
use crate::machine::scheduler::{self, HostId, ReplyOnDrop, SimPid};
use crate::plan::SimulationPlan;

pub const RESERVE_BYTES: u64 = 8 << 20;
/// How long the service manager waits before it restarts a process that has failed to start.
const RESTART_DELAY: Duration = Duration::from_secs(2);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct SimMember {
    pub host: HostId,
    pub name: String,
    /// Empty for a separate gateway.
    pub disks: Vec<&'static HostDisk>,
    pub has_gateway: bool,
}

/// A process that has finished starting.
struct RunningProcess {
    process: SimPid,
    node: Option<Node>,
    gateway: Option<GatewayService>,
}

pub struct SimCluster {
    pub plan: SimulationPlan,
    secret: ClusterSecret,
    root: RootCredentials,
    members: Mutex<BTreeMap<HostId, SimMember>>,
    running: Mutex<BTreeMap<HostId, RunningProcess>>,
}

/// Returns the ids of a disk and its node, once it has joined.
pub fn read_disk_identity(disk: &HostDisk) -> Option<(String, u64)> {
    let identity: Value = serde_json::from_slice(&std::fs::read(disk.path.join("cairn.json")).ok()?).ok()?;
    Some((identity["disk"].as_str()?.to_owned(), identity["node"].as_u64()?))
}

impl SimCluster {
    pub fn start(plan: SimulationPlan) -> &'static Self {
        network::LINK_SPEED.get_or_init(|| plan.link_speed);
        let secret = ClusterSecret::random();
        let root = RootCredentials::random();
        let (members, running) = Default::default();
        let cluster = &*Box::leak(Box::new(Self { plan, secret, root, members, running }));
        let plan = &cluster.plan;
        (0..plan.nodes).for_each(|number| cluster.add_member(plan.disks_per_node, number == 0 && plan.has_server));
        (usize::from(plan.has_server)..2).for_each(|_| cluster.add_member(0, true));
        cluster
    }

    pub fn add_member(&'static self, disks: usize, has_gateway: bool) {
        let host = scheduler::add_host(String::new());
        let name = format!("{}{host}", if disks == 0 { "gateway" } else { "node" });
        scheduler::lock_host(host).name.clone_from(&name);
        let disks =
            (0..disks).map(|number| disk::mount(host, format!("{name}-disk{number}").into(), self.plan.disk_speed));
        self.members.lock().insert(host, SimMember { host, disks: disks.collect(), name, has_gateway });
        self.restart(host);
    }

    /// Switches a host off for good.
    pub fn remove_member(&self, host: HostId) {
        self.members.lock().remove(&host);
        scheduler::kill(host);
    }

    /// Mounts empty disks in place of a stopped node's dead ones.
    pub fn replace_dead_disks(&self, host: HostId) {
        let mut members = self.members.lock();
        for disk in members.get_mut(&host).expect("a member").disks.iter_mut().filter(|disk| disk.is_dead()) {
            *disk = disk::mount(host, disk.path.clone(), self.plan.disk_speed);
        }
    }

    pub fn members(&self) -> Vec<SimMember> {
        self.members.lock().values().cloned().collect()
    }

    pub fn nodes(&self) -> Vec<SimMember> {
        self.members().into_iter().filter(|member| !member.disks.is_empty()).collect()
    }

    pub fn disks(&self) -> Vec<&'static HostDisk> {
        self.members().into_iter().flat_map(|member| member.disks).collect()
    }

    /// Returns the hosts of the two gateways. The second one is never a node.
    pub fn gateways(&self) -> Vec<HostId> {
        self.members.lock().values().filter(|member| member.has_gateway).map(|member| member.host).collect()
    }

    pub fn is_running(&self, host: HostId) -> bool {
        self.running.lock().contains_key(&host)
    }

    pub fn restart(&'static self, host: HostId) {
        let Some(member) = self.members.lock().get(&host).cloned() else { return };
        scheduler::start_process(host, async move {
            match self.boot(member).await {
                Ok(running) => {
                    self.running.lock().insert(host, running);
                    let _exit = ReplyOnDrop::<()>::new(move |_| {
                        let _running = self.running.lock().remove(&host);
                    });
                    std::future::pending().await
                }
                Err(error) => {
                    note!("failed to start: {error}");
                    tokio::time::sleep(RESTART_DELAY).await;
                    self.restart(host);
                }
            }
        });
    }

    /// Shuts a process down, as SIGTERM does.
    pub async fn shut_down(&self, host: HostId) {
        let running = self.running.lock().remove(&host);
        if let Some(RunningProcess { process, node: Some(node), .. }) = running {
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, scheduler::run_in_process(process, node.shutdown())).await;
        }
        scheduler::kill(host);
        scheduler::sleep_exactly(Duration::ZERO).await;
    }

    /// Stops a node, runs `cairn recover` on its host, and starts it again. Returns the recovered groups.
    pub async fn run_recover(&'static self, host: HostId) -> Result<Vec<usize>, String> {
        self.shut_down(host).await;
        let directories = self.members.lock()[&host].disks.iter().map(|disk| disk.path.clone()).collect();
        scheduler::start_process(host, std::future::pending());
        scheduler::sleep_exactly(Duration::ZERO).await;
        let command = async move {
            let recovering = PlannedRecovery::plan_with_secret(directories, Some(self.secret.clone())).await?;
            let groups = recovering.changes().alone.iter().map(|voter| voter.group.0 as usize).collect();
            recovering.execute().await.map(|()| groups)
        };
        let result =
            scheduler::run_in_process(scheduler::process_on(host), command).await.expect("nothing kills the command");
        self.restart(host);
        result.map_err(|error| error.to_string())
    }

    async fn boot(&self, member: SimMember) -> Result<RunningProcess, String> {
        let process = scheduler::current_process();
        let join: Vec<_> = self.nodes().iter().map(|node| network::host_address(node.host).to_string()).collect();
        if member.disks.is_empty() {
            let credentials = ClusterCredentials::new(&self.secret, None).expect("credentials");
            let client = remote::connect_to_cluster(&join, credentials, Default::default(), Duration::from_secs(30));
            let gateway = self.build_gateway(client.await.map_err(|error| error.to_string())?);
            return Ok(RunningProcess { process, node: None, gateway: Some(gateway) });
        }
        let node = Node::start(self.node_options(&member, join)).await.map_err(|error| error.to_string())?;
        Ok(RunningProcess {
            process,
            gateway: member.has_gateway.then(|| self.build_gateway(node.client())),
            node: Some(node),
        })
    }

    fn node_options(&self, member: &SimMember, join: Vec<String>) -> NodeOptions {
        let plan = &self.plan;
        let ms = |time: Duration| Some(time.as_millis() as u64);
        let mut options = NodeOptions {
            directories: member.disks.iter().map(|disk| disk.path.clone()).collect(),
            rpc: network::host_address(member.host).to_string(),
            join,
            bootstrap_expect: Some(plan.nodes),
            settings: ClusterSettings { gc_grace_ms: ms(plan.grace), out_after_ms: ms(plan.out_after) },
            failures: Some(plan.failures as u8),
            redundancy: Some(plan.redundancy.parse().expect("a form")),
            secret: Some(self.secret.clone()),
            root: Some(self.root.clone()),
            metadata_groups: plan.groups,
            segment_len: 16 << 20,
            reserve_bytes: RESERVE_BYTES,
            ..NodeOptions::default()
        };
        if plan.has_short_logs {
            (options.raft.log_entries, options.raft.log_bytes, options.raft.log_cache_bytes) = (32, 8 << 10, 4 << 10);
            options.raft.log_held_bytes = 1 << 20;
        }
        options
    }

    fn build_gateway(&self, client: Client) -> GatewayService {
        let client = client.with_cache(if self.plan.has_read_cache { 1 << 20 } else { 0 });
        let data = DataSettings { chunk_size: self.plan.chunk_len(), ..DataSettings::default() };
        let settings = GatewaySettings {
            keyring: Keyring::from_cluster_secret(&self.secret).expect("a key"),
            ..GatewaySettings::default()
        };
        GatewayService::new(Gateway::new(client.clone(), DataPath::new(client, data), settings), Default::default())
    }
}
