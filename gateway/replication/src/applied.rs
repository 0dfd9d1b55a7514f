//! Reads back the encryption, lock and tags of a copy at a store other than Cairn, whose 200 does not prove that it
//! applied them.
//!
//! A copy without its encryption or lock is deleted, or the error says that it remains. If the target denies reading
//! the lock, or has dropped the tags, the version fails and the copy stays.

use cairn_gateway_core::encryption::SSE_HEADER;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::tags::{TagSet, TaggedResource};
use cairn_gateway_protocol::xml::parse_tagging_xml;
use cairn_gateway_remote::{RemoteRequest, read_short_body};
use cairn_storage_api::meta::record::{LockMode, Retention, VersionLock};
use cairn_storage_base::types::VersionId;
use http::{Method, StatusCode};

use crate::failure::{ReplicationFailure, retry_transient};
use crate::route::{CopyId, ReplicationRoute};
use crate::source::SourceObject;
use crate::upload::WrittenCopy;

pub(crate) const MISSING_TAGS_MESSAGE: &str =
    "the copy lacks the version's tags, because the target does not store them";
const UNREADABLE_LOCK_MESSAGE: &str =
    "cannot confirm the copy's lock: allow s3:GetObjectRetention and s3:GetObjectLegalHold at the target";

/// Whether a copy has an attribute, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AttributeStatus {
    Applied,
    /// The target's keys may not read the attribute.
    Denied,
    Ignored,
}

/// Checks a new copy of `object`, and returns what it lacks, if anything.
///
/// # Errors
/// [`ReplicationFailure::Unsupported`] if the copy lacks its encryption or lock. It is then deleted.
pub(crate) async fn verify_copy_or_delete_unprotected(
    route: &ReplicationRoute,
    key: &str,
    written: &WrittenCopy,
    object: &SourceObject,
    needs_encryption: bool,
) -> Result<Option<&'static str>, ReplicationFailure> {
    // Cairn is also recognized by its version ids, because a proxy may replace the `Server` header.
    if written.is_cairn || written.version.as_ref().is_some_and(|id| id.parse::<VersionId>().is_ok()) {
        return Ok(None);
    }
    let copy_id = (key, written.version.as_deref());
    if needs_encryption && !written.is_encrypted {
        match retry_transient(|| route.head_at_destination(key, written.version.as_deref())).await {
            Ok(copy) if copy.as_ref().is_none_or(|copy| copy.contains_key(SSE_HEADER)) => {}
            Err(failure) if !failure.has_status(StatusCode::FORBIDDEN) => return Err(failure),
            Err(_) => return Ok(Some("cannot confirm the copy's encryption: allow s3:GetObjectVersion at the target")),
            Ok(_) => return Err(delete_unprotected_copy(route, key, written, "server-side encryption").await),
        }
    }
    match verify_lock_at_destination(route, copy_id, &object.lock).await? {
        AttributeStatus::Ignored => Err(delete_unprotected_copy(route, key, written, "Object Lock").await),
        AttributeStatus::Denied => Ok(Some(UNREADABLE_LOCK_MESSAGE)),
        AttributeStatus::Applied => {
            Ok(read_back_lacks_tags(route, copy_id, &object.tags).await?.then_some(MISSING_TAGS_MESSAGE))
        }
    }
}

/// Checks a copy of `object` after its tags and lock were updated.
pub(crate) async fn verify_updated_copy(
    route: &ReplicationRoute,
    copy_id: CopyId<'_>,
    object: &SourceObject,
) -> Result<(), ReplicationFailure> {
    if route.link.store.is_cairn() {
        return Ok(());
    }
    Err(ReplicationFailure::unsupported(match verify_lock_at_destination(route, copy_id, &object.lock).await? {
        AttributeStatus::Ignored => "the target ignored a change of the version's Object Lock",
        AttributeStatus::Denied => UNREADABLE_LOCK_MESSAGE,
        AttributeStatus::Applied if read_back_lacks_tags(route, copy_id, &object.tags).await? => MISSING_TAGS_MESSAGE,
        AttributeStatus::Applied => return Ok(()),
    }))
}

/// Deletes a copy that lacks `protection`, and returns the failure to report.
async fn delete_unprotected_copy(
    route: &ReplicationRoute,
    key: &str,
    written: &WrittenCopy,
    protection: &str,
) -> ReplicationFailure {
    route.link.known_protections.clear();
    let version = written.version.as_deref();
    let query = version.map(|version| ("versionId", version.to_owned())).into_iter().collect();
    let request = RemoteRequest { query, ..route.build_request(Method::DELETE, key) };
    let delete = || async {
        // Without a version id, the request would also delete an object that has replaced the copy.
        if version.is_none()
            && route
                .head_at_destination(key, None)
                .await?
                .is_none_or(|headers| WrittenCopy::from_headers(&headers).etag != written.etag)
        {
            return Ok(());
        }
        route.send_once(&request, Vec::new()).await.map(drop)
    };
    match retry_transient(delete).await {
        Ok(()) => ReplicationFailure::Unsupported(format!("the target ignored {protection}, so the copy was deleted")),
        Err(error) => {
            let target = &route.destination.target;
            let bucket = &route.destination.bucket;
            tracing::error!(target, bucket, key, version, %error, "failed to delete an unprotected copy at the target");
            ReplicationFailure::Unsupported(format!(
                "the target ignored {protection}; delete the unprotected copy there: {error}"
            ))
        }
    }
}

async fn verify_lock_at_destination(
    route: &ReplicationRoute,
    copy_id: CopyId<'_>,
    expected: &VersionLock,
) -> Result<AttributeStatus, ReplicationFailure> {
    let mut status = AttributeStatus::Applied;
    if let Some(expected) = expected.retention {
        let is_applied = |body: &[u8]| matches!(lock::parse_retention_xml(body, 0), Ok(Some(actual)) if retention_covers(actual, expected));
        status = verify_subresource_applied(route, copy_id, "retention", is_applied).await?;
    }
    if expected.legal_hold == Some(true) {
        let is_applied = |body: &[u8]| lock::read_legal_hold(body).unwrap_or(false);
        status = status.max(verify_subresource_applied(route, copy_id, "legal-hold", is_applied).await?);
    }
    Ok(status)
}

/// Whether `actual` is as long and as strict as `expected`. Some stores keep only whole seconds.
fn retention_covers(actual: Retention, expected: Retention) -> bool {
    actual.until_ms / 1000 >= expected.until_ms / 1000
        && (actual.mode == expected.mode || actual.mode == LockMode::Compliance)
}

/// A store that has a permission for reading tags also stores them, so a denial counts as success.
async fn read_back_lacks_tags(
    route: &ReplicationRoute,
    copy_id: CopyId<'_>,
    expected: &TagSet,
) -> Result<bool, ReplicationFailure> {
    let contains_expected = |actual: TagSet| expected.iter().all(|tag| actual.iter().any(|actual| actual == tag));
    let is_applied = |body: &[u8]| parse_tagging_xml(body, TaggedResource::Object).is_ok_and(contains_expected);
    Ok(!expected.is_empty()
        && verify_subresource_applied(route, copy_id, "tagging", is_applied).await? == AttributeStatus::Ignored)
}

async fn verify_subresource_applied(
    route: &ReplicationRoute,
    copy_id: CopyId<'_>,
    subresource: &str,
    is_applied: impl Fn(&[u8]) -> bool,
) -> Result<AttributeStatus, ReplicationFailure> {
    let request = route.subresource_request(Method::GET, copy_id, subresource);
    match retry_transient(|| async { Ok(read_short_body(route.send_once(&request, Vec::new()).await?).await?) }).await {
        Ok(body) if is_applied(&body) => Ok(AttributeStatus::Applied),
        Ok(_) => Ok(AttributeStatus::Ignored),
        Err(failure) if failure.has_code("AccessDenied") => Ok(AttributeStatus::Denied),
        Err(failure) if failure.suggests_outage() => Err(failure),
        Err(failure) if failure.is_permanent() || failure.has_status(StatusCode::NOT_FOUND) => {
            Ok(AttributeStatus::Ignored)
        }
        Err(failure) => Err(failure),
    }
}
