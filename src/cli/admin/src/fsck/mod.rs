//! `cairn fsck`: checks each disk's metadata, the chunks that the groups refer to, the pieces on the disks, and with
//! `--verify` the multipart ETags.

mod results;
mod retry;

use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::{AdminEndpoint, error_status};
use cairn_cli_common::fsck::{FsckPageRequest, FsckScheduler};
use cairn_cli_common::{errln, terminal::print_or_exit};
use cairn_gateway_admin_types::chunks::{ETagCursor, FindingKind, FsckFinding, FsckPage};
use cairn_gateway_admin_types::routes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::StatusCode;
use indicatif::{ProgressBar, ProgressStyle};

use self::results::FsckResults;
use self::retry::FsckRetrier;

/// Number of progress bar steps that the check of one metadata group or one disk takes up.
const PROGRESS_STEPS_PER_PART: u64 = 100_000;
/// Number of lost chunks whose objects are looked up in one batch. Each batch scans all objects.
const CHUNKS_PER_BATCH: usize = 10_000;
/// Retries of a status with disks that are down, one second apart. A gateway that has just started does not know yet
/// which disks are up.
const STATUS_RETRIES: u32 = 3;
/// The statuses with which a gateway refuses a route that it does not have.
const UNKNOWN_ROUTE_STATUSES: [StatusCode; 2] = [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED];

/// Checks metadata and chunks against each other. Returns the exit status: 0 if the cluster is clean, 1 if problems
/// were found, and 2 if the check could not run or had to skip a disk that failed meanwhile.
#[inline(never)]
pub fn run_fsck(verify: bool, repair: bool, endpoint: &AdminEndpoint) -> BoxFuture<'_, u8> {
    Box::pin(async move {
        let mut results = FsckResults::new(endpoint.json);
        let result = run_all_fsck_phases(verify, repair, endpoint, &mut results).await;
        // Even after an error, report the findings so far, which may have taken days.
        if result.is_ok() || !results.is_clean() {
            if let Err(error) = &result {
                results.may_have_more_damage |= results.count_findings(&[FindingKind::Lost]) > 0;
                results.add_finding(FsckFinding::on_disk(FindingKind::Unchecked, "the rest", error));
            }
            results.sort();
            if endpoint.json {
                results.write_json(&mut print_or_exit)
            } else {
                endpoint.print_report(&results.render(repair))
            }
        }
        let Some(error) = result.err().or(results.disk_error.take()) else { return u8::from(!results.is_clean()) };
        errln!("cairn: {error:#}");
        2
    })
}

async fn run_all_fsck_phases(
    verify: bool,
    repair: bool,
    endpoint: &AdminEndpoint,
    results: &mut FsckResults,
) -> Result<()> {
    let mut status = endpoint.call(routes::status()).await?;
    for _ in 0..STATUS_RETRIES {
        if status.disks.iter().any(|disk| !disk.up) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            status = endpoint.call(routes::status()).await?;
        }
    }
    let groups = status.groups.iter().filter(|group| group.group > 0);
    let groups: Vec<String> = groups.map(|group| group.group.to_string()).collect();
    ensure!(!groups.is_empty(), "the cluster reports no metadata groups; see `cairn status`");
    let disks: Vec<String> = status.disks.iter().filter(|disk| disk.up).map(|disk| disk.id.clone()).collect();
    for disk in status.disks.iter().filter(|disk| !disk.up) {
        results.add_finding(FsckFinding::on_disk(FindingKind::DiskDown, "all", &disk.id));
    }

    let retries = FsckRetrier::new(disks.len() < status.disks.len());
    let run = FsckRun { verify, repair, endpoint, retries, progress_bar: ProgressBar::new(0) };
    if let Ok(style) = ProgressStyle::with_template("{msg:<40} [{bar:30}] {percent:>3}%  {eta} left") {
        run.progress_bar.set_style(style.progress_chars("#>."));
    }
    // Check metadata first, because the other checks read it. A gateway that reports no cluster level is too old to
    // have this check.
    if status.level > 0 {
        run.begin_phase(FsckPhase::Metadata, disks.len());
        // One disk at a time, so that the scans never slow down a majority of a group's voters.
        for disk in disks.iter().rev() {
            run.run_phase(FsckPhase::Metadata, FsckScheduler::for_disks(vec![disk.clone()]), results).await?;
        }
    }
    run.begin_phase(FsckPhase::Groups, groups.len());
    run.run_phase(FsckPhase::Groups, FsckScheduler::for_groups(groups, &status, verify), results).await?;
    run.begin_phase(FsckPhase::Disks, disks.len());
    run.run_phase(FsckPhase::Disks, FsckScheduler::for_disks(disks), results).await?;
    run.fetch_damaged_objects_into(results).await?;
    if verify && let Err(error) = run.check_etags(results).await {
        if results.count_findings(&[FindingKind::DamagedMetadata]) == 0 {
            let is_too_old = error_status(&error).is_some_and(|status| UNKNOWN_ROUTE_STATUSES.contains(&status));
            let advice = if is_too_old { " through a gateway of an older release; use an upgraded one" } else { "" };
            return Err(error.context(format!("cannot check the ETags{advice}")));
        }
        results.add_finding(FsckFinding::on_disk(FindingKind::Unchecked, "etags", &error));
    }
    run.progress_bar.finish_and_clear();
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FsckPhase {
    Metadata,
    Groups,
    Disks,
}

impl FsckPhase {
    fn name(self) -> &'static str {
        match self {
            Self::Metadata => "metadata",
            Self::Groups => "groups",
            Self::Disks => "disks",
        }
    }
}

struct FsckRun<'a> {
    verify: bool,
    repair: bool,
    endpoint: &'a AdminEndpoint,
    retries: FsckRetrier,
    progress_bar: ProgressBar,
}

impl FsckRun<'_> {
    /// Restarts the progress bar. The phases differ too much in length to share one estimate.
    fn begin_phase(&self, phase: FsckPhase, parts: usize) {
        self.progress_bar.reset();
        self.progress_bar.set_length(parts as u64 * PROGRESS_STEPS_PER_PART);
        self.progress_bar.set_message(format!("checking {}", phase.name()));
    }

    async fn run_phase<'a>(
        &'a self,
        phase: FsckPhase,
        mut scan: FsckScheduler<'a>,
        results: &mut FsckResults,
    ) -> Result<()> {
        let steps_before = self.progress_bar.position();
        while let Some((page, response)) =
            scan.start_pages_and_await_next(&|page| self.run_check_on_page(phase, page)).await
        {
            match response {
                Ok(check) => results.add_page(check, phase == FsckPhase::Groups),
                Err(error) => {
                    // A disk may have failed since the run began, and damaged metadata may cause any error.
                    let is_disk_failure =
                        phase != FsckPhase::Groups && error_status(&error) == Some(StatusCode::SERVICE_UNAVAILABLE);
                    let has_damage = results.count_findings(&[FindingKind::DamagedMetadata]) > 0;
                    if !is_disk_failure && !has_damage {
                        return Err(error);
                    }
                    let part = format!("{}/{}", phase.name(), page.id);
                    results.add_finding(FsckFinding::on_disk(FindingKind::Unchecked, part, &error));
                    if !has_damage {
                        results.disk_error.get_or_insert(error);
                    }
                }
            }
            self.progress_bar.set_position(steps_before + (scan.progress() * PROGRESS_STEPS_PER_PART as f64) as u64);
        }
        Ok(())
    }

    fn run_check_on_page<'a>(&'a self, phase: FsckPhase, page: &FsckPageRequest) -> BoxFuture<'a, Result<FsckPage>> {
        let after = page.after.as_ref();
        let call = match phase {
            FsckPhase::Metadata => {
                routes::fsck_metadata(&page.id).with_flag("verify", self.verify).with_optional_query("after", after)
            }
            FsckPhase::Groups => page.group_call().with_flag("verify", self.verify).with_flag("repair", self.repair),
            FsckPhase::Disks => routes::fsck_disk(&page.id).with_optional_query("after", after),
        };
        Box::pin(async move {
            let send = || self.endpoint.call_with_long_timeout(call.clone()).boxed();
            self.retries.send_with_retries(&send, |check| check.unreachable_copies > Some(0)).await
        })
    }

    async fn check_etags(&self, results: &mut FsckResults) -> Result<()> {
        self.progress_bar.set_message("checking ETags");
        let mut next = Some(ETagCursor::default());
        while let Some(cursor) = next {
            let send = || self.endpoint.call_with_long_timeout(routes::fsck_etags(&cursor)).boxed();
            let mut page = self.retries.send_with_retries(&send, |page| !page.unreadable.is_empty()).await?;
            next = page.next.take();
            results.add_etag_page(page);
        }
        Ok(())
    }

    async fn fetch_damaged_objects_into(&self, results: &mut FsckResults) -> Result<()> {
        let lost = results.sort_and_list_lost_chunks();
        let mut batches: Vec<&[String]> = lost.chunks(CHUNKS_PER_BATCH).collect();
        while let Some(batch) = batches.pop() {
            self.progress_bar.set_message("finding damaged objects");
            let first_call = || routes::fsck_objects(&batch.to_vec());
            let mut call = first_call();
            loop {
                let send = || self.endpoint.call_with_long_timeout(call.clone()).boxed();
                let page = self.retries.send_with_retries(&send, |_| false).await?;
                results.damaged.extend(page.objects);
                if page.more && batch.len() > 1 {
                    let (left, right) = batch.split_at(batch.len() / 2);
                    batches.extend([left, right]);
                    break;
                }
                results.may_have_more_damage |= page.more;
                let Some(next) = page.next else { break };
                call = first_call()
                    .with_query("bucket", next.bucket)
                    .with_optional_query("after", next.after)
                    .with_optional_query("version", next.version);
            }
        }
        Ok(())
    }
}
