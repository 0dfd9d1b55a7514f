//! Updates the tags and lock of a version that the destination already has.

use cairn_gateway_protocol::lineage;
use cairn_gateway_protocol::lock::{self, RequestedLock};
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::{XmlDocument, tagging_to_xml};
use cairn_gateway_remote::{RemoteRequest, content_md5_headers};
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::Retention;
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Method, StatusCode};

use crate::applied;
use crate::failure::ReplicationFailure;
use crate::lookup::RemoteCopy;
use crate::route::{CopyId, ReplicationRoute, header_text};
use crate::source::{SourceObject, SourceVersion};

/// Gives the copy of `object` its tags, legal hold and retention. `version` is the copy's id, if the destination
/// returned one. Does nothing if the copy is no longer there.
pub(crate) async fn overwrite_copy_metadata(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    object: &SourceObject,
    version: Option<&str>,
) -> Result<(), ReplicationFailure> {
    // Without an id, only the destination's current version can be addressed.
    if version.is_none() && !source.fetch_is_current().await? {
        return Ok(());
    }
    let key = source.key();
    let Some(copy) = route.head_at_destination(key, version).await? else { return Ok(()) };
    if version.is_none() && header_text(&copy, "content-length") != Some(object.record.size.to_string()) {
        return Ok(());
    }
    let copy_lock = RequestedLock::from_headers(&copy, 0).unwrap_or_default();
    let updater = CopyUpdater { route, copy_id: (key, version), lineage: None };
    // The lock is sent even if the tags fail: some stores have Object Lock and no tags.
    let tags_result = updater.put_or_delete_tags(&object.tags).await;
    if let Some(hold) = object.lock.legal_hold.filter(|hold| Some(*hold) != copy_lock.legal_hold) {
        updater.put_legal_hold(hold).await?;
    }
    updater.strengthen_retention(object.lock.retention, copy_lock.retention).await?;
    tags_result?;
    applied::verify_updated_copy(route, (key, version), object).await
}

/// Sends those parts of `object`'s metadata that are later than the copy's. The destination checks that again.
pub(crate) async fn merge_copy_metadata(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    object: &SourceObject,
    copy: &RemoteCopy,
) -> Result<(), ReplicationFailure> {
    let source_lineage = Lineage::from_record(&object.record);
    let updater = CopyUpdater {
        route,
        copy_id: (source.key(), copy.version.as_deref()),
        lineage: Some(source_lineage.with_default_site(route.source_site())),
    };
    if source_lineage.tags.supersedes(copy.lineage.tags) {
        updater.put_or_delete_tags(&object.tags).await?;
    }
    if source_lineage.legal_hold.supersedes(copy.lineage.legal_hold) {
        updater.put_legal_hold(object.lock.legal_hold == Some(true)).await?;
    }
    updater.strengthen_retention(source_lineage.shared_retention(object.lock.retention), copy.retention).await
}

/// The requests that change one copy. `lineage` dates the changes.
struct CopyUpdater<'a> {
    route: &'a ReplicationRoute,
    copy_id: CopyId<'a>,
    lineage: Option<Lineage>,
}

impl<'a> CopyUpdater<'a> {
    async fn put_or_delete_tags(&self, tags: &TagSet) -> Result<(), ReplicationFailure> {
        if !tags.is_empty() {
            return self.put_document(self.build_request(Method::PUT, "tagging"), tagging_to_xml(tags)).await;
        }
        let deleted = self.route.send_once(&self.build_request(Method::DELETE, "tagging"), Vec::new()).await.map(drop);
        deleted.or_else(|failure| if failure.has_status(StatusCode::NOT_IMPLEMENTED) { Ok(()) } else { Err(failure) })
    }

    async fn put_legal_hold(&self, is_on: bool) -> Result<(), ReplicationFailure> {
        let mut document = XmlDocument::new("LegalHold");
        document.unescaped_element("Status", lock::legal_hold_name(is_on));
        self.put_document(self.build_request(Method::PUT, "legal-hold"), document).await
    }

    async fn strengthen_retention(
        &self,
        requested: Option<Retention>,
        copy_retention: Option<Retention>,
    ) -> Result<(), ReplicationFailure> {
        let in_force = copy_retention.filter(|current| current.until_ms > now_ms());
        let Some(retention) = requested.and_then(|requested| requested.strictest_if_copy_is_weaker(in_force)) else {
            return Ok(());
        };
        let mut document = XmlDocument::new("Retention");
        document.unescaped_element("Mode", lock::lock_mode_name(retention.mode));
        document.text_element("RetainUntilDate", &lock::format_retain_until(retention.until_ms));
        let mut request = self.build_request(Method::PUT, "retention");
        // S3 requires this header even to change from governance to compliance.
        if in_force.is_some_and(|current| current.mode != retention.mode) {
            request.headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        }
        self.put_document(request, document).await
    }

    fn build_request(&self, method: Method, subresource: &'a str) -> RemoteRequest<'a> {
        let mut request = self.route.subresource_request(method, self.copy_id, subresource);
        if let Some(source_lineage) = self.lineage {
            lineage::insert_header(&mut request.headers, lineage::LINEAGE_HEADER, source_lineage);
        }
        request
    }

    async fn put_document(
        &self,
        mut request: RemoteRequest<'_>,
        document: XmlDocument,
    ) -> Result<(), ReplicationFailure> {
        let body = document.finish().into_bytes();
        request.headers.extend(content_md5_headers(&body)?);
        self.route.send_once(&request, body).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::meta::record::LockMode;

    use super::*;

    #[test]
    fn a_retention_is_only_ever_made_longer_or_stricter() {
        let governance = |seconds: u64| Some(Retention { mode: LockMode::Governance, until_ms: seconds * 1000 });
        let compliance = |seconds: u64| Some(Retention { mode: LockMode::Compliance, until_ms: seconds * 1000 });
        for (copy_retention, requested, sent) in [
            (None, governance(1), governance(1)),
            (governance(2), governance(2), None),
            (governance(2), governance(1), None),
            (compliance(2), governance(2), None),
            (compliance(1), compliance(2), compliance(2)),
            (compliance(1), governance(2), compliance(2)),
            (governance(2), compliance(1), compliance(2)),
        ] {
            assert_eq!(
                requested.unwrap().strictest_if_copy_is_weaker(copy_retention),
                sent,
                "{copy_retention:?} {requested:?}"
            );
        }
    }
}
