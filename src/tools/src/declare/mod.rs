//! Declared state: `cairn apply` and `cairn export`, and the parts that a server uses for `--apply` and `--bucket`.
//!
//! `parse` validates a file, `current` reads the cluster's state, `plan` compares the two without I/O, and [`converge`]
//! sends the resulting requests.

mod bucket_policy;
mod client;
mod current;
mod export;
mod model;
mod names;
mod parse;
mod plan;
mod remote;
mod rules;
mod section;

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use cairn_cli_common::endpoint::Endpoint;
use clap::Args;
use http::StatusCode;
use serde_json::json;

pub use self::client::{Client, MAX_RESPONSE_LEN, Transport};
pub use self::model::Declared;
pub use self::plan::Change;
use crate::store::{code_of, status_of};

/// Maximum rounds of changes. More than one is needed only if another process changes the same things.
const MAX_ROUNDS: u32 = 6;

/// The delay before a further round grows by this much each time.
const ROUND_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct Apply {
    /// The TOML file that declares the state.
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Print the changes without making them.
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Args)]
pub struct Export {
    #[command(flatten)]
    endpoint: Endpoint,
}

/// Runs `cairn apply`.
///
/// # Errors
/// The file is invalid or conflicts with the cluster's state, in which case nothing is changed; or a request fails.
pub async fn apply(arguments: Apply) -> Result<()> {
    let Apply { file, dry_run, endpoint } = arguments;
    let declared = Declared::load(&file)?;
    let client = remote::connect(&endpoint)?;
    let mut changes = Vec::new();
    let mut report = |change: &Change| {
        changes.push(json!({ "setting": change.setting, "change": change.description }));
        if !endpoint.json {
            // A closed pipe must not interrupt the changes.
            let _ = writeln!(std::io::stdout(), "{}: {}", change.setting, change.description);
        }
    };
    if dry_run {
        plan::plan(&declared, &current::read(&client, &declared).await?)?.iter().for_each(&mut report);
    } else {
        converge(&client, &declared, &mut report).await?;
    }
    let count = if changes.len() == 1 { "1 change".to_owned() } else { format!("{} changes", changes.len()) };
    let summary = match dry_run {
        _ if endpoint.json => json!({ "dry_run": dry_run, "changes": changes }).to_string(),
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
pub async fn export(arguments: Export) -> Result<()> {
    let client = remote::connect(&arguments.endpoint)?;
    let mut text = export::render(&current::read_all(&client).await?);
    if arguments.endpoint.json {
        text = serde_json::to_string(&text.parse::<toml::Table>()?)? + "\n";
    }
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// Changes the cluster until a fresh read shows that it matches `declared`. Calls `report` after each change, and
/// returns their number.
///
/// # Errors
/// The declaration conflicts with the cluster's state, a request fails, or the state keeps changing.
pub async fn converge(client: &Client, declared: &Declared, mut report: impl FnMut(&Change)) -> Result<usize> {
    let (mut applied, mut round, mut conflict) = (0, 0, None);
    loop {
        let changes = match current::read(client, declared).await.and_then(|current| plan::plan(declared, &current)) {
            Err(error) if applied > 0 => return Err(error.context("changes were made, but checking the result failed")),
            changes => changes?,
        };
        let Some(first) = changes.first() else { return Ok(applied) };
        if round == MAX_ROUNDS {
            let setting = &first.setting;
            return Err(conflict.unwrap_or_else(|| {
                anyhow!("{setting} keeps changing: check whether another process applies a different file")
            }));
        }
        conflict = None;
        for change in &changes {
            let sent = client.send(&change.call).await;
            match sent.with_context(|| format!("{}: failed to {}", change.setting, change.description)) {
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
    status_of(error) == Some(StatusCode::CONFLICT) || code_of(error) == Some("NoSuchBucket")
}

#[cfg(test)]
#[path = "declare_test.rs"]
mod tests;
