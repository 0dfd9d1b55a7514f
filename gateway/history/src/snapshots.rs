//! Creates and deletes snapshots.

use cairn_gateway_admin_types::call::EmptyResponse;
use cairn_gateway_admin_types::history::{self as wire, NamedPoint, SnapshotSummary};
use cairn_gateway_core::audit::AuditSubject;
use cairn_gateway_core::gate::history::{self, HistoryAction};
use cairn_gateway_core::gate::{AuthorizedPass, BucketAccess};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::bucket_name::{history_view_name, parse_history_point};
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_api::meta::history::{
    BucketSnapshot, HistoryCommand, HistoryError, HistoryPoint, MAX_SNAPSHOT_NAME_LEN, MAX_SNAPSHOTS, SnapshotKind,
    is_valid_snapshot_name,
};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{BucketId, GroupId};

use super::input;
use super::step::{history_rejection_to_s3, submit_history_command};

/// How long the snapshot of a restore or fork lasts if that is never finished: seven days.
const JOB_LIFETIME_MS: u64 = 7 * 24 * 60 * 60 * 1000;

pub async fn create_snapshot(gateway: &Gateway, mut request: GatewayRequest) -> Result<SnapshotSummary, S3Error> {
    let access = history::authorize_history_action(gateway, &request, HistoryAction::CreateSnapshot).await?;
    let NamedPoint { name, at } = input::read_json_body(gateway, &mut request, r#"{"name", "at"}"#).await?;
    request.trail.record_subject(AuditSubject::Snapshot, &name);
    // A name that reads as another point could never be used.
    if !matches!(parse_history_point(&name), Some(HistoryPoint::Snapshot(_))) {
        return Err(invalid_argument(format!(
            "A snapshot's name has up to {MAX_SNAPSHOT_NAME_LEN} lowercase letters, digits and hyphens, with no hyphen \
             at either end. It cannot be `now` or a time."
        )));
    }
    let at = input::parse_and_audit_history_point(&request, "at", at.as_deref().unwrap_or("now"))?;
    Ok(to_snapshot_summary(access.bucket_name(), take_snapshot(&access, &name, &at, SnapshotKind::Manual, None).await?))
}

pub async fn delete_snapshot(gateway: &Gateway, request: GatewayRequest, name: &str) -> Result<EmptyResponse, S3Error> {
    request.trail.record_subject(AuditSubject::Snapshot, name);
    let access = history::authorize_history_action(gateway, &request, HistoryAction::DeleteSnapshot).await?;
    if !is_valid_snapshot_name(name) {
        return Err(Code::NoSuchSnapshot.into());
    }
    let result =
        submit_history_command(&access, |bucket| HistoryCommand::DeleteSnapshot { bucket, name: name.to_owned() })
            .await?;
    result.map(|_| EmptyResponse {}).map_err(history_rejection_to_s3)
}

/// Creates a snapshot of the moment `at`.
///
/// # Errors
/// `SnapshotAlreadyExists`, `LimitExceeded`, `NoSuchSnapshot`, `OutsideHistoryWindow`.
pub async fn take_snapshot(
    access: &BucketAccess,
    name: &str,
    at: &HistoryPoint,
    kind: SnapshotKind,
    lifetime_ms: Option<u64>,
) -> Result<BucketSnapshot, S3Error> {
    let command = |bucket| {
        let name = name.to_owned();
        let at = at.clone();
        let kind = kind.clone();
        commands::CreateSnapshot { bucket, name, at, kind, lifetime_ms }
    };
    match submit_history_command(access, command).await? {
        Ok(snapshot) => Ok(snapshot),
        Err(Rejection::Exists) => {
            Err(S3Error::with_message(Code::SnapshotAlreadyExists, format!("The snapshot {name} already exists.")))
        }
        Err(Rejection::LimitExceeded) => {
            let message = format!("A bucket can have at most {MAX_SNAPSHOTS} snapshots. Delete one first.");
            Err(S3Error::with_message(Code::LimitExceeded, message))
        }
        Err(rejection) => Err(history_rejection_to_s3(rejection)),
    }
}

/// Keeps the moment `at` readable for a restore or a fork, and returns the name of the snapshot that does so.
pub async fn create_pin_snapshot(access: &BucketAccess, job: &str, at: &HistoryPoint) -> Result<String, S3Error> {
    let name = format!("{job}-{:016x}", rand::random::<u64>());
    Ok(take_snapshot(access, &name, at, SnapshotKind::Job, Some(JOB_LIFETIME_MS)).await?.name)
}

/// Deletes a snapshot that [`create_pin_snapshot`] created. A failure is only logged, because the snapshot expires.
pub async fn delete_pin_best_effort(
    gateway: &Gateway,
    pass: AuthorizedPass,
    group: GroupId,
    bucket: BucketId,
    name: &str,
) {
    let command = HistoryCommand::DeleteSnapshot { bucket, name: name.to_owned() };
    let error = match gateway.client(pass).submit(group, command).await {
        Ok(Ok(_) | Err(Rejection::UnknownBucket | Rejection::History(HistoryError::NoSuchSnapshot))) => return,
        Ok(Err(rejection)) => rejection.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(%bucket, snapshot = name, error, "failed to delete a job snapshot; it will expire");
}

pub fn to_snapshot_summary(
    bucket: &str,
    BucketSnapshot { name, at_ms, kind, expires_ms, .. }: BucketSnapshot,
) -> SnapshotSummary {
    let (kind, schedule) = match kind {
        SnapshotKind::Manual => (wire::SnapshotKind::Manual, None),
        SnapshotKind::Scheduled(schedule) => (wire::SnapshotKind::Scheduled, Some(schedule)),
        SnapshotKind::Undo => (wire::SnapshotKind::Undo, None),
        SnapshotKind::Job => (wire::SnapshotKind::Job, None),
    };
    let bucket = history_view_name(bucket, &name);
    SnapshotSummary {
        name,
        time: format_rfc_3339(at_ms),
        kind,
        schedule,
        expires: expires_ms.map(format_rfc_3339),
        bucket,
    }
}
