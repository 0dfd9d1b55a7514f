//! `cairn history show`, `cairn history window` and `cairn config set history-window`.

use anyhow::{Result, anyhow};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::history::{NewWindow, Overview};
use cairn_gateway_admin_types::routes;
use futures::future::BoxFuture;

use super::api::Bucket;
use super::arguments::{Consent, Window};
use super::output::{Output, confirm, count, duration, must_ask, whole_seconds};
use super::snapshots;
use crate::cluster;
use crate::redundancy::Confirmation;

/// The cluster setting for the history window of buckets that have none of their own.
pub const DEFAULT_WINDOW: &str = "history-window";

pub async fn show(endpoint: &Endpoint, bucket: &str) -> Result<()> {
    let overview = Bucket { endpoint, name: bucket }.overview().await?;
    Output::new(endpoint).result(&describe(&overview), &overview)
}

pub async fn set(endpoint: &Endpoint, bucket: &str, Window(window_ms): Window, consent: Consent) -> Result<()> {
    let bucket = Bucket { endpoint, name: bucket };
    if must_ask(consent) {
        let overview = bucket.overview().await?;
        let default = overview.default_window_ms;
        confirm_if_shorter(bucket.name, overview.window_ms.unwrap_or(default), window_ms.unwrap_or(default))?;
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
    let window_ms = Window::parse(value).ok().and_then(|Window(window_ms)| window_ms);
    let window_ms =
        window_ms.ok_or_else(|| anyhow!("{value:?} is neither a duration of 1s or more, such as 7d, nor off"))?;
    if !confirmation.dry_run && must_ask(Consent { yes: confirmation.yes }) {
        let old_ms = endpoint.call(routes::config()).await?.history_window_ms.unwrap_or(0);
        confirm_if_shorter("every bucket that follows the default", old_ms, window_ms)?;
    }
    cluster::set_config_with(endpoint, DEFAULT_WINDOW, &format!("{window_ms}ms"), confirmation).await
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
