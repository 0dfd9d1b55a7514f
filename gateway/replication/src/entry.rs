//! Sends the queue entries of one object key, in order, and reports each result.

use cairn_gateway_remote::{S3Request, has_dot_segment};
use cairn_storage_api::meta::replication::{Change, Entry, Report, Sent};
use cairn_storage_base::types::{UnixMillis, VersionId};
use http::Method;

use crate::failure::Failure;
use crate::metadata;
use crate::route::Route;
use crate::source::{Object, STORAGE_CLASS, Source, Stored, is_gone};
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
    let result = read_and_send(route, entry).await;
    if matches!(result, Err(Failure::Source(_))) && is_gone(route, &entry.id).await {
        return Ok((Sent::Gone, None));
    }
    result
}

async fn read_and_send(route: &Route, entry: &Entry) -> Result<(Sent, Option<Written>), Failure> {
    let source = Source::open(route, &entry.id).await?;
    let stored = source.stored().await?;
    if has_dot_segment(source.key()) && !matches!(stored, Stored::Nothing) {
        route.probe().await?;
    }
    let written = match stored {
        Stored::Nothing => return Ok((Sent::Gone, None)),
        Stored::Marker { modified_ms } => send_marker(route, &source, modified_ms).await?,
        Stored::Object if entry.change == Change::Metadata => {
            let remote_version = entry.remote_version.clone();
            metadata::update(route, &source, &source.object().await?, remote_version.as_deref()).await?;
            return Ok((Sent::Done { remote_version }, None));
        }
        Stored::Object => {
            let object = source.object().await?;
            let written = send_version(route, &source, &object, entry.storage_class.as_deref()).await?;
            // Cairn ignores a repeat, along with any tags or lock that have changed since the first attempt. It is
            // recognized here by its version ids, because a proxy may replace the `Server` header.
            let may_be_repeat = entry.failed || entry.queued_ms < route.leased_ms;
            let ignores_repeats = written.version.as_ref().is_some_and(|id| id.parse::<VersionId>().is_ok());
            if ignores_repeats && may_be_repeat && entry.revision != entry.id.version {
                metadata::update(route, &source, &object, written.version.as_deref()).await?;
            }
            written
        }
    };
    Ok((Sent::Done { remote_version: written.version.clone() }, Some(written)))
}

async fn send_marker(route: &Route, source: &Source<'_>, modified_ms: UnixMillis) -> Result<Written, Failure> {
    let headers = source.origin_headers(modified_ms)?;
    let request = S3Request { headers, ..route.request(Method::DELETE, source.key()) };
    match route.send(&request, Vec::new()).await {
        Ok(response) => Ok(Written { etag: None, ..Written::of(response.headers()) }),
        // Unlike S3, some stores refuse to delete a key that they do not have.
        Err(failure) if failure.has_code("NoSuchKey") => Ok(Written { version: None, etag: None, is_cairn: false }),
        Err(failure) => Err(failure),
    }
}

/// Uploads a version. `class` is the rule's storage class. Without one the version keeps its own, if the target has it.
async fn send_version(
    route: &Route,
    source: &Source<'_>,
    object: &Object,
    class: Option<&str>,
) -> Result<Written, Failure> {
    let mut headers = object.headers(class)?;
    headers.extend(source.origin_headers(object.record.modified_ms)?);
    let result = Box::pin(upload(route, source, object, headers.clone())).await;
    let may_lack_class =
        |failure: &Failure| failure.has_code("InvalidStorageClass") || failure.has_code("NotImplemented");
    if class.is_none() && result.as_ref().is_err_and(may_lack_class) && headers.remove(STORAGE_CLASS).is_some() {
        return Box::pin(upload(route, source, object, headers)).await;
    }
    result
}
