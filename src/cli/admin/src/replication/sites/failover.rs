//! `cairn replication failover`: makes this standby the site that serves the clients. It needs nothing from the primary.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::Health;
use clap::Args;

use super::apply::{SiteSyncOutcome, describe_buckets};
use super::plan::{SiteSide, SiteSyncPlan, check_except_items_exist};
use super::rules::{ReplicationLink, SiteRole};
use super::site::{SiteConnection, SiteState};
use super::{SiteCommandArgs, identities, objects, standby};

#[derive(Debug, Args)]
pub struct FailoverArgs {
    #[command(flatten)]
    common: SiteCommandArgs,

    /// Do not contact the primary, even if it responds. Nothing is compared with it then.
    #[arg(long)]
    without_primary: bool,

    /// Finish even if some versions cannot be replicated, such as those with SSE-C. They stay where they are.
    #[arg(long)]
    accept_missing: bool,

    /// The primary's name for this site, if the primary has several targets.
    #[arg(long, value_name = "NAME")]
    standby_name: Option<String>,
}

pub async fn run(arguments: FailoverArgs) -> Result<()> {
    let common = &arguments.common;
    let target = &arguments.common.target;
    let mut standby = SiteConnection::connect_and_read_state(&common.endpoint).await?;
    let mut outcome = SiteSyncOutcome::default();
    let is_versioned =
        |name: &String| standby.state.buckets.get(name).is_some_and(|bucket| bucket.versioned && !bucket.unfinished);
    let (names, unversioned): (BTreeSet<_>, BTreeSet<_>) =
        standby.state.select_buckets(common)?.into_iter().partition(is_versioned);
    ensure!(!names.is_empty(), "none of the buckets is versioned, so none is a copy of the primary's");
    outcome.left_out.extend(unversioned.iter().map(|name| format!("buckets.{name} (not a copy of the primary's)")));
    if let Some(name) = names.iter().find(|name| standby.state.role(name, target) == Some(SiteRole::Primary)) {
        bail!("this site is the primary for {name}; run the command at the standby");
    }
    let health = common.endpoint.call(routes::status()).await?.health;
    ensure!(health != Health::Unavailable, "this site cannot serve all requests; see `cairn status`");
    if health != Health::Healthy {
        outcome.warnings.insert(format!("this site is {health}; see `cairn status`"));
    }

    let primary = standby.target_endpoint(target, &common.other.site)?;
    let probe_url = format!("{}/_cairn/health/ready", primary.url.trim_end_matches('/'));
    let skip_reason = match arguments.without_primary {
        true => Some("it was not contacted".to_owned()),
        false => endpoint::check_health(&probe_url, &primary.connection).await.err().map(|error| error.to_string()),
    };
    if let Some(reason) = skip_reason {
        outcome.warnings.insert(format!("nothing was compared with {target}: {reason}"));
    } else {
        let sync_result = Box::pin(sync_from_primary(&arguments, &mut standby, &names, &mut outcome)).await;
        sync_result.context("the primary responds, so it is compared first (--without-primary skips that)")?;
    }
    let build_plan = |plan: &mut SiteSyncPlan, local: &SiteState, _: &SiteState| {
        let link = ReplicationLink { sender: local, side: SiteSide::Source, target };
        names.iter().for_each(|name| link.plan_takeover(plan, name, false));
    };
    outcome.confirm_and_apply_or_preview(common, &mut standby, None, build_plan).await?;
    let verdict = match outcome.verified {
        true => format!("Verified: this site has every version that {target} had when the command began."),
        false => {
            format!("NOT VERIFIED: the last writes, settings and key revocations at {target} may be missing here.")
        }
    };
    outcome.print_summary(
        common,
        &format!("{verdict}\nFailed over {}. Point the clients at this site.", describe_buckets(&names)),
    );
    Ok(())
}

/// Fetches the last settings and objects of a working primary. No role changes before that has succeeded.
async fn sync_from_primary(
    arguments: &FailoverArgs,
    standby: &mut SiteConnection,
    names: &BTreeSet<String>,
    outcome: &mut SiteSyncOutcome,
) -> Result<()> {
    let common = &arguments.common;
    let target = &arguments.common.target;
    let mut primary = standby.connect_to_target(target, &common.other.site).await?;
    check_except_items_exist(&common.other.except, [&primary.state, &standby.state])?;
    outcome.warnings.extend(identities::describe_uncopied_items(&primary.state, &standby.state, "this site"));
    let local_name = primary.state.name_of_standby(arguments.standby_name.as_deref(), &common.endpoint.url)?;
    let replicated: BTreeSet<_> =
        names.iter().filter(|name| primary.state.replicates_to(name, &local_name)).cloned().collect();
    for name in names.difference(&replicated) {
        outcome
            .warnings
            .insert(format!("{name} was not compared, because {target} does not replicate it to this site"));
    }
    // After an earlier failover, and if the primary was restored or is new, this site has the newer settings.
    let is_restored = replicated.iter().any(|name| primary.state.is_primary_from_other_cluster(name, &local_name));
    let is_primary_current = !replicated.is_empty() && !is_restored && standby.state.failed_over_bucket().is_none();
    let mut shortfalls = Vec::new();
    let check_shortfalls = |shortfalls: &[String]| {
        let remedy = "no bucket's role was changed; to fail over anyway, pass --accept-missing";
        ensure!(shortfalls.is_empty() || arguments.accept_missing, "{}; {remedy}", shortfalls.join(", and "));
        Ok(())
    };
    if common.buckets.is_empty() {
        let eligible = primary.state.eligible_buckets(&local_name, &common.other.except);
        shortfalls.extend(
            eligible
                .difference(names)
                .map(|name| format!("buckets.{name} has no standby (see `cairn replication standby`)")),
        );
        check_shortfalls(&shortfalls)?;
    }
    let build_plan = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState| {
        if is_primary_current {
            standby::plan_standby(plan, from, to, &local_name, &replicated);
            ReplicationLink { sender: to, side: SiteSide::Destination, target }.plan_replica_policy(
                plan,
                from,
                &replicated,
            );
        } else {
            plan.left_out.push(format!("the identities and settings at {target}, which may be older than this site's"));
        }
    };
    outcome.confirm_and_apply_or_preview(common, &mut primary, Some(standby), build_plan).await?;
    if !common.dry_run && !replicated.is_empty() {
        shortfalls.extend(objects::resync_and_describe_shortfall(outcome, &primary, &local_name, &replicated).await?);
        check_shortfalls(&shortfalls)?;
        outcome.verified = replicated == *names && shortfalls.is_empty() && !is_restored;
    }
    outcome.warnings.extend(shortfalls);
    standby.refresh_state().await
}
