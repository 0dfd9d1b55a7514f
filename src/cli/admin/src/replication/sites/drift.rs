//! Finds the identities and bucket settings in which a standby differs from its primary, for `cairn replication verify`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::outln;
use cairn_gateway_remote::code_of;

use super::plan::{Plan, check_exceptions};
use super::rules::Role;
use super::site::{NO_KEYS, Site, target_keys};
use super::{Pairing, buckets, identities};
use crate::replication::report::{BucketReport, Report};
use crate::replication::verify::Scope;

/// Adds the drift between this cluster and the other site of the report's buckets. A line names an item, and the change
/// that the site which is not serving would need. No secret is read.
///
/// # Errors
/// The target's keys are given, but a site cannot be read.
pub async fn compare(endpoint: &Endpoint, scope: &Scope, options: &Pairing, report: &mut Report) -> Result<()> {
    let found = find(endpoint, scope, options, report).await;
    found.inspect_err(|error| report.not_compared.push(format!("identities and bucket settings: {error}")))
}

async fn find(endpoint: &Endpoint, scope: &Scope, options: &Pairing, report: &mut Report) -> Result<()> {
    let is_requested = target_keys().is_some() || options.site.target_alias.is_some();
    let no_keys = || format!("identities and bucket settings; for a Cairn standby, {NO_KEYS}");
    if !is_requested && endpoint.alias().is_none() {
        report.not_compared.push(no_keys());
        return Ok(());
    }
    let own = match Site::open(endpoint).await {
        // Users other than root may compare objects.
        Err(error) if !is_requested && code_of(&error) == Some("AccessDenied") => {
            report.not_compared.push("identities and bucket settings, which only root can read".to_owned());
            return Ok(());
        }
        own => own?,
    };
    let mut pairs: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for BucketReport { bucket, target, destination, .. } in &report.buckets {
        if bucket != destination || own.state.role(bucket, target).is_none() {
            report
                .not_compared
                .push(format!("the settings of {bucket} and the identities at {target}, which is not its standby"));
        } else {
            let is_excepted = options.except.contains(&format!("buckets.{bucket}"));
            pairs.entry(target).or_default().extend((!is_excepted).then(|| bucket.clone()));
        }
    }
    ensure!(
        pairs.len() < 2 || !is_requested,
        "the target's keys can be those of one standby only; choose it with --target"
    );
    for (target, names) in pairs {
        if !own.has_keys_for(target, &options.site)? {
            report.not_compared.push(no_keys());
            continue;
        }
        let other = own.open_target(target, &options.site).await?;
        check_exceptions(&options.except, [&own.state, &other.state])?;
        let is_serving = other.state.failed_over_bucket().is_none()
            && names.iter().all(|name| own.state.role(name, target) != Some(Role::Standby));
        let (from, to, place) =
            if is_serving { (&own.state, &other.state, target) } else { (&other.state, &own.state, "this site") };
        let mut plan = Plan::new(&options.except);
        let copied = identities::plan(&mut plan, from, to, 0);
        buckets::plan(&mut plan, from, &copied, &names);
        let changes = plan.changes.iter().map(|change| format!("{} at {place}: {}", change.item, change.description));
        report.drift.extend(changes.chain(plan.problems));
        if is_serving && scope.buckets.is_empty() {
            let eligible = own.state.eligible(target, &options.except).into_iter();
            let unprotected =
                eligible.filter(|name| !report.buckets.iter().any(|own| own.bucket == *name && own.target == target));
            report.drift.extend(unprotected.map(|name| format!("buckets.{name} is not replicated to {target}")));
        }
        report.warnings.extend(identities::never_copied(from, to, place));
        // A rule may send to a bucket of another name, which is no leftover.
        let queues = Scope { target: Some(target.to_owned()), ..Scope::default() }.state(endpoint).await?.buckets;
        let destinations = queues.iter().filter(|_| is_serving).map(|queue| format!("buckets.{}", queue.destination));
        let expected: Vec<_> = destinations.chain(options.except.iter().cloned()).collect();
        for item in to.items_missing_from(from, &expected) {
            report.warnings.push(format!("{item} exists only at {place}, and stays usable until you remove it there"));
        }
        if report.drift.is_empty() && !endpoint.json {
            let verdict = if report.warnings.is_empty() { "no drift" } else { "equal, except for the warnings below" };
            outln!("Identities and bucket settings at {target}: {verdict}");
        }
        report.not_compared.extend(plan.except);
    }
    Ok(())
}
