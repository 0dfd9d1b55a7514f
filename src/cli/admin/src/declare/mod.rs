//! Declared state: `cairn apply` and `cairn export`, and the parts that a server uses for `--apply` and `--bucket`.
//!
//! `parse` validates a file, `current` reads the cluster's state, `plan` compares the two without I/O, and [`confirm_and_apply_or_preview`]
//! sends the resulting requests.
//!
//! A declared file is checked as a whole before the first change, and applying it again writes nothing.

mod bucket_policy;
mod client;
mod current;
mod export;
mod model;
mod names;
mod parse;
mod plan;
mod public_access;
mod rules;
mod section;
mod startup;
mod storage_rules;

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use cairn_cli_common::confirm::{confirm_destructive_changes, needs_confirmation};
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_remote::{error_status, s3_error_code};
use cairn_storage_base::types::now_ms;
use clap::Args;
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::json;

pub use self::client::RetryingClient;
pub(crate) use self::client::UnsignedRequest;
pub(crate) use self::current::call_api;
pub use self::model::DeclaredState;
pub use self::plan::PlannedChange;
pub use self::startup::STARTUP_ADDRESS;

/// Maximum rounds of changes. More than one is needed only if another process changes the same things.
const MAX_ROUNDS: u32 = 6;

/// The delay before a further round grows by this much each time.
const ROUND_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The TOML file that declares the state, or `-` for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Print the changes without making them.
    #[arg(long)]
    dry_run: bool,

    /// Do not ask before replacing or removing something.
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    endpoint: AdminEndpoint,
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    #[command(flatten)]
    endpoint: AdminEndpoint,
}

/// The result of [`confirm_and_apply_or_preview`].
pub struct ConvergeOutcome {
    /// The number of changes made.
    pub changes: usize,
    /// Declared keys and settings that do not work, each with the reason and the remedy.
    pub warnings: Vec<String>,
}

/// Runs `cairn apply`.
///
/// # Errors
/// The file is invalid or conflicts with the cluster's state, in which case nothing is changed; or a request fails.
#[inline(never)]
pub fn run_apply(arguments: ApplyArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_apply_unboxed(arguments))
}

async fn run_apply_unboxed(arguments: ApplyArgs) -> Result<()> {
    let ApplyArgs { file, dry_run, yes, endpoint } = arguments;
    let declared = if file.as_os_str() == "-" { DeclaredState::from_stdin()? } else { DeclaredState::load(&file)? };
    let client = RetryingClient::for_endpoint(&endpoint)?;
    let mut changes = Vec::new();
    let mut report = |change: &PlannedChange| {
        changes.push(json!({ "setting": change.setting, "change": change.description }));
        if !endpoint.json {
            // A closed pipe must not interrupt the changes.
            let _ = writeln!(std::io::stdout(), "{}: {}", change.setting, change.description);
        }
    };
    let warnings = if declared.is_empty() {
        vec![format!("{} declares no buckets, users, groups, policies or keys", file.display())]
    } else if dry_run {
        let current = current::fetch_state_for_declaration(&client, &declared).await?;
        plan::plan_changes(&declared, &current)?.iter().for_each(&mut report);
        plan::collect_warnings(&declared, &current, now_ms())
    } else {
        if needs_confirmation(yes) {
            let planned_changes =
                plan::plan_changes(&declared, &current::fetch_state_for_declaration(&client, &declared).await?)?;
            let destructive = planned_changes.iter().filter(|change| change.is_destructive);
            let lines = destructive.map(|change| format!("{}: {}", change.setting, change.description)).collect();
            confirm_destructive_changes(lines, planned_changes.len()).await?;
        }
        confirm_and_apply_or_preview(&client, &declared, &mut report).await?.warnings
    };
    for warning in &warnings {
        print_warning(warning);
    }
    let count = if changes.len() == 1 { "1 change".to_owned() } else { format!("{} changes", changes.len()) };
    let summary = match dry_run {
        _ if endpoint.json => json!({ "dry_run": dry_run, "changes": changes, "warnings": warnings }).to_string(),
        _ if declared.is_empty() => "No changes: there is nothing to compare with the cluster.".to_owned(),
        _ if changes.is_empty() && !warnings.is_empty() => {
            "No changes, but some declarations do not have their full effect: see the warnings.".to_owned()
        }
        _ if changes.is_empty() => format!("No changes: the cluster matches {}.", file.display()),
        true => format!("Dry run: {count} to apply."),
        false => format!("Applied {count}."),
    };
    Ok(writeln!(std::io::stdout(), "{summary}")?)
}

/// Runs `cairn export`.
///
/// # Errors
/// A request fails. Nothing is printed then.
#[inline(never)]
pub fn run_export(arguments: ExportArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_export_unboxed(arguments))
}

async fn run_export_unboxed(arguments: ExportArgs) -> Result<()> {
    let client = RetryingClient::for_endpoint(&arguments.endpoint)?;
    let current = current::fetch_current_state(&client).await?;
    let export::ExportFile { mut text, warnings } = export::render(&current);
    if arguments.endpoint.json {
        text = serde_json::to_string(&text.parse::<toml::Table>()?)? + "\n";
    }
    cairn_cli_common::terminal::print_or_exit(&text);
    for warning in &warnings {
        print_warning(warning);
    }
    Ok(())
}

fn print_warning(message: &str) {
    // A closed pipe must not fail the command.
    let _ = writeln!(std::io::stderr(), "warning: {message}");
}

/// Changes the cluster until a fresh read shows that it matches `declared`. Calls `report` after each change.
///
/// # Errors
/// The declaration conflicts with the cluster's state, a request fails, or the state keeps changing.
pub async fn confirm_and_apply_or_preview(
    client: &RetryingClient,
    declared: &DeclaredState,
    mut report: impl FnMut(&PlannedChange),
) -> Result<ConvergeOutcome> {
    let mut applied = 0;
    let mut round = 0;
    let mut conflict = None;
    loop {
        let current = current::fetch_state_for_declaration(client, declared).await;
        let (changes, current) = match current
            .and_then(|current| Ok((plan::plan_changes(declared, &current)?, current)))
        {
            Err(error) if applied > 0 => return Err(error.context("changes were made, but checking the result failed")),
            result => result?,
        };
        let Some(first) = changes.first() else {
            return Ok(ConvergeOutcome {
                changes: applied,
                warnings: plan::collect_warnings(declared, &current, now_ms()),
            });
        };
        if round == MAX_ROUNDS {
            let setting = &first.setting;
            return Err(conflict.unwrap_or_else(|| {
                anyhow!("{setting} keeps changing: check whether another process applies a different file")
            }));
        }
        conflict = None;
        for change in &changes {
            let response = client.send_with_retries(&change.call).await;
            match response.with_context(|| format!("{}: failed to {}", change.setting, change.description)) {
                Ok(_) => {
                    applied += 1;
                    report(change);
                }
                Err(error) if is_lost_race(&error) => conflict = conflict.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        tokio::time::sleep(ROUND_DELAY * round).await;
        round += 1;
    }
}

/// Returns whether a request may have failed because another process is creating the same thing. The next round shows
/// whether anything remains to be done.
fn is_lost_race(error: &anyhow::Error) -> bool {
    error_status(error) == Some(StatusCode::CONFLICT) || s3_error_code(error) == Some("NoSuchBucket")
}

#[cfg(test)]
#[path = "declare_test.rs"]
mod tests;
