//! Has the gateway compare buckets with their destinations page by page, and sums up the results.

use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_cli_common::error::format_error_chain;
use cairn_cli_common::terminal::print_or_exit;
use cairn_gateway_admin_types::replication::{ComparisonPage, ComparisonStep, DivergenceRemedy};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::ReplicationQueue;
use http::StatusCode;
use indicatif::ProgressBar;

use super::report::BucketComparison;
pub use super::report::ComparisonReport;
pub use super::scope::ReplicationScope;
use super::status::queue_label;
use super::{output, wait};

/// How long a comparison first waits for the versions that are already queued.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Delays before the retries of a page while the cluster is busy or elects a leader.
const RETRY_DELAYS_MS: [u64; 5] = [500, 1_000, 2_000, 4_000, 8_000];

/// The work of a pass over the buckets, besides comparing them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ComparisonPass {
    Verify,
    Plan { overwrite: bool },
    Resync { overwrite: bool },
}

/// Compares the objects of the selected buckets, records the results, and prints them unless JSON is requested. If it
/// finds no difference, the destinations have everything that was written before the call.
///
/// # Errors
/// A bucket has no rule or cannot be compared. Differences are not an error.
pub async fn verify(endpoint: &AdminEndpoint, scope: &ReplicationScope) -> Result<ComparisonReport> {
    verify_each(endpoint, scope).await?.ensure_complete()
}

/// Like [`verify`], but keeps each bucket's error in the report.
pub(super) async fn verify_each(endpoint: &AdminEndpoint, scope: &ReplicationScope) -> Result<ComparisonReport> {
    compare_or_resync_all_buckets(endpoint, scope, ComparisonPass::Verify).await
}

pub(super) async fn compare_or_resync_all_buckets(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    pass: ComparisonPass,
) -> Result<ComparisonReport> {
    let queues = wait::wait_until_settled_or_timeout(
        endpoint,
        scope,
        if pass == ComparisonPass::Verify { SETTLE_TIMEOUT } else { Duration::ZERO },
    )
    .await?;
    ensure!(!queues.is_empty(), "no bucket has replication rules{}", scope.target_clause());
    let mut report = ComparisonReport::default();
    for (queue, has_caught_up) in queues {
        let mut bucket = BucketComparison::new(&queue);
        let progress = ProgressBar::new_spinner();
        let result = compare_or_resync_bucket(endpoint, &queue, has_caught_up, pass, &mut bucket, &progress).await;
        progress.finish_and_clear();
        bucket.error = result.err().map(|error| format!("{}: {}", queue_label(&queue), format_error_chain(&error)));
        if !endpoint.json && bucket.error.is_none() {
            print_or_exit(&match pass {
                ComparisonPass::Verify => {
                    output::render_summary(&bucket)
                        + &output::render_advice(&bucket, &endpoint.flags_for_suggested_command())
                }
                ComparisonPass::Plan { overwrite } => {
                    output::render_summary(&bucket)
                        + &output::render_plan(&bucket, overwrite, &endpoint.flags_for_suggested_command())
                }
                ComparisonPass::Resync { .. } => output::render_queued(&bucket),
            });
        }
        report.buckets.push(bucket);
    }
    Ok(report)
}

/// Compares one bucket with one destination. If its queue `has_caught_up`, whatever is queued now was written after the
/// command began, and is no difference.
async fn compare_or_resync_bucket(
    endpoint: &AdminEndpoint,
    queue: &ReplicationQueue,
    has_caught_up: bool,
    pass: ComparisonPass,
    report: &mut BucketComparison,
    progress: &ProgressBar,
) -> Result<()> {
    let mut step =
        ComparisonStep { target: queue.target.clone(), destination: queue.destination.clone(), cursor: None };
    loop {
        let mut page = compare_or_resync_page(endpoint, &queue.bucket, &step, pass).await?;
        let is_in_flight = |remedy| has_caught_up && remedy == DivergenceRemedy::Wait;
        page.in_flight += page.differences.extract_if(.., |difference| is_in_flight(difference.remedy)).count() as u64;
        if !endpoint.json && !matches!(pass, ComparisonPass::Resync { .. }) {
            let lines: String = page
                .differences
                .iter()
                .map(|difference| output::render_difference(&queue.bucket, difference))
                .collect();
            progress.suspend(|| print_or_exit(&lines));
        }
        let next = page.next.take();
        report.add_page(page);
        progress.set_message(format!("{}: {} versions compared", queue_label(queue), report.compared));
        if next.is_none() {
            return Ok(());
        }
        ensure!(next != step.cursor, "the target's listing does not advance");
        step.cursor = next;
    }
}

async fn compare_or_resync_page(
    endpoint: &AdminEndpoint,
    bucket: &str,
    step: &ComparisonStep,
    pass: ComparisonPass,
) -> Result<ComparisonPage> {
    let mut delays = RETRY_DELAYS_MS.into_iter();
    loop {
        let call = match pass {
            ComparisonPass::Verify => routes::verify_replication(bucket, step),
            ComparisonPass::Plan { .. } => routes::verify_replication(bucket, step).with_flag("dry-run", true),
            ComparisonPass::Resync { overwrite } => {
                routes::resync_replication(bucket, step).with_flag("force", overwrite)
            }
        };
        match (endpoint.call(call).await, delays.next()) {
            (Err(error), Some(delay)) if error_status(&error) == Some(StatusCode::SERVICE_UNAVAILABLE) => {
                tokio::time::sleep(Duration::from_millis(delay)).await;
            }
            (response, _) => return response,
        }
    }
}
