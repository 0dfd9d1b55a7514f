//! Arguments of `cairn backup`.

use std::path::PathBuf;
use std::time::Duration;

use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::period;
use cairn_storage_api::seal::Keyring;
use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, value_parser};

use crate::repository::RepositoryOptions;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct BackupArgs {
    #[command(subcommand)]
    pub(crate) action: Option<BackupSubcommand>,
    #[command(flatten)]
    pub(crate) create: CreateBackupArgs,
}

impl BackupArgs {
    /// Returns the destination as it was typed, if the command creates a backup.
    pub fn destination(&self) -> Option<&str> {
        self.create.location.as_deref()
    }

    /// Returns the master keys that the caller must load before [`run`](crate::run), if the subcommand takes any.
    pub fn master_keys(&mut self) -> Option<&mut BackupMasterKeyArgs> {
        match &mut self.action {
            Some(BackupSubcommand::Verify(verify)) => Some(&mut verify.master_keys),
            _ => None,
        }
    }
}

#[derive(Debug, Args)]
pub struct BackupMasterKeyArgs {
    /// Check that this file has the master keys that a restore needs. CAIRN_MASTER_KEY works too.
    #[arg(long, env = "CAIRN_MASTER_KEY_FILE", value_name = "FILE")]
    pub master_key_file: Option<PathBuf>,
    /// Shell command that prints the master keys to check.
    #[arg(long, env = "CAIRN_MASTER_KEY_COMMAND", value_name = "COMMAND", hide_env_values = true)]
    pub master_key_command: Option<String>,
    /// Empty if no source is set.
    #[arg(skip)]
    pub loaded: Keyring,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupSubcommand {
    /// List the backups in a destination, oldest first.
    List(BackupDestinationArgs),
    /// List the buckets or objects in one backup. Needs no cluster.
    Ls(BackupLsArgs),
    /// Check that backups are complete. Exits with status 1 if anything is missing or damaged.
    ///
    /// Needs no cluster, and works on read-only media. Prints the master keys and SSE-KMS keys that each backup needs,
    /// but can check only the master keys.
    Verify(VerifyBackupArgs),
    /// Delete backups, and the data that no remaining backup needs.
    ///
    /// Also deletes the data of interrupted backups, and without options only that. A damaged backup does not count as
    /// complete; if all backups of a cluster are damaged, the --keep options keep them all. A backup is also kept
    /// while the restore of a cluster from it is unfinished.
    ///
    /// A prune does not run together with a backup, a verification or a restore: the later command fails. The lock of a
    /// killed command is removed by the next command on the same machine, or expires after ten minutes.
    Prune(PruneArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackupArgs {
    /// Where to store the backup: a directory, ALIAS/BUCKET/PREFIX, or s3://BUCKET/PREFIX with --s3-endpoint.
    ///
    /// It must be empty or absent the first time, and cannot be a bucket of the same cluster. Lists of chunks are
    /// sorted in TMPDIR, which needs up to 300 bytes for each chunk.
    ///
    /// Write ./NAME for a new directory whose name looks like HOST:PATH or a command.
    #[arg(value_name = "DEST", required = true)]
    pub location: Option<String>,
    #[command(flatten)]
    pub options: RepositoryOptions,
    /// Number of chunks to copy concurrently; at least one per hard disk is best. Each takes up to 16 MiB of memory.
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = value_parser!(u16).range(1..=256))]
    pub workers: u16,
    /// Read the chunks that the destination already has, and copy the damaged ones again.
    ///
    /// Missing and truncated chunks are replaced even without this option. Backups share chunks, so both repairs also
    /// heal earlier backups.
    #[arg(long)]
    pub repair: bool,
    /// Create a repository even if this cluster had one at DEST that is gone, as after a change of drives.
    #[arg(long, env = "CAIRN_BACKUP_INIT", value_parser = BoolishValueParser::new())]
    pub init: bool,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

#[derive(Debug, Args)]
pub(crate) struct BackupDestinationArgs {
    /// Where the backups are stored: a directory, ALIAS/BUCKET/PREFIX, or s3://BUCKET/PREFIX with --s3-endpoint.
    #[arg(value_name = "DEST")]
    pub location: String,
    #[command(flatten)]
    pub options: RepositoryOptions,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BackupLsArgs {
    #[command(flatten)]
    pub destination: BackupDestinationArgs,
    /// The bucket, folder or key to list [default: the buckets]
    #[arg(value_name = "BUCKET[/PATH]")]
    pub path: Option<String>,
    /// The backup, as `cairn backup list` names it [default: the newest]
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// List the keys in all subfolders.
    #[arg(short, long, requires = "path")]
    pub recursive: bool,
    /// List noncurrent versions and delete markers too.
    #[arg(long, requires = "path")]
    pub versions: bool,
    /// List the objects of all buckets whose data is missing or damaged.
    #[arg(long, conflicts_with = "path")]
    pub damaged: bool,
    /// With --damaged: read every chunk, instead of checking that each exists and has the right size.
    #[arg(long, requires = "damaged", conflicts_with = "path")]
    pub read_data: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyBackupArgs {
    #[command(flatten)]
    pub destination: BackupDestinationArgs,
    /// Check only this backup [default: all]
    #[arg(long, value_name = "NAME")]
    pub backup: Option<String>,
    /// Read every byte of every chunk, instead of checking that each exists and has the right size.
    #[arg(long)]
    pub read_data: bool,
    #[command(flatten)]
    pub master_keys: BackupMasterKeyArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    pub destination: BackupDestinationArgs,
    /// Keep the newest COUNT complete backups of each cluster, and delete those that no option keeps.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    pub keep_last: Option<u32>,
    /// Keep the backups of this period, such as 30d or 6months, and the newest complete one of each cluster. Delete
    /// those that no option keeps.
    #[arg(long, value_name = "TIME", value_parser = period::parse)]
    pub keep_within: Option<Duration>,
    /// Delete this backup. May be repeated.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["keep_last", "keep_within"])]
    pub backup: Vec<String>,
    /// Stop keeping the backup that this restored cluster awaits, because the cluster is gone. May be repeated.
    ///
    /// `cairn backup list` shows the id. For a cluster that still runs, use `cairn restore --chunks --abandon`.
    #[arg(long, value_name = "CLUSTER")]
    pub abandon_restore: Vec<String>,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation on a terminal.
    #[arg(long)]
    pub yes: bool,
}
