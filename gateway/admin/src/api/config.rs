//! Cluster-wide settings. `redundancy` changes `failures`, `placement` and `redundancy`. Each metadata group stores a copy
//! of the default history window.

use std::time::{Duration, Instant};

use cairn_gateway_admin_types::settings::ClusterSettingsReport;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, log_unexpected_state};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::history::{HistoryCommand, MAX_HISTORY_WINDOW_MS};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};
use cairn_storage_base::types::{
    ClusterLevel, ClusterMap, DataLayout, GcGrace, PressureChange, ROOT_GROUP, SpacePressure,
};

use super::storage_rules;

/// How long a change of the cluster map is retried while others get ahead of it. During a move the cluster itself
/// changes the map many times a second.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for sending a changed grace time (how soon deleted data is collected) to a Raft group. After a timeout, the
/// group's leader applies the setting later.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The valid range of durations, in milliseconds: one second to ten years.
const DURATION_RANGE_MS: std::ops::RangeInclusive<u64> = 1000..=3_652 * 24 * 60 * 60 * 1000;

pub async fn fetch_settings_report(client: &Client) -> Result<ClusterSettingsReport, S3Error> {
    Ok(build_settings_report(client, &read_newest_map(client).await?, &read_gc_pressure(client).await?).await)
}

pub async fn change_setting(
    client: &Client,
    name: &str,
    value: Option<&str>,
) -> Result<ClusterSettingsReport, S3Error> {
    if name == "history-window" {
        return set_default_history_window(client, value).await;
    }
    if name == "inline-limit" {
        return set_inline_limit(client, value).await;
    }
    if name == "minio-defaults" {
        return set_boolean_setting(client, name, value, ClusterLevel::V5, |map, is_on| map.minio_defaults = is_on)
            .await;
    }
    if name == "own-buckets" {
        return set_boolean_setting(client, name, value, ClusterLevel::V7, |map, is_on| {
            map.new_buckets_need_policy = !is_on
        })
        .await;
    }
    if storage_rules::DEFAULT_RULE_SETTINGS.contains(&name) {
        storage_rules::check_level(client.level())?;
        let value = value.unwrap_or_default();
        let map =
            commit_map_change(client, |map| storage_rules::change_default_rule(&mut map.storage_rule, name, value))
                .await?;
        tracing::info!(name, value, epoch = %map.epoch, "changed a cluster setting");
        // This gateway's next write must already follow the new rule.
        client.refresh_map().await;
        return Ok(build_settings_report(client, &map, &read_gc_pressure(client).await?).await);
    }
    if name == "gc-pressure" {
        let error_message = "The value of gc-pressure must be from 0% to 100%, or off.";
        let percent = (value != Some("off")).then(|| value.unwrap_or_default().parse()).transpose();
        let percent = percent.map_err(|_| S3Error::with_message(Code::InvalidArgument, error_message))?;
        return change_gc_pressure(client, PressureChange::Percent(percent), error_message).await;
    }
    if !matches!(name, "gc-grace" | "gc-pressure-grace" | "out-after") {
        let message = "There is no such setting; choose average-chunk, compression, dedup, failures, gc-grace, \
                       gc-pressure, gc-pressure-grace, history-window, inline-limit, \
                       minio-defaults, out-after, own-buckets, placement or redundancy.";
        return Err(S3Error::with_message(Code::InvalidArgument, message));
    }
    let ms: Option<u64> = value.and_then(|value| value.parse().ok()).filter(|ms| DURATION_RANGE_MS.contains(ms));
    let ms = ms.ok_or_else(|| {
        S3Error::with_message(Code::InvalidArgument, "The duration must be from a second to ten years.")
    })?;
    if name == "gc-pressure-grace" {
        let error_message = "The duration must be at least an hour, to protect uploads and downloads in progress.";
        return change_gc_pressure(client, PressureChange::GraceMs(ms), error_message).await;
    }
    let change = |map: &mut ClusterMap| {
        match name {
            "gc-grace" => map.settings.gc_grace_ms = Some(ms),
            _ => map.settings.out_after_ms = Some(ms),
        }
        Ok(())
    };
    let map = commit_map_change(client, change).await?;
    tracing::info!(name, ms, epoch = %map.epoch, "changed a cluster setting");
    let pressure = read_gc_pressure(client).await?;
    send_grace_to_groups(client, &map, GcGrace::effective(&map.settings, &pressure)).await;
    Ok(build_settings_report(client, &map, &pressure).await)
}

/// Yields once for each attempt to change the cluster map. The time counts from the end of the first attempt.
pub(super) fn map_change_attempts() -> impl Iterator<Item = ()> {
    let mut first_conflict = None;
    let is_in_time = move || first_conflict.get_or_insert_with(Instant::now).elapsed() < CONFLICT_TIMEOUT;
    std::iter::once(()).chain(std::iter::repeat_with(is_in_time).take_while(|in_time| *in_time).map(drop))
}

pub(super) fn too_many_conflicts() -> S3Error {
    S3Error::with_message(Code::OperationAborted, "The cluster map kept changing, so nothing was done. Try again.")
}

/// Applies `change` to the newest cluster map, and returns the committed result.
pub(super) async fn commit_map_change(
    client: &Client,
    change: impl Fn(&mut ClusterMap) -> Result<(), S3Error>,
) -> Result<ClusterMap, S3Error> {
    for () in map_change_attempts() {
        let mut map = read_newest_map(client).await?;
        change(&mut map)?;
        match client.submit(ROOT_GROUP, commands::ReplaceMap { expected: map.epoch, map }).await? {
            Ok(map) => return Ok(map),
            Err(Rejection::MapChanged) => {}
            Err(rejection) => return Err(log_unexpected_rejection(rejection)),
        }
    }
    Err(too_many_conflicts())
}

/// Changes a setting of the cluster map that is on or off, and exists from cluster level `level`.
async fn set_boolean_setting(
    client: &Client,
    name: &str,
    value: Option<&str>,
    level: ClusterLevel,
    set_field: fn(&mut ClusterMap, bool),
) -> Result<ClusterSettingsReport, S3Error> {
    let is_on = match value {
        Some("on") => true,
        Some("off") => false,
        _ => {
            return Err(S3Error::with_message(
                Code::InvalidArgument,
                format!("The value of {name} must be on or off."),
            ));
        }
    };
    let level_check = client.level().require(level, &format!("The setting {name}"));
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))?;
    let change = |map: &mut ClusterMap| {
        set_field(map, is_on);
        Ok(())
    };
    let map = commit_map_change(client, change).await?;
    tracing::info!(name, value, epoch = %map.epoch, "changed a cluster setting");
    // This gateway's next request must already follow the setting.
    client.refresh_map().await;
    Ok(build_settings_report(client, &map, &read_gc_pressure(client).await?).await)
}

/// The root group's leader then decides which groups are at the new limit.
async fn set_inline_limit(client: &Client, value: Option<&str>) -> Result<ClusterSettingsReport, S3Error> {
    let limit = (value != Some("auto")).then(|| value.unwrap_or_default().parse()).transpose().map_err(|_| {
        S3Error::with_message(Code::InvalidArgument, "The value of inline-limit must be a number of bytes, or auto.")
    })?;
    let level_check = client.level().require(ClusterLevel::V7, "The setting inline-limit");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))?;
    let change = |map: &mut ClusterMap| {
        map.group_layout.inline_limit_bytes = limit;
        Ok(())
    };
    let map = commit_map_change(client, change).await?;
    tracing::info!(name = "inline-limit", value, epoch = %map.epoch, "changed a cluster setting");
    Ok(build_settings_report(client, &map, &read_gc_pressure(client).await?).await)
}

/// Sends the default history window to every metadata group. Fails unless all of them have stored it.
async fn set_default_history_window(client: &Client, value: Option<&str>) -> Result<ClusterSettingsReport, S3Error> {
    let level_check = client.level().require(ClusterLevel::V4, "The setting history-window");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, format!("{error}.")))?;
    let error_message = "The history window must be from a second to ten years, or off.";
    let window_ms = if value == Some("off") { Some(0) } else { value.and_then(|value| value.parse().ok()) };
    let window_ms = window_ms.filter(|ms| *ms == 0 || (1000..=MAX_HISTORY_WINDOW_MS).contains(ms));
    let window_ms = window_ms.ok_or_else(|| S3Error::with_message(Code::InvalidArgument, error_message))?;
    let map = read_newest_map(client).await?;
    let submissions = map.metadata_groups().map(|group| async move {
        let command = HistoryCommand::SetDefaultWindow { window_ms };
        (!matches!(client.submit(group, command).await, Ok(Ok(_)))).then(|| group.to_string())
    });
    let failed_groups: Vec<_> = futures::future::join_all(submissions).await.into_iter().flatten().collect();
    if !failed_groups.is_empty() {
        let problem = format!(
            "The history window may be unchanged in these metadata groups: {}. See `cairn status`, and set it again.",
            failed_groups.join(", ")
        );
        return Err(S3Error::with_message(Code::ServiceUnavailable, problem));
    }
    tracing::info!(name = "history-window", ms = window_ms, "changed a cluster setting");
    fetch_settings_report(client).await
}

/// Returns the longest default history window among the metadata groups that respond, and whether every group has it.
async fn read_longest_history_window(client: &Client, map: &ClusterMap) -> (Option<u64>, Option<bool>) {
    if client.level() < ClusterLevel::V4 {
        return (None, None);
    }
    let responses = map.metadata_groups().map(|group| async move {
        tokio::time::timeout(GROUP_TIMEOUT, client.read(group, queries::DefaultWindow {})).await.ok()?.ok()
    });
    let windows = futures::future::join_all(responses).await;
    let longest = windows.iter().flatten().max().copied();
    (longest, Some(longest.is_some() && windows.iter().all(|window| *window == longest)))
}

/// Changes a setting that makes garbage collection run sooner when disks are nearly full. `error_message` is the error message
/// if the root group rejects the value.
async fn change_gc_pressure(
    client: &Client,
    change: PressureChange,
    error_message: &'static str,
) -> Result<ClusterSettingsReport, S3Error> {
    let summary = match &change {
        PressureChange::Percent(Some(percent)) => format!("gc-pressure {percent}%"),
        PressureChange::Percent(None) => "gc-pressure off".to_owned(),
        PressureChange::GraceMs(ms) => format!("gc-pressure-grace {ms} ms"),
        PressureChange::Active(is_active) => format!("pressure active: {is_active}"),
    };
    match client.submit(ROOT_GROUP, RootCommand::ChangePressure(change)).await? {
        Ok(_) => tracing::info!(change = summary, "changed a cluster setting"),
        Err(Rejection::Invalid) => return Err(S3Error::with_message(Code::InvalidArgument, error_message)),
        Err(rejection) => return Err(log_unexpected_rejection(rejection)),
    }
    fetch_settings_report(client).await
}

pub async fn read_gc_pressure(client: &Client) -> Result<SpacePressure, S3Error> {
    Ok(client.read(ROOT_GROUP, queries::Pressure {}).await?)
}

pub async fn read_newest_map(client: &Client) -> Result<ClusterMap, S3Error> {
    client.read(ROOT_GROUP, queries::Map {}).await?.ok_or_else(|| log_unexpected_state("Map"))
}

/// Sends the new grace time of garbage collection to all metadata groups now, instead of waiting for each group's
/// leader to apply it.
async fn send_grace_to_groups(client: &Client, map: &ClusterMap, grace: GcGrace) {
    let grace_ms = grace.chunk_grace_ms();
    let submission = map.metadata_groups().map(|group| async move {
        let submission = client.submit(group, Command::SetGrace { grace_ms });
        if !matches!(tokio::time::timeout(GROUP_TIMEOUT, submission).await, Ok(Ok(Ok(_)))) {
            tracing::warn!(%group, "failed to send the new grace period to a group; its leader will apply it later");
        }
    });
    futures::future::join_all(submission).await;
}

/// Returns the value of the setting `placement`.
pub fn placement_name(layout: &DataLayout) -> &'static str {
    if layout.uses_ranges() { "ranges" } else { "rendezvous" }
}

pub async fn build_settings_report(
    client: &Client,
    map: &ClusterMap,
    pressure: &SpacePressure,
) -> ClusterSettingsReport {
    let (history_window_ms, history_window_consistent) = read_longest_history_window(client, map).await;
    ClusterSettingsReport {
        gc_grace_ms: map.settings.gc_grace_ms(),
        gc_pressure_percent: pressure.percent,
        gc_pressure_grace_ms: pressure.grace_ms,
        out_after_ms: map.settings.out_after_ms(),
        failures: Some(map.layout.failures),
        placement: Some(placement_name(&map.layout).to_owned()),
        redundancy: Some(map.layout.redundancy.to_string()),
        history_window_ms,
        history_window_consistent,
        minio_defaults: Some(map.minio_defaults),
        own_buckets: Some(!map.new_buckets_need_policy),
        inline_limit: Some(map.group_layout.inline_limit_bytes.map_or("auto".to_owned(), |bytes| bytes.to_string())),
        storage_rule: Some(map.storage_rule),
        change: None,
    }
}
