//! DeleteObject: removes a version or adds a delete marker, if the request's conditions hold.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::{self, Code, S3Error};
use cairn_gateway_protocol::lock::wants_bypass;
use cairn_storage_api::meta::command::{DeleteTarget, Deletion, WriteCondition};
use cairn_storage_api::meta::commands::{MaybeReplica, Written};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::UnixMillis;
use futures::future::Either;
use http::HeaderMap;

use super::conditions::{delete_condition, header_name, precondition_failed};
use super::dates::parse_any_date;
use super::{force_delete, group, replica, version};
use crate::no_content;

/// The IAM action required to delete a version that is locked in `GOVERNANCE` mode.
pub(crate) const BYPASS: &str = "s3:BypassGovernanceRetention";

const IF_MATCH_TIME: &str = "x-amz-if-match-last-modified-time";
const IF_MATCH_SIZE: &str = "x-amz-if-match-size";

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObject.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let which = request.version.which()?;
    let target = DeleteTarget {
        key: access.key().to_owned(),
        condition: delete_condition(&request.headers)?,
        modified_ms: header(&request.headers, IF_MATCH_TIME, modified_ms)?,
        size: header(&request.headers, IF_MATCH_SIZE, |text| text.parse().ok())?,
    };
    let marks = replica::marks(&access, &request)?;
    if let Some(marks) = &marks {
        replica::admit(&access, Some(marks), replica::REPLICATE_DELETE).await?;
        let is_supported = marks.replica.is_none() && target.modified_ms.is_none() && target.size.is_none();
        if which != VersionSelector::Current || target.demands() && !is_supported {
            let problem =
                "The copy of a delete marker cannot have a version id, or a condition but an import's If-Match.";
            return Err(S3Error::with(Code::InvalidArgument, problem));
        }
    }
    if target.demands() {
        access.admit_to_read_version(&target.key, &request.version).await?;
    }
    if let Some(marks) = &marks {
        return Box::pin(receive_marker(&access, marks, &target.condition)).await;
    }
    if which == VersionSelector::Current && force_delete::is_requested(&request.headers) {
        Box::pin(force_delete::check(&access)).await?;
    }
    let bypass = wants_bypass(&request.headers);
    if bypass {
        access.also(BYPASS, &target.key).await?;
    }
    let deletion = match <[_; 1]>::try_from(send(&access, &[(target.clone(), which)], bypass).await?) {
        Ok([result]) => check_outcome(result, &target)?,
        Err(results) => return Err(error::unexpected_response(&results)),
    };
    let mut response = no_content();
    let headers = response.headers_mut();
    if let Deletion::Removed { version, null, .. } | Deletion::Marked { version, null } = deletion {
        version::insert(headers, version::VERSION_ID, &access.found(), (version, null));
    }
    if let Deletion::Removed { marker: true, .. } | Deletion::Marked { .. } = deletion {
        version::insert_marker(headers);
    }
    Ok(response)
}

/// Adds a replicated or imported delete marker, unless the key already has it.
async fn receive_marker(access: &Access, marks: &replica::Marks, condition: &WriteCondition) -> Reply {
    let mark =
        marks.arrival.map(Either::Left).or(marks.replica.as_ref().map(Either::Right)).ok_or(Code::InvalidArgument)?;
    let command = |bucket| {
        let (key, (owner, _)) = (access.key().to_owned(), access.new_object_owner_and_acl(&Asked::Nothing));
        MaybeReplica(match mark {
            Either::Left(arrival) => Either::Left(commands::ReceiveMarker {
                bucket,
                key,
                owner,
                condition: condition.clone(),
                replica: marks.replica.clone(),
                arrival,
            }),
            Either::Right(replica) => Either::Right(commands::Mark { bucket, key, owner, replica: replica.clone() }),
        })
    };
    let rejected = |rejection| match rejection {
        Rejection::Invalid => replica::not_versioned(),
        rejection => group::rejected_write(rejection, access.key(), condition),
    };
    let marker = match access.submit(command).await?.1.map_err(rejected)? {
        Written::AlreadyReplicated(version) => version,
        Written::New(results) => match results[..] {
            [Ok(Deletion::Marked { version, null })] => (!null).then_some(version),
            // An import into a bucket without versioning.
            [Ok(_)] => return Ok(no_content()),
            _ => return Err(error::unexpected_response(&results)),
        },
    };
    let mut response = no_content();
    version::insert_replica(response.headers_mut(), marker);
    version::insert_marker(response.headers_mut());
    Ok(response)
}

/// Sends the delete command to the bucket's Raft group and returns one result per object or version to delete.
pub(super) async fn send(
    access: &Access,
    targets: &[(DeleteTarget, VersionSelector)],
    bypass: bool,
) -> Result<Vec<Result<Deletion, Rejection>>, S3Error> {
    let command = |bucket| {
        let (owner, _) = access.new_object_owner_and_acl(&Asked::Nothing);
        commands::DeleteVersions { bucket, owner, targets: targets.to_vec(), bypass }
    };
    match access.submit(command).await?.1 {
        Ok(results) if results.len() == targets.len() => Ok(results),
        Ok(results) => Err(error::unexpected_response(&results)),
        Err(rejection) => Err(group::rejected(rejection, "")),
    }
}

/// Maps the result of deleting one object or version to S3 semantics: a missing key is not an error unless `If-Match`
/// was given.
pub(super) fn check_outcome(result: Result<Deletion, Rejection>, target: &DeleteTarget) -> Result<Deletion, S3Error> {
    match result {
        Ok(deletion) => Ok(deletion),
        Err(Rejection::NoSuchKey) if target.condition == WriteCondition::Always => Ok(Deletion::Nothing),
        Err(Rejection::PreconditionFailed) => {
            // The rejection does not say which of several conditions failed, so all are named.
            let sent = [
                header_name(&target.condition),
                target.modified_ms.and(Some(IF_MATCH_TIME)),
                target.size.and(Some(IF_MATCH_SIZE)),
            ];
            Err(precondition_failed(&sent.into_iter().flatten().collect::<Vec<_>>().join(",")))
        }
        Err(rejection) => Err(group::rejected(rejection, &target.key)),
    }
}

/// Parses a date into Unix milliseconds, truncated to the second. A date before 1970 maps to a value that matches no
/// object.
pub(super) fn modified_ms(text: &str) -> Option<UnixMillis> {
    let seconds = u64::try_from(parse_any_date(text)?).ok();
    Some(seconds.and_then(|seconds| seconds.checked_mul(1000)).unwrap_or(u64::MAX))
}

fn header<T>(headers: &HeaderMap, name: &'static str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, S3Error> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    value.to_str().ok().and_then(|text| parse(text.trim())).map(Some).ok_or_else(|| {
        S3Error::from(Code::InvalidArgument)
            .detail("ArgumentName", name)
            .detail("ArgumentValue", String::from_utf8_lossy(value.as_bytes()))
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_missing_key_fails_only_where_if_match_asks_for_it() {
        let code = |condition, result| {
            let target = DeleteTarget { key: "k".into(), condition, modified_ms: None, size: Some(3) };
            check_outcome(result, &target).map(drop).map_err(|error| error.code)
        };
        assert_eq!(code(WriteCondition::Always, Ok(Deletion::Nothing)), Ok(()));
        assert_eq!(code(WriteCondition::Always, Err(Rejection::NoSuchKey)), Ok(()));
        assert_eq!(code(WriteCondition::Exists, Err(Rejection::NoSuchKey)), Err(Code::NoSuchKey));
        assert_eq!(code(WriteCondition::Always, Err(Rejection::PreconditionFailed)), Err(Code::PreconditionFailed));
    }

    #[test]
    fn a_time_before_1970_matches_no_object() {
        assert_eq!(modified_ms("Sun, 06 Nov 1994 08:49:37 GMT"), Some(784_111_777_000));
        assert_eq!(modified_ms("1969-12-31T23:59:59Z"), Some(u64::MAX));
        assert_eq!(modified_ms("soon"), None);
    }
}
