//! Reads, validates and changes users, groups, roles and policies, for all APIs that manage them.

use axum::extract::FromRequestParts;
use cairn_gateway_core::gate::{AuthorizedPass, is_known_condition_key, is_known_trust_policy_key};
use cairn_gateway_core::gateway::Gateway;
pub use cairn_gateway_core::identity::names::{validate_entity_name, validate_entity_path, validate_policy_name};
use cairn_gateway_core::identity::new_user::validate_user_name;
use cairn_gateway_policy::{Policy, PolicyKind, builtin};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, log_unexpected_state};
use cairn_storage_api::meta::command::PolicyHolderName;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{AccessKey, IamEntityKind};
use cairn_storage_api::meta::{Command, CommandOutcome, Rejection, RootCommand, queries};
use cairn_storage_base::types::{ROOT_GROUP, UnixMillis};
use http::request::Parts;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The maximum total size, in bytes, of the policies on a user's access keys when users manage their own keys. It keeps
/// one user from filling the user table, which all users share.
const MAX_OWN_POLICIES_LEN: usize = 32 << 10;

/// Applies an identity change in the root group, then refreshes this gateway's user cache.
pub async fn apply_change_and_refresh(
    gateway: &Gateway,
    pass: AuthorizedPass,
    command: RootCommand,
) -> Result<CommandOutcome, S3Error> {
    let result = apply_identity_change(gateway, pass, command).await;
    gateway.refresh_users().await;
    result
}

/// Applies an identity change in the root group without refreshing the user cache, unlike [`apply_change_and_refresh`]. For a series of
/// changes: the caller must refresh the cache after the last one.
pub async fn apply_identity_change(
    gateway: &Gateway,
    pass: AuthorizedPass,
    command: RootCommand,
) -> Result<CommandOutcome, S3Error> {
    apply_wrapped_change(gateway, pass, command, Command::Root).await
}

/// Applies an identity change as [`apply_identity_change`] does, but sends the command that `wrap` builds around the change.
pub(crate) async fn apply_wrapped_change(
    gateway: &Gateway,
    pass: AuthorizedPass,
    command: RootCommand,
    wrap: impl FnOnce(RootCommand) -> Command,
) -> Result<CommandOutcome, S3Error> {
    let summary = describe_command(&command);
    let removes_key = matches!(command, RootCommand::RemoveKey { .. });
    let limit_exceeded = cairn_gateway_protocol::limits::identity_limit_error(&command);
    let result = gateway.client(pass).submit(ROOT_GROUP, wrap(gateway.check_policy_and_seal_secret(command)?)).await?;
    if result.is_ok() {
        tracing::info!(change = summary, "changed users or permissions");
    }
    result.map_err(|rejection| match rejection {
        Rejection::NoSuchUser => Code::NoSuchUser.into(),
        Rejection::UserHasBuckets => Code::UserHasBuckets.into(),
        Rejection::NoSuchPolicy => no_such_entity_error("policy"),
        Rejection::NoSuchGroup => no_such_entity_error("group"),
        Rejection::NoSuchRole => no_such_entity_error("role"),
        Rejection::NoSuchProvider => no_such_entity_error("provider"),
        Rejection::PreconditionFailed => Code::ConcurrentModification.into(),
        Rejection::NoSuchAccessKey => no_such_entity_error("key"),
        Rejection::Invalid if removes_key => first_key_error(),
        Rejection::Exists => Code::EntityAlreadyExists.into(),
        Rejection::InUse => Code::DeleteConflict.into(),
        Rejection::LimitExceeded => limit_exceeded,
        Rejection::Invalid => Code::InvalidArgument.into(),
        rejection => log_unexpected_rejection(rejection),
    })
}

/// Describes a command for the log, without policy documents or secrets.
fn describe_command(command: &RootCommand) -> String {
    let holder = |holder: &PolicyHolderName| match holder {
        PolicyHolderName::User(name) => format!("user {name}"),
        PolicyHolderName::Group(name) => format!("group {name}"),
        PolicyHolderName::Role(name) => format!("role {name}"),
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
        RootCommand::Attach { holder: target, policy, attached: true, .. } => {
            format!("attached {policy} to {}", holder(target))
        }
        RootCommand::Attach { holder: target, policy, .. } => format!("detached {policy} from {}", holder(target)),
        RootCommand::SetInline { holder: target, name, .. } => {
            format!("changed inline policy {name} of {}", holder(target))
        }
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
        RootCommand::Create { new, .. } => {
            format!("created {} {}", new.kind_and_name().0.as_str(), new.kind_and_name().1)
        }
        RootCommand::Tag { entity, name, .. } => format!("changed the tags of {} {name}", entity.as_str()),
        RootCommand::Rename { entity, name, new_name, new_path } => {
            let path = new_path.as_deref().unwrap_or_default();
            let new_name = new_name.as_ref().unwrap_or(name);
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

pub fn first_key_error() -> S3Error {
    let message =
        "A user's first key cannot be changed or removed separately; disable the user, or use additional keys.";
    S3Error::with_message(Code::InvalidArgument, message)
}

pub fn no_such_entity_error(kind: &str) -> S3Error {
    S3Error::with_message(Code::NoSuchEntity, format!("There is no {kind} of this name."))
}

/// Validates a new name and path for a user or group, and returns the command that sets them.
pub fn rename_command(
    entity: IamEntityKind,
    name: &str,
    new_name: Option<&str>,
    new_path: Option<&str>,
) -> Result<RootCommand, S3Error> {
    let new_name = new_name
        .map(if entity == IamEntityKind::User { validate_user_name } else { validate_entity_name })
        .transpose()?;
    Ok(RootCommand::Rename {
        entity,
        name: name.to_owned(),
        new_name,
        new_path: new_path.map(validate_entity_path).transpose()?,
    })
}

/// Parses an optional expiry time, which must be an RFC 3339 time in the future. `None` means no expiry.
pub fn parse_expiry(text: Option<&str>) -> Result<Option<UnixMillis>, S3Error> {
    match text.map(|text| OffsetDateTime::parse(text, &Rfc3339)) {
        None => Ok(None),
        Some(Ok(at)) if at <= OffsetDateTime::now_utc() => {
            Err(S3Error::with_message(Code::InvalidArgument, "The expiry time is in the past."))
        }
        Some(Ok(at)) => Ok(Some(u64::try_from(at.unix_timestamp()).unwrap_or(0).saturating_mul(1000))),
        Some(Err(_)) => {
            Err(S3Error::with_message(Code::InvalidArgument, "The expiry time must be in RFC 3339 format."))
        }
    }
}

/// Checks that, with `key`, the policies on its user's access keys stay within [`MAX_OWN_POLICIES_LEN`].
pub fn check_key_policies_total_len(table: &UserTable, key: &AccessKey) -> Result<(), S3Error> {
    let others = table.keys.iter().filter(|other| other.user == key.user && other.access_key != key.access_key);
    let len = others.chain([key]).filter_map(|key| key.policy.as_ref()).map(String::len).sum::<usize>();
    if len > MAX_OWN_POLICIES_LEN {
        let message =
            format!("The policies of a user's own keys are limited to {MAX_OWN_POLICIES_LEN} bytes in total.");
        return Err(S3Error::with_message(Code::LimitExceeded, message));
    }
    Ok(())
}

/// Validates a policy and returns its text.
pub fn validated_policy_text(text: &[u8], kind: PolicyKind) -> Result<String, S3Error> {
    let malformed = |error: cairn_gateway_policy::PolicyError| {
        S3Error::with_message(Code::MalformedPolicyDocument, error.to_string())
    };
    let policy = Policy::parse(text, kind).map_err(malformed)?;
    let is_known_key = if kind == PolicyKind::Trust { is_known_trust_policy_key } else { is_known_condition_key };
    policy.validate_condition_keys(is_known_key).map_err(malformed)?;
    Ok(policy.text().to_owned())
}

/// Extracts the user table as the root group has it now, for an authorized handler that needs little else.
pub struct CurrentUsers(pub UserTable);

impl FromRequestParts<()> for CurrentUsers {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        let pass = AuthorizedPass::from_request_parts(parts, &()).await?;
        load_user_table(&Gateway::from_request_parts(parts, &()).await?, pass).await.map(Self)
    }
}

/// Reads the user table: all users and everything that determines their permissions.
pub async fn load_user_table(gateway: &Gateway, pass: AuthorizedPass) -> Result<UserTable, S3Error> {
    let response = gateway.query_root_group(pass, queries::UserTable { known: u64::MAX }).await?;
    response.map(|(_, table)| *table).ok_or_else(|| log_unexpected_state("UserTable"))
}

/// Returns the text of the built-in policy with this name. Returns `None` if a stored policy already had the name
/// before the built-in one was added, because an upgrade must not change anyone's permissions.
pub fn builtin_policy_text(table: &UserTable, name: &str) -> Option<&'static str> {
    builtin::find_builtin_policy(name).filter(|_| table.policies.iter().all(|policy| policy.name != name))
}

/// Returns the name and text of each built-in policy, except those hidden by a stored policy of the same name.
pub fn all_builtin_policies<'a>(table: &'a UserTable) -> impl Iterator<Item = (&'a str, &'a str)> {
    let all: &'a [(&'a str, &'a str)] = builtin::BUILTIN_POLICIES;
    all.iter().copied().filter(move |(name, _)| builtin_policy_text(table, name).is_some())
}
