//! Compares the nodes at the `--join` addresses (seeds), which need not all belong to one cluster. See
//! [`crate::cluster::formation`] for the terms.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::cluster::diagnosis::{ClusterProblem, address_conflict_problem};
use cairn_storage_base::types::{Epoch, GenerationRelation};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::{RpcClient, RpcError, VIEW_TIMEOUT, resolve_addresses};
use crate::cluster::ClusterCredentials;
use crate::cluster::formation::{AddressClaim, FormationStatus, has_root_majority};
use crate::wire::{RoutingView, RpcProtocol, path};

/// How long to wait for the other seeds once an established, working cluster has responded. They may hang, or be the
/// caller's own address.
const SLOW_SEED_TIMEOUT: Duration = Duration::from_millis(250);
/// How often the gateway of a provisional cluster compares its seeds.
const SEED_COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// A seed that belongs to a cluster.
#[derive(Debug, Clone)]
pub struct SeedNode {
    pub address: String,
    pub view: RoutingView,
    pub formation: FormationStatus,
}

impl SeedNode {
    /// Whether its cluster cannot be the result of one lost volume, however long ago.
    fn is_multi_node_or_restored(&self) -> bool {
        self.view.map.nodes.len() > 1 || self.formation == FormationStatus::Restored
    }
}

/// The responses of the seeds.
#[derive(Debug, Default)]
pub struct SeedResponses {
    /// In the order of their addresses.
    pub members: Vec<SeedNode>,
    pub failures: Vec<(String, RpcError)>,
}

impl SeedResponses {
    /// Returns the seed to use: the first one whose cluster is established, works, and has several nodes or was restored,
    /// or else the next best in that order. It is a [mistake](Self::formation_mistake) only if all are. A seed that has missed
    /// another's `cairn recover` is never chosen.
    pub fn best_seed(&self) -> Option<&SeedNode> {
        self.members.iter().filter(|seed| !self.has_missed_recovery(seed)).min_by_key(|seed| {
            let is_forming = seed.view.map.epoch == Epoch(0);
            let is_provisional = seed.formation == FormationStatus::Provisional;
            (
                self.formation_mistake(seed).is_some(),
                is_forming,
                is_provisional,
                !has_root_majority(&seed.view, None),
                !seed.is_multi_node_or_restored(),
            )
        })
    }

    fn has_missed_recovery(&self, seed: &SeedNode) -> bool {
        let seed_map = &seed.view.map;
        let mut maps = self.members.iter().map(|other| &other.view.map);
        maps.any(|other| {
            other.cluster == seed_map.cluster
                && seed_map.generation.compare_peer(&other.generation) == GenerationRelation::Newer
        })
    }

    /// Returns the problem if `seed` formed its cluster by mistake, as it reports itself or as another cluster shows.
    pub fn formation_mistake(&self, seed: &SeedNode) -> Option<ClusterProblem> {
        let conflict = match &seed.formation {
            FormationStatus::Mistaken(conflict) => conflict.clone(),
            FormationStatus::Provisional => self.address_claims(seed).pop()?.conflict,
            _ => self.address_claims(seed).into_iter().find(|claim| claim.has_majority)?.conflict,
        };
        Some(address_conflict_problem(&seed.address, &conflict))
    }

    /// Returns the other seeds' claims to the address of `seed`, unless its cluster is established.
    pub fn address_claims(&self, seed: &SeedNode) -> Vec<AddressClaim> {
        let map = &seed.view.map;
        let Some(node) = map.nodes.first().filter(|_| !seed.formation.is_established()) else {
            return Vec::new();
        };
        let claim = |other: &SeedNode| AddressClaim::from_view(map.cluster, &node.address, &other.address, &other.view);
        self.members.iter().filter_map(claim).collect()
    }

    /// Like [`Self::formation_mistake`], for a gateway that joins `names`. A gateway that names only the mistaken node may use it,
    /// so that its data can be copied out.
    pub(super) fn wrong_cluster_problem(&self, seed: &SeedNode, names: &[String]) -> Option<ClusterProblem> {
        let mistake =
            self.formation_mistake(seed).filter(|_| names.len() > 1 || self.foreign_seeds(seed).next().is_some());
        // The real cluster makes no claim if the node's address has changed, or its old entry was removed.
        mistake.or_else(|| {
            let other = self
                .foreign_seeds(seed)
                .find(|other| other.is_multi_node_or_restored() && seed.formation == FormationStatus::Provisional)?;
            let cause = format!(
                "The node at {} has formed a new cluster alone, but the node at {} belongs to an established one.",
                seed.address, other.address
            );
            Some(ClusterProblem::new("wrong-cluster", cause, "Remove the wrong one of the two from --join."))
        })
    }

    /// Logs the seeds that belong to another cluster than `chosen`.
    pub fn log_foreign_seeds(&self, chosen: &SeedNode) {
        for seed in self.foreign_seeds(chosen) {
            let address = &seed.address;
            let cluster = seed.view.map.cluster;
            tracing::warn!(address, %cluster, "ignoring a --join address that belongs to another cluster");
        }
    }

    fn foreign_seeds(&self, chosen: &SeedNode) -> impl Iterator<Item = &SeedNode> {
        let cluster = chosen.view.map.cluster;
        self.members.iter().filter(move |seed| seed.view.map.cluster != cluster)
    }

    /// Returns why no seed responded. That is an authentication failure only if all seeds rejected this process.
    pub(super) fn summary_error(&self) -> RpcError {
        let errors = self.failures.iter().map(|(_, error)| error);
        let error = errors.min_by_key(|error| matches!(error, RpcError::Unauthorized(_)));
        error.cloned().unwrap_or_else(|| RpcError::NotSent("no node address is known".to_owned()))
    }
}

impl RpcClient {
    /// Polls `addresses` concurrently. Slow ones are left out if an established, working cluster has responded.
    pub async fn poll_seeds(&self, addresses: &[String]) -> SeedResponses {
        let mut pending = FuturesUnordered::new();
        for address in addresses {
            pending.push(async move { (address, self.fetch_seed(address).await) });
        }
        let mut seeds = SeedResponses::default();
        let mut deadline = Instant::now() + 2 * VIEW_TIMEOUT;
        while let Ok(Some((address, response))) = timeout_at(deadline, pending.next()).await {
            match response {
                Ok(seed) => {
                    if seed.is_multi_node_or_restored() && has_root_majority(&seed.view, None) {
                        deadline = deadline.min(Instant::now() + SLOW_SEED_TIMEOUT);
                    }
                    seeds.members.push(seed);
                }
                Err(error) => seeds.failures.push((address.clone(), error)),
            }
        }
        seeds.members.sort_by_key(|seed| addresses.iter().position(|address| *address == seed.address));
        seeds
    }

    async fn fetch_seed(&self, address: &str) -> Result<SeedNode, RpcError> {
        let view = self.fetch_view(address).await?;
        let formation = match view.map.nodes.len() {
            2.. => FormationStatus::Established,
            _ => match self.get_json(address, path::FORMATION, VIEW_TIMEOUT).await {
                Err(error) if error.is_unknown_route() => FormationStatus::Unknown,
                response => response?,
            },
        };
        Ok(SeedNode { address: address.to_owned(), view, formation })
    }
}

/// Compares the seeds `names` of a gateway's `client` for as long as its cluster is provisional. Resolves to the problem
/// if that cluster was formed by mistake, and to `None` once it is established.
#[inline(never)]
pub fn watch_for_mistaken_cluster(
    client: Client,
    names: Vec<String>,
    credentials: Arc<ClusterCredentials>,
    protocol: RpcProtocol,
) -> BoxFuture<'static, Option<ClusterProblem>> {
    Box::pin(async move {
        let remote = RpcClient::new(credentials, "gateway", protocol);
        // The last response is kept, because the node may be stopped before the real cluster comes back.
        let mut own_seed: Option<SeedNode> = None;
        while client.map().nodes.len() < 2 {
            let addresses = resolve_addresses(&names).await;
            if addresses.len() > 1 {
                let seeds = remote.poll_seeds(&addresses).await;
                let cluster = client.map().cluster;
                own_seed = seeds.members.iter().chain(&own_seed).find(|seed| seed.view.map.cluster == cluster).cloned();
                if own_seed.as_ref().is_some_and(|own_seed| own_seed.formation.is_established()) {
                    break;
                }
                if let Some(problem) =
                    own_seed.as_ref().and_then(|own_seed| seeds.wrong_cluster_problem(own_seed, &names))
                {
                    return Some(problem);
                }
            }
            tokio::time::sleep(SEED_COMPARE_INTERVAL).await;
        }
        None
    })
}

#[cfg(test)]
#[path = "seeds_test.rs"]
mod tests;
