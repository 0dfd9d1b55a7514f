//! Queues what the destinations lack, waits until it is sent, and verifies the result.

use std::time::Duration;

use anyhow::Result;
use cairn_cli_common::confirm::{confirm, count};
use cairn_cli_common::endpoint::Endpoint;

use super::verify::{Pass, Report, Scope, run};
use super::wait::{STALL_TIMEOUT, wait};

#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub dry_run: bool,
    /// Whether to replace what is newer or extra at the target too. Only root may.
    pub overwrite_target: bool,
    pub stall_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { dry_run: false, overwrite_target: false, stall_timeout: STALL_TIMEOUT }
    }
}

/// Mends the selected buckets' destinations, and returns the differences that remain.
///
/// # Errors
/// A bucket has no rule or cannot be compared, or its queue is stuck.
pub async fn resync(endpoint: &Endpoint, scope: &Scope, options: Options) -> Result<Report> {
    resync_each(endpoint, scope, options, false).await?.complete()
}

/// Like [`resync`], but keeps the error of each bucket's comparison in the report. If `asks` is set, the user
/// must confirm before anything is overwritten.
pub(super) async fn resync_each(endpoint: &Endpoint, scope: &Scope, options: Options, asks: bool) -> Result<Report> {
    let overwrite = options.overwrite_target;
    if options.dry_run || overwrite {
        // Nothing is overwritten until every bucket has been compared, and the effect has been shown.
        let plan = run(endpoint, scope, Pass::Plan { overwrite }).await?;
        if options.dry_run || plan.buckets.iter().any(|bucket| bucket.error.is_some()) {
            return Ok(plan);
        }
        let overwritten: u64 = plan.buckets.iter().map(|bucket| bucket.to_overwrite).sum();
        if asks && overwritten > 0 {
            confirm(&format!("This overwrites {} that only the target has.", count(overwritten, "change")))?;
        }
    }
    let mended = run(endpoint, scope, Pass::Mend { overwrite }).await?;
    if mended.buckets.iter().all(|bucket| bucket.error.is_some()) {
        return Ok(mended);
    }
    wait(endpoint, scope, options.stall_timeout).await?;
    let mut report = run(endpoint, scope, Pass::Verify).await?;
    for before in mended.buckets {
        if let Some(after) =
            report.buckets.iter_mut().find(|it| it.bucket == before.bucket && it.name() == before.name())
        {
            (after.queued, after.error) = (before.queued, before.error.or(after.error.take()));
        }
    }
    Ok(report)
}
