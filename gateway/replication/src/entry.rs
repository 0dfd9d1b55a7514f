//! Sends the queue entries of one object key, in order, and reports each result.

use cairn_gateway_remote::S3Request;
use cairn_storage_api::meta::replication::{Change, Entry, Report, Sent};
use http::Method;

use crate::failure::Failure;
use crate::metadata;
use crate::route::Route;
use crate::source::{Source, Stored};
use crate::upload::{Written, upload};

/// The result of sending the entries of one key.
#[derive(Default)]
pub(crate) struct KeyResult {
    /// The entries that created a version or delete marker at the destination.
    pub(crate) written: Vec<(Entry, Written)>,
    /// The entry that failed, if any. The later ones were not tried.
    pub(crate) failed: Option<(Entry, Failure)>,
}

/// Sends `entries` until one fails. Each result is committed before the next entry is sent, so that a crash repeats
/// only the key's latest request.
pub(crate) async fn send_key(route: &Route, entries: Vec<Entry>) -> KeyResult {
    let mut result = KeyResult::default();
    for entry in entries.into_iter().take_while(|_| !route.shared.stop.is_cancelled()) {
        match send_and_report(route, &entry).await {
            Ok(written) => result.written.extend(written.map(|written| (entry, written))),
            Err(failure) => return KeyResult { failed: Some((entry, failure)), ..result },
        }
    }
    result
}

async fn send_and_report(route: &Route, entry: &Entry) -> Result<Option<Written>, Failure> {
    let report = |sent| route.lease.report(Report { id: entry.id.clone(), revision: entry.revision, sent });
    let count = |name: &'static str| metrics::counter!(name, "target" => route.destination.target.clone()).increment(1);
    let mut result = Box::pin(send(route, entry)).await;
    if result.as_ref().is_err_and(Failure::is_wrong_region) {
        result = Box::pin(send(route, entry)).await;
    }
    match result {
        Ok((sent, written)) => {
            if sent != Sent::Gone {
                count("cairn_replication_sent_total");
            }
            report(sent).await.map(|()| written)
        }
        Err(Failure::LeaseLost) => Err(Failure::LeaseLost),
        Err(failure) => {
            count("cairn_replication_failures_total");
            if !entry.failed {
                report(Sent::Failed).await?;
            }
            Err(failure)
        }
    }
}

/// Sends one entry. Returns the result to report, and what the destination created, if anything.
pub(crate) async fn send(route: &Route, entry: &Entry) -> Result<(Sent, Option<Written>), Failure> {
    let source = Source::open(route, &entry.id).await?;
    let written = match source.stored().await? {
        Stored::Nothing => return Ok((Sent::Gone, None)),
        Stored::Marker { modified_ms } => {
            let headers = source.origin_headers(modified_ms)?;
            let request = S3Request { headers, ..route.request(Method::DELETE, source.key()) };
            Written { etag: None, ..Written::of(route.send(&request, Vec::new()).await?.headers()) }
        }
        Stored::Object if entry.change == Change::Metadata => {
            let remote_version = entry.remote_version.clone();
            metadata::update(route, &source, &source.object().await?, remote_version.as_deref()).await?;
            return Ok((Sent::Done { remote_version }, None));
        }
        Stored::Object => {
            let object = source.object().await?;
            let mut headers = object.headers(entry.storage_class.as_deref())?;
            headers.extend(source.origin_headers(object.record.modified_ms)?);
            let written = upload(route, &source, &object, headers).await?;
            // Cairn ignores a repeat, along with any tags or lock that have changed since the first attempt.
            let may_be_repeat = entry.failed || entry.queued_ms < route.leased_ms;
            if written.is_cairn && written.version.is_some() && may_be_repeat && entry.revision != entry.id.version {
                metadata::update(route, &source, &object, written.version.as_deref()).await?;
            }
            written
        }
    };
    Ok((Sent::Done { remote_version: written.version.clone() }, Some(written)))
}
