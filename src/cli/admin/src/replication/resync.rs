//! Queues what the destinations lack, waits until it is sent, and verifies the result.

use std::time::Duration;

use anyhow::Result;
use cairn_cli_common::confirm::{format_count, require_typed_yes};
use cairn_cli_common::endpoint::AdminEndpoint;

use super::verify::{ComparisonPass, ComparisonReport, ReplicationScope, compare_or_resync_all_buckets};
use super::wait::{STALL_TIMEOUT, wait_until_sent};

#[derive(Debug, Clone, Copy)]
pub struct ResyncOptions {
    pub dry_run: bool,
    /// Whether to replace what is newer or extra at the target too. Only root may.
    pub overwrite_target: bool,
    pub stall_timeout: Duration,
}

impl Default for ResyncOptions {
    fn default() -> Self {
        Self { dry_run: false, overwrite_target: false, stall_timeout: STALL_TIMEOUT }
    }
}

/// Mends the selected buckets' destinations, and returns the differences that remain.
///
/// # Errors
/// A bucket has no rule or cannot be compared, or its queue is stuck.
pub async fn resync(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    options: ResyncOptions,
) -> Result<ComparisonReport> {
    resync_recording_bucket_errors(endpoint, scope, options, false).await?.ensure_complete()
}

/// Like [`resync`], but keeps the error of each bucket's comparison in the report. If `needs_confirmation` is set, the user
/// must confirm before anything is overwritten.
pub(super) async fn resync_recording_bucket_errors(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    options: ResyncOptions,
    needs_confirmation: bool,
) -> Result<ComparisonReport> {
    let overwrite = options.overwrite_target;
    if options.dry_run || overwrite {
        // Nothing is overwritten until every bucket has been compared, and the effect has been shown.
        let plan = compare_or_resync_all_buckets(endpoint, scope, ComparisonPass::Plan { overwrite }).await?;
        if options.dry_run || plan.buckets.iter().any(|bucket| bucket.error.is_some()) {
            return Ok(plan);
        }
        let overwrite_count: u64 = plan.buckets.iter().map(|bucket| bucket.to_overwrite).sum();
        if needs_confirmation && overwrite_count > 0 {
            require_typed_yes(&format!(
                "This overwrites {} that only the target has.",
                format_count(overwrite_count, "change")
            ))?;
        }
    }
    let resend_report = compare_or_resync_all_buckets(endpoint, scope, ComparisonPass::Resync { overwrite }).await?;
    if resend_report.buckets.iter().all(|bucket| bucket.error.is_some()) {
        return Ok(resend_report);
    }
    wait_until_sent(endpoint, scope, options.stall_timeout).await?;
    let mut report = compare_or_resync_all_buckets(endpoint, scope, ComparisonPass::Verify).await?;
    for before in resend_report.buckets {
        if let Some(after) =
            report.buckets.iter_mut().find(|bucket| bucket.bucket == before.bucket && bucket.name() == before.name())
        {
            (after.queued, after.error) = (before.queued, before.error.or(after.error.take()));
        }
    }
    Ok(report)
}
