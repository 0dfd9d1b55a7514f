//! `cairn replication standby`: gives a target this cluster's identities and buckets, and starts replicating to it.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use clap::Args;

use super::apply::{Outcome, describe};
use super::plan::{Plan, Side};
use super::rules::{GRANT, Link, Role};
use super::site::{Site, State};
use super::{Common, buckets, identities, objects};

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,

    /// Enable versioning, which replication needs, on the buckets that lack it. That cannot be undone.
    #[arg(long)]
    enable_versioning: bool,

    /// Go on although the target may have newer data, for example after `cairn import` filled it. Use it only once.
    #[arg(long)]
    adopt: bool,
}

pub async fn run(Arguments { common, enable_versioning, adopt }: Arguments) -> Result<()> {
    let (mut primary, target) = (Site::open(&common.endpoint).await?, &common.target);
    let names = primary.state.select(&common)?;
    let is_standby = |name: &&String| primary.state.role(name, target).is_some_and(|role| role != Role::Primary);
    if let Some(name) = names.iter().find(is_standby) {
        bail!("this site is the standby for {name}; run the command at {target}, or `cairn replication failback` here");
    }
    let mut standby = primary.open_target(target, &common.other.site).await?;
    if let Some(name) = standby.state.failed_over_bucket() {
        bail!("{target} has taken over {name}, so its settings may be newer; run `cairn replication failback` there");
    }
    let sends_here = |name: &&String| {
        standby.state.site.targets.keys().any(|own| standby.state.role(name, own) == Some(Role::Primary))
    };
    if let Some(name) = names.iter().find(sends_here) {
        bail!("{target} is the primary for {name}; run the command there");
    }
    if let Some(reason) = why_target_may_be_newer(&primary.state, &standby.state, target, &names).filter(|_| !adopt) {
        bail!(
            "{target} may have newer data than this site: {reason}. If this site was restored or rebuilt, run `cairn \
             replication failover` and then `failback` at {target}. Otherwise pass --adopt, once"
        );
    }
    let mut outcome = Outcome::default();
    if !standby.state.site.targets.values().any(|back| names.iter().all(|name| back.allows(name))) {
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
    outcome.left_out.insert("cluster settings, user quotas, and the ACLs and annotations of objects".to_owned());
    let make_plan = |plan: &mut Plan, from: &State, to: &State| {
        buckets::versioning(plan, from, &names, enable_versioning);
        self::plan(plan, from, to, target, &names);
    };
    outcome.converge(&common, &mut primary, Some(&mut standby), make_plan).await?;
    if let Some(bucket) = names.first().filter(|_| !common.dry_run) {
        objects::probe(&primary, target, bucket).await?;
    }
    let summary = format!(
        "The target {target} has the identities, and the settings of {}. Objects follow in the background.",
        describe(&names)
    );
    outcome.finish(&common, &summary);
    Ok(())
}

/// Looks for signs that `from` is not the cluster whose state `to` last received.
fn why_target_may_be_newer(from: &State, to: &State, target: &str, names: &BTreeSet<String>) -> Option<String> {
    if from.buckets.keys().any(|name| from.is_restored(name, target)) {
        return Some("this site was restored from a backup".to_owned());
    }
    let has_objects = |name: &String| to.buckets.get(name).is_some_and(|bucket| !bucket.empty);
    for name in names.iter().filter(|name| !from.sends(name, target)) {
        if !from.rules(name, target).is_empty() {
            return Some(format!("the rule of {name} is disabled"));
        } else if has_objects(name) {
            return Some(format!("{name} already has objects there"));
        } else if to.site.targets.keys().any(|own| to.role(name, own).is_some()) {
            return Some(format!("it is already a standby for {name}"));
        }
    }
    let is_paired = from.buckets.keys().any(|name| from.sends(name, target));
    let was_standby = to.site.users.values().any(|user| user.rights.inline.contains_key(GRANT));
    (was_standby && !is_paired && to.buckets.keys().any(has_objects)).then(|| "it is already a standby".to_owned())
}

/// Plans everything that makes `to` the standby of `from`. The rules come last, so that no object arrives in a bucket
/// that lacks a setting.
pub(super) fn plan(plan: &mut Plan, from: &State, to: &State, target: &str, names: &BTreeSet<String>) {
    let to = identities::plan(plan, from, to, 0);
    buckets::plan(plan, from, &to, names);
    let link = Link { sender: from, side: Side::Source, target };
    link.grant(plan, &to, names);
    for name in names {
        if from.rules(name, target).iter().any(|rule| rule.paused) && !from.is_restored(name, target) {
            plan.warnings.push(format!("the replication of {name} to {target} stays paused"));
        } else {
            link.rule(plan, name, Role::Primary, None);
        }
        link.approve(plan, &to, name);
    }
}
