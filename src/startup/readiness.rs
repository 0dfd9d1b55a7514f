//! Readiness checks: the one behind `/_cairn/health/ready`, and the waits before the startup banner.

use std::time::{Duration, Instant};

use cairn_gateway::gateway::Gateway;
use cairn_storage::client::Client;
use cairn_storage::cluster::diagnosis::ClusterProblem;
use cairn_storage::meta::queries;
use cairn_storage::node::Node;
use cairn_storage::types::ROOT_GROUP;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which a gateway asks a cluster that is not ready yet.
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node waits before it first logs why it is not ready. It then logs again every `REPORT_INTERVAL`.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Returns whether the cluster can serve requests. Every Raft group must respond to a linearizable query, which
/// requires a majority. A single-node cluster must also not be at the address of another cluster's member, which would
/// mean that it was formed by accident. This machine's clock must be set. Error rates never count, or a load balancer
/// would drop all gateways at once.
pub async fn probe_cluster_ready(client: &Client) -> bool {
    if !matches!(client.read(ROOT_GROUP, queries::Map {}).await, Ok(Some(_)))
        || client.detect_unset_clock().await.is_some()
    {
        return false;
    }
    let map = client.map();
    let queries = map.metadata_groups().map(|group| client.read(group, queries::Statistics {}));
    if !futures::future::join_all(queries).await.iter().all(Result::is_ok) {
        return false;
    }
    map.nodes.len() > 1 || client.node_reports().await.iter().all(|report| report.conflict.is_none())
}

/// Waits until the node is ready, and periodically logs why it is not.
pub async fn wait_for_node(node: &Node) {
    let mut report_at = Instant::now() + FIRST_REPORT_DELAY;
    while !node.is_ready() {
        if Instant::now() >= report_at {
            node.problems().await.iter().for_each(log_not_ready);
            report_at = Instant::now() + REPORT_INTERVAL;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the cluster can serve requests.
pub async fn wait_for_cluster(client: &Client) {
    while !probe_cluster_ready(client).await {
        tokio::time::sleep(CLUSTER_POLL_INTERVAL).await;
    }
}

/// Waits until the gateway can decrypt the users' secret keys, which it needs to check signatures. The users must have
/// been loaded. With the wrong master key, the wait ends only if the secret keys are re-encrypted through another
/// gateway.
pub async fn wait_for_master_key(gateway: &Gateway) {
    let Some(problem) = gateway.all_master_keys_missing_problem() else { return };
    crate::logging::print_after_log(format!("Cairn is not ready. {problem}")).await;
    while gateway.all_master_keys_missing_problem().is_some() {
        tokio::time::sleep(FIRST_REPORT_DELAY).await;
    }
}

fn log_not_ready(problem: &ClusterProblem) {
    tracing::error!(cause = problem.cause, action = problem.action, "the node is not ready");
}
