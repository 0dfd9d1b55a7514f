//! DeleteObject: removes a version or adds a delete marker, if the request's conditions hold.

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::{self, Code, S3Error};
use cairn_gateway_protocol::lock::requests_governance_bypass;
use cairn_storage_api::meta::command::{DeleteOutcome, DeleteTarget, WriteCondition};
use cairn_storage_api::meta::commands::{MaybeReplica, ReplicaWriteOutcome};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::UnixMillis;
use futures::future::Either;
use http::HeaderMap;

use super::conditions::{condition_header_name, parse_delete_condition, precondition_failed_error};
use super::dates::parse_any_date;
use super::{force_delete, metadata, replica, version};
use crate::no_content;

/// The IAM action required to delete a version that is locked in `GOVERNANCE` mode.
pub(crate) const BYPASS_GOVERNANCE_ACTION: &str = "s3:BypassGovernanceRetention";

const IF_MATCH_TIME: &str = "x-amz-if-match-last-modified-time";
const IF_MATCH_SIZE: &str = "x-amz-if-match-size";

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObject.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let selector = request.version.to_selector()?;
    let target = DeleteTarget {
        key: access.key().to_owned(),
        condition: parse_delete_condition(&request.headers)?,
        modified_ms: parse_optional_header(&request.headers, IF_MATCH_TIME, parse_modified_ms)?,
        size: parse_optional_header(&request.headers, IF_MATCH_SIZE, |text| text.parse().ok())?,
    };
    let provenance = replica::parse_origin_and_authorize_import(&access, &request)?;
    if let Some(provenance) = &provenance {
        replica::authorize_if_replica(&access, Some(provenance), replica::REPLICATE_DELETE).await?;
        let is_supported = provenance.replica.is_none() && target.modified_ms.is_none() && target.size.is_none();
        if selector != VersionSelector::Current || target.has_precondition() && !is_supported {
            let problem = "A request that replicates or imports a delete marker cannot have a version ID or a \
                           condition, except If-Match in an import.";
            return Err(S3Error::with_message(Code::InvalidArgument, problem));
        }
    }
    if target.has_precondition() {
        access.authorize_read_version(&target.key, &request.version).await?;
    }
    if let Some(provenance) = &provenance {
        return Box::pin(receive_delete_marker(&access, provenance, &target.condition)).await;
    }
    if selector == VersionSelector::Current && force_delete::is_force_delete_requested(&request.headers) {
        Box::pin(force_delete::reject_if_prefix_of_other_keys(&access)).await?;
    }
    let bypass_governance = requests_governance_bypass(&request.headers);
    if bypass_governance {
        access.authorize_extra_action_on(BYPASS_GOVERNANCE_ACTION, &target.key).await?;
    }
    let deletion =
        match <[_; 1]>::try_from(submit_deletes(&access, &[(target.clone(), selector)], bypass_governance).await?) {
            Ok([result]) => map_delete_result(result, &target)?,
            Err(results) => return Err(error::log_unexpected_response(&results)),
        };
    let mut response = no_content();
    let headers = response.headers_mut();
    if let DeleteOutcome::Removed { version, null, .. } | DeleteOutcome::Marked { version, null } = deletion {
        version::insert_version_header_if_versioned(
            headers,
            version::VERSION_ID,
            &access.loaded_bucket(),
            version,
            null,
        );
    }
    if let DeleteOutcome::Removed { marker: true, .. } | DeleteOutcome::Marked { .. } = deletion {
        version::insert_delete_marker_header(headers);
    }
    Ok(response)
}

/// Adds a replicated or imported delete marker, unless the key already has it.
async fn receive_delete_marker(
    access: &BucketAccess,
    provenance: &replica::WriteProvenance,
    condition: &WriteCondition,
) -> HandlerResult {
    let marker_origin = provenance
        .arrival
        .map(Either::Left)
        .or(provenance.replica.as_ref().map(Either::Right))
        .ok_or(Code::InvalidArgument)?;
    let command = |bucket| {
        let key = access.key().to_owned();
        let (owner, _) = access.new_object_owner_and_acl(&RequestedAcl::Nothing);
        MaybeReplica(match marker_origin {
            Either::Left(arrival) => Either::Left(commands::ReceiveMarker {
                bucket,
                key,
                owner,
                condition: condition.clone(),
                replica: provenance.replica.clone(),
                arrival,
            }),
            Either::Right(replica) => Either::Right(commands::Mark { bucket, key, owner, replica: replica.clone() }),
        })
    };
    let to_s3_error = |rejection| match rejection {
        Rejection::Invalid => replica::unversioned_bucket_error(),
        rejection => metadata::write_rejection_to_error(rejection, access.key(), condition),
    };
    let marker = match access.submit_command(command).await?.1.map_err(to_s3_error)? {
        ReplicaWriteOutcome::AlreadyReplicated(version) => version,
        ReplicaWriteOutcome::New(results) => match results[..] {
            [Ok(DeleteOutcome::Marked { version, null })] => (!null).then_some(version),
            // An import into a bucket without versioning.
            [Ok(_)] => return Ok(no_content()),
            _ => return Err(error::log_unexpected_response(&results)),
        },
    };
    let mut response = no_content();
    version::insert_replica_version_id(response.headers_mut(), marker);
    version::insert_delete_marker_header(response.headers_mut());
    Ok(response)
}

/// Sends the delete command to the bucket's Raft group and returns one result per object or version to delete.
pub(super) async fn submit_deletes(
    access: &BucketAccess,
    targets: &[(DeleteTarget, VersionSelector)],
    bypass_governance: bool,
) -> Result<Vec<Result<DeleteOutcome, Rejection>>, S3Error> {
    let command = |bucket| {
        let (owner, _) = access.new_object_owner_and_acl(&RequestedAcl::Nothing);
        commands::DeleteVersions { bucket, owner, targets: targets.to_vec(), bypass: bypass_governance }
    };
    match access.submit_command(command).await?.1 {
        Ok(results) if results.len() == targets.len() => Ok(results),
        Ok(results) => Err(error::log_unexpected_response(&results)),
        Err(rejection) => Err(metadata::rejection_to_error(rejection, "")),
    }
}

/// Maps the result of deleting one object or version to S3 semantics: a missing key is not an error unless `If-Match`
/// was given.
pub(super) fn map_delete_result(
    result: Result<DeleteOutcome, Rejection>,
    target: &DeleteTarget,
) -> Result<DeleteOutcome, S3Error> {
    match result {
        Ok(deletion) => Ok(deletion),
        Err(Rejection::NoSuchKey) if target.condition == WriteCondition::Always => Ok(DeleteOutcome::Nothing),
        Err(Rejection::PreconditionFailed) => {
            // The rejection does not say which of several conditions failed, so all are named.
            let condition_headers = [
                condition_header_name(&target.condition),
                target.modified_ms.and(Some(IF_MATCH_TIME)),
                target.size.and(Some(IF_MATCH_SIZE)),
            ];
            Err(precondition_failed_error(&condition_headers.into_iter().flatten().collect::<Vec<_>>().join(",")))
        }
        Err(rejection) => Err(metadata::rejection_to_error(rejection, &target.key)),
    }
}

/// Parses a date into Unix milliseconds, truncated to the second. A date before 1970 maps to a value that matches no
/// object.
pub(super) fn parse_modified_ms(text: &str) -> Option<UnixMillis> {
    let seconds = u64::try_from(parse_any_date(text)?).ok();
    Some(seconds.and_then(|seconds| seconds.checked_mul(1000)).unwrap_or(u64::MAX))
}

fn parse_optional_header<T>(
    headers: &HeaderMap,
    name: &'static str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, S3Error> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    value.to_str().ok().and_then(|text| parse(text.trim())).map(Some).ok_or_else(|| {
        S3Error::from(Code::InvalidArgument)
            .with_detail("ArgumentName", name)
            .with_detail("ArgumentValue", String::from_utf8_lossy(value.as_bytes()))
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_missing_key_fails_only_with_if_match() {
        let code = |condition, result| {
            let target = DeleteTarget { key: "k".into(), condition, modified_ms: None, size: Some(3) };
            map_delete_result(result, &target).map(drop).map_err(|error| error.code)
        };
        assert_eq!(code(WriteCondition::Always, Ok(DeleteOutcome::Nothing)), Ok(()));
        assert_eq!(code(WriteCondition::Always, Err(Rejection::NoSuchKey)), Ok(()));
        assert_eq!(code(WriteCondition::Exists, Err(Rejection::NoSuchKey)), Err(Code::NoSuchKey));
        assert_eq!(code(WriteCondition::Always, Err(Rejection::PreconditionFailed)), Err(Code::PreconditionFailed));
    }

    #[test]
    fn a_time_before_1970_matches_no_object() {
        assert_eq!(parse_modified_ms("Sun, 06 Nov 1994 08:49:37 GMT"), Some(784_111_777_000));
        assert_eq!(parse_modified_ms("1969-12-31T23:59:59Z"), Some(u64::MAX));
        assert_eq!(parse_modified_ms("soon"), None);
    }
}
