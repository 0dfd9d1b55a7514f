//! `cairn metadata-group`: chooses the disks of a metadata group's voters.

use anyhow::Result;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::HealthReport;
use clap::Subcommand;
use futures::future::BoxFuture;

#[derive(Debug, Subcommand)]
pub enum MetadataGroupCommand {
    /// Move a group's voters to these disks, and keep them there.
    ///
    /// Name at least one disk for each voter. Disks that would let the group survive fewer failures are refused. While
    /// a pinned disk is out, draining or full, its voter moves to another disk.
    Pin {
        /// Number of the group, as shown by `cairn status`.
        #[arg(value_name = "GROUP")]
        group: u32,
        /// IDs of the disks, as shown by `cairn disk list`.
        #[arg(required = true, value_name = "DISK")]
        disks: Vec<String>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Let the cluster choose the disks of a group's voters again.
    Unpin {
        /// Number of the group, as shown by `cairn status`.
        #[arg(value_name = "GROUP")]
        group: u32,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

/// Runs `cairn metadata-group ...`.
///
/// # Errors
/// The admin API request fails.
#[inline(never)]
pub fn run_metadata_group_command(command: MetadataGroupCommand) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let (call, endpoint, outcome) = match command {
            MetadataGroupCommand::Pin { group, disks, endpoint } => (
                routes::pin_group(&group.to_string()).with_query("disks", disks.join(",")),
                endpoint,
                format!("Pinned group {group}. Its voters move in the background; `cairn status` marks that with *.\n"),
            ),
            MetadataGroupCommand::Unpin { group, endpoint } => {
                (routes::unpin_group(&group.to_string()), endpoint, format!("Group {group} is not pinned now.\n"))
            }
        };
        endpoint.call_and_print(call, |_: &HealthReport| outcome).await.map(drop)
    })
}
