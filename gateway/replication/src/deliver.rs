//! Creates the copy of a version: adapts the upload to what the target accepts, and checks what it applied.

use cairn_gateway_core::encryption::SSE;
use cairn_storage_api::meta::replication::Entry;
use http::HeaderMap;

use crate::failure::Failure;
use crate::route::Route;
use crate::source::{Object, STORAGE_CLASS, Source};
use crate::upload::{Form, Written, upload};
use crate::{applied, preflight};

const TAGGING: &str = "x-amz-tagging";

/// After a failure, a body of more than this many bytes is sent again only once the target has accepted its headers.
/// That also reveals an error which the target sent, and then closed the connection, while the body was under way.
const MAX_BLIND_RETRY_LEN: u64 = 256 << 10;

/// A property of an upload that is given up if the target rejects it. Encryption and locks never are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Optional {
    StorageClass,
    /// R2 rejects a checksum beside `Content-MD5`, which still protects the body.
    Checksum,
    /// R2 requires parts of one size. The copy then has another ETag.
    UnevenParts,
    /// R2 and B2 have no tags. The content is sent, and the version counts as failed.
    Tags,
}

impl Optional {
    /// Whether `failure` says that this property is unsupported.
    fn is_named_by(self, failure: &Failure) -> bool {
        match self {
            Self::StorageClass => failure.has_code("InvalidStorageClass") || failure.mentions("storage-class"),
            Self::Checksum => failure.mentions("checksum"),
            Self::UnevenParts => failure.has_code("InvalidPart"),
            Self::Tags => failure.mentions("tagging") && !failure.has_code("InvalidTag"),
        }
    }

    /// Whether this property may be the cause of a `failure` that names none.
    fn may_cause(self, failure: &Failure) -> bool {
        let is_invalid = failure.has_code("InvalidRequest") || failure.has_code("InvalidArgument");
        match self {
            Self::StorageClass | Self::Tags => failure.has_code("NotImplemented"),
            Self::Checksum => failure.has_code("NotImplemented") || is_invalid,
            Self::UnevenParts => false,
        }
    }

    fn remove(self, form: &mut Form, size: u64) {
        match self {
            Self::StorageClass => drop(form.headers.remove(STORAGE_CLASS)),
            Self::Checksum => form.checksum = None,
            Self::UnevenParts => form.even_out(size),
            Self::Tags => drop(form.headers.remove(TAGGING)),
        }
    }
}

/// Uploads `object` with `headers`. Unless `entry` names a storage class, the version keeps its own if the target has it.
pub(crate) async fn deliver(
    route: &Route,
    source: &Source<'_>,
    object: &Object,
    entry: &Entry,
    headers: HeaderMap,
) -> Result<Written, Failure> {
    if object.lock.retention.is_some() || object.lock.legal_hold == Some(true) {
        preflight::check_object_lock(route).await?;
    }
    let mut form = Form::of(source, object, headers).await?;
    let written = upload_adapted(route, source, object, entry, &mut form).await?;
    let found = applied::check_upload(route, (source.key(), &written), object, form.headers.contains_key(SSE)).await?;
    let lacks_tags = !object.tags.is_empty() && !form.headers.contains_key(TAGGING);
    Ok(Written { shortfall: found.or(lacks_tags.then_some(applied::LACKS_TAGS)).map(str::to_owned), ..written })
}

/// Removes optional properties from `form`, one at a time, until the target accepts the upload.
async fn upload_adapted(
    route: &Route,
    source: &Source<'_>,
    object: &Object,
    entry: &Entry,
    form: &mut Form,
) -> Result<Written, Failure> {
    let class = form.headers.get(STORAGE_CLASS).filter(|_| entry.storage_class.is_none()).cloned();
    let (checksum, size) = (form.checksum.as_ref().map(|(name, _)| name.clone()), object.record.size);
    // A target may support some storage classes or checksum algorithms, and not others.
    let present = [
        class.as_ref().map(|class| (Optional::StorageClass, class.to_str().unwrap_or_default())),
        checksum.as_ref().map(|name| (Optional::Checksum, name.as_str())),
        form.has_uneven_parts().then_some((Optional::UnevenParts, "")),
        form.headers.contains_key(TAGGING).then_some((Optional::Tags, "")),
    ];
    let (bucket, mut left, mut rejected) = (&route.destination.bucket, Vec::new(), Vec::new());
    for property in present.into_iter().flatten() {
        if route.link.limits.contains((bucket, property)) { property.0.remove(form, size) } else { left.push(property) }
    }
    loop {
        let failure = match Box::pin(attempt(route, source, object, entry, form)).await {
            Ok(written) => {
                for property in rejected {
                    route.link.limits.insert((bucket, property));
                }
                return Ok(written);
            }
            Err(failure) if failure.is_permanent() => failure,
            Err(failure) => return Err(failure),
        };
        left.retain(|(own, _)| *own == Optional::StorageClass || !route.link.store.is_cairn());
        let named = left.iter().position(|(own, _)| own.is_named_by(&failure));
        let Some(index) = named.or_else(|| left.iter().position(|(own, _)| own.may_cause(&failure))) else {
            return Err(failure);
        };
        let property = left.remove(index);
        property.0.remove(form, size);
        rejected.extend(named.map(|_| property));
    }
}

async fn attempt(
    route: &Route,
    source: &Source<'_>,
    object: &Object,
    entry: &Entry,
    form: &Form,
) -> Result<Written, Failure> {
    preflight::check_encryption(route, source.key(), &form.headers).await?;
    if entry.failed && form.parts.is_none() && object.record.size > MAX_BLIND_RETRY_LEN {
        preflight::check_headers(route, source.key(), &form.headers).await?;
    }
    upload(route, source, object, form).await
}
