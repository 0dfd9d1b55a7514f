//! `cairn upgrade`: shows the cluster level, and raises it once every process runs the new release.

use anyhow::Result;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::{routes, settings};
use clap::Subcommand;
use futures::future::BoxFuture;

#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the cluster level, the level that each node supports, and what blocks `finish`.
    Status(AdminEndpoint),
    /// Raise the cluster to the newest level. Older releases cannot be used afterwards.
    Finish(AdminEndpoint),
}

/// Runs `cairn upgrade ...`.
///
/// # Errors
/// The endpoint does not respond, or something blocks `finish`.
#[inline(never)]
pub fn run(command: UpgradeCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(command))
}

async fn run_unboxed(command: UpgradeCommand) -> Result<()> {
    match command {
        UpgradeCommand::Status(endpoint) => {
            endpoint.call_and_print(routes::upgrade(), render_upgrade_status).await.map(drop)
        }
        UpgradeCommand::Finish(endpoint) => {
            endpoint.call_and_print(routes::finish_upgrade(), render_upgrade_status).await.map(drop)
        }
    }
}

fn render_upgrade_status(
    settings::UpgradeReport { level, newest_level: newest, nodes, blockers }: &settings::UpgradeReport,
) -> String {
    let mut out = format!("Cluster level {level}; this release supports up to level {newest}.\n\n");
    out += &format!("{:<18}{:<26}{:<10}REQUIRES\n", "NODE", "ADDRESS", "SUPPORTS");
    for node in nodes {
        let [supported, required] = [node.supported_level, node.required_level]
            .map(|level| level.map_or("?".to_owned(), |level| level.to_string()));
        out += &format!("{:<18}{:<26}{supported:<10}{required}\n", node.id, node.address);
    }
    if level >= newest {
        out += "\nThe upgrade is finished.\n";
    } else if blockers.is_empty() {
        out += "\nReady: run `cairn upgrade finish`. After that, you cannot go back to the previous release.\n";
    } else {
        out += "\nBefore `cairn upgrade finish`:\n";
        blockers.iter().for_each(|blocker| out += &format!("- {blocker}\n"));
    }
    out
}
