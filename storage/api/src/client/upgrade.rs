//! `cairn upgrade`: surveys the levels of all nodes, and raises the cluster to the newest level.
//!
//! [`raise_cluster_to_newest_level`] takes these steps. Each can be repeated, and after a crash the cluster keeps working.
//!
//! | Step | After a crash |
//! | --- | --- |
//! | Check that every node, disk and gateway supports the level | Nothing has changed |
//! | Every disk stores the level as required | Old binaries refuse those disks; repeat the command |
//! | The root group commits the level | The nodes take the remaining steps by themselves |
//! | The other groups commit it, then every node activates it | The same |

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_storage_base::types::{ClusterLevel, ClusterMap, DiskState, NodeEntry, ROOT_GROUP, UpgradeLevels};
use futures::future::join_all;

use super::{Client, ServiceError};
use crate::meta::{Command, queries};
use crate::status::LevelReport;

/// How long after its last call a gateway of an older release blocks an upgrade. A running gateway calls every second.
pub const OLD_GATEWAY_WINDOW: Duration = Duration::from_secs(10);

/// Why the cluster level was not raised.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error("the upgrade cannot be finished yet: {}", .0.join("; "))]
    Blocked(Vec<String>),
    #[error("the upgrade was interrupted: {}. Correct that, then run `cairn upgrade finish` again", .0.join("; "))]
    Interrupted(Vec<String>),
    #[error(transparent)]
    Service(#[from] ServiceError),
}

/// One node in a [`LevelSurvey`].
#[derive(Debug)]
pub struct NodeLevelSurvey {
    pub node: NodeEntry,
    /// The node's levels. `Ok(None)` if its release predates cluster levels, and so supports level 1 only.
    pub report: Result<Option<LevelReport>, ServiceError>,
}

/// The levels of all nodes of a cluster map.
#[derive(Debug)]
pub struct LevelSurvey {
    map: ClusterMap,
    /// The cluster's level: the highest that any node has activated.
    pub level: ClusterLevel,
    pub nodes: Vec<NodeLevelSurvey>,
}

impl LevelSurvey {
    /// Requests the levels of every node of `map`, after raising them to `raise_to` if that is given.
    async fn query_or_raise_levels(client: &Client, map: ClusterMap, raise_to: Option<UpgradeLevels>) -> Self {
        let survey_node = async |node: &NodeEntry| NodeLevelSurvey {
            node: node.clone(),
            report: client.disks.level_report(node.id, raise_to).await,
        };
        let nodes = join_all(map.nodes.iter().map(survey_node)).await;
        let active_levels = nodes.iter().filter_map(|node| Some(node.report.as_ref().ok()?.as_ref()?.levels.active));
        Self { level: active_levels.fold(client.level(), ClusterLevel::max), map, nodes }
    }

    /// Lists the obstacles to raising the cluster level to `target`, each with its remedy. Empty if the cluster is
    /// already at that level.
    pub fn blockers(&self, target: ClusterLevel) -> Vec<String> {
        if self.level >= target {
            return Vec::new();
        }
        let mut blockers = Vec::new();
        let mut old_gateways = BTreeSet::new();
        for NodeLevelSurvey { node, report } in &self.nodes {
            let name = format!("node {} at {}", node.id.0, node.address);
            match report {
                Err(ServiceError::Refused(cause)) => blockers.push(format!("{name}: {cause}")),
                Err(_) => blockers.push(format!(
                    "{name} does not respond: start it, or run `cairn node remove {} --force` if it is lost",
                    node.id.0
                )),
                Ok(Some(report)) if report.supported >= target => {
                    let disks = self.map.disks.iter().filter(|disk| disk.node == node.id);
                    let in_use = disks.filter(|disk| disk.state != DiskState::Removed).map(|disk| disk.id);
                    let down_disks = in_use.filter(|disk| report.disks.iter().all(|(open, _)| open != disk));
                    blockers.extend(down_disks.map(|disk| {
                        format!("disk {disk} of {name} is down: bring it back, or run `cairn disk remove {disk} --force` if it is lost")
                    }));
                    let outdated = report.old_gateways.iter().filter(|(_, supported)| *supported < target);
                    old_gateways.extend(outdated.map(|(address, _)| *address));
                }
                Ok(_) => blockers.push(format!("{name} runs an older release: upgrade it")),
            }
        }
        let seconds = OLD_GATEWAY_WINDOW.as_secs();
        blockers.extend(old_gateways.iter().map(|address| {
            format!("a gateway at {address} runs an older release: upgrade or stop it, then wait {seconds} seconds")
        }));
        blockers
    }

    /// Returns a message for each disk that does not require `target` yet, and that an older release could still open.
    fn unprepared_disk_messages(&self, target: ClusterLevel) -> impl Iterator<Item = String> {
        let reports = self.nodes.iter().filter_map(|node| node.report.as_ref().ok()?.as_ref());
        let disks = reports.flat_map(|report| &report.disks).filter(move |(_, required)| *required < target);
        disks.map(move |(disk, _)| format!("disk {disk} has not stored cluster level {target}"))
    }
}

/// Requests the levels of all nodes in the newest cluster map that this process knows. Needs no quorum.
pub async fn survey_levels(client: &Client) -> LevelSurvey {
    LevelSurvey::query_or_raise_levels(client, (*client.map()).clone(), None).await
}

/// Raises the cluster to [`ClusterLevel::NEWEST`], after which older releases can no longer be used. Returns the resulting
/// levels.
///
/// # Errors
/// See [`UpgradeError`]; after `Blocked` nothing has changed.
pub async fn raise_cluster_to_newest_level(client: &Client) -> Result<LevelSurvey, UpgradeError> {
    let target = ClusterLevel::NEWEST;
    let before = LevelSurvey::query_or_raise_levels(client, fetch_committed_map(client).await?, None).await;
    if before.level >= target {
        return Ok(before);
    }
    let blockers = before.blockers(target);
    if !blockers.is_empty() {
        return Err(UpgradeError::Blocked(blockers));
    }

    let required_levels = Some(UpgradeLevels { required: target, active: before.level });
    let prepared = LevelSurvey::query_or_raise_levels(client, before.map, required_levels).await;
    // From here on no old node can join, but one may have joined since the first survey.
    let recheck = LevelSurvey::query_or_raise_levels(client, fetch_committed_map(client).await?, None).await;
    let mut problems = prepared.blockers(target);
    if problems.is_empty() {
        problems = recheck.blockers(target).into_iter().chain(recheck.unprepared_disk_messages(target)).collect();
    }
    if !problems.is_empty() {
        return Err(UpgradeError::Interrupted(problems));
    }

    let commit_result = commit_level(client, &recheck.map, target).await;
    commit_result.map_err(|error| UpgradeError::Interrupted(vec![format!("a metadata group failed: {error}")]))?;
    let activated =
        LevelSurvey::query_or_raise_levels(client, recheck.map, Some(UpgradeLevels::settled_at(target))).await;
    Ok(LevelSurvey { level: target, ..activated })
}

async fn fetch_committed_map(client: &Client) -> Result<ClusterMap, ServiceError> {
    client.read(ROOT_GROUP, queries::Map {}).await?.ok_or(ServiceError::Unavailable)
}

/// Commits `level` in every group, the root group first. Every disk must already require the level, so that no older
/// release can open it.
pub async fn commit_level(client: &Client, map: &ClusterMap, level: ClusterLevel) -> Result<(), ServiceError> {
    if level == ClusterLevel::V1 {
        // Groups start at level 1, and a level 1 binary cannot decode the command.
        return Ok(());
    }
    for group in std::iter::once(ROOT_GROUP).chain(map.metadata_groups()) {
        let result = client.submit(group, Command::SetLevel { level }).await?;
        result.map_err(|rejection| ServiceError::Refused(rejection.to_string()))?;
    }
    Ok(())
}
