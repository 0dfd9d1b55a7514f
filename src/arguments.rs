//! Command-line arguments. Doc comments on these types are the `--help` text and the man pages.

use std::path::PathBuf;

use cairn_cli_admin::check::{ExplainCommand, ScrubCommand};
use cairn_cli_admin::cluster::{ClockCommand, MemberCommand, QuotaArgs};
use cairn_cli_admin::declare::{ApplyArgs, ExportArgs};
use cairn_cli_admin::fault::FaultCommand;
use cairn_cli_admin::gc::GcCommand;
use cairn_cli_admin::grants::{GrantArgs, ListGrantsArgs, RevokeArgs};
use cairn_cli_admin::identities::{IamGroupCommand, KeyCommand, PolicyCommand, UserCommand};
use cairn_cli_admin::metadata_groups::MetadataGroupCommand;
use cairn_cli_admin::redundancy::ConfigChangeFlags;
use cairn_cli_admin::replication::ReplicationSubcommand;
use cairn_cli_admin::storage_rules::BucketCommand;
use cairn_cli_admin::trace::TraceArgs;
use cairn_cli_admin::upgrade::UpgradeCommand;
use cairn_cli_common::endpoint::{AdminEndpoint, ConnectOptions};
use cairn_cli_tools::bench::BenchArgs;
use cairn_cli_tools::import::ImportArgs;
use clap::{Args, Parser, Subcommand};

use crate::options::{SettingArgs, section};

/// An S3-compatible object store in one binary. Keeps three copies or erasure-coded shards, and makes each write durable
/// before acknowledging it.
#[derive(Debug, Parser)]
#[command(name = "cairn", version, arg_required_else_help = true)]
pub struct CliArgs {
    #[command(subcommand)]
    pub command: CliCommand,
}

#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Run a storage node and an S3 gateway in one process.
    ///
    /// Set the root user's keys in `CAIRN_ROOT_ACCESS_KEY` and `CAIRN_ROOT_SECRET_KEY`.
    ///
    /// `MINIO_ROOT_USER` and `MINIO_ROOT_PASSWORD` work too.
    ///
    /// Without them, a new cluster generates keys, prints them once and saves them in `DIR/root-credentials`.
    Server(ServerArgs),
    /// Run a storage node of a cluster, without an S3 endpoint.
    ///
    /// Set the cluster secret in `CAIRN_CLUSTER_SECRET`.
    ///
    /// Set the root user's keys in `CAIRN_ROOT_ACCESS_KEY` and `CAIRN_ROOT_SECRET_KEY`.
    Storage(StorageNodeArgs),
    /// Run a stateless S3 gateway in front of a cluster.
    ///
    /// Requires `--join`, and the cluster secret in `CAIRN_CLUSTER_SECRET`.
    Gateway(GatewayArgs),
    #[command(flatten)]
    Client(Box<cairn_cli_client::ClientCommand>),
    /// Print the version, and the highest cluster level that this binary supports.
    Version,
    /// Create or update the buckets, users, groups, keys and policies that a TOML file declares
    ///
    /// This is also how to set a bucket's lifecycle rules, public access and CORS.
    /// `cairn export` prints the current state in the same format. For example:
    ///
    ///   [buckets.logs]
    ///   public_read = false
    ///
    ///   [[buckets.logs.lifecycle]]
    ///   expire_days = 14
    ///   expire_noncurrent_days = 1
    #[command(verbatim_doc_comment)]
    Apply(Box<ApplyArgs>),
    /// Print the buckets, users, groups, keys and policies in the format of `apply`, without secrets.
    Export(Box<ExportArgs>),
    /// Make S3 requests fail or stall, on a server started with `--allow-faults`.
    #[command(subcommand)]
    Fault(FaultCommand),
    /// Print a shell completion script.
    Completions { shell: clap_complete::Shell },
    /// Write the man pages of all commands to a directory.
    Man {
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Manage users.
    #[command(subcommand)]
    User(UserCommand),
    /// Manage user groups.
    #[command(subcommand)]
    Group(IamGroupCommand),
    /// Manage policies for users and groups.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Manage access keys, and rotate the master key.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Grant a user read or write access to objects.
    ///
    /// You must own the bucket or have permission to change its policy.
    Grant(GrantArgs),
    /// Revoke a grant.
    Revoke(RevokeArgs),
    /// List the grants on your buckets, or on one bucket.
    Grants(ListGrantsArgs),
    /// Import buckets from another S3 store, such as MinIO, while it stays online.
    Import(Box<ImportArgs>),
    #[command(flatten)]
    History(Box<cairn_cli_admin::history::TimeTravelCommand>),
    /// Back up the whole cluster while it serves, or list, verify and prune backups.
    Backup(Box<cairn_cli_backup::BackupArgs>),
    /// Form a new cluster from a backup, or restore a bucket or damaged objects into a running one.
    Restore(Box<cairn_cli_restore::RestoreArgs>),
    /// Show the cluster's health: nodes, disks, metadata groups and work in progress.
    Status {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List, drain and remove nodes.
    #[command(subcommand)]
    Node(MemberCommand),
    /// List, drain and remove disks.
    #[command(subcommand)]
    Disk(MemberCommand),
    /// Keep a metadata group on chosen disks.
    #[command(subcommand)]
    MetadataGroup(MetadataGroupCommand),
    /// Show a gateway's requests as they end, with where their time went and why they were refused.
    ///
    /// A line has the time, request id, address, user, status, operation, path and duration. Then follow the waits, the
    /// longest first: for the client, for memory, for the commit or a lookup of metadata, and for chunks.
    ///
    /// Each gateway has its own trace. The caller needs the right `admin:ServerTrace`.
    Trace(TraceArgs),
    /// Show where an object is stored and whether each copy or shard is intact, or explain an access decision.
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Explain {
        #[command(subcommand)]
        subcommand: Option<ExplainCommand>,
        /// Object to inspect.
        #[arg(value_name = "s3://BUCKET/KEY", required = true)]
        object: Option<String>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Check that metadata and chunks are consistent with each other.
    ///
    /// Exits with 0 if the cluster is clean, 1 if problems were found, and 2 if the check could not run. It waits for an
    /// unreachable disk or gateway for as long as it has already run, up to 30 minutes.
    ///
    /// Names the damaged objects, noncurrent versions (?versionId=), parts of open uploads (?uploadId=) and past
    /// versions (?history), but not annotations. Totals count each shard as a copy. A shard is verified by its own
    /// hash; only the scrub also decodes stripes.
    Fsck {
        /// Also read and verify every copy and shard, and compare multipart objects with their ETags.
        #[arg(long)]
        verify: bool,
        /// Rebuild missing and corrupt copies and shards.
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Start or monitor a scrub, which verifies every copy (automatically every four weeks).
    #[command(subcommand)]
    Scrub(ScrubCommand),
    /// Run or monitor garbage collection, which reclaims the space of deleted data.
    #[command(subcommand)]
    Gc(GcCommand),
    /// Verify and mend replicated buckets, and manage a second site.
    #[command(subcommand)]
    Replication(ReplicationSubcommand),
    /// Check and finish a rolling upgrade.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Show or change cluster settings, or check a server's configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Show or set the quota of a bucket or user, and show its usage.
    ///
    /// A body counts once, however many versions of its key share it, so a tag change, rename or restore adds nothing.
    /// Copies to other keys, forks and annotations count in full. A restore or rewind is never refused, and can leave a
    /// bucket over its quota.
    ///
    /// Existing data is counted when a quota is set, in the background if there are over 1,000 versions and parts.
    /// Meanwhile a bucket's quota is not enforced, and a user's applies to the usage counted so far.
    ///
    /// If setting a user's quota fails, or runs twice at once, run it again: metadata groups may be left with different
    /// quotas.
    Quota(QuotaArgs),
    /// Undelete a bucket, or set how it deduplicates and compresses new objects.
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Benchmark Cairn or any other S3 endpoint.
    Bench(BenchArgs),
    /// Show or reset the clock that each metadata group uses for expiry.
    #[command(subcommand)]
    Clock(ClockCommand),
    /// Query a health endpoint and exit with 0 if it is healthy, for container health checks.
    Health {
        /// Health endpoint to query [default: http://127.0.0.1:9000/_cairn/health/ready; in the image, its server's]
        #[arg(value_name = "URL")]
        url: Option<String>,
        /// Query the readiness of this alias's endpoint.
        #[arg(long, value_name = "NAME", conflicts_with = "url")]
        alias: Option<String>,
        /// Retry for this long until the endpoint is healthy.
        #[arg(long, value_name = "TIME", default_value = "0s")]
        wait: humantime::Duration,
        #[command(flatten)]
        connection: ConnectOptions,
    },
    /// Rebuild a disk's chunk index from its segments. The disk must not be in use.
    ///
    /// A running node does this by itself if the index is missing or damaged. Only its rebuild of a missing index
    /// resumes. For a large hard disk, first raise the setting `out-after`, or its chunks are copied elsewhere.
    RebuildIndex(RebuildIndexArgs),
    /// Move the metadata and chunk indexes of disks to another device. The node must be stopped.
    ///
    /// An interrupted move loses nothing; repeat the command to finish it.
    ///
    /// Run it as the user who runs Cairn. If the device only has a new mount point, the command records that. To move
    /// the metadata back, give the disk's own directory as --to.
    MoveMetadata(MoveMetadataArgs),
    /// Recover a cluster from one surviving node after a majority is permanently lost.
    ///
    /// Also salvages metadata that does not open. Shows what will be lost and asks for confirmation.
    ///
    /// Each group continues from the most complete log of its surviving voters; a group whose best log is on another
    /// node is skipped. If half of the voters survive, no acknowledged metadata is lost. Groups other than 0 write
    /// every minute, so a last write well before the failure means that the voter had fallen behind.
    Recover(RecoverArgs),
}

#[derive(Debug, Args)]
pub struct ServerArgs {
    /// Data directories, one per disk. One directory stores one copy of the data; three store a copy each.
    ///
    /// `data{1...4}` stands for `data1` to `data4`. Without a directory, `MINIO_VOLUMES` supplies them.
    #[arg(required_unless_present = "ephemeral", value_name = "DIR")]
    pub directories: Vec<PathBuf>,

    /// TOML file of settings; each key is a flag's name with `_` for `-`
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    pub settings: SettingArgs,

    /// Keep the data in a temporary directory, and remove it at exit (server only)
    #[arg(long, conflicts_with = "directories", help_heading = section::STARTUP)]
    pub ephemeral: bool,

    /// Do not print the startup banner, which shows keys (server only)
    #[arg(long, visible_alias = "anonymous", overrides_with = "quiet", help_heading = section::STARTUP)]
    pub quiet: bool,

    /// Short for `--quiet --log-format json` (server only)
    #[arg(long, help_heading = section::STARTUP)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct StorageNodeArgs {
    /// Data directories, one per disk. One directory stores one copy of the data; three store a copy each.
    ///
    /// `data{1...4}` stands for `data1` to `data4`.
    #[arg(required = true, value_name = "DIR")]
    pub directories: Vec<PathBuf>,

    /// TOML file of settings; each key is a flag's name with `_` for `-`
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    pub settings: SettingArgs,
}

#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// TOML file of settings; each key is a flag's name with `_` for `-`
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    pub settings: SettingArgs,
}

#[derive(Debug, Args)]
pub struct RebuildIndexArgs {
    /// Data directory of the disk.
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
}

#[derive(Debug, Args)]
pub struct MoveMetadataArgs {
    /// Data directories of the disks.
    #[arg(required = true, value_name = "DIR")]
    pub directories: Vec<PathBuf>,

    /// Existing directory in which each disk gets its metadata directory.
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,

    /// Replace metadata directories that are lost for good with empty ones. The disks keep their chunks.
    #[arg(long)]
    pub lost: bool,

    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// All surviving data directories of the node. The node must be stopped.
    #[arg(required = true, value_name = "DIR")]
    pub directories: Vec<PathBuf>,

    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,

    /// Continue even from a voter that was too full to keep up while garbage was collected.
    ///
    /// Objects that were deleted or overwritten meanwhile come back, and may be unreadable.
    #[arg(long)]
    pub accept_data_loss: bool,
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Validate a server's settings and the keys and certificates they refer to, without starting it.
    Check(Box<GatewayArgs>),
    /// Show the cluster-wide settings; with `server`, show the settings of a server.
    #[command(args_conflicts_with_subcommands = true)]
    Show {
        #[command(subcommand)]
        role: Option<ConfigShowCommand>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Change a cluster-wide setting.
    ///
    /// A change that moves data first prints how much will move, and on a terminal asks for confirmation.
    ///
    /// The estimate is too high for small or duplicate objects. A conversion reads each chunk, writes its new form and
    /// verifies that before it deletes the old one. It needs all disks of the new form, and survives restarts.
    ///
    /// Deleted data keeps its space for `gc-grace` (24h), or for `gc-pressure-grace` (1h, the minimum) once a disk's
    /// usage reaches `gc-pressure` (90%) of the space outside its reserve. A `gc-grace`
    /// below an hour can lose data, and is only for tests.
    ///
    /// Objects of up to 16 KiB are stored inline, in their bucket's metadata group. Once a group holds `inline-limit` of
    /// them, new ones over 1 KiB become chunks. The default, auto, is 64 GiB, or less on small disks.
    ///
    /// With `own-buckets` off, every user but root needs a policy that allows `s3:CreateBucket`. Users keep their
    /// rights in the buckets that they own.
    Set {
        /// `failures`, `placement`, `redundancy`, `gc-grace`, `gc-pressure`, `gc-pressure-grace`, `history-window`,
        /// `out-after`, `dedup`, `average-chunk`, `compression`, `inline-limit`, `minio-defaults` or `own-buckets`.
        #[arg(value_name = "NAME")]
        name: String,
        /// For `failures`, 1 or 2. For `placement`, ranges. For `redundancy`, copies or a scheme such as 4+2. For
        /// `gc-pressure`, a disk usage threshold such as 90%, or off. For `dedup`, `average-chunk` and `compression`, a
        /// value as for `cairn bucket set`; encrypted objects are neither deduplicated nor compressed. For
        /// `inline-limit`, a size such as 64GiB, or auto. Otherwise a
        /// duration such as 12h; `history-window` may also be off. `minio-defaults` and `own-buckets` are on or off.
        value: String,
        #[command(flatten)]
        confirmation: ConfigChangeFlags,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum ConfigShowCommand {
    /// Show the value and source of each setting for these flags, variables and file. Secrets are hidden.
    Server {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        server: Box<GatewayArgs>,
    },
}
