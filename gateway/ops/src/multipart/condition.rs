//! Write conditions on CreateMultipartUpload, where minio-go sends them. S3 accepts them only on the completion.
//!
//! The upload keeps its condition, and the state machine evaluates it at completion, together with any condition of the
//! completion itself.

use cairn_gateway_core::gate::Access;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::Rejection;
use cairn_storage_api::meta::command::WriteCondition;
use cairn_storage_api::meta::record::Attributes;
use cairn_storage_base::types::Level;

use crate::object::{conditions, group};

/// Authorizes the condition of a new upload, and evaluates it early, so that the client uploads no parts in vain.
///
/// # Errors
/// `AccessDenied`, `PreconditionFailed` or `NoSuchKey`. `NotImplemented` below cluster level 7.
pub(super) async fn check_new_upload(access: &Access, condition: &WriteCondition) -> Result<(), S3Error> {
    let Some(header) = conditions::header_name(condition) else { return Ok(()) };
    let available = access.gateway().level().require(Level::V7, &format!("{header} on CreateMultipartUpload"));
    available.map_err(|error| S3Error::with(Code::NotImplemented, format!("{error}.")).detail("Header", header))?;
    group::admit_condition(access, condition).await?;
    let current = group::current_etag(access).await?;
    condition.judge(current.as_ref()).map_err(|rejection| group::rejected_write(rejection, access.key(), condition))
}

/// Returns the condition that an upload was created with, if the caller may learn whether it holds.
///
/// # Errors
/// `AccessDenied`, or `InternalError` if the condition cannot be decoded.
pub(super) async fn authorize_upload_condition(
    access: &Access,
    upload: &Attributes,
) -> Result<WriteCondition, S3Error> {
    let undecodable = |_| S3Error::with(Code::InternalError, "The upload's condition cannot be decoded.");
    let condition = WriteCondition::of_upload(upload).map_err(undecodable)?;
    group::admit_condition(access, &condition).await?;
    Ok(condition)
}

/// Converts the rejection of a completion. A 412 names a header only if no other header can have caused it.
pub(super) fn completion_error(
    rejection: Rejection,
    key: &str,
    requested: &WriteCondition,
    stored: &WriteCondition,
) -> S3Error {
    let cause = match (conditions::header_name(requested), conditions::header_name(stored)) {
        (None, _) => stored,
        (Some(one), Some(other)) if one != other => &WriteCondition::Always,
        (Some(_), _) => requested,
    };
    group::rejected_write(rejection, key, cause)
}
