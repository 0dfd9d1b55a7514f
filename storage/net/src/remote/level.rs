//! Requests that read or raise a node's required and active format versions (cluster levels).

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::status::LevelReport;
use cairn_storage_base::types::{ClusterMap, Level, Levels, NodeId};
use http::Method;

use super::call::Body;
use super::{CallError, Remote, VIEW_TIMEOUT};
use crate::wire::{message, path};

/// Timeout of a request to raise a node's levels. Longer than the node waits for its disks to store the levels.
const RAISE_TIMEOUT: Duration = Duration::from_secs(15);

impl Remote {
    /// Fetches a node's cluster levels, after raising them to `raise_to` if that is given. See
    /// [`cairn_storage_api::client::Disks::level_report`].
    pub async fn level_report(
        &self,
        map: &ClusterMap,
        node: NodeId,
        raise_to: Option<Levels>,
    ) -> Result<Option<LevelReport>, ServiceError> {
        let address = self.address_of_node(map, node).ok_or(ServiceError::Unavailable)?;
        let report = self.level_report_at(&address, raise_to).await?;
        if let Some(report) = &report {
            if (report.cluster, report.node) != (map.cluster, node) {
                return Err(ServiceError::Unavailable);
            }
            self.level.fetch_max(report.levels.active.0, Ordering::AcqRel);
        }
        Ok(report)
    }

    /// Returns the highest cluster level that any node has reported as active.
    pub(super) fn level(&self) -> Level {
        Level(self.level.load(Ordering::Acquire))
    }

    /// Learns the cluster level from the node at `address`, which must be known to belong to this cluster.
    pub(super) async fn refresh_level(&self, address: &str) -> Result<(), CallError> {
        if self.level() < Level::NEWEST
            && let Some(report) = self.level_report_at(address, None).await?
        {
            self.level.fetch_max(report.levels.active.0, Ordering::AcqRel);
        }
        Ok(())
    }

    async fn level_report_at(&self, address: &str, raise_to: Option<Levels>) -> Result<Option<LevelReport>, CallError> {
        let response = match raise_to {
            None => self.call(address, Method::GET, path::LEVEL, Body::Empty, VIEW_TIMEOUT).await,
            Some(levels) => {
                self.call(address, Method::POST, path::RAISE_LEVEL, Body::message(&levels)?, RAISE_TIMEOUT).await
            }
        };
        match response {
            Ok(response) => response.message(message::MAX_ANSWER_LEN).await.map(Some),
            Err(error) if error.is_unknown_route() => Ok(None),
            Err(error) => Err(error),
        }
    }
}
