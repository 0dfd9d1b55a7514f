//! Reads, validates and changes users, groups, roles and policies, for all APIs that manage them.

use axum::extract::FromRequestParts;
use cairn_gateway_core::gate::{Pass, is_key, is_key_of_trust};
use cairn_gateway_core::gateway::Gateway;
pub use cairn_gateway_core::identity::names::{checked, checked_path, validate_policy_name};
use cairn_gateway_core::identity::new_user::checked_user_name;
use cairn_gateway_policy::{Kind, Policy, builtin};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected, unexpected_rejection};
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, Entity};
use cairn_storage_api::meta::{Command, Outcome, Rejection, RootCommand, queries};
use cairn_storage_base::types::{ROOT_GROUP, UnixMillis};
use http::request::Parts;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The maximum total size, in bytes, of the policies on a user's access keys when users manage their own keys. It keeps
/// one user from filling the user table, which all users share.
const MAX_OWN_POLICIES_LEN: usize = 32 << 10;

/// Applies an identity change in the root group, then refreshes this gateway's user cache.
pub async fn change(gateway: &Gateway, pass: Pass, command: RootCommand) -> Result<Outcome, S3Error> {
    let result = apply(gateway, pass, command).await;
    gateway.refresh_users().await;
    result
}

/// Applies an identity change in the root group without refreshing the user cache, unlike [`change`]. For a series of
/// changes: the caller must refresh the cache after the last one.
pub async fn apply(gateway: &Gateway, pass: Pass, command: RootCommand) -> Result<Outcome, S3Error> {
    apply_as(gateway, pass, command, Command::Root).await
}

/// Applies an identity change as [`apply`] does, but sends the command that `wrap` builds around the change.
pub(crate) async fn apply_as(
    gateway: &Gateway,
    pass: Pass,
    command: RootCommand,
    wrap: impl FnOnce(RootCommand) -> Command,
) -> Result<Outcome, S3Error> {
    let (summary, is_key) = (describe(&command), matches!(command, RootCommand::RemoveKey { .. }));
    let limit_exceeded = cairn_gateway_protocol::limits::identity_limits(&command);
    let result = gateway.client(pass).submit(ROOT_GROUP, wrap(gateway.sealed(command)?)).await?;
    if result.is_ok() {
        tracing::info!(change = summary, "changed users or permissions");
    }
    result.map_err(|rejection| match rejection {
        Rejection::NoSuchUser => Code::NoSuchUser.into(),
        Rejection::UserHasBuckets => Code::UserHasBuckets.into(),
        Rejection::NoSuchPolicy => no_such("policy"),
        Rejection::NoSuchGroup => no_such("group"),
        Rejection::NoSuchRole => no_such("role"),
        Rejection::NoSuchProvider => no_such("provider"),
        Rejection::PreconditionFailed => Code::ConcurrentModification.into(),
        Rejection::NoSuchAccessKey => no_such("key"),
        Rejection::Invalid if is_key => first_key(),
        Rejection::Exists => Code::EntityAlreadyExists.into(),
        Rejection::InUse => Code::DeleteConflict.into(),
        Rejection::LimitExceeded => limit_exceeded,
        Rejection::Invalid => Code::InvalidArgument.into(),
        rejection => unexpected_rejection(rejection),
    })
}

/// Describes a command for the log, without policy documents or secrets.
fn describe(command: &RootCommand) -> String {
    let holder = |holder: &Holder| match holder {
        Holder::User(name) => format!("user {name}"),
        Holder::Group(name) => format!("group {name}"),
        Holder::Role(name) => format!("role {name}"),
    };
    match command {
        RootCommand::AddUser { user } => format!("added user {}", user.name),
        RootCommand::RemoveUser { name } | RootCommand::RemoveBareUser { name } => format!("removed user {name}"),
        RootCommand::PutPolicy { name, .. } | RootCommand::CreatePolicy { name, .. } => format!("set policy {name}"),
        RootCommand::RemovePolicy { name } | RootCommand::RemoveBarePolicy { name } => format!("removed policy {name}"),
        RootCommand::PutGroup { name } => format!("created group {name}"),
        RootCommand::RemoveGroup { name } => format!("removed group {name}"),
        RootCommand::SetMember { group, user, member: true } => format!("added user {user} to group {group}"),
        RootCommand::SetMember { group, user, member: false } => format!("removed user {user} from group {group}"),
        RootCommand::Attach { holder: of, policy, attached: true, .. } => {
            format!("attached {policy} to {}", holder(of))
        }
        RootCommand::Attach { holder: of, policy, .. } => format!("detached {policy} from {}", holder(of)),
        RootCommand::SetInline { holder: of, name, .. } => format!("changed inline policy {name} of {}", holder(of)),
        RootCommand::SetUserDisabled { user, disabled: true } => format!("disabled user {user}"),
        RootCommand::SetUserDisabled { user, .. } => format!("enabled user {user}"),
        RootCommand::AddKey { key } | RootCommand::CreateKey { key } => format!("added key {}", key.access_key),
        RootCommand::ChangeKey { access_key, change } => match change.disabled {
            Some(true) => format!("disabled key {access_key}"),
            Some(false) => format!("enabled key {access_key}"),
            None => format!("changed key {access_key}"),
        },
        RootCommand::RemoveKey { access_key } => format!("removed key {access_key}"),
        RootCommand::AddRole { role } => format!("created role {}", role.name),
        RootCommand::SetRole { name, .. } => format!("changed role {name}"),
        RootCommand::RemoveRole { name } => format!("removed role {name}"),
        RootCommand::SetSecret { access_key, .. } => format!("changed the secret of key {access_key}"),
        RootCommand::SetGroupDisabled { group, disabled: true } => format!("disabled group {group}"),
        RootCommand::SetGroupDisabled { group, .. } => format!("enabled group {group}"),
        RootCommand::Create { new, .. } => format!("created {} {}", new.named().0.as_str(), new.named().1),
        RootCommand::Tag { entity, name, .. } => format!("changed the tags of {} {name}", entity.as_str()),
        RootCommand::Rename { entity, name, new_name, new_path } => {
            let (path, new_name) = (new_path.as_deref().unwrap_or_default(), new_name.as_ref().unwrap_or(name));
            format!("renamed {} {name} to {path}{new_name}", entity.as_str())
        }
        RootCommand::AddPolicyVersion { name, .. } => format!("added a version of policy {name}"),
        RootCommand::SetDefaultPolicyVersion { name, version } => format!("set policy {name} to v{version}"),
        RootCommand::RemovePolicyVersion { name, version } => format!("removed v{version} of policy {name}"),
        RootCommand::ChangeProvider { name, .. } => format!("changed provider {name}"),
        RootCommand::RemoveProvider { name } => format!("removed provider {name}"),
        _ => "other change".to_owned(),
    }
}

pub fn first_key() -> S3Error {
    let problem =
        "A user's first key cannot be changed or removed separately; disable the user, or use additional keys.";
    S3Error::with(Code::InvalidArgument, problem)
}

pub fn no_such(what: &str) -> S3Error {
    S3Error::with(Code::NoSuchEntity, format!("There is no {what} of this name."))
}

/// Validates a new name and path for a user or group, and returns the command that sets them.
pub fn renaming(
    entity: Entity,
    name: &str,
    new_name: Option<&str>,
    new_path: Option<&str>,
) -> Result<RootCommand, S3Error> {
    let new_name = new_name.map(if entity == Entity::User { checked_user_name } else { checked }).transpose()?;
    Ok(RootCommand::Rename {
        entity,
        name: name.to_owned(),
        new_name,
        new_path: new_path.map(checked_path).transpose()?,
    })
}

/// Parses an optional expiry time, which must be an RFC 3339 time in the future. `None` means no expiry.
pub fn parse_expiry(text: Option<&str>) -> Result<Option<UnixMillis>, S3Error> {
    match text.map(|text| OffsetDateTime::parse(text, &Rfc3339)) {
        None => Ok(None),
        Some(Ok(at)) if at <= OffsetDateTime::now_utc() => {
            Err(S3Error::with(Code::InvalidArgument, "The expiry time is in the past."))
        }
        Some(Ok(at)) => Ok(Some(u64::try_from(at.unix_timestamp()).unwrap_or(0).saturating_mul(1000))),
        Some(Err(_)) => Err(S3Error::with(Code::InvalidArgument, "The expiry time must be in RFC 3339 format.")),
    }
}

/// Checks that, with `key`, the policies on its user's access keys stay within [`MAX_OWN_POLICIES_LEN`].
pub fn check_own_key_policies(table: &UserTable, key: &AccessKey) -> Result<(), S3Error> {
    let others = table.keys.iter().filter(|other| other.user == key.user && other.access_key != key.access_key);
    let len = others.chain([key]).filter_map(|key| key.policy.as_ref()).map(String::len).sum::<usize>();
    if len > MAX_OWN_POLICIES_LEN {
        let problem =
            format!("The policies of a user's own keys are limited to {MAX_OWN_POLICIES_LEN} bytes in total.");
        return Err(S3Error::with(Code::LimitExceeded, problem));
    }
    Ok(())
}

/// Validates a policy and returns its text.
pub fn validate_policy(text: &[u8], kind: Kind) -> Result<String, S3Error> {
    let malformed =
        |fault: cairn_gateway_policy::Fault| S3Error::with(Code::MalformedPolicyDocument, fault.to_string());
    let policy = Policy::parse(text, kind).map_err(malformed)?;
    let known = if kind == Kind::Trust { is_key_of_trust } else { is_key };
    policy.check_keys(known).map_err(malformed)?;
    Ok(policy.text().to_owned())
}

/// Extracts the user table as the root group has it now, for an authorized handler that needs little else.
pub struct CurrentUsers(pub UserTable);

impl FromRequestParts<()> for CurrentUsers {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        let pass = Pass::from_request_parts(parts, &()).await?;
        table(&Gateway::from_request_parts(parts, &()).await?, pass).await.map(Self)
    }
}

/// Reads the user table: all users and everything that determines their permissions.
pub async fn table(gateway: &Gateway, pass: Pass) -> Result<UserTable, S3Error> {
    let found = gateway.read_root(pass, queries::UserTable { known: u64::MAX }).await?;
    found.map(|(_, table)| *table).ok_or_else(|| unexpected("UserTable"))
}

/// Returns the text of the built-in policy with this name. Returns `None` if a stored policy already had the name
/// before the built-in one was added, because an upgrade must not change anyone's permissions.
pub fn built_in(table: &UserTable, name: &str) -> Option<&'static str> {
    builtin::find(name).filter(|_| table.policies.iter().all(|policy| policy.name != name))
}

/// Returns the name and text of each built-in policy, except those hidden by a stored policy of the same name.
pub fn all_built_in<'a>(table: &'a UserTable) -> impl Iterator<Item = (&'a str, &'a str)> {
    let all: &'a [(&'a str, &'a str)] = builtin::ALL;
    all.iter().copied().filter(move |(name, _)| built_in(table, name).is_some())
}
