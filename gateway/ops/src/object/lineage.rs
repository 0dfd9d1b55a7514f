//! Shows the lineage of versions to the sites and tools that copy or compare them.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::lineage::{self, LINEAGE, LINEAGE_ELEMENT, READ_LINEAGE, RETENTION_ELEMENT, SITE};
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::lineage::{Lineage, Revision, SiteId};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::record::{Label, Lock, VersionRecord};
use cairn_storage_base::types::Level;
use http::{HeaderMap, Response};

use super::replica::REPLICATE_OBJECT;
use super::{disclosure, version};

/// Whether the bucket orders versions by their stamps.
pub(crate) fn is_ordered(access: &Access) -> bool {
    access.gateway().level() >= Level::V5 && !access.is_view()
}

/// Whether the response to a request with these headers includes lineages.
pub(crate) fn is_requested(access: &Access, request: &HeaderMap) -> bool {
    request.contains_key(READ_LINEAGE) && is_ordered(access)
}

/// Returns a version's lineage. Its revisions would confirm a guess of the tags and reveal the legal hold, so they are
/// left out unless the caller may read those or replicate the version.
fn disclosed(access: &Access, site: SiteId, key: &str, record: &VersionRecord) -> Lineage {
    let own = Lineage::of(record).at(site);
    let may = |action| access.may_on(action, key, record);
    let shown = |label, action, revision| match record.attributes.label(label) {
        Some(_) if !may(REPLICATE_OBJECT) && !may(action) => Revision::default(),
        _ => revision,
    };
    Lineage {
        tags: shown(Label::Tags, "s3:GetObjectVersionTagging", own.tags),
        legal_hold: shown(Label::Lock, "s3:GetObjectLegalHold", own.legal_hold),
        ..own
    }
}

/// Adds the site id and a version's lineage to a response, if they are requested.
pub(super) fn insert(access: &Access, request: &HeaderMap, record: &VersionRecord, response: &mut HeaderMap) {
    if is_requested(access, request) {
        let site = access.site();
        lineage::insert(response, SITE, site);
        lineage::insert(response, LINEAGE, disclosed(access, site, access.key(), record));
    }
}

/// Adds a version's lineage and retention to its entry in a listing.
pub(crate) fn write(document: &mut Document, (access, site): (&Access, SiteId), key: &str, record: &VersionRecord) {
    document.display(LINEAGE_ELEMENT, disclosed(access, site, key, record));
    if let Some(retention) = Lock::decode(record.attributes.label(Label::Lock)).retention
        && access.may_on("s3:GetObjectRetention", key, record)
    {
        document.text(RETENTION_ELEMENT, &lineage::format_retention(retention));
    }
}

/// Handles a HeadObject with [`lineage::FIND_COPY`].
pub(super) async fn find_copy(access: &Access, wanted: Lineage) -> Reply {
    access.also(REPLICATE_OBJECT, access.key()).await?;
    let (_, found) =
        access.read(|bucket| queries::FindCopy { bucket, key: access.key().to_owned(), lineage: wanted }).await?;
    let mut response = Response::new(Body::empty());
    let (headers, site) = (response.headers_mut(), access.site());
    lineage::insert(headers, SITE, site);
    if let Some(record) = found {
        version::insert_of(headers, &access.found(), &record);
        lineage::insert(headers, LINEAGE, Lineage::of(&record).at(site));
        lock::insert(headers, record.attributes.label(Label::Lock));
        disclosure::hide_lock(access, &record, headers);
    }
    Ok(response)
}
