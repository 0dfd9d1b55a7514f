//! `cairn history show`, `cairn history window` and `cairn config set history-window`.

use anyhow::{Result, anyhow};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::history::{HistoryOverview, NewWindow};
use cairn_gateway_admin_types::routes;
use futures::future::BoxFuture;

use super::api::BucketHistoryClient;
use super::arguments::{ConsentArgs, WindowArgument};
use super::length::DurationArgument;
use super::output::{HistoryOutput, format_duration_ms, truncate_to_seconds};
use super::snapshots;
use crate::cluster;
use crate::redundancy::ConfigChangeFlags;

/// The cluster setting for the history window of buckets that have none of their own.
pub const DEFAULT_WINDOW_SETTING: &str = "history-window";

pub async fn show(endpoint: &AdminEndpoint, bucket: &str) -> Result<()> {
    let overview = BucketHistoryClient { endpoint, name: bucket }.fetch_overview().await?;
    HistoryOutput::new(endpoint).print_text_or_json(&describe_overview(&overview), &overview)
}

pub async fn set(
    endpoint: &AdminEndpoint,
    bucket: &str,
    WindowArgument(bucket_window): WindowArgument,
    consent: ConsentArgs,
) -> Result<()> {
    let bucket = BucketHistoryClient { endpoint, name: bucket };
    let window_ms = bucket_window.map(|bucket_window| bucket_window.ms);
    let new = bucket_window.unwrap_or(DurationArgument::ZERO);
    if needs_confirmation(consent.yes) || new.is_ambiguous {
        let overview = bucket.fetch_overview_if_allowed().await?;
        new.reject_ambiguous_unit_if_shorter(overview.as_ref().map(effective_window_ms))?;
        match overview {
            _ if !needs_confirmation(consent.yes) => {}
            Some(overview) => {
                let versions = format_count(overview.usage.objects, "past version");
                let bytes = ByteSize(overview.usage.bytes);
                let subject = format!("{} (which holds {versions}, {bytes})", bucket.name);
                confirm_if_shorter(
                    &subject,
                    effective_window_ms(&overview),
                    window_ms.unwrap_or(overview.default_window_ms),
                )?;
            }
            None => {
                require_typed_yes(&format!("This discards any history of {} outside the new window.", bucket.name))?
            }
        }
    }
    let overview = endpoint.call(routes::set_window(bucket.name, &NewWindow { window_ms })).await?;
    let line = format!("History window of {}: {}", bucket.name, describe_window(&overview));
    HistoryOutput::new(endpoint).print_text_or_json(&[line], &overview)
}

/// Runs `cairn config set history-window`.
///
/// # Errors
/// The value is neither a duration nor `off`, the user does not confirm, or the admin API request fails.
#[inline(never)]
pub fn set_default_window<'a>(
    endpoint: &'a AdminEndpoint,
    value: &'a str,
    confirmation: ConfigChangeFlags,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(set_default_window_unboxed(endpoint, value, confirmation))
}

async fn set_default_window_unboxed(
    endpoint: &AdminEndpoint,
    value: &str,
    confirmation: ConfigChangeFlags,
) -> Result<()> {
    let new = WindowArgument::parse(value).ok().and_then(|WindowArgument(length)| length);
    let new = new.ok_or_else(|| anyhow!("{value:?} is neither a duration of 1s or more, such as 7d, nor off"))?;
    let needs_confirmation = !confirmation.dry_run && needs_confirmation(confirmation.yes);
    if needs_confirmation || new.is_ambiguous {
        let old_ms = endpoint.call(routes::config()).await?.history_window_ms.unwrap_or(0);
        new.reject_ambiguous_unit_if_shorter(Some(old_ms))?;
        if needs_confirmation && new.ms < old_ms {
            let totals =
                fetch_default_window_usage_text(endpoint).await.unwrap_or_else(|error| format!("not counted: {error}"));
            confirm_if_shorter(&format!("every bucket that follows the default ({totals})"), old_ms, new.ms)?;
        }
    }
    cluster::set_config_with(endpoint, DEFAULT_WINDOW_SETTING, &format!("{}ms", new.ms), confirmation).await
}

/// Sums the history of the buckets that the caller can list and that follow the default window.
async fn fetch_default_window_usage_text(endpoint: &AdminEndpoint) -> Result<String> {
    let mut buckets = 0;
    let mut versions = 0_u64;
    let mut bytes = 0_u64;
    let mut output = HistoryOutput::new(endpoint);
    for name in endpoint.create_client()?.list_bucket_names().await? {
        output.set_progress(format!("Counting the history of {name}"));
        let HistoryOverview { window_ms, usage, .. } =
            BucketHistoryClient { endpoint, name: &name }.fetch_overview().await?;
        if window_ms.is_none() {
            buckets += 1;
            (versions, bytes) = (versions.saturating_add(usage.objects), bytes.saturating_add(usage.bytes));
        }
    }
    let buckets = format_count(buckets, "bucket");
    let versions = format_count(versions, "past version");
    Ok(format!("among those that you can list: {buckets} with {versions}, {}", ByteSize(bytes)))
}

fn effective_window_ms(overview: &HistoryOverview) -> u64 {
    overview.window_ms.unwrap_or(overview.default_window_ms)
}

fn confirm_if_shorter(subject: &str, old_ms: u64, new_ms: u64) -> Result<()> {
    if new_ms >= old_ms {
        return Ok(());
    }
    require_typed_yes(&format!(
        "This changes the history window of {subject} from {} to {}. History outside the new window is discarded; \
         snapshots stay.",
        format_window(old_ms),
        format_window(new_ms),
    ))
}

fn format_window(window_ms: u64) -> String {
    if window_ms == 0 { "off".to_owned() } else { format_duration_ms(window_ms) }
}

fn describe_window(overview: &HistoryOverview) -> String {
    match overview.window_ms {
        Some(bucket_window) => format_window(bucket_window),
        None => format!("{} (the cluster's default)", format_window(overview.default_window_ms)),
    }
}

fn describe_overview(overview: &HistoryOverview) -> Vec<String> {
    let mut lines = vec![format!("Window     {}", describe_window(overview))];
    lines.extend(overview.oldest.as_ref().map(|oldest| format!("Rewinds to {} or later", truncate_to_seconds(oldest))));
    let objects = overview.usage.objects;
    let bytes = overview.usage.bytes;
    lines.push(format!("Holds      {}, {}", format_count(objects, "past version"), ByteSize(bytes)));
    lines.extend(overview.schedules.iter().map(|schedule| {
        let interval = format_duration_ms(schedule.every_ms);
        format!("Schedule   {}: every {interval}, keeps {}", schedule.name, schedule.keep)
    }));
    match snapshots::render_table(overview) {
        table if table.is_empty() => lines.push("Snapshots  none".to_owned()),
        table => lines.extend(std::iter::once(String::new()).chain(table)),
    }
    lines
}
