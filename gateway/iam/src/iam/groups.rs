//! IAM actions for user groups and their members.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{IamEntityKind, IamGroup, UserRecord};

use super::change::IamChange;
use super::input::{IamCallInput, no_such_entity};
use super::{details, render, users};
use crate::identities::validate_entity_name;

/// Handles `CreateGroup`.
pub(super) fn create_group(input: &IamCallInput<'_>) -> Result<IamChange, S3Error> {
    let name = validate_entity_name(input.required_name_param("GroupName")?)?;
    let (command, details) = details::create_entity_command(input, NewEntity::Group(name.clone()))?;
    Ok(IamChange::for_new_entity(command, "Group", move |document, created_ms, _| {
        render::write_group(document, &IamGroup { name, created_ms, ..IamGroup::default() }, &details);
    }))
}

/// Handles `GetGroup`: writes the IAM group and a page of its members.
pub(super) fn get_group(input: &IamCallInput<'_>, document: &mut XmlDocument) -> Result<Option<RootCommand>, S3Error> {
    let group = input.requested_group()?;
    render::write_group(document.open("Group"), group, input.entity_details(IamEntityKind::Group, &group.name));
    users::write_user_page(input, document.close(), |user| group.members.binary_search(&user.id).is_ok())
}

/// Handles `ListGroups`.
pub(super) fn list_groups(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    let groups: Vec<_> = input
        .table
        .groups
        .iter()
        .filter(|group| input.matches_path_prefix(IamEntityKind::Group, &group.name))
        .collect();
    write_group_page(input, document, &groups)
}

/// Handles `ListGroupsForUser`.
pub(super) fn list_groups_for_user(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
) -> Result<Option<RootCommand>, S3Error> {
    write_group_page(input, document, &input.groups_of_user(input.requested_user()?))
}

fn write_group_page(
    input: &IamCallInput<'_>,
    document: &mut XmlDocument,
    groups: &[&IamGroup],
) -> Result<Option<RootCommand>, S3Error> {
    let write_item = |document: &mut XmlDocument, group: &&IamGroup| {
        render::write_group(document, group, input.entity_details(IamEntityKind::Group, &group.name))
    };
    input.write_page(document, "Groups", groups, |group| &group.name, write_item)?;
    Ok(None)
}

/// Handles `DeleteGroup`.
pub(super) fn delete_group_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::RemoveGroup { name: input.requested_group()?.name.clone() })
}

/// Handles `AddUserToGroup`.
pub(super) fn add_user_to_group_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(set_member_command(input.requested_group()?, input.requested_user()?, true))
}

/// Handles `RemoveUserFromGroup`.
pub(super) fn remove_user_from_group_command(input: &IamCallInput<'_>) -> Result<RootCommand, S3Error> {
    let group = input.requested_group()?;
    let user = input.requested_user()?;
    match group.members.contains(&user.id) {
        true => Ok(set_member_command(group, user, false)),
        false => Err(no_such_entity("user", &user.name)),
    }
}

fn set_member_command(group: &IamGroup, user: &UserRecord, member: bool) -> RootCommand {
    RootCommand::SetMember { group: group.name.clone(), user: user.name.clone(), member }
}
