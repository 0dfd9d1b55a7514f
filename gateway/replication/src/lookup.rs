//! Finds the copy of a version at a destination that orders versions by their stamps.

use cairn_gateway_protocol::lineage::{self, FIND_COPY_HEADER, LINEAGE_HEADER};
use cairn_gateway_protocol::lock::RequestedLock;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::lineage::{Lineage, SiteId};
use cairn_storage_api::meta::record::Retention;
use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationCommand, ReplicationEntry};
use http::{Method, StatusCode};

use crate::failure::ReplicationFailure;
use crate::route::{ReplicationRoute, header_text};

/// A version at the destination.
pub(crate) struct RemoteCopy {
    pub(crate) version: Option<String>,
    pub(crate) lineage: Lineage,
    pub(crate) retention: Option<Retention>,
}

pub(crate) enum CopyLookup {
    Present(RemoteCopy),
    /// The destination has this site id, and lacks the version.
    Absent(SiteId),
    /// The destination orders versions by arrival, or was not queried.
    Unknown,
}

/// Whether the destination may have an entry's version from before it was queued, or with older metadata.
pub(crate) fn may_exist_at_destination(entry: &ReplicationEntry) -> bool {
    entry.revision != entry.id.version || entry.change == ReplicationChange::Metadata
}

/// Looks for the copy of an entry's version. For a new write that is done only now and then, to learn the site id.
pub(crate) async fn probe_copy_and_record_site(
    route: &ReplicationRoute,
    entry: &ReplicationEntry,
    source_lineage: Option<&Lineage>,
) -> Result<CopyLookup, ReplicationFailure> {
    let Some(source_lineage) = source_lineage else { return Ok(CopyLookup::Unknown) };
    let recent = &route.link.known_quirks;
    let queue_id = (FIND_COPY_HEADER, route.bucket.id, &route.destination.bucket);
    if source_lineage.site.is_none() && !may_exist_at_destination(entry) && recent.contains(queue_id) {
        return Ok(CopyLookup::Unknown);
    }
    let mut request = route.build_request(Method::HEAD, &entry.id.key);
    lineage::insert_header(
        &mut request.headers,
        FIND_COPY_HEADER,
        source_lineage.with_default_site(route.source_site()),
    );
    let headers = match route.send_once(&request, Vec::new()).await {
        Ok(response) => response.headers().clone(),
        Err(failure) if failure.is_transient() || matches!(failure, ReplicationFailure::LeaseLost) => {
            return Err(failure);
        }
        // Keys that may only write are enough for a whole version, whose upload reports any other cause in full.
        Err(_) if entry.change != ReplicationChange::Metadata => http::HeaderMap::new(),
        Err(failure) => {
            route.probe_bucket().await?;
            let is_expected = failure.has_status(StatusCode::NOT_FOUND) || !route.link.store.is_cairn();
            return if is_expected { Ok(CopyLookup::Unknown) } else { Err(failure) };
        }
    };
    recent.insert_unless_full(queue_id);
    let Some(site) = lineage::parse_site_id(&headers) else { return Ok(CopyLookup::Unknown) };
    if !recent.contains((queue_id, site)) {
        let observe =
            ReplicationCommand::Observe { bucket: route.bucket.id, destination: route.destination.clone(), site };
        if route.context.client.submit(route.group, Command::Replication(Box::new(observe))).await.is_ok() {
            recent.insert_unless_full((queue_id, site));
        }
    }
    let Some(lineage) = lineage::parse_lineage_header(&headers, LINEAGE_HEADER)? else {
        return Ok(CopyLookup::Absent(site));
    };
    let retention = RequestedLock::from_headers(&headers, 0).unwrap_or_default().retention;
    Ok(CopyLookup::Present(RemoteCopy { version: header_text(&headers, "x-amz-version-id"), lineage, retention }))
}
