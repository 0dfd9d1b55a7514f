//! Arguments of the history commands. Doc comments on these types are the `--help` text and the man pages.

use cairn_cli_common::endpoint::AdminEndpoint;
use clap::{Args, Subcommand};

use super::length::DurationArgument;
use super::moment::{MomentArgument, parse_snapshot_name};
use super::target::{ForkSourceArgument, PathArgument, validate_bucket_argument};

#[derive(Debug, Subcommand)]
pub enum TimeTravelCommand {
    /// Take, compare and restore snapshots of a bucket.
    ///
    /// Any S3 client can read a snapshot as the read-only bucket `BUCKET_at_NAME`.
    ///
    /// Such a bucket supports reading, listing and copying from it, with the original's CORS rules. It is not listed
    /// among the buckets or served as a website. If a client refuses its long name, give the moment a shorter one with
    /// `cairn snapshot create --at`.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Show a bucket's history, set how far back it can be rewound, or purge a key from it.
    #[command(subcommand)]
    History(HistorySubcommand),
    /// Return a bucket, folder or object to its state at any second within the history window.
    ///
    /// Takes a snapshot first, so that the rewind can be undone. On a terminal, asks for confirmation.
    Rewind {
        /// Bucket, folder or object to rewind.
        #[arg(value_name = "s3://BUCKET[/PATH]", value_parser = PathArgument::parse)]
        target: PathArgument,
        /// A time such as "10 minutes ago", by the server's clock, or 2030-01-31T10:15:00Z.
        #[arg(long, value_name = "TIME", value_parser = MomentArgument::parse_time)]
        to: MomentArgument,
        #[command(flatten)]
        options: RewindOptions,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Create a writable, independent copy of a bucket without copying its data.
    ///
    /// If the fork is interrupted, run the same command again to resume it.
    ///
    /// Until it is complete, S3 requests to the fork fail with 409. It can be resumed for 7 days.
    ///
    /// The fork belongs to the caller, and stays in the source's metadata group. Objects keep their modification times
    /// and encryption. A chain of encrypted forks of forks can be 48 long.
    Fork(ForkArgs),
}

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Take a snapshot of a bucket.
    ///
    /// A snapshot holds the current version of each key, with its metadata, tags, ACL and annotations. Its name can
    /// have up to 63 characters.
    Create {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        /// Lowercase letters, digits and hyphens [default: manual-YYYYMMDD-HHMMSS]
        #[arg(value_parser = parse_snapshot_name)]
        name: Option<String>,
        /// Keep a past state instead: a time within the history window, such as "1 hour ago", or another snapshot.
        #[arg(long, value_name = "TIME|SNAPSHOT", value_parser = MomentArgument::parse)]
        at: Option<MomentArgument>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List the snapshots of a bucket, oldest first.
    List {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Delete snapshots. Garbage collection then frees the data that only they kept.
    Delete {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        #[arg(value_name = "NAME", required = true, value_parser = parse_snapshot_name)]
        names: Vec<String>,
        #[command(flatten)]
        consent: ConsentArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List the keys that were added, removed or modified between two moments.
    ///
    /// A key is modified if its content or its metadata differs. With --json, prints one object for each key.
    Diff {
        /// Bucket to compare. With a prefix, only the keys that start with it.
        #[arg(value_name = "BUCKET[/PREFIX]", value_parser = PathArgument::parse)]
        target: PathArgument,
        /// A snapshot, or a time within the history window, such as "1 hour ago".
        #[arg(value_parser = MomentArgument::parse)]
        from: MomentArgument,
        /// Another snapshot or time.
        #[arg(default_value = "now", value_parser = MomentArgument::parse)]
        to: MomentArgument,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Make a bucket, folder or object match a snapshot, deleting the keys that the snapshot does not have.
    ///
    /// Takes a snapshot first, so that the restore can be undone. On a terminal, asks for confirmation.
    ///
    /// If an interrupted restore is repeated within 24 hours, its undo returns to before the first attempt. A key that
    /// is written during the restore may keep the new content.
    ///
    /// With --json, this command and `cairn rewind` print one object for each key, and then a summary. A key that could
    /// not be changed has the action "failed".
    Restore {
        /// Bucket, folder or object to restore.
        #[arg(value_name = "BUCKET[/PATH]", value_parser = PathArgument::parse)]
        target: PathArgument,
        /// Snapshot to restore.
        #[arg(value_parser = parse_snapshot_name)]
        name: String,
        #[command(flatten)]
        options: RewindOptions,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Take snapshots at regular intervals and keep the newest ones, or change such a schedule.
    ///
    /// Periods count from the Unix epoch, so a day begins at midnight UTC. The snapshot is taken some time after its
    /// period begins. Periods during which the cluster is down are skipped.
    Schedule {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        /// Name of the schedule. Its snapshots are named NAME-YYYYMMDD-HHMMSS.
        #[arg(value_parser = parse_snapshot_name)]
        name: String,
        /// Interval, such as 1h or 1d.
        #[arg(long, value_name = "TIME", value_parser = DurationArgument::parse)]
        every: DurationArgument,
        /// Number of snapshots to keep; older ones are deleted.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        keep: u32,
        #[command(flatten)]
        consent: ConsentArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a schedule. Its snapshots stay.
    Unschedule {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        /// Name of the schedule.
        #[arg(value_parser = parse_snapshot_name)]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum HistorySubcommand {
    /// Show a bucket's history window, schedules and snapshots, and the space that its history holds.
    ///
    /// The space is the sum of the past versions' full sizes, whereas quotas count shared bytes once.
    Show {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Set how far back a bucket can be rewound.
    ///
    /// Shortening the window discards history, and on a terminal asks for confirmation.
    Window {
        #[arg(value_parser = validate_bucket_argument)]
        bucket: String,
        /// A duration such as 7d; `off`; or `default`, to follow the cluster's setting `history-window`.
        #[arg(value_name = "TIME|off|default", value_parser = WindowArgument::parse)]
        length: WindowArgument,
        #[command(flatten)]
        consent: ConsentArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a key's past states from all snapshots and from the history window. This cannot be undone.
    ///
    /// The current object is not affected; delete it first to erase the key completely.
    ///
    /// This also drops a damaged past version, which `cairn fsck` names as `s3://BUCKET/KEY?history`.
    Purge {
        #[arg(value_name = "s3://BUCKET/KEY", value_parser = PathArgument::parse_object)]
        object: PathArgument,
        #[command(flatten)]
        consent: ConsentArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Args)]
pub struct ForkArgs {
    /// Bucket to copy: as it is now, or at a snapshot or a time within its history window.
    #[arg(value_name = "BUCKET[@SNAPSHOT]", value_parser = ForkSourceArgument::parse)]
    pub source: ForkSourceArgument,
    /// Name of the new bucket.
    #[arg(value_name = "NEW", required_unless_present = "abort", value_parser = validate_bucket_argument)]
    pub name: Option<String>,
    /// Delete the unfinished fork NEW instead of resuming it. The source may be omitted.
    #[arg(long)]
    pub abort: bool,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

#[derive(Debug, Clone, Copy, Args)]
pub struct RewindOptions {
    /// List the changes without making them.
    #[arg(long)]
    pub dry_run: bool,
    /// Take no snapshot of the current state first.
    #[arg(long)]
    pub no_undo: bool,
    /// Print only failures and the summary, not each key.
    #[arg(short, long)]
    pub quiet: bool,
    #[command(flatten)]
    pub matching: RestoreMatchArgs,
    #[command(flatten)]
    pub consent: ConsentArgs,
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct RestoreMatchArgs {
    /// Treat the path as one key, even if a folder has the same name.
    #[arg(long, conflicts_with = "prefix")]
    pub exact: bool,
    /// Include every key that starts with the path: `user1` then covers `user10/a`.
    #[arg(long)]
    pub prefix: bool,
    /// Only bring back deleted objects. Overwrite and delete nothing, even while clients write.
    #[arg(long)]
    pub missing_only: bool,
    /// If some keys cannot be changed, change the others instead of none. The exit status is still 1.
    #[arg(long)]
    pub skip_failed: bool,
}

#[derive(Debug, Clone, Copy, Args)]
pub struct ConsentArgs {
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// A bucket's history window, where zero is off; `None` follows the cluster's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowArgument(pub Option<DurationArgument>);

impl WindowArgument {
    pub fn parse(text: &str) -> Result<Self, String> {
        match text {
            "default" => Ok(Self(None)),
            "off" => Ok(Self(Some(DurationArgument::ZERO))),
            _ => match DurationArgument::parse(text) {
                Ok(DurationArgument { ms: 1..1000, .. }) => Err("the shortest window is 1s".to_owned()),
                Ok(length) => Ok(Self(Some(length))),
                Err(expected) => Err(format!("{expected}, or off")),
            },
        }
    }
}
