//! Faults of a node's host. Each ends by itself, and the node must then recover without a restart.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use super::super::log_pipe::LogPipe;
use super::super::{NodeProcess, TestCluster, clock, open_log_file};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostFault {
    FullLog,
    BlockedLog,
    NoDescriptors,
    Firewall,
    WrongClock,
}

impl HostFault {
    /// Returns the function that equips a new node for this fault.
    pub fn node_setup(self) -> fn(&mut NodeProcess) {
        match self {
            Self::FullLog | Self::BlockedLog => |node| {
                node.log_pipe = Some(LogPipe::to_file(open_log_file(&node.log_path())));
                let log_filter = "info,openraft=error,cairn_storage_net::server=debug";
                node.environment.push(("RUST_LOG".to_owned(), log_filter.into()));
            },
            Self::WrongClock => |node| assert!(clock::install(node)),
            Self::NoDescriptors | Self::Firewall => |_| {},
        }
    }

    pub async fn inject(self, cluster: &TestCluster, target: usize, rng: &mut StdRng) {
        let node = &cluster.nodes[target];
        match self {
            Self::FullLog | Self::BlockedLog => {
                node.log_pipe.as_ref().expect("a pipe").pause_and_fill(self == Self::BlockedLog)
            }
            Self::NoDescriptors => limit_descriptors(node, Some(0)),
            Self::Firewall => cluster.network.block_inbound(target),
            Self::WrongClock => {
                let to_1970 = 1000 - (cairn_storage::types::now_ms() / 1000).cast_signed();
                let seconds = *[to_1970, -3600, -120, 120, 365 * 86_400].choose(rng).expect("an offset");
                println!("  by {seconds} s");
                clock::set_offset_unverified(node, seconds).await;
            }
        }
    }

    pub async fn revert(self, cluster: &TestCluster, target: usize) {
        let node = &cluster.nodes[target];
        match self {
            Self::FullLog | Self::BlockedLog => node.log_pipe.as_ref().expect("a pipe").resume_reading(),
            Self::NoDescriptors => limit_descriptors(node, getrlimit(Resource::Nofile).maximum),
            Self::Firewall => cluster.network.heal(),
            Self::WrongClock => clock::set_offset_unverified(node, 0).await,
        }
    }
}

fn limit_descriptors(node: &NodeProcess, soft_limit: Option<u64>) {
    // The node may have been removed meanwhile.
    if let Some(child) = &node.child {
        let limit = Rlimit { current: soft_limit, ..getrlimit(Resource::Nofile) };
        prlimit(Some(Pid::from_child(child)), Resource::Nofile, limit).expect("the limit is set");
    }
}
