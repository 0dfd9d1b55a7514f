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

use cairn_gateway_admin_types::replication::{ComparisonPage, ComparisonStep, Remedy};
use cairn_gateway_core::replication::{Comparer, Mode, TargetState};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::replication::{Audit, Destination, MAX_ENTRIES, ReplicationCommand};
use cairn_storage_api::meta::{Command, commands, queries};
use cairn_storage_base::types::{GroupId, now_ms};
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use self::cursor::Cursor;
use self::finding::{Finding, Fix};
use self::pair::Pair;
use self::probe::{Check, Probes};
use crate::route::Shared;

/// How many versions of each side a page reads. An unordered target may need further requests for each object.
const ORDERED_PAGE_LEN: usize = 4_000;
const UNORDERED_PAGE_LEN: usize = 1_000;

/// How many pages a process compares at once, and how long each may take.
const CONCURRENT_PAGES: usize = 4;
const PAGE_TIMEOUT: Duration = Duration::from_secs(100);

pub(crate) struct Verifier {
    shared: Arc<Shared>,
    pages: Semaphore,
    probes: Probes,
    approvals: Probes,
}

impl Verifier {
    /// Offers a verifier to the admin API, for as long as the result is kept.
    pub(crate) fn register(shared: &Arc<Shared>) -> Arc<dyn Comparer> {
        let pages = Semaphore::new(CONCURRENT_PAGES);
        let [probes, approvals] = [Check::Contents, Check::Approval].map(|check| Probes::new(shared.clone(), check));
        let verifier: Arc<dyn Comparer> = Arc::new(Self { shared: shared.clone(), pages, probes, approvals });
        shared.targets().set_comparer(&verifier);
        verifier
    }

    async fn page(&self, bucket: &DirectoryEntry, step: ComparisonStep, mode: Mode) -> Result<ComparisonPage, S3Error> {
        let _permit = self.pages.acquire().await.map_err(|_| Code::ServiceUnavailable)?;
        let resumed = step.cursor.as_deref().map(Cursor::decode).transpose()?;
        let destination = Destination { target: step.target, bucket: step.destination };
        let pair = Box::pin(Pair::open(&self.shared, bucket, destination)).await?;
        let mut cursor = match resumed {
            Some(cursor) => cursor,
            None => Box::pin(begin(&pair)).await?,
        };
        if cursor.subject != pair.fingerprint() {
            let problem = "The rules changed, or a bucket was replaced, during the comparison. Start it again.";
            return Err(S3Error::with(Code::OperationAborted, problem));
        }

        let limit = if pair.target_site.is_some() { ORDERED_PAGE_LEN } else { UNORDERED_PAGE_LEN };
        let source = pair.list_source(&cursor, limit).await?;
        let queued = pair.queued(&source.entries).await?;
        let target = Box::pin(pair.list_target(&mut cursor, limit)).await?;
        let mut page = ComparisonPage { versioned: cursor.is_versioned, ..ComparisonPage::default() };
        let is_last = !source.more && !target.more;
        let found = match pair.target_site {
            Some(target_site) => {
                let sides = ordered::Sides { rules: &pair.rules, site: pair.site, target_site, now_ms: now_ms() };
                sides.compare(&source, &target, &mut cursor, &mut page)?
            }
            None => Box::pin(unordered::compare(&pair, (&source, &target), &mut cursor, &mut page)).await?,
        };
        let suspected = found.len();
        let found = Box::pin(confirm::confirm(&pair, found, &queued)).await?;
        page.in_flight = (suspected - found.len()) as u64;
        // The status shows a queued version until it is sent, so it is not recorded.
        let lasting = found.iter().filter(|finding| finding.remedy != Remedy::Wait).count();
        cursor.differences = cursor.differences.saturating_add(lasting as u64);

        if let Mode::Resync { overwrite } = mode {
            page.queued = Box::pin(mend(&pair, &found, overwrite)).await?;
        }
        if !is_last {
            page.next = Some(cursor.encode());
        } else if cursor.is_scanning {
            page.notes.push("Existing objects were still being queued, so the result is not recorded.".to_owned());
        } else if cursor.differences > 0 && pair.rules.all.iter().any(|rule| rule.paused) {
            // A paused queue offers no entries, so its versions cannot be told from lost ones.
            page.notes.push("The rule is paused, so these may be queued, and the result is not recorded.".to_owned());
        } else if mode != Mode::DryRun {
            Box::pin(record(&pair, &cursor)).await?;
            self.probes.forget(bucket.id, &pair.rules.destination);
            self.approvals.forget(bucket.id, &pair.rules.destination);
        }
        page.differences = found.iter().map(Finding::render).collect();
        Ok(page)
    }
}

impl Comparer for Verifier {
    fn compare<'a>(
        &'a self,
        bucket: &'a DirectoryEntry,
        step: ComparisonStep,
        mode: Mode,
    ) -> BoxFuture<'a, Result<ComparisonPage, S3Error>> {
        Box::pin(async move {
            let problem = format!("The comparison with {} timed out. Check that the target responds.", step.target);
            let page = tokio::time::timeout(PAGE_TIMEOUT, self.page(bucket, step, mode)).await;
            page.map_err(|_| S3Error::with(Code::RequestTimeout, problem))?
        })
    }

    fn probe(&self, group: GroupId, bucket: &str, audit: &Audit, max_age: Duration) -> BoxFuture<'_, TargetState> {
        Box::pin(self.probes.state(group, bucket.to_owned(), audit.clone(), max_age))
    }

    fn probe_approval(
        &self,
        group: GroupId,
        bucket: &str,
        audit: &Audit,
        max_age: Duration,
    ) -> BoxFuture<'_, TargetState> {
        Box::pin(self.approvals.state(group, bucket.to_owned(), audit.clone(), max_age))
    }

    fn access_key(&self, target: &str) -> Option<String> {
        let link = self.shared.links.iter().find(|link| link.target.name == target)?;
        Some(link.store.credentials().access_key.to_owned())
    }
}

/// Returns the cursor for the first page.
async fn begin(pair: &Pair<'_>) -> Result<Cursor, S3Error> {
    let (client, queue) = (&pair.shared.client, (pair.bucket.id, &pair.rules.destination));
    let audits = client.read(pair.group, queries::Audits {}).await?;
    let backlogs = client.read(pair.group, queries::Backlogs {}).await?;
    Ok(Cursor {
        subject: pair.fingerprint(),
        skips: audits.iter().find(|own| (own.bucket, &own.destination) == queue).map_or(0, |own| own.skips),
        is_scanning: backlogs.iter().any(|own| (own.bucket, &own.destination) == queue && own.scanning),
        // Cairn accepts replicas only into a versioned bucket.
        is_versioned: pair.target_site.is_some() || pair.is_target_versioned().await,
        ..Cursor::default()
    })
}

/// Queues the versions that remove the differences, and returns their number.
async fn mend(pair: &Pair<'_>, found: &[Finding<'_>], overwrite: bool) -> Result<u64, S3Error> {
    let (mut versions, mut conflicts) = (Vec::new(), Vec::new());
    for finding in
        found.iter().filter(|own| own.remedy == Remedy::Resend || overwrite && own.remedy == Remedy::Overwrite)
    {
        match finding.fix {
            Fix::Resend(change) => {
                versions.extend(finding.own.map(|own| (finding.key.to_owned(), own.version, change)))
            }
            Fix::Supersede(theirs) => conflicts.push(finding.conflict(theirs)),
        }
    }
    let (client, bucket, owner) = (&pair.shared.client, pair.bucket.id, pair.bucket.owner);
    let (destination, mut queued) = (|| pair.rules.destination.clone(), 0);
    for some in conflicts.chunks(MAX_ENTRIES) {
        let command = commands::Supersede { bucket, destination: destination(), owner, conflicts: some.to_vec() };
        queued += u64::from(client.submit(pair.group, command).await?.map_err(unexpected_rejection)?);
    }
    for some in versions.chunks(MAX_ENTRIES) {
        let command = commands::Resend { bucket, destination: destination(), versions: some.to_vec() };
        queued += u64::from(client.submit(pair.group, command).await?.map_err(unexpected_rejection)?);
    }
    pair.shared.targets().wake(pair.group);
    Ok(queued)
}

async fn record(pair: &Pair<'_>, cursor: &Cursor) -> Result<(), S3Error> {
    let command = ReplicationCommand::Verified {
        bucket: pair.bucket.id,
        destination: pair.rules.destination.clone(),
        site: pair.target_site,
        differences: cursor.differences,
        skips: cursor.skips,
    };
    let result = pair.shared.client.submit(pair.group, Command::Replication(Box::new(command))).await?;
    result.map(drop).map_err(unexpected_rejection)
}
