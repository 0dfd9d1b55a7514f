//! Managed policies. Built-in policies have the ARNs of AWS managed policies.

use std::collections::{HashMap, HashSet};

use cairn_gateway_policy::Kind;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{Details, Entity};

use super::change::Change;
use super::input::{CallInput, name_parameter};
use super::show::{self, Managed};
use super::{details, lookup};
use crate::identities::{checked, validate_policy};

/// Returns the validated `PolicyDocument` parameter.
pub(super) fn text(input: &CallInput<'_>) -> Result<String, S3Error> {
    validate_policy(input.text("PolicyDocument")?.as_bytes(), Kind::Identity)
}

/// Handles `CreatePolicy`.
pub(super) fn create(input: &CallInput<'_>) -> Result<Change, S3Error> {
    let (name, description) = (checked(input.name("PolicyName")?)?, details::description(input)?.unwrap_or_default());
    let new = NewEntity::Policy { name: name.clone(), text: text(input)?, description: description.clone() };
    let (command, details) = details::create(input, new)?;
    Ok(Change::creating(command, "Policy", move |document, created_ms, _| {
        let details = &Details { description, ..details };
        let policy = Managed { name: &name, text: "", created_ms, updated_ms: created_ms, details, is_built_in: false };
        show::policy(document, &policy, 0);
        show::tags(document, details);
    }))
}

/// Handles `GetPolicy`.
pub(super) fn get(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let policy = lookup::named_policy(input)?;
    let attached = attachments(input.table).get(policy.name).copied().unwrap_or_default();
    show::policy(document.open("Policy"), &policy, attached);
    show::tags(document, policy.details);
    document.close();
    Ok(None)
}

/// Handles `ListEntitiesForPolicy`. Users, IAM groups and roles are paginated together, as one list.
pub(super) fn list_entities(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let (table, policy, is_used) = (input.table, lookup::named_policy(input)?.name, is_for_permissions(input)?);
    let only = input.one_of("EntityFilter", &["User", "Role", "Group", "LocalManagedPolicy", "AWSManagedPolicy"])?;
    let has = |policies: &[String]| is_used && policies.iter().any(|name| name == policy);
    let ids: HashSet<_> = table.rights.iter().filter(|(_, rights)| has(&rights.policies)).map(|(id, _)| id).collect();
    let mut found = Vec::new();
    let mut add = |entity: Entity, name: &str, id: String| {
        if only.is_none_or(|only| only.eq_ignore_ascii_case(entity.as_str())) && input.is_at_prefix(entity, name) {
            found.push((format!("{}/{name}", entity.as_str()), entity, name.to_owned(), id));
        }
    };
    for user in table.users.iter().filter(|user| !user.root && ids.contains(&user.id)) {
        add(Entity::User, &user.name, user.id.to_string());
    }
    for group in table.groups.iter().filter(|group| has(&group.policies)) {
        add(Entity::Group, &group.name, show::group_id(group, input.details(Entity::Group, &group.name)));
    }
    for role in table.roles.iter().filter(|role| has(&role.policies)) {
        add(Entity::Role, &role.name, role.id.to_string());
    }
    let shown = input.paged(document, &found, |(key, ..)| key)?;
    for (kind, list, element) in [
        (Entity::User, "PolicyUsers", "UserId"),
        (Entity::Group, "PolicyGroups", "GroupId"),
        (Entity::Role, "PolicyRoles", "RoleId"),
    ] {
        document.open(list);
        for (.., name, id) in shown.iter().filter(|(_, entity, ..)| *entity == kind) {
            document.open("member").text(name_parameter(kind), name).text(element, id).close();
        }
        document.close();
    }
    Ok(None)
}

/// Returns `false` if the request asks only for permissions boundaries, which Cairn does not have.
fn is_for_permissions(input: &CallInput<'_>) -> Result<bool, S3Error> {
    Ok(input.one_of("PolicyUsageFilter", &["PermissionsPolicy", "PermissionsBoundary"])? != Some("PermissionsBoundary"))
}

/// Handles `ListPolicies`.
pub(super) fn list(input: &CallInput<'_>, document: &mut Document) -> Result<Option<RootCommand>, S3Error> {
    let attached = attachments(input.table);
    let count = |policy: &Managed<'_>| attached.get(policy.name).copied().unwrap_or_default();
    let scope = input.one_of("Scope", &["All", "AWS", "Local"])?.unwrap_or("All");
    let (only_attached, is_used) = (input.flag("OnlyAttached")?, is_for_permissions(input)?);
    let is_wanted = |policy: &Managed<'_>| {
        let of_scope = scope == "All" || (scope == "AWS") == policy.is_built_in;
        is_used && of_scope && input.is_at_prefix(Entity::Policy, policy.name) && (!only_attached || count(policy) > 0)
    };
    let policies: Vec<_> = lookup::all_policies(input.table).filter(is_wanted).collect();
    let show = |document: &mut Document, policy: &Managed<'_>| show::policy(document, policy, count(policy));
    input.page(document, "Policies", &policies, |policy| policy.name, show)?;
    Ok(None)
}

/// Handles `DeletePolicy`.
pub(super) fn delete(input: &CallInput<'_>) -> Result<RootCommand, S3Error> {
    let name = lookup::own_policy(input)?;
    match input.details(Entity::Policy, name).other_versions.is_empty() {
        true => Ok(RootCommand::RemoveBarePolicy { name: name.to_owned() }),
        false => {
            Err(S3Error::with(Code::DeleteConflict, "Cannot delete a policy, must delete its other versions first."))
        }
    }
}

/// Counts the attachments of each policy.
fn attachments(table: &UserTable) -> HashMap<&str, usize> {
    let mut attached = HashMap::new();
    let of_users = table.rights.iter().flat_map(|(_, rights)| &rights.policies);
    let of_roles = table.roles.iter().flat_map(|role| &role.policies);
    for name in of_users.chain(table.groups.iter().flat_map(|group| &group.policies)).chain(of_roles) {
        *attached.entry(name.as_str()).or_default() += 1;
    }
    attached
}
