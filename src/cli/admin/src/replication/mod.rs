//! `cairn replication`: shows the state of replicated buckets, compares them with their destinations, and mends them.

mod output;
mod report;
pub mod resync;
mod scope;
mod sites;
pub(crate) mod status;
pub mod verify;
pub mod wait;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::confirm::must_ask;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::terminal::printable;
use cairn_cli_common::{json::show, outln};
use cairn_gateway_admin_types::replication::DestinationApproval;
use cairn_gateway_admin_types::routes;
use clap::{Args, Subcommand};
use futures::future::BoxFuture;

use self::verify::{Report, Scope};

#[derive(Debug, Subcommand)]
pub enum Replication {
    /// Show what is queued, skipped and failed, and when each bucket was last verified.
    Status(Selection),
    /// Compare buckets with their destinations, list the differences, and exit with 1 if there are any.
    ///
    /// A version is missing or changed if the target lacks it or a change to it. A key is extra or newer if it was
    /// written at the target. Disabled rules, and versions older than their rule, are compared too. Warnings and
    /// parts that were not compared do not affect the exit status. With --json, only the first 1,000 differences of
    /// each destination are listed.
    ///
    /// Needs admin:ServerInfo and admin:ReplicationDiff, and the bucket's owner needs s3:ListBucketVersions. Comparing
    /// users and settings needs the root keys of both sites.
    Verify(Verify),
    /// Send what the destinations lack, wait for it to arrive, and verify. Exits with 1 if differences remain.
    ///
    /// Needs admin:ResyncReplication besides the permissions of verify. It cannot send SSE-C versions, versions under a
    /// disabled rule, or versions that the owner may not read or that the target refuses.
    Resync(Resync),
    /// Approve the destination of a bucket's rule, and send what is held for it. Needs root.
    ///
    /// Anyone who can write to the bucket can then overwrite objects at the destination. The approval ends when the
    /// bucket's last rule for that destination is deleted. A new bucket of the same name does not inherit it.
    Approve(Approve),
    /// Make a target the standby of this cluster: copy users, keys, policies and bucket settings, and set the rules.
    ///
    /// Copies all users, groups, policies and access keys, with their secrets and restrictions. Only the default
    /// version of a policy is copied, without its path and tags. Each exported secret is recorded in the audit log. A
    /// paused rule stays paused.
    ///
    /// The replication user gets the inline policy cairn-replication. Attach any further policy at the primary, or it
    /// counts as drift. If each site has its own replication user, those are not copied, so create a new primary's user
    /// and key before a failback.
    Standby(sites::standby::Arguments),
    /// At the standby: take over from the primary, which may be down.
    Failover(sites::failover::Arguments),
    /// At the standby: bring the primary up to date, verify both sites, and hand back to it.
    Failback(sites::failback::Arguments),
}

#[derive(Debug, Args)]
pub struct Selection {
    /// Source buckets [default: all that have replication rules].
    #[arg(value_name = "BUCKET")]
    buckets: Vec<String>,

    /// Only the destinations at this target.
    #[arg(long, value_name = "NAME")]
    target: Option<String>,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Selection {
    fn split(mut self) -> Result<(Endpoint, Scope)> {
        for bucket in &mut self.buckets {
            self.endpoint.locate_bucket(bucket)?;
        }
        Ok((self.endpoint, Scope { buckets: self.buckets, target: self.target, ..Scope::default() }))
    }
}

#[derive(Debug, Args)]
pub struct Approve {
    /// The source bucket.
    bucket: String,

    /// The destination, as `cairn replication status` shows it.
    #[arg(value_name = "TARGET/BUCKET")]
    destination: String,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Args)]
pub struct Verify {
    #[command(flatten)]
    other: sites::Pairing,

    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, Args)]
pub struct Resync {
    /// List what would be sent, and change nothing.
    #[arg(long)]
    dry_run: bool,

    /// Also replace or delete what is newer or extra at the target. A target without versioning loses it for good.
    ///
    /// Needs root, and at a primary also the standby's root keys. It is refused at a site that is not serving or was
    /// restored. Extra keys get a delete marker at both sites, if the rule replicates delete markers.
    #[arg(long)]
    overwrite_target: bool,

    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,

    /// Stop waiting after this long without progress. Large objects get longer, unless they fail.
    #[arg(long, value_name = "TIME", default_value_t = wait::STALL_TIMEOUT.into())]
    stall_timeout: humantime::Duration,

    #[command(flatten)]
    other: sites::OtherSite,

    #[command(flatten)]
    selection: Selection,
}

/// Runs `cairn replication ...`.
///
/// # Errors
/// A request fails, a queue is stuck, or the sides differ.
#[inline(never)]
pub fn replication(command: Replication) -> BoxFuture<'static, Result<()>> {
    match command {
        Replication::Status(selection) => Box::pin(run_status(selection)),
        Replication::Verify(arguments) => Box::pin(run_verify(arguments)),
        Replication::Resync(arguments) => Box::pin(run_resync(arguments)),
        Replication::Approve(arguments) => Box::pin(run_approve(arguments)),
        Replication::Standby(arguments) => Box::pin(sites::standby::run(arguments)),
        Replication::Failover(arguments) => Box::pin(sites::failover::run(arguments)),
        Replication::Failback(arguments) => Box::pin(sites::failback::run(arguments)),
    }
}

async fn run_status(selection: Selection) -> Result<()> {
    let (endpoint, scope) = selection.split()?;
    let state = scope.state(&endpoint).await?;
    show(&endpoint, &state, || status::print_all(&state.buckets));
    Ok(())
}

async fn run_approve(Approve { mut bucket, destination, mut endpoint }: Approve) -> Result<()> {
    endpoint.locate_bucket(&mut bucket)?;
    let (target, name) = destination.split_once('/').context("give the destination as TARGET/BUCKET")?;
    let approval = DestinationApproval { target: target.to_owned(), destination: name.to_owned() };
    endpoint.call(routes::approve_replication(&bucket, &approval)).await?;
    show(&endpoint, &approval, || outln!("Approved replication of {bucket} to {destination}."));
    Ok(())
}

async fn run_verify(arguments: Verify) -> Result<()> {
    let (endpoint, scope) = arguments.selection.split()?;
    let mut report = verify::verify_each(&endpoint, &scope).await?;
    let compared = sites::drift::compare(&endpoint, &scope, &arguments.other, &mut report).await;
    conclude(&endpoint, report).and(compared)
}

async fn run_resync(Resync { dry_run, overwrite_target, yes, stall_timeout, other, selection }: Resync) -> Result<()> {
    let (endpoint, scope) = selection.split()?;
    if overwrite_target && !dry_run {
        sites::guard::check_overwrite(&endpoint, &scope, &other).await?;
    }
    let options = resync::Options { dry_run, overwrite_target, stall_timeout: stall_timeout.into() };
    let report = resync::resync_each(&endpoint, &scope, options, must_ask(yes)).await?;
    if !dry_run {
        return conclude(&endpoint, report);
    }
    show(&endpoint, &report, || outln!("Dry run: nothing was changed."));
    report.complete().map(drop)
}

/// Prints the rest of a report, and fails unless the sides agree.
fn conclude(endpoint: &Endpoint, report: Report) -> Result<()> {
    show(endpoint, &report, || {
        report.drift.iter().for_each(|line| outln!("drift    {}", printable(line)));
        report.warnings.iter().for_each(|line| outln!("warning  {}", printable(line)));
        report.not_compared.iter().for_each(|line| outln!("Not compared: {}", printable(line)));
    });
    let report = report.complete()?;
    let differences = report.differences() + report.drift.len() as u64;
    ensure!(differences == 0, "found {}", status::count(differences, "difference"));
    Ok(())
}
