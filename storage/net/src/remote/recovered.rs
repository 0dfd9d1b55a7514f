//! Moves a gateway to the nodes on which `cairn recover` has run.
//!
//! A majority that was given up may still run behind a partition, unaware of the recovery. It accepts writes, which are
//! lost when the partition ends. It reports the recovered nodes as down, so a gateway must query those itself.

use std::collections::BTreeSet;
use std::sync::Weak;

use cairn_storage_base::types::{DiskState, Relation};
use http::Method;
use tokio::time::{Instant, sleep};

use super::call::Body;
use super::{CallError, REFRESH_INTERVAL, Remote, VIEW_TIMEOUT};
use crate::wire::{View, message, path};

/// Queries the nodes that are reported as down, one at a time, until `remote` is dropped.
pub(super) async fn watch(remote: Weak<Remote>) {
    let mut pending = BTreeSet::new();
    loop {
        sleep(REFRESH_INTERVAL).await;
        let Some(remote) = remote.upgrade() else { return };
        if pending.is_empty() {
            pending = remote.down_nodes();
        }
        if let Some(address) = pending.pop_first()
            && let Err(error) = remote.adopt_if_recovered(&address).await
        {
            tracing::trace!(address, %error, "failed to fetch the cluster map from a node that is down");
        }
    }
}

impl Remote {
    /// Returns the addresses of the nodes that have no disk up.
    fn down_nodes(&self) -> BTreeSet<String> {
        let known = self.known.read();
        let up: BTreeSet<&String> = known.up.iter().filter_map(|disk| known.addresses.get(disk)).collect();
        let disks = known.map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
        disks
            .filter_map(|disk| known.addresses.get(&disk.id))
            .filter(|address| !up.contains(address))
            .cloned()
            .collect()
    }

    async fn adopt_if_recovered(&self, address: &str) -> Result<(), CallError> {
        // Unlike `Self::view`, this does not avoid an unresponsive node, which would delay its return to service.
        let deadline = Instant::now() + VIEW_TIMEOUT;
        let response = self.send((None, None), address, Method::GET, path::VIEW, Body::Empty, deadline).await?;
        let view: View = self.check_status(address, Ok(response)).await?.message(message::MAX_ANSWER_LEN).await?;
        let relation = self.known.read().map.generation.of(&view.map.generation);
        if relation == Relation::Newer {
            self.take(address, view)?;
            self.demoted.lock().remove(address);
            tracing::warn!(address, "the cluster was recovered on this node; switching to the recovered map");
        }
        Ok(())
    }
}
