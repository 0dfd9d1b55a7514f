//! `cairn fsck`: checks each disk's metadata, the chunks that the groups refer to, and the pieces on the disks.

mod results;
mod retry;

use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::{Endpoint, status_of};
use cairn_cli_common::fsck::{Page, Scan};
use cairn_cli_common::{errln, terminal::print};
use cairn_gateway_admin_types::chunks::{Affected, Check, Finding, FindingKind};
use cairn_gateway_admin_types::routes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::StatusCode;
use indicatif::{ProgressBar, ProgressStyle};

use self::results::FsckResults;
use self::retry::Retries;

/// Number of progress bar steps that the check of one metadata group or one disk takes up.
const STEPS: u64 = 100_000;
/// Number of lost chunks whose objects are looked up in one batch. Each batch scans all objects.
const CHUNKS_PER_BATCH: usize = 10_000;
/// Retries of a status with disks that are down, one second apart. A gateway that has just started does not know yet
/// which disks are up.
const STATUS_RETRIES: u32 = 3;

/// Checks metadata and chunks against each other. Returns the exit status: 0 if the cluster is clean, 1 if problems
/// were found, and 2 if the check could not run or had to skip a disk that failed meanwhile.
#[inline(never)]
pub fn fsck(verify: bool, repair: bool, endpoint: &Endpoint) -> BoxFuture<'_, u8> {
    Box::pin(async move {
        let mut found = FsckResults::new(endpoint.json);
        let result = check_all(verify, repair, endpoint, &mut found).await;
        // Even after an error, report the findings so far, which may have taken days.
        if result.is_ok() || !found.is_clean() {
            if let Err(error) = &result {
                found.unnamed |= found.count(&[FindingKind::Lost]) > 0;
                found.add_finding(Finding::on_disk(FindingKind::Unchecked, "the rest", error));
            }
            found.sort();
            if endpoint.json { found.write_json(&mut print) } else { endpoint.print_report(&found.render(repair)) }
        }
        let Some(error) = result.err().or(found.disk_error.take()) else { return u8::from(!found.is_clean()) };
        errln!("cairn: {error:#}");
        2
    })
}

async fn check_all(verify: bool, repair: bool, endpoint: &Endpoint, found: &mut FsckResults) -> Result<()> {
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
        found.add_finding(Finding::on_disk(FindingKind::DiskDown, "all", &disk.id));
    }

    let retries = Retries::new(disks.len() < status.disks.len());
    let run = Run { verify, repair, endpoint, retries, bar: ProgressBar::new(0) };
    if let Ok(style) = ProgressStyle::with_template("{msg:<40} [{bar:30}] {percent:>3}%  {eta} left") {
        run.bar.set_style(style.progress_chars("#>."));
    }
    // Check metadata first, because the other checks read it. A gateway that reports no cluster level is too old to
    // have this check.
    if status.level > 0 {
        run.begin(Phase::Metadata, disks.len());
        // One disk at a time, so that the scans never slow down a majority of a group's voters.
        for disk in disks.iter().rev() {
            run.check(Phase::Metadata, Scan::of_disks(vec![disk.clone()]), found).await?;
        }
    }
    run.begin(Phase::Groups, groups.len());
    run.check(Phase::Groups, Scan::of_groups(groups, &status, verify), found).await?;
    run.begin(Phase::Disks, disks.len());
    run.check(Phase::Disks, Scan::of_disks(disks), found).await?;
    run.name_damaged_objects(found).await?;
    run.bar.finish_and_clear();
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Metadata,
    Groups,
    Disks,
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Self::Metadata => "metadata",
            Self::Groups => "groups",
            Self::Disks => "disks",
        }
    }
}

struct Run<'a> {
    verify: bool,
    repair: bool,
    endpoint: &'a Endpoint,
    retries: Retries,
    bar: ProgressBar,
}

impl Run<'_> {
    /// Restarts the progress bar. The phases differ too much in length to share one estimate.
    fn begin(&self, phase: Phase, parts: usize) {
        self.bar.reset();
        self.bar.set_length(parts as u64 * STEPS);
        self.bar.set_message(format!("checking {}", phase.name()));
    }

    async fn check<'a>(&'a self, phase: Phase, mut scan: Scan<'a>, found: &mut FsckResults) -> Result<()> {
        let steps_before = self.bar.position();
        while let Some((page, response)) = scan.next(&|page| self.fetch(phase, page)).await {
            match response {
                Ok(check) => found.add(check, phase == Phase::Groups),
                Err(error) => {
                    // A disk may have failed since the run began, and damaged metadata may cause any error.
                    let is_of_disk =
                        phase != Phase::Groups && status_of(&error) == Some(StatusCode::SERVICE_UNAVAILABLE);
                    let has_damage = found.count(&[FindingKind::DamagedMetadata]) > 0;
                    if !is_of_disk && !has_damage {
                        return Err(error);
                    }
                    let part = format!("{}/{}", phase.name(), page.id);
                    found.add_finding(Finding::on_disk(FindingKind::Unchecked, part, &error));
                    if !has_damage {
                        found.disk_error.get_or_insert(error);
                    }
                }
            }
            self.bar.set_position(steps_before + (scan.progress() * STEPS as f64) as u64);
        }
        Ok(())
    }

    fn fetch<'a>(&'a self, phase: Phase, page: &Page) -> BoxFuture<'a, Result<Check>> {
        let after = page.after.as_ref();
        let call = match phase {
            Phase::Metadata => routes::fsck_metadata(&page.id).flag("verify", self.verify).with_some("after", after),
            Phase::Groups => page.group_call().flag("verify", self.verify).flag("repair", self.repair),
            Phase::Disks => routes::fsck_disk(&page.id).with_some("after", after),
        };
        Box::pin(async move {
            let send = || self.endpoint.call_long::<Check>(call.request.clone().into()).boxed();
            self.retries.send(&send, |check| check.unreachable_copies > Some(0)).await
        })
    }

    async fn name_damaged_objects(&self, found: &mut FsckResults) -> Result<()> {
        let lost = found.lost_chunks();
        let mut batches: Vec<&[String]> = lost.chunks(CHUNKS_PER_BATCH).collect();
        while let Some(batch) = batches.pop() {
            self.bar.set_message("finding damaged objects");
            let first = || routes::fsck_objects(&batch.to_vec());
            let mut call = first();
            loop {
                let send = || self.endpoint.call_long::<Affected>(call.request.clone().into()).boxed();
                let page = self.retries.send(&send, |_| false).await?;
                found.damaged.extend(page.objects);
                if page.more && batch.len() > 1 {
                    let (left, right) = batch.split_at(batch.len() / 2);
                    batches.extend([left, right]);
                    break;
                }
                found.unnamed |= page.more;
                let Some(next) = page.next else { break };
                call = first()
                    .with("bucket", next.bucket)
                    .with_some("after", next.after)
                    .with_some("version", next.version);
            }
        }
        Ok(())
    }
}
