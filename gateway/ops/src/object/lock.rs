//! GetObjectRetention, PutObjectRetention, GetObjectLegalHold and PutObjectLegalHold. Retention and legal hold are
//! stored together in one field of the version (`VersionLabel::Lock`), which the state machine updates and enforces.
//!
//! A retain-until date keeps its milliseconds. It is rounded up to a second at cluster level 1, and if the version
//! already has the rounded date, so that repeating a request from level 1 does not count as shortening the retention.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::{
    RequestedLock, format_retain_until, legal_hold_name, lock_mode_name, parse_retention_xml, read_legal_hold,
    requests_governance_bypass,
};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::command::LockChange;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{Retention, VersionLabel, VersionLock};
use cairn_storage_api::meta::replication::{ReplicatedMetadata, ReplicationCommand};
use cairn_storage_api::meta::{Command, Rejection};
use cairn_storage_base::types::{ClusterLevel, now_ms};
use http::Response;

use super::{metadata, replica, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectRetention.html>
pub async fn get_retention(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let retention = load_object_lock(&access).await?.retention.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut document = XmlDocument::new("Retention");
    document
        .text_element("Mode", lock_mode_name(retention.mode))
        .text_element("RetainUntilDate", &format_retain_until(retention.until_ms));
    Ok(document.into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectLegalHold.html>
pub async fn get_legal_hold(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let legal_hold = load_object_lock(&access).await?.legal_hold.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut document = XmlDocument::new("LegalHold");
    document.text_element("Status", legal_hold_name(legal_hold));
    Ok(document.into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectRetention.html>
pub async fn put_retention(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let retention = {
        let document = request.read_verified_body(access.gateway()).await?;
        parse_retention_xml(&document, now_ms())?
    };
    let access = access.reauthorized_with_lock(RequestedLock { retention, legal_hold: None }).await?;
    authorize_and_submit_lock_change(&access, &request, LockChange::Retention(retention)).await
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectLegalHold.html>
pub async fn put_legal_hold(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let legal_hold = {
        let document = request.read_verified_body(access.gateway()).await?;
        read_legal_hold(&document)?
    };
    let access = access.reauthorized_with_lock(RequestedLock { retention: None, legal_hold: Some(legal_hold) }).await?;
    authorize_and_submit_lock_change(&access, &request, LockChange::LegalHold(legal_hold)).await
}

async fn load_object_lock(access: &BucketAccess) -> Result<VersionLock, S3Error> {
    let (_, object) = metadata::load_version(access, ByteSelection::Nothing).await?;
    access.loaded_bucket().check_object_lock_enabled()?;
    Ok(VersionLock::decode_or_lock_forever(object.record.attributes.label(VersionLabel::Lock)))
}

async fn authorize_and_submit_lock_change(
    access: &BucketAccess,
    request: &GatewayRequest,
    change: LockChange,
) -> HandlerResult {
    let revision = replica::parse_change_lineage(access, request)?.map(|lineage| lineage.legal_hold);
    if revision.is_some() {
        access.authorize_extra_action_on(replica::REPLICATE_OBJECT, access.key()).await?;
    }
    let bypass_governance = requests_governance_bypass(&request.headers);
    if bypass_governance {
        access.authorize_extra_action_on("s3:BypassGovernanceRetention", access.key()).await?;
    }
    let (_, object) = metadata::load_version(access, ByteSelection::Nothing).await?;
    access.loaded_bucket().check_object_lock_enabled()?;
    let change = match change {
        LockChange::Retention(Some(requested)) => {
            let current =
                VersionLock::decode_or_lock_forever(object.record.attributes.label(VersionLabel::Lock)).retention;
            LockChange::Retention(Some(retention_to_store(requested, current, access.gateway().cluster_level())))
        }
        other => other,
    };
    let version = object.record.version;
    let command = |bucket| {
        let key = access.key().to_owned();
        let (Some(revision), LockChange::LegalHold(is_on)) = (revision, change) else {
            return Command::SetLock { bucket, key, version, change, bypass: bypass_governance };
        };
        let value = ReplicatedMetadata::LegalHold(is_on);
        Command::Replication(Box::new(ReplicationCommand::Merge { bucket, key, version, revision, value }))
    };
    match access.submit_command(command).await?.1 {
        Ok(_) => Ok(Response::new(Body::empty())),
        Err(Rejection::SourceChanged) => Err(version::missing_version_or_denied_error(access, None).await),
        Err(rejection) => Err(metadata::rejection_to_error(rejection, access.key())),
    }
}

/// Returns the retention to store when `requested` replaces `current`. The date is rounded up to a whole second in two
/// cases:
///
/// - at cluster level 1, because a gateway of release 0.2.0 shows only whole seconds, and the date that it shows must
///   be the one that is enforced;
/// - if rounding gives `current`'s date, because 0.2.0 rounded every date, and repeating a request must not count as
///   shortening the retention.
pub(super) fn retention_to_store(requested: Retention, current: Option<Retention>, level: ClusterLevel) -> Retention {
    let until_ms = requested.until_ms.div_ceil(1000).saturating_mul(1000);
    let is_repeated = current.is_some_and(|current| current.until_ms == until_ms);
    if is_repeated || level < ClusterLevel::V2 { Retention { until_ms, ..requested } } else { requested }
}

#[cfg(test)]
mod tests {

    use cairn_storage_api::meta::record::LockMode;

    use super::*;

    #[test]
    fn a_date_is_rounded_up_only_at_level_1_or_to_the_current_date() {
        let until = |until_ms: u64| Retention { mode: LockMode::Compliance, until_ms };
        for (requested, current, level, stored) in [
            (5_123, None, ClusterLevel::V1, 6_000),
            (5_000, None, ClusterLevel::V1, 5_000),
            (5_123, None, ClusterLevel::V2, 5_123),
            (5_123, Some(6_000), ClusterLevel::V2, 6_000),
            (5_000, Some(6_000), ClusterLevel::V2, 5_000),
            (5_123, Some(5_500), ClusterLevel::V2, 5_123),
            (6_123, Some(6_000), ClusterLevel::V2, 6_123),
        ] {
            assert_eq!(retention_to_store(until(requested), current.map(until), level), until(stored));
        }
    }
}
