//! Moves a gateway to the nodes on which `cairn recover` has run.
//!
//! A majority that was given up may still run behind a partition, unaware of the recovery. It accepts writes, which are
//! lost when the partition ends. It reports the recovered nodes as down, so a gateway must query those itself.

use std::collections::BTreeSet;
use std::sync::Weak;

use cairn_storage_base::types::{DiskState, GenerationRelation};
use http::Method;
use tokio::time::{Instant, sleep};

use super::call::RpcBody;
use super::{REFRESH_INTERVAL, RpcClient, RpcError, VIEW_TIMEOUT};
use crate::wire::{RoutingView, message, path};

/// Queries the nodes that are reported as down, one at a time, until `remote` is dropped.
pub(super) async fn poll_down_nodes(remote: Weak<RpcClient>) {
    let mut pending = BTreeSet::new();
    loop {
        sleep(REFRESH_INTERVAL).await;
        let Some(remote) = remote.upgrade() else { return };
        if pending.is_empty() {
            pending = remote.down_node_addresses();
        }
        if let Some(address) = pending.pop_first()
            && let Err(error) = remote.fetch_and_adopt_recovered_map(&address).await
        {
            tracing::trace!(address, %error, "failed to fetch the cluster map from a node that is down");
        }
    }
}

impl RpcClient {
    /// Returns the addresses of the nodes that have no disk up.
    fn down_node_addresses(&self) -> BTreeSet<String> {
        let cached = self.view.read();
        let up: BTreeSet<&String> = cached.up_disks.iter().filter_map(|disk| cached.addresses.get(disk)).collect();
        let disks = cached.map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
        disks
            .filter_map(|disk| cached.addresses.get(&disk.id))
            .filter(|address| !up.contains(address))
            .cloned()
            .collect()
    }

    async fn fetch_and_adopt_recovered_map(&self, address: &str) -> Result<(), RpcError> {
        // Unlike `Self::fetch_view`, this does not avoid an unresponsive node, which would delay its return to service.
        let deadline = Instant::now() + VIEW_TIMEOUT;
        let response =
            self.send_request((None, None), address, Method::GET, path::VIEW, RpcBody::Empty, deadline).await?;
        let view: RoutingView = self
            .check_status_or_avoid_node(address, Ok(response))
            .await?
            .read_message(message::MAX_RESPONSE_LEN)
            .await?;
        let relation = self.view.read().map.generation.compare_peer(&view.map.generation);
        if relation == GenerationRelation::Newer {
            self.adopt_view(address, view)?;
            self.demoted_at.lock().remove(address);
            tracing::warn!(address, "the cluster was recovered on this node; switching to the recovered map");
        }
        Ok(())
    }
}
