//! Requests that read or raise a node's required and active format versions (cluster levels).

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::status::LevelReport;
use cairn_storage_base::types::{ClusterLevel, ClusterMap, NodeId, UpgradeLevels};
use http::Method;

use super::call::RpcBody;
use super::{RpcClient, RpcError, VIEW_TIMEOUT};
use crate::wire::{message, path};

/// Timeout of a request to raise a node's levels. Longer than the node waits for its disks to store the levels.
const RAISE_LEVEL_TIMEOUT: Duration = Duration::from_secs(15);

impl RpcClient {
    /// Fetches a node's cluster levels, after raising them to `raise_to` if that is given. See
    /// [`cairn_storage_api::client::ClusterDisks::level_report`].
    pub async fn raise_or_fetch_levels(
        &self,
        map: &ClusterMap,
        node: NodeId,
        raise_to: Option<UpgradeLevels>,
    ) -> Result<Option<LevelReport>, ServiceError> {
        let address = self.node_address(map, node).ok_or(ServiceError::Unavailable)?;
        let report = self.raise_or_fetch_levels_at(&address, raise_to).await?;
        if let Some(report) = &report {
            if (report.cluster, report.node) != (map.cluster, node) {
                return Err(ServiceError::Unavailable);
            }
            self.active_level.fetch_max(report.levels.active.0, Ordering::AcqRel);
        }
        Ok(report)
    }

    /// Returns the highest cluster level that any node has reported as active.
    pub(super) fn active_level(&self) -> ClusterLevel {
        ClusterLevel(self.active_level.load(Ordering::Acquire))
    }

    /// Learns the cluster level from the node at `address`, which must be known to belong to this cluster.
    pub(super) async fn refresh_level(&self, address: &str) -> Result<(), RpcError> {
        if self.active_level() < ClusterLevel::NEWEST
            && let Some(report) = self.raise_or_fetch_levels_at(address, None).await?
        {
            self.active_level.fetch_max(report.levels.active.0, Ordering::AcqRel);
        }
        Ok(())
    }

    async fn raise_or_fetch_levels_at(
        &self,
        address: &str,
        raise_to: Option<UpgradeLevels>,
    ) -> Result<Option<LevelReport>, RpcError> {
        let response = match raise_to {
            None => self.call(address, Method::GET, path::LEVEL, RpcBody::Empty, VIEW_TIMEOUT).await,
            Some(levels) => {
                self.call(
                    address,
                    Method::POST,
                    path::RAISE_LEVEL,
                    RpcBody::from_message(&levels)?,
                    RAISE_LEVEL_TIMEOUT,
                )
                .await
            }
        };
        match response {
            Ok(response) => response.read_message(message::MAX_RESPONSE_LEN).await.map(Some),
            Err(error) if error.is_unknown_route() => Ok(None),
            Err(error) => Err(error),
        }
    }
}
