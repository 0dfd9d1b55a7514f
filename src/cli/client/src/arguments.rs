//! Arguments of the S3 client commands. Doc comments on these types are the `--help` text and the man pages.

use std::path::PathBuf;

use bytesize::ByteSize;
use cairn_cli_common::period;
use cairn_cli_common::time_argument::{parse_age, parse_past_time};
use clap::{Args, Subcommand, ValueHint};
use humantime::Duration;

use crate::limits;

#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List buckets, or the contents of a folder.
    Ls(WithClientOptions<LsArgs>),
    /// Upload, download or copy files and objects, also between stores.
    ///
    /// A single object keeps its name if the target ends with a slash, or is a bucket or a directory. Symbolic links
    /// and special files inside a directory are skipped with a warning.
    ///
    /// A path with * is a glob, unless a file or object has exactly that name. Quote it. Only ** matches slashes. From
    /// the first segment with a *, {a,b} matches either word, and ? or a class in brackets matches one byte.
    ///
    /// Repeat an interrupted command to resume it. Transfers from standard input, with encryption or within a store,
    /// and downloads without a checksum, start again. `cairn rm -r --incomplete` removes abandoned uploads.
    ///
    /// Copies keep headers, metadata and tags, but not ACLs, retention or earlier versions. File modes, owners and
    /// times are not stored. The bucket's default encryption applies, and SSE-C objects cannot be read.
    ///
    /// Client commands exit with 1 on failure, 2 for invalid arguments, 3 if every failure was "not found", 4 if every
    /// failure was "access denied", 130 if interrupted, and 141 if standard output was closed.
    Cp(WithClientOptions<CpArgs>),
    /// Move files and objects: copy, verify the copy, then remove the source.
    ///
    /// A source that has changed since it was copied is kept, unless its store ignores If-Match on deletes.
    Mv(WithClientOptions<CpArgs>),
    /// Remove objects.
    ///
    /// A folder name ends at a slash, so log does not cover logs/. If both log and log/a exist, -r selects the folder.
    /// A glob that descends into folders and matches any name counts as the whole bucket.
    Rm(WithClientOptions<RmArgs>),
    /// Write objects to standard output.
    ///
    /// A checksum mismatch is detected only after the data is written, so check the exit status.
    Cat(WithClientOptions<CatArgs>),
    /// Upload files, or standard input if only a target is given.
    ///
    /// If the program that writes to standard input crashes, its partial output is uploaded. Use `set -o pipefail`.
    Put(WithClientOptions<CpArgs>),
    /// Download objects, into the current directory if only a source is given.
    Get(WithClientOptions<CpArgs>),
    /// Copy new and changed files or objects from one folder to another. Never removes anything.
    ///
    /// Anything that is missing or differs in size is copied, except empty folders. At equal sizes, a file is uploaded
    /// if it is newer than its object, and downloaded if the times differ, even over a newer file.
    ///
    /// Comparing times misses a file that was replaced by an older one, an object written twice in one second, and an
    /// edited file whose object was rewritten since, as by undo. --checksum finds these changes.
    ///
    /// With --encrypt-to, plaintext objects are replaced, but a change of recipients is not detected.
    Sync(WithClientOptions<SyncArgs>),
    /// Sync, then delete everything in the target that is not in the source, even without --remove.
    ///
    /// Deletion comes last, and only if every listing and copy succeeded and the source is not empty. It spares
    /// excluded paths, paths behind a symbolic link in the source, and objects overwritten since they were listed.
    Mirror(WithClientOptions<MirrorArgs>),
    /// Print a presigned URL, or add a recipient to encrypted objects.
    Share(WithClientOptions<ShareArgs>),
    /// Show the metadata of an object or bucket.
    Stat(WithClientOptions<StatArgs>),
    /// Show the number and total size of objects.
    Du(WithClientOptions<DuArgs>),
    /// Find objects by name, size and age.
    Find(WithClientOptions<FindArgs>),
    /// Compare two folders by content. Exits with 1 if they differ, and with 2 or more on errors.
    ///
    /// Names are marked with < if only in the source, > if only in the target, and ! if they differ.
    Diff(WithClientOptions<DiffArgs>),
    /// Create a bucket.
    Mb(WithClientOptions<MbArgs>),
    /// Remove a bucket.
    Rb(WithClientOptions<RbArgs>),
    /// Restore removed or overwritten objects from versions, snapshots or the history window.
    ///
    /// With versioning, this removes the delete markers or copies the previous version on top, so it destroys no data.
    /// It always needs s3:GetBucketVersioning, besides the permissions for those changes.
    ///
    /// Without such a version, it restores the newest earlier state in history, and takes a snapshot before overwriting.
    /// That needs s3:ListSnapshots and the permissions of a rewind.
    ///
    /// With -r or a glob, it restores objects however long ago they were removed. --since and --newer-than limit that,
    /// and skip objects that only a snapshot holds. To keep an object from returning, use `cairn history purge`.
    Undo(WithClientOptions<UndoArgs>),
    /// Show folders and objects as a tree.
    Tree(WithClientOptions<TreeArgs>),
    /// Manage aliases: named endpoints with credentials, used as --alias ALIAS or ALIAS/BUCKET/KEY.
    ///
    /// An alias takes precedence over variables, profiles and a directory of the same name; write ./NAME for the
    /// directory. Aliases are stored in cairn/aliases.toml under XDG_CONFIG_HOME or ~/.config.
    #[command(subcommand)]
    Alias(AliasCommand),
}

#[derive(Debug, Args)]
pub struct WithClientOptions<T: Args> {
    #[command(flatten)]
    pub args: T,
    #[command(flatten)]
    pub common: ClientOptions,
}

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Common options")]
pub struct ClientOptions {
    /// The store and its keys for s3:// paths, by their name in `cairn alias`. Overrides the environment.
    #[arg(long, value_name = "NAME", conflicts_with = "endpoint")]
    pub alias: Option<String>,
    /// Endpoint for s3:// paths [default: AWS_ENDPOINT_URL, the profile's, CAIRN_ENDPOINT, otherwise AWS]
    #[arg(long, visible_alias = "endpoint-url", value_name = "URL")]
    pub endpoint: Option<String>,
    /// Profile in ~/.aws to use for s3:// paths [default: AWS_PROFILE]
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Region to sign requests for [default: the alias's, AWS_REGION, the profile's, otherwise us-east-1]
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// CA certificates (PEM) to trust for HTTPS [default: AWS_CA_BUNDLE, otherwise the system trust store]
    #[arg(long, alias = "ca-bundle", env = "CAIRN_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Send anonymous requests, for public buckets.
    #[arg(long)]
    pub no_sign_request: bool,
    /// How long to wait for a response to start.
    #[arg(long, env = "CAIRN_TIMEOUT", value_name = "TIME", default_value = "10m")]
    pub timeout: Duration,
    /// Number of objects, and of parts per large object, to transfer concurrently, 1 to 256.
    #[arg(long, short = 'P', value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub parallel: u16,
    /// Size of upload parts and download ranges, 5MiB to 5GiB.
    #[arg(long, value_name = "SIZE", default_value = "8MiB", value_parser = parse_part_size)]
    pub part_size: u64,
    /// Send Content-MD5 instead of CRC64NVME, for stores that do not support CRC64NVME.
    #[arg(long)]
    pub content_md5: bool,
    /// Encrypt and decrypt object names with the secret in this file.
    #[arg(long, value_name = "FILE")]
    pub names_key: Option<PathBuf>,
    /// Treat * in paths as a literal character.
    #[arg(long)]
    pub no_glob: bool,
    /// Show what would change without changing anything.
    #[arg(long, alias = "dryrun")]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Print each result and each error as a line of JSON.
    #[arg(long)]
    pub json: bool,
    /// Do not print progress or individual changes.
    #[arg(long, short)]
    pub quiet: bool,
}

#[derive(Debug, Default, Args)]
pub struct PatternArgs {
    /// Include only names that match this pattern; may be repeated.
    ///
    /// Patterns are relative to the folder. One without a slash matches at any depth, one that ends with a slash
    /// matches only folders, and one that matches a folder covers its contents.
    #[arg(long, visible_alias = "name", value_name = "GLOB")]
    pub include: Vec<String>,
    /// Exclude names that match this pattern, even if --include matches them; may be repeated.
    #[arg(long, value_name = "GLOB")]
    pub exclude: Vec<String>,
}

#[derive(Debug, Args)]
pub struct AgeAndSizeBounds {
    /// Select only entries last modified longer ago than this, such as 30d, or before a date or time.
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    pub older_than: Option<Duration>,
    /// Select only entries modified within this time, or after a date or time.
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    pub newer_than: Option<Duration>,
    /// Select only objects larger than this, such as 1GiB.
    #[arg(long, value_name = "SIZE")]
    pub larger: Option<ByteSize>,
    /// Select only objects smaller than this.
    #[arg(long, value_name = "SIZE")]
    pub smaller: Option<ByteSize>,
}

#[derive(Debug, Args)]
pub struct ListingKindArgs {
    /// Include all versions and delete markers.
    #[arg(long)]
    pub versions: bool,
    /// Select incomplete multipart uploads instead of objects.
    #[arg(long, conflicts_with = "versions")]
    pub incomplete: bool,
}

#[derive(Debug, Default, Args)]
pub struct DecryptionArgs {
    /// Decrypt with the age identities or the SSH private key in this file; may be repeated.
    #[arg(long, short, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
    /// Encrypt uploads and decrypt downloads with a passphrase, from CAIRN_PASSPHRASE or a prompt.
    ///
    /// Each object needs a run of scrypt with 256 MiB of memory, one at a time, so use keys for many files.
    #[arg(long, conflicts_with = "identity")]
    pub passphrase: bool,
    /// Read encrypted objects without decrypting them, and allow sync to replace them with unencrypted data.
    #[arg(long, conflicts_with_all = ["identity", "passphrase"])]
    pub raw: bool,
}

#[derive(Debug, Default, Args)]
pub struct ClientWriteOptions {
    /// Content-Type of new objects [default: the source's, or guessed from the extension]
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    /// Cache-Control header of new objects.
    #[arg(long, value_name = "VALUE")]
    pub cache_control: Option<String>,
    /// Storage class of new objects.
    #[arg(long, value_name = "CLASS")]
    pub storage_class: Option<String>,
    /// User metadata of new objects; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_metadata_pair)]
    pub metadata: Vec<(String, String)>,
    /// Do not overwrite existing files or objects.
    // No `-n`: in rsync and rclone, that means a dry run.
    #[arg(long)]
    pub no_clobber: bool,
    /// Encrypt to an age recipient (age1...), an SSH public key, or a file that lists them; may be repeated.
    ///
    /// Up to 100 recipients are allowed. Plugins, post-quantum recipients and ASCII armor are not supported.
    ///
    /// Encrypting an existing object drops its Content-Type, Content-Encoding, Content-Disposition, website redirect
    /// and user metadata. Its tags and other headers stay unencrypted.
    #[arg(long, value_name = "RECIPIENT", conflicts_with = "passphrase")]
    pub encrypt_to: Vec<String>,
    #[command(flatten)]
    pub secrets: DecryptionArgs,
}

#[derive(Debug, Args)]
pub struct LsArgs {
    /// s3://BUCKET/FOLDER or ALIAS/BUCKET/FOLDER. Without a bucket, lists the buckets.
    #[arg(default_value = "s3://")]
    pub path: String,
    /// List subfolders recursively.
    #[arg(long, short)]
    pub recursive: bool,
    #[command(flatten)]
    pub listing_kind: ListingKindArgs,
}

#[derive(Debug, Args)]
pub struct CpArgs {
    /// Sources, then the target: s3://BUCKET/KEY, ALIAS/BUCKET/KEY, a local path, or - for standard input or output.
    #[arg(required = true, value_name = "PATH", value_hint = ValueHint::AnyPath)]
    pub paths: Vec<String>,
    /// Copy folders recursively. FOLDER copies the folder itself, FOLDER/ only its contents.
    #[arg(long, short)]
    pub recursive: bool,
    /// Copy this version of the source.
    #[arg(long, value_name = "ID", conflicts_with = "recursive")]
    pub version_id: Option<String>,
    #[command(flatten)]
    pub patterns: PatternArgs,
    #[command(flatten)]
    pub write_options: ClientWriteOptions,
}

#[derive(Debug, Args)]
#[command(mut_arg("older_than", |argument| argument.value_parser(parse_removal_age)))]
pub struct RmArgs {
    /// s3://BUCKET/KEY or ALIAS/BUCKET/KEY.
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<String>,
    /// Remove folders and all of their contents.
    #[arg(long, short)]
    pub recursive: bool,
    /// Allow --versions and emptying a whole bucket, and ignore paths that do not exist.
    #[arg(long, short)]
    pub force: bool,
    /// Permanently remove this version or delete marker.
    #[arg(long, value_name = "ID", conflicts_with_all = ["recursive", "versions", "incomplete"])]
    pub version_id: Option<String>,
    #[command(flatten)]
    pub listing_kind: ListingKindArgs,
    #[command(flatten)]
    pub patterns: PatternArgs,
    #[command(flatten)]
    pub bounds: AgeAndSizeBounds,
}

#[derive(Debug, Args)]
pub struct CatArgs {
    /// s3://BUCKET/KEY or ALIAS/BUCKET/KEY.
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<String>,
    /// Use this version instead of the current one.
    #[arg(long, value_name = "ID")]
    pub version_id: Option<String>,
    #[command(flatten)]
    pub secrets: DecryptionArgs,
}

#[derive(Debug, Args)]
pub struct FolderPairArgs {
    /// Source: a directory, s3://BUCKET/FOLDER or ALIAS/BUCKET/FOLDER.
    #[arg(value_hint = ValueHint::DirPath)]
    pub source: String,
    /// Target: a directory, s3://BUCKET/FOLDER or ALIAS/BUCKET/FOLDER.
    #[arg(value_hint = ValueHint::DirPath)]
    pub target: String,
    /// Treat files and objects of the same size as identical.
    #[arg(long)]
    pub size_only: bool,
    #[command(flatten)]
    pub patterns: PatternArgs,
}

#[derive(Debug, Args)]
pub struct SyncArgs {
    #[command(flatten)]
    pub folders: FolderPairArgs,
    /// Compare by content instead of modification time.
    #[arg(long, short, conflicts_with = "size_only")]
    pub checksum: bool,
    #[command(flatten)]
    pub write_options: ClientWriteOptions,
}

#[derive(Debug, Args)]
pub struct MirrorArgs {
    #[command(flatten)]
    pub sync: SyncArgs,
    /// Has no effect, because mirror always deletes. `cairn sync` never does.
    #[arg(long)]
    pub remove: bool,
    /// Copy first, then list what would be deleted and ask, even without a terminal.
    ///
    /// Only the names counted in the prompt are deleted, and only if the source still lacks them after the reply.
    #[arg(long, conflicts_with_all = ["watch", "yes"])]
    pub interactive: bool,
    /// Keep mirroring until interrupted, and retry after errors.
    ///
    /// Each pass lists both folders in full. A file that keeps failing to copy holds back all deletions. On Linux,
    /// unmounting the source or a part of it while the command runs deletes nothing from the target.
    #[arg(long, short, conflicts_with = "dry_run")]
    pub watch: bool,
    /// With --watch, the pause between two comparisons of the folders.
    #[arg(long, value_name = "TIME", default_value = "2s", requires = "watch")]
    pub interval: Duration,
    /// With --watch, how long a file or object must be absent from the source before it is deleted.
    ///
    /// Raise it if parts of the source can disappear for longer, as during a rebuild.
    #[arg(long, value_name = "TIME", default_value = "10s", requires = "watch")]
    pub remove_after: Duration,
}

#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    pub folders: FolderPairArgs,
    #[command(flatten)]
    pub secrets: DecryptionArgs,
}

#[derive(Debug, Args)]
pub struct ShareArgs {
    /// s3://BUCKET/KEY or ALIAS/BUCKET/KEY.
    pub path: String,
    /// Share every object in a folder.
    #[arg(long, short)]
    pub recursive: bool,
    /// How long the URL is valid, at most 7d.
    #[arg(long, alias = "expire", value_name = "TIME", default_value = "1d")]
    pub expires: Duration,
    /// Create a URL for uploading the object (curl -T FILE URL).
    #[arg(long, conflicts_with = "recursive")]
    pub upload: bool,
    /// Instead of creating a URL, allow this recipient to decrypt the object too; may be repeated.
    ///
    /// This rewrites the object without its ACL or retention, and transfers at most its first 5 MiB. Run sync first,
    /// because the object becomes newer than its file. Objects encrypted with a passphrase cannot be shared.
    #[arg(long, value_name = "RECIPIENT", requires = "identity", conflicts_with_all = ["upload", "expires"])]
    pub add_recipient: Vec<String>,
    /// Identity that can already decrypt the object.
    #[arg(long, short, value_name = "FILE", requires = "add_recipient")]
    pub identity: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct StatArgs {
    /// s3://BUCKET/KEY or ALIAS/BUCKET/KEY, or a bucket.
    pub path: String,
    /// Use this version instead of the current one.
    #[arg(long, value_name = "ID")]
    pub version_id: Option<String>,
}

#[derive(Debug, Args)]
pub struct DuArgs {
    /// s3://BUCKET/FOLDER, ALIAS/BUCKET/FOLDER or a directory. s3:// shows every bucket.
    #[arg(default_value = "s3://")]
    pub path: String,
    /// Show a total for each folder down to this depth.
    #[arg(long, short, value_name = "N", default_value_t = 0)]
    pub depth: usize,
    /// Count all versions.
    #[arg(long)]
    pub versions: bool,
    #[command(flatten)]
    pub patterns: PatternArgs,
}

#[derive(Debug, Args)]
pub struct FindArgs {
    /// s3://BUCKET/FOLDER, ALIAS/BUCKET/FOLDER or a directory.
    pub path: String,
    /// Print names unescaped and NUL-terminated, for xargs -0.
    #[arg(long, conflicts_with = "json")]
    pub print0: bool,
    #[command(flatten)]
    pub patterns: PatternArgs,
    #[command(flatten)]
    pub bounds: AgeAndSizeBounds,
}

#[derive(Debug, Args)]
pub struct MbArgs {
    /// s3://BUCKET or ALIAS/BUCKET.
    pub bucket: String,
    /// Succeed if you already own the bucket.
    #[arg(long, short = 'p')]
    pub ignore_existing: bool,
    /// Enable versioning, so that `cairn undo` can restore objects.
    #[arg(long)]
    pub with_versioning: bool,
    /// Enable Object Lock, which also enables versioning.
    #[arg(long, conflicts_with = "ignore_existing")]
    pub with_lock: bool,
}

#[derive(Debug, Args)]
pub struct RbArgs {
    /// s3://BUCKET or ALIAS/BUCKET.
    pub bucket: String,
    /// Remove all objects and versions in the bucket first.
    #[arg(long, short)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct UndoArgs {
    /// s3://BUCKET/KEY or ALIAS/BUCKET/KEY.
    pub path: String,
    /// Restore all removed objects in a folder. Overwritten objects are not restored.
    #[arg(long, short)]
    pub recursive: bool,
    /// Undo only changes made within this time, such as 10m.
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    pub newer_than: Option<Duration>,
    /// Undo only changes made at or after this date or time, such as 2030-01-31T10:15:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, conflicts_with = "newer_than")]
    pub since: Option<humantime::Timestamp>,
}

#[derive(Debug, Args)]
pub struct TreeArgs {
    /// s3://BUCKET/FOLDER, ALIAS/BUCKET/FOLDER or a directory.
    pub path: String,
    /// Maximum depth to show.
    #[arg(long, short, value_name = "N")]
    pub depth: Option<usize>,
    /// Show only folders.
    #[arg(long)]
    pub folders: bool,
}

#[derive(Debug, Subcommand)]
pub enum AliasCommand {
    /// Add or replace an alias.
    Set {
        /// Name of the alias: letters, digits, - and _.
        name: String,
        /// Endpoint URL, such as http://127.0.0.1:9000.
        url: String,
        /// Access key. If omitted, each use of the alias takes credentials from --profile or the AWS variables.
        access_key: Option<String>,
        /// Secret key. Omit it to use a prompt or standard input, because other users can see arguments.
        secret_key: Option<String>,
        /// Region to sign requests for.
        #[arg(long, value_name = "NAME")]
        region: Option<String>,
        /// Profile in ~/.aws that holds the credentials.
        #[arg(long, value_name = "NAME", conflicts_with = "access_key")]
        profile: Option<String>,
        /// CA certificates (PEM) to trust for HTTPS.
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
        /// Use virtual-hosted-style requests instead of path-style requests.
        #[arg(long)]
        virtual_hosts: bool,
    },
    /// List aliases, without their secret keys.
    #[command(visible_alias = "ls")]
    List {
        /// Print each alias as a line of JSON.
        #[arg(long)]
        json: bool,
    },
    /// Remove an alias.
    #[command(visible_alias = "rm")]
    Remove { name: String },
}

fn parse_removal_age(text: &str) -> Result<Duration, String> {
    if period::has_ambiguous_m_unit(text) {
        period::parse(text.trim_end_matches(" ago"))?;
    }
    parse_age(text)
}

fn parse_part_size(text: &str) -> Result<u64, String> {
    let size = text.parse::<ByteSize>()?.as_u64();
    let allowed = limits::MIN_PART_SIZE..=limits::MAX_PART_SIZE;
    if allowed.contains(&size) { Ok(size) } else { Err("the part size must be from 5MiB to 5GiB".to_owned()) }
}

fn parse_metadata_pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let name: http::HeaderName = name.parse().map_err(|_| "the name must be a valid HTTP header name")?;
    Ok((name.to_string(), value.to_owned()))
}
