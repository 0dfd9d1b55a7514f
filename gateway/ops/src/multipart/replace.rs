//! Uploads that replace the content of a version in place, so that an import can repair what it wrote wrongly.
//!
//! The upload names its version from the start, and encrypts its parts with that version's data key, if there is one.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::lineage::{self, IMPORT_REPLACES_HEADER, RequestedReplacement};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::replica::REPLICA_HEADER_PREFIX;
use cairn_storage_api::meta::command::{ReplacedVersion, ReplacementKind};
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{ETag, ObjectAttributes, VersionLabel, VersionRecord, Versioning};
use cairn_storage_base::types::ClusterLevel;

use super::assemble::AssembledObject;
use crate::object::lineage::query_content_etag;
use crate::object::{conditions, replica};

/// Prefixes of the headers that describe a new version. A replacement would ignore them.
const NEW_VERSION_HEADERS: &[&str] = &[
    "x-amz-meta-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-tagging",
    lineage::IMPORT_MODIFIED_HEADER,
    lineage::LINEAGE_HEADER,
    REPLICA_HEADER_PREFIX,
];

/// Parses and authorizes [`IMPORT_REPLACES_HEADER`].
///
/// # Errors
/// `InvalidArgument`, `AccessDenied`, or `InvalidRequest` below cluster level 8.
pub(super) fn parse_and_authorize_replacement(
    access: &BucketAccess,
    request: &GatewayRequest,
) -> Result<Option<RequestedReplacement>, S3Error> {
    let Some(requested) = lineage::parse_replacement(&request.headers)? else { return Ok(None) };
    replica::authorize_import(access, request)?;
    let level_check = access.gateway().cluster_level().require(ClusterLevel::V8, "Replacing the content of a version");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()))?;
    match request.headers.keys().find(|name| NEW_VERSION_HEADERS.iter().any(|start| name.as_str().starts_with(start))) {
        Some(name) => Err(invalid_argument(format!("{name} and {IMPORT_REPLACES_HEADER} cannot be combined."))),
        None => Ok(Some(requested)),
    }
}

/// Returns the attributes of a new upload that replaces the requested version.
///
/// # Errors
/// `PreconditionFailed`.
pub(super) async fn load_upload_attributes(
    access: &BucketAccess,
    requested: &RequestedReplacement,
) -> Result<ObjectAttributes, S3Error> {
    let record = load_requested_version(access, requested).await?;
    let mut attributes = ObjectAttributes::default();
    attributes.set_label(VersionLabel::Encryption, record.attributes.label(VersionLabel::Encryption).cloned());
    attributes.set_label(VersionLabel::Replaces, Some(ReplacedVersion::from_record(&record).encode()));
    Ok(attributes)
}

/// Authorizes completing the upload with the attributes `upload` as `object`, with the ETag `etag`. Returns `None` for
/// an ordinary upload.
///
/// # Errors
/// `PreconditionFailed`, `AccessDenied`, or `InvalidRequest` if the size differs or only one of the upload and its
/// completion is a replacement.
pub(super) async fn authorize_completion(
    access: &BucketAccess,
    requested: Option<&RequestedReplacement>,
    upload: &ObjectAttributes,
    object: &AssembledObject,
    etag: ETag,
) -> Result<Option<ReplacementKind>, S3Error> {
    let invalid = |problem: String| Err(S3Error::with_message(Code::InvalidRequest, problem));
    let (requested, target) = match (requested, ReplacedVersion::from_upload_attributes(upload)) {
        (None, None) => return Ok(None),
        (Some(requested), Some(target)) => (requested, target),
        _ => return invalid(format!("An upload and its completion must have the same {IMPORT_REPLACES_HEADER}.")),
    };
    let record = load_requested_version(access, requested).await?;
    if ReplacedVersion::from_record(&record) != target {
        return Err(conditions::precondition_failed_error(IMPORT_REPLACES_HEADER));
    }
    if record.size != object.size {
        return invalid(format!("The version has {} bytes, but its replacement has {}.", record.size, object.size));
    }
    // Content that already has its ETag needs no repair: other bytes with that ETag are an MD5 collision.
    if object.etag == record.etag && etag == record.etag && query_content_etag(access, &record).await? != Some(etag) {
        return Ok(Some(ReplacementKind::Repair));
    }
    match access.loaded_bucket().versioning {
        Versioning::Unversioned => {
            access.authorize_batch_entry("s3:DeleteObject", access.key(), &RequestedVersion::Current)?
        }
        Versioning::Enabled | Versioning::Suspended => {
            access.authorize_batch_entry("s3:DeleteObjectVersion", access.key(), &requested.version)?
        }
    }
    // Query again: policy conditions on the version itself are evaluated with the response.
    load_requested_version(access, requested).await?;
    Ok(Some(ReplacementKind::Overwrite))
}

async fn load_requested_version(
    access: &BucketAccess,
    requested: &RequestedReplacement,
) -> Result<VersionRecord, S3Error> {
    let which = requested.version.to_selector()?;
    let wanted = ByteSelection::Nothing;
    let query = |bucket| queries::Object { bucket, key: access.key().to_owned(), which, wanted, limit: 0 };
    let record = access.query_bucket_group(query).await?.1.object.map(|object| object.record);
    record
        .filter(|record| record.etag == requested.etag)
        .ok_or_else(|| conditions::precondition_failed_error(IMPORT_REPLACES_HEADER))
}
