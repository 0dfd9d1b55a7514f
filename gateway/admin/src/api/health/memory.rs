//! Reports the processes in which requests wait for memory: all nodes, and the responding gateway. The cluster does not
//! know its other gateways.

use std::collections::BTreeSet;

use cairn_gateway_admin_types::status::Health;
use cairn_storage_api::client::Client;
use cairn_storage_base::memory::MemoryPart;
use cairn_storage_base::memory_wait::{self, LONG_WAIT_THRESHOLD, REPORT_PERIOD};
use futures::future::join_all;
use tokio::time::timeout;

use super::DISK_TIMEOUT;
use super::model::HealthFindings;

/// The parts of one process's memory budget for which requests wait.
pub(super) struct MemoryShortage {
    /// `None` for the responding gateway.
    pub node_address: Option<String>,
    pub budget_names: Vec<String>,
}

pub(super) async fn find_memory_shortages(client: &Client) -> Vec<MemoryShortage> {
    let map = client.map();
    let own_node = map.disks.iter().find(|disk| client.is_local(disk.id)).map(|disk| disk.node);
    let address = |node| map.node(node).map(|entry| entry.address.clone());
    let up_disks = map.disks.iter().filter(|disk| Some(disk.node) != own_node && client.is_up(disk.id));
    let other_nodes: BTreeSet<_> = up_disks.map(|disk| disk.node).collect();
    let queries = other_nodes.into_iter().map(|node| async move {
        let budget_names = timeout(DISK_TIMEOUT, client.fetch_scarce_memory_parts(node)).await.unwrap_or_default();
        MemoryShortage { node_address: address(node), budget_names }
    });
    let mut shortages =
        vec![MemoryShortage { node_address: own_node.and_then(address), budget_names: memory_wait::scarce_parts() }];
    shortages.extend(join_all(queries).await);
    shortages.retain(|shortage| !shortage.budget_names.is_empty());
    shortages
}

/// A shortage does not affect `health`, because the restart that ends it would wait for `healthy`.
pub(super) fn add_memory_problems(findings: &mut HealthFindings, shortages: &[MemoryShortage]) {
    for MemoryShortage { node_address, budget_names } in shortages {
        let process = node_address.as_ref().map_or("this gateway".to_owned(), |address| format!("node {address}"));
        let cause = format!(
            "Requests on {process} have waited {} s or more for memory ({}) within the last {} s.",
            LONG_WAIT_THRESHOLD.as_secs(),
            budget_names.join(", "),
            REPORT_PERIOD.as_secs()
        );
        let is_body_pool =
            |name: &String| [MemoryPart::Uploads.name(), MemoryPart::Responses.name()].contains(&name.as_str());
        let action = if budget_names.iter().any(is_body_pool) {
            "Raise its `--memory`, and `--body-pool` if that is set. If the disks are saturated, reduce the load instead."
        } else if *budget_names == [MemoryPart::Queues.name()] {
            // See `memory::scale_to_budget`.
            "Reduce the load, or raise its `--memory` if that is below 2GiB."
        } else {
            "Raise its `--memory`. If the disks are saturated, reduce the load instead."
        };
        findings.add(Health::Healthy, "memory-short", cause, action);
    }
}
