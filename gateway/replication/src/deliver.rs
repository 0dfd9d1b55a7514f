//! Creates the copy of a version: adapts the upload to what the target accepts, and checks what it applied.

use cairn_gateway_core::encryption::SSE_HEADER;
use cairn_storage_api::meta::replication::ReplicationEntry;
use http::HeaderMap;

use crate::failure::ReplicationFailure;
use crate::route::ReplicationRoute;
use crate::source::{STORAGE_CLASS_HEADER, SourceObject, SourceVersion};
use crate::upload::{UploadPlan, WrittenCopy, upload_object};
use crate::{applied, preflight};

const TAGGING_HEADER: &str = "x-amz-tagging";

/// After a failure, a body of more than this many bytes is sent again only once the target has accepted its headers.
/// That also reveals an error which the target sent, and then closed the connection, while the body was under way.
const MAX_BLIND_RETRY_LEN: u64 = 256 << 10;

/// A property of an upload that is given up if the target rejects it. Encryption and locks never are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum OptionalProperty {
    StorageClass,
    /// R2 rejects a checksum beside `Content-MD5`, which still protects the body.
    Checksum,
    /// R2 requires parts of one size. The copy then has another ETag.
    UnevenParts,
    /// R2 and B2 have no tags. The content is sent, and the version counts as failed.
    Tags,
}

impl OptionalProperty {
    /// Whether `failure` says that this property is unsupported.
    fn is_named_by(self, failure: &ReplicationFailure) -> bool {
        match self {
            Self::StorageClass => failure.has_code("InvalidStorageClass") || failure.message_contains("storage-class"),
            Self::Checksum => failure.message_contains("checksum"),
            Self::UnevenParts => failure.has_code("InvalidPart"),
            Self::Tags => failure.message_contains("tagging") && !failure.has_code("InvalidTag"),
        }
    }

    /// Whether this property may be the cause of a `failure` that names none.
    fn may_cause(self, failure: &ReplicationFailure) -> bool {
        let is_invalid = failure.has_code("InvalidRequest") || failure.has_code("InvalidArgument");
        match self {
            Self::StorageClass | Self::Tags => failure.has_code("NotImplemented"),
            Self::Checksum => failure.has_code("NotImplemented") || is_invalid,
            Self::UnevenParts => false,
        }
    }

    fn remove_from(self, plan: &mut UploadPlan, size: u64) {
        match self {
            Self::StorageClass => drop(plan.headers.remove(STORAGE_CLASS_HEADER)),
            Self::Checksum => plan.checksum = None,
            Self::UnevenParts => plan.use_even_parts(size),
            Self::Tags => drop(plan.headers.remove(TAGGING_HEADER)),
        }
    }
}

/// Uploads `object` with `headers`. Unless `entry` names a storage class, the version keeps its own if the target has it.
pub(crate) async fn upload_and_verify_copy(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    object: &SourceObject,
    entry: &ReplicationEntry,
    headers: HeaderMap,
) -> Result<WrittenCopy, ReplicationFailure> {
    if object.lock.retention.is_some() || object.lock.legal_hold == Some(true) {
        preflight::probe_target_has_object_lock(route).await?;
    }
    let mut plan = UploadPlan::for_object(source, object, headers).await?;
    let written = upload_dropping_rejected_options(route, source, object, entry, &mut plan).await?;
    let lacking = applied::verify_copy_or_delete_unprotected(
        route,
        source.key(),
        &written,
        object,
        plan.headers.contains_key(SSE_HEADER),
    )
    .await?;
    let lacks_tags = !object.tags.is_empty() && !plan.headers.contains_key(TAGGING_HEADER);
    Ok(WrittenCopy {
        shortfall: lacking.or(lacks_tags.then_some(applied::MISSING_TAGS_MESSAGE)).map(str::to_owned),
        ..written
    })
}

/// Removes optional properties from `plan`, one at a time, until the target accepts the upload.
async fn upload_dropping_rejected_options(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    object: &SourceObject,
    entry: &ReplicationEntry,
    plan: &mut UploadPlan,
) -> Result<WrittenCopy, ReplicationFailure> {
    let class = plan.headers.get(STORAGE_CLASS_HEADER).filter(|_| entry.storage_class.is_none()).cloned();
    let checksum = plan.checksum.as_ref().map(|(name, _)| name.clone());
    let size = object.record.size;
    // A target may support some storage classes or checksum algorithms, and not others.
    let properties = [
        class.as_ref().map(|class| (OptionalProperty::StorageClass, class.to_str().unwrap_or_default())),
        checksum.as_ref().map(|name| (OptionalProperty::Checksum, name.as_str())),
        plan.has_uneven_parts().then_some((OptionalProperty::UnevenParts, "")),
        plan.headers.contains_key(TAGGING_HEADER).then_some((OptionalProperty::Tags, "")),
    ];
    let bucket = &route.destination.bucket;
    let mut remaining = Vec::new();
    let mut rejected = Vec::new();
    for property in properties.into_iter().flatten() {
        if route.link.known_quirks.contains((bucket, property)) {
            property.0.remove_from(plan, size)
        } else {
            remaining.push(property)
        }
    }
    loop {
        let failure = match Box::pin(preflight_and_upload(route, source, object, entry, plan)).await {
            Ok(written) => {
                for property in rejected {
                    route.link.known_quirks.insert_unless_full((bucket, property));
                }
                return Ok(written);
            }
            Err(failure) if failure.is_permanent() => failure,
            Err(failure) => return Err(failure),
        };
        remaining.retain(|(candidate, _)| *candidate == OptionalProperty::StorageClass || !route.link.store.is_cairn());
        let named_index = remaining.iter().position(|(candidate, _)| candidate.is_named_by(&failure));
        let Some(index) =
            named_index.or_else(|| remaining.iter().position(|(candidate, _)| candidate.may_cause(&failure)))
        else {
            return Err(failure);
        };
        let property = remaining.remove(index);
        property.0.remove_from(plan, size);
        rejected.extend(named_index.map(|_| property));
    }
}

async fn preflight_and_upload(
    route: &ReplicationRoute,
    source: &SourceVersion<'_>,
    object: &SourceObject,
    entry: &ReplicationEntry,
    plan: &UploadPlan,
) -> Result<WrittenCopy, ReplicationFailure> {
    preflight::probe_encryption_by_trial_upload(route, source.key(), &plan.headers).await?;
    if entry.failed && plan.parts.is_none() && object.record.size > MAX_BLIND_RETRY_LEN {
        preflight::probe_headers_by_trial_upload(route, source.key(), &plan.headers).await?;
    }
    upload_object(route, source, object, plan).await
}
