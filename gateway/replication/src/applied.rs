//! Reads back the encryption, lock and tags of a copy at a store other than Cairn, whose 200 does not prove that it
//! applied them.
//!
//! A copy without its encryption or lock is deleted, or the error says that it remains. If the target denies reading
//! the lock, or has dropped the tags, the version fails and the copy stays.

use cairn_gateway_core::encryption::SSE;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::tags::{Of, Tags};
use cairn_gateway_protocol::xml::read_tagging;
use cairn_gateway_remote::{S3Request, short_body};
use cairn_storage_api::meta::record::{Lock, LockMode, Retention};
use cairn_storage_base::types::VersionId;
use http::{Method, StatusCode};

use crate::failure::{Failure, retry};
use crate::route::{Place, Route};
use crate::source::Object;
use crate::upload::Written;

pub(crate) const LACKS_TAGS: &str = "the copy lacks the version's tags, because the target does not store them";
const LOCK_UNREADABLE: &str =
    "cannot confirm the copy's lock: allow s3:GetObjectRetention and s3:GetObjectLegalHold at the target";

/// Whether a copy has an attribute, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Applied,
    /// The target's keys may not read the attribute.
    Denied,
    Ignored,
}

/// Checks a new copy of `object`, and returns what it lacks, if anything.
///
/// # Errors
/// [`Failure::Unsupported`] if the copy lacks its encryption or lock. It is then deleted.
pub(crate) async fn check_upload(
    route: &Route,
    (key, written): (&str, &Written),
    object: &Object,
    needs_encryption: bool,
) -> Result<Option<&'static str>, Failure> {
    // Cairn is also recognized by its version ids, because a proxy may replace the `Server` header.
    if written.is_cairn || written.version.as_ref().is_some_and(|id| id.parse::<VersionId>().is_ok()) {
        return Ok(None);
    }
    let place = (key, written.version.as_deref());
    if needs_encryption && !written.is_encrypted {
        match retry(|| route.head(key, place.1)).await {
            Ok(copy) if copy.as_ref().is_none_or(|copy| copy.contains_key(SSE)) => {}
            Err(failure) if !failure.has_status(StatusCode::FORBIDDEN) => return Err(failure),
            Err(_) => return Ok(Some("cannot confirm the copy's encryption: allow s3:GetObjectVersion at the target")),
            Ok(_) => return Err(withdraw(route, key, written, "server-side encryption").await),
        }
    }
    match find_lock(route, place, &object.lock).await? {
        Finding::Ignored => Err(withdraw(route, key, written, "Object Lock").await),
        Finding::Denied => Ok(Some(LOCK_UNREADABLE)),
        Finding::Applied => Ok(lacks_tags(route, place, &object.tags).await?.then_some(LACKS_TAGS)),
    }
}

/// Checks a copy of `object` after its tags and lock were updated.
pub(crate) async fn check_update(route: &Route, place: Place<'_>, object: &Object) -> Result<(), Failure> {
    if route.link.store.is_cairn() {
        return Ok(());
    }
    Err(Failure::unsupported(match find_lock(route, place, &object.lock).await? {
        Finding::Ignored => "the target ignored a change of the version's Object Lock",
        Finding::Denied => LOCK_UNREADABLE,
        Finding::Applied if lacks_tags(route, place, &object.tags).await? => LACKS_TAGS,
        Finding::Applied => return Ok(()),
    }))
}

/// Deletes a copy that lacks `protection`, and returns the failure to report.
async fn withdraw(route: &Route, key: &str, written: &Written, protection: &str) -> Failure {
    route.link.abilities.clear();
    let version = written.version.as_deref();
    let query = version.map(|version| ("versionId", version.to_owned())).into_iter().collect();
    let request = S3Request { query, ..route.request(Method::DELETE, key) };
    let delete = || async {
        // Without a version id, the request would also delete an object that has replaced the copy.
        if version.is_none() && route.head(key, None).await?.is_none_or(|own| Written::of(&own).etag != written.etag) {
            return Ok(());
        }
        route.send(&request, Vec::new()).await.map(drop)
    };
    match retry(delete).await {
        Ok(()) => Failure::Unsupported(format!("the target ignored {protection}, so the copy was deleted")),
        Err(error) => {
            let (target, bucket) = (&route.destination.target, &route.destination.bucket);
            tracing::error!(target, bucket, key, version, %error, "failed to delete an unprotected copy at the target");
            Failure::Unsupported(format!("the target ignored {protection}; delete the unprotected copy there: {error}"))
        }
    }
}

async fn find_lock(route: &Route, place: Place<'_>, wanted: &Lock) -> Result<Finding, Failure> {
    let mut finding = Finding::Applied;
    if let Some(wanted) = wanted.retention {
        let has_it = |body: &[u8]| matches!(lock::read_retention(body, 0), Ok(Some(own)) if covers(own, wanted));
        finding = find(route, place, "retention", has_it).await?;
    }
    if wanted.legal_hold == Some(true) {
        let has_it = |body: &[u8]| lock::read_legal_hold(body).unwrap_or(false);
        finding = finding.max(find(route, place, "legal-hold", has_it).await?);
    }
    Ok(finding)
}

/// Whether `own` is as long and as strict as `wanted`. Some stores keep only whole seconds.
fn covers(own: Retention, wanted: Retention) -> bool {
    own.until_ms / 1000 >= wanted.until_ms / 1000 && (own.mode == wanted.mode || own.mode == LockMode::Compliance)
}

/// A store that has a permission for reading tags also stores them, so a denial counts as success.
async fn lacks_tags(route: &Route, place: Place<'_>, wanted: &Tags) -> Result<bool, Failure> {
    let are_among = |own: Tags| wanted.iter().all(|tag| own.iter().any(|own| own == tag));
    let has_them = |body: &[u8]| read_tagging(body, Of::Object).is_ok_and(are_among);
    Ok(!wanted.is_empty() && find(route, place, "tagging", has_them).await? == Finding::Ignored)
}

async fn find(
    route: &Route,
    place: Place<'_>,
    subresource: &str,
    is_applied: impl Fn(&[u8]) -> bool,
) -> Result<Finding, Failure> {
    let request = route.subresource(Method::GET, place, subresource);
    match retry(|| async { Ok(short_body(route.send(&request, Vec::new()).await?).await?) }).await {
        Ok(body) if is_applied(&body) => Ok(Finding::Applied),
        Ok(_) => Ok(Finding::Ignored),
        Err(failure) if failure.has_code("AccessDenied") => Ok(Finding::Denied),
        Err(failure) if failure.suggests_outage() => Err(failure),
        Err(failure) if failure.is_permanent() || failure.has_status(StatusCode::NOT_FOUND) => Ok(Finding::Ignored),
        Err(failure) => Err(failure),
    }
}
