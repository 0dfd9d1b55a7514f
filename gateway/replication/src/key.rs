//! Sends the queue entries of one object key, in order, and reports each result.

use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationEntry, SendOutcome, SendReport};
use cairn_storage_base::types::ClusterLevel;

use crate::entry::send_entry;
use crate::failure::ReplicationFailure;
use crate::route::ReplicationRoute;
use crate::source::fetch_is_version_deleted;
use crate::upload::WrittenCopy;

/// The result of sending the entries of one key.
#[derive(Default)]
pub(crate) struct KeySendResult {
    /// The entries that created a version or delete marker at the destination.
    pub(crate) written: Vec<(ReplicationEntry, WrittenCopy)>,
    /// The cause of the last refusal. A refused entry has left the queue.
    pub(crate) refused: Option<ReplicationFailure>,
    /// The last entry that failed and stays queued.
    pub(crate) failed: Option<(ReplicationEntry, ReplicationFailure)>,
}

/// Sends `entries` until one fails that later ones must not overtake. Each result is committed before the next entry is
/// sent, so that a crash repeats only the key's latest request.
pub(crate) async fn send_key_entries(route: &ReplicationRoute, entries: Vec<ReplicationEntry>) -> KeySendResult {
    let mut result = KeySendResult::default();
    for entry in entries.into_iter().take_while(|_| !route.context.shutdown.is_cancelled()) {
        if let Err(failure) = send_entry_and_commit_outcome(route, &entry, &mut result).await {
            let ends_key = entry.change != ReplicationChange::Metadata || failure.suggests_outage();
            result.failed = Some((entry, failure));
            if ends_key {
                break;
            }
        }
    }
    result
}

async fn send_entry_and_commit_outcome(
    route: &ReplicationRoute,
    entry: &ReplicationEntry,
    result: &mut KeySendResult,
) -> Result<(), ReplicationFailure> {
    let report = |sent| route.lease.commit_report(SendReport { id: entry.id.clone(), revision: entry.revision, sent });
    let increment_counter =
        |name: &'static str| metrics::counter!(name, "target" => route.destination.target.clone()).increment(1);
    let can_refuse = route.context.client.level() >= ClusterLevel::V5;
    let attempt = (route.bucket.id, &entry.id, entry.revision);
    if !can_refuse
        && entry.failed
        && route.link.postponed.contains(attempt)
        && !fetch_is_version_deleted(route, &entry.id).await
    {
        return Err(ReplicationFailure::Postponed);
    }
    let mut sent = Box::pin(send_entry(route, entry)).await;
    if sent.as_ref().is_err_and(ReplicationFailure::is_wrong_region) {
        sent = Box::pin(send_entry(route, entry)).await;
    }
    if let Ok((_, Some(written))) = &sent {
        result.written.push((entry.clone(), written.clone()));
    }
    let (failure, remote_version, has_content) = match sent {
        Ok((_, Some(WrittenCopy { shortfall: Some(cause), version, .. }))) => {
            (ReplicationFailure::Unsupported(cause), version, true)
        }
        Ok((sent, _)) => {
            if sent != SendOutcome::Gone {
                increment_counter("cairn_replication_sent_total");
            }
            return report(sent).await;
        }
        Err(ReplicationFailure::LeaseLost) => return Err(ReplicationFailure::LeaseLost),
        Err(failure) => (failure, entry.remote_version.clone(), entry.change == ReplicationChange::Metadata),
    };
    increment_counter("cairn_replication_failures_total");
    if failure.is_permanent() {
        if can_refuse {
            result.refused = Some(failure);
            return report(SendOutcome::Refused { remote_version, has_content }).await;
        }
        route.link.postponed.insert_unless_full(attempt);
    }
    if !entry.failed {
        report(SendOutcome::Failed).await?;
    }
    Err(failure)
}
