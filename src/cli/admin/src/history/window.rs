//! `cairn history show`, `cairn history window` and `cairn config set history-window`.

use anyhow::{Result, anyhow};
use bytesize::ByteSize;
use cairn_cli_common::confirm::{confirm, count, must_ask};
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::{NewWindow, Overview};
use cairn_gateway_admin_types::routes;
use futures::future::BoxFuture;

use super::api::Bucket;
use super::arguments::{Consent, Window};
use super::length::Length;
use super::output::{Output, duration, whole_seconds};
use super::snapshots;
use crate::cluster;
use crate::redundancy::Confirmation;

/// The cluster setting for the history window of buckets that have none of their own.
pub const DEFAULT_WINDOW: &str = "history-window";

pub async fn show(endpoint: &Endpoint, bucket: &str) -> Result<()> {
    let overview = Bucket { endpoint, name: bucket }.overview().await?;
    Output::new(endpoint).result(&describe(&overview), &overview)
}

pub async fn set(endpoint: &Endpoint, bucket: &str, Window(own): Window, consent: Consent) -> Result<()> {
    let bucket = Bucket { endpoint, name: bucket };
    let (window_ms, new) = (own.map(|own| own.ms), own.unwrap_or(Length::ZERO));
    if must_ask(consent.yes) || new.is_ambiguous {
        let overview = bucket.overview_if_allowed().await?;
        new.check_unit(overview.as_ref().map(effective_ms))?;
        match overview {
            _ if !must_ask(consent.yes) => {}
            Some(overview) => {
                let (versions, bytes) = (count(overview.usage.objects, "past version"), ByteSize(overview.usage.bytes));
                let subject = format!("{} (which holds {versions}, {bytes})", bucket.name);
                confirm_if_shorter(&subject, effective_ms(&overview), window_ms.unwrap_or(overview.default_window_ms))?;
            }
            None => confirm(&format!("This discards any history of {} outside the new window.", bucket.name))?,
        }
    }
    let overview = endpoint.call(routes::set_window(bucket.name, &NewWindow { window_ms })).await?;
    let line = format!("History window of {}: {}", bucket.name, describe_window(&overview));
    Output::new(endpoint).result(&[line], &overview)
}

/// Runs `cairn config set history-window`.
///
/// # Errors
/// The value is neither a duration nor `off`, the user does not confirm, or the admin API request fails.
#[inline(never)]
pub fn set_default_window<'a>(
    endpoint: &'a Endpoint,
    value: &'a str,
    confirmation: Confirmation,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(set_default_window_unboxed(endpoint, value, confirmation))
}

async fn set_default_window_unboxed(endpoint: &Endpoint, value: &str, confirmation: Confirmation) -> Result<()> {
    let new = Window::parse(value).ok().and_then(|Window(length)| length);
    let new = new.ok_or_else(|| anyhow!("{value:?} is neither a duration of 1s or more, such as 7d, nor off"))?;
    let asks = !confirmation.dry_run && must_ask(confirmation.yes);
    if asks || new.is_ambiguous {
        let old_ms = endpoint.call(routes::config()).await?.history_window_ms.unwrap_or(0);
        new.check_unit(Some(old_ms))?;
        if asks && new.ms < old_ms {
            let totals = totals_under_default(endpoint).await.unwrap_or_else(|error| format!("not counted: {error}"));
            confirm_if_shorter(&format!("every bucket that follows the default ({totals})"), old_ms, new.ms)?;
        }
    }
    cluster::set_config_with(endpoint, DEFAULT_WINDOW, &format!("{}ms", new.ms), confirmation).await
}

/// Sums the history of the buckets that the caller can list and that follow the default window.
async fn totals_under_default(endpoint: &Endpoint) -> Result<String> {
    let (mut buckets, mut versions, mut bytes) = (0, 0_u64, 0_u64);
    let mut output = Output::new(endpoint);
    for name in endpoint.connect()?.list_bucket_names().await? {
        output.progress(format!("Counting the history of {name}"));
        let Overview { window_ms, usage, .. } = Bucket { endpoint, name: &name }.overview().await?;
        if window_ms.is_none() {
            buckets += 1;
            (versions, bytes) = (versions.saturating_add(usage.objects), bytes.saturating_add(usage.bytes));
        }
    }
    let (buckets, versions) = (count(buckets, "bucket"), count(versions, "past version"));
    Ok(format!("among those that you can list: {buckets} with {versions}, {}", ByteSize(bytes)))
}

fn effective_ms(overview: &Overview) -> u64 {
    overview.window_ms.unwrap_or(overview.default_window_ms)
}

fn confirm_if_shorter(subject: &str, old_ms: u64, new_ms: u64) -> Result<()> {
    if new_ms >= old_ms {
        return Ok(());
    }
    confirm(&format!(
        "This changes the history window of {subject} from {} to {}. History outside the new window is discarded; \
         snapshots stay.",
        length(old_ms),
        length(new_ms),
    ))
}

fn length(window_ms: u64) -> String {
    if window_ms == 0 { "off".to_owned() } else { duration(window_ms) }
}

fn describe_window(overview: &Overview) -> String {
    match overview.window_ms {
        Some(own) => length(own),
        None => format!("{} (the cluster's default)", length(overview.default_window_ms)),
    }
}

fn describe(overview: &Overview) -> Vec<String> {
    let mut lines = vec![format!("Window     {}", describe_window(overview))];
    lines.extend(overview.oldest.as_ref().map(|oldest| format!("Rewinds to {} or later", whole_seconds(oldest))));
    let (objects, bytes) = (overview.usage.objects, overview.usage.bytes);
    lines.push(format!("Holds      {}, {}", count(objects, "past version"), ByteSize(bytes)));
    lines.extend(overview.schedules.iter().map(|schedule| {
        let every = duration(schedule.every_ms);
        format!("Schedule   {}: every {every}, keeps {}", schedule.name, schedule.keep)
    }));
    match snapshots::table(overview) {
        table if table.is_empty() => lines.push("Snapshots  none".to_owned()),
        table => lines.extend(std::iter::once(String::new()).chain(table)),
    }
    lines
}
