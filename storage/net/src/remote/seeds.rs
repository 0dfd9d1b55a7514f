//! Compares the nodes at the `--join` addresses (seeds), which need not all belong to one cluster. See
//! [`crate::cluster::formation`] for the terms.

use std::sync::Arc;
use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::cluster::diagnosis::{Problem, address_conflict};
use cairn_storage_base::types::{Epoch, Relation};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::{CallError, Remote, VIEW_TIMEOUT, resolve};
use crate::cluster::Credentials;
use crate::cluster::formation::{AddressClaim, Formation, has_majority};
use crate::wire::{Protocol, View, path};

/// How long to wait for the other seeds once an established, working cluster has responded. They may hang, or be the
/// caller's own address.
const SLOW_SEED_TIMEOUT: Duration = Duration::from_millis(250);
/// How often the gateway of a provisional cluster compares its seeds.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// A seed that belongs to a cluster.
#[derive(Debug, Clone)]
pub struct Seed {
    pub address: String,
    pub view: View,
    pub formation: Formation,
}

impl Seed {
    /// Whether its cluster cannot be the result of one lost volume, however long ago.
    fn is_deliberate(&self) -> bool {
        self.view.map.nodes.len() > 1 || self.formation == Formation::Restored
    }
}

/// The responses of the seeds.
#[derive(Debug, Default)]
pub struct Seeds {
    /// In the order of their addresses.
    pub members: Vec<Seed>,
    pub failures: Vec<(String, CallError)>,
}

impl Seeds {
    /// Returns the seed to use: the first one whose cluster is established, works, and has several nodes or was restored,
    /// or else the next best in that order. It is a [mistake](Self::mistake) only if all are. A seed that has missed
    /// another's `cairn recover` is never chosen.
    pub fn best(&self) -> Option<&Seed> {
        self.members.iter().filter(|seed| !self.has_missed_recovery(seed)).min_by_key(|seed| {
            let is_forming = seed.view.map.epoch == Epoch(0);
            let is_provisional = seed.formation == Formation::Provisional;
            (
                self.mistake(seed).is_some(),
                is_forming,
                is_provisional,
                !has_majority(&seed.view, None),
                !seed.is_deliberate(),
            )
        })
    }

    fn has_missed_recovery(&self, seed: &Seed) -> bool {
        let own = &seed.view.map;
        let mut maps = self.members.iter().map(|other| &other.view.map);
        maps.any(|other| other.cluster == own.cluster && own.generation.of(&other.generation) == Relation::Newer)
    }

    /// Returns the problem if `seed` formed its cluster by mistake, as it reports itself or as another cluster shows.
    pub fn mistake(&self, seed: &Seed) -> Option<Problem> {
        let conflict = match &seed.formation {
            Formation::Mistaken(conflict) => conflict.clone(),
            Formation::Provisional => self.claims(seed).pop()?.conflict,
            _ => self.claims(seed).into_iter().find(|claim| claim.has_majority)?.conflict,
        };
        Some(address_conflict(&seed.address, &conflict))
    }

    /// Returns the other seeds' claims to the address of `seed`, unless its cluster is established.
    pub fn claims(&self, seed: &Seed) -> Vec<AddressClaim> {
        let map = &seed.view.map;
        let Some(node) = map.nodes.first().filter(|_| !seed.formation.is_established()) else {
            return Vec::new();
        };
        let claim = |other: &Seed| AddressClaim::find(map.cluster, &node.address, &other.address, &other.view);
        self.members.iter().filter_map(claim).collect()
    }

    /// Like [`Self::mistake`], for a gateway that joins `names`. A gateway that names only the mistaken node may use it,
    /// so that its data can be copied out.
    pub(super) fn reason_to_avoid(&self, seed: &Seed, names: &[String]) -> Option<Problem> {
        let mistake = self.mistake(seed).filter(|_| names.len() > 1 || self.outsiders(seed).next().is_some());
        // The real cluster makes no claim if the node's address has changed, or its old entry was removed.
        mistake.or_else(|| {
            let other =
                self.outsiders(seed).find(|other| other.is_deliberate() && seed.formation == Formation::Provisional)?;
            let cause = format!(
                "The node at {} has formed a new cluster alone, but the node at {} belongs to an established one.",
                seed.address, other.address
            );
            Some(Problem::new("wrong-cluster", cause, "Remove the wrong one of the two from --join."))
        })
    }

    /// Logs the seeds that belong to another cluster than `chosen`.
    pub fn log_outsiders(&self, chosen: &Seed) {
        for seed in self.outsiders(chosen) {
            let (address, cluster) = (&seed.address, seed.view.map.cluster);
            tracing::warn!(address, %cluster, "ignoring a --join address that belongs to another cluster");
        }
    }

    fn outsiders(&self, of: &Seed) -> impl Iterator<Item = &Seed> {
        let cluster = of.view.map.cluster;
        self.members.iter().filter(move |seed| seed.view.map.cluster != cluster)
    }

    /// Returns why no seed responded. That is an authentication failure only if all seeds rejected this process.
    pub(super) fn failure(&self) -> CallError {
        let errors = self.failures.iter().map(|(_, error)| error);
        let error = errors.min_by_key(|error| matches!(error, CallError::Unauthorized(_)));
        error.cloned().unwrap_or_else(|| CallError::NotSent("no node address is known".to_owned()))
    }
}

impl Remote {
    /// Polls `addresses` concurrently. Slow ones are left out if an established, working cluster has responded.
    pub async fn seeds(&self, addresses: &[String]) -> Seeds {
        let mut pending = FuturesUnordered::new();
        for address in addresses {
            pending.push(async move { (address, self.seed(address).await) });
        }
        let mut seeds = Seeds::default();
        let mut deadline = Instant::now() + 2 * VIEW_TIMEOUT;
        while let Ok(Some((address, response))) = timeout_at(deadline, pending.next()).await {
            match response {
                Ok(seed) => {
                    if seed.is_deliberate() && has_majority(&seed.view, None) {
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

    async fn seed(&self, address: &str) -> Result<Seed, CallError> {
        let view = self.view(address).await?;
        let formation = match view.map.nodes.len() {
            2.. => Formation::Established,
            _ => match self.get_json(address, path::FORMATION, VIEW_TIMEOUT).await {
                Err(error) if error.is_unknown_route() => Formation::Unknown,
                response => response?,
            },
        };
        Ok(Seed { address: address.to_owned(), view, formation })
    }
}

/// Compares the seeds `names` of a gateway's `client` for as long as its cluster is provisional. Resolves to the problem
/// if that cluster was formed by mistake, and to `None` once it is established.
#[inline(never)]
pub fn watch(
    client: Client,
    names: Vec<String>,
    credentials: Arc<Credentials>,
    protocol: Protocol,
) -> BoxFuture<'static, Option<Problem>> {
    Box::pin(async move {
        let remote = Remote::new(credentials, "gateway", protocol);
        // The last response is kept, because the node may be stopped before the real cluster comes back.
        let mut own: Option<Seed> = None;
        while client.map().nodes.len() < 2 {
            let addresses = resolve(&names).await;
            if addresses.len() > 1 {
                let seeds = remote.seeds(&addresses).await;
                let cluster = client.map().cluster;
                own = seeds.members.iter().chain(&own).find(|seed| seed.view.map.cluster == cluster).cloned();
                if own.as_ref().is_some_and(|own| own.formation.is_established()) {
                    break;
                }
                if let Some(problem) = own.as_ref().and_then(|own| seeds.reason_to_avoid(own, &names)) {
                    return Some(problem);
                }
            }
            tokio::time::sleep(COMPARE_INTERVAL).await;
        }
        None
    })
}

#[cfg(test)]
#[path = "seeds_test.rs"]
mod tests;
