//! `cairn replication failback`: brings a returned, restored or new primary up to date from this standby.
//!
//! Every version is filed by its stamp, so both sites may send at once, and the primary's old queue can cover nothing.
//! The roles change only after both directions are verified, so an interrupted failback can be repeated.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use clap::Args;

use super::apply::{Outcome, describe};
use super::plan::{Plan, Side, check_exceptions};
use super::rules::{Link, Role};
use super::site::{Site, State};
use super::{Common, buckets, identities, objects};

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,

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

pub async fn run(Arguments { common, enable_versioning, accept_missing, standby_name }: Arguments) -> Result<()> {
    let (mut standby, target) = (Site::open(&common.endpoint).await?, &common.target);
    let mut names = standby.state.select(&common)?;
    let role = |name: &String| standby.state.role(name, target);
    if let Some(name) = names.iter().find(|name| role(name) == Some(Role::Primary)) {
        bail!("this site is the primary for {name}; run the command at the standby");
    }
    let since_ms = names.iter().filter_map(|name| role(name)?.failover_ms()).min();
    let mut primary = standby.open_target(target, &common.other.site).await?;
    let own_name = &primary.state.name_of_standby(standby_name.as_deref(), &common.endpoint.endpoint)?;
    let mut outcome = Outcome::default();

    if let Some(since_ms) = since_ms {
        check_exceptions(&common.other.except, [&standby.state, &primary.state])?;
        outcome.warnings.extend(identities::never_copied(&standby.state, &primary.state, target));
        // The primary never stopped serving a bucket that it replicates and that was not failed over.
        names.retain(|name| role(name).and_then(Role::failover_ms).is_some() || !primary.state.sends(name, own_name));
        // Only a new primary is known to lack identities because they were lost, and not because they were revoked.
        let shared_until_ms =
            if names.iter().any(|name| !primary.state.rules(name, own_name).is_empty()) { since_ms } else { 0 };
        let make_plan = |plan: &mut Plan, from: &State, to: &State| {
            buckets::versioning(plan, from, &names, enable_versioning);
            let to = identities::plan(plan, from, to, shared_until_ms);
            buckets::plan(plan, from, &to, &names);
            let back = Link { sender: from, side: Side::Source, target };
            connect(plan, &back, &Link { sender: &to, side: Side::Destination, target: own_name }, &names);
        };
        outcome.converge(&common, &mut standby, Some(&mut primary), make_plan).await?;
    } else {
        names.retain(|name| role(name).is_some());
        let is_repeated = !names.is_empty() && names.iter().all(|name| primary.state.sends(name, own_name));
        ensure!(
            is_repeated,
            "this site has not taken over from {target}; run `cairn replication failover {target}{}` first",
            common.endpoint.flags()
        );
        outcome.left_out.insert("identities and settings, because the failback was already made".to_owned());
    }
    if !common.dry_run {
        let mut lacks = Vec::new();
        for (sender, receiver) in [(&standby, target), (&primary, own_name)] {
            lacks.extend(objects::deliver(&mut outcome, sender, receiver, &names).await?);
        }
        outcome.verified = lacks.is_empty();
        ensure!(
            outcome.verified || accept_missing,
            "{}; to fail back anyway, pass --accept-missing",
            lacks.join(", and ")
        );
        outcome.warnings.extend(lacks);
        // The clients will find these buckets at the primary, so they do not stop the failback.
        for name in primary
            .state
            .eligible(own_name, &common.other.except)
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
        standby.read().await?;
        primary.read().await?;
        let is_new = |name: &String| !primary.state.sends(name, own_name);
        if let Some(name) = standby.state.select(&common)?.into_iter().find(is_new) {
            bail!("the bucket {name} was created meanwhile; repeat the command");
        }
        let make_plan = |plan: &mut Plan, from: &State, to: &State| {
            let to = identities::plan(plan, from, to, 0);
            buckets::plan(plan, from, &to, &names);
            let link = Link { sender: from, side: Side::Source, target };
            names.iter().for_each(|name| link.rule(plan, name, Role::Standby, None));
        };
        outcome.converge(&common, &mut standby, Some(&mut primary), make_plan).await?;
    }
    let verdict = match outcome.verified {
        true => "Verified: each site has every version that the other had when the command began.",
        false => "NOT VERIFIED: some versions may be at one site only.",
    };
    outcome.finish(&common, &format!("{verdict}\nFailed back {}. Point the clients at {target}.", describe(&names)));
    Ok(())
}

/// Plans replication in both directions: `back` from the standby, and `forward` from the primary.
fn connect(plan: &mut Plan, back: &Link<'_>, forward: &Link<'_>, names: &BTreeSet<String>) {
    let (standby, primary) = (back.sender, forward.sender);
    back.grant(plan, primary, names);
    forward.grant(plan, standby, names);
    for name in names {
        back.take_over(plan, name, !primary.sends(name, forward.target) || primary.is_restored(name, forward.target));
        let is_unrelated = standby.rules(name, back.target).is_empty()
            && primary.rules(name, forward.target).is_empty()
            && primary.buckets.get(name).is_some_and(|bucket| !bucket.empty);
        forward.rule(plan, name, Role::Primary, is_unrelated.then_some("each site created a bucket of this name"));
        back.approve(plan, primary, name);
        forward.approve(plan, standby, name);
    }
    let only_there = primary.items_missing_from(standby, &plan.except);
    plan.left_out.extend(only_there.iter().map(|item| format!("{item} (only at {})", back.target)));
}
