//! IAM roles, which callers assume temporarily through STS.

use cairn_gateway_policy::{Kind, Policy};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{Entity, Role, RoleChange};
use cairn_storage_base::types::UserId;

use super::change::Change;
use super::details::{self, description};
use super::input::CallInput;
use super::show;
use crate::form::invalid;
use crate::identities::{checked, validate_policy};

/// The valid range of `MaxSessionDuration`, in seconds. The minimum is the default.
const MAX_SESSION: std::ops::RangeInclusive<u32> = 3_600..=43_200;

/// Handles `CreateRole`.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let name = checked(input.name("RoleName")?)?;
    if name.len() > 64 {
        return Err(invalid("A role name can have at most 64 characters."));
    }
    let role = Role {
        id: UserId::random(),
        name,
        description: description(input)?.unwrap_or_default(),
        trust: trust(input, "AssumeRolePolicyDocument")?,
        max_session_seconds: max_session(input)?.unwrap_or(*MAX_SESSION.start()),
        ..Role::default()
    };
    let (command, details) = details::create(input, NewEntity::Role(role.clone()))?;
    Ok(Change::creating(command, "Role", move |document, created_ms, _| {
        show::role(document, &Role { created_ms, ..role }, &details);
        show::tags(document, &details);
    }))
}

/// Handles `GetRole`.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    write(input, document, input.role()?);
    Ok(None)
}

fn write(input: &CallInput<'_>, document: &mut Document, role: &Role) {
    let details = input.details(Entity::Role, &role.name);
    show::role(document.open("Role"), role, details);
    show::tags(document, details);
    document.close();
}

/// Handles `ListRoles`.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let roles: Vec<_> = input.table.roles.iter().filter(|role| input.is_at_prefix(Entity::Role, &role.name)).collect();
    let show =
        |document: &mut Document, role: &&Role| show::role(document, role, input.details(Entity::Role, &role.name));
    input.page(document, "Roles", &roles, |role| &role.name, show)?;
    Ok(None)
}

/// Handles `UpdateRoleDescription`.
pub(super) fn describe(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let description = description(input)?.ok_or_else(|| invalid("The parameter Description is required."))?;
    write(input, document, &Role { description, ..input.role()?.clone() });
    update(input, document)
}

/// Handles `UpdateRole`. Omitted settings are kept.
pub(super) fn update(input: &CallInput<'_>, _: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let change = RoleChange { description: description(input)?, trust: None, max_session_seconds: max_session(input)? };
    Ok(Some(RootCommand::SetRole { name: input.role()?.name.clone(), change }))
}

/// Handles `UpdateAssumeRolePolicy`.
pub(super) fn update_trust(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let change = RoleChange { trust: Some(trust(input, "PolicyDocument")?), ..RoleChange::default() };
    Ok(RootCommand::SetRole { name: input.role()?.name.clone(), change })
}

/// Handles `DeleteRole`. The role must have no policies.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let role = input.role()?;
    match role.policies.is_empty() && role.inline.is_empty() {
        true => Ok(RootCommand::RemoveRole { name: role.name.clone() }),
        false => {
            let problem = "Cannot delete entity, must detach all policies and delete inline policies first.";
            Err(S3Error::with(Code::DeleteConflict, problem))
        }
    }
}

/// Writes the empty XML list `list`, for resources that roles never have in Cairn, such as instance profiles.
pub(super) fn none(
    input: &CallInput<'_>,
    document: &mut Document,
    list: &'static str,
) -> Result<Option<RootCommand>, S3Error> {
    input.role()?;
    document.open(list).close().text("IsTruncated", "false");
    Ok(None)
}

/// Validates the trust policy in `parameter` and returns its text.
fn trust(input: &CallInput<'_>, parameter: &str) -> Result<String, S3Error> {
    // Anyone can get tokens from this issuer, for any audience.
    const GITHUB: &str = "token.actions.githubusercontent.com";
    let text = validate_policy(input.text(parameter)?.as_bytes(), Kind::Trust)?;
    let is_narrow = |policy: Policy| policy.names_owners(GITHUB);
    if !Policy::parse(text.as_bytes(), Kind::Trust).is_ok_and(is_narrow) {
        let problem = format!(
            "Each statement that trusts {GITHUB} needs a condition that narrows {GITHUB}:sub \
             to owners without wildcards, as in repo:OWNER/*."
        );
        return Err(S3Error::with(Code::MalformedPolicyDocument, problem));
    }
    Ok(text)
}

fn max_session(input: &CallInput<'_>) -> Result<Option<u32>, S3Error> {
    match input.optional("MaxSessionDuration").map(str::parse) {
        None => Ok(None),
        Some(Ok(seconds)) if MAX_SESSION.contains(&seconds) => Ok(Some(seconds)),
        Some(_) => Err(invalid("MaxSessionDuration must be a number from 3600 to 43200.")),
    }
}
