//! `cairn replication failover`: makes this standby the site that serves the clients. It needs nothing from the primary.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::endpoint;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::Health;
use clap::Args;

use super::apply::{Outcome, describe};
use super::plan::{Plan, Side, check_exceptions};
use super::rules::{Link, Role};
use super::site::{Site, State};
use super::{Common, identities, objects, standby};

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,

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

pub async fn run(arguments: Arguments) -> Result<()> {
    let (common, target) = (&arguments.common, &arguments.common.target);
    let (mut standby, mut outcome) = (Site::open(&common.endpoint).await?, Outcome::default());
    let is_versioned =
        |name: &String| standby.state.buckets.get(name).is_some_and(|bucket| bucket.versioned && !bucket.unfinished);
    let (names, others): (BTreeSet<_>, BTreeSet<_>) = standby.state.select(common)?.into_iter().partition(is_versioned);
    ensure!(!names.is_empty(), "none of the buckets is versioned, so none is a copy of the primary's");
    outcome.left_out.extend(others.iter().map(|name| format!("buckets.{name} (not a copy of the primary's)")));
    if let Some(name) = names.iter().find(|name| standby.state.role(name, target) == Some(Role::Primary)) {
        bail!("this site is the primary for {name}; run the command at the standby");
    }
    let health = common.endpoint.call(routes::status()).await?.health;
    ensure!(health != Health::Unavailable, "this site cannot serve all requests; see `cairn status`");
    if health != Health::Healthy {
        outcome.warnings.insert(format!("this site is {health}; see `cairn status`"));
    }

    let primary = standby.endpoint_of(target, &common.other.site)?;
    let probe = format!("{}/_cairn/health/ready", primary.endpoint.trim_end_matches('/'));
    let absence = match arguments.without_primary {
        true => Some("it was not contacted".to_owned()),
        false => endpoint::health(&probe, &primary.connection).await.err().map(|error| error.to_string()),
    };
    if let Some(reason) = absence {
        outcome.warnings.insert(format!("nothing was compared with {target}: {reason}"));
    } else {
        let handed_over = Box::pin(hand_over(&arguments, &mut standby, &names, &mut outcome)).await;
        handed_over.context("the primary responds, so it is compared first (--without-primary skips that)")?;
    }
    let make_plan = |plan: &mut Plan, own: &State, _: &State| {
        let link = Link { sender: own, side: Side::Source, target };
        names.iter().for_each(|name| link.take_over(plan, name, false));
    };
    outcome.converge(common, &mut standby, None, make_plan).await?;
    let verdict = match outcome.verified {
        true => format!("Verified: this site has every version that {target} had when the command began."),
        false => {
            format!("NOT VERIFIED: the last writes, settings and key revocations at {target} may be missing here.")
        }
    };
    outcome.finish(common, &format!("{verdict}\nFailed over {}. Point the clients at this site.", describe(&names)));
    Ok(())
}

/// Fetches the last settings and objects of a working primary. No role changes before that has succeeded.
async fn hand_over(
    arguments: &Arguments,
    standby: &mut Site,
    names: &BTreeSet<String>,
    outcome: &mut Outcome,
) -> Result<()> {
    let (common, target) = (&arguments.common, &arguments.common.target);
    let mut primary = standby.open_target(target, &common.other.site).await?;
    check_exceptions(&common.other.except, [&primary.state, &standby.state])?;
    outcome.warnings.extend(identities::never_copied(&primary.state, &standby.state, "this site"));
    let own_name = primary.state.name_of_standby(arguments.standby_name.as_deref(), &common.endpoint.endpoint)?;
    let sent: BTreeSet<_> = names.iter().filter(|name| primary.state.sends(name, &own_name)).cloned().collect();
    for name in names.difference(&sent) {
        outcome
            .warnings
            .insert(format!("{name} was not compared, because {target} does not replicate it to this site"));
    }
    // After an earlier failover, and if the primary was restored or is new, this site has the newer settings.
    let is_restored = sent.iter().any(|name| primary.state.is_restored(name, &own_name));
    let is_primary_current = !sent.is_empty() && !is_restored && standby.state.failed_over_bucket().is_none();
    let mut lacks = Vec::new();
    let check = |lacks: &[String]| {
        let remedy = "no bucket's role was changed; to fail over anyway, pass --accept-missing";
        ensure!(lacks.is_empty() || arguments.accept_missing, "{}; {remedy}", lacks.join(", and "));
        Ok(())
    };
    if common.buckets.is_empty() {
        let eligible = primary.state.eligible(&own_name, &common.other.except);
        lacks.extend(
            eligible
                .difference(names)
                .map(|name| format!("buckets.{name} has no standby (see `cairn replication standby`)")),
        );
        check(&lacks)?;
    }
    let make_plan = |plan: &mut Plan, from: &State, to: &State| {
        if is_primary_current {
            standby::plan(plan, from, to, &own_name, &sent);
            Link { sender: to, side: Side::Destination, target }.grant(plan, from, &sent);
        } else {
            plan.left_out.push(format!("the identities and settings at {target}, which may be older than this site's"));
        }
    };
    outcome.converge(common, &mut primary, Some(standby), make_plan).await?;
    if !common.dry_run && !sent.is_empty() {
        lacks.extend(objects::deliver(outcome, &primary, &own_name, &sent).await?);
        check(&lacks)?;
        outcome.verified = sent == *names && lacks.is_empty() && !is_restored;
    }
    outcome.warnings.extend(lacks);
    standby.read().await
}
