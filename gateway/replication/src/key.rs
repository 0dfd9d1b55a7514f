//! Sends the queue entries of one object key, in order, and reports each result.

use cairn_storage_api::meta::replication::{Change, Entry, Report, Sent};
use cairn_storage_base::types::Level;

use crate::entry::send;
use crate::failure::Failure;
use crate::route::Route;
use crate::source::is_gone;
use crate::upload::Written;

/// The result of sending the entries of one key.
#[derive(Default)]
pub(crate) struct KeyResult {
    /// The entries that created a version or delete marker at the destination.
    pub(crate) written: Vec<(Entry, Written)>,
    /// The cause of the last refusal. A refused entry has left the queue.
    pub(crate) refused: Option<Failure>,
    /// The last entry that failed and stays queued.
    pub(crate) failed: Option<(Entry, Failure)>,
}

/// Sends `entries` until one fails that later ones must not overtake. Each result is committed before the next entry is
/// sent, so that a crash repeats only the key's latest request.
pub(crate) async fn send_key(route: &Route, entries: Vec<Entry>) -> KeyResult {
    let mut result = KeyResult::default();
    for entry in entries.into_iter().take_while(|_| !route.shared.stop.is_cancelled()) {
        if let Err(failure) = send_and_report(route, &entry, &mut result).await {
            let ends_key = entry.change != Change::Metadata || failure.suggests_outage();
            result.failed = Some((entry, failure));
            if ends_key {
                break;
            }
        }
    }
    result
}

async fn send_and_report(route: &Route, entry: &Entry, result: &mut KeyResult) -> Result<(), Failure> {
    let report = |sent| route.lease.report(Report { id: entry.id.clone(), revision: entry.revision, sent });
    let count = |name: &'static str| metrics::counter!(name, "target" => route.destination.target.clone()).increment(1);
    let can_refuse = route.shared.client.level() >= Level::V5;
    let attempt = (route.bucket.id, &entry.id, entry.revision);
    if !can_refuse && entry.failed && route.link.postponed.contains(attempt) && !is_gone(route, &entry.id).await {
        return Err(Failure::Postponed);
    }
    let mut sent = Box::pin(send(route, entry)).await;
    if sent.as_ref().is_err_and(Failure::is_wrong_region) {
        sent = Box::pin(send(route, entry)).await;
    }
    if let Ok((_, Some(written))) = &sent {
        result.written.push((entry.clone(), written.clone()));
    }
    let (failure, remote_version, has_content) = match sent {
        Ok((_, Some(Written { shortfall: Some(cause), version, .. }))) => (Failure::Unsupported(cause), version, true),
        Ok((sent, _)) => {
            if sent != Sent::Gone {
                count("cairn_replication_sent_total");
            }
            return report(sent).await;
        }
        Err(Failure::LeaseLost) => return Err(Failure::LeaseLost),
        Err(failure) => (failure, entry.remote_version.clone(), entry.change == Change::Metadata),
    };
    count("cairn_replication_failures_total");
    if failure.is_permanent() {
        if can_refuse {
            result.refused = Some(failure);
            return report(Sent::Refused { remote_version, has_content }).await;
        }
        route.link.postponed.insert(attempt);
    }
    if !entry.failed {
        report(Sent::Failed).await?;
    }
    Err(failure)
}
