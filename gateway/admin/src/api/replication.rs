//! `GET /_cairn/admin/v1/replication`: this gateway's targets, and the backlog of each replicated bucket.

use std::time::Duration;

use cairn_gateway_admin_types::backup::{Replication, Target};
use cairn_gateway_admin_types::status::ReplicationQueue;
use cairn_gateway_core::replication::Targets;
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::replication::Backlog;
use cairn_storage_base::types::{Level, now_ms};
use futures::future::join_all;
use tokio::time::timeout;

/// How long to wait for each Raft group to report its backlogs.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn status(client: &Client, targets: &Targets) -> Replication {
    let (buckets, complete) = backlogs(client, targets).await;
    let targets = targets.all().iter().cloned();
    let targets = targets.map(|own| Target { name: own.name, endpoint: own.endpoint, buckets: own.buckets }).collect();
    Replication { targets, buckets, complete }
}

/// Returns one element for each bucket and destination, and whether every group responded.
pub(super) async fn backlogs(client: &Client, targets: &Targets) -> (Vec<ReplicationQueue>, bool) {
    if client.level() < Level::V4 {
        return (Vec::new(), true);
    }

    let queries: Vec<_> = client
        .map()
        .metadata_groups()
        .map(|group| timeout(GROUP_TIMEOUT, client.read(group, queries::Backlogs {})))
        .collect();
    let (mut backlogs, mut is_complete) = (Vec::new(), true);
    for response in join_all(queries).await {
        if let Ok(Ok(more)) = response {
            backlogs.extend(more);
        } else {
            is_complete = false;
        }
    }
    backlogs.sort_by(|one, other| (&one.bucket_name, &one.destination).cmp(&(&other.bucket_name, &other.destination)));

    (backlogs.iter().map(|backlog| render(backlog, targets)).collect(), is_complete)
}

fn render(backlog: &Backlog, targets: &Targets) -> ReplicationQueue {
    let (bucket, target) = (&backlog.bucket_name, &backlog.destination.target);
    let last_error = if targets.allows(target, bucket) {
        targets.last_error(backlog.bucket, &backlog.destination).filter(|_| backlog.failed > 0)
    } else {
        Some(format!("this gateway's replication_allow setting does not let {bucket} use the target {target}"))
    };
    ReplicationQueue {
        bucket: bucket.clone(),
        target: target.clone(),
        destination: backlog.destination.bucket.clone(),
        entries: backlog.entries,
        bytes: backlog.bytes,
        failed: backlog.failed,
        lag_ms: backlog.oldest_ms.map_or(0, |oldest| now_ms().saturating_sub(oldest)),
        scanning: backlog.scanning,
        last_error,
    }
}
