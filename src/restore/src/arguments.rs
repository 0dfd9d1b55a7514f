//! The command line of `cairn restore`.

use std::path::PathBuf;

use bytesize::ByteSize;
use cairn_cli_backup::repository::RepositoryOptions;
use cairn_cli_common::endpoint::Endpoint;
use cairn_storage::types::Form;
use clap::{ArgGroup, Args};

const NEW_CLUSTER: &str = "New cluster";
const RUNNING_CLUSTER: &str = "Running cluster";

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("what").required(true).args(["directories", "bucket", "damaged"])),
    override_usage = "cairn restore [OPTIONS] --key-file <FILE> <SOURCE> <DIR>...\n       \
                      cairn restore [OPTIONS] --key-file <FILE> <SOURCE> --bucket <NAME>\n       \
                      cairn restore [OPTIONS] --key-file <FILE> <SOURCE> --damaged"
)]
pub struct Restore {
    /// The repository that `cairn backup` wrote: a directory, or s3://BUCKET/PREFIX.
    #[arg(value_name = "SOURCE", required = true)]
    pub(crate) source: String,

    /// Empty data directories of the new cluster, one for each disk.
    #[arg(value_name = "DIR")]
    pub directories: Vec<PathBuf>,

    #[command(flatten)]
    pub(crate) repository: RepositoryOptions,

    /// The backup to restore, as `cairn backup list` names it [default: the newest]
    #[arg(long, value_name = "NAME", conflicts_with = "damaged")]
    pub(crate) backup: Option<String>,

    /// Leave lifecycle rules enabled. They then delete whatever became due since the backup.
    #[arg(long, conflicts_with = "damaged")]
    pub(crate) keep_lifecycle: bool,

    #[command(flatten)]
    pub(crate) endpoint: Endpoint,

    /// Leave replication rules enabled, and keep their queues. Old versions may then cover newer ones at the target.
    #[arg(long, conflicts_with_all = ["damaged", "bucket"], help_heading = NEW_CLUSTER)]
    pub(crate) keep_replication: bool,

    /// How the new cluster stores chunks: `copies`, or DATA+PARITY shards such as `4+2` [default: copies]
    #[arg(long, env = "CAIRN_REDUNDANCY", value_name = "SCHEME", help_heading = NEW_CLUSTER)]
    pub(crate) redundancy: Option<Form>,

    /// Number of disks of the new cluster that may fail at the same time, 1 or 2 [default: 1]
    #[arg(long, env = "CAIRN_FAILURES", value_name = "N", help_heading = NEW_CLUSTER)]
    pub(crate) failures: Option<u8>,

    /// Free space to leave on each disk [default: 1GiB]
    #[arg(long, env = "CAIRN_RESERVE", value_name = "SIZE", help_heading = NEW_CLUSTER)]
    pub(crate) reserve: Option<ByteSize>,

    /// File with the master keys of the old cluster, if it had any. CAIRN_MASTER_KEY works too.
    #[arg(long, env = "CAIRN_MASTER_KEY_FILE", value_name = "FILE", help_heading = NEW_CLUSTER)]
    pub master_key_file: Option<PathBuf>,

    /// Shell command that prints the master keys of the old cluster.
    #[arg(
        long,
        env = "CAIRN_MASTER_KEY_COMMAND",
        value_name = "COMMAND",
        hide_env_values = true,
        help_heading = NEW_CLUSTER
    )]
    pub master_key_command: Option<String>,

    /// Continue although some secret keys or bucket keys cannot be decrypted. They stay unusable.
    #[arg(long, conflicts_with_all = ["damaged", "bucket"], help_heading = NEW_CLUSTER)]
    pub(crate) allow_locked_keys: bool,

    /// Put back the chunks that fsck reports as lost, which heals their objects in place.
    #[arg(long, help_heading = RUNNING_CLUSTER)]
    pub(crate) damaged: bool,

    /// With --damaged: read all data, to find damage that nothing has noticed yet.
    #[arg(long, conflicts_with_all = ["directories", "bucket"], help_heading = RUNNING_CLUSTER)]
    pub(crate) verify: bool,

    /// Create this bucket of the backup, with its settings and versions.
    #[arg(long, value_name = "NAME", help_heading = RUNNING_CLUSTER)]
    pub(crate) bucket: Option<String>,

    /// With --bucket: give the restored bucket another name.
    #[arg(long = "as", value_name = "NEW", conflicts_with_all = ["directories", "damaged"])]
    #[arg(help_heading = RUNNING_CLUSTER)]
    pub(crate) new_name: Option<String>,

    /// With --bucket: the user who is to own it [default: its owner in the backup]
    #[arg(long, value_name = "USER", conflicts_with_all = ["directories", "damaged"], help_heading = RUNNING_CLUSTER)]
    pub(crate) owner: Option<String>,

    /// With --bucket: give up its unfinished restore, and open the bucket with what it has.
    #[arg(long, conflicts_with_all = ["directories", "damaged"], help_heading = RUNNING_CLUSTER)]
    pub(crate) abandon: bool,
}
