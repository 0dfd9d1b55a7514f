//! `cairn replication standby`: gives a target this cluster's identities and buckets, and starts replicating to it.
//!
//! The first run changes nothing unless its whole plan is possible. Later runs are often unattended and carry
//! revocations, so they do as much as they can, and then fail.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use cairn_cli_common::error::format_error_chain;
use clap::Args;

use super::apply::{SiteSyncOutcome, describe_buckets};
use super::plan::{SiteSide, SiteSyncPlan, check_except_items_exist, format_error_list};
use super::rules::{REPLICATION_POLICY_NAME, ReplicationLink, SiteRole};
use super::site::{SiteConnection, SiteState};
use super::{SiteCommandArgs, buckets, identities, objects, partial};

#[derive(Debug, Args)]
pub struct StandbyArgs {
    #[command(flatten)]
    common: SiteCommandArgs,

    /// Enable versioning, which replication needs, on the buckets that lack it. That cannot be undone.
    #[arg(long)]
    enable_versioning: bool,

    /// Go on although the target may have newer data, for example after `cairn import` filled it. Use it only once.
    #[arg(long)]
    adopt: bool,
}

pub async fn run(StandbyArgs { common, enable_versioning, adopt }: StandbyArgs) -> Result<()> {
    let mut primary = SiteConnection::connect_and_read_state(&common.endpoint).await?;
    let target = &common.target;
    let (mut names, problems) = primary.state.select_usable_buckets(&common)?;
    // A rule with this cluster's own id shows that an earlier run settled the direction.
    let is_established = primary.state.buckets.keys().any(|name| {
        primary.state.role(name, target) == Some(SiteRole::Primary)
            && !primary.state.is_primary_from_other_cluster(name, target)
    });
    ensure!(is_established || problems.is_empty(), problems.join("; "));
    let is_standby = |name: &&String| primary.state.role(name, target).is_some_and(|role| role != SiteRole::Primary);
    if let Some(name) = names.iter().find(is_standby) {
        bail!("this site is the standby for {name}; run the command at {target}, or `cairn replication failback` here");
    }
    let mut standby = primary.connect_to_target(target, &common.other.site).await?;
    if let Some(name) = standby.state.failed_over_bucket() {
        bail!("{target} has taken over {name}, so its settings may be newer; run `cairn replication failback` there");
    }
    let sends_here = |name: &&String| {
        standby
            .state
            .site
            .targets
            .keys()
            .any(|target_name| standby.state.role(name, target_name) == Some(SiteRole::Primary))
    };
    if let Some(name) = names.iter().find(sends_here) {
        bail!("{target} is the primary for {name}; run the command there");
    }
    let newer_reason = why_target_may_be_newer(&primary.state, &standby.state, target, &names, is_established);
    if let Some(reason) = newer_reason.filter(|_| !adopt) {
        bail!(
            "{target} may have newer data than this site: {reason}. If this site was restored or rebuilt, run `cairn \
             replication failover` and then `failback` at {target}. Otherwise pass --adopt, once"
        );
    }
    let mut outcome = SiteSyncOutcome::default();
    outcome.problems = problems;
    names.retain(|name| {
        let newer_reason = why_bucket_may_be_newer(&primary.state, &standby.state, target, name).filter(|_| !adopt);
        let Some(reason) = newer_reason else { return true };
        outcome.problems.push(format!(
            "buckets.{name}: {target} may have newer data: {reason}; pass --adopt once, or --except buckets.{name}"
        ));
        false
    });
    for item in &common.other.except {
        match check_except_items_exist(std::slice::from_ref(item), [&primary.state, &standby.state]) {
            // The bucket was deleted, or this is a typo that was meant to protect any of the others.
            Err(error) if is_established && item.starts_with("buckets.") => {
                outcome.problems.push(error.to_string());
                names.clear();
            }
            result => result?,
        }
    }
    if !standby
        .state
        .site
        .targets
        .values()
        .any(|reverse_target| names.iter().all(|name| reverse_target.allows_bucket(name)))
    {
        outcome
            .warnings
            .insert(format!("a failover needs this site in --replication-target and --replication-allow of {target}"));
    }
    if primary.state.site.minio_defaults && !standby.state.site.minio_defaults {
        outcome.warnings.insert(format!(
            "minio-defaults is on here and off at {target}, so applications may fail after a failover; run `cairn \
             config set minio-defaults on` there"
        ));
    }
    if primary.state.site.new_buckets_need_policy && !standby.state.site.new_buckets_need_policy {
        outcome.warnings.insert(format!(
            "own-buckets is off here and on at {target}, so users can create buckets there; run `cairn config set \
             own-buckets off` there"
        ));
    }
    outcome.left_out.insert("cluster settings, user quotas, and the ACLs and annotations of objects".to_owned());
    let build_plan = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState, names: &BTreeSet<String>| {
        buckets::plan_source_versioning(plan, from, names, enable_versioning);
        self::plan_standby(plan, from, to, target, names);
    };
    let copy_result = if is_established {
        partial::apply_plan_skipping_failures(&mut outcome, &common, &mut primary, &mut standby, names, build_plan)
            .await
    } else {
        let plan_all = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState| build_plan(plan, from, to, &names);
        outcome.confirm_and_apply_or_preview(&common, &mut primary, Some(&mut standby), plan_all).await?;
        Ok(Some(names))
    };
    probe_and_print_outcome(outcome, &common, &primary, copy_result).await
}

/// Prints the outcome, and fails if it has problems. `copy_result` is as [`partial::apply_plan_skipping_failures`] returns it.
async fn probe_and_print_outcome(
    mut outcome: SiteSyncOutcome,
    common: &SiteCommandArgs,
    primary: &SiteConnection,
    mut copy_result: Result<Option<BTreeSet<String>>>,
) -> Result<()> {
    let target = &common.target;
    let first = copy_result.as_ref().ok().and_then(|names| names.as_ref()?.first().cloned());
    if let Some(bucket) = first.filter(|_| !common.dry_run) {
        copy_result = objects::probe_target_with_retries(primary, target, &bucket).await.and(copy_result);
    }
    let summary = match copy_result {
        Ok(Some(names)) if names.is_empty() => {
            format!("The target {target} has the identities. All buckets were skipped.")
        }
        Ok(Some(names)) => format!(
            "The target {target} has the identities, and the settings of {}. Objects follow in the background.",
            describe_buckets(&names)
        ),
        Ok(None) => "The remaining changes were skipped, except for revoking users and keys.".to_owned(),
        Err(error) if outcome.problems.is_empty() => return Err(error),
        Err(error) => {
            outcome.problems.insert(0, format_error_chain(&error));
            "The command did not finish.".to_owned()
        }
    };
    let problems = format_error_list(&outcome.problems);
    outcome.print_summary(common, &summary);
    ensure!(problems.is_empty(), "the target {target} is not up to date:{problems}");
    Ok(())
}

/// Looks for signs that `from` is not the cluster whose state `to` last received.
fn why_target_may_be_newer(
    from: &SiteState,
    to: &SiteState,
    target: &str,
    names: &BTreeSet<String>,
    is_established: bool,
) -> Option<String> {
    if from.buckets.keys().any(|name| from.is_primary_from_other_cluster(name, target)) {
        return Some("this site was restored from a backup".to_owned());
    }
    if is_established {
        return None;
    }
    if let Some(reason) = names.iter().find_map(|name| why_bucket_may_be_newer(from, to, target, name)) {
        return Some(reason);
    }
    let is_paired = from.buckets.keys().any(|name| from.replicates_to(name, target));
    let was_standby = to.site.users.values().any(|user| user.rights.inline.contains_key(REPLICATION_POLICY_NAME));
    let has_objects = to.buckets.values().any(|bucket| !bucket.empty);
    (was_standby && !is_paired && has_objects).then(|| "it is already a standby".to_owned())
}

/// Looks for signs that the bucket `name` at `to` is more than a copy of the one at `from`.
fn why_bucket_may_be_newer(from: &SiteState, to: &SiteState, target: &str, name: &str) -> Option<String> {
    if from.replicates_to(name, target) {
        None
    } else if !from.rules_to_namesake_at_target(name, target).is_empty() {
        Some(format!("the rule of {name} is disabled"))
    } else if to.buckets.get(name).is_some_and(|bucket| !bucket.empty) {
        Some(format!("{name} already has objects there"))
    } else {
        let has_role = to.site.targets.keys().any(|target_name| to.role(name, target_name).is_some());
        has_role.then(|| format!("it is already a standby for {name}"))
    }
}

/// Plans everything that makes `to` the standby of `from`. The rules come last, so that no object arrives in a bucket
/// that lacks a setting.
pub(super) fn plan_standby(
    plan: &mut SiteSyncPlan,
    from: &SiteState,
    to: &SiteState,
    target: &str,
    names: &BTreeSet<String>,
) {
    let only_at_target = to.items_missing_from(from, &plan.exceptions);
    plan.left_out.extend(only_at_target.iter().map(|item| format!("{item} (only at {target})")));
    let to = identities::plan_identity_copy(plan, from, to, 0);
    buckets::plan_bucket_settings_copy(plan, from, &to, names);
    let link = ReplicationLink { sender: from, side: SiteSide::Source, target };
    if !names.is_empty() {
        link.plan_replica_policy(plan, &to, names);
    }
    for name in names {
        if from.rules_to_namesake_at_target(name, target).iter().any(|rule| rule.paused)
            && !from.is_primary_from_other_cluster(name, target)
        {
            plan.warnings.push(format!("the replication of {name} to {target} stays paused"));
        } else {
            link.plan_rule(plan, name, SiteRole::Primary, None);
        }
        link.plan_approval(plan, &to, name);
    }
}
