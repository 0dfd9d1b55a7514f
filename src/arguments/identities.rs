//! The commands about users, groups, policies and keys.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Endpoint;

#[derive(Debug, Subcommand)]
pub enum User {
    /// Makes a user with a key pair; the secret is shown this once.
    Add {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Lists the users.
    List {
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Shows a user: state, groups, policies, keys.
    Info {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Gives a user another name or path. Policies that name its old ARN no longer mean it.
    Set {
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        renaming: Renaming,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Has all keys of a user open nothing until it is enabled.
    Disable {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Has them open again what they did.
    Enable {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Gives a user a policy, or puts it into a group.
    Attach {
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        what: GroupOrPolicy,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Takes a policy away from a user, or the user out of a group.
    Detach {
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        what: GroupOrPolicy,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Removes a user that owns no buckets, with its keys.
    Remove {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

/// What is attached to a user.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct GroupOrPolicy {
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    #[arg(long, value_name = "NAME")]
    pub policy: Option<String>,
}

/// To whom a policy is attached.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub struct Holder {
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum Group {
    /// Makes a group.
    Add {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Lists the groups.
    List {
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Shows who is in a group, and what its policies are.
    Info {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Gives a group another name or path.
    Set {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        renaming: Renaming,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Has the policies of a group count for nothing, those that deny among them.
    Disable {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Has them count again.
    Enable {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Takes a user in, or gives the group a policy.
    Attach {
        #[arg(value_name = "GROUP")]
        name: String,
        #[arg(required_unless_present = "policy")]
        user: Option<String>,
        #[arg(long, value_name = "NAME", conflicts_with = "user")]
        policy: Option<String>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Takes a user out, or a policy away.
    Detach {
        #[arg(value_name = "GROUP")]
        name: String,
        #[arg(required_unless_present = "policy")]
        user: Option<String>,
        #[arg(long, value_name = "NAME", conflicts_with = "user")]
        policy: Option<String>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Removes a group that has no members and no policies.
    Remove {
        #[arg(value_name = "GROUP")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum Policy {
    /// Makes a policy from a file of JSON, or replaces it.
    #[command(visible_alias = "add")]
    Set {
        #[arg(value_name = "POLICY")]
        name: String,
        file: PathBuf,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Lists the policies, those that are built in among them.
    List {
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Shows a policy.
    Info {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Gives a policy to a user or to a group.
    Attach {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        holder: Holder,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Takes it away.
    Detach {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        holder: Holder,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Removes a policy that nobody has.
    Remove {
        #[arg(value_name = "POLICY")]
        name: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

#[derive(Debug, Subcommand)]
pub enum Key {
    /// Makes one more key of a user; the secret is shown this once.
    Add {
        #[arg(value_name = "USER")]
        user: String,
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// When it ceases to be good.
        #[arg(long, value_name = "YYYY-MM-DDThh:mm:ssZ")]
        expires: Option<humantime::Timestamp>,
        /// A policy that narrows what the key may do.
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Lists the keys of a user, but for the first.
    List {
        #[arg(value_name = "USER")]
        user: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Shows a key: whose it is, its state, and what narrows it.
    Info {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Changes a key; what is not named stays.
    Set {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        change: KeyChange,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Has a key open nothing until it is enabled.
    Disable {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Has it open again what it did.
    Enable {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Removes a key.
    Remove {
        #[arg(value_name = "ACCESS-KEY")]
        access_key: String,
        #[command(flatten)]
        endpoint: Endpoint,
    },
    /// Seals the secrets of all keys, and the keys of all buckets, under the first master key, so that the others can go.
    Rotate {
        /// Buckets whose keys cannot be opened, as their master key is lost, get new ones: what the old ones encrypted cannot
        /// be read.
        #[arg(long)]
        replace_lost: bool,
        #[command(flatten)]
        endpoint: Endpoint,
    },
}

/// What is to be another of a user or a group.
#[derive(Debug, Args)]
#[group(required = true)]
pub struct Renaming {
    /// The new name.
    #[arg(long = "name", value_name = "NAME")]
    pub new_name: Option<String>,
    /// The new path in its ARN, such as /team/.
    #[arg(long, value_name = "PATH")]
    pub path: Option<String>,
}

/// What is to be another of a key.
#[derive(Debug, Args)]
#[group(required = true)]
pub struct KeyChange {
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
    /// When it ceases to be good.
    #[arg(long, value_name = "YYYY-MM-DDThh:mm:ssZ")]
    pub expires: Option<humantime::Timestamp>,
    /// It never does.
    #[arg(long, conflicts_with = "expires")]
    pub no_expiry: bool,
    /// A policy that narrows what the key may do.
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Nothing narrows it.
    #[arg(long, conflicts_with = "policy")]
    pub no_policy: bool,
    /// Replaces the secret, of a user's first key too; the new one is shown this once.
    #[arg(long, conflicts_with_all = ["description", "expires", "no_expiry", "policy", "no_policy"])]
    pub new_secret: bool,
}
