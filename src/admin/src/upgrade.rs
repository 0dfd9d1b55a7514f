//! `cairn upgrade`: shows the cluster level, and raises it once every process runs the new release.

use anyhow::Result;
use cairn_cli_common::endpoint::{Endpoint, call};
use cairn_cli_common::json::{array, text};
use clap::Subcommand;
use futures::future::BoxFuture;
use http::Method;
use serde_json::Value;

#[derive(Debug, Subcommand)]
pub enum Upgrade {
    /// Show the cluster level, the level that each node supports, and what blocks `finish`.
    Status(Endpoint),
    /// Raise the cluster to the newest level. Older releases cannot be used afterwards.
    Finish(Endpoint),
}

/// Runs `cairn upgrade ...`.
///
/// # Errors
/// The endpoint does not respond, or something blocks `finish`.
#[inline(never)]
pub fn run(command: Upgrade) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: Upgrade) -> Result<()> {
    let (endpoint, method, path) = match &command {
        Upgrade::Status(endpoint) => (endpoint, Method::GET, "/_cairn/admin/v1/upgrade"),
        Upgrade::Finish(endpoint) => (endpoint, Method::POST, "/_cairn/admin/v1/upgrade/finish"),
    };
    let status = call(endpoint, method, path, Vec::new()).await?;
    if endpoint.json {
        println!("{status}");
    } else {
        print!("{}", render(&status));
    }
    Ok(())
}

fn render(status: &Value) -> String {
    let (level, newest) = (&status["level"], &status["newest_level"]);
    let mut out = format!("Cluster level {level}; this release supports up to level {newest}.\n\n");
    out += &format!("{:<18}{:<26}{:<10}REQUIRES\n", "NODE", "ADDRESS", "SUPPORTS");
    for node in array(status, "nodes") {
        let [supported, required] = ["supported_level", "required_level"]
            .map(|field| node[field].as_u64().map_or("?".to_owned(), |level| level.to_string()));
        out += &format!("{:<18}{:<26}{supported:<10}{required}\n", node["id"].to_string(), text(node, "address"));
    }
    let blockers: Vec<&str> = array(status, "blockers").filter_map(Value::as_str).collect();
    if level.as_u64() >= newest.as_u64() {
        out += "\nThe upgrade is finished.\n";
    } else if blockers.is_empty() {
        out += "\nReady: run `cairn upgrade finish`. After that, you cannot go back to the previous release.\n";
    } else {
        out += "\nBefore `cairn upgrade finish`:\n";
        blockers.iter().for_each(|blocker| out += &format!("- {blocker}\n"));
    }
    out
}
