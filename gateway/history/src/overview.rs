//! A bucket's history settings. Every route here returns the overview.

use cairn_gateway_admin_types::history::{
    HistoryOverview, HistoryUsageReport, NewSchedule, NewWindow, ScheduleSummary,
};
use cairn_gateway_core::audit::{AuditSubject, AuditTrail};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::history::{self, HistoryAction};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument, no_such_bucket};
use cairn_gateway_protocol::xml::format_rfc_3339;
use cairn_storage_api::meta::history::{
    BucketHistoryOverview, HistoryCommand, MAX_HISTORY_WINDOW_MS, MAX_SCHEDULE_NAME_LEN, MAX_SCHEDULES, MAX_SNAPSHOTS,
    SnapshotSchedule, is_valid_snapshot_name,
};
use cairn_storage_api::meta::{Rejection, queries};
use cairn_storage_base::types::now_ms;

use super::step::{history_rejection_to_s3, submit_history_command};
use super::{input, snapshots};

pub async fn get_overview(gateway: &Gateway, request: GatewayRequest) -> Result<HistoryOverview, S3Error> {
    let access = history::authorize_history_action(gateway, &request, HistoryAction::ListSnapshots).await?;
    Ok(to_api_overview(access.bucket_name(), load_overview(&access).await?))
}

pub async fn put_window(gateway: &Gateway, mut request: GatewayRequest) -> Result<HistoryOverview, S3Error> {
    let access = history::authorize_history_action(gateway, &request, HistoryAction::Configure).await?;
    let NewWindow { window_ms } =
        input::read_json_body(gateway, &mut request, r#"{"window_ms": a number or null}"#).await?;
    if window_ms.is_some_and(|ms| ms != 0 && !(1000..=MAX_HISTORY_WINDOW_MS).contains(&ms)) {
        return Err(invalid_argument("The history window must be from a second to ten years, or 0 for none."));
    }
    let result = submit_history_command(&access, |bucket| HistoryCommand::SetWindow { bucket, window_ms }).await?;
    result.map_err(history_rejection_to_s3)?;
    load_overview_redacted_for_caller(&access, request).await
}

pub async fn put_schedule(
    gateway: &Gateway,
    mut request: GatewayRequest,
    name: &str,
) -> Result<HistoryOverview, S3Error> {
    request.trail.record_subject(AuditSubject::Schedule, name);
    let access = history::authorize_history_action(gateway, &request, HistoryAction::Configure).await?;
    let NewSchedule { every_ms, keep } =
        input::read_json_body(gateway, &mut request, r#"{"every_ms", "keep"}"#).await?;
    if !is_valid_snapshot_name(name) || name.len() > MAX_SCHEDULE_NAME_LEN {
        return Err(invalid_argument(format!(
            "A schedule's name has up to {MAX_SCHEDULE_NAME_LEN} lowercase letters, digits and hyphens, with no hyphen \
             at either end."
        )));
    }
    if !(1000..=MAX_HISTORY_WINDOW_MS).contains(&every_ms) {
        return Err(invalid_argument("A schedule's period must be from a second to ten years."));
    }
    if !(1..=MAX_SNAPSHOTS).contains(&(keep as usize)) {
        return Err(invalid_argument(format!("A schedule must keep from 1 to {MAX_SNAPSHOTS} snapshots.")));
    }
    let schedule = SnapshotSchedule { name: name.to_owned(), every_ms, keep };
    match submit_history_command(&access, |bucket| HistoryCommand::PutSchedule { bucket, schedule: schedule.clone() })
        .await?
    {
        Ok(_) => load_overview_redacted_for_caller(&access, request).await,
        Err(Rejection::LimitExceeded) => {
            let message = format!(
                "A bucket can have at most {MAX_SCHEDULES} schedules, and at most {MAX_SNAPSHOTS} snapshots including \
                 those that its schedules will keep."
            );
            Err(S3Error::with_message(Code::LimitExceeded, message))
        }
        Err(rejection) => Err(history_rejection_to_s3(rejection)),
    }
}

pub async fn delete_schedule(
    gateway: &Gateway,
    request: GatewayRequest,
    name: &str,
) -> Result<HistoryOverview, S3Error> {
    request.trail.record_subject(AuditSubject::Schedule, name);
    let access = history::authorize_history_action(gateway, &request, HistoryAction::Configure).await?;
    if !is_valid_snapshot_name(name) {
        return Err(Code::NoSuchSchedule.into());
    }
    let result =
        submit_history_command(&access, |bucket| HistoryCommand::DeleteSchedule { bucket, name: name.to_owned() })
            .await?;
    result.map_err(history_rejection_to_s3)?;
    load_overview_redacted_for_caller(&access, request).await
}

/// Fetches the bucket's history settings, snapshots and usage.
pub async fn load_overview(access: &BucketAccess) -> Result<BucketHistoryOverview, S3Error> {
    let (_, overview) = access.query_bucket_group(|bucket| queries::Overview { bucket }).await?;
    overview.ok_or_else(|| no_such_bucket(access.bucket_name()))
}

async fn load_overview_redacted_for_caller(
    access: &BucketAccess,
    request: GatewayRequest,
) -> Result<HistoryOverview, S3Error> {
    let mut overview = load_overview(access).await?;
    // The audit line keeps the decision on the change.
    let request = GatewayRequest { trail: AuditTrail::default(), ..request };
    match history::authorize_history_action(access.gateway(), &request, HistoryAction::ListSnapshots).await {
        Ok(_) => {}
        Err(error) if error.code == Code::AccessDenied => overview.snapshots.clear(),
        Err(error) => return Err(error),
    }
    Ok(to_api_overview(access.bucket_name(), overview))
}

fn to_api_overview(bucket: &str, overview: BucketHistoryOverview) -> HistoryOverview {
    let schedule = |SnapshotSchedule { name, every_ms, keep }| ScheduleSummary { name, every_ms, keep };
    HistoryOverview {
        bucket: bucket.to_owned(),
        window_ms: overview.window_ms,
        default_window_ms: overview.default_window_ms,
        oldest: overview.oldest_ms.map(format_rfc_3339),
        now: format_rfc_3339(now_ms()),
        snapshots: overview
            .snapshots
            .into_iter()
            .map(|snapshot| snapshots::to_snapshot_summary(bucket, snapshot))
            .collect(),
        schedules: overview.schedules.into_iter().map(schedule).collect(),
        usage: HistoryUsageReport { objects: overview.objects, bytes: overview.bytes },
    }
}
