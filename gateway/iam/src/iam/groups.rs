//! IAM actions for user groups and their members.

use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::{Entity, Group, UserRecord};

use super::change::Change;
use super::input::{CallInput, no_such};
use super::{details, show, users};
use crate::identities::checked;

/// Handles `CreateGroup`.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let name = checked(input.name("GroupName")?)?;
    let (command, details) = details::create(input, NewEntity::Group(name.clone()))?;
    Ok(Change::creating(command, "Group", move |document, created_ms, _| {
        show::group(document, &Group { name, created_ms, ..Group::default() }, &details);
    }))
}

/// Handles `GetGroup`: writes the IAM group and a page of its members.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let group = input.group()?;
    show::group(document.open("Group"), group, input.details(Entity::Group, &group.name));
    users::page(input, document.close(), |user| group.members.binary_search(&user.id).is_ok())
}

/// Handles `ListGroups`.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let groups: Vec<_> =
        input.table.groups.iter().filter(|group| input.is_at_prefix(Entity::Group, &group.name)).collect();
    page(input, document, &groups)
}

/// Handles `ListGroupsForUser`.
pub(super) fn list_for_user(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    page(input, document, &input.groups_of(input.user()?))
}

fn page(input: &CallInput<'_>, document: &mut Document, groups: &[&Group]) -> Result<Option<RootCommand>, S3Error> {
    let show = |document: &mut Document, group: &&Group| {
        show::group(document, group, input.details(Entity::Group, &group.name))
    };
    input.page(document, "Groups", groups, |group| &group.name, show)?;
    Ok(None)
}

/// Handles `DeleteGroup`.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(RootCommand::RemoveGroup { name: input.group()?.name.clone() })
}

/// Handles `AddUserToGroup`.
pub(super) fn add(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    Ok(member(input.group()?, input.user()?, true))
}

/// Handles `RemoveUserFromGroup`.
pub(super) fn remove(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let (group, user) = (input.group()?, input.user()?);
    match group.members.contains(&user.id) {
        true => Ok(member(group, user, false)),
        false => Err(no_such("user", &user.name)),
    }
}

fn member(group: &Group, user: &UserRecord, member: bool) -> RootCommand {
    RootCommand::SetMember { group: group.name.clone(), user: user.name.clone(), member }
}
