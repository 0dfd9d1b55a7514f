//! Sends one queue entry: a version, a delete marker, or a change of tags or lock.

use cairn_gateway_remote::RemoteRequest;
use cairn_storage_api::meta::lineage::{Lineage, SiteId};
use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationEntry, SendOutcome};
use cairn_storage_base::types::VersionId;
use http::Method;

use crate::deliver::upload_and_verify_copy;
use crate::failure::ReplicationFailure;
use crate::lookup::{self, CopyLookup};
use crate::route::ReplicationRoute;
use crate::source::{QueuedVersionSummary, SourceVersion, fetch_is_version_deleted};
use crate::upload::WrittenCopy;
use crate::{metadata, preflight};

/// Sends one entry. Returns the result to report, and what the destination created, if anything.
pub(crate) async fn send_entry(
    route: &ReplicationRoute,
    entry: &ReplicationEntry,
) -> Result<(SendOutcome, Option<WrittenCopy>), ReplicationFailure> {
    let result = replicate_version_or_metadata(route, entry).await;
    if matches!(result, Err(ReplicationFailure::Source(_))) && fetch_is_version_deleted(route, &entry.id).await {
        return Ok((SendOutcome::Gone, None));
    }
    result
}

async fn replicate_version_or_metadata(
    route: &ReplicationRoute,
    entry: &ReplicationEntry,
) -> Result<(SendOutcome, Option<WrittenCopy>), ReplicationFailure> {
    let source = SourceVersion::authorize_and_open(route, &entry.id).await?;
    let Some(summary) = source.load_summary().await? else { return Ok((SendOutcome::Gone, None)) };
    preflight::probe_target_preserves_odd_key(route, source.key()).await?;
    match lookup::probe_copy_and_record_site(route, entry, summary.lineage.as_ref()).await? {
        CopyLookup::Present(copy) => {
            if !summary.is_marker {
                metadata::merge_copy_metadata(route, &source, &source.load_object_metadata().await?, &copy).await?;
            }
            return Ok((SendOutcome::Done { remote_version: copy.version }, None));
        }
        CopyLookup::Absent(site) if probe_deleted_at_destination(route, &source, entry, &summary, site).await? => {
            if source.fetch_is_current().await? {
                return Err(ReplicationFailure::unsupported(
                    "the version was written at the target, and permanently deleted there",
                ));
            }
            return Ok((SendOutcome::Done { remote_version: None }, None));
        }
        CopyLookup::Unknown if entry.change == ReplicationChange::Metadata => {
            let remote_version = entry.remote_version.clone();
            // Without an id, the destination's current version would be changed, and a replica was never sent there.
            if !summary.is_marker && (remote_version.is_some() || !summary.is_replica) {
                metadata::overwrite_copy_metadata(
                    route,
                    &source,
                    &source.load_object_metadata().await?,
                    remote_version.as_deref(),
                )
                .await?;
            }
            return Ok((SendOutcome::Done { remote_version }, None));
        }
        CopyLookup::Absent(_) | CopyLookup::Unknown => {}
    }
    let written = match summary.is_marker {
        true => send_delete_marker(route, &source, entry, &summary).await?,
        false => send_object(route, &source, entry, &summary).await?,
    };
    Ok((SendOutcome::Done { remote_version: written.version.clone() }, Some(written)))
}

/// Whether the destination, which lacks a version, has deleted it on purpose. It has if it wrote the version. If it wrote
/// and deleted the key's newest version, this one is withheld too, because it would take that one's place.
async fn probe_deleted_at_destination(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    entry: &ReplicationEntry,
    summary: &QueuedVersionSummary,
    site: SiteId,
) -> Result<bool, ReplicationFailure> {
    let is_from_destination = |lineage: &Lineage| lineage.site == Some(site);
    if summary.lineage.as_ref().is_some_and(is_from_destination) {
        return Ok(true);
    }
    let newest = source.load_newest().await?.as_ref().map(Lineage::from_record).filter(is_from_destination);
    Ok(matches!(lookup::probe_copy_and_record_site(route, entry, newest.as_ref()).await?, CopyLookup::Absent(_)))
}

async fn send_object(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    entry: &ReplicationEntry,
    summary: &QueuedVersionSummary,
) -> Result<WrittenCopy, ReplicationFailure> {
    let object = source.load_object_metadata().await?;
    // The revisions must be those of the tags and lock that are sent.
    let lineage = summary.lineage.map(|_| Lineage::from_record(&object.record));
    let mut headers = object.upload_headers(entry.storage_class.as_deref())?;
    headers.extend(source.load_replica_origin_headers(entry, object.record.modified_ms, lineage).await?);
    let written = Box::pin(upload_and_verify_copy(route, source, &object, entry, headers)).await?;
    // Cairn ignores a repeat, along with any tags or lock that have changed since the version first arrived. It is
    // recognized here by its version ids, because a proxy may replace the `Server` header.
    let ignores_repeats = written.version.as_ref().is_some_and(|id| id.parse::<VersionId>().is_ok());
    let has_changed = lineage.is_none_or(|current| {
        current.tags.is_changed_since_write()
            || current.legal_hold.is_changed_since_write()
            || current.retention_changed
    });
    if ignores_repeats && has_changed && lookup::may_exist_at_destination(entry) {
        match lookup::probe_copy_and_record_site(route, entry, lineage.as_ref()).await? {
            CopyLookup::Present(copy) => metadata::merge_copy_metadata(route, source, &object, &copy).await?,
            CopyLookup::Unknown => {
                metadata::overwrite_copy_metadata(route, source, &object, written.version.as_deref()).await?
            }
            CopyLookup::Absent(_) => {}
        }
    }
    Ok(written)
}

async fn send_delete_marker(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    entry: &ReplicationEntry,
    summary: &QueuedVersionSummary,
) -> Result<WrittenCopy, ReplicationFailure> {
    let headers = source.load_replica_origin_headers(entry, summary.modified_ms, summary.lineage).await?;
    let request = RemoteRequest { headers, ..route.build_request(Method::DELETE, source.key()) };
    match route.send_once(&request, Vec::new()).await {
        Ok(response) => Ok(WrittenCopy { etag: None, ..WrittenCopy::from_headers(response.headers()) }),
        // Unlike S3, some stores refuse to delete a key that they do not have.
        Err(failure) if failure.has_code("NoSuchKey") => Ok(WrittenCopy::default()),
        Err(failure) => Err(failure),
    }
}
