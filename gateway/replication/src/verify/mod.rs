//! Compares a bucket with its destination, one bounded page for each request, and queues what the destination lacks.
//!
//! A page reads the source, then the queue, then the target. A version that the source listed and the queue did not
//! was therefore sent before the target was listed, if ever. Each difference is then confirmed against the source, which
//! rules out the writes that were made meanwhile. Between pages, all state is in the cursor that the client holds.
//!
//! Noncurrent versions that only the target has are not differences, and neither are delete markers that hide nothing.
//! These cases do count as differences:
//!
//! - A version that only the target's lifecycle expired is missing, as is an object deleted at an unordered target.
//! - A version whose tags or hold changed before the target reached level 5 is changed, until one resync.
//! - In a two-way pair, a write at the target that is slow to come back is extra or newer, until the next run.
//!
//! At an unordered target, `newer` relies on the two clocks.

mod confirm;
mod cursor;
mod finding;
mod ordered;
mod pair;
mod probe;
mod rules;
mod unordered;

use std::sync::Arc;
use std::time::Duration;

use cairn_gateway_admin_types::replication::{ComparisonPage, ComparisonStep, DivergenceRemedy};
use cairn_gateway_core::replication::{ComparisonMode, DestinationComparer, DestinationState};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::replication::{
    MAX_QUEUE_ENTRIES, ReplicationAudit, ReplicationCommand, ReplicationDestination,
};
use cairn_storage_api::meta::{Command, commands, queries};
use cairn_storage_base::types::{GroupId, now_ms};
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use self::cursor::ComparisonCursor;
use self::finding::{ReplicaFinding, ReplicaFix};
use self::pair::ComparisonPair;
use self::probe::{ProbeKind, TargetProbes};
use crate::route::SenderContext;

/// How many versions of each side a page reads. An unordered target may need further requests for each object.
const ORDERED_PAGE_LEN: usize = 4_000;
const UNORDERED_PAGE_LEN: usize = 1_000;

/// How many pages a process compares at once, and how long each may take.
const CONCURRENT_PAGES: usize = 4;
const PAGE_TIMEOUT: Duration = Duration::from_secs(100);

pub(crate) struct ReplicaVerifier {
    context: Arc<SenderContext>,
    page_permits: Semaphore,
    content_probes: TargetProbes,
    approval_probes: TargetProbes,
}

impl ReplicaVerifier {
    /// Offers a verifier to the admin API, for as long as the result is kept.
    pub(crate) fn register(context: &Arc<SenderContext>) -> Arc<dyn DestinationComparer> {
        let page_permits = Semaphore::new(CONCURRENT_PAGES);
        let [content_probes, approval_probes] =
            [ProbeKind::Contents, ProbeKind::Approval].map(|check| TargetProbes::new(context.clone(), check));
        let verifier: Arc<dyn DestinationComparer> =
            Arc::new(Self { context: context.clone(), page_permits, content_probes, approval_probes });
        context.targets().set_comparer(&verifier);
        verifier
    }

    async fn compare_page(
        &self,
        bucket: &DirectoryEntry,
        step: ComparisonStep,
        mode: ComparisonMode,
    ) -> Result<ComparisonPage, S3Error> {
        let _permit = self.page_permits.acquire().await.map_err(|_| Code::ServiceUnavailable)?;
        let resumed = step.cursor.as_deref().map(ComparisonCursor::decode).transpose()?;
        let destination = ReplicationDestination { target: step.target, bucket: step.destination };
        let pair = Box::pin(ComparisonPair::authorize_and_probe_target(&self.context, bucket, destination)).await?;
        let mut cursor = match resumed {
            Some(cursor) => cursor,
            None => Box::pin(load_initial_cursor(&pair)).await?,
        };
        if cursor.subject != pair.fingerprint() {
            let problem = "The rules changed, or a bucket was replaced, during the comparison. Start it again.";
            return Err(S3Error::with_message(Code::OperationAborted, problem));
        }

        let limit = if pair.target_site.is_some() { ORDERED_PAGE_LEN } else { UNORDERED_PAGE_LEN };
        let source = pair.next_source_page(&cursor, limit).await?;
        let queued = pair.find_queued_versions(&source.entries).await?;
        let target = Box::pin(pair.next_target_page(&mut cursor, limit)).await?;
        let mut page = ComparisonPage { versioned: cursor.is_versioned, ..ComparisonPage::default() };
        let is_last = !source.more && !target.more;
        let findings = match pair.target_site {
            Some(target_site) => {
                let sides =
                    ordered::OrderedComparison { rules: &pair.rules, site: pair.site, target_site, now_ms: now_ms() };
                sides.compare_pages_and_advance(&source, &target, &mut cursor, &mut page)?
            }
            None => {
                Box::pin(unordered::compare_current_and_advance(&pair, &source, &target, &mut cursor, &mut page))
                    .await?
            }
        };
        let suspected_count = findings.len();
        let findings = Box::pin(confirm::wait_and_keep_lasting_findings(&pair, findings, &queued)).await?;
        page.in_flight = (suspected_count - findings.len()) as u64;
        // The status shows a queued version until it is sent, so it is not recorded.
        let lasting_count = findings.iter().filter(|finding| finding.remedy != DivergenceRemedy::Wait).count();
        cursor.differences = cursor.differences.saturating_add(lasting_count as u64);

        if let ComparisonMode::Resync { overwrite } = mode {
            page.queued = Box::pin(queue_fixes(&pair, &findings, overwrite)).await?;
        }
        if !is_last {
            page.next = Some(cursor.encode());
        } else if cursor.is_scanning {
            page.notes.push("Existing objects were still being queued, so the result is not recorded.".to_owned());
        } else if cursor.differences > 0 && pair.rules.all.iter().any(|rule| rule.paused) {
            // A paused queue offers no entries, so its versions cannot be told from lost ones.
            page.notes.push(
                "A rule is paused, so the versions that differ may still be queued. The result is not recorded."
                    .to_owned(),
            );
        } else if mode != ComparisonMode::DryRun {
            Box::pin(record_verification(&pair, &cursor)).await?;
            self.content_probes.forget(bucket.id, &pair.rules.destination);
            self.approval_probes.forget(bucket.id, &pair.rules.destination);
        }
        page.differences = findings.iter().map(ReplicaFinding::to_difference).collect();
        Ok(page)
    }
}

impl DestinationComparer for ReplicaVerifier {
    fn compare<'a>(
        &'a self,
        bucket: &'a DirectoryEntry,
        step: ComparisonStep,
        mode: ComparisonMode,
    ) -> BoxFuture<'a, Result<ComparisonPage, S3Error>> {
        Box::pin(async move {
            let problem = format!("The comparison with {} timed out. Check that the target responds.", step.target);
            let page = tokio::time::timeout(PAGE_TIMEOUT, self.compare_page(bucket, step, mode)).await;
            page.map_err(|_| S3Error::with_message(Code::RequestTimeout, problem))?
        })
    }

    fn probe(
        &self,
        group: GroupId,
        bucket: &str,
        audit: &ReplicationAudit,
        max_age: Duration,
    ) -> BoxFuture<'_, DestinationState> {
        Box::pin(self.content_probes.probe_or_reuse_target_state(group, bucket.to_owned(), audit.clone(), max_age))
    }

    fn probe_approval(
        &self,
        group: GroupId,
        bucket: &str,
        audit: &ReplicationAudit,
        max_age: Duration,
    ) -> BoxFuture<'_, DestinationState> {
        Box::pin(self.approval_probes.probe_or_reuse_target_state(group, bucket.to_owned(), audit.clone(), max_age))
    }

    fn access_key(&self, target: &str) -> Option<String> {
        let link = self.context.links.iter().find(|link| link.target.name == target)?;
        Some(link.store.credentials().access_key.to_owned())
    }
}

/// Returns the cursor for the first page.
async fn load_initial_cursor(pair: &ComparisonPair<'_>) -> Result<ComparisonCursor, S3Error> {
    let client = &pair.context.client;
    let queue = (pair.bucket.id, &pair.rules.destination);
    let audits = client.read(pair.group, queries::Audits {}).await?;
    let backlogs = client.read(pair.group, queries::Backlogs {}).await?;
    Ok(ComparisonCursor {
        subject: pair.fingerprint(),
        skips: audits.iter().find(|row| (row.bucket, &row.destination) == queue).map_or(0, |row| row.skips),
        is_scanning: backlogs.iter().any(|row| (row.bucket, &row.destination) == queue && row.scanning),
        // Cairn accepts replicas only into a versioned bucket.
        is_versioned: pair.target_site.is_some() || pair.fetch_is_target_versioned().await,
        ..ComparisonCursor::default()
    })
}

/// Queues the versions that remove the differences, and returns their number.
async fn queue_fixes(
    pair: &ComparisonPair<'_>,
    findings: &[ReplicaFinding<'_>],
    overwrite: bool,
) -> Result<u64, S3Error> {
    let mut versions = Vec::new();
    let mut conflicts = Vec::new();
    for finding in findings.iter().filter(|item| {
        item.remedy == DivergenceRemedy::Resend || overwrite && item.remedy == DivergenceRemedy::Overwrite
    }) {
        match finding.fix {
            ReplicaFix::Resend(change) => {
                versions.extend(finding.original.map(|item| (finding.key.to_owned(), item.version, change)))
            }
            ReplicaFix::Supersede(target_lineage) => conflicts.push(finding.to_conflict(target_lineage)),
        }
    }
    let client = &pair.context.client;
    let bucket = pair.bucket.id;
    let owner = pair.bucket.owner;
    let destination = || pair.rules.destination.clone();
    let mut queued = 0;
    for batch in conflicts.chunks(MAX_QUEUE_ENTRIES) {
        let command = commands::Supersede { bucket, destination: destination(), owner, conflicts: batch.to_vec() };
        queued += u64::from(client.submit(pair.group, command).await?.map_err(log_unexpected_rejection)?);
    }
    for batch in versions.chunks(MAX_QUEUE_ENTRIES) {
        let command = commands::Resend { bucket, destination: destination(), versions: batch.to_vec() };
        queued += u64::from(client.submit(pair.group, command).await?.map_err(log_unexpected_rejection)?);
    }
    pair.context.targets().wake_sender(pair.group);
    Ok(queued)
}

async fn record_verification(pair: &ComparisonPair<'_>, cursor: &ComparisonCursor) -> Result<(), S3Error> {
    let command = ReplicationCommand::Verified {
        bucket: pair.bucket.id,
        destination: pair.rules.destination.clone(),
        site: pair.target_site,
        differences: cursor.differences,
        skips: cursor.skips,
    };
    let result = pair.context.client.submit(pair.group, Command::Replication(Box::new(command))).await?;
    result.map(drop).map_err(log_unexpected_rejection)
}
