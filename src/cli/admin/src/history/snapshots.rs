//! `cairn snapshot create`, `list`, `delete`, `schedule` and `unschedule`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{confirm, count, must_ask};
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::{NamedPoint, NewSchedule, Overview};
use cairn_gateway_admin_types::routes;
use serde_json::json;
use time::OffsetDateTime;
use time::macros::format_description;

use super::api::Bucket;
use super::arguments::Consent;
use super::length::Length;
use super::moment::Moment;
use super::output::{Output, duration, whole_seconds};

pub async fn create(endpoint: &Endpoint, bucket: &str, name: Option<String>, at: Option<&Moment>) -> Result<()> {
    let bucket = Bucket { endpoint, name: bucket };
    let generated = format_description!("manual-[year][month][day]-[hour][minute][second]");
    let name = name.map_or_else(|| OffsetDateTime::now_utc().format(generated), Ok)?;
    let at = bucket.resolve(at.unwrap_or(&Moment::Now)).await?;
    let snapshot =
        endpoint.call(routes::add_snapshot(bucket.name, &NamedPoint { name, at: Some(at.encoded()) })).await?;
    let store = endpoint.alias().map_or("s3://".to_owned(), |alias| format!("{alias}/"));
    let line = format!("Created snapshot {}. Read it as {store}{}", snapshot.name, snapshot.bucket);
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
    let mut seen = BTreeSet::new();
    let names: Vec<_> = names.iter().map(String::as_str).filter(|name| seen.insert(*name)).collect();
    let mut held = String::new();
    if let Some(Overview { snapshots, usage, .. }) = (Bucket { endpoint, name: bucket }).overview_if_allowed().await? {
        for name in &names {
            let exists = snapshots.iter().any(|snapshot| snapshot.name == *name);
            ensure!(exists, "{bucket} has no snapshot {name} (NoSuchSnapshot); nothing was changed");
        }
        let (all, versions) = (count(snapshots.len() as u64, "snapshot"), count(usage.objects, "past version"));
        held = format!(" The bucket has {all}, and its history holds {versions} ({}).", ByteSize(usage.bytes));
    }
    if must_ask(consent.yes) {
        let total = count(names.len() as u64, "snapshot");
        confirm(&format!("This deletes {total} of {bucket} ({}), and cannot be undone.{held}", names.join(", ")))?;
    }
    let mut output = Output::new(endpoint);
    for name in names {
        let deleted = endpoint.call(routes::remove_snapshot(bucket, name)).await;
        deleted.with_context(|| format!("failed to delete snapshot {name}"))?;
        output.result(&[format!("Deleted snapshot {name}.")], &json!({ "bucket": bucket, "deleted": name }))?;
    }
    Ok(())
}

pub async fn schedule(
    endpoint: &Endpoint,
    bucket: &str,
    name: &str,
    every: Length,
    keep: u32,
    consent: Consent,
) -> Result<()> {
    let every_ms = every.ms;
    let warning = match (Bucket { endpoint, name: bucket }).overview_if_allowed().await? {
        Some(overview) => check_schedule(&overview, name, every, keep)?,
        None => Some(format!("This deletes any snapshots of the schedule {name} beyond the newest {keep}.")),
    };
    if let Some(warning) = warning.filter(|_| must_ask(consent.yes)) {
        confirm(&warning)?;
    }
    let overview = endpoint.call(routes::put_schedule(bucket, name, &NewSchedule { every_ms, keep })).await?;
    let line = format!("Schedule {name} takes a snapshot every {} and keeps the newest {keep}.", duration(every_ms));
    Output::new(endpoint).result(&[line], &overview)
}

/// Returns a warning if the new schedule deletes existing snapshots, at once or sooner than the old one would.
fn check_schedule(overview: &Overview, name: &str, every: Length, keep: u32) -> Result<Option<String>> {
    let taken = overview.snapshots.iter().filter(|snapshot| snapshot.schedule.as_deref() == Some(name)).count() as u64;
    if taken == 0 {
        return Ok(None);
    }
    // A schedule also takes over the snapshots of a removed one that had its name.
    let old = overview.schedules.iter().find(|schedule| schedule.name == name);
    every.check_unit(old.map(|old| old.every_ms))?;
    let (excess, span_ms) = (taken.saturating_sub(keep.into()), every.ms.saturating_mul(keep.into()));
    let is_shorter = old.is_none_or(|old| span_ms < old.every_ms.saturating_mul(old.keep.into()));
    Ok((excess > 0 || is_shorter).then(|| {
        let (taken, span) = (count(taken, "snapshot"), duration(span_ms));
        format!("The schedule {name} has {taken}. This deletes {excess} now and the rest within {span}, and cannot be undone.")
    }))
}

pub async fn unschedule(endpoint: &Endpoint, bucket: &str, name: &str) -> Result<()> {
    let overview = endpoint.call(routes::remove_schedule(bucket, name)).await?;
    Output::new(endpoint).result(&[format!("Removed schedule {name}. Its snapshots stay.")], &overview)
}
