//! Arguments of `cairn backup`.

use cairn_cli_common::endpoint::Endpoint;
use clap::{Args, Subcommand, value_parser};

use crate::repository::RepositoryOptions;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Backup {
    #[command(subcommand)]
    pub(crate) action: Option<Action>,
    #[command(flatten)]
    pub(crate) create: Create,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// List the backups in a destination, oldest first.
    List(Destination),
    /// Check that backups are complete. Exits with status 1 if anything is missing or damaged.
    Verify(Verify),
    /// Delete backups, and the data that no remaining backup needs.
    Prune(Prune),
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Where to store the backup: a directory, or s3://BUCKET/PREFIX with --s3-endpoint.
    #[arg(value_name = "DEST", required = true)]
    pub location: Option<String>,
    #[command(flatten)]
    pub options: RepositoryOptions,
    /// Number of chunks to copy concurrently. Each takes up to 16 MiB of memory.
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = value_parser!(u16).range(1..=256))]
    pub workers: u16,
    /// Read the chunks that the destination already has, and copy the damaged ones again.
    #[arg(long)]
    pub repair: bool,
    #[command(flatten)]
    pub endpoint: Endpoint,
}

#[derive(Debug, Args)]
pub(crate) struct Destination {
    /// Where the backups are stored: a directory, or s3://BUCKET/PREFIX with --s3-endpoint.
    #[arg(value_name = "DEST")]
    pub location: String,
    #[command(flatten)]
    pub options: RepositoryOptions,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    pub destination: Destination,
    /// Check only this backup [default: all]
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// Read every byte of every chunk, instead of checking that each exists and has the right size.
    #[arg(long)]
    pub read_data: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Prune {
    #[command(flatten)]
    pub destination: Destination,
    /// Keep the newest COUNT backups of each cluster, and delete those that no option keeps.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    pub keep_last: Option<u32>,
    /// Keep the backups of this period, such as 30d, and the newest of each cluster. Delete those that no option keeps.
    #[arg(long, value_name = "TIME")]
    pub keep_within: Option<humantime::Duration>,
    /// Delete this backup. May be repeated.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["keep_last", "keep_within"])]
    pub backup: Vec<String>,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    pub dry_run: bool,
}
