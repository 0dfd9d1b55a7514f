//! Updates the tags and lock of a version that the destination already has.

use cairn_gateway_protocol::lineage;
use cairn_gateway_protocol::lock::{self, Asked};
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::xml::{Document, write_tagging};
use cairn_gateway_remote::{S3Request, with_md5};
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::Retention;
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Method, StatusCode};

use crate::applied;
use crate::failure::Failure;
use crate::lookup::Remote;
use crate::route::{Place, Route, header};
use crate::source::{Object, Source};

/// Gives the copy of `object` its tags, legal hold and retention. `version` is the copy's id, if the destination
/// returned one. Does nothing if the copy is no longer there.
pub(crate) async fn update(
    route: &Route,
    source: &Source<'_>,
    object: &Object,
    version: Option<&str>,
) -> Result<(), Failure> {
    // Without an id, only the destination's current version can be addressed.
    if version.is_none() && !source.is_current().await? {
        return Ok(());
    }
    let key = source.key();
    let Some(copy) = route.head(key, version).await? else { return Ok(()) };
    if version.is_none() && header(&copy, "content-length") != Some(object.record.size.to_string()) {
        return Ok(());
    }
    let of_copy = Asked::from_headers(&copy, 0).unwrap_or_default();
    let update = Update { route, place: (key, version), lineage: None };
    // The lock is sent even if the tags fail: some stores have Object Lock and no tags.
    let tagged = update.tags(&object.tags).await;
    if let Some(hold) = object.lock.legal_hold.filter(|hold| Some(*hold) != of_copy.legal_hold) {
        update.legal_hold(hold).await?;
    }
    update.retention(object.lock.retention, of_copy.retention).await?;
    tagged?;
    applied::check_update(route, (key, version), object).await
}

/// Sends those parts of `object`'s metadata that are later than the copy's. The destination checks that again.
pub(crate) async fn merge(route: &Route, source: &Source<'_>, object: &Object, copy: &Remote) -> Result<(), Failure> {
    let own = Lineage::of(&object.record);
    let update = Update { route, place: (source.key(), copy.version.as_deref()), lineage: Some(own.at(route.site())) };
    if own.tags.replaces(copy.lineage.tags) {
        update.tags(&object.tags).await?;
    }
    if own.legal_hold.replaces(copy.lineage.legal_hold) {
        update.legal_hold(object.lock.legal_hold == Some(true)).await?;
    }
    update.retention(own.shared_retention(object.lock.retention), copy.retention).await
}

/// The requests that change one copy. `lineage` dates the changes.
struct Update<'a> {
    route: &'a Route,
    place: Place<'a>,
    lineage: Option<Lineage>,
}

impl<'a> Update<'a> {
    async fn tags(&self, tags: &Tags) -> Result<(), Failure> {
        if !tags.is_empty() {
            return self.put(self.request(Method::PUT, "tagging"), write_tagging(tags)).await;
        }
        let deleted = self.route.send(&self.request(Method::DELETE, "tagging"), Vec::new()).await.map(drop);
        deleted.or_else(|failure| if failure.has_status(StatusCode::NOT_IMPLEMENTED) { Ok(()) } else { Err(failure) })
    }

    async fn legal_hold(&self, is_on: bool) -> Result<(), Failure> {
        let mut document = Document::new("LegalHold");
        document.word("Status", lock::hold_name(is_on));
        self.put(self.request(Method::PUT, "legal-hold"), document).await
    }

    async fn retention(&self, wanted: Option<Retention>, of_copy: Option<Retention>) -> Result<(), Failure> {
        let in_force = of_copy.filter(|own| own.until_ms > now_ms());
        let Some(retention) = wanted.and_then(|wanted| wanted.strengthen(in_force)) else { return Ok(()) };
        let mut document = Document::new("Retention");
        document.word("Mode", lock::mode_name(retention.mode));
        document.text("RetainUntilDate", &lock::format_until(retention.until_ms));
        let mut request = self.request(Method::PUT, "retention");
        // S3 requires this header even to change from governance to compliance.
        if in_force.is_some_and(|own| own.mode != retention.mode) {
            request.headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        }
        self.put(request, document).await
    }

    fn request(&self, method: Method, subresource: &'a str) -> S3Request<'a> {
        let mut request = self.route.subresource(method, self.place, subresource);
        if let Some(own) = self.lineage {
            lineage::insert(&mut request.headers, lineage::LINEAGE, own);
        }
        request
    }

    async fn put(&self, mut request: S3Request<'_>, document: Document) -> Result<(), Failure> {
        let body = document.finish().into_bytes();
        request.headers.extend(with_md5(&body)?);
        self.route.send(&request, body).await.map(drop)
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
        for (of_copy, wanted, sent) in [
            (None, governance(1), governance(1)),
            (governance(2), governance(2), None),
            (governance(2), governance(1), None),
            (compliance(2), governance(2), None),
            (compliance(1), compliance(2), compliance(2)),
            (compliance(1), governance(2), compliance(2)),
            (governance(2), compliance(1), compliance(2)),
        ] {
            assert_eq!(wanted.unwrap().strengthen(of_copy), sent, "{of_copy:?} {wanted:?}");
        }
    }
}
