//! A node's part in an upgrade: it stores the cluster level on its disks, refuses callers that are too old, and
//! completes an upgrade whose `cairn upgrade finish` was interrupted.
//!
//! A cluster level is a version number for the formats of stored data and internal messages. A node has two: the
//! required level, which its callers must support, and the active level, whose formats it may use.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_storage_api::client::upgrade::{OLD_GATEWAY_WINDOW, commit_level};
use cairn_storage_api::client::{ClusterDisks, ServiceError};
use cairn_storage_api::meta::queries;
use cairn_storage_api::status::LevelReport;
use cairn_storage_base::timer;
use cairn_storage_base::types::{ClusterLevel, ROOT_GROUP, UpgradeLevels};
use futures::future::join_all;
use parking_lot::{Mutex, RwLock};
use rand::seq::IteratorRandom;

use super::disk::LocalDisk;
use super::state::{NodeContext, NodeState};

/// How often a node below the newest cluster level checks whether the cluster's level was raised.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many other nodes are queried for their cluster level in each poll.
const POLLED_PEERS: usize = 2;
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a disk may take to record a new format version (cluster level) in its identity file.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of gateways of older releases that are remembered. One is enough to block an upgrade.
const MAX_OLD_GATEWAYS: usize = 64;

/// A running node's required and active format versions (cluster levels), and the gateways of older releases that have
/// called the node.
pub struct NodeLevels {
    levels: Arc<RwLock<UpgradeLevels>>,
    /// For each gateway whose newest supported cluster level is below this binary's: that level, and when it last
    /// called.
    old_gateways: Mutex<HashMap<IpAddr, (ClusterLevel, Instant)>>,
}

impl NodeLevels {
    pub fn new(levels: UpgradeLevels) -> Self {
        Self { levels: Arc::new(RwLock::new(levels)), old_gateways: Mutex::default() }
    }

    pub fn current(&self) -> UpgradeLevels {
        *self.levels.read()
    }

    /// Checks that a caller supports the required cluster level, and otherwise returns that level as the error.
    /// Remembers gateways of older releases. See [`cairn_storage_net::server::RpcBackend::admit_release`].
    pub fn check_level_and_track_old_gateway(
        &self,
        supported: ClusterLevel,
        gateway: Option<IpAddr>,
    ) -> Result<(), ClusterLevel> {
        if supported >= ClusterLevel::NEWEST {
            return Ok(());
        }
        let required = self.current().required;
        if supported < required {
            return Err(required);
        }
        if let Some(address) = gateway {
            let mut gateways = self.old_gateways.lock();
            gateways.retain(|_, (_, called_at)| called_at.elapsed() < OLD_GATEWAY_WINDOW);
            if gateways.len() < MAX_OLD_GATEWAYS || gateways.contains_key(&address) {
                gateways.insert(address, (supported, Instant::now()));
            }
        }
        Ok(())
    }

    fn old_gateways(&self) -> Vec<(IpAddr, ClusterLevel)> {
        let gateways = self.old_gateways.lock();
        let recent = gateways.iter().filter(|(_, (_, called_at))| called_at.elapsed() < OLD_GATEWAY_WINDOW);
        recent.map(|(address, (level, _))| (*address, *level)).collect()
    }
}

/// Reports the format versions (cluster levels) that this node supports, requires of its callers, and uses. If
/// `raise_to` is given, first raises the last two to it.
///
/// # Errors
/// `Refused` for a level that this binary does not support, or if a disk could not store it.
pub async fn report_or_raise_levels(
    state: &NodeState,
    raise_to: Option<UpgradeLevels>,
) -> Result<LevelReport, ServiceError> {
    let disks = state.open_local_disks();
    if let Some(levels) = raise_to {
        raise_levels(state, &disks, levels).await.map_err(ServiceError::Refused)?;
    }
    Ok(LevelReport {
        cluster: state.cluster,
        node: state.node_id,
        supported: ClusterLevel::NEWEST,
        levels: state.levels.current(),
        disks: disks.iter().map(|disk| (disk.id(), disk.identity_file.levels().required)).collect(),
        old_gateways: state.levels.old_gateways(),
    })
}

/// Raises the cluster levels on `disks`, then in memory. If a disk fails, the levels in memory are still raised, and
/// the error is returned.
async fn raise_levels(state: &NodeState, disks: &[Arc<LocalDisk>], levels: UpgradeLevels) -> Result<(), String> {
    let levels = state.levels.current().max_of_each(levels);
    if levels.required > ClusterLevel::NEWEST {
        return Err(format!(
            "this node supports cluster levels up to {}, not {}",
            ClusterLevel::NEWEST,
            levels.required
        ));
    }
    let writes = disks.iter().filter(|disk| disk.identity_file.levels() != levels).map(async |disk| {
        let file = disk.identity_file.clone();
        let write = move || file.update(|identity| identity.levels = identity.levels.max_of_each(levels));
        let cause = match tokio::time::timeout(WRITE_TIMEOUT, disk.state_writes.run_blocking(write)).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the disk does not respond".to_owned(),
        };
        Err(format!("failed to store cluster level {} in {}: {cause}", levels.required, disk.path().display()))
    });
    let written = join_all(writes).await;
    let mut current = state.levels.levels.write();
    if levels.active > current.active {
        tracing::info!(cluster_level = %levels.active, "enabled newer data formats (raised the cluster level)");
    }
    *current = current.max_of_each(levels);
    written.into_iter().collect()
}

/// Adopts the cluster level that other nodes have reached, which is how a joining node learns it. Also makes the
/// keyring of master keys follow this node's active level from now on.
pub async fn adopt_level_from_peers(state: &NodeState, disks: &[Arc<LocalDisk>]) {
    poll_peers_and_raise_level(state, disks).await;
    let levels = state.levels.levels.clone();
    state.options.master_keys.set_level_source_once(move || levels.read().active);
}

async fn poll_peers_and_raise_level(state: &NodeState, disks: &[Arc<LocalDisk>]) {
    let active = state.levels.current().active;
    if active >= ClusterLevel::NEWEST {
        return;
    }
    let map = state.map();
    let peers =
        map.nodes.iter().filter(|node| node.id != state.node_id).choose_multiple(&mut rand::rng(), POLLED_PEERS);
    let polls = peers.iter().map(|peer| tokio::time::timeout(POLL_TIMEOUT, state.level_report(peer.id, None)));
    let reports = join_all(polls).await.into_iter().filter_map(|report| report.ok()?.ok()?);
    if let Some(level) = reports.map(|report| report.levels.active).max().filter(|level| *level > active)
        && let Err(error) = raise_levels(state, disks, UpgradeLevels::settled_at(level)).await
    {
        tracing::warn!(%error, "failed to enable the newer data formats (cluster level) that other nodes use");
    }
}

/// Polls other nodes for a higher cluster level and completes interrupted upgrades, until the active level is the
/// newest that this binary supports.
pub async fn run_level_polling(context: Arc<NodeContext>) {
    let state = &context.state;
    while state.levels.current().active < ClusterLevel::NEWEST {
        tokio::time::sleep(timer::until_next_tick(POLL_INTERVAL)).await;
        poll_peers_and_raise_level(state, &state.open_local_disks()).await;
        let UpgradeLevels { required, active } = state.levels.current();
        if required > active
            && let Err(error) = complete_upgrade_if_decided(&context, required).await
        {
            tracing::debug!(%error, "failed to complete the upgrade");
        }
    }
}

/// Commits `level` in all Raft groups and on this node, if the root group has committed it. That commit decides the
/// upgrade.
async fn complete_upgrade_if_decided(context: &NodeContext, level: ClusterLevel) -> Result<(), String> {
    let committed = context.client.read(ROOT_GROUP, queries::Level {}).await.map_err(|error| error.to_string())?;
    if committed < level {
        return Ok(());
    }
    commit_level(&context.client, &context.state.map(), level).await.map_err(|error| error.to_string())?;
    raise_levels(&context.state, &context.state.open_local_disks(), UpgradeLevels::settled_at(level)).await
}

#[cfg(test)]
#[path = "level_test.rs"]
mod tests;
