//! Holds the lease on one bucket, and sends the queues of its destinations while it lasts.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_storage_api::meta::record::BucketRecord;
use cairn_storage_api::meta::replication::{Backlog, Destination, ReplicationCommand};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{BucketId, GroupId, now_ms};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use crate::hold;
use crate::lease::{self, Lease};
use crate::route::{Route, Shared};

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionEnd {
    /// Another process holds the lease, or the bucket is unavailable.
    NotLeased,
    /// The queues are empty, or the lease was lost. It may stay reserved for this process until it expires.
    Leased,
}

/// Leases `bucket` and sends its queues until they are empty. `backlogs` lists the destinations that it may use.
pub(crate) async fn run(
    shared: Arc<Shared>,
    (group, bucket): (GroupId, BucketId),
    backlogs: watch::Receiver<Vec<Backlog>>,
) -> SessionEnd {
    let Ok(Some((record, _))) = shared.client.read(group, queries::Bucket { bucket }).await else {
        return SessionEnd::NotLeased;
    };
    let (client, server) = (&shared.client, shared.server);
    let serve = move |reports| async move {
        let command = Command::Replication(Box::new(ReplicationCommand::Serve { bucket, server, reports }));
        client.submit(group, command).await.map(|result| result.map(drop))
    };
    let Some((lease, keeper)) = lease::acquire(serve).await else { return SessionEnd::NotLeased };
    tokio::select! {
        biased;
        // Dropping the other branch aborts every transfer, which closes its connection.
        () = keeper.keep() => {
            tracing::info!(bucket = record.name, "lost the lease on a replication queue; stopped sending it");
        }
        () = send_queues(&shared, group, &record, &lease, backlogs) => {}
    }
    SessionEnd::Leased
}

/// Runs a task for each destination that has entries, until all have ended.
async fn send_queues(
    shared: &Arc<Shared>,
    group: GroupId,
    bucket: &BucketRecord,
    lease: &Lease,
    mut backlogs: watch::Receiver<Vec<Backlog>>,
) {
    let (mut tasks, leased_ms) = (JoinSet::new(), now_ms());
    let mut running: HashMap<Destination, AbortHandle> = HashMap::new();
    loop {
        running.retain(|_, task| !task.is_finished());
        let current = backlogs.borrow_and_update().clone();
        for Backlog { destination, entries, .. } in current {
            let is_wanted = entries > 0 && !running.contains_key(&destination) && !shared.stop.is_cancelled();
            let Some(link) = shared.link(&destination.target, &bucket.name).filter(|_| is_wanted) else { continue };
            let route = Route {
                shared: shared.clone(),
                group,
                bucket: bucket.clone(),
                destination: destination.clone(),
                link: link.clone(),
                lease: lease.clone(),
                leased_ms,
                expected_owner: None,
            };
            running.insert(destination, tasks.spawn(hold::run(route, backlogs.clone())));
        }
        loop {
            tokio::select! {
                ended = tasks.join_next() => if ended.is_none() { return },
                Ok(()) = backlogs.changed() => break,
            }
        }
    }
}
