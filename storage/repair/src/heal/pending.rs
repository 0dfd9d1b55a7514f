//! Queues the repair of [pending writes](cairn_storage_api::meta::pending) that no gateway has confirmed.

use cairn_storage_api::client::{Client, ServiceError};
use cairn_storage_api::meta::pending::{EXPIRY_INTERVAL, Expire};
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{GroupId, Level};
use futures::future::join_all;

use crate::World;

/// Runs until cancelled.
pub(super) async fn expire_writes(world: &dyn World) {
    let client = world.client();
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let map = client.map();
        let led = map.metadata_groups().filter(|group| client.level() >= Level::V6 && world.leads(*group));
        join_all(led.map(|group| async move {
            if let Ok(Err(error)) = tokio::time::timeout(EXPIRY_INTERVAL, expire_generation(client, group)).await {
                tracing::debug!(%group, %error, "failed to expire pending writes; will retry");
            }
        }))
        .await;
    }
}

async fn expire_generation(client: &Client, group: GroupId) -> Result<(), ServiceError> {
    let mut more = client.read(group, queries::PendingWrites {}).await? > 0;
    while more && let Ok(progress) = client.submit(group, Expire {}).await? {
        metrics::counter!("cairn_pending_writes_expired_total").increment(progress.taken.into());
        more = progress.more;
    }
    Ok(())
}
