//! `cairn snapshot create`, `list`, `delete`, `schedule` and `unschedule`.

use cairn_gateway_admin_types::history::{NamedPoint, NewSchedule, Overview};
use cairn_gateway_admin_types::routes;
use serde_json::json;
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_cli_common::endpoint::Endpoint;
use time::OffsetDateTime;
use time::macros::format_description;

use super::api::Bucket;
use super::arguments::{Consent, milliseconds};
use super::moment::Moment;
use super::output::{Output, confirm, duration, must_ask, whole_seconds};

pub async fn create(endpoint: &Endpoint, bucket: &str, name: Option<String>, at: Option<&Moment>) -> Result<()> {
    let bucket = Bucket { endpoint, name: bucket };
    let generated = format_description!("manual-[year][month][day]-[hour][minute][second]");
    let name = name.map_or_else(|| OffsetDateTime::now_utc().format(generated), Ok)?;
    let at = bucket.resolve(at.unwrap_or(&Moment::Now)).await?;
    let snapshot =
        endpoint.call(routes::add_snapshot(bucket.name, &NamedPoint { name, at: Some(at.encoded()) })).await?;
    let line = format!("Created snapshot {}. Read it as s3://{}", snapshot.name, snapshot.bucket);
    Output::new(endpoint).result(&[line], &snapshot)
}

pub async fn list(endpoint: &Endpoint, bucket: &str) -> Result<()> {
    let overview = Bucket { endpoint, name: bucket }.overview().await?;
    let mut lines = table(&overview);
    if lines.is_empty() {
        lines.push(format!("{bucket} has no snapshots."));
    }
    Output::new(endpoint).result(&lines, &json!({ "bucket": bucket, "snapshots": overview.snapshots }))
}

/// Formats the snapshots of a bucket's overview; no lines if it has none.
pub fn table(overview: &Overview) -> Vec<String> {
    let Some(longest) = overview.snapshots.iter().map(|snapshot| snapshot.name.len()).max() else {
        return Vec::new();
    };
    let width = longest.clamp("NAME".len(), 100) + 2;
    let row =
        |[name, time, kind, expires, view]: [&str; 5]| format!("{name:<width$}{time:<22}{kind:<11}{expires:<22}{view}");
    let rows = overview.snapshots.iter().map(|snapshot| {
        let time = whole_seconds(&snapshot.time);
        let expires = whole_seconds(snapshot.expires.as_deref().unwrap_or("-"));
        row([&snapshot.name, &time, snapshot.kind.name(), &expires, &snapshot.bucket])
    });
    std::iter::once(row(["NAME", "TIME", "KIND", "EXPIRES", "READ AS"])).chain(rows).collect()
}

pub async fn delete(endpoint: &Endpoint, bucket: &str, names: &[String], consent: Consent) -> Result<()> {
    if must_ask(consent) {
        let noun = if names.len() == 1 { "snapshot" } else { "snapshots" };
        confirm(&format!("This deletes the {noun} {} of {bucket}, and cannot be undone.", names.join(", ")))?;
    }
    let mut output = Output::new(endpoint);
    for name in names {
        let deleted = endpoint.call(routes::remove_snapshot(bucket, name)).await;
        deleted.with_context(|| format!("failed to delete snapshot {name}"))?;
        output.result(&[format!("Deleted snapshot {name}.")], &json!({ "bucket": bucket, "deleted": name }))?;
    }
    Ok(())
}

pub async fn schedule(endpoint: &Endpoint, bucket: &str, name: &str, every: Duration, keep: u32) -> Result<()> {
    let every_ms = milliseconds(every);
    let overview = endpoint.call(routes::put_schedule(bucket, name, &NewSchedule { every_ms, keep })).await?;
    let line = format!("Schedule {name} takes a snapshot every {} and keeps the newest {keep}.", duration(every_ms));
    Output::new(endpoint).result(&[line], &overview)
}

pub async fn unschedule(endpoint: &Endpoint, bucket: &str, name: &str) -> Result<()> {
    let overview = endpoint.call(routes::remove_schedule(bucket, name)).await?;
    Output::new(endpoint).result(&[format!("Removed schedule {name}. Its snapshots stay.")], &overview)
}
