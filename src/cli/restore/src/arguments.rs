//! The command line of `cairn restore`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_backup::repository::{BackupIndex, Repository, RepositoryOptions};
use cairn_cli_backup::{choose_backup, reject_remote_looking_directory};
use cairn_cli_common::confirm::needs_confirmation;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::place::parse_bucket_name;
use cairn_storage::types::StorageForm;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, value_parser};

const NEW_CLUSTER_HEADING: &str = "New cluster";
const RUNNING_CLUSTER_HEADING: &str = "Running cluster";
const OBJECTS_HEADING: &str = "Objects of a bucket (with --bucket)";
const KEYS_HEADING: &str = "Keys, for a new cluster or for objects";
/// The arguments that exclude a restore of objects.
const CONFLICTS_WITH_OBJECTS: [&str; 8] =
    ["directories", "metadata_only", "chunks", "workers", "damaged", "owner", "abandon", "keep_lifecycle"];

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("what").required(true).args(["directories", "bucket", "damaged", "chunks"])),
    group(ArgGroup::new("objects").multiple(true).args(["key", "prefix", "to"]).conflicts_with_all(CONFLICTS_WITH_OBJECTS)),
    group(ArgGroup::new("asking").multiple(true).args(["key", "prefix", "to", "abandon"])),
    override_usage = "cairn restore [OPTIONS] --key-file <FILE> <SOURCE> <DIR>...\n       \
                      cairn restore [OPTIONS] --key-file <FILE> <SOURCE> --chunks\n       \
                      cairn restore [OPTIONS] --key-file <FILE> <SOURCE> --bucket <NAME> [--key <KEY> | --prefix <FOLDER>] [--to <DIR>]\n       \
                      cairn restore [OPTIONS] --key-file <FILE> <SOURCE> --damaged"
)]
pub struct RestoreArgs {
    /// The repository that `cairn backup` wrote: a directory, ALIAS/BUCKET/PREFIX, or s3://BUCKET/PREFIX.
    #[arg(value_name = "SOURCE", required = true)]
    pub(crate) source: String,

    /// Empty data directories of the new cluster, one for each disk.
    ///
    /// A server refuses them until the restore has succeeded. To resume, repeat the command with the same backup,
    /// options, master keys and CAIRN_CLUSTER_SECRET. The server's configuration file is not read.
    ///
    /// Root's keys are written to the file root-credentials in each directory, unless CAIRN_ROOT_ACCESS_KEY is set. A
    /// new secret is written to cluster-secret, unless CAIRN_CLUSTER_SECRET is set.
    #[arg(value_name = "DIR")]
    pub directories: Vec<PathBuf>,

    #[command(flatten)]
    pub(crate) repository: RepositoryOptions,

    /// The backup to restore, as `cairn backup list` names it [default: the newest]
    ///
    /// If the repository has several clusters, the command lists them, and asks on a terminal. A script gets the newest
    /// backup, but fails if that has no objects and another cluster's has.
    #[arg(long, value_name = "NAME", conflicts_with = "damaged")]
    pub(crate) backup: Option<String>,

    /// Leave lifecycle rules enabled. They then delete whatever became due since the backup.
    #[arg(long, conflicts_with = "damaged")]
    pub(crate) keep_lifecycle: bool,

    /// Restore all the rest if some objects cannot be restored, and name those.
    ///
    /// The exit status is then 0, unless none of the selected objects is left. In a whole versioned bucket, a delete
    /// marker replaces each lost version.
    #[arg(long, conflicts_with_all = ["damaged", "abandon"])]
    pub(crate) allow_missing: bool,

    /// Number of chunks to copy concurrently. Each takes up to 16 MiB of memory [default: one per disk, 16 to 128]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..=1024))]
    workers: Option<u16>,

    #[command(flatten)]
    pub(crate) endpoint: AdminEndpoint,

    /// Leave out the chunks, so that more nodes can join before --chunks restores them.
    ///
    /// Until then, `cairn backup prune` keeps the backup, provided that this command can write to SOURCE.
    #[arg(long, conflicts_with_all = ["damaged", "bucket", "chunks"], help_heading = NEW_CLUSTER_HEADING)]
    pub(crate) metadata_only: bool,

    /// Leave replication rules enabled, and keep their queues. Old versions may then cover newer ones at the target.
    #[arg(long, conflicts_with_all = ["damaged", "bucket"], help_heading = NEW_CLUSTER_HEADING)]
    pub(crate) keep_replication: bool,

    /// How the new cluster stores chunks: `copies`, or DATA+PARITY shards such as `4+2` [default: copies]
    #[arg(long, env = "CAIRN_REDUNDANCY", value_name = "SCHEME", help_heading = NEW_CLUSTER_HEADING)]
    pub(crate) redundancy: Option<StorageForm>,

    /// Number of disks of the new cluster that may fail at the same time, 1 or 2 [default: 1]
    #[arg(long, env = "CAIRN_FAILURES", value_name = "N", help_heading = NEW_CLUSTER_HEADING)]
    pub(crate) failures: Option<u8>,

    /// Free space to leave on each disk [default: 1GiB, less on disks under 10GiB]
    #[arg(long, env = "CAIRN_RESERVE", value_name = "SIZE", help_heading = NEW_CLUSTER_HEADING)]
    pub(crate) reserve: Option<ByteSize>,

    /// File with the master keys of the old cluster, if it had any. CAIRN_MASTER_KEY works too.
    #[arg(long, env = "CAIRN_MASTER_KEY_FILE", value_name = "FILE", help_heading = KEYS_HEADING)]
    pub master_key_file: Option<PathBuf>,

    /// Shell command that prints the master keys of the old cluster.
    #[arg(
        long,
        env = "CAIRN_MASTER_KEY_COMMAND",
        value_name = "COMMAND",
        hide_env_values = true,
        help_heading = KEYS_HEADING
    )]
    pub master_key_command: Option<String>,

    /// Continue although some secret keys or bucket keys cannot be decrypted. They stay unusable.
    #[arg(long, conflicts_with_all = ["damaged", "bucket"], help_heading = NEW_CLUSTER_HEADING)]
    pub(crate) allow_locked_keys: bool,

    /// Store the chunks that --metadata-only left out. Repeat it to resume.
    ///
    /// To take them from a repository that lacks the cluster's backup, name one of its backups with --backup.
    #[arg(long, conflicts_with_all = ["verify", "new_name", "owner"], help_heading = RUNNING_CLUSTER_HEADING)]
    #[arg(conflicts_with_all = ["keep_lifecycle", "keep_replication", "allow_locked_keys"])]
    pub(crate) chunks: bool,

    /// Put back the chunks that fsck reports as lost, which heals their objects in place.
    ///
    /// The objects keep their version ids. Damaged metadata, and chunks that no backup has, are listed, and the exit
    /// status is then 1.
    #[arg(long, help_heading = RUNNING_CLUSTER_HEADING)]
    pub(crate) damaged: bool,

    /// With --damaged: read all data, to find damage that nothing has noticed yet.
    #[arg(long, conflicts_with_all = ["directories", "bucket"], help_heading = RUNNING_CLUSTER_HEADING)]
    pub(crate) verify: bool,

    /// Create this bucket of the backup, with its settings and versions. With --key, --prefix or --to, read from it.
    #[arg(long, value_name = "NAME", value_parser = parse_bucket_name, help_heading = RUNNING_CLUSTER_HEADING)]
    pub(crate) bucket: Option<String>,

    /// With --bucket: give the restored bucket another name, or put the objects into this bucket.
    ///
    /// A restored bucket is also renamed in its own policy. Restoring objects requires this option if the bucket's
    /// owner has changed since the backup.
    #[arg(long = "as", value_name = "NEW", conflicts_with_all = ["directories", "damaged"])]
    #[arg(value_parser = parse_bucket_name, help_heading = RUNNING_CLUSTER_HEADING)]
    pub(crate) new_name: Option<String>,

    /// With --bucket: the user who is to own it [default: its owner in the backup]
    #[arg(long, value_name = "USER", conflicts_with_all = ["directories", "damaged"], help_heading = RUNNING_CLUSTER_HEADING)]
    pub(crate) owner: Option<String>,

    /// With --bucket or --chunks: give up the unfinished restore, even if SOURCE is gone.
    ///
    /// A bucket opens without its Object Lock configuration, lifecycle rules, inventories and quota, and its versioning
    /// may be suspended. The locks of its versions stay in force. A cluster reports its missing chunks as lost,
    /// and its backup can be pruned again.
    #[arg(long, conflicts_with_all = ["directories", "damaged"], help_heading = RUNNING_CLUSTER_HEADING)]
    pub(crate) abandon: bool,

    #[command(flatten)]
    pub objects: ObjectRestoreArgs,
}

// Not a doc comment, which clap would take for the description of the command.
#[derive(Debug, Args)]
pub struct ObjectRestoreArgs {
    /// Restore only this object, into the existing bucket or to --to.
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new(), help_heading = OBJECTS_HEADING)]
    pub(crate) key: Option<String>,

    /// Restore only the current objects in this folder. `a` covers `a/b`, and not `ab`. `/` is the whole bucket.
    #[arg(long, value_name = "FOLDER", conflicts_with = "key", help_heading = OBJECTS_HEADING)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) prefix: Option<String>,

    /// With --key: the version, as `cairn backup ls --versions` shows it [default: the current one]
    #[arg(long, value_name = "ID", requires = "key", conflicts_with = "prefix", help_heading = OBJECTS_HEADING)]
    #[arg(conflicts_with_all = CONFLICTS_WITH_OBJECTS)]
    pub(crate) version_id: Option<String>,

    /// Write files named DIR/KEY, which needs no cluster. `-` prints one object.
    ///
    /// Files get mode 0600 and the object's time. A key gets no file if it has an empty, `.`, `..` or overlong segment,
    /// leads through a symbolic link, or is also a folder. Read such a key with `--to -`.
    #[arg(long, value_name = "DIR", conflicts_with = "new_name", help_heading = OBJECTS_HEADING)]
    pub(crate) to: Option<PathBuf>,

    /// Keep the objects or files that exist, and restore the others.
    #[arg(long, requires = "objects", conflicts_with_all = CONFLICTS_WITH_OBJECTS, help_heading = OBJECTS_HEADING)]
    pub(crate) skip_existing: bool,

    /// Replace the objects or files that exist.
    #[arg(long, requires = "objects", conflicts_with_all = CONFLICTS_WITH_OBJECTS, help_heading = OBJECTS_HEADING)]
    #[arg(conflicts_with = "skip_existing")]
    pub(crate) overwrite: bool,

    /// Do not ask which backup to use, or before replacing or abandoning.
    #[arg(long, requires = "asking", help_heading = OBJECTS_HEADING)]
    #[arg(conflicts_with_all = ["directories", "metadata_only", "workers", "damaged", "owner", "keep_lifecycle"])]
    pub(crate) yes: bool,

    /// Show the totals, and change nothing.
    ///
    /// Checks that the chunks exist, without reading them.
    #[arg(long, requires = "objects", conflicts_with_all = CONFLICTS_WITH_OBJECTS, help_heading = OBJECTS_HEADING)]
    pub(crate) dry_run: bool,

    /// File with the SSE-KMS keys of the old cluster, if the objects use any.
    #[arg(long, env = "CAIRN_KMS_KEY_FILE", value_name = "FILE", help_heading = OBJECTS_HEADING)]
    pub kms_key_file: Option<PathBuf>,
}

impl ObjectRestoreArgs {
    /// Whether the command restores objects, as opposed to a cluster, a whole bucket or lost chunks.
    pub fn is_requested(&self) -> bool {
        self.key.is_some() || self.prefix.is_some() || self.to.is_some()
    }
}

impl RestoreArgs {
    pub(crate) async fn choose_backup(&self, repository: &Repository) -> Result<BackupIndex> {
        choose_backup(repository, self.backup.as_deref(), needs_confirmation(self.objects.yes)).await
    }

    /// Returns how many chunks to copy concurrently. Each goes to several disks, so one per disk keeps all busy.
    pub(crate) fn worker_count(&self, disks: usize) -> usize {
        self.workers.map_or(disks.clamp(16, 128), usize::from)
    }

    /// Refuses local outputs that were probably meant as remote ones.
    pub(crate) fn reject_remote_looking_outputs(&self) -> Result<()> {
        let is_url = self.objects.to.as_ref().is_some_and(|path| path.to_string_lossy().contains("://"));
        ensure!(!is_url, "--to takes a local directory; name a bucket with --as");
        self.directories.iter().chain(&self.objects.to).try_for_each(|path| reject_remote_looking_directory(path))
    }

    /// Returns the name of the bucket to write, which is safe to use in a URL. The server checks the other naming rules.
    pub(crate) fn target_bucket_name<'a>(&'a self, old_name: &'a str) -> Result<&'a str> {
        let name = self.new_name.as_deref().unwrap_or(old_name);
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
        ensure!(is_plain && name.len() >= 3, "{name} is not a valid bucket name");
        Ok(name)
    }
}
