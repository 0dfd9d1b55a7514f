//! Requests for the nodes' diagnostic reports.

use std::time::Duration;

use cairn_storage_api::cluster::report::{self, NodeReport};
use cairn_storage_api::status::ClusterOverview;
use cairn_storage_base::types::{ClusterMap, NodeId};
use http::Method;
use serde::de::DeserializeOwned;

use super::call::RpcBody;
use super::{RpcClient, RpcError, VIEW_TIMEOUT};
use crate::wire::{message, path};

/// Timeout for fetching one node's report. Shorter than [`VIEW_TIMEOUT`], within which a node collects the reports of
/// all others.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

impl RpcClient {
    /// Fetches one node's diagnostic report. Fails if the node runs a release without such reports.
    pub async fn fetch_report(&self, address: &str) -> Result<NodeReport, RpcError> {
        self.get_json(address, report::NODE_REPORT_PATH, REPORT_TIMEOUT).await
    }

    /// See [`cairn_storage_api::client::Client::fetch_scarce_memory_parts`].
    pub async fn fetch_scarce_memory(&self, map: &ClusterMap, node: NodeId) -> Vec<String> {
        let Some(address) = self.node_address(map, node) else { return Vec::new() };
        self.get_json(&address, path::SCARCE_MEMORY, VIEW_TIMEOUT).await.unwrap_or_default()
    }

    /// Returns the address at which a node was last heard, or else its address in `map`.
    pub(super) fn node_address(&self, map: &ClusterMap, node: NodeId) -> Option<String> {
        let last_heard = map.disks.iter().filter(|disk| disk.node == node).find_map(|disk| self.disk_address(disk.id));
        last_heard.or_else(|| Some(map.node(node)?.address.clone()))
    }

    /// Fetches one node's overview of the cluster.
    pub async fn fetch_overview(&self, address: &str) -> Result<ClusterOverview, RpcError> {
        let response = self.call(address, Method::GET, path::OVERVIEW, RpcBody::Empty, VIEW_TIMEOUT).await?;
        response.read_message(message::MAX_RESPONSE_LEN).await
    }

    /// Fetches a relay's own overview of the cluster.
    pub async fn fetch_relay_overview(&self, address: &str) -> Result<ClusterOverview, RpcError> {
        let response = self.call(address, Method::GET, path::OWN_OVERVIEW, RpcBody::Empty, REPORT_TIMEOUT).await?;
        response.read_message(message::MAX_RESPONSE_LEN).await
    }

    /// Has a relay collect the diagnostic reports of all nodes.
    pub async fn fetch_relay_reports(&self, address: &str) -> Result<Vec<NodeReport>, RpcError> {
        self.get_json(address, path::OWN_REPORTS, REPORT_TIMEOUT * 3 / 2).await
    }

    /// Fetches the diagnostic reports of all nodes, through the first node that can collect them.
    pub(super) async fn fetch_all_reports(&self) -> Vec<NodeReport> {
        for (attempt, address) in self.addresses_by_preference().into_iter().enumerate() {
            if attempt > 0 && self.is_avoided(&address) {
                break;
            }
            if let Ok(reports) = self.get_json(&address, report::ALL_REPORTS_PATH, VIEW_TIMEOUT).await {
                return reports;
            }
        }
        Vec::new()
    }

    pub(super) async fn get_json<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<T, RpcError> {
        let response = self.call(address, Method::GET, path, RpcBody::Empty, timeout).await?;
        let bytes = response.read_bytes(message::MAX_RESPONSE_LEN).await?;
        serde_json::from_slice(&bytes).map_err(|error| RpcError::Refused(error.to_string()))
    }
}
