//! Holds the lease on one bucket, and sends the queues of its destinations while it lasts.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_storage_api::meta::record::BucketRecord;
use cairn_storage_api::meta::replication::{ReplicationBacklog, ReplicationCommand, ReplicationDestination};
use cairn_storage_api::meta::{Command, queries};
use cairn_storage_base::types::{BucketId, GroupId, now_ms};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use crate::hold;
use crate::lease::{self, QueueLease};
use crate::route::{ReplicationRoute, SenderContext};

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionEnd {
    /// Another process holds the lease, or the bucket is unavailable.
    NotLeased,
    /// The queues are empty, or the lease was lost. It may stay reserved for this process until it expires.
    Leased,
}

/// Leases `bucket` and sends its queues until they are empty. `backlogs` lists the destinations that it may use.
pub(crate) async fn lease_bucket_and_send_queues(
    context: Arc<SenderContext>,
    group: GroupId,
    bucket: BucketId,
    backlogs: watch::Receiver<Vec<ReplicationBacklog>>,
) -> SessionEnd {
    let Ok(Some((record, _))) = context.client.read(group, queries::Bucket { bucket }).await else {
        return SessionEnd::NotLeased;
    };
    let client = &context.client;
    let holder_id = context.holder_id;
    let submit_renewal = move |reports| async move {
        let command = Command::Replication(Box::new(ReplicationCommand::Serve { bucket, server: holder_id, reports }));
        client.submit(group, command).await.map(|result| result.map(drop))
    };
    let Some((lease, renewer)) = lease::acquire_lease(submit_renewal).await else { return SessionEnd::NotLeased };
    tokio::select! {
        biased;
        // Dropping the other branch aborts every transfer, which closes its connection.
        () = renewer.run() => {
            tracing::info!(bucket = record.name, "lost the lease on a replication queue; stopped sending it");
        }
        () = send_queues(&context, group, &record, &lease, backlogs) => {}
    }
    SessionEnd::Leased
}

/// Runs a task for each destination that has entries, until all have ended.
async fn send_queues(
    context: &Arc<SenderContext>,
    group: GroupId,
    bucket: &BucketRecord,
    lease: &QueueLease,
    mut backlogs: watch::Receiver<Vec<ReplicationBacklog>>,
) {
    let mut tasks = JoinSet::new();
    let leased_ms = now_ms();
    let mut running: HashMap<ReplicationDestination, AbortHandle> = HashMap::new();
    loop {
        running.retain(|_, task| !task.is_finished());
        let current = backlogs.borrow_and_update().clone();
        for ReplicationBacklog { destination, entries, .. } in current {
            let needs_task = entries > 0 && !running.contains_key(&destination) && !context.shutdown.is_cancelled();
            let Some(link) = context.allowed_link(&destination.target, &bucket.name).filter(|_| needs_task) else {
                continue;
            };
            let route = ReplicationRoute {
                context: context.clone(),
                group,
                bucket: bucket.clone(),
                destination: destination.clone(),
                link: link.clone(),
                lease: lease.clone(),
                leased_ms,
                expected_owner: None,
            };
            running.insert(destination, tasks.spawn(hold::send_when_approved(route, backlogs.clone())));
        }
        loop {
            tokio::select! {
                ended = tasks.join_next() => if ended.is_none() { return },
                Ok(()) = backlogs.changed() => break,
            }
        }
    }
}
