//! Has the gateway compare buckets with their destinations page by page, and sums up the results.

use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_cli_common::error::format_error_chain;
use cairn_cli_common::terminal::print;
use cairn_gateway_admin_types::replication::{ComparisonPage, ComparisonStep, Remedy};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::ReplicationQueue;
use http::StatusCode;
use indicatif::ProgressBar;

use super::report::BucketReport;
pub use super::report::Report;
pub use super::scope::Scope;
use super::status::name;
use super::{output, wait};

/// How long a comparison first waits for the versions that are already queued.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Delays before the retries of a page while the cluster is busy or elects a leader.
const RETRY_DELAYS_MS: [u64; 5] = [500, 1_000, 2_000, 4_000, 8_000];

/// The work of a pass over the buckets, besides comparing them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    Verify,
    Plan { overwrite: bool },
    Mend { overwrite: bool },
}

/// Compares the objects of the selected buckets, records the results, and prints them unless JSON is requested. If it
/// finds no difference, the destinations have everything that was written before the call.
///
/// # Errors
/// A bucket has no rule or cannot be compared. Differences are not an error.
pub async fn verify(endpoint: &Endpoint, scope: &Scope) -> Result<Report> {
    verify_each(endpoint, scope).await?.complete()
}

/// Like [`verify`], but keeps each bucket's error in the report.
pub(super) async fn verify_each(endpoint: &Endpoint, scope: &Scope) -> Result<Report> {
    run(endpoint, scope, Pass::Verify).await
}

pub(super) async fn run(endpoint: &Endpoint, scope: &Scope, pass: Pass) -> Result<Report> {
    let queues = wait::settle(endpoint, scope, if pass == Pass::Verify { SETTLE_TIME } else { Duration::ZERO }).await?;
    ensure!(!queues.is_empty(), "no bucket has replication rules{}", scope.for_target());
    let mut report = Report::default();
    for (queue, has_caught_up) in queues {
        let (mut bucket, progress) = (BucketReport::new(&queue), ProgressBar::new_spinner());
        let result = compare(endpoint, (&queue, has_caught_up), pass, (&mut bucket, &progress)).await;
        progress.finish_and_clear();
        bucket.error = result.err().map(|error| format!("{}: {}", name(&queue), format_error_chain(&error)));
        if !endpoint.json && bucket.error.is_none() {
            print(&match pass {
                Pass::Verify => output::summary(&bucket) + &output::advice(&bucket, &endpoint.flags()),
                Pass::Plan { overwrite } => {
                    output::summary(&bucket) + &output::plan(&bucket, overwrite, &endpoint.flags())
                }
                Pass::Mend { .. } => output::queued(&bucket),
            });
        }
        report.buckets.push(bucket);
    }
    Ok(report)
}

/// Compares one bucket with one destination. If its queue `has_caught_up`, whatever is queued now was written after the
/// command began, and is no difference.
async fn compare(
    endpoint: &Endpoint,
    (queue, has_caught_up): (&ReplicationQueue, bool),
    pass: Pass,
    (report, progress): (&mut BucketReport, &ProgressBar),
) -> Result<()> {
    let mut step =
        ComparisonStep { target: queue.target.clone(), destination: queue.destination.clone(), cursor: None };
    loop {
        let mut page = request(endpoint, &queue.bucket, &step, pass).await?;
        let is_in_flight = |remedy| has_caught_up && remedy == Remedy::Wait;
        page.in_flight += page.differences.extract_if(.., |one| is_in_flight(one.remedy)).count() as u64;
        if !endpoint.json && !matches!(pass, Pass::Mend { .. }) {
            let lines: String = page.differences.iter().map(|one| output::difference(&queue.bucket, one)).collect();
            progress.suspend(|| print(&lines));
        }
        let next = page.next.take();
        report.add(page);
        progress.set_message(format!("{}: {} versions compared", name(queue), report.compared));
        if next.is_none() {
            return Ok(());
        }
        ensure!(next != step.cursor, "the target's listing does not advance");
        step.cursor = next;
    }
}

async fn request(endpoint: &Endpoint, bucket: &str, step: &ComparisonStep, pass: Pass) -> Result<ComparisonPage> {
    let mut delays = RETRY_DELAYS_MS.into_iter();
    loop {
        let call = match pass {
            Pass::Verify => routes::verify_replication(bucket, step),
            Pass::Plan { .. } => routes::verify_replication(bucket, step).flag("dry-run", true),
            Pass::Mend { overwrite } => routes::resync_replication(bucket, step).flag("force", overwrite),
        };
        match (endpoint.call(call).await, delays.next()) {
            (Err(error), Some(delay)) if status_of(&error) == Some(StatusCode::SERVICE_UNAVAILABLE) => {
                tokio::time::sleep(Duration::from_millis(delay)).await;
            }
            (response, _) => return response,
        }
    }
}
