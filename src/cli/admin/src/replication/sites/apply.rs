//! Makes a plan's changes, and reports them.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::confirm::{confirm_destructive_changes, needs_confirmation};
use cairn_cli_common::{endpoint, errln, outln};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{KeyCopy, UserCopy};
use serde::Serialize;
use serde_json::{Value, json};

use super::SiteCommandArgs;
use super::plan::{SiteChange, SiteSide, SiteSyncPlan, SiteSyncStep};
use super::site::{SiteConnection, SiteState};
use crate::declare::call_api;
use crate::replication::verify;

/// Maximum rounds of changes. More than one is needed only if something else changes a site meanwhile.
const MAX_ROUNDS: u32 = 4;

/// The context of an error that occurred while making a change.
#[derive(Debug)]
pub(super) struct FailedChange {
    pub item: String,
    description: String,
}

impl fmt::Display for FailedChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: failed to {}; the command can be repeated", self.item, self.description)
    }
}

/// The result of a command, as `--json` prints it.
#[derive(Default, Serialize)]
pub(super) struct SiteSyncOutcome {
    dry_run: bool,
    changes: Vec<Value>,
    pub left_out: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
    /// The reasons why `standby` did only a part of its work.
    pub problems: Vec<String>,
    /// Whether the objects of all buckets were compared, and none is lacking.
    pub verified: bool,
    /// The comparison of each direction.
    pub objects: Vec<verify::ComparisonReport>,
}

impl SiteSyncOutcome {
    /// Changes the sites until `plan` finds nothing to do in a fresh read of them. Without `to`, the plan gets an empty
    /// destination and must change only the source.
    pub async fn confirm_and_apply_or_preview(
        &mut self,
        arguments: &SiteCommandArgs,
        from: &mut SiteConnection,
        mut to: Option<&mut SiteConnection>,
        build_plan: impl Fn(&mut SiteSyncPlan, &SiteState, &SiteState),
    ) -> Result<()> {
        for round in 0..=MAX_ROUNDS {
            let mut plan = SiteSyncPlan::new(&arguments.other.except);
            build_plan(&mut plan, &from.state, to.as_ref().map_or(&SiteState::default(), |to| &to.state));
            let progress = if self.changes.is_empty() { "nothing was changed" } else { "stopped after some changes" };
            plan.ensure_applicable(arguments.overwrite || arguments.dry_run).context(progress)?;
            if !arguments.dry_run && needs_confirmation(arguments.yes) {
                let confirmation = confirm_destructive_changes(plan.describe_overwrites(), plan.changes.len()).await;
                ensure!(confirmation.is_ok(), "canceled; {progress}");
            }
            self.left_out.extend(plan.left_out.into_iter().chain(arguments.other.except.iter().cloned()));
            self.warnings.extend(plan.warnings);
            if arguments.dry_run || plan.changes.is_empty() {
                plan.changes.iter().for_each(|change| self.record_and_print_change(arguments, change));
                break;
            }
            for change in &plan.changes {
                let SiteChange { item, description, step, .. } = change;
                if round == MAX_ROUNDS {
                    bail!("{item} keeps changing: check whether another process changes either site");
                }
                let result = self.execute_step(step, from, to.as_deref()).await;
                result.with_context(|| FailedChange { item: item.clone(), description: description.clone() })?;
                self.record_and_print_change(arguments, change);
            }
            from.refresh_state().await?;
            if let Some(to) = &mut to {
                to.refresh_state().await?;
            }
        }
        Ok(())
    }

    async fn execute_step(
        &mut self,
        step: &SiteSyncStep,
        from: &SiteConnection,
        to: Option<&SiteConnection>,
    ) -> Result<()> {
        let to = to.context("the other site is not connected");
        let (to, call) = match step {
            SiteSyncStep::Send(SiteSide::Source, call) => return from.client.send_with_retries(call).await.map(drop),
            SiteSyncStep::Send(SiteSide::Destination, call) => {
                return to?.client.send_with_retries(call).await.map(drop);
            }
            SiteSyncStep::CopyUser { name, user, secret_of } => {
                let secret_key = match secret_of {
                    Some(key) => Some(call_api(&from.client, routes::site_secret(key)).await?.secret_key),
                    None => None,
                };
                (to?, routes::copy_user(name, &UserCopy { user: (**user).clone(), secret_key }))
            }
            SiteSyncStep::CopyKey { name, key } => {
                let secret_key = call_api(&from.client, routes::site_secret(name)).await?.secret_key;
                (to?, routes::copy_key(name, &KeyCopy { key: key.clone(), secret_key }))
            }
        };
        for site in [from, to] {
            let url = endpoint::parse_http_url(&site.endpoint.url)?;
            if url.scheme() == "http" && !endpoint::is_loopback(&url) {
                self.warnings.insert(format!("secret keys cross the network unencrypted, because {url} is not HTTPS"));
            }
        }
        call_api(&to.client, call).await
    }

    fn record_and_print_change(
        &mut self,
        arguments: &SiteCommandArgs,
        SiteChange { item, description, overwrites, .. }: &SiteChange,
    ) {
        self.changes.push(json!({ "setting": item, "change": description, "overwrites": overwrites }));
        if !arguments.endpoint.json {
            outln!(
                "{item}: {description}{}",
                if *overwrites && !arguments.overwrite { " (needs --overwrite)" } else { "" }
            );
        }
    }

    /// Prints the omissions and warnings, and `summary` unless this is a dry run.
    pub fn print_summary(mut self, arguments: &SiteCommandArgs, summary: &str) {
        self.dry_run = arguments.dry_run;
        for warning in &self.warnings {
            errln!("warning: {warning}");
        }
        cairn_cli_common::json::print_json_or_text(&arguments.endpoint, &self, || {
            for item in &self.left_out {
                outln!("Left out: {item}");
            }
            outln!(
                "{}",
                if self.dry_run { "Dry run: nothing was changed, and no objects were compared." } else { summary }
            );
        });
    }
}

/// Names one bucket, or counts several.
pub(super) fn describe_buckets(buckets: &BTreeSet<String>) -> String {
    match buckets.first() {
        Some(name) if buckets.len() == 1 => name.clone(),
        _ => format!("{} buckets", buckets.len()),
    }
}
