//! Write conditions on CreateMultipartUpload, where minio-go sends them. S3 accepts them only on the completion.
//!
//! The upload keeps its condition, and the state machine evaluates it at completion, together with any condition of the
//! completion itself.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::command::WriteCondition;
use cairn_storage_api::meta::record::ObjectAttributes;
use cairn_storage_base::types::ClusterLevel;

use crate::object::{conditions, metadata};

/// Authorizes the condition of a new upload, and evaluates it early, so that the client uploads no parts in vain.
///
/// # Errors
/// `AccessDenied`, `PreconditionFailed` or `NoSuchKey`. `NotImplemented` below cluster level 7.
pub(super) async fn authorize_and_precheck_condition(
    access: &BucketAccess,
    condition: &WriteCondition,
) -> Result<(), S3Error> {
    let Some(header) = conditions::condition_header_name(condition) else { return Ok(()) };
    let level_check =
        access.gateway().cluster_level().require(ClusterLevel::V7, &format!("{header} on CreateMultipartUpload"));
    level_check.map_err(|error| {
        S3Error::with_message(Code::NotImplemented, format!("{error}.")).with_detail("Header", header)
    })?;
    metadata::authorize_write_condition(access, condition).await?;
    let current = metadata::load_current_etag(access).await?;
    condition
        .check(current.as_ref())
        .map_err(|rejection| metadata::write_rejection_to_error(rejection, access.key(), condition))
}

/// Returns the condition that an upload was created with, if the caller may learn whether it holds.
///
/// # Errors
/// `AccessDenied`, or `InternalError` if the condition cannot be decoded.
pub(super) async fn decode_and_authorize_condition(
    access: &BucketAccess,
    upload: &ObjectAttributes,
) -> Result<WriteCondition, S3Error> {
    let undecodable = |_| S3Error::with_message(Code::InternalError, "The upload's condition cannot be decoded.");
    let condition = WriteCondition::from_upload_attributes(upload).map_err(undecodable)?;
    metadata::authorize_write_condition(access, &condition).await?;
    Ok(condition)
}

/// Converts the rejection of a completion. A 412 names a header only if no other header can have caused it.
pub(super) fn completion_error(
    rejection: Rejection,
    key: &str,
    requested: &WriteCondition,
    stored: &WriteCondition,
) -> S3Error {
    let cause = match (conditions::condition_header_name(requested), conditions::condition_header_name(stored)) {
        (None, _) => stored,
        (Some(one), Some(other)) if one != other => &WriteCondition::Always,
        (Some(_), _) => requested,
    };
    metadata::write_rejection_to_error(rejection, key, cause)
}
