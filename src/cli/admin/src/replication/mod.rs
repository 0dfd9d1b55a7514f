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
use cairn_cli_common::confirm::needs_confirmation;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_cli_common::{json::print_json_or_text, outln};
use cairn_gateway_admin_types::replication::DestinationApproval;
use cairn_gateway_admin_types::routes;
use clap::{Args, Subcommand};
use futures::future::BoxFuture;

use self::verify::{ComparisonReport, ReplicationScope};

#[derive(Debug, Subcommand)]
pub enum ReplicationSubcommand {
    /// Show what is queued, skipped and failed, and when each bucket was last verified.
    Status(ReplicationSelectionArgs),
    /// Compare buckets with their destinations, list the differences, and exit with 1 if there are any.
    ///
    /// A version is missing or changed if the target lacks it or a change to it. A key is extra or newer if it was
    /// written at the target. Disabled rules, and versions older than their rule, are compared too. Warnings and
    /// parts that were not compared do not affect the exit status. With --json, only the first 1,000 differences of
    /// each destination are listed.
    ///
    /// Needs admin:ServerInfo and admin:ReplicationDiff, and the bucket's owner needs s3:ListBucketVersions. Comparing
    /// users and settings needs the root keys of both sites.
    Verify(VerifyReplicationArgs),
    /// Send what the destinations lack, wait for it to arrive, and verify. Exits with 1 if differences remain.
    ///
    /// Needs admin:ResyncReplication besides the permissions of verify. It cannot send SSE-C versions, versions under a
    /// disabled rule, or versions that the owner may not read or that the target refuses.
    Resync(ResyncArgs),
    /// Approve the destination of a bucket's rule, and send what is held for it. Needs root.
    ///
    /// Anyone who can write to the bucket can then overwrite objects at the destination. The approval ends when the
    /// bucket's last rule for that destination is deleted. A new bucket of the same name does not inherit it.
    Approve(ApproveDestinationArgs),
    /// Make a target the standby of this cluster: copy users, keys, policies and bucket settings, and set the rules.
    ///
    /// Copies all users, groups, policies and access keys, with their secrets and restrictions. Only the default
    /// version of a policy is copied, without its path and tags. Each exported secret is recorded in the audit log. A
    /// paused rule stays paused.
    ///
    /// The replication user gets the inline policy cairn-replication. Attach any further policy at the primary, or it
    /// counts as drift. If each site has its own replication user, those are not copied, so create a new primary's user
    /// and key before a failback.
    Standby(sites::standby::StandbyArgs),
    /// At the standby: take over from the primary, which may be down.
    Failover(sites::failover::FailoverArgs),
    /// At the standby: bring the primary up to date, verify both sites, and hand back to it.
    Failback(sites::failback::FailbackArgs),
}

#[derive(Debug, Args)]
pub struct ReplicationSelectionArgs {
    /// Source buckets [default: all that have replication rules].
    #[arg(value_name = "BUCKET")]
    buckets: Vec<String>,

    /// Only the destinations at this target.
    #[arg(long, value_name = "NAME")]
    target: Option<String>,

    #[command(flatten)]
    endpoint: AdminEndpoint,
}

impl ReplicationSelectionArgs {
    fn into_endpoint_and_scope(mut self) -> Result<(AdminEndpoint, ReplicationScope)> {
        for bucket in &mut self.buckets {
            self.endpoint.select_alias_and_reduce_to_bucket(bucket)?;
        }
        Ok((
            self.endpoint,
            ReplicationScope { buckets: self.buckets, target: self.target, ..ReplicationScope::default() },
        ))
    }
}

#[derive(Debug, Args)]
pub struct ApproveDestinationArgs {
    /// The source bucket.
    bucket: String,

    /// The destination, as `cairn replication status` shows it.
    #[arg(value_name = "TARGET/BUCKET")]
    destination: String,

    #[command(flatten)]
    endpoint: AdminEndpoint,
}

#[derive(Debug, Args)]
pub struct VerifyReplicationArgs {
    #[command(flatten)]
    other: sites::SitePairArgs,

    #[command(flatten)]
    selection: ReplicationSelectionArgs,
}

#[derive(Debug, Args)]
pub struct ResyncArgs {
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
    other: sites::OtherSiteArgs,

    #[command(flatten)]
    selection: ReplicationSelectionArgs,
}

/// Runs `cairn replication ...`.
///
/// # Errors
/// A request fails, a queue is stuck, or the sides differ.
#[inline(never)]
pub fn run(command: ReplicationSubcommand) -> BoxFuture<'static, Result<()>> {
    match command {
        ReplicationSubcommand::Status(selection) => Box::pin(run_status(selection)),
        ReplicationSubcommand::Verify(arguments) => Box::pin(run_verify(arguments)),
        ReplicationSubcommand::Resync(arguments) => Box::pin(run_resync(arguments)),
        ReplicationSubcommand::Approve(arguments) => Box::pin(run_approve(arguments)),
        ReplicationSubcommand::Standby(arguments) => Box::pin(sites::standby::run(arguments)),
        ReplicationSubcommand::Failover(arguments) => Box::pin(sites::failover::run(arguments)),
        ReplicationSubcommand::Failback(arguments) => Box::pin(sites::failback::run(arguments)),
    }
}

async fn run_status(selection: ReplicationSelectionArgs) -> Result<()> {
    let (endpoint, scope) = selection.into_endpoint_and_scope()?;
    let state = scope.fetch_state(&endpoint).await?;
    print_json_or_text(&endpoint, &state, || status::print_all(&state.buckets));
    Ok(())
}

async fn run_approve(
    ApproveDestinationArgs { mut bucket, destination, mut endpoint }: ApproveDestinationArgs,
) -> Result<()> {
    endpoint.select_alias_and_reduce_to_bucket(&mut bucket)?;
    let (target, name) = destination.split_once('/').context("give the destination as TARGET/BUCKET")?;
    let approval = DestinationApproval { target: target.to_owned(), destination: name.to_owned() };
    endpoint.call(routes::approve_replication(&bucket, &approval)).await?;
    print_json_or_text(&endpoint, &approval, || outln!("Approved replication of {bucket} to {destination}."));
    Ok(())
}

async fn run_verify(arguments: VerifyReplicationArgs) -> Result<()> {
    let (endpoint, scope) = arguments.selection.into_endpoint_and_scope()?;
    let mut report = verify::verify_each(&endpoint, &scope).await?;
    let drift_result = sites::drift::fetch_drift_into_report(&endpoint, &scope, &arguments.other, &mut report).await;
    print_report_and_fail_if_differs(&endpoint, report).and(drift_result)
}

async fn run_resync(
    ResyncArgs { dry_run, overwrite_target, yes, stall_timeout, other, selection }: ResyncArgs,
) -> Result<()> {
    let (endpoint, scope) = selection.into_endpoint_and_scope()?;
    if overwrite_target && !dry_run {
        sites::guard::refuse_overwriting_newer_site(&endpoint, &scope, &other).await?;
    }
    let options = resync::ResyncOptions { dry_run, overwrite_target, stall_timeout: stall_timeout.into() };
    let report = resync::resync_recording_bucket_errors(&endpoint, &scope, options, needs_confirmation(yes)).await?;
    if !dry_run {
        return print_report_and_fail_if_differs(&endpoint, report);
    }
    print_json_or_text(&endpoint, &report, || outln!("Dry run: nothing was changed."));
    report.ensure_complete().map(drop)
}

/// Prints the rest of a report, and fails unless the sides agree.
fn print_report_and_fail_if_differs(endpoint: &AdminEndpoint, report: ComparisonReport) -> Result<()> {
    print_json_or_text(endpoint, &report, || {
        report.drift.iter().for_each(|line| outln!("drift    {}", escape_for_terminal(line)));
        report.warnings.iter().for_each(|line| outln!("warning  {}", escape_for_terminal(line)));
        report.not_compared.iter().for_each(|line| outln!("Not compared: {}", escape_for_terminal(line)));
    });
    let report = report.ensure_complete()?;
    let differences = report.difference_count() + report.drift.len() as u64;
    ensure!(differences == 0, "found {}", status::count_with_noun(differences, "difference"));
    Ok(())
}
