//! Faults of a node's host. Each ends by itself, and the node must then recover without a restart.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use super::super::log_pipe::LogPipe;
use super::super::{Cluster, Node, clock, log};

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
    pub fn preparation(self) -> fn(&mut Node) {
        match self {
            Self::FullLog | Self::BlockedLog => |node| {
                node.log_pipe = Some(LogPipe::to(log(&node.log_path())));
                let every_request = "info,openraft=error,cairn_storage_net::server=debug";
                node.environment.push(("RUST_LOG".to_owned(), every_request.into()));
            },
            Self::WrongClock => |node| assert!(clock::install(node)),
            Self::NoDescriptors | Self::Firewall => |_| {},
        }
    }

    pub async fn begin(self, cluster: &Cluster, target: usize, random: &mut StdRng) {
        let node = &cluster.nodes[target];
        match self {
            Self::FullLog | Self::BlockedLog => node.log_pipe.as_ref().expect("a pipe").fill(self == Self::BlockedLog),
            Self::NoDescriptors => limit_descriptors(node, Some(0)),
            Self::Firewall => cluster.network.firewall(target),
            Self::WrongClock => {
                let to_1970 = 1000 - (cairn_storage::types::now_ms() / 1000).cast_signed();
                let seconds = *[to_1970, -3600, -120, 120, 365 * 86_400].choose(random).expect("an offset");
                println!("  by {seconds} s");
                clock::set_without_check(node, seconds).await;
            }
        }
    }

    pub async fn end(self, cluster: &Cluster, target: usize) {
        let node = &cluster.nodes[target];
        match self {
            Self::FullLog | Self::BlockedLog => node.log_pipe.as_ref().expect("a pipe").drain(),
            Self::NoDescriptors => limit_descriptors(node, getrlimit(Resource::Nofile).maximum),
            Self::Firewall => cluster.network.heal(),
            Self::WrongClock => clock::set_without_check(node, 0).await,
        }
    }
}

fn limit_descriptors(node: &Node, current: Option<u64>) {
    // The node may have been removed meanwhile.
    if let Some(child) = &node.child {
        let limit = Rlimit { current, ..getrlimit(Resource::Nofile) };
        prlimit(Some(Pid::from_child(child)), Resource::Nofile, limit).expect("the limit is set");
    }
}
