//! Settings for applications that were written for MinIO, or for an earlier release.

use cairn_gateway::server::HeaderCase;
use clap::Args;
use serde::Deserialize;

use super::{OnOff, section};

// Not a doc comment, because clap would use it as the command's description.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default)]
pub struct CompatibilityArgs {
    /// Allow every CORS origin and ignore canned ACLs, as MinIO does [default: off, unless it replaces MinIO]
    ///
    /// A server replaces MinIO under the name `minio`, or with --import-minio. Read only when the cluster is formed.
    /// Change it later with `cairn config set minio-defaults`.
    #[arg(long, env = "CAIRN_MINIO_DEFAULTS", value_name = "on|off", help_heading = section::S3)]
    pub minio_defaults: Option<OnOff>,

    /// Origins whose pages may use buckets without CORS rules [default: all under minio-defaults, otherwise none]
    ///
    /// An origin may contain one `*`, and `off` allows none. It never applies to the console or the admin APIs.
    #[arg(
        long,
        env = "CAIRN_CORS_ALLOW_ORIGIN",
        value_name = "ORIGIN,...",
        value_delimiter = ',',
        help_heading = section::S3
    )]
    pub cors_allow_origin: Option<Vec<String>>,

    /// Spelling of response header names over HTTP/1 [default: aws]
    ///
    /// `aws` spells them as S3 does: `ETag`, `Content-Type`, and `x-amz-*` in lower case. `lower` sends all names in
    /// lower case, as releases before 0.5.0 did.
    #[arg(long, env = "CAIRN_HEADER_CASE", value_name = "aws|lower", help_heading = section::S3)]
    pub header_case: Option<HeaderCaseArg>,
}

/// The values of `--header-case`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HeaderCaseArg {
    Aws,
    Lower,
}

/// The effective compatibility settings.
#[derive(Debug, Clone)]
pub struct CompatibilitySettings {
    minio_defaults: Option<bool>,
    /// Whether the program was started under the name `minio`, or imports MinIO's volumes.
    pub replaces_minio: bool,
    /// `None` leaves the choice to the cluster's `minio-defaults`.
    pub cors_origins: Option<Vec<String>>,
    pub header_case: HeaderCase,
}

impl CompatibilityArgs {
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            minio_defaults: self.minio_defaults.or(other.minio_defaults),
            header_case: self.header_case.or(other.header_case),
            cors_allow_origin: if self.has_cors_origins() { self.cors_allow_origin } else { other.cors_allow_origin },
        }
    }

    /// A compose file sets a variable to the empty string when it has nothing to substitute. That must not hide a list
    /// from another source. An empty list in the configuration file does count, and allows no origin.
    pub(super) fn has_cors_origins(&self) -> bool {
        self.cors_allow_origin.as_deref().is_some_and(|origins| origins != [""])
    }

    pub(super) fn resolve(self) -> CompatibilitySettings {
        // Browsers send an origin in lower case and without a path.
        let origins = self.cors_allow_origin.iter().flatten();
        let origins = origins.map(|origin| origin.trim().trim_end_matches('/').to_ascii_lowercase());
        let origins = origins.filter(|origin| !matches!(origin.as_str(), "" | "off" | "false"));
        CompatibilitySettings {
            minio_defaults: self.minio_defaults.map(|switch| switch == OnOff::On),
            replaces_minio: false,
            cors_origins: self.has_cors_origins().then(|| origins.collect()),
            header_case: match self.header_case {
                None | Some(HeaderCaseArg::Aws) => HeaderCase::Aws,
                Some(HeaderCaseArg::Lower) => HeaderCase::Lower,
            },
        }
    }
}

impl CompatibilitySettings {
    /// Returns the value of `minio-defaults` for a cluster that this process forms.
    pub fn initial_minio_defaults(&self) -> bool {
        self.minio_defaults.unwrap_or(self.replaces_minio)
    }

    /// Logs the cluster's value of `minio-defaults`, and the settings that have no effect.
    pub fn log(&self, minio_defaults: bool) {
        if minio_defaults {
            tracing::info!(
                origins = self.cors_origins.as_ref().map_or_else(|| "*".to_owned(), |origins| origins.join(",")),
                "minio-defaults is on: buckets without CORS rules allow these origins, and buckets with ACLs disabled \
                 ignore canned ACLs; change it with `cairn config set minio-defaults off`"
            );
        }
        if self.minio_defaults.is_some_and(|configured| configured != minio_defaults) {
            tracing::warn!("ignoring --minio-defaults: the cluster has a different value; see `cairn config`");
        }
        // Not an error, because MinIO starts with any value in its variable.
        for origin in self.cors_origins.iter().flatten().filter(|origin| !is_usable_origin_pattern(origin)) {
            tracing::warn!(
                origin,
                "an entry of --cors-allow-origin matches no origin; write SCHEME://HOST[:PORT] with at most one *"
            );
        }
    }
}

fn is_usable_origin_pattern(pattern: &str) -> bool {
    let wildcards = pattern.matches('*').count();
    let host = pattern.split_once("://").map(|(_, host)| host);
    let is_complete = host.is_some() || wildcards == 1 || pattern == "null";
    is_complete && wildcards <= 1 && !host.unwrap_or(pattern).contains(['/', '?', '"', '\'', ' '])
}
