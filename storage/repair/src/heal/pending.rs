//! Queues the repair of [pending writes](cairn_storage_api::meta::pending) that no gateway has confirmed.

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::pending::{Expire, PENDING_EXPIRY_INTERVAL};
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{ClusterLevel, GroupId};
use futures::future::join_all;

use crate::MaintenanceNode;

/// Runs until cancelled.
pub(super) async fn expire_pending_writes(node: &dyn MaintenanceNode) {
    let client = node.client();
    loop {
        tokio::time::sleep(PENDING_EXPIRY_INTERVAL).await;
        let map = client.map();
        let led_groups = map.metadata_groups().filter(|group| client.level() >= ClusterLevel::V6 && node.leads(*group));
        join_all(led_groups.map(|group| async move {
            if let Ok(Err(error)) =
                tokio::time::timeout(PENDING_EXPIRY_INTERVAL, expire_pending_write_generation(client, group)).await
            {
                tracing::debug!(%group, %error, "failed to expire pending writes; will retry");
            }
        }))
        .await;
    }
}

async fn expire_pending_write_generation(client: &Client, group: GroupId) -> Result<(), ServiceError> {
    let mut has_more = client.read(group, queries::PendingWrites {}).await? > 0;
    while has_more && let Ok(progress) = client.submit(group, Expire {}).await? {
        metrics::counter!("cairn_pending_writes_expired_total").increment(progress.taken.into());
        has_more = progress.more;
    }
    Ok(())
}
