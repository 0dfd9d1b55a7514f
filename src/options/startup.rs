//! Settings for provisioning and for tests: the state to create at startup, the ready file, and fault injection.

use std::path::PathBuf;

use clap::Args;
use serde::Deserialize;

use super::section;

// Not a doc comment, because clap would use it as the command's description.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct StartupArgs {
    /// Create these buckets at startup, unless they exist
    ///
    /// The process must know the root user's keys.
    #[arg(
        long,
        env = "CAIRN_BUCKETS",
        value_name = "NAME,...",
        value_delimiter = ',',
        help_heading = section::STARTUP
    )]
    pub bucket: Option<Vec<String>>,

    /// Create the buckets, users, groups, keys and policies that this TOML file declares, at startup
    ///
    /// The process is ready only after that. It must know the root user's keys.
    #[arg(long, env = "CAIRN_APPLY", value_name = "FILE", help_heading = section::STARTUP)]
    pub apply: Option<PathBuf>,

    /// Take over the data directories of a stopped MinIO at the first start (single server only) [default: off]
    ///
    /// Cairn copies the data into DIR/.cairn.sys, leaves MinIO's files as they are, and is ready only after that. If the
    /// log names failures, `accept-failures` serves without what they name. Later starts need no setting.
    #[arg(long, env = "CAIRN_IMPORT_MINIO", value_name = "on|off|accept-failures", help_heading = section::STARTUP)]
    pub import_minio: Option<MinioImportMode>,

    /// MinIO ran with this flag: let --import-minio accept content that differs from its ETag [default: false]
    ///
    /// Such versions count as unverified. Cairn's own ETags do not change.
    #[arg(
        long,
        env = "CAIRN_NO_COMPAT",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        help_heading = section::STARTUP
    )]
    pub no_compat: Option<bool>,

    /// Write the endpoint and the root user's keys to this file as JSON once the process is ready
    ///
    /// The file has mode 0600 and is removed at exit.
    #[arg(long, env = "CAIRN_READY_FILE", value_name = "FILE", help_heading = section::STARTUP)]
    pub ready_file: Option<PathBuf>,

    /// Let the root user inject faults into S3 requests with `cairn fault`; for tests only [default: false]
    #[arg(
        long,
        env = "CAIRN_ALLOW_FAULTS",
        value_name = "BOOL",
        num_args = 0..=1,
        // Otherwise a directory that follows the flag would be parsed as its value.
        require_equals = true,
        default_missing_value = "true",
        help_heading = section::STARTUP
    )]
    pub allow_faults: Option<bool>,
}

/// The values of `--import-minio`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MinioImportMode {
    // YAML turns an unquoted `on` or `off` into `true` or `false`.
    #[value(alias = "true")]
    On,
    #[value(alias = "false")]
    Off,
    AcceptFailures,
}

/// The effective startup settings.
#[derive(Debug, Clone)]
pub struct StartupSettings {
    pub buckets: Vec<String>,
    pub apply: Option<PathBuf>,
    pub import_minio: MinioImportMode,
    pub no_compat: bool,
    pub ready_file: Option<PathBuf>,
    pub allow_faults: bool,
    /// Whether to omit the banner.
    pub quiet: bool,
}

impl StartupArgs {
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            bucket: self.bucket.or(other.bucket),
            apply: self.apply.or(other.apply),
            import_minio: self.import_minio.or(other.import_minio),
            no_compat: self.no_compat.or(other.no_compat),
            ready_file: self.ready_file.or(other.ready_file),
            allow_faults: self.allow_faults.or(other.allow_faults),
        }
    }

    pub(super) fn resolve(self) -> StartupSettings {
        // A compose file sets a variable to the empty string when it has nothing to substitute.
        let names = self.bucket.iter().flatten().map(|name| name.trim()).filter(|name| !name.is_empty());
        StartupSettings {
            buckets: names.map(str::to_owned).collect(),
            apply: self.apply,
            import_minio: self.import_minio.unwrap_or(MinioImportMode::Off),
            no_compat: self.no_compat.unwrap_or(false),
            ready_file: self.ready_file,
            allow_faults: self.allow_faults.unwrap_or(false),
            quiet: false,
        }
    }
}
