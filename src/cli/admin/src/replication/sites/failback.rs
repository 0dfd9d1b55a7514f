//! `cairn replication failback`: brings a returned, restored or new primary up to date from this standby.
//!
//! Every version is filed by its stamp, so both sites may send at once, and the primary's old queue can cover nothing.
//! The roles change only after both directions are verified, so an interrupted failback can be repeated.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use clap::Args;

use super::apply::{SiteSyncOutcome, describe_buckets};
use super::plan::{SiteSide, SiteSyncPlan, check_except_items_exist};
use super::rules::{ReplicationLink, SiteRole};
use super::site::{SiteConnection, SiteState};
use super::{SiteCommandArgs, buckets, identities, objects};

#[derive(Debug, Args)]
pub struct FailbackArgs {
    #[command(flatten)]
    common: SiteCommandArgs,

    /// Enable versioning, which replication needs, on the buckets that lack it. That cannot be undone.
    #[arg(long)]
    enable_versioning: bool,

    /// Finish even if some versions cannot be replicated, such as those with SSE-C. They stay where they are.
    #[arg(long)]
    accept_missing: bool,

    /// The primary's name for this site, if the primary has several targets.
    #[arg(long, value_name = "NAME")]
    standby_name: Option<String>,
}

pub async fn run(FailbackArgs { common, enable_versioning, accept_missing, standby_name }: FailbackArgs) -> Result<()> {
    let mut standby = SiteConnection::connect_and_read_state(&common.endpoint).await?;
    let target = &common.target;
    let mut names = standby.state.select_buckets(&common)?;
    let role = |name: &String| standby.state.role(name, target);
    if let Some(name) = names.iter().find(|name| role(name) == Some(SiteRole::Primary)) {
        bail!("this site is the primary for {name}; run the command at the standby");
    }
    let since_ms = names.iter().filter_map(|name| role(name)?.failed_over_at_ms()).min();
    let mut primary = standby.connect_to_target(target, &common.other.site).await?;
    let local_name = &primary.state.name_of_standby(standby_name.as_deref(), &common.endpoint.url)?;
    let mut outcome = SiteSyncOutcome::default();

    if let Some(since_ms) = since_ms {
        check_except_items_exist(&common.other.except, [&standby.state, &primary.state])?;
        outcome.warnings.extend(identities::describe_uncopied_items(&standby.state, &primary.state, target));
        // The primary never stopped serving a bucket that it replicates and that was not failed over.
        names.retain(|name| {
            role(name).and_then(SiteRole::failed_over_at_ms).is_some() || !primary.state.replicates_to(name, local_name)
        });
        // Only a new primary is known to lack identities because they were lost, and not because they were revoked.
        let shared_until_ms =
            if names.iter().any(|name| !primary.state.rules_to_namesake_at_target(name, local_name).is_empty()) {
                since_ms
            } else {
                0
            };
        let build_plan = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState| {
            buckets::plan_source_versioning(plan, from, &names, enable_versioning);
            let to = identities::plan_identity_copy(plan, from, to, shared_until_ms);
            buckets::plan_bucket_settings_copy(plan, from, &to, &names);
            let back = ReplicationLink { sender: from, side: SiteSide::Source, target };
            plan_two_way_replication(
                plan,
                &back,
                &ReplicationLink { sender: &to, side: SiteSide::Destination, target: local_name },
                &names,
            );
        };
        outcome.confirm_and_apply_or_preview(&common, &mut standby, Some(&mut primary), build_plan).await?;
    } else {
        names.retain(|name| role(name).is_some());
        let is_repeated = !names.is_empty() && names.iter().all(|name| primary.state.replicates_to(name, local_name));
        ensure!(
            is_repeated,
            "this site has not taken over from {target}; run `cairn replication failover {target}{}` first",
            common.endpoint.flags_for_suggested_command()
        );
        outcome.left_out.insert("identities and settings, because the failback was already made".to_owned());
    }
    if !common.dry_run {
        let mut shortfalls = Vec::new();
        for (sender, receiver) in [(&standby, target), (&primary, local_name)] {
            shortfalls.extend(objects::resync_and_describe_shortfall(&mut outcome, sender, receiver, &names).await?);
        }
        outcome.verified = shortfalls.is_empty();
        ensure!(
            outcome.verified || accept_missing,
            "{}; to fail back anyway, pass --accept-missing",
            shortfalls.join(", and ")
        );
        outcome.warnings.extend(shortfalls);
        // The clients will find these buckets at the primary, so they do not stop the failback.
        for name in primary
            .state
            .eligible_buckets(local_name, &common.other.except)
            .difference(&names)
            .filter(|_| common.buckets.is_empty())
        {
            outcome
                .warnings
                .insert(format!("buckets.{name} was not compared; run `cairn replication standby` at {target}"));
            outcome.verified = false;
        }
    }
    if since_ms.is_some() && !common.dry_run {
        // The objects may have taken hours, during which this site still served the clients.
        standby.refresh_state().await?;
        primary.refresh_state().await?;
        let is_new = |name: &String| !primary.state.replicates_to(name, local_name);
        if let Some(name) = standby.state.select_buckets(&common)?.into_iter().find(is_new) {
            bail!("the bucket {name} was created meanwhile; repeat the command");
        }
        let build_plan = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState| {
            let to = identities::plan_identity_copy(plan, from, to, 0);
            buckets::plan_bucket_settings_copy(plan, from, &to, &names);
            let link = ReplicationLink { sender: from, side: SiteSide::Source, target };
            names.iter().for_each(|name| link.plan_rule(plan, name, SiteRole::Standby, None));
        };
        outcome.confirm_and_apply_or_preview(&common, &mut standby, Some(&mut primary), build_plan).await?;
    }
    let verdict = match outcome.verified {
        true => "Verified: each site has every version that the other had when the command began.",
        false => "NOT VERIFIED: some versions may be at one site only.",
    };
    outcome.print_summary(
        &common,
        &format!("{verdict}\nFailed back {}. Point the clients at {target}.", describe_buckets(&names)),
    );
    Ok(())
}

/// Plans replication in both directions: `back` from the standby, and `forward` from the primary.
fn plan_two_way_replication(
    plan: &mut SiteSyncPlan,
    back: &ReplicationLink<'_>,
    forward: &ReplicationLink<'_>,
    names: &BTreeSet<String>,
) {
    let standby = back.sender;
    let primary = forward.sender;
    back.plan_replica_policy(plan, primary, names);
    forward.plan_replica_policy(plan, standby, names);
    for name in names {
        back.plan_takeover(
            plan,
            name,
            !primary.replicates_to(name, forward.target) || primary.is_primary_from_other_cluster(name, forward.target),
        );
        let is_unrelated = standby.rules_to_namesake_at_target(name, back.target).is_empty()
            && primary.rules_to_namesake_at_target(name, forward.target).is_empty()
            && primary.buckets.get(name).is_some_and(|bucket| !bucket.empty);
        forward.plan_rule(
            plan,
            name,
            SiteRole::Primary,
            is_unrelated.then_some("each site created a bucket of this name"),
        );
        back.plan_approval(plan, primary, name);
        forward.plan_approval(plan, standby, name);
    }
    let only_at_primary = primary.items_missing_from(standby, &plan.exceptions);
    plan.left_out.extend(only_at_primary.iter().map(|item| format!("{item} (only at {})", back.target)));
}
