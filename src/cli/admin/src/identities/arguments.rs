//! Arguments of the user, group, policy and key commands.

use std::path::PathBuf;

use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::place::parse_bucket_name;
use cairn_cli_common::time_argument::parse_future_time;
use cairn_gateway_policy::bucket_scope::ScopeFolder;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user and an access key. The secret key is shown only once.
    ///
    /// Whatever its policies allow, the user can also create buckets and do anything in them that is not denied.
    /// `--no-own-buckets` turns that off for this user, and `cairn config set own-buckets off` stops all users from
    /// creating buckets without a policy.
    Add {
        #[arg(value_name = "NAME")]
        name: String,
        /// Give the user only the rights that policies allow, so that it cannot create buckets by default.
        #[arg(long)]
        no_own_buckets: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List users.
    List {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Show a user's state, groups, policies and access keys.
    Info {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Change a user's name or path. Policies that name the old ARN no longer match the user.
    Set {
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        renaming: RenameArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Disable a user and all of their access keys.
    Disable {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Enable a disabled user.
    Enable {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Attach a policy to a user, or add the user to a group.
    Attach {
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        attachment: GroupOrPolicyArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Detach a policy from a user, or remove the user from a group.
    Detach {
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        attachment: GroupOrPolicyArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a user and their access keys. The user must not own any buckets.
    Remove {
        #[arg(value_name = "NAME")]
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

/// The group or policy to attach to or detach from a user.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct GroupOrPolicyArgs {
    /// Name of the group.
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Name of the policy.
    #[arg(long, value_name = "NAME")]
    pub policy: Option<String>,
}

/// The user or group that a policy is attached to.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub struct UserOrGroupArgs {
    /// Name of the user.
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Name of the group.
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum IamGroupCommand {
    /// Create a group.
    Add {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List groups.
    List {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Show a group's members and policies.
    Info {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Change a group's name or path.
    Set {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        renaming: RenameArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Disable a group, so that its policies are ignored, including their Deny statements.
    Disable {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Enable a disabled group.
    Enable {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Add a user to a group, or attach a policy to the group.
    Attach {
        #[arg(value_name = "GROUP")]
        name: String,
        /// User to add.
        #[arg(required_unless_present = "policy")]
        user: Option<String>,
        /// Name of the policy.
        #[arg(long, value_name = "NAME", conflicts_with = "user")]
        policy: Option<String>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a user from a group, or detach a policy from the group.
    Detach {
        #[arg(value_name = "GROUP")]
        name: String,
        /// User to remove.
        #[arg(required_unless_present = "policy")]
        user: Option<String>,
        /// Name of the policy.
        #[arg(long, value_name = "NAME", conflicts_with = "user")]
        policy: Option<String>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a group that has no members and no policies.
    Remove {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Create or replace a policy from a JSON file.
    #[command(visible_alias = "add")]
    Set {
        #[arg(value_name = "POLICY")]
        name: String,
        /// File with the policy document.
        file: PathBuf,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List policies, including the built-in ones.
    List {
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Show a policy document.
    Info {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Attach a policy to a user or group.
    Attach {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        holder: UserOrGroupArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Detach a policy from a user or group.
    Detach {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        holder: UserOrGroupArgs,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove a policy that is not attached to any user or group.
    Remove {
        #[arg(value_name = "POLICY")]
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create an application's own user and a key for chosen buckets, and print settings for aws, rclone and curl.
    Create(ApplicationKeyArgs),
    /// Create an additional access key for a user. The secret key is shown only once.
    Add {
        #[arg(value_name = "USER")]
        user: String,
        /// Description of the key.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// When the key expires: a duration such as 30d, a date such as 2030-01-31 (its start in UTC), or a time.
        #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
        expires: Option<humantime::Timestamp>,
        /// Policy file that further restricts the key's permissions.
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// List a user's additional access keys (all but the first).
    List {
        #[arg(value_name = "USER")]
        user: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Show an access key's owner, state and restricting policy.
    Info {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Change an access key. Attributes that are not specified keep their values.
    Set {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        change: KeyChangeArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Disable an access key.
    Disable {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Enable a disabled access key.
    Enable {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Remove an access key.
    Remove {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
    /// Re-encrypt all secret keys and bucket keys with the first master key, so that the others can be removed.
    Rotate {
        /// Generate new keys for buckets whose master key is lost. Objects encrypted with the old keys stay unreadable.
        #[arg(long)]
        replace_lost: bool,
        #[command(flatten)]
        endpoint: AdminEndpoint,
    },
}

#[derive(Debug, Args)]
pub struct ApplicationKeyArgs {
    /// Name of the application's new user.
    #[arg(long, value_name = "NAME")]
    pub app: String,
    /// Existing bucket whose objects the key can list, read, write and delete. Can be repeated.
    #[arg(long = "bucket", value_name = "BUCKET", required = true, value_delimiter = ',', value_parser = parse_bucket_name)]
    pub buckets: Vec<String>,
    /// Limit the key to this folder of each bucket, such as uploads/2030.
    #[arg(long, visible_alias = "folder", value_name = "FOLDER", value_parser = ScopeFolder::parse)]
    pub prefix: Option<ScopeFolder>,
    /// Allow only listing and reading.
    #[arg(long)]
    pub read_only: bool,
    /// When the key expires: a duration such as 30d, a date such as 2030-01-31 (its start in UTC), or a time.
    #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
    pub expires: Option<humantime::Timestamp>,
    #[command(flatten)]
    pub endpoint: AdminEndpoint,
}

/// New name or path of a user or group.
#[derive(Debug, Args)]
#[group(required = true)]
pub struct RenameArgs {
    /// New name.
    #[arg(long = "name", value_name = "NAME")]
    pub new_name: Option<String>,
    /// New path in the ARN, such as /team/.
    #[arg(long, value_name = "PATH")]
    pub path: Option<String>,
}

/// Changes to an access key.
#[derive(Debug, Args)]
#[group(required = true)]
pub struct KeyChangeArgs {
    /// Description of the key.
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
    /// When the key expires: a duration such as 30d, a date such as 2030-01-31 (its start in UTC), or a time.
    #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
    pub expires: Option<humantime::Timestamp>,
    /// Remove the expiry time.
    #[arg(long, conflicts_with = "expires")]
    pub no_expiry: bool,
    /// Policy file that further restricts the key's permissions.
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Remove the restricting policy.
    #[arg(long, conflicts_with = "policy")]
    pub no_policy: bool,
    /// Replace the secret key; also works for a user's first key. The new secret is shown only once.
    #[arg(long, conflicts_with_all = ["description", "expires", "no_expiry", "policy", "no_policy"])]
    pub new_secret: bool,
}
