//! `cairn snapshot create`, `list`, `delete`, `schedule` and `unschedule`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::history::{HistoryOverview, NamedPoint, NewSchedule};
use cairn_gateway_admin_types::routes;
use serde_json::json;
use time::OffsetDateTime;
use time::macros::format_description;

use super::api::BucketHistoryClient;
use super::arguments::ConsentArgs;
use super::length::DurationArgument;
use super::moment::MomentArgument;
use super::output::{HistoryOutput, format_duration_ms, truncate_to_seconds};

pub async fn create(
    endpoint: &AdminEndpoint,
    bucket: &str,
    name: Option<String>,
    at: Option<&MomentArgument>,
) -> Result<()> {
    let bucket = BucketHistoryClient { endpoint, name: bucket };
    let name_format = format_description!("manual-[year][month][day]-[hour][minute][second]");
    let name = name.map_or_else(|| OffsetDateTime::now_utc().format(name_format), Ok)?;
    let at = bucket.resolve_moment(at.unwrap_or(&MomentArgument::Now)).await?;
    let snapshot =
        endpoint.call(routes::add_snapshot(bucket.name, &NamedPoint { name, at: Some(at.to_api_string()) })).await?;
    let store = endpoint.alias().map_or("s3://".to_owned(), |alias| format!("{alias}/"));
    let line = format!("Created snapshot {}. Read it as {store}{}", snapshot.name, snapshot.bucket);
    HistoryOutput::new(endpoint).print_text_or_json(&[line], &snapshot)
}

pub async fn list(endpoint: &AdminEndpoint, bucket: &str) -> Result<()> {
    let overview = BucketHistoryClient { endpoint, name: bucket }.fetch_overview().await?;
    let mut lines = render_table(&overview);
    if lines.is_empty() {
        lines.push(format!("{bucket} has no snapshots."));
    }
    HistoryOutput::new(endpoint)
        .print_text_or_json(&lines, &json!({ "bucket": bucket, "snapshots": overview.snapshots }))
}

/// Formats the snapshots of a bucket's overview; no lines if it has none.
pub fn render_table(overview: &HistoryOverview) -> Vec<String> {
    let Some(longest) = overview.snapshots.iter().map(|snapshot| snapshot.name.len()).max() else {
        return Vec::new();
    };
    let width = longest.clamp("NAME".len(), 100) + 2;
    let row =
        |[name, time, kind, expires, view]: [&str; 5]| format!("{name:<width$}{time:<22}{kind:<11}{expires:<22}{view}");
    let rows = overview.snapshots.iter().map(|snapshot| {
        let time = truncate_to_seconds(&snapshot.time);
        let expires = truncate_to_seconds(snapshot.expires.as_deref().unwrap_or("-"));
        row([&snapshot.name, &time, snapshot.kind.name(), &expires, &snapshot.bucket])
    });
    std::iter::once(row(["NAME", "TIME", "KIND", "EXPIRES", "READ AS"])).chain(rows).collect()
}

pub async fn delete(endpoint: &AdminEndpoint, bucket: &str, names: &[String], consent: ConsentArgs) -> Result<()> {
    let mut seen = BTreeSet::new();
    let names: Vec<_> = names.iter().map(String::as_str).filter(|name| seen.insert(*name)).collect();
    let mut usage_note = String::new();
    if let Some(HistoryOverview { snapshots, usage, .. }) =
        (BucketHistoryClient { endpoint, name: bucket }).fetch_overview_if_allowed().await?
    {
        for name in &names {
            let exists = snapshots.iter().any(|snapshot| snapshot.name == *name);
            ensure!(exists, "{bucket} has no snapshot {name} (NoSuchSnapshot); nothing was changed");
        }
        let all_snapshots = format_count(snapshots.len() as u64, "snapshot");
        let versions = format_count(usage.objects, "past version");
        usage_note =
            format!(" The bucket has {all_snapshots}, and its history holds {versions} ({}).", ByteSize(usage.bytes));
    }
    if needs_confirmation(consent.yes) {
        let total = format_count(names.len() as u64, "snapshot");
        require_typed_yes(&format!(
            "This deletes {total} of {bucket} ({}), and cannot be undone.{usage_note}",
            names.join(", ")
        ))?;
    }
    let mut output = HistoryOutput::new(endpoint);
    for name in names {
        let response = endpoint.call(routes::remove_snapshot(bucket, name)).await;
        response.with_context(|| format!("failed to delete snapshot {name}"))?;
        output.print_text_or_json(
            &[format!("Deleted snapshot {name}.")],
            &json!({ "bucket": bucket, "deleted": name }),
        )?;
    }
    Ok(())
}

pub async fn set_schedule(
    endpoint: &AdminEndpoint,
    bucket: &str,
    name: &str,
    interval: DurationArgument,
    keep: u32,
    consent: ConsentArgs,
) -> Result<()> {
    let every_ms = interval.ms;
    let warning = match (BucketHistoryClient { endpoint, name: bucket }).fetch_overview_if_allowed().await? {
        Some(overview) => schedule_change_warning(&overview, name, interval, keep)?,
        None => Some(format!("This deletes any snapshots of the schedule {name} beyond the newest {keep}.")),
    };
    if let Some(warning) = warning.filter(|_| needs_confirmation(consent.yes)) {
        require_typed_yes(&warning)?;
    }
    let overview = endpoint.call(routes::put_schedule(bucket, name, &NewSchedule { every_ms, keep })).await?;
    let line =
        format!("Schedule {name} takes a snapshot every {} and keeps the newest {keep}.", format_duration_ms(every_ms));
    HistoryOutput::new(endpoint).print_text_or_json(&[line], &overview)
}

/// Returns a warning if the new schedule deletes existing snapshots, at once or sooner than the old one would.
fn schedule_change_warning(
    overview: &HistoryOverview,
    name: &str,
    interval: DurationArgument,
    keep: u32,
) -> Result<Option<String>> {
    let snapshot_count =
        overview.snapshots.iter().filter(|snapshot| snapshot.schedule.as_deref() == Some(name)).count() as u64;
    if snapshot_count == 0 {
        return Ok(None);
    }
    // A schedule also takes over the snapshots of a removed one that had its name.
    let old = overview.schedules.iter().find(|schedule| schedule.name == name);
    interval.reject_ambiguous_unit_if_shorter(old.map(|old| old.every_ms))?;
    let excess = snapshot_count.saturating_sub(keep.into());
    let span_ms = interval.ms.saturating_mul(keep.into());
    let is_shorter = old.is_none_or(|old| span_ms < old.every_ms.saturating_mul(old.keep.into()));
    Ok((excess > 0 || is_shorter).then(|| {
        let snapshot_count = format_count(snapshot_count, "snapshot");
        let span = format_duration_ms(span_ms);
        format!("The schedule {name} has {snapshot_count}. This deletes {excess} now and the rest within {span}, and cannot be undone.")
    }))
}

pub async fn remove_schedule(endpoint: &AdminEndpoint, bucket: &str, name: &str) -> Result<()> {
    let overview = endpoint.call(routes::remove_schedule(bucket, name)).await?;
    HistoryOutput::new(endpoint)
        .print_text_or_json(&[format!("Removed schedule {name}. Its snapshots stay.")], &overview)
}
