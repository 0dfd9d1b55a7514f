//! Updates an established standby as far as possible, so that one problem cannot keep a revoked key valid there.
//!
//! A bucket with a problem is left out of the plan, and so gets no settings, rule or grant. Identities depend on each
//! other, and buckets on them, so after any other problem only revocations are made.

use std::collections::BTreeSet;

use anyhow::Result;
use cairn_cli_common::error::format_error_chain;

use super::apply::{FailedChange, SiteSyncOutcome};
use super::plan::SiteSyncPlan;
use super::site::{SiteConnection, SiteState};
use super::{SiteCommandArgs, identities};

/// Applies `build_plan` to as many of `names` as possible, and adds the obstacles to the outcome's problems. Returns the
/// buckets that are up to date, or `None` if the identities are not.
pub(super) async fn apply_plan_skipping_failures(
    outcome: &mut SiteSyncOutcome,
    common: &SiteCommandArgs,
    from: &mut SiteConnection,
    to: &mut SiteConnection,
    mut names: BTreeSet<String>,
    build_plan: impl Fn(&mut SiteSyncPlan, &SiteState, &SiteState, &BTreeSet<String>),
) -> Result<Option<BTreeSet<String>>> {
    // Each repetition has fewer buckets.
    loop {
        let mut trial = SiteSyncPlan::new(&common.other.except);
        let count = names.len();
        build_plan(&mut trial, &from.state, &to.state, &names);
        for (bucket, problem) in trial.blocked_buckets {
            names.remove(&bucket);
            outcome.problems.push(problem);
        }
        if names.len() < count {
            continue;
        }
        if !trial.problems.is_empty() {
            outcome.problems.extend(trial.problems);
            break;
        }
        let plan_rest = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState| build_plan(plan, from, to, &names);
        let Err(error) = outcome.confirm_and_apply_or_preview(common, from, Some(&mut *to), plan_rest).await else {
            return Ok(Some(names));
        };
        let item = record_failure_and_refresh(outcome, error, [&mut *from, &mut *to]).await?;
        if !item.strip_prefix("buckets.").is_some_and(|bucket| names.remove(bucket)) {
            break;
        }
    }
    let mut failed = BTreeSet::new();
    loop {
        let plan_rest = |plan: &mut SiteSyncPlan, from: &SiteState, to: &SiteState| {
            identities::plan_revocations(plan, from, to);
            plan.changes.retain(|change| !failed.contains(&change.item));
        };
        let Err(error) = outcome.confirm_and_apply_or_preview(common, from, Some(&mut *to), plan_rest).await else {
            return Ok(None);
        };
        failed.insert(record_failure_and_refresh(outcome, error, [&mut *from, &mut *to]).await?);
    }
}

/// Records a failed change, reads both sites again, and returns the change's item. Passes any other error on.
async fn record_failure_and_refresh(
    outcome: &mut SiteSyncOutcome,
    error: anyhow::Error,
    sites: [&mut SiteConnection; 2],
) -> Result<String> {
    let Some(item) = error.downcast_ref::<FailedChange>().map(|change| change.item.clone()) else { return Err(error) };
    outcome.problems.push(format_error_chain(&error));
    for site in sites {
        site.refresh_state().await?;
    }
    Ok(item)
}
