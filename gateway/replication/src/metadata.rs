//! Updates the tags and lock of a version that the destination already has.

use cairn_gateway_protocol::lock::{self, Asked};
use cairn_gateway_protocol::xml::{Document, write_tagging};
use cairn_gateway_remote::{S3Request, with_md5};
use cairn_storage_api::meta::record::{LockMode, Retention};
use cairn_storage_base::types::now_ms;
use http::{HeaderValue, Method};

use crate::failure::Failure;
use crate::route::{Route, header};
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
    let request = |method, subresource| {
        let query = [Some((subresource, String::new())), version.map(|version| ("versionId", version.to_owned()))];
        S3Request { query: query.into_iter().flatten().collect(), ..route.request(method, key) }
    };
    if object.tags.is_empty() {
        route.send(&request(Method::DELETE, "tagging"), Vec::new()).await?;
    } else {
        put(route, request(Method::PUT, "tagging"), write_tagging(&object.tags)).await?;
    }
    if let Some(hold) = object.lock.legal_hold.filter(|hold| Some(*hold) != of_copy.legal_hold) {
        let mut document = Document::new("LegalHold");
        document.word("Status", lock::hold_name(hold));
        put(route, request(Method::PUT, "legal-hold"), document).await?;
    }
    let in_force = of_copy.retention.filter(|own| own.until_ms > now_ms());
    if let Some(retention) = object.lock.retention.and_then(|wanted| strengthened(in_force, wanted)) {
        let mut document = Document::new("Retention");
        document.word("Mode", lock::mode_name(retention.mode));
        document.text("RetainUntilDate", &lock::format_until(retention.until_ms));
        let mut request = request(Method::PUT, "retention");
        // S3 requires this header even to change from governance to compliance.
        if in_force.is_some_and(|own| own.mode != retention.mode) {
            request.headers.insert("x-amz-bypass-governance-retention", HeaderValue::from_static("true"));
        }
        put(route, request, document).await?;
    }
    Ok(())
}

async fn put(route: &Route, mut request: S3Request<'_>, document: Document) -> Result<(), Failure> {
    let body = document.finish().into_bytes();
    request.headers.extend(with_md5(&body)?);
    route.send(&request, body).await.map(drop)
}

/// Returns the later date and the stricter mode of the two retentions, or `None` if the copy has both already. A
/// retention is never weakened at the destination, so that whoever may bypass it at the source cannot do so there.
fn strengthened(of_copy: Option<Retention>, wanted: Retention) -> Option<Retention> {
    let Some(own) = of_copy else { return Some(wanted) };
    let mode = if own.mode == LockMode::Compliance { own.mode } else { wanted.mode };
    // Some stores keep only whole seconds.
    let is_longer = wanted.until_ms / 1000 > own.until_ms / 1000;
    (is_longer || mode != own.mode).then_some(Retention { mode, until_ms: own.until_ms.max(wanted.until_ms) })
}

#[cfg(test)]
mod tests {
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
            assert_eq!(strengthened(of_copy, wanted.unwrap()), sent, "{of_copy:?} {wanted:?}");
        }
    }
}
