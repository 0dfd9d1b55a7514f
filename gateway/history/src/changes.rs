//! Finds a change to undo: writes and deletes over time, deleted keys, and the previous state of a key. The responses
//! show no more of an object than a listing does.

use cairn_gateway_admin_types::history::{
    ActivityBin, ActivityReport, DeletedKey, DeletedKeys, KeyStates, ObjectSummary, PastState,
};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gate::history::{self, HistoryAction};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error, invalid_argument};
use cairn_gateway_protocol::xml::{format_iso_8601, format_rfc_3339};
use cairn_storage_api::meta::changes::{self, ChangeCountBin, MAX_ACTIVITY_BINS, VersionSummary};
use cairn_storage_api::meta::history::HistoryPoint;
use cairn_storage_api::meta::queries;
use cairn_storage_base::types::{ClusterLevel, now_ms};

use super::diff::PAGE_LEN;
use super::input;
use super::step::StepDeadline;

const DEFAULT_BINS: u32 = 120;

pub async fn get_activity(gateway: &Gateway, request: GatewayRequest) -> Result<ActivityReport, S3Error> {
    let access = authorize_search(gateway, &request, HistoryAction::ListSnapshots).await?;
    let from_ms = parse_time_parameter(&request, "from-ms")?.unwrap_or(0);
    let to_ms = parse_time_parameter(&request, "to-ms")?.unwrap_or(u64::MAX);
    if from_ms > to_ms {
        return Err(invalid_argument("`from-ms` must not be after `to-ms`."));
    }
    let from_s = from_ms / 1000;
    let to_s = to_ms.div_ceil(1000).min(now_ms() / 1000 + 1);
    let bins = input::parse_count_parameter(&request, "bins")?.unwrap_or(DEFAULT_BINS).min(MAX_ACTIVITY_BINS);
    let (_, activity) = access.query_bucket_group(|bucket| queries::Activity { bucket, from_s, to_s, bins }).await?;
    let bin = |(number, bin): (u64, &ChangeCountBin)| ActivityBin {
        start_ms: seconds_to_millis(activity.from_s + number * activity.step_s),
        writes: bin.writes,
        deletes: bin.deletes,
        first_delete_ms: bin.first_delete_s.map(seconds_to_millis),
    };
    Ok(ActivityReport {
        from_ms: seconds_to_millis(activity.from_s),
        to_ms: seconds_to_millis(activity.to_s),
        step_ms: seconds_to_millis(activity.step_s),
        bins: (0..).zip(&activity.bins).map(bin).collect(),
        counted_from_ms: activity.counted_from_s.map(seconds_to_millis),
    })
}

pub async fn list_deleted_keys(gateway: &Gateway, request: GatewayRequest) -> Result<DeletedKeys, S3Error> {
    let [prefix, delimiter, start] = ["prefix", "delimiter", "start"].map(|name| request.query.get(name).unwrap_or(""));
    request.trail.record_bucket_and_key(&request.bucket, prefix);
    let access = authorize_search(gateway, &request, HistoryAction::FindChanges { prefix }).await?;
    input::check_key_len("prefix", prefix)?;
    input::check_key_len("delimiter", delimiter)?;
    input::check_key_len("start", start)?;
    let mut limit = input::parse_count_parameter(&request, "limit")?.unwrap_or(PAGE_LEN).min(PAGE_LEN);

    let mut response = DeletedKeys { keys: Vec::new(), prefixes: Vec::new(), next: Some(start.to_owned()) };
    let deadline = StepDeadline::start();
    while let Some(start) = response.next.take() {
        let query = |bucket| {
            let prefix = prefix.to_owned();
            let delimiter = Some(delimiter.to_owned());
            queries::DeletedKeys { bucket, prefix, delimiter, start: start.clone(), limit }
        };
        let (_, page) = access.query_bucket_group(query).await?;
        limit = limit.saturating_sub((page.keys.len() + page.prefixes.len()) as u32);
        response.keys.extend(page.keys.into_iter().filter_map(|(key, state)| {
            let PastState { point, object, ended } = to_api_past_state(state);
            Some(DeletedKey { key, point, object: object?, deleted: ended })
        }));
        response.prefixes.extend(page.prefixes);
        response.next = page.next;
        if limit == 0 || deadline.has_passed() {
            break;
        }
    }
    Ok(response)
}

pub async fn get_current_and_previous_state(gateway: &Gateway, request: GatewayRequest) -> Result<KeyStates, S3Error> {
    let key = request.query.get("key").unwrap_or_default();
    request.trail.record_bucket_and_key(&request.bucket, key);
    let access = authorize_search(gateway, &request, HistoryAction::FindChanges { prefix: key }).await?;
    input::check_key_len("key", key)?;
    if key.is_empty() {
        return Err(invalid_argument("`key` is required."));
    }
    let (_, (current, previous)) =
        access.query_bucket_group(|bucket| queries::Previous { bucket, key: key.to_owned() }).await?;
    Ok(KeyStates { current: current.map(to_object_summary), previous: previous.map(to_api_past_state) })
}

async fn authorize_search(
    gateway: &Gateway,
    request: &GatewayRequest,
    action: HistoryAction<'_>,
) -> Result<BucketAccess, S3Error> {
    let access = history::authorize_history_action(gateway, request, action).await?;
    let level_check = gateway.cluster_level().require(ClusterLevel::V5, "Searching a bucket's history");
    level_check.map(|()| access).map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))
}

fn parse_time_parameter(request: &GatewayRequest, name: &str) -> Result<Option<u64>, S3Error> {
    let parsed = request.query.get(name).filter(|value| !value.is_empty()).map(str::parse).transpose();
    parsed.map_err(|_| invalid_argument(format!("`{name}` must be a time in Unix milliseconds.")))
}

fn seconds_to_millis(seconds: u64) -> u64 {
    seconds.saturating_mul(1000)
}

fn to_api_past_state(state: changes::PastState) -> PastState {
    let point = match state.point {
        HistoryPoint::Now => "now".to_owned(),
        HistoryPoint::Snapshot(name) => name,
        HistoryPoint::Time(time_ms) => format_rfc_3339(time_ms).replace(".000", "").replace(['-', ':'], ""),
    };
    PastState {
        point,
        object: state.object.map(to_object_summary),
        ended: state.ended_s.map(seconds_to_millis).map(format_rfc_3339),
    }
}

fn to_object_summary(summary: VersionSummary) -> ObjectSummary {
    ObjectSummary { size: summary.size, etag: summary.etag.to_string(), modified: format_iso_8601(summary.modified_ms) }
}
