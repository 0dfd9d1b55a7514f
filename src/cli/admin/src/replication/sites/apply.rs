//! Makes a plan's changes, and reports them.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::confirm::{confirm_changes, must_ask};
use cairn_cli_common::{endpoint, errln, outln};
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::site::{KeyCopy, UserCopy};
use serde::Serialize;
use serde_json::{Value, json};

use super::Common;
use super::plan::{Change, Plan, Side, Step};
use super::site::{Site, State};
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
pub(super) struct Outcome {
    dry_run: bool,
    changes: Vec<Value>,
    pub left_out: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
    /// The reasons why `standby` did only a part of its work.
    pub problems: Vec<String>,
    /// Whether the objects of all buckets were compared, and none is lacking.
    pub verified: bool,
    /// The comparison of each direction.
    pub objects: Vec<verify::Report>,
}

impl Outcome {
    /// Changes the sites until `plan` finds nothing to do in a fresh read of them. Without `to`, the plan gets an empty
    /// destination and must change only the source.
    pub async fn converge(
        &mut self,
        arguments: &Common,
        from: &mut Site,
        mut to: Option<&mut Site>,
        make_plan: impl Fn(&mut Plan, &State, &State),
    ) -> Result<()> {
        for round in 0..=MAX_ROUNDS {
            let mut plan = Plan::new(&arguments.other.except);
            make_plan(&mut plan, &from.state, to.as_ref().map_or(&State::default(), |to| &to.state));
            let progress = if self.changes.is_empty() { "nothing was changed" } else { "stopped after some changes" };
            plan.check(arguments.overwrite || arguments.dry_run).context(progress)?;
            if !arguments.dry_run && must_ask(arguments.yes) {
                let confirmed = confirm_changes(plan.overwriting(), plan.changes.len()).await;
                ensure!(confirmed.is_ok(), "canceled; {progress}");
            }
            self.left_out.extend(plan.left_out.into_iter().chain(arguments.other.except.iter().cloned()));
            self.warnings.extend(plan.warnings);
            if arguments.dry_run || plan.changes.is_empty() {
                plan.changes.iter().for_each(|change| self.report(arguments, change));
                break;
            }
            for change in &plan.changes {
                let Change { item, description, step, .. } = change;
                if round == MAX_ROUNDS {
                    bail!("{item} keeps changing: check whether another process changes either site");
                }
                let taken = self.take(step, from, to.as_deref()).await;
                taken.with_context(|| FailedChange { item: item.clone(), description: description.clone() })?;
                self.report(arguments, change);
            }
            from.read().await?;
            if let Some(to) = &mut to {
                to.read().await?;
            }
        }
        Ok(())
    }

    async fn take(&mut self, step: &Step, from: &Site, to: Option<&Site>) -> Result<()> {
        let to = to.context("the other site is not connected");
        let (to, call) = match step {
            Step::Send(Side::Source, call) => return from.client.send(call).await.map(drop),
            Step::Send(Side::Destination, call) => return to?.client.send(call).await.map(drop),
            Step::User { name, user, secret_of } => {
                let secret_key = match secret_of {
                    Some(key) => Some(call_api(&from.client, routes::site_secret(key)).await?.secret_key),
                    None => None,
                };
                (to?, routes::copy_user(name, &UserCopy { user: (**user).clone(), secret_key }))
            }
            Step::Key { name, key } => {
                let secret_key = call_api(&from.client, routes::site_secret(name)).await?.secret_key;
                (to?, routes::copy_key(name, &KeyCopy { key: key.clone(), secret_key }))
            }
        };
        for site in [from, to] {
            let url = endpoint::parse(&site.endpoint.endpoint)?;
            if url.scheme() == "http" && !endpoint::is_loopback(&url) {
                self.warnings.insert(format!("secret keys cross the network unencrypted, because {url} is not HTTPS"));
            }
        }
        call_api(&to.client, call).await
    }

    fn report(&mut self, arguments: &Common, Change { item, description, overwrites, .. }: &Change) {
        self.changes.push(json!({ "setting": item, "change": description, "overwrites": overwrites }));
        if !arguments.endpoint.json {
            outln!(
                "{item}: {description}{}",
                if *overwrites && !arguments.overwrite { " (needs --overwrite)" } else { "" }
            );
        }
    }

    /// Prints the omissions and warnings, and `summary` unless this is a dry run.
    pub fn finish(mut self, arguments: &Common, summary: &str) {
        self.dry_run = arguments.dry_run;
        for warning in &self.warnings {
            errln!("warning: {warning}");
        }
        cairn_cli_common::json::show(&arguments.endpoint, &self, || {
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
pub(super) fn describe(buckets: &BTreeSet<String>) -> String {
    match buckets.first() {
        Some(name) if buckets.len() == 1 => name.clone(),
        _ => format!("{} buckets", buckets.len()),
    }
}
