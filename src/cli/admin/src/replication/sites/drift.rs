//! Finds the identities and bucket settings in which a standby differs from its primary, for `cairn replication verify`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::outln;
use cairn_gateway_remote::s3_error_code;

use super::plan::{SiteSyncPlan, check_except_items_exist};
use super::rules::SiteRole;
use super::site::{MISSING_KEYS_HINT, SiteConnection, target_keys_from_env};
use super::{SitePairArgs, buckets, identities};
use crate::replication::report::{BucketComparison, ComparisonReport};
use crate::replication::verify::ReplicationScope;

/// Adds the drift between this cluster and the other site of the report's buckets. A line names an item, and the change
/// that the site which is not serving would need. No secret is read.
///
/// # Errors
/// The target's keys are given, but a site cannot be read.
pub async fn fetch_drift_into_report(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    options: &SitePairArgs,
    report: &mut ComparisonReport,
) -> Result<()> {
    let result = compare_sites_into_report(endpoint, scope, options, report).await;
    result.inspect_err(|error| report.not_compared.push(format!("identities and bucket settings: {error}")))
}

async fn compare_sites_into_report(
    endpoint: &AdminEndpoint,
    scope: &ReplicationScope,
    options: &SitePairArgs,
    report: &mut ComparisonReport,
) -> Result<()> {
    let is_requested = target_keys_from_env().is_some() || options.site.target_alias.is_some();
    let no_keys = || format!("identities and bucket settings; for a Cairn standby, {MISSING_KEYS_HINT}");
    if !is_requested && endpoint.alias().is_none() {
        report.not_compared.push(no_keys());
        return Ok(());
    }
    let local = match SiteConnection::connect_and_read_state(endpoint).await {
        // Users other than root may compare objects.
        Err(error) if !is_requested && s3_error_code(&error) == Some("AccessDenied") => {
            report.not_compared.push("identities and bucket settings, which only root can read".to_owned());
            return Ok(());
        }
        local => local?,
    };
    let mut pairs: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for BucketComparison { bucket, target, destination, .. } in &report.buckets {
        if bucket != destination || local.state.role(bucket, target).is_none() {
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
        if !local.has_keys_for(target, &options.site)? {
            report.not_compared.push(no_keys());
            continue;
        }
        let remote = local.connect_to_target(target, &options.site).await?;
        check_except_items_exist(&options.except, [&local.state, &remote.state])?;
        let is_serving = remote.state.failed_over_bucket().is_none()
            && names.iter().all(|name| local.state.role(name, target) != Some(SiteRole::Standby));
        let (from, to, site_label) =
            if is_serving { (&local.state, &remote.state, target) } else { (&remote.state, &local.state, "this site") };
        let mut plan = SiteSyncPlan::new(&options.except);
        let state_after_copy = identities::plan_identity_copy(&mut plan, from, to, 0);
        buckets::plan_bucket_settings_copy(&mut plan, from, &state_after_copy, &names);
        let changes =
            plan.changes.iter().map(|change| format!("{} at {site_label}: {}", change.item, change.description));
        report.drift.extend(changes.chain(plan.problems));
        if is_serving && scope.buckets.is_empty() {
            let eligible = local.state.eligible_buckets(target, &options.except).into_iter();
            let unprotected = eligible
                .filter(|name| !report.buckets.iter().any(|local| local.bucket == *name && local.target == target));
            report.drift.extend(unprotected.map(|name| format!("buckets.{name} is not replicated to {target}")));
        }
        report.warnings.extend(identities::describe_uncopied_items(from, to, site_label));
        // A rule may send to a bucket of another name, which is no leftover.
        let queues = ReplicationScope { target: Some(target.to_owned()), ..ReplicationScope::default() }
            .fetch_state(endpoint)
            .await?
            .buckets;
        let destinations = queues.iter().filter(|_| is_serving).map(|queue| format!("buckets.{}", queue.destination));
        let expected: Vec<_> = destinations.chain(options.except.iter().cloned()).collect();
        for item in to.items_missing_from(from, &expected) {
            report
                .warnings
                .push(format!("{item} exists only at {site_label}, and stays usable until you remove it there"));
        }
        if report.drift.is_empty() && !endpoint.json {
            let verdict = if report.warnings.is_empty() { "no drift" } else { "equal, except for the warnings below" };
            outln!("Identities and bucket settings at {target}: {verdict}");
        }
        report.not_compared.extend(plan.exceptions);
    }
    Ok(())
}
