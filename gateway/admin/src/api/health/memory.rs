//! Reports the processes in which requests wait for memory: all nodes, and the responding gateway. The cluster does not
//! know its other gateways.

use std::collections::BTreeSet;

use cairn_gateway_admin_types::status::Health;
use cairn_storage_api::client::Client;
use cairn_storage_base::memory::Part;
use cairn_storage_base::memory_wait::{self, LONG_WAIT, REPORT_PERIOD};
use futures::future::join_all;
use tokio::time::timeout;

use super::DISK_TIMEOUT;
use super::model::Findings;

/// The parts of one process's memory budget for which requests wait.
pub(super) struct Shortage {
    /// `None` for the responding gateway.
    pub node_address: Option<String>,
    pub parts: Vec<String>,
}

pub(super) async fn shortages(client: &Client) -> Vec<Shortage> {
    let map = client.map();
    let own_node = map.disks.iter().find(|disk| client.is_local(disk.id)).map(|disk| disk.node);
    let address = |node| map.node(node).map(|entry| entry.address.clone());
    let up = map.disks.iter().filter(|disk| Some(disk.node) != own_node && client.is_up(disk.id));
    let others: BTreeSet<_> = up.map(|disk| disk.node).collect();
    let queries = others.into_iter().map(|node| async move {
        let parts = timeout(DISK_TIMEOUT, client.scarce_memory(node)).await.unwrap_or_default();
        Shortage { node_address: address(node), parts }
    });
    let mut shortages = vec![Shortage { node_address: own_node.and_then(address), parts: memory_wait::scarce_parts() }];
    shortages.extend(join_all(queries).await);
    shortages.retain(|shortage| !shortage.parts.is_empty());
    shortages
}

/// A shortage does not affect `health`, because the restart that ends it would wait for `healthy`.
pub(super) fn add_problems(findings: &mut Findings, shortages: &[Shortage]) {
    for Shortage { node_address, parts } in shortages {
        let process = node_address.as_ref().map_or("this gateway".to_owned(), |address| format!("node {address}"));
        let cause = format!(
            "Requests on {process} have waited {} s or more for memory ({}) within the last {} s.",
            LONG_WAIT.as_secs(),
            parts.join(", "),
            REPORT_PERIOD.as_secs()
        );
        let is_body_pool = |name: &String| [Part::Uploads.name(), Part::Responses.name()].contains(&name.as_str());
        let action = if parts.iter().any(is_body_pool) {
            "Raise its `--memory`, and `--body-pool` if that is set. If the disks are saturated, reduce the load instead."
        } else if *parts == [Part::Queues.name()] {
            // See `memory::scaled`.
            "Reduce the load, or raise its `--memory` if that is below 2GiB."
        } else {
            "Raise its `--memory`. If the disks are saturated, reduce the load instead."
        };
        findings.add(Health::Healthy, "memory-short", cause, action);
    }
}
