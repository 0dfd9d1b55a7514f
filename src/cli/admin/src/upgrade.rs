//! `cairn upgrade`: shows the cluster level, and raises it once every process runs the new release.

use anyhow::Result;
use cairn_cli_common::endpoint::Endpoint;
use cairn_gateway_admin_types::{routes, settings};
use clap::Subcommand;
use futures::future::BoxFuture;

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
    match command {
        Upgrade::Status(endpoint) => endpoint.show(routes::upgrade(), render).await.map(drop),
        Upgrade::Finish(endpoint) => endpoint.show(routes::finish_upgrade(), render).await.map(drop),
    }
}

fn render(settings::Upgrade { level, newest_level: newest, nodes, blockers }: &settings::Upgrade) -> String {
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
