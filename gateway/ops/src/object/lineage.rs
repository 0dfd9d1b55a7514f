//! Shows the lineage of versions to the sites and tools that copy or compare them.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::stored_parts::StoredParts;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lineage::{
    self, LINEAGE_ELEMENT, LINEAGE_HEADER, READ_LINEAGE_HEADER, RETENTION_ELEMENT, SITE_HEADER,
};
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::lineage::{LabelRevision, Lineage, SiteId};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{ETag, VersionLabel, VersionLock, VersionRecord};
use cairn_storage_base::types::ClusterLevel;
use http::{HeaderMap, Response};

use super::replica::REPLICATE_OBJECT;
use super::{disclosure, version};

/// Whether the bucket orders versions by their stamps.
pub(crate) fn orders_by_lineage(access: &BucketAccess) -> bool {
    access.gateway().cluster_level() >= ClusterLevel::V5 && !access.is_history_view()
}

/// Whether the response to a request with these headers includes lineages.
pub(crate) fn should_include_lineage(access: &BucketAccess, request_headers: &HeaderMap) -> bool {
    request_headers.contains_key(READ_LINEAGE_HEADER) && orders_by_lineage(access)
}

/// Returns a version's lineage. Its revisions would confirm a guess of the tags and reveal the legal hold, so they are
/// left out unless the caller may read those or replicate the version.
fn redacted_lineage(access: &BucketAccess, site: SiteId, key: &str, record: &VersionRecord) -> Lineage {
    let full_lineage = Lineage::from_record(record).with_default_site(site);
    let is_allowed = |action| access.is_allowed_on_version(action, key, record);
    let visible_revision = |label, action, revision| match record.attributes.label(label) {
        Some(_) if !is_allowed(REPLICATE_OBJECT) && !is_allowed(action) => LabelRevision::default(),
        _ => revision,
    };
    Lineage {
        tags: visible_revision(VersionLabel::Tags, "s3:GetObjectVersionTagging", full_lineage.tags),
        legal_hold: visible_revision(VersionLabel::Lock, "s3:GetObjectLegalHold", full_lineage.legal_hold),
        ..full_lineage
    }
}

/// Adds the site id and a version's lineage to a response, if they are requested.
pub(super) fn insert_lineage_if_requested(
    access: &BucketAccess,
    request_headers: &HeaderMap,
    record: &VersionRecord,
    response: &mut HeaderMap,
) {
    if should_include_lineage(access, request_headers) {
        let site = access.site_id();
        lineage::insert_header(response, SITE_HEADER, site);
        lineage::insert_header(response, LINEAGE_HEADER, redacted_lineage(access, site, access.key(), record));
    }
}

/// Returns the ETag that follows from the MD5s computed when the version's parts were uploaded, if those are kept.
pub(crate) async fn query_content_etag(access: &BucketAccess, record: &VersionRecord) -> Result<Option<ETag>, S3Error> {
    let client = access.gateway().client(access.authorized_pass());
    match StoredParts::load(client, &access.loaded_bucket().entry, access.key(), record.version).await? {
        Some(parts) if parts.record.body == record.body => parts.query_uploaded_etag().await,
        _ => Ok(None),
    }
}

/// Adds a version's lineage and retention to its entry in a listing.
pub(crate) fn write_lineage_and_retention(
    document: &mut XmlDocument,
    access: &BucketAccess,
    site: SiteId,
    key: &str,
    record: &VersionRecord,
) {
    document.display_element(LINEAGE_ELEMENT, redacted_lineage(access, site, key, record));
    if let Some(retention) = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock)).retention
        && access.is_allowed_on_version("s3:GetObjectRetention", key, record)
    {
        document.text_element(RETENTION_ELEMENT, &lineage::format_retention(retention));
    }
}

/// Handles a HeadObject with [`lineage::FIND_COPY_HEADER`].
pub(super) async fn handle_find_copy(access: &BucketAccess, target_lineage: Lineage) -> HandlerResult {
    access.authorize_extra_action_on(REPLICATE_OBJECT, access.key()).await?;
    let (_, matching_version) = access
        .query_bucket_group(|bucket| queries::FindCopy {
            bucket,
            key: access.key().to_owned(),
            lineage: target_lineage,
        })
        .await?;
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    let site = access.site_id();
    lineage::insert_header(headers, SITE_HEADER, site);
    if let Some(record) = matching_version {
        version::insert_version_id_if_versioned(headers, &access.loaded_bucket(), &record);
        lineage::insert_header(headers, LINEAGE_HEADER, Lineage::from_record(&record).with_default_site(site));
        lock::insert_lock_headers(headers, record.attributes.label(VersionLabel::Lock));
        disclosure::redact_lock_headers(access, &record, headers);
    }
    Ok(response)
}
