//! Sends one queue entry: a version, a delete marker, or a change of tags or lock.

use cairn_gateway_remote::S3Request;
use cairn_storage_api::meta::lineage::{Lineage, SiteId};
use cairn_storage_api::meta::replication::{Change, Entry, Sent};
use cairn_storage_base::types::VersionId;
use http::Method;

use crate::deliver::deliver;
use crate::failure::Failure;
use crate::lookup::{self, Found};
use crate::route::Route;
use crate::source::{Source, Stored, is_gone};
use crate::upload::Written;
use crate::{metadata, preflight};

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
    let Some(stored) = source.stored().await? else { return Ok((Sent::Gone, None)) };
    preflight::check_key(route, source.key()).await?;
    match lookup::find(route, entry, stored.lineage.as_ref()).await? {
        Found::Copy(copy) => {
            if !stored.is_marker {
                metadata::merge(route, &source, &source.object().await?, &copy).await?;
            }
            return Ok((Sent::Done { remote_version: copy.version }, None));
        }
        Found::Absent(site) if is_deleted_there(route, &source, entry, (&stored, site)).await? => {
            if source.is_current().await? {
                return Err(Failure::unsupported(
                    "the version was written at the target, and permanently deleted there",
                ));
            }
            return Ok((Sent::Done { remote_version: None }, None));
        }
        Found::Unknown if entry.change == Change::Metadata => {
            let remote_version = entry.remote_version.clone();
            // Without an id, the destination's current version would be changed, and a replica was never sent there.
            if !stored.is_marker && (remote_version.is_some() || !stored.is_replica) {
                metadata::update(route, &source, &source.object().await?, remote_version.as_deref()).await?;
            }
            return Ok((Sent::Done { remote_version }, None));
        }
        Found::Absent(_) | Found::Unknown => {}
    }
    let written = match stored.is_marker {
        true => send_marker(route, &source, entry, &stored).await?,
        false => send_object(route, &source, entry, &stored).await?,
    };
    Ok((Sent::Done { remote_version: written.version.clone() }, Some(written)))
}

/// Whether the destination, which lacks a version, has deleted it on purpose. It has if it wrote the version. If it wrote
/// and deleted the key's newest version, this one is withheld too, because it would take that one's place.
async fn is_deleted_there(
    route: &Route,
    source: &Source<'_>,
    entry: &Entry,
    (stored, site): (&Stored, SiteId),
) -> Result<bool, Failure> {
    let is_theirs = |own: &Lineage| own.site == Some(site);
    if stored.lineage.as_ref().is_some_and(is_theirs) {
        return Ok(true);
    }
    let newest = source.newest().await?.as_ref().map(Lineage::of).filter(is_theirs);
    Ok(matches!(lookup::find(route, entry, newest.as_ref()).await?, Found::Absent(_)))
}

async fn send_object(route: &Route, source: &Source<'_>, entry: &Entry, stored: &Stored) -> Result<Written, Failure> {
    let object = source.object().await?;
    // The revisions must be those of the tags and lock that are sent.
    let lineage = stored.lineage.map(|_| Lineage::of(&object.record));
    let mut headers = object.headers(entry.storage_class.as_deref())?;
    headers.extend(source.origin_headers(entry, object.record.modified_ms, lineage).await?);
    let written = Box::pin(deliver(route, source, &object, entry, headers)).await?;
    // Cairn ignores a repeat, along with any tags or lock that have changed since the version first arrived. It is
    // recognized here by its version ids, because a proxy may replace the `Server` header.
    let ignores_repeats = written.version.as_ref().is_some_and(|id| id.parse::<VersionId>().is_ok());
    let has_changed =
        lineage.is_none_or(|own| own.tags.is_change() || own.legal_hold.is_change() || own.retention_changed);
    if ignores_repeats && has_changed && lookup::may_be_there(entry) {
        match lookup::find(route, entry, lineage.as_ref()).await? {
            Found::Copy(copy) => metadata::merge(route, source, &object, &copy).await?,
            Found::Unknown => metadata::update(route, source, &object, written.version.as_deref()).await?,
            Found::Absent(_) => {}
        }
    }
    Ok(written)
}

async fn send_marker(route: &Route, source: &Source<'_>, entry: &Entry, stored: &Stored) -> Result<Written, Failure> {
    let headers = source.origin_headers(entry, stored.modified_ms, stored.lineage).await?;
    let request = S3Request { headers, ..route.request(Method::DELETE, source.key()) };
    match route.send(&request, Vec::new()).await {
        Ok(response) => Ok(Written { etag: None, ..Written::of(response.headers()) }),
        // Unlike S3, some stores refuse to delete a key that they do not have.
        Err(failure) if failure.has_code("NoSuchKey") => Ok(Written::default()),
        Err(failure) => Err(failure),
    }
}
