//! Simulated network: a TCP proxy in front of each node, and the shared fault state that all proxies apply. A proxy
//! identifies a connection's caller by the server name in its first TLS record.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage::wire::tls::TLS_FIRST_BYTE;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

/// How often a partitioned connection checks whether the network has healed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The bytes that a connection sends in its turn on a link with a limited rate.
const PACKET_LEN: usize = 8 << 10;

/// Which links are cut or slow. Cheap to clone; clones share their state.
#[derive(Clone, Default)]
pub struct FaultyNetwork(Arc<Mutex<NetworkFaults>>);

#[derive(Default)]
struct NetworkFaults {
    /// Maps node ids to node indexes.
    node_indexes: HashMap<u64, usize>,
    cut_links: HashSet<(usize, usize)>,
    firewalled: HashSet<usize>,
    /// The number of calls of `FaultyNetwork::heal_and_reset_connections`.
    resets: u64,
    delays: HashMap<usize, Duration>,
    /// The bytes per second that reach a node, and when its link is next free.
    rates: HashMap<usize, (u32, Instant)>,
}

impl FaultyNetwork {
    /// Registers a node's id, as stored in its `cairn.json`.
    pub fn register_node(&self, id: u64, index: usize) {
        self.0.lock().node_indexes.insert(id, index);
    }

    /// Cuts the link between two nodes in both directions.
    pub fn cut_link(&self, one: usize, other: usize) {
        self.0.lock().cut_links.extend([(one, other), (other, one)]);
    }

    /// Cuts the link from `from` to `to` only.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.0.lock().cut_links.insert((from, to));
    }

    /// Drops the traffic of all connections to a node. Those that it opens itself still work.
    pub fn block_inbound(&self, node: usize) {
        self.0.lock().firewalled.insert(node);
    }

    /// Delays all traffic on connections to a node, in both directions.
    pub fn delay_traffic(&self, node: usize, delay: Duration) {
        self.0.lock().delays.insert(node, delay);
    }

    /// Limits the traffic that a node receives on all connections to it together.
    pub fn limit_rate(&self, node: usize, bytes_per_second: u32) {
        self.0.lock().rates.insert(node, (bytes_per_second, Instant::now()));
    }

    /// Reserves a node's link for `len` bytes, and returns when they have passed; `None` if its rate is not limited.
    fn reserve_bandwidth(&self, node: usize, len: usize) -> Option<Instant> {
        let mut state = self.0.lock();
        let (rate, free_at) = state.rates.get_mut(&node)?;
        *free_at = Instant::now().max(*free_at) + Duration::from_secs(len as u64) / *rate;
        Some(*free_at)
    }

    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.cut_links.clear();
        state.firewalled.clear();
        state.delays.clear();
        state.rates.clear();
    }

    /// Like `heal`, but closes the connections that were blocked, so that their data is lost.
    pub fn heal_and_reset_connections(&self) {
        self.0.lock().resets += 1;
        self.heal();
    }

    /// Returns whether traffic between the caller and the node is blocked in this direction.
    fn is_cut(&self, caller: Option<u64>, node: usize, direction: TrafficDirection) -> bool {
        let state = self.0.lock();
        let caller = caller.and_then(|id| state.node_indexes.get(&id));
        state.firewalled.contains(&node)
            || caller.is_some_and(|caller| {
                state.cut_links.contains(&match direction {
                    TrafficDirection::ToNode => (*caller, node),
                    TrafficDirection::FromNode => (node, *caller),
                })
            })
    }

    fn delay(&self, node: usize) -> Option<Duration> {
        self.0.lock().delays.get(&node).copied()
    }
}

/// A direction on a connection, as its caller sees it.
#[derive(Clone, Copy)]
enum TrafficDirection {
    ToNode,
    FromNode,
}

/// The proxy in front of one node.
pub struct NodeProxy {
    address: SocketAddr,
    task: Option<AbortHandle>,
}

impl NodeProxy {
    pub async fn start(node: usize, rpc_port: u16, network: FaultyNetwork) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address");
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(relay(stream, node, rpc_port, network.clone()));
            }
        });
        Self { address, task: Some(task.abort_handle()) }
    }

    /// Creates a placeholder without a proxy: callers connect to the node's own port.
    pub fn direct(rpc_port: u16) -> Self {
        Self { address: ([127, 0, 0, 1], rpc_port).into(), task: None }
    }

    pub fn address(&self) -> String {
        self.address.to_string()
    }
}

impl Drop for NodeProxy {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

async fn relay(mut caller: TcpStream, node: usize, rpc_port: u16, network: FaultyNetwork) {
    let mut first_record = vec![0; 64 << 10];
    let mut len = 0;
    // A TLS record has its length in its fourth and fifth bytes. Health probes do not use TLS.
    while len < 5
        || (first_record[0] == TLS_FIRST_BYTE
            && len < 5 + usize::from(u16::from_be_bytes([first_record[3], first_record[4]])))
    {
        match caller.read(&mut first_record[len..]).await {
            Ok(0) | Err(_) => return,
            Ok(read) => len += read,
        }
    }
    first_record.truncate(len);
    let caller_node = parse_caller_id(&String::from_utf8_lossy(&first_record));
    // Establishing a connection needs packets in both directions.
    while network.is_cut(caller_node, node, TrafficDirection::ToNode)
        || network.is_cut(caller_node, node, TrafficDirection::FromNode)
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let Ok(mut callee) = TcpStream::connect(("127.0.0.1", rpc_port)).await else { return };
    let _ = (caller.set_nodelay(true), callee.set_nodelay(true));
    if callee.write_all(&first_record).await.is_err() {
        return;
    }
    let (mut from_caller, mut to_caller) = caller.split();
    let (mut from_callee, mut to_callee) = callee.split();
    // When either side ends, so does the other.
    tokio::select! {
        () = copy_with_faults(&mut from_caller, &mut to_callee, caller_node, node, TrafficDirection::ToNode, &network) => {}
        () = copy_with_faults(&mut from_callee, &mut to_caller, caller_node, node, TrafficDirection::FromNode, &network) => {}
    }
}

async fn copy_with_faults(
    source: &mut (impl AsyncReadExt + Unpin),
    target: &mut (impl AsyncWriteExt + Unpin),
    caller_node: Option<u64>,
    node: usize,
    direction: TrafficDirection,
    network: &FaultyNetwork,
) {
    // Use a large buffer so that one delay covers all pending data: many requests share a connection.
    let mut buffer = vec![0; 1 << 20];
    while let Ok(len) = source.read(&mut buffer).await {
        if len == 0 {
            return;
        }
        if let Some(delay) = network.delay(node) {
            tokio::time::sleep(delay).await;
        }
        let resets = network.0.lock().resets;
        while network.is_cut(caller_node, node, direction) {
            tokio::time::sleep(POLL_INTERVAL).await;
            if network.0.lock().resets != resets {
                return;
            }
        }
        let is_limited = matches!(direction, TrafficDirection::ToNode) && network.reserve_bandwidth(node, 0).is_some();
        for packet in buffer[..len].chunks(if is_limited { PACKET_LEN } else { len }) {
            if let Some(sent_at) = is_limited.then(|| network.reserve_bandwidth(node, packet.len())).flatten() {
                tokio::time::sleep_until(sent_at.into()).await;
            }
            if target.write_all(packet).await.is_err() {
                return;
            }
        }
    }
}

/// The id in `node-ID.cairn.internal`.
fn parse_caller_id(client_hello: &str) -> Option<u64> {
    client_hello.split_once(".cairn.internal")?.0.rsplit_once("node-")?.1.parse().ok()
}
