//! Command-line options that select a repository's key and its S3 store.

use std::path::PathBuf;

use clap::Args;

/// How to open a repository. Its location is a positional argument of each command.
#[derive(Debug, Clone, Args)]
pub struct RepositoryOptions {
    /// File with the key that encrypts the backups: one line of at least 32 characters. Keep a copy outside the
    /// cluster, because nothing can be restored without it.
    #[arg(long, env = "CAIRN_BACKUP_KEY_FILE", value_name = "FILE", required = true)]
    pub key_file: Option<PathBuf>,

    /// URL of the store that holds s3://BUCKET/PREFIX. Set its credentials in CAIRN_BACKUP_ACCESS_KEY and
    /// CAIRN_BACKUP_SECRET_KEY, and for temporary credentials also CAIRN_BACKUP_SESSION_TOKEN.
    #[arg(long, env = "CAIRN_BACKUP_ENDPOINT", value_name = "URL", hide_env_values = true)]
    pub s3_endpoint: Option<String>,

    /// Region to sign requests to that store for, unless it reports its own.
    #[arg(long, env = "CAIRN_BACKUP_REGION", value_name = "NAME", default_value = "us-east-1")]
    pub s3_region: String,

    /// CA certificates (PEM) to trust for that store, and no others [default: system trust store].
    #[arg(long, env = "CAIRN_BACKUP_CA", value_name = "FILE")]
    pub s3_ca: Option<PathBuf>,
}
