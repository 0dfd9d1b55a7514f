//! Finds the copy of a version at a destination that orders versions by their stamps.

use cairn_gateway_protocol::lineage::{self, FIND_COPY, LINEAGE};
use cairn_gateway_protocol::lock::Asked;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::lineage::{Lineage, SiteId};
use cairn_storage_api::meta::record::Retention;
use cairn_storage_api::meta::replication::{Change, Entry, ReplicationCommand};
use http::{Method, StatusCode};

use crate::failure::Failure;
use crate::route::{Route, header};

/// A version at the destination.
pub(crate) struct Remote {
    pub(crate) version: Option<String>,
    pub(crate) lineage: Lineage,
    pub(crate) retention: Option<Retention>,
}

pub(crate) enum Found {
    Copy(Remote),
    /// The destination has this site id, and lacks the version.
    Absent(SiteId),
    /// The destination orders versions by arrival, or was not queried.
    Unknown,
}

/// Whether the destination may have an entry's version from before it was queued, or with older metadata.
pub(crate) fn may_be_there(entry: &Entry) -> bool {
    entry.revision != entry.id.version || entry.change == Change::Metadata
}

/// Looks for the copy of an entry's version. For a new write that is done only now and then, to learn the site id.
pub(crate) async fn find(route: &Route, entry: &Entry, own: Option<&Lineage>) -> Result<Found, Failure> {
    let Some(own) = own else { return Ok(Found::Unknown) };
    let (known, queue) = (&route.link.limits, (FIND_COPY, route.bucket.id, &route.destination.bucket));
    if own.site.is_none() && !may_be_there(entry) && known.contains(queue) {
        return Ok(Found::Unknown);
    }
    let mut request = route.request(Method::HEAD, &entry.id.key);
    lineage::insert(&mut request.headers, FIND_COPY, own.at(route.site()));
    let headers = match route.send(&request, Vec::new()).await {
        Ok(response) => response.headers().clone(),
        Err(failure) if failure.is_transient() || matches!(failure, Failure::LeaseLost) => return Err(failure),
        // Keys that may only write are enough for a whole version, whose upload reports any other cause in full.
        Err(_) if entry.change != Change::Metadata => http::HeaderMap::new(),
        Err(failure) => {
            route.probe().await?;
            let is_expected = failure.has_status(StatusCode::NOT_FOUND) || !route.link.store.is_cairn();
            return if is_expected { Ok(Found::Unknown) } else { Err(failure) };
        }
    };
    known.insert(queue);
    let Some(site) = lineage::site(&headers) else { return Ok(Found::Unknown) };
    if !known.contains((queue, site)) {
        let observe =
            ReplicationCommand::Observe { bucket: route.bucket.id, destination: route.destination.clone(), site };
        if route.shared.client.submit(route.group, Command::Replication(Box::new(observe))).await.is_ok() {
            known.insert((queue, site));
        }
    }
    let Some(lineage) = lineage::from_header(&headers, LINEAGE)? else { return Ok(Found::Absent(site)) };
    let retention = Asked::from_headers(&headers, 0).unwrap_or_default().retention;
    Ok(Found::Copy(Remote { version: header(&headers, "x-amz-version-id"), lineage, retention }))
}
