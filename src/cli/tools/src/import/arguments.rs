//! Arguments of `cairn import`.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use cairn_cli_common::alias;
use cairn_cli_common::endpoint::{AdminEndpoint, LOCAL_URL};
use cairn_cli_common::place::{looks_remote, parse_bucket_name};
use cairn_cli_common::ranges::expand_directory_ranges;
use cairn_cli_minio_disks::SYSTEM_DIRECTORY;
use clap::{Arg, Args, Subcommand};

use super::give_up::GivenUpName;

pub(super) const DEFAULT_WORKERS: u16 = 16;

/// The source kind defaults to `s3`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct ImportArgs {
    #[command(subcommand)]
    pub kind: Option<ImportKind>,
    #[command(flatten)]
    pub options: ImportOptions,
}

#[derive(Debug, Subcommand)]
pub enum ImportKind {
    /// Import buckets with their settings and objects (the default).
    ///
    /// The source keys must be allowed to read each bucket's settings, and every version with its tags. Object Lock
    /// also needs s3:GetObjectRetention and s3:GetObjectLegalHold. A version whose locks cannot be read is not copied.
    ///
    /// Exits with 0 only if the target has every version that the source lists, except those named with --give-up.
    ///
    /// Notifications and lifecycle rules are applied at the end of the first run, so only later runs trigger events. A
    /// storage class that the server's --storage-class does not list becomes STANDARD.
    ///
    /// Copies that an earlier run wrote without their times are not written again. To correct them, delete all their
    /// versions in Cairn and repeat the import.
    S3(ImportOptions),
    /// Import buckets, and also MinIO's users, groups, service accounts and policies.
    ///
    /// The source is a running MinIO, or the data directories of a stopped one: all drives of all pools, such as
    /// '/data{1...4}'. Directories are only read, and need no keys. If MinIO's root user had another name than Cairn's,
    /// set CAIRN_SOURCE_ACCESS_KEY to that name, so that its service accounts are recognized.
    ///
    /// All identities are imported, even if you name buckets, except root's own keys, sessions, expired keys, and LDAP
    /// and OpenID Connect identities, whose service accounts count as failures. Root's service accounts become keys of
    /// Cairn's root. Members of a disabled group are disabled. An edited built-in policy gets the prefix "minio-".
    ///
    /// If a policy or group is rejected, its users are skipped. Those from an earlier run keep their old permissions,
    /// unless --overwrite is given, which disables them.
    Minio(ImportOptions),
    /// Check whether MinIO's data directories can be deleted. Changes nothing.
    ///
    /// Reads Cairn's copy of every version, and checks it against MinIO's ETag, or else against MinIO's files. Exits with 0
    /// only if every version is in Cairn, and the directories hold no files of other programs. A version that a client has
    /// deleted or overwritten in Cairn is only in MinIO, so give it up by name.
    Verify {
        #[command(flatten)]
        options: AuditOptions,
        #[command(flatten)]
        give_up: GiveUpOption,
    },
    /// Correct the versions that an import from MinIO's data directories stored with wrong bytes.
    ///
    /// Each keeps its version ID, position, time, metadata, tags and locks. No version is added or deleted, so what
    /// clients have changed in Cairn stays as it is. Needs cluster level 8; below that, it names the versions and exits
    /// with 1.
    Repair(AuditOptions),
}

#[derive(Debug, Clone, Default, Args)]
pub struct GiveUpOption {
    /// Leave these keys alone, and succeed even if they are only in the source: BUCKET, BUCKET/KEY or BUCKET/PREFIX*. May
    /// be repeated.
    #[arg(long = "give-up", value_name = "NAME")]
    pub names: Vec<GivenUpName>,
}

#[derive(Debug, Args)]
#[command(mut_arg("endpoint", describe_target_endpoint))]
pub struct AuditOptions {
    /// The data directories of a stopped MinIO: all drives of all pools, such as '/data{1...4}'.
    #[arg(value_name = "DIR", required = true)]
    directories: Vec<PathBuf>,
    #[arg(long, help = NO_COMPAT_HELP)]
    pub no_compat: bool,
    /// Number of objects to check concurrently.
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_WORKERS, value_parser = clap::value_parser!(u16).range(1..))]
    pub workers: u16,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

const NO_COMPAT_HELP: &str = "MinIO ran with --no-compat: accept content in its directories that differs from its ETag, and count it as unverified";

impl AuditOptions {
    /// # Errors
    /// A range is malformed, or an argument is a URL.
    pub(super) fn expand_directories(&self) -> Result<Vec<PathBuf>> {
        let mut directories = Vec::new();
        for argument in &self.directories {
            ensure!(!looks_remote(&argument.to_string_lossy()), "name MinIO's data directories, not its URL");
            directories.extend(expand_directory_ranges(argument)?);
        }
        Ok(directories)
    }
}

#[derive(Debug, Clone, Args)]
#[command(mut_arg("endpoint", describe_target_endpoint))]
pub struct ImportOptions {
    /// Alias or URL of the source store. For a URL, set its credentials in CAIRN_SOURCE_ACCESS_KEY and CAIRN_SOURCE_SECRET_KEY, and for
    /// temporary credentials also CAIRN_SOURCE_SESSION_TOKEN. `cairn import minio` also takes MinIO's data directories.
    #[arg(value_name = "URL", required = true)]
    pub url: Option<String>,
    /// Buckets to import, after any further directories [default: all that the source credentials can list]
    #[arg(value_name = "BUCKET", value_parser = parse_bucket_or_directory)]
    pub buckets: Vec<String>,
    /// Region to sign source requests for, unless the source reports its own.
    #[arg(long, value_name = "NAME", default_value = "us-east-1")]
    pub source_region: String,
    /// Treat the source as SeaweedFS, even if a proxy replaces its Server header.
    ///
    /// Listings of SeaweedFS are sorted in TMPDIR, and are slow for very large versioned folders. If an object has no
    /// listed version, its bucket fails: save the object by other means, remove it, and repeat the import.
    #[arg(long)]
    pub seaweedfs: bool,
    #[arg(long, help = NO_COMPAT_HELP)]
    pub no_compat: bool,
    #[command(flatten)]
    pub give_up: GiveUpOption,
    /// Number of objects to copy concurrently.
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_WORKERS, value_parser = clap::value_parser!(u16).range(1..))]
    pub workers: u16,
    /// Delete target objects that are not in the source, whoever wrote them. With --overwrite, also remove retention
    /// and legal holds that the source does not have.
    #[arg(long)]
    pub delete: bool,
    /// Replace objects that are newer in the target, and any metadata, tags, settings and identities that differ.
    ///
    /// A single version that was deleted in the source remains in Cairn. If it was the newest, the remaining versions
    /// are copied on top of it again.
    #[arg(long)]
    pub overwrite: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Do not import bucket settings. The target buckets must already exist.
    ///
    /// Source keys that cannot read a bucket's Object Lock configuration need s3:GetObjectRetention and
    /// s3:GetObjectLegalHold even if the bucket has no Object Lock.
    #[arg(long)]
    pub without_settings: bool,
    /// Also write to target buckets that belong to another user, who can then read the objects. Use this to restore a
    /// user's bucket.
    #[arg(long)]
    pub any_owner: bool,
    /// Compare listings only. Saves three to five requests per version, but misses changes to metadata, tags, locks
    /// and annotations.
    ///
    /// "Not copied" then covers only the versions that this run copied.
    #[arg(long)]
    pub quick: bool,
    /// Read every version already in the target, and copy it again if it is damaged. Use this to restore from a backup.
    #[arg(long)]
    pub repair: bool,
    /// Show what would be imported and deleted, without changing either store.
    ///
    /// Lists up to 100 changes of each kind, and exits with 1 if something would fail. It cannot find unreadable
    /// objects, attributes that a copy would lack, or policies and settings that Cairn would reject. With --repair and
    /// MinIO's directories, it also exits with 1 if any version would be copied or repaired.
    #[arg(long, conflicts_with = "report")]
    pub dry_run: bool,
    /// After importing, compare every version in both stores. Write the result to FILE and its signature to FILE.sig.
    ///
    /// Each version gets a line of JSON, with "difference" if its copy is missing or unreadable, or has other content,
    /// metadata, tags, locks or annotations. Of bucket settings, only policies are compared. The last line has the totals.
    /// There, "complete_as_seen" is true if nothing differs or failed; otherwise the report is also signed, and exits with 1.
    /// "complete" also needs "not_seen" to be empty, which names what the source may have without showing it.
    #[arg(long, value_name = "FILE", requires = "signing_key")]
    pub report: Option<PathBuf>,
    /// Private key (ECDSA P-256, PEM) that signs the report.
    #[arg(long, value_name = "FILE", requires = "report")]
    pub signing_key: Option<PathBuf>,
    /// For the report, read and hash all versions in both stores, not only those that their ETags do not confirm.
    #[arg(long, requires = "report")]
    pub read_all: bool,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

/// Describes `--endpoint` as [`AdminEndpoint::to_import_target`] resolves it.
fn describe_target_endpoint(argument: Arg) -> Arg {
    argument.default_value(LOCAL_URL).help("URL of the Cairn server or gateway to import into")
}

fn parse_bucket_or_directory(text: &str) -> Result<String> {
    if names_directories(text) { Ok(text.to_owned()) } else { parse_bucket_name(text) }
}

/// Whether an argument is an explicit path, has a range, or is the relative path of one of MinIO's drives.
fn names_directories(text: &str) -> bool {
    let is_path = text.starts_with(['/', '.']) || text.contains('{');
    !looks_remote(text) && (is_path || Path::new(text).join(SYSTEM_DIRECTORY).is_dir())
}

impl ImportOptions {
    /// If the source is MinIO's directories, returns them and removes them from the buckets. An alias takes precedence
    /// over a directory of the same name.
    ///
    /// # Errors
    /// A range is malformed, or a directory follows another kind of source.
    pub(super) fn take_directories(&mut self) -> Result<Vec<PathBuf>> {
        let is_alias = |text: &str| alias::load_by_name(text.trim_end_matches('/')).is_ok();
        let Some(first) = self.url.clone().filter(|source| names_directories(source) && !is_alias(source)) else {
            self.buckets = self.buckets.iter().map(|text| parse_bucket_name(text)).collect::<Result<_>>()?;
            return Ok(Vec::new());
        };
        let mut directories = Vec::new();
        for argument in std::iter::once(first).chain(self.buckets.extract_if(.., |text| names_directories(text))) {
            directories.extend(expand_directory_ranges(Path::new(&argument))?);
        }
        Ok(directories)
    }

    /// Whether the target should end up as an exact mirror of the source.
    pub fn is_exact_mirror(&self) -> bool {
        self.delete && self.overwrite
    }

    /// Whether success claims that the stores match, so that access which only the target grants is a failure.
    pub(super) fn is_strict(&self) -> bool {
        self.is_exact_mirror() || self.report.is_some()
    }
}
