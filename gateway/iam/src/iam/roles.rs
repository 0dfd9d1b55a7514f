//! IAM roles, which callers assume temporarily through STS.

use cairn_gateway_policy::{Policy, PolicyKind};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{IamEntityKind, IamRole, RoleChange};
use cairn_storage_base::types::UserId;

use super::change::IamChange;
use super::details::{self, parse_description};
use super::input::IamCallInput;
use super::render;
use crate::form::validation_error;
use crate::identities::{validate_entity_name, validated_policy_text};

/// The valid range of `MaxSessionDuration`, in seconds. The minimum is the default.
const MAX_SESSION_SECONDS_RANGE: std::ops::RangeInclusive<u32> = 3_600..=43_200;

/// Handles `CreateRole`.
pub(super) fn plan_create_role(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let name = validate_entity_name(input.required_name_param("RoleName")?)?;
    if name.len() > 64 {
        return Err(validation_error("A role name can have at most 64 characters."));
    }
    let role = IamRole {
        id: UserId::random(),
        name,
        description: parse_description(input)?.unwrap_or_default(),
        trust: parse_trust_policy(input, "AssumeRolePolicyDocument")?,
        max_session_seconds: parse_max_session_duration(input)?.unwrap_or(*MAX_SESSION_SECONDS_RANGE.start()),
        ..IamRole::default()
    };
    let (command, details) = details::create_entity_command(input, NewEntity::Role(role.clone()))?;
    Ok(IamChange::for_new_entity(command, "Role", move |document, created_ms, _| {
        render::write_role(document, &IamRole { created_ms, ..role }, &details);
        render::write_tags(document, &details);
    }))
}

/// Handles `GetRole`.
pub(super) fn get_role(input: &IamCallInput<'_>, document: &mut XmlDocument) -> Result<Option<RootCommand>, S3Error> {
    write_role_element(input, document, input.requested_role()?);
    Ok(None)
}

fn write_role_element(input: &IamCallInput<'_>, document: &mut XmlDocument, role: &IamRole) {
    let details = input.entity_details(IamEntityKind::Role, &role.name);
    render::write_role(document.open("Role"), role, details);
    render::write_tags(document, details);
    document.close();
}

/// Handles `ListRoles`.
pub(super) fn list_roles(input: &IamCallInput<'_>, document: &mut XmlDocument) -> Result<Option<RootCommand>, S3Error> {
    let roles: Vec<_> =
        input.table.roles.iter().filter(|role| input.matches_path_prefix(IamEntityKind::Role, &role.name)).collect();
    let write_item = |document: &mut XmlDocument, role: &&IamRole| {
        render::write_role(document, role, input.entity_details(IamEntityKind::Role, &role.name))
    };
    input.write_page(document, "Roles", &roles, |role| &role.name, write_item)?;
    Ok(None)
}

/// Handles `UpdateRoleDescription`.
pub(super) fn plan_update_role_description(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let description =
        parse_description(input)?.ok_or_else(|| validation_error("The parameter Description is required."))?;
    write_role_element(input, document, &IamRole { description, ..input.requested_role()?.clone() });
    update_role_command(input, document)
}

/// Handles `UpdateRole`. Omitted settings are kept.
pub(super) fn update_role_command(
    input: &IamCallInput<'_>,
    _: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let change = RoleChange {
        description: parse_description(input)?,
        trust: None,
        max_session_seconds: parse_max_session_duration(input)?,
    };
    Ok(Some(RootCommand::SetRole { name: input.requested_role()?.name.clone(), change }))
}

/// Handles `UpdateAssumeRolePolicy`.
pub(super) fn update_trust_policy_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let change = RoleChange { trust: Some(parse_trust_policy(input, "PolicyDocument")?), ..RoleChange::default() };
    Ok(RootCommand::SetRole { name: input.requested_role()?.name.clone(), change })
}

/// Handles `DeleteRole`. The role must have no policies.
pub(super) fn delete_role_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let role = input.requested_role()?;
    match role.policies.is_empty() && role.inline.is_empty() {
        true => Ok(RootCommand::RemoveRole { name: role.name.clone() }),
        false => {
            let message = "Cannot delete entity, must detach all policies and delete inline policies first.";
            Err(S3Error::with_message(Code::DeleteConflict, message))
        }
    }
}

/// Writes the empty XML list `list`, for resources that roles never have in Cairn, such as instance profiles.
pub(super) fn require_role_and_write_empty_list(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
    list: &'static str,
) -> Result<Option<RootCommand>, S3Error> {
    input.requested_role()?;
    document.open(list).close().text_element("IsTruncated", "false");
    Ok(None)
}

/// Validates the trust policy in `parameter` and returns its text.
fn parse_trust_policy(input: &IamCallInput<'_>, parameter: &str) -> Result<String, S3Error> {
    // Anyone can get tokens from this issuer, for any audience.
    const GITHUB_ISSUER: &str = "token.actions.githubusercontent.com";
    let text = validated_policy_text(input.required_param(parameter)?.as_bytes(), PolicyKind::Trust)?;
    let is_narrow = |policy: Policy| policy.restricts_subject_to_owners(GITHUB_ISSUER);
    if !Policy::parse(text.as_bytes(), PolicyKind::Trust).is_ok_and(is_narrow) {
        let message = format!(
            "Each statement that trusts {GITHUB_ISSUER} needs a condition that narrows {GITHUB_ISSUER}:sub \
             to owners without wildcards, as in repo:OWNER/*."
        );
        return Err(S3Error::with_message(Code::MalformedPolicyDocument, message));
    }
    Ok(text)
}

fn parse_max_session_duration(input: &IamCallInput<'_>) -> Result<Option<u32>, S3Error> {
    match input.optional_param("MaxSessionDuration").map(str::parse) {
        None => Ok(None),
        Some(Ok(seconds)) if MAX_SESSION_SECONDS_RANGE.contains(&seconds) => Ok(Some(seconds)),
        Some(_) => Err(validation_error("MaxSessionDuration must be a number from 3600 to 43200.")),
    }
}
