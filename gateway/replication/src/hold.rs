//! Holds a queue, without changing its entries, until its bucket may write to the destination.

use std::time::Duration;

use anyhow::Result;
use cairn_gateway_core::gate::owner::expected_owner_header;
use cairn_storage_api::meta::replication::ReplicationBacklog;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::approval::{fetch_is_destination_approved, probe_destination_owned_by};
use crate::queue;
use crate::route::ReplicationRoute;

/// The time between checks of a held queue doubles from the first value to the second. A queue that is being sent is
/// checked at the second.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// Waits until the queue of `route` may be sent, and sends it. Returns early if an approval is added or removed
/// meanwhile, so that the session starts over.
pub(crate) async fn send_when_approved(
    mut route: ReplicationRoute,
    backlogs: watch::Receiver<Vec<ReplicationBacklog>>,
) {
    let context = route.context.clone();
    if context.shutdown.run_until_cancelled(wait_for_approval(&mut route, &backlogs)).await != Some(true) {
        return;
    }
    let group = route.group;
    let bucket = route.bucket.clone();
    let destination = route.destination.clone();
    let was_approved = route.expected_owner.is_none();
    let approval_changed = async {
        loop {
            sleep(MAX_CHECK_INTERVAL).await;
            if fetch_is_destination_approved(&context, group, &bucket, &destination)
                .await
                .is_ok_and(|approved| approved != was_approved)
            {
                return;
            }
        }
    };
    tokio::select! {
        () = queue::send_queue(route, backlogs) => {}
        () = approval_changed => {}
    }
}

/// Returns false if the queue is emptied or removed while it is held.
async fn wait_for_approval(route: &mut ReplicationRoute, backlogs: &watch::Receiver<Vec<ReplicationBacklog>>) -> bool {
    let mut interval = MIN_CHECK_INTERVAL;
    while backlogs.borrow().iter().any(|backlog| backlog.destination == route.destination && backlog.entries > 0) {
        let cause = match authorize_and_set_expected_owner(route).await {
            Ok(true) => return true,
            Ok(false) => "the destination is not approved",
            Err(_) => "the destination could not be checked",
        };
        if interval == MIN_CHECK_INTERVAL {
            let bucket = &route.bucket.name;
            let target = &route.destination.target;
            let destination = &route.destination.bucket;
            tracing::warn!(bucket, target, destination, cause, "holding a replication queue; see `cairn status`");
        }
        sleep(interval).await;
        interval = MAX_CHECK_INTERVAL.min(2 * interval);
    }
    false
}

/// Returns whether the queue may be sent, and sets [`ReplicationRoute::expected_owner`] accordingly.
async fn authorize_and_set_expected_owner(route: &mut ReplicationRoute) -> Result<bool> {
    if fetch_is_destination_approved(&route.context, route.group, &route.bucket, &route.destination).await? {
        route.expected_owner = None;
        return Ok(true);
    }
    route.expected_owner = Some(expected_owner_header(route.bucket.owner)?);
    probe_destination_owned_by(&route.link.store, &route.destination, route.bucket.owner).await
}
